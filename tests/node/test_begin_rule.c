/* The rule for BEGIN (guarantee G3): what a rejection does to the transaction, what TXNABORT says,
 * and what becomes of a connection whose transaction nobody ends. Keys a, b, c and d are in four
 * different groups. */
#include "cluster.h"

#define OK        "+OK\r\n"
#define NIL       "$-1\r\n"
#define LONG_NAME "a-name-of-more-than-64-bytes-exceeds-the-limit-that-savepoints-have"

/* Expects a reply that starts with `prefix` and contains `words`. */
static void expect_text(struct client *k, const char *prefix, const char *words)
{
    struct buf reply = {0};
    struct bytes got = client_reply(k, &reply);
    if (!bytes_starts_with(got, prefix) || !memmem(got.data, got.size, words, strlen(words)))
        fail_msg("got '%.*s', expected '%s...%s'", (int)got.size, got.data, prefix, words);
    buf_deinit(&reply);
}

static void check_aborted(struct client *k, const char *line, const char *cause)
{
    client_sendf(k, "%s", line);
    expect_text(k, "-TXNABORT ", cause);
}

/* Sends `line` in one pipeline with two deletions, which must then not take effect. */
static void check_aborts(struct client *k, const char *line, const char *error)
{
    client_sendf(k, "BEGIN\r\nDEL a\r\nSAVEPOINT s\r\n%s\r\nROLLBACK TO s\r\nDEL b\r\nCOMMIT",
                 line);
    client_expect(k, OK ":1\r\n" OK);
    expect_text(k, "-", error);
    for (int i = 0; i < 3; i++) expect_text(k, "-TXNABORT ", error);
    client_check(k, "EXISTS a b", ":2\r\n");
}

TEST(a_rejection_by_the_server_aborts_the_transaction)
{
    struct cluster c;
    cluster_init(&c, 3, 4, 3);
    struct client *k = client_open(&c, 0), *admin = client_open(&c, 0);
    client_check(k, "MSET a 1 b 1", OK);
    check_aborts(k, "SAVEPOINT " LONG_NAME, "ERR SAVEPOINT limit");
    check_aborts(k, "EVAL \"while true do end\" 0", "ERR the script ran for more than");

    client_check(admin, "CONFIG SET maxmemory 1", OK);
    cluster_run(&c, 2000);
    check_aborts(k, "RPUSH c x", "OOM command not allowed");
    check_aborts(k, "EVAL \"return redis.pcall('rpush', 'c', 'x')\" 0", "OOM command not allowed");
    client_check(admin, "CONFIG SET maxmemory 0", OK);

    client_check(admin, "ACL SETUSER ann on >pw ~a ~b +@all", OK);
    client_check(k, "AUTH ann pw", OK);
    check_aborts(k, "GET c", "NOPERM");
    check_aborts(k, "EVAL \"return redis.call('get', 'c')\" 0", "ERR ACL failure in script");
    cluster_deinit(&c);
}

TEST(a_command_that_fails_by_its_own_fault_leaves_the_transaction_open)
{
    static const char *const lines[] = {"NOSUCH",
                                        "GET",
                                        "SET a 1 2",
                                        "LPUSH a x",
                                        "INCRBY a x",
                                        "SCAN 0",
                                        "WATCH a",
                                        "SUBSCRIBE news",
                                        "JOB RUN COUNT INTO d",
                                        "SNAPSHOT CREATE",
                                        "ROLLBACK TO nowhere",
                                        "EVAL \"return redis.error_reply('MINE')\" 0",
                                        "EVALSHA 0123456789012345678901234567890123456789 0"};
    struct cluster c;
    cluster_init(&c, 3, 4, 3);
    struct client *k = client_open(&c, 0);
    client_check(k, "BEGIN\r\nSET a 1", OK OK);
    for (size_t i = 0; i < sizeof lines / sizeof *lines; i++) {
        client_sendf(k, "%s", lines[i]);
        expect_text(k, "-", "");
        client_check(k, "PING", "+PONG\r\n");
    }
    client_check(k, "COMMIT\r\nMGET a d", OK "*2\r\n$1\r\n1\r\n" NIL);
    cluster_deinit(&c);
}

TEST(the_commands_after_a_rejected_begin_do_not_run)
{
    static const char *const begins[] = {"BEGIN TIMEOUT 7200000", "BEGIN WORK", "BEGIN RETRY 1",
                                         "IDEMPOTENT t BEGIN", "TRACE BEGIN"};
    struct cluster c;
    cluster_init(&c, 3, 4, 3);
    struct client *k = client_open(&c, 0);
    for (size_t i = 0; i < sizeof begins / sizeof *begins; i++) {
        client_sendf(k, "%s\r\nINCR a\r\nCOMMIT\r\nGET a", begins[i]);
        expect_text(k, "-ERR", "");
        expect_text(k, "-TXNABORT ", "BEGIN was rejected");
        expect_text(k, "-TXNABORT ", "BEGIN was rejected");
        client_expect(k, NIL);
    }
    client_sendf(k, "BEGIN WORK\r\nBEGIN\r\nINCR b\r\nCOMMIT");
    expect_text(k, "-ERR syntax", "");
    client_expect(k, OK ":1\r\n" OK);

    client_check(k, "ACL SETUSER ann on >pw ~* +@all -@transaction\r\nAUTH ann pw", OK OK);
    client_sendf(k, "BEGIN\r\nINCR a\r\nROLLBACK\r\nGET a");
    expect_text(k, "-NOPERM", "");
    expect_text(k, "-TXNABORT ", "NOPERM");
    expect_text(k, "-NOPERM", "");
    client_expect(k, NIL);
    cluster_deinit(&c);
}

TEST(a_rejected_commit_ends_the_transaction)
{
    struct cluster c;
    cluster_init(&c, 3, 4, 3);
    struct client *k = client_open(&c, 0), *other = client_open(&c, 1);
    client_sendf(k, "BEGIN\r\nSET a 1\r\nIDEMPOTENT " LONG_NAME " COMMIT\r\nSET b 1");
    client_expect(k, OK OK);
    expect_text(k, "-ERR an IDEMPOTENT token", "");
    client_expect(k, OK);
    client_check(other, "MGET a b", "*2\r\n" NIL "$1\r\n1\r\n");
    cluster_deinit(&c);
}

TEST(the_next_user_of_a_connection_cannot_commit_half_of_an_abandoned_transaction)
{
    struct cluster c;
    cluster_init(&c, 3, 4, 3);
    struct client *k = client_open(&c, 0);
    client_check(k, "MSET a 1 b 1", OK);
    check_aborts(k, "BEGIN", "can not be nested");
    check_aborts(k, "MULTI", "multi is not allowed");
    cluster_deinit(&c);
}

TEST(an_aborted_transaction_fails_health_checks_and_is_closed_only_after_its_client_knows)
{
    struct cluster c;
    cluster_init(&c, 1, 1, 1);
    struct client *k = client_open(&c, 0);
    client_check(k, "BEGIN TIMEOUT 100\r\nINCR a", OK ":1\r\n");
    for (int i = 0; i < 2; i++) { /* a library may send these without its user's knowledge */
        cluster_run(&c, 31000);
        check_aborted(k, "PING", "until ROLLBACK");
        check_aborted(k, "ECHO x", "until ROLLBACK");
    }
    check_aborted(k, "INCR b", "until ROLLBACK");
    cluster_run(&c, 29000);
    check_aborted(k, "INCR b", "until ROLLBACK");
    cluster_run(&c, 2000);
    check_aborted(k, "INCR b\r\nINCR b", "closing the connection");
    cluster_run(&c, 100);
    assert_null(k->conn);
    client_check(client_open(&c, 0), "DBSIZE", ":0\r\n");
    cluster_deinit(&c);
}

TEST(txnabort_names_its_cause)
{
    struct cluster c;
    cluster_init(&c, 3, 4, 3);
    struct client *k = client_open(&c, 0), *other = client_open(&c, 1);
    client_check(k, "BEGIN TIMEOUT 100\r\nSET a 1", OK OK);
    cluster_run(&c, 200);
    check_aborted(k, "COMMIT", "exceeded its TIMEOUT of 100 ms;");

    client_check(other, "BEGIN\r\nSET a 1", OK OK);
    client_check(k, "BEGIN TIMEOUT 100", OK);
    check_aborted(k, "SET a 2", "TIMEOUT of 100 ms while it waited for a lock");

    client_check(k, "BEGIN\r\nSET b 1", OK OK);
    client_check(other, "SET b 2\r\nCOMMIT", OK OK);
    check_aborted(k, "COMMIT", "lost a lock conflict");

    client_check(k, "BEGIN\r\nGET c", OK NIL);
    client_check(other, "SET c 1", OK);
    cluster_run(&c, 3500); /* a keepalive finds the loss */
    check_aborted(k, "COMMIT", "idle while a writer waited");

    client_check(k, "BEGIN\r\nSET a 1", OK OK);
    client_check(other, "FLUSHALL", OK);
    check_aborted(k, "COMMIT", "being flushed");

    client_check(k, "BEGIN\r\nSET a 1", OK OK);
    cluster_resign(&c, cluster_leader(&c, 3));
    cluster_run(&c, 1000);
    check_aborted(k, "COMMIT", "new leader");
    cluster_deinit(&c);
}

/* Such a number must not make the transactions of all other clients younger than the present. */
TEST(begin_retry_accepts_a_number_from_a_clock_that_is_ahead)
{
    struct cluster c;
    struct buf reply = {0};
    cluster_init(&c, 3, 4, 3);
    struct client *k = client_open(&c, 0);
    client_check(k, "BEGIN RETRY 9000000000000000000\r\nMSET a 1 b 1\r\nCOMMIT", OK OK OK);
    client_check(k, "BEGIN TIMEOUT 1", OK);
    cluster_run(&c, 50);
    client_sendf(k, "COMMIT");
    struct bytes got = client_reply(k, &reply);
    const char *number = memmem(got.data, got.size, "RETRY ", 6);
    assert_non_null(number);
    assert_true(strtoull(number + 6, NULL, 10) < 8000000000000000000ull);
    buf_deinit(&reply);
    cluster_deinit(&c);
}

TEST(a_repeated_commit_does_not_confirm_its_replies)
{
    struct cluster c;
    cluster_init(&c, 3, 4, 3);
    struct client *k = client_open(&c, 0);
    client_check(k, "RPUSH a one two", ":2\r\n");
    client_check(k, "BEGIN\r\nLPOP a\r\nIDEMPOTENT t COMMIT", OK "$3\r\none\r\n" OK);
    client_check(k, "BEGIN\r\nLPOP a\r\nIDEMPOTENT t COMMIT", OK "$3\r\ntwo\r\n+REPEATED\r\n");
    client_check(k, "LLEN a", ":1\r\n");
    /* This repetition finds the key, and so decides not to write. */
    client_check(k, "BEGIN\r\nGET b\r\nSET b me\r\nIDEMPOTENT u COMMIT", OK NIL OK OK);
    client_check(k, "BEGIN\r\nGET b\r\nIDEMPOTENT u COMMIT", OK "$2\r\nme\r\n+REPEATED\r\n");
    cluster_deinit(&c);
}

TEST(a_limit_on_size_aborts_the_transaction)
{
    static const char *const cases[][2] = {
        {"SETRANGE c 40000000 x", "string exceeds"},
        {"EVAL \"redis.call('set', ('k'):rep(70000), 1)\" 0", "key is too long"},
        {"EVAL \"redis.call('hset', 'c', ('k'):rep(70000), 1)\" 0", "field is longer"},
        {"EVAL \"redis.call('publish', ('k'):rep(70000), 1)\" 0", "channel name is longer"},
        {"EVAL \"redis.call('publish', 'c', ('k'):rep(17e6))\" 0", "may publish at most"},
        {"EVAL \"local s = ('k'):rep(2e7) return s .. s .. s .. s\" 0", "not enough memory"},
        {"EVAL \"return ('k'):rep(1e9)\" 0", "not enough memory"},
    };
    struct cluster c;
    cluster_init(&c, 3, 4, 3);
    struct client *k = client_open(&c, 0);
    client_check(k, "MSET a 1 b 1", OK);
    for (size_t i = 0; i < sizeof cases / sizeof *cases; i++)
        check_aborts(k, cases[i][0], cases[i][1]);
    cluster_deinit(&c);
}

TEST_MAIN
