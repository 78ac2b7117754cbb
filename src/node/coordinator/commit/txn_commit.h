/* Locks an attempt's keys and commits its writes (docs/internals/two-phase-commit.md). This layer
 * does not know how the writes were computed, or how many requests share them.
 *
 * The caller plans locks (txn_plan.h) and requests them, and gets `locked` when all have arrived
 * (struct txn_commit_callbacks). It may request more locks and rows any number of times. It then
 * calls transaction_set_writes and transaction_commit, and gets the outcome in `decided`.
 *
 * Invariants:
 * - An attempt can be aborted until PREPARE or APPLY is sent. Afterwards its outcome is the one
 *   that the groups report, or is unknown.
 * - t->in_flight counts the unanswered requests, and keeps the attempt allocated.
 * - A callback may run before the function that caused it returns.
 *
 * Threading: event loop only. */
#ifndef SYNOD_NODE_COORDINATOR_COMMIT_TXN_COMMIT_H
#define SYNOD_NODE_COORDINATOR_COMMIT_TXN_COMMIT_H

#include "node/coordinator/state/transaction.h"

/* ---- txn_commit.c ---- */
/* Passes an event (enum txn_event_type) about the participating group with index `part` to the
 * two-phase commit state machine. Then carries out the actions that the state machine returns, such
 * as sending requests. */
void transaction_event(struct transaction *t, uint8_t event, uint32_t part);
/* Requests the locks that the transaction newly needs from all their groups in parallel. A group
 * that was last contacted before `confirm_before` (a time in ns; 0 disables this) also gets a
 * request, to confirm that its locks are still held. Returns false if no request was sent. */
bool transaction_lock_round(struct transaction *t, uint64_t confirm_before);
/* Does the same for the one participant with index `part`. */
void transaction_lock_more(struct transaction *t, uint32_t part);
/* Reads more data for a transaction from the participating group with index `part`, outside the
 * two-phase commit state machine. Sends a LOCK request without new keys, which confirms the
 * existing locks and returns the stored records in [lo, hi) if that range is not empty. `done`
 * receives `t` as its context and must decrement t->in_flight, the count of outstanding
 * requests. */
void transaction_read(struct transaction *t, uint32_t part, struct bytes lo, struct bytes hi,
                      router_done_fn *done);
/* Repeats the requests that have failed and must succeed. Call it at t->resend_at. */
void transaction_resend(struct transaction *t);
/* Continues the transactions whose messages have been confirmed. Call it in every iteration. */
void txn_publish_turn(struct node *n);

/* ---- txn_writes.c ---- */
/* Gives each write in `v` to the participant that has its slot. `is_batch` is true if several
 * requests have written. Returns false, and aborts the attempt, if a slot has moved or a
 * batch has missed the first feed. */
bool transaction_set_writes(struct transaction *t, const struct view *v, bool is_batch);
/* Divides a log of uses (shard/access_table.h) among the participants. Each receives its part with
 * the request that commits or aborts the attempt. */
void transaction_add_uses(struct transaction *t, struct bytes uses);
/* Starts to commit the writes. Returns false, and sends nothing, if they are too large. */
bool transaction_commit(struct transaction *t, const struct view *v);

/* ---- txn_publish.c ---- */
/* Call for each member of the evaluated transaction `head`, after
 * transaction_set_writes. If it writes, takes over the member's messages and makes the commit use
 * PREPARE. */
void transaction_collect_messages(void *head, struct transaction *member);
/* Call before TXN_EV_YES is reported for a participant. If that vote commits the transaction,
 * publishes its messages. Returns true if txn_publish_turn will report the event instead. */
bool transaction_publish_on_vote(struct transaction *t, uint32_t part);
/* Returns a transaction whose last vote no longer has to wait, or NULL. */
struct transaction *transaction_take_confirmed(struct node *n);
void transaction_free_messages(struct transaction *t);

/* ---- txn_stall.c: releases the locks of a transaction that waits too long for one group ---- */
/* Records that the transaction is sending a request to the participating group with index `part`,
 * and starts the timeout that detects a group that does not reply. */
void transaction_stall_on_request(struct transaction *t, uint32_t part);
/* Records that a group has granted locks to the transaction. From the first grant on, the
 * transaction may block others, so its wait for the remaining groups is limited by a timeout. */
void transaction_stall_on_grant(struct transaction *t);
/* Checks whether a group has left a request without a reply for too long while the transaction
 * holds locks. If so, aborts the attempt, or probes the group if the transaction is interactive.
 * Sets the transaction's timer for the next check. */
void transaction_stall_tick(struct transaction *t);
/* Returns true if the transaction has all locks of a search, and a group is computing its part. */
[[nodiscard]] bool transaction_is_searching(const struct transaction *t);
/* When transaction attempt `t` is retried as `next`, passes on how many attempts timed out waiting
 * for a group, and which group that was. */
void transaction_stall_carry_over(struct transaction *t, struct transaction *next);
/* Avoids holding locks in healthy groups while waiting for an unresponsive one. If the
 * transaction's previous attempt timed out on a group, or a group's leader is unreachable, requests
 * only that group's locks and returns true. Otherwise returns false, and the caller locks all
 * groups at once. The retry of a scan likewise begins with the first group. Call it after
 * transaction_plan. */
bool transaction_lock_stalled_first(struct transaction *t);
/* For a transaction that first locked only a previously unresponsive group: requests the locks of
 * all other groups, now that the first has granted its locks. Returns false if there is nothing
 * left to lock. */
bool transaction_lock_others(struct transaction *t);

/* ---- txn_gc.c ---- */
/* Schedules the deletion of the record that stores a finished transaction's commit or abort
 * decision. `group` is the group that holds the record. Deletions are sent in batches. */
void txn_gc_schedule(struct node *n, uint32_t group, struct txn_id id);
void txn_gc_free(struct node *n);

/* ---- txn_flush.c ---- */

/* Chooses the restore point if the writes in `v` include a flush. All locks must be held. */
void transaction_note_flush(struct transaction *t, const struct view *v);
/* Moves the commit clock beyond that point. Returns false if its millisecond has not ended yet; the
 * writes must then wait. Returns true for a transaction without a flush. */
bool transaction_pass_restore_point(struct transaction *t);
/* Records a flush that has or may have committed. `outcome` is an enum txn_outcome. */
void transaction_record_flush(const struct transaction *t, uint8_t outcome);

/* Charges the rows and `more_bytes` to the request's user, unless they belong to a BEGIN session.
 * Returns false if the request must fail because that user is overdrawn. */
bool transaction_fits_maxbytes(struct transaction *t, size_t more_bytes);

#endif
