/* String commands: the SET family, counters and substrings. LCS is in lcs.c, and INCREX is in
 * increx.c. */
#include "redis/types/lcs.h"
#include "base/array.h"
#include "base/assert.h"
#include "redis/encoding/string_value.h"
#include "redis/types/increx.h"
#include "redis/types/set_options.h"
#include "redis/types/dump.h"
#include "redis/types/value_type.h"
#include "redis/command/tables.h"

#include <math.h>
#include <stdio.h>

/* ---- SET and its family ---- */

/* Replies with the string, or with nil if the key is absent. Returns false after a cache miss. */
static bool reply_string(struct view *v, struct reply *out, const struct object *o)
{
    if (o->type == OBJECT_NONE)
        reply_nil(out);
    else
        string_value_reply(v, o, 0, string_value_size(o), out);
    return !v->missed;
}

/* Stores a string whose expiry the client has given. That has an event even if the key already had
 * the same expiry. */
static void put_expiring(struct view *v, const struct object *o, struct bytes value,
                         const struct set_options *opt, int64_t expire_ms)
{
    set_options_note_end(v, opt, o->key, expire_ms);
    string_value_put(v, o, value, expire_ms);
    notify_record(v, EVENT_EXPIRES, o->key);
}

static void strings_set(struct view *v, const struct cmd_args *a, struct reply *out)
{
    const unsigned allowed = SET_TIMES | SET_CONDITIONS | SET_GET | SET_KEEPTTL;
    struct set_options opt;
    struct object o;
    int64_t expire_ms = -1;

    if (!set_options_parse(a, 3, allowed, &opt, out)) return;
    if ((opt.given & SET_TIMES) && !set_options_expiry(v, &opt, "set", &expire_ms, out)) return;
    if (object_get(v, a->v[1], &o) == OBJECT_MISSED) return;
    bool compares = opt.given & (SET_GET | SET_COMPARES);
    if (compares && o.type != OBJECT_NONE && o.type != OBJECT_STRING) {
        reply_fail(out, FAILURE_WRONGTYPE);
        return;
    }
    bool set;
    if (!set_options_check(v, &o, &opt, &set)) return;
    if (opt.given & SET_GET) {
        if (!reply_string(v, out, &o)) return;
    } else if (set) {
        reply_ok(out);
    } else {
        reply_nil(out);
    }
    if (!set) return;
    if (!(opt.given & SET_TIMES))
        string_value_put(v, &o, a->v[2], opt.given & SET_KEEPTTL ? o.expire_ms : -1);
    else if (expire_ms <= view_expiry_ms(v))
        object_delete(v, &o);
    else
        put_expiring(v, &o, a->v[2], &opt, expire_ms);
}

static void strings_setnx(struct view *v, const struct cmd_args *a, struct reply *out)
{
    struct object o;
    if (object_get(v, a->v[1], &o) == OBJECT_MISSED) return;
    if (o.type == OBJECT_NONE) string_value_put(v, &o, a->v[2], -1);
    reply_i64(out, o.type == OBJECT_NONE);
}

static void set_with_expiry(struct view *v, const struct cmd_args *a, struct reply *out,
                            uint32_t option, const char *command)
{
    const struct set_options opt = {.given = option, .time = a->v[2]};
    struct object o;
    int64_t expire_ms;
    if (!set_options_expiry(v, &opt, command, &expire_ms, out)) return;
    if (object_get(v, a->v[1], &o) == OBJECT_MISSED) return;
    put_expiring(v, &o, a->v[3], &opt, expire_ms);
    reply_ok(out);
}

static void strings_setex(struct view *v, const struct cmd_args *a, struct reply *out)
{
    set_with_expiry(v, a, out, SET_EX, "setex");
}

static void strings_psetex(struct view *v, const struct cmd_args *a, struct reply *out)
{
    set_with_expiry(v, a, out, SET_PX, "psetex");
}

static void strings_get(struct view *v, const struct cmd_args *a, struct reply *out)
{
    struct object o;
    if (object_get_typed(v, a->v[1], OBJECT_STRING, &o, out) == OBJECT_MISSED) return;
    (void)reply_string(v, out, &o);
}

static void strings_getex(struct view *v, const struct cmd_args *a, struct reply *out)
{
    struct set_options opt;
    struct object o;
    int64_t expire_ms = -1;

    if (!set_options_parse(a, 2, SET_TIMES | SET_PERSIST, &opt, out)) return;
    if (object_get_typed(v, a->v[1], OBJECT_STRING, &o, out) == OBJECT_MISSED) return;
    if (o.type == OBJECT_NONE) {
        reply_nil(out);
        return;
    }
    if ((opt.given & SET_TIMES) && !set_options_expiry(v, &opt, "getex", &expire_ms, out)) return;
    if (!reply_string(v, out, &o) || opt.given == 0) return;
    set_options_note_end(v, &opt, o.key, expire_ms);
    if (expire_ms >= 0 && expire_ms <= view_expiry_ms(v))
        object_delete(v, &o);
    else if (expire_ms >= 0 || o.expire_ms >= 0)
        object_set_expiry(v, &o, expire_ms);
}

static void strings_getdel(struct view *v, const struct cmd_args *a, struct reply *out)
{
    struct object o;
    if (object_get_typed(v, a->v[1], OBJECT_STRING, &o, out) == OBJECT_MISSED) return;
    if (reply_string(v, out, &o)) object_delete(v, &o);
}

static void strings_getset(struct view *v, const struct cmd_args *a, struct reply *out)
{
    struct object o;
    if (object_get_typed(v, a->v[1], OBJECT_STRING, &o, out) == OBJECT_MISSED) return;
    if (reply_string(v, out, &o)) string_value_put(v, &o, a->v[2], -1);
}

/* DELEX deletes the key if the condition is met. An absent key always yields 0. */
static void strings_delex(struct view *v, const struct cmd_args *a, struct reply *out)
{
    struct set_options opt;
    struct object o;

    if (!set_options_parse(a, 2, SET_COMPARES | SET_NO_REPEATS, &opt, out)) return;
    if (object_get(v, a->v[1], &o) == OBJECT_MISSED) return;
    if (opt.given && o.type != OBJECT_NONE && o.type != OBJECT_STRING) {
        reply_error(out, "ERR Key should be of string type if conditions are specified");
        return;
    }
    bool deletes;
    if (!set_options_check(v, &o, &opt, &deletes)) return;
    deletes &= o.type != OBJECT_NONE;
    if (deletes) object_delete(v, &o);
    reply_i64(out, deletes);
}

static void strings_delifeq(struct view *v, const struct cmd_args *a, struct reply *out)
{
    struct object o;
    bool equal = false;
    if (object_get_typed(v, a->v[1], OBJECT_STRING, &o, out) == OBJECT_MISSED) return;
    if (o.type != OBJECT_NONE && !string_value_equals(v, &o, a->v[2], &equal)) return;
    if (equal) object_delete(v, &o);
    reply_i64(out, equal);
}

static void strings_digest(struct view *v, const struct cmd_args *a, struct reply *out)
{
    struct object o;
    uint64_t digest;
    char text[17];
    if (object_get_typed(v, a->v[1], OBJECT_STRING, &o, out) == OBJECT_MISSED) return;
    if (o.type == OBJECT_NONE) {
        reply_nil(out);
        return;
    }
    if (!string_value_digest(v, &o, &digest)) return;
    (void)snprintf(text, sizeof text, "%016llx", (unsigned long long)digest);
    reply_bulk_str(out, text);
}

/* ---- several keys ---- */

static void strings_mget(struct view *v, const struct cmd_args *a, struct reply *out)
{
    reply_array(out, a->count - 1);
    for (uint32_t i = 1; i < a->count; i++) {
        struct object o;
        if (object_get(v, a->v[i], &o) == OBJECT_MISSED) return;
        if (o.type != OBJECT_STRING)
            reply_nil(out);
        else if (!reply_string(v, out, &o))
            return;
    }
}

/* Sets the pairs in order, so the last value of a repeated key wins. */
static bool set_pairs(struct view *v, const struct cmd_args *a)
{
    for (uint32_t i = 1; i + 1 < a->count; i += 2) {
        struct object o;
        if (object_get(v, a->v[i], &o) == OBJECT_MISSED) return false;
        string_value_put(v, &o, a->v[i + 1], -1);
    }
    return true;
}

static void strings_mset(struct view *v, const struct cmd_args *a, struct reply *out)
{
    if (a->count % 2 == 0)
        reply_error(out, "ERR wrong number of arguments for 'mset' command");
    else if (set_pairs(v, a))
        reply_ok(out);
}

static void strings_msetnx(struct view *v, const struct cmd_args *a, struct reply *out)
{
    if (a->count % 2 == 0) {
        reply_error(out, "ERR wrong number of arguments for 'msetnx' command");
        return;
    }
    for (uint32_t i = 1; i < a->count; i += 2) {
        struct object o;
        if (object_get(v, a->v[i], &o) == OBJECT_MISSED) return;
        if (o.type != OBJECT_NONE) {
            reply_i64(out, 0);
            return;
        }
    }
    if (set_pairs(v, a)) reply_i64(out, 1);
}

/* Returns true if every key meets the NX or XX condition. Also returns false after a cache miss. */
static bool pairs_allow(struct view *v, const struct cmd_args *pairs, const struct set_options *opt)
{
    bool satisfied = true;
    for (uint32_t i = 0; satisfied && i < pairs->count; i += 2) {
        struct object o;
        if (object_get(v, pairs->v[i], &o) == OBJECT_MISSED ||
            !set_options_check(v, &o, opt, &satisfied))
            return false;
    }
    return satisfied;
}

static void strings_msetex(struct view *v, const struct cmd_args *a, struct reply *out)
{
    struct set_options opt;
    int64_t keys, expire_ms = -1;

    if (!bytes_to_i64(a->v[1], &keys) || keys < 1 || keys > INT32_MAX) {
        reply_error(out, "ERR invalid numkeys value");
        return;
    }
    if (keys > (a->count - 2) / 2) {
        reply_error(out, "ERR wrong number of key-value pairs");
        return;
    }
    struct cmd_args pairs = {a->v + 2, (uint32_t)keys * 2};
    if (!set_options_parse(a, 2 + pairs.count, SET_TIMES | SET_KEEPTTL | SET_NX | SET_XX, &opt,
                           out))
        return;
    if ((opt.given & SET_TIMES) && !set_options_expiry(v, &opt, "msetex", &expire_ms, out)) return;
    bool set = pairs_allow(v, &pairs, &opt);
    if (v->missed) return;
    for (uint32_t i = 0; set && i < pairs.count; i += 2) {
        struct object o;
        if (object_get(v, pairs.v[i], &o) == OBJECT_MISSED) return;
        if (opt.given & SET_TIMES)
            put_expiring(v, &o, pairs.v[i + 1], &opt, expire_ms);
        else
            string_value_put(v, &o, pairs.v[i + 1], opt.given & SET_KEEPTTL ? o.expire_ms : -1);
    }
    reply_i64(out, set);
}

/* ---- substrings ---- */

static void strings_strlen(struct view *v, const struct cmd_args *a, struct reply *out)
{
    struct object o;
    if (object_get_typed(v, a->v[1], OBJECT_STRING, &o, out) == OBJECT_MISSED) return;
    reply_i64(out, (int64_t)string_value_size(&o));
}

static void write_range(struct view *v, const struct object *o, size_t offset, struct bytes bytes,
                        struct reply *out)
{
    size_t old_size = string_value_size(o), end = offset + bytes.size;
    if (end > STRING_VALUE_MAX)
        reply_fail(out, FAILURE_STRING_TOO_LARGE);
    else if (string_value_write(v, o, offset, bytes))
        reply_i64(out, (int64_t)(end > old_size ? end : old_size));
}

static void strings_append(struct view *v, const struct cmd_args *a, struct reply *out)
{
    struct object o;
    if (object_get_typed(v, a->v[1], OBJECT_STRING, &o, out) == OBJECT_MISSED) return;
    write_range(v, &o, string_value_size(&o), a->v[2], out);
}

static void strings_setrange(struct view *v, const struct cmd_args *a, struct reply *out)
{
    struct object o;
    int64_t offset;

    if (!bytes_to_i64(a->v[2], &offset)) {
        reply_error(out, ERR_NOT_INTEGER);
        return;
    }
    if (offset < 0) {
        reply_error(out, "ERR offset is out of range");
        return;
    }
    if (object_get_typed(v, a->v[1], OBJECT_STRING, &o, out) == OBJECT_MISSED) return;
    if (a->v[3].size == 0)
        reply_i64(out, (int64_t)string_value_size(&o));
    else if (offset > STRING_VALUE_MAX)
        reply_fail(out, FAILURE_STRING_TOO_LARGE);
    else
        write_range(v, &o, (size_t)offset, a->v[3], out);
}

/* GETRANGE and SUBSTR. Negative offsets count from the end, and the range is clamped to the
 * string. */
static void strings_getrange(struct view *v, const struct cmd_args *a, struct reply *out)
{
    struct object o;
    int64_t start, end;

    if (!bytes_to_i64(a->v[2], &start) || !bytes_to_i64(a->v[3], &end)) {
        reply_error(out, ERR_NOT_INTEGER);
        return;
    }
    if (object_get_typed(v, a->v[1], OBJECT_STRING, &o, out) == OBJECT_MISSED) return;
    int64_t size = (int64_t)string_value_size(&o);
    bool crossed = start < 0 && end < 0 && start > end;
    if (start < 0) start = start + size < 0 ? 0 : start + size;
    if (end < 0) end = end + size < 0 ? 0 : end + size;
    if (end >= size) end = size - 1;
    if (crossed || start > end)
        reply_bulk(out, (struct bytes){0});
    else
        string_value_reply(v, &o, (size_t)start, (size_t)(end - start + 1), out);
}

/* ---- counters ---- */

/* Like every command, this is a pure function of the view and its arguments. It may run again after
 * a cache miss, and all checks come before the first write, so an error changes nothing. */
static void add(struct view *v, struct bytes key, int64_t delta, struct reply *out)
{
    char text[REPLY_I64_MAX];
    struct object o;
    int64_t sum, old = 0;

    if (object_get_typed(v, key, OBJECT_STRING, &o, out) == OBJECT_MISSED) return;
    if (o.type != OBJECT_NONE && !bytes_to_i64(o.string, &old)) {
        reply_error(out, ERR_NOT_INTEGER);
        return;
    }
    if (__builtin_add_overflow(old, delta, &sum)) {
        reply_error(out, ERR_OVERFLOW);
        return;
    }
    object_put_string(v, &o, bytes_of(text, reply_format_i64(text, sum)), o.expire_ms);
    reply_i64(out, sum);
}

static void strings_incr(struct view *v, const struct cmd_args *a, struct reply *out)
{
    add(v, a->v[1], 1, out);
}

static void strings_decr(struct view *v, const struct cmd_args *a, struct reply *out)
{
    add(v, a->v[1], -1, out);
}

static void strings_incrby(struct view *v, const struct cmd_args *a, struct reply *out)
{
    int64_t delta;
    if (!bytes_to_i64(a->v[2], &delta))
        reply_error(out, ERR_NOT_INTEGER);
    else
        add(v, a->v[1], delta, out);
}

static void strings_decrby(struct view *v, const struct cmd_args *a, struct reply *out)
{
    int64_t delta;
    if (!bytes_to_i64(a->v[2], &delta))
        reply_error(out, ERR_NOT_INTEGER);
    else if (delta == INT64_MIN)
        reply_error(out, "ERR decrement would overflow");
    else
        add(v, a->v[1], -delta, out);
}

static void strings_incrbyfloat(struct view *v, const struct cmd_args *a, struct reply *out)
{
    char text[REPLY_HUMAN_MAX];
    struct object o;
    long double old = 0, delta;

    if (object_get_typed(v, a->v[1], OBJECT_STRING, &o, out) == OBJECT_MISSED) return;
    if ((o.type != OBJECT_NONE && !string_value_to_double(v, &o, &old)) ||
        !bytes_to_double(a->v[2], &delta)) {
        reply_error(out, ERR_NOT_FLOAT);
        return;
    }
    if (isnan(old + delta) || isinf(old + delta)) {
        reply_error(out, "ERR increment would produce NaN or Infinity");
        return;
    }
    struct bytes sum = bytes_of(text, reply_format_human(text, old + delta));
    object_put_string(v, &o, sum, o.expire_ms);
    reply_bulk(out, sum);
}

/* ---- the data type ---- */

#define EMBSTR_BYTES 44 /* the longest string that Redis encodes as "embstr" */

static const char *string_encoding(struct view *v, const struct object *o)
{
    int64_t n;
    (void)v;
    if (bytes_to_i64(o->string, &n)) return "int";
    return string_value_size(o) <= EMBSTR_BYTES ? "embstr" : "raw";
}

static bool dump_in_parts(struct view *v, const struct object *o, struct dump_part *part,
                          struct buf *out)
{
    size_t from = u64_min(part->from, o->count), left = o->count - from,
           size = u64_min(left, u64_max(part->bytes_max, STRING_VALUE_PAGE));
    if (!from) rdb_put_length(out, o->count);
    if (size < left) part->next = from + size;
    return string_value_read(v, o, from, size, out);
}

static bool string_dump(struct view *v, const struct object *o, struct dump_part *part, size_t end,
                        struct buf *out)
{
    SCOPED_BUF scratch = {0};
    struct bytes value;
    if (!part->from) buf_u8(out, RDB_STRING);
    if (string_value_size(o) > COMMAND_VALUE_MAX) return dump_in_parts(v, o, part, out);
    (void)end;
    bool found = string_value_get(v, o, &scratch, &value);
    if (found) rdb_put_string(out, value);
    return found;
}

/* Reads no chunks of a string that is too large. */
static void string_put_items(struct view *v, const struct object *o, struct value_items *to)
{
    size_t size = string_value_size(o);
    to->too_large = to->out->size + size > to->end;
    if (to->too_large) return;
    buf_varint(to->out, size);
    (void)string_value_read(v, o, 0, size, to->out);
    to->count++;
}

const struct value_type string_type = {.name = "string",
                                       .shape = VALUE_WHOLE,
                                       .record_type = RECORD_STRING,
                                       .encoding = string_encoding,
                                       .dump = string_dump,
                                       .put_items = string_put_items};

/* ---- command table ---- */

#define STRINGS(name, arity, flags, first, last, step, fn, since, complexity, summary, ...)        \
    {                                                                                              \
        name, NULL, arity, flags, first, last, step, CMD_FANOUT_NONE, fn, "string", since,         \
            complexity, summary, __VA_ARGS__                                                       \
    }
#define WRITES_FAST (CMD_WRITE | CMD_DENYOOM | CMD_FAST)

const struct command strings_commands[] = {
    STRINGS("append", 3, WRITES_FAST, 1, 1, 1, strings_append, "2.0.0",
            "O(N) where N is the length of the new value",
            "Appends bytes to a string, and creates the key if necessary", "key value",
            .specs = SPECS_INSERTS),
    STRINGS("decr", 2, WRITES_FAST, 1, 1, 1, strings_decr, "1.0.0", "O(1)",
            "Subtracts 1 from the integer stored at a key", "key", .event = "incrby"),
    STRINGS("decrby", 3, WRITES_FAST, 1, 1, 1, strings_decrby, "1.0.0", "O(1)",
            "Subtracts a given amount from the integer stored at a key", "key decrement",
            .event = "incrby"),
    STRINGS("delex", -2, CMD_WRITE | CMD_FAST, 1, 1, 1, strings_delex, "8.4.0", "O(1)",
            "Deletes a key, optionally only if its value or digest matches or differs",
            "key [IFEQ value | IFNE value | IFDEQ digest | IFDNE digest]", .specs = SPECS_DELEX,
            .keymiss = KEYMISS_DELEX),
    STRINGS("delifeq", 3, CMD_WRITE | CMD_FAST, 1, 1, 1, strings_delifeq, "Valkey 9.0", "O(1)",
            "Deletes a key if its string equals a given value", "key value", .specs = SPECS_DELETES,
            .traits = CMD_READS_AND_WRITES),
    STRINGS("digest", 2, CMD_READONLY | CMD_FAST, 1, 1, 1, strings_digest, "8.4.0",
            "O(N) where N is the length of the value",
            "Returns the 64-bit XXH3 hash of a string in hexadecimal, for IFDEQ and IFDNE", "key"),
    STRINGS("get", 2, CMD_READONLY | CMD_FAST, 1, 1, 1, strings_get, "1.0.0", "O(1)",
            "Returns the string stored at a key", "key"),
    STRINGS("getdel", 2, CMD_WRITE | CMD_FAST, 1, 1, 1, strings_getdel, "6.2.0", "O(1)",
            "Returns the string stored at a key and deletes the key", "key", .specs = SPECS_TAKES,
            .keymiss = KEYMISS_ALL),
    STRINGS("getex", -2, CMD_WRITE | CMD_FAST, 1, 1, 1, strings_getex, "6.2.0", "O(1)",
            "Returns the string stored at a key and optionally changes its expiry",
            "key [EX seconds | PX milliseconds | EXAT unix-time-seconds | PXAT "
            "unix-time-milliseconds | PERSIST]",
            .keymiss = KEYMISS_ALL),
    STRINGS("getrange", 4, CMD_READONLY, 1, 1, 1, strings_getrange, "2.4.0",
            "O(N) where N is the length of the value", "Returns a byte range of a string",
            "key start end"),
    STRINGS("getset", 3, WRITES_FAST | CMD_STORES, 1, 1, 1, strings_getset, "1.0.0", "O(1)",
            "Stores a string at a key and returns the previous string", "key value", .event = "set",
            .keymiss = KEYMISS_ALL, .traits = CMD_OVERWRITES),
    STRINGS("incr", 2, WRITES_FAST, 1, 1, 1, strings_incr, "1.0.0", "O(1)",
            "Adds 1 to the integer stored at a key", "key", .event = "incrby"),
    STRINGS("incrby", 3, WRITES_FAST, 1, 1, 1, strings_incrby, "1.0.0", "O(1)",
            "Adds a given amount to the integer stored at a key", "key increment"),
    STRINGS("incrbyfloat", 3, WRITES_FAST, 1, 1, 1, strings_incrbyfloat, "2.6.0", "O(1)",
            "Adds a floating-point amount to the number stored at a key", "key increment"),
    STRINGS("increx", -2, WRITES_FAST, 1, 1, 1, increx_command, "8.8.0", "O(1)",
            "Increments a number within bounds and sets its expiry. Returns the new value and the "
            "amount added",
            "key [BYINT increment | BYFLOAT increment] [LBOUND lowerbound] [UBOUND upperbound] "
            "[SATURATE] [EX seconds | PX milliseconds | EXAT unix-time-seconds | PXAT "
            "unix-time-milliseconds | PERSIST] [ENX]",
            .emit = EMIT_INCREX),
    STRINGS(
        "lcs", -3, CMD_READONLY, 1, 2, 1, lcs_command, "7.0.0",
        "O(N*M) where N and M are the lengths of the two values, and N*M is at most 2^25 in synod",
        "Finds the longest common subsequence of two strings",
        "key1 key2 [LEN] [IDX] [MINMATCHLEN len] [WITHMATCHLEN]"),
    STRINGS("mget", -2, CMD_READONLY | CMD_FAST, 1, -1, 1, strings_mget, "1.0.0",
            "O(N) where N is the number of keys", "Returns the strings stored at several keys",
            "key [key ...]"),
    STRINGS("mset", -3, CMD_WRITE | CMD_DENYOOM, 1, -1, 2, strings_mset, "1.0.1",
            "O(N) where N is the number of keys", "Stores strings at several keys atomically",
            "key value [key value ...]", .specs = SPECS_REPLACES, .event = "set",
            .emit = EMIT_EACH_WRITE, .traits = CMD_OVERWRITES),
    STRINGS("msetex", -4, CMD_WRITE | CMD_DENYOOM | CMD_NUMKEYS, 1, 0, 2, strings_msetex, "8.4.0",
            "O(N) where N is the number of keys",
            "Stores strings at several keys atomically, all with the same expiry",
            "numkeys key value [key value ...] [NX | XX] [EX seconds | PX milliseconds | "
            "EXAT unix-time-seconds | PXAT unix-time-milliseconds | KEEPTTL]",
            .specs = SPECS_REPLACES, .event = "set", .emit = EMIT_EACH_WRITE,
            .traits = CMD_OVERWRITES),
    STRINGS("msetnx", -3, CMD_WRITE | CMD_DENYOOM, 1, -1, 2, strings_msetnx, "1.0.1",
            "O(N) where N is the number of keys",
            "Stores strings at several keys atomically, only if none of the keys exists",
            "key value [key value ...]", .specs = SPECS_CREATES, .event = "set",
            .emit = EMIT_EACH_WRITE, .traits = CMD_OVERWRITES),
    STRINGS("psetex", 4, CMD_WRITE | CMD_DENYOOM | CMD_STORES, 1, 1, 1, strings_psetex, "2.6.0",
            "O(1)", "Stores a string at a key with a time to live in milliseconds",
            "key milliseconds value", .specs = SPECS_REPLACES, .event = "set",
            .traits = CMD_OVERWRITES),
    STRINGS("set", -3, CMD_WRITE | CMD_DENYOOM | CMD_STORES, 1, 1, 1, strings_set, "1.0.0", "O(1)",
            "Stores a string at a key, optionally with a condition or an expiry",
            "key value [NX | XX | IFEQ compare-value | IFNE compare-value | IFDEQ digest | "
            "IFDNE digest] [GET] "
            "[EX seconds | PX milliseconds | "
            "EXAT unix-time-seconds | PXAT unix-time-milliseconds | KEEPTTL]",
            .specs = SPECS_SET, .keymiss = KEYMISS_SET, .traits = CMD_OVERWRITES),
    STRINGS("setex", 4, CMD_WRITE | CMD_DENYOOM | CMD_STORES, 1, 1, 1, strings_setex, "2.0.0",
            "O(1)", "Stores a string at a key with a time to live in seconds", "key seconds value",
            .specs = SPECS_REPLACES, .event = "set", .traits = CMD_OVERWRITES),
    STRINGS("setnx", 3, WRITES_FAST | CMD_STORES, 1, 1, 1, strings_setnx, "1.0.0", "O(1)",
            "Stores a string at a key only if the key does not exist", "key value",
            .specs = SPECS_CREATES, .event = "set"),
    STRINGS("setrange", 4, CMD_WRITE | CMD_DENYOOM, 1, 1, 1, strings_setrange, "2.2.0",
            "O(N) where N is the length of the value",
            "Overwrites part of a string, starting at a byte offset", "key offset value",
            .specs = SPECS_UPDATES),
    STRINGS("strlen", 2, CMD_READONLY | CMD_FAST, 1, 1, 1, strings_strlen, "2.2.0", "O(1)",
            "Returns the length of a string in bytes", "key", .specs = SPECS_INSPECTS),
    STRINGS("substr", 4, CMD_READONLY, 1, 1, 1, strings_getrange, "1.0.0",
            "O(N) where N is the length of the value",
            "Returns a byte range of a string. Same as GETRANGE", "key start end"),
};
const size_t strings_command_count = COUNT_OF(strings_commands);
