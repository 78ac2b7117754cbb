/* The internal state of the replica placement planner, for use by placement*.c only. placement.c
 * describes the algorithm, and placement.h states the rules R1 to R8. A "place" is a node's index
 * when the nodes are sorted by zone and then by id. */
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

/* The planner's working state for one group. It counts only the replicas that are planned on active
 * nodes or kept on down nodes. */
struct plan_group {
    uint64_t weight;
    uint64_t leader_weight; /* weight that leading this group adds to a node's leader load */
    uint8_t count;          /* number of replicas planned so far */
    uint8_t desired;        /* number of replicas that the group should get (R3) */
    uint8_t spread;         /* maximum number of its replicas in one zone (R4) */
    /* Number of its replicas on down nodes. These have the lowest indexes in the group. */
    uint8_t down;
    uint8_t draining; /* number of its current voters on draining nodes */
    uint8_t leader;   /* index of the replica planned as leader; equals `count` if there is none */
    bool lost, heavy;
};

struct plan {
    const struct placement_input *in;
    struct placement_summary *sum;
    uint32_t group_count;
    uint16_t place_count;
    size_t zone_count, active, active_zones;
    size_t witnesses; /* number of active witness nodes */
    /* Deviations from the fair share, where SHARES_FILL_ONE is 100%. Rebalancing starts on a node
     * beyond `tolerance` and stops at `goal`. */
    uint64_t tolerance, goal;
    size_t work; /* remaining number of steps that rebalancing may take */
    /* How many known leaders the plan has changed so far, and the limit for that (R7). */
    size_t leaders_changed, leader_changes_max;

    struct shares shares;
    struct shares_zone *zone;
    uint16_t *zone_of;     /* zone index of each node, indexed by place (position in zone order) */
    uint16_t *zone_active; /* number of active nodes in each zone */
    uint16_t *node_of;     /* maps a place (position in zone order) to an index into in->nodes */
    uint16_t *place_of;    /* maps an index into in->nodes to a place (position in zone order) */
    struct plan_group *group;
    /* the node (place) of each planned replica, indexed by plan_replica_of */
    uint16_t *replica_place;
    /* A doubly linked list of the planned replicas on each node. `head` is indexed by node (place);
     * `next` and `prev` are indexed by replica. */
    uint32_t *head, *next, *prev;
    uint64_t *sorted; /* scratch array of sort keys, one per group or one per node */
    /* Per node (place): true if the node has exceeded the balance tolerance and must be brought to
     * within `goal` of its fair share. */
    bool *rebalancing;
};

/* Sorts `key` in ascending order, in place, with heap sort. */
void plan_sort(uint64_t *key, size_t count);

/* Rates a proposed rebalancing step. A step helps one unbalanced node (the subject) by shifting
 * weight to or from one or two other nodes (the partners). */
enum plan_verdict {
    PLAN_WORSE,
    /* The worst deviation among these nodes shrinks, but a partner ends up further from its fair
     * share than the goal allows. */
    PLAN_BETTER,
    /* The unbalanced node improves, and each partner either stays within the goal or is no worse
     * than before. */
    PLAN_GOOD,
};

struct plan_outcome {
    enum plan_verdict verdict;
    /* Deviations from the fair share after the step: of the unbalanced node, and of its worst
     * partner. */
    uint64_t subject, partner;
};

/* Returns true if a deviation of `then` from its fair share is acceptable for node `partner`: it is
 * within the balancing goal, or no larger than the node's current deviation. */
bool plan_is_unharmed(const struct plan *pl, uint16_t partner, uint64_t then);
/* Rates a rebalancing step for node `subject` from the deviations in `o`, which the step would
 * produce. `unharmed` is true if plan_is_unharmed holds for every partner node. */
enum plan_verdict plan_verdict(const struct plan *pl, uint16_t subject,
                               const struct plan_outcome *o, bool unharmed);
/* Rates shifting `weight` between the unbalanced node `subject` and node `partner`. The weight
 * leaves `subject` if that node is above its fair share, and goes to it otherwise. */
struct plan_outcome plan_evaluate_shift(const struct plan *pl, uint16_t subject, uint16_t partner,
                                        uint64_t weight);
/* Returns true if the node's load is above its fair share. */
bool plan_is_over(const struct plan *pl, uint16_t place);
/* Returns true if the node may receive data replicas: it is active and not a witness node. */
bool plan_node_is_active(const struct plan *pl, uint16_t place);
/* Computes the nodes' fair shares with the callback `shares`, then caps each group's weight at the
 * largest share. Capping shrinks the shares, so both steps repeat until nothing is capped, for a
 * bounded number of rounds. The callback `clips` caps one group's weight with plan_clip and returns
 * true if it changed the weight. */
void plan_compute_shares_and_clip(struct plan *pl, void (*shares)(struct plan *),
                                  bool (*clips)(struct plan_group *, uint64_t));
bool plan_clip(uint64_t *weight, uint64_t largest);
/* Returns true if this planned replica is on a node that holds none of the group's current
 * voters. */
bool plan_replica_is_new(const struct plan *pl, uint32_t replica);
/* Returns true if group `g` may get a replica on node `place` without having two replicas on one
 * node (R1) or too many in one zone (R4). `leaving` is the index of the replica that would be
 * removed in exchange; pass an unused index if there is none. */
bool plan_may_place(const struct plan *pl, uint32_t g, uint16_t place, uint32_t leaving);
/* Returns true if the group's leader is on a draining node but must stay there, because the group
 * would otherwise lack replicas (R2). */
bool plan_draining_leader_stays(const struct plan *pl, uint32_t g);
/* Assigns a planned replica to node `place` and adds it to that node's list. plan_unlink removes it
 * from the list. */
void plan_link(struct plan *pl, uint32_t replica, uint16_t place);
void plan_unlink(struct plan *pl, uint32_t replica);

/* Brings every node that deviates from its fair share by more than the tolerance to within the
 * goal, or as close as possible. The callback `rebalance` makes one step for a node and returns
 * false if it finds none. *stuck receives the number of nodes that remain beyond the tolerance. */
void plan_rebalance_all(struct plan *pl, bool (*rebalance)(struct plan *pl, uint16_t place),
                        size_t *stuck);
/* Returns the largest deviation of an active node from its fair share, in thousandths. */
uint32_t plan_imbalance(const struct plan *pl);

/* moves replicas to balance the nodes (rule R6 of placement.h) */
void plan_balance(struct plan *pl);
void plan_leaders(struct plan *pl); /* chooses and balances the leaders (rule R7 of placement.h) */

#endif
