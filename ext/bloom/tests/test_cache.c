/* The cache of pages must follow every way in which a filter changes, on simulated clusters. */
#include "node/cluster.h"

#define ABSENT  ":0\r\n"
#define PRESENT ":1\r\n"

static bool uses_cache(struct client *k)
{
    SCOPED_BUF storage = {0};
    client_sendf(k, "INFO memory");
    struct bytes info = client_reply(k, &storage);
    assert_true(memmem(info.data, info.size, "bloom_cache_bytes:", 18));
    return !memmem(info.data, info.size, "bloom_cache_bytes:0", 19);
}

/* Returns a client of the filter's leader, which has cached the filter's only page. */
static struct client *start(struct cluster *c)
{
    cluster_init(c, 3, 1, 3);
    struct client *k = client_open(c, cluster_leader(c, 0));
    client_check(k, "BF.ADD f a", PRESENT);
    assert_false(uses_cache(k));
    client_check(k, "BF.EXISTS f b", ABSENT);
    assert_true(uses_cache(k));
    return k;
}

TEST(a_check_sees_each_kind_of_change)
{
    struct cluster c;
    struct client *k = start(&c);
    client_check(k, "BF.ADD f b", PRESENT);
    client_check(k, "BF.EXISTS f b", PRESENT);

    client_check(k, "BEGIN", "+OK\r\n"); /* it runs at a coordinator, which has no cache */
    client_check(k, "BF.ADD f c", PRESENT);
    client_check(k, "COMMIT", "+OK\r\n");
    client_check(k, "BF.EXISTS f c", PRESENT);

    client_check(k,
                 "EVAL \"return redis.call('bf.loadchunk', KEYS[1], 145, ('\\\\0'):rep(144))\" 1 f",
                 "+OK\r\n");
    client_check(k, "BF.EXISTS f c", ABSENT);

    client_check(k, "BF.ADD g d", PRESENT);
    client_check(k, "RENAME g f", "+OK\r\n");
    client_check(k, "BF.EXISTS f d", PRESENT);
    cluster_deinit(&c);
}

TEST(an_add_that_a_new_leader_discards_leaves_no_bits_in_the_cache)
{
    struct cluster c;
    struct client *k = start(&c);
    uint32_t old = cluster_leader(&c, 0);
    cluster_isolate(&c, old, true);
    client_sendf(k, "BF.ADD f lost");
    cluster_run(&c, 1);
    client_close(k);
    cluster_run(&c, 30000);
    client_check(client_open(&c, (old + 1) % 3), "BF.ADD f kept", PRESENT);
    cluster_isolate(&c, old, false);
    cluster_run(&c, 1000);

    k = client_open(&c, old);
    client_sendf(k, "SYNOD GROUP TRANSFER 0 %u", old + 1);
    client_expect(k, "+OK\r\n");
    cluster_run(&c, 2000);
    assert_true(cluster_leader(&c, 0) == old && uses_cache(k));
    client_check(k, "BF.MEXISTS f lost kept", "*2\r\n" ABSENT PRESENT);
    cluster_deinit(&c);
}

TEST(an_unused_cache_is_freed, CI)
{
    struct cluster c;
    struct client *k = start(&c);
    cluster_run(&c, 121000);
    assert_false(uses_cache(k));
    client_check(k, "BF.EXISTS f a", PRESENT);
    cluster_deinit(&c);
}
