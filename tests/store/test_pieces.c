/* Tests that the RocksDB engine divides large rows (store/rocks_pieces.h), with the same result as
 * the engine in memory, and that it leaves no pieces behind. */
#include "world.h"
#include "base/array.h"
#include "base/prng.h"
#include "store/rocks_pieces.h"
#include "base/fields.h"
#include "store/engine_mem.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <pthread.h>

#define LARGE_BYTES (2u << 20)
#define TAG_BYTES   8
#define POLLS_MAX   6000 /* Polls are 10 ms apart. */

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
    s->options.cache_bytes = 512u << 20; /* Each of its 64 shards has room for all pieces. */
    store_reopen(s);
}

static void store_deinit(struct store *s)
{
    engine_close(s->engine);
    world_remove_dir(s->dir);
}

/* A value is determined by its seed and its size. The seed 0 stands for a marker. */
struct value {
    uint64_t seed;
    size_t size;
};

static struct bytes value_bytes(struct value v, struct buf *out)
{
    struct prng random;
    buf_clear(out);
    if (!v.seed) return pieces_encode_marker(v.size << 50, out), buf_bytes(out);
    prng_init(&random, v.seed);
    while (out->size < v.size) buf_u64(out, prng_u64(&random));
    return bytes_of(out->data, v.size);
}

struct row {
    struct bytes key;
    struct value value;
    bool deleted;
};

struct batch {
    const struct row *next, *end;
    struct buf value;
};

static bool batch_next(void *ctx, struct bytes *key, struct bytes *value, bool *deleted)
{
    struct batch *b = ctx;
    if (b->next == b->end) return false;
    *key = b->next->key;
    *deleted = b->next->deleted;
    *value = *deleted ? (struct bytes){0} : value_bytes(b->next->value, &b->value);
    b->next++;
    return true;
}

/* `wipes` has only the fields that concern wiped ranges. */
static void ingest(struct engine *e, const struct row *rows, size_t count,
                   struct engine_source wipes)
{
    struct batch b = {rows, rows + count};
    wipes.next = batch_next;
    wipes.ctx = &b;
    assert_int_equal(engine_ingest(e, &wipes), 0);
    buf_deinit(&b.value);
}

static void put_large(struct engine *e, const char *key, uint64_t seed)
{
    ingest(e, &(struct row){bytes_str(key), {seed, LARGE_BYTES}}, 1, (struct engine_source){0});
}

static uint64_t statistic(struct engine *e, const char *name)
{
    SCOPED_FIELDS stats = {0};
    e->ops->stats(e, &stats);
    struct field found;
    assert_true(fields_find(&stats, name, &found));
    return found.number;
}

/* Returns the memory that a read of the empty range [lo, hi) takes from the block cache. */
static uint64_t bytes_for_passing(struct engine *e, const char *lo, const char *hi)
{
    struct engine_iter *it;
    struct bytes key, value;
    uint64_t before = statistic(e, "engine_block_cache_bytes");
    assert_int_equal(engine_iter_new(e, bytes_str(lo), bytes_str(hi), false, true, &it),
                     ENGINE_FOUND);
    assert_int_equal(engine_iter_next(e, it, &key, &value), ENGINE_ABSENT);
    uint64_t bytes = statistic(e, "engine_block_cache_bytes") - before;
    engine_iter_free(e, it);
    return bytes;
}

/* The small row makes the file overlap the range between the two. */
static void put_small_and_large(struct engine *e, const char *small, const char *large)
{
    struct row rows[] = {{bytes_str(small), {1, 10}}, {bytes_str(large), {2, LARGE_BYTES}}};
    ingest(e, rows, COUNT_OF(rows), (struct engine_source){0});
}

TEST(a_read_loads_no_large_neighbour)
{
    struct store s;
    store_init(&s, (struct engine_rocks_options){0});
    put_small_and_large(s.engine, "e", "h");
    assert_true(bytes_for_passing(s.engine, "f", "g") < PIECES_ROW_BYTES);
    store_reopen(&s);
    put_small_and_large(s.engine, "i", "l");
    assert_true(bytes_for_passing(s.engine, "j", "k") < PIECES_ROW_BYTES);
    store_deinit(&s);
}

TEST(a_divided_row_misses_the_cache_until_it_is_loaded_and_counts_for_its_range)
{
    struct store s;
    SCOPED_BUF got = {0}, expected = {0};
    store_init(&s, (struct engine_rocks_options){0});
    put_small_and_large(s.engine, "a", "b");
    assert_int_equal(engine_get(s.engine, BYTES("a"), true, &got), ENGINE_FOUND);
    assert_int_equal(engine_get(s.engine, BYTES("b"), false, &got), ENGINE_MISS);
    assert_int_equal(engine_get(s.engine, BYTES("b"), true, &got), ENGINE_FOUND);
    assert_int_equal(engine_get(s.engine, BYTES("b"), false, &got), ENGINE_FOUND);
    assert_true(
        bytes_equal(buf_bytes(&got), value_bytes((struct value){2, LARGE_BYTES}, &expected)));
    assert_true(s.engine->ops->range_bytes(s.engine, BYTES("b"), BYTES("c")) >= LARGE_BYTES);
    assert_true(s.engine->ops->range_bytes(s.engine, BYTES("a"), BYTES("b")) < PIECES_ROW_BYTES);
    store_deinit(&s);
}

static void *read_large_row(void *engine)
{
    SCOPED_BUF got = {0};
    return engine_get(engine, BYTES("b"), true, &got) == ENGINE_FOUND ? engine : NULL;
}

TEST(a_large_row_keeps_other_threads_waiting_until_its_reader_has_accounted_for_it)
{
    struct store s;
    pthread_t other;
    void *found;
    store_init(&s, (struct engine_rocks_options){0});
    put_small_and_large(s.engine, "a", "b");
    s.options.cache_bytes = LARGE_BYTES / 2;
    store_reopen(&s);
    engine_count_rows(s.engine, true);
    assert_non_null(read_large_row(s.engine));
    assert_int_equal(pthread_create(&other, NULL, read_large_row, s.engine), 0);
    usleep(100000);
    assert_int_equal(pthread_tryjoin_np(other, &found), EBUSY);
    engine_count_rows(s.engine, false);
    assert_int_equal(pthread_join(other, &found), 0);
    assert_non_null(found);
    store_deinit(&s);
}

/* Calls `each` with the path and the contents of every SST. */
static void each_file(const struct store *s, void (*each)(void *ctx, const char *, struct bytes),
                      void *ctx)
{
    DIR *dir = opendir(s->dir);
    for (const struct dirent *e; (e = readdir(dir));) {
        char path[400];
        SCOPED_BUF contents = {0};
        (void)snprintf(path, sizeof path, "%s/%s", s->dir, e->d_name);
        FILE *f = strstr(e->d_name, ".sst") ? fopen(path, "r") : NULL;
        if (!f) continue;
        for (size_t got; (got = fread(buf_reserve(&contents, 1 << 20), 1, 1 << 20, f));)
            contents.size += got;
        fclose(f);
        each(ctx, path, buf_bytes(&contents));
    }
    closedir(dir);
}

static void damage_if_two_rows(void *ctx, const char *path, struct bytes contents)
{
    (void)ctx;
    if (contents.size < 2 * LARGE_BYTES) return;
    int fd = open(path, O_WRONLY);
    assert_int_equal(pwrite(fd, &(uint8_t){contents.data[1000] ^ 1}, 1, 1000), 1);
    close(fd);
}

static void scrub_all(struct engine *e, struct engine_damage *damage)
{
    uint64_t cursor = 0;
    do (void)e->ops->scrub(e, &cursor, 0, damage);
    while (cursor);
}

TEST(damaged_pieces_fail_their_reads_and_are_reported_and_repaired_as_their_rows)
{
    struct store s;
    struct engine_damage damage = {0};
    SCOPED_BUF got = {0};
    struct row rows[] = {{BYTES("k\0a"), {1, LARGE_BYTES}}, {BYTES("k\0b\0"), {2, LARGE_BYTES}}};
    store_init(&s, (struct engine_rocks_options){0});
    ingest(s.engine, rows, COUNT_OF(rows), (struct engine_source){0});
    put_large(s.engine, "other", 3);
    each_file(&s, damage_if_two_rows, NULL);
    store_reopen(&s);
    /* The seek for this key passes the end of the directory, and meets the damaged block. */
    ingest(s.engine, &(struct row){BYTES("small"), {4, 10}}, 1, (struct engine_source){0});
    assert_int_equal(engine_get(s.engine, rows[0].key, true, &got), ENGINE_E_IO);
    scrub_all(s.engine, &damage);
    struct range_set lost = {0};
    assert_int_equal(world_salvage(s.engine, &lost), 0);
    assert_true(range_set_covers(&lost, rows[0].key));
    assert_false(range_set_covers(&lost, rows[1].key));
    assert_int_equal(lost.count, 1);

    struct engine_range wipe = range_set_at(&lost, 0);
    struct engine_source repair = {batch_next, &(struct batch){0}, &wipe, 1};
    assert_int_equal(s.engine->ops->repair(s.engine, &repair), 0);
    range_set_deinit(&lost);
    store_reopen(&s);
    assert_int_equal(engine_get(s.engine, rows[1].key, true, &got), ENGINE_FOUND);
    assert_int_equal(got.size, LARGE_BYTES);
    assert_int_equal(engine_get(s.engine, rows[0].key, true, &got), ENGINE_ABSENT);
    /* A piece that had stayed would make this marker a divided row. */
    ingest(s.engine, &(struct row){rows[0].key}, 1, (struct engine_source){0});
    assert_int_equal(engine_get(s.engine, rows[0].key, true, &got), ENGINE_FOUND);
    assert_true(got.size < 100);
    assert_int_equal(engine_get(s.engine, BYTES("other"), true, &got), ENGINE_FOUND);
    assert_int_equal(got.size, LARGE_BYTES);
    store_deinit(&s);
}

static bool is_directory_file(const char *path)
{
    SCOPED_BUF contents = {0};
    FILE *f = fopen(path, "r");
    contents.size = fread(buf_reserve(&contents, 4096), 1, 4096, f);
    fclose(f);
    return contents.size < 4096 && memmem(contents.data, 16, "\xff\xfd", 2);
}

/* Damages the only data block of the directory's newest file. */
static void damage_directory(struct store *s)
{
    char path[100];
    int number = 100;
    do (void)snprintf(path, sizeof path, "%s/%06d.sst", s->dir, --number);
    while (number && (access(path, F_OK) || !is_directory_file(path)));
    int fd = open(path, O_RDWR);
    assert_int_equal(pwrite(fd, "?", 1, 7), 1);
    close(fd);
    store_reopen(s);
}

/* A piece that had stayed would make the marker a divided row. */
static void expect_no_pieces(struct store *s, struct bytes key)
{
    SCOPED_BUF got = {0};
    ingest(s->engine, &(struct row){key}, 1, (struct engine_source){0});
    assert_int_equal(engine_get(s->engine, key, true, &got), ENGINE_FOUND);
    assert_true(got.size < 100);
}

TEST(a_bad_block_in_the_directory_stops_no_batch_and_costs_no_row)
{
    struct store s;
    struct range_set lost = {0};
    SCOPED_BUF got = {0};
    struct row rows[] = {
        {BYTES("ka"), {1, 5000}}, {BYTES("kb"), {2, 5000}}, {BYTES("kc"), {3, 5000}}};
    store_init(&s, (struct engine_rocks_options){.row_bytes_max = 1000});
    ingest(s.engine, &(struct row){rows[1].key, {4, 2000}}, 1, (struct engine_source){0});
    ingest(s.engine, rows, COUNT_OF(rows), (struct engine_source){0});
    damage_directory(&s);
    expect_no_pieces(&s, rows[0].key);

    scrub_all(s.engine, &(struct engine_damage){0});
    assert_int_equal(world_salvage(s.engine, &lost), 0);
    assert_int_equal(lost.count, 0);
    assert_int_equal(
        s.engine->ops->repair(s.engine, &(struct engine_source){batch_next, &(struct batch){0}}),
        0);
    store_reopen(&s);
    for (size_t i = 1; i < COUNT_OF(rows); i++) {
        assert_int_equal(engine_get(s.engine, rows[i].key, true, &got), ENGINE_FOUND);
        assert_int_equal(got.size, 5000);
        expect_no_pieces(&s, rows[i].key);
    }
    store_deinit(&s);
}

/* RocksDB does not cut the files that it merges within level 0, so one file then has the rows, the
 * directory and the pieces. A compaction without synod's options writes such a file too. */
static void merge_into_one_file(struct store *s)
{
    char *error = NULL;
    engine_close(s->engine);
    s->engine = NULL;
    rocksdb_options_t *options = world_rocks_options();
    rocksdb_compactoptions_t *whole = rocksdb_compactoptions_create();
    rocksdb_compactoptions_set_bottommost_level_compaction(whole, 2); /* kForce */
    rocksdb_t *db = rocksdb_open(options, s->dir, &error);
    assert_null(error);
    rocksdb_compact_range_opt(db, whole, NULL, 0, NULL, 0);
    const rocksdb_livefiles_t *files = rocksdb_livefiles(db);
    assert_int_equal(rocksdb_livefiles_count(files), 1);
    rocksdb_livefiles_destroy(files);
    rocksdb_close(db);
    rocksdb_compactoptions_destroy(whole);
    rocksdb_options_destroy(options);
    store_reopen(s);
}

TEST(a_file_with_rows_and_pieces_is_read_replaced_and_scrubbed_correctly)
{
    struct store s;
    struct engine_damage damage = {0};
    SCOPED_BUF got = {0};
    store_init(&s, (struct engine_rocks_options){0});
    struct row rows[] = {
        {BYTES("a"), {1, LARGE_BYTES}}, {BYTES("b"), {2, LARGE_BYTES}}, {BYTES("c"), {3, 10}}};
    ingest(s.engine, rows, COUNT_OF(rows), (struct engine_source){0});
    merge_into_one_file(&s);
    assert_int_equal(engine_get(s.engine, BYTES("a"), true, &got), ENGINE_FOUND);
    assert_int_equal(got.size, LARGE_BYTES);
    ingest(s.engine, &(struct row){BYTES("a")}, 1, (struct engine_source){0}); /* A marker. */
    assert_int_equal(engine_get(s.engine, BYTES("a"), true, &got), ENGINE_FOUND);
    assert_true(got.size < 100);

    each_file(&s, damage_if_two_rows, NULL);
    scrub_all(s.engine, &damage);
    assert_true(damage.description[0]);
    store_deinit(&s);
}

/* ---- the model ---- */

#define MODEL_ROW_BYTES 100
#define MODEL_STEPS     120
#define MODEL_KEYS      26

struct model {
    struct store store;
    struct prng random;
    struct engine *engine[2]; /* RocksDB, and the engine in memory. */
    /* In ascending order. They are prefixes of each other, and have the bytes of the escape. */
    struct bytes key[MODEL_KEYS + 1];
    uint8_t key_bytes[MODEL_KEYS][3];
    struct value written[MODEL_STEPS * MODEL_KEYS];
    size_t written_count;
};

static unsigned draw(struct model *m, unsigned below)
{
    return (unsigned)prng_below(&m->random, below);
}

static void make_keys(struct model *m)
{
    static const uint8_t letters[] = {0, 1, 0xff};
    size_t count = 0;
    for (uint8_t first = 0; first < 2; first++) {
        for (int i = -1; i < 12; i++) {
            uint8_t *key = m->key_bytes[count];
            key[0] = first;
            if (i >= 0) key[1] = letters[i / 4];
            if (i > 0 && i % 4) key[2] = letters[i % 4 - 1];
            m->key[count++] = bytes_of(key, i < 0 ? 1 : i % 4 ? 3 : 2);
        }
    }
    m->key[count] = BYTES("\xff\xff"); /* A range that ends here has the reserved regions. */
}

static struct engine_range draw_range(struct model *m)
{
    unsigned lo = draw(m, MODEL_KEYS);
    return (struct engine_range){m->key[lo], m->key[lo + 1 + draw(m, MODEL_KEYS - lo)]};
}

static bool spares_short_keys(void *ctx, struct bytes key)
{
    (void)ctx;
    assert_int_equal(pieces_region(key), REGION_ROWS);
    return key.size < 3;
}

static void ingest_random(struct model *m)
{
    struct row rows[MODEL_KEYS];
    size_t count = 0;
    for (unsigned i = draw(m, 4); i < MODEL_KEYS; i += 1 + draw(m, 6)) {
        struct value v = {draw(m, 20) ? prng_u64(&m->random) : 0, draw(m, 4 * MODEL_ROW_BYTES)};
        rows[count++] = (struct row){m->key[i], v, .deleted = !draw(m, 5)};
        if (v.seed && v.size > MODEL_ROW_BYTES) m->written[m->written_count++] = v;
    }
    struct engine_range range[] = {draw_range(m), draw_range(m)};
    struct engine_source wipes = {.wipe = range, .wipe_count = draw(m, 3) ? 0 : 1 + draw(m, 2)};
    if (wipes.wipe_count == 1 && draw(m, 2))
        wipes.spares = spares_short_keys, wipes.spared_count = 1;
    for (int e = 0; e < 2; e++) ingest(m->engine[e], rows, count, wipes);
}

static void read_rest(struct engine *e, struct engine_iter *take_it, struct buf *out)
{
    struct bytes key, value;
    enum engine_result result;
    while ((result = engine_iter_next(e, take_it, &key, &value)) == ENGINE_FOUND) {
        buf_blob(out, key);
        buf_blob(out, value);
    }
    assert_int_equal(result, ENGINE_ABSENT);
    engine_iter_free(e, take_it);
}

/* The iterators and the snapshots precede the batch, and are read after it. */
static void step(struct model *m)
{
    struct engine_range range = draw_range(m);
    bool reverse = draw(m, 2), has_snapshot = draw(m, 2);
    struct engine_iter *it[2];
    struct engine_snapshot *at[2] = {0};
    SCOPED_BUF got = {0};
    struct buf seen[2] = {0};
    for (int i = 0; i < 2; i++) {
        (void)engine_iter_new(m->engine[i], range.lo, range.hi, reverse, true, &it[i]);
        if (has_snapshot) at[i] = engine_snapshot_new(m->engine[i]);
    }
    ingest_random(m);
    for (int i = 0; i < 2; i++) {
        struct engine *e = m->engine[i];
        read_rest(e, it[i], &seen[i]);
        (void)engine_scan_new(e, at[i], range.lo, range.hi, &it[i]);
        read_rest(e, it[i], &seen[i]);
        for (const struct bytes *key = m->key; key < m->key + MODEL_KEYS; key++) {
            buf_u8(&seen[i], (uint8_t)(at[i] ? e->ops->get_at(e, at[i], *key, &got)
                                             : engine_get(e, *key, true, &got)));
            buf_blob(&seen[i], buf_bytes(&got));
        }
        if (at[i]) engine_snapshot_free(e, at[i]);
    }
    assert_true(bytes_equal(buf_bytes(&seen[0]), buf_bytes(&seen[1])));
    buf_deinit(&seen[0]);
    buf_deinit(&seen[1]);
}

static void append_contents(void *out, const char *path, struct bytes contents)
{
    (void)path;
    buf_append_bytes(out, contents);
}

static bool has_tag(const struct buf *all, const uint8_t *tag)
{
    return all->size && memmem(all->data, all->size, tag, TAG_BYTES);
}

/* After an erasure, the files have the first and the last piece of exactly the live rows. */
static void expect_no_stray_pieces(struct model *m)
{
    struct engine *e = m->engine[0];
    struct engine_iter *it;
    SCOPED_BUF files = {0}, live = {0}, scratch = {0};
    for (int i = 0; e->ops->erase(e, i == 0).state != ENGINE_ERASED; i++, usleep(10000))
        assert_true(i < POLLS_MAX);
    each_file(&m->store, append_contents, &files);
    (void)engine_scan_new(m->engine[1], NULL, m->key[0], m->key[MODEL_KEYS], &it);
    read_rest(m->engine[1], it, &live);
    for (size_t i = 0; i < m->written_count; i++) {
        struct bytes value = value_bytes(m->written[i], &scratch);
        if (has_tag(&live, value.data)) continue;
        assert_false(has_tag(&files, value.data));
        assert_false(has_tag(&files, value.data + value.size - TAG_BYTES));
    }
}

static void run_model(uint64_t seed, uint32_t drop_bytes_min)
{
    struct engine_mem_disk *disk = engine_mem_disk_new();
    struct model *m = calloc(1, sizeof *m);
    store_init(&m->store, (struct engine_rocks_options){.row_bytes_max = MODEL_ROW_BYTES,
                                                        .drop_bytes_min = drop_bytes_min,
                                                        .reclaim_pause_ms = 1});
    m->engine[0] = m->store.engine;
    m->engine[1] = engine_mem_open(disk);
    prng_init(&m->random, seed);
    make_keys(m);
    for (int i = 1; i <= MODEL_STEPS; i++) {
        step(m);
        if (i % 50) continue;
        store_reopen(&m->store);
        m->engine[0] = m->store.engine;
    }
    /* Later writes would remove the stray pieces of earlier ones. */
    for (int i = 0; i < 2; i++) {
        struct engine_range half = {m->key[MODEL_KEYS / 2], m->key[MODEL_KEYS]};
        ingest(m->engine[i], NULL, 0, (struct engine_source){.wipe = &half, .wipe_count = 1});
    }
    expect_no_stray_pieces(m);
    engine_close(m->engine[1]);
    engine_mem_disk_free(disk);
    store_deinit(&m->store);
    free(m);
}

TEST(random_batches_match_the_engine_in_memory_and_leave_no_stray_pieces, CI)
{
    run_model(1, 1);
    run_model(2, 3000); /* Drops mostly the pieces of a range, but not its rows. */
    run_model(3, UINT32_MAX);
}
