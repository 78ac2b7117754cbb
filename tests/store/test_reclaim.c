/* Tests that the RocksDB engine reclaims the disk space of garbage automatically
 * (store/rocks_reclaim.h), and that it merges flushed files cheaply (store/rocks_merge.h). */
#include "world.h"
#include "base/prng.h"
#include "store/rocks_fs.h"
#include "store/rocks_merge.h"
#include "store/rocks_reclaim.h"
#include "base/fields.h"

#include <dirent.h>
#include <errno.h>
#include <glob.h>
#include <sys/stat.h>
#include <sys/statvfs.h>

#define MB        1000000u
#define ROWS      1000
#define ROW_BYTES 8000
#define POLLS_MAX 6000 /* Polls are 10 ms apart. */

struct store {
    char dir[64];
    struct engine *engine;
    struct rocks_fs_plan *plan;
    uint32_t scale;
};

/* Reopens the engine. A `pause_ms` of 0 disables the background thread. */
static void store_reopen(struct store *s, uint32_t pause_ms)
{
    char error[256];
    if (s->engine) engine_close(s->engine);
    s->engine = engine_rocks_open(&(struct engine_rocks_options){.path = s->dir,
                                                                 .cache_bytes = 8u << 20,
                                                                 .reclaim_pause_ms = pause_ms,
                                                                 .plan = s->plan,
                                                                 .scale = s->scale},
                                  error, sizeof error);
    if (!s->engine) fail_msg("%s", error);
}

static void store_init(struct store *s)
{
    *s = (struct store){.dir = "/tmp/synod-test-XXXXXX"};
    if (!mkdtemp(s->dir)) fail_msg("cannot create a temporary directory");
    store_reopen(s, 0);
}

static void store_deinit(struct store *s)
{
    if (s->engine) engine_close(s->engine);
    world_remove_dir(s->dir);
}

/* A source of the keys next, next + step, ... below end. */
struct rows {
    unsigned next, end, step;
    size_t value_bytes; /* 0 produces deletions. */
    struct prng random;
    char key[16];
    uint64_t value[ROW_BYTES / 8];
};

static bool rows_next(void *ctx, struct bytes *key, struct bytes *value, bool *deleted)
{
    struct rows *r = ctx;
    if (r->next >= r->end) return false;
    (void)snprintf(r->key, sizeof r->key, "k%07u", r->next);
    r->next += r->step;
    for (size_t i = 0; i < r->value_bytes / 8; i++) r->value[i] = prng_u64(&r->random);
    *key = bytes_str(r->key);
    *deleted = !r->value_bytes;
    *value = *deleted ? (struct bytes){0} : bytes_of(r->value, r->value_bytes);
    return true;
}

static int try_ingest(struct store *s, unsigned first, unsigned end, unsigned step,
                      size_t value_bytes)
{
    struct rows r = {.next = first, .end = end, .step = step, .value_bytes = value_bytes};
    prng_init(&r.random, first + 1);
    return engine_ingest(s->engine, &(struct engine_source){.next = rows_next, .ctx = &r});
}

static void ingest(struct store *s, unsigned first, unsigned end, unsigned step, size_t value_bytes)
{
    assert_int_equal(try_ingest(s, first, end, step, value_bytes), 0);
}

static uint64_t stat_of(struct store *s, const char *name)
{
    SCOPED_FIELDS stats = {0};
    s->engine->ops->stats(s->engine, &stats);
    struct field found;
    assert_true(fields_find(&stats, name, &found));
    return found.number;
}

static void await_survey(struct store *s)
{
    for (int i = 0; i < POLLS_MAX && !stat_of(s, "engine_garbage_surveys"); i++) usleep(10000);
    assert_true(stat_of(s, "engine_garbage_surveys") > 0);
}

static void await_disk_below(struct store *s, uint64_t bytes)
{
    for (int i = 0; i < POLLS_MAX && stat_of(s, "engine_disk_bytes") >= bytes; i++) usleep(10000);
    assert_in_range(stat_of(s, "engine_disk_bytes"), 0, bytes - 1);
}

TEST(a_few_large_deleted_rows_among_many_small_ones_are_reclaimed_after_a_restart)
{
    struct store s;
    store_init(&s);
    ingest(&s, 0, 100 * ROWS, 100, ROW_BYTES);
    ingest(&s, 1, 100 * ROWS, 2, 8);
    ingest(&s, 0, 100 * ROWS, 100, 0);
    assert_true(stat_of(&s, "engine_disk_bytes") > 8 * MB);
    store_reopen(&s, 1);
    await_disk_below(&s, 2 * MB);
    struct buf value = {0};
    assert_int_equal(engine_get(s.engine, BYTES("k0000100"), true, &value), ENGINE_ABSENT);
    assert_int_equal(engine_get(s.engine, BYTES("k0000101"), true, &value), ENGINE_FOUND);
    buf_deinit(&value);
    store_deinit(&s);
}

TEST(the_deletion_of_all_keys_takes_no_more_space_than_the_engine_estimates)
{
    struct store s;
    store_init(&s);
    assert_int_equal(try_ingest(&s, 0, 100000, 1, 8), 0);
    uint64_t before = s.engine->ops->disk_bytes(s.engine);
    uint64_t estimate = s.engine->ops->wipe_bytes(s.engine);
    assert_int_equal(try_ingest(&s, 0, 100000, 1, 0), 0);
    assert_in_range(s.engine->ops->disk_bytes(s.engine) - before, before / 8, estimate / 2);
    store_deinit(&s);
}

TEST(a_third_of_the_rows_is_reclaimed_once_the_store_is_quiet)
{
    struct store s;
    store_init(&s);
    store_reopen(&s, 1);
    ingest(&s, 0, ROWS, 1, ROW_BYTES);
    ingest(&s, 0, ROWS, 3, 8); /* Overwrites the rows instead of deleting them. */
    await_disk_below(&s, 6 * MB);
    store_deinit(&s);
}

/* Damages a block of the oldest or the newest file, and lets the scrub find it. */
static void damage_file(struct store *s, bool newest)
{
    char pattern[100];
    glob_t found;
    uint64_t cursor = 0;
    (void)snprintf(pattern, sizeof pattern, "%s/*.sst", s->dir);
    assert_int_equal(glob(pattern, 0, NULL, &found), 0);
    FILE *file = fopen(found.gl_pathv[newest ? found.gl_pathc - 1 : 0], "r+");
    assert_true(file && fseek(file, MB / 2, SEEK_SET) == 0 && fputs("a bad block", file) >= 0);
    assert_int_equal(fclose(file), 0);
    globfree(&found);
    do (void)s->engine->ops->scrub(s->engine, &cursor, 0, &(struct engine_damage){0});
    while (cursor);
}

/* Stores the rows in eight files of the last level, and damages a block of the first. */
static void store_init_damaged(struct store *s)
{
    store_init(s);
    for (unsigned i = 0; i < 8; i++) ingest(s, i * ROWS / 8, (i + 1) * ROWS / 8, 1, ROW_BYTES);
    damage_file(s, false);
}

/* Fills each level below `level` with a small file, and puts a damaged one of 1 MB above them. */
static void store_init_damaged_at(struct store *s, int level)
{
    store_init(s);
    for (int i = ROCKS_LEVELS - 1; i > level; i--) ingest(s, 0, ROWS, 1, 8);
    ingest(s, 0, ROWS, 8, ROW_BYTES);
    damage_file(s, true);
}

TEST(overwritten_rows_are_reclaimed_above_a_damaged_file_of_the_top_levels, CI)
{
    for (int level = 0; level <= 1; level++) {
        struct store s;
        SCOPED_BUF value = {0};
        store_init_damaged_at(&s, level);
        store_reopen(&s, 1);
        for (size_t round = 0; round < 100; round++) {
            ingest(&s, 0, ROWS, 16, ROW_BYTES - 8 * round);
            ingest(&s, (unsigned)round * 2 + 1, (unsigned)round * 2 + 2, 1, 0);
        }
        await_disk_below(&s, 4 * MB);
        store_reopen(&s, 0);
        for (unsigned row = 0; row < ROWS; row++) {
            char key[16];
            bool is_deleted = row % 2 && row < 200;
            if (row % 16 == 8) continue; /* It may be in the bad block. */
            (void)snprintf(key, sizeof key, "k%07u", row);
            buf_clear(&value);
            assert_int_equal(engine_get(s.engine, bytes_str(key), true, &value),
                             is_deleted ? ENGINE_ABSENT : ENGINE_FOUND);
            if (!is_deleted) assert_int_equal(value.size, row % 16 ? 8 : ROW_BYTES - 8 * 99);
        }
        assert_int_equal(stat_of(&s, "engine_files_damaged"), 1);
        store_deinit(&s);
    }
}

TEST(a_full_disk_reclaims_deleted_rows_above_a_damaged_file_of_level_0, CI)
{
    struct store s;
    store_init_damaged_at(&s, 0);
    ingest(&s, 0, ROWS, 2, ROW_BYTES);
    ingest(&s, 0, ROWS, 2, 0);
    store_reopen(&s, 1);
    for (int i = 0; i < POLLS_MAX && stat_of(&s, "engine_disk_bytes") >= 2 * MB; i++, usleep(10000))
        s.engine->ops->reclaim(s.engine);
    assert_in_range(stat_of(&s, "engine_disk_bytes"), MB, 2 * MB);
    assert_int_equal(stat_of(&s, "engine_files_damaged"), 1);
    store_deinit(&s);
}

TEST(overwritten_rows_are_reclaimed_above_a_damaged_file, CI)
{
    struct store s;
    SCOPED_BUF value = {0};
    store_init_damaged(&s);
    for (int i = 0; i < 4; i++) ingest(&s, 0, ROWS, 2, ROW_BYTES);
    assert_true(stat_of(&s, "engine_disk_bytes") > 24 * MB);
    store_reopen(&s, 1);
    await_disk_below(&s, 13 * MB);
    assert_int_equal(engine_get(s.engine, BYTES("k0000001"), true, &value), ENGINE_FOUND);
    assert_int_equal(stat_of(&s, "engine_files_damaged"), 1);
    store_deinit(&s);
}

TEST(a_full_disk_reclaims_deleted_rows_beside_a_damaged_file)
{
    struct store s;
    store_init_damaged(&s);
    ingest(&s, 0, ROWS, 1, 0);
    store_reopen(&s, 1);
    for (int i = 0; i < POLLS_MAX && stat_of(&s, "engine_disk_bytes") >= 2 * MB; i++, usleep(10000))
        s.engine->ops->reclaim(s.engine);
    assert_in_range(stat_of(&s, "engine_disk_bytes"), MB, 2 * MB);
    assert_int_equal(stat_of(&s, "engine_files_damaged"), 1);
    store_deinit(&s);
}

TEST(overlapping_files_without_garbage_count_as_live_and_are_not_compacted)
{
    struct store s;
    store_init(&s);
    for (unsigned i = 0; i < 5; i++) ingest(&s, i, ROWS, 5, ROW_BYTES);
    store_reopen(&s, 1);
    await_survey(&s);
    assert_in_range(stat_of(&s, "engine_live_data_bytes"), 7 * MB, 9 * MB);
    assert_int_equal(stat_of(&s, "engine_garbage_compactions"), 0);
    store_deinit(&s);
}

TEST(garbage_that_a_snapshot_needs_is_reclaimed_only_after_its_release)
{
    struct store s;
    struct buf value = {0};
    store_init(&s);
    store_reopen(&s, 1);
    ingest(&s, 0, ROWS, 1, ROW_BYTES);
    struct engine_snapshot *snapshot = engine_snapshot_new(s.engine);
    ingest(&s, 0, 3 * ROWS / 4, 1, 0);
    /* Only a survey that covers both batches finds a quarter of the rows live. */
    uint64_t live = 0;
    for (int i = 0; i < POLLS_MAX && (live < MB || live > 3 * MB); i++, usleep(10000))
        live = stat_of(&s, "engine_live_data_bytes");
    assert_in_range(live, MB, 3 * MB);
    assert_int_equal(stat_of(&s, "engine_garbage_compactions"), 0);
    assert_int_equal(s.engine->ops->get_at(s.engine, snapshot, BYTES("k0000001"), &value),
                     ENGINE_FOUND);
    engine_snapshot_free(s.engine, snapshot);
    await_disk_below(&s, 3 * MB);
    buf_deinit(&value);
    store_deinit(&s);
}

static uint64_t free_bytes_of(void *ctx)
{
    return __atomic_load_n((uint64_t *)ctx, __ATOMIC_RELAXED);
}

TEST(a_compaction_waits_until_the_disk_has_space_for_the_live_rows)
{
    struct store s;
    char *error = NULL;
    uint64_t free_bytes = MB / 2;
    store_init(&s);
    ingest(&s, 0, ROWS, 1, ROW_BYTES);
    ingest(&s, 0, 3 * ROWS / 4, 1, 0);
    engine_close(s.engine);
    s.engine = NULL;
    rocksdb_options_t *options = world_rocks_options();
    rocksdb_t *db = rocksdb_open(options, s.dir, &error);
    assert_non_null(db);
    struct rocks_reclaim *r = rocks_reclaim_start(&(struct rocks_reclaim_options){
        .db = db, .pause_ms = 1, .budget = free_bytes_of, .ctx = &free_bytes});
    for (int i = 0; i < POLLS_MAX && !rocks_reclaim_stats(r).surveys; i++) usleep(10000);
    assert_true(rocks_reclaim_stats(r).surveys > 0);
    assert_int_equal(rocks_reclaim_stats(r).compactions, 0);
    __atomic_store_n(&free_bytes, 4 * MB, __ATOMIC_RELAXED);
    for (int i = 0; i < POLLS_MAX && !rocks_reclaim_stats(r).compactions; i++) usleep(10000);
    assert_in_range(rocks_range_bytes(db, BYTES("\0a"), BYTES("\0z")), MB, 3 * MB);
    rocks_reclaim_stop(r);
    rocksdb_close(db);
    rocksdb_options_destroy(options);
    store_deinit(&s);
}

/* ---- merges ---- */

#define NO_SURVEYS_MS 3600000

static int choose(uint64_t budget_mb, const uint64_t level_mb[ROCKS_LEVELS])
{
    struct rocks_levels levels = {ROCKS_MERGE_FILES, .file_bytes = ROCKS_FILE_BYTES};
    for (int i = 0; i < ROCKS_LEVELS; i++) levels.bytes[i] = level_mb[i] * MB;
    return rocks_merge_choose(&levels, budget_mb * MB);
}
#define CHOOSE(budget_mb, ...) choose(budget_mb, (uint64_t[ROCKS_LEVELS]){__VA_ARGS__})

TEST(a_merge_takes_the_levels_of_similar_size_and_ends_in_the_deepest_free_level)
{
    struct rocks_levels few = {.level0_files = ROCKS_MERGE_FILES - 1, .bytes = {MB}};
    assert_int_equal(rocks_merge_choose(&few, UINT64_MAX), 0);
    assert_int_equal(CHOOSE(9000, 50, 10, 10, 10, 10, 10, 10), 6);
    assert_int_equal(CHOOSE(9000, 50, 10, 10, 10, 10, 10, 400), 5);
    assert_int_equal(CHOOSE(9000, 50, 10, 0, 0, 400, 10, 10), 3);
    assert_int_equal(CHOOSE(9000, 50, 250, 2500), 1);
}

TEST(a_merge_is_limited_by_its_maximum_size_and_by_the_free_disk_space)
{
    assert_int_equal(CHOOSE(9000, 100, 100, 200, 400, 800, 1600), 3);
    assert_int_equal(CHOOSE(1000, 100, 100, 200, 400, 800, 1600), 2);
    assert_int_equal(CHOOSE(200, 100, 100, 200, 400, 800, 1600), 1);
    assert_int_equal(CHOOSE(199, 100, 100, 200, 400, 800, 1600), 0);
}

/* Returns the top level and the output as two digits. */
static int choose_long(int output_max, const uint64_t level_mb[ROCKS_LEVELS])
{
    struct rocks_levels levels = {.file_bytes = ROCKS_FILE_BYTES};
    for (int i = 0; i < ROCKS_LEVELS; i++) levels.bytes[i] = level_mb[i] * MB;
    struct rocks_long_merge m = rocks_merge_choose_long(&levels, output_max, UINT64_MAX);
    return 10 * m.top + m.output;
}
#define CHOOSE_LONG(output_max, ...) choose_long(output_max, (uint64_t[ROCKS_LEVELS]){__VA_ARGS__})

TEST(a_long_merge_takes_large_levels_of_similar_size_above_the_running_one)
{
    assert_int_equal(CHOOSE_LONG(6, 0, 0, 0, 0, 0, 400, 400), 0);
    assert_int_equal(CHOOSE_LONG(6, 0, 0, 0, 0, 800, 800, 9000), 45);
    assert_int_equal(CHOOSE_LONG(6, 0, 100, 2000, 2000, 4000, 0, 8000), 26);
    assert_int_equal(CHOOSE_LONG(4, 0, 100, 2000, 2000, 4000, 0, 8000), 24);
    assert_int_equal(CHOOSE_LONG(2, 0, 100, 2000, 2000, 4000, 0, 8000), 0);
    assert_int_equal(CHOOSE_LONG(6, 0, 0, 0, 0, 0, 400000, 500000), 56);
    assert_int_equal(CHOOSE_LONG(6, 0, 0, 0, 0, 0, 4000, 5000), 0);
    assert_int_equal(CHOOSE_LONG(6, 300, 900, 9000, 90000), 12);
}

static uint64_t process_written_bytes(void)
{
    unsigned long long bytes = 0;
    FILE *file = fopen("/proc/self/io", "r");
    if (!file) skip(); /* The kernel has no I/O accounting. */
    assert_int_equal(fscanf(file, "rchar: %*u wchar: %llu", &bytes), 1);
    fclose(file);
    return bytes;
}

static void await_merged(struct store *s)
{
    for (int i = 0; i < 10 * POLLS_MAX && stat_of(s, "engine_files_level0") >= ROCKS_MERGE_FILES;
         i++)
        usleep(1000);
    assert_in_range(stat_of(s, "engine_files_level0"), 0, ROCKS_MERGE_FILES - 1);
}

static void assert_rows_exist(struct store *s, unsigned end)
{
    struct buf value = {0};
    char key[16];
    for (unsigned i = 0; i < end; i++) {
        (void)snprintf(key, sizeof key, "k%07u", i);
        assert_int_equal(engine_get(s->engine, bytes_str(key), true, &value), ENGINE_FOUND);
    }
    buf_deinit(&value);
}

TEST(overlapping_flushes_are_rewritten_less_than_twice_and_open_with_default_compaction, CI)
{
    enum { FLUSHES = 80, FLUSH_ROWS = 16 };
    struct store s;
    store_init(&s);
    store_reopen(&s, NO_SURVEYS_MS);
    uint64_t before = process_written_bytes();
    for (unsigned i = 0; i < FLUSHES; i++) {
        ingest(&s, i, FLUSHES * FLUSH_ROWS, FLUSHES, ROW_BYTES);
        await_merged(&s);
    }
    uint64_t data = FLUSHES * FLUSH_ROWS * ROW_BYTES;
    assert_in_range(process_written_bytes() - before, data, 3 * data);
    store_reopen(&s, 0);
    assert_rows_exist(&s, FLUSHES * FLUSH_ROWS);
    store_deinit(&s);
}

/* A source of every `step`-th key, which all begin with more bytes than a struct rocks_bound has.
 * Each row is put with the number of its batch, or deleted, and `model` records that. */
#define LONG_KEYS 40000
struct long_rows {
    unsigned next, step;
    uint64_t batch, *model;
    struct prng *random;
    char key[64];
    uint64_t value[32];
};

static struct bytes long_key(char key[64], unsigned number)
{
    (void)snprintf(key, 64, "{a-tenant-with-a-name-of-more-than-32-bytes}:%07u", number);
    return bytes_str(key);
}

static bool long_rows_next(void *ctx, struct bytes *key, struct bytes *value, bool *deleted)
{
    struct long_rows *r = ctx;
    if ((r->next += 1 + (unsigned)(prng_u64(r->random) % r->step)) >= LONG_KEYS) return false;
    for (size_t i = 0; i < sizeof r->value / 8; i++) r->value[i] = prng_u64(r->random);
    *deleted = r->value[0] % 16 == 0;
    r->model[r->next] = r->value[0] = *deleted ? 0 : r->batch;
    *key = long_key(r->key, r->next);
    *value = *deleted ? (struct bytes){0} : bytes_of(r->value, sizeof r->value);
    return true;
}

static void assert_long_rows(struct store *s, const uint64_t model[LONG_KEYS])
{
    SCOPED_BUF value = {0};
    char key[64];
    for (unsigned i = 0; i < LONG_KEYS; i++) {
        assert_int_equal(engine_get(s->engine, long_key(key, i), true, &value),
                         model[i] ? ENGINE_FOUND : ENGINE_ABSENT);
        if (model[i]) assert_memory_equal(value.data, &model[i], sizeof *model);
    }
}

/* A merge has 1 MiB at this scale, so the 11 MB emulate 11 GB. */
TEST(long_merges_keep_the_newest_rows_across_restarts_and_leave_no_debt, CI)
{
    enum { FLUSHES = 240, FLUSH_ROWS = 160 };
    static uint64_t model[LONG_KEYS];
    struct store s;
    struct prng random;
    prng_init(&random, 1);
    store_init(&s);
    s.scale = 1024;
    for (uint64_t batch = 1; batch <= FLUSHES; batch++) {
        if (batch % 70 == 1) store_reopen(&s, NO_SURVEYS_MS);
        struct long_rows rows = {0, 2 * LONG_KEYS / FLUSH_ROWS, batch, model, &random};
        assert_int_equal(engine_ingest(s.engine, &(struct engine_source){long_rows_next, &rows}),
                         0);
        await_merged(&s);
    }
    for (int i = 0; i < POLLS_MAX && stat_of(&s, "engine_compaction_pending_bytes"); i++)
        usleep(10000);
    assert_int_equal(stat_of(&s, "engine_compaction_pending_bytes"), 0);
    assert_long_rows(&s, model);
    s.scale = 0;
    store_reopen(&s, 0);
    assert_long_rows(&s, model);
    store_deinit(&s);
}

TEST(an_idle_store_is_merged_before_level_0_is_full)
{
    enum { FLUSHES = 9 };
    struct store s;
    store_init(&s);
    for (unsigned i = 0; i < FLUSHES; i++) ingest(&s, i, 4 * FLUSHES, FLUSHES, ROW_BYTES);
    assert_int_equal(stat_of(&s, "engine_files_level0"), 3);
    store_reopen(&s, 1);
    for (int i = 0; i < POLLS_MAX && !stat_of(&s, "engine_merges"); i++) usleep(10000);
    assert_int_equal(stat_of(&s, "engine_files_level0"), 0);
    assert_rows_exist(&s, 4 * FLUSHES);
    store_deinit(&s);
}

TEST(a_merge_that_meets_a_full_disk_loses_nothing_and_is_repeated)
{
    enum { FLUSHES = ROCKS_LEVELS - 1 + ROCKS_MERGE_FILES };
    /* The store's SSTs have names like 000012.sst, unlike the files that wait for ingestion. */
    struct rocks_fs_plan plan = {.calls = ROCKS_FS_CREATE, .part = "/0", .error = ENOSPC};
    struct store s;
    store_init(&s);
    s.plan = &plan;
    store_reopen(&s, NO_SURVEYS_MS);
    for (unsigned i = 0; i < FLUSHES - 2; i++) ingest(&s, i, 4 * FLUSHES, FLUSHES, ROW_BYTES);
    uint64_t before = plan.count;
    ingest(&s, FLUSHES - 2, 4 * FLUSHES, FLUSHES, ROW_BYTES);
    /* The next ingestion makes as many matching calls as this one, and starts a merge. */
    plan.nth = plan.count + (plan.count - before) + 1;
    ingest(&s, FLUSHES - 1, 4 * FLUSHES, FLUSHES, ROW_BYTES);
    for (int i = 0; i < POLLS_MAX && __atomic_load_n(&plan.count, __ATOMIC_RELAXED) < plan.nth; i++)
        usleep(10000);
    assert_int_equal(__atomic_load_n(&plan.count, __ATOMIC_RELAXED), plan.nth);
    int error = -ENOSPC; /* RocksDB rejects ingestion until it has seen free space again. */
    for (int i = 0; i < POLLS_MAX && error == -ENOSPC; i++, usleep(10000))
        error = try_ingest(&s, 4 * FLUSHES, 5 * FLUSHES, 1, ROW_BYTES);
    await_merged(&s);
    assert_rows_exist(&s, 5 * FLUSHES);
    store_deinit(&s);
}

TEST(a_level_0_that_is_larger_than_the_free_space_is_merged_in_parts)
{
    enum { FLUSHES = 26, FLUSH_ROWS = 10, FLUSH_BYTES = FLUSH_ROWS * ROW_BYTES };
    struct store s;
    char *error = NULL;
    store_init(&s);
    engine_close(s.engine);
    s.engine = NULL;
    rocksdb_options_t *options = world_rocks_options();
    rocksdb_options_set_disable_auto_compactions(options, 1);
    rocksdb_t *db = rocksdb_open(options, s.dir, &error);
    assert_non_null(db);
    rocksdb_writeoptions_t *write = rocksdb_writeoptions_create();
    rocksdb_flushoptions_t *flush = rocksdb_flushoptions_create();
    for (unsigned i = 0; i < FLUSHES; i++) {
        struct rows r = {
            .next = i, .end = FLUSHES * FLUSH_ROWS, .step = FLUSHES, .value_bytes = ROW_BYTES};
        struct bytes key, value;
        prng_init(&r.random, i + 1);
        for (bool deleted; rows_next(&r, &key, &value, &deleted);) {
            char stored[sizeof r.key + 1] = {0}; /* In plane 0. */
            memcpy(stored + 1, key.data, key.size);
            rocksdb_put(db, write, stored, key.size + 1, (const char *)value.data, value.size,
                        &error);
        }
        rocksdb_flush(db, flush, &error);
    }
    assert_null(error);
    assert_int_equal(rocks_merge_run(db, FLUSH_BYTES), ROCKS_MERGE_POSTPONED);
    /* The smallest merge takes four files, and the next ones six each, which leaves four. */
    assert_int_equal(rocks_merge_run(db, 3 * FLUSH_BYTES), ROCKS_MERGE_DONE);
    for (int i = 0; i < 3; i++)
        assert_int_equal(rocks_merge_run(db, 7 * FLUSH_BYTES), ROCKS_MERGE_DONE);
    assert_int_equal(rocks_merge_run(db, 7 * FLUSH_BYTES), ROCKS_MERGE_NOT_NEEDED);
    rocksdb_close(db);
    rocksdb_flushoptions_destroy(flush);
    rocksdb_writeoptions_destroy(write);
    rocksdb_options_destroy(options);
    store_reopen(&s, 0);
    assert_rows_exist(&s, FLUSHES * FLUSH_ROWS);
    store_deinit(&s);
}

/* ---- compactions of a range ---- */

TEST(a_full_disk_reclaims_even_a_few_deletions)
{
    struct store s;
    store_init(&s);
    ingest(&s, 0, ROWS, 1, ROW_BYTES);
    ingest(&s, 0, ROWS, 20, 0);
    store_reopen(&s, 1);
    await_survey(&s);
    uint64_t before = stat_of(&s, "engine_disk_bytes");
    for (int i = 0; i < POLLS_MAX && !stat_of(&s, "engine_garbage_compactions"); i++, usleep(10000))
        s.engine->ops->reclaim(s.engine);
    await_disk_below(&s, before / 100 * 96);
    store_deinit(&s);
}

TEST(the_merge_of_a_range_does_not_rewrite_all_that_a_wide_file_overlaps)
{
    enum { FILES = 8, FILE_ROWS = 125, WIDE_FILES = ROCKS_LEVELS + 1 };
    const struct rocks_range second = {{9, "\0k0000125"}, {9, "\0k0000250"}};
    struct store s;
    char *error = NULL;
    SCOPED_BUF value = {0};
    store_init(&s);
    for (unsigned i = 0; i < FILES; i++)
        ingest(&s, i * FILE_ROWS, (i + 1) * FILE_ROWS, 1, ROW_BYTES);
    for (unsigned i = 0; i < WIDE_FILES; i++) ingest(&s, i, FILES * FILE_ROWS, 2 * WIDE_FILES, 0);
    engine_close(s.engine);
    s.engine = NULL;
    rocksdb_options_t *options = world_rocks_options();
    struct rocks_dead *dead = rocks_dead_new(options);
    rocksdb_t *db = rocksdb_open(options, s.dir, &error);
    assert_non_null(db);
    uint64_t before = process_written_bytes();
    assert_true(rocks_merge_range(db, &second, MB));
    assert_in_range(process_written_bytes() - before, MB / 3, MB);
    assert_in_range(rocks_range_bytes(db, BYTES("\0k0000125"), BYTES("\0k0000250")), 1, MB * 2 / 3);
    rocksdb_close(db);
    rocks_dead_free(dead);
    rocksdb_options_destroy(options);
    store_reopen(&s, 0);
    for (unsigned i = 0; i < FILES * FILE_ROWS; i++) {
        char key[16];
        (void)snprintf(key, sizeof key, "k%07u", i);
        assert_int_equal(engine_get(s.engine, bytes_str(key), true, &value),
                         i % (2 * WIDE_FILES) < WIDE_FILES ? ENGINE_ABSENT : ENGINE_FOUND);
    }
    store_deinit(&s);
}

TEST(garbage_is_reclaimed_in_pieces_if_the_live_rows_exceed_the_free_space)
{
    enum { FILES = 16, FILE_ROWS = 125 };
    struct store s;
    char *error = NULL;
    uint64_t free_bytes = 3 * MB;
    store_init(&s);
    for (unsigned i = 0; i < FILES; i++)
        ingest(&s, i * FILE_ROWS, (i + 1) * FILE_ROWS, 1, ROW_BYTES);
    ingest(&s, 0, FILES * FILE_ROWS, 3, 0);
    engine_close(s.engine);
    s.engine = NULL;
    rocksdb_options_t *options = world_rocks_options();
    struct rocks_dead *dead = rocks_dead_new(options);
    rocksdb_t *db = rocksdb_open(options, s.dir, &error);
    assert_non_null(db);
    struct rocks_reclaim *r = rocks_reclaim_start(&(struct rocks_reclaim_options){
        .db = db, .pause_ms = 1, .budget = free_bytes_of, .ctx = &free_bytes});
    for (int i = 0; i < POLLS_MAX && !rocks_reclaim_stats(r).compactions; i++) usleep(10000);
    assert_in_range(rocks_range_bytes(db, BYTES("\0a"), BYTES("\0z")), 10 * MB, 12 * MB);
    rocks_reclaim_stop(r);
    rocksdb_close(db);
    rocks_dead_free(dead);
    rocksdb_options_destroy(options);
    store_deinit(&s);
}

static bool lends_one_mb(void *ctx, uint64_t bytes)
{
    (void)ctx;
    return bytes <= MB;
}

static void repay(void *ctx)
{
    (void)ctx;
}

/* Writes 8 files of 1 MB into the last level, and wide files into all levels above. The newest one
 * deletes every other row of the 8 files. Closes the engine. */
static void delete_behind_wide_files(struct store *s)
{
    enum { FILES = 8, FILE_KEYS = 4 * ROWS / FILES, WIDE_FILES = ROCKS_LEVELS + 2 };
    for (unsigned i = 0; i < FILES; i++)
        ingest(s, i * FILE_KEYS, (i + 1) * FILE_KEYS, 4, ROW_BYTES);
    for (unsigned i = 0; i < WIDE_FILES; i++) ingest(s, 4 * i + 1, 4 * ROWS, 400, ROW_BYTES);
    ingest(s, 0, 4 * ROWS, 8, 0);
    ingest(s, 8, 9, 1, 8); /* One key exists again. */
    engine_close(s->engine);
    s->engine = NULL;
}

TEST(deleted_rows_are_freed_although_level_0_does_not_fit_on_the_disk)
{
    struct store s;
    char *error = NULL, key[16];
    uint64_t free_bytes = 0;
    SCOPED_BUF value = {0};
    store_init(&s);
    delete_behind_wide_files(&s);
    rocksdb_options_t *options = world_rocks_options();
    rocksdb_options_set_disable_auto_compactions(options, 1);
    struct rocks_dead *dead = rocks_dead_new(options);
    rocksdb_t *db = rocksdb_open(options, s.dir, &error);
    assert_non_null(db);
    struct rocks_reclaim *r =
        rocks_reclaim_start(&(struct rocks_reclaim_options){.db = db,
                                                            .dead = dead,
                                                            .pause_ms = 1,
                                                            .budget = free_bytes_of,
                                                            .borrow = lends_one_mb,
                                                            .repay = repay,
                                                            .ctx = &free_bytes});
    uint64_t bytes = UINT64_MAX;
    for (int i = 0; i < POLLS_MAX && bytes > 5 * MB; i++, usleep(10000)) {
        rocks_reclaim_note_full_disk(r);
        bytes = rocks_range_bytes(db, BYTES("\0a"), BYTES("\0z"));
    }
    assert_in_range(bytes, 4 * MB, 5 * MB);
    rocks_reclaim_stop(r);
    rocksdb_close(db);
    rocks_dead_free(dead);
    rocksdb_options_destroy(options);
    store_reopen(&s, 0);
    for (unsigned i = 0; i < 4 * ROWS; i += 4) {
        (void)snprintf(key, sizeof key, "k%07u", i);
        assert_int_equal(engine_get(s.engine, bytes_str(key), true, &value),
                         i % 8 || i == 8 ? ENGINE_FOUND : ENGINE_ABSENT);
    }
    store_deinit(&s);
}

static _Atomic bool reports_full_disk;

__typeof__(statvfs64) __real_statvfs64, __wrap_statvfs64;
int __wrap_statvfs64(const char *path, struct statvfs64 *st)
{
    int result = __real_statvfs64(path, st);
    if (reports_full_disk) st->f_bavail = 0;
    return result;
}

static uint64_t reserve_bytes(const struct store *s)
{
    char path[100];
    struct stat st;
    (void)snprintf(path, sizeof path, "%s/reserve", s->dir);
    assert_int_equal(stat(path, &st), 0);
    return (uint64_t)st.st_size;
}

TEST(a_store_without_free_space_prunes_files_with_its_reserve_and_restores_that)
{
    struct store s;
    SCOPED_BUF value = {0};
    store_init(&s);
    delete_behind_wide_files(&s);
    uint64_t reserved = reserve_bytes(&s);
    reports_full_disk = true;
    store_reopen(&s, 1);
    for (int i = 0; i < POLLS_MAX && stat_of(&s, "engine_disk_bytes") > 6 * MB; i++, usleep(10000))
        s.engine->ops->reclaim(s.engine);
    store_reopen(&s, 0);
    reports_full_disk = false;
    assert_in_range(stat_of(&s, "engine_disk_bytes"), 4 * MB, 6 * MB);
    assert_int_equal(reserve_bytes(&s), reserved);
    assert_int_equal(engine_get(s.engine, BYTES("k0000004"), true, &value), ENGINE_FOUND);
    assert_int_equal(engine_get(s.engine, BYTES("k0000016"), true, &value), ENGINE_ABSENT);
    store_deinit(&s);
}

TEST(a_file_is_not_pruned_while_a_snapshot_may_read_its_deleted_rows)
{
    struct store s;
    char *error = NULL;
    store_init(&s);
    ingest(&s, 0, ROWS, 1, 8);
    engine_close(s.engine);
    s.engine = NULL;
    rocksdb_options_t *options = world_rocks_options();
    struct rocks_dead *dead = rocks_dead_new(options);
    rocksdb_t *db = rocksdb_open(options, s.dir, &error);
    const rocksdb_livefiles_t *files = rocksdb_livefiles(db);
    const char *name = rocksdb_livefiles_name(files, 0);
    const rocksdb_snapshot_t *snapshot = rocksdb_create_snapshot(db);
    rocksdb_writeoptions_t *write = rocksdb_writeoptions_create();
    rocksdb_delete(db, write, "\0k0000001", 9, &error);
    assert_null(error);

    assert_false(rocks_prune_file(db, name, ROCKS_LEVELS - 1, MB));
    rocksdb_release_snapshot(db, snapshot);
    assert_true(rocks_prune_file(db, name, ROCKS_LEVELS - 1, MB));
    rocksdb_writeoptions_destroy(write);
    rocksdb_livefiles_destroy(files);
    rocksdb_close(db);
    rocks_dead_free(dead);
    rocksdb_options_destroy(options);
    store_deinit(&s);
}

static unsigned count_files(const struct store *s)
{
    unsigned count = 0;
    DIR *d = opendir(s->dir);
    for (struct dirent *entry; (entry = readdir(d));)
        count += strstr(entry->d_name, ".sst") != NULL;
    closedir(d);
    return count;
}

TEST(many_small_files_are_joined, CI)
{
    enum { FILES = 150 };
    struct store s;
    store_init(&s);
    for (unsigned i = 0; i < FILES; i++) ingest(&s, i, i + 1, 1, 8);
    assert_int_equal(count_files(&s), FILES);
    store_reopen(&s, NO_SURVEYS_MS);
    for (int i = 0; i < POLLS_MAX / 4 && count_files(&s) > 1; i++) usleep(10000);
    assert_int_equal(count_files(&s), 1);
    assert_rows_exist(&s, FILES);
    store_deinit(&s);
}
