/* Follows the sizes that the anchors' state rows record. The rows count towards maxmemory, and the
 * queues decide when writers must wait. */
#include "ext/search/node/search.h"
#include "node/replica/disk_space.h"
#include "shard/effects.h"

/* A search indexes all deferred documents itself, so this bounds its extra work. */
#define QUEUE_BYTES_MAX (1u << 20)
/* Any number of transactions may have taken their locks while the queues were short. */
#define COMMIT_QUEUE_BYTES_MAX (16u << 20)

/* An element of search_index.anchors. */
struct anchor_usage {
    uint16_t slot;
    uint64_t row_bytes, queue_bytes;
};

struct search_index *search_find_index(const struct search_group *s, uint32_t id)
{
    uint32_t lo = 0, hi = s->count;
    while (lo < hi) {
        uint32_t middle = (lo + hi) / 2;
        if (s->index[middle].id == id) return &s->index[middle];
        s->index[middle].id < id ? (lo = middle + 1) : (hi = middle);
    }
    return NULL;
}

static void note_anchor(struct search_group *s, struct search_index *x, const struct anchor *a,
                        bool replaces)
{
    struct anchor_usage *u = (struct anchor_usage *)x->anchors.data;
    size_t count = x->anchors.size / sizeof *u, i = 0;
    while (i < count && u[i].slot != a->slot) i++;
    if (i < count && !replaces) return;
    if (i == count) buf_append(&x->anchors, &(struct anchor_usage){a->slot}, sizeof *u);
    u = (struct anchor_usage *)x->anchors.data + i;
    /* The differences wrap around if they are negative. */
    x->queue_bytes += a->queue.bytes - u->queue_bytes;
    x->row_bytes += a->counts.bytes - u->row_bytes;
    if (!x->dropped_ms) s->row_bytes += a->counts.bytes - u->row_bytes;
    *u = (struct anchor_usage){a->slot, a->counts.bytes, a->queue.bytes};
}

void usage_written(struct search_group *s, struct bytes effects)
{
    struct effect e;
    struct anchor a;
    struct search_index *x;
    uint32_t id;
    for (struct reader r = reader_of(effects); effects_next(&r, &e) == 1;) {
        if (e.op != EFFECT_PUT) continue;
        if (anchor_parse_head(e.key, ROW_QUEUE, &a.slot, &id))
            search_node_of(s->group->node)->documents_deferred +=
                !queue_entry_of(e.value).postings.size;
        if (!anchor_parse_head(e.key, ROW_STATE, &a.slot, &id) || !(x = search_find_index(s, id)))
            continue;
        (void)anchor_decode(e.value, &a);
        bool delayed = usage_queue_load(s, x) != QUEUE_SHORT;
        note_anchor(s, x, &a, true);
        if (delayed && usage_queue_load(s, x) == QUEUE_SHORT) group_signal(s->group, WAIT_LOCK);
        if (a.queue.bytes) backfill_wake(s, x);
    }
}

void usage_note_page(struct search_group *s, struct search_index *x, const struct index_page *p)
{
    const struct anchor *a = (const void *)p->anchors.data;
    for (size_t i = 0; i < p->anchors.size / sizeof *a; i++) note_anchor(s, x, &a[i], false);
}

void usage_recount(struct search_group *s, bool forgets)
{
    s->row_bytes = 0;
    for (struct search_index *x = s->index; x < s->index + s->count; x++) {
        if (forgets) x->anchors.size = x->row_bytes = x->queue_bytes = 0;
        if (!x->dropped_ms) s->row_bytes += x->row_bytes;
    }
}

/* On a full disk, pages may be unable to run, and deletions must continue. */
enum queue_load usage_queue_load(const struct search_group *s, const struct search_index *x)
{
    uint64_t bytes_max = s->group->node->now < s->draining_until ? 0 : QUEUE_BYTES_MAX;
    if (x->queue_bytes <= bytes_max || !x->schema || group_disk_is_full(s->group))
        return QUEUE_SHORT;
    return x->queue_bytes > COMMIT_QUEUE_BYTES_MAX ? QUEUE_DELAYS_COMMITS : QUEUE_DELAYS_WRITERS;
}
