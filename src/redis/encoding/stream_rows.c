/* A stream's metadata and entries, and the commands that repeat its changes in a redo log
 * (stream_rows.h). */
#include "redis/encoding/stream_rows_internal.h"
#include "base/assert.h"
#include "base/hash.h"

#include <inttypes.h>
#include <stdio.h>

#define ORIGIN_MIN (1ull << 34) /* All origins have varints of five bytes. */

/* ---- stream metadata ---- */

void stream_open(struct view *v, const struct object *o, struct stream *s)
{
    struct counted_map_cursor p;
    *s = (struct stream){.idmp_duration_s = STREAM_IDMP_DEFAULT,
                         .idmp_max_size = STREAM_IDMP_DEFAULT};
    if (o->type == OBJECT_NONE)
        collection_new(v, o, OBJECT_STREAM, &s->c);
    else
        collection_open(v, o, &s->c);
    s->exists = s->c.map[1].count && counted_map_at(&s->c.map[1], 0, &p);
    if (!s->exists) return;
    struct reader r = reader_of(p.value);
    s->last = get_id(&r);
    s->max_deleted = get_id(&r);
    s->added = reader_varint(&r);
    s->last_number = reader_varint(&r);
    s->idmp_duration_s = reader_varint(&r);
    s->idmp_max_size = reader_varint(&r);
    if (reader_remaining(&r)) {
        s->idmp_added = reader_varint(&r);
        s->idmp_duplicates = reader_varint(&r);
    }
    if (reader_remaining(&r)) s->origin = reader_varint(&r);
    ASSERT(!r.bad);
}

bool stream_get(struct view *v, struct bytes key, struct stream *s, struct reply *out)
{
    struct object o;
    if (stream_key_is_feed(key)) {
        reply_error(out, "ERR keys that start with " STREAM_FEED_PREFIX " name change feeds, whose "
                         "entries clients cannot add or delete; use FEED DROP to delete a feed");
        return false;
    }
    if (object_get_typed(v, key, OBJECT_STREAM, &o, out) == OBJECT_MISSED) return false;
    stream_open(v, &o, s);
    return true;
}

/* XADD maintains the counters by itself. */
static void redo_metadata(struct stream *s, struct bytes old)
{
    struct reader r = reader_of(old);
    struct stream_id last = get_id(&r), max_deleted = get_id(&r);
    if (reader_varint(&r) + s->appended != s->added ||
        stream_id_compare(max_deleted, s->max_deleted) ||
        (!s->appended && stream_id_compare(last, s->last)))
        stream_redo_counters(s->c.redo, s);
    (void)reader_varint(&r);
    uint64_t duration_s = reader_varint(&r);
    if (duration_s != s->idmp_duration_s || reader_varint(&r) != s->idmp_max_size)
        stream_redo_idmp_limits(s->c.redo, s);
}

static void put_metadata(struct stream *s)
{
    struct counted_map *e = &s->c.map[1];
    struct counted_map_cursor p;
    struct view *v = s->c.rows.view;
    bool is_new = !counted_map_find(e, (struct bytes){0}, &p);
    if (is_new && !s->c.o.hidden)
        s->origin = ORIGIN_MIN + hash_mix(prng_u64(&v->random) + (uint64_t)v->now_ms) % ORIGIN_MIN;
    buf_clear(&s->value);
    put_id(&s->value, s->last);
    put_id(&s->value, s->max_deleted);
    buf_varint(&s->value, s->added);
    buf_varint(&s->value, s->last_number);
    buf_varint(&s->value, s->idmp_duration_s);
    buf_varint(&s->value, s->idmp_max_size);
    if (s->idmp_added || s->idmp_duplicates || s->origin) {
        buf_varint(&s->value, s->idmp_added);
        buf_varint(&s->value, s->idmp_duplicates);
    }
    if (s->origin) buf_varint(&s->value, s->origin);
    if (is_new) {
        (void)counted_map_insert(e, &p, (struct bytes){0}, buf_bytes(&s->value));
    } else if (!bytes_equal(p.value, buf_bytes(&s->value))) {
        if (s->c.redo) redo_metadata(s, p.value);
        (void)counted_map_replace(e, &p, buf_bytes(&s->value));
    }
}

void stream_end(struct stream *s)
{
    if (s->exists) put_metadata(s);
    collection_end(&s->c);
    buf_deinit(&s->key);
    buf_deinit(&s->value);
}

/* ---- entries ---- */

struct id_key {
    uint8_t data[16];
};

static struct bytes id_key(struct stream_id id, struct id_key *scratch)
{
    for (int i = 0; i < 8; i++) {
        scratch->data[i] = (uint8_t)(id.ms >> (56 - 8 * i));
        scratch->data[8 + i] = (uint8_t)(id.seq >> (56 - 8 * i));
    }
    return bytes_of(scratch->data, sizeof scratch->data);
}

struct stream_id stream_entry_id(const struct counted_map_cursor *p)
{
    struct stream_id id = {0};
    ASSERT(p->key.size == sizeof(struct id_key));
    for (int i = 0; i < 8; i++) {
        id.ms = id.ms << 8 | p->key.data[i];
        id.seq = id.seq << 8 | p->key.data[8 + i];
    }
    return id;
}

/* Returns the number of entries with an id below `id`. */
static uint64_t rank_of(struct stream *s, struct stream_id id)
{
    struct id_key scratch;
    struct counted_map_cursor p;
    (void)counted_map_seek(&s->c.map[0], id_key(id, &scratch), &p);
    return p.rank;
}

struct stream_span stream_between(struct stream *s, struct stream_id from, struct stream_id to)
{
    if (stream_id_compare(from, to) > 0) return (struct stream_span){0};
    struct stream_span span = {.rank = rank_of(s, from)};
    uint64_t end = stream_id_increment(&to) ? rank_of(s, to) : stream_length(s);
    if (!s->c.rows.view->missed) span.count = end - span.rank;
    return span;
}

bool stream_entry_at(struct stream *s, uint64_t rank, struct counted_map_cursor *p)
{
    return counted_map_at(&s->c.map[0], rank, p);
}

bool stream_find(struct stream *s, struct stream_id id, struct counted_map_cursor *p)
{
    struct id_key scratch;
    return counted_map_find(&s->c.map[0], id_key(id, &scratch), p);
}

void stream_append(struct stream *s, struct stream_id id, struct bytes fields)
{
    struct id_key scratch;
    struct counted_map_cursor p;
    ASSERT(stream_id_compare(id, s->last) > 0);
    (void)stream_entry_at(s, stream_length(s), &p);
    (void)counted_map_insert(&s->c.map[0], &p, id_key(id, &scratch), fields);
    s->last = id;
    s->added++;
    s->appended++;
    stream_redo_entry(s->c.redo, id, fields);
    s->exists = true;
}

void stream_remove(struct stream *s, uint64_t rank, uint64_t count)
{
    struct counted_map_cursor p;
    if (!count || (!rank && stream_rebuild_without(s, count)) || s->c.rows.view->missed) return;
    if (!rank) REDO(s->c.redo, "XTRIM", BYTES("MAXLEN"), REDO_NUMBER(stream_length(s) - count));
    for (uint64_t i = 0; rank && s->c.redo && i < count && stream_entry_at(s, rank + i, &p); i++)
        REDO(s->c.redo, "XDEL", REDO_STREAM_ID(stream_entry_id(&p)));
    (void)counted_map_remove(&s->c.map[0], rank, count);
}

void stream_reply_fields(const struct counted_map_cursor *p, struct reply *out)
{
    uint64_t count = 0;
    struct reader r = reader_of(p->value);
    for (; reader_remaining(&r); count++) (void)reader_blob(&r);
    reply_array(out, count);
    for (r = reader_of(p->value); count; count--) reply_bulk(out, reader_blob(&r));
}

void stream_reply_entry(const struct counted_map_cursor *p, struct reply *out)
{
    reply_array(out, 2);
    stream_reply_id(stream_entry_id(p), out);
    stream_reply_fields(p, out);
}

void stream_reply_span(struct stream *s, struct stream_span span, bool reverse, struct reply *out)
{
    struct counted_map *e = &s->c.map[0];
    struct counted_map_cursor p;
    reply_array(out, span.count);
    bool more =
        span.count && counted_map_at(e, reverse ? span.rank + span.count - 1 : span.rank, &p);
    for (uint64_t n = span.count; more;
         more = reverse ? counted_map_prev(e, &p) : counted_map_next(e, &p)) {
        stream_reply_entry(&p, out);
        if (--n == 0) break;
    }
    counted_map_read_ahead(e, span.rank, span.count);
}

/* ---- commands for a redo log ---- */

struct bytes stream_id_format(char text[STREAM_ID_TEXT_MAX], struct stream_id id)
{
    int size = snprintf(text, STREAM_ID_TEXT_MAX, "%" PRIu64 "-%" PRIu64, id.ms, id.seq);
    return bytes_of(text, (size_t)size);
}

void stream_redo_entry(struct buf *log, struct stream_id id, struct bytes fields)
{
    size_t count = 1;
    if (!log) return;
    for (struct reader r = reader_of(fields); reader_remaining(&r); count++) (void)reader_blob(&r);
    redo_begin(log, "XADD", count);
    buf_blob(log, REDO_STREAM_ID(id));
    buf_append_bytes(log, fields);
}

void stream_redo_counters(struct buf *log, const struct stream *s)
{
    REDO(log, "XSETID", REDO_STREAM_ID(s->last), BYTES("ENTRIESADDED"), REDO_NUMBER(s->added),
         BYTES("MAXDELETEDID"), REDO_STREAM_ID(s->max_deleted));
}

void stream_redo_group(struct buf *log, const char *command, const struct stream_group *g)
{
    REDO(log, command, g->name, REDO_STREAM_ID(g->last), BYTES("ENTRIESREAD"),
         REDO_NUMBER(g->entries_read));
}

void stream_redo_pending(struct buf *log, struct stream *s, const struct stream_group *g,
                         const struct stream_pending *p)
{
    struct stream_consumer c;
    if (!p->consumer)
        REDO(log, "XNACK", g->name, BYTES("FAIL"), BYTES("IDS"), BYTES("1"), REDO_STREAM_ID(p->id),
             BYTES("RETRYCOUNT"), REDO_NUMBER(p->delivery_count), BYTES("FORCE"));
    else if (log && stream_consumer_by_number(s, p->consumer, &c))
        REDO(log, "XCLAIM", g->name, c.name, BYTES("0"), REDO_STREAM_ID(p->id), BYTES("TIME"),
             REDO_NUMBER(p->delivered_ms), BYTES("RETRYCOUNT"), REDO_NUMBER(p->delivery_count),
             BYTES("FORCE"), BYTES("JUSTID"));
}

void stream_redo_token(struct buf *log, const struct stream_token *t, struct stream_id id)
{
    REDO(log, "XIDMPRECORD", t->producer, t->token, REDO_STREAM_ID(id));
}

void stream_redo_idmp_limits(struct buf *log, const struct stream *s)
{
    REDO(log, "XCFGSET", BYTES("IDMP-DURATION"), REDO_NUMBER(s->idmp_duration_s),
         BYTES("IDMP-MAXSIZE"), REDO_NUMBER(s->idmp_max_size));
}
