#include "features/backup/standby/applier.h"

#include "base/mem.h"
#include "crypto/keyring.h"
#include "node/coordinator/coordinator.h"
#include "node/core/memory_budget.h"
#include "node/core/settings.h"
#include "features/backup/standby/fetch.h"
#include "features/backup/standby/promotion.h"
#include "features/backup/standby/reload.h"
#include "redis/command/follow.h"
#include "redis/internal/participant.h"
#include "shard/effects.h"
#include "shard/entry.h"
#include "features/backup/node/settings.h"

#include <inttypes.h>
#include <stdio.h>

#define STEP_BYTES         (1u << 20)
#define READER_BYTES       (128u << 20)
#define BUDGET_DIVISOR     8 /* the reader needs twice its bytes, which is the budget's reserve */
#define STALLED_INTERVALS  10
#define POLLS_PER_INTERVAL 5
#define STUCK_INTERVALS    5   /* between attempts after an error that needs the operator */
#define RELOAD_INTERVALS   600 /* between attempts to restore the same full backup */
#define RETRY_AFTER        (50 * MS)
/* A step that locks all groups waits for their prepared transactions. A second one proves that the
 * first has also taken effect everywhere. */
#define BARRIERS 2
/* A step that changes the role must outlast the clients' older transactions. After a timeout, it
 * would be the youngest again. */
#define ROLE_STEP_TIMEOUT (3 * DEADLINE_BUDGET_NS)
/* The feeds of a paused primary can still create their streams. This is 2^24 log positions. */
#define OBJID_MARGIN (1ull << 40)

/* The effect of the step in flight on the applier's batch. */
enum step_kind { STEP_OTHER, STEP_BARRIER, STEP_STORES_PART, STEP_TAKES_BATCH, STEP_RELOADS };

/* Once the scratch engine has the rows, a reload takes the phases from RELOAD_HIDES on. */
enum reload_phase { RELOAD_IDLE, RELOAD_HIDES, RELOAD_WIPES, RELOAD_FILLS, RELOAD_SHOWS };

struct reloading {
    struct standby_reload job;
    struct io_work work;
    bool is_running, is_wanted;
    enum reload_phase phase, sent_phase;
    struct buf wipe_from;
    bool has_batch;
    uint64_t try_at, retry_failed_at;
};

/* A batch that has yet to be committed. */
struct pending {
    bool exists;
    struct standby_batch batch;
    struct log_position position;
    bool in_parts;
    size_t stored_bytes, storing_bytes; /* of its effects: in parts, and in the step in flight */
};

struct applier {
    struct node *node;
    struct applier_status status;
    bool leading;
    paxos_ballot ballot;
    /* The state must be read again, once group 0 has applied this position. */
    bool must_load;
    uint64_t load_position;
    bool loaded;        /* status.state has been read in this term */
    bool may_be_behind; /* a step may be prepared that the applied state lacks */
    /* Loaded with the state, until the fetch or the last batch takes it. NULL while loading. */
    struct standby_builder *builder;

    struct pending pending;
    bool must_adopt, sending;
    uint8_t step_kind, barriers;
    uint64_t next_stamp, send_at;
    /* The map's epoch at this term's last step that has locked all groups, and at the one in
     * flight. */
    uint64_t checked_epoch, checking_epoch;

    struct standby_fetch fetch;
    struct io_work work;
    bool fetching;
    bool fetch_is_current; /* it continues from the state and the pending batch */
    uint64_t fetch_at, grown_at;
    int64_t rejected_ms; /* as in the last fetch */
    bool fetch_failed;   /* status.error is about the archive */

    struct reloading reload;
};

static struct applier *applier_of(const struct node *n)
{
    return standby_of(n)->applier;
}

const struct applier_status *applier_status(const struct node *n)
{
    const struct applier *a = applier_of(n);
    return a && a->leading && a->loaded ? &a->status : NULL;
}

bool applier_open_archive(struct node *n, const char *source, const char *endpoint, uint64_t id,
                          struct archive *out, struct object_error *error)
{
    const struct node_standby_config *c = &n->config.standby;
    *out = (struct archive){.cluster = id,
                            .keys = keyring_master_keys(n->config.keyring),
                            .parallel_reads = c->parallel_reads};
    if (!c->open) {
        object_fail(error, "this node cannot open backup targets");
        return false;
    }
    out->store = c->open(c->ctx, source, endpoint[0] ? endpoint : NULL, error);
    return out->store;
}

static uint64_t interval(const struct node *n)
{
    return (uint64_t)setting_number(n, backup_setting(SETTING_BACKUP_POINT_INTERVAL_MS)) * MS;
}

static size_t step_bytes(const struct node *n)
{
    size_t bytes = n->config.standby.step_bytes ? n->config.standby.step_bytes : STEP_BYTES;
    return bytes < n->replicas.effects_max / 4 ? bytes : n->replicas.effects_max / 4;
}

static size_t reader_bytes(const struct node *n)
{
    uint64_t share = n->config.budget_bytes / BUDGET_DIVISOR;
    return share && share < READER_BYTES ? (size_t)share : READER_BYTES;
}

/* ---- errors ---- */

static void set_error(struct applier *a, struct bytes text, bool stuck)
{
    struct applier_status *s = &a->status;
    int size = (int)(text.size < sizeof s->error ? text.size : sizeof s->error - 1);
    if (!s->error[0] || stuck != s->stuck)
        node_log(a->node, LOG_LEVEL_WARN, "standby: cannot apply the backup: %.*s", size,
                 (const char *)text.data);
    (void)snprintf(s->error, sizeof s->error, "%.*s", size, (const char *)text.data);
    s->stuck = stuck;
    s->errors++;
}

static void clear_error(struct applier *a)
{
    if (a->status.error[0]) node_log(a->node, LOG_LEVEL_INFO, "standby: the error has ended");
    a->status.error[0] = 0;
    a->status.stuck = a->fetch_failed = false;
}

static void set_fetch_error(struct applier *a, const char *text, bool stuck)
{
    set_error(a, bytes_str(text), stuck);
    a->fetch_failed = true;
    a->fetch_at = a->node->now + interval(a->node) * (stuck ? STUCK_INTERVALS : 1);
}

/* ---- the state ---- */

static void drop_pending(struct applier *a)
{
    buf_deinit(&a->pending.batch.effects);
    a->pending = (struct pending){0};
}

/* Discards everything that was derived from the state. */
static void forget(struct applier *a)
{
    drop_pending(a);
    standby_builder_free(a->builder);
    a->builder = NULL;
    a->fetch_is_current = a->must_adopt = a->status.stalled = false;
    a->grown_at = a->node->now;
    a->barriers = 0;
    a->next_stamp = 0;
    a->must_load = true;
    if (a->reload.phase) a->reload.phase = RELOAD_HIDES;
}

struct loading {
    struct applier *applier;
    bool malformed;
};

/* The state's row precedes those of the transactions. */
static bool load_row(void *ctx, struct bytes key, struct bytes value)
{
    struct loading *l = ctx;
    struct applier *a = l->applier;
    const struct standby_state *s = &a->status.state;
    struct standby_limits limits = {node_cluster_version(a->node), node_databases(a->node)};
    if (standby_row_of(key) == STANDBY_ROW_MAP) {
        a->must_adopt = true;
    } else if (standby_row_of(key) == STANDBY_ROW_STATE) {
        l->malformed = !standby_state_decode(value, &a->status.state);
        if (!s->loading && (s->phase == STANDBY_FOLLOWING || s->phase == STANDBY_ENDING))
            a->builder = standby_builder_new(limits, s);
    } else if (standby_row_of(key) == STANDBY_ROW_TXN && a->builder) {
        l->malformed = !standby_builder_load(a->builder, key, value);
    }
    return !l->malformed;
}

/* If the result is outdated, the next step fails and causes another load. */
static void load(struct applier *a, struct group *g)
{
    struct loading l = {a};
    struct buf lo = {0}, hi = {0};
    forget(a);
    a->status.state = (struct standby_state){0};
    standby_row_key(&lo, STANDBY_ROW_MAP);
    standby_row_key(&hi, STANDBY_ROW_TXN + 1);
    enum engine_result result =
        layers_range_applied(g->shard->layers, buf_bytes(&lo), buf_bytes(&hi), true, load_row, &l);
    buf_deinit(&lo);
    buf_deinit(&hi);
    if (a->builder && !l.malformed)
        l.malformed = !standby_builder_load(a->builder, (struct bytes){0}, (struct bytes){0});
    a->must_load = l.malformed || result != ENGINE_ABSENT;
    if (a->must_load) a->send_at = a->node->now + interval(a->node);
    if (l.malformed)
        set_error(a, BYTES("its stored state is damaged; make a new standby"), true);
    else if (result != ENGINE_ABSENT)
        (void)rebuild_on_read_error(g);
    a->loaded = !a->must_load;
    a->must_load |= a->may_be_behind && a->status.state.phase != STANDBY_NONE;
}

void applier_note_command(struct group *g, const struct command *cmd, const struct cmd_args *args)
{
    struct applier *a = applier_of(g->node);
    SCOPED_BUF key = {0};
    (void)args;
    if (!a || g->id || txn_is_group_command(cmd) || !view_wrote(&g->node->view)) return;
    standby_row_key(&key, STANDBY_ROW_STATE);
    if (view_has_written(&g->node->view, buf_bytes(&key))) {
        a->must_load = true;
        a->load_position = g->shard->written_high;
        a->fetch_at = 0;
    }
}

/* ---- sending steps ---- */

static void log_phase(const struct applier *a)
{
    const struct standby_state *s = &a->status.state;
    if (s->phase == STANDBY_NONE)
        node_log(a->node, LOG_LEVEL_INFO, "standby: this cluster accepts writes from now on");
    if (s->phase == STANDBY_PAUSED)
        node_log(a->node, LOG_LEVEL_INFO,
                 "standby: this cluster rejects writes; the last one precedes Unix time %" PRId64
                 " ms",
                 s->own_ms + 1);
}

static void on_reload_step(struct applier *a, uint64_t index_before);

static void on_committed(struct applier *a, struct bytes reply)
{
    struct standby_state *s = &a->status.state;
    uint8_t phase = s->phase;
    bool was_loading = s->loading;
    uint64_t index = s->index;
    a->must_load |= !standby_state_decode(reply, s);
    a->status.steps++;
    a->next_stamp = 0;
    if (a->step_kind == STEP_BARRIER) a->barriers++;
    if (a->checking_epoch) a->checked_epoch = a->checking_epoch;
    if (a->step_kind == STEP_STORES_PART) a->pending.stored_bytes += a->pending.storing_bytes;
    if (a->step_kind == STEP_TAKES_BATCH) {
        a->must_adopt |= a->pending.batch.changes_map;
        drop_pending(a);
    }
    a->must_load |= (s->phase != phase && s->phase == STANDBY_ENDING) ||
                    (was_loading && !s->loading && !a->fetch_is_current);
    if (!a->fetch_failed || s->phase != STANDBY_FOLLOWING) clear_error(a);
    if (s->phase != phase) log_phase(a);
    if (a->step_kind == STEP_RELOADS)
        on_reload_step(a, index);
    else if (standby_has_lost_steps(s))
        forget(a);
}

/* A large row cannot be divided, so its steps may exceed a limit of a node. */
static void report_failure(struct applier *a, struct parsed_reply error)
{
    bool may_be_large =
        a->status.state.loading || a->pending.batch.effects.size > 2 * step_bytes(a->node);
    bool hit_limit =
        may_be_large && (error.failure == FAILURE_LIMIT || error.failure == FAILURE_MEMORY_BUDGET);
    /* The errors for clients advise deleting data, which a standby rejects. */
    if (error.failure == FAILURE_DISK_FULL || error.failure == FAILURE_LOG_FULL)
        error.bytes = bytes_str("the disks of this standby are full; add disk space");
    SCOPED_BUF text = {0};
    buf_printf(&text, "%s",
               hit_limit
                   ? "a large change of the primary does not fit; if this persists, restart "
                     "each node of this cluster with at least the primary's --memory and "
                     "a larger --wal-segment-size, or make a new standby. The step's error was: "
                   : "a step has failed in this cluster, and is retried: ");
    buf_append_bytes(&text, error.bytes);
    set_error(a, buf_bytes(&text), false);
    a->fetch_failed = false;
    a->send_at = a->node->now + interval(a->node) / (hit_limit ? 1 : POLLS_PER_INTERVAL);
}

/* A step that has failed is sent again with the same stamp, which reveals whether it had committed.
 * A leader with less memory than this node may have rejected it for its size. */
static void on_failed(struct applier *a, struct parsed_reply reply)
{

    bool too_large = a->step_kind == STEP_TAKES_BATCH && !a->pending.in_parts &&
                     a->pending.batch.effects.size > step_bytes(a->node) &&
                     reply.failure == FAILURE_LIMIT;
    a->send_at = a->node->now + RETRY_AFTER;
    if (reply.failure == FAILURE_STALE_STEP) {
        a->must_load = true;
    } else if (too_large) {
        a->pending.in_parts = true;
        a->next_stamp = 0; /* the next step is another one */
    } else {
        report_failure(a, reply);
    }
}

static void on_step(void *ctx, struct parsed_reply reply)
{
    struct applier *a = ctx;
    a->sending = false;
    !reply.failure ? on_committed(a, reply.bytes) : on_failed(a, reply);
    node_schedule_tick(a->node, 0);
}

/* now_ms is negative for a step that writes only the applier's own rows. */
static void send_step(struct applier *a, enum step_kind kind, struct standby_state next,
                      struct bytes effects, int64_t now_ms)
{
    char stamp[REPLY_I64_MAX], now[REPLY_I64_MAX];
    SCOPED_BUF state = {0};
    if (!a->next_stamp || kind != a->step_kind) {
        a->next_stamp = io_random(a->node->io) >> 1 | 1;
        a->checking_epoch = a->node->ring.epoch; /* a repetition may find the step committed */
    }
    if (now_ms < 0) a->checking_epoch = 0;
    next.stamp = a->next_stamp;
    standby_state_encode(&next, &state);
    struct bytes arg[] = {
        follow_lock(0), bytes_of(stamp, reply_format_i64(stamp, (int64_t)a->status.state.stamp)),
        buf_bytes(&state), effects, bytes_of(now, now_ms < 0 ? 0 : reply_format_i64(now, now_ms))};
    a->sending = a->may_be_behind = true;
    a->step_kind = (uint8_t)kind;
    /* A full disk stops new data, but neither a change of the role nor the end of LOADING. */
    bool adds_data = effects.size && next.phase == STANDBY_FOLLOWING && kind != STEP_OTHER;
    const char *name = adds_data ? "synod|standby-step" : "synod|standby-step-free";
    uint64_t timeout_ns = next.phase == STANDBY_FOLLOWING ? 0 : ROLE_STEP_TIMEOUT;
    txn_run(a->node, &(struct router_command){name, arg, 5, on_step, a, .timeout_ns = timeout_ns,
                                              .follow_epoch = FOLLOW_STANDBY});
}

static void on_adopted(void *ctx, struct parsed_reply reply)
{
    struct applier *a = ctx;
    a->sending = false;
    node_schedule_tick(a->node, 0);
    if (reply.failure) {
        a->send_at = a->node->now + RETRY_AFTER;
        return;
    }
    const struct shard *s = a->node->group[0]->shard;
    a->must_adopt = a->may_be_behind = false;
    a->load_position = s ? s->written_high : 0;
}

/* The command waits for the lock of a prepared step, so it also precedes a load. */
static void send_adopt(struct applier *a)
{
    struct bytes lock = follow_lock(0);
    a->sending = true;
    (void)router_send_to_slot(
        a->node, 0, &(struct router_command){"synod|standby-adopt", &lock, 1, on_adopted, a});
}

/* ---- batches ---- */

/* An oversized batch is first stored in parts, so that its application needs neither this node nor
 * the archive. */
static void store_part(struct applier *a)
{
    struct pending *p = &a->pending;
    struct standby_state next = a->status.state;
    struct buf key = {0}, effects = {0};
    struct effect e;
    const uint8_t *from = p->batch.effects.data + p->stored_bytes;
    struct reader r = reader_of(bytes_of(from, p->batch.effects.size - p->stored_bytes));
    /* A large row gets a part of its own, because it may need nearly a whole log entry. */
    for (p->storing_bytes = 0;
         p->storing_bytes < step_bytes(a->node) && effects_next(&r, &e) == 1;) {
        bool is_large = (size_t)(r.at - from) - p->storing_bytes > step_bytes(a->node);
        if (is_large && p->storing_bytes) break;
        p->storing_bytes = (size_t)(r.at - from);
    }
    standby_part_key(&key, next.part_end++);
    effects_put(&effects, buf_bytes(&key), bytes_of(from, p->storing_bytes));
    send_step(a, STEP_STORES_PART, next, buf_bytes(&effects), -1);
    buf_deinit(&key);
    buf_deinit(&effects);
}

/* The flag changes in steps without data, so that no reader or snapshot sees a part without it. */
static void apply_part(struct applier *a)
{
    struct standby_state next = a->status.state;
    if (next.next_part < next.part_end)
        next.next_part++;
    else {
        next.loading = false;
        next.next_part = next.part_end = 0;
    }
    send_step(a, STEP_OTHER, next, (struct bytes){0}, 0);
}

/* Deletes a part that a former applier has stored but not begun to apply. */
static void delete_part(struct applier *a)
{
    struct standby_state next = a->status.state;
    struct buf key = {0}, effects = {0};
    standby_part_key(&key, --next.part_end);
    effects_del(&effects, buf_bytes(&key));
    send_step(a, STEP_OTHER, next, buf_bytes(&effects), -1);
    buf_deinit(&key);
    buf_deinit(&effects);
}

static void send_batch(struct applier *a)
{
    const struct pending *p = &a->pending;
    struct standby_state next = a->status.state;
    if (p->in_parts && p->stored_bytes < p->batch.effects.size) return store_part(a);
    if (next.point_ms != p->position.point_ms) {
        next.point_ms = p->position.point_ms;
        next.fresh_ms = next.point_ms < a->node->wall_ms ? next.point_ms : a->node->wall_ms;
        next.fresh_ms_max = p->batch.fresh_ms_max;
        if (next.fresh_ms_max && next.fresh_ms_max < next.fresh_ms)
            next.fresh_ms = next.fresh_ms_max;
    }
    next.index = p->position.index;
    next.reserved_next = p->batch.reserved_next;
    if (next.objid_max < p->batch.objid_max) next.objid_max = p->batch.objid_max;
    next.loading = p->in_parts;
    send_step(a, STEP_TAKES_BATCH, next, p->in_parts ? BYTES("") : buf_bytes(&p->batch.effects),
              p->batch.effects.size ? p->batch.now_ms : -1);
}

/* Takes the batch's effects. */
static void set_pending(struct applier *a, struct standby_batch *batch, struct log_position to)
{
    const struct node *n = a->node;
    size_t max = n->config.standby.step_bytes ? 2 * step_bytes(n) : n->replicas.effects_max / 2;
    a->pending = (struct pending){true, *batch, to, .in_parts = batch->effects.size > max};
    batch->effects = (struct buf){0};
}

/* ---- fetching ---- */

static void run_fetch(void *ctx) /* on a pool thread */
{
    standby_fetch_run(&((struct applier *)ctx)->fetch);
}

static void on_fetched(void *ctx)
{
    struct applier *a = ctx;
    const struct standby_fetch *f = &a->fetch;
    struct node *n = a->node;
    node_begin_event(n);
    node_schedule_tick(n, 0);
    a->fetching = false;
    a->status.fetched_bytes += f->fetched_bytes;
    if (!a->fetch_is_current) return;
    a->rejected_ms = f->rejected_ms;
    bool is_stuck = f->result == ARCHIVE_DAMAGED || f->result == ARCHIVE_REFUSED;
    if (is_stuck || f->result == ARCHIVE_END || f->has_batch) a->reload.is_wanted = is_stuck;
    if (f->has_batch) {
        a->grown_at = n->now;
        a->status.stalled = false;
    }
    if (f->result != ARCHIVE_OK && f->result != ARCHIVE_END) {
        /* A new batch can still reach the millisecond before a rejected entry. */
        bool can_advance =
            f->rejected_ms - 1 > f->position.point_ms && f->start.until_ms == INT64_MAX;
        if (!can_advance) set_fetch_error(a, f->error.text, f->result != ARCHIVE_FAILED);
        return;
    }
    if (f->is_drained) {
        a->status.drains++;
        a->status.drained_ms = f->position.point_ms;
    }
    if (f->result == ARCHIVE_END && n->now > a->grown_at + STALLED_INTERVALS * interval(n))
        a->status.stalled = true;
    if (f->result == ARCHIVE_END) a->fetch_at = n->now + interval(n) / POLLS_PER_INTERVAL;
    /* After a restart, the reader needs some runs to meet the same error again. */
    if (a->fetch_failed && (f->has_batch || f->result == ARCHIVE_END)) clear_error(a);
}

static void start_fetch(struct applier *a)
{
    a->fetching = true;
    a->fetch.start.batch_bytes = step_bytes(a->node);
    a->work = (struct io_work){.run = run_fetch, .done = on_fetched, .ctx = a, .remote = true};
    io_work(a->node->io, &a->work);
}

static void restart_fetch(struct applier *a)
{
    struct node *n = a->node;
    const struct standby_state *s = &a->status.state;
    struct object_error error;
    struct fetch_start start = {.builder = a->builder,
                                .position = {s->point_ms, s->index},
                                .reader_bytes = reader_bytes(n),
                                .until_ms = a->rejected_ms - 1 > s->point_ms ? a->rejected_ms - 1
                                                                             : INT64_MAX};
    if (!applier_open_archive(n, s->source, s->endpoint, s->archive, &start.archive, &error))
        return set_fetch_error(a, error.text, true);
    a->fetch.start = start;
    a->builder = NULL;
    a->fetch.restarts = a->fetch_is_current = true;
    start_fetch(a);
}

static bool follows(const struct applier *a)
{
    const struct standby_state *s = &a->status.state;
    bool has_arrived = s->point_ms >= s->end_ms;
    return a->leading && s->phase == STANDBY_FOLLOWING && !(s->end_requested && has_arrived);
}

/* The next batch is built while the last one commits. A reader is also freed on the pool thread,
 * because that may wait for the store. */
static void fetch_tick(struct applier *a)
{
    struct standby_fetch *f = &a->fetch;
    if (a->fetching) return;
    if (f->has_batch && (!a->fetch_is_current || !a->pending.exists)) {
        a->fetch_is_current ? set_pending(a, &f->batch, f->position)
                            : buf_deinit(&f->batch.effects);
        f->has_batch = false;
    }
    if (!follows(a) && !a->fetch_is_current && f->reader) {
        f->restarts = true;
        return start_fetch(a);
    }
    if (!follows(a) || a->must_load || f->has_batch || a->reload.phase) return;
    bool is_idle = !a->pending.exists && !a->status.state.loading;
    if (!node_due(a->node, a->fetch_at)) return;
    if (standby_has_lost_steps(&a->status.state))
        set_fetch_error(
            a,
            "this cluster's data is incomplete, after an unsafe recovery, an interrupted reload or "
            "disks that were set back; it rejects reads until it has reloaded a full backup",
            true);
    else if (a->builder)
        restart_fetch(a);
    else if (a->fetch_is_current && f->result <= ARCHIVE_FAILED)
        start_fetch(a);
    else if (a->fetch_is_current && is_idle) {
        a->must_load = true;
        node_schedule_tick(a->node, 0);
    }
}

/* ---- reloading ---- */

static void run_reload(void *ctx) /* on a pool thread */
{
    standby_reload_run(&((struct applier *)ctx)->reload.job);
}

static void report_reload(struct applier *a, const char *prefix, const char *text)
{
    SCOPED_BUF error = {0};
    buf_printf(&error, "%s%s", prefix, text);
    node_log(a->node, LOG_LEVEL_WARN, "standby: %s%s", prefix, text);
    set_error(a, buf_bytes(&error), true);
    a->fetch_failed = true;
}

static void on_reload_job(void *ctx)
{
    struct applier *a = ctx;
    struct reloading *r = &a->reload;
    struct node *n = a->node;
    node_begin_event(n);
    node_schedule_tick(n, 0);
    r->is_running = false;
    r->has_batch = r->job.task == RELOAD_READ;
    r->try_at = n->now + STUCK_INTERVALS * interval(n);
    if (!r->job.engine) r->phase = RELOAD_IDLE;
    if (r->job.cancelled) return;
    if (r->job.error.text[0]) {
        r->retry_failed_at = n->now + RELOAD_INTERVALS * interval(n);
        report_reload(a, "cannot reload a newer full backup: ", r->job.error.text);
    } else if (r->job.task == RELOAD_RESTORE && r->job.engine) {
        r->phase = RELOAD_HIDES;
        forget(a);
        report_reload(a, "",
                      "the log cannot be applied, so this cluster is reloading a newer full "
                      "backup, and rejects reads meanwhile");
    }
}

static void start_reload_job(struct applier *a, enum reload_task task)
{
    struct reloading *r = &a->reload;
    struct node *n = a->node;
    r->job.task = task;
    r->job.cancelled = false;
    r->job.config = &n->config.standby;
    r->job.limits = (struct standby_limits){node_cluster_version(n), node_databases(n)};
    r->job.batch_bytes = step_bytes(n);
    r->is_running = true;
    r->work = (struct io_work){.run = run_reload, .done = on_reload_job, .ctx = a, .remote = true};
    io_work(n->io, &r->work);
}

static void start_restore(struct applier *a)
{
    struct reloading *r = &a->reload;
    struct node *n = a->node;
    const struct standby_state *s = &a->status.state;
    r->try_at = n->now + STUCK_INTERVALS * interval(n);
    if (!applier_open_archive(n, s->source, s->endpoint, s->archive, &r->job.archive,
                              &r->job.error))
        return;
    if (n->now >= r->retry_failed_at) r->job.failed_full = 0;
    r->job.after_ms = s->point_ms;
    r->job.memory_bytes = reader_bytes(n) / 2;
    r->job.disk_free_bytes = io_disk_free_bytes(n->io);
    start_reload_job(a, RELOAD_RESTORE);
}

static void reload_tick(struct applier *a)
{
    struct reloading *r = &a->reload;
    bool is_wanted = follows(a) && (r->is_wanted || standby_has_lost_steps(&a->status.state));
    if (!is_wanted && !(a->leading && a->must_load)) {
        r->phase = RELOAD_IDLE;
        r->job.cancelled = true;
    }
    a->status.is_reloading = r->phase || (r->is_running && a->status.state.reloading);
    if (r->is_running || a->sending) return;
    if (r->phase == RELOAD_HIDES) {
        buf_clear(&r->job.cursor);
        buf_deinit(&r->job.batch.effects);
        r->has_batch = r->job.at_end = false;
    }
    if (!r->phase && r->job.engine)
        start_reload_job(a, RELOAD_CLOSE);
    else if (r->phase == RELOAD_FILLS && !r->has_batch)
        start_reload_job(a, RELOAD_READ);
    else if (!r->phase && is_wanted && !a->must_load && !a->pending.exists &&
             a->node->config.standby.open_scratch && node_due(a->node, r->try_at))
        start_restore(a);
}

/* Each step raises the state's `index`, unless it has found lost steps and applied nothing. */
static void on_reload_step(struct applier *a, uint64_t index_before)
{
    struct reloading *r = &a->reload;
    if (r->phase == RELOAD_SHOWS && a->status.state.point_ms) {
        node_log(a->node, LOG_LEVEL_INFO, "standby: the reload is complete");
        r->phase = RELOAD_IDLE;
        r->is_wanted = false;
        clear_error(a);
        forget(a);
    } else if (!r->phase || a->status.state.index == index_before) {
        forget(a);
    } else if (r->sent_phase != r->phase) {
        return;
    } else if (r->phase == RELOAD_HIDES) {
        keys_slot(&r->wipe_from, 0);
        r->phase = RELOAD_WIPES;
    } else {
        buf_deinit(&r->job.batch.effects);
        r->has_batch = false;
        if (r->job.at_end) r->phase = RELOAD_SHOWS;
    }
}

static void on_wiped(void *ctx, struct parsed_reply reply)
{
    struct applier *a = ctx;
    struct reloading *r = &a->reload;
    a->sending = false;
    node_schedule_tick(a->node, 0);
    if (reply.failure || reply.bytes.size < 2) {
        a->send_at = a->node->now + RETRY_AFTER;
    } else if (r->phase == RELOAD_WIPES) {
        buf_clear(&r->wipe_from);
        buf_append_bytes(&r->wipe_from, reply.bytes);
        if (be16_get(reply.bytes.data) == SLOT_COUNT) r->phase = RELOAD_FILLS;
    }
}

static void send_wipe(struct applier *a)
{
    char epoch[REPLY_I64_MAX];
    struct bytes arg[] = {
        buf_bytes(&a->reload.wipe_from),
        bytes_of(epoch, reply_format_i64(epoch, shard_follow_epoch(a->node->group[0]->shard)))};
    a->sending = true;
    (void)router_send_to_slot(a->node, be16_get(arg[0].data),
                              &(struct router_command){"synod|standby-wipe", arg, 2, on_wiped, a});
}

/* Until its last step, the standby has no restore point, as if it had lost steps. */
static void send_reload(struct applier *a)
{
    struct reloading *r = &a->reload;
    const struct standby_state *restored = &r->job.restored;
    struct standby_state next = a->status.state;
    if (r->phase == RELOAD_WIPES) return send_wipe(a);
    if (r->is_running || (r->phase == RELOAD_FILLS && !r->has_batch)) return;
    next.point_ms = next.fresh_ms = 0;
    next.index++;
    next.reloading = r->phase != RELOAD_SHOWS;
    if (next.objid_max < restored->objid_max) next.objid_max = restored->objid_max;
    if (next.reserved_next < restored->reserved_next) next.reserved_next = restored->reserved_next;
    if (r->phase == RELOAD_SHOWS) {
        next.point_ms = restored->point_ms;
        next.fresh_ms =
            restored->fresh_ms < a->node->wall_ms ? restored->fresh_ms : a->node->wall_ms;
        next.fresh_ms_max = restored->fresh_ms_max;
        next.index = 0;
    }
    r->sent_phase = r->phase;
    send_step(a, STEP_RELOADS, next,
              r->phase == RELOAD_FILLS ? buf_bytes(&r->job.batch.effects) : BYTES(""),
              r->job.now_ms);
}

/* ---- changes of the role ---- */

static void settle(struct applier *a)
{
    const struct standby_state *s = &a->status.state;
    struct standby_batch batch;
    if (standby_builder_settle(a->builder, s->objid_max, &batch)) {
        if (batch.effects.size)
            set_pending(a, &batch, (struct log_position){s->point_ms, s->index});
    } else {
        set_error(a, bytes_str(standby_builder_error(a->builder)), true);
        a->must_load = true;
        a->send_at = a->node->now + interval(a->node);
    }
    buf_deinit(&batch.effects);
    standby_builder_free(a->builder);
    a->builder = NULL;
    node_schedule_tick(a->node, 0);
}

/* Every entry so far has a timestamp up to own_ms, because the barriers' replies have brought the
 * groups' clocks. This step brings a later clock to every group before it accepts writes. */
static void finish_change(struct applier *a)
{
    struct node *n = a->node;
    struct standby_state next = a->status.state;
    next.own_ms = commit_clock_now_ms(&n->commit_clock, n->wall_ms, n->now);
    commit_clock_observe(&n->commit_clock, commit_ts_first(next.own_ms + 1), n->now);
    next.end_requested = false;
    next.phase = next.phase == STANDBY_PAUSING ? STANDBY_PAUSED : STANDBY_NONE;
    if (next.phase == STANDBY_PAUSED) next.objid_max += OBJID_MARGIN;
    send_step(a, STEP_OTHER, next, (struct bytes){0}, next.phase == STANDBY_NONE ? 0 : -1);
}

static void change_role(struct applier *a)
{
    struct standby_state next = a->status.state;
    if (next.phase == STANDBY_FOLLOWING) {
        next.phase = STANDBY_ENDING;
        send_step(a, STEP_OTHER, next, (struct bytes){0}, 0);
    } else if (a->builder) {
        settle(a);
    } else if (a->barriers < BARRIERS) {
        send_step(a, STEP_BARRIER, next, (struct bytes){0}, 0);
    } else {
        finish_change(a);
    }
}

/* ---- the loop ---- */

/* Unless a batch is about to do so, an empty step compares the groups' counts of steps. An unsafe
 * recovery changes the cluster map, and setting all disks back starts a new term. */
static bool must_check(const struct applier *a)
{
    return follows(a) && a->checked_epoch != a->node->ring.epoch &&
           (!a->pending.batch.effects.size || a->status.error[0]);
}

static void send_next(struct applier *a)
{
    const struct standby_state *s = &a->status.state;
    if (s->loading)
        apply_part(a);
    else if (s->part_end && !a->pending.stored_bytes)
        delete_part(a);
    else if (a->must_adopt)
        send_adopt(a);
    else if (a->reload.phase)
        send_reload(a);
    else if (must_check(a))
        send_step(a, STEP_OTHER, *s, (struct bytes){0}, 0);
    else if (a->pending.exists)
        send_batch(a);
    else if (s->phase != STANDBY_NONE && s->phase != STANDBY_PAUSED && !follows(a))
        change_role(a);
}

static struct applier *follow_leadership(struct node *n, const struct group *g)
{
    struct applier *a = applier_of(n);
    bool leading = n->lifecycle.active && g && g->leading && g->shard && !g->broken;
    if (!a && !leading) return NULL;
    if (!a) {
        a = standby_of(n)->applier = mem_zalloc(sizeof *a);
        a->node = n;
    }
    if (leading != a->leading || (leading && g->leadership.ballot != a->ballot)) {
        forget(a);
        a->leading = leading;
        a->loaded = false;
        a->may_be_behind = true;
        a->ballot = leading ? g->leadership.ballot : 0;
        a->load_position = leading ? g->shard->written_high : 0;
        a->send_at = a->fetch_at = a->checked_epoch = a->checking_epoch = 0;
        a->status.error[0] = 0;
        a->status.stuck = a->fetch_failed = a->reload.is_wanted = false;
    }
    return a;
}

/* An ordinary cluster sends no command for its state. */
static bool must_wait_for_step(const struct applier *a)
{
    return a->loaded && a->may_be_behind && a->status.state.phase != STANDBY_NONE;
}

void applier_tick(struct node *n)
{
    struct group *g = n->group_count ? n->group[0] : NULL;
    struct applier *a = follow_leadership(n, g);
    if (!a) return;
    bool may_send = a->leading && !a->sending && node_due(n, a->send_at);
    if (may_send && a->must_load && !must_wait_for_step(a) && g->shard->applied >= a->load_position)
        load(a, g);
    fetch_tick(a);
    reload_tick(a);
    if (may_send && !a->must_load) send_next(a);
    if (may_send && a->must_load && !a->sending && must_wait_for_step(a)) send_adopt(a);
}

void applier_deinit(struct node *n)
{
    struct applier *a = applier_of(n);
    if (!a) return;
    forget(a);
    standby_fetch_deinit(&a->fetch);
    a->reload.job.task = RELOAD_CLOSE;
    standby_reload_run(&a->reload.job);
    buf_deinit(&a->reload.wipe_from);
    mem_free(a);
    standby_of(n)->applier = NULL;
}
