/* Clusters with so many nodes that they ration their messages, and nodes with high positions.
 * WIDE_NODES sets the size of the idle cluster, up to 255; that size takes about a minute. */
#define client node_client /* cluster.h has its own struct client */
#include "node/replica/replica.h"
#undef client

#include "base/array.h"
#include "cluster.h"

#include <time.h>

#define NODES     40
#define ROW_BYTES 20000

static uint32_t count_serving(struct cluster *c)
{
    const struct node *n = c->member[0].node;
    uint32_t serving = 0;
    NODE_FOR_EACH (n, id) serving += node_row(n, id)->state == RING_NODE_SERVING;
    return serving;
}

/* Starts up to 16 nodes, and lets the others join. No replica moves. */
static struct cluster *start(uint32_t nodes, uint32_t groups)
{
    static struct cluster c;
    cluster_prepare(&c, nodes < 16 ? nodes : 16, groups, 3);
    for (uint32_t i = 0; i < c.nodes; i++) {
        c.member[i].config.wal_segment_bytes = 128u << 10;
        cluster_start(&c, i);
    }
    cluster_settle(&c);
    cluster_run(&c, 1000);
    client_check(client_open(&c, 0), "SYNOD SET moves-max 0", "+OK\r\n");
    while (c.nodes < nodes) {
        cluster_prepare_join(&c, c.nodes, 0, false);
        c.member[c.nodes - 1].config.wal_segment_bytes = 128u << 10;
        c.member[c.nodes - 1].config.clients_limit = 100;
        cluster_start(&c, c.nodes - 1);
    }
    for (int i = 0; i < 300 && count_serving(&c) < nodes; i++) cluster_run(&c, 100);
    assert_int_equal(count_serving(&c), nodes);
    cluster_run(&c, 2000);
    return &c;
}

static uint64_t frames(struct cluster *c)
{
    return world_counts(c->w)->frames;
}

TEST(an_idle_node_sends_nine_frames_per_second_to_each_distant_peer, CI)
{
    uint32_t nodes = getenv("WIDE_NODES") ? (uint32_t)atoi(getenv("WIDE_NODES")) : NODES;
    struct cluster *c = start(nodes, 1);
    uint64_t before = frames(c);
    clock_t began = clock();
    cluster_run(c, 2000);
    uint64_t rate = (frames(c) - before) / 2 / nodes;
    print_message("%u nodes: each sends %u frames per second, and uses %.2f %% of a core\n", nodes,
                  (unsigned)rate, 100.0 * (double)(clock() - began) / CLOCKS_PER_SEC / 2 / nodes);
    assert_in_range(rate, 6 * (nodes - 1), 9 * nodes + 100);
    cluster_deinit(c);
}

TEST(changes_of_the_map_reach_all_nodes_with_few_frames, CI)
{
    struct cluster *c = start(NODES, 1);
    struct client *k = client_open(c, 0);
    uint64_t before = frames(c);
    for (int i = 1; i <= 50; i++) {
        client_sendf(k, "SYNOD SET dead-node-timeout-ms %d", 100000 + i);
        client_expect(k, "+OK\r\n");
        cluster_run(c, 4);
    }
    cluster_run(c, 100);
    for (uint32_t i = 0; i < NODES; i++)
        assert_int_equal(c->member[i].node->ring.dead_node_timeout_ms, 100050);
    assert_in_range((frames(c) - before) / NODES / NODES, 1, 50);
    cluster_deinit(c);
}

TEST(a_change_that_all_peers_report_is_requested_from_one, CI)
{
    struct cluster *c = start(NODES, 1);
    struct node *n = c->member[NODES - 1].node;
    for (uint32_t i = 0; i < NODES; i++)
        world_link(c->w, NODES - 1, i)->latency_ns = 40 * MILLISECOND;
    struct client *k = client_open(c, 0);
    uint64_t before = n->stats.peer_in;
    client_sendf(k, "ACL SETUSER large ~%0*d", ROW_BYTES, 0);
    cluster_run(c, 300);
    assert_int_equal(n->ring.epoch, c->member[0].node->ring.epoch);
    assert_in_range(n->stats.peer_in - before, ROW_BYTES, 3 * ROW_BYTES);
    cluster_deinit(c);
}

/* Returns the number of groups that are moving, and checks the limit of each receiving node. */
static uint32_t count_moves(struct cluster *c, uint32_t moves_max)
{
    const struct node *n = c->member[cluster_leader(c, 0) % NODES].node;
    uint32_t moves = 0, received[NODES + 1] = {0};
    for (uint32_t i = 0; i < n->group_count; i++) {
        const struct ring_group *g = &n->group[i]->row;
        moves += g->target_count > 0;
        for (int k = 0; k < g->target_count; k++)
            if (paxos_config_member(&g->config, g->target[k]) < 0)
                assert_in_range(++received[g->target[k]], 1, moves_max);
    }
    return moves;
}

TEST(a_larger_cluster_starts_and_runs_more_moves_at_once, CI)
{
    struct cluster *c = start(NODES, 32);
    for (uint32_t i = 0; i < NODES; i++) node_limit_snapshots(c->member[i].node, 1);
    client_check(client_open(c, 0), "SYNOD SET moves-max 1", "+OK\r\n");
    for (int i = 0; i < 500 && !count_moves(c, 1); i++) cluster_run(c, 10);
    cluster_run(c, 30);
    assert_int_equal(count_moves(c, 1), 1 + NODES / 16);
    uint32_t most = 0;
    for (int i = 0; i < 200; i++) {
        cluster_run(c, 10);
        if (count_moves(c, 1) > most) most = count_moves(c, 1);
    }
    assert_int_equal(most, NODES / 8);
    cluster_deinit(c);
}

TEST(clients_leave_two_descriptors_for_each_peer, CI)
{
    struct cluster *c = start(NODES, 1);
    struct client *k = client_open(c, NODES - 1);
    /* The limit of 100 has left room for 32 of the 39 peers. */
    client_check(k, "CONFIG GET maxclients", "*2\r\n$10\r\nmaxclients\r\n$2\r\n86\r\n");
    cluster_deinit(c);
}

TEST(the_id_of_a_writer_has_room_for_every_position)
{
    for (uint16_t id = 1; id <= 2 * NODE_POSITIONS; id++) {
        uint64_t client = (1ull << 53) - 1, unordered = 1ull << 63 | 7;
        assert_int_equal(replica_writer_position(replica_writer_id(id, client)), node_position(id));
        assert_int_equal(replica_writer_position(replica_writer_id(id, unordered)),
                         node_position(id));
    }
}

TEST(messages_reach_subscribers_at_every_word_of_a_set_of_nodes)
{
    static const uint16_t ids[] = {63, 64, 128, 192, 255, 255 + 4};
    struct cluster *c = start(3, 1);
    struct client *k[COUNT_OF(ids)];
    for (uint32_t i = 0; i < COUNT_OF(ids); i++) {
        node_skip_ids(c->member[0].node, ids[i]);
        cluster_join(c, 3 + i, 0);
        cluster_run(c, 2000);
        assert_int_equal(node_id(c->member[3 + i].node), ids[i]);
        k[i] = client_open(c, 3 + i);
        client_check(k[i], "SUBSCRIBE c", "*3\r\n$9\r\nsubscribe\r\n$1\r\nc\r\n:1\r\n");
    }
    client_check(client_open(c, 7), "PUBLISH c m", ":6\r\n");
    for (uint32_t i = 0; i < COUNT_OF(ids); i++)
        client_expect(k[i], "*3\r\n$7\r\nmessage\r\n$1\r\nc\r\n$1\r\nm\r\n");
    cluster_deinit(c);
}
