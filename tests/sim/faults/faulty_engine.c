/* The storage engine of a simulated node. It wraps the in-memory engine, counts operations for
 * coverage, and injects disk faults. */
#include "redis/index/anchor_row.h"
#include "shard/key_layout.h"
#include "sim/members.h"
#include "sim/workloads/monitor.h"

#include <errno.h>

static struct faulty_engine *faulty_engine_of(struct engine *e)
{
    return (struct faulty_engine *)(void *)e;
}

static enum engine_result faulty_engine_get(struct engine *e, struct bytes key, bool block,
                                            struct buf *value)
{
    struct faulty_engine *h = faulty_engine_of(e);
    enum engine_result r = h->inner->ops->get(h->inner, key, block, value);
    h->s->result->cover.cache_misses += r == ENGINE_MISS;
    return r;
}

static enum engine_result faulty_engine_get_at(struct engine *e, const struct engine_snapshot *at,
                                               struct bytes key, struct buf *value)
{
    return faulty_engine_of(e)->inner->ops->get_at(faulty_engine_of(e)->inner, at, key, value);
}

/* Wraps an iterator together with its operations, because the inner iterator does not refer to its
 * engine. */
struct faulty_engine_iter {
    struct engine_iter *inner;
    const struct engine_ops *ops;
};

static struct faulty_engine_iter *iter_of(struct engine_iter *it)
{
    return (struct faulty_engine_iter *)(void *)it;
}

static struct engine_iter *iter_wrap(struct faulty_engine *h, struct engine_iter *inner)
{
    if (!inner) return NULL;
    struct faulty_engine_iter *it = mem_alloc(sizeof *it);
    *it = (struct faulty_engine_iter){inner, h->inner->ops};
    return (struct engine_iter *)(void *)it;
}

static enum engine_result faulty_engine_iter_new(struct engine *e, const struct engine_snapshot *at,
                                                 struct bytes lo, struct bytes hi, bool reverse,
                                                 bool block, struct engine_iter **out)
{
    struct faulty_engine *h = faulty_engine_of(e);
    struct engine_iter *inner = NULL;
    monitor_workload_check_read(h->s->monitor, h->m->host, lo, hi);
    enum engine_result r = h->inner->ops->iter_new(h->inner, at, lo, hi, reverse, block, &inner);
    h->s->result->cover.cache_misses += r == ENGINE_MISS;
    /* Only searches read ranges of postings and codes. */
    h->s->result->cover.search_cache_misses += r == ENGINE_MISS && lo.size >= ROW_HEAD &&
                                               lo.data[2] == KEYS_INDEX &&
                                               lo.data[ROW_HEAD - 1] >= ROW_POSTING;
    *out = iter_wrap(h, inner);
    return r;
}

static enum engine_result faulty_engine_scan_new(struct engine *e, const struct engine_snapshot *at,
                                                 struct bytes lo, struct bytes hi,
                                                 struct engine_iter **out)
{
    struct faulty_engine *h = faulty_engine_of(e);
    struct engine_iter *inner = NULL;
    monitor_workload_check_read(h->s->monitor, h->m->host, lo, hi);
    enum engine_result r = h->inner->ops->scan_new(h->inner, at, lo, hi, &inner);
    *out = iter_wrap(h, inner);
    return r;
}

static struct engine_snapshot *faulty_engine_snap_new(struct engine *e)
{
    return engine_snapshot_new(faulty_engine_of(e)->inner);
}

static void faulty_engine_snap_free(struct engine *e, struct engine_snapshot *s)
{
    engine_snapshot_free(faulty_engine_of(e)->inner, s);
}

static enum engine_result faulty_engine_iter_next(struct engine_iter *it, struct bytes *key,
                                                  struct bytes *value)
{
    return iter_of(it)->ops->iter_next(iter_of(it)->inner, key, value);
}

static void faulty_engine_iter_seek(struct engine_iter *it, struct bytes key)
{
    iter_of(it)->ops->iter_seek(iter_of(it)->inner, key);
}

static void faulty_engine_iter_free(struct engine_iter *it)
{
    if (!it) return;
    iter_of(it)->ops->iter_free(iter_of(it)->inner);
    mem_free(it);
}

/* Simulates a failed write in the store. As with RocksDB, the first failed write ends the process
 * immediately (store/rocks_fs.h, INV-FS-1), and after a restart the ingest in progress is either
 * complete or absent. */
static int faulty_engine_fail_fatally(struct faulty_engine *h, struct engine_source *source)
{
    SIM_COUNT(h->s, store_fatal_errors);
    if (prng_chance(&h->s->random, 500000)) (void)engine_ingest(h->inner, source);
    h->m->may_exit = true;
    member_fatal(h->m, "the store cannot write");
    return -EIO;
}

static int faulty_engine_ingest(struct engine *e, struct engine_source *source)
{
    struct faulty_engine *h = faulty_engine_of(e);
    if (world_dead(h->s->w, h->m->host)) return -EIO;
    if (h->fail_ppm && prng_chance(&h->s->random, h->fail_ppm))
        return faulty_engine_fail_fatally(h, source);
    if (prng_chance(&h->s->random, h->full_ppm) ||
        !io_disk_free_bytes(world_io(h->s->w, h->m->host))) {
        SIM_COUNT(h->s, ingest_full);
        return -ENOSPC;
    }
    SIM_COUNT(h->s, ingests);
    return h->inner->ops->ingest(h->inner, source);
}

static struct engine_erasure faulty_engine_erase(struct engine *e, bool restart)
{
    return faulty_engine_of(e)->inner->ops->erase(faulty_engine_of(e)->inner, restart);
}

static uint64_t faulty_engine_scrub(struct engine *e, uint64_t *place, uint64_t rate,
                                    struct engine_damage *damage)
{
    return faulty_engine_of(e)->inner->ops->scrub(faulty_engine_of(e)->inner, place, rate, damage);
}

static int faulty_engine_salvage(struct engine *e, struct range_set *unreadable)
{
    return faulty_engine_of(e)->inner->ops->salvage(faulty_engine_of(e)->inner, unreadable);
}

static uint64_t faulty_engine_damage_epoch(struct engine *e)
{
    return faulty_engine_of(e)->inner->ops->damage_epoch(faulty_engine_of(e)->inner);
}

static struct engine_iter *faulty_engine_salvaged_keys_new(struct engine *e,
                                                           struct engine_range range)
{
    struct faulty_engine *h = faulty_engine_of(e);
    return iter_wrap(h, h->inner->ops->salvaged_keys_new(h->inner, range));
}

static int faulty_engine_repair(struct engine *e, struct engine_source *source)
{
    struct faulty_engine *h = faulty_engine_of(e);
    if (world_dead(h->s->w, h->m->host)) return -EIO;
    if (prng_chance(&h->s->random, h->full_ppm)) return -ENOSPC;
    SIM_COUNT(h->s, store_repairs);
    return h->inner->ops->repair(h->inner, source);
}

static void faulty_engine_stats(struct engine *e, struct fields *out)
{
    faulty_engine_of(e)->inner->ops->stats(faulty_engine_of(e)->inner, out);
}

static uint64_t faulty_engine_disk_bytes(struct engine *e)
{
    return faulty_engine_of(e)->inner->ops->disk_bytes(faulty_engine_of(e)->inner) +
           faulty_engine_of(e)->extra_bytes;
}

static uint64_t faulty_engine_debt_bytes(struct engine *e)
{
    return faulty_engine_of(e)->debt_bytes;
}

static uint64_t faulty_engine_range_bytes(struct engine *e, struct bytes lo, struct bytes hi)
{
    return faulty_engine_of(e)->inner->ops->range_bytes(faulty_engine_of(e)->inner, lo, hi);
}

static bool faulty_engine_class_slots(struct engine *e, struct engine_range range,
                                      engine_class_fn *class_of, uint64_t classes,
                                      struct engine_slots *slots)
{
    struct engine *inner = faulty_engine_of(e)->inner;
    return inner->ops->class_slots(inner, range, class_of, classes, slots);
}

static bool faulty_engine_due_times(struct engine *e, uint16_t slot_lo, uint16_t slot_hi,
                                    engine_due_fn *due_of, uint64_t *due)
{
    struct engine *inner = faulty_engine_of(e)->inner;
    return inner->ops->due_times(inner, slot_lo, slot_hi, due_of, due);
}

static const struct engine_ops faulty_engine_ops = {
    .get = faulty_engine_get,
    .get_at = faulty_engine_get_at,
    .iter_new = faulty_engine_iter_new,
    .scan_new = faulty_engine_scan_new,
    .snapshot_new = faulty_engine_snap_new,
    .snapshot_free = faulty_engine_snap_free,
    .iter_next = faulty_engine_iter_next,
    .iter_seek = faulty_engine_iter_seek,
    .iter_free = faulty_engine_iter_free,
    .ingest = faulty_engine_ingest,
    .stats = faulty_engine_stats,
    .disk_bytes = faulty_engine_disk_bytes,
    .debt_bytes = faulty_engine_debt_bytes,
    .range_bytes = faulty_engine_range_bytes,
    .class_slots = faulty_engine_class_slots,
    .due_times = faulty_engine_due_times,
    .erase = faulty_engine_erase,
    .scrub = faulty_engine_scrub,
    .salvage = faulty_engine_salvage,
    .damage_epoch = faulty_engine_damage_epoch,
    .salvaged_keys_new = faulty_engine_salvaged_keys_new,
    .repair = faulty_engine_repair,
};

void faulty_engine_open(struct member *m)
{
    m->engine = (struct faulty_engine){.base.ops = &faulty_engine_ops,
                                       .inner = engine_mem_open(m->disk),
                                       .s = m->s,
                                       .m = m,
                                       .fail_ppm = m->engine.fail_ppm};
    m->config.engine = &m->engine.base;
}

void faulty_engine_close(struct member *m)
{
    if (m->engine.inner) engine_close(m->engine.inner);
    m->engine.inner = NULL;
}
