/* Publish and subscribe, on a cluster. */
#include "cluster.h"
#include "base/prng.h"

#include <stdlib.h>

#define MESSAGE(letter) "*3\r\n$7\r\nmessage\r\n$1\r\nc\r\n$1\r\n" letter "\r\n"
#define SUBSCRIBED      "*3\r\n$9\r\nsubscribe\r\n$1\r\nc\r\n:1\r\n"
#define TELL            "EVAL \"redis.call('incr',KEYS[1]) return redis.call('publish','c',ARGV[1])\""

static struct client *subscriber(struct cluster *c, uint32_t node)
{
    struct client *k = client_open(c, node);
    client_says(k, "SUBSCRIBE c", SUBSCRIBED);
    return k;
}

static void expect_no_more(struct client *k)
{
    cluster_run(k->cluster, 100);
    client_says(k, "PING", "*2\r\n$4\r\npong\r\n$0\r\n\r\n");
}

TEST(who_is_told_that_it_listens_hears_what_is_published_at_any_node)
{
    struct cluster c;
    cluster_init(&c, 3, 2, 3);
    cluster_run(&c, 2000);
    struct client *k = client_open(&c, 1), *near = client_open(&c, 1);
    world_link(c.w, 0, 1)->latency_ns = 30 * MILLISECOND;
    struct client *far = subscriber(&c, 0);
    client_says(k, "PUBLISH c a\r\nSPUBLISH c b\r\nPUBLISH d b", ":1\r\n:0\r\n:0\r\n");
    client_says(near, "PSUBSCRIBE ?", "*3\r\n$10\r\npsubscribe\r\n$1\r\n?\r\n:1\r\n");
    client_says(k, "PUBLISH c b\r\nPUBSUB NUMSUB c\r\nPUBSUB NUMPAT\r\nPUBSUB CHANNELS",
                ":2\r\n*2\r\n$1\r\nc\r\n:1\r\n:1\r\n*1\r\n$1\r\nc\r\n");
    client_expect(far, MESSAGE("a") MESSAGE("b"));
    client_says(
        near, "GET a",
        "*4\r\n$8\r\npmessage\r\n$1\r\n?\r\n$1\r\nc\r\n$1\r\nb\r\n-ERR Can't execute 'get'");
    client_close(near);
    client_says(far, "UNSUBSCRIBE\r\nPING",
                "*3\r\n$11\r\nunsubscribe\r\n$1\r\nc\r\n:0\r\n+PONG\r\n");
    client_says(k, "PUBLISH c c\r\nPUBSUB CHANNELS", ":0\r\n*0\r\n");
    cluster_deinit(&c);
}

TEST(what_one_client_publishes_comes_in_its_order_and_only_if_it_was_done)
{
    struct cluster c;
    cluster_init(&c, 3, 4, 3);
    struct client *s = subscriber(&c, 2);
    for (uint32_t node = 0; node < 3; node++) {
        struct client *k = client_open(&c, node);
        client_say(k, TELL " 1 a 1\r\nPUBLISH c 2\r\n" TELL " 1 b 3\r\n" TELL " 2 a b 4");
        client_say(k, "EVAL \"redis.call('publish','c','x') error('no')\" 1 a");
        client_say(k, "WATCH a\r\nINCR a\r\nMULTI\r\nPUBLISH c x\r\nEXEC");
        client_say(k, "MULTI\r\nPUBLISH c 5\r\nEXEC\r\nMULTI\r\nINCR a\r\nPUBLISH c 6\r\nEXEC");
        client_say(k, "BEGIN\r\nPUBLISH c x\r\nROLLBACK");
        client_say(k, "BEGIN\r\nPUBLISH c 7\r\nSAVEPOINT p\r\nPUBLISH c x\r\nROLLBACK TO p\r\nINCR "
                      "b\r\nCOMMIT");
        client_say(
            k,
            "EVAL \"redis.call('publish','c',8) redis.call('incr','a') redis.call('incr','b')\" 0");
        for (int twice = 0; twice < 2; twice++)
            client_say(k, "IDEMPOTENT t%u " TELL " 1 a 9", node);
        client_expect(s, MESSAGE("1") MESSAGE("2") MESSAGE("3") MESSAGE("4") MESSAGE("5")
                             MESSAGE("6") MESSAGE("7") MESSAGE("8") MESSAGE("9"));
        expect_no_more(s);
    }
    cluster_deinit(&c);
}

TEST(a_leader_that_is_cut_off_publishes_nothing_of_what_it_evaluated)
{
    struct cluster c;
    cluster_init(&c, 3, 1, 3);
    cluster_run(&c, 4000);
    uint32_t leader = cluster_leader(&c, 0);
    struct client *s = subscriber(&c, leader);
    for (uint32_t i = 0; i < 3; i++)
        if (i != leader) world_block(c.w, leader, i, true), world_block(c.w, i, leader, true);
    client_say(client_open(&c, leader), TELL " 1 a x");
    cluster_run(&c, 12000);
    expect_no_more(s);
    client_says(client_open(&c, leader), "PUBLISH c a", ":1\r\n"); /* which needs no majority */
    client_expect(s, MESSAGE("a"));
    cluster_deinit(&c);
}

TEST(a_subscription_outlives_other_nodes_and_is_known_to_new_ones)
{
    struct cluster c;
    cluster_init(&c, 3, 2, 3);
    struct client *s = subscriber(&c, 0);
    (void)subscriber(&c, 1);
    cluster_kill(&c, 1);
    cluster_run(&c, 3000);
    client_says(client_open(&c, 2), "PUBLISH c a", ":1\r\n");
    cluster_start(&c, 1);
    client_say(client_open(&c, 1), "PUBLISH c b"); /* in its very first moment */
    cluster_join(&c, 3, 2);
    cluster_run(&c, 3000);
    client_says(client_open(&c, 3), "PUBLISH c c", ":1\r\n");
    client_expect(s, MESSAGE("a") MESSAGE("b") MESSAGE("c"));
    cluster_deinit(&c);
}

TEST(a_subscriber_that_reads_nothing_is_cut_off_alone)
{
    static uint8_t large[1 << 20];
    struct cluster c;
    struct buf reply = {0};
    cluster_init(&c, 3, 1, 3);
    struct client *slow = subscriber(&c, 0), *quick = subscriber(&c, 0), *k = client_open(&c, 1);
    client_deafen(slow, true);
    for (int i = 0; i < 48; i++) {
        client_say(k, "*3\r\n$7\r\nPUBLISH\r\n$1\r\nc\r\n$%zu", sizeof large);
        client_send(k, bytes_of(large, sizeof large));
        client_say(k, "\r\nPUBLISH c a"); /* does not overtake it */
        assert_true(client_reply(quick, &reply).size > sizeof large);
        client_expect(quick, MESSAGE("a"));
        if (i < 30) client_expect(k, ":2\r\n:2\r\n");
    }
    cluster_run(&c, 100);
    client_says(client_open(&c, 2), "PUBLISH c b", ":1\r\n");
    buf_deinit(&reply);
    cluster_deinit(&c);
}

#define EXPIRED "$22\r\n__keyevent@0__:expired\r\n"

TEST(an_expiry_is_told_once_it_is_chosen)
{
    struct cluster c;
    cluster_init(&c, 3, 1, 3);
    uint32_t leader = cluster_leader(&c, 0);
    struct client *k = client_open(&c, leader), *s = client_open(&c, leader);
    client_says(s, "SUBSCRIBE __keyevent@0__:expired",
                "*3\r\n$9\r\nsubscribe\r\n" EXPIRED ":1\r\n");
    client_says(k, "CONFIG SET notify-keyspace-events Ex\r\nSET a 1 PX 50", "+OK\r\n+OK\r\n");
    client_expect(s, "*3\r\n$7\r\nmessage\r\n" EXPIRED "$1\r\na\r\n");
    client_says(k, "SET b 1 PX 20", "+OK\r\n");
    cluster_kill(&c, (leader + 1) % 3), cluster_kill(&c, (leader + 2) % 3);
    cluster_run(&c, 2000);
    expect_no_more(s);
    cluster_deinit(&c);
}

TEST(which_events_are_told_is_set_for_all_nodes_and_for_good)
{
    struct cluster c;
    const char *get = "CONFIG GET notify*",
               *got = "*2\r\n$22\r\nnotify-keyspace-events\r\n$2\r\nAK\r\n";
    cluster_init(&c, 3, 1, 3);
    uint32_t far = cluster_other(&c, 0);
    struct client *k = client_open(&c, cluster_leader(&c, 0)), *other = client_open(&c, far);
    for (uint32_t i = 1; i < 3; i++)
        world_link(c.w, (far + i) % 3, far)->latency_ns = 40 * MILLISECOND;
    client_says(k, "CONFIG SET notify-keyspace-events KA", "+OK\r\n");
    client_says(other, get, got);
    client_says(k, "MULTI\r\nCONFIG SET notify-keyspace-events E\r\nEXEC",
                "+OK\r\n" QUEUED "*1\r\n-ERR a cluster-wide setting cannot");
    client_says(other, "CONFIG SET notify-keyspace-events Q", "-ERR CONFIG SET failed");
    for (uint32_t i = 0; i < 3; i++) cluster_kill(&c, i);
    for (uint32_t i = 0; i < 3; i++) cluster_start(&c, i);
    cluster_settle(&c);
    client_says(client_open(&c, far), get, got);
    cluster_deinit(&c);
}

/* Numbers must rise. Returns the last one. */
static long heard_up_to(struct client *s, long last)
{
    struct buf storage = {0};
    while (s->conn && s->got.size) {
        struct bytes m = client_reply(s, &storage);
        long n = atol((const char *)m.data + m.size - 8);
        assert_true(n > last);
        last = n;
    }
    buf_deinit(&storage);
    return last;
}

TEST(whatever_dies_or_is_cut_nothing_comes_twice_or_late_and_afterwards_all_comes)
{
    struct cluster c;
    struct prng random;
    prng_init(&random, 7);
    cluster_init(&c, 5, 4, 3);
    struct client *k = client_open(&c, 0), *s = subscriber(&c, 1);
    long sent = 100000, heard = 0;
    for (int round = 0; round < 60; round++) {
        uint32_t a = (uint32_t)prng_below(&random, 5),
                 b = (a + 1 + (uint32_t)prng_below(&random, 4)) % 5;
        bool kills = a > 1 && round % 2;
        for (int i = 0; i < 30 && k->conn; i++) {
            client_say(k,
                       i % 3   ? "PUBLISH c %ld"
                       : i % 2 ? TELL " 1 a %ld"
                               : TELL " 2 a b %ld",
                       ++sent);
            if (i == 10) kills ? cluster_kill(&c, a) : world_block(c.w, a, b, true);
            cluster_run(&c, prng_below(&random, 3));
        }
        cluster_run(&c, prng_below(&random, 4000));
        kills ? cluster_start(&c, a) : world_block(c.w, a, b, false);
        cluster_run(&c, 12000);
        if (!k->conn) k = client_open(&c, 0);
        client_say(k, "PUBLISH c %ld", ++sent);
        cluster_run(&c, 100);
        heard = heard_up_to(s, heard);
        assert_int_equal(heard, sent);
    }
    cluster_deinit(&c);
}

/* Its pattern takes 18 million steps to match against a channel of 60,000 zeros. */
static struct client *slow_subscriber(struct cluster *c, uint32_t node)
{
    struct buf reply = {0};
    struct client *k = client_open(c, node);
    client_say(k, "PSUBSCRIBE *%0300dx", 0);
    (void)client_reply(k, &reply);
    buf_deinit(&reply);
    return k;
}

TEST(a_long_match_loses_no_message_and_keeps_their_order)
{
    struct cluster c;
    struct buf reply = {0};
    cluster_init(&c, 3, 1, 3);
    struct client *slow = slow_subscriber(&c, 1), *k = client_open(&c, 0);
    client_says(slow, "SUBSCRIBE c", "*3\r\n$9\r\nsubscribe\r\n$1\r\nc\r\n:2\r\n");
    client_say(k, "PUBLISH %060000dx m", 0);
    client_says(k, "PUBLISH c a", ":1\r\n:1\r\n");
    assert_true(
        bytes_glob(BYTES("*pmessage*0x\r\n$1\r\nm\r\n"), client_reply(slow, &reply), false));
    client_expect(slow, MESSAGE("a"));
    buf_deinit(&reply);
    cluster_deinit(&c);
}

TEST_MAIN
