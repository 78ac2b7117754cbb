/* The internal state of the replica placement planner, for use by placement*.c only. placement.c
 * describes the algorithm, and placement.h states the rules R1 to R11. A "place" is a node's index
 * when the nodes are sorted by zone, then by host and then by id. */
#ifndef SYNOD_RING_PLACEMENT_IMPL_H
#define SYNOD_RING_PLACEMENT_IMPL_H

#include "base/assert.h"
#include "ring/shares.h"
#include "ring/placement.h"

#define PLAN_REPLICA_NONE UINT32_MAX

/* Returns the number that identifies a planned replica across all groups: group *
 * PLACEMENT_REPLICAS_MAX + the replica's index within its group. */
static inline uint32_t plan_replica_of(uint32_t group, uint32_t index)
{
    return group * PLACEMENT_REPLICAS_MAX + index;
}
static inline uint32_t plan_replica_group(uint32_t replica)
{
    return replica / PLACEMENT_REPLICAS_MAX;
}

/* The placement planner's working state for one replication group. It includes only the replicas
 * that are planned on active nodes or kept on temporarily unreachable (down) nodes. */
struct plan_group {
    uint64_t weight;
    uint64_t leader_weight; /* weight that leading this group adds to a node's leader load */
    uint8_t count;          /* number of replicas planned so far */
    uint8_t desired;        /* number of replicas that the group should get (R3) */
    uint8_t spread;         /* maximum number of the group's replicas in one zone (rule R4) */
    /* Number of the group's replicas that are on temporarily unreachable (down) nodes. These come
     * first in the group's list of planned replicas. */
    uint8_t down;
    uint8_t draining; /* number of its current voters on draining nodes */
    uint8_t leader;   /* index of the replica planned as leader; equals `count` if there is none */
    uint8_t leader_preference; /* the highest among its replicas on active nodes (R7) */
    bool has_held_leader;      /* its held_leader has a replica that may lead (R11) */
    bool lost, heavy;
};

/* The places [first, end) of one host's nodes. */
struct plan_host {
    uint16_t first, end;
    uint64_t capacity; /* of its active data nodes; 0 if there is none */
};

struct plan {
    const struct placement_input *in;
    struct placement_summary *sum;
    uint32_t group_count;
    uint16_t place_count;
    size_t zone_count, host_count, active, active_hosts, active_zones;
    size_t witnesses;        /* number of active witness nodes */
    uint8_t zone_voters_max; /* the limit of options.survive_zone (R4), or a number beyond reach */
    uint16_t home; /* the zone in which every group needs a replica (R4), or SHARES_NONE */
    /* Two thresholds for the deviation of a node's load from its fair share, where SHARES_FILL_ONE
     * is 100%. The planner starts to rebalance a node that deviates by more than `tolerance`, and
     * stops once the node is within `goal`. */
    uint64_t tolerance, goal;
    size_t work; /* remaining number of steps that rebalancing may take */
    /* The number of groups whose current leader the plan has replaced so far, and the most that one
     * plan may replace (rule R7 of placement.h). */
    size_t leaders_changed, leader_changes_max;

    struct shares shares;
    struct shares_zone *zone;
    uint16_t *zone_of;     /* zone index of each node, indexed by place (position in zone order) */
    uint16_t *zone_active; /* number of hosts with an active node in each zone */
    struct plan_host *host;
    uint16_t *host_of;  /* host index of each node, indexed by place */
    uint16_t *node_of;  /* maps a place (position in zone order) to an index into in->nodes */
    uint16_t *place_of; /* maps an index into in->nodes to a place (position in zone order) */
    struct plan_group *group;
    /* The index of the node on which each replica is planned. The array is indexed by the replica's
     * number across all groups (plan_replica_of). */
    uint16_t *replica_place;
    /* For each node, a doubly linked list of the replicas that are planned on it. `head` is indexed
     * by node; `next` and `prev` are indexed by replica. */
    uint32_t *head, *next, *prev;
    uint64_t *sorted; /* scratch array of sort keys, one per group or one per node */
    /* One flag per node: true if the node's load has deviated too far from its fair share, so the
     * planner must move load until the node is within the stricter threshold `goal`. */
    bool *rebalancing;
    /* By place: the number of groups that the node shares with the source and with the destination
     * of the move that is being rated. All zeros at other times. */
    int32_t *shared_from, *shared_to;
};

/* Sorts `key` in ascending order, in place, with heap sort. */
void plan_sort(uint64_t *key, size_t count);

/* The rating of a proposed rebalancing step. A step helps one overloaded or underloaded node (the
 * subject) by shifting load to or from one or two other nodes (the partners). */
enum plan_verdict {
    PLAN_WORSE,
    /* Rating of an acceptable rebalancing step: the worst imbalance among the nodes involved
     * shrinks, but another node than the one being helped ends up too far from its fair share of
     * the load. */
    PLAN_BETTER,
    /* Rating of a good rebalancing step: the unbalanced node gets closer to its fair share of the
     * load, and each other node involved stays close to its own share or gets no worse. */
    PLAN_GOOD,
};

struct plan_outcome {
    enum plan_verdict verdict;
    /* How far two nodes would be from their fair share of the load after a rebalancing step: the
     * node being helped (`subject`), and the worst of the other nodes involved (`partner`). */
    uint64_t subject, partner;
};

/* Returns true if a rebalancing step does not harm the node `partner`, which gives or takes load to
 * help another node. `then` is the partner's deviation from its fair share after the step. It must
 * be within the balancing goal, or no larger than the current deviation. */
bool plan_is_unharmed(const struct plan *pl, uint16_t partner, uint64_t then);
/* Rates a rebalancing step that should help the unbalanced node `subject` as good, acceptable or
 * worse. `o` has the nodes' deviations from their fair shares after the step. `unharmed` is true if
 * every other node involved stays close to its share or gets no worse. */
enum plan_verdict plan_verdict(const struct plan *pl, uint16_t subject,
                               const struct plan_outcome *o, bool unharmed);
/* Predicts and rates the result of shifting the amount of load `weight` between the unbalanced node
 * `subject` and another node, `partner`. The load leaves `subject` if that node is above its fair
 * share, and goes to it otherwise. */
struct plan_outcome plan_evaluate_shift(const struct plan *pl, uint16_t subject, uint16_t partner,
                                        uint64_t weight);
/* Returns true if the node's load is above its fair share. */
bool plan_is_over(const struct plan *pl, uint16_t place);
/* Returns true if the node may receive replicas that store data: it is up, is not being drained,
 * and is not a witness node (one that only votes). */
bool plan_node_is_active(const struct plan *pl, uint16_t place);
/* Computes each node's fair share of the load with the callback `shares`, and then caps each
 * group's weight (its contribution to a node's load) at the largest share. Capping shrinks the
 * shares, so both steps repeat until nothing is capped, for a bounded number of iterations. The
 * callback `clips` caps one group's weight and returns true if that changed the weight. */
void plan_compute_shares_and_clip(struct plan *pl, void (*shares)(struct plan *),
                                  bool (*clips)(struct plan_group *, uint64_t));
bool plan_clip(uint64_t *weight, uint64_t largest);
/* Returns true if a planned replica would have to be created, because its node does not yet hold a
 * voting replica of the group. */
bool plan_replica_is_new(const struct plan *pl, uint32_t replica);
/* Returns true if group `g` may get a replica on node `place` without having two replicas on one
 * host (R1), or too many or too few in one zone (R4). `leaving` is the index of the replica that
 * would be removed in exchange; pass an unused index if there is none. */
bool plan_may_place(const struct plan *pl, uint32_t g, uint16_t place, uint32_t leaving);
/* Returns the number of the planned replicas of group `g` whose lane has another index than that of
 * node `place` (R9). The replica with the index `leaving` does not count. */
int plan_lanes_apart(const struct plan *pl, uint32_t g, uint16_t place, uint32_t leaving);
/* Returns true if node `place` has a voter of group `g`, or the disk space for one (R10). */
bool plan_has_room(const struct plan *pl, uint32_t g, uint16_t place);
/* Returns true if the group's leader is on a node that is being drained (emptied for removal) but
 * must stay there, because the group would otherwise have too few replicas (rule R2 of
 * placement.h). */
bool plan_draining_leader_stays(const struct plan *pl, uint32_t g);
/* plan_link assigns a planned replica to the node with index `place` by adding it to that node's
 * list of replicas. plan_unlink removes a replica from its node's list. */
void plan_link(struct plan *pl, uint32_t replica, uint16_t place);
void plan_unlink(struct plan *pl, uint32_t replica);

/* Rebalances every node whose load deviates from its fair share by more than the tolerance, until
 * the node is close to its share or cannot be improved. The callback `rebalance` makes one
 * improving change for a node and returns false if it finds none. *stuck receives the number of
 * nodes that remain beyond the tolerance. */
void plan_rebalance_all(struct plan *pl, bool (*rebalance)(struct plan *pl, uint16_t place),
                        size_t *stuck);
/* Returns the cluster's imbalance: the largest deviation of an active node's load from its fair
 * share, in thousandths. */
uint32_t plan_imbalance(const struct plan *pl);

/* Returns true if the node has an empty voter of the group (R13). */
bool plan_voter_is_empty(const struct placement_group *g, uint16_t node);
/* Returns the number of further voters that the group can lose and still have a majority. It is
 * negative if the group has none, and so cannot change its members. */
int plan_spare_voters(const struct placement_input *in, const struct placement_group *g);

/* Moves planned replicas between nodes to even out the nodes' loads (rule R6 of placement.h). */
void plan_balance(struct plan *pl);
void plan_leaders(struct plan *pl); /* chooses and balances the leaders (rule R7 of placement.h) */

#endif
