/* Simulates the placement driver. It plans again whenever a move starts or ends, and runs a few
 * moves at once, which end in random order. A plan must treat running moves as completed; the
 * placement then converges. */
#include "test.h"
#include "base/prng.h"
#include "ring/layout.h"
#include "ring/placement.h"

#define NODES  12
#define GROUPS 24
#define MOVES  3 /* the maximum number of concurrent moves */

struct world {
    struct placement_node node[NODES];
    struct placement_group group[GROUPS];     /* the current placement */
    struct placement_group projected[GROUPS]; /* the placement after the running moves */
    struct placement_target target[GROUPS];
    struct placement_summary sum;
    struct placement_input in;
    struct placement_move running[MOVES];
    size_t running_count, made;
};

static void world_init(struct world *w, size_t nodes, size_t groups)
{
    *w = (struct world){0};
    assert_true(nodes <= NODES && groups <= GROUPS);
    w->in = (struct placement_input){w->node, nodes, w->projected, groups, {3, 50, 1, 0, 3}};
    for (size_t i = 0; i < nodes; i++)
        w->node[i] = (struct placement_node){.id = (uint16_t)(i + 1), .zone = 1, .capacity = 100};
    for (size_t g = 0; g < groups; g++) w->group[g].id = (uint32_t)g;
}

static void apply_move(struct placement_group *g, const struct placement_move *m)
{
    for (size_t i = 0; m->drop && i < g->count; i++)
        if (g->node[i] == m->drop) g->node[i] = g->node[--g->count];
    if (m->add) g->node[g->count++] = m->add;
    if (g->leader == m->drop) g->leader = g->node[0];
}

/* Plans, and starts the most urgent move that the limits allow. Returns false if there is none. */
static bool start_move(struct world *w)
{
    size_t size = placement_scratch_size(w->in.node_count, w->in.group_count);
    void *scratch = malloc(size);
    memcpy(w->projected, w->group, sizeof w->projected);
    for (size_t i = 0; i < w->running_count; i++)
        apply_move(&w->projected[w->running[i].group], &w->running[i]);
    placement_plan(&w->in, scratch, w->target, &w->sum);
    struct placement_move move[MOVES];
    bool any = w->running_count < MOVES &&
               placement_first_moves(&w->in, w->target, w->running, w->running_count,
                                     (struct placement_limits){MOVES, 2}, scratch, move) > 0;
    if (any) w->running[w->running_count++] = move[0];
    free(scratch);
    return any;
}

static void finish_move(struct world *w, size_t i)
{
    apply_move(&w->group[w->running[i].group], &w->running[i]);
    w->running[i] = w->running[--w->running_count];
    w->made++;
}

/* Runs moves until none is left. Returns true if that took at most `most` moves. */
static bool drive(struct world *w, struct prng *r, size_t most)
{
    while (w->made <= most) {
        if (start_move(w)) continue;
        if (!w->running_count) return true;
        finish_move(w, prng_below(r, w->running_count));
    }
    return false;
}

static void bootstrap(struct world *w)
{
    size_t size = placement_scratch_size(w->in.node_count, w->in.group_count);
    void *scratch = malloc(size);
    memcpy(w->projected, w->group, sizeof w->projected);
    placement_plan(&w->in, scratch, w->target, &w->sum);
    for (size_t g = 0; g < w->in.group_count; g++) {
        w->group[g].count = w->target[g].count;
        memcpy(w->group[g].node, w->target[g].node, sizeof w->group[g].node);
        w->group[g].leader = w->target[g].leader;
    }
    free(scratch);
}

static void place_group(struct world *w, size_t g, uint64_t size, uint16_t a, uint16_t b,
                        uint16_t c)
{
    w->group[g] = (struct placement_group){
        .id = (uint32_t)g, .size = size, .count = 3, .node = {a, b, c}, .leader = a};
}

TEST(an_exchange_of_replicas_is_not_undone_by_the_next_plan)
{
    struct prng r;
    prng_init(&r, 1);
    for (int i = 0; i < 1000; i++) {
        struct world w;
        world_init(&w, 7, 4);
        w.node[1].role = PLACEMENT_DOWN;
        w.node[2].capacity = 63;
        w.node[3].capacity = 292;
        place_group(&w, 0, 10, 4, 6, 7);
        place_group(&w, 1, 31, 4, 3, 5);
        place_group(&w, 2, 7, 4, 1, 5);
        place_group(&w, 3, 6, 1, 6, 4);
        assert_true(drive(&w, &r, 6));
    }
}

TEST(placement_converges_in_random_clusters, VERIFY)
{
    struct prng r;
    prng_init(&r, 2);
    size_t made = 0, wanted = 0, longest = 0;
    for (int i = 0; i < 2000; i++) {
        struct world w;
        world_init(&w, 4 + prng_below(&r, NODES - 3), 1 + prng_below(&r, GROUPS));
        for (size_t k = 0; k < w.in.node_count; k++) {
            if (prng_below(&r, 3) == 0) w.node[k].capacity = (uint32_t)(50 + prng_below(&r, 250));
            w.node[k].zone = (uint16_t)(1 + prng_below(&r, 1 + prng_below(&r, 4)));
        }
        bootstrap(&w);
        for (size_t g = 0; g < w.in.group_count; g++) w.group[g].size = prng_below(&r, 40);
        if (prng_below(&r, 2)) w.node[prng_below(&r, w.in.node_count)].role = PLACEMENT_DRAINING;
        if (prng_below(&r, 2)) w.node[prng_below(&r, w.in.node_count)].role = PLACEMENT_DEAD;
        if (prng_below(&r, 2)) w.node[prng_below(&r, w.in.node_count)].capacity = 300;
        start_move(&w);
        size_t least = w.sum.replicas_moved;
        if (!drive(&w, &r, 10 * least + 40)) fail_msg("cluster %d does not converge", i);
        wanted += least;
        made += w.made;
        if (w.made > least && w.made - least > longest) longest = w.made - least;
    }
    print_message("%zu moves made, %zu in the initial plans; at most %zu extra in one cluster\n",
                  made, wanted, longest);
    assert_true(made <= wanted + wanted / 4);
}

/* ---- growth ---- */

#define LARGE_NODES  63
#define LARGE_GROUPS 256

struct large {
    struct placement_node node[LARGE_NODES];
    struct placement_group group[LARGE_GROUPS];
    struct placement_summary sum;
    struct placement_input in;
};

/* Adds a node, splits the groups as the layout requires, and carries out plans until none is left.
 */
static void grow(struct large *l, uint16_t zones, struct prng *r)
{
    struct placement_target target[LARGE_GROUPS];
    uint16_t id = (uint16_t)++l->in.node_count;
    l->node[id - 1] = (struct placement_node){.id = id, .zone = id % zones, .capacity = 100};
    for (size_t *count = &l->in.group_count; *count < layout_groups_for_nodes(id, 3); *count *= 2)
        memcpy(l->group + *count, l->group, *count * sizeof *l->group);
    for (uint32_t g = 0; g < l->in.group_count; g++)
        l->group[g].id = g, l->group[g].size = 1000 + prng_below(r, 20);
    void *scratch = malloc(placement_scratch_size(id, l->in.group_count));
    do {
        placement_plan(&l->in, scratch, target, &l->sum);
        for (size_t g = 0; g < l->in.group_count; g++) {
            l->group[g].count = target[g].count, l->group[g].leader = target[g].leader;
            memcpy(l->group[g].node, target[g].node, sizeof target[g].node);
        }
    } while (l->sum.groups_changed || l->sum.leaders_changed);
    free(scratch);
}

/* Checks that the node has about its share of replicas and leaders. Returns its neighbours. */
static size_t check_node(const struct large *l, uint16_t id)
{
    struct node_set neighbours = {0};
    size_t replicas = 0, leads = 0, groups = l->in.group_count, nodes = l->in.node_count;
    for (const struct placement_group *g = l->group; g < l->group + groups; g++) {
        struct node_set set = {0};
        for (int i = 0; i < 3; i++) node_set_add(&set, g->node[i]);
        if (node_set_has(set, id)) neighbours = node_set_union(neighbours, set);
        replicas += node_set_has(set, id);
        leads += g->leader == id;
    }
    assert_in_range(replicas, 3 * groups / nodes - 1, 3 * groups / nodes + 2);
    assert_in_range(leads, groups / nodes - 1, groups / nodes + 2);
    return (size_t)node_set_count(neighbours) - 1;
}

TEST(a_growing_cluster_has_few_neighbours_per_node_and_every_node_leads, CI)
{
    struct prng r;
    prng_init(&r, 1);
    for (uint16_t zones = 1; zones <= 3; zones += 2) {
        struct large l = {.in = {l.node, 0, l.group, 1, {3, 50, 1, 0, 3}}};
        while (l.in.node_count < LARGE_NODES) {
            size_t neighbours = 0;
            grow(&l, zones, &r);
            if (l.in.node_count < 24) continue;
            for (uint16_t id = 1; id <= l.in.node_count; id++) neighbours += check_node(&l, id);
            assert_in_range(neighbours, 1, 13 * l.in.node_count);
            if (zones == 3) assert_int_equal(l.sum.groups_crowded, 0);
        }
    }
}
