/* Checks on the cluster as a whole: finds the newest cluster map, decides whether the fault budget
 * allows a node to lose its data, and verifies at the end of a run that all replicas are where the
 * map places them. */
#include "ring/ring.h"
#include "node/core/hosts.h"
#include "node/groups/groups.h"
#include "ring/zones.h"
#include "sim/members.h"
#include "redis/command/command.h"

#include <inttypes.h>

/* ---- cluster map and fault budget ---- */

struct node *members_newest_map(const struct sim *s)
{
    struct node *best = NULL;
    uint64_t newest = 0;
    struct ring_row row;
    for (uint32_t i = 0; i < s->nodes; i++) {
        const struct member *m = &s->member[i];
        if (m->state != MEMBER_UP || !node_ring_row(m->node, RING_ROW_SETTINGS, 0, &row)) continue;
        if (row.settings.epoch <= newest) continue;
        newest = row.settings.epoch;
        best = m->node;
    }
    return best;
}

/* Returns true if any running node's cluster map shows that the group was merged into another. */
static bool is_merged_away(const struct sim *s, uint32_t group)
{
    struct ring_row row;
    for (uint32_t i = 0; i < s->nodes; i++)
        if (s->member[i].state == MEMBER_UP &&
            node_ring_row(s->member[i].node, RING_ROW_GROUP, s->group_id[group], &row) &&
            ring_is_merged_away(&row.group))
            return true;
    return false;
}

const struct paxos_config *members_newest_config(const struct sim *s, uint32_t group,
                                                 uint64_t *position)
{
    const struct replica_observation *best = NULL;
    if (is_merged_away(s, group)) return NULL;
    for (uint32_t i = 0; i < s->nodes; i++) {
        const struct replica_observation *observed = &s->member[i].observed[group];
        if (!observed->config.count) continue;
        if (!best || observed->config_position > best->config_position) best = observed;
    }
    if (position) *position = best ? best->config_position : 0;
    return best ? &best->config : NULL;
}

/* Returns true if the replica has a complete state and its node has not been declared dead since it
 * was last up to date. */
static bool replica_is_dependable(const struct sim *s, uint32_t group, const struct paxos_member *p)
{
    for (uint32_t i = 0; i < s->nodes; i++) {
        const struct member *m = &s->member[i];
        const struct replica_observation *observed = &m->observed[group];
        if (m->id == p->node)
            return observed->seen_replica == p->replica && !observed->installing && !m->behind;
    }
    return false;
}

/* For a group with a witness, returns true if every other data replica could recover from the
 * witness's log after node `id` is lost. A replica cannot do so while it installs a snapshot or
 * after it was declared dead (docs/concepts/guarantees.md). */
static bool witness_suffices(const struct sim *s, uint32_t group, const struct paxos_config *c,
                             uint16_t id)
{
    bool witness = false, all = true;
    for (int i = 0; i < c->count; i++) {
        const struct paxos_member *p = &c->member[i];
        if (p->node == id) continue;
        witness |= p->role == PAXOS_WITNESS;
        all &= p->role != PAXOS_VOTER || replica_is_dependable(s, group, p);
    }
    return !witness || all;
}

static bool config_tolerates_loss(const struct sim *s, uint32_t group, const struct paxos_config *c,
                                  uint16_t id)
{
    uint32_t voters = 0, lost = 0;
    bool in = false;
    for (int i = 0; i < c->count; i++) {
        uint16_t node = c->member[i].node;
        in |= node == id;
        lost += node != id && s->id[node].lost;
        voters += c->member[i].role != PAXOS_LEARNER;
    }
    return !in || (voters >= 3 && !lost && witness_suffices(s, group, c, id));
}

/* Stores in `out` the configuration that the member's replica would continue from: its current one
 * if the node is running, or else the one on its disk. Returns false if
 * there is none. */
static bool effective_config(const struct member *m, uint32_t group,
                             const struct paxos_config *newest, struct paxos_config *out)
{
    struct node_group_view v;
    bool member = false;
    if (m->state == MEMBER_UP) {
        if (!member_group(m, group, &v)) return false;
        *out = v.config;
        return true;
    }
    for (int i = 0; i < newest->count; i++) member |= newest->member[i].node == m->id;
    *out = m->observed[group].durable;
    return m->state == MEMBER_DOWN && member && out->count;
}

bool member_store_is_intact(struct member *m)
{
    struct node_group_view v;
    if (!m->store_corrupt) return true;
    if (m->state != MEMBER_UP || engine_mem_is_corrupt(m->disk)) return false;
    for (uint32_t g = 0; g < m->s->groups; g++)
        if (member_group(m, g, &v) && (v.installing || v.suspect)) return false;
    m->store_corrupt = false;
    return true;
}

/* Returns true if `m` has the only usable data of a group with a witness, because the other data
 * replica was declared dead and the log is no longer retained for it. */
static bool has_only_copy(const struct sim *s, const struct paxos_config *c, const struct member *m)
{
    bool witness = false, in = false;
    uint32_t others = 0, behind = 0;
    for (const struct paxos_member *p = c->member; p < c->member + c->count; p++) {
        witness |= p->role == PAXOS_WITNESS;
        in |= p->node == m->id && p->role == PAXOS_VOTER;
        if (p->node == m->id || p->role != PAXOS_VOTER) continue;
        others++;
        for (uint32_t i = 0; i < s->nodes; i++)
            if (s->member[i].id == p->node && s->member[i].behind) behind++;
    }
    return witness && in && behind && behind >= others;
}

/* A node with a corrupt store continues to serve, so the cluster can declare another node dead
 * after members_may_lose has allowed the corruption. With a witness, these are two failures, and
 * the group stops (docs/concepts/guarantees.md). */
void member_limit_corruption(struct member *m)
{
    for (uint32_t g = 0; m->store_corrupt && g < m->s->groups; g++) {
        const struct paxos_config *c = members_newest_config(m->s, g, NULL);
        if (!c || !has_only_copy(m->s, c, m) || !engine_mem_is_corrupt(m->disk)) continue;
        world_log(m->s->w, m->host, "the corruption is undone: group %u has no other copy",
                  m->s->group_id[g]);
        engine_mem_heal(m->disk);
    }
}

/* No data may be lost before bootstrap completes, because bootstrap needs every initial node.
 * Afterwards, each of the member's groups must have at least three voters and no other lost member.
 * This must hold for the newest configuration and for every configuration that a replica still
 * uses, because the lost node may be the only one that has the newest. */
bool members_may_lose(struct sim *s, const struct member *m)
{
    struct paxos_config at;
    if (!members_newest_map(s) || !m->id) return false;
    for (uint32_t i = 0; i < s->initial_nodes; i++)
        if (!s->member[i].has_participated) return false;
    for (uint32_t i = 0; i < s->nodes; i++)
        if (&s->member[i] != m && !member_store_is_intact(&s->member[i])) return false;
    for (uint32_t i = 0; i < s->nodes; i++) member_refresh_configs(&s->member[i]);
    for (uint32_t g = 0; g < s->groups; g++) {
        const struct paxos_config *c = members_newest_config(s, g, NULL);
        if (!c) continue;
        if (!config_tolerates_loss(s, g, c, m->id)) return false;
        for (uint32_t i = 0; i < s->nodes; i++)
            if (effective_config(&s->member[i], g, c, &at) &&
                !config_tolerates_loss(s, g, &at, m->id))
                return false;
    }
    return true;
}

/* Returns the number of the group's voters that have all its data and follow its log closely. */
static uint32_t count_whole_voters(struct sim *s, uint32_t group, const struct paxos_config *c)
{
    struct node_group_view v;
    uint32_t count = 0;
    for (struct member *m = s->member; m < s->member + s->nodes; m++) {
        int at = paxos_config_member(c, m->id);
        count += at >= 0 && c->member[at].role == PAXOS_VOTER && m->state == MEMBER_UP &&
                 !m->damaged && !m->behind && member_group(m, group, &v) && !v.installing &&
                 !v.suspect && v.applied + 8 >= s->agreement.log[group].last;
    }
    return count;
}

bool members_may_all_be_damaged(struct sim *s)
{
    struct node *newest = members_newest_map(s);
    if (!newest) return false;
    for (uint32_t i = 0; i < s->nodes; i++)
        if (!member_store_is_intact(&s->member[i])) return false;
    for (uint32_t g = 0; g < s->groups; g++) {
        const struct paxos_config *c = members_newest_config(s, g, NULL);
        if (c && count_whole_voters(s, g, c) < 2) return false;
    }
    return true;
}

/* The promotion of a learner may be in flight, and be chosen after the loss. */
static bool keeps_majority_without(const struct sim *s, const struct paxos_config *c,
                                   struct node_set hosts)
{
    uint32_t voters = 0, lost = 0, lost_learners = 0;
    for (const struct paxos_member *p = c->member; p < c->member + c->count; p++) {
        voters += p->role != PAXOS_LEARNER;
        for (uint32_t i = 0; i < s->nodes; i++)
            if (node_set_has(hosts, i) && s->member[i].id == p->node)
                p->role == PAXOS_LEARNER ? lost_learners++ : lost++;
    }
    return 2 * lost + lost_learners < voters;
}

bool members_may_lose_all(struct sim *s, struct node_set hosts)
{
    struct paxos_config at;
    for (uint32_t i = 0; i < s->nodes; i++)
        if (node_set_has(hosts, i) && !members_may_lose(s, &s->member[i])) return false;
    for (uint32_t g = 0; g < s->groups; g++) {
        const struct paxos_config *c = members_newest_config(s, g, NULL);
        if (c && !keeps_majority_without(s, c, hosts)) return false;
        for (uint32_t i = 0; c && i < s->nodes; i++)
            if (effective_config(&s->member[i], g, c, &at) &&
                !keeps_majority_without(s, &at, hosts))
                return false;
    }
    return true;
}

/* ---- convergence at the end of a run ---- */

static struct member *member_of_id(struct sim *s, uint16_t id)
{
    for (uint32_t i = 0; i < s->nodes; i++)
        if (s->member[i].state == MEMBER_UP && s->member[i].id == id) return &s->member[i];
    return NULL;
}

struct convergence {
    struct sim *s;
    struct node *map;
    struct ring_settings settings;
    uint32_t serving;                 /* number of machines that accept data replicas */
    struct node_set serving_machines; /* by hosts_number */
    bool enough; /* those nodes, plus a tie-breaking witness, suffice for the replication factor */
    bool needs_no_witness; /* the data nodes suffice */
    bool degraded;         /* a replica is on a node that is not serving, so merges must wait */
    uint32_t slots;        /* number of slots that belong to a group */
    char *why;
    size_t size;
};

#define NOT_CONVERGED(t, ...) (snprintf((t)->why, (t)->size, __VA_ARGS__), false)

static uint8_t state_of(const struct convergence *t, uint16_t node)
{
    struct ring_row row;
    return node_ring_row(t->map, RING_ROW_NODE, node, &row) ? row.node.state : RING_NODE_FREE;
}

static bool is_witness(const struct convergence *t, uint16_t node)
{
    struct ring_row row;
    return node_ring_row(t->map, RING_ROW_NODE, node, &row) && row.node.witness;
}

static void count_serving(struct convergence *t)
{
    bool witness = false;
    for (uint16_t position = 1; position <= NODE_POSITIONS; position++) {
        uint16_t i = node_ring_id_at(t->map, position);
        if (state_of(t, i) != RING_NODE_SERVING) continue;
        if (!is_witness(t, i)) node_set_add(&t->serving_machines, hosts_number(t->map, i));
        witness |= is_witness(t, i);
    }
    t->serving = (uint32_t)node_set_count(t->serving_machines);
    bool tie = witness && t->serving >= 2 && t->serving % 2 == 0;
    t->enough = t->serving + tie >= t->settings.replicas;
    t->needs_no_witness = t->serving >= t->settings.replicas;
}

/* Under `survive zone`, a node counts only if its zone has room for another voter. */
static void count_room_in_zones(struct convergence *t)
{
    struct zone_table zones = {0};
    struct ring_row row;
    uint32_t replicas = t->settings.replicas;
    for (uint16_t position = 1; position <= NODE_POSITIONS; position++)
        if (node_ring_row(t->map, RING_ROW_NODE, node_ring_id_at(t->map, position), &row))
            zone_table_add(&zones, &row.node, row.node.zone);
    t->enough = zone_room(&zones, zones.serving, replicas) == replicas;
    t->needs_no_witness =
        zone_room(&zones, node_set_common(zones.serving, zones.data), replicas) == replicas;
}

/* Returns true if the node may still have replicas in a converged cluster. A dead or draining node
 * may keep them only if there are too few other machines, and no other lane on its own. A node that
 * is down keeps them until the dead-node timeout, which may be longer than the run. */
static bool may_keep_replicas(const struct convergence *t, uint16_t node)
{
    uint8_t state = state_of(t, node);
    if (state == RING_NODE_SERVING) return true;
    if (state == RING_NODE_DOWN) return t->settings.dead_node_timeout_ms > SIM_GRACE_SHORT;
    if (node_set_has(t->serving_machines, hosts_number(t->map, node))) return false;
    return !t->enough && (state == RING_NODE_DRAINING || state == RING_NODE_DEAD);
}

static bool replica_converged(struct convergence *t, const struct ring_group *row,
                              const struct paxos_member *p)
{
    struct node_group_view v;
    struct member *m = member_of_id(t->s, p->node);
    const struct agreed_log *c = &t->s->agreement.log[sim_group_find(t->s, row->id)];
    if (!may_keep_replicas(t, p->node))
        return NOT_CONVERGED(t, "group %u is still on node id %u, which is %s", row->id, p->node,
                             ring_node_state_name(state_of(t, p->node)));
    if (p->role != (is_witness(t, p->node) ? PAXOS_WITNESS : PAXOS_VOTER))
        return NOT_CONVERGED(t, "group %u: the member on node id %u has role %u", row->id, p->node,
                             p->role);
    if (p->role == PAXOS_WITNESS && t->needs_no_witness)
        return NOT_CONVERGED(t, "group %u still has a witness although there are enough data nodes",
                             row->id);
    t->degraded |= !m || m->damaged || state_of(t, p->node) != RING_NODE_SERVING;
    if (!m || m->damaged) return true; /* a node that lost its data counts as down */
    if (!node_group(m->node, row->id, &v) || v.replica != p->replica || v.installing)
        return NOT_CONVERGED(
            t, "group %u: node %u lacks replica %u or is still installing its snapshot", row->id,
            m->host + 1, p->replica);
    if (v.applied != c->last)
        return NOT_CONVERGED(t,
                             "group %u: node %u has applied up to position %" PRIu64 " of %" PRIu64,
                             row->id, m->host + 1, v.applied, c->last);
    if (v.slot_lo != row->slot_lo || v.slot_hi != row->slot_hi)
        return NOT_CONVERGED(
            t, "group %u: node %u has slots [%u, %u), but the cluster map has [%u, %u)", row->id,
            m->host + 1, v.slot_lo, v.slot_hi, row->slot_lo, row->slot_hi);
    return true;
}

/* A move removes no replica while one of its targets is down, until that node is declared dead. */
static bool waits_for_down_node(const struct convergence *t, const struct ring_group *r)
{
    for (int i = 0; i < r->target_count; i++)
        if (state_of(t, r->target[i]) == RING_NODE_DOWN && may_keep_replicas(t, r->target[i]))
            return true;
    return false;
}

/* A merge begins with a move of the right group to the nodes of the left one. */
static bool merge_waits_for_down_node(const struct convergence *t, const struct ring_group *left)
{
    struct ring_row right;
    return left->merge_id && node_ring_row(t->map, RING_ROW_GROUP, left->merge_id, &right) &&
           !right.group.sealed && waits_for_down_node(t, &right.group);
}

/* Returns true if such moves use up moves-max, so that no other move can start. */
static bool all_moves_wait(const struct convergence *t)
{
    struct ring_row row;
    uint32_t waiting = 0;
    for (uint32_t g = 0; g < t->s->groups; g++)
        waiting += node_ring_row(t->map, RING_ROW_GROUP, t->s->group_id[g], &row) &&
                   !ring_is_merged_away(&row.group) && waits_for_down_node(t, &row.group);
    return waiting && waiting >= t->settings.moves_max;
}

static bool group_converged(struct convergence *t, uint32_t g)
{
    struct ring_row row;
    uint64_t position = 0;
    const struct paxos_config *c = members_newest_config(t->s, g, &position);
    if (!node_ring_row(t->map, RING_ROW_GROUP, t->s->group_id[g], &row)) return true;
    const struct ring_group *r = &row.group;
    if (ring_is_merged_away(r)) return true;
    bool waits = waits_for_down_node(t, r);
    if (ring_group_is_changing(r) && !waits && !merge_waits_for_down_node(t, r))
        return NOT_CONVERGED(t,
                             "group %u is still changing (state %u, %u move targets, split child "
                             "%u, merging in group %u, merge state %u, sealed at %" PRIu64 ")",
                             g, r->state, r->target_count, r->split_id, r->merge_id, r->merging,
                             r->sealed);
    if (!c || r->config_position != position)
        return NOT_CONVERGED(t,
                             "group %u: its configuration is from position %" PRIu64
                             ", but the cluster map has position %" PRIu64,
                             g, position, r->config_position);
    if (t->enough && !waits && c->count != t->settings.replicas && !all_moves_wait(t))
        return NOT_CONVERGED(
            t, "group %u has %u members, but the replication factor is %u and %u nodes are serving",
            g, c->count, t->settings.replicas, t->serving);
    for (int i = 0; i < c->count; i++)
        if (!replica_converged(t, r, &c->member[i])) return false;
    t->slots += (uint32_t)(r->slot_hi - r->slot_lo);
    return true;
}

/* Returns true if the member has the newest version of this cluster map row. */
static bool has_newest_row(struct convergence *t, const struct member *m, uint8_t type, uint32_t id)
{
    struct ring_row newest, here;
    if (!node_ring_row(t->map, type, id, &newest)) return true;
    uint64_t epoch = node_ring_row(m->node, type, id, &here) ? ring_row_epoch(&here) : 0;
    if (epoch == ring_row_epoch(&newest)) return true;
    if (type == RING_ROW_GROUP && sim_group_is_superseded(t->s, id) && epoch &&
        ring_is_merged_away(&here.group))
        return true; /* such a group has no row of its own */
    return NOT_CONVERGED(t,
                         "node %u has cluster map row %c%u at epoch %" PRIu64
                         ", but the newest is at epoch %" PRIu64,
                         m->host + 1, type, id, epoch, ring_row_epoch(&newest));
}

static bool has_newest_map(struct convergence *t, const struct member *m)
{
    for (uint16_t i = 1; i <= NODE_POSITIONS; i++)
        if (!has_newest_row(t, m, RING_ROW_NODE, node_ring_id_at(t->map, i))) return false;
    for (uint32_t g = 0; g < t->s->groups; g++)
        if (!has_newest_row(t, m, RING_ROW_GROUP, t->s->group_id[g])) return false;
    return has_newest_row(t, m, RING_ROW_SETTINGS, 0);
}

/* A node may keep two groups per position: the current one, and the last of which it has a
 * tombstone. It releases the others within half a minute, for which only one mode waits. */
static bool has_forgotten_old_groups(struct convergence *t, const struct member *m)
{
    uint32_t known = 0;
    for (uint32_t i = 0; i < node_group_count(m->node); i++)
        known += node_group_id(m->node, i) <= RING_GROUP_ID_MAX;
    if (t->s->options.mode != SIM_RESHAPE || known <= 2 * t->settings.next_group) return true;
    return NOT_CONVERGED(t, "node %u still keeps %u groups in %u positions", m->host + 1, known,
                         t->settings.next_group);
}

/* Checks a running node: it has joined and was not removed, its store is intact, its cluster map is
 * current, and it has no leftover or partial replicas. */
static bool member_converged(struct convergence *t, struct member *m)
{
    struct node_group_view v;
    if (m->damaged) return true;
    if (!m->id || state_of(t, m->id) == RING_NODE_FREE)
        return NOT_CONVERGED(t, "node %u has not joined", m->host + 1);
    if (state_of(t, m->id) == RING_NODE_REMOVED)
        return NOT_CONVERGED(t, "node %u was removed but is still running", m->host + 1);
    if (state_of(t, m->id) != RING_NODE_SERVING && state_of(t, m->id) != RING_NODE_DRAINING)
        return NOT_CONVERGED(t, "node %u is running, but its state in the cluster map is %s",
                             m->host + 1, ring_node_state_name(state_of(t, m->id)));
    if (!member_store_is_intact(m))
        return NOT_CONVERGED(t, "node %u has not repaired its corrupt store", m->host + 1);
    if (!t->degraded && !member_encryption_is_complete(m))
        return NOT_CONVERGED(t, "node %u still has plaintext in its WAL", m->host + 1);
    if (!has_newest_map(t, m) || !has_forgotten_old_groups(t, m)) return false;
    for (uint32_t g = 0; g < t->s->groups; g++) {
        const struct paxos_config *c = members_newest_config(t->s, g, NULL);
        bool member = false;
        if (!member_group(m, g, &v)) continue;
        for (int i = 0; c && i < c->count; i++) member |= c->member[i].replica == v.replica;
        if (!member)
            return NOT_CONVERGED(
                t, "node %u still has replica %u of group %u, which is no longer a member",
                m->host + 1, v.replica, g);
        const struct group *own = group_find(m->node, t->s->group_id[g]);
        if (own->shard && layers_holes(own->shard->layers)->count)
            return NOT_CONVERGED(t, "node %u still lacks keys of group %u", m->host + 1, g);
    }
    return true;
}

static bool sentinel_converged(struct convergence *t)
{
    uint16_t master = t->settings.sentinel.master ? t->settings.sentinel.master : 1;
    uint8_t state = state_of(t, master);
    if (!t->serving || !command_named("sentinel")) return true;
    if (!is_witness(t, master) && (state == RING_NODE_SERVING || state == RING_NODE_DRAINING))
        return true;
    return NOT_CONVERGED(t, "Sentinel's master is node id %u, which is %s", master,
                         is_witness(t, master) ? "a witness" : ring_node_state_name(state));
}

/* An automatic merge waits for a group that an operator has placed. */
static bool merge_waits_for_hold(const struct convergence *t)
{
    struct ring_row row;
    uint32_t groups = 0, held = 0;
    for (uint32_t g = 0; g < t->s->groups; g++) {
        if (!node_ring_row(t->map, RING_ROW_GROUP, t->s->group_id[g], &row) ||
            row.group.state != RING_GROUP_SERVING)
            continue;
        groups++;
        held += ring_group_is_held(&row.group, node_expiry_ms(t->map));
    }
    return held && t->settings.layout.automatic && groups > t->settings.layout.goal;
}

bool members_converged(struct sim *s, char *why, size_t size)
{
    struct convergence t = {.s = s, .map = members_newest_map(s), .why = why, .size = size};
    struct ring_row row;
    if (!t.map) return NOT_CONVERGED(&t, "no running node has a committed cluster map");
    (void)node_ring_row(t.map, RING_ROW_SETTINGS, 0, &row);
    t.settings = row.settings;
    count_serving(&t);
    if (t.settings.zones.survive_zone) count_room_in_zones(&t);
    for (uint32_t g = 0; g < s->groups; g++)
        if (!group_converged(&t, g)) return false;
    for (uint32_t i = 0; i < s->nodes; i++)
        if (s->member[i].state == MEMBER_UP && !member_converged(&t, &s->member[i])) return false;
    if (!sentinel_converged(&t)) return false;
    if (t.settings.layout.goal && !t.degraded && !merge_waits_for_hold(&t))
        return NOT_CONVERGED(&t, "the number of groups has not reached %u", t.settings.layout.goal);
    return t.slots == SLOT_COUNT
               ? true
               : NOT_CONVERGED(&t, "the groups cover %u slots instead of 16384", t.slots);
}
