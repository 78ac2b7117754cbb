/* The check of `synod doctor` for the incidents that applications cause. The nodes detect them
 * (node/frontend/incidents/incidents.h), and this file adds the remedies. */
#include "base/array.h"
#include "cli/doctor/report.h"

#define QUIET_MS_MIN 6000 /* most detectors report every 5 s */

static const struct {
    const char *kind;
    const char *role; /* of the client that the node names */
    const char *fix;
} kinds[] = {
    {"connections", "one of them is",
     "Make the application close or pool its connections. Free them now with `CLIENT KILL`. To "
     "bound a leak, set `timeout`, or the user's `maxclients=N`."},
    {"reconnects", "one of them was",
     "Give the application a connection pool, and a pause before it reconnects after an error."},
    {"lock-holder", "the holder is",
     "End the transaction with `CLIENT KILL ADDR ADDRESS`. Make the application commit or roll "
     "back before it does other work, or lower `begin-timeout-max`."},
    {"maxmemory", "the node's busiest writer is",
     "Delete keys, raise `maxmemory`, or choose an eviction policy (docs/how-to/cache.md)."},
    {"hot-key", "its main sender is",
     "Spread the data over several keys, or cache it in the clients with `CLIENT TRACKING`."},
    {"slow-script", "the caller is",
     "Find the script with `SYNOD GATHER SLOW`, and divide its work into short calls. `SCRIPT "
     "KILL` stops a running one."},
    {"keys-loop", "the caller is",
     "Use SCAN, or keep the names in a set. `ACL SETUSER USER -keys` forbids the command."},
    {"slow-reader", "the reader is",
     "Make the client read in a thread of its own, or use a stream, which keeps its entries for a "
     "slow consumer."},
    {"growing-queue", "the producer is",
     "Start, repair or add consumers. Cap a stream with `XADD MAXLEN`."},
};

/* `pairs` has names and values in turn. */
static json_t *object_of(const json_t *pairs)
{
    json_t *object = json_object();
    for (size_t i = 0; i + 1 < json_array_size(pairs); i += 2)
        json_object_set(object, json_string_value(json_array_get(pairs, i)),
                        json_array_get(pairs, i + 1));
    return object;
}

static void report_incident(struct report *r, const struct survey_node *n, const json_t *incident)
{
    const char *kind = survey_text(incident, "kind"), *level = survey_text(incident, "level");
    const char *role = "the client is", *fix = NULL;
    SCOPED_BUF detail = {0};
    for (size_t i = 0; i < COUNT_OF(kinds); i++)
        if (strcmp(kinds[i].kind, kind) == 0) role = kinds[i].role, fix = kinds[i].fix;
    if (*survey_text(incident, "address"))
        buf_printf(&detail, "%s addr=%s name=%s user=%s lib=%s", role,
                   survey_text(incident, "address"), survey_text(incident, "name"),
                   survey_text(incident, "user"), survey_text(incident, "library"));
    if (*survey_text(incident, "key"))
        buf_printf(&detail, "; the key is \"%s\"", survey_text(incident, "key"));
    if (survey_number(incident, "quiet-ms") > QUIET_MS_MIN)
        buf_printf(&detail, "%slast seen %lld s ago", detail.size ? "; " : "",
                   (long long)survey_number(incident, "quiet-ms") / 1000);
    buf_u8(&detail, 0);
    report_add(r,
               strcmp(level, "critical") == 0 ? SEVERITY_CRITICAL
               : strcmp(level, "advice") == 0 ? SEVERITY_ADVICE
                                              : SEVERITY_WARNING,
               n, fix, (const char *)detail.data, "%s", survey_text(incident, "text"));
}

static bool has_past_incident(const json_t *history)
{
    const json_t *periods = json_object_get(history, "periods");
    for (size_t i = 0; i < json_array_size(periods); i++) {
        const json_t *period = json_array_get(periods, i);
        if (json_object_get(period, "client") && strcmp(survey_text(period, "level"), "advice") &&
            !json_is_true(json_object_get(period, "continues")))
            return true;
    }
    return false;
}

void check_clients(struct report *r)
{
    for (size_t k = 0; k < r->survey->count; k++) {
        const struct survey_node *n = r->survey->node[k];
        const json_t *incidents = report_need(r, n, PART_INCIDENTS);
        for (size_t i = 0; i < json_array_size(incidents); i++) {
            json_t *incident = object_of(json_array_get(incidents, i));
            report_incident(r, n, incident);
            json_decref(incident);
        }
        if (has_past_incident(n->part[PART_HOURS]))
            report_add(r, SEVERITY_ADVICE, n,
                       "Run `synod history --since 6h` to see the time and the client.", NULL,
                       "an application caused an incident in the last 6 hours");
    }
    report_add(r, SEVERITY_OK, NULL, NULL, NULL, "no application causes an incident");
}
