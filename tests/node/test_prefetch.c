/* Prefetching after a cache miss (router/prefetch.h). The storage engine here has no block cache
 * for keys, and records which keys are read. */
#include "cluster.h"

#include "node/groups/groups.h"
#include "shard/key_layout.h"

#define OK      "+OK\r\n"
#define NIL     "$-1\r\n"
#define KEYS    400u /* k0, k1, ... in the databases 0 and 1 */
#define READ_MS 150u /* After 250 ms, a transaction would restart. */
#define LARGE   (600 << 10)

struct rig {
    struct cluster c;
    struct engine_ops ops;
    const struct engine_ops *real;
    uint32_t reads[2][KEYS]; /* by database and key */
    uint32_t total, unreadable;
    uint64_t misses_before;
};
static struct rig *current; /* The engine's functions have no argument for it. */

/* Returns the number of the key whose meta row this is, or KEYS for any other row. */
static uint32_t number_of(struct bytes row)
{
    int64_t i;
    if (!keys_is_meta(row)) return KEYS;
    struct bytes key = keys_suffix(row, KEYS_META_HEAD);
    bool ours =
        bytes_starts_with(key, "k") && bytes_to_i64(bytes_of(key.data + 1, key.size - 1), &i);
    return ours ? (uint32_t)i : KEYS;
}

static enum engine_result slow_get(struct engine *e, struct bytes row, bool block, struct buf *out)
{
    struct rig *r = current;
    uint32_t i = number_of(row);
    if (i == KEYS) return r->real->get(e, row, block, out);
    buf_clear(out);
    if (!block) return ENGINE_MISS;
    r->reads[keys_meta_db(row)][i]++, r->total++;
    for (uint32_t host = 0; host < r->c.nodes; host++)
        if (r->c.member[host].engine == e) world_delay_work(r->c.w, host, READ_MS * MILLISECOND);
    return i == r->unreadable ? ENGINE_E_IO : r->real->get(e, row, block, out);
}

/* Keeps no row in a block cache, and counts the reads of large ones. */
static enum engine_result uncached_get(struct engine *e, struct bytes row, bool block,
                                       struct buf *out)
{
    enum engine_result result = current->real->get(e, row, true, out);
    if (out->size < LARGE) return result;
    if (!block) return buf_clear(out), ENGINE_MISS;
    current->total++;
    return result;
}

static uint64_t all_misses(const struct rig *r)
{
    uint64_t misses = 0;
    for (uint32_t i = 0; i < r->c.nodes; i++) misses += r->c.member[i].node->stats.misses;
    return misses;
}

static void flush_all(struct rig *r)
{
    for (uint32_t i = 0; i < r->c.nodes; i++) {
        struct node *n = r->c.member[i].node;
        for (uint32_t g = 0; g < n->group_count; g++) (void)group_flush(n->group[g]);
    }
}

static void make_cold(struct rig *r)
{
    cluster_run(&r->c, 100);
    flush_all(r);
    cluster_run(&r->c, 1000);
    for (uint32_t i = 0; i < r->c.nodes; i++)
        value_cache_invalidate(r->c.member[i].node->cache, BYTES(""), BYTES("\xff\xff"));
    memset(r->reads, 0, sizeof r->reads);
    r->total = 0;
    r->misses_before = all_misses(r);
}

/* Each key has the number of its database as its value. */
static void rig_init(struct rig *r, uint32_t nodes, uint32_t groups)
{
    *(current = r) = (struct rig){.unreadable = KEYS};
    cluster_init(&r->c, nodes, groups, nodes);
    struct client *k = client_open(&r->c, 0);
    for (uint32_t db = 0; db < 2; db++) {
        struct buf line = {0};
        buf_printf(&line, "SELECT %u\r\nMSET", db);
        for (uint32_t i = 0; i < KEYS; i++) buf_printf(&line, " k%u %u", i, db);
        buf_printf(&line, "\r\n");
        client_send(k, buf_bytes(&line));
        client_expect(k, OK OK);
        buf_deinit(&line);
    }
    r->ops = *(r->real = r->c.member[0].engine->ops);
    r->ops.get = slow_get;
    for (uint32_t i = 0; i < nodes; i++) r->c.member[i].engine->ops = &r->ops;
    make_cold(r);
}

/* Sends `head`, then "BEFOREk0AFTER" and so on for `count` keys, then `tail` and CRLF. */
static void send_keys(struct client *k, const char *head, const char *before, const char *after,
                      uint32_t count, const char *tail)
{
    struct buf line = {0};
    buf_printf(&line, "%s", head);
    for (uint32_t i = 0; i < count; i++) buf_printf(&line, "%sk%u%s", before, i, after);
    buf_printf(&line, "%s\r\n", tail);
    client_send(k, buf_bytes(&line));
    buf_deinit(&line);
}

static void expect_many(struct client *k, const char *reply, uint32_t count)
{
    for (uint32_t i = 0; i < count; i++) client_expect(k, reply);
}

/* Checks that `keys` keys were read, each once on a node, in at most `rounds` waits per group. */
static void expect_parallel(struct rig *r, uint32_t keys, uint32_t rounds)
{
    assert_int_equal(r->total, keys);
    assert_in_range(all_misses(r) - r->misses_before, 1, rounds * r->c.member[0].node->group_count);
    make_cold(r);
}

#define V0 "$1\r\n0\r\n"
#define V1 "$1\r\n1\r\n"

TEST(a_pipeline_waits_for_one_read)
{
    struct rig r;
    rig_init(&r, 1, 1);
    struct client *k = client_open(&r.c, 0);
    uint64_t began = world_now(r.c.w);
    send_keys(k, "", "GET ", "\r\nGET k1\r\n", 32, "PING");
    expect_many(k, V0, 64);
    assert_in_range(world_now(r.c.w) - began, READ_MS * MILLISECOND, 2 * READ_MS * MILLISECOND);
    expect_parallel(&r, 32, 1);
    cluster_deinit(&r.c);
}

TEST(a_row_that_is_too_large_for_the_cache_is_not_loaded_again_and_again, CI)
{
    const char *lines[] = {"HGET h f", "HSETNX h f 1",
                           "EVAL return(#redis.call(ARGV[1],KEYS[1],ARGV[2])) 1 h HGET f"};
    struct rig r;
    SCOPED_BUF line = {0};
    rig_init(&r, 1, 1);
    struct client *k = client_open(&r.c, 0);
    buf_printf(&line, "*4\r\n$4\r\nHSET\r\n$1\r\nh\r\n$1\r\nf\r\n$%d\r\n%*s\r\n", LARGE, LARGE, "");
    client_send(k, buf_bytes(&line));
    client_expect(k, ":1\r\n");
    r.ops.get = uncached_get;
    value_cache_set_limit(r.c.member[0].node->cache, 256u << 10);
    for (size_t i = 0; i < sizeof lines / sizeof *lines; i++) {
        make_cold(&r);
        client_sendf(k, "%s", lines[i]);
        assert_int_not_equal(client_reply(k, &line).data[0], '-');
        assert_in_range(r.total, 1, 4);
    }
    cluster_deinit(&r.c);
}

TEST(a_read_at_a_cut_loads_the_keys_of_all_its_groups_in_parallel)
{
    struct rig r;
    rig_init(&r, 3, 4);
    struct client *k = client_open(&r.c, 0);
    for (uint64_t at_cut = 0; at_cut < 2; at_cut++) {
        send_keys(k, "MGET", " ", "", 64, "");
        client_expect(k, "*64\r\n"), expect_many(k, V0, 64);
        assert_int_equal(r.c.member[0].node->stats.read_index_reads, at_cut);
        expect_parallel(&r, 64, 1);
    }
    cluster_deinit(&r.c);
}

TEST(pipelines_and_multi_key_commands_are_read_in_parallel_through_any_node)
{
    for (uint32_t groups = 1; groups <= 4; groups += 3) {
        struct rig r;
        rig_init(&r, 3, groups);
        for (uint32_t node = 0; node < 3; node++) {
            struct client *k = client_open(&r.c, node);
            send_keys(k, "", "GET ", "\r\n", 64, "PING");
            expect_many(k, V0, 64), client_expect(k, "+PONG\r\n");
            /* A leader reads the first forwarded key alone. A miss on the client's node divides the
             * pipeline in two. */
            expect_parallel(&r, 64, groups == 1 ? 2 : 4);
            send_keys(k, "", "SET ", " 0\r\n", 64, "PING");
            expect_many(k, OK, 64), client_expect(k, "+PONG\r\n");
            expect_parallel(&r, 64, groups == 1 ? 2 : 4);
            send_keys(k, "MGET", " ", "", 64, "");
            client_expect(k, "*64\r\n"), expect_many(k, V0, 64);
            expect_parallel(&r, 64, 1);
            send_keys(k, "MSET", " ", " 0", 64, "");
            client_expect(k, OK);
            expect_parallel(&r, 64, 1);
            send_keys(k, "MULTI\r\n", "GET ", "\r\n", 64, "EXEC");
            client_expect(k, OK), expect_many(k, QUEUED, 64);
            client_expect(k, "*64\r\n"), expect_many(k, V0, 64);
            expect_parallel(&r, 64, 1);
        }
        cluster_deinit(&r.c);
    }
}

TEST(a_prefetch_follows_select)
{
    struct rig r;
    rig_init(&r, 1, 1);
    struct client *k = client_open(&r.c, 0);
    client_check(k, "GET k0\r\nSELECT 1\r\nGET k1\r\nSELECT 0\r\nGET k2", V0 OK V1 OK V0);
    assert_int_equal(r.reads[1][1], 1);
    expect_parallel(&r, 3, 1);
    cluster_deinit(&r.c);
}

TEST(a_prefetch_reads_only_what_the_client_may_read)
{
    struct rig r;
    struct buf reply = {0};
    rig_init(&r, 1, 1);
    struct client *admin = client_open(&r.c, 0), *k = client_open(&r.c, 0);
    client_check(admin, "ACL SETUSER ann on >pw ~k1* +@all\r\nCONFIG SET requirepass x", OK OK);
    client_check(k, "AUTH ann pw\r\nGET k1\r\nGET k2\r\nGET k10", OK V0);
    assert_true(bytes_starts_with(client_reply(k, &reply), "-NOPERM"));
    client_expect(k, V0);
    expect_parallel(&r, 2, 1);

    /* RESET ends the authentication. */
    client_check(k, "GET k1\r\nRESET\r\nGET k10", V0 "+RESET\r\n");
    assert_true(bytes_starts_with(client_reply(k, &reply), "-NOAUTH"));
    client_sendf(k, "GET k11\r\nGET k12");
    cluster_run(&r.c, 2 * READ_MS);
    expect_parallel(&r, 1, 1);
    buf_deinit(&reply);
    cluster_deinit(&r.c);
}

TEST(a_prefetch_looks_ahead_by_a_limited_number_of_keys)
{
    struct rig r;
    rig_init(&r, 1, 1);
    struct client *k = client_open(&r.c, 0);
    send_keys(k, "GET k0\r\nBLPOP none 0\r\n", "GET ", "\r\n", KEYS, "");
    client_expect(k, V0);
    assert_in_range(r.total, 200, 257);
    cluster_deinit(&r.c);
}

/* The old rows have been read when the change arrives, and the change has left the memtable when
 * they reach the cache. */
TEST(a_change_during_a_prefetch_is_not_undone)
{
    static const struct {
        const char *change, *reply, *value;
    } cases[] = {{"SET k1 new", OK, "$3\r\nnew\r\n"},
                 {"DEL k1", ":1\r\n", NIL},
                 {"FLUSHDB", OK, NIL},
                 {"FLUSHALL", OK, NIL}};
    for (size_t i = 0; i < sizeof cases / sizeof *cases; i++) {
        struct rig r;
        struct buf reply = {0};
        rig_init(&r, 1, 1);
        struct client *k = client_open(&r.c, 0), *writer = client_open(&r.c, 0);
        client_sendf(k, "GET k0\r\nGET k1");
        cluster_run(&r.c, 60);
        assert_int_equal(r.reads[0][1], 1);
        r.c.member[0].engine->ops = r.real;
        client_check(writer, cases[i].change, cases[i].reply);
        flush_all(&r);
        assert_int_equal(k->got.size, 0);
        cluster_run(&r.c, READ_MS);
        (void)client_reply(k, &reply);
        client_expect(k, cases[i].value);
        client_check(writer, "GET k1", cases[i].value);
        buf_deinit(&reply);
        cluster_deinit(&r.c);
    }
}

TEST(a_client_or_its_node_may_go_away_during_a_prefetch)
{
    struct rig r;
    rig_init(&r, 3, 1);
    uint32_t leader = cluster_leader(&r.c, 0);
    for (uint32_t node = 0; node < 3; node++) {
        struct client *k = client_open(&r.c, node);
        send_keys(k, "", "GET ", "\r\n", 200, "");
        cluster_run(&r.c, node == leader ? 60 : READ_MS + 120);
        assert_true(r.total > 1);
        client_close(k);
        cluster_run(&r.c, 20 * READ_MS);
        assert_int_equal(r.c.member[leader].node->router.request_count, 0);
        make_cold(&r);
    }
    struct client *k = client_open(&r.c, cluster_other(&r.c, 0));
    send_keys(k, "MGET", " ", "", 200, "");
    cluster_run(&r.c, 60);
    assert_true(r.total > 1);
    cluster_kill(&r.c, leader);
    client_expect(k, "*200\r\n"), expect_many(k, V0, 200);
    cluster_deinit(&r.c);
}

TEST(a_read_error_in_a_prefetched_key_matters_only_if_the_key_is_used)
{
    struct rig r;
    struct buf reply = {0};
    rig_init(&r, 1, 1);
    r.unreadable = 1;
    struct client *k = client_open(&r.c, 0);
    client_check(k, "GET k0\r\nMULTI\r\nGET k1\r\nDISCARD\r\nGET k2", V0 OK QUEUED OK V0);
    assert_int_equal(r.reads[0][1], 1);
    assert_int_equal(r.c.member[0].node->group[0]->rebuild.suspect, 0);
    client_sendf(k, "GET k1");
    assert_true(bytes_starts_with(client_reply(k, &reply), "-IOERR"));
    buf_deinit(&reply);
    cluster_deinit(&r.c);
}
