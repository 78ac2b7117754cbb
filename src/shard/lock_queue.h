/* The requests that wait for locks in one group, in the memory of the group's leader
 * (docs/internals/two-phase-commit.md, "Waiting for locks"). The queue keeps new transactions from
 * starving a request that waits.
 *
 * A waiting request has a *claim* on its keys. A claim is not a lock and protects no data. It only
 * makes younger requests for conflicting locks wait behind it. Every wait therefore points to
 * something older or to a prepared transaction, so there is no deadlock.
 *
 * A *stalled* claim cannot proceed soon. It covers only those of its keys that are locked against
 * it, so that one slow transaction does not block the free keys of everything that waits for it.
 *
 * Keys are compared by hash; a collision only makes a younger request wait. The queue belongs to
 * the event loop, and iteration depends on the history of calls alone. */
#ifndef SYNOD_SHARD_LOCK_QUEUE_H
#define SYNOD_SHARD_LOCK_QUEUE_H

#include "shard/lock_table.h"

/* {0} is empty, and an empty queue owns no memory. */
struct lock_queue {
    struct map keys; /* by a hash of the key */
    uint32_t claims;
    uint32_t pops; /* claims of blocking pops */
};

struct claim_entry;

struct lock_claim {
    struct lock_queue *queue;
    struct lock_request request; /* its items are `items` */
    struct buf items;
    struct claim_entry *entries;
    bool pops;        /* it is a blocking pop's */
    bool has_waiters; /* a younger request has waited behind it */
    /* The remaining fields are set by the caller, and begin as zero. */
    uint64_t stalls_at;                   /* ns: the claim is stalled from then on */
    uint64_t since;                       /* ns: when it began to wait */
    uint64_t deferred_until, deferred_by; /* a pop that lets a woken client go first */
};

/* Adds a claim with a copy of the request. The caller ends it with lock_queue_remove. */
struct lock_claim *lock_queue_add(struct lock_queue *q, const struct lock_request *request,
                                  bool pops);
/* Adds sound items (shard/lock_table.h) to a claim. */
void lock_queue_extend(struct lock_claim *claim, struct bytes items);
void lock_queue_remove(struct lock_claim *claim); /* and frees it */

/* Returns an older claim that the request must wait behind, or NULL. A request does not wait for a
 * lock that its transaction already has in `locks`. */
struct lock_claim *lock_queue_find_blocker(const struct lock_queue *q,
                                           const struct lock_table *locks,
                                           const struct lock_request *request, uint64_t now);

/* Visits the claims of blocking pops on the key. `each` must not add or remove claims. */
void lock_queue_pops(const struct lock_queue *q, struct bytes key,
                     void (*each)(void *ctx, struct lock_claim *claim), void *ctx);

#endif
