/* Disks that are rolled back to an earlier state. The node's peers detect that it has lost data
 * (docs/internals/paxos.md, P20). */
#include "cluster.h"
#include "node/cluster/unsafe_recovery.h"

#include "base/mem.h"
#include "node/groups/groups.h"
#include "node/replica/fork.h"
#include "ring/ring.h"
#include "shard/key_layout.h"
#include "store/engine.h"

static void write_some(struct cluster *c, uint32_t through, const char *value)
{
    struct client *client = client_open(c, through);
    for (int i = 0; i < 20; i++) {
        client_sendf(client, "SET k%d %s", i, value);
        client_expect(client, "+OK\r\n");
    }
    client_close(client);
}

static void expect_all(struct cluster *c, uint32_t through, const char *value)
{
    char reply[64];
    struct client *client = client_open(c, through);
    snprintf(reply, sizeof reply, "$%zu\r\n%s\r\n", strlen(value), value);
    for (int i = 0; i < 20; i++) {
        client_sendf(client, "GET k%d", i);
        client_expect(client, reply);
    }
    client_close(client);
}

static void restart(struct cluster *c, uint32_t node)
{
    cluster_kill(c, node);
    cluster_start(c, node);
    cluster_settle(c);
}

/* Runs until the node exits by itself, and checks that its fatal message contains `text`. */
static void expect_exit(struct cluster *c, uint32_t node, const char *text)
{
    struct member *m = &c->member[node];
    for (int i = 0; i < 100 && m->node; i++) cluster_run(c, 100);
    if (m->node || !strstr(m->fatal_message, text))
        fail_msg("node %u: the fatal message is '%s', expected '%s'", node + 1, m->fatal_message,
                 text);
}

/* Restarts the node immediately, as the server does, and checks that it joins under the new id. */
static void expect_new_node(struct cluster *c, uint32_t node, uint16_t id)
{
    struct ring_row row;
    cluster_start(c, node);
    for (int i = 0; i < 300 && node_id(c->member[node].node) != id; i++) cluster_run(c, 100);
    assert_int_equal(node_id(c->member[node].node), id);
    cluster_settle(c);
    assert_true(node_ring_row(c->member[node].node, RING_ROW_NODE, node + 1, &row));
    assert_true(row.node.state == RING_NODE_DEAD || row.node.state == RING_NODE_REMOVED);
}

TEST(a_rolled_back_disk_is_rejected_and_the_node_rejoins_with_an_empty_one)
{
    struct cluster c;
    cluster_init_small(&c, 3, 4, 3);
    write_some(&c, 0, "old");
    cluster_copy_disk(&c, 1);
    restart(&c, 1);
    write_some(&c, 0, "new");
    cluster_kill(&c, 1);
    cluster_restore_disk(&c, 1);
    cluster_settle(&c);
    c.member[1].may_exit = true;
    cluster_start(&c, 1);
    expect_exit(&c, 1, "set aside");
    c.member[1].may_exit = false;
    expect_new_node(&c, 1, 4);
    expect_all(&c, 1, "new");
    restart(&c, 1); /* with unchanged options */
    expect_all(&c, 1, "new");
    cluster_deinit(&c);
}

/* No node has restarted since the copy, so only the WAL position reveals the rollback. */
TEST(a_disk_that_lost_the_last_writes_of_one_incarnation_is_rejected_too)
{
    struct cluster c;
    cluster_init_small(&c, 3, 4, 3);
    write_some(&c, 0, "old");
    cluster_copy_disk(&c, 1);
    write_some(&c, 0, "new");
    cluster_run(&c, 200);
    cluster_kill(&c, 1);
    cluster_restore_disk(&c, 1);
    cluster_settle(&c);
    c.member[1].may_exit = true;
    cluster_start(&c, 1);
    expect_exit(&c, 1, "set aside");
    cluster_deinit(&c);
}

/* The node that has all writes is down, and the other peer is behind. */
TEST(a_rolled_back_node_waits_without_voting_while_its_groups_lack_a_majority)
{
    struct cluster c;
    cluster_init_small(&c, 3, 4, 3);
    write_some(&c, 0, "old");
    cluster_copy_disk(&c, 1);
    restart(&c, 1);
    cluster_kill(&c, 2);
    cluster_settle(&c);
    write_some(&c, 0, "new");
    cluster_kill(&c, 0);
    cluster_kill(&c, 1);
    cluster_restore_disk(&c, 1);
    c.member[1].may_exit = true;
    cluster_start(&c, 1);
    cluster_start(&c, 2);
    expect_exit(&c, 1, "starts again, and waits");
    cluster_start(&c, 1);
    cluster_run(&c, 5000);
    assert_non_null(c.member[1].node); /* it waits */
    for (uint32_t g = 0; g < 4; g++) assert_int_equal(cluster_leader(&c, g), UINT32_MAX);
    cluster_start(&c, 0);
    expect_exit(&c, 1, "set aside");
    c.member[1].may_exit = false;
    expect_new_node(&c, 1, 4);
    expect_all(&c, 1, "new");
    cluster_deinit(&c);
}

/* Leaves node 2 with an old disk, node 3 without the newest writes, and all nodes down. If
 * `same_run` is set, only the end of node 2's WAL reveals the rollback, and node 3 stays up. */
static void lose_writes_of_node_2(struct cluster *c, bool same_run)
{
    cluster_init_small(c, 3, 4, 3);
    write_some(c, 0, "old");
    cluster_copy_disk(c, 1);
    if (!same_run) restart(c, 1);
    write_some(c, 0, "newer");
    cluster_run(c, 1000);
    if (same_run)
        cluster_isolate(c, 2, true);
    else
        cluster_kill(c, 2);
    cluster_settle(c);
    write_some(c, 0, "new");
    cluster_kill(c, 0);
    cluster_kill(c, 1);
    cluster_restore_disk(c, 1);
    c->member[1].may_exit = true;
}

static void expect_no_leader(struct cluster *c)
{
    cluster_run(c, 5000);
    for (uint32_t g = 0; g < 4; g++) assert_int_equal(cluster_leader(c, g), UINT32_MAX);
}

static void expect_recovery_from_node_1(struct cluster *c)
{
    cluster_start(c, 0);
    expect_exit(c, 1, "set aside");
    c->member[1].may_exit = false;
    expect_new_node(c, 1, 4);
    expect_all(c, 1, "new");
}

/* The option stays in the configuration, first of the rejected node and then of its peer too. */
TEST(the_restore_option_does_not_end_a_rejection)
{
    struct cluster c;
    lose_writes_of_node_2(&c, false);
    c.member[1].config.restored_from_backup = true;
    cluster_start(&c, 1);
    cluster_start(&c, 2);
    expect_exit(&c, 1, "starts again, and waits");
    cluster_kill(&c, 2);
    c.member[2].config.restored_from_backup = true;
    cluster_start(&c, 1);
    cluster_start(&c, 2);
    expect_no_leader(&c);
    assert_non_null(c.member[1].node);
    assert_false(node_is_active(c.member[1].node));
    expect_recovery_from_node_1(&c);
    cluster_deinit(&c);
}

/* The copy is restored a second time, so only the peer has a record of the rejection. */
TEST(a_peer_remembers_its_rejection_after_any_number_of_restarts)
{
    for (int same_run = 0; same_run < 2; same_run++) {
        struct cluster c;
        lose_writes_of_node_2(&c, same_run);
        if (same_run)
            cluster_isolate(&c, 2, false);
        else
            cluster_start(&c, 2);
        cluster_run(&c, 5000);
        cluster_start(&c, 1);
        expect_exit(&c, 1, "starts again, and waits");
        cluster_run(&c, 1000);
        cluster_kill(&c, 2);
        cluster_restore_disk(&c, 1);
        for (int i = 0; i < (same_run ? 0 : 40); i++) {
            cluster_start(&c, 1);
            cluster_kill(&c, 1);
        }
        c.member[2].config.restored_from_backup = true;
        cluster_start(&c, 2);
        cluster_start(&c, 1);
        expect_exit(&c, 1, "starts again, and waits");
        cluster_start(&c, 1);
        expect_no_leader(&c);
        expect_recovery_from_node_1(&c);
        cluster_deinit(&c);
    }
}

/* A restarted node does not wait for peers that are down. A handshake with one peer is enough. */
TEST(a_restarted_node_resumes_with_any_one_of_its_peers)
{
    struct cluster c;
    cluster_init_small(&c, 3, 4, 3);
    write_some(&c, 0, "a");
    for (uint32_t down = 0; down < 3; down++) {
        for (uint32_t i = 0; i < 3; i++) cluster_kill(&c, i);
        for (uint32_t i = 0; i < 3; i++)
            if (i != down) cluster_start(&c, i);
        cluster_settle(&c);
        expect_all(&c, (down + 1) % 3, "a");
        cluster_start(&c, down);
        cluster_settle(&c);
    }
    cluster_deinit(&c);
}

/* The copies are from different times, so some peer would detect each of the others as rolled
 * back. */
TEST(a_cluster_restarts_from_backups_of_all_disks_with_the_restore_option)
{
    struct cluster c;
    cluster_init_small(&c, 3, 4, 3);
    write_some(&c, 0, "old");
    for (uint32_t i = 0; i < 3; i++) {
        cluster_copy_disk(&c, i);
        for (uint32_t k = 0; k < 3; k++)
            if (k <= i) restart(&c, k);
    }
    write_some(&c, 0, "new");
    for (uint32_t i = 0; i < 3; i++) cluster_kill(&c, i);
    for (uint32_t i = 0; i < 3; i++) {
        cluster_restore_disk(&c, i);
        c.member[i].config.restored_from_backup = true;
        cluster_start(&c, i);
    }
    cluster_settle(&c);
    expect_all(&c, 0, "old");
    for (uint32_t i = 0; i < 3; i++) c.member[i].config.restored_from_backup = false;
    for (uint32_t i = 0; i < 3; i++) restart(&c, i);
    expect_all(&c, 2, "old");
    cluster_deinit(&c);
}

/* Recovers the groups from `first` on. */
static void recover_second_node(struct cluster *c, uint32_t first)
{
    struct node_surviving_replica *list;
    uint32_t count;
    char error[200];
    struct member *m = &c->member[1];
    struct engine *e = engine_mem_open(m->disk);
    world_boot(c->w, 1);
    world_enter(c->w, 1);
    struct io *io = world_io(c->w, 1);
    assert_true(node_surviving_replicas(io, NULL, e, &list, &count, error, sizeof error));
    assert_int_equal(count, 4);
    for (uint32_t i = first; i < count; i++) {
        assert_true(list[i].last > 0 && list[i].config.count == 3);
        assert_int_equal(node_unsafe_recover(io, e, &list[i], 1234567), 0);
    }
    mem_free(list);
    world_leave(c->w, 1);
    world_die(c->w, 1);
    world_reap(c->w, 1, WORLD_EXIT);
    engine_close(e);
}

/* Two of three nodes are lost permanently. The third keeps every entry that it had accepted,
 * whether acknowledged or not, and new nodes receive that data. */
TEST(a_single_survivor_serves_after_unsafe_recovery)
{
    struct cluster c;
    cluster_init_small(&c, 3, 4, 3);
    write_some(&c, 0, "a");
    cluster_run(&c, 30); /* the survivor may be the replica that gets entries last */
    for (uint32_t i = 0; i < 3; i++) cluster_kill(&c, i);
    recover_second_node(&c, 0);
    cluster_start(&c, 1);
    cluster_settle(&c);
    expect_all(&c, 1, "a");
    write_some(&c, 1, "b");
    cluster_join(&c, 3, 1);
    for (int i = 0; i < 300 && !c.member[3].installs; i++) cluster_run(&c, 100);
    cluster_run(&c, 10000);
    assert_int_equal(c.member[3].installs, 4);
    restart(&c, 1);
    expect_all(&c, 3, "b");
    cluster_deinit(&c);
}

TEST(a_survivor_that_was_rejected_as_rolled_back_serves_its_old_data_after_unsafe_recovery)
{
    struct cluster c;
    cluster_init_small(&c, 3, 4, 3);
    write_some(&c, 0, "old");
    cluster_run(&c, 100);
    cluster_copy_disk(&c, 1);
    restart(&c, 1);
    write_some(&c, 0, "new");
    cluster_kill(&c, 1), cluster_kill(&c, 2);
    cluster_restore_disk(&c, 1);
    cluster_run(&c, 5000);
    c.member[1].may_exit = true;
    cluster_start(&c, 1);
    expect_exit(&c, 1, "waits without voting");
    cluster_kill(&c, 0);
    recover_second_node(&c, 0);
    cluster_start(&c, 1);
    cluster_settle(&c);
    expect_all(&c, 1, "old");
    write_some(&c, 1, "newer");
    cluster_deinit(&c);
}

enum old_majority { HAS_A_LATER_CONFIG, OUTRUNS_THE_LOG, MOVES_THE_REPLICA, MOVES_IT_BACK };

static void move_replica_of_group_3(struct cluster *c, struct client *k, int from, int to)
{
    struct ring_row row;
    client_sendf(k, "SYNOD GROUP MOVE 3 %d %d", from, to);
    client_expect(k, "+OK\r\n");
    cluster_run(c, 2000);
    assert_true(node_ring_row(c->member[0].node, RING_ROW_GROUP, 3, &row));
    assert_true(paxos_config_member(&row.group.config, (uint16_t)from) < 0);
}

/* The key "a" is in group 3. Against the operator's instructions, its other replicas keep running.
 */
static void recover_groups_beside(enum old_majority old, uint32_t first)
{
    struct cluster c;
    cluster_init_small(&c, 3, 4, 3);
    struct client *k = client_open(&c, 0);
    client_check(k, "SYNOD SET moves-max 0", "+OK\r\n");
    cluster_join(&c, 3, 0);
    client_check(k, "SET a 10", "+OK\r\n");
    cluster_run(&c, 1000);
    cluster_kill(&c, 1);
    client_check(k, "SET a 0", "+OK\r\n");
    for (int i = 0; i < 600 && old == OUTRUNS_THE_LOG; i++) {
        client_sendf(k, "SET {a}%d %0900d", i, i);
        client_expect(k, "+OK\r\n");
    }
    move_replica_of_group_3(&c, k, old >= MOVES_THE_REPLICA ? 2 : 3, 4);
    if (old == MOVES_IT_BACK) client_check(k, "SYNOD GROUP MOVE 3 4 2", "+OK\r\n");
    if (old == OUTRUNS_THE_LOG) { /* as if the survivor had requested entries before it stopped */
        struct group *leader = group_find(c.member[cluster_leader(&c, 3)].node, 3);
        group_peer_needs_snapshot(leader, group_peer(leader, 2));
    }
    recover_second_node(&c, first);
    cluster_start(&c, 1);
    struct client *survivor = client_open(&c, 1);
    char reply[16];
    struct node_group_view v = {0};
    for (int i = 0; i < 500 && !(node_group(c.member[1].node, 3, &v) && v.is_leader); i++)
        cluster_run(&c, 10);
    /* The old members give way as soon as the map has the new configuration. */
    struct group *g = group_find(c.member[1].node, 3);
    g->reconcile.next_at = g->node->now + 4000 * MILLISECOND;
    for (int value = 11; value < 100; value++, cluster_run(&c, 100)) {
        snprintf(reply, sizeof reply, ":%d\r\n", value);
        client_check(survivor, "INCR a", reply);
        client_sendf(k, "SET {a}other %d", value);
    }
    for (uint32_t i = 0; i < c.nodes; i++)
        client_check(client_open(&c, i), "GET a", "$2\r\n99\r\n");
    cluster_deinit(&c);
}

static void recover_beside(enum old_majority old)
{
    recover_groups_beside(old, 3);
    recover_groups_beside(old, 0);
}

TEST(an_old_majority_does_not_displace_a_recovered_replica, CI)
{
    recover_beside(HAS_A_LATER_CONFIG);
}

TEST(an_old_majority_does_not_overwrite_a_recovered_replica_with_a_snapshot, CI)
{
    recover_beside(OUTRUNS_THE_LOG);
}

TEST(a_recovered_replica_stays_although_the_old_majority_has_removed_it, CI)
{
    recover_beside(MOVES_THE_REPLICA);
}

TEST(an_old_majority_does_not_replace_a_recovered_replica_with_a_new_one, CI)
{
    recover_beside(MOVES_IT_BACK);
}

/* ---- diverged replicas ---- */

/* Makes the replica look as if it had applied a different entry. The state checksum is the 8 bytes
 * at offset 72 of the applied record (src/shard/metadata.c). */
static void corrupt_checksum(struct cluster *c, uint32_t node, uint32_t group)
{
    struct engine *e = engine_mem_open(c->member[node].disk);
    struct buf key = {0}, value = {0};
    keys_applied(&key, group);
    assert_int_equal(engine_get(e, buf_bytes(&key), true, &value), ENGINE_FOUND);
    engine_close(e);
    value.data[72] ^= 1;
    cluster_put_row(c, node, buf_bytes(&key), buf_bytes(&value));
    buf_deinit(&key), buf_deinit(&value);
}

/* One replica differs from the other two and stops. It is a follower in the first round and
 * the leader in the second. */
TEST(a_replica_whose_state_checksum_differs_from_the_majority_stops)
{
    for (uint32_t corrupted = 1; corrupted <= 2; corrupted++) {
        struct cluster c;
        cluster_init_small(&c, 3, 1, 3);
        write_some(&c, 0, "a");
        uint32_t leader = cluster_leader(&c, 0), odd = corrupted == 1 ? (leader + 1) % 3 : leader;
        for (uint32_t i = 1; i <= corrupted; i++) {
            cluster_kill(&c, (leader + i) % 3);
            corrupt_checksum(&c, (leader + i) % 3, 0);
        }
        /* A follower that reaches only the leader would lose the tie. */
        world_pause(c.w, leader, 100 * 1000000ull);
        for (uint32_t i = 1; i <= corrupted; i++) cluster_start(&c, (leader + i) % 3);
        cluster_run(&c, 10000);
        for (uint32_t i = 0; i < 3; i++)
            assert_int_equal(group_is_forked(group_find(c.member[i].node, 0)), i == odd);
        expect_all(&c, odd, "a");
        cluster_deinit(&c);
    }
}
