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
 *   v4: the ids that producers sent recently, for deduplication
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

static bool claim(struct rdb_parse *p, const struct group *g, struct bytes consumer, struct id id)
{
    const struct pending key = {.id = id},
                         *e = g->count ? bsearch(&key, g->pending, g->count, sizeof key, by_id)
                                       : NULL;
    if (!e) return rdb_fail(p, "a consumer owns an entry that is not in its group's pending list");
    rdb_begin(p, "XCLAIM");
    rdb_arg(p, g->name);
    rdb_arg(p, consumer);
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

static bool read_claims(struct rdb_parse *p, const struct group *g, struct bytes consumer)
{
    for (uint64_t n = rdb_get_length(&p->in); n && !p->in.bad; n--) {
        struct bytes id = reader_take(&p->in, RDB_ID);
        if (!p->in.bad && !claim(p, g, consumer, raw_id(id))) return false;
    }
    return rdb_check_reader(p, &p->in, "a consumer");
}

static bool read_consumer(struct rdb_parse *p, const struct group *g, uint8_t type)
{
    struct bytes name = rdb_get_string(&p->in, &p->plain[1]);
    /* Skip the consumer's seen and active times. */
    (void)reader_take(&p->in, type >= RDB_STREAM_3 ? 16 : 8);
    if (!rdb_check_reader(p, &p->in, "a consumer")) return false;
    rdb_begin(p, "XGROUP CREATECONSUMER");
    rdb_arg(p, g->name);
    rdb_arg(p, name);
    return rdb_end(p) && read_claims(p, g, name);
}

static bool read_group(struct rdb_parse *p, uint8_t type)
{
    struct group g = {.name = rdb_get_string(&p->in, &p->plain[0])};
    struct id last = get_id(&p->in);
    uint64_t entries_read = type >= RDB_STREAM_2 ? rdb_get_length(&p->in) : UINT64_MAX;
    if (!rdb_check_reader(p, &p->in, "a group")) return false;
    rdb_begin(p, "XGROUP CREATE");
    rdb_arg(p, g.name);
    arg_id(p, last);
    if (entries_read <= INT64_MAX) { /* A larger value means that the count is unknown. */
        rdb_arg_str(p, "ENTRIESREAD");
        rdb_arg_u64(p, entries_read);
    }
    bool good = rdb_end(p) && read_pending(p, &g);
    for (uint64_t n = good ? rdb_get_length(&p->in) : 0; good && n && !p->in.bad; n--)
        good = read_consumer(p, &g, type);
    /* Entries that a consumer released with XNACK. XPENDING shows them with an empty consumer
     * name. */
    if (good && type >= RDB_STREAM_5) good = read_claims(p, &g, BYTES(""));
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
    if (!count && !make_empty(p)) return false;
    p->items++; /* A stream exists even if it has no entries. */
    rdb_begin(p, "XSETID");
    arg_id(p, last);
    rdb_arg_str(p, "ENTRIESADDED");
    rdb_arg_u64(p, entries_added);
    rdb_arg_str(p, "MAXDELETEDID");
    arg_id(p, deleted);
    return rdb_end(p);
}

/* Skips the producers' deduplication state, because no command can restore it. The layout is two
 * numbers, a list of producers, and two more numbers. Each producer has a name and a list of
 * (producer's id, entry id). */
static bool skip_producers(struct rdb_parse *p)
{
    (void)rdb_get_length(&p->in), (void)rdb_get_length(&p->in);
    for (uint64_t n = rdb_get_length(&p->in); n && !p->in.bad; n--) {
        (void)rdb_get_string(&p->in, &p->plain[0]);
        for (uint64_t ids = rdb_get_length(&p->in); ids && !p->in.bad; ids--) {
            (void)rdb_get_string(&p->in, &p->plain[0]);
            (void)get_id(&p->in);
        }
    }
    (void)rdb_get_length(&p->in), (void)rdb_get_length(&p->in);
    return rdb_check_reader(p, &p->in, "a stream");
}

bool rdb_read_stream(struct rdb_parse *p, uint8_t type)
{
    for (uint64_t n = rdb_get_length(&p->in); n && !p->in.bad; n--)
        if (!read_node(p)) return false;
    if (!rdb_check_reader(p, &p->in, "a stream") || !read_head(p, type)) return false;
    for (uint64_t n = rdb_get_length(&p->in); n && !p->in.bad; n--)
        if (!read_group(p, type)) return false;
    return rdb_check_reader(p, &p->in, "a stream") && (type < RDB_STREAM_4 || skip_producers(p));
}
