/* A node may change its address. The operator confirms the move, and the node announces the new
 * address to its peers. */
#include "cluster.h"

#include "node/core/core.h"

static void change_address(struct cluster *c, uint32_t node, uint32_t port, const char *seeds)
{
    struct member *m = &c->member[node];
    static char before[CLUSTER_MAX][sizeof m->peer];
    cluster_kill(c, node);
    m->config.address.moved_from = strcpy(before[node], m->peer);
    snprintf(m->peer, sizeof m->peer, "10.0.0.%u:%u", node + 1, port);
    m->config.seeds.list = seeds;
}

static void expect_address_known(struct cluster *c, uint32_t observer, uint32_t node)
{
    struct buf reply = {0};
    struct client *k = client_open(c, observer);
    char host[40];
    client_sendf(k, "SYNOD STATUS");
    struct bytes r = client_reply(k, &reply);
    snprintf(host, sizeof host, "\"%s\"", c->member[node].peer);
    assert_non_null(memmem(r.data, r.size, host, strlen(host)));
    buf_deinit(&reply);
    client_close(k);
}

static void expect_working(struct cluster *c)
{
    cluster_settle(c);
    for (uint32_t n = 0; n < c->nodes; n++) {
        struct client *k = client_open(c, n);
        client_check(k, "MSET a 1 b 2 c 3", "+OK\r\n");
        client_check(k, "MGET a b c", "*3\r\n$1\r\n1\r\n$1\r\n2\r\n$1\r\n3\r\n");
        client_close(k);
    }
    cluster_run(c, 3000);
    for (uint32_t n = 0; n < c->nodes; n++)
        for (uint32_t of = 0; of < c->nodes; of++) expect_address_known(c, n, of);
}

/* No node is at the address that its peers know. Each is started with the new address list, or with
 * a part of it. */
TEST(a_cluster_reconnects_after_all_nodes_change_their_addresses)
{
    struct cluster c;
    cluster_init(&c, 3, 6, 3);
    expect_working(&c);
    for (uint32_t n = 0; n < 3; n++)
        change_address(&c, n, 18000 + n, n ? "10.0.0.1:18000" : "10.0.0.3:18002,10.0.0.1:18000");
    for (uint32_t n = 0; n < 3; n++) cluster_start(&c, n);
    expect_working(&c);
    for (uint32_t n = 0; n < 3; n++) c.member[n].config.seeds.list = NULL;
    cluster_kill(&c, 0), cluster_kill(&c, 1), cluster_kill(&c, 2);
    for (uint32_t n = 0; n < 3; n++) cluster_start(&c, n);
    expect_working(&c);
    cluster_deinit(&c);
}

TEST(one_node_changes_its_address_without_reconfiguring_the_others)
{
    struct cluster c;
    cluster_init(&c, 3, 6, 3);
    expect_working(&c);
    for (uint32_t n = 0; n < 3; n++) {
        change_address(&c, n, 19000, NULL);
        cluster_run(&c, 1000);
        cluster_start(&c, n);
        expect_working(&c);
    }
    cluster_deinit(&c);
}

/* A frozen process accepts connections, and never answers them. */
TEST(a_frozen_node_does_not_keep_the_other_two_apart)
{
    struct cluster c;
    cluster_init(&c, 3, 1, 3);
    cluster_run(&c, 2000);
    world_pause(c.w, 2, 1000 * 1000000000ull);
    for (int i = 0; i < 12; i++) {
        cluster_kill(&c, 1);
        cluster_run(&c, 3000);
        cluster_start(&c, 1);
        uint64_t since = world_now(c.w);
        struct client *k = client_open(&c, 1);
        client_check(k, "SET k v", "+OK\r\n");
        assert_in_range((world_now(c.w) - since) / 1000000, 0, 1500);
        client_close(k);
    }
    cluster_deinit(&c);
}

/* The node is paused at each step of its start, and then reads only what its sockets hold. */
TEST(a_majority_recovers_after_one_of_its_connections_is_silently_dropped)
{
    for (uint32_t from = 0; from < 2; from++) {
        struct cluster c;
        cluster_init(&c, 3, 1, 3);
        cluster_kill(&c, 2);
        cluster_run(&c, 3000);
        world_drop_connections(c.w, from, 1 - from);
        cluster_run(&c, 6000);
        for (uint32_t i = 0; i < 2; i++) client_check(client_open(&c, i), "SET k v", "+OK\r\n");
        cluster_deinit(&c);
    }
}

/* The silent connection stands for one to a process whose machine has lost power. */
TEST(an_unanswered_handshake_is_repeated_soon_after_the_peer_has_connected)
{
    struct cluster c;
    cluster_init(&c, 3, 1, 3);
    cluster_kill(&c, 0);
    world_pause(c.w, 1, 300 * MILLISECOND);
    cluster_start(&c, 0);
    cluster_run(&c, 200);
    world_drop_connections(c.w, 0, 1);
    cluster_run(&c, 2500);
    assert_true(node_is_reachable(c.member[0].node, 2));
    cluster_deinit(&c);
}

TEST(a_node_that_receives_nothing_after_a_slow_handshake_becomes_unreachable, CI)
{
    /* The pause must begin between the node's HELLO and the reply, which are about 0.2 ms apart. */
    for (uint64_t start_us = 0; start_us < 40000; start_us += 25 + start_us / 8) {
        struct cluster c;
        cluster_init(&c, 3, 1, 3);
        cluster_kill(&c, 2);
        cluster_start(&c, 2);
        world_run(c.w, world_now(c.w) + start_us * 1000, NULL);
        world_pause(c.w, 2, 3000 * MILLISECOND);
        world_run(c.w, world_now(c.w) + 2999 * MILLISECOND, NULL);
        for (uint32_t i = 0; i < 2; i++) world_block(c.w, i, 2, true);
        cluster_run(&c, 3000);
        for (uint32_t i = 0; i < 2; i++) assert_false(node_is_reachable(c.member[i].node, 3));
        cluster_deinit(&c);
    }
}

TEST(a_former_leader_does_not_wait_for_a_replica_that_needs_a_snapshot)
{
    enum { ELECTION_MS = 3000 };
    struct cluster c;
    struct buf reply = {0};
    cluster_init_small(&c, 3, 1, 3);
    for (uint32_t i = 0; i < 3; i++) {
        cluster_kill(&c, i);
        c.member[i].config.timing.election_ms = ELECTION_MS;
        cluster_start(&c, i);
    }
    cluster_settle(&c);
    uint32_t leader = cluster_leader(&c, 0), behind = (leader + 1) % 3;
    struct client *k = client_open(&c, leader);
    cluster_isolate(&c, behind, true);
    for (int i = 0; i < 1500; i++) {
        client_sendf(k, "SET k%d %02000d", i % 50, i);
        (void)client_reply(k, &reply);
    }
    cluster_kill(&c, (leader + 2) % 3);
    for (int i = 0; i < 2000 && cluster_leader(&c, 0) == leader; i++) cluster_run(&c, 10);
    assert_int_not_equal(cluster_leader(&c, 0), leader);
    uint64_t since = world_now(c.w);
    cluster_isolate(&c, behind, false);
    for (int i = 0; i < 2000 && cluster_leader(&c, 0) != leader; i++) cluster_run(&c, 10);
    assert_in_range((world_now(c.w) - since) / MILLISECOND, 0, 2 * ELECTION_MS - 1000);
    buf_deinit(&reply);
    cluster_deinit(&c);
}

TEST(a_restarted_node_waits_no_longer_for_a_frozen_node_than_for_a_dead_one)
{
    static const char *const commands[] = {"PUBLISH news 1", "SUBSCRIBE sport", "CLIENT LIST"};
    struct cluster c;
    struct client *k[3];
    cluster_init(&c, 3, 1, 3);
    cluster_run(&c, 2000);
    world_pause(c.w, 2, 1000 * 1000000000ull);
    cluster_kill(&c, 1);
    cluster_start(&c, 1);
    for (int i = 0; i < 3; i++) {
        k[i] = client_open(&c, 1);
        client_sendf(k[i], "%s", commands[i]);
    }
    cluster_run(&c, 1200);
    for (int i = 0; i < 3; i++)
        if (!k[i]->got.size) fail_msg("%s has no reply", commands[i]);
    cluster_deinit(&c);
}

TEST(a_restarted_node_waits_for_a_distant_node_although_it_reaches_a_majority)
{
    struct cluster c;
    cluster_init_zones(&c, "east,east,west", 1, 3, 800);
    struct client *subscriber = client_open(&c, 2);
    client_check(subscriber, "SUBSCRIBE a", "*3\r\n$9\r\nsubscribe\r\n$1\r\na\r\n:1\r\n");
    cluster_run(&c, 5000);
    cluster_kill(&c, 1);
    cluster_start(&c, 1);
    client_sendf(client_open(&c, 1), "PUBLISH a b");
    client_expect(subscriber, "*3\r\n$7\r\nmessage\r\n$1\r\na\r\n$1\r\nb\r\n");
    cluster_deinit(&c);
}
