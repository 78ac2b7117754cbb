/* An unhealthy node leads no groups, but still votes. A node is unhealthy if its WAL device is
 * slow or stalled, its disk is full, or it cannot reach a peer that other nodes can reach. */
#include "cluster.h"
#include "node/core/core.h"

/* From node/frontend/frontend.h, whose struct client clashes with that of the harness. */
void metrics_put(struct node *n, struct buf *out);

#define GROUPS 8

static uint32_t led_by(struct cluster *c, uint32_t node)
{
    uint32_t led = 0;
    for (uint32_t g = 0; g < GROUPS; g++) led += cluster_leader(c, g) == node;
    return led;
}

static bool await_led(struct cluster *c, uint32_t node, uint32_t least, uint32_t most, uint64_t ms)
{
    uint64_t end = world_now(c->w) + ms * 1000000;
    while (world_now(c->w) < end) {
        if (led_by(c, node) >= least && led_by(c, node) <= most) return true;
        cluster_run(c, 100);
    }
    return false;
}

static void await_spread(struct cluster *c)
{
    for (uint32_t n = 0; n < c->nodes; n++) assert_true(await_led(c, n, 1, GROUPS, 60000));
}

static void block(struct cluster *c, uint32_t a, uint32_t b, bool blocked)
{
    world_block(c->w, a, b, blocked);
    world_block(c->w, b, a, blocked);
}

static bool contains(struct bytes text, const char *part)
{
    return memmem(text.data, text.size, part, strlen(part)) != NULL;
}

static bool reply_has(struct client *k, const char *line, const char *part)
{
    SCOPED_BUF reply = {0};
    client_sendf(k, "%s", line);
    return contains(client_reply(k, &reply), part);
}

/* Returns true if SYNOD STATUS on the client's node shows some node in this state. */
static bool reports_state(struct client *k, const char *state)
{
    char field[40];
    snprintf(field, sizeof field, "\"status\":\"%s\"", state);
    return reply_has(k, "SYNOD STATUS", field);
}

/* Checks that the status, INFO and the metrics of every running node give this verdict. */
static void expect_verdict(struct cluster *c, const char *state, const char *summary)
{
    char text[80];
    for (uint32_t i = 0; i < c->nodes; i++) {
        if (!c->member[i].node) continue;
        struct client *k = client_open(c, i);
        SCOPED_BUF metrics = {0};
        snprintf(text, sizeof text, "\"state\":\"%s\"", state);
        assert_true(reply_has(k, "SYNOD STATUS", text));
        assert_true(reply_has(k, "SYNOD STATUS", summary));
        snprintf(text, sizeof text, "cluster_health:%s\r", state);
        assert_true(reply_has(k, "INFO cluster", text));
        snprintf(text, sizeof text, "synod_cluster_state{state=\"%s\"} 1\n", state);
        metrics_put(c->member[i].node, &metrics);
        assert_true(contains(buf_bytes(&metrics), text));
        client_close(k);
    }
}

static void transfer(struct client *k, const char *reply)
{
    client_sendf(k, "MULTI");
    client_sendf(k, "INCR a");
    client_sendf(k, "INCR b");
    client_sendf(k, "INCR c");
    client_sendf(k, "INCR d");
    client_sendf(k, "EXEC");
    if (!reply) return;
    client_expect(k, "+OK\r\n" QUEUED QUEUED QUEUED QUEUED);
    client_expect(k, reply);
}

/* Nodes 0 and 1 are partitioned from each other while transactions are in every phase. Node 2
 * reaches both. As soon as it leads all groups, commands succeed through every node. */
TEST(the_fully_connected_node_leads_all_groups_during_a_partial_partition)
{
    struct cluster c;
    cluster_init(&c, 3, GROUPS, 3);
    await_spread(&c);
    struct client *observer = client_open(&c, 2);
    for (uint32_t i = 0; i < 20; i++) {
        transfer(client_open(&c, i % 3), NULL);
        world_run(c.w, world_now(c.w) + 100000, NULL);
    }
    block(&c, 0, 1, true);
    assert_true(await_led(&c, 2, GROUPS, GROUPS, 5000));
    assert_true(reports_state(observer, "partitioned"));
    cluster_run(&c, 2000);
    expect_verdict(&c, "degraded", "partitioned");
    for (uint32_t n = 0; n < 3; n++) {
        uint64_t began = world_now(c.w);
        struct client *k = client_open(&c, n);
        client_check(k, "MSET a 1 b 1 c 1 d 1", "+OK\r\n");
        transfer(k, "*4\r\n:2\r\n:2\r\n:2\r\n:2\r\n");
        assert_true(world_now(c.w) - began < 1000000000ull);
        cluster_run(&c, 100);
        client_check(k, "TXN LIST", "*0\r\n");
    }
    block(&c, 0, 1, false);
    await_spread(&c);
    assert_false(reports_state(observer, "partitioned"));
    cluster_deinit(&c);
}

static void expect_transactions_through_every_node(struct cluster *c)
{
    for (uint32_t n = 0; n < c->nodes; n++) {
        if (!c->member[n].node) continue;
        uint64_t began = world_now(c->w);
        struct client *k = client_open(c, n);
        client_check(k, "FLUSHALL", "+OK\r\n");
        transfer(k, "*4\r\n:1\r\n:1\r\n:1\r\n:1\r\n");
        assert_true(world_now(c->w) - began < 1000000000ull);
    }
}

TEST(transactions_commit_although_no_node_reaches_all_others, CI)
{
    struct cluster c;
    cluster_prepare(&c, 4, GROUPS, 3);
    for (uint32_t n = 0; n < 4; n++) {
        c.member[n].config.secret = BYTES("a secret of sufficient length");
        cluster_start(&c, n);
    }
    cluster_settle(&c);
    await_spread(&c);
    block(&c, 0, 1, true);
    block(&c, 2, 3, true);
    cluster_run(&c, 4000);
    expect_transactions_through_every_node(&c);
    assert_int_equal(cluster_relayed_connections(&c), 4);
    expect_verdict(&c, "degraded", "partitioned");
    block(&c, 0, 1, false);
    block(&c, 2, 3, false);
    cluster_run(&c, 3000);
    assert_int_equal(cluster_relayed_connections(&c), 0);
    expect_transactions_through_every_node(&c);
    cluster_deinit(&c);
}

TEST(a_dial_through_a_relay_that_freezes_does_not_delay_the_direct_connection, CI)
{
    struct cluster c;
    cluster_init(&c, 3, 1, 3);
    const struct peer *p = node_peer(c.member[0].node, 2);
    block(&c, 0, 1, true);
    uint64_t end = world_now(c.w) + 10000000000ull;
    while (!p->relay && world_now(c.w) < end) world_step(c.w);
    assert_true(p->relay && !p->out_ready);
    world_pause(c.w, 2, 10000000000ull);
    block(&c, 0, 1, false);
    cluster_run(&c, 2000);
    assert_true(p->out_ready && !p->relay);
    cluster_deinit(&c);
}

TEST(a_refused_dial_through_a_relay_is_repeated_before_the_next_direct_one, CI)
{
    struct cluster c;
    cluster_init(&c, 3, 1, 3);
    const struct peer *p = node_peer(c.member[0].node, 2);
    block(&c, 0, 1, true);
    world_link(c.w, 0, 2)->refuse_ppm = 1000000;
    uint64_t end = world_now(c.w) + 10000000000ull;
    while (!p->relay_failures && world_now(c.w) < end) world_step(c.w);
    world_link(c.w, 0, 2)->refuse_ppm = 0;
    cluster_run(&c, 300);
    assert_true(p->out_ready && p->relay);
    cluster_deinit(&c);
}

TEST(relays_form_a_chain_if_the_nodes_are_connected_in_a_line, CI)
{
    struct cluster c;
    cluster_init(&c, 4, GROUPS, 3);
    await_spread(&c);
    block(&c, 0, 2, true);
    block(&c, 0, 3, true);
    block(&c, 1, 3, true);
    cluster_run(&c, 8000);
    expect_transactions_through_every_node(&c);
    assert_int_equal(cluster_relayed_connections(&c), 6);
    cluster_deinit(&c);
}

TEST(a_relay_passes_on_large_values_and_is_replaced_when_it_dies, CI)
{
    struct cluster c;
    SCOPED_BUF reply = {0};
    cluster_init(&c, 5, GROUPS, 5);
    await_spread(&c);
    block(&c, 0, 1, true);
    block(&c, 2, 3, true);
    block(&c, 2, 4, true);
    block(&c, 3, 4, true);
    cluster_run(&c, 4000);
    struct client *k = client_open(&c, 2);
    for (int i = 0; i < 16; i++) client_sendf(k, FILL_STRING "k%d 600000", i);
    for (int i = 0; i < 16; i++) client_expect(k, ":600000\r\n");
    for (int i = 0; i < 16; i++) client_sendf(k, "GET k%d", i);
    for (int i = 0; i < 16; i++) assert_int_equal(client_reply(k, &reply).size, 600011);
    cluster_kill(&c, 0);
    cluster_run(&c, 6000);
    expect_transactions_through_every_node(&c);
    assert_int_equal(cluster_relayed_connections(&c), 6);
    cluster_deinit(&c);
}

TEST(a_node_that_restarts_is_dialled_directly, CI)
{
    struct cluster c;
    cluster_init(&c, 4, 1, 3);
    for (int round = 0; round < 5; round++) {
        cluster_kill(&c, 3);
        cluster_run(&c, 1000 + 170 * (uint64_t)round);
        cluster_start(&c, 3);
        for (int i = 0; i < 100; i++) {
            cluster_run(&c, 20);
            assert_int_equal(cluster_relayed_connections(&c), 0);
        }
    }
    cluster_deinit(&c);
}

/* Each remaining node loses one peer, some slightly later than others. */
TEST(a_crashed_or_isolated_node_makes_no_other_node_count_as_partitioned, CI)
{
    struct cluster c;
    cluster_init(&c, 3, GROUPS, 3);
    struct client *observer[] = {client_open(&c, 0), client_open(&c, 1)};
    for (int alone = 0; alone < 2; alone++) {
        await_spread(&c);
        if (alone)
            block(&c, 2, 0, true), block(&c, 2, 1, true);
        else
            cluster_kill(&c, 2);
        for (int i = 0; i < 100; i++) {
            cluster_run(&c, 100);
            for (uint32_t n = 0; n < 2; n++)
                assert_false(reports_state(observer[n], "partitioned"));
            assert_true(led_by(&c, 0) > 0);
            assert_true(led_by(&c, 1) > 0);
        }
        if (alone)
            block(&c, 2, 0, false), block(&c, 2, 1, false);
        else
            cluster_start(&c, 2);
    }
    await_spread(&c);
    cluster_deinit(&c);
}

/* Two links among four nodes are blocked, so each node reaches exactly two peers. The groups stay
 * available. */
TEST(no_node_gives_up_its_leaderships_when_all_reach_equally_many_peers)
{
    struct cluster c;
    cluster_init(&c, 4, GROUPS, 3);
    await_spread(&c);
    block(&c, 0, 1, true), block(&c, 2, 3, true);
    for (int i = 0; i < 50; i++) {
        cluster_run(&c, 100);
        for (uint32_t n = 0; n < 4; n++)
            assert_false(c.member[n].node->cluster.health.partitioned.unhealthy);
    }
    cluster_settle(&c);
    cluster_deinit(&c);
}

/* The node leads again a minute after its WAL has recovered. */
TEST(a_node_with_a_slow_wal_leads_no_group_until_it_recovers, CI)
{
    struct cluster c;
    cluster_init(&c, 3, GROUPS, 3);
    await_spread(&c);
    struct client *k = client_open(&c, 1);
    for (int slow = 1; slow >= 0; slow--) {
        uint64_t least = 0, *write_ns = &world_disk(c.w, 0)->write_ns;
        *write_ns = slow ? *write_ns * 1000 + 50000000 : (*write_ns - 50000000) / 1000;
        for (int i = 0; i < 100; i++) {
            client_sendf(k, "MSET a %d b %d c %d d %d", i, i, i, i);
            client_expect(k, "+OK\r\n");
            cluster_run(&c, 100);
            least += led_by(&c, 0) > 0;
        }
        assert_true(slow ? least < 90 : least == 0);
        assert_int_equal(led_by(&c, 0), 0);
        assert_int_equal(reports_state(k, "slow"), slow);
        assert_true(reply_has(k, "SYNOD STATUS", "\"probation\":\"slow\""));
    }
    assert_true(await_led(&c, 0, 1, GROUPS, 80000));
    assert_false(reports_state(k, "slow"));
    cluster_deinit(&c);
}

/* The other nodes have free space, so writes continue. The node leads again after it has had free
 * space for a while. */
TEST(a_node_with_a_full_disk_leads_no_group_until_it_has_free_space)
{
    struct cluster c;
    cluster_init(&c, 3, GROUPS, 3);
    await_spread(&c);
    struct client *k = client_open(&c, 1);
    struct world_disk *disk = world_disk(c.w, 0);
    disk->taken = disk->capacity;
    assert_true(await_led(&c, 0, 0, 0, 3000));
    for (int i = 0; i < 50; i++) {
        client_check(k, "MSET a 1 b 1 c 1 d 1 e 1 f 1 g 1 h 1", "+OK\r\n");
        cluster_run(&c, 100);
        assert_int_equal(led_by(&c, 0), 0);
    }
    assert_true(reports_state(k, "full"));
    expect_verdict(&c, "degraded", "node 1 is out of disk space");
    disk->taken = 0;
    assert_true(await_led(&c, 0, 1, GROUPS, 60000));
    assert_false(reports_state(k, "full"));
    cluster_deinit(&c);
}

/* The node's own clients keep its groups busy, so the other nodes start no election. */
TEST(a_stalled_disk_is_no_outage_for_the_clients_of_any_node, CI)
{
    struct cluster c;
    cluster_init(&c, 3, GROUPS, 3);
    await_spread(&c);
    struct client *own = client_open(&c, 0), *other = client_open(&c, 1);
    SCOPED_BUF reply = {0};
    world_disk(c.w, 0)->stalled = true;
    for (int i = 0; i < 120; i++) {
        for (int key = 0; key < 32; key++) client_sendf(own, "INCR k%d", key);
        cluster_run(&c, 50);
        assert_true(reply_has(other, "INFO cluster", "cluster_groups_without_leader:0"));
        if (i == 25) assert_int_equal(led_by(&c, 0), 0);
    }
    for (int i = 0; i < 120 * 32; i++) assert_int_equal(client_reply(own, &reply).data[0], ':');
    expect_verdict(&c, "degraded", "node 1 is blocked by a stalled disk");
    world_disk_resume(c.w, 0);
    assert_true(await_led(&c, 0, 1, GROUPS, 80000));
    expect_verdict(&c, "ok", "All 3 nodes are up");
    cluster_deinit(&c);
}

TEST(a_majority_of_stalled_disks_fails_the_cluster_at_every_node)
{
    for (uint32_t healthy = 0; healthy < 3; healthy++) {
        struct cluster c;
        cluster_init(&c, 3, 1, 3);
        cluster_run(&c, 5000);
        uint32_t leader = cluster_leader(&c, 0);
        struct client *k = client_open(&c, leader);
        for (uint32_t i = 0; i < 3; i++) world_disk(c.w, i)->stalled = i != healthy;
        client_sendf(k, "INCR a");
        cluster_run(&c, 2500);
        expect_verdict(&c, "failing", "are blocked by a stalled disk");
        for (uint32_t i = 0; i < 3; i++) world_disk_resume(c.w, i);
        if (healthy == leader) client_expect(k, ":1\r\n");
        cluster_deinit(&c);
    }
}

TEST(a_dead_node_degrades_the_cluster_only_until_its_replicas_are_rebuilt, CI)
{
    struct cluster c;
    cluster_init(&c, 4, GROUPS, 3);
    struct client *k = client_open(&c, 0);
    client_check(k, "SYNOD SET dead-node-timeout-ms 1000", "+OK\r\n");
    client_check(k, "SYNOD SET moves-max 0", "+OK\r\n");
    cluster_kill(&c, 3);
    cluster_run(&c, 20000);
    assert_true(reports_state(k, "dead"));
    expect_verdict(&c, "degraded", "node 4 is unreachable");
    assert_true(reply_has(k, "INFO cluster", "cluster_nodes_unreachable:1"));

    client_check(k, "SYNOD SET moves-max 2", "+OK\r\n");
    cluster_run(&c, 60000);

    expect_verdict(&c, "ok", "node 4 is dead and no longer needed");
    assert_true(reply_has(k, "INFO cluster", "cluster_nodes_unreachable:0"));
    assert_true(reply_has(k, "INFO cluster", "cluster_nodes:4"));
    cluster_deinit(&c);
}
