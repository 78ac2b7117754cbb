/* Accounts for a coordinator's evaluations, and reports them to the simulator
 * (node/core/evaluation.h). */
#include "node/coordinator/eval/txn_eval.h"
#include "node/coordinator/commit/txn_commit.h"
#include "node/core/evaluation.h"
#include "shard/key_layout.h"
#include "redis/encoding/change.h"
#include "shard/effects.h"

static void report_run(const struct transaction *t, const struct request *r, const struct view *v)
{
    const struct node_callbacks *callbacks = &t->node->config.callbacks;
    if (!callbacks->on_evaluation) return;
    struct bytes effects = buf_bytes(&v->effects);
    if (effects.size) effects = keys_suffix(effects, t->eval.mark.effects);
    struct reader rest = reader_of(effects);
    struct effect first;
    if (effects_next(&rest, &first) == 1 && change_boundary_member(&first)) /* it is no write */
        effects = reader_take(&rest, reader_remaining(&rest));
    callbacks->on_evaluation(
        callbacks->ctx,
        &(struct node_evaluation){EVALUATION_AT_COORDINATOR, r->command, &r->args, r->caller.db, v,
                                  t->eval.random, effects, buf_bytes(&t->reply), .txn = t->id});
}

void transaction_note_run(struct transaction *t, struct transaction *member, const struct view *v)
{
    /* The leaders sample locks, and so see each key of a batch once, however many members use it.
     */
    bool sampled = member != t && member->seed % SAMPLE_EVERY == 0;
    member->eval.kept = (struct txn_kept_run){true, sampled, v->counts.hits, v->counts.keys_absent,
                                              t->eval.loop_ns};
    transaction_add_uses(t, buf_bytes(&v->uses));
    report_run(t, member->r, v);
}

/* Expired keys are counted for the whole transaction, when their deletion commits. */
void transaction_count_run(struct transaction *t)
{
    const struct txn_kept_run *run = &t->eval.kept;
    const struct request *r = t->r;
    if (!run->exists) return; /* COMMIT is no command on data */
    evaluation_end(
        t->node, &(struct evaluated){SITE_COORDINATOR, r->command, &r->args, r->caller.db,
                                     .counts = {run->hits, run->keys_absent}, .cpu_ns = run->cpu_ns,
                                     .reply_bytes = t->reply.size, .sampled = run->sampled});
    t->eval.kept.exists = false;
}

void txn_report_end(const struct transaction *t, struct bytes effects)
{
    const struct node_callbacks *callbacks = &t->node->config.callbacks;
    struct node_evaluation e = {EVALUATION_ENDS, .effects = effects, .txn = t->id};
    if (callbacks->on_evaluation) callbacks->on_evaluation(callbacks->ctx, &e);
}
