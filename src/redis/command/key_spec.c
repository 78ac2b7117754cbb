#include "redis/command/key_spec.h"
#include "base/array.h"

#include <ctype.h>

#define SPECS_MAX 3

enum key_search { SEARCH_FROM_ROW, SEARCH_RANGE, SEARCH_COUNTED, SEARCH_UNKNOWN };

struct key_spec {
    uint16_t flags; /* enum key_flag; 0 ends a list */
    uint8_t search; /* enum key_search */
    /* The index of the first key, or of the key count. With a keyword, the index at which the
     * search for the keyword starts; the keys follow the keyword. */
    int8_t begin;
    int8_t last;  /* relative to the first key; a negative number counts from the end */
    int8_t step;  /* arguments from one key to the next */
    int8_t limit; /* 2 if only the first half of the remaining arguments are keys */
    const char *keyword;
};

#define ONE(flags, index)                                                                          \
    {                                                                                              \
        flags, SEARCH_RANGE, index, 0, 1                                                           \
    }
#define REST(flags, index)                                                                         \
    {                                                                                              \
        flags, SEARCH_RANGE, index, -1, 1                                                          \
    }
#define COUNTED(flags, index)                                                                      \
    {                                                                                              \
        flags, SEARCH_COUNTED, index, 0, 1                                                         \
    }
#define AFTER(flags, keyword, index)                                                               \
    {                                                                                              \
        flags, SEARCH_RANGE, index, 0, 1, 0, keyword                                               \
    }
#define STREAMS(index)                                                                             \
    {                                                                                              \
        READS, SEARCH_RANGE, index, -1, 1, 2, "STREAMS"                                            \
    }
#define UNKNOWN(flags)                                                                             \
    {                                                                                              \
        flags, SEARCH_UNKNOWN                                                                      \
    }

#define READS    (KEY_RO | KEY_ACCESS)
#define CHANGES  (KEY_RW | KEY_ACCESS | KEY_UPDATE)
#define REPLACES (KEY_OW | KEY_UPDATE)
#define TAKES    (KEY_RW | KEY_ACCESS | KEY_DELETE)

/* A specification with only flags takes its positions from the command's row. */
static const struct key_spec specs[SPECS_COUNT][SPECS_MAX] = {
    [SPECS_INSPECTS] = {{KEY_RO}},
    [SPECS_UPDATES] = {{KEY_RW | KEY_UPDATE}},
    [SPECS_INSERTS] = {{KEY_RW | KEY_INSERT}},
    [SPECS_REMOVES_ELEMENTS] = {{KEY_RW | KEY_DELETE}},
    [SPECS_UPDATES_AND_REMOVES] = {{KEY_RW | KEY_UPDATE | KEY_DELETE}},
    [SPECS_TAKES] = {{TAKES}},
    [SPECS_CACHES] = {{KEY_RW | KEY_ACCESS}},
    [SPECS_DELETES] = {{KEY_RM | KEY_DELETE}},
    [SPECS_REPLACES] = {{REPLACES}},
    [SPECS_CREATES] = {{KEY_OW | KEY_INSERT}},
    [SPECS_SET] = {{CHANGES | KEY_VARIABLE}},
    [SPECS_BITFIELD] = {{CHANGES | KEY_VARIABLE}},
    [SPECS_DELEX] = {{KEY_RW | KEY_DELETE | KEY_VARIABLE}},
    [SPECS_ZADD] = {{KEY_RW | KEY_UPDATE}},
    [SPECS_STORES_FROM_ONE] = {ONE(REPLACES, 1), ONE(READS, 2)},
    [SPECS_STORES_FROM_REST] = {ONE(REPLACES, 1), REST(READS, 2)},
    [SPECS_STORES_FROM_COUNTED] = {ONE(REPLACES, 1), COUNTED(READS, 2)},
    [SPECS_MOVES_ELEMENT] = {ONE(TAKES, 1), ONE(KEY_RW | KEY_INSERT, 2)},
    [SPECS_BITOP] = {ONE(REPLACES, 2), REST(READS, 3)},
    [SPECS_PFMERGE] = {ONE(KEY_RW | KEY_ACCESS | KEY_INSERT, 1), REST(READS, 2)},
    [SPECS_COPY] = {ONE(READS, 1), ONE(REPLACES, 2)},
    [SPECS_RENAME] = {ONE(TAKES, 1), ONE(REPLACES, 2)},
    [SPECS_RENAMENX] = {ONE(TAKES, 1), ONE(KEY_OW | KEY_INSERT, 2)},
    [SPECS_GEORADIUS] = {ONE(READS, 1), AFTER(REPLACES, "STORE", 6),
                         AFTER(REPLACES, "STOREDIST", 6)},
    [SPECS_GEORADIUS_BY_MEMBER] = {ONE(READS, 1), AFTER(REPLACES, "STORE", 5),
                                   AFTER(REPLACES, "STOREDIST", 5)},
    [SPECS_SORT] = {ONE(READS, 1), UNKNOWN(READS), UNKNOWN(REPLACES)},
    [SPECS_SORT_RO] = {ONE(READS, 1), UNKNOWN(READS)},
    [SPECS_XREAD] = {STREAMS(1)},
    [SPECS_XREADGROUP] = {STREAMS(4)},
    [SPECS_MIGRATE] = {ONE(TAKES, 3), {TAKES | KEY_INCOMPLETE, SEARCH_RANGE, -2, -1, 1, 0, "KEYS"}},
    [SPECS_SHARD_CHANNEL] = {ONE(KEY_NOT_KEY, 1)},
    [SPECS_SHARD_CHANNELS] = {REST(KEY_NOT_KEY, 1)},
};

/* ---- lookup ---- */

static struct key_spec spec_from_row(const struct command *c, uint16_t flags)
{
    if (c->keys) return (struct key_spec)UNKNOWN(flags);
    if (c->flags & CMD_NUMKEYS)
        return (struct key_spec){flags, SEARCH_COUNTED, c->first, 0, c->step};
    int8_t last = (int8_t)(c->last < 0 ? c->last : c->last - c->first);
    return (struct key_spec){flags, SEARCH_RANGE, c->first, last, c->step};
}

/* Fills in the command's specifications and returns their number. */
static unsigned specs_of(const struct command *c, struct key_spec spec[SPECS_MAX])
{
    unsigned count = 0;
    if (c->specs == SPECS_DEFAULT) {
        spec[0] = spec_from_row(c, c->flags & CMD_WRITE ? CHANGES : READS);
        return c->first > 0;
    }
    for (; count < SPECS_MAX && specs[c->specs][count].flags; count++) {
        const struct key_spec *s = &specs[c->specs][count];
        spec[count] = s->search == SEARCH_FROM_ROW ? spec_from_row(c, s->flags) : *s;
    }
    return count;
}

unsigned key_spec_count(const struct command *c)
{
    struct key_spec spec[SPECS_MAX];
    return specs_of(c, spec);
}

struct key_range key_spec_range(const struct command *c)
{
    struct key_spec spec[SPECS_MAX];
    struct key_range r = {0};
    for (unsigned i = 0, count = specs_of(c, spec); i < count && !r.movable; i++) {
        const struct key_spec *s = &spec[i];
        r.movable = s->search != SEARCH_RANGE || s->keyword;
        if (r.movable) break;
        if (!r.first) {
            r.first = s->begin;
            r.step = s->step;
        }
        r.last = s->last < 0 ? s->last : s->begin + s->last;
    }
    return r;
}

/* ---- the flags of one request ---- */

/* Returns true if SET reads the old value: it has the GET option or an IF* condition. */
static bool set_reads(const struct cmd_args *a)
{
    for (uint32_t i = 3; i < a->count; i++)
        if (a->v[i].size && (tolower(a->v[i].data[0]) == 'g' || tolower(a->v[i].data[0]) == 'i'))
            return true;
    return false;
}

static bool bitfield_writes(const struct cmd_args *a)
{
    for (uint32_t i = 2; i < a->count; i++)
        if (bytes_equal_nocase(a->v[i], "set") || bytes_equal_nocase(a->v[i], "incrby"))
            return true;
    return false;
}

static uint16_t variable_flags(const struct command *c, const struct cmd_args *a)
{
    if (c->specs == SPECS_SET) return set_reads(a) ? CHANGES : REPLACES;
    if (c->specs == SPECS_BITFIELD) return bitfield_writes(a) ? CHANGES : READS;
    return (a->count > 2 ? KEY_RW : KEY_RM) | KEY_DELETE; /* DELEX */
}

struct key_flags key_spec_flags(const struct command *c, const struct cmd_args *a)
{
    struct key_spec spec[SPECS_MAX];
    unsigned count = specs_of(c, spec);
    if (!count) return (struct key_flags){0};
    if (spec[0].flags & KEY_VARIABLE) spec[0].flags = variable_flags(c, a);
    return (struct key_flags){spec[0].flags, (uint16_t)(spec[count - 1].flags & ~KEY_INCOMPLETE)};
}

/* ---- replies ---- */

void key_spec_reply_flags(unsigned flags, struct reply *out)
{
    static const char *const names[] = {
        "RO",     "RW",     "OW",      "RM",         "access",        "update",
        "insert", "delete", "not_key", "incomplete", "variable_flags"};
    reply_set(out, (size_t)__builtin_popcount(flags));
    for (unsigned i = 0; i < COUNT_OF(names); i++)
        if (flags >> i & 1) reply_simple(out, names[i]);
}

/* Starts one step of the search for keys. The caller writes `fields` names and values. */
static void reply_step(struct reply *out, const char *step, const char *type, size_t fields)
{
    reply_bulk_str(out, step);
    reply_map(out, 2);
    reply_bulk_str(out, "type");
    reply_bulk_str(out, type);
    reply_bulk_str(out, "spec");
    reply_map(out, fields);
}

static void reply_number(struct reply *out, const char *name, int value)
{
    reply_bulk_str(out, name);
    reply_i64(out, value);
}

static void reply_begin_search(const struct key_spec *s, struct reply *out)
{
    if (s->search == SEARCH_UNKNOWN) {
        reply_step(out, "begin_search", "unknown", 0);
    } else if (s->keyword) {
        reply_step(out, "begin_search", "keyword", 2);
        reply_bulk_str(out, "keyword");
        reply_bulk_str(out, s->keyword);
        reply_number(out, "startfrom", s->begin);
    } else {
        reply_step(out, "begin_search", "index", 1);
        reply_number(out, "index", s->begin);
    }
}

static void reply_find_keys(const struct key_spec *s, struct reply *out)
{
    if (s->search == SEARCH_UNKNOWN) {
        reply_step(out, "find_keys", "unknown", 0);
    } else if (s->search == SEARCH_COUNTED) {
        reply_step(out, "find_keys", "keynum", 3);
        reply_number(out, "keynumidx", 0);
        reply_number(out, "firstkey", 1);
        reply_number(out, "keystep", s->step);
    } else {
        reply_step(out, "find_keys", "range", 3);
        reply_number(out, "lastkey", s->last);
        reply_number(out, "keystep", s->step);
        reply_number(out, "limit", s->limit);
    }
}

void key_spec_reply(const struct command *c, struct reply *out)
{
    struct key_spec spec[SPECS_MAX];
    unsigned count = specs_of(c, spec);
    reply_array(out, count);
    for (unsigned i = 0; i < count; i++) {
        reply_map(out, 3);
        reply_bulk_str(out, "flags");
        key_spec_reply_flags(spec[i].flags, out);
        reply_begin_search(&spec[i], out);
        reply_find_keys(&spec[i], out);
    }
}
