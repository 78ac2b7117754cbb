#include "sim/checkers/cycles_graph.h"

#include "base/array.h"
#include "base/assert.h"
#include "base/mem.h"

#include <string.h>

void graph_add(struct graph *g, struct graph_edge edge)
{
    ASSERT(edge.from < g->nodes && edge.to < g->nodes && edge.from != edge.to && !g->start);
    ARRAY_RESERVE(g->edge, g->capacity, g->edges + 1);
    g->edge[g->edges++] = edge;
}

void graph_deinit(struct graph *g)
{
    mem_free(g->edge);
    mem_free(g->start);
    mem_free(g->component);
    *g = (struct graph){0};
}

/* ---- strongly connected components ---- */

static void edges_sort(struct graph *g)
{
    struct graph_edge *sorted = mem_alloc((g->edges + 1) * sizeof *sorted);
    g->start = mem_zalloc((g->nodes + 2) * sizeof *g->start);
    for (size_t i = 0; i < g->edges; i++) g->start[g->edge[i].from + 2]++;
    for (uint32_t n = 1; n <= g->nodes; n++) g->start[n + 1] += g->start[n];
    for (size_t i = 0; i < g->edges; i++) sorted[g->start[g->edge[i].from + 1]++] = g->edge[i];
    mem_free(g->edge);
    g->edge = sorted;
}

/* State of Tarjan's algorithm. Nodes are numbered in visiting order. `low` is the lowest number
 * that a node is known to reach among the nodes that have no component yet. */
struct visit {
    struct graph *g;
    uint32_t *number, *low; /* per node; number 0 means unvisited */
    size_t *next;           /* per node: the next edge to follow */
    /* open: visited nodes without a component; path: from the root to the current node */
    uint32_t *open, *path;
    uint32_t opens, depth, visited;
    bool cyclic;
};

static void visit_enter(struct visit *v, uint32_t node)
{
    v->number[node] = v->low[node] = ++v->visited;
    v->next[node] = v->g->start[node];
    v->open[v->opens++] = node;
    v->path[v->depth++] = node;
}

static void visit_reaches(struct visit *v, uint32_t node, uint32_t number)
{
    if (number < v->low[node]) v->low[node] = number;
}

static void visit_leave(struct visit *v)
{
    uint32_t node = v->path[--v->depth], last;
    if (v->depth) visit_reaches(v, v->path[v->depth - 1], v->low[node]);
    if (v->low[node] != v->number[node]) return;
    v->cyclic |= v->open[v->opens - 1] != node;
    do {
        last = v->open[--v->opens];
        v->g->component[last] = node + 1;
    } while (last != node);
}

static void visit_from(struct visit *v, uint32_t root)
{
    const struct graph *g = v->g;
    visit_enter(v, root);
    while (v->depth) {
        uint32_t node = v->path[v->depth - 1];
        if (v->next[node] == g->start[node + 1]) {
            visit_leave(v);
            continue;
        }
        uint32_t to = g->edge[v->next[node]++].to;
        if (!v->number[to])
            visit_enter(v, to);
        else if (!g->component[to])
            visit_reaches(v, node, v->number[to]);
    }
}

bool graph_components(struct graph *g)
{
    size_t bytes = (g->nodes + 1) * sizeof(uint32_t);
    ASSERT(!g->start);
    edges_sort(g);
    g->component = mem_zalloc(bytes);
    struct visit v = {.g = g,
                      .number = mem_zalloc(bytes),
                      .low = mem_alloc(bytes),
                      .next = mem_alloc((g->nodes + 1) * sizeof(size_t)),
                      .open = mem_alloc(bytes),
                      .path = mem_alloc(bytes)};
    for (uint32_t n = 0; n < g->nodes; n++)
        if (!v.number[n]) visit_from(&v, n);
    ASSERT(v.opens == 0 && v.visited == g->nodes);
    mem_free(v.number);
    mem_free(v.low);
    mem_free(v.next);
    mem_free(v.open);
    mem_free(v.path);
    return v.cyclic;
}

/* ---- cycles ---- */

struct search {
    const struct graph *g;
    unsigned rest;
    uint32_t round;           /* number of the current search */
    uint32_t *seen;           /* per node: the last round that reached it */
    uint32_t *length, *queue; /* length: per node, its distance from the start */
    size_t *by;               /* per node: the edge through which it was reached */
};

/* Searches breadth first. Returns the length of the shortest path if it is below `bound`, and
 * otherwise 0. */
static uint32_t search_path(struct search *s, uint32_t from, uint32_t to, uint32_t bound)
{
    const struct graph *g = s->g;
    uint32_t head = 0, tail = 0;
    s->seen[from] = ++s->round;
    s->length[from] = 0;
    s->queue[tail++] = from;
    while (head < tail) {
        uint32_t node = s->queue[head++], length = s->length[node] + 1;
        if (length >= bound) return 0;
        for (size_t i = g->start[node]; i < g->start[node + 1]; i++) {
            const struct graph_edge *e = &g->edge[i];
            if (!(e->kind & s->rest) || s->seen[e->to] == s->round) continue;
            if (g->component[e->to] != g->component[from]) continue;
            s->seen[e->to] = s->round;
            s->length[e->to] = length;
            s->by[e->to] = i;
            if (e->to == to) return length;
            s->queue[tail++] = e->to;
        }
    }
    return 0;
}

/* Stores the cycle that consists of the edge `first` and the return path that was just found. */
static void cycle_take(const struct search *s, const struct graph_edge *first, uint32_t path_length,
                       struct graph_edge *cycle)
{
    uint32_t node = first->from;
    cycle[0] = *first;
    for (uint32_t i = path_length; i > 0; i--) {
        cycle[i] = s->g->edge[s->by[node]];
        node = cycle[i].from;
    }
    ASSERT(node == first->to);
}

uint32_t graph_shortest_cycle(const struct graph *g, unsigned first, unsigned rest,
                              struct graph_edge *cycle)
{
    size_t bytes = (g->nodes + 1) * sizeof(uint32_t);
    uint32_t best = g->nodes + 1;
    struct search s = {.g = g,
                       .rest = rest,
                       .seen = mem_zalloc(bytes),
                       .length = mem_alloc(bytes),
                       .queue = mem_alloc(bytes),
                       .by = mem_alloc((g->nodes + 1) * sizeof(size_t))};
    for (size_t i = 0; i < g->edges; i++) {
        const struct graph_edge *e = &g->edge[i];
        if (!(e->kind & first) || g->component[e->from] != g->component[e->to]) continue;
        uint32_t path_length = search_path(&s, e->to, e->from, best - 1);
        if (!path_length) continue;
        best = path_length + 1;
        cycle_take(&s, e, path_length, cycle);
    }
    mem_free(s.seen);
    mem_free(s.length);
    mem_free(s.queue);
    mem_free(s.by);
    return best <= g->nodes ? best : 0;
}
