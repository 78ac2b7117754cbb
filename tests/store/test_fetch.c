/* Tests the further keys of a fetch, and the skipping of cache-only lookups (store/fetch.h). */
#include "world.h"

#include "store/cache.h"

#define ALWAYS 1000000

static void count_done(void *ctx, struct layers_fetch *f)
{
    (void)f;
    ++*(int *)ctx;
}

static const char *name_of(unsigned i, char *name)
{
    sprintf(name, "k%u", i);
    return name;
}

/* Stores the keys k0, k1, ... in the engine, and leaves all caches empty. */
static void world_fill(struct world *w, unsigned keys, size_t value_size)
{
    char name[16], value[8001] = {0};
    memset(value, 'v', value_size);
    world_init(w, false, ALWAYS, 1);
    for (unsigned i = 0; i < keys; i++) world_put(w, 1, name_of(i, name), value);
    world_flush(w, 1, "r");
    world_crash(w);
}

static void fetch_start(struct world *w, struct layers_fetch *f, unsigned extra_keys, int *done)
{
    char name[16];
    *f = (struct layers_fetch){.done = count_done, .ctx = done};
    buf_append_bytes(&f->lo, BYTES("k0"));
    for (unsigned i = 1; i <= extra_keys; i++)
        buf_blob(&f->extra_keys, bytes_str(name_of(i, name)));
    layers_fetch(w->layers, f);
}

static bool is_cached(struct world *w, const char *key)
{
    struct bytes value;
    return cache_get(w->cache, bytes_str(key), &value) != CACHE_NONE;
}

TEST(a_large_fetch_uses_all_threads_but_queues_few_jobs_and_loads_every_key)
{
    struct world w;
    struct layers_fetch f;
    char name[16];
    int done = 0;
    world_fill(&w, 1000, 10);
    fetch_start(&w, &f, 999, &done);
    assert_int_equal(w.pool.count, 1 + IO_READ_THREADS_MAX);
    for (size_t i = 0; i < w.pool.count; i++) assert_true(w.pool.queue[i]->read);
    pool_finish(&w.pool);
    assert_int_equal(done, 1);
    assert_true(is_cached(&w, "k1") && !is_cached(&w, "k999"));
    for (unsigned i = 0; i < 1000; i++)
        EXPECT_BYTES(world_get(&w, name_of(i, name), false), "vvvvvvvvvv");
    layers_fetch_deinit(&f);
    world_deinit(&w);
}

TEST(hints_are_limited_in_number_and_bytes_until_their_fetch_ends)
{
    for (size_t size = 80; size <= 8000; size *= 100) {
        struct world w;
        char name[16];
        world_fill(&w, 200, size);
        for (unsigned first = 1; first < 200; first += 100) {
            struct layers_fetch f;
            int done = 0;
            unsigned taken = 0, cached = 0;
            fetch_start(&w, &f, 0, &done);
            while (layers_fetch_hint(w.layers, &f, bytes_str(name_of(first + taken, name))))
                assert_true(++taken < 20);
            layers_fetch_submit(&f);
            pool_finish(&w.pool);
            assert_int_equal(done, 1);
            for (unsigned i = 0; i < taken; i++) cached += is_cached(&w, name_of(first + i, name));
            assert_true(taken >= 10);
            assert_int_equal(cached, size == 80 ? taken : 3); /* the cache has 64 KiB */
            layers_fetch_deinit(&f);
        }
        world_deinit(&w);
    }
}

/* All reads end before the event loop takes the first value. A second round finds the room again.
 */
TEST(few_large_values_wait_for_an_event_loop_that_is_behind)
{
    enum { KEYS = 10, VALUE_BYTES = 300 << 10 };
    struct world w;
    struct layers_fetch f[KEYS];
    char name[16];
    SCOPED_BUF value = {0};
    buf_printf(&value, "%0*d", VALUE_BYTES, 0);
    world_init(&w, false, ALWAYS, 1);
    for (unsigned i = 0; i < 2 * KEYS; i++)
        layers_put(w.layers, 1, bytes_str(name_of(i, name)), buf_bytes(&value));
    world_flush(&w, 1, "r");
    world_crash(&w);
    value_cache_set_limit(w.cache, 4u << 20);
    for (unsigned first = 0; first < 2 * KEYS; first += KEYS) {
        size_t waiting = 0;
        int done = 0;
        for (unsigned i = 0; i < KEYS; i++) {
            f[i] = (struct layers_fetch){.done = count_done, .ctx = &done};
            buf_append_bytes(&f[i].lo, bytes_str(name_of(first + i, name)));
            layers_fetch(w.layers, &f[i]);
        }
        pool_run(&w.pool);
        for (unsigned i = 0; i < KEYS; i++) waiting += f[i].value.size;
        assert_int_equal(waiting, 4 * VALUE_BYTES);
        pool_finish(&w.pool);
        assert_int_equal(done, KEYS);
        assert_false(is_cached(&w, name_of(first + KEYS - 1, name)));
        for (unsigned i = 0; i < KEYS; i++) layers_fetch_deinit(&f[i]);
    }
    world_deinit(&w);
}

/* The writes leave the memtable between the reads and their callbacks. */
TEST(a_write_or_a_wipe_before_or_during_a_fetch_is_not_undone)
{
    for (int variant = 0; variant < 4; variant++) {
        bool wipes = variant & 1, before = variant & 2;
        struct world w;
        struct layers_fetch f;
        int done = 0;
        world_fill(&w, 3, 3);
        if (!before) fetch_start(&w, &f, 2, &done);
        wipes ? layers_wipe(w.layers, 2) : world_put(&w, 2, "k1", "new");
        if (before) fetch_start(&w, &f, 2, &done);
        pool_run(&w.pool);
        struct pool reads = w.pool;
        w.pool.count = w.pool.ran = 0;
        world_flush(&w, 2, "r");
        w.pool = reads;
        pool_finish(&w.pool);
        assert_int_equal(done, 1);
        EXPECT_BYTES(world_get(&w, "k1", true), wipes ? "(absent)" : "new");
        layers_fetch_deinit(&f);
        world_deinit(&w);
    }
}

TEST(a_key_of_another_group_is_not_cached)
{
    struct world w;
    struct layers_fetch f;
    int done = 0;
    world_fill(&w, 1, 3);
    fetch_start(&w, &f, 0, &done);
    assert_true(layers_fetch_hint(w.layers, &f, BYTES("zz")));
    layers_fetch_submit(&f);
    pool_finish(&w.pool);
    assert_false(is_cached(&w, "zz"));
    layers_fetch_deinit(&f);
    world_deinit(&w);
}

static unsigned first_attempts_that_miss(struct world *w, unsigned from, unsigned to)
{
    char name[16];
    struct bytes value;
    uint64_t position;
    unsigned misses = 0;
    for (unsigned i = from; i < to; i++)
        misses += layers_read(w->layers, bytes_str(name_of(i, name)), LAYERS_READ_FIRST_ATTEMPT,
                              &value, &position) == ENGINE_MISS;
    return misses;
}

TEST(first_attempts_skip_the_block_cache_only_while_it_misses)
{
    struct world w;
    world_fill(&w, 200, 3);
    assert_int_equal(first_attempts_that_miss(&w, 0, 8), 8);
    engine_mem_set_miss(w.engine, 0, 1);
    EXPECT_BYTES(world_get(&w, "k0", false), "vvv"); /* A retry never skips the lookup. */
    assert_int_equal(first_attempts_that_miss(&w, 100, 200), 7);
    world_deinit(&w);
}
