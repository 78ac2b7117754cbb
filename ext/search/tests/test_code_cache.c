/* The leader's cache of vector codes (ext/search/node/code_cache.h), on simulated clusters. The
 * documents are points on a line, and each search is compared with a model of them. */
#include "node/cluster.h"
#include "node/core/memory_budget.h"
#include "redis/protocol/reply_parse.h"

#define OK   "+OK\r\n"
#define KEYS 3000
#define K    3

struct fixture {
    struct io_ops ops; /* of the leader of group 0, while its pool is held */
    const struct io_ops *real_ops;
    struct io *io;
    struct io_work *held;

    struct cluster c;
    struct client *k;
    struct buf reply;
    struct prng random;
    int x[KEYS]; /* the model: the position of each document, or 0 */
};

static void create_index(struct fixture *f)
{
    client_check(f->k, "FT.CREATE i SCHEMA v VECTOR FLAT 6 TYPE FLOAT32 DIM 1 DISTANCE_METRIC L2",
                 OK);
}

static void set_up(struct fixture *f, uint32_t groups, bool offloads)
{
    *f = (struct fixture){0};
    prng_init(&f->random, 1);
    cluster_prepare(&f->c, 3, groups, 3);
    for (uint32_t i = 0; i < 3; i++) {
        if (offloads) f->c.member[i].config.inline_read_ns = 1;
        cluster_start(&f->c, i);
    }
    cluster_settle(&f->c);
    cluster_run(&f->c, 5000);
    f->k = client_open(&f->c, cluster_leader(&f->c, 0));
    /* The tests need pipelined writes that each leader evaluates by itself. */
    client_check(f->k, "CONFIG SET ordered-pipelines no", "+OK\r\n");
    create_index(f);
}

static void tear_down(struct fixture *f)
{
    cluster_deinit(&f->c);
    buf_deinit(&f->reply);
}

/* ---- commands ---- */

struct literal {
    char text[20];
};

/* Returns the vector as a quoted argument of an inline command. */
static struct literal literal_of(int x)
{
    struct literal l;
    uint8_t b[4];
    memcpy(b, &(float){(float)x}, sizeof b);
    snprintf(l.text, sizeof l.text, "\"\\x%02x\\x%02x\\x%02x\\x%02x\"", b[0], b[1], b[2], b[3]);
    return l;
}

static void send_write(struct fixture *f, struct client *k, uint32_t key, int x)
{
    f->x[key] = x;
    if (x)
        client_sendf(k, "HSET %04u v %s", key, literal_of(x).text);
    else
        client_sendf(k, "DEL %04u", key);
}

static void write_one(struct fixture *f, uint32_t key, int x)
{
    send_write(f, f->k, key, x);
    assert_int_equal(client_reply(f->k, &f->reply).data[0], ':');
}

/* Moves or deletes the first `keys` documents. */
static void write_random(struct fixture *f, uint32_t keys)
{
    for (uint32_t i = 0; i < keys; i++)
        send_write(f, f->k, i,
                   prng_below(&f->random, 5) ? 1 + (int)prng_below(&f->random, 999) : 0);
    for (uint32_t i = 0; i < keys; i++)
        assert_int_equal(client_reply(f->k, &f->reply).data[0], ':');
}

/* Sends a search, and sets `expected` to the model's reply. */
static void send_search(struct fixture *f, struct client *k, int x, struct buf *expected)
{
    bool taken[KEYS] = {0};
    client_sendf(
        k, "FT.SEARCH i \"*=>[KNN %d @v $q AS d]\" PARAMS 2 q %s SORTBY d NOCONTENT DIALECT 2", K,
        literal_of(x).text);
    buf_printf(expected, "*%d\r\n:%d\r\n", K + 1, K);
    for (int n = 0; n < K; n++) {
        int best = -1;
        for (int i = 0; i < KEYS; i++)
            if (f->x[i] && !taken[i] && (best < 0 || abs(f->x[i] - x) < abs(f->x[best] - x)))
                best = i;
        taken[best] = true;
        buf_printf(expected, "$4\r\n%04d\r\n", best);
    }
    buf_u8(expected, 0);
}

static void expect_result(struct fixture *f, struct client *k, struct buf *expected)
{
    EXPECT_BYTES(client_reply(k, &f->reply), (const char *)expected->data);
    buf_deinit(expected);
}

static void check_search(struct fixture *f, int x)
{
    struct buf expected = {0};
    send_search(f, f->k, x, &expected);
    expect_result(f, f->k, &expected);
}

/* Returns the sum of the field vector_cache_NAME over all running nodes. */
static uint64_t cache_info(struct fixture *f, const char *name)
{
    uint64_t sum = 0;
    char label[64];
    int size = snprintf(label, sizeof label, "vector_cache_%s:", name);
    for (uint32_t i = 0; i < f->c.nodes; i++) {
        if (!f->c.member[i].node) continue;
        struct client *k = client_open(&f->c, i);
        client_sendf(k, "INFO search");
        struct bytes text = client_reply(k, &f->reply);
        const char *at = memmem(text.data, text.size, label, (size_t)size);
        assert_non_null(at);
        sum += strtoull(at + size, NULL, 10);
        client_close(k);
    }
    return sum;
}

/* Expects that searches fill the cache with all documents, and are right before and after. */
static void check_cache(struct fixture *f)
{
    uint64_t documents = 0;
    for (int i = 0; i < KEYS; i++) documents += f->x[i] != 0;
    for (int x = 0; x <= 1000; x += 125) {
        check_search(f, x);
        cluster_run(&f->c, 50);
    }
    assert_int_equal(cache_info(f, "vectors"), documents);
}

/* ---- delaying the pool ---- */

static void hold_work(struct io *io, struct io_work *w)
{
    struct fixture *f = (struct fixture *)io->ops;
    if (w->read) return f->real_ops->work(io, w);
    f->held = w;
    io->ops = f->real_ops;
}

/* Delays the next search or fill of the leader of group 0 until release_pool. */
static void hold_pool(struct fixture *f)
{
    cluster_run(&f->c, 1000); /* otherwise the saving of the cluster map could be held instead */
    f->io = f->c.member[cluster_leader(&f->c, 0)].node->io;
    f->real_ops = f->io->ops;
    f->ops = *f->real_ops;
    f->ops.work = hold_work;
    f->io->ops = &f->ops;
}

static void release_pool(struct fixture *f)
{
    assert_non_null(f->held);
    io_work(f->io, f->held);
}

/* ---- tests ---- */

TEST(the_cache_follows_writes_compactions_splits_merges_and_failovers, CI)
{
    for (int offloads = 0; offloads < 2; offloads++) {
        struct fixture f;
        set_up(&f, 1, offloads);
        write_random(&f, 100);
        assert_int_equal(cache_info(&f, "fields"), 0);
        for (int round = 0; round < 4; round++) check_cache(&f), write_random(&f, 100);
        assert_in_range(cache_info(&f, "fills"), 2, 3);
        client_check(f.k, "SYNOD GROUP SPLIT 0 5000", ":1\r\n");
        cluster_run(&f.c, 5000);
        check_cache(&f);
        client_check(f.k, "SYNOD GROUP SPLIT 1 10000", ":2\r\n");
        cluster_run(&f.c, 5000);
        check_cache(&f), write_random(&f, 100), check_cache(&f);
        assert_int_equal(cache_info(&f, "fields"), 3);
        client_check(f.k, "SYNOD GROUP MERGE 1", ":2\r\n");
        cluster_run(&f.c, 10000);
        write_random(&f, 50), check_cache(&f);
        assert_int_equal(cache_info(&f, "fields"), 2);
        cluster_resign(&f.c, cluster_leader(&f.c, 0));
        cluster_run(&f.c, 1000);
        assert_true(cache_info(&f, "fields") < 2);
        write_random(&f, 50), check_cache(&f);
        tear_down(&f);
    }
}

TEST(a_drop_a_flush_and_writes_without_searches_end_a_table)
{
    struct fixture f;
    set_up(&f, 2, false);
    write_random(&f, 20), check_cache(&f);
    client_check(f.k, "FT.DROPINDEX i", OK);
    cluster_run(&f.c, 100); /* the reply does not wait for the other group to apply the commit */
    assert_int_equal(cache_info(&f, "fields"), 0);
    write_random(&f, 20), create_index(&f), check_cache(&f);
    for (int round = 0; round < 60; round++) write_random(&f, 20);
    assert_int_equal(cache_info(&f, "fields"), 0);
    check_cache(&f);
    client_check(f.k, "FLUSHALL", OK);
    cluster_run(&f.c, 100); /* the reply can precede a group's own commit of the flush */
    assert_int_equal(cache_info(&f, "fields"), 0);
    create_index(&f), write_random(&f, 20), check_cache(&f);
    tear_down(&f);
}

TEST(a_pinned_search_sees_no_later_write_even_if_its_table_is_dropped)
{
    for (uint32_t run = 0; run < 4; run++) {
        struct fixture f;
        struct buf expected = {0};
        set_up(&f, 1, true);
        write_random(&f, 30), check_cache(&f);
        struct client *reader = client_open(&f.c, run % 3);
        hold_pool(&f);
        send_search(&f, reader, 500, &expected);
        cluster_run(&f.c, 50);
        for (uint32_t i = 0; i < 30; i++)
            write_one(&f, i, i % 2 ? 0 : 2000), write_one(&f, 30 + i, 500);
        if (run % 2) client_check(f.k, "FLUSHALL", OK);
        if (run == 2) cluster_resign(&f.c, cluster_leader(&f.c, 0)), cluster_run(&f.c, 200);
        assert_int_equal(reader->got.size, 0);
        release_pool(&f);
        expect_result(&f, reader, &expected);
        tear_down(&f);
    }
}

/* The larger number of writes is replayed on the pool. */
TEST(a_fill_misses_no_pending_or_concurrent_write)
{
    for (uint32_t writes = 10; writes <= KEYS; writes *= KEYS / 10) {
        struct fixture f;
        struct buf expected = {0};
        set_up(&f, 1, false);
        write_random(&f, 20);
        for (uint32_t n = 0; n < 3; n++) world_disk(f.c.w, n)->write_ns = 50 * MS;
        hold_pool(&f);
        send_write(&f, f.k, KEYS - 1, 500);
        send_search(&f, f.k, 500, &expected);
        client_expect(f.k, ":1\r\n");
        expect_result(&f, f.k, &expected);
        for (uint32_t n = 0; n < 3; n++) world_disk(f.c.w, n)->write_ns = 1 * MS;
        cluster_run(&f.c, 100);
        write_random(&f, writes - 1);
        release_pool(&f);
        cluster_run(&f.c, 100);
        uint64_t vectors = cache_info(&f, "vectors");
        check_cache(&f);
        assert_int_equal(cache_info(&f, "vectors"), vectors);
        tear_down(&f);
    }
}

TEST(a_fill_that_outlives_its_term_is_discarded)
{
    struct fixture f;
    set_up(&f, 1, false);
    write_random(&f, 20);
    hold_pool(&f);
    check_search(&f, 500);
    cluster_run(&f.c, 50);
    cluster_resign(&f.c, cluster_leader(&f.c, 0));
    cluster_run(&f.c, 200);
    release_pool(&f);
    cluster_run(&f.c, 50);
    assert_int_equal(cache_info(&f, "fills"), 0);
    check_cache(&f);
    tear_down(&f);
}

TEST(the_cache_stays_within_the_memory_budget)
{
    struct fixture f;
    set_up(&f, 1, false);
    write_random(&f, 1000), check_cache(&f);
    struct node *n = f.c.member[cluster_leader(&f.c, 0)].node;
    n->config.budget_bytes = 2 * cache_info(&f, "bytes");
    for (int i = 0; i < 3; i++) check_search(&f, 500), cluster_run(&f.c, 6000);
    assert_int_equal(cache_info(&f, "bytes"), 0);
    assert_int_equal(cache_info(&f, "refusals"), 2);
    n->config.budget_bytes *= 4;
    cluster_run(&f.c, 10000);
    check_cache(&f);
    tear_down(&f);
}
