/* Expiry of hash fields: the HEXPIRE family (Redis 7.4), and HGETEX and HSETEX (Redis 8.0).
 * redis/encoding/fields.h describes the storage. */
#include "base/array.h"
#include "base/assert.h"
#include "rdb/format.h"
#include "redis/encoding/fields.h"
#include "redis/command/tables.h"
#include "redis/types/expiry_time.h"

enum condition { ALWAYS, ONLY_NONE, ONLY_SOME, GREATER, LESS };

struct expiry { /* how a command interprets its time argument */
    const char *command;
    int64_t unit_ms;
    bool absolute;
};

struct field_args {
    const struct bytes *v;
    uint32_t count;
};

/* ---- arguments ---- */

static bool fields_fit(const struct field_args *f, uint32_t step, struct reply *out)
{
    for (uint32_t i = 0; i < f->count * step; i += step)
        if (f->v[i].size > COMMAND_KEY_MAX) {
            reply_failf(out, FAILURE_LIMIT, "field is longer than the limit of 64 KiB");
            return false;
        }
    return true;
}

/* Parses "key FIELDS numfields field [field ...]" of a command without options. Returns false after
 * an error reply. */
static bool parse_fields(const struct cmd_args *a, struct field_args *f, struct reply *out)
{
    int64_t n;
    *f = (struct field_args){a->v + 4, a->count - 4};
    if (!bytes_equal_nocase(a->v[2], "fields"))
        reply_error(out, "ERR Mandatory argument FIELDS is missing or not at the right position");
    else if (!bytes_to_i64(a->v[3], &n) || n < 1)
        reply_error(out, "ERR Number of fields must be a positive integer");
    else if (n != f->count)
        reply_error(out, "ERR The `numfields` parameter must match the number of arguments");
    else
        return fields_fit(f, 1, out);
    return false;
}

/* Parses "FIELDS numfields field [field ...]" at argument *at, where options may precede and follow
 * it, and advances *at past it. Each field takes `step` arguments. Returns false after an error
 * reply. */
static bool take_fields(const struct cmd_args *a, uint32_t *at, uint32_t step,
                        const char *count_error, struct field_args *f, struct reply *out)
{
    int64_t n;
    if (f->v) {
        reply_error(out, "ERR FIELDS keyword specified multiple times");
        return false;
    }
    if (*at + 2 >= a->count) {
        reply_error(out, "ERR FIELDS requires at least numfields and one field argument");
        return false;
    }
    if (!bytes_to_i64(a->v[*at + 1], &n) || n < 1 || n > INT32_MAX) {
        reply_error(out, count_error);
        return false;
    }
    if (n > (a->count - *at - 2) / step) {
        reply_error(out, "ERR wrong number of arguments");
        return false;
    }
    *f = (struct field_args){a->v + *at + 2, (uint32_t)n};
    *at += 2 + f->count * step;
    return fields_fit(f, step, out);
}

static void reply_unknown(struct bytes word, struct reply *out)
{
    reply_errorf(out, "ERR unknown argument: %.*s", (int)(word.size < 128 ? word.size : 128),
                 (const char *)word.data);
}

#define ERR_NO_FIELDS "ERR missing FIELDS argument"

static bool parse_time(struct view *v, struct bytes text, const struct expiry *x, int64_t *ms,
                       struct reply *out)
{
    if (!bytes_to_i64(text, ms)) {
        reply_error(out, ERR_NOT_INTEGER);
        return false;
    }
    int64_t base = x->absolute ? 0 : *ms ? view_ttl_base_ms(v) : v->now_ms;
    if (*ms < 0) {
        reply_error(out, "ERR invalid expire time, must be >= 0");
        return false;
    }
    if (*ms > INT64_MAX / x->unit_ms || *ms * x->unit_ms > RDB_FIELD_EXPIRY_MAX_MS - base) {
        reply_errorf(out, ERR_EXPIRE, x->command);
        return false;
    }
    *ms = *ms * x->unit_ms + base;
    if (x->absolute) *ms = view_time_from_unix(v, *ms);
    if (*ms > RDB_FIELD_EXPIRY_MAX_MS) *ms = RDB_FIELD_EXPIRY_MAX_MS;
    return true;
}

/* ---- HEXPIRE ---- */

static enum condition condition_named(struct bytes word)
{
    static const char *const name[] = {"", "nx", "xx", "gt", "lt"};
    for (enum condition c = ONLY_NONE; c <= LESS; c++)
        if (bytes_equal_nocase(word, name[c])) return c;
    return ALWAYS;
}

/* Parses the condition and the fields, in either order. Returns false after an error reply. */
static bool parse_expire(const struct cmd_args *a, enum condition *condition, struct field_args *f,
                         struct reply *out)
{
    const char *count_error = "ERR Parameter `numFields` should be greater than 0";
    *condition = ALWAYS;
    *f = (struct field_args){0};
    for (uint32_t at = 3; at < a->count;) {
        if (bytes_equal_nocase(a->v[at], "fields")) {
            if (!take_fields(a, &at, 1, count_error, f, out)) return false;
            continue;
        }
        enum condition c = condition_named(a->v[at]);
        if (!c) {
            reply_unknown(a->v[at], out);
            return false;
        }
        if (*condition && *condition != c) {
            reply_error(out, "ERR Multiple condition flags specified");
            return false;
        }
        *condition = c;
        at++;
    }
    if (!f->v) reply_error(out, ERR_NO_FIELDS);
    return f->v != NULL;
}

static bool condition_met(enum condition c, int64_t was_ms, int64_t ms)
{
    switch (c) {
    case ONLY_NONE: return was_ms < 0;
    case ONLY_SOME: return was_ms >= 0;
    case GREATER: return was_ms >= 0 && ms > was_ms; /* no expiry counts as later than any time */
    case LESS: return was_ms < 0 || ms < was_ms;
    default: return true;
    }
}

/* Sets the expiry of an existing field, or deletes the field if that time has passed. -1 removes
 * the expiry. */
static void expire_field(struct fields_edit *e, struct bytes name, int64_t ms, bool is_relative)
{
    struct bytes old;
    view_note_end(e->v, e->original.key, &name, ms, is_relative);
    bool past = ms >= 0 && ms <= view_expiry_ms(e->v);
    past ? (void)fields_delete(e, name, &old) : fields_expire(e, name, ms);
    notify_record(e->v,
                  past     ? EVENT_FIELD_DELETED
                  : ms < 0 ? EVENT_FIELD_PERSISTS
                           : EVENT_FIELD_EXPIRES,
                  name);
}

/* key time [NX|XX|GT|LT] FIELDS n field ... -> for each field: -2 if it does not exist, 0 if the
 * condition is not met, 1 if the expiry was set, 2 if it was deleted because the time has passed */
static void expire(struct view *v, const struct cmd_args *a, const struct expiry *x,
                   struct reply *out)
{
    struct object o;
    struct fields_edit e;
    struct field_args f;
    enum condition condition;
    int64_t ms;
    if (!fields_open(v, a->v[1], &o, out) || !parse_time(v, a->v[2], x, &ms, out) ||
        !parse_expire(a, &condition, &f, out))
        return;
    reply_array(out, f.count);
    fields_begin(&e, v, &o);
    for (uint32_t i = 0; i < f.count && !v->missed; i++) {
        int64_t was_ms;
        struct bytes value;
        if (fields_edit_get(&e, f.v[i], &value, &was_ms) != VIEW_FOUND) {
            reply_i64(out, -2);
        } else if (!condition_met(condition, was_ms, ms)) {
            reply_i64(out, 0);
        } else {
            expire_field(&e, f.v[i], ms, !x->absolute);
            reply_i64(out, ms <= view_expiry_ms(v) ? 2 : 1);
        }
    }
    fields_end(&e);
}

static void cmd_hexpire(struct view *v, const struct cmd_args *a, struct reply *out)
{
    expire(v, a, &(struct expiry){"hexpire", 1000, false}, out);
}

static void cmd_hpexpire(struct view *v, const struct cmd_args *a, struct reply *out)
{
    expire(v, a, &(struct expiry){"hpexpire", 1, false}, out);
}

static void cmd_hexpireat(struct view *v, const struct cmd_args *a, struct reply *out)
{
    expire(v, a, &(struct expiry){"hexpireat", 1000, true}, out);
}

static void cmd_hpexpireat(struct view *v, const struct cmd_args *a, struct reply *out)
{
    expire(v, a, &(struct expiry){"hpexpireat", 1, true}, out);
}

/* HPERSIST key FIELDS n field ... -> for each field: -2 if it does not exist, -1 if it has no
 * expiry, 1 if the expiry was removed */
static void cmd_hpersist(struct view *v, const struct cmd_args *a, struct reply *out)
{
    struct object o;
    struct fields_edit e;
    struct field_args f;
    if (!fields_open(v, a->v[1], &o, out) || !parse_fields(a, &f, out)) return;
    reply_array(out, f.count);
    fields_begin(&e, v, &o);
    for (uint32_t i = 0; i < f.count && !v->missed; i++) {
        int64_t was_ms;
        struct bytes value;
        bool exists = fields_edit_get(&e, f.v[i], &value, &was_ms) == VIEW_FOUND;
        if (exists && was_ms >= 0) expire_field(&e, f.v[i], -1, false);
        reply_i64(out, !exists ? -2 : was_ms >= 0 ? 1 : -1);
    }
    fields_end(&e);
}

/* ---- HTTL ---- */

/* key FIELDS n field ... -> for each field: -2 if it does not exist, -1 if it has no expiry, or
 * else its expiry relative to base_ms, rounded up to unit_ms */
static void ttl(struct view *v, const struct cmd_args *a, int64_t unit_ms, int64_t base_ms,
                struct reply *out)
{
    struct object o;
    struct field_args f;
    if (!fields_open(v, a->v[1], &o, out) || !parse_fields(a, &f, out)) return;
    reply_array(out, f.count);
    for (uint32_t i = 0; i < f.count && !v->missed; i++) {
        int64_t ms;
        bool exists = fields_expiry(v, &o, f.v[i], &ms) == VIEW_FOUND;
        int64_t left = !exists ? 0 : base_ms ? view_ttl_ms(v, ms) : expiry_time_to_unix(v, ms);
        reply_i64(out, !exists ? -2 : ms < 0 ? -1 : (left + unit_ms - 1) / unit_ms);
    }
}

static void cmd_httl(struct view *v, const struct cmd_args *a, struct reply *out)
{
    ttl(v, a, 1000, v->now_ms, out);
}

static void cmd_hpttl(struct view *v, const struct cmd_args *a, struct reply *out)
{
    ttl(v, a, 1, v->now_ms, out);
}

static void cmd_hexpiretime(struct view *v, const struct cmd_args *a, struct reply *out)
{
    ttl(v, a, 1000, 0, out);
}

static void cmd_hpexpiretime(struct view *v, const struct cmd_args *a, struct reply *out)
{
    ttl(v, a, 1, 0, out);
}

/* ---- HGETEX and HSETEX ---- */

enum ttl_mode { DEFAULT, SET, KEEP }; /* KEEP: PERSIST in HGETEX, KEEPTTL in HSETEX */

struct options {
    bool sets; /* the command is HSETEX */
    enum ttl_mode ttl_mode;
    int64_t ms;
    bool is_relative;
    bool none, all;          /* FNX, FXX */
    bool no_key, key_exists; /* NX and XX of Valkey */
    struct field_args f;
};

/* Parses the expiry option at argument *at, and advances *at past it. Returns false after an error
 * reply. */
static bool take_option(struct view *v, const struct cmd_args *a, uint32_t *at, struct options *o,
                        struct reply *out)
{
    static const struct {
        const char *word;
        struct expiry x;
    } times[] = {{"ex", {NULL, 1000, false}},
                 {"px", {NULL, 1, false}},
                 {"exat", {NULL, 1000, true}},
                 {"pxat", {NULL, 1, true}}};
    struct bytes word = a->v[*at];
    bool keep = bytes_equal_nocase(word, o->sets ? "keepttl" : "persist");
    size_t i = 0;
    while (i < 4 && !bytes_equal_nocase(word, times[i].word)) i++;
    if (!keep && i == 4) {
        reply_unknown(word, out);
        return false;
    }
    if (o->ttl_mode != DEFAULT) {
        reply_errorf(out, "ERR Only one of EX, PX, EXAT, PXAT or %s arguments can be specified",
                     o->sets ? "KEEPTTL" : "PERSIST");
        return false;
    }
    o->ttl_mode = keep ? KEEP : SET;
    ++*at;
    if (keep) return true;
    struct expiry x = times[i].x;
    o->is_relative = !x.absolute;
    x.command = o->sets ? "hsetex" : "hgetex";
    if (*at == a->count) {
        reply_error(out, "ERR missing expire time");
        return false;
    }
    return parse_time(v, a->v[(*at)++], &x, &o->ms, out);
}

/* Returns the flag for a condition of HSETEX, or NULL if `word` is not one. */
static bool *condition_flag(struct options *o, struct bytes word)
{
    if (bytes_equal_nocase(word, "fnx")) return &o->none;
    if (bytes_equal_nocase(word, "fxx")) return &o->all;
    if (bytes_equal_nocase(word, "nx")) return &o->no_key;
    return bytes_equal_nocase(word, "xx") ? &o->key_exists : NULL;
}

/* Parses the options and the fields, in any order. Returns false after an error reply. */
static bool parse_options(struct view *v, const struct cmd_args *a, bool sets, struct options *o,
                          struct reply *out)
{
    *o = (struct options){.sets = sets, .ms = -1};
    for (uint32_t at = 2; at < a->count;) {
        bool *flag = sets ? condition_flag(o, a->v[at]) : NULL;
        if (bytes_equal_nocase(a->v[at], "fields")) {
            if (!take_fields(a, &at, 1 + sets, "ERR invalid number of fields", &o->f, out))
                return false;
        } else if (!flag) {
            if (!take_option(v, a, &at, o, out)) return false;
        } else if ((flag == &o->none || flag == &o->all) && (o->none || o->all)) {
            reply_error(out, "ERR Only one of FXX or FNX arguments can be specified");
            return false;
        } else {
            *flag = true;
            at++;
        }
    }
    if (o->no_key && o->key_exists) {
        reply_error(out, ERR_SYNTAX);
        return false;
    }
    if (!o->f.v) reply_error(out, ERR_NO_FIELDS);
    return o->f.v != NULL;
}

/* HGETEX key [EX s|PX ms|EXAT s|PXAT ms|PERSIST] FIELDS n field ... -> the values */
static void cmd_hgetex(struct view *v, const struct cmd_args *a, struct reply *out)
{
    struct object o;
    struct fields_edit e;
    struct options x;
    if (!fields_open(v, a->v[1], &o, out) || !parse_options(v, a, false, &x, out)) return;
    const struct field_args f = x.f;
    reply_array(out, f.count);
    fields_begin(&e, v, &o);
    for (uint32_t i = 0; i < f.count && !v->missed; i++) {
        struct bytes value;
        int64_t was_ms;
        if (fields_edit_get(&e, f.v[i], &value, &was_ms) != VIEW_FOUND) {
            reply_nil(out);
            continue;
        }
        reply_bulk(out, value);
        if (x.ttl_mode == SET || (x.ttl_mode == KEEP && was_ms >= 0))
            expire_field(&e, f.v[i], x.ms, x.is_relative);
    }
    fields_end(&e);
}

/* Returns true if all given conditions are met. */
static bool presence_condition_met(struct view *v, const struct object *o, const struct options *x)
{
    const struct field_args *f = &x->f;
    struct bytes value;
    if (o->type == OBJECT_NONE ? x->key_exists : x->no_key) return false;
    for (uint32_t i = 0; i < f->count && (x->none || x->all); i++) {
        bool exists = fields_get(v, o, f->v[2 * i], &value) == VIEW_FOUND;
        if (exists ? x->none : x->all) return false;
    }
    return true;
}

/* HSETEX key [NX|XX] [FNX|FXX] [EX s|PX ms|EXAT s|PXAT ms|KEEPTTL] FIELDS n field value ... -> 1 if
 * the fields were set */
static void cmd_hsetex(struct view *v, const struct cmd_args *a, struct reply *out)
{
    struct object o;
    struct fields_edit e;
    struct options x;
    if (!parse_options(v, a, true, &x, out) || !fields_open(v, a->v[1], &o, out)) return;
    const struct field_args f = x.f;
    bool set = presence_condition_met(v, &o, &x);
    if (v->missed) return;
    fields_begin(&e, v, &o);
    for (uint32_t i = 0; set && i < f.count && !v->missed; i++) {
        struct bytes name = f.v[2 * i];
        fields_put(&e, name, f.v[2 * i + 1]);
        notify_record(v, EVENT_FIELD_SET, name);
        if (x.ttl_mode == SET) expire_field(&e, name, x.ms, x.is_relative);
        if (x.ttl_mode == DEFAULT) fields_expire(&e, name, -1);
    }
    fields_end(&e);
    if (set && o.type == OBJECT_NONE && x.ttl_mode == SET && x.ms <= view_expiry_ms(v))
        notify_record(v, EVENT_NEW | EVENT_DELETED, a->v[1]);
    reply_i64(out, set);
}

/* ---- command table ---- */

#define KEY  .first = 1, .last = 1, .step = 1, .group = "hash"
#define EACH "O(N) where N is the number of fields given"

const struct command fields_ttl_commands[] = {
    {"hexpire", NULL, -6, CMD_WRITE | CMD_FAST, KEY, .fn = cmd_hexpire, .since = "7.4.0",
     .complexity = EACH, .summary = "Sets the time to live of hash fields in seconds",
     .syntax = "key seconds [NX|XX|GT|LT] FIELDS numfields field [field ...]",
     .specs = SPECS_UPDATES, .elements = {3, 1, .counter = "fields"}, .traits = CMD_SETS_EXPIRY},
    {"hexpireat", NULL, -6, CMD_WRITE | CMD_FAST, KEY, .fn = cmd_hexpireat, .since = "7.4.0",
     .complexity = EACH, .summary = "Sets the Unix time in seconds at which hash fields expire",
     .syntax = "key unix-time-seconds [NX|XX|GT|LT] FIELDS numfields field [field ...]",
     .specs = SPECS_UPDATES, .elements = {3, 1, .counter = "fields"}, .traits = CMD_SETS_EXPIRY},
    {"hexpiretime", NULL, -5, CMD_READONLY | CMD_FAST, KEY, .fn = cmd_hexpiretime, .since = "7.4.0",
     .complexity = EACH, .summary = "Returns the Unix time in seconds at which hash fields expire",
     .syntax = "key FIELDS numfields field [field ...]", .elements = {2, 1, .counter = "fields"}},
    {"hgetex", NULL, -5, CMD_WRITE | CMD_FAST, KEY, .fn = cmd_hgetex, .since = "8.0.0",
     .complexity = EACH,
     .summary = "Returns the values of hash fields and optionally changes their expiry",
     .syntax = "key [EX seconds|PX milliseconds|EXAT unix-time-seconds|PXAT "
               "unix-time-milliseconds|PERSIST] FIELDS numfields field [field ...]",
     .elements = {2, 1, .counter = "fields"}},
    {"hpersist", NULL, -5, CMD_WRITE | CMD_FAST, KEY, .fn = cmd_hpersist, .since = "7.4.0",
     .complexity = EACH, .summary = "Removes the expiry of hash fields",
     .syntax = "key FIELDS numfields field [field ...]", .specs = SPECS_UPDATES,
     .elements = {2, 1, .counter = "fields"}},
    {"hpexpire", NULL, -6, CMD_WRITE | CMD_FAST, KEY, .fn = cmd_hpexpire, .since = "7.4.0",
     .complexity = EACH, .summary = "Sets the time to live of hash fields in milliseconds",
     .syntax = "key milliseconds [NX|XX|GT|LT] FIELDS numfields field [field ...]",
     .specs = SPECS_UPDATES, .elements = {3, 1, .counter = "fields"}, .traits = CMD_SETS_EXPIRY},
    {"hpexpireat", NULL, -6, CMD_WRITE | CMD_FAST, KEY, .fn = cmd_hpexpireat, .since = "7.4.0",
     .complexity = EACH,
     .summary = "Sets the Unix time in milliseconds at which hash fields expire",
     .syntax = "key unix-time-milliseconds [NX|XX|GT|LT] FIELDS numfields field [field ...]",
     .specs = SPECS_UPDATES, .elements = {3, 1, .counter = "fields"}, .traits = CMD_SETS_EXPIRY},
    {"hpexpiretime", NULL, -5, CMD_READONLY | CMD_FAST, KEY, .fn = cmd_hpexpiretime,
     .since = "7.4.0", .complexity = EACH,
     .summary = "Returns the Unix time in milliseconds at which hash fields expire",
     .syntax = "key FIELDS numfields field [field ...]", .elements = {2, 1, .counter = "fields"}},
    {"hpttl", NULL, -5, CMD_READONLY | CMD_FAST, KEY, .fn = cmd_hpttl, .since = "7.4.0",
     .complexity = EACH, .summary = "Returns the time to live of hash fields in milliseconds",
     .syntax = "key FIELDS numfields field [field ...]", .elements = {2, 1, .counter = "fields"}},
    {"hsetex", NULL, -6, CMD_WRITE | CMD_DENYOOM | CMD_FAST, KEY, .fn = cmd_hsetex,
     .since = "8.0.0", .complexity = EACH,
     .summary = "Sets hash fields and optionally their expiry",
     .syntax = "key [NX|XX] [FNX|FXX] [EX seconds|PX milliseconds|EXAT unix-time-seconds|PXAT "
               "unix-time-milliseconds|KEEPTTL] FIELDS numfields field value [field value ...]",
     .specs = SPECS_UPDATES, .event = "hset", .elements = {2, 2, .counter = "fields"}},
    {"httl", NULL, -5, CMD_READONLY | CMD_FAST, KEY, .fn = cmd_httl, .since = "7.4.0",
     .complexity = EACH, .summary = "Returns the time to live of hash fields in seconds",
     .syntax = "key FIELDS numfields field [field ...]", .elements = {2, 1, .counter = "fields"}},
};
const size_t fields_ttl_command_count = COUNT_OF(fields_ttl_commands);
