/* Schedules the background deletion of expired keys (shard/sweep.h) in the groups that this node
 * leads.
 *
 * Groups with expired keys are served round-robin. The node runs one deletion step in each
 * iteration of the event loop, so clients wait for at most one step. A step grows with the number
 * of commands since the previous one, so that expiry keeps up with clients that create keys. The
 * node runs only one disk prefetch for expiry at a time, which leaves the other background threads
 * to flushes and to clients' reads.
 *
 * Threading: event loop only. */
#ifndef SYNOD_NODE_REPLICA_EXPIRE_H
#define SYNOD_NODE_REPLICA_EXPIRE_H

#include "base/list.h"

#include <stdint.h>

struct group;
struct node;

struct group_expiry {
    struct list link;    /* in one of the node's queues, or in none */
    int64_t resume_ms;   /* the sweep pauses until group_time_ms reaches this */
    uint32_t prefetches; /* since the sweep last advanced */
};

void expiry_init(struct node *n);
void expiry_free(struct node *n); /* after replica_reads_free */
/* Queues the group for background deletion of expired keys if it has any. Otherwise sets the
 * group's timer to check again later. */
void group_expire(struct group *g);
/* The same without the pause between two passes, if searches are waiting for it. */
void group_expire_for_searches(struct group *g);
/* Deletes one batch of expired keys, and starts a background disk read if the deletion needs data
 * that is not in memory. Returns true if another batch is ready. */
bool expiry_turn(struct node *n);

#endif
