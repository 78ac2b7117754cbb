/* Checks at the end of a run that placement has balanced bytes. The rule is much weaker than the
 * planner's, so that it needs no model of fair shares. It applies only to nodes that are alike.
 *
 * Also checks throughout a run that the balancer does not undo an operator's request. */
#include "node/cluster/cluster.h"
#include "features/backup/node/internal.h"
#include "sim/lanes.h"
#include "sim/members.h"

#include <inttypes.h>

struct balance {
    struct node_set members; /* the hosts of the data nodes */
    uint64_t node_bytes[SIM_NODES_MAX], sum;
    uint64_t group_bytes[SIM_GROUPS_MAX];
    struct node_set holders[SIM_GROUPS_MAX];
};

/* Returns the hosts of the data nodes that stay if all are healthy and have the same capacity, or
 * else none. */
static struct node_set equal_members(const struct sim *s, const struct node *map)
{
    struct node_set members = {0};
    uint32_t capacity = 0;
    NODE_FOR_EACH (map, id) {
        const struct ring_node *row = node_row(map, id);
        const struct member *m = s->member;
        if (!row->id || row->state == RING_NODE_REMOVED || row->witness) continue;
        if (row->state == RING_NODE_DEAD || row->state == RING_NODE_DRAINING) continue;
        while (m < s->member + s->nodes && (m->state != MEMBER_UP || m->id != id)) m++;
        if (m == s->member + s->nodes || m->damaged || row->state != RING_NODE_SERVING ||
            (capacity && capacity != row->capacity))
            return (struct node_set){0};
        capacity = row->capacity;
        node_set_add(&members, m->host);
    }
    return members;
}

static void weigh(const struct sim *s, uint64_t group_bytes_min, struct balance *b)
{
    for (uint32_t host = 0; host < s->nodes; host++)
        for (uint32_t g = 0; node_set_has(b->members, host) && g < s->groups; g++) {
            const struct group *group = group_find(s->member[host].node, s->group_id[g]);
            if (!group || !group->shard) continue;
            b->group_bytes[g] = load_report_group_size(group).live_bytes + group_bytes_min;
            node_set_add(&b->holders[g], host);
            b->node_bytes[host] += b->group_bytes[g];
            b->sum += b->group_bytes[g];
        }
}

/* Returns true if `from` would still have a quarter more than `to` after the group has moved. */
static bool should_move(const struct balance *b, uint32_t g, uint32_t from, uint32_t to)
{
    uint64_t bytes = b->group_bytes[g];
    bool matters = 10 * bytes * (uint64_t)node_set_count(b->members) >= b->sum;
    return matters && node_set_has(b->holders[g], from) &&
           node_set_has(node_set_minus(b->members, b->holders[g]), to) &&
           4 * (b->node_bytes[from] - bytes) >= 5 * (b->node_bytes[to] + bytes);
}

/* The planner counts no group as heavier than a node's share ("Weight" in ring/placement.h), so it
 * promises nothing about the bytes of a node that holds such a group. */
static bool holds_heavy_group(const struct sim *s, const struct balance *b, uint32_t host)
{
    for (uint32_t g = 0; g < s->groups; g++)
        if (node_set_has(b->holders[g], host) &&
            b->group_bytes[g] * (uint64_t)node_set_count(b->members) > b->sum)
            return true;
    return false;
}

/* Returns true if the machine of `to` has a replica of the group besides that on `from`. */
static bool crowds_machine(const struct sim *s, uint32_t g, uint32_t from, uint32_t to)
{
    struct node_group_view v;
    for (const struct member *m = s->member; m < s->member + s->nodes; m++)
        if (m->host != from && m->state == MEMBER_UP && lanes_share_machine(m, &s->member[to]) &&
            member_group(m, g, &v))
            return true;
    return false;
}

/* A machine holds at most one replica of each group, so its lanes may have less than an equal share
 * ("Fair share" in ring/placement.h). */
static bool has_smaller_share(const struct sim *s, const struct balance *b, uint32_t to,
                              uint32_t from, uint32_t replicas)
{
    uint32_t lanes = 0;
    HOST_SET_FOR_EACH (host, &b->members)
        lanes += lanes_share_machine(&s->member[host], &s->member[to]);
    return lanes > 1 && lanes * replicas > (uint32_t)node_set_count(b->members) &&
           !lanes_share_machine(&s->member[from], &s->member[to]);
}

static bool is_held_on(const struct sim *s, const struct node *map, uint32_t g, uint32_t host)
{
    struct ring_row row;
    if (!node_ring_row(map, RING_ROW_GROUP, s->group_id[g], &row)) return false;
    return ring_replicas_held_ms(&row.group, node_expiry_ms(map)) ||
           (ring_leader_held_ms(&row.group, node_expiry_ms(map)) &&
            row.group.leader == s->member[host].id);
}

bool members_are_balanced(struct sim *s, char *why, size_t size)
{
    const struct node *map = members_newest_map(s);
    if (!sim_has(s, SIM_WITH_ELASTIC) || s->regions || !map->ring.moves_max) return true;
    struct balance b = {.members = equal_members(s, map)};
    weigh(s, layout_limits(&map->ring.layout).group_bytes_min, &b);
    for (uint32_t g = 0; g < s->groups; g++)
        HOST_SET_FOR_EACH (from, &b.holders[g])
            for (uint32_t to = 0; to < s->nodes; to++) {
                if (!should_move(&b, g, from, to) || crowds_machine(s, g, from, to)) continue;
                if (holds_heavy_group(s, &b, from) || is_held_on(s, map, g, from)) continue;
                if (has_smaller_share(s, &b, to, from, map->ring.replicas)) continue;
                snprintf(why, size,
                         "node %u has %" PRIu64 " bytes and node %u has %" PRIu64
                         ", but group %u with %" PRIu64 " does not move",
                         from + 1, b.node_bytes[from], to + 1, b.node_bytes[to], s->group_id[g],
                         b.group_bytes[g]);
                return false;
            }
    if (map->ring.layout.split_bytes && (uint32_t)node_set_count(b.members) > map->ring.replicas)
        SIM_COUNT(s, byte_balances);
    return true;
}

/* ---- holds ---- */

/* Returns true if every running node has cause to leave the group's replica on `id` alone, or also
 * its leadership. A node's row that is not newer than the group's was known to the driver. */
static bool must_stay(const struct sim *s, const struct node *map, const struct ring_group *g,
                      uint16_t id, bool as_leader)
{
    const struct ring_node *row = node_row(map, id);
    if (row->id != id || row->state != RING_NODE_SERVING || row->epoch > g->epoch || row->witness)
        return false;
    for (const struct member *m = s->member; m < s->member + s->nodes; m++) {
        if (m->state != MEMBER_UP) continue;
        bool leads = g->leader == id && ring_leader_held_ms(g, node_expiry_ms(m->node));
        bool held = leads || (!as_leader && ring_replicas_held_ms(g, node_expiry_ms(m->node)));
        if (!held || node_disk_is_full(m->node, id)) return false;
    }
    return true;
}

/* A leader of group 0 that lacks the backup's master key hands over, even during a hold. */
static bool blocks_backup(const struct sim *s, const struct ring_group *g)
{
    for (const struct member *m = s->member; m < s->member + s->nodes && !g->id; m++)
        if (m->state == MEMBER_UP && m->id == g->leader && m->node->config.backup_store)
            return !backup_has_key(m->node, m->node->ring.custody.key, NULL);
    return false;
}

/* `before` and `after` differ by one change of the map. */
static void check_change(struct sim *s, const struct node *map, const struct ring_group *before,
                         const struct ring_group *after)
{
    if (before->state != RING_GROUP_SERVING || before->id != after->id ||
        !ring_group_is_held(before, node_expiry_ms(map)))
        return;
    SIM_COUNT(s, held_group_changes);
    if (after->state != RING_GROUP_SERVING || after->merging || after->merge_id) return;
    if (after->leader != before->leader && !after->hold.leader_until_ms &&
        must_stay(s, map, before, before->leader, true) && !blocks_backup(s, before))
        sim_fail(s, SIM_LIVENESS, "group %u: the balancer replaced the held leader, node id %u",
                 before->id, before->leader);
    if (before->target_count || after->target_count != before->config.count ||
        after->hold.moving_to)
        return;
    for (int i = 0; i < before->config.count; i++) {
        const struct paxos_member *m = &before->config.member[i];
        if (m->role == PAXOS_VOTER && !ring_group_is_target(after, m->node) &&
            must_stay(s, map, before, m->node, false))
            sim_fail(s, SIM_LIVENESS,
                     "group %u: the balancer moves the held replica from node id %u", before->id,
                     m->node);
    }
}

void members_check_holds(struct sim *s)
{
    struct hold_observation *seen = &s->holds;
    const struct node *map = members_newest_map(s);
    struct ring_row row;
    /* The rules for zones and for hosts override a hold. */
    if (!map || map->ring.epoch <= seen->epoch || s->regions || sim_has(s, SIM_WITH_LANES)) return;
    for (uint32_t g = 0; g < s->groups; g++) {
        if (!node_ring_row(map, RING_ROW_GROUP, s->group_id[g], &row))
            row.group = (struct ring_group){0};
        if (row.group.epoch == seen->epoch + 1) check_change(s, map, &seen->group[g], &row.group);
        seen->group[g] = row.group;
    }
    seen->epoch = map->ring.epoch;
}
