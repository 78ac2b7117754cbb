/* Cross-group transactions on a cluster of real nodes: the semantics of commands on arbitrary keys,
 * and recovery after a coordinator or a leader crashes. */
#include "cluster.h"
#include "internal_requests.h"

#include "base/prng.h"
#include "node/core/core.h"
#include "redis/encoding/fields.h"
#include "redis/internal/participant.h"
#include "shard/effects.h"
#include "ring/ring.h"
#include "txn/twopc.h"

/* Keys a, b, c and d are in slots 15495, 3300, 7365 and 11298, in four different groups. */
TEST(commands_take_keys_of_any_groups)
{
    struct cluster c;
    cluster_init(&c, 3, 4, 3);
    for (uint32_t n = 0; n < 3; n++) {
        struct client *k = client_open(&c, n);
        client_check(k, "MSET a 1 b 2 c 3", "+OK\r\n");
        client_check(k, "MGET a b c d", "*4\r\n$1\r\n1\r\n$1\r\n2\r\n$1\r\n3\r\n$-1\r\n");
        client_check(k, "EXISTS a b c d a", ":4\r\n");
        client_check(k, "MSETNX d 4 a 9", ":0\r\n");
        client_check(k, "EXISTS d", ":0\r\n");
        client_check(k, "MSETNX d 4 e 5", ":1\r\n");
        client_check(k, "TOUCH a d nobody", ":2\r\n");
        client_check(k, "RENAME a aa", "+OK\r\n");
        client_check(k, "GET aa", "$1\r\n1\r\n");
        client_check(k, "RENAMENX aa b", ":0\r\n");
        client_check(k, "COPY aa f", ":1\r\n");
        client_check(k, "DEL aa b c d e f f", ":6\r\n");
        client_check(k, "DBSIZE", ":0\r\n");
    }
    cluster_deinit(&c);
}

static void queue_unpack(struct client *k, const char *key)
{
    client_sendf(k, "HSET %s ~ %0*d", key, FIELDS_PACKED_MAX, 0);
    client_sendf(k, "HDEL %s ~", key);
    client_expect(k, QUEUED QUEUED);
}

/* An object gets its id from the group that stores it, so an object that a coordinator creates
 * never collides with another object's elements. If `large` is true, the hashes have one row per
 * field. */
static void collections_move(bool large)
{
    struct cluster c;
    cluster_init(&c, 3, 4, 3);
    struct client *k = client_open(&c, 0);
    client_check(k, "HSET a f v g w", ":2\r\n");
    if (large) client_unpack(k, "a");
    client_check(k, "PEXPIREAT a 4000000000000", ":1\r\n");
    client_check(k, "RENAME a b", "+OK\r\n");
    client_check(k, "PEXPIRETIME b", ":4000000000000\r\n");
    client_check(k, "HGETALL b", "*4\r\n$1\r\nf\r\n$1\r\nv\r\n$1\r\ng\r\n$1\r\nw\r\n");
    if (large) client_unpack(k, "b");
    client_check(k, "COPY b c", ":1\r\n");
    client_check(k, "HSET c f other", ":0\r\n");
    client_check(k, "HGET b f", "$1\r\nv\r\n");
    client_check(k, "MULTI", "+OK\r\n");
    client_check(k, "HSET x 1 1", QUEUED);
    if (large) queue_unpack(k, "x");
    client_check(k, "HSET y 2 2", QUEUED);
    if (large) queue_unpack(k, "y");
    client_check(k, "HSET x 3 3", QUEUED);
    client_check(k, "DEL x", QUEUED);
    client_check(k, "HSET x 4 4", QUEUED);
    if (large) queue_unpack(k, "x");
    client_check(k, "HLEN x", QUEUED);
    client_check(
        k, "EXEC",
        large ? "*12\r\n:1\r\n:1\r\n:1\r\n:1\r\n:1\r\n:1\r\n:1\r\n:1\r\n:1\r\n:1\r\n:1\r\n:1\r\n"
              : "*6\r\n:1\r\n:1\r\n:1\r\n:1\r\n:1\r\n:1\r\n");
    client_check(k, "HGETALL x", "*2\r\n$1\r\n4\r\n$1\r\n4\r\n");
    client_check(k, "HGETALL y", "*2\r\n$1\r\n2\r\n$1\r\n2\r\n");
    client_check(k, "DBSIZE", ":4\r\n");
    cluster_deinit(&c);
}

TEST(collections_and_their_expiry_move_between_groups)
{
    collections_move(false);
    collections_move(true);
}

TEST(a_cross_group_exec_behaves_like_a_single_group_exec)
{
    struct cluster c;
    cluster_init(&c, 3, 4, 3);
    struct client *k = client_open(&c, 1);
    client_check(k, "MULTI", "+OK\r\n");
    client_check(k, "SET a 5", QUEUED);
    client_check(k, "INCR a", QUEUED);
    client_check(k, "HSET a f v", QUEUED);
    client_check(k, "PING", QUEUED);
    client_check(k, "RENAME a b", QUEUED);
    client_check(k, "MGET a b", QUEUED);
    client_check(k, "EXEC",
                 "*6\r\n+OK\r\n:6\r\n-WRONGTYPE Operation against a key holding the wrong kind of "
                 "value\r\n+PONG\r\n+OK\r\n*2\r\n$-1\r\n$1\r\n6\r\n");
    client_check(k, "GET b", "$1\r\n6\r\n");
    cluster_deinit(&c);
}

TEST(keys_of_several_groups_are_watched)
{
    struct cluster c;
    cluster_init(&c, 3, 4, 3);
    struct client *k = client_open(&c, 0), *other = client_open(&c, 1);
    client_check(k, "MSET a 1 b 2", "+OK\r\n");
    for (int changes = 0; changes < 3; changes++) {
        client_check(k, "WATCH a b nobody", "+OK\r\n");
        if (changes == 1) client_check(other, "SET b 3", "+OK\r\n");
        if (changes == 2) client_check(other, "MSET nobody 1 other 1", "+OK\r\n");
        client_check(k, "MULTI", "+OK\r\n");
        client_check(k, "INCR a", QUEUED);
        client_check(k, "INCR c", QUEUED);
        client_check(k, "EXEC", changes ? "*-1\r\n" : "*2\r\n:2\r\n:1\r\n");
    }
    client_check(k, "MGET a c", "*2\r\n$1\r\n2\r\n$1\r\n1\r\n");
    cluster_deinit(&c);
}

/* A command that finds an expired key deletes it, even if the command only reads. */
TEST(expired_keys_of_several_groups_are_deleted_once)
{
    struct cluster c;
    cluster_init(&c, 3, 4, 3);
    struct client *k = client_open(&c, 0);
    client_check(k, "PSETEX a 30 1", "+OK\r\n");
    client_check(k, "PSETEX b 30 1", "+OK\r\n");
    cluster_run(&c, 31);
    client_check(k, "MGET a b", "*2\r\n$-1\r\n$-1\r\n");
    client_check(k, "DBSIZE", ":0\r\n");
    cluster_run(&c, 1000);
    client_check(k, "DBSIZE", ":0\r\n");
    cluster_deinit(&c);
}

/* ---- crashes ---- */

static int64_t number(struct client *k, const char *key)
{
    struct buf reply = {0};
    int64_t v = 0;
    client_sendf(k, "INCRBY %s 0", key);
    struct bytes r = client_reply(k, &reply);
    assert_int_equal(r.data[0], ':');
    assert_true(bytes_to_i64(bytes_of(r.data + 1, r.size - 3), &v));
    buf_deinit(&reply);
    return v;
}

static const char *const account[] = {"a", "b", "c", "d"};

/* Sends a transfer to the node `coordinator`, and crashes the node `victim` after `steps` steps of
 * 100 us. Within two seconds after all groups have leaders again, the transfer must be applied
 * completely or not at all, and no key may be locked. */
static void transfer_and_crash(struct cluster *c, uint32_t coordinator, uint32_t victim, int steps)
{
    struct client *k = client_open(c, coordinator);
    client_sendf(k, "MULTI");
    client_sendf(k, "DECRBY a 1");
    client_sendf(k, "INCRBY b 1");
    client_sendf(k, "DECRBY c 1");
    client_sendf(k, "INCRBY d 1");
    client_sendf(k, "EXEC");
    for (int i = 0; i < steps; i++) world_run(c->w, world_now(c->w) + 100000, NULL);
    cluster_kill(c, victim);
    cluster_settle(c);
    uint32_t third = 3 - coordinator - victim;
    struct client *observer = client_open(c, coordinator == victim ? (victim + 1) % 3 : third);
    uint64_t since = world_now(c->w);
    int64_t v[4];
    for (int i = 0; i < 4; i++) v[i] = number(observer, account[i]);
    assert_true(world_now(c->w) - since < 2000000000ull);
    assert_int_equal(v[0], -v[1]);
    assert_int_equal(v[0], v[2]);
    assert_int_equal(v[1], v[3]);
    client_close(k), client_close(observer);
    cluster_start(c, victim);
    cluster_settle(c);
    cluster_run(c, 500);
}

TEST(a_coordinator_that_dies_leaves_all_or_nothing_and_no_locks, CI)
{
    struct cluster c;
    cluster_init(&c, 3, 4, 3);
    for (int steps = 0; steps < 60; steps += 2) transfer_and_crash(&c, 0, 0, steps);
    cluster_deinit(&c);
}

TEST(a_leader_that_dies_leaves_all_or_nothing_and_no_locks, CI)
{
    struct cluster c;
    cluster_init(&c, 3, 4, 3);
    for (int steps = 0; steps < 60; steps += 2)
        transfer_and_crash(&c, 0, 1 + (uint32_t)steps / 2 % 2, steps);
    cluster_deinit(&c);
}

/* ---- many keys ---- */

static int64_t info(struct cluster *c, uint32_t node, const char *name)
{
    struct client *k = client_open(c, node);
    struct buf reply = {0};
    client_sendf(k, "INFO");
    struct bytes r = client_reply(k, &reply);
    const uint8_t *at = memmem(r.data, r.size, name, strlen(name));
    assert_non_null(at);
    int64_t v = strtoll((const char *)at + strlen(name) + 1, NULL, 10);
    client_close(k);
    buf_deinit(&reply);
    return v;
}

/* There are so many keys that each group locks and reads them in pieces. */
static void run_until_phase(struct cluster *c, uint32_t node, enum txn_phase phase)
{
    for (uint64_t until = world_now(c->w) + 5000 * MILLISECOND; world_now(c->w) < until;) {
        assert_true(world_step(c->w));
        if (internal_coordinates_in_phase(c->member[node].node, phase)) return;
    }
    fail_msg("no transaction has reached phase %d", phase);
}

/* The coordinator loses the votes, and is cut off again when it asks for the outcome. */
TEST(a_coordinator_that_cannot_learn_the_outcome_replies_by_the_deadline)
{
    SCOPED_BUF reply = {0};
    struct cluster c;
    cluster_init(&c, 3, 4, 3);
    uint32_t node = 3; /* it has no replica, so all its requests need the network */
    client_check(client_open(&c, 0), "SYNOD SET moves-max 0", "+OK\r\n");
    cluster_join(&c, node, 0);
    cluster_run(&c, 5000);
    struct client *k = client_open(&c, node);
    cluster_lose_receipts(&c);
    uint64_t began = world_now(c.w);
    client_sendf(k, "MSET {a} 1 {b} 1");
    run_until_phase(&c, node, TXN_VOTING);
    for (uint32_t i = 0; i < 3; i++) world_block(c.w, i, node, i != node);
    cluster_run(&c, 2000);
    cluster_isolate(&c, node, false);
    run_until_phase(&c, node, TXN_RESOLVING);
    cluster_isolate(&c, node, true);
    assert_true(bytes_starts_with(client_reply(k, &reply), "-UNKNOWN"));
    assert_in_range(world_now(c.w) - began, 0, 10100 * MILLISECOND);
    cluster_deinit(&c);
}

TEST(thousands_of_keys_are_locked_in_pieces_and_written_as_one)
{
    enum { KEYS = 5000 };
    struct cluster c;
    struct buf text = {0}, expected = {0};
    cluster_init(&c, 3, 2, 0);
    struct client *k = client_open(&c, 0);
    buf_printf(&text, "*%d\r\n$4\r\nMSET\r\n", 2 * KEYS + 1);
    for (int i = 0; i < KEYS; i++) buf_printf(&text, "$5\r\nk%04d\r\n$4\r\n%04d\r\n", i, i);
    buf_printf(&text, "*%d\r\n$4\r\nMGET\r\n", KEYS + 1);
    for (int i = 0; i < KEYS; i++) buf_printf(&text, "$5\r\nk%04d\r\n", i);
    buf_printf(&expected, "+OK\r\n*%d\r\n", KEYS);
    for (int i = 0; i < KEYS; i++) buf_printf(&expected, "$4\r\n%04d\r\n", i);
    client_send(k, buf_bytes(&text));
    client_await(k, expected.size);
    assert_true(bytes_equal(buf_bytes(&k->got), buf_bytes(&expected)));
    assert_int_equal(info(&c, 0, "transactions_retried"), 0);
    buf_deinit(&text), buf_deinit(&expected);
    cluster_deinit(&c);
}

/* ---- large collections ---- */

static void push_thousands(struct client *k, const char *command, const char *key)
{
    struct buf text = {0};
    buf_printf(&text, "*%d\r\n$5\r\n%s\r\n$1\r\n%s\r\n", 5002, command, key);
    for (int i = 0; i < 5000; i++) buf_printf(&text, "$12\r\nelement %04d\r\n", i);
    client_send(k, buf_bytes(&text));
    client_expect(k, ":5000\r\n");
    buf_deinit(&text);
}

/* Reads the whole list in a cross-group transaction, through a node that does not lead its group.
 * Returns the duration in ms. */
static double read_ms(struct cluster *c, uint32_t group, const char *key, bool falls)
{
    struct client *k = client_open(c, cluster_other(c, group));
    struct buf all = {0};
    client_check(k, "MULTI", "+OK\r\n");
    client_sendf(k, "LRANGE %s 0 -1", key);
    client_expect(k, QUEUED);
    client_check(k, "SET c 1", QUEUED);
    buf_printf(&all, "*2\r\n*5000\r\n");
    for (int i = 0; i < 5000; i++)
        buf_printf(&all, "$12\r\nelement %04d\r\n", falls ? 4999 - i : i);
    buf_printf(&all, "+OK\r\n");
    uint64_t before = world_now(c->w);
    client_sendf(k, "EXEC");
    client_await(k, all.size);
    assert_true(bytes_equal(buf_bytes(&k->got), buf_bytes(&all)));
    buf_deinit(&all);
    client_close(k);
    return (double)(world_now(c->w) - before) / 1e6;
}

/* The roughly 200 rows of a list are not fetched one by one, whether RPUSH or LPUSH built it. That
 * would take about 33 ms. */
TEST(large_collections_of_other_groups_are_fetched_in_few_requests)
{
    struct cluster c;
    cluster_init(&c, 3, 4, 3);
    struct client *k = client_open(&c, 0);
    push_thousands(k, "RPUSH", "a");
    push_thousands(k, "LPUSH", "b");
    assert_true(read_ms(&c, 3, "a", false) <= 12);
    assert_true(read_ms(&c, 0, "b", true) <= 12);
    cluster_deinit(&c);
}

/* ---- a hot key ---- */

/* Twelve clients each make ten transfers from one shared account to their own. The total time is
 * the time for which the shared key is locked: one disk write and one network hop per transfer.
 * Locks are granted in order of arrival, so few transactions are retried. */
TEST(a_hot_key_is_locked_for_one_disk_write_per_transaction)
{
    enum { CLIENTS = 12, EACH = 10, WRITE_US = 2000 };
    struct cluster c;
    struct client *k[CLIENTS];
    cluster_init(&c, 3, 4, 3);
    cluster_run(&c, 1000);
    for (uint32_t n = 0; n < 3; n++) world_disk(c.w, n)->write_ns = WRITE_US * 1000;
    for (uint32_t i = 0; i < CLIENTS; i++) k[i] = client_open(&c, i % 3);
    uint64_t since = world_now(c.w);
    for (int n = 0; n < EACH; n++)
        for (int i = 0; i < CLIENTS; i++) {
            client_sendf(k[i], "MULTI");
            client_sendf(k[i], "DECRBY hot 1");
            client_sendf(k[i], "INCRBY own%d 1", i);
            client_sendf(k[i], "EXEC");
        }
    struct buf reply = {0};
    for (int n = 0; n < 4 * EACH; n++)
        for (int i = 0; i < CLIENTS; i++)
            assert_int_not_equal(client_reply(k[i], &reply).data[0], '-');
    uint64_t us = (world_now(c.w) - since) / 1000;
    int64_t retried = 0;
    for (uint32_t n = 0; n < 3; n++) retried += info(&c, n, "transactions_retried");
    assert_true(us / CLIENTS / EACH < WRITE_US * 3 / 2);
    assert_true(retried < CLIENTS * EACH / 2);
    assert_int_equal(number(k[0], "hot"), -CLIENTS * EACH);
    for (int i = 0; i < CLIENTS; i++) client_close(k[i]);
    buf_deinit(&reply);
    cluster_deinit(&c);
}

/* No client waits for this cleanup, so only a direct check can show that it happens. */
TEST(the_records_of_finished_transactions_are_deleted_promptly)
{
    struct cluster c;
    cluster_init(&c, 3, 4, 3);
    for (int i = 0; i < 10; i++)
        for (uint32_t n = 0; n < 3; n++) {
            struct client *k = client_open(&c, n);
            client_check(k, "MSET a 1 b 2 c 3", "+OK\r\n");
            client_close(k);
        }
    cluster_run(&c, 50);
    for (uint32_t n = 0; n < 3; n++) client_check(client_open(&c, n), "TXN LIST", "*0\r\n");
    cluster_deinit(&c);
}

/* ---- commands that scan keys ---- */

static size_t keys_in(struct bytes reply)
{
    size_t keys = 0;
    for (const uint8_t *at = reply.data, *end = at + reply.size;
         (at = memmem(at, (size_t)(end - at), "walk:", 5)); at += 5)
        keys++;
    return keys;
}

static size_t keys_returned(struct client *k, const char *line)
{
    struct buf reply = {0};
    client_sendf(k, "%s", line);
    size_t keys = keys_in(client_reply(k, &reply));
    buf_deinit(&reply);
    return keys;
}

static size_t keys_scanned(struct client *k)
{
    struct buf reply = {0};
    size_t keys = 0;
    unsigned long long cursor = 0;
    do {
        client_sendf(k, "SCAN %llu COUNT 100", cursor);
        struct bytes r = client_reply(k, &reply); /* "*2", "$size", the cursor, ... */
        keys += keys_in(r);
        assert_int_equal(sscanf((const char *)r.data, "*2 $%*u %llu", &cursor), 1);
    } while (cursor);
    buf_deinit(&reply);
    return keys;
}

/* Checks that a keyspace command, selected by `way`, sees an acknowledged transaction over four
 * groups. The client gets its reply as soon as all groups are prepared, which is several disk
 * writes before the effects are applied. */
static void expect_key_count(struct cluster *c, uint32_t node, int way, int keys)
{
    struct client *observer = client_open(c, node);
    char text[24];
    snprintf(text, sizeof text, ":%d\r\n", keys);
    switch (way) {
    case 0: assert_int_equal(keys_returned(observer, "KEYS walk:*"), keys); break;
    case 1: client_check(observer, "DBSIZE", text); break;
    case 2: assert_int_equal(keys_scanned(observer), keys); break;
    case 3: assert_int_equal(keys_returned(observer, "RANDOMKEY"), keys > 0); break;
    case 4:
        client_check(observer, "CLUSTER COUNTKEYSINSLOT 9616", keys ? ":1\r\n" : ":0\r\n");
        break;
    default:
        assert_int_equal(keys_returned(observer, "CLUSTER GETKEYSINSLOT 9616 9"), keys > 0);
        break;
    }
    client_close(observer);
}

TEST(keyspace_scans_see_acknowledged_transactions)
{
    struct cluster c;
    cluster_init(&c, 3, 4, 3);
    for (uint32_t n = 0; n < 3; n++) world_disk(c.w, n)->write_ns = 3000000;
    for (uint32_t n = 0; n < 3; n++)
        for (int way = 0; way < 6; way++) {
            struct client *k = client_open(&c, n);
            client_check(k, "MSET walk:a 1 walk:b 2 walk:c 3 walk:d 4", "+OK\r\n");
            expect_key_count(&c, (n + (uint32_t)way) % 3, way, 4);
            client_check(k, "DEL walk:a walk:b walk:c walk:d", ":4\r\n");
            expect_key_count(&c, (n + (uint32_t)way + 1) % 3, way, 0);
            client_close(k);
        }
    cluster_deinit(&c);
}

/* This also holds if the node that should finish the transaction has crashed, because the next
 * leader knows the prepared transactions. */
TEST(keyspace_scans_see_transactions_acknowledged_before_a_crash)
{
    for (int way = 0; way < 3; way++)
        for (uint32_t victim = 0; victim < 3; victim++) {
            struct cluster c;
            cluster_init(&c, 3, 4, 3);
            for (uint32_t n = 0; n < 3; n++) world_disk(c.w, n)->write_ns = 3000000;
            struct client *k = client_open(&c, 0);
            client_check(k, "MSET walk:a 1 walk:b 2 walk:c 3 walk:d 4", "+OK\r\n");
            cluster_kill(&c, victim);
            expect_key_count(&c, (victim + 1) % 3, way, 4);
            cluster_deinit(&c);
        }
}

/* A client writes a and c, which are in two groups. After the reply it writes {a}later, which is in
 * the group of a. A concurrent offloaded read of a and {a}later must not see the later write
 * without the earlier one. */
TEST(an_offloaded_read_sees_transactions_acknowledged_before_a_write_that_it_sees)
{
    struct cluster c;
    cluster_init(&c, 3, 4, 3);
    for (uint32_t n = 0; n < 3; n++) {
        cluster_kill(&c, n);
        c.member[n].config.inline_read_ns = 1;
        cluster_start(&c, n);
        world_disk(c.w, n)->write_ns = 3000000;
    }
    cluster_settle(&c);
    cluster_run(&c, 10000); /* leaderships have stopped moving */
    /* leads a's group; c's group is the primary and sends it the decision */
    uint32_t leader = cluster_leader(&c, 3);
    struct client *k = client_open(&c, leader), *observer = client_open(&c, leader);
    struct client *other = client_open(&c, leader);
    struct buf reply = {0};
    assert_int_not_equal(cluster_leader(&c, 1), leader);
    for (int i = 100; i < 200; i++) {
        int a = 0, later = 0;
        client_sendf(other, "SET {a}other %d", i); /* an entry is pending when the read begins */
        world_run(c.w, world_now(c.w) + (uint64_t)(i % 10) * 300000, NULL);
        client_sendf(observer, "MGET a {a}later");
        client_sendf(k, "MSET a %d c %d", i, i);
        client_expect(k, "+OK\r\n");
        client_sendf(k, "SET {a}later %d", i);
        struct bytes r = client_reply(observer, &reply);
        (void)sscanf((const char *)r.data, "*2 $3 %d $3 %d", &a, &later);
        assert_true(a >= later);
        client_expect(k, "+OK\r\n");
        client_expect(other, "+OK\r\n");
    }
    buf_deinit(&reply);
    cluster_deinit(&c);
}

/* With 50 ms between the nodes, every transaction holds its locks for more than 200 ms. The
 * writers avoid the first group, where a scan never gives up. */
TEST(a_scan_in_a_transaction_is_not_starved_by_transactions_across_regions)
{
    enum { WRITERS = 6 };
    struct cluster c;
    struct buf reply = {0};
    cluster_init_unbatched(&c, 3, 4, 3);
    cluster_run(&c, 3000);
    for (uint32_t i = 0; i < 9; i++)
        if (i / 3 != i % 3) world_link(c.w, i / 3, i % 3)->latency_ns = 50 * MILLISECOND;
    for (int i = 0; i < WRITERS; i++) {
        struct client *k = client_open(&c, (uint32_t)i % 3);
        for (int j = 0; j < 60; j++)
            client_sendf(k, "IDEMPOTENT t%d-%d MSET {a}%d 1 {c}%d 1 {d}%d 1", i, j, i, i, i);
        cluster_run(&c, 70);
    }
    struct client *observer = client_open(&c, 1);
    for (int i = 0; i < 5; i++) {
        cluster_run(&c, 1000);
        uint64_t since = world_now(c.w);
        client_sendf(observer, "EVAL \"return redis.call('DBSIZE')\" 0");
        assert_int_equal(reply_parse(client_reply(observer, &reply)).number, 3 * WRITERS);
        assert_in_range((world_now(c.w) - since) / MILLISECOND, 0, 4000);
    }
    buf_deinit(&reply);
    cluster_deinit(&c);
}

/* A scan waits for the transactions that were prepared when it arrived, but not for later ones. */
TEST(a_keyspace_scan_is_not_starved_by_a_stream_of_transactions)
{
    enum { WRITERS = 12 };
    struct cluster c;
    struct client *k[WRITERS], *observer;
    struct buf reply = {0};
    cluster_init(&c, 3, 4, 3);
    for (uint32_t n = 0; n < 3; n++) world_disk(c.w, n)->write_ns = 3000000;
    for (int i = 0; i < WRITERS; i++) {
        k[i] = client_open(&c, (uint32_t)i % 3);
        for (int j = 0; j < 40; j++) client_sendf(k[i], "MSET a%d 1 b%d 1 c%d 1 d%d 1", i, i, i, i);
    }
    observer = client_open(&c, 1);
    cluster_run(&c, 50);
    uint64_t since = world_now(c.w);
    client_sendf(observer, "DBSIZE");
    assert_int_equal(client_reply(observer, &reply).data[0], ':');
    assert_true(world_now(c.w) - since < 60 * 1000000ull);
    int replied = 0;
    for (int i = 0; i < WRITERS; i++) {
        client_sendf(k[i], "PING");
        while (client_reply(k[i], &reply).data[1] == 'O') replied++;
        client_close(k[i]);
    }
    assert_int_equal(replied, WRITERS * 40);
    client_close(observer);
    buf_deinit(&reply);
    cluster_deinit(&c);
}

/* ---- splits and merges ---- */

/* In each round, three clients run a transfer concurrently, and a fourth runs an INCR that
 * conflicts with their locks. The command `meanwhile`, if given, is sent during the rounds.
 * Transfers may be rejected while slots move between groups. */
static void transfers(struct cluster *c, int rounds, const char *meanwhile)
{
    struct client *k[3], *plain = client_open(c, 0), *oper = client_open(c, 1);
    int64_t added =
        number(plain, "a") + number(plain, "b") + number(plain, "c") + number(plain, "d");
    struct buf reply = {0};
    int done = 0;
    for (uint32_t n = 0; n < 3; n++) {
        k[n] = client_open(c, n);
        /* so that some transaction is nearly always prepared */
        world_disk(c->w, n)->write_ns = 5000000;
    }
    for (int i = 0; i < rounds; i++) {
        for (int n = 0; n < 3; n++) {
            client_check(k[n], "MULTI", "+OK\r\n");
            for (int j = 0; j < 4; j++) {
                client_sendf(k[n], "%s %s", j % 2 ? "INCR" : "DECR", account[j]);
                client_expect(k[n], QUEUED);
            }
        }
        for (int n = 0; n < 3; n++) client_sendf(k[n], "EXEC");
        client_sendf(plain, "INCR %s", account[i % 4]);
        if (meanwhile && i == rounds / 4) client_sendf(oper, "%s", meanwhile);
        for (int n = 0; n < 3; n++) {
            struct bytes r = client_reply(k[n], &reply);
            assert_true(r.data[0] == '*');
            done += r.data[0] == '*';
        }
        added += client_reply(plain, &reply).data[0] == ':';
    }
    int64_t sum = 0;
    for (int i = 0; i < 4; i++) sum += number(plain, account[i]);
    assert_int_equal(sum, added);
    assert_true(done > rounds * 2);
    for (int n = 0; n < 3; n++) client_close(k[n]);
    if (meanwhile) assert_int_equal(client_reply(oper, &reply).data[0], ':');
    client_close(plain), client_close(oper);
    buf_deinit(&reply);
}

TEST(commands_of_one_group_wait_for_locks)
{
    struct cluster c;
    cluster_init(&c, 3, 4, 3);
    transfers(&c, 60, NULL);
    cluster_deinit(&c);
}

static uint8_t group_state(struct cluster *c, uint32_t group)
{
    struct ring_row row;
    return node_ring_row(c->member[0].node, RING_ROW_GROUP, group, &row) ? row.group.state
                                                                         : RING_GROUP_FREE;
}

TEST(a_split_waits_for_prepared_transactions_and_new_ones_wait_for_the_split, CI)
{
    struct cluster c;
    cluster_init(&c, 3, 2, 3);
    cluster_run(&c, 2000);
    transfers(&c, 120, "SYNOD GROUP SPLIT 0");
    transfers(&c, 120, "SYNOD GROUP SPLIT 1");
    cluster_run(&c, 2000);
    assert_int_equal(group_state(&c, 3), RING_GROUP_SERVING);
    cluster_deinit(&c);
}

TEST(a_merge_waits_for_prepared_transactions_and_new_ones_wait_for_the_merge, CI)
{
    struct cluster c;
    cluster_init(&c, 3, 4, 3);
    cluster_run(&c, 2000);
    transfers(&c, 120, "SYNOD GROUP MERGE 1");
    cluster_run(&c, 2000);
    assert_int_not_equal(group_state(&c, 2), RING_GROUP_SERVING);
    transfers(&c, 120, "SYNOD GROUP MERGE 1");
    cluster_run(&c, 2000);
    assert_int_not_equal(group_state(&c, 3), RING_GROUP_SERVING);
    cluster_deinit(&c);
}

/* The coordinator's map changes at each step of a transaction, as it may during a split or merge.
 * Group 0 is the transaction's other participant, and group 1 is not a participant. */
TEST(a_write_is_not_dropped_when_the_map_moves_its_locked_slot)
{
    struct cluster c;
    char expected[32];
    bool stop = false;
    cluster_init(&c, 3, 4, 3);
    uint32_t coordinator = cluster_other(&c, 3);
    struct client *k = client_open(&c, coordinator);
    struct node *n = c.member[coordinator].node;
    for (uint32_t i = 10; i < 70; i++) {
        client_sendf(k, "MSET a %u b %u", i, i);
        world_run(c.w, world_now(c.w) + (i - 10) / 2 * 25 * MICROSECOND, &stop);
        n->slot_group[15495] = i % 2;
        cluster_run(&c, 20);
        n->slot_group[15495] = 3;
        client_expect(k, "+OK\r\n");
        snprintf(expected, sizeof expected, "*2\r\n$2\r\n%u\r\n$2\r\n%u\r\n", i, i);
        client_check(k, "MGET a b", expected);
    }
    cluster_deinit(&c);
}

/* With two writing groups, the client gets its reply after PREPARE, before any write is applied. */
TEST(a_write_goes_to_the_locked_group_when_the_map_names_another_participant)
{
    struct cluster c;
    cluster_init(&c, 3, 4, 3);
    uint32_t coordinator = cluster_other(&c, 3);
    struct client *k = client_open(&c, coordinator);
    struct node *n = c.member[coordinator].node;
    client_check(k, "BEGIN", "+OK\r\n");
    client_check(k, "MSET a 1 b 2 c 3", "+OK\r\n");
    n->slot_group[15495] = 0;
    client_check(k, "COMMIT", "+OK\r\n");
    n->slot_group[15495] = 3;
    client_check(k, "GET a", "$1\r\n1\r\n");
    client_check(k, "MGET b c", "*2\r\n$1\r\n2\r\n$1\r\n3\r\n");
    client_check(k, "DBSIZE", ":3\r\n");
    cluster_deinit(&c);
}

TEST(rows_and_further_locks_of_a_slot_come_from_the_group_that_locked_it)
{
    struct cluster c;
    cluster_init(&c, 3, 4, 3);
    uint32_t coordinator = cluster_other(&c, 3);
    struct client *k = client_open(&c, coordinator);
    struct node *n = c.member[coordinator].node;
    client_check(k, "HSET a f v g w", ":2\r\n");
    client_unpack(k, "a");
    client_check(k, "BEGIN", "+OK\r\n");
    client_check(k, "EXISTS a b", ":1\r\n");
    n->slot_group[15495] = 0;
    client_check(k, "HGET a g", "$1\r\nw\r\n");
    client_check(k, "SET {a}2 x", "+OK\r\n");
    client_check(k, "COMMIT", "+OK\r\n");
    n->slot_group[15495] = 3;
    client_check(k, "GET {a}2", "$1\r\nx\r\n");
    cluster_deinit(&c);
}

/* A leader stops reading keys once its reply has 8 MiB, so no read fails for the key a. */
TEST(a_large_lock_request_is_rejected_if_its_last_key_is_in_another_group)
{
    enum { KEYS = 150 };
    struct cluster c;
    struct buf line = {0}, reply = {0};
    cluster_init(&c, 1, 4, 1);
    struct client *k = client_open(&c, 0);
    buf_printf(&line, "EVAL return(1) %d", KEYS + 1);
    for (int i = 0; i < KEYS; i++) {
        client_sendf(k, FILL_STRING "{b}%d 60000", i);
        client_expect(k, ":60000\r\n");
        buf_printf(&line, " {b}%d", i);
    }
    buf_printf(&line, " a\r\n");
    client_check(k, "BEGIN", "+OK\r\n");
    client_check(k, "EXISTS b", ":0\r\n");
    c.member[0].node->slot_group[15495] = 0;
    client_send(k, buf_bytes(&line));
    EXPECT_BYTES(bytes_of(client_reply(k, &reply).data, 4), "-TXN");
    buf_deinit(&line), buf_deinit(&reply);
    cluster_deinit(&c);
}

/* Group 2 is only read, and merges into group 1, which keeps the transaction's other lock. */
TEST(a_transaction_aborts_if_a_group_that_it_read_merges_into_another_participant)
{
    struct cluster c;
    struct buf reply = {0};
    cluster_init(&c, 3, 4, 3);
    cluster_run(&c, 2000);
    struct client *k = client_open(&c, 0), *other = client_open(&c, 1);
    client_check(k, "BEGIN TIMEOUT 60000", "+OK\r\n");
    client_check(k, "EXISTS d", ":0\r\n");
    client_check(k, "SET c 1", "+OK\r\n");
    client_sendf(other, "SYNOD GROUP MERGE 1");
    assert_int_equal(client_reply(other, &reply).data[0], ':');
    for (int i = 0; i < 300 && c.member[0].node->slot_group[11298] != 1; i++) cluster_run(&c, 100);
    assert_int_equal(c.member[0].node->slot_group[11298], 1);
    client_check(other, "SET d 1", "+OK\r\n");
    client_sendf(k, "COMMIT");
    EXPECT_BYTES(bytes_of(client_reply(k, &reply).data, 9), "-TXNABORT");
    client_check(other, "EXISTS c", ":0\r\n");
    buf_deinit(&reply);
    cluster_deinit(&c);
}

/* A sub-request for the left group alone used to read the whole merged group. */
TEST(dbsize_and_keys_count_each_key_once_during_a_merge)
{
    struct cluster c;
    cluster_init(&c, 3, 4, 3);
    cluster_run(&c, 2000);
    struct client *k[] = {client_open(&c, 0), client_open(&c, 1), client_open(&c, 2)};
    client_check(k[0], "MSET c 1 d 1", "+OK\r\n");
    client_sendf(client_open(&c, 1), "SYNOD GROUP MERGE 1");
    for (int round = 0; round < 20000 && c.member[0].node->slot_group[11298] != 1; round++) {
        for (int i = 0; i < 3; i++) client_sendf(k[i], round % 2 ? "DBSIZE" : "KEYS d");
        for (int i = 0; i < 3; i++) client_expect(k[i], round % 2 ? ":2\r\n" : "*1\r\n$1\r\nd\r\n");
    }
    assert_int_equal(c.member[0].node->slot_group[11298], 1);
    cluster_deinit(&c);
}

/* The sender could otherwise let the next command of the pipeline overtake the write. */
TEST(a_forwarded_write_that_waits_for_a_lock_is_dropped_with_its_connection)
{
    struct cluster c;
    cluster_init(&c, 3, 1, 3);
    uint32_t sender = cluster_other(&c, 0);
    struct client *holder = client_open(&c, cluster_leader(&c, 0));
    client_check(holder, "BEGIN TIMEOUT 60000", "+OK\r\n");
    client_check(holder, "SET a 1", "+OK\r\n");
    client_sendf(client_open(&c, sender), "APPEND a late");
    cluster_run(&c, 50);
    cluster_kill(&c, sender);
    cluster_run(&c, 50);
    client_check(holder, "COMMIT", "+OK\r\n");
    cluster_run(&c, 500);
    client_check(holder, "GET a", "$1\r\n1\r\n");
    cluster_deinit(&c);
}

static void keep_reply(void *ctx, struct parsed_reply got)
{
    buf_clear(ctx);
    buf_append_bytes(ctx, got.bytes);
}

static void send_to_group_0(struct cluster *c, const char *name, struct cmd_args a, struct buf *got)
{
    world_enter(c->w, 0);
    internal_send(c->member[0].node, name, &a, keep_reply, got);
    world_leave(c->w, 0);
    cluster_run(c, 50);
}

TEST(a_malformed_prepare_leaves_its_transaction_open)
{
    struct cluster c;
    struct buf id = {0}, lock = {0}, got = {0};
    struct txn_state state;
    cluster_init(&c, 1, 1, 1);
    txn_put_id(&id, internal_txn_id(c.member[0].node, 1000));
    struct bytes zero = BYTES("\0\0\0\0\0\0\0\0"), v[8] = {buf_bytes(&id), zero, zero};
    send_to_group_0(&c, "synod|lock", (struct cmd_args){v, 8}, &lock);
    v[1] = bytes_of(lock.data, 8), v[2] = BYTES("not a record");
    send_to_group_0(&c, "synod|prepare", (struct cmd_args){v, 3}, &got);
    assert_memory_equal(got.data, "ERR malformed", 13);
    send_to_group_0(&c, "synod|state", (struct cmd_args){v, 1}, &got);
    assert_true(txn_state_get(buf_bytes(&got), &state));
    assert_int_equal(state.state, LOCK_OPEN);
    buf_deinit(&id), buf_deinit(&lock), buf_deinit(&got);
    cluster_deinit(&c);
}

/* The flush has read the group's slots before the group absorbed its neighbour. */
TEST(a_flush_with_outdated_slots_is_aborted_so_that_it_runs_again)
{
    struct cluster c;
    struct buf id = {0}, lock = {0}, effects = {0}, got = {0};
    cluster_init(&c, 1, 1, 1);
    txn_put_id(&id, internal_txn_id(c.member[0].node, 1000));
    effects_clear(&effects, 0, 8192, 1);
    struct bytes zero = BYTES("\0\0\0\0\0\0\0\0"), v[8] = {buf_bytes(&id), zero, zero};
    send_to_group_0(&c, "synod|lock", (struct cmd_args){v, 8}, &lock);
    v[1] = bytes_of(lock.data, 8), v[2] = buf_bytes(&effects);
    send_to_group_0(&c, "synod|apply", (struct cmd_args){v, 3}, &got);
    assert_true(bytes_starts_with(buf_bytes(&got), "TXNLOST a group of its keys was merged"));
    buf_deinit(&id), buf_deinit(&lock), buf_deinit(&effects), buf_deinit(&got);
    cluster_deinit(&c);
}

/* Takes a lock for a transaction that no longer runs on the node, as a LOCK does that arrives after
 * its FINISH. */
static void lock_late(struct cluster *c, uint32_t node, const char *key)
{
    struct buf id = {0}, items = {0}, got = {0};
    struct bytes zero = BYTES("\0\0\0\0\0\0\0\0");
    txn_put_id(&id, internal_txn_id(c->member[node].node, 1u << 30));
    locks_put_item(&items, LOCK_EXCLUSIVE, 0, bytes_str(key));
    struct bytes v[8] = {buf_bytes(&id), zero, zero, [7] = buf_bytes(&items)};
    send_to_group_0(c, "synod|lock", (struct cmd_args){v, 8}, &got);
    assert_int_equal(internal_txn_count(c->member[cluster_leader(c, 0)].node, 0), 2);
    buf_deinit(&id), buf_deinit(&items), buf_deinit(&got);
}

TEST(a_leader_releases_the_locks_of_an_ended_transaction_but_not_those_of_an_idle_one)
{
    for (uint32_t coordinator = 0; coordinator < 3; coordinator++) {
        struct cluster c;
        cluster_init(&c, 3, 1, 3);
        struct client *idle = client_open(&c, coordinator), *writer = client_open(&c, 1);
        client_check(idle, "BEGIN TIMEOUT 60000", "+OK\r\n");
        client_check(idle, "SET b 1", "+OK\r\n");
        lock_late(&c, coordinator, "a");
        uint64_t since = world_now(c.w);
        client_check(writer, "SET a 1", "+OK\r\n");
        assert_in_range((world_now(c.w) - since) / 1000000, 100, 1000);
        cluster_run(&c, 20000);
        client_check(idle, "COMMIT", "+OK\r\n");
        cluster_deinit(&c);
    }
}
