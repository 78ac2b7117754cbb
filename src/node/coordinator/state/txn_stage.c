/* The legal transitions between a transaction's stages, and the invariants of each stage. */
#include "node/coordinator/state/txn_stage.h"
#include "node/coordinator/state/transaction.h"

#define TO(stage) (1u << TXN_STAGE_##stage)

/* A command may reach OVER from any stage, because it can be rejected and the node can stop. */
static const uint8_t successors[][TXN_STAGE_OVER + 1] = {
    [TXN_KIND_COMMAND] =
        {
            [TXN_STAGE_WAITING] = TO(QUEUED) | TO(POOLED) | TO(MEMBER) | TO(RUNNING) | TO(OVER),
            /* WAITING: it has left the FIFO. RUNNING: it is killed or abandoned, and aborts. */
            [TXN_STAGE_QUEUED] = TO(WAITING) | TO(RUNNING) | TO(OVER),
            /* WAITING: it leaves the pool, to begin or to join a batch. RUNNING: as above. */
            [TXN_STAGE_POOLED] = TO(WAITING) | TO(RUNNING) | TO(OVER),
            /* WAITING: the batch has released it unchanged. OVER: it has the batch's outcome. */
            [TXN_STAGE_MEMBER] = TO(WAITING) | TO(OVER),
            [TXN_STAGE_RUNNING] = TO(OVER),
        },
    [TXN_KIND_INTERACTIVE] = {[TXN_STAGE_WAITING] = TO(RUNNING), [TXN_STAGE_RUNNING] = TO(OVER)},
    [TXN_KIND_LEADER_SCRIPT] =
        {[TXN_STAGE_WAITING] = TO(RUNNING) | TO(OVER), [TXN_STAGE_RUNNING] = TO(OVER)},
};

static void check_invariants(const struct transaction *t)
{
    ASSERT((t->kind == TXN_KIND_INTERACTIVE) == (t->view != NULL));
    ASSERT((t->kind == TXN_KIND_LEADER_SCRIPT) == (t->at_leader.group != NULL));
    if (t->stage == TXN_STAGE_OVER) return;
    /* Up to the start of RUNNING, the attempt has sent nothing. */
    ASSERT(!t->parts && !t->in_flight && !t->machine.outstanding);
    ASSERT((t->kind == TXN_KIND_INTERACTIVE) == (t->r == NULL));
    ASSERT((t->stage == TXN_STAGE_MEMBER) == (t->batching.head != NULL));
    switch (t->stage) {
    case TXN_STAGE_QUEUED: ASSERT(t->queued); break;
    case TXN_STAGE_POOLED: ASSERT(t->batching.pool && !list_empty(&t->batching.pool_link)); break;
    case TXN_STAGE_MEMBER: ASSERT(!t->batching.batch && list_empty(&t->batching.pool_link)); break;
    }
}

void transaction_set_stage(struct transaction *t, enum txn_stage stage)
{
    ASSERT(successors[t->kind][t->stage] & 1u << stage);
    t->stage = (uint8_t)stage;
    check_invariants(t);
}
