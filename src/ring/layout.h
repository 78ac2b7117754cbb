/* Decides when a cluster splits or merges its replication groups. The number of groups and their
 * hash slot ranges are called the layout (docs/internals/membership.md).
 *
 * Commands on several keys are cheapest within one group, so a cluster has one group until its
 * lanes, its disks or its load require more. A change of the whole layout has two stages. First a
 * goal, the desired number of groups, is stored in the cluster map. Then groups are split or merged
 * one at a time until the goal is reached. A new leader of group 0 therefore continues the change.
 *
 * A change for load rests on a forecast, so it is a trial: the map keeps the busiest node's earlier
 * CPU time per command, and the change is reverted if that time has risen.
 *
 * Group 0 cannot absorb another group. To merge all groups, it is reduced to hash slot 0, and it
 * then no longer counts as a data group.
 *
 * The functions are pure and may be called from any thread. */
#ifndef SYNOD_RING_LAYOUT_H
#define SYNOD_RING_LAYOUT_H

#include "ring/ring.h"

#define LAYOUT_PPM_MAX         1000000u /* one core */
#define LAYOUT_PPM_PER_PERCENT 10000u
#define LAYOUT_COMMANDS_MIN    60 /* per minute; fewer do not describe the traffic */

/* Returns the groups for this many lanes or restored nodes: one if every node can hold every
 * group (`replicas` is at most the number of hosts), 16 for up to seven nodes, and otherwise the
 * power of two that is closest to four per node. A power of two gives groups of equal width, and
 * changes only when the cluster has doubled. */
uint32_t layout_groups_for_nodes(uint32_t data_nodes, uint32_t replicas);
/* Returns the smallest multiple of `groups` with which every node leads, and none over 9/8 of its
 * share. Splits can reach a multiple with equal widths. Both arguments must be positive. */
uint32_t layout_groups_to_spread(uint32_t groups, uint32_t nodes);

/* The thresholds from the cluster's settings, with defaults for those that are not set. */
struct layout_limits {
    uint64_t period_ms;   /* all waiting times are multiples of this */
    uint64_t split_bytes; /* see layout_split_bytes; groups merge below half of it in total */
    /* Placement adds this to each group's size, so that a few keys more or less move nothing. */
    uint64_t group_bytes_min;
    uint8_t busy_percent; /* a node that uses more of one core for its event loop is overloaded */
};
struct layout_limits layout_limits(const struct ring_layout *settings);

/* ---- measurements ---- */

/* Describes how the size or the load of one group is distributed over its hash slots. */
struct layout_peak {
    uint64_t amount;           /* 0: there is no such group */
    uint16_t slot_lo, slot_hi; /* the group's slots [slot_lo, slot_hi) when it was measured */
    uint16_t split_at;         /* the slot that divides the amount most evenly */
    uint16_t median;           /* the slot that contains the middle of the amount */
    uint8_t median_percent;    /* that slot's share; a slot with over 50 % is always the median */
};

/* Returns the size or the load of the hash slots [lo, hi). */
typedef uint64_t layout_weigh_fn(void *ctx, uint16_t lo, uint16_t hi);
/* Measures the slots [lo, hi), which must not be empty. Calls `weigh` at most 17 times. */
struct layout_peak layout_peak_measure(uint16_t lo, uint16_t hi, layout_weigh_fn *weigh, void *ctx);
/* Returns true if a split would help, because no single slot has most of the amount. */
bool layout_peak_is_divisible(const struct layout_peak *p);

/* The round-trip time from one node to the node at `position`. All zeros mean none. */
struct layout_link {
    uint16_t position;
    uint32_t rtt_us;
};
void layout_link_put(struct buf *out, struct layout_link link);
/* Reads the next link of a sequence. Returns false at its end, or if it is malformed. */
bool layout_link_next(struct reader *r, struct layout_link *link);

/* The kinds of commands that a node counts (node/core/traffic.h). */
enum layout_counter {
    LAYOUT_KEYED,  /* all commands with keys */
    LAYOUT_WRITES, /* those that may write */
    /* The rest are the ways in which a command can involve several hash slots. */
    LAYOUT_MULTI_KEY,
    LAYOUT_PIPELINED, /* it must keep its order with a command on another slot */
    LAYOUT_SCRIPTED,
    LAYOUT_BLOCKING,
    LAYOUT_COUNTERS
};

/* The measurements that each node sends to the others. Rates are averages over a few seconds. */
struct layout_report {
    uint32_t busy_ppm;                    /* CPU time of its event loop, in millionths of a core */
    uint64_t per_minute[LAYOUT_COUNTERS]; /* its clients' commands */
    uint64_t bytes;                       /* the size of its data on disk */
    /* A local group above layout_split_bytes, if there is one. The amount is in bytes. */
    struct layout_peak largest;
    /* The busiest group that it leads. The amount is its percentage of the node's commands. */
    struct layout_peak hottest;
    struct layout_link farthest; /* its longest link to a node that it reaches */
    struct bytes nearest;        /* its shortest link into each zone, from layout_link_put */
};
void layout_report_encode(const struct layout_report *r, struct buf *out);
/* Returns false if the input is malformed. r->nearest points into `in`. */
bool layout_report_decode(struct bytes in, struct layout_report *r);

/* ---- decisions ---- */

struct layout_node {
    uint16_t id;
    uint8_t state; /* enum ring_node_state */
    bool witness;
    bool reported; /* `report` is recent */
    struct layout_report report;
    uint16_t host; /* a position that is the same for all lanes of a host; 0: a host by itself */
    uint16_t zone; /* below NODE_POSITIONS, and equal for the nodes of a zone */
    uint8_t leader_preference; /* as in struct placement_node */
    uint64_t room_bytes;       /* its disk space for further data; UINT64_MAX if unknown */
};

static inline bool layout_node_is_serving(const struct layout_node *n)
{
    return n->state == RING_NODE_SERVING && !n->witness;
}

struct layout_group {
    uint32_t id;
    uint16_t slot_lo, slot_hi;
    uint16_t leader;        /* node id; 0: the group is unavailable */
    struct node_set voters; /* the nodes that could lead it */
    bool moving;            /* its members are changing */
    bool resizing;          /* it takes part in a split or a merge */
    bool healthy; /* all its members are on nodes that are reachable, not draining and not full */
    bool lacks_room;     /* the previous group's nodes lack the space or the zones for it */
    uint64_t disk_bytes; /* of one replica; 0 if unknown */
    bool held;           /* an operator has placed its replicas or its leader (struct ring_hold) */
};

struct layout_input {
    const struct ring_settings *settings;
    struct layout_node node[NODE_POSITIONS + 1]; /* by position */
    struct layout_group *group;                  /* at least one, in the order of their slots */
    uint32_t group_count;
    uint64_t now_ms; /* monotonic, and greater than 0 */
    int64_t wall_ms; /* Unix time */
};

/* Whether a split would relieve the busiest node, or else why not. */
enum layout_verdict {
    LAYOUT_NOT_NEEDED,
    LAYOUT_SPLIT_PAYS,
    LAYOUT_BUSY_WITH_CLIENTS, /* the node leads no busy group */
    LAYOUT_HOT_SLOT,
    LAYOUT_NO_IDLE_NODE,
    LAYOUT_SPREAD,   /* too many commands involve several slots */
    LAYOUT_DID_HARM, /* a trial has failed with the same traffic */
};

struct layout_forecast {
    struct ring_traffic traffic;
    uint64_t keyed_per_minute; /* of all nodes */
    uint8_t main_spread;       /* enum layout_counter: the commonest way to involve several slots */
    uint16_t busiest;          /* a position; 0 if no node has reported any CPU time */
    uint32_t busy_ppm;         /* of that node */
    uint32_t goal; /* the groups after a split; 0 if only that node's hottest group would split */
    uint32_t predicted_percent; /* the busiest node's CPU time after the split, relative to now */
    uint8_t verdict;            /* enum layout_verdict */
    bool merge_pays; /* the commands would be cheaper for the busiest node in one group */
};
struct layout_forecast layout_forecast(const struct layout_input *in);
/* Returns a static word for the cause that keeps a busy node's groups from splitting, or "". */
const char *layout_obstacle_name(const struct layout_forecast *f);

/* The memory between two decisions. All zeros is the initial state. Losing the memory only restarts
 * the waiting times. Times are layout_input.now_ms, and 0 means never. */
struct layout_state {
    double busy_ppm, keyed_per_minute; /* moving averages of the forecast's fields */
    uint64_t averaged_at;
    uint16_t nodes;         /* traffic.nodes at that time */
    uint64_t busy_since;    /* since when a split would pay */
    uint64_t settled_since; /* since when the layout on trial has been complete and healthy */
    uint64_t spread_since;  /* since when the commands call for a merge */
    uint64_t surplus_since; /* since when there are far too many groups */
    uint64_t declined_at;   /* the last LAYOUT_DECLINE */
    uint64_t merge_at;      /* the last LAYOUT_MERGE */
    uint32_t merge_absorbs; /* the group that it was to remove */
    uint16_t relieve_slot;  /* first slot of a group that was split off for its load; 0: none */
};

enum layout_action {
    LAYOUT_NOTHING,
    LAYOUT_SET_GOAL, /* store `goal` in the cluster map; 0 ends the change */
    LAYOUT_SPLIT,    /* split `group` at `slot` */
    LAYOUT_MERGE,    /* let `group` absorb the group with the next higher slots */
    LAYOUT_TRANSFER, /* let `node` lead `group` */
    LAYOUT_DECLINE,  /* change nothing, but tell the operator why a split would not help */
};

enum layout_reason {
    LAYOUT_FOR_NODES = 1, /* lanes need more groups, or a shrunken cluster fewer */
    LAYOUT_FOR_SIZE,      /* `group` is too large, according to `peak` */
    LAYOUT_FOR_SPACE,     /* `node` is short of disk space, and a part of `group` could move */
    LAYOUT_FOR_TRIAL,     /* a trial has ended with `cost_ns` */
    LAYOUT_FOR_LOAD,      /* `group` overloads `node`, according to `peak` */
    LAYOUT_FOR_COMMANDS,  /* many commands involve several slots */
    LAYOUT_FOR_GOAL,      /* a step towards the stored goal, or its completion */
    LAYOUT_FOR_LIMIT,     /* the goal is abandoned, because no group id or slot is left */
};

struct layout_decision {
    uint8_t action; /* enum layout_action */
    uint8_t reason; /* enum layout_reason */
    /* Replicas should move only to repair a group or to drain a node, because the layout is about
     * to change. */
    bool hold_moves;
    uint16_t slot, node;
    uint32_t goal, group;
    struct layout_peak peak;
    uint64_t cost_ns;
    struct ring_trial trial; /* store it with a goal, and with a split if its state changes */
};

/* Decides the next action and updates `state`. Call it every few seconds and after each change of
 * the cluster map, but not while the previous action is still on its way to the map. */
struct layout_decision layout_decide(const struct layout_input *in, struct layout_state *state);

/* Returns the size on disk above which a group of the node at `position` should be split, or
 * UINT64_MAX. While that node is short of space, parts of this size can move to an emptier one. */
uint64_t layout_split_bytes(const struct layout_input *in, uint16_t position);
/* Returns the number of groups, without a group 0 that has only slot 0. */
uint32_t layout_data_groups(const struct layout_input *in);
/* Returns the number of nodes in `state` (enum ring_node_state) that are not witnesses. */
uint32_t layout_data_nodes(const struct layout_input *in, uint8_t state);
/* Returns a number of groups that would give every data node a share, or 0 if there are enough
 * replicas for all of them. */
uint32_t layout_groups_to_fill(const struct layout_input *in);

#endif
