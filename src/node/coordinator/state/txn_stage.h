/* What kind of transaction a struct transaction is, and how far it has come.
 *
 * The struct is one attempt. A retry is a new struct of the same kind, which starts in the first
 * stage again. The usual path is WAITING, RUNNING, OVER, and txn_stage.c has the table of all
 * transitions with the invariants of each stage. Within RUNNING, the phase of t->machine tells how
 * far two-phase commit has come (txn/twopc.h).
 *
 * Threading: event loop only. */
#ifndef SYNOD_NODE_COORDINATOR_STATE_TXN_STAGE_H
#define SYNOD_NODE_COORDINATOR_STATE_TXN_STAGE_H

struct transaction;

/* The kind never changes. */
enum txn_kind {
    /* One command, EXEC or script, on the node that received it. The node retries it if it is
     * aborted. Only this kind queues for contended keys and shares commits. */
    TXN_KIND_COMMAND,
    /* Opened by BEGIN. Its commands arrive one by one, and t->view holds their writes. Only the
     * client can retry it (txn_interactive.c). */
    TXN_KIND_INTERACTIVE,
    /* A script of one group, which that group's leader coordinates so that the script can pause.
     * It is bound to one leader term (txn_leader.c). */
    TXN_KIND_LEADER_SCRIPT,
};

/* An attempt holds locks only from TXN_STAGE_RUNNING on. */
enum txn_stage {
    /* It waits for its turn on the connection, a back-off, back-pressure, or a script's stack. */
    TXN_STAGE_WAITING,
    TXN_STAGE_QUEUED,  /* behind another transaction of this node with its key (txn_queue.h) */
    TXN_STAGE_POOLED,  /* it waits to share a batch with other requests (txn_pool.c) */
    TXN_STAGE_MEMBER,  /* another transaction executes its request in a batch (txn_batch.h) */
    TXN_STAGE_RUNNING, /* it locks, evaluates, commits or aborts */
    TXN_STAGE_OVER,    /* it is freed once its last request to a group has been answered */
};

/* Every change of t->stage goes through this function, which asserts that the change is legal for
 * the transaction's kind, and that the invariants of the new stage hold. */
void transaction_set_stage(struct transaction *t, enum txn_stage stage);

#endif
