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

TEST(only_the_manifest_in_use_has_a_copy)
{
    struct store s;
    store_init(&s);
    engine_close(engine_rocks_open(&s.options, s.error, sizeof s.error));

    glob_t found = find(&s, "{MANIFEST*,ingest/*}");
    assert_int_equal(found.gl_pathc, 2);
    assert_string_equal(strrchr(found.gl_pathv[0], '/'), strrchr(found.gl_pathv[1], '/'));
    globfree(&found);
    world_remove_dir(s.dir);
}
