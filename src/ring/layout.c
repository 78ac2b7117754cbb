/* The rules by which a cluster splits and merges its groups (layout.h).
 *
 * Three things keep a layout from oscillating. The thresholds for opposite changes are far apart. A
 * load must last before it counts. And a change is not reversed within 60 periods, unless it has
 * done harm, or lanes or disks require that. */
#include "ring/layout.h"

#define PERIOD_MS_DEFAULT    60000
#define SPLIT_BYTES_DEFAULT  (16ull << 30)
#define BUSY_PERCENT_DEFAULT 70
#define GROUP_BYTES_DIVISOR  16384 /* of split_bytes; gives 1 MiB for group_bytes_min */

#define TRIAL_PERIODS    5  /* for leaders, caches and clients to adapt to a new layout */
#define MERGE_PERIODS    10 /* how long the commands must call for a merge */
#define REVERSAL_PERIODS 60 /* between a split and a merge; also between two LAYOUT_DECLINE */
/* Load causes no splits beyond this many groups per node, and a cluster that has shrunk merges
 * groups only beyond it. */
#define GROUPS_PER_NODE 16
#define SMALL_GROUPS    16
#define SMALL_NODES_MAX 7 /* SMALL_GROUPS suffice for this many data nodes */

uint32_t layout_groups_for_nodes(uint32_t data_nodes, uint32_t replicas)
{
    uint32_t groups = SMALL_GROUPS;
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
            node_set_add(&hosts, n->host ? n->host : i);
    }
    uint32_t count = (uint32_t)node_set_count(hosts);
    return count && count < in->settings->replicas ? count : in->settings->replicas;
}

uint32_t layout_groups_to_fill(const struct layout_input *in)
{
    uint32_t groups = layout_data_groups(in), nodes = layout_data_nodes(in, RING_NODE_SERVING);
    bool lacks = groups && groups * possible_replicas(in) < nodes;
    return lacks ? layout_groups_to_spread(groups, nodes) : 0;
}

static bool has_lanes(const struct layout_input *in)
{
    struct node_set hosts = {0};
    for (const struct layout_node *n = in->node + 1; n <= in->node + NODE_POSITIONS; n++) {
        if (!layout_node_is_serving(n) || !n->host) continue;
        if (node_set_has(hosts, n->host)) return true;
        node_set_add(&hosts, n->host);
    }
    return false;
}

/* Returns true if every group needs exactly one replica in each zone. */
static bool replicas_stay_in_zones(const struct layout_input *in)
{
    struct node_set zones = {0};
    for (const struct layout_node *n = in->node + 1; n <= in->node + NODE_POSITIONS; n++)
        if (layout_node_is_serving(n)) node_set_add(&zones, n->zone + 1u);
    return (uint32_t)node_set_count(zones) == in->settings->replicas;
}

/* A node is short of space once its data has taken half of the space that it can use. Returns how
 * much more data such a node has than the emptiest one that could relieve it, or else 0. */
static uint64_t excess_bytes(const struct layout_input *in, const struct layout_node *n)
{
    uint64_t bytes = n->report.bytes, least = bytes;
    if (!layout_node_is_serving(n) || !n->reported || bytes <= n->room_bytes ||
        layout_data_nodes(in, RING_NODE_SERVING) <= possible_replicas(in))
        return 0;
    bool same_zone = replicas_stay_in_zones(in);
    for (const struct layout_node *to = in->node + 1; to <= in->node + NODE_POSITIONS; to++)
        if (layout_node_is_serving(to) && to->reported && to->room_bytes > n->room_bytes &&
            (!n->host || to->host != n->host) && (!same_zone || to->zone == n->zone) &&
            to->report.bytes < least)
            least = to->report.bytes;
    return bytes - least > bytes / 4 ? bytes - least : 0;
}

/* A size limit bounds the data of one move. That alone is not worth the price of cross-group
 * commands, so the default limit applies only to a cluster that already pays it for good. */
static uint64_t group_bytes_max(const struct layout_input *in)
{
    const struct ring_layout *l = &in->settings->layout;
    bool is_sharded = layout_data_groups(in) > 1 && l->trial.state != RING_TRIAL_RUNNING;
    return l->split_bytes || is_sharded ? layout_limits(l).split_bytes : UINT64_MAX;
}

/* A move of two thirds of the excess leaves a third of it, in the other direction. */
uint64_t layout_split_bytes(const struct layout_input *in, uint16_t position)
{
    uint64_t most = group_bytes_max(in), part = excess_bytes(in, &in->node[position]) / 3 * 2;
    return part > layout_limits(&in->settings->layout).group_bytes_min && part < most ? part : most;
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
    struct layout_forecast forecast;
    bool any_resizing, any_moving, any_held, all_led, all_healthy;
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
    d->forecast = layout_forecast(in);
    d->all_led = d->all_healthy = true;
    for (uint32_t i = 0; i < in->group_count; i++) {
        d->any_resizing |= in->group[i].resizing;
        d->any_moving |= in->group[i].moving;
        d->any_held |= in->group[i].held;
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
    unsigned least = d->limits.busy_percent * LAYOUT_PPM_PER_PERCENT + 1;
    NODE_SET_FOR_EACH (position, &among) {
        const struct layout_node *n = &d->in->node[position];
        if (layout_node_is_serving(n) && n->reported && n->report.busy_ppm < least) {
            best = n->id;
            least = n->report.busy_ppm;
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

/* Returns an estimate of the size of one copy of all data, or UINT64_MAX if a report is missing. */
static uint64_t data_bytes(const struct decider *d)
{
    uint64_t sum = 0, most = 0;
    for (int i = 1; i <= NODE_POSITIONS; i++) {
        const struct layout_node *n = &d->in->node[i];
        if (!layout_node_is_serving(n)) continue;
        if (!n->reported) return UINT64_MAX;
        sum += n->report.bytes / d->replicas;
        if (n->report.bytes > most) most = n->report.bytes;
    }
    return sum > most ? sum : most;
}

/* Replicas that are moving distort the measurement, and may relieve the node by themselves. */
static bool load_calls_for_split(const struct decider *d)
{
    return (d->forecast.verdict == LAYOUT_SPLIT_PAYS || d->forecast.verdict == LAYOUT_HOT_SLOT) &&
           !d->any_moving && !d->layout->goal && d->groups < GROUPS_PER_NODE * d->serving;
}

/* With more nodes than replicas, the one group must be far from a split for space. */
static bool commands_call_for_merge(const struct decider *d)
{
    if (!d->forecast.merge_pays || has_lanes(d->in)) return false;
    uint64_t bytes = d->expected > d->replicas ? data_bytes(d) : 0;
    for (const struct layout_node *n = d->in->node + 1; n <= d->in->node + NODE_POSITIONS; n++)
        if (layout_node_is_serving(n) && n->room_bytes / 4 < bytes) return false;
    return true;
}

/* Only multi-slot commands reduce a cluster to one group, because its load may need more. */
static uint32_t groups_after_shrinking(const struct decider *d)
{
    return layout_groups_for_nodes(d->expected ? d->expected : 1, 0);
}

static bool nodes_call_for_merge(const struct decider *d)
{
    return d->groups > GROUPS_PER_NODE * d->expected && d->groups >= 2 * groups_after_shrinking(d);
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
    return since && d->in->now_ms - since >= periods * d->limits.period_ms;
}

/* Returns true unless a recent change went in the other direction. The stored time may lie in the
 * future if a clock was wrong, and must not then block changes forever. */
static bool may_turn(const struct decider *d, bool to_merge)
{
    int64_t age_ms = d->in->wall_ms - d->layout->changed_ms;
    return !d->layout->changed_ms || d->layout->merged == to_merge ||
           (uint64_t)(age_ms < 0 ? -age_ms : age_ms) >= REVERSAL_PERIODS * d->limits.period_ms;
}

/* ---- trials ---- */

/* The averages cover about half a period. Nodes often join in a series, so each one restarts the
 * wait for a split. */
static void observe_load(struct decider *d)
{
    struct layout_state *s = d->state;
    double weight = 2.0 * (double)(d->in->now_ms - s->averaged_at) / (double)d->limits.period_ms;
    if (weight > 1 || !s->averaged_at) weight = 1;
    s->busy_ppm += weight * (d->forecast.busy_ppm - s->busy_ppm);
    s->keyed_per_minute += weight * ((double)d->forecast.keyed_per_minute - s->keyed_per_minute);
    s->averaged_at = d->in->now_ms;
    if (s->nodes != d->forecast.traffic.nodes) s->busy_since = s->settled_since = 0;
    s->nodes = d->forecast.traffic.nodes;
}

static uint64_t cost_ns(const struct layout_state *s)
{
    return (uint64_t)(s->busy_ppm / LAYOUT_PPM_MAX * 60e9 / (s->keyed_per_minute + 1));
}

/* Always returns true. */
static bool begin_trial(struct decider *d)
{
    d->out->trial =
        (struct ring_trial){RING_TRIAL_RUNNING, d->groups, cost_ns(d->state), d->forecast.traffic};
    return true;
}

/* Commands also cost more after a node has gone, and under a light load, which forms smaller
 * batches. Neither proves harm. A light load gets the layout with fewer groups. */
static bool end_trial(struct decider *d)
{
    const struct ring_trial *before = &d->layout->trial;
    struct layout_decision *out = d->out;
    if (!has_lasted(d, d->state->settled_since, TRIAL_PERIODS)) return false;
    out->cost_ns = cost_ns(d->state);
    bool is_light = 2 * d->state->busy_ppm < d->limits.busy_percent * LAYOUT_PPM_PER_PERCENT;
    bool is_worse = out->cost_ns > before->cost_ns && d->groups != before->groups &&
                    d->state->nodes >= before->traffic.nodes;
    if (is_worse && (!is_light || before->groups < d->groups)) out->goal = before->groups;
    out->trial.state = is_worse && !is_light ? RING_TRIAL_FAILED : RING_TRIAL_NONE;
    return decide(d, LAYOUT_SET_GOAL, LAYOUT_FOR_TRIAL);
}

/* ---- the rules ---- */

/* An operator who sets --cores wants each lane to lead groups. This rule therefore also ends a
 * merge that is in progress, and does not wait after one. */
static bool split_for_lanes(struct decider *d)
{
    uint32_t planned = d->layout->goal ? d->layout->goal : d->groups;
    uint32_t needed = layout_groups_for_nodes(d->serving, d->replicas);
    if (planned >= needed || !has_lanes(d->in)) return false;
    d->out->goal = d->groups > needed ? d->groups : needed;
    d->out->trial.state = RING_TRIAL_NONE;
    return decide(d, LAYOUT_SET_GOAL, LAYOUT_FOR_NODES);
}

/* Reacts to a group that is too large or too busy. */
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
    if (g->moving || !g->leader || !d->ids_left) return false;
    d->out->slot = p->split_at;
    return decide(d, LAYOUT_SPLIT, reason);
}

/* Such a split must not be reverted, so it ends a trial. */
static bool split_for_size(struct decider *d)
{
    for (uint16_t i = 1; i <= NODE_POSITIONS; i++) {
        const struct layout_node *n = &d->in->node[i];
        const struct layout_peak *p = &n->report.largest;
        uint8_t reason = p->amount > group_bytes_max(d->in) ? LAYOUT_FOR_SIZE : LAYOUT_FOR_SPACE;
        if (!n->reported || !group_of_peak(d, p) || p->amount <= layout_split_bytes(d->in, i) ||
            !split_peak(d, p, reason))
            continue;
        d->out->node = n->id;
        d->out->trial.state = RING_TRIAL_NONE;
        return true;
    }
    return false;
}

/* A goal that waits for disk space would otherwise prevent the splits that provide it. */
static bool stop_merging_for_space(struct decider *d)
{
    for (uint16_t i = 1; i <= NODE_POSITIONS && d->layout->goal && d->layout->goal < d->groups;
         i++) {
        if (layout_split_bytes(d->in, i) == group_bytes_max(d->in)) continue;
        d->out->node = d->in->node[i].id;
        return decide(d, LAYOUT_SET_GOAL, LAYOUT_FOR_SPACE);
    }
    return false;
}

/* First gives every node an equal share of the slots. Only then is a single hot group split. */
static bool split_for_load(struct decider *d)
{
    const struct layout_node *n = &d->in->node[d->forecast.busiest];
    const struct layout_peak *p = &n->report.hottest;
    const struct layout_group *g = group_of_peak(d, p);
    if (!has_lasted(d, d->state->busy_since, 1) || !may_turn(d, false) || !g || g->leader != n->id)
        return false;
    d->out->node = n->id;
    if (d->forecast.verdict == LAYOUT_HOT_SLOT) return split_peak(d, p, LAYOUT_FOR_LOAD);
    d->out->goal = d->forecast.goal;
    if (d->out->goal) return decide(d, LAYOUT_SET_GOAL, LAYOUT_FOR_LOAD) && begin_trial(d);
    if (!least_busy_node(d, g->voters) || !split_peak(d, p, LAYOUT_FOR_LOAD)) return false;
    d->state->relieve_slot = d->out->slot;
    return begin_trial(d);
}

/* Placement balances leaders by their number. It would leave both halves of a hot group on the
 * overloaded node. */
static bool separate_halves(struct decider *d)
{
    const struct layout_group *g =
        d->state->relieve_slot ? group_at(d, d->state->relieve_slot) : NULL;
    if (g && !g->leader) return false;
    d->state->relieve_slot = 0;
    if (!g || g == d->in->group || g->held || g->leader != g[-1].leader) return false;
    d->out->group = g->id;
    d->out->node = least_busy_node(d, node_set_minus(g->voters, node_set_of(g->leader)));
    return d->out->node && decide(d, LAYOUT_TRANSFER, LAYOUT_FOR_LOAD);
}

/* All data must fit well into one group, or a merged group could be split again for its size. */
static bool merge_to(struct decider *d, uint32_t goal, uint64_t since, uint8_t reason)
{
    if (!has_lasted(d, since, MERGE_PERIODS) || !may_turn(d, true) || !d->all_healthy ||
        d->any_moving || d->any_held || data_bytes(d) >= d->limits.split_bytes / 2)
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

/* Cuts the group so that both sides can be divided into parts of the goal's width. */
static void split_widest(struct decider *d)
{
    const struct layout_group *g = d->in->group;
    for (uint32_t i = 1; i < d->in->group_count; i++)
        if (width(&d->in->group[i]) > width(g)) g = &d->in->group[i];
    uint32_t parts = (width(g) * d->layout->goal + SLOT_COUNT / 2) / SLOT_COUNT;
    if (parts < 2) parts = 2;
    split_step(d, g, (uint16_t)(g->slot_lo + width(g) * (parts / 2) / parts));
}

/* Returns the width of a group and the next. A pair that would lie in two of the goal's equal parts
 * counts as wider than any other, so that merges undo the splits of split_widest. */
static uint32_t pair_width(const struct decider *d, const struct layout_group *g)
{
    uint32_t left = (g[0].slot_lo + width(g) / 2) * d->layout->goal / SLOT_COUNT;
    uint32_t right = (g[1].slot_lo + width(g + 1) / 2) * d->layout->goal / SLOT_COUNT;
    return width(g) + width(g + 1) + (left == right ? 0 : SLOT_COUNT);
}

/* Returns the left one of the two groups to merge next, or NULL if no pair fits on its nodes. That
 * is the narrowest pair that is not too large, or else the smallest pair. A held group is absorbed
 * only for an operator's goal. */
static const struct layout_group *choose_pair(const struct decider *d)
{
    const struct layout_group *best = NULL, *end = d->in->group + d->in->group_count;
    uint64_t all_bytes = 0, best_bytes = 0;
    for (const struct layout_group *g = d->in->group; g < end; g++) all_bytes += g->disk_bytes;
    uint64_t limit = 2 * all_bytes / d->layout->goal + d->limits.group_bytes_min;
    for (const struct layout_group *g = d->in->group + 1; g + 1 < end; g++) {
        uint64_t bytes = g[0].disk_bytes + g[1].disk_bytes;
        if (bytes <= limit) bytes = 0;
        bool is_better = !best || bytes < best_bytes ||
                         (bytes == best_bytes && pair_width(d, g) < pair_width(d, best));
        if (!is_better || g[1].lacks_room) continue;
        if (g[1].held && d->layout->automatic) continue;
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
    if (is_retry && !has_lasted(d, d->state->merge_at, 1)) return;
    d->state->merge_absorbs = g[1].id;
    d->state->merge_at = d->in->now_ms;
    d->out->group = g->id;
    decide(d, LAYOUT_MERGE, LAYOUT_FOR_GOAL);
}

/* Moves are not held for a change that cannot advance. */
static void step_to_goal(struct decider *d)
{
    uint32_t goal = d->layout->goal;
    d->out->hold_moves = d->all_led && (d->groups <= goal || d->all_healthy);
    if (d->any_resizing) return;
    if (d->groups < goal)
        split_widest(d);
    else if (d->groups > goal)
        merge_step(d);
    else
        decide(d, LAYOUT_SET_GOAL, LAYOUT_FOR_GOAL);
}

static bool follow_traffic(struct decider *d)
{
    if (d->layout->trial.state == RING_TRIAL_RUNNING) return end_trial(d);
    return split_for_load(d) ||
           (merge_to(d, 1, d->state->spread_since, LAYOUT_FOR_COMMANDS) && begin_trial(d)) ||
           merge_to(d, groups_after_shrinking(d), d->state->surplus_since, LAYOUT_FOR_NODES);
}

struct layout_decision layout_decide(const struct layout_input *in, struct layout_state *state)
{
    struct layout_decision out = {.trial = in->settings->layout.trial};
    struct decider d = {.in = in, .state = state, .out = &out};
    survey(&d);
    bool automatic = d.layout->automatic;
    bool settled = !d.layout->goal && !d.any_resizing && !d.any_moving && d.all_healthy;
    observe_load(&d);
    track(&state->settled_since, settled && out.trial.state == RING_TRIAL_RUNNING, in->now_ms);
    track(&state->busy_since, automatic && load_calls_for_split(&d), in->now_ms);
    track(&state->spread_since, automatic && commands_call_for_merge(&d), in->now_ms);
    track(&state->surplus_since, automatic && nodes_call_for_merge(&d), in->now_ms);

    if (automatic && (split_for_lanes(&d) || stop_merging_for_space(&d))) return out;
    if (d.layout->goal)
        step_to_goal(&d);
    else if (automatic && !d.any_resizing)
        (void)(separate_halves(&d) || split_for_size(&d) || follow_traffic(&d));
    return out;
}
