/* Parses Redis streams in a dump. "v2" to "v5" are the types RDB_STREAM_2 to RDB_STREAM_5, and a
 * field marked with one exists from that version on.
 *
 *   node count, then for each node: its base id (a 16-byte string) and a listpack:
 *       master entry: entry count, deleted count, field count, field names, 0
 *       each entry: flags (1 deleted, 2 uses the master's field names),
 *           ms and seq relative to the base id,
 *           either the values, or a field count and alternating names and values,
 *           the number of listpack items in the entry
 *   entry count, last id; v2: first id, greatest deleted id, entries ever added
 *   group count, then for each consumer group: name, last id; v2: entries read;
 *       pending count, then for each: id:16, delivery ms:8, delivery count
 *       consumer count, then for each: name, seen ms:8; v3: active ms:8;
 *           pending count, ids:16
 *       v5: the count and ids:16 of pending entries without a consumer
 *   v4: the idempotency tokens' lifetime in seconds, and their maximum count per producer;
 *       producer count, then for each: name, token count, then for each: token, entry id;
 *       the numbers of tokens ever added and of duplicates ever detected
 *
 * An id that is not in the raw 16-byte form is two RDB lengths. */
#include "rdb/read_internal.h"

#include "base/mem.h"

#include <stdio.h>
#include <stdlib.h>

enum { DELETED = 1, SAME_FIELDS = 2 };

struct id {
    uint64_t ms, seq;
};

struct pending {
    struct id id;
    uint64_t ms, deliveries;
};

struct group {
    struct bytes name;
    struct pending *pending; /* Sorted by id. */
    size_t count;
};

static int compare(struct id a, struct id b)
{
    return a.ms != b.ms ? (a.ms > b.ms) - (a.ms < b.ms) : (a.seq > b.seq) - (a.seq < b.seq);
}

static struct id get_id(struct reader *r)
{
    struct id id = {.ms = rdb_get_length(r)};
    id.seq = rdb_get_length(r);
    return id;
}

static struct id raw_id(struct bytes s)
{
    return (struct id){be64_get(s.data), be64_get(s.data + 8)};
}

static void arg_id(struct rdb_parse *p, struct id id)
{
    char text[48];
    int size = snprintf(text, sizeof text, "%llu-%llu", (unsigned long long)id.ms,
                        (unsigned long long)id.seq);
    rdb_arg(p, bytes_of(text, (size_t)size));
}

/* ---- entries ---- */

/* The header of one stream node. `names` is an iterator positioned at the master entry's first
 * field name. */
struct node {
    struct id id;
    int64_t fields;
    struct rdb_pack pack, names;
};

static bool node_begin(struct rdb_parse *p, struct node *n)
{
    int64_t count, deleted, zero;
    struct bytes id = rdb_get_string(&p->in, &p->plain[0]), name;
    if (!rdb_check_reader(p, &p->in, "a stream") || id.size != RDB_ID)
        return rdb_fail(p, "a stream node has no valid id");
    n->id = raw_id(id);
    n->pack = rdb_pack_of(RDB_PACK_LISTPACK, rdb_get_string(&p->in, &p->pack));
    if (!rdb_check_reader(p, &p->in, "a stream")) return false;
    (void)rdb_pack_number(&n->pack, &count);
    (void)rdb_pack_number(&n->pack, &deleted);
    (void)rdb_pack_number(&n->pack, &n->fields);
    n->names = n->pack;
    for (int64_t i = 0; i < n->fields && rdb_pack_next(&n->pack, &name); i++) continue;
    (void)rdb_pack_number(&n->pack, &zero);
    if (n->fields < 0 || zero) n->pack.in.bad = true;
    return rdb_check_reader(p, &n->pack.in, "a stream node");
}

static void entry_fields(struct rdb_parse *p, struct node *n, int64_t flags)
{
    struct rdb_pack names = n->names;
    struct bytes name, value;
    int64_t count = n->fields, items;
    if (!(flags & SAME_FIELDS)) (void)rdb_pack_number(&n->pack, &count);
    if (count <= 0) n->pack.in.bad = true;
    for (int64_t i = 0; i < count && !n->pack.in.bad; i++) {
        struct rdb_pack *from = flags & SAME_FIELDS ? &names : &n->pack;
        if (!rdb_pack_next(from, &name) || !rdb_pack_next(&n->pack, &value)) {
            n->pack.in.bad = true;
            return;
        }
        rdb_arg(p, name);
        rdb_arg(p, value);
    }
    (void)rdb_pack_number(&n->pack, &items);
}

static bool read_node(struct rdb_parse *p)
{
    struct node n;
    int64_t flags, ms, seq;
    if (!node_begin(p, &n)) return false;
    while (!rdb_pack_ends(&n.pack)) {
        (void)rdb_pack_number(&n.pack, &flags);
        (void)rdb_pack_number(&n.pack, &ms);
        (void)rdb_pack_number(&n.pack, &seq);
        rdb_begin(p, "XADD");
        arg_id(p, (struct id){n.id.ms + (uint64_t)ms, n.id.seq + (uint64_t)seq});
        entry_fields(p, &n, flags);
        if (!rdb_check_reader(p, &n.pack.in, "a stream entry")) return false;
        if (flags & DELETED) continue;
        p->items++;
        if (!rdb_end(p)) return false;
    }
    return true;
}

/* ---- consumer groups ---- */

static int by_id(const void *a, const void *b)
{
    return compare(((const struct pending *)a)->id, ((const struct pending *)b)->id);
}

static bool read_pending(struct rdb_parse *p, struct group *g)
{
    uint64_t count = rdb_get_length(&p->in);
    if (p->in.bad || count > reader_remaining(&p->in) / (RDB_ID + 8 + 1)) {
        p->in.bad = true;
        return rdb_check_reader(p, &p->in, "the pending list of a consumer group");
    }
    g->pending = mem_alloc((size_t)(count + 1) * sizeof *g->pending);
    for (; g->count < count; g->count++) {
        struct bytes id = reader_take(&p->in, RDB_ID);
        struct pending *e = &g->pending[g->count];
        if (p->in.bad) break;
        e->id = raw_id(id);
        e->ms = reader_u64(&p->in);
        e->deliveries = rdb_get_length(&p->in);
    }
    if (g->count) qsort(g->pending, g->count, sizeof *g->pending, by_id);
    return rdb_check_reader(p, &p->in, "the pending list of a consumer group");
}

static void begin_restore(struct rdb_parse *p, const char *part)
{
    rdb_begin(p, "XRESTORE");
    rdb_arg_str(p, part);
}

/* `consumer` is NULL for an entry that its consumer released with XNACK. */
static bool restore_pending(struct rdb_parse *p, const struct group *g,
                            const struct bytes *consumer, const struct pending *e)
{
    begin_restore(p, "PENDING");
    rdb_arg(p, g->name);
    arg_id(p, e->id);
    rdb_arg_i64(p, (int64_t)e->ms);
    rdb_arg_i64(p, (int64_t)e->deliveries);
    if (consumer) rdb_arg(p, *consumer);
    return rdb_end(p);
}

static bool claim(struct rdb_parse *p, const struct group *g, const struct bytes *consumer,
                  struct id id)
{
    const struct pending key = {.id = id},
                         *e = g->count ? bsearch(&key, g->pending, g->count, sizeof key, by_id)
                                       : NULL;
    if (!e) return rdb_fail(p, "a consumer owns an entry that is not in its group's pending list");
    if (p->to->options.exact_streams) return restore_pending(p, g, consumer, e);
    rdb_begin(p, "XCLAIM");
    rdb_arg(p, g->name);
    rdb_arg(p, consumer ? *consumer : BYTES(""));
    rdb_arg_str(p, "0");
    arg_id(p, id);
    rdb_arg_str(p, "TIME");
    rdb_arg_u64(p, e->ms);
    rdb_arg_str(p, "RETRYCOUNT");
    rdb_arg_u64(p, e->deliveries);
    rdb_arg_str(p, "FORCE");
    rdb_arg_str(p, "JUSTID");
    return rdb_end(p);
}

static bool read_claims(struct rdb_parse *p, const struct group *g, const struct bytes *consumer)
{
    for (uint64_t n = rdb_get_length(&p->in); n && !p->in.bad; n--) {
        struct bytes id = reader_take(&p->in, RDB_ID);
        if (!p->in.bad && !claim(p, g, consumer, raw_id(id))) return false;
    }
    return rdb_check_reader(p, &p->in, "a consumer");
}

static bool read_consumer(struct rdb_parse *p, const struct group *g, uint8_t type)
{
    bool exact = p->to->options.exact_streams;
    struct bytes name = rdb_get_string(&p->in, &p->plain[1]);
    int64_t seen_ms = (int64_t)reader_u64(&p->in);
    int64_t active_ms = type >= RDB_STREAM_3 ? (int64_t)reader_u64(&p->in) : seen_ms;
    if (!rdb_check_reader(p, &p->in, "a consumer")) return false;
    exact ? begin_restore(p, "CONSUMER") : rdb_begin(p, "XGROUP CREATECONSUMER");
    rdb_arg(p, g->name);
    rdb_arg(p, name);
    if (exact) rdb_arg_i64(p, seen_ms), rdb_arg_i64(p, active_ms);
    return rdb_end(p) && read_claims(p, g, &name);
}

/* `entries_read` is negative if the count is unknown. */
static bool create_group(struct rdb_parse *p, struct bytes name, struct id last,
                         int64_t entries_read)
{
    bool exact = p->to->options.exact_streams;
    exact ? begin_restore(p, "GROUP") : rdb_begin(p, "XGROUP CREATE");
    rdb_arg(p, name);
    arg_id(p, last);
    if (!exact && entries_read < 0) return rdb_end(p);
    if (!exact) rdb_arg_str(p, "ENTRIESREAD");
    rdb_arg_i64(p, entries_read);
    return rdb_end(p);
}

static bool read_group(struct rdb_parse *p, uint8_t type)
{
    struct group g = {.name = rdb_get_string(&p->in, &p->plain[0])};
    struct id last = get_id(&p->in);
    int64_t entries_read = type >= RDB_STREAM_2 ? (int64_t)rdb_get_length(&p->in) : -1;
    if (!rdb_check_reader(p, &p->in, "a group")) return false;
    bool good = create_group(p, g.name, last, entries_read) && read_pending(p, &g);
    for (uint64_t n = good ? rdb_get_length(&p->in) : 0; good && n && !p->in.bad; n--)
        good = read_consumer(p, &g, type);
    if (good && type >= RDB_STREAM_5) good = read_claims(p, &g, NULL);
    mem_free(g.pending);
    return good && rdb_check_reader(p, &p->in, "a group");
}

/* ---- stream metadata ---- */

/* Creates an empty stream by creating a consumer group with MKSTREAM and destroying the group
 * again. */
static bool make_empty(struct rdb_parse *p)
{
    rdb_begin(p, "XGROUP CREATE");
    rdb_arg_str(p, "0");
    rdb_arg_str(p, "0");
    rdb_arg_str(p, "MKSTREAM");
    if (!rdb_end(p)) return false;
    rdb_begin(p, "XGROUP DESTROY");
    rdb_arg_str(p, "0");
    return rdb_end(p);
}

static bool read_head(struct rdb_parse *p, uint8_t type)
{
    uint64_t count = rdb_get_length(&p->in), entries_added = count;
    struct id last = get_id(&p->in), deleted = {0};
    if (type >= RDB_STREAM_2) {
        (void)get_id(&p->in);
        deleted = get_id(&p->in);
        entries_added = rdb_get_length(&p->in);
    }
    if (!rdb_check_reader(p, &p->in, "a stream")) return false;
    if (count != p->items) return rdb_fail(p, "a stream's entry count does not match its entries");
    p->items++; /* A stream exists even if it has no entries. */
    if (p->to->options.exact_streams) {
        begin_restore(p, "STREAM");
        arg_id(p, last);
        arg_id(p, deleted);
        rdb_arg_i64(p, (int64_t)entries_added);
        return rdb_end(p);
    }
    if (!count && !make_empty(p)) return false;
    rdb_begin(p, "XSETID");
    arg_id(p, last);
    rdb_arg_str(p, "ENTRIESADDED");
    rdb_arg_u64(p, entries_added);
    rdb_arg_str(p, "MAXDELETEDID");
    arg_id(p, deleted);
    return rdb_end(p);
}

/* Ends a command that only synod has. */
static bool end_if_exact(struct rdb_parse *p)
{
    return rdb_check_reader(p, &p->in, "the idempotency state of a stream") &&
           (!p->to->options.exact_streams || rdb_end(p));
}

static bool read_producer(struct rdb_parse *p)
{
    struct bytes producer = rdb_get_string(&p->in, &p->plain[0]);
    for (uint64_t n = rdb_get_length(&p->in); n; n--) {
        begin_restore(p, "TOKEN");
        rdb_arg(p, producer);
        rdb_arg(p, rdb_get_string(&p->in, &p->plain[1]));
        arg_id(p, get_id(&p->in));
        if (!end_if_exact(p)) return false;
    }
    return true;
}

static bool read_producers(struct rdb_parse *p)
{
    uint64_t duration_s = rdb_get_length(&p->in), max_size = rdb_get_length(&p->in);
    for (uint64_t n = rdb_get_length(&p->in); n && !p->in.bad; n--)
        if (!read_producer(p)) return false;
    begin_restore(p, "IDMP");
    rdb_arg_u64(p, duration_s);
    rdb_arg_u64(p, max_size);
    rdb_arg_i64(p, (int64_t)rdb_get_length(&p->in));
    rdb_arg_i64(p, (int64_t)rdb_get_length(&p->in));
    return end_if_exact(p);
}

bool rdb_read_stream(struct rdb_parse *p, uint8_t type)
{
    for (uint64_t n = rdb_get_length(&p->in); n && rdb_next_item(p); n--)
        if (!read_node(p)) return false;
    if (!rdb_check_reader(p, &p->in, "a stream") || !read_head(p, type)) return false;
    for (uint64_t n = rdb_get_length(&p->in); n && !p->in.bad; n--)
        if (!read_group(p, type)) return false;
    return rdb_check_reader(p, &p->in, "a stream") && (type < RDB_STREAM_4 || read_producers(p));
}
