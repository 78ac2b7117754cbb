/* What the replicas of a node have in memory goes to the engine, one at a time. */
#include "node/groups/groups.h"

#define CHECK_INTERVAL             (50 * MS)
#define ENGINE_SIZE_INTERVAL       (1000 * MS)
#define COMPACTION_RESERVE_DIVISOR 4 /* of the engine's bytes is kept free for merging them, */
#define COMPACTION_RESERVE_MAX     (1ull << 30) /* but no more than nearly every merge takes */
#define RECLAIM_EVERY              (200 * MS)   /* on a full disk */

/* What the engine must be able to write whatever clients do: all that is in memory only, and a
 * merge, whose output is there before its input goes, for without it nothing that is deleted
 * leaves. */
static void reserve_disk_space(struct node *n, size_t memory)
{
    struct engine *e = n->config.engine;
    if (e && n->now >= n->engine_bytes_at) {
        n->engine_bytes_at = n->now + ENGINE_SIZE_INTERVAL;
        n->engine_bytes = e->ops->disk_bytes(e);
    }
    uint64_t compaction = (n->engine_bytes + memory) / COMPACTION_RESERVE_DIVISOR;
    wal_set_reserve(n->wal, memory,
                    compaction < COMPACTION_RESERVE_MAX ? compaction : COMPACTION_RESERVE_MAX);
}

static void reclaim_run(void *ctx) /* off the reactor */
{
    struct node *n = ctx;
    n->config.engine->ops->reclaim(n->config.engine);
}

static void reclaim_done(void *ctx)
{
    struct node *n = ctx;
    n->reclaiming = false;
}

/* On a full disk deletes go on. What they free appears once they are in the engine, and merged
 * there with what they delete; neither comes by itself, for the tables grow no more. */
static void reclaim_disk_space(struct node *n, struct group *largest)
{
    struct engine *e = n->config.engine;
    n->reclaim_at = n->now + RECLAIM_EVERY;
    if (largest) (void)group_flush(largest);
    if (!e || !e->ops->reclaim || n->reclaiming) return;
    n->reclaiming = true;
    n->reclaim = (struct io_work){.run = reclaim_run, .done = reclaim_done, .ctx = n};
    io_work(n->io, &n->reclaim);
}

/* The largest memory is flushed when there is too much of it; a group that holds the oldest segment
 * when the log is too long. */
void groups_flush_tick(struct node *n)
{
    size_t total = 0;
    struct group *largest = NULL;
    uint32_t oldest;
    bool flushing = false;
    if (n->applied_bytes == n->applied_bytes_at_check && !n->memtables_over_limit && !n->wal_full &&
        !wal_pressure(n->wal, &oldest))
        return; /* nothing came, and nothing is left to do */
    if (!node_every(n, &n->flush_check_at, CHECK_INTERVAL)) return;
    n->applied_bytes_at_check = n->applied_bytes;
    for (uint32_t i = 0; i < n->group_count; i++) {
        struct group *g = n->group[i];
        if (!g->shard || g->dropping) continue;
        flushing |= layers_flushing(g->shard->layers);
        total += layers_memory(g->shard->layers);
        if (n->now < g->flush_retry_at) continue;
        if (!largest || layers_memory(g->shard->layers) > layers_memory(largest->shard->layers))
            largest = g;
    }
    n->memtables_over_limit = total > n->config.memtable_bytes;
    bool was_full = n->write_stall;
    n->write_stall = total > MEMTABLE_STALL_FACTOR * n->config.memtable_bytes;
    for (uint32_t i = 0; was_full && !n->write_stall && i < n->group_count; i++)
        group_mark_active(n->group[i]);
    reserve_disk_space(n, total);
    if (flushing) return; /* one at a time */
    bool begun = false;
    if (n->memtables_over_limit && largest) {
        begun = group_flush(largest);
    } else if (wal_pressure(n->wal, &oldest) && oldest < n->group_count &&
               n->group[oldest]->shard && !n->group[oldest]->dropping &&
               n->now >= n->group[oldest]->flush_retry_at) {
        struct group *g = n->group[oldest];
        begun = group_flush(g);
        if (!begun) group_update_wal_floor(g);
    }
    if (!begun && n->wal_full && n->now >= n->reclaim_at) reclaim_disk_space(n, largest);
}
