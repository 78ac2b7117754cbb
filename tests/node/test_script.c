/* Scripts and functions on a cluster of real nodes: with declared and undeclared keys, through any
 * node, alongside transactions, and during leader crashes. */
#include "cluster.h"
#include "node/core/core.h"

#include "base/prng.h"

/* Keys a, b, c and d are in four different groups (see test_txn.c). */
#define READ_ALL "EVAL \"return redis.call('mget', 'a', 'b', 'c', 'd')\" 0"

TEST(a_script_accesses_keys_of_any_group)
{
    struct cluster c;
    cluster_init(&c, 3, 4, 3);
    for (uint32_t n = 0; n < 3; n++) {
        struct client *k = client_open(&c, n);
        client_check(k, "EVAL \"return redis.call('incr', KEYS[1])\" 1 a", ":1\r\n");
        client_check(
            k, "EVAL \"return {redis.call('incr', KEYS[1]), redis.call('incr', KEYS[2])}\" 2 a b",
            "*2\r\n:2\r\n:1\r\n");
        /* One key is declared and one is not, so the leader discovers that the script crosses
         * groups. */
        client_check(k,
                     "EVAL \"redis.call('incr', 'a') redis.call('incr', 'c') return "
                     "redis.call('get', 'd')\" 1 a",
                     "$-1\r\n");
        /* The second time, the node already knows that the script crosses groups. */
        client_check(k,
                     "EVAL \"redis.call('incr', 'a') redis.call('incr', 'c') return "
                     "redis.call('get', 'd')\" 1 a",
                     "$-1\r\n");
        client_check(
            k,
            "EVAL \"for _, key in ipairs({'a', 'b', 'c', 'd'}) do redis.call('incr', key) end\" 0",
            "$-1\r\n");
        client_check(k, READ_ALL, "*4\r\n$1\r\n5\r\n$1\r\n2\r\n$1\r\n3\r\n$1\r\n1\r\n");
        /* The keys depend on values that the script reads. No lock remains on the keys that are
         * only read. */
        client_check(k, "MSET ptr:a b ptr:b c ptr:c d ptr:d end", "+OK\r\n");
        client_check(k,
                     "EVAL \"local at, path = 'a', {} while at ~= 'end' do path[#path + 1] = at at "
                     "= redis.call('get', "
                     "'ptr:' .. at) end return path\" 0",
                     "*4\r\n$1\r\na\r\n$1\r\nb\r\n$1\r\nc\r\n$1\r\nd\r\n");
        client_check(k, "EVAL \"return 7\" 0", ":7\r\n");
        client_check(k, "DEL a b c d ptr:a ptr:b ptr:c ptr:d", ":8\r\n");
    }
    cluster_deinit(&c);
}

/* Returns the number of cross-group commits that the client's node has coordinated. */
static int64_t transactions(struct client *k)
{
    static const char name[] = "transactions_committed:";
    struct buf reply = {0};
    client_sendf(k, "INFO stats");
    struct bytes r = client_reply(k, &reply);
    const uint8_t *at = memmem(r.data, r.size, name, sizeof name - 1);
    assert_non_null(at);
    int64_t n = strtoll((const char *)at + sizeof name - 1, NULL, 10);
    buf_deinit(&reply);
    return n;
}

/* After a script has crossed groups, its next run starts as a transaction, which saves a round
 * trip. After a single-group run, it no longer does. */
TEST(a_node_remembers_whether_a_script_crosses_groups)
{
    struct cluster c;
    cluster_init(&c, 3, 4, 3);
    static const int64_t grows[] = {0, 1, 1, 1, 0, 0};
    static const char other[][8] = {"x{a}", "b", "b", "x{a}", "x{a}", "x{a}"};
    for (uint32_t n = 0; n < 3; n++) {
        struct client *k = client_open(&c, n);
        for (int i = 0; i < 6; i++) {
            int64_t before = transactions(k);
            client_sendf(
                k, "EVAL \"redis.call('set', KEYS[1], 1) redis.call('set', ARGV[1], 1)\" 1 a %s",
                other[i]);
            client_expect(k, "$-1\r\n");
            assert_int_equal(transactions(k) - before, grows[i]);
        }
    }
    cluster_deinit(&c);
}

TEST(a_failed_cross_group_script_changes_nothing)
{
    struct cluster c;
    cluster_init(&c, 3, 4, 3);
    struct client *k = client_open(&c, 0);
    struct buf reply = {0};
    static const char *const failing[] = {"error('no')", "redis.call('hset', 'a', 'f', 'v')",
                                          "return redis.call('nosuch')",
                                          "redis.call('set', 'd', ('x'):rep(1e9))"};
    for (size_t i = 0; i < sizeof failing / sizeof *failing; i++) {
        client_sendf(k,
                     "EVAL \"redis.call('set', 'a', 1) redis.call('set', 'b', 2) redis.call('set', "
                     "KEYS[1], 3) %s\" 1 c",
                     failing[i]);
        struct bytes r = client_reply(k, &reply);
        assert_int_equal(r.data[0], '-');
        client_check(k, "EXISTS a b c d", ":0\r\n");
    }
    buf_deinit(&reply);
    cluster_deinit(&c);
}

TEST(scripts_run_inside_transactions)
{
    struct cluster c;
    cluster_init(&c, 3, 4, 3);
    struct client *k = client_open(&c, 1), *other = client_open(&c, 2);
    for (int cross_group = 0; cross_group < 2; cross_group++) {
        client_check(k, "MULTI", "+OK\r\n");
        client_check(k, "SET a 1", QUEUED);
        client_sendf(k, "EVAL \"return redis.call('incr', '%s')\" 1 a", cross_group ? "b" : "a");
        client_expect(k, QUEUED);
        client_check(k, "EVAL \"redis.call('incr', 'a') error('x')\" 1 a", QUEUED);
        client_check(k, "GET a", QUEUED);
        client_expect(k, "");
        client_sendf(k, "EXEC");
        client_expect(k, cross_group ? "*4\r\n+OK\r\n:1\r\n" : "*4\r\n+OK\r\n:2\r\n");
        client_expect(k, "-ERR user_script:1: x script: ");
        struct buf rest = {0};
        client_await(k, 40 + 22 + 7);
        buf_append(&rest, k->got.data, k->got.size);
        buf_u8(&rest, 0);
        assert_non_null(
            strstr((const char *)rest.data, cross_group ? "$1\r\n1\r\n" : "$1\r\n2\r\n"));
        buf_deinit(&rest);
        buf_clear(&k->got);
        client_check(k, "DEL a b", cross_group ? ":2\r\n" : ":1\r\n");
    }
    client_check(k, "BEGIN", "+OK\r\n");
    client_check(k, "EVAL \"redis.call('set', 'a', 5) return redis.call('incr', 'b')\" 0",
                 ":1\r\n");
    client_check(k,
                 "EVAL \"return {redis.call('get', 'a'), redis.call('get', 'b'), redis.call('get', "
                 "KEYS[1])}\" 1 c",
                 "*3\r\n$1\r\n5\r\n$1\r\n1\r\n$-1\r\n");
    client_check(other, "EXISTS a{d}", ":0\r\n");
    client_check(k, "ROLLBACK", "+OK\r\n");
    client_check(other, "EXISTS a b", ":0\r\n");
    client_check(k, "BEGIN", "+OK\r\n");
    client_check(k, "EVAL \"redis.call('set', 'a', 5) return redis.call('incr', 'b')\" 0",
                 ":1\r\n");
    client_check(k, "COMMIT", "+OK\r\n");
    client_check(other, "MGET a b", "*2\r\n$1\r\n5\r\n$1\r\n1\r\n");
    cluster_deinit(&c);
}

/* Otherwise each evaluation would access a different key, which is not locked. */
TEST(a_re_evaluated_script_draws_the_same_random_numbers)
{
    static const char draw[] = "EVAL \"return redis.call('incr', math.random(1e9))\" 0";
    struct cluster c;
    cluster_init(&c, 3, 4, 3);
    struct client *k = client_open(&c, 0);
    for (int i = 0; i < 2; i++) client_check(k, draw, ":1\r\n");
    client_check(k, "BEGIN", "+OK\r\n");
    for (int i = 0; i < 2; i++) client_check(k, draw, ":1\r\n");
    client_check(k, "COMMIT", "+OK\r\n");
    client_check(k, "DBSIZE", ":4\r\n");
    cluster_deinit(&c);
}

/* WATCH also covers the undeclared keys that a script writes. */
TEST(watch_notices_writes_by_scripts)
{
    struct cluster c;
    cluster_init(&c, 3, 4, 3);
    struct client *k = client_open(&c, 0), *other = client_open(&c, 1);
    static const char *const write[] = {
        "EVAL \"redis.call('set', 'a', 1)\" 1 a{a}", "EVAL \"redis.call('set', 'a', 1)\" 0",
        "EVAL \"redis.call('set', 'a', 1) redis.call('set', 'b{a}', 1)\" 0",
        "EVAL \"redis.call('get', 'a') redis.call('set', 'b{a}', 1)\" 0"};
    client_check(k, "SET a 0", "+OK\r\n");
    for (int i = 0; i < 4; i++) {
        client_check(k, "WATCH a", "+OK\r\n");
        client_check(other, write[i], "$-1\r\n");
        client_check(k, "MULTI", "+OK\r\n");
        client_check(k, "PING", QUEUED);
        client_check(k, "SET z 1", QUEUED);
        client_check(k, "EXEC", i == 3 ? "*2\r\n+PONG\r\n+OK\r\n" : "*-1\r\n");
    }
    cluster_deinit(&c);
}

/* A script waits for a locked key, whether it declared the key or not. */
TEST(scripts_wait_for_locks)
{
    struct cluster c;
    cluster_init(&c, 3, 4, 3);
    struct client *holder = client_open(&c, 0);
    static const char *const wanting[] = {"EVAL \"return redis.call('incr', 'x{a}')\" 1 a",
                                          "EVAL \"return redis.call('incr', 'x{a}')\" 0",
                                          "EVAL \"return redis.call('incr', KEYS[1])\" 1 x{a}"};
    client_check(holder, "SET a 1", "+OK\r\n");
    for (int i = 0; i < 3; i++) {
        struct client *k = client_open(&c, 1);
        client_check(holder, "SET x{a} 0", "+OK\r\n");
        client_check(holder, "BEGIN", "+OK\r\n");
        client_check(holder, "INCR x{a}", ":1\r\n");
        client_sendf(k, "%s", wanting[i]);
        cluster_run(&c, 500);
        assert_int_equal(k->got.size, 0);
        client_check(holder, "COMMIT", "+OK\r\n");
        client_expect(k, ":2\r\n");
        client_close(k);
    }
    cluster_deinit(&c);
}

TEST(a_script_that_waits_is_killed)
{
    struct cluster c;
    cluster_init(&c, 3, 4, 3);
    struct client *holder = client_open(&c, 0), *k = client_open(&c, 1),
                  *killer = client_open(&c, 1);
    client_check(killer, "SCRIPT KILL", "-NOTBUSY No scripts in execution right now.\r\n");
    client_check(holder, "BEGIN", "+OK\r\n");
    client_check(holder, "INCR a", ":1\r\n");
    client_sendf(k, "EVAL \"redis.call('set', 'b', 1) return redis.call('incr', 'a')\" 0");
    cluster_run(&c, 300);
    client_check(killer, "SCRIPT KILL", "+OK\r\n");
    client_expect(
        k, "-ERR Error running script: it was killed by SCRIPT KILL; nothing was changed\r\n");
    client_check(holder, "COMMIT", "+OK\r\n");
    client_check(k, "MGET a b", "*2\r\n$1\r\n1\r\n$-1\r\n");
    cluster_deinit(&c);
}

/* ---- many undeclared keys ---- */

/* Returns how many times the coordinator evaluated the script. */
static int runs_of(struct client *k, const char *script)
{
    static const char word[] = "rows are missing";
    struct buf reply = {0};
    int runs = 1;
    client_sendf(k, "TRACE EVAL \"%s\" 0", script);
    struct bytes r = client_reply(k, &reply);
    for (size_t i = 0; i < r.size; i++)
        runs += bytes_starts_with(bytes_of(r.data + i, r.size - i), word);
    buf_deinit(&reply);
    return runs;
}

#define FILL "for i = 1, 1000 do redis.call('set', 'k' .. i, i) end"
#define SUM  "local s = 0 for i = 1, 1000 do s = s + redis.call('get', 'k' .. i) end return s"

TEST(a_thousand_keys_are_locked_in_a_few_rounds)
{
    struct cluster c;
    cluster_init(&c, 3, 4, 3);
    struct client *k = client_open(&c, 0);
    assert_in_range(runs_of(k, FILL), 2, 8);
    assert_in_range(runs_of(k, SUM), 2, 8);
    client_check(k, "EVAL \"" SUM "\" 0", ":500500\r\n");
    cluster_deinit(&c);
}

/* INV-SCRIPT-4. Only a key discovery run, which guesses values, ever sees a k<i> that differs from
 * i. */
TEST(a_wrong_guess_during_key_discovery_has_no_effect)
{
    static const char *const misled[] = {"return 0", "error('no')", "redis.call('set', 'k1', 0)",
                                         "redis.call('set', 'wrong' .. i, 1)", "while true do end"};
    struct cluster c;
    cluster_init(&c, 3, 4, 3);
    struct client *k = client_open(&c, 0);
    client_check(k, "EVAL \"" FILL "\" 0", "$-1\r\n");
    for (size_t i = 0; i < 2 * sizeof misled / sizeof *misled; i++) {
        if (i % 2) client_check(k, "BEGIN", "+OK\r\n");
        client_sendf(
            k,
            "EVAL \"redis.call('set', 'k1', 1) for i = 1, 50 do if redis.call('get', 'k' .. "
            "i) + 0 ~= i then %s end end return 1\" 0",
            misled[i / 2]);
        client_expect(k, ":1\r\n");
        if (i % 2) client_check(k, "COMMIT", "+OK\r\n");
        client_check(k, "GET k1", "$1\r\n1\r\n");
        client_check(k, "DBSIZE", ":1000\r\n");
    }
    cluster_deinit(&c);
}

TEST(a_key_that_was_guessed_is_read_under_its_lock)
{
    struct cluster c;
    cluster_init(&c, 3, 4, 3);
    struct client *k = client_open(&c, 0), *holder = client_open(&c, 0);
    client_check(k, "EVAL \"" FILL "\" 0", "$-1\r\n");
    client_check(holder, "BEGIN", "+OK\r\n");
    client_check(holder, "INCR k700", ":701\r\n");
    client_sendf(k, "EVAL \"" SUM "\" 0");
    cluster_run(&c, 500);
    assert_int_equal(k->got.size, 0);
    client_check(holder, "INCR k2", ":3\r\n"); /* the holder is older, so the script restarts */
    client_check(holder, "COMMIT", "+OK\r\n");
    client_expect(k, ":500502\r\n");
    cluster_deinit(&c);
}

/* ---- loaded scripts and functions ---- */

TEST(a_script_loaded_anywhere_is_known_everywhere)
{
    struct cluster c;
    cluster_init(&c, 3, 4, 3);
    struct client *k[3];
    const char *sha = "e0e1f9fabfc9d4800c877a703b823ac0578ff8db"; /* SHA-1 of "return 1" */
    char line[200];
    for (uint32_t n = 0; n < 3; n++) k[n] = client_open(&c, n);
    snprintf(line, sizeof line, "EVALSHA %s 0", sha);
    for (int n = 0; n < 3; n++)
        client_check(k[n], line, "-NOSCRIPT No matching script. Please use EVAL.\r\n");
    client_check(k[0], "SCRIPT LOAD \"return 1\"",
                 "$40\r\ne0e1f9fabfc9d4800c877a703b823ac0578ff8db\r\n");
    for (int n = 0; n < 3; n++) client_check(k[n], line, ":1\r\n");
    for (int n = 0; n < 3; n++) cluster_kill(&c, (uint32_t)n);
    for (int n = 0; n < 3; n++) cluster_start(&c, (uint32_t)n);
    cluster_settle(&c);
    for (uint32_t n = 0; n < 3; n++) k[n] = client_open(&c, n);
    for (int n = 0; n < 3; n++) client_check(k[n], line, ":1\r\n");
    /* A script that came with EVAL is cached on that node only. */
    client_check(k[1], "EVAL \"return 2\" 0", ":2\r\n");
    client_check(k[1], "EVALSHA 7F923F79FE76194C868D7E1D0820DE36700EB649 0", ":2\r\n");
    client_check(k[0], "EVALSHA 7f923f79fe76194c868d7e1d0820de36700eb649 0",
                 "-NOSCRIPT No matching script. Please use EVAL.\r\n");
    client_check(k[1], "SCRIPT EXISTS 7f923f79fe76194c868d7e1d0820de36700eb649 x",
                 "*2\r\n:1\r\n:0\r\n");
    /* EVALSHA with a token, in a transaction, and with keys. */
    client_check(k[2], "SCRIPT LOAD \"return redis.call('incr', KEYS[1])\"",
                 "$40\r\n2bab3b661081db58bd2341920e0ba7cf5dc77b25\r\n");
    client_check(k[0], "IDEMPOTENT t EVALSHA 2bab3b661081db58bd2341920e0ba7cf5dc77b25 1 a",
                 ":1\r\n");
    client_check(k[1], "IDEMPOTENT t EVALSHA 2bab3b661081db58bd2341920e0ba7cf5dc77b25 1 a",
                 ":1\r\n");
    client_check(k[1], "MULTI", "+OK\r\n");
    client_check(k[1], "EVALSHA 2bab3b661081db58bd2341920e0ba7cf5dc77b25 1 a", QUEUED);
    client_check(k[1], "EVALSHA ffff3b661081db58bd2341920e0ba7cf5dc77b25 1 a", QUEUED);
    client_check(k[1], "EXEC", "*2\r\n:2\r\n-NOSCRIPT No matching script. Please use EVAL.\r\n");
    cluster_deinit(&c);
}

#define LOAD_ADDER(n)                                                                              \
    "FUNCTION LOAD REPLACE \"#!lua name=l\\nredis.register_function('add', "                       \
    "function(k) return redis.call('incrby', k[1], " n ") end)\""
#define LOADED "$1\r\nl\r\n"

TEST(a_call_runs_the_current_library_although_its_leader_has_an_older_one)
{
    struct cluster c;
    cluster_init(&c, 3, 1, 3);
    struct node *leader = c.member[cluster_leader(&c, 0)].node;
    struct client *k = client_open(&c, cluster_other(&c, 0));
    client_check(k, LOAD_ADDER("1") "\r\nFCALL add 1 a", LOADED ":1\r\n");
    cluster_run(&c, 100);
    leader->scripts.prefetch_at = leader->now + 60000 * MILLISECOND;
    client_check(k, LOAD_ADDER("10"), LOADED);
    script_engine_cache_clear(leader->scripts.engine);
    client_check(k, "MULTI\r\nFCALL add 1 a\r\nEXEC", "+OK\r\n" QUEUED "*1\r\n:11\r\n");
    client_check(k, "FCALL add 1 a\r\nINCR a\r\nIDEMPOTENT t FCALL add 1 a",
                 ":21\r\n:22\r\n:32\r\n");
    assert_int_equal(leader->scripts.version, 1);
    assert_int_equal(script_engine_count(leader->scripts.engine), 0); /* no call has sent code */
    cluster_deinit(&c);
}

TEST(a_waiting_call_does_not_run_the_library_that_its_pipeline_loads_later)
{
    for (uint32_t i = 0; i < 12; i++) {
        struct cluster c;
        cluster_init(&c, 3, i / 6 ? 4 : 1, 3);
        struct client *k = client_open(&c, i % 3), *holder = client_open(&c, 0);
        if (i % 2) client_check(k, "CONFIG SET ordered-pipelines no", "+OK\r\n");
        client_check(holder, LOAD_ADDER("1") "\r\nBEGIN\r\nINCR a", LOADED "+OK\r\n:1\r\n");
        client_sendf(k, "FCALL add 1 a\r\n" LOAD_ADDER("10") "\r\nFCALL add 1 a");
        cluster_run(&c, 1000);
        for (int n = 0; n < 3; n++) script_engine_cache_clear(c.member[n].node->scripts.engine);
        client_check(holder, "COMMIT", "+OK\r\n");
        client_expect(k, ":2\r\n" LOADED ":12\r\n");
        cluster_deinit(&c);
    }
}

TEST(function_names_are_case_insensitive)
{
    struct cluster c;
    cluster_init(&c, 1, 1, 0);
    struct client *k = client_open(&c, 0);
    client_check(k,
                 "FUNCTION LOAD \"#!lua name=one\\n"
                 "redis.register_function('MyFunc', function() return 1 end)\\n"
                 "redis.register_function('twice', function() return 2 end)\\n"
                 "redis.register_function('TWICE', function() return 3 end)\"",
                 "$3\r\none\r\n");
    client_check(k, "FCALL myfunc 0", ":1\r\n");
    client_check(k, "FCALL MYFUNC 0", ":1\r\n");
    client_check(k, "FCALL twice 0", ":2\r\n");
    client_check(k, "FCALL TWICE 0", ":3\r\n");
    client_check(k, "FCALL MyFun 0", "-ERR Function not found\r\n");
    client_check(k,
                 "FUNCTION LOAD \"#!lua name=two\\n"
                 "redis.register_function('myFUNC', function() return 4 end)\"",
                 "-ERR Function myFUNC already exists\r\n");
    cluster_deinit(&c);
}

/* Regression test: such commands were routed to a slot that had none of their keys, and were
 * retried forever. */
TEST(keyless_commands_are_rejected_in_scripts_and_transactions)
{
    struct cluster c;
    cluster_init(&c, 3, 4, 0);
    struct client *k = client_open(&c, 0);
    client_check(k, "EVAL \"return redis.call('cluster', 'countkeysinslot', '1')\" 0",
                 "-ERR This Redis command is not allowed from script script: "
                 "2d8bf7392527ac514e7fdc8e42b19236dc67becd, on @user_script:1.\r\n");
    client_check(k, "MULTI", "+OK\r\n");
    client_check(k, "CLUSTER COUNTKEYSINSLOT 1",
                 "-ERR 'countkeysinslot' is not allowed inside a transaction, because it has no "
                 "key; send it outside the transaction\r\n");
    cluster_deinit(&c);
}

/* A client may disconnect while its script is being fetched. Without group 0, a node cannot
 * determine whether a function exists, so it closes the connection. */
TEST(fetching_a_script_or_function_times_out)
{
    struct cluster c;
    cluster_init(&c, 3, 4, 3);
    struct client *gone = client_open(&c, 0), *k = client_open(&c, 0);
    client_sendf(gone, "EVALSHA e0e1f9fabfc9d4800c877a703b823ac0578ff8db 0");
    client_sendf(gone, "FCALL f 0");
    client_close(gone);
    cluster_kill(&c, 1), cluster_kill(&c, 2);
    cluster_run(&c, 2000);
    struct client *other = client_open(&c, 0);
    client_sendf(k, "FCALL f 0");
    client_sendf(other, "EVALSHA e0e1f9fabfc9d4800c877a703b823ac0578ff8db 0");
    cluster_run(&c, 6000);
    assert_true(!k->conn && !k->got.size && !other->conn && !other->got.size);
    cluster_deinit(&c);
}

/* ---- leader crashes ---- */

#define ACCOUNTS 8
#define MONEY                                                                                      \
    "EVAL \"local s = 0 for i = 1, 8 do s = s + redis.call('get', 'acc' .. i) end return s\" 0"

/* Scripts move money between accounts that they do not declare, through all nodes, while nodes
 * crash and restart. Every read must find the same total. */
TEST(scripts_with_undeclared_keys_preserve_the_total_balance, CI)
{
    for (uint64_t seed = 1; seed <= 3; seed++) {
        struct cluster c;
        struct prng random;
        struct buf reply = {0};
        cluster_init(&c, 3, 4, 3);
        prng_init(&random, seed);
        struct client *k = client_open(&c, 0);
        client_check(k, "EVAL \"for i = 1, 8 do redis.call('set', 'acc' .. i, 100) end\" 0",
                     "$-1\r\n");
        for (int round = 0; round < 12; round++) {
            uint32_t victim = (uint32_t)prng_below(&random, 3);
            struct client *t[6];
            for (int i = 0; i < 6; i++) {
                t[i] = client_open(&c, (uint32_t)prng_below(&random, 3));
                for (int n = 0; n < 5; n++)
                    client_sendf(
                        t[i],
                        "EVAL \"local a, b = 'acc' .. ARGV[1], 'acc' .. ARGV[2] local v = "
                        "redis.call('get', a) "
                        "redis.call('set', a, v - 1) redis.call('incrby', b, 1) return v\" 0 %d %d",
                        (int)prng_below(&random, ACCOUNTS) + 1,
                        (int)prng_below(&random, ACCOUNTS) + 1);
            }
            cluster_run(&c, prng_below(&random, 30));
            cluster_kill(&c, victim);
            cluster_run(&c, prng_below(&random, 1000));
            cluster_start(&c, victim);
            cluster_settle(&c);
            for (int i = 0; i < 6; i++) client_close(t[i]);
            k = client_open(&c, (uint32_t)prng_below(&random, 3));
            client_sendf(k, MONEY);
            struct bytes r = client_reply(k, &reply);
            assert_true(bytes_equal(r, BYTES(":800\r\n")));
            client_close(k);
        }
        buf_deinit(&reply);
        cluster_deinit(&c);
    }
}

TEST(a_script_can_check_the_permissions_of_its_user)
{
    struct cluster c;
    cluster_init(&c, 1, 1, 1);
    struct client *k = client_open(&c, 0);
    client_check(k, "ACL SETUSER u on >p ~mine +eval +get", "+OK\r\n");
    client_check(k, "AUTH u p", "+OK\r\n");
    const char *check = "EVAL \"return redis.acl_check_cmd(unpack(ARGV))\" 0";
    client_sendf(k, "%s get mine\r\n%s get other\r\n%s del mine\r\n%s nosuch", check, check, check,
                 check);
    client_expect(k, ":1\r\n$-1\r\n$-1\r\n-ERR Invalid command passed to redis.acl_check_cmd()");
    cluster_deinit(&c);
}
