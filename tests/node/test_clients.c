/* What client libraries take for granted: how they walk, what they make of an answer, what they do
 * before the first command. */
#include "cluster.h"

#include "redis/command/tables.h"

#include <stdlib.h>

/* A page of SCAN: adds its keys to *sum and returns the next cursor. */
static uint64_t scan_page(struct client *k, uint64_t cursor, const char *options, uint32_t *keys)
{
    struct buf text = {0};
    client_say(k, "SCAN %llu %s", (unsigned long long)cursor, options);
    struct bytes reply = client_reply(k, &text);
    buf_u8(&text, 0);
    const char *at = strstr((const char *)text.data, "\r\n$"); /* behind *2 */
    assert_true(reply.size > 4 && at);
    at = strchr(at + 2, '\n') + 1;
    cursor = strtoull(at, NULL, 10);
    *keys = (uint32_t)strtoul(strchr(at, '*') + 1, NULL, 10);
    buf_deinit(&text);
    return cursor;
}

TEST(a_page_of_scan_goes_on_over_groups_until_it_has_looked_at_count_keys)
{
    struct cluster c;
    struct buf text = {0};
    cluster_init(&c, 3, 16, 0);
    struct client *k = client_open(&c, 0);
    client_says(k, "SCAN 0", "*2\r\n$1\r\n0\r\n*0\r\n");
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
    client_says(k, "SCAN 0 COUNT 0", "-ERR syntax error\r\n");
    client_says(k, "SCAN 9007199254740992", "-ERR invalid cursor\r\n");
    buf_deinit(&text);
    cluster_deinit(&c);
}

/* The number in a reply of that type. */
static int64_t ask_number(struct client *k, const char *line, char type)
{
    struct buf text = {0};
    client_say(k, "%s", line);
    (void)client_reply(k, &text);
    buf_u8(&text, 0);
    assert_int_equal(text.data[0], type);
    int64_t v = strtoll((const char *)text.data + 1, NULL, 10);
    buf_deinit(&text);
    return v;
}

/* What DBSIZE, KEYS and SCAN of all nodes add up to. */
static void expect_sums(struct cluster *c, int64_t sum)
{
    int64_t size = 0, listed = 0, scanned = 0;
    for (uint32_t i = 0; i < c->nodes; i++) {
        struct client *k = client_open(c, i);
        uint64_t cursor = 0;
        uint32_t keys;
        size += ask_number(k, "DBSIZE", ':');
        listed += ask_number(k, "KEYS *", '*');
        do {
            cursor = scan_page(k, cursor, "", &keys);
            scanned += keys;
        } while (cursor);
        assert_true(ask_number(k, "RANDOMKEY", '$') > 3);
    }
    assert_int_equal(size, sum);
    assert_int_equal(listed, sum);
    assert_int_equal(scanned, sum);
}

/* Clients of a Redis Cluster add up what its masters say. */
TEST(where_servers_redirect_each_answers_for_the_slots_that_it_leads)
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
    cluster_run(&c, 3000); /* until all know who leads */
    expect_sums(&c, 100);
    k = client_open(&c, 0);
    client_says(k, "FLUSHALL", "+OK\r\n"); /* what writes is for all keys all the same */
    client_says(client_open(&c, 1), "DBSIZE", ":0\r\n");
    client_says(client_open(&c, 2), "DBSIZE", ":0\r\n");
    client_says(k, "RANDOMKEY", "$-1\r\n");
    client_says(k, "SCAN 0", "*2\r\n$1\r\n0\r\n*0\r\n");
    buf_deinit(&text);
    cluster_deinit(&c);
}

/* ---- one reply for each request ----
 *
 * A client tells replies apart by their order alone: one too many, or one that comes late, and all
 * that follow go to the wrong requests. So every command is sent in all the ways in which it can
 * be. */

static const struct {
    const char *name, *words; /* what it is sent with; of others "1" as often as they want */
} usual[] = {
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

/* Those that change how replies come, or end the connection, a transaction or a node. */
static const char *const apart[] = {
    "multi", "exec",     "discard",     "begin",        "commit",      "rollback",   "reset",
    "quit",  "shutdown", "client|kill", "client|reply", "debug|sleep", "synod|node", "synod|set",
};

static uint32_t put_word(struct buf *out, struct bytes word)
{
    buf_printf(out, "$%zu\r\n", word.size);
    buf_append_bytes(out, word);
    buf_append_bytes(out, BYTES("\r\n"));
    return 1;
}

static uint32_t put_words(struct buf *out, const char *words)
{
    uint32_t count = 0;
    for (size_t size; *words; words += size + (words[size] == ' ')) {
        size = strcspn(words, " ");
        count += put_word(out, bytes_of(words, size));
    }
    return count;
}

/* The words of a command; how many there are. */
static uint32_t put_command(struct buf *out, const struct command *c)
{
    char name[COMMAND_NAME_MAX];
    command_full_name(c, name);
    uint32_t count = c->parent ? put_word(out, bytes_str(c->parent)) : 0;
    uint32_t least = (uint32_t)(c->arity < 0 ? -c->arity : c->arity);
    count += put_word(out, bytes_str(c->name));
    for (size_t i = 0; i < sizeof usual / sizeof *usual; i++)
        if (strcmp(usual[i].name, name) == 0) return count + put_words(out, usual[i].words);
    while (count < least) count += put_word(out, BYTES("1"));
    return count;
}

/* '@' in `ways` stands for the command: "MULTI|@|EXEC". Returns the number of requests. */
static uint32_t put_way(struct buf *out, const char *way, const struct command *c)
{
    uint32_t requests = 0;
    for (size_t size; *way; way += size + (way[size] == '|'), requests++) {
        struct buf words = {0};
        char text[100];
        size = strcspn(way, "|");
        bool with = way[size - 1] == '@';
        snprintf(text, sizeof text, "%.*s", (int)(size - with), way);
        uint32_t count = put_words(&words, text);
        if (with) count += put_command(&words, c);
        buf_printf(out, "*%u\r\n", count);
        buf_append_bytes(out, buf_bytes(&words));
        buf_deinit(&words);
    }
    return requests;
}

static void try_ways(struct client *k, const struct command *c)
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
        uint32_t requests = put_way(&text, ways[i], c);
        client_send(k, buf_bytes(&text));
        client_send(k, BYTES("RESET\r\n"));
        for (uint32_t n = 0; n < requests; n++) {
            struct bytes got = client_reply(k, &reply);
            if (bytes_equal(got, BYTES("+RESET\r\n")))
                fail_msg("%s %s: %u replies to '%s'", c->parent ? c->parent : "", c->name, n,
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

static bool is_apart(const struct command *c)
{
    char name[COMMAND_NAME_MAX];
    command_full_name(c, name);
    for (size_t i = 0; i < sizeof apart / sizeof *apart; i++)
        if (strcmp(apart[i], name) == 0) return true;
    return c->flags & CMD_INTERNAL;
}

TEST(each_request_has_one_reply_however_it_is_sent)
{
    struct cluster c;
    uint32_t tried = 0;
    cluster_init(&c, 3, 4, 0);
    struct client *k = client_open(&c, 0);
    for (size_t t = 0; t < COMMAND_TABLE_COUNT; t++)
        for (size_t i = 0; i < *command_table[t].count; i++) {
            if (is_apart(&command_table[t].row[i])) continue;
            try_ways(k, &command_table[t].row[i]);
            tried++;
        }
    assert_true(tried > 150);
    cluster_deinit(&c);
}

TEST(a_wrong_number_of_keys_is_answered_in_the_words_of_the_command)
{
    struct cluster c;
    cluster_init(&c, 3, 4, 0);
    for (uint32_t i = 0; i < 3; i++) {
        struct client *k = client_open(&c, i);
        client_says(k, "MSETEX 9 a 1", "-ERR wrong number of key-value pairs\r\n");
        client_says(k, "MSETEX 0 a 1", "-ERR invalid numkeys value\r\n");
        client_says(k, "IDEMPOTENT t MSETEX 9 a 1", "-ERR syntax error\r\n");
    }
    cluster_deinit(&c);
}

/* ---- what is said at the door ---- */

TEST(a_refused_database_ends_the_connection_behind_the_error)
{
    struct cluster c;
    cluster_init(&c, 1, 1, 0);
    struct client *k = client_open(&c, 0), *other = client_open(&c, 0);
    client_says(k, "SET a 1", "+OK\r\n");
    client_says(k, "SELECT 0", "+OK\r\n");
    client_send(k, BYTES("SELECT 16\r\nFLUSHDB\r\nSET b 1\r\n")); /* as ioredis goes on */
    client_expect(k, "-ERR DB index is out of range");
    cluster_run(&c, 100);
    assert_null(k->conn);
    client_says(other, "EXISTS a b", ":1\r\n");
    cluster_deinit(&c);
}

TEST(a_shutdown_reads_its_words_and_one_that_works_answers_nothing)
{
    static const char *const wrong[] = {"foo", "NOSAVE SAVE", "ABORT NOW", "NOSAVE foo"};
    struct cluster c;
    char line[64];
    cluster_init(&c, 1, 1, 0);
    struct client *k = client_open(&c, 0);
    for (size_t i = 0; i < sizeof wrong / sizeof *wrong; i++) {
        snprintf(line, sizeof line, "SHUTDOWN %s", wrong[i]);
        client_says(k, line, "-ERR syntax error\r\n");
    }
    client_says(k, "SHUTDOWN ABORT", "-ERR No shutdown in progress.\r\n");
    assert_false(node_wants_stop(c.member[0].node));
    client_say(k, "SHUTDOWN nosave NOW");
    cluster_run(&c, 100);
    assert_true(node_wants_stop(c.member[0].node));
    assert_null(k->conn);
    assert_int_equal(k->got.size, 0);
    cluster_deinit(&c);
}

/* CLIENT KILL closes those whom all of its filters name, and nobody else. */
TEST(no_filter_of_client_kill_is_passed_over)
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
    client_says(other, "PING", "+PONG\r\n");
    for (size_t i = 0; i < sizeof cases / sizeof *cases; i++)
        client_says(k, cases[i].line, cases[i].reply);
    cluster_run(&c, 10);
    assert_null(other->conn);
    cluster_deinit(&c);
}

TEST(a_node_that_has_not_joined_does_not_say_pong)
{
    struct cluster c;
    struct buf reply = {0};
    cluster_init(&c, 3, 1, 0);
    cluster_kill(&c, 1), cluster_kill(&c, 2);
    cluster_join(&c, 3, 0); /* nobody can take it in without a majority */
    cluster_run(&c, 500);
    struct client *k = client_open(&c, 3);
    client_says(k, "PING",
                "-CLUSTERDOWN this node has not joined its cluster yet; retry later, and check the "
                "node's log if this persists\r\n");
    client_say(k, "INFO persistence");
    struct bytes info = client_reply(k, &reply);
    assert_non_null(memmem(info.data, info.size, "loading:1", 9));
    cluster_start(&c, 1), cluster_start(&c, 2);
    cluster_settle(&c);
    cluster_run(&c, 5000);
    client_says(k, "PING", "+PONG\r\n");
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
    client_says(k, "CONFIG SET timeout 70 save 1", "+OK\r\n");
    for (int i = 0; i < 3; i++) {
        client_say(k, "CONFIG SET timeout 80 save 2 %s", wrong[i]);
        assert_true(bytes_starts_with(client_reply(k, &reply), "-ERR"));
        client_says(k, "CONFIG GET timeout save",
                    "*4\r\n$7\r\ntimeout\r\n$2\r\n70\r\n$4\r\nsave\r\n$1\r\n1\r\n");
    }
    buf_deinit(&reply);
    cluster_deinit(&c);
}

TEST_MAIN
