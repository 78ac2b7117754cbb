/* Clients that cache. Keys a, b, c, d are of four groups. */
#include "cluster.h"

#define OK         "+OK\r\n"
#define STALE(key) ">2\r\n$10\r\ninvalidate\r\n*1\r\n$1\r\n" key "\r\n"
#define FLUSH      ">2\r\n$10\r\ninvalidate\r\n_\r\n"

static void does(struct client *k, const char *line)
{
    struct buf reply = {0};
    client_say(k, "%s", line);
    assert_non_null(strchr("+:$*%_", client_reply(k, &reply).data[0]));
    buf_deinit(&reply);
}

static struct client *tracker(struct cluster *c, uint32_t node, const char *how)
{
    struct client *k = client_open(c, node);
    does(k, "HELLO 3");
    client_say(k, "CLIENT TRACKING ON %s", how);
    client_expect(k, OK);
    return k;
}

/* Returns the node that leads a's group. */
static uint32_t begin(struct cluster *c)
{
    cluster_init(c, 3, 4, 3);
    cluster_run(c, 10000);
    return cluster_leader(c, 3);
}

TEST(who_caches_is_told_before_the_writer_is_answered)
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
        does(k, "EXISTS a");
        does(writer, writes[i]);
        cluster_run(&c, 1);
        EXPECT_BYTES(buf_bytes(&k->got), STALE("a"));
        buf_clear(&k->got);
    }
    does(writer, "SET a 1 PX 1000"); /* it was told once */
    client_says(k, "GET a", "$1\r\n1\r\n" STALE("a"));
    does(writer, "FLUSHALL");
    client_expect(k, FLUSH);
    cluster_deinit(&c);
}

TEST(it_is_told_behind_the_reply_that_is_stale)
{
    struct cluster c;
    uint32_t leader = begin(&c), slow = cluster_leader(&c, 1);
    assert_int_not_equal(leader, slow);
    struct client *k = tracker(&c, leader, ""), *writer = client_open(&c, leader);
    world_link(c.w, slow, leader)->latency_ns = 50 * MILLISECOND;
    client_say(k, "GET c\r\nGET a");
    cluster_run(&c, 5);
    does(writer, "SET a 1");
    client_expect(k, "_\r\n_\r\n" STALE("a"));
    cluster_deinit(&c);
}

TEST(what_a_script_reads_is_tracked_though_it_is_written_before_the_reply)
{
    struct cluster c;
    uint32_t leader = begin(&c), slow = cluster_leader(&c, 1);
    struct client *k = tracker(&c, leader, ""), *writer = client_open(&c, leader);
    does(k, "EVAL_RO \"return redis.call('get', 'a')\" 1 b");
    does(writer, "SET a 1");
    client_expect(k, STALE("a"));
    for (uint32_t i = 0; i < 3; i++) world_disk(c.w, i)->write_ns = 50 * MILLISECOND;
    client_say(k, "EVAL \"redis.call('incr', '{c}') return redis.call('get', 'c')\" 1 {c}");
    cluster_run(&c, 5);
    does(client_open(&c, slow), "SET c 1");
    client_expect(k, "_\r\n" STALE("c"));
    cluster_deinit(&c);
}

TEST(who_is_cut_off_forgets_all_and_holds_no_writer_up)
{
    struct cluster c;
    uint32_t leader = begin(&c), far = (leader + 1) % 3;
    struct client *k = tracker(&c, far, ""), *writer = client_open(&c, leader);
    does(k, "GET a");
    world_block(c.w, leader, far, true), world_block(c.w, far, leader, true);
    uint64_t began = world_now(c.w);
    does(writer, "SET a 1");
    client_expect(k, FLUSH);
    assert_true(world_now(c.w) - began < 400 * MILLISECOND);
    client_expect(k, FLUSH);
    world_block(c.w, leader, far, false), world_block(c.w, far, leader, false);
    cluster_kill(&c, leader), cluster_start(&c, leader);
    cluster_run(&c, 30000);
    buf_clear(&k->got);
    does(k, "GET a");
    cluster_run(&c, 3000);
    does(client_open(&c, leader), "SET a 2");
    client_expect(k, STALE("a"));
    cluster_deinit(&c);
}

TEST(modes_and_rights_say_what_is_told)
{
    struct cluster c;
    (void)begin(&c);
    struct client *in = tracker(&c, 0, "OPTIN"),
                  *all = tracker(&c, 1, "BCAST PREFIX a PREFIX b NOLOOP"),
                  *ann = client_open(&c, 2);
    does(in, "ACL SETUSER ann on nopass +@all ~b"), does(ann, "HELLO 3 AUTH ann x");
    does(ann, "CLIENT TRACKING ON BCAST");
    client_says(in, "CLIENT CACHING YES\r\nMULTI\r\nGET b\r\nEXEC\r\nGET a",
                OK OK QUEUED "*1\r\n_\r\n_\r\n");
    does(all, "SET a 1"), does(in, "SET c 1"), does(in, "SET b 1");
    client_expect(in, STALE("b")), client_expect(all, STALE("b")), client_expect(ann, STALE("b"));
    does(in, "CONFIG SET tracking-table-max-keys 1"), does(in, "CLIENT CACHING YES"),
        does(in, "MGET a b");
    client_expect(in, STALE("a"));
    cluster_deinit(&c);
}

TEST_MAIN
