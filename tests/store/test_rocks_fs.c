/* Fails each of RocksDB's file system calls in turn. After the store is reopened, every completed
 * ingest must be present, and an interrupted ingest must be either complete or absent. */
#include "world.h"
#include "base/prng.h"
#include "store/rocks_fs.h"
#include "base/fields.h"

#include <errno.h>
#include <sys/wait.h>
#include <time.h>

#define KEYS    60u
#define MEMBERS 10u
#define STEPS   6 /* Enough to trigger a compaction. */

/* Overrides libc's usleep, also for RocksDB. After a failed compaction RocksDB sleeps for a second,
 * which also delays closing it. A millisecond is enough for a transient error. */
int usleep(useconds_t us)
{
    return nanosleep(&(struct timespec){.tv_nsec = us < 1000 ? (long)us * 1000 : 1000000}, NULL);
}

/* Step n sets all keys to n, except that it deletes every seventh key. It also wipes the previous
 * step's members and writes new ones. */
struct step {
    unsigned n, at;
    char key[24], value[400];
};

static bool step_next(void *ctx, struct bytes *key, struct bytes *value, bool *deleted)
{
    struct step *s = ctx;
    if (s->at == KEYS + MEMBERS) return false;
    unsigned k = s->at++;
    if (k < KEYS)
        (void)snprintf(s->key, sizeof s->key, "k%03u", k);
    else
        (void)snprintf(s->key, sizeof s->key, "m%u/%u", 1000 + s->n, 100 + k);
    struct prng r;
    prng_init(&r, s->n * 1000 + k);
    for (size_t i = 0; i < sizeof s->value; i++) s->value[i] = (char)prng_u64(&r);
    (void)snprintf(s->value, sizeof s->value, "%u", s->n);
    *key = bytes_str(s->key);
    *value = bytes_of(s->value, sizeof s->value); /* Gives each file several blocks. */
    *deleted = k < KEYS && k % 7 == s->n % 7;
    return true;
}

static int ingest_step(struct engine *e, unsigned n)
{
    struct engine_range wipe = {BYTES("m"), BYTES("n")};
    struct step s = {.n = n};
    return engine_ingest(
        e, &(struct engine_source){.next = step_next, .ctx = &s, .wipe = &wipe, .wipe_count = 1});
}

/* Checks that the store holds exactly the data of one step. Returns that step, or 0 if the store is
 * empty. */
static unsigned stored_step(struct engine *e)
{
    struct engine_iter *it;
    struct bytes key, value;
    enum engine_result result;
    unsigned n = 0, keys = 0, members = 0;
    assert_int_equal(engine_iter_new(e, BYTES("a"), BYTES("z"), false, true, &it), ENGINE_FOUND);
    while ((result = engine_iter_next(e, it, &key, &value)) == ENGINE_FOUND) {
        unsigned of = (unsigned)atoi((const char *)value.data);
        if (!n) n = of;
        assert_int_equal(of, n);
        key.data[0] == 'k' ? keys++ : members++;
    }
    assert_int_equal(result, ENGINE_ABSENT);
    engine_iter_free(e, it);
    unsigned deleted = 0;
    for (unsigned k = 0; k < KEYS; k++) deleted += k % 7 == n % 7;
    assert_int_equal(keys, n ? KEYS - deleted : 0);
    assert_int_equal(members, n ? MEMBERS : 0);
    return n;
}

static uint32_t drop_bytes_min, row_bytes_max; /* As in engine_rocks_options. */

static void count_fatal(void *ctx, const char *why)
{
    assert_true(why[0]);
    ++*(unsigned *)ctx;
}

static struct engine *open_with(const char *dir, struct rocks_fs_plan *plan, unsigned *ends)
{
    char error[512] = "";
    struct engine *e =
        engine_rocks_open(&(struct engine_rocks_options){.path = dir,
                                                         .cache_bytes = 1u << 20,
                                                         .drop_bytes_min = drop_bytes_min,
                                                         .row_bytes_max = row_bytes_max,
                                                         .fatal = count_fatal,
                                                         .ctx = ends,
                                                         .plan = plan},
                          error, sizeof error);
    if (!e && !plan) fail_msg("%s", error);
    assert_true(e || error[0]);
    return e;
}

static void await_compaction(struct engine *e)
{
    for (int i = 0; i < 8; i++) {
        SCOPED_FIELDS stats = {0};
        e->ops->stats(e, &stats);
        struct field files;
        if (fields_find(&stats, "engine_files_level0", &files) && files.number < 4) return;
        usleep(1000);
    }
}

/* Ingests the steps after `n` until one fails. Returns the last step that succeeded. */
static unsigned run_steps(const char *dir, struct rocks_fs_plan *plan, unsigned n, unsigned *ends)
{
    struct engine *e = open_with(dir, plan, ends);
    if (!e) return n;
    for (int i = 0; i < STEPS; i++) {
        struct engine_snapshot *s = engine_snapshot_new(e);
        int error = ingest_step(e, n + 1);
        engine_snapshot_free(e, s);
        if (error) break;
        n++;
        await_compaction(e);
    }
    engine_close(e);
    return n;
}

/* Prefers tmpfs, because the test makes many fsync calls and does not simulate power loss. */
static void make_dir(char *dir)
{
    strcpy(dir, "/dev/shm/synod-test-XXXXXX");
    if (mkdtemp(dir)) return;
    strcpy(dir, "/tmp/synod-test-XXXXXX");
    assert_non_null(mkdtemp(dir));
}

/* Fails each matching call in turn, together with the `more` calls after it. Returns the number of
 * fatal errors that the engine reported. */
static unsigned fail_each(unsigned calls, const char *part, uint64_t more, int error)
{
    char dir[64];
    make_dir(dir);
    unsigned n = 0, ends = 0;
    for (uint64_t nth = 1;; nth++) {
        struct rocks_fs_plan plan = {
            .calls = calls, .part = part, .nth = nth, .more = more, .error = error};
        unsigned last = run_steps(dir, &plan, n, &ends);
        struct engine *e = open_with(dir, NULL, NULL);
        n = stored_step(e);
        if (n != last && n != last + 1)
            fail_msg(
                "after call %u of kind %u failed, step %u was ingested but the store holds step %u",
                (unsigned)nth, calls, last, n);
        engine_close(e);
        if (plan.count < nth) break;
    }
    world_remove_dir(dir);
    return ends;
}

TEST(ingested_data_survives_any_failed_write, CI)
{
    assert_true(fail_each(ROCKS_FS_WRITE, "", 0, EIO) > 0);
}

TEST(ingested_data_survives_any_failed_fsync, CI)
{
    assert_true(fail_each(ROCKS_FS_SYNC, "", 0, EIO) > 0);
    assert_true(fail_each(ROCKS_FS_SYNC, "MANIFEST", UINT32_MAX, EIO) > 0);
}

TEST(ingested_data_survives_any_failed_create_rename_close_or_delete, CI)
{
    assert_true(fail_each(ROCKS_FS_CREATE | ROCKS_FS_MOVE | ROCKS_FS_CLOSE, "", 0, EIO) > 0);
    assert_int_equal(fail_each(ROCKS_FS_DELETE, "", 0, EIO), 0);
}

TEST(a_dropped_range_and_its_batch_survive_any_failed_fsync_together, CI)
{
    drop_bytes_min = 1;
    unsigned ends = fail_each(ROCKS_FS_SYNC, "MANIFEST", 0, EIO);
    drop_bytes_min = 0;
    assert_true(ends > 0);
}

TEST(divided_rows_survive_any_failed_fsync_whole, VERIFY)
{
    row_bytes_max = 300;
    unsigned ends = fail_each(ROCKS_FS_SYNC, "", 0, EIO);
    row_bytes_max = 0;
    assert_true(ends > 0);
}

/* RocksDB waits for free space when it writes SST files. A failed write to its manifest is
 * fatal. */
TEST(on_a_full_disk_the_process_is_not_aborted, VERIFY)
{
    assert_int_equal(fail_each(ROCKS_FS_WRITE | ROCKS_FS_SYNC, ".sst", 0, ENOSPC), 0);
    assert_true(fail_each(ROCKS_FS_WRITE | ROCKS_FS_SYNC, "MANIFEST", 0, ENOSPC) > 0);
}

TEST(a_full_quota_is_a_full_disk, VERIFY)
{
    assert_int_equal(fail_each(ROCKS_FS_WRITE | ROCKS_FS_SYNC, ".sst", 0, EDQUOT), 0);
}

TEST(a_lasting_lack_of_descriptors_is_never_reported_as_damage)
{
    char dir[64], error[512];
    struct engine_damage damage = {0};
    uint64_t cursor = 0;
    struct rocks_fs_plan plan = {
        .calls = ROCKS_FS_READ, .part = "", .more = UINT32_MAX, .error = EMFILE};
    make_dir(dir);
    struct engine *e = open_with(dir, &plan, NULL);
    assert_int_equal(ingest_step(e, 1), 0);
    plan.nth = 1;
    assert_true(e->ops->scrub(e, &cursor, 0, &damage) > 0);
    assert_int_equal(damage.description[0], 0);
    engine_close(e);
    assert_null(engine_rocks_open(&(struct engine_rocks_options){.path = dir, .plan = &plan}, error,
                                  sizeof error));
    assert_non_null(strstr(error, "raise the limit on open files"));
    e = open_with(dir, NULL, NULL);
    assert_int_equal(stored_step(e), 1);
    engine_close(e);
    world_remove_dir(dir);
}

static void end_process(void *ctx, const char *why)
{
    (void)ctx, (void)why;
    _exit(7);
}

/* Ingests step `n` in a child process. Returns true if the child exited through the fatal error
 * callback. */
static bool ingest_in_child(const char *dir, struct rocks_fs_plan *plan, unsigned n, int *error)
{
    int status;
    pid_t child = fork();
    if (child == 0) {
        char text[512];
        struct engine *e = engine_rocks_open(
            &(struct engine_rocks_options){
                .path = dir, .cache_bytes = 1u << 20, .fatal = end_process, .plan = plan},
            text, sizeof text);
        _exit(e ? -ingest_step(e, n) : 99);
    }
    assert_int_equal(waitpid(child, &status, 0), child);
    assert_true(WIFEXITED(status)); /* The child must not abort. */
    *error = WEXITSTATUS(status);
    return *error == 7;
}

/* A read error before the ingest rejects the file. A read error during the ingest ends the process,
 * because RocksDB would ignore it. */
TEST(a_file_that_cannot_be_read_back_is_not_ingested, CI)
{
    char dir[64];
    make_dir(dir);
    unsigned ends = 0, refused = 0, n = 1;
    for (uint64_t nth = 1;; nth++) {
        struct rocks_fs_plan plan = {
            .calls = ROCKS_FS_READ, .part = INGEST_DIR "/", .nth = nth, .error = EIO};
        int error;
        bool ended = ingest_in_child(dir, &plan, n, &error);
        struct engine *e = open_with(dir, NULL, NULL);
        assert_int_equal(stored_step(e), error ? n - 1 : n);
        engine_close(e);
        if (!error) break;
        ended ? ends++ : refused++;
    }
    assert_true(ends > 0 && refused > 0);
    world_remove_dir(dir);
}
