/* Commit timestamps follow causality, whatever the nodes' wall clocks show. The simulator checks
 * the steps of transactions, splits and merges (sim/checkers/commit_log.h). */
#include "cluster.h"

#include "node/core/event_log.h"
#include "node/groups/groups.h"
#include "node/replica/replica.h"
#include "shard/effects.h"
#include "shard/key_layout.h"

#define HOUR_MS 3600000ll

static struct group *group_at(struct cluster *c, uint32_t node, uint32_t group)
{
    return group_find(c->member[node].node, group);
}

static uint64_t leader_ts(struct cluster *c, uint32_t group)
{
    return group_at(c, cluster_leader(c, group), group)->shard->commit_ts;
}

static int64_t true_ms(struct cluster *c)
{
    return WORLD_EPOCH_MS + (int64_t)(world_now(c->w) / MILLISECOND);
}

/* Writes key number `i`, and returns the timestamp of its entry. */
static uint64_t write_key(struct cluster *c, struct client *k, uint32_t through, int i)
{
    char key[16], line[32];
    const struct node *n = c->member[through].node;
    snprintf(key, sizeof key, "k%d", i);
    snprintf(line, sizeof line, "SET %s v", key);
    client_check(k, line, "+OK\r\n");
    return leader_ts(c, n->slot_group[node_slot(n, bytes_str(key))]);
}

static bool mark(struct cluster *c, uint32_t group)
{
    uint32_t leader = cluster_leader(c, group);
    world_enter(c->w, leader);
    bool proposed = group_propose_mark(group_at(c, leader, group));
    world_leave(c->w, leader);
    cluster_run(c, 1000);
    return proposed;
}

TEST(a_clock_that_is_ahead_advances_at_half_speed_until_the_wall_clock_catches_up)
{
    struct commit_clock c = {0};
    assert_int_equal(commit_clock_issue(&c, 5000, 0), commit_ts_first(5000));
    assert_int_equal(commit_clock_issue(&c, 4000, 0), commit_ts_first(5000) + 1);
    commit_clock_observe(&c, commit_ts_last(6000), 0);
    assert_int_equal(commit_clock_issue(&c, 5000, 0), commit_ts_first(6001));
    for (int64_t ms = 1; ms < 2000; ms++)
        assert_int_equal(commit_ts_ms(commit_clock_issue(&c, 5000 + ms, (uint64_t)ms * MS)),
                         6001 + ms / 2);
    assert_int_equal(commit_clock_issue(&c, 8000, 3000 * MS), commit_ts_first(8000));
}

TEST(stamping_an_entry_keeps_its_time_and_effects)
{
    struct buf value = {0};
    struct entry_value v;
    entry_value_put_header(&value, 77, 0);
    buf_append_bytes(&value, BYTES("effects"));
    for (uint64_t commit_ts = 0; commit_ts < 3; commit_ts++) {
        if (commit_ts) entry_value_set_commit_ts(&value, commit_ts);
        assert_true(entry_value_decode(buf_bytes(&value), &v));
        assert_int_equal(v.now_ms, 77);
        assert_int_equal(v.commit_ts, commit_ts);
        assert_true(bytes_equal(v.effects, BYTES("effects")));
    }
    assert_false(entry_value_decode(bytes_of(value.data, 16), &v));
    buf_deinit(&value);
}

/* Each group has one replica, so only the clock frames connect the leaders. A node's restart
 * reconnects it, and loses its clock. */
TEST(successive_writes_of_a_client_never_go_back_in_time)
{
    struct cluster c;
    cluster_init(&c, 3, 6, 1);
    cluster_skew_clock(&c, 0, 900);
    struct client *k = client_open(&c, 2);
    int64_t previous_ms = 0, first_ms = true_ms(&c);
    for (int i = 0; i < 80; i++) {
        if (i == 40) cluster_kill(&c, 1), cluster_start(&c, 1), cluster_settle(&c);
        int64_t ms = commit_ts_ms(write_key(&c, k, 2, i));
        assert_true(ms >= previous_ms);
        previous_ms = ms;
    }
    assert_true(previous_ms > first_ms + 800);
    cluster_deinit(&c);
}

TEST(timestamps_increase_across_a_restart_with_an_earlier_clock)
{
    struct cluster c;
    cluster_init(&c, 1, 1, 1);
    uint64_t before = write_key(&c, client_open(&c, 0), 0, 0);
    cluster_kill(&c, 0);
    world_wall_jump(c.w, 0, -HOUR_MS);
    cluster_start(&c, 0);
    cluster_settle(&c);
    assert_true(mark(&c, 0));
    uint64_t marked = leader_ts(&c, 0);
    assert_true(marked > before);
    assert_true(mark(&c, 0));
    assert_true(commit_ts_ms(leader_ts(&c, 0)) >= commit_ts_ms(marked) + 400);
    cluster_deinit(&c);
}

TEST(one_wrong_clock_moves_timestamps_by_no_more_than_a_round_trip)
{
    for (int sign = -1; sign <= 1; sign += 2) {
        struct cluster c;
        cluster_init(&c, 3, 6, 3);
        cluster_kill(&c, 0);
        world_wall_jump(c.w, 0, sign * 28 * HOUR_MS);
        cluster_start(&c, 0);
        cluster_run(&c, 30000); /* it leads again */
        struct client *k = client_open(&c, 0);
        for (int i = 0; i < 40; i++) {
            int64_t ms = commit_ts_ms(write_key(&c, k, 0, i));
            assert_true(llabs(ms - true_ms(&c)) < 20);
        }
        cluster_deinit(&c);
    }
}

struct observed_cluster {
    struct cluster c;
    int64_t written_ms;
    int flushes;
};

static void check_flush(void *ctx, uint32_t group, const struct paxos_entry *entry, bool valid,
                        uint64_t effects_hash)
{
    struct observed_cluster *o = (struct observed_cluster *)((struct member *)ctx)->cluster;
    struct entry_value v;
    struct effect e;
    (void)group;
    (void)effects_hash;
    if (!valid || entry->kind != PAXOS_DATA) return;
    assert_true(entry_value_decode(shared_buf_bytes(entry->value), &v));
    for (struct reader r = reader_of(v.effects); effects_next(&r, &e) == 1;) {
        if (e.op == EFFECT_PUT && keys_is_meta(e.key)) o->written_ms = commit_ts_ms(v.commit_ts);
        if (e.op != EFFECT_CLEAR) continue;
        assert_in_range(commit_ts_ms(v.commit_ts), o->written_ms + 1, true_ms(&o->c));
        o->flushes++;
    }
}

TEST(a_flush_begins_a_new_millisecond_without_driving_the_clock_ahead)
{
    struct observed_cluster o = {0};
    cluster_prepare(&o.c, 1, 1, 1);
    o.c.member[0].config.callbacks.on_applied = check_flush;
    cluster_start(&o.c, 0);
    cluster_settle(&o.c);
    cluster_run(&o.c, 3000);
    world_disk(o.c.w, 0)->write_ns = world_disk(o.c.w, 0)->write_jitter_ns = 1000;
    struct client *k = client_open(&o.c, 0);
    for (int i = 0; i < 100; i++) client_sendf(k, "SET a 1\r\nFLUSHALL");
    for (int i = 0; i < 200; i++) client_expect(k, "+OK\r\n");
    assert_int_equal(o.flushes, 100);
    cluster_deinit(&o.c);
}

/* A busy leader with a distant quorum spaces its entries, so writes wait for their timestamp. */
static void flush_behind_open_batch(const char *command, int further_writes)
{
    struct observed_cluster o = {0};
    cluster_init_zones(&o.c, "a,b,c", 1, 3, 200);
    cluster_run(&o.c, 10000);
    uint32_t leader = cluster_leader(&o.c, 0);
    o.c.member[leader].node->config.callbacks.on_applied = check_flush;
    struct client *k = client_open(&o.c, leader), *other = client_open(&o.c, leader);
    for (int round = 0; round < 5; round++) {
        for (int i = 0; i < PAXOS_INFLIGHT_MAX / 2 + 20 + round; i++) {
            cluster_run(&o.c, 1);
            client_sendf(other, "SET a %d", i);
        }
        client_sendf(k, "%s", command);
        for (int i = 0; i < further_writes; i++) {
            cluster_run(&o.c, 1);
            client_sendf(other, "SET a %d", i);
        }
        client_expect(k, "+OK\r\n");
    }
    assert_int_equal(o.flushes, 5);
    cluster_deinit(&o.c);
}

TEST(a_flush_follows_the_writes_of_the_open_batch_by_a_millisecond)
{
    flush_behind_open_batch("FLUSHALL", 0);
}

/* A script with many undeclared keys pauses for each lock, instead of restarting. */
TEST(the_flush_of_a_paused_script_follows_the_writes_of_the_open_batch, CI)
{
    flush_behind_open_batch(
        "EVAL \"for i = 1, 30 do redis.call('get', i) end return redis.call('flushall')\" 1 b",
        2000);
}

TEST(a_loop_of_flushes_neither_floods_the_events_nor_hides_other_flushes)
{
    struct cluster c;
    cluster_init(&c, 1, 2, 1);
    const struct node *n = c.member[0].node;
    struct client *admin = client_open(&c, 0), *tenant = client_open(&c, 0);
    client_check(admin, "ACL SETUSER tenant on nopass ~* +select +flushdb", "+OK\r\n");
    client_check(tenant, "AUTH tenant x", "+OK\r\n");
    uint64_t before = event_log_last_id(n);
    for (int i = 0; i < 300; i++) {
        client_sendf(tenant, "SELECT %d\r\nFLUSHDB", 1 + i % 15);
        client_expect(tenant, "+OK\r\n+OK\r\n");
    }
    assert_in_range(event_log_last_id(n) - before, 20, 25);
    client_check(admin, "FLUSHDB", "+OK\r\n");
    assert_non_null(strstr(event_log_get(n, event_log_last_id(n))->text, "of database 0;"));
    client_check(admin, "FLUSHALL", "+OK\r\n");
    assert_non_null(strstr(event_log_get(n, event_log_last_id(n))->text, "FLUSHALL;"));
    cluster_deinit(&c);
}

static const char *last_event(const struct node *n)
{
    return event_log_get(n, event_log_last_id(n))->text;
}

TEST(swaps_and_deletions_by_pattern_are_recorded_and_routine_ones_hide_no_other)
{
    struct cluster c;
    cluster_init(&c, 1, 2, 1);
    const struct node *n = c.member[0].node;
    struct client *k = client_open(&c, 0);
    client_check(k, "SET a 1", "+OK\r\n");
    cluster_run(&c, 2000);
    uint64_t before = event_log_last_id(n);
    client_check(k, "DELMATCH absent*", ":0\r\n");
    client_check(k, "SWAPDB 2 3", "+OK\r\n");
    assert_int_equal(event_log_last_id(n), before);
    for (int i = 0; i < 50; i++) {
        client_check(k, "SET cache:1 1", "+OK\r\n");
        client_check(k, "DELMATCH cache:*", ":1\r\n");
    }
    assert_in_range(event_log_last_id(n) - before, 10, 12);
    assert_non_null(strstr(last_event(n), "DELMATCH of a prefix in database 0; the restore point"));
    client_check(k, "SWAPDB 4 0", "+OK\r\n");
    assert_non_null(strstr(last_event(n), "SWAPDB of databases 0,4; the restore point"));
    client_check(k, "SET a 1", "+OK\r\n");
    client_check(k, "DELMATCH *", ":1\r\n");
    assert_non_null(strstr(last_event(n), "DELMATCH in database 0; the restore point"));
    cluster_deinit(&c);
}
