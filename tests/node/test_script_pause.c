/* Scripts that pause on a miss or yield to the event loop (coordinator/eval/txn_script.c), in one
 * group and in several, and everything that can happen while they are paused. */
#include "cluster.h"

#include "node/core/core.h"
#include "node/core/evaluation.h"
#include "redis/command/contain.h"

#define OK "+OK\r\n"
/* A loop that outlasts the limit on the event loop, so that the script gets its own stack. */
#define SPIN "for i = 1, 100000 do end "
/* Writes `a`, and then needs the key `{a}gate`. */
#define GATED   "EVAL \"" SPIN "redis.call('incr', 'a') return redis.call('incr', '{a}gate')\" "
#define FOREVER "EVAL \"redis.call('incr', KEYS[1]) while true do end\" 1 "
#define KILLED  "-ERR Error running script: it was killed by SCRIPT KILL; nothing was changed\r\n"

struct rig {
    struct cluster c;
    struct containment counter;
    uint64_t commands;      /* the commands that were executed to their end, on all nodes */
    uint32_t leader, other; /* nodes that do and do not lead the group of key `a` */
    struct buf reply;
};

static void count_command(void *ctx, const struct command *c)
{
    ((struct rig *)ctx)->commands += !(c->flags & (CMD_INTERNAL | CMD_SCRIPT));
}

static void find_leader(struct rig *r)
{
    uint32_t group = r->c.member[0].node->slot_group[15495]; /* the slot of `a` */
    r->leader = cluster_leader(&r->c, group);
    r->other = cluster_other(&r->c, group);
}

/* A loop iteration takes some microseconds of simulated time, and a script's turn is made as
 * short. */
static void rig_init(struct rig *r, uint32_t groups)
{
    *r = (struct rig){.counter = {.planted_fault = count_command, .ctx = r}};
    cluster_init_large(&r->c, 3, groups, 3);
    for (uint32_t i = 0; i < 3; i++) {
        r->c.member[i].node->config.inline_write_ns = 100000;
        r->c.member[i].node->config.containment = &r->counter;
    }
    find_leader(r);
}

static uint64_t total(const struct rig *r, size_t offset)
{
    uint64_t sum = 0;
    for (uint32_t i = 0; i < 3; i++) {
        const struct node *n = r->c.member[i].node;
        if (n) sum += *(const uint64_t *)(const void *)((const char *)&n->stats + offset);
    }
    return sum;
}
#define TOTAL(r, counter) total(r, offsetof(struct node_stats, counter))

static uint32_t running(const struct rig *r)
{
    uint32_t sum = 0;
    for (uint32_t i = 0; i < 3; i++)
        if (r->c.member[i].node) sum += r->c.member[i].node->coordinator.scripts.running;
    return sum;
}

static void await_running(struct rig *r, uint32_t count)
{
    for (int ms = 0; running(r) != count; ms++) {
        assert_true(ms < 5000);
        cluster_run(&r->c, 1);
    }
}

static void rig_deinit(struct rig *r)
{
    await_running(r, 0);
    buf_deinit(&r->reply);
    cluster_deinit(&r->c);
}

static void expect_prefix(struct rig *r, struct client *k, const char *prefix)
{
    struct bytes got = client_reply(k, &r->reply);
    if (!bytes_starts_with(got, prefix)) fail_msg("%.*s", (int)got.size, (const char *)got.data);
}

/* Returns a client whose open transaction has set `{a}gate` to 10. */
static struct client *close_gate(struct rig *r, uint32_t node)
{
    struct client *holder = client_open(&r->c, node);
    client_check(holder, "BEGIN", OK);
    client_check(holder, "SET {a}gate 10", OK);
    cluster_run(&r->c, 5); /* every later transaction is younger */
    return holder;
}

/* Sends a command from a node that does not lead the group of `a`, and returns its client once the
 * script has paused. With `a` declared, the script runs at the leader. */
static struct client *send_and_pause(struct rig *r, const char *line)
{
    struct client *k = client_open(&r->c, r->other);
    client_sendf(k, "%s", line);
    await_running(r, 1);
    cluster_run(&r->c, 30);
    assert_int_equal(running(r), 1);
    assert_int_equal(k->got.size, 0);
    return k;
}

static const char *const gated[] = {GATED "1 a", GATED "0"};

/* ---- cost ---- */

#define CHAIN_FILL "EVAL \"for i = 1, 400 do redis.call('set', 'n' .. i, 'n' .. i + 1) end\" 0"
#define CHAIN_WALK                                                                                 \
    "EVAL \"local at, n = 'n1', 0 while at do at = redis.call('get', at) n = n + 1 end return "    \
    "n\" "

/* Each key depends on the previous value, so no key can be guessed. */
TEST(a_chain_of_undeclared_keys_costs_a_linear_number_of_commands)
{
    for (uint32_t groups = 1; groups <= 4; groups += 3) {
        struct rig r;
        rig_init(&r, groups);
        struct client *k = client_open(&r.c, r.other);
        client_check(k, CHAIN_FILL, "$-1\r\n");
        for (int declared = 0; declared < 2; declared++) {
            r.commands = 0;
            client_check(k, declared ? CHAIN_WALK "1 n1" : CHAIN_WALK "0", ":401\r\n");
            assert_in_range(r.commands, 401, 3 * 401 + 100);
        }
        rig_deinit(&r);
    }
}

/* The loop reads keys that do not exist, and each such read goes to the disk. */
TEST(a_script_pauses_for_keys_that_are_not_cached)
{
    for (uint32_t groups = 1; groups <= 4; groups += 3) {
        struct rig r;
        rig_init(&r, groups);
        struct client *k = client_open(&r.c, r.other);
        for (uint32_t i = 0; i < 3; i++) engine_mem_set_miss(r.c.member[i].engine, 1000000, 1);
        client_check(k, "EVAL \"for i = 1, 2000 do redis.call('incr', '{a}' .. i) end\" 1 a",
                     "$-1\r\n");
        assert_in_range(r.commands, 2000, 3 * 2000);
        assert_in_range(TOTAL(&r, misses), 4, 100);
        client_check(k, "DBSIZE", ":2000\r\n");
        rig_deinit(&r);
    }
}

TEST(a_loop_over_undeclared_keys_needs_few_round_trips)
{
    struct rig r;
    rig_init(&r, 4);
    struct client *k = client_open(&r.c, 0);
    client_check(k, "EVAL \"for i = 1, 5000 do redis.call('incr', 'k' .. i) end\" 0", "$-1\r\n");
    assert_in_range(r.commands, 5000, 3 * 5000);
    assert_in_range(TOTAL(&r, script_waits), 1, 60);
    client_check(k, "MGET k1 k5000", "*2\r\n$1\r\n1\r\n$1\r\n1\r\n");
    client_check(k, "DBSIZE", ":5000\r\n");
    rig_deinit(&r);
}

TEST(a_long_script_of_one_group_runs_at_its_leader)
{
    struct rig r;
    rig_init(&r, 1);
    struct client *k = client_open(&r.c, r.other);
    client_check(k, "EVAL \"" SPIN "for i = 1, 500 do redis.call('incr', 'k' .. i) end\" 1 a",
                 "$-1\r\n");
    assert_int_equal(r.c.member[r.leader].node->stats.scripts_paused, 1);
    assert_in_range(r.commands, 500, 3 * 500);
    rig_deinit(&r);
}

TEST(a_miss_inside_multi_repeats_only_its_own_command)
{
    enum { SCRIPTS = 200 };
    for (uint32_t groups = 1; groups <= 4; groups += 3) {
        struct rig r;
        rig_init(&r, groups);
        struct client *k = client_open(&r.c, r.other);
        client_check(k, "MULTI", OK);
        for (int i = 0; i < SCRIPTS; i++)
            client_sendf(
                k, "EVAL \"return redis.call('incr', 'job' .. redis.call('incr', KEYS[1]))\" 1 a");
        for (int i = 0; i < SCRIPTS; i++) client_expect(k, QUEUED);
        client_check(k, "EXEC", "*200\r\n");
        for (int i = 0; i < SCRIPTS; i++) client_expect(k, ":1\r\n");
        assert_in_range(r.commands, 2 * SCRIPTS, 4 * SCRIPTS);
        client_check(k, "GET a", "$3\r\n200\r\n");
        rig_deinit(&r);
    }
}

TEST(a_script_pauses_for_the_rows_of_large_collections)
{
    struct rig r;
    rig_init(&r, 4);
    struct client *k = client_open(&r.c, 0);
    client_check(
        k,
        "EVAL \"for i = 1, 2000 do redis.call('rpush', 'a', i) redis.call('rpush', 'b', i) "
        "redis.call('sadd', 'c', i) redis.call('sadd', 'd', -i) end\" 4 a b c d",
        "$-1\r\n");
    client_check(k,
                 "EVAL \"" SPIN "for i = 1, 300 do redis.call('lmove', 'a', 'b', 'left', 'right') "
                 "redis.call('smove', 'c', 'd', i) end return {redis.call('llen', 'a'), "
                 "redis.call('lindex', 'b', 2000) + 0, redis.call('scard', 'c'), "
                 "redis.call('scard', 'd')}\" 4 a b c d",
                 "*4\r\n:1700\r\n:1\r\n:1700\r\n:2300\r\n");
    assert_true(TOTAL(&r, script_waits) > 0);
    rig_deinit(&r);
}

/* ---- events during a pause ---- */

TEST(a_paused_script_continues_where_it_stopped)
{
    for (int i = 0; i < 2; i++) {
        struct rig r;
        rig_init(&r, 4);
        struct client *holder = close_gate(&r, r.leader), *k = send_and_pause(&r, gated[i]);
        r.commands = 0;
        client_check(holder, "COMMIT", OK);
        client_expect(k, ":11\r\n");
        assert_int_equal(r.commands, 1);
        client_check(k, "GET a", "$1\r\n1\r\n");
        rig_deinit(&r);
    }
}

TEST(a_paused_script_that_is_wounded_starts_again)
{
    for (int i = 0; i < 2; i++) {
        struct rig r;
        rig_init(&r, 4);
        struct client *holder = close_gate(&r, r.leader), *k = send_and_pause(&r, gated[i]);
        client_check(holder, "INCRBY a 5", ":5\r\n");
        client_check(holder, "COMMIT", OK);
        client_expect(k, ":11\r\n");
        client_check(k, "GET a", "$1\r\n6\r\n");
        rig_deinit(&r);
    }
}

TEST(a_paused_script_survives_a_change_of_leader)
{
    for (int i = 0; i < 3; i++) {
        struct rig r;
        rig_init(&r, 1);
        uint32_t old = r.leader;
        (void)close_gate(&r, r.leader);
        if (i == 2) r.other = r.leader; /* the request is not forwarded */
        struct client *k = send_and_pause(&r, gated[i % 2]);
        cluster_resign(&r.c, old);
        client_expect(k, ":1\r\n"); /* the holder has lost its lock too */
        assert_int_not_equal(cluster_leader(&r.c, 0), old);
        client_check(k, "GET a", "$1\r\n1\r\n");
        rig_deinit(&r);
    }
}

/* The split waits for the older transactions, and separates `a` from `b`. */
TEST(a_paused_script_meets_a_split)
{
    struct rig r;
    rig_init(&r, 1);
    struct client *admin = client_open(&r.c, r.leader);
    client_sendf(admin, "SYNOD GROUP SPLIT 0");
    struct client *holder = close_gate(&r, r.leader);
    struct client *k = send_and_pause(
        &r, "EVAL \"" SPIN "redis.call('incr', 'b') return redis.call('incr', '{a}gate')\" 1 b");
    expect_prefix(&r, admin, ":");
    cluster_run(&r.c, 1000);
    client_check(holder, "ROLLBACK", OK);
    client_expect(k, ":1\r\n");
    cluster_run(&r.c, 3000);
    assert_int_equal(r.c.member[0].node->slot_group[15495], 1);
    client_check(k, "MGET b {a}gate", "*2\r\n$1\r\n1\r\n$1\r\n1\r\n");
    rig_deinit(&r);
}

TEST(a_paused_script_is_dropped_when_its_client_hangs_up)
{
    for (int i = 0; i < 2; i++) {
        struct rig r;
        rig_init(&r, 1);
        struct client *holder = close_gate(&r, r.leader);
        r.other = r.leader;
        (void)send_and_pause(&r, gated[i]);
        client_check(holder, "CLIENT KILL TYPE normal", ":1\r\n");
        await_running(&r, 0);
        client_check(holder, "COMMIT", OK);
        client_check(holder, "MGET a {a}gate", "*2\r\n$-1\r\n$2\r\n10\r\n");
        rig_deinit(&r);
    }
}

/* The sanitizers report anything that the paused scripts leak or still use. */
TEST(a_node_stops_while_scripts_are_paused)
{
    struct rig r;
    rig_init(&r, 1);
    (void)close_gate(&r, r.leader);
    struct client *resent = send_and_pause(&r, gated[0]);
    client_sendf(client_open(&r.c, r.leader), FOREVER "b");
    await_running(&r, 2);
    cluster_run(&r.c, 2);
    cluster_kill(&r.c, r.leader);
    cluster_settle(&r.c);
    client_await(resent, 1);
    client_check(client_open(&r.c, r.other), "GET a", "$1\r\n1\r\n");
    client_check(client_open(&r.c, r.other), "EXISTS b", ":0\r\n");
    rig_deinit(&r);
}

TEST(a_paused_script_keeps_its_code_and_its_user)
{
    struct rig r;
    rig_init(&r, 1);
    struct client *admin = client_open(&r.c, r.leader);
    client_check(admin,
                 "FUNCTION LOAD \"#!lua name=l\\nredis.register_function('f', function() " SPIN
                 "return redis.call('incr', '{a}gate') + redis.call('incr', 'a') end)\"",
                 "$1\r\nl\r\n");
    struct client *holder = close_gate(&r, r.leader), *k = send_and_pause(&r, "FCALL f 1 a");
    client_check(admin, "SCRIPT FLUSH", OK);
    client_check(admin, "FUNCTION DELETE l", OK);
    client_check(admin, "ACL SETUSER another on", OK);
    client_check(holder, "COMMIT", OK);
    client_expect(k, ":12\r\n");
    rig_deinit(&r);
}

TEST(pipelined_commands_wait_for_a_script_that_pauses_at_the_leader)
{
    struct rig r;
    rig_init(&r, 1);
    struct client *holder = close_gate(&r, r.leader);
    struct client *k = send_and_pause(&r, "EVAL \"" SPIN "redis.call('incr', '{a}gate') "
                                          "return redis.call('incr', 'b')\" 1 a\r\nINCR b");
    client_check(holder, "COMMIT", OK);
    client_expect(k, ":1\r\n:2\r\n");
    rig_deinit(&r);
}

TEST(a_script_that_pauses_at_the_leader_may_need_another_group_or_a_large_reply)
{
    struct rig r;
    rig_init(&r, 4);
    struct client *k = client_open(&r.c, r.other);
    client_check(k, "EVAL \"" SPIN "redis.call('incr', 'a') return redis.call('incr', 'b')\" 1 a",
                 ":1\r\n");
    client_check(k, "EVAL \"" SPIN "redis.call('incr', 'a') return #redis.call('keys', '*')\" 1 a",
                 ":2\r\n");
    client_sendf(k, "EVAL \"" SPIN "redis.call('incr', 'a') return ('x'):rep(400000)\" 1 a");
    expect_prefix(&r, k, "$400000\r\nxxx");
    client_check(k, "GET a", "$1\r\n3\r\n");
    rig_deinit(&r);
}

/* The key `{a}short` expires while the script waits, and before the script has locked it. */
/* The leader is cut off at each millisecond from the script's last lock until after its reply. */
TEST(an_idempotent_script_that_pauses_at_the_leader_runs_once_across_a_failover)
{
    struct rig r;
    rig_init(&r, 1);
    for (uint32_t i = 0; i < 3; i++) world_disk(r.c.w, i)->write_ns = 3 * MILLISECOND;
    for (uint32_t ms = 0; ms < 4; ms++) {
        char line[200], count[32];
        snprintf(line, sizeof line, "IDEMPOTENT t%u " GATED "1 a", ms);
        struct client *holder = close_gate(&r, r.other), *k = send_and_pause(&r, line);
        client_check(holder, "ROLLBACK", OK);
        cluster_run(&r.c, ms);
        cluster_isolate(&r.c, r.leader, true);
        snprintf(count, sizeof count, ":%u\r\n", ms + 1);
        client_expect(k, count);
        cluster_isolate(&r.c, r.leader, false);
        cluster_run(&r.c, 3000);
        cluster_settle(&r.c);
        client_check(k, "INCRBY a 0", count);
        find_leader(&r);
    }
    rig_deinit(&r);
}

TEST(a_script_that_pauses_at_the_leader_checks_watched_keys_wakes_waiters_and_publishes_once)
{
    static const char exec[] = "MULTI\r\nEVAL \"" SPIN "redis.call('publish', 'news', 'x') "
                               "return redis.call('rpush', '{a}list', 1)\" 1 a\r\nEXEC";
    struct rig r;
    rig_init(&r, 4);
    struct client *k = client_open(&r.c, r.other), *other = client_open(&r.c, r.leader),
                  *waiter = client_open(&r.c, r.other), *listener = client_open(&r.c, r.other);
    client_sendf(listener, "SUBSCRIBE news"), expect_prefix(&r, listener, "*3");
    client_sendf(waiter, "BLPOP {a}list 0");
    client_check(k, "WATCH {a}watched", OK);
    client_check(other, "SET {a}watched 1", OK);
    client_check(k, exec, OK QUEUED "*-1\r\n");
    client_check(k, "WATCH {a}watched", OK);
    client_check(k, exec, OK QUEUED "*1\r\n:1\r\n");
    assert_int_equal(TOTAL(&r, scripts_paused), 1);
    client_expect(waiter, "*2\r\n$7\r\n{a}list\r\n$1\r\n1\r\n");
    cluster_run(&r.c, 100);
    EXPECT_BYTES(buf_bytes(&listener->got), "*3\r\n$7\r\nmessage\r\n$4\r\nnews\r\n$1\r\nx\r\n");
    client_check(other, "WATCH {a}list", OK);
    client_check(k, exec, OK QUEUED "*1\r\n:1\r\n");
    client_check(other, "MULTI\r\nGET a\r\nEXEC", OK QUEUED "*-1\r\n");
    rig_deinit(&r);
}

TEST(a_paused_script_does_not_revive_a_key_that_expired_meanwhile)
{
    struct rig r;
    rig_init(&r, 1);
    struct client *holder = close_gate(&r, r.leader);
    client_check(holder, "SET {a}short 1 PX 100", OK);
    struct client *k = send_and_pause(&r, "EVAL \"" SPIN "redis.call('incr', '{a}gate') return "
                                          "redis.call('persist', '{a}short')\" 1 a");
    cluster_run(&r.c, 120);
    client_check(holder, "COMMIT", OK);
    client_expect(k, ":0\r\n");
    client_check(k, "MGET {a}gate {a}short", "*2\r\n$2\r\n11\r\n$-1\r\n");
    rig_deinit(&r);
}

/* ---- limits ---- */

TEST(a_long_script_delays_no_other_key_and_is_killed_from_any_node)
{
    static const char *const forever[] = {FOREVER "a", "EVAL \"while true do end\" 0"};
    struct rig r;
    rig_init(&r, 1);
    client_check(client_open(&r.c, r.leader), "CONFIG SET lua-time-limit 500", OK);
    for (uint32_t i = 0; i < 6; i++) {
        struct client *k = client_open(&r.c, r.other), *other = client_open(&r.c, i / 2);
        client_sendf(k, "%s", forever[i % 2]);
        await_running(&r, 1);
        client_check(other, "SET b 1", OK);
        assert_int_equal(k->got.size, 0);
        client_check(other, i % 3 ? "SCRIPT KILL" : "FUNCTION KILL", OK);
        client_expect(k, KILLED);
        client_check(other, "SCRIPT KILL", "-NOTBUSY No scripts in execution right now.\r\n");
        client_check(other, "EXISTS a", ":0\r\n");
    }
    assert_int_equal(TOTAL(&r, scripts_killed), 6);
    rig_deinit(&r);
}

#define BOTH(a, b) "*2\r\n$1\r\n" a "\r\n$1\r\n" b "\r\n"

/* MULTI keeps the reads from being served at a cut. */
static void send_reads(struct client *k)
{
    client_check(k, "MULTI\r\nGET a\r\nGET b\r\nEXEC", OK QUEUED QUEUED);
}

TEST(a_cross_group_read_waits_neither_for_a_long_script_nor_for_the_writers_behind_it, CI)
{
    static const char *const forever[] = {FOREVER "a", "EVAL \"while true do end\" 2 a b"};
    for (uint32_t i = 0; i < 4; i++) {
        struct rig r;
        rig_init(&r, 4);
        struct client *k = client_open(&r.c, r.other), *writer = client_open(&r.c, r.leader);
        client_check(k, "MSET a 1 b 2", OK);
        client_sendf(k, "%s", forever[i % 2]);
        await_running(&r, 1);
        if (i / 2) client_sendf(writer, "MSET a 3 b 4");
        cluster_run(&r.c, 5);
        for (uint32_t node = 0; node < 3; node++) {
            struct client *reader = client_open(&r.c, (r.other + node) % 3);
            uint64_t began = world_now(r.c.w);
            send_reads(reader);
            client_expect(reader, BOTH("1", "2"));
            client_check(reader, "EVAL_RO \"return redis.call('mget', 'a', 'b')\" 0",
                         BOTH("1", "2"));
            assert_in_range(world_now(r.c.w) - began, 0, 100 * MILLISECOND);
        }
        client_check(client_open(&r.c, 0), "SCRIPT KILL", OK);
        client_expect(k, KILLED);
        if (i / 2) client_expect(writer, OK);
        rig_deinit(&r);
    }
}

/* The reader passes the script at `a`, and waits at `c` until the script has written `a` and `b`.
 */
TEST(a_read_that_has_passed_a_script_runs_again_if_the_script_commits_first)
{
    struct rig r;
    rig_init(&r, 4);
    struct client *reader = client_open(&r.c, r.leader), *holder = client_open(&r.c, r.leader);
    client_check(holder, "MSET a 1 b 1\r\nBEGIN\r\nSET c 1", OK OK OK);
    struct client *gate = close_gate(&r, r.leader);
    struct client *k = send_and_pause(&r, "EVAL \"" SPIN "redis.call('incr', '{a}gate') "
                                          "return redis.call('mset', 'a', 2, 'b', 2)\" 2 a b");
    client_sendf(reader, "EVAL_RO \"local a = redis.call('get', 'a') redis.call('get', 'c') "
                         "return {a, redis.call('get', 'b')}\" 1 a");
    cluster_run(&r.c, 50);
    client_check(gate, "COMMIT", OK);
    client_expect(k, OK);
    client_check(holder, "COMMIT", OK);
    client_expect(reader, BOTH("2", "2"));
    rig_deinit(&r);
}

/* The script has read the data while it was live, and makes it persistent. */
TEST(a_read_that_passes_a_script_reports_nothing_as_expired_that_the_script_revives, CI)
{
    struct rig r;
    rig_init(&r, 4);
    struct client *reader = client_open(&r.c, r.leader);
    client_check(reader, "SET a 1 PX 60\r\nSET b 2", OK OK);
    struct client *k = client_open(&r.c, r.other);
    client_sendf(k, "EVAL \"redis.call('persist', 'a') while true do end\" 1 a");
    await_running(&r, 1);
    cluster_run(&r.c, 70);
    send_reads(reader);
    cluster_run(&r.c, 50);
    assert_int_equal(reader->got.size, 0);
    client_check(client_open(&r.c, 0), "SCRIPT KILL", OK);
    client_expect(reader, "*2\r\n$-1\r\n$1\r\n2\r\n");
    rig_deinit(&r);
}

/* Deleting both keys would need PREPARE. Only the group of `a` has reached their time. */
TEST(a_read_that_has_passed_a_script_does_not_prepare)
{
    struct rig r;
    rig_init(&r, 4);
    struct client *reader = client_open(&r.c, r.leader);
    client_check(reader, "SET a 1\r\nSET {a}2 1 PX 20000\r\nSET b 1 PX 20000", OK OK OK);
    struct client *k = send_and_pause(&r, FOREVER "a");
    uint64_t retried = TOTAL(&r, txn_retried);
    cluster_advance_group_time(&r.c, r.c.member[0].node->slot_group[15495], 21000);
    client_check(reader, "MULTI\r\nEXISTS a {a}2 b\r\nEXEC", OK QUEUED);
    cluster_run(&r.c, 60);
    assert_true(TOTAL(&r, txn_retried) > retried);
    client_check(client_open(&r.c, 0), "SCRIPT KILL", OK);
    client_expect(reader, "*1\r\n:1\r\n");
    client_expect(k, KILLED);
    rig_deinit(&r);
}

/* Neither command can run on another thread. The subscriber gets the message once. */
TEST(a_long_exec_that_publishes_or_scans_runs_in_turns)
{
    static const char *const endings[][2] = {{"PUBLISH news x", ":1\r\n"}, {"DBSIZE", ":1\r\n"}};
    enum { READS = 200 };
    struct rig r;
    rig_init(&r, 3);
    struct client *subscriber = client_open(&r.c, r.leader);
    client_check(subscriber, "SUBSCRIBE news", "*3\r\n$9\r\nsubscribe\r\n$4\r\nnews\r\n:1\r\n");
    for (uint32_t i = 0; i < 4; i++) {
        struct client *k = client_open(&r.c, i / 2 ? r.leader : r.other);
        uint64_t yields = TOTAL(&r, script_yields);
        client_check(k, "SETRANGE a 20000 x\r\nMULTI", ":20001\r\n" OK);
        for (int j = 0; j < READS; j++) client_check(k, "BITCOUNT a", QUEUED);
        client_check(k, endings[i % 2][0], QUEUED);
        client_check(k, "EXEC", "*201\r\n");
        for (int j = 0; j < READS; j++) client_expect(k, ":4\r\n");
        client_expect(k, endings[i % 2][1]);
        assert_true(TOTAL(&r, script_yields) > yields);
        if (i % 2 == 0)
            client_expect(subscriber, "*3\r\n$7\r\nmessage\r\n$4\r\nnews\r\n$1\r\nx\r\n");
    }
    assert_int_equal(subscriber->got.size, 0);
    rig_deinit(&r);
}

TEST(a_long_script_between_begin_and_commit_is_killed_with_its_transaction)
{
    struct rig r;
    rig_init(&r, 1);
    struct client *k = close_gate(&r, r.other), *other = client_open(&r.c, r.leader);
    client_check(k, GATED "0", ":11\r\n");
    client_sendf(k, FOREVER "a");
    await_running(&r, 1);
    client_check(other, "SCRIPT KILL", OK);
    expect_prefix(&r, k, "-TXNABORT Error running script: it was killed");
    client_check(other, "INCR a", ":1\r\n");
    rig_deinit(&r);
}

TEST(the_time_limit_counts_computing_but_not_waiting)
{
    struct rig r;
    rig_init(&r, 1);
    client_check(client_open(&r.c, r.leader), "CONFIG SET lua-time-limit 5", OK);
    struct client *holder = close_gate(&r, r.leader);
    struct client *k =
        send_and_pause(&r, "EVAL \"" SPIN "redis.call('incr', '{a}gate') " SPIN "return 1\" 1 a");
    cluster_run(&r.c, 100);
    client_check(holder, "COMMIT", OK);
    client_expect(k, ":1\r\n");
    client_sendf(k, FOREVER "a");
    expect_prefix(&r, k, "-ERR the script ran for more than ");
    client_check(k, "EXISTS a", ":0\r\n");
    rig_deinit(&r);
}

/* The script runs at the leader or on the client's node, and waits for 40 s. */
TEST(a_higher_time_limit_extends_the_deadline_of_a_script_and_of_its_pipeline, CI)
{
    for (int i = 0; i < 6; i++) {
        struct rig r;
        rig_init(&r, i % 2 ? 3 : 1);
        struct client *holder = client_open(&r.c, r.leader), *other = client_open(&r.c, r.other);
        struct client *k = client_open(&r.c, i / 2 ? r.other : r.leader);
        client_check(holder, "CONFIG SET lua-time-limit 30000\r\nBEGIN TIMEOUT 90000", OK OK);
        client_check(holder, "SET {a}gate 10", OK);
        cluster_run(&r.c, 5);
        client_sendf(k, GATED "%s\r\nINCR a\r\nINCR b\r\nMGET a b", i / 2 == 2 ? "0" : "1 a");
        client_sendf(other, "EVAL \"return redis.call('incr', KEYS[1])\" 1 {a}gate");
        cluster_run(&r.c, 11000);
        assert_true(other->got.size || !other->conn); /* this script has never started */
        cluster_run(&r.c, 29000);
        if (k->got.size) fail_msg("%d: %.*s", i, (int)k->got.size, (const char *)k->got.data);
        client_check(holder, "COMMIT", OK);
        client_expect(k, ":11\r\n:2\r\n:1\r\n*2\r\n$1\r\n2\r\n$1\r\n1\r\n");
        rig_deinit(&r);
    }
}

TEST(a_higher_time_limit_also_applies_between_begin_and_commit, CI)
{
    struct rig r;
    rig_init(&r, 1);
    struct client *k = client_open(&r.c, r.other);
    client_check(k, CHAIN_FILL, "$-1\r\n");
    client_check(k, "CONFIG SET lua-time-limit 30000\r\nBEGIN TIMEOUT 90000", OK OK);
    world_link(r.c.w, r.other, r.leader)->latency_ns = 50 * MILLISECOND;
    client_sendf(k, CHAIN_WALK "0");
    cluster_run(&r.c, 15000);
    assert_int_equal(k->got.size, 0);
    cluster_run(&r.c, 40000);
    expect_prefix(&r, k, ":");
    client_check(k, "COMMIT", OK);
    rig_deinit(&r);
}

static enum failure last_failure;

static void note_failure(void *ctx, const struct node_failure *failure)
{
    (void)ctx;
    last_failure = failure->why;
}

/* The script needs 400 round trips of more than 50 ms each. */
TEST(a_script_that_keeps_waiting_fails_at_its_deadline)
{
    struct rig r;
    rig_init(&r, 1);
    struct client *k = client_open(&r.c, r.other);
    client_check(k, CHAIN_FILL, "$-1\r\n");
    world_link(r.c.w, r.other, r.leader)->latency_ns = 50 * MILLISECOND;
    r.c.member[r.other].node->config.callbacks.on_failure = note_failure;
    client_sendf(k, CHAIN_WALK "0");
    cluster_run(&r.c, 9000);
    assert_int_equal(k->got.size, 0);
    expect_prefix(&r, k, "-ERR the script did not finish within its deadline (twice");
    assert_int_equal(last_failure, FAILURE_LIMIT); /* It decides whether a pipeline halts. */
    client_check(k, "DEL n1", ":1\r\n");
    rig_deinit(&r);
}

static uint64_t all_memory(void *ctx, uint64_t target_bytes)
{
    (void)ctx, (void)target_bytes;
    return 1u << 30;
}

TEST(a_paused_script_fails_when_the_node_runs_out_of_memory)
{
    struct rig r;
    rig_init(&r, 1);
    struct client *k = client_open(&r.c, r.other);
    client_sendf(k, FOREVER "a");
    await_running(&r, 1);
    struct node_config *config = &r.c.member[r.leader].node->config;
    config->budget_bytes = 1u << 30;
    config->callbacks.resident_bytes = all_memory;
    expect_prefix(&r, k,
                  "-OOM this node has used up its memory budget (node-memory), which includes");
    config->budget_bytes = 0;
    client_check(k, "EXISTS a", ":0\r\n");
    rig_deinit(&r);
}

/* Each running script takes 500 MiB, so that one fits into a budget of 1 GiB. */
static uint64_t memory_of_scripts(void *member, uint64_t target_bytes)
{
    (void)target_bytes;
    return (uint64_t)((struct member *)member)->node->coordinator.scripts.running * (500u << 20);
}

TEST(paused_scripts_fail_only_until_the_others_fit_into_the_memory)
{
    struct rig r;
    struct client *k[3];
    uint32_t finished = 0;
    rig_init(&r, 1);
    for (int i = 0; i < 3; i++) {
        k[i] = client_open(&r.c, r.leader);
        client_sendf(k[i],
                     "EVAL \"for i = 1, 2e6 do end return redis.call('incr', KEYS[1])\" 1 k%d", i);
    }
    await_running(&r, 3);
    struct node_config *config = &r.c.member[r.leader].node->config;
    config->budget_bytes = 1u << 30;
    config->callbacks.resident_bytes = memory_of_scripts;
    for (int i = 0; i < 3; i++)
        finished += bytes_equal(client_reply(k[i], &r.reply), BYTES(":1\r\n"));
    assert_int_equal(finished, 1);
    rig_deinit(&r);
}

TEST(scripts_beyond_the_bound_wait_for_a_stack, CI)
{
    enum { STACKS = 64, CLIENTS = STACKS + 10 };
    struct rig r;
    struct client *k[CLIENTS];
    rig_init(&r, 1);
    struct client *holder = close_gate(&r, r.leader);
    for (int i = 0; i < CLIENTS; i++) {
        k[i] = client_open(&r.c, r.other);
        client_sendf(k[i], "EVAL \"" SPIN "return redis.call('exists', '{a}gate')\" 1 k%d", i);
    }
    cluster_run(&r.c, 150);
    assert_int_equal(running(&r), STACKS);
    client_check(holder, "COMMIT", OK);
    for (int i = 0; i < CLIENTS; i++) client_expect(k[i], ":1\r\n");
    rig_deinit(&r);
}

/* Occupies every stack of the leader with a script that waits for the gate. */
static struct client *take_all_stacks(struct rig *r)
{
    struct client *holder = close_gate(r, r->leader);
    for (int i = 0; i < 64; i++)
        client_sendf(client_open(&r->c, r->other),
                     "EVAL \"" SPIN "return redis.call('exists', '{a}gate')\" 1 {a}%d", i);
    await_running(r, 64);
    return holder;
}

TEST(a_long_script_aborts_its_interactive_transaction_if_no_stack_is_free, CI)
{
    struct rig r;
    rig_init(&r, 4);
    struct client *holder = take_all_stacks(&r), *k = client_open(&r.c, r.leader);
    client_check(k, "BEGIN\r\nSET b 1", OK OK);
    client_sendf(k, "EVAL \"" SPIN "return 1\" 1 b");
    expect_prefix(&r, k, "-TXNABORT this node runs too many long scripts");
    client_check(holder, "COMMIT\r\nEXISTS b", OK ":0\r\n");
    rig_deinit(&r);
}

TEST(a_script_that_waits_for_a_stack_is_listed_and_can_be_killed, CI)
{
    struct rig r;
    rig_init(&r, 4);
    struct client *holder = take_all_stacks(&r), *k = client_open(&r.c, r.leader),
                  *admin = client_open(&r.c, r.leader);
    client_sendf(k, "EVAL \"" SPIN "return redis.call('incr', 'b')\" 2 b c");
    cluster_run(&r.c, 30);
    client_sendf(admin, "TXN LIST");
    assert_true(bytes_glob(BYTES("*\nwaiting\r*"), client_reply(admin, &r.reply), false));
    client_check(admin, "SCRIPT KILL", OK);
    client_expect(k, KILLED);
    client_check(holder, "COMMIT\r\nEXISTS b", OK ":0\r\n");
    rig_deinit(&r);
}

/* The scripts take turns on two keys, so the kills find them in every stage. */
TEST(long_scripts_in_the_queue_of_a_key_can_be_killed_at_any_time, CI)
{
    struct rig r;
    struct client *k[8];
    int succeeded = 0, killed = 0;
    rig_init(&r, 4);
    struct client *admin = client_open(&r.c, r.leader);
    for (int i = 0; i < 8; i++) k[i] = client_open(&r.c, r.leader);
    for (uint64_t ms = 1; ms < 30; ms++) {
        for (int i = 0; i < 8; i++)
            client_sendf(
                k[i], "EVAL \"" SPIN "redis.call('incr', 'c') return redis.call('incr', 'b')\" %s",
                ms % 2 ? "2 b c" : "0");
        cluster_run(&r.c, ms);
        client_sendf(admin, "SCRIPT KILL");
        (void)client_reply(admin, &r.reply);
        for (int i = 0; i < 8; i++)
            bytes_equal(client_reply(k[i], &r.reply), BYTES(KILLED)) ? killed++ : succeeded++;
    }
    assert_true(killed && succeeded);
    client_sendf(admin, "DECRBY b %d\r\nDECRBY c %d", succeeded, succeeded);
    client_expect(admin, ":0\r\n:0\r\n");
    rig_deinit(&r);
}
