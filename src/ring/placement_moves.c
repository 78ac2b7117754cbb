/* Selects the replica moves to start now from a placement plan, most urgent first. */
#include "ring/placement_impl.h"
#include "ring/zones.h"

#include <string.h>

/* Urgency ranks, lowest first. Ranks 0 to SPARE_MAX are for groups with a dead or missing voter;
 * the rank is the number of further voters that the group can lose and still have a majority. */
#define SPARE_MAX 3u
enum { RANK_DRAINING = SPARE_MAX + 1, RANK_MISPLACED, RANK_REST, RANKS, RANK_NONE = RANKS };

struct moves {
    const struct placement_input *in;
    struct placement_limits limits;
    uint16_t *busy; /* by host_index: the number of moves that the host sends or receives */
    struct placement_move *out;
    size_t count, running;
};

static size_t node_index(const struct placement_input *in, uint16_t id)
{
    size_t low = 0, high = in->node_count;
    while (low < high) {
        size_t middle = (low + high) / 2;
        if (in->nodes[middle].id < id)
            low = middle + 1;
        else
            high = middle;
    }
    return low < in->node_count && in->nodes[low].id == id ? low : in->node_count;
}

static enum placement_role role_of(const struct placement_input *in, uint16_t id)
{
    size_t i = node_index(in, id);
    return i == in->node_count ? PLACEMENT_DEAD : (enum placement_role)in->nodes[i].role;
}

static bool is_up(const struct placement_input *in, uint16_t id)
{
    enum placement_role role = role_of(in, id);
    return role == PLACEMENT_ACTIVE || role == PLACEMENT_DRAINING;
}

static bool has(const uint16_t *node, size_t count, uint16_t id)
{
    for (size_t i = 0; i < count; i++)
        if (node[i] == id) return true;
    return false;
}

/* Returns the zone_margin of the group's voters after the move. */
static int margin_after(const struct placement_input *in, const struct placement_group *g,
                        const struct placement_move *move)
{
    uint16_t node[PLACEMENT_REPLICAS_MAX + 2] = {move->add, move->add_too};
    uint16_t zone[PLACEMENT_REPLICAS_MAX + 2];
    int voters = 0, most = 0;
    memcpy(node + 2, g->node, g->count * sizeof *node);
    for (size_t i = 0, known = 0; i < g->count + 2u; i++) {
        if (!node[i] || node[i] == move->drop || node[i] == move->drop_too) continue;
        voters++;
        size_t at = node_index(in, node[i]);
        if (at == in->node_count) continue;
        int inside = 1;
        for (size_t j = 0; j < known; j++) inside += zone[j] == in->nodes[at].zone;
        zone[known++] = in->nodes[at].zone;
        if (inside > most) most = inside;
    }
    return voters - 2 * most;
}

static bool share_host(const struct placement_input *in, uint16_t a, uint16_t b)
{
    size_t i = node_index(in, a), j = node_index(in, b);
    return i < in->node_count && j < in->node_count && in->nodes[i].host &&
           in->nodes[i].host == in->nodes[j].host;
}

/* Returns true if the move adds a voter to a host that keeps another one (R1). */
static bool crowds_host(const struct placement_input *in, const struct placement_group *g,
                        const struct placement_move *move)
{
    for (size_t i = 0; i < g->count; i++)
        if (g->node[i] != move->drop &&
            (share_host(in, g->node[i], move->add) || share_host(in, g->node[i], move->add_too)))
            return true;
    return false;
}

/* Returns true if the group has too many voters, or too many in one zone. The plan's other moves
 * assume a certain repair of it. If they ran first, the next plan could choose another repair and
 * undo them, again and again. */
static bool is_misplaced(const struct placement_input *in, const struct placement_group *g)
{
    return g->count > in->options.replicas ||
           (in->options.survive_zone && margin_after(in, g, &(struct placement_move){0}) <= 0);
}

int plan_spare_voters(const struct placement_input *in, const struct placement_group *g)
{
    int up = 0;
    for (size_t i = 0; i < g->count; i++) up += is_up(in, g->node[i]);
    return up - (g->count / 2 + 1);
}

static unsigned rank_of(const struct placement_input *in, const struct placement_group *g,
                        const struct placement_target *t)
{
    bool danger = g->count < t->count, draining = false;
    if (!t->changed || !g->count) return RANK_NONE;
    for (size_t i = 0; i < g->count; i++) {
        if (has(t->node, t->count, g->node[i])) continue;
        danger |= role_of(in, g->node[i]) == PLACEMENT_DEAD;
        draining |= role_of(in, g->node[i]) == PLACEMENT_DRAINING;
    }
    int spare = plan_spare_voters(in, g);
    if (spare < 0) return RANK_NONE;
    if (danger) return (unsigned)spare < SPARE_MAX ? (unsigned)spare : SPARE_MAX;
    if (draining) return RANK_DRAINING;
    return is_misplaced(in, g) ? RANK_MISPLACED : RANK_REST;
}

/* Returns the node to copy from: the leader if it is up, otherwise the first voter that is up. */
static uint16_t source_of(const struct placement_input *in, const struct placement_group *g)
{
    if (has(g->node, g->count, g->leader) && is_up(in, g->leader)) return g->leader;
    for (size_t i = 0; i < g->count; i++)
        if (is_up(in, g->node[i])) return g->node[i];
    return 0;
}

/* Returns the index of the first node on this node's host, or node_count if it is unknown. */
static size_t host_index(const struct placement_input *in, uint16_t id)
{
    size_t i = node_index(in, id), first = 0;
    if (i == in->node_count || !in->nodes[i].host) return i;
    while (in->nodes[first].host != in->nodes[i].host) first++;
    return first;
}

static bool below_limit(const struct moves *m, uint16_t id)
{
    size_t i = host_index(m->in, id);
    return i < m->in->node_count && m->busy[i] < m->limits.per_node;
}

/* A move within a host counts once. */
static void occupy(struct moves *m, const struct placement_move *move)
{
    size_t host[] = {host_index(m->in, move->source), host_index(m->in, move->add),
                     host_index(m->in, move->add_too)};
    for (size_t i = 0; i < 3 && move->add; i++)
        if (host[i] < m->in->node_count && (i == 0 || host[i] != host[0])) m->busy[host[i]]++;
}

/* Rates the removal of a voter: dead is best, then down or empty, then draining, then active. Among
 * equals the leader comes last. */
static int drop_value(const struct placement_input *in, const struct placement_group *g,
                      uint16_t id)
{
    static const uint8_t order[] = {[PLACEMENT_DEAD] = 8,
                                    [PLACEMENT_DOWN] = 6,
                                    [PLACEMENT_DRAINING] = 4,
                                    [PLACEMENT_ACTIVE] = 2};
    enum placement_role role = plan_voter_is_empty(g, id) ? PLACEMENT_DOWN : role_of(in, id);
    return id ? order[role] + (id != g->leader) : 0;
}

/* The search for one group's next move. */
struct search {
    const struct placement_input *in;
    const struct placement_group *g;
    const struct placement_limits *limits;
    uint16_t add[PLACEMENT_REPLICAS_MAX], drop[PLACEMENT_REPLICAS_MAX]; /* the candidates */
    unsigned add_count, drop_count;
    struct placement_move best;
    int best_value; /* 0: no move has been found */
};

static void consider(struct search *s, struct placement_move move)
{
    int value = 1 + drop_value(s->in, s->g, move.drop) + drop_value(s->in, s->g, move.drop_too);
    if (s->in->options.survive_zone) {
        int after = margin_after(s->in, s->g, &move);
        if (!zone_margin_permits(margin_after(s->in, s->g, &(struct placement_move){0}), after))
            return;
        if (after > 0) value += 32; /* more than any two removals */
    }
    move.group = s->g->id;
    if (value <= s->best_value || crowds_host(s->in, s->g, &move)) return;
    if (s->limits->permits && !s->limits->permits(s->limits->ctx, &move)) return;
    s->best = move, s->best_value = value;
}

static void consider_growing(struct search *s, unsigned lack)
{
    for (unsigned i = 0; i < s->add_count; i++)
        consider(s, (struct placement_move){.add = s->add[i]});
    if (s->best_value || lack < 2) return;
    for (unsigned i = 0; i < s->add_count; i++)
        for (unsigned j = 0; j < i; j++)
            consider(s, (struct placement_move){.add = s->add[j], .add_too = s->add[i]});
}

static void consider_replacing(struct search *s)
{
    for (unsigned i = 0; i < s->add_count; i++)
        for (unsigned j = 0; j < s->drop_count; j++)
            consider(s, (struct placement_move){.add = s->add[i], .drop = s->drop[j]});
}

static void consider_shrinking(struct search *s)
{
    for (unsigned i = 0; i < s->drop_count; i++)
        consider(s, (struct placement_move){.drop = s->drop[i]});
    if (s->best_value || s->g->count < s->in->options.replicas + 2) return;
    for (unsigned i = 0; i < s->drop_count; i++)
        for (unsigned j = 0; j < i; j++)
            consider(s, (struct placement_move){.drop = s->drop[j], .drop_too = s->drop[i]});
}

/* Starts no move if the per-host limits or the zones allow none now. */
static void start_move(struct moves *m, const struct placement_group *g,
                       const struct placement_target *t)
{
    struct search s = {.in = m->in, .g = g, .limits = &m->limits};
    unsigned missing = 0;
    for (size_t i = 0; i < t->count; i++) {
        if (has(g->node, g->count, t->node[i])) continue;
        missing++;
        if (below_limit(m, t->node[i])) s.add[s.add_count++] = t->node[i];
    }
    for (size_t i = 0; i < g->count; i++)
        if (!has(t->node, t->count, g->node[i])) s.drop[s.drop_count++] = g->node[i];
    if (g->count < t->count) consider_growing(&s, t->count - g->count);
    if (!s.best_value) consider_replacing(&s);
    if (!missing) consider_shrinking(&s);
    if (!s.best_value) return;
    if (s.best.add) {
        s.best.source = source_of(m->in, g);
        if (!below_limit(m, s.best.source)) return;
        occupy(m, &s.best);
    }
    m->out[m->count++] = s.best;
}

static bool is_running(const struct placement_move *running, size_t count, uint32_t group)
{
    for (size_t i = 0; i < count; i++)
        if (running[i].group == group) return true;
    return false;
}

size_t placement_first_moves(const struct placement_input *in,
                             const struct placement_target *targets,
                             const struct placement_move *running, size_t running_count,
                             struct placement_limits limits, void *scratch,
                             struct placement_move *moves)
{
    struct moves m = {.in = in, .limits = limits, .busy = scratch, .out = moves};
    memset(m.busy, 0, in->node_count * sizeof *m.busy);
    for (size_t i = 0; i < running_count; i++) occupy(&m, &running[i]);
    size_t first = 0;
    while (first < in->group_count && in->groups[first].id < limits.first_group) first++;
    for (unsigned rank = 0; rank < RANKS; rank++)
        for (size_t i = 0; i < in->group_count; i++) {
            size_t g = rank == RANK_REST ? (first + i) % in->group_count : i;
            if (running_count + m.count >= limits.total) return m.count;
            if (!targets[g].changed || rank_of(in, &in->groups[g], &targets[g]) != rank) continue;
            if (!is_running(running, running_count, in->groups[g].id))
                start_move(&m, &in->groups[g], &targets[g]);
        }
    return m.count;
}
