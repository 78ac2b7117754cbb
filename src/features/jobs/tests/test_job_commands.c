/* Tests for the internal commands that maintain the rows of jobs: the changes that each command
 * makes, and the requests that it rejects. */
#include "redis/world.h"
#include "base/prng.h"
#include "redis/internal/db_snapshot.h"
#include "features/jobs/job.h"
#include "features/jobs/tests/job_record_of.h"
#include "redis/internal/participant.h"
#include "shard/key_layout.h"

#include <stdlib.h>

#define BAD "ERR malformed internal job request from another node; this is a bug in synod"

#define USER(id) BYTES(id "\0\0\0\0\0\0\0")

/* ---- building commands ---- */

struct arg_list { /* Command arguments, with storage for the numeric ones. */
    struct bytes v[64];
    uint8_t number[64][8];
    bool is_number[64];
    uint32_t count;
};

static void word(struct arg_list *s, struct bytes w)
{
    s->v[s->count++] = w;
}

static void number(struct arg_list *s, uint64_t n)
{
    for (int i = 0; i < 8; i++) s->number[s->count][i] = (uint8_t)(n >> 8 * i);
    s->is_number[s->count++] = true;
}

static struct arg_list new_args(const char *command, const char *subcommand)
{
    struct arg_list s = {0};
    word(&s, BYTES("SYNOD"));
    word(&s, bytes_str(command));
    if (subcommand) word(&s, bytes_str(subcommand));
    return s;
}

#define NUMBERS(s, ...)                                                                            \
    do {                                                                                           \
        const uint64_t list[] = {__VA_ARGS__};                                                     \
        for (size_t i_ = 0; i_ < sizeof list / sizeof *list; i_++) number(&(s), list[i_]);         \
    } while (0)

/* The result borrows from `s`, which must not move while the result is in use. */
static struct cmd_args args_of(struct arg_list *s)
{
    for (uint32_t i = 0; i < s->count; i++)
        if (s->is_number[i]) s->v[i] = bytes_of(s->number[i], 8);
    return (struct cmd_args){s->v, s->count};
}

static const char *run_args(struct world *w, struct arg_list *s)
{
    struct cmd_args a = args_of(s);
    return world_run_args(w, a.v, a.count);
}

static struct bytes run_raw(struct world *w, struct arg_list *s)
{
    struct cmd_args a = args_of(s);
    return world_run_raw(w, a.v, a.count);
}

#define EXPECT_ARGS(w, s, expected) assert_string_equal(run_args(w, &(s)), expected)

static struct bytes bulk(struct bytes reply)
{
    struct reader r = reader_of(reply);
    assert_int_equal(reader_u8(&r), '$');
    uint64_t size = 0;
    for (uint8_t c; (c = reader_u8(&r)) != '\r';) size = size * 10 + c - '0';
    (void)reader_u8(&r);
    return reader_take(&r, size);
}

static uint64_t job_of(struct bytes reply)
{
    struct reader r = reader_of(bulk(reply));
    return reader_u64(&r);
}

/* Returns an encoded job spec that contains `name`, so that different names give different
 * specs. */
static struct buf spec_of(const char *name, bool into)
{
    struct buf out = {0};
    struct bytes args[] = {bytes_str(name), BYTES("MAP"), BYTES("COUNT"), BYTES("INTO"),
                           BYTES("p:")};
    struct job_spec spec;
    struct job_spec_error error;
    if (!job_spec_submit(args, into ? 5 : 3, &spec, &error)) fail_msg("%s", error.text);
    job_spec_encode(&spec, &out);
    return out;
}

static uint64_t new_job(struct world *w, const char *name, bool into)
{
    struct buf spec = spec_of(name, into);
    struct bytes v[] = {BYTES("SYNOD"),  BYTES("JOB"),     BYTES("NEW"),
                        bytes_str(name), buf_bytes(&spec), USER("\0")};
    uint64_t job = job_of(world_run_raw(w, v, 6));
    buf_deinit(&spec);
    assert_true(job != 0);
    return job;
}

static const char *record(struct world *w, uint64_t job, struct record_fields at,
                          uint64_t base_epoch, uint64_t base_revision)
{
    struct buf bytes = record_of(at);
    struct arg_list s = new_args("JOB", "RECORD");
    NUMBERS(s, job, at.epoch, at.revision, base_epoch, base_revision);
    word(&s, buf_bytes(&bytes));
    const char *reply = run_args(w, &s);
    buf_deinit(&bytes);
    return reply;
}

#define EXPECT_RECORD(w, job, base_epoch, base_revision, expected, ...)                            \
    assert_string_equal(                                                                           \
        record(w, job, (struct record_fields){__VA_ARGS__}, base_epoch, base_revision), expected)

static const char *publish(struct world *w, uint64_t job, uint64_t epoch, uint64_t revision,
                           const char *const *pairs)
{
    struct buf bytes = record_of((struct record_fields){epoch, revision + 1, JOB_DONE, false});
    struct arg_list s = new_args("JOB-PUBLISH", NULL);
    NUMBERS(s, job, epoch, revision);
    word(&s, buf_bytes(&bytes));
    for (; pairs && *pairs; pairs++) word(&s, bytes_str(*pairs));
    const char *reply = run_args(w, &s);
    buf_deinit(&bytes);
    return reply;
}

static struct arg_list job_args(const char *subcommand, uint64_t job)
{
    struct arg_list s = new_args("JOB", subcommand);
    number(&s, job);
    return s;
}

static const char *run_for_job(struct world *w, const char *subcommand, uint64_t job)
{
    struct arg_list s = job_args(subcommand, job);
    return run_args(w, &s);
}

static struct job_owned own(struct world *w, uint64_t job)
{
    struct arg_list s = job_args("OWN", job);
    struct job_owned o;
    assert_true(job_owned_get(bulk(run_raw(w, &s)), &o));
    return o;
}

static struct job_rows get(struct world *w, const char *name)
{
    struct bytes v[] = {BYTES("SYNOD"), BYTES("JOB-READ"), BYTES("GET"), bytes_str(name)};
    struct job_rows rows;
    assert_true(job_rows_get(bulk(world_run_raw(w, v, 4)), &rows));
    return rows;
}

static const char *stage(struct world *w, uint64_t job, uint64_t epoch, uint32_t n, uint32_t piece,
                         const char *pairs)
{
    struct arg_list s = new_args("JOB", "STAGE");
    NUMBERS(s, job, 1, epoch, n, piece);
    word(&s, bytes_str(pairs));
    return run_args(w, &s);
}

static const char *staged(struct world *w, uint64_t job, uint64_t epoch, uint32_t n, uint32_t piece)
{
    struct arg_list s = new_args("JOB-READ", "STAGED");
    NUMBERS(s, job, 1, epoch, n, piece);
    return run_args(w, &s);
}

static const char *clean(struct world *w, uint64_t job, uint64_t epoch)
{
    struct arg_list s = new_args("JOB", "CLEAN");
    NUMBERS(s, job, epoch);
    return run_args(w, &s);
}

/* Returns the number of job rows of this kind. */
static uint32_t rows_of(const struct world *w, uint8_t kind)
{
    uint32_t n = 0;
    for (size_t i = 0; i < w->count; i++) {
        struct bytes key = buf_bytes(&w->rows[i].key);
        n += key.size > 3 && key.data[2] == KEYS_JOB && key.data[3] == kind;
    }
    return n;
}

/* ---- NEW ---- */

TEST(submitting_a_job_twice_creates_one_job)
{
    WORLD(w);
    uint64_t a = new_job(&w, "a", false), b = new_job(&w, "b", false);
    assert_true(a != b);
    assert_true(new_job(&w, "a", false) == a);
    assert_false(w.wrote);
    struct buf spec = spec_of("other", false);
    struct bytes v[] = {BYTES("SYNOD"), BYTES("JOB"),     BYTES("NEW"),
                        BYTES("a"),     buf_bytes(&spec), USER("\0")};
    assert_string_equal(world_run_args(&w, v, 6),
                        "JOBEXISTS a job named 'a' already exists with a different definition; "
                        "choose another name, or delete it with JOB FORGET after it has ended");
    struct job_rows rows = get(&w, "a");
    struct buf was = spec_of("a", false);
    assert_true(bytes_equal(rows.spec, buf_bytes(&was)));
    assert_true(rows.job == a && rows.submitted_ms == (uint64_t)w.now_ms && !rows.cancelled);
    assert_true(bytes_equal(rows.name, BYTES("a")));
    assert_int_equal(rows.record.size + rows.progress.size + rows.log.size, 0);
    EXPECT_RUN(&w, "synod job-read get nosuch", "nil");
    buf_deinit(&spec), buf_deinit(&was);
    world_deinit(&w);
}

/* Resetting the seed draws an id that is in use, so the command must draw another. */
TEST(ids_do_not_collide)
{
    WORLD(w);
    uint64_t seed = w.seed;
    uint64_t a = new_job(&w, "a", false);
    w.seed = seed;
    assert_true(new_job(&w, "b", false) != a);
    assert_int_equal(rows_of(&w, 'j'), 2);
    world_deinit(&w);
}

TEST(malformed_job_commands_are_rejected)
{
    WORLD(w);
    EXPECT_RUN(&w, "synod job new a nospec", BAD);
    EXPECT_RUN(&w, "synod job new a", BAD);
    EXPECT_RUN(&w, "synod job own 1", BAD);
    EXPECT_RUN(&w, "synod job nosuch 12345678", BAD);
    EXPECT_RUN(&w, "synod job get a", BAD); /* GET belongs to JOB-READ. */
    EXPECT_RUN(&w, "synod job-read cancel 12345678", BAD);
    struct buf spec = spec_of("a", false);
    char name[JOB_NAME_MAX + 2] = {0};
    memset(name, 'n', JOB_NAME_MAX + 1);
    struct bytes v[] = {BYTES("SYNOD"),  BYTES("JOB"),     BYTES("NEW"),
                        bytes_str(name), buf_bytes(&spec), USER("\0")};
    assert_string_equal(world_run_args(&w, v, 6), BAD);
    v[3].size--;
    assert_true(job_of(world_run_raw(&w, v, 6)) != 0);
    v[3].size = 0;
    assert_string_equal(world_run_args(&w, v, 6), BAD);

    uint64_t job = new_job(&w, "a", false);
    struct arg_list s = job_args("RECORD", job);
    NUMBERS(s, 1, 1, 0, 0);
    word(&s, BYTES("norecord"));
    EXPECT_ARGS(&w, s, BAD);
    struct buf record = record_of((struct record_fields){1, 2, JOB_MAP, false});
    s.v[s.count - 1] = buf_bytes(&record); /* Its revision differs from the argument. */
    EXPECT_ARGS(&w, s, BAD);
    assert_int_equal(rows_of(&w, 'r'), 0);
    buf_deinit(&spec), buf_deinit(&record);
    world_deinit(&w);
}

static void end_job(struct world *w, uint64_t job, bool dropped)
{
    EXPECT_RECORD(w, job, 0, 0, "1", 1, 1, JOB_FAILED, false);
    if (dropped) EXPECT_RECORD(w, job, 0, 0, "1", 1, 2, JOB_FAILED, true);
}

/* Returns 0 if the job is rejected. */
static uint64_t job_of_user(struct world *w, struct bytes user, int number)
{
    char name[16];
    snprintf(name, sizeof name, "j%d", number);
    SCOPED_BUF spec = spec_of(name, false);
    struct bytes v[] = {BYTES("SYNOD"),  BYTES("JOB"),     BYTES("NEW"),
                        bytes_str(name), buf_bytes(&spec), user};
    w->now_ms++;
    struct bytes reply = world_run_raw(w, v, 6);
    return bytes_starts_with(reply, "-ERR this user has") ? 0 : job_of(reply);
}

TEST(a_user_neither_takes_all_job_slots_nor_displaces_the_result_of_another)
{
    WORLD(w);
    int number = 0;
    w.unchecked = true;
    end_job(&w, job_of_user(&w, USER("\2"), number++), true);
    while (number < JOB_HISTORY_MAX + 6) end_job(&w, job_of_user(&w, USER("\3"), number++), true);
    (void)get(&w, "j0");
    EXPECT_RUN(&w, "synod job-read get j1", "nil");
    for (int i = 0; i < JOB_LIVE_MAX / 2; i++) assert_true(job_of_user(&w, USER("\3"), number++));
    assert_false(job_of_user(&w, USER("\3"), number++));
    assert_true(job_of_user(&w, USER("\2"), number));
    assert_int_equal(rows_of(&w, 'u'), rows_of(&w, 'j'));
    world_deinit(&w);
}

TEST(the_numbers_of_active_and_finished_jobs_are_bounded)
{
    WORLD(w);
    char name[16];
    uint64_t job[JOB_LIVE_MAX], first = 0;
    w.unchecked = true;
    for (int i = 0; i < JOB_LIVE_MAX; i++) {
        snprintf(name, sizeof name, "live%d", i);
        job[i] = new_job(&w, name, false);
    }
    struct buf spec = spec_of("x", false);
    struct bytes v[] = {BYTES("SYNOD"), BYTES("JOB"),     BYTES("NEW"),
                        BYTES("x"),     buf_bytes(&spec), USER("\0")};
    assert_string_equal(world_run_args(&w, v, 6),
                        "ERR there are 16 unfinished jobs, which is the limit; wait for one to "
                        "end, or stop one with JOB CANCEL");
    end_job(&w, job[0], false); /* This job is the oldest, but it is not cleaned up yet. */
    for (int i = 0; i < JOB_HISTORY_MAX + 1; i++) {
        w.now_ms++;
        snprintf(name, sizeof name, "old%d", i);
        uint64_t old = new_job(&w, name, false);
        if (i == 0) first = old;
        end_job(&w, old, true);
    }
    assert_int_equal(rows_of(&w, 'j'), JOB_LIVE_MAX + JOB_HISTORY_MAX);
    w.unchecked = false;
    new_job(&w, "x", false);
    assert_int_equal(rows_of(&w, 'j'), JOB_LIVE_MAX + JOB_HISTORY_MAX);
    EXPECT_RUN(&w, "synod job-read get old0", "nil");
    EXPECT_RUN(&w, "synod job-read get old1", "nil");
    (void)get(&w, "live0"), (void)get(&w, "old2");
    assert_string_equal(run_for_job(&w, "CANCEL", first), "nil");
    assert_int_equal(rows_of(&w, 'n'), rows_of(&w, 'j'));
    assert_int_equal(rows_of(&w, 'h'), rows_of(&w, 'r'));
    buf_deinit(&spec);
    world_deinit(&w);
}

/* ---- ownership and records ---- */

TEST(each_owner_has_a_higher_epoch)
{
    WORLD(w);
    uint64_t job = new_job(&w, "a", true);
    w.now_ms += 5;
    struct job_owned o = own(&w, job);
    assert_true(o.epoch == 1 && o.submitted_ms + 5 == (uint64_t)w.now_ms);
    assert_true(!o.cancelled && bytes_equal(o.name, BYTES("a")) && o.record.size == 0);
    EXPECT_RECORD(&w, job, 0, 0, "1", 1, 1, JOB_MAP, false);
    assert_string_equal(run_for_job(&w, "CANCEL", job), "1");
    o = own(&w, job);
    struct buf was = record_of((struct record_fields){1, 1, JOB_MAP, false});
    assert_true(o.epoch == 2 && o.cancelled && bytes_equal(o.record, buf_bytes(&was)));
    assert_string_equal(run_for_job(&w, "OWN", job + 1), "nil");
    assert_false(w.wrote);
    buf_deinit(&was);
    world_deinit(&w);
}

struct model { /* The expected record of one job. */
    bool exists;
    struct record_fields at;
};

/* A literal implementation of the update rule at the top of features/jobs/job_state.h. */
static const char *model_record(struct model *t, struct record_fields r, uint64_t base_epoch,
                                uint64_t base_revision)
{
    const struct record_fields *c = &t->at;
    /* A publication and the owner may write DONE and FAILED at the same revision. */
    if (t->exists && c->epoch == r.epoch && c->revision == r.revision)
        return c->phase == r.phase ? "1" : "0";
    bool first = !t->exists && base_epoch == 0 && base_revision == 0;
    bool same_epoch = t->exists && c->epoch == r.epoch && c->revision < r.revision;
    bool on_base = t->exists && c->epoch == base_epoch && c->revision == base_revision;
    bool back =
        t->exists && (r.epoch < c->epoch || (r.epoch == c->epoch && r.revision < c->revision));
    if (!(first || same_epoch || on_base) || back) return "0";
    if (t->exists && c->phase >= JOB_DONE && (r.phase != c->phase || (c->dropped && !r.dropped)))
        return "0";
    if (r.phase == JOB_DONE && !(t->exists && c->phase == JOB_DONE))
        return "ERR a job can be marked DONE only by SYNOD JOB-PUBLISH; this is a bug in synod";
    *t = (struct model){true, r};
    return "1";
}

static const char *model_publish(struct model *t, uint64_t epoch, uint64_t revision)
{
    if (t->exists && t->at.epoch == epoch && t->at.revision == revision + 1 &&
        t->at.phase == JOB_DONE)
        return "1";
    if (!t->exists || t->at.epoch != epoch || t->at.revision != revision ||
        t->at.phase != JOB_COMMITTING)
        return "0";
    t->at = (struct record_fields){epoch, revision + 1, JOB_DONE, false};
    return "1";
}

static void expect_model(struct world *w, const struct model *t)
{
    struct job_rows rows = get(w, "a");
    struct buf want = {0};
    if (t->exists) want = record_of(t->at);
    assert_true(bytes_equal(rows.record, buf_bytes(&want)));
    buf_deinit(&want);
}

TEST(record_updates_agree_with_a_reference_model)
{
    struct prng r;
    uint32_t ended = 0, done = 0, refused = 0;
    prng_init(&r, 4711);
    for (int round = 0; round < 60; round++) {
        WORLD(w);
        w.unchecked = round > 10;
        struct model t = {0};
        uint64_t job = new_job(&w, "a", false);
        for (int i = 0; i < 40; i++) {
            uint64_t epoch = 1 + prng_below(&r, 3), revision = 1 + prng_below(&r, 5);
            bool knows = prng_below(&r, 2); /* Whether to use the stored record as the base. */
            uint64_t be = knows ? t.at.epoch : prng_below(&r, 3);
            uint64_t br = knows ? t.at.revision : prng_below(&r, 4);
            uint8_t phase = (uint8_t)(i < 8 ? JOB_COMMITTING : prng_below(&r, JOB_CANCELLED + 1));
            if (prng_below(&r, 3) == 0) {
                if (knows) epoch = t.at.epoch + !t.at.epoch, revision = t.at.revision;
                assert_string_equal(publish(&w, job, epoch, revision, NULL),
                                    model_publish(&t, epoch, revision));
            } else {
                struct record_fields at = {epoch, revision, phase,
                                           phase >= JOB_DONE && prng_below(&r, 2)};
                const char *want = model_record(&t, at, be, br);
                refused += want[0] == '0';
                assert_string_equal(record(&w, job, at, be, br), want);
            }
            expect_model(&w, &t);
        }
        ended += t.at.phase > JOB_DONE;
        done += t.at.phase == JOB_DONE;
        world_deinit(&w);
    }
    assert_true(ended > 5 && done > 5 && refused > 100);
}

/* J6: an owner that read the record before the final phase was written has no valid base. */
TEST(a_recorded_final_phase_never_changes)
{
    WORLD(w);
    uint64_t job = new_job(&w, "a", false);
    EXPECT_RECORD(&w, job, 0, 0, "1", 1, 1, JOB_MAP, false);
    EXPECT_RECORD(&w, job, 0, 0, "1", 1, 2, JOB_FAILED, false);
    EXPECT_RECORD(&w, job, 1, 1, "0", 2, 2, JOB_MAP, false);
    EXPECT_RECORD(&w, job, 1, 2, "0", 2, 3, JOB_MAP, false);
    EXPECT_RECORD(&w, job, 1, 2, "0", 2, 3, JOB_CANCELLED, false);
    EXPECT_RECORD(&w, job, 1, 2, "1", 2, 3, JOB_FAILED, false); /* The next owner takes over. */
    EXPECT_RECORD(&w, job, 1, 2, "1", 2, 4, JOB_FAILED, true);
    /* The owner never learned that the previous write succeeded. */
    EXPECT_RECORD(&w, job, 1, 2, "1", 2, 5, JOB_FAILED, true);
    EXPECT_RECORD(&w, job, 1, 2, "0", 2, 6, JOB_FAILED, false);
    EXPECT_RECORD(&w, job + 1, 0, 0, "nil", 1, 1, JOB_MAP, false); /* The job does not exist. */
    assert_int_equal(rows_of(&w, 'r'), 1);
    world_deinit(&w);
}

TEST(only_the_latest_owner_can_report_progress)
{
    WORLD(w);
    struct job_progress progress = {.epoch = 1, .node = 3, .maps = 7, .bytes = 1ull << 40}, back;
    struct buf text = {0};
    uint64_t job = new_job(&w, "a", false);
    job_progress_put(&text, &progress);
    struct arg_list s = job_args("NEWS", job);
    number(&s, 1);
    word(&s, BYTES("p"));
    word(&s, buf_bytes(&text));
    EXPECT_ARGS(&w, s, "0");
    (void)own(&w, job);
    EXPECT_ARGS(&w, s, "1");
    assert_true(job_progress_get(get(&w, "a").progress, &back));
    assert_true(back.node == 3 && back.maps == 7 && back.bytes == progress.bytes);
    s.v[6].size--;
    EXPECT_ARGS(&w, s, BAD);
    s.v[5] = BYTES("l"), s.v[6] = BYTES("a line");
    EXPECT_ARGS(&w, s, "1");
    assert_true(bytes_equal(get(&w, "a").log, BYTES("a line")));
    (void)own(&w, job);
    EXPECT_ARGS(&w, s, "0");
    EXPECT_RECORD(&w, job, 0, 0, "1", 2, 1, JOB_FAILED, false);
    assert_string_equal(run_for_job(&w, "FORGET", job), "1");
    EXPECT_ARGS(&w, s, "nil");
    s.v[5] = BYTES("j");
    EXPECT_ARGS(&w, s, BAD);
    world_deinit(&w);
    buf_deinit(&text);
}

/* ---- staging ---- */

TEST(pairs_are_staged_while_the_job_reduces)
{
    WORLD(w);
    uint64_t job = new_job(&w, "a", false);
    assert_string_equal(stage(&w, job, 1, 1, 0, "x"), "0");
    EXPECT_RECORD(&w, job, 0, 0, "1", 1, 1, JOB_MAP, false);
    assert_string_equal(stage(&w, job, 1, 1, 0, "x"), "0");
    EXPECT_RECORD(&w, job, 0, 0, "1", 1, 2, JOB_REDUCE, false);
    assert_string_equal(stage(&w, job, 2, 1, 0, "x"), "0");
    assert_string_equal(stage(&w, job, 1, 1, 0, "one"), "1");
    assert_string_equal(stage(&w, job, 1, 1, 0, "one"), "1"); /* A duplicate. */
    assert_string_equal(stage(&w, job, 1, 1, 1, "two"), "1");
    assert_string_equal(stage(&w, job, 1, 2, 0, "loser"), "1");
    assert_string_equal(staged(&w, job, 1, 1, 0), "'one'");
    assert_string_equal(staged(&w, job, 1, 1, 1), "'two'");
    assert_string_equal(staged(&w, job, 1, 1, 2), "nil");
    struct arg_list s = new_args("JOB", "UNSTAGE");
    NUMBERS(s, job, 1, 1, 2);
    EXPECT_ARGS(&w, s, "1");
    assert_string_equal(staged(&w, job, 1, 2, 0), "nil");
    assert_string_equal(staged(&w, job, 1, 1, 1), "'two'");
    assert_int_equal(rows_of(&w, 's'), 2);
    assert_string_equal(stage(&w, job, 1, 2, 0, "late"), "1"); /* A delayed request. */
    assert_string_equal(staged(&w, job, 1, 2, 0), "'late'");
    world_deinit(&w);
}

static uint64_t done_job(struct world *w, const char *name, bool into)
{
    uint64_t job = new_job(w, name, into);
    (void)own(w, job);
    EXPECT_RECORD(w, job, 0, 0, "1", 1, 1, JOB_REDUCE, false);
    assert_string_equal(stage(w, job, 1, 1, 0, "one"), "1");
    EXPECT_RECORD(w, job, 0, 0, "1", 1, 2, JOB_COMMITTING, false);
    assert_string_equal(clean(w, job, 1), "0");
    assert_string_equal(publish(w, job, 1, 2, NULL), "1");
    return job;
}

TEST(cleanup_deletes_staged_rows_unless_they_are_the_result)
{
    WORLD(w);
    uint64_t into = done_job(&w, "into", true), rows = done_job(&w, "rows", false);
    uint64_t failed = new_job(&w, "failed", false);
    (void)own(&w, failed);
    EXPECT_RECORD(&w, failed, 0, 0, "1", 1, 1, JOB_REDUCE, false);
    assert_string_equal(stage(&w, failed, 1, 1, 0, "one"), "1");
    EXPECT_RECORD(&w, failed, 0, 0, "1", 1, 2, JOB_FAILED, false);

    assert_string_equal(clean(&w, into, 2), "0"); /* No owner has this epoch. */
    assert_int_equal(rows_of(&w, 's'), 3);
    assert_string_equal(clean(&w, into, 1), "1");
    assert_string_equal(clean(&w, into, 1), "1");
    assert_string_equal(clean(&w, rows, 1), "1");
    assert_string_equal(clean(&w, failed, 1), "1");
    assert_string_equal(staged(&w, into, 1, 1, 0), "nil");
    assert_string_equal(staged(&w, failed, 1, 1, 0), "nil");
    assert_string_equal(staged(&w, rows, 1, 1, 0), "'one'");
    assert_string_equal(stage(&w, into, 1, 1, 0, "late"), "0");
    assert_int_equal(rows_of(&w, 's'), 1);
    assert_string_equal(run_for_job(&w, "FORGET", rows), "1");
    assert_int_equal(rows_of(&w, 's') + rows_of(&w, 't'), 0);
    assert_string_equal(clean(&w, rows, 1), "nil");
    world_deinit(&w);
}

/* ---- user commands ---- */

TEST(a_finished_job_cannot_be_cancelled_and_an_active_one_cannot_be_forgotten)
{
    WORLD(w);
    uint64_t a = new_job(&w, "a", false);
    assert_string_equal(run_for_job(&w, "FORGET", a), "0");
    assert_string_equal(run_for_job(&w, "CANCEL", a), "1");
    assert_true(get(&w, "a").cancelled);
    EXPECT_RECORD(&w, a, 0, 0, "1", 1, 1, JOB_CANCELLED, false);
    assert_string_equal(run_for_job(&w, "CANCEL", a), "0");
    assert_string_equal(run_for_job(&w, "FORGET", a), "1");
    assert_int_equal(w.count, 0);
    assert_string_equal(run_for_job(&w, "FORGET", a), "nil");
    assert_string_equal(run_for_job(&w, "CANCEL", a), "nil");
    new_job(&w, "a", true);
    EXPECT_RUN(&w, "flushall", "OK");
    assert_false(get(&w, "a").cancelled);
    world_deinit(&w);
}

static struct bytes element(struct reader *r)
{
    struct bytes at = bytes_of(r->at, reader_remaining(r)), b = bulk(at);
    (void)reader_take(r, (size_t)(b.data + b.size + 2 - at.data));
    return b;
}

static struct reader array(struct bytes reply, char count)
{
    struct reader r = reader_of(reply);
    assert_int_equal(reader_u8(&r), '*');
    assert_int_equal(reader_u8(&r), count);
    (void)reader_take(&r, 2);
    return r;
}

/* ---- snapshots of jobs ---- */

static void put_snapshot(struct world *w, uint64_t snapshot_id, uint64_t job)
{
    struct buf part = {0}, row = {0};
    db_snapshot_part_put(&part, &(struct db_snapshot_meta_part){0, 0, 16384, 1});
    db_snapshot_meta_put(&row, &(struct db_snapshot_meta){.id = snapshot_id,
                                                          .expires_ms = 60000,
                                                          .node = 1,
                                                          .job = job,
                                                          .parts = 1,
                                                          .part = buf_bytes(&part)});
    struct arg_list s = new_args("SNAPSHOT", "PUT");
    word(&s, buf_bytes(&row));
    EXPECT_ARGS(w, s, "OK");
    buf_deinit(&part), buf_deinit(&row);
}

static void expect_orphans(struct world *w, const uint64_t *snapshot_id, uint32_t count)
{
    struct arg_list s = new_args("SNAPSHOT-READ", "ORPHANS");
    struct bytes snapshot_ids = bulk(run_raw(w, &s));
    struct reader r = reader_of(snapshot_ids);
    assert_int_equal(snapshot_ids.size, 8 * count);
    for (uint32_t i = 0; i < count; i++) assert_int_equal(reader_u64(&r), snapshot_id[i]);
}
#define EXPECT_ORPHANS(w, ...)                                                                     \
    expect_orphans(w, (const uint64_t[]){__VA_ARGS__},                                             \
                   sizeof((const uint64_t[]){__VA_ARGS__}) / sizeof(uint64_t))

TEST(a_snapshot_that_its_job_no_longer_needs_is_an_orphan)
{
    WORLD(w);
    uint64_t job = new_job(&w, "one", true), other = new_job(&w, "other", true);
    assert_string_not_equal(run_for_job(&w, "OWN", job), "(nil)");
    put_snapshot(&w, 11, 0); /* Created by a user. */
    put_snapshot(&w, 12, job);
    put_snapshot(&w, 13, job); /* Its owner may have failed before recording it. */
    put_snapshot(&w, 14, other);
    expect_orphans(&w, NULL, 0); /* The job has no record yet. */
    EXPECT_RECORD(&w, job, 0, 0, "1", 1, 1, JOB_MAP, false, 12);
    EXPECT_ORPHANS(&w, 13);
    EXPECT_RECORD(&w, job, 1, 1, "1", 1, 2, JOB_FAILED, false, 12);
    EXPECT_ORPHANS(&w, 13); /* The owner is about to drop snapshot 12. */
    EXPECT_RECORD(&w, job, 1, 2, "1", 1, 3, JOB_FAILED, true, 12);
    EXPECT_ORPHANS(&w, 12, 13);
    EXPECT_RECORD(&w, other, 0, 0, "1", 1, 1, JOB_FAILED, false, 14);
    EXPECT_ORPHANS(&w, 12, 13);
    assert_string_equal(run_for_job(&w, "FORGET", other), "1");
    EXPECT_ORPHANS(&w, 12, 13, 14);
    world_deinit(&w);
}

TEST(job_lists_report_the_progress_of_each_job)
{
    WORLD(w);
    uint64_t job[3];
    struct job_summary s;
    static const char *const name[] = {"first", "second", "third"};
    for (int i = 0; i < 3; i++) job[i] = new_job(&w, name[i], false), w.now_ms++;
    end_job(&w, job[0], false), end_job(&w, job[2], true);
    (void)run_for_job(&w, "CANCEL", job[1]);
    struct bytes v[] = {BYTES("SYNOD"), BYTES("JOB-READ"), BYTES("LIST")};
    struct reader r = array(world_run_raw(&w, v, 3), '3');
    for (int i = 0; i < 3; i++) {
        assert_true(job_summary_get(element(&r), &s));
        assert_true(s.job == job[i] && bytes_equal(s.name, bytes_str(name[i])));
        assert_int_equal(s.phase, i == 1 ? JOB_SUBMITTED : JOB_FAILED);
        assert_int_equal(s.dropped, i == 2);
        assert_true(bytes_equal(s.error, bytes_str(i == 1 ? "" : "why")));
        assert_int_equal(s.spent_ms, i == 1 ? 0 : 77);
        assert_int_equal(s.maps + s.reduces, i == 1 ? 0 : 2);
    }
    v[2] = BYTES("LIVE");
    r = array(world_run_raw(&w, v, 3), '2');
    for (int i = 0; i < 2; i++) {
        struct reader row = reader_of(element(&r));
        uint64_t id = reader_u64(&row);
        assert_true(id == job[0] || id == job[1]);
        assert_int_equal(reader_u8(&row), id == job[1]);
        assert_int_equal(reader_u32(&row), 0);
        assert_int_equal(reader_remaining(&row), 0);
    }
    world_deinit(&w);
}

/* ---- publishing ---- */

/* The first byte of a value (enum job_into). */
#define STRING "\1"
#define JSON   "\2"
#define HASH   "\3"

TEST(a_publication_sets_keys_as_set_does_and_once)
{
    WORLD(w);
    static const char *const pairs[] = {"h",        STRING "1", "s",        STRING "2", "new",
                                        STRING "3", "s",        STRING "4", NULL};
    uint64_t job = new_job(&w, "a", true);
    EXPECT_RUN(&w, "hset h f v", "1");
    EXPECT_RUN(&w, "set s old px 100000", "OK");
    EXPECT_RECORD(&w, job, 0, 0, "1", 1, 1, JOB_REDUCE, false);
    assert_string_equal(publish(&w, job, 1, 1, pairs), "0");
    EXPECT_RECORD(&w, job, 0, 0, "1", 1, 2, JOB_COMMITTING, false);
    assert_string_equal(publish(&w, job, 2, 2, pairs), "0");
    assert_string_equal(publish(&w, job, 1, 1, pairs), "0");
    assert_string_equal(publish(&w, job + 1, 1, 2, pairs), "0");
    assert_false(w.wrote);
    assert_string_equal(publish(&w, job, 1, 2, pairs), "1");
    EXPECT_RUN(&w, "mget h s new", "['1', '4', '3']");
    EXPECT_RUN(&w, "ttl s", "-1");
    EXPECT_RUN(&w, "dbsize", "3");
    EXPECT_RUN(&w, "set s mine", "OK");
    assert_string_equal(publish(&w, job, 1, 2, pairs), "1");
    assert_false(w.wrote);
    EXPECT_RUN(&w, "get s", "'mine'");
    struct job_summary s;
    struct bytes v[] = {BYTES("SYNOD"), BYTES("JOB-READ"), BYTES("LIST")};
    struct reader r = array(world_run_raw(&w, v, 3), '1');
    assert_true(job_summary_get(element(&r), &s) && s.phase == JOB_DONE);
    world_deinit(&w);
}

TEST(documents_and_hashes_replace_keys_of_any_type_and_size)
{
    WORLD(w);
    SCOPED_BUF large = {0};
    buf_printf(&large, HASH "{\"f0\":0");
    for (int i = 1; i < 500; i++) buf_printf(&large, ",\"f%d\":%d", i, i);
    buf_append(&large, "}", 2);
    const char *const pairs[] = {
        "doc",   JSON "{\"a\":[1]}",       "small", HASH "{\"s\":\"x\",\"e\":\"\",\"t\":[true]}",
        "large", (const char *)large.data, "empty", HASH "{}",
        NULL};
    uint64_t job = new_job(&w, "a", true);
    EXPECT_RUN(&w, "rpush doc x", "1");
    EXPECT_RUN(&w, "hset small old 1", "1");
    EXPECT_RUN(&w, "hset large old 1", "1");
    EXPECT_RUN(&w, "hexpire large 100 fields 1 old", "[1]");
    EXPECT_RUN(&w, "expire large 100", "1");
    EXPECT_RUN(&w, "set empty old", "OK");
    EXPECT_RECORD(&w, job, 0, 0, "1", 1, 1, JOB_COMMITTING, false);

    assert_string_equal(publish(&w, job, 1, 1, pairs), "1");
    EXPECT_RUN(&w, "json.get doc $.a", "'[[1]]'");
    EXPECT_RUN(&w, "hmget small s e t old", "['x', '', '[true]', nil]");
    EXPECT_RUN(&w, "hmget large f0 f499 old", "['0', '499', nil]");
    EXPECT_RUN(&w, "hlen large", "500");
    EXPECT_RUN(&w, "ttl large", "-1");
    EXPECT_RUN(&w, "dbsize", "3");
    world_deinit(&w);
}

TEST(a_value_that_does_not_suit_its_type_stops_the_whole_publication)
{
    static const char *const wrong[] = {JSON "word", JSON, HASH "{", HASH "7", HASH "[1]"};
    WORLD(w);
    uint64_t job = new_job(&w, "a", true);
    EXPECT_RECORD(&w, job, 0, 0, "1", 1, 1, JOB_COMMITTING, false);
    for (size_t i = 0; i < sizeof wrong / sizeof *wrong; i++) {
        const char *const pairs[] = {"good", JSON "1", "bad", wrong[i], NULL};
        assert_non_null(strstr(publish(&w, job, 1, 1, pairs), "ERR the value for the key 'bad'"));
        assert_false(w.wrote);
    }
    world_deinit(&w);
}

TEST(a_publication_that_is_malformed_or_too_large_is_an_error)
{
    WORLD(w);
    uint64_t job = new_job(&w, "a", true);
    EXPECT_RECORD(&w, job, 0, 0, "1", 1, 1, JOB_COMMITTING, false);
    static const char *const odd[] = {"k", NULL};
    assert_string_equal(publish(&w, job, 1, 1, odd), BAD);
    assert_string_equal(publish(&w, job, 1, 1, (const char *[]){"k", "", NULL}), BAD);
    assert_string_equal(publish(&w, job, 1, 1, (const char *[]){"k", "\4", NULL}), BAD);
    struct buf record = record_of((struct record_fields){1, 2, JOB_FAILED, false}), key = {0};
    struct arg_list s = new_args("JOB-PUBLISH", NULL);
    NUMBERS(s, job, 1, 1);
    word(&s, buf_bytes(&record));
    EXPECT_ARGS(&w, s, BAD);
    buf_deinit(&record);
    record = record_of((struct record_fields){1, 2, JOB_DONE, false});
    s.v[s.count - 1] = buf_bytes(&record);
    memset(buf_reserve(&key, COMMAND_KEY_MAX + 1), 'k', COMMAND_KEY_MAX + 1);
    word(&s, bytes_of(key.data, COMMAND_KEY_MAX + 1));
    word(&s, BYTES(STRING "v"));
    EXPECT_ARGS(&w, s, "ERR key is too long (the limit is 64 KiB in synod)");
    assert_false(w.wrote);
    s.count -= 2;
    EXPECT_ARGS(&w, s, "1");
    buf_deinit(&record), buf_deinit(&key);
    world_deinit(&w);
}

static bool admits(struct lock_table *l, struct arg_list *s)
{
    struct cmd_args a = args_of(s);
    return txn_admits(NULL, l, command_find(&a, NULL), &a, 0, 0);
}

/* While a publishing transaction locks the job's record, no other command can change the record.
 * Commands on the group's other rows proceed. */
TEST(records_and_publications_exclude_each_other)
{
    struct lock_table l = {0};
    struct buf items = {0}, row = {0};
    struct arg_list p = new_args("JOB-PUBLISH", NULL), r = job_args("RECORD", 7),
                    f = job_args("FORGET", 7);
    NUMBERS(p, 7, 1, 1);
    word(&p, BYTES("record"));
    NUMBERS(r, 1, 1, 0, 0);
    word(&r, BYTES("record"));
    struct arg_list other = job_args("RECORD", 8), o = job_args("OWN", 7), n = job_args("NEWS", 7);
    struct arg_list load = {.v = {BYTES("SCRIPT"), BYTES("LOAD"), BYTES("x")}, .count = 3};
    struct cmd_args pa = args_of(&p), oa = args_of(&o);
    assert_true(txn_row_key(NULL, command_find(&pa, NULL), &pa, &row));
    locks_put_item(&items, LOCK_RECORD, 0, buf_bytes(&row));
    assert_int_equal(locks_take(&l, (struct txn_id){1, 1}, 5, buf_bytes(&items), 0), LOCKS_TAKEN);

    assert_false(admits(&l, &r));
    assert_false(admits(&l, &f));
    assert_false(admits(&l, &p));
    assert_true(admits(&l, &other) && admits(&l, &o) && admits(&l, &n) && admits(&l, &load));
    assert_false(txn_row_key(NULL, command_find(&oa, NULL), &oa, &row));
    locks_drop(&l, l.first);
    assert_true(admits(&l, &r) && admits(&l, &f) && admits(&l, &p));
    locks_clear(&l);
    buf_deinit(&items), buf_deinit(&row);
}

/* ---- encodings ---- */

typedef bool decodes(struct bytes in);

static bool decodes_progress(struct bytes in)
{
    struct job_progress n;
    return job_progress_get(in, &n);
}

static bool summary(struct bytes in)
{
    struct job_summary s;
    return job_summary_get(in, &s);
}

static bool rows(struct bytes in)
{
    struct job_rows r;
    return job_rows_get(in, &r);
}

static bool owned(struct bytes in)
{
    struct job_owned o;
    return job_owned_get(in, &o);
}

static void expect_whole(decodes *decode, struct buf *b)
{
    assert_true(decode(buf_bytes(b)));
    for (size_t i = 0; i < b->size; i++) assert_false(decode(bytes_of(b->data, i)));
    buf_u8(b, 0);
    assert_false(decode(buf_bytes(b)));
    buf_clear(b);
}

TEST(truncated_or_overlong_encodings_are_rejected)
{
    WORLD(w);
    struct buf b = {0};
    job_progress_put(&b, &(struct job_progress){.phase = JOB_MAP, .maps = 5});
    expect_whole(decodes_progress, &b);
    job_progress_put(&b, &(struct job_progress){.phase = JOB_CANCELLED});
    assert_true(decodes_progress(buf_bytes(&b)));
    b.data[1 + 8 + 2 + 8]++; /* the phase */
    assert_false(decodes_progress(buf_bytes(&b)));
    buf_clear(&b);

    struct job_summary s = {1, 2, 3, JOB_FAILED, 0, true, 4, 5, 6, 7, BYTES("name"), BYTES("why")};
    struct job_summary t;
    job_summary_put(&b, &s);
    assert_true(job_summary_get(buf_bytes(&b), &t));
    assert_true(t.job == 1 && t.submitted_ms == 2 && t.spent_ms == 3 && t.phase == JOB_FAILED &&
                t.dropped && t.maps == 4 && t.maps_done == 5 && t.reduces == 6 &&
                t.reduces_done == 7 && bytes_equal(t.name, s.name) &&
                bytes_equal(t.error, s.error));
    expect_whole(summary, &b);

    uint64_t job = new_job(&w, "a", false);
    struct arg_list own = job_args("OWN", job);
    buf_append_bytes(&b, bulk(run_raw(&w, &own)));
    expect_whole(owned, &b);
    struct bytes v[] = {BYTES("SYNOD"), BYTES("JOB-READ"), BYTES("GET"), BYTES("a")};
    buf_append_bytes(&b, bulk(world_run_raw(&w, v, 4)));
    expect_whole(rows, &b);
    buf_deinit(&b);
    world_deinit(&w);
}
