/* Read-only access to a node's state for tests and checkers (node.h). */
#include "node/groups/groups.h"
#include "node/node_inspect.h"
#include "base/assert.h"
#include "redis/encoding/object.h"

#include <stdio.h>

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
                                    .log_first = wal_first_readable(n->wal, group),
                                    .installing = !g->shard || g->shard->is_receiving,
                                    .suspect = g->rebuild.suspect != REPLICA_HEALTHY,
                                    .replica = g->replica,
                                    .slot_lo = g->slot_lo,
                                    .slot_hi = g->slot_hi,
                                    .config_position = g->config_id.position,
                                    .config = g->config};
    if (!g->shard) return true;
    bool reshapes = g->reshape.age || g->reconcile.reshape_position || g->row.sealed;
    out->frozen = g->freeze.phase == FREEZE_FROZEN && n->now < g->freeze.until;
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

uint32_t node_group_id(const struct node *n, uint32_t index)
{
    return n->group[index]->id;
}

bool node_digest(struct node *n, uint32_t group, uint64_t *position, uint64_t *digest,
                 uint64_t *keys)
{
    struct group *g = group_find(n, group);
    if (!g || !g->px || !g->shard || n->identity.witness) return false;
    *position = g->shard->applied;
    return layers_digest(g->shard->layers, digest, keys) != ENGINE_E_IO;
}

struct audit {
    int64_t keys[KEYS_DATABASES], bytes[KEYS_DATABASES];
};

static bool audit_row(void *ctx, struct bytes row, struct bytes value)
{
    struct audit *a = ctx;
    struct object o;
    if (!object_decode(row, value, &o) || o.hidden) return true;
    uint8_t db = access_key_of(row).db;
    a->keys[db]++;
    a->bytes[db] += (int64_t)o.live_bytes;
    return true;
}

bool node_counts_match_data(struct node *n, uint32_t group, char *why, size_t why_size)
{
    struct group *g = group_find(n, group);
    struct audit a = {0};
    struct buf lo = {0}, hi = {0};
    if (!g || !g->px || !g->shard || n->identity.witness) return true;
    keys_slot(&lo, g->shard->slot_lo);
    keys_slot(&hi, g->shard->slot_hi);
    enum engine_result end =
        layers_range_applied(g->shard->layers, buf_bytes(&lo), buf_bytes(&hi), true, audit_row, &a);
    buf_deinit(&lo);
    buf_deinit(&hi);
    for (uint8_t db = 0; db < KEYS_DATABASES && end == ENGINE_ABSENT; db++) {
        struct key_counts_db c = key_counts_get(&g->shard->key_counts, db);
        if (c.keys == a.keys[db] && c.bytes == a.bytes[db]) continue;
        snprintf(why, why_size, "database %u has %lld keys of %lld bytes, but counts %lld of %lld",
                 db, (long long)a.keys[db], (long long)a.bytes[db], (long long)c.keys,
                 (long long)c.bytes);
        return false;
    }
    return true;
}

bool node_key_is_locked(struct node *n, uint32_t group, uint8_t db, struct bytes key)
{
    struct group *g = group_find(n, group);
    return g && locks_conflict(&g->locks, db, key, LOCK_EXCLUSIVE);
}

uint16_t node_id(const struct node *n)
{
    return n->identity.node;
}

bool node_knows_incarnation(const struct node *n, const struct node *of)
{
    return n->identity.known[node_position(of->identity.node)].id == of->identity.history.id[0];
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
        if (id > NODE_ID_MAX) return false;
        out->node = *node_row(n, (uint16_t)id);
        out->node.id = (uint16_t)id;
        return out->node.state != RING_NODE_FREE;
    default:
        if (group_find(n, id))
            out->group = group_of(n, id)->row;
        else if (group_is_superseded(n, id))
            out->group = group_superseded_row(id, 1);
        return out->group.state != RING_GROUP_FREE || ring_is_merged_away(&out->group);
    }
}

uint16_t node_ring_id_at(const struct node *n, uint16_t position)
{
    return node_row_at(n, position)->id;
}

void groups_check(struct node *n)
{
    for (uint32_t i = 0; i < n->group_count; i++) {
        struct group *g = n->group[i];
        if (!g->px) continue;
        if (n->lifecycle.active) {
            paxos_check(g->px);
            ASSERT(!g->shard || paxos_chosen(g->px) == g->shard->applied || g->broken ||
                   g->rebuild.suspect == REPLICA_LOST ||
                   (paxos_chosen(g->px) < g->installed && g->shard->applied == g->installed));
            ASSERT(!g->leading || paxos_role(g->px) == PAXOS_LEADER);
        }
        if (g->shard) shard_check(g->shard);
    }
}
