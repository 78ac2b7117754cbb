/* The lifecycle of task attempts on this node, and the handling of messages from the jobs' owner
 * (task.h). */
#include "features/jobs/node/task.h"
#include "base/array.h"
#include "base/assert.h"
#include "base/mem.h"
#include "features/jobs/node/internal.h"
#include "ring/slot.h"

#include <stdarg.h>
#include <stdio.h>

/* ---- lookup ---- */

static struct task_job *job_find(struct tasks *t, uint64_t job)
{
    LIST_FOR_EACH (struct task_job, j, &t->jobs, link)
        if (j->job == job) return j;
    return NULL;
}

static struct task_attempt *find_in(struct task_job *j, uint64_t epoch, uint32_t task,
                                    uint32_t number)
{
    for (struct list *l = j ? j->attempts.next : NULL; l && l != &j->attempts; l = l->next) {
        struct task_attempt *a = LIST_OF(l, struct task_attempt, link);
        if (a->epoch == epoch && a->task == task && a->number == number) return a;
    }
    return NULL;
}

struct task_attempt *attempt_find(struct node *n, uint64_t job, uint64_t epoch, uint32_t task,
                                  uint32_t number)
{
    return tasks_of(n) ? find_in(job_find(tasks_of(n), job), epoch, task, number) : NULL;
}

/* ---- reports ---- */

static uint8_t report_status(const struct task_attempt *a)
{
    return a->state == TASK_ENDED ? a->status : JOB_REPORT_RUNNING;
}

static void report(struct task_attempt *a)
{
    struct node *n = a->node;
    struct job_msg m = {.type = JOB_MSG_REPORT,
                        .job = a->id,
                        .epoch = a->epoch,
                        .task = a->task,
                        .number = a->number,
                        .status = report_status(a),
                        .records = a->records,
                        .bytes = a->bytes,
                        .input = a->lost,
                        .winner = a->winner,
                        .log = buf_bytes(&a->log)};
    if (a->text) m.text = bytes_str(a->text);
    a->report_at = n->now + TASK_REPORT_INTERVAL;
    (void)job_send(n, a->owner, &m);
}

/* Rejects a START with a failure report, and keeps no state for it. */
static void reject_start(struct node *n, uint16_t to, const struct job_msg *start, const char *text)
{
    struct job_msg m = {.type = JOB_MSG_REPORT,
                        .job = start->job,
                        .epoch = start->epoch,
                        .task = start->task,
                        .number = start->number,
                        .status = JOB_REPORT_FAILED,
                        .text = bytes_str(text)};
    (void)job_send(n, to, &m);
}

/* ---- lifecycle ---- */

static bool has_slot(const struct task_attempt *a)
{
    return a->state == TASK_OPENING || a->state == TASK_RUNNING || a->state == TASK_STAGING;
}

static void enter(struct task_attempt *a, enum task_state state)
{
    struct tasks *t = tasks_of(a->node);
    ASSERT(state > a->state || a->state == TASK_OPENING);
    t->running -= has_slot(a);
    a->state = (uint8_t)state;
    t->running += has_slot(a);
    list_remove(&a->queue);
}

/* Frees the data that only a computing attempt needs. No step may be running. */
static void release_inputs(struct task_attempt *a)
{
    if (a->step.stream) snapshot_close(a->step.stream);
    a->step.stream = NULL;
    fetch_free(a);
    buf_deinit(&a->step.items);
    buf_deinit(&a->step.log);
    buf_deinit(&a->step.pairs);
    tasks_of(a->node)->held_bytes -= a->inputs.size + a->spec_bytes.size;
    buf_deinit(&a->inputs);
    buf_deinit(&a->spec_bytes);
}

static void release_output(struct task_attempt *a)
{
    job_output_release(a->step.output);
    a->step.output = NULL;
}

static void attempt_free(struct task_attempt *a)
{
    ASSERT(!a->step.engine || a->node->lifecycle.dead);
    jobs_cancel_calls(a->node, a);
    task_engine_free(a->step.engine);
    a->step.engine = NULL;
    release_inputs(a);
    release_output(a);
    list_remove(&a->link);
    list_remove(&a->queue);
    buf_deinit(&a->log);
    mem_free(a->text);
    mem_free(a);
}

/* Frees a detached attempt once no step or callback uses it. The engine is closed on a batch thread
 * first, because reaping a process could block the event loop. */
static void free_when_idle(struct task_attempt *a)
{
    if (a->working || a->opening) return;
    if (a->step.engine)
        attempt_step(a, attempt_close);
    else
        attempt_free(a);
}

static void count_attempts(struct task_attempt *a, int by)
{
    tasks_of(a->node)->attempt_count += (uint32_t)by;
}

/* Removes the attempt from its job and schedules it to be freed. */
static void detach(struct task_attempt *a)
{
    struct tasks *t = tasks_of(a->node);
    if (a->state == TASK_TOMBSTONE)
        t->tombstone_count--;
    else
        count_attempts(a, -1);
    enter(a, TASK_DETACHED);
    atomic_store(&a->discarded, true);
    a->job = NULL;
    list_remove(&a->link);
    list_push(&t->detached, &a->link);
    free_when_idle(a);
}

/* Records an attempt's id, so that a delayed START does not run it again. */
static void add_tombstone(struct task_job *j, struct node *n, uint64_t epoch, uint32_t task,
                          uint32_t number)
{
    struct tasks *t = tasks_of(n);
    struct task_attempt *a = mem_zalloc(sizeof *a);
    *a = (struct task_attempt){.node = n,
                               .job = j,
                               .id = j->job,
                               .epoch = epoch,
                               .task = task,
                               .number = number,
                               .state = TASK_TOMBSTONE};
    list_push(&j->attempts, &a->link);
    list_push(&t->tombstones, &a->queue);
    if (++t->tombstone_count > TASK_ATTEMPTS_MAX)
        detach(LIST_OF(t->tombstones.next, struct task_attempt, queue));
}

void attempt_make_tombstone(struct task_attempt *a)
{
    struct task_job *j = a->job;
    uint64_t epoch = a->epoch;
    uint32_t task = a->task, number = a->number;
    struct node *n = a->node;
    if (a->state == TASK_TOMBSTONE) return;
    detach(a);
    add_tombstone(j, n, epoch, task, number);
}

/* Frees the resources of an ended attempt. Only a successful map keeps its output. No step may be
 * running. */
static void release_ended(struct task_attempt *a)
{
    /* The engine borrows the specification, so close it first, on a batch thread. */
    if (a->step.engine) {
        attempt_step(a, attempt_close);
        return;
    }
    release_inputs(a);
    if (a->status != JOB_REPORT_DONE || attempt_is_reduce(a)) release_output(a);
}

void attempt_end(struct task_attempt *a, uint8_t status)
{
    a->status = status;
    a->ending = a->working;
    if (a->working) return;
    enter(a, TASK_ENDED);
    report(a);
    release_ended(a);
}

void attempt_fail(struct task_attempt *a, uint8_t status, const char *format, ...)
{
    char text[JOB_TEXT_MAX + 1];
    va_list args;
    va_start(args, format);
    (void)vsnprintf(text, sizeof text, format, args);
    va_end(args);
    mem_free(a->text);
    a->text = mem_strdup(text);
    attempt_end(a, status);
}

/* ---- worker slots ---- */

static void open_later(struct task_attempt *a);

static void opened(void *ctx, struct snapshot_stream *s, enum failure why, const char *error)
{
    struct task_attempt *a = ctx;
    struct node *n = a->node;
    a->opening = false;
    a->step.stream = s;
    if (n->lifecycle.dead) return;
    if (a->state == TASK_DETACHED) {
        free_when_idle(a);
    } else if (s) {
        snapshot_select(s, a->spec.db);
        enter(a, TASK_RUNNING);
        attempt_next(a);
    } else if (why == FAILURE_NO_SNAPSHOT) {
        attempt_fail(a, JOB_REPORT_UNFIT, "%s", error);
    } else if (n->now - a->began_at > TASK_OPEN_TIMEOUT) {
        attempt_fail(a, JOB_REPORT_FAILED, "the snapshot cannot be read: %s", error);
    } else {
        open_later(a);
    }
}

static void open_later(struct task_attempt *a)
{
    a->retry_at = a->node->now + TASK_RETRY_DELAY;
}

static void open_now(struct task_attempt *a)
{
    a->opening = true;
    a->retry_at = UINT64_MAX;
    snapshot_open(a->node, a->snapshot, a->slot_lo, a->slot_hi, opened, a);
}

static size_t output_memory(const struct tasks *t)
{
    size_t bytes = 0;
    LIST_FOR_EACH (struct task_job, job, &t->jobs, link) {
        const struct list *of = &job->attempts;
        LIST_FOR_EACH (const struct task_attempt, a, of, link)
            if (a->step.output && a->state == TASK_ENDED)
                bytes += job_output_memory(a->step.output);
    }
    return bytes;
}

/* Returns the slot of all keys that match `pattern`, or SLOT_COUNT if they may have different ones.
 * Keys are stored by slot and hash, so only a whole key or a hash tag narrows the search. */
static uint16_t slot_of_pattern(const struct node *n, struct bytes pattern)
{
    struct bytes literal = {pattern.data, 0};
    while (literal.size < pattern.size && !memchr("*?[\\", pattern.data[literal.size], 4))
        literal.size++;
    bool is_fixed = literal.size == pattern.size || slot_hash_tag(literal).size;
    return is_fixed ? node_slot(n, literal) : SLOT_COUNT;
}

/* Leaves a map only the slots in which its pattern can match, which may be none. */
static void narrow_slots(struct task_attempt *a)
{
    uint16_t slot = slot_of_pattern(a->node, a->spec.match);
    if (slot == SLOT_COUNT) return;
    bool is_here = slot >= a->slot_lo && slot < a->slot_hi;
    a->slot_lo = is_here ? slot : 0;
    a->slot_hi = is_here ? slot + 1 : 0;
}

/* Starts an attempt that has been given a worker slot. */
static void begin(struct task_attempt *a)
{
    struct node *n = a->node;
    bool reduces = attempt_is_reduce(a), reads = !reduces && a->slot_hi;
    size_t kept = output_memory(tasks_of(n));
    a->step.output = job_output_new(&(struct job_output_options){
        .dir = n->config.jobs.dir,
        .partitions = reduces ? 1 : a->reduces,
        .memory_max = kept < node_size_limit(n, TASK_MEMORY_MAX) ? TASK_OUTPUT_MEMORY : 0,
        .bytes_max = a->spec.limits.spill});
    a->began_at = n->now;
    enter(a, reads ? TASK_OPENING : TASK_RUNNING);
    if (reads)
        open_now(a);
    else
        attempt_next(a);
}

static bool job_runs(const struct task_job *j)
{
    const struct list *l = j->attempts.next;
    while (l != &j->attempts && !has_slot(LIST_OF(l, struct task_attempt, link))) l = l->next;
    return l != &j->attempts;
}

/* Picks the next attempt to start. A job with nothing running on this node goes first and may use
 * an extra slot, so that an endless job cannot block other jobs; the kernel then shares the CPUs.
 * Otherwise attempts start in arrival order. */
static struct task_attempt *next_waiting(struct node *n)
{
    struct tasks *t = tasks_of(n);
    uint32_t slots = tasks_slots(n);
    uint32_t extra = node_is_small(n) ? 1 : NODE_JOB_EXTRA_SLOTS;
    if (!slots || t->running >= slots + extra) return NULL;
    LIST_FOR_EACH (struct task_attempt, a, &t->waiting, queue)
        if (!job_runs(a->job)) return a;
    if (t->running >= slots || list_empty(&t->waiting)) return NULL;
    return LIST_OF(t->waiting.next, struct task_attempt, queue);
}

static void fill_slots(struct node *n)
{
    for (struct task_attempt *a; (a = next_waiting(n));) begin(a);
}

/* ---- advancing attempts ---- */

static void step_failed(struct task_attempt *a)
{
    if (node_is_small(a->node) && strstr(a->step.error, "LIMITS MEMORY"))
        attempt_fail(a, JOB_REPORT_FAILED,
                     "%s (a node with a memory budget below %u MiB gives a task at most %u MiB)",
                     a->step.error, NODE_SMALL_BUDGET >> 20, SMALL_NODE_TASK_BYTES >> 20);
    else
        attempt_fail(a, JOB_REPORT_FAILED, "%s", a->step.error);
}

static void next_of_map(struct task_attempt *a)
{
    if (a->step.engine_state == TASK_ENGINE_DONE)
        attempt_end(a, JOB_REPORT_DONE);
    else
        attempt_step(a, attempt_run_map);
}

static void next_of_reduce(struct task_attempt *a)
{
    if (a->step.engine_state == TASK_ENGINE_DONE) {
        a->bytes = 0;
        a->had_space_at = a->node->now;
        enter(a, TASK_STAGING);
        attempt_step(a, attempt_read_staged);
        return;
    }
    fetch_advance(a);
    /* A map's output was lost, which has ended this attempt. */
    if (a->state != TASK_RUNNING) return;
    if (!a->step.engine || a->step.more || a->step.no_more_maps)
        attempt_step(a, attempt_run_reduce);
}

void attempt_next(struct task_attempt *a)
{
    if (a->working) return;
    if (a->ending && has_slot(a))
        attempt_end(a, a->status);
    else if (a->step.failed && has_slot(a))
        step_failed(a);
    else if (a->state == TASK_RUNNING && attempt_is_reduce(a))
        next_of_reduce(a);
    else if (a->state == TASK_RUNNING)
        next_of_map(a);
    else if (a->state == TASK_STAGING && !a->stage_in_flight)
        stage_next(a);
    else if (a->state == TASK_ENDED)
        release_ended(a);
    else if (a->state == TASK_DETACHED)
        free_when_idle(a);
}

/* ---- messages ---- */

static struct task_job *job_of(struct node *n, const struct job_msg *m)
{
    struct tasks *t = tasks_of(n);
    struct task_job *j = job_find(t, m->job);
    if (j || t->job_count >= TASK_JOBS_MAX) return j;
    j = mem_zalloc(sizeof *j);
    *j = (struct task_job){.job = m->job, .epoch = m->epoch};
    list_init(&j->attempts);
    list_push(&t->jobs, &j->link);
    t->job_count++;
    return j;
}

static void end_attempts(struct task_job *j, bool all)
{
    LIST_FOR_EACH_SAFE (struct task_attempt, a, &j->attempts, link) {
        bool stays =
            !attempt_is_reduce(a) && a->state == TASK_ENDED && a->status == JOB_REPORT_DONE;
        if (all || (a->epoch < j->epoch && !stays)) detach(a);
    }
}

/* Processes the epoch of a message from a job's owner, and aborts attempts of older epochs. Returns
 * false if the epoch is outdated or the job has been dropped. */
static bool accept_epoch(struct node *n, struct task_job *j, uint16_t from, uint64_t epoch)
{
    if (epoch < j->epoch || (j->dropped && epoch == j->epoch)) return false;
    if (epoch > j->epoch) {
        j->epoch = epoch;
        j->dropped = false;
        end_attempts(j, false);
    }
    j->owner = from;
    j->last_message_at = n->now;
    return true;
}

static bool start_is_valid(const struct job_msg *m, const struct job_spec *s)
{
    bool map = m->task < m->maps;
    bool reads = map && m->slot_hi;
    if (m->reduces < 1 || m->reduces > JOB_PARTITIONS_MAX || !m->maps) return false;
    if (m->inputs.size != (map ? 0 : (size_t)m->maps * JOB_INPUT_BYTES)) return false;
    if (map && (s->kind == JOB_KIND_TASKS) == reads) return false;
    return !reads || (m->slot_lo < m->slot_hi && m->slot_hi <= SLOT_COUNT);
}

static struct task_attempt *attempt_new(struct node *n, struct task_job *j, const struct job_msg *m)
{
    struct task_attempt *a = mem_zalloc(sizeof *a);
    *a = (struct task_attempt){.node = n,
                               .job = j,
                               .id = m->job,
                               .epoch = m->epoch,
                               .task = m->task,
                               .number = m->number,
                               .maps = m->maps,
                               .reduces = m->reduces,
                               .snapshot = m->snapshot,
                               .slot_lo = m->slot_lo,
                               .slot_hi = m->slot_hi,
                               .retry_at = UINT64_MAX,
                               .spec_bytes = buf_copy(m->spec),
                               .inputs = buf_copy(m->inputs)};
    list_init(&a->queue);
    list_push(&j->attempts, &a->link);
    count_attempts(a, 1);
    tasks_of(n)->held_bytes += a->inputs.size + a->spec_bytes.size;
    return a;
}

static void start(struct node *n, uint16_t from, const struct job_msg *m)
{
    struct tasks *t = tasks_of(n);
    struct task_job *j = job_of(n, m);
    struct job_spec spec;
    if (j && !accept_epoch(n, j, from, m->epoch)) return;
    struct task_attempt *a = find_in(j, m->epoch, m->task, m->number);
    if (a) {
        a->owner = from;
        if (a->state != TASK_TOMBSTONE) report(a);
    } else if (!tasks_slots(n)) {
        reject_start(n, from, m,
                     "this node is a witness or has no worker slots, so it cannot run job tasks");
    } else if (n->wal_status.full) {
        reject_start(n, from, m, "the disk of this node is nearly full; free space or add nodes");
    } else if (!j || t->attempt_count >= TASK_ATTEMPTS_MAX ||
               t->held_bytes > node_size_limit(n, TASK_HELD_MAX)) {
        reject_start(
            n, from, m,
            "this node has reached its limit of job task attempts; wait for other jobs to finish");
    } else if (!job_spec_decode(m->spec, &spec) || !start_is_valid(m, &spec)) {
        reject_start(n, from, m,
                     "the node received a corrupt task, or one from another synod version; finish "
                     "any upgrade and submit the job again");
    } else if (spec.query.op == JOB_OP_REMOVED_JOIN) {
        reject_start(n, from, m, JOB_JOIN_REMOVED "; " JOB_JOIN_REMEDY);
    } else if (n->config.scripting_disabled && spec.kind != JOB_KIND_QUERY) {
        reject_start(n, from, m, "scripting is disabled on this node (--scripting no)");
    } else {
        a = attempt_new(n, j, m);
        a->owner = from;
        (void)job_spec_decode(buf_bytes(&a->spec_bytes), &a->spec);
        if (node_is_small(n) && a->spec.limits.memory > SMALL_NODE_TASK_BYTES)
            a->spec.limits.memory = SMALL_NODE_TASK_BYTES;
        narrow_slots(a);
        list_push(&t->waiting, &a->queue);
        fill_slots(n);
        if (a->state < TASK_ENDED) report(a);
    }
}

/* Leaves a tombstone even for an unknown attempt, because its START may still be in flight. */
static void kill_one(struct node *n, const struct job_msg *m)
{
    struct task_job *j = job_find(tasks_of(n), m->job);
    struct task_attempt *a = find_in(j, m->epoch, m->task, m->number);
    if (a)
        attempt_make_tombstone(a);
    else if (j && !j->dropped)
        add_tombstone(j, n, m->epoch, m->task, m->number);
}

static void drop(struct node *n, const struct job_msg *m)
{
    struct task_job *j = job_of(n, m);
    if (!j || m->epoch < j->epoch) return;
    j->epoch = m->epoch;
    j->dropped = true;
    j->last_message_at = n->now;
    end_attempts(j, true);
}

static void on_ack(struct node *n, const struct job_msg *m)
{
    struct task_attempt *a = attempt_find(n, m->job, m->epoch, m->task, m->number);
    if (!a || a->state != TASK_ENDED) return;
    a->acked = true;
    buf_deinit(&a->log);
    if (attempt_is_reduce(a) || a->status != JOB_REPORT_DONE) attempt_make_tombstone(a);
}

static void on_piece(struct node *n, uint16_t from, const struct job_msg *m)
{
    struct task_job *j = job_find(tasks_of(n), m->job);
    struct list *next;
    for (struct list *l = j ? j->attempts.next : NULL; l && l != &j->attempts; l = next) {
        struct task_attempt *a = LIST_OF(l, struct task_attempt, link);
        next = l->next;
        if (a->state == TASK_RUNNING && attempt_is_reduce(a)) fetch_on_piece(a, from, m);
    }
}

void tasks_on_message(struct node *n, uint16_t from, const struct job_msg *m)
{
    struct task_job *j;
    if (!tasks_of(n) || !n->lifecycle.active) return;
    switch (m->type) {
    case JOB_MSG_START: start(n, from, m); break;
    case JOB_MSG_KILL: kill_one(n, m); break;
    case JOB_MSG_FENCE:
        j = job_find(tasks_of(n), m->job);
        if (j) (void)accept_epoch(n, j, from, m->epoch);
        break;
    case JOB_MSG_DROP: drop(n, m); break;
    case JOB_MSG_ACK: on_ack(n, m); break;
    case JOB_MSG_FETCH: output_on_fetch(n, from, m); break;
    case JOB_MSG_PIECE: on_piece(n, from, m); break;
    }
    fill_slots(n);
}

/* ---- node lifecycle and ticks ---- */

void tasks_init(struct node *n)
{
    struct tasks *t = jobs_state_of(n)->tasks = mem_zalloc(sizeof *t);
    struct list *all[] = {&t->jobs, &t->waiting, &t->tombstones, &t->detached, &t->sends};
    for (size_t i = 0; i < COUNT_OF(all); i++) list_init(all[i]);
}

static void free_all(struct list *attempts)
{
    while (!list_empty(attempts)) attempt_free(LIST_OF(attempts->next, struct task_attempt, link));
}

void tasks_free(struct node *n)
{
    struct tasks *t = tasks_of(n);
    ASSERT(n->lifecycle.dead);
    while (!list_empty(&t->jobs)) {
        struct task_job *j = LIST_OF(list_pop(&t->jobs), struct task_job, link);
        free_all(&j->attempts);
        mem_free(j);
    }
    free_all(&t->detached);
    outputs_free(n);
    mem_free(t);
    jobs_state_of(n)->tasks = NULL;
}

static void attempt_tick(struct task_attempt *a)
{
    struct node *n = a->node;
    if (a->state == TASK_OPENING && !a->opening && n->now >= a->retry_at) open_now(a);
    if (a->state == TASK_RUNNING && attempt_is_reduce(a)) {
        fetch_tick(a);
        /* The worker process may have sent output or an error, so run a step to read it. */
        if (!a->working && n->fork_server) a->step.more = true;
    }
    if (a->state == TASK_RUNNING || (a->state == TASK_STAGING && n->now >= a->retry_at))
        attempt_next(a);
    bool must_report = a->state < TASK_ENDED || (a->state == TASK_ENDED && !a->acked);
    if (must_report && n->now >= a->report_at) report(a);
}

static void job_tick(struct tasks *t, struct task_job *j, uint64_t now)
{
    if (now - j->last_message_at > TASK_JOB_TIMEOUT) {
        end_attempts(j, true);
        list_remove(&j->link);
        t->job_count--;
        mem_free(j);
        return;
    }
    LIST_FOR_EACH_SAFE (struct task_attempt, attempt, &j->attempts, link) attempt_tick(attempt);
}

void tasks_tick(struct node *n)
{
    if (!n->lifecycle.active) return;
    LIST_FOR_EACH_SAFE (struct task_job, job, &tasks_of(n)->jobs, link) {
        node_schedule_tick(n, 0);
        job_tick(tasks_of(n), job, n->now);
    }
    fill_slots(n);
}

uint32_t tasks_slots(const struct node *n)
{
    return n->identity.witness ? 0 : n->config.jobs.slots;
}

struct tasks_load tasks_load(const struct node *n)
{
    struct tasks_load load = {.running = tasks_of(n)->running};
    for (const struct list *l = tasks_of(n)->waiting.next; l != &tasks_of(n)->waiting; l = l->next)
        load.waiting++;
    LIST_FOR_EACH (struct task_job, job, &tasks_of(n)->jobs, link) {
        const struct list *of = &job->attempts;
        LIST_FOR_EACH (const struct task_attempt, a, of, link)
            if (a->step.output && a->state == TASK_ENDED)
                load.output_bytes += job_output_bytes(a->step.output);
    }
    return load;
}
