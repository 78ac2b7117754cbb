/* The coordinator's queue for contended keys (docs/internals/two-phase-commit.md).
 *
 * Each key has at most one owner per node: a running transaction that writes it. A transaction that
 * needs an owned key waits in that key's FIFO before it takes any lock. The leaders therefore see a
 * few waiters per key however many clients there are, and a request that will miss its deadline is
 * rejected before it has cost anything.
 *
 * The queue only limits load; isolation comes from the leaders' locks. Invariants:
 * - A waiting transaction is in one FIFO, owns no key and holds no lock, so the queue cannot
 *   deadlock, and a long FIFO does not delay transactions on the waiters' other keys.
 * - The head of a FIFO starts when the key is released, even if its other keys are owned, so a
 *   transaction with several hot keys does not starve.
 * - Readers own nothing and do not wait for each other, or for long behind one owner.
 *
 * An owner takes the transactions in its FIFOs into its batch (txn_batch.h). All functions run on
 * the event loop thread. */
#ifndef SYNOD_NODE_COORDINATOR_BATCH_TXN_QUEUE_H
#define SYNOD_NODE_COORDINATOR_BATCH_TXN_QUEUE_H

#include <stdbool.h>
#include <stdint.h>

struct transaction;

enum txn_admission {
    TXN_ADMIT_START,
    /* The transaction must keep waiting for a key that another transaction is using. Its timer
     * fires when it should check again whether it may start. */
    TXN_ADMIT_WAIT,
    /* The following results reject a queued transaction without executing it. */
    TXN_ADMIT_OVERLOAD, /* the key's queue is too long to finish before the deadline */
    /* The transaction is rejected because its deadline passed while the transactions ahead of it in
     * the queue were still waiting for their locks. */
    TXN_ADMIT_LOCKED,
    TXN_ADMIT_NO_STACK,  /* other long scripts used all stacks until the deadline (txn_script.c) */
    TXN_ADMIT_NO_LEADER, /* one of its keys is in a group without a reachable leader */
};

/* Decides whether a transaction attempt may start, must wait behind other transactions of this node
 * that write the same keys, or is rejected. The first call registers the keys in the command's
 * arguments with the queue. Blocking commands and the node's own internal transactions always
 * start. */
enum txn_admission txn_queue_admit(struct transaction *t);

/* Registers with the queue the keys that a running transaction is about to lock but did not
 * declare, such as keys that a script computed. Returns true if the transaction must now wait
 * behind another one for such a key; the caller must then abort this attempt and start a new
 * one. A batch never has to wait. */
bool txn_queue_defer(struct transaction *t);

/* Prevents one slow group from delaying queued transactions that do not need it. If a running
 * transaction has waited long for some group's locks, the transactions queued behind it for its
 * keys in other groups may start. Transactions that need its keys in the slow group then queue only
 * for those keys. Call it whenever the timer of a running transaction fires. */
void txn_queue_check_blocked(struct transaction *t);

/* When transaction attempt `from` is retried as `to`, hands over its place in the queue and the
 * keys that are reserved for it, so that the retry does not lose its turn. */
void txn_queue_move(struct transaction *from, struct transaction *to);

/* Removes a transaction that needs no more locks, or has ended, from the queue. The transactions
 * that wait for its keys start in a later step of the event loop. Does nothing if the transaction
 * is not in the queue. */
void txn_queue_leave(struct transaction *t);
/* Records that the transaction serves `requests` requests at once, as a member of a batch. */
void txn_queue_note_batch(struct transaction *t, uint32_t requests);

/* Calls `offer` for the transactions that wait for the keys of `owner`, oldest first in each FIFO,
 * until it returns false. Omits those that have a blocked key or whose client has given up. The
 * callback may call txn_queue_suspend for the waiter. */
void txn_queue_offer_waiters(struct transaction *head, const struct transaction *owner,
                             bool (*offer)(struct transaction *head, struct transaction *waiter));

/* Takes a transaction that joins a batch out of its FIFO, if it is in one, and lets it own its free
 * keys. If the batch does not commit, txn_queue_admit queues it again with its old rank. */
void txn_queue_suspend(struct transaction *t);

/* Returns true if the transaction has had to wait for a key, which is therefore contended. */
bool txn_queue_has_waited(const struct transaction *t);

/* Returns true if none of the keys that transaction_plan_keys has listed for `t` lacks a leader or
 * has an owner outside the batch of `head`. */
bool txn_queue_keys_are_free(const struct transaction *t, const struct transaction *head);

/* Returns the owner of the key for which `t` waits. Requires TXN_STAGE_QUEUED. */
const struct transaction *txn_queue_ahead(const struct transaction *t);

/* Returns true if an admitted transaction has a key that is known to be locked for long, or whose
 * group has no reachable leader. */
bool txn_queue_is_blocked(const struct transaction *t);

#endif
