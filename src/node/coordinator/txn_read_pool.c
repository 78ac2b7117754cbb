/* Collects unrelated read-only transactions, so that they share their requests to the groups.
 *
 * A read waits in the pool until the end of the loop iteration, and longer only while
 * TXN_READ_BATCHES recent batches are in flight. An idle node therefore adds no latency, and the
 * batches grow with the load. Unrelated writers are never merged, because one failed group would
 * leave all their outcomes unknown. */
#include "node/coordinator/txn_coordinator.h"

#define RECENT_NS (2 * MS) /* an older batch no longer delays the next one */

static struct txn_read_pool *pool_of(const struct transaction *t)
{
    return &t->node->coordinator.read_pool;
}

static struct transaction *waiter_at(struct list *link)
{
    return LIST_OF(link, struct transaction, batching.pool_link);
}

bool txn_read_pool_enter(struct transaction *t)
{
    if (t->batching.pooled) return true;
    if (t->batching.role != TXN_BATCH_ANY || t->r->writes || t->tries || !t->items ||
        txn_queue_is_blocked(t))
        return false;
    t->batching.pooled = true;
    list_push(&pool_of(t)->waiting, &t->batching.pool_link);
    return true;
}

void txn_read_pool_leave(struct transaction *t)
{
    struct txn_read_pool *pool = pool_of(t);
    if (t->batching.pooled) list_remove(&t->batching.pool_link);
    t->batching.pooled = false;
    for (uint32_t i = 0; i < TXN_READ_BATCHES; i++) {
        if (pool->started[i].head != t) continue;
        pool->started[i] = (struct txn_read_batch){0};
        if (!list_empty(&pool->waiting)) /* makes the event loop run another iteration */
            transaction_tick_at(waiter_at(pool->waiting.next), t->node->now);
    }
}

/* Begins the oldest read, with as many of the others as fit. */
static void start_batch(struct txn_read_pool *pool, struct txn_read_batch *slot)
{
    struct transaction *head = waiter_at(pool->waiting.next);
    txn_read_pool_leave(head);
    struct list *l = pool->waiting.next;
    for (uint32_t i = 1; i < TXN_BATCH_MEMBERS_MAX && l != &pool->waiting; i++) {
        struct transaction *member = waiter_at(l);
        l = l->next;
        if (txn_batch_add_read(head, member)) txn_read_pool_leave(member);
    }
    *slot = (struct txn_read_batch){head, head->node->now + RECENT_NS};
    transaction_begin(head);
}

uint64_t txn_read_pool_run(struct node *n)
{
    struct txn_read_pool *pool = &n->coordinator.read_pool;
    uint64_t next = UINT64_MAX;
    for (uint32_t i = 0; i < TXN_READ_BATCHES && !list_empty(&pool->waiting); i++) {
        if (n->now >= pool->started[i].recent_until) start_batch(pool, &pool->started[i]);
        if (pool->started[i].recent_until < next) next = pool->started[i].recent_until;
    }
    return list_empty(&pool->waiting) ? UINT64_MAX : next;
}
