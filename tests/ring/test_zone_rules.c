/* Tests the rules about zones: plans and moves for random layouts against a naive checker, the
 * automatic choice of the leaders' zone, and the encoding of both settings. */
#include "test.h"
#include "base/prng.h"
#include "ring/placement.h"
#include "ring/zones.h"

/* ---- placement ---- */

#define NODES  14
#define GROUPS 16
#define ZONES  6

struct world {
    struct placement_node node[NODES];
    struct placement_group group[GROUPS];
    struct placement_target target[GROUPS];
    struct placement_summary sum;
    struct placement_input in;
    uint32_t next_group;
    struct prng order;
    uint64_t scratch[4096];
};

/* Each letter of `layout` is a node in that zone. A capital letter is a witness node. */
static void world_init(struct world *w, const char *layout, size_t groups, uint8_t replicas)
{
    *w = (struct world){0};
    prng_init(&w->order, 1);
    w->in = (struct placement_input){
        w->node, strlen(layout), w->group, groups, {replicas, 50, 1, 0, 3, .survive_zone = true}};
    for (size_t i = 0; layout[i]; i++)
        w->node[i] = (struct placement_node){.id = (uint16_t)(i + 1),
                                             .zone = (uint16_t)((layout[i] | 32) - 'a'),
                                             .capacity = 100,
                                             .witness = layout[i] < 'a'};
    for (size_t g = 0; g < groups; g++) w->group[g].id = (uint32_t)g;
    assert_true(placement_scratch_size(NODES, GROUPS) <= sizeof w->scratch);
}

static void plan(struct world *w)
{
    placement_plan(&w->in, w->scratch, w->target, &w->sum);
}

static void adopt_plan(struct world *w)
{
    plan(w);
    for (size_t g = 0; g < w->in.group_count; g++) {
        w->group[g].count = w->target[g].count;
        memcpy(w->group[g].node, w->target[g].node, sizeof w->group[g].node);
        w->group[g].leader = w->target[g].leader;
    }
}

static unsigned voters_in(const struct world *w, const struct placement_group *g, unsigned zone)
{
    unsigned count = 0;
    for (size_t i = 0; i < g->count; i++) count += w->node[g->node[i] - 1].zone == zone;
    return count;
}

static bool survives(const struct world *w, const struct placement_group *g)
{
    for (unsigned zone = 0; zone < ZONES; zone++)
        if (g->count - voters_in(w, g, zone) < g->count / 2u + 1) return false;
    return true;
}

static uint16_t host_of(const struct world *w, uint16_t id)
{
    return w->node[id - 1].host ? w->node[id - 1].host : NODES + id;
}

static void check_hosts(const struct world *w, const uint16_t *node, size_t count)
{
    for (size_t i = 0; i < count; i++)
        for (size_t k = 0; k < i; k++)
            assert_int_not_equal(host_of(w, node[i]), host_of(w, node[k]));
}

static void make_move(struct world *w, const struct placement_move *m)
{
    struct placement_group *g = &w->group[m->group];
    bool survived = survives(w, g);
    for (size_t i = g->count; i-- > 0;)
        if (g->node[i] == m->drop || g->node[i] == m->drop_too) g->node[i] = g->node[--g->count];
    if (m->add) g->node[g->count++] = m->add;
    if (m->add_too) g->node[g->count++] = m->add_too;
    if (g->leader == m->drop || g->leader == m->drop_too) g->leader = 0;
    check_hosts(w, g->node, g->count);
    if (survived && w->in.options.survive_zone) assert_true(survives(w, g));
}

/* Plans, and returns the number of moves that the placement driver could start. */
static size_t next_moves(struct world *w, struct placement_move move[static GROUPS])
{
    plan(w);
    size_t permitted = 0;
    size_t count = placement_first_moves(&w->in, w->target, NULL, 0,
                                         (struct placement_limits){GROUPS, GROUPS, w->next_group},
                                         w->scratch, move);
    for (size_t i = 0; i < count; i++)
        if (move[i].add || w->group[move[i].group].count > w->in.options.replicas)
            move[permitted++] = move[i];
    return permitted;
}

/* Makes up to `most` moves. Returns true if none is left. The driver runs several moves at once, so
 * any of them may be the next to end. */
static bool drive(struct world *w, unsigned most)
{
    for (struct placement_move move[GROUPS]; most > 0; most--) {
        size_t count = next_moves(w, move);
        if (!count) return true;
        make_move(w, &move[prng_below(&w->order, count)]);
    }
    return false;
}

/* Tries every set of active nodes. Returns true if one of them would survive a zone. */
static bool can_survive(const struct world *w)
{
    for (unsigned set = 0; set < 1u << w->in.node_count; set++) {
        struct placement_group g = {0};
        unsigned witnesses = 0;
        if (__builtin_popcount(set) != w->in.options.replicas) continue;
        for (size_t i = 0; i < w->in.node_count; i++)
            if (set >> i & 1 && w->node[i].role == PLACEMENT_ACTIVE)
                g.node[g.count++] = w->node[i].id, witnesses += w->node[i].witness;
        if (g.count == w->in.options.replicas && witnesses <= 1 && survives(w, &g)) return true;
    }
    return false;
}

static uint32_t room_of(const struct world *w)
{
    struct zone_table t = {0};
    for (size_t i = 0; i < w->in.node_count; i++) {
        const struct placement_node *n = &w->node[i];
        uint8_t state = n->role == PLACEMENT_ACTIVE ? RING_NODE_SERVING : RING_NODE_DEAD;
        zone_table_add(&t, &(struct ring_node){n->id, state, .witness = n->witness},
                       (char[]){(char)('a' + n->zone), 0});
    }
    return zone_room(&t, t.serving, w->in.options.replicas);
}

static void any_world(struct prng *r, struct world *w)
{
    char layout[NODES + 1] = "";
    size_t zones = 2 + prng_below(r, ZONES - 1), nodes = 3 + prng_below(r, 8);
    for (size_t i = 0; i < nodes; i++)
        layout[i] = (char)((i > 1 && !prng_below(r, 5) ? 'A' : 'a') + prng_below(r, zones));
    world_init(w, layout, 1 + prng_below(r, GROUPS), prng_below(r, 2) ? 3 : 5);
    w->in.options.voter_near_leaders = prng_below(r, 2);
    size_t first = prng_below(r, zones), listed = prng_below(r, 3);
    for (size_t i = 0; i < nodes; i++) {
        size_t place = (w->node[i].zone + zones - first) % zones;
        w->node[i].leader_preference = (uint8_t)(place < listed ? listed - place : 0);
        if (!prng_below(r, 4)) w->node[i].capacity = (uint32_t)(50 + prng_below(r, 250));
    }
    for (size_t g = 0; g < w->in.group_count; g++) w->group[g].size = prng_below(r, 40);
}

static void check_leaders(struct world *w)
{
    plan(w);
    for (size_t g = 0; g < w->in.group_count; g++) {
        const struct placement_target *t = &w->target[g];
        for (size_t i = 0; i < t->count; i++) {
            const struct placement_node *n = &w->node[t->node[i] - 1];
            if (n->role == PLACEMENT_ACTIVE && !n->witness)
                assert_true(w->node[t->leader - 1].leader_preference >= n->leader_preference);
        }
    }
}

static bool has_majority_up(const struct world *w, const struct placement_group *g)
{
    unsigned up = 0;
    for (size_t i = 0; i < g->count; i++) up += w->node[g->node[i] - 1].role <= PLACEMENT_DRAINING;
    return up > g->count / 2u;
}

/* If the active nodes suffice, every group that can still change must have moved to them. */
static bool check_settled(struct world *w)
{
    bool possible = can_survive(w);
    assert_int_equal(room_of(w) == w->in.options.replicas, possible);
    for (size_t i = 0; i < w->in.node_count; i++) possible &= w->node[i].role != PLACEMENT_DOWN;
    for (size_t g = 0; possible && g < w->in.group_count; g++) {
        const struct placement_group *now = &w->group[g];
        if (!has_majority_up(w, now)) continue;
        assert_int_equal(now->count, w->in.options.replicas);
        assert_true(survives(w, now));
        for (size_t i = 0; i < now->count; i++)
            assert_int_equal(w->node[now->node[i] - 1].role, PLACEMENT_ACTIVE);
    }
    return possible;
}

TEST(in_random_layouts_no_move_makes_a_group_depend_on_a_zone_and_repairs_finish, CI)
{
    unsigned checked = 0;
    for (uint64_t seed = 1; seed <= 400; seed++) {
        struct prng r;
        struct world w;
        prng_init(&r, seed);
        any_world(&r, &w);
        w.in.options.survive_zone = false; /* the first placement may depend on a zone */
        adopt_plan(&w);
        w.in.options.survive_zone = true;
        for (int event = 0; event < 12; event++) {
            if (prng_below(&r, 3)) {
                if (!drive(&w, 400)) fail_msg("seed %d does not converge", (int)seed);
                checked += check_settled(&w);
            } else {
                (void)drive(&w, (unsigned)prng_below(&r, 6));
            }
            check_leaders(&w);
            uint8_t role = (uint8_t)(prng_below(&r, 2) ? PLACEMENT_ACTIVE : prng_below(&r, 4));
            w.node[prng_below(&r, w.in.node_count)].role = role;
            if (!prng_below(&r, 6)) w.in.options.replicas = 8 - w.in.options.replicas;
        }
    }
    assert_true(checked > 500);
}

/* Makes one move at a time, with the groups in turns, until none is left. */
static void drive_in_turns(struct world *w, uint64_t seed)
{
    struct placement_move move[GROUPS];
    for (int moves = 0; next_moves(w, move); moves++) {
        if (moves > 400) fail_msg("seed %d does not converge", (int)seed);
        make_move(w, &move[0]);
        w->next_group = move[0].group + 1;
    }
}

TEST(in_random_layouts_balancing_ends_although_the_moves_run_one_at_a_time)
{
    for (uint64_t seed = 1; seed <= test_rounds(400); seed++) {
        struct prng r;
        struct world w;
        prng_init(&r, seed);
        any_world(&r, &w);
        adopt_plan(&w);
        w.in.options.survive_zone = seed % 2;
        for (int event = 0; event < 12; event++) {
            drive_in_turns(&w, seed);
            uint8_t role = (uint8_t)(prng_below(&r, 2) ? PLACEMENT_ACTIVE : prng_below(&r, 4));
            w.node[prng_below(&r, w.in.node_count)].role = role;
        }
    }
}

TEST(in_random_layouts_every_group_is_led_from_the_first_listed_zone_and_plans_are_stable)
{
    for (uint64_t seed = 1; seed <= test_rounds(500); seed++) {
        struct prng r;
        struct world w;
        uint8_t best = 0;
        prng_init(&r, seed);
        any_world(&r, &w);
        w.in.options.replicas = (uint8_t)(1 + prng_below(&r, 5));
        w.in.options.survive_zone = w.in.options.voter_near_leaders = false;
        adopt_plan(&w);
        w.in.options.voter_near_leaders = true;
        adopt_plan(&w);
        for (size_t i = 0; i < w.in.node_count; i++)
            if (!w.node[i].witness && w.node[i].leader_preference > best)
                best = w.node[i].leader_preference;
        for (size_t g = 0; g < w.in.group_count; g++)
            assert_int_equal(w.node[w.group[g].leader - 1].leader_preference, best);
        plan(&w);
        assert_int_equal(w.sum.groups_changed, 0);
    }
}

TEST(the_leaders_zone_and_the_other_zones_are_each_balanced)
{
    struct world w;
    unsigned leads[NODES + 1] = {0};
    world_init(&w, "aabbccddee", 16, 3);
    w.in.options.voter_near_leaders = true;
    w.node[0].leader_preference = w.node[1].leader_preference = 1;
    for (int i = 0; i < 4; i++) adopt_plan(&w);
    for (size_t g = 0; g < 16; g++) leads[w.group[g].leader]++;
    assert_true(leads[1] == 8 && leads[2] == 8);
    assert_int_equal(w.sum.imbalance_after, 0);
}

TEST(a_dead_voter_stays_if_only_an_occupied_zone_could_replace_it)
{
    struct world w;
    world_init(&w, "abca", 4, 3);
    adopt_plan(&w);
    w.node[2].role = PLACEMENT_DEAD;
    assert_true(drive(&w, 10));
    assert_int_equal(w.sum.groups_under_replicated, 4);
    for (size_t g = 0; g < 4; g++)
        assert_true(w.target[g].count == 2 && voters_in(&w, &w.group[g], 2) == 1);
}

TEST(a_group_that_depends_on_a_zone_moves_before_others_move_for_balance)
{
    struct world w;
    struct placement_move move[GROUPS];
    world_init(&w, "abcabc", 8, 3);
    for (uint32_t g = 0; g < 8; g++)
        w.group[g] = (struct placement_group){g, .count = 3, .node = {1, 2, g == 7 ? 4 : 3}};
    assert_true(next_moves(&w, move) > 1);
    assert_int_equal(move[0].group, 7);
}

TEST(two_zones_get_a_witness_from_a_third_zone_only)
{
    for (uint8_t replicas = 3; replicas <= 5; replicas += 2) {
        struct world w;
        world_init(&w, "aaabbbAC", 8, replicas);
        adopt_plan(&w);
        for (size_t g = 0; g < 8; g++) {
            assert_int_equal(w.group[g].count, replicas);
            assert_true(survives(&w, &w.group[g]));
        }
    }
}

/* ---- hosts ---- */

/* Puts `lanes` consecutive nodes on each host. */
static void set_hosts(struct world *w, size_t lanes)
{
    w->in.options.survive_zone = false;
    for (size_t i = 0; i < w->in.node_count; i++) {
        w->node[i].host = (uint16_t)(i / lanes + 1);
        w->node[i].lane = (uint8_t)(i % lanes);
    }
}

TEST(the_replicas_of_a_group_spread_to_lanes_with_equal_indexes)
{
    for (uint64_t seed = 1; seed <= test_rounds(20); seed++) {
        struct world w;
        unsigned on_lane[4] = {0};
        world_init(&w, "aaaaaaaaaaaa", GROUPS, 3);
        prng_init(&w.order, seed);
        set_hosts(&w, 4);
        for (uint32_t g = 0; g < GROUPS; g++)
            w.group[g] = (struct placement_group){.id = g, .count = 3, .node = {1, 5, 9}};
        assert_true(drive(&w, 36 + 1));
        for (const struct placement_group *g = w.group; g < w.group + GROUPS; g++)
            for (size_t i = 0; i < 3; i++) {
                assert_int_equal(w.node[g->node[i] - 1].lane, w.node[g->node[0] - 1].lane);
                on_lane[w.node[g->node[i] - 1].lane]++;
            }
        for (size_t lane = 0; lane < 4; lane++) assert_int_equal(on_lane[lane], 12);
    }
}

static void draw_hosts(struct prng *r, struct world *w)
{
    world_init(w, "aaaaaaaaaaaaaa", 1 + prng_below(r, GROUPS), (uint8_t)(1 + prng_below(r, 5)));
    w->in.node_count = 1 + prng_below(r, NODES);
    w->in.options.survive_zone = w->in.options.replicas % 2 && !prng_below(r, 4);
    uint64_t zones = 1 + prng_below(r, 4), hosts = 1 + prng_below(r, 7);
    for (struct placement_node *n = w->node; n < w->node + w->in.node_count; n++) {
        n->host = (uint16_t)prng_below(r, hosts + 1);
        n->zone = (uint16_t)((n->host ? n->host : n->id) % zones);
        n->witness = !n->host && n > w->node && !prng_below(r, 3);
        for (const struct placement_node *before = w->node; before < n && n->host; before++)
            if (before->host == n->host) n->lane++;
    }
}

/* Returns the number of hosts that have an active data node, or a down one with a voter. */
static unsigned usable_hosts(const struct world *w, const struct placement_group *g)
{
    uint64_t hosts = 0;
    for (const struct placement_node *n = w->node; n < w->node + w->in.node_count; n++) {
        bool votes = false;
        for (size_t i = 0; i < g->count; i++) votes |= g->node[i] == n->id;
        if (!n->witness && (n->role == PLACEMENT_ACTIVE || (votes && n->role == PLACEMENT_DOWN)))
            hosts |= 1ull << host_of(w, n->id);
    }
    return (unsigned)__builtin_popcountll(hosts);
}

TEST(plans_and_moves_give_a_group_one_replica_on_each_of_as_many_hosts_as_possible, CI)
{
    struct prng r;
    prng_init(&r, 5);
    for (int round = 0; round < (int)test_rounds(1500); round++) {
        struct world w;
        draw_hosts(&r, &w);
        adopt_plan(&w);
        for (int event = 0; event < 6; event++) {
            w.node[prng_below(&r, w.in.node_count)].role = (uint8_t)prng_below(&r, 4);
            if (prng_below(&r, 2)) (void)drive(&w, 3);
            assert_true(event % 2 || drive(&w, 400));
            plan(&w);
            for (size_t g = 0; g < w.in.group_count; g++) {
                unsigned usable = usable_hosts(&w, &w.group[g]), wanted = w.in.options.replicas;
                check_hosts(&w, w.target[g].node, w.target[g].count);
                if (!w.in.options.survive_zone && !w.sum.groups_lost)
                    assert_true(w.target[g].count >= (usable < wanted ? usable : wanted));
            }
        }
    }
}

/* Group 0 has lost two of its three voters. The other groups could move to the empty node 6. */
TEST(balancing_waits_for_a_group_without_a_majority_but_repairs_do_not)
{
    struct world w;
    world_init(&w, "aaaaaa", 8, 3);
    w.in.options.survive_zone = false;
    for (uint32_t g = 1; g < 7; g++)
        w.group[g] = (struct placement_group){.id = g, .count = 3, .node = {3, 4, 5}};
    w.group[0] = (struct placement_group){.id = 0, .count = 3, .node = {1, 2, 3}};
    w.group[7] = (struct placement_group){.id = 7, .count = 3, .node = {1, 3, 4}};
    w.node[0].role = w.node[1].role = PLACEMENT_DEAD;
    assert_false(drive(&w, 1));
    assert_true(drive(&w, 1));
    for (size_t i = 0; i < 3; i++) assert_int_not_equal(w.group[7].node[i], 1);
    w.node[1].role = PLACEMENT_ACTIVE;
    assert_true(drive(&w, 400));
    plan(&w);
    assert_in_range(w.sum.imbalance_before, 0, 200);
}

/* With two replicas, each dead host leaves groups without a majority. */
TEST(in_random_layouts_balancing_ends_although_hosts_are_dead, VERIFY)
{
    for (uint64_t seed = 1; seed <= test_rounds(8000); seed++) {
        struct prng r;
        struct world w;
        prng_init(&r, seed);
        draw_hosts(&r, &w);
        w.in.options.replicas = 2, w.in.options.survive_zone = false;
        for (size_t g = 0; g < w.in.group_count; g++) w.group[g].size = prng_below(&r, 40);
        adopt_plan(&w);
        for (int event = 0; event < 4; event++) {
            uint16_t host = host_of(&w, (uint16_t)(1 + prng_below(&r, w.in.node_count)));
            for (struct placement_node *n = w.node; n < w.node + w.in.node_count; n++)
                if (host_of(&w, n->id) == host)
                    n->role = event % 2 ? PLACEMENT_ACTIVE : PLACEMENT_DEAD;
            drive_in_turns(&w, seed);
        }
    }
}

static bool has_room(void *world, const struct placement_move *m)
{
    const struct world *w = world;
    return m->add && w->group[m->group].disk_bytes <= w->node[m->add - 1].room_bytes;
}

static void set_room(struct world *w, const int64_t *disk_bytes)
{
    for (size_t i = 0; i < w->in.node_count; i++) {
        int64_t room = disk_bytes[i];
        for (const struct placement_group *g = w->group; g < w->group + w->in.group_count; g++)
            for (size_t k = 0; k < g->count; k++)
                room -= g->node[k] == w->node[i].id ? (int64_t)g->disk_bytes : 0;
        w->node[i].room_bytes = room > 0 ? (uint64_t)room : 1;
    }
}

/* A node dies among nearly full disks. Returns the most moves that one group has then made. */
static unsigned most_moves_on_full_disks(uint64_t seed)
{
    struct prng r;
    struct world w;
    struct placement_move move[GROUPS];
    int64_t disk_bytes[NODES], total = 0;
    unsigned most = 0;
    prng_init(&r, seed);
    world_init(&w, &"abcabcabcab"[prng_below(&r, 7)], 2 + prng_below(&r, 15), 3);
    w.in.options.survive_zone = false;
    for (struct placement_group *g = w.group; g < w.group + w.in.group_count; g++)
        total += 3 * (int64_t)(g->disk_bytes = g->size = 2 + prng_below(&r, 40));
    for (size_t i = 0; i < w.in.node_count; i++)
        disk_bytes[i] = total / (int64_t)w.in.node_count * (90 + (int64_t)prng_below(&r, 60)) / 100;
    for (size_t i = 0; i < w.in.node_count; i++)
        w.node[i].zone = (uint16_t)prng_below(&r, 1 + seed % 4);
    adopt_plan(&w);
    for (struct placement_group *g = w.group; g < w.group + w.in.group_count; g++)
        if (!prng_below(&r, 3)) g->disk_bytes = g->size = 2 + prng_below(&r, 80);
    w.node[0].role = PLACEMENT_DEAD;
    for (; most < 100; make_move(&w, move), w.next_group = move->group + 1) {
        set_room(&w, disk_bytes);
        plan(&w);
        struct placement_limits limits = {1, 1, w.next_group, has_room, &w};
        if (!placement_first_moves(&w.in, w.target, nullptr, 0, limits, w.scratch, move)) break;
        uint8_t *count = &w.group[move->group].balance_moves;
        if (move->drop != w.node[0].id && ++*count > most) most = *count;
    }
    return most;
}

/* The plans for the first two seeds undo each other. */
TEST(balancing_ends_although_a_repair_waits_for_disk_space)
{
    assert_in_range(most_moves_on_full_disks(34445), 0, PLACEMENT_BALANCE_MOVES_MAX);
    assert_in_range(most_moves_on_full_disks(44244), 0, PLACEMENT_BALANCE_MOVES_MAX);
    for (uint64_t seed = 1; seed <= test_rounds(400); seed++)
        assert_in_range(most_moves_on_full_disks(seed), 0, PLACEMENT_BALANCE_MOVES_MAX);
}

TEST(the_lanes_of_a_host_share_its_limit_on_moves)
{
    struct world w;
    struct placement_move move[GROUPS];
    world_init(&w, "aaaaaaaa", GROUPS, 1);
    set_hosts(&w, 8);
    for (uint32_t g = 0; g < GROUPS; g++)
        w.group[g] = (struct placement_group){.id = g, .count = 1, .node = {(uint16_t)(1 + g % 4)}};
    plan(&w);
    struct placement_limits limits = {GROUPS, 3};
    assert_int_equal(placement_first_moves(&w.in, w.target, NULL, 0, limits, w.scratch, move), 3);
}

TEST(the_second_voter_on_a_host_is_dropped)
{
    struct world w;
    world_init(&w, "aa", 1, 3);
    set_hosts(&w, 2);
    w.group[0] = (struct placement_group){.count = 2, .node = {1, 2}};
    plan(&w);
    assert_int_equal(w.target[0].count, 1);
}

/* ---- leader-zones auto ---- */

#define PERIOD_S 60

/* Three zones with one node each. */
struct regions {
    struct ring_settings settings;
    struct layout_input in;
    struct zone_table zones;
    struct zone_choice_state state;
    unsigned changes;
    uint8_t link[4][8]; /* by node: the memory of its report */
};

static void set_link(struct regions *r, uint16_t from, uint16_t to, uint32_t rtt_us)
{
    SCOPED_BUF link = {0};
    layout_link_put(&link, (struct layout_link){to, rtt_us});
    r->in.node[from].report.nearest =
        bytes_of(memcpy(r->link[from], link.data, link.size), link.size);
}

static void set_rtts(struct regions *r, uint32_t ab_ms, uint32_t ac_ms, uint32_t bc_ms)
{
    set_link(r, 1, 2, ab_ms * 1000);
    set_link(r, 3, 1, ac_ms * 1000);
    set_link(r, 2, 3, bc_ms * 1000);
}

static void regions_init(struct regions *r, uint32_t ab_ms, uint32_t ac_ms, uint32_t bc_ms)
{
    *r = (struct regions){0};
    r->in = (struct layout_input){.settings = &r->settings, .now_ms = 1, .wall_ms = 1700000000000};
    for (uint16_t id = 1; id <= 3; id++) {
        r->in.node[id] = (struct layout_node){id, RING_NODE_SERVING, .reported = true};
        zone_table_add(&r->zones, &(struct ring_node){id, RING_NODE_SERVING},
                       (char[]){(char)('a' + id - 1), 0});
    }
    set_rtts(r, ab_ms, ac_ms, bc_ms);
}

/* Runs with these commands per minute from each zone. Returns the leaders' zone, or 0. */
static char run(struct regions *r, unsigned seconds, uint64_t a, uint64_t b, uint64_t c)
{
    struct zone_choice choice;
    r->in.node[1].report.per_minute[LAYOUT_KEYED] = a;
    r->in.node[2].report.per_minute[LAYOUT_KEYED] = b;
    r->in.node[3].report.per_minute[LAYOUT_KEYED] = c;
    for (unsigned s = 0; s < seconds; s += 2, r->in.now_ms += 2000, r->in.wall_ms += 2000) {
        if (!zone_choose_leaders(&r->in, &r->zones, &r->state, &choice)) continue;
        r->settings.zones = (struct ring_zones){.moved_ms = choice.moves ? r->in.wall_ms : 0};
        for (uint32_t i = 0; i < choice.count; i++)
            strcpy(r->settings.zones.leaders[i], choice.zone[i]->name);
        r->changes++;
    }
    return r->settings.zones.leaders[0][0];
}

TEST(leaders_have_a_zone_only_while_the_zones_are_apart)
{
    struct regions r;
    regions_init(&r, 1, 5, 2);
    assert_int_equal(run(&r, 100 * PERIOD_S, 0, 0, 9000), 0);
    set_rtts(&r, 30, 100, 80);
    assert_int_equal(run(&r, 8, 0, 0, 0), 0);
    assert_int_equal(run(&r, 4, 0, 0, 0), 'b');
    assert_string_equal(r.settings.zones.leaders[1], "a");
    set_rtts(&r, 1, 0, 0); /* an unreachable zone is not close */
    assert_int_equal(run(&r, 10 * PERIOD_S, 0, 0, 0), 'b');
    set_rtts(&r, 1, 1, 1);
    assert_int_equal(run(&r, 6 * PERIOD_S, 0, 0, 0), 0);
}

TEST(jitter_does_not_choose_among_equal_zones)
{
    struct regions r;
    regions_init(&r, 70, 70, 70);
    set_link(&r, 2, 3, 69700);
    assert_int_equal(run(&r, PERIOD_S, 0, 0, 0), 'a');
}

TEST(neither_a_busy_node_nor_a_distant_witness_gives_the_leaders_a_zone)
{
    struct regions r;
    regions_init(&r, 20, 100, 100);
    r.in.node[1].report.busy_ppm = 950000;
    r.in.node[3].witness = true;
    node_set_remove(&r.zones.data, 3);
    assert_int_equal(run(&r, 10 * PERIOD_S, 9000, 9000, 0), 0);
}

TEST(leaders_follow_two_thirds_of_the_commands_after_five_periods)
{
    struct regions r;
    regions_init(&r, 70, 70, 70);
    assert_int_equal(run(&r, PERIOD_S, 900, 0, 0), 'a');
    assert_int_equal(run(&r, 100 * PERIOD_S, 400, 600, 0), 'a');
    assert_int_equal(run(&r, 100 * PERIOD_S, 0, 50, 0), 'a'); /* too few commands */
    assert_int_equal(run(&r, 5 * PERIOD_S - 2, 330, 670, 0), 'a');
    assert_int_equal(run(&r, 4, 330, 670, 0), 'b');
}

TEST(leaders_do_not_oscillate_when_the_load_alternates)
{
    for (unsigned periods = 1; periods < 20; periods++) {
        struct regions r;
        regions_init(&r, 70, 70, 70);
        for (unsigned elapsed = 0; elapsed < 300; elapsed += 2 * periods)
            run(&r, periods * PERIOD_S, 900, 0, 0), run(&r, periods * PERIOD_S, 0, 900, 0);
        assert_in_range(r.changes, 1, periods <= 5 ? 1 : 2 + 300 / 60);
    }
}

TEST(leaders_leave_a_distant_zone_although_no_other_has_two_thirds_for_long)
{
    struct regions r;
    regions_init(&r, 1, 100, 100);
    assert_int_equal(run(&r, PERIOD_S, 0, 0, 900), 'c');
    for (int i = 0; i < 20; i++) run(&r, PERIOD_S, 800, 100, 0), run(&r, PERIOD_S, 400, 500, 0);
    assert_int_not_equal(run(&r, 20 * PERIOD_S, 0, 900, 0), 'c');
    assert_int_equal(r.changes, 2);
}

TEST(without_clients_leaders_leave_a_distant_zone_that_was_chosen_while_a_near_node_was_down)
{
    struct regions r;
    regions_init(&r, 600, 0, 0);
    r.in.node[3].reported = false;
    assert_int_equal(run(&r, PERIOD_S, 0, 0, 0), 'a');
    r.in.node[3].reported = true;
    set_rtts(&r, 600, 600, 1);
    assert_int_equal(run(&r, 6 * PERIOD_S, 0, 0, 0), 'b');
    assert_int_equal(run(&r, 100 * PERIOD_S, 0, 0, 0), 'b');
}

TEST(leaders_stay_in_a_distant_zone_while_its_clients_pause)
{
    struct regions r;
    regions_init(&r, 600, 600, 1);
    assert_int_equal(run(&r, PERIOD_S, 900, 0, 0), 'a');
    assert_int_equal(run(&r, 100 * PERIOD_S, 0, 0, 0), 'a');
}

TEST(a_lost_zone_is_replaced_but_a_list_is_never_changed)
{
    struct regions r;
    regions_init(&r, 30, 100, 80);
    assert_int_equal(run(&r, PERIOD_S, 0, 0, 900), 'c');
    r.in.node[3].reported = false;
    r.settings.zones.listed = true;
    assert_int_equal(run(&r, 10 * PERIOD_S, 0, 0, 0), 'c');
    r.settings.zones.listed = false;
    assert_int_not_equal(run(&r, 6 * PERIOD_S, 0, 0, 0), 'c');
}

/* Zone b reports a period later than zone a. */
TEST(a_lost_zone_is_replaced_by_the_best_one_and_not_by_the_first)
{
    struct regions r;
    regions_init(&r, 70, 70, 70);
    assert_int_equal(run(&r, PERIOD_S, 0, 0, 900), 'c');
    r.in.node[2].reported = r.in.node[3].reported = false;
    assert_int_equal(run(&r, PERIOD_S, 0, 900, 0), 'c');
    r.in.node[2].reported = true;
    assert_int_equal(run(&r, 6 * PERIOD_S, 0, 900, 0), 'b');
    assert_int_equal(r.changes, 2);
}

/* ---- encoding ---- */

TEST(the_settings_and_the_round_trip_times_survive_encoding)
{
    struct ring_row row = {RING_ROW_SETTINGS, .settings = {.cluster_version = CLUSTER_VERSION}},
                    back;
    SCOPED_BUF links = {0};
    layout_link_put(&links, (struct layout_link){1, 80});
    layout_link_put(&links, (struct layout_link){NODE_POSITIONS, 1000000});
    struct layout_report sent = {.farthest = {200, 2000000}, .nearest = buf_bytes(&links)}, got;
    struct buf bytes = {0};
    row.settings.zones = (struct ring_zones){true, false, true, 12345, {"east", "central"}};
    row.settings.sentinel = (struct ring_sentinel){2, 9};
    ring_row_encode(&row, &bytes);
    assert_true(ring_row_decode(buf_bytes(&bytes), &back));
    assert_true(back.settings.zones.survive_zone && back.settings.zones.listed);
    assert_true(back.settings.zones.moved_ms == 12345 && back.settings.sentinel.epoch == 9);
    assert_string_equal(back.settings.zones.leaders[1], "central");
    buf_clear(&bytes);
    layout_report_encode(&sent, &bytes);
    assert_true(layout_report_decode(buf_bytes(&bytes), &got));
    assert_true(bytes_equal(got.nearest, sent.nearest));
    assert_true(got.farthest.position == 200 && got.farthest.rtt_us == 2000000);
    layout_link_put(&bytes, (struct layout_link){NODE_POSITIONS + 1, 1});
    assert_false(layout_report_decode(buf_bytes(&bytes), &got));
    buf_deinit(&bytes);
}
