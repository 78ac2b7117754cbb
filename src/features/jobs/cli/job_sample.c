/* Runs a job's functions on a sample, in one map task and one reduce task. */
#include "features/jobs/cli/job_sample.h"

#include "features/jobs/cli/job_result.h"
#include "features/jobs/task/lua_task.h"
#include "features/jobs/task/task_value.h"

#include <signal.h>
#include <stdio.h>
#include <sys/time.h>
#include <unistd.h>

#define CPU_SECONDS 10
/* The most lines that one call of a function prints, and the most rows of the result. */
#define LINES_MAX 20

struct sample {
    const struct job_spec *spec;
    const char *file;
    struct buf pairs; /* The output of the maps: keys and values as blobs. */
    struct buf rows;  /* The first rows of the result, as text. */
    uint64_t row_count;
    uint64_t lines; /* The lines of the current call, including those not printed. */
    bool reduces;
};

/* ---- output ---- */

static void print_line(const char *prefix, struct bytes text)
{
    SCOPED_BUF escaped = {0};
    job_result_text(text, &escaped);
    printf("%s%.*s\n", prefix, (int)escaped.size, escaped.size ? (const char *)escaped.data : "");
    fflush(stdout); /* The process may end in on_cpu_limit. */
}

static void end_call(struct sample *s)
{
    if (s->lines > LINES_MAX)
        printf("  ... and %llu more lines\n", (unsigned long long)(s->lines - LINES_MAX));
    s->lines = 0;
}

/* The lines within a call are indented. */
static void on_trace(void *ctx, struct bytes line)
{
    struct sample *s = ctx;
    bool within = bytes_starts_with(line, " ");
    if (!within) end_call(s);
    if (!within || ++s->lines <= LINES_MAX) print_line("", line);
}

static bool on_log(void *ctx, struct bytes line)
{
    struct sample *s = ctx;
    if (++s->lines <= LINES_MAX) print_line("  log: ", line);
    return true;
}

static bool on_pair(void *ctx, uint32_t partition, struct bytes key, struct bytes value,
                    char *error)
{
    struct sample *s = ctx;
    struct task_value v;
    char number[40];
    (void)partition;
    if (!s->reduces) {
        buf_blob(&s->pairs, key);
        buf_blob(&s->pairs, value);
    } else if (++s->row_count <= LINES_MAX && task_value_get(value, &v)) {
        struct bytes text = task_value_text(&v, number);
        buf_append_bytes(&s->rows, BYTES("  "));
        if (s->spec->into) job_result_text(s->spec->prefix, &s->rows);
        job_result_cell(key, &s->rows);
        buf_append_bytes(&s->rows, BYTES("  "));
        bool cut = text.size > LUA_TASK_LINE_MAX;
        job_result_text(bytes_of(text.data, cut ? LUA_TASK_LINE_MAX : text.size), &s->rows);
        buf_append_bytes(&s->rows, cut ? BYTES("...\n") : BYTES("\n"));
    }
    if (s->pairs.size <= s->spec->limits.memory) return true;
    snprintf(error, LUA_TASK_ERROR_MAX, "the sample emits too much; lower --sample");
    return false;
}

/* ---- tasks ---- */

static struct lua_task *task_new(struct sample *s, uint32_t number)
{
    return lua_task_new(&(struct lua_task_options){.spec = s->spec,
                                                   .reduces = s->reduces,
                                                   .task = number,
                                                   .partitions = 1,
                                                   .memory_max = s->spec->limits.memory,
                                                   .spill_fd = -1,
                                                   .out = on_pair,
                                                   .log = on_log,
                                                   .trace = on_trace,
                                                   .source_name = s->file,
                                                   .ctx = s});
}

/* Completes and frees the task. Returns false after printing its error. */
static bool task_end(struct sample *s, struct lua_task *t)
{
    SCOPED_BUF text = {0};
    bool good = lua_task_end(t);
    end_call(s);
    if (!good) {
        fflush(stdout);
        job_result_text(bytes_str(lua_task_error(t)), &text);
        (void)cli_fail("%.*s", (int)text.size, (const char *)text.data);
    }
    lua_task_free(t);
    return good;
}

/* Maps the records, or runs the first *count tasks. Sets *count to the number of either. */
static bool run_maps(struct sample *s, struct bytes records, uint32_t *count)
{
    struct record r;
    if (s->spec->kind == JOB_KIND_TASKS) {
        if (*count > s->spec->tasks) *count = s->spec->tasks;
        for (uint32_t i = 0; i < *count; i++) {
            struct lua_task *t = task_new(s, i);
            (void)lua_task_number(t, s->spec->tasks);
            if (!task_end(s, t)) return false;
        }
        return true;
    }
    struct lua_task *t = task_new(s, 0);
    for (*count = 0; record_next(&records, &r) == RECORD_OK && lua_task_record(t, &r);) ++*count;
    return task_end(s, t);
}

static bool run_reduce(struct sample *s)
{
    s->reduces = true;
    struct lua_task *t = task_new(s, 0);
    for (struct reader r = reader_of(buf_bytes(&s->pairs)); reader_remaining(&r);) {
        struct bytes key = reader_blob(&r), value = reader_blob(&r);
        if (!lua_task_pair(t, key, value)) break;
    }
    return task_end(s, t);
}

/* Compiled Lua code ignores hooks, so only a signal can end an endless loop. */
static void on_cpu_limit(int signal_number)
{
    static const char text[] = "synod: the sample used more than 10 s of CPU time; look for an "
                               "endless loop in the last call above, or lower --sample\n";
    (void)signal_number;
    (void)!write(STDERR_FILENO, text, sizeof text - 1);
    _exit(EXIT_FAILED);
}

static int run(struct sample *s, struct bytes records, uint32_t count)
{
    signal(SIGVTALRM, on_cpu_limit);
    setitimer(ITIMER_VIRTUAL, &(struct itimerval){.it_value = {CPU_SECONDS, 0}}, NULL);
    if (!run_maps(s, records, &count)) return EXIT_FAILED;
    if (!count)
        return cli_fail(
            "no key that you may read matches in database %u; check --match, --type and "
            "--db. A node with --redirect moved has only a part of the keys",
            s->spec->db);
    if (!run_reduce(s)) return EXIT_FAILED;
    printf("result for %u %s%s (nothing was written):\n", count,
           s->spec->kind == JOB_KIND_TASKS ? "task" : "key", count == 1 ? "" : "s");
    if (s->rows.size) fwrite(s->rows.data, 1, s->rows.size, stdout);
    if (!s->row_count) puts("  (no rows; a function must call emit(key, value) to produce any)");
    if (s->row_count > LINES_MAX)
        printf("  ... and %llu more rows\n", (unsigned long long)(s->row_count - LINES_MAX));
    return EXIT_DONE;
}

int job_sample(const char *at, const struct job_args *args, const char *file, uint32_t count)
{
    struct job_spec spec;
    struct job_spec_error error;
    struct buf records = {0};
    struct sample s = {.spec = &spec, .file = strrchr(file, '/') ? strrchr(file, '/') + 1 : file};
    if (!job_spec_submit(args->arg + 2, args->count - 2, &spec, &error))
        return cli_fail("%s", error.text);
    int status =
        spec.kind == JOB_KIND_TASKS ? EXIT_DONE : job_sample_read(at, &spec, count, &records);
    if (status == EXIT_DONE) status = run(&s, buf_bytes(&records), count);
    buf_deinit(&records);
    buf_deinit(&s.pairs);
    buf_deinit(&s.rows);
    return status;
}
