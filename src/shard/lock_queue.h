/* The queue of requests that wait for key locks in one group, kept in the memory of the group's
 * leader (docs/internals/two-phase-commit.md). It prevents new transactions from starving a waiting
 * request.
 *
 * A waiting request has a *claim* on its keys. A claim is not a lock and protects no data. It only
 * makes younger requests for conflicting locks wait behind it. A request therefore waits only for
 * an older request or for a prepared transaction, so there is no deadlock.
 *
 * A *stalled* claim is one that is not expected to proceed soon. It covers only those of its keys
 * on which another transaction holds a conflicting lock. One slow transaction therefore does not
 * block the free keys of every request that waits for it.
 *
 * A claim for many keys, that of a scan, a flush or a search, makes the younger requests wait that
 * conflict with it, until it stalls. That of a search is stalled while it waits behind a claim.
 *
 * Keys are compared by hash; a collision only makes a younger request wait. Iteration order is
 * deterministic.
 *
 * Threading: event loop only. */
#ifndef SYNOD_SHARD_LOCK_QUEUE_H
#define SYNOD_SHARD_LOCK_QUEUE_H

#include "shard/lock_table.h"

/* The requests that wait for key locks in one group. A zeroed struct is an empty queue, and an
 * empty queue owns no memory. */
struct lock_queue {
    struct map keys; /* Maps the hash of a key to the claims on it. */
    uint32_t claims;
    uint32_t pops; /* The number of claims of blocking pops, such as BLPOP. */
};

struct claim_entry;

struct lock_claim {
    struct lock_queue *queue;
    struct lock_request request; /* request.items points into `items`. */
    struct buf items;
    struct claim_entry *entries;
    bool pops;        /* The claim belongs to a blocking pop, such as BLPOP. */
    bool has_waiters; /* A younger request has waited behind this claim. */
    /* The remaining fields of a waiting request's queue entry start at zero, and the caller sets
     * them. */
    uint64_t stalls_at; /* The time (ns) from which the claim counts as stalled. */
    uint64_t since;     /* The time (ns) at which the request began to wait. */
    /* A blocking pop (such as BLPOP) uses these fields to delay itself, so that a client that was
     * already blocked on the key and has just been woken goes first. */
    uint64_t deferred_until, deferred_by;
};

/* Queues a copy of a lock request that must wait, and returns its claim (its place in the queue).
 * The caller ends the wait with lock_queue_remove. */
struct lock_claim *lock_queue_add(struct lock_queue *q, const struct lock_request *request,
                                  bool pops);
/* Adds more keys to those for which a queued lock request waits. `items` must be a valid encoded
 * list of lock modes and keys (shard/lock_table.h). */
void lock_queue_extend(struct lock_claim *claim, struct bytes items);
/* Removes a waiting lock request from its queue and frees its claim (queue entry). */
void lock_queue_remove(struct lock_claim *claim);

/* Returns the queue entry of an older, conflicting lock request that this request must wait behind,
 * or NULL if there is none. A request does not queue for a lock that its transaction already holds
 * in `locks`. */
struct lock_claim *lock_queue_find_blocker(const struct lock_queue *q,
                                           const struct lock_table *locks,
                                           const struct lock_request *request, uint64_t now);

/* Stores up to `max` of the claims on keys in `claims`, and returns their number. */
size_t lock_queue_list(const struct lock_queue *q, const struct lock_claim **claims, size_t max);

/* Calls `each` for every blocking pop (such as BLPOP) that is queued for a lock on the key. `each`
 * must not change the queue. */
void lock_queue_pops(const struct lock_queue *q, uint8_t db, struct bytes key,
                     void (*each)(void *ctx, struct lock_claim *claim), void *ctx);

#endif
