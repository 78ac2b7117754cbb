/* Virtual time, the event queue, and the clocks and event loops of the simulated hosts. */
#include "sim/world/internal.h"
#include "base/array.h"

#include <stdarg.h>

/* maximum delay between an event becoming ready and the iteration that handles it */
#define ITERATION_DELAY_NS (20 * MICROSECOND)
#define ITERATION_COST_MIN MICROSECOND

/* ---- event queue: a binary heap ordered by time, then by creation ---- */

static bool heap_entry_before(const struct heap_entry *a, const struct heap_entry *b)
{
    return a->at != b->at ? a->at < b->at : a->order < b->order;
}

static void heap_push(struct world *w, struct event *e)
{
    ARRAY_RESERVE(w->heap, w->heap_capacity, w->heap_count + 1);
    struct heap_entry p = {e->at, e->order, e};
    size_t i = w->heap_count++;
    for (; i > 0 && heap_entry_before(&p, &w->heap[(i - 1) / 2]); i = (i - 1) / 2)
        w->heap[i] = w->heap[(i - 1) / 2];
    w->heap[i] = p;
}

static struct event *heap_pop(struct world *w)
{
    if (w->heap_count == 0) return NULL;
    struct event *first = w->heap[0].event;
    struct heap_entry p = w->heap[--w->heap_count];
    size_t i = 0;
    for (;;) {
        size_t child = 2 * i + 1;
        if (child >= w->heap_count) break;
        if (child + 1 < w->heap_count && heap_entry_before(&w->heap[child + 1], &w->heap[child]))
            child++;
        if (heap_entry_before(&p, &w->heap[child])) break;
        w->heap[i] = w->heap[child];
        i = child;
    }
    if (w->heap_count) w->heap[i] = p;
    return first;
}

struct event *world_event(struct world *w, uint64_t delay, void (*run)(void *ctx), void *ctx)
{
    struct event *e = mem_alloc(sizeof *e);
    ASSERT(delay < UINT64_MAX - w->now);
    *e = (struct event){.at = w->now + delay, .order = w->order++, .run = run, .ctx = ctx};
    heap_push(w, e);
    return e;
}

void world_after(struct world *w, uint64_t delay, void (*fn)(void *ctx), void *ctx)
{
    (void)world_event(w, delay, fn, ctx);
}

/* Returns `w` or the world that is coupled to it, whichever has the next event, or NULL. */
static struct world *next_world(struct world *w)
{
    struct world *other = w->coupled;
    if (other && other->heap_count && (!w->heap_count || other->heap[0].at < w->heap[0].at))
        return other;
    return w->heap_count ? w : NULL;
}

static void set_time(struct world *w, uint64_t now)
{
    w->now = now;
    if (w->coupled) w->coupled->now = now;
}

bool world_step(struct world *w)
{
    w = next_world(w);
    if (!w) return false;
    struct event *e = heap_pop(w);
    ASSERT(e->at >= w->now);
    if (e->run) {
        set_time(w, e->at);
        w->counts.events++;
        w->hash = hash_mix(w->hash ^ e->at ^ e->order << 40);
        e->run(e->ctx);
    }
    mem_free(e);
    return true;
}

void world_run(struct world *w, uint64_t until, const bool *stop)
{
    struct world *next;
    while (!(stop && *stop) && (next = next_world(w)) && next->heap[0].at <= until)
        (void)world_step(next);
    if (!(stop && *stop) && w->now < until) set_time(w, until);
}

void world_couple(struct world *a, struct world *b)
{
    ASSERT(!a->coupled && !b->coupled);
    world_run(a, b->now, NULL);
    world_run(b, a->now, NULL);
    a->coupled = b;
    b->coupled = a;
}

void world_hash_event(struct world *w, uint64_t kind, uint64_t a, uint64_t b)
{
    w->hash =
        hash_mix(w->hash + kind) ^ hash_mix(a + 0x51ed2701) * 3 ^ hash_mix(b + 0x9e3779b9) * 7;
}

/* ---- clocks ---- */

static uint64_t clock_at(const struct host *h, uint64_t now)
{
    int64_t passed = now > h->clock_since ? (int64_t)(now - h->clock_since) : 0;
    return h->clock_base + (uint64_t)(passed + passed / 1000 * h->clock_ppm / 1000);
}

uint64_t host_clock(struct host *h)
{
    uint64_t reading = clock_at(h, h->w->now + h->skew);
    if (reading > h->clock_last) h->clock_last = reading;
    return h->clock_last;
}

/* A stopped clock runs again from the end of the host's pause. */
static void set_pause_end(struct host *h, uint64_t at)
{
    h->paused_until = at;
    h->clock_since = u64_min(h->clock_since, u64_max(at, h->w->now));
}

/* Returns the virtual time in ns until the host's clock shows `reading`. */
static uint64_t host_until(struct host *h, uint64_t reading)
{
    uint64_t clock = host_clock(h);
    if (reading <= clock) return h->skew;
    if (reading - clock > 3600 * SECOND)
        return 3600 * SECOND; /* the next iteration computes the deadline again */
    return h->skew + (uint64_t)((double)(reading - clock) * 1e6 / (1e6 + h->clock_ppm)) + 1000;
}

void world_set_rate(struct world *w, uint32_t host, int32_t ppm)
{
    struct host *h = w->host[host];
    ASSERT(h->depth == 0);
    h->clock_base = clock_at(h, w->now);
    h->clock_since = u64_max(h->clock_since, w->now);
    h->clock_ppm = ppm;
    host_ready(h); /* its timer was computed with the old rate */
}

void world_wall_jump(struct world *w, uint32_t host, int64_t ms)
{
    w->host[host]->wall_offset_ms += ms;
}

void world_wall_set_synchronized(struct world *w, uint32_t host, bool synchronized)
{
    w->host[host]->is_unsynchronized = !synchronized;
}

int64_t world_wall_error_ms(const struct world *w, uint32_t host)
{
    return w->host[host]->wall_offset_ms;
}

uint64_t host_stall(struct host *h)
{
    struct world *w = h->w;
    /* limits the total stall of an iteration that reads the clock often */
    bool late = h->skew >= 2 * h->cpu.stall_ns;
    if (late || !h->cpu.stall_ppm || !prng_chance(&w->random, h->cpu.stall_ppm)) return 0;
    w->counts.stalls++;
    return prng_below(&w->random, h->cpu.stall_ns);
}

static uint64_t io_now_sim(struct io *io)
{
    struct host *h = host_of(io);
    if (h->depth && !h->dead) h->skew += host_stall(h);
    return host_clock(h);
}

static int64_t io_wall_sim(struct io *io)
{
    struct host *h = host_of(io);
    if (h->wall_read_at < h->w->now + h->skew) h->wall_read_at = h->w->now + h->skew;
    return WORLD_EPOCH_MS + (int64_t)((h->w->now + h->skew) / MILLISECOND) + h->wall_offset_ms;
}

static bool io_wall_is_synchronized_sim(struct io *io)
{
    return !host_of(io)->is_unsynchronized;
}

static uint64_t io_random_sim(struct io *io)
{
    return prng_u64(&host_of(io)->random);
}

static void io_wake_sim(struct io *io)
{
    struct host *h = host_of(io);
    h->woken = true;
    host_ready(h);
}

static void io_loop_stats_sim(struct io *io, struct io_loop_stats *out)
{
    if (!out) return;
    out->cpu_ns = host_of(io)->cpu_ns + host_of(io)->cpu.extra_ns;
    out->busy_ns = host_of(io)->busy_ns;
}

const struct io_ops world_ops = {
    .now = io_now_sim,
    .wall_ms = io_wall_sim,
    .wall_is_synchronized = io_wall_is_synchronized_sim,
    .random = io_random_sim,
    .wake = io_wake_sim,
    .listen = net_listen,
    .unlisten = net_unlisten,
    .connect = net_connect,
    .conn_close = net_close,
    .conn_pause = net_pause,
    .conn_has_ended = net_has_ended,
    .conn_dirty = net_dirty,
    .file_open = disk_open,
    .file_close = disk_close,
    .file_size = disk_size,
    .file_write = disk_write,
    .file_read = disk_read,
    .file_read_blocking = disk_read_now,
    .file_write_blocking = disk_write_now,
    .file_rename = disk_rename,
    .file_remove = disk_remove,
    .file_list = disk_list,
    .disk_free_bytes = disk_free_bytes,
    .work = disk_work,
    .loop_stats = io_loop_stats_sim,
};

/* ---- event loop iterations ---- */

static void host_iteration(void *ctx);

static void host_schedule_iteration(struct host *h, uint64_t at)
{
    struct world *w = h->w;
    if (at < h->paused_until) at = h->paused_until;
    if (at < h->busy_until) at = h->busy_until;
    if (at < w->now) at = w->now;
    if (h->next_iteration && h->next_iteration->at <= at) return;
    event_cancel(&h->next_iteration);
    h->next_iteration = world_event(w, at - w->now, host_iteration, h);
}

void host_ready(struct host *h)
{
    if (!h->running || h->dead || h->interrupted || h->depth)
        return; /* a running iteration checks for more work when it ends */
    host_schedule_iteration(h, h->w->now + 1 + prng_below(&h->w->random, ITERATION_DELAY_NS));
}

/* Runs the handlers of up to 256 ready events. Returns false if a stall interrupted the iteration,
 * which then continues later. */
static bool host_handlers(struct host *h)
{
    struct world *w = h->w;
    for (uint32_t count = 0; !h->dead && count < 256; count++) {
        uint64_t stall = host_stall(h);
        if (stall) {
            h->interrupted = true;
            h->busy_until = w->now + h->skew + stall;
            return false;
        }
        if (disk_handle(h)) continue;
        struct conn *c = net_ready(h);
        if (!c) break;
        net_handle(h, c);
    }
    return true;
}

/* Cleans up after a program that ended itself, and calls the `died` callback. */
static void host_died(struct host *h)
{
    struct world *w = h->w;
    event_cancel(&h->next_iteration);
    if (w->options.died) w->options.died(w->options.ctx, h->id);
}

static bool host_has_more(const struct host *h)
{
    return h->woken || !list_empty(&h->ready) || !list_empty(&h->finished);
}

static void host_iteration(void *ctx)
{
    struct host *h = ctx;
    struct world *w = h->w;
    uint64_t deadline = UINT64_MAX;

    h->next_iteration = NULL;
    if (!h->running || h->dead) return;
    if (w->now < h->paused_until || w->now < h->busy_until) {
        host_schedule_iteration(h, w->now);
        return;
    }
    world_enter(w, h->id);
    h->interrupted = false;
    bool complete = host_handlers(h);
    if (!h->dead && complete) {
        h->woken = false;
        if (h->io.client.end_iteration)
            deadline = h->io.client.end_iteration(h->io.client.ctx, io_now_sim(&h->io));
        w->counts.iterations++;
    }
    uint64_t wait = deadline == UINT64_MAX ? UINT64_MAX : host_until(h, deadline);
    if (!h->dead && complete) {
        net_flush(h);
        disk_start(h);
        h->busy_until =
            w->now + h->skew + ITERATION_COST_MIN + prng_below(&w->random, h->cpu.iteration_ns);
        h->busy_ns += h->busy_until - w->now;
        h->cpu_ns += h->busy_until - w->now - h->skew;
    }
    uint64_t end = w->now + h->skew;
    h->depth--;
    h->skew = 0;
    trace_use(NULL);
    net_free_closed(h);
    if (h->dead) {
        host_died(h);
        return;
    }
    if (!complete) {
        host_schedule_iteration(h, h->busy_until);
        return;
    }
    if (host_has_more(h))
        host_schedule_iteration(h, end);
    else if (wait != UINT64_MAX)
        host_schedule_iteration(h, w->now + wait);
    if (w->options.after_iteration) w->options.after_iteration(w->options.ctx, h->id);
}

/* ---- starting and stopping programs ---- */

void world_boot(struct world *w, uint32_t host)
{
    struct host *h = w->host[host];
    ASSERT(!h->running && !h->dead && h->depth == 0);
    h->running = h->powered = true;
    h->io.client = (struct io_client){0};
    set_pause_end(h, 0);
    /* A stalled process runs ahead of the world, and may have stored that time before a kill. */
    h->busy_until = h->starts_at = h->wall_read_at > w->now ? h->wall_read_at : w->now;
    h->trace.count = 0;
    for (uint32_t from = 0; from < w->options.hosts; from++) net_unblocked(w, from, host);
}

void world_enter(struct world *w, uint32_t host)
{
    struct host *h = w->host[host];
    if (h->depth++ == 0) {
        h->skew = h->starts_at > w->now ? h->starts_at - w->now : 0;
        trace_use(&h->trace);
    }
}

void world_leave(struct world *w, uint32_t host)
{
    struct host *h = w->host[host];
    ASSERT(h->depth > 0);
    if (--h->depth) return;
    trace_use(NULL);
    if (!h->dead) {
        net_flush(h);
        disk_start(h);
        if (h->busy_until < w->now + h->skew) h->busy_until = w->now + h->skew;
    }
    h->skew = 0;
    net_free_closed(h);
    if (!h->dead) host_ready(h);
}

void world_die(struct world *w, uint32_t host)
{
    struct host *h = w->host[host];
    if (!h->running || h->dead) return;
    h->dead = true;
    disk_crash(h);
    world_hash_event(w, 'D', host, h->depth);
    world_log(w, host, "process ended");
}

void world_reap(struct world *w, uint32_t host, enum world_death how)
{
    struct host *h = w->host[host];
    ASSERT(h->dead && h->depth == 0);
    net_reap(h, how);
    disk_reap(h);
    event_cancel(&h->next_iteration);
    h->running = h->dead = h->interrupted = h->woken = false;
    h->powered = how != WORLD_POWER;
    h->io.client = (struct io_client){0};
    if (how == WORLD_POWER) { /* The monotonic clock counts from boot, so it restarts. */
        h->clock_last = 0;
        h->clock_base = world_draw(w, SECOND, 1000 * SECOND);
        h->clock_since = w->now;
    }
}

bool world_dead(const struct world *w, uint32_t host)
{
    return w->host[host]->dead;
}

void world_pause(struct world *w, uint32_t host, uint64_t duration)
{
    struct host *h = w->host[host];
    set_pause_end(h, w->now + duration);
    if (h->interrupted && !h->dead) /* its iteration may be waiting for a longer pause to end */
        host_schedule_iteration(h, w->now);
    else
        host_ready(h);
}

void world_pause_with_clock(struct world *w, uint32_t host, uint64_t duration)
{
    struct host *h = w->host[host];
    world_pause(w, host, duration);
    h->clock_base = clock_at(h, w->now);
    h->clock_since = h->paused_until;
}

void world_resume(struct world *w, uint32_t host)
{
    struct host *h = w->host[host];
    if (h->paused_until <= w->now) return;
    set_pause_end(h, w->now);
    event_cancel(&h->next_iteration);
    if (h->running && !h->dead) host_schedule_iteration(h, w->now);
}

bool world_paused(const struct world *w, uint32_t host)
{
    return w->host[host]->paused_until > w->now;
}

bool world_stalled(const struct world *w, uint32_t host)
{
    const struct host *h = w->host[host];
    return h->busy_until > w->now + ITERATION_COST_MIN + h->cpu.iteration_ns;
}

/* ---- setup and accessors ---- */

static void host_line(void *ctx, const char *line)
{
    struct host *h = ctx;
    if (h->w->options.line) h->w->options.line(h->w->options.ctx, h->id, line);
}

static struct host *host_new(struct world *w, uint32_t id)
{
    struct host *h = mem_zalloc(sizeof *h);
    h->io.ops = &world_ops;
    h->w = w;
    h->id = id;
    h->clock_base = world_draw(w, SECOND, 100000 * SECOND);
    prng_init(&h->random, prng_u64(&w->random));
    struct list *const heads[] = {&h->conns,     &h->ready,   &h->dirty,   &h->closed_conns,
                                  &h->listeners, &h->files,   &h->handles, &h->queued,
                                  &h->inflight,  &h->finished};
    for (size_t i = 0; i < COUNT_OF(heads); i++) list_init(heads[i]);
    h->disk = (struct world_disk){
        .write_ns = 80 * MICROSECOND, .write_jitter_ns = 200 * MICROSECOND, .capacity = 1ull << 32};
    h->cpu = (struct world_cpu){.iteration_ns = 20 * MICROSECOND};
    if (w->options.line) h->trace.sink = host_line;
    h->trace.sink_ctx = h;
    return h;
}

struct world *world_new(const struct world_options *options)
{
    ASSERT(options->hosts > 0 && options->hosts <= WORLD_HOSTS_MAX);
    struct world *w = mem_zalloc(sizeof *w);
    w->options = *options;
    prng_init(&w->random, hash_mix(options->seed ^ 0x776f726c64));
    list_init(&w->streams);
    for (uint32_t i = 0; i < options->hosts; i++) w->host[i] = host_new(w, i);
    w->path = mem_alloc(options->hosts * options->hosts * sizeof *w->path);
    for (struct path *p = w->path; p < w->path + options->hosts * options->hosts; p++) {
        p->link = (struct world_link){
            .latency_ns = 50 * MICROSECOND, .jitter_ns = 100 * MICROSECOND, .ns_per_kib = 1000};
        list_init(&p->streams);
    }
    return w;
}

void world_free(struct world *w)
{
    if (!w) return;
    for (uint32_t i = 0; i < w->options.hosts; i++) ASSERT(!w->host[i]->running);
    if (w->coupled) w->coupled->coupled = NULL;
    net_free(w);
    for (uint32_t i = 0; i < w->options.hosts; i++) {
        disk_free(w->host[i]);
        mem_free(w->host[i]);
    }
    for (size_t i = 0; i < w->heap_count; i++) mem_free(w->heap[i].event);
    mem_free(w->heap);
    mem_free(w->path);
    mem_free(w);
}

uint64_t world_now(const struct world *w)
{
    return w->now;
}

uint64_t world_hash(const struct world *w)
{
    return w->hash;
}

const struct world_counts *world_counts(const struct world *w)
{
    return &w->counts;
}

void world_log(struct world *w, uint32_t host, const char *format, ...)
{
    char text[TRACE_LINE_BYTES];
    va_list args;
    va_start(args, format);
    (void)vsnprintf(text, sizeof text, format, args);
    va_end(args);
    /* The trace is printed if an assertion fails, and also feeds the `line` callback. */
    if (w->host[host]->depth)
        trace_line("%s", text);
    else if (w->options.line)
        w->options.line(w->options.ctx, host, text);
}

struct io *world_io(struct world *w, uint32_t host)
{
    ASSERT(host < w->options.hosts);
    return &w->host[host]->io;
}

struct trace *world_trace(struct world *w, uint32_t host)
{
    return &w->host[host]->trace;
}

struct world_link *world_link(struct world *w, uint32_t from, uint32_t to)
{
    ASSERT(from < w->options.hosts && to < w->options.hosts);
    return &path_of(w, from, to)->link;
}

void world_block(struct world *w, uint32_t from, uint32_t to, bool blocked)
{
    struct world_link *l = world_link(w, from, to);
    bool was = l->blocked;
    l->blocked = blocked;
    if (was && !blocked) net_unblocked(w, from, to);
}

struct world_disk *world_disk(struct world *w, uint32_t host)
{
    return &w->host[host]->disk;
}

struct world_cpu *world_cpu(struct world *w, uint32_t host)
{
    return &w->host[host]->cpu;
}
