/* Coordinates transactions that span several groups, on the node that received the request. The
 * features and the frontend call it.
 *
 * The files in this folder own a request from its arrival to its reply. They connect the layers in
 * the subfolders, each of which uses only those after it (tools/layers):
 *
 * - batch/ decides when a request starts, and which requests share a commit (txn_batch.h).
 * - eval/ runs a command, and fetches the rows that it misses (txn_eval.h).
 * - commit/ locks keys and commits writes, with the state machine in src/txn (txn_commit.h). It
 *   also recovers the transactions of a failed coordinator (txn_recover.h).
 * - state/ defines struct transaction, with its stages and its trace (transaction.h).
 *
 * Guarantees: transactions are atomic and strictly serializable, and no key stays locked when a
 * node fails (docs/internals/two-phase-commit.md). All functions run on the event loop thread. */
#ifndef SYNOD_NODE_COORDINATOR_COORDINATOR_H
#define SYNOD_NODE_COORDINATOR_COORDINATOR_H

#include "node/coordinator/batch/txn_batch.h"
#include "node/coordinator/commit/txn_recover.h"

/* ---- txn_interactive.c ---- */
/* Handles BEGIN [READ ONLY] [TIMEOUT ms] [RETRY number]: opens an interactive transaction for the
 * client and writes OK or an error to `out`. */
void txn_session_begin(struct client *c, const struct cmd_args *a, struct reply *out);
/* Returns true if the client is inside a transaction that it opened with BEGIN READ ONLY. */
bool txn_session_is_read_only(const struct client *c);
/* Returns the approximate memory of the client's BEGIN transaction in bytes: its buffered writes,
 * the rows that it has read, and its locks. */
size_t txn_session_bytes(const struct client *c);
/* Handles a data command between BEGIN and COMMIT. Either writes an error to `out` at once, or
 * queues a request that replies after the command's keys are locked and it has run. */
void txn_session_command(struct client *c, const struct command *cmd, const struct cmd_args *a,
                         struct reply *out);
/* Handles COMMIT. Either writes an error to `out` at once, or queues a request that replies with
 * the outcome. `token` has the idempotency_token_args of `IDEMPOTENT token COMMIT`, or is empty. */
void txn_session_commit(struct client *c, const struct command *cmd, const struct cmd_args *a,
                        struct cmd_args token, struct reply *out);
/* Handles ROLLBACK, which aborts the client's transaction, and ROLLBACK TO, which undoes the writes
 * after a savepoint. Writes OK or an error to `out`. */
void txn_session_rollback(struct client *c, const struct cmd_args *a, struct reply *out);
/* Enforces the rule of guarantee G3 for BEGIN. Call it for every command that has failed with
 * `error` outside the transaction's own evaluation, except inside MULTI. `cmd` and `a` are the
 * command without its wrapper; `cmd` is NULL if it is unknown. May abort or end the client's
 * transaction, or open an aborted one. */
void txn_session_on_error(struct client *c, const struct command *cmd, const struct cmd_args *a,
                          struct parsed_reply error);
/* If the client's transaction has been aborted, writes its error to `out` and returns true. It is
 * for PING and ECHO, with which pools check a connection. */
bool txn_session_fails_health_check(const struct client *c, struct reply *out);
/* Handles SAVEPOINT name inside BEGIN. Writes OK or an error to `out`. */
void txn_session_savepoint(struct client *c, const struct cmd_args *a, struct reply *out);
/* Rolls back the client's interactive transaction, if it has one, and frees its state. */
void txn_session_free(struct client *c);
/* The highest value, one hour, to which an operator may set begin-timeout-max, the limit on the
 * duration of a BEGIN transaction. */
#define TXN_SESSION_TIMEOUT_MS_MAX 3600000

/* ---- txn_coordinator.c ---- */
/* Starts a cross-group transaction for a client's command or EXEC whose keys are in several groups.
 * The client receives the reply when the transaction ends. `traced` requests TRACE output. Returns
 * the request, which the client's queue owns. */
struct request *txn_begin(struct client *c, const struct command *cmd, const struct cmd_args *a,
                          enum trace_form traced);
/* Like txn_begin, for a command of one group that satisfies txn_may_batch. The command shares a
 * commit with its neighbours in the pipeline if it can, and otherwise returns to the router. */
void txn_begin_promoted(struct client *c, const struct command *cmd, const struct cmd_args *a);
/* Runs a command that this node itself issues, for example for a map-reduce job, as a cross-group
 * transaction. The transaction locks the command's keys and any internal record that the command
 * updates (txn_row_key), and must have at least one of these to lock. The completion callback is
 * never called before this function returns. */
void txn_run(struct node *n, const struct router_command *c);
/* Turns a client's request, which was routed to a single group but turned out to need others, into
 * a cross-group transaction. No part of the request may have been executed. */
void txn_from_request(struct request *r);
/* Implements SCRIPT KILL on this node: aborts the transactions that contain a script, have not
 * started to commit, and are long-running or at least 100 ms old. They change no data. Returns the
 * number aborted. */
uint32_t txn_kill_scripts(struct node *n);
/* Returns true if the request's transaction has not started yet, because it is queued on this node
 * behind other transactions that write the same keys (txn_queue.h). */
bool txn_is_queued(const struct request *r);
/* Abandons all transactions that this node coordinates, at shutdown. */
void txn_free_all(struct node *n);
/* Returns true if an attempt that started at or before that time may hold unsent messages. */
bool txn_has_unsent_messages(const struct node *n, uint64_t started_by);
/* Starts the pooled transactions that are ready, in batches. Call it in every loop iteration, after
 * the timers. Returns the time in ns by which it must be called again, or UINT64_MAX. */
uint64_t txn_begin_pooled(struct node *n);

/* ---- txn_leader.c ---- */
/* Turns a waiting request with a script, for a group that this node leads, into a transaction
 * within that group, so that the script can pause. No part of the request may have been executed.
 * The request may return to the group's queue later. */
void txn_from_leader(struct request *r);

/* ---- txn_list.c ---- */
/* Writes the reply to TXN LIST: the transactions that this node coordinates, and those that hold
 * locks in the groups that it leads. */
void txn_list(struct node *n, struct reply *out);

/* ---- txn_status.c ---- */
/* Handles TXN STATUS id. Writes an error to `out` if the id is malformed. Otherwise queries all
 * groups for the transaction's state and replies later. */
void txn_status(struct client *c, const struct command *cmd, const struct cmd_args *a,
                struct reply *out);

#endif
