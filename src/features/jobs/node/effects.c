/* Executes the effects that a job's state machine emits (job_state.h), and feeds their outcomes
 * back to it as events. */
#include "base/array.h"
#include "base/mem.h"
#include "features/jobs/node/internal.h"
#include "node/coordinator/coordinator.h"
#include "node/core/settings.h"
#include "node/db_snapshot/db_snapshot.h"
#include "redis/encoding/object.h"
#include "redis/internal/db_snapshot.h"

#include <inttypes.h>
#include <stdio.h>

#define SNAPSHOT_TTL_MARGIN_MS                                                                     \
    (60 * 1000ull) /* A job's snapshot expires this long after the job's time limit. */
#define TEXT_NO_SNAPSHOT "there is no snapshot with that id; it may have expired, see SNAPSHOT LIST"
/* On an overloaded node, a large publication can cause an election even though the leader has
 * announced its step (core/long_step.h). The job then fails after this many new owners, instead of
 * deposing leaders until its time limit. */
#define PUBLISH_OWNERS_MAX 5
#define TEXT_PUBLISH_TOO_SLOW                                                                      \
    "group 0 kept losing its leader while INTO stored the keys, as happens on overloaded nodes"
#define KEY_SHOWN_MAX 100 /* bytes of a key in an error */

static void step_event(struct owned_job *o, enum job_event_type type)
{
    owned_step(o, (struct job_event){.type = (uint8_t)type});
}

/* ---- tasks ---- */

static void put_inputs(const struct owned_job *o, struct buf *out)
{
    for (uint32_t i = 0; i < o->state.maps; i++) {
        const struct job_task *t = &o->state.task[i];
        job_input_put(out, &(struct job_input){(uint16_t)t->winner_node, t->winner});
    }
}

void owned_start(struct owned_job *o, uint32_t task, uint32_t number, uint32_t node)
{
    const struct job *j = &o->state;
    SCOPED_BUF inputs = {0};
    struct job_msg m = {.type = JOB_MSG_START,
                        .job = o->id,
                        .epoch = j->epoch,
                        .task = task,
                        .number = number,
                        .maps = j->maps,
                        .reduces = j->reduces,
                        .snapshot = j->snapshot,
                        .spec = buf_bytes(&o->spec_bytes)};
    if (!job_is_map(j, task))
        put_inputs(o, &inputs);
    else if (task < o->ranges) {
        m.slot_lo = o->range[task].slot_lo;
        m.slot_hi = o->range[task].slot_hi;
    }
    /* The snapshot no longer exists. The node that receives this START will report that. */
    else if (o->spec.kind != JOB_KIND_TASKS) {
        m.snapshot = 0;
        m.slot_hi = SLOT_COUNT;
    }
    m.inputs = buf_bytes(&inputs);
    (void)job_send(o->node, (uint16_t)node, &m);
}

static void kill_run(struct owned_job *o, const struct job_effect *fx)
{
    struct job_msg m = {.type = JOB_MSG_KILL,
                        .job = o->id,
                        .epoch = fx->attempt.epoch,
                        .task = fx->task,
                        .number = fx->attempt.number};
    (void)job_send(o->node, (uint16_t)fx->node, &m);
    if (job_is_map(&o->state, fx->task)) return;
    jobs_call_numbers(o->node, "synod|job", "UNSTAGE",
                      (uint64_t[]){o->id, fx->task, fx->attempt.epoch, fx->attempt.number}, 4,
                      (struct bytes){0}, NULL, NULL);
}

static void broadcast(struct owned_job *o, enum job_msg_type type)
{
    struct job_msg m = {.type = (uint8_t)type, .job = o->id, .epoch = o->state.epoch};
    NODE_FOR_EACH (o->node, id)
        if (id == o->node->identity.node || node_peer(o->node, id)) (void)job_send(o->node, id, &m);
}

void owned_fence(struct owned_job *o)
{
    broadcast(o, JOB_MSG_FENCE);
}

/* ---- database snapshot ---- */

void jobs_drop_snapshot(struct node *n, uint64_t snapshot)
{
    jobs_call_numbers(n, "synod|snapshot", "DROP", &snapshot, 1, (struct bytes){0}, NULL, NULL);
    db_snapshot_release(n, snapshot);
}

static void snapshot_failed(struct owned_job *o, struct bytes why)
{
    owned_log(o, "cannot get a snapshot: %.*s", (int)why.size, (const char *)why.data);
    owned_step(o, (struct job_event){.type = JOB_EV_SNAPSHOT_FAILED, .text = why});
}

static void on_snapshot_ranges(struct owned_job *o, int32_t count)
{
    uint64_t snapshot = o->new_snapshot;
    bool own = !o->spec.snapshot;
    o->new_snapshot = 0;
    if (count > 0 && job_set_maps(&o->state, (uint32_t)count)) {
        ranges_set_holders(o);
        owned_step(o, (struct job_event){.type = JOB_EV_SNAPSHOT_CREATED, .snapshot = snapshot});
        return;
    }
    if (own) jobs_drop_snapshot(o->node, snapshot);
    if (count > 0)
        snapshot_failed(o, BYTES("the snapshot has more slot ranges than a job may have tasks; "
                                 "merge groups or lower PARTITIONS"));
    else
        snapshot_failed(o, count == RANGES_NO_SNAPSHOT
                               ? BYTES(TEXT_NO_SNAPSHOT)
                               : BYTES("the snapshot's metadata could not be read from group 0; "
                                       "check `synod status` and submit the job again"));
}

static void on_snapshot_created(void *ctx, struct parsed_reply got)
{
    struct owned_job *o = ctx;
    if (got.type != REPLY_TYPE_STRING || !db_snapshot_name_get(got.bytes, &o->new_snapshot))
        snapshot_failed(o, got.bytes);
    else
        ranges_load(o, o->new_snapshot, on_snapshot_ranges);
}

static void create_snapshot(struct owned_job *o)
{
    uint64_t ttl_ms = o->spec.limits.time_ms + SNAPSHOT_TTL_MARGIN_MS;
    o->new_snapshot = o->spec.snapshot;
    if (o->new_snapshot)
        ranges_load(o, o->new_snapshot, on_snapshot_ranges);
    else
        db_snapshot_create(
            o->node, jobs_request(o->node, "snapshot|create", on_snapshot_created, o),
            ttl_ms < DB_SNAPSHOT_TTL_MAX_MS ? ttl_ms : DB_SNAPSHOT_TTL_MAX_MS, o->id, 0);
}

bool owned_end_if_deleted(struct owned_job *o, struct parsed_reply got)
{
    if (got.type != REPLY_TYPE_NIL) return false;
    broadcast(o, JOB_MSG_DROP);
    step_event(o, JOB_EV_DEPOSED);
    return true;
}

/* ---- job record ---- */

static void record_written(void *ctx, struct parsed_reply got)
{
    struct owned_job *o = ctx;
    struct job_event ev = {.type = JOB_EV_WRITE_UNKNOWN, .revision = o->state.revision};
    if (owned_end_if_deleted(o, got)) return;
    if (reply_is_integer(got, 1)) ev.type = JOB_EV_WRITTEN;
    if (reply_is_integer(got, 0)) ev.type = JOB_EV_DEPOSED;
    owned_step(o, ev);
}

static void write_record(struct owned_job *o, const struct job_effect *fx)
{
    jobs_call_numbers(
        o->node, "synod|job", "RECORD",
        (uint64_t[]){o->id, o->state.epoch, fx->revision, fx->base_epoch, fx->base_revision}, 5,
        buf_bytes(&o->record), record_written, o);
}

/* ---- publishing ---- */

/* If the failure ends a job with INTO, its error also names the way to the result. Only the cause,
 * up to the first semicolon, fits beside that. */
static void publish_failed(struct owned_job *o, struct bytes why, bool retry)
{
    static const char kept[] =
        "; no key was written; read the result with JOB RESULT or `synod job result`";
    char text[JOB_ERROR_MAX + 1];
    owned_log(o, "cannot publish the result: %.*s", (int)why.size, (const char *)why.data);
    if (o->spec.into) {
        int cause = 0;
        while ((size_t)cause < why.size && cause + sizeof kept < sizeof text &&
               why.data[cause] != ';')
            cause++;
        if (cause && why.data[cause - 1] == '.') cause--;
        (void)snprintf(text, sizeof text, "%.*s%s", cause, (const char *)why.data, kept);
        why = bytes_str(text);
    }
    owned_step(o, (struct job_event){.type = JOB_EV_PUBLISH_FAILED, .text = why, .retry = retry});
}

static void publish_too_large(struct owned_job *o, size_t limit, const char *unit)
{
    char text[100];
    (void)snprintf(text, sizeof text, "the result has more than %zu %s, the limit for INTO", limit,
                   unit);
    publish_failed(o, bytes_str(text), false);
}

static void replace_too_large(struct owned_job *o)
{
    publish_failed(
        o, BYTES("the result and the keys that REPLACE deletes exceed the limit for INTO"), false);
}

static void published(void *ctx, struct parsed_reply got)
{
    struct owned_job *o = ctx;
    bool transient = failure_is_transient(got.failure) || failure_code(got.failure) == ERROR_OOM;
    if (reply_is_integer(got, 1))
        step_event(o, JOB_EV_PUBLISHED);
    else if (reply_is_integer(got, 0))
        step_event(o, JOB_EV_DEPOSED);
    else if (reply_is_unknown(got))
        step_event(o, JOB_EV_PUBLISH_UNKNOWN);
    else
        publish_failed(o, got.bytes, transient);
}

struct publication {
    /* `numbers` holds the encoded job id, epoch and revision that the first arguments point
     * into. */
    struct buf numbers, texts;
    struct bytes *v;
    uint32_t count, capacity;
};

static void publication_add(struct publication *p, struct bytes s)
{
    ARRAY_RESERVE(p->v, p->capacity, p->count + 1);
    p->v[p->count++] = s;
}

/* Appends two arguments of JOB-PUBLISH to `texts` as blobs: the key with the INTO prefix, and the
 * value with its type. */
static void put_key(const struct owned_job *o, struct bytes key, uint8_t type, struct bytes text,
                    struct buf *texts)
{
    buf_varint(texts, o->spec.prefix.size + key.size);
    buf_append_bytes(texts, o->spec.prefix);
    buf_append_bytes(texts, key);
    buf_varint(texts, 1 + text.size);
    buf_u8(texts, type);
    buf_append_bytes(texts, text);
}

/* The semicolon is escaped too, because publish_failed ends the cause there. */
static void publish_repeats_key(struct owned_job *o, struct bytes key)
{
    SCOPED_BUF text = {0};
    buf_printf(&text, "INTO needs one row per key, but several rows have the key '");
    for (size_t i = 0; i < key.size && i < KEY_SHOWN_MAX; i++) {
        uint8_t c = key.data[i];
        bool is_plain = c >= ' ' && c <= '~' && c != ';';
        is_plain ? buf_u8(&text, c) : buf_printf(&text, "\\x%02x", c);
    }
    buf_printf(&text, "%s'", key.size > KEY_SHOWN_MAX ? "..." : "");
    publish_failed(o, buf_bytes(&text), false);
}

/* Appends the result's rows, adds their keys to o->keys, and marks those in `in_result`. If two
 * rows have the same key, fails the job and returns false. */
static bool put_rows(struct owned_job *o, struct bytes pairs, bool *in_result, struct buf *texts)
{
    struct gather_pair pair;
    char number[40];
    for (struct reader r = reader_of(pairs); reader_remaining(&r) && gather_next(&r, &pair);) {
        if (pair.note) continue;
        uint32_t i = key_table_add(&o->keys, pair.key);
        if (in_result[i]) {
            publish_repeats_key(o, pair.key);
            return false;
        }
        in_result[i] = true;
        put_key(o, pair.key, o->spec.into, task_value_text(&pair.value, number), texts);
    }
    return true;
}

/* Appends a deletion for each existing key that the result lacks. Returns the size of those keys.
 */
static size_t put_deletions(const struct owned_job *o, const bool *in_result, struct buf *texts)
{
    size_t bytes = 0;
    for (uint32_t i = 0; i < o->keys.count; i++) {
        if (in_result[i]) continue;
        struct bytes key = key_table_at(&o->keys, i);
        put_key(o, key, JOB_INTO_NOTHING, BYTES(""), texts);
        bytes += o->spec.prefix.size + key.size;
    }
    return bytes;
}

static void send_publication(struct owned_job *o, struct bytes texts)
{
    struct publication p = {0};
    struct reader r = reader_of(texts);
    buf_u64(&p.numbers, o->id);
    buf_u64(&p.numbers, o->state.epoch);
    buf_u64(&p.numbers, o->state.revision);
    for (int i = 0; i < 3; i++) publication_add(&p, bytes_of(p.numbers.data + 8 * i, 8));
    publication_add(&p, buf_bytes(&o->record));
    while (reader_remaining(&r)) publication_add(&p, reader_blob(&r));
    jobs_publish(o->node, o->spec.db, &(struct cmd_args){p.v, p.count}, published, o);
    buf_deinit(&p.numbers);
    mem_free(p.v);
}

/* Returns the number of owners that have taken over since the last reduce task finished. */
static uint64_t owners_since_reduce(const struct job *j)
{
    uint64_t epoch = 0;
    for (uint32_t i = j->maps; i < j->maps + j->reduces; i++)
        if (j->task[i].winner.epoch > epoch) epoch = j->task[i].winner.epoch;
    return j->epoch - epoch;
}

/* Returns true if the keys could not fit even into an empty database. The free space is no
 * criterion, because the keys may replace those of an earlier run. */
static bool exceeds_maxmemory(const struct owned_job *o, uint64_t keys, size_t bytes)
{
    int64_t limit = setting_number(o->node, SETTING_MAXMEMORY);
    (void)setting_of_database(o->node, SETTING_MAXMEMORY, o->spec.db, &limit);
    return limit && bytes + keys * OBJECT_ROW_OVERHEAD > (uint64_t)limit;
}

static void gathered(void *ctx, struct gathered *result)
{
    struct owned_job *o = ctx;
    SCOPED_BUF texts = {0};
    size_t bytes_max = node_size_limit(o->node, JOB_PUBLISH_BYTES);
    uint32_t keys_max = jobs_state_of(o->node)->into_keys_max;
    o->gather = NULL;
    if (result->failure) {
        const char *error = result->error ? result->error : failure_text(result->failure);
        return publish_failed(o, bytes_str(error), result->failure != FAILURE_OWN);
    }
    if (result->more) return publish_too_large(o, keys_max, "keys");
    size_t bytes = result->pairs.size + result->rows * o->spec.prefix.size;
    if (bytes > bytes_max) return publish_too_large(o, bytes_max >> 20, "MiB");
    if (exceeds_maxmemory(o, result->rows, bytes))
        return publish_failed(o, BYTES("the result is larger than the database's maxmemory"),
                              false);
    (void)buf_reserve(&texts, bytes + 1);
    bool *in_result = mem_zalloc(o->keys.count + result->rows + 1);
    bool distinct = put_rows(o, buf_bytes(&result->pairs), in_result, &texts);
    if (distinct) bytes += put_deletions(o, in_result, &texts);
    uint32_t keys = o->keys.count;
    mem_free(in_result);
    buf_deinit(&result->pairs);
    key_table_deinit(&o->keys);
    if (!distinct) return;
    if (keys > keys_max || bytes > bytes_max) return replace_too_large(o);
    bool is_large = keys > keys_max / 10 || bytes > bytes_max / 8;
    if (is_large && owners_since_reduce(&o->state) > PUBLISH_OWNERS_MAX)
        return publish_failed(o, BYTES(TEXT_PUBLISH_TOO_SLOW), false);
    send_publication(o, buf_bytes(&texts));
}

static void gather_result(struct owned_job *o)
{
    size_t bytes_max = node_size_limit(o->node, JOB_PUBLISH_BYTES);
    struct gather *g = gather_new(o->node, o->id, &o->state, BYTES("0"));
    if (gather_result_bytes(g) > bytes_max) {
        gather_cancel(g);
        return publish_too_large(o, bytes_max >> 20, "MiB");
    }
    o->gather = g;
    /* The coordinator then finds the keys already sorted. */
    bool by_key = o->spec.kind != JOB_KIND_QUERY || o->spec.query.op == JOB_OP_GROUP;
    gather_start(g, &(struct gather_options){.by_key = by_key,
                                             .rows_max = jobs_state_of(o->node)->into_keys_max,
                                             .bytes_max = SIZE_MAX,
                                             .done = gathered,
                                             .ctx = o});
}

static router_done_fn on_existing_keys;

/* Lists the keys under the prefix from the SCAN cursor on. The prefix is literal text. */
static void list_existing_keys(struct owned_job *o, uint64_t cursor)
{
    SCOPED_BUF pattern = {0};
    for (size_t i = 0; i < o->spec.prefix.size; i++) {
        if (memchr("*?[\\", o->spec.prefix.data[i], 4)) buf_u8(&pattern, '\\');
        buf_u8(&pattern, o->spec.prefix.data[i]);
    }
    buf_u8(&pattern, '*');
    jobs_scan(o->node, o->spec.db, cursor, buf_bytes(&pattern), on_existing_keys, o);
}

static void on_existing_keys(void *ctx, struct parsed_reply got)
{
    struct owned_job *o = ctx;
    const struct job *j = &o->state;
    struct parsed_reply cursor, examined, keys, key;
    size_t prefix = o->spec.prefix.size;
    if (got.type != REPLY_TYPE_ARRAY || !reply_parse_next(&got, &cursor) ||
        !reply_parse_next(&got, &examined) || !reply_parse_next(&got, &keys))
        return publish_failed(o, got.bytes, true);
    while (reply_parse_next(&keys, &key)) {
        (void)key_table_add(&o->keys, bytes_of(key.bytes.data + prefix, key.bytes.size - prefix));
        o->existing_bytes += key.bytes.size;
    }
    if (o->keys.count > jobs_state_of(o->node)->into_keys_max ||
        o->existing_bytes > node_size_limit(o->node, JOB_PUBLISH_BYTES))
        return replace_too_large(o);
    if (!cursor.number) return gather_result(o);
    /* The state machine cannot end a job while it publishes, and a large database takes long. */
    if (j->cancelling || j->spent_ms + j->now_ms - j->began_ms > (int64_t)o->spec.limits.time_ms)
        return publish_failed(o, BYTES("the job was stopped while REPLACE listed the keys"), true);
    list_existing_keys(o, (uint64_t)cursor.number);
}

static void publish(struct owned_job *o)
{
    if (!o->spec.into) return send_publication(o, (struct bytes){0});
    key_table_clear(&o->keys, prng_u64(&o->node->random));
    if (!o->spec.replace) return gather_result(o);
    o->existing_bytes = 0;
    list_existing_keys(o, 0);
}

/* ---- cleanup ---- */

static void cleaned(void *ctx, struct parsed_reply got)
{
    struct owned_job *o = ctx;
    if (owned_end_if_deleted(o, got)) return;
    if (reply_is_integer(got, 0)) {
        step_event(o, JOB_EV_DEPOSED);
    } else if (!reply_is_integer(got, 1)) {
        step_event(o, JOB_EV_DROP_FAILED);
    } else {
        if (o->state.snapshot && !o->spec.snapshot) jobs_drop_snapshot(o->node, o->state.snapshot);
        step_event(o, JOB_EV_DROPPED);
    }
}

static void drop(struct owned_job *o)
{
    broadcast(o, JOB_MSG_DROP);
    jobs_call_numbers(o->node, "synod|job", "CLEAN", (uint64_t[]){o->id, o->state.epoch}, 2,
                      (struct bytes){0}, cleaned, o);
}

void owned_execute_effect(struct owned_job *o, const struct job_effect *fx)
{
    switch ((enum job_effect_type)fx->type) {
    case JOB_FX_FENCE: owned_fence(o); break;
    case JOB_FX_SNAPSHOT: create_snapshot(o); break;
    case JOB_FX_START: owned_start(o, fx->task, fx->attempt.number, fx->node); break;
    case JOB_FX_KILL: kill_run(o, fx); break;
    case JOB_FX_WRITE: write_record(o, fx); break;
    case JOB_FX_PUBLISH: publish(o); break;
    case JOB_FX_DROP: drop(o); break;
    case JOB_FX_FINISHED: o->finished = true; break;
    }
}
