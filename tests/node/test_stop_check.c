/* The checks behind /caught-up and /safe-to-stop. */
#include "snapshot_reader.h"

#include "node/cluster/stop_check.h"
#include "node/core/core.h"

#define GROUPS   4
#define STEP_MS  10
#define STEP_MAX 6000

typedef bool check_fn(struct node *, struct stop_verdict *);

static bool passes(struct cluster *c, uint32_t node, check_fn *check)
{
    return check(c->member[node].node, &(struct stop_verdict){0});
}

static void await_pass(struct cluster *c, uint32_t node, check_fn *check)
{
    struct stop_verdict v;
    for (int i = 0; i < STEP_MAX; i++) {
        if (check(c->member[node].node, &v)) return;
        cluster_run(c, STEP_MS);
    }
    fail_msg("the check never passed on node %u: %s", node + 1, v.reason);
}

static void await_unsafe(struct cluster *c, uint32_t node, const char *reason)
{
    struct stop_verdict v;
    for (int i = 0; i < STEP_MAX; i++) {
        if (!stop_check_cluster(c->member[node].node, &v) && strstr(v.reason, reason)) return;
        cluster_run(c, STEP_MS);
    }
    fail_msg("node %u reports \"%s\" instead of \"%s\"", node + 1, v.reason, reason);
}

static void start_safe(struct cluster *c, uint32_t nodes, uint32_t groups)
{
    cluster_init(c, nodes, groups, 3);
    for (uint32_t i = 0; i < nodes; i++) await_pass(c, i, stop_check_cluster);
}

static void write_keys(struct client *k, int count)
{
    for (int i = 0; i < count; i++) {
        client_sendf(k, "SET key%d %0400d", i, i);
        client_expect(k, "+OK\r\n");
    }
}

static struct node_group_view view_of(struct cluster *c, uint32_t node, uint32_t group)
{
    struct node_group_view v = {0};
    (void)node_group(c->member[node].node, group, &v);
    return v;
}

TEST(stopping_is_unsafe_while_only_the_open_connections_work)
{
    struct cluster c;
    start_safe(&c, 3, 1);
    world_link(c.w, 1, 2)->refuse_ppm = 1000000;
    await_unsafe(&c, 1, "node 2 cannot open a new connection to node 3");
    await_unsafe(&c, 0, "might not reconnect");
    write_keys(client_open(&c, 1), 3);
    world_link(c.w, 1, 2)->refuse_ppm = 0;
    cluster_run(&c, 2000);
    assert_true(passes(&c, 0, stop_check_cluster));
    node_host_info(c.member[0].node)->tls_loads++;
    assert_false(passes(&c, 0, stop_check_cluster));
    cluster_run(&c, 200);
    assert_true(passes(&c, 0, stop_check_cluster));
    cluster_deinit(&c);
}

TEST(a_rolling_restart_waits_for_the_reader_of_a_snapshot_but_not_for_an_idle_one, CI)
{
    struct cluster c;
    start_safe(&c, 3, GROUPS);
    struct client *k = client_open(&c, 2);
    client_check(k, "SET a 1", "+OK\r\n");
    struct snapshot s = create(k);
    for (uint32_t i = 0; i < 2; i++) {
        expect_all(&c, &s, 2, 1, "a:string:1 ");
        cluster_run(&c, 3000);
        assert_true(passes(&c, 0, stop_check_cluster));
        cluster_kill(&c, i), cluster_start(&c, i);
    }
    await_unsafe(&c, 0, "node 3 has the last copy of a snapshot");
    await_unsafe(&c, 2, "node 3 has the last copy of a snapshot");
    await_pass(&c, 0, stop_check_cluster);
    expect_all(&c, &s, 2, 1, "a:string:1 ");
    cluster_deinit(&c);
}

TEST(clusters_of_one_and_two_nodes_catch_up_but_are_never_safe)
{
    for (uint32_t nodes = 1; nodes <= 2; nodes++) {
        struct cluster c;
        cluster_init(&c, nodes, 1, 0);
        await_pass(&c, 0, stop_check_caught_up);
        await_unsafe(&c, 0, "needs 3");
        cluster_deinit(&c);
    }
}

TEST(a_witness_makes_two_data_nodes_safe_once_it_votes_in_every_group)
{
    struct cluster c;
    cluster_init(&c, 2, GROUPS, 0);
    await_unsafe(&c, 0, "needs 3");
    cluster_join_witness(&c, 2, 0);
    await_pass(&c, 2, stop_check_caught_up);
    for (uint32_t g = 0; g < GROUPS; g++) assert_int_equal(view_of(&c, 2, g).config.count, 3);
    await_pass(&c, 0, stop_check_cluster);
    cluster_kill(&c, 1);
    write_keys(client_open(&c, 0), 20);
    await_unsafe(&c, 0, "node 2 is unreachable");
    cluster_deinit(&c);
}

/* A startup probe must not keep a working majority out of service. */
TEST(a_majority_catches_up_after_a_cold_start_without_the_third_node)
{
    struct cluster c;
    start_safe(&c, 3, GROUPS);
    for (uint32_t i = 0; i < 3; i++) cluster_kill(&c, i);
    cluster_start(&c, 0);
    cluster_run(&c, 5000);
    assert_false(passes(&c, 0, stop_check_caught_up));
    cluster_start(&c, 1);
    await_pass(&c, 0, stop_check_caught_up);
    await_pass(&c, 1, stop_check_caught_up);
    await_unsafe(&c, 0, "node 3 is unreachable");
    cluster_deinit(&c);
}

TEST(no_node_reports_safety_before_a_restarted_node_may_vote)
{
    struct cluster c;
    start_safe(&c, 3, 1);
    uint32_t restarted = cluster_other(&c, 0);
    cluster_kill(&c, restarted);
    cluster_run(&c, STEP_MS);
    cluster_start(&c, restarted);
    for (uint32_t ms = STEP_MS; ms < c.member[restarted].node->config.timing.lease_ms;
         ms += STEP_MS) {
        cluster_run(&c, STEP_MS);
        for (uint32_t n = 0; n < 3; n++) assert_false(passes(&c, n, stop_check_cluster));
    }
    for (uint32_t n = 0; n < 3; n++) await_pass(&c, n, stop_check_cluster);
    cluster_deinit(&c);
}

/* The slow links make catching up take much longer than the wait for leases. */
TEST(no_node_reports_safety_while_a_restarted_node_is_behind, CI)
{
    struct cluster c;
    start_safe(&c, 3, 1);
    uint32_t leader = cluster_leader(&c, 0), restarted = cluster_other(&c, 0);
    cluster_kill(&c, restarted);
    write_keys(client_open(&c, leader), 3000);
    uint64_t position = view_of(&c, leader, 0).applied;
    for (uint32_t n = 0; n < 3; n++) world_link(c.w, n, restarted)->latency_ns = 100000000;
    cluster_start(&c, restarted);
    for (int i = 0; view_of(&c, restarted, 0).applied + 64 < position; i++) {
        assert_true(i < STEP_MAX);
        for (uint32_t n = 0; n < 3; n++) assert_false(passes(&c, n, stop_check_cluster));
        cluster_run(&c, STEP_MS);
    }
    await_pass(&c, leader, stop_check_cluster);
    cluster_deinit(&c);
}

TEST(a_replacement_node_catches_up_only_with_all_its_replicas)
{
    struct cluster c;
    start_safe(&c, 3, GROUPS);
    struct client *k = client_open(&c, 0);
    write_keys(k, 100);
    client_check(k, "SYNOD SET dead-node-timeout-ms 1000", "+OK\r\n");
    cluster_kill(&c, 2);
    cluster_wipe(&c, 2);
    cluster_run(&c, 6000);
    cluster_start(&c, 2);
    for (int i = 0; !passes(&c, 2, stop_check_caught_up); i++) {
        assert_true(i < STEP_MAX);
        cluster_run(&c, STEP_MS);
    }
    for (uint32_t g = 0; g < GROUPS; g++) assert_true(view_of(&c, 2, g).applied > 0);
    await_pass(&c, 0, stop_check_cluster);
    cluster_kill(&c, 1);
    cluster_settle(&c);
    write_keys(k, 20);
    cluster_deinit(&c);
}

/* Node 3 reaches both others and leads all groups, but stopping it would leave no majority. */
TEST(a_partial_partition_is_unsafe_on_every_node)
{
    struct cluster c;
    start_safe(&c, 3, GROUPS);
    world_block(c.w, 0, 1, true), world_block(c.w, 1, 0, true);
    cluster_run(&c, 10000);
    for (uint32_t n = 0; n < 3; n++) assert_false(passes(&c, n, stop_check_cluster));
    world_block(c.w, 0, 1, false), world_block(c.w, 1, 0, false);
    await_pass(&c, 2, stop_check_cluster);
    cluster_deinit(&c);
}

TEST(a_drain_is_unsafe_during_moves_and_the_drained_node_no_longer_counts)
{
    struct cluster c;
    start_safe(&c, 4, GROUPS);
    client_check(client_open(&c, 0), "SYNOD NODE DRAIN 4", "+OK\r\n");
    await_unsafe(&c, 0, "is being moved");
    cluster_run(&c, 20000);
    cluster_kill(&c, 3);
    cluster_run(&c, 5000);
    assert_true(passes(&c, 0, stop_check_cluster));
    cluster_deinit(&c);
}
