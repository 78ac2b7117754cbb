#include "node/cluster/pauses.h"
#include "node/cluster/cluster.h"
#include "node/core/event_log.h"
#include "node/core/hosts.h"

#define BUSY_DIVISOR      4     /* an event loop with this share of a core is busy */
#define BUSY_BYTES_PER_MS 25000 /* this much traffic may fill a healthy link */
#define BUSY_LINK_LAG     (500 * MS)
#define STARVED_MIN       (20 * MS) /* a shorter wait for a core is ordinary scheduling */
#define SMOOTHING         16        /* heartbeats */
#define PAUSE_HALF_LIFE   (15000 * MS)
#define PAUSE_MS_MAX      1000

static void classify_lateness(struct node *n, uint64_t late_ns)
{
    struct pauses *p = &n->cluster.health.pauses;
    struct io_loop_stats loop;
    io_get_loop_stats(n->io, &loop);
    uint64_t passed_ns = n->config.timing.heartbeat_ms * MS + late_ns;
    uint64_t bytes = n->stats.peer_in + n->stats.peer_out;
    bool busy = loop.cpu_ns - p->cpu_ns >= passed_ns / BUSY_DIVISOR;
    bool starved = !busy && late_ns >= STARVED_MIN;
    uint64_t lag_ns = starved ? 0 : (busy ? HEARTBEAT_LATENESS_FACTOR : 1) * late_ns;
    if (bytes > p->bytes + passed_ns / MS * BUSY_BYTES_PER_MS) lag_ns += BUSY_LINK_LAG;
    p->late_us = (p->late_us * (SMOOTHING - 1) + late_ns / 1000) / SMOOTHING;
    p->load_lag_us = (p->load_lag_us * (SMOOTHING - 1) + lag_ns / 1000) / SMOOTHING;
    p->starved_us = p->starved_us * (SMOOTHING - 1) / SMOOTHING + (starved ? late_ns / 1000 : 0);
    p->cpu_ns = loop.cpu_ns;
    p->bytes = bytes;
}

/* A pause is a gap between heartbeats that comes close to the election timeout. A single one, such
 * as the migration of a virtual machine, predicts no other. */
static void note_gap(struct node *n, uint64_t gap_ms)
{
    struct pauses *p = &n->cluster.health.pauses;
    uint64_t pause_ms_min = n->config.timing.election_ms * 3 / 4;
    if (gap_ms >= pause_ms_min) {
        bool repeats = p->last_at && n->now < p->last_at + 2 * PAUSE_HALF_LIFE;
        if (gap_ms > PAUSE_MS_MAX) gap_ms = PAUSE_MS_MAX;
        if (repeats && gap_ms > p->pause_ms) p->pause_ms = (uint32_t)gap_ms;
        if (2 * gap_ms > p->pause_ms) p->halve_at = n->now + PAUSE_HALF_LIFE;
        p->last_at = n->now;
    } else if (p->pause_ms && n->now >= p->halve_at) {
        p->pause_ms = p->pause_ms / 2 < pause_ms_min ? 0 : p->pause_ms / 2;
        p->halve_at = n->now + PAUSE_HALF_LIFE;
    }
}

void pauses_on_heartbeat_timer(struct node *n, uint64_t late_ns)
{
    struct pauses *p = &n->cluster.health.pauses;
    if (!n->lifecycle.active || node_is_alone(n)) { /* the timer does not wake the event loop */
        p->sent_at = 0;
        return;
    }
    classify_lateness(n, p->sent_at ? late_ns : 0);
    if (!heartbeats_may_send(n)) return;
    if (p->sent_at) note_gap(n, (n->now - p->sent_at) / MS);
    p->sent_at = n->now;
}

/* Returns twice the mean pause of the hosts that pause, if they are a majority. */
static uint32_t needed_patience_ms(const struct node *n)
{
    uint64_t all = 0, pausing = 0, sum_ms = 0;
    NODE_FOR_EACH (n, i) {
        const struct peer *p = node_peer(n, i);
        if (i != n->identity.node &&
            !(p && p->report_at && node_row(n, i)->state != RING_NODE_DEAD))
            continue;
        uint64_t ms = !p             ? n->cluster.health.pauses.pause_ms
                      : p->out_ready ? p->report.pause_ms
                                     : 0;
        all += hosts_weight(n, i);
        if (ms) pausing += hosts_weight(n, i);
        sum_ms += ms * hosts_weight(n, i);
    }
    return 2 * pausing > all ? (uint32_t)(2 * sum_ms / pausing) : 0;
}

void pauses_check(struct node *n)
{
    struct pauses *p = &n->cluster.health.pauses;
    uint32_t before_ms = p->patience_ms;
    p->patience_ms = needed_patience_ms(n);
    if (p->patience_ms && !before_ms)
        node_log_event(n, LOG_LEVEL_WARN, "node",
                       "most nodes keep pausing, because they lack CPU time or their disks hang; "
                       "this node's election timeout is now %u ms; check the load of the hosts",
                       n->config.timing.election_ms + p->patience_ms);
    else if (before_ms && !p->patience_ms)
        node_log_event(n, LOG_LEVEL_INFO, "node", "this node's election timeout is %u ms again",
                       n->config.timing.election_ms);
}
