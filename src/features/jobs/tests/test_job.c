/* Jobs on a cluster of real nodes: their results through any node and under crashes, and their
 * cleanup. */
#define client node_client /* cluster.h also defines a struct client */
#include "node/frontend/frontend.h"
#include "features/jobs/node/internal.h"
#undef client

#include "base/hash.h"
#include "node/cluster.h"

#define KEYS 300

/* ---- helpers ---- */

static void request_text(struct client *k, struct buf *reply, const char *line)
{
    client_sendf(k, "%s", line);
    struct bytes r = client_reply(k, reply);
    assert_true(r.size > 0);
    buf_u8(reply, 0); /* for strstr */
}

static void fill(struct client *k)
{
    char line[100];
    for (int i = 0; i < KEYS; i++) {
        (void)snprintf(line, sizeof line, "HSET p:%d size %d section s%d", i, i, i % 3);
        client_check(k, line, ":2\r\n");
    }
}

#define SUM (KEYS * (KEYS - 1) / 2)

/* Checks that the result is a single row with this name and value. */
static void expect_one(struct client *k, const char *line, const char *name, int64_t value)
{
    struct buf reply = {0};
    char want[100], number[32];
    (void)snprintf(number, sizeof number, "%lld", (long long)value);
    (void)snprintf(want, sizeof want, "rows\r\n*1\r\n*2\r\n$%zu\r\n%s\r\n$%zu\r\n%s\r\n",
                   strlen(name), name, strlen(number), number);
    request_text(k, &reply, line);
    if (!strstr((const char *)reply.data, want)) fail_msg("%s: %s", line, (const char *)reply.data);
    buf_deinit(&reply);
}

static void expect_text(struct client *k, const char *line, const char *text)
{
    struct buf reply = {0};
    request_text(k, &reply, line);
    if (!strstr((const char *)reply.data, text)) fail_msg("%s: %s", line, (const char *)reply.data);
    buf_deinit(&reply);
}

/* Sends a NULL-terminated argument list as a RESP array. */
static void send_args(struct client *k, const char *const *word)
{
    struct buf b = {0};
    int count = 0;
    while (word[count]) count++;
    buf_printf(&b, "*%d\r\n", count);
    for (int i = 0; i < count; i++) buf_printf(&b, "$%zu\r\n%s\r\n", strlen(word[i]), word[i]);
    client_send(k, buf_bytes(&b));
    buf_deinit(&b);
}

#define MAP "function map(key, value, emit) emit(value.section, tonumber(value.size)) end"

static void submit(struct client *k, const char *name, const char *map, const char *prefix)
{
    struct buf reply = {0};
    send_args(k, (const char *[]){"JOB", "SUBMIT", name, "MAP", "LUA", map, "REDUCE", "SUM",
                                  "MATCH", "p:*", prefix ? "INTO" : "RETURN", prefix, NULL});
    struct bytes r = client_reply(k, &reply);
    if (r.size != 23 || r.data[0] != '$') fail_msg("%.*s", (int)r.size, (const char *)r.data);
    buf_deinit(&reply);
}

static void expect_sections(struct client *k, const char *line)
{
    struct buf want = {0};
    buf_printf(&want, "$4\r\nrows\r\n*3\r\n");
    for (int s = 0; s < 3; s++) {
        char number[32];
        int sum = 0;
        for (int i = s; i < KEYS; i += 3) sum += i;
        (void)snprintf(number, sizeof number, "%d", sum);
        buf_printf(&want, "*2\r\n$2\r\ns%d\r\n$%zu\r\n%s\r\n", s, strlen(number), number);
    }
    buf_u8(&want, 0);
    expect_text(k, line, (const char *)want.data);
    buf_deinit(&want);
}

/* ---- results ---- */

TEST(any_node_runs_built_in_queries)
{
    struct cluster c;
    cluster_init(&c, 3, 4, 3);
    struct client *k[3];
    for (uint32_t n = 0; n < 3; n++) k[n] = client_open(&c, n);
    fill(k[0]);
    client_check(k[0], "SET other 1", "+OK\r\n");
    for (uint32_t n = 0; n < 3; n++) {
        expect_one(k[n], "JOB RUN COUNT MATCH p:*", "count", KEYS);
        expect_one(k[n], "JOB RUN COUNT", "count", KEYS + 1);
        expect_one(k[n], "JOB RUN SUM FIELD size", "sum", SUM);
    }
    expect_text(k[1], "JOB RUN TOP 1 FIELD size", "$5\r\np:299\r\n");
    client_check(k[2], "JOB HISTORY", "*0\r\n"); /* JOB RUN leaves no record */
    client_check(k[2], "JOB LIST", "*0\r\n");
    client_check(k[2], "SNAPSHOT LIST", "*0\r\n");
    cluster_deinit(&c);
}

#define TABLES                                                                                     \
    "function map(key, doc, emit) log(key, doc) emit(doc.who, {n = doc.n * ARGS.by}) end "         \
    "function reduce(who, values, emit) local sum = 0 for v in values do sum = sum + v.n end "     \
    "emit(who, {sum = sum}) end"

static void submit_lua(struct client *k, const char *const *word)
{
    struct buf reply = {0};
    send_args(k, word);
    struct bytes r = client_reply(k, &reply);
    if (r.data[0] != '$') fail_msg("%.*s", (int)r.size, (const char *)r.data);
    buf_deinit(&reply);
}

TEST(a_job_reads_and_writes_its_own_database_and_logs)
{
    struct cluster c;
    cluster_init(&c, 3, 2, 3);
    struct client *k = client_open(&c, 0), *other = client_open(&c, 1);
    client_check(k, "SET doc:0 x\r\nSELECT 2", "+OK\r\n+OK\r\n");
    send_args(k, (const char *[]){"JSON.SET", "doc:1", "$", "{\"who\":\"a\",\"n\":2}", NULL});
    client_check(k, "PING", "+OK\r\n+PONG\r\n");
    submit_lua(k, (const char *[]){"JOB", "SUBMIT", "j", "MAP", "LUA", TABLES, "ARG", "by", "3",
                                   "INTO", "sum:", NULL});
    client_check(other, "JOB WAIT j\r\nGET sum:a", "$4\r\ndone\r\n$-1\r\n");
    client_check(k, "GET sum:a", "$9\r\n{\"sum\":6}\r\n");
    expect_text(other, "JOB LOG j", ": doc:1 {\"n\":2,\"who\":\"a\"}\r\n");
    expect_text(other, "JOB STATUS j", "db\r\n:2\r\n$6\r\nlogged\r\n:1\r\n");
    expect_one(other, "JOB RUN SUM FIELD $.n DB 2 TYPE json", "sum", 2);
    expect_text(other, "JOB RUN SUM FIELD $.[", "not a valid JSON path");
    expect_text(other, "JOB RUN COUNT DB 16", "DB index is out of range");

    client_check(k, "ACL SETUSER zero on nopass ~* +@all db=0", "+OK\r\n");
    client_check(k, "ACL SETUSER two on nopass ~* +@all db=2", "+OK\r\n");
    client_check(other, "AUTH zero x\r\nJOB HISTORY", "+OK\r\n*0\r\n");
    static const char *const denied[] = {"JOB RUN COUNT DB 2", "JOB LOG j", "JOB STATUS j",
                                         "JOB FORGET j", "JOB SUBMIT t TASKS 1 LUA x DB 2 INTO k"};
    for (size_t i = 0; i < sizeof denied / sizeof *denied; i++)
        expect_text(other, denied[i], "-NOPERM");
    client_check(other, "AUTH two x", "+OK\r\n");
    expect_text(other, "JOB RUN COUNT", "-NOPERM");
    expect_text(other, "JOB HISTORY", "$1\r\nj\r\n");
    client_check(other, "JOB FORGET j", "+OK\r\n");
    cluster_deinit(&c);
}

TEST(endless_logging_leaves_room_for_the_events_of_the_job)
{
    struct cluster c;
    cluster_init(&c, 3, 1, 3);
    struct client *k = client_open(&c, 0);
    submit_lua(k, (const char *[]){"JOB", "SUBMIT", "j", "TASKS", "20", "LUA",
                                   "function task() for i = 1, 1000 do log(i) end emit('k', 1) end "
                                   "function reduce() log('last words') error('stop') end",
                                   NULL});
    client_check(k, "JOB WAIT j", "$6\r\nfailed\r\n");
    static const char *const lines[] = {"map phase started", "some are omitted", ": last words"};
    for (size_t i = 0; i < sizeof lines / sizeof *lines; i++) expect_text(k, "JOB LOG j", lines[i]);
    cluster_deinit(&c);
}

TEST(a_job_in_lua_is_submitted_waited_for_and_read)
{
    struct cluster c;
    cluster_init(&c, 3, 4, 3);
    struct client *k = client_open(&c, 0), *other = client_open(&c, 1);
    fill(k);
    submit(k, "sections", MAP, NULL);
    submit(other, "sections", MAP, NULL); /* an identical submission is the same job */
    client_check(other, "JOB WAIT sections", "$4\r\ndone\r\n");
    expect_sections(k, "JOB RESULT sections");
    expect_sections(other, "JOB RESULT sections");
    expect_text(k, "JOB STATUS sections", "$5\r\nstate\r\n$4\r\ndone\r\n");
    expect_text(k, "JOB LOG sections", "reduce phase started");
    expect_text(other, "JOB HISTORY", "sections");
    client_check(k, "JOB FORGET sections", "+OK\r\n");
    expect_text(other, "JOB RESULT sections", "-NOJOB");
    cluster_deinit(&c);
}

TEST(a_job_with_into_writes_its_result_to_keys)
{
    struct cluster c;
    cluster_init(&c, 3, 4, 3);
    struct client *k = client_open(&c, 0);
    fill(k);
    submit(k, "into", MAP, "sum:");
    client_check(k, "JOB WAIT into 20000", "$4\r\ndone\r\n");
    client_check(k, "MGET sum:s0 sum:s1 sum:s2",
                 "*3\r\n$5\r\n14850\r\n$5\r\n14950\r\n$5\r\n15050\r\n");
    expect_text(k, "JOB RESULT into",
                "-ERR the job was submitted with INTO, so its result is in the keys that begin "
                "with 'sum:'");
    cluster_deinit(&c);
}

TEST(into_causes_a_notification_for_each_key)
{
    struct cluster c;
    cluster_init(&c, 3, 4, 3);
    struct client *k = client_open(&c, 0), *subscriber[3];
    fill(k);
    client_check(k, "CONFIG SET notify-keyspace-events K$", "+OK\r\n");
    for (uint32_t n = 0; n < 3; n++) {
        subscriber[n] = client_open(&c, n);
        client_sendf(subscriber[n], "SUBSCRIBE __keyspace@0__:sum:s%u", n);
        client_expect(subscriber[n], "*3\r\n$9\r\nsubscribe\r\n$21\r\n__keyspace@0__:sum:s");
        client_await(subscriber[n], 7);
        buf_clear(&subscriber[n]->got);
    }
    submit(k, "into", MAP, "sum:");
    client_check(k, "JOB WAIT into 20000", "$4\r\ndone\r\n");
    cluster_run(&c, 1000);
    for (uint32_t n = 0; n < 3; n++) {
        char message[80];
        snprintf(message, sizeof message,
                 "*3\r\n$7\r\nmessage\r\n$21\r\n__keyspace@0__:sum:s%u\r\n$3\r\nset\r\n", n);
        client_expect(subscriber[n], message);
        assert_int_equal(subscriber[n]->got.size, 0);
    }
    cluster_deinit(&c);
}

static void lower_limits(struct cluster *c, uint32_t into_keys)
{
    for (uint32_t n = 0; n < 3; n++) {
        jobs_state_of(c->member[n].node)->into_keys_max = into_keys;
        jobs_state_of(c->member[n].node)->stage_bytes_max = 64;
    }
}

/* Reduce emits the keys 100 to 199, in an order that differs from that of its input. */
static void submit_hundred_rows(struct client *k, const char *name, const char *prefix)
{
    struct buf reply = {0};
    send_args(k, (const char *[]){"JOB", "SUBMIT", name, "TASKS", "1", "LUA",
                                  "function task(i, n, emit) for k = 0, 99 do emit(k, k) end end "
                                  "function reduce(k, _, emit) emit(100 + k * 37 % 100, 'v') end",
                                  "PARTITIONS", "5", prefix ? "INTO" : "RETURN", prefix, NULL});
    assert_int_equal(client_reply(k, &reply).data[0], '$');
    buf_deinit(&reply);
}

/* Reads those rows in pages of `count`, each through another node. */
static void expect_hundred_rows(struct cluster *c, const char *name, int count)
{
    struct client *k[3] = {client_open(c, 0), client_open(c, 1), client_open(c, 2)};
    struct buf reply = {0}, want = {0};
    char line[300], cursor[200] = "0";
    for (int first = 100; first < 200; first += count) {
        int end = first + count < 200 ? first + count : 200;
        (void)snprintf(line, sizeof line, "JOB RESULT %s CURSOR %s COUNT %d", name, cursor, count);
        request_text(k[first % 3], &reply, line);
        buf_clear(&want);
        buf_printf(&want, "*6\r\n$4\r\nrows\r\n*%d\r\n", end - first);
        for (int i = first; i < end; i++) buf_printf(&want, "*2\r\n$3\r\n%d\r\n$1\r\nv\r\n", i);
        if (reply.size < want.size || memcmp(reply.data, want.data, want.size) != 0)
            fail_msg("%s: %s", line, (const char *)reply.data);
        const char *last = strstr((const char *)reply.data, "cursor\r\n");
        assert_int_equal(sscanf(last, "cursor %*s %199s", cursor), 1);
        assert_int_equal(strcmp(cursor, "0") == 0, end == 200);
    }
    buf_deinit(&reply), buf_deinit(&want);
}

TEST(pages_return_every_row_once_in_key_order)
{
    struct cluster c;
    cluster_init(&c, 3, 4, 3);
    lower_limits(&c, 100);
    struct client *k = client_open(&c, 0);
    submit_hundred_rows(k, "j", NULL);
    client_check(k, "JOB WAIT j", "$4\r\ndone\r\n");
    expect_hundred_rows(&c, "j", 1);
    expect_hundred_rows(&c, "j", 7);
    expect_hundred_rows(&c, "j", 100);
    expect_text(k, "JOB RESULT j CURSOR 00000000000000000000000000000000000000", "invalid cursor");
    expect_text(k, "JOB RESULT j CURSOR x", "invalid cursor");
    expect_text(k, "JOB RESULT j COUNT 0", "-ERR syntax");
    expect_text(k, "JOB RESULT j CURSOR", "-ERR syntax");
    cluster_deinit(&c);
}

/* A client can compute a cursor's checksum, and can store bytes that look like pairs. */
TEST(a_cursor_that_points_into_a_row_gets_a_complete_reply)
{
    struct cluster c;
    struct buf reply = {0}, raw = {0}, line = {0};
    unsigned pages = 0;
    cluster_init(&c, 3, 1, 3);
    struct client *k = client_open(&c, 0);
    client_check(k, "HSET h g \1k\4r\1\177z\1k\3sab\1k\3sab", ":1\r\n");
    request_text(k, &reply, "JOB SUBMIT q MAP COUNT BY g PARTITIONS 1");
    uint64_t job = strtoull((const char *)reply.data + strlen("$16\r\n"), NULL, 16);
    client_check(k, "JOB WAIT q", "$4\r\ndone\r\n");
    for (uint8_t at = 0; at < 60; at++) {
        buf_clear(&raw), buf_clear(&line);
        buf_append(&raw, (uint8_t[]){0, at, 0}, 3);
        buf_u32(&raw, (uint32_t)hash64(buf_bytes(&raw), job));
        buf_printf(&line, "JOB RESULT q COUNT 1 CURSOR ");
        for (size_t i = 0; i < raw.size; i++) buf_printf(&line, "%02x", raw.data[i]);
        buf_u8(&line, 0);
        request_text(k, &reply, (const char *)line.data);
        pages += strstr((const char *)reply.data, "$1\r\nk\r\n") != NULL;
        client_check(k, "PING", "+PONG\r\n");
    }
    assert_true(pages > 0);
    buf_deinit(&reply), buf_deinit(&raw), buf_deinit(&line);
    cluster_deinit(&c);
}

TEST(a_result_too_large_for_into_writes_no_key_and_stays_readable)
{
    struct cluster c;
    cluster_init(&c, 3, 4, 3);
    lower_limits(&c, 99);
    struct client *k = client_open(&c, 0);
    submit_hundred_rows(k, "over", "out:");
    client_check(k, "JOB WAIT over", "$6\r\nfailed\r\n");
    client_check(k, "DBSIZE", ":0\r\n");

    lower_limits(&c, 100); /* the first job is cleaned up while this one runs */
    submit_hundred_rows(k, "fits", "out:");
    client_check(k, "JOB WAIT fits", "$4\r\ndone\r\n");
    client_check(k, "DBSIZE", ":100\r\n");
    expect_text(k, "JOB STATUS over", "more than 99 keys, the limit for INTO; no key was written");
    expect_text(k, "JOB RESULT over", "more than 99 keys");
    expect_hundred_rows(&c, "over", 30);
    cluster_deinit(&c);
}

/* Submits a job that stores the rows 0 to count - 1 as {n = row}. `more` is a further argument. */
static void submit_tables(struct client *k, const char *name, const char *count, const char *prefix,
                          const char *type, const char *more)
{
    send_args(k, (const char *[]){"JOB", "SUBMIT", name, "TASKS", count, "LUA",
                                  "function task(i, n, emit) emit(i, i) end "
                                  "function reduce(i, values, emit) emit(i, {n = values()}) end",
                                  "INTO", prefix, "AS", type, more, NULL});
}

static void expect_reply(struct client *k, const char *start)
{
    SCOPED_BUF reply = {0};
    struct bytes r = client_reply(k, &reply);
    if (!bytes_starts_with(r, start)) fail_msg("%.*s", (int)r.size, (const char *)r.data);
}

static void run_tables(struct client *k, const char *count, const char *prefix, const char *type,
                       const char *more)
{
    submit_tables(k, "tables", count, prefix, type, more);
    expect_reply(k, "$16");
    client_check(k, "JOB WAIT tables", "$4\r\ndone\r\n");
    client_check(k, "JOB FORGET tables", "+OK\r\n");
}

TEST(only_replace_deletes_the_other_keys_under_the_literal_prefix)
{
    struct cluster c;
    cluster_init(&c, 3, 4, 3);
    struct client *k = client_open(&c, 0), *other = client_open(&c, 1);
    client_check(other, "SET o[u]t*?:9 1", "+OK\r\n");
    client_check(k, "SELECT 1", "+OK\r\n");
    client_check(k, "MSET outer:9 1 o[u]t*? 1 o[u]tx?:9 1", "+OK\r\n");
    client_check(k, "RPUSH o[u]t*?: x", ":1\r\n");
    run_tables(k, "30", "o[u]t*?:", "JSON", NULL);
    run_tables(k, "2", "o[u]t*?:", "HASH", NULL);
    client_check(k, "HGET o[u]t*?:1 n", "$1\r\n1\r\n");
    client_check(k, "JSON.GET o[u]t*?:29 n", "$2\r\n29\r\n");

    run_tables(k, "3", "o[u]t*?:", "STRING", "REPLACE");
    client_check(k, "GET o[u]t*?:2", "$7\r\n{\"n\":2}\r\n");
    client_check(k, "EXISTS outer:9 o[u]t*? o[u]tx?:9", ":3\r\n");
    client_check(k, "DBSIZE", ":6\r\n");
    client_check(other, "DBSIZE", ":1\r\n");
    submit_tables(k, "all", "1", "", "JSON", "REPLACE");
    expect_reply(k, "-ERR REPLACE with an empty prefix");
    cluster_deinit(&c);
}

TEST(documents_hashes_and_deletions_cause_their_own_notifications)
{
    struct cluster c;
    cluster_init(&c, 3, 1, 3);
    struct client *k = client_open(&c, 0), *subscriber = client_open(&c, 1);
    client_check(k, "CONFIG SET notify-keyspace-events KA", "+OK\r\n");
    client_sendf(subscriber, "SUBSCRIBE __keyspace@0__:out:1");
    expect_reply(subscriber, "*3\r\n$9\r\nsubscribe");
    run_tables(k, "2", "out:", "JSON", NULL);
    run_tables(k, "2", "out:", "HASH", "REPLACE");
    run_tables(k, "1", "out:", "HASH", "REPLACE");
#define MESSAGE "*3\r\n$7\r\nmessage\r\n$20\r\n__keyspace@0__:out:1\r\n"
    expect_reply(subscriber, MESSAGE "$8\r\njson.set");
    expect_reply(subscriber, MESSAGE "$4\r\nhset");
    expect_reply(subscriber, MESSAGE "$3\r\ndel");
    cluster_deinit(&c);
}

TEST(a_job_with_replace_does_not_run_beside_one_with_an_overlapping_prefix)
{
    struct cluster c;
    cluster_init(&c, 3, 4, 3);
    struct client *k = client_open(&c, 0);
    submit_tables(k, "first", "5000", "out:", "JSON", "REPLACE");
    expect_reply(k, "$16");
    submit_tables(k, "inner", "1", "out:x", "JSON", NULL);
    expect_reply(k, "-ERR an unfinished job writes under an overlapping INTO prefix");
    submit_tables(k, "outer", "1", "o", "JSON", NULL);
    expect_reply(k, "-ERR an unfinished job");
    submit_tables(k, "beside", "1", "out2:", "JSON", "REPLACE");
    expect_reply(k, "$16");
    client_check(k, "JOB CANCEL first", "+OK\r\n");
    client_check(k, "JOB WAIT first", "$9\r\ncancelled\r\n");
    run_tables(k, "1", "out:", "JSON", "REPLACE");
    cluster_deinit(&c);
}

TEST(deletions_count_toward_the_limit_of_into)
{
    struct cluster c;
    cluster_init(&c, 3, 4, 3);
    lower_limits(&c, 4);
    struct client *k = client_open(&c, 0);
    client_check(k, "MSET out:0 1 out:a 1 out:b 1", "+OK\r\n");
    submit_tables(k, "over", "3", "out:", "JSON", "REPLACE");
    expect_reply(k, "$16");
    client_check(k, "JOB WAIT over", "$6\r\nfailed\r\n");
    expect_text(k, "JOB STATUS over", "REPLACE deletes exceed the limit for INTO; no key was");
    client_check(k, "DBSIZE", ":3\r\n");
    run_tables(k, "2", "out:", "JSON", "REPLACE");
    client_check(k, "DBSIZE", ":2\r\n");
    cluster_deinit(&c);
}

TEST(replace_needs_the_permission_to_delete_all_keys_under_the_prefix)
{
    struct cluster c;
    cluster_init(&c, 3, 1, 3);
    struct client *admin = client_open(&c, 0), *k = client_open(&c, 0);
    client_check(admin, "ACL SETUSER u on nopass ~tables ~out:* +job", "+OK\r\n");
    client_check(k, "AUTH u x", "+OK\r\n");
    run_tables(k, "1", "out:", "JSON", NULL);
    submit_tables(k, "tables", "1", "out:", "JSON", "REPLACE");
    expect_reply(k, "-NOPERM");
    client_check(admin, "ACL SETUSER u +del", "+OK\r\n");
    submit_tables(k, "tables", "1", "out", "JSON", "REPLACE");
    expect_reply(k, "-NOPERM");
    run_tables(k, "1", "out:", "JSON", "REPLACE");
    cluster_deinit(&c);
}

TEST(a_job_fails_once_its_user_may_no_longer_submit_it, CI)
{
    static const char *const changes[] = {"SETUSER u off", "DELUSER u", "SETUSER u resetkeys ~j",
                                          "SETUSER u -job", "SETUSER u -get >another"};
    for (size_t i = 0; i < 5; i++) {
        struct cluster c;
        char line[64];
        cluster_init(&c, 3, 1, 3);
        struct client *admin = client_open(&c, 0), *k = client_open(&c, 1);
        client_check(admin, "ACL SETUSER u on nopass ~* &* +@all", "+OK\r\n");
        client_check(k, "AUTH u x", "+OK\r\n");
        submit_tables(k, "j", "300", "out:", "JSON", NULL);
        expect_reply(k, "$16");
        snprintf(line, sizeof line, "ACL %s", changes[i]);
        expect_text(admin, line, "");
        expect_text(admin, "JOB WAIT j 60000", i < 4 ? "failed" : "done");
        if (i < 4) expect_text(admin, "JOB RESULT j", "the job's user was deleted or disabled");
        client_check(admin, "EXISTS out:1", i < 4 ? ":0\r\n" : ":1\r\n");
        cluster_deinit(&c);
    }
}

TEST(a_job_that_arrives_before_the_first_map_is_bound_to_its_user)
{
    struct cluster c;
    cluster_prepare(&c, 1, 1, 0);
    cluster_start(&c, 0);
    while (!c.member[0].node->lifecycle.active) cluster_run(&c, 1);
    struct client *k = client_open(&c, 0);
    assert_int_equal(c.member[0].node->ring.cluster_version, 0);
    submit_tables(k, "j", "300", "out:", "JSON", NULL);
    expect_reply(k, "$16");
    client_check(k, "ACL SETUSER u on nopass ~* &* +@all", "+OK\r\n");
    client_check(k, "AUTH u x", "+OK\r\n");
    client_check(k, "ACL SETUSER default off", "+OK\r\n");
    expect_text(k, "JOB WAIT j 60000", "failed");
    cluster_deinit(&c);
}

TEST(into_writes_no_key_to_a_full_database)
{
    struct cluster c;
    cluster_init(&c, 3, 4, 3);
    struct client *k = client_open(&c, 0);
    client_check(k, "CONFIG SET maxmemory-db1 50000", "+OK\r\n");
    client_check(k, "SELECT 1", "+OK\r\n");
    client_check(k, "SETRANGE a 99999 x", ":100000\r\n");
    cluster_run(&c, 3000);
    submit_hundred_rows(k, "full", "out:");
    submit_hundred_rows(k, "returns", NULL);
    client_check(k, "JOB WAIT returns", "$4\r\ndone\r\n");
    cluster_run(&c, 8000);
    client_check(k, "JOB WAIT full", "$6\r\nfailed\r\n");
    expect_text(k, "JOB STATUS full", "'maxmemory'; no key was written");
    client_check(k, "DBSIZE", ":1\r\n");
    expect_hundred_rows(&c, "full", 100);

    client_check(k, "SELECT 0", "+OK\r\n");
    submit_hundred_rows(k, "elsewhere", "out:");
    client_check(k, "JOB WAIT elsewhere", "$4\r\ndone\r\n");
    cluster_deinit(&c);
}

TEST(into_does_not_evict_keys_for_a_result_that_cannot_fit)
{
    struct cluster c;
    cluster_init(&c, 3, 4, 3);
    struct client *k = client_open(&c, 0);
    client_check(k, "CONFIG SET maxmemory 2000 maxmemory-policy allkeys-lru", "+OK\r\n");
    client_check(k, "SET old 1", "+OK\r\n");
    submit_hundred_rows(k, "large", "out:");
    client_check(k, "JOB WAIT large", "$6\r\nfailed\r\n");
    expect_text(k, "JOB STATUS large", "larger than the database's maxmemory; no key was written");
    client_check(k, "DBSIZE", ":1\r\n");
    expect_hundred_rows(&c, "large", 100);

    client_check(k, "CONFIG SET maxmemory-db0 4000", "+OK\r\n");
    submit_hundred_rows(k, "fits", "out:");
    client_check(k, "JOB WAIT fits", "$4\r\ndone\r\n");
    client_check(k, "DBSIZE", ":101\r\n");
    cluster_deinit(&c);
}

/* The trace goes to the unencrypted server log if an assertion fails. */
TEST(the_trace_has_no_keys_or_values_of_a_failed_job)
{
    struct cluster c;
    cluster_init(&c, 3, 1, 3);
    struct client *k = client_open(&c, 0);
    client_check(k, "SET p:secret secret", "+OK\r\n");
    submit(k, "j", "function map(key, value) log(value) error(value) end", NULL);
    client_check(k, "JOB WAIT j", "$6\r\nfailed\r\n");
    expect_text(k, "JOB STATUS j", "p:secret");
    const struct trace *trace = &c.member[cluster_leader(&c, 0)].node->trace;
    assert_non_null(memmem(trace->line, sizeof trace->line, ": failed", 8));
    assert_null(memmem(trace->line, sizeof trace->line, "secret", 6));
    cluster_deinit(&c);
}

TEST(a_pattern_that_fixes_the_slot_finds_the_same_keys)
{
    struct cluster c;
    cluster_init(&c, 3, 4, 3);
    struct client *k = client_open(&c, 0);
    client_check(k, "MSET u:{1}:a 1 u:{1}:b 2 u:{2}:a 4 u:{}:a 8 u:{}:b 16 bull:q:1 32", "+OK\r\n");
    expect_one(k, "JOB RUN SUM MATCH u:{1}:*", "sum", 3);
    expect_one(k, "JOB RUN SUM MATCH u:{?}:a", "sum", 5);
    expect_one(k, "JOB RUN SUM MATCH u:{}:*", "sum", 24);
    expect_one(k, "JOB RUN SUM MATCH *{2}:a", "sum", 4);
    expect_one(k, "JOB RUN SUM MATCH bull:q:1", "sum", 32);
    cluster_deinit(&c);
}

TEST(an_error_in_the_users_code_is_reported)
{
    struct cluster c;
    cluster_init(&c, 3, 4, 3);
    struct client *k = client_open(&c, 0);
    fill(k);
    submit(k, "bad",
           "function map(key, value, emit) if key == 'p:77' then error('no') end emit(key, 1) end",
           "out:");
    client_check(k, "JOB WAIT bad 60000", "$6\r\nfailed\r\n");
    expect_text(k, "JOB RESULT bad", "-JOBFAILED map failed at key 'p:77'");
    expect_text(k, "JOB LOG bad", "p:77");
    client_check(k, "EXISTS out:p:1", ":0\r\n");
    client_check(k, "SNAPSHOT LIST", "*0\r\n");
    cluster_deinit(&c);
}

TEST(a_cancelled_job_leaves_no_keys_or_snapshot, CI)
{
    struct cluster c;
    cluster_init(&c, 3, 4, 3);
    struct client *k = client_open(&c, 0);
    struct buf reply = {0};
    send_args(k, (const char *[]){"JOB", "SUBMIT", "gone", "TASKS", "3000", "LUA",
                                  "function task(i, n, emit) emit('n', i) end", "REDUCE", "SUM",
                                  "INTO", "sum:", NULL});
    (void)client_reply(k, &reply);
    cluster_run(&c, 100);
    expect_text(k, "JOB STATUS gone", "$3\r\nmap\r\n");
    client_check(k, "JOB CANCEL gone", "+OK\r\n");
    client_check(k, "JOB WAIT gone 20000", "$9\r\ncancelled\r\n");
    client_check(k, "EXISTS sum:n", ":0\r\n");
    buf_deinit(&reply);
    client_check(k, "JOB CANCEL gone", "-ERR the job has ended, so it cannot be cancelled\r\n");
    cluster_run(&c, 2000);
    client_check(k, "SNAPSHOT LIST", "*0\r\n");
    cluster_deinit(&c);
}

TEST(tasks_need_no_keys)
{
    struct cluster c;
    cluster_init(&c, 3, 4, 3);
    struct client *k = client_open(&c, 2);
    struct buf reply = {0};
    send_args(k, (const char *[]){"JOB", "SUBMIT", "t", "TASKS", "10", "LUA",
                                  "function task(i, n, emit) emit('sum', i) emit('n', n / 10) end",
                                  "REDUCE", "SUM", NULL});
    (void)client_reply(k, &reply);
    client_check(k, "JOB WAIT t 20000", "$4\r\ndone\r\n");
    expect_text(k, "JOB RESULT t",
                "*2\r\n*2\r\n$1\r\nn\r\n$2\r\n10\r\n*2\r\n$3\r\nsum\r\n$2\r\n45\r\n");
    buf_deinit(&reply);
    cluster_deinit(&c);
}

/* Only the first and the last of 20 rows have the same key. */
static void submit_repeated_key(struct client *k, const char *partitions, const char *replace)
{
    submit_lua(k,
               (const char *[]){"JOB", "SUBMIT", "j", "TASKS", "2", "LUA",
                                "function task(i, n, emit) for k = i, 19, 2 do emit(k, 1) end end "
                                "function reduce(k, _, emit) emit(k % 19 .. ';\\0', 'v' .. k) end",
                                "PARTITIONS", partitions, "INTO", "out:", replace, NULL});
}

static void expect_repeated_key(struct client *k)
{
    client_check(k, "JOB WAIT j 20000", "$6\r\nfailed\r\n");
    expect_text(k, "JOB STATUS j", "several rows have the key '0\\x3b\\x00'; no key was written");
    expect_text(k, "JOB RESULT j", "rows\r\n*20\r\n");
    client_check(k, "KEYS *", "*1\r\n$7\r\nout:old\r\n");
}

TEST(into_fails_with_a_repeated_key_and_writes_nothing)
{
    struct cluster c;
    cluster_init(&c, 3, 4, 3);
    lower_limits(&c, 100);
    struct client *k = client_open(&c, 0);
    client_check(k, "SET out:old 1", "+OK\r\n");
    assert_true(hash64(BYTES("0"), 0) % 16 != hash64(BYTES("19"), 0) % 16);
    for (int i = 0; i < 4; i++) {
        submit_repeated_key(k, i % 2 ? "16" : "1", i / 2 ? "REPLACE" : NULL);
        expect_repeated_key(k);
        client_check(k, "JOB FORGET j", "+OK\r\n");
    }

    /* The rows of TOP are not in key order, and their key exists under the prefix. */
    client_check(k, "HSET old a 9 b 7\r\nSET between 8", ":2\r\n+OK\r\n");
    expect_text(k, "JOB SUBMIT top MAP TOP 3 INTO out: REPLACE", "$16");
    client_check(k, "JOB WAIT top", "$6\r\nfailed\r\n");
    expect_text(k, "JOB STATUS top", "several rows have the key 'old'");
    client_check(k, "MGET out:old out:between", "*2\r\n$1\r\n1\r\n$-1\r\n");
    cluster_deinit(&c);
}

TEST(a_query_without_groups_has_its_row_once_despite_partitions)
{
    struct cluster c;
    cluster_init(&c, 3, 1, 3);
    struct client *k = client_open(&c, 0);
    client_check(k, "MSET a 1 b 2", "+OK\r\n");
    expect_text(k, "JOB SUBMIT j MAP SUM PARTITIONS 3 INTO out:", "$16");
    client_check(k, "JOB WAIT j", "$4\r\ndone\r\n");
    client_check(k, "GET out:sum", "$1\r\n3\r\n");
    cluster_deinit(&c);
}

static uint64_t two_seconds_later(void *ctx)
{
    static uint64_t ns;
    (void)ctx;
    return ns += 2000000000;
}

TEST(every_query_fails_at_its_cpu_limit)
{
    static const char *const query[] = {
        "COUNT",          "SUM",      "MIN",       "MAX",       "AVG",
        "TOP 1",          "DISTINCT", "QUANTILES", "HISTOGRAM", "GREP 1",
        "COUNT BY PART 1"};
    struct cluster c;
    char line[100];
    cluster_init(&c, 1, 1, 1);
    struct client *k = client_open(&c, 0);
    client_check(k, "SET a 1", "+OK\r\n");
    c.member[0].node->config.callbacks.thread_cpu_ns = two_seconds_later;
    for (size_t i = 0; i < sizeof query / sizeof *query; i++) {
        (void)snprintf(line, sizeof line, "JOB RUN %s LIMITS CPU 1000", query[i]);
        expect_text(k, line, "-JOBFAILED the task used more than 1000 ms of CPU time");
    }
    expect_one(k, "JOB RUN SUM LIMITS CPU 9000000", "sum", 1);
    cluster_deinit(&c);
}

TEST(several_reduce_tasks_give_the_groups_in_order_and_each_note_once)
{
    struct cluster c;
    SCOPED_BUF one = {0};
    cluster_init(&c, 3, 4, 3);
    lower_limits(&c, 100);
    struct client *k = client_open(&c, 0);
    fill(k);
    client_check(k, "SET plain 1\r\nHSET last size zzz", "+OK\r\n:1\r\n");
    expect_text(k, "JOB SUBMIT one MAP COUNT BY size PARTITIONS 1", "$16");
    expect_text(k, "JOB SUBMIT j MAP COUNT BY size", "$16");
    client_check(k, "JOB WAIT one\r\nJOB WAIT j", "$4\r\ndone\r\n$4\r\ndone\r\n");
    expect_text(k, "JOB STATUS j", "reduces\r\n:4\r\n");
    request_text(k, &one, "JOB RESULT one");
    client_check(k, "JOB RESULT j", (const char *)one.data);
    expect_text(k, "JOB RESULT j COUNT 300", "$2\r\n99\r\n$1\r\n1\r\n$5\r\nnotes\r\n*0\r\n");
    expect_text(k, "JOB RESULT j COUNT 301",
                "notes\r\n*6\r\n$6\r\ngroups\r\n$3\r\n301\r\n$7\r\nrecords\r\n$3\r\n302\r\n"
                "$7\r\nskipped\r\n$1\r\n1\r\n$6\r\ncursor\r\n$1\r\n0\r\n");
    cluster_deinit(&c);
}

TEST(a_costly_pattern_that_rejects_all_keys_counts_towards_the_cpu_limit)
{
    struct cluster c;
    char line[200];
    cluster_init(&c, 1, 1, 1);
    struct client *k = client_open(&c, 0);
    for (int i = 0; i < 200; i++) {
        (void)snprintf(line, sizeof line, "SET {t}%0100d 1", i);
        client_check(k, line, "+OK\r\n");
    }
    c.member[0].node->config.callbacks.thread_cpu_ns = two_seconds_later;
    expect_one(k, "JOB RUN COUNT MATCH *x LIMITS CPU 200000", "count", 0);
    (void)snprintf(line, sizeof line, "JOB RUN COUNT MATCH *%050dx LIMITS CPU 200000", 0);
    expect_text(k, line, "-JOBFAILED the task used more than 200000 ms of CPU time");
    cluster_deinit(&c);
}

TEST(a_join_from_an_earlier_release_fails_and_keeps_its_permissions)
{
    struct cluster c;
    struct job_spec spec;
    SCOPED_BUF encoded = {0};
    cluster_init(&c, 3, 1, 3);
    struct client *k = client_open(&c, 0);
    struct bytes word[] = {BYTES("j"),  BYTES("MAP"),   BYTES("GREP"),
                           BYTES("b*"), BYTES("MATCH"), BYTES("a*")};
    assert_true(job_spec_submit(word, 6, &spec, &(struct job_spec_error){{0}}));
    spec.query.op = JOB_OP_REMOVED_JOIN;
    job_spec_encode(&spec, &encoded);
    struct bytes arg[] = {BYTES("NEW"), spec.name, buf_bytes(&encoded),
                          bytes_of(&(uint64_t){0}, 8)};
    jobs_call(c.member[0].node, "synod|job", arg, 4, NULL, NULL);
    cluster_run(&c, 2000);

    expect_text(k, "JOB RESULT j", "-JOBFAILED the built-in JOIN was removed; join in DuckDB");
    expect_text(k, "JOB STATUS j", "maps\r\n:0\r\n");
    client_check(k, "ACL SETUSER u on nopass ~j ~a* +job", "+OK\r\n");
    client_check(k, "AUTH u x", "+OK\r\n");
    expect_text(k, "JOB RESULT j", "-NOPERM");
    cluster_deinit(&c);
}

/* ---- crashes ---- */

/* Crashes a node `ms` after the job is submitted: the job's owner if `owner` is true, and otherwise
 * another node. */
static void crash_during_job(bool owner, uint64_t ms)
{
    struct cluster c;
    cluster_init(&c, 3, 4, 3);
    uint32_t leader = cluster_leader(&c, 0), victim = owner ? leader : (leader + 1) % 3;
    struct client *k = client_open(&c, (leader + 2) % 3);
    fill(k);
    submit(k, "j", MAP, "sum:");
    cluster_run(&c, ms);
    cluster_kill(&c, victim);
    client_check(k, "JOB WAIT j 9000", "$4\r\ndone\r\n");
    client_check(k, "MGET sum:s0 sum:s1 sum:s2",
                 "*3\r\n$5\r\n14850\r\n$5\r\n14950\r\n$5\r\n15050\r\n");
    cluster_start(&c, victim);
    cluster_settle(&c);
    cluster_run(&c, 6000);
    client_check(k, "SNAPSHOT LIST", "*0\r\n");
    cluster_deinit(&c);
}

TEST(a_job_finishes_after_a_node_crashes, CI)
{
    for (uint64_t ms = 0; ms <= 400; ms += 80) crash_during_job(false, ms);
}

TEST(a_job_finishes_under_a_new_owner_after_its_owner_crashes, CI)
{
    for (uint64_t ms = 0; ms <= 400; ms += 80) crash_during_job(true, ms);
}

/* Crashes the owner ever later, until the job has ended before the crash. */
TEST(replace_deletes_the_stale_keys_whenever_the_owner_crashes, CI)
{
    bool ended = false;
    for (uint64_t ms = 0; !ended; ms += 2) {
        struct cluster c;
        cluster_init(&c, 3, 4, 3);
        uint32_t owner = cluster_leader(&c, 0);
        struct client *k = client_open(&c, (owner + 1) % 3);
        client_check(k, "MSET out:a 1 out:b 1 out:c 1 out:d 1 out:e 1", "+OK\r\n");
        submit_tables(k, "j", "3", "out:", "HASH", "REPLACE");
        expect_reply(k, "$16");
        cluster_run(&c, ms);
        ended = ms && list_empty(&jobs_of(c.member[owner].node)->owned);
        cluster_kill(&c, owner);
        client_check(k, "JOB WAIT j 20000", "$4\r\ndone\r\n");
        client_check(k, "EXISTS out:0 out:1 out:2", ":3\r\n");
        client_check(k, "DBSIZE", ":3\r\n");
        cluster_deinit(&c);
    }
}

TEST(a_repeated_key_fails_into_whenever_the_owner_crashes, VERIFY)
{
    bool ended = false;
    for (uint64_t ms = 0; !ended; ms += 2) {
        struct cluster c;
        cluster_init(&c, 3, 2, 3);
        uint32_t owner = cluster_leader(&c, 0);
        struct client *k = client_open(&c, (owner + 1) % 3);
        client_check(k, "SET out:old 1", "+OK\r\n");
        submit_repeated_key(k, "3", "REPLACE");
        cluster_run(&c, ms);
        ended = ms && list_empty(&jobs_of(c.member[owner].node)->owned);
        cluster_kill(&c, owner);
        expect_repeated_key(k);
        cluster_deinit(&c);
    }
}

/* The owner crashes after some maps have finished and the input has changed. The update moves a
 * different amount within each pair of keys of a section. So the section's sum is the same before
 * and after, but wrong for a mix of both states. */
static void crash_while_sizes_change(uint64_t ms)
{
    struct cluster c;
    cluster_init(&c, 3, 1, 3);
    uint32_t leader = cluster_leader(&c, 0);
    struct client *k = client_open(&c, (leader + 2) % 3);
    struct buf reply = {0};
    c.member[leader].node->config.jobs.slots = 0; /* so that map outputs survive its crash */
    fill(k);
    submit(k, "j", MAP, NULL);
    cluster_run(&c, ms);
    client_sendf(k, "MULTI");
    for (int i = 0; i < KEYS / 2; i++) {
        client_sendf(k, "HINCRBY p:%d size %d", i, 1000 + i);
        client_sendf(k, "HINCRBY p:%d size -%d", i + KEYS / 2, 1000 + i);
    }
    client_sendf(k, "EXEC");
    for (int i = 0; i <= KEYS + 1; i++) {
        struct bytes r = client_reply(k, &reply);
        assert_true(r.data[0] == (i <= KEYS ? '+' : '*'));
        buf_clear(&reply);
    }
    cluster_kill(&c, leader);
    client_check(k, "JOB WAIT j 9000", "$4\r\ndone\r\n");
    expect_sections(k, "JOB RESULT j");
    request_text(k, &reply, "JOB LOG j");
    assert_null(strstr((const char *)reply.data, "(epoch 3)")); /* only one takeover */
    buf_deinit(&reply);
    cluster_deinit(&c);
}

TEST(a_new_owner_reads_the_same_snapshot_as_the_first, CI)
{
    for (uint64_t ms = 0; ms <= 200; ms += ms < 40 ? 2 : 20) crash_while_sizes_change(ms);
}

/* The snapshot's row expires before there is a new
 * owner, while nodes may still have its state pinned. Returns true if the job succeeded. */
static bool crash_while_snapshot_expires(uint64_t ms)
{
    struct cluster c;
    struct buf reply = {0};
    char id[17] = "";
    cluster_init(&c, 3, 1, 3);
    uint32_t leader = cluster_leader(&c, 0);
    struct client *k = client_open(&c, (leader + 2) % 3);
    fill(k);
    client_sendf(k, "SNAPSHOT CREATE TTL 1");
    struct bytes r = client_reply(k, &reply);
    assert_int_equal(r.size, 23);
    memcpy(id, r.data + 5, 16);
    cluster_run(&c, 800); /* a new owner takes over within half a second */
    send_args(k, (const char *[]){"JOB", "SUBMIT", "j", "MAP", "LUA", MAP, "REDUCE", "SUM",
                                  "SNAPSHOT", id, NULL});
    (void)client_reply(k, &reply);
    cluster_run(&c, ms);
    cluster_kill(&c, leader);
    client_sendf(k, "JOB WAIT j 9000");
    r = client_reply(k, &reply);
    bool done = bytes_equal(r, BYTES("$4\r\ndone\r\n"));
    if (done)
        expect_sections(k, "JOB RESULT j");
    else
        expect_text(k, "JOB RESULT j", "-JOBFAILED ");
    buf_deinit(&reply);
    cluster_deinit(&c);
    return done;
}

TEST(a_new_owner_fails_the_job_rather_than_replace_an_expired_snapshot, CI)
{
    int done = 0, failed = 0;
    for (uint64_t ms = 0; ms <= 400; ms += 40) {
        bool is = crash_while_snapshot_expires(ms);
        done += is, failed += !is;
    }
    assert_true(done && failed);
}

/* Only the dead node may still have the job's snapshot, because the others have restarted. */
TEST(a_new_owner_does_not_wait_again_for_a_dead_node)
{
    struct cluster c;
    cluster_init(&c, 3, 1, 3);
    struct client *k = client_open(&c, 0);
    for (uint32_t i = 0; i < 3; i++) c.member[i].node->config.jobs.slots = 0;
    client_check(k, "SYNOD SET dead-node-timeout-ms 1000", "+OK\r\n");
    fill(k);
    cluster_run(&c, 2000);
    submit(k, "j", MAP, NULL);
    cluster_run(&c, 1000);
    cluster_kill(&c, 2);
    cluster_run(&c, 10000);
    for (uint32_t i = 0; i < 2; i++) { /* so that a restart does not replay the snapshot's entry */
        world_enter(c.w, i);
        assert_true(group_flush(c.member[i].node->group[0]));
        world_leave(c.w, i);
    }
    cluster_run(&c, 1000);
    for (uint32_t i = 0; i < 2; i++) cluster_kill(&c, i);
    for (uint32_t i = 0; i < 2; i++) cluster_start(&c, i);
    cluster_run(&c, 3000);
    k = client_open(&c, 0);
    client_check(k, "JOB WAIT j 9000", "$6\r\nfailed\r\n");
    expect_text(k, "JOB RESULT j", "-JOBFAILED no node has the job's snapshot");
    cluster_deinit(&c);
}

TEST(a_snapshot_serves_jobs_and_readers_after_all_replicas_have_moved)
{
    struct cluster c;
    SCOPED_BUF reply = {0};
    char id[17], line[100];
    cluster_init(&c, 2, 1, 1);
    uint32_t from = cluster_leader(&c, 0), to = 1 - from;
    struct client *k = client_open(&c, to), *old = client_open(&c, from);
    fill(k);
    request_text(k, &reply, "SNAPSHOT CREATE");
    assert_int_equal(sscanf((const char *)reply.data, "$16 %16s", id), 1);
    client_check(k, "DEL p:7", ":1\r\n");
    world_enter(c.w, from); /* so that the new replica does not replay the snapshot's entry */
    assert_true(group_flush(c.member[from].node->group[0]));
    world_leave(c.w, from);
    cluster_run(&c, 1000);
    client_sendf(k, "SYNOD GROUP MOVE 0 %u %u", from + 1, to + 1);
    client_expect(k, "+OK\r\n");
    cluster_run(&c, 5000);
    assert_null(c.member[from].node->group[0]->shard);

    (void)snprintf(line, sizeof line, "JOB RUN SUM FIELD size SNAPSHOT %s", id);
    expect_one(k, line, "sum", SUM);
    (void)snprintf(line, sizeof line, "SNAPSHOT SPLITS %s 1", id);
    expect_text(k, line, c.member[from].listen);
    client_sendf(k, "SNAPSHOT DROP %s", id);
    client_expect(k, ":1\r\n");
    cluster_run(&c, 3000);
    expect_text(old, "INFO everything", "snapshot_pins:0");
    cluster_deinit(&c);
}

/* ---- invalid commands ---- */

TEST(invalid_job_commands_get_errors_that_state_the_expected_input)
{
    struct cluster c;
    cluster_init(&c, 3, 1, 3);
    struct client *k = client_open(&c, 0);
    expect_text(k, "JOB RUN MEDIAN", "-ERR unknown query 'MEDIAN'; expected COUNT");
    expect_text(k, "JOB STATUS nobody", "-NOJOB there is no job with that name");
    expect_text(k, "JOB WAIT nobody x", "-ERR syntax: JOB WAIT name [milliseconds]");
    expect_text(k, "JOB RESULT nobody COUNT 1 COUNT 2", "-ERR syntax: JOB RESULT name");
    expect_text(k, "JOB RESULT nobody CURSOR 0 COUNT 1 CURSOR 0", "-ERR syntax: JOB RESULT name");
    expect_text(k, "JOB RUN COUNT SNAPSHOT 00000000000000aa", "-JOBFAILED there is no snapshot");
    submit(k, "one", MAP, NULL);
    client_sendf(k, "JOB SUBMIT one MAP COUNT");
    client_expect(k, "-JOBEXISTS");
    cluster_deinit(&c);
}

TEST(the_second_of_two_simultaneous_deletions_finds_no_job)
{
    struct cluster c;
    SCOPED_BUF storage = {0};
    cluster_init(&c, 3, 1, 3);
    uint32_t follower = (cluster_leader(&c, 0) + 1) % 3;
    struct client *k[] = {client_open(&c, follower), client_open(&c, follower)};
    client_sendf(k[0], "JOB SUBMIT j TASKS 1 LUA x\r\nJOB WAIT j 0");
    for (int i = 0; i < 2; i++) assert_int_equal(client_reply(k[0], &storage).data[0], '$');
    int missing = 0;
    for (int i = 0; i < 2; i++) client_sendf(k[i], "JOB FORGET j");
    for (int i = 0; i < 2; i++)
        missing += bytes_starts_with(client_reply(k[i], &storage), "-NOJOB");
    assert_int_equal(missing, 1);
    cluster_deinit(&c);
}

/* A small node returns at most 8 MiB at once, and holds at most 2 MiB while it merges. */
TEST(a_result_that_is_too_large_for_one_reply_is_read_in_pages_in_order)
{
    struct cluster c;
    SCOPED_BUF reply = {0};
    char line[300] = "JOB RESULT j CURSOR 0";
    int rows = 0;
    cluster_init_large(&c, 1, 1, 1);
    struct client *k = client_open(&c, 0);
    submit_lua(k, (const char *[]){"JOB", "SUBMIT", "j", "TASKS", "1", "LUA",
                                   "function task() for i = 10, 21 do emit('row' .. i, 1) end end "
                                   "function reduce(k, _, emit) emit(k, ('x'):rep(800000)) end",
                                   "PARTITIONS", "8", NULL});
    client_check(k, "JOB WAIT j", "$4\r\ndone\r\n");
    c.member[0].node->config.budget_bytes = NODE_SMALL_BUDGET / 2;
    expect_text(k, "JOB RESULT j", "more than 8 MiB");
    char *cursor = strrchr(line, '0');
    do {
        request_text(k, &reply, line);
        for (char *at = (char *)reply.data; (at = strstr(at, "$5\r\nrow")); at++)
            assert_int_equal(atoi(at + 7), 10 + rows++);
        const char *field = strstr((char *)reply.data, "cursor\r\n");
        assert_non_null(field);
        assert_int_equal(sscanf(field, "cursor $%*u %250s", cursor), 1);
    } while (strcmp(cursor, "0") != 0);
    assert_int_equal(rows, 12);
    cluster_deinit(&c);
}

TEST(any_data_node_may_hold_the_snapshot_of_an_unknown_group)
{
    struct cluster c;
    struct job_task task[2];
    struct job_range range = {.part.group = 99};
    cluster_init(&c, 2, 1, 0);
    cluster_run(&c, 2000);
    cluster_join_witness(&c, 2, 0);
    cluster_run(&c, 5000);
    struct owned_job o = {.node = c.member[0].node, .range = &range, .ranges = 1};
    job_init(&o.state, &(struct job_options){.epoch = 1, .reduces = 1, .task_count = 1}, task, 2,
             NULL, 0);
    ranges_set_holders(&o);
    assert_true(task[0].holder_count == 2 && task[0].holder[0] == 1 && task[0].holder[1] == 2);
    cluster_deinit(&c);
}
