/* Disks that go back in time: the node's peers know what it has forgotten (docs/internals/paxos.md,
 * P20). */
#include "cluster.h"

#include "base/mem.h"
#include "ring/ring.h"
#include "shard/key_layout.h"
#include "store/engine.h"

static void write_some(struct cluster *c, uint32_t through, const char *value)
{
    struct client *client = client_open(c, through);
    for (int i = 0; i < 20; i++) {
        client_say(client, "SET k%d %s", i, value);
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
        client_say(client, "GET k%d", i);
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

/* Until it has ended by itself; its last words hold the text. */
static void expect_end(struct cluster *c, uint32_t node, const char *text)
{
    struct member *m = &c->member[node];
    for (int i = 0; i < 100 && m->node; i++) cluster_run(c, 100);
    if (m->node || !strstr(m->last_words, text))
        fail_msg("node %u: '%s', not '%s'", node + 1, m->last_words, text);
}

/* As the server does: it is started again at once, and joins as a new node. */
static void expect_new_node(struct cluster *c, uint32_t node, uint16_t id)
{
    struct ring_row row;
    cluster_start(c, node);
    for (int i = 0; i < 300 && node_id(c->member[node].node) != id; i++) cluster_run(c, 100);
    assert_int_equal(node_id(c->member[node].node), id);
    cluster_settle(c);
    assert_true(node_ring_row(c->member[node].node, RING_ROW_NODE, node + 1, &row));
    assert_int_equal(row.node.state, RING_NODE_DEAD);
}

TEST(a_disk_that_was_set_back_to_a_copy_is_refused_and_an_empty_one_takes_its_place)
{
    struct cluster c;
    cluster_init_small(&c, 3, 4, 3);
    write_some(&c, 0, "old");
    cluster_copy_disk(&c, 1);
    restart(&c, 1);
    write_some(&c, 0, "new");
    cluster_kill(&c, 1);
    cluster_put_back(&c, 1);
    cluster_settle(&c);
    c.member[1].may_end = true;
    cluster_start(&c, 1);
    expect_end(&c, 1, "set aside");
    c.member[1].may_end = false;
    expect_new_node(&c, 1, 4);
    expect_all(&c, 1, "new");
    restart(&c, 1); /* with the same options as ever */
    expect_all(&c, 1, "new");
    cluster_deinit(&c);
}

/* Nobody was started since: only how far its log was tells. */
TEST(a_disk_that_lost_the_last_writes_of_one_life_is_refused_too)
{
    struct cluster c;
    cluster_init_small(&c, 3, 4, 3);
    write_some(&c, 0, "old");
    cluster_copy_disk(&c, 1);
    write_some(&c, 0, "new");
    cluster_run(&c, 200);
    cluster_kill(&c, 1);
    cluster_put_back(&c, 1);
    cluster_settle(&c);
    c.member[1].may_end = true;
    cluster_start(&c, 1);
    expect_end(&c, 1, "set aside");
    cluster_deinit(&c);
}

/* tests of the shared case: the one that has all writes is away, the other one lags. */
TEST(while_its_groups_need_it_it_waits_and_votes_no_more)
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
    cluster_put_back(&c, 1);
    c.member[1].may_end = true;
    cluster_start(&c, 1);
    cluster_start(&c, 2);
    expect_end(&c, 1, "starts again, and waits");
    cluster_start(&c, 1);
    cluster_run(&c, 5000);
    assert_non_null(c.member[1].node); /* it waits */
    for (uint32_t g = 0; g < 4; g++) assert_int_equal(cluster_leader(&c, g), UINT32_MAX);
    cluster_start(&c, 0);
    expect_end(&c, 1, "set aside");
    c.member[1].may_end = false;
    expect_new_node(&c, 1, 4);
    expect_all(&c, 1, "new");
    cluster_deinit(&c);
}

/* Nothing is heard of those that are away: one word of each other is enough. */
TEST(who_was_only_restarted_comes_back_with_any_one_of_the_others)
{
    struct cluster c;
    cluster_init_small(&c, 3, 4, 3);
    write_some(&c, 0, "a");
    for (uint32_t away = 0; away < 3; away++) {
        for (uint32_t i = 0; i < 3; i++) cluster_kill(&c, i);
        for (uint32_t i = 0; i < 3; i++)
            if (i != away) cluster_start(&c, i);
        cluster_settle(&c);
        expect_all(&c, (away + 1) % 3, "a");
        cluster_start(&c, away);
        cluster_settle(&c);
    }
    cluster_deinit(&c);
}

/* Copies of different times, so that each of the others is of the past to somebody. */
TEST(when_all_disks_were_set_back_the_operator_says_so)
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
        cluster_put_back(&c, i);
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

/* Two of three are gone for good. What the third had accepted is there, acknowledged or not, and
 * new nodes get it. */
TEST(a_lone_survivor_goes_on_when_the_operator_says_so)
{
    struct cluster c;
    struct node_surviving_replica *list;
    uint32_t count;
    char error[200];
    cluster_init_small(&c, 3, 4, 3);
    write_some(&c, 0, "a");
    for (uint32_t i = 0; i < 3; i++) cluster_kill(&c, i);
    struct member *m = &c.member[1];
    struct engine *e = engine_mem_open(m->disk);
    world_boot(c.w, 1);
    world_enter(c.w, 1);
    struct io *io = world_io(c.w, 1);
    assert_true(node_surviving_replicas(io, e, &list, &count, error, sizeof error));
    assert_int_equal(count, 4);
    for (uint32_t i = 0; i < count; i++) {
        assert_true(list[i].last > 0 && list[i].config.count == 3);
        assert_int_equal(node_unsafe_recover(io, e, &list[i], 1234567), 0);
    }
    mem_free(list);
    world_leave(c.w, 1);
    world_die(c.w, 1);
    world_reap(c.w, 1, WORLD_EXIT);
    engine_close(e);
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

/* ---- replicas that have applied something else ---- */

/* As if it had once applied another entry: the trail's sum is the 8 bytes from 72 on of the applied
 * record (docs/internals/formats.md). */
static void spoil_trail(struct cluster *c, uint32_t node, uint32_t group)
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

/* One of them differs from the other two: it is rebuilt, and led as often as not. */
TEST(the_replica_that_has_applied_something_else_than_the_others_is_rebuilt)
{
    for (uint32_t spoilt = 1; spoilt <= 2; spoilt++) {
        struct cluster c;
        cluster_init_small(&c, 3, 1, 3);
        write_some(&c, 0, "a");
        uint32_t leader = cluster_leader(&c, 0), odd = spoilt == 1 ? (leader + 1) % 3 : leader;
        for (uint32_t i = 1; i <= spoilt; i++) {
            cluster_kill(&c, (leader + i) % 3);
            spoil_trail(&c, (leader + i) % 3, 0);
        }
        for (uint32_t i = 1; i <= spoilt; i++) cluster_start(&c, (leader + i) % 3);
        for (int i = 0; i < 200 && !c.member[odd].installs; i++) cluster_run(&c, 100);
        cluster_run(&c, 5000);
        for (uint32_t i = 0; i < 3; i++) assert_int_equal(c.member[i].installs, i == odd);
        expect_all(&c, odd, "a");
        cluster_deinit(&c);
    }
}

TEST_MAIN
