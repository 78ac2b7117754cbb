#include "store/clear.h"

#include "base/assert.h"
#include "base/mem.h"
#include "base/mutant.h"

#include <stdlib.h>

struct run {
    uint8_t lo[CLEAR_RUN_BYTES], hi[CLEAR_RUN_BYTES];
    uint64_t classes;
};

/* Writes the lowest key above all keys with this prefix to `end`, which has the same size. */
static void prefix_end(const uint8_t *prefix, size_t size, uint8_t *end)
{
    memcpy(end, prefix, size);
    while (size && ++end[size - 1] == 0) size--;
    ASSERT(size > 0); /* No group's range reaches the end of the key space. */
}

bool clear_skip_run(struct engine *e, struct engine_iter *it, struct bytes key, struct bytes hi)
{
    uint8_t end[CLEAR_RUN_BYTES];
    ASSERT(key.size >= sizeof end);
    prefix_end(key.data, sizeof end, end);
    if (bytes_compare(bytes_of(end, sizeof end), hi) >= 0) return false;
    engine_iter_seek(e, it, bytes_of(end, sizeof end));
    return true;
}

/* ---- planning ---- */

static void add_owned(const struct clear_plan *p, struct buf *prefixes, struct bytes key,
                      struct bytes value)
{
    uint8_t prefix[CLEAR_PREFIX_BYTES];
    if (p->scheme->owns(key, value, prefix)) buf_append(prefixes, prefix, sizeof prefix);
}

void clear_plan_drop(struct clear_plan *p, struct bytes key, struct bytes value)
{
    if (!MUTANT(clear_leaks_elements)) add_owned(p, &p->garbage, key, value);
}

void clear_plan_keep(struct clear_plan *p, struct bytes key, struct bytes value)
{
    if (!MUTANT(clear_deletes_moved_elements)) add_owned(p, &p->kept, key, value);
}

static void add_run(struct clear_plan *p, struct bytes key, uint64_t classes)
{
    struct run run = {.classes = classes};
    if (p->runs.size && !memcmp(p->runs.data + p->runs.size - sizeof run, key.data, sizeof run.lo))
        return;
    memcpy(run.lo, key.data, sizeof run.lo);
    prefix_end(run.lo, sizeof run.lo, run.hi);
    buf_append(&p->runs, &run, sizeof run);
}

bool clear_plan_scan(struct clear_plan *p, struct engine *e, struct engine_range range,
                     uint64_t classes)
{
    struct engine_iter *it;
    struct bytes key, value;
    if (!classes) return true;
    enum engine_result result = engine_scan_new(e, NULL, range.lo, range.hi, &it);
    if (result != ENGINE_FOUND) return false;
    while ((result = engine_iter_next(e, it, &key, &value)) == ENGINE_FOUND) {
        if (clear_covers(p->scheme, classes, key)) {
            add_run(p, key, classes);
            clear_plan_drop(p, key, value);
        } else if (!clear_covers(p->scheme, classes, bytes_of(key.data, CLEAR_RUN_BYTES)) &&
                   !clear_skip_run(e, it, key, range.hi)) {
            break;
        }
    }
    engine_iter_free(e, it);
    return result != ENGINE_E_IO;
}

static int prefix_compare(const void *a, const void *b)
{
    return memcmp(a, b, CLEAR_PREFIX_BYTES);
}

static int run_compare(const void *a, const void *b)
{
    return memcmp(a, b, CLEAR_RUN_BYTES);
}

static void sort(struct buf *array, size_t size, int (*compare)(const void *, const void *))
{
    if (array->size) qsort(array->data, array->size / size, size, compare);
}

static bool has_prefix_of(const struct buf *prefixes, struct bytes key)
{
    return prefixes->size && key.size >= CLEAR_PREFIX_BYTES &&
           bsearch(key.data, prefixes->data, prefixes->size / CLEAR_PREFIX_BYTES,
                   CLEAR_PREFIX_BYTES, prefix_compare);
}

void clear_plan_finish(struct clear_plan *p)
{
    size_t size = 0;
    sort(&p->kept, CLEAR_PREFIX_BYTES, prefix_compare);
    for (size_t at = 0; at < p->garbage.size; at += CLEAR_PREFIX_BYTES) {
        if (has_prefix_of(&p->kept, bytes_of(p->garbage.data + at, CLEAR_PREFIX_BYTES))) continue;
        memmove(p->garbage.data + size, p->garbage.data + at, CLEAR_PREFIX_BYTES);
        size += CLEAR_PREFIX_BYTES;
    }
    p->garbage.size = size;
    sort(&p->garbage, CLEAR_PREFIX_BYTES, prefix_compare);
    sort(&p->runs, sizeof(struct run), run_compare);
}

bool clear_plan_is_garbage(const struct clear_plan *p, struct bytes key)
{
    return has_prefix_of(&p->garbage, key);
}

void clear_plan_deinit(struct clear_plan *p)
{
    buf_deinit(&p->garbage), buf_deinit(&p->kept), buf_deinit(&p->runs);
}

/* ---- ingesting ---- */

struct ingestion {
    const struct clear_plan *plan;
    const struct engine_source *source;
    struct buf ranges; /* An array of struct engine_range. The source's come first, sorted. */
    size_t range_at;   /* The source's ranges before this one end below the last key. */
};

static bool ingestion_next(void *ctx, struct bytes *key, struct bytes *value, bool *deleted)
{
    const struct ingestion *g = ctx;
    while (g->source->next(g->source->ctx, key, value, deleted))
        if (!clear_plan_is_garbage(g->plan, *key)) return true;
    return false;
}

static bool ingestion_spares(void *ctx, struct bytes key)
{
    struct ingestion *g = ctx;
    const struct clear_plan *p = g->plan;
    const struct engine_range *own = (const void *)g->ranges.data;
    size_t count = g->source->wipe_count;
    while (g->range_at < count && bytes_compare(key, own[g->range_at].hi) >= 0) g->range_at++;
    if (g->range_at < count && bytes_compare(key, own[g->range_at].lo) >= 0) return false;
    const struct run *run =
        p->runs.size
            ? bsearch(key.data, p->runs.data, p->runs.size / sizeof *run, sizeof *run, run_compare)
            : NULL;
    return !(run && clear_covers(p->scheme, run->classes, key)) && !clear_plan_is_garbage(p, key);
}

static int range_compare(const void *a, const void *b)
{
    return bytes_compare(((const struct engine_range *)a)->lo,
                         ((const struct engine_range *)b)->lo);
}

static void add_range(struct ingestion *g, const uint8_t *lo, const uint8_t *hi, size_t size)
{
    struct engine_range range = {bytes_of(lo, size), bytes_of(hi, size)};
    buf_append(&g->ranges, &range, sizeof range);
}

/* The garbage of one run shares a range, so that the number of ranges is bounded. Returns the
 * memory of the upper bounds, which the caller frees. */
static uint8_t *add_garbage_ranges(struct ingestion *g)
{
    const struct buf *all = &g->plan->garbage;
    uint8_t *ends = mem_alloc(all->size + 1), *end = ends;
    for (size_t first = 0, at = CLEAR_PREFIX_BYTES; first < all->size; at += CLEAR_PREFIX_BYTES) {
        if (at < all->size && run_compare(all->data + first, all->data + at) == 0) continue;
        prefix_end(all->data + at - CLEAR_PREFIX_BYTES, CLEAR_PREFIX_BYTES, end);
        add_range(g, all->data + first, end, CLEAR_PREFIX_BYTES);
        end += CLEAR_PREFIX_BYTES;
        first = at;
    }
    return ends;
}

int clear_plan_ingest(struct clear_plan *p, struct engine *e, const struct engine_source *source)
{
    struct ingestion g = {p, source};
    const struct run *run = (const void *)p->runs.data;
    buf_append(&g.ranges, source->wipe, source->wipe_count * sizeof *source->wipe);
    sort(&g.ranges, sizeof *source->wipe, range_compare);
    for (size_t i = 0; i < p->runs.size / sizeof *run; i++)
        add_range(&g, run[i].lo, run[i].hi, CLEAR_RUN_BYTES);
    uint8_t *ends = add_garbage_ranges(&g);
    int error = engine_ingest(
        e, &(struct engine_source){ingestion_next, &g, (const void *)g.ranges.data,
                                   g.ranges.size / sizeof *source->wipe, ingestion_spares});
    mem_free(ends);
    buf_deinit(&g.ranges);
    return error;
}
