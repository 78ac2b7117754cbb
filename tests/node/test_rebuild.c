/* A suspect replica is rebuilt from a peer's snapshot, and clients do not notice. A replica never
 * discards data that no other replica has. */
#include "cluster.h"
#include "node/core/core.h"
#include "node/groups/groups.h"
#include "shard/key_layout.h"
#include "store/cache.h"

#include <errno.h>

#define KEYS 50

static void fill(struct client *k, const char *value)
{
    for (int i = 0; i < KEYS; i++) {
        client_sendf(k, "SET key%d %s%d", i, value, i);
        client_expect(k, "+OK\r\n");
    }
}

static void expect_all(struct client *k, const char *value)
{
    char line[40], text[60], bulk[80];
    for (int i = 0; i < KEYS; i++) {
        snprintf(line, sizeof line, "GET key%d", i);
        int size = snprintf(text, sizeof text, "%s%d", value, i);
        snprintf(bulk, sizeof bulk, "$%d\r\n%s\r\n", size, text);
        client_check(k, line, bulk);
    }
}

static bool status_contains(struct client *k, const char *text)
{
    struct buf reply = {0};
    client_sendf(k, "SYNOD STATUS");
    struct bytes r = client_reply(k, &reply);
    bool found = memmem(r.data, r.size, text, strlen(text)) != NULL;
    buf_deinit(&reply);
    return found;
}

static bool same_digests(struct cluster *c)
{
    uint64_t position[CLUSTER_MAX], digest[CLUSTER_MAX], keys;
    for (uint32_t i = 0; i < c->nodes; i++) {
        world_enter(c->w, i);
        bool has = node_digest(c->member[i].node, 0, &position[i], &digest[i], &keys);
        world_leave(c->w, i);
        if (!has || position[i] != position[0] || digest[i] != digest[0]) return false;
    }
    return true;
}

static void await_rebuilt(struct cluster *c, uint32_t node, uint32_t installs)
{
    for (int i = 0; i < 300 && c->member[node].installs < installs; i++) cluster_run(c, 50);
    assert_int_equal(c->member[node].installs, installs);
}

static void await_repaired(struct cluster *c, uint32_t node)
{
    for (int i = 0; i < 600 && !c->member[node].repairs; i++) {
        cluster_run(c, 50);
        if (node_wants_restart(c->member[node].node)) cluster_kill(c, node), cluster_start(c, node);
    }
    assert_true(c->member[node].repairs > 0 && !engine_mem_is_corrupt(c->member[node].disk));
    c->member[node].repairs = 0;
}

/* Makes a replica request a snapshot. A lost one needs its rows too, and a suspect one only the
 * header. */
static void mark(struct cluster *c, uint32_t node, uint32_t group, enum replica_health health)
{
    world_enter(c->w, node);
    (health == REPLICA_LOST ? rebuild_lost : group_rebuild)(group_of(c->member[node].node, group),
                                                            "a test suspects it");
    world_leave(c->w, node);
}

/* Rebuilds each replica in turn, including the leader, while a client writes and reads through one
 * node. */
TEST(any_replica_is_rebuilt_and_no_client_notices)
{
    struct cluster c;
    cluster_init(&c, 3, 1, 3);
    struct client *k = client_open(&c, 0);
    for (uint32_t node = 0; node < 3; node++) {
        fill(k, "before");
        cluster_run(&c, 3000);
        client_check(client_open(&c, node), "SYNOD REBUILD 0", "+OK\r\n");
        assert_true(status_contains(client_open(&c, node), "an operator requested a rebuild"));
        fill(k, "while");
        expect_all(k, "while");
        await_repaired(&c, node);
        assert_false(status_contains(client_open(&c, node), "\"rebuild\""));
        cluster_run(&c, 1000);
        assert_true(same_digests(&c));
    }
    cluster_deinit(&c);
}

/* A replica of an idle group knows entries that the others have not flushed. The snapshot that it
 * receives must include them. */
TEST(an_idle_replica_is_rebuilt_too)
{
    struct cluster c;
    cluster_init(&c, 3, 1, 3);
    struct client *k = client_open(&c, 0);
    fill(k, "x");
    cluster_run(&c, 10000);
    uint32_t node = cluster_other(&c, 0);
    mark(&c, node, 0, REPLICA_SUSPECT);
    await_rebuilt(&c, node, 1);
    cluster_run(&c, 1000);
    assert_true(same_digests(&c));
    cluster_deinit(&c);
}

/* As above, but the node crashes during the snapshot transfer. No traffic in the group reveals the
 * leader to it, yet it must request a snapshot again. */
/* Returns true if the store had already recorded the new state. */
static bool crash_during_rebuild(uint32_t us)
{
    struct cluster c;
    struct node_group_view v = {0};
    cluster_init(&c, 3, 1, 3);
    fill(client_open(&c, 0), "x");
    cluster_run(&c, 10000);
    uint32_t node = cluster_other(&c, 0);
    mark(&c, node, 0, REPLICA_SUSPECT);
    for (int i = 0; i < 50000 && !v.installing; i++) {
        world_run(c.w, world_now(c.w) + 100 * MICROSECOND, NULL);
        assert_true(node_group(c.member[node].node, 0, &v));
    }
    world_run(c.w, world_now(c.w) + us * MICROSECOND, NULL);
    cluster_kill(&c, node);
    cluster_start(&c, node);
    c.member[node].repairs = 0;
    cluster_run(&c, 10000);
    bool resumed = c.member[node].repairs > 0;
    assert_true(same_digests(&c));
    cluster_deinit(&c);
    return resumed;
}

TEST(a_rebuild_resumes_after_a_crash_in_an_idle_group, VERIFY)
{
    int reinstalled = 0;
    /* The comparison that follows the installation lasts only about 10 ms. */
    for (uint32_t us = 100; us <= 512000; us += us < 100000 ? 2000 : us / 2)
        reinstalled += crash_during_rebuild(us);
    assert_true(reinstalled > 0);
}

TEST(the_status_of_a_replica_that_lacks_released_log_does_not_refer_to_its_log, CI)
{
    struct cluster c;
    bool shown = false;
    cluster_init_small(&c, 3, 1, 3);
    for (uint32_t i = 0; i < 3; i++) {
        c.member[i].config.snapshot_chunk = 50;
        cluster_kill(&c, i);
        cluster_start(&c, i);
    }
    cluster_settle(&c);
    uint32_t node = cluster_other(&c, 0);
    struct client *k = client_open(&c, cluster_leader(&c, 0));
    cluster_kill(&c, node);
    for (int i = 0; i < 30; i++)
        client_check(k, "SETRANGE long 100000 x\r\nDEL long", ":100001\r\n:1\r\n");
    for (int i = 0; i < 100; i++) fill(k, "long-enough-for-some-flushes-of-the-small-memory-");
    cluster_run(&c, 10000);
    /* The transfer must outlast the interval between the reports of a node's state. */
    world_disk(c.w, node)->write_ns = 200 * MILLISECOND;
    world_link(c.w, node, (node + 1) % 3)->latency_ns =
        world_link(c.w, node, (node + 2) % 3)->latency_ns = 150 * MILLISECOND;
    cluster_start(&c, node);
    for (int i = 0; i < 3000 && !c.member[node].installs; i++) {
        assert_false(status_contains(k, "log for the reason"));
        shown |= status_contains(k, "being copied from another replica");
        cluster_run(&c, 5);
    }
    assert_true(shown);
    cluster_deinit(&c);
}

TEST(transfers_to_a_node_that_has_died_do_not_delay_the_snapshot_for_another_node)
{
    enum { GROUPS = 9 };
    struct cluster c;
    uint32_t led[GROUPS], count = 0;
    cluster_init(&c, 3, GROUPS, 3);
    fill(client_open(&c, 0), "x");
    cluster_run(&c, 10000);
    for (uint32_t group = 1; group < GROUPS; group++)
        if (cluster_leader(&c, group) == 1) led[count++] = group;
    assert_true(count >= 3);
    world_disk(c.w, 2)->write_ns = 200 * MILLISECOND;
    mark(&c, 2, led[0], REPLICA_LOST), mark(&c, 2, led[1], REPLICA_LOST);
    for (int i = 0; i < 50000 && c.member[1].sends < 2; i++)
        world_run(c.w, world_now(c.w) + 100 * MICROSECOND, NULL);
    assert_int_equal(c.member[1].sends, 2);
    cluster_kill(&c, 2);

    mark(&c, 0, led[2], REPLICA_LOST);
    cluster_run(&c, 5000);
    assert_int_equal(c.member[0].installs, 1);
    cluster_deinit(&c);
}

/* Resets the connection that carries the node's acknowledgements, `us` microseconds after the
 * snapshot transfer starts. The connection that carries the chunks stays open. Returns the
 * remaining duration of the rebuild in ms. */
static uint32_t rebuilt_after_reset(uint32_t us)
{
    struct cluster c;
    cluster_init_small(&c, 3, 1, 3);
    for (uint32_t i = 0; i < 3; i++) {
        c.member[i].config.snapshot_chunk = 50;
        cluster_kill(&c, i);
        cluster_start(&c, i);
    }
    cluster_settle(&c);
    struct client *k = client_open(&c, 0);
    for (int i = 0; i < 20; i++) fill(k, "long-enough-for-some-flushes-of-the-small-memory-");
    cluster_run(&c, 10000);
    uint32_t leader = cluster_leader(&c, 0), node = cluster_other(&c, 0), took = 0;
    c.member[leader].sends = 0;
    mark(&c, node, 0, REPLICA_LOST);
    while (!c.member[leader].sends) world_run(c.w, world_now(c.w) + 100 * MICROSECOND, NULL);
    world_run(c.w, world_now(c.w) + us * MICROSECOND, NULL);
    world_link(c.w, node, leader)->reset_ppm = 1000000;
    cluster_run(&c, 1);
    world_link(c.w, node, leader)->reset_ppm = 0;
    for (; !c.member[node].installs && took < 60000; took += 100) cluster_run(&c, 100);
    cluster_deinit(&c);
    return took;
}

/* The group is idle, and the rebuild starts before there is a new leader. */
TEST(a_restarted_leader_that_is_rebuilt_at_once_blocks_no_election, CI)
{
    struct cluster c;
    cluster_init(&c, 3, 1, 3);
    fill(client_open(&c, 0), "v");
    for (int wait = 0; wait <= 1000; wait += wait < 20 ? 1 : 50) {
        cluster_run(&c, 5000);
        uint32_t leader = cluster_leader(&c, 0);
        cluster_kill(&c, leader);
        cluster_start(&c, leader);
        cluster_run(&c, (uint64_t)wait);
        mark(&c, leader, 0, wait % 2 ? REPLICA_SUSPECT : REPLICA_LOST);
        struct client *k = client_open(&c, (leader + 1) % 3);
        client_check(k, "SET a 1", "+OK\r\n");
        expect_all(k, "v");
    }
    cluster_deinit(&c);
}

TEST(a_snapshot_transfer_resumes_soon_after_acknowledgements_are_lost, CI)
{
    for (uint32_t us = 0; us < 3000; us += 250) assert_in_range(rebuilt_after_reset(us), 0, 5000);
}

/* All replicas become suspect at once. The last one that still has data continues with it. */
TEST(the_last_replica_with_data_keeps_it)
{
    struct cluster c;
    cluster_init(&c, 3, 1, 3);
    struct client *k = client_open(&c, 0);
    fill(k, "x");
    for (uint32_t i = 0; i < 3; i++) mark(&c, i, 0, REPLICA_SUSPECT);
    cluster_run(&c, 20000);
    cluster_settle(&c);
    expect_all(k, "x");
    fill(k, "y");
    expect_all(k, "y");
    cluster_run(&c, 1000);
    assert_true(same_digests(&c));
    cluster_deinit(&c);
}

/* The store of the current leader becomes unreadable, in three rounds. Another replica serves every
 * key, and the damaged one is rebuilt. */
TEST(another_replica_serves_the_keys_that_a_corrupt_store_cannot_read, CI)
{
    struct cluster c;
    cluster_init_small(&c, 3, 1, 3);
    /* All reads must reach the leader. */
    client_check(client_open(&c, 0), "CONFIG SET read-index no", "+OK\r\n");
    for (uint32_t round = 0; round < 3; round++) {
        struct client *k = client_open(&c, 0);
        for (int i = 0; i < 40; i++) fill(k, "long-enough-for-some-flushes-of-the-small-memory-");
        cluster_run(&c, 3000);
        uint32_t node = cluster_leader(&c, 0);
        engine_mem_corrupt(c.member[node].disk, BYTES("\0\1"), BYTES("\xff\xff"));
        value_cache_invalidate(c.member[node].node->cache, BYTES(""), BYTES("\xff\xff"));
        expect_all(k, "long-enough-for-some-flushes-of-the-small-memory-");
        await_repaired(&c, node);
        cluster_run(&c, 1000);
        if (!same_digests(&c)) cluster_run(&c, 200); /* A periodic entry may be on its way. */
        assert_true(same_digests(&c));
    }
    cluster_deinit(&c);
}

/* The new leader cannot read the records of prepared transactions from its store. Another replica
 * takes over, and the damaged one is rebuilt. */
TEST(a_leader_that_cannot_read_its_transaction_records_does_not_serve)
{
    struct cluster c;
    struct buf row = {0};
    cluster_init(&c, 3, 1, 3);
    struct client *k = client_open(&c, 0);
    fill(k, "x");
    uint32_t node = cluster_other(&c, 0);
    cluster_kill(&c, node);
    keys_txn(&row, 0, 1, 1);
    cluster_put_row(&c, node, buf_bytes(&row), BYTES("whatever"));
    engine_mem_corrupt(c.member[node].disk, buf_bytes(&row), BYTES("\0\3"));
    buf_deinit(&row);
    cluster_start(&c, node);
    cluster_run(&c, 3000);
    client_sendf(k, "SYNOD GROUP TRANSFER 0 %u", node + 1);
    client_expect(k, "+OK\r\n");
    fill(k, "y");
    await_repaired(&c, node);
    expect_all(client_open(&c, node), "y");
    cluster_deinit(&c);
}

/* The rows of the cluster map are unreadable, but the node has received their contents from its
 * peers. */
TEST(a_node_starts_although_its_store_cannot_read_the_cluster_map)
{
    struct cluster c;
    cluster_init_small(&c, 3, 1, 3);
    struct client *k = client_open(&c, 0);
    for (int i = 0; i < 20; i++) fill(k, "long-enough-for-some-flushes-of-the-small-memory-");
    cluster_run(&c, 3000);
    uint32_t node = cluster_leader(&c, 0);
    cluster_kill(&c, node);
    assert_true(engine_mem_corrupt(c.member[node].disk, BYTES("\0\0"), BYTES("\0\2")));
    cluster_start(&c, node);
    fill(client_open(&c, (node + 1) % 3), "y");
    await_repaired(&c, node);
    expect_all(client_open(&c, node), "y");
    cluster_deinit(&c);
}

/* All members that the replica knows are replaced while it
 * waits. */
TEST(a_damaged_replica_is_rebuilt_from_members_that_it_does_not_know, CI)
{
    struct cluster c;
    cluster_init_small(&c, 3, 1, 3);
    struct client *k = client_open(&c, 1);
    for (int i = 0; i < 20; i++) fill(k, "long-enough-for-some-flushes-of-the-small-memory-");
    cluster_run(&c, 3000);
    client_check(k, "SYNOD SET moves-max 0", "+OK\r\n");
    cluster_join(&c, 3, 1), cluster_join(&c, 4, 1);
    cluster_run(&c, 5000);
    assert_true(engine_mem_corrupt(c.member[0].disk, BYTES("\0\1"), BYTES("\xff\xff")));
    node_scrub(c.member[0].node);
    cluster_run(&c, 200);
    for (uint32_t node = 3; node < 5; node++) {
        client_sendf(k, "SYNOD GROUP MOVE 0 %u %u", node - 1, node + 1);
        client_expect(k, "+OK\r\n");
        for (int i = 0; i < 200 && group_of(c.member[node].node, 0)->row.target_count + (i < 20);
             i++) {
            if (node_wants_restart(c.member[0].node)) cluster_kill(&c, 0), cluster_start(&c, 0);
            cluster_run(&c, 50);
        }
    }
    assert_false(group_replica_on(group_of(c.member[3].node, 0), 2));
    for (int i = 0; i < 100; i++) fill(k, "more-than-the-small-log-can-keep-for-who-is-behind-");
    await_repaired(&c, 0);
    cluster_deinit(&c);
}

/* ---- corruption while slots move between replicas ---- */

#define VICTIM 2

/* The victim's engine. It can reject all writes until it is repaired, as if the flushes needed
 * the damaged rows. */
static struct {
    struct engine_ops ops;
    const struct engine_ops *inner;
    bool stopped;
    const struct group *stops_after_merge_of;
    uint32_t repairs;
} victim;

static int victim_ingest(struct engine *e, struct engine_source *source)
{
    const struct group *right = victim.stops_after_merge_of;
    victim.stopped |= right && right->lifecycle.merged_into;
    return victim.stopped ? -EROFS : victim.inner->ingest(e, source);
}

static int victim_repair(struct engine *e, struct engine_source *source)
{
    victim.stopped = false;
    victim.stops_after_merge_of = NULL;
    victim.repairs++;
    return victim.inner->repair(e, source);
}

/* Starts three nodes and writes the keys. The victim has those of the last group on its disk. */
static struct client *start_with_victim(struct cluster *c, uint32_t groups)
{
    cluster_init(c, 3, groups, 3);
    struct client *k = client_open(c, 0);
    fill(k, "x");
    mark(c, VICTIM, groups - 1, REPLICA_LOST);
    await_rebuilt(c, VICTIM, 1);
    struct engine *e = c->member[VICTIM].node->config.engine;
    victim = (typeof(victim)){.ops = *e->ops, .inner = e->ops};
    victim.ops.ingest = victim_ingest;
    victim.ops.repair = victim_repair;
    e->ops = &victim.ops;
    return k;
}

static void corrupt_last_slots(struct cluster *c)
{
    assert_true(engine_mem_corrupt(c->member[VICTIM].disk, BYTES("\x30\0"), BYTES("\x40\0")));
}

static void scrub_victim(struct cluster *c)
{
    world_enter(c->w, VICTIM);
    node_scrub(c->member[VICTIM].node);
    world_leave(c->w, VICTIM);
    cluster_run(c, 200);
}

static void await_repair(struct cluster *c)
{
    for (int i = 0; i < 600 && !node_wants_restart(c->member[VICTIM].node); i++) cluster_run(c, 50);
    assert_int_equal(victim.repairs, 1);
    cluster_kill(c, VICTIM), cluster_start(c, VICTIM);
    assert_false(engine_mem_is_corrupt(c->member[VICTIM].disk));
}

static bool victim_agrees(struct cluster *c, uint32_t group)
{
    uint64_t position[2], digest[2], keys;
    for (uint32_t i = 0; i < 2; i++) {
        uint32_t node = i ? VICTIM : 0;
        world_enter(c->w, node);
        bool has = node_digest(c->member[node].node, group, &position[i], &digest[i], &keys);
        world_leave(c->w, node);
        if (!has) return false;
    }
    return position[0] == position[1] && digest[0] == digest[1];
}

static void await_agreement(struct cluster *c, uint32_t groups)
{
    for (uint32_t g = 0; g < groups; g++) {
        for (int i = 0; i < 300 && !victim_agrees(c, g); i++) cluster_run(c, 50);
        assert_true(victim_agrees(c, g));
    }
}

static void split_group_0(struct cluster *c, struct client *k)
{
    struct buf reply = {0};
    client_sendf(k, "SYNOD GROUP SPLIT 0 %u", SLOT_COUNT / 2);
    assert_int_not_equal(client_reply(k, &reply).data[0], '-');
    buf_deinit(&reply);
    cluster_run(c, 500);
    assert_int_equal(group_of(c->member[VICTIM].node, 0)->slot_hi, SLOT_COUNT / 2);
}

/* The flush that would create the child must read the rows that FLUSHDB deleted. Nothing else reads
 * them, and they are in slots that the parent has given up. */
TEST(corruption_that_blocks_the_flush_of_a_split_is_repaired)
{
    struct cluster c;
    struct client *k = start_with_victim(&c, 1), *other = client_open(&c, 0);
    client_check(other, "SELECT 1", "+OK\r\n");
    fill(other, "kept");
    scrub_victim(&c);      /* postpones the next periodic scan */
    victim.stopped = true; /* keeps the split unflushed until the rows are corrupt */
    client_check(k, "FLUSHDB", "+OK\r\n");
    split_group_0(&c, k);
    corrupt_last_slots(&c);
    await_repair(&c);
    await_agreement(&c, 2);
    expect_all(other, "kept");
    cluster_deinit(&c);
}

TEST(a_repair_includes_a_split_child_that_was_created_after_the_scan)
{
    struct cluster c;
    struct client *k = start_with_victim(&c, 1);
    victim.stopped = true;
    split_group_0(&c, k);
    corrupt_last_slots(&c);
    scrub_victim(&c);
    victim.stopped = false;
    await_repair(&c);
    await_agreement(&c, 2);
    expect_all(k, "x");
    cluster_deinit(&c);
}

TEST(a_repair_does_not_wait_for_a_merge_that_cannot_be_flushed)
{
    struct cluster c;
    struct client *k = start_with_victim(&c, 3);
    victim.stops_after_merge_of = group_of(c.member[VICTIM].node, 2);
    client_check(k, "SYNOD GROUP MERGE 1", ":2\r\n");
    for (int i = 0; i < 200 && !victim.stopped; i++) cluster_run(&c, 50);
    assert_true(victim.stopped);
    corrupt_last_slots(&c);
    scrub_victim(&c);
    await_repair(&c);
    await_agreement(&c, 2);
    expect_all(k, "x");
    cluster_deinit(&c);
}

/* Otherwise a restart would find a live record whose data is partly gone. */
TEST(a_repair_includes_a_moved_replica_whose_tombstone_cannot_be_written)
{
    struct cluster c;
    struct client *k = start_with_victim(&c, 1);
    const struct group *g = group_of(c.member[VICTIM].node, 0);
    client_check(k, "SYNOD SET moves-max 0", "+OK\r\n");
    cluster_join(&c, 3, 0);
    cluster_run(&c, 5000);
    victim.stopped = true;
    client_check(k, "SYNOD GROUP MOVE 0 3 4", "+OK\r\n");
    for (int i = 0; i < 200 && !g->lifecycle.dropping; i++) cluster_run(&c, 50);
    assert_true(g->lifecycle.dropping);
    corrupt_last_slots(&c);
    scrub_victim(&c);
    await_repair(&c);
    cluster_run(&c, 2000);
    g = group_of(c.member[VICTIM].node, 0);
    assert_true(g->lifecycle.tombstone && !g->lifecycle.dropping);
    cluster_deinit(&c);
}

/* A replica without a peer keeps serving and reports the problem. It is rebuilt when a peer becomes
 * available. */
TEST(the_only_replica_keeps_serving_and_reports_the_pending_rebuild)
{
    struct cluster c;
    cluster_init(&c, 1, 1, 1);
    struct client *k = client_open(&c, 0);
    fill(k, "x");
    client_check(k, "SYNOD REBUILD 0", "+OK\r\n");
    cluster_run(&c, 10000);
    expect_all(k, "x");
    assert_true(status_contains(k, "an operator requested a rebuild"));
    struct buf storage = {0};
    client_sendf(k, "INFO replication");
    struct bytes info = client_reply(k, &storage),
                 expected = BYTES("replicas_to_rebuild:1\r\nreplicas_without_source:1\r\n");
    assert_non_null(memmem(info.data, info.size, expected.data, expected.size));
    buf_deinit(&storage);
    assert_int_equal(c.member[0].installs, 0);
    cluster_deinit(&c);
}

/* The other data replica was declared dead, so nobody has kept the log that it needs. */
TEST(a_replica_that_needs_a_snapshot_is_no_source_for_a_rebuild)
{
    struct cluster c;
    cluster_prepare(&c, 2, 1, 0);
    cluster_prepare_join(&c, 2, 0, true);
    for (uint32_t i = 0; i < 3; i++) {
        c.member[i].config.dead_node_timeout_ms = 1000;
        c.member[i].config.wal_segment_bytes = 64u << 10;
        c.member[i].config.memtable_bytes = 16u << 10;
        c.member[i].config.wal_quota_bytes = 256u << 10;
        cluster_start(&c, i);
    }
    cluster_run(&c, 5000);
    cluster_kill(&c, 1);
    cluster_run(&c, 6000);
    struct client *k = client_open(&c, 0);
    for (int i = 0; i < 200; i++) client_check(k, FILL_STRING "large 3001", ":3001\r\n");
    fill(k, "x");
    cluster_kill(&c, 0), cluster_kill(&c, 2);
    cluster_start(&c, 0);
    cluster_run(&c, 1);
    k = client_open(&c, 0);
    mark(&c, 0, 0, REPLICA_SUSPECT);
    cluster_start(&c, 1), cluster_start(&c, 2);
    await_rebuilt(&c, 1, 1);
    await_rebuilt(&c, 0, 1);
    expect_all(k, "x");
    cluster_deinit(&c);
}

TEST(a_node_that_knows_its_disk_to_be_rolled_back_starts_no_rebuild)
{
    struct cluster c;
    cluster_init(&c, 3, 1, 3);
    struct node *n = c.member[2].node;
    n->identity.rolled_back = true;
    assert_int_equal(identity_save(n->io, &n->identity), 0);
    cluster_kill(&c, 2);
    cluster_isolate(&c, 2, true);
    cluster_start(&c, 2);
    n = c.member[2].node;
    rebuild_lost(n->group[0], "its log has a merge that it cannot apply");
    cluster_run(&c, 1000);
    assert_false(n->lifecycle.active || paxos_installing(n->group[0]->px));
    cluster_deinit(&c);
}

/* The only other data replica crashes before it has sent anything. The local data is then the only
 * copy, and is served again with the witness's vote. */
TEST(a_rebuild_without_a_source_is_cancelled)
{
    struct cluster c;
    struct node_group_view v;
    cluster_init(&c, 2, 1, 0);
    cluster_join_witness(&c, 2, 0);
    for (int i = 0; i < 100; i++) {
        cluster_run(&c, 100);
        if (node_group(c.member[2].node, 0, &v) && v.config.count == 3) break;
    }
    fill(client_open(&c, 0), "x");
    cluster_run(&c, 3000);
    uint32_t leader = cluster_leader(&c, 0), node = 1 - leader;
    struct client *k = client_open(&c, node);
    world_block(c.w, leader, node, true);
    mark(&c, node, 0, REPLICA_SUSPECT);
    cluster_run(&c, 100);
    cluster_kill(&c, leader);
    cluster_settle(&c);
    assert_int_equal(cluster_leader(&c, 0), node);
    expect_all(k, "x");
    world_block(c.w, leader, node, false);
    cluster_start(&c, leader);
    await_rebuilt(&c, node, 1);
    expect_all(k, "x");
    cluster_deinit(&c);
}

/* The target's transfer slots are taken by snapshots that the sender has forgotten, and the
 * sender's by snapshots for which the target has no slot. */
TEST(sender_and_target_of_snapshots_do_not_wait_for_each_other, CI)
{
    struct cluster c;
    cluster_init_small(&c, 3, 8, 3);
    cluster_run(&c, 1000);
    cluster_kill(&c, 2);
    struct client *k = client_open(&c, 1);
    cluster_run(&c, 2000);
    for (int i = 0; i < 100; i++) fill(k, "more-than-the-small-log-can-keep-for-who-is-behind-");
    cluster_run(&c, 5000);
    cluster_kill(&c, 0), cluster_kill(&c, 1);
    c.member[1].config.snapshot_rate = 1;
    c.member[1].config.snapshot_chunk = 64;
    cluster_start(&c, 1), cluster_start(&c, 2);
    cluster_run(&c, 4000);
    assert_int_equal(c.member[2].installs, 0);
    cluster_kill(&c, 1);
    c.member[1].config.snapshot_rate = 0;
    cluster_start(&c, 1);
    await_rebuilt(&c, 2, 8);
    cluster_deinit(&c);
}
