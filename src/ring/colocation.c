#include "ring/colocation.h"
#include "base/array.h"

#include <string.h>

/* ---- matching ---- */

/* Returns the size of the prefix of `key` that matches the pattern at `at`, or 0. The pattern ends
 * at a comma or NUL, and its first byte is known to match. */
static size_t match(const char *at, struct bytes key)
{
    size_t size = 1;
    for (at++; *at && *at != ','; at++, size++) {
        if (*at == '*') {
            const uint8_t *next = memchr(key.data + size, *++at, key.size - size);
            if (!next) return 0;
            size = (size_t)(next - key.data);
        } else if (size == key.size || key.data[size] != (uint8_t)*at) {
            return 0;
        }
    }
    return size;
}

/* A prefix of a key without a hash tag has no hash tag either, so slot_of hashes all of it. */
struct bytes colocation_hashed_part(const struct colocation *rules, struct bytes key)
{
    size_t longest = 0;
    for (size_t i = rules->first_rule[key.data[0]] - 1u; i < rules->count; i++) {
        const char *pattern = rules->text + rules->offset[i];
        if ((uint8_t)pattern[0] != key.data[0]) break; /* the patterns are sorted */
        size_t size = match(pattern, key);
        if (size > longest) longest = size;
    }
    return longest && !slot_hash_tag(key).size ? bytes_of(key.data, longest) : key;
}

/* ---- editing ---- */

struct patterns { /* sorted, without duplicates */
    struct bytes item[COLOCATION_RULES_MAX];
    size_t count;
};

/* Returns the text before the first comma of *list, and removes it and the comma from *list. */
static struct bytes take_item(struct bytes *list)
{
    const uint8_t *comma = memchr(list->data, ',', list->size);
    struct bytes item = bytes_of(list->data, comma ? (size_t)(comma - list->data) : list->size);
    size_t taken = item.size + (comma != NULL);
    *list = bytes_of(list->data + taken, list->size - taken);
    return item;
}

static bool is_default(struct bytes pattern)
{
    for (struct bytes list = BYTES(COLOCATION_DEFAULT); list.size;)
        if (bytes_equal(take_item(&list), pattern)) return true;
    return false;
}

/* Returns NULL if the pattern is valid, and otherwise the reason. */
static const char *pattern_problem(struct bytes p)
{
    if (!p.size) return "is empty";
    if (p.data[0] == '*' || p.data[0] == '-') return "must not start with * or -";
    if (p.data[p.size - 1] == '*')
        return "must not end with *, because a pattern describes only the prefix that keys share";
    for (size_t i = 0; i < p.size; i++) {
        if (p.data[i] <= ' ' || p.data[i] > '~')
            return "may contain only printable ASCII characters other than spaces";
        if (memchr("{}?[]\\", p.data[i], 6)) return "must not contain any of { } ? [ ] \\";
        if (p.data[i] == '*' && p.data[i + 1] == '*') return "must not contain **";
    }
    return NULL;
}

/* Applies one item of an edit. Returns NULL on success, and otherwise the reason. */
static const char *patterns_edit(struct patterns *set, struct bytes item)
{
    if (bytes_equal(item, BYTES("none"))) {
        set->count = 0;
        return NULL;
    }
    bool removes = item.size && item.data[0] == '-';
    struct bytes pattern = bytes_of(item.data + removes, item.size - removes);
    const char *problem = pattern_problem(pattern);
    if (problem) return problem;

    size_t at = 0;
    while (at < set->count && bytes_compare(set->item[at], pattern) < 0) at++;
    bool present = at < set->count && bytes_equal(set->item[at], pattern);
    struct bytes *place = set->item + at;
    if (removes && present) {
        memmove(place, place + 1, (--set->count - at) * sizeof *place);
    } else if (removes && !is_default(pattern)) {
        return "removes a rule that does not exist; the defaults are " COLOCATION_DEFAULT;
    } else if (!removes && !present) {
        if (set->count == COLOCATION_RULES_MAX) return "exceeds the limit of 16 rules";
        memmove(place + 1, place, (set->count++ - at) * sizeof *place);
        *place = pattern;
    }
    return NULL;
}

/* Returns false if the patterns do not fit. */
static bool patterns_store(const struct patterns *set, struct colocation *rules)
{
    struct colocation made = {0};
    size_t size = 0;
    for (const struct bytes *p = set->item; p < set->item + set->count; p++) {
        if (size) made.text[size++] = ',';
        if (p->size >= sizeof made.text - size) return false;
        memcpy(made.text + size, p->data, p->size);
        made.offset[made.count++] = (uint8_t)size;
        if (!made.first_rule[p->data[0]]) made.first_rule[p->data[0]] = made.count;
        size += p->size;
    }
    *rules = made;
    return true;
}

/* Writes "--colocate: 'ITEM' PROBLEM" to `error`, truncated to fit, and returns false. */
static bool refuse(struct bytes item, const char *problem, char *error, size_t error_size)
{
    const struct bytes part[] = {BYTES("--colocate: '"),
                                 bytes_of(item.data, item.size < 60 ? item.size : 60), BYTES("' "),
                                 bytes_str(problem)};
    size_t at = 0;
    for (size_t i = 0; i < COUNT_OF(part); i++) {
        size_t size = part[i].size < error_size - 1 - at ? part[i].size : error_size - 1 - at;
        memcpy(error + at, part[i].data, size);
        at += size;
    }
    error[at] = 0;
    return false;
}

bool colocation_edit(struct colocation *rules, struct bytes edits, char *error, size_t error_size)
{
    struct patterns set = {0};
    struct bytes list = bytes_str(rules->text);
    while (list.size) set.item[set.count++] = take_item(&list);
    list = edits;
    do {
        struct bytes item = take_item(&list);
        const char *problem = patterns_edit(&set, item);
        if (problem) return refuse(item, problem, error, error_size);
    } while (list.size);
    return patterns_store(&set, rules) ||
           refuse(edits, "is too long: all rules and their commas may have at most 255 bytes",
                  error, error_size);
}

bool colocation_init(struct colocation *rules, const char *edits, char *error, size_t error_size)
{
    return colocation_decode(BYTES(COLOCATION_DEFAULT), rules) &&
           (!edits || colocation_edit(rules, bytes_str(edits), error, error_size));
}

bool colocation_decode(struct bytes text, struct colocation *rules)
{
    char ignored[1];
    *rules = (struct colocation){0};
    return !text.size || (colocation_edit(rules, text, ignored, sizeof ignored) &&
                          bytes_equal(text, bytes_str(rules->text)));
}
