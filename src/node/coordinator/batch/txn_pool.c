/* Collects unrelated cross-group requests, so that they share one two-phase commit (txn_batch.h).
 * Reads and writes have separate pools.
 *
 * A request waits in its pool until the end of the loop iteration, and longer only while recent
 * batches of that pool are in flight. The batches therefore grow with the load. Writes are merged
 * only while the event loop is busy, because a group that fails during the commit keeps the keys of
 * all members locked. */
#include "node/coordinator/batch/txn_batch.h"
#include "node/coordinator/batch/txn_queue.h"
#include "node/coordinator/state/transaction.h"
#include "node/core/rtt.h"

/* An older batch no longer delays the next one. */
#define READS_RECENT  (2 * MS)
#define WRITES_RECENT (20 * MS)
#define MEASURE_EVERY (20 * MS)

static struct transaction *waiter_at(struct list *link)
{
    return LIST_OF(link, struct transaction, batching.pool_link);
}

/* The loop is busy once it works for half of the time. Batches reduce that work, so it stays busy
 * until it works for less than a quarter. */
static bool loop_is_busy(struct node *n)
{
    struct txn_pools *p = &n->coordinator.pools;
    uint64_t passed = n->now - p->measured_at;
    if (passed >= MEASURE_EVERY) {
        struct io_loop_stats loop;
        io_get_loop_stats(n->io, &loop);
        p->is_busy = loop.busy_ns - p->busy_ns >= passed / (p->is_busy ? 4 : 2);
        p->busy_ns = loop.busy_ns;
        p->measured_at = n->now;
    }
    return p->is_busy || n->config.loop_seems_busy;
}

static bool pipeline_writes(const struct transaction *t)
{
    while (t && !t->r->writes) t = txn_pipeline_next(t);
    return t;
}

/* A request whose keys are contended would be skipped. P5: a retry goes first with its age. */
struct txn_pool *txn_pool_for(const struct transaction *t)
{
    struct txn_pools *pools = &t->node->coordinator.pools;
    bool goes_first = (t->tries || txn_queue_has_waited(t));
    if (t->batching.role != TXN_BATCH_ANY || goes_first) return NULL;
    if (!pipeline_writes(t)) return &pools->reads;
    return loop_is_busy(t->node) ? &pools->writes : NULL;
}

void txn_pool_enter(struct txn_pool *pool, struct transaction *t)
{
    t->batching.pool = pool;
    pool->count++;
    list_push(&pool->waiting, &t->batching.pool_link);
    transaction_set_stage(t, TXN_STAGE_POOLED);
}

static void stop_waiting(struct transaction *t)
{
    if (list_empty(&t->batching.pool_link)) return;
    list_remove(&t->batching.pool_link);
    t->batching.pool->count--;
    if (t->stage == TXN_STAGE_POOLED) transaction_set_stage(t, TXN_STAGE_WAITING);
}

void txn_pool_leave(struct transaction *t)
{
    struct txn_pool *pool = t->batching.pool;
    if (!pool) return;
    stop_waiting(t);
    t->batching.pool = NULL;
    for (uint32_t i = 0; i < TXN_POOL_BATCHES; i++) {
        if (pool->started[i].head != t) continue;
        pool->started[i] = (struct txn_pool_batch){0};
        if (pool->count) /* makes the event loop run another iteration */
            transaction_tick_at(waiter_at(pool->waiting.next), t->node->now);
    }
}

void txn_pool_note_batch(const struct transaction *t, uint32_t unrelated, bool had_conflicts)
{
    struct txn_pool *pool = t->batching.pool;
    if (had_conflicts)
        pool->unrelated_max = (unrelated + 1) / 2;
    else if (pool->unrelated_max < TXN_BATCH_MEMBERS_MAX)
        pool->unrelated_max += 1 + pool->unrelated_max / 8;
}

static void start_batch(struct txn_pool *pool, struct txn_pool_batch *slot, uint64_t recent_until,
                        txn_pool_start_fn *start)
{
    struct transaction *head = waiter_at(pool->waiting.next);
    stop_waiting(head);
    *slot = (struct txn_pool_batch){head, recent_until};
    start(head, pool);
}

/* A batch that is full need not wait. Those of several databases begin together, so that no tenant
 * waits for the commits of all others. */
static uint64_t pool_run(struct node *n, struct txn_pool *pool, uint32_t slots, uint64_t recent_ns,
                         txn_pool_start_fn *start)
{
    struct txn_pool_batch *oldest = pool->started;
    if (!pool->count) return UINT64_MAX;
    for (uint32_t i = 1; i < slots; i++)
        if (pool->started[i].recent_until < oldest->recent_until) oldest = &pool->started[i];
    bool is_due = n->now >= oldest->recent_until;
    while (pool->count > (is_due ? 0 : pool->unrelated_max))
        start_batch(pool, oldest, n->now + recent_ns, start);
    return pool->count ? oldest->recent_until : UINT64_MAX;
}

void txn_pools_init(struct node *n)
{
    struct txn_pools *p = &n->coordinator.pools;
    list_init(&p->reads.waiting);
    list_init(&p->writes.waiting);
    p->reads.unrelated_max = p->writes.unrelated_max = TXN_BATCH_MEMBERS_MAX;
}

uint64_t txn_pools_run(struct node *n, txn_pool_start_fn *start)
{
    struct txn_pools *p = &n->coordinator.pools;
    uint64_t reads_at = pool_run(n, &p->reads, TXN_POOL_BATCHES, READS_RECENT, start);
    uint64_t writes_at =
        pool_run(n, &p->writes, 1, WRITES_RECENT + node_cluster_allowance(n), start);
    return reads_at < writes_at ? reads_at : writes_at;
}
