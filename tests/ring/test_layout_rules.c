/* The rules by which a cluster chooses its number of groups (ring/layout.h), on a model of a
 * cluster in which every decision takes effect at once. */
#include "test.h"

#include "base/prng.h"
#include "ring/layout.h"

#define MINUTE     60 /* the model's steps are seconds */
#define GIB        (1ull << 30)
#define GROUPS_MAX 1100

struct model {
    struct ring_settings settings;
    struct layout_group group[GROUPS_MAX];
    struct layout_input in;
    struct layout_state state;
    uint32_t count[LAYOUT_DECLINE + 1]; /* by action */
    uint32_t changes;                   /* goals that were set */
    struct layout_decision cause;       /* the last decision that was not a step towards a goal */
};

static void set_nodes(struct model *m, uint16_t nodes)
{
    for (uint16_t i = 1; i <= NODE_POSITIONS; i++) {
        m->in.node[i].id = (uint16_t)i;
        m->in.node[i].state = i <= nodes ? RING_NODE_SERVING : RING_NODE_FREE;
        m->in.node[i].reported = i <= nodes;
        m->in.node[i].room_bytes = UINT64_MAX;
    }
}

/* Like set_nodes, but the nodes are the lanes of three hosts. */
static void set_lanes(struct model *m, uint16_t lanes)
{
    set_nodes(m, lanes);
    for (uint16_t i = 1; i <= lanes; i++) m->in.node[i].host = (uint16_t)(1 + (i - 1) % 3);
}

static void model_init(struct model *m, uint16_t nodes, uint32_t groups)
{
    *m =
        (struct model){.settings = {.replicas = 3, .next_group = groups, .layout.automatic = true}};
    m->in = (struct layout_input){&m->settings, .group = m->group, .group_count = groups,
                                  .now_ms = 1, .wall_ms = 1700000000000};
    for (uint32_t i = 0; i < groups; i++)
        m->group[i] = (struct layout_group){i,
                                            (uint16_t)(SLOT_COUNT * i / groups),
                                            (uint16_t)(SLOT_COUNT * (i + 1) / groups),
                                            .leader = 1,
                                            .voters = {{0xe}},
                                            .healthy = true};
    set_nodes(m, nodes);
}

static void set_spread(struct model *m, uint64_t percent)
{
    m->in.node[2].report.per_minute[LAYOUT_KEYED] = 100000;
    m->in.node[2].report.per_minute[LAYOUT_PIPELINED] = 1000 * percent;
}

static struct layout_peak peak_of(const struct model *m, uint32_t index, uint64_t amount,
                                  uint8_t median_percent)
{
    const struct layout_group *g = &m->group[index];
    uint16_t at = (uint16_t)(g->slot_lo + 100);
    return (struct layout_peak){amount, g->slot_lo, g->slot_hi, at, at, median_percent};
}

/* Lets node 1 spend `busy` percent of its time, nearly all on the group at `index`. */
static void set_load(struct model *m, uint32_t index, uint8_t busy, uint8_t median_percent)
{
    m->in.node[1].report.busy_ppm = busy * LAYOUT_PPM_PER_PERCENT;
    m->in.node[1].report.hottest = peak_of(m, index, 90, median_percent);
}

/* Lets every node but the first spend `busy` percent of its time. */
static void set_others(struct model *m, uint8_t busy)
{
    for (int i = 2; i <= NODE_POSITIONS; i++)
        m->in.node[i].report.busy_ppm = busy * LAYOUT_PPM_PER_PERCENT;
}

static void expect_equal_widths(const struct model *m)
{
    uint32_t groups = layout_data_groups(&m->in);
    for (uint32_t i = m->in.group_count - groups; i < m->in.group_count; i++)
        assert_in_range(m->group[i].slot_hi - m->group[i].slot_lo, SLOT_COUNT / groups - 2,
                        SLOT_COUNT / groups + 2);
}

static void apply(struct model *m, const struct layout_decision *l)
{
    struct layout_group *g = m->group, *end = g + m->in.group_count;
    struct ring_layout *layout = &m->settings.layout;
    while (g < end && g->id != l->group) g++;
    if (l->action == LAYOUT_SET_GOAL || l->action == LAYOUT_SPLIT) layout->trial = l->trial;
    if (l->action == LAYOUT_SET_GOAL) {
        layout->goal = l->goal;
        if (l->goal)
            layout->merged = l->goal < layout_data_groups(&m->in),
            layout->changed_ms = m->in.wall_ms, m->changes++;
    } else if (l->action == LAYOUT_SPLIT) {
        assert_true(g < end && g->slot_lo < l->slot && l->slot < g->slot_hi);
        assert_true(m->in.group_count++ < GROUPS_MAX && m->settings.next_group < RING_GROUPS_MAX);
        memmove(g + 1, g, (size_t)(end - g) * sizeof *g);
        g[0].slot_hi = g[1].slot_lo = l->slot;
        g[1].id = m->settings.next_group++;
    } else if (l->action == LAYOUT_MERGE) {
        assert_true(g + 1 < end && g->id != 0);
        g->slot_hi = g[1].slot_hi;
        memmove(g + 1, g + 2, (size_t)(end - g - 2) * sizeof *g);
        m->in.group_count--;
    } else if (l->action == LAYOUT_TRANSFER) {
        g->leader = l->node;
    }
}

static struct layout_decision decide(struct model *m)
{
    m->in.now_ms += 1000, m->in.wall_ms += 1000;
    return layout_decide(&m->in, &m->state);
}

/* Returns the number of data groups afterwards. */
static uint32_t run(struct model *m, uint32_t seconds)
{
    while (seconds--) {
        struct layout_decision l = decide(m);
        m->count[l.action]++;
        if (l.action != LAYOUT_NOTHING && l.reason != LAYOUT_FOR_GOAL) m->cause = l;
        apply(m, &l);
    }
    return layout_data_groups(&m->in);
}

/* ---- nodes ---- */

TEST(new_nodes_cause_no_split_but_a_second_lane_does)
{
    struct model m;
    model_init(&m, 9, 1);
    assert_int_equal(run(&m, 5 * MINUTE), 1);
    assert_int_equal(layout_groups_to_fill(&m.in), 9);
    set_lanes(&m, 3);
    assert_int_equal(run(&m, MINUTE), 1);
    assert_int_equal(layout_groups_to_fill(&m.in), 0);
    set_lanes(&m, 4);
    assert_int_equal(run(&m, MINUTE), 16);
    assert_int_equal(m.cause.reason, LAYOUT_FOR_NODES);
    assert_int_equal(m.settings.layout.goal, 0);
    for (int i = 0; i < 16; i++) assert_int_equal(m.group[i].slot_lo, 1024 * i);
}

TEST(a_growing_cluster_keeps_about_four_groups_per_lane, VERIFY)
{
    struct model m;
    model_init(&m, 3, 1);
    for (uint16_t nodes = 4; nodes <= NODE_POSITIONS; nodes++) {
        set_lanes(&m, nodes);
        uint32_t groups = run(&m, (3 + nodes / 10) * MINUTE);
        if (nodes <= 7)
            assert_int_equal(groups, 16);
        else
            assert_in_range(10 * groups / nodes, 26, 53);
        for (uint32_t i = 0; i < groups; i++)
            assert_int_equal(m.group[i].slot_lo, SLOT_COUNT / groups * i);
    }
    assert_int_equal(m.changes, 7);
}

TEST(a_fixed_number_does_not_follow_the_nodes)
{
    struct model few, many;
    model_init(&few, 31, 16), model_init(&many, 4, 128);
    set_lanes(&few, 31);
    few.settings.layout.automatic = many.settings.layout.automatic = false;
    assert_int_equal(run(&few, 120 * MINUTE), 16);
    assert_int_equal(run(&many, 120 * MINUTE), 128);
}

TEST(a_cluster_that_has_shrunk_to_a_quarter_merges_groups_an_hour_after_its_last_split)
{
    struct model m;
    model_init(&m, 63, 16);
    set_lanes(&m, 63);
    assert_int_equal(run(&m, 5 * MINUTE), 256);
    set_nodes(&m, 15);
    assert_int_equal(run(&m, 54 * MINUTE), 256);
    assert_int_equal(run(&m, 10 * MINUTE), 64);
    assert_int_equal(m.cause.reason, LAYOUT_FOR_NODES);
    set_nodes(&m, 3);
    assert_int_equal(run(&m, 180 * MINUTE), 16);
    assert_int_equal(m.changes, 3);
}

TEST(each_obstacle_keeps_the_groups_of_a_cluster_that_has_shrunk)
{
    for (int obstacle = 0; obstacle <= 4; obstacle++) {
        struct model m;
        model_init(&m, 7, 128);
        if (obstacle == 1) set_nodes(&m, 8); /* its load may have caused that many groups */
        if (obstacle == 2) m.in.node[8].state = RING_NODE_DOWN;
        for (int i = 1; i <= 7; i++) m.in.node[i].report.bytes = (obstacle == 3 ? 4 : 3) * GIB;
        if (obstacle == 4) m.group[9].healthy = false;
        assert_int_equal(run(&m, 10 * MINUTE), 128);
        assert_int_equal(run(&m, 5 * MINUTE), obstacle ? 128 : 16);
    }
}

TEST(lanes_that_come_and_go_change_the_layout_once, CI)
{
    struct model m;
    model_init(&m, 7, 16);
    for (int i = 0; i < 6; i++) {
        set_lanes(&m, i % 2 ? 4 : 12);
        assert_int_equal(run(&m, 120 * MINUTE), 64);
    }
    assert_int_equal(m.changes, 1);
}

TEST(new_lanes_end_the_merges_of_a_cluster_that_had_shrunk)
{
    struct model m;
    model_init(&m, 5, 128);
    while (run(&m, 1) > 40) continue;
    set_lanes(&m, 8);
    assert_int_equal(run(&m, 120 * MINUTE), 40);
}

TEST(moves_wait_for_splits_unless_a_group_is_unavailable)
{
    struct model m;
    model_init(&m, 4, 1);
    m.settings.layout.goal = 16;
    run(&m, 2);
    m.group[0].resizing = true;
    struct layout_decision l = decide(&m);
    assert_true(l.action == LAYOUT_NOTHING && l.hold_moves);
    m.group[1].leader = 0;
    assert_false(decide(&m).hold_moves);
    m.group[0].resizing = false, m.group[1].leader = 1;
    run(&m, MINUTE);
    assert_false(decide(&m).hold_moves);
}

TEST(a_fixed_number_is_reached_and_then_kept)
{
    static const uint32_t goals[] = {8, 1, 5, 40, 2, 1};
    struct model m;
    model_init(&m, 5, 16);
    m.settings.layout.automatic = false;
    for (size_t i = 0; i < sizeof goals / sizeof *goals; i++) {
        m.settings.layout.goal = goals[i];
        assert_int_equal(run(&m, 5 * MINUTE), goals[i]);
        assert_int_equal(m.settings.layout.goal, 0);
        for (uint32_t k = 0; k < m.in.group_count && goals[i] <= 8; k++)
            assert_true((uint32_t)(m.group[k].slot_hi - m.group[k].slot_lo) <=
                        2 * SLOT_COUNT / goals[i]);
    }
}

/* ---- size and load ---- */

TEST(a_large_group_is_split_unless_one_slot_has_most_of_its_data)
{
    struct model m;
    model_init(&m, 1, 1);
    m.in.node[1].report.largest = peak_of(&m, 0, 100 * GIB, 1);
    assert_int_equal(run(&m, MINUTE), 1); /* the default limit starts no sharding */
    m.settings.layout.split_bytes = 16 * GIB;
    m.in.node[1].report.largest = peak_of(&m, 0, 16 * GIB, 1);
    assert_int_equal(run(&m, MINUTE), 1);
    m.in.node[1].report.largest = peak_of(&m, 0, 17 * GIB, 80);
    assert_int_equal(run(&m, 90 * MINUTE), 1);
    assert_int_equal(m.count[LAYOUT_DECLINE], 2); /* once an hour */
    m.in.node[1].report.largest = peak_of(&m, 0, 17 * GIB, 1);
    assert_int_equal(run(&m, MINUTE), 2);
    assert_int_equal(m.cause.reason, LAYOUT_FOR_SIZE);
}

TEST(a_large_group_of_a_sharded_cluster_is_split_once_at_its_median)
{
    struct model m;
    model_init(&m, 5, 16);
    m.in.node[4].report.largest = peak_of(&m, 3, 17 * GIB, 1); /* and is not updated */
    assert_int_equal(run(&m, MINUTE), 17);
    assert_int_equal(m.group[4].slot_lo, 3 * 1024 + 100);
}

/* Gives the first three nodes 10 GiB of data in the first group, and this much room. */
static void fill_disks(struct model *m, uint64_t room_bytes)
{
    for (int i = 1; i <= 3; i++) {
        m->in.node[i].report.bytes = 10 * GIB;
        m->in.node[i].report.largest = peak_of(m, 0, 10 * GIB, 1);
        m->in.node[i].room_bytes = room_bytes;
    }
}

TEST(a_half_full_disk_causes_a_split_only_if_another_disk_can_take_a_part)
{
    for (int obstacle = 0; obstacle <= 5; obstacle++) {
        struct model m;
        model_init(&m, obstacle == 1 ? 3 : 4, 1);
        fill_disks(&m, (obstacle == 2 ? 11 : 9) * GIB);
        if (obstacle == 3) m.in.node[4].room_bytes = GIB;
        if (obstacle == 4) m.in.node[4].witness = true;
        if (obstacle == 5) { /* the only zone with a second node has enough space */
            m.in.node[1].zone = 1, m.in.node[2].zone = 2;
            m.in.node[3].room_bytes = 11 * GIB;
        }
        assert_int_equal(run(&m, MINUTE), obstacle ? 1 : 2);
        assert_int_equal(m.cause.reason, obstacle ? 0 : LAYOUT_FOR_SPACE);
    }
}

TEST(a_lack_of_space_ends_an_automatic_merge)
{
    struct model m;
    model_init(&m, 4, 8);
    m.settings.layout.goal = 1;
    fill_disks(&m, GIB);
    assert_int_equal(run(&m, MINUTE), 9);
}

/* Overloads the first node until the cluster has split into one group for each node. */
static void split_for_load(struct model *m, uint16_t nodes, uint32_t groups)
{
    model_init(m, nodes, groups);
    set_spread(m, 2), set_load(m, 0, 80, 1), set_others(m, 20);
    assert_int_equal(run(m, MINUTE), groups);
    assert_int_equal(run(m, MINUTE), nodes);
    assert_true(m->cause.reason == LAYOUT_FOR_LOAD && m->cause.node == 1);
    assert_int_equal(m->settings.layout.trial.state, RING_TRIAL_RUNNING);
}

TEST(a_busy_leader_causes_one_equal_group_per_node_which_stay_if_they_help)
{
    for (uint16_t nodes = 2; nodes <= 12; nodes++) {
        struct model m;
        split_for_load(&m, nodes, nodes == 9 ? 3 : 1);
        set_load(&m, 0, 50, 1), set_others(&m, 50);
        assert_int_equal(run(&m, 20 * MINUTE), nodes);
        assert_int_equal(m.settings.layout.trial.state, RING_TRIAL_NONE);
        expect_equal_widths(&m);
    }
}

TEST(a_harmful_split_is_reverted_and_repeated_only_for_other_traffic)
{
    for (uint32_t groups = 1; groups <= 3; groups += 2) {
        struct model m;
        split_for_load(&m, 9, groups);
        m.state = (struct layout_state){0}; /* group 0 has a new leader */
        set_load(&m, 0, 90, 1);
        assert_int_equal(run(&m, 6 * MINUTE), groups);
        expect_equal_widths(&m);
        set_load(&m, 1, 80, 1);
        assert_int_equal(run(&m, 180 * MINUTE), groups);
        assert_int_equal(layout_forecast(&m.in).verdict, LAYOUT_DID_HARM);
        m.in.node[2].report.per_minute[LAYOUT_WRITES] = 50000;
        assert_int_equal(run(&m, 2 * MINUTE), 9);
    }
}

TEST(a_split_whose_load_has_ended_is_reverted_but_may_be_repeated)
{
    struct model m;
    split_for_load(&m, 3, 1);
    set_load(&m, 0, 1, 1), set_others(&m, 1);
    m.in.node[2].report.per_minute[LAYOUT_KEYED] = 0;
    assert_int_equal(run(&m, 70 * MINUTE), 1);
    set_spread(&m, 2), set_load(&m, 1, 80, 1);
    assert_int_equal(run(&m, 2 * MINUTE), 3);
}

TEST(load_causes_no_split_that_would_not_help)
{
    static const struct {
        uint16_t nodes;
        uint32_t groups;
        uint8_t busy, others_busy, spread, median_percent, group_percent;
        const char *obstacle;
    } row[] = {
        {3, 1, 70, 0, 0, 1, 100, ""}, /* the leader copes */
        {3, 1, 99, 30, 15, 1, 100, "pipelines"},
        {9, 1, 99, 20, 15, 1, 100, "pipelines"},
        {3, 1, 99, 0, 0, 51, 100, "hot-slot"},
        {3, 16, 99, 0, 0, 51, 100, "hot-slot"},
        {1, 1, 99, 0, 0, 1, 100, "nodes"},
        {3, 1, 99, 80, 0, 1, 100, "nodes"},
        {3, 1, 80, 90, 0, 1, 100, "nodes"},
        {3, 1, 10, 90, 0, 1, 100, "connections"},
        {3, 16, 99, 0, 0, 1, 20, ""}, /* no group stands out, so leaders move instead */
        {3, 48, 99, 0, 0, 1, 90, ""}, /* there are plenty of groups */
    };
    for (size_t i = 0; i < sizeof row / sizeof *row; i++) {
        struct model m;
        model_init(&m, row[i].nodes, row[i].groups);
        set_spread(&m, row[i].spread), set_load(&m, 0, row[i].busy, row[i].median_percent);
        m.in.node[1].report.per_minute[LAYOUT_KEYED] = 100;
        m.in.node[1].report.hottest.amount = row[i].group_percent;
        set_others(&m, row[i].others_busy);
        assert_int_equal(run(&m, 5 * MINUTE), row[i].groups);
        struct layout_forecast f = layout_forecast(&m.in);
        assert_string_equal(layout_obstacle_name(&f), row[i].obstacle);
    }
}

TEST(only_nodes_in_the_zone_of_the_leaders_can_share_a_load)
{
    struct model m;
    model_init(&m, 6, 1);
    set_spread(&m, 0), set_load(&m, 0, 99, 1);
    m.in.node[1].leader_preference = 1;
    assert_int_equal(run(&m, 3 * MINUTE), 1);
    m.in.node[4].leader_preference = 1;
    assert_int_equal(run(&m, 3 * MINUTE), 2);
}

TEST(half_of_a_hot_group_goes_to_the_least_busy_node)
{
    struct model m;
    model_init(&m, 4, 16);
    set_spread(&m, 50), set_load(&m, 7, 95, 1);
    m.in.node[2].report.busy_ppm = 300000, m.in.node[3].report.busy_ppm = 200000;
    assert_int_equal(run(&m, 5 * MINUTE), 17);
    assert_true(m.group[7].leader == 1 && m.group[8].leader == 3);
    assert_int_equal(m.count[LAYOUT_TRANSFER], 1);
}

/* ---- merges ---- */

TEST(multi_slot_commands_cause_a_merge_after_ten_minutes)
{
    struct model m;
    model_init(&m, 3, 16);
    set_spread(&m, 26);
    assert_int_equal(run(&m, 10 * MINUTE), 16);
    assert_int_equal(run(&m, MINUTE), 1);
    assert_int_equal(m.cause.reason, LAYOUT_FOR_COMMANDS);
    assert_true(m.in.group_count == 2 && m.group[0].slot_hi == 1);
}

TEST(a_harmful_merge_is_reverted_and_not_repeated)
{
    struct model m;
    model_init(&m, 9, 9);
    set_spread(&m, 40), set_others(&m, 50);
    assert_int_equal(run(&m, 11 * MINUTE), 1);
    set_load(&m, 1, 90, 1);
    assert_int_equal(run(&m, 6 * MINUTE), 9);
    set_load(&m, 1, 50, 1);
    assert_int_equal(run(&m, 180 * MINUTE), 9);
}

TEST(each_obstacle_prevents_a_merge)
{
    for (int obstacle = 0; obstacle < 8; obstacle++) {
        struct model m;
        model_init(&m, 3, 16);
        set_spread(&m, obstacle == 0 ? 25 : 90);
        if (obstacle == 1) set_lanes(&m, 4);
        if (obstacle == 2) {
            set_nodes(&m, 4);
            m.in.node[3].report.bytes = m.in.node[4].room_bytes = GIB;
        }
        if (obstacle == 3) m.in.node[3].report.bytes = 8 * GIB;
        if (obstacle == 4) m.in.node[3].reported = false;
        if (obstacle == 6) m.group[9].healthy = false;
        if (obstacle == 7) m.settings.layout.automatic = false;
        if (obstacle == 5) m.in.node[2].report.per_minute[LAYOUT_KEYED] = 59;
        assert_int_equal(run(&m, 12 * MINUTE), 16);
    }
}

TEST(a_new_lane_ends_a_merge_at_once)
{
    struct model m;
    model_init(&m, 3, 16);
    set_spread(&m, 90);
    while (run(&m, 1) > 9) continue;
    set_lanes(&m, 4);
    assert_int_equal(run(&m, 1), 9);
    assert_int_equal(run(&m, 10), 16);
}

TEST(a_cancelled_merge_is_retried_only_after_a_minute)
{
    struct model m;
    model_init(&m, 3, 16);
    m.settings.layout = (struct ring_layout){.goal = 1};
    run(&m, 1);
    assert_int_equal(decide(&m).action, LAYOUT_MERGE);
    for (int i = 1; i < MINUTE; i++) assert_int_equal(decide(&m).action, LAYOUT_NOTHING);
    assert_int_equal(decide(&m).action, LAYOUT_MERGE);
}

/* ---- stability ---- */

TEST(a_load_that_wavers_around_a_threshold_changes_nothing)
{
    struct model one, many;
    model_init(&one, 3, 1), model_init(&many, 3, 16);
    set_spread(&one, 0);
    for (int i = 0; i < 200; i++) {
        set_load(&one, 0, i % 2 ? 72 : 68, 1), set_spread(&many, i % 2 ? 27 : 23);
        assert_int_equal(run(&one, 50), 1);
        assert_int_equal(run(&many, 50), 16);
    }
}

TEST(alternating_workloads_reverse_the_layout_at_most_once_an_hour)
{
    struct model m;
    model_init(&m, 3, 1);
    for (int quarter = 0; quarter < 16; quarter++) {
        set_spread(&m, quarter % 2 ? 90 : 0), set_load(&m, m.in.group_count - 1, 99, 1);
        run(&m, 15 * MINUTE);
    }
    assert_in_range(m.changes, 3, 4);
}

TEST(a_change_that_a_wrong_clock_dated_in_the_future_does_not_block_a_merge)
{
    struct model m;
    model_init(&m, 3, 16);
    m.settings.layout.changed_ms = m.in.wall_ms + 365ll * 86400000;
    set_spread(&m, 90);
    assert_int_equal(run(&m, 11 * MINUTE), 1);
}

/* ---- measurements ---- */

static uint64_t weigh(void *ctx, uint16_t lo, uint16_t hi)
{
    const uint64_t *weight = ctx;
    uint64_t sum = 0;
    while (lo < hi) sum += weight[lo++];
    return sum;
}

TEST(a_measurement_finds_a_dominant_slot_or_else_the_best_place_to_split)
{
    struct prng r;
    prng_init(&r, 1);
    for (int round = 0; round < (int)test_rounds(2000); round++) {
        uint64_t weight[40], most = 0;
        uint16_t lo = 3, hi = (uint16_t)(4 + prng_below(&r, 36));
        for (uint16_t s = lo; s < hi; s++) {
            weight[s] = 1 + prng_below(&r, prng_below(&r, 8) ? 4 : 100);
            if (weight[s] > most) most = weight[s];
        }
        struct layout_peak p = layout_peak_measure(lo, hi, weigh, weight);
        assert_int_equal(p.amount, weigh(weight, lo, hi));
        assert_int_equal(layout_peak_is_divisible(&p), most * 100 / p.amount <= 50);
        int64_t error = llabs((int64_t)(2 * weigh(weight, lo, p.split_at) - p.amount));
        for (uint16_t at = lo + 1; at < hi; at++)
            assert_true(error <= llabs((int64_t)(2 * weigh(weight, lo, at) - p.amount)));
    }
}

TEST(a_report_survives_a_round_trip_and_a_truncated_one_is_rejected)
{
    struct layout_report sent = {70,
                                 {1000, 300, 1, 2, 3, 4},
                                 5 * GIB,
                                 {GIB, 1, 9, 5, 4, 30},
                                 {80, 9, 99, 50, 50, 2}},
                         got;
    struct buf a = {0}, b = {0};
    layout_report_encode(&sent, &a);
    assert_true(layout_report_decode(buf_bytes(&a), &got));
    layout_report_encode(&got, &b);
    assert_true(bytes_equal(buf_bytes(&a), buf_bytes(&b)));
    for (size_t size = 0; size < a.size; size++)
        assert_false(layout_report_decode(bytes_of(a.data, size), &got));
    buf_deinit(&a), buf_deinit(&b);
}

TEST(a_merge_passes_over_large_groups_and_those_that_do_not_fit)
{
    struct model m;
    model_init(&m, 5, 8);
    m.group[0].slot_hi = m.group[1].slot_lo = 1;
    m.settings.layout = (struct ring_layout){.goal = 4};
    m.group[2].disk_bytes = GIB;
    m.group[5].lacks_room = true;
    struct layout_decision l = layout_decide(&m.in, &m.state);
    assert_int_equal(l.action, LAYOUT_MERGE);
    assert_int_equal(l.group, 6);

    for (uint32_t i = 0; i < 8; i++) m.group[i].lacks_room = true;
    l = layout_decide(&m.in, &m.state);
    assert_int_equal(l.action, LAYOUT_NOTHING);
    assert_false(l.hold_moves);
}

TEST(a_held_group_delays_automatic_merges_but_not_those_of_an_operator)
{
    struct model m;
    model_init(&m, 3, 16);
    set_spread(&m, 26);
    m.group[9].held = true;
    assert_int_equal(run(&m, 20 * MINUTE), 16);

    m.settings.layout.goal = 1; /* as if the hold had begun after the first merge */
    assert_int_equal(run(&m, MINUTE), 2);
    assert_int_equal(m.group[2].id, 9);
    m.settings.layout.automatic = false;
    assert_int_equal(run(&m, MINUTE), 1);
}
