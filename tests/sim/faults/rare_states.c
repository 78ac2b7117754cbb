/* Aims faults at rare states. The simulator tracks which *activities*, such as a merge or a repair,
 * are in progress anywhere. When one begins, a fault or a command of the operator strikes the node
 * that has it. The chance falls with the number of times that the run has had the same set of
 * activities, so that elections do not crowd out the rarer ones. testing.md compares this strategy
 * with faults at random times alone. */
#include "features/erasure/erasure.h"
#include "node/groups/repair.h"
#include "sim/faults/nemesis.h"

#define OBSERVE_EVERY (200 * MICROSECOND)
#define STRIKE_PAUSE  (300 * MILLISECOND) /* lets the cluster reach further states */

static uint32_t activities_of_group(const struct member *m, const struct group *g)
{
    struct node_group_view v;
    if (!node_group(m->node, g->id, &v)) return 0;
    return (uint32_t)!v.leader_node << ACTIVITY_ELECTION |
           (uint32_t)(v.splitting || (v.is_leader && g->row.split_id)) << ACTIVITY_SPLIT |
           (uint32_t)(v.merging || (v.is_leader && g->row.merge_id)) << ACTIVITY_MERGE |
           (uint32_t)(v.is_leader && g->row.target_count) << ACTIVITY_MOVE |
           (uint32_t)v.installing << ACTIVITY_INSTALL | (uint32_t)v.frozen << ACTIVITY_FREEZE |
           (uint32_t)(v.suspect || (g->shard && !v.installing && !replica_is_whole(g)))
               << ACTIVITY_REPAIR;
}

static uint32_t activities_of(const struct member *m)
{
    const struct node *n = m->node;
    const struct erasure *e = n->feature[FEATURE_ERASURE];
    if (!node_is_active(n)) return 0;
    uint32_t set =
        (uint32_t)(e && e->pass.serial && e->pass.step != PASS_DONE) << ACTIVITY_ERASURE |
        (uint32_t)(node_row(n, node_id(n))->state == RING_NODE_DRAINING) << ACTIVITY_REMOVAL;
    for (uint32_t i = 0; i < n->group_count; i++) set |= activities_of_group(m, n->group[i]);
    return set;
}

static bool has_both(uint32_t set, enum activity a, enum activity b)
{
    return set >> a & set >> b & 1;
}

/* a: the host on which an activity has begun. */
static void strike(struct task *t)
{
    struct nemesis *n = t->n;
    if (n->s->faults_ended || n->s->member[t->a].state != MEMBER_UP) return;
    SIM_COUNT(n->s, rare_state_strikes);
    n->focus = &n->s->member[t->a];
    if (draw(n, 0, 2) || !operator_interfere(n->s->operator)) nemesis_inject_any(n);
    n->focus = NULL;
}

void rare_states_observe(struct nemesis *n, uint32_t host)
{
    struct sim *s = n->s;
    struct rare_states *r = &n->rare;
    uint64_t now = world_now(s->w);
    if (now < r->observe_at[host]) return;
    r->observe_at[host] = now + OBSERVE_EVERY;
    uint32_t own = activities_of(&s->member[host]), all = 0, begun = own & ~r->of_host[host];
    r->of_host[host] = own;
    if (!begun) return;

    for (uint32_t i = 0; i < s->nodes; i++)
        if (s->member[i].state == MEMBER_UP) all |= r->of_host[i];
    uint32_t times = ++r->times[all];
    s->result->cover.activity_sets += times == 1;
    s->result->cover.merge_during_removal += has_both(all, ACTIVITY_MERGE, ACTIVITY_REMOVAL);
    s->result->cover.repair_during_erasure += has_both(all, ACTIVITY_REPAIR, ACTIVITY_ERASURE);
    if (!nemesis_aims_at_states(s) || now < r->strike_at || draw(n, 1, times) != 1) return;
    r->strike_at = now + STRIKE_PAUSE;
    uint64_t step_ns = 4 * (s->latency_ns + s->write_ns);
    nemesis_after(n, draw(n, 0, 2) ? draw(n, 0, step_ns) : draw(n, 0, 10 * step_ns), strike, host,
                  0, 0);
}
