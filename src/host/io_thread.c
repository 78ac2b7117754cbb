/* An I/O thread (io_thread.h). One pass of the thread exchanges reports for orders, executes the
 * orders, polls its sockets, and serves those that are ready. As in epoll.c, sockets are
 * edge-triggered, and a short read or write shows that another edge will come. */
#include "host/io_thread.h"
#include "base/assert.h"
#include "base/crash.h"
#include "base/list.h"
#include "base/mem.h"
#include "host/pool.h"
#include "host/socket_error.h"

#include <errno.h>
#include <pthread.h>
#include <stdatomic.h>
#include <sys/epoll.h>
#include <sys/eventfd.h>
#include <sys/socket.h>
#include <time.h>
#include <unistd.h>

#define EVENTS_MAX          256
#define ENCRYPT_CHUNK_BYTES (64u << 10) /* plaintext encrypted per socket and pass */

/* Except for `paused`, the fields belong to the thread. */
struct io_thread_socket {
    void *owner;
    struct tls *tls;
    int fd;
    bool reset_is_end;
    atomic_bool paused;
    bool readable, hung_up; /* as in struct conn */
    bool stalled, ended, failed;
    size_t window;            /* bytes that may be read before the next stall */
    struct bytes unsent;      /* the rest of the current send, without the encrypted part */
    size_t encrypted;         /* bytes of plaintext whose records are in tls->out */
    size_t records_sent;      /* bytes of tls->out that the kernel has accepted */
    struct list reads, sends; /* in the thread's lists of the same names */
};

struct order {
    enum { ORDER_ADOPT, ORDER_SEND, ORDER_RESUME, ORDER_RELEASE } kind;
    struct io_thread_socket *socket;
    struct bytes data;
};

struct io_thread {
    void (*wake)(void *ctx);
    void *ctx;
    int epoll_fd;
    int wake_fd; /* an eventfd that is never read; each write triggers an event */
    atomic_size_t read_bytes_max;

    struct { /* belongs to the event loop */
        struct buf orders, reports;
        pthread_t thread;
        bool started;
    } loop;

    pthread_mutex_t mutex;
    pthread_cond_t reported;
    struct { /* protected by the mutex */
        struct buf orders, reports;
        bool sleeping, stopping;
    } shared;

    /* The remaining fields belong to the thread. */
    uint8_t records[IO_THREAD_WINDOW_BYTES]; /* TLS input before it is decrypted */
    struct buf orders, reports;
    size_t queued_bytes;      /* the size of shared.reports at the last exchange */
    struct list reads, sends; /* sockets to serve, in order of arrival */
};

static void swap(struct buf *a, struct buf *b)
{
    struct buf was = *a;
    *a = *b, *b = was;
}

static void enqueue(struct list *queue, struct list *link)
{
    if (list_empty(link)) list_push(queue, link);
}

static void report(struct io_thread *t, const struct io_thread_socket *s, enum io_report_kind kind,
                   size_t size)
{
    buf_append(&t->reports, &(struct io_report){s->owner, size, kind}, sizeof(struct io_report));
}

static void fail(struct io_thread *t, struct io_thread_socket *s, enum io_report_kind kind,
                 int error)
{
    if (s->failed) return;
    s->failed = true;
    buf_append(&t->reports, &(struct io_report){s->owner, 0, kind, error},
               sizeof(struct io_report));
}

/* ---- sending ---- */

/* Returns the number of bytes that the kernel accepted. Sockets of the io_uring poller are in
 * blocking mode, hence MSG_DONTWAIT. */
static size_t send_some(struct io_thread *t, struct io_thread_socket *s, const uint8_t *data,
                        size_t size)
{
    ssize_t n = send(s->fd, data, size, MSG_NOSIGNAL | MSG_DONTWAIT);
    if (n < 0 && socket_error_spares_input(-errno, s->reset_is_end)) return size;
    if (n < 0 && errno != EAGAIN) fail(t, s, REPORT_ERROR, -errno);
    return n > 0 ? (size_t)n : 0;
}

static void consume(struct bytes *data, size_t size)
{
    *data = bytes_of(data->data + size, data->size - size);
}

static void send_records(struct io_thread *t, struct io_thread_socket *s)
{
    struct buf *out = &s->tls->out;
    if (!out->size && s->unsent.size) {
        size_t size = s->unsent.size < ENCRYPT_CHUNK_BYTES ? s->unsent.size : ENCRYPT_CHUNK_BYTES;
        if (!tls_write(s->tls, bytes_of(s->unsent.data, size)))
            return fail(t, s, REPORT_ERROR, -EPROTO);
        consume(&s->unsent, size);
        s->encrypted = size;
    }
    if (!out->size) return;
    s->records_sent += send_some(t, s, out->data + s->records_sent, out->size - s->records_sent);
    if (s->records_sent < out->size) return;
    buf_deinit(out);
    if (s->encrypted) report(t, s, REPORT_SENT, s->encrypted);
    s->records_sent = s->encrypted = 0;
    if (s->unsent.size) enqueue(&t->sends, &s->sends);
}

static void socket_send(struct io_thread *t, struct io_thread_socket *s)
{
    if (s->failed) return;
    if (s->tls) return send_records(t, s);
    size_t size = s->unsent.size ? send_some(t, s, s->unsent.data, s->unsent.size) : 0;
    if (!size) return;
    consume(&s->unsent, size);
    report(t, s, REPORT_SENT, size);
}

/* ---- receiving ---- */

static void end_input(struct io_thread *t, struct io_thread_socket *s)
{
    s->ended = true;
    report(t, s, REPORT_END, 0);
}

static void decrypt(struct io_thread *t, struct io_thread_socket *s, struct bytes records)
{
    size_t at = t->reports.size, head = sizeof(struct io_report);
    report(t, s, REPORT_INPUT, 0);
    s->tls->in = records;
    enum tls_result result = tls_read(s->tls, &t->reports);
    s->tls->in = (struct bytes){0};
    size_t size = t->reports.size - at - head;
    memcpy(t->reports.data + at + offsetof(struct io_report, size), &size, sizeof size);
    if (!size) t->reports.size = at;

    if (result == TLS_CLOSED) end_input(t, s);
    if (result == TLS_FAILED || s->tls->out.size > TLS_UNSENT_BYTES_MAX)
        fail(t, s, REPORT_TLS_FAILED, 0);
    if (s->tls->out.size) enqueue(&t->sends, &s->sends);
}

static void socket_read(struct io_thread *t, struct io_thread_socket *s)
{
    if (s->stalled || s->ended || s->failed) return;
    bool paused = atomic_load_explicit(&s->paused, memory_order_relaxed);
    if (!s->window || paused) {
        s->stalled = true;
        return report(t, s, REPORT_STALLED, 0);
    }
    size_t head = sizeof(struct io_report);
    size_t size = atomic_load_explicit(&t->read_bytes_max, memory_order_relaxed);
    /* A limited read ends the window, so that the event loop can pause the socket after it. */
    if (s->window > size) s->window = size;
    uint8_t *data = s->tls ? t->records : buf_reserve(&t->reports, head + s->window) + head;
    ssize_t n = recv(s->fd, data, s->window, MSG_DONTWAIT);
    if (n < 0 && socket_error_spares_input(-errno, s->reset_is_end)) n = 0;
    s->readable = n > 0 && ((size_t)n == s->window || s->hung_up);
    if (n < 0 && errno != EAGAIN) fail(t, s, REPORT_ERROR, -errno);
    if (n == 0) end_input(t, s);
    if (n <= 0) return;

    s->window -= (size_t)n;
    if (s->readable) enqueue(&t->reads, &s->reads);
    if (s->tls) return decrypt(t, s, bytes_of(data, (size_t)n));
    report(t, s, REPORT_INPUT, (size_t)n); /* fills the space before `data` */
    t->reports.size += (size_t)n;
}

static bool may_read(const struct io_thread *t)
{
    return !list_empty(&t->reads) && t->queued_bytes + t->reports.size < IO_THREAD_QUEUE_BYTES;
}

/* ---- the thread's loop ---- */

static void socket_release(struct io_thread *t, struct io_thread_socket *s)
{
    (void)epoll_ctl(t->epoll_fd, EPOLL_CTL_DEL, s->fd, NULL);
    list_remove(&s->reads);
    list_remove(&s->sends);
    if (s->records_sent) buf_drop_front(&s->tls->out, s->records_sent);
    report(t, s, REPORT_RELEASED, s->encrypted);
    mem_free(s);
}

static void execute(struct io_thread *t, const struct order *o)
{
    struct io_thread_socket *s = o->socket;
    struct epoll_event e = {.events = EPOLLIN | EPOLLOUT | EPOLLRDHUP | EPOLLET, .data.ptr = s};
    switch (o->kind) {
    case ORDER_ADOPT: /* the first event has the socket's present state */
        if (epoll_ctl(t->epoll_fd, EPOLL_CTL_ADD, s->fd, &e) != 0) fail(t, s, REPORT_ERROR, -errno);
        break;
    case ORDER_SEND:
        ASSERT(!s->unsent.size && !s->encrypted);
        s->unsent = o->data;
        socket_send(t, s);
        break;
    case ORDER_RESUME:
        s->stalled = false;
        s->window = IO_THREAD_WINDOW_BYTES;
        if (s->readable) enqueue(&t->reads, &s->reads);
        break;
    case ORDER_RELEASE: socket_release(t, s); break;
    }
}

static void on_event(struct io_thread *t, struct io_thread_socket *s, uint32_t events)
{
    if (events & EPOLLERR) { /* reported at once, even if the socket has stalled */
        int error = 0;
        (void)getsockopt(s->fd, SOL_SOCKET, SO_ERROR, &error, &(socklen_t){sizeof error});
        if (!socket_error_spares_input(-error, s->reset_is_end))
            return fail(t, s, REPORT_ERROR, error ? -error : -EIO);
    }
    if (events & (EPOLLRDHUP | EPOLLHUP)) s->hung_up = true;
    if (events & (EPOLLIN | EPOLLRDHUP | EPOLLHUP)) {
        s->readable = true;
        enqueue(&t->reads, &s->reads);
    }
    if (events & (EPOLLOUT | EPOLLHUP) && (s->unsent.size || (s->tls && s->tls->out.size)))
        enqueue(&t->sends, &s->sends);
}

static void serve_sockets(struct io_thread *t, bool sleep)
{
    struct epoll_event events[EVENTS_MAX];
    int n = epoll_wait(t->epoll_fd, events, EVENTS_MAX, sleep ? -1 : 0);
    ASSERT(n >= 0 || errno == EINTR);
    for (int i = 0; i < n; i++)
        if (events[i].data.ptr) on_event(t, events[i].data.ptr, events[i].events);

    struct list sends; /* a socket with more to encrypt waits for the next pass */
    list_init(&sends);
    list_join(&sends, &t->sends);
    for (struct list *link; (link = list_pop(&sends));)
        socket_send(t, LIST_OF(link, struct io_thread_socket, sends));
    while (may_read(t))
        socket_read(t, LIST_OF(list_pop(&t->reads), struct io_thread_socket, reads));
}

/* Passes the reports to the event loop and takes its orders. Sets *idle if the thread has nothing
 * to do until the next event. Returns false if the thread must end. */
static bool exchange(struct io_thread *t, bool *idle)
{
    bool has_reports = t->reports.size;
    pthread_mutex_lock(&t->mutex);
    buf_append_bytes(&t->shared.reports, buf_bytes(&t->reports));
    t->reports.size = t->orders.size = 0;
    t->queued_bytes = t->shared.reports.size;
    swap(&t->orders, &t->shared.orders);
    *idle = t->shared.sleeping = !t->orders.size && !may_read(t) && list_empty(&t->sends);
    bool stopping = t->shared.stopping;
    if (has_reports) pthread_cond_signal(&t->reported);
    pthread_mutex_unlock(&t->mutex);
    if (has_reports) t->wake(t->ctx);
    return !stopping;
}

static void *thread_main(void *arg)
{
    struct io_thread *t = arg;
    void *signal_stack = crash_thread_begin();
    (void)pthread_setname_np(pthread_self(), "synod-io");
    for (bool idle; exchange(t, &idle);) {
        const struct order *orders = (const void *)t->orders.data;
        for (size_t i = 0; i < t->orders.size / sizeof *orders; i++) execute(t, &orders[i]);
        serve_sockets(t, idle);
    }
    crash_thread_end(signal_stack);
    return NULL;
}

/* ---- the event loop's side ---- */

static void wake_thread(struct io_thread *t)
{
    (void)eventfd_write(t->wake_fd, 1);
}

struct io_thread *io_thread_new(void (*wake)(void *ctx), void *ctx)
{
    struct io_thread *t = mem_zalloc(sizeof *t);
    struct epoll_event e = {.events = EPOLLIN | EPOLLET};
    t->wake = wake;
    t->ctx = ctx;
    t->read_bytes_max = IO_THREAD_WINDOW_BYTES;
    list_init(&t->reads);
    list_init(&t->sends);
    pthread_mutex_init(&t->mutex, NULL);
    pthread_cond_init(&t->reported, NULL);
    t->epoll_fd = epoll_create1(EPOLL_CLOEXEC);
    t->wake_fd = eventfd(0, EFD_NONBLOCK | EFD_CLOEXEC);
    if (t->epoll_fd >= 0 && t->wake_fd >= 0 &&
        epoll_ctl(t->epoll_fd, EPOLL_CTL_ADD, t->wake_fd, &e) == 0)
        return t;
    int error = errno;
    io_thread_free(t);
    errno = error;
    return NULL;
}

int io_thread_start(struct io_thread *t)
{
    if (t->loop.started) return 0;
    int error = pool_start_thread(&t->loop.thread, thread_main, t);
    t->loop.started = !error;
    return error;
}

void io_thread_free(struct io_thread *t)
{
    if (t->loop.started) {
        pthread_mutex_lock(&t->mutex);
        t->shared.stopping = true;
        pthread_mutex_unlock(&t->mutex);
        wake_thread(t);
        pthread_join(t->loop.thread, NULL);
    }
    io_thread_trim(t);
    buf_deinit(&t->loop.orders), buf_deinit(&t->shared.orders), buf_deinit(&t->orders);
    buf_deinit(&t->reports);
    if (t->epoll_fd >= 0) close(t->epoll_fd);
    if (t->wake_fd >= 0) close(t->wake_fd);
    pthread_cond_destroy(&t->reported);
    pthread_mutex_destroy(&t->mutex);
    mem_free(t);
}

uint64_t io_thread_cpu_ns(const struct io_thread *t)
{
    clockid_t clock;
    struct timespec used = {0};
    if (t->loop.started && pthread_getcpuclockid(t->loop.thread, &clock) == 0)
        (void)clock_gettime(clock, &used);
    return (uint64_t)used.tv_sec * 1000000000u + (uint64_t)used.tv_nsec;
}

static void order(struct io_thread *t, struct order o)
{
    buf_append(&t->loop.orders, &o, sizeof o);
}

struct io_thread_socket *io_thread_adopt(struct io_thread *t, int fd, struct tls *tls,
                                         bool reset_is_end, void *owner)
{
    struct io_thread_socket *s = mem_alloc(sizeof *s);
    *s = (struct io_thread_socket){owner, tls, fd, reset_is_end, .window = IO_THREAD_WINDOW_BYTES};
    list_init(&s->reads);
    list_init(&s->sends);
    order(t, (struct order){ORDER_ADOPT, s});
    return s;
}

void io_thread_send(struct io_thread *t, struct io_thread_socket *s, struct bytes data)
{
    order(t, (struct order){ORDER_SEND, s, data});
}

void io_thread_resume(struct io_thread *t, struct io_thread_socket *s)
{
    order(t, (struct order){ORDER_RESUME, s});
}

void io_thread_release(struct io_thread *t, struct io_thread_socket *s)
{
    order(t, (struct order){ORDER_RELEASE, s});
}

void io_thread_submit(struct io_thread *t)
{
    if (!t->loop.orders.size) return;
    pthread_mutex_lock(&t->mutex);
    if (t->shared.orders.size)
        buf_append_bytes(&t->shared.orders, buf_bytes(&t->loop.orders));
    else
        swap(&t->shared.orders, &t->loop.orders);
    bool sleeping = t->shared.sleeping;
    t->shared.sleeping = false;
    pthread_mutex_unlock(&t->mutex);
    t->loop.orders.size = 0;
    if (sleeping) wake_thread(t);
}

void io_thread_pause(struct io_thread_socket *s, bool paused)
{
    atomic_store_explicit(&s->paused, paused, memory_order_relaxed);
}

void io_thread_limit_reads(struct io_thread *t, size_t bytes_max)
{
    if (atomic_load_explicit(&t->read_bytes_max, memory_order_relaxed) != bytes_max)
        atomic_store_explicit(&t->read_bytes_max, bytes_max, memory_order_relaxed);
}

struct bytes io_thread_take_reports(struct io_thread *t, bool wait, size_t *memory)
{
    t->loop.reports.size = 0;
    pthread_mutex_lock(&t->mutex);
    while (wait && !t->shared.reports.size) pthread_cond_wait(&t->reported, &t->mutex);
    swap(&t->loop.reports, &t->shared.reports);
    *memory = t->loop.reports.capacity + t->shared.reports.capacity;
    pthread_mutex_unlock(&t->mutex);
    if (t->loop.reports.size >= IO_THREAD_QUEUE_BYTES) wake_thread(t); /* it may read again (T3) */
    return buf_bytes(&t->loop.reports);
}

void io_thread_trim(struct io_thread *t)
{
    pthread_mutex_lock(&t->mutex);
    ASSERT(!t->shared.reports.size);
    buf_deinit(&t->shared.reports);
    pthread_mutex_unlock(&t->mutex);
    buf_deinit(&t->loop.reports);
}
