/* While no replica can read some keys, each task works around them or is refused at once (G37). */
#include "cluster.h"
#include "node/fake_backup.h"
#include "shard/key_layout.h"
#include "store/cache.h"

constexpr uint16_t SLOT = 15495; /* of the tag {a} */

static struct group *replica_on(struct cluster *c, uint32_t node)
{
    return group_at_slot(c->member[node].node, SLOT);
}

/* Runs the cluster, and restarts the nodes that want to. */
static void run(struct cluster *c, uint32_t ms)
{
    for (uint32_t step = 0; step < ms; step += 50) {
        cluster_run(c, 50);
        for (uint32_t i = 0; i < c->nodes; i++)
            if (node_wants_restart(c->member[i].node)) cluster_kill(c, i), cluster_start(c, i);
    }
}

/* Fails unless every flush succeeds. */
static void flush_all(struct cluster *c)
{
    run(c, 200);
    for (uint32_t i = 0; i < c->nodes; i++) {
        uint64_t applied = replica_on(c, i)->shard->applied;
        world_enter(c->w, i);
        (void)group_flush(replica_on(c, i));
        world_leave(c->w, i);
        run(c, 200);
        assert_true(replica_on(c, i)->shard->flushed >= applied);
    }
}

/* Damages the rows of the kinds [first, last] in a slot on all disks. */
static void corrupt(struct cluster *c, uint16_t slot, uint8_t first, uint8_t last)
{
    SCOPED_BUF lo = {};
    SCOPED_BUF hi = {};
    keys_kind(&lo, slot, first), keys_kind(&hi, slot, last + 1);
    for (uint32_t i = 0; i < c->nodes; i++) {
        assert_true(engine_mem_corrupt(c->member[i].disk, buf_bytes(&lo), buf_bytes(&hi)));
        value_cache_invalidate(c->member[i].node->cache, BYTES(""), BYTES("\xff\xff"));
    }
}

static void await_loss(struct cluster *c)
{
    for (uint32_t i = 0; i < c->nodes; i++) {
        world_enter(c->w, i);
        node_scrub(c->member[i].node);
        world_leave(c->w, i);
    }
    run(c, 3000);
    for (uint32_t i = 0; i < c->nodes; i++)
        assert_true(c->member[i].node->replicas.lost_groups.count);
}

static void lose(struct cluster *c, uint8_t first, uint8_t last)
{
    flush_all(c);
    corrupt(c, SLOT, first, last);
    await_loss(c);
}

static void restart(struct cluster *c)
{
    for (uint32_t i = 0; i < c->nodes; i++) cluster_kill(c, i), cluster_start(c, i);
}

static bool is_damaged(struct cluster *c)
{
    bool damaged = false;
    for (uint32_t i = 0; i < c->nodes; i++)
        damaged |= engine_mem_is_corrupt(c->member[i].disk) || replica_on(c, i)->rebuild.suspect;
    return damaged;
}

static void repair_from(struct cluster *c, struct engine_mem_disk *backup, uint64_t ts)
{
    for (int step = 0; is_damaged(c); step++, run(c, 50)) {
        assert_in_range(step, 0, 600);
        for (uint32_t i = 0; i < c->nodes; i++) {
            world_enter(c->w, i);
            fake_backup_answer(c->member[i].node, backup, ts);
            world_leave(c->w, i);
        }
    }
    cluster_settle(c);
}

static void expect_in_reply(struct cluster *c, const char *command, const char *text)
{
    SCOPED_BUF reply = {};
    struct client *k = client_open(c, 0);
    client_sendf(k, "%s", command);
    struct bytes got = client_reply(k, &reply);
    if (!memmem(got.data, got.size, text, strlen(text)))
        fail_msg("%s: %.*s", command, (int)got.size, (const char *)got.data);
    client_close(k);
}

static void count_row(void *ctx, struct bytes key, struct bytes, bool)
{
    if (be16_get(key.data) == SLOT) ((uint32_t *)ctx)[key.data[2]]++;
}

static uint32_t count_rows(struct cluster *c, uint8_t kind)
{
    uint32_t count[256] = {};
    engine_mem_each_row(c->member[0].disk, count_row, count);
    return count[kind];
}

static void add_large_set(struct client *k)
{
    client_check(k, "EVAL \"for i=1,500 do redis.call('sadd',KEYS[1],'m'..i) end return 1\" 1 {a}s",
                 ":1\r\n");
}

TEST(a_flushed_database_stays_empty_and_the_other_complete_when_lost_keys_return)
{
    for (int by_backup = 0; by_backup < 2; by_backup++) {
        struct cluster c;
        cluster_init(&c, 1, 1, 1);
        struct client *k = client_open(&c, 0);
        add_large_set(k);
        flush_all(&c);
        uint32_t rows = count_rows(&c, KEYS_SUB);
        client_check(k, "SELECT 1", "+OK\r\n");
        add_large_set(k);
        flush_all(&c);
        struct engine_mem_disk *backup = engine_mem_disk_copy(c.member[0].disk);
        corrupt(&c, SLOT, KEYS_META, KEYS_META), corrupt(&c, SLOT, 0x81, 0x81);
        await_loss(&c);
        client_check(k, "FLUSHDB", "+OK\r\n");
        flush_all(&c);
        client_check(k, "EXISTS {a}s", ":0\r\n");
        expect_in_reply(&c, "SCARD {a}s", "-IOERR");

        if (!by_backup) engine_mem_heal(c.member[0].disk);
        repair_from(&c, backup, by_backup ? UINT64_MAX : 0);
        expect_in_reply(&c, "SMEMBERS {a}s", "*500\r\n");
        assert_int_equal(count_rows(&c, 0x81), 0);
        assert_int_equal(count_rows(&c, KEYS_SUB), rows);
        engine_mem_disk_free(backup);
        cluster_deinit(&c);
    }
}

TEST(keys_expire_beside_lost_ones_and_those_expire_once_they_return)
{
    struct cluster c;
    cluster_init(&c, 1, 1, 1);
    struct client *k = client_open(&c, 0);
    client_check(k, "SET {a}lost 1 PX 5000", "+OK\r\n");
    lose(&c, KEYS_META, KEYS_META);
    for (int i = 0; i < 50; i++) client_sendf(k, "SET {a}%d 1 PX 2500", i);
    for (int i = 0; i < 50; i++) client_expect(k, "+OK\r\n");
    run(&c, 3500);
    client_check(k, "DBSIZE", ":1\r\n");
    engine_mem_heal(c.member[0].disk);
    run(&c, 10000);
    client_check(k, "DBSIZE", ":0\r\n");
    cluster_deinit(&c);
}

TEST(keys_expire_behind_an_unreadable_part_of_the_expiry_index)
{
    struct cluster c;
    cluster_init(&c, 1, 1, 1);
    struct client *k = client_open(&c, 0);
    client_check(k, "SET {a}lost 1 PX 4000", "+OK\r\n");
    lose(&c, KEYS_EXPIRY, KEYS_EXPIRY);
    client_check(k, "SET {a}other 1 PX 1500", "+OK\r\n");
    run(&c, 2500);
    client_check(k, "DBSIZE", ":1\r\n");
    cluster_deinit(&c);
}

TEST(a_command_on_another_thread_serves_the_neighbours_of_a_lost_key)
{
    struct cluster c;
    cluster_init(&c, 1, 1, 1);
    client_check(client_open(&c, 0), "SET {a} 1", "+OK\r\n");
    lose(&c, KEYS_META, KEYS_META);
    c.member[0].config.inline_read_ns = 1;
    restart(&c);
    await_loss(&c);
    expect_in_reply(&c, "STRLEN {b}", ":0");
    expect_in_reply(&c, "STRLEN {a}", "-IOERR");
    cluster_deinit(&c);
}

TEST(a_cache_evicts_the_keys_behind_lost_ones)
{
    struct cluster c;
    cluster_init(&c, 1, 1, 1);
    struct client *k = client_open(&c, 0);
    client_check(k, "SET {b}lost 1", "+OK\r\n");
    flush_all(&c);
    corrupt(&c, 3300, KEYS_META, KEYS_META);
    await_loss(&c);
    for (int i = 0; i < 200; i++) client_sendf(k, FILL_STRING "{a}%d 1000", i);
    for (int i = 0; i < 200; i++) client_expect(k, ":1000\r\n");
    client_check(k, "CONFIG SET maxmemory 100kb maxmemory-policy allkeys-lru", "+OK\r\n");
    run(&c, 5000);
    assert_in_range(replica_on(&c, 0)->shard->keys, 50, 110);
    cluster_deinit(&c);
}

TEST(tasks_that_need_every_key_are_refused_at_once_on_every_node)
{
    const char *const commands[] = {"SYNOD ERASE",
                                    "SYNOD GROUP SPLIT 0",
                                    "SYNOD NODE DRAIN 1",
                                    "SYNOD GROUP MOVE 0 1 2",
                                    "FEED CREATE f MATCH * SNAPSHOT",
                                    "FT.CREATE i SCHEMA n NUMERIC"};
    struct cluster c;
    cluster_init(&c, 1, 1, 1);
    client_check(client_open(&c, 0), "SET {a} 1", "+OK\r\n");
    lose(&c, KEYS_META, KEYS_META);
    cluster_join(&c, 1, 0);
    run(&c, 3000);
    assert_true(c.member[1].node->replicas.lost_groups.count);
    for (size_t i = 0; i < sizeof commands / sizeof *commands - !HAS_SEARCH; i++)
        expect_in_reply(&c, commands[i], "Run `synod repair` first");
    engine_mem_heal(c.member[0].disk);
    run(&c, 15000);
    assert_false(c.member[1].node->replicas.lost_groups.count);
    expect_in_reply(&c, "SYNOD ERASE", ":");
    cluster_deinit(&c);
}

/* Stores a row where a group that begins at SLOT has its transactions. */
static void put_first_row(struct cluster *c)
{
    SCOPED_BUF key = {};
    keys_kind(&key, SLOT, KEYS_TXN);
    flush_all(c);
    for (uint32_t i = 0; i < c->nodes; i++) {
        cluster_kill(c, i);
        cluster_put_row(c, i, buf_bytes(&key), BYTES(""));
        cluster_start(c, i);
    }
    cluster_settle(c);
}

TEST(a_split_waits_if_unnoticed_damage_would_leave_the_new_group_without_a_leader)
{
    struct cluster c;
    cluster_init(&c, 1, 1, 1);
    put_first_row(&c);
    corrupt(&c, SLOT, KEYS_TXN, KEYS_TXN);
    client_check(client_open(&c, 0), "SYNOD GROUP SPLIT 0 15495", ":1\r\n");
    run(&c, 5000);
    expect_in_reply(&c, "SET {a} 1", "+OK");
    assert_int_equal(replica_on(&c, 0)->id, 0);
    engine_mem_heal(c.member[0].disk);
    run(&c, 15000);
    assert_int_equal(replica_on(&c, 0)->id, 1);
    cluster_deinit(&c);
}

/* The seal is undone if a member stays down, and is confirmed otherwise. */
TEST(a_sealed_group_that_cannot_read_its_records_merges_or_reopens, CI)
{
    bool outcomes[2] = {};
    for (uint32_t stalls = 0; stalls < 2; stalls++) {
        struct cluster c;
        cluster_init(&c, 3, 2, 3);
        put_first_row(&c);
        client_check(client_open(&c, 0), "SET {a} 1\r\nSYNOD GROUP SPLIT 1 15495", "+OK\r\n:2\r\n");
        run(&c, 5000);
        const struct group *right = replica_on(&c, cluster_leader(&c, 2));
        uint32_t follower = (cluster_leader(&c, 2) + 1) % 3;
        client_sendf(client_open(&c, 0), "SYNOD GROUP MERGE 1");
        for (int ms = 0; !right->shard->sealed || right->shard->flushed < right->shard->sealed;
             ms++, cluster_run(&c, 1))
            assert_in_range(ms, 0, 10000);
        corrupt(&c, SLOT, KEYS_TXN, KEYS_TXN);
        restart(&c);
        if (stalls) cluster_kill(&c, follower);
        cluster_run(&c, 15000);
        const struct group *g = group_of(c.member[(follower + 1) % 3].node, 2);
        bool has_merged = g->row.state != RING_GROUP_SERVING;
        for (uint32_t i = 0; i < 3 && !has_merged; i++) {
            if (!c.member[i].node) continue;
            assert_int_equal(replica_on(&c, i)->shard->sealed, 0);
            assert_false(replica_on(&c, i)->leading);
        }
        outcomes[has_merged] = true;
        for (uint32_t i = 0; i < 3; i++) engine_mem_heal(c.member[i].disk);
        cluster_run(&c, 15000);
        client_check(client_open(&c, (follower + 1) % 3), "INCR {a}", ":2\r\n");
        cluster_deinit(&c);
    }
    assert_true(outcomes[0] && outcomes[1]);
}

static uint32_t groups_on_node_4(struct cluster *c)
{
    const struct node *n = c->member[0].node;
    uint32_t count = 0;
    for (uint32_t i = 0; i < n->group_count; i++)
        count += n->group[i]->row.state == RING_GROUP_SERVING &&
                 paxos_config_member(&n->group[i]->row.config, 4) >= 0;
    return count;
}

static void expect_new_node_to_get(struct cluster *c, uint32_t groups)
{
    cluster_join(c, 3, 0);
    for (int second = 0; groups_on_node_4(c) < groups; second++, cluster_run(c, 1000))
        assert_in_range(second, 0, 60);
}

/* A group with lost keys gets a learner and keeps the dead voter, which may have them. */
static void expect_replacement_of_a_dead_node(struct cluster *c, uint32_t groups)
{
    expect_in_reply(c, "SYNOD SET dead-node-timeout-ms 1000", "+OK");
    cluster_kill(c, 2);
    expect_new_node_to_get(c, groups);
}

TEST(a_number_of_groups_that_waits_for_the_repair_does_not_stop_the_balancing)
{
    const char *const goals[] = {"SYNOD SET groups 8", "SYNOD SET groups 1"};
    for (size_t i = 0; i < sizeof goals / sizeof *goals; i++) {
        struct cluster c;
        cluster_init(&c, 3, 4, 3);
        client_check(client_open(&c, 0), "SET {a} 1", "+OK\r\n");
        lose(&c, KEYS_META, KEYS_META);
        expect_in_reply(&c, goals[i], "+OK");
        run(&c, 10000);
        expect_new_node_to_get(&c, 1);
        cluster_deinit(&c);
    }
}

TEST(a_waiting_move_does_not_keep_a_dead_node_from_being_replaced)
{
    struct cluster c;
    cluster_init(&c, 3, 4, 3);
    client_check(client_open(&c, 0), "SET {b} 1", "+OK\r\n");
    expect_in_reply(&c, "SYNOD SET moves-max 1", "+OK");
    run(&c, 200);
    for (uint32_t i = 0; i < c.nodes; i++) {
        world_enter(c.w, i);
        assert_true(group_flush(group_of(c.member[i].node, 0)));
        world_leave(c.w, i);
    }
    run(&c, 500);
    corrupt(&c, 3300, KEYS_META, KEYS_META);
    await_loss(&c);
    expect_replacement_of_a_dead_node(&c, 4);
    cluster_deinit(&c);
}

TEST(a_waiting_split_does_not_keep_a_dead_node_from_being_replaced)
{
    struct cluster c;
    cluster_init(&c, 3, 1, 3);
    put_first_row(&c);
    corrupt(&c, SLOT, KEYS_TXN, KEYS_TXN);
    client_check(client_open(&c, 0), "SYNOD GROUP SPLIT 0 15495", ":1\r\n");
    await_loss(&c);
    expect_replacement_of_a_dead_node(&c, 1);
    assert_true(replica_on(&c, 0)->row.split_id);
    cluster_deinit(&c);
}

/* The restore point is older than the neighbour's last write. */
TEST(the_backup_supplies_only_the_unreadable_rows_and_needs_no_later_write)
{
    for (uint32_t nodes = 1; nodes <= 3; nodes += 2) {
        struct cluster c;
        cluster_init(&c, nodes, 1, nodes);
        struct client *k = client_open(&c, 0);
        client_check(k, "MSET {a}1 old {a}2 old {a}3 old", "+OK\r\n");
        flush_all(&c);
        struct engine_mem_disk *backup = engine_mem_disk_copy(c.member[0].disk);
        uint64_t ts = replica_on(&c, 0)->shard->commit_ts;
        client_check(k, "SET {a}2 new", "+OK\r\n");
        client_check(k, "DEL {a}3", ":1\r\n");
        run(&c, 200);
        corrupt(&c, SLOT, KEYS_META, KEYS_META);
        await_loss(&c);
        for (int i = 0; i < 20; i++)
            client_sendf(k, "SET {a}new%d 1", i), client_expect(k, "+OK\r\n");
        flush_all(&c);
        repair_from(&c, backup, ts);
        expect_in_reply(&c, "MGET {a}1 {a}2 {a}3", "*3\r\n$3\r\nold\r\n$3\r\nnew\r\n$-1\r\n");
        expect_in_reply(&c, "KEYS *", "*22\r\n");
        engine_mem_disk_free(backup);
        cluster_deinit(&c);
    }
}

/* The damage appears `ms` after the seal. Returns true if the merge has gone on. */
static bool offer_old_backup_after_merge(uint32_t ms)
{
    constexpr uint16_t LEFT_SLOT = 11298; /* of the tag {d} */
    struct cluster c;
    cluster_init(&c, 1, 4, 1);
    struct client *k = client_open(&c, 0);
    struct group *left = group_at_slot(c.member[0].node, LEFT_SLOT);
    client_check(k, "SET {a} old", "+OK\r\n");
    flush_all(&c);
    client_check(k, "SET {d} old", "+OK\r\n");
    world_enter(c.w, 0);
    assert_true(group_flush(left));
    world_leave(c.w, 0);
    run(&c, 200);
    struct engine_mem_disk *backup = engine_mem_disk_copy(c.member[0].disk);
    uint64_t ts = left->shard->commit_ts;
    client_check(k, "SET {a} new", "+OK\r\n");
    flush_all(&c);
    client_sendf(k, "SYNOD GROUP MERGE %u", left->id);
    while (!replica_on(&c, 0)->shard->sealed) cluster_run(&c, 1);
    cluster_run(&c, ms);
    corrupt(&c, LEFT_SLOT, KEYS_META, KEYS_META), corrupt(&c, SLOT, KEYS_META, KEYS_META);
    await_loss(&c);
    for (int step = 0; step < 60; step++, run(&c, 50)) {
        world_enter(c.w, 0);
        fake_backup_answer(c.member[0].node, backup, ts);
        world_leave(c.w, 0);
    }
    bool is_merged = replica_on(&c, 0) == group_at_slot(c.member[0].node, LEFT_SLOT);
    if (is_merged) expect_in_reply(&c, "GET {a}", "-IOERR");
    engine_mem_disk_free(backup);
    cluster_deinit(&c);
    return is_merged;
}

TEST(a_backup_that_is_older_than_the_rows_of_an_absorbed_group_does_not_supply_them, CI)
{
    uint32_t merges = 0;
    for (uint32_t ms = 0; ms < 300; ms = 2 * ms + 1) merges += offer_old_backup_after_merge(ms);
    assert_true(merges > 0);
}

TEST(a_group_that_cannot_read_the_cluster_map_gets_it_from_the_backup_while_the_others_serve)
{
    struct cluster c;
    cluster_init(&c, 1, 2, 1);
    client_check(client_open(&c, 0), "SET {b} 1", "+OK\r\n");
    run(&c, 2000);
    world_enter(c.w, 0);
    assert_true(group_flush(group_of(c.member[0].node, 0)));
    world_leave(c.w, 0);
    run(&c, 500);
    uint64_t ts = group_of(c.member[0].node, 0)->shard->commit_ts;
    corrupt(&c, 0, KEYS_SYSTEM, KEYS_SYSTEM);
    restart(&c);
    await_loss(&c);
    assert_false(group_of(c.member[0].node, 0)->leading);
    expect_in_reply(&c, "SET {a} 1", "+OK");
    repair_from(&c, c.member[0].disk, ts);
    run(&c, 3000);
    expect_in_reply(&c, "MGET {a} {b}", "*2\r\n$1\r\n1\r\n$1\r\n1\r\n");
    cluster_deinit(&c);
}

TEST(a_row_that_only_the_cache_has_is_saved)
{
    struct cluster c;
    SCOPED_BUF lo = {};
    SCOPED_BUF hi = {};
    cluster_init(&c, 1, 1, 1);
    client_check(client_open(&c, 0), "MSET {a}1 v {a}2 v", "+OK\r\n");
    flush_all(&c);
    value_cache_invalidate(c.member[0].node->cache, BYTES(""), BYTES("\xff\xff"));
    expect_in_reply(&c, "GET {a}1", "$1\r\nv");
    keys_slot(&lo, SLOT), keys_slot(&hi, SLOT + 1);
    assert_true(engine_mem_corrupt(c.member[0].disk, buf_bytes(&lo), buf_bytes(&hi)));
    await_loss(&c);
    restart(&c);
    run(&c, 3000);
    expect_in_reply(&c, "GET {a}1", "$1\r\nv");
    expect_in_reply(&c, "GET {a}2", "-IOERR");
    cluster_deinit(&c);
}

/* Makes the lost range span the place of the slot's events. */
static void lose_around_events(struct cluster *c)
{
    client_check(client_open(c, 0), "SET {a}x 1", "+OK\r\n");
    run(c, 500);
    flush_all(c);
    run(c, 2500);
    cluster_kill(c, 0);
    SCOPED_BUF key = {};
    keys_kind(&key, SLOT, KEYS_FEED_EVENT - 2);
    cluster_put_row(c, 0, buf_bytes(&key), BYTES(""));
    cluster_start(c, 0);
    corrupt(c, SLOT, KEYS_FEED_EVENT - 2, KEYS_META);
}

TEST(a_new_leader_relays_a_feed_whose_stream_had_every_lost_event)
{
    struct cluster c;
    cluster_init(&c, 1, 1, 1);
    client_check(client_open(&c, 0), "FEED CREATE f MATCH *", "+OK\r\n");
    lose_around_events(&c);
    run(&c, 3000);
    restart(&c);
    await_loss(&c);
    client_check(client_open(&c, 0), "SET after-the-loss 1", "+OK\r\n");
    run(&c, 6000);
    expect_in_reply(&c, "XRANGE __feed__:f - +", "after-the-loss");
    expect_in_reply(&c, "FEED INFO f", "active");
    cluster_deinit(&c);
}

TEST(a_feed_with_a_lost_event_reports_that_it_waits_and_has_no_gap_after_the_repair)
{
    struct cluster c;
    cluster_init(&c, 1, 1, 1);
    struct client *k = client_open(&c, 0);
    client_check(k, "FEED CREATE f MATCH *", "+OK\r\n");
    run(&c, 2000);
    client_sendf(k, "SET {a}first 1");
    for (int i = 0; !replica_on(&c, 0)->shard->keys; i++) {
        assert_in_range(i, 0, 100000);
        world_run(c.w, world_now(c.w) + MICROSECOND, nullptr);
    }
    world_enter(c.w, 0);
    assert_true(group_flush(replica_on(&c, 0)));
    world_leave(c.w, 0);
    for (int i = 0; !count_rows(&c, KEYS_FEED_EVENT); i++) {
        assert_in_range(i, 0, 100000);
        world_run(c.w, world_now(c.w) + MICROSECOND, nullptr);
    }
    corrupt(&c, SLOT, KEYS_FEED_EVENT, KEYS_FEED_EVENT);
    restart(&c);
    await_loss(&c);
    client_check(client_open(&c, 0), "SET {a}second 1", "+OK\r\n");
    run(&c, 6000);
    expect_in_reply(&c, "FEED INFO f", "stalled");
    repair_from(&c, c.member[0].disk, UINT64_MAX);
    run(&c, 3000);
    expect_in_reply(&c, "XRANGE __feed__:f - +", "{a}first");
    expect_in_reply(&c, "XRANGE __feed__:f - +", "{a}second");
    expect_in_reply(&c, "FEED INFO f", "active");
    cluster_deinit(&c);
}
