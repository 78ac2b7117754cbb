#include "features/feeds/redo.h"

#include "base/array.h"
#include "redis/encoding/fields.h"
#include "redis/encoding/stream_rows.h"
#include "redis/encoding/string_value.h"
#include "redis/encoding/zset.h"
#include "redis/types/expiry_time.h"
#include "redis/types/value_type.h"

#define JOINED_MAX       256 /* commands; a script can pass only about 8,000 arguments */
#define JOINED_BYTES_MAX (64u << 10)

struct part {
    const struct redo_source *source;
    struct buf *out;
    size_t bytes_max;
    uint64_t next;
    uint64_t last_position; /* of a hash field, plus 1 */
    bool fields_expire;
};

static int64_t unix_ms(const struct redo_source *s, int64_t stored_ms)
{
    return expiry_time_to_unix_at(s->now_ms, s->wall_ms, stored_ms);
}

void redo_put_expiry(const struct redo_source *s, struct buf *out)
{
    if (s->object->expire_ms < 0) return redo_begin(out, "PERSIST", 0);
    REDO(out, "PEXPIREAT", REDO_NUMBER(unix_ms(s, s->object->expire_ms)));
}

/* ---- hashes ---- */

static void put_field(const struct part *p, struct bytes name, struct bytes value)
{
    const struct redo_source *s = p->source;
    int64_t ms;
    REDO(p->out, "HSET", name, value);
    if (!p->fields_expire) return;
    SCOPED_BUF copy = buf_copy(name);
    if (fields_expiry(s->view, s->object, buf_bytes(&copy), &ms) == VIEW_FOUND && ms >= 0)
        REDO(p->out, "HPEXPIREAT", REDO_NUMBER(unix_ms(s, ms)), BYTES("FIELDS"), BYTES("1"),
             buf_bytes(&copy));
}

/* Fields with the same scan position must be in the same part. */
static bool visit_field(void *ctx, struct bytes name, struct bytes value)
{
    struct part *p = ctx;
    const struct object *o = p->source->object;
    uint64_t position = fields_scan_position(o, name);
    if (p->out->size >= p->bytes_max && p->last_position && position >= p->last_position)
        return p->next = position, false;
    p->last_position = position + 1;
    put_field(p, name, value);
    return true;
}

void redo_put_fields(const struct redo_source *s, struct bytes names, size_t bytes_max,
                     struct buf *out)
{
    struct part p = {s, out, .fields_expire = fields_may_expire(s->view, s->object)};
    for (struct reader r = reader_of(names);
         reader_remaining(&r) && !r.bad && !s->view->missed && out->size <= bytes_max;) {
        struct bytes name = reader_blob(&r), value;
        if (fields_get(s->view, s->object, name, &value) == VIEW_FOUND)
            put_field(&p, name, value);
        else
            redo_add(out, "HDEL", 1, &name);
    }
}

/* ---- other collections ---- */

static bool visit_element(void *ctx, const struct counted_map_cursor *at)
{
    struct part *p = ctx;
    uint8_t type = p->source->object->type;
    if (type == OBJECT_LIST) REDO(p->out, "RPUSH", at->value);
    if (type == OBJECT_SET) REDO(p->out, "SADD", collection_member(at->key));
    if (type == OBJECT_ZSET)
        REDO(p->out, "ZADD", REDO_SCORE(zset_at(at).score), zset_at(at).member);
    if (type == OBJECT_STREAM) stream_redo_entry(p->out, stream_entry_id(at), at->value);
    uint64_t count = p->source->object->count - value_type_of(type)->keeps_empty;
    if (p->out->size < p->bytes_max || at->rank + 1 == count) return true;
    return p->next = at->rank + 1, false;
}

/* A set that has only integers sorts them. A temporary other member prevents that. */
static void put_compact_set(const struct redo_source *s, struct buf *out)
{
    struct compact_list l;
    int64_t number;
    compact_list_set(s->view, s->object, &l);
    for (uint32_t rank = 0; rank < l.count; rank++) {
        struct bytes member = compact_member_at(&l, rank);
        bool needs_string = !rank && compact_at(&l, 0)->value.size && bytes_to_i64(member, &number);
        if (needs_string) REDO(out, "SADD", BYTES(""));
        REDO(out, "SADD", member);
        if (needs_string) REDO(out, "SREM", BYTES(""));
    }
}

/* ---- streams ---- */

/* An empty stream accepts any last id. */
static void put_empty_stream(struct buf *out)
{
    REDO(out, "XTRIM", BYTES("MAXLEN"), BYTES("0"));
    REDO(out, "XSETID", BYTES("0-0"));
}

/* Redis lets only an existing entry become pending, but a pending entry may have been deleted. So
 * each gets a placeholder, before the stream has its real entries. */
static void put_group(struct stream *s, const struct stream_group *g, struct buf *out)
{
    struct stream_consumer c;
    struct stream_pending p;
    struct counted_map_cursor at = {0};
    REDO(out, "XGROUP CREATE", g->name, BYTES("0"));
    struct stream_span all = stream_consumers(s, g);
    for (uint64_t i = 0; i < all.count && stream_consumer_at(s, all.rank + i, &c); i++)
        REDO(out, "XGROUP CREATECONSUMER", g->name, c.name);
    all = stream_pending(s, g->number, (struct stream_id){0}, STREAM_ID_MAX);
    for (uint64_t i = 0; i < all.count && stream_pending_walk(s, all.rank + i, &at, &p); i++) {
        REDO(out, "XADD", REDO_STREAM_ID(p.id), BYTES(""), BYTES(""));
        stream_redo_pending(out, s, g, &p);
    }
    if (all.count) put_empty_stream(out);
}

/* A token needs a placeholder too. */
static void put_token(void *out, const struct stream_token *t, struct stream_id id)
{
    REDO(out, "XADD", REDO_STREAM_ID(id), BYTES(""), BYTES(""));
    stream_redo_token(out, t, id);
    put_empty_stream(out);
}

static void put_stream_start(struct stream *s, const struct redo_source *source, struct buf *out)
{
    struct stream_group g;
    struct stream_span groups = stream_groups(s);
    redo_add(out, "XADD", 3, (struct bytes[]){BYTES("0-1"), BYTES(""), BYTES("")});
    put_empty_stream(out);
    for (uint64_t i = 0; i < groups.count && stream_group_at(s, groups.rank + i, &g); i++)
        put_group(s, &g, out);
    if (s->idmp_duration_s != STREAM_IDMP_DEFAULT || s->idmp_max_size != STREAM_IDMP_DEFAULT)
        stream_redo_idmp_limits(out, s);
    source->view->now_ms = source->now_ms; /* leaves out expired tokens */
    stream_idmp_each(s, put_token, out);
    source->view->now_ms = 0;
}

static void put_stream(struct part *p, uint64_t from)
{
    struct stream s;
    struct stream_group g;
    stream_open(p->source->view, p->source->object, &s);
    struct stream_span groups = stream_groups(&s);
    if (!from) put_stream_start(&s, p->source, p->out);
    collection_each(p->source->view, p->source->object, from, visit_element, p);
    if (!p->next) {
        stream_redo_counters(p->out, &s);
        /* This must follow the counters (tests/assumptions/redis-entriesread-is-lowered.sh). */
        for (uint64_t i = 0; i < groups.count && stream_group_at(&s, groups.rank + i, &g); i++)
            stream_redo_group(p->out, "XGROUP SETID", &g);
    }
    stream_end(&s);
}

/* ---- whole values ---- */

static void put_string(struct part *p, uint64_t from)
{
    const struct object *o = p->source->object;
    size_t left = from < string_value_size(o) ? string_value_size(o) - from : 0;
    size_t size = left > p->bytes_max && p->bytes_max ? p->bytes_max : left;
    redo_begin(p->out, from ? "APPEND" : "SET", 1);
    buf_varint(p->out, size);
    if (size) (void)string_value_read(p->source->view, o, from, size, p->out);
    if (size < left) p->next = from + size;
}

static void put_document(struct part *p)
{
    redo_begin(p->out, "JSON.SET", 2);
    buf_blob(p->out, BYTES("$"));
    json_document_type.put_items(p->source->view, p->source->object,
                                 &(struct value_items){p->out, SIZE_MAX});
}

_Static_assert(OBJECT_BLOOM == 8, "redo_put_value must handle each type");

uint64_t redo_put_value(const struct redo_source *s, uint64_t from, size_t bytes_max,
                        struct buf *out)
{
    const struct object *o = s->object;
    struct part p = {s, out, bytes_max, .fields_expire = fields_may_expire(s->view, o)};
    if (!from && o->type != OBJECT_STRING) redo_begin(out, "DEL", 0);
    if (o->type == OBJECT_NONE) return 0;
    if (o->type == OBJECT_STRING)
        put_string(&p, from);
    else if (o->type == OBJECT_JSON)
        put_document(&p);
    else if (o->type == OBJECT_HASH)
        (void)fields_each(s->view, o, from, visit_field, &p);
    else if (o->type == OBJECT_SET && !from && compact_fits(o))
        put_compact_set(s, out);
    else if (o->type == OBJECT_STREAM)
        put_stream(&p, from);
    else if (object_type_is_extension(o->type))
        p.next = value_type_of(o->type)->put_commands(s->view, o, from, bytes_max, out);
    else
        collection_each(s->view, o, from, visit_element, &p);
    if (!p.next && o->expire_ms >= 0) redo_put_expiry(s, out);
    return p.next;
}

/* ---- encoding ---- */

static bool is_variadic(struct bytes name)
{
    static const char *const names[] = {"RPUSH", "LPUSH", "SADD", "SREM", "ZADD",
                                        "ZREM",  "HSET",  "HDEL", "XDEL"};
    for (size_t i = 0; i < COUNT_OF(names); i++)
        if (bytes_equal(name, bytes_str(names[i]))) return true;
    return false;
}

/* Skips the next command, and returns the number of its arguments. */
static uint64_t skip_command(struct reader *log)
{
    (void)reader_blob(log);
    uint64_t count = reader_varint(log);
    for (uint64_t i = 0; i < count && !log->bad; i++) (void)reader_blob(log);
    return count;
}

static void encode_command(struct reader *log, struct bytes key, struct reply *out)
{
    struct reader end = *log, next = *log;
    struct bytes name = reader_blob(&next);
    uint64_t count = skip_command(&end);
    for (int joined = is_variadic(name) ? 1 : JOINED_MAX; joined < JOINED_MAX; joined++) {
        next = end;
        if (!reader_remaining(&end) || (size_t)(end.at - log->at) > JOINED_BYTES_MAX ||
            !bytes_equal(reader_blob(&next), name))
            break;
        count += skip_command(&end);
    }
    const uint8_t *space = name.size ? memchr(name.data, ' ', name.size) : NULL;
    size_t first = space ? (size_t)(space - name.data) : name.size;
    reply_array(out, count + (space ? 3 : 2));
    reply_bulk(out, bytes_of(name.data, first));
    if (space) reply_bulk(out, bytes_of(space + 1, name.size - first - 1));
    reply_bulk(out, key);
    while (log->at < end.at && !log->bad) {
        (void)reader_blob(log);
        for (uint64_t n = reader_varint(log); n && !log->bad; n--)
            reply_bulk(out, reader_blob(log));
    }
}

void redo_encode(struct reader *log, struct bytes key, size_t bytes_max, struct buf *out)
{
    while (reader_remaining(log) && !log->bad && out->size < bytes_max)
        encode_command(log, key, &(struct reply){out, 2});
}
