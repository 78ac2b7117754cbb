/* Tests that the RocksDB engine deletes large ranges without reading them (store/rocks_planes.h),
 * with the same result as the engine in memory. */
#include "world.h"
#include "base/array.h"
#include "base/prng.h"
#include "store/rocks_fs.h"
#include "store/rocks_views.h"
#include "base/fields.h"
#include "store/engine_mem.h"

#include <pthread.h>

#define KEY_BYTES  8
#define FILE_ROWS  500
#define ROW_BYTES  1000
#define FILE_BYTES (FILE_ROWS * ROW_BYTES)
#define POLLS_MAX  2000 /* Polls are 10 ms apart. */
#define RECORD_KEY BYTES("\xff\xffr")

struct store {
    char dir[64];
    struct engine_rocks_options options;
    struct engine *engine;
};

static void store_reopen(struct store *s)
{
    char error[256];
    if (s->engine) engine_close(s->engine);
    s->engine = engine_rocks_open(&s->options, error, sizeof error);
    if (!s->engine) fail_msg("%s", error);
}

static void store_init(struct store *s, struct engine_rocks_options options)
{
    *s = (struct store){"/tmp/synod-test-XXXXXX", options};
    assert_non_null(mkdtemp(s->dir));
    s->options.path = s->dir;
    s->options.cache_bytes = 1u << 20;
    store_reopen(s);
}

static void store_deinit(struct store *s)
{
    engine_close(s->engine);
    world_remove_dir(s->dir);
}

static struct bytes key_of(unsigned number, char key[KEY_BYTES])
{
    (void)snprintf(key, KEY_BYTES, "k%05u", number % 100000);
    return bytes_str(key);
}

/* A batch wipes the keys [wipe_lo, wipe_hi), and writes the keys next, next + step, ... below end.
 * Its last row is the record, which holds `seed`. */
struct batch {
    unsigned wipe_lo, wipe_hi, next, end, step;
    size_t value_bytes; /* 0 produces deletions. */
    uint64_t seed;
    bool has_record;
    char key[KEY_BYTES];
    uint64_t value[ROW_BYTES / 8];
};

static bool batch_next(void *ctx, struct bytes *key, struct bytes *value, bool *deleted)
{
    struct batch *b = ctx;
    struct prng random;
    if (b->next >= b->end) {
        bool yields = b->has_record;
        b->has_record = *deleted = false;
        *key = RECORD_KEY;
        *value = bytes_of(&b->seed, sizeof b->seed);
        return yields;
    }
    prng_init(&random, b->seed << 20 | b->next);
    for (size_t i = 0; i < b->value_bytes / 8; i++) b->value[i] = prng_u64(&random);
    *key = key_of(b->next, b->key);
    *value = bytes_of(b->value, b->value_bytes);
    *deleted = !b->value_bytes;
    b->next += b->step;
    return true;
}

static int try_ingest(struct engine *e, struct batch b)
{
    char lo[KEY_BYTES], hi[KEY_BYTES];
    struct engine_range wipe = {key_of(b.wipe_lo, lo), key_of(b.wipe_hi, hi)};
    return engine_ingest(e, &(struct engine_source){batch_next, &b, &wipe, b.wipe_lo < b.wipe_hi});
}

static void ingest(struct engine *e, struct batch b)
{
    assert_int_equal(try_ingest(e, b), 0);
}

static void fill(struct engine *e, unsigned first_file, unsigned end_file)
{
    for (unsigned i = first_file; i < end_file; i++)
        ingest(e, (struct batch){0, 0, i * FILE_ROWS, (i + 1) * FILE_ROWS, 1, ROW_BYTES});
}

static void wipe(struct engine *e, unsigned lo, unsigned hi)
{
    ingest(e, (struct batch){lo, hi});
}

static unsigned count_rows(struct engine *e, const struct engine_snapshot *at)
{
    struct engine_iter *it;
    struct bytes key, value;
    unsigned rows = 0;
    assert_int_equal(engine_scan_new(e, at, BYTES("a"), BYTES("z"), &it), ENGINE_FOUND);
    while (engine_iter_next(e, it, &key, &value) == ENGINE_FOUND) rows++;
    engine_iter_free(e, it);
    return rows;
}

static unsigned dropped_ranges(struct engine *e)
{
    SCOPED_FIELDS stats = {0};
    e->ops->stats(e, &stats);
    struct field found;
    assert_true(fields_find(&stats, "engine_dropped_ranges", &found));
    return (unsigned)found.number;
}

static void await_removal(struct engine *e, uint64_t disk_bytes_max)
{
    for (int i = 0; i < POLLS_MAX && (dropped_ranges(e) || e->ops->disk_bytes(e) > disk_bytes_max);
         i++)
        usleep(10000);
    assert_int_equal(dropped_ranges(e), 0);
    assert_in_range(e->ops->disk_bytes(e), 0, disk_bytes_max);
}

TEST(a_large_range_is_deleted_without_reading_or_writing_it)
{
    struct store s;
    struct rocks_fs_plan calls = {.calls = ROCKS_FS_READ | ROCKS_FS_WRITE, .part = ".sst"};
    store_init(&s, (struct engine_rocks_options){.plan = &calls});
    fill(s.engine, 0, 20);
    uint64_t before = calls.count;
    wipe(s.engine, FILE_ROWS, 19 * FILE_ROWS);
    assert_in_range(calls.count - before, 1, 100);
    await_removal(s.engine, 2.1 * FILE_BYTES);
    assert_int_equal(count_rows(s.engine, NULL), 2 * FILE_ROWS);
    store_deinit(&s);
}

TEST(reads_do_not_visit_a_dropped_range_whose_files_remain)
{
    struct store s;
    struct rocks_fs_plan reads = {.calls = ROCKS_FS_READ, .part = ".sst"};
    store_init(&s, (struct engine_rocks_options){.plan = &reads});
    fill(s.engine, 0, 20);
    struct engine_snapshot *keeps_files = engine_snapshot_new(s.engine);
    wipe(s.engine, 1, 20 * FILE_ROWS - 1);
    uint64_t before = reads.count;
    assert_int_equal(count_rows(s.engine, NULL), 2);
    assert_in_range(reads.count - before, 0, 10);
    engine_snapshot_free(s.engine, keeps_files);
    store_deinit(&s);
}

TEST(the_files_of_a_dropped_range_stay_until_its_snapshots_end)
{
    struct store s;
    store_init(&s, (struct engine_rocks_options){0});
    fill(s.engine, 0, 4);
    struct engine_snapshot *older = engine_snapshot_new(s.engine);
    wipe(s.engine, 0, 4 * FILE_ROWS);
    struct engine_snapshot *newer = engine_snapshot_new(s.engine);
    fill(s.engine, 0, 1);
    assert_int_equal(count_rows(s.engine, older), 4 * FILE_ROWS);
    engine_snapshot_free(s.engine, older);
    fill(s.engine, 1, 2);
    await_removal(s.engine, 2.1 * FILE_BYTES);
    assert_int_equal(count_rows(s.engine, newer), 0);
    engine_snapshot_free(s.engine, newer);
    store_deinit(&s);
}

/* The range begins and ends inside files, and has rows in level 0, so it also needs a compaction.
 */
TEST(a_restart_resumes_the_removal_of_a_dropped_range)
{
    struct store s;
    store_init(&s, (struct engine_rocks_options){0});
    fill(s.engine, 0, 8);
    for (unsigned i = 0; i < 8; i++)
        ingest(s.engine, (struct batch){0, 0, i, 8 * FILE_ROWS, 16, ROW_BYTES});
    struct engine_snapshot *snapshot = engine_snapshot_new(s.engine);
    wipe(s.engine, FILE_ROWS / 2, 7 * FILE_ROWS + FILE_ROWS / 2);
    engine_snapshot_free(s.engine, snapshot);
    s.options.reclaim_pause_ms = 1;
    store_reopen(&s);
    await_removal(s.engine, 1.1 * FILE_BYTES);
    assert_int_equal(count_rows(s.engine, NULL), FILE_ROWS);
    store_deinit(&s);
}

TEST(a_compaction_keeps_new_rows_where_a_dropped_range_was)
{
    char dir[] = "/tmp/synod-test-XXXXXX", *error = NULL;
    struct planes planes;
    rocksdb_options_t *options = world_rocks_options();
    rocksdb_writeoptions_t *write = rocksdb_writeoptions_create();
    struct rocks_dead *dead = rocks_dead_new(options);
    rocksdb_options_set_create_if_missing(options, 1);
    rocksdb_t *db = rocksdb_open(options, mkdtemp(dir), &error);
    assert_true(planes_decode(&planes, BYTES("")));
    assert_true(planes_drop(&planes, (struct engine_range){BYTES("a"), BYTES("z")}));
    struct rocks_views *views = rocks_views_new(db, dead, &planes);
    assert_true(rocks_views_purge(views));
    struct rocks_view *next = rocks_views_fork(views);
    rocks_views_shrink(views, next);
    assert_int_equal(next->planes.span_count, 2); /* The range is in plane 0 again. */

    for (int i = 0; i < 2; i++) {
        rocksdb_put(db, write, "\0k", 2, "v", 1, &error);
        rocksdb_compact_range(db, NULL, 0, NULL, 0);
    }
    assert_null(error);
    assert_false(rocks_is_vacant(db, &planes.garbage[0].range));
    (void)rocks_views_release(views, next);
    rocks_views_free(views);
    planes_deinit(&planes);
    rocksdb_close(db);
    rocks_dead_free(dead);
    rocksdb_writeoptions_destroy(write);
    rocksdb_options_destroy(options);
    world_remove_dir(dir);
}

/* ---- a concurrent reader ---- */

struct dropper {
    struct engine *engine;
    bool done;
    int error;
};

/* Round n replaces all rows by the single row n. */
static void *drop_rounds(void *ctx)
{
    struct dropper *d = ctx;
    for (unsigned n = 1; n <= 60 && !d->error; n++)
        d->error = try_ingest(d->engine, (struct batch){0, 1000, n, n + 1, 1, 8, n, true});
    __atomic_store_n(&d->done, true, __ATOMIC_RELEASE);
    return NULL;
}

TEST(a_snapshot_sees_a_drop_and_its_batch_together, CI)
{
    struct store s;
    pthread_t thread;
    SCOPED_BUF value = {0};
    unsigned torn = 0;
    store_init(&s, (struct engine_rocks_options){.drop_bytes_min = 1, .reclaim_pause_ms = 1});
    struct dropper d = {s.engine};
    assert_int_equal(pthread_create(&thread, NULL, drop_rounds, &d), 0);
    while (!__atomic_load_n(&d.done, __ATOMIC_ACQUIRE)) {
        struct engine_snapshot *at = engine_snapshot_new(s.engine);
        char key[KEY_BYTES];
        if (s.engine->ops->get_at(s.engine, at, RECORD_KEY, &value) == ENGINE_FOUND)
            torn += s.engine->ops->get_at(s.engine, at, key_of(value.data[0], key), &value) !=
                    ENGINE_FOUND;
        engine_snapshot_free(s.engine, at);
    }
    pthread_join(thread, NULL);
    assert_int_equal(d.error, 0);
    assert_int_equal(torn, 0);
    store_deinit(&s);
}

/* ---- the model ---- */

#define MODEL_KEYS 60

struct model {
    struct prng random;
    struct engine *engine[2];               /* RocksDB, and the engine in memory. */
    struct engine_snapshot *snapshot[3][2]; /* The first pair stays NULL. */
};

static unsigned draw(struct model *m, unsigned below)
{
    return (unsigned)prng_below(&m->random, below);
}

/* Describes the result of some reads. They depend only on `seed`. */
static void read_some(struct engine *e, const struct engine_snapshot *at, uint64_t seed,
                      struct buf *out)
{
    struct prng random;
    struct engine_iter *it;
    struct bytes key, value;
    char lo[KEY_BYTES], hi[KEY_BYTES], middle[KEY_BYTES];
    SCOPED_BUF got = {0};
    prng_init(&random, seed);
    unsigned first = (unsigned)prng_below(&random, MODEL_KEYS / 2);
    unsigned end = first + 1 + (unsigned)prng_below(&random, MODEL_KEYS);
    bool reverse = !at && prng_below(&random, 2);
    assert_int_equal(
        at ? engine_scan_new(e, at, key_of(first, lo), key_of(end, hi), &it)
           : engine_iter_new(e, key_of(first, lo), key_of(end, hi), reverse, true, &it),
        ENGINE_FOUND);
    for (int pass = 0; pass < 2 - reverse; pass++) {
        if (pass) engine_iter_seek(e, it, key_of((first + end) / 2, middle));
        while (engine_iter_next(e, it, &key, &value) == ENGINE_FOUND) {
            buf_blob(out, key);
            buf_blob(out, value);
        }
    }
    engine_iter_free(e, it);
    enum engine_result result =
        at ? e->ops->get_at(e, at, bytes_str(lo), &got) : engine_get(e, bytes_str(lo), true, &got);
    buf_u8(out, (uint8_t)result);
    buf_blob(out, buf_bytes(&got));
}

static void compare(struct model *m)
{
    for (size_t i = 0; i < COUNT_OF(m->snapshot); i++) {
        SCOPED_BUF rocks = {0};
        SCOPED_BUF memory = {0};
        uint64_t seed = prng_u64(&m->random);
        read_some(m->engine[0], m->snapshot[i][0], seed, &rocks);
        read_some(m->engine[1], m->snapshot[i][1], seed, &memory);
        assert_true(bytes_equal(buf_bytes(&rocks), buf_bytes(&memory)));
    }
}

static void set_snapshot(struct model *m, size_t i, bool exists)
{
    for (int e = 0; e < 2; e++) {
        if (m->snapshot[i][e]) engine_snapshot_free(m->engine[e], m->snapshot[i][e]);
        m->snapshot[i][e] = exists ? engine_snapshot_new(m->engine[e]) : NULL;
    }
}

static void ingest_random(struct model *m)
{
    struct batch b = {.seed = draw(m, 1000), .has_record = true};
    if (draw(m, 2)) {
        b.wipe_lo = 5 * draw(m, MODEL_KEYS / 5);
        b.wipe_hi = b.wipe_lo + 5 * (1 + draw(m, 6));
    }
    b.next = draw(m, MODEL_KEYS);
    b.end = b.next + draw(m, MODEL_KEYS);
    b.step = 1 + draw(m, 4);
    b.value_bytes = draw(m, 4) ? ROW_BYTES : 0;
    for (int e = 0; e < 2; e++) ingest(m->engine[e], b);
}

static void run_model(uint64_t seed, struct engine_rocks_options options)
{
    struct store s;
    struct engine_mem_disk *disk = engine_mem_disk_new();
    store_init(&s, options);
    struct model m = {.engine = {s.engine, engine_mem_open(disk)}};
    prng_init(&m.random, seed);
    for (int step = 1; step <= 200; step++) {
        ingest_random(&m);
        if (draw(&m, 4) == 0) set_snapshot(&m, 1 + draw(&m, 2), draw(&m, 2));
        if (draw(&m, 4) == 0) s.engine->ops->reclaim(s.engine);
        compare(&m);
        if (step % 50) continue;
        set_snapshot(&m, 1, false);
        set_snapshot(&m, 2, false);
        store_reopen(&s);
        m.engine[0] = s.engine;
    }
    engine_close(m.engine[1]);
    engine_mem_disk_free(disk);
    store_deinit(&s);
}

TEST(random_wipes_match_the_engine_in_memory, VERIFY)
{
    run_model(1, (struct engine_rocks_options){.drop_bytes_min = 1});
    run_model(2, (struct engine_rocks_options){.drop_bytes_min = 1, .reclaim_pause_ms = 1});
    run_model(3, (struct engine_rocks_options){.drop_bytes_min = 20000, .reclaim_pause_ms = 1});
}
