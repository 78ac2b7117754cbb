/* Opening a RocksDB store only to read it, and the copy of its manifest.
 * ext/recover/tests/damage.py damages whole data directories. */
#include "world.h"
#include "base/hash.h"
#include "store/engine_inspect.h"

#include <errno.h>
#include <glob.h>
#include <sys/stat.h>

struct store {
    char dir[64], error[512];
    struct engine_rocks_options options;
};

static bool next_once(void *ctx, struct bytes *key, struct bytes *value, bool *deleted)
{
    struct bytes *left = ctx;
    *key = *value = *left;
    *deleted = false;
    left->size = 0;
    return key->size;
}

static int put(struct engine *e, const char *key)
{
    struct bytes left = bytes_str(key);
    return engine_ingest(e, &(struct engine_source){.next = next_once, .ctx = &left});
}

static enum engine_result get(struct engine *e, const char *key)
{
    SCOPED_BUF value = {};
    return engine_get(e, bytes_str(key), true, &value);
}

/* Leaves a closed store with the keys "ka" and "kb", each in a file of its own. */
static void store_init(struct store *s)
{
    *s = (struct store){"/tmp/synod-test-XXXXXX", .options = {s->dir, 1U << 20}};
    assert_non_null(mkdtemp(s->dir));
    struct engine *e = engine_rocks_open(&s->options, s->error, sizeof s->error);
    assert_non_null(e);
    assert_int_equal(put(e, "ka"), 0);
    assert_int_equal(put(e, "kb"), 0);
    engine_close(e);
}

static glob_t find(const struct store *s, const char *pattern)
{
    char path[128];
    glob_t found;
    (void)snprintf(path, sizeof path, "%s/%s", s->dir, pattern);
    assert_int_equal(glob(path, GLOB_BRACE, nullptr, &found), 0);
    return found;
}

/* Removes the last `bytes` of the last matching file, or the whole file for 0. */
static void cut(const struct store *s, const char *pattern, off_t bytes)
{
    struct stat st;
    glob_t found = find(s, pattern);
    const char *path = found.gl_pathv[found.gl_pathc - 1];
    assert_int_equal(stat(path, &st), 0);
    assert_int_equal(bytes ? truncate(path, st.st_size - bytes) : unlink(path), 0);
    globfree(&found);
}

static uint64_t fingerprint(const struct store *s, const char *pattern)
{
    uint64_t sum = 0;
    glob_t found = find(s, pattern);
    for (size_t i = 0; i < found.gl_pathc; i++) {
        struct stat st;
        assert_int_equal(stat(found.gl_pathv[i], &st), 0);
        sum = hash64(bytes_str(found.gl_pathv[i]), sum + (uint64_t)st.st_size);
        sum = hash64(bytes_of(&st.st_mtim, sizeof st.st_mtim), sum);
    }
    globfree(&found);
    return sum;
}

TEST(a_store_that_lacks_its_file_current_is_never_created_anew)
{
    struct store s;
    store_init(&s);
    cut(&s, "CURRENT", 0);
    uint64_t before = fingerprint(&s, "{*.sst,MANIFEST*}");

    for (int start = 0; start < 3; start++) {
        assert_null(engine_rocks_open(&s.options, s.error, sizeof s.error));
        assert_non_null(strstr(s.error, "is damaged"));
    }
    assert_int_equal(fingerprint(&s, "{*.sst,MANIFEST*}"), before);
    struct engine *e = engine_rocks_inspect_copy(&s.options, s.error, sizeof s.error).engine;
    assert_true(e && get(e, "ka") == ENGINE_FOUND && get(e, "kb") == ENGINE_FOUND);
    engine_close(e);
    world_remove_dir(s.dir);
}

TEST(a_short_manifest_is_noticed_and_its_copy_has_the_last_batch_and_no_file_changes)
{
    struct store s;
    SCOPED_BUF strays = {};
    store_init(&s);
    cut(&s, "MANIFEST*", 20);
    uint64_t before = fingerprint(&s, "{*,ingest/*}");

    struct engine_inspection seen = engine_rocks_inspect(&s.options, s.error, sizeof s.error),
                             copy = engine_rocks_inspect_copy(&s.options, s.error, sizeof s.error);
    assert_true(seen.condition == ENGINE_READABLE && seen.is_doubtful && !copy.is_doubtful);
    assert_true(get(seen.engine, "ka") == ENGINE_FOUND && get(seen.engine, "kb") == ENGINE_ABSENT);
    assert_int_equal(get(copy.engine, "kb"), ENGINE_FOUND);
    engine_rocks_list_strays(seen.engine, &strays);
    assert_int_equal(strays.size, sizeof "000009.sst");
    assert_int_equal(put(seen.engine, "kc"), -EROFS);
    engine_close(seen.engine);
    engine_close(copy.engine);
    assert_int_equal(fingerprint(&s, "{*,ingest/*}"), before);
    world_remove_dir(s.dir);
}

TEST(a_store_without_its_file_current_does_not_depend_on_the_copy_of_its_manifest)
{
    struct store s;
    store_init(&s);
    cut(&s, "CURRENT", 0);
    cut(&s, "ingest/MANIFEST*", 20);

    struct engine *e = engine_rocks_inspect_copy(&s.options, s.error, sizeof s.error).engine;
    assert_true(e && get(e, "kb") == ENGINE_FOUND);
    engine_close(e);
    world_remove_dir(s.dir);
}

TEST(a_missing_file_costs_only_its_keys_if_the_copy_confirms_the_manifest)
{
    struct store s;
    store_init(&s);
    cut(&s, "*.sst", 0);

    struct engine *e = engine_rocks_open(&s.options, s.error, sizeof s.error);
    if (!e) fail_msg("%s", s.error);
    assert_int_equal(get(e, "ka"), ENGINE_FOUND);
    assert_int_equal(get(e, "kb"), ENGINE_E_IO);
    engine_close(e);
    cut(&s, "ingest/MANIFEST*", 0);
    assert_int_equal(engine_rocks_inspect(&s.options, s.error, sizeof s.error).condition,
                     ENGINE_DAMAGED);
    world_remove_dir(s.dir);
}

TEST(the_copy_of_the_map_of_planes_replaces_a_lost_one_and_revives_no_dropped_row)
{
    struct store s;
    struct engine_range dropped = {BYTES("ka"), BYTES("kb")};
    struct engine_source wipe = {engine_no_rows, nullptr, &dropped, 1};
    store_init(&s);
    s.options.drop_bytes_min = 1;
    struct engine *e = engine_rocks_open(&s.options, s.error, sizeof s.error);
    struct engine_snapshot *keeps_garbage = e->ops->snapshot_new(e);
    assert_int_equal(engine_ingest(e, &wipe), 0);
    e->ops->snapshot_free(e, keeps_garbage);
    engine_close(e);
    for (int i = 0; i < 2; i++) cut(&s, "ingest/planes*", 0); /* As in an earlier release. */
    engine_close(engine_rocks_open(&s.options, s.error, sizeof s.error));
    cut(&s, "*.sst", 0);
    cut(&s, "ingest/planes", 1);

    e = engine_rocks_inspect(&s.options, s.error, sizeof s.error).engine;
    assert_true(e && get(e, "ka") == ENGINE_ABSENT && get(e, "kb") == ENGINE_FOUND);
    engine_close(e);
    cut(&s, "ingest/planes-2", 1);
    assert_null(engine_rocks_inspect(&s.options, s.error, sizeof s.error).engine);
    assert_non_null(strstr(s.error, "map of key ranges"));
    world_remove_dir(s.dir);
}

static constexpr unsigned ROWS = 20'000;

struct rows {
    unsigned count;
    char key[8];
    bool is_listed[ROWS];
};

static const char *key_of(struct rows *rows, unsigned i)
{
    (void)snprintf(rows->key, sizeof rows->key, "m%05u", i % ROWS);
    return rows->key;
}

static bool next_row(void *ctx, struct bytes *key, struct bytes *value, bool *deleted)
{
    static const uint8_t filling[200] = {};
    struct rows *rows = ctx;
    *key = bytes_str(key_of(rows, rows->count));
    *value = bytes_of(filling, sizeof filling);
    *deleted = false;
    return rows->count++ < ROWS;
}

static void note_listed(void *ctx, struct bytes key)
{
    unsigned i = 0;
    for (size_t at = 1; at < key.size; at++) i = 10 * i + key.data[at] - '0';
    ((struct rows *)ctx)->is_listed[i] = true;
}

/* A negative offset counts from the end. */
static void spoil_last_file(const struct store *s, long offset)
{
    glob_t found = find(s, "*.sst");
    FILE *file = fopen(found.gl_pathv[found.gl_pathc - 1], "r+");
    assert_true(file && !fseek(file, offset, offset < 0 ? SEEK_END : SEEK_SET));
    assert_true(fputs("damage", file) >= 0 && !fclose(file));
    globfree(&found);
}

TEST(every_readable_key_is_listed_although_a_partition_of_the_index_is_damaged)
{
    struct store s;
    struct rows rows = {};
    store_init(&s);
    struct engine *e = engine_rocks_open(&s.options, s.error, sizeof s.error);
    assert_int_equal(engine_ingest(e, &(struct engine_source){next_row, &rows}), 0);
    spoil_last_file(&s, -6000);
    assert_int_equal(put(e, "\xff\xff\xff"
                            "a"),
                     0);
    spoil_last_file(&s, 8); /* The start notices this, and then examines all files. */
    engine_close(e);

    e = engine_rocks_inspect(&s.options, s.error, sizeof s.error).engine;
    engine_rocks_each_key(e, (struct engine_range){BYTES("m"), BYTES("n")}, note_listed, &rows);
    unsigned readable = 0;
    for (unsigned i = 0; i < ROWS; i += 7) {
        if (get(e, key_of(&rows, i)) != ENGINE_FOUND) continue;
        assert_true(rows.is_listed[i]);
        readable++;
    }
    assert_in_range(readable, 1, ROWS / 7 - 100);
    engine_close(e);
    world_remove_dir(s.dir);
}

TEST(only_the_manifest_in_use_has_a_copy)
{
    struct store s;
    store_init(&s);
    engine_close(engine_rocks_open(&s.options, s.error, sizeof s.error));

    glob_t found = find(&s, "{MANIFEST*,ingest/MANIFEST*}");
    assert_int_equal(found.gl_pathc, 2);
    assert_string_equal(strrchr(found.gl_pathv[0], '/'), strrchr(found.gl_pathv[1], '/'));
    globfree(&found);
    world_remove_dir(s.dir);
}
