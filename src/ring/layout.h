/* Decides when a cluster splits or merges its replication groups. The number of groups and their
 * hash slot ranges are called the layout (docs/internals/membership.md).
 *
 * Commands on several keys are cheapest within one group, so a cluster has one group until its
 * nodes, its size or its load require more. A change of the whole layout has two stages. First a
 * goal, the desired number of groups, is stored in the cluster map. Then groups are split or merged
 * one at a time until the goal is reached. A new leader of group 0 therefore continues the change.
 *
 * Group 0 cannot absorb another group. To merge all groups, it is reduced to hash slot 0, and it
 * then no longer counts as a data group.
 *
 * The functions are pure and may be called from any thread. */
#ifndef SYNOD_RING_LAYOUT_H
#define SYNOD_RING_LAYOUT_H

#include "ring/ring.h"

#define LAYOUT_GROUPS 16 /* the number of groups with which a cluster starts to shard */

/* Returns the number of groups that this many data nodes need: one if every node can hold every
 * group (`replicas` is at most the number of hosts), 16 for up to seven nodes, and otherwise the
 * power of two that is closest to four per node. A power of two gives groups of equal width, and
 * changes only when the cluster has doubled. */
uint32_t layout_groups_for_nodes(uint32_t data_nodes, uint32_t replicas);

/* The thresholds from the cluster's settings, with defaults for those that are not set. */
struct layout_limits {
    uint64_t period_ms;   /* all waiting times are multiples of this */
    uint64_t split_bytes; /* a larger group is split; groups merge below half of it in total */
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

/* The measurements that each node sends to the others. Rates are averages over a few seconds. */
struct layout_report {
    uint8_t busy_percent;       /* CPU time of its event loop, as a share of one core */
    uint64_t keyed_per_minute;  /* its clients' commands that have keys */
    uint64_t spread_per_minute; /* those of them that involve more than one hash slot */
    uint64_t bytes;             /* the size of its data on disk */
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
};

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
};

struct layout_input {
    const struct ring_settings *settings;
    struct layout_node node[NODE_POSITIONS + 1]; /* by position */
    struct layout_group *group;                  /* at least one, in the order of their slots */
    uint32_t group_count;
    uint64_t now_ms; /* monotonic, and greater than 0 */
    int64_t wall_ms; /* Unix time */
};

/* The memory between two decisions. All zeros is the initial state. Losing the memory only restarts
 * the waiting times. Times are layout_input.now_ms, and 0 means never. */
struct layout_state {
    uint64_t busy_since[NODE_POSITIONS + 1]; /* by position: since when it calls for a split */
    uint64_t spread_since;                   /* since when the commands call for a merge */
    uint64_t surplus_since;                  /* since when there are far too many groups */
    uint64_t declined_at;                    /* the last LAYOUT_DECLINE */
    uint64_t merge_at;                       /* the last LAYOUT_MERGE */
    uint32_t merge_absorbs;                  /* the group that it was to remove */
    uint16_t relieve_slot; /* first slot of a group that was split off for its load; 0: none */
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
    LAYOUT_FOR_NODES = 1, /* the number of data nodes calls for more or fewer groups */
    LAYOUT_FOR_SIZE,      /* `group` is too large, according to `peak` */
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
};

/* Decides the next action and updates `state`. Call it every few seconds and after each change of
 * the cluster map, but not while the previous action is still on its way to the map. */
struct layout_decision layout_decide(const struct layout_input *in, struct layout_state *state);

/* Returns the size on disk above which a group should be split. That is less than
 * layout_limits.split_bytes if such a group would be too large a part of a node's data to balance
 * the nodes. It does not read in->group. */
uint64_t layout_split_bytes(const struct layout_input *in);
/* Returns the number of groups, without a group 0 that has only slot 0. */
uint32_t layout_data_groups(const struct layout_input *in);
/* Returns the number of nodes in `state` (enum ring_node_state) that are not witnesses. */
uint32_t layout_data_nodes(const struct layout_input *in, uint8_t state);
/* Returns the percentage of all keyed commands that involve more than one hash slot, or -1 if the
 * cluster serves less than one such command per second. */
int layout_spread_percent(const struct layout_input *in);
/* Returns true if the commands would be faster in one group, but the cluster stays sharded because
 * it has more nodes than replicas. */
bool layout_should_warn(const struct layout_input *in);

#endif
