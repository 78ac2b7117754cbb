/* Repair by range (G37): a replica fetches only what it lacks, from any replica that can read it,
 * and no readable copy is deleted first. */
#include "cluster.h"
#include "node/groups/groups.h"
#include "node/groups/repair.h"
#include "node/groups/scrub.h"
#include "shard/key_layout.h"
#include "store/cache.h"

#define KEYS        400
#define VALUE_BYTES 500
#define DATA_BYTES  (KEYS * VALUE_BYTES)

static struct group *replica_on(struct cluster *c, uint32_t node)
{
    return group_of(c->member[node].node, 0);
}

/* Runs the cluster, and restarts the nodes that want to. */
static void run(struct cluster *c, uint32_t ms)
{
    for (uint32_t step = 0; step < ms; step += 50) {
        cluster_run(c, 50);
        for (uint32_t i = 0; i < c->nodes; i++)
            if (c->member[i].node && node_wants_restart(c->member[i].node))
                cluster_kill(c, i), cluster_start(c, i);
    }
}

#define AWAIT(c, condition)                                                                        \
    for (int steps_ = 0; !(condition); run(c, 50)) assert_true(++steps_ < 1200)

static void write_keys(struct cluster *c, uint32_t node)
{
    struct client *k = client_open(c, node);
    for (int i = 0; i < KEYS; i++) client_sendf(k, FILL_STRING "key%d %d", i, VALUE_BYTES);
    for (int i = 0; i < KEYS; i++) client_expect(k, ":500\r\n");
}

static void flush_now(struct cluster *c)
{
    for (uint32_t i = 0; i < c->nodes; i++) {
        if (!c->member[i].node) continue;
        world_enter(c->w, i);
        (void)group_flush(replica_on(c, i));
        world_leave(c->w, i);
    }
}

static void flush_all(struct cluster *c)
{
    run(c, 500);
    flush_now(c);
    run(c, 500);
}

/* All keys are on all disks. Transfers use small chunks. */
static void start(struct cluster *c, uint32_t nodes)
{
    cluster_prepare(c, nodes, 1, nodes);
    for (uint32_t i = 0; i < nodes; i++) {
        c->member[i].config.snapshot_chunk = 4000;
        c->member[i].config.wal_segment_bytes = 64u << 10;
        c->member[i].config.wal_quota_bytes = 256u << 10;
        c->member[i].config.assumed_copy_bytes = 1;
        cluster_start(c, i);
    }
    cluster_settle(c);
    run(c, 2000);
    write_keys(c, 0);
    flush_all(c);
}

static void corrupt(struct cluster *c, uint32_t node, uint16_t slot_lo, uint16_t slot_hi)
{
    uint8_t lo[2], hi[2];
    be16_put(lo, slot_lo), be16_put(hi, slot_hi);
    assert_true(engine_mem_corrupt(c->member[node].disk, bytes_of(lo, 2), bytes_of(hi, 2)));
    if (c->member[node].node)
        value_cache_invalidate(c->member[node].node->cache, BYTES(""), BYTES("\xff\xff"));
}

static void scrub(struct cluster *c, uint32_t node)
{
    world_enter(c->w, node);
    node_scrub(c->member[node].node);
    world_leave(c->w, node);
}

/* Returns the number of keys that fail with IOERR. All others must have their value. */
static uint32_t count_unreadable(struct cluster *c, uint32_t node)
{
    SCOPED_BUF reply = {0};
    struct client *k = client_open(c, node);
    uint32_t count = 0;
    for (int i = 0; i < KEYS; i++) {
        client_sendf(k, "STRLEN key%d", i);
        struct bytes got = client_reply(k, &reply);
        count += bytes_starts_with(got, "-IOERR");
        if (!bytes_starts_with(got, "-IOERR")) EXPECT_BYTES(got, ":500\r\n");
    }
    return count;
}

static bool is_healthy_voter(struct cluster *c, uint32_t node)
{
    struct node_group_view v;
    return node_group(c->member[node].node, 0, &v) && !v.installing && !v.suspect &&
           paxos_is_voter(replica_on(c, node)->px) && !engine_mem_is_corrupt(c->member[node].disk);
}

static bool has_same_rows(struct cluster *c, uint32_t a, uint32_t b)
{
    uint64_t position[2], digest[2], keys;
    for (int i = 0; i < 2; i++) {
        world_enter(c->w, i ? b : a);
        bool has = node_digest(c->member[i ? b : a].node, 0, &position[i], &digest[i], &keys);
        world_leave(c->w, i ? b : a);
        if (!has) return false;
    }
    return position[0] == position[1] && digest[0] == digest[1];
}

static uint64_t bytes_sent(struct cluster *c)
{
    uint64_t bytes = 0;
    for (uint32_t i = 0; i < c->nodes; i++)
        if (c->member[i].node) bytes += c->member[i].node->stats.catch_up_snapshot_bytes;
    return bytes;
}

static void count_key(void *ctx, struct bytes key, struct bytes value, bool is_corrupt)
{
    (void)value;
    *(uint32_t *)ctx += keys_is_meta(key) && !is_corrupt;
}

static uint32_t keys_on_disk(struct cluster *c, uint32_t node)
{
    uint32_t count = 0;
    engine_mem_each_row(c->member[node].disk, count_key, &count);
    return count;
}

/* ---- damage ---- */

TEST(a_leader_with_a_bad_block_serves_no_error_and_fetches_only_that_block)
{
    struct cluster c;
    start(&c, 3);
    client_check(client_open(&c, 0), "CONFIG SET read-index no", "+OK\r\n");
    uint32_t node = cluster_leader(&c, 0), other = (node + 1) % 3;
    corrupt(&c, node, 5000, 5200);
    assert_int_equal(count_unreadable(&c, other), 0);
    AWAIT(&c, is_healthy_voter(&c, node) && has_same_rows(&c, node, other));
    assert_int_equal(c.member[node].installs, 0);
    assert_in_range(bytes_sent(&c), VALUE_BYTES, DATA_BYTES / 20);
    cluster_deinit(&c);
}

TEST(a_repair_ends_in_an_idle_group_whose_last_entry_was_chosen_just_before_the_restart)
{
    struct cluster c;
    start(&c, 3);
    uint32_t leader = cluster_leader(&c, 0), node = (leader + 1) % 3;
    corrupt(&c, node, 5000, 5200);
    scrub(&c, node);
    for (int ms = 0; ms < 10000 && !node_wants_restart(c.member[node].node); ms += 10)
        cluster_run(&c, 10);
    client_check(client_open(&c, leader), "SET last 1", "+OK\r\n");
    cluster_run(&c, 60);
    cluster_kill(&c, node), cluster_start(&c, node);
    run(&c, 3000);
    assert_true(is_healthy_voter(&c, node) && has_same_rows(&c, node, leader));
    cluster_deinit(&c);
}

/* The flush of a clear reads rows, so it fails on every replica until one of them is repaired. */
TEST(damage_on_all_replicas_is_repaired_while_a_clear_cannot_be_flushed)
{
    struct cluster c;
    start(&c, 3);
    corrupt(&c, 0, 1000, 2000), corrupt(&c, 1, 5000, 6000), corrupt(&c, 2, 9000, 10000);
    struct client *k = client_open(&c, 0);
    client_check(k, "FLUSHDB", "+OK\r\n");
    write_keys(&c, 0);
    for (uint32_t i = 0; i < 3; i++) scrub(&c, i);
    for (uint32_t i = 0; i < 3; i++) AWAIT(&c, is_healthy_voter(&c, i) && c.member[i].repairs);
    assert_true(has_same_rows(&c, 0, 1) && has_same_rows(&c, 0, 2));
    assert_int_equal(count_unreadable(&c, 0), 0);
    cluster_deinit(&c);
}

/* The hole cannot be filled until the second damage has been removed. */
TEST(a_hole_that_waits_for_a_flush_does_not_block_the_repair_of_later_keys, CI)
{
    struct cluster c;
    start(&c, 3);
    uint32_t node = cluster_other(&c, 0);
    corrupt(&c, node, 1, 12000);
    scrub(&c, node);
    for (int i = 0; !node_wants_restart(c.member[node].node); i++, cluster_run(&c, 50))
        assert_true(i < 1200);
    cluster_kill(&c, node);
    corrupt(&c, node, 14000, 15000);
    client_check(client_open(&c, cluster_leader(&c, 0)), "FLUSHDB", "+OK\r\n");
    write_keys(&c, cluster_leader(&c, 0));
    cluster_start(&c, node);
    AWAIT(&c, is_healthy_voter(&c, node) && has_same_rows(&c, node, cluster_leader(&c, 0)));
    assert_int_equal(count_unreadable(&c, node), 0);
    cluster_deinit(&c);
}

/* With an absent voter, the node waits 10 s before it restarts. */
TEST(writes_to_the_damaged_keys_do_not_postpone_the_repair)
{
    struct cluster c;
    start(&c, 3);
    uint32_t leader = cluster_leader(&c, 0), node = (leader + 1) % 3;
    cluster_kill(&c, (leader + 2) % 3);
    corrupt(&c, node, 1, SLOT_COUNT);
    struct client *writer = client_open(&c, leader);
    for (int i = 0; engine_mem_is_corrupt(c.member[node].disk); i++) {
        assert_in_range(i, 0, 205);
        client_sendf(writer, FILL_STRING "key%d %d", i, VALUE_BYTES);
        scrub(&c, node);
        flush_now(&c);
        run(&c, 50);
    }
    AWAIT(&c, is_healthy_voter(&c, node) && has_same_rows(&c, node, leader));
    cluster_deinit(&c);
}

TEST(a_node_that_cannot_flush_its_full_memtables_does_not_wait_for_an_absent_voter, CI)
{
    struct cluster c;
    start(&c, 3);
    uint32_t leader = cluster_leader(&c, 0);
    cluster_kill(&c, (leader + 1) % 3);
    corrupt(&c, leader, 5000, 5200);
    c.member[leader].node->config.memtable_bytes = 16u << 10;
    struct client *k = client_open(&c, leader);
    client_check(k, "FLUSHDB", "+OK\r\n");
    for (int i = 0; i < KEYS; i++) client_sendf(k, FILL_STRING "key%d %d", i, VALUE_BYTES);
    run(&c, 5000);
    assert_false(engine_mem_is_corrupt(c.member[leader].disk));
    cluster_deinit(&c);
}

TEST(a_repair_does_not_wait_for_a_voter_that_has_long_been_absent)
{
    struct cluster c;
    start(&c, 3);
    uint32_t leader = cluster_leader(&c, 0), node = (leader + 1) % 3;
    cluster_kill(&c, (leader + 2) % 3);
    run(&c, 10000);
    corrupt(&c, node, 5000, 5200);
    scrub(&c, node);
    run(&c, 4000);
    assert_false(engine_mem_is_corrupt(c.member[node].disk));
    cluster_deinit(&c);
}

/* Both learn at the same time that the third node has their keys. */
TEST(damaged_voters_restart_in_the_order_of_their_ids_but_wait_only_for_a_while)
{
    for (int is_stuck = 0; is_stuck < 2; is_stuck++) {
        struct cluster c;
        start(&c, 3);
        cluster_kill(&c, 2);
        for (uint32_t i = 0; i < 2; i++) corrupt(&c, i, 5000, 5200), scrub(&c, i);
        run(&c, 5000);
        cluster_start(&c, 2);
        int ms = 0;
        for (; !node_wants_restart(c.member[1].node); ms += 50, cluster_run(&c, 50)) {
            assert_true(ms < 40000);
            if (!is_stuck && node_wants_restart(c.member[0].node))
                cluster_kill(&c, 0), cluster_start(&c, 0);
        }
        assert_true(is_stuck ? ms > 10000 : ms < 15000 && is_healthy_voter(&c, 0));
        cluster_deinit(&c);
    }
}

TEST(a_new_replica_is_put_together_from_two_damaged_ones)
{
    struct cluster c;
    start(&c, 3);
    cluster_kill(&c, 2);
    corrupt(&c, 0, 1, 8000);
    corrupt(&c, 1, 8000, SLOT_COUNT);
    cluster_join(&c, 3, 0);
    run(&c, 5000);
    client_check(client_open(&c, 3), "SYNOD GROUP MOVE 0 3 4", "+OK\r\n");
    AWAIT(&c, is_healthy_voter(&c, 0) && is_healthy_voter(&c, 1) && is_healthy_voter(&c, 3));
    AWAIT(&c, has_same_rows(&c, 0, 1) && has_same_rows(&c, 0, 3));
    assert_int_equal(count_unreadable(&c, 3), 0);
    cluster_deinit(&c);
}

/* The damage is kept, so a disk that recovers has lost nothing. */
TEST(keys_that_no_replica_can_read_are_named_and_fail_while_the_others_serve)
{
    struct cluster c;
    start(&c, 3);
    for (uint32_t i = 0; i < 3; i++) corrupt(&c, i, 5000, 5200), scrub(&c, i);
    AWAIT(&c, repair_lacks_only_lost(replica_on(&c, 0)));
    const struct range_set *lost = repair_lost(replica_on(&c, 0));
    assert_in_range(be16_get(range_set_at(lost, 0).lo.data), 5000, 5199);
    run(&c, 30000);
    assert_int_equal(count_unreadable(&c, 0), KEYS - keys_on_disk(&c, 0));
    client_check(client_open(&c, 1), "SET other 1", "+OK\r\n");

    engine_mem_heal(c.member[2].disk);
    AWAIT(&c, is_healthy_voter(&c, 0) && is_healthy_voter(&c, 1) && is_healthy_voter(&c, 2));
    assert_int_equal(count_unreadable(&c, 0), 0);
    cluster_deinit(&c);
}

/* Splits the group in the middle. The first `stuck` nodes cannot flush that for 20 s, so they have
 * no replica for the upper slots. */
static void split_without_flush(struct cluster *c, uint32_t stuck)
{
    client_sendf(client_open(c, 0), "SYNOD GROUP SPLIT 0");
    for (int step = 0; step < 100000; step++) {
        for (uint32_t i = 0; i < stuck; i++) {
            struct group *g = replica_on(c, i);
            if (paxos_role(g->px) != PAXOS_LEADER || g->reconcile.reshape_position)
                g->retention.flush_retry_at = g->node->now + 20000 * MS;
        }
        world_run(c->w, world_now(c->w) + 10 * MICROSECOND, NULL);
    }
    for (uint32_t i = 0; i < stuck; i++)
        assert_true(shard_has_unflushed_child(replica_on(c, i)->shard));
}

TEST(a_split_does_not_get_the_last_copy_of_a_key_removed, CI)
{
    struct cluster c;
    start(&c, 1);
    split_without_flush(&c, 1);
    corrupt(&c, 0, 12000, 12200), scrub(&c, 0);
    AWAIT(&c, repair_lost(replica_on(&c, 0)));
    run(&c, 30000);
    engine_mem_heal(c.member[0].disk);
    run(&c, 10000);
    assert_int_equal(count_unreadable(&c, 0), 0);
    cluster_deinit(&c);
}

/* The other copy is in the child, or in a parent that is stuck too. */
TEST(a_split_that_cannot_be_flushed_does_not_delay_a_repair, CI)
{
    for (uint32_t stuck = 1; stuck <= 3; stuck += 2) {
        struct cluster c;
        start(&c, 3);
        split_without_flush(&c, stuck);
        corrupt(&c, 0, 12000, 12200), scrub(&c, 0);
        run(&c, 5000);
        assert_false(engine_mem_is_corrupt(c.member[0].disk));
        run(&c, 30000);
        for (uint32_t i = 0; i < 3; i++) assert_int_equal(count_unreadable(&c, i), 0);
        cluster_deinit(&c);
    }
}

TEST(the_healthy_half_of_a_split_keeps_the_log_for_an_absent_node_with_the_last_copy)
{
    struct cluster c;
    start(&c, 3);
    cluster_kill(&c, 2);
    for (uint32_t i = 0; i < 2; i++) corrupt(&c, i, 5000, 5200), scrub(&c, i);
    run(&c, 5000);
    struct client *k = client_open(&c, 0);
    client_check(k, "SYNOD SET dead-node-timeout-ms 5000", "+OK\r\n");
    client_check(k, "SYNOD GROUP SPLIT 0 4000", ":1\r\n");
    run(&c, 40000);
    assert_true(replica_on(&c, 0)->slot_hi == 4000 && !replica_on(&c, 0)->rebuild.suspect);
    for (int i = 0; i < 10; i++, flush_all(&c))
        for (int j = 0; j < 10; j++) client_check(k, FILL_STRING "b 20000", ":20000\r\n");
    cluster_start(&c, 2);
    run(&c, 30000);
    assert_int_equal(count_unreadable(&c, 0), 0);
    cluster_deinit(&c);
}

TEST(an_absent_node_with_the_last_copy_of_a_key_stays_a_member_and_supplies_it)
{
    struct cluster c;
    start(&c, 3);
    cluster_kill(&c, 2);
    for (uint32_t i = 0; i < 2; i++) corrupt(&c, i, 5000, 5200), scrub(&c, i);
    cluster_join(&c, 3, 0);
    run(&c, 5000);
    client_check(client_open(&c, 0), "SYNOD SET dead-node-timeout-ms 5000", "+OK\r\n");
    run(&c, 40000);
    assert_true(repair_lacks_only_lost(replica_on(&c, 3)));
    assert_true(group_replica_on(replica_on(&c, 0), 3));
    cluster_start(&c, 2);
    AWAIT(&c, is_healthy_voter(&c, 0) + is_healthy_voter(&c, 1) + is_healthy_voter(&c, 2) +
                      is_healthy_voter(&c, 3) ==
                  3);
    assert_int_equal(count_unreadable(&c, 0), 0);
    cluster_deinit(&c);
}

/* Node 3 boots once without its volume. The volume then returns, or the damage is repaired. */
TEST(a_replaced_disk_with_the_last_copy_of_a_key_stays_a_member_until_the_repair, CI)
{
    for (int returns = 0; returns < 2; returns++) {
        struct cluster c;
        start(&c, 3);
        cluster_kill(&c, 2);
        cluster_copy_disk(&c, 2);
        for (uint32_t i = 0; i < 2; i++) corrupt(&c, i, 5000, 5200), scrub(&c, i);
        run(&c, 5000);
        cluster_wipe(&c, 2);
        cluster_start(&c, 2);
        run(&c, 40000);
        assert_int_equal(node_replacement(c.member[0].node, 3), 4);
        assert_true(group_replica_on(replica_on(&c, 0), 3));
        if (returns) {
            cluster_kill(&c, 2);
            cluster_restore_disk(&c, 2);
            cluster_start(&c, 2);
            run(&c, 20000);
            assert_int_equal(count_unreadable(&c, 0), 0);
        } else {
            for (uint32_t i = 0; i < 2; i++) engine_mem_heal(c.member[i].disk);
            AWAIT(&c, !group_replica_on(replica_on(&c, 0), 3));
        }
        cluster_deinit(&c);
    }
}

TEST(a_replacement_that_reboots_beside_lost_keys_keeps_its_copy, CI)
{
    struct cluster c;
    start(&c, 3);
    cluster_kill(&c, 2);
    for (uint32_t i = 0; i < 2; i++) corrupt(&c, i, 5000, 5200), scrub(&c, i);
    cluster_wipe(&c, 2);
    cluster_start(&c, 2);
    run(&c, 10000);
    AWAIT(&c, repair_lacks_only_lost(replica_on(&c, 2)));
    uint32_t replica = replica_on(&c, 2)->replica;
    cluster_kill(&c, 2);
    AWAIT(&c, !ring_group_is_target(&replica_on(&c, 0)->row, 4));
    cluster_start(&c, 2);
    run(&c, 10000);
    for (uint32_t i = 0; i < 2; i++) engine_mem_heal(c.member[i].disk);
    AWAIT(&c, is_healthy_voter(&c, 2));
    assert_int_equal(replica_on(&c, 2)->replica, replica);
    cluster_deinit(&c);
}

TEST(a_group_that_shrinks_to_one_replica_first_repairs_the_damage_that_nobody_has_read, CI)
{
    struct cluster c;
    start(&c, 3);
    for (uint16_t i = 0, slot = 2000; i < 3; i++, slot += 2000) corrupt(&c, i, slot, slot + 200);
    client_check(client_open(&c, 0), "SYNOD SET replicas 1 FORCE", "+OK\r\n");
    run(&c, 40000);
    assert_int_equal(replica_on(&c, cluster_leader(&c, 0))->config.count, 1);
    assert_int_equal(count_unreadable(&c, 0), 0);
    cluster_deinit(&c);
}

/* Node 2 stops as a learner, with keys that node 1 then cannot read. */
static void lose_learner_with_last_copy(struct cluster *c)
{
    start(c, 1);
    node_limit_snapshots(c->member[0].node, DATA_BYTES / 4);
    cluster_join(c, 1, 0);
    c->member[1].node->config.snapshot_chunk = c->member[1].config.snapshot_chunk = 4000;
    client_check(client_open(c, 0), "SYNOD SET replicas 2 FORCE", "+OK\r\n");
    AWAIT(c, c->member[0].node->stats.catch_up_snapshot_bytes > DATA_BYTES * 2 / 3);
    cluster_kill(c, 1);
    corrupt(c, 0, 1000, 1200), scrub(c, 0);
}

static bool reply_has(struct cluster *c, const char *command, const char *text)
{
    SCOPED_BUF reply = {0};
    struct client *k = client_open(c, 0);
    client_sendf(k, "%s", command);
    struct bytes got = client_reply(k, &reply);
    return memmem(got.data, got.size, text, strlen(text));
}

TEST(the_removal_of_an_absent_learner_releases_the_log_and_waits_for_the_repair, CI)
{
    struct cluster c;
    lose_learner_with_last_copy(&c);
    run(&c, 15000);
    assert_true(reply_has(&c, "SYNOD STATUS FINDINGS", "until node 2 returns or is dead"));
    assert_true(reply_has(&c, "SYNOD STATUS FINDINGS", "copy its data directory"));
    assert_true(reply_has(&c, "SYNOD NODE REMOVE 2", "copy its data directory and start it"));
    run(&c, 2000);
    assert_true(group_replica_on(replica_on(&c, 0), 2));
    assert_true(group_all_durable(replica_on(&c, 0), true) > 0);
    engine_mem_heal(c.member[0].disk);
    AWAIT(&c, !group_replica_on(replica_on(&c, 0), 2));
    run(&c, 3000);
    assert_true(reply_has(&c, "SYNOD NODE REMOVE 2", "+OK"));
    cluster_deinit(&c);
}

TEST(an_absent_learner_with_the_last_copy_of_a_key_stays_a_member_and_supplies_it, CI)
{
    struct cluster c;
    lose_learner_with_last_copy(&c);
    client_check(client_open(&c, 0), "SYNOD SET dead-node-timeout-ms 5000", "+OK\r\n");
    run(&c, 20000);
    assert_true(group_replica_on(replica_on(&c, 0), 2));
    cluster_start(&c, 1);
    AWAIT(&c, is_healthy_voter(&c, 0));
    assert_int_equal(count_unreadable(&c, 0), 0);
    cluster_deinit(&c);
}

TEST(the_move_of_an_only_replica_waits_for_no_scan_of_the_whole_node)
{
    struct cluster c;
    start(&c, 1);
    client_check(client_open(&c, 0), "SYNOD SET replicas 1 FORCE", "+OK\r\n");
    cluster_join(&c, 1, 0);
    run(&c, 3000);
    client_check(client_open(&c, 0), "SYNOD GROUP MOVE 0 1 2", "+OK\r\n");
    AWAIT(&c, replica_on(&c, 1)->px && !group_replica_on(replica_on(&c, 1), 1));
    world_enter(c.w, 1);
    assert_false(scrub_verify(c.member[1].node, 0));
    world_leave(c.w, 1);
    cluster_deinit(&c);
}

TEST(a_snapshot_does_not_vouch_for_the_files_of_an_absorbed_group, CI)
{
    struct cluster c;
    start(&c, 3);
    struct client *k = client_open(&c, 0);
    client_check(k, "SYNOD GROUP SPLIT 0 1", ":1\r\n"), run(&c, 3000);
    client_check(k, "SYNOD GROUP SPLIT 1 8000", ":2\r\n"), run(&c, 3000);
    for (uint32_t i = 0; i < 3; i++)
        for (uint32_t id = 0; id < 2; id++)
            group_of(c.member[i].node, id)->transfer.installed_at = c.member[i].node->now;
    client_check(k, "SYNOD GROUP MERGE 1", ":2\r\n"), run(&c, 5000);
    assert_int_equal(group_of(c.member[0].node, 1)->slot_hi, SLOT_COUNT);
    for (uint16_t i = 0, slot = 10000; i < 3; i++, slot += 2000) corrupt(&c, i, slot, slot + 200);
    client_check(k, "SYNOD SET replicas 1 FORCE", "+OK\r\n");
    run(&c, 40000);
    assert_int_equal(group_of(c.member[cluster_leader(&c, 1)].node, 1)->config.count, 1);
    assert_int_equal(count_unreadable(&c, 0), 0);
    cluster_deinit(&c);
}

static void exceed_wal_quota(struct cluster *c)
{
    struct client *k = client_open(c, 0);
    for (int i = 0; i < 100; i++) {
        client_sendf(k, FILL_STRING "other 10000");
        client_expect(k, ":10000\r\n");
        client_check(k, "DEL other", ":1\r\n");
    }
    flush_all(c);
}

TEST(damaged_nodes_that_restart_keep_the_log_for_an_absent_node_with_the_last_copy)
{
    struct cluster c;
    start(&c, 3);
    uint64_t needed = replica_on(&c, 2)->shard->applied + 1;
    cluster_kill(&c, 2);
    for (uint32_t i = 0; i < 2; i++) corrupt(&c, i, 5000, 5200), scrub(&c, i);
    run(&c, 3000);
    exceed_wal_quota(&c);
    for (uint32_t i = 0; i < 2; i++) cluster_kill(&c, i), cluster_start(&c, i);
    assert_int_equal(replica_on(&c, 1)->rebuild.suspect, REPLICA_DAMAGED); /* before any read */
    run(&c, 5000);
    exceed_wal_quota(&c);
    for (uint32_t i = 0; i < 2; i++)
        assert_in_range(wal_first_readable(c.member[i].node->wal, 0), 1, needed);
    cluster_start(&c, 2);
    AWAIT(&c, is_healthy_voter(&c, 0) && is_healthy_voter(&c, 1) && is_healthy_voter(&c, 2));
    assert_int_equal(count_unreadable(&c, 0), 0);
    cluster_deinit(&c);
}

/* The removed rows must not read as absent keys. */
TEST(a_hole_fails_reads_until_it_is_filled)
{
    struct cluster c;
    cluster_init(&c, 2, 1, 0);
    cluster_join_witness(&c, 2, 0);
    run(&c, 10000);
    write_keys(&c, 0);
    for (uint32_t i = 0; i < 2; i++) client_check(client_open(&c, i), "SYNOD REBUILD 0", "+OK\r\n");
    flush_all(&c);
    corrupt(&c, 0, 5000, 5200);
    scrub(&c, 0);
    uint32_t damaged = KEYS - keys_on_disk(&c, 0);
    for (int i = 0; i < 1000 && !node_wants_restart(c.member[0].node); i++) cluster_run(&c, 10);
    cluster_kill(&c, 0), cluster_kill(&c, 1);
    cluster_start(&c, 0);
    cluster_settle(&c);
    assert_int_equal(count_unreadable(&c, 0), damaged);
    SCOPED_BUF reply = {0};
    struct client *k = client_open(&c, 0);
    client_sendf(k, "KEYS *");
    assert_true(bytes_starts_with(client_reply(k, &reply), "-IOERR"));
    cluster_start(&c, 1);
    AWAIT(&c, is_healthy_voter(&c, 0) && has_same_rows(&c, 0, 1));
    cluster_deinit(&c);
}

/* ---- comparisons ---- */

/* Adds a row that no other replica has, behind the replica's back. */
static void add_stray_row(struct cluster *c, uint32_t node)
{
    cluster_kill(c, node);
    cluster_put_row(c, node,
                    BYTES("\x20\x00"
                          "s12345678"),
                    BYTES("stray"));
    cluster_start(c, node);
    run(c, 3000);
    assert_false(has_same_rows(c, 0, node));
}

TEST(a_rebuild_sends_only_the_rows_that_differ)
{
    struct cluster c;
    start(&c, 3);
    add_stray_row(&c, 1);
    client_check(client_open(&c, 1), "SYNOD REBUILD 0", "+OK\r\n");
    AWAIT(&c, is_healthy_voter(&c, 1) && has_same_rows(&c, 0, 1));
    assert_in_range(bytes_sent(&c), 1, DATA_BYTES / 10);
    cluster_deinit(&c);
}

TEST(a_suspect_replica_receives_only_the_rows_that_differ)
{
    struct cluster c;
    start(&c, 3);
    uint32_t node = cluster_leader(&c, 0) == 1 ? 2 : 1;
    add_stray_row(&c, node);
    group_rebuild(replica_on(&c, node), "a test has changed a row");
    client_check(client_open(&c, 0), "SET other 1", "+OK\r\n");
    AWAIT(&c, c.member[node].installs && is_healthy_voter(&c, node) && has_same_rows(&c, 0, node));
    assert_in_range(bytes_sent(&c), 1, DATA_BYTES / 10);
    cluster_deinit(&c);
}

/* ---- transfers ---- */

/* Starts a slow move to a fourth node, and stops it at 80 %. Returns the sender. */
static uint32_t move_most(struct cluster *c)
{
    start(c, 3);
    uint32_t sender = cluster_leader(c, 0);
    client_check(client_open(c, 0), "SYNOD SET moves-max 0", "+OK\r\n");
    cluster_join(c, 3, 0);
    c->member[3].node->config.snapshot_chunk = c->member[3].config.snapshot_chunk = 4000;
    run(c, 5000);
    node_limit_snapshots(c->member[sender].node, DATA_BYTES / 4);
    struct client *k = client_open(c, 0);
    client_sendf(k, "SYNOD GROUP MOVE 0 %u 4", (sender + 1) % 3 + 1);
    client_expect(k, "+OK\r\n");
    AWAIT(c, bytes_sent(c) > DATA_BYTES / 10 * 8);
    return sender;
}

static void expect_resumed(bool sender_restarts)
{
    struct cluster c;
    uint32_t sender = move_most(&c), node = sender_restarts ? sender : 3;
    uint64_t before = c.member[node].node->stats.catch_up_snapshot_bytes;
    cluster_kill(&c, node);
    cluster_start(&c, node);
    AWAIT(&c, is_healthy_voter(&c, 3) && has_same_rows(&c, sender, 3));
    assert_in_range(before + bytes_sent(&c), DATA_BYTES, DATA_BYTES / 100 * 125);
    cluster_deinit(&c);
}

TEST(a_transfer_continues_after_a_restart_of_its_sender)
{
    expect_resumed(true);
}

TEST(a_transfer_continues_after_a_restart_of_its_receiver)
{
    expect_resumed(false);
}

TEST(a_partial_replica_does_not_vote_and_follows_writes_and_flushes_meanwhile)
{
    struct cluster c;
    uint32_t sender = move_most(&c);
    cluster_kill(&c, 3);
    for (uint32_t i = 0; i < 3; i++) node_limit_snapshots(c.member[i].node, DATA_BYTES / 50);
    cluster_start(&c, 3);
    struct client *k = client_open(&c, sender);
    for (int i = 0; !is_healthy_voter(&c, 3); i++) {
        assert_true(i < 2000);
        assert_false(paxos_is_voter(replica_on(&c, 3)->px) && !replica_is_whole(replica_on(&c, 3)));
        if (i == 30)
            client_check(k, "SELECT 1\r\nSET a b\r\nFLUSHDB\r\nSELECT 0",
                         "+OK\r\n+OK\r\n+OK\r\n+OK\r\n");
        client_sendf(k,
                     i % 2 ? "EVAL \"redis.call('del',KEYS[1]) return 1\" 1 key%d"
                           : "EVAL \"redis.call('set',KEYS[1],'new') return 1\" 1 key%d",
                     i * 7 % KEYS);
        client_expect(k, ":1\r\n");
        run(&c, 50);
    }
    AWAIT(&c, has_same_rows(&c, sender, 3));
    cluster_deinit(&c);
}

TEST(a_replica_that_is_too_far_behind_keeps_its_rows_until_their_replacements_arrive)
{
    struct cluster c;
    start(&c, 3);
    uint32_t node = cluster_other(&c, 0), leader = cluster_leader(&c, 0);
    cluster_kill(&c, node);
    for (int i = 0; i < 5; i++) write_keys(&c, leader), flush_all(&c);
    node_limit_snapshots(c.member[leader].node, DATA_BYTES / 4);
    cluster_start(&c, node);
    for (int i = 0; !c.member[node].installs; i++, run(&c, 50)) {
        assert_true(i < 1000);
        assert_int_equal(keys_on_disk(&c, node), KEYS);
    }
    AWAIT(&c, is_healthy_voter(&c, node) && has_same_rows(&c, leader, node));
    cluster_deinit(&c);
}

/* ---- the sender of a partial snapshot is lost (docs/internals/paxos.md, P21) ---- */

struct roles {
    uint32_t sender, receiver, other;
};

/* The receiver falls behind the log. The other followers then stop with a last write that they have
 * accepted, but do not know to be chosen. The sender flushes that write. */
static struct roles flush_beyond_the_followers(struct cluster *c, uint32_t nodes)
{
    start(c, nodes);
    uint32_t leader = cluster_leader(c, 0);
    struct roles r = {leader, (leader + 1) % nodes, (leader + 2) % nodes};
    cluster_kill(c, r.receiver);
    struct client *k = client_open(c, r.sender);
    for (int i = 0; i < KEYS; i++) client_sendf(k, FILL_STRING "new%d %d", i, VALUE_BYTES);
    for (int i = 0; i < KEYS; i++) client_expect(k, ":500\r\n");
    for (int i = 0; i < 5; i++) write_keys(c, r.sender), flush_all(c);
    /* The followers flush after their last report. */
    client_check(k, "SET last 0", "+OK\r\n");
    cluster_run(c, 150), flush_now(c), cluster_run(c, 20);
    client_check(k, "SET last 1", "+OK\r\n");
    for (uint32_t i = 0; i < nodes; i++)
        if (i != r.sender && i != r.receiver) cluster_kill(c, i);
    flush_now(c);
    run(c, 50);
    return r;
}

static void receive_a_part(struct cluster *c, struct roles r)
{
    node_limit_snapshots(c->member[r.sender].node, DATA_BYTES / 4);
    cluster_start(c, r.receiver);
    AWAIT(c, bytes_sent(c) > DATA_BYTES / 4);
}

/* The sender restarts, and then needs the partial replica for every write. */
static void write_through_a_partial_replica(struct cluster *c, struct roles r)
{
    receive_a_part(c, r);
    cluster_kill(c, r.sender), cluster_start(c, r.sender);
    node_limit_snapshots(c->member[r.sender].node, DATA_BYTES / 200);
    AWAIT(c, cluster_leader(c, 0) == r.sender);
    client_check(client_open(c, r.sender), "SET last 2", "+OK\r\n");
}

static void lose_the_sender(struct cluster *c, struct roles r)
{
    cluster_kill(c, r.sender);
    cluster_kill(c, r.receiver), cluster_start(c, r.receiver);
    assert_true(replica_on(c, r.receiver)->shard->is_receiving);
    for (uint32_t i = 0; i < c->nodes; i++)
        if (i != r.sender && i != r.receiver) cluster_start(c, i);
}

static void expect_recovery(struct cluster *c, struct roles r, const char *last)
{
    AWAIT(c, cluster_leader(c, 0) != UINT32_MAX);
    client_check(client_open(c, r.other), "GET last", last);
    AWAIT(c, is_healthy_voter(c, r.receiver) && has_same_rows(c, r.other, r.receiver));
    cluster_deinit(c);
}

TEST(a_group_recovers_if_the_sender_of_a_partial_snapshot_is_lost)
{
    struct cluster c;
    struct roles r = flush_beyond_the_followers(&c, 3);
    receive_a_part(&c, r);
    lose_the_sender(&c, r);
    expect_recovery(&c, r, "$1\r\n1\r\n");
}

TEST(a_partial_replica_does_not_reject_every_candidate_among_five_voters)
{
    struct cluster c;
    struct roles r = flush_beyond_the_followers(&c, 5);
    receive_a_part(&c, r);
    lose_the_sender(&c, r);
    expect_recovery(&c, r, "$1\r\n1\r\n");
}

TEST(writes_that_a_partial_replica_has_acknowledged_survive_the_loss_of_the_sender)
{
    struct cluster c;
    struct roles r = flush_beyond_the_followers(&c, 3);
    write_through_a_partial_replica(&c, r);
    for (int i = 0; i < 3; i++) write_keys(&c, r.sender), flush_all(&c);
    lose_the_sender(&c, r);
    expect_recovery(&c, r, "$1\r\n2\r\n");
}

TEST(a_partial_replica_keeps_the_log_for_an_absent_voter_even_if_its_disk_fills_up)
{
    struct cluster c;
    SCOPED_BUF reply = {0};
    struct roles r = flush_beyond_the_followers(&c, 3);
    write_through_a_partial_replica(&c, r);
    struct world_disk *disk = world_disk(c.w, r.receiver);
    uint64_t capacity = disk->capacity;
    disk->capacity -= io_disk_free_bytes(c.member[r.receiver].node->io) - (2u << 20);
    struct client *k = client_open(&c, r.sender);
    for (int i = 0; i < 150 && !bytes_starts_with(buf_bytes(&reply), "-"); i++, run(&c, 50)) {
        client_sendf(k, FILL_STRING "other 20000");
        (void)client_reply(k, &reply);
    }
    disk->capacity = capacity;
    lose_the_sender(&c, r);
    expect_recovery(&c, r, "$1\r\n2\r\n");
}

/* The absent voter gets the upper group only by replaying the split. */
TEST(a_complete_half_of_a_partial_replica_keeps_the_log_for_an_absent_voter)
{
    struct cluster c;
    struct roles r = flush_beyond_the_followers(&c, 3);
    write_through_a_partial_replica(&c, r);
    client_check(client_open(&c, r.sender), "SYNOD GROUP SPLIT 0 100", ":1\r\n");
    AWAIT(&c, replica_on(&c, r.receiver)->slot_hi == 100 && is_healthy_voter(&c, r.receiver));
    for (int i = 0; i < 3; i++) write_keys(&c, r.sender), flush_all(&c);
    assert_true(group_find(c.member[r.receiver].node, 1)->shard->is_receiving);
    cluster_kill(&c, r.sender);
    cluster_start(&c, r.other);
    AWAIT(&c, cluster_leader(&c, 1) != UINT32_MAX);
    client_check(client_open(&c, r.other), "GET last", "$1\r\n2\r\n");
    cluster_deinit(&c);
}

/* After its restart, the sender does not know how far the absent follower is. */
TEST(a_partial_replica_skips_the_entries_that_only_the_lost_sender_had_kept)
{
    struct cluster c;
    struct roles r = flush_beyond_the_followers(&c, 3);
    cluster_kill(&c, r.sender), cluster_start(&c, r.sender);
    receive_a_part(&c, r);
    lose_the_sender(&c, r);
    struct group *receiver = replica_on(&c, r.receiver), *other = replica_on(&c, r.other);
    wal_set_floor(other->node->wal, 0, group_flushed(other) + 1);
    assert_in_range(group_flushed(other), paxos_chosen(receiver->px) + 1, receiver->installed - 1);
    expect_recovery(&c, r, "$1\r\n1\r\n");
}
