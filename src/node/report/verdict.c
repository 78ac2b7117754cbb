#include "node/report/verdict.h"
#include "node/cluster/address.h"
#include "node/cluster/rivals.h"
#include "base/array.h"
#include "node/cluster/cluster.h"
#include "node/cluster/sickness.h"
#include "node/frontend/frontend.h"
#include "node/report/zone_status.h"

bool verdict_covers(const struct group *g)
{
    return g->row.state == RING_GROUP_SERVING || g->px;
}

static bool node_is_stalled(const struct node *n, uint16_t id)
{
    if (id == n->identity.node) return n->cluster.health.stalled.unhealthy;
    return node_peer(n, id) && peer_is_stalled(node_peer(n, id));
}

const char *verdict_node_problem(struct node *n, uint16_t id, struct node_set missing)
{
    const struct health *h = &n->cluster.health;
    const struct peer *p = node_peer(n, id);
    bool here = id == n->identity.node;
    if (node_is_stalled(n, id)) return "stalled";
    if (!node_is_reachable(n, id)) return node_set_has(missing, id) ? "down" : NULL;
    if (node_disk_is_full(n, id)) return "full";
    if (here ? h->slow_wal.unhealthy : p->report.slow_wal) return "slow";
    const struct probation *probation = here ? &h->probation : &p->report.probation;
    if (probation->sick) return sickness_name(probation->cause);
    return (here ? h->partitioned.unhealthy : p->report.partitioned || p->relay) ? "partitioned"
                                                                                 : NULL;
}

static bool member_is_healthy(struct group *g, const struct paxos_member *m)
{
    const struct group_peer *gp = g->px ? group_peer(g, m->node) : NULL;
    bool suspect = m->node == g->node->identity.node ? g->rebuild.suspect != REPLICA_HEALTHY
                                                     : gp && gp->suspect;
    return node_is_reachable(g->node, m->node) && !suspect;
}

bool verdict_has_stalled_majority(const struct group *g)
{
    int margin = 0, stalled = 0;
    for (const struct paxos_member *m = g->config.member; m < g->config.member + g->config.count;
         m++) {
        if (m->role == PAXOS_LEARNER) continue;
        stalled += node_is_stalled(g->node, m->node);
        margin +=
            node_is_reachable(g->node, m->node) && !node_is_stalled(g->node, m->node) ? 1 : -1;
    }
    return stalled && margin <= 0;
}

bool verdict_group_fails(const struct group *g)
{
    return availability_is_outage(g) || verdict_has_stalled_majority(g);
}

static bool is_degraded(struct node *n)
{
    struct node_set missing = availability_missing_nodes(n);
    NODE_FOR_EACH (n, id)
        if (node_is_member(n, id) && verdict_node_problem(n, id, missing)) return true;
    for (uint32_t i = 0; i < n->group_count; i++) {
        struct group *g = n->group[i];
        if (!node_set_is_empty(availability_lasting_empty_voters(g))) return true;
        for (int m = 0; m < g->config.count && verdict_covers(g); m++)
            if (!member_is_healthy(g, &g->config.member[m])) return true;
    }
    return n->ring.zones.survive_zone && !zone_status_survives(n);
}

const char *verdict_cluster_state(struct node *n)
{
    bool has_rival = rivals_must_wait(n) && rivals_problem(n);
    if (n->identity.rolled_back || address_must_wait(n) || has_rival) return "refused";
    if (!n->lifecycle.active) return "joining";
    if (node_awaits_upgrade(n)) return "failing";
    SLOT_RANGE_FOR_EACH (range, n, 0, n->group_count ? SLOT_COUNT : 0)
        if (verdict_group_fails(group_of(n, range.group))) return "failing";
    return is_degraded(n) ? "degraded" : "ok";
}

void verdict_put_metric(struct node *n, struct buf *out)
{
    static const char *const states[] = {"ok", "degraded", "failing", "joining", "refused"};
    const char *state = verdict_cluster_state(n);
    for (size_t i = 0; i < COUNT_OF(states); i++)
        buf_printf(out, "synod_cluster_state{state=\"%s\"} %d\n", states[i],
                   !strcmp(state, states[i]));
}
