/* Transactions that scan all keys (redis/command/scan_txn.h), or copy more data than fits in a log
 * entry (redis/internal/staged_copy.h). Keys a, b, c and d are in four different groups. */
#include "cluster.h"
#include "node/core/core.h"
#include "internal_requests.h"

#define OK "+OK\r\n"

static void evals(struct client *k, const char *code, int number)
{
    char reply[24];
    snprintf(reply, sizeof reply, ":%d\r\n", number);
    client_sendf(k, "EVAL \"local r = redis.call %s\" 0", code);
    client_expect(k, reply);
}

static char kind_of_reply(struct client *k)
{
    struct buf reply = {0};
    char kind = (char)client_reply(k, &reply).data[0];
    buf_deinit(&reply);
    return kind;
}

TEST(a_keyspace_scan_sees_the_writes_of_its_own_transaction)
{
    struct cluster c;
    cluster_init(&c, 3, 4, 3);
    struct client *k = client_open(&c, 0);
    client_check(k, "MULTI\r\nRANDOMKEY\r\nDBSIZE\r\nEXEC", OK QUEUED QUEUED "*2\r\n$-1\r\n:0\r\n");
    client_check(k, "MSET a 1 b 2 c 3", OK);
    client_check(k, "EVAL \"return redis.call('keys', '[^ac]')\" 1 a", "*1\r\n$1\r\nb\r\n");
    evals(k,
          "r('del', 'a', 'b') r('set', 'c', 4) r('sadd', 'd', 1) return #r('keys', '*') * 10 + "
          "r('dbsize')",
          22);
    client_check(k, "MULTI\r\nSCAN 0 TYPE set\r\nEXEC",
                 OK QUEUED "*1\r\n*2\r\n$1\r\n0\r\n*1\r\n$1\r\nd\r\n");
    evals(k,
          "r('select', 3) r('mset', 'a', 1, 'd', 1) r('flushdb') r('set', 'b', 1, 'ex', 99) return "
          "r('dbsize')",
          1);
    client_check(k, "DBSIZE", ":2\r\n");
    evals(k, "r('flushall') r('set', '7', 1) return tonumber(r('randomkey'))", 7);
    client_check(k, "KEYS *\r\nSELECT 3\r\nDBSIZE", "*1\r\n$1\r\n7\r\n" OK ":0\r\n");
    client_sendf(k, "EVAL_RO \"redis.call('flushall')\" 0");
    assert_int_equal(kind_of_reply(k), '-');
    cluster_deinit(&c);
}

TEST(scan_pages_return_each_key_exactly_once)
{
    struct cluster c;
    cluster_init(&c, 1, 2, 1);
    struct client *k = client_open(&c, 0);
    evals(k, "for i = 1, 5000 do r('set', 'k' .. i, 1) end return #r('keys', 'k*')", 5000);
    evals(k, "return #r('keys', 'k*')", 5000);
    evals(k,
          "local at, n = '0', 0 repeat local p = r('scan', at, 'match', 'k*[^0]') at = p[1] n = n "
          "+ #p[2] "
          "r('del', 'none', unpack(p[2])) until at == '0' return n",
          4500);
    client_check(k, "DBSIZE", ":500\r\n");
    cluster_deinit(&c);
}

/* One key is renamed repeatedly, first within a group and then between groups. A script that finds
 * the key with KEYS can always read it. */
TEST(a_keyspace_scan_is_isolated_from_concurrent_renames)
{
    struct cluster c;
    cluster_init(&c, 3, 4, 3);
    struct client *k = client_open(&c, 0), *mover = client_open(&c, 1);
    client_check(k, "SET b 7", OK);
    for (int i = 0; i < 60; i++) {
        const char *other = i < 30 ? "{b}2" : "a";
        client_sendf(
            k, "EVAL_RO \"return redis.call('mget', 'x', unpack(redis.call('keys', '*')))\" 0");
        for (int moves = 0; moves < 2; moves++) {
            client_sendf(mover, moves ? "RENAME %s b" : "RENAME b %s", other);
            client_expect(mover, OK);
        }
        client_expect(k, "*2\r\n$-1\r\n$1\r\n7\r\n");
        for (uint32_t to = 1; to < 3; to++)
            world_link(c.w, 0, to)->latency_ns = (uint64_t)(i % 30) * 20000;
    }
    cluster_deinit(&c);
}

TEST(a_flush_deletes_no_key_written_later_in_its_pipeline)
{
    struct cluster c;
    cluster_init(&c, 3, 4, 3);
    for (uint32_t node = 0; node < 3; node++) {
        struct client *k = client_open(&c, node);
        client_check(k, "MULTI\r\nFLUSHDB\r\nSET d 1\r\nEXEC\r\nSET a 1\r\nSET b 1",
                     OK QUEUED QUEUED "*2\r\n" OK OK OK OK);
        client_check(k, "DBSIZE", ":3\r\n");
        for (int i = 0; i < 2; i++) {
            client_sendf(k, "EVAL \"redis.call(%s)\" 1 d\r\nSET a 1\r\nSET b 1",
                         i ? "'del', 'a', 'b'" : "'flushdb'");
            (void)kind_of_reply(k); /* the script runs before the SETs or not at all */
            client_expect(k, OK OK);
            client_check(k, "EXISTS a b", ":2\r\n");
        }
    }
    cluster_deinit(&c);
}

TEST(a_keyspace_scan_does_not_make_writers_wait_for_an_idle_client)
{
    struct cluster c;
    cluster_init(&c, 3, 4, 3);
    struct client *idle = client_open(&c, 0), *k = client_open(&c, 1), *writer = client_open(&c, 2);
    client_check(idle, "BEGIN\r\nSET a 1\r\nEVAL \"redis.call('dbsize')\" 0", OK OK);
    assert_int_equal(kind_of_reply(idle), '-');
    client_check(k, "MULTI\r\nDBSIZE\r\nEXEC", OK QUEUED);
    for (int i = 0; i < 30; i++, cluster_run(&c, 50)) {
        uint64_t began = world_now(c.w);
        client_check(writer, "SET b 1", OK);
        assert_true(world_now(c.w) - began < 250 * MILLISECOND);
    }
    client_check(idle, "COMMIT", OK);
    client_expect(k, "*1\r\n:2\r\n");
    cluster_deinit(&c);
}

TEST(a_key_is_not_reported_as_expired_while_a_transaction_persists_it)
{
    struct cluster c;
    cluster_init(&c, 3, 4, 3);
    struct client *k = client_open(&c, 0), *one = client_open(&c, 1), *two = client_open(&c, 2);
    client_check(k, "SET a v PX 400\r\nHSETEX b PX 400 FIELDS 1 f v", OK ":1\r\n");
    client_check(k, "BEGIN\r\nPERSIST a\r\nHPERSIST b FIELDS 1 f", OK ":1\r\n*1\r\n:1\r\n");
    cluster_run(&c, 600);
    client_sendf(one, "GET a"), client_sendf(two, "HGET b f");
    cluster_run(&c, 100);
    client_check(k, "COMMIT", OK);
    client_expect(one, "$1\r\nv\r\n"), client_expect(two, "$1\r\nv\r\n");
    cluster_deinit(&c);
}

static void fill_hash(struct client *k, int from_mb, int to_mb)
{
    for (int mb = from_mb; mb < to_mb; mb++) {
        client_sendf(k,
                     "EVAL \"for i = 1, 1000 do redis.call('hset', KEYS[1], '%d:' .. i, "
                     "('v'):rep(1000)) end\" 1 a",
                     mb);
        client_expect(k, "$-1\r\n");
    }
}

TEST(a_value_larger_than_a_log_entry_is_renamed_and_copied, CI)
{
    struct cluster c;
    cluster_init_large(&c, 1, 4, 1);
    struct client *k = client_open(&c, 0);
    fill_hash(k, 0, 50);
    client_check(k, "HPEXPIRE a 5000 FIELDS 1 0:1", "*1\r\n:1\r\n");
    client_check(k, "MULTI\r\nHSET a new 1\r\nHDEL a 1:1 2:2\r\nRENAME a b\r\nHGET b new\r\nEXEC",
                 OK QUEUED QUEUED QUEUED QUEUED "*4\r\n:1\r\n:2\r\n" OK "$1\r\n1\r\n");
    client_check(k, "BEGIN\r\nCOPY b c\r\nHDEL c new\r\nCOMMIT", OK ":1\r\n:1\r\n" OK);
    client_check(k, "COPY b {b}2\r\nDEL a b", ":1\r\n:1\r\n");
    cluster_run(&c, 6000);
    evals(k, "return #r('hkeys', 'c')", 49997);
    client_check(k, "HLEN {b}2\r\nHSTRLEN {b}2 49:1000", ":49998\r\n:1000\r\n");
    cluster_deinit(&c);
}

static uint64_t rows_of_all(struct cluster *c)
{
    uint64_t rows = 0;
    for (uint32_t g = 1; g < 4; g++) rows += internal_row_count(c->member[0].node, g);
    return rows;
}

TEST(a_large_copy_is_complete_or_cleaned_up_after_any_crash, CI)
{
    struct cluster c;
    struct buf reply = {0};
    cluster_init(&c, 3, 4, 3);
    struct client *k = client_open(&c, 0);
    for (int i = 0; i < 20; i++)
        client_sendf(k,
                     "EVAL \"for i = 1, 40 do redis.call('rpush', 'a', ('v'):rep(4000)) end\" 1 a"),
            client_expect(k, "$-1\r\n");
    cluster_run(&c, 1000);
    uint64_t rows = rows_of_all(&c), copies = 0;
    for (uint32_t i = 0; i < 3; i++) world_disk(c.w, i)->write_ns = 30 * MILLISECOND;
    for (uint32_t i = 0; i < 21; i++) {
        client_sendf(client_open(&c, 0), "COPY a c");
        cluster_run(&c, 20 + i / 3 * 90);
        cluster_kill(&c, i % 3), cluster_start(&c, i % 3);
        cluster_run(&c, 8000);
        k = client_open(&c, 1);
        client_sendf(k, "EXISTS c");
        bool there = client_reply(k, &reply).data[1] == '1';
        assert_true(there || i % 3 == 0); /* the client's node retries unless it crashed */
        assert_int_equal(rows_of_all(&c), there ? 2 * rows : rows);
        client_check(k, "DEL c", there ? ":1\r\n" : ":0\r\n");
        copies += there;
    }
    assert_in_range(copies, 15, 20);
    buf_deinit(&reply);
    cluster_deinit(&c);
}

/* The limits are those on a small node's reads and replies, on writes, and on new large values. */
TEST(a_transaction_beyond_a_limit_of_its_coordinator_changes_nothing, CI)
{
    static const char *const cases[][2] = {
        {"for i = 1, 20 do redis.call('get', 'k' .. i) end", "reads more than 16 MiB"},
        {"local v, t = redis.call('get', 'k1'), {} for i = 1, 9 do t[i] = v end return t", "reply"},
        {"for i = 1, 20 do redis.call('get', '{a}' .. i) end for i = 1, 70 do redis.call('set', "
         "'{a}' .. i, ('x'):rep(1000000)) end",
         "nothing was changed"},
        {"for i = 1, 33000 do redis.call('setrange', 'b', 99999, 'x') redis.call('del', 'b') end",
         "too much data"}};
    struct cluster c;
    SCOPED_BUF reply = {0};
    cluster_init_large(&c, 1, 4, 1);
    struct client *k = client_open(&c, 0);
    for (int i = 1; i <= 20; i++) {
        client_sendf(k, FILL_STRING "k%d 1000000", i);
        client_expect(k, ":1000000\r\n");
    }
    for (int i = 0; i < 4; i++) {
        c.member[0].node->config.budget_bytes = i > 1 ? 0 : NODE_SMALL_BUDGET - 1;
        client_sendf(k, "EVAL \"redis.call('set', 'a', 1) %s\" 2 a b", cases[i][0]);
        struct bytes got = client_reply(k, &reply);
        if (!memmem(got.data, got.size, cases[i][1], strlen(cases[i][1])))
            fail_msg("case %d: %.*s", i, (int)got.size, (const char *)got.data);
        client_check(k, "EXISTS a", ":0\r\n");
    }
    cluster_deinit(&c);
}
