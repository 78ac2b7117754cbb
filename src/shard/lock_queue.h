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
 * Keys are compared by hash; a collision only makes a younger request wait. Iteration order is
 * deterministic.
 *
 * Threading: event loop only. */
#ifndef SYNOD_SHARD_LOCK_QUEUE_H
#define SYNOD_SHARD_LOCK_QUEUE_H

#include "shard/lock_table.h"

/* A zeroed struct is an empty queue, and an empty queue owns no memory. */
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
    /* The remaining fields start at zero and are set by the caller. */
    uint64_t stalls_at; /* The time (ns) from which the claim counts as stalled. */
    uint64_t since;     /* The time (ns) at which the request began to wait. */
    /* Used by a blocking pop that lets a woken client go first. */
    uint64_t deferred_until, deferred_by;
};

/* Queues a waiting lock request, which is copied, and returns its claim. The caller ends the claim
 * with lock_queue_remove. */
struct lock_claim *lock_queue_add(struct lock_queue *q, const struct lock_request *request,
                                  bool pops);
/* Adds more keys to a waiting request's claim. `items` must be a valid list of lock items
 * (shard/lock_table.h). */
void lock_queue_extend(struct lock_claim *claim, struct bytes items);
/* Removes the claim from its queue and frees it. */
void lock_queue_remove(struct lock_claim *claim);

/* Returns an older waiting request (claim) that this request must queue behind, or NULL if there is
 * none. A request does not queue for a lock that its transaction already holds in `locks`. */
struct lock_claim *lock_queue_find_blocker(const struct lock_queue *q,
                                           const struct lock_table *locks,
                                           const struct lock_request *request, uint64_t now);

/* Calls `each` for the claims of blocking pops (such as BLPOP) that wait for a lock on the key.
 * `each` must not add or remove claims. */
void lock_queue_pops(const struct lock_queue *q, struct bytes key,
                     void (*each)(void *ctx, struct lock_claim *claim), void *ctx);

#endif
