/* Tests placement. Examples cover the rules R1 to R8 of placement.h and the moves that carry out a
 * plan. Plans for random clusters are then checked against a naive checker of all rules, against a
 * second planning run, and against brute force. */
#include "test.h"
#include "base/prng.h"
#include "ring/placement.h"

#define NODES_MAX  128
#define GROUPS_MAX 2048

/* ---- The fixture ---- */

struct world {
    struct placement_node node[NODES_MAX];
    struct placement_group group[GROUPS_MAX];
    struct placement_target target[GROUPS_MAX];
    struct placement_summary sum;
    struct placement_input in;
};

/* Creates nodes 1 to `nodes`, each in its own zone, and `groups` groups of equal size that have no
 * replicas yet. */
static struct world *world_new(size_t nodes, size_t groups, uint8_t replicas)
{
    struct world *w = calloc(1, sizeof *w);
    assert_true(nodes <= NODES_MAX && groups <= GROUPS_MAX);
    w->in = (struct placement_input){w->node, nodes, w->group, groups, {replicas, 50, 1, 0, 0}};
    for (size_t i = 0; i < NODES_MAX; i++)
        w->node[i] =
            (struct placement_node){.id = (uint16_t)(i + 1), .zone = (uint16_t)i, .capacity = 100};
    for (size_t g = 0; g < GROUPS_MAX; g++)
        w->group[g] = (struct placement_group){.id = (uint32_t)g, .size = 1000, .load = 10};
    return w;
}

static void plan(struct world *w)
{
    size_t size = placement_scratch_size(w->in.node_count, w->in.group_count);
    void *scratch = malloc(size);
    memset(scratch, 0xa5, size);
    memset(w->target, 0x5a, sizeof w->target);
    placement_plan(&w->in, scratch, w->target, &w->sum);
    free(scratch);
}

static void adopt(struct world *w)
{
    for (size_t g = 0; g < w->in.group_count; g++) {
        struct placement_group *now = &w->group[g];
        now->count = w->target[g].count;
        memcpy(now->node, w->target[g].node, sizeof now->node);
        now->leader = w->target[g].leader;
    }
}

#define ON(w, g, ...) set_voters(w, g, (const uint16_t[]){__VA_ARGS__, 0})
static void set_voters(struct world *w, size_t g, const uint16_t *ids)
{
    struct placement_group *now = &w->group[g];
    for (now->count = 0; ids[now->count]; now->count++) now->node[now->count] = ids[now->count];
    now->leader = ids[0];
}

static bool among(const uint16_t *ids, size_t count, uint16_t id)
{
    for (size_t i = 0; i < count; i++)
        if (ids[i] == id) return true;
    return false;
}

static bool will_have(const struct world *w, size_t g, uint16_t id)
{
    return among(w->target[g].node, w->target[g].count, id);
}

#define EXPECT_ON(w, g, ...) expect_voters(w, g, (const uint16_t[]){__VA_ARGS__, 0})
static void expect_voters(const struct world *w, size_t g, const uint16_t *ids)
{
    size_t count = 0;
    for (; ids[count]; count++)
        if (!will_have(w, g, ids[count])) fail_msg("group %zu is not on node %u", g, ids[count]);
    assert_int_equal(w->target[g].count, count);
}

/* ---- A naive checker of the rules ---- */

static enum placement_role role(const struct world *w, uint16_t id)
{
    for (size_t i = 0; i < w->in.node_count; i++)
        if (w->node[i].id == id) return (enum placement_role)w->node[i].role;
    return PLACEMENT_DEAD;
}

static uint16_t zone(const struct world *w, uint16_t id)
{
    for (size_t i = 0; i < w->in.node_count; i++)
        if (w->node[i].id == id) return w->node[i].zone;
    return UINT16_MAX;
}

static unsigned count_role(const struct world *w, const uint16_t *ids, size_t count,
                           enum placement_role r)
{
    unsigned found = 0;
    for (size_t i = 0; i < count; i++) found += role(w, ids[i]) == r;
    return found;
}

static unsigned active_nodes(const struct world *w)
{
    unsigned found = 0;
    for (size_t i = 0; i < w->in.node_count; i++) found += w->node[i].role == PLACEMENT_ACTIVE;
    return found;
}

static unsigned least(unsigned a, unsigned b)
{
    return a < b ? a : b;
}

#define ZONES_MAX NODES_MAX

/* A group's current and target voters, counted by node role and by zone, with the replica count
 * (R3) and the limit per zone (R4). */
struct tally {
    unsigned active, down, draining;                 /* current voters */
    unsigned to_active, to_down, to_draining, added; /* target voters */
    unsigned want, most;
    unsigned active_in[ZONES_MAX], down_in[ZONES_MAX], nodes_in[ZONES_MAX], to_in[ZONES_MAX];
};

static unsigned fits(const struct tally *t, unsigned most)
{
    unsigned sum = 0;
    for (size_t z = 0; z < ZONES_MAX; z++) sum += least(t->nodes_in[z] + t->down_in[z], most);
    return sum;
}

static struct tally tally(const struct world *w, size_t g)
{
    const struct placement_group *now = &w->group[g];
    const struct placement_target *to = &w->target[g];
    struct tally t = {0};
    t.active = count_role(w, now->node, now->count, PLACEMENT_ACTIVE);
    t.down = count_role(w, now->node, now->count, PLACEMENT_DOWN);
    t.draining = count_role(w, now->node, now->count, PLACEMENT_DRAINING);
    t.to_active = count_role(w, to->node, to->count, PLACEMENT_ACTIVE);
    t.to_down = count_role(w, to->node, to->count, PLACEMENT_DOWN);
    t.to_draining = count_role(w, to->node, to->count, PLACEMENT_DRAINING);
    for (size_t i = 0; i < w->in.node_count; i++)
        t.nodes_in[w->node[i].zone] += w->node[i].role == PLACEMENT_ACTIVE;
    for (size_t i = 0; i < now->count; i++)
        if (role(w, now->node[i]) == PLACEMENT_ACTIVE) t.active_in[zone(w, now->node[i])]++;
    for (size_t i = 0; i < to->count; i++) {
        t.added += !among(now->node, now->count, to->node[i]);
        if (role(w, to->node[i]) == PLACEMENT_DOWN) t.down_in[zone(w, to->node[i])]++;
        enum placement_role r = role(w, to->node[i]);
        if (r == PLACEMENT_DRAINING || r == PLACEMENT_DEAD) continue;
        t.to_in[zone(w, to->node[i])]++;
    }
    t.want = least(w->in.options.replicas, active_nodes(w) + t.down);
    for (t.most = 1; fits(&t, t.most) < t.want; t.most++) assert_true(t.most < 8);
    return t;
}

static bool is_lost(const struct world *w, size_t g)
{
    struct tally t = tally(w, g);
    return w->group[g].count && !t.active && !t.down && !t.draining;
}

static void check_group(const struct world *w, size_t g)
{
    const struct placement_group *now = &w->group[g];
    const struct placement_target *to = &w->target[g];
    struct tally t = tally(w, g);
    bool changed = to->count != now->count;
    for (size_t i = 0; i < to->count; i++) { /* R1, R2 */
        bool is_new = !among(now->node, now->count, to->node[i]);
        assert_false(among(to->node, i, to->node[i]));
        if (is_new) assert_int_equal(role(w, to->node[i]), PLACEMENT_ACTIVE);
        changed |= is_new;
    }
    assert_int_equal(to->changed, changed);
    if (is_lost(w, g)) {
        assert_false(changed);
        return;
    }
    unsigned surplus = t.active + t.down > t.want ? t.active + t.down - t.want : 0;
    assert_int_equal(t.to_down, t.down - least(t.down, surplus)); /* R2 */
    assert_int_equal(t.to_active + t.to_down, t.want);            /* R3 */
    assert_int_equal(t.to_draining, least(t.draining, w->in.options.replicas - t.want));
    assert_int_equal(t.to_active + t.to_down + t.to_draining, to->count);
    unsigned may_stay = 0;
    for (size_t z = 0; z < ZONES_MAX; z++) { /* R4 */
        unsigned most = t.most > t.down_in[z] ? t.most : t.down_in[z];
        assert_true(t.to_in[z] <= most);
        may_stay += least(t.active_in[z], most - t.down_in[z]);
    }
    may_stay = least(may_stay, t.want - t.to_down);
    unsigned stay = t.to_active - t.added; /* R5, R6 */
    assert_true(stay <= may_stay);
    bool balanced =
        !t.to_down && (w->in.options.tolerance_permille < 10000 || w->sum.imbalance_before > 10000);
    if (!balanced) assert_int_equal(stay, may_stay);
}

static bool may_lead(const struct world *w, size_t g, uint16_t id)
{
    return id && will_have(w, g, id) && role(w, id) == PLACEMENT_ACTIVE;
}

static void check_leaders(const struct world *w) /* R7 */
{
    size_t forced = 0, changed = 0;
    for (size_t g = 0; g < w->in.group_count; g++) {
        const struct placement_target *to = &w->target[g];
        if (is_lost(w, g)) continue;
        if (count_role(w, to->node, to->count, PLACEMENT_ACTIVE))
            assert_true(may_lead(w, g, to->leader));
        else if (count_role(w, to->node, to->count, PLACEMENT_DRAINING))
            assert_int_equal(role(w, to->leader), PLACEMENT_DRAINING);
        else
            assert_int_equal(to->leader, 0);
        bool known = w->group[g].leader != 0;
        changed += known && to->leader != w->group[g].leader;
        forced += known && !may_lead(w, g, w->group[g].leader);
    }
    size_t quarter = (w->in.group_count + 3) / 4;
    assert_true(changed <= (quarter > forced ? quarter : forced));
    assert_int_equal(w->sum.leaders_changed, changed);
}

static void check_summary(const struct world *w)
{
    struct placement_summary s = {0};
    for (size_t g = 0; g < w->in.group_count; g++) {
        struct tally t = tally(w, g);
        s.groups_changed += w->target[g].changed;
        s.groups_lost += is_lost(w, g);
        if (is_lost(w, g)) continue;
        s.groups_under_replicated += t.want < w->in.options.replicas;
        s.groups_drain_blocked += t.to_draining > 0;
        bool crowded = false;
        for (size_t z = 0; z < ZONES_MAX; z++) crowded |= t.to_in[z] > 1;
        s.groups_crowded += crowded;
        if (!w->group[g].count) continue;
        s.replicas_moved += t.added;
        s.size_moved += t.added * w->group[g].size;
    }
    assert_int_equal(w->sum.groups_changed, s.groups_changed);
    assert_int_equal(w->sum.groups_lost, s.groups_lost);
    assert_int_equal(w->sum.groups_under_replicated, s.groups_under_replicated);
    assert_int_equal(w->sum.groups_drain_blocked, s.groups_drain_blocked);
    assert_int_equal(w->sum.groups_crowded, s.groups_crowded);
    assert_int_equal(w->sum.replicas_moved, s.replicas_moved);
    assert_int_equal(w->sum.size_moved, s.size_moved);
    if (w->sum.nodes_stuck == 0)
        assert_true(w->sum.imbalance_after <= w->in.options.tolerance_permille);
    else
        assert_true(w->sum.imbalance_after >= w->in.options.tolerance_permille);
}

static void plan_and_check(struct world *w)
{
    plan(w);
    for (size_t g = 0; g < w->in.group_count; g++) check_group(w, g);
    check_leaders(w);
    check_summary(w);
}

/* Adopts the plan and plans again, until the limit on leader changes no longer applies. The last
 * plan must change nothing. Adopting a plan also repairs groups that have no majority, after which
 * balancing resumes. */
static void settle(struct world *w)
{
    if (w->sum.repair_blocked) adopt(w), plan_and_check(w);
    for (int i = 0; i < 50; i++) {
        bool more = w->sum.leaders_capped;
        adopt(w);
        plan_and_check(w);
        assert_int_equal(w->sum.groups_changed, 0);
        if (more) continue;
        assert_int_equal(w->sum.leaders_changed, 0);
        return;
    }
    fail_msg("leaders keep changing");
}

/* Returns the largest relative deviation of a node from an equal share. Only group sizes count;
 * capacities and zones are ignored. */
static double imbalance_of(const struct world *w)
{
    double held[NODES_MAX + 1] = {0}, total = 0, worst = 0;
    for (size_t g = 0; g < w->in.group_count; g++)
        for (size_t i = 0; i < w->target[g].count; i++) {
            held[w->target[g].node[i]] += (double)w->group[g].size;
            total += (double)w->group[g].size;
        }
    for (size_t i = 0; i < w->in.node_count; i++) {
        if (w->node[i].role != PLACEMENT_ACTIVE) continue;
        double off = held[w->node[i].id] * active_nodes(w) / total - 1;
        if (off < 0) off = -off;
        if (off > worst) worst = off;
    }
    return worst;
}

/* ---- R1 to R4: where replicas may be placed ---- */

TEST(a_new_group_gets_the_desired_number_of_replicas)
{
    struct world *w = world_new(5, 20, 3);
    plan_and_check(w);
    assert_int_equal(w->target[7].count, 3);
    assert_int_equal(w->sum.replicas_moved, 0); /* A new group has no data to copy. */
    assert_int_equal(w->sum.imbalance_after, 0);
    free(w);
}

TEST(without_groups_or_nodes_there_is_nothing_to_do)
{
    struct world *w = world_new(0, 0, 3);
    for (size_t nodes = 0; nodes < 4; nodes++) {
        w->in.node_count = nodes;
        w->in.group_count = nodes ? 0 : 5;
        plan_and_check(w);
        assert_int_equal(w->sum.imbalance_after + w->sum.leader_imbalance_after, 0);
    }
    free(w);
}

TEST(with_fewer_nodes_than_replicas_each_node_gets_one)
{
    struct world *w = world_new(2, 4, 3);
    plan_and_check(w);
    EXPECT_ON(w, 3, 1, 2);
    assert_int_equal(w->sum.groups_under_replicated, 4);
    free(w);
}

TEST(a_group_short_of_replicas_gets_more)
{
    struct world *w = world_new(3, 1, 3);
    ON(w, 0, 2);
    plan_and_check(w);
    EXPECT_ON(w, 0, 1, 2, 3);
    assert_int_equal(w->target[0].node[0], 2); /* voters that stay come first */
    assert_int_equal(w->target[0].leader, 2);
    assert_int_equal(w->sum.replicas_moved, 2);
    free(w);
}

TEST(surplus_replicas_are_dropped_from_dead_then_draining_then_down_nodes)
{
    struct world *w = world_new(6, 1, 3);
    w->in.options.tolerance_permille = 60000;
    ON(w, 0, 1, 2, 3, 4, 5, 6);
    w->node[1].role = PLACEMENT_DOWN;
    w->node[2].role = PLACEMENT_DEAD;
    w->node[4].role = PLACEMENT_DRAINING;
    plan_and_check(w);
    EXPECT_ON(w, 0, 1, 4, 6);
    free(w);
}

TEST(dropping_a_surplus_replica_keeps_the_leader_and_relieves_the_fullest_node)
{
    struct world *w = world_new(4, 3, 2);
    w->in.options.tolerance_permille = 60000;
    ON(w, 0, 3, 1, 4);
    ON(w, 1, 3, 4);
    ON(w, 2, 4, 3);
    plan_and_check(w);
    EXPECT_ON(w, 0, 1, 3);
    free(w);
}

TEST(a_dead_voter_is_rebuilt_elsewhere)
{
    struct world *w = world_new(4, 1, 3);
    ON(w, 0, 1, 2, 3);
    w->node[0].role = PLACEMENT_DEAD;
    plan_and_check(w);
    EXPECT_ON(w, 0, 2, 3, 4);
    assert_int_not_equal(w->target[0].leader, 1);
    free(w);
}

TEST(a_node_that_is_not_in_the_map_is_dead)
{
    struct world *w = world_new(4, 1, 3);
    ON(w, 0, 1, 2, 99);
    plan_and_check(w);
    assert_true(will_have(w, 0, 1) && will_have(w, 0, 2) && !will_have(w, 0, 99));
    assert_int_equal(w->target[0].count, 3);
    free(w);
}

TEST(a_dead_voter_that_cannot_be_rebuilt_is_dropped)
{
    struct world *w = world_new(3, 1, 3);
    ON(w, 0, 1, 2, 3);
    w->node[2].role = PLACEMENT_DEAD;
    plan_and_check(w);
    EXPECT_ON(w, 0, 1, 2);
    assert_int_equal(w->sum.groups_under_replicated, 1);
    free(w);
}

TEST(a_group_whose_voters_are_all_dead_is_left_alone)
{
    struct world *w = world_new(6, 1, 3);
    ON(w, 0, 1, 2, 3);
    for (int i = 0; i < 3; i++) w->node[i].role = PLACEMENT_DEAD;
    plan_and_check(w);
    EXPECT_ON(w, 0, 1, 2, 3);
    assert_int_equal(w->sum.groups_lost, 1);
    free(w);
}

TEST(a_voter_on_a_draining_node_moves_to_an_active_node)
{
    struct world *w = world_new(4, 1, 3);
    ON(w, 0, 1, 2, 3);
    w->node[0].role = PLACEMENT_DRAINING;
    plan_and_check(w);
    EXPECT_ON(w, 0, 2, 3, 4);
    free(w);
}

TEST(a_voter_on_a_draining_node_stays_if_no_active_node_can_take_it)
{
    struct world *w = world_new(3, 1, 3);
    ON(w, 0, 1, 2, 3);
    w->node[0].role = PLACEMENT_DRAINING;
    plan_and_check(w);
    EXPECT_ON(w, 0, 1, 2, 3);
    assert_int_not_equal(w->target[0].leader, 1); /* The draining node no longer leads. */
    assert_int_equal(w->sum.groups_drain_blocked, 1);
    free(w);
}

TEST(the_leader_stays_if_all_voters_are_on_draining_nodes)
{
    struct world *w = world_new(2, 1, 2);
    ON(w, 0, 2, 1);
    w->node[0].role = w->node[1].role = PLACEMENT_DRAINING;
    plan_and_check(w);
    assert_int_equal(w->target[0].leader, 2);
    assert_false(w->target[0].changed);
    free(w);
}

/* The fixture for R8: one group that needs three replicas, and nodes 1 to 4. Node 3 has the role
 * `third`, and node 4 is a witness node. */
static struct world *with_witness(enum placement_role third)
{
    struct world *w = world_new(4, 1, 3);
    w->node[3].witness = true;
    w->node[2].role = (uint8_t)third;
    return w;
}

TEST(two_replicas_with_data_get_a_witness_and_three_do_not)
{
    struct world *w = with_witness(PLACEMENT_DEAD);
    plan(w); /* the initial placement */
    EXPECT_ON(w, 0, 1, 2, 4);
    assert_int_not_equal(w->target[0].leader, 4);
    assert_int_equal(w->sum.groups_under_replicated, 0);
    adopt(w);
    plan(w);
    assert_false(w->target[0].changed);
    w->node[2].role = PLACEMENT_ACTIVE; /* A third data node replaces the witness. */
    plan(w);
    EXPECT_ON(w, 0, 1, 2, 3);
    free(w);
}

TEST(a_witness_replaces_a_voter_on_a_dead_or_draining_node_but_not_on_a_down_node)
{
    static const enum placement_role third[] = {PLACEMENT_DEAD, PLACEMENT_DRAINING};
    for (size_t i = 0; i < 2; i++) {
        struct world *w = with_witness(third[i]);
        ON(w, 0, 3, 1, 2);
        plan(w);
        EXPECT_ON(w, 0, 1, 2, 4);
        assert_int_equal(w->sum.groups_drain_blocked, 0);
        assert_true(w->target[0].leader == 1 || w->target[0].leader == 2);
        free(w);
    }
    struct world *w = with_witness(PLACEMENT_DOWN);
    ON(w, 0, 1, 2, 3);
    plan(w);
    assert_false(w->target[0].changed);
    free(w);
}

TEST(a_witness_stays_on_a_down_node_and_is_replaced_on_a_draining_or_dead_node)
{
    static const enum placement_role role[] = {PLACEMENT_ACTIVE, PLACEMENT_DOWN, PLACEMENT_DRAINING,
                                               PLACEMENT_DEAD};
    for (size_t i = 0; i < 4; i++) {
        struct world *w = with_witness(PLACEMENT_DEAD);
        w->node[4].witness = true; /* node 5 */
        w->in.node_count = 5;
        w->node[3].role = (uint8_t)role[i];
        ON(w, 0, 1, 2, 4);
        plan(w);
        EXPECT_ON(w, 0, 1, 2, i < 2 ? 4 : 5);
        w->in.node_count = 4; /* Repeat without a second witness node. */
        plan(w);
        if (i < 3)
            EXPECT_ON(w, 0, 1, 2, 4);
        else
            EXPECT_ON(w, 0, 1, 2);
        free(w);
    }
}

/* With five desired replicas, only an even number of data replicas (two or four) gets a witness. */
TEST(a_witness_only_breaks_ties)
{
    for (size_t data = 1; data <= 5; data++) {
        struct world *w = world_new(6, 1, 5);
        for (size_t i = data; i < 5; i++) w->node[i].role = PLACEMENT_DEAD;
        w->node[5].witness = true;
        plan(w);
        assert_int_equal(w->target[0].count, data + (data == 2 || data == 4));
        assert_int_equal(will_have(w, 0, 6), data == 2 || data == 4);
        free(w);
    }
}

TEST(witnesses_are_spread_evenly_and_have_no_weight)
{
    struct world *w = world_new(4, 100, 3);
    size_t on[5] = {0};
    w->node[2].witness = w->node[3].witness = true;
    plan(w);
    for (size_t g = 0; g < 100; g++)
        for (uint16_t id = 1; id <= 4; id++) on[id] += will_have(w, g, id);
    assert_int_equal(on[1], 100);
    assert_int_equal(on[2], 100);
    assert_int_equal(on[3], 50);
    assert_int_equal(on[4], 50);
    assert_int_equal(w->sum.imbalance_after, 0);
    free(w);
}

TEST(a_down_node_keeps_its_replicas_but_gets_no_new_replicas_or_leaders)
{
    struct world *w = world_new(4, 8, 3);
    for (size_t g = 0; g < 4; g++) ON(w, g, 1, 2, 3);
    w->node[0].role = PLACEMENT_DOWN;
    plan_and_check(w);
    for (size_t g = 0; g < 8; g++) {
        assert_int_equal(will_have(w, g, 1), g < 4);
        assert_int_not_equal(w->target[g].leader, 1);
    }
    free(w);
}

TEST(a_group_with_a_voter_on_a_down_node_is_not_rebalanced)
{
    struct world *w = world_new(5, 8, 3);
    for (size_t g = 0; g < 8; g++) ON(w, g, 1, 2, 3);
    w->node[0].role = PLACEMENT_DOWN;
    plan_and_check(w);
    assert_int_equal(w->sum.groups_changed, 0);
    assert_true(w->sum.nodes_stuck > 0);
    free(w);
}

TEST(replicas_on_a_down_node_count_towards_the_share_of_its_zone)
{
    struct world *w = world_new(6, 30, 3);
    for (int i = 0; i < 6; i++) w->node[i].zone = (uint16_t)(i % 3);
    plan(w);
    adopt(w);
    w->node[0].role = PLACEMENT_DOWN;
    plan_and_check(w);
    assert_int_equal(w->sum.groups_changed, 0);
    /* The share of its zone's other node is the remaining 15 groups. */
    assert_int_equal(w->sum.imbalance_after, 0);
    free(w);
}

TEST(no_zone_has_two_replicas_while_zones_suffice)
{
    struct world *w = world_new(9, 30, 3);
    /* zones of 7, 1 and 1 nodes */
    for (int i = 0; i < 9; i++) w->node[i].zone = (uint16_t)(i < 7 ? 0 : i - 6);
    plan_and_check(w);
    for (size_t g = 0; g < 30; g++) assert_true(will_have(w, g, 8) && will_have(w, g, 9));
    assert_int_equal(w->sum.groups_crowded, 0);
    /* The seven nodes of zone 0 together hold one replica of each group, which is their fair
     * share. */
    assert_int_equal(w->sum.nodes_stuck, 7);
    /* 30 replicas do not divide evenly among 7 nodes. */
    assert_true(w->sum.imbalance_after < 200);
    free(w);
}

TEST(with_fewer_zones_than_replicas_none_has_more_than_it_must)
{
    struct world *w = world_new(8, 30, 5);
    for (int i = 0; i < 8; i++) w->node[i].zone = (uint16_t)(i < 6);
    /* The zone of two nodes gets two replicas, and the zone of six gets three. */
    plan_and_check(w);
    assert_true(will_have(w, 0, 7) && will_have(w, 0, 8));
    assert_int_equal(w->sum.groups_crowded, 30);
    free(w);
}

TEST(two_replicas_in_one_zone_are_separated_when_another_zone_is_available)
{
    struct world *w = world_new(4, 1, 3);
    w->in.options.tolerance_permille = 60000;
    w->node[1].zone = w->node[0].zone;
    ON(w, 0, 1, 2, 3);
    plan_and_check(w);
    EXPECT_ON(w, 0, 1, 3, 4); /* the leader stays */
    free(w);
}

TEST(a_voter_on_a_down_node_counts_for_its_zone)
{
    struct world *w = world_new(4, 1, 3);
    w->in.options.tolerance_permille = 60000;
    w->node[0].zone = w->node[1].zone;
    w->node[0].role = PLACEMENT_DOWN;
    ON(w, 0, 3, 1);
    plan_and_check(w);
    EXPECT_ON(w, 0, 1, 3, 4);
    free(w);
}

TEST(a_held_leader_is_not_the_surplus_voter)
{
    for (uint16_t held = 1; held <= 4; held++) {
        struct world *w = world_new(4, 1, 3);
        set_voters(w, 0, (const uint16_t[]){1, 2, 3, 4, 0});
        w->group[0].leader = held % 4 + 1;
        w->group[0].held_leader = held;
        plan(w);
        assert_true(will_have(w, 0, held));
        free(w);
    }
}

/* ---- R5, R6: balance and data movement ---- */

TEST(nodes_get_replicas_by_capacity)
{
    struct world *w = world_new(6, 300, 2);
    w->node[0].capacity = 300;
    plan_and_check(w);
    size_t held = 0;
    for (size_t g = 0; g < 300; g++) held += will_have(w, g, 1);
    assert_in_range(held, 219, 231); /* 600 * 3/8, plus or minus half the tolerance */
    free(w);
}

TEST(capacity_never_gives_a_node_more_than_one_replica_of_a_group)
{
    struct world *w = world_new(4, 60, 2);
    w->node[0].capacity = 100000;
    plan_and_check(w);
    size_t held = 0;
    for (size_t g = 0; g < 60; g++) held += will_have(w, g, 1);
    assert_in_range(held, 57, 60);           /* all groups, within the tolerance */
    assert_int_equal(w->sum.nodes_stuck, 0); /* The other nodes have 20 each. */
    free(w);
}

TEST(groups_without_size_or_load_are_balanced_by_count)
{
    struct world *w = world_new(5, 50, 3);
    for (size_t g = 0; g < 50; g++) w->group[g].size = w->group[g].load = 0;
    w->in.options.load_part = 1;
    plan_and_check(w);
    size_t held = 0;
    for (size_t g = 0; g < 50; g++) held += will_have(w, g, 4);
    assert_int_equal(held, 30);
    free(w);
}

TEST(load_is_weighted_according_to_the_options)
{
    struct world *w = world_new(4, 8, 1);
    w->in.options.size_part = 0;
    w->in.options.load_part = 1;
    /* four hot groups, one for each node */
    for (size_t g = 0; g < 4; g++) w->group[g].load = 1000;
    plan_and_check(w);
    for (size_t g = 1; g < 4; g++) assert_int_not_equal(w->target[g].node[0], w->target[0].node[0]);
    free(w);
}

TEST(drift_within_the_tolerance_moves_nothing)
{
    struct world *w = world_new(4, 400, 2);
    w->in.options.tolerance_permille = 100;
    plan(w);
    adopt(w);
    for (size_t g = 0; g < 400; g++)
        if (w->group[g].node[0] == 1 || w->group[g].node[1] == 1) w->group[g].size = 1150;
    plan_and_check(w);
    assert_in_range(w->sum.imbalance_before, 40, 99);
    assert_int_equal(w->sum.groups_changed, 0);
    free(w);
}

TEST(a_group_heavier_than_a_nodes_share_fills_its_nodes)
{
    struct world *w = world_new(6, 101, 1);
    w->group[40].size = 1000000;
    plan_and_check(w);
    uint16_t full = w->target[40].node[0];
    for (size_t g = 0; g < 101; g++)
        if (g != 40) assert_int_not_equal(w->target[g].node[0], full);
    assert_int_equal(w->sum.groups_heavy, 1);
    assert_int_equal(w->sum.nodes_stuck, 0); /* The other nodes are balanced among themselves. */
    free(w);
}

TEST(small_groups_even_out_the_imbalance_that_large_groups_leave)
{
    struct world *w = world_new(20, 400, 3);
    for (size_t g = 0; g < 400; g++) w->group[g].size = 16000 / (1 + g % 40);
    plan_and_check(w);
    assert_true(w->sum.imbalance_after <= 5); /* A large group is a sixth of a node's share. */
    free(w);
}

TEST(two_nodes_exchange_replicas_if_no_single_move_helps)
{
    struct world *w = world_new(2, 4, 1);
    static const uint64_t size[] = {600, 450, 450, 300};
    for (size_t g = 0; g < 4; g++) {
        w->group[g].size = size[g];
        ON(w, g, (uint16_t)(g < 2 ? 1 : 2));
    }
    plan_and_check(w);
    assert_int_equal(w->sum.replicas_moved, 2);
    assert_int_equal(w->sum.imbalance_after, 0);
    free(w);
}

/* Each written key may change which of two groups is larger, which must not move both. */
TEST(groups_of_nearly_equal_size_are_not_exchanged)
{
    struct world *w = world_new(2, 2, 1);
    w->node[1].capacity = 200;
    w->group[0].size = 510, ON(w, 0, 1);
    w->group[1].size = 490, ON(w, 1, 2);
    plan(w);
    EXPECT_ON(w, 0, 1);
    EXPECT_ON(w, 1, 2);
    w->group[0].size = 800;
    w->group[1].size = 200;
    plan(w);
    EXPECT_ON(w, 0, 2);
    EXPECT_ON(w, 1, 1);
    free(w);
}

/* No placement of these groups is within the tolerance, and their sizes vary by a few keys. */
TEST(replicas_settle_although_no_placement_is_balanced_and_sizes_fluctuate)
{
    static const uint32_t capacity[] = {338, 100, 100, 100, 54, 100};
    static const uint64_t size_min[] = {0, 16, 21, 21, 20};
    struct world *w = world_new(6, 5, 3);
    struct prng random;
    size_t moved = 0;
    prng_init(&random, 1);
    w->in.options.count_part = 3;
    for (size_t i = 0; i < 6; i++) w->node[i].capacity = capacity[i], w->node[i].zone = 0;
    for (int round = 0; round < 1000; round++) {
        for (size_t g = 0; g < 5; g++) w->group[g].size = size_min[g] + prng_below(&random, 5);
        plan(w);
        adopt(w);
        if (round >= 100) moved += w->sum.replicas_moved;
    }
    assert_int_equal(moved, 0);
    free(w);
}

TEST(rebalancing_prefers_newly_placed_replicas_to_existing_ones)
{
    struct world *w = world_new(2, 101, 1);
    w->node[0].capacity = 10; /* The nodes' shares are 1000 and 10000. */
    for (size_t g = 3; g < 101; g++) {
        ON(w, g, 2);
        w->group[g].size = 100;
    }
    ON(w, 0, 1);
    ON(w, 1, 1);
    w->group[0].size = 200;
    w->group[1].size = 778;
    w->group[2].size = 222;
    plan_and_check(w);
    assert_int_equal(w->sum.replicas_moved, 0);
    EXPECT_ON(w, 2, 2);
    free(w);
}

/* Returns a cluster after its initial placement. Group sizes vary by a factor of three, and the
 * nodes are in ten zones. */
static struct world *bootstrapped(size_t nodes, size_t groups, uint64_t seed)
{
    struct world *w = world_new(nodes, groups, 3);
    struct prng r;
    prng_init(&r, seed);
    for (size_t i = 0; i < NODES_MAX; i++) w->node[i].zone = (uint16_t)(i % 10);
    for (size_t g = 0; g < groups; g++) w->group[g].size = 1000 + prng_below(&r, 2001);
    plan_and_check(w);
    assert_true(w->sum.imbalance_after <= 25);
    adopt(w);
    return w;
}

TEST(a_joining_node_gets_its_share_and_nothing_else_moves, CI)
{
    for (size_t joining = 1; joining <= 10; joining += 9) {
        struct world *w = bootstrapped(100, 2000, joining);
        w->in.node_count += joining;
        plan_and_check(w);
        uint64_t total = 0;
        for (size_t g = 0; g < 2000; g++) total += 3 * w->group[g].size;
        uint64_t share = total * joining / w->in.node_count;
        assert_in_range(w->sum.size_moved, share * 95 / 100, share * 105 / 100);
        assert_true(w->sum.imbalance_after <= 50 && imbalance_of(w) < 0.0505);
        settle(w);
        free(w);
    }
}

static void check_join(uint8_t replicas, size_t zones, size_t nodes, uint16_t joining_zone)
{
    struct world *w = world_new(nodes, 250, replicas);
    for (size_t i = 0; i < nodes; i++) w->node[i].zone = (uint16_t)(i % zones);
    w->node[nodes].zone = joining_zone;
    plan(w);
    adopt(w);
    w->in.node_count++;
    plan_and_check(w);
    if (w->sum.imbalance_after > 50)
        fail_msg("%u replicas, %zu nodes in %zu zones, one joins zone %u: imbalance %u", replicas,
                 nodes, zones, joining_zone, (unsigned)w->sum.imbalance_after);
    free(w);
}

TEST(a_joining_node_gets_its_share_with_any_number_of_replicas_and_zones, CI)
{
    for (uint8_t replicas = 1; replicas <= 5; replicas++)
        for (size_t zones = 1; zones <= 5; zones++)
            for (size_t nodes = zones; nodes <= 10; nodes++) {
                check_join(replicas, zones, nodes, 0);
                check_join(replicas, zones, nodes, (uint16_t)zones);
            }
}

TEST(only_the_replicas_of_a_draining_or_dead_node_move, CI)
{
    static const uint8_t ways[] = {PLACEMENT_DRAINING, PLACEMENT_DEAD};
    for (int way = 0; way < 2; way++) {
        struct world *w = bootstrapped(100, 2000, 5);
        uint64_t held = 0;
        w->node[41].role = ways[way];
        for (size_t g = 0; g < 2000; g++)
            if (among(w->group[g].node, 3, 42)) held += w->group[g].size;
        plan_and_check(w);
        assert_in_range(w->sum.size_moved, held, held * 105 / 100);
        assert_true(w->sum.imbalance_after <= 50 && imbalance_of(w) < 0.0505);
        settle(w);
        free(w);
    }
}

TEST(many_nodes_share_the_rebuild_of_a_dead_node)
{
    struct world *w = world_new(100, 1600, 3);
    bool helps[NODES_MAX + 1] = {false};
    size_t helping = 0;
    plan(w);
    for (size_t g = 0; g < 1600; g++)
        for (size_t i = 0; will_have(w, g, 1) && i < 3; i++) helps[w->target[g].node[i]] = true;
    for (size_t i = 2; i <= 100; i++) helping += helps[i];
    assert_true(helping >= 40); /* at most 96 nodes can share a group with node 1 */
    free(w);
}

/* ---- R7: leaders ---- */

static size_t led_by(const struct world *w, uint16_t id)
{
    size_t count = 0;
    for (size_t g = 0; g < w->in.group_count; g++) count += w->target[g].leader == id;
    return count;
}

TEST(leaders_are_spread_evenly)
{
    struct world *w = world_new(5, 100, 3);
    plan_and_check(w);
    for (uint16_t id = 1; id <= 5; id++) assert_in_range(led_by(w, id), 19, 21);
    free(w);
}

TEST(leaders_are_spread_by_load)
{
    struct world *w = world_new(3, 20, 3);
    w->in.options.load_part = 1;
    /* Group 0 has the load of one node's share. */
    for (size_t g = 0; g < 20; g++) w->group[g].load = g ? 10 : 95;
    plan_and_check(w);
    assert_in_range(led_by(w, w->target[0].leader), 1, 2);
    free(w);
}

TEST(at_most_a_quarter_of_the_leaders_change_at_once)
{
    struct world *w = world_new(3, 90, 3);
    for (size_t g = 0; g < 90; g++) ON(w, g, 1, 2, 3);
    plan_and_check(w);
    assert_int_equal(w->sum.leaders_changed, 23);
    assert_true(w->sum.leaders_capped);
    settle(w);
    for (uint16_t id = 1; id <= 3; id++) assert_in_range(led_by(w, id), 29, 31);
    free(w);
}

/* Node 1 leads four groups, node 2 three and node 3 two. Nodes 1 and 3 have no group in common.
 * Node 4 is down, so that no replica moves. */
TEST(leaders_are_rebalanced_through_an_intermediate_node)
{
    struct world *w = world_new(4, 9, 3);
    w->node[3].role = PLACEMENT_DOWN;
    for (size_t g = 0; g < 9; g++) {
        ON(w, g, (uint16_t)(g < 4 ? 1 : 2), (uint16_t)(g < 4 ? 2 : 3), 4);
        if (g >= 7) w->group[g].leader = 3;
    }
    plan_and_check(w);
    assert_int_equal(w->sum.leaders_changed, 2);
    for (uint16_t id = 1; id <= 3; id++) assert_int_equal(led_by(w, id), 3);
    free(w);
}

TEST(a_leaderless_group_gets_the_voter_with_the_fewest_leaderships)
{
    struct world *w = world_new(3, 3, 3);
    w->in.options.tolerance_permille = 60000;
    for (size_t g = 0; g < 3; g++) ON(w, g, 1, 2, 3);
    w->group[0].leader = 0;
    w->group[2].leader = 3;
    plan_and_check(w);
    assert_int_equal(w->target[0].leader, 2);
    free(w);
}

TEST(leaders_within_the_tolerance_stay)
{
    struct world *w = world_new(3, 90, 3);
    for (size_t g = 0; g < 90; g++) {
        ON(w, g, 1, 2, 3);
        w->group[g].leader = (uint16_t)(g < 31 ? 1 : g < 60 ? 2 : 3);
    }
    plan_and_check(w);
    assert_int_equal(w->sum.leaders_changed, 0);
    free(w);
}

/* ---- Selecting the next moves ---- */

struct moves {
    struct placement_move move[64];
    size_t count;
};

static struct moves first_moves(struct world *w, const struct placement_move *running,
                                size_t running_count, uint16_t total, uint16_t per_node)
{
    struct moves m = {.count = 0};
    struct placement_limits limits = {total, per_node};
    void *scratch = malloc(placement_scratch_size(w->in.node_count, w->in.group_count));
    memset(m.move, 0x5a, sizeof m.move);
    m.count =
        placement_first_moves(&w->in, w->target, running, running_count, limits, scratch, m.move);
    assert_true(m.count + running_count <= total || m.count == 0);
    free(scratch);
    return m;
}

static void set_target(struct world *w, size_t g, const uint16_t *ids)
{
    struct placement_target *to = &w->target[g];
    for (to->count = 0; ids[to->count]; to->count++) to->node[to->count] = ids[to->count];
    to->changed = true;
}
#define TO(w, g, ...) set_target(w, g, (const uint16_t[]){__VA_ARGS__, 0})

#define EXPECT_MOVE(m, group_, source_, add_, drop_)                                               \
    do {                                                                                           \
        assert_int_equal((m).group, group_);                                                       \
        assert_int_equal((m).source, source_);                                                     \
        assert_int_equal((m).add, add_);                                                           \
        assert_int_equal((m).drop, drop_);                                                         \
    } while (0)

TEST(the_most_urgent_groups_move_first)
{
    struct world *w = world_new(20, 5, 3);
    ON(w, 0, 1, 2, 3);
    TO(w, 0, 1, 2, 4); /* for balance only */
    ON(w, 1, 5, 6, 7);
    TO(w, 1, 5, 6, 8); /* Node 7 is draining. */
    ON(w, 2, 9, 10, 11, 17, 18);
    TO(w, 2, 9, 10, 12, 17, 18); /* Node 11 is dead; the group can survive one more failure. */
    ON(w, 3, 13, 14, 15);
    TO(w, 3, 14, 15, 16); /* Node 13 is dead; the group cannot survive another failure. */
    ON(w, 4, 19, 20);     /* nothing to do */
    w->node[7 - 1].role = PLACEMENT_DRAINING;
    w->node[11 - 1].role = w->node[13 - 1].role = PLACEMENT_DEAD;
    struct moves m = first_moves(w, NULL, 0, 10, 1);
    assert_int_equal(m.count, 4);
    EXPECT_MOVE(m.move[0], 3, 14, 16, 13);
    EXPECT_MOVE(m.move[1], 2, 9, 12, 11);
    EXPECT_MOVE(m.move[2], 1, 5, 8, 7);
    EXPECT_MOVE(m.move[3], 0, 1, 4, 3);
    assert_int_equal(first_moves(w, NULL, 0, 2, 1).count, 2);
    free(w);
}

TEST(no_node_sends_or_receives_more_than_its_limit)
{
    struct world *w = world_new(12, 4, 3);
    for (size_t g = 0; g < 4; g++) {
        ON(w, g, (uint16_t)(g + 1), 6, 7); /* each from a different source */
        TO(w, g, (uint16_t)(g + 1), 6, 8); /* all to node 8 */
    }
    assert_int_equal(first_moves(w, NULL, 0, 10, 2).count, 2);
    for (size_t g = 0; g < 4; g++) {
        ON(w, g, 5, 6, 7); /* all from node 5 */
        TO(w, g, 5, 6, (uint16_t)(9 + g));
    }
    assert_int_equal(first_moves(w, NULL, 0, 10, 3).count, 3);
    free(w);
}

TEST(running_moves_count_towards_the_limits_and_block_their_groups)
{
    struct world *w = world_new(12, 3, 3);
    for (size_t g = 0; g < 3; g++) {
        ON(w, g, (uint16_t)(g + 1), 6, 7);
        TO(w, g, (uint16_t)(g + 1), 6, (uint16_t)(g < 2 ? 8 : 9));
    }
    struct placement_move running = {.group = 0, .source = 1, .add = 8, .drop = 7};
    struct moves m = first_moves(w, &running, 1, 10, 1);
    assert_int_equal(m.count, 1);
    EXPECT_MOVE(m.move[0], 2, 3, 9, 7); /* Group 1 waits for node 8. */
    m = first_moves(w, &running, 1, 10, 5);
    assert_int_equal(m.count, 2);
    EXPECT_MOVE(m.move[0], 1, 2, 8, 7);
    assert_int_equal(first_moves(w, &running, 1, 2, 2).count, 1);
    assert_int_equal(first_moves(w, &running, 1, 1, 2).count, 0);
    free(w);
}

TEST(a_group_without_a_majority_cannot_move)
{
    struct world *w = world_new(6, 1, 3);
    ON(w, 0, 1, 2, 3);
    TO(w, 0, 3, 4, 5);
    w->node[0].role = PLACEMENT_DEAD;
    w->node[1].role = PLACEMENT_DOWN;
    assert_int_equal(first_moves(w, NULL, 0, 10, 1).count, 0);
    free(w);
}

TEST(a_move_adds_before_it_drops_and_drops_dead_voters_first)
{
    struct world *w = world_new(8, 4, 3);
    ON(w, 3, 4, 5, 6); /* Node 6 is dead, but is not dropped until the group has four voters. */
    TO(w, 3, 4, 5, 2, 8);
    ON(w, 0, 1); /* too few voters: nothing to drop */
    TO(w, 0, 1, 2, 3);
    ON(w, 1, 4, 5, 6, 7); /* too many voters: nothing to add */
    TO(w, 1, 4, 5, 7);
    ON(w, 2, 4, 5, 6, 7, 3); /* Node 6 is dead, and node 4 leads. */
    TO(w, 2, 3, 7, 8);
    w->node[6 - 1].role = PLACEMENT_DEAD;
    struct moves m = first_moves(w, NULL, 0, 10, 5);
    assert_int_equal(m.count, 4);
    EXPECT_MOVE(m.move[0], 0, 1, 2, 0);
    EXPECT_MOVE(m.move[1], 1, 0, 0, 6);
    EXPECT_MOVE(m.move[2], 3, 4, 2, 0);
    EXPECT_MOVE(m.move[3], 2, 4, 8, 6);
    free(w);
}

/* Applies one move. If the leader is dropped, the first voter becomes the leader. */
static void make_move(struct world *w, const struct placement_move *m)
{
    struct placement_group *now = &w->group[m->group];
    if (m->add) {
        assert_int_equal(role(w, m->add), PLACEMENT_ACTIVE);
        assert_false(among(now->node, now->count, m->add));
        assert_true(among(now->node, now->count, m->source));
        now->node[now->count++] = m->add;
    }
    for (size_t i = 0; m->drop && i < now->count; i++)
        if (now->node[i] == m->drop) now->node[i] = now->node[--now->count];
    if (!among(now->node, now->count, now->leader)) now->leader = now->node[0];
}

TEST(successive_moves_reach_the_planned_placement, CI)
{
    struct prng r;
    prng_init(&r, 6);
    for (int i = 0; i < 60; i++) {
        struct world *w = world_new(4 + prng_below(&r, 20), 60, 3);
        plan(w);
        adopt(w);
        w->in.node_count += prng_below(&r, 3);
        w->node[prng_below(&r, 4)].role = PLACEMENT_DRAINING;
        w->node[prng_below(&r, 4)].role = PLACEMENT_DEAD;
        struct moves m;
        plan_and_check(w);
        size_t moved = 0, wanted = w->sum.replicas_moved;
        do {
            m = first_moves(w, NULL, 0, 5, 1);
            for (size_t k = 0; k < m.count; k++) make_move(w, &m.move[k]);
            for (size_t k = 0; k < m.count; k++) moved += m.move[k].add != 0;
            plan_and_check(w);
        } while (m.count);
        assert_int_equal(w->sum.groups_changed, 0);
        assert_true(moved <= wanted + wanted / 4 + 3); /* Replanning adds few extra moves. */
        free(w);
    }
}

/* ---- Random clusters ---- */

static uint64_t any_size(struct prng *r, unsigned kind)
{
    if (kind == 0) return 1000;
    if (kind == 1) return prng_below(r, 2000);
    if (kind == 2) return (uint64_t)1 << prng_below(r, 40);
    return prng_below(r, 10) ? 0 : UINT64_MAX / 4096;
}

static void any_voters(struct prng *r, struct world *w, size_t g)
{
    struct placement_group *now = &w->group[g];
    size_t wanted = prng_below(r, PLACEMENT_REPLICAS_MAX + 1);
    for (now->count = 0; wanted--;) {
        uint16_t id = prng_below(r, 20) ? w->node[prng_below(r, w->in.node_count)].id
                                        : (uint16_t)(1000 + prng_below(r, 5)); /* an unknown node */
        if (!among(now->node, now->count, id)) now->node[now->count++] = id;
    }
    now->leader = now->count && prng_below(r, 4) ? now->node[prng_below(r, now->count)] : 0;
}

static struct world *any_world(struct prng *r)
{
    struct world *w = world_new(1 + prng_below(r, 24), prng_below(r, 120),
                                (uint8_t)(1 + prng_below(r, PLACEMENT_REPLICAS_MAX)));
    static const uint16_t tolerance[] = {50, 50, 100, 0, 60000};
    size_t zones = 1 + prng_below(r, 8), calm = prng_below(r, 3), kind = prng_below(r, 4);
    uint16_t id = 0, off = tolerance[prng_below(r, 5)];
    bool even = off > 10000; /* With such a tolerance, nothing should move for balance. */
    w->in.options = (struct placement_options){
        w->in.options.replicas, tolerance[prng_below(r, 5)], (uint16_t)prng_below(r, 4),
        (uint16_t)prng_below(r, 4), (uint16_t)prng_below(r, 4)};
    for (size_t i = 0; i < w->in.node_count; i++)
        w->node[i] = (struct placement_node){
            .id = id = (uint16_t)(id + 1 + prng_below(r, 3)),
            .role = (uint8_t)(prng_below(r, 5) < calm + 1 ? PLACEMENT_ACTIVE : prng_below(r, 4)),
            .zone = (uint16_t)prng_below(r, zones),
            .capacity = (uint32_t)(even || prng_below(r, 3) ? 100 : prng_below(r, 1000))};
    for (size_t g = 0; g < w->in.group_count; g++) {
        w->group[g].size = any_size(r, (unsigned)kind);
        w->group[g].load = any_size(r, (unsigned)kind);
        any_voters(r, w, g);
    }
    return w;
}

TEST(plans_for_random_clusters_obey_the_rules_and_are_stable, VERIFY)
{
    struct prng r;
    prng_init(&r, 1);
    for (int i = 0; i < 1500; i++) {
        struct world *w = any_world(&r);
        plan_and_check(w);
        assert_false(w->sum.work_exhausted);
        settle(w);
        free(w);
    }
}

static void any_event(struct prng *r, struct world *w)
{
    struct placement_node *n = &w->node[prng_below(r, w->in.node_count)];
    switch (prng_below(r, 6)) {
    case 0:
        if (w->in.node_count == NODES_MAX) break;
        w->in.node_count++;
        w->node[w->in.node_count - 1] =
            (struct placement_node){.id = (uint16_t)(w->node[w->in.node_count - 2].id + 1),
                                    .zone = (uint16_t)prng_below(r, 5),
                                    .capacity = 100};
        break;
    case 1: n->role = PLACEMENT_DRAINING; break;
    case 2: n->role = PLACEMENT_DOWN; break;
    case 3: n->role = n->role == PLACEMENT_DOWN ? PLACEMENT_DEAD : PLACEMENT_ACTIVE; break;
    case 4: n->role = PLACEMENT_ACTIVE; break;
    default:
        for (int i = 0; i < 5; i++) w->group[prng_below(r, w->in.group_count)].size *= 2;
    }
}

TEST(plans_obey_the_rules_while_a_cluster_changes_at_random, CI)
{
    struct prng r;
    for (uint64_t seed = 1; seed <= test_rounds(30); seed++) {
        prng_init(&r, seed);
        struct world *w = world_new(3 + prng_below(&r, 10), 40 + prng_below(&r, 200), 3);
        for (int i = 0; i < 40; i++) {
            plan_and_check(w);
            settle(w);
            any_event(&r, w);
        }
        free(w);
    }
}

TEST(the_same_input_gives_the_same_plan)
{
    struct prng r;
    prng_init(&r, 3);
    for (int i = 0; i < 100; i++) {
        struct world *w = any_world(&r);
        size_t size = placement_scratch_size(w->in.node_count, w->in.group_count);
        struct placement_target *again = calloc(w->in.group_count + 1, sizeof *again);
        struct placement_summary sum;
        uint8_t *scratch = malloc(size + 1);
        for (size_t j = 0; j < size; j++) scratch[j] = (uint8_t)prng_u64(&r);
        plan(w);
        placement_plan(&w->in, scratch, again, &sum);
        for (size_t g = 0; g < w->in.group_count; g++) {
            assert_int_equal(again[g].leader, w->target[g].leader);
            assert_int_equal(again[g].count, w->target[g].count);
            assert_memory_equal(again[g].node, w->target[g].node, sizeof again[g].node);
        }
        assert_int_equal(sum.weight_moved, w->sum.weight_moved);
        free(again);
        free(scratch);
        free(w);
    }
}

TEST(the_reported_imbalance_matches_a_direct_calculation)
{
    struct prng r;
    prng_init(&r, 4);
    for (int i = 0; i < 50; i++) {
        struct world *w = world_new(7 + prng_below(&r, 20), 100, 3);
        for (size_t g = 0; g < 100; g++) w->group[g].size = 1 + prng_below(&r, 1000);
        plan_and_check(w);
        assert_int_equal(w->sum.groups_heavy, 0);
        double off = imbalance_of(w) * 1000 - w->sum.imbalance_after;
        assert_true(off < 2 && off > -2);
        free(w);
    }
}

/* ---- Brute force ---- */

/* The optimum over all ways to place each group on two of up to five nodes. `moved` is the smallest
 * total size to copy for an imbalance of at most `allowed`, and `imbalance` is the smallest
 * possible imbalance. */
struct best {
    uint64_t moved;
    double imbalance;
};

static void search(const struct world *w, struct world *t, size_t g, uint64_t moved, double allowed,
                   struct best *best)
{
    if (g == w->in.group_count) {
        double imbalance = imbalance_of(t);
        if (imbalance < best->imbalance) best->imbalance = imbalance;
        if (imbalance <= allowed && moved < best->moved) best->moved = moved;
        return;
    }
    for (uint16_t a = 1; a <= w->in.node_count; a++)
        for (uint16_t b = (uint16_t)(a + 1); b <= w->in.node_count; b++) {
            if (role(w, a) != PLACEMENT_ACTIVE || role(w, b) != PLACEMENT_ACTIVE) continue;
            unsigned added = !among(w->group[g].node, w->group[g].count, a) +
                             !among(w->group[g].node, w->group[g].count, b);
            t->target[g] = (struct placement_target){.count = 2, .node = {a, b}};
            search(w, t, g + 1, moved + added * w->group[g].size, allowed, best);
        }
}

TEST(plans_for_tiny_clusters_are_close_to_the_optimum, CI)
{
    struct prng r;
    uint64_t moved = 0, least_moved = 0;
    double off = 0, least_off = 0;
    prng_init(&r, 9);
    for (int i = 0; i < 150; i++) {
        struct world *w = world_new(4, 5, 2);
        for (size_t g = 0; g < 5; g++) w->group[g].size = 100 + prng_below(&r, 100);
        plan(w);
        adopt(w);
        if (i % 2)
            w->in.node_count = 5;
        else
            w->node[prng_below(&r, 4)].role = PLACEMENT_DRAINING;
        plan_and_check(w);
        double now = imbalance_of(w);
        struct best best = {UINT64_MAX, 1e9};
        struct world *t = calloc(1, sizeof *t);
        *t = *w;
        search(w, t, 0, 0, now > 0.05 ? now : 0.05, &best);
        assert_true(w->sum.size_moved >= best.moved);
        moved += w->sum.size_moved;
        least_moved += best.moved;
        off += now;
        least_off += best.imbalance;
        free(t);
        free(w);
    }
    print_message("moved %.3f times the minimum; imbalance %.3f, minimum %.3f\n",
                  (double)moved / (double)least_moved, off / 150, least_off / 150);
    assert_true(moved * 100 <= least_moved * 110);
    assert_true(off / 150 < least_off / 150 + 0.05);
}
