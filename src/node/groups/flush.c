/* Decides which group's memtable is flushed to the storage engine next. It starts a flush only
 * while no other one is running. Splits, jobs and backups may add one (groups_have_room_for_flush).
 */
#include "node/groups/flush.h"
#include "node/core/memory_budget.h"
#include "node/groups/groups.h"
#include "node/replica/backpressure.h"
#include "node/replica/log_hooks.h"

#define CHECK_INTERVAL             (50 * MS)
#define IDLE_CHECK_INTERVAL        (500 * MS) /* another program may fill the disk */
#define ENGINE_SIZE_INTERVAL       (1000 * MS)
#define COMPACTION_RESERVE_DIVISOR 4 /* 1/4 of the engine's size is kept free for compaction */
#define COMPACTION_RESERVE_MAX     (1ull << 30) /* enough for nearly every compaction */
#define RECLAIM_EVERY              (200 * MS)   /* on a full disk */
#define FAILING_FOR                (5000 * MS)  /* after the time of a failed flush's retry */
#define DELETE_ALLOWANCE_DIVISOR   4            /* of the memtables' limit */
#define DELETE_ALLOWANCE_MIN       (1u << 20)
#define STALL_MARGIN_DIVISOR       8 /* writes wait 1/8 of the budget before rejections begin */
/* The memtables' limit grows with the store, because larger flushes are merged less often. It grows
 * at most fourfold, because a restart must replay the log of all unflushed writes. */
#define MEMTABLE_STORE_DIVISOR 16
#define MEMTABLE_GROWTH_MAX    4
/* With any compaction debt, a node applies at most PACE_BYTES_MAX per second. That rate halves with
 * each PACE_HALVING_BYTES of debt. */
#define PACE_BYTES_MAX     (64u << 20)
#define PACE_BYTES_MIN     (1u << 20)
#define PACE_HALVING_BYTES (512u << 20)
#define PACE_LEAD_MAX      (1000 * MS) /* the longest pause after a large write */
#define PACE_FOLLOWER_LEAD (250 * MS)  /* beyond it, the entries of other leaders wait too */
#define FLUSHES_MAX        2           /* The pool has three threads. */
/* On a full disk, each group may flush a small memtable once, plus SMALL_FLUSH_BURST flushes for
 * the node. That allowance refills by one flush per SMALL_FLUSH_EVERY. */
#define SMALL_FLUSH_BYTES (256u << 10)
#define SMALL_FLUSH_BURST 16
#define SMALL_FLUSH_EVERY (10000 * MS)

size_t flush_memtable_limit(const struct node *n)
{
    const struct node_config *c = &n->config;
    uint64_t bytes = n->storage.flush.engine_bytes / MEMTABLE_STORE_DIVISOR;
    bytes = u64_min(bytes, c->budget_bytes / (2 * MEMTABLE_STALL_FACTOR));
    bytes = u64_min(bytes, MEMTABLE_GROWTH_MAX * (uint64_t)c->memtable_bytes);
    return (size_t)u64_max(bytes, c->memtable_bytes);
}

uint64_t flush_compaction_reserve_bytes(const struct node *n, uint64_t memtable_bytes)
{
    uint64_t bytes = (n->storage.flush.engine_bytes + memtable_bytes) / COMPACTION_RESERVE_DIVISOR;
    bytes += n->storage.flush.wipe_bytes;
    return bytes < COMPACTION_RESERVE_MAX ? bytes : COMPACTION_RESERVE_MAX;
}

/* Reserves the disk space that the engine needs regardless of client load: all memtables, plus one
 * compaction. A compaction writes its output before it deletes its input, and without compaction
 * deleted data is never freed. The deletion of all keys must fit beside it, because some rows,
 * such as a feed's stream, survive FLUSHALL and are then compacted. */
static void reserve_disk_space(struct node *n, size_t memory)
{
    struct engine *e = n->config.engine;
    if (e && n->now >= n->storage.flush.engine_bytes_at) {
        n->storage.flush.engine_bytes_at = n->now + ENGINE_SIZE_INTERVAL;
        n->storage.flush.engine_bytes = e->ops->disk_bytes(e);
        n->storage.flush.wipe_bytes = e->ops->wipe_bytes ? e->ops->wipe_bytes(e) : 0;
    }
    wal_set_reserve(n->wal, memory, flush_compaction_reserve_bytes(n, memory));
}

static void reclaim_run(void *ctx) /* on a pool thread */
{
    struct node *n = ctx;
    n->config.engine->ops->reclaim(n->config.engine);
}

static void reclaim_done(void *ctx)
{
    struct node *n = ctx;
    n->storage.flush.reclaiming = false;
}

bool groups_have_room_for_flush(const struct node *n)
{
    uint32_t running = 0;
    for (uint32_t i = 0; i < n->group_count; i++)
        running += n->group[i]->shard && layers_flushing(n->group[i]->shard->layers);
    return running < FLUSHES_MAX;
}

static struct group *find_unflushed_wipe(const struct node *n)
{
    for (uint32_t i = 0; i < n->group_count; i++) {
        struct group *g = n->group[i];
        if (g->shard && !g->lifecycle.dropping && n->now >= g->retention.flush_retry_at &&
            g->shard->wiped > g->shard->flushed && layers_has_wipe(g->shard->layers))
            return g;
    }
    return NULL;
}

/* Each flush adds files to level 0, which a full disk may have no space to merge. Small flushes are
 * therefore rationed. shadow.c flushes a small memtable that makes much data obsolete. */
static void flush_to_reclaim(struct node *n, struct group *largest)
{
    uint64_t *until = &n->storage.flush.small_flushes_until;
    struct group *wiped = find_unflushed_wipe(n);
    if (wiped && group_flush(wiped)) return;
    bool is_small = layers_memory(largest->shard->layers) < SMALL_FLUSH_BYTES &&
                    !largest->retention.flush_retry_at;
    if (*until < n->now) *until = n->now;
    if (is_small && *until - n->now > (n->group_count + SMALL_FLUSH_BURST) * SMALL_FLUSH_EVERY)
        return;
    if (group_flush(largest) && is_small) *until += SMALL_FLUSH_EVERY;
}

/* Deletes are still accepted on a full disk, but they free space only after a flush and a
 * compaction. Neither would start by itself, because the memtables have stopped growing. */
static void reclaim_disk_space(struct node *n, struct group *largest)
{
    struct engine *e = n->config.engine;
    n->storage.flush.reclaim_at = n->now + RECLAIM_EVERY;
    if (largest) flush_to_reclaim(n, largest);
    if (!e || !e->ops->reclaim || n->storage.flush.reclaiming) return;
    n->storage.flush.reclaiming = true;
    n->storage.flush.reclaim = (struct io_work){.run = reclaim_run, .done = reclaim_done, .ctx = n};
    io_work(n->io, &n->storage.flush.reclaim);
}

/* Returns true if writes must wait for flushes. Memtables of `total` bytes may fill the memory that
 * the caches and clients leave free, but not so far that the node starts to reject commands. Writes
 * never wait below the memtables' limit, because no flush would end the wait. */
static bool must_stall(struct node *n, size_t total)
{
    if (total > MEMTABLE_STALL_FACTOR * flush_memtable_limit(n)) return true;
    return total > flush_memtable_limit(n) &&
           !budget_has(n, n->config.budget_bytes / STALL_MARGIN_DIVISOR);
}

uint64_t flush_pace_bytes(uint64_t debt_bytes)
{
    uint64_t rate = PACE_BYTES_MAX >> u64_min(debt_bytes / PACE_HALVING_BYTES, 31);
    rate -= rate / 2 * (debt_bytes % PACE_HALVING_BYTES) / PACE_HALVING_BYTES;
    return u64_max(rate, PACE_BYTES_MIN);
}

/* Charges the bytes that were applied since the last check. On a full disk, only deletes can reduce
 * the debt, so they must not wait. */
static void update_pace(struct node *n, uint64_t applied_bytes)
{
    struct flush_state *f = &n->storage.flush;
    struct engine *e = n->config.engine;
    f->debt_bytes = e && e->ops->debt_bytes && !n->wal_status.full ? e->ops->debt_bytes(e) : 0;
    uint64_t cost =
        u64_min(applied_bytes, UINT32_MAX) * 1000 * MS / flush_pace_bytes(f->debt_bytes);
    uint64_t until = u64_max(f->paced_until + CHECK_INTERVAL, n->now) - CHECK_INTERVAL + cost;
    f->paced_until = f->debt_bytes ? u64_min(until, n->now + PACE_LEAD_MAX) : 0;
}

/* A catch-up waits before the node's own writes do. The entries of other leaders are ignored only
 * well after that point, so that a follower that is as fast as its leader ignores none. */
static void update_follower_stalls(struct node *n, size_t total, bool failing)
{
    struct flush_state *f = &n->storage.flush;
    size_t most = MEMTABLE_STALL_FACTOR * flush_memtable_limit(n);
    f->catch_up_stall = f->write_stall || (!failing && total > most / 2);
    f->entry_stall = f->write_stall && (total > most + most / 4 || !budget_available(n));
    f->entry_stall |= f->paced_until > n->now + PACE_FOLLOWER_LEAD;
}

void groups_resume_fetches(struct node *n)
{
    if (!n->replicas.has_delayed_fetches || !backpressure_has_eased(n)) return;
    n->replicas.has_delayed_fetches = false;
    for (uint32_t i = 0; i < n->group_count; i++) {
        struct group *g = n->group[i];
        if (g->wal.fetch_from) group_fetch(g, g->wal.fetch_from);
        g->wal.fetch_from = 0;
    }
}

static bool has_failing_flush(const struct group *g)
{
    uint64_t retry_at = g->retention.flush_retry_at;
    return g->shard && !g->lifecycle.dropping && retry_at && g->node->now < retry_at + FAILING_FOR;
}

static bool flushes_find_disk_full(const struct node *n)
{
    for (uint32_t i = 0; n->wal_status.full && i < n->group_count; i++)
        if (has_failing_flush(n->group[i])) return true;
    return false;
}

/* While flushes find the disk full, no flush would end a stall, and commands that add data are
 * rejected anyway. Each deleted key takes memory, so the deletes that this node accepts as a leader
 * get an allowance, however large the memtables were by then, or grow in a catch-up. FLUSHALL and
 * FEED DROP need little. */
static void update_stalls(struct node *n, size_t total)
{
    struct flush_state *f = &n->storage.flush;
    size_t allowance = flush_memtable_limit(n) / DELETE_ALLOWANCE_DIVISOR;
    if (allowance < DELETE_ALLOWANCE_MIN) allowance = DELETE_ALLOWANCE_MIN;
    bool failing = flushes_find_disk_full(n);
    if (!failing || total < f->exempt_bytes) f->exempt_bytes = total;
    bool writes = (!failing && must_stall(n, total)) || f->paced_until > n->now;
    bool deletes = f->memtables_over_limit && total > f->exempt_bytes + allowance;
    bool wakes = (f->write_stall && !writes) || f->delete_stall != deletes;
    f->write_stall = writes;
    f->delete_stall = deletes;
    update_follower_stalls(n, total, failing);
    for (uint32_t i = 0; wakes && i < n->group_count; i++) group_mark_active(n->group[i]);
}

/* Returns true if the memtables must be checked in this tick, regardless of CHECK_INTERVAL. Stalled
 * writers wait for the next flush to start, and fast writers must not cross the stall's margin
 * between two checks. A check relieves the WAL of one group only, so it grows meanwhile. */
static bool is_check_urgent(const struct node *n)
{
    uint64_t applied = n->replicas.applied_bytes - n->storage.flush.applied_bytes_at_check;
    uint64_t margin = n->config.budget_bytes / STALL_MARGIN_DIVISOR;
    uint32_t oldest;
    if (applied && !n->wal_status.full && wal_pressure(n->wal, &oldest)) return true;
    if (applied && n->storage.flush.debt_bytes) return true;
    return n->storage.flush.catch_up_stall || (margin && applied > margin / 8) ||
           applied > flush_memtable_limit(n) / 2;
}

static bool may_flush_for_wal(const struct group *g)
{
    return g && g->px && !g->lifecycle.dropping && g->node->now >= g->retention.flush_retry_at;
}

/* A memtable without writes still has some memory, above all after a former leader has rolled
 * writes back. No flush can free that, so a catch-up that waited for it would never go on. */
static bool has_unflushed_writes(const struct shard *s)
{
    return s->written_high > s->flushed || s->applied > s->flushed || layers_flushing(s->layers) ||
           layers_has_unflushed_fill(s->layers);
}

/* Flushes the largest memtable if all memtables together are too large. If the WAL is too long,
 * flushes a group that retains its oldest segment. */
void groups_flush_tick(struct node *n)
{
    size_t total = 0;
    struct group *largest = NULL;
    uint32_t oldest;
    bool flushing = false;
    if (n->replicas.applied_bytes == n->storage.flush.applied_bytes_at_check &&
        !n->storage.flush.memtables_over_limit && !n->storage.flush.delete_stall &&
        !n->storage.flush.write_stall && !n->wal_status.full && !wal_pressure(n->wal, &oldest) &&
        n->now < n->storage.flush.check_at + IDLE_CHECK_INTERVAL)
        return; /* nothing was applied, and no work is pending */
    if (is_check_urgent(n)) n->storage.flush.check_at = n->now;
    if (!node_every(n, &n->storage.flush.check_at, CHECK_INTERVAL)) return;
    update_pace(n, n->replicas.applied_bytes - n->storage.flush.applied_bytes_at_check);
    n->storage.flush.applied_bytes_at_check = n->replicas.applied_bytes;
    for (uint32_t i = 0; i < n->group_count; i++) {
        struct group *g = n->group[i];
        if (!g->shard || g->lifecycle.dropping || !has_unflushed_writes(g->shard)) continue;
        flushing |= layers_flushing(g->shard->layers);
        total += layers_memory(g->shard->layers);
        if (n->now < g->retention.flush_retry_at) continue;
        if (!largest || layers_memory(g->shard->layers) > layers_memory(largest->shard->layers))
            largest = g;
    }
    n->storage.flush.memtables_over_limit = total > flush_memtable_limit(n);
    update_stalls(n, total);
    reserve_disk_space(n, total);
    if (flushing) return; /* one at a time */
    bool begun = false;
    if (n->storage.flush.memtables_over_limit && largest) {
        begun = group_flush(largest);
    } else if (wal_pressure(n->wal, &oldest) && may_flush_for_wal(group_find(n, oldest))) {
        struct group *g = group_of(n, oldest);
        /* A flush frees no segment whose entries a feature needs. */
        begun = log_hooks_needed(g) > group_flushed(g) && group_flush(g);
        if (!begun) group_relieve_wal(g);
    }
    if (!begun && n->wal_status.full && n->now >= n->storage.flush.reclaim_at)
        reclaim_disk_space(n, largest);
}

/* Nodes die and data shrinks without any event in the groups that retain log for them. */
void groups_retention_tick(struct node *n)
{
    if (!retention_review(n)) return;
    for (uint32_t i = 0; i < n->group_count; i++) group_update_wal_floor(n->group[i]);
}
