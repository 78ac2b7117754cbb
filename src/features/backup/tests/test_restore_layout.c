/* Restores in which each node stores only its own groups (node/cluster/initial_layout.h), on
 * simulated clusters with one bucket. */
#include "standby_fixture.h"

#include "features/backup/archive/sizes.h"
#include "base/array.h"

#define NODES       5
#define LARGE_KEYS  4
#define LARGE_BYTES (3u << 20)

struct fixture {
    struct object_bucket *bucket;
    struct site old, new;
    struct initial_layout layout;
    int64_t point_ms;
};

/* ---- set-up ---- */

/* The old cluster has 16 groups and 300 small keys. */
static void start_old(struct fixture *t)
{
    char line[40];
    *t = (struct fixture){.bucket = object_bucket_new(1)};
    site_prepare(&t->old, t->bucket, NULL, 1, 16);
    site_boot(&t->old);
    site_await_backup(&t->old);
    for (int i = 0; i < 300; i++) {
        snprintf(line, sizeof line, "SET small%d %d", i, i);
        site_command(&t->old, line);
    }
}

/* Adds a large key to every fourth group. The layout of an empty cluster would put them together.
 */
static void add_large_keys(struct fixture *t)
{
    char name[20], line[60];
    for (int i = 0, group = 0; group < 4 * LARGE_KEYS; i++) {
        snprintf(name, sizeof name, "large%d", i);
        if (node_slot(site_node(&t->old), bytes_str(name)) / (SLOT_COUNT / 16) != group) continue;
        for (unsigned end = LARGE_BYTES / 8; end <= LARGE_BYTES; end += LARGE_BYTES / 8) {
            snprintf(line, sizeof line, "SETRANGE %s %u x", name, end - 1);
            site_command(&t->old, line);
        }
        group += 4;
    }
    cluster_run(&t->old.c, 2 * INTERVAL_MS); /* The next round of the backup records the sizes. */
}

static void plan(struct fixture *t, struct initial_layout cluster, uint32_t groups)
{
    struct catalog *catalog = site_catalog(&t->old);
    struct object_error error;
    initial_layout_deinit(&t->layout);
    t->layout = cluster;
    assert_int_equal(backup_find_sizes(catalog, t->point_ms, &t->layout, &error), ARCHIVE_OK);
    initial_layout_plan(&t->layout, groups);
    catalog_free(catalog);
}

/* The servers get neither --groups nor --replicas. */
static void prepare_new(struct fixture *t, uint32_t nodes)
{
    site_prepare(&t->new, t->bucket, &t->old, nodes, 0);
    for (uint32_t i = 0; i < nodes; i++) t->new.c.member[i].config.replicas = 0;
}

static void restore(struct fixture *t)
{
    struct archive archive = site_archive(&t->old);
    cluster_restore(&t->new.c, &archive,
                    (struct restored_point){.time_ms = t->point_ms, .layout = &t->layout});
}

static void stop(struct fixture *t)
{
    if (t->new.c.w) site_deinit(&t->new);
    site_deinit(&t->old);
    initial_layout_deinit(&t->layout);
    object_bucket_free(t->bucket);
}

static void swap_disks(struct member *a, struct member *b)
{
    struct engine_mem_disk *disk = a->disk;
    a->disk = b->disk;
    b->disk = disk;
}

/* ---- checks ---- */

static uint64_t planned_bytes(const struct initial_layout *l, uint16_t node)
{
    uint64_t bytes = 0;
    for (uint32_t i = 0; i < l->group_count; i++)
        if (!node || initial_layout_holds(l, i, node)) bytes += l->group[i].live_bytes;
    return bytes;
}

struct planned_node {
    const struct initial_layout *layout;
    uint16_t id;
};

static bool is_own_row(void *ctx, struct bytes key, struct bytes value)
{
    const struct planned_node *n = ctx;
    uint32_t group = 0;
    (void)value;
    while (be16_get(key.data) >= n->layout->group[group].slot_hi) group++;
    return initial_layout_holds(n->layout, group, n->id) || keys_is_shared(key);
}

static void expect_only_own_rows(struct fixture *t)
{
    for (uint16_t id = 1; id <= t->new.c.nodes; id++) {
        struct engine *e = engine_mem_open(t->new.c.member[id - 1].disk);
        engine_each(e, BYTES("\0\0"), BYTES("\xff"), is_own_row,
                    &(struct planned_node){&t->layout, id});
        engine_close(e);
    }
}

static void expect_no_moves(struct fixture *t)
{
    cluster_run(&t->new.c, 15000);
    for (uint32_t i = 0; i < t->new.c.nodes; i++) assert_int_equal(t->new.c.member[i].sends, 0);
    assert_int_equal(site_node(&t->new)->group_count, t->layout.group_count);
}

static void expect_same_reply(struct fixture *t, const char *line)
{
    SCOPED_BUF a = {0}, b = {0};
    client_sendf(t->old.client, "%s", line);
    client_sendf(t->new.client, "%s", line);
    struct bytes wanted = client_reply(t->old.client, &a), got = client_reply(t->new.client, &b);
    assert_true(wanted.data[0] != '-' && bytes_equal(wanted, got));
}

static void expect_same_data(struct fixture *t)
{
    expect_same_reply(t, "DBSIZE");
    expect_same_reply(t, "EVAL \"local sum=0 for _,k in ipairs(redis.call('keys','*')) do "
                         "sum=sum+redis.call('strlen',k) end return sum\" 0");
}

/* ---- tests ---- */

TEST(each_node_restores_only_its_groups_and_the_cluster_has_all_data_and_moves_nothing, CI)
{
    struct fixture t;
    start_old(&t);
    site_command(&t.old, "SYNOD BACKUP CREATE");
    AWAIT(&t.old, backup_status(site_node(&t.old))->fulls == 2);
    add_large_keys(&t);
    t.point_ms = site_await_point(&t.old);
    plan(&t, (struct initial_layout){.node_count = 4, .replicas = 2}, 0);
    for (uint16_t id = 1; id <= 4; id++)
        assert_int_equal(planned_bytes(&t.layout, id) / LARGE_BYTES, LARGE_KEYS / 2);
    prepare_new(&t, 4);
    restore(&t);
    expect_only_own_rows(&t);
    site_boot(&t.new);
    expect_same_data(&t);
    expect_no_moves(&t);

    for (uint32_t i = 0; i < 4; i++) cluster_kill(&t.new.c, i);
    site_boot(&t.new);
    expect_same_data(&t);
    stop(&t);
}

TEST(the_layout_follows_zones_and_capacities, CI)
{
    struct fixture t;
    struct initial_layout cluster = {
        NODES, 3, .node = {{""}, {"a", 100}, {"a", 300}, {"b", 100}, {"b", 100}, {"c", 100}}};
    start_old(&t);
    t.point_ms = site_await_point(&t.old);
    plan(&t, cluster, 0);
    uint32_t on_first = 0;
    for (uint32_t i = 0; i < t.layout.group_count; i++) {
        assert_true(initial_layout_holds(&t.layout, i, 5));
        assert_true(initial_layout_holds(&t.layout, i, 3) != initial_layout_holds(&t.layout, i, 4));
        on_first += initial_layout_holds(&t.layout, i, 1);
    }
    assert_int_equal(on_first, 4);
    prepare_new(&t, NODES);
    cluster_set_zones(&t.new.c, "a,a,b,b,c");
    t.new.c.member[1].config.capacity = 300;
    restore(&t);
    site_boot(&t.new);
    expect_same_data(&t);
    expect_no_moves(&t);
    stop(&t);
}

TEST(another_number_of_groups_divides_the_bytes_evenly)
{
    static const uint32_t counts[] = {1, 3, 40, SLOT_COUNT};
    struct fixture t;
    start_old(&t);
    add_large_keys(&t);
    t.point_ms = site_await_point(&t.old);
    for (size_t i = 0; i < COUNT_OF(counts); i++) {
        SCOPED_BUF encoded = {0};
        struct initial_layout decoded;
        plan(&t, (struct initial_layout){.node_count = 2, .replicas = 1}, counts[i]);
        initial_layout_encode(&t.layout, &encoded);
        assert_true(initial_layout_decode(buf_bytes(&encoded), &decoded));
        assert_int_equal(decoded.group_count, counts[i]);
        initial_layout_deinit(&decoded);
        for (uint32_t g = 0; g < counts[i] && counts[i] < SLOT_COUNT; g++)
            assert_true(t.layout.group[g].live_bytes <
                        planned_bytes(&t.layout, 0) / counts[i] * 5 / 4);
    }
    stop(&t);
}

TEST(the_sizes_are_those_before_a_flush_that_follows_the_point)
{
    struct fixture t;
    start_old(&t);
    add_large_keys(&t);
    site_await_point(&t.old);
    cluster_run(&t.old.c, 2 * INTERVAL_MS);
    t.point_ms = site_now_ms(&t.old);
    cluster_run(&t.old.c, 2);
    site_command(&t.old, "FLUSHALL");
    for (int later = 0; later < 2; later++) {
        site_await_point(&t.old);
        plan(&t, (struct initial_layout){.node_count = 2, .replicas = 1}, 0);
        assert_int_equal(planned_bytes(&t.layout, 0) / LARGE_BYTES, LARGE_KEYS);
    }
    stop(&t);
}

TEST(a_standby_loads_only_its_groups_and_follows, CI)
{
    struct fixture t;
    start_old(&t);
    workload_run(&t.old, 5, WORKLOAD_PLAIN);
    t.point_ms = site_await_point(&t.old);
    plan(&t, (struct initial_layout){.node_count = NODES, .replicas = 3}, 0);
    prepare_new(&t, NODES);
    t.new.c.standby_source = "memory";
    restore(&t);
    expect_only_own_rows(&t);
    site_boot(&t.new);
    site_command(&t.old, "SET later 1");
    site_await_point(&t.old);
    expect_no_moves(&t);
    expect_same_reply(&t, "GET later");
    expect_same_reply(&t, "MGET a0 a1 a2 a3 a4 a5 a6 a7 small7");
    client_sendf(t.new.client, "SET later 2");
    client_expect(t.new.client, "-READONLY");
    stop(&t);
}

TEST(a_directory_of_another_node_or_layout_is_refused)
{
    struct fixture t;
    start_old(&t);
    t.point_ms = site_await_point(&t.old);
    plan(&t, (struct initial_layout){.node_count = 3, .replicas = 1}, 0);
    prepare_new(&t, 3);
    restore(&t);
    struct member *m = t.new.c.member;
    m[0].config.seeds.list = NULL;
    cluster_expect_refusal(&t.new.c, 0, "restored for node 1 of 3, but this is node 1 of 1");
    m[0].config.seeds.list = t.new.c.seeds;
    m[0].config.replicas = 3;
    m[0].may_exit = true;
    for (uint32_t i = 0; i < 3; i++) cluster_start(&t.new.c, i);
    cluster_run(&t.new.c, 1000);
    assert_non_null(strstr(m[0].fatal_message, "restored for --groups 16 --replicas 1"));
    m[0].config.replicas = 1;
    cluster_kill(&t.new.c, 1), cluster_kill(&t.new.c, 2);
    site_boot(&t.new);
    expect_same_data(&t);
    stop(&t);
}

/* Runs the new cluster, and restarts the nodes that exit. Returns true if one has taken part. */
static bool forms_cluster(struct fixture *t)
{
    bool active = false;
    for (int step = 0; step < 80; step++) {
        for (struct member *m = t->new.c.member; m < t->new.c.member + t->new.c.nodes; m++) {
            m->may_exit = true;
            if (!m->node) cluster_start(&t->new.c, m->host);
            active |= node_is_active(m->node);
        }
        cluster_run(&t->new.c, 100);
    }
    return active;
}

TEST(nodes_that_were_restored_with_different_options_form_no_cluster, CI)
{
    struct fixture t;
    start_old(&t);
    t.point_ms = site_await_point(&t.old);
    plan(&t, (struct initial_layout){2, 1, .node = {[2] = {.capacity = 300}}}, 0);
    prepare_new(&t, 2);
    restore(&t);
    struct member other = {.disk = engine_mem_disk_new()};
    swap_disks(&other, &t.new.c.member[0]);
    engine_mem_disk_free(t.new.c.member[1].disk);
    t.new.c.member[1].disk = engine_mem_disk_new();
    plan(&t, (struct initial_layout){2, 1}, 0);
    restore(&t);
    swap_disks(&other, &t.new.c.member[0]);
    engine_mem_disk_free(other.disk);
    assert_false(forms_cluster(&t));
    stop(&t);
}

TEST(seeds_wait_until_each_has_the_directory_of_its_position)
{
    struct fixture t;
    start_old(&t);
    t.point_ms = site_await_point(&t.old);
    plan(&t, (struct initial_layout){.node_count = 3, .replicas = 1}, 0);
    prepare_new(&t, 3);
    restore(&t);
    struct member *m = t.new.c.member;
    for (uint32_t i = 0; i < 3; i++) {
        m[i].config.seeds.list = "10.0.0.1:17000,10.0.0.3:17000,10.0.0.2:17000";
    }
    assert_false(forms_cluster(&t));
    for (uint32_t i = 0; i < 3; i++) {
        cluster_kill(&t.new.c, i);
        m[i].config.seeds.list = t.new.c.seeds;
    }
    assert_true(forms_cluster(&t));
    cluster_settle(&t.new.c);
    t.new.client = client_open(&t.new.c, 0);
    expect_same_data(&t);
    stop(&t);
}

TEST(replicas_that_were_restored_with_different_rows_have_different_checksums)
{
    struct fixture t;
    struct restored_summary summary;
    struct replay_result result;
    start_old(&t);
    t.point_ms = site_await_point(&t.old);
    plan(&t, (struct initial_layout){.node_count = 2, .replicas = 2}, 1);
    prepare_new(&t, 2);
    struct catalog *catalog = site_catalog(&t.old);
    uint64_t sum[2];
    for (uint16_t i = 0; i < 2; i++) {
        if (i) cluster_put_row(&t.new.c, i, BYTES("\0\1otoken"), BYTES("reply"));
        struct replay_options options = {catalog, t.point_ms, .layout = &t.layout, .node = i + 1,
                                         .engine = engine_mem_open(t.new.c.member[i].disk)};
        struct restored_point point = {.layout = &t.layout, .node = i + 1};
        assert_true(replay_run(&options, &result));
        assert_true(restored_prepare(options.engine, &point, &summary, result.error, 200));
        engine_close(options.engine);
        cluster_start(&t.new.c, i);
    }
    cluster_form(&t.new.c);
    for (int i = 0; i < 2; i++) sum[i] = t.new.c.member[i].node->group[0]->shard->checksum.sum;
    assert_int_not_equal(sum[0], sum[1]);
    catalog_free(catalog);
    stop(&t);
}
