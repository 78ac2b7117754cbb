/* The leader of the meta group (group 0) owns all jobs. Their rows are in that group, so the leader
 * learns of new jobs immediately and updates them without involving other groups. Ownership needs
 * no lease of its own: a deposed leader cannot commit writes, and each job record carries the epoch
 * of the owner that wrote it. */
#include "base/array.h"
#include "base/mem.h"
#include "features/jobs/node/internal.h"
#include "node/coordinator/coordinator.h"

#include <inttypes.h>
#include <stdarg.h>
#include <stdio.h>

#define POLL_INTERVAL      (5000 * MS)
#define FENCE_INTERVAL     (5000 * MS)
#define TICK_INTERVAL      (250 * MS) /* Each tick scans all tasks of a job. */
#define PROGRESS_INTERVAL  (1000 * MS)
#define RANGES_RETRY_DELAY (500 * MS)
#define RESEND_AFTER       2000 /* Milliseconds without a report before START is resent. */
/* A node that is unreachable for this long counts as lost, and its tasks run again elsewhere. */
#define NODE_TIMEOUT (2000 * MS)
/* The number of reduce tasks of a Lua job or a GROUP query without a PARTITIONS clause. */
#define DEFAULT_REDUCES 4
/* The share of the job's log for the lines that maps log, and again for those of reduces. A failed
 * attempt may exceed it, because its lines matter most. The rest is for the owner's own lines. */
#define TASK_LOG_SHARE        (5u << 10)
#define TASK_LOG_SHARE_FAILED (7u << 10)

/* ---- lifecycle ---- */

void jobs_init(struct node *n)
{
    jobs_state_of(n)->jobs = mem_zalloc(sizeof(struct jobs));
    list_init(&jobs_of(n)->owned);
    list_init(&jobs_of(n)->meta_calls);
    list_init(&jobs_of(n)->client_commands);
    jobs_of(n)->poll_needed = true;
}

static void owned_free(struct owned_job *o)
{
    jobs_cancel_calls(o->node, o);
    if (o->gather) gather_cancel(o->gather);
    list_remove(&o->link);
    buf_deinit(&o->spec_bytes);
    buf_deinit(&o->record);
    key_table_deinit(&o->keys);
    buf_deinit(&o->log);
    mem_free(o->task);
    mem_free(o->range);
    mem_free(o->fx);
    mem_free(o);
}

static void disown_all(struct node *n)
{
    while (!list_empty(&jobs_of(n)->owned))
        owned_free(LIST_OF(jobs_of(n)->owned.next, struct owned_job, link));
}

void jobs_free(struct node *n)
{
    disown_all(n);
    jobs_meta_calls_free(n);
    buf_deinit(&jobs_of(n)->loopback);
    buf_deinit(&jobs_of(n)->scratch);
    mem_free(jobs_of(n));
}

static bool is_owner(const struct node *n)
{
    return n->lifecycle.active && n->group_count && group_serves(n->group[0]);
}

static struct owned_job *owned_find(const struct node *n, uint64_t id)
{
    LIST_FOR_EACH (struct owned_job, o, &jobs_of(n)->owned, link)
        if (o->id == id) return o;
    return NULL;
}

/* ---- job log and progress ---- */

void owned_log(struct owned_job *o, const char *format, ...)
{
    va_list args;
    char text[JOB_TEXT_MAX];
    int64_t ms = o->node->wall_ms - o->state.submitted_ms;
    va_start(args, format);
    (void)vsnprintf(text, sizeof text, format, args);
    va_end(args);
    for (char *c = text; *c; c++)
        if (*c == '\n' || *c == '\r') *c = ' ';
    if (o->log.size + sizeof text + 32 <= JOB_LOG_MAX)
        buf_printf(&o->log, "%10.3f s  %s\n", (double)ms / 1e3, text);
    /* The trace appears in crash reports, which must not contain keys or values. */
    trace_line("job %016" PRIx64 ": %.*s", o->id, (int)strcspn(text, ":"), text);
}

static void log_phase(struct owned_job *o)
{
    const struct job *j = &o->state;
    static const char *const message[] = {
        [JOB_SNAPSHOT] = "creating the snapshot",
        [JOB_MAP] = "map phase started",
        [JOB_REDUCE] = "reduce phase started",
        [JOB_COMMITTING] = "publishing the result",
        [JOB_DONE] = "done",
        [JOB_CANCELLED] = "cancelled",
    };
    if (o->logged_phase == j->phase) return;
    o->logged_phase = j->phase;
    o->progress_at = 0;
    if (j->phase == JOB_FAILED)
        owned_log(o, "failed: %.*s", (int)j->error_size, j->error);
    else if (message[j->phase])
        owned_log(o, "%s", message[j->phase]);
}

static void on_progress_reply(void *ctx, struct parsed_reply got)
{
    struct owned_job *o = ctx;
    o->sending_progress = false;
    if (!o->finished) (void)owned_end_if_deleted(o, got);
}

static void progress_of(const struct owned_job *o, struct job_progress *news)
{
    const struct job *j = &o->state;
    *news = (struct job_progress){.epoch = j->epoch,
                                  .node = o->node->identity.node,
                                  .at_ms = (uint64_t)o->node->wall_ms,
                                  .phase = j->phase,
                                  .maps = j->maps,
                                  .maps_done = j->maps_done,
                                  .reduces = j->reduces,
                                  .reduces_done = j->reduces_done,
                                  .spent_ms = (uint64_t)(j->spent_ms + j->now_ms - j->began_ms)};
    for (uint32_t i = 0; i < j->maps + j->reduces; i++) {
        const struct job_task *t = &j->task[i];
        uint64_t records = 0, bytes = 0;
        news->failures += t->failures;
        for (int r = 0; r < JOB_RUNS_MAX; r++) {
            if (!t->run[r].live) continue;
            news->running++;
            if (t->run[r].records > records) {
                records = t->run[r].records;
                bytes = t->run[r].bytes;
            }
        }
        if (t->state >= JOB_TASK_REPORTED) {
            records = t->records;
            bytes = t->bytes;
        }
        if (job_is_map(j, i)) {
            news->records += records;
            news->bytes += bytes;
        }
    }
}

static void send_update(struct owned_job *o, struct bytes kind, struct bytes text,
                        router_done_fn *done, void *ctx)
{
    SCOPED_BUF numbers = {0};
    buf_u64(&numbers, o->id);
    buf_u64(&numbers, o->state.epoch);
    jobs_call(o->node, "synod|job",
              (struct bytes[]){BYTES("NEWS"), bytes_of(numbers.data, 8),
                               bytes_of(numbers.data + 8, 8), kind, text},
              5, done, ctx);
}

static void send_log(struct owned_job *o)
{
    if (o->log.size) send_update(o, BYTES("l"), buf_bytes(&o->log), NULL, NULL);
    buf_clear(&o->log);
}

/* Writes progress and new log lines to the meta group, at most once per second unless the phase has
 * changed. */
static void send_progress(struct owned_job *o)
{
    SCOPED_BUF text = {0};
    struct job_progress news;
    if (o->sending_progress || o->node->now < o->progress_at) return;
    o->sending_progress = true;
    o->progress_at = o->node->now + PROGRESS_INTERVAL;
    progress_of(o, &news);
    job_progress_put(&text, &news);
    send_update(o, BYTES("p"), buf_bytes(&text), on_progress_reply, o);
    send_log(o);
}

/* ---- state machine steps ---- */

/* Queues an effect. The job record is encoded immediately, because the state may change before the
 * effect is executed. */
static void collect(void *ctx, const struct job_effect *fx)
{
    struct owned_job *o = ctx;
    if (fx->type == JOB_FX_WRITE || fx->type == JOB_FX_PUBLISH) {
        buf_clear(&o->record);
        job_record_encode(&o->state, &o->record);
    }
    ARRAY_RESERVE(o->fx, o->fx_capacity, o->fx_count + 1);
    o->fx[o->fx_count++] = *fx;
}

/* Group 0 changes the users too, so this node knows of a change before its client does. */
static void fail_without_rights(struct owned_job *o, int64_t now_ms)
{
    if (!o->submitter || job_ended(&o->state) || job_user_may_run(o->node, o->submitter, &o->spec))
        return;
    struct job_event ev = {.type = JOB_EV_REJECT,
                           .now_ms = now_ms,
                           .text = BYTES("the job's user was deleted or disabled, or has lost a "
                                         "permission that the job needs")};
    job_step(&o->state, &ev, collect, o);
}

void owned_step(struct owned_job *o, struct job_event ev)
{
    ev.now_ms = (int64_t)(o->node->now / MS);
    fail_without_rights(o, ev.now_ms);
    job_step(&o->state, &ev, collect, o);
    log_phase(o);
    if (o->executing) return;
    o->executing = true;
    for (o->fx_at = 0; o->fx_at < o->fx_count; o->fx_at++) {
        struct job_effect fx = o->fx[o->fx_at];
        owned_execute_effect(o, &fx);
    }
    o->fx_count = 0;
    o->executing = false;
    if (o->finished) send_progress(o);
}

/* ---- node availability ---- */

static void update_node_status(struct node *n, uint16_t id, struct job_node_status *s)
{
    bool self = id == n->identity.node;
    const struct peer *p = node_peer(n, id);
    bool there = node_is_member(n, id) && node_is_reachable(n, id);
    uint64_t incarnation = self ? n->identity.incarnation : p ? p->incarnation : 0;
    s->slots = (uint16_t)(self ? tasks_slots(n) : p ? p->report.workers : 0);
    if (s->node != id) *s = (struct job_node_status){.node = id, .slots = s->slots};
    if (there && s->up && s->incarnation != incarnation) {
        /* The node has restarted and lost its task state. Report it as down for one tick. */
        s->up = false;
    } else if (there) {
        s->up = s->slots > 0;
        s->incarnation = incarnation;
        s->silent_since = 0;
    } else if (s->up) {
        if (!s->silent_since) s->silent_since = n->now;
        if (n->now - s->silent_since > NODE_TIMEOUT) s->up = false;
    }
}

static void lose_if_succeeded(struct owned_job *o, uint32_t node)
{
    if (node && jobs_of(o->node)->node_status[node_position((uint16_t)node)].node != node)
        owned_step(o, (struct job_event){.type = JOB_EV_NODE_LOST, .node = node});
}

static void owned_sync_nodes(struct owned_job *o)
{
    for (uint32_t i = 0; i < o->state.nodes; i++)
        if (o->nodes[i].up) lose_if_succeeded(o, o->nodes[i].id);
    for (uint32_t i = 0; i < o->state.maps && !o->begun; i++)
        lose_if_succeeded(o, o->task[i].winner_node);
    NODE_SET_FOR_EACH (position, &o->node->nodes.used) {
        const struct job_node_status *s = &jobs_of(o->node)->node_status[position];
        uint16_t id = s->node;
        if (!id) continue;
        struct job_event ev = {.node = id, .slots = s->slots};
        const struct job_node *known = NULL;
        for (uint32_t i = 0; i < o->state.nodes; i++)
            if (o->nodes[i].id == id) known = &o->nodes[i];
        bool up = known && known->up;
        /* On takeover, report every node that is down, because it may hold map output from an
         * earlier owner's tasks. */
        bool unknown = !o->begun && !s->up;
        if (!unknown && s->up == up && (!up || known->slots == s->slots)) continue;
        if (!s->up && up)
            owned_log(o, "node %u is down or has restarted; its tasks will run again", id);
        ev.type = s->up ? JOB_EV_NODE_UP : JOB_EV_NODE_LOST;
        owned_step(o, ev);
    }
}

/* ---- taking over a job ---- */

/* A job keeps the number in its record, because the default differs between releases. */
static uint32_t reduces_of(const struct owned_job *o, struct bytes record)
{
    struct job_record_head head;
    if (job_record_peek(record, &head)) return head.reduces;
    if (o->spec.partitions) return o->spec.partitions;
    bool spreads = o->spec.query.op == JOB_OP_GROUP;
    return o->spec.kind != JOB_KIND_QUERY || spreads ? DEFAULT_REDUCES : 1;
}

/* A dead node counts too. Each new owner would otherwise wait for it again, and a job whose owners
 * change often would never end. */
static void report_removed_holders(struct owned_job *o)
{
    for (uint32_t i = 0; i < o->state.maps; i++) {
        const struct job_task *t = &o->task[i];
        for (int h = 0; h < t->holder_count; h++) {
            uint16_t id = (uint16_t)t->holder[h];
            uint8_t state = node_row(o->node, id)->state;
            bool removed = state == RING_NODE_REMOVED ||
                           (state == RING_NODE_DEAD && !node_is_reachable(o->node, id));
            if (!removed || t->unfit >> h & 1) continue;
            owned_step(o, (struct job_event){.type = JOB_EV_NODE_REMOVED, .node = id});
        }
    }
}

static void owned_begin(struct owned_job *o)
{
    owned_sync_nodes(o);
    report_removed_holders(o);
    o->begun = true;
    owned_log(o, "node %u owns the job (epoch %" PRIu64 ")", o->node->identity.node,
              o->state.epoch);
    if (o->spec.query.op == JOB_OP_REMOVED_JOIN)
        owned_step(o, (struct job_event){.type = JOB_EV_REJECT,
                                         .text = BYTES(JOB_JOIN_REMOVED "; " JOB_JOIN_REMEDY)});
    owned_step(o, (struct job_event){.type = JOB_EV_BEGIN});
}

/* If the snapshot no longer exists, the job starts anyway. It fails as soon as a map task has to
 * run, and does not wait for a holder that is down, because each new owner restarts that wait. */
static void on_ranges_loaded(struct owned_job *o, int32_t count)
{
    if (count == RANGES_UNKNOWN) {
        o->ranges_at = o->node->now + RANGES_RETRY_DELAY;
        return;
    }
    o->ranges_at = 0;
    if (count == RANGES_NO_SNAPSHOT || (uint32_t)count != o->state.maps) {
        o->ranges = 0;
        for (uint32_t i = 0; i < o->state.maps; i++)
            o->task[i].unfit = (uint8_t)((1u << o->task[i].holder_count) - 1);
        owned_log(
            o, "the job's snapshot no longer exists; the job fails if a map task still has to run");
    }
    owned_begin(o);
}

static bool owned_load(struct owned_job *o, const struct job_owned *row)
{
    buf_append_bytes(&o->spec_bytes, row->spec);
    if (!job_spec_decode(buf_bytes(&o->spec_bytes), &o->spec)) return false;
    o->task = mem_zalloc(JOB_TASKS_MAX * sizeof *o->task);
    job_init(&o->state,
             &(struct job_options){
                 .epoch = row->epoch,
                 .submitted_ms = (int64_t)row->submitted_ms,
                 .limit_ms = (int64_t)o->spec.limits.time_ms,
                 .reduces = reduces_of(o, row->record),
                 .task_count = o->spec.kind == JOB_KIND_TASKS ? o->spec.tasks : 0,
             },
             o->task, JOB_TASKS_MAX, o->nodes, NODE_POSITIONS + 1);
    return !row->record.size || job_record_decode(&o->state, row->record);
}

static void on_own_reply(void *ctx, struct parsed_reply got)
{
    struct owned_job *o = ctx;
    struct job_owned row;
    if (got.type != REPLY_TYPE_STRING || !job_owned_get(got.bytes, &row)) {
        jobs_of(o->node)->poll_needed = true; /* Retry with the next poll. */
        owned_free(o);
    } else if (!owned_load(o, &row)) {
        node_log(o->node, LOG_LEVEL_ERROR,
                 "cannot resume job %016" PRIx64
                 ": its rows in group 0 are corrupt or come from another synod version; if an "
                 "upgrade is in progress, finish it",
                 o->id);
    } else if (o->state.snapshot) {
        ranges_load(o, o->state.snapshot, on_ranges_loaded);
    } else {
        owned_begin(o);
    }
}

static void take_ownership(struct node *n, uint64_t id, uint32_t submitter)
{
    struct owned_job *o = mem_zalloc(sizeof *o);
    o->node = n;
    o->id = id;
    o->submitter = submitter;
    list_push(&jobs_of(n)->owned, &o->link);
    jobs_call_numbers(n, "synod|job", "OWN", &id, 1, (struct bytes){0}, on_own_reply, o);
}

static void live_job(struct node *n, struct bytes row)
{
    struct reader r = reader_of(row);
    uint64_t id = reader_u64(&r);
    bool cancelled = reader_u8(&r);
    struct owned_job *o = owned_find(n, id);
    if (r.bad) return;
    if (!o) take_ownership(n, id, reader_u32(&r));
    if (!o || !cancelled || o->cancelled) return;
    if (!o->begun) {
        /* Poll again, to deliver the cancellation once the job has started. */
        jobs_of(n)->poll_needed = true;
        return;
    }
    o->cancelled = true;
    owned_log(o, "a client requested cancellation");
    owned_step(o, (struct job_event){.type = JOB_EV_CANCEL});
}

static void on_live_jobs(void *ctx, struct parsed_reply got)
{
    struct node *n = ctx;
    jobs_of(n)->polling = false;
    if (!is_owner(n) || got.type != REPLY_TYPE_ARRAY) return;
    jobs_of(n)->listed = true;
    for (struct parsed_reply row; reply_parse_next(&got, &row);) live_job(n, row.bytes);
}

/* Deletes orphaned snapshots: those whose owner crashed before recording them, and those whose job
 * was deleted. */
static void on_orphans(void *ctx, struct parsed_reply got)
{
    struct node *n = ctx;
    if (got.type != REPLY_TYPE_STRING) return;
    for (struct reader r = reader_of(got.bytes); reader_remaining(&r) >= 8;)
        jobs_drop_snapshot(n, reader_u64(&r));
}

static void poll_orphans(struct node *n)
{
    if (!node_every(n, &jobs_of(n)->orphans_at, POLL_INTERVAL)) return;
    jobs_call(n, "synod|snapshot-read", &BYTES("ORPHANS"), 1, on_orphans, n);
}

void jobs_poll(struct node *n)
{
    struct jobs *j = jobs_of(n);
    /* Only jobs_tick() starts ownership in a new term. */
    if (!is_owner(n) || j->term != n->group[0]->term) return;
    if (j->polling || (!j->poll_needed && !node_due(n, j->poll_at))) return;
    j->poll_needed = false;
    j->polling = true;
    j->poll_at = n->now + POLL_INTERVAL;
    jobs_call(n, "synod|job-read", &BYTES("LIVE"), 1, on_live_jobs, n);
}

/* ---- reports from nodes ---- */

/* Returns the lines of a report that no earlier report of the same attempt contained. */
static struct bytes take_new_lines(struct owned_job *o, const struct job_msg *m)
{
    for (int r = 0; m->task < o->state.maps + o->state.reduces && r < JOB_RUNS_MAX; r++) {
        struct job_run *run = &o->task[m->task].run[r];
        if (!run->live || run->number != m->number || run->logged >= m->log.size) continue;
        struct bytes lines = bytes_of(m->log.data + run->logged, m->log.size - run->logged);
        run->logged = (uint32_t)m->log.size;
        return lines;
    }
    return (struct bytes){0};
}

/* Stores the lines at once, so that they are readable by the time that the job has ended. */
static void log_task_lines(struct owned_job *o, const struct job_msg *m)
{
    bool map = job_is_map(&o->state, m->task);
    uint32_t *used = &o->task_log_bytes[!map];
    uint32_t share = m->status == JOB_REPORT_FAILED ? TASK_LOG_SHARE_FAILED : TASK_LOG_SHARE;
    struct bytes lines = take_new_lines(o, m);
    size_t before = o->log.size;
    for (const uint8_t *end; lines.size && (end = memchr(lines.data, '\n', lines.size));) {
        size_t size = (size_t)(end - lines.data), was = o->log.size;
        if (*used + size < share) {
            owned_log(o, JOB_LOG_MARK "%s %u: %.*s", map ? "map" : "reduce",
                      map ? m->task : m->task - o->state.maps, (int)size, (const char *)lines.data);
        } else if (!o->task_log_cut) {
            owned_log(o, JOB_LOG_MARK "the job: (too many lines; some are omitted)");
            o->task_log_cut = true;
        }
        *used += (uint32_t)(o->log.size - was);
        lines = bytes_of(end + 1, lines.size - size - 1);
    }
    if (o->log.size > before) send_log(o);
}

static void report_event(struct owned_job *o, uint16_t from, const struct job_msg *m)
{
    struct job_event ev = {.task = m->task,
                           .attempt = {m->epoch, m->number},
                           .records = m->records,
                           .bytes = m->bytes,
                           .text = m->text,
                           .input = m->input,
                           .winner = m->winner};
    static const uint8_t type[] = {
        [JOB_REPORT_RUNNING] = JOB_EV_PROGRESS,   [JOB_REPORT_DONE] = JOB_EV_TASK_DONE,
        [JOB_REPORT_FAILED] = JOB_EV_TASK_FAILED, [JOB_REPORT_UNFIT] = JOB_EV_TASK_UNFIT,
        [JOB_REPORT_LOST] = JOB_EV_INPUT_LOST,
    };
    ev.type = type[m->status];
    log_task_lines(o, m);
    if (m->status == JOB_REPORT_FAILED || m->status == JOB_REPORT_UNFIT)
        owned_log(o, "%s %u, attempt %u on node %u: %.*s",
                  m->task < o->state.maps ? "map" : "reduce",
                  m->task < o->state.maps ? m->task : m->task - o->state.maps, m->number, from,
                  (int)m->text.size, (const char *)m->text.data);
    owned_step(o, ev);
}

void jobs_on_report(struct node *n, uint16_t from, const struct job_msg *m)
{
    struct owned_job *o = is_owner(n) ? owned_find(n, m->job) : NULL;
    /* The job has ended, and the sender missed the DROP message. */
    if (!o && is_owner(n) && jobs_of(n)->listed) {
        (void)job_send(n, from,
                       &(struct job_msg){.type = JOB_MSG_DROP, .job = m->job, .epoch = m->epoch});
        return;
    }
    if (!o || !o->begun) return; /* The sender will repeat the report. */
    if (m->status != JOB_REPORT_RUNNING)
        (void)job_send(n, from,
                       &(struct job_msg){.type = JOB_MSG_ACK,
                                         .job = m->job,
                                         .epoch = m->epoch,
                                         .task = m->task,
                                         .number = m->number});
    if (m->epoch == o->state.epoch) report_event(o, from, m);
}

/* ---- periodic work ---- */

/* Resends START for attempts without a recent report, because the message may have been lost. */
static void resend(struct owned_job *o)
{
    const struct job *j = &o->state;
    int64_t now_ms = (int64_t)(o->node->now / MS);
    if (o->node->now < o->resend_at) return;
    o->resend_at = o->node->now + RESEND_AFTER * MS;
    for (uint32_t i = 0; i < j->maps + j->reduces; i++)
        for (int r = 0; r < JOB_RUNS_MAX; r++) {
            const struct job_run *run = &j->task[i].run[r];
            if (run->live && now_ms - run->last_report_ms >= RESEND_AFTER)
                owned_start(o, i, run->number, run->node);
        }
}

static void owned_tick(struct owned_job *o, bool fence)
{
    if (o->ranges_at && o->node->now >= o->ranges_at) {
        o->ranges_at = 0;
        ranges_load(o, o->state.snapshot, on_ranges_loaded);
    }
    if (!o->begun) return;
    if (fence) owned_fence(o);
    resend(o);
    send_progress(o);
    owned_sync_nodes(o);
    if (o->node->now < o->tick_at) return;
    o->tick_at = o->node->now + TICK_INTERVAL;
    owned_step(o, (struct job_event){.type = JOB_EV_TICK});
}

void jobs_tick(struct node *n)
{
    struct jobs *j = jobs_of(n);
    if (!is_owner(n) || j->term != n->group[0]->term) {
        disown_all(n);
        j->poll_needed = true;
        j->listed = false;
        j->term = n->group_count ? n->group[0]->term : 0;
        if (!is_owner(n)) return;
    }
    NODE_SET_FOR_EACH (position, &n->nodes.used)
        update_node_status(n, node_at_position(n, position), &j->node_status[position]);
    jobs_poll(n);
    poll_orphans(n);
    /* Request the next tick too, because the jobs' state machines need regular ticks. */
    if (!list_empty(&j->owned)) node_schedule_tick(n, 0);
    bool fence = n->now >= j->fence_at;
    if (fence) j->fence_at = n->now + FENCE_INTERVAL;
    LIST_FOR_EACH_SAFE (struct owned_job, o, &j->owned, link) {
        if (o->finished) {
            /* Poll again, because a job that another owner interrupted may still be unfinished. */
            j->poll_needed = true;
            owned_free(o);
        } else {
            owned_tick(o, fence);
        }
    }
}
