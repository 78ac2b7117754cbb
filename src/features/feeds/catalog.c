#include "features/feeds/catalog.h"
#include "base/array.h"
#include "base/assert.h"
#include "redis/command/database.h"
#include "redis/encoding/stream_rows.h"

#define FORMAT_VERSION 1

#define DEFAULT_ENTRIES       1000000
#define DEFAULT_BYTES         (1ull << 30)
#define DEFAULT_VALUE_BYTES   4096
#define DEFAULT_BACKLOG_BYTES (64u << 20)
#define VALUE_BYTES_MAX       (1u << 20)
#define BACKLOG_BYTES_MIN     4096
#define BACKLOG_BYTES_MAX     (1u << 30)

/* ---- encoding ---- */

static void feed_encode(const struct feed *f, struct buf *out)
{
    buf_varint(out, f->id);
    buf_varint(out, (uint64_t)f->created_ms);
    buf_u8(out, f->state);
    buf_u8(out, (uint8_t)(f->snapshot | f->commands << 1 | f->stream_ends << 2));
    buf_blob(out, f->name);
    buf_blob(out, f->pattern);
    buf_u64(out, f->databases);
    buf_varint(out, f->max_entries);
    buf_varint(out, f->max_bytes);
    buf_varint(out, f->value_bytes_max);
    buf_varint(out, f->backlog_bytes_max);
    buf_u8(out, f->scan.db);
    buf_varint(out, f->scan.cursor);
    buf_u64(out, f->scan.used_dbs);
    buf_varint(out, (uint64_t)f->scan.newest_ms);
}

static void feed_decode(struct reader *r, struct feed *f)
{
    f->id = reader_varint(r);
    f->created_ms = (int64_t)reader_bounded(r, INT64_MAX);
    f->state = (uint8_t)reader_bounded(r, FEED_DROPPING);
    uint64_t flags = reader_bounded(r, 7);
    f->snapshot = flags & 1;
    f->commands = flags & 2;
    f->stream_ends = flags & 4;
    f->name = reader_blob(r);
    f->pattern = reader_blob(r);
    f->databases = reader_u64(r);
    f->max_entries = reader_varint(r);
    f->max_bytes = reader_varint(r);
    f->value_bytes_max = reader_bounded(r, VALUE_BYTES_MAX);
    f->backlog_bytes_max = reader_bounded(r, BACKLOG_BYTES_MAX);
    f->scan.db = (uint8_t)reader_bounded(r, KEYS_DATABASES);
    f->scan.cursor = reader_varint(r);
    f->scan.used_dbs = reader_u64(r);
    f->scan.newest_ms = (int64_t)reader_bounded(r, INT64_MAX);
    r->bad |= !f->id || f->name.size > FEED_NAME_MAX || f->pattern.size > FEED_PATTERN_MAX;
}

void feed_catalog_encode(const struct feed_catalog *c, struct buf *out)
{
    buf_u8(out, FORMAT_VERSION);
    buf_varint(out, c->version);
    buf_u8(out, c->settled);
    buf_u8(out, (uint8_t)c->count);
    for (uint32_t i = 0; i < c->count; i++) feed_encode(&c->feed[i], out);
}

bool feed_catalog_decode(struct bytes in, struct feed_catalog *c)
{
    struct reader r = reader_of(in);
    if (reader_u8(&r) != FORMAT_VERSION) return false;
    c->version = reader_varint(&r);
    c->settled = reader_bounded(&r, 1);
    c->count = (uint32_t)reader_bounded(&r, FEEDS_MAX);
    for (uint32_t i = 0; i < c->count && !r.bad; i++) feed_decode(&r, &c->feed[i]);
    return !r.bad && !reader_remaining(&r);
}

/* ---- rows ---- */

static bool get_in_slot(struct view *v, uint16_t slot, struct feed_catalog *c)
{
    SCOPED_BUF key = {0};
    struct bytes value;
    *c = (struct feed_catalog){.settled = true};
    keys_kind(&key, slot, KEYS_FEED_CATALOG);
    enum view_result found = view_get(v, buf_bytes(&key), &value);
    bool valid = found != VIEW_FOUND || feed_catalog_decode(value, c);
    ASSERT(valid); /* the storage engine verifies checksums */
    return found != VIEW_MISS;
}

bool feed_catalog_get(struct view *v, struct feed_catalog *c)
{
    return get_in_slot(v, v->slot_lo, c);
}

void feed_catalog_put(struct view *v, uint16_t slot, const struct feed_catalog *c)
{
    struct buf key = {0}, value = {0};
    keys_kind(&key, slot, KEYS_FEED_CATALOG);
    feed_catalog_encode(c, &value);
    view_put(v, buf_bytes(&key), buf_bytes(&value));
    buf_deinit(&key);
    buf_deinit(&value);
}

void feed_catalog_copy(struct view *v, uint16_t slot)
{
    struct feed_catalog own, there;
    if (!feed_catalog_get(v, &own) || !own.version || !get_in_slot(v, slot, &there)) return;
    if (there.version != own.version) feed_catalog_put(v, slot, &own);
}

struct feed *feed_catalog_find(struct feed_catalog *c, uint64_t id)
{
    for (uint32_t i = 0; i < c->count; i++)
        if (c->feed[i].id == id) return &c->feed[i];
    return NULL;
}

struct feed *feed_catalog_find_name(struct feed_catalog *c, struct bytes name)
{
    for (uint32_t i = 0; i < c->count; i++)
        if (bytes_equal(c->feed[i].name, name)) return &c->feed[i];
    return NULL;
}

/* ---- the arguments of FEED CREATE ---- */

static bool name_is_valid(struct bytes name)
{
    for (size_t i = 0; i < name.size; i++) {
        uint8_t c = bytes_lower(name.data[i]);
        bool alphanumeric = (c >= 'a' && c <= 'z') || (c >= '0' && c <= '9');
        if (!alphanumeric && c != '_' && c != '.' && c != '-') return false;
    }
    return name.size && name.size <= FEED_NAME_MAX;
}

static bool parse_limit(struct bytes option, struct bytes value, struct feed *f, struct reply *out)
{
    const struct {
        const char *name;
        uint64_t *field;
        int64_t min, max;
    } limits[] = {{"MAXLEN", &f->max_entries, 1, INT64_MAX},
                  {"MAXBYTES", &f->max_bytes, 1, INT64_MAX},
                  {"MAXVALUE", &f->value_bytes_max, 0, VALUE_BYTES_MAX},
                  {"BACKLOG", &f->backlog_bytes_max, BACKLOG_BYTES_MIN, BACKLOG_BYTES_MAX}};
    for (size_t i = 0; i < COUNT_OF(limits); i++) {
        int64_t n;
        if (bytes_compare_nocase(option, bytes_str(limits[i].name)) != 0) continue;
        if (bytes_to_i64(value, &n) && n >= limits[i].min && n <= limits[i].max) {
            *limits[i].field = (uint64_t)n;
            return true;
        }
        reply_errorf(out, "ERR %s must be an integer from %lld to %lld", limits[i].name,
                     (long long)limits[i].min, (long long)limits[i].max);
        return false;
    }
    reply_error(out, ERR_SYNTAX);
    return false;
}

bool feed_parse(const struct cmd_args *a, uint32_t at, uint8_t databases, struct feed *f,
                struct reply *out)
{
    if (a->count < at + 3 || !bytes_equal_nocase(a->v[at + 1], "match")) {
        reply_error(out, ERR_SYNTAX);
        return false;
    }
    *f = (struct feed){.name = a->v[at],
                       .pattern = a->v[at + 2],
                       .databases = UINT64_MAX,
                       .max_entries = DEFAULT_ENTRIES,
                       .max_bytes = DEFAULT_BYTES,
                       .value_bytes_max = DEFAULT_VALUE_BYTES,
                       .backlog_bytes_max = DEFAULT_BACKLOG_BYTES};
    if (!name_is_valid(f->name)) {
        reply_error(out, "ERR invalid feed name; use 1 to 64 letters, digits, '_', '.' "
                         "and '-'");
        return false;
    }
    if (f->pattern.size > FEED_PATTERN_MAX) {
        reply_failf(out, FAILURE_LIMIT, "the pattern is too long; use at most 256 bytes");
        return false;
    }
    for (uint32_t i = at + 3; i < a->count; i++) {
        struct bytes option = a->v[i];
        uint8_t db;
        if (bytes_equal_nocase(option, "snapshot")) {
            f->snapshot = true;
        } else if (bytes_equal_nocase(option, "commands")) {
            f->commands = true;
        } else if (bytes_equal_nocase(option, "streamends")) {
            f->stream_ends = true;
        } else if (++i == a->count) {
            reply_error(out, ERR_SYNTAX);
            return false;
        } else if (bytes_equal_nocase(option, "db")) {
            if (f->databases != UINT64_MAX) {
                reply_error(out, "ERR DB was given twice; omit it to cover all databases, "
                                 "or create one feed for each");
                return false;
            }
            if (!database_parse(a->v[i], databases, &db, out)) return false;
            f->databases = 1ull << db;
        } else if (!parse_limit(option, a->v[i], f, out)) {
            return false;
        }
    }
    if (f->stream_ends && (f->snapshot || f->commands)) {
        reply_error(out, "ERR STREAMENDS excludes SNAPSHOT and COMMANDS; create a second feed");
        return false;
    }
    f->scan.db = f->snapshot ? (uint8_t)__builtin_ctzll(f->databases) : KEYS_DATABASES;
    return true;
}

bool feed_has_same_options(const struct feed *a, const struct feed *b)
{
    return bytes_equal(a->pattern, b->pattern) && a->snapshot == b->snapshot &&
           a->commands == b->commands && a->stream_ends == b->stream_ends &&
           a->databases == b->databases && a->max_entries == b->max_entries &&
           a->max_bytes == b->max_bytes && a->value_bytes_max == b->value_bytes_max &&
           a->backlog_bytes_max == b->backlog_bytes_max;
}

void feed_stream_key(struct buf *out, struct bytes name)
{
    buf_clear(out);
    buf_append_bytes(out, BYTES(STREAM_FEED_PREFIX));
    buf_append_bytes(out, name);
}
