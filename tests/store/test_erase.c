/* Tests that an erasure leaves no trace of deleted rows in RocksDB's files (store/rocks_erase.h).
 * The planted strings are random, so that compression stores them unchanged. */
#include "world.h"
#include "base/prng.h"

#include <dirent.h>

#define KEY       "a7Qx9ZkP2mWv5RtY" /* sorts first, so that the manifest has it */
#define VALUE     "Jh3Ln8Bc6DfG1sXe"
#define POLLS_MAX 6000 /* Polls are 10 ms apart. */

struct store {
    char dir[64];
    struct engine *engine;
};

/* A source of KEY, and then of the keys next, next + 1, ... below end. */
struct rows {
    const char *secret; /* The value of KEY; "" deletes it, and NULL leaves it out. */
    unsigned next, end;
    struct prng random;
    char key[16];
    uint64_t value[500];
};

static bool rows_next(void *ctx, struct bytes *key, struct bytes *value, bool *deleted)
{
    struct rows *r = ctx;
    *deleted = r->secret && !r->secret[0];
    if (r->secret) {
        *key = BYTES(KEY);
        *value = *deleted ? (struct bytes){0} : bytes_str(r->secret);
        r->secret = NULL;
        return true;
    }
    if (r->next >= r->end) return false;
    (void)snprintf(r->key, sizeof r->key, "k%07u", r->next++);
    for (size_t i = 0; i < sizeof r->value / 8; i++) r->value[i] = prng_u64(&r->random);
    *key = bytes_str(r->key);
    *value = bytes_of(r->value, sizeof r->value);
    return true;
}

static void ingest(struct store *s, const char *secret, unsigned rows)
{
    struct rows r = {secret, .end = rows};
    prng_init(&r.random, rows);
    assert_int_equal(engine_ingest(s->engine, &(struct engine_source){rows_next, &r}), 0);
}

static void store_init(struct store *s, unsigned rows)
{
    char error[256];
    *s = (struct store){.dir = "/tmp/synod-test-XXXXXX"};
    if (!mkdtemp(s->dir)) fail_msg("cannot create a temporary directory");
    s->engine = engine_rocks_open(&(struct engine_rocks_options){.path = s->dir,
                                                                 .cache_bytes = 8u << 20,
                                                                 .reclaim_pause_ms = 3600000},
                                  error, sizeof error);
    if (!s->engine) fail_msg("%s", error);
    ingest(s, VALUE, rows);
}

static void store_deinit(struct store *s)
{
    engine_close(s->engine);
    world_remove_dir(s->dir);
}

static bool files_have(const struct store *s, const char *text)
{
    DIR *dir = opendir(s->dir);
    bool found = false;
    for (const struct dirent *e; !found && (e = readdir(dir));) {
        char path[400];
        SCOPED_BUF contents = {0};
        (void)snprintf(path, sizeof path, "%s/%s", s->dir, e->d_name);
        FILE *f = e->d_type == DT_REG && strcmp(e->d_name, "reserve") ? fopen(path, "r") : NULL;
        for (size_t got; f && (got = fread(buf_reserve(&contents, 1 << 20), 1, 1 << 20, f));)
            contents.size += got;
        if (f) fclose(f);
        found = contents.size && memmem(contents.data, contents.size, text, strlen(text));
    }
    closedir(dir);
    return found;
}

/* Returns the first state in which the erasure does no work. */
static enum engine_erasure_state erase(struct store *s, bool restart)
{
    enum engine_erasure_state state = s->engine->ops->erase(s->engine, restart).state;
    for (int i = 0; i < POLLS_MAX && state == ENGINE_ERASING; i++, usleep(10000))
        state = s->engine->ops->erase(s->engine, false).state;
    return state;
}

static void expect_erased(struct store *s)
{
    for (int i = 0; i < POLLS_MAX && erase(s, false) != ENGINE_ERASED; i++) usleep(10000);
    assert_int_equal(erase(s, false), ENGINE_ERASED);
    assert_false(files_have(s, VALUE));
    assert_false(files_have(s, KEY));
}

static unsigned count_rows(struct store *s)
{
    struct engine_iter *it;
    struct bytes key, value;
    unsigned count = 0;
    assert_int_equal(engine_scan_new(s->engine, NULL, BYTES(""), BYTES("\xff\xff\xff"), &it),
                     ENGINE_FOUND);
    while (engine_iter_next(s->engine, it, &key, &value) == ENGINE_FOUND) count++;
    engine_iter_free(s->engine, it);
    return count;
}

TEST(an_erasure_in_several_pieces_removes_a_deleted_row_and_keeps_the_others, CI)
{
    struct store s;
    store_init(&s, 10000);
    for (int i = 0; i < 8; i++) ingest(&s, i == 3 ? "" : NULL, 100);
    assert_true(files_have(&s, VALUE) && files_have(&s, KEY));
    assert_int_equal(erase(&s, true), ENGINE_ERASED);
    expect_erased(&s);
    assert_int_equal(count_rows(&s), 10000);
    store_deinit(&s);
}

TEST(an_erasure_removes_a_dropped_range)
{
    struct store s;
    struct engine_range range = {BYTES("a"), BYTES("k0000500")};
    store_init(&s, 1000);
    struct rows none = {0};
    assert_int_equal(engine_ingest(s.engine, &(struct engine_source){rows_next, &none, &range, 1}),
                     0);
    assert_true(files_have(&s, VALUE));
    (void)erase(&s, true);
    expect_erased(&s);
    assert_int_equal(count_rows(&s), 500);
    store_deinit(&s);
}

TEST(an_erasure_waits_for_an_older_snapshot)
{
    struct store s;
    SCOPED_BUF value = {0};
    store_init(&s, 100);
    struct engine_snapshot *snapshot = engine_snapshot_new(s.engine);
    ingest(&s, "", 0);
    assert_int_equal(erase(&s, true), ENGINE_ERASURE_AWAITS_READER);
    assert_int_equal(s.engine->ops->get_at(s.engine, snapshot, BYTES(KEY), &value), ENGINE_FOUND);
    engine_snapshot_free(s.engine, snapshot);
    expect_erased(&s);
    store_deinit(&s);
}

/* The first iterator makes the erasure pause, so that the second one begins during it. */
TEST(an_erasure_waits_for_a_later_iterator_that_keeps_the_old_files)
{
    struct store s;
    struct engine_iter *first, *second;
    store_init(&s, 100);
    ingest(&s, "", 0);
    assert_int_equal(engine_scan_new(s.engine, NULL, BYTES("a"), BYTES("z"), &first), ENGINE_FOUND);
    assert_int_equal(erase(&s, true), ENGINE_ERASURE_AWAITS_READER);
    assert_int_equal(engine_scan_new(s.engine, NULL, BYTES("a"), BYTES("z"), &second),
                     ENGINE_FOUND);
    engine_iter_free(s.engine, first);
    for (int i = 0; i < POLLS_MAX && s.engine->ops->erase(s.engine, false).percent < 99; i++)
        usleep(10000);
    assert_int_equal(erase(&s, false), ENGINE_ERASURE_AWAITS_READER);
    assert_true(files_have(&s, VALUE));
    engine_iter_free(s.engine, second);
    expect_erased(&s);
    store_deinit(&s);
}
