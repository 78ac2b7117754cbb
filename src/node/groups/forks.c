#include "node/groups/forks.h"

#include <stdlib.h>

bool fork_overlaps(const struct node *n, uint16_t lo, uint16_t hi)
{
    for (uint32_t i = 0; i < n->group_count; i++) {
        const struct group *g = n->group[i];
        if (group_is_forked(g) && g->slot_lo < hi && lo < g->slot_hi) return true;
    }
    return false;
}

bool fork_excludes_node(const struct group *g)
{
    if (g->px) return group_is_forked(g);
    return g->row.state == RING_GROUP_SERVING &&
           paxos_config_member(&g->row.config, g->node->identity.node) >= 0 &&
           fork_overlaps(g->node, g->row.slot_lo, g->row.slot_hi);
}

/* A group's first slot never changes, so the id must have been given out in both histories. */
void fork_halt_namesakes(struct node *n)
{
    if (!fork_overlaps(n, 0, SLOT_COUNT)) return;
    for (uint32_t i = 0; i < n->group_count; i++) {
        struct group *g = n->group[i];
        if (g->px && g->shard && !group_is_forked(g) && g->row.state == RING_GROUP_SERVING &&
            g->slot_lo != g->row.slot_lo)
            group_step(g, &(struct paxos_event){.type = PAXOS_EV_FORKED});
    }
}

static bool is_same_config(const struct paxos_config *a, const struct paxos_config *b)
{
    bool is_same = a->count == b->count;
    for (int i = 0; i < a->count && is_same; i++) {
        int at = paxos_config_member(b, a->member[i].node);
        is_same = at >= 0 && b->member[at].replica == a->member[i].replica;
    }
    return is_same;
}

/* The positions before and after an unsafe recovery cannot be compared. */
bool fork_lacks_row(const struct group *g)
{
    const struct ring_group *row = &g->row;
    if (!g->px || !g->shard || row->state != RING_GROUP_SERVING || !row->config_position ||
        abs(row->config.next_replica - g->config.next_replica) >= RING_REPLICA_IDS_SKIPPED / 2)
        return false;
    return row->config_position == g->config_id.position
               ? !is_same_config(&row->config, &g->config)
               : row->config_position > g->config_id.position;
}

bool fork_refutes_row(const struct group *g)
{
    return fork_lacks_row(g) && g->row.config_position <= paxos_chosen(g->px);
}
