/* Tracks which nodes are reachable and which groups are served, as seen from this node. Status,
 * CLUSTER INFO, the metrics, readiness and the log all use this information.
 *
 * A group has a leader if a reachable node reports in its STATE frames that it serves the group.
 * Every node receives the same reports, with or without a replica of the group, so nodes that reach
 * the same nodes agree. A leader that loses its quorum steps down (paxos/read.c) and retracts its
 * report.
 *
 * Routing keeps the last known leader as its best guess (group_leader_node). Each scan corrects
 * that guess, because a report may arrive before the group's row of the map, or before the last
 * report of a deposed leader. */
#include "node/cluster/cluster.h"
#include "node/core/event_log.h"
#include "node/core/rtt.h"
#include "node/groups/forks.h"

#include <stdio.h>

#define HANDOVER_GRACE (1000 * MS) /* a shorter gap between two leaders is not an outage */
#define ELECTION_LONG  (5000 * MS) /* a group with a majority should have a leader by then */
#define CONNECT_WAIT   (2000 * MS) /* delay before a peer that never connected is logged */
#define STALL          (2000 * MS) /* a participating node ticks at least once a second */
#define REMIND_EVERY   (30000 * MS)
/* The voters of a split's child may take this long to create their replicas and report them. */
constexpr uint64_t EMPTY_GRACE = 2000 * MS;
/* In peer_watch.replicas, this value stands for a forked replica. It is no replica's id. */
constexpr uintptr_t REPLICA_FORKED = UINT16_MAX + 1;

/* A transfer takes about three round trips until the new leader's report arrives. */
static uint64_t handover_end(const struct group *g)
{
    return g->availability.lost_at + HANDOVER_GRACE + 2 * node_cluster_allowance(g->node);
}

static unsigned long long ms_since(const struct node *n, uint64_t at)
{
    return (n->now - at) / MS;
}

/* ---- peer reports ---- */

/* nullptr removes the entry. */
static void record(struct peer *p, struct map *by_group, uint32_t group, void *value)
{
    if (map_get(by_group, group) == value) return;
    (void)map_remove(by_group, group);
    if (value && by_group->count < NODE_GROUPS_MAX) map_put(by_group, group, value);
    p->node->cluster.availability.changed = true;
}

void availability_record(struct peer *p, const struct wire_state *s)
{
    uintptr_t replica = s->suspect && !s->applied ? 0 : s->replica;
    if (s->suspect && !s->replica) replica = REPLICA_FORKED;
    record(p, &p->watch.leads, s->group, s->leads ? p : nullptr);
    record(p, &p->watch.replicas, s->group, (void *)replica); // NOLINT(performance-no-int-to-ptr)
}

void availability_forget(struct peer *p)
{
    map_deinit(&p->watch.leads);
    map_deinit(&p->watch.replicas);
    p->watch.knows_replicas = false;
    p->node->cluster.availability.changed = true;
}

static bool serves(const struct group *g, uint16_t node)
{
    if (node == g->node->identity.node) return group_serves(g);
    const struct peer *p = node_peer(g->node, node);
    return p && map_get(&p->watch.leads, g->id) && node_is_reachable(g->node, node);
}

uint16_t availability_serving_node(const struct group *g)
{
    /* While an old leader's retraction is still in transit, the local Paxos state may already know
     * the new leader. */
    uint16_t likely = group_leader_node(g);
    if (likely && serves(g, likely)) return likely;
    NODE_FOR_EACH (g->node, node)
        if (serves(g, node)) return node;
    return 0;
}

uint16_t availability_leader(const struct group *g)
{
    const struct group_availability *a = &g->availability;
    uint16_t leader = availability_serving_node(g);
    if (leader || !a->leader || !node_is_reachable(g->node, a->leader)) return leader;
    return !a->lost_at || g->node->now < handover_end(g) ? a->leader : 0;
}

/* Returns true if slots are routed to the group, so that its outage affects clients. */
static bool has_slots(const struct group *g)
{
    return g->slot_lo < g->slot_hi && g->node->slot_group[g->slot_lo] == g->id;
}

bool availability_is_outage(const struct group *g)
{
    const struct group_availability *a = &g->availability;
    uint64_t first_served_at = g->node->cluster.availability.first_served_at;
    if (availability_serving_node(g)) return false;
    if (!a->lost_at) return !first_served_at || !has_slots(g); /* the next scan notices the gap */
    bool split_off = first_served_at && a->lost_at > first_served_at;
    return !(a->leader || split_off) || g->node->now >= handover_end(g);
}

/* ---- voters ---- */

static bool is_empty(const struct group *g, const struct paxos_member *m)
{
    if (m->node == g->node->identity.node)
        return !g->px || !g->shard || g->replica != m->replica || group_is_forked(g);
    const struct peer *p = node_peer(g->node, m->node);
    return p && p->watch.knows_replicas && node_is_reachable(g->node, m->node) &&
           (uintptr_t)map_get(&p->watch.replicas, g->id) != m->replica;
}

struct node_set availability_empty_voters(const struct group *g)
{
    struct node_set empty = {};
    for (const struct paxos_member *m = g->config.member; m < g->config.member + g->config.count;
         m++)
        if (m->role != PAXOS_LEARNER && is_empty(g, m)) node_set_add(&empty, m->node);
    return empty;
}

struct node_set availability_lasting_empty_voters(const struct group *g)
{
    uint64_t since = g->availability.empty_since;
    bool lasts = since && g->node->now >= since + EMPTY_GRACE + node_cluster_allowance(g->node);
    return lasts ? availability_empty_voters(g) : (struct node_set){};
}

bool availability_has_fork(const struct node *n, uint16_t id)
{
    const struct peer *p = node_peer(n, id);
    uint64_t group;
    void *replica;
    for (size_t at = 0; p && map_next(&p->watch.replicas, &at, &group, &replica);)
        if ((uintptr_t)replica == REPLICA_FORKED) return true;
    return id == n->identity.node && fork_overlaps(n, 0, SLOT_COUNT);
}

bool availability_doubts_log(const struct node *n, uint16_t id)
{
    if (id != n->identity.node) return node_peer(n, id) && node_peer(n, id)->report.doubts_log;
    for (uint32_t i = 0; n->now < wal_doubt_until(n->wal) && i < n->group_count; i++)
        if (n->group[i]->px && paxos_doubts_log(n->group[i]->px, n->now)) return true;
    return false;
}

struct node_set availability_awaited_voters(const struct group *g)
{
    struct node *n = g->node;
    struct node_set absent = {}, empty = availability_empty_voters(g);
    int voters = 0, present = 0, certain = 0;
    for (const struct paxos_member *m = g->config.member; m < g->config.member + g->config.count;
         m++) {
        if (m->role == PAXOS_LEARNER) continue;
        voters++;
        if (!node_is_reachable(n, m->node) || node_set_has(empty, m->node)) {
            node_set_add(&absent, m->node);
            continue;
        }
        present++;
        certain += !(m->node == n->identity.node ? paxos_doubts_log(g->px, n->now)
                                                 : availability_doubts_log(n, m->node));
    }
    bool waits = present > voters / 2 && certain <= voters / 2 && !availability_serving_node(g);
    return waits ? absent : (struct node_set){};
}

/* ---- groups ---- */

static void log_new_leader(struct group *g, uint16_t leader)
{
    struct node *n = g->node;
    const struct group_availability *a = &g->availability;
    char gap[64] = "";
    if (a->lost_at)
        snprintf(gap, sizeof gap, " after %llu ms without a leader", ms_since(n, a->lost_at));
    if (a->unavailable) {
        group_log(n, g->id, GROUP_EVENT_AVAILABLE, "available again%s; the leader is node %u", gap,
                  leader);
        return;
    }
    if (leader == a->leader) return;
    bool listed =
        a->leader
            ? group_log(n, g->id, GROUP_EVENT_NEW_LEADER,
                        "the leader changed from node %u to node %u%s", a->leader, leader, gap)
            : group_log(n, g->id, GROUP_EVENT_NEW_LEADER, "the leader is node %u", leader);
    n->group_log.led_by[node_position(leader)] += !listed;
}

/* Returns true if this node has just started and is still connecting to a distant node. */
static bool is_connecting(const struct node *n)
{
    NODE_FOR_EACH (n, i)
        if (node_peer(n, i) && peer_may_connect_soon(node_peer(n, i))) return true;
    return false;
}

/* Logs the outage of a group without a leader: early if too few voters are reachable to elect one,
 * otherwise only when the election takes unusually long. Returns when to check again. */
static uint64_t check_outage(struct group *g)
{
    struct node *n = g->node;
    struct group_availability *a = &g->availability;
    char missing[sizeof ",65535" * PAXOS_MEMBERS_MAX] = "";
    uint32_t voters = 0, reachable = 0;
    if (a->unavailable) return UINT64_MAX;
    if (n->now < handover_end(g)) return handover_end(g);
    if (is_connecting(n)) return n->now + 10 * TICK;
    for (int i = 0; i < g->config.count; i++) {
        const struct paxos_member *m = &g->config.member[i];
        size_t at = strlen(missing);
        if (m->role == PAXOS_LEARNER) continue;
        voters++;
        if (node_is_reachable(n, m->node))
            reachable++;
        else
            snprintf(missing + at, sizeof missing - at, at ? ",%u" : "%u", m->node);
    }
    bool majority = group_has_majority(g);
    uint64_t overdue_at = a->lost_at + ELECTION_LONG + node_txn_allowance(n);
    if (majority && n->now < overdue_at) return overdue_at;
    a->unavailable = true;
    group_log(n, g->id, GROUP_EVENT_UNAVAILABLE,
              "unavailable, %s: %u of %u voters are reachable (unreachable nodes: %s); slots %u-%u "
              "have had no leader for %llu ms%s",
              majority ? "no leader is elected" : "no majority", reachable, voters,
              *missing ? missing : "none", g->slot_lo, g->slot_hi - 1, ms_since(n, a->lost_at),
              g->id ? "" : "; the cluster map cannot change, so no node can join or be replaced");
    return UINT64_MAX;
}

/* Returns the time at which the outage of a group without a leader began. If the old leader is
 * unreachable, that is the time of its last message. A gap longer than the election timeout means
 * that this node itself was stalled, so the excess does not count. */
static uint64_t outage_start(const struct group *g)
{
    const struct node *n = g->node;
    const struct peer *last = node_peer(n, g->availability.leader);
    uint64_t timeout = n->config.timing.election_ms * MS;
    if (!last || !last->watch.lost_at) return n->now;
    return n->now - last->watch.lost_at > timeout ? n->now - timeout : last->watch.lost_at;
}

/* Returns when the group must be scanned again even if nothing changes. */
static uint64_t scan_group(struct group *g)
{
    struct group_availability *a = &g->availability;
    if (!has_slots(g)) {
        *a = (struct group_availability){0};
        return UINT64_MAX;
    }
    if (node_set_is_empty(availability_empty_voters(g)))
        a->empty_since = 0;
    else if (!a->empty_since)
        a->empty_since = g->node->now;
    uint16_t leader = availability_serving_node(g);
    if (leader) {
        struct availability *all = &g->node->cluster.availability;
        if (!all->first_served_at) all->first_served_at = g->node->now;
        log_new_leader(g, leader);
        group_note_leader_claim(g, leader);
        *a = (struct group_availability){.leader = leader, .empty_since = a->empty_since};
        return UINT64_MAX;
    }
    if (!a->lost_at) a->lost_at = outage_start(g);
    return check_outage(g);
}

/* ---- peers ---- */

struct node_set availability_missing_nodes(struct node *n)
{
    struct node_set missing = {0}, holders = {0};
    for (uint32_t i = 0; i < n->group_count; i++) {
        const struct group *g = n->group[i];
        if (g->row.state != RING_GROUP_SERVING && !g->px) continue;
        for (int m = 0; m < g->config.count; m++) node_set_add(&holders, g->config.member[m].node);
    }
    NODE_FOR_EACH (n, id) {
        bool dead = node_row(n, id)->state == RING_NODE_DEAD;
        if (node_is_member(n, id) && !node_is_reachable(n, id) &&
            (!dead || node_set_has(holders, id)))
            node_set_add(&missing, id);
    }
    return missing;
}

static const char *unreachable_reason(const struct peer *p)
{
    if (peer_is_stalled(p)) return "its disk has stalled";
    if (p->out_ready) return "it sends no heartbeats";
    if (p->watch.error > 0) return strerror(p->watch.error);
    return p->watch.error ? "the connection was closed" : "it does not respond";
}

static void log_peer_lost(struct peer *p)
{
    struct node *n = p->node;
    uint32_t led = 0;
    for (uint32_t i = 0; i < n->group_count; i++)
        led += n->group[i]->availability.leader == p->id && !n->group[i]->availability.unavailable;
    node_log(n, p->report.stopping ? LOG_LEVEL_INFO : LOG_LEVEL_WARN,
             "node %u at %s is unreachable: %s; its last message came %llu ms ago, and it led %u "
             "groups",
             p->id, p->address, p->report.stopping ? "it was shut down" : unreachable_reason(p),
             ms_since(n, p->watch.lost_at), led);
}

static void watch_peer(struct peer *p)
{
    struct node *n = p->node;
    struct peer_watch *w = &p->watch;
    bool reachable = node_is_reachable(n, p->id);
    if (reachable == w->reachable) return;
    w->reachable = reachable;
    n->cluster.availability.changed = true;
    if (!reachable) {
        w->lost_at = p->last_received_at;
        log_peer_lost(p);
        event_log_add(n, "node", -1, p->id, "node %u is unreachable: %s", p->id,
                      p->report.stopping ? "it was shut down" : unreachable_reason(p));
        return;
    }
    event_log_add(n, "node", -1, p->id, "node %u is reachable", p->id);
    if (w->lost_at)
        node_log(n, LOG_LEVEL_INFO, "node %u at %s is reachable again after %llu ms", p->id,
                 p->address, ms_since(n, w->lost_at));
    else
        node_log(n, LOG_LEVEL_INFO, "node %u at %s is reachable", p->id, p->address);
    w->lost_at = 0;
}

/* Logs the peers that have not connected since this node started: once, or repeatedly while they
 * keep a new cluster from starting. */
static void log_missing_peers(struct node *n)
{
    bool bootstrapping = n->identity.node_count && !n->ring.epoch;
    struct availability *a = &n->cluster.availability;
    if (a->remind_at == UINT64_MAX || !node_due(n, n->lifecycle.started_at + CONNECT_WAIT) ||
        !node_due(n, a->remind_at) || is_connecting(n))
        return;
    a->remind_at = bootstrapping ? n->now + REMIND_EVERY : UINT64_MAX;
    NODE_FOR_EACH (n, i) {
        const struct peer *p = node_peer(n, i);
        if (!p || p->out_ready || p->watch.lost_at || node_replacement(n, i)) continue;
        node_log(n, LOG_LEVEL_WARN, "waiting for node %u at %s: %s%s", i, p->address,
                 unreachable_reason(p),
                 bootstrapping ? "; a new cluster starts only after every initial node has "
                                 "connected once"
                               : "");
    }
}

void availability_tick(struct node *n)
{
    struct availability *a = &n->cluster.availability;
    log_missing_peers(n);
    if (!n->lifecycle.active) return;
    if (a->ticked_at && n->now - a->ticked_at > STALL)
        node_log(n, LOG_LEVEL_WARN,
                 "the event loop did not run for up to %llu ms (the process was paused or "
                 "blocked), so peers may appear unreachable for a moment",
                 ms_since(n, a->ticked_at));
    a->ticked_at = n->now;
    NODE_SET_FOR_EACH (position, node_positions_to_check(n))
        if (n->nodes.peer[position]) watch_peer(n->nodes.peer[position]);
    bool changed = a->changed || a->leader_epoch != n->leader_epoch;
    uint64_t pause = TICK * (n->group_count / 1024); /* a scan of many groups takes time */
    uint64_t at = changed ? a->scanned_at + pause : a->scan_at;
    if (at == UINT64_MAX || !node_due(n, at)) return;
    a->changed = false;
    a->leader_epoch = n->leader_epoch;
    a->scanned_at = n->now;
    a->scan_at = UINT64_MAX;
    for (uint32_t i = 0; i < n->group_count; i++) {
        uint64_t again = scan_group(n->group[i]);
        if (again < a->scan_at) a->scan_at = again;
    }
    if (a->scan_at != UINT64_MAX) node_schedule_tick(n, a->scan_at);
}
