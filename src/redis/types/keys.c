/* Commands for keys of any type: existence, expiry, copying and renaming, OBJECT, MEMORY USAGE and
 * flushing. */
#include "base/array.h"
#include "base/assert.h"
#include "redis/internal/staged_copy.h"
#include "redis/encoding/string_value.h"
#include "redis/encoding/collection.h"
#include "redis/command/database.h"
#include "redis/encoding/fields.h"
#include "redis/command/scan.h"
#include "redis/command/scan_txn.h"
#include "redis/command/tables.h"
#include "redis/types/expiry_time.h"
#include "redis/types/value_type.h"
#include "shard/key_layout.h"
#include "shard/relative_ends.h"

#include <stdio.h>

/* ---- existence ---- */

/* DEL, UNLINK key [key ...] -> the number of keys deleted. The two commands are identical, because
 * the elements of a collection are always reclaimed in the background. */
static void cmd_del(struct view *v, const struct cmd_args *a, struct reply *out)
{
    struct object o;
    int64_t deleted = 0;
    for (uint32_t i = 1; i < a->count; i++) {
        if (object_get(v, a->v[i], &o) == OBJECT_MISSED) return;
        deleted += o.type != OBJECT_NONE;
        object_delete(v, &o);
    }
    reply_i64(out, deleted);
}

/* EXISTS, TOUCH key [key ...] -> the number of existing keys; a repeated key counts each time */
static void count_keys(struct view *v, const struct cmd_args *a, struct reply *out, bool touches)
{
    struct object o;
    int64_t count = 0;
    bool no_touch = v->eviction.no_touch;
    v->eviction.no_touch = !touches; /* TOUCH overrides CLIENT NO-TOUCH */
    for (uint32_t i = 1; i < a->count && object_get(v, a->v[i], &o) == OBJECT_OK; i++)
        count += o.type != OBJECT_NONE;
    v->eviction.no_touch = no_touch;
    if (!v->missed) reply_i64(out, count);
}

static void cmd_exists(struct view *v, const struct cmd_args *a, struct reply *out)
{
    count_keys(v, a, out, false);
}

static void cmd_touch(struct view *v, const struct cmd_args *a, struct reply *out)
{
    count_keys(v, a, out, true);
}

static void cmd_type(struct view *v, const struct cmd_args *a, struct reply *out)
{
    struct object o;
    if (object_peek(v, a->v[1], &o) == OBJECT_OK) reply_simple(out, value_type_of(o.type)->name);
}

/* ---- expiry ---- */

enum { EXPIRE_NX = 1, EXPIRE_XX = 2, EXPIRE_GT = 4, EXPIRE_LT = 8 };

static bool parse_expire_options(const struct cmd_args *a, int *options, struct reply *out)
{
    *options = 0;
    for (uint32_t i = 3; i < a->count; i++) {
        if (bytes_equal_nocase(a->v[i], "nx")) {
            *options |= EXPIRE_NX;
        } else if (bytes_equal_nocase(a->v[i], "xx")) {
            *options |= EXPIRE_XX;
        } else if (bytes_equal_nocase(a->v[i], "gt")) {
            *options |= EXPIRE_GT;
        } else if (bytes_equal_nocase(a->v[i], "lt")) {
            *options |= EXPIRE_LT;
        } else {
            size_t shown = a->v[i].size < 512 ? a->v[i].size : 512;
            reply_errorf(out, "ERR Unsupported option %.*s", (int)shown,
                         (const char *)a->v[i].data);
            return false;
        }
    }
    if ((*options & EXPIRE_NX) && *options != EXPIRE_NX) {
        reply_error(out, "ERR NX and XX, GT or LT options at the same time are not compatible");
        return false;
    }
    if ((*options & EXPIRE_GT) && (*options & EXPIRE_LT)) {
        reply_error(out, "ERR GT and LT options at the same time are not compatible");
        return false;
    }
    return true;
}

/* For GT and LT, a key without an expiry counts as expiring later than any time. */
static bool expire_allowed(int options, int64_t old_ms, int64_t when_ms)
{
    if ((options & EXPIRE_NX) && old_ms >= 0) return false;
    if ((options & EXPIRE_XX) && old_ms < 0) return false;
    if ((options & EXPIRE_GT) && (old_ms < 0 || when_ms <= old_ms)) return false;
    if ((options & EXPIRE_LT) && old_ms >= 0 && when_ms >= old_ms) return false;
    return true;
}

/* Implements the EXPIRE family. `unit_ms` is 1000 or 1, and `base_ms` is the current time or 0 for
 * absolute times. A time in the past deletes the key. */
static void expire(struct view *v, const struct cmd_args *a, struct reply *out, const char *name,
                   int64_t unit_ms, int64_t base_ms)
{
    struct object o;
    int options;
    int64_t when;

    if (!parse_expire_options(a, &options, out)) return;
    if (!bytes_to_i64(a->v[2], &when)) return reply_error(out, ERR_NOT_INTEGER);
    if (base_ms && when <= 0) base_ms = v->now_ms; /* it deletes the key even if the time lags */
    if (__builtin_mul_overflow(when, unit_ms, &when) ||
        __builtin_add_overflow(when, base_ms, &when))
        return reply_errorf(out, ERR_EXPIRE, name);
    if (!base_ms) when = view_time_from_unix(v, when);
    if (object_get(v, a->v[1], &o) == OBJECT_MISSED) return;
    if (o.type == OBJECT_NONE || !expire_allowed(options, o.expire_ms, when))
        return reply_i64(out, 0);

    view_note_end(v, o.key, nullptr, when, base_ms);
    if (when <= view_expiry_ms(v))
        object_delete(v, &o);
    else
        object_set_expiry(v, &o, when);
    reply_i64(out, 1);
}

static void cmd_expire(struct view *v, const struct cmd_args *a, struct reply *out)
{
    expire(v, a, out, "expire", 1000, view_ttl_base_ms(v));
}

static void cmd_pexpire(struct view *v, const struct cmd_args *a, struct reply *out)
{
    expire(v, a, out, "pexpire", 1, view_ttl_base_ms(v));
}

static void cmd_expireat(struct view *v, const struct cmd_args *a, struct reply *out)
{
    expire(v, a, out, "expireat", 1000, 0);
}

static void cmd_pexpireat(struct view *v, const struct cmd_args *a, struct reply *out)
{
    expire(v, a, out, "pexpireat", 1, 0);
}

/* Implements the TTL family. Replies with -2 for a missing key, -1 for a key without an expiry, or
 * else the expiry relative to base_ms. As in Redis, seconds are rounded to the nearest. */
static void ttl(struct view *v, const struct cmd_args *a, struct reply *out, int64_t unit_ms,
                int64_t base_ms)
{
    struct object o;
    if (object_peek(v, a->v[1], &o) == OBJECT_MISSED) return;
    if (o.type == OBJECT_NONE) return reply_i64(out, -2);
    if (o.expire_ms < 0) return reply_i64(out, -1);
    int64_t left = base_ms ? view_ttl_ms(v, o.expire_ms) : expiry_time_to_unix(v, o.expire_ms);
    reply_i64(out, left / unit_ms + (left % unit_ms >= 500));
}

static void cmd_ttl(struct view *v, const struct cmd_args *a, struct reply *out)
{
    ttl(v, a, out, 1000, v->now_ms);
}

static void cmd_pttl(struct view *v, const struct cmd_args *a, struct reply *out)
{
    ttl(v, a, out, 1, v->now_ms);
}

static void cmd_expiretime(struct view *v, const struct cmd_args *a, struct reply *out)
{
    ttl(v, a, out, 1000, 0);
}

static void cmd_pexpiretime(struct view *v, const struct cmd_args *a, struct reply *out)
{
    ttl(v, a, out, 1, 0);
}

static void cmd_persist(struct view *v, const struct cmd_args *a, struct reply *out)
{
    struct object o;
    if (object_get(v, a->v[1], &o) == OBJECT_MISSED) return;
    bool old_size = o.type != OBJECT_NONE && o.expire_ms >= 0;
    if (old_size) object_set_expiry(v, &o, -1);
    reply_i64(out, old_size);
}

/* ---- COPY, RENAME and MOVE ---- */

#define ERR_SAME "ERR source and destination objects are the same"

/* The value being copied. It is buffered first, because the view must not be written during a range
 * scan, and the first write invalidates borrowed data. */
struct contents {
    struct buf bytes; /* a string's bytes, or a hash's names and values as blobs */
    bool too_large;
};

static bool contents_field(void *ctx, struct bytes name, struct bytes value)
{
    struct contents *c = ctx;
    buf_blob(&c->bytes, name);
    buf_blob(&c->bytes, value);
    c->too_large = c->bytes.size > COMMAND_VALUE_MAX;
    return !c->too_large;
}

/* Buffers the value of `from`. Returns false after a cache miss, or after an error reply if the
 * value is too large for the single log entry that writes the copy. */
static bool contents_read(struct view *v, const struct object *from, struct contents *c,
                          struct reply *out)
{
    if (object_type_is_bytes(from->type))
        return string_value_read(v, from, 0, string_value_size(from), &c->bytes);
    if (!fields_each(v, from, 0, contents_field, c)) return false;
    if (c->too_large) reply_failf(out, FAILURE_LIMIT, COLLECTION_TEXT_COPY);
    return !c->too_large;
}

/* Replaces the key of `to` with the buffered value. The type, count and expiry come from `from`. */
static void contents_write(struct view *v, const struct contents *c, const struct object *from,
                           const struct object *to)
{
    if (object_type_is_bytes(from->type)) {
        string_value_put_as(v, to, from->type, buf_bytes(&c->bytes), from->expire_ms);
        return;
    }
    fields_write(v, buf_bytes(&c->bytes), from, to);
}

static bool copy_contents(struct view *v, const struct object *from, const struct object *to,
                          struct reply *out)
{
    struct contents c = {0};
    bool staged = staged_copy_run(v, from, to);
    if (staged || from->maps || string_value_size(from) > COMMAND_VALUE_MAX) {
        if (!staged && !collection_copy(v, from, to, out)) return false;
        fields_index(v, to->key);
        return !v->missed;
    }
    bool ok = contents_read(v, from, &c, out);
    if (ok) contents_write(v, &c, from, to);
    buf_deinit(&c.bytes);
    return ok;
}

/* Refuses the command if database `db` is full and the source is not. They then have different
 * limits, so even a MOVE adds data. Also refuses it while writes to `db` are delayed. */
static bool has_room_in(struct view *v, uint8_t db)
{
    bool full = v->eviction.full_dbs >> db & 1 && !(v->eviction.full_dbs >> v->db & 1);
    if (full) view_refuse(v, VIEW_DATA_LIMIT);
    if (!full && v->delayed_dbs >> db & 1) view_refuse_delayed(v, db);
    return !v->refused;
}

/* Call it before `from` is copied from the selected database to `to` in database `db`. */
static void note_copy(const struct view *v, const struct object *from, uint8_t db,
                      const struct object *to)
{
    if (!v->relative_ends) return;
    if (from->expire_ms >= 0)
        relative_ends_note_alias(v->relative_ends, relative_ends_key_name(v->db, from->key),
                                 relative_ends_key_name(db, to->key), v->now_ms, from->expire_ms);
    relative_ends_note_copy(v->relative_ends, from->slot, to->slot);
}

/* COPY source destination [DB db] [REPLACE] -> 1 if copied */
static void cmd_copy(struct view *v, const struct cmd_args *a, struct reply *out)
{
    struct object from, to;
    bool replace = false;
    uint8_t own = v->db, db = own;

    for (uint32_t i = 3; i < a->count; i++) {
        if (bytes_equal_nocase(a->v[i], "replace")) {
            replace = true;
        } else if (bytes_equal_nocase(a->v[i], "db") && i + 1 < a->count) {
            if (!database_parse(a->v[++i], v->databases, &db, out)) return;
        } else {
            return reply_error(out, ERR_SYNTAX);
        }
    }
    if (db == own && bytes_equal(a->v[1], a->v[2])) return reply_error(out, ERR_SAME);
    if (object_get_in(v, db, a->v[2], &to) == OBJECT_MISSED ||
        object_get(v, a->v[1], &from) == OBJECT_MISSED)
        return;
    if (from.type == OBJECT_NONE || (to.type != OBJECT_NONE && !replace)) return reply_i64(out, 0);
    if (!has_room_in(v, db)) return;
    note_copy(v, &from, db, &to);
    v->db = db;
    if (copy_contents(v, &from, &to, out)) reply_i64(out, 1);
    v->db = own;
}

/* Moves the value of `from` to the key of `to` in database `db`. Within one slot, only the meta
 * record moves and the element rows stay in place. */
static bool rename_object(struct view *v, const struct object *from, uint8_t db,
                          const struct object *to, struct reply *out)
{
    struct object left = *from, moved = *from;
    uint8_t own = v->db;
    bool done = true;
    note_copy(v, from, db, to);
    v->db = db;
    if (from->objid == 0 || from->slot != to->slot) {
        done = copy_contents(v, from, to, out);
    } else {
        left.objid = 0; /* keeps object_delete from discarding the element rows */
        moved.key = to->key;
        /* must come first: a write invalidates borrowed data */
        object_put_collection(v, to, &moved);
        fields_index(v, to->key);
    }
    v->db = own;
    if (done) object_delete(v, &left);
    return done;
}

/* Implements RENAME and RENAMENX. Returns 1 on success (including RENAME to the same name), 0 if
 * `nx` is set and the new key exists, or -1 after an error reply or a cache miss. */
static int rename_key(struct view *v, const struct cmd_args *a, bool nx, struct reply *out)
{
    struct object from, to;
    if (object_get(v, a->v[2], &to) == OBJECT_MISSED ||
        object_get(v, a->v[1], &from) == OBJECT_MISSED)
        return -1;
    if (from.type == OBJECT_NONE) {
        reply_error(out, ERR_NO_KEY);
        return -1;
    }
    if (nx && to.type != OBJECT_NONE) return 0;
    if (bytes_equal(from.key, to.key)) return 1;
    return rename_object(v, &from, v->db, &to, out) ? 1 : -1;
}

static void cmd_rename(struct view *v, const struct cmd_args *a, struct reply *out)
{
    if (rename_key(v, a, false, out) == 1) reply_ok(out);
}

static void cmd_renamenx(struct view *v, const struct cmd_args *a, struct reply *out)
{
    int renamed = rename_key(v, a, true, out);
    if (renamed >= 0) reply_i64(out, renamed);
}

/* MOVE key db -> 1 if moved; 0 if the key is missing or already exists in the target database */
static void cmd_move(struct view *v, const struct cmd_args *a, struct reply *out)
{
    struct object from, to;
    uint8_t db;
    if (!database_parse(a->v[2], v->databases, &db, out)) return;
    if (db == v->db) return reply_error(out, ERR_SAME);
    if (object_get_in(v, db, a->v[1], &to) == OBJECT_MISSED ||
        object_get(v, a->v[1], &from) == OBJECT_MISSED)
        return;
    if (from.type == OBJECT_NONE || to.type != OBJECT_NONE) return reply_i64(out, 0);
    if (has_room_in(v, db) && rename_object(v, &from, db, &to, out)) reply_i64(out, 1);
}

/* ---- OBJECT and MEMORY ---- */

static void cmd_object_encoding(struct view *v, const struct cmd_args *a, struct reply *out)
{
    struct object o;
    if (object_peek(v, a->v[2], &o) == OBJECT_MISSED) return;
    if (o.type == OBJECT_NONE) return reply_nil(out);
    const char *name = value_type_of(o.type)->encoding(v, &o);
    if (!v->missed) reply_bulk_str(out, name);
}

static void cmd_debug_object(struct view *v, const struct cmd_args *a, struct reply *out)
{
    struct object o;
    char line[128];
    if (object_peek(v, a->v[2], &o) == OBJECT_MISSED) return;
    if (o.type == OBJECT_NONE) return reply_error(out, ERR_NO_KEY);
    const char *name = value_type_of(o.type)->encoding(v, &o);
    if (v->missed) return;
    snprintf(line, sizeof line, "Value at:0x%llx refcount:1 encoding:%s slot:%u",
             (unsigned long long)o.objid, name, o.slot);
    reply_simple(out, line);
}

static void cmd_object_refcount(struct view *v, const struct cmd_args *a, struct reply *out)
{
    struct object o;
    if (object_peek(v, a->v[2], &o) == OBJECT_MISSED) return;
    if (o.type == OBJECT_NONE) return reply_nil(out);
    reply_i64(out, 1);
}

#define POLICY_NOTE                                                                                \
    " Please note that when switching between policies at runtime LRU and LFU data will take "     \
    "some time to adjust."

/* Only the event loop of a key's leader knows its uses. Returns false after an error reply, or if a
 * follower must leave the command to the leader. */
static bool knows_uses(struct view *v, struct reply *out)
{
    if (v->at_follower) return view_refuse(v, VIEW_RETRY_LATER), false;
    if (v->eviction.logs_uses)
        reply_failf(
            out, FAILURE_LIMIT,
            "OBJECT IDLETIME and OBJECT FREQ are not available after BEGIN, in a "
            "transaction across groups, or in a long script or MULTI; send them on their own");
    return !v->eviction.logs_uses;
}

/* OBJECT IDLETIME key -> seconds since the key was last used, as far as its leader knows */
static void cmd_object_idletime(struct view *v, const struct cmd_args *a, struct reply *out)
{
    struct object o;
    if (object_peek(v, a->v[2], &o) == OBJECT_MISSED) return;
    if (o.type == OBJECT_NONE) return reply_nil(out);
    if (v->eviction.lfu_dbs >> v->db & 1)
        return reply_error(
            out, "ERR An LFU maxmemory policy is selected, idle time not tracked." POLICY_NOTE);
    if (knows_uses(v, out)) reply_i64(out, object_access(v, &o).idle_ms / 1000);
}

/* OBJECT FREQ key -> the key's logarithmic access counter */
static void cmd_object_freq(struct view *v, const struct cmd_args *a, struct reply *out)
{
    struct object o;
    if (object_peek(v, a->v[2], &o) == OBJECT_MISSED) return;
    if (o.type == OBJECT_NONE) return reply_nil(out);
    if (!(v->eviction.lfu_dbs >> v->db & 1))
        return reply_error(out, "ERR An LFU maxmemory policy is not selected, access frequency "
                                "not tracked." POLICY_NOTE);
    if (knows_uses(v, out)) reply_i64(out, object_access(v, &o).frequency);
}

#define USAGE_SAMPLES 16 /* default for SAMPLES; each sample may be a disk read */

/* MEMORY USAGE key [SAMPLES n] -> bytes that one replica stores for the key, before compression. A
 * collection is estimated from n of its elements (0: all). */
static void cmd_memory_usage(struct view *v, const struct cmd_args *a, struct reply *out)
{
    struct object o;
    int64_t samples = USAGE_SAMPLES;
    if (a->count != 3 && (a->count != 5 || !bytes_equal_nocase(a->v[3], "samples")))
        return reply_error(out, ERR_SYNTAX);
    if (a->count == 5 && !bytes_to_i64(a->v[4], &samples)) return reply_error(out, ERR_NOT_INTEGER);
    if (samples < 0) return reply_error(out, ERR_SYNTAX);
    if (object_peek(v, a->v[2], &o) == OBJECT_MISSED) return;
    if (o.type == OBJECT_NONE) return reply_nil(out);

    uint64_t bytes = KEYS_META_HEAD + o.key.size + 2 + OBJECT_ROW_OVERHEAD;
    if (o.expire_ms >= 0) bytes += 8 + KEYS_EXPIRY_HEAD + o.key.size + OBJECT_ROW_OVERHEAD;
    if (object_type_is_bytes(o.type) && o.count > STRING_VALUE_CHUNK)
        bytes +=
            (o.count / STRING_VALUE_CHUNK + 1) * (KEYS_SUB_HEAD + 4 + OBJECT_ROW_OVERHEAD) + 16;
    if (!o.maps) return reply_i64(out, (int64_t)(bytes + (o.objid ? o.count : o.string.size)));
    reply_i64(out, (int64_t)(bytes + collection_bytes(v, &o, (uint64_t)samples)));
}

/* ---- command table ---- */

#define KEY           .first = 1, .last = 1, .step = 1, .group = "generic"
#define KEYS_ALL      .first = 1, .last = -1, .step = 1, .group = "generic"
#define KEYS_TWO      .first = 1, .last = 2, .step = 1, .group = "generic"
#define KEY_OF        .first = 2, .last = 2, .step = 1 /* for subcommands */
#define EXPIRE_SYNTAX "[NX | XX | GT | LT]"

const struct command keys_commands[] = {
    {"countkeysinslot", "cluster", 3, CMD_READONLY | CMD_SCANS_KEYSPACE,
     .fn = scan_cmd_countkeysinslot, .group = "cluster", .since = "3.0.0",
     .complexity = "O(N) where N is the number of keys in the slot",
     .summary = "Returns the number of keys in a hash slot", .syntax = "slot"},
    {"getkeysinslot", "cluster", 4, CMD_READONLY | CMD_SCANS_KEYSPACE, .fn = scan_cmd_getkeysinslot,
     .group = "cluster", .since = "3.0.0",
     .complexity = "O(N) where N is the number of keys requested",
     .summary = "Returns up to a given number of the keys in a hash slot", .syntax = "slot count"},
    {"copy", NULL, -3, CMD_WRITE | CMD_DENYOOM, KEYS_TWO, .fn = cmd_copy, .kind = CMD_IS_COPY,
     .since = "6.2.0", .complexity = "O(N) where N is the size of the value",
     .summary = "Copies a key's value and expiry to another key",
     .syntax = "source destination [DB destination-db] [REPLACE]", .specs = SPECS_COPY,
     .emit = EMIT_TRANSFER, .keymiss = KEYMISS_FIRST, .traits = CMD_OVERWRITES},
    {"dbsize", NULL, 1, CMD_READONLY | CMD_FAST | CMD_SCANS_KEYSPACE, .fanout = CMD_FANOUT_SUM,
     .fn = scan_cmd_dbsize, .group = "server", .since = "1.0.0", .complexity = "O(1) in each group",
     .summary = "Returns the number of keys in the selected database", .syntax = "",
     .traits = CMD_ACL_KEYSPACE},
    {"object", "debug", 3, CMD_READONLY | CMD_ADMIN | CMD_NOSCRIPT, 2, 2, 1, .fn = cmd_debug_object,
     .group = "server", .since = "1.0.0", .complexity = "O(1)",
     .summary = "Returns storage details of a key: its object id (if any), encoding and slot",
     .syntax = "key"},
    {"del", NULL, -2, CMD_WRITE, KEYS_ALL, .fn = cmd_del, .since = "1.0.0",
     .complexity = "O(N) where N is the number of keys", .summary = "Deletes keys",
     .syntax = "key [key ...]", .specs = SPECS_DELETES},
    {"exists", NULL, -2, CMD_READONLY | CMD_FAST, KEYS_ALL, .fn = cmd_exists, .since = "1.0.0",
     .complexity = "O(N) where N is the number of keys",
     .summary = "Returns how many of the given keys exist", .syntax = "key [key ...]",
     .specs = SPECS_INSPECTS},
    {"expire", NULL, -3, CMD_WRITE | CMD_FAST, KEY, .fn = cmd_expire, .since = "1.0.0",
     .complexity = "O(1)", .summary = "Sets a key's time to live in seconds",
     .syntax = "key seconds " EXPIRE_SYNTAX, .specs = SPECS_UPDATES, .traits = CMD_SETS_EXPIRY},
    {"expireat", NULL, -3, CMD_WRITE | CMD_FAST, KEY, .fn = cmd_expireat, .since = "1.2.0",
     .complexity = "O(1)", .summary = "Sets the Unix time in seconds at which a key expires",
     .syntax = "key unix-time-seconds " EXPIRE_SYNTAX, .specs = SPECS_UPDATES,
     .traits = CMD_SETS_EXPIRY},
    {"expiretime", NULL, 2, CMD_READONLY | CMD_FAST, KEY, .fn = cmd_expiretime, .since = "7.0.0",
     .complexity = "O(1)", .summary = "Returns the Unix time in seconds at which a key expires",
     .syntax = "key"},
    {"flushall", NULL, -1, CMD_WRITE, .fanout = CMD_FANOUT_OK, .fn = scan_txn_flushall,
     .group = "server", .since = "1.0.0", .complexity = "O(1) in each group",
     .summary = "Deletes the keys of all databases", .syntax = "[ASYNC | SYNC]",
     .traits = CMD_ACL_KEYSPACE | CMD_ACL_DANGEROUS},
    {"flushdb", NULL, -1, CMD_WRITE, .fanout = CMD_FANOUT_FLUSH, .fn = scan_txn_flushdb,
     .group = "server", .since = "1.0.0", .complexity = "O(1) in each group",
     .summary = "Deletes the keys of the selected database", .syntax = "[ASYNC | SYNC]",
     .traits = CMD_ACL_KEYSPACE | CMD_ACL_DANGEROUS},
    {"keys", NULL, 2, CMD_READONLY | CMD_SCANS_KEYSPACE, .fanout = CMD_FANOUT_CONCAT,
     .fn = scan_cmd_keys, .group = "generic", .since = "1.0.0",
     .complexity = "O(N); reads all keys of the database",
     .summary = "Returns the keys that match a pattern", .syntax = "pattern",
     .traits = CMD_ACL_DANGEROUS},
    {"usage", "memory", -3, CMD_READONLY, KEY_OF, .fn = cmd_memory_usage, .group = "server",
     .since = "4.0.0", .complexity = "O(N) where N is the number of samples",
     .summary = "Estimates the bytes that one replica stores for a key",
     .syntax = "key [SAMPLES count]", .specs = SPECS_INSPECTS, .keymiss = KEYMISS_NONE},
    {"move", NULL, 3, CMD_WRITE | CMD_FAST, KEY, .fn = cmd_move, .kind = CMD_IS_MOVE,
     .since = "1.0.0", .complexity = "O(1)", .summary = "Moves a key to another database",
     .syntax = "key db", .emit = EMIT_TRANSFER},
    {"object", NULL, -2, CMD_READONLY | CMD_CONTAINER, .group = "generic", .since = "2.2.3",
     .complexity = "Depends on subcommand",
     .summary = "Groups the subcommands that inspect how a key is stored", .syntax = ""},
    {"encoding", "object", 3, CMD_READONLY, KEY_OF, .fn = cmd_object_encoding, .group = "generic",
     .since = "2.2.3", .complexity = "O(1); O(N) for a small hash",
     .summary = "Returns the name of the encoding that Redis would use for a key's value",
     .syntax = "key", .specs = SPECS_INSPECTS, .keymiss = KEYMISS_NONE},
    {"freq", "object", 3, CMD_READONLY, KEY_OF, .fn = cmd_object_freq, .group = "generic",
     .since = "4.0.0", .complexity = "O(1)",
     .summary = "Returns a key's logarithmic access counter, under an LFU policy", .syntax = "key",
     .specs = SPECS_INSPECTS, .keymiss = KEYMISS_NONE, .traits = CMD_READS_USES},
    {"help", "object", 2, CMD_LOCAL | CMD_LOADING, .group = "generic", .since = "6.2.0",
     .complexity = "O(1)", .summary = "Lists the subcommands of OBJECT", .syntax = ""},
    {"idletime", "object", 3, CMD_READONLY, KEY_OF, .fn = cmd_object_idletime, .group = "generic",
     .since = "2.2.3", .complexity = "O(1)",
     .summary = "Returns the approximate seconds since a key was last used", .syntax = "key",
     .specs = SPECS_INSPECTS, .keymiss = KEYMISS_NONE, .traits = CMD_READS_USES},
    {"refcount", "object", 3, CMD_READONLY, KEY_OF, .fn = cmd_object_refcount, .group = "generic",
     .since = "2.2.3", .complexity = "O(1)",
     .summary = "Returns 1 for an existing key, because values are never shared", .syntax = "key",
     .specs = SPECS_INSPECTS, .keymiss = KEYMISS_NONE},
    {"persist", NULL, 2, CMD_WRITE | CMD_FAST, KEY, .fn = cmd_persist, .since = "2.2.0",
     .complexity = "O(1)", .summary = "Removes a key's expiry", .syntax = "key",
     .specs = SPECS_UPDATES},
    {"pexpire", NULL, -3, CMD_WRITE | CMD_FAST, KEY, .fn = cmd_pexpire, .since = "2.6.0",
     .complexity = "O(1)", .summary = "Sets a key's time to live in milliseconds",
     .syntax = "key milliseconds " EXPIRE_SYNTAX, .specs = SPECS_UPDATES,
     .traits = CMD_SETS_EXPIRY},
    {"pexpireat", NULL, -3, CMD_WRITE | CMD_FAST, KEY, .fn = cmd_pexpireat, .since = "2.6.0",
     .complexity = "O(1)", .summary = "Sets the Unix time in milliseconds at which a key expires",
     .syntax = "key unix-time-milliseconds " EXPIRE_SYNTAX, .specs = SPECS_UPDATES,
     .traits = CMD_SETS_EXPIRY},
    {"pexpiretime", NULL, 2, CMD_READONLY | CMD_FAST, KEY, .fn = cmd_pexpiretime, .since = "7.0.0",
     .complexity = "O(1)",
     .summary = "Returns the Unix time in milliseconds at which a key expires", .syntax = "key"},
    {"pttl", NULL, 2, CMD_READONLY | CMD_FAST, KEY, .fn = cmd_pttl, .since = "2.6.0",
     .complexity = "O(1)", .summary = "Returns a key's time to live in milliseconds",
     .syntax = "key"},
    {"randomkey", NULL, 1, CMD_READONLY | CMD_SCANS_KEYSPACE, .fanout = CMD_FANOUT_ANY,
     .fn = scan_cmd_randomkey, .group = "generic", .since = "1.0.0", .complexity = "O(1)",
     .summary = "Returns a random key", .syntax = ""},
    {"rename", NULL, 3, CMD_WRITE, KEYS_TWO, .fn = cmd_rename, .since = "1.0.0",
     .complexity = "O(1) within a slot, else O(N) where N is the size of the value",
     .summary = "Renames a key, replacing any key that has the new name", .syntax = "key newkey",
     .specs = SPECS_RENAME, .emit = EMIT_TRANSFER, .traits = CMD_OVERWRITES},
    {"renamenx", NULL, 3, CMD_WRITE | CMD_FAST, KEYS_TWO, .fn = cmd_renamenx, .since = "1.0.0",
     .complexity = "O(1) within a slot, else O(N) where N is the size of the value",
     .summary = "Renames a key only if no key has the new name", .syntax = "key newkey",
     .specs = SPECS_RENAMENX, .event = "rename", .emit = EMIT_TRANSFER},
    {"scan", NULL, -2, CMD_READONLY | CMD_SCANS_KEYSPACE, .fanout = CMD_FANOUT_CURSOR,
     .fn = scan_cmd_scan, .group = "generic", .since = "2.8.0", .complexity = "O(COUNT) a call",
     .summary = "Iterates over the keys of the selected database with a cursor",
     .syntax = "cursor [MATCH pattern] [COUNT count] [TYPE type] [MINSIZE bytes] [WITHSIZES]"},
    {"swapdb", NULL, 3, CMD_WRITE | CMD_FAST | CMD_SCANS_KEYSPACE, .fanout = CMD_FANOUT_SWAP,
     .fn = scan_txn_swapdb, .group = "server", .since = "4.0.0",
     .complexity = "O(N); reads all keys of both databases",
     .summary = "Atomically exchanges the keys of two databases, if they have at most 20,000 keys "
                "together",
     .syntax = "index1 index2", .traits = CMD_ACL_KEYSPACE | CMD_ACL_DANGEROUS},
    {"touch", NULL, -2, CMD_READONLY | CMD_FAST, KEYS_ALL, .fn = cmd_touch, .since = "3.2.1",
     .complexity = "O(N) where N is the number of keys",
     .summary = "Marks keys as used, for eviction, and returns how many of them exist",
     .syntax = "key [key ...]", .specs = SPECS_INSPECTS},
    {"ttl", NULL, 2, CMD_READONLY | CMD_FAST, KEY, .fn = cmd_ttl, .since = "1.0.0",
     .complexity = "O(1)", .summary = "Returns a key's time to live in seconds", .syntax = "key"},
    {"type", NULL, 2, CMD_READONLY | CMD_FAST, KEY, .fn = cmd_type, .since = "1.0.0",
     .complexity = "O(1)", .summary = "Returns the type of a key's value", .syntax = "key",
     .specs = SPECS_INSPECTS},
    {"unlink", NULL, -2, CMD_WRITE | CMD_FAST, KEYS_ALL, .fn = cmd_del, .since = "4.0.0",
     .complexity = "O(N) where N is the number of keys",
     .summary = "Deletes keys. Same as DEL, because both reclaim space in the background",
     .syntax = "key [key ...]", .specs = SPECS_DELETES},
};
const size_t keys_command_count = COUNT_OF(keys_commands);
