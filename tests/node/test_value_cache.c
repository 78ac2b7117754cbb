/* Tests that a node's value cache stays warm, and that it follows the memory budget. */
#include "cluster.h"
#include "node/core/core.h"
#include "store/layers.h"

#define MIB          (1u << 20)
#define BUDGET_BYTES (256 * MIB)
#define VALUE_BYTES  4000

static struct value_cache_stats stats_of(const struct member *m)
{
    struct value_cache_stats stats = {0};
    if (m->node) value_cache_stats(m->node->cache, &stats);
    return stats;
}

static void set_keys(struct client *k, int count, int value_bytes)
{
    for (int from = 0; from < count; from += 100) {
        for (int i = from; i < from + 100; i++)
            client_sendf(k, "SET key%d %0*d", i, value_bytes, 0);
        for (int i = from; i < from + 100; i++) client_expect(k, "+OK\r\n");
    }
}

TEST(a_new_leader_reads_flushed_keys_without_the_disk)
{
    enum { KEYS = 1000 };
    struct cluster c;
    cluster_prepare(&c, 3, 1, 3);
    for (uint32_t i = 0; i < 3; i++) c.member[i].config.memtable_bytes = 16u << 10;
    for (uint32_t i = 0; i < 3; i++) cluster_start(&c, i);
    cluster_settle(&c);
    uint32_t old = cluster_leader(&c, 0);
    set_keys(client_open(&c, old), KEYS, 10);
    cluster_run(&c, 500);
    set_keys(client_open(&c, old), KEYS, 100);
    cluster_run(&c, 500);
    cluster_kill(&c, old);
    cluster_settle(&c);

    struct member *leader = &c.member[cluster_leader(&c, 0)];
    struct client *k = client_open(&c, leader->host);
    struct value_cache_stats before = stats_of(leader);
    for (int i = 0; i < KEYS; i++) client_sendf(k, "STRLEN key%d", i);
    for (int i = 0; i < KEYS; i++) client_expect(k, ":100\r\n");
    assert_in_range(stats_of(leader).hits - before.hits, KEYS / 2, 2 * KEYS);
    assert_int_equal(stats_of(leader).misses, before.misses);
    cluster_deinit(&c);
}

static struct member *measured;
static uint64_t other_bytes;    /* The memory of the process without the value cache. */
static uint64_t unpurged_bytes; /* If not 0, the resident memory with all freed pages. */

static uint64_t resident(void *ctx, uint64_t enough)
{
    (void)ctx;
    if (unpurged_bytes && unpurged_bytes <= enough) return unpurged_bytes;
    return other_bytes + stats_of(measured).bytes;
}

static struct client *start_measured(struct cluster *c)
{
    cluster_prepare(c, 1, 1, 0);
    measured = &c->member[0];
    measured->config.budget_bytes = BUDGET_BYTES;
    measured->config.memtable_bytes = MIB;
    measured->config.callbacks.resident_bytes = resident;
    other_bytes = unpurged_bytes = 0;
    cluster_start(c, 0);
    cluster_settle(c);
    return client_open(c, 0);
}

TEST(freed_pages_just_below_the_limit_cause_no_rejection)
{
    struct cluster c;
    struct client *k = start_measured(&c);
    other_bytes = BUDGET_BYTES / 4;
    unpurged_bytes = BUDGET_BYTES / 4 * 3 - 1000;
    cluster_run(&c, 100);
    set_keys(k, 100, VALUE_BYTES);
    cluster_deinit(&c);
}

TEST(the_cache_shrinks_before_commands_are_rejected_and_grows_again, CI)
{
    struct cluster c;
    struct client *k = start_measured(&c);
    set_keys(k, 6000, VALUE_BYTES);
    cluster_run(&c, 500);
    assert_int_equal(stats_of(measured).bytes_max, BUDGET_BYTES / 16 * 9);
    assert_in_range(stats_of(measured).bytes, 20 * MIB, 30 * MIB);

    other_bytes = BUDGET_BYTES / 4 * 3 - 10 * MIB;
    measured->node->memory.at = 0; /* The next command is the first to see it. */
    client_check(k, "STRLEN key0", ":4000\r\n");
    cluster_run(&c, 100);
    assert_in_range(stats_of(measured).bytes, 1, 8 * MIB);
    client_check(k, "STRLEN key1", ":4000\r\n");

    other_bytes = 0;
    cluster_run(&c, 100);
    client_check(k, "STRLEN key2", ":4000\r\n");
    assert_in_range(stats_of(measured).bytes_max, BUDGET_BYTES / 2, BUDGET_BYTES / 16 * 9);
    client_check(k, "CONFIG SET node-memory 1gb", "+OK\r\n");
    assert_in_range(stats_of(measured).bytes_max, 512 * MIB, 576 * MIB);
    cluster_deinit(&c);
}
