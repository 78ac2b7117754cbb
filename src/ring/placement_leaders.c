/* Phase 5: who leads (R7).
 *
 * Leading weighs a group's load, and something for being a group; size is nothing to it. A node's
 * share of leading is by capacity, but no more than if it led all that it has. Groups whose leader
 * may lead no more (or is unknown) get theirs first, the heaviest first, each on the voter with the
 * lowest level; then nodes beyond the tolerance give leaders to, or take them from, other voters of
 * the same groups, step by step as replicas are balanced. */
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

/* Would `place` as the leader be a change of a known one? */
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
    ASSERT(index >= group->down && index < group->count && plan_node_is_active(pl, after));
    if (before != SHARES_NONE) {
        shares_set_load(l, before, l->load[before] - group->leader_weight);
        pl->leaders_changed -= is_change(pl, g, before);
    }
    group->leader = (uint8_t)index;
    shares_set_load(l, after, l->load[after] + group->leader_weight);
    pl->leaders_changed += is_change(pl, g, after);
}

/* ---- shares ---- */

static void compute_shares(struct plan *pl)
{
    struct shares *l = &pl->shares;
    uint64_t total = 0;
    for (uint32_t p = 0; p < pl->place_count; p++) l->limit[p] = 0;
    for (uint32_t g = 0; g < pl->group_count; g++) {
        const struct plan_group *group = &pl->group[g];
        if (group->count > group->down) total += group->leader_weight;
        for (uint32_t i = group->down; i < group->count; i++)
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

/* A way to mend a place: the leader of `group` goes to its seat `index`; in a chain, that of
 * `second` goes to its seat `second_index` as well. */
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

/* By how many it raises the number of changed leaders. */
static int cost_of(const struct plan *pl, uint32_t g, uint32_t index)
{
    return (int)is_change(pl, g, pl->replica_place[plan_replica_of(g, index)]) -
           (int)is_change(pl, g, place_of_leader(pl, g));
}

/* Takes a change as the best so far, if it is, and if the quarter (R7) has room for it. */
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
        return; /* of few groups a quarter never has room for two */
    if (cost > 0 && pl->leaders_changed + (size_t)cost > pl->leader_changes_max)
        pl->sum->leaders_capped = true;
    else
        *best = *c;
}

/* All ways in which a place can give one leader away (gives), or get one. */
struct walk {
    uint16_t place;
    bool gives;
    uint32_t replica, index; /* of the way that next_way found: where the leader would sit */
    uint16_t other;          /* the place at the other end */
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
            if (w->index < group->down || w->index == group->leader) continue;
            w->other =
                w->gives
                    ? pl->replica_place[plan_replica_of(plan_replica_group(w->replica), w->index)]
                    : place_of_leader(pl, plan_replica_group(w->replica));
            return true;
        }
    }
    return false;
}

/* Ways looked at in one step, once one that is good was found: to look at all of ten thousand
 * groups in each step takes seconds where thousands of leaders are to move. */
#define SINGLES_MAX 512
/* Chains looked at in one step, good or not. */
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

/* What a chain does to its three places: `place` gives (or gets) `first`, the middle hands on
 * `second` in the same direction, and the end gets (or gives) that. */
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

/* Where nobody has room for (or spares) just what is needed, a neighbour may hand something on. The
 * first good chain will do; and with the quarter used up there is no need to look. */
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

/* ---- the phase ---- */

/* Leaders that may stay. */
static void keep_leaders(struct plan *pl)
{
    struct shares *l = &pl->shares;
    for (uint32_t p = 0; p < pl->place_count; p++) l->load[p] = 0;
    for (uint32_t g = 0; g < pl->group_count; g++) {
        struct plan_group *group = &pl->group[g];
        group->leader = group->count;
        /* No holding voter: nobody to choose here, but the change counts. */
        if (!group->lost && group->count == group->down && !plan_draining_leader_stays(pl, g))
            pl->leaders_changed += pl->in->groups[g].leader != 0;
        for (uint32_t i = group->down; i < group->count; i++) {
            uint16_t p = pl->replica_place[plan_replica_of(g, i)];
            if (node_id(pl, p) != pl->in->groups[g].leader) continue;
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
    for (uint32_t i = best + 1; i < group->count; i++) {
        uint16_t a = pl->replica_place[plan_replica_of(g, i)],
                 b = pl->replica_place[plan_replica_of(g, best)];
        if (shares_lower(&pl->shares, a, b) == a) best = i;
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
    plan_compute_shares_and_clip(pl, compute_shares, clip);
    keep_leaders(pl);
    pl->sum->leader_imbalance_before = plan_imbalance(pl);
    assign_missing_leaders(pl);
    pl->leader_changes_max = (pl->group_count + 3) / 4;
    plan_rebalance_all(pl, rebalance_leaders, &stuck);
    pl->sum->leader_imbalance_after = plan_imbalance(pl);
}
