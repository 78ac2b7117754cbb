/* Parses the records and values of a dump. Collections that are encoded as a single string are
 * decoded by pack.h. */
#include "rdb/read_internal.h"

#include "base/array.h"
#include "base/assert.h"
#include "rdb/cbor.h"
#include "rdb/module.h"

#include <ctype.h>
#include <math.h>
#include <stdarg.h>
#include <stdio.h>

#define NEWEST_REDIS  17
#define NEWEST_VALKEY 81
#define CHECKED_FROM  5 /* Dumps of this version and later end with a checksum. */
#define FOOTER        10
#define END_MARKER    40 /* Hexadecimal digits that end a dump in diskless replication. */
#define TYPE_NAME_MAX 10
/* RedisJSON's values hold JSON text from this version on, and CBOR in the last one. */
#define JSON_VERSION_TEXT 2
#define JSON_VERSION_CBOR 4

/* ---- errors and command output ---- */

bool rdb_fail(struct rdb_parse *p, const char *format, ...)
{
    char *error = p->to->error;
    va_list args;
    if (p->stopped || *error) return false;
    int size = snprintf(error, RDB_ERROR_MAX, "at byte %zu", (size_t)(p->in.at - p->begin));
    if (p->key.data) {
        size += snprintf(error + size, RDB_ERROR_MAX - (size_t)size, ", key '");
        for (size_t i = 0; i < p->key.size && i < 60; i++) {
            uint8_t c = p->key.data[i];
            error[size++] = c < ' ' || c > '~' ? '?' : (char)c;
        }
        error[size++] = '\'';
    }
    size += snprintf(error + size, RDB_ERROR_MAX - (size_t)size, ": ");
    va_start(args, format);
    (void)vsnprintf(error + size, RDB_ERROR_MAX - (size_t)size, format, args);
    va_end(args);
    return false;
}

bool rdb_check_reader(struct rdb_parse *p, const struct reader *r, const char *subject)
{
    return !r->bad || rdb_fail(p, "%s is truncated or corrupt", subject);
}

void rdb_begin(struct rdb_parse *p, const char *verb)
{
    p->command = verb;
    buf_clear(&p->args);
    p->count = 0;
}

void rdb_arg(struct rdb_parse *p, struct bytes s)
{
    buf_blob(&p->args, s);
    p->count++;
}

void rdb_arg_str(struct rdb_parse *p, const char *text)
{
    rdb_arg(p, bytes_str(text));
}

void rdb_arg_u64(struct rdb_parse *p, uint64_t v)
{
    char text[24];
    rdb_arg(p, bytes_of(text, (size_t)snprintf(text, sizeof text, "%llu", (unsigned long long)v)));
}

void rdb_arg_i64(struct rdb_parse *p, int64_t v)
{
    char text[24];
    rdb_arg(p, bytes_of(text, (size_t)snprintf(text, sizeof text, "%lld", (long long)v)));
}

static struct rdb_command command_of(const struct rdb_parse *p, uint32_t count, struct bytes *arg)
{
    return (struct rdb_command){.kind = p->kind,
                                .database = p->kind == RDB_KIND_INDEX ? 0 : p->database,
                                .key = p->key,
                                .count = count,
                                .arg = arg,
                                .at = (uint64_t)(p->in.at - p->begin)};
}

static bool emit_command(struct rdb_parse *p, uint32_t count, struct bytes *arg)
{
    struct rdb_command c = command_of(p, count, arg);
    if (!p->stopped && !p->to->on_command(p->to->ctx, &c)) p->stopped = true;
    return !p->stopped;
}

bool rdb_end_key(struct rdb_parse *p)
{
    return emit_command(p, 0, NULL);
}

/* A two-word command such as "XGROUP CREATE" becomes two arguments before the key. */
bool rdb_end(struct rdb_parse *p)
{
    const char *space = strchr(p->command, ' ');
    struct reader r = reader_of(buf_bytes(&p->args));
    uint32_t count = 0;
    if (!p->count) return true;
    buf_clear(&p->vector);
    struct bytes *arg = (struct bytes *)buf_reserve(&p->vector, (p->count + 3) * sizeof *arg);
    arg[count++] = bytes_of(p->command, space ? (size_t)(space - p->command) : strlen(p->command));
    if (space) arg[count++] = bytes_str(space + 1);
    bool key_is_last = strcmp(p->command, "FT.ALIASADD") == 0;
    if (p->kind != RDB_KIND_FUNCTION && !key_is_last) arg[count++] = p->key;
    for (; p->count; p->count--) arg[count++] = reader_blob(&r);
    if (key_is_last) arg[count++] = p->key;
    ASSERT(!r.bad && !reader_remaining(&r));
    buf_clear(&p->args);
    return emit_command(p, count, arg);
}

/* ---- items ---- */

static bool emit_field_ttls(struct rdb_parse *p)
{
    struct reader r = reader_of(buf_bytes(&p->field_ttls));
    while (reader_remaining(&r)) {
        rdb_begin(p, "HPEXPIREAT");
        rdb_arg(p, reader_blob(&r));
        rdb_arg_str(p, "FIELDS");
        rdb_arg_str(p, "1");
        rdb_arg(p, reader_blob(&r));
        if (!rdb_end(p)) return false;
    }
    buf_clear(&p->field_ttls);
    return true;
}

/* Counts a completed item, and emits the current command if it has reached its size limit. */
static bool item_end(struct rdb_parse *p)
{
    const char *verb = p->command;
    uint32_t words = verb[0] == 'H' || verb[0] == 'Z' ? 2 : 1;
    p->items++;
    if (p->count < words * RDB_ITEMS && p->args.size < RDB_BYTES) return true;
    bool good = rdb_end(p) && emit_field_ttls(p);
    rdb_begin(p, verb);
    return good;
}

static struct bytes get_string(struct rdb_parse *p, int which)
{
    return rdb_get_string(&p->in, &p->plain[which]);
}

/* Reads the items of a list or set that are stored as individual strings. */
static bool read_plain(struct rdb_parse *p)
{
    for (uint64_t n = rdb_get_length(&p->in); n && rdb_next_item(p); n--) {
        struct bytes item = get_string(p, 0);
        if (p->in.bad) break;
        rdb_arg(p, item);
        if (!item_end(p)) return false;
    }
    return rdb_check_reader(p, &p->in, "an item");
}

static bool get_pack(struct rdb_parse *p, enum rdb_pack_kind kind, struct rdb_pack *pack)
{
    struct bytes s = rdb_get_string(&p->in, &p->pack);
    *pack = rdb_pack_of(kind, s);
    return rdb_check_reader(p, &p->in, "a packed collection") &&
           rdb_check_reader(p, &pack->in, "the header of a packed collection");
}

static bool read_pack(struct rdb_parse *p, enum rdb_pack_kind kind)
{
    struct rdb_pack pack;
    struct bytes item;
    if (!get_pack(p, kind, &pack)) return false;
    while (rdb_pack_next(&pack, &item)) {
        rdb_arg(p, item);
        if (!item_end(p)) return false;
    }
    return rdb_check_reader(p, &pack.in, "a packed collection");
}

static bool emit_member(struct rdb_parse *p, const char *verb, struct bytes member)
{
    rdb_begin(p, verb);
    rdb_arg(p, member);
    return rdb_end(p);
}

/* A set that has only integers sorts them. A temporary other member prevents that. */
static bool read_set_listpack(struct rdb_parse *p)
{
    struct rdb_pack pack;
    struct bytes member;
    int64_t number;
    if (!get_pack(p, RDB_PACK_LISTPACK, &pack)) return false;
    for (bool is_first = true; rdb_pack_next(&pack, &member); is_first = false) {
        if (is_first && !p->to->options.plain_sets && bytes_to_i64(member, &number)) {
            if (!emit_member(p, "SADD", BYTES("")) || !emit_member(p, "SADD", member) ||
                !emit_member(p, "SREM", BYTES("")))
                return false;
            rdb_begin(p, "SADD");
        } else {
            rdb_arg(p, member);
        }
        if (!item_end(p)) return false;
    }
    return rdb_check_reader(p, &pack.in, "a packed collection");
}

static bool read_quicklist(struct rdb_parse *p, bool second)
{
    for (uint64_t n = rdb_get_length(&p->in); n && !p->in.bad; n--) {
        uint64_t kind = second ? rdb_get_length(&p->in) : 2;
        if (p->in.bad) break;
        if (kind == 1) {
            rdb_arg(p, get_string(p, 0));
            if (!rdb_check_reader(p, &p->in, "an item") || !item_end(p)) return false;
        } else if (kind != 2) {
            return rdb_fail(p, "a list node has an unknown container type");
        } else if (!read_pack(p, second ? RDB_PACK_LISTPACK : RDB_PACK_ZIPLIST)) {
            return false;
        }
    }
    return rdb_check_reader(p, &p->in, "a list");
}

/* ---- hashes ---- */

bool rdb_put_field(struct rdb_parse *p, struct bytes name, struct bytes value, int64_t expire_ms)
{
    if (expire_ms > 0 && expire_ms < p->to->options.now_ms) {
        /* Count the expired field, so that the hash is not reported as empty in the dump. */
        p->items++;
        return true;
    }
    rdb_arg(p, name);
    rdb_arg(p, value);
    if (expire_ms > 0) {
        char text[24];
        if (expire_ms > RDB_FIELD_EXPIRY_MAX_MS) expire_ms = RDB_FIELD_EXPIRY_MAX_MS;
        int size = snprintf(text, sizeof text, "%lld", (long long)expire_ms);
        buf_blob(&p->field_ttls, bytes_of(text, (size_t)size));
        buf_blob(&p->field_ttls, name);
    }
    return item_end(p);
}

/* Reads a hash field's expiry time, for the types that store it before the field. In the newer type
 * it is relative to `least`. Returns 0 if the field never expires. */
static int64_t get_time(struct rdb_parse *p, uint8_t type, int64_t least)
{
    if (type != RDB_HASH_TTL && (type != RDB_HASH_TTL_OLD || rdb_is_valkey(p))) return 0;
    uint64_t time = rdb_get_length(&p->in);
    if (time && type == RDB_HASH_TTL) time += (uint64_t)least - 1;
    if (time > INT64_MAX) p->in.bad = true;
    return (int64_t)time;
}

static bool read_hash(struct rdb_parse *p, uint8_t type)
{
    bool valkey = type == RDB_HASH_VALKEY && rdb_is_valkey(p);
    int64_t least = type == RDB_HASH_TTL ? (int64_t)reader_u64(&p->in) : 0;
    for (uint64_t n = rdb_get_length(&p->in); n && rdb_next_item(p); n--) {
        int64_t time = get_time(p, type, least);
        struct bytes name = get_string(p, 0), value = get_string(p, 1);
        /* -1 means that the field never expires. */
        if (valkey) time = (int64_t)reader_u64(&p->in);
        if (p->in.bad) break;
        if (!rdb_put_field(p, name, value, time)) return false;
    }
    return rdb_check_reader(p, &p->in, "a field");
}

static bool read_hash_pack(struct rdb_parse *p, enum rdb_pack_kind kind, bool times)
{
    struct rdb_pack pack;
    struct bytes name, value;
    if (!get_pack(p, kind, &pack)) return false;
    while (rdb_pack_next(&pack, &name)) {
        int64_t time = 0;
        struct buf keep = {0};
        if (!rdb_pack_next(&pack, &value)) return rdb_fail(p, "a hash field has no value");
        /* Copy the name first. If it is an integer, reading a third item could overwrite its text
         * buffer. */
        if (times) {
            keep = buf_copy(name);
            name = buf_bytes(&keep);
            if (!rdb_pack_number(&pack, &time)) time = 0;
        }
        bool good = rdb_check_reader(p, &pack.in, "a field") && rdb_put_field(p, name, value, time);
        buf_deinit(&keep);
        if (!good) return false;
    }
    return rdb_check_reader(p, &pack.in, "a hash");
}

/* ---- sorted sets ---- */

static bool put_member(struct rdb_parse *p, struct bytes score, struct bytes member)
{
    long double v;
    if (!bytes_to_double(score, &v)) return rdb_fail(p, "a sorted set score is not a number");
    rdb_arg(p, score);
    rdb_arg(p, member);
    return item_end(p);
}

static struct bytes text_of(double v, char text[BYTES_DOUBLE_MAX])
{
    bool whole = fabs(v) < 1e15 && v == (double)(int64_t)v && !(v == 0 && signbit(v));
    size_t size = whole ? (size_t)snprintf(text, BYTES_DOUBLE_MAX, "%lld", (long long)v)
                        : bytes_put_double(text, v);
    return bytes_of(text, size);
}

/* Reads a score stored as a size byte and decimal text. The sizes 253, 254 and 255 stand for NaN,
 * inf and -inf. */
static struct bytes get_score_text(struct reader *r)
{
    uint8_t size = reader_u8(r);
    if (size == 254) return BYTES("inf");
    if (size == 255) return BYTES("-inf");
    if (size == 253) r->bad = true;
    return reader_take(r, size);
}

static bool read_zset(struct rdb_parse *p, uint8_t type)
{
    char text[BYTES_DOUBLE_MAX];
    for (uint64_t n = rdb_get_length(&p->in); n && rdb_next_item(p); n--) {
        struct bytes member = get_string(p, 0), score;
        if (type == RDB_ZSET) {
            uint64_t bits = reader_u64(&p->in);
            double v;
            memcpy(&v, &bits, sizeof v);
            score = text_of(v, text);
        } else {
            score = get_score_text(&p->in);
        }
        if (p->in.bad) break;
        if (!put_member(p, score, member)) return false;
    }
    return rdb_check_reader(p, &p->in, "a member");
}

static bool read_zset_pack(struct rdb_parse *p, enum rdb_pack_kind kind)
{
    struct rdb_pack pack;
    struct bytes member, score;
    if (!get_pack(p, kind, &pack)) return false;
    while (rdb_pack_next(&pack, &member)) {
        if (!rdb_pack_next(&pack, &score)) return rdb_fail(p, "a sorted set member has no score");
        if (!put_member(p, score, member)) return false;
    }
    return rdb_check_reader(p, &pack.in, "a sorted set");
}

/* ---- values ---- */

static bool emit_range(struct rdb_parse *p, struct bytes value, size_t at, size_t size)
{
    rdb_begin(p, "SETRANGE");
    rdb_arg_u64(p, at);
    rdb_arg(p, bytes_of(value.data + at, size));
    p->items++;
    return rdb_end(p);
}

static bool emit_ranges(struct rdb_parse *p, struct bytes value)
{
    size_t last = value.size - 1;
    bool good = emit_range(p, value, last, 1);
    for (size_t at = 0; good && at < last; at += RDB_BYTES) {
        size_t size = u64_min(last - at, RDB_BYTES);
        good = bytes_are_zero(bytes_of(value.data + at, size)) || emit_range(p, value, at, size);
    }
    return good;
}

static bool read_string(struct rdb_parse *p)
{
    struct bytes value = get_string(p, 0);
    if (!rdb_check_reader(p, &p->in, "a string")) return false;
    if (value.size > RDB_SET_BYTES_MAX) return emit_ranges(p, value);
    rdb_begin(p, "SET");
    rdb_arg(p, value);
    if (p->expire_ms >= 0) {
        rdb_arg_str(p, "PXAT");
        rdb_arg_u64(p, (uint64_t)p->expire_ms);
        p->expire_ms = -1;
    }
    p->items = 1;
    return rdb_end(p);
}

/* Skips the remaining items of a module's value or auxiliary data. */
static bool skip_module(struct rdb_parse *p)
{
    for (;;) {
        switch (rdb_get_length(&p->in)) {
        case RDB_MODULE_END: return rdb_check_reader(p, &p->in, "module data");
        case RDB_MODULE_SIGNED:
        case RDB_MODULE_UNSIGNED: (void)rdb_get_length(&p->in); break;
        case RDB_MODULE_FLOAT: (void)reader_take(&p->in, 4); break;
        case RDB_MODULE_DOUBLE: (void)reader_take(&p->in, 8); break;
        case RDB_MODULE_STRING: (void)get_string(p, 0); break;
        default: return rdb_fail(p, "module data is corrupt");
        }
        if (p->in.bad) return rdb_check_reader(p, &p->in, "module data");
    }
}

/* Reads a module's id. Writes the name of its type, and returns its version. */
static unsigned get_module_id(struct reader *r, char name[TYPE_NAME_MAX])
{
    static const char letter[] = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";
    uint64_t id = rdb_get_length(r);
    for (int i = 0; i < 9; i++) name[i] = letter[id >> (58 - 6 * i) & 63];
    name[9] = 0;
    return id & 1023;
}

static bool read_json(struct rdb_parse *p)
{
    char name[TYPE_NAME_MAX];
    bool is_cbor = get_module_id(&p->in, name) == JSON_VERSION_CBOR;
    p->in.bad |= rdb_get_length(&p->in) != RDB_MODULE_STRING;
    struct bytes value = get_string(p, 1);
    if (!rdb_check_reader(p, &p->in, "a JSON document") || !skip_module(p)) return false;
    buf_clear(&p->pack);
    if (is_cbor && !cbor_to_json(value, &p->pack))
        return rdb_fail(p, "a JSON document is corrupt, too deep or too large");
    rdb_begin(p, "JSON.SET");
    rdb_arg_str(p, "$");
    rdb_arg(p, is_cbor ? buf_bytes(&p->pack) : value);
    p->items = 1;
    return rdb_end(p);
}

static const struct rdb_module *find_module(const char *name, unsigned version)
{
    EXTENSION_FOR_EACH (rdb_modules, m)
        if (strcmp(name, m->name) == 0 && version >= m->version_min && version <= m->version_max)
            return m;
    return NULL;
}

bool rdb_is_module_command(struct bytes name)
{
    EXTENSION_FOR_EACH (rdb_modules, m)
        if (bytes_equal_nocase(name, m->command)) return true;
    return false;
}

static bool read_module(struct rdb_parse *p)
{
    char name[TYPE_NAME_MAX];
    unsigned version = get_module_id(&p->in, name);
    p->items = 1;
    return find_module(name, version)->read(p, version);
}

/* Skips an array of Redis 8.8: the item count, a flag that announces an insert position, and for
 * each item its index, a tag, and either a string (tags 0 and 3) or an 8-byte number. */
static bool skip_array(struct rdb_parse *p)
{
    uint64_t n = rdb_get_length(&p->in);
    if (rdb_get_length(&p->in)) (void)rdb_get_length(&p->in);
    for (; n && !p->in.bad; n--) {
        (void)rdb_get_length(&p->in);
        uint64_t tag = rdb_get_length(&p->in);
        if (tag > 3) return rdb_fail(p, "an array item has an unknown tag");
        (void)(tag == 0 || tag == 3 ? get_string(p, 0) : reader_take(&p->in, 8));
    }
    return rdb_check_reader(p, &p->in, "an array");
}

/* `value` is at the start of the value, after the type byte. */
static int kind_of(uint8_t type, struct reader value)
{
    char name[TYPE_NAME_MAX];
    unsigned version;
    switch (type) {
    case RDB_MODULE:
        version = get_module_id(&value, name);
        if (find_module(name, version)) return RDB_KIND_MODULE;
        if (version < JSON_VERSION_TEXT || version > JSON_VERSION_CBOR) return -1;
        return strcmp(name, "ReJSON-RL") == 0 ? RDB_KIND_JSON : -1;
    case RDB_STRING: return RDB_KIND_STRING;
    case RDB_LIST:
    case RDB_LIST_ZIPLIST:
    case RDB_LIST_QUICKLIST:
    case RDB_LIST_QUICKLIST_2: return RDB_KIND_LIST;
    case RDB_SET:
    case RDB_SET_INTSET:
    case RDB_SET_LISTPACK: return RDB_KIND_SET;
    case RDB_ZSET_TEXT:
    case RDB_ZSET:
    case RDB_ZSET_ZIPLIST:
    case RDB_ZSET_LISTPACK: return RDB_KIND_ZSET;
    case RDB_HASH:
    case RDB_HASH_ZIPMAP:
    case RDB_HASH_ZIPLIST:
    case RDB_HASH_LISTPACK:
    case RDB_HASH_TTL_OLD:
    case RDB_HASH_LISTPACK_TTL_OLD:
    case RDB_HASH_TTL:
    case RDB_COMPACT_LISTPACK:
    case RDB_COMPACT_LISTPACK_BY_ID:
    case RDB_COMPACT:
    case RDB_COMPACT_BY_ID:
    case RDB_HASH_LISTPACK_TTL: return RDB_KIND_HASH;
    case RDB_STREAM:
    case RDB_STREAM_2:
    case RDB_STREAM_3:
    case RDB_STREAM_4:
    case RDB_STREAM_5: return RDB_KIND_STREAM;
    default: return -1;
    }
}

int rdb_kind_of_value(struct bytes value)
{
    struct reader r = reader_of(value);
    uint8_t type = reader_u8(&r);
    return r.bad ? -1 : kind_of(type, r);
}

static bool read_items(struct rdb_parse *p, uint8_t type)
{
    static const char *const verb[RDB_KINDS] = {"SET", "RPUSH", "SADD", "ZADD", "HSET"};
    rdb_begin(p, verb[p->kind]);
    switch (type) {
    case RDB_LIST:
    case RDB_SET: return read_plain(p);
    case RDB_LIST_ZIPLIST: return read_pack(p, RDB_PACK_ZIPLIST);
    case RDB_LIST_QUICKLIST:
    case RDB_LIST_QUICKLIST_2: return read_quicklist(p, type == RDB_LIST_QUICKLIST_2);
    case RDB_SET_INTSET: return read_pack(p, RDB_PACK_INTSET);
    case RDB_SET_LISTPACK: return read_set_listpack(p);
    case RDB_ZSET_TEXT:
    case RDB_ZSET: return read_zset(p, type);
    case RDB_ZSET_ZIPLIST: return read_zset_pack(p, RDB_PACK_ZIPLIST);
    case RDB_ZSET_LISTPACK: return read_zset_pack(p, RDB_PACK_LISTPACK);
    case RDB_HASH_ZIPMAP: return read_hash_pack(p, RDB_PACK_ZIPMAP, false);
    case RDB_HASH_ZIPLIST: return read_hash_pack(p, RDB_PACK_ZIPLIST, false);
    case RDB_HASH_LISTPACK: return read_hash_pack(p, RDB_PACK_LISTPACK, false);
    case RDB_HASH_LISTPACK_TTL: (void)reader_u64(&p->in); /* fall through */
    case RDB_HASH_LISTPACK_TTL_OLD: return read_hash_pack(p, RDB_PACK_LISTPACK, true);
    case RDB_HASH:
    case RDB_HASH_TTL_OLD:
    case RDB_HASH_TTL: return read_hash(p, type);
    case RDB_COMPACT_LISTPACK:
    case RDB_COMPACT_LISTPACK_BY_ID:
    case RDB_COMPACT:
    case RDB_COMPACT_BY_ID: return rdb_read_compact_hash(p, type);
    default: return rdb_fail(p, "unsupported value type %u", type);
    }
}

static bool read_value(struct rdb_parse *p, uint8_t type)
{
    int kind = rdb_is_valkey(p) && type > RDB_HASH_VALKEY ? -1 : kind_of(type, p->in);
    if (kind < 0)
        return rdb_fail(
            p, "unsupported value type %u; the dump is corrupt or comes from a newer server", type);
    p->kind = (uint8_t)kind;
    p->items = 0;
    if (kind == RDB_KIND_STRING) return read_string(p);
    if (kind == RDB_KIND_JSON) return read_json(p);
    if (kind == RDB_KIND_MODULE) return read_module(p);
    if (kind == RDB_KIND_STREAM) return rdb_read_stream(p, type);
    return read_items(p, type) && rdb_end(p) && emit_field_ttls(p);
}

/* ---- records ---- */

static bool is_expired(const struct rdb_parse *p)
{
    return p->expire_ms >= 0 && p->expire_ms < p->to->options.now_ms;
}

static bool take_nothing(void *ctx, const struct rdb_command *c)
{
    (void)ctx;
    (void)c;
    return true;
}

/* Parses the value of an expired key without emitting commands. */
static bool skip_value(struct rdb_parse *p, uint8_t type)
{
    struct rdb_reading *to = p->to, discard = {.on_command = take_nothing};
    p->to = &discard;
    bool good = read_value(p, type);
    p->to = to;
    if (!good) memcpy(to->error, discard.error, sizeof to->error);
    to->skipped.expired++;
    return good;
}

static bool skip_unsupported(struct rdb_parse *p, uint8_t type)
{
    char name[TYPE_NAME_MAX] = "array";
    if (type == RDB_MODULE) (void)get_module_id(&p->in, name);
    if (!(type == RDB_MODULE ? skip_module(p) : skip_array(p))) return false;
    p->kind = RDB_KIND_STRING;
    struct rdb_command c = command_of(p, 0, NULL);
    if (is_expired(p))
        p->to->skipped.expired++;
    else if (p->to->on_unsupported)
        p->to->on_unsupported(p->to->ctx, &c, name);
    return true;
}

static bool read_key_value(struct rdb_parse *p, struct bytes key, uint8_t type)
{
    bool good;
    p->key = key.size ? key : BYTES("");
    if (type == RDB_MODULE ? kind_of(type, p->in) < 0 : type == RDB_ARRAY && !rdb_is_valkey(p)) {
        good = skip_unsupported(p, type);
    } else if (is_expired(p)) {
        good = skip_value(p, type);
    } else {
        good = read_value(p, type);
        if (good && !p->items) p->to->skipped.empty++;
        if (good && p->items && p->expire_ms >= 0) {
            rdb_begin(p, "PEXPIREAT");
            rdb_arg_u64(p, (uint64_t)p->expire_ms);
            good = rdb_end(p);
        }
        good = good && (!p->items || rdb_end_key(p));
    }
    p->key = (struct bytes){0};
    p->expire_ms = -1;
    return good;
}

static bool read_key(struct rdb_parse *p, uint8_t type)
{
    struct bytes key = rdb_get_string(&p->in, &p->name);
    return rdb_check_reader(p, &p->in, "a key") && read_key_value(p, key, type);
}

static bool read_function(struct rdb_parse *p)
{
    struct bytes code = get_string(p, 0);
    if (!rdb_check_reader(p, &p->in, "a library")) return false;
    p->kind = RDB_KIND_FUNCTION;
    rdb_begin(p, "FUNCTION LOAD");
    rdb_arg(p, code);
    return rdb_end(p) && rdb_end_key(p);
}

static bool read_meta(struct rdb_parse *p)
{
    if (rdb_is_valkey(p))
        return rdb_fail(p, "the dump was written during a slot import, so it lacks some keys; save "
                           "it again after the migration");
    for (uint64_t n = rdb_get_length(&p->in); n && !p->in.bad; n--) {
        (void)reader_u32(&p->in);
        if (!skip_module(p)) return false;
        p->to->skipped.meta++;
    }
    return rdb_check_reader(p, &p->in, "the module metadata of a key");
}

static bool read_module_record(struct rdb_parse *p)
{
    char name[TYPE_NAME_MAX];
    unsigned version = get_module_id(&p->in, name);
    const uint8_t *from = p->in.at;
    if (!skip_module(p)) return false;
    struct bytes record = bytes_of(from, (size_t)(p->in.at - from));
    if (strcmp(name, "ft_index0") == 0) return rdb_read_redisearch(p, version, record);
    if (strcmp(name, "Vk-Search") == 0) rdb_report_valkey_search(p, record);
    p->to->skipped.meta++;
    return true;
}

static bool read_aux(struct rdb_parse *p)
{
    struct bytes name = get_string(p, 0), value = get_string(p, 1);
    return rdb_check_reader(p, &p->in, "a metadata record") &&
           (!bytes_equal(name, BYTES(RDB_AUX_INDEX)) || rdb_read_own_index(p, value));
}

static void expires(struct rdb_parse *p, uint64_t ms)
{
    /* Redis reads such a value as negative, so the key expired long ago. */
    p->expire_ms = ms > INT64_MAX ? 0 : (int64_t)ms;
}

static bool read_record(struct rdb_parse *p, uint8_t code)
{
    struct reader *r = &p->in;
    switch (code) {
    case RDB_OP_TEMPLATE: return rdb_is_valkey(p) ? read_key(p, code) : rdb_read_template(p);
    case RDB_OP_KEY_META: return read_meta(p);
    case RDB_OP_FUNCTION: return read_function(p);
    case RDB_OP_FUNCTION_OLD:
        return rdb_fail(p, "functions in the format of a Redis 7.0 release candidate are not "
                           "supported; save the dump with a released version");
    case RDB_OP_MODULE: return read_module_record(p);
    case RDB_OP_AUX: return read_aux(p);
    case RDB_OP_SLOT: (void)rdb_get_length(r);  /* fall through */
    case RDB_OP_SIZES: (void)rdb_get_length(r); /* fall through */
    case RDB_OP_IDLE: (void)rdb_get_length(r); break;
    case RDB_OP_FREQUENCY: (void)reader_u8(r); break;
    case RDB_OP_EXPIRE_MS: expires(p, reader_u64(r)); break;
    case RDB_OP_EXPIRE_S: expires(p, (uint64_t)reader_u32(r) * 1000); break;
    case RDB_OP_DATABASE: p->database = rdb_get_length(r); break;
    default: return read_key(p, code);
    }
    return rdb_check_reader(p, r, "a metadata record");
}

/* ---- files and payloads ---- */

static void parse_begin(struct rdb_parse *p, struct bytes in, struct rdb_reading *to)
{
    *p = (struct rdb_parse){
        .in = reader_of(in), .begin = in.data, .to = to, .expire_ms = -1, .command = ""};
    to->skipped = (struct rdb_skipped){0};
    to->error[0] = 0;
}

static void parse_end(struct rdb_parse *p)
{
    struct buf *all[] = {&p->args, &p->field_ttls, &p->vector,   &p->name,
                         &p->pack, p->plain,       p->plain + 1, &p->templates};
    map_deinit(&p->template_at);
    for (size_t i = 0; i < COUNT_OF(all); i++) buf_deinit(all[i]);
}

static uint32_t digits(struct bytes s)
{
    uint32_t v = 0;
    for (size_t i = 0; i < s.size; i++) {
        if (s.data[i] < '0' || s.data[i] > '9') return 0;
        v = 10 * v + (uint32_t)(s.data[i] - '0');
    }
    return v;
}

/* Reads the file header and returns the RDB version. Returns 0 if the file is not a dump or its
 * version is too new. */
static uint32_t get_version(struct reader *r, char error[RDB_ERROR_MAX])
{
    struct bytes head = reader_take(r, 9);
    bool redis = bytes_starts_with(head, "REDIS"), valkey = bytes_starts_with(head, "VALKEY");
    size_t word = redis ? 5 : 6;
    uint32_t version = redis || valkey ? digits(bytes_of(head.data + word, head.size - word)) : 0;
    bool valid = valkey == (version >= RDB_VALKEY);
    if (!version || !valid)
        (void)snprintf(error, RDB_ERROR_MAX,
                       "not a Redis or Valkey RDB dump; pass a file that SAVE, BGSAVE or redis-cli "
                       "--rdb wrote");
    else if (version > (valkey ? NEWEST_VALKEY : NEWEST_REDIS))
        (void)snprintf(error, RDB_ERROR_MAX,
                       "RDB version %u is newer than this synod release supports; upgrade synod",
                       version);
    else
        return version;
    return 0;
}

/* A dump cannot end with such a marker itself, because the byte before its checksum is 0xff. */
static struct bytes without_end_marker(struct bytes file)
{
    if (file.size <= END_MARKER) return file;
    for (size_t i = file.size - END_MARKER; i < file.size; i++)
        if (!isxdigit(file.data[i])) return file;
    return bytes_of(file.data, file.size - END_MARKER);
}

static bool is_well_formed(struct bytes file, char error[RDB_ERROR_MAX])
{
    struct rdb_reading discard = {.on_command = take_nothing};
    if (rdb_read(file, &discard)) return true;
    memcpy(error, discard.error, RDB_ERROR_MAX);
    return false;
}

bool rdb_check(struct bytes *file, char error[RDB_ERROR_MAX])
{
    *file = without_end_marker(*file);
    struct reader r = reader_of(*file);
    uint32_t version = get_version(&r, error);
    if (!version) return false;
    if (version < CHECKED_FROM || reader_remaining(&r) < 9) return is_well_formed(*file, error);
    struct bytes body = bytes_of(file->data, file->size - 8);
    struct reader end = reader_of(bytes_of(body.data + body.size, 8));
    uint64_t sum = reader_u64(&end);
    /* The writer computed no checksum, or the file was cut off after eight zero bytes. */
    if (sum == 0) return is_well_formed(*file, error);
    if (sum == rdb_crc64(0, body)) return true;
    (void)snprintf(
        error, RDB_ERROR_MAX,
        "the dump is corrupt or truncated: its checksum is wrong; copy or save it again");
    return false;
}

bool rdb_read(struct bytes file, struct rdb_reading *to)
{
    struct rdb_parse p;
    bool good = true;
    uint8_t code = 0;
    parse_begin(&p, file, to);
    p.version = get_version(&p.in, to->error);
    if (!p.version) return false;
    while (good && code != RDB_OP_END) {
        code = reader_u8(&p.in);
        good = rdb_check_reader(&p, &p.in, "the file") &&
               (code == RDB_OP_END || read_record(&p, code));
    }
    if (good && reader_remaining(&p.in) != (p.version < CHECKED_FROM ? 0 : 8))
        good = rdb_fail(&p, "unexpected data follows the end of the dump");
    parse_end(&p);
    return good;
}

bool rdb_parts_read(const struct rdb_parts *parts, struct rdb_reading *to)
{
    struct rdb_parse p;
    parse_begin(&p, parts->next(parts->ctx), to);
    p.parts = parts;
    p.version = NEWEST_REDIS;
    p.database = parts->database;
    p.expire_ms = parts->expire_ms;
    uint8_t type = reader_u8(&p.in);
    bool good = rdb_check_reader(&p, &p.in, "a value") && read_key_value(&p, parts->key, type);
    parse_end(&p);
    return good;
}

bool rdb_index_read(struct bytes index, struct rdb_reading *to)
{
    struct rdb_parse p;
    parse_begin(&p, index, to);
    bool good = rdb_read_own_index(&p, index);
    parse_end(&p);
    return good;
}

bool rdb_payload_check(struct bytes payload)
{
    if (payload.size < FOOTER) return false;
    struct bytes body = bytes_of(payload.data, payload.size - 8);
    struct reader footer = reader_of(bytes_of(payload.data + payload.size - FOOTER, FOOTER));
    uint32_t version = reader_u16(&footer);
    uint64_t sum = reader_u64(&footer);
    return (version <= NEWEST_REDIS || (version >= RDB_VALKEY && version <= NEWEST_VALKEY)) &&
           (sum == 0 || sum == rdb_crc64(0, body));
}

bool rdb_payload_read(struct bytes payload, struct bytes key, struct rdb_reading *to)
{
    struct rdb_parse p;
    ASSERT(payload.size >= FOOTER);
    const uint8_t *end = payload.data + payload.size - FOOTER;
    parse_begin(&p, bytes_of(payload.data, payload.size - FOOTER), to);
    p.version = end[0] | (uint32_t)end[1] << 8;
    p.key = key.size ? key : BYTES("");
    uint8_t type = reader_u8(&p.in);
    bool good = rdb_check_reader(&p, &p.in, "the payload") && read_value(&p, type);
    if (good && (reader_remaining(&p.in) || !p.items))
        good = rdb_fail(&p, "the payload does not contain exactly one non-empty value");
    parse_end(&p);
    return good;
}

struct writing {
    struct buf *out, args;
    size_t max_bytes;
};

static bool write_command(void *ctx, const struct rdb_command *c)
{
    struct writing *w = ctx;
    buf_clear(&w->args);
    for (uint32_t i = 0; i < c->count; i++) buf_blob(&w->args, c->arg[i]);
    if (c->count) buf_blob(w->out, buf_bytes(&w->args));
    return w->out->size <= w->max_bytes;
}

bool rdb_payload_commands(struct bytes payload, struct rdb_options options, size_t max_bytes,
                          struct buf *out, char error[RDB_ERROR_MAX])
{
    struct writing w = {.out = out, .max_bytes = max_bytes};
    struct rdb_reading r = {.options = options, .on_command = write_command, .ctx = &w};
    bool good = rdb_payload_read(payload, (struct bytes){0}, &r);
    const char *why = r.error[0] ? r.error : "the value exceeds the size limit for RESTORE";
    if (!good) (void)snprintf(error, RDB_ERROR_MAX, "%s", why);
    buf_deinit(&w.args);
    return good;
}
