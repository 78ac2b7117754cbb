/* Clusters that outlive 63 node ids (base/node_id.h), in the simulated world. All nodes start with
 * --seeds, so a replaced node is removed automatically. */
#include "cluster.h"

#include "ring/ring.h"

#define SEEDS "10.0.0.1:17000,10.0.0.2:17000,10.0.0.3:17000"
#define SPARE 3 /* the host of node 4 */

static uint16_t id_of(struct cluster *c, uint32_t host)
{
    return c->member[host].node ? node_id(c->member[host].node) : 0;
}

/* Returns true if the map has `count` nodes, all serving, and group 0 has three settled members. */
static bool is_whole(struct cluster *c, uint32_t count)
{
    struct ring_row row;
    uint32_t leader = cluster_leader(c, 0), listed = 0;
    if (leader == UINT32_MAX) return false;
    const struct node *n = c->member[leader].node;
    for (uint32_t i = 0; i < count; i++)
        if (!node_ring_row(n, RING_ROW_NODE, id_of(c, i), &row) ||
            row.node.state != RING_NODE_SERVING)
            return false;
    for (uint16_t i = 1; i <= NODE_POSITIONS; i++)
        listed += node_ring_row(n, RING_ROW_NODE, node_ring_id_at(n, i), &row) &&
                  row.node.state != RING_NODE_REMOVED;
    return listed == count && node_ring_row(n, RING_ROW_GROUP, 0, &row) &&
           !row.group.target_count && row.group.config.count == 3;
}

/* Keeps the first `count` hosts running until they are the whole cluster. */
static void await_whole(struct cluster *c, uint32_t count)
{
    for (int step = 0; step < 600 && !is_whole(c, count); step++) {
        for (uint32_t i = 0; i < count; i++) {
            struct member *m = &c->member[i];
            if (m->node && node_wants_restart(m->node)) cluster_kill(c, i);
            if (!m->node) cluster_start(c, i);
        }
        cluster_run(c, 100);
    }
    assert_true(is_whole(c, count));
}

static void start_seeded(struct cluster *c)
{
    cluster_prepare(c, CLUSTER_MAX, 0, 0);
    for (uint32_t i = 0; i < CLUSTER_MAX; i++) {
        c->member[i].config.seeds.list = SEEDS;
        c->member[i].config.wal_segment_bytes = 128u << 10;
        c->member[i].may_exit = true;
    }
    await_whole(c, 3);
}

static void lose_disk(struct cluster *c, uint32_t host)
{
    cluster_kill(c, host);
    cluster_wipe(c, host);
}

TEST(seventy_replacements_keep_the_data_and_never_repeat_an_id, CI)
{
    struct cluster c;
    uint16_t last = NODE_POSITIONS - 35;
    start_seeded(&c);
    for (uint32_t i = 0; i < 3; i++) node_skip_ids(c.member[i].node, last + 1);
    client_check(client_open(&c, 0), "SET k v", "+OK\r\n");
    for (uint32_t round = 0; round < 70; round++) {
        uint32_t host = 1 + round % 2; /* node 1 stays, so the id 256 must be skipped */
        lose_disk(&c, host);
        if (round % 5 == 4) cluster_kill(&c, 0);
        await_whole(&c, 3);
        assert_int_equal(id_of(&c, host), last + 1 + (last == NODE_POSITIONS));
        last = id_of(&c, host);
    }
    lose_disk(&c, 0);
    await_whole(&c, 3);
    for (uint32_t i = 0; i < 3; i++) cluster_kill(&c, i);
    await_whole(&c, 3);
    client_check(client_open(&c, 0), "GET k", "$1\r\nv\r\n");
    cluster_deinit(&c);
}

/* Node 4 is removed while it is down, and then all its peers are replaced. With `reused`, the first
 * replacement takes its position. */
static void remove_spare_and_replace_its_peers(struct cluster *c, bool reused)
{
    struct buf reply = {0};
    start_seeded(c);
    await_whole(c, 4);
    cluster_run(c, 1000);
    cluster_kill(c, SPARE);
    struct client *k = client_open(c, 0);
    for (int i = 0; i < 60 && !is_whole(c, 3); i++) {
        client_sendf(k, "SYNOD NODE REMOVE 4");
        (void)client_reply(k, &reply);
        cluster_run(c, 1000);
    }
    buf_deinit(&reply);
    for (uint32_t i = 0; i < 3 && reused; i++) node_skip_ids(c->member[i].node, 4 + NODE_POSITIONS);
    for (uint32_t i = 0; i < 3; i++) {
        lose_disk(c, i);
        await_whole(c, 3);
    }
    assert_int_equal(id_of(c, 0), reused ? 4 + NODE_POSITIONS : 5);
}

static void expect_spare_to_stop_as_removed(struct cluster *c)
{
    c->member[SPARE].config.seeds.list = NULL;
    cluster_start(c, SPARE);
    cluster_run(c, 3000);
    assert_non_null(strstr(c->member[SPARE].fatal_message, "node 4 was removed"));
    assert_true(is_whole(c, 3));
}

TEST(a_removed_node_stops_although_it_knows_none_of_the_members)
{
    for (int reused = 0; reused < 2; reused++) {
        struct cluster c;
        remove_spare_and_replace_its_peers(&c, reused);
        expect_spare_to_stop_as_removed(&c);
        cluster_deinit(&c);
    }
}

TEST(with_seeds_such_a_node_joins_as_a_new_one)
{
    for (int reused = 0; reused < 2; reused++) {
        struct cluster c;
        remove_spare_and_replace_its_peers(&c, reused);
        await_whole(&c, 4);
        assert_int_equal(id_of(&c, SPARE), id_of(&c, 2) + 1);
        cluster_deinit(&c);
    }
}

TEST(a_removed_node_without_a_row_or_a_map_does_not_get_a_new_row)
{
    struct cluster c;
    remove_spare_and_replace_its_peers(&c, true);
    world_boot(c.w, SPARE);
    assert_int_equal(io_file_remove(world_io(c.w, SPARE), "ring"), 0);
    world_die(c.w, SPARE);
    world_reap(c.w, SPARE, WORLD_EXIT);
    cluster_start(&c, SPARE);
    cluster_run(&c, 3000);
    assert_non_null(strstr(c.member[SPARE].fatal_message, "set aside, because it was removed"));
    assert_true(is_whole(&c, 3));
    cluster_deinit(&c);
}
