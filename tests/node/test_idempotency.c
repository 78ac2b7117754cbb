/* Exactly-once requests on a cluster of real nodes. A request with a token is executed once and
 * always gets the same reply, regardless of the faults between its retries. Keys a, b, c and d are
 * in slots 15495, 3300, 7365 and 11298, in four different groups. */
#include "cluster.h"

#include "node/core/clock.h"
#include "node/core/core.h"

#include "base/array.h"
#include "base/prng.h"

static void send_exec(struct client *k, const char *token)
{
    client_check(k, "MULTI", "+OK\r\n");
    client_check(k, "DECR a", QUEUED);
    client_check(k, "TIME", QUEUED); /* node-local, and different each time */
    client_check(k, "INCR b", QUEUED);
    client_sendf(k, "IDEMPOTENT %s EXEC", token);
}

/* Sends one request of each kind, single-group and cross-group, and checks for the same replies
 * each time. */
static void send_all(struct cluster *c, uint32_t node)
{
    struct client *k = client_open(c, node);
    struct buf reply = {0};
    client_check(k, "IDEMPOTENT t1 INCR a", ":1\r\n");
    client_check(k, "IDEMPOTENT t2 SET a 7 GET", "$1\r\n1\r\n");
    client_check(k, "IDEMPOTENT t3 MSETNX a 1 b 2", ":0\r\n");
    client_check(k, "IDEMPOTENT t4 MSET b 10 c 20", "+OK\r\n");
    client_check(k, "IDEMPOTENT t5 RENAME c d", "+OK\r\n");
    client_check(k, "IDEMPOTENT t6 HSET b f v",
                 "-WRONGTYPE Operation against a key holding the wrong kind of value\r\n");
    send_exec(k, "t7");
    struct bytes r = client_reply(k, &reply);
    assert_memory_equal(r.data, "*3\r\n:6\r\n*2\r\n", 12);
    assert_memory_equal(r.data + r.size - 5, ":11\r\n", 5);
    client_close(k);
    buf_deinit(&reply);
}

static void expect_state(struct cluster *c, uint32_t node)
{
    struct client *k = client_open(c, node);
    client_check(k, "MGET a b c d", "*4\r\n$1\r\n6\r\n$2\r\n11\r\n$-1\r\n$2\r\n20\r\n");
    client_check(k, "DBSIZE", ":3\r\n");
    client_close(k);
}

static void resend_all(struct cluster *c)
{
    for (uint32_t n = 0; n < c->nodes; n++) {
        if (!c->member[n].node) continue;
        send_all(c, n);
        expect_state(c, n);
    }
}

TEST(any_node_repeats_the_first_reply)
{
    struct cluster c;
    cluster_init(&c, 3, 4, 3);
    resend_all(&c);
    cluster_deinit(&c);
}

TEST(the_first_reply_survives_failovers_and_restarts)
{
    struct cluster c;
    cluster_init(&c, 3, 4, 3);
    send_all(&c, 0);
    for (uint32_t n = 0; n < 3; n++) {
        cluster_kill(&c, n);
        cluster_settle(&c);
        resend_all(&c);
        cluster_start(&c, n);
        cluster_settle(&c);
    }
    for (uint32_t n = 0; n < 3; n++) cluster_kill(&c, n);
    for (uint32_t n = 0; n < 3; n++) cluster_start(&c, n);
    cluster_settle(&c);
    resend_all(&c);
    cluster_deinit(&c);
}

TEST(the_first_reply_moves_with_its_slot)
{
    struct cluster c;
    cluster_init(&c, 3, 2, 3);
    struct client *k = client_open(&c, 0);
    cluster_run(&c, 2000);
    send_all(&c, 0);
    client_sendf(k, "SYNOD GROUP SPLIT 1 12000"); /* between d and a */
    cluster_run(&c, 3000);
    client_sendf(k, "SYNOD GROUP SPLIT 0 5000"); /* between b and c */
    cluster_run(&c, 3000);
    resend_all(&c);
    client_sendf(k, "SYNOD GROUP MERGE 1");
    cluster_run(&c, 3000);
    resend_all(&c);
    struct buf reply = {0};
    for (int i = 0; i < 3; i++) assert_int_equal(client_reply(k, &reply).data[0], ':');
    buf_deinit(&reply);
    cluster_deinit(&c);
}

TEST(the_first_reply_is_included_in_snapshot_transfers)
{
    struct cluster c;
    cluster_init_small(&c, 3, 1, 3);
    cluster_kill(&c, 2);
    cluster_settle(&c);
    send_all(&c, 0);
    struct client *k = client_open(&c, 0);
    for (int i = 0; i < 400; i++) {
        client_check(k, "SETRANGE big 1999 x", ":2000\r\n");
    }
    client_check(k, "DEL big", ":1\r\n");
    cluster_start(&c, 2);
    cluster_run(&c, 5000);
    assert_true(c.member[2].installs > 0);
    client_sendf(k, "SYNOD GROUP TRANSFER 0 3");
    cluster_run(&c, 3000);
    assert_int_equal(cluster_leader(&c, 0), 2);
    resend_all(&c);
    cluster_deinit(&c);
}

/* ---- concurrent requests ---- */

TEST(concurrent_copies_of_a_request_are_executed_once)
{
    static const char *const commands[] = {"INCR a", "MSETNX a 1 b 1", "RENAMENX d c"};
    struct cluster c;
    struct client *k[9];
    struct buf first = {0}, reply = {0};
    cluster_init(&c, 3, 4, 3);
    for (uint32_t i = 0; i < 9; i++) k[i] = client_open(&c, i % 3);
    client_check(k[0], "SET d 1", "+OK\r\n");
    for (int round = 0; round < 60; round++) {
        const char *command = commands[round % 3];
        client_sendf(k[0], "DEL b"), (void)client_reply(k[0], &reply);
        for (int i = 0; i < 9; i++) client_sendf(k[i], "IDEMPOTENT r%d %s", round, command);
        buf_clear(&first);
        buf_append_bytes(&first, client_reply(k[0], &reply));
        for (int i = 1; i < 9; i++)
            assert_true(bytes_equal(client_reply(k[i], &reply), buf_bytes(&first)));
    }
    buf_deinit(&first), buf_deinit(&reply);
    cluster_deinit(&c);
}

/* Two different requests use the same token by mistake. One is executed and the other gets an
 * error. Their smallest keys share a slot, but only the token makes them conflict. */
TEST(only_one_of_two_requests_with_the_same_token_is_executed)
{
    struct cluster c;
    struct buf one = {0}, two = {0};
    cluster_init(&c, 3, 4, 3);
    struct client *k = client_open(&c, 0), *l = client_open(&c, 1);
    for (int round = 0; round < 40; round++) {
        client_sendf(k, "IDEMPOTENT r%d MSET {a}k 1 {b} 1", round);
        if (round % 2)
            client_sendf(l, "IDEMPOTENT r%d MSET {a}l 1 {c} 1", round);
        else
            client_sendf(l, "IDEMPOTENT r%d INCR {a}l", round);
        struct bytes x = client_reply(k, &one), y = client_reply(l, &two);
        assert_int_equal((x.data[0] == '-') + (y.data[0] == '-'), 1);
        if (x.data[0] == '-') assert_memory_equal(x.data, "-ERR this IDEMPOTENT token", 26);
        if (y.data[0] == '-') assert_memory_equal(y.data, "-ERR this IDEMPOTENT token", 26);
    }
    buf_deinit(&one), buf_deinit(&two);
    cluster_deinit(&c);
}

TEST(the_stored_reply_is_returned_before_watched_keys_are_checked)
{
    for (int several = 0; several < 2; several++) {
        struct cluster c;
        cluster_init(&c, 3, 4, 3);
        struct client *k = client_open(&c, 0), *other = client_open(&c, 1);
        for (int round = 0; round < 2; round++) {
            client_check(k, "WATCH a b", "+OK\r\n");
            if (round) client_check(other, several ? "SET b 9" : "SET a 9", "+OK\r\n");
            client_check(k, "MULTI", "+OK\r\n");
            client_check(k, "INCR a", QUEUED);
            client_check(k, several ? "INCR c" : "INCR {a}c", QUEUED);
            client_check(k, "IDEMPOTENT t EXEC", "*2\r\n:1\r\n:1\r\n");
        }
        client_check(k, "WATCH a", "+OK\r\n");
        client_check(other, "SET a 5", "+OK\r\n");
        client_check(other, "WATCH a", "+OK\r\n");
        for (int round = 0; round < 2; round++) { /* the nil reply is stored too */
            client_check(k, "MULTI", "+OK\r\n");
            client_check(k, "INCR a", QUEUED);
            client_check(k, several ? "INCR c" : "INCR {a}c", QUEUED);
            client_check(k, "IDEMPOTENT u EXEC", "*-1\r\n");
        }
        /* Storing that reply does not count as a write to a. */
        client_check(other, "MULTI", "+OK\r\n");
        client_check(other, "GET a", QUEUED);
        client_check(other, "EXEC", "*1\r\n$1\r\n5\r\n");
        client_check(k, several ? "MGET a c" : "MGET a {a}c", "*2\r\n$1\r\n5\r\n$1\r\n1\r\n");
        cluster_deinit(&c);
    }
}

/* ---- crashes ---- */

/* Sends two requests and crashes the node `victim` after `steps` steps of 100 us. Then resends both
 * requests through another node. */
static void send_and_crash(struct cluster *c, int steps, uint32_t victim, int64_t *done)
{
    struct client *k = client_open(c, 0), *l = client_open(c, 0);
    struct buf reply = {0}, text = {0};
    bool lost = victim == 0;
    client_sendf(k, "IDEMPOTENT one%d INCR d", steps);
    client_sendf(l, "MULTI"), client_sendf(l, "INCR a"), client_sendf(l, "INCR b");
    client_sendf(l, "IDEMPOTENT two%d EXEC", steps);
    for (int i = 0; i < steps; i++) world_run(c->w, world_now(c->w) + 100000, NULL);
    cluster_kill(c, victim);
    cluster_settle(c);
    ++*done;
    buf_printf(&text, ":%lld\r\n", (long long)*done);
    struct buf pair = {0};
    buf_printf(&pair, "*2\r\n:%lld\r\n:%lld\r\n", (long long)*done, (long long)*done);
    buf_u8(&text, 0), buf_u8(&pair, 0);
    if (lost) client_close(k), client_close(l);
    if (!lost) { /* the node has retried by itself, so no client gets -UNKNOWN */
        client_expect(k, (const char *)text.data);
        client_expect(l, "+OK\r\n+QUEUED\r\n+QUEUED\r\n");
        client_expect(l, (const char *)pair.data);
    }
    struct client *again = client_open(c, victim == 1 ? 2 : 1);
    client_sendf(again, "IDEMPOTENT one%d INCR d", steps);
    client_expect(again, (const char *)text.data);
    client_check(again, "MULTI", "+OK\r\n");
    client_check(again, "INCR a", QUEUED), client_check(again, "INCR b", QUEUED);
    client_sendf(again, "IDEMPOTENT two%d EXEC", steps);
    client_expect(again, (const char *)pair.data);
    client_close(again);
    if (!lost) client_close(k), client_close(l);
    cluster_start(c, victim);
    cluster_settle(c);
    cluster_run(c, 500);
    buf_deinit(&reply), buf_deinit(&text), buf_deinit(&pair);
}

TEST(a_leader_crash_is_invisible_to_a_client_with_a_token, CI)
{
    struct cluster c;
    int64_t done = 0;
    cluster_init(&c, 3, 4, 3);
    for (int steps = 0; steps < 60; steps += 2)
        send_and_crash(&c, steps, 1 + (uint32_t)steps / 2 % 2, &done);
    cluster_deinit(&c);
}

TEST(another_node_repeats_the_reply_after_the_clients_node_crashes, CI)
{
    struct cluster c;
    int64_t done = 0;
    cluster_init(&c, 3, 4, 3);
    for (int steps = 0; steps < 60; steps += 2) send_and_crash(&c, steps, 0, &done);
    cluster_deinit(&c);
}

/* The node retries for ten seconds without finding a leader. The last attempt certainly had no
 * effect, but the first one may have had. */
TEST(a_request_with_an_unknown_outcome_is_never_reported_as_not_executed)
{
    struct cluster c;
    struct buf reply = {0};
    cluster_init(&c, 3, 1, 3);
    while (cluster_leader(&c, 0) == 0) {
        cluster_resign(&c, 0);
        cluster_run(&c, 1000);
    }
    struct client *k = client_open(&c, 0);
    client_check(k, "IDEMPOTENT t0 INCR a", ":1\r\n");
    for (uint32_t n = 0; n < 3; n++) world_disk(c.w, n)->write_ns = 5000000;
    client_sendf(k, "IDEMPOTENT t1 INCR a");
    cluster_run(&c, 2);
    cluster_kill(&c, 1), cluster_kill(&c, 2);
    assert_memory_equal(client_reply(k, &reply).data, "-UNKNOWN", 8);
    client_sendf(k, "IDEMPOTENT t2 INCR a"); /* never sent to a leader */
    assert_memory_equal(client_reply(k, &reply).data, "-CLUSTERDOWN", 12);
    cluster_start(&c, 1), cluster_start(&c, 2);
    cluster_settle(&c);
    client_check(k, "IDEMPOTENT t1 INCR a", ":2\r\n");
    client_check(k, "IDEMPOTENT t2 INCR a", ":3\r\n");
    buf_deinit(&reply);
    cluster_deinit(&c);
}

/* ---- rejected requests ---- */

#define TOO_LARGE                                                                                  \
    "-ERR the reply is larger than the 64 KiB that can be stored for an idempotency token; "       \
    "nothing was changed, request less data with a new token\r\n"

static void send_with_large_replies(struct client *k)
{
    static const char *const transactions[][2] = {{"INCR {a}n", "IDEMPOTENT one-group EXEC"},
                                                  {"INCR b", "IDEMPOTENT two-groups EXEC"},
                                                  {"FLUSHALL", "IDEMPOTENT all-groups EXEC"}};
    client_check(k, "IDEMPOTENT plain GETDEL a", TOO_LARGE);
    for (size_t i = 0; i < COUNT_OF(transactions); i++) {
        client_check(k, "MULTI", "+OK\r\n");
        client_check(k, "GETDEL a", QUEUED);
        client_check(k, transactions[i][0], QUEUED);
        client_check(k, transactions[i][1], TOO_LARGE);
    }
}

TEST(a_request_whose_reply_is_too_large_to_store_has_no_effect_and_neither_have_its_copies)
{
    struct cluster c;
    cluster_init(&c, 3, 4, 3);
    struct client *k = client_open(&c, 0);
    client_check(k, "SETRANGE a 69999 x", ":70000\r\n");
    send_with_large_replies(k);
    client_check(k, "STRLEN a", ":70000\r\n");
    client_check(k, "SET a small", "+OK\r\n");
    for (uint32_t n = 0; n < c.nodes; n++) send_with_large_replies(client_open(&c, n));
    client_check(k, "GET a", "$5\r\nsmall\r\n");
    client_check(k, "DBSIZE", ":1\r\n");
    cluster_deinit(&c);
}

TEST(commands_that_cannot_have_a_token_are_rejected)
{
    struct cluster c;
    cluster_init(&c, 3, 4, 3);
    struct client *k = client_open(&c, 0);
    client_check(k, "IDEMPOTENT t SET a 1", "+OK\r\n");
    client_check(k, "IDEMPOTENT t GET a", "$1\r\n1\r\n"); /* reads ignore the token */
    client_check(k, "IDEMPOTENT t MGET a b", "*2\r\n$1\r\n1\r\n$-1\r\n");
    client_check(
        k, "IDEMPOTENT t FLUSHALL",
        "-ERR IDEMPOTENT supports only EXEC, COMMIT and commands on keys, not 'flushall'\r\n");
    client_check(k, "IDEMPOTENT t SYNOD ONCE u INCR a",
                 "-ERR unknown subcommand 'ONCE'. Try SYNOD HELP.\r\n");
    client_check(k, "IDEMPOTENT t EXEC", "-ERR EXEC without MULTI\r\n");
    client_check(k, "MULTI", "+OK\r\n");
    client_check(k, "IDEMPOTENT t INCR a",
                 "-ERR IDEMPOTENT is not allowed for a queued command; put the token on the whole "
                 "transaction with IDEMPOTENT token EXEC\r\n");
    client_check(k, "IDEMPOTENT t EXEC",
                 "-EXECABORT Transaction discarded because of previous errors.\r\n");
    client_check(k, "MULTI", "+OK\r\n");
    client_check(k, "INCR a", QUEUED);
    client_check(
        k, "IDEMPOTENT t EXEC now",
        "-EXECABORT Transaction discarded because of: wrong number of arguments for 'exec' "
        "command\r\n");
    client_check(k, "GET a", "$1\r\n1\r\n");
    /* Any rejected EXEC ends the transaction. */
    client_check(k, "MULTI", "+OK\r\n");
    client_check(k, "INCR a", QUEUED);
    client_check(
        k, "IDEMPOTENT 0123456789012345678901234567890123456789012345678901234567890123x EXEC",
        "-ERR an IDEMPOTENT token must be 1 to 64 bytes long\r\n");
    client_check(k, "GET a", "$1\r\n1\r\n");
    cluster_deinit(&c);
}

/* Commands with and without tokens alternate in one pipeline. */
TEST(tokens_do_not_disturb_the_order_of_a_connection)
{
    struct cluster c;
    cluster_init(&c, 3, 4, 3);
    for (uint32_t n = 0; n < 3; n++) {
        struct client *k = client_open(&c, n);
        client_check(k, "DEL a", n ? ":1\r\n" : ":0\r\n");
        for (int i = 0; i < 200; i += 2) {
            client_sendf(k, "IDEMPOTENT n%u.%d INCR a", n, i);
            client_sendf(k, "INCR a");
        }
        for (int i = 1; i <= 200; i++) {
            char text[16];
            snprintf(text, sizeof text, ":%d\r\n", i);
            client_expect(k, text);
        }
        client_close(k);
    }
    cluster_deinit(&c);
}

/* The leader crashes at each step between receiving the pipeline and answering it. In the last
 * round, it has committed the write, and all its replies are lost. */
TEST(a_resent_read_does_not_see_a_later_write_with_a_token)
{
    enum { LAST = 60 };
    struct cluster c;
    struct buf reply = {0};
    cluster_init(&c, 3, 1, 3);
    for (int steps = 0; steps <= LAST; steps += 2) {
        uint32_t leader = cluster_leader(&c, 0), origin = cluster_other(&c, 0);
        struct client *k = client_open(&c, origin);
        struct client *other = client_open(&c, leader);
        cluster_lose_receipts(&c);
        client_check(other, "PING", "+PONG\r\n");
        client_check(k, "SET a 0", "+OK\r\n");
        cluster_run(&c, 600); /* the leader delays writes until that receipt is released */
        client_sendf(other, "SET a 0"); /* the read's reply waits for this write */
        client_sendf(k, "GET a\r\nIDEMPOTENT token%d INCR a", steps);
        world_block(c.w, leader, origin, steps == LAST);
        for (int i = 0; i < steps; i++) world_run(c.w, world_now(c.w) + 100000, NULL);
        if (steps == LAST) cluster_run(&c, 100);
        cluster_kill(&c, leader);

        struct bytes read = client_reply(k, &reply);
        assert_true(bytes_equal(read, BYTES("$1\r\n0\r\n")) ||
                    bytes_starts_with(read, "-TRYAGAIN"));
        client_expect(k, ":1\r\n");
        client_close(k);
        world_block(c.w, leader, origin, false);
        cluster_start(&c, leader);
        cluster_settle(&c);
    }
    buf_deinit(&reply);
    cluster_deinit(&c);
}

/* The first write may have been rejected, and a retry would then follow the second one. */
TEST(without_receipts_two_pipelined_writes_with_tokens_are_left_to_the_client)
{
    struct cluster c;
    SCOPED_BUF reply = {0};
    const char *pipeline = "IDEMPOTENT first INCR a\r\nIDEMPOTENT second INCR a";
    cluster_init(&c, 3, 1, 3);
    uint32_t leader = cluster_leader(&c, 0);
    struct client *k = client_open(&c, cluster_other(&c, 0));
    cluster_lose_receipts(&c);
    client_check(k, "SET a 0", "+OK\r\n");
    for (uint32_t i = 0; i < 3; i++) world_disk(c.w, i)->write_ns = 20 * MILLISECOND;
    client_sendf(k, "%s", pipeline);
    cluster_run(&c, 10);
    cluster_kill(&c, leader);
    for (int i = 0; i < 2; i++) assert_true(bytes_starts_with(client_reply(k, &reply), "-UNKNOWN"));
    client_check(k, pipeline, ":1\r\n:2\r\n");
    cluster_deinit(&c);
}

TEST(stored_replies_expire_after_a_day)
{
    struct cluster c;
    cluster_init(&c, 3, 4, 3);
    send_all(&c, 0);
    for (uint32_t n = 0; n < 3; n++) world_wall_jump(c.w, n, 24 * 3600 * 1000 + 1000);
    cluster_run(&c, CLOCK_JUMP_CONFIRM_MS + 1000);
    struct client *k = client_open(&c, 0);
    client_check(k, "IDEMPOTENT t1 INCR a", ":7\r\n");
    cluster_deinit(&c);
}

/* The token's lock is ordered after all keys, regardless of the token's bytes. */
TEST(the_last_of_many_keys_is_watched_too)
{
    struct cluster c;
    cluster_init(&c, 3, 4, 3);
    struct client *k = client_open(&c, 0), *other = client_open(&c, 1);
    client_check(k, "WATCH d", "+OK\r\n");
    client_check(other, "SET d 1", "+OK\r\n");
    client_check(k, "MULTI", "+OK\r\n");
    client_check(k, "MSET a 2 b 2 c 2 d 2", QUEUED);
    client_check(k, "IDEMPOTENT t EXEC", "*-1\r\n");
    client_check(k, "MGET a d", "*2\r\n$-1\r\n$1\r\n1\r\n");
    cluster_deinit(&c);
}

/* Each request stores the only token in its cluster, either by a single log entry or by a
 * transaction. */
TEST(flushdb_deletes_keys_and_keeps_tokens)
{
    static const char *const requests[][3] = {{"IDEMPOTENT t INCR a", ":1\r\n", ":1\r\n"},
                                              {"IDEMPOTENT t MSET a 1 b 1", "+OK\r\n", "+OK\r\n"},
                                              {"BEGIN\r\nSET a 1\r\nIDEMPOTENT t COMMIT",
                                               "+OK\r\n+OK\r\n+OK\r\n",
                                               "+OK\r\n+OK\r\n+REPEATED\r\n"}};
    for (size_t i = 0; i < sizeof requests / sizeof *requests; i++) {
        struct cluster c;
        cluster_init(&c, 3, 4, 3);
        struct client *k = client_open(&c, 0);
        client_check(k, requests[i][0], requests[i][1]);
        for (int restart = 0; restart < 2; restart++) {
            client_check(k, "MSET c 1 d 1\r\nFLUSHDB\r\nDBSIZE", "+OK\r\n+OK\r\n:0\r\n");
            client_check(k, "MULTI\r\nFLUSHDB\r\nEXEC", "+OK\r\n" QUEUED "*1\r\n+OK\r\n");
            client_check(k, requests[i][0], requests[i][2]);
            client_check(k, "DBSIZE", ":0\r\n");
            for (uint32_t n = 0; n < 3; n++) cluster_kill(&c, n);
            for (uint32_t n = 0; n < 3; n++) cluster_start(&c, n);
            cluster_settle(&c);
            k = client_open(&c, 0);
        }
        client_check(k, "FLUSHALL", "+OK\r\n");
        client_check(k, requests[i][0], requests[i][2]);
        client_check(k, "EXISTS a", ":0\r\n");
        cluster_deinit(&c);
    }
}

TEST(flushdb_keeps_a_token_that_a_split_has_moved)
{
    struct cluster c;
    cluster_init(&c, 3, 1, 3);
    struct client *k = client_open(&c, 0);
    cluster_run(&c, 2000);
    client_check(k, "IDEMPOTENT t INCR a\r\nSYNOD GROUP SPLIT 0", ":1\r\n:1\r\n");
    cluster_run(&c, 3000);
    client_check(k, "FLUSHDB\r\nIDEMPOTENT t INCR a\r\nDBSIZE", "+OK\r\n:1\r\n:0\r\n");
    cluster_deinit(&c);
}

TEST(a_commit_keeps_its_token_if_its_first_command_declares_no_key)
{
    static const char *const rest[] = {"PING", "SET b 1", "SET c 1"};
    struct cluster c;
    cluster_init(&c, 3, 4, 3);
    for (uint32_t i = 0; i < 3; i++) {
        struct client *k = client_open(&c, i);
        client_check(k, "BEGIN", "+OK\r\n");
        client_check(k, "EVAL \"redis.call('INCR', 'a') return 0\" 0", ":0\r\n");
        client_check(k, rest[i], i ? "+OK\r\n" : "+PONG\r\n");
        client_check(k, "IDEMPOTENT t COMMIT", i ? "+REPEATED\r\n" : "+OK\r\n");
        client_check(k, "MGET a b c", "*3\r\n$1\r\n1\r\n$-1\r\n$-1\r\n");
    }
    cluster_deinit(&c);
}

static void expect_reuse_error(struct client *k)
{
    SCOPED_BUF storage = {0};
    assert_true(
        bytes_starts_with(client_reply(k, &storage), "-ERR this IDEMPOTENT token was already"));
}

TEST(a_retry_with_its_keys_in_another_order_is_not_applied_again)
{
    for (uint32_t groups = 1; groups <= 4; groups += 3) {
        struct cluster c;
        cluster_init(&c, 3, groups, 3);
        struct client *k = client_open(&c, 0);
        client_check(k, "IDEMPOTENT t MSET c 1 d 1\r\nDEL c d", "+OK\r\n:2\r\n");
        client_sendf(k, "IDEMPOTENT t MSET d 1 c 1");
        expect_reuse_error(k);
        client_check(k, "MULTI\r\nINCR d\r\nINCR c\r\nIDEMPOTENT u EXEC",
                     "+OK\r\n" QUEUED QUEUED "*2\r\n:1\r\n:1\r\n");
        client_check(k, "WATCH a\r\nMULTI\r\nINCR c\r\nINCR d\r\nIDEMPOTENT u EXEC",
                     "+OK\r\n+OK\r\n" QUEUED QUEUED);
        expect_reuse_error(k);
        client_check(k, "MGET c d", "*2\r\n$1\r\n1\r\n$1\r\n1\r\n");
        cluster_deinit(&c);
    }
}

TEST(a_commit_finds_its_token_after_the_same_first_command_or_the_same_keys)
{
    struct cluster c;
    cluster_init(&c, 3, 4, 3);
    struct client *k = client_open(&c, 0);
    client_check(k, "BEGIN\r\nMSET d 1 c 1\r\nSET a 1\r\nIDEMPOTENT t COMMIT",
                 "+OK\r\n+OK\r\n+OK\r\n+OK\r\n");
    client_check(k, "BEGIN\r\nMSET c 2 d 2\r\nSET b 2\r\nIDEMPOTENT t COMMIT",
                 "+OK\r\n+OK\r\n+OK\r\n+REPEATED\r\n");
    client_check(k, "BEGIN\r\nSET a 2\r\nMSET c 2 d 2\r\nIDEMPOTENT t COMMIT",
                 "+OK\r\n+OK\r\n+OK\r\n+REPEATED\r\n");
    client_check(k, "MGET a b c", "*3\r\n$1\r\n1\r\n$-1\r\n$1\r\n1\r\n");
    cluster_deinit(&c);
}

TEST(a_commit_keeps_its_token_if_its_write_commands_changed_nothing)
{
    struct cluster c;
    cluster_init(&c, 3, 4, 3);
    struct client *k = client_open(&c, 0);
    client_check(k, "BEGIN\r\nDEL a\r\nIDEMPOTENT t COMMIT", "+OK\r\n:0\r\n+OK\r\n");
    client_check(k, "SET a 1", "+OK\r\n");
    client_check(k, "BEGIN\r\nDEL a\r\nIDEMPOTENT t COMMIT", "+OK\r\n:1\r\n+REPEATED\r\n");
    client_check(k, "EXISTS a", ":1\r\n");
    cluster_deinit(&c);
}

TEST(a_transaction_that_only_publishes_keeps_its_token)
{
    struct cluster c;
    cluster_init(&c, 3, 4, 3);
    struct client *k = client_open(&c, 0), *listener = client_open(&c, 1);
    client_check(listener, "SUBSCRIBE c", "*3\r\n$9\r\nsubscribe\r\n$1\r\nc\r\n:1\r\n");
    for (int i = 0; i < 2; i++) {
        client_check(k, "BEGIN\r\nPUBLISH c 1\r\nIDEMPOTENT t COMMIT", "+OK\r\n:1\r\n");
        client_expect(k, i ? "+REPEATED\r\n" : "+OK\r\n");
        client_check(k, "MULTI\r\nEXISTS a\r\nPUBLISH c 2\r\nIDEMPOTENT u EXEC",
                     "+OK\r\n" QUEUED QUEUED "*2\r\n:0\r\n:1\r\n");
    }
    client_check(k, "MULTI\r\nPUBLISH c 3\r\nIDEMPOTENT v EXEC",
                 "+OK\r\n" QUEUED "-ERR a request sent with IDEMPOTENT must have at least one key, "
                 "because its reply is stored in that key's slot\r\n");
    client_check(k, "PUBLISH c 4", ":1\r\n");
#define MESSAGE(text) "*3\r\n$7\r\nmessage\r\n$1\r\nc\r\n$1\r\n" text "\r\n"
    client_expect(listener, MESSAGE("1") MESSAGE("2") MESSAGE("4"));
    cluster_deinit(&c);
}

TEST(a_blocking_command_keeps_its_token)
{
    struct cluster c;
    cluster_init(&c, 3, 4, 3);
    struct client *k = client_open(&c, 0);
    client_check(k, "RPUSH a x y z", ":3\r\n");
    for (int i = 0; i < 2; i++) {
        client_check(k, "IDEMPOTENT t BLPOP a 0", "*2\r\n$1\r\na\r\n$1\r\nx\r\n");
        client_check(k, "IDEMPOTENT u BLMOVE a b LEFT LEFT 0", "$1\r\ny\r\n");
    }
    client_check(k, "LLEN a", ":1\r\n");
    cluster_deinit(&c);
}

#define POPPED(item) "*2\r\n$1\r\na\r\n$1\r\n" item "\r\n"

TEST(every_blocking_command_with_a_token_waits_without_writing)
{
    static const char *const cases[][2] = {
        {"BLPOP a 0", "RPUSH a item"},
        {"BRPOP b a 0", "RPUSH a item"},
        {"BLMPOP 0 2 a {a}2 LEFT", "RPUSH {a}2 item"},
        {"BLMOVE a c LEFT LEFT 0", "RPUSH a item"},
        {"BRPOPLPUSH a {a}3 9", "RPUSH a item"},
        {"BZPOPMIN a 0", "ZADD a 1 item"},
        {"BZPOPMAX a b 0", "ZADD b 1 item"},
        {"BZMPOP 0 1 a MIN", "ZADD a 1 item"},
        {"XREADGROUP GROUP g me BLOCK 0 STREAMS d >", "XADD d * f item"}};
    struct cluster c;
    SCOPED_BUF first = {0}, again = {0};
    cluster_init(&c, 3, 4, 3);
    cluster_run(&c, 10000);
    client_check(client_open(&c, 0), "XGROUP CREATE d g $ MKSTREAM", "+OK\r\n");
    for (uint32_t i = 0; i < COUNT_OF(cases); i++) {
        struct client *k = client_open(&c, i % 3), *other = client_open(&c, (i + 1) % 3);
        client_sendf(k, "IDEMPOTENT t%u %s\r\nPING", i, cases[i][0]);
        cluster_run(&c, 3000);
        uint64_t entries = c.member[0].node->stats.entries;
        cluster_run(&c, 3000);
        assert_int_equal(c.member[0].node->stats.entries, entries);
        assert_int_equal(k->got.size, 0);
        client_sendf(other, "%s\r\nIDEMPOTENT t%u %s", cases[i][1], i, cases[i][0]);
        assert_true(bytes_glob(BYTES("*item*"), client_reply(k, &first), false));
        client_expect(k, "+PONG\r\n");
        (void)client_reply(other, &again);
        assert_true(bytes_equal(client_reply(other, &again), buf_bytes(&first)));
    }
    cluster_deinit(&c);
}

TEST(a_blocking_command_stores_its_nil_when_its_wait_ends)
{
    struct cluster c;
    SCOPED_BUF id = {0};
    cluster_init(&c, 3, 4, 3);
    struct client *k = client_open(&c, 0), *other = client_open(&c, 1);
    uint64_t began = world_now(c.w);
    client_check(k, "IDEMPOTENT t BLPOP a 2", "*-1\r\n");
    assert_in_range(world_now(c.w) - began, 2 * SECOND, 2100 * MILLISECOND);
    client_check(k, "IDEMPOTENT u BLPOP a b 0.001", "*-1\r\n");
    client_sendf(k, "CLIENT ID\r\nIDEMPOTENT v BLPOP a 0");
    cluster_run(&c, 100);
    (void)client_reply(k, &id);
    client_sendf(other, "CLIENT UNBLOCK %.*s", (int)id.size - 3, (char *)id.data + 1);
    client_expect(other, ":1\r\n");
    client_expect(k, "*-1\r\n");

    client_check(other, "RPUSH a x", ":1\r\n");
    client_check(other, "IDEMPOTENT t BLPOP a 2", "*-1\r\n");
    client_check(other, "IDEMPOTENT u BLPOP a b 0.001", "*-1\r\n");
    client_check(other, "IDEMPOTENT v BLPOP a 0", "*-1\r\n");
    cluster_deinit(&c);
}

TEST(a_waiting_command_with_a_token_ignores_a_key_that_gets_another_type)
{
    static const char *const cases[][3] = {
        {"BLPOP {a}2 a 0", "RPUSH a x", POPPED("x")},
        {"BRPOP b a 0", "RPUSH a x", POPPED("x")},
        {"BLMPOP 0 2 b a LEFT", "RPUSH a x", "*2\r\n$1\r\na\r\n*1\r\n$1\r\nx\r\n"},
        {"BZPOPMIN {a}2 a 0", "ZADD a 1 x", "*3\r\n$1\r\na\r\n$1\r\nx\r\n$1\r\n1\r\n"},
        {"BLPOP a b 1", "EXISTS b", "*-1\r\n"},
        {"BLMOVE b a LEFT LEFT 1", "EXISTS b", "*-1\r\n"}};
    struct cluster c;
    cluster_init(&c, 3, 4, 3);
    struct client *k = client_open(&c, 0), *other = client_open(&c, 1);
    for (uint32_t i = 0; i < COUNT_OF(cases); i++) {
        client_sendf(k, "IDEMPOTENT t%u %s", i, cases[i][0]);
        cluster_run(&c, 300);
        client_check(other, "MSET {a}2 text b text", "+OK\r\n");
        client_check(other, cases[i][1], ":1\r\n");
        client_expect(k, cases[i][2]);
        client_sendf(other, "IDEMPOTENT t%u %s", i, cases[i][0]);
        client_expect(other, cases[i][2]);
        client_sendf(other, "IDEMPOTENT first%u %s", i, cases[i][0]);
        client_expect(other,
                      "-WRONGTYPE Operation against a key holding the wrong kind of value\r\n");
        client_check(other, "DEL a {a}2 b", ":2\r\n");
    }
    cluster_deinit(&c);
}

TEST(two_waiting_copies_get_the_same_item_after_a_failover_and_leave_the_next_to_others)
{
    for (int items = 1; items <= 2; items++) {
        struct cluster c;
        struct client *k[3];
        cluster_init(&c, 3, 1, 3);
        uint32_t leader = cluster_leader(&c, 0);
        for (uint32_t i = 0; i < 3; i++, cluster_run(&c, 100)) {
            k[i] = client_open(&c, (leader + 1 + i % 2) % 3);
            client_sendf(k[i], "IDEMPOTENT t%u BLPOP a 0", i / 2);
        }
        cluster_kill(&c, leader);
        cluster_run(&c, 3000);
        client_sendf(client_open(&c, (leader + 1) % 3), items == 1 ? "RPUSH a x" : "RPUSH a x y");
        client_expect(k[0], POPPED("x"));
        client_expect(k[1], POPPED("x"));
        if (items == 2) client_expect(k[2], POPPED("y"));
        cluster_deinit(&c);
    }
}

TEST(a_waiting_command_with_a_token_takes_nothing_after_a_close_or_the_loss_of_its_permission)
{
    struct cluster c;
    cluster_init(&c, 3, 1, 3);
    struct client *admin = client_open(&c, 0), *gone = client_open(&c, 1), *k = client_open(&c, 2);
    client_check(admin, "ACL SETUSER ann on nopass +@all ~a", "+OK\r\n");
    client_check(k, "AUTH ann x\r\nIDEMPOTENT u BLPOP a 0", "+OK\r\n");
    client_sendf(gone, "IDEMPOTENT t BLPOP a 0");
    cluster_run(&c, 500);
    client_close(gone);
    client_check(admin, "ACL SETUSER ann resetkeys", "+OK\r\n");
    client_check(admin, "RPUSH a x y", ":2\r\n");
    cluster_run(&c, 500);
    client_check(admin, "LLEN a", ":2\r\n");
    client_check(admin, "IDEMPOTENT t BLPOP a 0", POPPED("x"));
    cluster_deinit(&c);
}
