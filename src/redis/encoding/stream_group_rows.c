/* A stream's second map: consumer groups, consumers, pending entries and the tokens of producers
 * (stream_rows.h). */
#include "redis/encoding/stream_rows_internal.h"
#include "base/array.h"
#include "base/assert.h"
#include "base/mem.h"

#include <inttypes.h>
#include <stdlib.h>

/* ---- map 2: keys and access ---- */

enum kind {
    CONSUMER = 'c',
    GROUP = 'g',
    TOKEN = 'i',
    NUMBER = 'n',
    TOKEN_BY_ID = 'o',
    PENDING = 'p',
    TIMED = 't'
};

/* Writes a length byte and then the big-endian bytes, so that byte order equals numeric order. */
static void put_number(struct buf *out, uint64_t n)
{
    uint8_t size = 0;
    while (size < 8 && n >> 8 * size) size++;
    buf_u8(out, size);
    while (size) buf_u8(out, (uint8_t)(n >> 8 * --size));
}

static uint64_t get_number(struct reader *r)
{
    uint64_t n = 0;
    for (uint8_t size = reader_u8(r); size; size--) n = n << 8 | reader_u8(r);
    return n;
}

/* Starts a new key in s->key. A number of 0 is omitted. */
static struct buf *key_of(struct stream *s, enum kind kind, uint64_t number)
{
    buf_clear(&s->key);
    buf_u8(&s->key, (uint8_t)kind);
    if (number) put_number(&s->key, number);
    return &s->key;
}

static void key_pending(struct stream *s, uint64_t owner, struct stream_id id)
{
    struct buf *key = key_of(s, PENDING, owner);
    put_number(key, id.ms);
    put_number(key, id.seq);
}

#define SIGN_BIT (1ull << 63) /* inverted, so that a negative time from a dump sorts first */

static void key_timed(struct stream *s, const struct stream_group *g,
                      const struct stream_pending *p)
{
    struct buf *key = key_of(s, TIMED, g->number);
    buf_u8(key, p->consumer != 0);
    put_number(key, p->consumer ? (uint64_t)p->delivered_ms ^ SIGN_BIT : p->released);
    put_number(key, p->id.ms);
    put_number(key, p->id.seq);
}

static bool is_timed(const struct stream_group *g, struct stream_id id)
{
    return !stream_id_is_zero(g->timed) && stream_id_compare(id, g->timed) <= 0;
}

static bool find(struct stream *s, struct counted_map_cursor *p)
{
    return counted_map_find(&s->c.map[2], buf_bytes(&s->key), p);
}

/* Stores s->value under s->key. */
static void put(struct stream *s)
{
    struct counted_map_cursor p;
    struct bytes value = buf_bytes(&s->value);
    if (!find(s, &p))
        (void)counted_map_insert(&s->c.map[2], &p, buf_bytes(&s->key), value);
    else if (!bytes_equal(p.value, value))
        (void)counted_map_replace(&s->c.map[2], &p, value);
}

static void drop(struct stream *s)
{
    struct counted_map_cursor p;
    if (find(s, &p)) (void)counted_map_remove_at(&s->c.map[2], &p);
}

static uint64_t rank_of_key(struct stream *s)
{
    struct counted_map_cursor p;
    (void)counted_map_seek(&s->c.map[2], buf_bytes(&s->key), &p);
    return p.rank;
}

/* Returns the ranks of all keys with the prefix s->key. Overwrites s->key. */
static struct stream_span prefix_span(struct stream *s)
{
    struct stream_span span = {.rank = rank_of_key(s)};
    uint8_t *last = s->key.data + s->key.size - 1;
    while (++*last == 0) last--; /* stops at the latest at the first byte, which is a letter */
    uint64_t end = rank_of_key(s);
    if (!s->c.rows.view->missed) span.count = end - span.rank;
    return span;
}

static void drop_prefix(struct stream *s)
{
    struct stream_span span = prefix_span(s);
    if (span.count) (void)counted_map_remove(&s->c.map[2], span.rank, span.count);
}

/* Reads the entry at `rank`. The `key` reader starts after the kind byte. */
static bool read_at(struct stream *s, uint64_t rank, struct reader *key, struct bytes *value)
{
    struct counted_map_cursor p;
    if (!counted_map_at(&s->c.map[2], rank, &p)) return false;
    *key = reader_of(p.key);
    (void)reader_u8(key);
    *value = p.value;
    return true;
}

/* ---- groups ---- */

static void read_group(struct bytes value, struct stream_group *g)
{
    struct reader r = reader_of(value);
    g->number = reader_varint(&r);
    g->last = get_id(&r);
    g->entries_read = (int64_t)(reader_varint(&r) - 1);
    g->timed = reader_remaining(&r) ? get_id(&r) : (struct stream_id){0};
    ASSERT(!r.bad && g->number);
}

struct stream_span stream_groups(struct stream *s)
{
    (void)key_of(s, GROUP, 0);
    return prefix_span(s);
}

bool stream_group_at(struct stream *s, uint64_t rank, struct stream_group *g)
{
    struct reader key;
    struct bytes value;
    if (!read_at(s, rank, &key, &value)) return false;
    g->name = bytes_of(key.at, reader_remaining(&key));
    read_group(value, g);
    return true;
}

bool stream_group_find(struct stream *s, struct bytes name, struct stream_group *g)
{
    struct counted_map_cursor p;
    *g = (struct stream_group){.name = name};
    buf_append_bytes(key_of(s, GROUP, 0), name);
    if (!find(s, &p)) return false;
    read_group(p.value, g);
    return true;
}

void stream_group_put(struct stream *s, struct stream_group *g)
{
    stream_redo_group(s->c.redo, g->number ? "XGROUP SETID" : "XGROUP CREATE", g);
    if (!g->number) g->number = ++s->last_number;
    buf_append_bytes(key_of(s, GROUP, 0), g->name);
    buf_clear(&s->value);
    buf_varint(&s->value, g->number);
    put_id(&s->value, g->last);
    buf_varint(&s->value, (uint64_t)g->entries_read + 1);
    if (!stream_id_is_zero(g->timed)) put_id(&s->value, g->timed);
    put(s);
}

void stream_group_drop(struct stream *s, const struct stream_group *g)
{
    struct stream_consumer c;
    REDO(s->c.redo, "XGROUP DESTROY", g->name);
    struct stream_span all = stream_consumers(s, g);
    for (uint64_t i = 0; i < all.count && stream_consumer_at(s, all.rank + i, &c); i++) {
        /* sorts after the consumers, so their ranks stay valid */
        (void)key_of(s, PENDING, c.number);
        drop_prefix(s);
        (void)key_of(s, NUMBER, c.number);
        drop(s);
    }
    (void)key_of(s, PENDING, g->number);
    drop_prefix(s);
    (void)key_of(s, TIMED, g->number);
    drop_prefix(s);
    buf_append_bytes(key_of(s, GROUP, 0), g->name);
    drop(s);
    (void)key_of(s, CONSUMER, g->number);
    drop_prefix(s);
}

/* Returns true if an entry was deleted individually at or after `from`. */
static bool has_gap(const struct stream *s, struct stream_id from)
{
    return stream_length(s) && !stream_id_is_zero(s->max_deleted) &&
           stream_id_compare(s->max_deleted, from) >= 0;
}

/* Returns the id of the first entry, or 0-0 if there is none. */
static struct stream_id first_id(struct stream *s)
{
    struct counted_map_cursor p;
    return stream_entry_at(s, 0, &p) ? stream_entry_id(&p) : (struct stream_id){0};
}

/* Returns the number of entries ever added up to and including `id`, or -1 if that cannot be
 * determined. */
static int64_t count_up_to(struct stream *s, struct stream_id id)
{
    uint64_t length = stream_length(s), removed = s->added - length;
    int last = stream_id_compare(id, s->last);
    if (!s->added) return 0;
    if (!length && last <= 0) return (int64_t)s->added;
    if (!stream_id_is_zero(id) && stream_id_compare(id, s->max_deleted) < 0) return -1;
    if (last == 0) return (int64_t)s->added;
    struct stream_id first = first_id(s);
    if (last > 0 || has_gap(s, first)) return -1;
    int order = stream_id_compare(id, first);
    return order < 0 ? (int64_t)removed : order == 0 ? (int64_t)removed + 1 : -1;
}

void stream_group_advance(struct stream *s, struct stream_group *g,
                          const struct counted_map_cursor *entry)
{
    struct stream_id id = stream_entry_id(entry);
    /* Entries before the first one may have been trimmed unread, and then count as read. */
    if (g->entries_read >= 0 && entry->rank > 0 && !has_gap(s, g->last))
        g->entries_read += g->entries_read < INT64_MAX;
    else if (s->added)
        g->entries_read = count_up_to(s, id);
    g->last = id;
}

bool stream_group_lag(struct stream *s, const struct stream_group *g, int64_t *lag)
{
    struct stream_id first = first_id(s);
    *lag = (int64_t)stream_length(s);
    if (!*lag || (stream_id_compare(g->last, first) < 0 && !has_gap(s, first))) return true;
    int64_t read = g->entries_read;
    if (read < 0 || has_gap(s, g->last)) read = count_up_to(s, g->last);
    *lag = (int64_t)(s->added - (uint64_t)read);
    return read >= 0;
}

/* ---- consumers ---- */

struct stream_span stream_consumers(struct stream *s, const struct stream_group *g)
{
    (void)key_of(s, CONSUMER, g->number);
    return prefix_span(s);
}

bool stream_consumer_by_number(struct stream *s, uint64_t number, struct stream_consumer *c)
{
    struct counted_map_cursor p;
    (void)key_of(s, NUMBER, number);
    if (!find(s, &p)) return false;
    struct reader r = reader_of(p.value);
    c->number = number;
    c->seen_ms = (int64_t)reader_varint(&r);
    c->active_ms = (int64_t)reader_varint(&r);
    c->name = bytes_of(r.at, reader_remaining(&r));
    ASSERT(!r.bad);
    return true;
}

static uint64_t read_number(struct bytes value)
{
    struct reader r = reader_of(value);
    return reader_varint(&r);
}

bool stream_consumer_at(struct stream *s, uint64_t rank, struct stream_consumer *c)
{
    struct reader key;
    struct bytes value;
    return read_at(s, rank, &key, &value) && stream_consumer_by_number(s, read_number(value), c);
}

bool stream_consumer_find(struct stream *s, const struct stream_group *g, struct bytes name,
                          struct stream_consumer *c)
{
    struct counted_map_cursor p;
    *c = (struct stream_consumer){.name = name};
    buf_append_bytes(key_of(s, CONSUMER, g->number), name);
    if (!find(s, &p) || !stream_consumer_by_number(s, read_number(p.value), c)) return false;
    c->name = name; /* the argument outlives the name borrowed from the map */
    return true;
}

void stream_consumer_put(struct stream *s, const struct stream_group *g, struct stream_consumer *c)
{
    /* No command sets a consumer's times, but an empty log would mean an unknown change. */
    REDO(s->c.redo, "XGROUP CREATECONSUMER", g->name, c->name);
    if (!c->number) {
        notify_record(s->c.rows.view, EVENT_CONSUMER, s->c.o.key);
        c->number = ++s->last_number;
        buf_append_bytes(key_of(s, CONSUMER, g->number), c->name);
        buf_clear(&s->value);
        buf_varint(&s->value, c->number);
        put(s);
    }
    (void)key_of(s, NUMBER, c->number);
    buf_clear(&s->value);
    buf_varint(&s->value, (uint64_t)c->seen_ms);
    buf_varint(&s->value, (uint64_t)c->active_ms);
    buf_append_bytes(&s->value, c->name);
    put(s);
}

void stream_consumer_touch(struct stream *s, const struct stream_group *g, struct bytes name,
                           bool active, struct stream_consumer *c)
{
    int64_t now_ms = s->c.rows.view->now_ms;
    bool exists = stream_consumer_find(s, g, name, c);
    /* A restored time may lie in the future. */
    bool recent = c->seen_ms <= now_ms && now_ms - c->seen_ms < STREAM_SEEN_STEP_MS;
    if (exists && !active && recent) return;
    c->seen_ms = now_ms;
    if (active) c->active_ms = now_ms;
    stream_consumer_put(s, g, c);
}

/* Returns the consumer's pending ids in key encoding, as blobs. The caller frees the buffer. */
static struct buf ids_of(struct stream *s, const struct stream_consumer *c)
{
    struct counted_map_cursor p;
    struct buf ids = {0};
    size_t head = key_of(s, PENDING, c->number)->size;
    struct stream_span all = prefix_span(s);
    bool more = all.count && counted_map_at(&s->c.map[2], all.rank, &p);
    for (; more; more = --all.count && counted_map_next(&s->c.map[2], &p))
        buf_blob(&ids, bytes_of(p.key.data + head, p.key.size - head));
    return ids;
}

/* Removes these ids from the group's pending entries. Adjacent entries are removed in one
 * operation. */
static void drop_ids(struct stream *s, const struct stream_group *g, struct bytes ids)
{
    struct counted_map *e = &s->c.map[2];
    struct counted_map_cursor p;
    struct reader r = reader_of(ids);
    struct bytes id = reader_blob(&r);
    while (id.size) {
        buf_append_bytes(key_of(s, PENDING, g->number), id);
        if (!find(s, &p)) return; /* cache miss */
        uint64_t rank = p.rank, count = 0;
        bool more = true;
        while (id.size && more && bytes_equal(p.key, buf_bytes(&s->key))) {
            count++;
            id = reader_remaining(&r) ? reader_blob(&r) : (struct bytes){0};
            buf_append_bytes(key_of(s, PENDING, g->number), id);
            more = counted_map_next(e, &p);
        }
        if (s->c.rows.view->missed || !counted_map_remove(e, rank, count)) return;
    }
}

static void drop_timed_ids(struct stream *s, const struct stream_group *g, struct bytes ids)
{
    struct stream_pending p;
    for (struct reader r = reader_of(ids); reader_remaining(&r);) {
        struct reader key = reader_of(reader_blob(&r));
        struct stream_id id = {.ms = get_number(&key)};
        id.seq = get_number(&key);
        if (!is_timed(g, id) || !stream_pending_find(s, g, id, &p)) return;
        stream_timed_drop(s, g, &p);
    }
}

void stream_consumer_drop(struct stream *s, const struct stream_group *g,
                          const struct stream_consumer *c)
{
    REDO(s->c.redo, "XGROUP DELCONSUMER", g->name, c->name);
    struct buf ids = ids_of(s, c);
    buf_append_bytes(key_of(s, CONSUMER, g->number), c->name);
    drop(s);
    (void)key_of(s, PENDING, c->number);
    drop_prefix(s);
    drop_timed_ids(s, g, buf_bytes(&ids));
    drop_ids(s, g, buf_bytes(&ids));
    (void)key_of(s, NUMBER, c->number);
    drop(s);
    buf_deinit(&ids);
}

/* ---- pending entries ---- */

struct stream_span stream_pending(struct stream *s, uint64_t owner, struct stream_id from,
                                  struct stream_id to)
{
    struct stream_span span = {0};
    if (stream_id_compare(from, to) > 0) return span;
    key_pending(s, owner, to);
    struct stream_span last = prefix_span(s);
    key_pending(s, owner, from);
    span.rank = rank_of_key(s);
    if (!s->c.rows.view->missed) span.count = last.rank + last.count - span.rank;
    return span;
}

static void read_pending(struct bytes value, struct stream_pending *p)
{
    struct reader r = reader_of(value);
    p->consumer = reader_varint(&r);
    uint64_t when = reader_varint(&r);
    p->delivered_ms = p->consumer ? (int64_t)when : 0;
    p->released = p->consumer ? 0 : when;
    p->delivery_count = reader_varint(&r);
    ASSERT(!r.bad);
}

bool stream_pending_walk(struct stream *s, uint64_t rank, struct counted_map_cursor *at,
                         struct stream_pending *p)
{
    struct counted_map *e = &s->c.map[2];
    bool next = at->key.size && at->rank + 1 == rank;
    *p = (struct stream_pending){0};
    if (!(next ? counted_map_next(e, at) : counted_map_at(e, rank, at))) return false;
    struct reader key = reader_of(at->key);
    (void)reader_u8(&key);
    p->consumer = get_number(&key);
    p->id.ms = get_number(&key);
    p->id.seq = get_number(&key);
    if (at->value.size) read_pending(at->value, p);
    return true;
}

bool stream_pending_at(struct stream *s, uint64_t rank, struct stream_pending *p)
{
    struct counted_map_cursor at = {0};
    return stream_pending_walk(s, rank, &at, p);
}

bool stream_pending_find(struct stream *s, const struct stream_group *g, struct stream_id id,
                         struct stream_pending *p)
{
    struct counted_map_cursor place;
    *p = (struct stream_pending){.id = id};
    key_pending(s, g->number, id);
    if (!find(s, &place)) return false;
    read_pending(place.value, p);
    return true;
}

void stream_pending_put(struct stream *s, const struct stream_group *g,
                        const struct stream_pending *p)
{
    struct stream_pending was, stored = *p;
    stream_redo_pending(s->c.redo, s, g, p);
    bool existed = stream_pending_find(s, g, p->id, &was);
    stored.delivered_ms = p->consumer ? p->delivered_ms : 0;
    stored.released = p->consumer ? 0 : ++s->last_number;
    if (existed) stream_timed_drop(s, g, &was);
    if (is_timed(g, p->id)) {
        key_timed(s, g, &stored);
        buf_clear(&s->value);
        put(s);
    }
    if (!existed || was.consumer != p->consumer) {
        if (was.consumer) {
            key_pending(s, was.consumer, p->id);
            drop(s);
        }
        key_pending(s, p->consumer, p->id);
        buf_clear(&s->value);
        if (p->consumer) put(s);
    }
    key_pending(s, g->number, p->id);
    buf_clear(&s->value);
    buf_varint(&s->value, p->consumer);
    buf_varint(&s->value, p->consumer ? (uint64_t)p->delivered_ms : stored.released);
    buf_varint(&s->value, p->delivery_count);
    put(s);
}

void stream_pending_drop(struct stream *s, const struct stream_group *g,
                         const struct stream_pending *p)
{
    REDO(s->c.redo, "XACK", g->name, REDO_STREAM_ID(p->id));
    stream_timed_drop(s, g, p);
    key_pending(s, g->number, p->id);
    drop(s);
    if (!p->consumer) return;
    key_pending(s, p->consumer, p->id);
    drop(s);
}

/* ---- the index of pending entries by time ---- */

int stream_pending_compare(const void *a, const void *b)
{
    const struct stream_pending *x = a, *y = b;
    if (!x->consumer != !y->consumer) return x->consumer ? 1 : -1;
    if (x->released != y->released) return x->released < y->released ? -1 : 1;
    if (x->delivered_ms != y->delivered_ms) return x->delivered_ms < y->delivered_ms ? -1 : 1;
    return stream_id_compare(x->id, y->id);
}

uint64_t stream_timed_rank(struct stream *s, const struct stream_group *g)
{
    (void)key_of(s, TIMED, g->number);
    return rank_of_key(s);
}

/* No other kind of key sorts after TIMED. */
bool stream_timed_at(struct stream *s, const struct stream_group *g, uint64_t rank,
                     struct stream_pending *p)
{
    struct reader key;
    struct bytes value;
    if (s->c.rows.view->missed || !read_at(s, rank, &key, &value) || get_number(&key) != g->number)
        return false;
    *p = (struct stream_pending){.consumer = reader_u8(&key)};
    uint64_t when = get_number(&key);
    p->delivered_ms = p->consumer ? (int64_t)(when ^ SIGN_BIT) : 0;
    p->released = p->consumer ? 0 : when;
    p->id.ms = get_number(&key);
    p->id.seq = get_number(&key);
    return true;
}

struct stream_span stream_untimed(struct stream *s, const struct stream_group *g)
{
    struct stream_id from = g->timed;
    if (!stream_id_is_zero(from) && !stream_id_increment(&from)) return (struct stream_span){0};
    key_pending(s, g->number, from);
    uint64_t rank = rank_of_key(s);
    (void)key_of(s, PENDING, g->number + 1);
    uint64_t end = rank_of_key(s);
    return (struct stream_span){rank, s->c.rows.view->missed ? 0 : end - rank};
}

/* Inserts sorted entries. Most of them belong at the end of the map, where they need no search. */
static void put_all_timed(struct stream *s, const struct stream_group *g,
                          const struct stream_pending *p, uint64_t count)
{
    struct counted_map *e = &s->c.map[2];
    struct counted_map_cursor at;
    bool appends = false;
    for (uint64_t i = 0; i < count && !s->c.rows.view->missed; i++) {
        key_timed(s, g, &p[i]);
        if (!appends && (find(s, &at) || s->c.rows.view->missed)) continue;
        if (!appends && at.rank == e->count) {
            appends = true;
            (void)counted_map_at(e, e->count, &at);
        }
        (void)(appends ? counted_map_append : counted_map_insert)(e, &at, buf_bytes(&s->key),
                                                                  (struct bytes){0});
    }
}

void stream_timed_extend(struct stream *s, struct stream_group *g, uint64_t rank, uint64_t count)
{
    struct view *v = s->c.rows.view;
    struct counted_map_cursor at = {0};
    if (!view_allocates(v, count * sizeof(struct stream_pending))) return;
    struct stream_pending *p = mem_alloc(count * sizeof *p);
    for (uint64_t i = 0; i < count && stream_pending_walk(s, rank + i, &at, &p[i]); i++)
        g->timed = p[i].id;
    if (view_sorts(v, count)) {
        qsort(p, count, sizeof *p, stream_pending_compare);
        put_all_timed(s, g, p, count);
        stream_group_put(s, g);
    }
    mem_free(p);
}

void stream_timed_drop(struct stream *s, const struct stream_group *g,
                       const struct stream_pending *p)
{
    if (!is_timed(g, p->id)) return;
    key_timed(s, g, p);
    drop(s);
}

void stream_timed_clear(struct stream *s)
{
    struct stream_group g;
    SCOPED_BUF name = {0};
    struct stream_span all = stream_groups(s);
    for (uint64_t i = 0; i < all.count && stream_group_at(s, all.rank + i, &g); i++) {
        if (stream_id_is_zero(g.timed)) continue;
        buf_clear(&name);
        buf_append_bytes(&name, g.name);
        g.name = buf_bytes(&name);
        g.timed = (struct stream_id){0};
        stream_group_put(s, &g);
    }
    (void)key_of(s, TIMED, 0);
    drop_prefix(s);
}

/* ---- idempotency tokens ---- */

static struct buf *key_producer(struct stream *s, enum kind kind, struct bytes producer)
{
    buf_blob(key_of(s, kind, 0), producer);
    return &s->key;
}

static bool token_is_expired(const struct stream *s, int64_t since_ms)
{
    return s->c.rows.view->now_ms - since_ms >= (int64_t)s->idmp_duration_s * 1000;
}

bool stream_idmp_find(struct stream *s, const struct stream_token *t, struct stream_id *id)
{
    struct counted_map_cursor p;
    buf_append_bytes(key_producer(s, TOKEN, t->producer), t->token);
    if (!find(s, &p)) return false;
    struct reader r = reader_of(p.value);
    *id = get_id(&r);
    return !token_is_expired(s, (int64_t)reader_varint(&r));
}

/* Evicts the producer's oldest token if it has expired or the producer has at least `max` tokens.
 * Returns true if it evicted one. */
static bool evict_token(struct stream *s, struct bytes producer, uint64_t max)
{
    struct counted_map_cursor p;
    struct reader key;
    struct bytes value;
    (void)key_producer(s, TOKEN_BY_ID, producer);
    struct stream_span all = prefix_span(s);
    if (!all.count || !read_at(s, all.rank, &key, &value)) return false;
    struct reader r = reader_of(value);
    uint64_t since_ms = reader_varint(&r);
    if (!token_is_expired(s, (int64_t)since_ms) && all.count < max) return false;
    buf_append(key_producer(s, TOKEN, producer), r.at, reader_remaining(&r));
    if (!counted_map_remove(&s->c.map[2], all.rank, 1)) return false;
    if (find(s, &p)) { /* the token stays if it has been recorded again since it expired */
        r = reader_of(p.value);
        (void)get_id(&r);
        if (reader_varint(&r) == since_ms) drop(s);
    }
    return !s->c.rows.view->missed;
}

static void put_token(struct stream *s, const struct stream_token *t, struct stream_id id,
                      uint64_t since_ms)
{
    stream_redo_token(s->c.redo, t, id);
    buf_append_bytes(key_producer(s, TOKEN, t->producer), t->token);
    buf_clear(&s->value);
    put_id(&s->value, id);
    buf_varint(&s->value, since_ms);
    put(s);
    (void)key_producer(s, TOKEN_BY_ID, t->producer);
    put_number(&s->key, id.ms);
    put_number(&s->key, id.seq);
    if (find(s, &(struct counted_map_cursor){0})) put_number(&s->key, ++s->last_number);
    buf_clear(&s->value);
    buf_varint(&s->value, since_ms);
    buf_append_bytes(&s->value, t->token);
    put(s);
}

struct stream_idmp_counts stream_idmp_count(struct stream *s)
{
    struct stream_idmp_counts n = {0};
    struct counted_map_cursor p;
    struct bytes previous = {0};
    (void)key_of(s, TOKEN_BY_ID, 0);
    struct stream_span all = prefix_span(s);
    bool more = all.count && counted_map_at(&s->c.map[2], all.rank, &p);
    for (; more; more = --all.count && counted_map_next(&s->c.map[2], &p)) {
        struct reader key = reader_of(p.key);
        if (token_is_expired(s, (int64_t)read_number(p.value))) continue;
        (void)reader_u8(&key);
        struct bytes producer = reader_blob(&key);
        n.producers += !bytes_equal(producer, previous);
        n.tokens++;
        previous = producer;
    }
    return n;
}

/* Evicts expired tokens of a random producer, because some producers never add another entry. */
static void evict_abandoned_tokens(struct stream *s)
{
    struct reader key;
    struct bytes value;
    SCOPED_BUF producer = {0};
    (void)key_of(s, TOKEN_BY_ID, 0);
    struct stream_span all = prefix_span(s);
    if (!all.count ||
        !read_at(s, all.rank + prng_below(&s->c.rows.view->random, all.count), &key, &value))
        return;
    buf_append_bytes(&producer, reader_blob(&key));
    (void)evict_token(s, buf_bytes(&producer), UINT64_MAX);
}

void stream_idmp_put(struct stream *s, const struct stream_token *t, struct stream_id id)
{
    while (evict_token(s, t->producer, s->idmp_max_size)) {
    }
    put_token(s, t, id, (uint64_t)s->c.rows.view->now_ms);
    s->idmp_added++;
    evict_abandoned_tokens(s);
}

void stream_idmp_restore(struct stream *s, const struct stream_token *t, struct stream_id id)
{
    uint64_t now_ms = (uint64_t)s->c.rows.view->now_ms;
    put_token(s, t, id, id.ms < now_ms ? id.ms : now_ms);
}

void stream_idmp_each(struct stream *s,
                      void (*each)(void *ctx, const struct stream_token *t, struct stream_id id),
                      void *ctx)
{
    struct reader key;
    struct bytes value;
    (void)key_of(s, TOKEN_BY_ID, 0);
    struct stream_span all = prefix_span(s);
    for (uint64_t i = 0; i < all.count && read_at(s, all.rank + i, &key, &value); i++) {
        struct reader r = reader_of(value);
        if (token_is_expired(s, (int64_t)reader_varint(&r))) continue;
        struct stream_token t = {reader_blob(&key), bytes_of(r.at, reader_remaining(&r))};
        struct stream_id id = {.ms = get_number(&key)};
        id.seq = get_number(&key);
        each(ctx, &t, id);
    }
}

void stream_idmp_clear(struct stream *s)
{
    (void)key_of(s, TOKEN, 0);
    drop_prefix(s);
    (void)key_of(s, TOKEN_BY_ID, 0);
    drop_prefix(s);
}

/* ---- deleting ---- */

bool stream_policy_parse(struct bytes word, enum stream_policy *policy)
{
    static const char *const name[] = {"keepref", "delref", "acked"};
    for (unsigned i = 0; i < COUNT_OF(name); i++) {
        if (!bytes_equal_nocase(word, name[i])) continue;
        *policy = (enum stream_policy)i;
        return true;
    }
    return false;
}

/* Returns true if some consumer group has not read this entry yet, or has it pending. */
static bool is_needed(struct stream *s, struct stream_id id)
{
    struct stream_group g;
    struct stream_pending p;
    struct stream_span all = stream_groups(s);
    for (uint64_t i = 0; i < all.count && stream_group_at(s, all.rank + i, &g); i++)
        if (stream_id_compare(id, g.last) > 0 || stream_pending_find(s, &g, id, &p)) return true;
    return false;
}

static void drop_from_all_groups(struct stream *s, struct stream_id id)
{
    struct stream_group g;
    struct stream_pending p;
    struct stream_span all = stream_groups(s); /* groups sort first, so their ranks stay valid */
    for (uint64_t i = 0; i < all.count && stream_group_at(s, all.rank + i, &g); i++)
        if (stream_pending_find(s, &g, id, &p)) stream_pending_drop(s, &g, &p);
}

int stream_erase(struct stream *s, struct stream_id id, enum stream_policy policy)
{
    struct counted_map_cursor p;
    if (policy == STREAM_DELREF) drop_from_all_groups(s, id);
    if (policy == STREAM_ACKED && is_needed(s, id)) return 2;
    if (!stream_find(s, id, &p)) return -1;
    stream_remove(s, p.rank, 1);
    if (stream_id_compare(id, s->max_deleted) > 0) s->max_deleted = id;
    return 1;
}
