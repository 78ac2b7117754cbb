#include "redis/types/dump.h"

#include "base/array.h"
#include "redis/encoding/fields.h"
#include "rdb/module.h"
#include "rdb/read.h"
#include "redis/types/stream_restore.h"
#include "redis/command/tables.h"
#include "redis/types/value_type.h"

/* ---- values ---- */

bool dump_put(struct view *v, const struct object *o, struct dump_part *part, struct buf *out)
{
    size_t end = part->bytes_max < SIZE_MAX - out->size ? out->size + part->bytes_max : SIZE_MAX;
    part->next = 0;
    return value_type_of(o->type)->dump(v, o, part, end, out);
}

static bool put_element(void *ctx, const struct counted_map_cursor *p)
{
    struct dump_elements *d = ctx;
    bool fits = d->out->size < d->end;
    if (fits)
        d->put(p, d->out);
    else
        d->part->next = p->rank;
    return fits;
}

bool dump_put_elements(struct view *v, const struct object *o, struct dump_elements d)
{
    if (!d.part->from) {
        buf_u8(d.out, d.type);
        rdb_put_length(d.out, o->count);
    }
    collection_each(v, o, d.part->from, put_element, &d);
    return !v->missed;
}

void dump_put_footer(struct buf *out)
{
    buf_u16(out, rdb_version_of_type(out->data[0]));
    buf_u64(out, rdb_crc64(0, buf_bytes(out)));
}

/* ---- commands ---- */

/* DUMP key */
static void cmd_dump(struct view *v, const struct cmd_args *a, struct reply *out)
{
    struct object o;
    SCOPED_BUF payload = {0};
    struct dump_part all = {.target = RDB_FOR_REDIS, .bytes_max = v->memory_max};
    if (object_get(v, a->v[1], &o) != OBJECT_OK) return;
    if (!fields_drop_expired(v, a->v[1], &o)) return;
    if (o.type == OBJECT_NONE) return reply_nil(out);
    uint64_t plain_bytes = o.type == OBJECT_STRING            ? o.count
                           : object_type_is_extension(o.type) ? o.element_bytes
                                                              : 0;
    if (plain_bytes > COMMAND_VALUE_MAX && !view_reply_reserve(v, out->out, plain_bytes)) return;
    bool read = dump_put(v, &o, &all, &payload);
    if (read && all.next) {
        view_refuse(v, VIEW_MEMORY);
    } else if (read) {
        if (payload.size) dump_put_footer(&payload);
        payload.size ? reply_bulk(out, buf_bytes(&payload)) : reply_nil(out);
    }
}

#define IDLE_S_MAX (365 * 24 * 3600) /* longer idle times do not fit in the access table */

struct restore_args {
    struct bytes payload;
    int64_t ttl;
    int64_t idle_s, frequency;
    bool replace, absolute;
};

/* Parses the value of IDLETIME or FREQ, which are hints for eviction. */
static bool parse_hint(struct bytes word, struct bytes value, struct restore_args *r,
                       struct reply *out)
{
    int64_t v;
    bool idle = bytes_equal_nocase(word, "idletime");
    if (!bytes_to_i64(value, &v)) {
        reply_error(out, ERR_NOT_INTEGER);
        return false;
    }
    *(idle ? &r->idle_s : &r->frequency) = v < IDLE_S_MAX ? v : IDLE_S_MAX;
    if (v >= 0 && (idle || v <= 255)) return true;
    reply_error(out, idle ? "ERR Invalid IDLETIME value, must be >= 0"
                          : "ERR Invalid FREQ value, must be >= 0 and <= 255");
    return false;
}

/* As in Redis, only one of IDLETIME and FREQ is allowed, and a hint without a value is a syntax
 * error. */
static bool parse_restore(const struct cmd_args *a, struct restore_args *r, struct reply *out)
{
    const char *hinted = NULL;
    *r = (struct restore_args){.payload = a->v[3], .frequency = ACCESS_FREQUENCY_NEW};
    for (uint32_t i = 4; i < a->count; i++) {
        struct bytes word = a->v[i];
        bool hint = bytes_equal_nocase(word, "idletime") || bytes_equal_nocase(word, "freq");
        if (bytes_equal_nocase(word, "replace")) {
            r->replace = true;
        } else if (bytes_equal_nocase(word, "absttl")) {
            r->absolute = true;
        } else if (hint && i + 1 < a->count && (!hinted || bytes_equal_nocase(word, hinted))) {
            if (!parse_hint(word, a->v[++i], r, out)) return false;
            hinted = bytes_equal_nocase(word, "freq") ? "freq" : "idletime";
        } else {
            reply_error(out, ERR_SYNTAX);
            return false;
        }
    }
    return true;
}

/* Returns the command if it is one of those that a decoded payload may contain, or else NULL. */
static const struct command *find_restore_command(const struct cmd_args *a)
{
    static const char *const verb[] = {"set",      "rpush",    "sadd",     "zadd",   "hset",
                                       "xadd",     "xsetid",   "xgroup",   "xclaim", "hpexpireat",
                                       "xrestore", "json.set", "setrange", "srem"};
    for (size_t i = 0; i < COUNT_OF(verb); i++)
        if (bytes_equal_nocase(a->v[0], verb[i])) return command_find(a, NULL);
    return rdb_is_module_command(a->v[0]) ? command_find(a, NULL) : NULL;
}

/* Runs one command of a decoded payload on `key`. Returns false after a cache miss, or if the
 * command is invalid or fails. */
static bool replay_command(struct view *v, struct bytes key, struct bytes command,
                           struct buf *arg_buffer, enum failure *why)
{
    SCOPED_BUF reply_bytes = {0};
    struct reader r = reader_of(command);
    struct cmd_args a = {0};
    while (reader_remaining(&r)) {
        (void)reader_blob(&r);
        a.count++;
    }
    if (r.bad || a.count < 3) return false;
    buf_clear(arg_buffer);
    a.v = (struct bytes *)(void *)buf_reserve(arg_buffer, a.count * sizeof *a.v);
    r = reader_of(command);
    for (uint32_t i = 0; i < a.count; i++) a.v[i] = reader_blob(&r);
    const struct command *c = find_restore_command(&a);
    if (!c || !c->fn || c->first < 1 || !command_arity_fits(c, &a)) return false;
    if (c->cluster_version > v->cluster_version) return false;
    a.v[c->first] = key;
    c->fn(v, &a, &(struct reply){&reply_bytes, 2, .failure = why});
    return !v->missed && reply_bytes.size && reply_bytes.data[0] != '-';
}

static bool replay_commands(struct view *v, struct bytes key, struct bytes commands,
                            enum failure *why)
{
    SCOPED_BUF arg_buffer = {0};
    struct reader r = reader_of(commands);
    bool good = true;
    while (good && reader_remaining(&r))
        good = replay_command(v, key, reader_blob(&r), &arg_buffer, why);
    return good && !r.bad;
}

static void restore(struct view *v, const struct restore_args *r, struct object *o,
                    struct reply *out)
{
    struct view_mark mark = view_mark(v);
    struct bytes key = o->key, commands = bytes_of(r->payload.data + 1, r->payload.size - 1);
    int64_t expire_ms = !r->ttl       ? -1
                        : r->absolute ? view_time_from_unix(v, r->ttl)
                                      : view_ttl_base_ms(v) + r->ttl;
    uint8_t old_type = o->type;
    object_delete(v, o);
    if (expire_ms < 0 || expire_ms >= view_expiry_ms(v)) {
        enum failure why = FAILURE_OWN; /* a valid value may exceed a limit */
        bool replayed = replay_commands(v, key, commands, &why);
        if (v->missed) return;
        if (!replayed) {
            view_rewind(v, mark);
            if (why == FAILURE_WRONGTYPE) why = FAILURE_OWN;
            return reply_relay(out, why, BYTES("ERR Bad data format"));
        }
        if (object_get(v, key, o) != OBJECT_OK) return;
        if (old_type && o->type != old_type) notify_record(v, EVENT_RETYPED, key);
        view_note_end(v, key, nullptr, expire_ms, !r->absolute);
        if (expire_ms >= 0 && o->type != OBJECT_NONE) object_set_expiry(v, o, expire_ms);
        if (o->type != OBJECT_NONE)
            object_set_access(v, o, r->idle_s * 1000, (uint8_t)r->frequency);
    }
    reply_ok(out);
}

/* RESTORE key ttl payload [REPLACE] [ABSTTL] [IDLETIME seconds] [FREQ frequency] */
static void cmd_restore(struct view *v, const struct cmd_args *a, struct reply *out)
{
    struct restore_args r;
    struct object o;
    if (!parse_restore(a, &r, out) || object_get(v, a->v[1], &o) != OBJECT_OK) return;
    if (o.type != OBJECT_NONE && !r.replace)
        return reply_error(out, "BUSYKEY Target key name already exists.");
    if (!bytes_to_i64(a->v[2], &r.ttl)) return reply_error(out, ERR_NOT_INTEGER);
    if (r.ttl < 0) return reply_error(out, "ERR Invalid TTL value, must be >= 0");
    if (!r.absolute && r.ttl > INT64_MAX - view_ttl_base_ms(v))
        return reply_errorf(out, ERR_EXPIRE, "restore");
    switch (r.payload.size ? r.payload.data[0] : RESTORE_E_SUM) {
    case RESTORE_COMMANDS: return restore(v, &r, &o, out);
    case RESTORE_E_FORMAT: return reply_error(out, "ERR Bad data format");
    case RESTORE_E_PROCESS:
        return reply_failf(out, FAILURE_TRYAGAIN,
                           "the helper process that decodes RESTORE payloads did not "
                           "respond; retry the command");
    default: return reply_error(out, "ERR DUMP payload version or checksum are wrong");
    }
}

const struct command dump_commands[] = {
    {"dump", NULL, 2, CMD_READONLY, .first = 1, .last = 1, .step = 1, .group = "generic",
     .fn = cmd_dump, .since = "2.6.0", .complexity = "O(N) where N is the size of the value",
     .summary = "Serializes a key's value in Redis's dump format, for use with RESTORE",
     .syntax = "key"},
    {"restore", NULL, -4, CMD_WRITE | CMD_DENYOOM, .first = 1, .last = 1, .step = 1,
     .group = "generic", .fn = cmd_restore, .since = "2.6.0",
     .complexity = "O(N log N) where N is the size of the value",
     .summary = "Creates a key from the output of DUMP on synod, Redis or Valkey",
     .syntax = "key ttl serialized-value [REPLACE] [ABSTTL] [IDLETIME seconds] [FREQ frequency]",
     .kind = CMD_IS_RESTORE, .specs = SPECS_REPLACES, .emit = EMIT_RESTORE,
     .traits = CMD_ACL_DANGEROUS},
    {"xrestore", NULL, -6, CMD_WRITE | CMD_DENYOOM, .first = 1, .last = 1, .step = 1,
     .group = "stream", .fn = stream_restore, .since = "synod 0.9", .complexity = "O(log N)",
     .summary =
         "Sets one part of a stream's state exactly as given; RESTORE and synod import use it",
     .syntax =
         "key <STREAM last-id max-deleted-id entries-added | GROUP group last-id entries-read "
         "| CONSUMER group consumer seen-ms active-ms | PENDING group id delivered-ms "
         "deliveries [consumer] | TOKEN producer token id | IDMP seconds max-size added "
         "duplicates>",
     .specs = SPECS_UPDATES},
};
const size_t dump_command_count = COUNT_OF(dump_commands);
