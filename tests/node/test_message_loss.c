/* A subscriber gets every message, or is disconnected (guarantee G21). */
#include "cluster.h"

#define PUBLISH_WITH(keys)                                                                         \
    "EVAL \"redis.call('incr',KEYS[#KEYS]) redis.call('incr',KEYS[1]) "                            \
    "return redis.call('publish','c','x')\" " keys
#define MESSAGE "*3\r\n$7\r\nmessage\r\n$1\r\nc\r\n$1\r\nx\r\n"
#define PONG    "*2\r\n$4\r\npong\r\n$0\r\n\r\n"

struct scene {
    struct cluster c;
    uint32_t leader, far, near; /* the subscribers' node is `far` */
    struct client *affected, *other;
};

static struct client *subscriber(struct cluster *c, uint32_t node, const char *channel)
{
    SCOPED_BUF reply = {};
    struct client *k = client_open(c, node);
    client_sendf(k, "SUBSCRIBE %s", channel);
    (void)client_reply(k, &reply);
    return k;
}

static void start(struct scene *s, uint32_t groups, const char *channel)
{
    cluster_init(&s->c, 3, groups, 3);
    cluster_run(&s->c, 4000);
    s->leader = cluster_leader(&s->c, 0);
    s->far = (s->leader + 1) % 3, s->near = (s->leader + 2) % 3;
    s->affected = subscriber(&s->c, s->far, channel);
    s->other = subscriber(&s->c, s->far, "unrelated");
}

static void expect_only_affected_closed(struct scene *s)
{
    cluster_run(&s->c, 15'000);
    assert_null(s->affected->conn);
    client_check(s->other, "PING", PONG);
    cluster_deinit(&s->c);
}

/* Nothing of the sender reaches `far` in time, not even the announcement. */
TEST(the_death_of_a_sender_disconnects_the_subscribers_of_its_channels_only)
{
    for (int is_txn = 0; is_txn < 2; is_txn++) {
        struct scene s;
        start(&s, is_txn ? 2 : 1, "c");
        while (is_txn && cluster_leader(&s.c, 1) == s.far)
            cluster_resign(&s.c, s.far), cluster_run(&s.c, 200);
        world_block(s.c.w, s.leader, s.far, true);
        client_sendf(client_open(&s.c, s.leader),
                     is_txn ? PUBLISH_WITH("2 a b") : PUBLISH_WITH("1 b"));
        cluster_run(&s.c, 20);
        cluster_kill(&s.c, s.leader);
        assert_int_equal(s.affected->got.size, 0);
        expect_only_affected_closed(&s);
    }
}

TEST(the_death_of_a_leader_disconnects_the_subscribers_of_its_keyspace_events)
{
    struct scene s;
    start(&s, 1, "__keyevent@0__:expired");
    struct client *k = client_open(&s.c, s.near);
    client_check(k, "CONFIG SET notify-keyspace-events Ex\r\nSET k v PX 50", "+OK\r\n+OK\r\n");
    world_block(s.c.w, s.leader, s.far, true);
    cluster_run(&s.c, 200);
    cluster_kill(&s.c, s.leader);
    assert_int_equal(s.affected->got.size, 0);
    expect_only_affected_closed(&s);
}

TEST(a_sender_reports_what_it_has_published_while_it_was_cut_off)
{
    for (uint32_t wait_ms = 0; wait_ms <= 15'000; wait_ms += 15'000) {
        struct scene s;
        start(&s, 1, "c");
        SCOPED_BUF reply = {};
        struct client *k = client_open(&s.c, s.leader);
        cluster_isolate(&s.c, s.leader, true);
        cluster_run(&s.c, wait_ms);
        client_sendf(k, "PUBLISH c x");
        assert_int_equal(client_reply(k, &reply).data[0], ':');
        cluster_run(&s.c, 15'000);
        cluster_isolate(&s.c, s.leader, false);
        expect_only_affected_closed(&s);
    }
}

TEST(a_node_that_was_cut_off_disconnects_its_subscribers_although_the_senders_have_restarted)
{
    struct scene s;
    start(&s, 1, "c");
    cluster_isolate(&s.c, s.far, true);
    cluster_run(&s.c, 15'000);
    assert_null(s.affected->conn);
    struct client *again = subscriber(&s.c, s.far, "c");
    client_check(client_open(&s.c, s.leader), PUBLISH_WITH("1 b"), ":0\r\n");
    cluster_kill(&s.c, s.leader), cluster_kill(&s.c, s.near);
    cluster_start(&s.c, s.leader), cluster_start(&s.c, s.near);
    cluster_isolate(&s.c, s.far, false);
    cluster_run(&s.c, 15'000);
    assert_null(again->conn);
    cluster_deinit(&s.c);
}

enum departure { STOPS, DIES_AFTER_PLAIN_PUBLISH, DIES_LONG_AFTERWARDS };

TEST(a_node_that_owes_no_message_leaves_and_returns_without_disconnecting_anybody)
{
    for (enum departure how = STOPS; how <= DIES_LONG_AFTERWARDS; how++) {
        struct scene s;
        start(&s, 1, "c");
        client_check(client_open(&s.c, s.leader),
                     how == DIES_AFTER_PLAIN_PUBLISH ? "PUBLISH c x" : PUBLISH_WITH("1 b"),
                     ":1\r\n");
        client_expect(s.affected, MESSAGE);
        if (how == DIES_LONG_AFTERWARDS) cluster_run(&s.c, 61'000);
        for (bool done = how != STOPS; !done; cluster_run(&s.c, 10)) {
            world_enter(s.c.w, s.leader);
            done = node_stop(s.c.member[s.leader].node);
            world_leave(s.c.w, s.leader);
        }
        cluster_kill(&s.c, s.leader);
        cluster_run(&s.c, 3000);
        client_check(client_open(&s.c, s.near), PUBLISH_WITH("1 b"), ":1\r\n");
        cluster_start(&s.c, s.leader);
        struct client *early = subscriber(&s.c, s.leader, "c");
        cluster_run(&s.c, 3000);
        client_check(s.affected, "PING", MESSAGE PONG);
        client_check(early, "PING", PONG);
        cluster_deinit(&s.c);
    }
}
