/* The event loop, the clocks, and the io_ops table that implements struct io. */
#include "host/internal.h"
#include "base/array.h"
#include "base/assert.h"
#include "base/mem.h"

#include <errno.h>
#include <pthread.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/eventfd.h>
#include <sys/random.h>
#include <sys/resource.h>
#include <sys/timex.h>
#include <time.h>
#include <unistd.h>

uint64_t host_now(void)
{
    struct timespec t;
    (void)clock_gettime(CLOCK_BOOTTIME, &t);
    return (uint64_t)t.tv_sec * 1000000000u + (uint64_t)t.tv_nsec;
}

static uint64_t host_io_now(struct io *io)
{
    (void)io;
    return host_now();
}

/* The call changes nothing and needs no privilege, but a sandbox may reject it. */
static bool host_io_wall_is_synchronized(struct io *)
{
    struct timex t = {};
    return adjtimex(&t) >= 0 && !(t.status & STA_UNSYNC);
}

static int64_t host_io_wall_ms(struct io *io)
{
    (void)io;
    struct timespec t;
    (void)clock_gettime(CLOCK_REALTIME, &t);
    return (int64_t)t.tv_sec * 1000 + t.tv_nsec / 1000000;
}

static uint64_t host_io_random(struct io *io)
{
    return prng_u64(&host_of(io)->prng);
}

/* Wakes the event loop. `wake_sent` saves the system call while an earlier wake-up is pending. The
 * event loop clears the flag before it collects work, so work announced later finds it clear and
 * writes again. */
void host_wake(struct host *h)
{
    if (atomic_exchange(&h->wake_sent, true)) return;
    uint64_t one = 1;
    int saved = errno;
    ssize_t n = write(h->wake_fd, &one, sizeof one);
    (void)n; /* fails only if the counter is full, and then the event loop is already awake */
    errno = saved;
}

static void host_io_wake(struct io *io)
{
    host_wake(host_of(io));
}

static void host_pool_wake(void *ctx)
{
    host_wake(ctx);
}

/* A backup's index, pruning, check, log and base each get a thread, so none waits for another. */
#define REMOTE_THREADS_MAX 5

struct host_work {
    struct pool_job job; /* must be first */
    struct io_work *work;
};

static void host_work_run(struct pool_job *job)
{
    struct io_work *w = ((struct host_work *)job)->work;
    w->run(w->ctx);
}

static void host_work_finish(struct pool_job *job)
{
    struct io_work *w = ((struct host_work *)job)->work;
    mem_free(job);
    w->done(w->ctx);
}

static void host_work_drop(struct pool_job *job)
{
    mem_free(job);
}

static struct pool *pool_for(const struct host *h, const struct io_work *w)
{
    if (w->batch) return h->batch_pool;
    if (w->remote) return h->remote_pool;
    return w->client_waiting ? h->client_pool : h->pool;
}

static void host_io_work(struct io *io, struct io_work *w)
{
    struct host *h = host_of(io);
    struct host_work *job = mem_zalloc(sizeof *job);
    *job = (struct host_work){
        {.run = host_work_run, .finish = host_work_finish, .drop = host_work_drop}, w};
    if (w->batch) h->batch_started_at = host_now();
    if (w->read)
        pool_defer(h->read_pool, &job->job);
    else
        pool_push(pool_for(h, w), &job->job);
}

static const struct io_ops host_io_ops = {
    .now = host_io_now,
    .wall_ms = host_io_wall_ms,
    .wall_is_synchronized = host_io_wall_is_synchronized,
    .random = host_io_random,
    .wake = host_io_wake,
    .listen = conn_listen,
    .unlisten = conn_unlisten,
    .connect = conn_connect,
    .conn_close = conn_close,
    .conn_pause = conn_pause,
    .conn_has_ended = conn_has_ended,
    .conn_check_user = conn_check_user,
    .conn_send_last = conn_send_last,
    .conn_dirty = conn_dirty,
    .file_open = files_open,
    .file_close = files_close,
    .file_size = files_size,
    .file_write = files_write,
    .file_read = files_read,
    .file_read_blocking = files_read_blocking,
    .file_write_blocking = files_write_blocking,
    .file_rename = files_rename,
    .file_remove = files_remove,
    .file_list = files_list,
    .disk_free_bytes = files_disk_free_bytes,
    .work = host_io_work,
    .set_activity = loop_stats_set_activity,
    .loop_stats = loop_stats_get,
};

void host_log(struct host *h, enum log_level level, const char *format, ...)
{
    if (!h->log) return;
    char line[512];
    va_list args;
    va_start(args, format);
    (void)vsnprintf(line, sizeof line, format, args);
    va_end(args);
    h->log(h->log_ctx, level, line);
}

/* ---- creation and destruction ---- */

/* Raises the open-file limit to its maximum. Returns how many descriptors connections may use; the
 * rest are reserved for files. */
static uint64_t host_raise_descriptors(void)
{
    struct rlimit limit;
    if (getrlimit(RLIMIT_NOFILE, &limit) != 0) return UINT64_MAX;
    if (setrlimit(RLIMIT_NOFILE, &(struct rlimit){limit.rlim_max, limit.rlim_max}) == 0)
        limit.rlim_cur = limit.rlim_max;
    if (limit.rlim_cur <= 1024) return limit.rlim_cur * 5 / 8;
    return limit.rlim_cur / 8 * 7 - 256; /* The storage engine may use an eighth. */
}

static int host_start_poller(struct host *h, enum host_backend backend, char *error,
                             size_t error_size)
{
    char reason[128] = "";
    if (backend != HOST_EPOLL) {
        h->ops = &uring_ops;
        int refused = h->ops->start(h, reason, sizeof reason);
        if (refused == 0) return 0;
        if (backend == HOST_URING) {
            (void)snprintf(error, error_size,
                           "io_uring cannot be used: %s: %s; start with --io epoll", reason,
                           strerror(-refused));
            return refused;
        }
        host_log(h, LOG_LEVEL_WARN,
                 "io_uring cannot be used: %s: %s (often because of a container's seccomp profile "
                 "or kernel.io_uring_disabled); using epoll instead, no action is needed",
                 reason, strerror(-refused));
    }
    h->ops = &epoll_ops;
    int failed = h->ops->start(h, reason, sizeof reason);
    if (failed)
        (void)snprintf(
            error, error_size,
            "epoll cannot be used: %s: %s; check the open-file limit and any seccomp profile",
            reason, strerror(-failed));
    return failed;
}

static void host_init_lists(struct host *h)
{
    struct list *all[] = {&h->conns, &h->closing,     &h->dead,           &h->dirty,
                          &h->ready, &h->listeners,   &h->dead_listeners, &h->delayed_writes,
                          &h->files, &h->handshaking, &h->turns};
    for (size_t i = 0; i < COUNT_OF(all); i++) list_init(all[i]);
}

struct host *host_new(const struct host_options *options, char *error, size_t error_size)
{
    uint64_t seed = 0;
    struct host *h = mem_zalloc(sizeof *h);
    h->io.ops = &host_io_ops;
    memcpy(h->shared_ports, options->shared_ports, sizeof h->shared_ports);
    h->log = options->log;
    h->log_ctx = options->log_ctx;
    h->dir_fd = h->lock_fd = -1;
    h->read_only = options->read_only;
    host_init_lists(h);
    pthread_mutex_init(&h->files_mutex, NULL);
    h->pool =
        pool_new(options->pool_threads ? options->pool_threads : 2, POOL_NORMAL, host_pool_wake, h);
    h->read_pool = pool_new(options->read_threads ? options->read_threads : IO_READ_THREADS_MAX,
                            POOL_BATCH, host_pool_wake, h);
    h->client_pool = pool_new(options->client_threads ? options->client_threads : IO_CLIENT_THREADS,
                              POOL_NORMAL, host_pool_wake, h);
    h->remote_pool = pool_new(REMOTE_THREADS_MAX, POOL_NORMAL, host_pool_wake, h);
    h->file_pool = pool_new(2, POOL_NORMAL, host_pool_wake, h);
    h->tls_pool = pool_new(1, POOL_NORMAL, host_pool_wake, h);
    h->dns_pool = pool_new(DNS_THREADS_MAX, POOL_NORMAL, host_pool_wake, h);
    list_init(&h->dns_entries);
    h->batch_pool =
        pool_new(options->batch_threads ? options->batch_threads : 2, POOL_IDLE, host_pool_wake, h);
    h->wake_fd = eventfd(0, EFD_NONBLOCK | EFD_CLOEXEC);

    if (h->wake_fd < 0 || getrandom(&seed, sizeof seed, 0) != sizeof seed) {
        (void)snprintf(error, error_size,
                       "cannot start the event loop: eventfd or getrandom failed: %s; check the "
                       "open-file limit and any seccomp profile",
                       strerror(errno));
        goto fail;
    }
    prng_init(&h->prng, seed);
    h->conns_max = host_raise_descriptors();
    if (!fault_parse(&h->fault, options->fault, error, error_size)) goto fail;
    if (options->data_dir && files_start(h, options->data_dir, error, error_size) != 0) goto fail;
    h->writes = options->writes;
    if (h->writes == HOST_WRITES_AUTO && !file_pool_disk_needs_flush(h->dir_fd))
        h->writes = HOST_WRITES_BY_URING;
    if (host_start_poller(h, options->backend, error, error_size) != 0) goto fail;
    return h;

fail:
    host_free(h);
    return NULL;
}

void host_free(struct host *h)
{
    if (!h) return;
    ASSERT(!h->entered || pthread_equal(h->thread, pthread_self()));
    pool_free(h->dns_pool);
    pool_free(h->tls_pool); /* these pools still use connections */
    dns_free(h);
    threads_free(h);
    if (h->poller) {
        conn_drop_all(h);
        h->ops->stop(h);
        conn_reap(h);
        ASSERT(list_empty(&h->dead) && list_empty(&h->dead_listeners));
    }
    pool_free(h->pool);
    pool_free(h->read_pool);
    pool_free(h->batch_pool);
    pool_free(h->client_pool);
    pool_free(h->remote_pool);
    pool_free(h->file_pool);
    files_stop(h);
    tls_context_free(h->tls);
    tls_context_free(h->psk);
    tls_revoked_free(h->revoked);
    buf_deinit(&h->plain);
    pthread_mutex_destroy(&h->files_mutex);
    for (unsigned i = 0; i < h->spares; i++) buf_deinit(&h->spare[i]);
    if (h->wake_fd >= 0) close(h->wake_fd);
    mem_free(h);
}

struct io *host_io(struct host *h)
{
    return &h->io;
}

const char *host_backend_name(const struct host *h)
{
    return h->ops->name;
}

void host_stats(const struct host *h, struct host_stats *out)
{
    *out = h->stats;
}

/* ---- event loop ---- */

static uint64_t host_earliest(struct host *h, uint64_t deadline)
{
    if (host_has_ready_work(h)) return 0;
    uint64_t conns = conn_deadline(h), files = files_deadline(h);
    uint64_t threads = h->threads ? threads_deadline(h) : UINT64_MAX;
    if (conns < deadline) deadline = conns;
    if (threads < deadline) deadline = threads;
    return files < deadline ? files : deadline;
}

static void host_collect(struct host *h)
{
    h->woken = false;
    atomic_store(&h->wake_sent, false); /* must precede collecting; see host_wake */
    pool_collect(h->pool);
    pool_collect(h->read_pool);
    pool_collect(h->batch_pool);
    pool_collect(h->client_pool);
    pool_collect(h->remote_pool);
    pool_collect(h->file_pool);
    pool_collect(h->dns_pool);
    pool_collect(h->tls_pool);
    if (h->threads) threads_collect(h);
}

void host_run(struct host *h)
{
    uint64_t deadline = 0;
    ASSERT(!h->entered || pthread_equal(h->thread, pthread_self()));
    h->thread = pthread_self();
    h->entered = true;
    h->ops->enter(h);

    while (!atomic_load(&h->stopping)) {
        pool_submit(h->read_pool);
        h->stats.waits++;
        h->ops->wait(h, host_earliest(h, deadline)); /* calls loop_stats_begin */
        if (h->woken) host_collect(h);
        uint64_t now = host_now();
        conn_step_all(h, now);
        files_step(h, now);

        deadline = h->io.client.end_iteration
                       ? h->io.client.end_iteration(h->io.client.ctx, host_now())
                       : UINT64_MAX;
        h->stats.iterations++;
        if (h->threads) threads_step(h, now);
        conn_flush_all(h);
        if (h->threads) threads_submit(h);
        conn_reap(h);
        loop_stats_end(h, host_now());
    }
    if (h->threads) threads_recall_and_flush(h);
    h->ops->submit(h);
    atomic_store(&h->stopping, false);
}

void host_stop(struct host *h)
{
    atomic_store(&h->stopping, true);
    host_wake(h);
}
