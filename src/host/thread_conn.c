/* Connections on I/O threads: when they move there and back, and how a thread's reports reach
 * conn.c. To conn.c, a thread is a poller whose connections have no TLS.
 *
 *   ON_LOOP -> LEAVING -> ON_THREAD -> RETURNING -> ON_LOOP
 *
 * A connection leaves the event loop when it is about to send and its earlier output is sent, so
 * idle connections never move. It is LEAVING until the poller has finished with it. It may be
 * recalled at any time, and is RETURNING until the thread has released it. No read or send starts
 * in these two states, and neither waits for the remote end.
 *
 * Threads serve only open connections. Closing recalls a connection, and the event loop then
 * flushes and closes it like any other. Outside host_run, all connections are on the event loop. */
#include "base/assert.h"
#include "base/mem.h"
#include "host/internal.h"
#include "host/io_thread.h"

#include <errno.h>
#include <stdio.h>

#define PERIOD_NS (250 * 1000000ull) /* the time over which the load is measured */
/* Threads raise the total CPU time. The lower limit applies to that total, so a load that stops the
 * threads cannot start them again. */
#define START_LOOP_PERCENT 60
#define STOP_TOTAL_PERCENT 40
/* With few clients, a thread has nothing to do in parallel, and only adds latency. */
#define START_CLIENTS 8
#define STOP_CLIENTS  4
#define STOP_PERIODS  4 /* consecutive periods of low load */
/* Moving costs about as much as a few sends, so short-lived connections stay on the event loop. */
#define SENDS_BEFORE_MOVE 8
/* The event loop is the limit beyond four threads, or six with TLS. */
#define AUTOMATIC_THREADS_MAX 6

struct thread_slot {
    struct io_thread *thread;
    unsigned conns; /* connections that the thread has not released */
    size_t memory;  /* the part of io.input_memory that holds the thread's reports */
};

struct host_threads {
    struct host_thread_options options;
    struct thread_slot slot[HOST_THREADS_MAX];
    struct list leaving, lent; /* connections that are LEAVING, and those that are ON_THREAD */
    bool stopping;             /* host_run is about to return, so no handler may be called */

    /* The current period of measurement: its number and start, the CPU times at its start, and the
     * connections that have sent in it. */
    uint32_t period;
    uint64_t period_at, loop_cpu_ns, threads_cpu_ns;
    unsigned clients;
    unsigned calm_periods;
    bool start_failed;
};

/* ---- moving ---- */

static void lend(struct host *h, struct conn *c)
{
    struct host_threads *ts = h->threads;
    struct thread_slot *least = ts->slot;
    for (unsigned i = 1; i < ts->options.count; i++)
        if (ts->slot[i].conns < least->conns) least = &ts->slot[i];
    least->conns++;
    h->stats.thread_connections++;
    list_push(&ts->lent, &c->lent.link);
    c->place = CONN_ON_THREAD;
    c->lent.thread = least->thread;
    c->lent.socket =
        io_thread_adopt(least->thread, c->fd, tls_conn_session(c), c->io.handler->ended, c);
    c->lent.paused = c->lent.stalled = false;
    thread_conn_update_pause(c);
}

/* Gives the connection back to the event loop's poller. */
static void take_back(struct host *h, struct conn *c)
{
    c->place = CONN_ON_LOOP;
    c->send_busy = false;
    if (c->state == CONN_DEAD) return;
    h->ops->attach(h, c);
    conn_make_ready(h, c);
    conn_dirty(&h->io, &c->io);
}

void thread_conn_recall(struct conn *c)
{
    if (c->place != CONN_ON_THREAD) return;
    c->place = CONN_RETURNING;
    list_remove(&c->lent.link);
    io_thread_release(c->lent.thread, c->lent.socket);
    c->lent.socket = NULL;
}

static void recall_all(struct host *h)
{
    struct host_threads *ts = h->threads;
    while (!list_empty(&ts->lent))
        thread_conn_recall(LIST_OF(ts->lent.next, struct conn, lent.link));
    for (struct list *link; (link = list_pop(&ts->leaving));)
        take_back(h, LIST_OF(link, struct conn, lent.link));
}

static void recall_at_random(struct host *h, struct conn *c)
{
    if (h->fault.move_one_in && prng_below(&h->prng, h->fault.move_one_in) == 0)
        thread_conn_recall(c);
}

static bool may_lend(const struct conn *c)
{
    return c->state == CONN_OPEN && !c->eof && !c->error && (!c->tls || c->io.tls);
}

void thread_conn_place(struct host *h, struct conn *c)
{
    struct host_threads *ts = h->threads;
    if (ts->options.handler && c->io.handler != ts->options.handler) return;
    if (ts->options.automatic && c->lent.sends < SENDS_BEFORE_MOVE) {
        c->lent.sends++;
        return;
    }
    ts->clients += c->lent.period != ts->period;
    c->lent.period = ts->period;
    if (c->place != CONN_ON_LOOP || !h->stats.threads_active || ts->stopping) return;
    if (c->io.sending || !may_lend(c)) return;
    h->ops->detach(h, c);
    if (!c->ops_in_flight) return lend(h, c);
    c->place = CONN_LEAVING;
    list_push(&ts->leaving, &c->lent.link);
}

static void finish_leaving(struct host *h)
{
    struct list *leaving = &h->threads->leaving;
    LIST_FOR_EACH_SAFE (struct conn, c, leaving, lent.link) {
        if (c->ops_in_flight) continue;
        list_remove(&c->lent.link);
        if (may_lend(c)) {
            lend(h, c);
            conn_dirty(&h->io, &c->io);
        } else {
            take_back(h, c);
        }
    }
}

/* ---- reading and sending ---- */

void thread_conn_update_pause(struct conn *c)
{
    if (c->place != CONN_ON_THREAD || c->lent.paused == !conn_reading(c)) return;
    c->lent.paused = !c->lent.paused;
    io_thread_pause(c->lent.socket, c->lent.paused);
}

void thread_conn_read(struct conn *c)
{
    thread_conn_update_pause(c);
    if (c->place != CONN_ON_THREAD || !c->lent.stalled) return;
    c->lent.stalled = false;
    io_thread_resume(c->lent.thread, c->lent.socket);
}

void thread_conn_send(struct host *h, struct conn *c)
{
    c->send_busy = true;
    h->stats.thread_writes++;
    io_thread_send(c->lent.thread, c->lent.socket, buf_bytes(&c->sending));
    recall_at_random(h, c);
}

static void on_input(struct host *h, struct conn *c, struct bytes in)
{
    h->stats.reads++;
    h->stats.thread_reads++;
    if (c->state != CONN_OPEN || c->error) return;
    h->threads->stopping ? conn_deliver_later(c, in) : conn_deliver(c, in);
    thread_conn_update_pause(c);
}

static void on_report(struct host *h, struct thread_slot *slot, const struct io_report *r,
                      struct bytes in)
{
    struct conn *c = r->owner;
    switch (r->kind) {
    case REPORT_INPUT: on_input(h, c, in); break;
    case REPORT_SENT:
        c->send_busy = c->sent + r->size < c->sending.size;
        conn_sent(c, r->size);
        break;
    case REPORT_STALLED:
        c->lent.stalled = true;
        conn_make_ready(h, c);
        break;
    case REPORT_END: conn_eof(c); break;
    case REPORT_ERROR: conn_broken(c, r->error); break;
    case REPORT_TLS_FAILED:
        if (c->state == CONN_OPEN && !h->threads->stopping)
            tls_conn_fail(h, c);
        else
            conn_broken(c, -EPROTO);
        break;
    case REPORT_RELEASED:
        slot->conns--;
        h->stats.thread_connections--;
        if (c->tls) tls_conn_continue(c, r->size);
        take_back(h, c);
        break;
    }
    recall_at_random(h, c);
}

static void account(struct host *h, struct thread_slot *slot, size_t memory)
{
    h->io.input_memory += memory - slot->memory;
    slot->memory = memory;
}

static void collect(struct host *h, struct thread_slot *slot, bool wait)
{
    size_t memory;
    struct reader reports = reader_of(io_thread_take_reports(slot->thread, wait, &memory));
    account(h, slot, memory);
    while (reader_remaining(&reports)) {
        struct io_report r;
        memcpy(&r, reports.at, sizeof r);
        struct bytes in = {reports.at + sizeof r, r.kind == REPORT_INPUT ? r.size : 0};
        reports.at = in.data + in.size;
        on_report(h, slot, &r, in);
    }
    io_thread_limit_reads(slot->thread, host_read_bytes(h));
    if (slot->conns) return;
    io_thread_trim(slot->thread);
    account(h, slot, 0);
}

void threads_collect(struct host *h)
{
    struct host_threads *ts = h->threads;
    for (unsigned i = 0; i < ts->options.count; i++)
        if (ts->slot[i].conns) collect(h, &ts->slot[i], false);
}

void threads_submit(struct host *h)
{
    for (unsigned i = 0; i < h->threads->options.count; i++)
        io_thread_submit(h->threads->slot[i].thread);
}

void threads_recall_and_flush(struct host *h)
{
    struct host_threads *ts = h->threads;
    ts->stopping = true;
    recall_all(h);
    threads_submit(h);
    for (unsigned i = 0; i < ts->options.count; i++)
        while (ts->slot[i].conns) collect(h, &ts->slot[i], true);
    conn_flush_all(h);
    ts->stopping = false;
}

/* ---- when threads are used ---- */

unsigned host_threads_for_cpus(unsigned cpus)
{
    if (cpus <= 2) return 0;
    return cpus < 4 ? 2 : cpus / 2 < AUTOMATIC_THREADS_MAX ? cpus / 2 : AUTOMATIC_THREADS_MAX;
}

/* Returns 0 or a negative errno. */
static int activate(struct host *h)
{
    int error = 0;
    for (unsigned i = 0; i < h->threads->options.count && !error; i++)
        error = io_thread_start(h->threads->slot[i].thread);
    h->stats.threads_active = !error;
    return error;
}

void threads_adapt(struct host *h, struct host_load load)
{
    struct host_threads *ts = h->threads;
    bool calm = load.loop_percent + load.threads_percent < STOP_TOTAL_PERCENT ||
                load.clients < STOP_CLIENTS;
    ts->calm_periods = calm ? ts->calm_periods + 1 : 0;
    if (h->stats.threads_active) {
        if (ts->calm_periods < STOP_PERIODS) return;
        h->stats.threads_active = false;
        recall_all(h);
    } else if (load.loop_percent >= START_LOOP_PERCENT && load.clients >= START_CLIENTS) {
        int error = activate(h);
        if (error && !ts->start_failed)
            host_log(h, LOG_LEVEL_WARN,
                     "cannot start the I/O threads: %s; this node serves its clients without them; "
                     "raise the limit on threads (ulimit -u, or TasksMax in systemd)",
                     strerror(-error));
        ts->start_failed = error != 0;
    }
}

/* Ends the period of measurement, and returns its load. CPU time is measured instead of waiting
 * time, because more threads cannot help an event loop that waits for a CPU. */
static struct host_load end_period(struct host_threads *ts, uint64_t now)
{
    uint64_t loop_ns = loop_stats_cpu_ns(), threads_ns = 0, elapsed_ns = now - ts->period_at;
    for (unsigned i = 0; i < ts->options.count; i++)
        threads_ns += io_thread_cpu_ns(ts->slot[i].thread);
    struct host_load load = {(loop_ns - ts->loop_cpu_ns) * 100 / elapsed_ns,
                             (threads_ns - ts->threads_cpu_ns) * 100 / elapsed_ns, ts->clients};
    ts->period++;
    ts->period_at = now;
    ts->loop_cpu_ns = loop_ns;
    ts->threads_cpu_ns = threads_ns;
    ts->clients = 0;
    return load;
}

void threads_step(struct host *h, uint64_t now)
{
    struct host_threads *ts = h->threads;
    finish_leaving(h);
    if (ts->options.automatic && now >= ts->period_at + PERIOD_NS)
        threads_adapt(h, end_period(ts, now));
}

uint64_t threads_deadline(const struct host *h)
{
    bool may_stop = h->threads->options.automatic && h->stats.threads_active;
    return may_stop ? h->threads->period_at + PERIOD_NS : UINT64_MAX;
}

/* ---- creation and destruction ---- */

static void wake_loop(void *ctx)
{
    host_wake(ctx);
}

bool host_configure_threads(struct host *h, const struct host_thread_options *options, char *error,
                            size_t error_size)
{
    ASSERT(!h->threads && options->count <= HOST_THREADS_MAX);
    if (!options->count) return true;
    struct host_threads *ts = h->threads = mem_zalloc(sizeof *ts);
    int failure = 0;
    ts->options = *options;
    ts->period = 1;
    list_init(&ts->leaving);
    list_init(&ts->lent);
    for (unsigned i = 0; i < options->count && !failure; i++)
        if (!(ts->slot[i].thread = io_thread_new(wake_loop, h))) failure = -errno;
    if (!failure && !options->automatic) failure = activate(h);
    h->stats.threads = failure ? 0 : options->count;
    if (!failure) return true;
    (void)snprintf(error, error_size,
                   "cannot start %u I/O threads: %s; raise the limits on threads and open files, "
                   "or start with --io-threads 0",
                   options->count, strerror(-failure));
    threads_free(h);
    return false;
}

void threads_free(struct host *h)
{
    if (!h->threads) return;
    ASSERT(!h->stats.thread_connections);
    for (unsigned i = 0; i < HOST_THREADS_MAX && h->threads->slot[i].thread; i++)
        io_thread_free(h->threads->slot[i].thread);
    mem_free(h->threads);
    h->threads = NULL;
}
