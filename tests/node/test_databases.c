/* Numbered databases are isolated on every path that a command can take. With two groups, key b is
 * in the first and key a in the second. */
#include "cluster.h"

#include "redis/command/scan.h"
#include "redis/internal/page.h"
#include "redis/protocol/reply_parse.h"
#include "shard/key_layout.h"

#include <stdlib.h>

#define OK     "+OK\r\n"
#define NIL    "$-1\r\n"
#define ONE(c) "$1\r\n" c "\r\n"

static struct client *client_in(struct cluster *c, uint32_t node, int db)
{
    struct client *k = client_open(c, node);
    client_sendf(k, "SELECT %d", db);
    client_expect(k, OK);
    return k;
}

/* Sends `line` and checks that the reply contains `text`. */
static void expect_reply_with(struct client *k, const char *line, const char *text)
{
    struct buf storage = {0};
    client_sendf(k, "%s", line);
    struct bytes r = client_reply(k, &storage);
    if (!memmem(r.data, r.size, text, strlen(text)))
        fail_msg("%s: %.*s", line, (int)r.size, r.data);
    buf_deinit(&storage);
}

static void fill(struct client *k, int keys)
{
    for (int i = 0; i < keys; i++) client_sendf(k, "SET key:%d 1", i);
    for (int i = 0; i < keys; i++) client_expect(k, OK);
}

TEST(each_database_has_its_own_keys_on_every_node)
{
    struct cluster c;
    cluster_init(&c, 3, 2, 3);
    client_check(client_in(&c, 0, 0), "MSET a 0 b 0 zero 0", OK);
    client_check(client_in(&c, 1, 15), "MSET a f b f", OK);
    client_check(client_in(&c, 2, 1), "SET a 1", OK);
    cluster_run(&c, 500);
    for (uint32_t node = 0; node < 3; node++) {
        struct client *k = client_in(&c, node, 1);
        client_check(k, "MGET a b", "*2\r\n" ONE("1") NIL);
        client_check(k, "DBSIZE\r\nKEYS *\r\nRANDOMKEY", ":1\r\n*1\r\n" ONE("a") ONE("a"));
        client_check(k, "SCAN 0", "*2\r\n" ONE("0") "*1\r\n" ONE("a"));
        client_check(k, "GET a\r\nSELECT 15\r\nGET a", ONE("1") OK ONE("f"));
        client_check(k, "READONLY\r\nGET a", OK ONE("f"));
        client_check(k, "GET a", ONE("f"));
        expect_reply_with(k, "CLIENT INFO", " db=15 ");
        expect_reply_with(k, "INFO keyspace", "db1:keys=1,expires=0,avg_ttl=0\r\ndb15:keys=2,");
        if (!node) expect_reply_with(k, "JOB RUN COUNT", "count\r\n$1\r\n2\r\n");
        client_check(k, "RESET\r\nGET a", "+RESET\r\n" ONE("0"));
    }
    client_check(client_in(&c, 0, 15), "DELMATCH *\r\nSELECT 0\r\nDBSIZE", ":2\r\n" OK ":3\r\n");
    cluster_deinit(&c);
}

TEST(select_lasts_until_the_end_of_a_script_and_beyond_a_successful_exec)
{
    struct cluster c;
    cluster_init(&c, 3, 2, 3);
    struct client *k = client_in(&c, 0, 1);
    client_check(k,
                 "MULTI\r\nEVAL \"redis.call('select',2) redis.call('mset','a',2,'b',2)\" 0\r\n"
                 "SET a 1\r\nSELECT 2\r\nGET a\r\nEXEC\r\nGET b",
                 OK QUEUED QUEUED QUEUED QUEUED "*4\r\n" NIL OK OK ONE("2") ONE("2"));
    client_check(k, "WATCH b\r\nDEL b\r\nMULTI\r\nSELECT 1\r\nEXEC\r\nGET a",
                 OK ":1\r\n" OK QUEUED "*-1\r\n" ONE("2"));
    client_check(k, "BEGIN\r\nINCR a\r\nSELECT 1\r\nINCR a\r\nMOVE a 3\r\nCOMMIT",
                 OK ":3\r\n" OK ":2\r\n:1\r\n" OK);
    client_check(k, "DBSIZE\r\nMULTI\r\nSELECT 3\r\nINCR a", ":0\r\n" OK QUEUED QUEUED);
    expect_reply_with(k, "TRACE EXEC", OK ":3\r\n");
    client_check(k, "GET a", ONE("3"));
    cluster_deinit(&c);
}

/* Changing one byte of a long string writes no row that identifies its database. */
TEST(watch_notices_writes_in_its_own_database_only)
{
    struct cluster c;
    cluster_init(&c, 3, 2, 3);
    struct client *k[] = {client_in(&c, 0, 0), client_in(&c, 1, 1)}, *w = client_open(&c, 2);
    for (int db = 0; db < 2; db++) client_check(k[db], "SETRANGE a 99999 x", ":100000\r\n");
    for (int i = 0; i < 8; i++) {
        int watched = i & 1, written = i >> 1 & 1;
        client_sendf(w, "SELECT %d\r\nWATCH a\r\nSELECT 5", watched);
        client_expect(w, OK OK OK);
        client_sendf(k[written], "MULTI\r\nSETRANGE a 0 y\r\nSET %s 1\r\nEXEC",
                     i & 4 ? "b" : "{a}");
        client_expect(k[written], OK QUEUED QUEUED "*2\r\n:100000\r\n" OK);
        client_check(w, "MULTI\r\nEXEC", watched == written ? OK "*-1\r\n" : OK "*0\r\n");
    }
    cluster_deinit(&c);
}

TEST(a_blocked_client_gets_only_items_of_its_own_database)
{
    struct cluster c;
    cluster_init(&c, 3, 2, 3);
    struct client *zero = client_in(&c, 0, 0), *one = client_in(&c, 1, 1), *k = client_in(&c, 2, 2);
    cluster_run(&c, 5000); /* a leadership transfer would wake all clients */
    client_sendf(zero, "BLPOP a 0");
    cluster_run(&c, 100);
    client_sendf(one, "BLPOP b a 0.5");
    cluster_run(&c, 100);
    /* MOVE changes the name in two databases, so it would wake both clients of a shared queue. */
    client_check(client_in(&c, 2, 1), "RPUSH a w", ":1\r\n");
    uint64_t pushed_at = world_now(c.w);
    client_expect(one, "*2\r\n" ONE("a") ONE("w"));
    assert_in_range(world_now(c.w) - pushed_at, 0, 20 * MILLISECOND);
    client_sendf(one, "BLPOP b a 0.5");
    cluster_run(&c, 100);
    client_check(k, "RPUSH a x y", ":2\r\n");
    client_check(k, "MOVE a 1", ":1\r\n");
    client_expect(one, "*2\r\n" ONE("a") ONE("x"));
    client_check(one, "COPY a a DB 0", ":1\r\n");
    client_expect(zero, "*2\r\n" ONE("a") ONE("y"));
    cluster_deinit(&c);
}

TEST(keys_and_fields_expire_in_the_database_that_they_were_moved_to)
{
    struct cluster c;
    cluster_init(&c, 1, 2, 0);
    struct client *zero = client_in(&c, 0, 0), *one = client_in(&c, 0, 1);
    client_check(zero, "SET a 1 PX 500\r\nHSET b f 1\r\nHPEXPIRE b 500 FIELDS 1 f",
                 OK ":1\r\n*1\r\n:1\r\n");
    client_check(zero, "MOVE a 1\r\nMOVE b 1\r\nMSET a 0 b 0", ":1\r\n:1\r\n" OK);
    client_check(one, "DBSIZE", ":2\r\n");
    cluster_run(&c, 6000);
    client_check(one, "DBSIZE", ":0\r\n");
    client_check(zero, "DBSIZE", ":2\r\n");
    cluster_deinit(&c);
}

TEST(flushdb_leaves_the_keys_tokens_and_transactions_of_other_databases)
{
    struct cluster c;
    cluster_init(&c, 3, 2, 3);
    struct client *zero = client_in(&c, 0, 0), *one = client_in(&c, 1, 1);
    client_check(one, "IDEMPOTENT t DEL a", ":0\r\n");
    expect_reply_with(zero, "IDEMPOTENT t DEL a", "a different request");
    fill(zero, 1200);
    client_check(zero, "FLUSHDB\r\nDBSIZE", OK ":0\r\n");
    client_check(one, "SET a 1\r\nIDEMPOTENT t DEL a", OK ":0\r\n");
    fill(zero, 10), fill(one, 1200);
    client_check(one, "BEGIN\r\nSET b 1", OK OK);
    client_check(zero, "FLUSHDB\r\nSET a 0", OK OK);
    client_check(one, "COMMIT\r\nFLUSHDB now\r\nDBSIZE", OK "-ERR syntax error\r\n:1202\r\n");
    client_check(one, "FLUSHDB ASYNC\r\nDBSIZE\r\nSET a 1", OK ":0\r\n" OK);
    client_check(zero, "DBSIZE\r\nFLUSHALL", ":1\r\n" OK);
    client_check(one, "DBSIZE\r\nGET a", ":0\r\n" NIL);
    cluster_deinit(&c);
}

TEST(a_resent_command_runs_in_its_original_database)
{
    struct cluster c;
    cluster_init(&c, 3, 1, 3);
    cluster_run(&c, 4000);
    uint32_t leader = cluster_leader(&c, 0);
    struct client *k = client_in(&c, leader, 1);
    for (int blocked = 1; blocked >= 0; blocked--) {
        for (uint32_t i = 0; i < 3; i++)
            if (i != leader)
                world_block(c.w, i, leader, blocked), world_block(c.w, leader, i, blocked);
        if (!blocked) break;
        client_sendf(k, "INCR a\r\nSELECT 2\r\nINCR a");
        cluster_run(&c, 2500);
        client_check(client_open(&c, (leader + 1) % 3), "SET a 7", OK);
    }
    client_expect(k, ":1\r\n" OK ":1\r\n");
    cluster_deinit(&c);
}

TEST(large_values_and_offloaded_reads_use_the_selected_database)
{
    struct cluster c;
    struct buf set = {0};
    cluster_init_large(&c, 1, 1, 0);
    struct client *k = client_in(&c, 0, 3);
    buf_printf(&set, "*3\r\n$3\r\nSET\r\n" ONE("a") "$2000000\r\n%02000000d\r\n", 0);
    client_send(k, buf_bytes(&set));
    client_check(k, "MOVE a 4\r\nSELECT 4\r\nSTRLEN a", OK ":1\r\n" OK ":2000000\r\n");
    fill(k, 8000);
    client_check(k, "KEYS a", "*1\r\n" ONE("a"));
    expect_reply_with(k, "INFO eventloop", "commands_offloaded:1");
    buf_deinit(&set);
    cluster_deinit(&c);
}

TEST(info_lists_a_database_whose_keys_are_all_on_other_nodes)
{
    struct cluster c;
    cluster_init(&c, 4, 2, 3);
    client_check(client_in(&c, 0, 9), "SET a 1", OK);
    cluster_run(&c, 500);
    for (uint32_t node = 0; node < 4; node++)
        expect_reply_with(client_open(&c, node), "INFO keyspace", "\r\ndb9:keys=");
    cluster_deinit(&c);
}

TEST(key_counts_survive_splits_merges_rebuilds_and_restarts)
{
    static const char *const step[][2] = {{"SYNOD GROUP SPLIT 1", ":2\r\n"},
                                          {"SYNOD GROUP MERGE 1", ":2\r\n"},
                                          {"SYNOD REBUILD 1", OK}};
    struct cluster c;
    cluster_init(&c, 3, 2, 3);
    fill(client_in(&c, 0, 0), 30), fill(client_in(&c, 0, 9), 50);
    for (size_t i = 0; i < sizeof step / sizeof *step; i++) {
        client_check(client_open(&c, 0), step[i][0], step[i][1]);
        cluster_run(&c, 5000);
        client_check(client_in(&c, 1, 9), "DBSIZE", ":50\r\n");
        cluster_kill(&c, 0), cluster_start(&c, 0);
        cluster_run(&c, 3000);
        expect_reply_with(client_open(&c, 0), "INFO keyspace",
                          "db0:keys=30,expires=0,avg_ttl=0\r\ndb9:keys=50,");
    }
    client_check(client_in(&c, 0, 9), "DELMATCH *", ":50\r\n");
    cluster_deinit(&c);
}

TEST(info_reports_the_number_of_keys_with_an_expiry)
{
    struct cluster c;
    struct buf reply = {0};
    cluster_init(&c, 3, 4, 3);
    struct client *k = client_open(&c, 0);
    client_check(k, "SELECT 2\r\nMSET a 1 b 1 c 1\r\nSET d 1 EX 100", "+OK\r\n+OK\r\n+OK\r\n");
    for (int i = 0; i < 2; i++) {
        cluster_run(&c, 500);
        client_sendf(k, "INFO keyspace");
        (void)client_reply(k, &reply);
    }
    buf_u8(&reply, 0);
    assert_non_null(strstr((char *)reply.data, "db2:keys=4,expires=1,avg_ttl=99"));
    buf_deinit(&reply);
    cluster_deinit(&c);
}

/* Counts the range reads of node 0. */
static struct {
    struct world *w;
    struct engine_ops ops;
    const struct engine_ops *inner;
    uint32_t on_event_loop, in_pool;
} ranges;

static void count_range(void)
{
    ++*(world_runs_work(ranges.w, 0) ? &ranges.in_pool : &ranges.on_event_loop);
}

static enum engine_result counting_iter_new(struct engine *e, const struct engine_snapshot *at,
                                            struct bytes lo, struct bytes hi, bool reverse,
                                            bool block, struct engine_iter **out)
{
    count_range();
    return ranges.inner->iter_new(e, at, lo, hi, reverse, block, out);
}

static enum engine_result counting_scan_new(struct engine *e, const struct engine_snapshot *at,
                                            struct bytes lo, struct bytes hi,
                                            struct engine_iter **out)
{
    count_range();
    return ranges.inner->scan_new(e, at, lo, hi, out);
}

static void count_ranges(struct cluster *c)
{
    ranges.w = c->w;
    ranges.inner = c->member[0].engine->ops;
    ranges.ops = *ranges.inner;
    ranges.ops.iter_new = counting_iter_new;
    ranges.ops.scan_new = counting_scan_new;
    c->member[0].engine->ops = &ranges.ops;
}

TEST(info_samples_a_small_and_a_large_database_with_few_reads_off_the_event_loop)
{
    enum { KEYS = 8000 };
    struct cluster c;
    struct buf reply = {0};
    cluster_init(&c, 1, 1, 1);
    struct client *k = client_open(&c, 0);
    for (int i = 0; i < KEYS; i++) client_sendf(k, "SET key:%d 1 %s", i, i % 4 ? "" : "EX 1000");
    for (int i = 0; i < KEYS; i++) client_expect(k, OK);
    client_check(k, "SELECT 1\r\nSET queue 1 EX 100", OK OK);
    cluster_run(&c, 12000); /* the expiry sweep and the estimate of garbage read ranges too */

    count_ranges(&c);
    expect_reply_with(k, "INFO", "db1:keys=1,");
    cluster_run(&c, 500);
    client_sendf(k, "INFO keyspace");
    (void)client_reply(k, &reply);

    assert_int_equal(ranges.on_event_loop, 0);
    assert_in_range(ranges.in_pool, 2, 1100);
    buf_u8(&reply, 0);
    assert_non_null(strstr((char *)reply.data, "db1:keys=1,expires=1,avg_ttl=8"));
    const char *large = "db0:keys=8000,expires=", *at = strstr((char *)reply.data, large);
    assert_non_null(at);
    assert_in_range(strtol(at + strlen(large), NULL, 10), KEYS / 5, KEYS * 3 / 10);
    buf_deinit(&reply);
    cluster_deinit(&c);
}

static enum engine_result slow_scan_new(struct engine *e, const struct engine_snapshot *at,
                                        struct bytes lo, struct bytes hi, struct engine_iter **out)
{
    if (world_runs_work(ranges.w, 0)) world_delay_work(ranges.w, 0, SECOND);
    return counting_scan_new(e, at, lo, hi, out);
}

TEST(info_repeats_a_slow_sample_rarely)
{
    struct cluster c;
    cluster_init(&c, 1, 1, 1);
    struct client *k = client_open(&c, 0);
    client_check(k, "SET a 1", OK);
    cluster_run(&c, 12000);
    count_ranges(&c);
    ranges.ops.scan_new = slow_scan_new;
    ranges.in_pool = 0;
    for (int i = 0; i < 10; i++) {
        expect_reply_with(k, "INFO keyspace", "db0:keys=1,");
        cluster_run(&c, 6000);
    }
    assert_int_equal(ranges.in_pool, 2);
    cluster_deinit(&c);
}

static void check_swap_of_every_kind_of_key(uint32_t groups)
{
    struct cluster c;
    cluster_init(&c, 3, groups, 3);
    struct client *zero = client_in(&c, 0, 0), *one = client_in(&c, 1, 1), *k = client_in(&c, 2, 2);
    client_check(zero, "SET a 0\r\nSETRANGE b 99999 x\r\nSET t 0 PX 3000", OK ":100000\r\n" OK);
    client_check(one, "RPUSH a x y\r\nHSETEX h PX 3000 FIELDS 1 f v", ":2\r\n:1\r\n");
    for (int i = 0; i < 300; i++) client_sendf(one, "HSETEX h PX 3000 FIELDS 1 field:%d v", i);
    for (int i = 0; i < 300; i++) client_expect(one, ":1\r\n");
    fill(one, 1100);
    client_check(k, "SET a 2\r\nSWAPDB 0 1\r\nGET a", OK OK ONE("2"));
    client_check(zero, "DBSIZE\r\nLINDEX a 1\r\nHLEN h", ":1102\r\n" ONE("y") ":301\r\n");
    client_check(one, "DBSIZE\r\nGET a\r\nGETRANGE b -1 -1", ":3\r\n" ONE("0") ONE("x"));
    cluster_run(&c, 6000);
    client_check(zero, "DBSIZE", ":1101\r\n"); /* background expiry has found the hash */
    client_check(one, "DBSIZE", ":2\r\n");
    client_check(k, "MULTI\r\nSADD s m\r\nDEL a\r\nSWAPDB 2 1\r\nGET a\r\nSWAPDB 1 3\r\nEXEC",
                 OK QUEUED QUEUED QUEUED QUEUED QUEUED "*5\r\n:1\r\n:1\r\n" OK ONE("0") OK);
    client_check(k, "EVAL \"return redis.call('swapdb',3,2)\" 0", OK);
    client_check(k, "DBSIZE\r\nSMEMBERS s\r\nSWAPDB 2 2", ":1\r\n*1\r\n" ONE("m") OK);
    expect_reply_with(k, "SWAPDB 0 16", "out of range");
    cluster_deinit(&c);
}

TEST(swapdb_exchanges_every_kind_of_key_in_one_group_or_several)
{
    check_swap_of_every_kind_of_key(1);
    check_swap_of_every_kind_of_key(4);
}

TEST(swapdb_moves_the_counts_of_live_bytes)
{
    struct cluster c;
    cluster_init(&c, 3, 2, 3);
    struct client *k = client_open(&c, 0);
    client_check(k, "CONFIG SET maxmemory-db1 50000", OK);
    client_check(k, "SETRANGE a 99999 x\r\nSWAPDB 0 1\r\nSELECT 1", ":100000\r\n" OK OK);
    cluster_run(&c, 3000);
    expect_reply_with(k, "SET b 1", "-OOM");
    client_check(k, "SWAPDB 0 1", OK);
    cluster_run(&c, 3000);
    client_check(k, "SET b 1", OK);
    cluster_deinit(&c);
}

TEST(swapdb_notifies_watchers_blocked_clients_and_caches)
{
    struct cluster c;
    cluster_init(&c, 3, 2, 3);
    struct client *k = client_in(&c, 0, 1), *watcher = client_open(&c, 1),
                  *blocked = client_open(&c, 2), *cache = client_open(&c, 1);
    cluster_run(&c, 5000); /* a leadership transfer would notify them too */
    client_check(k, "RPUSH a x\r\nMSET b 1 c 1", ":1\r\n" OK);
    client_check(watcher, "WATCH b", OK);
    expect_reply_with(cache, "HELLO 3", "proto");
    client_check(cache, "CLIENT TRACKING ON\r\nGET c", OK "_\r\n");
    client_sendf(blocked, "BLPOP a 0");
    cluster_run(&c, 100);
    client_check(k, "SWAPDB 1 0", OK);
    client_expect(blocked, "*2\r\n" ONE("a") ONE("x"));
    client_check(watcher, "MULTI\r\nEXEC", OK "*-1\r\n");
    client_expect(cache, ">2\r\n$10\r\ninvalidate\r\n*1\r\n" ONE("c"));
    cluster_deinit(&c);
}

/* Reads a reply, and returns true if it is `text`. */
static bool next_reply_is(struct client *k, const char *text)
{
    struct buf storage = {0};
    bool same = bytes_equal(client_reply(k, &storage), bytes_str(text));
    buf_deinit(&storage);
    return same;
}

/* Each write creates a key, which a swap that has already listed the keys would miss. */
TEST(concurrent_writes_come_wholly_before_or_after_a_swap)
{
    enum { WRITES = 40 };
    struct cluster c;
    cluster_init(&c, 3, 4, 3);
    struct client *writer = client_open(&c, 0), *k = client_open(&c, 1);
    for (int round = 0; round < 8; round++) {
        client_check(k, "FLUSHALL", OK);
        for (int i = 0; i < WRITES; i++) {
            if (i == 3 * round) client_sendf(k, "SWAPDB 0 1");
            client_sendf(writer, i % 2 ? "SET a:%d 1" : "MSET a:%d 1 other 1", i);
            client_expect(writer, OK);
        }
        client_expect(k, OK);
        int swapped = 0;
        for (int i = 0; i < WRITES; i++) {
            client_sendf(k, "SELECT 1\r\nEXISTS a:%d\r\nSELECT 0\r\nEXISTS a:%d", i, i);
            client_expect(k, OK);
            bool in_one = next_reply_is(k, ":1\r\n");
            client_expect(k, in_one ? OK ":0\r\n" : OK ":1\r\n");
            if (in_one) assert_int_equal(swapped++, i);
        }
        assert_in_range(swapped, 3 * round, WRITES - 1);
    }
    cluster_deinit(&c);
}

TEST(a_swap_is_atomic_if_its_coordinator_dies_at_any_moment)
{
    int outcomes[2] = {0};
    for (int ms = 0; ms < 1000 && outcomes[1] < 3; ms++) {
        struct cluster c;
        cluster_init(&c, 3, 4, 3);
        struct client *k = client_open(&c, 1), *swapper = client_open(&c, 0);
        client_check(k, "MSET a 0 b 0 c 0\r\nRPUSH d x\r\nSELECT 1\r\nMSET a 1 b 1",
                     OK ":1\r\n" OK OK);
        client_sendf(swapper, "SWAPDB 0 1");
        cluster_run(&c, (uint64_t)ms);
        cluster_kill(&c, 0);
        cluster_settle(&c);
        cluster_run(&c, 5000);
        client_sendf(k, "GET a");
        bool swapped = next_reply_is(k, ONE("0"));
        outcomes[swapped]++;
        struct client *four = client_in(&c, 2, swapped), *two = client_in(&c, 2, !swapped);
        client_check(four, "DBSIZE\r\nGET b\r\nLPOP d", ":4\r\n" ONE("0") ONE("x"));
        client_check(two, "DBSIZE\r\nGET b\r\nSET c 1", ":2\r\n" ONE("1") OK);
        cluster_deinit(&c);
    }
    assert_true(outcomes[0] && outcomes[1]);
}

TEST(swapdb_does_not_reveal_keys_that_a_user_may_only_write)
{
    struct cluster c;
    cluster_init(&c, 1, 1, 0);
    struct client *k = client_open(&c, 0);
    client_check(k, "ACL SETUSER u on nopass %W~* +@all \"(+get ~* db=1)\"", OK);
    client_check(k, "AUTH u x", OK);
    expect_reply_with(k, "SWAPDB 0 1", "-NOPERM");
    cluster_deinit(&c);
}

TEST(swapdb_refuses_large_databases_and_changes_nothing, CI)
{
    struct cluster c;
    cluster_init(&c, 1, 2, 0);
    struct client *k = client_open(&c, 0);
    for (int i = 0; i < 300; i++) client_sendf(k, "SET %030000d 1", i);
    for (int i = 0; i < 300; i++) client_expect(k, OK);
    expect_reply_with(k, "SWAPDB 0 1", "let clients SELECT the other database");
    client_check(k, "DBSIZE", ":300\r\n");
    cluster_deinit(&c);
}

/* A source with a key of database 0 in every slot. A seek for database 1 reaches the next slot. */
static enum view_result seek_next_slot(void *seeks, struct bytes lo, struct bytes hi, bool reverse,
                                       view_each *each, void *each_ctx)
{
    SCOPED_BUF row = {0};
    (void)reverse;
    ++*(uint32_t *)seeks;
    if (be16_get(lo.data) + 1 >= be16_get(hi.data)) return VIEW_ABSENT;
    keys_meta(&row, be16_get(lo.data) + 1, 0, BYTES("k"));
    (void)each(each_ctx, buf_bytes(&row), BYTES("\1\0v"));
    return VIEW_FOUND;
}

/* A leader skips empty slots, but not those whose keys have only pending deletions. */
TEST(a_page_ends_although_the_next_key_is_far_away)
{
    struct view v;
    SCOPED_BUF key = {0}, page = {0}, next = {0};
    uint32_t seeks = 0;
    view_init(&v);
    view_begin(&v, &(struct view_source){NULL, seek_next_slot, &seeks}, 0, 0, 1, 0, SLOT_COUNT);
    v.db = 1;
    keys_kind(&key, 0, KEYS_PAGE);
    buf_u8(&key, v.db);
    buf_u64(&key, 0); /* the cursor */
    buf_blob(&key, BYTES("*"));
    assert_true(scan_page_type.build(&v, NULL, buf_bytes(&key), &page));
    assert_in_range(seeks, 2, SLOT_COUNT / 4);
    buf_u64(&next, scan_slot_cursor((uint16_t)seeks));
    assert_non_null(memmem(page.data, page.size, next.data, next.size));
    view_deinit(&v);
}

TEST(swapdb_finds_one_key_among_many_of_another_database)
{
    struct cluster c;
    cluster_init(&c, 1, 1, 0);
    struct client *k = client_open(&c, 0);
    for (int i = 0; i < 30; i++) {
        for (int j = 0; j < 1000; j++) client_sendf(k, "SET key:%d:%d 1", i, j);
        for (int j = 0; j < 1000; j++) client_expect(k, OK);
    }
    client_check(client_in(&c, 0, 1), "SET a 1", OK);
    client_check(k, "SWAPDB 1 2", OK);
    client_check(client_in(&c, 0, 2), "GET a", ONE("1"));
    client_check(client_in(&c, 0, 1), "DBSIZE", ":0\r\n");
    cluster_deinit(&c);
}

/* ---- locks ---- */

/* Like client_check. The reply must come sooner than any timeout of a wait for locks. */
static void check_at_once(struct client *k, const char *line, const char *reply)
{
    uint64_t since = world_now(k->cluster->w);
    client_check(k, line, reply);
    assert_in_range((world_now(k->cluster->w) - since) / MILLISECOND, 0, 150);
}

TEST(an_idle_transaction_delays_nothing_in_other_databases_and_survives_their_flushes)
{
    struct cluster c;
    cluster_init(&c, 3, 2, 3);
    cluster_run(&c, 3000);
    struct client *idle = client_in(&c, 0, 1), *k = client_in(&c, 1, 2);
    client_check(idle, "BEGIN TIMEOUT 60000\r\nMSET a 1 b 1", OK OK);
    check_at_once(k, "SET a 2", OK);
    check_at_once(k, "MSET a 2 b 2", OK);
    check_at_once(k, "BEGIN\r\nINCR b\r\nCOMMIT", OK ":3\r\n" OK);
    check_at_once(k, "EVAL \"return redis.call('dbsize')\" 0", ":2\r\n");
    check_at_once(k, "MOVE a 3", ":1\r\n");
    check_at_once(k, "SWAPDB 2 3", OK);
    check_at_once(k, "FLUSHDB", OK);
    check_at_once(k, "PSETEX a 10 v", OK);
    cluster_run(&c, 500);
    check_at_once(k, "DBSIZE", ":0\r\n"); /* the key has been deleted in the background */
    client_check(idle, "COMMIT\r\nMGET a b", OK "*2\r\n" ONE("1") ONE("1"));
    cluster_deinit(&c);
}

/* An idle transaction has locked a in database 2, so `line` waits there with locks on b's group. */
static void expect_others_to_pass(const char *line)
{
    struct cluster c;
    cluster_init(&c, 3, 2, 3);
    cluster_run(&c, 3000);
    struct client *idle = client_in(&c, 0, 2), *k = client_in(&c, 1, 1);
    client_check(idle, "BEGIN TIMEOUT 60000\r\nSET a 1", OK OK);
    client_sendf(client_in(&c, 2, 2), "%s", line);
    cluster_run(&c, 20);
    check_at_once(k, "MSET a 1 b 1\r\nINCR b\r\nDBSIZE", OK ":2\r\n:2\r\n");
    check_at_once(k, "EVAL \"return redis.call('dbsize')\" 0", ":2\r\n");
    cluster_deinit(&c);
}

TEST(a_waiting_flush_or_scan_delays_nothing_in_other_databases)
{
    expect_others_to_pass("FLUSHDB");
    expect_others_to_pass("EVAL \"return redis.call('dbsize')\" 0");
    expect_others_to_pass("SWAPDB 2 3");
}

/* Sends `line` in database 1 while a transaction writes `key` in database 2. The reply must wait
 * for the commit, and end with `tail`. */
static void expect_to_wait(const char *key, const char *line, int replies, const char *tail)
{
    struct cluster c;
    SCOPED_BUF storage = {0};
    cluster_init(&c, 3, 2, 3);
    struct client *writer = client_in(&c, 0, 2), *k = client_in(&c, 1, 1);
    client_check(k, "MSET a 1 b 1", OK);
    client_sendf(writer, "BEGIN\r\nSET %s 2", key);
    client_expect(writer, OK OK);
    client_sendf(k, "%s", line);
    for (int i = 1; i < replies; i++) (void)client_reply(k, &storage);
    cluster_run(&c, 500);
    assert_int_equal(k->got.size, 0);
    client_check(writer, "COMMIT", OK);
    client_expect(k, tail);
    cluster_deinit(&c);
}

TEST(a_command_waits_for_the_locks_of_every_database_that_it_uses)
{
    expect_to_wait("a", "MOVE a 2", 1, ":0\r\n");
    expect_to_wait("a", "SELECT 2\r\nMOVE a 3\r\nSELECT 3\r\nGET a", 2, ":1\r\n" OK ONE("2"));
    expect_to_wait("a", "COPY b a DB 2", 1, ":0\r\n");
    expect_to_wait("a", "BEGIN\r\nMOVE a 2", 2, ":0\r\n");
    expect_to_wait("a", "EVAL \"return redis.call('move','a',2)\" 1 a", 1, ":0\r\n");
    expect_to_wait("a", "EVAL \"redis.call('select',2) return redis.call('incr','a')\" 1 a", 1,
                   ":3\r\n");
    expect_to_wait("a", "MULTI\r\nINCR a\r\nSELECT 2\r\nINCR a\r\nSELECT 1\r\nEXEC", 6,
                   "*4\r\n:2\r\n" OK ":3\r\n" OK);
    expect_to_wait("a", "MULTI\r\nINCR b\r\nSELECT 2\r\nINCR a\r\nEXEC", 5,
                   "*3\r\n:2\r\n" OK ":3\r\n");
    expect_to_wait("a", "SELECT 2\r\nWATCH a\r\nSELECT 1\r\nMULTI\r\nINCR b\r\nEXEC", 6, "*-1\r\n");
}

TEST(a_name_that_can_refer_to_a_feed_has_one_lock_for_all_databases)
{
    expect_to_wait("__feed__:f", "DEL __feed__:f", 1, ":0\r\n");
}

/* The transaction has read that a is absent, and must not find it present later. */
TEST(a_swap_does_not_add_a_key_under_a_reader_of_either_database)
{
    for (int db = 1; db <= 2; db++) {
        struct cluster c;
        cluster_init(&c, 3, 2, 3);
        struct client *reader = client_in(&c, 0, db), *k = client_in(&c, 1, 3 - db);
        client_check(k, "SET a 1", OK);
        client_check(reader, "BEGIN\r\nGET a", OK NIL);
        client_check(k, "SWAPDB 1 2", OK);
        expect_reply_with(reader, "COMMIT", "TXNABORT");
        cluster_deinit(&c);
    }
}

TEST(a_new_leader_restores_the_locks_of_a_prepared_transaction_in_their_databases)
{
    for (uint64_t us = 0; us < 6000; us += 400) {
        struct cluster c;
        SCOPED_BUF storage = {0};
        cluster_init(&c, 3, 2, 3);
        uint32_t dying = cluster_leader(&c, 1);
        struct client *k = client_in(&c, dying, 1), *other = client_in(&c, (dying + 1) % 3, 2);
        client_check(k, "MULTI\r\nSET b 1\r\nSELECT 2\r\nSET a 1", OK QUEUED QUEUED QUEUED);
        client_sendf(k, "EXEC");
        world_run(c.w, world_now(c.w) + us * 1000, NULL);
        cluster_kill(&c, dying);
        client_sendf(other, "EXISTS a\r\nSELECT 1\r\nEXISTS b");
        int64_t committed = reply_parse(client_reply(other, &storage)).number;
        client_expect(other, OK);
        assert_int_equal(reply_parse(client_reply(other, &storage)).number, committed);
        cluster_deinit(&c);
    }
}

/* The message of the later write arrives first, because the coordinator's link is slow. */
TEST(a_write_in_another_database_does_not_make_the_messages_of_a_transaction_late)
{
    struct cluster c;
    uint32_t coordinator = 0;
    cluster_init(&c, 3, 2, 3);
    cluster_run(&c, 2000);
    client_check(client_open(&c, 0), "SYNOD SET moves-max 0", "+OK\r\n");
    cluster_join(&c, 3, 0);
    cluster_run(&c, 3000);
    while (coordinator == cluster_leader(&c, 0) || coordinator == cluster_leader(&c, 1))
        coordinator++;
    struct client *listener = client_open(&c, 3), *k = client_in(&c, coordinator, 1),
                  *other = client_in(&c, cluster_leader(&c, 0), 2);
    expect_reply_with(listener, "SUBSCRIBE news", "subscribe");
    world_link(c.w, coordinator, 3)->latency_ns = 100 * MILLISECOND;
    client_sendf(k, "EVAL \"redis.call('mset','a',1,'b',1) redis.call('publish','news',1)\" 2 a b");
    cluster_run(&c, 20);
    client_sendf(other, "EVAL \"redis.call('set','b',1) redis.call('publish','news',2)\" 1 b");
    client_expect(listener, "*3\r\n$7\r\nmessage\r\n$4\r\nnews\r\n$1\r\n2\r\n");
    client_expect(listener, "*3\r\n$7\r\nmessage\r\n$4\r\nnews\r\n$1\r\n1\r\n");
    client_expect(k, NIL);
    client_expect(other, NIL);
    cluster_deinit(&c);
}
