/* Phase 5: chooses the leaders (R7).
 *
 * A leader's weight consists of its group's load and a constant per group; data size does not
 * count. A node's fair share of leader weight is proportional to its capacity, but at most the
 * weight of leading every group that it may lead.
 *
 * Groups whose leader is unknown or may no longer lead come first, heaviest first. Each gets the
 * voter on the emptiest node. Nodes beyond the tolerance then give leaderships to other voters of
 * the same groups, or take leaderships from them, step by step as in replica balancing. */
#include "ring/placement_impl.h"

static uint16_t place_of_leader(const struct plan *pl, uint32_t g)
{
    const struct plan_group *group = &pl->group[g];
    return group->leader < group->count ? pl->replica_place[plan_replica_of(g, group->leader)]
                                        : SHARES_NONE;
}

static uint16_t node_id(const struct plan *pl, uint16_t place)
{
    return place == SHARES_NONE ? 0 : pl->in->nodes[pl->node_of[place]].id;
}

static uint8_t preference_of(const struct plan *pl, uint32_t g, uint32_t index)
{
    uint16_t place = pl->replica_place[plan_replica_of(g, index)];
    return pl->in->nodes[pl->node_of[place]].leader_preference;
}

static bool is_held_leader(const struct plan *pl, uint32_t g, uint32_t index)
{
    return node_id(pl, pl->replica_place[plan_replica_of(g, index)]) ==
           pl->in->groups[g].held_leader;
}

/* Returns true if the replica is on an active node, in the best zone that the group has, and no
 * other such replica is held as the leader. */
static bool may_lead(const struct plan *pl, uint32_t g, uint32_t index)
{
    const struct plan_group *group = &pl->group[g];
    if (group->has_held_leader) return is_held_leader(pl, g, index);
    return index >= group->down && preference_of(pl, g, index) == group->leader_preference;
}

static void find_best_zones(struct plan *pl)
{
    for (uint32_t g = 0; g < pl->group_count; g++) {
        struct plan_group *group = &pl->group[g];
        for (uint32_t i = group->down; i < group->count; i++)
            if (preference_of(pl, g, i) > group->leader_preference)
                group->leader_preference = preference_of(pl, g, i);
    }
}

static void find_held_leaders(struct plan *pl)
{
    for (uint32_t g = 0; g < pl->group_count; g++)
        for (uint32_t i = 0; pl->in->groups[g].held_leader && i < pl->group[g].count; i++)
            pl->group[g].has_held_leader |= is_held_leader(pl, g, i) && may_lead(pl, g, i);
}

/* Returns true if leading from `place` would replace the group's known current leader. */
static bool is_change(const struct plan *pl, uint32_t g, uint16_t place)
{
    uint16_t now = pl->in->groups[g].leader;
    return now && now != node_id(pl, place);
}

static void set_leader(struct plan *pl, uint32_t g, uint32_t index)
{
    struct plan_group *group = &pl->group[g];
    struct shares *l = &pl->shares;
    uint16_t before = place_of_leader(pl, g), after = pl->replica_place[plan_replica_of(g, index)];
    ASSERT(index < group->count && may_lead(pl, g, index) && plan_node_is_active(pl, after));
    if (before != SHARES_NONE) {
        shares_set_load(l, before, l->load[before] - group->leader_weight);
        pl->leaders_changed -= is_change(pl, g, before);
    }
    group->leader = (uint8_t)index;
    shares_set_load(l, after, l->load[after] + group->leader_weight);
    pl->leaders_changed += is_change(pl, g, after);
}

/* ---- fair shares ---- */

static void compute_shares(struct plan *pl)
{
    struct shares *l = &pl->shares;
    uint64_t total = 0;
    for (uint32_t p = 0; p < pl->place_count; p++) l->limit[p] = 0;
    for (uint32_t g = 0; g < pl->group_count; g++) {
        const struct plan_group *group = &pl->group[g];
        if (group->count > group->down) total += group->leader_weight;
        for (uint32_t i = group->down; i < group->count; i++)
            if (may_lead(pl, g, i))
                l->limit[pl->replica_place[plan_replica_of(g, i)]] += group->leader_weight;
    }
    for (size_t z = 0; z < pl->zone_count; z++) pl->zone[z].limit = SHARES_LOAD_MAX;
    shares_compute_targets(l, pl->zone, pl->zone_count, total);
}

static bool clip(struct plan_group *group, uint64_t largest)
{
    return plan_clip(&group->leader_weight, largest);
}

/* ---- balance ---- */

#define NO_GROUP UINT32_MAX

/* A rebalancing step: the leadership of `group` moves to its replica `index`. In a chain, the
 * leadership of group `second` also moves, to its replica `second_index`. */
struct change {
    struct plan_outcome outcome;
    uint32_t group, index, second, second_index;
};

static uint64_t worst_of(const struct plan *pl, const struct plan_outcome *o)
{
    uint64_t worst = o->subject;
    if (o->verdict == PLAN_BETTER && o->partner > worst) worst = o->partner;
    return worst > pl->goal ? worst : pl->goal;
}

/* Returns by how much this move raises the number of changed leaders. */
static int cost_of(const struct plan *pl, uint32_t g, uint32_t index)
{
    return (int)is_change(pl, g, pl->replica_place[plan_replica_of(g, index)]) -
           (int)is_change(pl, g, place_of_leader(pl, g));
}

/* Stores the change in `best` if it is better and stays within the limit on leader changes (R7). */
static void offer(struct plan *pl, const struct change *c, struct change *best)
{
    enum plan_verdict verdict = c->outcome.verdict;
    if (verdict == PLAN_WORSE || verdict < best->outcome.verdict) return;
    if (verdict == best->outcome.verdict &&
        worst_of(pl, &c->outcome) >= worst_of(pl, &best->outcome))
        return;
    int cost = cost_of(pl, c->group, c->index);
    if (c->second != NO_GROUP) cost += cost_of(pl, c->second, c->second_index);
    if (cost > (int)pl->leader_changes_max)
        return; /* with few groups, the limit never allows two changes */
    if (cost > 0 && pl->leaders_changed + (size_t)cost > pl->leader_changes_max)
        pl->sum->leaders_capped = true;
    else
        *best = *c;
}

/* An iterator over all ways in which a node can give away one leadership (`gives`) or receive
 * one. */
struct walk {
    uint16_t place;
    bool gives;
    /* the current replica on `place`, and the index of the proposed leader in its group */
    uint32_t replica, index;
    uint16_t other; /* the node that receives or gives the leadership */
};

static struct walk walk_of(const struct plan *pl, uint16_t place, bool gives)
{
    return (struct walk){.place = place, .gives = gives, .replica = pl->head[place]};
}

static bool next_candidate(const struct plan *pl, struct walk *w, uint32_t *i)
{
    for (; w->replica != PLAN_REPLICA_NONE; w->replica = pl->next[w->replica], *i = 0) {
        const struct plan_group *group = &pl->group[plan_replica_group(w->replica)];
        uint32_t index = w->replica % PLACEMENT_REPLICAS_MAX;
        if (w->gives != (group->leader == index)) continue;
        while (*i < group->count) {
            w->index = w->gives ? (*i)++ : index;
            if (!w->gives) *i = group->count;
            if (w->index == group->leader ||
                !may_lead(pl, plan_replica_group(w->replica), w->index))
                continue;
            w->other =
                w->gives
                    ? pl->replica_place[plan_replica_of(plan_replica_group(w->replica), w->index)]
                    : place_of_leader(pl, plan_replica_group(w->replica));
            return true;
        }
    }
    return false;
}

/* Maximum number of candidates examined per step once a good one is known. Examining ten thousand
 * groups in every step takes seconds when thousands of leaders must move. */
#define SINGLES_MAX 512
/* Maximum number of chains examined per step, whether or not a good one is known. */
#define CHAINS_MAX (1u << 17)

static void find_single(struct plan *pl, uint16_t place, struct change *best)
{
    struct walk w = walk_of(pl, place, plan_is_over(pl, place));
    uint32_t examined = 0;
    for (uint32_t i = 0; next_candidate(pl, &w, &i);) {
        if (examined++ >= SINGLES_MAX && best->outcome.verdict == PLAN_GOOD) return;
        struct change c = {
            .group = plan_replica_group(w.replica), .index = w.index, .second = NO_GROUP};
        c.outcome = plan_evaluate_shift(pl, place, w.other, pl->group[c.group].leader_weight);
        offer(pl, &c, best);
    }
}

/* Rates a chain over three nodes. `place` gives (or receives) weight `first`, `middle` passes on
 * weight `second` in the same direction, and `end` receives (or gives) that weight. */
static struct plan_outcome evaluate_chain(const struct plan *pl, uint16_t place, uint16_t middle,
                                          uint16_t end, uint64_t first, uint64_t second)
{
    const struct shares *l = &pl->shares;
    bool gives = plan_is_over(pl, place);
    uint64_t at_place = l->load[place] + (gives ? -first : first);
    uint64_t at_middle = l->load[middle] + (gives ? first - second : second - first);
    uint64_t at_end = l->load[end] + (gives ? second : -second);
    uint64_t d_middle = shares_deviation(l, middle, at_middle);
    uint64_t d_end = shares_deviation(l, end, at_end);
    struct plan_outcome o = {.subject = shares_deviation(l, place, at_place),
                             .partner = d_middle > d_end ? d_middle : d_end};
    bool unharmed = plan_is_unharmed(pl, middle, d_middle) && plan_is_unharmed(pl, end, d_end);
    o.verdict = plan_verdict(pl, place, &o, unharmed);
    return o;
}

/* If no single move fits, a middle node may pass another leadership on to a third node. The first
 * good chain is accepted. The search is skipped once the limit on leader changes is reached. */
static void find_chain(struct plan *pl, uint16_t place, struct change *best)
{
    bool gives = plan_is_over(pl, place);
    struct walk w = walk_of(pl, place, gives);
    uint32_t examined = 0;
    if (pl->leaders_changed >= pl->leader_changes_max) {
        pl->sum->leaders_capped = true;
        return;
    }
    for (uint32_t i = 0; best->outcome.verdict != PLAN_GOOD && next_candidate(pl, &w, &i);) {
        struct change c = {.group = plan_replica_group(w.replica), .index = w.index};
        struct walk v = walk_of(pl, w.other, gives);
        for (uint32_t j = 0; next_candidate(pl, &v, &j);) {
            if (examined++ >= CHAINS_MAX) return;
            c.second = plan_replica_group(v.replica);
            c.second_index = v.index;
            if (c.second == c.group || v.other == place) continue;
            c.outcome =
                evaluate_chain(pl, place, w.other, v.other, pl->group[c.group].leader_weight,
                               pl->group[c.second].leader_weight);
            offer(pl, &c, best);
        }
    }
}

static bool rebalance_leaders(struct plan *pl, uint16_t place)
{
    struct change best = {.outcome = {PLAN_WORSE, 0, 0}};
    find_single(pl, place, &best);
    uint64_t off = shares_deviation(&pl->shares, place, pl->shares.load[place]);
    if (best.outcome.verdict == PLAN_WORSE && off > pl->tolerance) find_chain(pl, place, &best);
    if (best.outcome.verdict == PLAN_WORSE) return false;
    set_leader(pl, best.group, best.index);
    if (best.second != NO_GROUP) set_leader(pl, best.second, best.second_index);
    return true;
}

/* ---- phase entry point ---- */

/* Keeps each current leader that may still lead. */
static void keep_leaders(struct plan *pl)
{
    struct shares *l = &pl->shares;
    for (uint32_t p = 0; p < pl->place_count; p++) l->load[p] = 0;
    for (uint32_t g = 0; g < pl->group_count; g++) {
        struct plan_group *group = &pl->group[g];
        group->leader = group->count;
        /* Without a voter on an active node there is no leader to choose, but the change still
         * counts. */
        if (!group->lost && group->count == group->down && !plan_draining_leader_stays(pl, g))
            pl->leaders_changed += pl->in->groups[g].leader != 0;
        for (uint32_t i = group->down; i < group->count; i++) {
            uint16_t p = pl->replica_place[plan_replica_of(g, i)];
            if (node_id(pl, p) != pl->in->groups[g].leader || !may_lead(pl, g, i)) continue;
            group->leader = (uint8_t)i;
            l->load[p] += group->leader_weight;
        }
    }
    shares_rebuild(l);
}

static void assign_leader(struct plan *pl, uint32_t g)
{
    const struct plan_group *group = &pl->group[g];
    uint32_t best = group->down;
    while (!may_lead(pl, g, best)) best++;
    for (uint32_t i = best + 1; i < group->count; i++) {
        uint16_t a = pl->replica_place[plan_replica_of(g, i)],
                 b = pl->replica_place[plan_replica_of(g, best)];
        if (may_lead(pl, g, i) && shares_lower(&pl->shares, a, b) == a) best = i;
    }
    set_leader(pl, g, best);
}

static void assign_missing_leaders(struct plan *pl)
{
    size_t count = 0;
    for (uint32_t g = 0; g < pl->group_count; g++) {
        const struct plan_group *group = &pl->group[g];
        if (group->leader == group->count && group->count > group->down)
            pl->sorted[count++] = (PLACEMENT_WEIGHT_ALL - group->leader_weight) << 20 | g;
    }
    plan_sort(pl->sorted, count);
    for (size_t i = 0; i < count; i++) assign_leader(pl, (uint32_t)(pl->sorted[i] & 0xfffff));
}

void plan_leaders(struct plan *pl)
{
    size_t stuck;
    find_best_zones(pl);
    find_held_leaders(pl);
    plan_compute_shares_and_clip(pl, compute_shares, clip);
    keep_leaders(pl);
    pl->sum->leader_imbalance_before = plan_imbalance(pl);
    assign_missing_leaders(pl);
    pl->leader_changes_max = (pl->group_count + 3) / 4;
    plan_rebalance_all(pl, rebalance_leaders, &stuck);
    pl->sum->leader_imbalance_after = plan_imbalance(pl);
}
