/* BEGIN, COMMIT, ROLLBACK and SAVEPOINT on a cluster of real nodes: visibility, conflicts, and
 * cleanup after crashes. Keys a, b, c and d are in four different groups. */
#include "cluster.h"

#define NIL "$-1\r\n"

static bool begins(struct bytes reply, const char *text)
{
    return reply.size >= strlen(text) && memcmp(reply.data, text, strlen(text)) == 0;
}

/* Expects a -TXNABORT reply, and returns the number that it gives for BEGIN RETRY. */
static unsigned long long aborted(struct client *k)
{
    struct buf reply = {0};
    struct bytes got = client_reply(k, &reply);
    if (!begins(got, "-TXNABORT ")) print_error("%.*s\n", (int)got.size, (const char *)got.data);
    assert_true(begins(got, "-TXNABORT "));
    const char *at = memmem(got.data, got.size, "RETRY ", 6);
    assert_non_null(at);
    unsigned long long number = strtoull(at + 6, NULL, 10);
    buf_deinit(&reply);
    return number;
}

TEST(commands_reply_one_by_one_and_are_visible_to_others_only_after_commit)
{
    struct cluster c;
    cluster_init(&c, 3, 4, 3);
    struct client *k = client_open(&c, 0), *other = client_open(&c, 1);
    client_check(k, "MSET a 1 b 2", "+OK\r\n");
    client_check(k, "BEGIN", "+OK\r\n");
    client_check(k, "GET a", "$1\r\n1\r\n");
    client_check(k, "INCRBY a 10", ":11\r\n");
    client_check(k, "GET a", "$2\r\n11\r\n");
    client_check(k, "HSET c f v g w", ":2\r\n");
    client_unpack(k, "c");
    client_check(k, "RENAME c d", "+OK\r\n");
    client_check(k, "HGETALL d", "*4\r\n$1\r\nf\r\n$1\r\nv\r\n$1\r\ng\r\n$1\r\nw\r\n");
    client_check(k, "NOSUCH a",
                 "-ERR unknown command 'NOSUCH', with args beginning with: 'a' \r\n");
    client_check(k, "HSET a f v",
                 "-WRONGTYPE Operation against a key holding the wrong kind of value\r\n");
    client_check(k, "PING", "+PONG\r\n");
    client_check(other, "GET a", "$1\r\n1\r\n"); /* the last committed value */
    client_sendf(other, "INCR a");               /* waits for the lock */
    client_check(k, "MGET a b c", "*3\r\n$2\r\n11\r\n$1\r\n2\r\n" NIL);
    client_check(k, "COMMIT", "+OK\r\n");
    client_expect(other, ":12\r\n");
    client_check(other, "HGET d f", "$1\r\nv\r\n");
    client_check(other, "EXISTS c", ":0\r\n");
    client_check(other, "HSET d f x", ":0\r\n");
    client_check(other, "DBSIZE", ":3\r\n");
    cluster_deinit(&c);
}

TEST(rolled_back_commands_have_no_effect)
{
    struct cluster c;
    cluster_init(&c, 3, 4, 3);
    struct client *k = client_open(&c, 0), *other = client_open(&c, 1);
    client_check(k, "SET a 1", "+OK\r\n");
    client_check(k, "BEGIN", "+OK\r\n");
    client_check(k, "SET a 2", "+OK\r\n");
    client_check(k, "SAVEPOINT one", "+OK\r\n");
    client_check(k, "SET a 3", "+OK\r\n");
    client_check(k, "HSET b f v", ":1\r\n");
    client_check(k, "SAVEPOINT two", "+OK\r\n");
    client_check(k, "HSET c f v", ":1\r\n");
    client_unpack(k, "c");
    for (int i = 0; i < 20; i++) { /* more rows than a linear search handles */
        char line[32];
        snprintf(line, sizeof line, "HSET c f%d v", i);
        client_check(k, line, ":1\r\n");
    }
    client_check(k, "ROLLBACK TO two", "+OK\r\n");
    client_check(k, "HLEN c", ":0\r\n");
    client_check(k, "HLEN b", ":1\r\n");
    client_check(k, "ROLLBACK TO one", "+OK\r\n");
    client_check(k, "ROLLBACK TO two", "-ERR no such savepoint in this transaction\r\n");
    client_check(k, "HLEN b", ":0\r\n");
    client_check(k, "GET a", "$1\r\n2\r\n");
    client_check(k, "ROLLBACK TO one", "+OK\r\n");
    client_check(k, "COMMIT", "+OK\r\n");
    client_check(other, "MGET a b c", "*3\r\n$1\r\n2\r\n" NIL NIL);
    client_check(k, "BEGIN", "+OK\r\n");
    client_check(k, "MSET a 7 b 7", "+OK\r\n");
    client_check(k, "ROLLBACK", "+OK\r\n");
    client_check(other, "MGET a b", "*2\r\n$1\r\n2\r\n" NIL);
    client_check(other, "DBSIZE", ":1\r\n");
    cluster_deinit(&c);
}

TEST(misused_transaction_commands_get_specific_errors)
{
    static const char *const cases[][2] = {
        {"COMMIT", "-ERR COMMIT without BEGIN\r\n"},
        {"ROLLBACK", "-ERR ROLLBACK without BEGIN\r\n"},
        {"SAVEPOINT s", "-ERR SAVEPOINT without BEGIN\r\n"},
        {"BEGIN now", "-ERR syntax: BEGIN [READ ONLY] [TIMEOUT ms] [RETRY number]\r\n"},
        {"BEGIN READ MORE", "-ERR syntax: BEGIN [READ ONLY] [TIMEOUT ms] [RETRY number]\r\n"},
        {"BEGIN TIMEOUT x", "-ERR BEGIN TIMEOUT must be an integer from 1 to 3600000 ms\r\n"},
        {"BEGIN RETRY x", "-ERR RETRY needs the number from a TXNABORT error of the last two "
                          "hours; omit RETRY to start a new transaction\r\n"},
        {"BEGIN TIMEOUT 0", "-ERR BEGIN TIMEOUT must be an integer from 1 to 3600000 ms\r\n"},
        {"BEGIN RETRY 1", "-ERR RETRY needs the number from a TXNABORT error of the last two "
                          "hours; omit RETRY to start a new transaction\r\n"},
        {"BEGIN READ ONLY TIMEOUT 500", "+OK\r\n"},
        {"SET a 1",
         "-ERR 'set' is a write command, but the transaction was started with BEGIN READ ONLY\r\n"},
        {"WATCH a", "-ERR watch is not allowed between BEGIN and COMMIT\r\n"},
        {"FLUSHALL", "-ERR 'flushall' is not allowed inside a transaction, because it has no key; "
                     "send it outside the transaction\r\n"},
        {"ROLLBACK TO", "-ERR syntax: ROLLBACK [TO savepoint]\r\n"},
        {"ROLLBACK AT s", "-ERR syntax: ROLLBACK [TO savepoint]\r\n"},
        {"ROLLBACK TO s", "-ERR no such savepoint in this transaction\r\n"},
        {"GET", "-ERR wrong number of arguments for 'get' command\r\n"},
        {"GET a", NIL},
        {"COMMIT", "+OK\r\n"},
        {"BEGIN", "+OK\r\n"},
        {"COMMIT", "+OK\r\n"}, /* an empty transaction */
        {"MULTI", "+OK\r\n"},
        {"BEGIN", "-ERR Command not allowed inside a transaction\r\n"},
        {"DISCARD", "+OK\r\n"},
        {"BEGIN", "+OK\r\n"},
        {"SET a 1", "+OK\r\n"},
        {"RESET", "+RESET\r\n"},
        {"COMMIT", "-ERR COMMIT without BEGIN\r\n"},
        {"GET a", NIL},
    };
    struct cluster c;
    cluster_init(&c, 3, 4, 3);
    struct client *k = client_open(&c, 2);
    for (size_t i = 0; i < sizeof cases / sizeof *cases; i++)
        client_check(k, cases[i][0], cases[i][1]);
    cluster_deinit(&c);
}

/* Commands before BEGIN run before the transaction, and commands after COMMIT run after it, even in
 * one pipeline. */
TEST(a_pipeline_runs_in_order)
{
    struct cluster c;
    cluster_init(&c, 3, 4, 3);
    for (uint32_t n = 0; n < 3; n++) {
        struct client *k = client_open(&c, n);
        client_send(k, BYTES("SET a 1\r\nSET b 1\r\nBEGIN\r\nINCR a\r\nGET b\r\nAPPEND b x\r\n"
                             "COMMIT\r\nMGET a b\r\nDEL a b\r\n"));
        client_expect(k, "+OK\r\n+OK\r\n+OK\r\n:2\r\n$1\r\n1\r\n:2\r\n+OK\r\n"
                         "*2\r\n$1\r\n2\r\n$2\r\n1x\r\n:2\r\n");
    }
    cluster_deinit(&c);
}

/* Two transactions need each other's keys, so the younger one is aborted. Its later commands fail
 * until the client ends the transaction. When it retries with its number, it is older than
 * transactions that began in between. */
TEST(the_older_transaction_wins_and_a_retry_keeps_its_age)
{
    struct cluster c;
    cluster_init(&c, 3, 4, 3);
    struct client *old = client_open(&c, 0), *young = client_open(&c, 1),
                  *late = client_open(&c, 2);
    char line[64];
    client_check(old, "BEGIN", "+OK\r\n");
    client_check(old, "SET a old", "+OK\r\n");
    client_check(young, "BEGIN", "+OK\r\n");
    client_check(young, "SET b young", "+OK\r\n");
    client_sendf(young, "SET a young");
    cluster_run(&c, 50);
    client_check(old, "SET b old", "+OK\r\n");
    client_check(old, "COMMIT", "+OK\r\n");
    client_expect(young, "+OK\r\n"); /* a is free now; it learns only later that it lost b */
    cluster_run(&c, 3500);
    client_sendf(young, "SET c young");
    unsigned long long age = aborted(young);
    client_sendf(young, "COMMIT");
    assert_true(age == aborted(young));
    client_check(young, "MGET a b c", "*3\r\n$3\r\nold\r\n$3\r\nold\r\n" NIL);

    client_check(late, "BEGIN TIMEOUT 60000", "+OK\r\n");
    client_check(late, "SET a late", "+OK\r\n");
    snprintf(line, sizeof line, "BEGIN RETRY %llu", age);
    client_check(young, line, "+OK\r\n");
    /* wounds a transaction that began before the retry */
    client_check(young, "SET a young", "+OK\r\n");
    client_check(young, "COMMIT", "+OK\r\n");
    client_sendf(late, "COMMIT");
    (void)aborted(late);
    client_check(late, "GET a", "$5\r\nyoung\r\n");
    cluster_deinit(&c);
}

/* An idle transaction keeps its locks until its timeout, and its client learns of the abort with
 * its next command. */
TEST(an_idle_transaction_keeps_its_locks_until_its_timeout)
{
    struct cluster c;
    cluster_init(&c, 3, 4, 3);
    struct client *k = client_open(&c, 0), *other = client_open(&c, 1);
    client_check(k, "BEGIN TIMEOUT 40000", "+OK\r\n");
    client_check(k, "MSET a 1 b 1", "+OK\r\n");
    cluster_run(&c, 22000);
    client_sendf(other, "SET a 2");
    cluster_run(&c, 9500);
    client_expect(other, "-TRYAGAIN keys of this command were locked by a transaction for 9 s (TXN "
                         "LIST shows it); nothing was changed\r\n");
    client_check(k, "GET a", "$1\r\n1\r\n");
    cluster_run(&c, 9000);
    client_check(other, "MGET a b", "*2\r\n" NIL NIL);
    client_sendf(k, "COMMIT");
    (void)aborted(k);
    cluster_deinit(&c);
}

TEST(a_client_disconnect_and_a_node_crash_leave_no_locks)
{
    struct cluster c;
    cluster_init(&c, 3, 4, 3);
    struct client *k = client_open(&c, 0), *other = client_open(&c, 1);
    client_check(k, "BEGIN TIMEOUT 60000", "+OK\r\n");
    client_check(k, "MSET a 1 b 1 c 1 d 1", "+OK\r\n");
    client_close(k);
    client_check(other, "MGET a b", "*2\r\n" NIL NIL);
    k = client_open(&c, 2);
    client_check(k, "BEGIN TIMEOUT 60000", "+OK\r\n");
    client_check(k, "MSET a 1 b 1 c 1 d 1", "+OK\r\n");
    cluster_kill(&c, 2);
    cluster_settle(&c);
    client_check(other, "MGET a b c d", "*4\r\n" NIL NIL NIL NIL);
    cluster_deinit(&c);
}

/* The new leader does not know the transaction's locks. */
TEST(a_leadership_transfer_aborts_the_transaction)
{
    struct cluster c;
    cluster_init(&c, 3, 4, 3);
    struct client *k = client_open(&c, 0);
    client_check(k, "BEGIN", "+OK\r\n");
    client_check(k, "MSET a 1 b 1 c 1 d 1", "+OK\r\n");
    for (uint32_t n = 0; n < 3; n++) cluster_resign(&c, n);
    cluster_run(&c, 1000);
    cluster_settle(&c);
    client_sendf(k, "COMMIT");
    (void)aborted(k);
    client_check(k, "MGET a b c d", "*4\r\n" NIL NIL NIL NIL);
    cluster_deinit(&c);
}

TEST(a_key_that_is_only_read_expires_after_the_commit)
{
    struct cluster c;
    cluster_init(&c, 3, 4, 3);
    struct client *k = client_open(&c, 0), *other = client_open(&c, 1);
    client_check(k, "PSETEX a 300 1", "+OK\r\n");
    client_check(k, "BEGIN", "+OK\r\n");
    client_check(k, "SET b 1", "+OK\r\n");
    client_check(k, "GET a", "$1\r\n1\r\n");
    cluster_run(&c, 310);
    client_check(k, "GET a", "$1\r\n1\r\n");
    /* waits for the transaction that read the key before it expired */
    client_sendf(other, "GET a");
    client_check(k, "COMMIT", "+OK\r\n");
    client_expect(other, NIL);
    client_check(k, "DBSIZE", ":1\r\n"); /* it was deleted once */
    cluster_deinit(&c);
}

/* The isolated leader still has its lease, and has evaluated the first COMMIT. */
TEST(a_repeated_commit_is_not_acknowledged_if_the_first_one_is_lost)
{
    struct cluster c;
    struct buf reply = {0};
    cluster_init(&c, 3, 1, 3);
    uint32_t leader = cluster_leader(&c, 0);
    struct client *first = client_open(&c, leader), *again = client_open(&c, leader);
    client_check(first, "CONFIG SET read-mode lease", "+OK\r\n"); /* to read without a quorum */
    client_check(first, "BEGIN", "+OK\r\n");
    client_check(first, "INCR a", ":1\r\n");
    cluster_isolate(&c, leader, true);
    client_sendf(first, "IDEMPOTENT t COMMIT");
    cluster_run(&c, 5);
    client_check(again, "BEGIN", "+OK\r\n");
    client_check(again, "INCR a", ":2\r\n");
    client_sendf(again, "IDEMPOTENT t COMMIT");
    cluster_run(&c, 3000);
    client_check(client_open(&c, (leader + 1) % 3), "INCR b", ":1\r\n");
    cluster_isolate(&c, leader, false);
    assert_true(begins(client_reply(again, &reply), "-"));
    client_check(again, "GET a", NIL);
    buf_deinit(&reply);
    cluster_deinit(&c);
}

/* A client that does not know the outcome of COMMIT resends the whole transaction, through any
 * node. */
TEST(a_commit_with_a_token_is_executed_once)
{
    struct cluster c;
    cluster_init(&c, 3, 4, 3);
    for (uint32_t n = 0; n < 6; n++) {
        struct client *k = client_open(&c, n % 3);
        if (n == 3) /* the new leaders get the token from the log */
            for (uint32_t i = 0; i < 3; i++) cluster_resign(&c, i);
        if (n == 3) cluster_run(&c, 1000);
        client_check(k, "BEGIN", "+OK\r\n");
        /* the repeated transaction will not be applied */
        client_check(k, "INCR a", n ? ":2\r\n" : ":1\r\n");
        client_check(k, "INCR b", n ? ":2\r\n" : ":1\r\n");
        client_check(k, "IDEMPOTENT t IDEMPOTENT t COMMIT",
                     "-ERR idempotent is not allowed between BEGIN and COMMIT\r\n");
        client_check(k, "IDEMPOTENT t INCR a",
                     "-ERR idempotent is not allowed between BEGIN and COMMIT\r\n");
        client_check(k, "IDEMPOTENT t COMMIT", n ? "+REPEATED\r\n" : "+OK\r\n");
        client_check(k, "MGET a b", "*2\r\n$1\r\n1\r\n$1\r\n1\r\n");
        client_check(k, "IDEMPOTENT t INCR a",
                     "-ERR this IDEMPOTENT token was already used for a different request; nothing "
                     "was changed; a retry must repeat the same arguments in the same order, and a "
                     "new request needs a new token\r\n");
        client_check(k, "COMMIT", "-ERR COMMIT without BEGIN\r\n");
        client_check(k, "IDEMPOTENT t COMMIT", "-ERR COMMIT without BEGIN\r\n");
    }
    struct client *k = client_open(&c, 1);
    client_check(k, "IDEMPOTENT u INCR a", ":2\r\n");
    client_check(k, "BEGIN", "+OK\r\n");
    client_check(k, "INCR a", ":3\r\n");
    client_check(k, "IDEMPOTENT u COMMIT",
                 "-ERR this IDEMPOTENT token was already used for a different request; nothing was "
                 "changed; a retry must repeat the same arguments in the same order, and a new "
                 "request needs a new token\r\n");
    client_check(k, "GET a", "$1\r\n2\r\n");
    client_check(k, "BEGIN", "+OK\r\n"); /* a transaction without writes stores no token */
    client_check(k, "GET a", "$1\r\n2\r\n");
    client_check(k, "IDEMPOTENT v COMMIT", "+OK\r\n");
    client_check(k, "IDEMPOTENT v INCR a", ":3\r\n");
    cluster_deinit(&c);
}

/* An operator can identify a transaction that blocks others, and can limit its duration. */
TEST(an_idle_transaction_is_listed_with_its_client_and_times_out)
{
    struct cluster c;
    struct buf reply = {0};
    cluster_init(&c, 3, 4, 3);
    struct client *k = client_open(&c, 1), *oper = client_open(&c, 1);
    client_check(oper, "CONFIG SET begin-timeout-max 2000", "+OK\r\n");
    client_check(k, "CLIENT SETNAME billing", "+OK\r\n");
    client_check(k, "BEGIN TIMEOUT 2001",
                 "-ERR BEGIN TIMEOUT must be an integer from 1 to 2000 ms\r\n");
    client_check(k, "BEGIN", "+OK\r\n");
    client_check(k, "SET a 1", "+OK\r\n");
    client_sendf(oper, "TXN LIST");
    struct bytes list = client_reply(oper, &reply);
    assert_non_null(memmem(list.data, list.size, "addr=", 5));
    assert_non_null(memmem(list.data, list.size, "name=billing", 12));
    cluster_run(&c, 2100);
    client_check(oper, "GET a", NIL);
    client_check(oper, "TXN LIST", "*0\r\n");
    buf_deinit(&reply);
    cluster_deinit(&c);
}

TEST(an_abort_is_still_reported_to_a_client_that_had_turned_replies_off)
{
    struct cluster c;
    cluster_init(&c, 3, 4, 3);
    struct client *k = client_open(&c, 0);
    client_sendf(k, "CLIENT REPLY OFF\r\nBEGIN TIMEOUT 100\r\nSET a 1");
    cluster_run(&c, 500);
    client_sendf(k, "SET b 1");
    cluster_run(&c, 31000);
    client_check(k, "SET c 1\r\nCLIENT REPLY ON\r\nCOMMIT", "+OK\r\n");
    (void)aborted(k);
    client_check(k, "DBSIZE", ":0\r\n");
    cluster_deinit(&c);
}

/* ---- time ---- */

TEST(time_stands_still_from_the_first_command_on)
{
    struct cluster c;
    struct buf ttl = {0};
    cluster_init(&c, 3, 4, 3);
    struct client *k = client_open(&c, 0);
    client_check(k, "SET a 5 PX 1500\r\nHSET b f 5", "+OK\r\n:1\r\n");
    client_check(k, "HPEXPIRE b 1500 FIELDS 1 f", "*1\r\n:1\r\n");
    client_check(k, "BEGIN\r\nGET a\r\nHGET b f", "+OK\r\n$1\r\n5\r\n$1\r\n5\r\n");
    client_sendf(k, "PTTL a");
    (void)client_reply(k, &ttl);
    buf_u8(&ttl, 0);
    cluster_run(&c, 1700);
    client_check(k, "PTTL a", (const char *)ttl.data);
    client_check(k, "INCR a\r\nHINCRBY b f 1\r\nCOMMIT", ":6\r\n:6\r\n+OK\r\n");
    client_check(k, "GET a\r\nHGET b f", NIL NIL);
    buf_deinit(&ttl);
    cluster_deinit(&c);
}

/* Otherwise the transaction would see only one of two keys that expire together. */
TEST(a_transaction_is_aborted_if_its_data_expires_before_its_last_lock)
{
    static const char *const reads[] = {"EXISTS a", "HLEN b",
                                        "EVAL \"return redis.call('HLEN', "
                                        "'b')\" 0"};
    struct cluster c;
    cluster_init(&c, 3, 4, 3);
    struct client *k = client_open(&c, 0);
    for (size_t i = 0; i < sizeof reads / sizeof *reads; i++) {
        client_check(k, "SET a 1 PX 500\r\nSET c 1 PX 500\r\nHSET b f 1", "+OK\r\n+OK\r\n:1\r\n");
        client_check(k, "HPEXPIRE b 500 FIELDS 1 f\r\nBEGIN", "*1\r\n:1\r\n+OK\r\n");
        client_check(k, reads[i], ":1\r\n");
        cluster_run(&c, 100);
        client_check(k, "GET d", NIL);
        cluster_run(&c, 600);
        client_sendf(k, "GET c\r\nCOMMIT");
        (void)aborted(k), (void)aborted(k);
    }
    cluster_deinit(&c);
}

TEST(an_expiry_time_that_the_transaction_has_set_does_not_abort_it)
{
    struct cluster c;
    cluster_init(&c, 3, 4, 3);
    struct client *k = client_open(&c, 0);
    client_check(k, "BEGIN\r\nSET a 1 PX 10", "+OK\r\n+OK\r\n");
    cluster_run(&c, 100);
    client_check(k, "PTTL a\r\nSET b 1\r\nCOMMIT", ":10\r\n+OK\r\n+OK\r\n");
    cluster_deinit(&c);
}

TEST(data_that_was_seen_as_expired_stays_deleted_after_rollback_to)
{
    struct cluster c;
    cluster_init(&c, 3, 4, 3);
    uint32_t ahead = cluster_other(&c, 3);
    cluster_skew_clock(&c, ahead, 900);
    assert_int_not_equal(cluster_leader(&c, 3), ahead);
    struct client *k = client_open(&c, ahead);
    client_check(k, "SET a 1 PX 500", "+OK\r\n");
    client_check(k, "BEGIN\r\nSAVEPOINT s\r\nGET a", "+OK\r\n+OK\r\n" NIL);
    client_check(k, "ROLLBACK TO s\r\nCOMMIT\r\nGET a", "+OK\r\n+OK\r\n" NIL);

    client_check(k, "HSET a f 1 g 1\r\nHPEXPIRE a 500 FIELDS 1 f", ":2\r\n*1\r\n:1\r\n");
    client_check(k, "BEGIN\r\nSAVEPOINT s\r\nHGET a f", "+OK\r\n+OK\r\n" NIL);
    client_check(k, "HSET a h 1\r\nROLLBACK TO s\r\nCOMMIT", ":1\r\n+OK\r\n+OK\r\n");
    client_check(k, "HKEYS a", "*1\r\n$1\r\ng\r\n");
    cluster_deinit(&c);
}

TEST(dump_and_follower_reads_wait_for_a_transaction_that_extends_an_expiry)
{
    static const char *const reads[][2] = {
        {"GET a", "$1\r\nx\r\n"}, {"HGET {a}h f", "$1\r\nx\r\n"}, {"DUMP {a}h", "$16\r\n"}};
    struct cluster c;
    cluster_init(&c, 3, 4, 3);
    for (size_t i = 0; i < sizeof reads / sizeof *reads; i++) {
        struct client *k = client_open(&c, 0), *reader = client_open(&c, cluster_other(&c, 3));
        struct client *writer = client_open(&c, 0);
        client_check(k, "SET a x PX 500\r\nHSETEX {a}h PX 500 FIELDS 1 f x", "+OK\r\n:1\r\n");
        client_check(k, "BEGIN\r\nPERSIST a\r\nHPERSIST {a}h FIELDS 1 f",
                     "+OK\r\n:1\r\n*1\r\n:1\r\n");
        client_check(reader, "READONLY", "+OK\r\n");
        cluster_run(&c, 600);
        client_check(writer, "SET {a}other 1", "+OK\r\n"); /* advances the followers' time */
        cluster_run(&c, 200);
        client_sendf(reader, "%s", reads[i][0]);
        cluster_run(&c, 100);
        client_check(k, "COMMIT", "+OK\r\n");
        client_expect(reader, reads[i][1]);
    }
    cluster_deinit(&c);
}

/* The conversion to pages stores no page of zeros, and the command then reads such a page. */
TEST(a_command_reads_a_gap_in_the_string_that_it_has_converted)
{
    struct cluster c;
    cluster_init(&c, 3, 4, 3);
    struct client *k = client_open(&c, 0);
    client_check(k, "SETBIT a 31999 0\r\nBITOP OR b a", ":0\r\n:4000\r\n");
    client_check(k, "BEGIN TIMEOUT 1000", "+OK\r\n");
    client_check(k, "SETBIT b 9 1", ":0\r\n");
    client_check(k, "COMMIT\r\nBITPOS b 1\r\nSTRLEN b", "+OK\r\n:9\r\n:4000\r\n");
    cluster_deinit(&c);
}
