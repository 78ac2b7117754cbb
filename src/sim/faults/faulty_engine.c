/* A member's engine: the twin in memory, which counts, and what a disk may do to it. */
#include "sim/members.h"

#include <errno.h>

static struct shim *shim_of(struct engine *e)
{
    return (struct shim *)(void *)e;
}

static enum engine_result shim_get(struct engine *e, struct bytes key, bool block,
                                   struct buf *value)
{
    struct shim *h = shim_of(e);
    enum engine_result r = h->inner->ops->get(h->inner, key, block, value);
    h->s->result->cover.misses += r == ENGINE_MISS;
    return r;
}

static enum engine_result shim_get_at(struct engine *e, const struct engine_snap *at,
                                      struct bytes key, struct buf *value)
{
    return shim_of(e)->inner->ops->get_at(shim_of(e)->inner, at, key, value);
}

/* The inner iterator does not know its engine: this one does. */
struct shim_iter {
    struct engine_iter *inner;
    const struct engine_ops *ops;
};

static struct shim_iter *iter_of(struct engine_iter *it)
{
    return (struct shim_iter *)(void *)it;
}

static struct engine_iter *iter_wrap(struct shim *h, struct engine_iter *inner)
{
    if (!inner) return NULL;
    struct shim_iter *it = mem_alloc(sizeof *it);
    *it = (struct shim_iter){inner, h->inner->ops};
    return (struct engine_iter *)(void *)it;
}

static enum engine_result shim_iter_new(struct engine *e, struct bytes lo, struct bytes hi,
                                        bool reverse, bool block, struct engine_iter **out)
{
    struct shim *h = shim_of(e);
    struct engine_iter *inner = NULL;
    enum engine_result r = h->inner->ops->iter_new(h->inner, lo, hi, reverse, block, &inner);
    h->s->result->cover.misses += r == ENGINE_MISS;
    *out = iter_wrap(h, inner);
    return r;
}

static enum engine_result shim_scan_new(struct engine *e, const struct engine_snap *at,
                                        struct bytes lo, struct bytes hi, struct engine_iter **out)
{
    struct shim *h = shim_of(e);
    struct engine_iter *inner = NULL;
    enum engine_result r = h->inner->ops->scan_new(h->inner, at, lo, hi, &inner);
    *out = iter_wrap(h, inner);
    return r;
}

static struct engine_snap *shim_snap_new(struct engine *e)
{
    return engine_snap_new(shim_of(e)->inner);
}

static void shim_snap_free(struct engine *e, struct engine_snap *s)
{
    engine_snap_free(shim_of(e)->inner, s);
}

static enum engine_result shim_iter_next(struct engine_iter *it, struct bytes *key,
                                         struct bytes *value)
{
    return iter_of(it)->ops->iter_next(iter_of(it)->inner, key, value);
}

static void shim_iter_seek(struct engine_iter *it, struct bytes key)
{
    iter_of(it)->ops->iter_seek(iter_of(it)->inner, key);
}

static void shim_iter_free(struct engine_iter *it)
{
    if (!it) return;
    iter_of(it)->ops->iter_free(iter_of(it)->inner);
    mem_free(it);
}

/* The first failed write of the store ends the program at once (store/rocks_fs.h, INV-FS-1), and
 * whoever opens the store next finds what was under way, all of it or nothing. */
static int shim_ends(struct shim *h, struct engine_source *source)
{
    SIM_COUNT(h->s, store_ended);
    if (prng_chance(&h->s->random, 500000)) (void)engine_ingest(h->inner, source);
    h->m->excused = true;
    member_fatal(h->m, "the store cannot write");
    return -EIO;
}

static int shim_ingest(struct engine *e, struct engine_source *source)
{
    struct shim *h = shim_of(e);
    if (world_dead(h->s->w, h->m->host)) return -EIO;
    if (h->over) return -EAGAIN;
    if (h->fail_ppm && prng_chance(&h->s->random, h->fail_ppm)) return shim_ends(h, source);
    if (prng_chance(&h->s->random, h->full_ppm)) {
        SIM_COUNT(h->s, ingest_full);
        return -ENOSPC;
    }
    SIM_COUNT(h->s, ingests);
    return h->inner->ops->ingest(h->inner, source);
}

static uint64_t shim_scrub(struct engine *e, uint64_t *place, uint64_t rate,
                           struct engine_damage *damage)
{
    return shim_of(e)->inner->ops->scrub(shim_of(e)->inner, place, rate, damage);
}

/* As with RocksDB, which does it when it is opened the next time, and takes nothing before that. */
static int shim_mend(struct engine *e, struct engine_source *source)
{
    int error = shim_ingest(e, source);
    if (error) return error;
    SIM_COUNT(shim_of(e)->s, mends);
    shim_of(e)->over = true;
    return 1;
}

static void shim_stats(struct engine *e, struct buf *text)
{
    shim_of(e)->inner->ops->stats(shim_of(e)->inner, text);
}

static uint64_t shim_disk_bytes(struct engine *e)
{
    return shim_of(e)->inner->ops->disk_bytes(shim_of(e)->inner);
}

static uint64_t shim_range_bytes(struct engine *e, struct bytes lo, struct bytes hi)
{
    return shim_of(e)->inner->ops->range_bytes(shim_of(e)->inner, lo, hi);
}

static const struct engine_ops shim_ops = {
    .get = shim_get,
    .get_at = shim_get_at,
    .iter_new = shim_iter_new,
    .scan_new = shim_scan_new,
    .snap_new = shim_snap_new,
    .snap_free = shim_snap_free,
    .iter_next = shim_iter_next,
    .iter_seek = shim_iter_seek,
    .iter_free = shim_iter_free,
    .ingest = shim_ingest,
    .stats = shim_stats,
    .disk_bytes = shim_disk_bytes,
    .range_bytes = shim_range_bytes,
    .scrub = shim_scrub,
    .mend = shim_mend,
};

void shim_open(struct member *m)
{
    m->shim = (struct shim){.base.ops = &shim_ops,
                            .inner = engine_mem_open(m->disk),
                            .s = m->s,
                            .m = m,
                            .fail_ppm = m->shim.fail_ppm};
    m->config.engine = &m->shim.base;
}

void shim_close(struct member *m)
{
    if (m->shim.inner) engine_close(m->shim.inner);
    m->shim.inner = NULL;
}
