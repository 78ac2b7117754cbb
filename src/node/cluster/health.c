/* Should this node lead? While it is ill it gives its leaderships away and takes none. Its votes it
 * keeps: others need not wait for them. There are three ways to be ill:
 *
 * Its log device is slow. One that still completes writes keeps its node's leases, so without this
 * a half-failed disk would slow every client of the groups it leads, for ever. Each node tells its
 * peers how long its log writes took lately; one that is far slower than most of them is slow.
 *
 * It is cut off from some node that others hear. Its groups would go on, but a transaction over one
 * of them and one that is led at the other end of the cut could not, and would keep its keys locked
 * for everybody. Each node tells its peers how many nodes it hears; one that hears fewer than
 * another that it hears is cut off. Where a node dies all others hear one less.
 *
 * Its disk is full. Its groups would refuse writes while other nodes have room for them.
 *
 * Each must last for a while, and then be over for a while, so that nothing swings. */
#include "node/cluster/cluster.h"

#include <stdlib.h>

#define REBALANCE_EVERY          (250 * MS) /* at most so many leaderships are given back in that time */
#define REBALANCE_GROUPS_MAX     8
#define REBALANCE_DELAY          (1000 * MS) /* after a node came up, or a leadership began */
#define MEASURE_EVERY            (1000 * MS)
#define SLOW_FACTOR              10           /* as slow as the median of the others */
#define SLOW_WRITE_US_MIN        4000         /* and no faster than this */
#define SLOW_AFTER               (4000 * MS)  /* of slowness */
#define SLOW_CLEARS_AFTER        (60000 * MS) /* of being well */
#define PARTITIONED_AFTER        (1500 * MS)  /* of a death some hear a second later than others */
#define PARTITIONED_CLEARS_AFTER (3000 * MS)
#define FULL_AFTER               (500 * MS)
#define FULL_CLEARS_AFTER        (10000 * MS)
#define CLOCK_AFTER              (5000 * MS)
#define CHECK_EVERY              (100 * MS)

/* How long a write of the log took, on average, since the last look; one under way counts as it is.
 */
static uint64_t sample_write_us(struct node *n)
{
    struct health *h = &n->health;
    struct wal_stats s;
    wal_stats(n->wal, &s);
    uint64_t writes = s.writes - h->writes, ns = s.write_ns_total - h->write_ns;
    uint64_t us = writes ? ns / writes / 1000 : 0, age_us = wal_write_age(n->wal, n->now) / 1000;
    h->writes = s.writes;
    h->write_ns = s.write_ns_total;
    return us > age_us ? us : age_us;
}

static uint64_t median_of_others(const struct node *n)
{
    uint64_t v[NODE_NODES_MAX];
    uint32_t count = 0;
    for (uint16_t i = 1; i <= n->node_id_max; i++) {
        const struct peer *p = n->peers[i];
        if (!p || !p->out_ready || !p->report.write_us) continue;
        uint32_t at = count++;
        for (; at && v[at - 1] > p->report.write_us; at--) v[at] = v[at - 1];
        v[at] = p->report.write_us;
    }
    return count ? v[count / 2] : 0;
}

/* True: it begins, or is over. */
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
    struct health *h = &n->health;
    uint64_t us = sample_write_us(n), others = median_of_others(n);
    if (us) h->write_us = us; /* an idle log says nothing new */
    bool bad = others && h->write_us > SLOW_WRITE_US_MIN && h->write_us > SLOW_FACTOR * others;
    if (!condition_update(&h->slow_wal, bad, n->now, SLOW_AFTER, SLOW_CLEARS_AFTER)) return;
    if (h->slow_wal.unhealthy)
        node_log(n, LOG_LEVEL_WARN,
                 "the log device is slow: %llu us a write, others' take %llu; leaderships are "
                 "given away",
                 (unsigned long long)h->write_us, (unsigned long long)others);
    else
        node_log(n, LOG_LEVEL_INFO,
                 "the log device has been well for a minute: leaderships may come back");
}

static void check_connectivity(struct node *n)
{
    struct health *h = &n->health;
    uint64_t most = 0;
    h->reachable_nodes = 0;
    for (uint16_t i = 1; i <= n->node_id_max; i++) {
        if (i == n->identity.node || !node_is_reachable(n, i)) continue;
        h->reachable_nodes++;
        if (n->peers[i]->report.reachable_nodes > most) most = n->peers[i]->report.reachable_nodes;
    }
    if (!condition_update(&h->partitioned, h->reachable_nodes < most, n->now, PARTITIONED_AFTER,
                          PARTITIONED_CLEARS_AFTER))
        return;
    n->state_at = 0; /* the others are told at once */
    if (h->partitioned.unhealthy)
        node_log(n, LOG_LEVEL_WARN,
                 "only %llu other nodes are heard here, and %llu by another: the network is cut; "
                 "leaderships are given away",
                 (unsigned long long)h->reachable_nodes, (unsigned long long)most);
    else
        node_log(n, LOG_LEVEL_INFO,
                 "as many nodes are heard here as by others: leaderships may come back");
}

static void check_disk_space(struct node *n)
{
    struct health *h = &n->health;
    if (!condition_update(&h->disk_full, n->wal_full, n->now, FULL_AFTER, FULL_CLEARS_AFTER))
        return;
    node_log(n, h->disk_full.unhealthy ? LOG_LEVEL_WARN : LOG_LEVEL_INFO,
             h->disk_full.unhealthy
                 ? "the disk is full: leaderships are given away to nodes with room"
                 : "there has been room on the disk: leaderships may come back");
}

/* It leads all the same: the others' clocks hold it (clock.h). */
static void check_clock(struct node *n)
{
    struct health *h = &n->health;
    int64_t offset_ms = clock_correction_ms(&n->clock);
    if (!condition_update(&h->clock_skewed, offset_ms != 0, n->now, CLOCK_AFTER, CLOCK_AFTER))
        return;
    if (h->clock_skewed.unhealthy)
        node_log(n, LOG_LEVEL_WARN,
                 "this machine's clock is %lld s %s what most other nodes say: it is not gone by; "
                 "set it right",
                 (long long)(llabs(offset_ms) + CLOCK_SKEW_MAX_MS) / 1000,
                 offset_ms > 0 ? "ahead of" : "behind");
    else
        node_log(n, LOG_LEVEL_INFO, "this machine's clock agrees with most other nodes'");
}

void health_tick(struct node *n)
{
    struct health *h = &n->health;
    if (!n->active || !node_every(n, &h->check_at, CHECK_EVERY)) return;
    if (n->now >= h->full_check_at) {
        h->full_check_at = n->now + MEASURE_EVERY;
        check_wal_latency(n);
        check_clock(n);
    }
    check_connectivity(n);
    check_disk_space(n);
    bool unhealthy = h->slow_wal.unhealthy || h->partitioned.unhealthy || h->disk_full.unhealthy;
    for (uint32_t i = 0; unhealthy && i < n->group_count; i++) {
        if (!n->group[i]->leading) continue;
        group_hand_over_to_best(n->group[i]);
        if (!n->group[i]->leading) return;
    }
}

/* Leaderships go to where they belong (group_home), a few at a time, once that member is up and has
 * everything: else whoever survived a failure would lead all groups for ever. */
void health_rebalance_leaders(struct node *n)
{
    if (!node_due(n, n->leader_balance_at) || n->stopping) return;
    n->leader_balance_at = n->now + REBALANCE_EVERY + io_random(n->io) % REBALANCE_EVERY;
    uint32_t transferred = 0;
    for (uint32_t i = 0; i < n->group_count && transferred < REBALANCE_GROUPS_MAX; i++) {
        struct group *g = n->group[i];
        if (!g->leading || group_is_frozen(g)) continue;
        uint16_t preferred = group_preferred_leader(g), to = group_replica_on(g, preferred);
        struct peer *p = preferred == n->identity.node ? NULL : n->peers[preferred];
        const struct group_peer *gp = p ? group_peer(g, preferred) : NULL;
        if (gp && gp->suspect) continue;
        if (!p || !p->out_ready || !peer_accepts_leadership(n, preferred) ||
            n->now - p->up_since < REBALANCE_DELAY || n->now - g->term_started_at < REBALANCE_DELAY)
            continue;
        if (paxos_match(g->px, to) + 64 < paxos_chosen(g->px)) continue;
        group_hand_over(g, to);
        transferred++;
    }
}
