/* Clusters of more than seven nodes: their number of groups, and the slow heartbeats between nodes
 * that share no group (node/cluster/heartbeat.c). MANY_NODES sets the size of the two largest
 * clusters, up to 31; that size takes about a minute. */
#include "cluster.h"
#include "internal_requests.h"

#include "base/array.h"
#include "node/core/rtt.h"
#include "node/groups/groups.h"

#define ELECTION_MS 300
#define PHASES      5  /* faults are repeated at this many points between two slow heartbeats */
#define INITIAL_MAX 11 /* further nodes join */

static uint32_t many_nodes(void)
{
    const char *text = getenv("MANY_NODES");
    uint32_t nodes = text ? (uint32_t)atoi(text) : INITIAL_MAX + 1;
    assert_in_range(nodes, INITIAL_MAX + 1, CLUSTER_MAX);
    return nodes;
}

/* Starts the initial nodes, with three replicas, and lets the remaining nodes join. */
static void start(struct cluster *c, uint32_t nodes, uint32_t groups)
{
    cluster_prepare(c, nodes < INITIAL_MAX ? nodes : INITIAL_MAX, groups, 3);
    for (uint32_t i = 0; i < c->nodes; i++) {
        c->member[i].config.wal_segment_bytes = 256u << 10;
        cluster_start(c, i);
    }
    cluster_settle(c);
    while (c->nodes < nodes) cluster_join(c, c->nodes, 0);
    cluster_run(c, 4000);
}

/* Nodes 0 to 2 hold the only group. All other pairs share none. */
#define FAR   6
#define OTHER 7
static void start_with_one_group(struct cluster *c)
{
    start(c, 8, 1);
}

static bool reaches(struct cluster *c, uint32_t from, uint32_t to)
{
    return node_is_reachable(c->member[from].node, node_id(c->member[to].node));
}

static uint64_t idle_frames_per_node(struct cluster *c)
{
    uint64_t before = world_counts(c->w)->frames;
    cluster_run(c, 2000);
    return (world_counts(c->w)->frames - before) / 2 / c->nodes;
}

static void run_without_suspicion(struct cluster *c, uint32_t ms)
{
    for (; ms >= 10; ms -= 10) {
        cluster_run(c, 10);
        for (uint32_t i = 0; i < c->nodes; i++)
            for (uint32_t j = 0; j < c->nodes; j++) assert_true(reaches(c, i, j));
    }
}

/* Returns the time in ms until node `from` notices that it cannot reach node `to`. */
static uint32_t time_to_notice(struct cluster *c, uint32_t from, uint32_t to)
{
    uint32_t ms = 0;
    for (; reaches(c, from, to) && ms < 5000; ms += 10) cluster_run(c, 10);
    return ms;
}

static void heal(struct cluster *c, uint32_t node)
{
    cluster_isolate(c, node, false);
    cluster_run(c, 4000 + 500 / PHASES);
}

/* ---- groups ---- */

static uint32_t nodes_that_lead(struct cluster *c)
{
    uint32_t count = 0;
    for (uint32_t i = 0; i < c->nodes; i++)
        count += c->member[i].node->transport.reported_leads > 0;
    return count;
}

TEST(with_one_group_for_each_node_every_node_leads_one, CI)
{
    struct cluster c;
    start(&c, many_nodes(), 0);
    struct client *k = client_open(&c, 0);
    client_check(k, "MSET a 1 b 2 c 3", "+OK\r\n");
    client_sendf(k, "SYNOD SET groups %u", c.nodes);
    client_expect(k, "+OK\r\n");
    for (int s = 0; s < 180 && nodes_that_lead(&c) < c.nodes; s++) cluster_run(&c, 1000);
    assert_int_equal(nodes_that_lead(&c), c.nodes);
    assert_int_equal(node_group_count(c.member[0].node), c.nodes);
    client_check(client_open(&c, c.nodes - 1), "MGET a b c",
                 "*3\r\n$1\r\n1\r\n$1\r\n2\r\n$1\r\n3\r\n");
    cluster_deinit(&c);
}

/* ---- heartbeats ---- */

TEST(idle_nodes_send_hardly_more_frames_in_a_large_cluster_than_in_one_of_seven, CI)
{
    struct cluster c;
    start(&c, 7, 16);
    uint64_t small = idle_frames_per_node(&c);
    assert_true(small >= 6 * 40); /* every pair has frequent heartbeats */
    cluster_deinit(&c);
    start(&c, many_nodes(), 16);
    cluster_run(&c, 8000); /* replicas move to the new nodes */
    assert_in_range(idle_frames_per_node(&c), 1, small * 3 / 2);
    run_without_suspicion(&c, 1000);
    cluster_deinit(&c);
}

TEST(the_round_trip_time_is_measured_between_nodes_with_slow_heartbeats)
{
    struct cluster c;
    start_with_one_group(&c);
    cluster_set_zones(&c, "a,a,a,a,a,a,a,b");
    cluster_set_rtt(&c, "a", "b", 80);
    run_without_suspicion(&c, 5000);
    struct node *n = c.member[FAR].node;
    assert_true(node_peer(n, OTHER + 1)->heartbeats.relaxed);
    assert_int_equal(node_rtt(n, OTHER + 1) / MS, 80);
    cluster_deinit(&c);
}

TEST(a_failure_is_noticed_by_neighbours_at_once_and_by_others_within_a_second)
{
    struct cluster c;
    start_with_one_group(&c);
    for (int phase = 0; phase < PHASES; phase++) {
        uint32_t leader = cluster_leader(&c, 0);
        cluster_isolate(&c, leader, true);
        uint32_t ms = time_to_notice(&c, (leader + 1) % 3, leader);
        assert_in_range(ms, 1, ELECTION_MS + 20);
        assert_in_range(ms + time_to_notice(&c, FAR, leader), 1, ELECTION_MS + 530);
        heal(&c, leader);
    }
    cluster_deinit(&c);
}

TEST(a_node_that_forwards_a_command_notices_a_failure_within_the_election_timeout)
{
    struct cluster c;
    start_with_one_group(&c);
    struct client *k = client_open(&c, FAR);
    for (int phase = 0; phase < PHASES; phase++) {
        uint32_t leader = cluster_leader(&c, 0);
        cluster_isolate(&c, leader, true);
        client_sendf(k, "GET a");
        assert_in_range(time_to_notice(&c, FAR, leader), 1, ELECTION_MS + 20);
        client_expect(k, "$-1\r\n");
        heal(&c, leader);
    }
    cluster_deinit(&c);
}

TEST(a_client_at_a_node_without_a_replica_is_served_as_soon_as_there_is_a_new_leader)
{
    struct cluster c;
    start_with_one_group(&c);
    struct client *k = client_open(&c, FAR);
    uint32_t leader = cluster_leader(&c, 0);
    cluster_isolate(&c, leader, true);
    cluster_run(&c, 600);
    uint64_t sent_at = world_now(c.w);
    client_check(k, "SET a 1", "+OK\r\n");
    assert_in_range(world_now(c.w) - sent_at, 0, 20 * MILLISECOND);
    cluster_deinit(&c);
}

TEST(no_node_is_suspected_while_the_rate_of_heartbeats_rises_and_falls)
{
    struct cluster c;
    start_with_one_group(&c);
    struct client *k = client_open(&c, FAR);
    for (int phase = 0; phase < PHASES; phase++) {
        client_check(k, "SET a 1", "+OK\r\n");
        run_without_suspicion(&c, 2000 + 500 / PHASES);
    }
    client_check(k, "CLIENT TRACKING ON", "+OK\r\n"); /* a need on one side only */
    run_without_suspicion(&c, 3000);
    cluster_deinit(&c);
}

TEST(a_node_with_tracking_clients_notices_a_partition_within_the_election_timeout, CI)
{
    struct cluster c;
    start_with_one_group(&c);
    client_check(client_open(&c, FAR), "CLIENT TRACKING ON", "+OK\r\n");
    for (int phase = 0; phase < PHASES; phase++) {
        heal(&c, OTHER);
        cluster_isolate(&c, OTHER, true);
        assert_in_range(time_to_notice(&c, FAR, OTHER), 1, ELECTION_MS + 20);
    }
    cluster_deinit(&c);
}

static uint32_t partitioned_nodes(struct cluster *c)
{
    uint32_t set = 0;
    for (uint32_t i = 0; i < c->nodes; i++)
        set |= (uint32_t)c->member[i].node->cluster.health.partitioned.unhealthy << i;
    return set;
}

TEST(a_broken_link_to_a_distant_node_is_a_partial_partition_but_a_failed_node_is_not, CI)
{
    struct cluster c;
    start_with_one_group(&c);
    for (int phase = 0; phase < PHASES; phase++) {
        cluster_isolate(&c, 1, true);
        for (int i = 0; i < 30; i++) cluster_run(&c, 100), assert_false(partitioned_nodes(&c));
        heal(&c, 1);
    }
    uint32_t leader = cluster_leader(&c, 0);
    world_block(c.w, leader, FAR, true), world_block(c.w, FAR, leader, true);
    cluster_run(&c, 3000);
    assert_int_equal(partitioned_nodes(&c), 1u << leader | 1u << FAR);
    client_check(client_open(&c, FAR), "SET a 1", "+OK\r\n");
    cluster_deinit(&c);
}

static void expect_no_error(void *ctx, struct parsed_reply got)
{
    (void)ctx;
    assert_int_not_equal(got.type, REPLY_TYPE_ERROR);
}

/* A merge may need such a move. */
TEST(a_group_moves_more_replicas_than_a_configuration_has_room_for)
{
    struct cluster c;
    cluster_init(&c, 10, 1, 5);
    cluster_run(&c, 3000);
    const struct ring_group *row = &group_of(c.member[0].node, 0)->row;
    struct bytes word[] = {BYTES("RETARGET"), BYTES("0"), BYTES("0"), BYTES("6"),
                           BYTES("7"),        BYTES("8"), BYTES("9"), BYTES("10")};
    assert_true(paxos_config_member(&row->config, 6) < 0);
    world_enter(c.w, 0);
    internal_send(c.member[0].node, "synod|map", &(struct cmd_args){word, COUNT_OF(word)},
                  expect_no_error, NULL);
    world_leave(c.w, 0);
    cluster_run(&c, 200);
    assert_int_equal(row->target_count, 5);
    for (int i = 0; i < 600 && row->target_count; i++) cluster_run(&c, 50);
    assert_int_equal(row->config.count, 5);
    for (uint16_t id = 6; id <= 10; id++) assert_true(paxos_config_member(&row->config, id) >= 0);
    cluster_deinit(&c);
}

static bool has_member(struct cluster *c, uint32_t group, uint16_t id)
{
    return paxos_config_member(&group_of(c->member[0].node, group)->row.config, id) >= 0;
}

/* Nodes 5 and 6 have two replicas of groups 3 and 4, and one of groups 2 and 5. They die just as
 * groups 3 and 4 begin to move, and those two moves are as many as the cluster runs at once. */
TEST(moves_of_groups_without_a_majority_do_not_delay_the_repair_of_others)
{
    struct cluster c;
    start(&c, 9, 9);
    struct client *k = client_open(&c, 0);
    assert_true(has_member(&c, 2, 5) && has_member(&c, 5, 6));
    client_check(k, "SYNOD SET dead-node-timeout-ms 1000", "+OK\r\n");
    client_check(k, "SYNOD SET moves-max 1", "+OK\r\n");
    cluster_kill(&c, 4), cluster_kill(&c, 5);
    client_check(k, "SYNOD GROUP MOVE 3 5 9", "+OK\r\n");
    client_check(k, "SYNOD GROUP MOVE 4 6 1", "+OK\r\n");
    cluster_run(&c, 10000);
    assert_true(has_member(&c, 3, 5) && has_member(&c, 4, 6));
    assert_false(has_member(&c, 2, 5) || has_member(&c, 5, 6));

    cluster_start(&c, 4);
    cluster_run(&c, 15000);
    for (uint32_t g = 0; g < 9; g++) {
        const struct ring_group *row = &group_of(c.member[0].node, g)->row;
        assert_true(row->config.count == 3 && !row->target_count && !has_member(&c, g, 6));
    }
    cluster_deinit(&c);
}
