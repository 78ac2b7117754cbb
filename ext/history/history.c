/* Records a node's history, and schedules all work on its file (history.h).
 *
 * The node polls its state every second. A sample ends after its interval, or as soon as the state
 * changes, so that an outage has exact bounds. Each sample is written at once. Early samples and
 * the writes of events are rate-limited, so that a flapping peer neither wears out a flash disk nor
 * shortens the week. */
#include "ext/history/history.h"
#include "base/mem.h"
#include "node/core/event_log.h"
#include "ext/history/history_trend.h"

#include <ctype.h>
#include <stdio.h>
#include <stdlib.h>

#define POLL_EVERY      (1000 * MS)
#define INTERVAL        (10000 * MS)
#define INTERVAL_SMALL  (60000 * MS)
#define PAUSE_MIN       (3000 * MS)  /* a longer time between two polls is a gap */
#define STARTUP_GRACE   (10000 * MS) /* for connecting to the peers and finding the leaders */
#define EXTRA_BURST     20           /* early samples, and writes of events, without a pause */
#define EXTRA_INTERVALS 4            /* afterwards, there is one of each in this many intervals */
#define CLOCK_JUMP_MS   5000

/* One run on a pool thread. The event loop touches neither this nor the file meanwhile. */
struct file_work {
    struct io_work work;
    bool running, may_create, syncs, has_query;
    struct buf records[HISTORY_STREAMS], unfinished, incidents, report;
    struct history_stamp stamp, previous_run;
    struct history_query query;
    struct history_context context;
    bool is_open;
    bool is_first, has_exit_file;
    char exit[512];             /* the contents of EVENT_LOG_EXIT_FILE */
    struct history_trend trend; /* of the previous runs; the first work reads it */
};

struct history {
    struct node *node;
    struct history_file *file; /* NULL if the node keeps no history */
    struct file_work work;
    uint64_t poll_at, polled_at, sample_at;
    int64_t polled_ms;
    bool has_started; /* missing peers and leaders are no longer due to this node's own start */

    /* The sample that is being measured. */
    uint64_t began_at;
    struct history_reading began;
    struct history_state state;
    struct history_trend trend; /* of the samples before it */

    struct buf records[HISTORY_STREAMS]; /* for the next work */
    uint64_t last_event_id;
    struct rate_limit early_samples, event_writes;
    bool sync_due, start_noted, stop_noted, stop_written;
    int error; /* of the last work that opened or wrote the file */

    struct history_query query[HISTORY_QUERIES_MAX];
    uint32_t queries;
    struct history_calls calls;
};

static struct history *history_of(const struct node *n)
{
    return n->feature[FEATURE_HISTORY];
}

struct history_calls *history_calls_of(struct node *n)
{
    return &history_of(n)->calls;
}

static uint64_t interval(const struct node *n)
{
    return node_is_small(n) ? INTERVAL_SMALL : INTERVAL;
}

static bool admits_extra(const struct node *n, struct rate_limit *limit)
{
    return rate_limit_admit(limit, n->now, EXTRA_INTERVALS * interval(n), EXTRA_BURST);
}

static int64_t wall_ms_at(const struct node *n, uint64_t at)
{
    return n->wall_ms - (int64_t)(n->now / MS - at / MS);
}

/* Returns the buffer for new records. If a work hangs, records beyond the limit are dropped. */
static struct buf *records_of(struct history *h, enum history_stream stream)
{
    if (h->records[stream].size > HISTORY_BACKLOG_BYTES_MAX) buf_clear(&h->records[stream]);
    return &h->records[stream];
}

/* ---- samples ---- */

/* Appends the sample from h->began_at until `end_at` to `records`, and sets *reading. */
static struct history_sample measure(struct history *h, uint64_t end_at,
                                     struct history_reading *reading, struct buf *records)
{
    struct node *n = h->node;
    history_read(n, reading);
    struct history_sample s = history_sample_between(&h->began, reading, &h->state);
    history_sample_put(records, wall_ms_at(n, h->began_at), wall_ms_at(n, end_at), &s);
    return s;
}

static void end_sample(struct history *h, uint64_t end_at)
{
    struct history_reading reading;
    h->sync_due = true;
    if (end_at / MS == h->began_at / MS) return;
    struct history_sample s = measure(h, end_at, &reading, records_of(h, HISTORY_SAMPLES));
    history_trend_add(&h->trend, wall_ms_at(h->node, h->began_at), wall_ms_at(h->node, end_at), &s);
    history_trend_add_incidents(&h->trend, h->node);
    h->began = reading;
    h->began_at = end_at;
}

static void add_gap(struct history *h, enum history_condition why, int64_t from_ms, int64_t to_ms)
{
    history_sample_put(records_of(h, HISTORY_SAMPLES), from_ms < to_ms ? from_ms : to_ms, to_ms,
                       &(struct history_sample){1u << why});
    history_trend_add(&h->trend, from_ms, to_ms, &(struct history_sample){1u << why});
}

static bool is_same_trouble(const struct history_state *a, const struct history_state *b)
{
    return a->conditions == b->conditions && memcmp(a->lost, b->lost, sizeof a->lost) == 0;
}

/* Makes `worst` cover `s` too. */
static void merge_state(struct history_state *worst, const struct history_state *s)
{
    worst->conditions |= s->conditions;
    if (worst->conditions >> HISTORY_OUTAGE & 1) worst->conditions &= ~(1u << HISTORY_UNREACHABLE);
    if (s->leaderless > worst->leaderless) worst->leaderless = s->leaderless;
    if (s->slow_sync_us > worst->slow_sync_us) worst->slow_sync_us = s->slow_sync_us;
    if (s->lost_count <= worst->lost_count) return;
    worst->lost_count = s->lost_count;
    memcpy(worst->lost, s->lost, sizeof worst->lost);
}

static void poll_state(struct history *h)
{
    struct node *n = h->node;
    if (n->now - h->polled_at > PAUSE_MIN) {
        end_sample(h, h->polled_at > h->began_at ? h->polled_at : h->began_at);
        add_gap(h, HISTORY_PAUSED, wall_ms_at(n, h->polled_at), n->wall_ms);
        h->began_at = n->now;
        return; /* the peers' messages are not read yet, so all of them look unreachable */
    }
    struct history_state state = history_state_now(n);
    h->has_started |= n->now - n->lifecycle.started_at >= STARTUP_GRACE ||
                      (n->lifecycle.active && !state.lost_count && !state.leaderless);
    if (!h->has_started)
        state = (struct history_state){state.conditions &
                                           ~(1u << HISTORY_OUTAGE | 1u << HISTORY_UNREACHABLE),
                                       .slow_sync_us = state.slow_sync_us};
    if (node_every(n, &h->sample_at, interval(n)) ||
        (!is_same_trouble(&state, &h->state) && admits_extra(n, &h->early_samples))) {
        end_sample(h, n->now);
        h->state = state;
    }
    merge_state(&h->state, &state);
}

/* ---- events ---- */

/* Returns true if two events of groups differ only in their numbers. */
static bool are_similar(const struct logged_event *a, const struct logged_event *b)
{
    if (a->group < 0 || b->group < 0) return false;
    for (const char *x = a->text, *y = b->text;; x++, y++) {
        while (isdigit((unsigned char)*x)) x++;
        while (isdigit((unsigned char)*y)) y++;
        if (*x != *y || !*x) return *x == *y;
    }
}

/* Copies the new events. A failure usually hits many groups, so similar events become one. */
static void copy_events(struct history *h)
{
    struct node *n = h->node;
    uint64_t first = h->last_event_id + 1, last = event_log_last_id(n);
    bool folded[EVENT_LOG_ENTRIES] = {0};
    char text[sizeof(struct logged_event){0}.text + 64];
    if (last >= first + EVENT_LOG_ENTRIES) first = last - EVENT_LOG_ENTRIES + 1;
    for (uint64_t id = first; id <= last; id++) {
        const struct logged_event *e = event_log_get(n, id);
        unsigned similar = 0;
        if (folded[id - first]) continue;
        for (uint64_t later = id + 1; later <= last; later++)
            if (are_similar(e, event_log_get(n, later))) folded[later - first] = true, similar++;
        snprintf(text, sizeof text, similar ? "%s (and %u similar)" : "%s", e->text, similar);
        history_event_put(records_of(h, HISTORY_EVENTS), e->at_ms, e->kind, text);
    }
    h->last_event_id = last;
    if (first <= last && !h->sync_due) h->sync_due = admits_extra(n, &h->event_writes);
}

/* The incidents have their own rate limits. */
static void copy_incidents(struct history *h, enum trouble_set set)
{
    SCOPED_BUF records = {0};
    history_incidents_put(&records, h->node, set);
    if (!records.size) return;
    buf_append_bytes(records_of(h, HISTORY_EVENTS), buf_bytes(&records));
    h->sync_due = true;
}

static void note_clock_jump(struct history *h)
{
    struct node *n = h->node;
    long long jump_ms = wall_ms_at(n, h->polled_at) - h->polled_ms;
    if (jump_ms < CLOCK_JUMP_MS && jump_ms > -CLOCK_JUMP_MS) return;
    event_log_add(n, "clock", -1, -1, "this node's time jumped %s by %lld s",
                  jump_ms > 0 ? "forward" : "back", (jump_ms > 0 ? jump_ms : -jump_ms) / 1000);
}

/* Returns the reason that the previous run has left for an exit of this kind, or NULL. */
static const char *exit_reason(const struct history *h, const char *kind, int64_t *at_ms)
{
    char *rest;
    *at_ms = strtoll(h->work.exit, &rest, 10);
    bool matches = *at_ms > 0 && *rest == ' ' && bytes_starts_with(bytes_str(rest + 1), kind);
    return matches ? rest + 1 + strlen(kind) : NULL;
}

/* Records how the previous run has ended, and the gap since then. */
static void note_previous_exit(struct history *h, struct history_stamp previous, int64_t started_ms)
{
    char text[sizeof h->work.exit + 32];
    struct buf *events = records_of(h, HISTORY_EVENTS);
    int64_t at_ms;
    const char *reason = exit_reason(h, EVENT_LOG_RESTART, &at_ms);
    if (reason) {
        snprintf(text, sizeof text, "this node restarted itself:%s", reason);
        history_event_put(events, at_ms, "stop", text);
        if (!strstr(reason, EVENT_LOG_FOUNDING)) add_gap(h, HISTORY_STOPPED, at_ms, started_ms);
        return;
    }
    if (previous.written_ms)
        add_gap(h, previous.stopping ? HISTORY_STOPPED : HISTORY_CRASHED, previous.written_ms,
                started_ms);
    if ((reason = exit_reason(h, EVENT_LOG_FATAL, &at_ms))) {
        snprintf(text, sizeof text, "this node stopped itself:%s", reason);
        history_event_put(events, at_ms, "fatal", text);
    } else if (previous.written_ms && !previous.stopping) {
        history_event_put(events, previous.written_ms, "crash",
                          "this node's last record before an unclean stop; if the node ended "
                          "itself, its log has the reason");
    }
}

static void note_start(struct history *h, struct history_stamp previous)
{
    int64_t started_ms = wall_ms_at(h->node, h->node->lifecycle.started_at);
    h->trend = h->work.trend;
    note_previous_exit(h, previous, started_ms);
    history_event_put(records_of(h, HISTORY_EVENTS), started_ms, "start",
                      "this node started, version " SYNOD_VERSION);
    h->start_noted = h->sync_due = true;
}

static void note_stop(struct history *h)
{
    struct node *n = h->node;
    copy_events(h);
    copy_incidents(h, TROUBLE_UNSTORED);
    history_event_put(records_of(h, HISTORY_EVENTS), n->wall_ms, "stop",
                      n->storage.restart_requested ? "this node is shutting down to restart itself"
                                                   : "this node is shutting down on request");
    end_sample(h, n->now);
    h->stop_noted = true;
}

/* ---- work on the file ---- */

static void read_exit_file(struct io *io, struct file_work *w)
{
    struct io_file *file;
    w->has_exit_file = io_file_open(io, EVENT_LOG_EXIT_FILE, 0, &file) == 0;
    if (!w->has_exit_file) return;
    int64_t size = io_file_read_blocking(io, file, w->exit, sizeof w->exit - 1, 0);
    w->exit[size > 0 ? size : 0] = 0;
    io_file_close(io, file);
}

static void work_run(void *ctx)
{
    struct history *h = ctx;
    struct file_work *w = &h->work;
    for (enum history_stream i = 0; i < HISTORY_STREAMS; i++)
        history_file_append(h->file, i, buf_bytes(&w->records[i]));
    if (w->syncs) {
        w->context.error = history_file_open(h->file, w->may_create, &w->previous_run);
        w->is_open = !w->context.error;
        if (w->is_open) w->context.error = history_file_sync(h->file, w->stamp);
    }
    if (w->is_first) history_trend_load(&w->trend, h->file, w->context.now_ms);
    if (w->is_first)
        read_exit_file(h->node->io, w);
    else if (w->has_exit_file && w->syncs && !w->context.error) /* its event is durable now */
        w->has_exit_file = false, (void)io_file_remove(h->node->io, EVENT_LOG_EXIT_FILE);
    if (w->has_query) history_report(h->file, &w->query.range, &w->context, &w->report);
}

static void log_file_error(struct history *h, int error)
{
    if (error && !h->error)
        node_log(h->node, LOG_LEVEL_WARN,
                 "cannot write the file '" NODE_HISTORY_FILE "' in the data directory: %s; this "
                 "node keeps its latest history in memory and retries; check the disk",
                 strerror(-error));
    if (!error && h->error)
        node_log(h->node, LOG_LEVEL_INFO, "this node writes its history to disk again");
    h->error = error;
}

static void free_buffers(struct file_work *w)
{
    for (int i = 0; i < HISTORY_STREAMS; i++) buf_deinit(&w->records[i]);
    buf_deinit(&w->unfinished), buf_deinit(&w->incidents), buf_deinit(&w->report);
}

static void work_start(struct history *h);

static void work_done(void *ctx)
{
    struct history *h = ctx;
    struct file_work *w = &h->work;
    node_begin_event(h->node);
    if (h->node->lifecycle.dead) return;
    log_file_error(h, w->context.error);
    if (!h->start_noted) note_start(h, w->previous_run);
    h->stop_written |= w->syncs && w->stamp.stopping;
    if (w->has_query) history_answer(h->node, &w->query, buf_bytes(&w->report));
    free_buffers(w);
    w->running = false;
    work_start(h);
}

/* The history must not take the space that the WAL and the flushes need. */
static bool has_space_for_file(struct node *n)
{
    struct wal_stats wal;
    wal_stats(n->wal, &wal);
    uint64_t needed = wal.reserve_bytes + 2 * wal.segment_bytes + n->config.history_bytes;
    return !n->wal_status.full && io_disk_free_bytes(n->io) >= (int64_t)needed;
}

static void take_query(struct history *h)
{
    struct file_work *w = &h->work;
    struct history_reading unused;
    w->query = h->query[0];
    memmove(h->query, h->query + 1, --h->queries * sizeof *h->query);
    measure(h, h->node->now, &unused, &w->unfinished);
    w->context.unfinished = buf_bytes(&w->unfinished);
    history_incidents_put(&w->incidents, h->node, TROUBLE_ALL);
    w->context.incidents = buf_bytes(&w->incidents);
}

/* The first work only opens the file. Nothing is written before the gap since the previous run,
 * because that write would hide how the run has ended. */
static void work_start(struct history *h)
{
    struct node *n = h->node;
    struct file_work *w = &h->work;
    if (w->running || (h->start_noted && !h->sync_due && !h->queries)) return;
    w->work = (struct io_work){work_run, work_done, h};
    w->running = true;
    w->is_first = !h->start_noted;
    w->syncs = h->sync_due || !h->start_noted;
    w->may_create = w->syncs && !w->is_open && has_space_for_file(n);
    w->stamp = (struct history_stamp){n->wall_ms, h->stop_noted && h->start_noted};
    w->context = (struct history_context){n->identity.node, n->wall_ms, (int64_t)(interval(n) / MS),
                                          .error = h->error};
    w->has_query = h->start_noted && h->queries;
    if (w->has_query) take_query(h);
    for (int i = 0; i < HISTORY_STREAMS && h->start_noted; i++)
        buf_move(&w->records[i], &h->records[i]);
    h->sync_due = false;
    io_work(n->io, &w->work);
}

bool history_enqueue(struct node *n, const struct history_query *q)
{
    struct history *h = history_of(n);
    if (!h->file || h->queries == HISTORY_QUERIES_MAX) return false;
    h->query[h->queries++] = *q;
    node_schedule_tick(n, n->now);
    return true;
}

/* ---- the feature's table ---- */

static void tick(struct node *n)
{
    struct history *h = history_of(n);
    history_calls_tick(n);
    if (!h->file) return;
    if (!h->poll_at) {
        h->began_at = n->lifecycle.started_at;
        h->sample_at = h->began_at + interval(n);
        h->polled_at = n->now, h->polled_ms = n->wall_ms;
    }
    if (node_every(n, &h->poll_at, POLL_EVERY)) {
        note_clock_jump(h);
        poll_state(h);
        copy_events(h);
        h->polled_at = n->now, h->polled_ms = n->wall_ms;
    }
    if (h->queries) copy_events(h); /* an operator looks for an event right after it */
    copy_incidents(h, TROUBLE_DUE);
    if (n->frontend.shutdown.stopping && !h->stop_noted) note_stop(h);
    work_start(h);
}

static void diagnose(struct node *n, struct diagnosis *d)
{
    struct history *h = history_of(n);
    struct history_trend trend = h->trend;
    struct history_reading reading;
    if (!h->poll_at) return;
    history_read(n, &reading);
    struct history_sample unfinished = history_sample_between(&h->began, &reading, &h->state);
    history_trend_add(&trend, wall_ms_at(n, h->began_at), n->wall_ms, &unfinished);
    history_trend_add_incidents(&trend, n);
    history_trend_diagnose(&trend, d);
}

static bool delays_shutdown(struct node *n)
{
    return history_of(n)->file && !history_of(n)->stop_written;
}

static void init(struct node *n)
{
    struct history *h = n->feature[FEATURE_HISTORY] = mem_zalloc(sizeof *h);
    h->node = n;
    list_init(&h->calls.waiting);
    if (n->config.history_bytes) h->file = history_file_new(n->io, n->config.history_bytes);
}

static void free_history(struct node *n)
{
    struct history *h = history_of(n);
    if (h->file) history_file_free(h->file);
    free_buffers(&h->work);
    for (int i = 0; i < HISTORY_STREAMS; i++) buf_deinit(&h->records[i]);
    mem_free(h);
}

static const struct feature history_feature = {.init = init,
                                               .stop = history_calls_free,
                                               .free = free_history,
                                               .tick = tick,
                                               .commands = history_handlers,
                                               .diagnose = diagnose,
                                               .on_notice = history_on_notice,
                                               .delays_shutdown = delays_shutdown};
EXTENSION_ADD(features, history_feature);
