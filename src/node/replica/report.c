/* Reports a leader's evaluations to the simulator (node/core/evaluation.h). */
#include "node/core/evaluation.h"
#include "node/replica/replica.h"

void replica_report(const struct group *g, struct node_evaluation *e, uint64_t seed)
{
    const struct node_callbacks *callbacks = &g->node->config.callbacks;
    if (!callbacks->on_evaluation) return;
    e->group = g->id;
    e->ballot = g->leadership.ballot;
    if (e->site == EVALUATION_AT_LEADER) e->position = g->shard->next;
    prng_init(&e->random, seed);
    callbacks->on_evaluation(callbacks->ctx, e);
}

void replica_report_deletions(const struct group *g, const struct view *v)
{
    replica_report(g, &(struct node_evaluation){.view = v, .effects = buf_bytes(&v->effects)}, 0);
}
