/* Tests how much a node writes to its log, and that it slows writers down while flushes lag. */
#include "cluster.h"

#include "node/replica/group.h"

#define PIPELINE 16

/* Sends `rounds` pipelines of the command, and returns the log bytes per command. */
static uint64_t log_bytes_of(struct cluster *c, struct client *k, const char *line, int rounds)
{
    struct buf text = {0}, reply = {0};
    uint64_t before = c->member[0].node->stats.effects_bytes;
    for (int i = 0; i < PIPELINE; i++) buf_printf(&text, "%s\r\n", line);
    for (int round = 0; round < rounds; round++) {
        client_send(k, buf_bytes(&text));
        for (int i = 0; i < PIPELINE; i++)
            assert_int_not_equal(client_reply(k, &reply).data[0], '-');
    }
    buf_deinit(&text), buf_deinit(&reply);
    return (c->member[0].node->stats.effects_bytes - before) / (uint64_t)(rounds * PIPELINE);
}

TEST(pipelined_commands_on_a_collection_log_each_row_once_and_survive_a_restart)
{
    struct cluster c;
    cluster_init(&c, 1, 1, 0);
    struct client *k = client_open(&c, 0);
    assert_in_range(log_bytes_of(&c, k, "LPUSH list 0123456789", 100), 1, 250);
    assert_in_range(log_bytes_of(&c, k, "RPOP list", 50), 1, 100);
    assert_in_range(log_bytes_of(&c, k, "XADD stream * field 0123456789", 100), 1, 300);
    cluster_kill(&c, 0);
    cluster_start(&c, 0);
    cluster_settle(&c);
    k = client_open(&c, 0);
    client_check(k, "LLEN list", ":800\r\n");
    client_check(k, "LREM list 0 0123456789", ":800\r\n");
    client_check(k, "XTRIM stream MAXLEN 0", ":1600\r\n");
    cluster_deinit(&c);
}

#define BUDGET_BYTES (16u << 20)

static struct member *measured;

/* Models a process whose program and full caches take half of the budget, as in a real node with
 * the smallest budget. */
static uint64_t resident(void *ctx, uint64_t enough)
{
    (void)ctx, (void)enough;
    struct node *n = measured->node;
    uint64_t bytes = BUDGET_BYTES / 2;
    for (uint32_t i = 0; n && i < n->group_count; i++)
        if (n->group[i]->shard) bytes += layers_memory(n->group[i]->shard->layers);
    return bytes;
}

/* Returns false if the reply has not arrived after a second. */
static bool set_is_answered(struct cluster *c, struct client *k, unsigned key)
{
    client_sendf(k, "SET key%u %030000d", key, 0);
    for (int ms = 0; ms < 1000 && !k->got.size; ms++) cluster_run(c, 1);
    if (!k->got.size) return false;
    client_expect(k, "+OK\r\n");
    return true;
}

TEST(writers_wait_for_lagging_flushes_before_memtables_use_up_the_memory_budget)
{
    struct cluster c;
    cluster_init(&c, 1, 1, 0);
    cluster_kill(&c, 0);
    measured = &c.member[0];
    measured->config.budget_bytes = BUDGET_BYTES;
    measured->config.callbacks.resident_bytes = resident;
    cluster_start(&c, 0);
    cluster_settle(&c);
    struct client *writer = client_open(&c, 0), *reader = client_open(&c, 0);
    engine_mem_set_full(measured->disk, true); /* No flush succeeds. */
    unsigned key = 0;
    while (key < 1000 && set_is_answered(&c, writer, key)) key++;
    assert_in_range(key, 30, 999);
    client_check(reader, "STRLEN key0", ":30000\r\n");
    engine_mem_set_full(measured->disk, false);
    client_expect(writer, "+OK\r\n");
    assert_int_equal(measured->node->stats.refused_memory, 0);
    cluster_deinit(&c);
}

TEST(the_input_of_a_pipeline_that_waits_for_the_disk_stays_in_the_socket, CI)
{
    enum { SETS = 1000, VALUE_BYTES = 30000 };
    struct cluster c;
    cluster_init(&c, 1, 1, 0);
    struct client *writer = client_open(&c, 0);
    world_disk(c.w, 0)->write_ns = 200 * MILLISECOND;
    for (int i = 0; i < SETS; i++) client_sendf(writer, "SET key%d %0*d", i, VALUE_BYTES, 0);
    size_t buffered_max = 0;
    for (int ms = 0; ms < 300; ms++) {
        cluster_run(&c, 1);
        size_t buffered = c.member[0].node->io->input_memory;
        if (buffered > buffered_max) buffered_max = buffered;
    }
    assert_in_range(buffered_max, 1, 6u << 20);
    for (int i = 0; i < SETS; i++) client_expect(writer, "+OK\r\n");
    cluster_deinit(&c);
}
