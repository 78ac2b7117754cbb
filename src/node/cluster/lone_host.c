#include "node/cluster/lone_host.h"
#include "node/cluster/cluster.h"
#include "node/core/hosts.h"

#define LISTEN_LOCAL_MS 700 /* On loopback a dial fails at once, and is repeated within 0.5 s. */
#define LANE_OPENS_NS   (10'000 * MS) /* the longest wait for lane 0 to connect */
#define STEP            (50 * MS)

void lone_host_start(struct node *n)
{
    const struct node_config *c = &n->config;
    bool is_local = io_is_loopback(c->bind.peer ? c->bind.peer : n->advertised.peer);
    uint32_t wait_ms = is_local ? LISTEN_LOCAL_MS : SEEDS_LISTEN_MS;
    if (c->seeds.wait_ms) wait_ms = c->seeds.wait_ms;
    if (hosts_is_alone(n)) n->cluster.lone_host.wait_ns = wait_ms * MS;
}

/* A lane 0 that is connected but sends no heartbeats refuses to serve, so the wait has no end. */
static uint64_t wait_for_lane_zero(const struct node *n)
{
    uint64_t wait_ns = 0;
    if (!n->config.lanes.self.index) return 0;
    NODE_FOR_EACH (n, id) {
        const struct peer *p = node_peer(n, id);
        if (!p || !hosts_is_own(n, id) || node_row(n, id)->lane.index) continue;
        if (p->heartbeat_sent_at) return 0;
        wait_ns = u64_max(wait_ns, p->out_ready ? UINT64_MAX / 2 : LANE_OPENS_NS);
    }
    return wait_ns;
}

/* A peer that has dialled sends its map only if it has admitted this node. A host that this one
 * finds in its own log, or lets join meanwhile, is no sign of a disk that was set back. */
static uint64_t wait_for_peers(struct node *n)
{
    bool is_in_doubt = n->cluster.lone_host.has_met_stranger && !hosts_is_alone(n);
    bool is_dialled = n->cluster.handshake.count || (is_in_doubt && !ring_is_confirmed(n));
    return u64_max(is_dialled ? PEER_HANDSHAKE_NS : 0, wait_for_lane_zero(n));
}

/* A stalled process does not listen, so a long gap between two calls counts as a short one. */
bool lone_host_waits(struct node *n)
{
    struct lone_host *h = &n->cluster.lone_host;
    if (!h->wait_ns) return false;
    if (h->looked_at) h->listened_ns += u64_min(n->now - h->looked_at, 2 * STEP);
    h->looked_at = n->now;
    uint64_t needed_ns = h->wait_ns + wait_for_peers(n);
    if (h->listened_ns >= needed_ns) return h->wait_ns = 0, false;
    node_schedule_tick(n, n->now + u64_min(STEP, needed_ns - h->listened_ns));
    return true;
}
