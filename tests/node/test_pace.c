/* A compaction debt slows writes down (node/groups/flush.c). */
#include "cluster.h"

#include "node/core/core.h"
#include "node/groups/flush.h"

#define MIB         (1ull << 20)
#define VALUE_BYTES 50000

static struct cluster c;
static struct engine_ops ops;
static uint64_t debt;

static uint64_t debt_bytes(struct engine *e)
{
    (void)e;
    return debt;
}

static void start(void)
{
    cluster_init_large(&c, 3, 1, 3);
    cluster_run(&c, 2000);
    ops = *c.member[0].engine->ops;
    ops.debt_bytes = debt_bytes;
}

static void give_debt(uint32_t node, uint64_t bytes)
{
    debt = bytes;
    c.member[node].engine->ops = &ops;
    cluster_run(&c, 1000);
}

struct load {
    uint64_t ms, pause_ms_max;
};

static struct load write_mib(uint32_t node, uint64_t mib)
{
    struct client *k = client_open(&c, node);
    struct load l = {0};
    uint64_t began = world_now(c.w);
    for (uint64_t i = 0; i < mib * MIB / VALUE_BYTES; i++) {
        uint64_t sent = world_now(c.w);
        client_sendf(k, FILL_STRING "k %d", VALUE_BYTES);
        client_expect(k, ":50000\r\n");
        l.pause_ms_max = u64_max(l.pause_ms_max, (world_now(c.w) - sent) / MILLISECOND);
    }
    l.ms = (world_now(c.w) - began) / MILLISECOND;
    return l;
}

TEST(the_pace_falls_without_steps_from_64_to_1_mib_per_second)
{
    assert_int_equal(flush_pace_bytes(0), 64 * MIB);
    for (uint64_t bytes = MIB; bytes < 8192 * MIB; bytes += MIB) {
        uint64_t before = flush_pace_bytes(bytes - MIB);
        assert_in_range(flush_pace_bytes(bytes), before - before / 400, before);
    }
    assert_int_equal(flush_pace_bytes(UINT64_MAX), MIB);
}

static uint64_t limit_mib(uint64_t store_mib, uint64_t budget_mib)
{
    struct node *n = c.member[0].node;
    n->config.memtable_bytes = 64 * MIB;
    n->config.budget_bytes = budget_mib * MIB;
    n->storage.flush.engine_bytes = store_mib * MIB;
    return flush_memtable_limit(n) / MIB;
}

TEST(the_memtables_grow_with_the_store_as_far_as_the_budget_allows)
{
    start();
    assert_int_equal(limit_mib(1000, 16384), 64);
    assert_int_equal(limit_mib(2048, 16384), 128);
    assert_int_equal(limit_mib(1000000, 16384), 256);
    assert_int_equal(limit_mib(1000000, 1600), 100);
    cluster_deinit(&c);
}

TEST(a_leader_with_a_debt_writes_at_its_pace_in_short_pauses_until_the_debt_is_paid)
{
    start();
    uint32_t leader = cluster_leader(&c, 0);
    give_debt(leader, 2560 * MIB);
    struct load slow = write_mib(leader, 8);
    assert_in_range(slow.ms, 3600, 4600); /* 2 MiB/s */
    assert_in_range(slow.pause_ms_max, 0, 300);
    give_debt(leader, 0);
    assert_in_range(write_mib(leader, 8).ms, 0, 1000);
    cluster_deinit(&c);
}

TEST(a_follower_with_a_debt_falls_behind_without_delaying_the_others_and_catches_up)
{
    start();
    uint32_t leader = cluster_leader(&c, 0), follower = cluster_other(&c, 0);
    const struct node *n = c.member[follower].node;
    give_debt(follower, 4096 * MIB);
    assert_in_range(write_mib(leader, 16).ms, 0, 2000);
    assert_in_range(n->replicas.applied_bytes, 0, 8 * MIB);
    cluster_run(&c, 20000);
    assert_true(n->replicas.applied_bytes >= 15 * MIB);
    cluster_deinit(&c);
}

TEST(a_group_serves_if_its_only_live_follower_has_a_debt)
{
    start();
    uint32_t leader = cluster_leader(&c, 0), follower = cluster_other(&c, 0);
    cluster_kill(&c, 3 - leader - follower);
    give_debt(follower, 2560 * MIB);
    struct load l = write_mib(leader, 8);
    assert_in_range(l.ms, 3000, 6000);
    assert_in_range(l.pause_ms_max, 0, 700);
    cluster_deinit(&c);
}
