/* The setting ordered-pipelines (guarantee G6), on a simulated cluster. The keys a, b, c and d are
 * in four different groups. The rules are in txn/order.h. */
#include "cluster.h"

#include "base/array.h"
#include "base/prng.h"
#include "node/core/core.h"
#include "redis/protocol/reply_parse.h"
#include "ring/ring.h"
#include "ring/slot.h"

#define OK              "+OK\r\n"
#define HALTED          "-TRYAGAIN*pipelined behind*"
#define SET_IN_LUA(key) "EVAL \"redis.call('SET','" key "','new')\""

/* Returns a connection to node 0. */
static struct client *begin(struct cluster *c, uint32_t groups, bool ordered)
{
    cluster_init(c, 3, groups, 3);
    cluster_run(c, 4000); /* leaderships have stopped moving */
    struct client *k = client_open(c, 0);
    if (!ordered) client_check(k, "CONFIG SET ordered-pipelines no", OK);
    return k;
}

static uint32_t leader_of(struct cluster *c, const char *key)
{
    return cluster_leader(c, slot_of(bytes_str(key)) * 4u / SLOT_COUNT);
}

static void set_disk_ms(struct cluster *c, uint64_t ms)
{
    for (uint32_t n = 0; n < c->nodes; n++) world_disk(c->w, n)->write_ns = ms * MILLISECOND;
}

static bool next_is_like(struct client *k, const char *pattern)
{
    struct buf storage = {0};
    bool like = bytes_glob(bytes_str(pattern), client_reply(k, &storage), false);
    buf_deinit(&storage);
    return like;
}

/* Keeps the key a locked until the test ends the transaction. */
static void hold_a(struct client *k)
{
    client_check(k, "BEGIN TIMEOUT 60000", OK);
    client_check(k, "SET a held", OK);
}

/* Consumes all replies up to that of a new PING. None may be an error. */
static void drain(struct client *k)
{
    struct buf reply = {0};
    client_sendf(k, "PING");
    while (!bytes_equal(client_reply(k, &reply), BYTES("+PONG\r\n")))
        if (reply.data[0] == '-') fail_msg("got %.*s", (int)reply.size, (const char *)reply.data);
    buf_deinit(&reply);
}

/* ---- A3: the order over all groups ---- */

/* Returns true if the write of b in `second` is visible while that of a in `first` waits. */
static bool overtakes(struct client *holder, struct client *observer, struct client *k,
                      const char *first, const char *second, bool one_packet)
{
    hold_a(holder);
    if (one_packet) {
        client_sendf(k, "%s\r\n%s", first, second);
    } else {
        client_sendf(k, "%s", first);
        cluster_run(k->cluster, 2);
        client_sendf(k, "%s", second);
    }
    cluster_run(k->cluster, 400);
    client_sendf(observer, "EXISTS b");
    bool visible = next_is_like(observer, ":1\r\n");
    client_check(holder, "ROLLBACK", OK);
    drain(k);
    client_check(observer, "MGET a b", "*2\r\n$3\r\nnew\r\n$3\r\nnew\r\n");
    client_check(observer, "FLUSHALL", OK);
    return visible;
}

TEST(without_the_setting_a_write_overtakes_one_in_another_group)
{
    struct cluster c;
    struct client *holder = begin(&c, 4, false);
    struct client *k = client_open(&c, (leader_of(&c, "a") + 1) % 3);
    assert_true(overtakes(holder, client_open(&c, 1), k, "SET a new", "SET b new", true));
    cluster_deinit(&c);
}

TEST(a_user_or_a_connection_waives_the_order_for_itself_and_from_that_command_on)
{
    struct cluster c;
    struct client *holder = begin(&c, 4, true), *observer = client_open(&c, 1);
    struct client *k = client_open(&c, (leader_of(&c, "a") + 1) % 3);
    static const struct {
        const char *first, *second;
        bool overtakes;
    } steps[] = {
        {"AUTH loose any\r\nSET a new", "SET b new", true},
        {"CLIENT ORDERED-PIPELINES YES\r\nSET a new", "SET b new", false},
        {"SET a new", "SET b new\r\nCLIENT ORDERED-PIPELINES NO", false},
        {"SET a new", "SET b new", true},
        {"RESET\r\nSET a new", "SET b new", false},
        {"SET a new", "SET b new\r\nAUTH loose any", false},
        {"SET a new", "SET b new", true},
        {"AUTH default any\r\nSET a new", "SET b new", false},
    };
    client_check(holder, "ACL SETUSER loose on nopass ~* +@all ordered-pipelines=no", OK);
    for (size_t i = 0; i < sizeof steps / sizeof *steps; i++)
        if (overtakes(holder, observer, k, steps[i].first, steps[i].second, true) !=
            steps[i].overtakes)
            fail_msg("step %zu", i);
    client_check(holder, "CONFIG SET ordered-pipelines no", OK);
    client_check(k, "CLIENT ORDERED-PIPELINES YES", OK);
    assert_false(overtakes(holder, observer, k, "SET a new", "SET b new", true));
    cluster_deinit(&c);
}

TEST(a_leader_halts_a_forwarded_pipeline_only_if_its_connection_keeps_the_order)
{
    for (int keeps = 0; keeps < 2; keeps++) {
        struct cluster c;
        struct client *holder = begin(&c, 1, !keeps);
        struct client *k = client_open(&c, (cluster_leader(&c, 0) + 1) % 3);
        client_check(k, keeps ? "CLIENT ORDERED-PIPELINES YES" : "CLIENT ORDERED-PIPELINES NO", OK);
        hold_a(holder);
        client_sendf(k, "SET a 1");
        cluster_run(&c, 1000);
        client_sendf(k, "SET b 1");
        cluster_run(&c, 15000);
        assert_true(next_is_like(k, "-TRYAGAIN*locked*"));
        assert_true(next_is_like(k, keeps ? HALTED : OK));
        client_check(k, "EXISTS b", keeps ? ":0\r\n" : ":1\r\n");
        cluster_deinit(&c);
    }
}

TEST(no_kind_of_write_overtakes_one_that_waits_for_a_lock, CI)
{
    char first_once[40], second_once[40]; /* with a new token in each case */
    const char *const first[] = {
        "SET a new", "SET c new\r\nSET a new", "MSET a new c new",    "MULTI\r\nSET a new\r\nEXEC",
        first_once,  SET_IN_LUA("a") " 1 a",   SET_IN_LUA("a") " 1 c"};
    const char *const second[] = {"SET b new",
                                  "SET b new\r\nSET d new",
                                  "MULTI\r\nSET b new\r\nEXEC",
                                  "BEGIN\r\nSET b new\r\nCOMMIT",
                                  second_once,
                                  SET_IN_LUA("b") " 0"};
    struct cluster c;
    struct client *holder = begin(&c, 4, true), *observer = client_open(&c, 1);
    uint32_t leader = leader_of(&c, "a");
    struct client *k[] = {client_open(&c, leader), client_open(&c, (leader + 1) % 3)};
    for (uint32_t n = 0; n < 4 * COUNT_OF(first) * COUNT_OF(second); n++) {
        uint32_t way = n % 4, j = n / 4 % COUNT_OF(second), i = n / 4 / COUNT_OF(second);
        snprintf(first_once, sizeof first_once, "IDEMPOTENT first%u SET a new", n);
        snprintf(second_once, sizeof second_once, "IDEMPOTENT second%u SET b new", n);
        if (overtakes(holder, observer, k[way / 2], first[i], second[j], way % 2))
            fail_msg("%s overtook %s (way %u)", second[j], first[i], way);
    }
    cluster_deinit(&c);
}

TEST(pipelined_writes_to_many_groups_share_commits)
{
    enum { COUNT = 500, COMMIT_MS = 25 };
    struct cluster c;
    struct buf text = {0};
    struct client *k = begin(&c, 4, true);
    set_disk_ms(&c, COMMIT_MS);
    for (int i = 0; i < COUNT; i++) buf_printf(&text, "SET key%d x\r\n", i);
    uint64_t began = world_now(c.w);
    client_send(k, buf_bytes(&text));
    for (int i = 0; i < COUNT; i++) client_expect(k, OK);
    assert_in_range((world_now(c.w) - began) / MILLISECOND, COMMIT_MS, COUNT * COMMIT_MS / 10);
    buf_deinit(&text);
    cluster_deinit(&c);
}

TEST(messages_and_keyspace_events_follow_the_order_of_the_commands)
{
    static const char *const expected[] = {"*:a\r\n*", "*news*", "*:b\r\n*", "*:c\r\n*",
                                           "*:d\r\n*"};
    struct cluster c;
    struct client *holder = begin(&c, 4, true), *subscriber = client_open(&c, 1);
    struct client *k = client_open(&c, (leader_of(&c, "a") + 1) % 3);
    client_check(holder, "CONFIG SET notify-keyspace-events K$", OK);
    client_sendf(subscriber, "PSUBSCRIBE *");
    assert_true(next_is_like(subscriber, "*psubscribe*"));
    hold_a(holder);
    client_sendf(k, "SET a 1\r\nPUBLISH news x\r\nSET b 1\r\nSET c 1\r\nSET d 1");
    cluster_run(&c, 400);
    assert_int_equal(subscriber->got.size, 0);
    client_check(holder, "ROLLBACK", OK);
    for (size_t i = 0; i < COUNT_OF(expected); i++)
        assert_true(next_is_like(subscriber, expected[i]));
    cluster_deinit(&c);
}

TEST(a_batch_sends_no_message_before_a_publish_that_has_passed_it)
{
    static const char *const expected[] = {"*psubscribe*", "*first*", "*second*", "*third*",
                                           "*fourth*"};
    for (uint32_t n = 0; n < 4; n++) {
        struct cluster c;
        struct client *k = begin(&c, n & 1 ? 4 : 1, n & 2), *subscriber = client_open(&c, 1);
        client_sendf(subscriber, "PSUBSCRIBE *");
        cluster_run(&c, 50);
        client_sendf(
            k, "MSET a 1 b 1\r\nPUBLISH first x\r\nMULTI\r\nINCR c\r\nPUBLISH second x\r\nEXEC\r\n"
               "PUBLISH third x\r\nEVAL \"redis.call('publish','fourth',redis.call('incr','d'))\" "
               "1 d");
        drain(k);
        for (size_t i = 0; i < COUNT_OF(expected); i++)
            assert_true(next_is_like(subscriber, expected[i]));
        cluster_deinit(&c);
    }
}

TEST(messages_keep_their_order_for_a_client_that_subscribes_while_they_wait)
{
    struct cluster c;
    struct client *holder = begin(&c, 4, true), *k = client_open(&c, 0),
                  *subscriber = client_open(&c, 1);
    hold_a(holder);
    client_sendf(k,
                 "MSET a 1 b 1\r\nPUBLISH first x\r\nMULTI\r\nINCR c\r\nPUBLISH second x\r\nEXEC");
    cluster_run(&c, 10);
    client_sendf(subscriber, "PSUBSCRIBE *");
    assert_true(next_is_like(subscriber, "*psubscribe*"));
    client_check(holder, "ROLLBACK", OK);
    assert_true(next_is_like(subscriber, "*first*"));
    assert_true(next_is_like(subscriber, "*second*"));
    cluster_deinit(&c);
}

TEST(a_publish_of_a_killed_connection_does_not_overtake_an_earlier_script)
{
    for (uint32_t node = 0; node < 3; node++) {
        struct cluster c;
        struct client *subscriber = begin(&c, 1, true), *k = client_open(&c, node);
        client_sendf(subscriber, "PSUBSCRIBE *");
        assert_true(next_is_like(subscriber, "*psubscribe*"));
        set_disk_ms(&c, 100);
        client_sendf(k, "SET a 1\r\nPUBLISH first x");
        struct client *other = client_open(&c, node);
        client_sendf(other,
                     "EVAL \"redis.call('incr',KEYS[1]) redis.call('publish','second','x')\" "
                     "1 b\r\nPUBLISH third x");
        cluster_run(&c, 10);
        client_check(client_open(&c, node), "CLIENT KILL TYPE normal", ":2\r\n");
        assert_true(next_is_like(subscriber, "*first*"));
        assert_true(next_is_like(subscriber, "*second*"));
        cluster_deinit(&c);
    }
}

TEST(a_pipeline_within_one_group_needs_no_transaction)
{
    for (uint32_t groups = 1; groups <= 4; groups += 3) {
        struct cluster c;
        struct client *k = begin(&c, groups, true);
        set_disk_ms(&c, 50);
        uint64_t began = world_now(c.w);
        client_check(k, "SET {a}1 x\r\nINCR {a}2\r\nEXISTS {a}1\r\nMULTI\r\nINCR {a}2\r\nEXEC",
                     OK ":1\r\n:1\r\n" OK QUEUED "*1\r\n:2\r\n");
        assert_in_range((world_now(c.w) - began) / MILLISECOND, 50, 140);
        assert_int_equal(c.member[0].node->stats.txn_committed, 0);
        cluster_deinit(&c);
    }
}

/* ---- promoted commands keep the guarantees of ordinary ones ---- */

TEST(a_pipelined_read_does_not_wait_until_an_open_transaction_ends)
{
    struct cluster c;
    struct client *holder = begin(&c, 4, true), *k = client_open(&c, 1);
    hold_a(holder);
    client_sendf(k, "EXISTS a\r\nINCR b\r\nEXISTS a\r\nEXISTS c");
    cluster_run(&c, 1000);
    EXPECT_BYTES(buf_bytes(&k->got), ":0\r\n:1\r\n:0\r\n:0\r\n");
    /* Nor does it wait in its node's queue, behind a transaction that needs the key. */
    buf_clear(&k->got);
    client_sendf(client_open(&c, 1), "MSET a 1 d 1");
    cluster_run(&c, 100);
    client_sendf(k, "EXISTS a\r\nINCR b\r\nEXISTS c");
    cluster_run(&c, 1000);
    EXPECT_BYTES(buf_bytes(&k->got), ":0\r\n:2\r\n:0\r\n");
    /* The MSET keeps the INCR from joining the read, so no batch's deadline ends this wait. */
    buf_clear(&k->got);
    client_sendf(k, "EXISTS a\r\nINCR d");
    cluster_run(&c, 1000);
    EXPECT_BYTES(buf_bytes(&k->got), ":0\r\n:1\r\n");
    cluster_deinit(&c);
}

static void push_and_pop(struct client *k)
{
    static const char *const before[] = {"PING", "SET a 1"}; /* the push is a head, or a member */
    struct client *worker = client_open(k->cluster, 1);
    for (size_t i = 0; i < COUNT_OF(before); i++) {
        client_sendf(worker, "BLPOP b 0");
        cluster_run(k->cluster, 100);
        client_sendf(k, "%s\r\nRPUSH b item\r\nSET c 1", before[i]);
        assert_true(next_is_like(k, "+*"));
        client_expect(k, ":1\r\n" OK);
        client_check(k, "LPOP b\r\nSET c 1", "$-1\r\n" OK);
        client_expect(worker, "*2\r\n$1\r\nb\r\n$4\r\nitem\r\n");
    }
}

TEST(a_blocked_client_is_served_before_the_commands_that_follow_the_reply_of_a_batch)
{
    struct cluster c;
    push_and_pop(begin(&c, 4, true));
    cluster_deinit(&c);
}

/* ---- Q2: nothing follows a failed write ---- */

TEST(nothing_runs_after_a_write_that_timed_out)
{
    struct cluster c;
    struct client *holder = begin(&c, 4, true), *k = client_open(&c, 1);
    hold_a(holder);
    client_sendf(k, "SET c 1\r\nSET a 1\r\nSET b 1\r\nSET d 1");
    cluster_run(&c, 15000);
    client_expect(k, OK);
    assert_true(next_is_like(k, "-TRYAGAIN*"));
    assert_true(next_is_like(k, HALTED));
    assert_true(next_is_like(k, HALTED));
    client_check(holder, "ROLLBACK", OK);
    client_check(k, "EXISTS a b d", ":0\r\n");
    cluster_deinit(&c);
}

/* The second write waits at the leader, behind the first, when that one times out there. */
TEST(no_write_runs_behind_one_that_the_leader_has_dropped)
{
    for (uint32_t distance = 0; distance < 2; distance++) {
        struct cluster c;
        struct client *holder = begin(&c, 1, true);
        struct client *k = client_open(&c, (cluster_leader(&c, 0) + distance) % 3);
        hold_a(holder);
        client_sendf(k, "SET a 1");
        cluster_run(&c, 1000);
        client_sendf(k, "SET b 1\r\nGET b");
        cluster_run(&c, 15000);
        assert_true(next_is_like(k, "-TRYAGAIN*locked*"));
        assert_true(next_is_like(k, HALTED));
        assert_true(next_is_like(k, HALTED));
        client_check(k, "EXISTS b\r\nSET b 1", ":0\r\n" OK);
        cluster_deinit(&c);
    }
}

/* The client resends everything after the close, so the second command must not have run. */
TEST(nothing_runs_behind_a_script_whose_timeout_closes_the_connection)
{
    struct cluster c;
    struct client *holder = begin(&c, 1, false);
    struct client *k = client_open(&c, cluster_other(&c, 0));
    hold_a(holder);
    client_sendf(k, SET_IN_LUA("a") " 1 a");
    cluster_run(&c, 1000);
    client_sendf(k, "INCR b");
    cluster_run(&c, 15000);
    assert_true(!k->conn && !k->got.size);
    client_check(holder, "EXISTS b", ":0\r\n");
    cluster_deinit(&c);
}

TEST(the_text_of_a_scripts_error_does_not_halt_its_pipeline)
{
    for (uint32_t groups = 1; groups <= 4; groups += 3) {
        struct cluster c;
        (void)begin(&c, groups, true);
        for (uint32_t node = 0; node < 3; node++) {
            struct client *k = client_open(&c, node);
            for (enum error_code code = ERROR_ERR; code < ERROR_CODE_COUNT; code++) {
                client_sendf(k,
                             "EVAL \"return {err = '%s mine'}\" 1 a\r\nPUBLISH news x\r\nSET b 1",
                             error_code_name(code));
                assert_true(next_is_like(k, "-* mine\r\n"));
                client_expect(k, ":0\r\n" OK);
            }
        }
        cluster_deinit(&c);
    }
}

/* The parser has not reached these commands when the write fails. */
TEST(a_halted_pipeline_still_changes_the_state_of_its_connection)
{
    struct cluster c;
    struct client *holder = begin(&c, 4, true), *k = client_open(&c, 1);
    hold_a(holder);
    client_sendf(k, "SET a 1\r\nREADWRITE\r\nSELECT 1\r\nMULTI\r\nSET b 1\r\nEXEC\r\nBEGIN\r\nSET "
                    "c 1\r\nCOMMIT");
    cluster_run(&c, 15000);
    assert_true(next_is_like(k, "-TRYAGAIN*"));
    client_expect(k, OK OK OK);
    assert_true(next_is_like(k, HALTED));
    assert_true(next_is_like(k, HALTED));
    client_expect(k, OK);
    assert_true(next_is_like(k, HALTED));
    assert_true(next_is_like(k, HALTED));
    client_check(k, "SET d 1", OK);
    client_check(holder, "ROLLBACK", OK);
    client_check(holder, "SELECT 1\r\nEXISTS b c d", OK ":1\r\n");
    cluster_deinit(&c);
}

static void publish_behind_timeout(uint32_t groups)
{
    struct cluster c;
    struct client *holder = begin(&c, groups, true), *subscriber = client_open(&c, 1);
    struct client *k = client_open(&c, (cluster_leader(&c, groups - 1) + 1) % 3);
    client_sendf(subscriber, "SUBSCRIBE news");
    assert_true(next_is_like(subscriber, "*subscribe*"));
    hold_a(holder);
    client_sendf(k, "SET a 1");
    cluster_run(&c, 2);
    client_sendf(k, "PUBLISH news x");
    cluster_run(&c, 15000);
    assert_true(next_is_like(k, "-TRYAGAIN*"));
    assert_true(next_is_like(k, HALTED));
    assert_int_equal(subscriber->got.size, 0);
    cluster_deinit(&c);
}

TEST(no_message_is_published_after_a_write_that_timed_out)
{
    publish_behind_timeout(1);
    publish_behind_timeout(4);
}

/* Sends `count` writes of a and then one of b. The leader of a dies before it confirms any. */
static void lose_leader_of_a(uint32_t count)
{
    struct cluster c;
    struct buf text = {0};
    (void)begin(&c, 4, true);
    uint32_t leader = leader_of(&c, "a"), own = (leader + 1) % 3;
    struct client *k = client_open(&c, own);
    cluster_lose_receipts(&c);
    set_disk_ms(&c, 50);
    for (uint32_t i = 0; i < count; i++) buf_printf(&text, "INCR a\r\n");
    client_send(k, buf_bytes(&text));
    cluster_run(&c, 20);
    client_sendf(k, "SET b 1\r\nSET c 1");
    world_block(c.w, leader, own, true);
    cluster_run(&c, 200);
    cluster_kill(&c, leader);
    cluster_run(&c, 15000);
    for (uint32_t i = 0; i < count; i++) assert_true(next_is_like(k, "-UNKNOWN*"));
    assert_true(next_is_like(k, HALTED));
    assert_true(next_is_like(k, HALTED));
    client_check(k, "EXISTS b c", ":0\r\n");
    buf_deinit(&text);
    cluster_deinit(&c);
}

TEST(nothing_runs_after_a_write_with_an_unknown_outcome)
{
    lose_leader_of_a(1);
    lose_leader_of_a(3);
}

/* ---- late commands ---- */

/* Sends 40 copies of `line` and a PING. All must fail within one deadline and a margin. */
static void expect_to_fail_together(struct client *k, const char *line)
{
    for (int i = 0; i < 40; i++) client_sendf(k, "%s", line);
    client_sendf(k, "PING");
    cluster_run(k->cluster, 12000);
    if (k->got.size < 7 || memcmp(k->got.data + k->got.size - 7, "+PONG\r\n", 7))
        fail_msg("the pipeline of %s is still waiting", line);
    for (int i = 0; i < 40; i++) assert_true(next_is_like(k, "-*"));
    client_expect(k, "+PONG\r\n");
}

TEST(without_a_majority_the_commands_of_a_pipeline_fail_together, CI)
{
    static const char *const lines[] = {"GET a", "MGET a b", "DBSIZE", "SET a 1", "MSET a 1 b 1"};
    for (uint32_t n = 0; n < 4; n++) {
        struct cluster c;
        struct client *k = begin(&c, n & 1 ? 4 : 1, n & 2);
        cluster_kill(&c, 1);
        cluster_kill(&c, 2);
        cluster_run(&c, 3000);
        for (size_t i = 0; i < COUNT_OF(lines); i++) expect_to_fail_together(k, lines[i]);

        client_sendf(k, "GET a"); /* the next command has its whole deadline again */
        cluster_run(&c, 3000);
        cluster_start(&c, 1);
        client_expect(k, "$-1\r\n");
        cluster_deinit(&c);
    }
}

TEST(commands_that_wait_for_the_same_lock_fail_together_and_others_still_run, CI)
{
    struct cluster c;
    (void)begin(&c, 4, false);
    for (uint32_t node = 0; node < 3; node++) {
        struct client *holder = client_open(&c, 0), *k = client_open(&c, node);
        hold_a(holder);
        expect_to_fail_together(k, "MGET a b");
        expect_to_fail_together(k, "SET a 1");
        client_sendf(k, "MGET a b\r\nMSET c 1 d 1\r\nMGET a b\r\nGET c");
        cluster_run(&c, 12000);
        assert_true(next_is_like(k, "-T*"));
        client_expect(k, OK);
        assert_true(next_is_like(k, "-T*"));
        client_expect(k, "$1\r\n1\r\n");
        client_check(holder, "ROLLBACK", OK);
    }
    cluster_deinit(&c);
}

TEST(other_errors_leave_the_connection_open)
{
    struct cluster c;
    struct client *k = begin(&c, 4, true);
    client_sendf(k, "SET a x\r\nLPUSH a y\r\nSET b 1");
    client_expect(k, OK);
    assert_true(next_is_like(k, "-WRONGTYPE*"));
    client_expect(k, OK);
    client_check(k, "BEGIN TIMEOUT 100", OK);
    client_check(k, "SET a y", OK);
    cluster_run(&c, 1000);
    client_sendf(k, "SET b 2\r\nCOMMIT\r\nGET b");
    assert_true(next_is_like(k, "-TXNABORT*"));
    assert_true(next_is_like(k, "-TXNABORT*"));
    client_expect(k, "$1\r\n1\r\n");
    cluster_join(&c, 3, 0);
    cluster_run(&c, 3000);
    cluster_kill(&c, 2);
    cluster_run(&c, 10000);
    client_sendf(k, "SYNOD NODE REMOVE 3\r\nPING");
    assert_true(next_is_like(k, "-UNKNOWN*marked as dead*"));
    client_expect(k, "+PONG\r\n");
    cluster_deinit(&c);
}

/* ---- failovers, splits and merges ---- */

#define RING_KEYS 8

/* A connection whose nth write stores n in the key n % RING_KEYS of its generation. */
struct producer {
    struct client *client;
    uint32_t generation, sent, unanswered;
    bool failed; /* a write has failed, so the producer must start over */
};

static void produce(struct producer *p, struct prng *random)
{
    static const char *const before[] = {"SET", "SET", "SET", "MULTI\r\nSET",
                                         "EVAL \"redis.call('SET',ARGV[1],ARGV[2])\" 1 other"};
    struct buf text = {0}, *got = &p->client->got;
    for (int64_t size; (size = reply_parse_size(buf_bytes(got))) > 0; p->unanswered--) {
        p->failed |= got->data[0] == '-';
        buf_drop_front(got, (size_t)size);
    }
    if (p->unanswered > 20 || p->failed) return;
    for (uint64_t left = 1 + prng_below(random, 12); left; left--) {
        const char *words = before[prng_below(random, COUNT_OF(before))];
        bool multi = words[0] == 'M';
        p->sent++;
        p->unanswered += multi ? 3 : 1;
        if (words[0] == 'S' && !prng_below(random, 4))
            buf_printf(&text, "IDEMPOTENT t%u:%u ", p->generation, p->sent);
        buf_printf(&text, "%s %u:%u %u\r\n%s", words, p->generation, p->sent % RING_KEYS, p->sent,
                   multi ? "EXEC\r\n" : "");
    }
    client_send(p->client, buf_bytes(&text));
    buf_deinit(&text);
}

/* The keys must hold the last RING_KEYS numbers of a prefix of the writes. Returns its length. */
static int64_t check_prefix(struct client *observer, uint32_t generation)
{
    struct buf text = {0};
    int64_t low = INT64_MAX, high = 0;
    buf_printf(&text, "MGET");
    for (uint32_t i = 0; i < RING_KEYS; i++) buf_printf(&text, " %u:%u", generation, i);
    client_sendf(observer, "%.*s", (int)text.size, (const char *)text.data);
    struct parsed_reply all = reply_parse(client_reply(observer, &text));
    assert_int_equal(all.type, REPLY_TYPE_ARRAY);
    for (struct parsed_reply item; reply_parse_next(&all, &item);) {
        int64_t n = 0;
        (void)bytes_to_i64(item.bytes, &n);
        low = n < low ? n : low, high = n > high ? n : high;
    }
    if (high - low >= RING_KEYS)
        fail_msg("write %lld is visible before write %lld", (long long)high,
                 (long long)low + RING_KEYS);
    buf_deinit(&text);
    return high;
}

/* Splits or merges a group, or restarts node 1 or 2. The cluster may reject the change. */
static void disturb(struct client *admin, struct prng *random)
{
    struct cluster *c = admin->cluster;
    const struct node *n = c->member[0].node;
    uint32_t group = node_group_id(n, (uint32_t)prng_below(random, node_group_count(n)));
    uint32_t kind = (uint32_t)prng_below(random, 4);
    if (kind >= 2)
        return client_sendf(admin, "SYNOD GROUP %s %u", kind == 2 ? "SPLIT" : "MERGE", group);
    cluster_kill(c, 1 + kind);
    cluster_run(c, 100);
    cluster_start(c, 1 + kind);
    client_sendf(admin, "SYNOD GROUP TRANSFER %u %u", group, 3 - kind);
}

TEST(readers_see_a_prefix_of_the_writes_during_failovers_splits_and_merges, CI)
{
    struct cluster c;
    struct prng random;
    struct client *admin = begin(&c, 4, true), *observer = client_open(&c, 0);
    struct producer p = {client_open(&c, 0)};
    int64_t applied = 0;
    prng_init(&random, 1);
    set_disk_ms(&c, 3);
    for (uint32_t step = 1; step <= 600; step++) {
        if (!p.client->conn || (p.failed && !p.unanswered)) {
            applied += check_prefix(observer, p.generation);
            p = (struct producer){client_open(&c, 0), p.generation + 1};
        }
        produce(&p, &random);
        cluster_run(&c, 1 + prng_below(&random, 10));
        if (step % 20 == 0) disturb(admin, &random);
        (void)check_prefix(observer, p.generation);
    }
    assert_true(applied + check_prefix(observer, p.generation) > 500);
    cluster_deinit(&c);
}

/* ---- the notice ---- */

/* Splits twice, and returns how many events mention the setting. */
static int count_notices(bool ordered)
{
    struct cluster c;
    struct buf reply = {0};
    struct client *k = begin(&c, 1, ordered);
    int count = 0;
    for (int i = 0; i < 2; i++, cluster_run(&c, 5000)) {
        client_sendf(k, "SYNOD GROUP SPLIT 0");
        assert_true(next_is_like(k, ":*"));
    }
    client_sendf(k, "SYNOD EVENTS");
    struct bytes events = client_reply(k, &reply);
    for (size_t at = 0; at < events.size; at++)
        count += bytes_starts_with(bytes_of(events.data + at, events.size - at),
                                   "ordered-pipelines yes keeps it over all groups");
    buf_deinit(&reply);
    cluster_deinit(&c);
    return count;
}

TEST(the_first_split_reports_that_pipelines_lose_their_order)
{
    assert_int_equal(count_notices(false), 1);
    assert_int_equal(count_notices(true), 0);
}
