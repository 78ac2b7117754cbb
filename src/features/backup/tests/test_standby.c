/* The applier of a standby, on two simulated clusters with one bucket. */
#include "standby_fixture.h"
#include "node/cluster/unsafe_recovery.h"

#include "features/backup/archive/data_object.h"
#include "features/backup/archive/dispute.h"
#include "features/backup/archive/index.h"
#include "crypto/keyring.h"
#include "node/internal_requests.h"
#include "node/cluster/restored.h"
#include "features/backup/standby/applier.h"
#include "redis/command/follow.h"
#include "shard/effects.h"
#include "shard/entry.h"

#include <inttypes.h>

#define READONLY "-READONLY "
#define LOADING  "-LOADING "

struct pair {
    struct object_bucket *bucket;
    struct site a, b;
};

/* ---- set-up ---- */

static void start_primary(struct pair *t, uint32_t nodes, uint32_t groups)
{
    site_prepare(&t->a, t->bucket = object_bucket_new(1), NULL, nodes, groups);
    site_boot(&t->a);
    site_await_backup(&t->a);
}

static void prepare_standby(struct site *s, struct pair *t, struct site *primary, uint32_t nodes,
                            uint32_t groups, size_t step_bytes)
{
    struct archive archive = site_archive(primary);
    site_prepare(s, t->bucket, primary, nodes, groups);
    s->c.standby_source = "memory";
    for (uint32_t i = 0; i < nodes; i++) s->c.member[i].config.standby.step_bytes = step_bytes;
    (void)cluster_restore(&s->c, &archive, (struct restored_point){0});
}

static void start_standby(struct pair *t, uint32_t nodes, uint32_t groups, size_t step_bytes)
{
    prepare_standby(&t->b, t, &t->a, nodes, groups, step_bytes);
    site_boot(&t->b);
}

static void stop(struct pair *t)
{
    site_deinit(&t->b), site_deinit(&t->a);
    object_bucket_free(t->bucket);
}

static const struct applier_status *status(struct site *s)
{
    static const struct applier_status none = {.state.phase = UINT8_MAX};
    uint32_t leader = cluster_leader(&s->c, 0);
    const struct applier_status *found =
        leader == UINT32_MAX ? NULL : applier_status(s->c.member[leader].node);
    return found ? found : &none;
}

static void set_reachable(struct object_store *store, bool reachable)
{
    object_memory_set_faults(store, (struct object_faults){.unreachable = !reachable});
}

/* ---- requests ---- */

struct answer {
    bool done;
    char error[300];
};

static void on_answer(void *ctx, struct parsed_reply reply)
{
    struct answer *a = ctx;
    a->done = true;
    if (reply.failure)
        snprintf(a->error, sizeof a->error, "%.*s", (int)reply.bytes.size, reply.bytes.data);
}

/* Sends SYNOD STANDBY-REQUEST with the words of the text. `error` is part of the expected error, or
 * NULL. */
__attribute__((format(printf, 3, 4))) static void request(struct site *s, const char *error,
                                                          const char *format, ...)
{
    char text[200], *rest;
    struct bytes word[8] = {follow_lock(0)};
    struct cmd_args args = {word, 1};
    struct answer answer = {0};
    va_list list;
    va_start(list, format);
    vsnprintf(text, sizeof text, format, list);
    va_end(list);
    for (char *w = strtok_r(text, " ", &rest); w; w = strtok_r(NULL, " ", &rest))
        word[args.count++] = bytes_str(w);
    uint32_t leader = cluster_leader(&s->c, 0);
    world_enter(s->c.w, leader);
    internal_send(s->c.member[leader].node, "synod|standby-request", &args, on_answer, &answer);
    world_leave(s->c.w, leader);
    AWAIT(s, answer.done);
    if (error ? !strstr(answer.error, error) : answer.error[0])
        fail_msg("%s: %s", format, answer.error);
}

static void await_phase(struct site *s, enum standby_phase phase)
{
    AWAIT(s, status(s)->state.phase == phase);
}

static void expect_error(struct client *k, const char *line, const char *start)
{
    struct buf storage = {0};
    client_sendf(k, "%s", line);
    struct bytes reply = client_reply(k, &storage);
    if (reply.size < strlen(start) || memcmp(reply.data, start, strlen(start)) != 0)
        fail_msg("%s: %.*s", line, (int)reply.size, reply.data);
    buf_deinit(&storage);
}

/* ---- comparisons ---- */

/* The counts are those that the groups keep. */
static struct image image_of_site(struct site *s)
{
    struct buf rows = {0}, lo = {0}, hi = {0};
    struct image counted = {0};
    for (uint32_t slot = 0; slot < SLOT_COUNT;) {
        uint32_t id = group_at_slot(site_node(s), slot)->id;
        struct shard *shard = group_of(s->c.member[cluster_leader(&s->c, id)].node, id)->shard;
        keys_slot(&lo, shard->slot_lo), keys_slot(&hi, shard->slot_hi);
        assert_int_equal(layers_range_applied(shard->layers, buf_bytes(&lo), buf_bytes(&hi), true,
                                              image_collect, &rows),
                         ENGINE_ABSENT);
        for (uint8_t db = 0; db < KEYS_DATABASES; db++) {
            counted.keys[db] += key_counts_get(&shard->key_counts, db).keys;
            counted.bytes[db] += key_counts_get(&shard->key_counts, db).bytes;
        }
        slot = shard->slot_hi;
    }
    struct image m = image_of(&rows);
    counted.rows = m.rows, counted.sum = m.sum;
    expect_same_image(&m, &counted);
    buf_deinit(&lo), buf_deinit(&hi);
    return m;
}

static void expect_restore_of(struct site *standby, struct site *primary, int64_t ms)
{
    struct replay_result result;
    struct catalog *catalog = site_catalog(primary);
    struct image restored = image_of_restore(catalog, ms, &result), rows = image_of_site(standby);
    expect_same_image(&rows, &restored);
    catalog_free(catalog);
}

static void await_current(struct site *standby, struct site *primary)
{
    int64_t ms = site_await_point(primary);
    AWAIT(standby, status(standby)->state.point_ms >= ms && !status(standby)->state.loading);
    cluster_run(&standby->c, 30);
}

/* The workload's short expiry times pass first. */
static void expect_current(struct site *standby, struct site *primary)
{
    cluster_run(&primary->c, 300);
    await_current(standby, primary);
    expect_restore_of(standby, primary, status(standby)->state.point_ms);
    assert_string_equal(status(standby)->error, "");
}

/* Returns false if the reply is LOADING. */
static bool expect_total(struct client *k)
{
    struct buf storage = {0};
    struct parsed_reply item;
    int64_t total = 0, balance;
    client_sendf(k, "MGET a0 a1 a2 a3 a4 a5 a6 a7");
    struct bytes text = client_reply(k, &storage);
    struct parsed_reply reply = reply_parse(text);
    bool is_loading = text.size > strlen(LOADING) && !memcmp(text.data, LOADING, strlen(LOADING));
    if (!is_loading && reply.type != REPLY_TYPE_ARRAY) fail_msg("%.*s", (int)text.size, text.data);
    while (!is_loading && reply_parse_next(&reply, &item))
        if (item.type == REPLY_TYPE_STRING && bytes_to_i64(item.bytes, &balance)) total += balance;
    assert_int_equal(total, 0);
    buf_deinit(&storage);
    return !is_loading;
}

/* Returns the number of reads that got LOADING. */
static int run_with_readers(struct pair *t, int rounds)
{
    int loading = 0;
    for (int i = 0; i < rounds; i++) {
        workload_send(&t->a, WORKLOAD_ALL);
        for (int j = 0; j < 4; j++) loading += !expect_total(t->b.client);
        workload_await(&t->a);
    }
    return loading;
}

/* ---- following ---- */

TEST(readers_see_only_restore_points_while_both_clusters_split_merge_and_fail_over, CI)
{
    struct pair t;
    start_primary(&t, 3, 4);
    workload_run(&t.a, 3, WORKLOAD_ALL);
    start_standby(&t, 3, 3, 0);
    assert_int_equal(run_with_readers(&t, 15), 0);
    site_split(&t.a), site_split(&t.b);
    assert_int_equal(run_with_readers(&t, 15), 0);
    AWAIT(&t.b, group_of(site_node(&t.b), 0)->row.slot_hi < SLOT_COUNT / 4);
    AWAIT(&t.a, group_of(site_node(&t.a), 0)->row.slot_hi < SLOT_COUNT / 6);
    site_command(&t.a, "SYNOD GROUP MERGE 1"), site_command(&t.b, "SYNOD GROUP MERGE 1");
    assert_int_equal(run_with_readers(&t, 15), 0);
    AWAIT(&t.b, group_of(site_node(&t.b), 1)->row.slot_hi == SLOT_COUNT);
    uint32_t leader = cluster_leader(&t.b.c, 0);
    cluster_kill(&t.b.c, leader);
    t.b.client = client_open(&t.b.c, (leader + 1) % 3);
    assert_int_equal(run_with_readers(&t, 15), 0);
    expect_current(&t.b, &t.a);
    expect_error(t.b.client, "SET k v", READONLY "this cluster is a standby");
    expect_error(t.b.client, "MSET a0 1 a1 2 a2 3", READONLY "this cluster is a standby");
    expect_error(t.b.client, "SYNOD FOLLOW STOP", "-ERR this cluster is a standby");
    expect_error(t.b.client, "SYNOD FOLLOW ATTACH", "-ERR this cluster is a standby");
    stop(&t);
}

TEST(neither_readers_nor_a_backlog_starve_the_other, CI)
{
    struct pair t;
    struct client *reader[6];
    struct buf storage = {0};
    start_primary(&t, 1, 4);
    start_standby(&t, 3, 3, 1000);
    set_reachable(t.b.source, false);
    for (int i = 0; i < 50; i++) {
        site_command(&t.a, "EVAL \"for i=1,20 do redis.call('set','k'..i,'0123456789') end\" 0");
        cluster_run(&t.a.c, 2);
    }
    int64_t ms = site_await_point(&t.a);
    for (uint32_t i = 0; i < 6; i++) reader[i] = client_open(&t.b.c, i % 3);
    set_reachable(t.b.source, true);
    uint64_t steps = status(&t.b)->steps;
    AWAIT(&t.b, status(&t.b)->steps > steps);
    int64_t began_ms = site_now_ms(&t.b);
    int reads = 0;
    for (uint32_t i = 0; i < 6; i++) client_sendf(reader[i], "MGET a0 a1 a2 a3 a4 a5 a6 a7");
    while (status(&t.b)->state.point_ms < ms) {
        world_run(t.b.c.w, world_now(t.b.c.w) + MILLISECOND / 10, NULL);
        for (uint32_t i = 0; i < 6; i++) {
            if (!reader[i]->got.size) continue;
            assert_int_equal(client_reply(reader[i], &storage).data[0], '*');
            client_sendf(reader[i], "MGET a0 a1 a2 a3 a4 a5 a6 a7");
            reads++;
        }
    }
    steps = status(&t.b)->steps - steps;
    assert_true(steps >= 20 && reads >= (int)steps);
    assert_true(site_now_ms(&t.b) - began_ms < 30 * (int64_t)steps);
    buf_deinit(&storage);
    stop(&t);
}

TEST(jobs_see_only_restore_points, CI)
{
    struct pair t;
    struct buf storage = {0};
    start_primary(&t, 3, 4);
    site_command(&t.a, "MSET a0 0 a1 0 a2 0 a3 0 a4 0 a5 0 a6 0 a7 0");
    (void)site_await_point(&t.a);
    start_standby(&t, 3, 3, 1000);
    set_reachable(t.b.source, false);
    workload_run(&t.a, 150, 1);
    int64_t ms = site_await_point(&t.a);
    set_reachable(t.b.source, true);
    int jobs = 0;
    for (uint64_t steps = status(&t.b)->steps; status(&t.b)->state.point_ms < ms;) {
        client_sendf(t.b.client, "JOB RUN SUM MATCH a?");
        struct bytes reply = client_reply(t.b.client, &storage);
        if (!memmem(reply.data, reply.size, "sum\r\n$1\r\n0\r\n", 12))
            fail_msg("%.*s", (int)reply.size, reply.data);
        jobs += status(&t.b)->steps > steps;
    }
    assert_true(jobs >= 3);
    buf_deinit(&storage);
    stop(&t);
}

TEST(users_parameters_functions_and_tokens_are_copied_and_nothing_is_evicted)
{
    struct pair t;
    start_primary(&t, 1, 2);
    start_standby(&t, 1, 3, 0);
    site_command(&t.a, "ACL SETUSER reader on >secret ~* +@read");
    site_command(&t.a, "CONFIG SET notify-keyspace-events g");
    site_command(&t.a, "FUNCTION LOAD \"#!lua name=l\\nredis.register_function{function_name='f',"
                       "callback=function() return 7 end,flags={'no-writes'}}\"");
    client_check(t.a.client, "IDEMPOTENT token INCR n", ":1\r\n");
    site_command(&t.a, "SYNOD SET moves-max 7");
    expect_current(&t.b, &t.a);
    AWAIT(&t.b, site_node(&t.b)->ring.moves_max == 7);
    client_check(client_open(&t.b.c, 0), "AUTH reader secret", "+OK\r\n");
    client_check(t.b.client, "FCALL_RO f 0", ":7\r\n");
    site_command(&t.a, "FUNCTION DELETE l");
    expect_current(&t.b, &t.a);
    client_check(t.b.client, "FCALL_RO f 0", "-ERR Function not found\r\n");
    client_check(t.b.client, "CONFIG GET notify-keyspace-events",
                 "*2\r\n$22\r\nnotify-keyspace-events\r\n$1\r\ng\r\n");

    site_command(&t.a, "CONFIG SET maxmemory 100000 maxmemory-policy allkeys-lru");
    for (int i = 0; i < 10; i++) workload_run(&t.a, 1, WORKLOAD_PLAIN - 3);
    site_command(&t.a, FILL_STRING "large 90001"), site_command(&t.a, FILL_STRING "other 90001");
    expect_current(&t.b, &t.a);
    assert_int_equal(site_node(&t.b)->stats.expired, 0);

    request(&t.b, NULL, "END 0 0");
    await_phase(&t.b, STANDBY_NONE);
    client_check(t.b.client, "IDEMPOTENT token INCR n", ":1\r\n");
    stop(&t);
}

static void restart_with_password(struct site *s, const char *password)
{
    cluster_kill(&s->c, 0);
    s->c.member[0].config.password = password;
    site_boot(s);
    if (password) client_check(s->client, "AUTH p", "+OK\r\n");
    cluster_run(&s->c, 5000);
}

TEST(a_standby_needs_a_password_if_its_primary_has_requirepass_or_gets_it, CI)
{
    for (int is_later = 0; is_later < 2; is_later++) {
        struct pair t;
        start_primary(&t, 1, 1);
        site_command(&t.a, "SET k 1");
        if (!is_later) restart_with_password(&t.a, "p"), (void)site_await_point(&t.a);
        prepare_standby(&t.b, &t, &t.a, 1, 1, 0);
        if (!is_later) cluster_expect_refusal(&t.b.c, 0, "without --requirepass");
        t.b.c.member[0].config.password = is_later ? nullptr : "p";
        site_boot(&t.b);
        if (is_later) restart_with_password(&t.a, "p"), cluster_run(&t.b.c, 3000);
        expect_error(t.b.client, "GET k", "-NOAUTH");
        restart_with_password(&t.b, NULL);
        expect_error(t.b.client, "GET k", "-NOAUTH");
        expect_error(t.b.client, "AUTH p", "-WRONGPASS this node lacks the option requirepass");
        restart_with_password(&t.b, "p");
        client_check(t.b.client, "GET k", "$1\r\n1\r\n");
        request(&t.b, NULL, "END 0 0");
        await_phase(&t.b, STANDBY_NONE);
        restart_with_password(&t.b, NULL);
        expect_error(t.b.client, "GET k", "-NOAUTH");
        restart_with_password(&t.b, "p");
        site_command(&t.b, "CONFIG SET agreed-change requirepass");
        restart_with_password(&t.b, NULL);
        client_check(t.b.client, "GET k", "$1\r\n1\r\n");
        stop(&t);
    }
}

TEST(a_restored_node_needs_requirepass_if_only_that_protected_its_source, CI)
{
    for (int is_stored = 0; is_stored < 2; is_stored++) {
        struct pair t;
        start_primary(&t, 1, 1);
        site_command(&t.a, "SET k 1");
        restart_with_password(&t.a, "p");
        if (is_stored) site_command(&t.a, "CONFIG SET requirepass q");
        (void)site_await_point(&t.a);
        struct archive archive = site_archive(&t.a);
        site_prepare(&t.b, t.bucket, nullptr, 1, 1);
        (void)cluster_restore(&t.b.c, &archive, (struct restored_point){0});
        if (!is_stored) cluster_expect_refusal(&t.b.c, 0, "without --requirepass");
        t.b.c.member[0].config.password = is_stored ? nullptr : "q";
        site_boot(&t.b);
        expect_error(t.b.client, "GET k", "-NOAUTH");
        client_check(t.b.client, "AUTH q\r\nGET k", "+OK\r\n$1\r\n1\r\n");
        stop(&t);
    }
}

/* Each list is checked, because the nodes would soon record their options again. */
TEST(the_standby_keeps_its_own_nodes_records_of_the_retention)
{
    struct pair t;
    struct bytes value;
    start_primary(&t, 1, 1);
    start_standby(&t, 3, 1, 0);
    struct node *n = t.b.c.member[cluster_leader(&t.b.c, 0)].node;
    const struct buf *list = &n->cluster.settings->cluster;
    struct bytes record = BYTES(PARAMETER_RETENTION_PREFIX "3");
    AWAIT(&t.b, parameters_find(buf_bytes(list), record, &value));
    site_command(&t.a, "CONFIG SET timeout 77");
    for (int i = 0; !parameters_find(buf_bytes(list), BYTES("timeout"), &value); i++) {
        assert_true(i < 100000);
        world_run(t.b.c.w, world_now(t.b.c.w) + 20000, NULL);
    }
    assert_true(parameters_find(buf_bytes(list), record, &value));
    stop(&t);
}

TEST(a_standby_serves_and_hides_expired_keys_while_cut_off_and_after_a_restart)
{
    struct pair t;
    start_primary(&t, 1, 2);
    start_standby(&t, 1, 2, 0);
    site_command(&t.a, "MSET k 1 e 2"), site_command(&t.a, "PEXPIRE e 1000");
    await_current(&t.b, &t.a);
    set_reachable(t.b.source, false);
    site_command(&t.a, "PERSIST e");
    cluster_kill(&t.b.c, 0);
    site_boot(&t.b);
    AWAIT(&t.b, status(&t.b)->error[0]);
    assert_false(status(&t.b)->stuck);
    cluster_run(&t.b.c, 1000);
    client_check(t.b.client, "MGET k e", "*2\r\n$1\r\n1\r\n$-1\r\n");
    expect_error(t.b.client, "SET k 2", READONLY);
    set_reachable(t.b.source, true);
    expect_current(&t.b, &t.a);
    client_check(t.b.client, "GET e", "$1\r\n2\r\n");
    stop(&t);
}

TEST(expiry_follows_a_primary_whose_clock_was_ahead_and_the_lag_still_grows)
{
    struct pair t;
    start_primary(&t, 1, 2);
    start_standby(&t, 1, 2, 0);
    cluster_kill(&t.a.c, 0);
    world_wall_jump(t.a.c.w, 0, 3600000);
    site_boot(&t.a);
    site_command(&t.a, "SET k v PX 2000");
    await_current(&t.b, &t.a);
    set_reachable(t.b.source, false);
    client_check(t.b.client, "EXISTS k", ":1\r\n");
    assert_true(status(&t.b)->state.point_ms > site_now_ms(&t.b));
    assert_true(status(&t.b)->state.fresh_ms <= site_now_ms(&t.b));
    cluster_run(&t.b.c, 2500);
    client_check(t.b.client, "EXISTS k", ":0\r\n");
    stop(&t);
}

TEST(a_former_appliers_late_step_changes_nothing)
{
    struct pair t;
    struct answer answer = {0};
    struct buf state = {0};
    char stamp[32];
    start_primary(&t, 1, 2);
    start_standby(&t, 1, 2, 0);
    await_current(&t.b, &t.a);
    struct standby_state old = status(&t.b)->state;
    site_command(&t.a, "SET k v");
    await_current(&t.b, &t.a);
    snprintf(stamp, sizeof stamp, "%" PRIu64, old.stamp++);
    standby_state_encode(&old, &state);
    struct bytes word[] = {BYTES("synod"),   BYTES("standby-step"), follow_lock(0),
                           bytes_str(stamp), buf_bytes(&state),     BYTES(""),
                           BYTES("0")};
    world_enter(t.b.c.w, 0);
    internal_run_txn(site_node(&t.b), "synod|standby-step", &(struct cmd_args){word, 7}, on_answer,
                     &answer);
    world_leave(t.b.c.w, 0);
    AWAIT(&t.b, answer.done);
    assert_non_null(strstr(answer.error, "STALESTEP"));
    buf_deinit(&state);
    expect_current(&t.b, &t.a);
    stop(&t);
}

/* Returns the bytes that a standby downloads for a backlog of 200 kB. */
static uint64_t fetched_with_budget(uint64_t budget_bytes)
{
    struct pair t;
    start_primary(&t, 1, 1);
    prepare_standby(&t.b, &t, &t.a, 1, 1, 0);
    set_reachable(t.a.target, false);
    for (int i = 0; i < 50; i++) site_command(&t.a, FILL_STRING "k 4000"), cluster_run(&t.a.c, 2);
    set_reachable(t.a.target, true);
    cluster_start(&t.b.c, 0);
    site_node(&t.b)->config.budget_bytes = budget_bytes;
    cluster_settle(&t.b.c);
    expect_current(&t.b, &t.a);
    uint64_t fetched = status(&t.b)->fetched_bytes;
    stop(&t);
    return fetched;
}

TEST(log_that_exceeds_its_share_of_the_memory_budget_is_downloaded_again)
{
    assert_true(fetched_with_budget(256u << 10) > 2 * fetched_with_budget(0));
}

/* ---- oversized milliseconds ---- */

static void write_oversized(struct site *s)
{
    site_command(s, "EVAL \"for i=1,2000 do redis.call('incr','c'..i) end\" 0");
}

/* A log entry has at most 768 KiB. The batch may have the two groups' rows in either order. */
TEST(a_row_that_nearly_fills_a_log_entry_is_applied_beside_many_small_ones)
{
    struct pair t;
    char line[256];
    start_primary(&t, 1, 2);
    start_standby(&t, 1, 1, 0);
    for (int i = 0; i < 2; i++) {
        snprintf(line, sizeof line,
                 "EVAL \"for i=1,150 do redis.call('hset',KEYS[1],i,('x'):rep(1000)) end "
                 "redis.call('hset',KEYS[2],'f',('x'):rep(650000))\" 2 %s",
                 i ? "{a}1 {b}1" : "{b}2 {a}2");
        site_command(&t.a, line);
        int64_t point_ms = site_await_point(&t.a);
        AWAIT(&t.b, status(&t.b)->state.point_ms >= point_ms && !status(&t.b)->state.loading);
    }
    expect_restore_of(&t.b, &t.a, status(&t.b)->state.point_ms);
    stop(&t);
}

TEST(a_search_index_does_not_lower_the_size_of_a_row_that_a_standby_accepts)
{
    if (!HAS_SEARCH) skip();
    struct pair t;
    start_primary(&t, 1, 1);
    site_command(&t.a, "FT.CREATE index PREFIX 1 doc: SCHEMA title TEXT");
    start_standby(&t, 1, 2, 0);
    site_command(&t.a, "EVAL \"redis.call('hset',KEYS[1],'f',('x'):rep(500000))\" 1 h");
    await_current(&t.b, &t.a);
    client_check(client_open(&t.b.c, 0), "HSTRLEN h f", ":500000\r\n");
    stop(&t);
}

TEST(a_row_that_exceeds_the_standbys_log_entries_arrives_once_they_are_larger)
{
    struct pair t;
    start_primary(&t, 1, 1);
    prepare_standby(&t.b, &t, &t.a, 1, 2, 0);
    t.b.c.member[0].config.wal_segment_bytes = 1u << 19;
    site_boot(&t.b);
    site_command(&t.a, "EVAL \"redis.call('hset',KEYS[1],'f',('x'):rep(500000))\" 1 h");
    AWAIT(&t.b,
          strstr(status(&t.b)->error, "the primary's --memory and a larger --wal-segment-size"));
    cluster_kill(&t.b.c, 0);
    t.b.c.member[0].config.wal_segment_bytes = t.a.c.member[0].config.wal_segment_bytes;
    cluster_start(&t.b.c, 0);
    expect_current(&t.b, &t.a);
    stop(&t);
}

TEST(an_oversized_millisecond_is_not_readable_in_part_and_needs_no_archive_once_begun, CI)
{
    struct pair t;
    start_primary(&t, 1, 1);
    start_standby(&t, 3, 2, 300);
    struct client *follower = client_open(&t.b.c, cluster_other(&t.b.c, 0));
    client_check(follower, "READONLY", "+OK\r\n");
    write_oversized(&t.a);
    AWAIT(&t.b, status(&t.b)->state.next_part > 2);
    set_reachable(t.b.source, false);
    static const char *const reads[] = {"GET c1",  "MGET c1 c2 c3 c4",
                                        "SCAN 0",  "DBSIZE",
                                        "KEYS c1", "EVAL \"return redis.call('get','c1')\" 0"};
    for (size_t i = 0; i < sizeof reads / sizeof *reads; i++)
        expect_error(t.b.client, reads[i], LOADING), expect_error(follower, reads[i], LOADING);
    assert_true(status(&t.b)->state.loading);
    int64_t own_ms = site_now_ms(&t.b);

    uint32_t leader = cluster_leader(&t.b.c, 0);
    cluster_kill(&t.b.c, leader);
    cluster_settle(&t.b.c);
    request(&t.b, NULL, "END 0 0");
    await_phase(&t.b, STANDBY_NONE);
    cluster_run(&t.b.c, 50);
    expect_restore_of(&t.b, &t.a, status(&t.b)->state.point_ms);
    client_check(client_open(&t.b.c, (leader + 1) % 3), "DBSIZE", ":2000\r\n");

    /* The standby's own backup has no consistent state at that time. */
    struct replay_result result;
    (void)site_await_point(&t.b);
    struct catalog *catalog = site_catalog(&t.b);
    assert_false(replay_run(&(struct replay_options){catalog, own_ms}, &result));
    assert_non_null(strstr(result.error, "in the middle of a large change"));
    catalog_free(catalog);
    stop(&t);
}

TEST(the_backup_of_a_standby_verifies_while_an_object_is_replaced_in_parts)
{
    static const char replace[] = "EVAL \"local r=redis.call r('set','a',1) r('set','b',1) "
                                  "r('del','h') r('hset','h','f',string.rep('x',2000))\" 0";
    struct pair t;
    struct replay_result result;
    start_primary(&t, 1, 2);
    site_command(&t.a, replace);
    (void)site_await_point(&t.a);
    start_standby(&t, 1, 1, 300);
    site_await_backup(&t.b);
    site_command(&t.a, replace);
    AWAIT(&t.b, status(&t.b)->state.loading);
    int64_t ms = site_now_ms(&t.b) - 2;
    (void)site_await_point(&t.b);
    struct catalog *catalog = site_catalog(&t.b);
    for (int64_t end_ms = ms + 15; ms < end_ms; ms++) {
        struct engine_mem_disk *disk = engine_mem_disk_new();
        struct replay_options options = {catalog, ms, .engine = engine_mem_open(disk),
                                         .checks_values = true, .checks_versions = true};
        if (!replay_run(&options, &result)) fail_msg("%s", result.error);
        engine_close(options.engine);
        engine_mem_disk_free(disk);
    }
    catalog_free(catalog);
    stop(&t);
}

TEST(a_snapshot_waits_for_the_end_of_an_oversized_millisecond)
{
    struct pair t;
    start_primary(&t, 1, 1);
    start_standby(&t, 1, 2, 1000);
    write_oversized(&t.a);
    AWAIT(&t.b, status(&t.b)->state.next_part > 2);
    site_command(&t.b, "SNAPSHOT CREATE");
    assert_false(status(&t.b)->state.loading);
    stop(&t);
}

TEST(a_batch_that_is_too_large_for_a_smaller_leader_is_applied_in_parts)
{
    struct pair t;
    start_primary(&t, 1, 1);
    prepare_standby(&t.b, &t, &t.a, 3, 6, 0);
    site_boot(&t.b);
    cluster_run(&t.b.c, 1000);
    uint32_t applier = cluster_leader(&t.b.c, 0), last = group_at_slot(site_node(&t.b), 16383)->id;
    uint32_t small = cluster_leader(&t.b.c, last);
    assert_int_not_equal(small, applier);
    t.b.c.member[applier].node->replicas.effects_max = 400u << 10;
    group_of(t.b.c.member[small].node, last)->shard->effects_max = 150u << 10;
    site_command(&t.a, "EVAL \"for i=1,900 do redis.call('set','{x}'..i,('v'):rep(160)) end\" 0");
    AWAIT(&t.b, status(&t.b)->state.loading);
    expect_current(&t.b, &t.a);
    stop(&t);
}

TEST(parts_that_a_former_applier_has_stored_are_replaced, CI)
{
    struct pair t;
    start_primary(&t, 3, 3);
    start_standby(&t, 3, 2, 300);
    write_oversized(&t.a);
    AWAIT(&t.b, status(&t.b)->state.part_end > 5);
    assert_false(status(&t.b)->state.loading);
    cluster_resign(&t.b.c, cluster_leader(&t.b.c, 0));
    (void)run_with_readers(&t, 3);
    expect_current(&t.b, &t.a);
    assert_int_equal(status(&t.b)->state.part_end, 0);
    stop(&t);
}

/* Only two clusters can run at the same time, so the third starts from an old point. */
TEST(a_standby_can_follow_a_standby, CI)
{
    struct pair t;
    struct site third;
    int loads = 0;
    start_primary(&t, 3, 3);
    start_standby(&t, 1, 2, 300);
    site_await_backup(&t.b);
    int64_t from_ms = site_await_point(&t.b);
    workload_run(&t.a, 6, WORKLOAD_ALL);
    expect_current(&t.b, &t.a);
    set_reachable(t.b.source, false);
    site_deinit(&t.a);

    struct archive archive = site_archive(&t.b);
    int64_t to_ms = site_await_point(&t.b);
    site_prepare(&third, t.bucket, &t.b, 1, 4);
    third.c.standby_source = "memory";
    third.c.member[0].config.standby.step_bytes = 1000;
    (void)cluster_restore(&third.c, &archive, (struct restored_point){.time_ms = from_ms});
    site_boot(&third);
    AWAIT(&third, (loads += !expect_total(third.client), status(&third)->state.point_ms >= to_ms));
    await_current(&third, &t.b);
    struct image first = image_of_site(&t.b), second = image_of_site(&third);
    expect_same_image(&first, &second);
    assert_true(loads > 0);
    assert_int_equal(status(&third)->state.fresh_ms, status(&t.b)->state.fresh_ms);
    site_deinit(&third), site_deinit(&t.b);
    object_bucket_free(t.bucket);
}

/* ---- archives that cannot be followed ---- */

static void await_stuck(struct site *s, const char *text)
{
    AWAIT(s, status(s)->stuck);
    if (!strstr(status(s)->error, text)) fail_msg("%s", status(s)->error);
}

static void delete_index(struct site *s, uint64_t number)
{
    char name[OBJECT_NAME_MAX];
    struct object_error error;
    archive_name(site_archive(s).cluster, FOLDER_INDEX, number, name);
    assert_int_equal(object_store_delete(s->reader, name, &error), OBJECT_DONE);
}

static uint64_t last_index(struct site *s)
{
    struct catalog *catalog = site_catalog(s);
    uint64_t number = catalog_status(catalog).last_index;
    catalog_free(catalog);
    return number;
}

TEST(a_standby_stops_before_pruned_log_and_can_still_be_promoted)
{
    struct pair t;
    start_primary(&t, 1, 2);
    start_standby(&t, 1, 2, 0);
    site_command(&t.a, "SET before 1");
    await_current(&t.b, &t.a);
    set_reachable(t.b.source, false);
    site_command(&t.a, "SET lost 1");
    (void)site_await_point(&t.a);
    for (uint64_t number = last_index(&t.a); number; number--) delete_index(&t.a, number);
    set_reachable(t.b.source, true);
    site_command(&t.a, "SET after 1");
    await_stuck(&t.b, "next full backup");
    cluster_run(&t.b.c, 1500);
    await_stuck(&t.b, "lacks the log after");
    request(&t.b, NULL, "END 0 0");
    await_phase(&t.b, STANDBY_NONE);
    client_check(t.b.client, "KEYS *", "*1\r\n$6\r\nbefore\r\n");
    assert_string_equal(status(&t.b)->error, "");
    stop(&t);
}

struct scratch {
    struct site *site;
    struct engine_mem_disk *disk;
};

static struct object_store *open_scratch_source(void *ctx, const char *source, const char *endpoint,
                                                struct object_error *error)
{
    return open_source(((struct scratch *)ctx)->site, source, endpoint, error);
}

static struct engine *open_scratch(void *ctx, struct object_error *error)
{
    struct scratch *s = ctx;
    (void)error;
    return engine_mem_open(s->disk = engine_mem_disk_new());
}

static void close_scratch(void *ctx, struct engine *e)
{
    struct scratch *s = ctx;
    engine_close(e);
    engine_mem_disk_free(s->disk);
    s->disk = NULL;
}

static void delete_objects(struct site *s, uint64_t index)
{
    char name[OBJECT_NAME_MAX];
    struct archive archive = site_archive(s);
    struct object_error error;
    struct index x;
    assert_int_equal(index_read(&archive, index, &x, &error), ARCHIVE_OK);
    for (uint32_t i = 0; i < x.object_count; i++) {
        data_object_name(archive.cluster, &x.objects[i], name);
        assert_int_equal(object_store_delete(s->reader, name, &error), OBJECT_DONE);
    }
    index_deinit(&x);
}

/* The standby misses log that is then lost. Its large objects keep their ids in the full backup. */
static void lose_log(struct pair *t, struct scratch scratch[3])
{
    start_primary(t, 1, 2);
    prepare_standby(&t->b, t, &t->a, 3, 3, 4096);
    for (uint32_t i = 0; i < 3; i++) {
        scratch[i] = (struct scratch){&t->b};
        t->b.c.member[i].config.standby = (struct node_standby_config){
            open_scratch_source, &scratch[i], 0, 4096, open_scratch, close_scratch};
    }
    site_boot(&t->b);
    site_command(&t->a, "MSET deleted 1 {06S}deleted 2");
    if (HAS_SEARCH) site_command(&t->a, "FT.CREATE i PREFIX 1 d SCHEMA t TAG");
    site_command(&t->a, "HSET d1 t old");
    workload_run(&t->a, 5, WORKLOAD_PLAIN);
    await_current(&t->b, &t->a);
    set_reachable(t->b.source, false);
    uint64_t applied = last_index(&t->a);
    site_command(&t->a, "DEL deleted {06S}deleted d1");
    site_command(&t->a, "HSET d2 t new");
    site_command(&t->a, "ACL SETUSER late on nopass +@all");
    workload_run(&t->a, 2, WORKLOAD_ALL);
    (void)site_await_point(&t->a);
    uint64_t lost = last_index(&t->a);
    site_command(&t->a, "SYNOD BACKUP CREATE");
    cluster_run(&t->a.c, 3000);
    for (; lost > applied; lost--) delete_objects(&t->a, lost);
    set_reachable(t->b.source, true);
}

TEST(a_standby_behind_lost_log_reloads_a_newer_full_backup_despite_failovers, CI)
{
    for (uint64_t steps = 0; steps < 12; steps += 3) {
        struct pair t;
        struct scratch scratch[3];
        lose_log(&t, scratch);
        AWAIT(&t.b, !status(&t.b)->state.point_ms);
        uint64_t before = status(&t.b)->steps;
        AWAIT(&t.b, status(&t.b)->steps >= before + steps);
        assert_false(expect_total(t.b.client));
        request(&t.b, "is reloading", "END 0 0");
        uint32_t leader = cluster_leader(&t.b.c, 0);
        if (steps) cluster_kill(&t.b.c, leader), cluster_start(&t.b.c, leader);
        t.b.client = client_open(&t.b.c, (leader + 1) % 3);
        (void)run_with_readers(&t, 5);
        await_current(&t.b, &t.a);
        if (HAS_SEARCH)
            client_check(t.b.client, "FT.SEARCH i * NOCONTENT", "*2\r\n:1\r\n$2\r\nd2\r\n");
        client_check(client_open(&t.b.c, 1), "AUTH late any", "+OK\r\n");
        expect_current(&t.b, &t.a);
        assert_false(scratch[0].disk || scratch[1].disk || scratch[2].disk);
        stop(&t);
    }
}

TEST(a_standby_that_has_begun_to_wipe_its_data_no_longer_needs_the_backup, CI)
{
    struct pair t;
    struct scratch scratch[3];
    lose_log(&t, scratch);
    AWAIT(&t.b, !status(&t.b)->state.point_ms);
    set_reachable(t.b.source, false);
    AWAIT(&t.b, status(&t.b)->state.point_ms);
    client_check(t.b.client, "HGET d2 t", "$3\r\nnew\r\n");
    assert_true(expect_total(t.b.client));
    stop(&t);
}

TEST(a_standby_stops_at_a_gap)
{
    struct pair t;
    site_prepare(&t.a, t.bucket = object_bucket_new(1), NULL, 1, 2);
    parameters_append(&t.a.settings, BYTES("backup-log-limit"), BYTES("300kb"));
    t.a.c.member[0].config.startup_settings = buf_bytes(&t.a.settings);
    t.a.c.member[0].config.wal_segment_bytes = 128u << 10;
    t.a.c.member[0].config.wal_quota_bytes = 256u << 10;
    site_boot(&t.a);
    site_await_backup(&t.a);
    start_standby(&t, 1, 2, 0);
    site_command(&t.a, "SET before 1");
    await_current(&t.b, &t.a);
    set_reachable(t.a.target, false);
    for (int i = 0; i < 500; i++) {
        site_command(&t.a, i % 2 ? FILL_STRING "lost 4000" : FILL_STRING "lost{06S} 4000");
        if (i % 50 == 0) cluster_run(&t.a.c, 200);
    }
    set_reachable(t.a.target, true);
    AWAIT(&t.a, backup_status(site_node(&t.a))->gaps);
    site_command(&t.a, "SET after 1");
    (void)site_await_point(&t.a);
    await_stuck(&t.b, "it has a gap or was pruned");
    client_check(t.b.client, "KEYS *", "*1\r\n$6\r\nbefore\r\n");
    stop(&t);
}

TEST(a_standby_stops_just_before_a_key_in_a_database_that_it_lacks)
{
    struct pair t;
    start_primary(&t, 1, 2);
    prepare_standby(&t.b, &t, &t.a, 1, 2, 0);
    t.b.c.member[0].config.databases = 2;
    site_boot(&t.b);
    set_reachable(t.b.source, false);
    site_command(&t.a, "SET before 1");
    cluster_run(&t.a.c, 2);
    site_command(&t.a, "COPY before other DB 2"), site_command(&t.a, "SET after 1");
    (void)site_await_point(&t.a);
    set_reachable(t.b.source, true);
    await_stuck(&t.b, "--databases 3");
    client_check(t.b.client, "KEYS *", "*1\r\n$6\r\nbefore\r\n");
    cluster_kill(&t.b.c, 0);
    t.b.c.member[0].config.databases = 3;
    site_boot(&t.b);
    expect_current(&t.b, &t.a);
    stop(&t);
}

static void fill_random(void *ctx, void *out, size_t size)
{
    static uint64_t counter;
    (void)ctx;
    for (size_t i = 0; i < size; i++) ((uint8_t *)out)[i] = (uint8_t)hash_mix(++counter);
}

static struct master_keys *keys_new(void)
{
    char error[200];
    return master_keys_parse(
        BYTES("0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef\n"),
        (struct crypto_random){fill_random}, error, sizeof error);
}

static struct keyring *give_key(struct site *s)
{
    char error[200];
    world_boot(s->c.w, 0);
    world_enter(s->c.w, 0);
    struct keyring **keyring = &s->c.member[0].config.keyring;
    assert_true(keyring_open(world_io(s->c.w, 0), keys_new(), keyring, error, sizeof error));
    world_leave(s->c.w, 0);
    world_die(s->c.w, 0);
    world_reap(s->c.w, 0, WORLD_EXIT);
    return *keyring;
}

/* Appends an index that deletes the key k in the millisecond after the newest restore point. */
static void forge(struct site *primary, struct archive archive, bool signs, bool encrypts)
{
    struct archive plain = {archive.store, archive.cluster};
    struct buf entry = {0}, key = {0}, raw = {0};
    struct object_error error;
    struct data_object object;
    struct index last;
    char name[OBJECT_NAME_MAX];
    assert_int_equal(index_read(&archive, status(primary)->state.index, &last, &error), ARCHIVE_OK);
    uint64_t ts = archive_ts_of_ms(status(primary)->state.point_ms), to_ts = ts + (60000ull << 16);
    keys_meta(&key, slot_of(BYTES("k")), 0, BYTES("k"));
    entry_value_put_header(&entry, 1, to_ts);
    effects_del(&entry, buf_bytes(&key));
    struct data_writer *w = data_writer_new(encrypts ? &archive : &plain, 1, 1);
    data_writer_begin(w, &(struct piece){PIECE_LOG, 0, SLOT_COUNT, .from_ts = ts});
    data_writer_entry(w, 1, to_ts, buf_bytes(&entry));
    data_writer_end_log(w, to_ts);
    assert_int_equal(data_writer_upload(w, &object, &error), ARCHIVE_OK);
    struct index x = {last.number, .objects = &object, .object_count = 1};
    do {
        archive_name(archive.cluster, FOLDER_INDEX, ++x.number, name);
    } while (archive_get(&archive, name, INDEX_BYTES_MAX, &raw, &error) == ARCHIVE_OK);
    index_encode(&x, archive.cluster, &raw);
    if (signs) assert_int_equal(envelope_sign(&archive, last.signature, &raw, &error), ARCHIVE_OK);
    assert_int_equal(object_store_put(archive.store, name, buf_bytes(&raw), &error), OBJECT_DONE);
    data_writer_free(w), data_object_deinit(&object), index_deinit(&last);
    buf_deinit(&entry), buf_deinit(&key), buf_deinit(&raw);
}

static void expect_forgery_rejected(bool signs, bool encrypts, const char *text)
{
    struct pair t;
    site_prepare(&t.a, t.bucket = object_bucket_new(1), NULL, 1, 1);
    struct keyring *first = give_key(&t.a);
    struct master_keys *keys = t.a.keys = keys_new();
    site_boot(&t.a);
    AWAIT(&t.a, site_node(&t.a)->ring.custody.key);
    site_await_backup(&t.a);
    (void)site_await_point(&t.a);
    prepare_standby(&t.b, &t, &t.a, 1, 1, 0);
    struct keyring *second = give_key(&t.b);
    site_boot(&t.b);
    site_command(&t.a, "SET k v");
    expect_current(&t.b, &t.a);
    struct archive archive = site_archive(&t.a);
    cluster_kill(&t.a.c, 0);
    cluster_run(&t.b.c, 200);
    forge(&t.b, archive, signs, encrypts);
    await_stuck(&t.b, text);
    client_check(t.b.client, "GET k", "$1\r\nv\r\n");
    stop(&t);
    keyring_free(first), keyring_free(second), master_keys_free(keys);
}

TEST(a_standby_with_a_master_key_rejects_an_unsigned_index)
{
    expect_forgery_rejected(false, true, "is not signed");
}

TEST(a_standby_with_a_master_key_rejects_an_unencrypted_object)
{
    expect_forgery_rejected(true, false, "is not encrypted");
}

static bool summary_has(struct site *s, const char *text)
{
    struct buf storage = {0};
    client_sendf(s->client, "SYNOD STANDBY STATUS");
    struct bytes reply = client_reply(s->client, &storage);
    bool found = memmem(reply.data, reply.size, text, strlen(text));
    buf_deinit(&storage);
    return found;
}

TEST(the_status_explains_a_backup_that_has_stopped_growing_or_is_disputed)
{
    struct pair t;
    struct object_error error;
    start_primary(&t, 1, 1);
    start_standby(&t, 1, 1, 0);
    cluster_run(&t.b.c, 1500);
    assert_false(summary_has(&t.b, "fork"));
    set_reachable(t.a.target, false);
    cluster_run(&t.b.c, 1500);
    assert_true(summary_has(&t.b, "has stopped growing"));
    set_reachable(t.a.target, true);
    AWAIT(&t.b, !summary_has(&t.b, "fork"));
    struct archive archive = site_archive(&t.a);
    assert_int_equal(dispute_open(&archive, &error), ARCHIVE_OK);
    AWAIT(&t.b, summary_has(&t.b, "is disputed"));
    stop(&t);
}

/* ---- groups that lose steps ---- */

static void recover_unsafely(struct cluster *c, uint32_t node, uint32_t group)
{
    struct node_surviving_replica *list;
    uint32_t count;
    char error[200];
    struct engine *e = engine_mem_open(c->member[node].disk);
    world_boot(c->w, node);
    world_enter(c->w, node);
    struct io *io = world_io(c->w, node);
    assert_true(node_surviving_replicas(io, NULL, e, &list, &count, error, sizeof error));
    assert_int_equal(node_unsafe_recover(io, e, &list[group], 1), 0);
    mem_free(list);
    world_leave(c->w, node);
    world_die(c->w, node);
    world_reap(c->w, node, WORLD_EXIT);
    engine_close(e);
}

/* Kills node 2 after it has flushed the group's current state. The recovered configuration gets the
 * flushed position, so it is newer than that of the other replicas. They keep running in these
 * tests, and could otherwise make node 2 follow them again. */
static void kill_survivor(struct site *s, uint32_t group)
{
    struct group *g = group_find(s->c.member[2].node, group);
    AWAIT(s, cluster_leader(&s->c, group) != UINT32_MAX);
    uint64_t applied =
        group_find(s->c.member[cluster_leader(&s->c, group)].node, group)->shard->applied;
    AWAIT(s, g->shard->applied >= applied && group_flush(g));
    AWAIT(s, group_flushed(g) >= applied);
    assert_true(group_flushed(g) > g->config_id.position);
    cluster_kill(&s->c, 2);
}

/* The group continues from the replica of node 2, which may have missed the last writes. */
static void recover_group(struct pair *t, uint32_t group, bool misses_writes)
{
    start_primary(t, 1, 1);
    start_standby(t, 3, 2, 0);
    await_current(&t->b, &t->a);
    if (misses_writes) kill_survivor(&t->b, group);
    workload_run(&t->a, 3, WORKLOAD_PLAIN);
    expect_current(&t->b, &t->a);
    set_reachable(t->b.source, false);
    cluster_run(&t->b.c, 300);
    if (!misses_writes) kill_survivor(&t->b, group);
    recover_unsafely(&t->b.c, 2, group);
    cluster_start(&t->b.c, 2);
}

TEST(a_standby_whose_group_has_lost_steps_rejects_reads_until_it_is_promoted, CI)
{
    for (uint32_t group = 0; group < 2; group++) {
        struct pair t;
        recover_group(&t, group, true);
        await_stuck(&t.b, "data is incomplete");
        set_reachable(t.b.source, true);
        site_command(&t.a, "SET later 1");
        cluster_run(&t.b.c, 1500);
        await_stuck(&t.b, "data is incomplete");
        expect_error(t.b.client, "MGET a0 a1 a2 a3 a4 a5 a6 a7", LOADING);
        assert_true(summary_has(&t.b, "damaged data"));
        request(&t.b, NULL, "END 0 0");
        await_phase(&t.b, STANDBY_NONE);
        client_check(t.b.client, "INCR later", ":1\r\n");
        stop(&t);
    }
}

/* The recovered group has its documents, but has missed the creation of the index. */
TEST(a_standby_that_is_promoted_after_lost_steps_builds_its_indexes_again, CI)
{
    if (!HAS_SEARCH) skip();
    struct pair t;
    start_primary(&t, 1, 1);
    start_standby(&t, 3, 2, 0);
    site_command(&t.a, "HSET a n 1"), site_command(&t.a, "HSET b n 1");
    await_current(&t.b, &t.a);
    kill_survivor(&t.b, 1);
    site_command(&t.a, "FT.CREATE i SCHEMA n NUMERIC");
    await_current(&t.b, &t.a);
    set_reachable(t.b.source, false);
    recover_unsafely(&t.b.c, 2, 1);
    cluster_start(&t.b.c, 2);
    await_stuck(&t.b, "data is incomplete");
    request(&t.b, NULL, "END 0 0");
    await_phase(&t.b, STANDBY_NONE);
    cluster_run(&t.b.c, 2000);
    client_check(t.b.client, "FT.SEARCH i @n:[1,1] LIMIT 0 0", "*1\r\n:2\r\n");
    stop(&t);
}

TEST(a_standby_continues_after_an_unsafe_recovery_that_lost_nothing)
{
    struct pair t;
    recover_group(&t, 1, false);
    cluster_run(&t.b.c, 3000);
    set_reachable(t.b.source, true);
    workload_run(&t.a, 3, WORKLOAD_PLAIN);
    expect_current(&t.b, &t.a);
    assert_true(expect_total(client_open(&t.b.c, 2)));
    stop(&t);
}

/* The keys {c} and {a} are in the last two of three groups, and sum to 0 at each restore point. */
static void transfer(struct pair *t)
{
    site_command(&t->a, "EVAL \"redis.call('incr','{c}') redis.call('decr','{a}')\" 0");
    await_current(&t->b, &t->a);
}

/* Group 0 stays unavailable, so no step can compare the groups. */
TEST(groups_that_were_recovered_at_different_points_are_not_read_together)
{
    struct pair t;
    start_primary(&t, 1, 1);
    start_standby(&t, 5, 3, 0);
    transfer(&t);
    cluster_kill(&t.b.c, 4);
    transfer(&t);
    for (uint32_t i = 0; i < 4; i++) cluster_kill(&t.b.c, i);
    recover_unsafely(&t.b.c, 4, 1), recover_unsafely(&t.b.c, 3, 2);
    for (int restarts = 0; restarts < 2; restarts++) {
        cluster_start(&t.b.c, 3), cluster_start(&t.b.c, 4);
        cluster_run(&t.b.c, 3000);
        expect_error(client_open(&t.b.c, 3), "MGET {c} {a}", LOADING);
        cluster_kill(&t.b.c, 3), cluster_kill(&t.b.c, 4);
    }
    stop(&t);
}

TEST(disk_copies_of_different_moments_are_not_read_together)
{
    struct pair t;
    start_primary(&t, 1, 1);
    prepare_standby(&t.b, &t, &t.a, 3, 3, 0);
    for (uint32_t i = 0; i < 3; i++) t.b.c.member[i].config.replicas = 1;
    site_boot(&t.b);
    transfer(&t);
    uint32_t first = cluster_leader(&t.b.c, 0), old = cluster_leader(&t.b.c, 1);
    cluster_kill(&t.b.c, old), cluster_copy_disk(&t.b.c, old), cluster_start(&t.b.c, old);
    transfer(&t);
    for (uint32_t i = 0; i < 3; i++) {
        cluster_kill(&t.b.c, i);
        t.b.c.member[i].config.restored_from_backup = true;
    }
    cluster_restore_disk(&t.b.c, old);
    cluster_start(&t.b.c, old), cluster_start(&t.b.c, 3 - first - old);
    cluster_run(&t.b.c, 3000);
    expect_error(client_open(&t.b.c, old), "MGET {c} {a}", LOADING);
    cluster_start(&t.b.c, first);
    await_stuck(&t.b, "data is incomplete");
    stop(&t);
}

TEST(a_recovery_also_counts_if_only_the_log_makes_the_group_a_standby)
{
    struct site s;
    struct object_bucket *bucket = object_bucket_new(1);
    site_prepare(&s, bucket, NULL, 3, 2);
    site_boot(&s);
    site_await_backup(&s);
    request(&s, NULL, "PAUSE");
    await_phase(&s, STANDBY_PAUSED);
    for (uint32_t i = 0; i < 3; i++) cluster_kill(&s.c, i);
    recover_unsafely(&s.c, 2, 1);
    cluster_start(&s.c, 2);
    cluster_run(&s.c, 3000);
    expect_error(client_open(&s.c, 2), "GET {a}", LOADING);
    site_deinit(&s);
    object_bucket_free(bucket);
}

/* Starts a standby with one node and three groups that sends no steps. Returns group 1. */
static struct shard *start_idle_standby(struct pair *t)
{
    start_primary(t, 1, 1);
    start_standby(t, 1, 3, 0);
    transfer(t);
    set_reachable(t->b.source, false);
    cluster_run(&t->b.c, 500);
    return group_of(site_node(&t->b), 1)->shard;
}

#define ONE_STEP (STANDBY_STEP_BITS & -STANDBY_STEP_BITS)

TEST(an_unchecked_replica_is_readable_only_once_the_counts_are_equal)
{
    struct pair t;
    struct shard *s = start_idle_standby(&t);
    s->follow_epoch.written = s->follow_epoch.applied -= ONE_STEP;
    shard_set_step_check(s, SHARD_UNCHECKED);
    cluster_run(&t.b.c, 1000);
    expect_error(t.b.client, "GET {c}", LOADING);
    assert_true(summary_has(&t.b, "until it has compared"));
    s->follow_epoch.written = s->follow_epoch.applied += ONE_STEP;
    cluster_run(&t.b.c, 1000);
    client_check(t.b.client, "GET {c}", "$1\r\n1\r\n");
    stop(&t);
}

TEST(a_merge_does_not_hide_lost_steps)
{
    struct pair t;
    struct shard *s = start_idle_standby(&t);
    client_sendf(t.b.client, "SYNOD GROUP MERGE 1");
    AWAIT(&t.b, group_of(site_node(&t.b), 2)->shard->sealed);
    s->follow_epoch.written = s->follow_epoch.applied -= ONE_STEP;
    await_stuck(&t.b, "data is incomplete");
    assert_int_equal(s->slot_hi, SLOT_COUNT);
    stop(&t);
}

/* ---- changes of the role ---- */

static uint64_t next_objid_min(struct site *s)
{
    uint64_t lowest = UINT64_MAX;
    for (uint32_t slot = 0; slot < SLOT_COUNT;) {
        const struct shard *shard = group_at_slot(site_node(s), slot)->shard;
        uint64_t next = (shard->objid_base + shard->applied + 1) << 16;
        if (next < lowest) lowest = next;
        slot = shard->slot_hi;
    }
    return lowest;
}

/* The write is sent as soon as the new primary accepts it. */
static void reverse_roles(struct site *from, struct site *to)
{
    request(from, NULL, "PAUSE"), request(from, NULL, "PAUSE");
    await_phase(from, STANDBY_PAUSED);
    struct standby_state paused = status(from)->state;
    expect_error(from->client, "SET k v", READONLY);
    request(to, NULL, "END %" PRId64 " %" PRIu64, paused.own_ms, paused.objid_max);
    await_phase(to, STANDBY_NONE);
    assert_true(status(to)->state.point_ms >= paused.own_ms);
    cluster_run(&to->c, 20);
    assert_true(next_objid_min(to) > paused.objid_max);
    site_command(to, "INCR reversals");
    request(from, NULL, "FOLLOW %" PRId64 " %" PRId64 " memory -",
            (int64_t)site_archive(to).cluster, status(to)->state.own_ms);
}

TEST(the_roles_are_reversed_twice_without_a_copy, CI)
{
    struct pair t;
    struct buf storage = {0};
    start_primary(&t, 3, 3);
    start_standby(&t, 3, 2, 0);
    site_await_backup(&t.b);
    struct site *from = &t.a, *to = &t.b;
    for (int round = 0; round < 2; round++) {
        struct client *blocked = client_open(&from->c, 0);
        client_sendf(blocked, "BLPOP list 0");
        workload_run(from, 4, WORKLOAD_ALL);
        workload_send(from, WORKLOAD_ALL);
        reverse_roles(from, to);
        for (int i = 0; i < 5 * WRITERS; i++) (void)client_reply(from->writer[i / 5], &storage);
        assert_memory_equal(client_reply(blocked, &storage).data, READONLY, strlen(READONLY));
        workload_run(to, 4, WORKLOAD_ALL);
        expect_current(from, to);
        assert_true(expect_total(from->client));
        from = &t.b, to = &t.a;
    }
    client_check(t.b.client, "GET reversals", "$1\r\n2\r\n");
    client_check(t.a.client, "SYNOD FOLLOW START", ":2\r\n");
    request(&t.a, "a migration", "PAUSE");
    buf_deinit(&storage);
    stop(&t);
}

TEST(the_first_write_after_a_promotion_follows_its_own_restore_point)
{
    /* In some runs, the next millisecond begins during the promotion anyway. */
    for (uint32_t delay_ms = 0; delay_ms < 60; delay_ms += 7) {
        struct pair t;
        start_primary(&t, 1, 1);
        start_standby(&t, 1, 1, 0);
        cluster_run(&t.b.c, delay_ms);
        request(&t.b, NULL, "END 0 0");
        await_phase(&t.b, STANDBY_NONE);
        cluster_run(&t.b.c, 20);
        assert_true(commit_ts_ms(group_of(site_node(&t.b), 0)->shard->commit_ts) >
                    status(&t.b)->state.own_ms);
        stop(&t);
    }
}

TEST(a_promotion_with_transactions_in_doubt_leaves_ordinary_object_ids, CI)
{
    struct pair t;
    start_primary(&t, 3, 4);
    for (int i = 0; i < 300; i++) site_command(&t.a, "INCR {06S}positions");
    start_standby(&t, 1, 2, 0);
    for (int round = 0; !image_of_site(&t.b).reserved_ids; round++) {
        assert_true(round < 500);
        set_reachable(t.b.source, true);
        workload_run(&t.a, 2, WORKLOAD_PLAIN);
        set_reachable(t.b.source, false);
        workload_run(&t.a, 1, WORKLOAD_PLAIN);
    }
    request(&t.b, NULL, "END %" PRId64 " 0", INT64_MAX);
    cluster_run(&t.b.c, 50);
    assert_int_equal(status(&t.b)->state.phase, STANDBY_FOLLOWING);
    request(&t.b, NULL, "END 0 0");
    await_phase(&t.b, STANDBY_NONE);
    cluster_run(&t.b.c, 20);
    struct image rows = image_of_site(&t.b);
    assert_int_equal(rows.reserved_ids, 0);
    assert_true(next_objid_min(&t.b) > rows.objid_max);
    assert_true(expect_total(t.b.client));
    workload_run(&t.b, 5, WORKLOAD_ALL);
    stop(&t);
}

TEST(a_full_disk_stops_new_data_but_not_a_promotion)
{
    struct pair t;
    start_primary(&t, 1, 2);
    start_standby(&t, 1, 2, 0);
    world_disk(t.b.c.w, 0)->taken = (uint64_t)io_disk_free_bytes(world_io(t.b.c.w, 0));
    AWAIT(&t.b, site_node(&t.b)->wal_status.full);
    site_command(&t.a, "SET k v");
    AWAIT(&t.b, strstr(status(&t.b)->error, "disk"));
    request(&t.b, NULL, "END 0 0");
    await_phase(&t.b, STANDBY_NONE);
    client_check(t.b.client, "DEL k", ":0\r\n");
    stop(&t);
}

TEST(a_paused_primary_can_resume_but_cannot_follow_with_feeds)
{
    struct pair t;
    start_primary(&t, 1, 2);
    start_standby(&t, 1, 1, 0);
    site_command(&t.a, "FEED CREATE f MATCH *");
    request(&t.a, "only a paused primary", "FOLLOW 1 1 memory -");
    request(&t.b, "is a standby", "PAUSE");
    request(&t.a, NULL, "PAUSE");
    await_phase(&t.a, STANDBY_PAUSED);
    request(&t.a, "FEED DROP", "FOLLOW 1 1 memory -");
    request(&t.a, NULL, "END 0 0");
    await_phase(&t.a, STANDBY_NONE);
    site_command(&t.a, "SET k v");
    expect_current(&t.b, &t.a);
    stop(&t);
}
