/* Nodes that join and leave, and groups that move, split and merge. These are regression tests for
 * bugs that the simulator found. */
#include "cluster.h"
#include "node/groups/groups.h"
#include "node/replica/replica.h"
#include "internal_requests.h"

#include "redis/internal/participant.h"
#include "ring/ring.h"

static struct ring_group row_of(struct cluster *c, uint32_t node, uint32_t group)
{
    struct ring_row row;
    assert_true(node_ring_row(c->member[node].node, RING_ROW_GROUP, group, &row));
    return row.group;
}

static uint8_t state_of(struct cluster *c, uint32_t node, uint16_t id)
{
    struct ring_row row;
    return node_ring_row(c->member[node].node, RING_ROW_NODE, id, &row) ? row.node.state
                                                                        : RING_NODE_FREE;
}

/* Waits until `node` has a complete replica of the group or, if `there` is false, has none. */
static void await_replica(struct cluster *c, uint32_t node, uint32_t group, bool there)
{
    struct node_group_view v;
    for (int i = 0; i < 300; i++) {
        bool has = node_group(c->member[node].node, group, &v) && !v.installing;
        if (has == there) return;
        cluster_run(c, 100);
    }
    fail_msg("node %u %s group %u", node + 1,
             there ? "never received a replica of" : "never dropped its replica of", group);
}

static void await_booted(struct cluster *c)
{
    struct ring_row row;
    for (int i = 0; i < 100; i++) {
        if (node_ring_row(c->member[0].node, RING_ROW_SETTINGS, 0, &row) && row.settings.epoch)
            return;
        cluster_run(c, 100);
    }
    fail_msg("the first cluster map was never written");
}

static void fill(struct client *k, int from, int keys)
{
    for (int i = from; i < from + keys; i++) {
        client_sendf(k, "SET key%d %0400d", i, i);
        client_expect(k, "+OK\r\n");
    }
}

static void join(struct cluster *c, uint32_t node)
{
    cluster_join(c, node, 0);
    for (int i = 0; i < 100 && state_of(c, 0, (uint16_t)(node + 1)) != RING_NODE_SERVING; i++)
        cluster_run(c, 100);
    assert_int_equal(state_of(c, 0, (uint16_t)(node + 1)), RING_NODE_SERVING);
}

/* With more nodes than replicas per group, bootstrap leaves some nodes empty. They must still start
 * and restart. */
TEST(an_initial_node_may_have_no_replicas)
{
    struct cluster c;
    struct node_group_view v;
    cluster_init(&c, 5, 1, 3);
    cluster_run(&c, 2000);
    assert_false(node_group(c.member[4].node, 0, &v));
    cluster_kill(&c, 4);
    cluster_start(&c, 4);
    cluster_run(&c, 2000);

    struct client *k = client_open(&c, 4);
    fill(k, 0, 1);
    cluster_deinit(&c);
}

/* A new node replaces a member that is down, in a group that has been split. */
TEST(a_node_that_joins_after_a_split_gets_the_groups_remaining_slots)
{
    struct cluster c;
    cluster_init(&c, 3, 1, 3);
    await_booted(&c);
    cluster_kill(&c, 2);
    cluster_settle(&c);
    struct client *k = client_open(&c, 0);
    fill(k, 0, 50);
    client_sendf(k, "SYNOD SET moves-max 0");
    client_expect(k, "+OK\r\n");
    client_sendf(k, "SYNOD GROUP SPLIT 0");
    client_expect(k, ":1\r\n");
    for (uint32_t i = 0; i < 2; i++) await_replica(&c, i, 1, true);

    join(&c, 3);
    client_sendf(k, "SYNOD GROUP MOVE 0 3 4");
    client_expect(k, "+OK\r\n");
    await_replica(&c, 3, 0, true);
    cluster_run(&c, 2000);
    assert_int_equal(c.member[3].installs, 1);
    assert_true(paxos_config_member((struct paxos_config[]){row_of(&c, 0, 0).config}, 3) < 0);
    cluster_deinit(&c);
}

/* One of three replicas is down, and another needs entries that the log no longer has. The third is
 * elected with the lagging replica's vote. It cannot serve until that replica has caught up, so it
 * must send the snapshot before it serves. */
TEST(a_leader_that_cannot_serve_yet_sends_a_snapshot)
{
    struct cluster c;
    cluster_init_small(&c, 3, 1, 3);
    cluster_kill(&c, 2);
    cluster_settle(&c);
    struct client *k = client_open(&c, cluster_leader(&c, 0));
    for (int i = 0; i < 2000; i += 100) {
        fill(k, i, 100);
        cluster_run(&c, 200);
    }

    cluster_kill(&c, 0);
    cluster_kill(&c, 1);
    cluster_start(&c, 1);
    cluster_start(&c, 2);
    cluster_settle(&c);
    await_replica(&c, 2, 0, true);
    assert_int_equal(c.member[2].installs, 1);
    cluster_deinit(&c);
}

/* Without its copy of the cluster map, the node knows its id and its cluster but no peer's
 * address. */
TEST(a_node_that_lost_its_cluster_map_fetches_it_again)
{
    struct cluster c;
    cluster_init(&c, 3, 1, 3);
    await_booted(&c);
    join(&c, 3);
    uint16_t id = node_id(c.member[3].node);
    cluster_kill(&c, 3);
    world_boot(c.w, 3);
    assert_int_equal(io_file_remove(world_io(c.w, 3), "ring"), 0);
    world_die(c.w, 3);
    world_reap(c.w, 3, WORLD_EXIT);

    cluster_start(&c, 3);
    cluster_run(&c, 3000);
    assert_true(node_is_active(c.member[3].node));
    assert_int_equal(node_id(c.member[3].node), id);
    struct client *k = client_open(&c, 3);
    fill(k, 0, 1);
    cluster_deinit(&c);
}

/* All peers that the node knew are down when it restarts. A node that joined in the meantime
 * connects to it. */
TEST(the_cluster_map_can_be_learned_from_an_unknown_node)
{
    struct cluster c;
    cluster_init(&c, 3, 1, 3);
    await_booted(&c);
    cluster_kill(&c, 2);
    join(&c, 3);
    for (uint32_t i = 0; i < 2; i++) cluster_kill(&c, i);
    cluster_start(&c, 2);
    cluster_run(&c, 3000);
    assert_int_equal(state_of(&c, 2, 4), RING_NODE_SERVING);

    for (uint32_t i = 0; i < 2; i++) cluster_start(&c, i);
    cluster_settle(&c);
    struct client *k = client_open(&c, 2);
    fill(k, 0, 1);
    cluster_deinit(&c);
}

/* A node that is unreachable for longer than the dead node timeout stays a member until another
 * node can replace it. */
static void expect_no_error(void *ctx, struct parsed_reply got)
{
    (void)ctx;
    assert_int_not_equal(got.type, REPLY_TYPE_ERROR);
}

TEST(a_move_does_not_give_up_the_last_data_replica_while_that_seems_dead)
{
    struct cluster c;
    cluster_init(&c, 3, 3, 1);
    cluster_run(&c, 3000);
    assert_int_equal(cluster_leader(&c, 0), 0);
    assert_int_equal(cluster_leader(&c, 1), 1);
    client_check(client_open(&c, 0), "SYNOD SET dead-node-timeout-ms 1000", "+OK\r\n");
    cluster_kill(&c, 1);
    struct bytes word[] = {BYTES("RETARGET"), BYTES("1"), BYTES("0"), BYTES("2"), BYTES("3")};
    world_enter(c.w, 0);
    internal_send(c.member[0].node, "synod|map", &(struct cmd_args){word, 4}, expect_no_error,
                  NULL);
    world_leave(c.w, 0);
    cluster_run(&c, 10000);
    assert_int_equal(node_row(c.member[0].node, 2)->state, RING_NODE_DEAD);
    assert_true(ring_group_is_target(&group_of(c.member[0].node, 1)->row, 2));
    cluster_deinit(&c);
}

TEST(a_dead_node_keeps_its_replicas_until_there_is_a_replacement)
{
    struct cluster c;
    cluster_init(&c, 3, 1, 3);
    await_booted(&c);
    struct client *k = client_open(&c, 0);
    client_sendf(k, "SYNOD SET dead-node-timeout-ms 1000");
    client_expect(k, "+OK\r\n");
    cluster_kill(&c, 2);
    cluster_run(&c, 8000);
    assert_int_equal(state_of(&c, 0, 3), RING_NODE_DEAD);
    assert_int_equal(row_of(&c, 0, 0).config.count, 3);

    join(&c, 3);
    await_replica(&c, 3, 0, true);
    cluster_run(&c, 2000);
    assert_int_equal(paxos_config_member((struct paxos_config[]){row_of(&c, 0, 0).config}, 3), -1);
    cluster_deinit(&c);
}

/* A new member does not vote before it has the entry that added it. Here that entry arrives in a
 * slow snapshot transfer. */
TEST(a_learner_votes_once_it_has_caught_up)
{
    struct cluster c;
    struct node_group_view v;
    uint32_t learned = 0;
    cluster_init_small(&c, 3, 1, 3);
    await_booted(&c);
    struct client *k = client_open(&c, 0);
    fill(k, 0, 200);
    for (uint32_t i = 0; i < 3; i++) {
        cluster_kill(&c, i);
        c.member[i].config.snapshot_chunk = 4096;
        cluster_start(&c, i);
    }
    cluster_settle(&c);
    for (uint32_t i = 0; i < 3; i++) {
        k = client_open(&c, i);
        client_check(k, "CONFIG SET snapshot-rate 40000", "+OK\r\n");
        client_close(k);
    }
    join(&c, 3);
    k = client_open(&c, 0);
    client_sendf(k, "SYNOD GROUP MOVE 0 3 4");
    client_expect(k, "+OK\r\n");
    for (int i = 0; i < 400 && row_of(&c, 0, 0).target_count; i++) {
        cluster_run(&c, 10);
        uint32_t leader = cluster_leader(&c, 0);
        if (leader == UINT32_MAX || !node_group(c.member[leader].node, 0, &v)) continue;
        int at = paxos_config_member(&v.config, 4);
        bool votes = at >= 0 && v.config.member[at].role == PAXOS_VOTER;
        bool installing = !node_group(c.member[3].node, 0, &v) || v.installing;
        learned += at >= 0 && installing;
        assert_false(votes && installing);
    }
    assert_int_equal(row_of(&c, 0, 0).target_count, 0);
    assert_true(learned > 10);
    cluster_deinit(&c);
}

/* The removed replica remains until the cluster map confirms the move, which needs group 0. */
TEST(a_removed_replica_forwards_to_a_leader_that_was_elected_without_it)
{
    struct cluster c;
    struct node_group_view v;
    cluster_init(&c, 5, 3, 3); /* group i is on the nodes i, i + 1 and i + 2 */
    await_booted(&c);
    cluster_run(&c, 3000);
    struct client *k = client_open(&c, 2);
    client_check(k, "SYNOD GROUP TRANSFER 1 2", "+OK\r\n");
    cluster_run(&c, 1000);
    assert_int_equal(cluster_leader(&c, 1), 1);
    client_check(k, "SYNOD GROUP MOVE 1 3 5", "+OK\r\n");
    bool removed = false;
    for (int i = 0; i < 100000 && !removed; i++) {
        world_run(c.w, world_now(c.w) + 50 * MICROSECOND, &removed);
        assert_true(node_group(c.member[2].node, 1, &v));
        removed = paxos_config_member(&v.config, v.replica) < 0;
    }
    cluster_kill(&c, 0), cluster_kill(&c, 1);
    cluster_run(&c, 4000);
    assert_true(removed && node_group(c.member[2].node, 1, &v));
    client_check(k, "SET c 1", "+OK\r\n"); /* slot 7365 */
    cluster_deinit(&c);
}

TEST(a_removed_replica_leaves_a_former_leader_that_is_still_alive)
{
    struct cluster c;
    struct node_group_view v;
    cluster_init(&c, 5, 5, 3); /* group i is on the nodes i, i + 1 and i + 2 */
    await_booted(&c);
    struct client *k = client_open(&c, 2);
    client_check(k, "SYNOD SET moves-max 0", "+OK\r\n");
    cluster_run(&c, 3000);
    client_check(k, "SYNOD GROUP TRANSFER 2 4", "+OK\r\n");
    cluster_run(&c, 1000);
    client_check(k, "SYNOD GROUP MOVE 2 3 1", "+OK\r\n");
    bool removed = false;
    for (int i = 0; i < 100000 && !removed; i++) {
        world_run(c.w, world_now(c.w) + 50 * MICROSECOND, &removed);
        assert_true(node_group(c.member[2].node, 2, &v));
        removed = paxos_config_member(&v.config, v.replica) < 0;
    }
    cluster_kill(&c, 0), cluster_kill(&c, 1);
    cluster_run(&c, 1000);
    internal_hand_over(c.member[3].node, 2, node_id(c.member[4].node));
    cluster_run(&c, 300);
    assert_int_equal(cluster_leader(&c, 2), 4);
    assert_true(removed && node_group(c.member[2].node, 2, &v));
    assert_int_equal(group_leader_node(group_find(c.member[2].node, 2)), node_id(c.member[4].node));
    client_check(k, "SET k0 1", "+OK\r\n");
    cluster_deinit(&c);
}

/* Starts five nodes. Group 0 is on the nodes 0 to 2, and group 2 on the nodes 2 to 4, led by
 * node 3. The key "k0" is in the upper half of group 2. Returns a client of node 0. */
static struct client *start_beside_group_2(struct cluster *c)
{
    cluster_init(c, 5, 5, 3);
    await_booted(c);
    struct client *k = client_open(c, 0);
    client_check(k, "SYNOD SET moves-max 0", "+OK\r\n");
    cluster_run(c, 3000);
    client_check(k, "SYNOD GROUP TRANSFER 2 4", "+OK\r\n");
    client_check(k, "SET k0 1", "+OK\r\n");
    cluster_run(c, 1000);
    assert_int_equal(cluster_leader(c, 2), 3);
    assert_null(group_find(c->member[0].node, 2)->px);
    return k;
}

/* Takes the majority from group 0 as soon as the leader of group 2 has other slots. */
static void lose_group_0_when_group_2_changes(struct cluster *c)
{
    const struct group *g = group_find(c->member[3].node, 2);
    uint16_t slot_hi = g->slot_hi;
    bool stop = false;
    for (int i = 0; i < 200000 && g->slot_hi == slot_hi; i++)
        world_run(c->w, world_now(c->w) + 50 * MICROSECOND, &stop);
    assert_int_not_equal(g->slot_hi, slot_hi);
    cluster_kill(c, 1);
    cluster_kill(c, 2);
    cluster_run(c, 3000);
}

static void check_upper_half_is_served(struct client *k)
{
    client_check(k, "INCR k0", ":2\r\n");
    client_check(k, "MSET k0 4 c 1", "+OK\r\n"); /* "c" is in the lower half */
    client_sendf(k, "BEGIN\r\nINCR k0\r\nCOMMIT");
    client_expect(k, "+OK\r\n:5\r\n+OK\r\n");
}

TEST(a_node_without_a_replica_finds_a_split_that_group_0_has_not_recorded)
{
    struct cluster c;
    struct client *k = start_beside_group_2(&c);
    client_check(k, "SYNOD GROUP SPLIT 2", ":5\r\n");
    lose_group_0_when_group_2_changes(&c);
    assert_int_equal(row_of(&c, 0, 5).state, RING_GROUP_CREATING);
    check_upper_half_is_served(k);
    cluster_kill(&c, 0);
    cluster_start(&c, 0);
    client_check(client_open(&c, 0), "GET k0", "$1\r\n5\r\n");
    cluster_deinit(&c);
}

TEST(a_node_without_a_replica_finds_a_merge_that_group_0_has_not_recorded)
{
    struct cluster c;
    struct client *k = start_beside_group_2(&c);
    client_check(k, "SYNOD GROUP SPLIT 2", ":5\r\n");
    cluster_run(&c, 3000);
    client_check(k, "SYNOD GROUP MERGE 2", ":5\r\n");
    lose_group_0_when_group_2_changes(&c);
    assert_int_equal(row_of(&c, 0, 2).merge_id, 5);
    check_upper_half_is_served(k);
    cluster_deinit(&c);
}

/* Group 0 loses its majority this long after group 5 is sealed, and the merging groups keep theirs.
 * Returns true if they have merged without group 0. */
static bool merge_and_lose_group_0(uint64_t after_us)
{
    struct cluster c;
    struct client *k = start_beside_group_2(&c);
    client_check(k, "SYNOD GROUP SPLIT 2", ":5\r\n");
    cluster_run(&c, 3000);
    const struct group *left = group_find(c.member[3].node, 2);
    const struct group *right = group_find(c.member[3].node, 5);
    client_check(k, "SYNOD GROUP MERGE 2", ":5\r\n");
    for (int i = 0; i < 20000 && !right->shard->sealed; i++)
        world_run(c.w, world_now(c.w) + 100 * MICROSECOND, NULL);
    assert_true(right->shard->sealed);
    world_run(c.w, world_now(c.w) + after_us * MICROSECOND, NULL);
    cluster_kill(&c, 1);
    cluster_kill(&c, 2);
    cluster_run(&c, 4000);
    uint64_t began = world_now(c.w);
    check_upper_half_is_served(k);
    assert_true(world_now(c.w) - began < 1000 * MILLISECOND);
    bool merged = !right->px;
    cluster_start(&c, 1);
    cluster_start(&c, 2);
    cluster_run(&c, 5000);
    assert_int_equal(row_of(&c, 0, 2).slot_hi, left->slot_hi);
    assert_false(row_of(&c, 0, 2).merge_id || row_of(&c, 0, 5).merging);
    client_check(k, "INCR k0", ":6\r\n");
    cluster_deinit(&c);
    return merged;
}

TEST(merging_groups_serve_whenever_group_0_loses_its_majority, CI)
{
    int merged = 0, cancelled = 0;
    for (uint64_t us = 0; us < 200000; us += 8000)
        ++*(merge_and_lose_group_0(us) ? &merged : &cancelled);
    assert_true(merged && cancelled);
}

/* Group 0 records the seal, but no member of group 5 learns of that until it has reopened. */
TEST(a_merge_is_cancelled_if_its_seal_was_recorded_but_has_been_undone, CI)
{
    struct cluster c;
    struct client *k = start_beside_group_2(&c);
    client_check(k, "SYNOD GROUP SPLIT 2", ":5\r\n");
    client_check(k, "SYNOD GROUP TRANSFER 0 1", "+OK\r\n");
    cluster_run(&c, 3000);
    client_check(k, "SYNOD GROUP TRANSFER 5 4", "+OK\r\n");
    cluster_run(&c, 3000);
    const struct group *right = group_find(c.member[3].node, 5);
    client_check(k, "SYNOD GROUP MERGE 2", ":5\r\n");
    for (int i = 0; i < 100000 && !(right->shard->sealed && right->reconcile.meta_request_pending);
         i++)
        world_run(c.w, world_now(c.w) + 10 * MICROSECOND, NULL);
    for (uint32_t from = 0; from < 3; from++)
        for (uint32_t to = 3; to < 5; to++) world_block(c.w, from, to, true);
    cluster_kill(&c, 2);
    cluster_run(&c, 4000);
    assert_true(row_of(&c, 0, 5).sealed && !right->row.sealed);
    client_check(client_open(&c, 3), "INCR k0", ":2\r\n");
    for (uint32_t from = 0; from < 3; from++)
        for (uint32_t to = 3; to < 5; to++) world_block(c.w, from, to, false);
    cluster_run(&c, 5000);
    assert_false(row_of(&c, 0, 2).merge_id || row_of(&c, 0, 5).merging);
    client_check(k, "INCR k0", ":3\r\n");
    cluster_deinit(&c);
}

/* The left group is held back. A new leader of group 5 could have an older map like this one. */
TEST(a_confirmed_seal_stays_although_the_leaders_map_lacks_it)
{
    struct cluster c;
    struct client *k = start_beside_group_2(&c);
    client_check(k, "SYNOD GROUP SPLIT 2", ":5\r\n");
    cluster_run(&c, 3000);
    struct group *left = group_find(c.member[cluster_leader(&c, 2)].node, 2);
    struct group *right = group_find(c.member[cluster_leader(&c, 5)].node, 5);
    client_check(k, "SYNOD GROUP MERGE 2", ":5\r\n");
    for (int i = 0; i < 5000; i++, cluster_run(&c, 1)) {
        left->reconcile.next_at = UINT64_MAX / 2;
        if (i < 1000) continue;
        right->row.sealed = 0;
        assert_true(right->shard->sealed);
    }
    group_reconcile_soon(left);
    client_check(k, "INCR k0", ":2\r\n");
    cluster_deinit(&c);
}

/* The leader's report arrives before the map, and an idle group repeats it only every 4 s. */
TEST(a_restarted_node_finds_the_leader_of_a_new_idle_group_at_once, CI)
{
    for (uint64_t down_ms = 8000; down_ms < 12000; down_ms += 1500) {
        struct cluster c;
        (void)start_beside_group_2(&c);
        cluster_kill(&c, 0);
        cluster_run(&c, 2000);
        client_check(client_open(&c, 3), "SYNOD GROUP SPLIT 2", ":5\r\n");
        cluster_run(&c, down_ms);
        uint32_t leader = cluster_leader(&c, 5);
        cluster_isolate(&c, 0, true); /* no other node may send the map first */
        world_link(c.w, 0, leader)->blocked = world_link(c.w, leader, 0)->blocked = false;
        cluster_start(&c, 0);
        struct ring_row row;
        const struct peer *p = node_peer(c.member[0].node, (uint16_t)(leader + 1));
        world_link(c.w, 0, leader)->drop_ppm = 1000000; /* loses the first request for the map */
        for (int i = 0; i < 300 && !p->report_at; i++) cluster_run(&c, 10);
        world_link(c.w, 0, leader)->drop_ppm = 0;
        assert_non_null(map_get(&p->watch.leads, 5));
        assert_false(node_ring_row(c.member[0].node, RING_ROW_GROUP, 5, &row));
        for (int i = 0; i < 300 && !node_ring_row(c.member[0].node, RING_ROW_GROUP, 5, &row); i++)
            cluster_run(&c, 10);
        cluster_run(&c, 100);
        assert_int_equal(group_leader_node(group_find(c.member[0].node, 5)), leader + 1);
        client_check(client_open(&c, 0), "GET k0", "$1\r\n1\r\n");
        cluster_deinit(&c);
    }
}

/* ---- merges ---- */

static void merge(struct client *k)
{
    client_sendf(k, "SYNOD SET moves-max 0");
    client_expect(k, "+OK\r\n");
    client_sendf(k, "SYNOD GROUP MERGE 1");
    client_expect(k, ":2\r\n");
}

static void await_merged(struct cluster *c)
{
    for (int i = 0; i < 200; i++) {
        uint32_t all = 0;
        for (uint32_t n = 0; n < c->nodes; n++)
            all += c->member[n].node && row_of(c, n, 1).slot_hi == SLOT_COUNT &&
                   !row_of(c, n, 1).merge_id;
        if (all == c->nodes) return;
        cluster_run(c, 50);
    }
    fail_msg("the merge never finished");
}

static void expect_all(struct client *k, int keys)
{
    struct buf reply = {0};
    for (int i = 0; i < keys; i++) {
        client_sendf(k, "STRLEN key%d", i);
        client_expect(k, ":400\r\n");
    }
    client_sendf(k, "DBSIZE");
    assert_int_equal(atoi((const char *)client_reply(k, &reply).data + 1), keys);
    buf_deinit(&reply);
}

/* Clients of all nodes notice only a short delay. After a restart of all nodes, the groups are
 * still merged. */
TEST(two_groups_merge_without_losing_keys)
{
    struct cluster c;
    cluster_init(&c, 3, 3, 3);
    await_booted(&c);
    struct client *k = client_open(&c, 0), *other = client_open(&c, 1);
    fill(k, 0, 100);
    merge(k);
    for (int i = 0; i < 50; i++) {
        fill(other, i, 1);
        cluster_run(&c, 20);
    }
    await_merged(&c);
    for (uint32_t n = 0; n < 3; n++) await_replica(&c, n, 2, false);
    expect_all(other, 100);
    for (uint32_t n = 0; n < 3; n++) assert_int_equal(c.member[n].installs, 0);

    for (uint32_t n = 0; n < 3; n++) cluster_kill(&c, n);
    for (uint32_t n = 0; n < 3; n++) cluster_start(&c, n);
    cluster_settle(&c);
    k = client_open(&c, 2);
    expect_all(k, 100);
    client_sendf(k, "SYNOD GROUP SPLIT 1");
    client_expect(k, ":16386\r\n");
    for (uint32_t n = 0; n < 3; n++) await_replica(&c, n, 16386, true);
    expect_all(k, 100);
    cluster_deinit(&c);
}

/* Until the merge is flushed, a restart needs the absorbed replica and its log. */
TEST(an_absorbed_replica_is_kept_until_the_merge_is_flushed)
{
    struct cluster c;
    cluster_init(&c, 3, 3, 3);
    await_booted(&c);
    struct client *k = client_open(&c, 0);
    fill(k, 0, 100);
    merge(k);
    struct node_group_view v;
    for (int i = 0; i < 100000 && node_group(c.member[0].node, 2, &v); i++)
        world_run(c.w, world_now(c.w) + 50000, NULL);
    engine_mem_set_full(c.member[0].disk, true);
    cluster_run(&c, 3000);
    assert_true(internal_has_replica(c.member[0].node, 2));

    engine_mem_set_full(c.member[0].disk, false);
    cluster_run(&c, 5000);
    assert_false(internal_has_replica(c.member[0].node, 2));
    expect_all(k, 100);
    cluster_deinit(&c);
}

/* Merges group 2 into group 1, and delays the removal of its replica on node 1 by a minute, as
 * slow flushes would. */
static struct client *merge_with_late_removal(struct cluster *c)
{
    struct node_group_view v;
    cluster_init(c, 3, 3, 3);
    await_booted(c);
    struct client *k = client_open(c, 0);
    struct node *n = c->member[0].node;
    fill(k, 0, 100);
    merge(k);
    for (int i = 0; i < 100000 && node_group(n, 2, &v); i++)
        world_run(c->w, world_now(c->w) + 50000, NULL);
    group_of(n, 2)->retention.flush_retry_at = n->now + 60000 * MS;
    await_merged(c);
    return k;
}

static void expect_removal_to_spare(struct cluster *c, uint32_t group)
{
    char why[160];
    struct node *n = c->member[0].node;
    await_replica(c, 0, 1, false);
    assert_true(internal_has_replica(n, 2));
    cluster_run(c, 60000);
    assert_false(internal_has_replica(n, 1));
    assert_true(internal_has_replica(n, group));
    world_enter(c->w, 0);
    if (!node_counts_match_data(n, group, why, sizeof why)) fail_msg("%s", why);
    world_leave(c->w, 0);
    expect_all(client_open(c, 0), 100);
}

TEST(the_late_removal_of_an_absorbed_replica_keeps_the_keys_after_a_second_merge)
{
    struct cluster c;
    struct client *k = merge_with_late_removal(&c);
    client_check(k, "SYNOD GROUP SPLIT 0", ":16386\r\n"); /* group 0 absorbs no group */
    cluster_run(&c, 3000);
    client_check(k, "SYNOD GROUP MERGE 16386", ":1\r\n");
    expect_removal_to_spare(&c, 16386);
    cluster_deinit(&c);
}

TEST(the_late_removal_of_an_absorbed_replica_keeps_the_keys_after_a_split_and_a_move, CI)
{
    struct cluster c;
    struct client *k = merge_with_late_removal(&c);
    client_check(k, "SYNOD SET moves-max 0", "+OK\r\n");
    client_check(k, "SYNOD GROUP SPLIT 1", ":16386\r\n");
    await_replica(&c, 0, 16386, true);
    join(&c, 3);
    client_check(k, "SYNOD GROUP MOVE 1 1 4", "+OK\r\n");
    expect_removal_to_spare(&c, 16386);
    cluster_deinit(&c);
}

/* A lagging peer or replica can deliver a row after its successor. */
TEST(an_older_row_of_the_cluster_map_is_ignored)
{
    struct cluster c;
    cluster_init(&c, 3, 3, 3);
    await_booted(&c);
    struct ring_row old = {RING_ROW_GROUP, .group = row_of(&c, 0, 1)};
    merge(client_open(&c, 0));
    await_merged(&c);
    internal_apply_row(c.member[0].node, &old);
    assert_int_equal(row_of(&c, 0, 1).slot_hi, SLOT_COUNT);
    cluster_deinit(&c);
}

/* Both groups continue unchanged. */
TEST(a_merge_is_cancelled_while_a_member_is_down)
{
    struct cluster c;
    cluster_init(&c, 3, 3, 3);
    await_booted(&c);
    struct client *k = client_open(&c, 0);
    fill(k, 0, 20);
    cluster_kill(&c, 2);
    cluster_settle(&c);
    merge(k);
    cluster_run(&c, 3000);
    assert_int_equal(row_of(&c, 0, 1).merge_id, 0);
    assert_false(row_of(&c, 0, 2).merging);
    fill(k, 20, 20);
    expect_all(k, 40);
    cluster_deinit(&c);
}

/* The slow disks lengthen the time without a leader. The leader of group 2 begins its part of the
 * merge before, during or after that time. */
TEST(a_merge_outlasts_a_handover_in_any_group, CI)
{
    for (uint32_t group = 0; group < 3; group++) {
        for (uint64_t after_ms = 0; after_ms < 200; after_ms += 20) {
            struct cluster c;
            cluster_init(&c, 3, 3, 3);
            await_booted(&c);
            cluster_run(&c, 2000);
            for (uint32_t i = 0; i < 3; i++) world_disk(c.w, i)->write_ns = 30 * MILLISECOND;
            struct group *right = group_of(c.member[cluster_leader(&c, 2)].node, 2);
            right->reconcile.next_at = right->node->now + (100 + after_ms) * MILLISECOND;
            client_check(client_open(&c, 0), "SYNOD GROUP MERGE 1", ":2\r\n");
            group_hand_over_to_best(group_of(c.member[cluster_leader(&c, group)].node, group));
            cluster_run(&c, 5000);
            assert_int_equal(row_of(&c, 0, 1).slot_hi, SLOT_COUNT);
            cluster_deinit(&c);
        }
    }
}

/* Returns a bit set of the groups that are to be absorbed. */
static unsigned merging_groups(struct cluster *c)
{
    unsigned groups = 0;
    struct ring_row row;
    for (uint32_t id = 0; id < 5; id++)
        if (node_ring_row(c->member[0].node, RING_ROW_GROUP, id, &row) && row.group.merging)
            groups |= 1u << id;
    return groups;
}

static int merges_started_in(struct cluster *c, uint64_t ms)
{
    int started = 0;
    for (; ms; ms--) {
        unsigned before = merging_groups(c);
        cluster_run(c, 1);
        started += __builtin_popcount(merging_groups(c) & ~before);
    }
    return started;
}

static void request_two_groups(struct client *k)
{
    client_check(k, "SYNOD SET layout-period-ms 10000", "+OK\r\n");
    client_check(k, "SYNOD SET groups 2", "+OK\r\n");
}

static void await_requested_groups(struct cluster *c)
{
    assert_true(c->member[0].node->ring.layout.goal);
    for (int i = 0; i < 600 && c->member[0].node->ring.layout.goal; i++) cluster_run(c, 100);
    assert_false(c->member[0].node->ring.layout.goal);
}

TEST(an_automatic_merge_does_not_start_while_a_member_is_down)
{
    struct cluster c;
    cluster_init(&c, 3, 3, 3);
    await_booted(&c);
    cluster_kill(&c, 2);
    cluster_run(&c, 10000);
    request_two_groups(client_open(&c, 0));
    assert_int_equal(merges_started_in(&c, 15000), 0);
    cluster_start(&c, 2);
    await_requested_groups(&c);
    cluster_deinit(&c);
}

/* That member could not store the seal, so group 2 would be stopped in vain. */
TEST(no_merge_stops_a_group_while_the_disk_of_a_member_is_full)
{
    struct cluster c;
    cluster_init(&c, 3, 3, 3);
    await_booted(&c);
    struct client *k = client_open(&c, 0);
    world_disk(c.w, 2)->taken = (uint64_t)io_disk_free_bytes(world_io(c.w, 2));
    cluster_run(&c, 10000);
    request_two_groups(k);
    assert_int_equal(merges_started_in(&c, 5000), 0);
    client_check(k, "SYNOD GROUP MERGE 1", ":2\r\n");
    for (int i = 0; i < 30; i++, cluster_run(&c, 100)) {
        uint64_t began = world_now(c.w);
        client_check(k, "GET a", "$-1\r\n"); /* slot 15495 */
        assert_true(world_now(c.w) - began < 100 * MILLISECOND);
    }
    world_disk(c.w, 2)->taken = 0;
    await_requested_groups(&c);
    cluster_deinit(&c);
}

/* The left group's leader loses its replica of group 2 once that group cannot reopen any more. No
 * snapshot arrives, as if it were large. */
TEST(a_merge_does_not_wait_for_its_leader_to_rebuild_the_sealed_group)
{
    struct cluster c;
    cluster_init(&c, 3, 3, 3);
    await_booted(&c);
    cluster_run(&c, 2000);
    uint32_t leader = cluster_leader(&c, 1);
    struct client *k = client_open(&c, (leader + 1) % 3);
    struct group *right = group_of(c.member[leader].node, 2);
    client_check(k, "SYNOD GROUP MERGE 1", ":2\r\n");
    for (int i = 0; i < 50000 && !right->row.sealed; i++)
        world_run(c.w, world_now(c.w) + MILLISECOND / 10, NULL);
    assert_true(right->row.sealed);
    group_rebuild(right, "a test");
    for (uint32_t i = 1; i < 3; i++)
        group_peer(group_of(c.member[(leader + i) % 3].node, 2), (uint16_t)(leader + 1))
            ->snapshot_retry_at = UINT64_MAX;
    uint64_t began = world_now(c.w);
    client_check(k, "SET a 1", "+OK\r\n"); /* slot 15495 */
    assert_true(world_now(c.w) - began < 1000 * MILLISECOND);
    cluster_deinit(&c);
}

/* The slow member stays reachable, but cannot store the seal in time. */
TEST(a_cancelled_automatic_merge_is_not_repeated_at_once, CI)
{
    struct cluster c;
    cluster_init(&c, 3, 5, 3);
    await_booted(&c);
    struct client *k = client_open(&c, 0);
    fill(k, 0, 20);
    world_disk(c.w, 2)->write_ns = 1500 * MILLISECOND;
    cluster_run(&c, 10000);
    request_two_groups(k);
    assert_in_range(merges_started_in(&c, 20000), 1, 2);
    cluster_deinit(&c);
}

/* Group i is on the nodes i, i + 1 and i + 2, so a merge of group 1 first moves group 2 to node 1.
 * Kills that node during the move. Returns true if the merge then waited for it. */
static bool merge_until_destination_is_dead(uint64_t kill_after_ms)
{
    struct cluster c;
    cluster_init(&c, 5, 5, 3);
    await_booted(&c);
    struct client *k = client_open(&c, 2);
    fill(k, 0, 20);
    client_check(k, "SYNOD SET dead-node-timeout-ms 10000", "+OK\r\n");
    client_check(k, "SYNOD GROUP MERGE 1", ":2\r\n");
    cluster_run(&c, kill_after_ms);
    cluster_kill(&c, 1);
    cluster_run(&c, 8000);
    bool waited = row_of(&c, 2, 1).merge_id;
    expect_all(k, 20);
    cluster_run(&c, 10000);
    for (uint32_t group = 1; group <= 2; group++) {
        struct ring_group row = row_of(&c, 2, group);
        if (row.state != RING_GROUP_SERVING) continue;
        assert_false(ring_group_is_changing(&row));
        assert_true(row.config.count == 3 && paxos_config_member(&row.config, 2) < 0);
    }
    expect_all(k, 20);
    cluster_deinit(&c);
    return waited;
}

TEST(a_merge_that_waits_for_a_down_node_ends_when_the_node_is_dead, CI)
{
    bool waited = false;
    for (uint64_t ms = 0; ms < 240; ms += 30) waited |= merge_until_destination_is_dead(ms);
    assert_true(waited);
}

/* A member that is down from the seal onwards misses the merge, and the log may no longer have
 * those entries. It drops its replica of the absorbed group and catches up by snapshot. */
/* Node 3's replica of group 1 has the same slots before and after its snapshot. */
TEST(a_replica_that_misses_a_merge_and_a_split_at_the_same_slot_is_replaced, CI)
{
    struct cluster c;
    cluster_init_small(&c, 3, 3, 3);
    await_booted(&c);
    struct client *k = client_open(&c, 0);
    uint16_t slot = row_of(&c, 0, 2).slot_lo;
    fill(k, 0, 20);
    merge(k);
    for (int i = 0; i < 200 && !row_of(&c, 0, 2).sealed; i++) cluster_run(&c, 5);
    cluster_kill(&c, 2);
    for (int i = 0; i < 200 && row_of(&c, 0, 1).slot_hi != SLOT_COUNT; i++) cluster_run(&c, 50);
    cluster_run(&c, 2000);
    client_sendf(k, "SYNOD GROUP SPLIT 1 %u", slot);
    client_expect(k, ":16386\r\n"); /* the next id at the position of group 2 */
    for (int i = 0; i < 2000; i += 100) {
        fill(k, i, 100);
        cluster_run(&c, 200);
    }

    cluster_start(&c, 2);

    await_replica(&c, 2, 16386, true);
    expect_all(k, 2000);
    cluster_deinit(&c);
}

TEST(a_replica_that_misses_a_merge_catches_up_by_snapshot, CI)
{
    struct cluster c;
    cluster_init_small(&c, 3, 3, 3);
    await_booted(&c);
    struct client *k = client_open(&c, 0);
    fill(k, 0, 20);
    merge(k);
    for (int i = 0; i < 200 && !row_of(&c, 0, 2).sealed; i++) cluster_run(&c, 5);
    assert_true(row_of(&c, 0, 2).sealed > 0);
    cluster_kill(&c, 2);
    for (int i = 0; i < 200 && row_of(&c, 0, 1).slot_hi != SLOT_COUNT; i++) cluster_run(&c, 50);
    assert_int_equal(row_of(&c, 0, 1).slot_hi, SLOT_COUNT);
    for (int i = 0; i < 2000; i += 100) {
        fill(k, i, 100);
        cluster_run(&c, 200);
    }
    cluster_start(&c, 2);
    await_replica(&c, 2, 2, false);
    await_merged(&c);
    cluster_run(&c, 5000);
    await_replica(&c, 2, 1, true);
    struct node_group_view v;
    assert_true(node_group(c.member[2].node, 1, &v));
    assert_int_equal(v.slot_hi, SLOT_COUNT);
    assert_true(c.member[2].installs > 0);
    expect_all(k, 2000);
    cluster_deinit(&c);
}

/* A flush hides all keys of its group's range in the engine until the memtable is flushed. */
TEST(an_unflushed_flushall_does_not_hide_the_keys_that_a_merge_adds)
{
    struct cluster c;
    cluster_init(&c, 3, 3, 3);
    await_booted(&c);
    struct client *k = client_open(&c, 0);
    fill(k, 0, 40);
    client_check(k, "FLUSHALL", "+OK\r\n");
    fill(k, 0, 20);
    merge(k);
    await_merged(&c);
    cluster_run(&c, 1000);
    for (uint32_t node = 0; node < 3; node++) {
        struct client *there = client_open(&c, node);
        client_check(there, "READONLY", "+OK\r\n");
        expect_all(there, 20);
        assert_int_equal(c.member[node].installs, 0);
    }
    cluster_deinit(&c);
}

/* A command for all keys covers every slot, even if slots change groups while it is in flight. It
 * is sent through a node that learns of the split late. */
TEST(flushall_covers_the_slots_that_a_concurrent_split_moves, CI)
{
    struct cluster c;
    cluster_init(&c, 3, 2, 3);
    await_booted(&c);
    struct client *k = client_open(&c, 0), *other = client_open(&c, cluster_other(&c, 1));
    for (uint32_t i = 0; i < 30; i++) {
        fill(k, 0, 30);
        client_sendf(k, "SYNOD GROUP SPLIT 1");
        cluster_run(&c, 2 * i);
        client_sendf(other, "FLUSHALL");
        client_expect(other, "+OK\r\n");
        client_sendf(other, "DBSIZE");
        client_expect(other, ":0\r\n");
        char child_reply[16];
        uint32_t child = 2 + i * RING_GROUPS_MAX;
        snprintf(child_reply, sizeof child_reply, ":%u\r\n", child);
        client_expect(k, child_reply);
        for (uint32_t n = 0; n < 3; n++) await_replica(&c, n, child, true);
        for (int w = 0; w < 100 && row_of(&c, 0, 1).split_id; w++) cluster_run(&c, 20);
        client_sendf(k, "SYNOD GROUP MERGE 1");
        client_expect(k, child_reply);
        await_merged(&c);
    }
    cluster_deinit(&c);
}

/* ---- witnesses ---- */

static bool votes_as_witness(struct cluster *c, uint16_t id)
{
    struct paxos_config config = row_of(c, 0, 0).config;
    int at = paxos_config_member(&config, id);
    return at >= 0 && config.member[at].role == PAXOS_WITNESS;
}

/* Starts two nodes with data and a third that joins as a witness. All three are members of the
 * group. */
static void two_and_a_witness(struct cluster *c, bool small)
{
    (small ? cluster_init_small : cluster_init)(c, 2, 1, 0);
    await_booted(c);
    cluster_join_witness(c, 2, 0);
    for (int i = 0; i < 100 && !votes_as_witness(c, 3); i++) cluster_run(c, 100);
    assert_true(votes_as_witness(c, 3));
}

static void check(struct client *k, int from, int keys)
{
    char text[500];
    for (int i = from; i < from + keys; i++) {
        client_sendf(k, "GET key%d", i);
        snprintf(text, sizeof text, "$400\r\n%0400d\r\n", i);
        client_expect(k, text);
    }
}

static uint64_t digest_of(struct cluster *c, uint32_t node)
{
    uint64_t position, digest, keys;
    assert_true(node_digest(c->member[node].node, 0, &position, &digest, &keys));
    return digest;
}

TEST(with_a_witness_either_of_two_data_nodes_may_crash)
{
    struct cluster c;
    struct node_group_view v;
    uint64_t position, digest, keys;
    two_and_a_witness(&c, false);
    for (uint32_t victim = 0; victim < 2; victim++) {
        struct client *k = client_open(&c, 2); /* a witness forwards like any node */
        fill(k, (int)victim * 100, 50);
        cluster_kill(&c, victim);
        cluster_settle(&c);
        assert_int_equal(cluster_leader(&c, 0), 1 - victim);
        fill(k, (int)victim * 100 + 50, 50);
        cluster_start(&c, victim);
        cluster_run(&c, 3000);
        check(k, 0, (int)victim * 100 + 100);
        assert_int_equal(digest_of(&c, 0), digest_of(&c, 1));
    }
    assert_true(node_group(c.member[2].node, 0, &v) && v.applied == v.chosen && !v.is_leader);
    assert_false(node_digest(c.member[2].node, 0, &position, &digest, &keys));
    cluster_deinit(&c);
}

/* Writes that are acknowledged while the second node is down exist only in the first node's store
 * and in the witness's WAL, which grows far beyond its quota. After the first node is lost, the
 * second still gets all of them. */
TEST(the_surviving_data_node_learns_missed_entries_from_the_witness, CI)
{
    struct cluster c;
    two_and_a_witness(&c, true);
    struct client *k = client_open(&c, 0);
    fill(k, 0, 100);
    cluster_run(&c, 1000);
    cluster_kill(&c, 1);
    cluster_settle(&c);
    for (int i = 100; i < 3000; i += 100) {
        fill(k, i, 100);
        cluster_run(&c, 100);
    }
    cluster_kill(&c, 0);
    cluster_start(&c, 1);
    cluster_settle(&c);
    assert_int_equal(c.member[1].installs, 0);
    check(client_open(&c, 1), 0, 3000);
    cluster_deinit(&c);
}

/* A witness that was down for so long that it was declared dead restarts at the leader's
 * position. */
TEST(a_witness_behind_all_logs_restarts_at_the_leaders_position, CI)
{
    struct cluster c;
    two_and_a_witness(&c, true);
    assert_int_equal(c.member[2].installs, 1);
    struct client *k = client_open(&c, 0);
    client_sendf(k, "SYNOD SET dead-node-timeout-ms 1000");
    client_expect(k, "+OK\r\n");
    cluster_kill(&c, 2);
    for (int i = 0; i < 3000; i += 100) {
        fill(k, i, 100);
        cluster_run(&c, 300);
    }
    assert_int_equal(state_of(&c, 0, 3), RING_NODE_DEAD);
    cluster_start(&c, 2);
    cluster_run(&c, 5000);
    assert_int_equal(c.member[2].installs, 2);
    uint32_t victim = cluster_leader(&c, 0);
    cluster_kill(&c, victim);
    cluster_settle(&c);
    k = client_open(&c, 1 - victim);
    check(k, 0, 3000);
    fill(k, 3000, 10);
    cluster_deinit(&c);
}

/* Lets the witness be declared dead, and then kills the data node that does not lead. The last
 * flush of the leader, which is returned, is beyond what that node has reported. */
static uint32_t lose_witness_and_follower(struct cluster *c)
{
    two_and_a_witness(c, true);
    struct client *k = client_open(c, 0);
    client_check(k, "SYNOD SET dead-node-timeout-ms 1000", "+OK\r\n");
    cluster_kill(c, 2);
    for (int i = 0; i < 3000; i += 100) {
        fill(k, i, 100);
        cluster_run(c, 300);
    }
    assert_int_equal(state_of(c, 0, 3), RING_NODE_DEAD);
    client_check(k, "SYNOD SET dead-node-timeout-ms 600000", "+OK\r\n");
    uint32_t leader = cluster_leader(c, 0);
    struct group *g = c->member[leader].node->group[0];
    fill(client_open(c, leader), 3000, 1);
    cluster_kill(c, 1 - leader);
    cluster_run(c, 100);
    world_enter(c->w, leader);
    (void)group_flush(g);
    world_leave(c->w, leader);
    cluster_run(c, 100);
    assert_true(g->shard->flushed > group_all_durable(g, false));
    return leader;
}

/* The witness starts at an earlier flush, so its log still suffices for the other data node. */
TEST(a_witness_behind_all_logs_gives_one_data_node_a_majority, CI)
{
    struct cluster c;
    uint32_t leader = lose_witness_and_follower(&c);
    cluster_start(&c, 2);
    cluster_run(&c, 3000);
    assert_int_equal(c.member[2].installs, 2);
    fill(client_open(&c, leader), 3001, 1);
    cluster_kill(&c, leader);
    cluster_start(&c, 1 - leader);
    cluster_settle(&c);
    check(client_open(&c, 1 - leader), 0, 3002);
    cluster_deinit(&c);
}

/* After a restart, the data node knows no flush that the other one has reached. */
TEST(a_restarted_data_node_reseeds_a_witness_that_it_needs, CI)
{
    struct cluster c;
    uint32_t leader = lose_witness_and_follower(&c);
    cluster_kill(&c, leader);
    cluster_start(&c, leader);
    cluster_start(&c, 2);
    cluster_run(&c, 3000);
    assert_int_equal(cluster_leader(&c, 0), leader);
    fill(client_open(&c, leader), 3001, 1);

    cluster_start(&c, 1 - leader);
    cluster_run(&c, 3000);
    cluster_kill(&c, leader);
    cluster_settle(&c);
    check(client_open(&c, 1 - leader), 0, 3002);
    cluster_deinit(&c);
}

/* A witness is to replace a draining node while another member is down and far behind. The witness
 * waits for that member, because it will not have the older entries, and the member may need them
 * from the draining node. */
TEST(a_new_witness_does_not_start_above_entries_that_a_member_lacks)
{
    struct cluster c;
    struct node_group_view v;
    cluster_init_small(&c, 3, 1, 3);
    await_booted(&c);
    cluster_join_witness(&c, 3, 0);
    for (int i = 0; i < 100 && state_of(&c, 0, 4) != RING_NODE_SERVING; i++) cluster_run(&c, 100);
    struct client *k = client_open(&c, 0);
    client_sendf(k, "SYNOD SET moves-max 0");
    client_expect(k, "+OK\r\n");
    client_sendf(k, "SYNOD NODE DRAIN 3");
    client_expect(k, "+OK\r\n");
    cluster_kill(&c, 1);
    cluster_settle(&c);
    fill(k, 0, 1000);
    client_sendf(k, "SYNOD SET moves-max 4");
    client_expect(k, "+OK\r\n");
    cluster_run(&c, 3000);
    assert_true(node_group(c.member[3].node, 0, &v) && v.installing);

    cluster_start(&c, 1);
    for (int i = 0; i < 100 && !votes_as_witness(&c, 4); i++) cluster_run(&c, 100);
    assert_true(votes_as_witness(&c, 4));
    await_replica(&c, 2, 0, false);
    cluster_kill(&c, 2);
    cluster_kill(&c, 0);
    cluster_settle(&c);
    check(client_open(&c, 1), 0, 1000);
    cluster_deinit(&c);
}

TEST(the_halves_of_a_split_have_a_witness_each)
{
    struct cluster c;
    two_and_a_witness(&c, false);
    struct client *k = client_open(&c, 0);
    fill(k, 0, 50);
    client_sendf(k, "SYNOD GROUP SPLIT 0");
    client_expect(k, ":1\r\n");
    for (uint32_t i = 0; i < 3; i++) await_replica(&c, i, 1, true);
    cluster_kill(&c, 0);
    cluster_settle(&c);
    k = client_open(&c, 1);
    check(k, 0, 50);
    fill(k, 50, 50);
    cluster_deinit(&c);
}

/* A third data node replaces the witness. The witness returns when that node is declared dead. */
TEST(a_third_node_with_data_takes_the_place_of_the_witness)
{
    struct cluster c;
    two_and_a_witness(&c, false);
    struct client *k = client_open(&c, 0);
    fill(k, 0, 50);
    client_sendf(k, "SYNOD SET dead-node-timeout-ms 1000");
    client_expect(k, "+OK\r\n");
    join(&c, 3);
    await_replica(&c, 3, 0, true);
    await_replica(&c, 2, 0, false);
    cluster_run(&c, 2000);
    assert_int_equal(digest_of(&c, 0), digest_of(&c, 3));
    cluster_kill(&c, 3);
    await_replica(&c, 2, 0, true);
    cluster_run(&c, 2000);
    struct paxos_config config = row_of(&c, 0, 0).config;
    assert_true(paxos_config_member(&config, 4) < 0);
    assert_true(votes_as_witness(&c, 3));
    check(k, 0, 50);
    cluster_deinit(&c);
}

/* The data directory records that the node is a witness, so it stays one even without a cluster
 * map. */
TEST(a_witness_that_lost_its_cluster_map_remains_a_witness)
{
    struct cluster c;
    two_and_a_witness(&c, false);
    cluster_kill(&c, 2);
    world_boot(c.w, 2);
    assert_int_equal(io_file_remove(world_io(c.w, 2), "ring"), 0);
    world_die(c.w, 2);
    world_reap(c.w, 2, WORLD_EXIT);
    c.member[2].config.witness = false;
    cluster_start(&c, 2);
    cluster_run(&c, 3000);
    cluster_kill(&c, 1);
    cluster_settle(&c);
    fill(client_open(&c, 0), 0, 10);
    cluster_deinit(&c);
}

/* The log is retained for a member that is down, and that member could fetch entries from it. */
TEST(unchosen_entries_below_an_installed_snapshot_cannot_be_fetched)
{
    struct cluster c;
    struct node_group_view v;
    cluster_init_small(&c, 5, 1, 5);
    cluster_run(&c, 3000);
    uint32_t old = cluster_leader(&c, 0);
    struct client *lost = client_open(&c, old), *k = client_open(&c, (old + 1) % 5);
    cluster_kill(&c, (old + 2) % 5);
    client_check(lost, "SET a 1", "+OK\r\n");
    cluster_isolate(&c, old, true);
    client_sendf(lost, "SET never 1");
    cluster_run(&c, 2000);
    assert_true(node_group(c.member[old].node, 0, &v) && v.accepted > v.chosen);
    uint64_t never = v.accepted;
    for (int i = 0; i < 600; i++) {
        client_sendf(k, "SET %d %01500d", i, i);
        client_expect(k, "+OK\r\n");
    }
    cluster_isolate(&c, old, false);
    for (int i = 0; i < 20000 && !c.member[old].installs; i++) cluster_run(&c, 1);
    assert_int_equal(c.member[old].installs, 1);
    cluster_run(&c, 20);
    assert_true(node_group(c.member[old].node, 0, &v));
    assert_true(v.log_first == 0 || v.log_first > never);
    cluster_deinit(&c);
}

/* The leader rejects a command for the upper half and executes the next one, for the lower half. A
 * node without a replica learns of the split only later, but must still resend the first. */
TEST(pipelined_writes_meet_no_error_during_a_split)
{
    enum { NODES = 4, WRITES = 200 };
    struct cluster c;
    struct client *writer[NODES];
    cluster_init(&c, NODES, 1, 3);
    await_booted(&c);
    for (uint32_t i = 0; i < NODES; i++) writer[i] = client_open(&c, i);
    struct client *admin = client_open(&c, 0);

    client_sendf(admin, "SYNOD GROUP SPLIT 0");
    for (int ms = 0; ms < WRITES; ms++) {
        for (int i = 0; i < NODES; i++) client_sendf(writer[i], "SET key%d v", ms);
        cluster_run(&c, 1);
    }

    client_expect(admin, ":1\r\n");
    for (int i = 0; i < NODES * WRITES; i++) client_expect(writer[i % NODES], "+OK\r\n");
    cluster_deinit(&c);
}

/* The split separates the keys of the MSET, and the commands behind it use only the one that stays.
 * The first key of an MSET either stays or moves. */
TEST(pipelined_multi_key_commands_keep_their_order_and_meet_no_error_during_a_split, CI)
{
    enum { NODES = 4, CLIENTS = 2 * NODES, ROUNDS = 150 };
    struct cluster c;
    struct client *k[CLIENTS];
    char expected[40];
    cluster_init(&c, NODES, 1, 3);
    await_booted(&c);
    for (uint32_t i = 0; i < CLIENTS; i++) k[i] = client_open(&c, i % NODES);

    client_sendf(client_open(&c, 0), "SYNOD GROUP SPLIT 0"); /* {b} stays, and {a} moves */
    for (int ms = 100; ms < 100 + ROUNDS; ms++) {
        for (int i = 0; i < CLIENTS; i++) {
            client_sendf(k[i], i < NODES ? "MSET {a}%d %d {b}%d %d" : "MSET {b}%d %d {a}%d %d", i,
                         ms, i, ms);
            client_sendf(k[i], "INCRBY {b}%d 1000", i);
        }
        cluster_run(&c, 1);
    }

    for (int ms = 100; ms < 100 + ROUNDS; ms++) {
        snprintf(expected, sizeof expected, "+OK\r\n:%d\r\n", ms + 1000);
        for (int i = 0; i < CLIENTS; i++) client_expect(k[i], expected);
    }
    assert_int_not_equal(cluster_leader(&c, 1), UINT32_MAX);
    cluster_deinit(&c);
}

/* Splits group 1 through node 1, and waits until the map shows the new group, which must be `id`.
 */
static void split_off(struct client *k, uint32_t id)
{
    char expected[24];
    snprintf(expected, sizeof expected, ":%u\r\n", id);
    client_check(k, "SYNOD GROUP SPLIT 1", expected);
    await_replica(k->cluster, 0, id, true);
    for (int i = 0;
         i < 300 && ring_group_is_changing((struct ring_group[]){row_of(k->cluster, 0, id)}); i++)
        cluster_run(k->cluster, 100);
}

/* Merges group `id` into group 1. The merge is repeated if it is rejected or cancelled. */
static void merge_back(struct client *k, uint32_t id)
{
    struct buf reply = {0};
    for (int i = 0; i < 300 && row_of(k->cluster, 0, id).state != RING_GROUP_FREE; i++) {
        client_sendf(k, "SYNOD GROUP MERGE 1");
        (void)client_reply(k, &reply);
        cluster_run(k->cluster, 200);
    }
    assert_int_equal(row_of(k->cluster, 0, id).state, RING_GROUP_FREE);
    buf_deinit(&reply);
}

static uint32_t known_groups(struct cluster *c, uint32_t node)
{
    uint32_t count = 0;
    for (uint32_t i = 0; i < node_group_count(c->member[node].node); i++)
        count += node_group_id(c->member[node].node, i) != UINT32_MAX;
    return count;
}

TEST(groups_that_were_merged_away_leave_nothing_in_memory_or_on_disk)
{
    struct cluster c;
    cluster_init(&c, 3, 2, 3);
    await_booted(&c);
    struct client *k = client_open(&c, 0);
    fill(k, 0, 20);

    for (uint32_t id = 2; id < 8 * RING_GROUPS_MAX; id += RING_GROUPS_MAX)
        split_off(k, id), merge_back(k, id);
    cluster_run(&c, 25000);

    client_check(k, "DBSIZE", ":20\r\n");
    for (uint32_t i = 0; i < 3; i++) assert_int_equal(known_groups(&c, i), 3);
    cluster_kill(&c, 1);
    cluster_start(&c, 1);                       /* loads every tombstone */
    assert_in_range(known_groups(&c, 1), 3, 4); /* a position starts with its lowest id */
    cluster_deinit(&c);
}

TEST(a_node_that_missed_several_holders_of_a_position_drops_its_replica_of_the_first)
{
    struct cluster c;
    uint32_t last = 2 + 3 * RING_GROUPS_MAX;
    cluster_init(&c, 3, 2, 3);
    await_booted(&c);
    struct client *k = client_open(&c, 0);
    fill(k, 0, 20);
    split_off(k, 2);
    await_replica(&c, 2, 2, true);
    cluster_run(&c, 2000);
    cluster_kill(&c, 2);
    cluster_run(&c, 3000);
    client_check(k, "SYNOD SET dead-node-timeout-ms 1000", "+OK\r\n");
    join(&c, 3);
    for (uint32_t g = 0; g < 3; g++) await_replica(&c, 3, g, true);
    cluster_run(&c, 3000);
    for (uint32_t id = 2; id < last; id += RING_GROUPS_MAX)
        merge_back(k, id), split_off(k, id + RING_GROUPS_MAX);
    fill(k, 20, 20);

    cluster_start(&c, 2);

    await_replica(&c, 2, 2, false);
    assert_true(ring_is_merged_away((struct ring_group[]){row_of(&c, 2, 2)}));
    assert_int_equal(row_of(&c, 2, last).state, RING_GROUP_SERVING);
    client_check(client_open(&c, 2), "DBSIZE", ":40\r\n");
    client_check(k, "SYNOD GROUP SPLIT 2",
                 "-ERR there is no group 2; run `synod group list` to see the group ids\r\n");
    cluster_deinit(&c);
}

/* ---- transactions that name a group whose position was reused ---- */

struct txn_reply {
    bool arrived;
    int64_t number; /* an integer reply, or the token in the reply to LOCK */
};

static void on_txn_reply(void *ctx, struct parsed_reply got)
{
    struct reader r = reader_of(got.bytes);
    assert_int_not_equal(got.type, REPLY_TYPE_ERROR);
    *(struct txn_reply *)ctx = (struct txn_reply){
        true, got.type == REPLY_TYPE_INTEGER ? got.number : (int64_t)reader_u64(&r)};
}

/* Sends a step of two-phase commit from node 1 to group 0, and waits for the reply. */
static int64_t txn_step(struct cluster *c, const char *name, struct bytes *args, uint32_t count)
{
    struct txn_reply reply = {0};
    world_enter(c->w, 0);
    internal_send(c->member[0].node, name, &(struct cmd_args){args, count}, on_txn_reply, &reply);
    world_leave(c->w, 0);
    for (int i = 0; i < 1000 && !reply.arrived; i++) cluster_run(c, 1);
    assert_true(reply.arrived);
    return reply.number;
}

/* Acts as the coordinator of a transaction in the groups 0 and `other`. Locks the key "b" and
 * prepares in group 0, where it also commits if `decides` is true, and then does nothing more. */
static void abandon_transaction(struct cluster *c, uint32_t other, uint32_t primary, bool decides)
{
    struct buf id = {0}, items = {0}, groups = {0}, token = {0}, record = {0};
    struct bytes zero = bytes_of((uint8_t[8]){0}, 8), none = bytes_str("");
    txn_put_id(&id, internal_txn_id(c->member[0].node, world_now(c->w)));
    locks_put_item(&items, LOCK_EXCLUSIVE, 0, bytes_str("b"));
    buf_u32(&groups, 0), buf_u32(&groups, other);
    txn_record_put(&record, &(struct txn_record){TXN_PREPARED, 0, primary, 2, buf_bytes(&groups),
                                                 buf_bytes(&items), none});
    struct bytes txn = buf_bytes(&id);
    struct bytes lock[] = {txn, zero, zero, none, none, zero, none, buf_bytes(&items)};
    buf_u64(&token, (uint64_t)txn_step(c, "synod|lock", lock, 8));
    (void)txn_step(c, "synod|prepare", (struct bytes[]){txn, buf_bytes(&token), buf_bytes(&record)},
                   3);
    if (decides) assert_int_equal(txn_step(c, "synod|decide", &txn, 1), 1);
    buf_deinit(&id), buf_deinit(&items), buf_deinit(&groups);
    buf_deinit(&token), buf_deinit(&record);
}

static uint32_t transactions_in_group_0(struct cluster *c)
{
    return internal_txn_count(c->member[cluster_leader(c, 0)].node, 0);
}

TEST(recovery_ends_a_transaction_whose_participant_was_merged_away_and_its_position_reused)
{
    struct cluster c;
    uint32_t gone = 2 + RING_GROUPS_MAX;
    const struct {
        uint32_t primary;
        bool decides;
    } cases[] = {{0, false}, {gone, false}, {0, true}};
    cluster_init(&c, 3, 2, 3);
    await_booted(&c);
    struct client *k = client_open(&c, 0);
    split_off(k, 2), merge_back(k, 2);
    split_off(k, gone), merge_back(k, gone);
    split_off(k, gone + RING_GROUPS_MAX);
    cluster_run(&c, 25000);
    for (uint32_t n = 0; n < 3; n++) assert_int_equal(known_groups(&c, n), 3);

    for (size_t i = 0; i < sizeof cases / sizeof *cases; i++) {
        abandon_transaction(&c, gone, cases[i].primary, cases[i].decides);
        assert_int_equal(transactions_in_group_0(&c), 1);

        cluster_run(&c, 5000);

        assert_int_equal(transactions_in_group_0(&c), 0);
        client_check(k, "SET b 1", "+OK\r\n");
    }
    cluster_deinit(&c);
}
