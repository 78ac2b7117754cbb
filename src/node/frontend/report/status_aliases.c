#include "node/frontend/report/status_aliases.h"

#include <string.h>

enum { CURRENT, DEPRECATED };

static const struct alias {
    const char *part;        /* the member of the document: an object, or an array of objects */
    const char *name[2];     /* indexed by CURRENT and DEPRECATED */
    const char *value[2][2]; /* pairs of string values that were renamed along with the field */
} aliases[] = {
    {"cluster", {"dead_node_timeout_ms", "grace_ms"}},
    {"cluster", {"snapshot_pins", "states_kept"}},
    {"cluster", {"certificate_expiry_s", "certificate_ends"}},
    {"nodes", {"status", "state"}, {{"partitioned", "cut"}, {"dead", "gone"}}},
    {"nodes", {"wal_bytes", "log_bytes"}},
    {"nodes", {"disk_free_bytes", "room_bytes"}},
    {"nodes", {"snapshot_pins", "pins"}},
    {"groups", {"merges_with", "takes_over"}},
};

/* Returns a new reference to the value as the name with index `to` has it. */
static json_t *translate(const struct alias *a, json_t *value, int to)
{
    const char *text = json_string_value(value);
    for (size_t i = 0; text && i < sizeof a->value / sizeof *a->value; i++)
        if (a->value[i][to] && strcmp(text, a->value[i][!to]) == 0)
            return json_string(a->value[i][to]);
    return json_incref(value);
}

static void fill(const struct alias *a, json_t *object)
{
    int missing = json_object_get(object, a->name[CURRENT]) ? DEPRECATED : CURRENT;
    json_t *value = json_object_get(object, a->name[!missing]);
    if (value && !json_object_get(object, a->name[missing]))
        json_object_set_new(object, a->name[missing], translate(a, value, missing));
}

void status_aliases_fill(json_t *document)
{
    for (size_t i = 0; i < sizeof aliases / sizeof *aliases; i++) {
        json_t *part = json_object_get(document, aliases[i].part);
        if (json_is_object(part)) fill(&aliases[i], part);
        for (size_t k = 0; k < json_array_size(part); k++)
            fill(&aliases[i], json_array_get(part, k));
    }
}
