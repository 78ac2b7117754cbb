/* The planner runs five phases on the state in placement_impl.h:
 *
 * 1. Keep. Each group keeps its voters on active and down nodes (R2). Its replica count and its
 *    limit per zone are fixed (R3, R4). The weights and the nodes' fair shares follow (shares.h).
 * 2. Trim. Surplus voters, in the group or in one zone, are removed, fullest nodes first.
 * 3. Fill. Groups that lack replicas get them, heaviest group first, each on the emptiest allowed
 *    node. This is Graham's longest-processing-time rule (1969): the small groups at the end even
 *    out the imbalance that large ones leave. The tree of shares.h finds the node in O(log nodes),
 *    by searching the ranges that R1 and R4 do not forbid.
 * 4. Balance. Nodes that still deviate by more than the tolerance give, take or exchange replicas
 *    until they are within half of it (placement_balance.c). The total movement is thus the
 *    unavoidable moves of phases 2 and 3, plus the deficit or excess of unbalanced nodes.
 * 5. Leaders. See placement_leaders.c.
 *
 * A plan is a fixed point. Phases 1 to 3 do not change a group that obeys R1 to R4. Phase 4 acts
 * only on nodes beyond the tolerance and ends when none of them can be improved. Whether a node can
 * be improved depends only on where the replicas are, not on the order in which they got there. A
 * second run therefore finds the same nodes and can improve none. The same holds for phase 5.
 *
 * Balancing terminates. Consider the list of all deviations from the fair share, sorted in
 * descending order, with deviations within the goal counted as the goal. Each step lowers the
 * larger deviation of the two nodes that it touches, so the list decreases, and it cannot decrease
 * forever. A step limit (work_exhausted) also bounds the time. */
#include "ring/placement_impl.h"
#include "ring/zones.h"

#include <string.h>

#define WORK_PER_REPLICA 4
#define CLIP_ROUNDS      16

/* ---- scratch memory ---- */

static size_t aligned_size(size_t count, size_t size)
{
    return (count * size + 7) & ~(size_t)7;
}

static void *carve(uint8_t **at, size_t count, size_t size)
{
    void *here = *at;
    *at += aligned_size(count, size);
    return here;
}

size_t placement_scratch_size(size_t nodes, size_t groups)
{
    size_t replicas = groups * PLACEMENT_REPLICAS_MAX, most = nodes > groups ? nodes : groups;
    return shares_size(nodes) + aligned_size(nodes + 1, sizeof(struct shares_zone)) +
           5 * aligned_size(nodes, sizeof(uint16_t)) +
           aligned_size(nodes, sizeof(struct plan_host)) +
           aligned_size(groups, sizeof(struct plan_group)) +
           aligned_size(replicas, sizeof(uint16_t)) + aligned_size(nodes, sizeof(uint32_t)) +
           2 * aligned_size(replicas, sizeof(uint32_t)) + aligned_size(most, sizeof(uint64_t)) +
           aligned_size(nodes, sizeof(bool)) + 2 * aligned_size(nodes, sizeof(int32_t));
}

static void lay_out(struct plan *pl, void *scratch)
{
    size_t nodes = pl->in->node_count, groups = pl->in->group_count;
    size_t replicas = groups * PLACEMENT_REPLICAS_MAX;
    uint8_t *at = scratch;
    shares_init(&pl->shares, nodes, carve(&at, shares_size(nodes), 1));
    pl->zone = carve(&at, nodes + 1, sizeof *pl->zone);
    pl->zone_of = carve(&at, nodes, sizeof *pl->zone_of);
    pl->zone_active = carve(&at, nodes, sizeof *pl->zone_active);
    pl->host = carve(&at, nodes, sizeof *pl->host);
    pl->host_of = carve(&at, nodes, sizeof *pl->host_of);
    pl->node_of = carve(&at, nodes, sizeof *pl->node_of);
    pl->place_of = carve(&at, nodes, sizeof *pl->place_of);
    pl->group = carve(&at, groups, sizeof *pl->group);
    pl->replica_place = carve(&at, replicas, sizeof *pl->replica_place);
    pl->head = carve(&at, nodes, sizeof *pl->head);
    pl->next = carve(&at, replicas, sizeof *pl->next);
    pl->prev = carve(&at, replicas, sizeof *pl->prev);
    pl->sorted = carve(&at, nodes > groups ? nodes : groups, sizeof *pl->sorted);
    pl->rebalancing = carve(&at, nodes, sizeof *pl->rebalancing);
    pl->shared_from = carve(&at, nodes, sizeof *pl->shared_from);
    pl->shared_to = carve(&at, nodes, sizeof *pl->shared_to);
    ASSERT((size_t)(at - (uint8_t *)scratch) == placement_scratch_size(nodes, groups));
}

/* ---- helpers ---- */

static void sift_down(uint64_t *key, size_t i, size_t count)
{
    for (size_t child; (child = 2 * i + 1) < count; i = child) {
        if (child + 1 < count && key[child + 1] > key[child]) child++;
        if (key[i] >= key[child]) return;
        uint64_t larger = key[child];
        key[child] = key[i];
        key[i] = larger;
    }
}

void plan_sort(uint64_t *key, size_t count)
{
    for (size_t i = count / 2; i-- > 0;) sift_down(key, i, count);
    for (size_t end = count; end-- > 1;) {
        uint64_t largest = key[0];
        key[0] = key[end];
        key[end] = largest;
        sift_down(key, 0, end);
    }
}

static uint16_t place_of_node(const struct plan *pl, uint16_t id)
{
    size_t low = 0, high = pl->in->node_count;
    while (low < high) {
        size_t middle = (low + high) / 2;
        if (pl->in->nodes[middle].id < id)
            low = middle + 1;
        else
            high = middle;
    }
    bool found = low < pl->in->node_count && pl->in->nodes[low].id == id;
    return found ? pl->place_of[low] : SHARES_NONE;
}

static const struct placement_node *node_at(const struct plan *pl, uint16_t place)
{
    return &pl->in->nodes[pl->node_of[place]];
}

bool plan_node_is_active(const struct plan *pl, uint16_t place)
{
    return pl->shares.capacity[place] != 0;
}

/* Returns the node's role for data replicas. A witness node or an unknown node counts as dead. */
static enum placement_role role_of(const struct plan *pl, uint16_t place)
{
    if (place == SHARES_NONE || node_at(pl, place)->witness) return PLACEMENT_DEAD;
    return (enum placement_role)node_at(pl, place)->role;
}

static bool is_voter(const struct placement_group *g, uint16_t node)
{
    for (size_t i = 0; i < g->count; i++)
        if (g->node[i] == node) return true;
    return false;
}

bool plan_voter_is_empty(const struct placement_group *g, uint16_t node)
{
    for (size_t i = 0; i < g->count; i++)
        if (g->node[i] == node) return g->empty >> i & 1;
    return false;
}

bool plan_replica_is_new(const struct plan *pl, uint32_t replica)
{
    return !is_voter(&pl->in->groups[plan_replica_group(replica)],
                     node_at(pl, pl->replica_place[replica])->id);
}

static unsigned replicas_in_zone(const struct plan *pl, uint32_t g, uint16_t zone)
{
    unsigned count = 0;
    for (uint32_t i = 0; i < pl->group[g].count; i++)
        count += pl->zone_of[pl->replica_place[plan_replica_of(g, i)]] == zone;
    return count;
}

static const struct plan_host *host_at(const struct plan *pl, uint16_t place)
{
    return &pl->host[pl->host_of[place]];
}

/* Returns the index of the group's planned replica on the host of `place`, or the group's replica
 * count if there is none. */
static uint32_t replica_on_host(const struct plan *pl, uint32_t g, uint16_t place)
{
    uint32_t i = 0;
    while (i < pl->group[g].count &&
           pl->host_of[pl->replica_place[plan_replica_of(g, i)]] != pl->host_of[place])
        i++;
    return i;
}

int plan_lanes_apart(const struct plan *pl, uint32_t g, uint16_t place, uint32_t leaving)
{
    int apart = 0;
    for (uint32_t i = 0; i < pl->group[g].count; i++)
        apart += i != leaving && node_at(pl, pl->replica_place[plan_replica_of(g, i)])->lane !=
                                     node_at(pl, place)->lane;
    return apart;
}

static bool lacks_home(const struct plan *pl, uint32_t g)
{
    return pl->home != SHARES_NONE && !replicas_in_zone(pl, g, pl->home);
}

static bool is_last_at_home(const struct plan *pl, uint32_t g, uint32_t index)
{
    return index < pl->group[g].count &&
           pl->zone_of[pl->replica_place[plan_replica_of(g, index)]] == pl->home &&
           replicas_in_zone(pl, g, pl->home) == 1;
}

bool plan_may_place(const struct plan *pl, uint32_t g, uint16_t place, uint32_t leaving)
{
    unsigned in_zone = 0;
    if (pl->zone_of[place] != pl->home && is_last_at_home(pl, g, leaving)) return false;
    for (uint32_t i = 0; i < pl->group[g].count; i++) {
        uint16_t at = pl->replica_place[plan_replica_of(g, i)];
        if (at == place || (i != leaving && pl->host_of[at] == pl->host_of[place])) return false;
        in_zone += i != leaving && pl->zone_of[at] == pl->zone_of[place];
    }
    return in_zone < pl->group[g].spread;
}

bool plan_has_room(const struct plan *pl, uint32_t g, uint16_t place)
{
    const struct placement_node *node = node_at(pl, place);
    return !node->room_bytes || pl->in->groups[g].disk_bytes <= node->room_bytes ||
           is_voter(&pl->in->groups[g], node->id);
}

void plan_link(struct plan *pl, uint32_t replica, uint16_t place)
{
    uint32_t first = pl->head[place];
    pl->replica_place[replica] = place;
    pl->prev[replica] = PLAN_REPLICA_NONE;
    pl->next[replica] = first;
    if (first != PLAN_REPLICA_NONE) pl->prev[first] = replica;
    pl->head[place] = replica;
}

void plan_unlink(struct plan *pl, uint32_t replica)
{
    uint32_t before = pl->prev[replica], after = pl->next[replica];
    if (before != PLAN_REPLICA_NONE)
        pl->next[before] = after;
    else
        pl->head[pl->replica_place[replica]] = after;
    if (after != PLAN_REPLICA_NONE) pl->prev[after] = before;
}

/* ---- nodes and zones ---- */

/* Adds the next place to its host. */
static void index_host(struct plan *pl, uint16_t place)
{
    const struct placement_node *node = node_at(pl, place);
    bool joins = place && node->host && node->host == node_at(pl, place - 1)->host;
    ASSERT(!joins || pl->zone_of[place] == pl->zone_of[place - 1]);
    if (!joins) pl->host[pl->host_count++] = (struct plan_host){.first = place};
    struct plan_host *host = &pl->host[pl->host_count - 1];
    host->end = place + 1;
    pl->host_of[place] = (uint16_t)(pl->host_count - 1);
    if (plan_node_is_active(pl, place) && !host->capacity) {
        pl->active_hosts++;
        pl->active_zones += pl->zone_active[pl->zone_of[place]]++ == 0;
    }
    host->capacity += pl->shares.capacity[place];
}

/* Assigns places by sorting the nodes by zone, then by host and then by id. */
static void index_nodes(struct plan *pl)
{
    const struct placement_node *nodes = pl->in->nodes;
    size_t count = pl->in->node_count;
    for (size_t i = 0; i < count; i++) {
        ASSERT(nodes[i].id && (i == 0 || nodes[i - 1].id < nodes[i].id));
        pl->sorted[i] = (uint64_t)nodes[i].zone << 32 | (uint64_t)nodes[i].host << 16 | i;
    }
    plan_sort(pl->sorted, count);
    for (size_t p = 0; p < count; p++) {
        uint16_t i = (uint16_t)pl->sorted[p];
        bool first = p == 0 || pl->sorted[p - 1] >> 32 != pl->sorted[p] >> 32;
        if (first) {
            pl->zone_active[pl->zone_count] = 0;
            pl->zone[pl->zone_count++] = (struct shares_zone){.first = (uint16_t)p};
        }
        pl->zone[pl->zone_count - 1].end = (uint16_t)(p + 1);
        pl->zone_of[p] = (uint16_t)(pl->zone_count - 1);
        pl->node_of[p] = i;
        pl->place_of[i] = (uint16_t)p;
        pl->head[p] = PLAN_REPLICA_NONE;
        pl->rebalancing[p] = false;
        pl->shared_from[p] = pl->shared_to[p] = 0;
        if (nodes[i].role != PLACEMENT_ACTIVE) continue;
        pl->witnesses += nodes[i].witness;
        if (nodes[i].witness) continue;
        pl->shares.capacity[p] = nodes[i].capacity ? nodes[i].capacity : 1;
        pl->active++;
    }
    for (size_t p = 0; p < count; p++) index_host(pl, (uint16_t)p);
}

/* While all nodes of the preferred zone are down, no zone takes its place, because a short outage
 * must not move data. */
static uint16_t home_zone(const struct plan *pl)
{
    uint16_t home = SHARES_NONE;
    uint8_t highest = 0;
    for (uint16_t p = 0; p < pl->place_count && pl->in->options.voter_near_leaders; p++) {
        enum placement_role role = role_of(pl, p);
        if (role != PLACEMENT_ACTIVE && role != PLACEMENT_DOWN) continue;
        if (node_at(pl, p)->leader_preference <= highest) continue;
        highest = node_at(pl, p)->leader_preference;
        home = pl->zone_of[p];
    }
    return home != SHARES_NONE && pl->zone_active[home] ? home : SHARES_NONE;
}

/* fits[k] is the number of replicas of one group that fit on active nodes with at most k per
 * zone. */
struct spread {
    size_t fits[PLACEMENT_REPLICAS_MAX + 1];
};

static struct spread spread_of_active(const struct plan *pl)
{
    struct spread s = {0};
    for (size_t z = 0; z < pl->zone_count; z++) {
        size_t active = pl->zone_active[z];
        for (size_t most = 1; most <= PLACEMENT_REPLICAS_MAX; most++)
            s.fits[most] += active < most ? active : most;
    }
    return s;
}

/* Returns how many replicas of the group fit with at most `most` per zone. Its voters on down nodes
 * add space of their own, unless their host counts already. If `all_down` is set, they add space
 * even beyond the limit. */
static size_t room_for(const struct plan *pl, const struct spread *s, uint32_t g, uint8_t most,
                       bool all_down)
{
    size_t fits = s->fits[most];
    for (uint32_t i = 0; i < pl->group[g].down; i++) {
        uint16_t place = pl->replica_place[plan_replica_of(g, i)], zone = pl->zone_of[place];
        unsigned before = 0, hosts = pl->zone_active[zone];
        for (uint32_t j = 0; j < i; j++) {
            uint16_t other = pl->replica_place[plan_replica_of(g, j)];
            before += pl->zone_of[other] == zone;
            hosts += pl->zone_of[other] == zone && !host_at(pl, other)->capacity;
        }
        fits += (!host_at(pl, place)->capacity && hosts < most) || (all_down && before >= most);
    }
    return fits;
}

/* Sets the smallest per-zone limit with which the group's desired replicas fit. If they do not fit
 * within zone_voters_max, the group gets fewer. */
static void choose_spread(struct plan *pl, const struct spread *s, uint32_t g)
{
    struct plan_group *group = &pl->group[g];
    group->spread = 1;
    while (group->spread < pl->zone_voters_max &&
           room_for(pl, s, g, group->spread, false) < group->desired)
        group->spread++;
    size_t room = room_for(pl, s, g, group->spread, true);
    if (room < group->desired) group->desired = (uint8_t)room;
}

/* ---- 1. keep ---- */

static void remove_replica(struct plan *pl, uint32_t g, uint32_t index)
{
    struct plan_group *group = &pl->group[g];
    ASSERT(index < group->count);
    if (index < group->down) group->down--;
    for (uint32_t i = index + 1; i < group->count; i++)
        pl->replica_place[plan_replica_of(g, i - 1)] = pl->replica_place[plan_replica_of(g, i)];
    group->count--;
}

/* Adds the group's current voters whose nodes have this role to the plan, but only one on each
 * host (R1). */
static void add_voters(struct plan *pl, uint32_t g, enum placement_role role)
{
    const struct placement_group *now = &pl->in->groups[g];
    struct plan_group *group = &pl->group[g];
    for (size_t i = 0; i < now->count; i++) {
        uint16_t place = place_of_node(pl, now->node[i]);
        if (role_of(pl, place) == role && replica_on_host(pl, g, place) == group->count)
            pl->replica_place[plan_replica_of(g, group->count++)] = place;
    }
}

static void keep_group(struct plan *pl, const struct spread *s, uint32_t g)
{
    const struct placement_group *now = &pl->in->groups[g];
    struct plan_group *group = &pl->group[g];
    ASSERT(now->count <= PLACEMENT_REPLICAS_MAX);
    ASSERT(g == 0 || pl->in->groups[g - 1].id < now->id);
    *group = (struct plan_group){0};
    add_voters(pl, g, PLACEMENT_DRAINING);
    group->draining = group->count;
    group->count = 0;
    add_voters(pl, g, PLACEMENT_DOWN);
    group->down = group->count;
    add_voters(pl, g, PLACEMENT_ACTIVE);
    for (uint32_t i = 0; i < now->count; i++)
        for (uint32_t j = 0; j < i; j++) ASSERT(now->node[i] != now->node[j]);
    group->lost = now->count && !group->count && !group->draining;
    if (group->lost) return;
    size_t most = pl->active_hosts, wanted = pl->in->options.replicas;
    for (uint32_t i = 0; i < group->down; i++)
        most += !host_at(pl, pl->replica_place[plan_replica_of(g, i)])->capacity;
    group->desired = (uint8_t)(wanted < most ? wanted : most);
    while (group->down && group->count > group->desired) remove_replica(pl, g, 0);
    choose_spread(pl, s, g);
}

/* Returns part * own / all without overflow. */
static uint64_t fraction(uint64_t own, unsigned __int128 all, uint64_t part)
{
    return (uint64_t)((unsigned __int128)own * part / all);
}

struct totals {
    unsigned __int128 size, load;
};

static uint64_t mix(const struct totals *t, const struct placement_group *g, size_t groups,
                    uint64_t size_part, uint64_t load_part, uint64_t count_part)
{
    if (!t->size) size_part = 0;
    if (!t->load) load_part = 0;
    uint64_t parts = size_part + load_part + count_part;
    if (!parts) parts = count_part = 1;
    uint64_t weight = PLACEMENT_WEIGHT_ALL / parts * count_part / groups;
    if (size_part) weight += fraction(g->size, t->size, PLACEMENT_WEIGHT_ALL / parts * size_part);
    if (load_part) weight += fraction(g->load, t->load, PLACEMENT_WEIGHT_ALL / parts * load_part);
    return weight ? weight : 1;
}

static void weigh(struct plan *pl)
{
    const struct placement_options *o = &pl->in->options;
    struct totals t = {0};
    for (uint32_t g = 0; g < pl->group_count; g++) {
        t.size += pl->in->groups[g].size;
        t.load += pl->in->groups[g].load;
    }
    for (uint32_t g = 0; g < pl->group_count; g++) {
        const struct placement_group *now = &pl->in->groups[g];
        size_t n = pl->group_count;
        pl->group[g].weight = mix(&t, now, n, o->size_part, o->load_part, o->count_part);
        pl->group[g].leader_weight = o->leaders_by_load
                                         ? mix(&t, now, n, 0, 1, 0)
                                         : mix(&t, now, n, 0, o->load_part, o->count_part);
    }
}

/* Raises the home zone's share to `least`, at the expense of the other zones. */
static void reserve_home_share(struct plan *pl, uint64_t least, uint64_t total)
{
    struct shares_zone home = pl->zone[pl->home];
    uint64_t share = 0;
    for (uint32_t p = home.first; p < home.end; p++) share += pl->shares.target[p];
    if (share >= least) return;
    pl->zone[pl->home].limit = 0;
    shares_compute_targets(&pl->shares, pl->zone, pl->zone_count, total - least);
    shares_compute_targets(&pl->shares, &home, 1, least);
}

/* Computes each node's fair share for the current group weights. */
static void compute_shares(struct plan *pl)
{
    uint64_t total = 0, all = 0, spread = 0, at_home = 0;
    for (uint32_t g = 0; g < pl->group_count; g++) {
        const struct plan_group *group = &pl->group[g];
        if (group->lost) continue;
        all += group->weight;
        total += group->weight * (uint64_t)(group->desired - group->down);
        spread += group->weight * group->spread;
        if (!group->down) at_home += group->weight;
    }
    for (size_t z = 0; z < pl->zone_count; z++) pl->zone[z].limit = spread;
    for (uint32_t g = 0; g < pl->group_count; g++)
        for (uint32_t i = 0; i < pl->group[g].down; i++) {
            struct shares_zone *z =
                &pl->zone[pl->zone_of[pl->replica_place[plan_replica_of(g, i)]]];
            z->limit -= z->limit < pl->group[g].weight ? z->limit : pl->group[g].weight;
        }
    for (uint16_t p = 0; p < pl->place_count; p++)
        pl->shares.limit[p] = plan_node_is_active(pl, p)
                                  ? fraction(pl->shares.capacity[p], host_at(pl, p)->capacity, all)
                                  : 0;
    shares_compute_targets(&pl->shares, pl->zone, pl->zone_count, total);
    if (pl->home != SHARES_NONE) reserve_home_share(pl, at_home, total);
}

/* Allows a small excess, because one group is exactly a whole share when every node holds every
 * group. */
bool plan_clip(uint64_t *weight, uint64_t largest)
{
    if (*weight <= largest + largest / 1024 + 1) return false;
    *weight = largest;
    return true;
}

void plan_compute_shares_and_clip(struct plan *pl, void (*shares)(struct plan *),
                                  bool (*clips)(struct plan_group *, uint64_t))
{
    bool clipped = true;
    for (int round = 0; clipped && round < CLIP_ROUNDS; round++) {
        shares(pl);
        uint64_t largest = 1;
        for (uint32_t p = 0; p < pl->place_count; p++)
            if (plan_node_is_active(pl, (uint16_t)p) && pl->shares.target[p] > largest)
                largest = pl->shares.target[p];
        clipped = false;
        for (uint32_t g = 0; g < pl->group_count; g++) clipped |= clips(&pl->group[g], largest);
    }
}

static bool clip(struct plan_group *group, uint64_t largest)
{
    bool clipped = plan_clip(&group->weight, largest);
    group->heavy |= clipped;
    return clipped;
}

static void keep(struct plan *pl, bool caps_heavy)
{
    struct spread s = spread_of_active(pl);
    for (uint32_t g = 0; g < pl->group_count; g++) keep_group(pl, &s, g);
    weigh(pl);
    if (pl->active && caps_heavy) plan_compute_shares_and_clip(pl, compute_shares, clip);
    if (pl->active && !caps_heavy) compute_shares(pl);
    for (uint32_t g = 0; g < pl->group_count; g++)
        for (uint32_t i = 0; i < pl->group[g].count; i++)
            pl->shares.load[pl->replica_place[plan_replica_of(g, i)]] += pl->group[g].weight;
    shares_rebuild(&pl->shares);
    pl->sum->imbalance_before = plan_imbalance(pl);
}

/* ---- 2. trim ---- */

/* Chooses a replica on an active node to remove, within `zone` or in any zone (SHARES_NONE). It
 * prefers an empty voter (R13), then a replica in a crowded zone, then one that is not the leader,
 * then the one on the fullest node. A held leader counts instead of the present one (R11). Returns
 * the replica's index, or the group's replica count if there is none. */
static uint32_t replica_to_remove(const struct plan *pl, uint32_t g, uint16_t zone)
{
    const struct plan_group *group = &pl->group[g];
    const struct placement_group *now = &pl->in->groups[g];
    uint16_t leader = now->held_leader ? now->held_leader : now->leader;
    uint32_t best = group->count;
    unsigned best_crowd = 0;
    bool best_leads = false;
    for (uint32_t i = group->down; i < group->count; i++) {
        uint16_t p = pl->replica_place[plan_replica_of(g, i)];
        if (zone != SHARES_NONE && pl->zone_of[p] != zone) continue;
        if (zone == SHARES_NONE && !group->down && is_last_at_home(pl, g, i)) continue;
        if (plan_voter_is_empty(now, node_at(pl, p)->id)) return i;
        unsigned crowd = replicas_in_zone(pl, g, pl->zone_of[p]);
        if (crowd <= group->spread) crowd = 0;
        bool leads = node_at(pl, p)->id == leader;
        bool better = best == group->count || crowd > best_crowd;
        if (!better && crowd == best_crowd)
            better = leads != best_leads
                         ? best_leads
                         : pl->shares.rank[p] >
                               pl->shares.rank[pl->replica_place[plan_replica_of(g, best)]];
        if (!better) continue;
        best = i;
        best_crowd = crowd;
        best_leads = leads;
    }
    return best;
}

static void trim_replica(struct plan *pl, uint32_t g, uint32_t index)
{
    uint16_t place = pl->replica_place[plan_replica_of(g, index)];
    shares_set_load(&pl->shares, place, pl->shares.load[place] - pl->group[g].weight);
    remove_replica(pl, g, index);
}

static void trim(struct plan *pl)
{
    for (uint32_t g = 0; g < pl->group_count; g++) {
        struct plan_group *group = &pl->group[g];
        while (group->count > group->desired)
            trim_replica(pl, g, replica_to_remove(pl, g, SHARES_NONE));
        for (uint32_t i = 0; i < group->count; i++) {
            uint16_t zone = pl->zone_of[pl->replica_place[plan_replica_of(g, i)]];
            if (replicas_in_zone(pl, g, zone) <= group->spread) continue;
            uint32_t index = replica_to_remove(pl, g, zone);
            /* all replicas in this zone are on down nodes, so they stay */
            if (index == group->count) continue;
            trim_replica(pl, g, index);
            i = UINT32_MAX; /* restart the loop */
        }
        if (group->count && group->count == group->desired && !group->down && lacks_home(pl, g))
            trim_replica(pl, g, replica_to_remove(pl, g, SHARES_NONE));
    }
}

/* ---- 3. fill ---- */

/* Ranges of places where a group may not get another replica, sorted and disjoint. */
struct ranges {
    unsigned count;
    uint32_t first[2 * PLACEMENT_REPLICAS_MAX], end[2 * PLACEMENT_REPLICAS_MAX];
};

static void add_range(struct ranges *r, uint32_t first, uint32_t end)
{
    unsigned i = r->count;
    for (unsigned j = 0; j < r->count; j++)
        if (r->first[j] <= first && end <= r->end[j]) return;
    for (; i > 0 && r->first[i - 1] > first; i--) {
        r->first[i] = r->first[i - 1];
        r->end[i] = r->end[i - 1];
    }
    r->first[i] = first;
    r->end[i] = end;
    r->count++;
}

static struct ranges forbidden(const struct plan *pl, uint32_t g)
{
    struct ranges r = {0};
    for (uint32_t i = 0; i < pl->group[g].count; i++) {
        uint16_t zone = pl->zone_of[pl->replica_place[plan_replica_of(g, i)]];
        if (replicas_in_zone(pl, g, zone) >= pl->group[g].spread)
            add_range(&r, pl->zone[zone].first, pl->zone[zone].end);
    }
    for (uint32_t i = 0; i < pl->group[g].count; i++) {
        const struct plan_host *host = host_at(pl, pl->replica_place[plan_replica_of(g, i)]);
        add_range(&r, host->first, host->end);
    }
    return r;
}

static uint16_t emptiest_for(const struct plan *pl, uint32_t g)
{
    if (lacks_home(pl, g))
        return shares_lowest(&pl->shares, pl->zone[pl->home].first, pl->zone[pl->home].end);
    struct ranges r = forbidden(pl, g);
    uint16_t best = SHARES_NONE;
    uint32_t from = 0;
    for (unsigned i = 0; i < r.count; i++) {
        best = shares_lower(&pl->shares, best, shares_lowest(&pl->shares, from, r.first[i]));
        from = r.end[i];
    }
    return shares_lower(&pl->shares, best, shares_lowest(&pl->shares, from, pl->place_count));
}

/* Passes over the nodes that lack room (R10). If all do, returns the emptiest of them. */
static uint16_t emptiest_with_room(struct plan *pl, uint32_t g)
{
    uint16_t emptiest = emptiest_for(pl, g), place = emptiest;
    while (place != SHARES_NONE && !plan_has_room(pl, g, place)) {
        shares_hide(&pl->shares, place);
        place = emptiest_for(pl, g);
    }
    for (uint16_t p = 0; place != emptiest && p < pl->place_count; p++) shares_show(&pl->shares, p);
    return place != SHARES_NONE ? place : emptiest;
}

/* Returns the lane on the host of `place` that suits the group's other replicas best (R9). If that
 * overloads the lane, balancing moves the new replica again, which costs nothing. */
static uint16_t matching_lane(const struct plan *pl, uint32_t g, uint16_t place)
{
    uint16_t best = place;
    for (uint16_t p = host_at(pl, place)->first; p < host_at(pl, place)->end; p++)
        if (p != best && plan_node_is_active(pl, p) && plan_has_room(pl, g, p) &&
            plan_lanes_apart(pl, g, p, UINT32_MAX) < plan_lanes_apart(pl, g, best, UINT32_MAX))
            best = p;
    return best;
}

static void fill_group(struct plan *pl, uint32_t g)
{
    struct plan_group *group = &pl->group[g];
    while (group->count < group->desired) {
        uint16_t place = emptiest_with_room(pl, g);
        ASSERT(place != SHARES_NONE); /* guaranteed by the choice of `desired` and `spread` */
        place = matching_lane(pl, g, place);
        ASSERT(plan_may_place(pl, g, place, group->count));
        pl->replica_place[plan_replica_of(g, group->count++)] = place;
        shares_set_load(&pl->shares, place, pl->shares.load[place] + group->weight);
    }
}

static void fill(struct plan *pl)
{
    size_t count = 0;
    for (uint32_t g = 0; g < pl->group_count; g++)
        if (pl->group[g].count < pl->group[g].desired)
            pl->sorted[count++] = (PLACEMENT_WEIGHT_ALL - pl->group[g].weight) << 20 | g;
    plan_sort(pl->sorted, count);
    for (size_t i = 0; i < count; i++) fill_group(pl, (uint32_t)(pl->sorted[i] & 0xfffff));
    for (uint32_t g = 0; g < pl->group_count; g++)
        for (uint32_t i = 0; i < pl->group[g].count; i++)
            plan_link(pl, plan_replica_of(g, i), pl->replica_place[plan_replica_of(g, i)]);
}

/* ---- draining voters (R2) and witnesses (R8) ---- */

/* Returns true if the zone of `place` can take another voter of the group. `staying` is a bit set
 * of indexes into the group's current voters: the draining ones that stay. */
static bool zone_has_room(const struct plan *pl, uint32_t g, unsigned staying, uint16_t place)
{
    const struct placement_group *now = &pl->in->groups[g];
    unsigned voters = replicas_in_zone(pl, g, pl->zone_of[place]);
    for (unsigned i = 0; staying >> i; i++)
        voters +=
            staying >> i & 1 && pl->zone_of[place_of_node(pl, now->node[i])] == pl->zone_of[place];
    return voters < pl->zone_voters_max;
}

/* The same for the host of `place` (R1). */
static bool host_has_room(const struct plan *pl, uint32_t g, unsigned staying, uint16_t place)
{
    for (unsigned i = 0; staying >> i; i++)
        if (staying >> i & 1 &&
            pl->host_of[place_of_node(pl, pl->in->groups[g].node[i])] == pl->host_of[place])
            return false;
    return replica_on_host(pl, g, place) == pl->group[g].count;
}

static bool may_be_witness(const struct plan *pl, uint32_t g, unsigned staying, uint16_t place)
{
    return place != SHARES_NONE && node_at(pl, place)->witness &&
           zone_has_room(pl, g, staying, place);
}

/* Returns the node id for the group's witness, in case it needs one, or 0 if no node is
 * available. */
static uint16_t witness_for(const struct plan *pl, uint32_t g, unsigned staying)
{
    const struct placement_group *now = &pl->in->groups[g];
    uint16_t leaving = 0;
    for (size_t i = 0; i < now->count; i++) {
        uint16_t place = place_of_node(pl, now->node[i]);
        if (!may_be_witness(pl, g, staying, place)) continue;
        uint8_t role = node_at(pl, place)->role;
        if (role == PLACEMENT_ACTIVE || role == PLACEMENT_DOWN) return now->node[i];
        if (role == PLACEMENT_DRAINING) leaving = now->node[i];
    }
    size_t count = 0;
    for (size_t i = 0; pl->witnesses && i < pl->in->node_count; i++)
        count += pl->in->nodes[i].role == PLACEMENT_ACTIVE &&
                 may_be_witness(pl, g, staying, pl->place_of[i]);
    for (size_t i = 0, skip = count ? now->id % count : 0; count; i++)
        if (pl->in->nodes[i].role == PLACEMENT_ACTIVE &&
            may_be_witness(pl, g, staying, pl->place_of[i]) && skip-- == 0)
            return pl->in->nodes[i].id;
    return leaving;
}

static uint16_t witness_beside(const struct plan *pl, uint32_t g, unsigned staying)
{
    unsigned count = pl->group[g].count + (unsigned)__builtin_popcount(staying);
    bool tie = count >= 2 && count % 2 == 0 && count < pl->in->options.replicas;
    return tie ? witness_for(pl, g, staying) : 0;
}

/* Returns the number of data replicas that the group needs. A witness can stand in for one. */
static unsigned data_replicas_desired(const struct plan *pl, uint32_t g)
{
    unsigned replicas = pl->in->options.replicas, count = pl->group[g].count;
    return replicas - (count + 1 == replicas && witness_beside(pl, g, 0));
}

/* Returns the draining voters that stay because replicas are missing, as a bit set of indexes into
 * the group's current voters. The leader stays before the others. */
static unsigned draining_that_stay(const struct plan *pl, uint32_t g)
{
    const struct placement_group *now = &pl->in->groups[g];
    if (!pl->group[g].draining) return 0;
    unsigned staying = 0, missing = data_replicas_desired(pl, g) - pl->group[g].count;
    for (int leader = 1; leader >= 0; leader--)
        for (unsigned i = 0; i < now->count && missing; i++) {
            uint16_t place = place_of_node(pl, now->node[i]);
            if ((now->node[i] == now->leader) != leader ||
                role_of(pl, place) != PLACEMENT_DRAINING || !zone_has_room(pl, g, staying, place) ||
                !host_has_room(pl, g, staying, place))
                continue;
            staying |= 1u << i;
            missing--;
        }
    return staying;
}

/* Returns true if options.survive_zone leaves a group short of voters. Such a group keeps voters
 * that the plan drops, so the planned loads are not the real ones. */
static bool lacks_zones(const struct plan *pl)
{
    for (uint32_t g = 0; g < pl->group_count && pl->in->options.survive_zone; g++)
        if (!pl->group[g].lost && pl->group[g].count < data_replicas_desired(pl, g)) return true;
    return false;
}

/* Returns true if a group needs a new replica, but has no majority that could add it. Balancing
 * would make up for a load that never arrives. The next plan could choose another node for that
 * replica, and move the other groups back. */
static bool has_blocked_repair(const struct plan *pl)
{
    for (uint32_t g = 0; g < pl->group_count; g++) {
        const struct placement_group *now = &pl->in->groups[g];
        for (uint32_t i = 0; now->count && i < pl->group[g].count; i++)
            if (plan_replica_is_new(pl, plan_replica_of(g, i)) &&
                plan_spare_voters(pl->in, now) < 0)
                return true;
    }
    return false;
}

/* ---- summary ---- */

/* Computes weight_minimum (placement.h). Must run between the trim and fill phases. */
static void summarize_minimum(struct plan *pl)
{
    uint64_t holes = 0, initial = 0, lack = 0, excess = 0;
    for (uint32_t g = 0; g < pl->group_count; g++) {
        const struct plan_group *group = &pl->group[g];
        uint64_t missing = group->weight * (uint64_t)(group->desired - group->count);
        *(pl->in->groups[g].count ? &holes : &initial) += missing;
    }
    for (uint32_t p = 0; p < pl->place_count; p++) {
        const struct shares *l = &pl->shares;
        if (!plan_node_is_active(pl, (uint16_t)p)) continue;
        if (shares_deviation(l, (uint16_t)p, l->load[p]) <= pl->tolerance) continue;
        if (l->load[p] < l->target[p])
            lack += l->target[p] - l->load[p];
        else
            excess += l->load[p] - l->target[p];
    }
    lack -= lack < initial ? lack : initial;
    uint64_t least = holes > lack ? holes : lack;
    pl->sum->weight_minimum = least > excess ? least : excess;
}

uint32_t plan_imbalance(const struct plan *pl)
{
    uint64_t worst = 0;
    for (uint32_t p = 0; p < pl->place_count; p++) {
        if (!plan_node_is_active(pl, (uint16_t)p)) continue;
        uint64_t d = shares_deviation(&pl->shares, (uint16_t)p, pl->shares.load[p]);
        if (d > worst) worst = d;
    }
    if (worst >= UINT32_MAX / 1000 * SHARES_FILL_ONE) return UINT32_MAX;
    return (uint32_t)((worst * 1000 + SHARES_FILL_ONE / 2) / SHARES_FILL_ONE);
}

static void summarize_group(struct plan *pl, uint32_t g)
{
    const struct plan_group *group = &pl->group[g];
    struct placement_summary *sum = pl->sum;
    bool crowded = false;
    for (uint32_t i = 0; i < group->count; i++) {
        crowded |=
            replicas_in_zone(pl, g, pl->zone_of[pl->replica_place[plan_replica_of(g, i)]]) > 1;
        if (!pl->in->groups[g].count || !plan_replica_is_new(pl, plan_replica_of(g, i))) continue;
        sum->replicas_moved++;
        sum->size_moved += pl->in->groups[g].size;
        sum->weight_moved += group->weight;
    }
    sum->groups_under_replicated += group->desired < data_replicas_desired(pl, g) && !group->lost;
    sum->groups_crowded += crowded;
    sum->groups_heavy += group->heavy;
    sum->groups_lost += group->lost;
}

/* ---- output ---- */

static void add_target(const struct placement_group *now, struct placement_target *t, uint16_t node)
{
    t->changed |= !is_voter(now, node);
    t->node[t->count++] = node;
}

bool plan_draining_leader_stays(const struct plan *pl, uint32_t g)
{
    const struct placement_group *now = &pl->in->groups[g];
    unsigned staying = draining_that_stay(pl, g);
    for (unsigned i = 0; i < now->count; i++)
        if (now->node[i] == now->leader) return staying >> i & 1;
    return false;
}

/* Writes the voters that stay, in input order. */
static void write_kept(struct plan *pl, uint32_t g, unsigned staying, struct placement_target *t)
{
    const struct placement_group *now = &pl->in->groups[g];
    const struct plan_group *group = &pl->group[g];
    pl->sum->groups_drain_blocked += staying != 0;
    for (size_t i = 0; i < now->count; i++) {
        uint16_t place = place_of_node(pl, now->node[i]);
        bool kept = staying >> i & 1;
        for (uint32_t j = 0; j < group->count; j++)
            kept |= pl->replica_place[plan_replica_of(g, j)] == place;
        if (kept) add_target(now, t, now->node[i]);
    }
}

static uint16_t leader_of(const struct plan *pl, uint32_t g, const struct placement_target *t)
{
    const struct plan_group *group = &pl->group[g];
    if (group->leader < group->count)
        return node_at(pl, pl->replica_place[plan_replica_of(g, group->leader)])->id;
    /* only draining voters can lead: prefer the current leader, then the first */
    uint16_t found = 0;
    for (unsigned i = t->count; i-- > 0;)
        if (role_of(pl, place_of_node(pl, t->node[i])) == PLACEMENT_DRAINING) found = t->node[i];
    for (unsigned i = 0; i < t->count; i++)
        if (t->node[i] == pl->in->groups[g].leader &&
            role_of(pl, place_of_node(pl, t->node[i])) == PLACEMENT_DRAINING)
            found = t->node[i];
    return found;
}

static void write_target(struct plan *pl, uint32_t g, struct placement_target *t)
{
    const struct placement_group *now = &pl->in->groups[g];
    const struct plan_group *group = &pl->group[g];
    *t = (struct placement_target){0};
    if (group->lost) {
        t->count = now->count;
        memcpy(t->node, now->node, now->count * sizeof *now->node);
        t->leader = is_voter(now, now->leader) ? now->leader : 0;
        return;
    }
    unsigned staying = draining_that_stay(pl, g);
    write_kept(pl, g, staying, t);
    for (uint32_t i = 0; i < group->count; i++)
        if (plan_replica_is_new(pl, plan_replica_of(g, i)))
            add_target(now, t, node_at(pl, pl->replica_place[plan_replica_of(g, i)])->id);
    uint16_t witness = witness_beside(pl, g, staying);
    if (witness) add_target(now, t, witness);
    t->changed |= t->count != now->count;
    t->leader = leader_of(pl, g, t);
    pl->sum->groups_changed += t->changed;
    pl->sum->leaders_changed += now->leader && t->leader != now->leader;
}

static struct plan plan_begin(const struct placement_input *in, void *scratch,
                              struct placement_summary *summary)
{
    ASSERT(in->node_count <= PLACEMENT_NODES_MAX && in->group_count <= PLACEMENT_GROUPS_MAX);
    ASSERT(in->options.replicas && in->options.replicas <= PLACEMENT_REPLICAS_MAX);
    *summary = (struct placement_summary){0};
    struct plan pl = {.in = in,
                      .sum = summary,
                      .group_count = (uint32_t)in->group_count,
                      .place_count = (uint16_t)in->node_count,
                      .tolerance = in->options.tolerance_permille * SHARES_FILL_ONE / 1000,
                      .work = WORK_PER_REPLICA * (in->group_count * in->options.replicas + 64)};
    pl.goal = pl.tolerance / 2;
    pl.zone_voters_max = in->options.survive_zone ? (uint8_t)zone_voters_max(in->options.replicas)
                                                  : PLACEMENT_REPLICAS_MAX;
    lay_out(&pl, scratch);
    index_nodes(&pl);
    pl.home = home_zone(&pl);
    return pl;
}

uint32_t placement_size_imbalance(const struct placement_input *in, void *scratch)
{
    struct placement_input by_size = *in;
    struct placement_summary summary;
    by_size.options.size_part = 1;
    by_size.options.load_part = by_size.options.count_part = 0;
    struct plan pl = plan_begin(&by_size, scratch, &summary);
    keep(&pl, false);
    return summary.imbalance_before;
}

void placement_plan(const struct placement_input *in, void *scratch,
                    struct placement_target *targets, struct placement_summary *summary)
{
    struct plan pl = plan_begin(in, scratch, summary);
    keep(&pl, true);
    trim(&pl);
    summarize_minimum(&pl);
    fill(&pl);
    summary->repair_blocked = has_blocked_repair(&pl);
    if (!lacks_zones(&pl)) plan_balance(&pl);
    summary->imbalance_after = plan_imbalance(&pl);
    for (uint32_t g = 0; g < pl.group_count; g++) summarize_group(&pl, g);
    plan_leaders(&pl);
    for (uint32_t g = 0; g < pl.group_count; g++) write_target(&pl, g, &targets[g]);
}
