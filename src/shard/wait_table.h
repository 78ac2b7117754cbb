/* Who waits for a key of a group to be written, in the memory of the group's leader.
 *
 * For each key and class there is a row of waiters; who began first stands in front. A write wakes
 * the first of each class, for what was written is for one of them; those of class 0 take nothing,
 * so all of them are woken. Whoever finds nothing comes again and has its old place.
 *
 * Iteration depends on the history of calls alone. */
#ifndef SYNOD_SHARD_WAIT_TABLE_H
#define SYNOD_SHARD_WAIT_TABLE_H

#include "base/buf.h"
#include "base/map.h"

struct wait_table {    /* {0} is empty */
    struct map queues; /* by a hash of the key */
    uint32_t count;    /* waiters */
};

struct waiter;

struct waits_item {
    struct bytes key; /* borrowed for the call */
    uint64_t class;
};

/* since: when it began to wait, by the caller's clock. It is there until it is dropped. */
struct waiter *waits_add(struct wait_table *w, void *owner, uint64_t since,
                         const struct waits_item *item, uint32_t items);
void waits_drop(struct wait_table *w, struct waiter *x);

/* Calls wake for each that is to be woken, which drops that one, or leaves it where it stands, and
 * does nothing else to w. */
typedef void waits_wake(void *ctx, void *owner);
void waits_written(struct wait_table *w, struct bytes key, waits_wake *wake, void *ctx);
void waits_written_all(struct wait_table *w, waits_wake *wake, void *ctx);

void waits_check(const struct wait_table *w); /* asserts what must hold */

#endif
