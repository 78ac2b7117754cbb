/* The placement driver decides which nodes are alive and where replicas should be. It runs on the
 * leader of group 0. It reads the cluster map and the leaders' reports about their groups, and
 * writes the desired state into the map: node states, target nodes, preferred leaders, splits and
 * merges. Each group's leader then carries out the change (reconcile.c).
 *
 * The driver keeps no decision outside the map. Only the times for which a node has been
 * unreachable or a load has lasted, and the counts of moves, are in memory. The times restart from
 * zero when group 0 changes its leader. Every node tracks which disks are full. */
#include "node/cluster/cluster.h"
#include "node/cluster/agreed_options.h"
#include "node/core/hosts.h"
#include "base/assert.h"
#include "base/mem.h"
#include "node/cluster/zones.h"
#include "node/cluster/move_counts.h"
#include "node/groups/lost_keys.h"
#include "node/replica/disk_space.h"

#include <stdio.h>

#define RECORD_EVERY      (1000 * MS)
#define TICK_EVERY        (100 * MS)
#define PLAN_EVERY        (100 * MS) /* while there is work to do */
#define PLAN_IDLE         (2000 * MS)
#define PLAN_TIME_DIVISOR 50          /* planning uses at most 1/50 of the event loop's time */
#define DOWN_AFTER        (3000 * MS) /* a node that is unreachable for this long becomes DOWN */
/* A node that is full for this many intervals of load reports loses a replica. */
#define RELIEVE_INTERVALS 5
/* A WAL notices free space only once per second. Until then, its node reports that it is full
 * together with all the space that it has regained. */
#define FULL_CONFIRM_NS (2000 * MS)
/* The cluster runs moves-max moves for each this many hosts, and always twice moves-max. */
#define HOSTS_PER_MOVE    8
#define NODES_PER_COMMAND 16 /* a round sends one more command for each this many nodes */
/* The most that the load adds to the weights of groups that have one replica, in thousandths. */
#define LOAD_PART_MAX    250
#define COMMAND_ARGS_MAX (4 + PAXOS_MEMBERS_MAX)

struct placement_driver {
    struct node *node;
    uint64_t record_at; /* the earliest time for record_options */
    bool leading;
    uint32_t pending;                           /* the commands that await their replies */
    uint64_t plan_at, plan_soonest, plan_epoch; /* plan_epoch: the map's epoch at the last plan */
    uint64_t seen_at[NODE_POSITIONS + 1];       /* by position: when the node was last reachable */
    struct full_disk {
        uint64_t since;         /* or since its last replica began to leave; 0 while it has space */
        uint64_t room_bytes;    /* the least load_report_room while it was last full */
        uint64_t measured_at;   /* of the first such value; 0: none */
        bool is_confirmed;      /* the values span FULL_CONFIRM_NS */
    } full[NODE_POSITIONS + 1]; /* by position */
    uint64_t remove_at;         /* the earliest time for the next removal of a replaced node */
    uint32_t next_group;        /* see placement_limits.first_group */
    struct move_counts moves;
    struct layout_state layout;
    struct zone_choice_state zone_choice;
};

static struct placement_driver *driver_of(struct node *n)
{
    if (!n->cluster.placement_driver) {
        n->cluster.placement_driver = mem_zalloc(sizeof *n->cluster.placement_driver);
        n->cluster.placement_driver->node = n;
    }
    return n->cluster.placement_driver;
}

void placement_driver_free(struct node *n)
{
    if (n->cluster.placement_driver) move_counts_deinit(&n->cluster.placement_driver->moves);
    mem_free(n->cluster.placement_driver);
    n->cluster.placement_driver = NULL;
}

/* ---- commands to group 0 ---- */

/* A round of commands begins when the previous one has been answered. Its commands concern
 * different nodes or groups. */
static bool round_is_full(const struct placement_driver *d)
{
    return d->pending > d->node->nodes.peer_count / NODES_PER_COMMAND;
}

static void on_command_reply(void *ctx, struct parsed_reply result)
{
    struct placement_driver *d = ctx;
    ASSERT(d->pending > 0);
    d->pending--;
    if (result.failure)
        trace_line("placement driver: command rejected: %.*s", (int)result.bytes.size,
                   (const char *)result.bytes.data);
}

/* The record follows the numbers, unless it is empty. */
static void send_record(struct placement_driver *d, const char *subcommand, const uint64_t *number,
                        uint32_t count, struct bytes record)
{
    char text[COMMAND_ARGS_MAX][24];
    struct bytes arg[COMMAND_ARGS_MAX] = {bytes_str(subcommand)};
    ASSERT(count + (record.size > 0) < COMMAND_ARGS_MAX);
    for (uint32_t i = 0; i < count; i++)
        arg[1 + i] =
            bytes_of(text[i], (size_t)snprintf(text[i], 24, "%llu", (unsigned long long)number[i]));
    if (record.size) arg[++count] = record;
    d->pending++;
    router_send_args(d->node, 0, "synod|map", arg, 1 + count, on_command_reply, d);
}

static void send_command(struct placement_driver *d, const char *subcommand, const uint64_t *number,
                         uint32_t count)
{
    send_record(d, subcommand, number, count, (struct bytes){0});
}

/* ---- node liveness ---- */

/* A node that was refused after it got its id never makes contact. Until it is dead, client-side
 * caching, CLIENT PAUSE and a change of the backup's key wait for it. `unreachable_ns` may include
 * time before the join. */
static bool has_failed_to_join(const struct node *n, const struct ring_node *r,
                               uint64_t unreachable_ns)
{
    uint64_t timeout_ms = n->ring.dead_node_timeout_ms + DOWN_AFTER / MS;
    return unreachable_ns > timeout_ms * MS && n->wall_ms - r->since_ms > (int64_t)timeout_ms;
}

/* Returns true if another node answers at the address of `r`, as when a replaced disk is back. */
static bool has_lost_address(struct node *n, const struct ring_node *r)
{
    NODE_FOR_EACH (n, id)
        if (r->peer[0] && ring_node_is_live(node_row(n, id)) &&
            strcmp(node_row(n, id)->peer, r->peer) == 0 && node_is_reachable(n, id))
            return true;
    return false;
}

static uint8_t next_node_state(struct placement_driver *d, const struct ring_node *r)
{
    struct node *n = d->node;
    bool reachable = node_is_reachable(n, r->id);
    if (reachable) d->seen_at[node_position(r->id)] = n->now;
    uint64_t unreachable_ns = n->now - d->seen_at[node_position(r->id)];
    if (!reachable && r->state != RING_NODE_REMOVED && has_lost_address(n, r))
        return RING_NODE_DEAD;
    switch (r->state) {
    case RING_NODE_JOINING:
        if (reachable) return RING_NODE_SERVING;
        return has_failed_to_join(n, r, unreachable_ns) ? RING_NODE_DEAD : r->state;
    case RING_NODE_DEAD: return reachable ? RING_NODE_SERVING : r->state;
    case RING_NODE_SERVING:
    case RING_NODE_DRAINING: return unreachable_ns > DOWN_AFTER ? RING_NODE_DOWN : r->state;
    case RING_NODE_DOWN:
        if (reachable) return RING_NODE_SERVING;
        return unreachable_ns > n->ring.dead_node_timeout_ms * MS ? RING_NODE_DEAD : r->state;
    default: return r->state;
    }
}

static bool update_node_states(struct placement_driver *d)
{
    struct node *n = d->node;
    NODE_FOR_EACH (n, i) {
        const struct ring_node *r = node_row(n, i);
        if (!r->id) continue;
        uint8_t next = next_node_state(d, r);
        if (next == r->state || round_is_full(d)) continue;
        node_log(n, LOG_LEVEL_INFO, "node %u is %s in the cluster map (was %s)%s", i,
                 ring_node_state_name(next), ring_node_state_name(r->state),
                 next == RING_NODE_DEAD ? "; its replicas are rebuilt on other nodes where possible"
                                        : "");
        send_command(d, "STATE", (uint64_t[]){i, next}, 2);
    }
    return d->pending > 0;
}

/* Returns true if no group has a replica on the node, and no move could add one. */
static bool is_empty(const struct node *n, uint16_t id)
{
    for (uint32_t i = 0; i < n->group_count; i++) {
        const struct ring_group *r = &n->group[i]->row;
        if (r->state == RING_GROUP_FREE) continue;
        if (r->target_count || paxos_config_member(&r->config, id) >= 0) return false;
    }
    return true;
}

/* A replaced node has lost its address, and a surplus lane is no longer wanted. They are removed
 * once their replicas have moved. Group 0 checks the removal like an operator's. Returns true if a
 * command was sent. */
static bool remove_replaced_node(struct placement_driver *d)
{
    struct node *n = d->node;
    if (n->now < d->remove_at) return false;
    NODE_SET_FOR_EACH (i, &n->nodes.used) {
        uint16_t id = node_row_at(n, i)->id, replacement = id ? node_replacement(n, id) : 0;
        bool surplus = node_is_member(n, id) && node_row(n, id)->lane.surplus;
        if (!(replacement || surplus) || !is_empty(n, id)) continue;
        char text[8];
        struct bytes arg[] = {BYTES("REMOVE"),
                              bytes_of(text, (size_t)snprintf(text, sizeof text, "%u", id)),
                              BYTES("LANE")};
        if (replacement)
            node_log(n, LOG_LEVEL_INFO, "removing node %u, which node %u has replaced", id,
                     replacement);
        else
            node_log(n, LOG_LEVEL_INFO, "removing node %u, a surplus lane of its host", id);
        d->pending++;
        d->remove_at = n->now + PLAN_IDLE;
        router_send_args(n, 0, "synod|node", arg, 3, on_command_reply, d);
        return true;
    }
    return false;
}

/* ---- planning ---- */

struct plan {
    struct node *owner;
    struct placement_node node[NODE_POSITIONS];
    struct placement_group *group;
    struct placement_target *target;
    struct placement_move *running;
    void *scratch;
    struct placement_input in;
    struct placement_summary summary;
    uint32_t running_count;
    uint32_t active_count; /* of those running moves that count towards the limits */
    bool lacks_sizes; /* a group's size is about to be reported, or to change by a split or merge */
    struct zone_table zones;
    struct node_set closed; /* the nodes that take no new replica */
};

static int role_of(uint8_t state)
{
    switch (state) {
    case RING_NODE_SERVING: return PLACEMENT_ACTIVE;
    case RING_NODE_DRAINING: return PLACEMENT_DRAINING;
    case RING_NODE_DOWN: return PLACEMENT_DOWN;
    case RING_NODE_DEAD: return PLACEMENT_DEAD;
    default: return -1;
    }
}

/* Returns true if this node's host runs on a new disk, and some group has no majority without its
 * old one. */
static bool stands_in_for_needed_disk(const struct node *n, uint16_t id)
{
    for (uint32_t i = 0; i < n->group_count; i++) {
        const struct ring_group *r = &n->group[i]->row;
        int voters = 0, replaced = 0;
        bool stands_in = false;
        for (int k = 0; r->state == RING_GROUP_SERVING && k < r->config.count; k++) {
            if (r->config.member[k].role == PAXOS_LEARNER) continue;
            uint16_t replacement = node_replacement(n, r->config.member[k].node);
            voters++;
            replaced += replacement != 0;
            stands_in |= replacement && (replacement == id || hosts_are_same(n, replacement, id));
        }
        if (stands_in && voters - replaced <= voters / 2) return true;
    }
    return false;
}

/* Returns true if the node must get no new replica, because the operator is about to replace its
 * directory. */
static bool is_closed(const struct node *n, uint16_t id)
{
    return availability_has_fork(n, id) || stands_in_for_needed_disk(n, id);
}

static void plan_node(struct plan *p, const struct node *n, const struct ring_node *r)
{
    int role = r->id ? role_of(r->state) : -1;
    if (role < 0) return;
    if (is_closed(n, r->id)) node_set_add(&p->closed, r->id);
    uint64_t room = node_set_has(p->closed, r->id) ? 0 : load_report_room(n, r->id);
    uint16_t host = r->lane.host ? hosts_number(n, r->id) : 0;
    uint16_t zone = (uint16_t)(zone_of_node(&p->zones, r->id) - p->zones.zone);
    /* The lanes of a host report a new zone one by one, but the planner needs them in one zone. */
    for (size_t i = 0; host && i < p->in.node_count; i++)
        if (p->node[i].host == host) zone = p->node[i].zone;
    p->node[p->in.node_count++] =
        (struct placement_node){.id = r->id,
                                .role = (uint8_t)role,
                                .zone = zone,
                                .capacity = r->capacity,
                                .witness = r->witness,
                                .leader_preference = zone_preference(&n->ring.zones, r),
                                .room_bytes = room ? room : 1,
                                .host = host,
                                .lane = r->lane.index};
}

static bool has_voter_on(const struct ring_group *r, uint16_t node)
{
    int at = paxos_config_member(&r->config, node);
    return at >= 0 && r->config.member[at].role != PAXOS_LEARNER;
}

/* Fills in the group's voters. For a group with a move in progress these are the voters after the
 * move. Otherwise the plan would rely on a replica that the move removes, and two exchanges could
 * alternate forever. */
static void plan_voters(struct placement_group *g, const struct ring_group *r)
{
    for (int i = 0; i < r->target_count; i++) g->node[g->count++] = r->target[i];
    for (int i = 0; i < r->config.count && !r->target_count; i++)
        if (r->config.member[i].role != PAXOS_LEARNER)
            g->node[g->count++] = r->config.member[i].node;
}

static struct placement_node *planned_node(struct plan *p, uint16_t id)
{
    for (size_t i = 0; i < p->in.node_count; i++)
        if (p->node[i].id == id) return &p->node[i];
    return NULL;
}

/* The new replica may have used a part of its space already, so this errs on the safe side. */
static void reserve_room(struct plan *p, uint16_t id, uint64_t bytes)
{
    struct placement_node *node = planned_node(p, id);
    if (node) node->room_bytes = node->room_bytes > bytes ? node->room_bytes - bytes : 1;
}

static bool has_live_majority(const struct node *n, const struct paxos_config *c)
{
    int lead = 0;
    for (const struct paxos_member *m = c->member; m < c->member + c->count; m++)
        if (m->role != PAXOS_LEARNER) lead += ring_node_is_live(node_row(n, m->node)) ? 1 : -1;
    return lead > 0;
}

/* The move of a group without a majority or with lost keys cannot end, so it delays no others. */
static void plan_running(struct plan *p, const struct ring_group *r,
                         const struct placement_group *g)
{
    struct placement_move *m = &p->running[p->running_count++];
    *m = (struct placement_move){.group = r->id, .source = g->leader};
    for (int i = 0; i < r->target_count; i++)
        if (!has_voter_on(r, r->target[i])) {
            m->add_too = m->add;
            m->add = r->target[i];
            reserve_room(p, m->add, g->disk_bytes);
        }
    for (int i = 0; i < r->config.count && r->target_count; i++)
        if (!ring_group_is_target(r, r->config.member[i].node)) m->drop = r->config.member[i].node;
    if (has_live_majority(p->owner, &r->config) && !lost_keys_are_in(p->owner, r->id))
        p->active_count++;
    else
        *m = (struct placement_move){.group = r->id};
}

/* Returns true if the report may not describe the group's slots, and a better one can be expected.
 */
static bool awaits_size(const struct node *n, const struct ring_group *r,
                        const struct group_report *report)
{
    for (int i = 0; i < r->config.count; i++)
        if (!ring_node_is_live(node_row(n, r->config.member[i].node))) return false;
    return report->slot_lo != r->slot_lo || report->slot_hi != r->slot_hi || r->split_id ||
           r->merge_id;
}

/* A split that waits for disk space or for a repair must not keep its group from moving. */
static bool is_occupied(struct node *n, const struct ring_group *r)
{
    if (r->split_id && !r->target_count)
        return disk_space_allows_split(n, &r->config) && !lost_keys_are_in(n, r->id);
    return ring_group_is_changing(r);
}

static void plan_group(struct plan *p, struct node *n, const struct ring_group *r)
{
    struct group_report report = load_report_of_group(n, r->id);
    struct placement_group *g = &p->group[p->in.group_count++];
    *g = (struct placement_group){.id = r->id,
                                  .size = report.size.live_bytes +
                                          layout_limits(&n->ring.layout).group_bytes_min,
                                  .load = report.lasting_load + GROUP_LOAD_MIN,
                                  .leader = report.leader,
                                  .disk_bytes = report.size.disk_bytes};
    g->replicas_held = ring_replicas_held_ms(r, node_expiry_ms(n)) > 0;
    g->held_leader = ring_leader_held_ms(r, node_expiry_ms(n)) ? r->leader : 0;
    p->lacks_sizes |= awaits_size(n, r, &report);
    if (!has_voter_on(r, g->leader)) g->leader = 0;
    if (is_occupied(n, r)) plan_running(p, r, g);
    plan_voters(g, r);
    struct node_set empty = availability_empty_voters(group_of(n, r->id));
    for (int i = 0; i < g->count; i++) g->empty |= (uint8_t)(node_set_has(empty, g->node[i]) << i);
    if (r->target_count && !ring_group_is_target(r, g->leader)) g->leader = 0;
}

/* Leaders balance the load, because they move without data. The leader of a group with one replica
 * cannot, so the load then counts for the replicas too, to the extent that it is significant. */
static struct placement_options plan_options(const struct plan *p, const struct node *n)
{
    struct placement_options o = placement_options_by_size(n->ring.replicas);
    double load = 0, least = (double)(GROUP_LOAD_MIN * p->in.group_count);
    o.survive_zone = n->ring.zones.survive_zone;
    o.voter_near_leaders = n->ring.zones.listed;
    for (size_t i = 0; i < p->in.group_count; i++) load += (double)p->group[i].load;
    if (n->ring.replicas == 1 && load > least) {
        o.load_part = (uint16_t)(LOAD_PART_MAX * (load - least) / load);
        o.size_part = 1000 - o.load_part;
    }
    return o;
}

static bool plan_make(struct plan *p, struct node *n)
{
    *p = (struct plan){.owner = n};
    p->group = mem_zalloc((n->group_count + 1) * sizeof *p->group);
    p->target = mem_zalloc((n->group_count + 1) * sizeof *p->target);
    p->running = mem_zalloc((n->group_count + 1) * sizeof *p->running);
    node_zones(n, &p->zones);
    NODE_FOR_EACH (n, i) plan_node(p, n, node_row(n, i));
    struct group **sorted = groups_sorted_by_id(n);
    for (uint32_t i = 0; i < n->group_count; i++)
        if (sorted[i]->row.state == RING_GROUP_SERVING) plan_group(p, n, &sorted[i]->row);
    mem_free(sorted);
    p->in.nodes = p->node;
    p->in.groups = p->group;
    p->in.options = plan_options(p, n);
    p->scratch = mem_alloc(placement_scratch_size(p->in.node_count, p->in.group_count) + 1);
    if (!p->in.node_count || !p->in.group_count) return false;
    move_counts_apply(&driver_of(n)->moves, &p->in, p->group, n->now);
    placement_plan(&p->in, p->scratch, p->target, &p->summary);
    return true;
}

static void plan_free(struct plan *p)
{
    mem_free(p->group);
    mem_free(p->target);
    mem_free(p->running);
    mem_free(p->scratch);
}

static const struct placement_group *planned_group(const struct plan *p, uint32_t id)
{
    for (size_t i = 0; i < p->in.group_count; i++)
        if (p->group[i].id == id) return &p->group[i];
    return NULL;
}

/* The nodes that should hold a group's voters. */
struct voters {
    struct node_set set;
    uint32_t count;
    uint16_t node[PAXOS_MEMBERS_MAX];
};

/* Adds the node, unless its host has a voter already. */
static void voters_add(const struct node *n, struct voters *v, uint16_t node)
{
    if (!node || v->count == PAXOS_MEMBERS_MAX) return;
    for (uint32_t i = 0; i < v->count; i++)
        if (hosts_are_same(n, v->node[i], node)) return;
    v->node[v->count++] = node;
    node_set_add(&v->set, node);
}

static struct voters voters_after(const struct plan *p, const struct placement_move *m)
{
    const struct placement_group *g = planned_group(p, m->group);
    struct voters v = {0};
    for (int i = 0; g && i < g->count; i++)
        if (g->node[i] != m->drop && g->node[i] != m->drop_too)
            voters_add(p->owner, &v, g->node[i]);
    voters_add(p->owner, &v, m->add);
    voters_add(p->owner, &v, m->add_too);
    return v;
}

static void request_voters(struct placement_driver *d, uint32_t group, struct voters v)
{
    uint64_t number[2 + PAXOS_MEMBERS_MAX] = {group, d->node->ring.epoch};
    uint32_t count = 2;
    for (uint32_t i = 0; i < v.count; i++) number[count++] = v.node[i];
    if (v.count) send_command(d, "RETARGET", number, count);
}

/* With `survive zone`, a target may keep dead voters. Returns true if the reconciler can reach it
 * nevertheless: it gives up no live voter for a dead one, and a leader that is to be removed needs
 * another data voter to hand over to. */
static bool is_reachable_target(const struct node *n, struct node_set now, struct node_set target)
{
    struct node_set alive = {0}, data = {0};
    NODE_FOR_EACH (n, i) {
        if (node_row(n, i)->state < RING_NODE_DEAD) node_set_add(&alive, i);
        if (!node_row(n, i)->witness) node_set_add(&data, i);
    }
    struct node_set live_target = node_set_common(target, alive);
    return node_set_count(node_set_common(live_target, data)) >= 2 &&
           (node_set_is_within(target, alive) ||
            node_set_count(live_target) >= node_set_count(node_set_common(now, alive)));
}

/* Returns true if the node would become a member, but has no space for the group (reconcile.c). */
static bool lacks_room(const struct node *n, const struct ring_group *r, uint16_t node)
{
    return paxos_config_member(&r->config, node) < 0 && !r->merge_id &&
           !load_report_has_room(n, node, load_report_of_group(n, r->id).size.disk_bytes);
}

/* A new member needs a serving node that is not closed, disk space and a free replica id. An
 * existing voter may be down, but not dead. */
static bool may_be_target(const struct node *n, const struct ring_group *r, uint16_t node)
{
    uint8_t state = node_row(n, node)->state;
    if (paxos_config_member(&r->config, node) < 0 && !ring_can_add_replica(&r->config))
        return false;
    if (lacks_room(n, r, node)) return false;
    if (has_voter_on(r, node)) return state < RING_NODE_DEAD;
    return state == RING_NODE_SERVING && (r->merge_id || !is_closed(n, node));
}

/* Returns the group's target without the nodes that have died or are being drained; existing voters
 * stay instead. The dead node may have become a voter by then, next to a leader that was due to be
 * removed. */
static struct voters valid_target(const struct node *n, const struct ring_group *r)
{
    struct voters v = {0};
    for (int k = 0; k < r->target_count; k++)
        if (may_be_target(n, r, r->target[k])) voters_add(n, &v, r->target[k]);
    for (int k = 0; k < r->config.count && v.count < r->target_count; k++) {
        uint16_t node = r->config.member[k].node;
        if (!ring_group_is_target(r, node) && has_voter_on(r, node) && may_be_target(n, r, node))
            voters_add(n, &v, node);
    }
    return v;
}

/* With `survive zone`, a dead voter stays unless a node in a suitable zone takes its place. The
 * move then continues if it still can, and otherwise the group returns to its present voters.
 * Changes `v`, the result of valid_target, accordingly; an empty list means that the move
 * continues. */
static void keep_zones(const struct node *n, const struct zone_table *t, const struct ring_group *r,
                       struct voters *v)
{
    struct node_set now = zone_voters(&r->config), target = zone_targets(r);
    if (v->count == r->target_count && zone_permits(t, now, v->set)) return;
    bool continues = zone_permits(t, now, target) &&
                     node_set_is_within(target, node_set_union(now, v->set)) &&
                     is_reachable_target(n, now, target);
    *v = (struct voters){0};
    for (int k = 0; k < r->config.count && !continues; k++)
        if (r->config.member[k].role != PAXOS_LEARNER) voters_add(n, v, r->config.member[k].node);
}

/* If all data replicas of a group seem dead, only their return can help. A target without them
 * would then remove them, and might consist of a witness alone. */
static bool keeps_data(const struct node *n, const struct ring_group *r, const struct voters *v)
{
    for (uint32_t i = 0; i < v->count; i++)
        if (has_voter_on(r, v->node[i]) && !node_row(n, v->node[i])->witness) return true;
    return false;
}

static struct voters remaining_voters(const struct node *n, const struct ring_group *r)
{
    struct voters v = {0};
    for (int k = 0; k < r->config.count; k++) {
        uint16_t node = r->config.member[k].node;
        if (has_voter_on(r, node) && may_be_target(n, r, node)) voters_add(n, &v, node);
    }
    return v;
}

/* A learner leaves the target while its node is down. If the move has not ended since, as beside
 * lost keys, the learner takes its place again. The group would otherwise shrink, and copy anew. */
static void add_returned_learners(const struct node *n, const struct ring_group *r,
                                  struct voters *v)
{
    if (!r->target_count || r->merge_id) return;
    uint64_t wanted = u64_min(n->ring.replicas, (uint64_t)node_set_count(zone_voters(&r->config)));
    for (int k = 0; k < r->config.count && v->count < wanted; k++) {
        uint16_t node = r->config.member[k].node;
        if (!has_voter_on(r, node) && !node_row(n, node)->witness && may_be_target(n, r, node))
            voters_add(n, v, node);
    }
}

/* Corrects the target of one move that cannot finish. Returns true if it sent a command. */
static bool cancel_invalid_move(struct placement_driver *d, const struct plan *p)
{
    struct node *n = d->node;
    for (uint32_t i = 0; i < p->running_count; i++) {
        const struct ring_group *r = &group_of(n, p->running[i].group)->row;
        struct voters v = valid_target(n, r);
        /* The last voter with data cannot stay beside a learner on its own host. */
        if (v.count < r->target_count && !keeps_data(n, r, &v)) v = remaining_voters(n, r);
        add_returned_learners(n, r, &v);
        if (n->ring.zones.survive_zone && r->target_count && !r->merge_id)
            keep_zones(n, &p->zones, r, &v);
        if (!keeps_data(n, r, &v) || node_set_equal(v.set, zone_targets(r))) continue;
        for (int k = 0; k < r->target_count; k++)
            if (lacks_room(n, r, r->target[k]))
                node_log(n, LOG_LEVEL_WARN,
                         "group %u: the move to node %u is cancelled, because that node's disk "
                         "has too little free space",
                         r->id, r->target[k]);
        request_voters(d, r->id, v);
        return true;
    }
    return false;
}

static void request_leader_changes(struct placement_driver *d, const struct plan *p)
{
    struct node *n = d->node;
    for (size_t i = 0; i < p->in.group_count && !round_is_full(d); i++) {
        const struct placement_group *g = &p->group[i];
        const struct ring_group *row = &group_of(n, g->id)->row;
        uint16_t to = p->target[i].leader;
        bool known =
            g->leader && to && to != g->leader && to != row->leader && !p->target[i].changed;
        if (!known || row->target_count || paxos_config_member(&row->config, to) < 0) continue;
        /* A held leader gets its group back after a restart. */
        if (g->held_leader && node_row(n, g->held_leader)->state == RING_NODE_DOWN) continue;
        send_command(d, "LEADER", (uint64_t[]){g->id, to, n->ring.epoch}, 3);
    }
}

static bool fits(struct plan *p, const struct placement_group *g, uint16_t node)
{
    const struct placement_node *planned = planned_node(p, node);
    return !planned || g->disk_bytes <= planned->room_bytes;
}

/* Only an interrupted move within a host can leave two voters there (reconcile.c). */
static bool has_sibling(const struct node *n, const struct placement_group *g, uint16_t node)
{
    for (int i = 0; i < g->count; i++)
        if (g->node[i] != node && hosts_are_same(n, g->node[i], node)) return true;
    return false;
}

/* A voter is not dropped without a replacement, even if its node is dead, unless the group or its
 * host has too many. The smaller group would need all of its remaining voters, and the dead node
 * may return with its disk. */
static bool may_move(void *plan, const struct placement_move *m)
{
    struct plan *p = plan;
    const struct node *n = p->owner;
    const struct placement_group *g = planned_group(p, m->group);
    const struct paxos_config *now = &group_of(n, m->group)->row.config;
    if (p->in.options.survive_zone &&
        !is_reachable_target(n, zone_voters(now), voters_after(p, m).set))
        return false;
    if (m->add && node_set_has(p->closed, m->add)) return false;
    if (m->add_too && node_set_has(p->closed, m->add_too)) return false;
    if (m->add) return ring_can_add_replica(now) && fits(p, g, m->add) && fits(p, g, m->add_too);
    return !g || g->count > n->ring.replicas || has_sibling(n, g, m->drop);
}

/* Returns true if the move only improves the balance, and neither adds redundancy nor empties a
 * node. */
static bool is_optional(struct node *n, const struct plan *p, const struct placement_move *m)
{
    struct node_set voters = zone_voters(&group_of(n, m->group)->row.config);
    if (p->in.options.survive_zone && zone_margin(&p->zones, voters) <= 0) return false;
    return m->add && m->drop && node_row(n, m->drop)->state == RING_NODE_SERVING;
}

/* A node can be full before its room is used up, because it keeps space for compactions. */
static bool refills_disk(const struct placement_driver *d, struct plan *p,
                         const struct placement_move *m)
{
    const struct full_disk *f = m->add ? &d->full[node_position(m->add)] : NULL;
    uint64_t full_bytes = f && f->is_confirmed ? f->room_bytes : 0;
    return full_bytes && planned_node(p, m->add)->room_bytes <
                             full_bytes + 2 * planned_group(p, m->group)->disk_bytes;
}

#define MOVE_CANDIDATES_MAX 64

/* Requests the most urgent permitted moves. */
static void request_moves(struct placement_driver *d, struct plan *p, bool hold_optional)
{
    struct placement_move move[MOVE_CANDIDATES_MAX];
    uint64_t weight = 0;
    for (size_t i = 0; i < p->in.node_count; i++) weight += hosts_weight(d->node, p->node[i].id);
    uint32_t per_host = d->node->ring.moves_max;
    uint32_t shares = (uint32_t)(weight / HOST_WEIGHT / HOSTS_PER_MOVE);
    uint32_t total = per_host * (shares > 2 ? shares : 2);
    struct placement_limits limits = {(uint16_t)(p->running_count + MOVE_CANDIDATES_MAX),
                                      (uint16_t)per_host, d->next_group, may_move, p};
    if (p->active_count >= total) return;
    size_t count = placement_first_moves(&p->in, p->target, p->running, p->running_count, limits,
                                         p->scratch, move);
    for (const struct placement_move *m = move; m < move + count; m++) {
        if (round_is_full(d) || p->active_count + d->pending >= total) return;
        bool holds = hold_optional || refills_disk(d, p, m);
        if ((holds && is_optional(d->node, p, m)) || !may_move(p, m)) continue;
        reserve_room(p, m->add, planned_group(p, m->group)->disk_bytes);
        reserve_room(p, m->add_too, planned_group(p, m->group)->disk_bytes);
        d->next_group = m->group + 1;
        if (is_optional(d->node, p, m)) move_counts_add(&d->moves, m);
        request_voters(d, m->group, voters_after(p, m));
    }
}

/* ---- full nodes ---- */

/* Runs on every node, because a repair may move the leader of group 0. */
static void watch_disks(struct placement_driver *d)
{
    struct node *n = d->node;
    NODE_FOR_EACH (n, id) {
        struct full_disk *f = &d->full[node_position(id)];
        if (!node_disk_is_full(n, id) || !node_is_reachable(n, id)) {
            f->since = 0;
            continue;
        }
        if (!f->since) *f = (struct full_disk){.since = n->now};
        /* A node still counts as full for a while after its space has returned. */
        if (disk_space_of_node(n, id) == WAL_SPACE_OK) continue;
        uint64_t room = load_report_room(n, id);
        if (!f->measured_at || room < f->room_bytes) f->room_bytes = room;
        if (!f->measured_at) f->measured_at = n->now;
        f->is_confirmed = n->now >= f->measured_at + FULL_CONFIRM_NS;
    }
}

/* Returns true if the move leaves the group spread over as many hosts and zones as before. */
static bool keeps_spread(struct plan *p, const struct placement_group *g,
                         const struct placement_node *from, const struct placement_node *to)
{
    int crowding = 0;
    for (int i = 0; i < g->count; i++) {
        const struct placement_node *other = planned_node(p, g->node[i]);
        if (!other || other == to || hosts_are_same(p->owner, other->id, to->id)) return false;
        if (other != from) crowding += (other->zone == to->zone) - (other->zone == from->zone);
    }
    return crowding <= 0;
}

/* Returns the permitted node with the most room, or 0. A node that the group would nearly fill is
 * no relief; the group is then split for space (ring/layout.h). */
static uint16_t roomiest_node(struct plan *p, const struct placement_group *g,
                              const struct placement_node *from)
{
    uint64_t most = g->disk_bytes + g->disk_bytes / 4 + 1;
    uint16_t best = 0;
    for (const struct placement_node *to = p->node; to < p->node + p->in.node_count; to++) {
        const struct peer *peer = node_peer(p->owner, to->id);
        if (peer && !peer->report_at) continue; /* its room is unknown */
        if (to->role != PLACEMENT_ACTIVE || to->witness != from->witness ||
            to->room_bytes <= most || node_disk_is_full(p->owner, to->id) ||
            !keeps_spread(p, g, from, to) ||
            !may_move(p, &(struct placement_move){g->id, .add = to->id, .drop = from->id}))
            continue;
        most = to->room_bytes;
        best = to->id;
    }
    return best;
}

/* Returns the move of the node's largest replica that fits elsewhere. Its `add` is 0 if there is
 * none, or if a replica is leaving the node already. */
static struct placement_move relief_for(struct plan *p, const struct placement_node *from)
{
    struct placement_move best = {0};
    uint64_t most = 0;
    for (uint32_t i = 0; i < p->running_count; i++)
        if (p->running[i].drop == from->id) return best;
    for (const struct placement_group *g = p->group; g < p->group + p->in.group_count; g++) {
        const struct ring_group *r = &group_of(p->owner, g->id)->row;
        if (g->size <= most || !g->leader || !has_voter_on(r, from->id) || is_occupied(p->owner, r))
            continue;
        uint16_t to = roomiest_node(p, g, from);
        if (!to) continue;
        best = (struct placement_move){g->id, .add = to, .drop = from->id};
        most = g->size;
    }
    return best;
}

/* The plan balances bytes by the nodes' capacities, whatever their disks hold. A full node is
 * therefore repaired here, one replica at a time, until it has space again. */
static void relieve_full_node(struct placement_driver *d, struct plan *p)
{
    struct node *n = d->node;
    if (p->active_count >= n->ring.moves_max) return;
    for (const struct placement_node *from = p->node; from < p->node + p->in.node_count; from++) {
        struct full_disk *f = &d->full[node_position(from->id)];
        if (!f->since || n->now - f->since < RELIEVE_INTERVALS * load_report_interval(n)) continue;
        if (disk_space_of_node(n, from->id) == WAL_SPACE_OK) continue;
        struct placement_move m = relief_for(p, from);
        if (!m.add) continue;
        node_log(n, LOG_LEVEL_WARN,
                 "group %u: a replica moves to node %u, because the disk of node %u is full",
                 m.group, m.add, m.drop);
        f->since = n->now;
        return request_voters(d, m.group, voters_after(p, &m));
    }
}

/* ---- the layout and the zones ---- */

/* A merge moves a group to the nodes of the previous one. If `survive zone` forbids that, a merge
 * would be refused in every round, and would hold back the moves that spread the previous group. */
static void describe_sizes(struct node *n, struct layout_input *in)
{
    struct zone_table zones;
    node_zones(n, &zones);
    for (struct layout_group *g = in->group; g < in->group + in->group_count; g++) {
        const struct ring_group *own = &group_of(n, g->id)->row;
        const struct paxos_config *left = g > in->group ? &group_of(n, g[-1].id)->row.config : NULL;
        g->disk_bytes = load_report_of_group(n, g->id).size.disk_bytes;
        for (int i = 0; left && in->settings->layout.goal && i < left->count; i++)
            g->lacks_room |= lacks_room(n, own, left->member[i].node);
        if (left && n->ring.zones.survive_zone)
            g->lacks_room |= !zone_permits(&zones, zone_voters(&own->config), zone_voters(left));
    }
}

static void request_goal(struct placement_driver *d, uint32_t goal, uint32_t groups,
                         const struct ring_trial *trial)
{
    SCOPED_BUF record = {0};
    ring_trial_encode(trial, &record);
    send_record(d, "GOAL", (uint64_t[]){d->node->ring.epoch, goal, groups}, 3, buf_bytes(&record));
}

/* Takes the next step towards the right number of groups (ring/layout.h), and logs its reason.
 * Returns true if optional moves should wait. */
static bool change_layout(struct placement_driver *d)
{
    struct node *n = d->node;
    struct layout_input in;
    load_report_describe(n, &in);
    describe_sizes(n, &in);
    struct layout_decision l =
        in.group_count ? layout_decide(&in, &d->layout) : (struct layout_decision){0};
    if (l.action == LAYOUT_SPLIT &&
        (lost_keys_are_in(n, l.group) ||
         !disk_space_allows_split(n, &group_of(n, l.group)->row.config)))
        l = (struct layout_decision){0};
    if (l.action != LAYOUT_NOTHING) map_log_layout(n, &in, &l);
    if (l.action == LAYOUT_SET_GOAL ||
        (l.action == LAYOUT_SPLIT && l.trial.state != n->ring.layout.trial.state))
        request_goal(d, l.goal, layout_data_groups(&in), &l.trial);
    mem_free(in.group);
    uint64_t epoch = n->ring.epoch;
    switch (l.action) {
    case LAYOUT_SPLIT: send_command(d, "SPLIT", (uint64_t[]){l.group, l.slot}, 2); break;
    case LAYOUT_MERGE: send_command(d, "MERGE", (uint64_t[]){l.group, epoch}, 2); break;
    case LAYOUT_TRANSFER: send_command(d, "LEADER", (uint64_t[]){l.group, l.node, epoch}, 3); break;
    default: break;
    }
    return l.hold_moves;
}

static void log_leader_zones(struct node *n, const struct zone_choice *c)
{
    char text[160] = "leaders may be in any zone again, because the zones are close to each other";
    if (c->count)
        snprintf(text, sizeof text, "leaders move to zone %s, because %s", c->zone[0]->name,
                 c->moves ? "it is now the closest to the clients" : "the zones are far apart");
    node_log(n, LOG_LEVEL_INFO, "leader-zones auto: %s", text);
}

/* Carries out `leader-zones auto`. Returns true if it sent a command. */
static bool choose_leader_zones(struct placement_driver *d)
{
    struct node *n = d->node;
    struct zone_table zones;
    struct layout_input in;
    struct zone_choice c;
    node_zones(n, &zones);
    load_report_describe_nodes(n, &in);
    if (!zone_choose_leaders(&in, &zones, &d->zone_choice, &c)) return false;
    uint64_t number[1 + RING_LEADER_ZONES_MAX] = {c.moves};
    for (uint32_t i = 0; i < c.count; i++)
        number[1 + i] = node_row_at(n, node_set_next(&c.zone[i]->nodes, 0))->id;
    log_leader_zones(n, &c);
    send_command(d, "ZONES", number, 1 + c.count);
    return true;
}

/* A cluster that could survive the loss of a zone must not lose that in a repair. A node without a
 * zone might be in any of the others. Returns true if it sent a command. */
static bool choose_survive_zone(struct placement_driver *d)
{
    struct node *n = d->node;
    struct zone_table t;
    if (n->ring.zones.survive_zone || n->ring.zones.survive_node || n->ring.replicas < 3)
        return false;
    NODE_FOR_EACH (n, id)
        if (node_is_member(n, id) &&
            (!node_row(n, id)->client[0] || !node_availability_zone(n, id)[0]))
            return false;
    node_zones(n, &t);
    if (zone_room(&t, t.serving, n->ring.replicas) < n->ring.replicas) return false;
    send_command(d, "SURVIVE", (uint64_t[]){0}, 1);
    return true;
}

static void rebalance_groups(struct placement_driver *d)
{
    struct plan p;
    ASSERT(d->leading && !d->pending);
    if (choose_survive_zone(d) || !d->node->ring.moves_max || choose_leader_zones(d)) return;
    bool hold = change_layout(d);
    if (d->pending) return;
    if (plan_make(&p, d->node) && !cancel_invalid_move(d, &p)) {
        request_moves(d, &p, hold || p.lacks_sizes);
        if (!d->pending) relieve_full_node(d, &p);
        if (!d->pending && !hold) request_leader_changes(d, &p);
    }
    plan_free(&p);
}

/* The pause lets repairs continue if the map rejects the record, for example because it is full. */
static void record_options(struct placement_driver *d)
{
    SCOPED_BUF set = {0};
    SCOPED_BUF removed = {0};
    struct node *n = d->node;
    if (n->now < d->record_at || !agreed_options_list_changes(n, &set, &removed)) return;
    struct bytes words[] = {BYTES("config"), buf_bytes(&set), buf_bytes(&removed)};
    d->record_at = n->now + RECORD_EVERY;
    d->pending++;
    router_send_args(n, 0, "synod|map", words, 3, on_command_reply, d);
}

void placement_driver_tick(struct node *n)
{
    if (!node_every(n, &n->cluster.placement_driver_at, TICK_EVERY) || !n->group_count) return;
    struct placement_driver *d = driver_of(n);
    watch_disks(d);
    if (!n->group[0]->leading || !n->ring.epoch) {
        d->leading = false;
        return;
    }
    if (!d->leading) { /* a new leader counts unreachable time from now */
        for (uint16_t i = 1; i <= NODE_POSITIONS; i++) d->seen_at[i] = n->now;
        d->leading = true;
        d->layout = (struct layout_state){0};
        d->zone_choice = (struct zone_choice_state){0};
        d->plan_at = n->now + 5 * PLAN_EVERY;
    }
    if (!d->pending) record_options(d);
    if (d->pending || update_node_states(d) || remove_replaced_node(d)) return;
    if (n->now < d->plan_at && (n->ring.epoch == d->plan_epoch || n->now < d->plan_soonest)) return;
    uint64_t began = io_now(n->io);
    d->plan_epoch = n->ring.epoch;
    rebalance_groups(d);
    uint64_t took = io_now(n->io) - began;
    d->plan_soonest = n->now + PLAN_EVERY + PLAN_TIME_DIVISOR * took;
    uint64_t idle = load_report_is_needed(n) ? load_report_interval(n) : PLAN_IDLE;
    d->plan_at = d->plan_soonest + (d->pending || n->ring.layout.goal ? 0 : idle);
}

/* ---- plan description for operators ---- */

/* Lists the groups that change. Returns the number of those that wait for disk space. */
static size_t describe_changes(struct plan *p, struct buf *out)
{
    size_t waiting = 0;
    for (size_t i = 0; i < p->in.group_count; i++) {
        const struct placement_group *g = &p->group[i];
        const struct placement_target *t = &p->target[i];
        const struct ring_group *row = &group_of(p->owner, g->id)->row;
        bool waits = false;
        if (!t->changed) continue;
        buf_printf(out, "group %u:", g->id);
        for (int k = 0; k < g->count; k++) buf_printf(out, " %u", g->node[k]);
        buf_printf(out, " ->");
        for (int k = 0; k < t->count; k++) {
            buf_printf(out, " %u", t->node[k]);
            waits |= lacks_room(p->owner, row, t->node[k]);
        }
        buf_printf(out, "\n");
        waiting += waits;
    }
    return waiting;
}

/* Changes the plan's groups to their targets. */
static void describe_balance(struct plan *p, struct buf *out)
{
    const struct placement_summary *s = &p->summary;
    uint64_t padding = s->replicas_moved * layout_limits(&p->owner->ring.layout).group_bytes_min;
    uint32_t before = placement_size_imbalance(&p->in, p->scratch);
    for (size_t i = 0; i < p->in.group_count; i++) {
        p->group[i].count = p->target[i].count;
        memcpy(p->group[i].node, p->target[i].node, sizeof p->group[i].node);
    }
    buf_printf(
        out,
        "%zu groups change, %zu replicas move (%.1f MB); imbalance %.1f %% now, %.1f %% after\n",
        s->groups_changed, s->replicas_moved, (double)(s->size_moved - padding) / 1e6,
        before / 10.0, placement_size_imbalance(&p->in, p->scratch) / 10.0);
}

static void describe_obstacles(const struct plan *p, size_t waiting, struct buf *out)
{
    const struct node *n = p->owner;
    const struct placement_summary *s = &p->summary;
    size_t held = 0;
    for (size_t i = 0; i < p->in.group_count; i++) held += p->group[i].replicas_held;
    if (held)
        buf_printf(out, "%zu groups do not move for balance, because an operator has moved them\n",
                   held);
    if (waiting)
        buf_printf(out,
                   "%zu groups cannot move because no permitted node has enough free disk space; "
                   "add a node or enlarge a disk\n",
                   waiting);
    if (s->groups_heavy)
        buf_printf(out,
                   "%zu groups are larger than a node's share; split them, or divide their largest "
                   "keys\n",
                   s->groups_heavy);
    if (s->groups_under_replicated)
        buf_printf(out, "%zu groups have fewer than %u replicas because there are too few %s\n",
                   s->groups_under_replicated, n->ring.replicas,
                   n->ring.zones.survive_zone
                       ? "nodes in different zones; add a node to a zone that lacks one"
                       : "hosts; add a node on another machine");
    if (s->groups_drain_blocked)
        buf_printf(
            out,
            "%zu groups stay on a draining node because no other node can take them; add a node\n",
            s->groups_drain_blocked);
    if (s->groups_lost)
        buf_printf(out,
                   "%zu groups have no replica on a live node; bring one of their nodes back\n",
                   s->groups_lost);
}

void placement_driver_describe_plan(struct node *n, struct buf *out)
{
    struct plan p;
    if (plan_make(&p, n)) {
        size_t waiting = describe_changes(&p, out);
        if (p.running_count)
            buf_printf(
                out,
                "%u groups are changing now; the plan assumes that those changes have finished\n",
                p.running_count);
        describe_balance(&p, out);
        describe_obstacles(&p, waiting, out);
    } else {
        buf_printf(out, "there is nothing to plan, because the cluster map has no serving nodes or "
                        "groups yet\n");
    }
    plan_free(&p);
}
