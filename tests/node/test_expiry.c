/* Active expiry with a cold cache (node/replica/expire.c), and early flushes of deletions
 * (node/groups/shadow.c). All times are simulated. */
#include "cluster.h"

#define OK           "+OK\r\n"
#define MEMORY_BYTES (256u << 10)
#define TTL_MS       20000

static long number_of(struct client *k, const char *line)
{
    struct buf reply = {0};
    client_sendf(k, "%s", line);
    struct bytes r = client_reply(k, &reply);
    assert_int_equal(r.data[0], ':');
    long number = strtol((const char *)r.data + 1, NULL, 10);
    buf_deinit(&reply);
    return number;
}

static long info_of(struct client *k, const char *name)
{
    struct buf reply = {0};
    client_sendf(k, "INFO everything");
    struct bytes r = client_reply(k, &reply);
    const char *at = memmem(r.data, r.size, name, strlen(name));
    assert_non_null(at);
    long number = strtol(at + strlen(name), NULL, 10);
    buf_deinit(&reply);
    return number;
}

/* Sends the line `count` times, with a counter in place of the '#', and checks for errors. */
static void send_each(struct client *k, const char *line, int count)
{
    struct buf reply = {0};
    const char *mark = strchr(line, '#');
    for (int from = 0; from < count; from += 100) {
        int to = from + 100 < count ? from + 100 : count;
        for (int i = from; i < to; i++)
            client_sendf(k, "%.*s%d%s", (int)(mark - line), line, i, mark + 1);
        for (int i = from; i < to; i++) assert_int_not_equal(client_reply(k, &reply).data[0], '-');
    }
    buf_deinit(&reply);
}

static struct client *restart(struct cluster *c, size_t memory_bytes, uint32_t miss_ppm)
{
    cluster_kill(c, 0);
    c->member[0].config.memtable_bytes = memory_bytes;
    cluster_start(c, 0);
    engine_mem_set_miss(c->member[0].engine, miss_ppm, 1);
    cluster_settle(c);
    return client_open(c, 0);
}

/* Flushes everything, and restarts with a cache that misses `miss_ppm` reads per million. */
static struct client *make_cold(struct cluster *c, uint32_t miss_ppm)
{
    (void)restart(c, 1, 0);
    cluster_run(c, 1000);
    return restart(c, MEMORY_BYTES, miss_ppm);
}

static struct client *one_group(struct cluster *c)
{
    cluster_init(c, 1, 1, 1);
    return client_open(c, 0);
}

/* Returns the wall-clock time TTL_MS from now, in ms. */
static long due_time(struct client *k)
{
    client_check(k, "SET clock 1", OK);
    client_sendf(k, "PEXPIRE clock %d", TTL_MS);
    client_expect(k, ":1\r\n");
    return number_of(k, "PEXPIRETIME clock");
}

/* Runs until the due time, and then for as long as `items` may take at 5,000 a second. */
static void run_past_due(struct cluster *c, struct client *k, int items)
{
    long left_ms = number_of(k, "PTTL clock");
    assert_true(left_ms > 0);
    cluster_run(c, (uint64_t)(left_ms + items / 5));
}

TEST(cold_keys_expire_at_5000_a_second_with_few_prefetches)
{
    struct cluster c;
    struct client *k = one_group(&c);
    char line[100];
    snprintf(line, sizeof line, "SET k# v PXAT %ld", due_time(k));
    send_each(k, line, 6000);
    k = make_cold(&c, 1000000);
    run_past_due(&c, k, 6000);
    assert_int_equal(number_of(k, "DBSIZE"), 0);
    assert_int_equal(info_of(k, "expired_keys:"), 6001);
    assert_in_range(info_of(k, "expiry_prefetches:"), 1, 200);
    cluster_deinit(&c);
}

TEST(a_new_leader_reads_no_slot_before_its_keys_are_due)
{
    struct cluster c;
    struct client *k = one_group(&c);
    send_each(k, "SET lasting# v", 2000);
    send_each(k, "SET flushed# v EX 20", 2000);
    k = make_cold(&c, 0);
    send_each(k, "SET logged# v EX 20", 20);
    k = restart(&c, MEMORY_BYTES, 1000000);
    cluster_run(&c, 3000);
    assert_in_range(info_of(k, "expiry_prefetches:"), 0, 1);
    assert_int_equal(number_of(k, "DBSIZE"), 4020);
    cluster_run(&c, 20000);
    assert_int_equal(number_of(k, "DBSIZE"), 2000);
    cluster_deinit(&c);
}

static const struct engine_ops *real_ops;
static unsigned seeks;

static enum engine_result count_seek(struct engine *e, const struct engine_snapshot *at,
                                     struct bytes lo, struct bytes hi, bool reverse, bool block,
                                     struct engine_iter **out)
{
    seeks++;
    return real_ops->iter_new(e, at, lo, hi, reverse, block, out);
}

TEST(a_new_leader_with_a_warm_cache_does_not_seek_every_slot)
{
    struct cluster c;
    struct client *k = one_group(&c);
    send_each(k, "SET key# v EX 20", 100);
    (void)make_cold(&c, 0);
    cluster_kill(&c, 0);
    cluster_start(&c, 0);
    struct engine_ops counting = *(real_ops = c.member[0].engine->ops);
    counting.iter_new = count_seek;
    c.member[0].engine->ops = &counting;
    cluster_settle(&c);
    cluster_run(&c, 25000);
    assert_int_equal(number_of(client_open(&c, 0), "DBSIZE"), 0);
    assert_in_range(seeks, 100, 1000);
    cluster_deinit(&c);
}

TEST(cold_fields_of_one_hash_expire_at_5000_a_second)
{
    struct cluster c;
    struct client *k = one_group(&c);
    char line[700];
    snprintf(line, sizeof line, "HSETEX h PXAT %ld FIELDS 1 f# %0500d", due_time(k), 0);
    send_each(k, line, 3000);
    k = make_cold(&c, 1000000);
    long before = info_of(k, "expiry_prefetches:");
    run_past_due(&c, k, 3000);
    assert_int_equal(number_of(k, "DBSIZE"), 0);
    assert_in_range(info_of(k, "expiry_prefetches:") - before, 1, 100);
    cluster_deinit(&c);
}

TEST(cold_fields_of_many_hashes_expire_at_5000_a_second)
{
    struct cluster c;
    struct client *k = one_group(&c);
    char line[1200];
    snprintf(line, sizeof line, "HSETEX h# PXAT %ld FIELDS 2 a %0500d b %0500d", due_time(k), 0, 0);
    send_each(k, line, 1500);
    k = make_cold(&c, 1000000);
    run_past_due(&c, k, 3000);
    assert_int_equal(number_of(k, "DBSIZE"), 0);
    cluster_deinit(&c);
}

TEST(an_evaluation_that_missed_the_cache_counts_no_expired_keys)
{
    struct cluster c;
    struct client *k = one_group(&c);
    char line[100];
    snprintf(line, sizeof line, "SET {one}# v PXAT %ld", due_time(k));
    send_each(k, line, 2000);
    k = make_cold(&c, 20000);
    run_past_due(&c, k, 5000);
    assert_int_equal(number_of(k, "DBSIZE"), 0);
    assert_int_equal(info_of(k, "expired_keys:"), 2001);
    cluster_deinit(&c);
}

TEST(a_key_that_a_transaction_finds_expired_is_counted_once)
{
    struct cluster c;
    cluster_init(&c, 1, 4, 1);
    struct client *k = client_open(&c, 0);
    for (int i = 0; i < 5; i++) { /* the sweep pauses between passes, so MGET mostly comes first */
        client_check(k, "PSETEX a 5 1", OK);
        client_check(k, "PSETEX b 5 1", OK);
        cluster_run(&c, 6);
        client_check(k, "MGET a b", "*2\r\n$-1\r\n$-1\r\n");
    }
    cluster_run(&c, 1000);
    assert_int_equal(info_of(k, "expired_keys:"), 10);
    cluster_deinit(&c);
}

/* ---- disk space ---- */

static uint64_t engine_bytes(struct cluster *c)
{
    return c->member[0].engine->ops->disk_bytes(c->member[0].engine);
}

/* Checks that `removals` commands make the engine shrink, although they hardly fill the
 * memtable. */
static void expect_space_back(const char *write, const char *removal, int removals)
{
    struct cluster c;
    char line[1900];
    cluster_init(&c, 1, 4, 1);
    snprintf(line, sizeof line, "%s %01800d", write, 0);
    send_each(client_open(&c, 0), line, 500);
    struct client *k = make_cold(&c, 0);
    uint64_t full = engine_bytes(&c);
    assert_true(full > 800000);
    send_each(k, removal, removals);
    (void)restart(&c, MEMORY_BYTES, 0); /* the deletions are only in the WAL */
    cluster_run(&c, 20000);
    assert_in_range(engine_bytes(&c), 0, full / 10);
    cluster_deinit(&c);
}

TEST(deletions_reach_the_engine_of_a_quiet_node)
{
    expect_space_back("SET k#", "DEL k#", 500);
    expect_space_back("SET k#", "PEXPIRE k# 500", 500);
    expect_space_back("SET k#", "SET k# short", 500);
    expect_space_back("HSET big0 f#", "UNLINK big#", 1);
    expect_space_back("XADD big0 * f#", "XTRIM big# MAXLEN 1", 1);
}

TEST(a_flushall_reaches_the_engine_but_a_trickle_of_writes_causes_no_flush)
{
    struct cluster c;
    char line[1900];
    struct client *k = one_group(&c);
    snprintf(line, sizeof line, "SET k# %01800d", 0);
    send_each(k, line, 500);
    k = make_cold(&c, 0);
    uint64_t full = engine_bytes(&c);
    for (int i = 0; i < 5; i++) {
        send_each(k, line, 5);
        send_each(k, "INCR counter#", 5);
        cluster_run(&c, 6000);
    }
    assert_int_equal(info_of(k, "engine_ingests:"), 0);
    client_check(k, "FLUSHALL", OK);
    cluster_run(&c, 20000);
    assert_in_range(engine_bytes(&c), 0, full / 10);
    cluster_deinit(&c);
}

TEST(the_wal_of_a_quiet_node_shrinks_although_it_is_within_its_quota)
{
    struct cluster c;
    char line[1900];
    cluster_init(&c, 1, 4, 1);
    struct client *k = restart(&c, MEMORY_BYTES, 0);
    client_check(k, "SET b 1", OK); /* this entry keeps the first segment */
    snprintf(line, sizeof line, "SET {a}# %01800d", 0);
    send_each(k, line, 4000);
    assert_true(info_of(k, "wal_segments:") >= 7);
    cluster_run(&c, 20000);
    assert_in_range(info_of(k, "wal_segments:"), 1, 2);
    cluster_deinit(&c);
}
