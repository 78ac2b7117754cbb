/* Long writes and transactions. They are offloaded to another thread (node/router/offload.c,
 * coordinator/eval/txn_offload.c) and staged in the log in pieces (node/router/staged_write.c). Key
 * a is in group 3; b and c are in other groups. */
#include "cluster.h"
#include "node/core/clock.h"
#include "node/groups/groups.h"
#include "node/replica/replica.h"
#include "internal_requests.h"

#define OK   "+OK\r\n"
#define MANY 12000 /* enough members to be offloaded and to fill more than two log entries */

static void send_many(struct client *k, const char *key)
{
    struct buf text = {0};
    buf_printf(&text, "*%d\r\n$4\r\nSADD\r\n$%zu\r\n%s\r\n", MANY + 2, strlen(key), key);
    for (int i = 0; i < MANY; i++) buf_printf(&text, "$16\r\n%016d\r\n", i);
    client_send(k, buf_bytes(&text));
    buf_deinit(&text);
}

static long number_of(struct client *k, const char *line)
{
    struct buf reply = {0};
    if (line) client_sendf(k, "%s", line);
    struct bytes r = client_reply(k, &reply);
    assert_int_equal(r.data[0], ':');
    long number = strtol((const char *)r.data + 1, NULL, 10);
    buf_deinit(&reply);
    return number;
}

/* Returns the number of offloaded commands, summed over all nodes. */
static long offloaded_count(struct cluster *c)
{
    long sum = 0;
    for (uint32_t n = 0; n < c->nodes; n++) {
        struct buf reply = {0};
        struct client *k = client_open(c, n);
        client_sendf(k, "INFO eventloop");
        struct bytes r = client_reply(k, &reply);
        const char *at = memmem(r.data, r.size, "commands_offloaded:", 19);
        sum += strtol(at + 19, NULL, 10);
        client_close(k), buf_deinit(&reply);
    }
    return sum;
}

/* Checks the size of the set a, both by its counter and by reading all its rows. */
static void expect_members(struct client *k, long count)
{
    assert_int_equal(number_of(k, "SCARD a"), count);
    assert_int_equal(number_of(k, "SINTERCARD 2 a a"), count);
}

static void expect_no_rows(struct cluster *c, uint64_t none)
{
    cluster_run(c, 70000); /* orphaned staged rows expire */
    for (uint32_t n = 0; n < c->nodes; n++)
        assert_int_equal(internal_row_count(c->member[n].node, 3), none);
}

static void slow_disks(struct cluster *c, uint64_t ms)
{
    for (uint32_t n = 0; n < c->nodes; n++) world_disk(c->w, n)->write_ns = ms * 1000000;
}

/* Starts a cluster whose nodes treat every command as long-running. */
static void cluster_init_slow(struct cluster *c)
{
    cluster_init(c, 3, 4, 3);
    for (uint32_t n = 0; n < 3; n++) {
        cluster_kill(c, n);
        c->member[n].config.inline_read_ns = 1;
        cluster_start(c, n);
    }
    cluster_settle(c);
    cluster_run(c, 10000);
}

TEST(an_offloaded_write_is_atomic_keeps_its_order_and_loses_no_concurrent_write, CI)
{
    struct cluster c;
    cluster_init(&c, 3, 4, 3);
    uint64_t none = internal_row_count(c.member[0].node, 3);
    slow_disks(&c, 2);
    for (uint32_t ms = 0; ms < 15; ms++) {
        struct client *k = client_open(&c, ms % 3), *other = client_open(&c, ms / 3 % 3);
        client_sendf(k, "SADD a before");
        send_many(k, "a");
        client_sendf(k, "SREM a %016d", 7);
        cluster_run(&c, ms);
        client_sendf(other, "SCARD a\r\nSADD a other");
        long seen = number_of(other, NULL);
        assert_true(seen <= 1 || seen >= MANY);
        client_expect(other, ":1\r\n");
        client_expect(k, ":1\r\n:12000\r\n:1\r\n");
        expect_members(k, MANY + 1);
        client_check(k, "DBSIZE\r\nDEL a", ":1\r\n:1\r\n");
        client_close(k), client_close(other);
    }
    assert_true(offloaded_count(&c) >= 15);
    expect_no_rows(&c, none);
    cluster_deinit(&c);
}

/* A read that pins a state with a prepared transaction must run again, possibly for ever. */
TEST(an_offloaded_read_runs_once_during_a_series_of_transactions_on_its_key)
{
    struct cluster c;
    struct buf reply = {0};
    cluster_init_slow(&c);
    struct client *k = client_open(&c, 0);
    slow_disks(&c, 5);
    for (uint32_t n = 0; n < 3; n++) {
        struct client *writer = client_open(&c, n);
        for (int i = 0; i < 300; i++)
            client_sendf(writer, "EVAL \"redis.call('incr','a') redis.call('incr','b')\" 2 a b");
    }
    cluster_run(&c, 200);
    long before = offloaded_count(&c);
    for (int i = 0; i < 10; i++) {
        client_sendf(k, "GET a");
        assert_int_equal(client_reply(k, &reply).data[0], '$');
    }
    assert_int_equal(offloaded_count(&c) - before, 10);
    buf_deinit(&reply);
    cluster_deinit(&c);
}

/* The read follows a write to {a}3, so it still waits for the log when the transaction on {a}1
 * prepares. {a}2 is written after that transaction has been acknowledged. The decision is delayed
 * until the read's place in the lock queue has stopped delaying that write (SLOW_HOLDER). */
TEST(an_offloaded_read_sees_a_transaction_if_it_sees_a_later_write)
{
    for (uint64_t write_ms = 30; write_ms <= 70; write_ms += 20) {
        struct cluster c;
        cluster_init_slow(&c);
        uint32_t leader = cluster_leader(&c, 3), far = cluster_leader(&c, 1);
        assert_int_not_equal(leader, far);
        struct client *k = client_open(&c, leader), *near = client_open(&c, leader);
        struct client *writer = client_open(&c, far);
        client_check(near, "MSET {a}1 0 {a}2 0", OK);
        cluster_run(&c, 100); /* no other entry may be on its way to a slow disk */
        slow_disks(&c, write_ms);
        client_sendf(near, "SET {a}3 x");
        cluster_run(&c, 2);
        client_sendf(k, "MGET {a}1 {a}2");
        cluster_run(&c, 2);
        client_sendf(writer, "MSET c 1 {a}1 1");
        cluster_run(&c, 15); /* the PREPARE has arrived */
        world_link(c.w, far, leader)->latency_ns = 800 * MILLISECOND;
        client_expect(writer, OK);
        client_expect(near, OK);
        client_check(near, "SET {a}2 1", OK);
        assert_int_equal(k->got.size, 0);
        client_expect(k, "*2\r\n$1\r\n1\r\n$1\r\n1\r\n");
        cluster_deinit(&c);
    }
}

TEST(other_keys_of_the_group_are_served_between_the_pieces_of_a_staged_write)
{
    struct cluster c;
    cluster_init(&c, 1, 4, 1);
    slow_disks(&c, 20);
    struct client *k = client_open(&c, 0), *other = client_open(&c, 0);
    send_many(k, "a");
    cluster_run(&c, 10);
    client_check(other, "INCR {a}b\r\nSCARD a", ":1\r\n:0\r\n");
    client_expect(k, ":12000\r\n");
    cluster_deinit(&c);
}

/* The script waits at `c` until the write has ended and its client has written `b`. */
TEST(a_cross_group_read_passes_an_offloaded_write_and_runs_again_if_that_ends_first)
{
    struct cluster c;
    cluster_init(&c, 1, 4, 1);
    struct client *k = client_open(&c, 0), *reader = client_open(&c, 0), *gate = client_open(&c, 0);
    client_check(gate, "BEGIN\r\nSET c 1", OK OK);
    slow_disks(&c, 25);
    send_many(k, "a");
    cluster_run(&c, 30);
    client_sendf(reader, "EVAL_RO \"local a = redis.call('scard', 'a') redis.call('get', 'c') "
                         "return {a, redis.call('exists', 'b')}\" 1 a");
    client_check(client_open(&c, 0), "MULTI\r\nSCARD a\r\nEXISTS b\r\nEXEC",
                 OK QUEUED QUEUED "*2\r\n:0\r\n:0\r\n");
    client_expect(k, ":12000\r\n");
    client_check(k, "SET b 1", OK);
    client_check(gate, "ROLLBACK", OK);
    client_expect(reader, "*2\r\n:12000\r\n:1\r\n");
    cluster_deinit(&c);
}

TEST(an_offloaded_write_that_loses_its_locks_is_restarted, CI)
{
    struct cluster c;
    cluster_init(&c, 3, 4, 3);
    uint64_t none = internal_row_count(c.member[0].node, 3);
    slow_disks(&c, 2);
    struct client *k = client_open(&c, 0), *other = client_open(&c, 1);
    for (uint32_t ms = 0; ms < 12; ms++) {
        client_check(other, "BEGIN", OK); /* this transaction is the older one */
        cluster_run(&c, 2);
        send_many(k, "a");
        cluster_run(&c, ms);
        client_check(other, "SADD a other\r\nCOMMIT", ":1\r\n" OK);
        client_expect(k, ":12000\r\n");
        expect_members(k, MANY + 1);

        client_check(k, "DEL a\r\nSADD a before", ":1\r\n:1\r\n");
        send_many(k, "a");
        cluster_run(&c, ms);
        client_check(other, "FLUSHALL", OK);
        client_expect(k, ":12000\r\n");
        long keys = number_of(k, "DBSIZE");
        expect_members(k, keys * MANY);
        assert_int_equal(number_of(k, "DEL a"), keys);
    }
    expect_no_rows(&c, none);
    cluster_deinit(&c);
}

TEST(an_offloaded_write_that_loses_its_locks_stays_older_than_later_transactions)
{
    struct cluster c;
    cluster_init(&c, 1, 1, 1);
    slow_disks(&c, 50);
    struct client *k = client_open(&c, 0), *older = client_open(&c, 0),
                  *younger = client_open(&c, 0);
    client_check(older, "BEGIN", OK);
    client_sendf(client_open(&c, 0), "SET pending 1"); /* the offloaded write waits for this one */
    send_many(k, "a");
    cluster_run(&c, 20);
    client_sendf(younger, "BEGIN\r\nEXISTS b");
    cluster_run(&c, 2);
    client_check(older, "SADD a other\r\nROLLBACK", ":1\r\n" OK);
    client_check(younger, "SADD a other\r\nSCARD a\r\nCOMMIT", OK ":0\r\n:1\r\n:12001\r\n" OK);
    client_expect(k, ":12000\r\n");
    cluster_deinit(&c);
}

TEST(an_offloaded_write_whose_leader_crashes_completes_or_leaves_no_rows, CI)
{
    struct cluster c;
    cluster_init(&c, 3, 4, 3);
    uint64_t none = internal_row_count(c.member[0].node, 3);
    slow_disks(&c, 2);
    for (uint32_t ms = 1; ms < 14; ms += 2) {
        uint32_t leader = cluster_leader(&c, 3);
        struct client *k = client_open(&c, leader), *other = client_open(&c, (leader + 1) % 3);
        send_many(k, "a");
        cluster_run(&c, ms);
        cluster_kill(&c, leader);
        cluster_settle(&c);
        cluster_start(&c, leader);
        cluster_run(&c, 10000);
        expect_members(other, number_of(other, "EXISTS a") * MANY);
        (void)number_of(other, "DEL a");
        client_close(k), client_close(other);
    }
    expect_no_rows(&c, none);
    cluster_deinit(&c);
}

TEST(staged_pieces_that_expire_before_their_command_ends_are_written_again)
{
    for (uint64_t ms = 200; ms < 1200; ms += 400) {
        struct cluster c;
        cluster_init(&c, 1, 4, 1);
        struct client *k = client_open(&c, 0);
        world_wall_jump(c.w, 0, 3600000);
        client_check(k, "PING", "+PONG\r\n");
        cluster_run(&c, CLOCK_JUMP_CONFIRM_MS - ms);
        slow_disks(&c, 500);
        send_many(k, "a");
        client_expect(k, ":12000\r\n");
        slow_disks(&c, 1);
        cluster_run(&c, 70000);
        expect_members(k, MANY);
        cluster_deinit(&c);
    }
}

TEST(an_offloaded_exec_checks_its_watches_and_triggers_those_of_others)
{
    struct cluster c;
    cluster_init_slow(&c);
    struct client *k = client_open(&c, 0), *other = client_open(&c, 1);
    client_check(k, "WATCH a", OK);
    client_check(other, "SET a 1", OK);
    client_check(k, "MULTI\r\nINCR {a}b\r\nEXEC", OK QUEUED "*-1\r\n");
    client_check(k, "WATCH a\r\nMULTI\r\nINCR {a}b\r\nEXEC", OK OK QUEUED "*1\r\n:1\r\n");
    client_check(k, "WATCH a", OK);
    client_check(other, "SET a 2", OK);
    client_check(k, "MULTI\r\nINCR {a}b\r\nIDEMPOTENT t EXEC", OK QUEUED "*-1\r\n");
    client_check(k, "WATCH a\r\nMULTI\r\nINCR {a}b\r\nIDEMPOTENT u EXEC",
                 OK OK QUEUED "*1\r\n:2\r\n");

    /* These effects do not identify their database. */
    client_check(k, "SELECT 1\r\nSET a 1\r\nWATCH a", OK OK OK);
    client_check(other, "COPY {a}b a DB 1 REPLACE", ":1\r\n");
    client_check(k, "MULTI\r\nINCR a\r\nEXEC", OK QUEUED "*-1\r\n");
    cluster_deinit(&c);
}

TEST(an_offloaded_read_waits_for_a_transaction_that_persists_its_key)
{
    struct cluster c;
    cluster_init_slow(&c);
    struct client *k = client_open(&c, 0), *one = client_open(&c, 1), *two = client_open(&c, 2);
    client_check(k, "SET a v PX 400\r\nHSETEX b PX 400 FIELDS 1 f v", OK ":1\r\n");
    client_check(k, "BEGIN\r\nPERSIST a\r\nHPERSIST b FIELDS 1 f", OK ":1\r\n*1\r\n:1\r\n");
    cluster_run(&c, 600);
    client_check(one, "SCAN 0 MATCH a COUNT 1000", "*2\r\n$1\r\n0\r\n*1\r\n$1\r\na\r\n");
    client_sendf(one, "GET a"), client_sendf(two, "HGET b f");
    cluster_run(&c, 100);
    client_check(k, "COMMIT", OK);
    client_expect(one, "$1\r\nv\r\n"), client_expect(two, "$1\r\nv\r\n");
    cluster_deinit(&c);
}

/* Offloads `read` while a write is pending. The leader applies the next entries together with that
 * write, and its sweep lags behind. Returns 25 ms later. */
static void offload_behind_write(struct cluster *c, struct client *k, const char *read)
{
    uint32_t leader = cluster_leader(c, 3);
    struct group *g = group_of(c->member[leader].node, 3);
    struct client *other = client_open(c, leader);
    g->expiry.resume_ms = group_time_ms(g) + 1000;
    for (uint32_t n = 0; n < c->nodes; n++)
        if (n != leader) world_pause(c->w, n, 60 * MILLISECOND);
    client_sendf(other, "SET {a}other 1");
    cluster_run(c, 5);
    g->node->config.inline_read_ns = 1;
    client_sendf(k, "%s", read);
    cluster_run(c, 20);
    g->node->config.inline_read_ns = UINT64_MAX;
}

/* The leader learns in one loop iteration that the earlier write and these commands are chosen. */
static void commit_together(struct cluster *c, struct client *k, const char *line,
                            const char *reply)
{
    client_sendf(k, "%s", line);
    cluster_run(c, 5);
    world_pause(c->w, cluster_leader(c, 3), 60 * MILLISECOND);
    client_expect(k, reply);
}

TEST(an_offloaded_read_does_not_see_expired_data_together_with_a_later_write)
{
    struct cluster c;
    cluster_init(&c, 3, 4, 3);
    cluster_run(&c, 10000);
    uint32_t leader = cluster_leader(&c, 3);
    struct client *k = client_open(&c, leader), *writer = client_open(&c, leader);
    struct client *holder = client_open(&c, leader);

    /* GET cannot delete the expired key, because a transaction locks it. */
    client_check(k, "SET a v PX 20", OK);
    offload_behind_write(&c, k, "MGET a {a}later");
    client_sendf(holder, "BEGIN\r\nGET a");
    cluster_run(&c, 5);
    commit_together(&c, writer, "GET a\r\nSET {a}later 1", "$-1\r\n" OK);
    client_expect(k, "*2\r\n$-1\r\n$1\r\n1\r\n");

    /* The writer deletes only the first of many expired fields. */
    struct buf line = {0};
    buf_printf(&line, "HSETEX {a}h PX 20 FIELDS 200");
    for (int i = 0; i < 200; i++) buf_printf(&line, " f%03d v", i);
    buf_u8(&line, 0);
    client_check(k, (const char *)line.data, ":1\r\n");
    offload_behind_write(&c, k, "HMGET {a}h f199 later");
    commit_together(&c, writer, "HGET {a}h f199\r\nHSET {a}h later 1", "$-1\r\n:1\r\n");
    client_expect(k, "*2\r\n$-1\r\n$1\r\n1\r\n");
    buf_deinit(&line);
    cluster_deinit(&c);
}

TEST(offloaded_read_only_execs_delete_an_expired_key_once)
{
    struct cluster c;
    cluster_init_slow(&c);
    uint32_t leader = cluster_leader(&c, 3);
    struct client *k[] = {client_open(&c, leader), client_open(&c, leader)};
    client_check(k[0], "SET a stays", OK);
    for (int round = 0; round < 10; round++) {
        client_check(k[0], "SET {a}gone v PX 5", OK);
        cluster_run(&c, 7);
        for (int i = 0; i < 2; i++) client_sendf(k[i], "MULTI\r\nGET {a}gone\r\nEXEC");
        for (int i = 0; i < 2; i++) client_expect(k[i], OK QUEUED "*1\r\n$-1\r\n");
        assert_int_equal(number_of(k[0], "DBSIZE"), 1);
    }
    cluster_deinit(&c);
}

TEST(an_offloaded_write_is_not_starved_by_offloaded_reads, CI)
{
    static const char *const reads[] = {"SORT_RO a ALPHA", "GET a", "MULTI\r\nLLEN a\r\nEXEC"};
    struct cluster c;
    cluster_init_slow(&c);
    uint32_t leader = cluster_leader(&c, 3);
    struct client *k = client_open(&c, leader), *reader[12];
    for (int i = 0; i < 12; i++) reader[i] = client_open(&c, leader);
    for (int kind = 0; kind < 3; kind++) {
        for (int i = 0; i < 12 * 200; i++) client_sendf(reader[i % 12], "%s", reads[kind]);
        cluster_run(&c, 5);
        uint64_t began = world_now(c.w);
        assert_int_equal(number_of(k, "RPUSH a x"), kind + 1);
        uint64_t took = world_now(c.w) - began;
        size_t read = reader[0]->got.size;
        cluster_run(&c, 10000);
        assert_true(took < 200000000 && read < reader[0]->got.size / 2);
        buf_clear(&reader[0]->got);
    }
    cluster_deinit(&c);
}

TEST(an_offloaded_sort_locks_the_keys_that_it_discovers_in_its_group)
{
    struct cluster c;
    cluster_init_slow(&c);
    struct client *k = client_open(&c, cluster_other(&c, 3)), *other = client_open(&c, 0);
    client_check(k, "RPUSH a x y\r\nMSET {a}x 1 {a}y 2", ":2\r\n" OK);
    client_check(other, "BEGIN\r\nSET {a}x 3", OK OK);
    client_sendf(k, "SORT a BY {a}* STORE {a}sorted\r\nLINDEX {a}sorted 0");
    cluster_run(&c, 100);
    client_check(other, "COMMIT", OK);
    client_expect(k, ":2\r\n$1\r\ny\r\n");
    cluster_deinit(&c);
}

TEST(an_offloaded_write_publishes_its_event_and_wakes_blocked_clients)
{
    struct cluster c;
    cluster_init_slow(&c);
    struct client *k = client_open(&c, 0), *subscriber = client_open(&c, 1),
                  *waiter = client_open(&c, 2);
    client_check(k, "CONFIG SET notify-keyspace-events Kl", OK);
    client_check(subscriber, "SUBSCRIBE __keyspace@0__:a",
                 "*3\r\n$9\r\nsubscribe\r\n$16\r\n__keyspace@0__:a\r\n:1\r\n");
    client_sendf(waiter, "BLPOP a 0");
    cluster_run(&c, 100);
    client_check(k, "RPUSH a x", ":1\r\n");
    client_expect(waiter, "*2\r\n$1\r\na\r\n$1\r\nx\r\n");
    client_expect(subscriber, "*3\r\n$7\r\nmessage\r\n$16\r\n__keyspace@0__:a\r\n$5\r\nrpush\r\n");
    cluster_deinit(&c);
}

TEST(a_long_transaction_is_offloaded_and_can_discover_more_keys, CI)
{
    struct cluster c;
    cluster_init(&c, 3, 4, 3);
    uint64_t none = internal_row_count(c.member[0].node, 3);
    struct client *k = client_open(&c, 0);
    send_many(k, "b");
    client_expect(k, ":12000\r\n");
    long before = offloaded_count(&c);
    client_check(k, "SUNIONSTORE a b c\r\nZINTERCARD 2 a b", ":12000\r\n:12000\r\n");
    assert_true(offloaded_count(&c) > before);
    client_check(k, "DEL a", ":1\r\n");

    before = offloaded_count(&c);
    client_check(k, "BEGIN\r\nSADD a first", OK ":1\r\n");
    send_many(k, "a");
    client_check(k, "SADD a last\r\nCOMMIT", ":12000\r\n:1\r\n" OK);
    assert_true(offloaded_count(&c) > before);
    expect_members(k, MANY + 2);
    client_check(k, "DEL a", ":1\r\n");
    expect_no_rows(&c, none);
    cluster_deinit(&c);

    cluster_init_slow(&c);
    k = client_open(&c, 0);
    client_check(k, "RPUSH a b c d\r\nMSET b 3 c 1 d 2", ":3\r\n" OK);
    client_check(k, "SORT a BY * GET *", "*3\r\n$1\r\n1\r\n$1\r\n2\r\n$1\r\n3\r\n");
    cluster_deinit(&c);
}

TEST(a_disconnect_during_an_offloaded_evaluation_leaves_no_key_locked, CI)
{
    struct cluster c;
    cluster_init_slow(&c);
    struct client *other = client_open(&c, 0);
    for (uint64_t us = 0; us < 1500; us += 10) {
        struct client *k = client_open(&c, 0);
        client_sendf(k, us % 20 ? "BEGIN\r\nINCR a\r\nINCR b" : "INCR a\r\nMSET a 1 b 1");
        world_run(c.w, world_now(c.w) + us * 1000, NULL);
        client_close(k);
        uint64_t began = world_now(c.w);
        client_check(other, "MSET a 0 b 0", OK);
        assert_true(world_now(c.w) - began < 200000000);
    }
    cluster_deinit(&c);
}

/* ---- many short commands (node/core/time_slice.c) ---- */

static void send_heavy(struct client *k, int count)
{
    for (int i = 0; i < count; i++) client_sendf(k, "LCS a a LEN");
}

TEST(a_pipeline_of_heavy_commands_yields_to_a_later_client, CI)
{
    enum { COUNT = 120, SIZE = 400 };
    struct cluster c;
    cluster_init(&c, 3, 1, 0);
    /* Both pipelines must reach the leader together, because the work takes no simulated time. */
    client_check(client_open(&c, 0), "CONFIG SET read-index no", OK);
    for (uint32_t node = 0; node < c.nodes; node++) {
        struct client *first = client_open(&c, node), *second = client_open(&c, node);
        client_check(first, "SETRANGE a 399 v", ":400\r\n");
        client_check(second, "SET order 0", OK);
        send_heavy(first, COUNT);
        client_sendf(first, "INCR order");
        send_heavy(second, COUNT / 4);
        for (int i = 0; i < 200; i++) client_sendf(second, "STRLEN a");
        client_sendf(second, "INCR order");
        for (int i = 0; i < COUNT / 4 + 200; i++) assert_int_equal(number_of(second, NULL), SIZE);
        client_expect(second, ":1\r\n");
        for (int i = 0; i < COUNT; i++) assert_int_equal(number_of(first, NULL), SIZE);
        client_expect(first, ":2\r\n");
    }
    assert_int_equal(offloaded_count(&c), 0);
    cluster_deinit(&c);
}

TEST(readers_of_many_streams_are_not_all_woken_in_one_iteration, CI)
{
    enum { READERS = 12, KEYS = 4000 };
    struct cluster c;
    struct client *k = NULL;
    SCOPED_BUF line = {0};
    cluster_init(&c, 1, 1, 0);
    buf_printf(&line, "XREAD BLOCK 0 STREAMS");
    for (int i = 0; i < KEYS; i++) buf_printf(&line, " s%d", i);
    for (int i = 0; i < KEYS; i++) buf_printf(&line, " 0");
    buf_printf(&line, "\r\n");
    for (int i = 0; i < READERS; i++) client_send(k = client_open(&c, 0), buf_bytes(&line));
    cluster_run(&c, 2000);
    const struct node *n = c.member[0].node;
    assert_int_equal(n->clients.blocked_count, READERS);
    client_sendf(client_open(&c, 0), "XADD s0 * f v");
    while (!k->got.size) {
        uint32_t blocked = n->clients.blocked_count;
        assert_true(world_step(c.w));
        assert_true(blocked < n->clients.blocked_count + READERS);
    }
    cluster_deinit(&c);
}

TEST(scripts_that_wait_for_a_lock_do_not_starve_its_holder)
{
    enum { WAITERS = 40 };
    struct cluster c;
    struct client *k[WAITERS];
    cluster_init(&c, 1, 1, 0);
    struct client *holder = client_open(&c, 0);
    client_check(holder, "SETRANGE a 399 v\r\nBEGIN\r\nSET locked 0", ":400\r\n" OK OK);
    for (int i = 0; i < WAITERS; i++) {
        k[i] = client_open(&c, 0);
        client_sendf(
            k[i],
            "EVAL \"redis.call('LCS','a','a','LEN') return redis.call('INCR','locked')\" 1 a");
    }
    cluster_run(&c, 100);
    client_sendf(holder, "GET other\r\nCOMMIT");
    cluster_run(&c, 100);
    assert_int_equal(holder->got.size, strlen("$-1\r\n" OK));
    client_expect(holder, "$-1\r\n" OK);
    for (int i = 0; i < WAITERS; i++) assert_in_range(number_of(k[i], NULL), 1, WAITERS);
    cluster_deinit(&c);
}

/* The key expires, and the snapshot is created, while the pieces of the EXEC are replicated. */
TEST(an_offloaded_exec_does_not_revive_a_key_that_a_snapshot_has_omitted)
{
    struct cluster c;
    cluster_init(&c, 3, 4, 3);
    slow_disks(&c, 40);
    struct client *k = client_open(&c, cluster_leader(&c, 3)), *other = client_open(&c, 1);
    client_check(k, "MULTI\r\nPERSIST a", OK QUEUED);
    send_many(k, "{a}s"), client_expect(k, QUEUED);
    client_check(other, "SET a x PX 100", OK);
    client_sendf(k, "EXEC");
    cluster_run(&c, 65);
    client_check(other, "SNAPSHOT CREATE", "$16\r\n");
    client_expect(k, "*2\r\n:0\r\n");
    cluster_deinit(&c);
}

/* ---- announcing a long step ---- */

static struct client *send_large_mset(struct cluster *c, const char *tags)
{
    enum { KEYS = 20000 };
    struct client *k = client_open(c, 0);
    struct buf text = {0};
    buf_printf(&text, "*%d\r\n$4\r\nMSET\r\n", 2 * KEYS + 1);
    for (size_t i = 0; i < KEYS; i++)
        buf_printf(&text, "$8\r\n{%c}%05zu\r\n$1\r\nv\r\n", tags[i % strlen(tags)], i);
    client_send(k, buf_bytes(&text));
    buf_deinit(&text);
    return k;
}

/* Pauses the leader of key a for `pause_ms`, `delay_ms` after it has announced a step. Returns true
 * if it is still in the same term afterwards. */
static bool leader_survives_pause(const char *tags, uint64_t delay_ms, uint64_t pause_ms)
{
    struct cluster c;
    cluster_init_large(&c, 3, 4, 3);
    cluster_run(&c, 3000);
    uint32_t leader = cluster_leader(&c, 3);
    struct node *n = c.member[leader].node;
    uint32_t term = group_find(n, 3)->term;
    struct client *k = send_large_mset(&c, tags);
    for (int i = 0; !n->transport.long_step.sent_at; i++) {
        assert_true(i < 100000);
        world_run(c.w, world_now(c.w) + MS / 20, NULL);
    }
    cluster_run(&c, delay_ms);
    world_pause(c.w, leader, pause_ms * MS);
    cluster_run(&c, pause_ms + 200);
    bool survives = group_find(n, 3)->term == term && group_find(n, 3)->leading;
    if (survives) client_expect(k, OK);
    cluster_deinit(&c);
    return survives;
}

TEST(a_leader_may_be_silent_for_longer_only_during_a_large_write, CI)
{
    assert_true(leader_survives_pause("a", 0, 800));
    assert_true(leader_survives_pause("aaab", 0, 650));
    assert_false(leader_survives_pause("a", 0, 2000));
    assert_false(leader_survives_pause("a", 50, 800));
}

TEST(reading_the_gaps_of_a_sparse_string_counts_as_work)
{
    struct cluster c;
    cluster_init(&c, 3, 4, 3);
    struct client *k = client_open(&c, 0);
    client_check(k, "SETBIT a 268435455 1", ":0\r\n");
    assert_int_equal(offloaded_count(&c), 0);
    client_check(k, "DELEX a IFDNE 0000000000000000", ":1\r\n");
    assert_int_equal(offloaded_count(&c), 1);
    cluster_deinit(&c);
}

static typeof(((struct engine_ops){}).iter_seek) real_seek;
static uint64_t seeks;

static void count_seek(struct engine_iter *it, struct bytes key)
{
    seeks++;
    real_seek(it, key);
}

/* The reply is built on the event loop first, and then from the pinned files. */
TEST(an_offloaded_read_of_a_whole_collection_reads_the_pinned_rows_ahead)
{
    enum { FIELDS = 3000 };
    struct cluster c;
    SCOPED_BUF expected = {}, got = {};
    cluster_init(&c, 1, 1, 1);
    struct node *n = c.member[0].node;
    struct client *k = client_open(&c, 0);
    for (int round = 0; round < 2; round++) {
        for (int i = 0; i < FIELDS; i += 1 + 49 * round)
            client_sendf(k, "HSET h field%d %040d", i, round), (void)client_reply(k, &got);
        world_enter(c.w, 0);
        if (!round) assert_true(group_flush(n->group[0]));
        world_leave(c.w, 0);
        cluster_run(&c, 1000);
    }
    n->config.inline_read_ns = UINT64_MAX;
    client_sendf(k, "HGETALL h");
    struct bytes all = client_reply(k, &expected);
    n->config.inline_read_ns = 1;
    uint64_t offloaded = n->stats.offloaded;
    const struct engine_ops *real = n->config.engine->ops;
    struct engine_ops counting = *real;
    real_seek = real->iter_seek;
    counting.iter_seek = count_seek;
    n->config.engine->ops = &counting;
    client_sendf(k, "HGETALL h");
    assert_true(bytes_equal(client_reply(k, &got), all));
    assert_int_equal(n->stats.offloaded, offloaded + 1);
    assert_in_range(seeks, 1, FIELDS / 50);
    n->config.engine->ops = real;
    cluster_deinit(&c);
}
