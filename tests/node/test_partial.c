/* Commands that work group by group: only UNKNOWN may report a failure after a change (G5). Each
 * group has one replica, so some groups are down while the second node is. */
#include "cluster.h"
#include "node/core/event_log.h"
#include "node/replica/replica.h"

#define OK   "+OK\r\n"
#define KEYS 32

static struct client *begin(struct cluster *c)
{
    cluster_init(c, 2, 16, 1);
    cluster_run(c, 2000);
    assert_int_equal(cluster_leader(c, 0), 0);
    struct client *k = client_open(c, 0);
    for (int i = 0; i < KEYS; i++) client_sendf(k, "SET key%d 1", i), client_expect(k, OK);
    return k;
}

static void stop_second_node(struct cluster *c)
{
    cluster_kill(c, 1);
    cluster_run(c, 1000);
}

static void start_second_node(struct cluster *c)
{
    cluster_start(c, 1);
    cluster_settle(c);
    cluster_run(c, 12000); /* requests to its groups have timed out or arrived */
}

static void expect_error(struct client *k, const char *line, const char *start)
{
    struct buf storage = {0};
    client_sendf(k, "%s", line);
    for (int s = 0; s < 40 && !k->got.size; s++) cluster_run(k->cluster, 1000);
    struct bytes reply = client_reply(k, &storage);
    bool denies = memmem(reply.data, reply.size, "nothing was changed", 19);
    if (!bytes_starts_with(reply, start) || (denies && bytes_starts_with(reply, "-UNKNOWN")))
        fail_msg("%s: %.*s", line, (int)reply.size, reply.data);
    buf_deinit(&storage);
}

TEST(a_command_that_reaches_only_some_groups_replies_unknown)
{
    struct cluster c;
    struct client *k = begin(&c);
    stop_second_node(&c);
    expect_error(k, "SYNOD FOLLOW START", "-UNKNOWN");
    cluster_deinit(&c);
}

TEST(delmatch_deletes_nothing_if_a_group_is_down_and_replies_unknown_if_one_fails_later)
{
    struct cluster c;
    struct client *k = begin(&c);
    stop_second_node(&c);
    expect_error(k, "DELMATCH *", "-CLUSTERDOWN");
    start_second_node(&c);
    client_check(k, "DBSIZE", ":32\r\n");
    uint64_t before = event_log_last_id(c.member[0].node);
    client_sendf(k, "DELMATCH *");
    while (event_log_last_id(c.member[0].node) == before) cluster_run(&c, 1);
    stop_second_node(&c);
    cluster_run(&c, 15000);
    assert_true(bytes_starts_with(buf_bytes(&k->got), "-UNKNOWN"));
    cluster_deinit(&c);
}

TEST(an_incomplete_change_of_a_feed_replies_unknown_and_a_rejected_one_never_happens)
{
    struct cluster c;
    struct client *k = begin(&c);
    stop_second_node(&c);
    expect_error(k, "FEED CREATE f MATCH *", "-UNKNOWN");
    expect_error(k, "FEED DROP f", "-UNKNOWN");
    expect_error(k, "FEED CREATE f MATCH *", "-TRYAGAIN");
    start_second_node(&c);
    client_check(k, "FEED LIST", "*0\r\n");
    cluster_deinit(&c);
}

TEST(a_change_of_a_feed_keeps_its_deadline_if_group_0_fails_meanwhile)
{
    struct cluster c;
    cluster_init(&c, 3, 16, 1);
    cluster_run(&c, 2000);
    assert_int_equal(cluster_leader(&c, 0), 0);
    struct client *k = client_open(&c, 2);
    stop_second_node(&c);
    client_sendf(k, "FEED CREATE f MATCH *");
    cluster_run(&c, 8000);
    assert_int_equal(k->got.size, 0);
    cluster_kill(&c, 0);
    cluster_run(&c, 2600);
    assert_true(bytes_starts_with(buf_bytes(&k->got), "-UNKNOWN"));
    cluster_deinit(&c);
}

/* The later command arrives while the earlier one is incomplete, and decides the final state. */
static void race(const char *setup, const char *earlier, const char *later, const char *feeds)
{
    struct cluster c;
    struct client *k = begin(&c), *other = client_open(&c, 0);
    client_check(k, setup, OK);
    world_link(c.w, 0, 1)->latency_ns = 10 * MILLISECOND;
    client_sendf(k, "%s", earlier);
    cluster_run(&c, 30);
    assert_int_equal(k->got.size, 0);
    client_check(other, later, OK);
    client_expect(k, OK);
    cluster_run(&c, 2000);
    client_check(k, "FEED LIST", feeds);
    cluster_deinit(&c);
}

TEST(concurrent_changes_of_a_feed_each_take_effect_once)
{
    race("FEED DROP f", "FEED CREATE f MATCH *", "FEED DROP f", "*0\r\n");
    race("FEED CREATE f MATCH *", "FEED DROP f", "FEED CREATE f MATCH *", "*1\r\n$1\r\nf\r\n");
}
