/* The coordinator's queue for contended keys (docs/internals/two-phase-commit.md, "Overload").
 *
 * Each key has at most one owner per node: a running transaction that writes it. A transaction that
 * needs an owned key waits in that key's FIFO before it takes any lock. So the leaders see a few
 * waiters per key however many clients there are, and a request that will miss its deadline is
 * refused before it has cost anything.
 *
 * The queue only limits load; isolation comes from the leaders' locks. Invariants:
 * - A waiting transaction is in one FIFO, owns no key and holds no lock, so the queue cannot
 *   deadlock, and a long FIFO does not delay transactions on the waiters' other keys.
 * - The head of a FIFO starts when the key is released, even if its other keys are owned, so a
 *   transaction with several hot keys does not starve.
 * - Readers own nothing and do not wait for each other.
 *
 * The transactions in one FIFO are those that could commit together as a batch. Event loop only. */
#ifndef SYNOD_NODE_COORDINATOR_TXN_QUEUE_H
#define SYNOD_NODE_COORDINATOR_TXN_QUEUE_H

#include <stdbool.h>

struct transaction;

enum txn_admission {
    TXN_ADMIT_START,
    TXN_ADMIT_WAIT, /* the transaction's alarm rings when the answer may have changed */
    /* Refusals; nothing was executed. */
    TXN_ADMIT_OVERLOAD,  /* the FIFO is too long for the deadline */
    TXN_ADMIT_LOCKED,    /* the deadline passed, and the key's owners never got their locks */
    TXN_ADMIT_NO_LEADER, /* one of its keys is in a group without a reachable leader */
};

/* Decides whether a try that has not begun may begin. The first call enters the queue with the
 * declared keys. Blocking commands and the node's own transactions always start. */
enum txn_admission txn_queue_admit(struct transaction *t);

/* Registers the undeclared keys of the current lock round. Returns true if one of them is contended
 * and the transaction now waits for it; the caller must then end this try and make another. */
bool txn_queue_defer(struct transaction *t);

/* Call whenever the alarm of a running transaction rings. If the transaction has waited long for
 * the locks of some group, its keys there are marked as blocked and it gives up its other keys. */
void txn_queue_check_blocked(struct transaction *t);

/* Moves the place in the queue, and the owned keys, to the request's next try. */
void txn_queue_move(struct transaction *from, struct transaction *to);

/* The transaction needs no more locks, or has ended. Starts its successors in a later step of the
 * event loop. Does nothing if the transaction is not in the queue. */
void txn_queue_leave(struct transaction *t);

bool txn_queue_is_waiting(const struct transaction *t);

#endif
