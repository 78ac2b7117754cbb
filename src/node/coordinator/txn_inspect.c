#include "node/coordinator/txn_inspect.h"

#include "node/coordinator/txn_coordinator.h"
#include "node/core/evaluation.h"
#include "shard/key_layout.h"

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
        if (t->over || !(batch || paused)) continue;
        out[count] = txn_batch_view(t);
        if (paused) out[count].step = BATCH_SCRIPT_PAUSED;
        count++;
    }
    return count;
}

void txn_inspect_report_run(const struct transaction *t, const struct request *r,
                            const struct view *v)
{
    const struct node_callbacks *callbacks = &t->node->config.callbacks;
    if (!callbacks->on_evaluation) return;
    struct bytes effects = buf_bytes(&v->effects);
    if (effects.size) effects = keys_suffix(effects, t->eval.mark.effects);
    callbacks->on_evaluation(callbacks->ctx,
                             &(struct node_evaluation){EVALUATION_AT_COORDINATOR, r->command,
                                                       &r->args, r->db, v, t->eval.random, effects,
                                                       buf_bytes(&t->reply), .txn = t->id});
}

void txn_inspect_report_end(const struct transaction *t, struct bytes effects)
{
    const struct node_callbacks *callbacks = &t->node->config.callbacks;
    struct node_evaluation e = {EVALUATION_ENDS, .effects = effects, .txn = t->id};
    if (callbacks->on_evaluation) callbacks->on_evaluation(callbacks->ctx, &e);
}
