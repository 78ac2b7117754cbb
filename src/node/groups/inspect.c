/* Read-only access to a node's state for tests and checkers (node.h). */
#include "node/groups/groups.h"
#include "base/assert.h"

bool node_group(struct node *n, uint32_t group, struct node_group_view *out)
{
    struct group *g = group_find(n, group);
    if (!g || !g->px) return false;
    *out = (struct node_group_view){.leader_node = group_leader_node(g),
                                    .is_leader =
                                        n->lifecycle.active && paxos_role(g->px) == PAXOS_LEADER,
                                    .serving = group_serves(g),
                                    .promised = paxos_promised(g->px),
                                    .chosen = paxos_chosen(g->px),
                                    .accepted = paxos_next_position(g->px) - 1,
                                    .log_first = wal_first(n->wal, group),
                                    .installing = g->shard == NULL,
                                    .suspect = g->rebuild.suspect != REPLICA_HEALTHY,
                                    .replica = g->replica,
                                    .slot_lo = g->slot_lo,
                                    .slot_hi = g->slot_hi,
                                    .config_position = g->config_id.position,
                                    .config = g->config};
    if (!g->shard) return true;
    bool reshapes = g->reshape.age || g->reconcile.reshape_position || g->row.sealed;
    out->frozen = g->freeze.snapshot_id && n->now < g->freeze.until;
    out->splitting = reshapes && g->row.split_id;
    out->merging = reshapes && (g->row.merge_id || g->row.merging);
    out->applied = g->shard->applied;
    out->flushed = g->shard->flushed;
    out->last_valid = g->shard->last_valid;
    return true;
}

uint32_t node_group_count(const struct node *n)
{
    return n->group_count;
}

bool node_digest(struct node *n, uint32_t group, uint64_t *position, uint64_t *digest,
                 uint64_t *keys)
{
    struct group *g = group_find(n, group);
    if (!g || !g->px || !g->shard || n->identity.witness) return false;
    *position = g->shard->applied;
    return layers_digest(g->shard->layers, digest, keys) != ENGINE_E_IO;
}

uint16_t node_id(const struct node *n)
{
    return n->identity.node;
}

bool node_knows_incarnation(const struct node *n, const struct node *of)
{
    return n->identity.known[of->identity.node].id == of->identity.history.id[0];
}

bool node_is_active(const struct node *n)
{
    return n->lifecycle.active;
}

bool node_ring_row(const struct node *n, uint8_t type, uint32_t id, struct ring_row *out)
{
    *out = (struct ring_row){.type = type};
    switch (type) {
    case RING_ROW_SETTINGS: out->settings = n->ring; return n->cluster.map.known;
    case RING_ROW_NODE:
        if (id > RING_NODES_MAX) return false;
        out->node = n->ring_node[id];
        return out->node.id != 0;
    default:
        if (id >= n->group_count) return false;
        out->group = n->group[id]->row;
        return out->group.state != RING_GROUP_FREE || ring_is_merged_away(&out->group);
    }
}

void groups_check(struct node *n)
{
    for (uint32_t i = 0; i < n->group_count; i++) {
        struct group *g = n->group[i];
        if (!g->px) continue;
        if (n->lifecycle.active) {
            paxos_check(g->px);
            ASSERT(!g->shard || paxos_chosen(g->px) == g->shard->applied || g->broken ||
                   g->rebuild.suspect == REPLICA_LOST);
            ASSERT(!g->leading || paxos_role(g->px) == PAXOS_LEADER);
        }
        if (g->shard) shard_check(g->shard);
    }
}
