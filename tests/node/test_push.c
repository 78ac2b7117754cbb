/* Output that many clients share, clients that do not read it, and requests that arrive while
 * memory is short. tests/real/crowds.py measures the memory itself. */
#include "cluster.h"
#include "node/core/core.h"

#define OK "+OK\r\n"
#define SUBSCRIBED(word, name)                                                                     \
    "*3\r\n$" word "\r\n$1\r\n" name "\r\n:1\r\n" /* `word` starts with its length */

constexpr uint64_t BUDGET = 1u << 30;
constexpr size_t LARGE = 600'000; /* more than a simulated socket holds */
constexpr size_t CROWD = 60;

static uint64_t process_bytes;
static uint64_t resident(void *, uint64_t)
{
    return process_bytes;
}

static void start(struct cluster *c, uint32_t nodes)
{
    process_bytes = 0;
    cluster_prepare(c, nodes, 1, 0);
    for (uint32_t i = 0; i < nodes; i++) cluster_start(c, i);
    cluster_settle(c);
    c->member[0].node->config.budget_bytes = BUDGET;
    c->member[0].node->config.callbacks.resident_bytes = resident;
}

static void use_memory(struct cluster *c, uint64_t percent)
{
    process_bytes = BUDGET / 100 * percent;
    cluster_run(c, 20);
}

/* Returns `before`, a bulk string of `size` bytes, and `after`, with a final zero byte. */
static struct buf with_bulk(const char *before, size_t size, const char *after)
{
    struct buf b = {};
    buf_printf(&b, "%s$%zu\r\n", before, size);
    for (size_t i = 0; i < size; i++) buf_u8(&b, (uint8_t)('a' + i % 23));
    buf_printf(&b, "\r\n%s", after);
    *buf_reserve(&b, 1) = 0;
    return b;
}

static void send_bulk(struct client *k, const char *before, size_t size)
{
    SCOPED_BUF text = with_bulk(before, size, "");
    client_send(k, buf_bytes(&text));
}

static void expect_bulk(struct client *k, const char *before, size_t size)
{
    SCOPED_BUF text = with_bulk(before, size, "");
    client_expect(k, (const char *)text.data);
}

static void expect_start(struct client *k, const char *start)
{
    SCOPED_BUF storage = {};
    struct bytes reply = client_reply(k, &storage);
    if (!bytes_starts_with(reply, start)) fail_msg("got %.60s", (const char *)reply.data);
}

#define PUBLISH "*3\r\n$7\r\nPUBLISH\r\n$1\r\na\r\n"
#define MESSAGE "*3\r\n$7\r\nmessage\r\n$1\r\na\r\n"

static struct client *subscriber(struct cluster *c)
{
    struct client *k = client_open(c, 0);
    client_check(k, "SUBSCRIBE a", SUBSCRIBED("9\r\nsubscribe", "a"));
    return k;
}

static size_t charged_bytes(struct client *const k[static CROWD])
{
    size_t sum = 0;
    for (size_t i = 0; i < CROWD; i++)
        sum += io_conn_backlog_charge(world_conn_other_end(k[i]->conn)) -
               world_conn_other_end(k[i]->conn)->out.size;
    return sum;
}

/* Checks that the clients, which do not read, all refer to one copy of a large message. */
static void expect_one_copy(struct cluster *c, struct client *const k[static CROWD])
{
    size_t copies = 0;
    cluster_run(c, 500);
    for (size_t i = 0; i < CROWD; i++) {
        const struct io_conn *conn = world_conn_other_end(k[i]->conn);
        assert_true(io_conn_backlog(conn) > 1);
        copies += conn->out.size > 1 || conn->queue->own.size > 1000;
    }
    assert_in_range(copies, 0, 1);
    assert_in_range(charged_bytes(k), LARGE, 6 * LARGE);
    for (size_t i = 0; i < CROWD; i++) client_pause_reads(k[i], false);
}

TEST(shard_subscribers_share_a_large_message_and_receive_it_in_order, CI)
{
    struct cluster c;
    struct client *k[CROWD];
    start(&c, 1);
    for (size_t i = 0; i < CROWD; i++) {
        client_check(k[i] = client_open(&c, 0), "SSUBSCRIBE a",
                     SUBSCRIBED("10\r\nssubscribe", "a"));
        client_pause_reads(k[i], true);
    }
    struct client *publisher = client_open(&c, 0);
    send_bulk(publisher, "*3\r\n$8\r\nSPUBLISH\r\n$1\r\na\r\n", LARGE);
    client_check(publisher, "SPUBLISH a b", ":60\r\n:60\r\n");
    expect_one_copy(&c, k);
    for (size_t i = 0; i < CROWD; i++) {
        expect_bulk(k[i], "*3\r\n$8\r\nsmessage\r\n$1\r\na\r\n", LARGE);
        client_expect(k[i], "*3\r\n$8\r\nsmessage\r\n$1\r\na\r\n$1\r\nb\r\n");
    }
    cluster_deinit(&c);
}

TEST(blocked_readers_of_a_stream_share_a_large_entry, CI)
{
    struct cluster c;
    struct client *k[CROWD];
    start(&c, 1);
    for (size_t i = 0; i < CROWD; i++) {
        client_check(k[i] = client_open(&c, 0), "PING\r\nXREAD BLOCK 0 STREAMS s $", "+PONG\r\n");
        client_pause_reads(k[i], true);
    }
    cluster_run(&c, 100);
    struct client *writer = client_open(&c, 0);
    send_bulk(writer, "*5\r\n$4\r\nXADD\r\n$1\r\ns\r\n$3\r\n1-1\r\n$1\r\nf\r\n", LARGE);
    client_expect(writer, "$3\r\n1-1\r\n");
    cluster_run(&c, 500);
    size_t shared = 0;
    for (size_t i = 0; i < CROWD; i++) shared += world_conn_other_end(k[i]->conn)->queue != nullptr;
    assert_in_range(shared, CROWD - 1, CROWD);
    for (size_t i = 0; i < CROWD; i++) {
        client_pause_reads(k[i], false);
        expect_bulk(k[i], "*1\r\n*2\r\n$1\r\ns\r\n*1\r\n*2\r\n$3\r\n1-1\r\n*2\r\n$1\r\nf\r\n",
                    LARGE);
    }
    cluster_deinit(&c);
}

TEST(different_replies_of_one_size_are_not_confused)
{
    struct cluster c;
    struct client *k[8];
    start(&c, 1);
    for (size_t i = 0; i < 8; i++)
        client_sendf(k[i] = client_open(&c, 0), "XREAD BLOCK 0 STREAMS %c $", i < 4 ? 'x' : 'y');
    cluster_run(&c, 100);
    client_check(client_open(&c, 0),
                 "EVAL \"for _,k in ipairs{'x','y'} do redis.call('xadd',k,'1-1','f',k:rep(60000)) "
                 "end\" 0",
                 "$-1\r\n");
    cluster_run(&c, 100);
    for (size_t i = 0; i < 8; i++)
        assert_non_null(memmem(k[i]->got.data, k[i]->got.size, i < 4 ? "xxx" : "yyy", 3));
    cluster_deinit(&c);
}

TEST(a_large_message_follows_the_confirmation_that_waits_for_another_node)
{
    struct cluster c;
    start(&c, 3);
    struct client *k = client_open(&c, 0), *publisher = client_open(&c, 0);
    client_check(publisher, "PING", "+PONG\r\n");
    cluster_isolate(&c, 2, true);
    client_sendf(k, "SUBSCRIBE a");
    cluster_run(&c, 10);
    send_bulk(publisher, PUBLISH, 100'000);
    client_sendf(publisher, "PUBLISH a b");
    cluster_run(&c, 50);
    assert_int_equal(k->got.size, 0);
    cluster_isolate(&c, 2, false);
    client_expect(k, SUBSCRIBED("9\r\nsubscribe", "a"));
    expect_bulk(k, MESSAGE, 100'000);
    client_expect(k, MESSAGE "$1\r\nb\r\n");
    cluster_deinit(&c);
}

TEST(a_node_that_is_short_of_memory_disconnects_only_the_subscriber_that_stays_behind)
{
    struct cluster c;
    start(&c, 3);
    struct client *reads = subscriber(&c), *hesitates = subscriber(&c), *stalls = subscriber(&c);
    struct client *publisher = client_open(&c, 1);
    client_pause_reads(hesitates, true);
    client_pause_reads(stalls, true);
    use_memory(&c, 80);
    for (int i = 0; i < 4; i++) send_bulk(publisher, PUBLISH, LARGE);
    cluster_run(&c, 1000);
    assert_int_equal(c.member[0].node->stats.slow_clients_closed, 0);

    client_pause_reads(hesitates, false);
    for (int i = 0; i < 4; i++) expect_bulk(reads, MESSAGE, LARGE);
    for (int i = 0; i < 4; i++) expect_bulk(hesitates, MESSAGE, LARGE);
    cluster_run(&c, 3000);
    assert_int_equal(c.member[0].node->stats.slow_clients_closed, 1);
    assert_true(reads->conn && hesitates->conn);
    cluster_deinit(&c);
}

/* Sends a command whose last argument is long, and waits before its last bytes. */
static void send_in_two_parts(struct client *k, const char *before, const char *after)
{
    SCOPED_BUF text = with_bulk(before, 200'000, after);
    size_t first = text.size - strlen(after) - 5;
    client_send(k, bytes_of(text.data, first));
    cluster_run(k->cluster, 100);
    assert_in_range(world_conn_other_end(k->conn)->input_bytes, 0, 32);
    use_memory(k->cluster, 0);
    client_send(k, bytes_of(text.data + first, text.size - first));
}

#define SET "*3\r\n$3\r\nSET\r\n$1\r\nk\r\n"

TEST(a_node_that_is_short_of_memory_discards_a_command_as_it_arrives)
{
    struct cluster c;
    start(&c, 1);
    struct client *k = client_open(&c, 0);
    use_memory(&c, 80);
    send_in_two_parts(k, SET, "PING\r\n");
    expect_start(k, "-OOM");
    client_expect(k, "+PONG\r\n");
    client_check(client_open(&c, 0), "EXISTS k", ":0\r\n");
    cluster_deinit(&c);
}

TEST(a_discarded_command_aborts_its_transaction)
{
    static const char *const cases[][4] = {
        {"MULTI\r\nSET j 1", OK QUEUED, "EXEC\r\n", "-EXECABORT"},
        {"BEGIN\r\nSET j 1", OK OK, "COMMIT\r\n", "-TXNABORT"}};
    struct cluster c;
    start(&c, 1);
    for (size_t i = 0; i < 2; i++) {
        struct client *k = client_open(&c, 0);
        client_check(k, cases[i][0], cases[i][1]);
        use_memory(&c, 80);
        send_in_two_parts(k, SET, cases[i][2]);
        expect_start(k, "-OOM");
        expect_start(k, cases[i][3]);
        client_check(client_open(&c, 0), "EXISTS j k", ":0\r\n");
    }
    cluster_deinit(&c);
}
