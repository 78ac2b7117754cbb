/* The rule for BEGIN (guarantee G3): what a rejection does to the transaction, what TXNABORT says,
 * and what becomes of a connection whose transaction nobody ends. Keys a, b, c and d are in four
 * different groups. */
#include "cluster.h"

#include "base/array.h"
#include "redis/protocol/reply.h"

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

TEST(a_rejection_by_the_server_aborts_the_transaction, VERIFY)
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
    static const char *const lines[] = {
        "NOSUCH",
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
        "EVAL \"return redis.error_reply('OOM of my own')\" 0",
        "EVAL \"error('not enough memory')\" 0",
        "EVAL \"redis.pcall('lpush', 'a', 1) return {err = 'TRYAGAIN later'}\" 0",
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
        {"SETRANGE c 600000000 x", "string exceeds"},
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

/* ---- every limit of docs/reference/limits.md that a command can reach after BEGIN ---- */

/* Words are separated by spaces. "N*TEXT" is one argument that repeats TEXT, "NxTEXT" is N
 * arguments, and "+" joins the parts of one argument.  */
static const struct limit {
    const char *command, *error;
    bool only_direct; /* scripts cannot call it, or meet another limit first */
} limits[] = {
    {"SETRANGE c 600000000 x", "string exceeds"},
    {"SETBIT c 5000000000 1", "out of range"},
    {"BITFIELD c SET u8 5000000000 1", "out of range"},
    {"BITFIELD c SET u63 4294967290 1", "string exceeds"},
    {"APPEND huge x", "string exceeds"},
    {"DIGEST huge", "at most 32 MiB", .only_direct = true},
    {"JSON.SET c $ [+3800000*1.5,+1]", "JSON document exceeds"},
    {"JSON.SET c $ 128*[+128*]", "127 levels"},
    {"JSON.SET json $.a 127*[+127*]", "127 levels"},
    {"JSON.GET json $+9000*.a", "the limit is 16384 bytes"},
    {"JSON.GET json $[?+33*(+@+33*)+]", "the limit is 32"},
    {"JSON.GET json $[?+17*@=~'a'||+@]", "the limit is 16"},
    {"JSON.GET deep $+12*..*", "limit on its work"},
    {"GET 65537*k", "64 KiB"},
    {"HSET c 65537*f 1", "field is longer"},
    {"HSETEX c FIELDS 1 65537*f 1", "field is longer"},
    {"PUBLISH 65537*n x", "channel name is longer"},
    {"PUBLISH news 17000000*x", "may publish at most"},
    {"MGET 140xtext", "the reply is larger", true},
    {"ZADD c 0.+600*1 m", "not a valid float"},
    {"ZCOUNT c 0 0.+600*1", "not a float"},
    {"ZUNION 1 c WEIGHTS 0.+600*1", "not a float"},
    {"GEOADD c 0.+600*1 0 m", "not a valid float"},
    {"SRANDMEMBER set -1048577", "out of range"},
    {"HRANDFIELD c -1048577", "out of range"},
    {"ZRANDMEMBER c -1048577", "out of range"},
    {"SUNION 65537xset", "too many input sets", true},
    {"LCS text text", "Insufficient memory"},
    {"EVAL 2000000*- 0", "script is too large", true},
    {"SAVEPOINT 65*s", "SAVEPOINT limit", true},
    {"CLIENT SETNAME 4097*n", "cannot be longer", true},
    {"CLIENT SETINFO LIB-VER 4097*n", "cannot be longer", true},
    {"CLIENT LIST TYPE normal NAME 1048577*n", "at most 1 MiB", true},
    {"CLIENT TRACKING ON BCAST PREFIX 4097*p", "tracking prefixes", true},
    {"PUBSUB CHANNELS 1025*p", "at most one pattern", true},
    {"CONFIG GET 8193*p", "patterns of CONFIG GET", true},
    {"COMMAND LIST FILTERBY PATTERN 257*p", "at most 256 bytes", true},
    {"CONFIG SET requirepass 513*p", "longer than 512 bytes", true},
    {"CONFIG SET 257xmaxmemory 257x0", "wrong number", true},
};

static void put_part(struct buf *word, struct bytes part)
{
    char *end;
    unsigned long count = strtoul((const char *)part.data, &end, 10);
    size_t skip = (size_t)((const uint8_t *)end - part.data) + 1;
    if (!count || *end != '*') return buf_append_bytes(word, part);
    while (count--) buf_append(word, part.data + skip, part.size - skip);
}

/* Appends the encoded arguments that `command` describes, and returns their number. */
static size_t put_arguments(struct buf *out, const char *command)
{
    size_t count = 0;
    for (const char *at = command; *at; at += *at == ' ') {
        SCOPED_BUF word = {0};
        char *end;
        unsigned long copies = strtoul(at, &end, 10);
        at = copies && *end == 'x' ? end + 1 : (copies = 1, at);
        for (size_t size; (size = strcspn(at, " +")); at += size + (at[size] == '+'))
            put_part(&word, bytes_of(at, size));
        for (count += copies; copies--;) reply_bulk(&(struct reply){out, 2}, buf_bytes(&word));
    }
    return count;
}

/* `script` calls the command, or is NULL. */
static void check_limit(struct client *k, const struct limit *l, const char *script)
{
    SCOPED_BUF arguments = {0}, request = {0}, reply = {0};
    size_t count = script ? put_arguments(&arguments, "EVAL") + 2 : 0;
    if (script) buf_printf(&arguments, "$%zu\r\n%s\r\n$1\r\n0\r\n", strlen(script), script);
    count += put_arguments(&arguments, l->command);
    buf_printf(&request, "BEGIN\r\nDEL a\r\n*%zu\r\n", count);
    buf_append_bytes(&request, buf_bytes(&arguments));
    buf_printf(&request, "DEL b\r\nCOMMIT\r\n");
    client_send(k, buf_bytes(&request));
    client_expect(k, OK ":1\r\n");
    bool hides = script && strstr(script, "pcall");
    expect_text(k, "-", hides ? "" : l->error);
    (void)client_reply(k, &reply);
    if (!bytes_starts_with(client_reply(k, &reply), "-TXNABORT "))
        fail_msg("COMMIT has succeeded after %s%s", l->command, script ? " in a script" : "");
    client_check(k, "EXISTS a b", ":2\r\n");
}

TEST(commit_applies_nothing_after_any_limit_has_rejected_a_command, VERIFY)
{
    struct cluster c;
    cluster_init(&c, 1, 4, 1);
    struct client *k = client_open(&c, 0);
    client_check(k, "MSET a 1 b 1\r\nSADD set m\r\nJSON.SET json $ '{\"a\":1}'", OK ":1\r\n" OK);
    client_check(k, "SETRANGE text 500000 x", ":500001\r\n");
    client_check(k, "SETBIT huge 4294967295 1", ":0\r\n");
    client_check(
        k, "EVAL \"return redis.call('json.set', 'deep', '$', ('['):rep(60) .. (']'):rep(60))\" 0",
        OK);
    for (const struct limit *l = limits; l < limits + COUNT_OF(limits); l++) {
        check_limit(k, l, NULL);
        if (l->only_direct) continue;
        check_limit(k, l, "return redis.call(unpack(ARGV))");
        check_limit(k, l, "redis.pcall(unpack(ARGV)) return redis.error_reply('MINE too')");
    }
    cluster_deinit(&c);
}

/* These limits count the whole transaction, or only exist inside a script. */
TEST(commit_applies_nothing_after_a_limit_on_the_transaction_or_the_script, CI)
{
    struct cluster c;
    cluster_init(&c, 1, 4, 1);
    struct client *k = client_open(&c, 0);
    client_check(k, "MSET a 1 b 1", OK);
    check_aborts(k,
                 "EVAL \"local s = ('k'):rep(1e6) local t = {} for i = 1, 70 do t[i] = s end "
                 "redis.pcall('rpush', 'c', unpack(t)) return {err = 'ERR mine'}\" 0",
                 "ERR mine");
    check_aborts(k, "EVAL \"pcall(string.rep, 'k', 1e9) return {err = 'ERR mine'}\" 0", "ERR mine");
    check_aborts(k,
                 "EVAL \"local s = ('k'):rep(1e6) local t = {} for i = 1, 70 do t[i] = s end "
                 "return cjson.encode(t)\" 0",
                 "not enough memory");

    client_check(k, "BEGIN\r\nDEL a", OK ":1\r\n");
    for (int i = 0; i < 1000; i++) client_check(k, "SAVEPOINT s", OK);
    client_sendf(k, "SAVEPOINT s\r\nCOMMIT");
    expect_text(k, "-ERR SAVEPOINT limit", "");
    expect_text(k, "-TXNABORT ", "SAVEPOINT limit");

    /* An entry of this cluster's log holds at most 768 KiB. */
    client_sendf(k,
                 "BEGIN\r\nDEL a\r\nEVAL \"redis.call('set', 'c', ('k'):rep(1e6))\" 0\r\nCOMMIT");
    client_expect(k, OK ":1\r\n" NIL);
    expect_text(k, "-ERR ", "would write");
    client_check(k, "EXISTS a b c", ":2\r\n");
    cluster_deinit(&c);
}

TEST(a_script_that_fails_after_a_refusal_keeps_no_write)
{
#define CAUGHT "EVAL \"redis.call('incr', 'a') redis.pcall('setbit', 'a', 5e9, 1) return "
    struct cluster c;
    cluster_init(&c, 3, 4, 3);
    struct client *k = client_open(&c, 0);
    client_check(k, CAUGHT "{err = 'NO room'}\" 1 a\r\nGET a", "-NO room\r\n" NIL);
    client_check(k, CAUGHT "7\" 1 a\r\nGET a", ":7\r\n$1\r\n1\r\n");
    client_check(k, "BEGIN\r\n" CAUGHT "7\" 1 a\r\nCOMMIT\r\nGET a", OK ":7\r\n" OK "$1\r\n2\r\n");
    cluster_deinit(&c);
}
