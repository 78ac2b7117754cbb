/* Erasure on simulated nodes. Each test deletes a planted string, and searches all files of all
 * nodes for it once the cluster says that it is gone. */
#include "node/cluster.h"
#include "node/internal_requests.h"

#include "object_store/object_memory.h"
#include "node/core/core.h"
#include "features/erasure/erasure.h"
#include "node/groups/groups.h"
#include "node/groups/repair.h"
#include "redis/command/idempotency.h"
#include "features/erasure/erase.h"
#include "ring/slot.h"
#include "shard/key_layout.h"

#define OK      "+OK\r\n"
#define SECRET  "kx93mzq7wv1p"
#define HOUR_MS (3600 * 1000ll)

#define AWAIT(t, condition)                                                                        \
    for (int waited_ms = 0; !(condition); waited_ms += 20) {                                       \
        if (waited_ms > 90000) fail_msg("timed out: " #condition "; status: %s", status_of(t));    \
        cluster_run(&(t)->c, 20);                                                                  \
    }

struct fixture {
    struct cluster c;
    struct client *client; /* of node 0, which never fails */
    struct buf reply;
    int64_t requested_ms;
};

static void prepare(struct fixture *t, uint32_t nodes, uint32_t groups, uint32_t replicas)
{
    *t = (struct fixture){0};
    cluster_prepare(&t->c, nodes, groups, replicas);
    for (uint32_t i = 0; i < nodes; i++) {
        t->c.member[i].config.wal_segment_bytes = 128u << 10;
        t->c.member[i].config.wal_quota_bytes = 512u << 10;
        engine_mem_keep_garbage(t->c.member[i].disk);
    }
}

static void start(struct fixture *t)
{
    for (uint32_t i = 0; i < t->c.nodes; i++) cluster_start(&t->c, i);
    cluster_settle(&t->c);
    cluster_run(&t->c, 1000);
    t->client = client_open(&t->c, 0);
}

static void fixture_init(struct fixture *t, uint32_t nodes, uint32_t groups)
{
    prepare(t, nodes, groups, nodes);
    start(t);
}

static void fixture_deinit(struct fixture *t)
{
    buf_deinit(&t->reply);
    cluster_deinit(&t->c);
}

/* Returns the reply, which must be no error, as a string. */
static const char *must(struct fixture *t, const char *line)
{
    client_sendf(t->client, "%s", line);
    (void)client_reply(t->client, &t->reply);
    buf_u8(&t->reply, 0);
    if (t->reply.data[0] == '-') fail_msg("%s: %s", line, (const char *)t->reply.data);
    return (const char *)t->reply.data;
}

static const char *status_of(struct fixture *t)
{
    return strstr(must(t, "SYNOD STATUS"), "\"erasure\"");
}

static const struct ring_erasure *record(struct fixture *t)
{
    return &t->c.member[0].node->ring.erasure;
}

static void search_row(void *ctx, struct bytes row)
{
    *(bool *)ctx |= memmem(row.data, row.size, SECRET, strlen(SECRET)) != NULL;
}

static void search_file(void *ctx, const char *name, struct bytes contents)
{
    (void)name;
    search_row(ctx, contents);
}

static bool node_has_secret(struct fixture *t, uint32_t node)
{
    bool found = false;
    world_each_file(t->c.w, node, search_file, &found);
    engine_mem_each_stored(t->c.member[node].disk, search_row, &found);
    return found;
}

static void flush(struct fixture *t)
{
    cluster_run(&t->c, 100);
    for (uint32_t i = 0; i < t->c.nodes; i++)
        if (t->c.member[i].node) internal_flush_memtables(t->c.member[i].node);
    cluster_run(&t->c, 300);
}

/* Leaves the secret in the WAL and in the engine's garbage. */
static void plant_and_delete(struct fixture *t)
{
    must(t, "SET " SECRET " " SECRET);
    flush(t);
    must(t, "DEL " SECRET);
}

static void request(struct fixture *t, const char *line)
{
    t->requested_ms = strtoll(must(t, line) + 1, NULL, 10);
}

static void expect_gone(struct fixture *t)
{
    AWAIT(t, record(t)->erased_ms >= t->requested_ms);
    for (uint32_t i = 0; i < t->c.nodes; i++)
        if (node_has_secret(t, i)) fail_msg("node %u has the secret", i + 1);
}

static void erase(struct fixture *t)
{
    assert_true(node_has_secret(t, 0));
    request(t, "SYNOD ERASE");
    expect_gone(t);
}

static void expect_held_back(struct fixture *t, const char *cause)
{
    AWAIT(t, record(t)->erased_ms >= t->requested_ms ||
                 (strstr(status_of(t), "\"waiting\"") && strstr(status_of(t), cause)));
    assert_true(record(t)->erased_ms < t->requested_ms);
}

static void advance_clocks(struct fixture *t, int64_t ms)
{
    for (uint32_t i = 0; i < t->c.nodes; i++) world_wall_jump(t->c.w, i, ms);
    cluster_run(&t->c, CLOCK_JUMP_CONFIRM_MS + 2000);
}

static void write_filler(struct fixture *t, int count)
{
    for (int i = 0; i < count; i++)
        must(t, "EVAL \"redis.call('set', KEYS[1], ('x'):rep(20000))\" 1 filler");
}

/* ---- rounds ---- */

TEST(a_deleted_key_leaves_all_files_and_the_slow_log)
{
    struct fixture t;
    fixture_init(&t, 3, 4);
    must(&t, "CONFIG SET slowlog-log-slower-than 0");
    must(&t, "SET kept 1");
    plant_and_delete(&t);
    assert_non_null(strstr(must(&t, "SLOWLOG GET 10"), SECRET));
    erase(&t);
    assert_null(strstr(must(&t, "SLOWLOG GET 100"), SECRET));
    assert_null(strstr(must(&t, "SYNOD GATHER SLOW"), SECRET));
    client_check(t.client, "GET kept", "$1\r\n1\r\n");
    fixture_deinit(&t);
}

TEST(recycled_files_of_the_wal_are_replaced_while_clients_write)
{
    struct fixture t;
    fixture_init(&t, 1, 1);
    for (int i = 0; i < 40; i++)
        must(&t, "EVAL \"redis.call('set', KEYS[1], ARGV[1]:rep(1500))\" 1 k " SECRET);
    must(&t, "DEL k");
    request(&t, "SYNOD ERASE");
    AWAIT(&t, record(&t)->phase == ERASURE_LOGS);
    write_filler(&t, 7);
    expect_gone(&t);
    fixture_deinit(&t);
}

TEST(an_idle_cluster_erases_by_itself_before_the_bound, CI)
{
    struct fixture t;
    fixture_init(&t, 3, 2);
    plant_and_delete(&t);
    t.requested_ms = t.c.member[0].node->wall_ms + 1;
    advance_clocks(&t, 22 * 24 * HOUR_MS);
    cluster_run(&t.c, 61000);
    assert_int_equal(record(&t)->began_ms, 0);
    advance_clocks(&t, 24 * HOUR_MS);
    expect_gone(&t);
    assert_non_null(strstr(must(&t, "INFO erasure"), "erasure_overdue:0"));
    fixture_deinit(&t);
}

static uint64_t a_terabyte(struct engine *e)
{
    (void)e;
    return 1000000000000;
}

/* Returns once the first node has rewritten its files in a scheduled round. */
static void begin_round_at_a_terabyte(struct fixture *t)
{
    static struct engine_ops ops;
    fixture_init(t, 3, 1);
    ops = *t->c.member[0].engine->ops;
    ops.disk_bytes = a_terabyte;
    for (uint32_t i = 0; i < 3; i++) t->c.member[i].engine->ops = &ops;
    plant_and_delete(t);
    t->requested_ms = t->c.member[0].node->wall_ms + 1;
    advance_clocks(t, 23 * 24 * HOUR_MS);
    AWAIT(t, !node_has_secret(t, 0));
    cluster_run(&t->c, 5000);
    assert_true(node_has_secret(t, 1) && node_has_secret(t, 2));
}

TEST(large_nodes_rewrite_their_files_in_turn_and_within_the_bound, CI)
{
    struct fixture t;
    begin_round_at_a_terabyte(&t);
    advance_clocks(&t, 28 * HOUR_MS);
    assert_true(!node_has_secret(&t, 1) && node_has_secret(&t, 2));
    advance_clocks(&t, 28 * HOUR_MS);
    expect_gone(&t);
    assert_non_null(strstr(must(&t, "INFO erasure"), "erasure_overdue:0"));
    fixture_deinit(&t);
}

TEST(a_request_does_not_wait_for_the_turns, CI)
{
    struct fixture t;
    begin_round_at_a_terabyte(&t);
    request(&t, "SYNOD ERASE");
    expect_gone(&t);
    fixture_deinit(&t);
}

TEST(bgrewriteaof_erases_at_most_once_a_day)
{
    struct fixture t;
    fixture_init(&t, 1, 1);
    plant_and_delete(&t);
    assert_non_null(strstr(must(&t, "BGREWRITEAOF"), "rewriting started"));
    t.requested_ms = record(&t)->requested_ms;
    expect_gone(&t);
    advance_clocks(&t, 23 * HOUR_MS);
    assert_non_null(strstr(must(&t, "BGREWRITEAOF"), "Nothing started"));
    advance_clocks(&t, HOUR_MS);
    assert_non_null(strstr(must(&t, "BGREWRITEAOF"), "rewriting started"));
    fixture_deinit(&t);
}

TEST(bgrewriteaof_removes_nothing_that_a_client_can_read)
{
    struct fixture t;
    fixture_init(&t, 1, 2);
    plant_and_delete(&t);
    must(&t, "CONFIG SET slowlog-log-slower-than 0");
    must(&t, "FEED CREATE f MATCH k");
    must(&t, "SET k readable");
    must(&t, "CONFIG SET slowlog-log-slower-than -1");
    must(&t, "JOB SUBMIT j MAP GREP read");
    must(&t, "IDEMPOTENT t GETDEL k");
    cluster_run(&t.c, 70000);
    must(&t, "XGROUP CREATE __feed__:f g $");
    must(&t, "BGREWRITEAOF");
    cluster_run(&t.c, 20000);
    assert_false(node_has_secret(&t, 0));
    assert_non_null(strstr(must(&t, "XRANGE __feed__:f - +"), "readable"));
    assert_non_null(strstr(must(&t, "IDEMPOTENT t GETDEL k"), "readable"));
    assert_non_null(strstr(must(&t, "SLOWLOG GET"), "readable"));
    must(&t, "JOB RESULT j");
    assert_non_null(strstr(status_of(&t), "\"idle\""));

    t.requested_ms = record(&t)->requested_ms;
    must(&t, "CONFIG SET deleted-data-max-age-seconds 30");
    expect_gone(&t);
    assert_null(strstr(must(&t, "SLOWLOG GET"), "readable"));
    fixture_deinit(&t);
}

TEST(bgrewriteaof_does_not_extend_the_request_of_an_operator)
{
    struct fixture t;
    fixture_init(&t, 3, 1);
    cluster_kill(&t.c, 2);
    cluster_run(&t.c, 3000);
    request(&t, "SYNOD ERASE FEEDS");
    advance_clocks(&t, 25 * HOUR_MS);
    assert_non_null(strstr(must(&t, "BGREWRITEAOF"), "has not finished"));
    fixture_deinit(&t);
}

TEST(bgrewriteaof_in_a_transaction_covers_its_deletions)
{
    struct fixture t;
    fixture_init(&t, 3, 2);
    must(&t, "SET " SECRET " 1");
    must(&t, "MULTI");
    must(&t, "DEL " SECRET);
    must(&t, "BGREWRITEAOF");
    assert_non_null(strstr(must(&t, "EXEC"), "*2\r\n:1\r\n+Background"));
    AWAIT(&t, (t.requested_ms = record(&t)->requested_ms) != 0);
    expect_gone(&t);
    fixture_deinit(&t);
}

TEST(a_time_from_a_clock_that_was_ahead_is_withdrawn)
{
    struct fixture t;
    fixture_init(&t, 1, 1);
    advance_clocks(&t, 24 * HOUR_MS);
    request(&t, "SYNOD ERASE");
    expect_gone(&t);
    advance_clocks(&t, -24 * HOUR_MS);
    plant_and_delete(&t);
    assert_int_equal(record(&t)->erased_ms, 0);
    erase(&t);
    fixture_deinit(&t);
}

static void reboot_with_clock(struct fixture *t, int64_t jump_ms)
{
    cluster_kill(&t->c, 0);
    world_wall_jump(t->c.w, 0, jump_ms);
    start(t);
}

/* Once the clock has caught up, the recent events count as up to an hour older. */
TEST(a_later_event_of_unknown_age_does_not_block_an_erasure_once_it_is_read)
{
    struct fixture t;
    fixture_init(&t, 1, 1);
    advance_clocks(&t, HOUR_MS);
    must(&t, "FEED CREATE f MATCH *");
    must(&t, "XGROUP CREATE __feed__:f g 0");
    advance_clocks(&t, -HOUR_MS);
    plant_and_delete(&t);
    advance_clocks(&t, HOUR_MS);
    request(&t, "SYNOD ERASE");
    expect_held_back(&t, "the feed f retains");
    cluster_run(&t.c, 30000);
    must(&t, "SET later 1");
    for (int i = 0; i < 300 && record(&t)->erased_ms < t.requested_ms; i++) {
        must(&t, "XREADGROUP GROUP g me NOACK STREAMS __feed__:f >");
        cluster_run(&t.c, 1000);
    }
    expect_gone(&t);
    fixture_deinit(&t);
}

TEST(a_boot_in_1970_keeps_the_time_and_starts_no_round)
{
    struct fixture t;
    fixture_init(&t, 1, 1);
    plant_and_delete(&t);
    erase(&t);
    struct ring_erasure before = *record(&t);
    reboot_with_clock(&t, 30000 - WORLD_EPOCH_MS);
    reboot_with_clock(&t, WORLD_EPOCH_MS - 30000);
    assert_int_equal(record(&t)->erased_ms, before.erased_ms);
    assert_int_equal(record(&t)->serial, before.serial);
    fixture_deinit(&t);
}

/* ---- nodes ---- */

TEST(a_node_that_is_down_holds_the_time_back_and_the_bound_is_missed)
{
    struct fixture t;
    fixture_init(&t, 3, 2);
    plant_and_delete(&t);
    cluster_kill(&t.c, 2);
    cluster_run(&t.c, 3000);
    request(&t, "SYNOD ERASE");
    expect_held_back(&t, "node 3 is down");
    must(&t, "CONFIG SET deleted-data-max-age-seconds 5");
    assert_non_null(strstr(must(&t, "INFO erasure"), "erasure_overdue:1"));
    cluster_start(&t.c, 2);
    expect_gone(&t);
    fixture_deinit(&t);
}

TEST(the_others_erase_without_a_dead_node_and_its_removal_advances_the_time)
{
    struct fixture t;
    prepare(&t, 4, 2, 3);
    start(&t);
    must(&t, "SYNOD SET dead-node-timeout-ms 2000");
    plant_and_delete(&t);
    cluster_kill(&t.c, 3);
    AWAIT(&t, node_row(t.c.member[0].node, 4)->state == RING_NODE_DEAD);
    request(&t, "SYNOD ERASE");
    expect_held_back(&t, "node 4 is down");
    for (uint32_t i = 0; i < 3; i++) assert_false(node_has_secret(&t, i));
    must(&t, "SYNOD NODE REMOVE 4");
    AWAIT(&t, record(&t)->erased_ms >= t.requested_ms);
    assert_non_null(strstr(status_of(&t), "\"removed_nodes\":[{\"id\":4"));
    fixture_deinit(&t);
}

/* The follower receives the secret from the others' logs only after the round has begun. */
TEST(a_replica_that_is_behind_catches_up_before_it_cleans_its_log)
{
    struct fixture t;
    fixture_init(&t, 3, 2);
    must(&t, "SYNOD SET moves-max 0");
    must(&t, "SYNOD GROUP TRANSFER 0 1");
    must(&t, "SYNOD GROUP TRANSFER 1 2");
    cluster_run(&t.c, 2000);
    world_link(t.c.w, 1, 2)->blocked = world_link(t.c.w, 2, 1)->blocked = true;
    must(&t, "MSET {a}" SECRET " 1");
    must(&t, "DEL {a}" SECRET);
    request(&t, "SYNOD ERASE");
    AWAIT(&t, record(&t)->phase == ERASURE_LOGS);
    cluster_run(&t.c, 1000);
    world_link(t.c.w, 1, 2)->blocked = world_link(t.c.w, 2, 1)->blocked = false;
    expect_gone(&t);
    fixture_deinit(&t);
}

static int delete_set_aside(void *ctx, int64_t age_min_s)
{
    (void)ctx;
    return age_min_s > 0;
}

/* A hole is bounded by keys of the damaged file, and may hide deleted rows. */
TEST(a_hole_that_appears_after_the_logs_are_clean_holds_the_time_back)
{
    struct fixture t;
    fixture_init(&t, 3, 1);
    plant_and_delete(&t);
    request(&t, "SYNOD ERASE");
    struct node *n = t.c.member[2].node;
    while (n->ring.erasure.phase != ERASURE_FILES) world_step(t.c.w);
    struct range_set hole = {0};
    range_set_add(&hole, (struct engine_range){BYTES("\x01\x01" SECRET), BYTES("\x01\x02")});
    layers_add_holes(n->group[0]->shard->layers, &hole);
    range_set_deinit(&hole);
    cluster_run(&t.c, 3000);
    assert_true(record(&t)->erased_ms < t.requested_ms);
    world_enter(t.c.w, 2);
    repair_restart(n->group[0]);
    world_leave(t.c.w, 2);
    expect_gone(&t);
    fixture_deinit(&t);
}

TEST(data_that_a_node_has_set_aside_withdraws_the_time_until_an_operator_erases_it)
{
    struct fixture t;
    fixture_init(&t, 3, 1);
    request(&t, "SYNOD ERASE");
    expect_gone(&t);
    cluster_run(&t.c, 2000); /* A node that restarts within the round would delete the data. */
    cluster_kill(&t.c, 2);
    t.c.member[2].config.has_set_aside = true;
    t.c.member[2].config.callbacks.delete_set_aside = delete_set_aside;
    cluster_start(&t.c, 2);
    AWAIT(&t, !record(&t)->erased_ms);
    must(&t, "BGREWRITEAOF");
    cluster_run(&t.c, 100);
    t.requested_ms = record(&t)->requested_ms;
    expect_held_back(&t, "node 3 has set data aside");
    request(&t, "SYNOD ERASE");
    expect_gone(&t);
    fixture_deinit(&t);
}

/* ---- live rows ---- */

TEST(a_token_loses_its_reply_after_a_minute_and_stays)
{
    struct fixture t;
    fixture_init(&t, 3, 4);
    must(&t, "SET k " SECRET);
    must(&t, "IDEMPOTENT t1 GETDEL k");
    must(&t, "IDEMPOTENT t2 SET k new");
    request(&t, "SYNOD ERASE");
    cluster_run(&t.c, 55000);
    assert_non_null(strstr(status_of(&t), "IDEMPOTENT"));
    assert_non_null(strstr(must(&t, "IDEMPOTENT t1 GETDEL k"), SECRET));
    expect_gone(&t);
    client_check(t.client, "IDEMPOTENT t1 GETDEL k", "-" IDEMPOTENCY_APPLIED "\r\n");
    client_check(t.client, "IDEMPOTENT t2 SET k new", OK);
    client_check(t.client, "GET k", "$3\r\nnew\r\n");
    fixture_deinit(&t);
}

TEST(a_token_with_a_short_lifetime_holds_the_time_back_until_it_expires)
{
    struct fixture t;
    fixture_init(&t, 1, 2);
    must(&t, "SET k " SECRET);
    must(&t, "IDEMPOTENT t1 PX 3600000 GETDEL k");
    request(&t, "SYNOD ERASE");
    advance_clocks(&t, HOUR_MS / 2);
    expect_held_back(&t, "IDEMPOTENT");
    advance_clocks(&t, HOUR_MS / 2);
    expect_gone(&t);
    fixture_deinit(&t);
}

TEST(a_later_token_that_has_read_a_feed_holds_the_time_back)
{
    struct fixture t;
    fixture_init(&t, 1, 2);
    must(&t, "FEED CREATE f MATCH k*");
    must(&t, "XGROUP CREATE __feed__:f g 0");
    must(&t, "SET k " SECRET);
    must(&t, "DEL k");
    request(&t, "SYNOD ERASE");
    cluster_run(&t.c, 10000);
    const char *read = "IDEMPOTENT t XREADGROUP GROUP g me NOACK STREAMS __feed__:f >";
    assert_non_null(strstr(must(&t, read), SECRET));
    expect_gone(&t);
    fixture_deinit(&t);
}

TEST(an_erasure_ends_while_new_tokens_keep_arriving)
{
    struct fixture t;
    char line[64];
    fixture_init(&t, 1, 2);
    plant_and_delete(&t);
    must(&t, "IDEMPOTENT first PX 30000 INCR n");
    request(&t, "SYNOD ERASE");
    for (int i = 0; record(&t)->erased_ms < t.requested_ms; i++) {
        assert_true(i < 100);
        snprintf(line, sizeof line, "IDEMPOTENT t%d PX 30000 INCR n", i);
        must(&t, line);
        cluster_run(&t.c, 500);
    }
    expect_gone(&t);
    fixture_deinit(&t);
}

TEST(a_snapshot_holds_the_time_back_until_it_is_dropped)
{
    struct fixture t;
    char line[100];
    fixture_init(&t, 3, 2);
    must(&t, "SET k " SECRET);
    snprintf(line, sizeof line, "SNAPSHOT DROP %.16s", must(&t, "SNAPSHOT CREATE TTL 3600") + 5);
    must(&t, "DEL k");
    request(&t, "SYNOD ERASE");
    expect_held_back(&t, "a snapshot is open");
    must(&t, line);
    expect_gone(&t);
    fixture_deinit(&t);
}

TEST(the_result_of_a_job_goes_a_minute_after_its_end)
{
    struct fixture t;
    fixture_init(&t, 1, 1);
    must(&t, "SET k " SECRET);
    must(&t, "JOB SUBMIT j MAP GREP kx");
    must(&t, "JOB WAIT j");
    must(&t, "DEL k");
    request(&t, "SYNOD ERASE");
    cluster_run(&t.c, 50000);
    must(&t, "JOB RESULT j");
    expect_gone(&t);
    fixture_deinit(&t);
}

TEST(the_minute_of_a_job_that_an_outage_has_delayed_begins_at_its_end)
{
    struct fixture t;
    fixture_init(&t, 1, 1);
    must(&t, "SET k " SECRET);
    must(&t, "JOB SUBMIT j MAP GREP kx");
    cluster_kill(&t.c, 0);
    cluster_run(&t.c, 120000);
    cluster_start(&t.c, 0);
    cluster_run(&t.c, 3000);
    t.client = client_open(&t.c, 0);
    request(&t, "SYNOD ERASE");
    cluster_run(&t.c, 30000);
    must(&t, "JOB WAIT j");
    fixture_deinit(&t);
}

TEST(later_jobs_on_an_unknown_snapshot_do_not_hold_the_time_back)
{
    struct fixture t;
    char line[100];
    fixture_init(&t, 1, 1);
    plant_and_delete(&t);
    int64_t deleted_ms = t.c.member[0].node->wall_ms;
    cluster_run(&t.c, 4000);
    for (int i = 0; i < 12 && record(&t)->erased_ms <= deleted_ms; i++) {
        snprintf(line, sizeof line, "JOB SUBMIT j%d MAP COUNT SNAPSHOT 0123456789abcdef", i);
        must(&t, line);
        if (i == 0) request(&t, "SYNOD ERASE");
        cluster_run(&t.c, 10000);
    }
    assert_true(record(&t)->erased_ms > deleted_ms);
    assert_false(node_has_secret(&t, 0));
    fixture_deinit(&t);
}

TEST(a_job_is_as_old_as_the_snapshot_that_it_was_given)
{
    struct fixture t;
    char id[17], line[100];
    fixture_init(&t, 1, 1);
    must(&t, "SET k " SECRET);
    snprintf(id, sizeof id, "%.16s", must(&t, "SNAPSHOT CREATE TTL 3600") + 5);
    must(&t, "DEL k");
    cluster_run(&t.c, 1000);
    request(&t, "SYNOD ERASE");
    cluster_run(&t.c, 5000);
    snprintf(line, sizeof line, "JOB SUBMIT j MAP GREP kx SNAPSHOT %s", id);
    must(&t, line);
    must(&t, "JOB WAIT j");
    snprintf(line, sizeof line, "SNAPSHOT DROP %s", id);
    must(&t, line);
    cluster_run(&t.c, 50000);
    must(&t, "JOB RESULT j");
    assert_true(record(&t)->erased_ms < t.requested_ms);
    expect_gone(&t);
    fixture_deinit(&t);
}

TEST(a_feed_keeps_the_events_that_a_group_has_not_acknowledged)
{
    struct fixture t;
    char id[40], line[100];
    fixture_init(&t, 3, 2);
    must(&t, "FEED CREATE f MATCH *");
    must(&t, "XGROUP CREATE __feed__:f g 0");
    plant_and_delete(&t);
    cluster_run(&t.c, 2000);
    assert_non_null(strstr(must(&t, "XREADGROUP GROUP g c STREAMS __feed__:f >"), SECRET));
    request(&t, "SYNOD ERASE");
    expect_held_back(&t, "the feed f retains");
    while (sscanf(must(&t, "XPENDING __feed__:f g - + 1"), "*1 *4 $%*d %39s", id) == 1) {
        snprintf(line, sizeof line, "XACK __feed__:f g %s", id);
        must(&t, line);
    }
    expect_gone(&t);
    must(&t, "XREADGROUP GROUP g c STREAMS __feed__:f >");
    fixture_deinit(&t);
}

TEST(a_feed_keeps_the_events_that_a_registered_reader_lacks)
{
    struct fixture t;
    char id[40], line[100];
    fixture_init(&t, 3, 2);
    must(&t, "FEED CREATE f MATCH *");
    must(&t, "FEED ACK f site 0");
    plant_and_delete(&t);
    cluster_run(&t.c, 2000);
    must(&t, "XGROUP CREATE __feed__:f g $");
    request(&t, "SYNOD ERASE");
    expect_held_back(&t, "the feed f retains");
    assert_non_null(strstr(must(&t, "XREAD STREAMS __feed__:f 0"), SECRET));
    must(&t, "XGROUP DESTROY __feed__:f g");
    assert_int_equal(sscanf(must(&t, "XREVRANGE __feed__:f + - COUNT 1"), "*1 *2 $%*d %39s", id),
                     1);
    snprintf(line, sizeof line, "FEED ACK f site %s", id);
    must(&t, line);
    expect_gone(&t);
    fixture_deinit(&t);
}

TEST(a_feed_without_groups_loses_its_events_only_on_request)
{
    struct fixture t;
    fixture_init(&t, 1, 2);
    must(&t, "FEED CREATE f MATCH *");
    for (int i = 0; i < 10; i++)
        must(&t, "EVAL \"for i = 1, 200 do redis.call('incr', '{n}' .. i) end\" 1 n");
    plant_and_delete(&t);
    request(&t, "SYNOD ERASE");
    expect_held_back(&t, "the feed f retains");
    assert_non_null(strstr(must(&t, "XREVRANGE __feed__:f + - COUNT 100"), SECRET));
    request(&t, "SYNOD ERASE FEEDS");
    expect_gone(&t);
    fixture_deinit(&t);
}

TEST(a_feed_delays_an_erasure_only_briefly_after_the_clock_was_ahead)
{
    struct fixture t;
    fixture_init(&t, 1, 2);
    must(&t, "FEED CREATE f MATCH *");
    reboot_with_clock(&t, 24 * HOUR_MS);
    must(&t, "SET k 1");
    reboot_with_clock(&t, -24 * HOUR_MS);
    cluster_run(&t.c, 60000);
    plant_and_delete(&t);
    request(&t, "SYNOD ERASE");
    expect_held_back(&t, "the feed f retains");
    cluster_run(&t.c, 5000);
    assert_true(record(&t)->erased_ms < t.requested_ms);
    request(&t, "SYNOD ERASE FEEDS");
    for (int i = 0; i < 40; i++) must(&t, "INCR k"), cluster_run(&t.c, 500);
    assert_true(record(&t)->erased_ms >= t.requested_ms);
    expect_gone(&t);
    fixture_deinit(&t);
}

TEST(downtime_after_a_boot_in_the_future_makes_no_hold_seem_younger)
{
    static const char *const holds[] = {"IDEMPOTENT t GETDEL k", "FEED CREATE f MATCH k SNAPSHOT",
                                        "JOB SUBMIT j MAP GREP kx"};
    for (size_t i = 0; i < 2 * sizeof holds / sizeof *holds; i++) {
        struct fixture t;
        fixture_init(&t, 1, 1);
        reboot_with_clock(&t, 24 * HOUR_MS);
        must(&t, "SET k " SECRET);
        reboot_with_clock(&t, -24 * HOUR_MS);
        must(&t, holds[i / 2]);
        cluster_run(&t.c, 2000);
        must(&t, "DEL k");
        int64_t deleted_ms = t.c.member[0].node->wall_ms;
        reboot_with_clock(&t, i % 2 ? 25 * HOUR_MS : HOUR_MS); /* the clock catches up, or not */
        must(&t, "BGREWRITEAOF");
        cluster_run(&t.c, 20000);
        assert_true(record(&t)->began_ms > deleted_ms);
        assert_true(record(&t)->erased_ms <= deleted_ms || !node_has_secret(&t, 0));
        request(&t, "SYNOD ERASE FEEDS");
        expect_gone(&t);
        fixture_deinit(&t);
    }
}

TEST(a_step_of_the_clock_while_the_times_are_ahead_does_not_block_a_request)
{
    struct fixture t;
    char drop[40];
    fixture_init(&t, 1, 1);
    must(&t, "FEED CREATE f MATCH *");
    reboot_with_clock(&t, 24 * HOUR_MS);
    must(&t, "SET k 1");
    reboot_with_clock(&t, -24 * HOUR_MS);
    snprintf(drop, sizeof drop, "SNAPSHOT DROP %.16s", must(&t, "SNAPSHOT CREATE TTL 3600") + 5);
    plant_and_delete(&t);
    request(&t, "SYNOD ERASE FEEDS");
    for (int i = 0; i < 40; i++) must(&t, "INCR k"), cluster_run(&t.c, 1000);
    assert_true(record(&t)->erased_ms < t.requested_ms);
    advance_clocks(&t, HOUR_MS);
    must(&t, drop);
    cluster_run(&t.c, 60000);
    assert_true(record(&t)->erased_ms >= t.requested_ms);
    expect_gone(&t);
    fixture_deinit(&t);
}

TEST(an_index_that_is_behind_holds_the_time_back, CI)
{
    if (!HAS_SEARCH) skip();
    struct fixture t;
    prepare(&t, 3, 1, 3);
    for (uint32_t i = 0; i < 3; i++) {
        t.c.member[i].config.inline_write_ns = 100 * 1000;
        t.c.member[i].config.wal_segment_bytes = 1u << 20;
        t.c.member[i].config.wal_quota_bytes = 4u << 20;
    }
    start(&t);
    must(&t, "FT.CREATE words SCHEMA text TEXT NOSTEM");
    for (int i = 0; i < 30; i++)
        must(&t, "EVAL \"for i = 1, 100 do redis.call('hset', redis.call('incr', 'n'), 'text', "
                 "ARGV[1] .. ' w' .. i) end\" 0 " SECRET);
    cluster_run(&t.c, 20000);
    must(&t, "EVAL \"for i = 1, 3000 do redis.call('del', i) end\" 0");
    erase(&t);
    fixture_deinit(&t);
}

static void note_answer(void *ctx, struct parsed_reply got)
{
    *(bool *)ctx = got.type == REPLY_TYPE_STRING;
}

TEST(a_delayed_request_of_a_survey_does_not_log_an_erased_name_again)
{
    struct fixture t;
    SCOPED_BUF query = {0}, row = {0}, rows = {0};
    bool is_answered = false;
    fixture_init(&t, 1, 1);
    must(&t, "HSETEX " SECRET " PXAT 1800000000000 FIELDS 1 f v");
    must(&t, "DEL " SECRET);
    erase(&t);

    erase_query_encode(&(struct erase_query){0}, &query);
    keys_field_expiry(&row, slot_of(bytes_str(SECRET)), 0, 1800000000000, bytes_str(SECRET));
    buf_blob(&rows, buf_bytes(&row));
    struct bytes args[] = {buf_bytes(&query), buf_bytes(&rows)};
    world_enter(t.c.w, 0);
    internal_send(t.c.member[0].node, "synod|erase-rows", &(struct cmd_args){args, 2}, note_answer,
                  &is_answered);
    world_leave(t.c.w, 0);
    AWAIT(&t, is_answered);
    assert_false(node_has_secret(&t, 0));
    fixture_deinit(&t);
}

TEST(the_name_of_a_deleted_hash_with_expiring_fields_goes)
{
    struct fixture t;
    fixture_init(&t, 1, 2);
    for (int db = 0; db < 2; db++) {
        must(&t, db ? "SELECT 1" : "SELECT 0");
        must(&t, "HSETEX " SECRET " EX 100000 FIELDS 1 f v");
        must(&t, "HSETEX kept EX 100 FIELDS 1 f v");
        must(&t, "DEL " SECRET);
    }
    erase(&t);
    cluster_run(&t.c, 101000);
    client_check(t.client, "DBSIZE", ":0\r\n");
    fixture_deinit(&t);
}

/* Members with the same score differ only in their last bytes, so the tree's separators spell them
 * almost in full. */
TEST(no_part_of_a_removed_member_stays_in_a_sorted_set)
{
    struct fixture t;
    prepare(&t, 1, 1, 1);
    t.c.member[0].config.wal_segment_bytes = 1u << 20;
    start(&t);
    must(&t, "EVAL \"for i = 1, 900 do redis.call('zadd', 'z', 0, ARGV[i % 3 + 1] .. i) end\" 1 z "
             "aaaaaaaaaaaa " SECRET " zzzzzzzzzzzz");
    must(&t, "ZREMRANGEBYLEX z [" SECRET "1 (" SECRET "5");
    must(&t, "EVAL \"for i = 1, 900 do redis.call('zrem', 'z', ARGV[1] .. i) end\" 1 z " SECRET);
    erase(&t);
    client_check(t.client, "ZCARD z", ":600\r\n");
    fixture_deinit(&t);
}

/* Nothing expires in follow mode. */
TEST(an_expired_key_that_is_not_deleted_yet_holds_the_time_back)
{
    struct fixture t;
    fixture_init(&t, 1, 1);
    must(&t, "SET k " SECRET " PX 2000");
    must(&t, "SYNOD FOLLOW START");
    cluster_run(&t.c, 3000);
    request(&t, "SYNOD ERASE");
    expect_held_back(&t, "expired keys");
    must(&t, "SYNOD FOLLOW STOP");
    expect_gone(&t);
    fixture_deinit(&t);
}

TEST(an_erasure_removes_receipts_from_every_log)
{
    struct fixture t;
    fixture_init(&t, 3, 1);
    must(&t, "SET key " SECRET);
    request(&t, "SYNOD ERASE");
    AWAIT(&t, record(&t)->erased_ms >= t.requested_ms);
    client_check(client_open(&t.c, cluster_other(&t.c, 0)), "GETDEL key", "$12\r\n" SECRET "\r\n");
    bool is_logged = false;
    world_each_file(t.c.w, cluster_leader(&t.c, 0), search_file, &is_logged);
    assert_true(is_logged);
    request(&t, "SYNOD ERASE");
    expect_gone(&t);
    fixture_deinit(&t);
}

/* Two writes wait throughout the erasure, as under back-pressure. The older one keeps the leader
 * from freeing the read of the secret, which precedes the other. */
TEST(a_receipt_does_not_bring_an_erased_value_back_into_the_log)
{
    struct fixture t;
    fixture_init(&t, 3, 1);
    uint32_t origin = cluster_other(&t.c, 0);
    struct client *older = client_open(&t.c, origin), *k = client_open(&t.c, origin);
    must(&t, "SET key " SECRET);
    client_check(t.client, "BEGIN\r\nDEL a b", OK ":0\r\n");
    client_sendf(older, "INCR a");
    cluster_run(&t.c, 20);
    client_sendf(k, "GETEX key\r\nINCR b");
    client_expect(k, "$12\r\n" SECRET "\r\n");
    internal_delay_forwarded(t.c.member[cluster_leader(&t.c, 0)].node, 7000);
    must(&t, "ROLLBACK");
    must(&t, "DEL key");
    request(&t, "SYNOD ERASE");
    expect_gone(&t);
    assert_int_equal(k->got.size, 0);
    client_expect(k, ":1\r\n");
    expect_gone(&t);
    fixture_deinit(&t);
}
