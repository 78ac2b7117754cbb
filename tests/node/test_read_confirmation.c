/* How a leader confirms its leadership for a read (rule P24 in docs/internals/paxos.md). */
#include "cluster.h"

#include "node/groups/groups.h"

#define OK      "+OK\r\n"
#define BULK(c) "$1\r\n" #c "\r\n"

struct rig {
    struct cluster c;
    uint32_t leader, follower;
    struct client *at_leader, *at_follower;
};

/* Starts one group with a replica on each node, in which the key `a` has the value 1. */
static void rig_init(struct rig *r, uint32_t nodes)
{
    cluster_init(&r->c, nodes, 1, nodes);
    cluster_run(&r->c, 3000);
    r->leader = cluster_leader(&r->c, 0);
    r->follower = (r->leader + 1) % nodes;
    r->at_leader = client_open(&r->c, r->leader);
    r->at_follower = client_open(&r->c, r->follower);
    client_check(r->at_follower, "SET a 1", OK);
    client_check(r->at_leader, "GET a", BULK(1));
    cluster_run(&r->c, 1000);
}

static uint64_t rounds(const struct rig *r)
{
    return r->c.member[r->leader].node->stats.reads_quorum;
}

static void cut(struct rig *r, uint32_t a, uint32_t b, bool blocked)
{
    world_block(r->c.w, a, b, blocked);
    world_block(r->c.w, b, a, blocked);
}

/* Returns as soon as node `to` serves group 1. */
static void transfer(struct cluster *c, struct client *k, uint32_t to)
{
    client_sendf(k, "SYNOD GROUP TRANSFER 1 %u", node_id(c->member[to].node));
    client_expect(k, OK);
    for (int ms = 0; cluster_leader(c, 1) != to; ms++, cluster_run(c, 1)) assert_true(ms < 2000);
}

TEST(a_leader_whose_clock_has_stopped_serves_no_stale_read)
{
    static const char *const reads[][2] = {
        {"GET a", BULK(2)},           {"EVAL \"return redis.call('get','a')\" 1 a", BULK(2)},
        {"SET a 3 IFEQ 2", OK},       {"MULTI\r\nGET a\r\nEXEC", OK QUEUED "*1\r\n" BULK(2)},
        {"KEYS b", "*1\r\n" BULK(b)},
    };
    for (size_t i = 0; i < sizeof reads / sizeof *reads; i++) {
        struct rig r;
        rig_init(&r, 3);
        cluster_isolate(&r.c, r.leader, true);
        world_pause_with_clock(r.c.w, r.leader, 60 * SECOND);
        cluster_run(&r.c, 1500);
        client_check(r.at_follower, "MSET a 2 b 2", OK);
        client_sendf(r.at_leader, "%s", reads[i][0]);
        world_resume(r.c.w, r.leader);
        cluster_run(&r.c, 100);
        cluster_isolate(&r.c, r.leader, false);
        client_expect(r.at_leader, reads[i][1]);
        cluster_deinit(&r.c);
    }
}

/* The paused node leads both groups, so it coordinates the transactions and grants their locks. */
TEST(a_transaction_at_a_leader_whose_clock_has_stopped_returns_nothing_stale)
{
    static const char *const reads[][2] = {
        {"MULTI\r\nGET a\r\nGET b\r\nEXEC", OK QUEUED QUEUED "*2\r\n" BULK(2) BULK(2)},
        {"MSETNX a 3 b 3", ":0\r\n"},
        {"RENAMENX a b", ":0\r\n"}, /* the old state would give an error */
        {"EVAL \"return redis.call('get','a')+redis.call('get','b')\" 2 a b", ":4\r\n"},
    };
    for (size_t i = 0; i < sizeof reads / sizeof *reads; i++) {
        struct cluster c;
        cluster_init(&c, 3, 2, 3);
        cluster_run(&c, 3000);
        uint32_t old = cluster_leader(&c, 0);
        struct client *reader = client_open(&c, old), *writer = client_open(&c, (old + 1) % 3);
        transfer(&c, reader, old);
        cluster_isolate(&c, old, true);
        world_pause_with_clock(c.w, old, 60 * SECOND);
        cluster_run(&c, 1500);
        client_check(writer, "MSET a 2 b 2", OK);
        client_sendf(reader, "%s", reads[i][0]);
        world_resume(c.w, old);
        cluster_run(&c, 100);
        cluster_isolate(&c, old, false);
        client_expect(reader, reads[i][1]);
        cluster_deinit(&c);
    }
}

/* The transaction has released `b`, so it precedes the write of 2 and the read after that. Its
 * entry directly follows the barrier, which the restarted followers do not know to be chosen. */
TEST(a_write_of_a_replaced_leader_stays_lost_once_its_successor_has_served)
{
    struct cluster c;
    SCOPED_BUF reply = {0};
    cluster_init(&c, 3, 2, 3);
    cluster_run(&c, 3000);
    uint32_t old = (cluster_leader(&c, 1) + 1) % 3;
    struct node *n = c.member[old].node;
    struct group *g = group_at_slot(n, node_slot(n, BYTES("a")));
    assert_int_equal(g->id, 1);
    struct client *k = client_open(&c, old);
    client_check(k, "MSET a 0 b 1", OK);
    cluster_run(&c, 1000);
    transfer(&c, k, old);
    client_sendf(k, "EVAL \"redis.call('set','a',redis.call('get','b'))\" 2 a b");
    for (uint64_t next = g->shard->next; g->shard->next == next;) assert_true(world_step(c.w));
    cluster_isolate(&c, old, true);
    for (uint32_t i = 1; i < 3; i++) cluster_kill(&c, (old + i) % 3);
    for (uint32_t i = 1; i < 3; i++) cluster_start(&c, (old + i) % 3);
    cluster_run(&c, 3000);
    struct client *other = client_open(&c, (old + 1) % 3);
    client_check(other, "SET b 2", OK);
    client_check(other, "GET a", BULK(0));
    cluster_isolate(&c, old, false);
    cluster_run(&c, 1000);
    transfer(&c, other, old);
    client_sendf(other, "GET a");
    assert_false(bytes_equal(client_reply(other, &reply), BYTES(BULK(1))));
    cluster_deinit(&c);
}

/* The follower still follows the old leader, and the other three nodes have elected a new one. */
TEST(a_follower_of_five_replicas_does_not_confirm_a_read_by_itself)
{
    struct rig r;
    rig_init(&r, 5);
    struct client *writer = client_open(&r.c, (r.leader + 2) % 5);
    for (int blocked = 1; blocked >= 0; blocked--) {
        for (uint32_t i = 2; i < 5; i++) {
            cut(&r, r.leader, (r.leader + i) % 5, blocked);
            cut(&r, r.follower, (r.leader + i) % 5, blocked);
        }
        if (!blocked) break;
        world_pause_with_clock(r.c.w, r.leader, 60 * SECOND);
        world_pause_with_clock(r.c.w, r.follower, 60 * SECOND);
        cluster_run(&r.c, 2000);
        client_check(writer, "SET a 2", OK);
        client_sendf(r.at_follower, "GET a");
        world_resume(r.c.w, r.leader), world_resume(r.c.w, r.follower);
        cluster_run(&r.c, 100);
    }
    client_expect(r.at_follower, BULK(2));
    cluster_deinit(&r.c);
}

TEST(watch_at_a_leader_whose_clock_has_stopped_lets_no_exec_succeed)
{
    struct rig r;
    rig_init(&r, 3);
    cluster_isolate(&r.c, r.leader, true);
    world_pause_with_clock(r.c.w, r.leader, 60 * SECOND);
    cluster_run(&r.c, 1500);
    world_resume(r.c.w, r.leader);
    client_check(r.at_leader, "WATCH a", OK);
    client_check(r.at_follower, "SET a 2", OK);
    client_sendf(r.at_leader, "MULTI\r\nGET a\r\nEXEC");
    cluster_run(&r.c, 100);
    cluster_isolate(&r.c, r.leader, false);
    client_expect(r.at_leader, OK QUEUED "*-1\r\n");
    cluster_deinit(&r.c);
}

TEST(a_read_through_a_follower_of_three_replicas_needs_no_round)
{
    struct rig r;
    rig_init(&r, 3);
    uint64_t before = rounds(&r);
    client_check(r.at_follower, "GET a", BULK(1));
    client_check(r.at_follower, "EVAL \"return redis.call('get','a')\" 1 a", BULK(1));
    client_check(r.at_follower, "SETNX a 2", ":0\r\n");
    assert_int_equal(rounds(&r), before);
    client_check(r.at_leader, "GET a", BULK(1));
    assert_int_equal(rounds(&r), before + 1);
    cluster_deinit(&r.c);
}

TEST(a_read_of_an_unproposed_write_needs_no_round)
{
    struct rig r;
    rig_init(&r, 3);
    uint64_t before = rounds(&r);
    client_check(r.at_leader, "SET a 2\r\nGET a", OK BULK(2));
    assert_int_equal(rounds(&r), before);
    cluster_deinit(&r.c);
}

TEST(a_read_waits_for_the_write_of_another_key_only_if_the_disk_is_fast)
{
    for (uint64_t write_us = 200; write_us <= 5000; write_us += 4800) {
        struct rig r;
        rig_init(&r, 3);
        for (uint32_t i = 0; i < 3; i++) world_disk(r.c.w, i)->write_ns = write_us * MICROSECOND;
        client_check(r.at_leader, "SET b 1", OK);
        cluster_run(&r.c, 500);
        uint64_t before = rounds(&r);
        client_check(r.at_leader, "GET a\r\nSET b 2", BULK(1) OK);
        assert_int_equal(rounds(&r) - before, write_us > 1000);
        cluster_deinit(&r.c);
    }
}

TEST(a_read_does_not_wait_for_stalled_disks)
{
    struct rig r;
    rig_init(&r, 3);
    for (uint32_t i = 0; i < 3; i++) world_disk(r.c.w, i)->stalled = true;
    client_sendf(r.at_follower, "SET b 1");
    cluster_run(&r.c, 20);
    client_sendf(r.at_leader, "GET a");
    cluster_run(&r.c, 20);
    assert_int_equal(r.at_leader->got.size, strlen(BULK(1)));
    for (uint32_t i = 0; i < 3; i++) world_disk_resume(r.c.w, i);
    client_expect(r.at_follower, OK);
    cluster_deinit(&r.c);
}

/* A node of version 27 could not decode a command with a promise. */
TEST(a_follower_reports_no_promise_until_the_upgrade_is_finished)
{
    struct rig r;
    cluster_prepare(&r.c, 3, 1, 3);
    for (uint32_t i = 0; i < 3; i++) {
        r.c.member[i].config.hold_cluster_version = true;
        cluster_start(&r.c, i);
    }
    cluster_settle(&r.c);
    cluster_run(&r.c, 3000);
    r.leader = cluster_leader(&r.c, 0);
    struct client *k = client_open(&r.c, (r.leader + 1) % 3);
    client_check(k, "SET a 1", OK);
    uint64_t before = rounds(&r);
    client_check(k, "GET a", BULK(1));
    assert_true(rounds(&r) > before);
    cluster_deinit(&r.c);
}
