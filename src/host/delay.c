/* Delays outgoing connections, so that a cluster on one machine can behave like one in several
 * regions (host_options.fault). Such a connection goes to a thread instead, which connects to the
 * real destination and passes on each direction's bytes late. The thread shares no state. */
#include "base/mem.h"
#include "host/internal.h"

#include <errno.h>
#include <netinet/tcp.h>
#include <poll.h>
#include <time.h>
#include <unistd.h>

#define WINDOW_BYTES      (4u << 20) /* in flight in each direction, like a TCP window */
#define CHUNK_BYTES       (64u << 10)
#define ACCEPT_TIMEOUT_MS 10000

struct chunk {
    struct list link;
    uint64_t due_ns;
    size_t size, sent; /* a size of 0 is the end of the input */
    uint8_t data[];
};

struct direction {
    int from, to;
    struct list chunks;
    size_t bytes;
    bool read_all, sent_all;
};

struct relay {
    int listener;
    struct sockaddr_in destination;
    uint64_t delay_ns;
};

static uint64_t now_ns(void)
{
    struct timespec t;
    clock_gettime(CLOCK_MONOTONIC, &t);
    return (uint64_t)t.tv_sec * 1000000000 + (uint64_t)t.tv_nsec;
}

static struct timespec duration_of(uint64_t ns)
{
    return (struct timespec){(time_t)(ns / 1000000000), (long)(ns % 1000000000)};
}

static struct chunk *first_chunk(const struct direction *d)
{
    return list_empty(&d->chunks) ? NULL : LIST_OF(d->chunks.next, struct chunk, link);
}

static void drop_chunk(struct direction *d, struct chunk *c)
{
    d->bytes -= sizeof *c + c->size;
    list_remove(&c->link);
    mem_free(c);
}

static void receive(struct direction *d, uint64_t due_ns)
{
    uint8_t data[CHUNK_BYTES];
    ssize_t got = recv(d->from, data, sizeof data, MSG_DONTWAIT);
    if (got < 0 && (errno == EAGAIN || errno == EINTR)) return;
    size_t size = got > 0 ? (size_t)got : 0;
    struct chunk *c = mem_zalloc(sizeof *c + size);
    c->due_ns = due_ns;
    c->size = size;
    memcpy(c->data, data, size);
    list_push(&d->chunks, &c->link);
    d->bytes += sizeof *c + size;
    d->read_all = !size;
}

static void deliver(struct direction *d, uint64_t now)
{
    for (struct chunk *c; !d->sent_all && (c = first_chunk(d)) && c->due_ns <= now;) {
        ssize_t sent =
            send(d->to, c->data + c->sent, c->size - c->sent, MSG_DONTWAIT | MSG_NOSIGNAL);
        if (sent < 0 && (errno == EAGAIN || errno == EINTR)) return;
        if (sent < 0 || !c->size) {
            d->read_all = d->sent_all = true;
            (void)shutdown(d->to, SHUT_WR);
        } else if ((c->sent += (size_t)sent) == c->size) {
            drop_chunk(d, c);
        }
    }
}

/* Fills in the events that the direction awaits. Returns the time at which it must run anyway. */
static uint64_t await(const struct direction *d, uint64_t now, struct pollfd events[2])
{
    const struct chunk *c = d->sent_all ? NULL : first_chunk(d);
    bool due = c && c->due_ns <= now;
    events[0] = (struct pollfd){!d->read_all && d->bytes < WINDOW_BYTES ? d->from : -1, POLLIN};
    events[1] = (struct pollfd){due ? d->to : -1, POLLOUT};
    return c && !due ? c->due_ns : UINT64_MAX;
}

static void pass_on(int near, int far, uint64_t delay_ns)
{
    struct direction d[2] = {{near, far}, {far, near}};
    list_init(&d[0].chunks), list_init(&d[1].chunks);
    while (!d[0].sent_all || !d[1].sent_all) {
        struct pollfd events[4];
        uint64_t now = now_ns(), out = await(&d[0], now, events),
                 in = await(&d[1], now, events + 2);
        uint64_t wake = out < in ? out : in;
        struct timespec timeout = duration_of(wake - now);
        (void)ppoll(events, 4, wake == UINT64_MAX ? NULL : &timeout, NULL);
        for (int i = 0; i < 2; i++) {
            if (events[2 * i].revents) receive(&d[i], now_ns() + delay_ns);
            deliver(&d[i], now_ns());
        }
    }
    for (int i = 0; i < 2; i++)
        while (first_chunk(&d[i])) drop_chunk(&d[i], first_chunk(&d[i]));
}

static void *relay_run(void *ctx)
{
    struct relay *r = ctx;
    struct timespec handshake = duration_of(2 * r->delay_ns);
    bool dialled = poll(&(struct pollfd){r->listener, POLLIN}, 1, ACCEPT_TIMEOUT_MS) > 0;
    int near = dialled ? accept4(r->listener, NULL, NULL, SOCK_CLOEXEC) : -1, on = 1;
    int far = socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0);
    close(r->listener);
    (void)nanosleep(&handshake, NULL);
    if (near >= 0 && far >= 0 &&
        connect(far, (struct sockaddr *)&r->destination, sizeof r->destination) == 0) {
        (void)setsockopt(near, IPPROTO_TCP, TCP_NODELAY, &on, sizeof on);
        (void)setsockopt(far, IPPROTO_TCP, TCP_NODELAY, &on, sizeof on);
        pass_on(near, far, r->delay_ns);
    }
    if (near >= 0) close(near);
    if (far >= 0) close(far);
    mem_free(r);
    return NULL;
}

static bool is_delayed(const struct fault *f, const union host_address *a)
{
    for (size_t i = 0; i < f->delay_ports && a->any.sa_family == AF_INET; i++)
        if (f->delay_port[i] == ntohs(a->v4.sin_port)) return true;
    return false;
}

int delay_connection(const struct fault *f, union host_address *a)
{
    if (!is_delayed(f, a)) return 0;
    struct sockaddr_in own = {AF_INET, .sin_addr.s_addr = htonl(INADDR_LOOPBACK)};
    struct relay r = {socket(AF_INET, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0), a->v4,
                      f->delay_ns};
    socklen_t size = sizeof own;
    pthread_t thread;
    if (r.listener < 0) return -errno;
    bool listens = bind(r.listener, (struct sockaddr *)&own, size) == 0 && !listen(r.listener, 1) &&
                   getsockname(r.listener, (struct sockaddr *)&own, &size) == 0;
    struct relay *copy = mem_dup(&r, sizeof r);
    if (!listens || pool_start_thread(&thread, relay_run, copy) < 0) {
        close(r.listener);
        mem_free(copy);
        return -EAGAIN;
    }
    pthread_detach(thread);
    a->v4 = own;
    return 0;
}
