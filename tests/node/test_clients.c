/* Behaviour that client libraries rely on: key iteration, one reply per request, and connection
 * setup. */
#include "cluster.h"
#include "internal_requests.h"

#include "node/core/core.h"
#include "redis/command/tables.h"

#include <stdlib.h>

/* Fetches one page of SCAN. Stores its number of keys in *keys and returns the next cursor. */
static uint64_t scan_page(struct client *k, uint64_t cursor, const char *options, uint32_t *keys)
{
    struct buf text = {0};
    client_sendf(k, "SCAN %llu %s", (unsigned long long)cursor, options);
    struct bytes reply = client_reply(k, &text);
    buf_u8(&text, 0);
    const char *at = strstr((const char *)text.data, "\r\n$"); /* skips "*2" */
    assert_true(reply.size > 4 && at);
    at = strchr(at + 2, '\n') + 1;
    cursor = strtoull(at, NULL, 10);
    *keys = (uint32_t)strtoul(strchr(at, '*') + 1, NULL, 10);
    buf_deinit(&text);
    return cursor;
}

TEST(a_scan_page_continues_across_groups_until_it_has_examined_count_keys)
{
    struct cluster c;
    struct buf text = {0};
    cluster_init(&c, 3, 16, 0);
    struct client *k = client_open(&c, 0);
    client_check(k, "SCAN 0", "*2\r\n$1\r\n0\r\n*0\r\n");
    for (int i = 0; i < 100; i++) buf_printf(&text, "SET key%d v\r\n", i);
    client_send(k, buf_bytes(&text));
    client_await(k, 100 * strlen("+OK\r\n"));
    buf_clear(&k->got);

    uint64_t cursor = 0;
    uint32_t found = 0, keys, pages = 0;
    do {
        cursor = scan_page(k, cursor, "COUNT 7", &keys);
        assert_true(cursor ? keys == 7 : keys > 0 && keys <= 7);
        found += keys;
        pages++;
    } while (cursor);
    assert_int_equal(found, 100);
    assert_int_equal(pages, 15);
    assert_int_equal(scan_page(k, 0, "COUNT 1000 MATCH key7*", &keys), 0);
    assert_int_equal(keys, 11);
    assert_true(scan_page(k, 0, "COUNT 1000 MATCH key* COUNT 1", &keys) > 0);
    assert_int_equal(keys, 1);
    client_check(k, "SCAN 0 COUNT 0", "-ERR syntax error\r\n");
    client_check(k, "SCAN 9007199254740992", "-ERR invalid cursor\r\n");
    buf_deinit(&text);
    cluster_deinit(&c);
}

/* A short string counts 27 bytes beside its name and value. Key b is in the first group. */
TEST(scan_selects_and_reports_sizes_also_in_a_transaction_and_only_of_readable_keys)
{
#define SIZED_A "*4\r\n$1\r\na\r\n$6\r\nstring\r\n:128\r\n:15495\r\n"
#define SIZED_B "*4\r\n$1\r\nb\r\n$6\r\nstring\r\n:29\r\n:3300\r\n"
#define LAST    "*2\r\n$1\r\n0\r\n"
    struct cluster c;
    cluster_init(&c, 3, 2, 3);
    struct client *k = client_open(&c, 0);
    client_check(k, "SETRANGE a 99 x\r\nSET b 1", ":100\r\n+OK\r\n");
    client_check(k, "MEMORY USAGE a", ":128\r\n");
    client_check(k, "SCAN 0 WITHSIZES", LAST "*2\r\n" SIZED_B SIZED_A);
    client_check(k, "SCAN 0 MINSIZE 128", LAST "*1\r\n$1\r\na\r\n");
    client_check(k, "SCAN 0 MINSIZE 129", LAST "*0\r\n");
    client_check(k, "MULTI\r\nSCAN 0 WITHSIZES MINSIZE 30\r\nEXEC",
                 "+OK\r\n+QUEUED\r\n*1\r\n" LAST "*1\r\n" SIZED_A);
    client_check(k, "SCAN 0 MINSIZE -1", "-ERR MINSIZE must be a number of bytes\r\n");
    client_check(k, "SADD s m\r\nSSCAN s 0 WITHSIZES", ":1\r\n-ERR syntax error\r\n");
    client_check(k, "ACL SETUSER ann on nopass ~b +scan", "+OK\r\n");
    client_check(k, "AUTH ann x\r\nSCAN 0 WITHSIZES", "+OK\r\n" LAST "*1\r\n" SIZED_B);
    cluster_deinit(&c);
}

/* Creates the keys 0 to count - 1, each padded to `size` bytes. */
static void create_keys(struct client *k, int count, int size)
{
    int each = 100000 / size < 500 ? 100000 / size : 500;
    for (int first = 0; first < count; first += each) {
        SCOPED_BUF line = {0};
        int end = first + each < count ? first + each : count;
        buf_printf(&line, "*%d\r\n$4\r\nMSET\r\n", 1 + 2 * (end - first));
        for (int i = first; i < end; i++)
            buf_printf(&line, "$%d\r\n%0*d\r\n$1\r\nv\r\n", size, size, i);
        client_send(k, buf_bytes(&line));
        client_expect(k, "+OK\r\n");
    }
}

TEST(one_scan_with_a_large_count_returns_every_key, CI)
{
    struct cluster c;
    uint32_t keys;
    cluster_init_large(&c, 3, 2, 0);
    struct client *k = client_open(&c, cluster_other(&c, 0));
    create_keys(k, 25000, 60);
    assert_int_equal(scan_page(k, 0, "COUNT 1000000", &keys), 0);
    assert_int_equal(keys, 25000);
    assert_int_equal(scan_page(k, 0, "COUNT 9223372036854775807 MATCH *777", &keys), 0);
    assert_int_equal(keys, 25);
    assert_true(scan_page(k, 0, "COUNT 24000", &keys) > 0);
    assert_int_equal(keys, 24000);
    client_check(k, "EVAL \"local p = redis.call('scan', 0, 'count', 1e6) return p[1] + #p[2]\" 0",
                 ":25000\r\n");
    cluster_deinit(&c);
}

static void expect_error(struct client *k, const char *line, const char *part)
{
    SCOPED_BUF storage = {0};
    client_sendf(k, "%s", line);
    struct bytes reply = client_reply(k, &storage);
    if (reply.data[0] != '-' || !memmem(reply.data, reply.size, part, strlen(part)))
        fail_msg("%s: %.200s", line, (const char *)reply.data);
}

TEST(a_scan_page_that_exceeds_a_limit_fails_instead_of_ending_early, CI)
{
    struct cluster c;
    uint32_t keys;
    cluster_init_large(&c, 1, 2, 1);
    struct client *k = client_open(&c, 0);
    create_keys(k, 900, 10000);
    c.member[0].node->config.budget_bytes = NODE_SMALL_BUDGET - 1;
    expect_error(k, "SCAN 0 COUNT 1000", "larger than 8 MiB; lower COUNT");
    expect_error(k, "EVAL \"return #redis.call('scan', 0, 'count', 1000)\" 0", "lower COUNT");
    assert_true(scan_page(k, 0, "COUNT 500", &keys) > 0);
    assert_int_equal(keys, 500);
    cluster_deinit(&c);
}

/* Each key is listed twice: under its own hash, and under one of four that have the same cursor.
 * The tag 06S is in slot 0, so that cursor is 0. */
TEST(scan_and_delmatch_get_past_more_keys_with_one_cursor_than_fit_in_a_reply, CI)
{
    enum { KEYS = 200, NAME_BYTES = 50000 };
    struct cluster c;
    SCOPED_BUF key = {0};
    uint32_t keys, total = 0, bookmarks = 0;
    uint64_t cursor = 0;
    cluster_init_large(&c, 2, 1, 1);
    struct node *leader = c.member[cluster_leader(&c, 0)].node;
    uint32_t other = 1 - cluster_leader(&c, 0);
    struct client *k = client_open(&c, other);
    for (int i = 0; i < KEYS; i++) {
        buf_clear(&key);
        buf_printf(&key, "{06S}%0*d", NAME_BYTES, i);
        client_sendf(k, "SET %.*s v", (int)key.size, (const char *)key.data);
        client_expect(k, "+OK\r\n");
        internal_copy_to_hash(leader, buf_bytes(&key), (uint64_t)i % 4);
    }
    client_check(k, "SET innocent v", "+OK\r\n");
    for (int i = 0; i < 2; i++) c.member[i].node->config.budget_bytes = NODE_SMALL_BUDGET - 1;
    do {
        cursor = scan_page(client_open(&c, other), cursor, "COUNT 20", &keys);
        total += keys;
        bookmarks += cursor >> 53 != 0;
        assert_true((uint64_t)(double)cursor == cursor);
    } while (cursor);
    assert_int_equal(total, 2 * KEYS + 1);
    assert_true(bookmarks > 1);
    client_check(k, "SCAN 9007199254740994", "-ERR invalid cursor\r\n");
    client_check(k, "SCAN 0 FROM x", "-ERR syntax error\r\n");
    client_check(k, "SCAN 0 MATCH i* COUNT 1000", "*2\r\n$1\r\n0\r\n*1\r\n$8\r\ninnocent\r\n");
    client_check(k, "DELMATCH {*\r\nEXISTS innocent", ":200\r\n:1\r\n");
    cluster_deinit(&c);
}

TEST(a_scan_page_that_reaches_an_unavailable_group_fails_instead_of_ending_early)
{
    struct cluster c;
    cluster_init(&c, 3, 4, 1);
    uint32_t first = cluster_leader(&c, 0), other = first;
    for (uint32_t group = 1; other == first; group++) other = cluster_leader(&c, group);
    struct client *k = client_open(&c, first);
    create_keys(k, 100, 8);
    cluster_kill(&c, other);
    expect_error(k, "SCAN 0 COUNT 1000", "nothing was changed");
    cluster_deinit(&c);
}

/* Sends `line` and returns the number that follows the RESP type byte `type` in the reply. */
static int64_t request_number(struct client *k, const char *line, char type)
{
    struct buf text = {0};
    client_sendf(k, "%s", line);
    (void)client_reply(k, &text);
    buf_u8(&text, 0);
    assert_int_equal(text.data[0], type);
    int64_t v = strtoll((const char *)text.data + 1, NULL, 10);
    buf_deinit(&text);
    return v;
}

/* Checks that DBSIZE, KEYS and SCAN, each added up over all nodes, give `sum`. */
static void expect_sums(struct cluster *c, int64_t sum)
{
    int64_t size = 0, listed = 0, scanned = 0;
    for (uint32_t i = 0; i < c->nodes; i++) {
        struct client *k = client_open(c, i);
        uint64_t cursor = 0;
        uint32_t keys;
        size += request_number(k, "DBSIZE", ':');
        listed += request_number(k, "KEYS *", '*');
        do {
            cursor = scan_page(k, cursor, "", &keys);
            scanned += keys;
        } while (cursor);
        assert_true(request_number(k, "RANDOMKEY", '$') > 3);
    }
    assert_int_equal(size, sum);
    assert_int_equal(listed, sum);
    assert_int_equal(scanned, sum);
}

/* Redis Cluster clients add up the results of all masters. */
TEST(in_redirect_mode_each_node_reports_only_the_slots_that_it_leads)
{
    struct cluster c;
    struct buf text = {0};
    cluster_init(&c, 3, 8, 0);
    struct client *k = client_open(&c, 0);
    for (int i = 0; i < 100; i++) buf_printf(&text, "SET key%d v\r\n", i);
    client_send(k, buf_bytes(&text));
    client_await(k, 100 * strlen("+OK\r\n"));
    expect_sums(&c, 300);

    for (uint32_t i = 0; i < 3; i++) {
        cluster_kill(&c, i);
        c.member[i].config.redirect = true;
        cluster_start(&c, i);
        cluster_settle(&c);
    }
    cluster_run(&c, 3000); /* all nodes learn the leaders */
    expect_sums(&c, 100);
    k = client_open(&c, 0);
    client_check(k, "FLUSHALL", "+OK\r\n"); /* a write still covers all keys */
    client_check(client_open(&c, 1), "DBSIZE", ":0\r\n");
    client_check(client_open(&c, 2), "DBSIZE", ":0\r\n");
    client_check(k, "RANDOMKEY", "$-1\r\n");
    client_check(k, "SCAN 0", "*2\r\n$1\r\n0\r\n*0\r\n");
    buf_deinit(&text);
    cluster_deinit(&c);
}

/* ---- one reply for each request ----
 *
 * A client matches replies to requests only by their order. After one extra or late reply, all
 * later replies go to the wrong requests. So these tests send every command in every possible
 * way. */

static const struct {
    const char *name, *words; /* arguments; unlisted commands get "1" for each required one */
} sample_args[] = {
    {"set", "k v"},
    {"bitop", "or b1 b2 b3"},
    {"msetex", "2 m1 v m2 v"},
    {"bitfield", "b1 set u8 0 1"},
    {"eval", "return{1,2} 0"},
    {"eval_ro", "return(1) 0"},
    {"script|load", "x=1"},
    {"job|submit", "j COUNT 1"},
    {"job|run", "COUNT"},
    {"wait", "1 50"},
    {"scan", "0"},
    {"hscan", "h 0"},
    {"keys", "*"},
    {"hello", "2"},
    {"trace", "GET k"},
    {"idempotent", "t INCR n"},
    {"snapshot|create", ""},
    {"select", "0"},
};

/* Commands that change how replies are sent, or that end the connection, a transaction or a
 * node. */
static const char *const excluded[] = {
    "multi", "exec",     "discard",     "begin",        "commit",      "rollback",   "reset",
    "quit",  "shutdown", "client|kill", "client|reply", "debug|sleep", "synod|node", "synod|set",
};

static uint32_t put_arg(struct buf *out, struct bytes word)
{
    buf_printf(out, "$%zu\r\n", word.size);
    buf_append_bytes(out, word);
    buf_append_bytes(out, BYTES("\r\n"));
    return 1;
}

static uint32_t put_args(struct buf *out, const char *words)
{
    uint32_t count = 0;
    for (size_t size; *words; words += size + (words[size] == ' ')) {
        size = strcspn(words, " ");
        count += put_arg(out, bytes_of(words, size));
    }
    return count;
}

/* Appends the command's name and arguments in RESP, and returns their number. */
static uint32_t put_command(struct buf *out, const struct command *c)
{
    char name[COMMAND_NAME_MAX];
    command_full_name(c, name);
    uint32_t count = c->parent ? put_arg(out, bytes_str(c->parent)) : 0;
    uint32_t least = (uint32_t)(c->arity < 0 ? -c->arity : c->arity);
    count += put_arg(out, bytes_str(c->name));
    for (size_t i = 0; i < sizeof sample_args / sizeof *sample_args; i++)
        if (strcmp(sample_args[i].name, name) == 0)
            return count + put_args(out, sample_args[i].words);
    while (count < least) count += put_arg(out, BYTES("1"));
    return count;
}

/* Appends the requests of `way`, such as "MULTI|@|EXEC", in which '@' stands for the command.
 * Returns the number of requests. */
static uint32_t put_wrapped(struct buf *out, const char *way, const struct command *c)
{
    uint32_t requests = 0;
    for (size_t size; *way; way += size + (way[size] == '|'), requests++) {
        struct buf words = {0};
        char text[100];
        size = strcspn(way, "|");
        bool with = way[size - 1] == '@';
        snprintf(text, sizeof text, "%.*s", (int)(size - with), way);
        uint32_t count = put_args(&words, text);
        if (with) count += put_command(&words, c);
        buf_printf(out, "*%u\r\n", count);
        buf_append_bytes(out, buf_bytes(&words));
        buf_deinit(&words);
    }
    return requests;
}

static void try_wrappers(struct client *k, const struct command *c)
{
    static const char *const ways[] = {
        "@",
        "MULTI|@|EXEC",
        "MULTI|GET k|@|GET k|EXEC",
        "BEGIN|@|GET k|COMMIT",
        "TRACE @",
        "IDEMPOTENT one @",
        "MULTI|@|TRACE EXEC",
        "MULTI|@|IDEMPOTENT two EXEC",
        "EVAL return(redis.pcall(unpack(ARGV))) 0 @",
        "WATCH k|@|MULTI|@|EXEC",
    };
    struct buf text = {0}, reply = {0};
    for (size_t i = 0; i < sizeof ways / sizeof *ways; i++) {
        buf_clear(&text);
        uint32_t requests = put_wrapped(&text, ways[i], c);
        client_send(k, buf_bytes(&text));
        client_send(k, BYTES("RESET\r\n"));
        for (uint32_t n = 0; n < requests; n++) {
            struct bytes got = client_reply(k, &reply);
            if (bytes_equal(got, BYTES("+RESET\r\n")))
                fail_msg("%s %s: only %u replies to '%s'", c->parent ? c->parent : "", c->name, n,
                         ways[i]);
        }
        client_await(k, 1);
        if (!bytes_equal(buf_bytes(&k->got), BYTES("+RESET\r\n")))
            fail_msg("%s %s: more than %u replies to '%s': '%.*s'", c->parent ? c->parent : "",
                     c->name, requests, ways[i], (int)k->got.size, (const char *)k->got.data);
        buf_clear(&k->got);
    }
    buf_deinit(&text), buf_deinit(&reply);
}

static bool is_excluded(const struct command *c)
{
    char name[COMMAND_NAME_MAX];
    command_full_name(c, name);
    for (size_t i = 0; i < sizeof excluded / sizeof *excluded; i++)
        if (strcmp(excluded[i], name) == 0) return true;
    return c->flags & CMD_INTERNAL;
}

TEST(each_request_has_one_reply_however_it_is_sent, CI)
{
    struct cluster c;
    uint32_t tried = 0;
    cluster_init(&c, 3, 4, 0);
    struct client *k = client_open(&c, 0);
    for (size_t i = 0; i < command_rows(); i++) {
        if (is_excluded(command_at(i))) continue;
        try_wrappers(k, command_at(i));
        tried++;
    }
    assert_true(tried > 150);
    cluster_deinit(&c);
}

TEST(a_wrong_number_of_keys_gets_the_commands_own_error)
{
    struct cluster c;
    cluster_init(&c, 3, 4, 0);
    for (uint32_t i = 0; i < 3; i++) {
        struct client *k = client_open(&c, i);
        client_check(k, "MSETEX 9 a 1", "-ERR wrong number of key-value pairs\r\n");
        client_check(k, "MSETEX 0 a 1", "-ERR invalid numkeys value\r\n");
        client_check(k, "IDEMPOTENT t MSETEX 9 a 1", "-ERR syntax error\r\n");
    }
    cluster_deinit(&c);
}

/* ---- connection setup and administration ---- */

TEST(a_rejected_select_closes_the_connection_after_the_error)
{
    struct cluster c;
    cluster_init(&c, 1, 1, 0);
    struct client *k = client_open(&c, 0), *other = client_open(&c, 0);
    client_check(k, "SET a 1", "+OK\r\n");
    client_check(k, "SELECT 0", "+OK\r\n");
    client_send(k, BYTES("SELECT 16\r\nFLUSHDB\r\nSET b 1\r\n")); /* ioredis pipelines like this */
    client_expect(k, "-ERR DB index is out of range");
    cluster_run(&c, 100);
    assert_null(k->conn);
    client_check(other, "EXISTS a b", ":1\r\n");
    cluster_deinit(&c);
}

TEST(shutdown_validates_its_arguments_and_sends_no_reply_on_success)
{
    static const char *const wrong[] = {"foo", "NOSAVE SAVE", "ABORT NOW", "NOSAVE foo"};
    struct cluster c;
    char line[64];
    cluster_init(&c, 1, 1, 0);
    struct client *k = client_open(&c, 0);
    for (size_t i = 0; i < sizeof wrong / sizeof *wrong; i++) {
        snprintf(line, sizeof line, "SHUTDOWN %s", wrong[i]);
        client_check(k, line, "-ERR syntax error\r\n");
    }
    client_check(k, "SHUTDOWN ABORT", "-ERR No shutdown in progress.\r\n");
    assert_false(node_wants_stop(c.member[0].node));
    client_sendf(k, "SHUTDOWN nosave NOW");
    cluster_run(&c, 100);
    assert_true(node_wants_stop(c.member[0].node));
    assert_null(k->conn);
    assert_int_equal(k->got.size, 0);
    cluster_deinit(&c);
}

/* CLIENT KILL closes exactly the connections that match all of its filters. */
/* Sends `commands` on a new connection, and checks the field `wait` of that client. */
static void expect_wait(struct cluster *c, const char *commands, const char *reason)
{
    struct buf storage = {0};
    char field[40];
    struct client *k = client_open(c, 0), *observer = client_open(c, 0);
    client_sendf(k, "%s", commands);
    cluster_run(c, 100);
    client_sendf(observer, "CLIENT LIST");
    struct bytes list = client_reply(observer, &storage);
    int size = snprintf(field, sizeof field, " wait=%s\n", reason);
    if (!memmem(list.data, list.size, field, (size_t)size))
        fail_msg("no client has%s%.*s", field, (int)list.size, list.data);
    client_close(k);
    client_close(observer);
    buf_deinit(&storage);
}

TEST(client_list_shows_why_a_client_waits)
{
    struct cluster c;
    cluster_init(&c, 3, 4, 3);
    expect_wait(&c, "PING", "none");
    expect_wait(&c, "BLPOP empty 0", "blocked");
    client_check(client_open(&c, 1), "BEGIN\r\nSET a 1", "+OK\r\n+OK\r\n");
    expect_wait(&c, "MSET a 2 b 2\r\nDBSIZE", "order");
    expect_wait(&c, "CLIENT PAUSE 1000 WRITE\r\nSET c 1", "pause");
    cluster_run(&c, 1000);
    cluster_isolate(&c, 0, true);
    cluster_run(&c, 5000);
    expect_wait(&c, "FCALL missing 0", "functions");
    cluster_deinit(&c);
}

TEST(client_kill_applies_every_filter)
{
    static const struct {
        const char *line, *reply;
    } cases[] = {
        {"AUTH default anything", "+OK\r\n"},
        {"AUTH somebody anything",
         "-WRONGPASS invalid username-password pair or user is disabled.\r\n"},
        {"CLIENT KILL TYPE pubsub SKIPME no", ":0\r\n"},
        {"CLIENT KILL TYPE nobody", "-ERR Unknown client type 'nobody'\r\n"},
        {"CLIENT KILL USER somebody", "-ERR No such user 'somebody'\r\n"},
        {"CLIENT KILL LADDR 1.2.3.4:5 SKIPME no", ":0\r\n"},
        {"CLIENT KILL ID x", "-ERR client-id should be greater than 0\r\n"},
        {"CLIENT KILL SKIPME maybe", "-ERR syntax error\r\n"},
        {"CLIENT KILL 1.2.3.4:5", "-ERR No such client\r\n"},
        {"CLIENT LIST TYPE pubsub", "$0\r\n\r\n"},
        {"CLIENT KILL TYPE normal USER default", ":1\r\n"},
    };
    struct cluster c;
    cluster_init(&c, 1, 1, 0);
    struct client *k = client_open(&c, 0), *other = client_open(&c, 0);
    client_check(other, "PING", "+PONG\r\n");
    for (size_t i = 0; i < sizeof cases / sizeof *cases; i++)
        client_check(k, cases[i].line, cases[i].reply);
    cluster_run(&c, 10);
    assert_null(other->conn);
    cluster_deinit(&c);
}

TEST(ping_fails_on_a_node_that_has_not_joined)
{
    struct cluster c;
    struct buf reply = {0};
    cluster_init(&c, 3, 1, 0);
    cluster_kill(&c, 1), cluster_kill(&c, 2);
    cluster_join(&c, 3, 0); /* it cannot join without a majority */
    cluster_run(&c, 500);
    struct client *k = client_open(&c, 3);
    client_check(
        k, "PING",
        "-CLUSTERDOWN this node has not joined its cluster yet; retry later, and check the "
        "node's log if this persists\r\n");
    client_sendf(k, "INFO persistence");
    struct bytes info = client_reply(k, &reply);
    assert_non_null(memmem(info.data, info.size, "loading:1", 9));
    cluster_start(&c, 1), cluster_start(&c, 2);
    cluster_settle(&c);
    cluster_run(&c, 5000);
    client_check(k, "PING", "+PONG\r\n");
    buf_deinit(&reply);
    cluster_deinit(&c);
}

TEST(config_set_changes_all_or_nothing)
{
    static const char *const wrong[] = {"maxclients none", "port 1", "no-such 1"};
    struct cluster c;
    struct buf reply = {0};
    cluster_init(&c, 1, 1, 0);
    struct client *k = client_open(&c, 0);
    client_check(k, "CONFIG SET timeout 70 save 1", "+OK\r\n");
    for (int i = 0; i < 3; i++) {
        client_sendf(k, "CONFIG SET timeout 80 save 2 %s", wrong[i]);
        assert_true(bytes_starts_with(client_reply(k, &reply), "-ERR"));
        client_check(k, "CONFIG GET timeout save",
                     "*4\r\n$7\r\ntimeout\r\n$2\r\n70\r\n$4\r\nsave\r\n$1\r\n1\r\n");
    }
    buf_deinit(&reply);
    cluster_deinit(&c);
}
