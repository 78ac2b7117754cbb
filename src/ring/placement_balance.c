/* Phase 4: brings nodes that deviate by more than the tolerance to within half of it (R6).
 *
 * Each step improves one node, the subject, with the help of one partner node. Partners are tried
 * in order of their excess weight or their free space. Moves of single replicas are tried first. A
 * step is PLAN_GOOD if the partner stays within the goal or is no worse than before. The search
 * stops at the first partner with a good step and takes the step that helps most. A step that only
 * relocates a replica which this plan added is always preferred, because it copies nothing extra.
 *
 * Among good steps, the one that adds the fewest neighbours is taken (R9). The search continues
 * with the next partner while that step adds any.
 *
 * Only a node beyond the tolerance may do more. It may make a partner worse, provided that the
 * partner ends up better than the subject is now. Failing that, it may exchange two replicas of
 * unequal weight, which copies both in order to shift their difference. */
#include "ring/placement_impl.h"

/* Maximum number of partners examined per step: once in the whole cluster, and once more in the
 * node's own zone and on its own host. */
#define PARTNERS_MAX 16
/* A step with a smaller gain is not worth copying a replica. */
#define GAIN_MIN (SHARES_FILL_ONE / 1024)
/* An exchange may copy at most this many times the weight that it shifts. Otherwise two groups of
 * nearly equal size would swap nodes whenever one outgrows the other. */
#define EXCHANGE_COPY_FACTOR_MAX 8
/* Any step may copy at most this many times the weight by which it improves the balance. */
#define GAIN_COPY_FACTOR_MAX 8

/* R9 does not reduce a node's neighbours below this. With fewer, a cluster falls apart into sets of
 * nodes that cannot even out their leaderships, and few nodes share the rebuild of a dead one. */
#define NEIGHBOURS_ENOUGH 7
/* R9 is ignored with more groups per node. Most nodes are then neighbours anyway, and the longer
 * search would take too much time. */
#define NEIGHBOURS_GROUPS_PER_NODE_MAX 8

static uint64_t larger(uint64_t a, uint64_t b)
{
    return a > b ? a : b;
}

bool plan_is_over(const struct plan *pl, uint16_t place)
{
    return pl->shares.fill[place] > SHARES_FILL_ONE;
}

static uint64_t deviation(const struct plan *pl, uint16_t place)
{
    uint64_t fill = pl->shares.fill[place];
    return fill > SHARES_FILL_ONE ? fill - SHARES_FILL_ONE : SHARES_FILL_ONE - fill;
}

bool plan_is_unharmed(const struct plan *pl, uint16_t partner, uint64_t then)
{
    return then <= larger(pl->goal, deviation(pl, partner));
}

enum plan_verdict plan_verdict(const struct plan *pl, uint16_t subject,
                               const struct plan_outcome *o, bool unharmed)
{
    uint64_t was = deviation(pl, subject);
    if (o->subject + GAIN_MIN > was) return PLAN_WORSE;
    if (unharmed) return PLAN_GOOD;
    bool better = was > pl->tolerance && o->partner + GAIN_MIN <= was;
    return better ? PLAN_BETTER : PLAN_WORSE;
}

struct plan_outcome plan_evaluate_shift(const struct plan *pl, uint16_t subject, uint16_t partner,
                                        uint64_t weight)
{
    const struct shares *l = &pl->shares;
    bool gives = plan_is_over(pl, subject);
    uint16_t from = gives ? subject : partner, to = gives ? partner : subject;
    ASSERT(weight <= l->load[from]);
    uint64_t given = shares_deviation(l, from, l->load[from] - weight);
    uint64_t taken = shares_deviation(l, to, l->load[to] + weight);
    struct plan_outcome o = {.subject = gives ? given : taken, .partner = gives ? taken : given};
    o.verdict = plan_verdict(pl, subject, &o, plan_is_unharmed(pl, partner, o.partner));
    return o;
}

/* ---- candidate steps ---- */

struct step {
    struct plan_outcome outcome;
    uint64_t copied; /* weight of the existing voters that the step moves */
    int neighbours;  /* the result of neighbours_added */
    bool leads;      /* a replica that moves is its group's current leader */
    /* The replica that moves, and the replica that it is exchanged for or PLAN_REPLICA_NONE. */
    uint32_t replica, back;
    uint16_t to; /* destination of `replica`; `back` moves the opposite way */
};

static bool step_is_better(const struct plan *pl, const struct step *a, const struct step *b)
{
    if (a->outcome.verdict != b->outcome.verdict) return a->outcome.verdict > b->outcome.verdict;
    if (!a->copied != !b->copied) return !a->copied;
    if (a->outcome.verdict == PLAN_GOOD && a->neighbours != b->neighbours)
        return a->neighbours < b->neighbours;
    uint64_t left_a = larger(a->outcome.subject, pl->goal);
    uint64_t left_b = larger(b->outcome.subject, pl->goal);
    if (a->outcome.verdict == PLAN_BETTER) {
        left_a = larger(left_a, a->outcome.partner);
        left_b = larger(left_b, b->outcome.partner);
    }
    if (left_a != left_b) return left_a < left_b;
    return a->leads != b->leads ? b->leads : a->copied < b->copied;
}

/* Existing voters do not move while their group has a voter on a down node, while a repair lacks a
 * majority (R6), while they are held (R11), or once they have moved too often (R12). */
static bool may_move(const struct plan *pl, uint32_t replica)
{
    uint32_t g = plan_replica_group(replica);
    const struct placement_group *now = &pl->in->groups[g];
    uint16_t node = pl->in->nodes[pl->node_of[pl->replica_place[replica]]].id;
    bool stays = pl->sum->repair_blocked || pl->group[g].down || now->replicas_held || now->empty ||
                 node == now->held_leader || now->balance_moves >= PLACEMENT_BALANCE_MOVES_MAX;
    return !stays || plan_replica_is_new(pl, replica);
}

static bool may_go(const struct plan *pl, uint32_t replica, uint16_t to)
{
    uint32_t g = plan_replica_group(replica);
    return plan_may_place(pl, g, to, replica % PLACEMENT_REPLICAS_MAX) && plan_has_room(pl, g, to);
}

static uint64_t weight_of(const struct plan *pl, uint32_t replica)
{
    return pl->group[plan_replica_group(replica)].weight;
}

static uint64_t copied_of(const struct plan *pl, uint32_t replica)
{
    return plan_replica_is_new(pl, replica) ? 0 : weight_of(pl, replica);
}

static bool leads_now(const struct plan *pl, uint32_t replica)
{
    const struct placement_node *node = &pl->in->nodes[pl->node_of[pl->replica_place[replica]]];
    return pl->in->groups[plan_replica_group(replica)].leader == node->id;
}

/* With few groups, a node may be beyond the tolerance in every placement. A step can then hand its
 * excess to the partner for a tiny gain, and the next written key makes it worth handing back. */
static bool is_worth_copying(const struct plan *pl, uint16_t subject, uint16_t partner,
                             const struct step *step)
{
    const struct plan_outcome *o = &step->outcome;
    uint64_t target = pl->shares.target[subject];
    if (!target) return true;
    uint64_t before = deviation(pl, subject), after = larger(o->subject, o->partner);
    if (o->verdict == PLAN_GOOD) {
        uint64_t partner_was = deviation(pl, partner);
        before += partner_was > o->partner ? partner_was - o->partner : 0;
        after = o->subject;
    }
    return (before - after) * GAIN_COPY_FACTOR_MAX >= shares_fill(step->copied, target);
}

static bool limits_neighbours(const struct plan *pl)
{
    return pl->active > NEIGHBOURS_ENOUGH + 1 &&
           pl->group_count <= NEIGHBOURS_GROUPS_PER_NODE_MAX * pl->active;
}

/* For each group on `place`, adds `amount` to the element of `shared` for each of its other nodes.
 * Returns the number of elements that were 0, which is initially the node's number of neighbours.
 */
static int count_shared(const struct plan *pl, uint16_t place, int32_t *shared, int32_t amount)
{
    int neighbours = 0;
    if (!limits_neighbours(pl)) return 0;
    for (uint32_t s = pl->head[place]; s != PLAN_REPLICA_NONE; s = pl->next[s]) {
        uint32_t g = plan_replica_group(s);
        for (uint32_t i = 0; i < pl->group[g].count; i++) {
            uint16_t other = pl->replica_place[plan_replica_of(g, i)];
            if (other == place) continue;
            neighbours += shared[other] == 0;
            shared[other] += amount;
        }
    }
    return neighbours;
}

/* Returns the neighbours that the destination gains if the replica moves, minus those that the
 * source loses. Each counts only if that node has enough neighbours already, or if the lanes'
 * indexes differ. */
static int neighbours_added(const struct plan *pl, uint32_t replica, uint16_t to, int at_source,
                            int at_destination)
{
    uint32_t g = plan_replica_group(replica);
    uint32_t index = replica % PLACEMENT_REPLICAS_MAX;
    /* A lane that differs before and after counts too, because another move may suit it. */
    int added = 2 * plan_lanes_apart(pl, g, to, index) -
                plan_lanes_apart(pl, g, pl->replica_place[replica], index);
    for (uint32_t i = 0; i < pl->group[g].count; i++) {
        uint16_t other = pl->replica_place[plan_replica_of(g, i)];
        if (plan_replica_of(g, i) == replica) continue;
        added += at_destination >= NEIGHBOURS_ENOUGH && pl->shared_to[other] == 0;
        added -= at_source > NEIGHBOURS_ENOUGH && pl->shared_from[other] == 1;
    }
    return added;
}

static void consider_single(const struct plan *pl, uint16_t subject, uint16_t partner,
                            struct step *best)
{
    uint16_t from = plan_is_over(pl, subject) ? subject : partner;
    uint16_t to = from == subject ? partner : subject;
    int at_source = count_shared(pl, from, pl->shared_from, 1);
    int at_destination = count_shared(pl, to, pl->shared_to, 1);
    for (uint32_t s = pl->head[from]; s != PLAN_REPLICA_NONE; s = pl->next[s]) {
        struct step step = {.replica = s, .back = PLAN_REPLICA_NONE, .to = to};
        step.outcome = plan_evaluate_shift(pl, subject, partner, weight_of(pl, s));
        if (step.outcome.verdict == PLAN_WORSE) continue;
        step.copied = copied_of(pl, s);
        if (!is_worth_copying(pl, subject, partner, &step)) continue;
        step.leads = leads_now(pl, s);
        step.neighbours = neighbours_added(pl, s, to, at_source, at_destination);
        if (step_is_better(pl, &step, best) && may_move(pl, s) && may_go(pl, s, to)) *best = step;
    }
    count_shared(pl, from, pl->shared_from, -1), count_shared(pl, to, pl->shared_to, -1);
}

static void consider_exchange(const struct plan *pl, uint16_t subject, uint16_t partner,
                              struct step *best)
{
    uint16_t from = plan_is_over(pl, subject) ? subject : partner;
    uint16_t to = from == subject ? partner : subject;
    for (uint32_t s = pl->head[from]; s != PLAN_REPLICA_NONE; s = pl->next[s]) {
        if (!may_move(pl, s) || !may_go(pl, s, to)) continue;
        for (uint32_t b = pl->head[to]; b != PLAN_REPLICA_NONE; b = pl->next[b]) {
            if (weight_of(pl, b) >= weight_of(pl, s)) continue;
            struct step step = {.replica = s, .back = b, .to = to};
            step.outcome =
                plan_evaluate_shift(pl, subject, partner, weight_of(pl, s) - weight_of(pl, b));
            if (step.outcome.verdict == PLAN_WORSE) continue;
            step.copied = copied_of(pl, s) + copied_of(pl, b);
            if ((weight_of(pl, s) - weight_of(pl, b)) * EXCHANGE_COPY_FACTOR_MAX < step.copied)
                continue;
            if (!is_worth_copying(pl, subject, partner, &step)) continue;
            step.leads = leads_now(pl, s) || leads_now(pl, b);
            if (step_is_better(pl, &step, best) && may_move(pl, b) && may_go(pl, b, from))
                *best = step;
        }
    }
}

/* ---- partners ---- */

typedef void consider_fn(const struct plan *pl, uint16_t subject, uint16_t partner,
                         struct step *best);

static void try_partners(struct plan *pl, uint16_t subject, uint32_t first, uint32_t end,
                         consider_fn *consider, struct step *best)
{
    struct shares *l = &pl->shares;
    bool over = plan_is_over(pl, subject);
    uint16_t hidden[PARTNERS_MAX];
    unsigned count = 0;
    shares_hide(l, subject);
    while (count < PARTNERS_MAX && (best->outcome.verdict != PLAN_GOOD || best->neighbours > 0)) {
        uint16_t partner = over ? shares_lowest(l, first, end) : shares_highest(l, first, end);
        if (partner == SHARES_NONE) break;
        if (over ? l->fill[partner] >= l->fill[subject] : l->fill[partner] <= l->fill[subject])
            break;
        consider(pl, subject, partner, best);
        shares_hide(l, partner);
        hidden[count++] = partner;
    }
    while (count > 0) shares_show(l, hidden[--count]);
    shares_show(l, subject);
}

/* With as many zones as replicas, a replica can move only within its zone. The same holds for
 * hosts. */
static struct step best_step(struct plan *pl, uint16_t subject, consider_fn *consider)
{
    const struct shares_zone *z = &pl->zone[pl->zone_of[subject]];
    const struct plan_host *host = &pl->host[pl->host_of[subject]];
    const struct placement_options *o = &pl->in->options;
    struct step best = {.outcome = {PLAN_WORSE, 0, 0}};
    bool stays_on_host =
        pl->active_hosts < pl->active && pl->active_hosts <= o->replicas && !o->survive_zone;
    bool stays_in_zone = stays_on_host || pl->zone_count == 1 || pl->active_zones == o->replicas;
    if (!stays_in_zone) try_partners(pl, subject, 0, pl->place_count, consider, &best);
    if (!stays_on_host && best.outcome.verdict != PLAN_GOOD)
        try_partners(pl, subject, z->first, z->end, consider, &best);
    if (host->end - host->first > 1)
        try_partners(pl, subject, host->first, host->end, consider, &best);
    return best;
}

static void move_replica(struct plan *pl, uint32_t replica, uint16_t to)
{
    uint16_t from = pl->replica_place[replica];
    uint64_t weight = weight_of(pl, replica);
    ASSERT(may_go(pl, replica, to));
    plan_unlink(pl, replica);
    plan_link(pl, replica, to);
    shares_set_load(&pl->shares, from, pl->shares.load[from] - weight);
    shares_set_load(&pl->shares, to, pl->shares.load[to] + weight);
}

static bool rebalance_replicas(struct plan *pl, uint16_t place)
{
    struct step step = best_step(pl, place, consider_single);
    if (step.outcome.verdict == PLAN_WORSE && deviation(pl, place) > pl->tolerance)
        step = best_step(pl, place, consider_exchange);
    if (step.outcome.verdict == PLAN_WORSE) return false;
    uint16_t from = pl->replica_place[step.replica];
    move_replica(pl, step.replica, step.to);
    if (step.back != PLAN_REPLICA_NONE) move_replica(pl, step.back, from);
    return true;
}

/* ---- shared by replica and leader balancing ---- */

static void rebalance_place(struct plan *pl, uint16_t place,
                            bool (*rebalance)(struct plan *, uint16_t), bool *progress)
{
    if (!plan_node_is_active(pl, place)) return;
    if (deviation(pl, place) > pl->tolerance) pl->rebalancing[place] = true;
    if (!pl->rebalancing[place]) return;
    while (deviation(pl, place) > pl->goal && pl->work && rebalance(pl, place)) {
        pl->work--;
        *progress = true;
    }
}

void plan_rebalance_all(struct plan *pl, bool (*rebalance)(struct plan *, uint16_t), size_t *stuck)
{
    for (uint32_t p = 0; p < pl->place_count; p++) pl->rebalancing[p] = false;
    bool progress = true;
    while (progress && pl->work) {
        progress = false;
        for (uint32_t p = 0; p < pl->place_count; p++)
            rebalance_place(pl, (uint16_t)p, rebalance, &progress);
    }
    pl->sum->work_exhausted |= pl->work == 0;
    *stuck = 0;
    for (uint32_t p = 0; p < pl->place_count; p++)
        *stuck +=
            plan_node_is_active(pl, (uint16_t)p) && deviation(pl, (uint16_t)p) > pl->tolerance;
}

void plan_balance(struct plan *pl)
{
    plan_rebalance_all(pl, rebalance_replicas, &pl->sum->nodes_stuck);
}
