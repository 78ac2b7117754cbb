/* Predicts from the nodes' reports whether more or fewer groups would relieve the busiest node
 * (layout.h).
 *
 * The model is coarse. The nodes that may lead share their measured CPU time evenly, and only the
 * commands that involve several slots change their cost. layout.c therefore measures the result of
 * each change that it makes on this advice. */
#include "ring/layout.h"

#define PREDICTED_PERCENT_MAX 80 /* of the busiest node's present CPU time, for a split */
#define MERGE_SPREAD_MIN      25 /* percent of multi-slot commands above which groups are merged */
#define BLAMED_SPREAD_MIN     5  /* a smaller percentage is not named as the obstacle */
#define HOT_PERCENT_MIN       50 /* a hot group has more than this share of its leader's commands */
#define SAME_TRAFFIC_PERCENT  15 /* shares that differ by less describe the same traffic */
#define PARTICIPANTS_MAX      8  /* the groups of a typical pipeline or multi-key command */

uint32_t layout_groups_to_spread(uint32_t groups, uint32_t nodes)
{
    uint32_t goal = groups;
    while (goal < nodes || 8 * nodes * ((goal + nodes - 1) / nodes) > 9 * goal) goal += groups;
    return goal;
}

static uint8_t percent_of(uint64_t part, uint64_t all)
{
    return part < all ? (uint8_t)(part * 100 / all) : part ? 100 : 0;
}

/* Sums the reports into `f`. Returns the mean busy_ppm of the nodes that may lead. */
static uint64_t add_reports(const struct layout_input *in, struct layout_forecast *f)
{
    uint64_t count[LAYOUT_COUNTERS] = {0}, spread = 0, entry = 0, busy_ppm = 0;
    uint8_t preference = 0;
    for (uint16_t i = 1; i <= NODE_POSITIONS; i++) {
        const struct layout_node *n = &in->node[i];
        if (!n->reported) continue;
        for (int k = 0; k < LAYOUT_COUNTERS; k++) count[k] += n->report.per_minute[k];
        if (n->report.per_minute[LAYOUT_KEYED] > entry) entry = n->report.per_minute[LAYOUT_KEYED];
        if (!layout_node_is_serving(n)) continue;
        if (n->report.busy_ppm > f->busy_ppm) f->busy_ppm = n->report.busy_ppm, f->busiest = i;
        if (n->leader_preference < preference) continue;
        if (n->leader_preference > preference) busy_ppm = f->traffic.nodes = 0;
        preference = n->leader_preference;
        busy_ppm += n->report.busy_ppm;
        f->traffic.nodes++;
    }
    f->main_spread = LAYOUT_MULTI_KEY;
    for (int k = LAYOUT_MULTI_KEY; k < LAYOUT_COUNTERS; k++) {
        spread += count[k];
        if (count[k] > count[f->main_spread]) f->main_spread = (uint8_t)k;
    }
    f->keyed_per_minute = count[LAYOUT_KEYED];
    f->traffic.spread_percent = percent_of(spread, count[LAYOUT_KEYED]);
    f->traffic.write_percent = percent_of(count[LAYOUT_WRITES], count[LAYOUT_KEYED]);
    f->traffic.entry_percent = percent_of(entry, count[LAYOUT_KEYED]);
    return f->traffic.nodes ? busy_ppm / f->traffic.nodes : 0;
}

/* Returns the CPU time of all nodes with this many groups, in percent of that with one. A two-phase
 * commit costs about two plain commits for each participant. */
static uint64_t work_percent(const struct ring_traffic *t, uint32_t groups)
{
    uint64_t participants = groups < PARTICIPANTS_MAX ? groups : PARTICIPANTS_MAX;
    if (groups == 1) return 100;
    return 100 + t->spread_percent * (2 * participants - 1);
}

static bool is_close(int a, int b)
{
    return a - b < SAME_TRAFFIC_PERCENT && b - a < SAME_TRAFFIC_PERCENT;
}

static bool has_failed(const struct ring_trial *trial, const struct ring_traffic *now)
{
    const struct ring_traffic *then = &trial->traffic;
    return trial->state == RING_TRIAL_FAILED && then->nodes == now->nodes &&
           is_close(then->spread_percent, now->spread_percent) &&
           is_close(then->write_percent, now->write_percent) &&
           is_close(then->entry_percent, now->entry_percent);
}

static enum layout_verdict check_split(const struct layout_input *in,
                                       const struct layout_forecast *f)
{
    const struct ring_layout *layout = &in->settings->layout;
    const struct layout_peak *hottest = &in->node[f->busiest].report.hottest;
    bool is_hot = hottest->amount > HOT_PERCENT_MIN;
    if (f->busy_ppm <= layout_limits(layout).busy_percent * LAYOUT_PPM_PER_PERCENT)
        return LAYOUT_NOT_NEEDED;
    if (is_hot && !layout_peak_is_divisible(hottest)) return LAYOUT_HOT_SLOT;
    if (f->predicted_percent > PREDICTED_PERCENT_MAX)
        return f->traffic.spread_percent < BLAMED_SPREAD_MIN ? LAYOUT_NO_IDLE_NODE : LAYOUT_SPREAD;
    if (!hottest->amount) return LAYOUT_BUSY_WITH_CLIENTS;
    if (!f->goal && !is_hot) return LAYOUT_NOT_NEEDED; /* placement moves leaders instead */
    return has_failed(&layout->trial, &f->traffic) ? LAYOUT_DID_HARM : LAYOUT_SPLIT_PAYS;
}

struct layout_forecast layout_forecast(const struct layout_input *in)
{
    struct layout_forecast f = {0};
    uint64_t mean_ppm = add_reports(in, &f);
    uint32_t groups = layout_data_groups(in);
    if (f.keyed_per_minute < LAYOUT_COMMANDS_MIN || !f.traffic.nodes || !groups) return f;
    uint32_t goal = layout_groups_to_spread(groups, f.traffic.nodes);
    uint64_t now = work_percent(&f.traffic, groups);
    uint64_t then = work_percent(&f.traffic, goal > groups ? goal : groups + 1);
    f.goal = goal > groups ? goal : 0;
    f.predicted_percent = (uint32_t)(100 * mean_ppm * then / now / (f.busy_ppm + 1));
    f.verdict = (uint8_t)check_split(in, &f);
    /* The leader of a single group does about half of all work. */
    f.merge_pays = groups > 1 && f.traffic.spread_percent > MERGE_SPREAD_MIN &&
                   mean_ppm * f.traffic.nodes * 100 / now / 2 <= f.busy_ppm &&
                   !has_failed(&in->settings->layout.trial, &f.traffic);
    return f;
}

const char *layout_obstacle_name(const struct layout_forecast *f)
{
    static const char *const spreads[] = {[LAYOUT_MULTI_KEY] = "multi-key",
                                          [LAYOUT_PIPELINED] = "pipelines",
                                          [LAYOUT_SCRIPTED] = "scripts",
                                          [LAYOUT_BLOCKING] = "blocking"};
    switch (f->verdict) {
    case LAYOUT_BUSY_WITH_CLIENTS: return "connections";
    case LAYOUT_HOT_SLOT: return "hot-slot";
    case LAYOUT_NO_IDLE_NODE: return "nodes";
    case LAYOUT_SPREAD: return spreads[f->main_spread];
    case LAYOUT_DID_HARM: return "reverted";
    default: return "";
    }
}
