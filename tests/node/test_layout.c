/* The number of groups that a cluster chooses at bootstrap, and how it changes that number later.
 * tests/ring/test_layout_rules.c tests the rules themselves. */
#include "cluster.h"

#include "ring/ring.h"

#include <jansson.h>

TEST(a_new_cluster_has_one_group_even_with_more_nodes_than_replicas)
{
    static const struct {
        uint32_t nodes, replicas, groups;
    } row[] = {{1, 0, 1}, {3, 0, 1}, {5, 0, 1}, {4, 3, 1}};
    for (size_t i = 0; i < sizeof row / sizeof *row; i++) {
        struct cluster c;
        cluster_init(&c, row[i].nodes, 0, row[i].replicas);
        assert_int_equal(node_group_count(c.member[0].node), row[i].groups);
        cluster_deinit(&c);
    }
}

TEST(initial_nodes_that_disagree_on_the_number_of_groups_form_no_cluster)
{
    struct cluster c;
    cluster_prepare(&c, 2, 0, 0);
    c.member[1].config.groups = 16;
    for (uint32_t i = 0; i < 2; i++) c.member[i].may_exit = true, cluster_start(&c, i);
    cluster_run(&c, 2000);
    assert_true(strstr(c.member[0].fatal_message, "same --groups") ||
                strstr(c.member[1].fatal_message, "same --groups"));
    assert_int_equal(cluster_leader(&c, 0), UINT32_MAX);
    cluster_deinit(&c);
}

/* ---- automatic changes ---- */

#define PERIOD_MS 200

static struct buf logged; /* the decisions that any node has logged */

static void on_log_line(void *ctx, enum log_level level, const char *line)
{
    (void)ctx, (void)level;
    if (strstr(line, "layout: ")) buf_printf(&logged, "%s\n", line);
}

static uint32_t times_logged(const char *text)
{
    uint32_t count = 0;
    const uint8_t *at = logged.data, *end = at + logged.size;
    while (at && (at = memmem(at, (size_t)(end - at), text, strlen(text)))) count++, at++;
    return count;
}

/* Starts a cluster with a short period, and returns a client of its first node. */
static struct client *start(struct cluster *c, uint32_t nodes, uint32_t groups)
{
    cluster_prepare(c, nodes, groups, 0);
    for (uint32_t i = 0; i < nodes; i++) {
        c->member[i].config.layout_period_ms = PERIOD_MS;
        c->member[i].config.wal_segment_bytes = 256u << 10;
        c->member[i].config.memtable_bytes = 16u << 10;
        c->member[i].config.callbacks.log_line = on_log_line;
        cluster_start(c, i);
    }
    cluster_settle(c);
    cluster_run(c, 1000);
    return client_open(c, 0);
}

static void stop(struct cluster *c)
{
    cluster_deinit(c);
    buf_deinit(&logged);
}

static int64_t status_field(struct client *k, const char *name)
{
    struct buf storage = {0};
    client_sendf(k, "SYNOD STATUS");
    struct bytes r = client_reply(k, &storage);
    const char *text = memchr(r.data, '{', r.size);
    json_t *all = json_loadb(text, r.size - (size_t)(text - (const char *)r.data) - 2, 0, NULL);
    json_t *field =
        json_object_get(json_object_get(json_object_get(all, "cluster"), "layout"), name);
    assert_non_null(field);
    int64_t value = json_is_true(field) + json_integer_value(field);
    json_decref(all);
    buf_deinit(&storage);
    return value;
}

struct shape {
    uint32_t groups, goal; /* `groups` includes group 0 */
    uint32_t changing;     /* groups that move, split or merge */
    uint32_t moving;
    uint64_t nodes; /* bit set of the nodes with replicas */
};

static struct shape shape_of(const struct client *k)
{
    const struct member *m = k->cluster->member;
    struct ring_row row;
    while (!m->node) m++;
    assert_true(node_ring_row(m->node, RING_ROW_SETTINGS, 0, &row));
    struct shape s = {.goal = row.settings.layout.goal};
    for (uint32_t at = 0; at < node_group_count(m->node); at++) {
        if (!node_ring_row(m->node, RING_ROW_GROUP, node_group_id(m->node, at), &row) ||
            row.group.state != RING_GROUP_SERVING)
            continue;
        s.groups++;
        s.changing += ring_group_is_changing(&row.group);
        s.moving += row.group.target_count > 0;
        for (int i = 0; i < row.group.config.count; i++)
            s.nodes |= 1ull << row.group.config.member[i].node;
    }
    return s;
}

typedef void load_fn(struct client *k);

static void idle(struct client *k)
{
    cluster_run(k->cluster, 50);
}

/* Checks that the previous MSET is intact, and sends another. Its keys are in different slots. */
static void multi_slot_load(struct client *k)
{
    struct buf reply = {0};
    client_sendf(k, "MGET a b");
    struct bytes got = client_reply(k, &reply);
    assert_true(bytes_equal(got, BYTES("*2\r\n$-1\r\n$-1\r\n")) ||
                bytes_equal(got, BYTES("*2\r\n$1\r\n1\r\n$1\r\n2\r\n")));
    client_check(k, "MSET a 1 b 2", "+OK\r\n");
    buf_deinit(&reply);
    idle(k);
}

static void await_groups(struct client *k, uint32_t groups, load_fn *load)
{
    struct shape s = shape_of(k);
    for (int i = 0; i < 2000 && (s.groups != groups || s.goal || s.changing); i++)
        load(k), s = shape_of(k);
    assert_int_equal(s.groups, groups);
    assert_int_equal(s.goal + s.changing, 0);
}

TEST(a_fourth_node_receives_replicas_only_after_the_split_that_status_suggests)
{
    struct cluster c;
    struct client *k = start(&c, 3, 0);
    assert_false(status_field(k, "faster_in_one_group"));
    cluster_join(&c, 3, 0);
    for (int i = 0; i < 200; i++) multi_slot_load(k);
    assert_int_equal(shape_of(k).groups, 1);
    assert_false(shape_of(k).nodes >> 4 & 1);
    client_check(client_open(&c, 3), "GET a", "$1\r\n1\r\n");
    assert_int_equal(status_field(k, "groups_to_fill"), 4);
    client_check(k, "SYNOD SET groups 4", "+OK\r\n");
    for (int i = 0; i < 1000 && !shape_of(k).moving; i++) multi_slot_load(k);
    assert_int_equal(shape_of(k).groups, 4);
    await_groups(k, 4, multi_slot_load);
    assert_true(shape_of(k).nodes >> 4 & 1);
    assert_int_equal(status_field(k, "groups_to_fill"), 0);
    client_check(k, "SYNOD SET groups auto", "+OK\r\n");
    for (int i = 0; i < 15; i++) multi_slot_load(k);
    assert_in_range(status_field(k, "multi_slot_percent"), 95, 100);
    assert_true(status_field(k, "faster_in_one_group"));
    stop(&c);
}

TEST(a_number_of_groups_from_the_operator_stays_when_a_node_joins)
{
    struct cluster c;
    struct client *k = start(&c, 3, 2);
    cluster_join(&c, 3, 0);
    cluster_run(&c, 3000);
    await_groups(k, 2, idle);
    assert_false(status_field(k, "automatic"));
    client_check(k, "SYNOD SET groups 4", "+OK\r\n");
    await_groups(k, 4, idle);
    client_check(k, "SYNOD SET groups 1", "+OK\r\n");
    await_groups(k, 2, multi_slot_load);
    cluster_run(&c, 1000);
    assert_int_equal(status_field(k, "groups"), 1);
    stop(&c);
}

TEST(a_cluster_keeps_a_given_number_of_groups_until_the_operator_sets_auto)
{
    struct cluster c;
    cluster_init(&c, 1, 3, 0);
    cluster_run(&c, 1000);
    struct client *k = client_open(&c, 0);
    client_check(k, "SYNOD SET layout-period-ms 100", "+OK\r\n");
    for (int i = 0; i < 60; i++) multi_slot_load(k);
    assert_int_equal(shape_of(k).groups, 3);
    client_check(k, "SYNOD SET groups auto", "+OK\r\n");
    await_groups(k, 2, multi_slot_load);
    stop(&c);
}

/* Returns a client of a cluster that has merged two of its six groups. */
static struct client *start_merging(struct cluster *c)
{
    struct client *k = start(c, 3, 6);
    client_check(k, "SYNOD SET groups auto", "+OK\r\n");
    for (int i = 0; i < 1000 && !(shape_of(k).groups == 5 && shape_of(k).changing); i++)
        multi_slot_load(k);
    assert_int_equal(shape_of(k).goal, 1);
    assert_int_equal(times_logged("from 6 to 1, because 100 % of the commands involve several"), 1);
    return k;
}

TEST(a_new_leader_of_group_0_finishes_a_change_although_its_cause_has_gone)
{
    struct cluster c;
    start_merging(&c);
    uint32_t driver = cluster_leader(&c, 0);
    cluster_kill(&c, driver);
    cluster_run(&c, 4000);
    cluster_start(&c, driver);
    struct client *k = client_open(&c, (driver + 1) % 3);
    await_groups(k, 2, idle);
    client_check(k, "MGET a b", "*2\r\n$1\r\n1\r\n$1\r\n2\r\n");
    stop(&c);
}

static int64_t multi_slot_percent_of(struct client *k, const char *command)
{
    struct buf reply = {0};
    for (int i = 0; i < 60; i++) client_sendf(k, "%s", command), client_reply(k, &reply), idle(k);
    buf_deinit(&reply);
    return status_field(k, "multi_slot_percent");
}

TEST(a_script_involves_several_slots_even_if_it_declares_only_one)
{
    struct cluster c;
    struct client *k = start(&c, 1, 0);
    assert_int_equal(status_field(k, "multi_slot_percent"), -1);
    assert_int_equal(multi_slot_percent_of(k, "MGET {a}1 {a}2"), 0);
    assert_int_equal(multi_slot_percent_of(k, "EVAL \"redis.call('MGET','a','{a}2')\" 1 a"), 0);
    assert_in_range(multi_slot_percent_of(k, "EVAL \"redis.call('MGET','a','b')\" 1 a"), 95, 100);
    stop(&c);
}

static int64_t multi_slot_percent_of_pipeline(struct client *k, const char *a, const char *b)
{
    for (int i = 0; i < 80; i++) {
        client_sendf(k, "DEL %s\r\nMULTI\r\nDEL %s\r\nEXEC\r\nGET %s\r\nGET %s", a, b, b, b);
        client_expect(k, ":0\r\n+OK\r\n+QUEUED\r\n*1\r\n:0\r\n$-1\r\n$-1\r\n");
        idle(k);
    }
    return status_field(k, "multi_slot_percent");
}

TEST(a_pipeline_involves_several_slots_while_it_is_ordered)
{
    struct cluster c;
    struct client *k = start(&c, 3, 0);
    client_check(k, "SYNOD HOT PAIR", "*0\r\n");
    assert_in_range(multi_slot_percent_of_pipeline(k, "a", "b"), 70, 80);
    client_check(k, "SYNOD HOT PAIR",
                 "*2\r\n*3\r\n$1\r\na\r\n:0\r\n:15495\r\n*3\r\n$1\r\nb\r\n:0\r\n:3300\r\n");
    assert_int_equal(multi_slot_percent_of_pipeline(k, "{a}1", "{a}2"), 0);
    client_check(k, "CONFIG SET ordered-pipelines no", "+OK\r\n");
    assert_int_equal(multi_slot_percent_of_pipeline(k, "a", "b"), 0);
    client_check(k, "ACL SETUSER default resetkeys ~other", "+OK\r\n");
    client_check(k, "SYNOD HOT PAIR", "*0\r\n");
    stop(&c);
}

static void fill(struct client *k, const char *prefix, int count)
{
    for (int i = 0; i < count; i++) client_sendf(k, "SET %s%d %01000d", prefix, i, 0);
    for (int i = 0; i < count; i++) client_expect(k, "+OK\r\n");
    cluster_run(k->cluster, 2000);
}

TEST(size_causes_a_split_unless_it_is_in_one_slot)
{
    struct cluster c;
    struct client *k = start(&c, 1, 0);
    client_check(k, "SYNOD SET split-bytes 100000", "+OK\r\n");
    fill(k, "{one}", 150);
    assert_int_equal(shape_of(k).groups, 1);
    assert_int_equal(times_logged("not splitting group 0 although group 0 has"), 1);
    fill(k, "many", 250);
    cluster_run(&c, 5000);
    assert_in_range(shape_of(k).groups, 3, 8);
    assert_true(times_logged("because group 0 has"));
    stop(&c);
}

static void read_keys(struct client *k, const char *prefix)
{
    for (int i = 0; i < 100; i++) client_sendf(k, "GET %s%d", prefix, i);
    for (int i = 0; i < 100; i++) client_expect(k, "$-1\r\n");
}

TEST(load_causes_a_split_unless_it_is_on_one_slot_or_in_ordered_pipelines_and_harm_reverts_it)
{
    struct cluster c;
    struct client *k = start(&c, 3, 0);
    world_cpu(c.w, cluster_leader(&c, 0))->iteration_ns = 40000000;
    for (int i = 0; i < 300 && !times_logged("not splitting"); i++) read_keys(k, "{one}");
    assert_int_equal(times_logged("alone causes 100 % of that"), 1);
    for (int i = 0; i < 200; i++) read_keys(k, "many");
    assert_int_equal(times_logged("changing the number"), 0);
    client_check(k, "CONFIG SET ordered-pipelines no", "+OK\r\n");
    for (int i = 0; i < 300 && !shape_of(k).goal; i++) read_keys(k, "many");
    assert_int_equal(shape_of(k).goal, 3);
    assert_true(status_field(k, "on_trial"));

    for (uint32_t i = 0; i < 3; i++) world_cpu(c.w, i)->iteration_ns = 40000000;
    for (int i = 0; i < 1000 && shape_of(k).goal != 1; i++) read_keys(k, "many");
    assert_int_equal(times_logged("from 3 to 1, because the busiest node needs"), 1);
    await_groups(k, 2, idle);
    stop(&c);
}

TEST(a_node_with_the_only_replica_of_a_group_can_be_drained)
{
    struct cluster c;
    cluster_init(&c, 2, 2, 1);
    cluster_run(&c, 1000);
    struct client *k = client_open(&c, 0);
    assert_int_equal(shape_of(k).nodes, 1 << 1 | 1 << 2);
    client_check(k, "SYNOD NODE DRAIN 2", "+OK\r\n");
    for (int i = 0; i < 200 && shape_of(k).nodes != 1 << 1; i++) multi_slot_load(k);
    assert_int_equal(shape_of(k).nodes, 1 << 1);
    cluster_deinit(&c);
}

/* ---- one group that has all the load ---- */

/* Sends `count` writes of 1 KB, and lets 10 ms pass. Does not wait for the replies. */
static void write_for_10_ms(struct client *k, int count)
{
    for (int i = 0; i < count; i++) client_sendf(k, "SET k%d %01000d", i, 0);
    cluster_run(k->cluster, 10);
    buf_clear(&k->got);
}

/* The memtable is never small for long, because flushes are slow and writes go on meanwhile. */
TEST(a_group_splits_although_its_memtable_refills_during_every_flush)
{
    struct cluster c;
    cluster_init(&c, 1, 1, 1);
    cluster_run(&c, 1000);
    struct client *k = client_open(&c, 0), *admin = client_open(&c, 0);
    for (int i = 0; i < 100 && shape_of(k).groups == 1; i++) {
        if (i == 5) client_sendf(admin, "SYNOD GROUP SPLIT 0");
        for (int key = 0; key < 4; key++) client_sendf(k, "SET k%d:%d %060000d", i, key, 0);
        write_for_10_ms(k, 0);
    }
    assert_int_equal(shape_of(k).groups, 2);
    cluster_deinit(&c);
}

/* The writes during the transfer exceed the WAL's quota several times. */
TEST(one_snapshot_suffices_although_the_log_outgrows_its_quota_meanwhile)
{
    struct cluster c;
    cluster_init_small(&c, 1, 1, 1);
    cluster_kill(&c, 0);
    c.member[0].config.snapshot_chunk = 10000;
    c.member[0].config.snapshot_rate = 100000;
    cluster_start(&c, 0);
    cluster_run(&c, 2000);
    struct client *k = client_open(&c, 0);
    fill(k, "old", 300);
    cluster_join(&c, 1, 0);
    for (int i = 0; i < 1500 && !(c.member[1].installs && !shape_of(k).moving); i++)
        write_for_10_ms(k, 5);
    assert_int_equal(c.member[0].sends, 1);
    assert_int_equal(shape_of(k).moving, 0);
    cluster_deinit(&c);
}
