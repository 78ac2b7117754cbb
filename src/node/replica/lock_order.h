/* Decides the order in which requests that wait for key locks proceed at a group's leader
 * (docs/internals/two-phase-commit.md). Threading: event loop only.
 *
 * A claim is a request's place in the group's lock queue. A request that may wait for locks has one
 * `struct lock_claim *`, initially NULL. These functions set it when the request must wait. The
 * request calls lock_order_leave once it has run, leaves the group, or waits for its client. */
#ifndef SYNOD_NODE_REPLICA_LOCK_ORDER_H
#define SYNOD_NODE_REPLICA_LOCK_ORDER_H

#include "node/replica/group.h"
#include "redis/command/command.h"

/* Returns true if locks_take will now grant the request; conflicting lock owners have then been
 * aborted. Otherwise the request is queued in *claim. If *claim is already set, its copy of the
 * request is used. */
bool lock_order_admits_locks(struct group *g, const struct lock_request *request,
                             struct lock_claim **claim);
/* Returns true if the queued request may now proceed, and then aborts the conflicting lock
 * owners. */
bool lock_order_retry(struct group *g, struct lock_claim *claim);
/* Returns true if no transaction has locked the keys of this single-group command; the command
 * itself takes no locks. Otherwise queues it in *claim. If *claim is already set, call
 * lock_order_retry first. */
bool lock_order_admits_command(struct group *g, const struct command *cmd, const struct cmd_args *a,
                               struct lock_claim **claim);
/* Call after an evaluation stopped with VIEW_LOCKED. Adds the locked key that it reached
 * (v->locked) to the command's place in the lock queue. */
void lock_order_add_key(struct group *g, const struct command *cmd, const struct cmd_args *a,
                        const struct view *v, struct lock_claim **claim);
/* Both remove a request from the lock queue: they free *claim, if it is set, and set it to NULL.
 * Use lock_order_granted if the request obtained its locks. */
void lock_order_leave(struct lock_claim **claim);
void lock_order_granted(struct lock_claim **claim);
/* Call when the key was written, or when a woken client passed its wake-up on. `woke` means that a
 * blocked client was woken; newer pops of the key are then delayed so that this client is served
 * first. */
void lock_order_key_written(struct group *g, struct bytes key, bool woke);
/* Call when a blocked client found the key empty. Resumes the pops that were delayed for that
 * client. */
void lock_order_key_empty(struct group *g, struct bytes key);

#endif
