/* Publish and subscribe, on a cluster. */
#include "cluster.h"
#include "base/array.h"
#include "base/prng.h"
#include "node/core/core.h"
#include "redis/command/message.h"

#include <stdlib.h>

#define MESSAGE(letter) "*3\r\n$7\r\nmessage\r\n$1\r\nc\r\n$1\r\n" letter "\r\n"
#define SUBSCRIBED      "*3\r\n$9\r\nsubscribe\r\n$1\r\nc\r\n:1\r\n"
#define INCR_AND_PUBLISH                                                                           \
    "EVAL \"redis.call('incr',KEYS[1]) return redis.call('publish','c',ARGV[1])\""

static struct client *subscriber(struct cluster *c, uint32_t node)
{
    struct client *k = client_open(c, node);
    client_check(k, "SUBSCRIBE c", SUBSCRIBED);
    return k;
}

static void expect_no_more(struct client *k)
{
    cluster_run(k->cluster, 100);
    client_check(k, "PING", "*2\r\n$4\r\npong\r\n$0\r\n\r\n");
}

TEST(a_confirmed_subscriber_receives_messages_published_on_any_node)
{
    struct cluster c;
    cluster_init(&c, 3, 2, 3);
    cluster_run(&c, 2000);
    struct client *k = client_open(&c, 1), *near = client_open(&c, 1);
    world_link(c.w, 0, 1)->latency_ns = 30 * MILLISECOND;
    struct client *far = subscriber(&c, 0);
    client_check(k, "PUBLISH c a\r\nSPUBLISH c b\r\nPUBLISH d b", ":1\r\n:0\r\n:0\r\n");
    client_check(near, "PSUBSCRIBE ?", "*3\r\n$10\r\npsubscribe\r\n$1\r\n?\r\n:1\r\n");
    client_check(k, "PUBLISH c b\r\nPUBSUB NUMSUB c\r\nPUBSUB NUMPAT\r\nPUBSUB CHANNELS",
                 ":2\r\n*2\r\n$1\r\nc\r\n:1\r\n:1\r\n*1\r\n$1\r\nc\r\n");
    client_expect(far, MESSAGE("a") MESSAGE("b"));
    client_check(
        near, "GET a",
        "*4\r\n$8\r\npmessage\r\n$1\r\n?\r\n$1\r\nc\r\n$1\r\nb\r\n-ERR Can't execute 'get'");
    client_close(near);
    client_check(far, "UNSUBSCRIBE\r\nPING",
                 "*3\r\n$11\r\nunsubscribe\r\n$1\r\nc\r\n:0\r\n+PONG\r\n");
    client_check(k, "PUBLISH c c\r\nPUBSUB CHANNELS", ":0\r\n*0\r\n");
    cluster_deinit(&c);
}

/* A client library resubscribes to all its channels in one command after a reconnection. */
TEST(one_command_can_subscribe_to_more_than_ten_thousand_channels)
{
    struct cluster c;
    struct buf request = {0};
    cluster_init(&c, 1, 1, 1);
    struct client *k = client_open(&c, 0);
    buf_printf(&request, "*10002\r\n$9\r\nSUBSCRIBE\r\n");
    for (int i = 0; i <= 10000; i++) buf_printf(&request, "$5\r\n%05d\r\n", i);
    client_send(k, buf_bytes(&request));
    client_expect(k, "*3\r\n$9\r\nsubscribe\r\n$5\r\n00000\r\n:1\r\n");
    client_check(client_open(&c, 0), "PUBLISH 10000 x", ":1\r\n");
    buf_deinit(&request);
    cluster_deinit(&c);
}

/* Subscribes to the channel `number`, which counts as 240,300 bytes. Returns false if rejected. */
static bool subscribe_long(struct client *k, int number)
{
    SCOPED_BUF reply = {0};
    client_sendf(k, "SUBSCRIBE %060000d", number);
    return !bytes_starts_with(client_reply(k, &reply), "-ERR");
}

static int subscribe_until_rejected(struct client *k, int first)
{
    int count = 0;
    while (count < 100 && subscribe_long(k, first + count)) count++;
    return count;
}

static struct client *tenant(struct cluster *c, uint32_t node)
{
    struct client *k = client_open(c, node);
    client_check(k, "AUTH shop pw", "+OK\r\n");
    return k;
}

TEST(the_subscriptions_of_all_connections_of_a_user_fit_in_its_maxbytes)
{
    struct cluster c;
    cluster_init(&c, 1, 1, 1);
    struct client *admin = client_open(&c, 0);
    client_check(admin, "ACL SETUSER shop on >pw &* +@all maxbytes=1000000", "+OK\r\n");
    struct client *first = tenant(&c, 0), *second = tenant(&c, 0);
    assert_int_equal(subscribe_until_rejected(first, 0), 4);
    assert_true(subscribe_long(first, 0)); /* needs no further memory */
    assert_false(subscribe_long(second, 0));
    assert_true(subscribe_long(admin, 9));
    client_close(first);
    cluster_run(&c, 100);
    assert_int_equal(subscribe_until_rejected(second, 10), 4);
    cluster_deinit(&c);
}

TEST(a_user_leaves_others_as_much_memory_for_subscriptions_as_it_takes)
{
    struct cluster c;
    cluster_prepare(&c, 2, 1, 2);
    for (uint32_t i = 0; i < 2; i++) {
        c.member[i].config.budget_bytes = 128u << 20; /* a quarter holds 139 long channels */
        cluster_start(&c, i);
    }
    cluster_settle(&c);
    client_check(client_open(&c, 0), "ACL SETUSER shop on >pw &* +@all", "+OK\r\n");
    cluster_run(&c, 2000);
    struct client *first = tenant(&c, 0), *second = tenant(&c, 1);
    assert_int_equal(subscribe_until_rejected(first, 0), 69);
    assert_int_equal(subscribe_until_rejected(second, 100), 35);
    assert_true(subscribe_long(client_open(&c, 0), 0));
    client_close(first);
    cluster_run(&c, 100);
    assert_int_equal(subscribe_until_rejected(second, 200), 34);
    cluster_deinit(&c);
}

TEST(a_clients_messages_arrive_in_order_and_only_if_their_command_took_effect)
{
    struct cluster c;
    cluster_init(&c, 3, 4, 3);
    struct client *s = subscriber(&c, 2);
    for (uint32_t node = 0; node < 3; node++) {
        struct client *k = client_open(&c, node);
        client_sendf(k, INCR_AND_PUBLISH " 1 a 1\r\nPUBLISH c 2\r\n" INCR_AND_PUBLISH
                                         " 1 b 3\r\n" INCR_AND_PUBLISH " 2 a b 4");
        client_sendf(k, "EVAL \"redis.call('publish','c','x') error('no')\" 1 a");
        client_sendf(k, "WATCH a\r\nINCR a\r\nMULTI\r\nPUBLISH c x\r\nEXEC");
        client_sendf(k, "MULTI\r\nPUBLISH c 5\r\nEXEC\r\nMULTI\r\nINCR a\r\nPUBLISH c 6\r\nEXEC");
        client_sendf(k, "BEGIN\r\nPUBLISH c x\r\nROLLBACK");
        client_sendf(k,
                     "BEGIN\r\nPUBLISH c 7\r\nSAVEPOINT p\r\nPUBLISH c x\r\nROLLBACK TO p\r\nINCR "
                     "b\r\nCOMMIT");
        client_sendf(
            k,
            "EVAL \"redis.call('publish','c',8) redis.call('incr','a') redis.call('incr','b')\" 0");
        for (int twice = 0; twice < 2; twice++)
            client_sendf(k, "IDEMPOTENT t%u " INCR_AND_PUBLISH " 1 a 9", node);
        client_expect(s, MESSAGE("1") MESSAGE("2") MESSAGE("3") MESSAGE("4") MESSAGE("5")
                             MESSAGE("6") MESSAGE("7") MESSAGE("8") MESSAGE("9"));
        expect_no_more(s);
    }
    cluster_deinit(&c);
}

TEST(a_partitioned_leader_publishes_no_message_of_an_unchosen_command)
{
    struct cluster c;
    cluster_init(&c, 3, 1, 3);
    cluster_run(&c, 4000);
    uint32_t leader = cluster_leader(&c, 0);
    struct client *s = subscriber(&c, leader);
    for (uint32_t i = 0; i < 3; i++)
        if (i != leader) world_block(c.w, leader, i, true), world_block(c.w, i, leader, true);
    client_sendf(client_open(&c, leader), INCR_AND_PUBLISH " 1 a x");
    cluster_run(&c, 12000);
    assert_true(!s->conn && !s->got.size);
    s = subscriber(&c, leader);
    client_check(client_open(&c, leader), "PUBLISH c a", ":1\r\n"); /* PUBLISH needs no majority */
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
    client_check(client_open(&c, 2), "PUBLISH c a", ":1\r\n");
    cluster_start(&c, 1);
    client_sendf(client_open(&c, 1), "PUBLISH c b"); /* immediately after the start */
    cluster_join(&c, 3, 2);
    cluster_run(&c, 3000);
    client_check(client_open(&c, 3), "PUBLISH c c", ":1\r\n");
    client_expect(s, MESSAGE("a") MESSAGE("b") MESSAGE("c"));
    cluster_deinit(&c);
}

TEST(a_subscriber_that_never_reads_is_disconnected_without_affecting_others, CI)
{
    static uint8_t large[1 << 20];
    struct cluster c;
    struct buf reply = {0};
    cluster_init(&c, 3, 1, 3);
    struct client *slow = subscriber(&c, 0), *quick = subscriber(&c, 0), *k = client_open(&c, 1);
    client_pause_reads(slow, true);
    for (int i = 0; i < 48; i++) {
        client_sendf(k, "*3\r\n$7\r\nPUBLISH\r\n$1\r\nc\r\n$%zu", sizeof large);
        client_send(k, bytes_of(large, sizeof large));
        client_sendf(k, "\r\nPUBLISH c a"); /* must not overtake the large message */
        assert_true(client_reply(quick, &reply).size > sizeof large);
        client_expect(quick, MESSAGE("a"));
        if (i < 30) client_expect(k, ":2\r\n:2\r\n");
    }
    cluster_run(&c, 100);
    client_check(client_open(&c, 2), "PUBLISH c b", ":1\r\n");
    buf_deinit(&reply);
    cluster_deinit(&c);
}

static struct client *subscriber_of(struct cluster *c, uint32_t node, const char *line)
{
    SCOPED_BUF reply = {0};
    struct client *k = client_open(c, node);
    client_sendf(k, "%s", line);
    assert_int_equal(client_reply(k, &reply).data[0], '*');
    return k;
}

/* Publishes more at one instant than a node queues, as the writes of many groups can. A message to
 * the channel `last` follows, unless that is NULL. */
static void overflow_backlogs(struct cluster *c, const char *last)
{
    static uint8_t large[1 << 20];
    for (uint32_t i = 0; i < 2; i++) (void)subscriber_of(c, i, "PSUBSCRIBE d:*");
    for (uint8_t i = 0; i < 90; i++)
        message_put(&c->member[0].node->pubsub.messages,
                    &(struct message){TOPIC_CHANNEL, bytes_of((uint8_t[]){'d', ':', i}, 3),
                                      bytes_of(large, sizeof large)});
    if (last)
        message_put(&c->member[0].node->pubsub.messages,
                    &(struct message){TOPIC_CHANNEL, bytes_str(last)});
    cluster_run(c, 1000);
}

TEST(a_node_for_which_messages_were_dropped_disconnects_its_subscribers, CI)
{
    struct cluster c;
    cluster_init(&c, 3, 1, 3);
    struct client *local = subscriber(&c, 0), *remote = subscriber(&c, 1);
    struct client *unaffected = subscriber(&c, 2);
    overflow_backlogs(&c, "c");
    assert_null(local->conn);
    assert_null(remote->conn);
    client_expect(unaffected, "*3\r\n$7\r\nmessage\r\n$1\r\nc\r\n$0\r\n\r\n");
    remote = subscriber(&c, 1);
    client_check(client_open(&c, 0), "PUBLISH c a", ":2\r\n");
    client_expect(remote, MESSAGE("a"));
    cluster_deinit(&c);
}

TEST(dropped_messages_disconnect_only_the_subscribers_that_may_have_missed_one, CI)
{
    static const char *const spared[] = {"SUBSCRIBE c", "SUBSCRIBE d", "PSUBSCRIBE de*",
                                         "PSUBSCRIBE d"};
    static const char *const closed[] = {"SUBSCRIBE d:X", "PSUBSCRIBE *", "PSUBSCRIBE d[:]?",
                                         "PSUBSCRIBE \\d:X"};
    struct client *k[2][2][4];
    struct cluster c;
    cluster_init(&c, 2, 1, 1);
    for (uint32_t i = 0; i < 8; i++) {
        k[i / 4][0][i % 4] = subscriber_of(&c, i / 4, spared[i % 4]);
        k[i / 4][1][i % 4] = subscriber_of(&c, i / 4, closed[i % 4]);
    }
    overflow_backlogs(&c, NULL);
    for (uint32_t i = 0; i < 8; i++) {
        assert_non_null(k[i / 4][0][i % 4]->conn);
        assert_null(k[i / 4][1][i % 4]->conn);
    }
    cluster_deinit(&c);
}

#define DELETED "*3\r\n$7\r\nmessage\r\n$18\r\n__keyevent@0__:del\r\n$1\r\na\r\n"

static void expect_messages_before_events(struct client *k, struct client *s)
{
    static const char *const publishes[] = {
        "PUBLISH c 1",
        "MULTI\r\nPUBLISH c 1\r\nEXEC",
        "EVAL \"return redis.call('publish','c',1)\" 0",
        INCR_AND_PUBLISH " 1 b 1",
        INCR_AND_PUBLISH " 2 b d 1",
    };
    static const char *const deletes[] = {
        "DEL a",
        "DEL a e",
        "MULTI\r\nDEL a\r\nEXEC",
        "TRACE DEL a",
        "BEGIN\r\nDEL a\r\nCOMMIT",
        "EVAL \"redis.call('del','a')\" 0",
    };
    for (size_t p = 0; p < COUNT_OF(publishes); p++) {
        for (size_t d = 0; d < COUNT_OF(deletes); d++) {
            client_sendf(k, "SET a 1\r\n%s\r\n%s", publishes[p], deletes[d]);
            SCOPED_BUF first = {0};
            if (!bytes_equal(client_reply(s, &first), BYTES(MESSAGE("1"))))
                fail_msg("the event of %s has overtaken %s", deletes[d], publishes[p]);
            client_expect(s, DELETED);
        }
    }
}

TEST(a_keyspace_event_follows_the_earlier_messages_of_its_connection)
{
    for (int layout = 0; layout < 4; layout++) {
        struct cluster c;
        cluster_init(&c, 3, layout / 2 ? 4 : 1, 3);
        struct client *s = subscriber(&c, 2), *admin = client_open(&c, 0);
        client_sendf(admin, "CONFIG SET notify-keyspace-events Eg ordered-pipelines %s",
                     layout % 2 ? "no" : "yes");
        client_expect(admin, "+OK\r\n");
        client_check(s, "SUBSCRIBE __keyevent@0__:del",
                     "*3\r\n$9\r\nsubscribe\r\n$18\r\n__keyevent@0__:del\r\n:2\r\n");
        for (uint32_t node = 0; node < 3; node++)
            expect_messages_before_events(client_open(&c, node), s);
        cluster_deinit(&c);
    }
}

#define EXPIRED "$22\r\n__keyevent@0__:expired\r\n"

TEST(an_expiry_event_is_published_only_after_the_deletion_is_chosen)
{
    struct cluster c;
    cluster_init(&c, 3, 1, 3);
    uint32_t leader = cluster_leader(&c, 0);
    struct client *k = client_open(&c, leader), *s = client_open(&c, leader);
    client_check(s, "SUBSCRIBE __keyevent@0__:expired",
                 "*3\r\n$9\r\nsubscribe\r\n" EXPIRED ":1\r\n");
    client_check(k, "CONFIG SET notify-keyspace-events Ex\r\nSET a 1 PX 50", "+OK\r\n+OK\r\n");
    client_expect(s, "*3\r\n$7\r\nmessage\r\n" EXPIRED "$1\r\na\r\n");
    client_check(k, "SET b 1 PX 20", "+OK\r\n");
    cluster_kill(&c, (leader + 1) % 3), cluster_kill(&c, (leader + 2) % 3);
    cluster_run(&c, 2000);
    assert_true(!s->conn && !s->got.size);
    cluster_deinit(&c);
}

TEST(the_keyspace_event_setting_is_cluster_wide_and_persistent)
{
    struct cluster c;
    const char *get = "CONFIG GET notify*",
               *got = "*2\r\n$22\r\nnotify-keyspace-events\r\n$2\r\nAK\r\n";
    cluster_init(&c, 3, 1, 3);
    uint32_t far = cluster_other(&c, 0);
    struct client *k = client_open(&c, cluster_leader(&c, 0)), *other = client_open(&c, far);
    for (uint32_t i = 1; i < 3; i++)
        world_link(c.w, (far + i) % 3, far)->latency_ns = 40 * MILLISECOND;
    client_check(k, "CONFIG SET notify-keyspace-events KA", "+OK\r\n");
    client_check(other, get, got);
    client_check(other, "CONFIG SET notify-keyspace-events Q", "-ERR CONFIG SET failed");
    for (uint32_t i = 0; i < 3; i++) cluster_kill(&c, i);
    for (uint32_t i = 0; i < 3; i++) cluster_start(&c, i);
    cluster_settle(&c);
    client_check(client_open(&c, far), get, got);
    cluster_deinit(&c);
}

/* Consumes the received messages and checks that their numbers increase. Returns the last
 * number. */
static long last_received(struct client *s, long last)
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

TEST(faults_never_duplicate_or_reorder_messages_and_delivery_resumes_afterwards, VERIFY)
{
    struct cluster c;
    struct prng random;
    prng_init(&random, 7);
    cluster_init(&c, 5, 4, 3);
    struct client *k = client_open(&c, 0), *s = subscriber(&c, 1);
    long sent = 100000, received = 0;
    for (int round = 0; round < 60; round++) {
        uint32_t a = (uint32_t)prng_below(&random, 5),
                 b = (a + 1 + (uint32_t)prng_below(&random, 4)) % 5;
        bool kills = a > 1 && round % 2;
        for (int i = 0; i < 30 && k->conn; i++) {
            client_sendf(k,
                         i % 3   ? "PUBLISH c %ld"
                         : i % 2 ? INCR_AND_PUBLISH " 1 a %ld"
                                 : INCR_AND_PUBLISH " 2 a b %ld",
                         ++sent);
            if (i == 10) kills ? cluster_kill(&c, a) : world_block(c.w, a, b, true);
            cluster_run(&c, prng_below(&random, 3));
        }
        cluster_run(&c, prng_below(&random, 4000));
        kills ? cluster_start(&c, a) : world_block(c.w, a, b, false);
        cluster_run(&c, 12000);
        if (!k->conn) k = client_open(&c, 0);
        if (!s->conn) s = subscriber(&c, 1);
        client_sendf(k, "PUBLISH c %ld", ++sent);
        cluster_run(&c, 100);
        received = last_received(s, received);
        assert_int_equal(received, sent);
    }
    cluster_deinit(&c);
}

/* Returns a subscriber whose pattern takes 18 million steps to match against a channel of 60,000
 * zeros. */
static struct client *slow_subscriber(struct cluster *c, uint32_t node)
{
    struct buf reply = {0};
    struct client *k = client_open(c, node);
    client_sendf(k, "PSUBSCRIBE *%0300dx", 0);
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
    client_check(slow, "SUBSCRIBE c", "*3\r\n$9\r\nsubscribe\r\n$1\r\nc\r\n:2\r\n");
    client_sendf(k, "PUBLISH %060000dx m", 0);
    client_check(k, "PUBLISH c a", ":1\r\n:1\r\n");
    assert_true(
        bytes_glob(BYTES("*pmessage*0x\r\n$1\r\nm\r\n"), client_reply(slow, &reply), false));
    client_expect(slow, MESSAGE("a"));
    buf_deinit(&reply);
    cluster_deinit(&c);
}

TEST(a_subscriber_whose_patterns_take_too_long_is_disconnected, CI)
{
    struct cluster c;
    SCOPED_BUF reply = {0};
    cluster_init(&c, 2, 1, 1);
    struct client *costly = client_open(&c, 1), *other = subscriber(&c, 1), *k = client_open(&c, 0);
    for (int i = 0; i < 100; i++) {
        client_sendf(costly, "PSUBSCRIBE *%01000dx%d", 0, i);
        assert_true(bytes_starts_with(client_reply(costly, &reply), "*3\r\n$10\r\npsubscribe"));
    }
    client_sendf(k, "PUBLISH %060000d m\r\nPUBLISH c a", 0);
    client_expect(other, MESSAGE("a"));
    assert_null(costly->conn);
    cluster_deinit(&c);
}
