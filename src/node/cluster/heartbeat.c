/* Sends and receives heartbeats, and chooses their rate for each peer.
 *
 * A node needs frequent heartbeats only from its neighbours, with which it shares a group, and from
 * the peers that it waits for (peer_need_heartbeats). In a large cluster it *relaxes* towards all
 * others: it marks its heartbeats as relaxed, and allows the peer one more STATE interval before it
 * counts as unreachable. If both nodes are relaxed, heartbeats travel only with the STATE frames.
 *
 * A node's timeout depends only on its own need, which each of its heartbeats repeats. Two nodes
 * therefore never have to agree on who is a neighbour. The rate cannot affect safety, because a
 * lease lasts from the heartbeat that granted it. */
#include "node/cluster/cluster.h"
#include "node/cluster/pauses.h"
#include "node/core/long_step.h"
#include "node/core/rtt.h"
#include "paxos/lease_patience.h"

#define SMALL_PEERS_MAX     6 /* a node with at most this many peers never relaxes */
#define NEED_LASTS_TIMEOUTS 4 /* a need ends after this many election timeouts without renewal */
#define RELAXED_REPLY_EVERY 4 /* one in this many relaxed heartbeats gets a reply, for the RTT */
#define LATENESS_MIN        (2 * MS) /* the timers of two idle nodes may add up to this */

/* The targets of a move count, so that the rate rises before the new replica exists. */
static struct node_set nodes_of(const struct group *g)
{
    const struct paxos_config *c = g->px ? paxos_config(g->px) : &g->row.config;
    struct node_set nodes = {0};
    if (!g->px && g->row.state != RING_GROUP_SERVING) return nodes;
    if (g->px) node_set_add(&nodes, g->node->identity.node);
    for (int i = 0; i < c->count; i++) node_set_add(&nodes, c->member[i].node);
    for (int i = 0; i < g->row.target_count; i++) node_set_add(&nodes, g->row.target[i]);
    return nodes;
}

/* Returns the set of this node's neighbours. In a small cluster, every node is one. */
static struct node_set neighbours(const struct node *n)
{
    struct node_set set = {0};
    if (n->nodes.peer_count <= SMALL_PEERS_MAX || !n->ring.epoch) return node_set_all();
    for (uint32_t i = 0; i < n->group_count; i++) {
        struct node_set nodes = nodes_of(n->group[i]);
        if (node_set_has(nodes, n->identity.node)) set = node_set_union(set, nodes);
    }
    return set;
}

/* Starts or renews the longer timeout. The peer times its STATE frames by its own clock. */
static void allow_slow_heartbeats(struct peer *p)
{
    const struct node *n = p->node;
    uint64_t drift_ns = STATE_INTERVAL / 1000000 * 2 * n->config.timing.drift_ppm;
    p->heartbeats.reachable_until = lease_peer_of(&n->leases, p->id)->heartbeat_at +
                                    STATE_INTERVAL + drift_ns + n->config.timing.election_ms * MS +
                                    lease_distant_rtt(&n->leases, p->id);
}

/* A silent peer is needed, because the longer timeout would make it reachable again. A node that
 * stops waits for every peer to echo a heartbeat (frontend/shutdown.c). */
static bool is_needed(const struct peer *p)
{
    const struct node *n = p->node;
    return !p->heartbeats.distant || n->frontend.shutdown.stopping || node_is_silent(n, p->id);
}

static void choose_rates(struct node *n)
{
    struct node_set close = neighbours(n);
    n->transport.frequent = (struct node_set){0};
    uint64_t need_ns = NEED_LASTS_TIMEOUTS * MS * n->config.timing.election_ms;
    NODE_FOR_EACH (n, i) {
        struct peer *p = node_peer(n, i);
        if (!p) continue;
        struct peer_heartbeats *h = &p->heartbeats;
        h->distant = !node_set_has(close, i);
        if (is_needed(p)) peer_need_heartbeats(p);
        if (!h->relaxed && n->now > h->needed_at + need_ns) {
            h->relaxed = true;
            allow_slow_heartbeats(p);
        }
        h->due |= !h->relaxed || !h->peer_relaxed;
        if (!h->relaxed) node_set_add(&n->transport.frequent, i);
    }
}

/* A saturated event loop delays every heartbeat, which would look like distance. It also runs its
 * timers late, which distance does not cause. Outliers are capped, because one stall is no load. */
static void note_lateness(struct peer *p, uint64_t *average, uint64_t late_ns)
{
    uint64_t most = 4 * *average + 2 * MS;
    *average = (3 * *average + (late_ns < most ? late_ns : most)) / 4;
    uint64_t both = p->heartbeats.own_lateness + p->heartbeats.peer_lateness;
    bool loaded = both >= LATENESS_MIN;
    lease_set_load_delay(&p->node->leases, p->id, loaded ? HEARTBEAT_LATENESS_FACTOR * both : 0);
}

/* The peer's lateness shows in the send times of two consecutive heartbeats at the full rate. */
static void note_peer_lateness(struct peer *p, const struct wire_heartbeat *hb)
{
    struct peer_heartbeats *h = &p->heartbeats;
    uint64_t due = p->heartbeat_sent_at + p->node->config.timing.heartbeat_ms * MS;
    bool follows = h->seq && (uint32_t)hb->lease.seq == h->seq + 1;
    bool late = follows && !hb->relaxed && !h->peer_relaxed && hb->lease.t_send > due;
    note_lateness(p, &h->peer_lateness, late ? hb->lease.t_send - due : 0);
    h->seq = (uint32_t)hb->lease.seq;
}

static void update_allowance(struct node *n)
{
    uint64_t reported = load_report_rtt_max(n);
    uint64_t most = reported < LEASE_DISTANT_NS ? 0 : 2 * reported;
    NODE_FOR_EACH (n, i)
        if (node_allowance(n, i) > most && node_is_reachable(n, i)) most = node_allowance(n, i);
    n->transport.allowance_max = most;
}

bool heartbeats_may_send(const struct node *n)
{
    return n->lifecycle.active && wal_write_age(n->wal, n->now) < n->config.timing.lease_ms * MS;
}

/* A peer whose process has ended has no connection, and is not excused. */
static void excuse_silence(struct peer *p)
{
    struct node *n = p->node;
    uint32_t ms = n->cluster.health.pauses.patience_ms;
    if (p->heartbeats.busy_ms > ms) ms = p->heartbeats.busy_ms;
    if (ms && p->out_ready) lease_excuse_silence(&n->leases, p->id, ms * MS, n->now);
}

void heartbeats_tick(struct node *n, bool with_state)
{
    uint16_t busy_ms = long_step_announcement_ms(n);
    if (n->now >= n->transport.heartbeat_at) {
        uint64_t late_ns = n->transport.heartbeat_at ? n->now - n->transport.heartbeat_at : 0;
        NODE_FOR_EACH (n, i) {
            struct peer *p = node_peer(n, i);
            if (p) note_lateness(p, &p->heartbeats.own_lateness, late_ns);
        }
        n->transport.heartbeat_at = n->now + n->config.timing.heartbeat_ms * MS;
        pauses_on_heartbeat_timer(n, late_ns);
        choose_rates(n);
        update_allowance(n);
    }
    NODE_FOR_EACH (n, i) {
        struct peer *p = node_peer(n, i);
        if (!p) continue;
        struct peer_heartbeats *h = &p->heartbeats;
        excuse_silence(p);
        h->due |= with_state && h->relaxed;
        if (!h->due) continue;
        struct buf *out = heartbeats_may_send(n) ? peer_out(n, p->id) : NULL;
        h->due = !out && h->relaxed; /* a slow heartbeat must not be skipped */
        if (!out) continue;
        struct wire_heartbeat hb = {.lease = lease_send(&n->leases, p->id, io_now(n->io)),
                                    .wal_synced = wal_synced(n->wal),
                                    .relaxed = h->relaxed,
                                    .busy_ms = busy_ms};
        wire_put_heartbeat(out, &hb);
    }
}

void heartbeat_on_frame(struct peer *p, struct bytes payload)
{
    struct node *n = p->node;
    struct peer_heartbeats *h = &p->heartbeats;
    struct wire_heartbeat hb;
    if (!wire_get_heartbeat(payload, &hb) || !n->lifecycle.active) return;
    if (hb.wal_synced > p->wal_synced) p->wal_synced = hb.wal_synced;
    note_peer_lateness(p, &hb);
    p->heartbeat_sent_at = hb.lease.t_send;
    h->busy_ms = hb.busy_ms < LONG_STEP_MS_MAX ? hb.busy_ms : LONG_STEP_MS_MAX;
    if (p->report.stopping) node_send_state_now(n); /* the peer exits after the echo */
    struct lease_reply reply = lease_on_heartbeat(&n->leases, p->id, &hb.lease, io_now(n->io));
    bool peer_needs = !hb.relaxed;
    h->due |= h->relaxed && h->peer_relaxed && peer_needs; /* its timeout is running already */
    if (h->due || h->busy_ms) n->transport.visit_at = 0;
    h->peer_relaxed = !peer_needs;
    if (h->relaxed) allow_slow_heartbeats(p);
    /* A relaxed peer shares no group with this node, so it has no use for a lease. */
    if (hb.relaxed && hb.lease.seq % RELAXED_REPLY_EVERY) return;
    struct buf *out = peer_out(n, p->id);
    if (out) wire_put_heartbeat_reply(out, &reply);
}
