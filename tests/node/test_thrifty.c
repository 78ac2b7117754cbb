/* Thrifty replication and group commit (node/replica/thrifty.h), in one group of three replicas. */
#include "cluster.h"

#include "node/core/core.h"
#include "node/replica/thrifty.h"

#define OK         "+OK\r\n"
#define DISK_NS    (200 * MICROSECOND)
#define NETWORK_NS (50 * MICROSECOND)
#define WRITES     200

static struct cluster c;
static uint32_t leader;

/* The client's node is 0, 1 or 2 places after the leader. */
static struct client *start(uint32_t client_offset)
{
    cluster_init(&c, 3, 1, 3);
    cluster_disable_probation(&c);
    cluster_run(&c, 3000);
    leader = cluster_leader(&c, 0);
    for (uint32_t i = 0; i < 3; i++) {
        *world_disk(c.w, i) =
            (struct world_disk){DISK_NS, .capacity = world_disk(c.w, i)->capacity};
        for (uint32_t to = 0; to <= CLIENT_HOST; to++) {
            *world_link(c.w, i, to) = (struct world_link){.latency_ns = NETWORK_NS};
            *world_link(c.w, to, i) = (struct world_link){.latency_ns = NETWORK_NS};
        }
    }
    struct client *k = client_open(&c, (leader + client_offset) % 3);
    client_check(k, "SET k 0", OK);
    cluster_run(&c, 200);
    return k;
}

static uint64_t syncs(void)
{
    return world_counts(c.w)->writes;
}

/* Returns the time until the reply, in ns. */
static uint64_t call(struct client *k, const char *line, const char *reply)
{
    uint64_t began = world_now(c.w);
    client_sendf(k, "%s", line);
    while (k->got.size < strlen(reply)) assert_true(world_step(c.w));
    uint64_t took = world_now(c.w) - began;
    client_expect(k, reply);
    return took;
}

static uint64_t slowest_write(struct client *k, uint64_t pause_ms)
{
    uint64_t slowest = 0;
    for (int i = 0; i < WRITES; i++) {
        slowest = u64_max(slowest, call(k, "SET k v", OK));
        if (pause_ms) cluster_run(&c, pause_ms);
    }
    return slowest;
}

static uint64_t applied(uint32_t node)
{
    return c.member[node].node->group[0]->shard->applied;
}

TEST(a_write_costs_about_two_syncs_through_any_node)
{
    for (uint32_t offset = 0; offset < 3; offset++) {
        struct client *k = start(offset);
        uint64_t before = syncs();
        assert_true(slowest_write(k, 0) < THRIFTY_HEDGE_NS);
        assert_in_range(syncs() - before, 2 * WRITES, 22 * WRITES / 10);
        cluster_deinit(&c);
    }
}

TEST(a_slow_disk_on_any_node_delays_a_write_by_at_most_5_ms)
{
    for (uint32_t slow = 0; slow < 3; slow++) {
        for (uint64_t pause_ms = 0; pause_ms <= 70; pause_ms += 70) {
            struct client *k = start(1);
            uint64_t usual = slowest_write(k, 0);
            world_disk(c.w, (leader + slow) % 3)->write_ns = 50 * MILLISECOND;
            assert_true(slowest_write(k, pause_ms) <= usual + 5 * MILLISECOND);
            cluster_deinit(&c);
        }
    }
}

TEST(a_follower_that_stops_without_notice_delays_only_one_write)
{
    for (uint32_t stopped = 1; stopped < 3; stopped++) {
        struct client *k = start(0);
        uint64_t usual = slowest_write(k, 0);
        world_pause(c.w, (leader + stopped) % 3, 10 * SECOND);
        assert_true(call(k, "SET k v", OK) <= usual + 5 * MILLISECOND);
        assert_true(slowest_write(k, 0) < THRIFTY_HEDGE_NS);
        cluster_deinit(&c);
    }
}

TEST(a_stopped_or_slow_follower_delays_few_reads_at_the_leader)
{
    for (uint32_t bad = 1; bad < 3; bad++) {
        for (int is_stopped = 0; is_stopped < 2; is_stopped++) {
            struct client *k = start(0);
            uint64_t usual = call(k, "EXISTS k", ":1\r\n");
            uint32_t delayed = 0, host = (leader + bad) % 3;
            if (is_stopped) world_pause(c.w, host, 10 * SECOND);
            world_link(c.w, leader, host)->latency_ns = 4 * MILLISECOND;
            for (int i = 0; i < WRITES; i++) {
                uint64_t took = call(k, "EXISTS k", ":1\r\n");
                assert_true(took <= usual + 5 * MILLISECOND);
                delayed += took > THRIFTY_HEDGE_NS;
            }
            assert_in_range(delayed, 0, 1);
            cluster_deinit(&c);
        }
    }
}

/* The client, the leader and one follower run five iterations for each read. */
TEST(a_read_at_the_leader_wakes_one_follower)
{
    struct client *k = start(0);
    uint64_t before = world_counts(c.w)->iterations;
    for (int i = 0; i < WRITES; i++) (void)call(k, "EXISTS k", ":1\r\n");
    assert_in_range(world_counts(c.w)->iterations - before, 4 * WRITES, 55 * WRITES / 10);
    cluster_deinit(&c);
}

TEST(all_replicas_apply_the_last_write_within_30_ms)
{
    struct client *k = start(0);
    (void)call(k, "SET k v", OK);
    cluster_run(&c, 30);
    for (uint32_t i = 0; i < 3; i++) assert_int_equal(applied(i), applied(leader));
    cluster_deinit(&c);
}

TEST(wait_for_all_replicas_is_not_delayed)
{
    for (uint32_t offset = 0; offset < 3; offset++) {
        struct client *k = start(offset);
        for (int i = 0; i < 20; i++) {
            (void)call(k, "SET k v", OK);
            assert_true(call(k, "WAIT 2 0", ":2\r\n") < 2 * MILLISECOND);
            cluster_run(&c, 37 * (uint64_t)i);
        }
        cluster_deinit(&c);
    }
}

TEST(a_read_at_either_follower_is_not_delayed)
{
    struct client *writer = start(0);
    struct client *readers[] = {client_open(&c, (leader + 1) % 3),
                                client_open(&c, (leader + 2) % 3)};
    for (int i = 0; i < WRITES; i++) {
        (void)call(writer, "SET k v", OK);
        assert_true(call(readers[i % 2], "GET k", "$1\r\nv\r\n") < 2 * MILLISECOND);
    }
    cluster_deinit(&c);
}

TEST(writes_that_arrive_during_a_round_share_the_next_entry)
{
    enum { CLIENTS = 8 };
    struct client *k[CLIENTS] = {start(0)};
    for (int i = 1; i < CLIENTS; i++) k[i] = client_open(&c, leader);
    cluster_run(&c, 100);
    uint64_t before = applied(leader);
    for (int i = 0; i < CLIENTS; i++) {
        client_sendf(k[i], "SET k%d v", i);
        world_run(c.w, world_now(c.w) + DISK_NS / CLIENTS, NULL);
    }
    for (int i = 0; i < CLIENTS; i++) client_expect(k[i], OK);
    assert_int_equal(applied(leader) - before, 2);
    cluster_deinit(&c);
}
