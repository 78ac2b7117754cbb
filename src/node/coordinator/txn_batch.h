/* Transaction batching: one cross-group transaction executes several client requests, its members,
 * one after another on one view, and commits once (docs/internals/two-phase-commit.md, which also
 * states the rules B1 to B7). Participants cannot tell a batch from any other transaction.
 *
 * Every request has a struct transaction of its own. The first member, the head, takes the locks
 * and is evaluated as if it were alone. The other members lend it their requests and never begin
 * their own transactions. A batch gives them either their replies, if it commits, or an unknown
 * outcome. In every other case they return to the queue unchanged.
 *
 * - txn_batch.c chooses the members, runs them and ends the batch. It also collects unrelated
 *   read-only requests for a batch.
 * - txn_pipeline.c lets one connection have several cross-group requests.
 *
 * All functions run on the event loop thread. */
#ifndef SYNOD_NODE_COORDINATOR_TXN_BATCH_H
#define SYNOD_NODE_COORDINATOR_TXN_BATCH_H

#include "node/router/request.h"

struct transaction;

#define TXN_BATCH_MEMBERS_MAX 64u /* including the head */

/* The part that a request may take in batches. It only ever decreases. */
enum txn_batch_role {
    TXN_BATCH_INELIGIBLE, /* see txn_may_batch */
    TXN_BATCH_ALONE,      /* its batch was dissolved, possibly because of this request */
    TXN_BATCH_HEAD_ONLY,  /* it left a batch because it is too large or too slow */
    TXN_BATCH_ANY
};

/* A transaction's relation to batches. All zeroes mean that it always runs alone. */
struct txn_batching {
    struct txn_batch *batch;  /* the batch of which it is the head, or NULL */
    struct transaction *head; /* the head of the batch that it has joined, or NULL */
    struct list pool_link;    /* in the node's pool of reads, in TXN_STAGE_POOLED */
    uint8_t role;             /* enum txn_batch_role */
    bool committed_batch;     /* it was the head of a batch that has committed */
    /* The request was parsed behind another cross-group request of its connection, and its turn has
     * not come yet. Its deadline does not run meanwhile. */
    bool pipelined;
    bool promoted; /* see txn_begin_promoted */
};

/* ---- txn_batch.c ---- */
/* Call when the evaluation of `t` on the view `v` has succeeded. Returns false if no request can
 * join `t`; the caller then commits it. Otherwise takes the contents of `v`, which is left empty,
 * runs the other members and starts the commit, possibly in later steps of the event loop. */
bool txn_batch_extend(struct transaction *t, struct view *v);
/* Returns true if `t` is a head that has been evaluated, so that its other members are running or
 * committing. */
bool txn_batch_is_running(const struct transaction *t);
/* Runs the remaining members of a running batch, after locks, rows or a time slice have arrived. */
void txn_batch_continue(struct transaction *t);
/* Makes the read-only request of `member` part of the batch of `t`. Neither may have begun. The
 * member leaves the pool. Returns false, changing nothing, if it does not fit. */
bool txn_batch_add_read(struct transaction *t, struct transaction *member);
/* Call after transaction_plan. If txn_batch_add_read has given `t` members, requests the locks of
 * all of them and returns true. */
bool txn_batch_lock_reads(struct transaction *t);
/* Returns the number of requests that the transaction executes, which is 1 without a batch. */
uint32_t txn_batch_size(const struct transaction *t);
/* Calls `each` for `t` and for the other members of its batch, if any, in the order of execution.
 */
void txn_batch_each(struct transaction *t, void (*each)(void *ctx, struct transaction *member),
                    void *ctx);

/* Gives the request of `member` the outcome of the transaction `head`, and completes it. */
typedef void txn_reply_fn(const struct transaction *head, struct transaction *member);
/* Call when `t` has committed or its outcome is unknown. Calls `reply` for `t` itself, and then for
 * the other members, if any, in the order of their execution. Frees their transactions. */
void txn_batch_finish(struct transaction *t, bool committed, txn_reply_fn *reply);
/* Call if `t` is about to be aborted for a reason that may concern only one member. All members
 * will then run alone, so that each gets its own error or waits for its own keys. A promoted `t`
 * will return to the router. Returns false if `t` has no batch and is not promoted. Otherwise the
 * caller must retry `t`. */
bool txn_batch_dissolve(struct transaction *t);
/* Ends every relation of `t` to a batch or to the pool of reads. If `t` is a head, its members
 * return to the queue, so `t` must not commit anything that they have written. */
void txn_batch_detach(struct transaction *t);
/* Call when the timer of a head or a member fires. Enforces the batch's limit on waiting, and the
 * member's deadline and disconnection. Also limits the wait of a promoted `t` without a batch. */
void txn_batch_tick(struct transaction *t);

/* ---- txn_batch.c: the pool of reads ---- */
/* Call when `t` may begin. Returns true if it is a read that now waits in the pool instead, at
 * least until the end of this loop iteration. */
bool txn_read_pool_enter(struct transaction *t);
/* Removes `t` from the pool, or lets the next batch start if `t` was started from the pool. */
void txn_read_pool_leave(struct transaction *t);

/* ---- txn_pipeline.c ---- */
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
void txn_pipeline_return(struct request *r, const struct group *g, uint64_t deadline);
/* Returns the transaction of the client's next request if that is pipelined behind `t`, or NULL. */
struct transaction *txn_pipeline_next(const struct transaction *t);
/* Returns true if `t` is promoted and has waited so long that it must return to the router. There a
 * read does not wait for BEGIN, and a timeout has its usual error. Otherwise sets the timer of a
 * promoted `t` for that moment. */
bool txn_pipeline_is_overdue(struct transaction *t);
/* Returns true if `member` is promoted and may have written a key that a blocked client waits for.
 * It must then return to the router, because only a leader can delay the connection's next command
 * until that client is served (guarantee G20). `t` holds the locks, and may be `member` itself. */
bool txn_pipeline_may_wake(const struct transaction *t, const struct transaction *member);

#endif
