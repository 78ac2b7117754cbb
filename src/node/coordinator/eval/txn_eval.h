/* Evaluates a transaction's command, or EXEC with all its commands, on the coordinator. The command
 * runs on a view over the rows that the groups' leaders have returned. If it misses a row, the row
 * is fetched, and the command starts again or, if it can pause, continues.
 *
 * transaction_evaluate starts an evaluation, and must be called again whenever the requested locks
 * and rows have arrived. The evaluation passes its result to t->eval.report, possibly in a later
 * step of the event loop. It never replies to the client, commits, or starts another attempt, and
 * does not know whether the command shares a commit with others.
 *
 * Invariants:
 * - A run reads only rows that the attempt has locked, and writes only to its view. It can
 *   therefore be discarded and repeated.
 * - Every run of one attempt starts from the same seed, so that it accesses the same keys.
 *
 * All functions run on the event loop thread, except transaction_run. */
#ifndef SYNOD_NODE_COORDINATOR_EVAL_TXN_EVAL_H
#define SYNOD_NODE_COORDINATOR_EVAL_TXN_EVAL_H

#include "node/coordinator/state/transaction.h"
#include "node/replica/site.h"

/* ---- txn_eval.c ---- */
/* Starts or continues the evaluation of t->r. Requires the phase TXN_EVALUATING. */
void transaction_evaluate(struct transaction *t);
/* Call after TXN_EVAL_RAN to use the run's reply and writes. Returns false if the run has written a
 * key that has only a shared lock. The run is then discarded, and the exclusive lock requested. */
bool transaction_keep_run(struct transaction *t, const struct view *v);

/* Stops the evaluation with a result that has no view. */
static inline void txn_eval_report(struct transaction *t, enum txn_eval_result result)
{
    t->eval.report(t, result, NULL);
}

/* Stop the evaluation with TXN_EVAL_REJECTED, and write the error as reply_fail and reply_failf do.
 */
void txn_eval_reject(struct transaction *t, enum failure why);
void txn_eval_rejectf(struct transaction *t, enum failure why, const char *format, ...)
    __attribute__((format(printf, 3, 4)));

/* Creates the private buffer (t->view) that holds the writes of a BEGIN transaction until
 * COMMIT. */
void transaction_open_view(struct transaction *t);
/* The three steps of running a transaction's command on a worker thread. transaction_prepare_view
 * sets up the view `v` (the command's private buffer of reads and writes) on the event loop.
 * transaction_run executes the command on the worker. transaction_offload_done handles the result
 * on the event loop. A transaction opened by BEGIN passes its own view, t->view; any other passes a
 * new one. */
void transaction_prepare_view(struct transaction *t, enum site where, struct view *v);
/* Sets the time at which the next run on `v` takes place. */
void transaction_set_view_time(const struct transaction *t, struct view *v);
void transaction_run(struct transaction *t, struct view *v, struct buf *reply);
void transaction_offload_done(struct transaction *t, struct view *v);

/* The steps of an evaluation, for the members of a batch. */
/* Moves the transaction's time to the present. Call it before each stretch of runs. */
void transaction_advance_time(struct transaction *t);
/* Like transaction_prepare_view, but the run sees the writes that `v` already has. */
void transaction_prepare_next_run(struct transaction *t, enum site where, struct view *v);
/* Replaces t->reply with the error for v->refused. */
void transaction_put_refusal(struct transaction *t, const struct view *v);
/* Resets the limits and counters that apply to each command of a transaction separately. */
void transaction_reset_evaluation(struct transaction *t);
/* Runs the command on the event loop, on a view that transaction_prepare_view has set up. The
 * view refuses a long command with VIEW_LONG_RUNNING. */
void transaction_run_inline(struct transaction *t, struct view *v);
/* Upgrades shared locks on keys that the evaluation wrote, which happens when a read finds an
 * expired key and deletes it. Examines the effects from offset `from`. Returns the participant
 * to pass to transaction_lock_more, or UINT32_MAX if there is none. */
uint32_t transaction_upgrade_locks(struct transaction *t, const struct view *v, size_t from);
/* Handles the result of a run that could pause, whose reply is in t->reply. */
void transaction_evaluated(struct transaction *t, struct view *v);

/* ---- txn_fetch.c ---- */
/* Requests the locks or rows that the run on `v` lacked. May instead report a result. */
void transaction_fetch_missing(struct transaction *t, const struct view *v);
/* Returns the argument of lookahead_enable for a run on `v`. */
bool transaction_may_look_ahead(const struct transaction *t);

/* ---- txn_copy.c ---- */
/* Copies a large value to another hash slot in pieces, for COPY or RENAME, and then runs the
 * transaction's command again. `row` is an internal key, produced by the command's
 * previous run, that describes the needed copy (redis/internal/staged_copy.h). */
void transaction_copy(struct transaction *t, struct bytes row);

/* ---- txn_script.c ---- */
/* The number of requests on one node whose scripts can be paused at once. */
#define TXN_SCRIPTS_MAX 64u
/* Gives the transaction a stack and a Lua state (t->eval.script), unless it has them. Returns false
 * if the node has TXN_SCRIPTS_MAX in use. */
bool transaction_script_reserve(struct transaction *t);
/* Starts or continues the evaluation on the reserved stack. The stack is released when the
 * evaluation ends. */
void transaction_script_run(struct transaction *t);
bool transaction_script_is_paused(const struct transaction *t);
/* Abandons a paused evaluation, if there is one, and releases the stack. Call it before the request
 * is detached from the transaction. */
void transaction_script_end(struct transaction *t);
/* Returns false if the transaction is bound to a leader term that has ended. */
bool transaction_leader_is_unchanged(const struct transaction *t);
/* Frees the spare stacks and Lua states, at shutdown. */
void txn_scripts_free(struct node *n);

/* ---- txn_offload.c ---- */
/* Postpones running the transaction's command until the event loop has time for it, so that other
 * clients are not delayed. Then calls `resume`, unless the transaction was aborted meanwhile. */
void transaction_yield(struct transaction *t, void (*resume)(struct transaction *t));
/* Starts the evaluation of a long-running transaction on a worker thread. */
void transaction_offload(struct transaction *t);
/* At shutdown, frees the state of a transaction's command that was handed to a worker thread or
 * postponed. */
void transaction_offload_free(struct transaction *t);

/* ---- txn_report.c ---- */
/* Call when `t` has run the request of `member`, which may be `t` itself, on `v`, and keeps the
 * result. The reply must still be in t->reply. */
void transaction_note_run(struct transaction *t, struct transaction *member, const struct view *v);
/* Call just before the reply of that run is sent, and not if its attempt is aborted. */
void transaction_count_run(struct transaction *t);
/* Reports all writes of `t` to node_callbacks.on_evaluation, when it runs no further commands. */
void txn_report_end(const struct transaction *t, struct bytes effects);

#endif
