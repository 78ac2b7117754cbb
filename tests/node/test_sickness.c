/* A node that is clearly worse than the others is put on probation (cluster/sickness.h), and
 * election timeouts grow while all nodes are slow (cluster/pauses.h). */
#include "cluster.h"

#include "node/core/core.h"

#define GROUPS  16
#define FIRST_S (NODE_PROBATION_MS / 1000)

static uint32_t led_by(struct cluster *c, uint32_t node)
{
    uint32_t led = 0;
    for (uint32_t g = 0; g < GROUPS; g++) led += cluster_leader(c, g) == node;
    return led;
}

static struct probation probation_of(struct cluster *c, uint32_t node)
{
    return c->member[node].node->cluster.health.probation;
}

static uint32_t patience_ms(struct cluster *c, uint32_t node)
{
    return c->member[node].node->cluster.health.pauses.patience_ms;
}

static void start(struct cluster *c, uint32_t nodes)
{
    cluster_init(c, nodes, GROUPS, 3);
    cluster_run(c, 5000);
    assert_true(led_by(c, 0) > 0);
}

static void expect_status(struct cluster *c, uint32_t node, const char *pattern)
{
    SCOPED_BUF reply = {0};
    struct client *k = client_open(c, node);
    client_sendf(k, "SYNOD STATUS");
    assert_true(bytes_glob(bytes_str(pattern), client_reply(k, &reply), false));
    client_close(k);
}

static void expect_no_probation(struct cluster *c, uint32_t seconds)
{
    for (uint32_t s = 0; s < seconds; s++) {
        cluster_run(c, 1000);
        for (uint32_t i = 0; i < c->nodes; i++) assert_int_equal(probation_of(c, i).cause, 0);
    }
}

/* TCP turns a lost packet into a delay. */
static void set_link_loss(struct cluster *c, uint32_t a, uint32_t b, uint32_t percent)
{
    struct world_link *there = world_link(c->w, a, b), *back = world_link(c->w, b, a);
    there->delay_ppm = back->delay_ppm = percent * 10000;
    there->delay_ns = back->delay_ns = 200 * MILLISECOND;
}

static void set_loss(struct cluster *c, uint32_t node, uint32_t percent)
{
    for (uint32_t i = 0; i < c->nodes; i++)
        if (i != node) set_link_loss(c, node, i, percent);
}

static void flap(struct cluster *c, uint32_t node)
{
    cluster_isolate(c, node, true);
    cluster_run(c, 2000);
    cluster_isolate(c, node, false);
    cluster_run(c, 4000);
}

static void stop(struct cluster *c, uint32_t node)
{
    for (bool done = false; !done; cluster_run(c, 1)) {
        world_enter(c->w, node);
        done = node_stop(c->member[node].node);
        world_leave(c->w, node);
    }
}

static void restart(struct cluster *c, uint32_t node)
{
    cluster_kill(c, node);
    cluster_run(c, 1000);
    cluster_start(c, node);
    cluster_run(c, 4000);
}

/* Pauses the first `nodes` nodes in turn, each time for longer than an election takes. */
static void pause_in_turn(struct cluster *c, uint32_t nodes, uint32_t times)
{
    for (uint32_t i = 0; i < times; i++) {
        world_pause(c->w, i % nodes, 600 * MILLISECOND);
        cluster_run(c, 700);
    }
}

/* Returns the time until another node leads group 0. */
static uint32_t failover_ms(struct cluster *c, uint32_t old)
{
    for (uint32_t ms = 0;; ms += 10, cluster_run(c, 10)) {
        struct node_group_view v;
        assert_true(ms < 5000);
        for (uint32_t i = 0; i < c->nodes; i++)
            if (i != old && node_group(c->member[i].node, 0, &v) && v.is_leader) return ms;
    }
}

static uint64_t elections_won(struct cluster *c)
{
    uint64_t sum = 0;
    for (uint32_t i = 0; i < c->nodes; i++) sum += c->member[i].node->stats.elections;
    return sum;
}

TEST(a_lossy_node_leads_no_group_until_its_probation_ends, CI)
{
    for (uint32_t nodes = 3; nodes <= 5; nodes += 2) {
        struct cluster c;
        start(&c, nodes);
        set_loss(&c, 0, 7);
        cluster_run(&c, 12000);
        for (int s = 0; s < 2 * FIRST_S; s++, cluster_run(&c, 1000))
            assert_int_equal(led_by(&c, 0), 0);
        expect_status(&c, 1, "*degraded*node 1 is losing or delaying packets*lagging*");
        set_loss(&c, 0, 0);
        cluster_run(&c, 15000);
        assert_int_equal(led_by(&c, 0), 0);
        expect_status(&c, 1, "*\"state\":\"ok\"*\"probation\":\"lagging\"*");
        cluster_run(&c, 15000);
        assert_true(led_by(&c, 0) > 0);
        cluster_deinit(&c);
    }
}

TEST(a_steady_delay_within_a_zone_counts_as_a_queue_and_later_as_distance, CI)
{
    struct cluster c;
    start(&c, 3);
    for (uint32_t i = 1; i < 3; i++) world_link(c.w, 0, i)->latency_ns = 80 * MILLISECOND;
    cluster_run(&c, 5000);
    assert_int_equal(led_by(&c, 0), 0);
    cluster_run(&c, 150000);
    assert_true(led_by(&c, 0) > 0);
    cluster_deinit(&c);
}

TEST(the_late_replies_after_a_partition_hide_no_lossy_node)
{
    struct cluster c;
    start(&c, 3);
    cluster_isolate(&c, 1, true);
    cluster_run(&c, 1400);
    cluster_isolate(&c, 1, false);
    set_loss(&c, 0, 20);
    cluster_run(&c, 6500);
    assert_int_equal(led_by(&c, 0), 0);
    cluster_deinit(&c);
}

TEST(losing_a_sick_peer_for_a_moment_is_no_partition)
{
    struct cluster c;
    start(&c, 3);
    set_loss(&c, 0, 20);
    cluster_run(&c, 8000);
    world_block(c.w, 0, 1, true);
    cluster_run(&c, 3000);
    assert_false(c.member[1].node->cluster.health.partitioned.unhealthy);
    cluster_run(&c, 2000); /* The node notices it 3.5 to 4.4 s after the break. */
    assert_true(c.member[1].node->cluster.health.partitioned.unhealthy);
    cluster_deinit(&c);
}

TEST(a_node_that_lacks_cpu_time_leads_no_group)
{
    struct cluster c;
    start(&c, 3);
    for (int i = 0; i < 60; i++, cluster_run(&c, 100)) world_pause(c.w, 0, 90 * MILLISECOND);
    assert_int_equal(led_by(&c, 0), 0);
    expect_status(&c, 1, "*node 1 is short of CPU time*starved*");
    cluster_deinit(&c);
}

TEST(a_busy_event_loop_is_no_sickness)
{
    struct cluster c;
    start(&c, 3);
    world_cpu(c.w, 0)->iteration_ns = 40 * MILLISECOND;
    expect_no_probation(&c, 30);
    cluster_deinit(&c);
}

TEST(one_bad_link_or_loss_on_all_links_condemns_no_node)
{
    struct cluster c;
    start(&c, 3);
    set_link_loss(&c, 0, 1, 7);
    expect_no_probation(&c, 30);
    set_loss(&c, 2, 7);
    expect_no_probation(&c, 60);
    cluster_deinit(&c);
}

TEST(distance_is_no_sickness_even_if_it_grows)
{
    struct cluster c;
    cluster_init_zones(&c, "east,east,west", GROUPS, 3, 1);
    for (uint32_t rtt_ms = 20; rtt_ms <= 180; rtt_ms *= 3) {
        expect_no_probation(&c, 2);
        cluster_set_rtt(&c, NULL, NULL, rtt_ms);
        expect_no_probation(&c, 10);
    }
    cluster_deinit(&c);
}

TEST(probation_doubles_with_each_relapse_up_to_a_cap_and_decays, CI)
{
    struct cluster c;
    start(&c, 3);
    flap(&c, 0);
    assert_true(led_by(&c, 0) > 0);
    for (uint32_t relapse = 0; relapse < 8; relapse++) {
        uint32_t s = FIRST_S << (relapse < 5 ? relapse : 5);
        uint64_t won = c.member[0].node->stats.elections;
        flap(&c, 0);
        assert_in_range(probation_of(&c, 0).left_s, s - 4, s);
        assert_int_equal(c.member[0].node->stats.elections, won);
    }
    expect_status(&c, 1, "*\"probation\":\"flapping\"*");
    cluster_run(&c, (32 + 3 * 6) * NODE_PROBATION_MS);
    assert_true(led_by(&c, 0) > 0);
    flap(&c, 0);
    assert_in_range(probation_of(&c, 0).left_s, 8 * FIRST_S - 4, 8 * FIRST_S);
    cluster_deinit(&c);
}

TEST(a_crash_is_a_relapse_and_a_clean_restart_is_none)
{
    struct cluster c;
    start(&c, 3);
    for (int i = 0; i < 4; i++) {
        if (i) stop(&c, 0);
        restart(&c, 0);
        assert_true(led_by(&c, 0) > 0);
    }
    restart(&c, 0);
    assert_int_equal(probation_of(&c, 0).cause, SICKNESS_FLAPPING);
    assert_int_equal(led_by(&c, 0), 0);
    cluster_deinit(&c);
}

TEST(a_probation_keeps_its_end_through_restarts_of_the_peers)
{
    struct cluster c;
    start(&c, 3);
    for (int i = 0; i < 4; i++) flap(&c, 0);
    uint64_t end = world_now(c.w) + probation_of(&c, 0).left_s * SECOND;
    for (uint32_t peer = 1; peer < 3; peer++) {
        cluster_kill(&c, peer);
        cluster_run(&c, peer == 1 ? 500 : 12000); /* the second one's verdict lapses */
        cluster_start(&c, peer);
        for (int i = 0; i < 120; i++, cluster_run(&c, 50))
            assert_int_equal(probation_of(&c, 0).cause, SICKNESS_FLAPPING);
        assert_int_equal(led_by(&c, 0), 0);
    }
    while (probation_of(&c, 0).cause && world_now(c.w) < end + 9 * SECOND) cluster_run(&c, 500);
    assert_in_range(world_now(c.w), end - 2 * SECOND, end + 4 * SECOND);
    cluster_deinit(&c);
}

TEST(flapping_nodes_do_not_condemn_the_healthy_one)
{
    struct cluster c;
    start(&c, 3);
    for (uint32_t i = 0; i < 4; i++) flap(&c, i % 2);
    assert_int_equal(probation_of(&c, 2).cause, SICKNESS_NONE);
    assert_int_equal(led_by(&c, 2), GROUPS);
    cluster_deinit(&c);
}

TEST(nodes_on_probation_lead_if_no_other_can)
{
    struct cluster c;
    start(&c, 3);
    for (uint32_t i = 0; i < 6; i++) flap(&c, i % 2);
    stop(&c, 2);
    assert_int_equal(led_by(&c, 0) + led_by(&c, 1), GROUPS);
    cluster_kill(&c, 2);
    uint64_t won = c.member[0].node->stats.elections;
    cluster_run(&c, 5000);
    assert_true(probation_of(&c, 0).cause && probation_of(&c, 1).cause);
    assert_int_equal(c.member[0].node->stats.elections, won);
    client_check(client_open(&c, 0), "MSET a 1 b 2", "+OK\r\n");
    cluster_deinit(&c);
}

TEST(a_transfer_by_the_operator_ends_the_probation)
{
    struct cluster c;
    start(&c, 3);
    set_loss(&c, 0, 7);
    for (int round = 0; round < 2; round++) { /* the map then names that leader already */
        cluster_run(&c, NODE_PROBATION_MS + 10000);
        assert_int_equal(led_by(&c, 0), 0);
        client_check(client_open(&c, 1), "SYNOD GROUP TRANSFER 1 1", "+OK\r\n");
        cluster_run(&c, 4000);
        assert_int_equal(cluster_leader(&c, 1), 0);
    }
    cluster_deinit(&c);
}

TEST(election_timeouts_grow_while_all_nodes_pause_and_shrink_afterwards)
{
    struct cluster c;
    start(&c, 3);
    pause_in_turn(&c, 3, 18);
    uint64_t won = elections_won(&c);
    pause_in_turn(&c, 3, 60);
    assert_int_equal(elections_won(&c), won);
    expect_status(&c, 0, "*most nodes lack CPU time*");
    expect_no_probation(&c, 35);
    uint32_t old = cluster_leader(&c, 0);
    world_pause(c.w, old, 10 * SECOND);
    assert_true(failover_ms(&c, old) < 600);
    cluster_deinit(&c);
}

TEST(a_leader_is_elected_although_a_vote_takes_longer_than_the_election_timeout)
{
    for (uint32_t slow = 1; slow <= 3; slow++) {
        struct cluster c;
        start(&c, 3);
        for (uint32_t i = 0; i < slow; i++) world_disk(c.w, i)->write_ns = 300 * MILLISECOND;
        cluster_run(&c, 4000);
        cluster_kill(&c, 2);
        for (uint32_t ms = 0; ms < 6000 && led_by(&c, 0) + led_by(&c, 1) < GROUPS; ms += 50)
            cluster_run(&c, 50);
        assert_int_equal(led_by(&c, 0) + led_by(&c, 1), GROUPS);
        cluster_deinit(&c);
    }
}

TEST(one_pausing_node_lengthens_no_timeout)
{
    struct cluster c;
    start(&c, 3);
    pause_in_turn(&c, 1, 15);
    assert_int_equal(patience_ms(&c, 1), 0);
    assert_int_equal(probation_of(&c, 0).cause, SICKNESS_CPU);
    cluster_deinit(&c);
}

TEST(longer_timeouts_do_not_delay_the_failover_after_a_kill)
{
    struct cluster c;
    start(&c, 3);
    pause_in_turn(&c, 3, 18);
    uint32_t old = cluster_leader(&c, 0);
    cluster_kill(&c, old);
    assert_true(failover_ms(&c, old) < 600);
    cluster_deinit(&c);
}

TEST(longer_timeouts_do_not_lengthen_the_lease_of_an_isolated_leader)
{
    struct cluster c;
    start(&c, 3);
    pause_in_turn(&c, 3, 18);
    cluster_run(&c, 2000);
    struct client *k = client_open(&c, 0);
    client_check(k, "SET a 1", "+OK\r\n");
    uint32_t old = cluster_leader(&c, c.member[0].node->slot_group[slot_of(BYTES("a"))]);
    assert_true(patience_ms(&c, old) > 2 * NODE_LEASE_MS);
    k = client_open(&c, old);
    client_check(k, "GET a", "$1\r\n1\r\n");
    cluster_isolate(&c, old, true);
    cluster_run(&c, NODE_LEASE_MS);
    client_sendf(k, "GET a");
    cluster_run(&c, 500);
    assert_int_equal(k->got.size, 0);
    cluster_deinit(&c);
}
