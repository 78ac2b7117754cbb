#include "node/coordinator/batch/txn_inspect.h"

#include "node/coordinator/eval/txn_eval.h"

struct paused_script_counts txn_inspect_scripts(const struct node *n)
{
    const struct node_stats *s = &n->stats;
    return (struct paused_script_counts){s->scripts_paused, s->script_waits, s->script_yields,
                                         s->scripts_killed};
}

uint32_t txn_inspect_batches(const struct node *n, struct batch_view *out, uint32_t max)
{
    const struct list *all = &n->coordinator.txns;
    uint32_t count = 0;
    for (const struct list *l = all->next; l != all && count < max; l = l->next) {
        const struct transaction *t = LIST_OF(l, const struct transaction, link);
        bool batch = t->batching.batch || t->batching.committed_batch;
        bool paused = !batch && transaction_script_is_paused(t);
        if (t->stage == TXN_STAGE_OVER || !(batch || paused)) continue;
        out[count] = txn_batch_view(t);
        if (paused) out[count].step = BATCH_SCRIPT_PAUSED;
        count++;
    }
    return count;
}
