/* Reports a coordinator's evaluations to the simulator (node/core/evaluation.h). */
#include "node/coordinator/eval/txn_eval.h"
#include "node/core/evaluation.h"
#include "shard/key_layout.h"

void txn_report_run(const struct transaction *t, const struct request *r, const struct view *v)
{
    const struct node_callbacks *callbacks = &t->node->config.callbacks;
    if (!callbacks->on_evaluation) return;
    struct bytes effects = buf_bytes(&v->effects);
    if (effects.size) effects = keys_suffix(effects, t->eval.mark.effects);
    callbacks->on_evaluation(
        callbacks->ctx,
        &(struct node_evaluation){EVALUATION_AT_COORDINATOR, r->command, &r->args, r->caller.db, v,
                                  t->eval.random, effects, buf_bytes(&t->reply), .txn = t->id});
}

void txn_report_end(const struct transaction *t, struct bytes effects)
{
    const struct node_callbacks *callbacks = &t->node->config.callbacks;
    struct node_evaluation e = {EVALUATION_ENDS, .effects = effects, .txn = t->id};
    if (callbacks->on_evaluation) callbacks->on_evaluation(callbacks->ctx, &e);
}
