/* The order in which requests that wait for locks proceed at a group's leader
 * (docs/internals/two-phase-commit.md, "Waiting for locks"). Used on the event loop only.
 *
 * A request that may wait for locks has one `struct lock_claim *`, at first NULL. These functions
 * set it when the request must wait. The request ends its claim with lock_order_leave once it has
 * run, leaves the group, or waits for its client. */
#ifndef SYNOD_NODE_REPLICA_LOCK_ORDER_H
#define SYNOD_NODE_REPLICA_LOCK_ORDER_H

#include "node/replica/group.h"
#include "redis/command/command.h"

/* Returns true if locks_take will grant the request now; owners in its way have then been aborted.
 * If there is a claim already, the claim's copy of the request is used. */
bool lock_order_admits_locks(struct group *g, const struct lock_request *request,
                             struct lock_claim **claim);
/* Returns true if nothing goes before the claim any more, and aborts the owners in its way. */
bool lock_order_retry(struct group *g, struct lock_claim *claim);
/* Returns true if the keys of a command of one group are free; the command takes no locks. If it
 * has a claim already, call lock_order_retry first. */
bool lock_order_admits_command(struct group *g, const struct command *cmd, const struct cmd_args *a,
                               struct lock_claim **claim);
/* The command's view was refused with VIEW_LOCKED: the command also waits for v->locked. */
void lock_order_add_key(struct group *g, const struct command *cmd, const struct cmd_args *a,
                        const struct view *v, struct lock_claim **claim);
/* Both free *claim, if there is one, and set it to NULL. _granted: the request has its locks. */
void lock_order_leave(struct lock_claim **claim);
void lock_order_granted(struct lock_claim **claim);
/* The key was written, or a client passed its turn on; woke: this woke a blocked client. */
void lock_order_key_written(struct group *g, struct bytes key, bool woke);
/* A blocked client found nothing under the key. */
void lock_order_key_empty(struct group *g, struct bytes key);

#endif
