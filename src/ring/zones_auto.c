/* Chooses the zones of the leaders for `leader-zones auto` (zones.h).
 *
 * Leaders have no zone while all data zones are close to each other. Otherwise the zones are
 * ordered by their cost: the mean round trip from the clients' nodes to the zone, plus the round
 * trip from the zone to its nearest neighbour, for which a write waits. A zone that sends two
 * thirds of the commands has no cost.
 *
 * Three things keep the leaders from oscillating. Another zone must be much cheaper. It must stay
 * so for several periods without a break. And it must stay so for longer after a recent move. */
#include "ring/zones.h"

#define APART_US 5000 /* zones with a longer round trip are apart */
/* A busy event loop delays every heartbeat, so that a node next door can seem to be distant. */
#define APART_BUSY_US    50000
#define BUSY_PERCENT_MIN 50

#define FIRST_CHOICE_DIVISOR 6  /* zones must be apart for this fraction of a period */
#define MOVE_PERIODS         5  /* how long another zone must be better */
#define MOVE_AGAIN_PERIODS   20 /* the same after a recent move */
#define RECENT_PERIODS       60
#define COMMANDS_MIN         60 /* per minute; fewer do not show where the clients are */

#define JITTER_US      1000 /* a smaller difference does not decide the order of two zones */
#define UNKNOWN_RTT_US 1000000
#define COST_NO_LEADER UINT32_MAX /* of a zone that has no node that could lead */

struct zone_facts {
    uint64_t commands;         /* per minute */
    uint32_t cost_us, leaders; /* `leaders` counts the nodes that could lead */
    bool has_data, busy;
};

struct chooser {
    const struct layout_input *in;
    const struct zone_table *t;
    struct zone_facts zone[NODE_POSITIONS];
    uint64_t commands, period_ms;
    bool apart, close; /* two data zones are apart; all are known to be close */
};

static void survey_load(struct chooser *c, uint32_t z)
{
    struct zone_facts *f = &c->zone[z];
    f->has_data = node_set_overlaps(c->t->zone[z].nodes, c->t->data);
    NODE_SET_FOR_EACH (position, &c->t->zone[z].nodes) {
        const struct layout_node *n = &c->in->node[position];
        if (!n->reported) continue;
        f->commands += n->report.per_minute[LAYOUT_KEYED];
        f->leaders += n->state == RING_NODE_SERVING && !n->witness;
        f->busy |= n->report.busy_ppm >= BUSY_PERCENT_MIN * LAYOUT_PPM_PER_PERCENT;
    }
    c->commands += f->commands;
}

static void survey_distance(struct chooser *c, uint32_t a, uint32_t b, uint32_t rtt_us)
{
    if (!c->zone[a].has_data || !c->zone[b].has_data) return;
    bool busy = (c->zone[a].busy || c->zone[b].busy);
    c->apart |= rtt_us > (busy ? APART_BUSY_US : APART_US);
    c->close &= rtt_us && rtt_us <= APART_US;
}

/* Without commands, every data node counts as having as many clients as the others. */
static void survey_cost(struct chooser *c, uint32_t z)
{
    struct zone_facts *f = &c->zone[z];
    bool idle = c->commands < COMMANDS_MIN;
    uint64_t sum_us = 0, weights = 0;
    uint32_t nearest_us = UNKNOWN_RTT_US;
    for (uint32_t other = 0; other < c->t->count; other++) {
        uint64_t weight =
            idle ? c->zone[other].leaders : c->zone[other].commands * 1000 / c->commands;
        weights += weight;
        if (other == z) continue;
        uint32_t rtt_us = zone_rtt_us(c->in, &c->t->zone[z], &c->t->zone[other]);
        survey_distance(c, z, other, rtt_us);
        if (!rtt_us) rtt_us = UNKNOWN_RTT_US;
        if (rtt_us < nearest_us) nearest_us = rtt_us;
        sum_us += weight * rtt_us;
    }
    if (!f->leaders)
        f->cost_us = COST_NO_LEADER;
    else if (idle || 3 * f->commands < 2 * c->commands)
        f->cost_us = (uint32_t)(sum_us / weights) + nearest_us;
}

/* Records since when a condition holds. Returns true if it has held for `ms`. */
static bool lasts(const struct chooser *c, uint64_t *since, bool holds, uint64_t ms)
{
    if (!holds)
        *since = 0;
    else if (!*since)
        *since = c->in->now_ms;
    return holds && c->in->now_ms - *since >= ms;
}

/* The stored time may lie in the future if a clock was wrong. */
static uint64_t move_after_ms(const struct chooser *c)
{
    int64_t moved_ms = c->in->settings->zones.moved_ms, age_ms = c->in->wall_ms - moved_ms;
    bool recent =
        moved_ms && (uint64_t)(age_ms < 0 ? -age_ms : age_ms) < RECENT_PERIODS * c->period_ms;
    return (recent ? MOVE_AGAIN_PERIODS : MOVE_PERIODS) * c->period_ms;
}

/* Returns true if no clients are known to have shaped the choice. It may then rest on a moment at
 * which a near node was missing, and would otherwise never be corrected. */
static bool is_provisional(const struct chooser *c, const struct zone_choice_state *state)
{
    return !state->had_clients && !c->in->settings->zones.moved_ms;
}

/* Returns the cheapest zone, if it has been better than the leaders' zone for long enough, or -1.
 * A move to the second best would make the leaders wait longer for the best. */
static int better_zone(const struct chooser *c, struct zone_choice_state *state)
{
    const struct zone *now = zone_find(c->t, bytes_str(c->in->settings->zones.leaders[0]));
    uint64_t now_us = now ? c->zone[now - c->t->zone].cost_us : COST_NO_LEADER;
    bool may_move =
        c->commands >= COMMANDS_MIN || now_us == COST_NO_LEADER || is_provisional(c, state);
    int best = -1;
    uint64_t least_us = COST_NO_LEADER;
    for (uint32_t z = 0; z < c->t->count; z++) {
        uint64_t us = c->zone[z].cost_us;
        uint64_t *since = &state->better_since[node_set_next(&c->t->zone[z].nodes, 0)];
        bool better = may_move && 4 * us <= 3 * now_us && us + APART_US < now_us;
        if (lasts(c, since, better, move_after_ms(c)) && (best < 0 || us < c->zone[best].cost_us))
            best = (int)z;
        if (us < least_us) least_us = us;
    }
    return best >= 0 && c->zone[best].cost_us <= least_us + JITTER_US ? best : -1;
}

/* Appends the data zones that `out` does not have yet, the cheapest first. */
static void order_zones(const struct chooser *c, struct zone_choice *out)
{
    struct node_set taken = out->count ? out->zone[0]->nodes : (struct node_set){0};
    while (out->count < RING_LEADER_ZONES_MAX) {
        int best = -1;
        for (uint32_t z = 0; z < c->t->count; z++)
            if (c->zone[z].has_data && !node_set_overlaps(taken, c->t->zone[z].nodes) &&
                (best < 0 || c->zone[z].cost_us + (uint64_t)JITTER_US < c->zone[best].cost_us))
                best = (int)z;
        if (best < 0) return;
        out->zone[out->count++] = &c->t->zone[best];
        taken = node_set_union(taken, c->t->zone[best].nodes);
    }
}

static bool choose(const struct chooser *c, struct zone_choice_state *state,
                   struct zone_choice *out)
{
    bool has_zone = c->in->settings->zones.leaders[0][0];
    bool first =
        lasts(c, &state->apart_since, !has_zone && c->apart, c->period_ms / FIRST_CHOICE_DIVISOR);
    if (lasts(c, &state->close_since, has_zone && c->close, MOVE_PERIODS * c->period_ms))
        return true;
    int better = has_zone ? better_zone(c, state) : -1;
    if (better >= 0) *out = (struct zone_choice){true, 1, {&c->t->zone[better]}};
    if (first || better >= 0) order_zones(c, out);
    return out->count > 0;
}

bool zone_choose_leaders(const struct layout_input *in, const struct zone_table *t,
                         struct zone_choice_state *state, struct zone_choice *out)
{
    struct chooser c = {.in = in,
                        .t = t,
                        .period_ms = layout_limits(&in->settings->layout).period_ms,
                        .close = true};
    *out = (struct zone_choice){0};
    for (uint32_t z = 0; z < t->count; z++) survey_load(&c, z);
    for (uint32_t z = 0; z < t->count; z++) survey_cost(&c, z);
    state->had_clients |= c.commands >= COMMANDS_MIN;
    bool listed = in->settings->zones.listed, changes = !listed && choose(&c, state, out);
    if (listed || changes) *state = (struct zone_choice_state){.had_clients = state->had_clients};
    return changes;
}
