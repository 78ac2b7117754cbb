/* A leader that stays alive, but whose frames are late or whose process keeps pausing. The fault
 * replaces a lasting outage (outage.c), so it outlasts the bound of the progress check. In a small
 * cluster within one data centre, the run also fails if the node is not put on probation. */
#include "node/core/core.h"
#include "sim/checkers/majority.h"
#include "sim/faults/nemesis.h"

#define STEP             (100 * MILLISECOND)
#define UNNOTICED_MAX    (7 * SECOND)
#define FAULT_LAG_US     50000 /* the mean lag that the mildest fault causes */
#define NEIGHBOURS_MAX   6     /* up to this many peers always exchange frequent heartbeats */
#define HEARTBEAT_MS_MAX 50    /* slower heartbeats take longer to show the fault */

/* Returns true if the other nodes are healthy, and can compare the sick one with each other. */
static bool must_be_noticed(struct sim *s, const struct member *sick)
{
    struct node_set others = {0};
    if (s->regions || s->link_ns >= MILLISECOND || s->knobs.timing.heartbeat_ms > HEARTBEAT_MS_MAX)
        return false;
    for (const struct member *m = s->member; m < s->member + s->nodes; m++) {
        if (m->state == MEMBER_IDLE || !m->id) continue;
        if (m->state != MEMBER_UP || m->config.lanes.self.host ||
            m->node->cluster.health.pauses.patience_ms || !node_is_member(m->node, m->id))
            return false;
        if (m == sick) continue;
        const struct peer *p = node_peer(m->node, sick->id);
        if (!p || !p->out_ready || m->node->now < p->health.pardoned_until ||
            world_link(s->w, m->host, sick->host)->blocked ||
            world_link(s->w, sick->host, m->host)->blocked)
            return false;
        node_set_add(&others, m->host);
    }
    return node_set_count(others) >= 2 && node_set_count(others) <= NEIGHBOURS_MAX &&
           majority_is_connected(s, others);
}

/* A node must not get a probation for lag that its load explains, because the load would follow the
 * leaderships. The fault cannot be distinguished from such lag while the load lasts. */
static bool is_hidden_by_load(const struct sim *s, const struct member *sick)
{
    for (const struct member *m = s->member; m < s->member + s->nodes; m++) {
        const struct peer *p = m->state == MEMBER_UP ? node_peer(m->node, sick->id) : NULL;
        if (p && m->node->cluster.health.pauses.load_lag_us + p->report.load_lag_us >= FAULT_LAG_US)
            return true;
    }
    return false;
}

static void check_probation(struct nemesis *n, const struct member *m)
{
    struct sim *s = n->s;
    bool up = m->state == MEMBER_UP, noticed = up && m->node->cluster.health.probation.cause;
    if (noticed && n->outage.unnoticed_ns) SIM_COUNT(s, sick_leader_noticed);
    bool waits = up && !noticed && must_be_noticed(s, m);
    if (waits && is_hidden_by_load(s, m)) return;
    n->outage.unnoticed_ns = waits ? n->outage.unnoticed_ns + STEP : 0;
    if (n->outage.unnoticed_ns > UNNOTICED_MAX)
        sim_fail(s, SIM_LIVENESS, "node %u has been sick for %u ms, but is not on probation",
                 m->host + 1, (unsigned)(n->outage.unnoticed_ns / MILLISECOND));
}

static void delay_frames(struct sim *s, uint32_t host, uint32_t ppm)
{
    for (uint32_t i = 0; i < s->nodes; i++) {
        if (i == host) continue;
        struct world_link *out = world_link(s->w, host, i), *in = world_link(s->w, i, host);
        out->delay_ppm = in->delay_ppm = ppm;
        out->delay_ns = in->delay_ns = 2 * STEP;
    }
}

/* a: the host; b: the share of late frames in ppm, or 0 for pauses. The fault is renewed in each
 * step, because an earlier fault resets the links when it ends. */
static void step(struct task *t)
{
    struct nemesis *n = t->n;
    struct sim *s = n->s;
    bool lasts = n->outage.active && !s->faults_ended;
    if (t->b) delay_frames(s, t->a, lasts ? t->b : 0);
    if (!lasts) return;
    if (!t->b && s->member[t->a].state == MEMBER_UP) world_pause(s->w, t->a, draw_ms(n, 75, 95));
    check_probation(n, &s->member[t->a]);
    nemesis_after(n, STEP, step, t->a, t->b, 0);
}

bool sick_leader_begin(struct nemesis *n)
{
    const struct member *m = nemesis_leader(n);
    if (!m) return false;
    bool pauses = n->s->options.mode != SIM_NETWORK && draw(n, 0, 1);
    SIM_COUNT(n->s, sick_leader);
    world_log(n->s->w, m->host, "fault: lasting %s", pauses ? "pauses" : "delays of frames");
    nemesis_after(n, STEP, step, m->host, pauses ? 0 : (uint32_t)draw(n, 250000, 600000), 0);
    return true;
}
