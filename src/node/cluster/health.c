/* Decides whether this node is fit to lead. An unhealthy node transfers its leaderships away and
 * accepts none. It keeps voting, because a majority need not wait for it. A node is unhealthy in
 * four cases:
 *
 * - Its WAL disk has stalled. The node then sends no heartbeats, so its peers no longer forward
 *   commands to it. They elect no other leader either, while it sends entries for its own clients.
 * - Its peers have put it on probation (sickness.h). A node with a slow disk, a bad network or too
 *   little CPU time keeps its leases, and would otherwise slow all clients of its groups. A disk is
 *   slow if its WAL write latency is far above the median that the other nodes report.
 * - It is partitioned from a node that others can reach. Its traffic with that node would need
 *   a relay (relay.h). Each node reports how many hosts it reaches directly. A node that reaches
 *   fewer than one of its reachable peers is partitioned. A node failure lowers the count on all
 *   nodes alike.
 * - Its disk is full. Its groups would reject writes although other nodes have free space.
 *
 * Each condition must persist for a while to be raised. Except for a stall, it must also be absent
 * for a while to be cleared, so that leaderships do not flap. */
#include "node/cluster/cluster.h"
#include "node/cluster/pauses.h"
#include "node/cluster/sickness.h"
#include "node/core/hosts.h"
#include "node/core/event_log.h"
#include "node/core/rtt.h"

#include <stdlib.h>

#define REBALANCE_EVERY          (250 * MS) /* interval between batches of leadership transfers */
#define REBALANCE_GROUPS_MAX     8
#define REBALANCE_DELAY          (1000 * MS) /* after a node connects or a leader term begins */
#define CLOCK_WARNING_MS         1000
#define MEASURE_EVERY            (1000 * MS)
#define SLOW_FACTOR              10   /* a slow WAL takes this many times the peers' median */
#define SLOW_WRITE_US_MIN        4000 /* a write latency up to this is never slow */
#define LATENESS_FACTOR          6
#define SLOW_AFTER               (4000 * MS) /* how long the WAL must be slow, or normal again */
#define PARTITIONED_AFTER        (1500 * MS) /* nodes can notice a peer's failure a second apart */
#define PARTITIONED_CLEARS_AFTER (3000 * MS)
#define SICK_SILENCE_MAX         (2000 * MS)
#define FULL_AFTER               (500 * MS)
#define FULL_CLEARS_AFTER        (10000 * MS)
#define CLOCK_AFTER              (5000 * MS)
#define ELECTION_WRITES_MAX      (2000 * MS)
#define CHECK_EVERY              (100 * MS)

/* Returns the mean WAL write latency in microseconds since the last call, or the age of the write
 * in progress if that is larger. */
static uint64_t sample_write_us(struct node *n)
{
    struct health *h = &n->cluster.health;
    struct wal_stats s;
    wal_stats(n->wal, &s);
    uint64_t writes = s.writes - h->writes, ns = s.write_ns_total - h->write_ns;
    uint64_t us = writes ? ns / writes / 1000 : 0, age_us = wal_write_age(n->wal, n->now) / 1000;
    h->writes = s.writes;
    h->write_ns = s.write_ns_total;
    return us > age_us ? us : age_us;
}

/* The lanes of a host share a disk, so each other host counts once. */
static uint64_t median_of_others(const struct node *n)
{
    struct node_set counted = node_set_of(hosts_number(n, n->identity.node));
    uint64_t v[NODE_POSITIONS];
    uint32_t count = 0;
    NODE_FOR_EACH (n, i) {
        const struct peer *p = node_peer(n, i);
        if (!p || !p->out_ready || !p->report.write_us) continue;
        if (node_set_has(counted, hosts_number(n, i))) continue;
        node_set_add(&counted, hosts_number(n, i));
        uint32_t at = count++;
        for (; at && v[at - 1] > p->report.write_us; at--) v[at] = v[at - 1];
        v[at] = p->report.write_us;
    }
    return count ? v[count / 2] : 0;
}

/* Updates a condition with the observation `bad`. Returns true if this raises or clears the
 * condition. */
static bool condition_update(struct health_condition *a, bool bad, uint64_t now,
                             uint64_t raise_after, uint64_t clear_after)
{
    if (bad != a->failing) a->since = now;
    a->failing = bad;
    if (bad == a->unhealthy || now - a->since < (bad ? raise_after : clear_after)) return false;
    a->unhealthy = bad;
    return true;
}

static void check_wal_latency(struct node *n)
{
    struct health *h = &n->cluster.health;
    uint64_t us = sample_write_us(n), others = median_of_others(n);
    if (us) h->write_us = us; /* an idle WAL keeps the previous estimate */
    /* A late event loop also notices the end of a write late. */
    bool bad = others && h->write_us > SLOW_WRITE_US_MIN + LATENESS_FACTOR * h->pauses.late_us &&
               h->write_us > SLOW_FACTOR * others;
    if (!condition_update(&h->slow_wal, bad, n->now, SLOW_AFTER, SLOW_AFTER)) return;
    if (h->slow_wal.unhealthy)
        node_log_event(
            n, LOG_LEVEL_WARN, "disk",
            "this node's log device is slow: a WAL write takes %llu us, against %llu us on "
            "other nodes; check the disk",
            (unsigned long long)h->write_us, (unsigned long long)others);
    else
        node_log_event(n, LOG_LEVEL_INFO, "disk", "this node's WAL write latency is normal again");
}

/* Returns the time that slow disks add to an election, or 0 if a reachable majority of the hosts
 * has fast ones. The candidate and a voter write in turn, and each may wait for an earlier write.
 */
static uint64_t election_writes_ns(struct node *n)
{
    uint64_t all = 0, fast = 0, slowest_ns = 0;
    NODE_FOR_EACH (n, i) {
        if (!node_is_member(n, i)) continue;
        all += hosts_weight(n, i);
        if (!node_is_reachable(n, i)) continue;
        const struct peer *p = node_peer(n, i);
        uint64_t ns = 4 * 1000 * (p ? p->report.write_us : n->cluster.health.write_us);
        if (ns < n->config.timing.election_ms * MS / 2)
            fast += hosts_weight(n, i);
        else if (ns > slowest_ns)
            slowest_ns = ns;
    }
    if (2 * fast > all) return 0;
    return slowest_ns < ELECTION_WRITES_MAX ? slowest_ns : ELECTION_WRITES_MAX;
}

/* The peers suspect this node one election timeout after its last heartbeat. A write also looks old
 * after a long loop iteration, but the previous write has then just completed. */
static void check_wal_stall(struct node *n)
{
    struct health *h = &n->cluster.health;
    bool hangs = !heartbeats_may_send(n) &&
                 n->now >= wal_last_completion(n->wal) + n->config.timing.lease_ms * MS;
    if (!condition_update(&h->stalled, hangs, n->now, n->config.timing.election_ms * MS, 0)) return;
    node_send_state_now(n);
    if (h->stalled.unhealthy)
        node_log_event(n, LOG_LEVEL_WARN, "disk",
                       "this node's disk has stalled: a WAL write has not completed for %llu ms; "
                       "transferring leaderships away if possible; check the disk",
                       (unsigned long long)(wal_write_age(n->wal, n->now) / MS));
    else
        node_log_event(n, LOG_LEVEL_INFO, "disk", "this node's disk completes writes again");
}

/* Each node loses and regains a sick peer at other times, which is no partition of those nodes. */
static bool is_barely_reachable(const struct peer *p)
{
    return p->report.probation.sick && p->node->now < p->last_received_at + SICK_SILENCE_MAX;
}

static void check_connectivity(struct node *n)
{
    struct health *h = &n->cluster.health;
    uint64_t most = 0, excused = 0;
    h->reach = hosts_weight(n, n->identity.node);
    NODE_FOR_EACH (n, i) {
        if (!node_peer(n, i)) continue;
        if (!node_is_reachable(n, i)) {
            if (is_barely_reachable(node_peer(n, i))) excused += hosts_weight(n, i);
            continue;
        }
        if (!node_peer(n, i)->relay) h->reach += hosts_weight(n, i);
        if (node_peer(n, i)->report.reach > most) most = node_peer(n, i)->report.reach;
    }
    if (!condition_update(&h->partitioned, h->reach + excused < most, n->now,
                          PARTITIONED_AFTER + node_cluster_allowance(n), PARTITIONED_CLEARS_AFTER))
        return;
    node_send_state_now(n); /* send a STATE frame to the peers at once */
    if (h->partitioned.unhealthy)
        node_log_event(n, LOG_LEVEL_WARN, "network",
                       "partial network partition: this node reaches %.4g other hosts, but a peer "
                       "reaches %.4g; transferring leaderships away; check the network",
                       (double)h->reach / HOST_WEIGHT - 1, (double)most / HOST_WEIGHT - 1);
    else
        node_log_event(
            n, LOG_LEVEL_INFO, "network",
            "the network partition has ended: this node reaches as many hosts as its peers "
            "do, and accepts leaderships again");
}

static void check_disk_space(struct node *n)
{
    struct health *h = &n->cluster.health;
    if (!condition_update(&h->disk_full, n->wal_status.full, n->now, FULL_AFTER, FULL_CLEARS_AFTER))
        return;
    node_log(n, h->disk_full.unhealthy ? LOG_LEVEL_WARN : LOG_LEVEL_INFO,
             h->disk_full.unhealthy
                 ? "this node's disk is full; transferring leaderships to nodes with free space; "
                   "free disk space or add a node"
                 : "this node's disk has free space again; it accepts leaderships again");
}

/* A wrong clock does not stop the node from leading, because it uses the cluster's time
 * (clock.h). */
static void check_clock(struct node *n)
{
    struct health *h = &n->cluster.health;
    int64_t offset_ms = node_clock_offset_ms(n);
    bool skewed = llabs(offset_ms) >= CLOCK_WARNING_MS;
    if (!condition_update(&h->clock_skewed, skewed, n->now, CLOCK_AFTER, CLOCK_AFTER)) return;
    if (h->clock_skewed.unhealthy)
        node_log_event(
            n, LOG_LEVEL_WARN, "clock",
            "this node's clock is %lld s %s the majority of the cluster; using cluster time "
            "instead; check NTP",
            (llabs(offset_ms) + 500) / 1000, offset_ms > 0 ? "ahead of" : "behind");
    else
        node_log_event(n, LOG_LEVEL_INFO, "clock",
                       "this node's clock agrees with the majority of the cluster again");
}

/* Without such a majority, an election could not finish before a stall does. */
static bool others_have_majority(const struct group *g)
{
    int margin = 0;
    for (const struct paxos_member *m = g->config.member; m < g->config.member + g->config.count;
         m++)
        if (m->role != PAXOS_LEARNER)
            margin +=
                m->node != g->node->identity.node && node_is_reachable(g->node, m->node) ? 1 : -1;
    return margin > 0;
}

/* A clock can also become unset while the node runs. The backup's coordinator clears the flag. */
static void save_unset_clock(struct node *n)
{
    if (n->clock.set_at_ms != CLOCK_NOT_SET_YET || n->identity.clock_was_unset) return;
    n->identity.clock_was_unset = true;
    identity_save_async(n);
}

static bool has_caught_up(const struct group *g, uint16_t replica)
{
    return paxos_match(g->px, replica) + 64 + paxos_transit_entries_max(g->px, replica) >=
           paxos_chosen(g->px);
}

/* Returns the replica to which this node should transfer the group because of its health, or 0. */
static uint16_t healthier_successor(struct group *g)
{
    const struct health *h = &g->node->cluster.health;
    uint16_t best = group_best_successor(g), node = group_node_of(g, best);
    if (!best || h->partitioned.unhealthy || h->disk_full.unhealthy) return best;
    if (h->stalled.unhealthy) return others_have_majority(g) ? best : 0;
    const struct probation *other = &node_peer(g->node, node)->report.probation;
    bool is_better = !other->cause || (h->probation.sick && !other->sick);
    /* Writes pause during a transfer, so the successor must not have to catch up first. */
    return is_better && node_is_reachable(g->node, node) && has_caught_up(g, best) ? best : 0;
}

void health_tick(struct node *n)
{
    struct health *h = &n->cluster.health;
    if (!n->lifecycle.active || !node_every(n, &h->check_at, CHECK_EVERY)) return;
    if (n->now >= h->full_check_at) {
        h->full_check_at = n->now + MEASURE_EVERY;
        check_wal_latency(n);
        check_clock(n);
        identity_save_data_ahead(n);
    }
    check_wal_stall(n);
    check_connectivity(n);
    check_disk_space(n);
    save_unset_clock(n);
    pauses_check(n);
    n->leases.slowness_ns = h->pauses.patience_ms * MS / 2 + election_writes_ns(n);
    sickness_check(n);
    bool unhealthy = h->probation.cause || h->stalled.unhealthy || h->partitioned.unhealthy ||
                     h->disk_full.unhealthy;
    for (uint32_t i = 0; unhealthy && i < n->group_count; i++) {
        uint16_t to = n->group[i]->leading ? healthier_successor(n->group[i]) : 0;
        if (to) group_hand_over(n->group[i], to);
    }
}

/* Leaderships return to each group's preferred node (group_preferred_leader), a few at a time, once
 * that member is up and has caught up. Otherwise the survivors of a failure would lead all groups
 * forever. */
void health_rebalance_leaders(struct node *n)
{
    if (!node_due(n, n->cluster.leader_balance_at) || n->frontend.shutdown.stopping) return;
    n->cluster.leader_balance_at = n->now + REBALANCE_EVERY + io_random(n->io) % REBALANCE_EVERY;
    uint32_t transferred = 0;
    for (uint32_t i = 0; i < n->group_count && transferred < REBALANCE_GROUPS_MAX; i++) {
        struct group *g = n->group[i];
        if (!g->leading || group_is_reserved(g)) continue;
        uint16_t preferred = group_preferred_leader(g), to = group_replica_on(g, preferred);
        struct peer *p = preferred == n->identity.node ? NULL : node_peer(n, preferred);
        const struct group_peer *gp = p ? group_peer(g, preferred) : NULL;
        if (gp && gp->suspect) continue;
        if (!p || !p->out_ready || !peer_accepts_leadership(n, preferred) ||
            n->now - p->up_since < REBALANCE_DELAY ||
            n->now - g->leadership.started_at < REBALANCE_DELAY)
            continue;
        if (!has_caught_up(g, to) || sickness_verdict_is_pending(p)) continue;
        if (txn_delays_planned_change(g)) continue;
        group_hand_over(g, to);
        transferred++;
    }
}
