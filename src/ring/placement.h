/* Computes which nodes should hold the replicas of each group, and which replica should lead.
 *
 * placement_plan takes the current cluster (the nodes, and the nodes of each group's voters),
 * applies the rules below, and returns target nodes and a leader for each group.
 * placement_first_moves picks from that plan the few changes to start now. The caller carries them
 * out (add a learner, send a snapshot, promote the learner, remove the old voter) and plans again
 * when a move ends or a node changes state. A plan is never stored. It is a pure function of the
 * cluster map and of the groups' sizes and leaders, so equal input gives a bit-identical plan on
 * every node.
 *
 * The rules, in order of priority (node roles are in enum placement_role):
 *
 * R1. No host holds two replicas of one group. A host is one node, or several lanes in one zone.
 * R2. Only active nodes receive new replicas. A voter on a dead or unknown node is dropped. A voter
 *     on a down node is kept unless the live voters suffice without it. A voter on a draining node
 *     is replaced if an active node can take it, and is kept otherwise (groups_drain_blocked). If a
 *     group has too many voters, dead ones go first, then draining ones, then down ones.
 * R3. A group gets options.replicas replicas, but at most one for each host that has an active node
 *     or a down node with one of its voters.
 * R4. No zone holds two replicas of one group if there are at least as many zones as replicas. With
 *     fewer zones, the largest number in one zone is as small as the zones and their hosts allow.
 *     Voters on down nodes stay even if two of them share a zone. With options.survive_zone, a zone
 *     holds less than half of options.replicas, counting draining voters and the witness. This
 *     overrides R2 and R3, so a group may get fewer replicas. With options.voter_near_leaders, each
 *     group without a voter on a down node has a replica in the zone that R7 prefers most.
 * R5. A group keeps every voter that R2 to R4 do not remove, unless R6 moves it.
 * R6. Each node's weight should equal its fair share. A node is rebalanced only if it deviates by
 *     more than the tolerance, and then to within half the tolerance if possible. A small drift
 *     therefore moves nothing, and a rebalanced node stays stable. Two voters are exchanged only if
 *     the net weight shifted is at least an eighth of the weight copied. Every move or exchange
 *     must also improve the balance by that much. This rule moves no voter of a group that has a
 *     voter on a down node. It moves none at all while options.survive_zone leaves a group short,
 *     or while a group that needs a new replica has no majority.
 * R7. A group's leader is on an active node if the group has a voter on one. Among those voters,
 *     only the ones with the highest leader_preference may lead. For balance, a leader moves only
 *     from or to a node whose leader load deviates by more than the tolerance. One plan changes the
 *     known leaders of at most a quarter of the groups, apart from leaders that may no longer lead.
 * R8. A group gets a witness (a replica that votes but stores no data) if it has fewer replicas
 *     than desired because active nodes are lacking, and its replica count is even and at least
 *     two. It keeps its current witness while that node is up or down but not dead. Otherwise the
 *     group id selects one of the active witness nodes. With only two data nodes, three replicas
 *     thus become two replicas and a witness. A draining voter need not stay if a witness makes up
 *     for it. An odd count gets no witness, because the extra vote would only enlarge the majority.
 *     Witness nodes receive nothing else, and a witness has no weight. With options.survive_zone, a
 *     group also gets a witness if zones are lacking, but only from a zone that has room (R4).
 *
 * R9. Two nodes are neighbours if they share a group. Among the moves that satisfy R6, those that
 *     add the fewest neighbours are preferred (Cidon et al., "Copysets", USENIX ATC 2013). Fewer
 *     neighbours mean fewer heartbeats, and fewer sets of failures that stop a group. For the same
 *     reason, a group's replicas prefer lanes with equal indexes. The rule sets no hard limit, and
 *     never causes a move.
 * R10. A node receives no replica for which it lacks room, unless R2 to R4 require a replica and no
 *     permitted node has room. The caller must not start such a move. Each replica is compared with
 *     the present room alone, because the caller plans again before every move.
 * R11. An operator's choice overrides balance. R6 moves no voter of a group with `replicas_held`,
 *     and none from its `held_leader`. That node leads if R7 lets it. Other groups make up for the
 *     imbalance where they can.
 * R12. R6 moves no voter of a group that has had PLACEMENT_BALANCE_MOVES_MAX moves for balance. The
 *     caller carries out only a part of each plan, and successive plans can undo each other's
 *     parts. This rule ends any such cycle.
 * R13. R6 moves no voter of a group that has an empty voter. If that group has too many voters, the
 *     empty ones go before the others on active nodes.
 *
 * Weight. A group's weight combines its fraction of the total size, its fraction of the total load,
 * and an equal amount per group, in the ratio that the options give. All weights sum to
 * PLACEMENT_WEIGHT_ALL. The weight of a group is capped at the largest node's share, because a
 * heavier group fills any node (groups_heavy; such a group should be split).
 *
 * Fair share. A node's share is proportional to its capacity, except that a host holds at most one
 * replica of each group and a zone at most as many as R4 allows. The other nodes share the excess.
 * With three zones and three replicas, each zone's share is one replica of every group, regardless
 * of its capacity.
 *
 * A plan is a fixed point: planning again for the resulting cluster changes nothing, unless
 * `leaders_capped`, `work_exhausted` or `repair_blocked` reports unfinished work.
 *
 * The functions allocate nothing, borrow their arguments only for the call, and keep no state. They
 * may be called from any thread. */
#ifndef SYNOD_RING_PLACEMENT_H
#define SYNOD_RING_PLACEMENT_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#define PLACEMENT_REPLICAS_MAX 7
#define PLACEMENT_NODES_MAX    65534
#define PLACEMENT_GROUPS_MAX   (1u << 20)
#define PLACEMENT_WEIGHT_ALL   ((uint64_t)1 << 38)
/* Enough to move every replica of the largest group twice. */
constexpr uint8_t PLACEMENT_BALANCE_MOVES_MAX = 2 * PLACEMENT_REPLICAS_MAX;

/* The state of a node as the replica placement planner sees it, which determines whether the node
 * keeps, receives or loses replicas. */
enum placement_role {
    PLACEMENT_ACTIVE,   /* the node is up; it keeps its replicas and may receive more */
    PLACEMENT_DRAINING, /* the node is being drained; all its replicas move away */
    /* The node has been unreachable for longer than the dead-node timeout. Its replicas are rebuilt
     * on other nodes. */
    PLACEMENT_DEAD,
    /* The node is unreachable, but the dead-node timeout has not expired. It keeps its replicas,
     * receives no new ones, and leads no group. */
    PLACEMENT_DOWN,
};

struct placement_node {
    uint16_t id;       /* node id; never 0 */
    uint8_t role;      /* enum placement_role */
    uint16_t zone;     /* nodes with equal numbers are in the same zone */
    uint32_t capacity; /* relative weight; 100 is a standard node, and 0 is treated as 1 */
    bool witness;      /* the node holds only witness replicas, which vote but store no data (R8) */
    uint8_t leader_preference; /* of the node's zone (R7); 0 is the lowest */
    uint64_t room_bytes;       /* disk space for further replicas (R10); 0 means no limit */
    uint16_t host; /* nodes with equal numbers are on one host (R1); 0: a host by itself */
    uint8_t lane;  /* its index on that host (R9) */
};

struct placement_group {
    uint32_t id;
    uint64_t size; /* in bytes or in keys; all groups must use the same unit */
    uint64_t load; /* commands per second */
    uint8_t count; /* number of entries in `node`; 0 for a group that has no replicas yet */
    uint16_t node[PLACEMENT_REPLICAS_MAX]; /* distinct ids of the nodes that hold a voter now */
    uint16_t leader;                       /* node id of the current leader; 0 if unknown */
    uint64_t disk_bytes;                   /* the space that a new replica needs (R10) */
    bool replicas_held;                    /* see R11 */
    uint16_t held_leader;                  /* node id, or 0 */
    uint8_t empty;         /* bit i is set if node[i] is up, but has no usable replica (R13) */
    uint8_t balance_moves; /* since the cluster last changed (R12) */
};

struct placement_options {
    uint8_t replicas; /* desired replicas per group, from 1 to PLACEMENT_REPLICAS_MAX */
    /* How far the weight (combined size and traffic) of a node's replicas may deviate from the
     * node's fair share, in thousandths, before replicas are moved for balance. A typical value is
     * 50. */
    uint16_t tolerance_permille;
    /* The ratio in which data size, command rate and a constant amount per group contribute to a
     * group's weight, the quantity that placement balances across nodes. An example is 3:1:1; all
     * zeros mean 0:0:1. Size or command rate is ignored if it is zero for every group. */
    uint16_t size_part, load_part, count_part;
    bool survive_zone, voter_near_leaders; /* see R4 */
    bool leaders_by_load; /* only the load counts for a leader, whatever that ratio is */
};

/* Returns the options with which a cluster balances replicas by size and leaders by load. */
static inline struct placement_options placement_options_by_size(uint32_t replicas)
{
    return (struct placement_options){.replicas = (uint8_t)replicas,
                                      .tolerance_permille = 50,
                                      .size_part = 1,
                                      .leaders_by_load = true};
}

/* The current state of the cluster, as input for the replica placement planner. A group whose
 * replicas are being moved must be given as it will be after the move; otherwise two plans can undo
 * each other forever. The arrays are borrowed for the call. */
struct placement_input {
    const struct placement_node *nodes;   /* sorted by ascending id, without duplicates */
    size_t node_count;                    /* at most PLACEMENT_NODES_MAX */
    const struct placement_group *groups; /* sorted by ascending id, without duplicates */
    size_t group_count;                   /* at most PLACEMENT_GROUPS_MAX */
    struct placement_options options;
};

/* The planned replica nodes and leader of one group. */
struct placement_target {
    uint8_t count;
    /* Ids of the nodes that should hold the group's voting replicas: first those that already hold
     * one, in input order, and then the new ones. */
    uint16_t node[PLACEMENT_REPLICAS_MAX];
    uint16_t leader; /* node id of the planned leader, from `node`; 0 if none of them may lead */
    bool changed;    /* `node` differs from the group's current set of voters */
};

/* Statistics about a replica placement plan: how much it moves, how well it balances the nodes, and
 * which goals it could not meet. */
struct placement_summary {
    size_t groups_changed;
    size_t leaders_changed; /* counts only groups whose current leader is known */
    /* The number of replicas that the plan adds to existing groups. The first replicas of a new
     * group are not counted, because they copy no data. */
    size_t replicas_moved;
    uint64_t size_moved;
    /* The total weight (combined size and traffic) of the replicas that the plan copies to other
     * nodes. The weights of all groups sum to PLACEMENT_WEIGHT_ALL. */
    uint64_t weight_moved;
    /* A lower bound on the replica weight (combined size and traffic) that any valid placement plan
     * must move, for judging this plan's efficiency. It is the largest of three amounts: the weight
     * that the rules R2 to R4 force to move (such as all replicas of a draining node), the weight
     * that underloaded nodes lack (such as the whole share of a new node), and the excess weight of
     * overloaded nodes. Only nodes beyond the balance tolerance count. A plan may stay below this
     * bound by up to the tolerance. */
    uint64_t weight_minimum;
    /* The cluster's imbalance before and after the plan: the largest relative deviation of any
     * active node's replica load from its fair share, in thousandths. */
    uint32_t imbalance_before, imbalance_after;
    uint32_t leader_imbalance_before, leader_imbalance_after;
    /* The remaining fields report the placement goals that the plan could not meet, such as enough
     * replicas, spread across zones, and balance. */
    /* Number of groups that get fewer replicas than desired, because too few nodes can accept one
     * (rule R3). */
    size_t groups_under_replicated;
    /* Number of groups that have two replicas in the same failure zone, because there are fewer
     * zones than replicas or because replicas on unreachable nodes stay in place (rule R4). */
    size_t groups_crowded;
    /* Number of groups that must keep a voting replica on a node that is being drained (emptied for
     * removal), because no other node can take the replica (rule R2). */
    size_t groups_drain_blocked;
    /* Number of groups whose voting replicas are all on dead nodes. The plan leaves these groups
     * unchanged, because no replica remains to copy the data from. */
    size_t groups_lost;
    /* Number of groups that should be split, because their combined size and load exceeds one
     * node's fair share. */
    size_t groups_heavy;
    /* Number of nodes that remain too far above or below their fair share of the load, because no
     * move or exchange of replicas improves them. */
    size_t nodes_stuck;
    /* True if balancing needs more leader transfers than the plan contains, because one plan may
     * change the leaders of at most a quarter of the groups (rule R7). */
    bool leaders_capped;
    bool work_exhausted; /* the planner reached its step limit, so the caller should plan again */
    bool repair_blocked; /* a group that needs a new replica has no majority, so R6 has paused */
};

/* Returns the number of bytes of scratch memory that the caller must provide for planning the
 * replica placement (placement_plan, placement_first_moves) of this many nodes and groups. */
size_t placement_scratch_size(size_t nodes, size_t groups);

/* Computes the target nodes and the leader of every group.
 *
 * `scratch` must have placement_scratch_size bytes, aligned as by malloc; its contents do not
 * matter. `targets` receives one element per input group, in input order. Invalid input, such as
 * unsorted ids or a duplicate voter, is a bug in the caller and fails an assertion. The time is
 * about O(replicas * log nodes), plus O(replicas on two nodes) for each replica that is moved for
 * balance. */
void placement_plan(const struct placement_input *in, void *scratch,
                    struct placement_target *targets, struct placement_summary *summary);

/* Returns the largest deviation of an active node's size from its fair share, in thousandths.
 * Unlike placement_summary, it ignores the load and does not cap heavy groups. `scratch` is as for
 * placement_plan. */
uint32_t placement_size_imbalance(const struct placement_input *in, void *scratch);

/* One step in changing a group's membership: it adds a replica, removes a replica, or replaces one
 * replica by another. Further differences between the group and its planned target need later
 * steps. */
struct placement_move {
    uint32_t group; /* group id */
    /* Id of the node that sends the group's data to the new replica, which is the leader's node if
     * that is up; 0 if the move adds no replica. */
    uint16_t source;
    uint16_t add;  /* node that receives a replica; 0: none */
    uint16_t drop; /* node that loses its replica once the new replica votes; 0: none */
    /* With options.survive_zone, a step adds or removes two replicas at once if one zone would
     * otherwise hold half of the voters in between. */
    uint16_t add_too, drop_too;
};

struct placement_limits {
    uint16_t total;    /* maximum number of concurrent moves in the cluster */
    uint16_t per_node; /* maximum number of concurrent moves that one host sends or receives */
    /* Moves for balance begin at this group id and wrap around. Pass the id after that of the last
     * move. If one group always came first, two plans could move it back and forth forever, each as
     * the first part of a different way to a balance. */
    uint32_t first_group;
    /* If not NULL, only the moves that it accepts are considered. */
    bool (*permits)(void *ctx, const struct placement_move *move);
    void *ctx;
};

/* Selects the replica moves to start now from a placement plan (`targets`), most urgent first.
 * Groups with a voter on a dead node or with too few voters come first, ordered by how close they
 * are to losing their majority. Groups with a voter on a draining node follow, then those with too
 * many voters in all or in one zone, and then all others.
 *
 * `running` lists the moves in progress. They count against the limits on concurrent moves, and
 * their groups are skipped. Groups without any replica are skipped too, and so are groups without a
 * majority of voters up, because they cannot commit a membership change. A move that only removes a
 * replica copies no data, so only the cluster-wide limit applies to it. With options.survive_zone,
 * every move satisfies zone_margin_permits (zones.h), and a group without such a move is skipped.
 *
 * Returns the number of moves written to `moves`, which must have space for limits.total elements.
 * `scratch` is working memory of placement_scratch_size bytes. */
size_t placement_first_moves(const struct placement_input *in,
                             const struct placement_target *targets,
                             const struct placement_move *running, size_t running_count,
                             struct placement_limits limits, void *scratch,
                             struct placement_move *moves);

#endif
