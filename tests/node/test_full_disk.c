/* Guarantee G8 for any set of full disks. Another program takes every byte that a node frees, so no
 * flush succeeds and the WAL has only its preallocated segments, of 1 MiB each. */
#include "cluster.h"

#include "node/core/peer.h"
#include "node/groups/groups.h"
#include "node/replica/disk_space.h"
#include "ring/ring.h"
#include "base/fields.h"

#define OK   "+OK\r\n"
#define KEYS 3000

static void set_full(struct cluster *c, uint32_t nodes)
{
    for (uint32_t i = 0; i < c->nodes; i++) {
        struct world_disk *d = world_disk(c->w, i);
        d->taken = nodes >> i & 1 ? d->capacity : 0;
        engine_mem_set_full(c->member[i].disk, nodes >> i & 1);
    }
    cluster_run(c, 3000);
}

/* Sends `line`, and checks that a reply with this prefix arrives within `ms`. */
static void expect_within(struct client *k, uint64_t ms, const char *line, const char *prefix)
{
    struct buf storage = {0};
    uint64_t began = world_now(k->cluster->w);
    client_sendf(k, "%s", line);
    struct bytes r = client_reply(k, &storage);
    if (!bytes_starts_with(r, prefix)) fail_msg("%s: %.*s", line, (int)r.size, r.data);
    assert_in_range((world_now(k->cluster->w) - began) / 1000000, 0, ms);
    buf_deinit(&storage);
}

static void load(struct cluster *c)
{
    struct client *k = client_open(c, 0);
    for (int i = 0; i < KEYS; i++) client_sendf(k, "SET key%d v", i);
    for (int i = 0; i < KEYS; i++) client_expect(k, OK);
    client_close(k);
}

/* Checks the behaviour through every running node. Deletes keys from *next on. */
static void check_service(struct cluster *c, const char *write_reply, int *next)
{
    for (uint32_t i = 0; i < c->nodes; i++) {
        if (!c->member[i].node) continue;
        struct client *k = client_open(c, i);
        char line[64];
        expect_within(k, 1000, "GET key0", "$1\r\nv");
        expect_within(k, 1000, "SET a 1", write_reply);
        expect_within(k, 1000, "MSET a 1 b 1 c 1", write_reply);
        snprintf(line, sizeof line, "DEL key%d", ++*next);
        expect_within(k, 1000, line, ":1");
        snprintf(line, sizeof line, "UNLINK key%d key%d", *next + 1, *next + 2);
        expect_within(k, 1000, line, ":2");
        *next += 2;
        client_close(k);
    }
}

static void check_flush_and_recovery(struct cluster *c)
{
    struct client *k = client_open(c, 0);
    expect_within(k, 1000, "FLUSHALL", OK);
    client_check(k, "DBSIZE", ":0\r\n");
    set_full(c, 0);
    expect_within(k, 1000, "MSET a 1 b 1 c 1", OK);
}

static void check_failover(struct cluster *c, uint32_t victim, uint32_t full, int *next)
{
    cluster_kill(c, victim);
    cluster_run(c, 3000);
    check_service(c, full & ~(1u << victim) ? "-OOM" : OK, next);
    cluster_start(c, victim);
    cluster_run(c, 3000);
}

TEST(any_set_of_full_disks_leaves_reads_and_deletes_also_after_a_crash_of_any_node, CI)
{
    for (uint32_t groups = 1; groups <= 4; groups += 3) {
        for (uint32_t full = 1; full < 8; full++) {
            struct cluster c;
            int next = 0;
            cluster_init(&c, 3, groups, 3);
            load(&c);
            set_full(&c, full);
            check_service(&c, __builtin_popcount(full) > 1 ? "-OOM" : OK, &next);
            for (uint32_t victim = 0; victim < 3; victim++) check_failover(&c, victim, full, &next);
            check_flush_and_recovery(&c);
            cluster_deinit(&c);
        }
    }
}

static bool has_witness(struct cluster *c)
{
    struct ring_row row;
    if (!node_ring_row(c->member[0].node, RING_ROW_GROUP, 0, &row)) return false;
    int at = paxos_config_member(&row.group.config, 3);
    return at >= 0 && row.group.config.member[at].role == PAXOS_WITNESS;
}

TEST(the_disk_of_a_witness_counts_like_any_other, CI)
{
    for (uint32_t full = 1; full < 8; full++) {
        struct cluster c;
        int next = 0;
        cluster_init(&c, 2, 1, 0);
        cluster_run(&c, 2000);
        cluster_join_witness(&c, 2, 0);
        for (int i = 0; i < 100 && !has_witness(&c); i++) cluster_run(&c, 100);
        assert_true(has_witness(&c));
        load(&c);
        set_full(&c, full);
        check_service(&c, __builtin_popcount(full) > 1 ? "-OOM" : OK, &next);
        check_failover(&c, cluster_leader(&c, 0), full, &next);
        check_flush_and_recovery(&c);
        cluster_deinit(&c);
    }
}

/* Each write takes at least one block of the WAL, and two segments have 512. */
TEST(a_full_follower_saves_its_preallocated_space_while_the_others_have_space)
{
    struct cluster c;
    int next = 0;
    cluster_init(&c, 3, 1, 3);
    load(&c);
    set_full(&c, 1);
    struct client *k = client_open(&c, 1);
    for (int i = 0; i < 600; i++) {
        client_sendf(k, "SET other %0100d", i);
        client_expect(k, OK);
    }
    struct node_group_view behind, ahead;
    assert_true(node_group(c.member[0].node, 0, &behind) &&
                node_group(c.member[1].node, 0, &ahead));
    assert_true(behind.applied + 600 <= ahead.applied);

    check_failover(&c, cluster_leader(&c, 0), 1, &next);
    cluster_deinit(&c);
}

TEST(a_full_follower_that_is_far_behind_stops_no_deletes, CI)
{
    struct cluster c;
    int next = 0;
    cluster_init(&c, 3, 4, 3);
    load(&c);
    set_full(&c, 1);
    struct client *k = client_open(&c, 1);
    struct buf write = {0};
    buf_printf(&write, "*3\r\n$3\r\nSET\r\n$5\r\nlarge\r\n$100000\r\n%0100000d\r\n", 0);
    for (int i = 0; i < 40; i++) {
        client_send(k, buf_bytes(&write));
        client_expect(k, OK);
    }
    buf_deinit(&write);
    set_full(&c, 3);
    for (int i = 0; i < 3; i++) check_service(&c, "-OOM", &next);
    check_flush_and_recovery(&c);
    cluster_deinit(&c);
}

TEST(a_move_of_the_leader_ends_beside_a_full_follower_that_is_far_behind, CI)
{
    struct cluster c;
    struct ring_row row;
    cluster_init(&c, 3, 1, 3);
    uint32_t leader = cluster_leader(&c, 0), full = cluster_other(&c, 0);
    struct client *k = client_open(&c, 3 - leader - full);
    client_check(k, "SYNOD SET moves-max 0", OK);
    set_full(&c, 1u << full);
    for (int i = 0; i < 40; i++) {
        client_sendf(k, FILL_STRING "large%d 100000", i);
        cluster_run(&c, 200);
    }
    cluster_join(&c, 3, leader);
    cluster_run(&c, 3000);
    k = client_open(&c, 3 - leader - full);
    client_sendf(k, "SYNOD GROUP MOVE 0 %u 4", leader + 1);
    client_expect(k, OK);
    cluster_run(&c, 20'000);
    assert_true(node_ring_row(c.member[3].node, RING_ROW_GROUP, 0, &row));
    assert_false(ring_group_is_changing(&row.group));
    assert_true(paxos_config_member(&row.group.config, (uint16_t)(leader + 1)) < 0);
    cluster_deinit(&c);
}

TEST(a_full_follower_takes_a_snapshot_once_most_of_its_data_has_been_deleted)
{
    struct cluster c;
    struct node_group_view behind, ahead;
    cluster_init(&c, 3, 1, 3);
    struct client *k = client_open(&c, 1);
    for (int i = 0; i < 1000; i++) client_sendf(k, "SET key%d %01000d", i, i);
    for (int i = 0; i < 1000; i++) client_expect(k, OK);
    world_disk(c.w, 0)->taken = world_disk(c.w, 0)->capacity;
    cluster_run(&c, 3000);
    for (int flushes = 0; flushes < 2; flushes++) {
        client_check(k, flushes ? "FLUSHALL" : "SET other 1", OK);
        assert_true(node_group(c.member[1].node, 0, &ahead));
        cluster_run(&c, 10000);
        assert_true(node_group(c.member[0].node, 0, &behind));
        assert_int_equal(behind.applied >= ahead.applied, flushes);
    }
    cluster_deinit(&c);
}

TEST(a_group_is_split_only_when_all_its_members_have_space)
{
    struct cluster c;
    cluster_init(&c, 3, 1, 3);
    struct client *k = client_open(&c, 1);
    set_full(&c, 1);
    cluster_run(&c, 5000);
    client_check(k, "SYNOD SET groups 2", OK);
    cluster_run(&c, 5000);
    assert_int_equal(node_group_count(c.member[1].node), 1);
    set_full(&c, 0);
    cluster_run(&c, 40000);
    assert_int_equal(node_group_count(c.member[1].node), 2);
    cluster_deinit(&c);
}

TEST(new_nodes_end_an_outage_of_full_disks_even_if_a_split_is_waiting, CI)
{
    for (uint32_t groups = 1; groups <= 2; groups++) {
        struct cluster c;
        struct ring_row row;
        cluster_init(&c, 2, 1, 2);
        load(&c);
        set_full(&c, 3);
        struct client *k = client_open(&c, 0);
        client_check(k, "SYNOD SET replicas 2 FORCE", OK);
        if (groups == 2) client_check(k, "SYNOD GROUP SPLIT 0", ":1\r\n");
        cluster_run(&c, 15000);
        expect_within(k, 1000, "SET a 1", "-OOM");
        for (uint32_t i = 2; i < 4; i++) cluster_join(&c, i, 0);
        cluster_run(&c, 30000);
        expect_within(k, 1000, "MSET a 1 b 1", OK);
        client_check(k, "DBSIZE", ":3002\r\n");
        for (uint32_t g = 0; g < groups; g++) {
            assert_true(node_ring_row(c.member[3].node, RING_ROW_GROUP, g, &row));
            assert_false(ring_group_is_changing(&row.group));
            for (uint16_t id = 1; id <= 4; id++)
                assert_int_equal(paxos_config_member(&row.group.config, id) >= 0, id > 2);
        }
        cluster_deinit(&c);
    }
}

/* The others learn of it only afterwards. */
TEST(a_node_that_was_full_for_a_moment_still_receives_replicas, CI)
{
    struct cluster c;
    struct node_group_view view;
    cluster_init(&c, 3, 8, 3);
    load(&c);
    struct client *k = client_open(&c, 0);
    client_check(k, "SYNOD SET moves-max 0", OK);
    cluster_join(&c, 3, 0);
    cluster_run(&c, 5000);
    cluster_isolate(&c, 3, true);
    set_full(&c, 8);
    world_disk(c.w, 3)->taken = 0;
    engine_mem_set_full(c.member[3].disk, false);
    cluster_run(&c, 1200);
    cluster_isolate(&c, 3, false);
    cluster_run(&c, 15000);
    client_check(k, "SYNOD SET moves-max 2", OK);
    cluster_run(&c, 30000);
    int replicas = 0;
    for (uint32_t g = 0; g < 8; g++) replicas += node_group(c.member[3].node, g, &view);
    assert_in_range(replicas, 4, 7);
    cluster_deinit(&c);
}

/* The others see only the reports between the return of the space and the WAL's next check. */
TEST(a_node_that_has_not_yet_noticed_its_free_space_still_receives_replicas, CI)
{
    struct cluster c;
    struct node_group_view view;
    cluster_init(&c, 3, 8, 3);
    struct client *k = client_open(&c, 0);
    client_check(k, "SYNOD SET moves-max 0", OK);
    load(&c);
    cluster_join(&c, 3, 0);
    cluster_run(&c, 5000);
    for (int ms = 0; ms < 500; ms++, cluster_run(&c, 1))
        for (uint32_t i = 0; i < 3; i++) {
            struct peer *p = node_peer(c.member[i].node, 4);
            p->report.disk_full = true;
            p->report.wal_space = WAL_SPACE_SCARCE;
        }
    cluster_run(&c, 5000);
    client_check(k, "SYNOD SET moves-max 2", OK);
    cluster_run(&c, 30000);
    int replicas = 0;
    for (uint32_t g = 0; g < 8; g++) replicas += node_group(c.member[3].node, g, &view);
    assert_in_range(replicas, 4, 7);
    cluster_deinit(&c);
}

/* The first node's disk has a little free space again, but no flush and no snapshot fits there. */
TEST(a_member_that_cannot_catch_up_does_not_count_towards_a_majority_with_space)
{
    struct cluster c;
    int next = 0;
    cluster_init_small(&c, 3, 1, 3);
    load(&c);
    set_full(&c, 1);
    struct client *k = client_open(&c, 1);
    for (int i = 0; i < 1500; i++) {
        client_sendf(k, "SET other %01000d", i);
        client_expect(k, OK);
    }
    cluster_run(&c, 4000);
    uint32_t follower = 3 - cluster_leader(&c, 0);
    world_disk(c.w, 0)->taken = 0;
    world_disk(c.w, follower)->taken = world_disk(c.w, follower)->capacity;
    cluster_run(&c, 3000);
    check_service(&c, "-OOM", &next);
    cluster_deinit(&c);
}

/* The preallocated segments have a few hundred blocks. They fit 2,800 deletes even if all are
 * forwarded, and so have receipts. */
TEST(single_deletes_outnumber_the_preallocated_blocks_and_survive_a_restart, CI)
{
    struct cluster c;
    cluster_init(&c, 3, 2, 3);
    load(&c);
    set_full(&c, 7);
    struct client *k = client_open(&c, 0);
    for (int i = 500; i < KEYS; i++) {
        client_sendf(k, "DEL key%d", i);
        client_expect(k, ":1\r\n");
    }
    for (uint32_t i = 0; i < 3; i++) cluster_kill(&c, i);
    for (uint32_t i = 0; i < 3; i++) cluster_start(&c, i);
    cluster_settle(&c);
    client_check(client_open(&c, 0), "DBSIZE\r\nGET key0", ":500\r\n$1\r\nv\r\n");
    cluster_deinit(&c);
}

TEST(deletes_work_although_the_memtables_were_over_their_limit_when_the_disk_filled)
{
    struct cluster c;
    int next = 0;
    cluster_prepare(&c, 1, 1, 1);
    c.member[0].config.memtable_bytes = 256u << 10;
    cluster_start(&c, 0);
    cluster_settle(&c);
    load(&c);
    engine_mem_set_full(c.member[0].disk, true);
    struct client *k = client_open(&c, 0);
    for (int i = 0; i < 2000; i++) {
        client_sendf(k, "SET bulk%d %01000d", i, i);
        if (i % 20 == 0) cluster_run(&c, 10);
    }
    assert_true(k->got.size < 2000 * strlen(OK)); /* the writes wait for a flush */
    set_full(&c, 1);
    check_service(&c, "-OOM", &next);
    check_flush_and_recovery(&c);
    cluster_deinit(&c);
}

static unsigned long count_ingests(struct engine *e)
{
    SCOPED_FIELDS stats = {0};
    e->ops->stats(e, &stats);
    return (unsigned long)fields_integer(&stats, "engine_ingests");
}

/* The engine has space for small files, which it could not merge. */
TEST(a_trickle_of_deletes_causes_few_flushes_and_does_not_delay_that_of_flushall)
{
    struct cluster c;
    cluster_init(&c, 1, 1, 1);
    load(&c);
    set_full(&c, 1);
    engine_mem_set_full(c.member[0].disk, false);
    struct client *k = client_open(&c, 0);
    unsigned long before = count_ingests(c.member[0].engine);
    for (int i = 0; i < 100; i++) {
        client_sendf(k, "DEL key%d", i);
        client_expect(k, ":1\r\n");
        cluster_run(&c, 300);
    }
    assert_in_range(count_ingests(c.member[0].engine) - before, 10, 30);
    client_check(k, "FLUSHALL", OK);
    cluster_run(&c, 500);
    assert_in_range(c.member[0].engine->ops->disk_bytes(c.member[0].engine), 0, KEYS);
    cluster_deinit(&c);
}

TEST(an_idle_node_with_a_full_disk_keeps_its_preallocated_space, CI)
{
    struct cluster c;
    int next = 0;
    cluster_init(&c, 1, 1, 1);
    load(&c);
    set_full(&c, 1);
    cluster_run(&c, 600000);
    check_failover(&c, 0, 1, &next);
    check_service(&c, "-OOM", &next);
    cluster_deinit(&c);
}

/* Deletes the long keys from number `first` on, until the WAL has no space for that. */
static void delete_until_rejected(struct client *k, int first)
{
    struct buf storage = {0};
    struct bytes reply = BYTES(":1");
    for (int i = first; i < 600 && bytes_starts_with(reply, ":1"); i++) {
        client_sendf(k, "DEL %04000d", i);
        for (int waited = 0; !k->got.size && waited < 1200; waited++) cluster_run(k->cluster, 10);
        reply = client_reply(k, &storage);
    }
    assert_true(bytes_starts_with(reply, "-OOM"));
    buf_deinit(&storage);
}

/* Fills all disks, and uses up the WAL's space for deletes. */
static void exhaust_deletes(struct cluster *c)
{
    struct client *k = client_open(c, 0);
    for (int i = 0; i < 600; i++) client_sendf(k, "SET %04000d 1", i);
    for (int i = 0; i < 600; i++) client_expect(k, OK);
    set_full(c, 7);
    delete_until_rejected(k, 0);
    client_close(k);
}

TEST(deletes_that_find_no_space_fail_with_oom_and_leave_room_for_an_election_and_flushall, CI)
{
    struct cluster c;
    cluster_init(&c, 3, 1, 3);
    load(&c);
    exhaust_deletes(&c);

    uint32_t leader = cluster_leader(&c, 0);
    cluster_kill(&c, leader);
    cluster_run(&c, 3000);
    expect_within(client_open(&c, (leader + 1) % 3), 1000, "GET key0", "$1\r\nv");
    cluster_start(&c, leader);
    cluster_run(&c, 3000);
    check_flush_and_recovery(&c);
    cluster_deinit(&c);
}

TEST(deletes_stop_before_they_leave_behind_the_member_with_the_least_space, CI)
{
    struct cluster c;
    cluster_init(&c, 3, 1, 3);
    load(&c);
    uint32_t leader = cluster_leader(&c, 0), small = (leader + 1) % 3, third = (leader + 2) % 3;
    struct client *k = client_open(&c, leader);
    for (int i = 0; i < 600; i++) client_sendf(k, "SET %04000d 1", i);
    for (int i = 0; i < 600; i++) client_expect(k, OK);

    /* Only the node `small` uses its preallocated space for these deletes. */
    cluster_kill(&c, third);
    set_full(&c, 1u << small);
    int deleted = 0;
    while (deleted < 65) {
        client_sendf(k, "DEL %04000d", deleted++);
        client_expect(k, ":1\r\n");
    }
    cluster_start(&c, third);
    cluster_run(&c, 3000);
    set_full(&c, 7);
    delete_until_rejected(k, deleted);
    struct node_group_view least, ahead;
    assert_true(node_group(c.member[small].node, 0, &least) &&
                node_group(c.member[leader].node, 0, &ahead));
    assert_int_equal(least.applied, ahead.applied);

    cluster_kill(&c, leader);
    cluster_run(&c, 3000);
    expect_within(client_open(&c, third), 1000, "GET key0", "$1\r\nv");
    expect_within(client_open(&c, third), 1000, "FLUSHALL", OK);
    cluster_deinit(&c);
}

TEST(a_pipelined_transaction_that_adds_data_on_a_full_disk_changes_nothing)
{
    for (uint32_t groups = 1; groups <= 4; groups += 3) {
        struct cluster c;
        cluster_init(&c, 3, groups, 3);
        client_check(client_open(&c, 0), "RPUSH src a", ":1\r\n");
        set_full(&c, 7);
        for (uint32_t i = 0; i < 6; i++) {
            struct buf storage = {0};
            struct client *k = client_open(&c, i / 2);
            client_sendf(k, "BEGIN\r\nLPOP src\r\n%s\r\nCOMMIT",
                         i % 2 ? "RPUSH dst a" : "MSET a 1 b 1 c 1");
            client_expect(k, OK "$1\r\na\r\n");
            (void)client_reply(k, &storage); /* a write to several groups fails only at COMMIT */
            assert_true(bytes_starts_with(client_reply(k, &storage), "-"));
            client_check(k, "LLEN src\r\nDBSIZE", ":1\r\n:1\r\n");
            buf_deinit(&storage);
        }
        cluster_deinit(&c);
    }
}

TEST(deletes_that_find_no_space_fail_at_once_and_leave_no_locks, CI)
{
    struct cluster c;
    cluster_init(&c, 3, 4, 3);
    load(&c);
    exhaust_deletes(&c);
    cluster_run(&c, 2000);
    for (uint32_t i = 0; i < 3; i++) {
        struct client *k = client_open(&c, i);
        expect_within(k, 500, "DEL key1", "-OOM");
        expect_within(k, 500, "EVAL \"return redis.call('del', 'key1')\" 1 key1", "-OOM");
        expect_within(k, 500, "EVAL \"return redis.call('exists', 'key1')\" 1 key1", ":1");
        expect_within(k, 500, "DEL key1 key2 key3 key4", "-OOM");
        expect_within(k, 500, "EXISTS key1 key2 key3 key4", ":4");
    }
    check_flush_and_recovery(&c);
    cluster_deinit(&c);
}

/* Sets 600 keys that expire 5 ms apart, and returns at the time of the first expiry. */
static void exhaust_deletes_before_expiry(struct cluster *c)
{
    uint64_t began = world_now(c->w);
    struct client *k = client_open(c, 0);
    load(c);
    for (int i = 0; i < 600; i++) client_sendf(k, "SET ttl%d v PX %d", i, 30000 + 5 * i);
    for (int i = 0; i < 600; i++) client_expect(k, OK);
    exhaust_deletes(c);
    while (world_now(c->w) < began + 30000 * 1000000ull) cluster_run(c, 10);
}

TEST(reads_of_many_expired_keys_need_one_entry_when_deletes_find_no_space, CI)
{
    struct cluster c;
    cluster_init(&c, 3, 1, 3);
    exhaust_deletes_before_expiry(&c);
    cluster_run(&c, 5000);
    struct client *k = client_open(&c, 0);
    for (int i = 0; i < 600; i++) {
        client_sendf(k, "GET ttl%d", i);
        client_expect(k, "$-1\r\n");
    }
    expect_within(k, 1000, "KEYS ttl*", "*0");
    check_flush_and_recovery(&c);
    cluster_deinit(&c);
}

TEST(reads_of_keys_that_keep_expiring_leave_room_for_other_reads_and_flushall, VERIFY)
{
    for (uint32_t groups = 1; groups <= 4; groups += 3) {
        struct cluster c;
        struct buf storage = {0};
        int rejected = 0;
        cluster_init(&c, 3, groups, 3);
        exhaust_deletes_before_expiry(&c);
        struct client *k = client_open(&c, 0);
        for (int i = 0; i < 600; i++) {
            struct bytes reply = BYTES("$1");
            while (bytes_starts_with(reply, "$1")) {
                client_sendf(k, "GET ttl%d", i);
                reply = client_reply(k, &storage);
            }
            rejected += bytes_starts_with(reply, "-OOM");
            assert_true(bytes_starts_with(reply, "$-1") || bytes_starts_with(reply, "-OOM"));
        }
        assert_in_range(rejected, 1, 599);
        expect_within(k, 1000, "KEYS ttl*", "-OOM");
        expect_within(k, 1000, "GET ttl0", "$-1");
        expect_within(k, 1000, "EXISTS key1 key2 key3 key4", ":4");
        check_flush_and_recovery(&c);
        buf_deinit(&storage);
        cluster_deinit(&c);
    }
}

TEST(an_idle_feed_leaves_room_for_flushall, CI)
{
    struct cluster c;
    cluster_init(&c, 3, 1, 3);
    load(&c);
    struct client *k = client_open(&c, 0);
    client_check(k, "FEED CREATE f MATCH other", OK);
    exhaust_deletes(&c);
    cluster_run(&c, 200000);
    expect_within(k, 1000, "FEED DROP f", OK);
    check_flush_and_recovery(&c);
    cluster_deinit(&c);
}

TEST(multi_with_only_reads_or_deletes_works_through_every_node_on_full_disks)
{
    struct cluster c;
    cluster_init(&c, 3, 1, 3);
    load(&c);
    set_full(&c, 7);
    for (uint32_t i = 0; i < 3; i++) {
        struct client *k = client_open(&c, i);
        client_sendf(k, "MULTI\r\nGET key%u\r\nEXEC\r\nMULTI\r\nDEL key%u\r\nEXEC", i, i);
        client_expect(k, OK "+QUEUED\r\n*1\r\n$1\r\nv\r\n" OK "+QUEUED\r\n*1\r\n:1\r\n");
        client_check(k, "MULTI\r\nSET a 1", OK "+QUEUED\r\n");
        expect_within(k, 1000, "EXEC", "-OOM");
    }
    cluster_deinit(&c);
}

TEST(a_transaction_through_a_full_node_commits_if_its_group_has_space)
{
    struct cluster c;
    cluster_init(&c, 3, 1, 3);
    set_full(&c, 1);
    client_check(client_open(&c, 0), "BEGIN\r\nSET a 1\r\nCOMMIT", OK OK OK);
    cluster_deinit(&c);
}

TEST(a_full_member_that_is_down_prevents_no_split)
{
    struct cluster c;
    cluster_init(&c, 3, 1, 3);
    struct node *n = c.member[1].node;
    set_full(&c, 1);
    assert_false(disk_space_allows_split(n, &group_find(n, 0)->config));
    cluster_isolate(&c, 0, true);
    cluster_run(&c, 3000);
    assert_true(disk_space_allows_split(n, &group_find(n, 0)->config));
    cluster_deinit(&c);
}

/* The tests below plant the reports of peers, and run no events afterwards. */
TEST(a_node_with_scarce_space_favours_no_peer_that_is_partitioned_or_stopping)
{
    struct cluster c;
    cluster_init(&c, 3, 1, 3);
    cluster_run(&c, 3000);
    struct node *n = c.member[0].node;
    n->wal_status.space = WAL_SPACE_SCARCE;
    assert_true(disk_space_favours(n, 2) && disk_space_favours(n, 3));
    node_peer(n, 2)->report.partitioned = node_peer(n, 3)->report.stopping = true;
    assert_false(disk_space_favours(n, 2) || disk_space_favours(n, 3));
    cluster_deinit(&c);
}

TEST(a_full_follower_spends_its_reserve_for_a_leader_that_is_partitioned_or_low_on_space)
{
    struct cluster c;
    cluster_init(&c, 3, 1, 3);
    set_full(&c, 1);
    struct group *g = group_find(c.member[0].node, 0);
    struct peer *leader = node_peer(g->node, group_leader_node(g));
    struct paxos_entry e = {.position = paxos_chosen(g->px) + 1, .kind = PAXOS_DATA, .size = 10};
    struct paxos_message m = {.type = PAXOS_ACCEPT, .entries = &e, .entry_count = 1};
    assert_false(group_has_space_for(g, &m, leader->id));
    leader->report.partitioned = true;
    assert_true(group_has_space_for(g, &m, leader->id));
    leader->report.partitioned = false, leader->report.wal_space = WAL_SPACE_LOW;
    assert_true(group_has_space_for(g, &m, leader->id));
    cluster_deinit(&c);
}

/* The keys have long names. The WAL has room for all their deletions. */
TEST(deletes_fail_with_oom_once_they_have_filled_memtables_that_cannot_be_flushed)
{
    enum { STEPS = 600 };
    struct cluster c;
    SCOPED_BUF reply = {0};
    cluster_prepare(&c, 1, 1, 1);
    c.member[0].config.memtable_bytes = 256u << 10;
    c.member[0].config.wal_segment_bytes = 16u << 20;
    cluster_start(&c, 0);
    cluster_settle(&c);
    struct client *k = client_open(&c, 0);
    for (int i = 0; i < STEPS; i++) client_sendf(k, "SET %04000d v", i), client_expect(k, OK);
    set_full(&c, 1);
    int steps = 0;
    do client_sendf(k, "DEL %04000d", steps++), cluster_run(&c, 5);
    while (steps < STEPS && bytes_starts_with(client_reply(k, &reply), ":1"));
    assert_in_range(steps, 200, STEPS - 1);
    assert_true(bytes_starts_with(buf_bytes(&reply), "-OOM"));
    assert_true(c.member[0].node->storage.flush.delete_stall);
    check_flush_and_recovery(&c);
    cluster_deinit(&c);
}

TEST(a_node_that_has_caught_up_on_a_full_disk_accepts_deletes, CI)
{
    struct cluster c;
    cluster_prepare(&c, 3, 1, 3);
    for (uint32_t i = 0; i < 3; i++) {
        c.member[i].config.memtable_bytes = 256u << 10;
        c.member[i].config.wal_segment_bytes = 16u << 20;
        cluster_start(&c, i);
    }
    cluster_settle(&c);
    uint32_t leader = cluster_leader(&c, 0), late = (leader + 1) % 3;
    struct client *k = client_open(&c, leader);
    client_check(k, "SET a 1", OK);
    set_full(&c, 1u << late);
    for (int i = 0; i < 500; i++) client_sendf(k, "SET key%d %04000d", i, i), client_expect(k, OK);
    cluster_kill(&c, (leader + 2) % 3); /* the full node is now needed */
    set_full(&c, 7);
    client_check(k, "DEL a", ":1\r\n");
    cluster_run(&c, 3000);
    world_enter(c.w, leader);
    struct group *g = group_find(c.member[leader].node, 0);
    group_hand_over(g, group_replica_on(g, c.member[late].node->identity.node));
    world_leave(c.w, leader);
    cluster_run(&c, 1000);
    assert_int_equal(cluster_leader(&c, 0), late);
    assert_true(layers_memory(group_find(c.member[late].node, 0)->shard->layers) > 2000000);
    expect_within(k, 1000, "DEL key1", ":1");
    cluster_deinit(&c);
}

/* ---- scripts ---- */

enum script_form { AS_EVAL, WITH_TOKEN, IN_MULTI, IN_BEGIN, SCRIPT_FORMS };

/* Runs Lua code in which `r` is redis.call. Returns false if the request has got OOM. */
static bool script_runs(struct client *k, enum script_form form, const char *code)
{
    SCOPED_BUF reply = {0}, prefix = {0};
    if (form >= IN_MULTI) client_check(k, form == IN_MULTI ? "MULTI" : "BEGIN", OK);
    if (form == WITH_TOKEN)
        buf_printf(&prefix, "IDEMPOTENT %llu ", (unsigned long long)world_now(k->cluster->w));
    buf_u8(&prefix, 0);
    client_sendf(k, "%sEVAL \"local r = redis.call %s\" 1 a", (char *)prefix.data, code);
    if (form >= IN_MULTI) {
        client_expect(k, form == IN_MULTI ? QUEUED : "$-1\r\n");
        client_sendf(k, form == IN_MULTI ? "EXEC" : "COMMIT");
    }
    struct bytes got = client_reply(k, &reply);
    if (bytes_starts_with(got, "-OOM")) return false;
    EXPECT_BYTES(got, form == IN_MULTI ? "*1\r\n$-1\r\n" : form == IN_BEGIN ? OK : "$-1\r\n");
    return true;
}

TEST(a_full_disk_checks_a_script_by_its_effects)
{
    static const struct {
        const char *code;
        bool runs;
    } scripts[] = {
        {"r('llen', 'a') r('get', 'b')", true},
        {"r('lpop', 'a')", true},
        {"r('lpop', 'a') r('incr', 'b')", true},
        {"for i = 1, 2e6 do end r('lpop', 'a')", true},
        {"r('set', 'b', 1, 'nx') r('pexpire', 'b', 1e6)", true},
        {"r('incr', 'b')", false},
        {"for i = 1, 2e6 do end r('rpush', 'a', 1)", false},
        {"r('lpop', 'a') redis.pcall('set', 'c', ('x'):rep(200))", false},
        {"r('set', 'd', ('y'):rep(69000))", false},
        {"r('set', 'd', ('y'):rep(50000))", false},
    };
    for (uint32_t groups = 1; groups <= 4; groups += 3) {
        struct cluster c;
        cluster_init(&c, 3, groups, 3);
        struct client *k = client_open(&c, 0);
        assert_true(script_runs(k, AS_EVAL,
                                "for i = 1, 20 do r('rpush', 'a', ('x'):rep(50)) end "
                                "r('mset', 'b', 0, 'd', ('x'):rep(70000))"));
        set_full(&c, 7);
        for (enum script_form form = 0; form < SCRIPT_FORMS; form++) {
            k = client_open(&c, form % 3);
            for (size_t i = 0; i < sizeof scripts / sizeof *scripts; i++)
                if (script_runs(k, form, scripts[i].code) != scripts[i].runs)
                    fail_msg("%u groups, form %d: %s", groups, form, scripts[i].code);
        }
        client_check(k, "LLEN a\r\nGET b\r\nEXISTS c", ":8\r\n$1\r\n4\r\n:0\r\n");
        cluster_deinit(&c);
    }
}

TEST(a_consumer_can_load_its_script_and_call_its_function_on_a_full_disk)
{
    struct cluster c;
    SCOPED_BUF sha = {0};
    cluster_init(&c, 3, 4, 3);
    struct client *k = client_open(&c, 0), *other = client_open(&c, 1);
    client_check(k, "MSET a 1 b 1", OK);
    client_check(k,
                 "FUNCTION LOAD \"#!lua name=l\\nredis.register_function('f', "
                 "function(k, a) return redis.call(a[1], k[1]) end)\"",
                 "$1\r\nl\r\n");
    set_full(&c, 7);
    client_sendf(k, "SCRIPT LOAD \"return redis.call('del', 'a')\"");
    assert_true(bytes_starts_with(client_reply(k, &sha), "$40"));
    client_sendf(other, "EVALSHA %.40s 0", (char *)sha.data + 5);
    client_expect(other, ":1\r\n");
    client_check(other, "FCALL f 1 b del", ":1\r\n");
    expect_within(other, 1000, "FCALL f 1 b incr", "-OOM");
    cluster_deinit(&c);
}

TEST(loaded_scripts_cannot_use_up_the_reserve_for_deletes, CI)
{
    struct cluster c;
    SCOPED_BUF text = {0};
    cluster_init_large(&c, 1, 1, 1);
    struct client *k = client_open(&c, 0);
    for (int episode = 0; episode < 2; episode++) {
        int loaded = 0;
        client_check(k, "SET a 1", OK);
        set_full(&c, 1);
        expect_within(k, 1000, "SET b 1", "-OOM");
        for (int i = 0; i < 20; i++) {
            buf_clear(&text);
            buf_printf(&text, "SCRIPT LOAD --%060000d\r\n", 100 * episode + i);
            client_send(k, buf_bytes(&text));
            loaded += client_reply(k, &text).data[0] == '$';
        }
        assert_int_equal(loaded, 8);
        client_check(k, "DEL a", ":1\r\n");
        set_full(&c, 0);
    }
    cluster_deinit(&c);
}
