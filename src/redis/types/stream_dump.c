/* Writes a stream in the dump format of Redis. rdb/stream.c describes the format in detail. */
#include "redis/types/stream_dump.h"

#include "rdb/format.h"
#include "rdb/pack.h"
#include "redis/encoding/stream_rows.h"
#include "redis/types/value_type.h"

#include <stdlib.h>

enum { SAME_FIELDS = 2 };

/* Approximate limits of one listpack node in the dump. */
#define NODE_ENTRIES 100
#define NODE_BYTES   (64u << 10)

static void put_id(struct buf *out, struct stream_id id)
{
    rdb_put_length(out, id.ms);
    rdb_put_length(out, id.seq);
}

static void put_raw_id(struct buf *out, struct stream_id id)
{
    uint8_t raw[RDB_ID];
    be64_put(raw, id.ms);
    be64_put(raw + 8, id.seq);
    buf_append(out, raw, sizeof raw);
}

/* ---- entries ---- */

struct node {
    struct stream_id first;
    struct buf names, pack; /* names: the first entry's field names, as blobs */
    uint32_t fields, items;
    bool pads, has_unpadded; /* see rdb_listpack_has_two_forms */
};

static void number(struct node *n, int64_t v)
{
    rdb_listpack_number(&n->pack, v);
    n->items++;
}

static void string(struct node *n, struct bytes s)
{
    rdb_listpack_string(&n->pack, s);
    n->items++;
    if (n->pads || !rdb_listpack_has_two_forms(s)) return;
    rdb_listpack_drop_padding(&n->pack, s);
    n->has_unpadded = true;
}

/* Returns true if the entry has the same field names as the node's first entry, in the same
 * order. */
static bool has_names(const struct node *n, struct bytes fields)
{
    struct reader names = reader_of(buf_bytes(&n->names)), r = reader_of(fields);
    while (reader_remaining(&r)) {
        if (!reader_remaining(&names) || !bytes_equal(reader_blob(&names), reader_blob(&r)))
            return false;
        (void)reader_blob(&r);
    }
    return !reader_remaining(&names);
}

static void node_begin(struct node *n, const struct counted_map_cursor *p, uint64_t entries)
{
    n->first = stream_entry_id(p);
    n->fields = n->items = 0;
    buf_clear(&n->names);
    for (struct reader r = reader_of(p->value); reader_remaining(&r); n->fields++) {
        buf_blob(&n->names, reader_blob(&r));
        (void)reader_blob(&r);
    }
    rdb_listpack_begin(&n->pack);
    number(n, (int64_t)entries);
    number(n, 0); /* number of deleted entries */
    number(n, n->fields);
    for (struct reader r = reader_of(buf_bytes(&n->names)); reader_remaining(&r);)
        string(n, reader_blob(&r));
    number(n, 0);
}

static void node_entry(struct node *n, const struct counted_map_cursor *p)
{
    struct stream_id id = stream_entry_id(p);
    bool same = has_names(n, p->value);
    uint32_t fields = 0, before = n->items;
    for (struct reader r = reader_of(p->value); reader_remaining(&r); fields++) {
        (void)reader_blob(&r);
        (void)reader_blob(&r);
    }
    number(n, same ? SAME_FIELDS : 0);
    number(n, (int64_t)(id.ms - n->first.ms));
    number(n, (int64_t)(id.seq - n->first.seq));
    if (!same) number(n, fields);
    for (struct reader r = reader_of(p->value); reader_remaining(&r);) {
        struct bytes name = reader_blob(&r), value = reader_blob(&r);
        if (!same) string(n, name);
        string(n, value);
    }
    number(n, n->items - before);
}

static void node_end(struct node *n, struct buf *out)
{
    rdb_listpack_end(&n->pack, n->items);
    rdb_put_length(out, RDB_ID);
    put_raw_id(out, n->first);
    rdb_put_string(out, buf_bytes(&n->pack));
}

static bool put_node(struct stream *s, struct node *n, uint64_t rank, uint64_t entries,
                     struct buf *out)
{
    struct counted_map_cursor p;
    bool more = stream_entry_at(s, rank, &p);
    if (more) node_begin(n, &p, entries);
    for (uint64_t i = 0; i < entries && more; i++) {
        node_entry(n, &p);
        more = i + 1 == entries || counted_map_next(&s->c.map[0], &p);
    }
    if (more) node_end(n, out);
    return more;
}

/* Estimates the stream's size from the first entries of each map. Cluster nodes of different
 * versions may write the parts of one dump, so this estimate must not change. */
static uint64_t rough_bytes(struct view *v, const struct object *o)
{
    struct collection c;
    struct counted_map_cursor p;
    uint64_t bytes = 0;
    collection_open(v, o, &c);
    for (unsigned i = 0; i < stream_type.maps; i++) {
        struct counted_map *e = &c.map[i];
        uint64_t n = 0, size = 0;
        bool more = e->depth && counted_map_at(e, 0, &p);
        for (; more && n < 100; more = counted_map_next(e, &p), n++)
            size += p.key.size + p.value.size;
        if (n) bytes += size * e->count / n;
    }
    collection_end(&c);
    return bytes + o->string.size;
}

/* Returns the number of entries per listpack node. It must be the same for all parts of a dump. */
static uint64_t node_entries(struct view *v, const struct object *o, uint64_t length)
{
    uint64_t each = length ? rough_bytes(v, o) / length + 1 : 1;
    uint64_t fit = NODE_BYTES / each;
    return fit < 1 ? 1 : fit > NODE_ENTRIES ? NODE_ENTRIES : fit;
}

/* ---- groups ---- */

static struct stream_span pending_of(struct stream *s, uint64_t owner)
{
    return stream_pending(s, owner, (struct stream_id){0}, STREAM_ID_MAX);
}

/* Returns the number of the group's pending entries that have no consumer, because of XNACK. */
static uint64_t count_released(struct stream *s, const struct stream_group *g)
{
    struct stream_span consumers = stream_consumers(s, g);
    struct stream_consumer c;
    uint64_t count = pending_of(s, g->number).count;
    for (uint64_t k = 0; k < consumers.count && stream_consumer_at(s, consumers.rank + k, &c); k++)
        count -= pending_of(s, c.number).count;
    return s->c.rows.view->missed ? 0 : count;
}

static void put_group_pending(struct stream *s, const struct stream_group *g, struct buf *out)
{
    struct stream_span all = pending_of(s, g->number);
    struct counted_map_cursor at = {0};
    struct stream_pending p;
    rdb_put_length(out, all.count);
    for (uint64_t i = 0; i < all.count && stream_pending_walk(s, all.rank + i, &at, &p); i++) {
        put_raw_id(out, p.id);
        buf_u64(out, (uint64_t)p.delivered_ms);
        rdb_put_length(out, p.delivery_count);
    }
}

static int by_release(const void *a, const void *b)
{
    const struct stream_pending *x = a, *y = b;
    return (x->released > y->released) - (x->released < y->released);
}

/* Writes the ids of the group's entries that have no consumer, in the order of their release. */
static void put_released(struct stream *s, const struct stream_group *g, struct buf *out)
{
    struct stream_span all = pending_of(s, g->number);
    struct counted_map_cursor at = {0};
    struct stream_pending p;
    SCOPED_BUF found = {0};
    for (uint64_t i = 0; i < all.count && stream_pending_walk(s, all.rank + i, &at, &p); i++)
        if (!p.consumer) buf_append(&found, &p, sizeof p);
    struct stream_pending *released = (struct stream_pending *)(void *)found.data;
    size_t count = found.size / sizeof p;
    if (count) qsort(released, count, sizeof p, by_release);
    for (size_t i = 0; i < count; i++) put_raw_id(out, released[i].id);
}

/* The caller writes `extra_ids` more pending ids for this consumer. */
static void put_consumer(struct stream *s, const struct stream_consumer *c, uint8_t type,
                         uint64_t extra_ids, struct buf *out)
{
    struct stream_span all = c->number ? pending_of(s, c->number) : (struct stream_span){0};
    struct counted_map_cursor at = {0};
    struct stream_pending p;
    rdb_put_string(out, c->name);
    buf_u64(out, (uint64_t)c->seen_ms);
    if (type >= RDB_STREAM_3) buf_u64(out, c->active_ms ? (uint64_t)c->active_ms : UINT64_MAX);
    rdb_put_length(out, all.count + extra_ids);
    for (uint64_t i = 0; i < all.count && stream_pending_walk(s, all.rank + i, &at, &p); i++)
        put_raw_id(out, p.id);
}

/* Before RDB_STREAM_5, every pending entry needs a consumer. Released entries are then given to the
 * consumer with the empty name, which sorts first and is added if necessary. */
static void put_consumers(struct stream *s, const struct stream_group *g, uint8_t type,
                          struct buf *out)
{
    struct stream_span all = stream_consumers(s, g);
    struct stream_consumer c;
    uint64_t released = count_released(s, g), k = 0;
    if (released && type < RDB_STREAM_5) {
        k = stream_consumer_find(s, g, BYTES(""), &c);
        rdb_put_length(out, all.count + 1 - k);
        put_consumer(s, &c, type, released, out);
        put_released(s, g, out);
    } else {
        rdb_put_length(out, all.count);
    }
    for (; k < all.count && stream_consumer_at(s, all.rank + k, &c); k++)
        put_consumer(s, &c, type, 0, out);
    if (type < RDB_STREAM_5) return;
    rdb_put_length(out, released);
    if (released) put_released(s, g, out);
}

static void put_groups(struct stream *s, uint8_t type, struct buf *out)
{
    struct stream_span groups = stream_groups(s);
    struct stream_group g;
    rdb_put_length(out, groups.count);
    for (uint64_t i = 0; i < groups.count && stream_group_at(s, groups.rank + i, &g); i++) {
        rdb_put_string(out, g.name);
        put_id(out, g.last);
        rdb_put_length(out, (uint64_t)g.entries_read);
        put_group_pending(s, &g, out);
        put_consumers(s, &g, type, out);
    }
}

/* ---- idempotency tokens ---- */

/* Both lists are preceded by their lengths, so they are collected first. */
struct producers {
    struct buf finished, name, tokens; /* `name` and `tokens` belong to the current producer */
    uint64_t count, token_count;
};

static void producer_end(struct producers *p)
{
    if (!p->token_count) return;
    rdb_put_string(&p->finished, buf_bytes(&p->name));
    rdb_put_length(&p->finished, p->token_count);
    buf_append_bytes(&p->finished, buf_bytes(&p->tokens));
    buf_clear(&p->name);
    buf_clear(&p->tokens);
    p->token_count = 0;
    p->count++;
}

static void put_token(void *ctx, const struct stream_token *t, struct stream_id id)
{
    struct producers *p = ctx;
    if (!bytes_equal(t->producer, buf_bytes(&p->name))) producer_end(p);
    if (!p->token_count++) buf_append_bytes(&p->name, t->producer);
    rdb_put_string(&p->tokens, t->token);
    put_id(&p->tokens, id);
}

static void put_idmp_state(struct stream *s, struct buf *out)
{
    struct producers p = {0};
    stream_idmp_each(s, put_token, &p);
    producer_end(&p);
    rdb_put_length(out, s->idmp_duration_s);
    rdb_put_length(out, s->idmp_max_size);
    rdb_put_length(out, p.count);
    buf_append_bytes(out, buf_bytes(&p.finished));
    rdb_put_length(out, s->idmp_added);
    rdb_put_length(out, s->idmp_duplicates);
    buf_deinit(&p.finished);
    buf_deinit(&p.name);
    buf_deinit(&p.tokens);
}

static bool has_idmp_state(struct stream *s)
{
    return s->idmp_duration_s != STREAM_IDMP_DEFAULT || s->idmp_max_size != STREAM_IDMP_DEFAULT ||
           s->idmp_added || stream_idmp_count(s).tokens;
}

/* ---- the whole stream ---- */

/* Returns the oldest encoding that holds all the state that the target server can load. */
static uint8_t type_for(struct stream *s, enum rdb_target target)
{
    struct stream_group g;
    struct stream_consumer c;
    if (target == RDB_FOR_REDIS_7_0) return RDB_STREAM_2;
    if (target == RDB_FOR_VALKEY) return RDB_STREAM_3;
    struct stream_span groups = stream_groups(s);
    uint8_t type = has_idmp_state(s) ? RDB_STREAM_4 : RDB_STREAM_2;
    for (uint64_t i = 0; i < groups.count && stream_group_at(s, groups.rank + i, &g); i++) {
        struct stream_span consumers = stream_consumers(s, &g);
        if (count_released(s, &g)) return RDB_STREAM_5;
        for (uint64_t k = 0; k < consumers.count && type == RDB_STREAM_2; k++)
            if (stream_consumer_at(s, consumers.rank + k, &c) && c.active_ms != c.seen_ms)
                type = RDB_STREAM_3;
    }
    return type;
}

/* Writes everything after the entries: metadata, consumer groups and idempotency tokens. */
static void put_rest(struct stream *s, uint8_t type, struct buf *out)
{
    struct counted_map_cursor p;
    bool any = stream_length(s) && stream_entry_at(s, 0, &p);
    rdb_put_length(out, stream_length(s));
    put_id(out, s->last);
    put_id(out, any ? stream_entry_id(&p) : (struct stream_id){0});
    put_id(out, s->max_deleted);
    rdb_put_length(out, s->added);
    put_groups(s, type, out);
    if (type >= RDB_STREAM_4) put_idmp_state(s, out);
}

bool stream_dump(struct view *v, const struct object *o, struct dump_part *part, size_t end,
                 struct buf *out)
{
    struct stream s;
    struct node n = {.pads = part->target == RDB_FOR_REDIS_7_0};
    size_t type_at = out->size;
    stream_open(v, o, &s);
    uint64_t length = stream_length(&s), each = node_entries(v, o, length), rank = part->from;
    if (!rank) {
        buf_u8(out, type_for(&s, part->target));
        rdb_put_length(out, (length + each - 1) / each);
    }
    while (rank < length && out->size < end && !v->missed) {
        uint64_t entries = length - rank < each ? length - rank : each;
        if (!put_node(&s, &n, rank, entries, out)) break;
        rank += entries;
    }
    if (rank < length)
        part->next = rank;
    else if (!part->from && n.has_unpadded && part->target == RDB_FOR_REDIS)
        put_rest(&s, out->data[type_at] = RDB_STREAM_5, out); /* so that older servers refuse it */
    else
        put_rest(&s, type_for(&s, part->target), out);
    buf_deinit(&n.names);
    buf_deinit(&n.pack);
    stream_end(&s);
    return !v->missed;
}
