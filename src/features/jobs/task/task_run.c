#include "features/jobs/task/task_run.h"
#include "features/jobs/task/aggregate.h"
#include "features/jobs/task/lua_task.h"
#include "features/jobs/task/task_value.h"
#include "base/mem.h"

#include <stdarg.h>
#include <stdio.h>

struct task_run {
    struct task_run_options o;
    /* An incomplete record or pair left over from the previous piece of input. */
    struct buf stream;
    struct buf out;
    uint32_t out_partition;
    struct lua_task *lua;
    struct aggregate *query;
    struct task_counts counts;
    size_t logged; /* in bytes */
    bool failed;
    char error[TASK_ERROR_MAX];
};

static bool fail(struct task_run *t, const char *format, ...) __attribute__((format(printf, 2, 3)));
static bool fail(struct task_run *t, const char *format, ...)
{
    va_list args;
    if (t->failed) return false;
    t->failed = true;
    va_start(args, format);
    (void)vsnprintf(t->error, sizeof t->error, format, args);
    va_end(args);
    return false;
}

/* ---- output ---- */

static bool flush_out(struct task_run *t, char *error)
{
    bool good = !t->out.size || t->o.out(t->o.ctx, t->out_partition, buf_bytes(&t->out), error);
    buf_clear(&t->out);
    return good;
}

static bool put_pair(void *ctx, uint32_t partition, struct bytes key, struct bytes value,
                     char *error)
{
    struct task_run *t = ctx;
    if (t->out.size &&
        (partition != t->out_partition || t->out.size + key.size + value.size > TASK_OUT_BYTES) &&
        !flush_out(t, error))
        return false;
    t->out_partition = partition;
    size_t was = t->out.size;
    buf_blob(&t->out, key);
    buf_blob(&t->out, value);
    t->counts.pairs_out++;
    t->counts.bytes_out += t->out.size - was;
    if (t->counts.bytes_out <= t->o.spec->limits.output || !t->o.task.reduces) return true;
    (void)snprintf(
        error, LUA_TASK_ERROR_MAX,
        "the reduce task's output is more than %llu bytes; raise LIMITS OUTPUT or emit less",
        (unsigned long long)t->o.spec->limits.output);
    return false;
}

static bool put_log(void *ctx, struct bytes text)
{
    const struct bytes full = BYTES("(later lines of this task are omitted)");
    struct task_run *t = ctx;
    uint8_t line[LUA_TASK_LINE_MAX + 1];
    bool fits = t->logged + text.size + full.size + 2 <= TASK_LOG_MAX;
    if (!fits) text = full;
    for (size_t i = 0; i < text.size; i++) line[i] = text.data[i] < ' ' ? ' ' : text.data[i];
    line[text.size] = '\n';
    t->logged += text.size + 1;
    t->o.log(t->o.log_ctx, bytes_of(line, text.size + 1));
    return fits;
}

/* ---- queries ---- */

static bool query_may_continue(void *ctx)
{
    const struct task_run *t = ctx;
    return !t->failed && (!t->o.guard.may_continue || t->o.guard.may_continue(t->o.guard.ctx));
}

static bool query_result(struct task_run *t, enum aggregate_result result, const char *what)
{
    if (result == AGGREGATE_OK) return true;
    if (result == AGGREGATE_E_STOPPED) return fail(t, "the query was stopped");
    if (result == AGGREGATE_E_SPILL) return fail(t, "%s", aggregate_error(t->query));
    if (result == AGGREGATE_E_CORRUPT)
        return fail(t, "the query received %s that is corrupt (task %u); submit the job again",
                    what, t->o.task.task);
    return fail(t,
                "the query needs more memory than %llu bytes (task %u, attempt %u); raise LIMITS "
                "MEMORY or narrow MATCH",
                (unsigned long long)t->o.spec->limits.memory, t->o.task.task, t->o.task.attempt);
}

static bool query_partials(struct task_run *t)
{
    SCOPED_BUF value = {0};
    char error[TASK_ERROR_MAX];
    bool good = true;
    for (uint32_t p = 0; good && p < t->o.task.partitions;) {
        buf_clear(&value);
        buf_u8(&value, TASK_PARTIAL);
        bool has_more = aggregate_encode(t->query, p, t->o.task.partitions, &value);
        if (value.size > SORTER_VALUE_MAX)
            good = fail(t, "a partial result exceeds 64 MiB; narrow MATCH");
        else if (value.size > 1 && !put_pair(t, p, (struct bytes){0}, buf_bytes(&value), error))
            good = fail(t, "%s", error);
        if (!has_more) p++;
    }
    return good;
}

static void query_row(void *ctx, const struct aggregate_row *row)
{
    struct task_run *t = ctx;
    SCOPED_BUF value = {0};
    char error[TASK_ERROR_MAX];
    if (t->failed) return;
    buf_u8(&value, TASK_ROW);
    buf_u8(&value, row->note);
    for (int i = 1; i < row->count; i++) buf_blob(&value, row->cell[i]);
    if (!put_pair(t, 0, row->cell[0], buf_bytes(&value), error)) (void)fail(t, "%s", error);
}

/* ---- input ---- */

bool task_run_record(struct task_run *t, const struct record *r)
{
    if (t->failed) return false;
    t->counts.records += !r->continuation;
    if (!t->query) return lua_task_record(t->lua, r) || fail(t, "%s", lua_task_error(t->lua));
    enum aggregate_result result = aggregate_feed(t->query, r);
    if (result == AGGREGATE_E_PATH)
        return fail(t, "the query failed at key '%.*s': %s",
                    (int)(r->key.size < 40 ? r->key.size : 40), (const char *)r->key.data,
                    aggregate_error(t->query));
    return query_result(t, result, "a record");
}

static bool one_pair(struct task_run *t, struct bytes key, struct bytes value)
{
    struct task_value v;
    t->counts.records++;
    if (!t->query)
        return lua_task_pair(t->lua, key, value) || fail(t, "%s", lua_task_error(t->lua));
    if (!task_value_get(value, &v) || v.kind != TASK_PARTIAL)
        return query_result(t, AGGREGATE_E_CORRUPT, "a partial");
    return query_result(t, aggregate_merge(t->query, v.bytes), "a partial");
}

/* Consumes all complete pairs at the start of `s`. A remainder larger than any valid pair means
 * that a length is corrupt. */
static bool consume_pairs(struct task_run *t, struct bytes *s)
{
    for (;;) {
        struct reader r = reader_of(*s);
        struct bytes key = reader_blob(&r), value = reader_blob(&r);
        if (r.bad)
            return s->size <= TASK_INPUT_MAX ||
                   fail(t, "the task's input is corrupt; submit the job again");
        if (!one_pair(t, key, value)) return false;
        *s = bytes_of(r.at, reader_remaining(&r));
    }
}

static bool consume_records(struct task_run *t, struct bytes *s)
{
    struct record r;
    enum record_result result;
    while ((result = record_next(s, &r)) == RECORD_OK)
        if (!task_run_record(t, &r)) return false;
    return result == RECORD_PARTIAL || fail(t, "the task's input is corrupt; submit the job again");
}

/* Buffers an incomplete record or pair until the next piece arrives. */
bool task_run_feed(struct task_run *t, struct bytes piece)
{
    struct bytes s = piece;
    if (t->failed) return false;
    t->counts.bytes += piece.size;
    if (t->stream.size) {
        buf_append_bytes(&t->stream, piece);
        s = buf_bytes(&t->stream);
    }
    bool good = t->o.task.reduces ? consume_pairs(t, &s) : consume_records(t, &s);
    if (t->stream.size)
        buf_drop_front(&t->stream, t->stream.size - s.size);
    else
        buf_append_bytes(&t->stream, s);
    return good;
}

bool task_run_end(struct task_run *t)
{
    char error[TASK_ERROR_MAX];
    if (t->failed) return false;
    if (t->stream.size)
        return fail(t, "the task's input ended in the middle of a record; submit the job again");
    if (t->o.spec->kind == JOB_KIND_TASKS && !t->o.task.reduces &&
        !lua_task_number(t->lua, t->o.task.tasks))
        return fail(t, "%s", lua_task_error(t->lua));
    if (t->lua && !lua_task_end(t->lua)) return fail(t, "%s", lua_task_error(t->lua));
    if (t->query && !t->o.task.reduces && !query_partials(t)) return false;
    /* Only GROUP sends input to the other reduce tasks, which would add rows such as a count of 0.
     */
    bool has_rows = t->o.task.task == 0 || t->o.spec->query.op == JOB_OP_GROUP;
    if (t->query && t->o.task.reduces && has_rows) aggregate_finish(t->query, query_row, t);
    if (t->query && !query_result(t, aggregate_status(t->query), "a partial")) return false;
    if (t->failed) return false;
    return flush_out(t, error) || fail(t, "%s", error);
}

/* ---- lifecycle ---- */

struct task_run *task_run_new(const struct task_run_options *o)
{
    struct task_run *t = mem_zalloc(sizeof *t);
    const struct job_limits *l = &o->spec->limits;
    t->o = *o;
    if (o->spec->kind == JOB_KIND_QUERY) {
        /* Use half of the limit, because buffers double when they grow. */
        t->query = aggregate_new(o->spec, l->memory / 2);
        aggregate_set_host(t->query, &(struct aggregate_host){
                                         .may_continue = query_may_continue,
                                         .ctx = t,
                                         .spill_fd = o->spill_fd,
                                         .spill_max = o->spill_fd < 0 ? 0 : l->spill,
                                         .partitions = o->task.reduces ? 1 : o->task.partitions});
        return t;
    }
    t->lua = lua_task_new(&(struct lua_task_options){.spec = o->spec,
                                                     .reduces = o->task.reduces,
                                                     .task = o->task.task,
                                                     .attempt = o->task.attempt,
                                                     .partitions = o->task.partitions,
                                                     .memory_max = l->memory,
                                                     .spill_fd = o->spill_fd,
                                                     .spill_max = l->spill,
                                                     .out = put_pair,
                                                     .log = o->log ? put_log : NULL,
                                                     .ctx = t});
    if (lua_task_error(t->lua)) (void)fail(t, "%s", lua_task_error(t->lua));
    return t;
}

void task_run_free(struct task_run *t)
{
    if (!t) return;
    lua_task_free(t->lua);
    aggregate_free(t->query);
    buf_deinit(&t->stream);
    buf_deinit(&t->out);
    mem_free(t);
}

const char *task_run_error(const struct task_run *t)
{
    return t->failed ? t->error : NULL;
}

const struct task_counts *task_run_counts(const struct task_run *t)
{
    return &t->counts;
}

uint64_t task_run_spilled(const struct task_run *t)
{
    return t->lua ? lua_task_spilled(t->lua) : 0;
}
