/* Chooses the node that the SENTINEL commands name as the master.
 *
 * Every node serves every command, so the choice affects no guarantee. It only tells Sentinel
 * clients where to connect. The choice is stored in the cluster map, so all nodes give the same
 * answer, also after a restart. The leader of group 0 changes it only if another node is fitter
 * than the named one, or if the leaders have settled elsewhere: in a better zone, or on another
 * node if there is only one group. A brief change of leader therefore changes nothing. */
#include "ext/sentinel/sentinel.h"
#include "ring/zones.h"

#include <stdio.h>

#define CHOOSE_EVERY (100 * MS)
#define FOLLOW_AFTER (10000 * MS) /* how long the leaders must have been elsewhere */

enum fitness {
    UNFIT,       /* unreachable, shutting down, a witness, or a lane beside its host's lane 0 */
    LAST_RESORT, /* serves clients, but is draining, partitioned or sick */
    FIT
};

/* Returns the parts of a node's status that the choice depends on. The node must be reachable. */
static struct wire_report report_of(const struct node *n, uint16_t id)
{
    if (id != n->identity.node) return node_peer(n, id)->report;
    return (struct wire_report){.leads = n->transport.reported_leads,
                                .partitioned = n->cluster.health.partitioned.unhealthy,
                                .probation = n->cluster.health.probation,
                                .stopping = n->frontend.shutdown.stopping,
                                .reach = n->cluster.health.reach};
}

/* Lane 0 stands for its host, unless it has failed and was removed. */
static bool is_beside_first_lane(struct node *n, const struct ring_node *row)
{
    if (!row->lane.index) return false;
    NODE_FOR_EACH (n, id) {
        const struct ring_node *other = node_row(n, id);
        if (node_is_member(n, id) && !other->lane.index && ring_same_host(other, row)) return true;
    }
    return false;
}

static enum fitness fitness_of(struct node *n, uint16_t id)
{
    const struct ring_node *row = node_row(n, id);
    if (!node_is_member(n, id) || row->witness || !node_is_reachable(n, id) ||
        is_beside_first_lane(n, row))
        return UNFIT;
    struct wire_report report = report_of(n, id);
    if (report.stopping) return UNFIT;
    bool healthy = !report.partitioned && !report.probation.sick;
    return row->state == RING_NODE_SERVING && healthy ? FIT : LAST_RESORT;
}

static uint8_t preference_of(const struct node *n, uint16_t id)
{
    return zone_preference(&n->ring.zones, node_row(n, id));
}

/* Returns the best node other than the master whose fitness exceeds `above`, or 0. Among equally
 * fit nodes, prefers the one that reaches the most hosts, then one in the best zone for leaders,
 * and then the one that leads the most groups, because it forwards the fewest commands. */
static uint16_t best_node(struct node *n, enum fitness above)
{
    uint16_t best = 0;
    uint64_t best_rank = 0;
    NODE_FOR_EACH (n, id) {
        enum fitness fitness = fitness_of(n, id);
        if (fitness <= above || id == sentinel_master(n)) continue;
        struct wire_report report = report_of(n, id);
        uint64_t rank = (uint64_t)fitness << 56 | report.reach << 24 |
                        (uint64_t)preference_of(n, id) << 16 | report.leads;
        if (rank > best_rank) best = id, best_rank = rank;
    }
    return best;
}

uint16_t sentinel_master(const struct node *n)
{
    return n->ring.sentinel.master ? n->ring.sentinel.master : 1;
}

uint16_t sentinel_successor(struct node *n)
{
    return best_node(n, LAST_RESORT);
}

/* Returns true if the placement driver is about to record that the node serves again. A driver that
 * was itself paused may have recorded a healthy master as DOWN. */
static bool is_returning(struct node *n, uint16_t id)
{
    uint8_t state = node_row(n, id)->state;
    return node_is_reachable(n, id) &&
           (state == RING_NODE_JOINING || state == RING_NODE_DOWN || state == RING_NODE_DEAD);
}

/* Returns the node that should become the master now, or 0 if the master should stay. */
static uint16_t replacement(struct node *n, uint64_t *suspected_at)
{
    uint16_t master = sentinel_master(n);
    /* The time counts only while this node reaches a majority. Otherwise this node, and not the
     * master, may be the one that is cut off or was paused. */
    if (!group_has_majority(n->group[0])) return *suspected_at = 0, 0;
    if (node_peer(n, master)) peer_need_heartbeats(node_peer(n, master));
    if (node_is_reachable(n, master) || !ring_node_is_live(node_row(n, master))) {
        *suspected_at = 0;
    } else {
        if (!*suspected_at) *suspected_at = n->now;
        if (n->now - *suspected_at < SENTINEL_DOWN_AFTER_MS * MS) return 0;
        *suspected_at = 0;
    }
    return is_returning(n, master) ? 0 : best_node(n, fitness_of(n, master));
}

const struct group *sentinel_only_group(struct node *n)
{
    const struct group *g = group_at_slot(n, 1);
    return g == group_at_slot(n, SLOT_COUNT - 1) ? g : NULL;
}

/* Returns a fit node that would forward fewer commands than the master, or over a shorter distance,
 * or 0. */
static uint16_t closer_node(struct node *n)
{
    const struct group *only = sentinel_only_group(n);
    uint16_t master = sentinel_master(n), best = 0;
    if (only) {
        best = availability_serving_node(only);
        return best && best != master && fitness_of(n, best) == FIT ? best : 0;
    }
    NODE_FOR_EACH (n, id)
        if (preference_of(n, id) > preference_of(n, best ? best : master) &&
            fitness_of(n, id) == FIT && report_of(n, id).leads)
            best = id;
    return best;
}

/* Returns the node to which the master should follow the leaders now, or 0. */
static uint16_t follow_leaders(struct node *n, struct sentinel *s)
{
    uint16_t closer = closer_node(n);
    if (closer != s->closer) s->closer = closer, s->closer_since = n->now;
    return n->now - s->closer_since >= FOLLOW_AFTER ? closer : 0;
}

/* After a failure, the next tick chooses again. */
static void on_change_reply(void *ctx, struct parsed_reply reply)
{
    struct sentinel *s = ctx;
    (void)reply;
    s->change_pending = false;
}

void sentinel_master_tick(struct node *n)
{
    struct sentinel *s = sentinel_of(n);
    char epoch[24], node[8];
    if (!node_every(n, &s->choose_at, CHOOSE_EVERY) || !n->group_count) return;
    if (!n->group[0]->leading || !n->ring.epoch) {
        s->suspected_at = s->closer = 0;
        return;
    }
    if (s->change_pending) return;
    uint16_t next = replacement(n, &s->suspected_at);
    if (!next) next = follow_leaders(n, s);
    if (!next) return;
    s->closer = 0;
    node_log(n, LOG_LEVEL_INFO, "naming node %u as the master for Sentinel clients (was node %u)",
             next, sentinel_master(n));
    snprintf(epoch, sizeof epoch, "%llu", (unsigned long long)n->ring.sentinel.epoch);
    snprintf(node, sizeof node, "%u", next);
    struct bytes arg[] = {BYTES("MASTER"), bytes_str(epoch), bytes_str(node)};
    s->change_pending = true;
    router_send_args(n, 0, "synod|map", arg, 3, on_change_reply, s);
}
