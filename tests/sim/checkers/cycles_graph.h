/* A graph of dependencies between transactions, with a search for its shortest cycles. The module
 * performs no I/O. It uses no recursion, so that long histories do not need a deep stack. */
#ifndef SYNOD_SIM_CHECKERS_CYCLES_GRAPH_H
#define SYNOD_SIM_CHECKERS_CYCLES_GRAPH_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

/* The reason why transaction `from` must precede transaction `to`. The values are bit flags, and a
 * set of kinds is their bitwise OR. */
enum dependency {
    DEPENDS_WW = 1,        /* `from` wrote the version that precedes the one that `to` wrote */
    DEPENDS_WR = 2,        /* `to` read a value that `from` wrote */
    DEPENDS_RW = 4,        /* `from` read the key and did not see the write of `to` */
    DEPENDS_RT = 8,        /* `from` ended before `to` began */
    DEPENDS_PIPELINE = 16, /* `from` precedes `to` in one pipeline, and both use the key */
};

struct graph_edge {
    uint32_t from, to;
    uint8_t kind;
    /* The list key and the appended value that cause this dependency between two transactions;
     * unused for a real-time dependency. For a write-write dependency, `before` is the value that
     * the earlier transaction appended. */
    uint32_t key, value, before;
};

/* A directed graph. The initializer {.nodes = n} gives a graph with n nodes and no edges. */
struct graph {
    uint32_t nodes;
    struct graph_edge *edge; /* graph_components sorts the edges by `from` */
    size_t edges, capacity;
    size_t *start;       /* index of each node's first edge; start[nodes] is the number of edges */
    uint32_t *component; /* per node: id of its strongly connected component */
};

void graph_add(struct graph *g, struct graph_edge edge);
void graph_deinit(struct graph *g);

/* Computes the strongly connected components (Tarjan 1972) and returns true if the graph has a
 * cycle. Call it exactly once, after adding all edges. */
bool graph_components(struct graph *g);

/* Finds the shortest cycle of transaction dependencies that has one edge of a kind in the bit set
 * `first` and any number of edges of the kinds in the bit set `rest`. Stores the edges in path
 * order in `cycle`, which needs space for one edge per graph node. Returns the length, or 0 if
 * there is no such cycle. Call graph_components first. */
uint32_t graph_shortest_cycle(const struct graph *g, unsigned first, unsigned rest,
                              struct graph_edge *cycle);

#endif
