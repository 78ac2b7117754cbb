/* Runs the pages of queues, backfills and moves between anchors (ext/search/anchor.h). A group
 * has one page at a time, which takes these steps:
 *
 * 1. It begins to note the keys that writes index, and waits until all earlier writes are applied.
 * 2. A pool thread computes the page from the applied state.
 * 3. The leader writes the page, except for the noted keys, whose rows are already right.
 *
 * The event loop thus neither reads documents from the disk nor tokenizes them. */
#include "base/assert.h"
#include "base/hash.h"
#include "base/mem.h"
#include "ext/search/node/search.h"
#include "node/replica/background.h"
#include "redis/encoding/change.h"
#include "shard/effects.h"
#include "shard/row_copies.h"
#include "node/replica/disk_space.h"

#define READS_MAX      2 /* for each node */
#define NOTED_KEYS_MAX 65536
#define WRITE_NS_MIN   10000 /* of a page */
#define RETRY_NS       (1000 * MS)
#define REST_NS        (100 * MS)
#define REST_BYTES_MAX (256u << 10) /* of the queues */

struct backfill {
    struct search_group *group; /* NULL if the page was discarded while it was being read */
    struct search_node *totals;
    struct search_index *index;
    enum { BACKFILL_WAITING, BACKFILL_READING, BACKFILL_READ } step;
    uint64_t position; /* the last write before step 1 */
    uint64_t seed;
    struct map noted; /* by the hash of the key */

    /* Used by the pool thread. */
    struct buf definition;
    uint32_t id, fingerprint;
    uint16_t slot_lo, slot_hi;
    const struct layers_pin *pin;
    struct row_copies copies;
    struct buf value;
    struct index_page page;
};

static void backfill_free(struct backfill *b)
{
    map_deinit(&b->noted);
    buf_deinit(&b->definition);
    index_page_deinit(&b->page);
    mem_free(b);
}

static void discard(struct search_group *s)
{
    struct backfill *b = s->backfill;
    s->backfill = NULL;
    if (b && b->step == BACKFILL_READING)
        b->group = NULL;
    else if (b)
        backfill_free(b);
}

void backfill_stop(struct search_group *s)
{
    discard(s);
    list_remove(&s->busy);
}

void backfill_wake(struct search_group *s, struct search_index *x)
{
    if (x) x->unfinished = x->schema;
    if (!list_empty(&s->busy)) return;
    s->woken_at = s->group->node->now;
    list_push(&search_node_of(s->group->node)->busy, &s->busy);
}

void backfill_restart(struct search_group *s, struct search_index *x)
{
    discard(s);
    backfill_wake(s, x);
    if (!x) return;
    x->backfilling = x->schema;
    buf_clear(&x->clean_from);
}

/* ---- step 1 ---- */

static void begin(struct search_group *s, struct search_index *x)
{
    struct node *n = s->group->node;
    const struct shard *shard = s->group->shard;
    struct backfill *b = s->backfill = mem_alloc(sizeof *b);
    *b = (struct backfill){s,
                           search_node_of(n),
                           x,
                           .position = shard->written_high,
                           .seed = prng_u64(&n->random),
                           .definition = buf_copy(x->schema->definition),
                           x->id,
                           x->fingerprint,
                           shard->slot_lo,
                           shard->slot_hi};
    b->page.keys_max = n->config.search_page_keys;
    b->page.write_ns_max = n->config.inline_write_ns / 2 + WRITE_NS_MIN;
    b->page.prefers_backfill = x->prefers_backfill = !x->prefers_backfill;
    b->page.clean_from = buf_copy(buf_bytes(&x->clean_from));
}

/* Fills a map, by hash, with the keys that the effects add to the queues of the page's index. */
static void find_deferred(struct backfill *b, struct bytes effects, struct map *out)
{
    struct effect e;
    uint16_t anchor;
    uint32_t id;
    for (struct reader r = reader_of(effects); b->index->queue_bytes && effects_next(&r, &e) == 1;)
        if (e.op == EFFECT_PUT && anchor_parse_head(e.key, ROW_QUEUE, &anchor, &id) && id == b->id)
            map_put(out, hash64(queue_entry_of(e.value).key, b->seed), b);
}

/* A deferred key is not noted, because its rows have not changed. If it has been noted already, the
 * page is discarded, because it might take the key from the queue and then skip it. */
void backfill_written(struct search_group *s, struct bytes effects)
{
    struct backfill *b = s->backfill;
    struct key_change c;
    struct map deferred = {0};
    bool is_lost = false;
    if (!b) return;
    find_deferred(b, effects, &deferred);
    for (struct changes list = changes_of(effects); changes_next(&list, &c);) {
        if (c.kind == CHANGE_WIPED || c.db || !schema_covers(b->index->schema, c.key)) continue;
        uint64_t hash = hash64(c.key, b->seed);
        if (!map_get(&deferred, hash))
            map_put(&b->noted, hash, b);
        else
            is_lost |= map_get(&b->noted, hash) != NULL;
    }
    map_deinit(&deferred);
    if (is_lost || b->noted.count > NOTED_KEYS_MAX) discard(s);
}

/* ---- step 2, on a pool thread ---- */

static enum view_result result_of(enum engine_result r)
{
    return r == ENGINE_FOUND ? VIEW_FOUND : r == ENGINE_ABSENT ? VIEW_ABSENT : VIEW_MISS;
}

static enum view_result pin_get(void *ctx, struct bytes key, struct bytes *value)
{
    struct backfill *b = ctx;
    if (row_copies_find(&b->copies, key, value)) return VIEW_FOUND;
    buf_clear(&b->value);
    enum engine_result r = layers_pin_fetch(b->pin, key, &b->value);
    if (r == ENGINE_FOUND) *value = row_copies_add(&b->copies, key, buf_bytes(&b->value));
    return result_of(r);
}

static enum view_result pin_range(void *ctx, struct bytes lo, struct bytes hi, bool reverse,
                                  view_each *each, void *each_ctx)
{
    ASSERT(!reverse);
    return result_of(layers_pin_range(((struct backfill *)ctx)->pin, lo, hi, each, each_ctx));
}

/* The view has no limits, so only a read error stops it. */
static bool read_page(void *ctx, const struct layers_pin *pin)
{
    struct backfill *b = ctx;
    struct buf error = {0};
    struct schema *schema = schema_parse(buf_bytes(&b->definition), &error);
    struct view v;
    struct index_rows rows = {&v, schema, b->id, .fingerprint = b->fingerprint};
    b->pin = pin;
    view_init(&v);
    view_begin(&v, &(struct view_source){pin_get, pin_range, b}, 0, b->seed, 0, b->slot_lo,
               b->slot_hi);
    bool read = index_page_read(&rows, &b->page);
    ASSERT(!v.refused);
    rows_close(&rows), view_deinit(&v), schema_free(schema);
    row_copies_free(&b->copies), buf_deinit(&b->value), buf_deinit(&error);
    return read;
}

static void on_read(void *ctx, enum read_result result)
{
    struct backfill *b = ctx;
    struct search_group *s = b->group;
    b->totals->reads--;
    b->step = BACKFILL_READ;
    if (!s) return backfill_free(b);
    if (result == READ_DONE) return;
    /* The backfill may have met a lost key, which must not hold up the index's queue. */
    bool tries_queue = b->page.prefers_backfill && b->index->queue_bytes;
    if (result == READ_FAILED && !tries_queue) b->index->retry_at = s->group->node->now + RETRY_NS;
    discard(s);
}

/* ---- step 3 ---- */

static bool is_noted(void *ctx, struct bytes key)
{
    const struct backfill *b = ctx;
    return map_get(&b->noted, hash64(key, b->seed));
}

static void write_page(void *ctx, struct view *v)
{
    struct backfill *b = ctx;
    view_lift_effects_max(v); /* a page has at least one document, however large its rows are */
    (void)index_page_write(search_rows(b->group->group->node, b->index, v), &b->page, is_noted, b);
}

/* Returns false if the group cannot write now. */
static bool finish(struct search_group *s)
{
    struct backfill *b = s->backfill;
    struct leader_write w = {write_page, b, .block = true};
    io_set_activity(s->group->node->io, "indexing keys", s->group->id);
    usage_note_page(s, b->index, &b->page);
    b->index->backfilling = b->page.backfilling;
    if (index_page_is_empty(&b->page))
        b->index->unfinished = b->index->queue_bytes;
    else if ((group_disk_is_full(s->group) && b->page.growth_bytes >= 0) ||
             replica_write(s->group, &w, NULL) != SHARD_DONE)
        return false;
    buf_clear(&b->index->clean_from);
    buf_move(&b->index->clean_from, &b->page.clean_from);
    b->totals->documents_backfilled += b->page.documents;
    discard(s);
    return true;
}

/* ---- scheduling ---- */

/* Owners take turns in the cyclic order of their ids, and so do the indexes of one owner. */
static bool goes_before(const struct search_group *s, const struct search_index *x,
                        const struct search_index *y)
{
    if (x->owner == y->owner) return x->last_turn < y->last_turn;
    return x->owner - s->next_owner < y->owner - s->next_owner;
}

/* Begins a page, unless all indexes with work wait for a retry. Returns false if none has work. */
static bool begin_next(struct search_group *s)
{
    struct search_index *next = NULL;
    bool has_work = false;
    for (uint32_t i = 0; i < s->count; i++) {
        struct search_index *x = &s->index[i];
        has_work |= x->unfinished;
        if (x->unfinished && node_due(s->group->node, x->retry_at) &&
            (!next || goes_before(s, x, next)))
            next = x;
    }
    if (!next) return has_work;
    next->last_turn = ++s->turns;
    s->next_owner = next->owner + 1;
    begin(s, next);
    return true;
}

/* A page occupies the event loop for milliseconds, and a command waits for one at each disk read.
 * Short queues therefore let the commands pass that directly follow their write. */
static bool rests(const struct search_group *s)
{
    struct node *n = s->group->node;
    uint64_t bytes = 0;
    if (s->backfill || n->now < s->draining_until || node_due(n, s->woken_at + REST_NS))
        return false;
    for (uint32_t i = 0; i < s->count; i++) {
        if (s->index[i].backfilling) return false;
        bytes += s->index[i].queue_bytes;
    }
    return bytes && bytes <= REST_BYTES_MAX;
}

/* Returns true if it has used the event loop for a page. */
static bool step(struct search_group *s)
{
    struct group *g = s->group;
    if (!g->leading || search_is_loading(g)) return discard(s), false;
    if (rests(s)) return false;
    bool finished = s->backfill && s->backfill->step == BACKFILL_READ && finish(s);
    if (!search_group_of(g)) return true; /* a read error has ended the term */
    if (!s->backfill && !begin_next(s)) return list_remove(&s->busy), finished;
    struct backfill *b = s->backfill;
    if (b && b->step == BACKFILL_WAITING && b->totals->reads < READS_MAX &&
        g->shard->applied >= b->position) {
        b->step = BACKFILL_READING;
        b->totals->reads++;
        replica_read(g, read_page, on_read, b);
    }
    return finished;
}

/* Writes at most one page in each iteration of the event loop. That group then goes last. */
bool backfill_end_iteration(struct node *n)
{
    struct list *busy = &search_node_of(n)->busy, waiting;
    bool finished = false;
    if (list_empty(busy)) return false;
    list_init(&waiting);
    list_join(&waiting, busy);
    for (struct list *l; !finished && (l = list_pop(&waiting));) {
        list_push(busy, l);
        finished = step(LIST_OF(l, struct search_group, busy));
    }
    list_join(&waiting, busy);
    list_join(busy, &waiting);
    return finished;
}
