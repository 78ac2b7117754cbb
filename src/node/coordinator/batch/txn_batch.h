/* Transaction batching: one cross-group transaction executes several client requests, its members,
 * one after another on one view, and commits once (docs/internals/two-phase-commit.md, which also
 * states the rules B1 to B7 and P1 to P6). Participants cannot tell a batch from any other
 * transaction.
 *
 * Every request has a struct transaction of its own. The first member, the head, takes all locks
 * and is evaluated as if it were alone. The other members lend it their requests and never begin
 * their own transactions. A batch gives them either their replies, if it commits, or an unknown
 * outcome. In every other case they return to the queue unchanged.
 *
 * This layer decides when a request starts and which requests share its commit. It uses eval/ to
 * run the members, and a batch reports its result like any evaluation, to t->eval.report.
 *
 * - txn_queue.h and txn_growth.h delay requests before they take locks.
 * - txn_pool.c decides when a batch begins, and which unrelated requests share it.
 * - txn_batch.c adds the related requests, runs the members and ends the batch.
 * - txn_pipeline.c lets one connection have several cross-group requests.
 *
 * All functions run on the event loop thread. */
#ifndef SYNOD_NODE_COORDINATOR_BATCH_TXN_BATCH_H
#define SYNOD_NODE_COORDINATOR_BATCH_TXN_BATCH_H

#include "node/router/request.h"

struct transaction;

#define TXN_BATCH_MEMBERS_MAX 1024u /* including the head */

/* The member because of which a batch cannot go on. */
enum txn_batch_blame {
    TXN_BLAME_HEAD,
    TXN_BLAME_WAIT, /* any member, whose key is locked or whose group is slow */
    TXN_BLAME_ANY,  /* any member, for any other reason */
};

/* ---- txn_batch.c ---- */
/* Call when the evaluation of `t` on the view `v` has succeeded. Returns false if `t` has no
 * members; the caller then commits it. Otherwise takes the contents of `v`, which is left empty,
 * runs the other members and reports TXN_EVAL_BATCH_RAN, possibly in later steps of the event loop.
 */
bool txn_batch_extend(struct transaction *t, struct view *v);
/* Returns true if `t` is a head that has been evaluated, so that its other members are running or
 * committing. */
bool txn_batch_is_running(const struct transaction *t);
/* Runs the remaining members of a running batch, after locks, rows or a time slice have arrived. */
void txn_batch_continue(struct transaction *t);
/* Call when `t` may begin. Returns true if it now waits in a pool instead, at least until the end
 * of this loop iteration. */
bool txn_batch_enter_pool(struct transaction *t);
/* Adds the unrelated requests that wait in `pool` to the batch of `head`, which has not begun. */
void txn_batch_take_pooled(struct transaction *head, struct txn_pool *pool);
/* Call after transaction_plan. Adds the requests that wait for the keys of a member or are
 * pipelined behind one. Returns false if `t` has no members then. Otherwise requests the locks of
 * all of them, and returns true. */
bool txn_batch_lock(struct transaction *t);
/* Call whenever `t` has received the locks that it has requested. Releases the members whose keys
 * were skipped. */
void txn_batch_locked(struct transaction *t);
/* Returns the number of requests that the transaction executes, which is 1 without a batch. */
uint32_t txn_batch_size(const struct transaction *t);
/* Calls `each` for `t` and for the other members of its batch, if any, in the order of execution.
 */
void txn_batch_each(struct transaction *t, void (*each)(void *ctx, struct transaction *member),
                    void *ctx);

/* Gives the request of `member` the outcome of the transaction `head`, and completes it or passes
 * it to a new attempt. */
typedef void txn_reply_fn(const struct transaction *head, struct transaction *member);
/* Call when `t` has committed or its outcome is unknown. Calls `reply` for `t` itself, and then for
 * the other members, if any, in the order of their execution. Frees their transactions. */
void txn_batch_finish(struct transaction *t, bool committed, txn_reply_fn *reply);
/* Call if `t` is about to be aborted for a reason that may concern only one member. `t` and the
 * blamed members will then run alone or in smaller batches, so that each gets its own error or
 * waits for its own keys. A promoted `t` will return to the router. Returns false if `t` has no
 * batch and is not promoted. Otherwise the caller must retry `t`. */
bool txn_batch_dissolve(struct transaction *t, enum txn_batch_blame blame);
/* Ends every relation of `t` to a batch or to a pool. If `t` is a head, its members
 * return to the queue, so `t` must not commit anything that they have written. */
void txn_batch_detach(struct transaction *t);
/* Call when the timer of a head or a member fires. Enforces the batch's limit on waiting, and the
 * member's deadline and disconnection. Also limits the wait of a promoted `t` without a batch. */
void txn_batch_tick(struct transaction *t);

/* ---- txn_pool.c ---- */
void txn_pools_init(struct node *n);
/* Returns the pool in which `t` should wait if it can share a batch, or NULL. */
struct txn_pool *txn_pool_for(const struct transaction *t);
void txn_pool_enter(struct txn_pool *pool, struct transaction *t);
/* Begins `head`, with at most pool->unrelated_max of the requests that still wait in the pool. */
typedef void txn_pool_start_fn(struct transaction *head, struct txn_pool *pool);
/* Calls `start` for each batch that is due. Returns the time in ns of the next, or UINT64_MAX. */
uint64_t txn_pools_run(struct node *n, txn_pool_start_fn *start);
/* Removes `t` from its pool, or lets the next batch start if the pool has started `t`. */
void txn_pool_leave(struct transaction *t);
/* Reports how many members of the batch of `t` were unrelated, and whether many were skipped. */
void txn_pool_note_batch(const struct transaction *t, uint32_t unrelated, bool had_conflicts);

/* ---- txn_pipeline.c ---- */
/* Returns true if a cross-group command, or a packed EXEC, may share a transaction with others and
 * may be parsed while earlier ones of its connection are unfinished. */
bool txn_may_batch(const struct command *cmd, const struct cmd_args *a);
/* Returns true if `r` is a transaction that waits for its turn, and neither it nor any later
 * command of its connection has run. */
bool txn_pipeline_is_waiting(const struct request *r);
/* Call for the new transaction of an eligible request. Lets the parser go on to the client's next
 * command. `behind` is true if the parser has gone past an earlier request to reach this one. */
void txn_pipeline_enter(struct transaction *t, bool behind);
/* Returns true if the client's earlier commands and unread replies allow `t` to begin. Starts the
 * deadline of a pipelined request. */
bool txn_pipeline_admit(struct transaction *t);
/* Call for an admitted `t`. If it is promoted and would not gain from a batch, returns the group to
 * which its request must return. Otherwise returns NULL, also if a split has separated its keys. */
const struct group *txn_pipeline_demote(struct transaction *t);
/* Passes a demoted request, which its transaction has released, to the router. */
void txn_pipeline_return(struct request *r, const struct group *g);
/* Returns the transaction of the client's next request if that is pipelined behind `t`, or NULL. */
struct transaction *txn_pipeline_next(const struct transaction *t);
/* Returns true if `t` is promoted and has waited so long that it must return to the router. There a
 * read does not wait for BEGIN, and a timeout has its usual error. Otherwise sets the timer of a
 * promoted `t` for that moment. */
bool txn_pipeline_is_overdue(struct transaction *t);

#endif
