/* The connection lifecycle, shared by both pollers: accepting, connecting, delivering input,
 * sending output and closing. Handlers are called only from a step of the event loop, never from
 * inside an io_* call (invariant H3 in internal.h). */
#include "base/assert.h"
#include "base/io_psk.h"
#include "base/mem.h"
#include "host/internal.h"
#include "host/socket_error.h"

#include <arpa/inet.h>
#include <errno.h>
#include <netinet/tcp.h>
#include <poll.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <sys/un.h>
#include <unistd.h>

/* ---- addresses ---- */

bool host_address_parse(const char *text, union host_address *out, socklen_t *size)
{
    char name[64];
    const char *colon = strrchr(text, ':');
    int64_t port;
    if (!colon || !bytes_to_i64(bytes_str(colon + 1), &port) || port < 0 || port > 65535)
        return false;

    bool bracketed = text[0] == '[' && colon > text + 1 && colon[-1] == ']';
    size_t length = (size_t)(colon - text) - (bracketed ? 2 : 0);
    if (length >= sizeof name) return false;
    memcpy(name, text + bracketed, length);
    name[length] = 0;

    union host_address a = {0};
    if (bracketed) {
        a.v6.sin6_family = AF_INET6;
        a.v6.sin6_port = htons((uint16_t)port);
        if (inet_pton(AF_INET6, name, &a.v6.sin6_addr) != 1) return false;
        *size = sizeof a.v6;
    } else {
        a.v4.sin_family = AF_INET;
        a.v4.sin_port = htons((uint16_t)port);
        if (inet_pton(AF_INET, name, &a.v4.sin_addr) != 1) return false;
        *size = sizeof a.v4;
    }
    *out = a;
    return true;
}

void host_address_print(const union host_address *a, char *out, size_t size)
{
    char name[INET6_ADDRSTRLEN] = "?";
    bool v6 = a->any.sa_family == AF_INET6;
    (void)inet_ntop(a->any.sa_family, v6 ? (const void *)&a->v6.sin6_addr : &a->v4.sin_addr, name,
                    sizeof name);
    (void)snprintf(out, size, v6 ? "[%s]:%u" : "%s:%u", name,
                   ntohs(v6 ? a->v6.sin6_port : a->v4.sin_port));
}

uint16_t host_listener_port(const struct io_listener *l)
{
    union host_address a = {0};
    socklen_t size = sizeof a;
    if (getsockname(l->fd, &a.any, &size) != 0) return 0;
    return ntohs(a.any.sa_family == AF_INET6 ? a.v6.sin6_port : a.v4.sin_port);
}

/* ---- buffer recycling: small buffers are shared, so an idle connection owns none ---- */

struct buf conn_buf_take(struct host *h)
{
    return h->spares ? h->spare[--h->spares] : (struct buf){0};
}

void conn_buf_recycle(struct host *h, struct buf *b)
{
    if (b->capacity == 0) return;
    if (b->capacity <= HOST_SPARE_BYTES && h->spares < HOST_SPARES) {
        b->size = 0;
        h->spare[h->spares++] = *b;
        *b = (struct buf){0};
    } else {
        buf_deinit(b);
    }
}

/* ---- states ---- */

static void conn_set_state(struct conn *c, enum conn_state to)
{
    static const uint8_t allowed[CONN_STATES] = {
        [CONN_STARTING] = 1 << CONN_CONNECTING | 1 << CONN_DEAD,
        [CONN_CONNECTING] = 1 << CONN_OPEN | 1 << CONN_DEAD,
        [CONN_OPEN] = 1 << CONN_FLUSHING | 1 << CONN_DEAD,
        [CONN_FLUSHING] = 1 << CONN_LINGERING | 1 << CONN_DEAD,
        [CONN_LINGERING] = 1 << CONN_DEAD,
    };
    ASSERT(c->state < CONN_STATES && allowed[c->state] & 1 << to);
    c->state = (uint8_t)to;
}

static void conn_account_input(struct conn *c)
{
    io_conn_account_input(&c->io, c->in.size - c->in_at, c->in.capacity);
}

static struct conn *conn_new(struct host *h, enum conn_state state, int fd,
                             const struct io_handler *handler, void *ctx)
{
    struct conn *c = mem_zalloc(sizeof *c);
    c->io = (struct io_conn){.io = &h->io, .handler = handler, .ctx = ctx, .in_limit = 64u << 10};
    c->fd = fd;
    c->state = (uint8_t)state;
    list_init(&c->dirty);
    list_init(&c->turn);
    list_init(&c->ready);
    list_init(&c->state_link);
    list_push(&h->conns, &c->state_link);
    h->stats.connections++;
    return c;
}

/* Marks the connection dead. conn_reap frees it once neither the kernel nor an I/O thread uses it
 * (H1, H4). */
static void conn_kill(struct host *h, struct conn *c)
{
    conn_set_state(c, CONN_DEAD);
    list_remove(&c->ready);
    list_remove(&c->dirty);
    list_remove(&c->turn);
    list_remove(&c->state_link);
    list_push(&h->dead, &c->state_link);
    c->place == CONN_ON_LOOP ? h->ops->detach(h, c) : thread_conn_recall(c);
}

/* Sends the remaining output for at most HOST_CLOSE_NS and then closes. Input is read and discarded
 * meanwhile. */
static void conn_flush_and_kill(struct host *h, struct conn *c)
{
    conn_set_state(c, CONN_FLUSHING);
    thread_conn_recall(c);
    c->deadline = host_now() + HOST_CLOSE_NS;
    list_remove(&c->state_link);
    list_push(&h->closing, &c->state_link);
    conn_dirty(&h->io, &c->io);
    conn_make_ready(h, c);
}

/* Ends a connection that the handler did not close, and calls `closed` once. After an end of
 * stream, buffered output is still sent, because the remote end may have closed only its sending
 * half. */
static void conn_finish(struct host *h, struct conn *c, int error)
{
    if (error == 0 && io_conn_backlog(&c->io) > 0)
        conn_flush_and_kill(h, c);
    else
        conn_kill(h, c);
    if (!c->unannounced) c->io.handler->closed(c->io.ctx, &c->io, error);
}

void conn_reject(struct host *h, struct conn *c, int error)
{
    c->on_pool_thread ? conn_kill(h, c) : conn_flush_and_kill(h, c);
    if (!c->unannounced) c->io.handler->closed(c->io.ctx, &c->io, error);
}

static void conn_free(struct host *h, struct conn *c)
{
    ASSERT(c->state == CONN_DEAD && c->ops_in_flight == 0);
    if (c->fd >= 0) close(c->fd);
    tls_conn_free(c->tls);
    conn_buf_recycle(h, &c->in);
    conn_account_input(c);
    conn_buf_recycle(h, &c->sending);
    conn_buf_recycle(h, &c->io.out);
    io_conn_drop_queued(&c->io);
    conn_queue_release_slice(h, c);
    list_remove(&c->state_link);
    list_remove(&c->dirty);
    list_remove(&c->ready);
    h->stats.connections--;
    mem_free(c);
}

void conn_reap(struct host *h)
{
    LIST_FOR_EACH_SAFE (struct conn, c, &h->dead, state_link)
        if (c->ops_in_flight == 0 && !c->on_pool_thread && c->place == CONN_ON_LOOP)
            conn_free(h, c);
    LIST_FOR_EACH_SAFE (struct io_listener, l, &h->dead_listeners, link) {
        if (l->armed) continue;
        close(l->fd);
        list_remove(&l->link);
        mem_free(l);
    }
}

/* ---- receiving ---- */

/* Passes `s` to the data handler in portions of at most in_limit bytes, and returns the number of
 * bytes consumed. Unconsumed bytes are passed again immediately only if the limit hid further
 * input. */
static size_t conn_offer(struct conn *c, struct bytes s)
{
    size_t used = 0;
    while (used < s.size && c->state == CONN_OPEN && !c->paused && !c->error) {
        size_t left = s.size - used, limit = c->io.in_limit;
        struct bytes view = {s.data + used, left < limit ? left : limit};
        size_t n = c->io.handler->data(c->io.ctx, &c->io, view);
        ASSERT(n <= view.size);
        used += n;
        if (n == 0 && !c->paused && view.size >= c->io.in_limit) conn_broken(c, -EMSGSIZE);
        if (view.size == left) break;
    }
    return used;
}

/* A few bytes of the next request would otherwise keep the buffer of a large one. */
static bool conn_wastes_input_memory(const struct conn *c)
{
    return c->io.is_one_of_many && io_input_is_full(c->io.io) &&
           c->in.capacity > 4 * (c->in.size - c->in_at) + HOST_READ_BYTES_MIN;
}

static void conn_offer_buffered(struct host *h, struct conn *c)
{
    size_t left = c->in.size - c->in_at;
    if (left) c->in_at += conn_offer(c, bytes_of(c->in.data + c->in_at, left));
    if (c->in_at == c->in.size) {
        c->in_at = 0;
        conn_buf_recycle(h, &c->in);
    } else if (conn_wastes_input_memory(c)) {
        struct buf rest = buf_copy(bytes_of(c->in.data + c->in_at, c->in.size - c->in_at));
        buf_deinit(&c->in);
        c->in = rest;
        c->in_at = 0;
    } else if (c->in_at > c->in.size / 2) { /* amortized: each byte moves at most once */
        buf_drop_front(&c->in, c->in_at);
        c->in_at = 0;
    }
    conn_account_input(c);
}

static void conn_buffer_input(struct host *h, struct conn *c, const uint8_t *data, size_t size)
{
    if (size == 0) return;
    if (c->in.capacity == 0) c->in = conn_buf_take(h);
    buf_append(&c->in, data, size);
    conn_account_input(c);
}

void conn_deliver(struct conn *c, struct bytes plain)
{
    struct host *h = host_of(c->io.io);
    c->last_input_iteration = h->stats.iterations;
    if (c->paused || c->in.size > c->in_at) {
        conn_buffer_input(h, c, plain.data, plain.size);
        if (!c->paused) conn_offer_buffered(h, c);
        return;
    }
    size_t used = conn_offer(c, plain);
    if (c->state == CONN_OPEN) conn_buffer_input(h, c, plain.data + used, plain.size - used);
}

void conn_deliver_later(struct conn *c, struct bytes plain)
{
    struct host *h = host_of(c->io.io);
    conn_buffer_input(h, c, plain.data, plain.size);
    c->resumed = true;
    conn_make_ready(h, c);
}

void conn_received(struct conn *c, const void *data, size_t size)
{
    host_of(c->io.io)->stats.reads++;
    if (c->state != CONN_OPEN || c->error) return;
    c->tls ? tls_conn_received(c, bytes_of(data, size)) : conn_deliver(c, bytes_of(data, size));
}

void conn_eof(struct conn *c)
{
    if (c->state == CONN_DEAD) return;
    c->eof = true;
    conn_make_ready(host_of(c->io.io), c);
}

void conn_broken(struct conn *c, int error)
{
    ASSERT(error < 0);
    if (c->state == CONN_DEAD) return;
    if (!c->error) c->error = error;
    conn_make_ready(host_of(c->io.io), c);
}

void conn_read_failed(struct conn *c, int error)
{
    socket_error_spares_input(error, c->io.handler->ended) ? conn_eof(c) : conn_broken(c, error);
}

void conn_pause(struct io *io, struct io_conn *ic, bool paused)
{
    struct conn *c = conn_of(ic);
    ASSERT(c->state <= CONN_OPEN);
    bool again = c->paused && paused; /* the input limits may allow more reading now */
    if (c->paused && !paused) c->resumed = true;
    c->paused = paused;
    if (c->resumed || again) conn_make_ready(host_of(io), c);
    if (c->place == CONN_ON_THREAD) thread_conn_update_pause(c);
}

/* The kernel keeps these conditions set, so the result is the same if an I/O thread has read the
 * end of the stream and its report is still queued. */
bool conn_has_ended(struct io *io, struct io_conn *ic)
{
    const struct conn *c = conn_of(ic);
    struct pollfd p = {.fd = c->fd, .events = POLLRDHUP}; /* POLLHUP and POLLERR are implied */
    (void)io;
    return c->eof || c->error || poll(&p, 1, 0) > 0;
}

/* ---- sending ---- */

void conn_dirty(struct io *io, struct io_conn *ic)
{
    struct host *h = host_of(io);
    struct conn *c = conn_of(ic);
    if (c->io.dirty) return;
    c->io.dirty = true;
    list_push(&h->dirty, &c->dirty);
    if (c->io.out.capacity == 0) c->io.out = conn_buf_take(h);
}

/* Called when all output of a closed connection has been sent. Shuts down the sending half and
 * waits for the remote end to close. */
static void conn_flushed(struct host *h, struct conn *c)
{
    conn_set_state(c, CONN_LINGERING);
    if (c->eof || shutdown(c->fd, SHUT_WR) != 0) conn_kill(h, c);
}

/* Starts this connection's single send at the end of an event loop iteration. */
static void conn_flush(struct host *h, struct conn *c)
{
    if (c->state != CONN_OPEN && c->state != CONN_FLUSHING) return;
    if (c->error) return;
    if (h->threads) thread_conn_place(h, c);
    bool encrypts = c->tls && c->place == CONN_ON_LOOP;
    if (encrypts) tls_conn_encrypt(c);
    size_t backlog = io_conn_backlog(&c->io);
    if (backlog >= IO_OUT_HIGH) c->io.wants_drained = true;
    if (c->send_busy || c->place == CONN_LEAVING || c->place == CONN_RETURNING) return;

    if (io_conn_awaits_turn(&c->io)) return conn_queue_await_turn(h, c);
    if (backlog == 0) {
        conn_buf_recycle(h, &c->io.out);
        if (c->state == CONN_FLUSHING) conn_flushed(h, c);
        return;
    }
    if (encrypts && c->sending.size == 0) return; /* waiting for the TLS handshake */
    if (c->sending.size == 0) { /* no send is in flight, so swap the buffers (H2) */
        struct buf empty = c->sending;
        c->sending = c->io.out;
        c->io.out = empty;
        c->sent = 0;
        c->io.sending = c->sending.size;
    }
    h->stats.writes++;
    c->place == CONN_ON_LOOP ? h->ops->send(h, c) : thread_conn_send(h, c);
}

void conn_flush_dirty(struct host *h)
{
    for (struct list *link; (link = list_pop(&h->dirty));) {
        struct conn *c = LIST_OF(link, struct conn, dirty);
        c->io.dirty = false;
        conn_flush(h, c);
    }
}

void conn_flush_all(struct host *h)
{
    conn_flush_dirty(h);
    if (!list_empty(&h->turns) || h->io.output_is_behind) conn_queue_serve_turns(h);
}

void conn_sent(struct conn *c, size_t size)
{
    struct host *h = host_of(c->io.io);
    ASSERT(size <= c->sending.size - c->sent);
    c->sent += size;
    c->io.sending -= size;
    if (c->sent == c->sending.size) {
        c->sent = 0;
        c->sending.size = 0;
        conn_buf_recycle(h, &c->sending);
        if (c->slice_bytes) conn_queue_release_slice(h, c);
    }
    if (c->state != CONN_OPEN && c->state != CONN_FLUSHING) return;

    size_t backlog = io_conn_backlog(&c->io);
    if (c->io.wants_drained && backlog < IO_OUT_LOW) {
        c->io.wants_drained = false;
        c->drained = true;
        conn_make_ready(h, c);
    }
    if ((backlog || c->state == CONN_FLUSHING) && !c->send_busy) conn_dirty(&h->io, &c->io);
}

/* The pause lets the remote end read the message before this process's connections close. */
#define SEND_LAST_PAUSE_MS 100

void conn_send_last(struct io *io, struct io_conn *ic, struct bytes message)
{
    struct conn *c = conn_of(ic);
    if (c->state != CONN_OPEN || c->on_pool_thread || c->io.sending || c->io.queue) return;
    /* Encryption allocates, so with a damaged heap the process may die without sending. */
    if (c->tls && (c->place == CONN_ON_THREAD || c->place == CONN_RETURNING)) {
        if (c->place == CONN_RETURNING) return;
        c->sending = buf_copy(message); /* the session belongs to the thread */
        c->io.sending = message.size;
        thread_conn_send(host_of(io), c);
        threads_submit(host_of(io));
        (void)poll(NULL, 0, SEND_LAST_PAUSE_MS);
        return;
    }
    if (c->tls) {
        c->io.out = buf_copy(message);
        tls_conn_encrypt(c);
        message = buf_bytes(&c->sending);
    }
    if (send(c->fd, message.data, message.size, MSG_NOSIGNAL | MSG_DONTWAIT) > 0)
        (void)poll(NULL, 0, SEND_LAST_PAUSE_MS);
}

/* ---- connecting and accepting ---- */

static void conn_opened(struct host *h, struct conn *c, enum tls_role role)
{
    if (c->io.out.size || h->threads) conn_dirty(&h->io, &c->io); /* see thread_conn_place */
    h->ops->attach(h, c);
    role ? tls_conn_begin(h, c, role) : c->io.handler->opened(c->io.ctx, &c->io);
}

/* Sets TCP_NODELAY and keepalive, which detects a dead peer on an idle connection in about two
 * minutes. Accepted sockets inherit the options from their listener. */
static void conn_tune(int fd)
{
    int on = 1, idle = 60, interval = 15, count = 4;
    (void)setsockopt(fd, IPPROTO_TCP, TCP_NODELAY, &on, sizeof on);
    (void)setsockopt(fd, SOL_SOCKET, SO_KEEPALIVE, &on, sizeof on);
    (void)setsockopt(fd, IPPROTO_TCP, TCP_KEEPIDLE, &idle, sizeof idle);
    (void)setsockopt(fd, IPPROTO_TCP, TCP_KEEPINTVL, &interval, sizeof interval);
    (void)setsockopt(fd, IPPROTO_TCP, TCP_KEEPCNT, &count, sizeof count);
}

struct io_conn *conn_connect(struct io *io, const char *address, const struct io_handler *handler,
                             void *ctx)
{
    struct host *h = host_of(io);
    struct conn *c = conn_new(h, CONN_STARTING, -1, handler, ctx);
    socklen_t size;
    c->dials_psk = h->psk && bytes_starts_with(bytes_str(address), IO_PSK);
    if (c->dials_psk) address += strlen(IO_PSK);
    if (host_address_parse(address, &c->address, &size))
        host_address_print(&c->address, c->io.peer, sizeof c->io.peer);
    else if (dns_resolve(h, c, address))
        return &c->io;
    else
        c->error = -EINVAL;
    conn_make_ready(h, c);
    return &c->io;
}

static void conn_start(struct host *h, struct conn *c)
{
    int error = delay_connection(&h->fault, &c->address);
    if (error) return conn_broken(c, error);
    c->fd = socket(c->address.any.sa_family, SOCK_STREAM | SOCK_CLOEXEC | h->ops->socket_flags, 0);
    if (c->fd < 0) {
        conn_broken(c, -errno);
        return;
    }
    conn_tune(c->fd);
    conn_set_state(c, CONN_CONNECTING);
    h->ops->connect(h, c);
}

void conn_connected(struct conn *c, int error)
{
    if (c->state != CONN_CONNECTING) return;
    if (error) {
        conn_broken(c, error);
        return;
    }
    conn_set_state(c, CONN_OPEN);
    c->io.connected = true;
    struct host *h = host_of(c->io.io);
    if (c->dials_psk) host_address_print(&c->address, c->io.peer, sizeof c->io.peer);
    conn_opened(h, c, c->dials_psk ? TLS_CONNECT_PSK : h->connect_role);
}

/* Frees a descriptor by dropping the oldest closing connection, or else the oldest unfinished TLS
 * handshake. */
static void conn_evict_one(struct host *h)
{
    if (!list_empty(&h->closing))
        conn_kill(h, LIST_OF(h->closing.next, struct conn, state_link));
    else if (!list_empty(&h->handshaking))
        conn_finish(h, LIST_OF(h->handshaking.next, struct conn, state_link), -EMFILE);
}

void conn_accepted(struct io_listener *l, int fd)
{
    struct host *h = l->host;
    if (fd < 0) {
        /* A client that disconnected before the accept is harmless. Other errors (out of
         * descriptors or memory) would recur on an immediate retry, so pause accepting. */
        if (l->stopped || fd == -ECONNABORTED || fd == -EINTR || fd == -EAGAIN || fd == -ECANCELED)
            return;
        if (!l->paused_until) h->stats.accept_pauses++;
        l->paused_until = host_now() + HOST_ACCEPT_PAUSE_NS;
        return;
    }
    if (l->stopped) {
        close(fd);
        return;
    }
    if (h->stats.connections >= h->conns_max) conn_evict_one(h);
    struct conn *c = conn_new(h, CONN_OPEN, fd, l->handler, l->ctx);
    socklen_t size = sizeof c->address;
    bool known = getpeername(fd, &c->address.any, &size) == 0;
    if (known && c->address.any.sa_family == AF_UNIX)
        strcpy(c->io.peer, HOST_UNIX "0");
    else if (known)
        host_address_print(&c->address, c->io.peer, sizeof c->io.peer);
    h->stats.accepts++;
    conn_opened(h, c, l->role);
}

static bool is_shared_port(const struct host *h, const union host_address *a)
{
    uint16_t port = ntohs(a->any.sa_family == AF_INET6 ? a->v6.sin6_port : a->v4.sin_port);
    for (size_t i = 0; i < HOST_SHARED_PORTS && port; i++)
        if (h->shared_ports[i] == port) return true;
    return false;
}

static int conn_listen_socket(const struct sockaddr *a, socklen_t size, int flags, bool shared,
                              int *fd)
{
    int on = 1;
    *fd = socket(a->sa_family, SOCK_STREAM | SOCK_CLOEXEC | flags, 0);
    if (*fd < 0) return -errno;
    conn_tune(*fd);
    (void)setsockopt(*fd, SOL_SOCKET, SO_REUSEADDR, &on, sizeof on);
    if (shared) (void)setsockopt(*fd, SOL_SOCKET, SO_REUSEPORT, &on, sizeof on);
    if (a->sa_family == AF_INET6) (void)setsockopt(*fd, IPPROTO_IPV6, IPV6_V6ONLY, &on, sizeof on);
    if (bind(*fd, a, size) == 0 && listen(*fd, 1024) == 0) return 0;
    int error = -errno;
    close(*fd);
    return error;
}

/* Replaces a socket file that a dead process left behind, but no other file. */
static int conn_listen_unix(const char *path, int flags, int *fd)
{
    struct sockaddr_un a = {AF_UNIX};
    struct stat st;
    if (strlen(path) >= sizeof a.sun_path) return -ENAMETOOLONG;
    strcpy(a.sun_path, path);
    int probe = socket(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC | SOCK_NONBLOCK, 0);
    if (probe < 0) return -errno;
    if (lstat(path, &st) == 0 && S_ISSOCK(st.st_mode) &&
        connect(probe, (struct sockaddr *)&a, sizeof a) != 0 && errno == ECONNREFUSED)
        (void)unlink(path);
    close(probe);
    return conn_listen_socket((struct sockaddr *)&a, sizeof a, flags, false, fd);
}

int conn_listen(struct io *io, const char *address, const struct io_handler *handler, void *ctx,
                struct io_listener **out)
{
    struct host *h = host_of(io);
    union host_address a;
    socklen_t size = 0;
    int fd = -1;
    *out = NULL;
    enum tls_role role = bytes_starts_with(bytes_str(address), HOST_TLS)         ? TLS_ACCEPT_CLIENT
                         : bytes_starts_with(bytes_str(address), HOST_TLS_NODES) ? TLS_ACCEPT_NODE
                         : bytes_starts_with(bytes_str(address), IO_PSK)         ? TLS_ACCEPT_PSK
                                                                                 : TLS_NONE;
    bool configured = !role || (role == TLS_ACCEPT_PSK ? h->psk : h->tls);
    if (role) address = strrchr(address, '/') + 1;
    bool local = bytes_starts_with(bytes_str(address), HOST_UNIX);
    if (!configured || !(local || host_address_parse(address, &a, &size))) return -EINVAL;
    int error =
        local ? conn_listen_unix(address + strlen(HOST_UNIX), h->ops->socket_flags, &fd)
              : conn_listen_socket(&a.any, size, h->ops->socket_flags, is_shared_port(h, &a), &fd);
    if (error) return error;

    struct io_listener *l = mem_zalloc(sizeof *l);
    *l = (struct io_listener){.host = h, .handler = handler, .ctx = ctx, .fd = fd, .role = role};
    list_push(&h->listeners, &l->link);
    *out = l; /* accepting begins in the next step of the event loop */
    return 0;
}

void conn_unlisten(struct io *io, struct io_listener *l)
{
    struct host *h = host_of(io);
    ASSERT(!l->stopped);
    l->stopped = true;
    list_remove(&l->link);
    list_push(&h->dead_listeners, &l->link);
    if (l->armed) h->ops->unlisten(h, l);
}

/* ---- closing, and event loop steps ---- */

void conn_close(struct io *io, struct io_conn *ic, bool flush)
{
    struct host *h = host_of(io);
    struct conn *c = conn_of(ic);
    /* Fails if `closed` was already called, or if the connection is closed twice. */
    ASSERT(c->state <= CONN_OPEN);
    if (flush && c->state == CONN_OPEN && !c->error)
        conn_flush_and_kill(h, c);
    else
        conn_kill(h, c);
}

static void conn_read(struct host *h, struct conn *c)
{
    c->place == CONN_ON_LOOP ? h->ops->read(h, c) : thread_conn_read(c);
}

static void conn_step_ended(struct host *h, struct conn *c)
{
    bool first = !c->io.ended;
    c->io.ended = true;
    if (first && c->io.handler->ended) c->io.handler->ended(c->io.ctx, &c->io);
    if (c->state == CONN_OPEN && !c->paused && !c->resumed)
        conn_finish(h, c, tls_conn_eof_error(c));
}

static void conn_step_open(struct host *h, struct conn *c)
{
    if (c->drained) {
        c->drained = false;
        if (c->io.handler->drained) c->io.handler->drained(c->io.ctx, &c->io);
        if (c->state != CONN_OPEN) return;
    }
    if (c->resumed && !c->paused) {
        c->resumed = false;
        conn_offer_buffered(h, c);
        if (c->state != CONN_OPEN) return;
        if (c->eof) conn_make_ready(h, c); /* report the end one iteration after the last bytes */
        c->last_input_iteration = h->stats.iterations;
    }
    if (c->error) {
        conn_make_ready(h, c);
    } else if (!c->eof) {
        if (conn_reading(c)) conn_read(h, c);
    } else if (c->last_input_iteration == h->stats.iterations) {
        conn_make_ready(h, c);
    } else {
        conn_step_ended(h, c);
    }
}

static void conn_step(struct host *h, struct conn *c)
{
    switch ((enum conn_state)c->state) {
    case CONN_STARTING:
        if (c->error)
            conn_finish(h, c, c->error);
        else if (!c->on_pool_thread)
            conn_start(h, c);
        break;
    case CONN_CONNECTING:
        if (c->error) conn_finish(h, c, c->error);
        break;
    case CONN_OPEN:
        if (c->error)
            conn_finish(h, c, c->error);
        else if (!c->on_pool_thread)
            conn_step_open(h, c);
        break;
    case CONN_FLUSHING:
        if (c->error)
            conn_kill(h, c);
        else if (conn_reading(c))
            conn_read(h, c);
        break;
    case CONN_LINGERING:
        if (c->error || c->eof)
            conn_kill(h, c);
        else
            conn_read(h, c);
        break;
    case CONN_DEAD:
    case CONN_STATES: break;
    }
}

void conn_step_all(struct host *h, uint64_t now)
{
    /* Connections that become ready meanwhile wait for the next iteration, so that this one
     * ends. */
    struct list ready;
    list_init(&ready);
    for (struct list *link; (link = list_pop(&h->ready));) list_push(&ready, link);
    for (struct list *link; (link = list_pop(&ready));)
        conn_step(h, LIST_OF(link, struct conn, ready));

    tls_conn_step_all(h, now);
    /* The list is sorted by deadline, because all connections get the same timeout. */
    while (!list_empty(&h->closing)) {
        struct conn *c = LIST_OF(h->closing.next, struct conn, state_link);
        if (c->deadline > now) break;
        conn_kill(h, c);
    }
    LIST_FOR_EACH (struct io_listener, l, &h->listeners, link) {
        if (l->paused_until > now) continue;
        l->paused_until = 0;
        if (!l->armed) h->ops->listen(h, l);
    }
}

uint64_t conn_deadline(struct host *h)
{
    uint64_t deadline = UINT64_MAX;
    if (!list_empty(&h->closing))
        deadline = LIST_OF(h->closing.next, struct conn, state_link)->deadline;
    if (!list_empty(&h->handshaking) &&
        LIST_OF(h->handshaking.next, struct conn, state_link)->deadline < deadline)
        deadline = LIST_OF(h->handshaking.next, struct conn, state_link)->deadline;
    LIST_FOR_EACH (const struct io_listener, l, &h->listeners, link) {
        if (!l->armed && l->paused_until < deadline)
            deadline = l->paused_until; /* 0: start accepting at once */
    }
    return deadline;
}

void conn_drop_all(struct host *h)
{
    while (!list_empty(&h->listeners))
        conn_unlisten(&h->io, LIST_OF(h->listeners.next, struct io_listener, link));
    while (!list_empty(&h->closing))
        conn_kill(h, LIST_OF(h->closing.next, struct conn, state_link));
    while (!list_empty(&h->handshaking))
        conn_kill(h, LIST_OF(h->handshaking.next, struct conn, state_link));
    while (!list_empty(&h->conns)) conn_kill(h, LIST_OF(h->conns.next, struct conn, state_link));
}
