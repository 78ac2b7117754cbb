/* Tests each guarantee of store/layers.h on both storage engines. test_layers_model.c has the
 * randomized test. */
#include "world.h"
#include "store/cache.h"
#include "store/fetch.h"
#include "base/prng.h"

#include <pthread.h>

/* Runs the body for both engines. */
#define BOTH(w, miss)                                                                              \
    for (int rocks_ = 0; rocks_ < 2; rocks_++)                                                     \
        for (struct world w, *once_ = (world_init(&w, rocks_, miss, 1), &w); once_;                \
             once_ = NULL, world_deinit(&w))

TEST(only_flushed_writes_survive_a_crash)
{
    BOTH(w, 0)
    {
        struct buf record = {0};
        assert_int_equal(layers_flushed_record(w.layers, &record), ENGINE_ABSENT);
        world_put(&w, 1, "a1", "one");
        world_put(&w, 2, "a2", "two");
        world_put(&w, 3, "a3", "pending");
        world_flush(&w, 2, "at 2");
        EXPECT_BYTES(world_get(&w, "a3", true), "pending");
        layers_set_applied(w.layers, 3);

        world_crash(&w);
        assert_int_equal(layers_flushed_record(w.layers, &record), ENGINE_FOUND);
        EXPECT_BYTES(buf_bytes(&record), "at 2");
        EXPECT_BYTES(world_get(&w, "a1", true), "one");
        EXPECT_BYTES(world_get(&w, "a2", true), "two");
        EXPECT_BYTES(world_get(&w, "a3", true), "(absent)");
        buf_deinit(&record);
    }
}

TEST(a_running_flush_hides_no_data_and_a_second_one_is_rejected)
{
    BOTH(w, 0)
    {
        world_put(&w, 1, "a1", "one");
        assert_true(layers_flush(w.layers, 1, BYTES("r")));
        assert_true(layers_flushing(w.layers));
        EXPECT_BYTES(world_get(&w, "a1", true), "one");
        world_put(&w, 2, "a1", "new");
        assert_false(layers_flush(w.layers, 2, BYTES("r")));
        pool_run(&w.pool);
        EXPECT_BYTES(world_get(&w, "a1", true), "new");
        assert_int_equal(w.reports, 0);
        pool_finish(&w.pool);
        assert_int_equal(w.flushed, 1);
        EXPECT_BYTES(world_get(&w, "a1", true), "new");
        world_flush(&w, 2, "r");
        /* Nothing changed since the last flush. */
        assert_false(layers_flush(w.layers, 2, BYTES("r")));
        world_flush(&w, 3, "r"); /* Only the position has advanced. */
    }
}

TEST(a_failed_flush_keeps_its_memtable_and_the_next_call_retries)
{
    struct world w;
    world_init(&w, false, 0, 1);
    world_put(&w, 1, "a1", "one");
    engine_mem_set_full(w.disk, true);
    assert_true(layers_flush(w.layers, 1, BYTES("at 1")));
    pool_finish(&w.pool);
    assert_int_equal(w.error, -28); /* -ENOSPC */
    EXPECT_BYTES(world_get(&w, "a1", true), "one");
    world_put(&w, 2, "a2", "two");

    engine_mem_set_full(w.disk, false);
    assert_true(layers_flush(w.layers, 2, BYTES("at 2")));
    pool_finish(&w.pool);
    assert_int_equal(w.error, 0);
    assert_int_equal(w.flushed, 1); /* The old memtable is flushed first, with its own record. */
    world_flush(&w, 2, "at 2");
    world_deinit(&w);
}

TEST(a_wipe_replaces_the_memtable_of_a_failed_flush)
{
    struct world w;
    world_init(&w, false, 0, 1);
    world_put(&w, 1, "a1", "one");
    engine_mem_set_full(w.disk, true);
    assert_true(layers_flush(w.layers, 1, BYTES("at 1")));
    pool_finish(&w.pool);
    layers_wipe(w.layers, 2);
    world_put(&w, 2, "a2", "two");

    engine_mem_set_full(w.disk, false);
    assert_true(layers_flush(w.layers, 2, BYTES("at 2")));
    pool_finish(&w.pool);
    assert_int_equal(w.flushed, 2);
    EXPECT_BYTES(layers_record(w.layers), "at 2");
    EXPECT_BYTES(world_get(&w, "a2", true), "two");
    struct bytes value;
    assert_int_equal(layers_get(w.layers, BYTES("a1"), true, &value), ENGINE_ABSENT);
    world_deinit(&w);
}

TEST(a_wipe_hides_all_layers_at_once_and_the_flush_carries_it)
{
    BOTH(w, 0)
    {
        world_put(&w, 1, "a1", "engine");
        world_flush(&w, 1, "r");
        world_put(&w, 2, "a2", "frozen");
        assert_true(layers_flush(w.layers, 2, BYTES("r")));
        world_put(&w, 3, "a3", "recent");
        EXPECT_BYTES(world_get(&w, "a1", true), "engine"); /* The value is now cached. */
        layers_wipe(w.layers, 4);
        world_put(&w, 4, "a4", "after");
        for (int i = 0; i < 2; i++) {
            EXPECT_BYTES(world_get(&w, "a1", true), "(absent)");
            EXPECT_BYTES(world_get(&w, "a2", true), "(absent)");
            EXPECT_BYTES(world_get(&w, "a3", true), "(absent)");
            EXPECT_BYTES(world_get(&w, "a4", true), "after");
            struct bytes value;
            uint64_t position;
            (void)layers_get_at(w.layers, BYTES("a1"), true, &value, &position);
            assert_int_equal(position, i == 0 ? 4 : 0);
            if (i == 0) pool_finish(&w.pool), world_flush(&w, 4, "r");
        }
        world_crash(&w);
        EXPECT_BYTES(world_get(&w, "a1", true), "(absent)");
        EXPECT_BYTES(world_get(&w, "a4", true), "after");
    }
}

TEST(a_dropped_wipe_brings_everything_back)
{
    BOTH(w, 0)
    {
        world_put(&w, 1, "a1", "engine");
        world_flush(&w, 1, "r");
        world_put(&w, 2, "a2", "recent");
        layers_set_applied(w.layers, 2);
        layers_wipe(w.layers, 3);
        EXPECT_BYTES(world_get(&w, "a1", true), "(absent)");
        layers_drop_pending(w.layers);
        EXPECT_BYTES(world_get(&w, "a1", true), "engine");
        EXPECT_BYTES(world_get(&w, "a2", true), "recent");
    }
}

static bool count_keys(void *ctx, struct bytes key, struct bytes value)
{
    (void)key, (void)value;
    ++*(uint64_t *)ctx;
    return true;
}

static uint64_t engine_keys(struct engine *e)
{
    struct engine_iter *it;
    struct bytes key, value;
    uint64_t keys = 0;
    assert_int_equal(engine_iter_new(e, BYTES("a"), BYTES("z"), false, true, &it), ENGINE_FOUND);
    while (engine_iter_next(e, it, &key, &value) == ENGINE_FOUND) keys++;
    engine_iter_free(e, it);
    return keys;
}

TEST(digests_are_equal_however_the_data_is_layered_and_whether_or_not_trash_was_removed)
{
    BOTH(w, 0)
    {
        uint64_t digest[4], keys[4];
        world_put(&w, 1, "a1", "one");
        world_put(&w, 2, "s/1/a", "member");
        world_put(&w, 2, "s/1/b", "member");
        world_put(&w, 3, "s/2/a", "member");
        layers_set_applied(w.layers, 3);
        assert_int_equal(layers_digest(w.layers, &digest[0], &keys[0]), ENGINE_FOUND);
        assert_int_equal(keys[0], 4);

        world_flush(&w, 3, "r");
        assert_int_equal(layers_digest(w.layers, &digest[1], &keys[1]), ENGINE_FOUND);
        assert_true(digest[0] == digest[1]);
        layers_trash(w.layers, 4, BYTES("s/1/"));
        assert_int_equal(layers_digest(w.layers, &digest[1], &keys[1]), ENGINE_FOUND);
        assert_true(digest[0] == digest[1]); /* The trash is still pending. */

        layers_set_applied(w.layers, 4);
        assert_int_equal(layers_digest(w.layers, &digest[1], &keys[1]),
                         ENGINE_FOUND); /* The trash is recorded in the memtable. */
        assert_true(digest[0] != digest[1]);
        assert_int_equal(keys[1], 2);
        assert_true(layers_flush(w.layers, 4, BYTES("r")));
        assert_int_equal(layers_digest(w.layers, &digest[2], &keys[2]),
                         ENGINE_FOUND); /* The trash is in the immutable memtable. */
        assert_int_equal(engine_keys(w.engine), 4);
        pool_finish(&w.pool);
        assert_int_equal(layers_digest(w.layers, &digest[3], &keys[3]),
                         ENGINE_FOUND); /* The engine has deleted the rows. */
        assert_int_equal(engine_keys(w.engine), 2);
        assert_true(digest[1] == digest[2] && digest[2] == digest[3]);
        assert_int_equal(keys[3], 2);

        world_put(&w, 5, "a1", "two");
        layers_set_applied(w.layers, 5);
        assert_int_equal(layers_digest(w.layers, &digest[2], &keys[2]), ENGINE_FOUND);
        assert_true(digest[2] != digest[3]);
    }
}

static void fetched(void *ctx, struct layers_fetch *f)
{
    (void)f;
    ++*(int *)ctx;
}

static int fetch(struct world *w, const char *lo, const char *hi, bool reverse)
{
    int done = 0;
    struct layers_fetch f = {.reverse = reverse, .done = fetched, .ctx = &done};
    buf_append_bytes(&f.lo, bytes_str(lo));
    buf_append_bytes(&f.hi, bytes_str(hi));
    layers_fetch(w->layers, &f);
    assert_int_equal(done, 0); /* The callback never runs inside the call. */
    pool_finish(&w->pool);
    assert_true(f.result == ENGINE_FOUND || f.result == ENGINE_ABSENT);
    buf_deinit(&f.lo);
    buf_deinit(&f.hi);
    return done;
}

TEST(a_read_that_would_wait_for_the_disk_misses_is_fetched_and_then_hits)
{
    BOTH(w, 1000000)
    {
        world_put(&w, 1, "a1", "one");
        world_put(&w, 1, "a2", "two");
        world_flush(&w, 1, "r");
        world_crash(&w); /* Empties the caches, except the kernel's. */
        cache_fetch_state(w.cache)->paged_reads = FETCH_PAGED_READS_MAX;
        EXPECT_BYTES(world_get(&w, "a1", false), "(miss)");
        assert_int_equal(fetch(&w, "a1", "", false), 1);
        EXPECT_BYTES(world_get(&w, "a1", false), "one");

        uint64_t keys = 0;
        world_crash(&w);
        assert_int_equal(
            layers_range(w.layers, BYTES("a"), BYTES("b"), false, false, count_keys, &keys),
            ENGINE_MISS);
        assert_int_equal(fetch(&w, "a", "b", false), 1);
        assert_int_equal(
            layers_range(w.layers, BYTES("a"), BYTES("b"), false, false, count_keys, &keys),
            ENGINE_ABSENT);
        assert_int_equal(keys, 2);
    }
}

static bool count_one(void *ctx, struct bytes key, struct bytes value)
{
    (void)key, (void)value;
    ++*(int *)ctx;
    return true;
}

static void pin_holds(const struct layers_pin *p, int keys)
{
    int seen = 0;
    assert_int_equal(layers_pin_range(p, BYTES("a"), BYTES("z"), count_one, &seen), ENGINE_ABSENT);
    assert_int_equal(seen, keys);
}

static void pin_has(const struct layers_pin *p, const char *const *pairs)
{
    struct engine_iter *scan = NULL;
    struct bytes value;
    for (; *pairs; pairs += 2) { /* The keys may be in any order. */
        enum engine_result r =
            layers_pin_get(p, &scan, BYTES("a"), BYTES("z"), bytes_str(pairs[0]), &value);
        assert_int_equal(r, *pairs[1] ? ENGINE_FOUND : ENGINE_ABSENT);
        if (r == ENGINE_FOUND) assert_true(bytes_equal(value, bytes_str(pairs[1])));
    }
    layers_pin_scan_end(p, scan);
}

TEST(a_pin_is_detached_by_a_copy_if_it_is_small_and_by_a_flush_if_not)
{
    BOTH(w, 0)
    {
        static char large[LAYERS_PIN_COPY_MAX + 1];
        memset(large, 'v', sizeof large - 1);
        world_put(&w, 1, "a1", "one");
        world_put(&w, 1, "a2", "two");
        world_flush(&w, 1, "r");
        world_put(&w, 2, "a3", "three");
        layers_del(w.layers, 2, BYTES("a1"));
        layers_set_applied(w.layers, 2);
        struct layers_pin *small = layers_pin_new(w.layers);
        world_put(&w, 3, "a4", "later");
        layers_del(w.layers, 3, BYTES("a2"));
        layers_set_applied(w.layers, 3);
        assert_true(layers_pin_detach(small));
        assert_false(layers_flushing(w.layers));
        world_put(&w, 4, "a3", large);
        layers_set_applied(w.layers, 4);
        struct layers_pin *big = layers_pin_new(w.layers);
        assert_false(layers_pin_detach(big));
        assert_true(layers_flush(w.layers, 4, BYTES("r")));
        assert_true(layers_pin_detach(big));
        pool_finish(&w.pool);
        pin_holds(small, 2); /* a2 and a3 */
        pin_has(small, (const char *const[]){"a3", "three", "a2", "two", "a1", "", "a4", "", "a0",
                                             "", "b", "", "a2", "two", NULL});
        pin_holds(big, 2); /* a3 and a4 */
        layers_wipe(w.layers, 5);
        layers_set_applied(w.layers, 5);
        struct layers_pin *wiped = layers_pin_new(w.layers);
        assert_false(layers_pin_detach(wiped)); /* A copy would not hide the lower layers. */
        pin_holds(wiped, 0);
        pin_has(wiped, (const char *const[]){"a2", "", "a3", "", NULL});
        layers_pin_free(small), layers_pin_free(big), layers_pin_free(wiped);
    }
}

static const struct engine_ops *real_ops;
static int rows_read;

static enum engine_result counting_iter_next(struct engine_iter *it, struct bytes *key,
                                             struct bytes *value)
{
    rows_read++;
    return real_ops->iter_next(it, key, value);
}

TEST(a_range_fetch_stops_at_its_limit_of_bytes)
{
    BOTH(w, 0)
    {
        for (char key[] = "a0"; key[1] <= '9'; key[1]++) world_put(&w, 1, key, "8 bytes.");
        world_flush(&w, 1, "r");
        struct engine_ops counting = *(real_ops = w.engine->ops);
        counting.iter_next = counting_iter_next;
        w.engine->ops = &counting;
        int done = rows_read = 0;
        struct layers_fetch f = {.bytes_max = 25, .done = fetched, .ctx = &done};
        buf_append(&f.lo, "a0", 2), buf_append(&f.hi, "az", 2);
        layers_fetch(w.layers, &f);
        pool_finish(&w.pool);
        w.engine->ops = real_ops;
        assert_int_equal(f.result, ENGINE_FOUND);
        assert_int_equal(rows_read, 3);
        buf_deinit(&f.lo), buf_deinit(&f.hi);
    }
}

/* A worker reads the old value, the key is then overwritten and flushed, and only then does the
 * read complete. The cache must not store the old value. */
TEST(a_late_fetch_does_not_cache_an_overwritten_value)
{
    BOTH(w, 0)
    {
        world_put(&w, 1, "a1", "old");
        world_put(&w, 1, "a2", "other");
        world_flush(&w, 1, "r");
        EXPECT_BYTES(world_get(&w, "a2", true), "other"); /* Makes the cache nonempty. */
        int done = 0;
        struct layers_fetch f = {.done = fetched, .ctx = &done};
        buf_append(&f.lo, "a1", 2);
        layers_fetch(w.layers, &f);
        pool_run(&w.pool); /* The worker has read "old". */
        world_put(&w, 2, "a1", "new");
        assert_true(layers_flush(w.layers, 2, BYTES("r")));
        struct io_work *read = w.pool.queue[0]; /* Delays the read's callback. */
        w.pool.queue[0] = w.pool.queue[1];
        w.pool.count = 1;
        w.pool.ran = 0;
        pool_finish(&w.pool);
        assert_int_equal(w.flushed, 2);
        read->done(read->ctx);
        assert_int_equal(done, 1);
        EXPECT_BYTES(world_get(&w, "a1", true), "new");
        buf_deinit(&f.lo);
    }
}

TEST(borrowed_values_outlive_eviction_until_the_loop_iteration_ends)
{
    BOTH(w, 0)
    {
        static char text[200][1001];
        char key[8];
        struct bytes value[200];
        for (int i = 0; i < 200; i++) {
            memset(text[i], 'a' + i % 26, 1000);
            (void)snprintf(key, sizeof key, "a%03d", i);
            world_put(&w, 1, key, text[i]);
        }
        world_flush(&w, 1, "r");
        for (int i = 0; i < 200; i++)
            (void)snprintf(key, sizeof key, "a%03d", i), value[i] = world_get(&w, key, true);
        for (int i = 0; i < 200; i++) EXPECT_BYTES(value[i], text[i]);
        value_cache_end_iteration(w.cache);
        struct value_cache_stats stats;
        value_cache_stats(w.cache, &stats);
        assert_true(stats.entries > 20 && stats.bytes <= 64u << 10);
        EXPECT_BYTES(world_get(&w, "a199", false), text[199]);
        value_cache_stats(w.cache, &stats);
        assert_int_equal(stats.hits, 1);
    }
}

TEST(layers_work_without_a_cache)
{
    BOTH(w, 0)
    {
        world_put(&w, 1, "a1", "one");
        world_flush(&w, 1, "r");
        struct layers_options o = {.io = &w.pool.io,
                                   .engine = w.engine,
                                   .lo = BYTES("a"),
                                   .hi = BYTES("z"),
                                   .applied_key = APPLIED_KEY,
                                   .flushed = world_flushed,
                                   .ctx = &w};
        struct layers *bare = layers_new(&o);
        struct bytes one, again;
        assert_int_equal(layers_get(bare, BYTES("a1"), true, &one), ENGINE_FOUND);
        assert_int_equal(layers_get(bare, BYTES("a1"), true, &again), ENGINE_FOUND);
        EXPECT_BYTES(one, "one");
        EXPECT_BYTES(again, "one");
        layers_put(bare, 2, BYTES("a1"), BYTES("two"));
        assert_int_equal(layers_get(bare, BYTES("a1"), true, &one), ENGINE_FOUND);
        EXPECT_BYTES(one, "two");
        layers_free(bare);
    }
}

/* A value that fits into no cache would miss forever. The caller's last resort, a blocking read,
 * must still succeed. */
TEST(a_value_larger_than_every_cache_is_still_read, CI)
{
    BOTH(w, 0)
    {
        size_t size = 20u << 20;
        uint8_t *large = malloc(size);
        struct prng r;
        prng_init(&r, 1);
        for (size_t i = 0; i < size; i++) large[i] = (uint8_t)prng_u64(&r);
        layers_put(w.layers, 1, BYTES("a1"), bytes_of(large, size));
        world_flush(&w, 1, "r");
        world_crash(&w);
        assert_int_equal(fetch(&w, "a1", "", false), 1);
        struct bytes value;
        assert_int_equal(layers_get(w.layers, BYTES("a1"), true, &value), ENGINE_FOUND);
        assert_true(bytes_equal(value, bytes_of(large, size)));
        value_cache_end_iteration(w.cache);
        free(large);
    }
}

static void *run_work(void *ctx)
{
    struct io_work *work = ctx;
    work->run(work->ctx);
    return NULL;
}

/* As with a real worker pool, another thread flushes the immutable memtable while this thread reads
 * it and writes to the active memtable. */
TEST(a_flush_on_another_thread_disturbs_no_reader)
{
    BOTH(w, 0)
    {
        char key[16], value[16];
        for (uint64_t round = 1; round <= 5; round++) {
            for (int i = 0; i < 3000; i++) {
                (void)snprintf(key, sizeof key, "a%04d", i);
                (void)snprintf(value, sizeof value, "%d", i + (int)round);
                world_put(&w, round, key, value);
            }
            assert_true(layers_flush(w.layers, round, BYTES("r")));
            pthread_t thread;
            assert_int_equal(pthread_create(&thread, NULL, run_work, w.pool.queue[0]), 0);
            for (int i = 0; i < 3000; i++) {
                (void)snprintf(key, sizeof key, "a%04d", i);
                (void)snprintf(value, sizeof value, "%d", i + (int)round);
                EXPECT_BYTES(world_get(&w, key, true), value);
                (void)snprintf(key, sizeof key, "b%04d", i);
                EXPECT_BYTES(world_get(&w, key, true), round == 1 || i % 2 ? "(absent)" : "even");
                if (i % 2 == 0) world_put(&w, round + 1, key, "even");
            }
            assert_int_equal(pthread_join(thread, NULL), 0);
            w.pool.ran = 1; /* The thread has already run the job. */
            pool_finish(&w.pool);
            assert_int_equal(w.flushed, round);
            value_cache_end_iteration(w.cache);
        }
    }
}
