/* Clones, twins and missing volumes (G38). copies_model.c explores the rules themselves. */
#include "copies.h"

#include "node/cluster/address.h"
#include "node/core/core.h"

static void start_with_data(struct cluster *c)
{
    cluster_init(c, 3, 1, 3);
    client_check(client_open(c, 0), "SET order paid", "+OK\r\n");
    cluster_run(c, 2000);
}

static void expect_originals_serve(struct cluster *c)
{
    cluster_run(c, 3000);
    for (uint32_t i = 0; i < 3; i++) {
        client_check(client_open(c, i), "GET order", "$4\r\npaid\r\n");
        assert_int_equal(node_id(c->member[i].node), i + 1);
        for (uint16_t id = 1; id <= 3; id++) assert_true(node_is_reachable(c->member[i].node, id));
    }
}

static void expect_text(const char *text, const char *part)
{
    if (!text || !strstr(text, part)) fail_msg("no '%s' in: %s", part, text ? text : "(nothing)");
}

/* After so many starts, a clone's history no longer shows that it has branched off. */
TEST(clones_that_boot_first_and_often_do_not_harm_the_originals)
{
    for (int announces_own = 0; announces_own < 2; announces_own++) {
        struct cluster c;
        start_with_data(&c);
        for (uint32_t i = 0; i < 3; i++) cluster_kill(&c, i);
        for (uint32_t of = 1; of < 3; of++) {
            uint32_t i = add_clone(&c, of);
            if (announces_own) c.member[i].config.peer = c.member[i].peer;
            for (int starts = 0; starts < 20 * (int)of; starts++)
                cluster_start(&c, i), cluster_kill(&c, i);
            cluster_start(&c, i);
        }
        cluster_start(&c, 0);
        cluster_run(&c, 5000);
        assert_int_equal(cluster_leader(&c, 0), UINT32_MAX);
        expect_text(address_problem(c.member[3].node), announces_own ? "--moved-from" : "copy");
        cluster_start(&c, 1), cluster_start(&c, 2);
        expect_originals_serve(&c);
        cluster_deinit(&c);
    }
}

TEST(a_clone_from_before_the_first_map_compares_its_address_with_the_initial_one)
{
    struct cluster c;
    cluster_prepare(&c, 3, 1, 3);
    for (uint32_t i = 0; i < 3; i++) cluster_start(&c, i);
    while (!node_is_active(c.member[1].node)) assert_true(world_step(c.w));
    uint32_t i = add_clone(&c, 1);
    c.member[i].config.peer = c.member[i].peer;
    cluster_start(&c, i);
    assert_int_equal(c.member[i].node->ring.epoch, 0);
    assert_true(address_must_wait(c.member[i].node));
    cluster_deinit(&c);
}

TEST(a_clone_of_a_running_node_never_interrupts_its_connections)
{
    struct cluster c;
    start_with_data(&c);
    const struct peer *p = node_peer(c.member[0].node, 2);
    uint64_t up_since = p->up_since, in_since = p->in_since;
    cluster_start(&c, add_clone(&c, 1));
    expect_originals_serve(&c);
    assert_int_equal(p->up_since, up_since);
    assert_int_equal(p->in_since, in_since);
    expect_text(address_suspect(c.member[0].node), "leads to another process");
    expect_text(address_problem(c.member[3].node), "this node is a copy");
    for (int i = 0; i < 100; i++) { /* its clients must not wait for replies from peers */
        cluster_run(&c, 30);
        assert_false(node_peer(c.member[3].node, 1)->out_ready);
    }
    cluster_deinit(&c);
}

/* A restarted original would never answer the old dial. */
TEST(a_clone_that_keeps_restarting_does_not_prolong_an_unanswered_dial, CI)
{
    struct cluster c;
    start_with_data(&c);
    const struct peer *p = node_peer(c.member[0].node, 2);
    uint32_t clone = add_clone(&c, 1);
    world_pause(c.w, 1, 60000 * MS);
    while (!peer_is_in_handshake(p)) assert_true(world_step(c.w));
    uint64_t dial_at = p->dial_at;
    cluster_run(&c, 50);
    for (int i = 0; i < 5; i++) {
        cluster_start(&c, clone);
        cluster_run(&c, 400);
        cluster_kill(&c, clone);
    }
    assert_int_not_equal(p->dial_at, dial_at);
    cluster_deinit(&c);
}

/* The original has given no sign of life that could expose the twin. */
TEST(a_twin_does_not_replace_a_node_that_is_down)
{
    struct cluster c;
    start_with_data(&c);
    cluster_kill(&c, 2);
    cluster_start(&c, add_twin(&c, 2));
    cluster_run(&c, 15000);
    assert_int_equal(node_id(c.member[3].node), 0);
    expect_text(address_suspect(c.member[0].node), "rejected the join");
    cluster_start(&c, 2);
    expect_originals_serve(&c);
    cluster_deinit(&c);
}

TEST(a_host_without_its_volume_receives_no_replica_while_a_group_needs_that_volume, CI)
{
    struct cluster c;
    cluster_init(&c, 2, 8, 1);
    cluster_run(&c, 2000);
    uint32_t host = !cluster_leader(&c, 0);
    cluster_kill(&c, host);
    cluster_copy_disk(&c, host);
    cluster_wipe(&c, host);
    cluster_start(&c, host);
    cluster_run(&c, 40000);
    assert_int_equal(node_replacement(c.member[!host].node, (uint16_t)(host + 1)), 3);
    cluster_kill(&c, host);
    cluster_restore_disk(&c, host);
    cluster_start(&c, host);
    cluster_run(&c, 10000);
    client_check(client_open(&c, 0), "DBSIZE", ":0\r\n");
    cluster_deinit(&c);
}

/* Node 2 then fails, so the returned disk is needed for a majority. */
static void take_address_back(bool loses_first_connection)
{
    struct cluster c;
    start_with_data(&c);
    client_check(client_open(&c, 0), "SYNOD SET moves-max 0", "+OK\r\n");
    cluster_kill(&c, 2);
    cluster_copy_disk(&c, 2);
    cluster_wipe(&c, 2);
    cluster_start(&c, 2);
    cluster_run(&c, 8000);
    assert_int_equal(node_replacement(c.member[0].node, 3), 4);
    cluster_kill(&c, 2), cluster_kill(&c, 1);
    cluster_run(&c, 2000);
    cluster_restore_disk(&c, 2);
    cluster_start(&c, 2);
    if (loses_first_connection) {
        while (!node_peer(c.member[0].node, 3)->out_ready) assert_true(world_step(c.w));
        cluster_isolate(&c, 2, true);
        cluster_run(&c, 3000);
        cluster_isolate(&c, 2, false);
    }
    cluster_settle(&c);
    cluster_start(&c, 1);
    client_check(client_open(&c, 0), "SYNOD SET moves-max 2", "+OK\r\n");
    expect_originals_serve(&c);
    cluster_run(&c, 10000);
    assert_false(node_is_member(c.member[0].node, 4));
    assert_int_equal(node_row(c.member[0].node, 3)->state, RING_NODE_SERVING);
    cluster_deinit(&c);
}

TEST(a_disk_takes_its_address_back_after_a_boot_without_the_volume)
{
    take_address_back(false);
}

TEST(a_returned_disk_is_dialled_again_if_its_first_connection_breaks, CI)
{
    take_address_back(true);
}

TEST(a_rolled_back_disk_is_rejected_at_a_new_address_too)
{
    struct cluster c;
    start_with_data(&c);
    uint32_t i = add_clone(&c, 1);
    cluster_kill(&c, 1), cluster_start(&c, 1);
    cluster_run(&c, 2000);
    cluster_kill(&c, 1);
    cluster_settle(&c);
    c.member[i].config.peer = c.member[i].peer;
    c.member[i].config.address.moved_from = c.member[1].peer;
    cluster_start(&c, i);
    cluster_run(&c, 3000);
    expect_text(c.member[i].fatal_message, "has lost acknowledged writes");
    cluster_start(&c, 1);
    expect_originals_serve(&c);
    cluster_deinit(&c);
}

TEST(only_the_previous_address_confirms_a_move)
{
    assert_true(address_confirms_move("a:1", "a:1", "b:1"));
    assert_true(address_confirms_move("a:1", "a:1", "a:2"));
    assert_true(address_confirms_move("[::1]", "[::1]:1", "b:1"));
    assert_false(address_confirms_move(NULL, "a:1", "b:1"));
    assert_false(address_confirms_move("a", "a:1", "a:2"));
    assert_false(address_confirms_move("a", "ab:1", "c:1"));
    assert_false(address_confirms_move("a:1", "b:1", "c:1"));
}
