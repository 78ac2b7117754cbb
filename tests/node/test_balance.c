/* Placement by bytes, load and free disk space, on simulated clusters. tests/ring tests the planner
 * and the rules for splits and merges on their own. */
#define client node_client /* cluster.h has its own struct client */
#include "node/cluster/cluster.h"
#undef client

#include "cluster.h"
#include "node/cluster/move_counts.h"

#define PERIOD_MS 200
#define LARGE     (100u << 10)

struct fixture {
    struct cluster c;
    struct client *k;
    struct buf reply;
};

/* ---- set-up ---- */

static const char *command(struct fixture *t, const char *line)
{
    client_sendf(t->k, "%s", line);
    struct bytes reply = client_reply(t->k, &t->reply);
    if (reply.data[0] == '-') fail_msg("%s: %.*s", line, (int)reply.size, reply.data);
    buf_u8(&t->reply, 0);
    return (const char *)t->reply.data;
}

#define COMMAND(t, ...)                                                                            \
    do {                                                                                           \
        char line_[100];                                                                           \
        snprintf(line_, sizeof line_, __VA_ARGS__);                                                \
        command(t, line_);                                                                         \
    } while (0)

/* With this split-bytes, an empty group counts as 1 KiB. Moves are stopped. */
static void start(struct fixture *t, uint32_t nodes, uint32_t groups, uint32_t replicas)
{
    *t = (struct fixture){0};
    cluster_prepare(&t->c, nodes, groups, replicas);
    for (uint32_t i = 0; i < nodes; i++) {
        t->c.member[i].config.layout_period_ms = PERIOD_MS;
        t->c.member[i].config.memtable_bytes = 16u << 10;
        t->c.member[i].config.dead_node_timeout_ms = 1000;
        cluster_start(&t->c, i);
    }
    cluster_settle(&t->c);
    cluster_run(&t->c, 5000);
    t->k = client_open(&t->c, 0);
    command(t, "SYNOD SET moves-max 0");
    COMMAND(t, "SYNOD SET split-bytes %u", 16u << 20);
}

static void stop(struct fixture *t)
{
    cluster_deinit(&t->c);
    buf_deinit(&t->reply);
}

static void allow_moves(struct fixture *t, uint64_t ms)
{
    command(t, "SYNOD SET moves-max 4");
    cluster_run(&t->c, ms);
}

static struct node *map_of(struct fixture *t)
{
    return t->c.member[0].node;
}

/* Returns a number above `after` that is a key of the group. */
static int key_in(struct fixture *t, uint32_t group, int after)
{
    char name[16];
    do snprintf(name, sizeof name, "%d", ++after);
    while (map_of(t)->slot_group[node_slot(map_of(t), bytes_str(name))] != group);
    return after;
}

static void grow(struct fixture *t, uint32_t group, unsigned bytes)
{
    COMMAND(t, "EVAL \"redis.call('set', KEYS[1], string.rep('x', %u))\" 1 %d", bytes,
            key_in(t, group, 0));
}

static bool holds(struct fixture *t, uint32_t node, uint32_t group)
{
    return paxos_config_member(&group_of(map_of(t), group)->row.config, (uint16_t)(node + 1)) >= 0;
}

static uint64_t bytes_on(struct fixture *t, uint32_t node)
{
    const struct node *n = t->c.member[node].node;
    uint64_t bytes = 0;
    for (uint32_t i = 0; i < n->group_count; i++)
        if (n->group[i]->shard) bytes += load_report_group_size(n->group[i]).live_bytes;
    return bytes;
}

/* Counts the replicas that were ever added. */
static uint32_t moves(struct fixture *t)
{
    uint32_t ids = 0;
    for (uint32_t i = 0; i < map_of(t)->group_count; i++)
        ids += map_of(t)->group[i]->row.config.next_replica - (t->c.nodes + 1);
    return ids;
}

/* Leaves the node with room for about `bytes` of further replicas. */
static void limit_disk(struct fixture *t, uint32_t node, uint64_t bytes)
{
    struct world_disk *disk = world_disk(t->c.w, node);
    const struct node *n = t->c.member[node].node;
    while (load_report_room(n, n->identity.node) > bytes)
        disk->taken += (load_report_room(n, n->identity.node) - bytes + 1) / 2;
    cluster_run(&t->c, 2000);
}

/* Sends 4,000 commands per second to each of the two groups. */
static void load(struct fixture *t, uint32_t a, uint32_t b, uint64_t ms)
{
    int key[] = {key_in(t, a, 0), key_in(t, b, 0)};
    for (uint64_t end = world_now(t->c.w) + ms * MILLISECOND; world_now(t->c.w) < end;) {
        for (int i = 0; i < 160; i++) client_sendf(t->k, "EXISTS {%d}%d", key[i % 2], i);
        cluster_run(&t->c, 20);
        for (int i = 0; i < 160; i++) (void)client_reply(t->k, &t->reply);
    }
}

/* Returns another group with the same leader as group 1. */
static uint32_t led_like_first(struct fixture *t)
{
    uint32_t other = 2;
    while (cluster_leader(&t->c, other) != cluster_leader(&t->c, 1)) other++;
    return other;
}

/* ---- bytes ---- */

TEST(groups_with_few_large_keys_are_spread_and_then_stay)
{
    struct fixture t;
    start(&t, 2, 16, 1);
    for (uint32_t g = 0; g < 16; g++)
        if (holds(&t, 0, g)) grow(&t, g, LARGE);
    cluster_run(&t.c, 2000);
    const char *plan = strstr(command(&t, "SYNOD PLAN"), "4 replicas move (0.4 MB); imbalance");
    assert_non_null(plan);
    assert_in_range(atoi(strchr(plan, ';') + strlen("; imbalance")), 95, 100);
    allow_moves(&t, 20000);
    assert_int_equal(bytes_on(&t, 0) / LARGE, 4);
    assert_int_equal(bytes_on(&t, 1) / LARGE, 4);
    assert_int_equal(moves(&t), 4);
    stop(&t);
}

TEST(one_huge_key_is_reported_and_moves_at_most_once_while_it_grows)
{
    struct fixture t;
    start(&t, 3, 6, 1);
    allow_moves(&t, 0);
    for (unsigned step = 1; step <= 20; step++) {
        grow(&t, 4, step * LARGE / 4);
        cluster_run(&t.c, 3000);
    }
    assert_in_range(moves(&t), 1, 2);
    assert_in_range(group_of(map_of(&t), 4)->row.config.next_replica, 4, 5);
    const char *plan = command(&t, "SYNOD PLAN");
    assert_non_null(strstr(plan, "1 groups are larger than a node's share"));
    assert_in_range(atoi(strstr(plan, "imbalance") + strlen("imbalance")), 190, 200);
    stop(&t);
}

TEST(a_restart_moves_nothing_while_the_sizes_are_unknown)
{
    struct fixture t;
    start(&t, 2, 8, 1);
    for (uint32_t g = 0; g < 8; g++) grow(&t, g, LARGE);
    allow_moves(&t, 5000);
    assert_int_equal(moves(&t), 0);
    for (uint32_t node = 0; node < 2; node++) cluster_kill(&t.c, node);
    cluster_start(&t.c, 0);
    cluster_run(&t.c, 2500);
    for (uint32_t g = 0; g < 8; g++) assert_int_equal(group_of(map_of(&t), g)->row.target_count, 0);
    cluster_start(&t.c, 1);
    cluster_run(&t.c, 10000);
    assert_int_equal(moves(&t), 0);
    stop(&t);
}

TEST(a_group_that_fills_half_of_a_disk_is_split_and_its_parts_move)
{
    struct fixture t;
    start(&t, 2, 0, 1);
    for (int i = 0, key = 0; i < 40; i++)
        COMMAND(&t, FILL_STRING "%d 20001", key = key_in(&t, 0, key));
    allow_moves(&t, 10000);
    assert_int_equal(map_of(&t)->group_count, 1);
    limit_disk(&t, 0, 700000);
    allow_moves(&t, 30000);
    uint32_t groups = map_of(&t)->group_count, moved = moves(&t);
    assert_int_equal(groups, 2);
    assert_in_range(bytes_on(&t, 0) * 100 / (bytes_on(&t, 0) + bytes_on(&t, 1)), 40, 60);
    cluster_run(&t.c, 30000);
    assert_int_equal(map_of(&t)->group_count, groups);
    assert_int_equal(moves(&t), moved);
    stop(&t);
}

/* ---- disk space ---- */

TEST(no_move_goes_to_a_disk_that_cannot_hold_it)
{
    struct fixture t;
    start(&t, 2, 4, 1);
    for (uint32_t g = 0; g < 4; g += 2) grow(&t, g, 4 * LARGE);
    limit_disk(&t, 1, LARGE);
    allow_moves(&t, 10000);
    command(&t, "SYNOD GROUP MOVE 2 1 2");
    cluster_run(&t.c, 10000);
    assert_int_equal(group_of(map_of(&t), 2)->row.target_count, 0);
    command(&t, "SYNOD GROUP MERGE 1");
    cluster_run(&t.c, 10000);
    assert_int_equal(group_of(map_of(&t), 1)->row.merge_id, 0);
    assert_int_equal(moves(&t), 0);

    world_disk(t.c.w, 1)->taken = 0;
    cluster_run(&t.c, 10000);
    assert_int_equal(bytes_on(&t, 1) / LARGE, 4);
    stop(&t);
}

TEST(a_drain_passes_over_the_emptiest_node_if_its_disk_is_too_small)
{
    struct fixture t;
    start(&t, 3, 3, 1);
    grow(&t, 0, 4 * LARGE);
    grow(&t, 2, 4 * LARGE);
    limit_disk(&t, 1, LARGE);
    limit_disk(&t, 0, LARGE);
    command(&t, "SYNOD NODE DRAIN 3");
    allow_moves(&t, 10000);
    assert_true(holds(&t, 2, 2));
    assert_non_null(strstr(command(&t, "SYNOD PLAN"), "1 groups cannot move because no"));
    world_disk(t.c.w, 0)->taken = 0;
    cluster_run(&t.c, 10000);
    assert_true(holds(&t, 0, 2));
    stop(&t);
}

/* ---- load ---- */

TEST(a_lasting_load_moves_leaders_but_no_data_and_outlasts_a_pause, CI)
{
    struct fixture t;
    start(&t, 3, 9, 3);
    command(&t, "SYNOD SET layout-period-ms 1000");
    allow_moves(&t, 5000);
    uint32_t other = led_like_first(&t);
    load(&t, 1, other, 20000);
    assert_int_not_equal(cluster_leader(&t.c, 1), cluster_leader(&t.c, other));
    uint64_t epoch = map_of(&t)->ring.epoch;
    load(&t, 1, other, 10000);
    assert_int_equal(map_of(&t)->ring.epoch, epoch);
    cluster_run(&t.c, 2500);
    assert_true(load_report_of_group(map_of(&t), 1).lasting_load > 1000);
    assert_int_equal(moves(&t), 0);
    stop(&t);
}

TEST(with_one_replica_a_lasting_load_moves_groups, CI)
{
    struct fixture t;
    start(&t, 2, 8, 1);
    allow_moves(&t, 0);
    load(&t, 1, 3, 10000);
    uint32_t beside = 0;
    for (uint32_t g = 0; g < 8; g++) beside += holds(&t, 1, g);
    assert_true(holds(&t, 1, 1) != holds(&t, 1, 3) || beside < 4);
    assert_in_range(moves(&t), 1, 3);
    stop(&t);
}

/* ---- holds ---- */

/* Restarts each node, and thus also the leader of group 0. Each is down, but not dead. */
static void restart_all(struct fixture *t)
{
    command(t, "SYNOD SET dead-node-timeout-ms 60000");
    for (uint32_t node = 0; node < t->c.nodes; node++) {
        cluster_kill(&t->c, node);
        cluster_run(&t->c, 8000);
        cluster_start(&t->c, node);
        cluster_run(&t->c, 130000); /* A node that crashes twice in two minutes leads nothing. */
    }
    t->k = client_open(&t->c, 0);
}

static void run_until(struct fixture *t, int64_t unix_ms)
{
    assert_true(unix_ms > map_of(t)->wall_ms);
    cluster_run(&t->c, (uint64_t)(unix_ms - map_of(t)->wall_ms));
}

static uint32_t replicas_on(struct fixture *t, uint32_t node)
{
    uint32_t count = 0;
    for (uint32_t g = 0; g < map_of(t)->group_count; g++) count += holds(t, node, g);
    return count;
}

TEST(moves_by_an_operator_outlast_restarts_and_are_balanced_when_their_holds_end, CI)
{
    struct fixture t;
    start(&t, 2, 4, 1);
    int64_t began_ms = map_of(&t)->wall_ms;
    command(&t, "SYNOD GROUP MOVE 1 2 1");
    allow_moves(&t, 10000);
    assert_true(holds(&t, 0, 1));
    assert_int_equal(replicas_on(&t, 0), 2); /* Another group has made room. */
    for (uint32_t g = 0; g < 4; g++) {
        command(&t, "SYNOD SET moves-max 0");
        for (int turn = holds(&t, 0, g) ? 0 : 1; turn < 2; turn++) {
            COMMAND(&t, "SYNOD GROUP MOVE %u %d %d", g, 1 + turn, 2 - turn);
            cluster_run(&t.c, 3000);
        }
    }
    allow_moves(&t, 0);
    uint32_t moved = moves(&t);
    assert_non_null(strstr(command(&t, "SYNOD STATUS"), "replicas_held_ms"));
    restart_all(&t);
    run_until(&t, began_ms + RING_HOLD_MS);
    assert_int_equal(replicas_on(&t, 0), 4);
    assert_int_equal(moves(&t), moved);
    cluster_run(&t.c, 60000);
    assert_int_equal(replicas_on(&t, 0), 2);
    assert_null(strstr(command(&t, "SYNOD STATUS"), "held"));
    stop(&t);
}

static uint32_t led_by(struct fixture *t, uint32_t node)
{
    uint32_t count = 0;
    for (uint32_t g = 0; g < map_of(t)->group_count; g++) count += cluster_leader(&t->c, g) == node;
    return count;
}

TEST(transfers_by_an_operator_outlast_restarts_and_are_balanced_when_their_holds_end, CI)
{
    struct fixture t;
    start(&t, 3, 3, 3);
    allow_moves(&t, 0);
    int64_t began_ms = map_of(&t)->wall_ms;
    for (uint32_t g = 0; g < 3; g++) COMMAND(&t, "SYNOD GROUP TRANSFER %u 2", g);
    cluster_run(&t.c, 10000);
    assert_int_equal(led_by(&t, 1), 3);
    assert_non_null(strstr(command(&t, "SYNOD STATUS"), "leader_held_ms"));
    restart_all(&t);
    run_until(&t, began_ms + RING_HOLD_MS - 1000);
    assert_int_equal(led_by(&t, 1), 3);
    cluster_run(&t.c, 20000);
    assert_int_equal(led_by(&t, 1), 1);
    stop(&t);
}

/* No node has a good clock to compare with, as a new leader of group 0 may not for a moment. */
static void restart_with_clocks_moved(struct fixture *t, int64_t ms)
{
    for (uint32_t node = 0; node < t->c.nodes; node++) cluster_kill(&t->c, node);
    for (uint32_t node = 0; node < t->c.nodes; node++) {
        world_wall_jump(t->c.w, node, ms);
        cluster_start(&t->c, node);
    }
    cluster_run(&t->c, 130000);
    t->k = client_open(&t->c, 0);
}

TEST(a_hold_lasts_if_the_time_of_day_was_behind_at_its_start_or_is_behind_later, CI)
{
    for (int starts_behind = 0; starts_behind < 2; starts_behind++) {
        struct fixture t;
        int64_t error_ms = 8 * RING_HOLD_MS;
        start(&t, 3, 3, 3);
        command(&t, "SYNOD SET dead-node-timeout-ms 60000");
        allow_moves(&t, 0);
        if (starts_behind) restart_with_clocks_moved(&t, -error_ms);
        for (uint32_t g = 0; g < 3; g++) COMMAND(&t, "SYNOD GROUP TRANSFER %u 2", g);
        restart_with_clocks_moved(&t, starts_behind ? error_ms : -error_ms);
        cluster_run(&t.c, 60000);
        assert_int_equal(led_by(&t, 1), 3);
        cluster_run(&t.c, RING_HOLD_MS);
        assert_int_equal(led_by(&t, 1), 1);
        stop(&t);
    }
}

TEST(both_halves_of_a_split_keep_the_hold)
{
    struct fixture t;
    start(&t, 3, 1, 3);
    allow_moves(&t, 0);
    command(&t, "SYNOD GROUP TRANSFER 0 2");
    cluster_run(&t.c, 3000);
    command(&t, "SYNOD GROUP SPLIT 0");
    cluster_run(&t.c, 20000);
    assert_int_equal(led_by(&t, 1), 2);
    stop(&t);
}

TEST(a_held_leader_keeps_its_replica_when_a_node_joins)
{
    struct fixture t;
    start(&t, 1, 4, 1);
    command(&t, "SYNOD SET replicas 1 FORCE");
    for (uint32_t g = 0; g < 3; g++) COMMAND(&t, "SYNOD GROUP TRANSFER %u 1", g);
    cluster_join(&t.c, 1, 0);
    allow_moves(&t, 20000);
    assert_true(holds(&t, 1, 3));
    assert_int_equal(replicas_on(&t, 0), 3);
    stop(&t);
}

TEST(a_drain_and_a_dead_node_override_holds)
{
    for (int dies = 0; dies < 2; dies++) {
        struct fixture t;
        start(&t, 4, 1, 3);
        command(&t, "SYNOD GROUP MOVE 0 3 4");
        allow_moves(&t, 5000);
        command(&t, "SYNOD GROUP TRANSFER 0 4");
        cluster_run(&t.c, 5000);
        assert_int_equal(cluster_leader(&t.c, 0), 3);
        if (dies)
            cluster_kill(&t.c, 3);
        else
            command(&t, "SYNOD NODE DRAIN 4");
        cluster_run(&t.c, 20000);
        assert_true(holds(&t, 2, 0) && !holds(&t, 3, 0));
        assert_null(strstr(command(&t, "SYNOD STATUS"), "held_leader"));
        stop(&t);
    }
}

TEST(moves_are_counted_without_repeats_until_the_nodes_change_or_a_day_has_passed)
{
    struct placement_node node[] = {{.id = 1}, {.id = 2}};
    struct placement_group group[] = {{.id = 0}, {.id = 1}};
    struct placement_input in = {node, 2, group, 2};
    struct placement_move out = {0, .add = 2, .drop = 1}, back = {0, .add = 1, .drop = 2};
    struct move_counts counts = {};
    for (int by_time = 0; by_time < 2; by_time++) {
        move_counts_apply(&counts, &in, group, 0);
        move_counts_add(&counts, &out), move_counts_add(&counts, &out);
        move_counts_add(&counts, &back);
        group[0].size++, node[0].room_bytes++;
        move_counts_apply(&counts, &in, group, MOVE_COUNTS_LIFETIME_NS - 1);
        assert_true(group[0].balance_moves == 2 && group[1].balance_moves == 0);
        if (!by_time) node[1].role = PLACEMENT_DOWN;
        move_counts_apply(&counts, &in, group, by_time ? MOVE_COUNTS_LIFETIME_NS : 0);
        assert_int_equal(group[0].balance_moves, 0);
    }
    move_counts_deinit(&counts);
}
