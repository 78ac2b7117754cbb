/* FLUSHALL and FLUSHDB as transactions over all groups (G3). With four groups, the keys a, b, c and
 * d are in different ones. */
#include "cluster.h"
#include "internal_requests.h"

#include "base/array.h"
#include "node/core/core.h"
#include "node/groups/groups.h"
#include "redis/encoding/object.h"
#include "shard/key_layout.h"

#define OK   "+OK\r\n"
#define NIL  "$-1\r\n"
#define ZERO ":0\r\n"
#define FILL "MSET a 1 b 1 c 1 d 1"
/* Creates the set a, whose elements have rows of their own. */
#define LARGE_SET "EVAL \"for i=1,2000 do redis.call('sadd','a','member'..i) end\" 1 a"

static void run_us(struct cluster *c, uint64_t us)
{
    world_run(c->w, world_now(c->w) + us * MICROSECOND, NULL);
}

static void expect_start(struct client *k, const char *start)
{
    struct buf storage = {0};
    for (int i = 0; i < 1500 && !k->got.size; i++) cluster_run(k->cluster, 10);
    struct bytes reply = client_reply(k, &storage);
    if (!bytes_starts_with(reply, start)) fail_msg("%.*s", (int)reply.size, reply.data);
    buf_deinit(&storage);
}

static uint64_t row_count(struct cluster *c)
{
    uint64_t rows = 0;
    cluster_run(c, 500);
    for (uint32_t group = 1; group < 4; group++)
        rows += internal_row_count(c->member[0].node, group);
    return rows;
}

/* The slow link delays the flush in some groups, but not the clients of the other nodes. */
TEST(a_flush_leaves_no_key_that_is_renamed_meanwhile)
{
    struct cluster c;
    cluster_init(&c, 3, 4, 3);
    cluster_run(&c, 2000);
    struct client *k = client_open(&c, 0), *other = client_open(&c, 1);
    client_check(k, "IDEMPOTENT t SET a 1", OK);
    world_link(c.w, 0, 2)->latency_ns = 30 * MILLISECOND;
    for (int i = 0; i < 32; i++) {
        char from = (char)('a' + i % 4), to = (char)('a' + i / 4 % 4);
        client_sendf(other, "SET %c 1", from), client_expect(other, OK);
        client_sendf(k, i < 16 ? "FLUSHDB" : "FLUSHALL");
        cluster_run(&c, 5);
        client_sendf(other, "RENAME %c %c", from, to);
        expect_start(other, "");
        client_expect(k, OK);
        client_check(k, "DBSIZE", ZERO);
    }
    cluster_deinit(&c);
}

TEST(no_key_is_readable_after_the_reply)
{
    struct cluster c;
    cluster_init(&c, 3, 4, 3);
    struct client *k = client_open(&c, 0);
    for (int follower = 0; follower < 2; follower++) {
        client_check(k, FILL, OK);
        client_check(k, "FLUSHDB\r\nGET a\r\nGET b\r\nGET c\r\nGET d", OK NIL NIL NIL NIL);
        client_check(k, "READONLY", OK);
    }
    cluster_deinit(&c);
}

TEST(a_flush_is_all_or_nothing_if_its_node_crashes)
{
    bool flushed = false, kept = false;
    for (uint64_t us = 0; us < 12000; us += us < 3000 ? 300 : 3000) {
        struct cluster c;
        struct buf storage = {0};
        cluster_init(&c, 3, 4, 3);
        struct client *k = client_open(&c, 0), *other = client_open(&c, 1);
        client_check(k, FILL, OK);
        cluster_run(&c, 100);
        client_sendf(k, "FLUSHALL");
        run_us(&c, us);
        cluster_kill(&c, 0);
        cluster_settle(&c);
        client_sendf(other, "EXISTS a b c d");
        struct bytes count = client_reply(other, &storage);
        bool none = bytes_equal(count, BYTES(ZERO));
        assert_true(none || (!k->got.size && bytes_equal(count, BYTES(":4\r\n"))));
        flushed |= none, kept |= !none;
        buf_deinit(&storage);
        cluster_deinit(&c);
    }
    assert_true(flushed && kept);
}

/* The flush has locked the other groups, and backs off for up to 2 s while it lacks a leader. */
TEST(a_flush_ends_its_back_off_when_a_failover_is_over)
{
    for (uint32_t round = 0; round < 8; round++) {
        struct cluster c;
        cluster_init(&c, 3, 6, 3);
        cluster_run(&c, 3000 + 7 * round);
        uint32_t coordinator = cluster_leader(&c, 0);
        struct node *n = c.member[coordinator].node;
        struct client *k = client_open(&c, coordinator);
        client_check(k, FILL, OK);
        cluster_kill(&c, (coordinator + 1) % 3);
        client_sendf(k, "FLUSHALL");
        uint64_t leaderless_at = 0;
        for (; !k->got.size; cluster_run(&c, 10))
            for (uint32_t i = 0; i < n->group_count; i++)
                if (!group_leader_is_reachable(n->group[i]) ||
                    group_leader_node(n->group[i]) == (coordinator + 1) % 3 + 1)
                    leaderless_at = world_now(c.w);
        expect_start(k, OK);
        assert_in_range(world_now(c.w) - leaderless_at, 0, 250 * MILLISECOND);
        cluster_deinit(&c);
    }
}

/* Each group has one replica, so some groups are down while the second node is. */
TEST(a_flush_fails_without_a_change_while_a_group_is_down_and_the_others_serve)
{
    struct cluster c;
    cluster_init(&c, 2, 16, 1);
    cluster_run(&c, 2000);
    assert_int_equal(cluster_leader(&c, 0), 0);
    struct client *k = client_open(&c, 0), *writer = client_open(&c, 0);
    client_check(k, FILL, OK);
    cluster_run(&c, 100);
    cluster_kill(&c, 1);
    client_sendf(k, "FLUSHALL");
    uint64_t waited_ns = 0;
    for (; !k->got.size; cluster_run(&c, 50)) {
        uint64_t began = world_now(c.w);
        client_check(writer, "SET {3560}in-slot-0 1", OK);
        if (world_now(c.w) - began > 50 * MILLISECOND) waited_ns += world_now(c.w) - began;
    }
    assert_true(waited_ns < 600 * MILLISECOND);
    expect_start(k, "-CLUSTERDOWN");
    cluster_start(&c, 1);
    cluster_settle(&c);
    cluster_run(&c, 12000);
    client_check(k, "DBSIZE", ":5\r\n");
    cluster_deinit(&c);
}

static void expect_flush_to_abort(const char *commands, const char *replies)
{
    struct cluster c;
    cluster_init(&c, 3, 4, 3);
    struct client *k = client_open(&c, 0), *idle = client_open(&c, 1);
    client_check(k, FILL "\r\nSELECT 1\r\nSET e 1\r\nSELECT 0", OK OK OK OK);
    client_check(idle, commands, replies);
    uint64_t began = world_now(c.w);
    client_check(k, "FLUSHDB", OK);
    assert_true(world_now(c.w) - began < 1000 * MILLISECOND);
    client_sendf(idle, "COMMIT");
    expect_start(idle, "-TXNABORT");
    cluster_deinit(&c);
}

TEST(a_flush_aborts_a_transaction_that_has_read_its_database)
{
    expect_flush_to_abort("BEGIN TIMEOUT 60000\r\nEXISTS a", OK ":1\r\n");
}

TEST(a_flush_aborts_a_transaction_that_moves_a_key_into_its_database)
{
    expect_flush_to_abort("SELECT 1\r\nBEGIN\r\nMOVE e 0", OK OK ":1\r\n");
}

TEST(a_flush_aborts_a_transaction_whose_script_has_read_its_database)
{
    expect_flush_to_abort(
        "SELECT 1\r\nBEGIN\r\nEVAL \"local n for _, db in ipairs{1, 2, 0} do "
        "redis.call('select', db) n = redis.call('exists', 'a') end return n\" 1 a",
        OK OK ":1\r\n");
}

TEST(a_flush_fails_the_watchers_of_existing_keys_only)
{
    struct cluster c;
    cluster_init(&c, 3, 4, 3);
    struct client *k = client_open(&c, 0), *of_present = client_open(&c, 1),
                  *of_absent = client_open(&c, 2), *elsewhere = client_open(&c, 2);
    client_check(k, FILL, OK);
    client_check(of_present, "WATCH a", OK);
    client_check(of_absent, "WATCH e", OK);
    client_check(elsewhere, "SELECT 1\r\nSET a 1\r\nWATCH a", OK OK OK);
    client_check(k, "FLUSHDB", OK);
    client_check(of_present, "MULTI\r\nSET b 1\r\nEXEC", OK QUEUED "*-1\r\n");
    client_check(of_absent, "MULTI\r\nSET b 1\r\nEXEC", OK QUEUED "*1\r\n" OK);
    client_check(elsewhere, "MULTI\r\nSET b 1\r\nEXEC", OK QUEUED "*1\r\n" OK);
    cluster_deinit(&c);
}

TEST(a_script_that_fails_after_a_flush_changes_nothing)
{
    struct cluster c;
    cluster_init(&c, 3, 4, 3);
    struct client *k = client_open(&c, 0);
    client_check(k, FILL "\r\nMULTI\r\nSET e 1", OK OK QUEUED);
    client_check(k, "EVAL \"redis.call('flushall') error('late')\" 0\r\nDBSIZE", QUEUED QUEUED);
    client_sendf(k, "EXEC");
    expect_start(k, "*3\r\n" OK "-ERR");
    client_check(k, "EXISTS a b c d e", ":5\r\n");
    cluster_deinit(&c);
}

TEST(a_collection_that_leaves_the_database_before_a_flush_keeps_its_elements)
{
    struct cluster c;
    cluster_init(&c, 3, 4, 3);
    struct client *k = client_open(&c, 0);
    uint64_t none = row_count(&c);
    client_check(k, LARGE_SET, NIL);
    uint64_t with_set = row_count(&c);
    assert_true(with_set > none + 2);
    client_check(k, "MULTI\r\nMOVE a 1\r\nFLUSHDB\r\nSET a 1\r\nEXEC",
                 OK QUEUED QUEUED QUEUED "*3\r\n:1\r\n" OK OK);
    assert_int_equal(row_count(&c), with_set + 1);
    client_check(k, "SELECT 1\r\nSISMEMBER a member7\r\nPEXPIRE a 99999\r\nFLUSHDB",
                 OK ":1\r\n:1\r\n" OK);
    assert_int_equal(row_count(&c), none + 1);
    cluster_deinit(&c);
}

static void flush_engines(struct cluster *c)
{
    struct node *n = c->member[0].node;
    for (uint32_t i = 0; i < n->group_count; i++) (void)group_flush(n->group[i]);
    cluster_run(c, 500);
}

/* The rows are written directly, because no client can hold a value in that state for long. */
TEST(a_flush_keeps_the_rows_of_a_value_that_is_being_staged)
{
    struct cluster c;
    SCOPED_BUF marker = {0};
    SCOPED_BUF chunk = {0};
    SCOPED_BUF value = {0};
    cluster_init(&c, 1, 1, 1);
    struct client *k = client_open(&c, 0);
    client_check(k, LARGE_SET, NIL);
    struct shard *s = c.member[0].node->group[0]->shard;
    keys_staged(&marker, SLOT_COUNT - 1, INT64_MAX / 2, 7);
    keys_sub(&chunk, SLOT_COUNT - 1, 7, BYTES("0000"));
    layers_put(s->layers, s->applied + 1, buf_bytes(&marker), BYTES(""));
    layers_put(s->layers, s->applied + 1, buf_bytes(&chunk), BYTES("chunk"));
    client_check(k, "SET b 1", OK);
    flush_engines(&c);
    client_check(k, "FLUSHALL", OK);
    flush_engines(&c);
    struct engine *e = c.member[0].node->config.engine;
    assert_in_range(e->ops->disk_bytes(e), 1, 5000);
    assert_int_equal(engine_get(e, buf_bytes(&chunk), true, &value), ENGINE_FOUND);
    cluster_deinit(&c);
}

TEST(a_flush_in_a_transaction_has_no_limit_on_keys, CI)
{
    struct cluster c;
    cluster_init_large(&c, 1, 4, 1);
    struct client *k = client_open(&c, 0);
    for (int i = 0; i < 51; i++) {
        client_sendf(k, "EVAL \"for i=1,1000 do redis.call('set','{a}%d:'..i,1) end\" 1 a", i);
        client_expect(k, NIL);
    }
    client_check(k, "MULTI\r\nFLUSHDB\r\nSET b 1\r\nDBSIZE\r\nKEYS *\r\nEXEC",
                 OK QUEUED QUEUED QUEUED QUEUED "*4\r\n" OK OK ":1\r\n*1\r\n$1\r\nb\r\n");
    client_check(k, "DBSIZE", ":1\r\n");
    cluster_deinit(&c);
}

TEST(groups_with_a_witness_merge_after_a_flush)
{
    struct cluster c;
    struct node_group_view v;
    cluster_init(&c, 2, 3, 0);
    cluster_run(&c, 2000);
    cluster_join_witness(&c, 2, 0);
    cluster_run(&c, 10000);
    assert_true(internal_has_replica(c.member[2].node, 1));
    struct client *k = client_open(&c, 0);
    client_check(k, FILL "\r\nFLUSHALL\r\nSYNOD GROUP MERGE 1", OK OK ":2\r\n");
    cluster_run(&c, 3000);
    assert_true(node_group(c.member[0].node, 1, &v));
    assert_int_equal(v.slot_hi, SLOT_COUNT);
    cluster_deinit(&c);
}

/* Each client sends its transactions one after another. None may fail. `changes` are sent
 * meanwhile. */
static void run_crowd(struct cluster *c, uint32_t rounds, const char *const *changes)
{
    enum { CLIENTS = 9 };
    static const struct {
        const char *line;
        uint32_t replies;
    } requests[] = {{"FLUSHALL", 1},
                    {"MULTI\r\nKEYS *\r\nSET a 1\r\nEXEC", 4},
                    {"SWAPDB 0 1", 1},
                    {"SWAPDB 1 0", 1}};
    struct {
        struct client *k;
        uint32_t sent, awaited;
    } all[CLIENTS] = {0};
    SCOPED_BUF storage = {0};
    struct client *admin = client_open(c, 0);
    for (uint32_t i = 0; i < CLIENTS; i++) all[i].k = client_open(c, i % 3);
    for (uint32_t tick = 0, busy = 1; busy; tick++) {
        busy = 0;
        if (tick % 100 == 20 && *changes) client_sendf(admin, "%s", *changes++);
        for (uint32_t i = 0; i < CLIENTS; i++) {
            assert_non_null(all[i].k->conn);
            for (; all[i].awaited && all[i].k->got.size; all[i].awaited--) {
                struct bytes reply = client_reply(all[i].k, &storage);
                if (reply.data[0] == '-') fail_msg("%.*s", (int)reply.size, reply.data);
            }
            if (!all[i].awaited && all[i].sent < rounds) {
                uint32_t kind = (i + all[i].sent++) % COUNT_OF(requests);
                client_sendf(all[i].k, "%s", requests[kind].line);
                all[i].awaited = requests[kind].replies;
            }
            busy += all[i].awaited;
        }
        cluster_run(c, 10);
    }
    assert_null(*changes);
    assert_true(admin->got.size > 0);
    while (admin->got.size) assert_int_equal(client_reply(admin, &storage).data[0], ':');
}

TEST(concurrent_transactions_over_all_keys_take_turns_on_a_slow_network_during_layout_changes, CI)
{
    static const char *const changes[] = {"SYNOD GROUP SPLIT 1", "SYNOD GROUP SPLIT 0",
                                          "SYNOD GROUP MERGE 5", "SYNOD GROUP SPLIT 8", NULL};
    struct cluster c;
    cluster_init(&c, 3, 12, 3);
    for (uint32_t i = 0; i < 9; i++)
        if (i / 3 != i % 3) world_link(c.w, i / 3, i % 3)->latency_ns = 50 * MILLISECOND;
    cluster_run(&c, 3000);
    run_crowd(&c, 8, changes);
    uint64_t retries = 0;
    for (uint32_t i = 0; i < 3; i++) retries += c.member[i].node->stats.txn_retried;
    assert_in_range(retries, 0,
                    50); /* of 72 transactions; an attempt that is aborted wastes a turn */
    cluster_deinit(&c);
}
