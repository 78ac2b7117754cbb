/* Computes task attempts on batch threads, off the event loop. An attempt runs as a series of
 * bounded steps, so that all attempts on a node make progress and a cancelled attempt stops soon.
 * In-process steps are bounded by bytes instead of time, because simulated time does not advance
 * during a computation. */
#include "features/jobs/node/task.h"
#include "redis/encoding/zset.h"
#include "redis/encoding/fields.h"
#include "base/assert.h"
#include "redis/types/value_type.h"

#include <stdarg.h>
#include <stdio.h>

/* Limits on the snapshot data that one step reads. A step reads it in pieces small enough for the
 * CPU cache. */
#define STEP_BYTES  (4u << 20)
#define STEP_KEYS   (256u << 10)
#define PIECE_BYTES (256u << 10) /* A piece ends with the record that crosses this size. */
#define PIECE_KEYS  (16u << 10)
/* The number of pieces that one step of a reduce reads from each map's output. */
#define STEP_PIECES 16
#define PUMP_MS     20

/* ---- steps ---- */

static uint64_t thread_cpu_ns(const struct task_attempt *a)
{
    const struct node_callbacks *c = &a->node->config.callbacks;
    return c->thread_cpu_ns ? c->thread_cpu_ns(c->ctx) : 0;
}

static void step_run(void *ctx)
{
    struct task_attempt *a = ctx;
    a->step.began_cpu_ns = thread_cpu_ns(a);
    a->run(a);
    a->step.cpu_ns += thread_cpu_ns(a) - a->step.began_cpu_ns;
}

/* Appends the bytes that `log` lacks of the longer log `whole`. */
static void log_catch_up(struct buf *log, struct bytes whole)
{
    if (whole.size > log->size) buf_append(log, whole.data + log->size, whole.size - log->size);
}

static void step_done(void *ctx)
{
    struct task_attempt *a = ctx;
    node_begin_event(a->node);
    a->working = false;
    a->records = a->step.records_done;
    log_catch_up(&a->log, buf_bytes(&a->step.log));
    if (a->state == TASK_RUNNING) a->bytes = a->step.bytes_done;
    attempt_next(a);
}

void attempt_step(struct task_attempt *a, void (*run)(struct task_attempt *a))
{
    ASSERT(!a->working);
    a->working = true;
    a->run = run;
    a->work = (struct io_work){.run = step_run, .done = step_done, .ctx = a, .batch = true};
    io_work(a->node->io, &a->work);
}

static void step_fail(struct task_attempt *a, const char *format, ...)
    __attribute__((format(printf, 2, 3)));
static void step_fail(struct task_attempt *a, const char *format, ...)
{
    va_list args;
    if (a->step.failed) return;
    a->step.failed = true;
    va_start(args, format);
    (void)vsnprintf(a->step.error, sizeof a->step.error, format, args);
    va_end(args);
}

/* Fails the step if the attempt was discarded or has reached its CPU limit in this process. The
 * kernel limits a worker process. */
static bool step_may_continue(void *ctx)
{
    struct task_attempt *a = ctx;
    uint64_t used_ms = (a->step.cpu_ns + thread_cpu_ns(a) - a->step.began_cpu_ns) / MS;
    if (atomic_load(&a->discarded))
        step_fail(a, "the task was stopped");
    else if (used_ms > a->spec.limits.cpu_ms)
        step_fail(a, "the task used more than %llu ms of CPU time; raise LIMITS CPU",
                  (unsigned long long)a->spec.limits.cpu_ms);
    return !a->step.failed;
}

void attempt_close(struct task_attempt *a)
{
    task_engine_free(a->step.engine);
    a->step.engine = NULL;
}

static void begin(struct task_attempt *a)
{
    bool reduces = attempt_is_reduce(a);
    if (a->step.engine) return;
    a->step.engine = task_engine_new(
        &(struct task_engine_options){.spec = &a->spec,
                                      .task = {.task = reduces ? a->task - a->maps : a->task,
                                               .attempt = a->number,
                                               .tasks = a->spec.tasks,
                                               .partitions = a->reduces,
                                               .reduces = reduces},
                                      .fork_server = a->node->fork_server,
                                      .dir = a->node->config.jobs.dir,
                                      .out = job_output_put,
                                      .ctx = a->step.output,
                                      .guard = {step_may_continue, a}});
}

/* The rows of a Lua job are in key order, although reduce may emit any keys. */
static bool sort_result(struct task_attempt *a, char *error)
{
    return !attempt_is_reduce(a) || a->spec.kind == JOB_KIND_QUERY ||
           job_output_sort(a->step.output, a->spec.limits.memory / 8, error);
}

static void pump(struct task_attempt *a, int wait_ms)
{
    char why[TASK_ERROR_MAX];
    if (!step_may_continue(a)) return;
    a->step.engine_state = task_engine_pump(a->step.engine, wait_ms);
    struct task_counts counts = task_engine_counts(a->step.engine);
    a->step.records_done = counts.records;
    log_catch_up(&a->step.log, task_engine_log(a->step.engine));
    if (a->step.engine_state == TASK_ENGINE_RUNS) return;
    if (a->step.engine_state == TASK_ENGINE_FAILED)
        step_fail(a, "%s", task_engine_error(a->step.engine));
    else if (!job_output_end(a->step.output, why) || !sort_result(a, why))
        step_fail(a, "%s", why);
    attempt_close(a);
}

/* Signals the end of input to the engine, once, and lets the engine continue. */
static void end_input(struct task_attempt *a)
{
    if (!a->step.end_fed) task_engine_end(a->step.engine);
    a->step.end_fed = true;
    pump(a, PUMP_MS);
}

/* ---- map tasks ---- */

static bool key_selected(void *ctx, struct bytes key, uint8_t type)
{
    struct task_attempt *a = ctx;
    /* Matching can take as many steps as the product of the two sizes. */
    if (key.size * a->spec.match.size > 4096 && !step_may_continue(a)) return false;
    return job_spec_matches(&a->spec, key, (uint8_t)value_type_of(type)->record_type);
}

/* A plain COUNT needs only keys, so it can skip reading values. */
static bool needs_values(const struct job_spec *s)
{
    const struct job_query *q = &s->query;
    return s->kind != JOB_KIND_QUERY || q->op != JOB_OP_COUNT || q->field.size ||
           q->by != JOB_BY_NOTHING;
}

/* Converts sorted-set items from the snapshot format, where scores have a length prefix, to the map
 * input format, where they do not. */
static struct bytes scored_items(struct bytes items, struct buf *out)
{
    buf_clear(out);
    for (struct reader r = reader_of(items); reader_remaining(&r);) {
        buf_blob(out, reader_blob(&r));
        buf_append_bytes(out, reader_blob(&r));
    }
    return buf_bytes(out);
}

/* The field that names the group of a large hash or sorted set is in only one of its parts. */
static void put_by_item(struct view *v, const struct object *o, struct bytes name, struct buf *out)
{
    struct bytes value;
    struct collection set;
    double score;
    if (o->type == OBJECT_HASH && fields_get(v, o, name, &value) == VIEW_FOUND)
        buf_blob(out, name), buf_blob(out, value);
    if (o->type != OBJECT_ZSET) return;
    collection_open(v, o, &set);
    if (zset_find(&set, name, &score)) buf_blob(out, name), buf_append(out, &score, sizeof score);
    collection_end(&set);
}

/* Apart from scores, the items of a collection have the same encoding in a record. */
static void feed_part(struct task_attempt *a, struct view *v, const struct object *o,
                      struct record r, uint64_t *from)
{
    SCOPED_BUF scored = {0};
    SCOPED_BUF by_item = {0};
    enum value_shape shape = value_type_of(o->type)->shape;
    struct value_items items = {&a->step.items, RECORD_PART_BYTES, .from = *from};
    *from = value_put_part(v, o, &items);
    r.continuation = items.from;
    r.count = (uint32_t)(shape == VALUE_ELEMENTS ? items.count : items.count / 2);
    r.rest =
        shape == VALUE_SCORED ? scored_items(buf_bytes(items.out), &scored) : buf_bytes(items.out);
    if ((r.continuation || *from) && a->spec.kind == JOB_KIND_QUERY &&
        a->spec.query.by == JOB_BY_FIELD)
        put_by_item(v, o, a->spec.query.by_field, &by_item);
    r.by_item = buf_bytes(&by_item);
    if (!v->missed && (r.count || !r.continuation)) task_engine_record(a->step.engine, &r);
}

static void feed_whole(struct task_attempt *a, struct view *v, const struct object *o,
                       struct record r)
{
    struct value_items items = {&a->step.items,
                                o->type == OBJECT_STRING ? SNAPSHOT_VALUE_MAX : SIZE_MAX};
    value_type_of(o->type)->put_items(v, o, &items);
    if (items.too_large)
        return step_fail(a,
                         "the value of key '%.*s' is larger than %u MiB, the limit for jobs; "
                         "exclude it with MATCH",
                         (int)(o->key.size < 100 ? o->key.size : 100), (const char *)o->key.data,
                         SNAPSHOT_VALUE_MAX >> 20);
    struct reader blob = reader_of(buf_bytes(items.out));
    r.rest = reader_blob(&blob);
    if (!v->missed) task_engine_record(a->step.engine, &r);
}

static bool feed_key(void *ctx, struct view *v, const struct object *o, uint64_t *from)
{
    struct task_attempt *a = ctx;
    const struct value_type *type = value_type_of(o->type);
    struct record r = {.type = (uint8_t)type->record_type, .count = 1, .key = o->key};
    buf_clear(&a->step.items);
    if (!needs_values(&a->spec))
        task_engine_record(a->step.engine, &r);
    else
        type->shape == VALUE_WHOLE ? feed_whole(a, v, o, r) : feed_part(a, v, o, r, from);
    a->step.bytes_done += o->key.size + a->step.items.size;
    return !a->step.failed && a->step.bytes_done < a->step.piece_end;
}

static void read_piece(struct task_attempt *a)
{
    struct db_snapshot_read_options options = {.count = PIECE_KEYS,
                                               .bytes_max = 4 * PIECE_BYTES,
                                               .no_values = !needs_values(&a->spec),
                                               .filter = key_selected,
                                               .ctx = a,
                                               .visit = feed_key,
                                               .visit_ctx = a,
                                               .place = &a->step.place};
    a->step.piece_end = a->step.bytes_done + PIECE_BYTES;
    enum snapshot_result result =
        snapshot_read_batch(a->step.stream, &a->step.cursor, &options, NULL);
    a->step.all_read = result == SNAPSHOT_END;
    if (result == SNAPSHOT_E_IO)
        step_fail(a, "the storage engine failed to read the snapshot; run `synod doctor`, and "
                     "`synod repair` if it reports lost keys");
    if (a->step.items.capacity > 4 * RECORD_PART_BYTES) buf_deinit(&a->step.items);
}

void attempt_run_map(struct task_attempt *a)
{
    begin(a);
    if (!a->step.stream) a->step.all_read = true;
    uint64_t bytes = a->step.bytes_done;
    for (uint32_t i = 0;
         i < STEP_KEYS / PIECE_KEYS && !a->step.all_read && !a->step.failed &&
         a->step.bytes_done - bytes < STEP_BYTES && task_engine_can_feed(a->step.engine);
         i++)
        read_piece(a);
    if (a->step.failed) return;
    if (a->step.all_read)
        end_input(a);
    else
        pump(a, task_engine_can_feed(a->step.engine) ? 0 : PUMP_MS);
}

/* ---- reduce tasks ---- */

size_t complete_pairs_size(struct bytes s, size_t max)
{
    struct reader r = reader_of(s);
    size_t whole = 0;
    while (reader_remaining(&r)) {
        (void)reader_blob(&r), (void)reader_blob(&r);
        size_t at = s.size - reader_remaining(&r);
        if (r.bad || (whole && at > max)) break;
        whole = at;
    }
    return whole;
}

/* Reads the next piece of a map output that is stored on this node. */
static void read_local(struct task_attempt *a, struct fetch *f)
{
    if (f->complete) return;
    if (!job_output_read(f->local, a->task - a->maps, f->offset, JOB_PIECE_BYTES, &f->taken,
                         &f->complete)) {
        step_fail(a, "cannot read the output of map %u from this node's disk; check the disk",
                  f->map);
        return;
    }
    f->offset += f->taken.size - f->partial_bytes;
}

static bool feed_from(struct task_attempt *a, struct fetch *f)
{
    if (f->local) read_local(a, f);
    size_t whole = complete_pairs_size(buf_bytes(&f->taken), SIZE_MAX);
    task_engine_feed(a->step.engine, bytes_of(f->taken.data, whole));
    a->step.bytes_done += whole;
    buf_drop_front(&f->taken, whole);
    f->partial_bytes = f->taken.size;
    if (f->complete && f->partial_bytes)
        step_fail(a, "the output of map %u is truncated; submit the job again", f->map);
    return f->local && !f->complete;
}

/* Feeds the engine one piece from each fetch that has data available. */
static void feed_fetches(struct task_attempt *a)
{
    bool more = false;
    for (uint32_t i = 0; i < a->fetch_count && !a->step.failed; i++) {
        struct fetch *f = &a->fetch[i];
        if (!f->open || f->fed || !(f->local || f->taken.size > f->partial_bytes || f->complete))
            continue;
        if (!task_engine_can_feed(a->step.engine)) {
            more = true;
            break;
        }
        more |= feed_from(a, f);
        f->fed = f->complete;
    }
    a->step.more = more;
}

void attempt_run_reduce(struct task_attempt *a)
{
    begin(a);
    for (int i = 0; i < STEP_PIECES && !a->step.failed; i++) {
        feed_fetches(a);
        if (!a->step.more || !task_engine_can_feed(a->step.engine)) break;
    }
    if (a->step.failed) return;
    if (a->step.no_more_maps && !a->step.more)
        end_input(a);
    else
        pump(a, task_engine_can_feed(a->step.engine) ? 0 : PUMP_MS);
}

/* ---- staging ---- */

/* A long output gets larger pieces, which bounds their number. */
static size_t piece_bytes(const struct task_attempt *a)
{
    uint64_t shared = JOB_STAGE_BYTES_SHARED / a->reduces, grown = a->step.staged / 1024;
    uint64_t bytes = shared > grown ? shared : grown;
    uint32_t bytes_max = jobs_state_of(a->node)->stage_bytes_max;
    return bytes < bytes_max ? bytes : bytes_max;
}

/* Reads the next piece of reduce output to stage: as many complete pairs as fit, and at least
 * one. */
void attempt_read_staged(struct task_attempt *a)
{
    bool end;
    size_t wanted = piece_bytes(a);
    for (size_t max = wanted;; max *= 2) {
        buf_clear(&a->step.pairs);
        if (!job_output_read(a->step.output, 0, a->step.staged, max, &a->step.pairs, &end)) {
            step_fail(a, "cannot read the reduce task's output from its temporary file; check the "
                         "node's disk");
            return;
        }
        size_t whole = complete_pairs_size(buf_bytes(&a->step.pairs), wanted);
        if (whole || end) {
            a->step.pairs.size = whole;
            break;
        }
        if (max > JOB_PAIR_MAX) break;
    }
    if (a->step.pairs.size > JOB_PAIR_MAX || (!a->step.pairs.size && !end))
        step_fail(a, "a pair of the result is larger than %u MiB; emit smaller values",
                  JOB_PAIR_MAX >> 20);
}
