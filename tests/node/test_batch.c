/* Transaction batching and pipelines of cross-group requests, on a simulated cluster. The keys a,
 * b, c and d are in four different groups. B1 to B7 are the rules in
 * docs/internals/two-phase-commit.md. */
#include "cluster.h"

#include "node/core/core.h"
#include "ring/slot.h"
#include "shard/key_layout.h"
#include "node/core/traffic.h"

#define OK        "+OK\r\n"
#define INCR_BOTH "EVAL \"redis.call('INCR',KEYS[1]) return redis.call('INCR',KEYS[2])\" 2 a b"

static uint64_t info(struct cluster *c, uint32_t node, const char *field)
{
    struct buf reply = {0};
    char name[64];
    size_t size = (size_t)snprintf(name, sizeof name, "\n%s:", field);
    struct client *k = client_open(c, node);
    client_sendf(k, "INFO stats");
    struct bytes text = client_reply(k, &reply);
    const char *at = memmem(text.data, text.size, name, size);
    assert_non_null(at);
    uint64_t value = strtoull(at + size, NULL, 10);
    client_close(k);
    buf_deinit(&reply);
    return value;
}

static void expect_batches(struct cluster *c, uint64_t batches, uint64_t members)
{
    assert_int_equal(info(c, 0, "transaction_batches"), batches);
    assert_int_equal(info(c, 0, "transaction_batch_members"), members);
}

static void expect_like(struct client *k, const char *pattern)
{
    struct buf storage = {0};
    struct bytes reply = client_reply(k, &storage);
    if (!bytes_glob(bytes_str(pattern), reply, false))
        fail_msg("got %.*s", (int)(reply.size < 500 ? reply.size : 500), (const char *)reply.data);
    buf_deinit(&storage);
}

static void expect_number(struct client *k, uint32_t number)
{
    char text[32];
    snprintf(text, sizeof text, ":%u\r\n", number);
    client_expect(k, text);
}

static void set_disk_ms(struct cluster *c, uint64_t ms)
{
    for (uint32_t n = 0; n < c->nodes; n++) world_disk(c->w, n)->write_ns = ms * MILLISECOND;
}

static uint32_t leader_of(struct cluster *c, const char *key)
{
    return cluster_leader(c, slot_of(bytes_str(key)) * 4u / SLOT_COUNT);
}

/* Opens a transaction that sets the key to `held`, and keeps it locked until the test ends it. */
static struct client *hold_key(struct cluster *c, const char *key)
{
    struct client *k = client_open(c, 0);
    client_check(k, "BEGIN TIMEOUT 60000", OK);
    client_sendf(k, "SET %s held", key);
    client_expect(k, OK);
    return k;
}

/* Sends `lines` on a new connection to node 0, and lets them arrive. */
static struct client *send_new(struct cluster *c, const char *lines)
{
    struct client *k = client_open(c, 0);
    client_sendf(k, "%s", lines);
    cluster_run(c, 2);
    return k;
}

/* Like hold_key, and makes a request wait for the key. Later requests for it queue behind that one.
 * The first of them becomes the head of a batch, and the others its members in this order. */
static struct client *queue_up(struct cluster *c, const char *key)
{
    char line[80];
    struct client *holder = hold_key(c, key);
    snprintf(line, sizeof line, "EVAL \"return 1\" 2 %s {d}other", key);
    (void)send_new(c, line);
    return holder;
}

/* ---- forming batches ---- */

TEST(requests_that_wait_for_the_same_keys_commit_together)
{
    enum { CLIENTS = 70 };
    struct cluster c;
    struct client *k[CLIENTS];
    cluster_init(&c, 3, 4, 3);
    struct client *holder = queue_up(&c, "a");
    for (uint32_t i = 0; i < CLIENTS; i++) k[i] = send_new(&c, INCR_BOTH);
    client_check(holder, "ROLLBACK", OK);
    for (uint32_t i = 0; i < CLIENTS; i++) expect_number(k[i], i + 1);
    expect_batches(&c, 1, CLIENTS);
    assert_int_equal(info(&c, 0, "transactions_committed"), 1 + CLIENTS);
    client_check(holder, "MGET a b", "*2\r\n$2\r\n70\r\n$2\r\n70\r\n");
    cluster_deinit(&c);
}

TEST(an_idle_node_merges_unrelated_reads_but_no_unrelated_writes)
{
    enum { CLIENTS = 10 };
    struct cluster c;
    struct client *k[CLIENTS];
    cluster_init(&c, 3, 4, 3);
    for (uint32_t i = 0; i < CLIENTS; i++)
        client_check(k[i] = client_open(&c, 0), "PING", "+PONG\r\n");
    for (uint32_t i = 0; i < CLIENTS; i++) client_sendf(k[i], "MSET {a}%u %u {b}%u x", i, i, i);
    for (uint32_t i = 0; i < CLIENTS; i++) client_expect(k[i], OK);
    expect_batches(&c, 0, 0);
    cluster_run(&c, 100);
    /* Without jitter, the reads arrive before the first of them has finished. */
    world_link(c.w, CLIENT_HOST, 0)->jitter_ns = 0;
    for (uint32_t i = 0; i < CLIENTS; i++) client_sendf(k[i], "MGET {a}%u {b}%u", i, i);
    for (uint32_t i = 0; i < CLIENTS; i++) {
        char expected[32];
        snprintf(expected, sizeof expected, "*2\r\n$1\r\n%u\r\n$1\r\nx\r\n", i);
        client_expect(k[i], expected);
    }
    /* The first reads run alone, and their number depends on the simulated network delays. */
    assert_in_range(info(&c, 0, "transaction_batch_members"), CLIENTS / 2, CLIENTS);
    cluster_deinit(&c);
}

TEST(a_locked_key_delays_the_unrelated_reads_of_its_batch_only_briefly)
{
    enum { CLIENTS = 10 };
    struct cluster c;
    struct client *k[CLIENTS];
    cluster_init(&c, 3, 4, 3);
    struct client *holder = hold_key(&c, "a");
    for (uint32_t i = 0; i < CLIENTS; i++)
        client_check(k[i] = client_open(&c, 0), "PING", "+PONG\r\n");
    for (uint32_t i = 0; i < CLIENTS; i++) client_sendf(k[i], i == 5 ? "EXISTS a b" : "EXISTS c d");
    cluster_run(&c, 100);
    for (uint32_t i = 0; i < CLIENTS; i++)
        EXPECT_BYTES(buf_bytes(&k[i]->got), i == 5 ? "" : ":0\r\n");
    client_check(holder, "COMMIT", OK);
    client_expect(k[5], ":1\r\n");
    cluster_deinit(&c);
}

TEST(a_batch_of_writers_is_dissolved_if_one_member_needs_a_locked_key)
{
    struct cluster c;
    cluster_init(&c, 3, 4, 3);
    struct client *holder = queue_up(&c, "a"), *idle = hold_key(&c, "c");
    struct client *head = send_new(&c, INCR_BOTH), *free = send_new(&c, INCR_BOTH);
    struct client *stuck = send_new(&c, "MSET a 7 c 7");
    client_check(holder, "ROLLBACK", OK);
    expect_like(head, ":[12]\r\n"), expect_like(free, ":[12]\r\n");
    assert_in_range(info(&c, 0, "transaction_batches_dissolved"), 1, 2);
    client_check(idle, "COMMIT", OK);
    client_expect(stuck, OK);
    cluster_deinit(&c);
}

TEST(txn_list_shows_the_members_of_a_batch)
{
    struct cluster c;
    cluster_init(&c, 3, 4, 3);
    set_disk_ms(&c, 50);
    (void)send_new(&c, "MSET a 1 b 1\r\nMSET a 2 b 2\r\nMSET a 3 b 3");
    cluster_run(&c, 10);
    expect_like(send_new(&c, "TXN LIST"), "*voting*members\r\n:3\r\n*batched*batched*");
    cluster_deinit(&c);
}

/* ---- each member is its own request ---- */

TEST(members_keep_their_own_user_protocol_and_database)
{
    struct cluster c;
    cluster_init(&c, 3, 4, 3);
    struct client *admin = client_open(&c, 0);
    client_check(admin, "ACL SETUSER limited on nopass +@all ~a ~b", OK);
    struct client *holder = queue_up(&c, "a"), *head = send_new(&c, "MSET a 1 b 1");
    const char *read_c = "EVAL \"return redis.call('GET','c')\" 2 a b";
    struct client *limited = send_new(&c, "AUTH limited x"), *resp3 = send_new(&c, "HELLO 3");
    client_expect(limited, OK), expect_like(resp3, "%*");
    client_sendf(limited, "%s", read_c), client_sendf(resp3, "%s", read_c);
    struct client *resp2 = send_new(&c, read_c);
    struct client *other_db = send_new(&c, "SELECT 1\r\nMSETNX a 2 b 2");
    client_check(holder, "ROLLBACK", OK);
    client_expect(head, OK);
    expect_like(limited, "-*permission*");
    client_expect(resp3, "_\r\n");
    client_expect(resp2, "$-1\r\n");
    client_expect(other_db, OK ":1\r\n");
    expect_batches(&c, 1, 4);
    cluster_deinit(&c);
}

TEST(messages_are_published_in_order_and_not_for_a_failed_member)
{
    struct cluster c;
    cluster_init(&c, 3, 4, 3);
    struct client *listener = client_open(&c, 0), *k = client_open(&c, 0);
    client_sendf(listener, "SUBSCRIBE news"), expect_like(listener, "*subscribe*");
    const char *script = "EVAL \"redis.call('INCR','a') redis.call('PUBLISH','news',ARGV[1]) "
                         "return redis.call(ARGV[2],'b')\" 2 a b";
    client_sendf(k, "%s m1 INCR\r\n%s m2 LPOP\r\n%s m3 INCR\r\n%s m4 INCR", script, script, script,
                 script);
    client_expect(k, ":1\r\n"), expect_like(k, "-WRONGTYPE*"), client_expect(k, ":2\r\n:3\r\n");
    expect_like(listener, "*m1\r\n"), expect_like(listener, "*m3\r\n");
    expect_like(listener, "*m4\r\n");
    client_check(k, "GET a", "$1\r\n3\r\n");
    assert_int_equal(listener->got.size, 0);
    expect_batches(&c, 1, 4);
    cluster_deinit(&c);
}

TEST(members_lock_undeclared_keys_without_repeating_the_earlier_members)
{
    enum { JOBS = 20 };
    struct cluster c;
    struct buf lines = {0};
    cluster_init(&c, 3, 4, 3);
    struct client *k = client_open(&c, 0);
    for (uint32_t i = 0; i < JOBS; i++)
        buf_printf(&lines, "EVAL \"local id = redis.call('INCR','a') redis.call('HSET','job'..id,"
                           "'f',1) return redis.call('RPUSH','b',id)\" 2 a b\r\n");
    client_send(k, buf_bytes(&lines));
    for (uint32_t i = 0; i < JOBS; i++) expect_number(k, i + 1);
    expect_batches(&c, 1, JOBS);
    client_check(k, "DBSIZE", ":22\r\n");
    buf_deinit(&lines);
    cluster_deinit(&c);
}

TEST(the_other_members_commit_if_a_client_is_disconnected)
{
    for (uint32_t victim = 0; victim < 3; victim++) {
        struct cluster c;
        struct client *k[3];
        cluster_init(&c, 3, 4, 3);
        struct client *holder = queue_up(&c, "a"), *slow = hold_key(&c, "c");
        struct client *admin = client_open(&c, 0);
        client_check(admin, "ACL SETUSER victim on nopass +@all ~*", OK);
        for (uint32_t i = 0; i < 3; i++) {
            k[i] = client_open(&c, 0);
            if (i == victim) client_check(k[i], "AUTH victim x", OK);
            client_sendf(k[i], INCR_BOTH);
            cluster_run(&c, 2);
        }
        struct client *last = send_new(&c, "EVAL \"return redis.call('GET','c')\" 2 a b");
        client_check(holder, "ROLLBACK", OK);
        cluster_run(&c, 20);
        client_check(admin, "CLIENT KILL USER victim", ":1\r\n");
        client_check(slow, "ROLLBACK", OK);
        for (uint32_t i = 0; i < 3; i++)
            if (i != victim) expect_like(k[i], ":[12]\r\n");
        client_expect(last, "$-1\r\n");
        client_check(admin, "GET b", "$1\r\n2\r\n");
        cluster_deinit(&c);
    }
}

TEST(a_long_script_leaves_its_batch_and_does_not_delay_the_others)
{
    struct cluster c;
    cluster_init(&c, 3, 4, 3);
    struct client *holder = queue_up(&c, "a"), *head = send_new(&c, INCR_BOTH);
    struct client *slow = send_new(&c, "EVAL \"local n = redis.call('INCR','b') "
                                       "for i = 1, 5e6 do end return n\" 2 a b");
    struct client *last = send_new(&c, INCR_BOTH);
    client_check(holder, "ROLLBACK", OK);
    client_expect(head, ":1\r\n"), client_expect(last, ":2\r\n"), client_expect(slow, ":3\r\n");
    expect_batches(&c, 1, 2);
    cluster_deinit(&c);
}

/* The second member waits for the lock on d, and c expires meanwhile. */
TEST(a_key_can_expire_between_two_members)
{
    struct cluster c;
    cluster_init(&c, 3, 4, 3);
    struct client *holder = hold_key(&c, "d"), *k = client_open(&c, 0);
    client_check(k, "SET c 1 PX 60", OK);
    client_sendf(k, "EXISTS a c\r\nEVAL \"return redis.call('EXISTS','d')\" 2 a b\r\nEXISTS a c");
    cluster_run(&c, 100);
    client_check(holder, "ROLLBACK", OK);
    client_expect(k, ":1\r\n:0\r\n:0\r\n");
    expect_batches(&c, 1, 3);
    client_check(k, "DBSIZE", ":0\r\n");
    cluster_deinit(&c);
}

TEST(each_member_has_its_own_keyspace_events_invalidations_and_slow_log_entry)
{
    struct cluster c;
    cluster_init(&c, 3, 4, 3);
    struct client *admin = client_open(&c, 0), *listener = client_open(&c, 0);
    struct client *cache = client_open(&c, 0);
    client_check(admin, "CONFIG SET notify-keyspace-events K$", OK);
    client_sendf(listener, "SUBSCRIBE __keyspace@0__:b"), expect_like(listener, "*subscribe*");
    client_sendf(cache, "HELLO 3\r\nCLIENT TRACKING ON");
    expect_like(cache, "%*"), client_expect(cache, OK);
    struct client *holder = queue_up(&c, "a"), *head = send_new(&c, "MSET a 1 b 1");
    client_sendf(cache, "EVAL \"return redis.call('GET','c')\" 2 a b");
    cluster_run(&c, 2);
    struct client *last = send_new(&c, INCR_BOTH);
    client_check(admin, "CONFIG SET slowlog-log-slower-than 0", OK);
    client_check(holder, "ROLLBACK", OK);
    client_expect(head, OK), client_expect(last, ":2\r\n"), client_expect(cache, "_\r\n");
    expect_batches(&c, 1, 3);
    expect_like(listener, "*\r\nset\r\n"), expect_like(listener, "*\r\nincrby\r\n");
    assert_int_equal(listener->got.size, 0);
    client_check(admin, "SET c 1", OK);
    cluster_run(&c, 100);
    assert_true(bytes_glob(BYTES("*invalidate*\r\nc\r\n*"), buf_bytes(&cache->got), false));
    client_sendf(admin, "SLOWLOG GET 20"), expect_like(admin, "*'GET','c'*");
    client_sendf(admin, "SLOWLOG GET 20"), expect_like(admin, "*'INCR'*");
    cluster_deinit(&c);
}

/* Takes space from the only node's disk until it rejects writes but still accepts deletions. */
static void fill_disk(struct cluster *c, struct client *k)
{
    struct buf reply = {0};
    struct world_disk *disk = world_disk(c->w, 0);
    do {
        disk->taken += (disk->capacity - disk->taken) / 10;
        cluster_run(c, 1100);
        client_sendf(k, "SET probe 1");
    } while (client_reply(k, &reply).data[0] == '+');
    buf_deinit(&reply);
}

TEST(a_full_disk_rejects_only_the_members_that_need_space)
{
    struct cluster c;
    cluster_init(&c, 1, 4, 1);
    struct client *k = client_open(&c, 0);
    client_check(k, "MSET a 1 b 1 c 1 d 1", OK);
    fill_disk(&c, k);
    client_sendf(k, "DEL a b\r\nMSET a 2 b 2\r\nDEL c d");
    client_expect(k, ":2\r\n"), expect_like(k, "-*disk*"), client_expect(k, ":2\r\n");
    assert_int_equal(info(&c, 0, "transaction_batches_dissolved"), 1);
    cluster_deinit(&c);
}

/* ---- the rules ---- */

TEST(b1_a_read_gets_no_reply_before_its_batch_commits)
{
    struct cluster c;
    cluster_init(&c, 3, 4, 3);
    struct client *holder = queue_up(&c, "a");
    struct client *head = send_new(&c, "MSET a 1 b 1"), *reader = send_new(&c, "MGET a b");
    set_disk_ms(&c, 100);
    client_check(holder, "ROLLBACK", OK);
    cluster_run(&c, 50);
    assert_int_equal(reader->got.size, 0);
    client_expect(head, OK);
    client_expect(reader, "*2\r\n$1\r\n1\r\n$1\r\n1\r\n");
    expect_batches(&c, 1, 2);
    cluster_deinit(&c);
}

/* The batch has read c, but its lock on c ends with the validation. */
TEST(b2_a_request_that_arrives_during_the_commit_does_not_join)
{
    struct cluster c;
    cluster_init(&c, 3, 4, 3);
    set_disk_ms(&c, 100);
    struct client *k = send_new(&c, "MSET a 1 b 1\r\nEXISTS a c");
    cluster_run(&c, 20);
    struct client *writer = send_new(&c, "SET c 1");
    client_sendf(k, "EXISTS a c");
    client_expect(k, OK ":1\r\n:2\r\n");
    client_expect(writer, OK);
    expect_batches(&c, 1, 2);
    cluster_deinit(&c);
}

/* A log entry has 768 KiB here, and a batch writes at most half of that. */
#define INCR_AND_WRITE_MUCH                                                                        \
    "EVAL \"local n = redis.call('INCR','b') redis.call('SET','a',string.rep('x',500000)) "        \
    "return n\" 2 a b"

TEST(b3_a_member_that_is_too_large_leaves_no_writes_and_runs_afterwards)
{
    struct cluster c;
    cluster_init(&c, 3, 4, 3);
    struct client *holder = queue_up(&c, "a"), *head = send_new(&c, INCR_BOTH);
    struct client *large = send_new(&c, INCR_AND_WRITE_MUCH), *last = send_new(&c, INCR_BOTH);
    client_check(holder, "ROLLBACK", OK);
    client_expect(head, ":1\r\n"), client_expect(last, ":2\r\n"), client_expect(large, ":3\r\n");
    expect_batches(&c, 1, 2);
    cluster_deinit(&c);
}

/* An older transaction writes c and d between the member's two reads, and so wounds the batch in a
 * group that only the failed member uses. */
TEST(b4_the_reads_of_a_failed_member_are_validated)
{
    struct cluster c;
    cluster_init(&c, 3, 4, 3);
    struct client *older = hold_key(&c, "d");
    struct client *k = send_new(&c, "MSET a 1 b 1\r\nEVAL \"error('saw '..redis.call('EXISTS','c')"
                                    "..redis.call('EXISTS','d')..' keys')\" 2 a b");
    cluster_run(&c, 20);
    client_check(older, "SET c 1", OK);
    client_check(older, "COMMIT", OK);
    client_expect(k, OK);
    expect_like(k, "-*saw 11 keys*");
    cluster_deinit(&c);
}

TEST(b5_a_member_that_leaves_takes_the_rest_of_its_pipeline_with_it)
{
    struct cluster c;
    cluster_init(&c, 3, 4, 3);
    struct client *k = send_new(&c, INCR_BOTH "\r\n" INCR_AND_WRITE_MUCH "\r\nMSET a 1 b 9");
    client_expect(k, ":1\r\n:2\r\n" OK);
    client_check(k, "GET b", "$1\r\n9\r\n");
    cluster_deinit(&c);
}

TEST(b6_an_exec_with_watched_keys_sees_the_writes_of_the_batch_before_it)
{
    struct cluster c;
    cluster_init(&c, 3, 4, 3);
    struct client *watcher = client_open(&c, 0);
    client_check(watcher, "WATCH a", OK);
    struct client *holder = queue_up(&c, "b"), *head = send_new(&c, "MSET a 1 b 1");
    client_check(watcher, "MULTI\r\nINCR a\r\nINCR b\r\nEXEC", OK QUEUED QUEUED);
    client_check(holder, "ROLLBACK", OK);
    client_expect(head, OK);
    client_expect(watcher, "*-1\r\n");
    cluster_deinit(&c);
}

/* Two clients have different versions of c, and a third watches a key that the second writes. */
TEST(b6_a_failed_watch_concerns_only_its_own_member)
{
    struct cluster c;
    cluster_init(&c, 3, 4, 3);
    cluster_run(&c, 4000); /* leaderships have stopped moving */
    struct client *k[] = {client_open(&c, 0), client_open(&c, 0), client_open(&c, 0),
                          client_open(&c, 0)};
    client_check(k[0], "WATCH c\r\nSET c 1", OK OK);
    client_check(k[1], "WATCH c", OK);
    client_check(k[2], "WATCH a", OK);
    client_check(k[3], "WATCH d", OK);
    struct client *holder = queue_up(&c, "b"), *head = send_new(&c, "MSET {a}x 1 b 1");
    for (int i = 0; i < 4; i++) {
        client_sendf(k[i], "MULTI\r\nINCR a\r\nINCR b\r\n%sEXEC", i == 2 ? "IDEMPOTENT t " : "");
        client_expect(k[i], OK QUEUED QUEUED);
    }
    client_check(holder, "ROLLBACK", OK);
    client_expect(head, OK);
    client_expect(k[0], "*-1\r\n");
    client_expect(k[1], "*2\r\n:1\r\n:2\r\n");
    client_expect(k[2], "*-1\r\n");
    client_expect(k[3], "*2\r\n:2\r\n:3\r\n");
    expect_batches(&c, 1, 5);
    client_check(k[2], "MULTI\r\nINCR a\r\nINCR b\r\nIDEMPOTENT t EXEC",
                 OK QUEUED QUEUED "*-1\r\n");
    cluster_deinit(&c);
}

TEST(the_same_token_twice_in_a_batch_runs_once)
{
    struct cluster c;
    cluster_init(&c, 3, 4, 3);
    client_check(client_open(&c, 0),
                 "MSET a 1 b 1\r\nIDEMPOTENT t INCR a\r\nINCR a\r\nIDEMPOTENT t INCR a",
                 OK ":2\r\n:3\r\n:2\r\n");
    expect_batches(&c, 1, 4);
    cluster_deinit(&c);
}

TEST(a_key_with_the_bytes_of_a_tokens_row_has_its_own_lock)
{
    struct cluster c;
    SCOPED_BUF row = {0}, key = {0};
    cluster_init(&c, 3, 4, 3);
    keys_idempotency(&row, slot_of(BYTES("a")), BYTES("{b}"));
    for (size_t i = 0; i < row.size; i++) buf_printf(&key, "%s\\x%02x", i ? "" : "\"", row.data[i]);
    buf_append(&key, "\"", 2);
    struct client *holder = hold_key(&c, (const char *)key.data), *k = client_open(&c, 0);
    client_sendf(k, "MSET c 1 d 1\r\nIDEMPOTENT {b} INCR a\r\nAPPEND %s x", (const char *)key.data);
    cluster_run(&c, 20);
    assert_int_equal(k->got.size, 0);
    client_check(holder, "COMMIT", OK);
    client_expect(k, OK ":1\r\n:5\r\n");
    expect_batches(&c, 1, 3);
    cluster_deinit(&c);
}

/* The second member misses a key, so the third runs ahead of its turn. */
TEST(p4_a_lookahead_runs_each_member_as_its_own_user_and_logs_nothing)
{
    struct cluster c;
    cluster_init(&c, 3, 4, 3);
    struct client *tenant = client_open(&c, 0);
    client_check(tenant, "ACL SETUSER t on nopass +@all ~a ~b\r\nAUTH t x", OK OK);
    (void)hold_key(&c, "secret");
    struct client *holder = queue_up(&c, "b"), *head = send_new(&c, "MSET a 1 b 1");
    struct client *second = send_new(&c, "EVAL \"return redis.call('INCR','c')\" 2 a b");
    client_sendf(tenant, "EVAL \"return redis.call('INCR','secret')\" 2 a b");
    cluster_run(&c, 2);
    client_check(holder, "ROLLBACK", OK);
    client_expect(head, OK);
    client_expect(second, ":1\r\n");
    expect_like(tenant, "-*ACL failure*");
    expect_batches(&c, 1, 3);
    assert_int_equal(info(&c, 0, "acl_access_denied_key"), 1);
    cluster_deinit(&c);
}

/* The batch writes to one group, whose leader commits it but cannot reply. */
static struct client *lose_outcome(struct cluster *c, const char *pipeline)
{
    cluster_init(c, 3, 4, 3);
    uint32_t leader = leader_of(c, "a"), coordinator = (leader + 1) % 3;
    struct client *k = client_open(c, coordinator);
    cluster_run(c, 100); /* no other entry may be on its way to a slow disk */
    cluster_lose_receipts(c);
    set_disk_ms(c, 50);
    client_sendf(k, "%s", pipeline);
    cluster_run(c, 10);
    world_block(c->w, leader, coordinator, true);
    cluster_run(c, 200);
    cluster_kill(c, leader);
    world_block(c->w, leader, coordinator, false);
    return k;
}

#define INCR_A "EVAL \"return redis.call('INCR','a')\" 2 a b"

TEST(b7_no_member_runs_again_after_an_unknown_outcome)
{
    struct cluster c;
    struct client *k = lose_outcome(&c, INCR_A "\r\n" INCR_A "\r\n" INCR_A);
    for (int i = 0; i < 3; i++) expect_like(k, "-UNKNOWN*");
    cluster_settle(&c);
    client_check(k, "GET a", "$1\r\n3\r\n");
    cluster_deinit(&c);
}

TEST(b7_members_with_tokens_are_retried_up_to_the_first_write_without_one)
{
    struct cluster c;
    struct client *k = lose_outcome(
        &c, "IDEMPOTENT 1 " INCR_A "\r\nIDEMPOTENT 2 INCR a\r\nINCR a\r\nIDEMPOTENT 4 " INCR_A);
    client_expect(k, ":1\r\n:2\r\n");
    for (int i = 0; i < 2; i++) expect_like(k, "-UNKNOWN*");
    client_check(k, "IDEMPOTENT 4 " INCR_A "\r\nGET a", ":4\r\n$1\r\n4\r\n");
    cluster_deinit(&c);
}

/* ---- the pool of writes ---- */

enum { WRITERS = 8 };

struct pool_rig {
    struct cluster c;
    struct client *k[WRITERS];
};

static void pool_begin(struct pool_rig *r)
{
    cluster_init(&r->c, 3, 4, 3);
    cluster_run(&r->c, 4000); /* leaderships have stopped moving */
    r->c.member[0].node->config.loop_seems_busy = true;
    for (uint32_t i = 0; i < WRITERS; i++)
        client_check(r->k[i] = client_open(&r->c, 0), "PING", "+PONG\r\n");
    set_disk_ms(&r->c, 15);
}

/* Sends a request from each writer while a batch is in flight, so that all of them share the next
 * one. Writer `odd` sends `line`, and the others write keys of their own. */
static void pool_send(struct pool_rig *r, uint32_t odd, const char *line)
{
    (void)send_new(&r->c, "MSET {a}first 1 {b}first 1");
    for (uint32_t i = 0; i < WRITERS; i++) {
        i == odd ? client_sendf(r->k[i], "%s", line)
                 : client_sendf(r->k[i], "MSET {a}%u 1 {b}%u 1", i, i);
        cluster_run(&r->c, 1);
    }
}

static void expect_others_done(struct pool_rig *r, uint32_t odd)
{
    for (uint32_t i = 0; i < WRITERS; i++) {
        EXPECT_BYTES(buf_bytes(&r->k[i]->got), i == odd ? "" : OK);
        buf_clear(&r->k[i]->got);
    }
}

TEST(a_busy_node_merges_unrelated_writes)
{
    struct pool_rig r;
    pool_begin(&r);
    pool_send(&r, WRITERS, NULL);
    cluster_run(&r.c, 100);
    expect_others_done(&r, WRITERS);
    expect_batches(&r.c, 1, WRITERS);
    cluster_deinit(&r.c);
}

TEST(p1_a_member_whose_key_is_busy_leaves_with_its_pipeline_and_delays_no_other)
{
    struct pool_rig r;
    pool_begin(&r);
    struct client *holder = hold_key(&r.c, "a");
    pool_send(&r, 3, "MSETNX a 1 c 1\r\nMSET c 2 d 2");
    cluster_run(&r.c, 100);
    expect_others_done(&r, 3);
    expect_batches(&r.c, 1, WRITERS - 1);
    client_check(holder, "COMMIT", OK);
    client_expect(r.k[3], ":0\r\n" OK);
    client_check(holder, "MGET a c", "*2\r\n$4\r\nheld\r\n$1\r\n2\r\n");
    cluster_deinit(&r.c);
}

/* The next leader restores the locks of both prepared transactions. */
TEST(p1_a_prepared_batch_does_not_list_a_key_that_was_skipped)
{
    struct pool_rig r;
    pool_begin(&r);
    struct client *holder = hold_key(&r.c, "a");
    client_check(holder, "SET c held", OK);
    pool_send(&r, 3, "MSET a 1 d 1");
    set_disk_ms(&r.c, 100);
    cluster_run(&r.c, 20);
    client_sendf(holder, "COMMIT");
    cluster_run(&r.c, 60);
    cluster_kill(&r.c, 0);
    cluster_run(&r.c, 220);
    cluster_kill(&r.c, 1);
    cluster_kill(&r.c, 2);
    for (uint32_t n = 0; n < 3; n++) cluster_start(&r.c, n);
    cluster_settle(&r.c);
    client_check(client_open(&r.c, 1), "MGET {a}0 a", "*2\r\n$1\r\n1\r\n$4\r\nheld\r\n");
    cluster_deinit(&r.c);
}

/* The older request has a claim on the free key {a}free while it waits for a. */
TEST(p1_a_batch_skips_a_free_key_for_which_an_older_request_waits)
{
    struct pool_rig r;
    pool_begin(&r);
    struct client *holder = hold_key(&r.c, "a"), *older = client_open(&r.c, 1);
    client_sendf(older, "MSET a old {a}free old");
    cluster_run(&r.c, 10);
    pool_send(&r, 3, "MSET {a}free new c new");
    cluster_run(&r.c, 100);
    expect_others_done(&r, 3);
    client_check(holder, "ROLLBACK", OK);
    client_expect(older, OK);
    client_expect(r.k[3], OK);
    client_check(holder, "GET {a}free", "$3\r\nnew\r\n");
    cluster_deinit(&r.c);
}

TEST(p2_a_request_for_a_group_without_a_leader_joins_no_batch)
{
    struct pool_rig r;
    pool_begin(&r);
    const char *key = leader_of(&r.c, "c") ? "c" : "d";
    uint32_t leader = leader_of(&r.c, key);
    char line[40];
    cluster_kill(&r.c, leader);
    cluster_kill(&r.c, 3 - leader);
    cluster_run(&r.c, 2000);
    for (uint32_t i = 0; i < WRITERS; i++) {
        snprintf(line, sizeof line, "MSET {%s}%u 1 {b}%u 1", key, i, i);
        client_sendf(r.k[i], "%s", line);
    }
    cluster_run(&r.c, 20);
    assert_int_equal(r.c.member[0].node->coordinator.pools.writes.count, 0);
    cluster_run(&r.c, 300);
    assert_int_equal(info(&r.c, 0, "transaction_batches_dissolved"), 0);
    cluster_deinit(&r.c);
}

TEST(p3_a_head_whose_key_is_held_delays_unrelated_writes_only_briefly)
{
    struct pool_rig r;
    pool_begin(&r);
    struct client *holder = hold_key(&r.c, "a");
    pool_send(&r, 0, "MSET a 1 c 1");
    cluster_run(&r.c, 200);
    expect_others_done(&r, 0);
    assert_int_equal(info(&r.c, 0, "transaction_batches_dissolved"), 1);
    client_check(holder, "ROLLBACK", OK);
    client_expect(r.k[0], OK);
    cluster_deinit(&r.c);
}

TEST(p3_a_member_waits_for_no_undeclared_key)
{
    struct pool_rig r;
    pool_begin(&r);
    struct client *holder = hold_key(&r.c, "d");
    pool_send(&r, 3, "EVAL \"return redis.call('SET','d','x')\" 2 a c");
    cluster_run(&r.c, 100);
    expect_others_done(&r, 3);
    expect_batches(&r.c, 1, WRITERS - 1);
    client_check(holder, "ROLLBACK", OK);
    client_expect(r.k[3], OK);
    cluster_deinit(&r.c);
}

/* Returns how many requests a pipeline of GETs and EXPIREs of sessions sends to other nodes. */
static uint64_t renew_sessions(struct cluster *c, struct client *k)
{
    SCOPED_BUF lines = {0};
    uint64_t before = c->member[0].node->stats.forwarded;
    for (char key = 'a'; key <= 'd'; key++)
        buf_printf(&lines, "EXPIRE %c 1000\r\nGETRANGE %c 0 1\r\n", key, key);
    client_send(k, buf_bytes(&lines));
    for (int i = 0; i < 4; i++) expect_number(k, 1), client_expect(k, "$2\r\n00\r\n");
    cluster_run(c, 500);
    return c->member[0].node->stats.forwarded - before;
}

TEST(a_renewed_session_needs_no_further_round)
{
    struct cluster c;
    cluster_init(&c, 3, 4, 3);
    cluster_run(&c, 4000);
    struct client *k = client_open(&c, 0);
    for (char key = 'a'; key <= 'd'; key++) {
        client_sendf(k, "SET %c %0600d", key, 0);
        client_expect(k, OK);
    }
    uint64_t with_one_row = renew_sessions(&c, k);
    (void)renew_sessions(&c, k);
    assert_in_range(renew_sessions(&c, k), 1, with_one_row);
    cluster_deinit(&c);
}

TEST(p4_the_rows_of_all_members_are_fetched_together, CI)
{
    enum { HASHES = 100 };
    struct cluster c;
    struct buf lines = {0};
    char key[16];
    cluster_init(&c, 3, 4, 3);
    cluster_run(&c, 4000);
    struct client *k = client_open(&c, 0);
    for (uint32_t i = 0; i < HASHES; i++) {
        snprintf(key, sizeof key, "hash%u", i);
        client_sendf(k,
                     "EVAL \"for i = 1, 300 do redis.call('HSET', KEYS[1], i, "
                     "string.rep('x', 100)) end return redis.call('HSET', KEYS[1], 'f', 1)\" "
                     "1 %s",
                     key);
        client_expect(k, ":1\r\n");
        buf_printf(&lines, "HINCRBY %s f 1\r\n", key);
    }
    uint64_t forwarded = c.member[0].node->stats.forwarded;
    client_send(k, buf_bytes(&lines));
    for (uint32_t i = 0; i < HASHES; i++) expect_number(k, 2);
    assert_in_range(c.member[0].node->stats.forwarded - forwarded, 1, HASHES / 4);
    buf_deinit(&lines);
    cluster_deinit(&c);
}

/* As the member of a younger batch, it could be skipped or aborted again and again. */
TEST(p5_a_request_that_an_older_one_has_aborted_does_not_return_to_the_pool)
{
    struct pool_rig r;
    pool_begin(&r);
    struct client *older = hold_key(&r.c, "c");
    client_sendf(r.k[0], "MSET a 1 c 1");
    cluster_run(&r.c, 10);
    r.c.member[0].node->coordinator.pools.writes.started[0] =
        (struct txn_pool_batch){.recent_until = UINT64_MAX};
    client_check(older, "SET a held\r\nCOMMIT", OK OK);
    cluster_run(&r.c, 500);
    EXPECT_BYTES(buf_bytes(&r.k[0]->got), OK);
    cluster_deinit(&r.c);
}

TEST(p6_a_batch_has_at_most_255_members_while_a_feed_exists)
{
    enum { COMMANDS = 1000 };
    for (int with_feed = 0; with_feed < 2; with_feed++) {
        struct cluster c;
        SCOPED_BUF lines = {0};
        cluster_init(&c, 3, 4, 3);
        struct client *k = client_open(&c, 0);
        if (with_feed) client_check(k, "FEED CREATE f MATCH *", OK);
        cluster_run(&c, 4000);
        for (uint32_t i = 0; i < COMMANDS; i++) buf_printf(&lines, "SET %u x\r\n", i);
        client_send(k, buf_bytes(&lines));
        for (uint32_t i = 0; i < COMMANDS; i++) client_expect(k, OK);
        uint64_t batches = info(&c, 0, "transaction_batches");
        assert_int_equal(info(&c, 0, "transaction_batch_members") <= 255 * batches, with_feed);
        cluster_deinit(&c);
    }
}

TEST(conflicts_make_the_next_batch_smaller)
{
    struct pool_rig r;
    pool_begin(&r);
    (void)hold_key(&r.c, "a");
    pool_send(&r, 3, "MSET a 1 c 1");
    cluster_run(&r.c, 100);
    assert_int_equal(r.c.member[0].node->coordinator.pools.writes.unrelated_max, WRITERS / 2);
    cluster_deinit(&r.c);
}

/* ---- pipelines ---- */

TEST(a_pipeline_of_commands_scripts_and_execs_is_one_batch)
{
    struct cluster c;
    struct buf sha = {0};
    cluster_init(&c, 3, 4, 3);
    struct client *k = client_open(&c, 0);
    client_sendf(k, "SCRIPT LOAD \"return redis.call('INCR','b')\"");
    const char *name = (const char *)client_reply(k, &sha).data + strlen("$40\r\n");
    client_sendf(k, "EVALSHA %.40s 2 a b", name), client_expect(k, ":1\r\n");
    client_sendf(k,
                 "MSET a 1 b 1\r\nMULTI\r\nINCR a\r\nINCR b\r\nEXEC\r\nNOSUCHCOMMAND\r\n"
                 "EVALSHA %.40s 2 a b\r\nRENAME a c\r\nMGET a b c",
                 name);
    client_expect(k, OK OK QUEUED QUEUED "*2\r\n:2\r\n:2\r\n"), expect_like(k, "-ERR unknown*");
    client_expect(k, ":3\r\n" OK "*3\r\n$-1\r\n$1\r\n3\r\n$1\r\n2\r\n");
    expect_batches(&c, 1, 5);
    buf_deinit(&sha);
    cluster_deinit(&c);
}

TEST(other_commands_of_a_pipeline_keep_their_place)
{
    struct cluster c;
    cluster_init(&c, 3, 4, 3);
    for (uint32_t node = 0; node < 3; node++) {
        struct client *k = client_open(&c, node);
        client_check(
            k,
            "FLUSHALL\r\nMSET a 1 b 1\r\nMSET a 2 b 2\r\nINCR a\r\n" INCR_BOTH "\r\n"
            "SELECT 1\r\nEXISTS a b\r\nMULTI\r\nSELECT 0\r\nINCR a\r\nINCR b\r\nEXEC\r\n"
            "EXISTS a b\r\nWATCH a\r\nMSET a 5 b 5\r\nMULTI\r\nINCR a\r\nINCR b\r\nEXEC\r\n"
            "MSET a 6 b 6\r\nMULTI\r\nINCR a\r\nEXEC\r\nDEL a b\r\nDBSIZE",
            OK OK OK ":3\r\n:3\r\n" OK ":0\r\n" OK QUEUED QUEUED QUEUED "*3\r\n" OK
                     ":5\r\n:4\r\n:2\r\n" OK OK OK QUEUED QUEUED "*-1\r\n" OK OK QUEUED
                     "*1\r\n:7\r\n:2\r\n:0\r\n");
    }
    cluster_deinit(&c);
}

TEST(the_deadline_of_a_pipelined_request_starts_with_its_turn)
{
    struct cluster c;
    cluster_init(&c, 3, 4, 3);
    client_check(client_open(&c, 0), "CONFIG SET ordered-pipelines no", OK);
    (void)hold_key(&c, "a");
    struct client *k = send_new(&c, "MSET a 1 b 1\r\nMSET c 1 d 1\r\nMSET a 2 d 2");
    cluster_run(&c, 8000);
    struct client *holder = hold_key(&c, "c");
    expect_like(k, "-TXNABORT*");
    cluster_run(&c, 2000);
    client_check(holder, "ROLLBACK", OK);
    client_expect(k, OK);
    /* The lock that made the first one fail does not delay a second one. */
    uint64_t began = world_now(c.w);
    expect_like(k, "-TRYAGAIN*");
    assert_true(world_now(c.w) - began < SECOND);
    cluster_deinit(&c);
}

TEST(a_pipeline_pauses_while_its_client_reads_no_replies)
{
    enum { REQUESTS = 30 };
    struct cluster c;
    struct buf lines = {0};
    cluster_init(&c, 3, 4, 3);
    struct client *k = client_open(&c, 0), *observer = client_open(&c, 0);
    client_check(k, "SETRANGE a 399999 x", ":400000\r\n");
    client_pause_reads(k, true);
    for (uint32_t i = 0; i < REQUESTS; i++) buf_printf(&lines, "MGET a b\r\n");
    client_send(k, buf_bytes(&lines));
    cluster_run(&c, 1000);
    assert_in_range(info(&c, 0, "transactions_committed"), 1, REQUESTS / 2);
    client_check(observer, "MSET a 1 b 1", OK);
    client_pause_reads(k, false);
    for (uint32_t i = 0; i < REQUESTS; i++) assert_true(client_reply(k, &lines).data[0] == '*');
    buf_deinit(&lines);
    cluster_deinit(&c);
}

/* A script that times out closes its connection, and its client resends all commands that had no
 * reply. One node commits so fast that a later request could finish before that close. */
TEST(a_pipelined_request_does_not_run_if_an_earlier_failure_closes_its_connection)
{
    struct cluster c;
    cluster_init(&c, 1, 4, 1);
    struct client *holder = hold_key(&c, "a");
    struct client *script = send_new(&c, INCR_BOTH "\r\nMSET c 1 d 1");
    cluster_run(&c, 12000);
    assert_null(script->conn);
    client_check(client_open(&c, 0), "EXISTS c d", ":0\r\n");

    /* The failure of any other command is an error reply, and so is that of the later ones. */
    struct client *plain = send_new(&c, "MSET a 1 b 1\r\nMULTI\r\nMSET c 1 d 1\r\nEXEC");
    cluster_run(&c, 12000);
    expect_like(plain, "-TXNABORT*");
    client_expect(plain, OK QUEUED);
    expect_like(plain, "-TRYAGAIN*pipelined behind*");
    client_check(holder, "ROLLBACK", OK);
    cluster_deinit(&c);
}

/* The share of multi-slot commands decides whether an automatic layout merges its groups. */
TEST(a_pipelined_request_counts_once_in_the_share_of_multi_slot_commands)
{
    struct cluster c;
    cluster_init(&c, 3, 4, 3);
    const uint64_t *count = c.member[0].node->command_stats.traffic->count;
    struct client *k = send_new(&c, "DEL a b\r\nDEL a b\r\nMULTI\r\nDEL a b\r\nEXEC\r\nDEL a");
    client_expect(k, ":0\r\n:0\r\n" OK QUEUED "*1\r\n:0\r\n:0\r\n");
    assert_int_equal(count[LAYOUT_KEYED], 4);
    assert_int_equal(count[LAYOUT_MULTI_KEY], 3);
    cluster_deinit(&c);
}

/* Pipelines `command` behind replies that its client does not read, and then applies `rules` to the
 * client's user. Returns true if the client then receives a value that was written afterwards, and
 * false if it is disconnected. */
static bool reads_after_acl_change(const char *command, uint32_t node_offset, const char *rules)
{
    struct cluster c;
    struct buf lines = {0};
    cluster_init(&c, 3, 4, 3);
    struct client *admin = client_open(&c, 0);
    struct client *k = client_open(&c, (leader_of(&c, "a") + node_offset) % 3);
    /* A read that a follower serves is not postponed, but checked again (test_read_index.c). */
    client_check(admin, "CONFIG SET read-index no", OK);
    client_check(admin, "ACL SETUSER u on nopass +@all ~a ~b ~{a}secret", OK);
    client_check(admin, "SETRANGE a 399999 x", ":400000\r\n");
    client_check(k, "AUTH u x", OK);
    client_pause_reads(k, true);
    for (uint32_t i = 0; i < 30; i++)
        buf_printf(&lines, node_offset ? "GET a\r\n" : "MGET a b\r\n");
    buf_printf(&lines, "%s\r\n", command);
    client_send(k, buf_bytes(&lines));
    cluster_run(&c, 200);
    client_sendf(admin, "ACL SETUSER u %s", rules), client_expect(admin, OK);
    client_check(admin, "SET {a}secret later", OK);
    client_pause_reads(k, false);
    cluster_run(&c, 3000);
    bool seen = k->got.size && memmem(k->got.data, k->got.size, "later", 5);
    assert_true(seen || !k->conn);
    buf_deinit(&lines);
    cluster_deinit(&c);
    return seen;
}

TEST(a_postponed_pipeline_does_not_outlive_its_permissions)
{
    const char *exec = "MULTI\r\nGET {a}secret\r\nGET b\r\nEXEC";
    assert_false(reads_after_acl_change("MGET {a}secret b", 0, "resetkeys ~a ~b"));
    assert_false(reads_after_acl_change(exec, 0, "-get"));
    assert_false(reads_after_acl_change("GET {a}secret", 1, "resetkeys ~a ~b"));
    assert_true(reads_after_acl_change(exec, 0, "-set"));
}

/* A client may therefore safely resend any command that got no reply. */
TEST(a_stopping_node_replies_to_every_pipelined_request_that_it_executed)
{
    struct cluster c;
    struct buf lines = {0};
    cluster_init(&c, 3, 4, 3);
    set_disk_ms(&c, 20);
    struct client *k = client_open(&c, 0);
    /* These scripts scan the keyspace, so each needs a commit of its own. */
    for (uint32_t i = 0; i < 120; i++)
        buf_printf(&lines, "EVAL \"redis.call('DBSIZE') redis.call('INCR','a') "
                           "return redis.call('INCR','b')\" 2 a b\r\n");
    client_send(k, buf_bytes(&lines));
    for (bool done = false; !done; cluster_run(&c, 5)) {
        world_enter(c.w, 0);
        done = node_stop(c.member[0].node);
        world_leave(c.w, 0);
    }
    cluster_kill(&c, 0);
    uint32_t replies = 0;
    while (k->got.size) expect_number(k, ++replies);
    assert_in_range(replies, 1, 119);
    k = client_open(&c, 1);
    client_sendf(k, "INCR b"), expect_number(k, replies + 1);
    buf_deinit(&lines);
    cluster_deinit(&c);
}

/* Each key of the chain names the next, so the script cannot lock them ahead. */
TEST(a_member_that_needs_many_round_trips_leaves_its_batch_and_runs_once)
{
    struct cluster c;
    cluster_init(&c, 3, 4, 3);
    client_check(client_open(&c, 0), "EVAL \"for i = 1, 30 do redis.call('set', i, i + 1) end\" 0",
                 "$-1\r\n");
    struct client *holder = queue_up(&c, "a"), *head = send_new(&c, INCR_BOTH);
    struct client *slow = send_new(&c, "EVAL \"local k = 1 while k do k = redis.call('get', k) end "
                                       "return redis.call('incr', 'a')\" 2 a b");
    struct client *last = send_new(&c, INCR_BOTH);
    client_check(holder, "ROLLBACK", OK);
    expect_number(head, 1), expect_number(last, 2), expect_number(slow, 3);
    cluster_deinit(&c);
}

TEST(a_staged_copy_runs_alone_whether_it_is_first_in_a_pipeline_or_not)
{
    struct cluster c;
    cluster_init_large(&c, 3, 4, 3);
    struct client *k = client_open(&c, 0);
    client_check(k, FILL_STRING "a 3000000", ":3000000\r\n");
    client_check(k, "COPY a b\r\nEXISTS a b\r\nCOPY b c\r\nDEL a b", ":1\r\n:2\r\n:1\r\n:2\r\n");
    client_check(k, "BITCOUNT c", ":12000000\r\n");
    cluster_deinit(&c);
}

/* The reset arrives at each moment from before the batch forms until after its commit. */
TEST(a_client_that_hangs_up_at_any_time_does_not_harm_its_batch, CI)
{
    for (uint64_t step = 0; step < 60; step++) {
        struct cluster c;
        struct client *k[3];
        cluster_init(&c, 3, 4, 3);
        struct client *holder = queue_up(&c, "a"), **gone = &k[step % 2];
        for (int i = 0; i < 3; i++) k[i] = send_new(&c, INCR_BOTH);
        client_sendf(holder, "ROLLBACK");
        world_run(c.w, world_now(c.w) + step * 25 * MICROSECOND, NULL);
        world_enter(c.w, CLIENT_HOST);
        world_close_with_reset((*gone)->conn);
        world_leave(c.w, CLIENT_HOST);
        expect_like(k[1 - step % 2], ":[123]\r\n"), expect_like(k[2], ":[123]\r\n");
        expect_like(send_new(&c, "EVAL \"local a, b = unpack(redis.call('mget', 'a', 'b')) return "
                                 "a == b and a + 0\" 2 a b"),
                    ":[23]\r\n");
        cluster_deinit(&c);
    }
}

/* None of the waits is long enough to dissolve the batch. */
TEST(no_member_starts_in_a_batch_that_has_run_for_a_second)
{
    struct cluster c;
    cluster_init(&c, 3, 4, 3);
    struct client *owner[9];
    for (int i = 0; i < 9; i++) owner[i] = hold_key(&c, (char[]){(char)('0' + i), 0});
    struct client *holder = queue_up(&c, "a"), *head = send_new(&c, INCR_BOTH);
    struct client *early = send_new(&c, INCR_BOTH);
    struct client *slow = send_new(&c, "EVAL \"for i = 0, 8 do redis.call('get', i):len() end "
                                       "return redis.call('incr', 'b')\" 2 a b");
    client_check(holder, "ROLLBACK", OK);
    for (int i = 0; i < 9; i++) cluster_run(&c, 130), client_check(owner[i], "COMMIT", OK);
    expect_number(head, 1), expect_number(early, 2), expect_number(slow, 3);
    expect_batches(&c, 1, 2);
    cluster_deinit(&c);
}

/* A batch of a small node has at most 128 members. */
TEST(the_waiters_that_do_not_fit_into_a_batch_form_the_next_one)
{
    enum { CLIENTS = 140 };
    struct cluster c;
    struct client *k[CLIENTS];
    cluster_init(&c, 3, 4, 3);
    c.member[0].node->config.budget_bytes = NODE_SMALL_BUDGET / 2;
    struct client *holder = queue_up(&c, "a");
    for (uint32_t i = 0; i < CLIENTS; i++) client_sendf(k[i] = client_open(&c, 0), INCR_BOTH);
    cluster_run(&c, 10);
    client_check(holder, "ROLLBACK", OK);
    for (uint32_t i = 0; i < CLIENTS; i++) expect_like(k[i], ":*");
    expect_batches(&c, 2, CLIENTS);
    client_check(holder, "GET a", "$3\r\n140\r\n");
    cluster_deinit(&c);
}

TEST(a_pipeline_that_waits_for_a_locked_key_times_out_as_a_whole)
{
    for (int has_rival = 0; has_rival < 2; has_rival++) {
        struct cluster c;
        cluster_init(&c, 3, 4, 3);
        struct client *holder = hold_key(&c, "a");
        struct client *k = send_new(&c, "MGET a b\r\nMSET a 1 b 1\r\nMSET a 2 b 2");
        cluster_run(&c, 5000);
        if (has_rival) (void)send_new(&c, "EVAL \"return 1\" 2 a c");
        uint64_t began = world_now(c.w);
        for (int i = 0; i < 3; i++) expect_like(k, "-T*");
        assert_in_range((world_now(c.w) - began) / MILLISECOND, 0, 9000);
        client_check(holder, "COMMIT\r\nEXISTS b", OK ":0\r\n");
        cluster_deinit(&c);
    }
}
