/* Tracks each node's fair share of a load and its actual load, and finds the emptiest or fullest
 * node in a range of nodes. The replica placement planner uses it.
 *
 * Nodes are numbered from 0 to count - 1, with the nodes of one zone next to each other. Such a
 * number is called a place. A node's fill is its load divided by its target load, in fixed point:
 * SHARES_FILL_ONE means exactly its fair share. A segment tree over the places finds the lowest or
 * highest fill of any range in O(log count). Changing a load has the same cost.
 *
 * Fills that differ by less than about a thousandth are ordered by a hash of place and load. The
 * hash changes with every load, so groups of equal weight do not always land on the same set of
 * nodes. When a node dies, many nodes then share the work of rebuilding its replicas.
 *
 * The caller provides all memory, and there is no global state. The code uses no floating point,
 * because all nodes must compute identical results. */
#ifndef SYNOD_RING_SHARES_H
#define SYNOD_RING_SHARES_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#define SHARES_FILL_ONE ((uint64_t)1 << 20)
#define SHARES_NONE     UINT16_MAX

/* Exclusive upper bound for the load (the summed weight of replicas or leaders) on one node, and
 * for the total load of all nodes. */
#define SHARES_LOAD_MAX ((uint64_t)1 << 43)

struct shares {
    uint16_t count;
    uint32_t width; /* number of leaves in the segment tree, a power of two */
    /* Arrays with one element per node: its actual load, its fair share of the total load, the
     * ratio of the two in fixed point, and a sort key, which is that ratio with a tie-breaking hash
     * in its low bits. */
    uint64_t *load, *target, *fill, *rank;
    uint64_t *limit; /* per node: the largest load that it can ever hold */
    /* per node: its relative capacity; queries never return a node with capacity 0 */
    uint32_t *capacity;
    /* A segment tree that stores the least and the most loaded node (relative to its fair share) of
     * each range of node indexes, or SHARES_NONE if the range has no node. */
    uint16_t *low, *high;
};

/* One failure zone, which consists of the nodes with indexes [first, end). `limit` is the largest
 * total load that replica placement may assign to these nodes. */
struct shares_zone {
    uint16_t first, end;
    uint64_t limit;
};

/* Returns the number of bytes of memory that the caller must provide to shares_init to track the
 * loads of `count` nodes. */
size_t shares_size(size_t count);
/* Initializes the tracker of node loads for `count` nodes. Its arrays are placed in `memory`, which
 * the caller owns and which must have shares_size(count) bytes, aligned to 8. All capacities, loads
 * and limits start at 0. */
void shares_init(struct shares *l, size_t count, void *memory);

/* Computes each node's target load by dividing `total` in proportion to capacity. No node and no
 * zone gets more than its limit; the other nodes share the excess (the water-filling algorithm). */
void shares_compute_targets(struct shares *l, const struct shares_zone *zones, size_t zone_count,
                            uint64_t total);
/* Recomputes every node's ratio of actual load to fair share, and rebuilds the tree that finds the
 * least and the most loaded nodes. */
void shares_rebuild(struct shares *l);
/* Sets the load of the node with index `place`, and updates the tree that finds the least and the
 * most loaded nodes, in O(log n) time. */
void shares_set_load(struct shares *l, uint16_t place, uint64_t load);
/* shares_hide excludes the node with index `place` from searches for the least or the most loaded
 * node. shares_show includes the node again. */
void shares_hide(struct shares *l, uint16_t place);
void shares_show(struct shares *l, uint16_t place);

/* These two functions return the index of the least or the most loaded node, relative to its fair
 * share, among the node indexes [first, end). Both return SHARES_NONE if the range has no eligible
 * node. */
uint16_t shares_lowest(const struct shares *l, uint32_t first, uint32_t end);
uint16_t shares_highest(const struct shares *l, uint32_t first, uint32_t end);
/* These two functions compare the nodes with indexes `a` and `b`, and return the less or the more
 * loaded one, relative to its fair share. If one index is SHARES_NONE (no node), both return the
 * other index. */
uint16_t shares_lower(const struct shares *l, uint16_t a, uint16_t b);
uint16_t shares_higher(const struct shares *l, uint16_t a, uint16_t b);

/* Returns the ratio of a node's load to its fair share (`target`) as a fixed-point number, where
 * SHARES_FILL_ONE stands for 1. */
static inline uint64_t shares_fill(uint64_t load, uint64_t target)
{
    if (!target) return load ? SHARES_LOAD_MAX * SHARES_FILL_ONE : SHARES_FILL_ONE;
    return load * SHARES_FILL_ONE / target;
}

/* Returns how far the node with index `place` would be above or below its fair share if it had this
 * load. The result is a fraction of the share, where SHARES_FILL_ONE stands for 100%. */
static inline uint64_t shares_deviation(const struct shares *l, uint16_t place, uint64_t load)
{
    uint64_t fill = shares_fill(load, l->target[place]);
    return fill > SHARES_FILL_ONE ? fill - SHARES_FILL_ONE : SHARES_FILL_ONE - fill;
}

#endif
