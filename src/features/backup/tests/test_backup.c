/* Continuous backup on simulated nodes with a store in memory. Each test writes distinct keys, and
 * then replays the archive to times at which it knows their number. */
#include "node/cluster.h"

#include "features/backup/archive/catalog.h"
#include "features/backup/archive/clock_shift.h"
#include "features/backup/archive/dispute.h"
#include "features/backup/archive/index.h"
#include "object_store/object_memory.h"
#include "features/backup/archive/replay.h"
#include "base/hash.h"
#include "base/mem.h"
#include "crypto/keyring.h"
#include "features/backup/node/coordinator.h"
#include "node/core/settings.h"
#include "node/groups/groups.h"
#include "ring/parameters.h"
#include "features/backup/node/settings.h"

#define MOMENTS_MAX 32

#define AWAIT(t, condition)                                                                        \
    for (int waited_ms = 0; !(condition); waited_ms += 50) {                                       \
        if (waited_ms > 60000) fail_msg("timed out: " #condition);                                 \
        cluster_run(&(t)->c, 50);                                                                  \
    }

struct moment {
    int64_t ms;
    int keys;
};

struct fixture {
    struct cluster c;
    struct object_bucket *bucket;
    struct object_store *store[CLUSTER_MAX], *reader;
    struct keyring *keyring[CLUSTER_MAX];
    struct master_keys *restore_keys;
    struct buf settings;
    struct client *client;
    uint32_t through; /* the client's node */
    int keys;
    struct moment moment[MOMENTS_MAX];
    int moment_count;
};

/* ---- set-up ---- */

static void prepare(struct fixture *t, uint32_t nodes, uint32_t groups, uint32_t replicas)
{
    struct setting_key key;
    *t = (struct fixture){.bucket = object_bucket_new(1)};
    t->reader = object_memory_open(t->bucket);
    assert_true(setting_find(BYTES("backup-point-interval-ms"), &key));
    assert_true(setting_append(&key, BYTES("200"), &t->settings, NULL));
    cluster_prepare(&t->c, nodes, groups, replicas);
    for (uint32_t i = 0; i < nodes; i++) {
        struct node_config *config = &t->c.member[i].config;
        config->backup_store = t->store[i] = object_memory_open(t->bucket);
        config->startup_settings = buf_bytes(&t->settings);
        /* Without the backup, a node would soon recycle every entry. */
        config->wal_segment_bytes = 128u << 10;
        config->wal_quota_bytes = 256u << 10;
    }
}

/* Gives the nodes from `first` to `last` an option, which counts from their next start. `list`
 * holds all their options. */
static void give_option(struct fixture *t, uint32_t first, uint32_t last, struct buf *list,
                        const char *name, const char *value)
{
    parameters_append(list, bytes_str(name), bytes_str(value));
    for (uint32_t i = first; i <= last; i++)
        t->c.member[i].config.startup_settings = buf_bytes(list);
}

static struct node *node_of(struct fixture *t)
{
    return t->c.member[t->through].node;
}

static const struct backup_status *status(struct fixture *t)
{
    return backup_status(node_of(t));
}

static void connect_to(struct fixture *t, uint32_t node)
{
    t->client = client_open(&t->c, t->through = node);
}

static void boot(struct fixture *t)
{
    for (uint32_t i = 0; i < t->c.nodes; i++) cluster_start(&t->c, i);
    cluster_settle(&t->c);
    connect_to(t, 0);
    AWAIT(t, node_of(t)->ring.epoch);
    client_check(t->client, "SYNOD SET moves-max 0", "+OK\r\n");
}

static void start(struct fixture *t, uint32_t nodes, uint32_t groups, uint32_t replicas)
{
    prepare(t, nodes, groups, replicas);
    boot(t);
    AWAIT(t, status(t)->state == BACKUP_RUNNING);
}

static void start_with_option(struct fixture *t, uint32_t nodes, uint32_t groups, const char *name,
                              const char *value)
{
    prepare(t, nodes, groups, nodes);
    give_option(t, 0, nodes - 1, &t->settings, name, value);
    boot(t);
    AWAIT(t, status(t)->state == BACKUP_RUNNING);
}

static void stop(struct fixture *t)
{
    cluster_deinit(&t->c);
    master_keys_free(t->restore_keys);
    for (uint32_t i = 0; i < CLUSTER_MAX; i++) keyring_free(t->keyring[i]);
    for (uint32_t i = 0; i < CLUSTER_MAX; i++) object_store_close(t->store[i]);
    object_store_close(t->reader);
    object_bucket_free(t->bucket);
    buf_deinit(&t->settings);
}

static void set_reachable(struct fixture *t, bool reachable)
{
    for (uint32_t i = 0; i < CLUSTER_MAX && t->store[i]; i++)
        object_memory_set_faults(t->store[i], (struct object_faults){.unreachable = !reachable});
}

/* ---- writing and checking ---- */

/* Writes `count` new keys of about 4 KiB, and records the moment after them. */
static void write_keys(struct fixture *t, int count)
{
    for (int i = 0; i < count; i++) {
        client_sendf(t->client, "SET k%d %04000d", t->keys++, 0);
        client_expect(t->client, "+OK\r\n");
    }
    cluster_run(&t->c, 20);
    assert_true(t->moment_count < MOMENTS_MAX);
    t->moment[t->moment_count++] =
        (struct moment){WORLD_EPOCH_MS + (int64_t)(world_now(t->c.w) / MILLISECOND), t->keys};
    cluster_run(&t->c, 20);
}

static struct catalog *load(struct fixture *t)
{
    struct catalog *catalog;
    struct object_error error;
    struct archive archive = {t->reader, status(t)->cluster, t->restore_keys};
    if (catalog_load(&archive, &catalog, &error) != ARCHIVE_OK) fail_msg("%s", error.text);
    return catalog;
}

/* Returns the number of keys at the restore point, or -1 if it cannot be restored. */
static int restored_keys(struct fixture *t, int64_t ms)
{
    struct catalog *catalog = load(t);
    struct engine_mem_disk *disk = engine_mem_disk_new();
    struct engine *e = engine_mem_open(disk);
    struct replay_result result;
    struct engine_iter *rows;
    struct bytes key, value;
    int keys = -1;
    if (replay_run(&(struct replay_options){.catalog = catalog, .to_ms = ms, .engine = e},
                   &result)) {
        assert_int_equal(engine_scan_new(e, NULL, BYTES("\0\0"), BYTES("\xff"), &rows),
                         ENGINE_FOUND);
        for (keys = 0; engine_iter_next(e, rows, &key, &value) == ENGINE_FOUND;)
            keys += keys_is_meta(key);
        engine_iter_free(e, rows);
    }
    engine_close(e);
    engine_mem_disk_free(disk);
    catalog_free(catalog);
    return keys;
}

/* Checks the recorded moments from number `first` on. */
static void expect_moments(struct fixture *t, int first)
{
    AWAIT(t, status(t)->point_ms >= t->moment[t->moment_count - 1].ms);
    for (int i = first; i < t->moment_count; i++)
        assert_int_equal(restored_keys(t, t->moment[i].ms), t->moment[i].keys);
}

/* Checks all moments, which the log after the only full backup must provide. */
static void expect_continuous(struct fixture *t)
{
    expect_moments(t, 0);
    assert_int_equal(status(t)->gaps, 0);
    assert_int_equal(status(t)->fulls, 1);
}

static void command(struct fixture *t, const char *line)
{
    struct buf storage = {0};
    client_sendf(t->client, "%s", line);
    struct bytes reply = client_reply(t->client, &storage);
    if (reply.data[0] == '-') fail_msg("%s: %.*s", line, (int)reply.size, reply.data);
    buf_deinit(&storage);
}

static int64_t request_full(struct fixture *t)
{
    struct buf storage = {0};
    int64_t ms = 0;
    client_sendf(t->client, "SYNOD BACKUP CREATE");
    struct bytes reply = client_reply(t->client, &storage);
    assert_true(bytes_to_i64(bytes_of(reply.data + 1, reply.size - 3), &ms));
    buf_deinit(&storage);
    return ms;
}

static void split(struct fixture *t)
{
    command(t, "SYNOD GROUP SPLIT 1");
    AWAIT(t, group_of(node_of(t), 1)->row.slot_hi < SLOT_COUNT);
    cluster_settle(&t->c);
}

static void merge(struct fixture *t)
{
    command(t, "SYNOD GROUP MERGE 1");
    AWAIT(t, group_of(node_of(t), 1)->row.slot_hi == SLOT_COUNT);
}

/* ---- tests ---- */

TEST(every_moment_can_be_restored_within_two_intervals)
{
    struct fixture t;
    start(&t, 3, 4, 3);
    for (int i = 0; i < 5; i++) {
        write_keys(&t, 20);
        cluster_run(&t.c, 400);
        assert_int_equal(restored_keys(&t, t.moment[i].ms), t.keys);
    }
    expect_continuous(&t);
    assert_true(backup_point_age_ms(node_of(&t)) < 600);
    stop(&t);
}

TEST(a_cluster_of_another_size_starts_from_the_backup_while_the_old_one_runs)
{
    struct fixture t;
    struct cluster copy;
    start(&t, 1, 2, 1);
    write_keys(&t, 5);
    expect_continuous(&t);
    cluster_prepare_beside(&copy, &t.c, 3, 3, 3);
    cluster_restore(&copy, &(struct archive){t.reader, status(&t)->cluster},
                    (struct restored_point){0});
    client_sendf(t.client, "SET later 1");
    for (uint32_t i = 0; i < copy.nodes; i++) cluster_start(&copy, i);
    cluster_settle(&copy);
    assert_int_equal(t.client->got.size, strlen("+OK\r\n"));
    client_check(client_open(&copy, 2), "DBSIZE", ":5\r\n");
    cluster_deinit(&copy);
    stop(&t);
}

TEST(an_uploader_caches_new_entries_until_it_has_uploaded_them)
{
    struct fixture t;
    start(&t, 1, 1, 1);
    write_keys(&t, 1);
    expect_continuous(&t);
    size_t cached = 0;
    for (int i = 0; i < 5; i++) write_keys(&t, 1), cached += backup_of(node_of(&t))->tails.bytes;
    assert_true(cached >= 4000);
    expect_continuous(&t);
    assert_true(backup_of(node_of(&t))->tails.bytes < 4000);
    stop(&t);
}

TEST(an_idle_cluster_stores_one_small_index_per_interval)
{
    struct fixture t;
    start(&t, 3, 4, 3);
    cluster_run(&t.c, 1000);
    struct object_bucket_stats before = object_bucket_stats(t.bucket);
    cluster_run(&t.c, 4000);
    struct object_bucket_stats after = object_bucket_stats(t.bucket);
    assert_in_range(after.puts - before.puts, 18, 21);
    assert_true(after.put_bytes - before.put_bytes < 20 * 400);
    assert_true(backup_point_age_ms(node_of(&t)) < 600);
    stop(&t);
}

TEST(a_long_idle_period_needs_fewer_indexes_and_a_write_ends_it)
{
    struct fixture t;
    start_with_option(&t, 3, 2, "backup-check-rate", "0"); /* Saving its progress is a write. */
    cluster_run(&t.c, 14000);
    uint64_t puts = object_bucket_stats(t.bucket).puts;
    for (int i = 0; i < 40; i++) {
        cluster_run(&t.c, 100);
        assert_string_equal(status(&t)->error, "");
        assert_true(backup_point_age_ms(node_of(&t)) < 1500);
    }
    assert_in_range(object_bucket_stats(t.bucket).puts - puts, 4, 6);
    for (int i = 0; i < 3; i++) {
        write_keys(&t, 1);
        cluster_run(&t.c, 500);
        assert_true(status(&t)->point_ms >= t.moment[t.moment_count - 1].ms);
    }
    expect_moments(&t, 0);
    stop(&t);
}

TEST(a_new_coordinator_resumes_the_log_and_a_requested_full_backup)
{
    struct fixture t;
    start(&t, 3, 2, 3);
    for (int i = 0; i < 3; i++) {
        uint32_t leader = cluster_leader(&t.c, 0);
        connect_to(&t, (leader + 1) % 3);
        write_keys(&t, 10);
        int64_t requested_ms = i == 2 ? request_full(&t) : 0;
        cluster_kill(&t.c, leader);
        cluster_settle(&t.c);
        write_keys(&t, 10);
        AWAIT(&t, status(&t)->last_full_ms >= requested_ms);
        expect_moments(&t, 0);
        cluster_start(&t.c, leader);
        cluster_run(&t.c, 2000);
    }
    assert_int_equal(status(&t)->gaps, 0);
    assert_int_equal(status(&t)->fulls, 2);
    stop(&t);
}

TEST(the_log_continues_across_splits_and_merges)
{
    struct fixture t;
    start(&t, 3, 2, 3);
    for (int i = 0; i < 2; i++) {
        write_keys(&t, 10);
        split(&t);
        write_keys(&t, 10);
        merge(&t);
    }
    write_keys(&t, 10);
    expect_continuous(&t);
    stop(&t);
}

TEST(splits_and_merges_do_not_wait_for_a_dead_store_and_lose_nothing)
{
    struct fixture t;
    start(&t, 3, 2, 3);
    set_reachable(&t, false);
    for (int i = 0; i < 2; i++) {
        split(&t);
        write_keys(&t, 60);
        merge(&t);
        write_keys(&t, 60);
    }
    assert_int_equal(status(&t)->state, BACKUP_FAILING);
    assert_true(status(&t)->errors > 0 && status(&t)->point_ms < t.moment[0].ms);
    for (uint32_t i = 0; i < 3; i++) cluster_kill(&t.c, i);
    boot(&t);
    assert_true(wal_has_group(node_of(&t)->wal, 2));
    set_reachable(&t, true);
    expect_continuous(&t);
    AWAIT(&t, status(&t)->state == BACKUP_RUNNING && !wal_has_group(node_of(&t)->wal, 2));
    stop(&t);
}

/* Returns a coordinator with two cursors, to which node `n` has just offered one log. */
static struct backup_coordinator *fake_coordinator_new(struct node *n,
                                                       const struct log_cursor *cursors,
                                                       const struct log_offer *offer)
{
    struct backup_coordinator *c = mem_zalloc(sizeof *c);
    c->backup = backup_of(n);
    buf_append(&c->view.cursors, cursors, 2 * sizeof *cursors);
    struct uploader *u = assign_uploader(c, n->identity.node);
    buf_append(&u->report.offers, offer, sizeof *offer);
    u->reported_at = n->now;
    return c;
}

static void fake_coordinator_free(struct backup_coordinator *c)
{
    buf_deinit(&assign_uploader(c, c->backup->node->identity.node)->report.offers);
    buf_deinit(&c->view.cursors);
    mem_free(c);
}

/* Group 2 is archived up to its SEAL. The MERGE is in group 1's log, which no node can upload for a
 * minute, or whose upload takes that long. */
TEST(a_merge_that_waits_for_the_store_is_not_taken_for_a_lost_log)
{
    const struct log_cursor cursors[] = {{0, 100, 1, {.position = 10}, 1000},
                                         {100, SLOT_COUNT, 2, {.position = 20}, 1000}};
    const struct log_offer merged = {.end = {0, SLOT_COUNT, 1, {.position = 15}, 2000}, .first = 1};
    for (uint64_t is_slow = 0; is_slow < 2; is_slow++) {
        struct fixture t;
        SCOPED_BUF starts = {0};
        start(&t, 3, 2, 3);
        /* The real coordinator would reset the record of the stall on its own node. */
        struct node *n = t.c.member[(cluster_leader(&t.c, 0) + 1) % 3].node;
        struct backup_coordinator *c = fake_coordinator_new(n, cursors, &merged);
        struct uploader *u = assign_uploader(c, n->identity.node);
        u->report.can_upload = is_slow;
        u->log_order = is_slow;

        for (int round = 0; round < 60; round++) {
            cluster_run(&t.c, 1000);
            u->reported_at = n->now;
            assign_logs(c, &starts);
        }
        assert_int_equal(starts.size, 0);
        u->log_order = 0; /* an order that ends without progress proves the loss */
        assign_logs(c, &starts);
        assert_int_equal(starts.size > 0, is_slow);

        fake_coordinator_free(c);
        stop(&t);
    }
}

/* Group 1 has no cursor yet, and its log has passed the MERGE that group 2's slots wait for. */
TEST(a_log_that_starts_after_a_merge_also_starts_for_the_absorbed_slots)
{
    struct fixture t;
    struct buf starts = {0};
    const struct log_cursor cursors[] = {{0, 100}, {100, SLOT_COUNT, 2, {.position = 20}, 1000}};
    const struct log_offer merged = {.end = {0, SLOT_COUNT, 1, {.position = 15}, 2000}, .first = 1};
    start(&t, 3, 2, 3);
    struct node *n = node_of(&t);
    struct backup_coordinator *c = fake_coordinator_new(n, cursors, &merged);

    assign_logs(c, &starts);

    assert_int_equal(ARRAY_COUNT(starts, struct piece), 2);
    const struct piece *absorbed = &ARRAY_AT(starts, struct piece)[1];
    assert_true(absorbed->slot_lo == 100 && absorbed->group == 1 && absorbed->to_ts == 2000);
    buf_deinit(&starts);
    fake_coordinator_free(c);
    stop(&t);
}

/* Group 1 has split, and the child is not open yet. Without a start of their own, the child's slots
 * would need the entries of group 1 before that group's new cursor. */
TEST(no_log_starts_until_a_node_offers_the_child_of_a_split)
{
    struct fixture t;
    struct buf starts = {0};
    const struct log_cursor cursors[] = {{0, 100}, {100, SLOT_COUNT, 0, {.position = 5}, 1000}};
    const struct log_offer parent = {.end = {0, 200, 1, {.position = 15}, 2000}, .first = 1};
    const struct log_offer unsplit = {.end = {0, SLOT_COUNT, 1, {.position = 9}, 1500}, .first = 1};
    const struct log_offer child = {.end = {200, SLOT_COUNT, 2, {.position = 15}, 2000},
                                    .first = 1};
    start(&t, 3, 2, 3);
    struct node *n = node_of(&t);
    struct backup_coordinator *c = fake_coordinator_new(n, cursors, &parent);
    struct buf *offers = &assign_uploader(c, n->identity.node)->report.offers;

    assign_logs(c, &starts);
    assert_int_equal(starts.size, 0);
    buf_append(offers, &unsplit, sizeof unsplit); /* a replica that lags */
    assign_logs(c, &starts);
    assert_int_equal(starts.size, 0);
    buf_append(offers, &child, sizeof child);
    assign_logs(c, &starts);
    assert_int_equal(ARRAY_COUNT(starts, struct piece), 3);

    buf_deinit(&starts);
    fake_coordinator_free(c);
    stop(&t);
}

TEST(a_replica_keeps_its_unflushed_entries_until_its_removal_is_durable)
{
    struct fixture t;
    start(&t, 4, 1, 3);
    struct group *g = group_of(node_of(&t), 0);
    g->retention.flush_retry_at = UINT64_MAX; /* postpones flushes and the tombstone */
    write_keys(&t, 10);
    expect_continuous(&t);
    set_reachable(&t, false);
    write_keys(&t, 1);
    command(&t, "SYNOD GROUP MOVE 0 1 4");
    AWAIT(&t, g->lifecycle.dropping);
    logs_release_former(backup_of(node_of(&t)));
    assert_true(backup_keeps_log(node_of(&t), 0));
    assert_in_range(wal_first(node_of(&t)->wal, 0), 1, g->shard->flushed + 1);
    stop(&t);
}

TEST(a_node_uploads_the_log_of_a_replica_that_has_moved_away)
{
    struct fixture t;
    start(&t, 3, 1, 1);
    set_reachable(&t, false);
    write_keys(&t, 20);
    command(&t, "SYNOD GROUP MOVE 0 1 2");
    AWAIT(&t, !group_of(node_of(&t), 0)->replica);
    write_keys(&t, 20);
    cluster_kill(&t.c, 0);
    cluster_start(&t.c, 0);
    set_reachable(&t, true);
    expect_continuous(&t);
    AWAIT(&t, !wal_has_group(node_of(&t)->wal, 0));
    stop(&t);
}

/* Each node gets two new replicas. One restart interrupts a move, and one follows the last. */
TEST(the_log_survives_if_the_only_replica_moves_away_and_returns_during_an_outage)
{
    struct fixture t;
    start(&t, 3, 1, 1);
    set_reachable(&t, false);
    for (uint32_t i = 0; i < 4; i++) {
        write_keys(&t, 20);
        command(&t, i % 2 ? "SYNOD GROUP MOVE 0 2 1" : "SYNOD GROUP MOVE 0 1 2");
        if (i == 2) AWAIT(&t, backup_of(t.c.member[1].node)->logs.former.count == 2);
        if (i == 2) cluster_kill(&t.c, 1), cluster_start(&t.c, 1);
        AWAIT(&t, !group_of(t.c.member[i % 2].node, 0)->replica);
        cluster_run(&t.c, 1000);
    }
    for (uint32_t i = 0; i < 3; i++) cluster_kill(&t.c, i);
    boot(&t);
    write_keys(&t, 20);
    set_reachable(&t, true);
    expect_continuous(&t);
    for (uint32_t i = 0; i < 2; i++) AWAIT(&t, !backup_of(t.c.member[i].node)->logs.former.count);
    stop(&t);
}

TEST(the_unshipped_log_survives_a_restart_of_all_nodes)
{
    struct fixture t;
    start(&t, 3, 2, 3);
    set_reachable(&t, false);
    write_keys(&t, 150);
    for (uint32_t i = 0; i < 3; i++) cluster_kill(&t.c, i);
    boot(&t);
    write_keys(&t, 150);
    set_reachable(&t, true);
    expect_continuous(&t);
    stop(&t);
}

/* Checks that the report has exactly the ranges that the store has, which must not change. */
static void expect_reported_ranges(struct fixture *t, uint32_t expected)
{
    SCOPED_BUF storage = {0}, text = {0};
    uint32_t count;
    struct catalog *catalog = load(t);
    struct catalog_range *r = catalog_ranges(catalog, &count);
    assert_int_equal(count, expected);
    buf_printf(&text, "ranges\r\n*%u\r\n", count);
    for (uint32_t i = 0; i < count; i++)
        buf_printf(&text, "*2\r\n:%lld\r\n:%lld\r\n", (long long)r[i].from_ms,
                   (long long)r[i].to_ms);
    buf_printf(&text, "$5\r\nfulls\r\n*%u\r\n", (unsigned)status(t)->fulls);
    client_sendf(t->client, "SYNOD GATHER BACKUP");
    struct bytes reply = client_reply(t->client, &storage);
    assert_non_null(memmem(reply.data, reply.size, text.data, text.size));
    mem_free(r);
    catalog_free(catalog);
}

TEST(beyond_the_log_limit_a_gap_is_recorded_and_a_full_backup_follows)
{
    struct fixture t;
    struct wal_stats wal;
    start_with_option(&t, 3, 2, "backup-log-limit", "300kb");
    write_keys(&t, 10);
    expect_continuous(&t);
    set_reachable(&t, false);
    for (int i = 0; i < 10; i++) write_keys(&t, 50), cluster_run(&t.c, 200);
    wal_stats(node_of(&t)->wal, &wal);
    assert_true(wal.segments <= 8);
    expect_reported_ranges(&t, 1);
    set_reachable(&t, true);
    AWAIT(&t, status(&t)->fulls == 2 && status(&t)->state == BACKUP_RUNNING);
    write_keys(&t, 10);
    expect_moments(&t, t.moment_count - 1);
    assert_int_equal(status(&t)->gaps, 1);
    assert_int_equal(restored_keys(&t, t.moment[0].ms), 10);
    assert_int_equal(restored_keys(&t, t.moment[1].ms), -1);
    set_reachable(&t, false);
    cluster_run(&t.c, 1000);
    expect_reported_ranges(&t, 2);
    stop(&t);
}

TEST(the_wait_for_the_log_of_an_absent_node_ends_although_the_coordinator_keeps_changing)
{
    struct fixture t;
    SCOPED_BUF reply = {0};
    start_with_option(&t, 3, 1, "backup-log-limit", "300kb");
    set_reachable(&t, false);
    for (int i = 0; i < 10; i++) write_keys(&t, 50), cluster_run(&t.c, 200);
    cluster_kill(&t.c, 2);
    set_reachable(&t, true);
    for (int i = 0; i < 6; i++) { /* the wait takes 6 s */
        client_sendf(t.client, "SYNOD GROUP TRANSFER 0 %d", 1 + i % 2);
        (void)client_reply(t.client, &reply);
        cluster_run(&t.c, 2500);
    }
    assert_int_equal(status(&t)->gaps, 1);
    stop(&t);
}

static void start_with_quota(struct fixture *t, uint64_t wal_quota_bytes)
{
    prepare(t, 1, 1, 1);
    t->c.member[0].config.wal_quota_bytes = wal_quota_bytes;
    boot(t);
    AWAIT(t, status(t)->state == BACKUP_RUNNING);
}

/* Lets other files take all space of the first node's disk that is or becomes free, or deletes
 * them. */
static void set_disk_full(struct fixture *t, bool full)
{
    struct world_disk *disk = world_disk(t->c.w, 0);
    disk->taken = full ? disk->capacity : 0;
    AWAIT(t, node_of(t)->wal_status.full == full);
}

static bool has_first_unshipped_entry(struct fixture *t)
{
    const struct log_cursor *cursor = map_get(&backup_of(node_of(t))->logs.oldest, 0);
    uint64_t first = wal_first(node_of(t)->wal, 0);
    return first && first <= cursor->entry.position + 1;
}

TEST(a_disk_that_is_briefly_full_causes_no_gap)
{
    struct fixture t;
    start_with_quota(&t, 2u << 20);
    set_reachable(&t, false);
    write_keys(&t, 5);
    cluster_run(&t.c, 6000);
    set_disk_full(&t, true);
    cluster_run(&t.c, 3000);
    set_disk_full(&t, false);
    set_reachable(&t, true);
    write_keys(&t, 5);
    expect_continuous(&t);
    stop(&t);
}

TEST(a_full_disk_releases_the_log_beyond_the_quota_at_once_and_the_rest_later)
{
    for (int exceeds_quota = 0; exceeds_quota < 2; exceeds_quota++) {
        struct fixture t;
        start_with_quota(&t, 2u << 20);
        set_reachable(&t, false);
        write_keys(&t, exceeds_quota ? 600 : 5);
        set_disk_full(&t, true);
        cluster_run(&t.c, 3000);
        assert_int_equal(has_first_unshipped_entry(&t), !exceeds_quota);
        AWAIT(&t, !has_first_unshipped_entry(&t));
        set_disk_full(&t, false);
        set_reachable(&t, true);
        AWAIT(&t, status(&t)->fulls == 2 && status(&t)->state == BACKUP_RUNNING);
        write_keys(&t, 1);
        expect_moments(&t, 1);
        stop(&t);
    }
}

TEST(an_outage_of_the_target_does_not_fill_a_small_disk)
{
    struct fixture t;
    start_with_quota(&t, 1u << 30);
    int64_t free_bytes = io_disk_free_bytes(world_io(t.c.w, 0));
    world_disk(t.c.w, 0)->taken = (uint64_t)free_bytes - (8u << 20);
    set_reachable(&t, false);
    cluster_run(&t.c, 6000);
    for (int i = 0; i < 300; i++) {
        client_sendf(t.client, "SET k %050000d", i);
        client_expect(t.client, "+OK\r\n");
        cluster_run(&t.c, 20);
    }
    assert_false(has_first_unshipped_entry(&t));
    stop(&t);
}

/* The test gives the archive to the new coordinator, which would otherwise be fenced. An unsafe
 * recovery of another group than group 0 replaces a log in the same way. */
TEST(a_log_that_was_set_back_causes_a_gap_instead_of_a_mixed_history)
{
    struct fixture t;
    start(&t, 1, 1, 1);
    write_keys(&t, 5);
    cluster_kill(&t.c, 0);
    cluster_copy_disk(&t.c, 0);
    boot(&t);
    write_keys(&t, 5);
    expect_continuous(&t);
    cluster_kill(&t.c, 0);
    cluster_restore_disk(&t.c, 0);
    set_reachable(&t, false); /* until the new log is longer than the archived one */
    boot(&t);
    t.keys = 5;
    write_keys(&t, 40);
    AWAIT(&t, status(&t)->cluster);
    struct catalog *catalog = load(&t);
    assert_int_equal(catalog_claim(catalog, backup_of(node_of(&t))->coordinator->owner, 0,
                                   &(struct object_error){0}),
                     ARCHIVE_OK);
    catalog_free(catalog);
    set_reachable(&t, true);
    AWAIT(&t, status(&t)->fulls == 2 && status(&t)->state == BACKUP_RUNNING);
    assert_int_equal(status(&t)->gaps, 1);
    write_keys(&t, 1);
    expect_moments(&t, 3);
    stop(&t);
}

TEST(full_backups_follow_the_schedule_and_old_ones_are_deleted)
{
    struct fixture t;
    start_with_option(&t, 3, 2, "backup-retention-seconds", "2");
    command(&t, "CONFIG SET backup-full-interval-seconds 1");
    for (int i = 0; i < 10; i++) write_keys(&t, 5), cluster_run(&t.c, 1000);
    uint64_t objects = object_bucket_stats(t.bucket).objects;
    for (int i = 0; i < 10; i++) write_keys(&t, 5), cluster_run(&t.c, 1000);
    assert_in_range(status(&t)->fulls, 2, 4);
    assert_true(object_bucket_stats(t.bucket).objects < objects * 3 / 2);
    assert_int_equal(restored_keys(&t, t.moment[10].ms), -1);
    expect_moments(&t, 19);
    stop(&t);
}

static void expect_refusal(struct fixture *t, const char *line)
{
    struct buf storage = {0};
    client_sendf(t->client, "%s", line);
    struct bytes reply = client_reply(t->client, &storage);
    assert_true(bytes_glob(BYTES("-ERR *cannot weaken the backup*"), reply, false));
    buf_deinit(&storage);
}

static void expect_unconfirmed(struct fixture *t, const char *line)
{
    SCOPED_BUF storage = {};
    struct client *k = client_open(&t->c, 0);
    client_sendf(k, "%s", line);
    assert_true(bytes_glob(BYTES("-ERR*--force*"), client_reply(k, &storage), false));
}

/* Makes full backups for longer than a retention of 1 s. */
static void make_fulls(struct fixture *t)
{
    for (int i = 0; i < 3; i++) {
        int64_t requested_ms = request_full(t);
        AWAIT(t, status(t)->last_full_ms >= requested_ms);
        cluster_run(&t->c, 1000);
    }
}

TEST(no_client_command_expires_a_restore_point_within_the_default_retention)
{
    struct fixture t;
    start(&t, 1, 1, 1);
    write_keys(&t, 5);
    expect_refusal(&t, "CONFIG SET backup-retention-seconds 604799");
    expect_refusal(&t, "CONFIG SET backup-log-limit 1gb");
    expect_refusal(&t, "CONFIG SET backup-point-interval-ms 1001");
    command(&t, "CONFIG SET backup-retention-seconds 0 backup-log-limit 8gb");
    expect_refusal(&t, "CONFIG SET backup-retention-seconds 604799 force yes");
    expect_unconfirmed(&t, "CONFIG SET backup-retention-seconds 365d");
    expect_unconfirmed(&t, "CONFIG RESET backup-retention-seconds");
    for (int i = 0; i < 2; i++) {
        client_sendf(t.client, "CONFIG SET force yes%s", i ? " timeout 5" : "");
        client_expect(t.client,
                      "-ERR CONFIG SET failed (possibly related to argument 'force') - it "
                      "only confirms a change of backup-retention-seconds\r\n");
    }
    command(&t, "CONFIG SET backup-retention-seconds 7d force yes");
    command(&t, "CONFIG RESET backup-retention-seconds");
    command(&t, "CONFIG SET backup-full-interval-seconds 0");
    assert_int_equal(retention_of(node_of(&t)).fulls, 7);
    command(&t, "FLUSHALL");
    make_fulls(&t);
    expect_moments(&t, 0);
    assert_false(retention_admits_full(CATALOG_FULLS_MAX - 1, false));
    assert_true(retention_admits_full(CATALOG_FULLS_MAX - 1, true));
    assert_false(retention_admits_full(CATALOG_FULLS_MAX, true));
    stop(&t);
}

/* Starts three nodes. The last has the given retention, in `options`, and the others 1 s. */
static void boot_with_odd_retention(struct fixture *t, uint32_t replicas, struct buf *options,
                                    const char *seconds)
{
    prepare(t, 3, 1, replicas);
    *options = buf_copy(buf_bytes(&t->settings));
    give_option(t, 0, 1, &t->settings, "backup-retention-seconds", "1");
    give_option(t, 2, 2, options, "backup-retention-seconds", seconds);
    boot(t);
}

TEST(the_longest_retention_of_any_node_counts_even_while_that_node_is_down)
{
    struct fixture t;
    struct buf longer;
    boot_with_odd_retention(&t, 3, &longer, "1000");
    AWAIT(&t, status(&t)->state == BACKUP_RUNNING);
    write_keys(&t, 5);
    command(&t, "CONFIG SET backup-retention-seconds 1");
    assert_int_equal(setting_number(t.c.member[2].node, backup_setting(SETTING_BACKUP_RETENTION_S)),
                     1000);
    for (uint32_t i = 0; i < 3; i++) cluster_kill(&t.c, i);
    for (uint32_t i = 0; i < 2; i++) cluster_start(&t.c, i);
    cluster_settle(&t.c);
    connect_to(&t, 0);
    make_fulls(&t);
    expect_moments(&t, 0);

    t.c.member[2].config.startup_settings = buf_bytes(&t.settings);
    cluster_start(&t.c, 2);
    make_fulls(&t);
    expect_moments(&t, 0); /* the lower option is not confirmed yet */
    command(&t, "CONFIG SET backup-retention-seconds 1 force yes");
    AWAIT(&t, status(&t)->fulls <= 2);
    assert_int_equal(restored_keys(&t, t.moment[0].ms), -1);
    stop(&t);
    buf_deinit(&longer);
}

TEST(the_retention_of_a_removed_node_counts_until_another_node_starts)
{
    struct fixture t;
    struct buf all;
    boot_with_odd_retention(&t, 1, &all, "0");
    AWAIT(&t, retention_of(node_of(&t)).duration_ms == 0);
    cluster_run(&t.c, 3000); /* until each node has checked the records once */
    command(&t, "SYNOD SET moves-max 4");
    command(&t, "SYNOD NODE REMOVE 3");
    t.c.member[2].may_exit = true;
    AWAIT(&t, !node_is_member(node_of(&t), 3) && !node_is_member(t.c.member[1].node, 3));
    command(&t, "CONFIG SET backup-retention-seconds 2");
    cluster_run(&t.c, 3000);
    assert_int_equal(retention_of(node_of(&t)).duration_ms, 0);
    cluster_kill(&t.c, 1);
    cluster_start(&t.c, 1);
    AWAIT(&t, !setting_number(node_of(&t), backup_setting(SETTING_BACKUP_RETENTION_S)));
    command(&t, "CONFIG SET backup-retention-seconds 2 force yes");
    assert_int_equal(retention_of(node_of(&t)).duration_ms, 2000);
    stop(&t);
    buf_deinit(&all);
}

TEST(a_shorter_retention_frees_space_on_a_full_target)
{
    struct fixture t;
    start_with_option(&t, 1, 1, "backup-retention-seconds", "1");
    command(&t, "CONFIG SET backup-retention-seconds 1000");
    int64_t requested_ms = request_full(&t);
    AWAIT(&t, status(&t)->last_full_ms >= requested_ms);
    cluster_run(&t.c, 2000);
    object_memory_set_faults(t.store[0], (struct object_faults){.put_bytes_max = 600});
    write_keys(&t, 1);
    for (int i = 0; i < 100; i++) {
        char line[64];
        snprintf(line, sizeof line, "SET r%d %llx", i, (unsigned long long)hash_mix((uint64_t)i));
        command(&t, line);
    }
    AWAIT(&t, status(&t)->errors > 5);
    uint64_t objects = object_bucket_stats(t.bucket).objects;
    command(&t, "CONFIG SET backup-retention-seconds 1 force yes");
    AWAIT(&t, status(&t)->fulls == 1 && object_bucket_stats(t.bucket).objects < objects);
    stop(&t);
}

TEST(a_start_with_a_clock_far_ahead_keeps_the_history_and_is_reported)
{
    const int64_t year_ms = 365 * 86400000LL;
    struct fixture t;
    start(&t, 1, 1, 1);
    write_keys(&t, 5);
    int64_t requested_ms = request_full(&t);
    AWAIT(&t, status(&t)->last_full_ms >= requested_ms);
    for (int sign = 1; sign >= -1; sign -= 2) {
        cluster_kill(&t.c, 0);
        world_wall_jump(t.c.w, 0, sign * year_ms);
        boot(&t);
        AWAIT(&t, status(&t)->last_full_ms > requested_ms + year_ms);
        cluster_run(&t.c, 1000);
    }
    expect_moments(&t, 0);
    assert_non_null(strstr(status(&t)->error, "s too late"));
    stop(&t);
}

static bool is_shifted(struct fixture *t, int moment, struct clock_shift *shift)
{
    struct object_error error;
    struct catalog *catalog = load(t);
    int64_t true_ms = WORLD_EPOCH_MS + (int64_t)(world_now(t->c.w) / MILLISECOND);
    enum archive_result result =
        clock_shift_find(catalog, t->moment[moment].ms, true_ms, shift, &error);
    catalog_free(catalog);
    assert_true(result == ARCHIVE_OK || result == ARCHIVE_END);
    return result == ARCHIVE_OK;
}

TEST(times_that_a_wrong_clock_has_shifted_are_recognized)
{
    enum { BEFORE, DURING, AFTER, CAUGHT_UP };
    struct fixture t;
    struct clock_shift shift;
    start(&t, 1, 1, 1);
    write_keys(&t, 1);
    expect_moments(&t, 0);
    for (int sign = 1; sign >= -1; sign -= 2) {
        cluster_kill(&t.c, 0);
        world_wall_jump(t.c.w, 0, sign * 30000);
        boot(&t);
        cluster_run(&t.c, 2000);
        write_keys(&t, 1);
        cluster_run(&t.c, 1000);
        assert_true(is_shifted(&t, DURING, &shift));
    }
    command(&t, "SET later 1");
    cluster_run(&t.c, 65000);
    write_keys(&t, 1);
    cluster_run(&t.c, 1000);
    assert_false(is_shifted(&t, BEFORE, &shift));
    assert_false(is_shifted(&t, CAUGHT_UP, &shift));
    assert_true(is_shifted(&t, DURING, &shift));
    assert_true(is_shifted(&t, AFTER, &shift));
    assert_int_equal(restored_keys(&t, clock_shift_point_ms(&shift, t.moment[AFTER].ms)), 3);
    stop(&t);
}

TEST(times_at_which_the_clock_was_unset_are_recognized)
{
    enum { BEFORE, DURING, AFTER };
    const int64_t to_1970_ms = 30000 - WORLD_EPOCH_MS;
    struct fixture t;
    struct clock_shift shift;
    start(&t, 1, 1, 1);
    write_keys(&t, 1);
    expect_moments(&t, 0);
    cluster_run(&t.c, 3000);
    command(&t, "SET last 1");
    cluster_kill(&t.c, 0);
    cluster_run(&t.c, 20000);
    world_wall_jump(t.c.w, 0, to_1970_ms);
    boot(&t);
    write_keys(&t, 1);
    t.moment[DURING].ms = WORLD_EPOCH_MS + (int64_t)(world_now(t.c.w) / MILLISECOND);
    cluster_run(&t.c, 25000);
    assert_true(is_shifted(&t, DURING, &shift) && shift.was_unset);
    world_wall_jump(t.c.w, 0, -to_1970_ms);
    cluster_run(&t.c, 5000);
    write_keys(&t, 1);
    cluster_run(&t.c, 1000);
    assert_false(is_shifted(&t, BEFORE, &shift));
    assert_true(is_shifted(&t, DURING, &shift) && shift.was_unset);
    assert_false(is_shifted(&t, AFTER, &shift));
    stop(&t);
}

TEST(an_unset_clock_is_remembered_if_the_node_restarts_before_it_reaches_the_target)
{
    enum { BEFORE, DURING };
    const int64_t to_1970_ms = 30000 - WORLD_EPOCH_MS;
    struct fixture t;
    struct clock_shift shift;
    start(&t, 1, 1, 1);
    write_keys(&t, 1);
    expect_moments(&t, 0);
    cluster_run(&t.c, 3000);
    cluster_kill(&t.c, 0);
    cluster_run(&t.c, 20000);
    set_reachable(&t, false);
    world_wall_jump(t.c.w, 0, to_1970_ms);
    boot(&t);
    write_keys(&t, 1);
    cluster_kill(&t.c, 0);
    world_wall_jump(t.c.w, 0, -to_1970_ms);
    set_reachable(&t, true);
    boot(&t);
    AWAIT(&t, !node_of(&t)->identity.clock_was_unset);
    assert_false(is_shifted(&t, BEFORE, &shift));
    assert_true(is_shifted(&t, DURING, &shift) && shift.was_unset);
    stop(&t);
}

static bool has_shift_record(struct fixture *t, struct clock_shift shift)
{
    char name[OBJECT_NAME_MAX];
    struct buf raw = {0};
    archive_name(status(t)->cluster, "clock", (uint64_t)clock_shift_end_ms(&shift), name);
    enum object_status got =
        object_store_get(t->reader, name, SIZE_MAX, &raw, &(struct object_error){0});
    buf_deinit(&raw);
    return got == OBJECT_DONE;
}

/* The first shift has not ended by its own record, but the last reading overrides it. */
TEST(expired_records_of_wrong_clocks_are_pruned_except_for_the_latest_reading)
{
    const int64_t ms = WORLD_EPOCH_MS;
    const struct clock_shift shifts[] = {{ms - 900000, ms + 900000},
                                         {ms - 800000, ms - 780000},
                                         {ms - 700000, ms - 400000},
                                         {ms - 600000, ms - 580000}};
    struct fixture t;
    start_with_option(&t, 1, 1, "backup-retention-seconds", "1");
    struct catalog *catalog = load(&t);
    for (int i = 0; i < 4; i++)
        assert_int_equal(clock_shift_record(catalog, shifts[i], &(struct object_error){0}),
                         ARCHIVE_OK);
    catalog_free(catalog);
    command(&t, "CONFIG SET backup-full-interval-seconds 1");
    AWAIT(&t, !has_shift_record(&t, shifts[1]) && !has_shift_record(&t, shifts[2]));
    write_keys(&t, 1);
    cluster_run(&t.c, 1000);
    assert_true(has_shift_record(&t, shifts[0]) && has_shift_record(&t, shifts[3]));
    assert_false(is_shifted(&t, 0, &(struct clock_shift){0}));
    stop(&t);
}

TEST(a_restore_point_that_ages_without_an_error_is_reported)
{
    struct fixture t;
    start(&t, 3, 3, 1);
    uint32_t coordinator = cluster_leader(&t.c, 0), other = cluster_leader(&t.c, 1);
    assert_int_not_equal(other, coordinator);
    connect_to(&t, coordinator);
    assert_string_equal(status(&t)->error, "");
    cluster_kill(&t.c, other);
    AWAIT(&t, strstr(status(&t)->error, "the uploads are behind"));
    cluster_start(&t.c, other);
    AWAIT(&t, !status(&t)->error[0]);
    stop(&t);
}

/* Deletes an object, or all objects of a folder. `ctx` is the store. */
static bool delete_entry(void *ctx, const struct object_entry *entry)
{
    struct object_error error;
    struct object_listing folder = {.prefix = entry->name, .each = delete_entry, .ctx = ctx};
    bool is_folder = entry->name[strlen(entry->name) - 1] == '/';
    assert_int_equal(is_folder ? object_store_list(ctx, &folder, &error)
                               : object_store_delete(ctx, entry->name, &error),
                     OBJECT_DONE);
    return true;
}

TEST(the_backup_starts_anew_if_its_objects_are_deleted_under_load)
{
    struct fixture t;
    struct object_error error;
    start(&t, 1, 1, 1);
    struct object_listing all = {.prefix = "", .each = delete_entry, .ctx = t.reader};
    /* The next call to the store is an append or an upload, depending on the phase of the round. */
    for (uint32_t phase_ms = 0; phase_ms < 200; phase_ms += 50) {
        int64_t point_ms = status(&t)->point_ms;
        AWAIT(&t, status(&t)->point_ms > point_ms);
        cluster_run(&t.c, phase_ms);
        write_keys(&t, 1);
        assert_int_equal(object_store_list(t.reader, &all, &error), OBJECT_DONE);
        int64_t deleted_ms = t.moment[t.moment_count - 1].ms;
        AWAIT(&t, status(&t)->last_full_ms > deleted_ms && status(&t)->state == BACKUP_RUNNING);
        assert_int_equal(restored_keys(&t, status(&t)->point_ms), t.keys);
    }
    stop(&t);
}

TEST(a_store_that_loses_calls_and_replies_causes_no_gap)
{
    struct fixture t;
    start(&t, 3, 4, 3);
    for (uint32_t i = 0; i < 3; i++)
        object_memory_set_faults(t.store[i], (struct object_faults){.fail_ppm = 100000,
                                                                    .lost_reply_ppm = 100000,
                                                                    .late_ppm = 100000});
    int64_t requested_ms = request_full(&t);
    for (int i = 0; i < 10; i++) write_keys(&t, 10), cluster_run(&t.c, 300);
    AWAIT(&t, status(&t)->last_full_ms >= requested_ms);
    expect_moments(&t, 0);
    assert_true(status(&t)->errors > 0);
    assert_int_equal(status(&t)->gaps, 0);
    stop(&t);
}

TEST(an_object_whose_predecessor_was_lost_causes_no_gap)
{
    struct fixture t;
    start(&t, 3, 1, 3);
    write_keys(&t, 5);
    uint32_t leader = cluster_leader(&t.c, 0);
    struct node *n = t.c.member[leader].node;
    const struct shard *s = group_of(n, 0)->shard;
    struct log_cursor ahead = {0, SLOT_COUNT, 1, s->last_valid,
                               s->commit_ts + commit_ts_first(500)};
    struct piece piece = log_piece_at(&ahead);
    struct backup_message m = {.type = BACKUP_RESULT,
                               .owner = backup_of(n)->claim.owner,
                               .result.object = {.piece_count = 1, .pieces = &piece}};
    world_enter(t.c.w, leader);
    backup_send(backup_of(n), n->identity.node, &m);
    world_leave(t.c.w, leader);
    write_keys(&t, 5);
    expect_continuous(&t);
    stop(&t);
}

TEST(a_node_with_another_store_or_none_is_reported_and_not_used)
{
    for (int has_store = 0; has_store < 2; has_store++) {
        struct fixture t;
        struct object_bucket *other = object_bucket_new(2);
        prepare(&t, 3, 6, 3);
        object_store_close(t.store[2]);
        t.c.member[2].config.backup_store = t.store[2] =
            has_store ? object_memory_open(other) : NULL;
        boot(&t);
        AWAIT(&t, status(&t)->point_ms);
        write_keys(&t, 30);
        expect_continuous(&t);
        assert_int_equal(status(&t)->state, BACKUP_FAILING);
        assert_non_null(strstr(status(&t)->error, "node 3: "));
        assert_non_null(strstr(status(&t)->error, "--backup-target"));
        assert_int_equal(object_bucket_stats(other).puts, 0);
        stop(&t);
        object_bucket_free(other);
    }
}

TEST(a_full_node_soon_releases_the_rows_of_a_base_that_the_target_rejects)
{
    struct fixture t;
    start_with_quota(&t, 2u << 20);
    write_keys(&t, 5);
    const struct backup *b = backup_of(node_of(&t));
    client_sendf(t.client, "SYNOD BACKUP CREATE");
    for (int i = 0; i < 1000000 && !ship_base_order(b); i++)
        world_run(t.c.w, world_now(t.c.w) + MILLISECOND / 100, NULL);
    uint64_t order = ship_base_order(b);
    set_reachable(&t, false);
    cluster_run(&t.c, 1000);
    assert_true(order && ship_base_order(b) == order);
    set_disk_full(&t, true);
    cluster_run(&t.c, 1000);
    assert_int_not_equal(ship_base_order(b), order);
    set_disk_full(&t, false);
    set_reachable(&t, true);
    AWAIT(&t, status(&t)->fulls == 2);
    stop(&t);
}

TEST(followers_upload_the_bases)
{
    struct fixture t;
    prepare(&t, 3, 1, 3);
    for (uint32_t i = 0; i < 3; i++) /* so that no replica flushes to recycle its WAL */
        t.c.member[i].config.wal_quota_bytes = 4u << 20;
    boot(&t);
    AWAIT(&t, status(&t)->state == BACKUP_RUNNING);
    write_keys(&t, 10);
    uint32_t leader = cluster_leader(&t.c, 0);
    uint64_t flushed = group_flushed(group_of(t.c.member[leader].node, 0));
    int64_t requested_ms = request_full(&t);
    AWAIT(&t, status(&t)->last_full_ms >= requested_ms);
    assert_int_equal(group_flushed(group_of(t.c.member[leader].node, 0)), flushed);
    assert_int_equal(restored_keys(&t, status(&t)->point_ms), 10);
    stop(&t);
}

/* ---- the check ---- */

static bool note_name(void *ctx, const struct object_entry *entry)
{
    strcpy(ctx, entry->name);
    return true;
}

/* Deletes the last object of a folder, or changes one of its bytes. */
static void damage_last(struct fixture *t, const char *folder, bool deletes)
{
    char prefix[64], name[OBJECT_NAME_MAX] = "";
    struct object_error error;
    struct buf data = {0};
    snprintf(prefix, sizeof prefix, "%016llx/%s/", (unsigned long long)status(t)->cluster, folder);
    struct object_listing all = {.prefix = prefix, .each = note_name, .ctx = name};
    assert_int_equal(object_store_list(t->reader, &all, &error), OBJECT_DONE);
    assert_int_equal(object_store_get(t->reader, name, SIZE_MAX, &data, &error), OBJECT_DONE);
    data.data[data.size / 2] ^= 1;
    assert_int_equal(deletes ? object_store_delete(t->reader, name, &error)
                             : object_store_put(t->reader, name, buf_bytes(&data), &error),
                     OBJECT_DONE);
    buf_deinit(&data);
}

static void expect_repair(struct fixture *t, uint64_t damages)
{
    AWAIT(t, status(t)->damaged);
    assert_int_equal(status(t)->state, BACKUP_FAILING);
    assert_int_equal(status(t)->point_ms, 0);
    AWAIT(t, status(t)->state == BACKUP_RUNNING);
    assert_int_equal(status(t)->damages, damages);
    assert_int_equal(restored_keys(t, status(t)->point_ms), t->keys);
}

TEST(a_lost_or_altered_object_is_reported_and_a_new_full_backup_replaces_it)
{
    for (int deletes = 0; deletes < 2; deletes++) {
        struct fixture t;
        start(&t, 3, 2, 3);
        write_keys(&t, 5);
        expect_continuous(&t);
        AWAIT(&t, status(&t)->checked_ms > t.moment[0].ms + 1000);
        damage_last(&t, FOLDER_DATA, deletes);
        assert_int_equal(restored_keys(&t, status(&t)->point_ms), -1);
        expect_repair(&t, 1);
        stop(&t);
    }
}

/* Returns true if the listing of the archive has the restore point. */
static bool is_listed(struct fixture *t, int64_t ms)
{
    struct catalog *catalog = load(t);
    struct archive_damage damage = {0};
    SCOPED_BUF usable = {0}, damaged = {0};
    int found[2] = {0};
    assert_int_equal(damage_read(catalog_archive(catalog), &damage, &(struct object_error){0}),
                     ARCHIVE_OK);
    damage_divide(&damage, catalog, &usable, &damaged);
    for (int k = 0; k < 2; k++) {
        const struct buf *ranges = k ? &damaged : &usable;
        for (size_t i = 0; i < ARRAY_COUNT(*ranges, struct catalog_range); i++)
            found[k] += ARRAY_AT(*ranges, struct catalog_range)[i].from_ms <= ms &&
                        ms <= ARRAY_AT(*ranges, struct catalog_range)[i].to_ms;
    }
    assert_int_equal(found[0] + found[1], 1);
    damage_deinit(&damage);
    catalog_free(catalog);
    return found[0];
}

static void restart_all(struct fixture *t)
{
    for (uint32_t i = 0; i < t->c.nodes; i++)
        if (t->c.member[i].node) cluster_kill(&t->c, i);
    for (uint32_t i = 0; i < t->c.nodes; i++) cluster_start(&t->c, i);
}

TEST(a_damaged_period_stays_marked_after_the_repair_and_a_restart)
{
    struct fixture t;
    start(&t, 3, 2, 3);
    write_keys(&t, 5);
    expect_continuous(&t);
    assert_true(is_listed(&t, t.moment[0].ms));
    damage_last(&t, FOLDER_DATA, true);
    expect_repair(&t, 1);
    restart_all(&t);
    AWAIT(&t, status(&t)->state == BACKUP_RUNNING);
    assert_int_equal(restored_keys(&t, t.moment[0].ms), -1);
    assert_false(is_listed(&t, t.moment[0].ms));
    assert_true(is_listed(&t, status(&t)->point_ms));
    assert_non_null(strstr(status(&t)->error, "have failed a check"));
    stop(&t);
}

/* Records that the points after the first of two moments are damaged. */
static void start_with_mark(struct fixture *t)
{
    struct archive_damage damage = {0};
    start(t, 1, 1, 1);
    write_keys(t, 1), write_keys(t, 1);
    expect_continuous(t);
    struct catalog *catalog = load(t);
    assert_true(damage_mark(&damage, coordinator_view(node_of(t))->restorable.id, t->moment[0].ms));
    assert_int_equal(damage_write(catalog, &damage, &(struct object_error){0}), ARCHIVE_OK);
    damage_deinit(&damage);
    catalog_free(catalog);
}

TEST(damage_that_a_verification_has_recorded_starts_a_full_backup)
{
    struct fixture t;
    start_with_mark(&t);
    AWAIT(&t, status(&t)->fulls == 2 && status(&t)->state == BACKUP_RUNNING);
    assert_true(is_listed(&t, t.moment[0].ms) && !is_listed(&t, t.moment[1].ms));
    stop(&t);
}

/* Alters a base of the newest full backup, and returns the id of that. */
static uint64_t damage_newest_base(struct fixture *t)
{
    struct catalog_full f = coordinator_view(node_of(t))->restorable;
    struct archive archive = {t->reader, status(t)->cluster};
    struct object_error error;
    struct index x;
    char name[OBJECT_NAME_MAX] = "";
    assert_int_equal(index_read(&archive, f.completed_index, &x, &error), ARCHIVE_OK);
    for (const struct data_object *o = x.objects; o < x.objects + x.object_count; o++)
        if (o->size && o->pieces[0].kind == PIECE_BASE) data_object_name(archive.cluster, o, name);
    index_deinit(&x);
    SCOPED_BUF data = {0};
    assert_int_equal(object_store_get(t->reader, name, SIZE_MAX, &data, &error), OBJECT_DONE);
    data.data[data.size / 2] ^= 1;
    assert_int_equal(object_store_put(t->reader, name, buf_bytes(&data), &error), OBJECT_DONE);
    return f.id;
}

TEST(a_prune_keeps_the_predecessor_of_a_full_backup_whose_damage_nobody_has_found, CI)
{
    struct fixture t;
    start_with_option(&t, 1, 1, "backup-retention-seconds", "1");
    command(&t, "CONFIG SET backup-retention-seconds 1000 backup-check-rate 0");
    write_keys(&t, 5);
    make_fulls(&t);
    uint64_t damaged = damage_newest_base(&t);
    cluster_run(&t.c, 20'000);
    write_keys(&t, 1);
    make_fulls(&t);
    command(&t, "CONFIG SET backup-retention-seconds 15 force yes");
    AWAIT(&t, status(&t)->fulls < 7);
    assert_int_equal(status(&t)->fulls, 5);
    assert_true(coordinator_view(node_of(&t))->status.first_index < damaged);
    assert_int_equal(restored_keys(&t, t.moment[1].ms), t.keys);
    AWAIT(&t, status(&t)->fulls == 1);
    stop(&t);
}

TEST(a_damaged_log_object_marks_the_later_points_of_every_full_backup_that_needs_it)
{
    struct fixture t;
    struct archive_damage marks = {};
    struct object_error error;
    start(&t, 1, 2, 1);
    command(&t, "CONFIG SET backup-check-rate 0");
    write_keys(&t, 5);
    make_fulls(&t);
    write_keys(&t, 1);
    expect_moments(&t, 0);
    cluster_run(&t.c, 3000);
    damage_last(&t, FOLDER_DATA, true);
    make_fulls(&t);
    struct catalog *catalog = load(&t);
    const struct archive *a = catalog_archive(catalog);
    struct catalog_status s = catalog_status(catalog);
    struct scrub scrub = {s.first_index, .last_index = s.last_index,
                          .download_bytes_max = UINT64_MAX};
    uint64_t newest = coordinator_view(node_of(&t))->restorable.id;
    assert_int_equal(scrub_step(a, &scrub, UINT64_MAX, &error), ARCHIVE_DAMAGED);
    assert_int_equal(scrub_mark_damage(a, scrub, newest, &marks, &error), ARCHIVE_OK);
    assert_int_equal(damage_write(catalog, &marks, &error), ARCHIVE_OK);
    assert_true(is_listed(&t, t.moment[0].ms) && is_listed(&t, s.restorable_ms));
    assert_int_equal(restored_keys(&t, t.moment[1].ms), -1);
    assert_false(is_listed(&t, t.moment[1].ms));
    damage_deinit(&marks);
    catalog_free(catalog);
    stop(&t);
}

TEST(a_damaged_record_of_losses_may_have_marked_every_full_backup, CI)
{
    struct fixture t;
    start_with_mark(&t);
    damage_last(&t, "damage", false);
    AWAIT(&t, status(&t)->fulls == 2 && status(&t)->state == BACKUP_RUNNING);
    cluster_run(&t.c, 10'000);
    assert_int_equal(status(&t)->fulls, 2);
    assert_false(is_listed(&t, t.moment[1].ms));
    assert_true(is_listed(&t, status(&t)->point_ms));
    assert_non_null(strstr(status(&t)->error, "have failed a check"));
    stop(&t);
}

TEST(an_emptied_target_is_reported_for_good_also_if_all_nodes_were_down)
{
    for (int restarts = 0; restarts < 2; restarts++) {
        struct fixture t;
        start(&t, 1, 1, 1);
        cluster_run(&t.c, 3000);
        assert_string_equal(status(&t)->error, "");
        struct object_listing all = {.prefix = "", .each = delete_entry, .ctx = t.reader};
        assert_int_equal(object_store_list(t.reader, &all, &(struct object_error){0}), OBJECT_DONE);
        if (restarts) restart_all(&t);
        AWAIT(&t, status(&t)->state == BACKUP_RUNNING && strstr(status(&t)->error, "has lost"));
        restart_all(&t);
        AWAIT(&t, status(&t)->state == BACKUP_RUNNING);
        assert_non_null(strstr(status(&t)->error, "has lost"));
        stop(&t);
    }
}

TEST(a_survivor_without_a_coordinator_knows_only_the_id_of_its_backup)
{
    struct fixture t;
    start(&t, 3, 1, 3);
    uint64_t id = status(&t)->cluster;
    cluster_run(&t.c, 1000);
    for (uint32_t i = 0; i < 3; i++) cluster_kill(&t.c, i);
    cluster_start(&t.c, 0);
    cluster_run(&t.c, 5000);
    assert_string_equal(backup_state_name(node_of(&t)), "unknown");
    assert_true(!backup_is_known(node_of(&t)) && status(&t)->cluster == id);
    cluster_start(&t.c, 1);
    AWAIT(&t, status(&t)->point_ms && !status(&t)->error[0]);
    assert_true(backup_is_known(node_of(&t)));
    stop(&t);
}

TEST(a_lost_upload_is_found_without_a_patrol)
{
    struct fixture t;
    start(&t, 1, 1, 1);
    command(&t, "CONFIG SET backup-check-rate 0");
    cluster_run(&t.c, 1000);
    uint64_t uploaded_bytes = backup_of(node_of(&t))->coordinator->uploaded_bytes;
    command(&t, "SET k v");
    t.keys++;
    for (int ms = 0;
         ms < 1000 && backup_of(node_of(&t))->coordinator->uploaded_bytes == uploaded_bytes; ms++)
        cluster_run(&t.c, 1);
    damage_last(&t, FOLDER_DATA, true);
    expect_repair(&t, 1);
    stop(&t);
}

TEST(a_lost_index_is_reported_and_a_new_full_backup_replaces_it)
{
    struct fixture t;
    char name[OBJECT_NAME_MAX];
    start(&t, 1, 1, 1);
    write_keys(&t, 5);
    expect_continuous(&t);
    archive_name(status(&t)->cluster, FOLDER_INDEX,
                 backup_of(node_of(&t))->coordinator->view.restorable.completed_index, name);
    assert_int_equal(object_store_delete(t.reader, name, &(struct object_error){0}), OBJECT_DONE);
    expect_repair(&t, 1);
    stop(&t);
}

TEST(an_index_that_was_replaced_by_a_valid_one_is_reported)
{
    struct fixture t;
    struct index x;
    struct buf raw = {0};
    struct object_error error;
    char name[OBJECT_NAME_MAX];
    start(&t, 1, 1, 1);
    write_keys(&t, 5);
    expect_continuous(&t);
    struct archive archive = {t.reader, status(&t)->cluster};
    uint64_t number = backup_of(node_of(&t))->coordinator->view.restorable.completed_index;
    assert_int_equal(index_read(&archive, number, &x, &error), ARCHIVE_OK);
    x.now_ms++;
    index_encode(&x, archive.cluster, &raw);
    archive_name(archive.cluster, FOLDER_INDEX, number, name);
    assert_int_equal(object_store_put(t.reader, name, buf_bytes(&raw), &error), OBJECT_DONE);
    expect_repair(&t, 1);
    index_deinit(&x);
    buf_deinit(&raw);
    stop(&t);
}

static enum archive_result check_newest(struct fixture *t)
{
    struct catalog *catalog = load(t);
    enum archive_result result = catalog_check_newest(catalog, &(struct object_error){0});
    catalog_free(catalog);
    return result;
}

TEST(a_stray_object_with_a_high_number_is_reported_and_stops_casting_doubt_on_restores)
{
    static const char *const strays[] = {"index/0000000100000000", "checkpoint/0000000100000000",
                                         "data/0000000100000000-0000000000000001"};
    for (size_t i = 0; i < sizeof strays / sizeof *strays; i++) {
        struct fixture t;
        char name[OBJECT_NAME_MAX];
        start(&t, 1, 1, 1);
        write_keys(&t, 5);
        snprintf(name, sizeof name, "%016llx/%s", (unsigned long long)status(&t)->cluster,
                 strays[i]);
        assert_int_equal(
            object_store_put(t.reader, name, BYTES("stray"), &(struct object_error){0}),
            OBJECT_DONE);
        assert_int_equal(check_newest(&t), ARCHIVE_DAMAGED);
        AWAIT(&t, status(&t)->state == BACKUP_FAILING);
        write_keys(&t, 5);
        AWAIT(&t, status(&t)->state == BACKUP_RUNNING && status(&t)->point_ms > t.moment[1].ms);
        assert_int_equal(check_newest(&t), ARCHIVE_OK);
        cluster_run(&t.c, 20000);
        assert_true(status(&t)->state == BACKUP_RUNNING && status(&t)->damages <= 1);
        assert_int_equal(check_newest(&t), ARCHIVE_OK);
        expect_moments(&t, 0);
        stop(&t);
    }
}

struct counting_ops {
    struct object_store_ops ops; /* must be first */
    const struct object_store_ops *inner;
    uint32_t readings; /* of the folders that grow with each interval */
};

static enum object_status count_list(struct object_store *store,
                                     const struct object_listing *listing,
                                     struct object_error *error)
{
    struct counting_ops *counting = (struct counting_ops *)(void *)store->ops;
    counting->readings += !listing->is_one && (strstr(listing->prefix, "/" FOLDER_DATA "/") ||
                                               strstr(listing->prefix, "/" FOLDER_INDEX "/"));
    return counting->inner->list(store, listing, error);
}

TEST(the_large_folders_are_not_listed_for_each_upload_and_rarely_if_that_is_slow)
{
    struct fixture t;
    start(&t, 1, 1, 1);
    struct counting_ops counting = {*t.store[0]->ops, t.store[0]->ops};
    counting.ops.list = count_list;
    t.store[0]->ops = &counting.ops;
    struct backup_coordinator *c = backup_of(node_of(&t))->coordinator;
    for (int steps = 0; !c->stray.running; steps++) {
        assert_true(steps < 1000000);
        world_run(t.c.w, world_now(t.c.w) + MILLISECOND / 100, NULL);
    }
    c->stray.began_at -= 100 * MS;
    for (int i = 0; i < 50; i++) {
        client_sendf(t.client, "SET k %d", i);
        cluster_run(&t.c, 200);
    }
    assert_int_equal(counting.readings, 2);
    stop(&t);
}

TEST(repeated_repairs_back_off_also_across_a_restart)
{
    struct fixture t;
    start(&t, 1, 1, 1);
    write_keys(&t, 5);
    expect_continuous(&t);
    for (uint64_t i = 1; i <= 4; i++) {
        damage_last(&t, FOLDER_DATA, true);
        AWAIT(&t, node_of(&t)->ring.custody.damage.count == i);
        int64_t found_ms = node_of(&t)->ring.custody.damage.found_ms;
        if (i == 4) {
            cluster_kill(&t.c, 0);
            boot(&t);
        }
        expect_repair(&t, i);
        assert_true(status(&t)->last_full_ms >= found_ms + (i > 1 ? 500 << i : 0));
    }
    stop(&t);
}

/* A clock can be corrected before any commit timestamp has taken its time. */
TEST(times_from_a_clock_that_was_briefly_ahead_do_not_stop_full_backups)
{
    const int64_t year_ms = 365 * 86400000LL;
    struct fixture t;
    start(&t, 1, 1, 1);
    write_keys(&t, 5);
    struct backup_coordinator *c = backup_of(node_of(&t))->coordinator;

    /* The beginning of a full backup. */
    int64_t requested_ms = request_full(&t);
    while (!c->index.running || !c->index.begin_full) world_step(t.c.w);
    c->index.now_ms += year_ms;
    AWAIT(&t, c->view.status.pending_began_ms > requested_ms + year_ms / 2);
    AWAIT(&t, status(&t)->last_full_ms >= requested_ms);

    /* A request. */
    backup_of(node_of(&t))->requested_ms = c->requested_ms = requested_ms + year_ms;
    cluster_run(&t.c, 3000);
    uint64_t full = c->view.restorable.id;
    cluster_run(&t.c, 5000);
    assert_int_equal(c->view.restorable.id, full);
    requested_ms = request_full(&t);
    AWAIT(&t, status(&t)->last_full_ms >= requested_ms);

    /* A failed check. */
    c->check.damage =
        (struct ring_damage){.count = 1, .streak = 1, .found_ms = requested_ms + year_ms};
    expect_repair(&t, 1);
    stop(&t);
}

TEST(the_check_reads_no_more_than_its_rate_allows)
{
    struct fixture t;
    start(&t, 1, 1, 1);
    uint64_t gets[2];
    for (int patrols = 0; patrols < 2; patrols++) {
        command(&t,
                patrols ? "CONFIG SET backup-check-rate 128kb" : "CONFIG SET backup-check-rate 0");
        uint64_t before = object_bucket_stats(t.bucket).gets;
        for (int i = 0; i < 6; i++) { /* An idle cluster would write fewer indexes. */
            command(&t, "SET k v");
            cluster_run(&t.c, 5000);
        }
        gets[patrols] = object_bucket_stats(t.bucket).gets - before;
    }
    assert_true(gets[0] <= 2 * 30 * 5);
    assert_in_range(gets[1], gets[0] + 1, gets[0] + 2 * 30 + 20);
    stop(&t);
}

TEST(a_higher_check_rate_takes_effect_at_once)
{
    struct fixture t;
    start(&t, 1, 1, 1);
    command(&t, "CONFIG SET backup-check-rate 1");
    cluster_run(&t.c, 5000);
    write_keys(&t, 1);
    command(&t, "CONFIG SET backup-check-rate 1mb");
    AWAIT(&t, status(&t)->checked_ms > t.moment[0].ms);
    stop(&t);
}

/* Writes `mib` MiB that cannot be compressed, and waits for a full backup that has them. */
static void back_up_noise(struct fixture *t, int mib)
{
    enum { BYTES = 32 << 10 };
    struct prng random;
    SCOPED_BUF request = {0};
    prng_init(&random, 1);
    for (int i = 0; i < mib * ((1 << 20) / BYTES); i++) {
        buf_clear(&request);
        buf_printf(&request, "*3\r\n$3\r\nSET\r\n$6\r\nn%05d\r\n$%d\r\n", i, BYTES);
        for (int at = 0; at < BYTES; at += 8) buf_u64(&request, prng_u64(&random));
        buf_printf(&request, "\r\n");
        client_send(t->client, buf_bytes(&request));
        client_expect(t->client, "+OK\r\n");
    }
    int64_t written_ms = backup_now_ms(node_of(t)); /* A later upload would count as new log. */
    AWAIT(t, status(t)->point_ms > written_ms);
    int64_t requested_ms = request_full(t);
    AWAIT(t, status(t)->last_full_ms >= requested_ms);
}

TEST(the_check_of_a_large_backup_ends_between_full_backups_or_is_reported_as_behind, CI)
{
    struct fixture t;
    start(&t, 1, 8, 1);
    back_up_noise(&t, 8);
    command(&t, "CONFIG SET backup-full-interval-seconds 3");
    for (int pass = 0; pass < 3; pass++) {
        int64_t full_ms = status(&t)->last_full_ms;
        AWAIT(&t, status(&t)->checked_ms > full_ms);
        assert_false(status(&t)->check_is_behind);
    }
    command(&t, "CONFIG SET backup-check-rate 1mb");
    cluster_run(&t.c, 1000);
    assert_true(status(&t)->check_is_behind);
    command(&t, "CONFIG SET backup-check-rate auto");
    AWAIT(&t, !status(&t)->check_is_behind);
    client_check(t.client, "CONFIG GET backup-check-rate",
                 "*2\r\n$17\r\nbackup-check-rate\r\n$4\r\nauto\r\n");
    stop(&t);
}

static void start_large(struct fixture *t)
{
    start_with_option(t, 1, 1, "backup-retention-seconds", "2");
    command(t, "CONFIG SET backup-full-interval-seconds 1");
    back_up_noise(t, 24);
}

/* A second of log counts as about 1 MiB, because of its requests. */
TEST(the_daily_cost_of_a_large_backup_follows_the_changes, CI)
{
    struct fixture t;
    start_large(&t);
    int64_t full_ms = status(&t)->last_full_ms;
    /* The prune of its predecessor reads each full backup once more. */
    AWAIT(&t, status(&t)->checked_ms > full_ms && status(&t)->fulls == 1);
    struct object_bucket_stats before = object_bucket_stats(t.bucket);
    for (int i = 0; i < 5; i++) write_keys(&t, 1), cluster_run(&t.c, 1000);
    struct object_bucket_stats after = object_bucket_stats(t.bucket);
    assert_int_equal(status(&t)->last_full_ms, full_ms);
    assert_in_range(after.put_bytes - before.put_bytes, 1, 1u << 20);
    assert_in_range(after.get_bytes - before.get_bytes, 1, 24u << 20);
    assert_false(status(&t)->check_is_behind);

    AWAIT(&t, status(&t)->last_full_ms > full_ms);
    assert_in_range(status(&t)->last_full_ms - full_ms, 8000, 20000);
    assert_false(status(&t)->check_is_behind);
    cluster_run(&t.c, 4000);
    assert_int_equal(status(&t)->fulls, 1);
    stop(&t);
}

TEST(an_erasure_ends_the_wait_for_a_full_backup, CI)
{
    struct fixture t;
    start_large(&t);
    int64_t full_ms = status(&t)->last_full_ms;
    command(&t, "SYNOD ERASE");
    AWAIT(&t, node_of(&t)->ring.erasure.backup_ms > full_ms);
    assert_in_range(status(&t)->last_full_ms - full_ms, 1000, 8000);
    stop(&t);
}

/* The bytes alone would fit the rate, but the many small requests do not. */
TEST(a_check_that_ends_no_pass_is_reported_as_behind_also_after_a_restart)
{
    struct fixture t;
    start_with_option(&t, 1, 1, "backup-check-rate", "16kb");
    command(&t, "CONFIG SET backup-full-interval-seconds 5");
    cluster_run(&t.c, 2000);
    assert_false(status(&t)->check_is_behind);
    AWAIT(&t, status(&t)->check_is_behind);
    cluster_kill(&t.c, 0);
    boot(&t);
    AWAIT(&t, status(&t)->state == BACKUP_RUNNING);
    cluster_run(&t.c, 1000);
    assert_true(status(&t)->check_is_behind);
    stop(&t);
}

TEST(a_pass_of_the_check_ends_although_the_coordinator_keeps_changing)
{
    struct fixture t;
    start_with_option(&t, 3, 1, "backup-check-rate", "0");
    cluster_run(&t.c, 10000);
    write_keys(&t, 1);
    command(&t, "CONFIG SET backup-check-rate 256kb"); /* A pass takes over 12 s. */
    int changes = 0;
    for (; changes < 20 && !status(&t)->checked_ms; changes++) {
        uint32_t leader = cluster_leader(&t.c, 0);
        cluster_kill(&t.c, leader);
        cluster_settle(&t.c);
        cluster_start(&t.c, leader);
        cluster_run(&t.c, 6000);
    }
    assert_in_range(changes, 2, 19);
    assert_int_equal(status(&t)->damages, 0);
    stop(&t);
}

TEST(lastsave_is_the_newest_restore_point)
{
    struct fixture t;
    char reply[32];
    start(&t, 1, 1, 1);
    set_reachable(&t, false);
    cluster_run(&t.c, 1000);
    snprintf(reply, sizeof reply, ":%lld\r\n", (long long)status(&t)->point_ms / 1000);
    cluster_run(&t.c, 3000);
    client_check(t.client, "LASTSAVE", reply);
    stop(&t);
}

/* ---- other writers ---- */

static bool is_disputed(struct fixture *t, uint64_t folder)
{
    return dispute_check(&(struct archive){t->reader, folder}, &(struct object_error){0}) ==
           ARCHIVE_REFUSED;
}

static uint64_t newest_index(struct fixture *t, uint64_t folder)
{
    struct catalog *catalog;
    assert_int_equal(
        catalog_load(&(struct archive){t->reader, folder}, &catalog, &(struct object_error){0}),
        ARCHIVE_OK);
    uint64_t number = catalog_status(catalog).last_index;
    catalog_free(catalog);
    return number;
}

/* Checks that the cluster adds only a dispute to the archive, and that a fork backs it up
 * elsewhere.
 */
static void expect_fenced_until_fork(struct fixture *t, struct moment original)
{
    uint64_t folder = node_of(t)->ring.backup_id;
    struct object_bucket_stats before = object_bucket_stats(t->bucket);
    uint64_t last_index = newest_index(t, folder);
    set_reachable(t, true);
    command(t, "CONFIG SET backup-full-interval-seconds 1");
    AWAIT(t, status(t)->fenced);
    cluster_run(&t->c, 5000);
    assert_true(status(t)->state == BACKUP_FAILING && !status(t)->point_ms);
    assert_true(is_disputed(t, folder));
    assert_in_range(object_bucket_stats(t->bucket).objects, before.objects, before.objects + 1);
    assert_int_equal(newest_index(t, folder), last_index);
    assert_int_equal(restored_keys(t, original.ms), original.keys);

    client_check(t->client, "SYNOD BACKUP FORK", "+OK\r\n");
    AWAIT(t, status(t)->state == BACKUP_RUNNING);
    assert_int_not_equal(status(t)->cluster, folder);
    assert_int_equal(restored_keys(t, status(t)->point_ms), t->keys);
}

/* The copy is made of a stopped node or of a running one. It cannot reach the store at first, and
 * restarts when its log is longer than the original's. */
TEST(a_copy_of_a_disk_neither_writes_nor_prunes_the_backup_of_the_original)
{
    for (int is_running = 0; is_running < 2; is_running++) {
        struct fixture t;
        start_with_option(&t, 1, 1, "backup-retention-seconds", "1");
        write_keys(&t, 5);
        if (!is_running) cluster_kill(&t.c, 0);
        cluster_copy_disk(&t.c, 0);
        if (!is_running) boot(&t);
        write_keys(&t, 5);
        expect_continuous(&t);
        cluster_kill(&t.c, 0);
        cluster_restore_disk(&t.c, 0);
        set_reachable(&t, false);
        boot(&t);
        t.keys = 5;
        write_keys(&t, 40);
        cluster_run(&t.c, 500);
        cluster_kill(&t.c, 0);
        boot(&t);
        expect_fenced_until_fork(&t, t.moment[1]);
        stop(&t);
    }
}

static void restart_with_target(struct fixture *t, bool has_target)
{
    for (uint32_t i = 0; i < t->c.nodes; i++) {
        if (t->c.member[i].node) cluster_kill(&t->c, i);
        t->c.member[i].config.backup_store = has_target ? t->store[i] : NULL;
    }
    boot(t);
}

/* Restarts the only node with a store of its own, writes to it, and restarts it again. */
static void back_up_elsewhere(struct fixture *t)
{
    struct object_bucket *bucket = object_bucket_new(2);
    struct object_store *usual = t->store[0];
    t->store[0] = object_memory_open(bucket);
    for (int i = 0; i < 2; i++) {
        restart_with_target(t, true);
        write_keys(t, 20);
        AWAIT(t, status(t)->point_ms >= t->moment[t->moment_count - 1].ms);
    }
    cluster_kill(&t->c, 0);
    object_store_close(t->store[0]);
    object_bucket_free(bucket);
    t->store[0] = usual;
}

/* Backs up 10 keys, and then gives the stopped node a copy of its disk that has 5 of them. */
static void start_and_set_back(struct fixture *t)
{
    start_with_option(t, 1, 1, "backup-retention-seconds", "1");
    write_keys(t, 5);
    cluster_copy_disk(&t->c, 0);
    write_keys(t, 5);
    expect_continuous(t);
    cluster_kill(&t->c, 0);
    cluster_restore_disk(&t->c, 0);
    t->keys = 5;
}

TEST(a_copy_that_first_runs_without_a_target_does_not_take_the_backup_over)
{
    struct fixture t;
    start_and_set_back(&t);
    restart_with_target(&t, false);
    write_keys(&t, 40);
    assert_int_equal(status(&t)->state, BACKUP_OFF);
    set_reachable(&t, false);
    restart_with_target(&t, true);
    expect_fenced_until_fork(&t, t.moment[1]);
    stop(&t);
}

TEST(a_copy_that_first_uses_another_target_does_not_take_the_backup_over)
{
    struct fixture t;
    start_and_set_back(&t);
    back_up_elsewhere(&t);
    set_reachable(&t, false);
    restart_with_target(&t, true);
    expect_fenced_until_fork(&t, t.moment[1]);
    stop(&t);
}

TEST(a_cluster_continues_its_backup_after_a_period_with_another_target)
{
    struct fixture t;
    start(&t, 1, 1, 1);
    back_up_elsewhere(&t);
    restart_with_target(&t, true);
    write_keys(&t, 1);
    AWAIT(&t, status(&t)->state == BACKUP_RUNNING && status(&t)->point_ms > t.moment[2].ms);
    assert_int_equal(restored_keys(&t, status(&t)->point_ms), t.keys);
    stop(&t);
}

TEST(a_cluster_continues_its_backup_after_a_period_without_a_target)
{
    struct fixture t;
    start(&t, 3, 2, 3);
    uint64_t folder = status(&t)->cluster;
    for (int i = 0; i < 2; i++) {
        write_keys(&t, 5);
        restart_with_target(&t, false);
        write_keys(&t, 5);
        restart_with_target(&t, true);
        AWAIT(&t, status(&t)->point_ms > t.moment[t.moment_count - 1].ms);
        assert_int_equal(restored_keys(&t, status(&t)->point_ms), t.keys);
    }
    assert_int_equal(status(&t)->cluster, folder);
    stop(&t);
}

TEST(a_running_cluster_stops_when_another_writer_claims_its_backup)
{
    struct fixture t;
    start_with_option(&t, 3, 2, "backup-retention-seconds", "1");
    write_keys(&t, 5);
    expect_continuous(&t);
    client_check(t.client, "SYNOD BACKUP FORK",
                 "-ERR the backup is not failing, so it needs no new folder; for a new full "
                 "backup, use SYNOD BACKUP CREATE\r\n");
    struct catalog *catalog = load(&t);
    assert_int_equal(catalog_claim(catalog, 2, 0, &(struct object_error){0}), ARCHIVE_OK);
    uint64_t claim = catalog_status(catalog).last_index;
    catalog_free(catalog);
    AWAIT(&t, status(&t)->fenced);
    assert_int_equal(catalog_status(catalog = load(&t)).last_index, claim);
    catalog_free(catalog);
    expect_fenced_until_fork(&t, t.moment[0]);
    stop(&t);
}

/* The cluster plays the copy that started first. The fenced original has opened the dispute. */
TEST(nothing_prunes_a_disputed_backup_until_the_operator_resolves_it)
{
    struct fixture t;
    struct object_error error;
    start_with_option(&t, 1, 1, "backup-retention-seconds", "1");
    write_keys(&t, 5);
    struct archive archive = {t.reader, status(&t)->cluster};
    assert_int_equal(dispute_open(&archive, &error), ARCHIVE_OK);
    make_fulls(&t);
    restart_with_target(&t, true);
    make_fulls(&t);
    struct catalog *catalog = load(&t);
    assert_int_equal(catalog_prune(catalog, (struct retention){.fulls = 1}, 0, &error),
                     ARCHIVE_REFUSED);
    catalog_free(catalog);
    write_keys(&t, 5);
    expect_moments(&t, 0);
    assert_int_equal(status(&t)->state, BACKUP_FAILING);
    assert_string_equal(status(&t)->error, DISPUTE_TEXT);

    assert_int_equal(dispute_resolve(&archive, &error), ARCHIVE_OK);
    AWAIT(&t, status(&t)->state == BACKUP_RUNNING && status(&t)->fulls <= 2);
    assert_int_equal(restored_keys(&t, t.moment[0].ms), -1);
    stop(&t);
}

/* After a pause, an isolated leader needs a moment to notice that it was deposed. */
TEST(a_deposed_coordinator_does_not_mistake_its_successor_for_another_cluster)
{
    struct fixture t;
    start(&t, 3, 1, 3);
    uint32_t old = cluster_leader(&t.c, 0);
    struct node *deposed = t.c.member[old].node;
    connect_to(&t, (old + 1) % 3);
    object_memory_set_faults(t.store[old], (struct object_faults){.unreachable = true});
    AWAIT(&t, backup_of(deposed)->coordinator->index_error[0]); /* it will retry this index */
    cluster_isolate(&t.c, old, true);
    world_pause(t.c.w, old, 10 * SECOND);
    AWAIT(&t, status(&t)->coordinator && status(&t)->coordinator != deposed->identity.node);
    write_keys(&t, 5);
    expect_continuous(&t);
    set_reachable(&t, true);
    AWAIT(&t, !world_paused(t.c.w, old));
    for (int i = 0; i < 100; i++) {
        cluster_run(&t.c, 50);
        assert_false(backup_status(deposed)->fenced);
    }
    cluster_isolate(&t.c, old, false);
    write_keys(&t, 5);
    expect_continuous(&t);
    AWAIT(&t, backup_status(deposed)->state == BACKUP_RUNNING);
    stop(&t);
}

TEST(a_deposed_coordinator_does_not_mistake_pruning_for_damage)
{
    struct fixture t;
    struct object_error error;
    start_with_option(&t, 3, 1, "backup-retention-seconds", "1");
    uint32_t old = cluster_leader(&t.c, 0);
    struct node *deposed = t.c.member[old].node;
    const struct backup_coordinator *c = backup_of(deposed)->coordinator;
    connect_to(&t, (old + 1) % 3);
    struct catalog *outdated = load(&t);
    cluster_run(&t.c, 100);
    cluster_isolate(&t.c, old, true);
    cluster_run(&t.c, 300); /* its last round ends, so no append tells it of the successor */
    world_pause(t.c.w, old, 10 * SECOND);
    AWAIT(&t, status(&t)->coordinator && status(&t)->coordinator != deposed->identity.node);
    int64_t requested_ms = request_full(&t);
    AWAIT(&t, status(&t)->oldest_ms >= requested_ms && !world_paused(t.c.w, old));

    AWAIT(&t,
          backup_of(deposed)->coordinator != c || c->check.job.was_pruned || c->check.damage.count);
    assert_ptr_equal(backup_of(deposed)->coordinator, c);
    cluster_run(&t.c, 500);
    assert_int_equal(backup_status(deposed)->damages, 0);
    assert_int_equal(catalog_check_end(outdated, &error), ARCHIVE_OK);
    catalog_free(outdated);
    stop(&t);
}

TEST(coordinators_that_could_not_claim_the_backup_do_not_lock_the_cluster_out)
{
    struct fixture t;
    start(&t, 1, 1, 1);
    object_memory_set_faults(t.store[0], (struct object_faults){.put_bytes_max = 1});
    for (int i = 0; i < RING_CUSTODY_WRITERS + 2; i++) {
        cluster_kill(&t.c, 0);
        boot(&t);
        write_keys(&t, 1);
        AWAIT(&t, status(&t)->errors);
    }
    set_reachable(&t, true);
    expect_continuous(&t);
    stop(&t);
}

/* ---- master keys ---- */

static void fill_random(void *ctx, void *out, size_t size)
{
    static uint64_t counter;
    (void)ctx;
    for (size_t i = 0; i < size; i++) ((uint8_t *)out)[i] = (uint8_t)hash_mix(++counter);
}

/* Returns one key for each digit. The first is current. */
static struct master_keys *keys_new(const char *digits)
{
    char error[200];
    struct buf text = {0};
    for (; *digits; digits++) buf_printf(&text, "%064x\n", *digits);
    struct master_keys *keys = master_keys_parse(
        buf_bytes(&text), (struct crypto_random){fill_random}, error, sizeof error);
    buf_deinit(&text);
    return keys;
}

static void start_with_keys(struct fixture *t, const char *const digits[3])
{
    char error[200];
    prepare(t, 3, 6, 3);
    give_option(t, 0, 2, &t->settings, "backup-retention-seconds", "1");
    t->restore_keys = keys_new("1");
    for (uint32_t i = 0; i < 3; i++) {
        if (!digits[i]) continue;
        world_boot(t->c.w, i);
        world_enter(t->c.w, i);
        assert_true(keyring_open(world_io(t->c.w, i), keys_new(digits[i]), &t->keyring[i], error,
                                 sizeof error));
        world_leave(t->c.w, i);
        world_die(t->c.w, i);
        world_reap(t->c.w, i, WORLD_EXIT);
        t->c.member[i].config.keyring = t->keyring[i];
    }
    boot(t);
    AWAIT(t, status(t)->point_ms);
}

static void rotate(struct fixture *t, uint32_t node, const char *digits)
{
    char error[200];
    world_enter(t->c.w, node);
    assert_true(keyring_rotate(t->keyring[node], keys_new(digits), error, sizeof error));
    world_leave(t->c.w, node);
}

static bool needs_keys(struct fixture *t, const char *digits)
{
    struct buf expected = {0}, reported = {0};
    struct master_keys *keys = keys_new(digits);
    uint64_t id;
    for (uint32_t i = 0; master_keys_id_at(keys, i, &id); i++)
        buf_printf(&expected, "%s%016llx", i ? "," : "", (unsigned long long)id);
    backup_put_keys(node_of(t), &reported);
    bool same = bytes_equal(buf_bytes(&expected), buf_bytes(&reported));
    buf_deinit(&expected), buf_deinit(&reported);
    master_keys_free(keys);
    return same;
}

/* In one of the three positions, the node is the first coordinator. */
TEST(a_node_with_another_master_key_or_none_is_reported_and_uploads_nothing, CI)
{
    for (int i = 0; i < 6; i++) {
        struct fixture t;
        const char *digits[3] = {"1", "1", "1"};
        digits[i % 3] = i < 3 ? "2" : NULL;
        start_with_keys(&t, digits);
        write_keys(&t, 30);
        expect_continuous(&t);
        AWAIT(&t, strstr(status(&t)->error, "lacks the backup's master key"));
        assert_int_equal(status(&t)->state, BACKUP_FAILING);
        assert_true(needs_keys(&t, "1"));
        struct catalog *catalog = load(&t);
        assert_true(catalog_fulls(catalog, &(uint32_t){0})->encrypted);
        catalog_free(catalog);
        stop(&t);
    }
}

/* One of the two positions wins the election while the held leader is away. */
TEST(a_coordinator_without_the_key_keeps_the_hold_of_another_leader, CI)
{
    for (int i = 0; i < 2; i++) {
        struct fixture t;
        const char *digits[3] = {"1", "1", "1"};
        digits[i] = "2";
        start_with_keys(&t, digits);
        cluster_run(&t.c, 3000);
        client_check(client_open(&t.c, 2), "SYNOD GROUP TRANSFER 0 3", "+OK\r\n");
        AWAIT(&t, t.c.member[2].node->group[0]->leading);
        cluster_kill(&t.c, 2);
        AWAIT(&t, t.c.member[1 - i].node->group[0]->leading);
        cluster_start(&t.c, 2);
        AWAIT(&t, t.c.member[2].node->group[0]->leading);
        assert_true(t.c.member[2].node->group[0]->row.hold.leader_until_ms);
        stop(&t);
    }
}

TEST(the_status_names_a_former_master_key_until_its_restore_points_are_pruned)
{
    struct fixture t;
    start_with_keys(&t, (const char *[]){"1", "1", "1"});
    for (uint32_t i = 0; i < 3; i++) {
        rotate(&t, 2 - i, "21");
        write_keys(&t, 10);
        cluster_run(&t.c, 4000);
    }
    assert_true(needs_keys(&t, "21"));
    assert_true(status(&t)->state == BACKUP_RUNNING && !status(&t)->damages);
    command(&t, "CONFIG SET backup-full-interval-seconds 1");
    AWAIT(&t, needs_keys(&t, "2"));
    stop(&t);
}

TEST(a_new_full_backup_follows_if_the_nodes_drop_a_key_that_the_newest_one_needs)
{
    struct fixture t;
    start_with_keys(&t, (const char *[]){"1", "1", "1"});
    for (uint32_t i = 0; i < 3; i++) rotate(&t, i, "21");
    write_keys(&t, 10);
    cluster_run(&t.c, 2000);
    for (uint32_t i = 0; i < 3; i++) rotate(&t, i, "2");
    master_keys_free(t.restore_keys);
    t.restore_keys = keys_new("2");
    expect_repair(&t, 1);
    stop(&t);
}

TEST(a_dropped_key_is_also_found_without_the_patrol)
{
    struct fixture t;
    start_with_keys(&t, (const char *[]){"1", "1", "1"});
    command(&t, "CONFIG SET backup-check-rate 0");
    for (uint32_t i = 0; i < 3; i++) rotate(&t, i, "21");
    write_keys(&t, 10);
    cluster_run(&t.c, 2000);
    for (uint32_t i = 0; i < 3; i++) rotate(&t, i, "2");
    master_keys_free(t.restore_keys);
    t.restore_keys = keys_new("2");
    expect_repair(&t, 1);
    stop(&t);
}

TEST(a_dropped_key_is_also_found_after_a_restart)
{
    struct fixture t;
    start_with_keys(&t, (const char *[]){"1", "1", "1"});
    command(&t, "CONFIG SET backup-check-rate 64kb");
    for (uint32_t i = 0; i < 3; i++) rotate(&t, i, "21");
    write_keys(&t, 10);
    cluster_run(&t.c, 2000);
    for (uint32_t i = 0; i < 3; i++) rotate(&t, i, "2");
    master_keys_free(t.restore_keys);
    t.restore_keys = keys_new("2");
    for (uint32_t i = 0; i < 3; i++) cluster_kill(&t.c, i);
    boot(&t);
    AWAIT(&t, status(&t)->damages && status(&t)->state == BACKUP_RUNNING);
    assert_int_equal(restored_keys(&t, status(&t)->point_ms), t.keys);
    stop(&t);
}

TEST(a_follower_offers_no_log_while_it_shuns_a_member_with_another_history)
{
    struct fixture t;
    struct log_offer offer;
    start(&t, 3, 1, 3);
    write_keys(&t, 5);
    cluster_run(&t.c, 1000);
    uint32_t follower = cluster_other(&t.c, 0), other = 3 - follower - cluster_leader(&t.c, 0);
    struct node *n = t.c.member[follower].node;
    struct group *g = group_find(n, 0);
    assert_true(logs_describe(backup_of(n), 0, &offer));
    /* The sender claims that an entry of a later ballot was chosen at the first position. */
    struct paxos_message m = {.type = PAXOS_NACK,
                              .from = group_replica_on(g, (uint16_t)(other + 1)),
                              .to = g->replica,
                              .config = g->config_id.position,
                              .turn = {1, paxos_promised(g->px) + paxos_ballot_make(1, 0)}};
    world_enter(t.c.w, follower);
    group_step(g, &(struct paxos_event){.type = PAXOS_EV_MESSAGE, .message = &m});
    world_leave(t.c.w, follower);
    assert_true(paxos_shuns(g->px, m.from) && !paxos_is_forked(g->px));
    assert_false(logs_describe(backup_of(n), 0, &offer));
    stop(&t);
}

TEST(a_fork_resumes_the_backup_if_the_key_of_its_newest_index_is_lost)
{
    struct fixture t;
    start_with_keys(&t, (const char *[]){"1", "1", "1"});
    write_keys(&t, 10);
    for (uint32_t i = 0; i < 3; i++) rotate(&t, i, "2");
    master_keys_free(t.restore_keys);
    t.restore_keys = keys_new("2");
    AWAIT(&t, strstr(status(&t)->error, "SYNOD BACKUP FORK"));
    uint64_t folder = status(&t)->cluster;
    command(&t, "SYNOD BACKUP FORK");
    AWAIT(&t, status(&t)->cluster != folder && status(&t)->state == BACKUP_RUNNING);
    assert_int_equal(restored_keys(&t, status(&t)->point_ms), t.keys);
    stop(&t);
}

TEST(a_cluster_without_a_target_has_no_backup_state)
{
    struct cluster c;
    cluster_init(&c, 3, 1, 3);
    cluster_run(&c, 3000);
    client_check(client_open(&c, 0), "SYNOD BACKUP CREATE",
                 "-ERR backup is off; start every node with --backup-target\r\n");
    for (uint32_t i = 0; i < 3; i++) assert_null(backup_of(c.member[i].node));
    assert_int_equal(c.member[0].node->ring.backup_id, 0);
    cluster_deinit(&c);
}

TEST(damaged_messages_are_rejected_or_decoded_within_bounds)
{
    struct log_offer offer = {{1, 9, 2, {3, 4}, 5}, 1, true, true};
    struct log_task task = {offer.end, offer.end};
    struct backup_message m = {.poll = {.status.error = "a\nb"}}, decoded;
    struct buf in = {0}, again = {0};
    buf_append(&m.poll.cursors, &offer.end, sizeof offer.end);
    buf_append(&m.report.offers, &offer, sizeof offer);
    buf_append(&m.order.tasks, &task, sizeof task);
    for (m.type = BACKUP_RESULT; m.type >= BACKUP_POLL; m.type--) {
        buf_clear(&in), buf_clear(&again);
        backup_message_encode(&m, &in);
        assert_false(backup_message_decode(bytes_of(in.data, in.size - 1), &decoded));
        backup_message_deinit(&decoded);
        for (size_t bit = 0; bit < 8 * in.size; bit++) {
            in.data[bit / 8] ^= (uint8_t)(1 << bit % 8);
            if (backup_message_decode(buf_bytes(&in), &decoded))
                assert_true(decoded.order.base.slot_lo <= decoded.order.base.slot_hi);
            backup_message_deinit(&decoded);
            in.data[bit / 8] ^= (uint8_t)(1 << bit % 8);
        }
        assert_true(backup_message_decode(buf_bytes(&in), &decoded));
        backup_message_encode(&decoded, &again);
        assert_int_equal(again.size, in.size);
        if (m.type == BACKUP_POLL) assert_string_equal(decoded.poll.status.error, "a b");
        backup_message_deinit(&decoded);
    }
    backup_message_deinit(&m);
    buf_deinit(&in), buf_deinit(&again);
}

TEST(a_full_backup_with_unreadable_rows_is_reported_and_completes_once_they_are_readable)
{
    struct fixture t;
    start(&t, 1, 1, 1);
    write_keys(&t, 5);
    command(&t, "SET a 1"); /* in slot 0x3c87 */
    int64_t ms = request_full(&t);
    AWAIT(&t, status(&t)->last_full_ms >= ms);
    assert_true(engine_mem_corrupt(t.c.member[0].disk, BYTES("\x3c\x87"), BYTES("\x3c\x88")));
    ms = request_full(&t);
    AWAIT(&t, strstr(status(&t)->error, "cannot be read for a full backup"));
    assert_true(status(&t)->last_full_ms < ms);
    engine_mem_heal(t.c.member[0].disk);
    AWAIT(&t, status(&t)->last_full_ms >= ms);
    command(&t, "DEL a");
    write_keys(&t, 1);
    expect_moments(&t, 0);
    stop(&t);
}
