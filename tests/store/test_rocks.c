/* Tests for behavior that only the RocksDB engine has: atomicity under SIGKILL, damaged files, a
 * second process opening the store, and scans across several SST files. */
#include "world.h"
#include "base/array.h"
#include "base/prng.h"
#include "store/rocks_gate.h"
#include "store/rocks_fs.h"
#include "base/fields.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <glob.h>
#include <signal.h>
#include <stdatomic.h>
#include <sys/uio.h>
#include <sys/wait.h>

static void make_dir(char *dir)
{
    strcpy(dir, "/tmp/synod-test-XXXXXX");
    if (!mkdtemp(dir)) fail_msg("cannot create a temporary directory");
}

static struct engine *open_at(const char *dir, char *error, size_t error_size)
{
    return engine_rocks_open(&(struct engine_rocks_options){.path = dir, .cache_bytes = 8u << 20},
                             error, error_size);
}

static struct engine *must_open(const char *dir)
{
    char error[256];
    struct engine *e = open_at(dir, error, sizeof error);
    if (!e) fail_msg("%s", error);
    return e;
}

struct batch {
    unsigned first, count, at;
    size_t value_size;
    struct prng random;
    char key[24], value[2048];
};

static bool batch_next(void *ctx, struct bytes *key, struct bytes *value, bool *deleted)
{
    struct batch *b = ctx;
    if (b->at == b->count) return false;
    (void)snprintf(b->key, sizeof b->key, "k%06u", b->first + b->at++);
    for (size_t i = 0; i < b->value_size; i++)
        b->value[i] = (char)prng_u64(&b->random); /* Incompressible. */
    *key = bytes_str(b->key);
    *value = bytes_of(b->value, b->value_size);
    *deleted = false;
    return true;
}

static int ingest(struct engine *e, unsigned first, unsigned count, size_t value_size)
{
    struct batch b = {.first = first, .count = count, .value_size = value_size};
    prng_init(&b.random, first);
    return engine_ingest(e, &(struct engine_source){.next = batch_next, .ctx = &b});
}

static enum engine_result walk(struct engine *e, bool reverse, bool block, unsigned *keys)
{
    struct engine_iter *it;
    struct bytes key, value;
    enum engine_result result = engine_iter_new(e, BYTES("a"), BYTES("z"), reverse, block, &it);
    *keys = 0;
    if (result != ENGINE_FOUND) return result;
    while ((result = engine_iter_next(e, it, &key, &value)) == ENGINE_FOUND) ++*keys;
    engine_iter_free(e, it);
    return result;
}

/* A key is a slot and then a time of one byte, where '-' means never. */
static uint64_t third_byte(struct bytes key)
{
    return key.size == 3 && key.data[2] != '-' ? key.data[2] : UINT64_MAX;
}

static bool word_next(void *ctx, struct bytes *key, struct bytes *value, bool *deleted)
{
    const char **rest = ctx;
    if (!**rest) return false;
    *key = *value = bytes_of(*rest, 3);
    *deleted = false;
    *rest += 4;
    return true;
}

static void ingest_words(struct engine *e, const char *words)
{
    assert_int_equal(engine_ingest(e, &(struct engine_source){.next = word_next, .ctx = &words}),
                     0);
}

TEST(files_record_the_earliest_due_time_of_each_slot_only_on_request)
{
    char dir[64], error[256];
    uint64_t due[] = {UINT64_MAX, UINT64_MAX, UINT64_MAX};
    uint16_t first = 'k' << 8 | 'b';
    make_dir(dir);
    struct engine_rocks_options options = {
        .path = dir, .cache_bytes = 8u << 20, .due_of = third_byte};
    struct engine *e = engine_rocks_open(&options, error, sizeof error);
    ingest_words(e, "ka1 kb3 kb5 kc- kd7 ke1 ");
    ingest_words(e, "kb4 kd6 ");
    engine_close(e);
    e = engine_rocks_open(&options, error, sizeof error);

    assert_true(e->ops->due_times(e, first, first + 3, third_byte, due));
    assert_true(due[0] == '3' && due[1] == UINT64_MAX && due[2] == '6');
    engine_close(e);
    e = must_open(dir);
    ingest_words(e, "kc1 ");
    engine_close(e);
    e = engine_rocks_open(&options, error, sizeof error);
    assert_false(e->ops->due_times(e, first, first + 3, third_byte, due));
    engine_close(e);
    world_remove_dir(dir);
}

/* RocksDB before 8.6 loses a read error at the start of any file of a level but the first
 * (INV-ROCKS-1). The scan would then end as if no keys followed. */
TEST(a_scan_that_reaches_an_uncached_file_reports_a_cache_miss_and_not_the_end)
{
    char dir[64];
    make_dir(dir);
    struct engine *e = must_open(dir);
    /* Creates three files with disjoint ranges. */
    for (unsigned f = 0; f < 3; f++) assert_int_equal(ingest(e, f * 1000, 100, 1000), 0);
    engine_close(e);
    e = must_open(dir);

    struct engine_iter *it; /* Loads only the first file into the cache. */
    struct bytes key, value;
    struct buf last = {0};
    assert_int_equal(engine_iter_new(e, BYTES("k"), BYTES("k000099"), false, true, &it),
                     ENGINE_FOUND);
    while (engine_iter_next(e, it, &key, &value) == ENGINE_FOUND) continue;
    engine_iter_free(e, it);
    assert_int_equal(engine_get(e, BYTES("k000099"), true, &last), ENGINE_FOUND);
    buf_deinit(&last);

    unsigned keys;
    assert_int_equal(walk(e, false, false, &keys), ENGINE_MISS);
    assert_true(keys >= 100);
    assert_int_equal(walk(e, true, false, &keys), ENGINE_MISS);
    assert_int_equal(walk(e, false, true, &keys), ENGINE_ABSENT);
    assert_int_equal(keys, 300);
    assert_int_equal(walk(e, false, false, &keys), ENGINE_ABSENT);
    assert_int_equal(keys, 300);
    assert_int_equal(walk(e, true, false, &keys), ENGINE_ABSENT);
    assert_int_equal(keys, 300);
    engine_close(e);
    world_remove_dir(dir);
}

/* Flips a bit in the first block of the SST file with the highest number. */
static void damage_last_file(const char *dir)
{
    char last[300] = "", path[400];
    DIR *d = opendir(dir);
    for (struct dirent *entry; (entry = readdir(d));)
        if (strstr(entry->d_name, ".sst") && strcmp(entry->d_name, last) > 0)
            (void)snprintf(last, sizeof last, "%s", entry->d_name);
    closedir(d);
    (void)snprintf(path, sizeof path, "%s/%s", dir, last);
    int fd = open(path, O_RDWR);
    uint8_t byte = 0;
    assert_true(fd >= 0 && pread(fd, &byte, 1, 100) == 1);
    byte ^= 0x10;
    assert_true(pwrite(fd, &byte, 1, 100) == 1);
    close(fd);
}

TEST(a_flipped_byte_causes_an_error_and_never_a_missing_key)
{
    char dir[64];
    make_dir(dir);
    struct engine *e = must_open(dir);
    for (unsigned f = 0; f < 3; f++) assert_int_equal(ingest(e, f * 1000, 100, 1000), 0);
    engine_close(e);
    damage_last_file(dir);
    e = must_open(dir);
    struct buf value = {0};
    unsigned keys;
    assert_int_equal(engine_get(e, BYTES("k000050"), true, &value), ENGINE_FOUND);
    assert_int_equal(engine_get(e, BYTES("k002000"), true, &value), ENGINE_E_IO);
    assert_int_equal(walk(e, false, true, &keys), ENGINE_E_IO);
    assert_int_equal(keys, 200);
    SCOPED_FIELDS stats = {0};
    e->ops->stats(e, &stats);
    assert_true(fields_find(&stats, "engine_last_error", &(struct field){0}));
    buf_deinit(&value);
    engine_close(e);
    world_remove_dir(dir);
}

TEST(a_failed_open_reports_the_cause)
{
    char dir[64], path[128], error[256];
    make_dir(dir);
    struct engine *e = must_open(dir);
    assert_null(open_at(dir, error, sizeof error));
    assert_non_null(strstr(error, "in use by another process"));
    engine_close(e);

    (void)snprintf(path, sizeof path, "%s/CURRENT", dir);
    FILE *f = fopen(path, "w");
    fputs("nonsense\n", f);
    fclose(f);
    assert_null(open_at(dir, error, sizeof error));
    assert_non_null(strstr(error, "damaged"));
    assert_null(strchr(error, '\n'));
    (void)snprintf(path, sizeof path, "%s/CURRENT/below", dir);
    assert_null(open_at(path, error, sizeof error));
    assert_true(strlen(error) > 0);
    world_remove_dir(dir);
}

TEST(leftover_ingest_files_are_removed_at_open)
{
    char dir[64], path[128];
    make_dir(dir);
    engine_close(must_open(dir));
    (void)snprintf(path, sizeof path, "%s/ingest/1.sst", dir);
    FILE *f = fopen(path, "w");
    fputs("half", f);
    fclose(f);
    struct engine *e = must_open(dir);
    assert_int_equal(access(path, F_OK), -1);
    assert_int_equal(ingest(e, 0, 10, 10), 0);
    assert_int_equal(access(path, F_OK), -1);
    engine_close(e);
    world_remove_dir(dir);
}

TEST(a_batch_of_several_files_is_ingested_completely, CI)
{
    char dir[64];
    make_dir(dir);
    struct engine *e = must_open(dir);
    unsigned keys;
    assert_int_equal(ingest(e, 0, 80000, 1800), 0); /* Over 128 MiB. */
    assert_int_equal(walk(e, false, true, &keys), ENGINE_ABSENT);
    assert_int_equal(keys, 80000);
    assert_true(e->ops->disk_bytes(e) > 100u << 20); /* More than fits into one file. */
    engine_close(e);
    world_remove_dir(dir);
}

/* ---- damaged files ---- */

struct rows {
    const char *key[3], *value;
    unsigned at;
};

static bool rows_next(void *ctx, struct bytes *key, struct bytes *value, bool *deleted)
{
    struct rows *r = ctx;
    if (!r->key[r->at]) return false;
    *key = bytes_str(r->key[r->at++]);
    *value = bytes_str(r->value);
    *deleted = false;
    return true;
}

static int put_rows(struct engine *e, const char *a, const char *b, const char *value)
{
    struct rows r = {.key = {a, b}, .value = value};
    return engine_ingest(e, &(struct engine_source){.next = rows_next, .ctx = &r});
}

static void must_have(struct engine *e, const char *key, const char *value)
{
    struct buf got = {0};
    assert_int_equal(engine_get(e, bytes_str(key), true, &got), ENGINE_FOUND);
    EXPECT_BYTES(buf_bytes(&got), value);
    buf_deinit(&got);
}

/* Scrubs all files. Returns the number of damaged ones and stores the last finding in `damage`. */
static unsigned scrub_all(struct engine *e, struct engine_damage *damage)
{
    uint64_t place = 0;
    unsigned found = 0;
    do {
        struct engine_damage d = {0};
        (void)e->ops->scrub(e, &place, 0, &d);
        if (d.description[0]) {
            *damage = d;
            found++;
        }
    } while (place);
    return found;
}

TEST(a_pass_of_the_scrub_ends_although_new_files_keep_arriving)
{
    char dir[64];
    make_dir(dir);
    struct engine *e = must_open(dir);
    uint64_t place = 0;
    unsigned steps = 0;
    do {
        assert_int_equal(ingest(e, 100 * steps, 100, 100), 0);
        (void)e->ops->scrub(e, &place, 0, &(struct engine_damage){});
        assert_true(++steps < 20);
    } while (place);
    engine_close(e);
    world_remove_dir(dir);
}

/* The next open removes the damaged file, which loses about one block. System keys survive, with
 * the updates from the repair. A second open repairs nothing. */
TEST(repair_removes_an_unreadable_file)
{
    char dir[64];
    make_dir(dir);
    struct engine_damage d = {0};
    struct engine *e = must_open(dir);
    assert_int_equal(put_rows(e,
                              "\xff\xff"
                              "a1",
                              "\xff\xff"
                              "a2",
                              "old"),
                     0);
    assert_int_equal(put_rows(e, "a", "b", "whole"), 0);
    assert_int_equal(ingest(e, 0, 2000, 100), 0);
    assert_int_equal(scrub_all(e, &d), 0);
    engine_close(e);
    damage_last_file(dir);

    e = must_open(dir);
    assert_int_equal(scrub_all(e, &d), 1);
    struct range_set lost = {0};
    assert_int_equal(world_salvage(e, &lost), 0);
    assert_int_equal(lost.count, 1);
    range_set_deinit(&lost);
    assert_non_null(strstr(d.description, "damaged"));
    struct rows r = {.key = {"\xff\xff"
                             "a2"},
                     .value = "new"};
    assert_int_equal(e->ops->repair(e, &(struct engine_source){rows_next, &r}), 0);
    engine_close(e);
    for (int again = 0; again < 2; again++) {
        unsigned keys;
        e = must_open(dir);
        assert_int_equal(scrub_all(e, &d), 0);
        assert_int_equal(walk(e, false, true, &keys), ENGINE_ABSENT);
        assert_in_range(keys, 1950, 1990);
        must_have(e, "a", "whole");
        must_have(e,
                  "\xff\xff"
                  "a1",
                  "old");
        must_have(e,
                  "\xff\xff"
                  "a2",
                  "new");
        assert_int_equal(ingest(e, 0, 10, 100), 0);
        engine_close(e);
    }
    world_remove_dir(dir);
}

/* Flips a bit in each file that holds the map of planes, whose stored key is a single 0xff. */
static unsigned damage_maps(const char *dir)
{
    char *error = NULL, path[400];
    unsigned count = 0;
    rocksdb_options_t *options = world_rocks_options();
    rocksdb_t *db = rocksdb_open_for_read_only(options, dir, 0, &error);
    assert_null(error);
    const rocksdb_livefiles_t *files = rocksdb_livefiles(db);
    for (int i = 0; i < rocksdb_livefiles_count(files); i++) {
        size_t size;
        (void)rocksdb_livefiles_smallestkey(files, i, &size);
        if (size != 1) continue;
        (void)snprintf(path, sizeof path, "%s%s", dir, rocksdb_livefiles_name(files, i));
        int fd = open(path, O_WRONLY);
        assert_int_equal(pwrite(fd, "?", 1, 5), 1);
        close(fd);
        count++;
    }
    rocksdb_livefiles_destroy(files);
    rocksdb_close(db);
    rocksdb_options_destroy(options);
    return count;
}

TEST(a_repair_restores_the_map_of_dropped_ranges)
{
    char dir[64];
    unsigned keys;
    struct engine_damage d = {0};
    struct engine_range all = {BYTES("a"), BYTES("z")};
    struct rows row = {.key = {"m"}, .value = "new"}, none = {0};
    make_dir(dir);
    struct engine *e = must_open(dir);
    assert_int_equal(ingest(e, 0, 2000, 100), 0);
    struct engine_snapshot *keeps_files = engine_snapshot_new(e);
    assert_int_equal(engine_ingest(e, &(struct engine_source){rows_next, &row, &all, 1}), 0);
    assert_int_equal(damage_maps(dir), 1);
    assert_int_equal(scrub_all(e, &d), 1);
    struct range_set lost = {0};
    assert_int_equal(world_salvage(e, &lost), 0);
    assert_int_equal(lost.count, 0);
    assert_int_equal(e->ops->repair(e, &(struct engine_source){rows_next, &none}), 0);
    engine_snapshot_free(e, keeps_files);
    engine_close(e);
    for (int again = 0; again < 2; again++) {
        e = must_open(dir);
        assert_int_equal(walk(e, false, true, &keys), ENGINE_ABSENT);
        assert_int_equal(keys, 1);
        must_have(e, "m", "new");
        engine_close(e);
    }
    world_remove_dir(dir);
}

/* ---- descriptors ---- */

#define MANY_FILES 100

static unsigned open_descriptors(void)
{
    unsigned count = 0;
    DIR *d = opendir("/proc/self/fd");
    while (readdir(d)) count++;
    closedir(d);
    return count;
}

static void count_fatal(void *ctx, const char *why)
{
    assert_non_null(strstr(why, "lost no data"));
    ++*(unsigned *)ctx;
}

/* The cache is so small that the engine keeps only 32 files open. */
static struct engine *open_small(const char *dir, struct rocks_fs_plan *plan, unsigned *stops)
{
    char error[256];
    struct engine_rocks_options options = {
        .path = dir, .cache_bytes = 1u << 20, .plan = plan, .fatal = count_fatal, .ctx = stops};
    struct engine *e = engine_rocks_open(&options, error, sizeof error);
    if (!e) fail_msg("%s", error);
    return e;
}

static void make_many_files(char *dir)
{
    make_dir(dir);
    struct engine *e = must_open(dir);
    for (unsigned i = 0; i < MANY_FILES; i++) assert_int_equal(ingest(e, 2 * i, 2, 10), 0);
    engine_close(e);
}

TEST(the_number_of_open_files_is_bounded)
{
    char dir[64];
    unsigned keys, before = open_descriptors();
    make_many_files(dir);
    struct engine *e = open_small(dir, NULL, NULL);
    assert_int_equal(walk(e, false, true, &keys), ENGINE_ABSENT);
    assert_int_equal(keys, 2 * MANY_FILES);
    assert_in_range(open_descriptors(), before, before + MANY_FILES * 3 / 4); /* two for each */
    engine_close(e);
    world_remove_dir(dir);
}

#define PAGED_ROWS 2000

/* Returns the number of misses. Every other result must be right. */
static unsigned read_paged(struct engine *e)
{
    SCOPED_BUF value = {0};
    char key[16];
    unsigned misses = 0;
    for (unsigned i = 0; i < 2 * PAGED_ROWS; i += 40) {
        (void)snprintf(key, sizeof key, "k%06u", i);
        enum engine_result result = e->ops->get_paged(e, bytes_str(key), &value);
        misses += result == ENGINE_MISS;
        if (result == ENGINE_MISS) continue;
        assert_int_equal(result, i < PAGED_ROWS ? ENGINE_FOUND : ENGINE_ABSENT);
        assert_int_equal(value.size, i < PAGED_ROWS ? 1000 : 0);
    }
    return misses;
}

/* Opens the largest file of the store. */
static int open_rows(const char *dir)
{
    char pattern[80];
    glob_t files;
    int fd = -1;
    (void)snprintf(pattern, sizeof pattern, "%s/*.sst", dir);
    assert_int_equal(glob(pattern, 0, NULL, &files), 0);
    for (size_t i = 0; i < files.gl_pathc && (fd < 0 || lseek(fd, 0, SEEK_END) < 1000000); i++) {
        if (fd >= 0) close(fd);
        fd = open(files.gl_pathv[i], O_RDWR);
    }
    globfree(&files);
    return fd;
}

TEST(a_paged_read_finds_cached_pages_and_misses_evicted_and_damaged_ones_without_an_error)
{
    static char zeros[1000000];
    char dir[64];
    make_dir(dir);
    struct engine *e = must_open(dir);
    assert_int_equal(ingest(e, 0, PAGED_ROWS, 1000), 0);
    int fd = open_rows(dir);
    bool is_supported = preadv2(fd, &(struct iovec){zeros, 1}, 1, 0, RWF_NOWAIT) == 1;
    assert_int_equal(posix_fadvise(fd, 0, 0, POSIX_FADV_DONTNEED), 0);
    (void)read_paged(e);
    for (off_t at = 0; pread(fd, zeros, sizeof zeros, at) > 0;) at += sizeof zeros;
    if (is_supported) assert_int_equal(read_paged(e), 0);

    engine_close(e);
    memset(zeros, 0, sizeof zeros);
    assert_int_equal(pwrite(fd, zeros, sizeof zeros, 8192), sizeof zeros);
    e = must_open(dir);
    assert_in_range(read_paged(e), 20, PAGED_ROWS / 40);
    SCOPED_FIELDS stats = {0};
    e->ops->stats(e, &stats);
    assert_int_equal(fields_integer(&stats, "engine_errors"), 0);
    close(fd);
    engine_close(e);
    world_remove_dir(dir);
}

TEST(a_cache_only_read_of_a_closed_file_is_a_miss)
{
    char dir[64], key[16];
    SCOPED_BUF value = {0};
    unsigned keys;
    make_many_files(dir);
    struct engine *e = open_small(dir, NULL, NULL);
    for (unsigned i = 0; i < 2 * MANY_FILES; i++) {
        (void)snprintf(key, sizeof key, "k%06u", i);
        enum engine_result result = engine_get(e, bytes_str(key), false, &value);
        assert_true(result == ENGINE_MISS || (result == ENGINE_FOUND && value.size == 10));
    }
    assert_int_equal(walk(e, false, false, &keys), ENGINE_MISS);
    assert_int_equal(put_rows(e, "m", NULL, ""), 0);
    must_have(e, "m", "");
    assert_int_equal(engine_get(e, BYTES("m"), false, &value), ENGINE_FOUND);
    engine_close(e);
    world_remove_dir(dir);
}

TEST(a_short_lack_of_descriptors_or_memory_fails_no_read)
{
    static const int errors[] = {EMFILE, ENFILE, ENOMEM};
    char dir[64];
    unsigned keys, stops = 0;
    struct rocks_fs_plan plan = {.calls = ROCKS_FS_READ, .part = ".sst", .more = 2};
    make_many_files(dir);
    struct engine *e = open_small(dir, &plan, &stops);
    for (size_t i = 0; i < COUNT_OF(errors); i++) {
        plan.error = errors[i];
        plan.nth = plan.count + 1;
        assert_int_equal(walk(e, false, true, &keys), ENGINE_ABSENT);
        assert_int_equal(keys, 2 * MANY_FILES);
        assert_true(plan.count > plan.nth + plan.more);
    }
    assert_int_equal(stops, 0);
    engine_close(e);
    world_remove_dir(dir);
}

/* A read that fails without damage stops the node, which would otherwise discard its replicas. */
TEST(only_an_error_of_the_device_counts_as_damage)
{
    char dir[64];
    unsigned keys, stops = 0;
    struct engine_damage d = {0};
    struct rocks_fs_plan plan = {.calls = ROCKS_FS_READ, .part = ".sst", .more = UINT32_MAX};
    make_dir(dir);
    struct engine *e = open_small(dir, &plan, &stops);
    assert_int_equal(ingest(e, 0, 2000, 100), 0);
    plan.nth = 1;
    plan.error = EACCES;
    assert_int_equal(scrub_all(e, &d), 0);
    plan.error = EIO;
    assert_int_equal(scrub_all(e, &d), 1);
    assert_int_equal(walk(e, false, true, &keys), ENGINE_E_IO);
    assert_int_equal(stops, 0);
    plan.error = EACCES;
    assert_int_equal(walk(e, false, true, &keys), ENGINE_E_IO);
    assert_int_equal(stops, 1);
    engine_close(e);
    world_remove_dir(dir);
}

/* ---- SIGKILL ---- */

enum { RANGE_KEYS = 400 };

/* Round n writes every key, but deletes those congruent to n mod 7. It also wipes the store or
 * trashes the prefix of round n - 1. A partial flush is therefore detectable. */
static void child_flush_forever(const char *dir, uint32_t drop_bytes_min)
{
    struct world w = {.rocks = true, .drop_bytes_min = drop_bytes_min};
    pool_init(&w.pool);
    strcpy(w.dir, dir);
    world_open(&w);
    struct buf record = {0};
    uint64_t n = 0;
    if (layers_flushed_record(w.layers, &record) == ENGINE_FOUND) {
        buf_u8(&record, 0);
        n = strtoull((char *)record.data, NULL, 10);
    }
    for (;;) {
        char key[32], value[32], text[32];
        n++;
        (void)snprintf(value, sizeof value, "%llu", (unsigned long long)n);
        if (n % 3 == 0) layers_wipe(w.layers, n);
        (void)snprintf(key, sizeof key, "t%llu/", (unsigned long long)n - 1);
        if (n % 3 && n > 1) layers_trash(w.layers, n, bytes_str(key));
        for (unsigned k = 0; k < RANGE_KEYS; k++) {
            (void)snprintf(key, sizeof key, "m%03u", k);
            if (k % 7 == n % 7)
                layers_del(w.layers, n, bytes_str(key));
            else
                layers_put(w.layers, n, bytes_str(key), bytes_str(value));
        }
        for (unsigned k = 0; k < 20; k++) {
            (void)snprintf(key, sizeof key, "t%llu/%u", (unsigned long long)n, k);
            layers_put(w.layers, n, bytes_str(key), bytes_str(value));
        }
        (void)snprintf(text, sizeof text, "%llu", (unsigned long long)n);
        if (!layers_flush(w.layers, n, bytes_str(text))) _exit(3);
        pool_finish(&w.pool);
        if (w.error) _exit(4);
    }
}

struct expect {
    uint64_t n;
    unsigned members, plain;
};

static bool expect_key(void *ctx, struct bytes key, struct bytes value)
{
    struct expect *x = ctx;
    char text[32];
    (void)snprintf(text, sizeof text, "%llu", (unsigned long long)x->n);
    EXPECT_BYTES(value, text);
    if (key.data[0] == 't') {
        (void)snprintf(text, sizeof text, "t%llu/", (unsigned long long)x->n);
        assert_memory_equal(key.data, text, strlen(text));
        x->members++;
    } else {
        assert_true(strtoull((const char *)key.data + 1, NULL, 10) % 7 != x->n % 7);
        x->plain++;
    }
    return true;
}

TEST(a_flush_is_atomic_under_sigkill_including_its_wipes_trash_and_record, CI)
{
    char dir[64];
    make_dir(dir);
    struct prng r;
    prng_init(&r, 5);
    uint64_t before = 0;
    /* On a busy machine the child makes less progress before each kill, so more rounds are
     * needed. */
    for (int round = 0; round < 25 || (before <= 5 && round < 500); round++) {
        pid_t child = fork();
        if (child == 0) child_flush_forever(dir, (uint32_t)round % 2);
        usleep(30000 + (useconds_t)prng_below(&r, 120000));
        kill(child, SIGKILL);
        int status;
        assert_int_equal(waitpid(child, &status, 0), child);
        assert_true(WIFSIGNALED(status));

        struct world w = {.rocks = true};
        pool_init(&w.pool);
        strcpy(w.dir, dir);
        world_open(&w);
        struct buf record = {0};
        if (layers_flushed_record(w.layers, &record) == ENGINE_FOUND) {
            buf_u8(&record, 0);
            struct expect x = {.n = strtoull((char *)record.data, NULL, 10)};
            assert_true(x.n >= before);
            before = x.n;
            assert_int_equal(
                layers_range(w.layers, BYTES("a"), BYTES("z"), false, true, expect_key, &x),
                ENGINE_ABSENT);
            unsigned deleted = 0;
            for (unsigned k = 0; k < RANGE_KEYS; k++) deleted += k % 7 == x.n % 7;
            assert_int_equal(x.plain, RANGE_KEYS - deleted);
            assert_int_equal(x.members, 20);
        }
        buf_deinit(&record);
        world_close(&w);
    }
    assert_true(before > 5);
    world_remove_dir(dir);
}

/* ---- differences between versions of RocksDB ---- */

TEST(the_options_whose_defaults_have_changed_are_the_same_in_every_version)
{
    static const char *const expected[] = {
        " level_compaction_dynamic_level_bytes=false\n", " format_version=5\n",
        " fail_if_options_file_error=false\n",           " write_dbid_to_manifest=false\n",
        " optimize_filters_for_memory=false\n",          " compaction_readahead_size=1048576\n",
    };
    char dir[64], pattern[80], text[16384] = "";
    glob_t found;
    make_dir(dir);
    engine_close(must_open(dir));
    (void)snprintf(pattern, sizeof pattern, "%s/OPTIONS-*", dir);
    assert_int_equal(glob(pattern, 0, NULL, &found), 0);
    int fd = open(found.gl_pathv[0], O_RDONLY);
    assert_true(read(fd, text, sizeof text - 1) > 0);
    for (size_t i = 0; i < COUNT_OF(expected); i++)
        if (!strstr(text, expected[i])) fail_msg("the OPTIONS file lacks%s", expected[i]);
    close(fd);
    globfree(&found);
    world_remove_dir(dir);
}

static atomic_bool compaction_began, compaction_released;

/* RocksDB calls this for each row that it writes to a file. */
static uint64_t hold_compactions(struct bytes key)
{
    (void)key;
    if (gettid() == getpid()) return 0;
    for (compaction_began = true; !compaction_released;) usleep(1000);
    return 0;
}

struct some_keys {
    const char *const *key;
    const char *value;
};

static bool some_keys_next(void *ctx, struct bytes *key, struct bytes *value, bool *deleted)
{
    struct some_keys *s = ctx;
    if (!*s->key) return false;
    *key = bytes_str(*s->key++);
    *value = bytes_str(s->value);
    *deleted = false;
    return true;
}

static void put_keys(struct engine *e, const char *const *keys, const char *value)
{
    struct engine_source source = {.next = some_keys_next, .ctx = &(struct some_keys){keys, value}};
    assert_int_equal(engine_ingest(e, &source), 0);
}

static void expect_keys(struct engine *e, const char *const *keys, const char *value)
{
    for (; *keys; keys++) {
        SCOPED_BUF got = {0};
        assert_int_equal(engine_get(e, bytes_str(*keys), true, &got), ENGINE_FOUND);
        assert_true(bytes_equal(buf_bytes(&got), bytes_str(value)));
    }
}

static size_t count_files(const char *dir, const char *suffix)
{
    char pattern[80];
    glob_t found;
    (void)snprintf(pattern, sizeof pattern, "%s/*%s", dir, suffix);
    assert_int_equal(glob(pattern, 0, NULL, &found), 0);
    size_t count = found.gl_pathc;
    globfree(&found);
    return count;
}

/* INV-GATE-1. The gate is cautious, so this ingestion gets a cover although it would need none. */
TEST(a_cover_file_deletes_no_key_of_its_ingestion)
{
    static const char *const outer[] = {"aa", "\xff\xffz", NULL}, *const inner[] = {"mm", NULL};
    char dir[64], error[256];
    make_dir(dir);
    struct engine *e = engine_rocks_open(
        &(struct engine_rocks_options){
            .path = dir, .cache_bytes = 8u << 20, .class_of = hold_compactions},
        error, sizeof error);
    put_keys(e, outer, "old");
    for (int file = 0; file < 6 + 4; file++) put_keys(e, inner, "inner");
    while (!compaction_began) usleep(1000);
    size_t tables = count_files(dir, ".sst");

    put_keys(e, outer, "new");

    assert_int_equal(count_files(dir, ".sst") - tables, rocks_gate_is_needed() ? 3 : 2);
    expect_keys(e, outer, "new");
    compaction_released = true;
    for (int file = 0; file < 8; file++) put_keys(e, inner, "inner");
    engine_close(e);
    e = must_open(dir);
    expect_keys(e, outer, "new");
    expect_keys(e, inner, "inner");
    engine_close(e);
    world_remove_dir(dir);
}

TEST(restarts_do_not_accumulate_wal_files)
{
    char dir[64];
    unsigned keys;
    make_dir(dir);
    for (unsigned start = 0; start < 5; start++) {
        struct engine *e = must_open(dir);
        assert_int_equal(ingest(e, start, 1, 10), 0);
        (void)walk(e, false, true, &keys);
        engine_close(e);
    }
    assert_int_equal(keys, 5);
    assert_int_equal(count_files(dir, ".log"), 1);
    world_remove_dir(dir);
}
