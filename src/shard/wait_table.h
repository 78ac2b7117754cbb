/* The blocked clients (such as BLPOP) that wait for a key of a group to be written, kept in the
 * memory of the group's leader.
 *
 * Each pair of key and class has a queue of waiters, oldest first. Waiters of the same class
 * compete for the same data, so a write wakes only the first of each class. Waiters of class 0
 * consume nothing, so a write wakes them all. A woken waiter that finds no data registers again
 * with its original time and regains its place.
 *
 * Iteration order is deterministic.
 *
 * Threading: event loop only. */
#ifndef SYNOD_SHARD_WAIT_TABLE_H
#define SYNOD_SHARD_WAIT_TABLE_H

#include "base/buf.h"
#include "base/map.h"

struct wait_table {    /* A zeroed struct is an empty table. */
    struct map queues; /* Maps the hash of a key to its queues. */
    uint32_t count;    /* The number of waiters. */
};

struct waiter;

struct waits_item {
    struct bytes key; /* Borrowed for the call. */
    uint64_t class;
    uint8_t db;
};

/* Registers a blocked client (such as BLPOP) as waiting for a write to the keys in `item`. `owner`
 * is passed to the callback that wakes it. `since` is the time at which the client began to wait,
 * on the caller's clock, and orders the queue of each key. The client stays registered until
 * waits_drop. */
struct waiter *waits_add(struct wait_table *w, void *owner, uint64_t since,
                         const struct waits_item *item, uint32_t items);
void waits_drop(struct wait_table *w, struct waiter *x);

/* The callback for each blocked client that a write wakes. It may unregister that client or leave
 * it queued, but must not change the table of blocked clients otherwise. */
typedef void waits_wake(void *ctx, void *owner);
/* Wakes blocked clients after a write to the key. Only the oldest is woken in each class of
 * clients that compete for the same data. Clients that consume nothing (class 0) are all woken. */
void waits_written(struct wait_table *w, uint8_t db, struct bytes key, waits_wake *wake, void *ctx);
/* Wakes every blocked client in the table, regardless of its keys. */
void waits_written_all(struct wait_table *w, waits_wake *wake, void *ctx);

void waits_check(const struct wait_table *w); /* Asserts the invariants of the table. */

#endif
