/* Connects the files at the top of the coordinator, which own a request from its arrival to its
 * reply. txn_coordinator.c handles all kinds of transaction (txn_stage.h). txn_interactive.c and
 * txn_leader.c add what is particular to BEGIN and to a leader's scripts. This header is internal
 * to the coordinator.
 *
 * All functions run on the event loop thread. */
#ifndef SYNOD_NODE_COORDINATOR_TXN_COORDINATOR_H
#define SYNOD_NODE_COORDINATOR_TXN_COORDINATOR_H

#include "node/coordinator/batch/txn_growth.h"
#include "node/coordinator/batch/txn_queue.h"
#include "node/coordinator/commit/txn_commit.h"
#include "node/coordinator/commit/txn_plan.h"
#include "node/coordinator/coordinator.h"
#include "node/coordinator/eval/txn_eval.h"

/* ---- txn_leader.c: transactions that a leader coordinates for a script of its group ----
 * These functions accept only such a transaction. */
/* Call after transaction_plan. If the leader or the keys' group has changed, ends the transaction,
 * returns its request to the router, and returns false. */
bool transaction_may_begin_at_leader(struct transaction *t);
/* Aborts the transaction because its script needs another group, and restarts the request as a
 * cross-group transaction on its client's node. */
void transaction_leave_group(struct transaction *t);
/* Returns true if the forwarding node can accept the reply now. Otherwise aborts the transaction;
 * the request runs again when credit arrives (router/flow_control.c). */
bool transaction_reply_has_credit(struct transaction *t, const struct view *v);
/* Fails the request like any other write whose outcome the leader does not know. */
void transaction_unknown_at_leader(struct transaction *t);

/* ---- txn_coordinator.c ---- */
/* Creates the coordinator's state for one attempt at a transaction, with a new transaction id. `r`
 * is the request to execute, or NULL for a transaction opened by BEGIN. */
struct transaction *transaction_new(struct node *n, enum txn_kind kind, struct request *r);
/* Starts to commit the writes in `v`, or rejects `t` if it may not commit them. */
void transaction_start_commit(struct transaction *t, const struct view *v);
/* Aborts a transaction that cannot be executed, releases its locks, and sends the client the error
 * in t->reply. A batch is dissolved instead, and a promoted request returns to the router. No
 * client gets the error then. */
void transaction_reject(struct transaction *t);
/* Sends the transaction's buffered reply (t->reply) to the client, and detaches the finished
 * request from the transaction. */
void transaction_reply(struct transaction *t);

/* ---- txn_interactive.c ---- */
/* Returns the client that owns the interactive transaction. */
const struct client *txn_session_client(const struct session *s);
/* Marks an interactive transaction as aborted by the server, with the error text `error`. The
 * client's commands receive a TXNABORT error with that cause until COMMIT or ROLLBACK. */
void txn_session_aborted(struct session *s, struct parsed_reply error);
/* Records a participant's error reply as the cause of an abort (transaction_note_cause). */
void txn_session_note_error(struct transaction *t, struct parsed_reply error);
/* Appends the text of an interactive transaction's TXNABORT error, with the recorded cause. */
void txn_session_put_abort(const struct transaction *t, struct reply *out);
/* Evaluates the current command or COMMIT, whose locks and rows have arrived. */
void txn_session_evaluate(struct transaction *t);
/* Sends the reply of an interactive transaction's command, which is in t->reply. Aborts the
 * transaction if the server has rejected the command, or if data that it has read expired before it
 * had locked all its keys. */
void txn_session_reply(struct transaction *t);
/* For an interactive transaction: starts the waiting command once the client's earlier commands
 * have finished. While the transaction is idle, periodically confirms that its locks are still
 * held. */
void txn_session_tick(struct transaction *t);

/* ---- txn_list.c ---- */
/* Returns the transaction's phase as a static string, for TXN LIST and TXN STATUS. */
const char *txn_phase_name(const struct transaction *t);

#endif
