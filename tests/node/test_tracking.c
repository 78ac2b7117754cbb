/* Client-side caching (CLIENT TRACKING). Keys a, b, c and d are in four different groups. */
#include "cluster.h"

#define OK              "+OK\r\n"
#define INVALIDATE(key) ">2\r\n$10\r\ninvalidate\r\n*1\r\n$1\r\n" key "\r\n"
#define FLUSH           ">2\r\n$10\r\ninvalidate\r\n_\r\n"

static void expect_success(struct client *k, const char *line)
{
    struct buf reply = {0};
    client_sendf(k, "%s", line);
    assert_non_null(strchr("+:$*%_", client_reply(k, &reply).data[0]));
    buf_deinit(&reply);
}

static struct client *tracker(struct cluster *c, uint32_t node, const char *how)
{
    struct client *k = client_open(c, node);
    expect_success(k, "HELLO 3");
    client_sendf(k, "CLIENT TRACKING ON %s", how);
    client_expect(k, OK);
    return k;
}

/* Starts a cluster and returns the node that leads the group of key a. */
static uint32_t begin(struct cluster *c)
{
    cluster_init(c, 3, 4, 3);
    cluster_run(c, 10000);
    return cluster_leader(c, 3);
}

TEST(a_tracking_client_is_invalidated_before_the_writer_gets_its_reply)
{
    static const char *const writes[] = {
        "SET a 1",
        "MSET a 2 b 2",
        "RENAME b a",
        "IDEMPOTENT t INCR a",
        "SETRANGE a 100000 x",
        "SETRANGE a 5 y",
        "EVAL \"redis.call('setrange', 'a', 5, 'z')\" 1 {a}",
        "EVAL \"redis.call('setrange', 'a', 5, redis.call('incr', 'b'))\" 0",
        "MOVE a 1",
        "RPUSH a 1 2",
        "BLPOP a 0",
        "DELMATCH a"};
    struct cluster c;
    uint32_t leader = begin(&c), far = (leader + 1) % 3;
    struct client *k = tracker(&c, far, ""), *writer = client_open(&c, leader);
    world_link(c.w, leader, far)->latency_ns = 50 * MILLISECOND;
    for (size_t i = 0; i < sizeof writes / sizeof *writes; i++) {
        expect_success(k, "EXISTS a");
        expect_success(writer, writes[i]);
        cluster_run(&c, 1);
        EXPECT_BYTES(buf_bytes(&k->got), INVALIDATE("a"));
        buf_clear(&k->got);
    }
    expect_success(writer, "SET a 1 PX 1000"); /* no push: the key was already invalidated */
    client_check(k, "GET a", "$1\r\n1\r\n" INVALIDATE("a"));
    expect_success(writer, "FLUSHALL");
    client_expect(k, FLUSH);
    cluster_deinit(&c);
}

TEST(a_writer_gets_its_own_invalidation_before_its_reply)
{
    static const char *const writes[][2] = {
        {"SET a 1", INVALIDATE("a") OK},
        {"MSET a 2 b 2", INVALIDATE("a") OK},
        {"MULTI\r\nSET a 3\r\nEXEC", OK QUEUED INVALIDATE("a") "*1\r\n" OK},
        {"BEGIN\r\nSET a 4\r\nCOMMIT", OK OK INVALIDATE("a") OK},
        {"EVAL \"return redis.call('incr', 'a')\" 1 a", INVALIDATE("a") ":5\r\n"}};
    struct cluster c;
    (void)begin(&c);
    for (uint32_t node = 0; node < 3; node++) {
        struct client *k = tracker(&c, node, "");
        for (size_t i = 0; i < sizeof writes / sizeof *writes; i++) {
            expect_success(k, "GET a");
            client_check(k, writes[i][0], writes[i][1]);
        }
        client_check(tracker(&c, node, "BCAST"), "DEL a", INVALIDATE("a") ":1\r\n");
    }
    cluster_deinit(&c);
}

TEST(a_pipeline_gets_each_invalidation_directly_after_the_reads_of_its_key)
{
    struct cluster c;
    cluster_init(&c, 1, 1, 1);
    struct client *k = tracker(&c, 0, "");
    client_check(k, "SET c 1\r\nGET a\r\nSET a 1\r\nGET b", OK "_\r\n" INVALIDATE("a") OK "_\r\n");
    client_check(k, "SET b 1\r\nEXISTS b", INVALIDATE("b") OK ":1\r\n" INVALIDATE("b"));
    client_check(k, "MULTI\r\nGET d\r\nSET d 1\r\nEXEC",
                 OK QUEUED QUEUED "*2\r\n_\r\n" OK INVALIDATE("d"));
    cluster_deinit(&c);
}

TEST(an_invalidation_follows_the_reply_that_it_invalidates)
{
    struct cluster c;
    uint32_t leader = begin(&c), slow = cluster_leader(&c, 1);
    assert_int_not_equal(leader, slow);
    struct client *k = tracker(&c, leader, ""), *writer = client_open(&c, leader);
    world_link(c.w, slow, leader)->latency_ns = 50 * MILLISECOND;
    client_sendf(k, "GET c\r\nGET a");
    cluster_run(&c, 5);
    expect_success(writer, "SET a 1");
    client_expect(k, "_\r\n_\r\n" INVALIDATE("a"));
    cluster_deinit(&c);
}

TEST(a_key_that_a_script_reads_is_tracked_even_if_it_is_written_before_the_reply)
{
    struct cluster c;
    uint32_t leader = begin(&c), slow = cluster_leader(&c, 1);
    struct client *k = tracker(&c, leader, ""), *writer = client_open(&c, leader);
    expect_success(k, "EVAL_RO \"return redis.call('get', 'a')\" 1 b");
    expect_success(writer, "SET a 1");
    client_expect(k, INVALIDATE("a"));
    for (uint32_t i = 0; i < 3; i++) world_disk(c.w, i)->write_ns = 50 * MILLISECOND;
    client_sendf(k, "EVAL \"redis.call('incr', '{c}') return redis.call('get', 'c')\" 1 {c}");
    cluster_run(&c, 5);
    expect_success(client_open(&c, slow), "SET c 1");
    client_expect(k, "_\r\n" INVALIDATE("c"));
    cluster_deinit(&c);
}

TEST(a_partition_flushes_client_caches_and_does_not_block_writers)
{
    struct cluster c;
    uint32_t leader = begin(&c), far = (leader + 1) % 3;
    struct client *k = tracker(&c, far, ""), *writer = client_open(&c, leader);
    expect_success(k, "GET a");
    world_block(c.w, leader, far, true), world_block(c.w, far, leader, true);
    uint64_t began = world_now(c.w);
    expect_success(writer, "SET a 1");
    client_expect(k, FLUSH);
    assert_true(world_now(c.w) - began < 400 * MILLISECOND);
    client_expect(k, FLUSH);
    world_block(c.w, leader, far, false), world_block(c.w, far, leader, false);
    cluster_kill(&c, leader), cluster_start(&c, leader);
    cluster_run(&c, 30000);
    buf_clear(&k->got);
    expect_success(k, "GET a");
    cluster_run(&c, 3000);
    expect_success(client_open(&c, leader), "SET a 2");
    client_expect(k, INVALIDATE("a"));
    cluster_deinit(&c);
}

TEST(client_caches_are_flushed_while_a_node_that_counts_as_dead_may_lead_a_group)
{
    struct cluster c;
    cluster_init(&c, 3, 3, 1);
    client_check(client_open(&c, 0), "SYNOD SET dead-node-timeout-ms 1000", OK);
    struct client *k = tracker(&c, 0, "");
    cluster_run(&c, 3000);
    cluster_isolate(&c, 1, true);
    cluster_run(&c, 10000);
    buf_clear(&k->got);
    client_expect(k, FLUSH);
    cluster_deinit(&c);
}

TEST(tracking_modes_and_acl_rules_select_the_invalidations)
{
    struct cluster c;
    (void)begin(&c);
    struct client *in = tracker(&c, 0, "OPTIN"),
                  *all = tracker(&c, 1, "BCAST PREFIX cc PREFIX b PREFIX d PREFIX a NOLOOP"),
                  *ann = client_open(&c, 2);
    expect_success(in, "ACL SETUSER ann on nopass +@all ~b"),
        expect_success(ann, "HELLO 3 AUTH ann x");
    expect_success(ann, "CLIENT TRACKING ON BCAST");
    client_check(in, "CLIENT CACHING YES\r\nMULTI\r\nGET b\r\nEXEC\r\nGET a",
                 OK OK QUEUED "*1\r\n_\r\n_\r\n");
    expect_success(all, "SET a 1"), expect_success(in, "SET c 1");
    client_check(in, "SET b 1", INVALIDATE("b") OK);
    client_expect(all, INVALIDATE("b")), client_expect(ann, INVALIDATE("b"));
    expect_success(in, "CONFIG SET tracking-table-max-keys 1"),
        expect_success(in, "CLIENT CACHING YES"), expect_success(in, "MGET a b");
    client_expect(in, INVALIDATE("a"));
    cluster_deinit(&c);
}

TEST(the_invalidations_behind_a_blocked_read_are_bounded)
{
    struct cluster c;
    SCOPED_BUF reply = {0};
    cluster_init(&c, 1, 1, 1);
    struct client *k = tracker(&c, 0, "BCAST PREFIX k"), *writer = client_open(&c, 0);
    client_sendf(k, "XREAD BLOCK 0 STREAMS s $");
    cluster_run(&c, 100);
    for (int i = 0; i < 300; i++) {
        client_sendf(writer, "SET k%01000d 1", i), client_expect(writer, OK);
        assert_int_equal(client_reply(k, &reply).data[0], '>');
    }
    expect_success(writer, "XADD s * f v");
    assert_int_equal(client_reply(k, &reply).data[0], '%');
    client_expect(k, FLUSH);
    cluster_deinit(&c);
}
