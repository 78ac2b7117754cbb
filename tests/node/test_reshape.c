/* Splits, merges, replica moves and leader transfers in a healthy cluster must be invisible to
 * clients: no error, no closed connection, no long stall, and no change of a pipeline's order.
 * RESHAPE_RUNS sets the number of random schedules, and RESHAPE_SEED selects one. */
#include "cluster.h"

#include "redis/protocol/reply_parse.h"
#include "ring/ring.h"
#include "store/engine.h"

#define NODES        4 /* with three replicas, so that one node has no replica of a group */
#define KEYS         6 /* per client */
#define PIPELINE_MAX 16
#define STALL_MAX    (3 * SECOND)
#define ANY          INT64_MIN

struct expected {
    int64_t number; /* the integer reply, or ANY for every reply but an error */
    char command[160];
};

/* A client with its own counters. It knows their values, so every INCR checks the order. */
struct pipeliner {
    struct client *client;
    struct prng *random;
    uint64_t seed, progress_at;
    uint32_t id, sent, received, tokens;
    uint32_t script_key; /* the key of the pipeline's scripts; KEYS: it has none yet */
    int64_t value[KEYS];
    struct expected reply[4 * PIPELINE_MAX];
};

#define SEND(p, expected_number, ...)                                                              \
    do {                                                                                           \
        struct expected *e = &(p)->reply[(p)->sent++];                                             \
        snprintf(e->command, sizeof e->command, __VA_ARGS__);                                      \
        e->number = (expected_number);                                                             \
        client_sendf((p)->client, "%s", e->command);                                               \
    } while (0)

/* The first `kinds` kinds of commands are used. The earlier ones do not stop the parser. */
static void send_random(struct pipeliner *p, uint32_t kinds)
{
    static const char *const scans[] = {"DBSIZE", "KEYS *", "SCAN 0 COUNT 100", "RANDOMKEY"};
    uint32_t a = (uint32_t)prng_below(p->random, KEYS), b = (a + 1) % KEYS, id = p->id;
    int64_t *v = p->value;
    uint64_t kind = prng_below(p->random, kinds);
    /* A script may fail even without a change if a later command runs in another group (G6). */
    if (p->script_key < KEYS) a = p->script_key, kind = kind < 3 ? kind : 5;
    switch (kind) {
    case 0: SEND(p, ++v[a], "INCR %u:%u", id, a); break;
    case 1: SEND(p, ANY, "GET %u:%u", id, a); break;
    case 2: SEND(p, ++v[a], "IDEMPOTENT t%u-%u INCR %u:%u", id, p->tokens++, id, a); break;
    case 3:
        v[a] += 100, v[b] += 100;
        SEND(p, ANY, "MSET %u:%u %lld %u:%u %lld", id, a, (long long)v[a], id, b, (long long)v[b]);
        break;
    case 4:
        v[a]++, v[b]++;
        SEND(p, ANY, "MULTI");
        SEND(p, ANY, "INCR %u:%u", id, a);
        SEND(p, ANY, "INCR %u:%u", id, b);
        SEND(p, ANY, "EXEC");
        break;
    case 5: /* the undeclared key is shared, because G6 does not order it with other commands */
        p->script_key = a;
        SEND(p, ++v[a],
             "EVAL \"redis.call('INCR',ARGV[1]) return redis.call('INCR',KEYS[1])\" 1 %u:%u s%u",
             id, a, b);
        break;
    case 6:
        SEND(p, 1, "RPUSH list%u:%u x", id, a);
        SEND(p, ANY, "BLPOP list%u:%u list%u:%u 0", id, b, id, a);
        break;
    case 7: /* the pattern names a key that a later command may write */
        SEND(p, ANY, "SADD set%u:%u %u", id, a, b);
        SEND(p, ANY, "SORT set%u:%u BY %u:*", id, a, id);
        break;
    default: SEND(p, ANY, "%s", scans[prng_below(p->random, 4)]);
    }
}

static void receive(struct pipeliner *p, uint64_t now)
{
    struct buf *got = &p->client->got;
    for (int64_t size; (size = reply_parse_size(buf_bytes(got))) > 0; p->progress_at = now) {
        const struct expected *e = &p->reply[p->received++];
        struct parsed_reply r = reply_parse(bytes_of(got->data, (size_t)size));
        if (r.failure || (e->number != ANY && r.number != e->number))
            fail_msg("seed %llu: %s replied %.*s, expected %lld", (unsigned long long)p->seed,
                     e->command, (int)size, (const char *)got->data, (long long)e->number);
        buf_drop_front(got, (size_t)size);
    }
    if (p->received < p->sent && (!p->client->conn || now - p->progress_at > STALL_MAX))
        fail_msg("seed %llu: %s %s", (unsigned long long)p->seed, p->reply[p->received].command,
                 p->client->conn ? "stalled" : "closed the connection");
}

static void step(struct pipeliner *p, uint32_t kinds)
{
    uint64_t now = world_now(p->client->cluster->w);
    receive(p, now);
    if (p->received < p->sent) return;
    p->sent = p->received = 0;
    p->script_key = KEYS;
    p->progress_at = now;
    for (uint64_t i = 1 + prng_below(p->random, PIPELINE_MAX); i; i--) send_random(p, kinds);
}

/* Requests a random change, and returns the number of groups. The change may be rejected. */
static uint32_t request_change(struct client *admin, struct prng *random)
{
    const struct node *n = admin->cluster->member[0].node;
    uint32_t id[64], count = 0;
    struct ring_row row;
    for (uint32_t i = 0; i < node_group_count(n); i++)
        if (node_ring_row(n, RING_ROW_GROUP, node_group_id(n, i), &row) &&
            row.group.state == RING_GROUP_SERVING)
            id[count++] = row.group.id;
    uint32_t group = id[prng_below(random, count)], kind = (uint32_t)prng_below(random, 8);
    uint32_t from = 1 + (uint32_t)prng_below(random, NODES);
    if (kind == 0)
        client_sendf(admin, "SYNOD GROUP TRANSFER %u %u", group, from);
    else if (kind == 1)
        client_sendf(admin, "SYNOD GROUP MOVE %u %u %u", group, from, from % NODES + 1);
    else
        client_sendf(admin, "SYNOD GROUP %s %u", count > 2 + kind % 2 ? "MERGE" : "SPLIT", group);
    return count;
}

static void run_schedule(uint64_t seed)
{
    struct cluster c;
    struct prng random;
    struct pipeliner p[NODES];
    uint32_t splits = 0, merges = 0, groups = 2;
    prng_init(&random, seed);
    cluster_init(&c, NODES, groups, 3);
    for (uint32_t i = 0; i < NODES; i++) {
        world_disk(c.w, i)->write_ns = (1 + prng_below(&random, 4)) * MILLISECOND;
        for (uint32_t to = 0; to < NODES; to++)
            world_link(c.w, i, to)->latency_ns = 50 * MICROSECOND << prng_below(&random, 7);
        p[i] = (struct pipeliner){client_open(&c, i), &random, seed, .id = i};
    }
    struct client *admin = client_open(&c, 0);
    if (seed % 3 == 0) client_check(admin, "CONFIG SET ordered-pipelines no", "+OK\r\n");
    for (uint32_t tick = 0; splits < 4 || merges < 4; tick++) {
        assert_true(tick < 20000);
        for (uint32_t i = 0; i < NODES; i++) step(&p[i], 3 + (uint32_t)(seed + i) % 7);
        cluster_run(&c, 5);
        if (tick % 30) continue;
        uint32_t count = request_change(admin, &random);
        splits += count > groups, merges += count < groups;
        groups = count;
    }
    for (uint32_t i = 0; i < NODES; i++)
        for (; p[i].received < p[i].sent; cluster_run(&c, 5)) receive(&p[i], world_now(c.w));
    cluster_deinit(&c);
}

TEST(random_pipelines_do_not_notice_changes_of_the_layout, CI)
{
    const char *runs = getenv("RESHAPE_RUNS");
    const char *seed = getenv("RESHAPE_SEED");
    if (seed) return run_schedule(strtoull(seed, NULL, 10));
    for (uint64_t i = 1; i <= (runs ? strtoull(runs, NULL, 10) : test_rounds(9)); i++)
        run_schedule(i);
}

#define UNORDERED  "CONFIG SET ordered-pipelines no\r\n"
#define SPLIT      "SYNOD GROUP SPLIT 1" /* separates {a} from {d} */
#define UNDECLARED "EVAL \"return redis.call('INCR', 'b')\" 1 {a}"

/* Sends the one or two commands in `first`, and then 500 commands through a slow link, so that they
 * reach the leader of {a} after `change`. A command is `before`, its number, and `after`. One
 * commit takes 25 ms. Expects no error and the commands' order, and returns the time until the last
 * reply in ms. */
static uint64_t run_pipeline(bool batches, const char *change, const char *first,
                             const char *before, const char *after)
{
    enum { COUNT = 500 };
    struct cluster c;
    struct buf text = {0}, reply = {0};
    (batches ? cluster_init : cluster_init_unbatched)(&c, 3, 2, 3);
    cluster_run(&c, 4000); /* leaderships have stopped moving */
    uint32_t leader = cluster_leader(&c, 1), own = (leader + 1) % 3;
    struct client *k = client_open(&c, own), *admin = client_open(&c, leader);
    for (uint32_t i = 0; i < 3; i++) world_disk(c.w, i)->write_ns = 25 * MILLISECOND;
    world_link(c.w, own, leader)->latency_ns = 250 * MILLISECOND;
    buf_printf(&text, "%s\r\n", first);
    for (int i = 1; i <= COUNT; i++) buf_printf(&text, "%s%d%s\r\n", before, i, after);
    uint64_t began = world_now(c.w);
    client_send(k, buf_bytes(&text));
    cluster_run(&c, 1);
    world_link(c.w, own, leader)->latency_ns = 100 * MICROSECOND;
    client_sendf(admin, "%s", change);
    for (const char *at = first; (at = strchr(at, '\n')); at++) client_expect(k, "+OK\r\n");
    for (int i = 0; i <= COUNT; i++) {
        struct parsed_reply got = reply_parse(client_reply(k, &reply));
        if (got.failure || (i && got.type == REPLY_TYPE_INTEGER && got.number != i))
            fail_msg("%s%d%s replied %.*s", before, i, after, (int)reply.size, reply.data);
    }
    uint64_t ms = (world_now(c.w) - began) / MILLISECOND;
    buf_deinit(&text), buf_deinit(&reply);
    cluster_deinit(&c);
    return ms;
}

static uint64_t run_long_pipeline(const char *change, const char *first, const char *before,
                                  const char *after)
{
    return run_pipeline(true, change, first, before, after);
}

TEST(pipelined_commands_that_return_as_transactions_share_commits)
{
    assert_in_range(run_long_pipeline(SPLIT, "PING", "MSET {a} 1 {d} ", ""), 250, 2000);
    assert_in_range(run_long_pipeline("PING", "PING", UNDECLARED, ""), 250, 2000);
    assert_in_range(run_long_pipeline(SPLIT, "PING", "IDEMPOTENT t", " MSET {a} 1 {d} 1"), 250,
                    2000);
}

/* About half of the commands span the two groups. */
TEST(pipelined_msets_share_commits_even_if_some_have_only_one_group)
{
    assert_in_range(run_long_pipeline("PING", "PING", "MSET {a} 1 k", " 1"), 250, 2000);
    assert_in_range(run_long_pipeline("PING", UNORDERED "PING", "MSET {a} 1 k", " 1"), 250, 2000);
}

TEST(commands_that_return_behind_a_script_share_commits)
{
    assert_in_range(run_long_pipeline("PING", UNDECLARED, "RPUSH {a} ", ""), 250, 2000);
    assert_in_range(run_long_pipeline("PING", UNDECLARED, "IDEMPOTENT t", " INCR {a}"), 250, 2000);
    assert_in_range(run_pipeline(false, "PING", UNDECLARED, "RPUSH {a} ", ""), 250, 2000);
}

/* The MSET is routed by {d}, which stays in its group, but it also writes {a}, which moves. */
TEST(resent_commands_do_not_pass_a_command_whose_keys_a_split_has_separated)
{
    (void)run_long_pipeline(SPLIT, "SET {a} 1000\r\nMSET {d} 1 {a} 0", "IDEMPOTENT t", " INCR {a}");
    (void)run_long_pipeline(SPLIT, UNORDERED "SET {a} 1000\r\nMSET {d} 1 {a} 0", "IDEMPOTENT t",
                            " INCR {a}");
}

/* The SET goes to group 2, which returns it if the merge has begun. The script goes to group 1, and
 * waits there for a lock until its undeclared key is in that group too. In an ordered pipeline, the
 * two commands become transactions instead. */
TEST(a_merge_does_not_let_a_script_pass_an_earlier_write_of_its_undeclared_key, CI)
{
    for (uint64_t run = 0; run < 20; run++) {
        uint64_t wait_ms = run / 2 * 20;
        struct cluster c;
        cluster_init(&c, 3, 3, 3);
        cluster_run(&c, 4000);
        uint32_t own = cluster_leader(&c, 0);
        struct client *holder = client_open(&c, own), *k = client_open(&c, own);
        if (run % 2) client_check(k, "CONFIG SET ordered-pipelines no", "+OK\r\n");
        for (uint32_t i = 0; i < 3; i++) world_disk(c.w, i)->write_ns = 25 * MILLISECOND;
        client_sendf(client_open(&c, own), "SYNOD GROUP MERGE 1");
        cluster_run(&c, wait_ms);
        client_sendf(holder, "BEGIN\r\nSET c 1");
        cluster_run(&c, 5);
        client_sendf(k, "SET c 2"); /* the returned SET is not resent before this one has run */
        client_sendf(k, "SET a new\r\nEVAL \"return redis.call('MGET', 'c', 'a')[2]\" 1 c");
        cluster_run(&c, 1000);
        client_sendf(holder, "ROLLBACK");
        client_expect(k, "+OK\r\n+OK\r\n$3\r\nnew\r\n");
        cluster_deinit(&c);
    }
}

/* The first INCR goes to group 2, which returns it if the merge has begun. The leader of group 1
 * defers the large reply until the INCR has replied, and then receives the INCR too. */
TEST(a_merge_does_not_queue_a_command_behind_a_later_one_that_awaits_its_reply, CI)
{
    for (uint64_t wait_ms = 0; wait_ms < 200; wait_ms += 20) {
        struct cluster c;
        cluster_init(&c, 3, 3, 3);
        cluster_run(&c, 4000);
        uint32_t own = cluster_leader(&c, 0);
        struct client *k = client_open(&c, own);
        client_check(k, "CONFIG SET ordered-pipelines no", "+OK\r\n");
        client_check(k, FILL_STRING "c 300000", ":300000\r\n");
        for (uint32_t i = 0; i < 3; i++) world_disk(c.w, i)->write_ns = 25 * MILLISECOND;
        client_sendf(client_open(&c, own), "SYNOD GROUP MERGE 1");
        cluster_run(&c, wait_ms);
        client_sendf(k, "INCR a\r\nGET c\r\nINCR a");
        client_expect(k, ":1\r\n");
        SCOPED_BUF value = {0};
        assert_true(client_reply(k, &value).size > 300000);
        client_expect(k, ":2\r\n");
        cluster_deinit(&c);
    }
}

/* DBSIZE stops the parser, so the other commands are read after the leaders have changed. */
TEST(the_unread_part_of_a_pipeline_shares_commits_after_a_change)
{
    assert_in_range(run_long_pipeline(SPLIT, "DBSIZE", "RPUSH {d} ", ""), 250, 2000);
    assert_in_range(run_long_pipeline(SPLIT, UNORDERED "DBSIZE", "RPUSH {d} ", ""), 250, 2000);
}

TEST(a_returned_pipeline_does_not_time_out_while_it_makes_progress, CI)
{
    assert_true(run_pipeline(false, SPLIT, "PING", "IDEMPOTENT t", " MSET {a} 1 {d} 1") > 10000);
}

/* The database is empty, so each RANDOMKEY visits all groups. */
TEST(randomkey_does_not_fail_when_a_group_is_merged_away)
{
    struct cluster c;
    struct ring_row row = {0};
    cluster_init(&c, 3, 3, 3);
    cluster_run(&c, 2000);
    struct client *k = client_open(&c, 0);
    client_sendf(client_open(&c, 0), "SYNOD GROUP MERGE 1");
    for (int i = 0; !ring_is_merged_away(&row.group); i++) {
        assert_true(i < 5000);
        client_check(k, "RANDOMKEY", "$-1\r\n");
        assert_true(node_ring_row(c.member[0].node, RING_ROW_GROUP, 2, &row));
    }
    cluster_deinit(&c);
}

/* Group 2 loses its majority while a transaction is prepared in group 1. */
TEST(a_pending_split_does_not_stop_transactions_while_another_group_is_down)
{
    struct cluster c;
    struct buf reply = {0};
    cluster_init(&c, 5, 5, 3); /* group i is on the nodes i, i + 1 and i + 2 */
    cluster_run(&c, 3000);
    uint32_t leader = cluster_leader(&c, 1);
    struct client *k = client_open(&c, leader), *other = client_open(&c, leader);
    client_check(k, "BEGIN", "+OK\r\n");
    client_check(k, "MSET {b}1 1 {c}1 1 {d}1 1 {a}1 1", "+OK\r\n");
    cluster_kill(&c, 3), cluster_kill(&c, 4);
    client_sendf(k, "COMMIT");
    cluster_run(&c, 4000);
    client_sendf(other, "TXN LIST");
    struct bytes list = client_reply(other, &reply);
    assert_non_null(memmem(list.data, list.size, "prepared", 8));
    client_sendf(other, "SYNOD GROUP SPLIT 1");
    assert_int_equal(client_reply(other, &reply).data[0], ':');
    cluster_run(&c, 2000);
    client_sendf(other, "BEGIN\r\nINCR {b}free\r\nCOMMIT");
    cluster_run(&c, 200);
    EXPECT_BYTES(buf_bytes(&other->got), "+OK\r\n:1\r\n+OK\r\n");
    buf_deinit(&reply);
    cluster_deinit(&c);
}

static struct {
    struct cluster *cluster;
    const struct engine_ops *inner;
    struct engine_ops ops;
    unsigned count;
} slow_clears;

static int ingest_clears_slowly(struct engine *e, struct engine_source *source)
{
    struct cluster *c = slow_clears.cluster;
    for (uint32_t i = 0; source->spares && i < c->nodes; i++)
        if (c->member[i].engine == e) world_delay_work(c->w, i, 3 * SECOND);
    slow_clears.count += source->spares != NULL;
    return slow_clears.inner->ingest(e, source);
}

/* Sends a FLUSHDB whose memtable flush takes 3 s on each replica. */
static void clear_slowly(struct cluster *c)
{
    cluster_run(c, 2000);
    slow_clears.cluster = c;
    slow_clears.count = 0;
    slow_clears.inner = c->member[0].engine->ops;
    slow_clears.ops = *slow_clears.inner;
    slow_clears.ops.ingest = ingest_clears_slowly;
    for (uint32_t i = 0; i < c->nodes; i++) c->member[i].engine->ops = &slow_clears.ops;
    client_check(client_open(c, 0), "SELECT 5\r\nSET x 1\r\nFLUSHDB", "+OK\r\n+OK\r\n+OK\r\n");
}

TEST(transactions_do_not_wait_for_the_flush_of_a_clear_during_a_split)
{
    struct cluster c;
    cluster_init(&c, 3, 2, 3);
    clear_slowly(&c);
    struct client *k = client_open(&c, 0);
    client_check(k, "SYNOD GROUP SPLIT 1", ":2\r\n");
    for (int i = 0; i < 100; i++) {
        uint64_t began = world_now(c.w);
        client_check(k, "MSET a 1 b 1 c 1 d 1", "+OK\r\n");
        assert_in_range((world_now(c.w) - began) / MILLISECOND, 0, 1000);
        cluster_run(&c, 50);
    }
    assert_int_not_equal(cluster_leader(&c, 2), UINT32_MAX);
    cluster_deinit(&c);
}

TEST(the_flushes_before_many_splits_leave_a_pool_thread_free)
{
    struct cluster c;
    struct buf reply = {0};
    cluster_init(&c, 1, 4, 1);
    clear_slowly(&c);
    struct client *k = client_open(&c, 0);
    for (int group = 0; group < 4; group++) {
        client_sendf(k, "SYNOD GROUP SPLIT %d", group);
        assert_int_equal(client_reply(k, &reply).data[0], ':');
    }
    cluster_run(&c, 2000);
    assert_int_equal(slow_clears.count, 2);
    cluster_run(&c, 10000);
    assert_int_not_equal(cluster_leader(&c, 7), UINT32_MAX);
    buf_deinit(&reply);
    cluster_deinit(&c);
}

/* The leader's disk is slow, so it creates the child last, and after it has handed over. */
TEST(a_split_child_gets_a_leader_at_once_although_the_parent_is_handed_over, CI)
{
    for (uint64_t wait_ms = 0; wait_ms < 300; wait_ms += 20) {
        struct cluster c;
        cluster_init(&c, 3, 2, 3);
        cluster_run(&c, 2000);
        uint32_t leader = cluster_leader(&c, 1), other = cluster_other(&c, 1);
        struct client *admin = client_open(&c, other), *k = client_open(&c, other);
        world_disk(c.w, leader)->write_ns = 30 * MILLISECOND;
        client_check(admin, "SYNOD GROUP SPLIT 1", ":2\r\n");
        cluster_run(&c, wait_ms);
        cluster_resign(&c, leader);
        cluster_run(&c, 100);
        uint64_t began = world_now(c.w);
        client_check(k, "GET a", "$-1\r\n");
        assert_true(world_now(c.w) - began < 100 * MILLISECOND);
        cluster_deinit(&c);
    }
}

/* The script waits for a lock in group 1, and then for group 2, which has no majority. */
TEST(a_script_keeps_its_deadline_when_it_becomes_a_transaction)
{
    struct cluster c;
    cluster_init(&c, 5, 5, 3);
    cluster_kill(&c, 3), cluster_kill(&c, 4);
    cluster_run(&c, 4000);
    struct client *holder = client_open(&c, 1), *k = client_open(&c, 1);
    client_check(holder, "BEGIN", "+OK\r\n");
    client_check(holder, "SET b 1", "+OK\r\n");
    client_sendf(k, "EVAL \"redis.call('INCR','b') return redis.call('GET','c')\" 1 b");
    cluster_run(&c, 6000);
    assert_non_null(k->conn);
    client_check(holder, "ROLLBACK", "+OK\r\n");
    cluster_run(&c, 4500);
    assert_null(k->conn); /* a script's timeout closes its connection */
    cluster_deinit(&c);
}
