/* Shared fixture for the store tests: layers over either the in-memory engine or RocksDB in a
 * temporary directory. */
#ifndef SYNOD_TESTS_WORLD_H
#define SYNOD_TESTS_WORLD_H

#include "test.h"
#include "pool.h"
#include "store/layers.h"
#include "store/engine_mem.h"

#include <ftw.h>
#include <rocksdb/c.h>
#include <unistd.h>

#define APPLIED_KEY                                                                                \
    BYTES("\xff\xff"                                                                               \
          "applied1")

struct world {
    struct pool pool;
    bool rocks;
    char dir[64];                 /* RocksDB only. */
    struct engine_mem_disk *disk; /* In-memory engine only. */
    struct engine *engine;
    struct value_cache *cache;
    struct layers *layers;
    const struct clear_scheme *scheme; /* Takes effect when the layers are next opened. */
    uint32_t miss_ppm;
    uint32_t drop_bytes_min, row_bytes_max; /* As in engine_rocks_options. */
    uint64_t seed;
    /* Results reported by the flush callback. */
    uint64_t flushed, reports;
    int error;
};

static inline void world_flushed(void *ctx, uint64_t position, int error)
{
    struct world *w = ctx;
    w->reports++;
    w->error = error;
    if (!error) w->flushed = position;
}

static inline int world_remove_one(const char *path, const struct stat *st, int type,
                                   struct FTW *at)
{
    (void)st, (void)type, (void)at;
    return remove(path);
}

/* Returns options with which a test can open an engine's directory directly. With its default for
 * the levels, RocksDB 8.4 and later would move the files. */
static inline rocksdb_options_t *world_rocks_options(void)
{
    rocksdb_options_t *options = rocksdb_options_create();
    rocksdb_options_set_level_compaction_dynamic_level_bytes(options, 0);
    return options;
}

/* Runs a whole salvage, and returns its result. */
static inline int world_salvage(struct engine *e, struct range_set *unreadable)
{
    int result;
    do result = e->ops->salvage(e, unreadable);
    while (result > 0);
    return result;
}

static inline void world_remove_dir(const char *path)
{
    (void)nftw(path, world_remove_one, 16, FTW_DEPTH | FTW_PHYS);
}

static inline void world_open(struct world *w)
{
    char error[256];
    if (w->rocks) {
        w->engine = engine_rocks_open(
            &(struct engine_rocks_options){.path = w->dir,
                                           .cache_bytes = 8u << 20,
                                           .class_of = w->scheme ? w->scheme->class_of : NULL,
                                           .drop_bytes_min = w->drop_bytes_min,
                                           .row_bytes_max = w->row_bytes_max},
            error, sizeof error);
        if (!w->engine) fail_msg("%s", error);
    } else {
        w->engine = engine_mem_open(w->disk);
        engine_mem_set_miss(w->engine, w->miss_ppm, ++w->seed);
    }
    w->cache = value_cache_new(64u << 10);
    struct layers_options o = {.io = &w->pool.io,
                               .engine = w->engine,
                               .cache = w->cache,
                               .lo = BYTES("a"),
                               .hi = BYTES("z"),
                               .scheme = w->scheme,
                               .applied_key = APPLIED_KEY,
                               .flushed = world_flushed,
                               .ctx = w};
    w->layers = layers_new(&o);
}

static inline void world_close(struct world *w)
{
    layers_free(w->layers);
    value_cache_free(w->cache);
    engine_close(w->engine);
}

static inline void world_crash(struct world *w)
{
    pool_crash(&w->pool);
    world_close(w);
    world_open(w);
}

static inline void world_init(struct world *w, bool rocks, uint32_t miss_ppm, uint64_t seed)
{
    *w = (struct world){.rocks = rocks, .miss_ppm = miss_ppm, .seed = seed * 1000};
    w->drop_bytes_min = seed % 2;              /* With an odd seed, every wipe drops its range. */
    w->row_bytes_max = seed % 4 >= 2 ? 40 : 0; /* With 2 or 3, many rows are divided. */
    pool_init(&w->pool);
    if (rocks) {
        strcpy(w->dir, "/tmp/synod-test-XXXXXX");
        if (!mkdtemp(w->dir)) fail_msg("cannot create a temporary directory");
    } else {
        w->disk = engine_mem_disk_new();
    }
    world_open(w);
}

static inline void world_deinit(struct world *w)
{
    world_close(w);
    if (w->rocks) world_remove_dir(w->dir);
    engine_mem_disk_free(w->disk);
}

static inline void world_put(struct world *w, uint64_t position, const char *key, const char *value)
{
    layers_put(w->layers, position, bytes_str(key), bytes_str(value));
}

static inline struct bytes world_get(struct world *w, const char *key, bool block)
{
    struct bytes value;
    switch (layers_get(w->layers, bytes_str(key), block, &value)) {
    case ENGINE_FOUND: return value;
    case ENGINE_ABSENT: return BYTES("(absent)");
    case ENGINE_MISS: return BYTES("(miss)");
    default: return BYTES("(error)");
    }
}

static inline void world_flush(struct world *w, uint64_t applied, const char *record)
{
    assert_true(layers_flush(w->layers, applied, bytes_str(record)));
    pool_finish(&w->pool);
    assert_int_equal(w->error, 0);
    assert_int_equal(w->flushed, applied);
}

#endif
