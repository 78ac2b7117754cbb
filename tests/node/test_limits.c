/* Monotonic counters at and beyond their limits (docs/reference/limits.md), and snapshot leases.
 * The clusters start with their counters already near the limit under test. */
#include "cluster.h"
#include "internal_requests.h"

#include "redis/acl/users.h"
#include "ring/ring.h"
#include "shard/shard.h"

#include <stdarg.h>

#define ITEM "%0600d" /* long enough that each item needs its own run and run id */

/* ---- helpers ---- */

/* Sends a command and returns its reply as text, valid until the next call. */
__attribute__((format(printf, 2, 3))) static const char *request_text(struct client *k,
                                                                      const char *format, ...)
{
    static char text[16384];
    struct buf reply = {0};
    va_list args;
    va_start(args, format);
    (void)vsnprintf(text, sizeof text, format, args);
    va_end(args);
    client_sendf(k, "%s", text);
    struct bytes r = client_reply(k, &reply);
    (void)snprintf(text, sizeof text, "%.*s", (int)r.size, (const char *)r.data);
    buf_deinit(&reply);
    return text;
}

static void expect_in(const char *reply, const char *part)
{
    if (!strstr(reply, part)) fail_msg("\"%s\" is not in: %.300s", part, reply);
}

static int64_t info(struct client *k, const char *section, const char *field)
{
    const char *at = strstr(request_text(k, "INFO %s", section), field);
    assert_non_null(at);
    return strtoll(at + strlen(field) + 1, NULL, 10);
}

static struct ring_group row_of(struct cluster *c, uint32_t group)
{
    struct ring_row row;
    assert_true(node_ring_row(c->member[0].node, RING_ROW_GROUP, group, &row));
    return row.group;
}

/* Waits until the cluster map shows no move, split or merge of the group. */
static void await_unchanging(struct cluster *c, uint32_t group)
{
    for (int i = 0; i < 300; i++) {
        cluster_run(c, 100);
        struct ring_group row = row_of(c, group);
        if (!ring_group_is_changing(&row)) return;
    }
    fail_msg("group %u is still changing", group);
}

static struct client *start(struct cluster *c, uint32_t groups, struct node_age age)
{
    cluster_init_aged(c, 3, groups, age);
    cluster_run(c, 2000); /* the first cluster map is written */
    return client_open(c, 0);
}

static void push(struct client *k, const char *key, int from, int to)
{
    for (int i = from; i < to; i++) expect_in(request_text(k, "RPUSH %s " ITEM, key, i), ":");
}

static void expect_item(struct client *k, const char *key, int index, int value)
{
    char item[700];
    (void)snprintf(item, sizeof item, "\n" ITEM "\r", value);
    expect_in(request_text(k, "LINDEX %s %d", key, index), item);
}

/* ---- run ids ---- */

/* With two groups, keys a and b are in different ones, so the transaction fetches rows by their
 * ids. */
TEST(a_collection_grows_beyond_32_bit_run_ids)
{
    struct cluster c;
    struct client *k = start(&c, 2, (struct node_age){UINT32_MAX - 30});
    push(k, "a", 0, 60);
    client_check(k, "COPY a b", ":1\r\n");
    client_check(k, "MULTI", "+OK\r\n");
    client_check(k, "LPOS a none", QUEUED);
    client_check(k, "LPOS b none RANK -1", QUEUED);
    client_check(k, "LTRIM b 20 -1", QUEUED);
    client_check(k, "EXEC", "*3\r\n$-1\r\n$-1\r\n+OK\r\n");
    for (uint32_t n = 0; n < 3; n++) cluster_kill(&c, n);
    for (uint32_t n = 0; n < 3; n++) cluster_start(&c, n);
    cluster_settle(&c);
    k = client_open(&c, 1);
    push(k, "b", 60, 70);
    for (int i = 0; i < 60; i++) expect_item(k, "a", i, i);
    for (int i = 0; i < 50; i++) expect_item(k, "b", i, 20 + i);
    cluster_deinit(&c);
}

/* ---- the WAL, incarnations and heartbeats ---- */

TEST(nodes_keep_working_when_their_counters_pass_32_bits)
{
    struct cluster c;
    struct client *k = start(&c, 1, (struct node_age){UINT32_MAX - 2});
    client_check(k, "CONFIG SET read-mode lease", "+OK\r\n");
    for (int pass = 0; pass < 4; pass++) {
        uint32_t leader = cluster_leader(&c, 0);
        cluster_kill(&c, leader);
        cluster_settle(&c);
        k = client_open(&c, cluster_leader(&c, 0));
        for (int i = 0; i < 40; i++) expect_in(request_text(k, FILL_STRING "k%d 8000", i), ":8000");
        cluster_start(&c, leader); /* it catches up from the other nodes' WALs */
        cluster_run(&c, 5000);
        k = client_open(&c, cluster_leader(&c, 0));
        int64_t by_lease = info(k, "stats", "read_rounds_lease");
        client_check(k, "STRLEN k39", ":8000\r\n");
        assert_true(info(k, "stats", "read_rounds_lease") > by_lease);
    }
    cluster_deinit(&c);
}

/* ---- replica ids ---- */

TEST(a_group_without_replica_ids_rejects_moves_and_keeps_serving)
{
    struct cluster c;
    struct node_group_view v;
    struct client *k = start(&c, 1, (struct node_age){.replica_id = RING_REPLICA_ID_END - 1});
    assert_in_range(info(k, "limits", "replica_ids_used_ppm"), 999900, 999999);
    client_check(k, "SYNOD SET moves-max 0", "+OK\r\n");
    cluster_join(&c, 3, 0);
    cluster_run(&c, 3000);
    client_check(k, "SYNOD GROUP MOVE 0 3 4", "+OK\r\n");
    await_unchanging(&c, 0);
    assert_int_equal(info(k, "limits", "replica_ids_used_ppm"), 1000000);
    expect_in(request_text(k, "SYNOD GROUP MOVE 0 4 3"),
              "-REFUSED group 0 has used all its replica ids");

    client_check(k, "SYNOD SET moves-max 4", "+OK\r\n");
    client_check(k, "SYNOD NODE DRAIN 4", "+OK\r\n");
    cluster_run(&c, 10000);
    assert_int_equal(row_of(&c, 0).target_count, 0);
    assert_true(node_group(c.member[3].node, 0, &v));
    assert_int_equal(v.config.next_replica, RING_REPLICA_ID_END);
    client_check(k, "SET a 1", "+OK\r\n");
    cluster_deinit(&c);
}

/* ---- object ids ---- */

TEST(merges_use_up_no_object_ids)
{
    struct cluster c;
    struct client *k = start(&c, 2, (struct node_age){SHARD_OBJID_POSITION_MAX / 100});
    int64_t before = info(k, "limits", "object_ids_used_ppm");
    for (int i = 0; i < 3; i++) {
        expect_in(request_text(k, "SYNOD GROUP SPLIT 1"), ":");
        await_unchanging(&c, 1);
        await_unchanging(&c, 2 + (uint32_t)i * RING_GROUPS_MAX);
        expect_in(request_text(k, "SYNOD GROUP MERGE 1"), ":");
        await_unchanging(&c, 1);
    }
    assert_in_range(info(k, "limits", "object_ids_used_ppm") - before, 0, 1);
    cluster_deinit(&c);
}

TEST(a_group_without_object_ids_refuses_new_large_values_only)
{
    struct cluster c;
    struct client *k = start(&c, 2, (struct node_age){SHARD_OBJID_POSITION_MAX - 30});
    const char *refusal = "-ERR the group has used all its object ids";
    push(k, "a", 0, 40);
    assert_int_equal(info(k, "limits", "object_ids_used_ppm"), 1000000);
    expect_in(request_text(k, "RPUSH {a}new " ITEM, 0), refusal);
    client_check(k, "MULTI", "+OK\r\n");
    client_check(k, "SET b 1", QUEUED);
    expect_in(request_text(k, "RPUSH {a}new " ITEM, 0), QUEUED);
    expect_in(request_text(k, "EXEC"), refusal);
    client_check(k, "EXISTS b {a}new", ":0\r\n");
    client_check(k, "MSET b 1 {a}small 2", "+OK\r\n");
    for (int i = 0; i < 40; i++) expect_item(k, "a", i, i);
    cluster_deinit(&c);
}

/* ---- user ids ---- */

TEST(user_ids_end_before_the_reserved_ones)
{
    struct users *all = users_decode((struct bytes){0});
    struct buf why = {0};
    all->last_id = USERS_ID_MAX - 1;
    assert_true(users_load(all, BYTES("user last on"), &why));
    assert_true(users_load(all, BYTES("user last off"), &why));
    assert_false(users_load(all, BYTES("user last off\nuser next on"), &why));
    assert_true(bytes_starts_with(buf_bytes(&why), "All user ids are used"));
    buf_deinit(&why);
    users_release(all);
}

/* ---- snapshot leases ---- */

static void create_snapshot(struct client *k, int ttl_s, char id[17])
{
    const char *reply = request_text(k, "SNAPSHOT CREATE TTL %d", ttl_s);
    expect_in(reply, "$16\r\n");
    (void)snprintf(id, 17, "%.16s", reply + 5);
}

static void expect_pins(struct cluster *c, int64_t each)
{
    for (uint32_t n = 0; n < 3; n++) {
        struct client *k = client_open(c, n);
        assert_int_equal(info(k, "snapshots", "snapshot_pins"), each);
        client_close(k);
    }
}

TEST(a_snapshot_lives_while_it_is_renewed_and_is_released_when_the_renewals_stop)
{
    struct cluster c;
    char id[17];
    struct client *k = start(&c, 2, (struct node_age){0});
    client_check(k, "SET b old", "+OK\r\n");
    create_snapshot(k, 5, id);
    client_check(k, "SET b new", "+OK\r\n");
    for (int i = 0; i < 10; i++) {
        if (i == 5) cluster_resign(&c, cluster_leader(&c, 0));
        cluster_run(&c, 4500); /* each renewal comes at the last moment */
        expect_in(request_text(k, "SNAPSHOT RENEW %s 5", id), "+OK");
    }
    expect_in(request_text(k, "SNAPSHOT RENEW %s 1", id),
              "+OK"); /* this does not shorten the lease */
    cluster_run(&c, 3000);
    expect_pins(&c, 2);
    expect_in(request_text(k, "SNAPSHOT SCAN %s 0-8191 0 COUNT 100 WITHVALUES", id), "old");

    cluster_run(&c, 3500);
    expect_pins(&c, 0);
    expect_in(request_text(k, "SNAPSHOT RENEW %s 5", id), "-NOSNAPSHOT");
    expect_in(request_text(k, "SNAPSHOT RENEW %s 0", id),
              "-ERR the TTL of a snapshot must be 1 to");
    cluster_deinit(&c);
}

/* Jobs create their snapshots with the same code and a long time to live. */
TEST(the_pins_of_a_crashed_coordinator_are_released_long_before_their_ttl)
{
    struct cluster c;
    start(&c, 2, (struct node_age){0});
    struct client *k = client_open(&c, 0), *other = client_open(&c, 1);
    cluster_run(&c, 10);
    client_sendf(k, "SNAPSHOT CREATE TTL 86400");
    for (int i = 0; !internal_pin_count(c.member[0].node); i++) {
        assert_true(i < 100000);
        world_run(c.w, world_now(c.w) + 1000, NULL);
    }
    cluster_kill(&c, 0);
    cluster_settle(&c);
    cluster_start(&c, 0);
    cluster_run(&c, 1000);
    client_check(other, "SNAPSHOT LIST", "*0\r\n");
    assert_true(info(other, "snapshots", "snapshot_pins") > 0);
    cluster_run(&c, 32000);
    expect_pins(&c, 0);
    cluster_deinit(&c);
}
