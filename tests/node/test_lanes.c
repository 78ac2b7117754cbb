/* Hosts with several lanes: placement, the rules that count hosts, and the operator's commands.
 * tests/ring/test_zone_rules.c tests the planner, and tests/real/cores.py the supervisor. */
#define client node_client /* cluster.h has its own struct client */
#include "node/cluster/cluster.h"
#undef client
#include "cluster.h"

#include "node/cluster/stop_check.h"
#include "node/core/hosts.h"
#include "node/report/lane_merge.h"
#include "redis/command/command.h"

#include <stdio.h>

/* ---- the fixture ---- */

static uint64_t host_of(const struct cluster *c, uint32_t node)
{
    return c->member[node].config.lanes.self.host;
}

/* Makes the node the next lane of the host `letter`. */
static void set_host(struct cluster *c, uint32_t node, char letter)
{
    struct node_config *config = &c->member[node].config;
    config->lanes = (struct node_lanes){{.host = (uint64_t)letter}, .count = 1};
    for (uint32_t i = 0; i < node; i++)
        if (host_of(c, i) == (uint64_t)letter) config->lanes.self.index++;
    config->dead_node_timeout_ms = 4000;
    config->wal_segment_bytes = 256u << 10;
    c->member[node].may_exit = true;
}

/* Two voters of a group may share a host only if no other host has one. */
static void check_hosts(struct cluster *c, const struct paxos_config *config)
{
    bool shares = false, has_others = false;
    for (const struct paxos_member *a = config->member; a < config->member + config->count; a++)
        for (const struct paxos_member *b = config->member; b < a; b++) {
            if (a->role == PAXOS_LEARNER || b->role == PAXOS_LEARNER) continue;
            *(host_of(c, a->node - 1u) == host_of(c, b->node - 1u) ? &shares : &has_others) = true;
        }
    assert_false(shares && has_others);
}

/* Runs, and checks every configuration of every replica. */
static void run(struct cluster *c, uint32_t ms)
{
    struct node_group_view v;
    for (; ms >= 20; ms -= 20) {
        cluster_run(c, 20);
        for (uint32_t i = 0; i < c->nodes; i++) {
            struct node *n = c->member[i].node;
            for (uint32_t g = 0; n && g < node_group_count(n); g++)
                if (node_group(n, node_group_id(n, g), &v)) check_hosts(c, &v.config);
        }
    }
}

static void join(struct cluster *c, const char *hosts)
{
    for (; *hosts; hosts++) {
        uint32_t node = c->nodes;
        cluster_prepare_join(c, node, 0, false);
        set_host(c, node, *hosts);
        cluster_start(c, node);
        for (int i = 0; i < 200 && !node_id(c->member[node].node); i++) run(c, 20);
        assert_int_equal(node_id(c->member[node].node), node + 1);
    }
    run(c, 1000);
}

/* Each letter is a node on that host. The nodes in `initial` bootstrap the cluster. */
static void start(struct cluster *c, const char *initial, const char *joining, uint32_t groups)
{
    cluster_prepare(c, (uint32_t)strlen(initial), groups, 0);
    for (uint32_t i = 0; initial[i]; i++) set_host(c, i, initial[i]);
    for (uint32_t i = 0; initial[i]; i++) cluster_start(c, i);
    cluster_settle(c);
    join(c, joining);
}

static void restart(struct cluster *c, uint32_t node)
{
    cluster_kill(c, node);
    cluster_start(c, node);
}

static void expect(struct cluster *c, uint32_t node, const char *line, const char *pattern)
{
    SCOPED_BUF storage = {0};
    struct client *k = client_open(c, node);
    client_sendf(k, "%s", line);
    struct bytes reply = client_reply(k, &storage);
    if (!bytes_glob(bytes_str(pattern), reply, false))
        fail_msg("%s: %.*s", line, (int)reply.size, reply.data);
    client_close(k);
}

static const struct ring_node *row_of(const struct cluster *c, uint16_t id)
{
    return node_row(c->member[0].node, id);
}

/* Returns the number of replicas that the first node's cluster map shows on the node. */
static uint32_t replicas_on(const struct cluster *c, uint16_t id)
{
    const struct node *n = c->member[0].node;
    uint32_t count = 0;
    for (uint32_t i = 0; i < n->group_count; i++)
        count += paxos_config_member(&n->group[i]->row.config, id) >= 0;
    return count;
}

/* Expects the number of replicas on each node, given as one digit for each. */
static void expect_replicas(const struct cluster *c, const char *counts)
{
    char found[CLUSTER_MAX + 1] = "";
    for (uint16_t i = 0; i < c->nodes; i++) found[i] = (char)('0' + replicas_on(c, i + 1));
    assert_string_equal(found, counts);
}

static void block(struct cluster *c, char a, char b)
{
    for (uint32_t i = 0; i < c->nodes; i++)
        for (uint32_t k = 0; k < c->nodes; k++) {
            if (host_of(c, i) != (uint64_t)a || host_of(c, k) != (uint64_t)b) continue;
            world_block(c->w, i, k, true);
            world_block(c->w, k, i, true);
        }
}

/* ---- L1: one replica on each host ---- */

TEST(groups_have_one_replica_on_one_host_and_gain_more_as_hosts_join, CI)
{
    struct cluster c;
    start(&c, "a", "a", 4);
    expect(&c, 1, "MSET a 1 b 2 c 3 d 4", "+OK*");
    run(&c, 6000);
    expect_replicas(&c, "22");
    join(&c, "bb");
    run(&c, 10000);
    expect_replicas(&c, "2222");
    join(&c, "cc");
    run(&c, 10000);
    expect_replicas(&c, "222222");
    cluster_kill(&c, 0);
    cluster_kill(&c, 1);
    cluster_settle(&c);
    expect(&c, 5, "MGET a d", "*1\r\n*4\r\n");
    cluster_deinit(&c);
}

TEST(one_host_gets_enough_groups_for_fewer_lanes_than_replicas)
{
    struct cluster c;
    start(&c, "a", "a", 0);
    run(&c, 20000);
    assert_in_range(replicas_on(&c, 1), 7, 9);
    assert_in_range(replicas_on(&c, 2), 7, 9);
    cluster_deinit(&c);
}

TEST(a_replica_moves_within_its_host_but_not_to_the_host_of_another, CI)
{
    struct cluster c;
    start(&c, "abc", "abc", 1);
    expect(&c, 0, "SYNOD SET moves-max 0", "+OK*");
    expect(&c, 0, "SYNOD GROUP MOVE 0 2 4", "-REFUSED nodes 1 and 4 are lanes of one host*");
    for (uint32_t round = 0; round < 8; round++) {
        uint32_t leader = cluster_leader(&c, 0) + 1, sibling = (leader + 2) % 6 + 1;
        /* Otherwise the leader usually hands over before its sibling has caught up. */
        struct node *n = c.member[leader - 1].node;
        if (round % 2 == 0) n->cluster.leader_balance_at = n->now + 3000 * MILLISECOND;
        struct node_group_view v;
        char line[64];
        snprintf(line, sizeof line, "SYNOD GROUP MOVE 0 %u %u", leader, sibling);
        expect(&c, 0, line, "+OK*");
        for (uint32_t ms = 0; ms < 3000 + 13 * round; ms++) {
            cluster_run(&c, 1);
            if (node_group(c.member[leader - 1].node, 0, &v)) check_hosts(&c, &v.config);
        }
        assert_int_equal(replicas_on(&c, (uint16_t)leader), 0);
        assert_int_equal(replicas_on(&c, (uint16_t)sibling), 1);
    }
    cluster_deinit(&c);
}

/* The leader waits to hand over to the other host, which never returns. */
TEST(a_move_within_a_host_ends_when_the_only_other_replica_with_data_is_dead)
{
    struct cluster c;
    start(&c, "a", "b", 1);
    cluster_join_witness(&c, 2, 0);
    cluster_run(&c, 5000);
    expect(&c, 0, "SYNOD SET moves-max 0", "+OK*");
    join(&c, "a");
    expect_replicas(&c, "1110");
    cluster_kill(&c, 1);
    expect(&c, 0, "SYNOD GROUP MOVE 0 1 4", "+OK*");
    expect(&c, 0, "SYNOD SET moves-max 2", "+OK*");
    cluster_run(&c, 10000);
    expect_replicas(&c, "1010");
    cluster_deinit(&c);
}

TEST(groups_on_different_lanes_merge, CI)
{
    struct cluster c;
    start(&c, "abc", "", 3);
    expect(&c, 0, "SYNOD SET moves-max 0", "+OK*");
    join(&c, "abc");
    for (unsigned id = 1; id <= 3; id++) {
        char line[64];
        snprintf(line, sizeof line, "SYNOD GROUP MOVE 2 %u %u", id, id + 3);
        expect(&c, 0, line, "+OK*");
        run(&c, 3000);
    }
    expect(&c, 0, "SYNOD GROUP MERGE 1", ":2*");
    run(&c, 8000);
    expect_replicas(&c, "222000");
    cluster_deinit(&c);
}

/* The move is slow, so it outlasts the dead-node timeout of another voter. */
TEST(a_move_within_a_host_ends_although_another_voter_dies)
{
    struct cluster c;
    start(&c, "abc", "a", 1);
    expect(&c, 0, "EVAL \"for i = 1, 500 do redis.call('SET', '{k}' .. i, i) end\" 1 {k}", "$-1*");
    for (uint32_t i = 0; i < 2; i++) {
        c.member[i].node->config.memtable_bytes = 4096;
        c.member[i].node->config.snapshot_chunk = 300;
        node_limit_snapshots(c.member[i].node, 300);
    }
    run(&c, 1000);
    cluster_kill(&c, 2);
    expect(&c, 0, "SYNOD GROUP MOVE 0 1 4", "+OK*");
    run(&c, 9000);
    assert_int_equal(row_of(&c, 3)->state, RING_NODE_DEAD);
    assert_int_equal(c.member[0].node->group[0]->row.target_count, 2);
    for (uint32_t i = 0; i < 2; i++) node_limit_snapshots(c.member[i].node, 0);
    cluster_start(&c, 2);
    run(&c, 15000);
    assert_int_equal(replicas_on(&c, 1) + replicas_on(&c, 4), 1);
    assert_int_equal(replicas_on(&c, 2) + replicas_on(&c, 3), 2);
    cluster_deinit(&c);
}

TEST(the_replicas_of_a_dead_lane_are_rebuilt_on_its_host_and_those_of_a_dead_host_are_not, CI)
{
    struct cluster c;
    start(&c, "abc", "abc", 2);
    run(&c, 8000);
    expect_replicas(&c, "111111");
    cluster_kill(&c, 4);
    run(&c, 12000);
    expect_replicas(&c, "121101");
    expect(&c, 0, "SYNOD NODE REMOVE 5", "+OK*");
    run(&c, 500);
    assert_int_equal(row_of(&c, 2)->state, RING_NODE_SERVING);
    cluster_kill(&c, 2);
    cluster_kill(&c, 5);
    run(&c, 12000);
    expect_replicas(&c, "121101");
    cluster_deinit(&c);
}

TEST(a_lane_joins_only_after_the_cluster_knows_its_host)
{
    struct cluster c;
    cluster_init(&c, 1, 2, 0);
    cluster_prepare_join(&c, 1, 0, false);
    c.member[1].config.lanes = (struct node_lanes){{.host = 'a', .index = 1}, 2};
    cluster_start(&c, 1);
    run(&c, 3000);
    assert_int_equal(node_id(c.member[1].node), 0);
    set_host(&c, 0, 'a');
    restart(&c, 0);
    run(&c, 8000);
    expect_replicas(&c, "11");
    cluster_deinit(&c);
}

TEST(a_lane_whose_directory_was_moved_to_another_host_stops)
{
    struct cluster c;
    start(&c, "abc", "a", 1);
    c.member[3].config.lanes.self.host = 'b';
    restart(&c, 3);
    cluster_run(&c, 3000);
    assert_non_null(strstr(c.member[3].fatal_message, "belongs to another host"));
    assert_int_equal(row_of(&c, 4)->lane.host, 'a');
    cluster_deinit(&c);
}

/* ---- the operator ---- */

TEST(a_host_is_drained_and_removed_as_a_whole_if_enough_hosts_remain, CI)
{
    struct cluster c;
    start(&c, "abc", "abc", 2);
    run(&c, 8000);
    expect(&c, 0, "SYNOD NODE DRAIN 3", "-REFUSED draining node 3 would leave 2 hosts*");
    join(&c, "d");
    expect(&c, 0, "SYNOD NODE DRAIN 6", "+OK*");
    expect(&c, 0, "SYNOD NODE UNDRAIN 3", "+OK*");
    run(&c, 200);
    assert_int_equal(row_of(&c, 6)->state, RING_NODE_SERVING);
    expect(&c, 0, "SYNOD NODE DRAIN 3", "+OK*");
    run(&c, 10000);
    expect_replicas(&c, "1101102");
    expect(&c, 0, "SYNOD NODE REMOVE 6", "+OK*");
    run(&c, 2000);
    assert_int_equal(row_of(&c, 3)->state, RING_NODE_REMOVED);
    assert_non_null(strstr(c.member[5].fatal_message, "was removed"));
    cluster_deinit(&c);
}

TEST(a_surplus_lane_is_drained_and_removed_unless_it_is_wanted_again)
{
    struct cluster c;
    start(&c, "a", "aa", 6);
    run(&c, 8000);
    expect_replicas(&c, "222");
    expect(&c, 0, "MSET a 1 b 2 c 3 d 4", "+OK*");
    expect(&c, 0, "SYNOD SET moves-max 0", "+OK*");
    for (uint32_t i = 1; i < 3; i++) {
        c.member[i].config.lanes.self.surplus = true;
        restart(&c, i);
    }
    run(&c, 3000);
    assert_int_equal(row_of(&c, 2)->state, RING_NODE_DRAINING);
    expect(&c, 0, "SYNOD NODE UNDRAIN 2", "-REFUSED node 2 is a surplus lane*");
    c.member[1].config.lanes.self.surplus = false;
    restart(&c, 1);
    run(&c, 3000);
    expect(&c, 0, "SYNOD SET moves-max 4", "+OK*");
    run(&c, 10000);
    expect_replicas(&c, "330");
    assert_non_null(strstr(c.member[2].fatal_message, "was removed"));
    expect(&c, 1, "MGET a b c d", "*1\r\n*2\r\n*3\r\n*4\r\n");
    cluster_deinit(&c);
}

TEST(survive_zone_needs_enough_hosts_in_the_zones)
{
    struct cluster c;
    cluster_prepare(&c, 3, 1, 0);
    cluster_set_zones(&c, "x,y,z,x,y");
    for (uint32_t i = 0; i < 3; i++) set_host(&c, i, "abc"[i]);
    for (uint32_t i = 0; i < 3; i++) cluster_start(&c, i);
    cluster_settle(&c);
    join(&c, "ab");
    expect(&c, 0, "SYNOD SET survive zone", "+OK*");
    expect(&c, 0, "SYNOD SET replicas 5", "-REFUSED*only 3 fit*");
    expect(&c, 0, "SYNOD NODE DRAIN 4", "-REFUSED*too few zones*");
    cluster_deinit(&c);
}

/* ---- L2: rules that count hosts ---- */

TEST(the_lanes_of_one_host_do_not_outvote_the_clocks_of_two_hosts)
{
    struct cluster c;
    start(&c, "abc", "aa", 1);
    for (uint32_t i = 0; i < c.nodes; i++) {
        if (host_of(&c, i) != 'a') continue;
        cluster_kill(&c, i);
        world_wall_jump(c.w, i, 30000);
        cluster_start(&c, i);
    }
    run(&c, 3000);
    expect(&c, 1, "INFO server", "*clock_offset_ms:0\r\n*");
    expect(&c, 3, "INFO server", "*clock_offset_ms:[23][09][09][0-9][0-9]\r\n*");
    cluster_deinit(&c);
}

/* Host a has most of the nodes, but reaches only host b. */
TEST(a_host_that_reaches_the_fewest_hosts_is_the_partitioned_one)
{
    struct cluster c;
    start(&c, "abcde", "aaaa", 1);
    for (const char *other = "cde"; *other; other++) block(&c, 'a', *other);
    block(&c, 'b', 'c');
    run(&c, 5000);
    for (uint32_t i = 0; i < c.nodes; i++)
        assert_int_equal(c.member[i].node->cluster.health.partitioned.unhealthy,
                         host_of(&c, i) == 'a' || host_of(&c, i) == 'c');
    cluster_deinit(&c);
}

TEST(the_lanes_of_an_isolated_host_do_not_confirm_each_others_maps)
{
    struct cluster c;
    start(&c, "abc", "aa", 1);
    block(&c, 'a', 'b');
    block(&c, 'a', 'c');
    run(&c, 2000);
    assert_false(ring_is_confirmed(c.member[3].node));
    assert_true(ring_is_confirmed(c.member[1].node));
    cluster_deinit(&c);
}

TEST(a_slow_disk_is_compared_with_those_of_other_hosts)
{
    struct cluster c;
    start(&c, "abc", "aa", 1);
    for (uint32_t i = 0; i < c.nodes; i++)
        if (host_of(&c, i) == 'a') world_disk(c.w, i)->write_ns = 30000000;
    run(&c, 10000);
    assert_true(c.member[0].node->cluster.health.slow_wal.unhealthy);
    cluster_deinit(&c);
}

TEST(a_host_has_caught_up_once_all_its_lanes_have)
{
    struct cluster c;
    struct stop_verdict v;
    start(&c, "ab", "a", 1);
    run(&c, 2000);
    assert_true(stop_check_host_caught_up(c.member[0].node, &v));
    c.member[0].node->config.lanes.count = 3;
    assert_false(stop_check_host_caught_up(c.member[0].node, &v));
    c.member[0].node->config.lanes.count = 2;
    cluster_kill(&c, 2);
    run(&c, 1000);
    assert_false(stop_check_host_caught_up(c.member[0].node, &v));
    assert_string_equal(v.reason, "node 3 is unreachable");
    cluster_deinit(&c);
}

TEST(sentinel_shows_hosts_at_their_shared_ports)
{
    if (!command_named("sentinel")) skip();
    struct cluster c;
    start(&c, "abc", "ab", 1);
    expect(&c, 3, "SENTINEL CKQUORUM mymaster", "+OK 3 usable*");
    expect(&c, 3, "SENTINEL SENTINELS mymaster", "\\*2\r\n*");
    c.member[0].config.lanes.self.shared_port = 6999;
    restart(&c, 0);
    run(&c, 2000);
    expect(&c, 4, "SENTINEL SENTINELS mymaster", "*10.0.0.1*6999*");
    cluster_deinit(&c);
}

TEST(another_lane_becomes_the_master_for_sentinel_if_the_only_lane_0_is_removed)
{
    if (!command_named("sentinel")) skip();
    struct cluster c;
    start(&c, "a", "a", 1);
    expect(&c, 1, "SYNOD SET moves-max 0", "+OK*");
    expect(&c, 1, "SYNOD GROUP MOVE 0 1 2", "+OK*");
    run(&c, 5000);
    cluster_kill(&c, 0);
    run(&c, 12000);
    expect(&c, 1, "SYNOD NODE REMOVE 1", "+OK*");
    run(&c, 1000);
    expect(&c, 1, "SENTINEL GET-MASTER-ADDR-BY-NAME mymaster", "*10.0.0.2*");
    cluster_deinit(&c);
}

/* ---- L3: stopping ---- */

TEST(a_stopping_lane_sends_its_clients_to_other_hosts)
{
    struct cluster c;
    struct client *k[4];
    SCOPED_BUF storage = {0};
    start(&c, "ab", "aa", 1);
    for (int i = 0; i < 4; i++) {
        k[i] = client_open(&c, 2);
        client_sendf(k[i], "HELLO 3");
        (void)client_reply(k[i], &storage);
        client_check(k[i], "CLIENT SETINFO LIB-NAME ioredis", "+OK\r\n");
        client_check(k[i], "CLIENT MAINT_NOTIFICATIONS ON", "+OK\r\n");
    }
    world_enter(c.w, 2);
    (void)node_stop(c.member[2].node);
    world_leave(c.w, 2);
    for (int i = 0; i < 4; i++)
        assert_true(
            bytes_glob(BYTES("*MOVING*10.0.0.2:7000*"), client_reply(k[i], &storage), false));
    cluster_deinit(&c);
}

/* ---- L4: one disk ---- */

TEST(each_lane_counts_on_its_share_of_the_free_space)
{
    struct cluster c;
    start(&c, "a", "aaa", 1);
    struct world_disk *disk = world_disk(c.w, 0);
    uint64_t free_bytes = (uint64_t)io_disk_free_bytes(world_io(c.w, 0));
    assert_true(load_report_room(c.member[0].node, 1) < free_bytes / 4);
    c.member[0].config.lanes.count = 1;
    restart(&c, 0);
    do {
        disk->taken += (uint64_t)io_disk_free_bytes(world_io(c.w, 0)) / 2;
        run(&c, 2000);
    } while (wal_space_state(c.member[0].node->wal) == WAL_SPACE_OK);
    disk->taken -= 2 * (uint64_t)io_disk_free_bytes(world_io(c.w, 0));
    run(&c, 2000);
    assert_int_equal(wal_space_state(c.member[0].node->wal), WAL_SPACE_OK);
    c.member[0].config.lanes.count = 4;
    restart(&c, 0);
    run(&c, 2000);
    assert_int_not_equal(wal_space_state(c.member[0].node->wal), WAL_SPACE_OK);
    cluster_deinit(&c);
}

/* ---- reports ---- */

TEST(info_and_local_settings_cover_the_lanes_of_one_host)
{
    struct cluster c;
    start(&c, "abc", "aa", 1);
    expect(&c, 3, "INFO server", "*node_id:4\r\n*lanes_up:3\r\n*");
    expect(&c, 3, "CONFIG SET snapshot-rate 1234", "+OK*");
    expect(&c, 4, "CONFIG GET snapshot-rate", "*1234*");
    expect(&c, 1, "CONFIG GET snapshot-rate", "*\r\n0\r\n");
    cluster_kill(&c, 4);
    run(&c, 2500);
    expect(&c, 3, "INFO server", "*lanes_up:2\r\n*");
    expect(&c, 3, "CONFIG RESETSTAT", "-UNKNOWN node 5*");
    cluster_deinit(&c);
}

static void expect_merged(void (*merge)(struct bytes, struct buf *), struct bytes first,
                          struct bytes second, const char *expected)
{
    SCOPED_BUF parts = {0};
    SCOPED_BUF out = {0};
    buf_u8(&parts, 2), buf_blob(&parts, first);
    buf_u8(&parts, 0), buf_blob(&parts, second);
    merge(buf_bytes(&parts), &out);
    EXPECT_BYTES(buf_bytes(&out), expected);
}

static void put_lane_info(struct fields *f, uint64_t lane)
{
    SCOPED_FIELDS stats = {0};
    fields_heading(f, "A");
    fields_u64(f, "uptime_in_seconds", 5 + lane);
    fields_u64(f, "keyspace_hits", 1 + lane);
    fields_hundredths(f, "used_memory_rss_human", lane ? 2.5 : 1.25, "M");
    fields_hundredths(f, "used_memory_peak_perc", lane ? 90.5 : 80, "%");
    fields_size(f, "used_memory_human", 768);
    fields_u64(f, "maxmemory", 0);
    fields_u64(f, "disk_full", lane);
    fields_u64(f, "encrypted_ppm", 9 - 2 * lane);
    fields_u64(f, "backup_errors", 3);
    fields_text(f, "module", "x"), fields_text(f, "module", "y");
    if (lane) fields_u64(f, "only_here", 4);
    fields_heading(f, "B");
    fields_u64(&stats, "calls", lane ? 3 : 1), fields_u64(&stats, "usec", lane ? 12 : 2);
    fields_hundredths(&stats, "usec_per_call", lane ? 4 : 2, "");
    fields_u64(&stats, "failed_calls", !lane);
    fields_record(f, "cmdstat_get", &stats);
}

TEST(info_fields_are_merged_by_their_kind)
{
    SCOPED_FIELDS first = {0};
    SCOPED_FIELDS second = {0};
    put_lane_info(&first, 0), put_lane_info(&second, 1);
    expect_merged(
        lane_merge_info, buf_bytes(&first.encoded), buf_bytes(&second.encoded),
        "# A\r\nuptime_in_seconds:5\r\nkeyspace_hits:3\r\nused_memory_rss_human:3.75M\r\n"
        "used_memory_peak_perc:90.50%\r\nused_memory_human:1.50K\r\nmaxmemory:0\r\ndisk_full:1\r\n"
        "encrypted_ppm:7\r\nbackup_errors:3\r\nmodule:x\r\nmodule:y\r\nonly_here:4\r\n"
        "\r\n# B\r\ncmdstat_get:calls=4,usec=14,usec_per_call=3.50,failed_calls=1\r\n");
}

TEST(the_samples_of_a_metric_stay_together)
{
    expect_merged(lane_merge_metrics,
                  BYTES("# HELP a x\n# TYPE a gauge\na 1\n# HELP b y\nb{k=\"v\"} 2\n"),
                  BYTES("# HELP a x\n# TYPE a gauge\na 3\n# HELP c z\nc 4\n"),
                  "# HELP a x\n# TYPE a gauge\na{lane=\"2\"} 1\na{lane=\"0\"} 3\n"
                  "# HELP b y\nb{lane=\"2\",k=\"v\"} 2\n# HELP c z\nc{lane=\"0\"} 4\n");
}
