/* The rules by which a cluster splits and merges its groups (layout.h).
 *
 * Three things keep a layout from oscillating. The thresholds for opposite changes are far apart. A
 * load must last before it counts. And a change is not reversed within 60 periods, unless a new
 * node requires it. */
#include "ring/layout.h"
#include "base/mutant.h"

#define PERIOD_MS_DEFAULT    60000
#define SPLIT_BYTES_DEFAULT  (16ull << 30)
#define BUSY_PERCENT_DEFAULT 70
/* Fractions of split_bytes. They give 1 MiB for group_bytes_min, and 64 MiB for the smallest group
 * that is split to improve the balance. */
#define GROUP_BYTES_DIVISOR   16384
#define BALANCE_SPLIT_DIVISOR 256

#define MERGE_PERIODS    10 /* how long the commands must call for a merge */
#define REVERSAL_PERIODS 60 /* between a split and a merge; also between two LAYOUT_DECLINE */
#define SPLIT_SPREAD_MAX 10 /* percent of multi-slot commands below which load causes sharding */
#define MERGE_SPREAD_MIN 25 /* percent of multi-slot commands above which groups are merged */
#define HOT_PERCENT_MIN  50 /* a hot group has more than this share of its leader's commands */
/* Load causes no splits beyond this many groups per node, and a cluster that has shrunk merges
 * groups only beyond it. */
#define GROUPS_PER_NODE 16
#define SMALL_NODES_MAX 7 /* LAYOUT_GROUPS suffice for this many data nodes */

uint32_t layout_groups_for_nodes(uint32_t data_nodes, uint32_t replicas)
{
    uint32_t groups = LAYOUT_GROUPS;
    if (data_nodes <= replicas) return 1;
    /* doubles while 4 * data_nodes is at least halfway to the next power of two */
    while (data_nodes > SMALL_NODES_MAX && 4 * data_nodes >= groups + groups / 2) groups *= 2;
    return groups;
}

struct layout_limits layout_limits(const struct ring_layout *s)
{
    uint64_t split_bytes = s->split_bytes ? s->split_bytes : SPLIT_BYTES_DEFAULT;
    return (struct layout_limits){.period_ms = s->period_ms ? s->period_ms : PERIOD_MS_DEFAULT,
                                  .split_bytes = split_bytes,
                                  .group_bytes_min = split_bytes / GROUP_BYTES_DIVISOR + 1,
                                  .busy_percent =
                                      s->busy_percent ? s->busy_percent : BUSY_PERCENT_DEFAULT};
}

/* ---- facts about the input ---- */

static uint32_t width(const struct layout_group *g)
{
    return (uint32_t)(g->slot_hi - g->slot_lo);
}

uint32_t layout_data_groups(const struct layout_input *in)
{
    return in->group_count - (in->group_count > 1 && width(&in->group[0]) == 1);
}

int layout_spread_percent(const struct layout_input *in)
{
    uint64_t keyed = 0, spread = 0;
    for (int i = 1; i <= NODE_POSITIONS; i++) {
        if (!in->node[i].reported) continue;
        keyed += in->node[i].report.keyed_per_minute;
        spread += in->node[i].report.spread_per_minute;
    }
    if (keyed < 60) return -1;
    return spread < keyed ? (int)(spread * 100 / keyed) : 100;
}

static bool is_serving(const struct layout_node *n)
{
    return n->state == RING_NODE_SERVING && !n->witness;
}

uint32_t layout_data_nodes(const struct layout_input *in, uint8_t state)
{
    uint32_t count = 0;
    for (int i = 1; i <= NODE_POSITIONS; i++)
        count += in->node[i].state == state && !in->node[i].witness;
    return count;
}

/* Returns the number of replicas that a group can have, which is at most one on each host. */
static uint32_t possible_replicas(const struct layout_input *in)
{
    struct node_set hosts = {0};
    for (uint16_t i = 1; i <= NODE_POSITIONS; i++) {
        const struct layout_node *n = &in->node[i];
        if (n->state != RING_NODE_FREE && n->state < RING_NODE_DEAD && !n->witness)
            node_set_add(&hosts, n->host && !MUTANT(layout_counts_lanes) ? n->host : i);
    }
    uint32_t count = (uint32_t)node_set_count(hosts);
    return count && count < in->settings->replicas ? count : in->settings->replicas;
}

/* Half of an average node's data. If every node holds every group, there is nothing to balance. */
uint64_t layout_split_bytes(const struct layout_input *in)
{
    uint64_t most = layout_limits(&in->settings->layout).split_bytes, sum = 0;
    uint32_t nodes = layout_data_nodes(in, RING_NODE_SERVING);
    if (nodes <= possible_replicas(in) || MUTANT(layout_keeps_heavy_group)) return most;
    for (int i = 1; i <= NODE_POSITIONS; i++) {
        if (!is_serving(&in->node[i])) continue;
        if (!in->node[i].reported) return most;
        sum += in->node[i].report.bytes;
    }
    uint64_t half = sum / nodes / 2, least = most / BALANCE_SPLIT_DIVISOR;
    return half > most ? most : half < least ? least : half;
}

bool layout_should_warn(const struct layout_input *in)
{
    return in->settings->layout.automatic &&
           layout_data_nodes(in, RING_NODE_SERVING) > possible_replicas(in) &&
           layout_spread_percent(in) > MERGE_SPREAD_MIN;
}

/* The context of one call of layout_decide. */
struct decider {
    const struct layout_input *in;
    const struct ring_layout *layout;
    struct layout_state *state;
    struct layout_decision *out;
    struct layout_limits limits;
    uint32_t groups, serving, ids_left; /* data groups, serving data nodes, unused group ids */
    uint32_t expected;                  /* data nodes that serve, or probably will soon */
    uint32_t replicas;                  /* the result of possible_replicas */
    int spread_percent;
    bool any_resizing, any_moving, all_led, all_healthy;
};

static void survey(struct decider *d)
{
    const struct layout_input *in = d->in;
    d->layout = &in->settings->layout;
    d->limits = layout_limits(d->layout);
    d->groups = layout_data_groups(in);
    d->serving = layout_data_nodes(in, RING_NODE_SERVING);
    d->expected = d->serving + layout_data_nodes(in, RING_NODE_DOWN) +
                  layout_data_nodes(in, RING_NODE_JOINING);
    d->replicas = possible_replicas(in);
    d->ids_left = RING_GROUPS_MAX - in->group_count;
    d->spread_percent = layout_spread_percent(in);
    d->all_led = d->all_healthy = true;
    for (uint32_t i = 0; i < in->group_count; i++) {
        d->any_resizing |= in->group[i].resizing;
        d->any_moving |= in->group[i].moving;
        d->all_led &= in->group[i].leader != 0;
        d->all_healthy &= in->group[i].healthy;
    }
}

static const struct layout_group *group_at(const struct decider *d, uint16_t slot_lo)
{
    for (uint32_t i = 0; i < d->in->group_count; i++)
        if (d->in->group[i].slot_lo == slot_lo) return &d->in->group[i];
    return NULL;
}

/* Returns the measured group, or NULL if there is none or its slots have changed since. */
static const struct layout_group *group_of_peak(const struct decider *d,
                                                const struct layout_peak *p)
{
    const struct layout_group *g = p->amount ? group_at(d, p->slot_lo) : NULL;
    return g && g->slot_hi == p->slot_hi ? g : NULL;
}

/* Returns the least busy node in the set `among` that is not overloaded, or 0. */
static uint16_t least_busy_node(const struct decider *d, struct node_set among)
{
    uint16_t best = 0;
    unsigned least = d->limits.busy_percent + 1u;
    NODE_SET_FOR_EACH (position, &among) {
        const struct layout_node *n = &d->in->node[position];
        if (is_serving(n) && n->reported && n->report.busy_percent < least) {
            best = n->id;
            least = n->report.busy_percent;
        }
    }
    return best;
}

/* Records the action and its reason. Always returns true. */
static bool decide(struct decider *d, uint8_t action, uint8_t reason)
{
    d->out->action = action;
    d->out->reason = reason;
    return true;
}

/* ---- conditions that must last ---- */

/* A split moves no load away from a node unless another node can lead the new group. While the
 * cluster has few groups, a split also makes multi-slot commands more expensive. */
static bool load_calls_for_split(const struct decider *d, uint16_t position)
{
    const struct layout_node *n = &d->in->node[position];
    if (!n->reported || n->report.busy_percent <= d->limits.busy_percent || d->serving < 2)
        return false;
    const struct layout_group *g = group_of_peak(d, &n->report.hottest);
    if (!g || g->leader != n->id || n->report.hottest.amount <= HOT_PERCENT_MIN) return false;
    if (d->groups < LAYOUT_GROUPS) return d->spread_percent < SPLIT_SPREAD_MAX;
    return d->groups < GROUPS_PER_NODE * d->serving && least_busy_node(d, g->voters);
}

static bool commands_call_for_merge(const struct decider *d)
{
    return d->groups > 1 && d->expected <= d->replicas && d->spread_percent > MERGE_SPREAD_MIN;
}

/* Only multi-slot commands reduce a cluster to one group, because its load may need more. */
static uint32_t groups_after_shrinking(const struct decider *d)
{
    return layout_groups_for_nodes(d->expected ? d->expected : 1, 0);
}

static bool nodes_call_for_merge(const struct decider *d)
{
    return (d->groups > GROUPS_PER_NODE * d->expected || MUTANT(layout_merges_load_splits)) &&
           d->groups >= 2 * groups_after_shrinking(d);
}

static void track(uint64_t *since, bool holds, uint64_t now_ms)
{
    if (!holds)
        *since = 0;
    else if (!*since)
        *since = now_ms;
}

static bool has_lasted(const struct decider *d, uint64_t since, uint64_t periods)
{
    if (MUTANT(layout_acts_at_once)) periods = 0;
    return since && d->in->now_ms - since >= periods * d->limits.period_ms;
}

/* Returns true unless a recent change went in the other direction. The stored time may lie in the
 * future if a clock was wrong, and must not then block changes forever. */
static bool may_turn(const struct decider *d, bool to_merge)
{
    int64_t age_ms = d->in->wall_ms - d->layout->changed_ms;
    return !d->layout->changed_ms || d->layout->merged == to_merge ||
           (uint64_t)(age_ms < 0 ? -age_ms : age_ms) >= REVERSAL_PERIODS * d->limits.period_ms ||
           MUTANT(layout_no_cooldown);
}

/* ---- the rules ---- */

/* This rule also ends a merge that is in progress, and does not wait after one. A new node gets no
 * share of the work until there are groups to give to it. */
static bool split_for_nodes(struct decider *d)
{
    uint32_t planned = d->layout->goal ? d->layout->goal : d->groups;
    uint32_t needed = layout_groups_for_nodes(d->serving, d->replicas);
    if (planned >= needed) return false;
    if (d->layout->goal && MUTANT(layout_merge_ignores_join)) return false;
    d->out->goal = d->groups > needed ? d->groups : needed;
    return decide(d, LAYOUT_SET_GOAL, LAYOUT_FOR_NODES);
}

/* Reacts to a group that is too large or too busy. A cluster with two or three groups pays for
 * cross-group commands like one with 16, so a small layout goes to 16 at once. */
static bool split_peak(struct decider *d, const struct layout_peak *p, uint8_t reason)
{
    const struct layout_group *g = group_of_peak(d, p);
    struct layout_state *s = d->state;
    d->out->group = g->id;
    d->out->peak = *p;
    if (!layout_peak_is_divisible(p)) {
        if (s->declined_at && !has_lasted(d, s->declined_at, REVERSAL_PERIODS)) return false;
        s->declined_at = d->in->now_ms;
        return decide(d, LAYOUT_DECLINE, reason);
    }
    if (d->groups < LAYOUT_GROUPS) {
        if (!may_turn(d, false)) return false;
        d->out->goal = LAYOUT_GROUPS;
        return decide(d, LAYOUT_SET_GOAL, reason);
    }
    if (g->moving || !g->leader || !d->ids_left) return false;
    d->out->slot = p->split_at;
    return decide(d, LAYOUT_SPLIT, reason);
}

static bool split_for_size(struct decider *d)
{
    uint64_t limit = d->groups < GROUPS_PER_NODE * d->serving ? layout_split_bytes(d->in)
                                                              : d->limits.split_bytes;
    for (int i = 1; i <= NODE_POSITIONS; i++) {
        const struct layout_node *n = &d->in->node[i];
        const struct layout_peak *p = &n->report.largest;
        if (n->reported && p->amount > limit && group_of_peak(d, p) &&
            split_peak(d, p, LAYOUT_FOR_SIZE))
            return true;
    }
    return false;
}

static bool split_for_load(struct decider *d)
{
    for (uint16_t i = 1; i <= NODE_POSITIONS; i++) {
        if (!has_lasted(d, d->state->busy_since[i], 1) ||
            !split_peak(d, &d->in->node[i].report.hottest, LAYOUT_FOR_LOAD))
            continue;
        d->out->node = d->in->node[i].id;
        if (d->out->action == LAYOUT_SPLIT) d->state->relieve_slot = d->out->slot;
        return true;
    }
    return false;
}

/* Placement balances leaders by their number. It would leave both halves of a hot group on the
 * overloaded node. */
static bool separate_halves(struct decider *d)
{
    const struct layout_group *g =
        d->state->relieve_slot ? group_at(d, d->state->relieve_slot) : NULL;
    if (g && !g->leader) return false;
    d->state->relieve_slot = 0;
    if (!g || g == d->in->group || g->leader != g[-1].leader) return false;
    d->out->group = g->id;
    d->out->node = least_busy_node(d, node_set_minus(g->voters, node_set_of(g->leader)));
    return d->out->node && decide(d, LAYOUT_TRANSFER, LAYOUT_FOR_LOAD);
}

/* Returns an estimate of the size of one copy of all data, or UINT64_MAX if a report is missing. */
static uint64_t data_bytes(const struct decider *d)
{
    uint64_t sum = 0, most = 0;
    for (int i = 1; i <= NODE_POSITIONS; i++) {
        const struct layout_node *n = &d->in->node[i];
        if (!is_serving(n)) continue;
        if (!n->reported) return UINT64_MAX;
        sum += n->report.bytes / d->replicas;
        if (n->report.bytes > most) most = n->report.bytes;
    }
    return sum > most ? sum : most;
}

/* All data must fit well into one group, or a merged group could be split again for its size. */
static bool merge_to(struct decider *d, uint32_t goal, uint64_t since, uint8_t reason)
{
    if (!has_lasted(d, since, MERGE_PERIODS) || !may_turn(d, true) || !d->all_healthy ||
        d->any_moving || data_bytes(d) >= d->limits.split_bytes / 2)
        return false;
    d->out->goal = goal;
    return decide(d, LAYOUT_SET_GOAL, reason);
}

/* ---- steps towards the goal ---- */

static void split_step(struct decider *d, const struct layout_group *g, uint16_t slot)
{
    if (!d->ids_left || width(g) < 2) {
        decide(d, LAYOUT_SET_GOAL, LAYOUT_FOR_LIMIT);
    } else if (!g->moving && g->leader) {
        d->out->group = g->id;
        d->out->slot = slot;
        decide(d, LAYOUT_SPLIT, LAYOUT_FOR_GOAL);
    }
}

static void split_widest(struct decider *d)
{
    const struct layout_group *g = d->in->group;
    for (uint32_t i = 1; i < d->in->group_count; i++)
        if (width(&d->in->group[i]) > width(g)) g = &d->in->group[i];
    split_step(d, g, (uint16_t)(g->slot_lo + width(g) / 2));
}

/* Returns the left one of the two groups to merge next, or NULL if no pair fits on its nodes. That
 * is the narrowest pair that is not too large, or else the smallest pair. */
static const struct layout_group *choose_pair(const struct decider *d)
{
    const struct layout_group *best = NULL, *end = d->in->group + d->in->group_count;
    uint64_t limit = layout_split_bytes(d->in) / 2, best_bytes = 0;
    for (const struct layout_group *g = d->in->group + 1; g + 1 < end; g++) {
        uint64_t bytes = g[0].disk_bytes + g[1].disk_bytes;
        if (bytes <= limit || MUTANT(merge_ignores_bytes)) bytes = 0;
        bool is_better =
            !best || bytes < best_bytes ||
            (bytes == best_bytes && width(g) + width(g + 1) < width(best) + width(best + 1));
        if (!is_better || g[1].lacks_room) continue;
        best = g;
        best_bytes = bytes;
    }
    return best;
}

/* A merge that was cancelled has stopped its group for up to two seconds, so it is retried only
 * after a period. */
static void merge_step(struct decider *d)
{
    const struct layout_group *all = d->in->group, *g = choose_pair(d);
    if (width(&all[0]) > 1 && width(&all[0]) < SLOT_COUNT / d->layout->goal)
        return split_step(d, &all[0], 1);
    if (!g) {
        d->out->hold_moves = false;
        return;
    }
    if (g[0].moving || g[1].moving || !g[0].healthy || !g[1].healthy || !d->all_led) return;
    bool is_retry = d->state->merge_absorbs == g[1].id;
    if (is_retry && !has_lasted(d, d->state->merge_at, 1) && !MUTANT(merge_retried_at_once)) return;
    d->state->merge_absorbs = g[1].id;
    d->state->merge_at = d->in->now_ms;
    d->out->group = g->id;
    decide(d, LAYOUT_MERGE, LAYOUT_FOR_GOAL);
}

/* Moves are not held for a change that cannot advance. */
static void step_to_goal(struct decider *d)
{
    uint32_t goal = d->layout->goal;
    d->out->hold_moves =
        d->all_led && (d->groups <= goal || d->all_healthy) && !MUTANT(layout_moves_first);
    if (d->any_resizing) return;
    if (d->groups < goal)
        split_widest(d);
    else if (d->groups > goal)
        merge_step(d);
    else
        decide(d, LAYOUT_SET_GOAL, LAYOUT_FOR_GOAL);
}

struct layout_decision layout_decide(const struct layout_input *in, struct layout_state *state)
{
    struct layout_decision out = {0};
    struct decider d = {.in = in, .state = state, .out = &out};
    survey(&d);
    bool automatic = d.layout->automatic || MUTANT(layout_ignores_pin);
    for (uint16_t i = 1; i <= NODE_POSITIONS; i++)
        track(&state->busy_since[i], automatic && load_calls_for_split(&d, i), in->now_ms);
    track(&state->spread_since, automatic && commands_call_for_merge(&d), in->now_ms);
    track(&state->surplus_since, automatic && nodes_call_for_merge(&d), in->now_ms);

    if (automatic && split_for_nodes(&d)) return out;
    if (d.layout->goal)
        step_to_goal(&d);
    else if (automatic && !d.any_resizing)
        (void)(separate_halves(&d) || split_for_size(&d) || split_for_load(&d) ||
               merge_to(&d, 1, state->spread_since, LAYOUT_FOR_COMMANDS) ||
               merge_to(&d, groups_after_shrinking(&d), state->surplus_since, LAYOUT_FOR_NODES));
    return out;
}
