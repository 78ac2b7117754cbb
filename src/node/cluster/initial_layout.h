/* The groups with which a new cluster starts: their hash slots and the nodes of their replicas.
 *
 * An empty cluster deals out groups of equal width in turn. A cluster that is restored from a
 * backup has data from the start, so `synod restore` plans its layout by the rules of
 * ring/placement.h, and each node restores only its own groups. All initial nodes compute the
 * layout independently, so equal input gives an identical result.
 *
 * The functions keep no state and may be called from any thread. */
#ifndef SYNOD_NODE_CLUSTER_INITIAL_LAYOUT_H
#define SYNOD_NODE_CLUSTER_INITIAL_LAYOUT_H

#include "ring/placement.h"
#include "ring/ring.h"

#define INITIAL_NODES_MAX 16

struct initial_group {
    uint16_t slot_lo, slot_hi;
    uint16_t node[PLACEMENT_REPLICAS_MAX]; /* the first initial_layout.replicas are used */
    uint64_t live_bytes, disk_bytes;       /* estimates for one replica; not encoded */
};

/* {0} is valid and has no groups. */
struct initial_layout {
    uint32_t node_count, replicas, group_count;
    struct initial_node {
        char zone[RING_ZONE_BYTES]; /* empty if it is not known */
        uint32_t capacity;          /* 0 if it is not known */
    } node[INITIAL_NODES_MAX + 1];  /* by node id, from 1 */
    struct initial_group *group;    /* owned; by group id, which is the order of the slots */
};

void initial_layout_deinit(struct initial_layout *l);

/* Returns the number of replicas of a new cluster for which the operator has chosen none. */
static inline uint32_t initial_replicas(uint32_t node_count)
{
    return node_count < 5 ? node_count : 5;
}

/* Returns the layout of an empty cluster. */
struct initial_layout initial_layout_even(uint32_t node_count, uint32_t replicas, uint32_t groups);

/* Places the groups of `l`, which must have its nodes, its number of replicas, and the slots and
 * sizes of the old cluster's groups. First cuts the slots anew if the new cluster needs another
 * number of groups: `groups`, or if that is 0, enough for its nodes. */
void initial_layout_plan(struct initial_layout *l, uint32_t groups);

bool initial_layout_holds(const struct initial_layout *l, uint32_t group, uint16_t node);

void initial_layout_encode(const struct initial_layout *l, struct buf *out);
/* Returns false, and leaves *l without groups, if the input is malformed. */
bool initial_layout_decode(struct bytes in, struct initial_layout *l);

#endif
