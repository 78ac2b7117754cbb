#include "features/jobs/job_internal.h"
#include "base/assert.h"

void job_emit(struct job_step_ctx *t, struct job_effect fx)
{
    t->sink(t->ctx, &fx);
}

void job_init(struct job *j, const struct job_options *o, struct job_task *task,
              uint32_t task_capacity, struct job_node *node, uint32_t node_capacity)
{
    *j = (struct job){.task = task,
                      .task_capacity = task_capacity,
                      .node = node,
                      .node_capacity = node_capacity,
                      .epoch = o->epoch,
                      .submitted_ms = o->submitted_ms,
                      .limit_ms = o->limit_ms,
                      .reduces = o->reduces,
                      .needs_snapshot = o->task_count == 0};
    ASSERT(o->reduces && o->epoch && job_set_maps(j, o->task_count));
}

bool job_set_maps(struct job *j, uint32_t count)
{
    uint64_t all = (uint64_t)count + j->reduces;
    if (all > j->task_capacity || all > JOB_TASKS_MAX) return false;
    j->maps = count;
    memset(j->task, 0, all * sizeof *j->task);
    return true;
}

void job_set_holders(struct job *j, uint32_t task, const uint32_t *node, uint32_t count)
{
    ASSERT(task < j->maps + j->reduces);
    struct job_task *t = &j->task[task];
    t->holder_count = (uint8_t)(count < JOB_HOLDERS_MAX ? count : JOB_HOLDERS_MAX);
    memcpy(t->holder, node, t->holder_count * sizeof *node);
}

static uint32_t tasks(const struct job *j)
{
    return j->maps + j->reduces;
}

static void recount(struct job *j)
{
    j->maps_done = j->reduces_done = 0;
    for (uint32_t i = 0; i < tasks(j); i++)
        if (j->task[i].state == JOB_TASK_DONE)
            (*(job_is_map(j, i) ? &j->maps_done : &j->reduces_done))++;
}

/* Returns true if every task in the range is done, or will be once the next record is written. */
static bool all_reported(const struct job *j, uint32_t first, uint32_t count)
{
    for (uint32_t i = first; i < first + count; i++)
        if (j->task[i].state < JOB_TASK_REPORTED) return false;
    return true;
}

static void kill_runs(struct job_step_ctx *t, uint32_t i)
{
    for (int r = 0; r < JOB_RUNS_MAX; r++)
        if (t->j->task[i].run[r].live) job_run_kill(t, i, r);
}

static void kill_all(struct job_step_ctx *t)
{
    for (uint32_t i = 0; i < tasks(t->j); i++) kill_runs(t, i);
}

static void end(struct job_step_ctx *t, enum job_phase phase)
{
    kill_all(t);
    t->j->phase = (uint8_t)phase;
    t->j->dirty = true;
}

static void fail(struct job_step_ctx *t, struct bytes error)
{
    struct job *j = t->j;
    if (job_ended(j) || j->publishing) return;
    j->error_size = (uint16_t)(error.size < JOB_ERROR_MAX ? error.size : JOB_ERROR_MAX);
    if (j->error_size) memcpy(j->error, error.data, j->error_size);
    end(t, JOB_FAILED);
}

static void back_off(struct job *j)
{
    j->retry_at_ms = j->now_ms + JOB_BACKOFF_MS;
}

/* If a publication is in flight, cancellation waits for its outcome, because the job may already be
 * done. */
static void cancel(struct job_step_ctx *t)
{
    if (job_ended(t->j)) return;
    t->j->cancelling = true;
    if (!t->j->publishing) end(t, JOB_CANCELLED);
}

static void finish(struct job_step_ctx *t)
{
    t->j->finished = true;
    job_emit(t, (struct job_effect){.type = JOB_FX_FINISHED});
}

/* Another owner has taken over and will fence this owner's attempts. Killing them now only saves
 * work. */
static void deposed(struct job_step_ctx *t)
{
    kill_all(t);
    finish(t);
}

static void write_record(struct job_step_ctx *t)
{
    struct job *j = t->j;
    j->dirty = false;
    j->writing = true;
    j->revision++;
    j->writing_phase = j->phase;
    job_emit(t, (struct job_effect){.type = JOB_FX_WRITE,
                                    .revision = j->revision,
                                    .base_epoch = j->base_epoch,
                                    .base_revision = j->base_revision});
}

static void publish(struct job_step_ctx *t)
{
    t->j->publishing = true;
    t->j->republish = false;
    job_emit(t, (struct job_effect){.type = JOB_FX_PUBLISH, .revision = t->j->revision});
}

static void requeue_if_idle(struct job_task *task)
{
    if (task->state == JOB_TASK_RUNNING && !task->run[0].live && !task->run[1].live)
        task->state = JOB_TASK_WAITING;
}

/* A phase ends as soon as its last task is reported, so that one record write covers both
 * changes. */
static void advance(struct job_step_ctx *t)
{
    struct job *j = t->j;
    if (j->phase == JOB_MAP && all_reported(j, 0, j->maps)) {
        j->phase = JOB_REDUCE;
        j->duration_count = 0;
        memset(j->durations, 0, sizeof j->durations);
        j->dirty = true;
    }
    if (j->phase == JOB_REDUCE && all_reported(j, j->maps, j->reduces)) {
        kill_all(t); /* Kill repeated map tasks whose output no reduce task needs any longer. */
        for (uint32_t i = 0; i < j->maps; i++) requeue_if_idle(&j->task[i]);
        j->phase = JOB_COMMITTING;
        j->dirty = true;
    }
}

/* Starts the next action of the current phase, but only if the written record matches the current
 * state. */
static void act_on_written_state(struct job_step_ctx *t)
{
    struct job *j = t->j;
    bool behind = j->writing || j->dirty || j->written_revision != j->revision;
    if (behind || j->creating_snapshot) return;
    if (j->phase == JOB_SNAPSHOT) {
        j->creating_snapshot = true;
        job_emit(t, (struct job_effect){.type = JOB_FX_SNAPSHOT});
    } else if (j->phase == JOB_COMMITTING && (!j->publishing || j->republish)) {
        publish(t);
    } else if (job_ended(j) && !j->dropped && !j->dropping) {
        j->dropping = true;
        job_emit(t, (struct job_effect){.type = JOB_FX_DROP});
    } else if (job_ended(j) && j->dropped) {
        finish(t);
    }
}

static void run_transitions(struct job_step_ctx *t)
{
    struct job *j = t->j;
    if (j->finished) return;
    advance(t);
    if (j->now_ms >= j->retry_at_ms) {
        if (j->dirty && !j->writing && !j->publishing) write_record(t);
        act_on_written_state(t);
    }
    job_schedule(t);
}

static void begin(struct job_step_ctx *t)
{
    struct job *j = t->j;
    j->begun = true;
    j->began_ms = j->now_ms;
    if (job_ended(j) && j->dropped) {
        finish(t);
        return;
    }
    if (j->phase == JOB_SUBMITTED) j->phase = j->needs_snapshot ? JOB_SNAPSHOT : JOB_MAP;
    j->dirty = true;
    job_emit(t, (struct job_effect){.type = JOB_FX_FENCE});
}

static void on_snapshot_created(struct job_step_ctx *t, uint64_t snapshot)
{
    struct job *j = t->j;
    j->creating_snapshot = false;
    /* The job ended meanwhile. Record the snapshot anyway, so that cleanup deletes it. */
    if (j->phase != JOB_SNAPSHOT) {
        j->snapshot = snapshot;
        j->dirty = true;
        return;
    }
    j->snapshot = snapshot;
    j->phase = JOB_MAP;
    j->dirty = true;
}

static void on_snapshot_failed(struct job_step_ctx *t, struct bytes error)
{
    t->j->creating_snapshot = false;
    back_off(t->j);
    if (t->j->phase == JOB_SNAPSHOT && ++t->j->snapshot_failures > JOB_RETRIES) fail(t, error);
}

static void written(struct job *j, uint64_t revision, uint8_t phase)
{
    j->written_revision = revision;
    j->written_phase = phase;
    for (uint32_t i = 0; i < tasks(j); i++)
        if (j->task[i].state == JOB_TASK_REPORTED && j->task[i].in_revision <= revision)
            j->task[i].state = JOB_TASK_DONE;
    recount(j);
}

/* Returns the index in `run` of the live attempt that the event refers to, or -1 if the event is
 * stale (J1). */
static int run_of(const struct job *j, const struct job_event *ev)
{
    bool other = ev->attempt.epoch != j->epoch;
    if (ev->task >= tasks(j) || other) return -1;
    for (int r = 0; r < JOB_RUNS_MAX; r++)
        if (j->task[ev->task].run[r].live && j->task[ev->task].run[r].number == ev->attempt.number)
            return r;
    return -1;
}

static void task_failed(struct job_step_ctx *t, uint32_t i, struct bytes error)
{
    struct job_task *task = &t->j->task[i];
    requeue_if_idle(task);
    t->j->dirty = true;
    if (++task->failures > JOB_RETRIES) fail(t, error);
}

static void attempt_failed(struct job_step_ctx *t, uint32_t i, int r, struct bytes error)
{
    struct job_task *task = &t->j->task[i];
    task->avoid = task->run[r].node;
    job_run_end(t->j, task, r);
    task_failed(t, i, error);
}

static void task_done(struct job_step_ctx *t, const struct job_event *ev, int r)
{
    struct job *j = t->j;
    struct job_task *task = &j->task[ev->task];
    task->winner = ev->attempt;
    task->winner_node = task->run[r].node;
    task->records = ev->records;
    task->bytes = ev->bytes;
    task->state = JOB_TASK_REPORTED;
    task->in_revision = j->revision + 1;
    job_add_duration(j, j->now_ms - task->run[r].started_ms);
    job_run_end(j, task, r);
    kill_runs(t, ev->task);
    j->dirty = true;
}

#define TEXT_NO_SNAPSHOT                                                                           \
    "no node has the job's snapshot any more, because nodes restarted or the snapshot expired; "   \
    "submit the job again"

/* Returns false if `node` is not a holder of the task. */
static bool mark_unfit(struct job_task *task, uint32_t node)
{
    bool held = false;
    for (int h = 0; h < task->holder_count; h++)
        if (task->holder[h] == node) task->unfit |= (uint8_t)(1u << h), held = true;
    return held;
}

static bool all_holders_unfit(const struct job_task *task)
{
    unsigned all = (1u << task->holder_count) - 1;
    return (task->unfit & all) == all;
}

static void task_unfit(struct job_step_ctx *t, uint32_t i, int r)
{
    struct job_task *task = &t->j->task[i];
    if (!mark_unfit(task, task->run[r].node) || !job_is_map(t->j, i)) {
        attempt_failed(t, i, r,
                       BYTES("a node rejected a task that every node should be able to run; check "
                             "that node's log"));
        return;
    }
    job_run_end(t->j, task, r);
    requeue_if_idle(task);
    t->j->dirty = true;
    if (all_holders_unfit(task)) fail(t, BYTES(TEXT_NO_SNAPSHOT));
}

/* Schedules a map task again, because its output was lost. */
static void requeue_map(struct job *j, uint32_t i)
{
    j->task[i].state = JOB_TASK_WAITING;
    j->dirty = true;
}

static void input_lost(struct job_step_ctx *t, const struct job_event *ev, int r)
{
    struct job *j = t->j;
    struct job_task *map = &j->task[ev->input];
    if (job_is_map(j, ev->task) || !job_is_map(j, ev->input)) return;
    job_run_end(j, &j->task[ev->task], r);
    requeue_if_idle(&j->task[ev->task]);
    if (map->state < JOB_TASK_REPORTED || map->winner.epoch != ev->winner.epoch ||
        map->winner.number != ev->winner.number)
        return;
    requeue_map(j, ev->input);
    task_failed(t, ev->input,
                BYTES("the output of a map task was lost too many times; check for restarting or "
                      "unreachable nodes and submit the job again"));
    recount(j);
}

static void node_up(struct job *j, uint32_t id, uint16_t slots)
{
    struct job_node *n = job_node_find(j, id);
    if (!n && j->nodes < j->node_capacity) {
        n = &j->node[j->nodes++];
        *n = (struct job_node){.id = id};
    }
    for (uint32_t i = 0; !n && i < j->nodes; i++) /* a lost node runs nothing, so forget it */
        if (!j->node[i].up) n = &j->node[i], n->id = id;
    if (n) n->slots = slots, n->up = true;
}

static void node_lost(struct job *j, uint32_t id)
{
    struct job_node *n = job_node_find(j, id);
    bool outputs = j->phase == JOB_MAP || j->phase == JOB_REDUCE;
    for (uint32_t i = 0; i < tasks(j); i++) {
        struct job_task *task = &j->task[i];
        for (int r = 0; r < JOB_RUNS_MAX; r++)
            if (task->run[r].live && task->run[r].node == id) job_run_end(j, task, r);
        requeue_if_idle(task);
        if (outputs && job_is_map(j, i) && task->state >= JOB_TASK_REPORTED &&
            task->winner_node == id)
            requeue_map(j, i);
    }
    recount(j);
    if (n) n->up = false;
}

static void node_removed(struct job *j, uint32_t id)
{
    node_lost(j, id);
    for (uint32_t i = 0; i < j->maps; i++) (void)mark_unfit(&j->task[i], id);
}

/* Returns true if task `i` is a waiting map task and all nodes that could run it are down. */
static bool is_stranded(struct job *j, uint32_t i)
{
    const struct job_task *task = &j->task[i];
    bool waits = job_is_map(j, i) && task->holder_count && task->state == JOB_TASK_WAITING;
    for (int h = 0; waits && h < task->holder_count; h++) {
        const struct job_node *n = job_node_find(j, task->holder[h]);
        waits = (task->unfit >> h & 1) || !n || !n->up;
    }
    return waits;
}

/* Fails the job if a map task stays stranded for too long. Waiting longer rarely helps: a node
 * loses its snapshots when it restarts, and keeps them only across a network partition. The job
 * fails at once if no holder of the task can return.
 *
 * Each new owner restarts the wait. It therefore counts its wait once as a failure of the task,
 * which the record keeps. */
static void check_stranded(struct job_step_ctx *t)
{
    struct job *j = t->j;
    bool before = j->stranded, hopeless = false;
    uint32_t stranded_task = 0;
    j->stranded = false;
    if (j->phase != JOB_MAP && j->phase != JOB_REDUCE) return;
    for (uint32_t i = 0; i < j->maps; i++) {
        if (!is_stranded(j, i)) continue;
        if (!j->stranded) stranded_task = i;
        j->stranded = true;
        hopeless |= all_holders_unfit(&j->task[i]);
    }
    if (!before) j->stranded_ms = j->now_ms;
    if (hopeless || (j->stranded && j->now_ms - j->stranded_ms > JOB_STRANDED_MS))
        fail(t, BYTES(TEXT_NO_SNAPSHOT));
    if (j->stranded && j->base_epoch && !j->has_counted_wait &&
        j->now_ms - j->stranded_ms > JOB_STRANDED_COUNTS_MS) {
        j->has_counted_wait = true;
        task_failed(t, stranded_task, BYTES(TEXT_NO_SNAPSHOT));
    }
}

static void tick(struct job_step_ctx *t)
{
    struct job *j = t->j;
    check_stranded(t);
    for (uint32_t i = 0; i < tasks(j); i++)
        for (int r = 0; r < JOB_RUNS_MAX && !job_ended(j); r++) {
            struct job_run *run = &j->task[i].run[r];
            if (!run->live || j->now_ms - run->last_report_ms <= JOB_ATTEMPT_TIMEOUT_MS) continue;
            j->task[i].avoid = run->node;
            job_run_kill(t, i, r);
            task_failed(t, i,
                        BYTES("a task reported no progress for 30 s, because its node or worker "
                              "process is unresponsive; check the nodes and submit the job again"));
        }
}

static void publish_failed(struct job_step_ctx *t, const struct job_event *ev)
{
    struct job *j = t->j;
    j->publishing = false;
    back_off(j);
    if (j->cancelling) {
        end(t, JOB_CANCELLED);
    } else if (!ev->retry || ++j->publish_failures > JOB_PUBLISH_TRIES) {
        fail(t, ev->text);
    }
}

static void published(struct job *j)
{
    if (!j->publishing) return;
    j->publishing = false;
    j->phase = JOB_DONE;
    written(j, ++j->revision, JOB_DONE);
}

static void on_attempt_event(struct job_step_ctx *t, const struct job_event *ev)
{
    int r = run_of(t->j, ev);
    if (r < 0 || job_ended(t->j)) return;
    struct job_run *run = &t->j->task[ev->task].run[r];
    run->last_report_ms = t->j->now_ms;
    switch (ev->type) {
    case JOB_EV_PROGRESS: run->records = ev->records, run->bytes = ev->bytes; break;
    case JOB_EV_TASK_DONE: task_done(t, ev, r); break;
    case JOB_EV_TASK_FAILED: attempt_failed(t, ev->task, r, ev->text); break;
    case JOB_EV_TASK_UNFIT: task_unfit(t, ev->task, r); break;
    case JOB_EV_INPUT_LOST: input_lost(t, ev, r); break;
    }
}

static void on_write_result(struct job_step_ctx *t, const struct job_event *ev)
{
    struct job *j = t->j;
    if (!j->writing) return;
    if (ev->type == JOB_EV_WRITE_UNKNOWN) {
        j->writing = false;
        j->dirty = true;
        back_off(j);
    } else if (ev->revision == j->revision) {
        j->writing = false;
        written(j, j->revision, j->writing_phase);
    }
}

static void handle(struct job_step_ctx *t, const struct job_event *ev)
{
    struct job *j = t->j;
    switch ((enum job_event_type)ev->type) {
    case JOB_EV_BEGIN: begin(t); break;
    case JOB_EV_SNAPSHOT_CREATED: on_snapshot_created(t, ev->snapshot); break;
    case JOB_EV_SNAPSHOT_FAILED: on_snapshot_failed(t, ev->text); break;
    case JOB_EV_WRITTEN:
    case JOB_EV_WRITE_UNKNOWN: on_write_result(t, ev); break;
    case JOB_EV_DEPOSED: deposed(t); break;
    case JOB_EV_PROGRESS:
    case JOB_EV_TASK_DONE:
    case JOB_EV_TASK_FAILED:
    case JOB_EV_TASK_UNFIT:
    case JOB_EV_INPUT_LOST: on_attempt_event(t, ev); break;
    case JOB_EV_NODE_UP: node_up(j, ev->node, ev->slots); break;
    case JOB_EV_NODE_LOST: node_lost(j, ev->node); break;
    case JOB_EV_NODE_REMOVED: node_removed(j, ev->node); break;
    case JOB_EV_PUBLISHED: published(j); break;
    case JOB_EV_PUBLISH_UNKNOWN:
        j->republish = j->publishing;
        back_off(j);
        break;
    case JOB_EV_PUBLISH_FAILED:
        if (j->publishing) publish_failed(t, ev);
        break;
    case JOB_EV_DROPPED:
        if (j->dropping) j->dropping = false, j->dropped = true, j->dirty = true;
        break;
    case JOB_EV_DROP_FAILED:
        j->dropping = false;
        back_off(j);
        break;
    case JOB_EV_CANCEL: cancel(t); break;
    case JOB_EV_REJECT: fail(t, ev->text); break;
    case JOB_EV_TICK: tick(t); break;
    }
}

void job_step(struct job *j, const struct job_event *ev, job_sink *sink, void *ctx)
{
    struct job_step_ctx t = {j, sink, ctx};
    if (j->finished) return;
    j->now_ms = ev->now_ms;
    handle(&t, ev);
    if (!j->begun) return;
    if (j->limit_ms && j->spent_ms + j->now_ms - j->began_ms > j->limit_ms)
        fail(&t, BYTES("the job exceeded its time limit; raise LIMITS TIME and submit it again"));
    run_transitions(&t);
    job_check(j);
}

static void check_task(const struct job *j, uint32_t i, uint32_t *live)
{
    const struct job_task *task = &j->task[i];
    bool runs = task->run[0].live || task->run[1].live;
    ASSERT(!runs || task->state == JOB_TASK_RUNNING);
    ASSERT(!runs || j->phase == JOB_MAP || j->phase == JOB_REDUCE);
    ASSERT(j->phase != JOB_COMMITTING || job_is_map(j, i) ||
           task->state >= JOB_TASK_REPORTED); /* J4 */
    ASSERT(task->state != JOB_TASK_RUNNING || runs || job_ended(j) || j->finished);
    for (int r = 0; r < JOB_RUNS_MAX; r++) {
        ASSERT(!task->run[r].live || task->run[r].number <= task->started); /* J1 */
        *live += task->run[r].live;
    }
    ASSERT(!task->run[0].live || !task->run[1].live || task->run[0].node != task->run[1].node);
}

void job_check(const struct job *j)
{
    uint32_t live = 0, busy = 0;
    ASSERT(tasks(j) <= j->task_capacity && j->nodes <= j->node_capacity);
    for (uint32_t i = 0; i < tasks(j); i++) check_task(j, i, &live);
    for (uint32_t i = 0; i < j->nodes; i++) busy += j->node[i].busy;
    ASSERT(live == busy);
    ASSERT(!j->publishing ||
           (j->phase == JOB_COMMITTING && j->written_phase == JOB_COMMITTING)); /* J4 */
    ASSERT(!j->dropping || job_ended(j));                                       /* J5 */
    ASSERT(!(j->writing && j->publishing));
}
