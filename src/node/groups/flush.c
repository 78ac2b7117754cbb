/* What the replicas of a node have in memory goes to the engine, one at a time. */
#include "node/groups/groups.h"

#define LOOK_EVERY        (50 * MS)
#define ENGINE_LOOK_EVERY (1000 * MS)
#define MERGE_SHARE       4            /* of the engine's bytes is kept free for merging them, */
#define MERGE_MAX         (1ull << 30) /* but no more than nearly every merge takes */
#define RECLAIM_EVERY     (200 * MS)   /* on a full disk */

/* What the engine must be able to write whatever clients do: all that is in memory only, and a
 * merge, whose output is there before its input goes, for without it nothing that is deleted
 * leaves. */
static void reserve_room(struct node *n, size_t memory)
{
    struct engine *e = n->config.engine;
    if (e && n->now >= n->engine_bytes_at) {
        n->engine_bytes_at = n->now + ENGINE_LOOK_EVERY;
        n->engine_bytes = e->ops->disk_bytes(e);
    }
    uint64_t merge = (n->engine_bytes + memory) / MERGE_SHARE;
    log_set_reserve(n->log, memory, merge < MERGE_MAX ? merge : MERGE_MAX);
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
static void reclaim_some(struct node *n, struct group *largest)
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
void seats_flush(struct node *n)
{
    size_t total = 0;
    struct group *largest = NULL;
    uint32_t oldest;
    bool flushing = false;
    if (n->applied_bytes == n->flush_bytes && !n->memory_over && !n->log_full &&
        !log_pressure(n->log, &oldest))
        return; /* nothing came, and nothing is left to do */
    if (!node_every(n, &n->flush_at, LOOK_EVERY)) return;
    n->flush_bytes = n->applied_bytes;
    for (uint32_t i = 0; i < n->group_count; i++) {
        struct group *g = n->group[i];
        if (!g->shard || g->dying) continue;
        flushing |= space_flushing(g->shard->space);
        total += space_memory(g->shard->space);
        if (n->now < g->flush_retry_at) continue;
        if (!largest || space_memory(g->shard->space) > space_memory(largest->shard->space))
            largest = g;
    }
    n->memory_over = total > n->config.memory_bytes;
    bool was_full = n->memory_full;
    n->memory_full = total > MEMORY_FULL * n->config.memory_bytes;
    for (uint32_t i = 0; was_full && !n->memory_full && i < n->group_count; i++)
        group_busy(n->group[i]);
    reserve_room(n, total);
    if (flushing) return; /* one at a time */
    bool begun = false;
    if (n->memory_over && largest) {
        begun = group_flush(largest);
    } else if (log_pressure(n->log, &oldest) && oldest < n->group_count &&
               n->group[oldest]->shard && !n->group[oldest]->dying &&
               n->now >= n->group[oldest]->flush_retry_at) {
        struct group *g = n->group[oldest];
        begun = group_flush(g);
        if (!begun) group_set_floor(g);
    }
    if (!begun && n->log_full && n->now >= n->reclaim_at) reclaim_some(n, largest);
}
