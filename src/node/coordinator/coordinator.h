/* coord: what concerns several groups at once, at the node that coordinates it: transactions
 * (txn*.c, txn_interactive.c for BEGIN), what a dead coordinator left (txn_recover.c), cuts of the
 * whole database (db_snapshot.c) and reading them (snapshot_read.h). The machines are in src/txn;
 * here their effects become calls.
 *
 * For `work` and `front`. It promises: all or nothing, strictly serializable, and no key stays
 * locked whoever dies (docs/internals/two-phase-commit.md). */
#ifndef SYNOD_NODE_COORDINATOR_COORDINATOR_H
#define SYNOD_NODE_COORDINATOR_COORDINATOR_H

#include "node/router/request.h"

/* ---- db_snapshot.c ---- */
/* A cut of the whole database, at its coordinator. Answers r, whose end is its own, with the
 * snapshot's name. job: that has it made for itself; 0: a user. */
void db_snapshot_create(struct node *n, struct request *r, uint64_t ttl_ms, uint64_t job);
void db_snapshot_creations_tick(struct node *n);
void db_snapshot_creations_free(struct node *n);
/* Every group lets go of what it keeps for the snapshot, as far as it can be reached: else that
 * goes with the next check of leases, or when its time is over. */
void db_snapshot_release(struct node *n, uint64_t snapshot_id);

/* ---- snapshot_lease.c ---- */
/* Extends or releases this node's pinned states, as the snapshot rows in group 0 require. */
void snapshot_leases_tick(struct node *n);

/* ---- txn_interactive.c ---- */
/* BEGIN ... COMMIT */
void txn_session_begin(struct client *c, const struct cmd_args *a, struct reply *out);
bool txn_session_is_read_only(const struct client *c);
/* One on keys: answered, or made a request of. */
void txn_session_command(struct client *c, const struct command *cmd, const struct cmd_args *a,
                         struct reply *out);
/* Answers, or makes a request of it. token: empty, or IDEMPOTENT's. */
void txn_session_commit(struct client *c, const struct command *cmd, const struct cmd_args *a,
                        struct bytes token, struct reply *out);
void txn_session_rollback(struct client *c, const struct cmd_args *a, struct reply *out);
void txn_session_savepoint(struct client *c, const struct cmd_args *a, struct reply *out);
void txn_session_free(struct client *c);   /* rolls back, if there is something */
#define TXN_SESSION_TIMEOUT_MS_MAX 3600000 /* of node->begin_ms_max */

/* ---- snapshot_stream.c ---- */
void snapshot_opens_tick(struct node *n);
void snapshot_opens_free(struct node *n);

/* ---- txn_coordinator.c ---- */
/* Makes a request of a command whose keys are of several groups, or a transaction. */
void txn_begin(struct client *c, const struct command *cmd, const struct cmd_args *a, bool traced);
/* Runs a command of this node's own as a transaction over the groups of its keys, and of its row
 * (txn_row); it has one at least. done is not called before this returns. */
void txn_run(struct node *n, const struct router_command *c);
/* A client's request that was for one group becomes a transaction; nothing of it was done. */
void txn_from_request(struct request *r);
/* Those whose scripts wait end, and nothing of them is done. Returns how many. */
uint32_t txn_kill_scripts(struct node *n);
/* Returns true if the request waits for contended keys (txn_queue.h) and has not been executed. */
bool txn_is_queued(const struct request *r);
void txn_free_all(struct node *n);

/* ---- txn_gc.c ---- */
void txn_gc_free(struct node *n);

/* ---- txn_list.c ---- */
void txn_list(struct node *n, struct reply *out); /* TXN LIST (txn_list.c) */

/* ---- txn_recover.c ---- */
void txn_recover_tick(struct group *g);
/* One that has something here: prepared, and its coordinator is gone or does not go on? */
bool txn_is_in_doubt(struct group *g, const struct lock_owner *o);
/* Its node is not there any more, or has been started anew. */
bool txn_coordinator_is_lost(struct node *n, struct txn_id id);

/* ---- txn_status.c ---- */
/* TXN STATUS (txn_status.c): becomes a request, or answers the error. */
void txn_status(struct client *c, const struct command *cmd, const struct cmd_args *a,
                struct reply *out);

#endif
