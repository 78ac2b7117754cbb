/* Tests the encryption of the RocksDB engine's files (store/rocks_crypt.hh). */
#include "world.h"
#include "wal/fake_io.h"
#include "crypto/key_source.h"
#include "crypto/keyring.h"
#include "store/rocks_fs.h"

#include <errno.h>
#include <fcntl.h>
#include <glob.h>

#define PAGE_BYTES   4096
#define HEADER_BYTES 40
#define VALUE_BYTES  300
#define POLLS_MAX    12000 /* Of 10 ms each. */
#define MASTER_KEY   "000102030405060708090a0b0c0d0e0f101112131415161718191a1b1c1d1e1f\n"

struct store {
    char dir[64], error[512];
    struct fake_io key_disk;
    struct keyring *keyring;
    struct engine_rocks_options options;
    struct engine *engine;
};

/* Creates a directory and new data keys. Prefers tmpfs, because the tests make many fsync calls. */
static void store_init(struct store *s)
{
    *s = (struct store){.dir = "/dev/shm/synod-test-XXXXXX"};
    if (!mkdtemp(s->dir)) assert_non_null(mkdtemp(strcpy(s->dir, "/tmp/synod-test-XXXXXX")));
    fake_init(&s->key_disk, 1);
    struct master_keys *masters =
        master_keys_parse(BYTES(MASTER_KEY), crypto_system_random(), s->error, sizeof s->error);
    if (!keyring_open(&s->key_disk.io, masters, &s->keyring, s->error, sizeof s->error))
        fail_msg("%s", s->error);
    s->options = (struct engine_rocks_options){
        .path = s->dir, .cache_bytes = 1u << 20, .keyring = s->keyring, .small_reserve = true};
}

static void store_close(struct store *s)
{
    if (s->engine) engine_close(s->engine);
    s->engine = NULL;
}

static bool try_open(struct store *s)
{
    store_close(s);
    s->engine = engine_rocks_open(&s->options, s->error, sizeof s->error);
    return s->engine;
}

static void reopen(struct store *s)
{
    if (!try_open(s)) fail_msg("%s", s->error);
}

static void expect_refusal(struct store *s, const char *text)
{
    assert_false(try_open(s));
    if (!strstr(s->error, text)) fail_msg("'%s' lacks '%s'", s->error, text);
}

static void store_deinit(struct store *s)
{
    store_close(s);
    keyring_free(s->keyring);
    fake_deinit(&s->key_disk);
    world_remove_dir(s->dir);
}

/* ---- rows ---- */

struct rows {
    unsigned at, end, version;
    size_t value_bytes;
    char key[32], value[2 * PAGE_BYTES];
};

static struct rows rows_of(unsigned first, unsigned count, unsigned version)
{
    return (struct rows){first, first + count, version, VALUE_BYTES};
}

/* Values are incompressible, so an unencrypted file contains the word "planted". */
static bool rows_next(void *ctx, struct bytes *key, struct bytes *value, bool *deleted)
{
    struct rows *r = ctx;
    struct prng random;
    if (r->at == r->end) return false;
    prng_init(&random, (uint64_t)r->at << 16 | r->version);
    for (size_t i = 0; i < r->value_bytes; i++) r->value[i] = (char)prng_u64(&random);
    memcpy(r->value + 20, "planted", 7);
    (void)snprintf(r->key, sizeof r->key, "planted%06u", r->at++);
    *key = bytes_str(r->key);
    *value = bytes_of(r->value, r->value_bytes);
    *deleted = false;
    return true;
}

static int try_ingest(struct store *s, struct rows r)
{
    return engine_ingest(s->engine, &(struct engine_source){.next = rows_next, .ctx = &r});
}

static void ingest(struct store *s, struct rows r)
{
    assert_int_equal(try_ingest(s, r), 0);
}

/* Returns ENGINE_FOUND if all rows are present with their values, and otherwise the first other
 * result. A wrong value counts as absent. */
static enum engine_result read_rows(struct store *s, struct rows r)
{
    struct bytes key, value;
    struct buf got = {0};
    bool deleted;
    enum engine_result result = ENGINE_FOUND;
    while (result == ENGINE_FOUND && rows_next(&r, &key, &value, &deleted)) {
        buf_clear(&got);
        result = engine_get(s->engine, key, true, &got);
        if (result == ENGINE_FOUND && !bytes_equal(buf_bytes(&got), value)) result = ENGINE_ABSENT;
    }
    buf_deinit(&got);
    return result;
}

static void expect_rows(struct store *s, struct rows r)
{
    assert_int_equal(read_rows(s, r), ENGINE_FOUND);
}

/* ---- files ---- */

struct file {
    char path[128];
    struct buf data;
};

/* Leaves the data empty if the file is a directory or was just deleted. */
static struct file file_load(const char *path)
{
    struct file f = {0};
    (void)snprintf(f.path, sizeof f.path, "%s", path);
    int fd = open(path, O_RDONLY);
    for (ssize_t n; (n = read(fd, buf_reserve(&f.data, 1u << 16), 1u << 16)) > 0;)
        f.data.size += (size_t)n;
    if (fd >= 0) (void)close(fd);
    return f;
}

/* Overwrites the file in place, so that an open store sees the change. */
static void file_store(const char *path, struct bytes data)
{
    int fd = open(path, O_WRONLY | O_TRUNC);
    assert_int_equal(write(fd, data.data, data.size), data.size);
    (void)close(fd);
}

static glob_t list(const struct store *s, const char *pattern)
{
    char path[128];
    glob_t found = {0};
    (void)snprintf(path, sizeof path, "%s/%s", s->dir, pattern);
    (void)glob(path, 0, NULL, &found);
    return found;
}

static size_t count_files(const struct store *s, const char *pattern)
{
    glob_t found = list(s, pattern);
    size_t count = found.gl_pathc;
    globfree(&found);
    return count;
}

/* Loads a matching file. `age` is 0 for the one with the highest number. */
static struct file newest(const struct store *s, const char *pattern, size_t age)
{
    glob_t found = list(s, pattern);
    assert_true(age < found.gl_pathc);
    struct file f = file_load(found.gl_pathv[found.gl_pathc - 1 - age]);
    globfree(&found);
    return f;
}

/* Skips the reserve, a large file that is never written. */
static unsigned files_with_plaintext(const struct store *s)
{
    unsigned count = 0;
    glob_t found = list(s, "[!r]*");
    for (size_t i = 0; i < found.gl_pathc; i++) {
        struct file f = file_load(found.gl_pathv[i]);
        count += memmem(f.data.data, f.data.size, "planted", 7) != NULL;
        buf_deinit(&f.data);
    }
    globfree(&found);
    return count;
}

static unsigned count_damaged(struct store *s)
{
    uint64_t cursor = 0;
    unsigned count = 0;
    if (s->engine->ops->suspects_damage(s->engine)) /* That file would be counted twice. */
        (void)s->engine->ops->scrub(s->engine, &(uint64_t){0}, 0, &(struct engine_damage){0});
    do {
        struct engine_damage d = {0};
        (void)s->engine->ops->scrub(s->engine, &cursor, 0, &d);
        count += d.description[0] != 0;
    } while (cursor);
    return count;
}

/* ---- normal operation ---- */

/* The second file overlaps the first, so RocksDB must assign it a sequence number. */
TEST(ingested_files_survive_a_restart_and_hold_no_plaintext)
{
    struct store s;
    store_init(&s);
    reopen(&s);
    ingest(&s, rows_of(0, 2000, 1));
    ingest(&s, rows_of(500, 1500, 2));
    for (int i = 0; i < 3; i++, reopen(&s)) {
        expect_rows(&s, rows_of(0, 500, 1));
        expect_rows(&s, rows_of(500, 1500, 2));
        assert_int_equal(count_damaged(&s), 0);
        assert_int_equal(files_with_plaintext(&s), 0);
        assert_int_equal(count_files(&s, "LOG*"), 0);
        assert_int_equal(s.engine->ops->plain_bytes(s.engine), 0);
    }
    store_deinit(&s);
}

/* The last page of such a file holds only a tag. */
TEST(a_file_may_end_near_or_at_a_page_boundary, CI)
{
    struct store s;
    unsigned at_boundary = 0;
    struct rows r = rows_of(0, 1, 1);
    store_init(&s);
    reopen(&s);
    ingest(&s, r);
    struct file f = newest(&s, "*.sst", 0);
    r.value_bytes += PAGE_BYTES - f.data.size - 40;
    for (int i = 0; i < 48; i++, r.value_bytes++) {
        buf_deinit(&f.data);
        store_deinit(&s);
        store_init(&s);
        reopen(&s);
        ingest(&s, r);
        expect_rows(&s, r);
        f = newest(&s, "*.sst", 0);
        at_boundary += f.data.size == PAGE_BYTES + AEAD_TAG_BYTES;
    }
    assert_true(at_boundary > 0);
    buf_deinit(&f.data);
    store_deinit(&s);
}

TEST(compacted_files_survive_a_restart_and_hold_no_plaintext)
{
    struct store s;
    store_init(&s);
    reopen(&s);
    for (unsigned version = 1; version <= 10; version++) ingest(&s, rows_of(0, 1000, version));
    for (int i = 0; i < POLLS_MAX && count_files(&s, "*.sst") >= 10; i++) usleep(10000);
    assert_true(count_files(&s, "*.sst") < 10);
    reopen(&s);
    expect_rows(&s, rows_of(0, 1000, 10));
    assert_int_equal(files_with_plaintext(&s), 0);
    store_deinit(&s);
}

TEST(unencrypted_files_of_every_level_are_rewritten_in_the_background)
{
    struct store s;
    store_init(&s);
    s.options.keyring = NULL;
    reopen(&s);
    for (unsigned version = 1; version <= 8; version++) ingest(&s, rows_of(0, 500, version));
    ingest(&s, rows_of(1000, 500, 1));
    assert_int_equal(s.engine->ops->plain_bytes(s.engine), s.engine->ops->disk_bytes(s.engine));
    assert_true(files_with_plaintext(&s) > 2);

    s.options.keyring = s.keyring;
    reopen(&s);
    expect_rows(&s, rows_of(0, 500, 8));
    assert_true(s.engine->ops->plain_bytes(s.engine) > 2 * 500 * VALUE_BYTES);

    s.options.reclaim_pause_ms = 10;
    reopen(&s);
    for (int i = 0; i < POLLS_MAX && s.engine->ops->plain_bytes(s.engine); i++) usleep(10000);
    assert_int_equal(s.engine->ops->plain_bytes(s.engine), 0);
    assert_int_equal(files_with_plaintext(&s), 0);
    assert_int_equal(count_files(&s, "LOG*"), 0);
    reopen(&s);
    expect_rows(&s, rows_of(0, 500, 8));
    expect_rows(&s, rows_of(1000, 500, 1));
    store_deinit(&s);
}

TEST(a_missing_or_foreign_keyring_is_refused_and_changes_nothing)
{
    struct store s, other;
    store_init(&s);
    store_init(&other);
    reopen(&s);
    ingest(&s, rows_of(0, 10, 1));
    store_close(&s);
    size_t files = count_files(&s, "*");
    s.options.keyring = NULL;
    expect_refusal(&s, "is encrypted, but the node has no key");
    s.options.keyring = other.keyring;
    expect_refusal(&s, "cannot decrypt");
    assert_int_equal(count_files(&s, "*"), files);
    s.options.keyring = s.keyring;
    reopen(&s);
    expect_rows(&s, rows_of(0, 10, 1));
    store_deinit(&other);
    store_deinit(&s);
}

/* Encryption buffers pages, so a write can fail in a later call than the one that supplied it. */
TEST(a_failed_write_or_sync_never_loses_an_ingested_file, CI)
{
    struct store s;
    unsigned version = 1, failures = 0;
    store_init(&s);
    reopen(&s);
    ingest(&s, rows_of(0, 20, version));
    for (uint64_t nth = 1, calls = 1; calls >= nth - 1; nth++) {
        struct rocks_fs_plan plan = {.calls = ROCKS_FS_WRITE | ROCKS_FS_SYNC | ROCKS_FS_CLOSE,
                                     .part = "",
                                     .nth = nth,
                                     .error = EIO};
        s.options.plan = &plan;
        bool ingested = try_open(&s) && try_ingest(&s, rows_of(0, 20, version + 1)) == 0;
        s.options.plan = NULL;
        reopen(&s);
        version += ingested || read_rows(&s, rows_of(0, 20, version + 1)) == ENGINE_FOUND;
        expect_rows(&s, rows_of(0, 20, version));
        failures += !ingested;
        calls = plan.count;
    }
    assert_true(failures > 10);
    store_deinit(&s);
}

/* ---- the manifest ---- */

/* Ingests two batches and closes the store. Returns the manifest, and sets *last to the offset of
 * the records of the second batch. */
static struct file two_batches(struct store *s, size_t *last)
{
    store_init(s);
    reopen(s);
    ingest(s, rows_of(0, 10, 1));
    struct file f = newest(s, "MANIFEST*", 0);
    *last = f.data.size;
    buf_deinit(&f.data);
    ingest(s, rows_of(0, 10, 2));
    store_close(s);
    return newest(s, "MANIFEST*", 0);
}

TEST(a_torn_write_to_the_manifest_loses_only_the_unfinished_ingestion)
{
    /* Bytes of the record that reached the disk. Zero stands for a tail of zeros. */
    static const size_t kept[] = {0, 1, 7, 8, 9, 60, SIZE_MAX};
    for (size_t i = 0; i < sizeof kept / sizeof *kept; i++) {
        struct store s;
        size_t last;
        struct file f = two_batches(&s, &last);
        if (!kept[i])
            memset(f.data.data + last, 0, f.data.size - last);
        else
            f.data.size = kept[i] == SIZE_MAX ? f.data.size - 1 : last + kept[i];
        file_store(f.path, buf_bytes(&f.data));
        reopen(&s);
        expect_rows(&s, rows_of(0, 10, 1));
        ingest(&s, rows_of(0, 10, 3));
        reopen(&s);
        expect_rows(&s, rows_of(0, 10, 3));
        buf_deinit(&f.data);
        store_deinit(&s);
    }
}

TEST(a_changed_byte_in_the_manifest_is_never_taken_for_a_torn_write)
{
    struct store s;
    size_t last;
    struct file f = two_batches(&s, &last);
    for (size_t at = HEADER_BYTES; at < f.data.size; at += at >= last && at < last + 8 ? 1 : 7) {
        f.data.data[at] ^= 4;
        file_store(f.path, buf_bytes(&f.data));
        expect_refusal(&s, "damaged");
        f.data.data[at] ^= 4;
    }
    file_store(f.path, buf_bytes(&f.data));
    reopen(&s);
    expect_rows(&s, rows_of(0, 10, 2));
    buf_deinit(&f.data);
    store_deinit(&s);
}

/* The second bit of byte 6 turns the magic of one format into that of the other. */
TEST(a_flipped_bit_in_the_header_of_a_file_loses_nothing)
{
    static const char *const patterns[] = {"*.sst", "MANIFEST*"};
    static const size_t offsets[] = {0, 6, 8, 12, HEADER_BYTES - 1};
    for (size_t i = 0; i < 2 * sizeof offsets / sizeof *offsets; i++) {
        struct store s;
        store_init(&s);
        reopen(&s);
        ingest(&s, rows_of(0, i < 4 ? 1 : 50, 1));
        store_close(&s);
        struct file f = newest(&s, patterns[i % 2], 0);
        f.data.data[offsets[i / 2]] ^= 2;
        file_store(f.path, buf_bytes(&f.data));
        reopen(&s);
        expect_rows(&s, rows_of(0, i < 4 ? 1 : 50, 1));
        assert_int_equal(s.engine->ops->plain_bytes(s.engine), 0);
        buf_deinit(&f.data);
        store_deinit(&s);
    }
}

/* ---- damaged SSTs ---- */

enum damage { FLIPPED_BIT, SWAPPED_PAGES, TRUNCATED, TRUNCATED_AT_PAGE, OTHER_FILE, DAMAGE_KINDS };

/* Ingests two versions of the same rows and some other rows, and damages the second version. */
static void open_and_damage(struct store *s, enum damage damage)
{
    store_init(s);
    reopen(s);
    ingest(s, rows_of(1000, 10, 1));
    ingest(s, rows_of(0, 200, 1));
    ingest(s, rows_of(0, 200, 2));
    struct file f = newest(s, "*.sst", 0), other = newest(s, "*.sst", 1);
    uint8_t page[PAGE_BYTES], *second = f.data.data + PAGE_BYTES;
    if (damage == FLIPPED_BIT) second[100] ^= 1;
    if (damage == SWAPPED_PAGES) {
        memcpy(page, second, PAGE_BYTES);
        memcpy(second, second + PAGE_BYTES, PAGE_BYTES);
        memcpy(second + PAGE_BYTES, page, PAGE_BYTES);
    }
    if (damage == TRUNCATED) f.data.size = 3 * PAGE_BYTES + 100;
    if (damage == TRUNCATED_AT_PAGE) f.data.size = 3 * PAGE_BYTES;
    file_store(f.path, buf_bytes(damage == OTHER_FILE ? &other.data : &f.data));
    buf_deinit(&f.data), buf_deinit(&other.data);
}

TEST(a_damaged_file_fails_reads_and_is_scrubbed_and_repaired)
{
    for (enum damage damage = 0; damage < DAMAGE_KINDS; damage++) {
        struct store s;
        struct rows none = {0};
        struct engine_source source = {.next = rows_next, .ctx = &none};
        struct range_set lost = {0};
        open_and_damage(&s, damage);
        assert_int_equal(read_rows(&s, rows_of(0, 200, 2)), ENGINE_E_IO);
        assert_int_equal(count_damaged(&s), 1);
        assert_int_equal(world_salvage(s.engine, &lost), 0);
        assert_true(lost.count > 0);
        range_set_deinit(&lost);
        assert_int_equal(s.engine->ops->repair(s.engine, &source), 0);
        assert_int_equal(count_files(&s, "mend"), 1);
        assert_int_equal(files_with_plaintext(&s), 0);
        reopen(&s);
        assert_int_equal(count_damaged(&s), 0);
        expect_rows(&s, rows_of(1000, 10, 1));
        assert_int_equal(files_with_plaintext(&s), 0);
        store_deinit(&s);
    }
}

TEST(a_truncated_or_replaced_file_is_detected_when_the_store_opens)
{
    for (enum damage damage = TRUNCATED; damage < DAMAGE_KINDS; damage++) {
        struct store s;
        open_and_damage(&s, damage);
        if (damage == OTHER_FILE) {
            expect_refusal(&s, "is damaged (Corruption");
        } else {
            reopen(&s);
            assert_true(s.engine->ops->suspects_damage(s.engine));
            assert_int_equal(read_rows(&s, rows_of(0, 200, 2)), ENGINE_E_IO);
        }
        store_deinit(&s);
    }
}
