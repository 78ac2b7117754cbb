/* Tests the value cache (store/cache.h) alone, and with flushes that fill it. */
#include "world.h"
#include "base/prng.h"
#include "store/cache.h"

#define MIB       (1u << 20)
#define SECOND_NS 1000000000ull

static const uint8_t filler[1024];

/* ---- the cache alone ---- */

struct rig {
    struct value_cache *cache;
    uint64_t now;
    char key[16];
};

/* Returns key `i` of a slot such as "a0". */
static struct bytes key_of(struct rig *r, const char *slot, unsigned i)
{
    (void)snprintf(r->key, sizeof r->key, "%s%08u", slot, i);
    return bytes_str(r->key);
}

static struct value_cache_stats stats_of(const struct value_cache *c)
{
    struct value_cache_stats stats;
    value_cache_stats(c, &stats);
    return stats;
}

/* Returns true if the cache has more work. */
static bool iterate(struct rig *r, uint64_t ns)
{
    bool more = value_cache_step(r->cache, r->now += ns) != UINT64_MAX;
    return value_cache_end_iteration(r->cache) || more;
}

static bool is_cached(struct rig *r, struct bytes key)
{
    struct bytes value;
    return cache_get(r->cache, key, &value) == CACHE_VALUE;
}

static void fill(struct rig *r, const char *slot, unsigned count)
{
    for (unsigned i = 0; i < count; i++) {
        (void)cache_fill(r->cache, key_of(r, slot, i), bytes_of(filler, 100), false);
        if (i % 100 == 0) (void)iterate(r, 1000);
    }
}

static unsigned count_cached(struct rig *r, const char *slot, unsigned count)
{
    unsigned cached = 0;
    for (unsigned i = 0; i < count; i++) cached += is_cached(r, key_of(r, slot, i));
    return cached;
}

/* The working set takes half of a cache of 1 MiB. */
enum { HOT = 3200 };

static struct rig rig_with_working_set(void)
{
    struct rig r = {value_cache_new(MIB)};
    fill(&r, "a0", HOT);
    (void)iterate(&r, SECOND_NS), (void)iterate(&r, SECOND_NS);
    assert_int_equal(count_cached(&r, "a0", HOT), HOT);
    return r;
}

TEST(a_scan_and_a_bulk_load_do_not_evict_the_working_set)
{
    struct rig r = rig_with_working_set();
    for (unsigned i = 0; i < 50000; i++) {
        struct bytes key = key_of(&r, "a1", i);
        cache_fill_reserved(r.cache, cache_reserve(r.cache, key), key, bytes_of(filler, 100),
                            false);
        assert_true(is_cached(&r, key)); /* The command runs again, */
        (void)iterate(&r, 1000);
        assert_true(is_cached(&r, key)); /* and the client sends another one for that key. */
    }
    for (unsigned i = 0; i < 50000; i++) {
        struct bytes key = key_of(&r, "a2", i);
        (void)cache_fill(r.cache, key, (struct bytes){0}, true);
        cache_invalidate(r.cache, key);
        cache_warm(r.cache, key, bytes_of(filler, 100), false);
        if (i % 100 == 0) (void)iterate(&r, 1000);
    }
    assert_int_equal(count_cached(&r, "a0", HOT), HOT);
    assert_in_range(stats_of(r.cache).bytes, MIB / 4 * 3, MIB);
    value_cache_free(r.cache);
}

TEST(a_key_stays_in_the_working_set_when_it_is_written_and_flushed)
{
    struct rig r = rig_with_working_set();
    for (unsigned i = 0; i < HOT; i++) cache_invalidate(r.cache, key_of(&r, "a0", i));
    assert_int_equal(count_cached(&r, "a0", HOT), 0);
    for (unsigned i = 0; i < HOT; i++)
        cache_warm(r.cache, key_of(&r, "a0", i), bytes_of(filler, 90 + i % 20), false);
    fill(&r, "a1", 50000);
    assert_int_equal(count_cached(&r, "a0", HOT), HOT);
    value_cache_free(r.cache);
}

TEST(a_new_working_set_replaces_the_old_one)
{
    struct rig r = rig_with_working_set();
    struct prng random;
    prng_init(&random, 1);
    fill(&r, "a1", 10000);
    for (unsigned i = 0; i < 50 * HOT; i++) {
        struct bytes key = key_of(&r, "a2", (unsigned)prng_below(&random, HOT));
        if (!is_cached(&r, key)) (void)cache_fill(r.cache, key, bytes_of(filler, 100), false);
        (void)iterate(&r, 1000);
    }
    assert_int_equal(count_cached(&r, "a2", HOT), HOT);
    value_cache_free(r.cache);
}

TEST(a_range_is_invalidated_at_once_and_its_memory_is_freed_in_steps)
{
    struct rig r = {value_cache_new(64 * MIB)};
    fill(&r, "a0", 1000), fill(&r, "a1", 100000), fill(&r, "a2", 1000);
    value_cache_invalidate(r.cache, BYTES("a1"), BYTES("a2"));
    assert_int_equal(count_cached(&r, "a1", 100000), 0);
    uint64_t entries = 102000;
    for (bool more = true; more; entries = stats_of(r.cache).entries) {
        more = iterate(&r, SECOND_NS);
        assert_in_range(entries - stats_of(r.cache).entries, 0, 10000);
    }
    assert_in_range(stats_of(r.cache).bytes, 0, 2 * MIB);
    assert_int_equal(count_cached(&r, "a0", 1000) + count_cached(&r, "a2", 1000), 2000);
    value_cache_free(r.cache);
}

TEST(a_cache_shrinks_in_steps_and_keeps_its_working_set)
{
    struct rig r = rig_with_working_set();
    value_cache_set_limit(r.cache, 64 * MIB);
    fill(&r, "a1", 200000);
    value_cache_set_limit(r.cache, MIB);
    unsigned steps = 0;
    while (iterate(&r, 1000)) steps++;
    assert_in_range(steps, 3, 10);
    assert_in_range(stats_of(r.cache).bytes, 0, MIB);
    assert_int_equal(count_cached(&r, "a0", HOT), HOT);
    value_cache_free(r.cache);
}

TEST(an_insertion_into_a_cache_that_is_full_of_hits_moves_few_entries)
{
    struct rig r = {value_cache_new(16 * MIB)};
    unsigned count = 0;
    for (; stats_of(r.cache).bytes < 15 * MIB - 512; count++)
        (void)cache_fill(r.cache, key_of(&r, "a0", count), bytes_of(filler, 100), false);
    (void)iterate(&r, SECOND_NS), (void)iterate(&r, SECOND_NS);
    assert_in_range(count_cached(&r, "a0", count), count - 2000, count);
    for (unsigned i = 0; i < 100; i++)
        (void)cache_fill(r.cache, key_of(&r, "a1", i), bytes_of(filler, 1000), false);
    /* Each entry that was moved takes memory twice until the iteration ends. */
    assert_in_range(stats_of(r.cache).bytes, 15 * MIB, 17 * MIB);
    value_cache_free(r.cache);
}

TEST(values_that_change_their_size_do_not_fill_the_cache_with_garbage)
{
    struct rig r = {value_cache_new(1024 * MIB)};
    for (unsigned i = 0; i < 100000; i++) {
        cache_invalidate(r.cache, key_of(&r, "a0", i % 1000));
        cache_warm(r.cache, key_of(&r, "a0", i % 1000), bytes_of(filler, 1 + i % 333), false);
        if (i % 100 == 0) (void)iterate(&r, SECOND_NS / 10);
    }
    assert_int_equal(count_cached(&r, "a0", 1000), 1000);
    assert_in_range(stats_of(r.cache).bytes, 0, 2 * MIB);
    value_cache_free(r.cache);
}

/* ---- flushes ---- */

TEST(a_flush_fills_the_cache_in_steps_and_no_read_misses_meanwhile)
{
    struct world w;
    world_init(&w, false, 1000000, 1);
    struct rig r = {w.cache};
    value_cache_warm_at_flush(w.cache, 10);
    for (unsigned i = 0; i < 95; i++) layers_put(w.layers, 1, key_of(&r, "a0", i), BYTES("v"));
    (void)iterate(&r, 1);
    assert_true(layers_flush(w.layers, 1, BYTES("r")));
    pool_finish(&w.pool);
    for (unsigned step = 1; step <= 10; step++) {
        assert_int_equal(stats_of(w.cache).entries, step < 10 ? step * 10 : 95);
        assert_int_equal(w.flushed, step == 10);
        for (unsigned i = 0; i < 95; i++) {
            (void)key_of(&r, "a0", i);
            EXPECT_BYTES(world_get(&w, r.key, false), "v");
        }
        assert_int_equal(iterate(&r, 1), step < 9);
    }
    world_deinit(&w);
}

TEST(a_flush_does_not_cache_a_row_that_was_written_again)
{
    struct world w;
    world_init(&w, false, 1000000, 1);
    struct rig r = {w.cache};
    value_cache_warm_at_flush(w.cache, 10);
    for (unsigned i = 0; i < 2; i++) layers_put(w.layers, 1, key_of(&r, "a0", i), BYTES("old"));
    (void)iterate(&r, 1);
    assert_true(layers_flush(w.layers, 1, BYTES("r")));
    layers_put(w.layers, 2, key_of(&r, "a0", 1), BYTES("new"));
    pool_finish(&w.pool);
    assert_true(is_cached(&r, key_of(&r, "a0", 0)));
    assert_false(is_cached(&r, key_of(&r, "a0", 1)));
    world_deinit(&w);
}

/* The model has the slots "a0" to "a3". A split gives the last two to a second group. The third
 * byte of a key is its class. A value is a number, padded to a size that depends on it. */
enum { SLOTS = 4, CLASSES = 2, NAMES = 6, KEYS = SLOTS * CLASSES * NAMES, FETCHES = 4 };

struct model {
    struct world w;
    struct prng random;
    struct layers *child;
    bool split; /* The child's keys cannot be used until `child` is open. */
    uint32_t now[KEYS], applied[KEYS], values; /* 0: absent */
    uint64_t position, applied_position, time;
    struct layers_fetch fetch[FETCHES]; /* `ctx` is NULL in a free one. */
    unsigned installed;                 /* The next key of a snapshot. */
    uint8_t key[4], value[64];
};

static uint64_t class_of(struct bytes key)
{
    return 1u << (key.data[2] - '0');
}

static bool owns_nothing(struct bytes key, struct bytes value, uint8_t prefix[CLEAR_PREFIX_BYTES])
{
    (void)key, (void)value, (void)prefix;
    return false;
}

static const struct clear_scheme scheme = {class_of, owns_nothing};

static unsigned draw(struct model *m, unsigned below)
{
    return (unsigned)prng_below(&m->random, below);
}

static struct bytes model_key(struct model *m, unsigned k)
{
    m->key[0] = 'a';
    m->key[1] = (uint8_t)('0' + k / (CLASSES * NAMES));
    m->key[2] = (uint8_t)('0' + k / NAMES % CLASSES);
    m->key[3] = (uint8_t)('0' + k % NAMES);
    return bytes_of(m->key, 4);
}

static struct bytes model_value(struct model *m, uint32_t number)
{
    memcpy(m->value, &number, sizeof number);
    return bytes_of(m->value, sizeof number + number % 16);
}

static struct layers *owner_of(const struct model *m, unsigned k)
{
    return m->split && k >= KEYS / 2 ? m->child : m->w.layers;
}

static struct engine_range range_of(const struct model *m, bool child)
{
    return (struct engine_range){child ? BYTES("a2") : BYTES("a0"),
                                 child || !m->split ? BYTES("a4") : BYTES("a2")};
}

static struct layers *open_group(struct model *m, bool child)
{
    struct layers *s =
        layers_new(&(struct layers_options){.io = &m->w.pool.io,
                                            .engine = m->w.engine,
                                            .cache = m->w.cache,
                                            .lo = range_of(m, child).lo,
                                            .hi = range_of(m, child).hi,
                                            .scheme = &scheme,
                                            .applied_key = child ? BYTES("child") : BYTES("parent"),
                                            .flushed = world_flushed,
                                            .ctx = &m->w});
    layers_set_applied(s, m->applied_position);
    return s;
}

static void apply(struct model *m)
{
    memcpy(m->applied, m->now, sizeof m->now);
    m->applied_position = ++m->position;
    layers_set_applied(m->w.layers, m->position);
    if (m->child) layers_set_applied(m->child, m->position);
}

static void drop_pending(struct model *m)
{
    memcpy(m->now, m->applied, sizeof m->now);
    layers_drop_pending(m->w.layers);
    if (m->child) layers_drop_pending(m->child);
}

static void end_iteration(struct model *m)
{
    (void)value_cache_step(m->w.cache, m->time += SECOND_NS / 10);
    (void)value_cache_end_iteration(m->w.cache);
    if (m->split && !m->child && !layers_has_unflushed_split(m->w.layers))
        m->child = open_group(m, true);
}

static void write_key(struct model *m, struct layers *s, unsigned k)
{
    m->now[k] = draw(m, 5) ? ++m->values : 0;
    if (m->now[k])
        layers_put(s, ++m->position, model_key(m, k), model_value(m, m->now[k]));
    else
        layers_del(s, ++m->position, model_key(m, k));
}

static void delete_many(struct model *m, struct layers *s, bool wipe)
{
    unsigned class = draw(m, CLASSES);
    for (unsigned k = 0; k < KEYS; k++)
        if (owner_of(m, k) == s && (wipe || k / NAMES % CLASSES == class)) m->now[k] = 0;
    if (wipe)
        layers_wipe(s, ++m->position);
    else
        layers_clear(s, ++m->position, 1u << class);
}

static void check_key(struct model *m, struct layers *s, unsigned k)
{
    struct bytes value;
    enum engine_result result = layers_get(s, model_key(m, k), true, &value);
    assert_int_equal(result, m->now[k] ? ENGINE_FOUND : ENGINE_ABSENT);
    if (m->now[k]) assert_true(bytes_equal(value, model_value(m, m->now[k])));
}

static void fetched(void *ctx, struct layers_fetch *f)
{
    (void)ctx;
    layers_fetch_deinit(f);
    f->ctx = NULL;
}

static void start_fetch(struct model *m, struct layers *s, unsigned k)
{
    struct layers_fetch *f = &m->fetch[draw(m, FETCHES)];
    if (f->ctx) return;
    *f = (struct layers_fetch){.lo = buf_copy(model_key(m, k)), .done = fetched, .ctx = m};
    layers_fetch(s, f);
}

static void split_or_merge(struct model *m)
{
    apply(m);
    if (!m->split && !layers_has_unflushed_split(m->w.layers)) {
        layers_narrow(m->w.layers, BYTES("a2"), BYTES("child"), BYTES("r"));
        m->split = true;
    } else if (m->child && !layers_has_wipe(m->w.layers)) {
        while (layers_flushing(m->child) || layers_flush(m->child, m->position, BYTES("r")))
            pool_finish(&m->w.pool), end_iteration(m);
        layers_free(m->child);
        layers_widen(m->w.layers, BYTES("a4"), BYTES("child"), BYTES("r"));
        m->child = NULL, m->split = false;
    }
}

static bool snapshot_next(void *ctx, struct bytes *key, struct bytes *value, bool *deleted)
{
    struct model *m = ctx;
    unsigned k = m->installed++;
    if (k == KEYS || (m->split && k == KEYS / 2)) return false;
    m->now[k] = m->applied[k] = ++m->values;
    *key = model_key(m, k), *value = model_value(m, m->now[k]), *deleted = false;
    return true;
}

/* As on a node, the installation waits for the group's flush, but not for its fetches. */
static void install_snapshot(struct model *m)
{
    struct engine_range range = range_of(m, false);
    struct engine_source source = {
        .next = snapshot_next, .ctx = m, .wipe = &range, .wipe_count = 1};
    if (layers_flushing(m->w.layers) || layers_has_unflushed_split(m->w.layers)) return;
    layers_free(m->w.layers);
    m->installed = 0;
    assert_int_equal(engine_ingest(m->w.engine, &source), 0);
    m->w.layers = open_group(m, false);
}

static void model_step(struct model *m)
{
    unsigned k = draw(m, KEYS), dice = draw(m, 1000);
    struct layers *s = owner_of(m, k);
    if (dice < 150 || !s)
        end_iteration(m);
    else if (dice < 400)
        write_key(m, s, k);
    else if (dice < 700)
        check_key(m, s, k);
    else if (dice < 760)
        start_fetch(m, s, k);
    else if (dice < 820)
        apply(m);
    else if (dice < 835)
        drop_pending(m);
    else if (dice < 865)
        (void)layers_flush(s, m->applied_position, BYTES("r"));
    else if (dice < 910)
        pool_run(&m->w.pool);
    else if (dice < 970)
        pool_finish(&m->w.pool);
    else if (dice < 982)
        delete_many(m, s, dice % 2);
    else if (dice < 988)
        split_or_merge(m);
    else if (dice < 996)
        install_snapshot(m);
    else
        value_cache_set_limit(m->w.cache, (size_t)1024 << draw(m, 12));
}

TEST(flushes_that_race_with_writes_wipes_clears_splits_and_snapshots_match_a_model)
{
    for (uint64_t seed = 1; seed <= test_rounds(40); seed++) {
        struct model m = {0};
        prng_init(&m.random, seed);
        world_init(&m.w, false, 0, seed);
        value_cache_warm_at_flush(m.w.cache, 1 + seed % 3);
        layers_free(m.w.layers);
        m.w.layers = open_group(&m, false);
        for (int i = 0; i < 10000; i++) model_step(&m);
        pool_finish(&m.w.pool);
        assert_true(stats_of(m.w.cache).hits > 100);
        layers_free(m.child); /* It may still be filling the cache. */
        world_deinit(&m.w);
    }
}
