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

/* Returns true if a transaction's request for key locks can be granted now; any transactions that
 * held conflicting locks have then been aborted. Otherwise the request joins the lock queue, and
 * *claim is set to its place. If *claim is already set, the request stored there is used. */
bool lock_order_admits_locks(struct group *g, const struct lock_request *request,
                             struct lock_claim **claim);
/* Gives an open transaction those of the locks in `items` that it can have without waiting and
 * without aborting another. */
void lock_order_take_free(struct group *g, const struct lock_owner *o, struct bytes items);
/* Retries a request that waits in the queue for key locks. Returns true if it may now proceed, and
 * then aborts the transactions that hold conflicting locks. */
bool lock_order_retry(struct group *g, struct lock_claim *claim);
/* Returns true if an ordinary single-group command may run, because no transaction has locked its
 * keys; the command itself takes no locks. Otherwise the command joins the lock queue, and *claim
 * is set to its place. If *claim is already set, call lock_order_retry first. */
bool lock_order_admits_command(struct group *g, const struct command *cmd, const struct cmd_args *a,
                               uint8_t db, struct lock_claim **claim);
/* Call after a running command, such as a script, was stopped because it reached a key that a
 * transaction has locked. Adds that key (v->miss.locked) to the keys for which the command waits in
 * the lock queue. */
void lock_order_add_key(struct group *g, const struct command *cmd, const struct cmd_args *a,
                        uint8_t db, const struct view *v, struct lock_claim **claim);
/* Gives a writer's wait the age of its claim, which may be NULL. The writer must not sleep behind a
 * younger owner: it may abort that owner, which may in turn wait behind the claim. */
void lock_order_date_wait(const struct lock_claim *claim, struct lock_wait *w);
/* These two functions remove a request from the queue for key locks: they free its queue entry
 * (*claim), if it has one, and set the pointer to NULL. Use lock_order_granted if the request
 * obtained its locks. */
void lock_order_leave(struct lock_claim **claim);
void lock_order_granted(struct lock_claim **claim);
/* Keeps blocking pops such as BLPOP fair. Call it when the key was written, or when a woken client
 * passes its wake-up to the next blocked client. `woke` means that a client blocked on the key was
 * woken; newer pops of the key are then delayed so that this client is served first. */
void lock_order_key_written(struct group *g, uint8_t db, struct bytes key, bool woke);
/* Call when a client in a blocking pop such as BLPOP found the key empty. Resumes other clients'
 * pops of the key, which were delayed so that this client would be served first. */
void lock_order_key_empty(struct group *g, uint8_t db, struct bytes key);
/* For tests. Asserts that younger transactions have not overtaken the waiting request that has this
 * claim. */
void lock_order_check(const struct group *g, const struct lock_claim *claim);

#endif
