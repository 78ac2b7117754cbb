/* Declarations shared within src/host: the host, its connections, and the interface of a poller
 * (uring.c, epoll.c).
 *
 * - host.c runs the event loop and owns the io_ops table.
 * - conn.c manages each connection's input, output and lifetime. It never blocks and makes few
 *   system calls.
 * - conn_queue.c sends output that many connections share.
 * - A poller waits for events, transfers bytes and reports to conn.c.
 * - thread_conn.c lends connections to I/O threads (io_thread.h), which then replace the poller.
 * - files.c manages the data directory, pool.c the thread pools, fault.c fault injection,
 *   loop_stats.c the timing of event loop iterations, and dns.c name lookups.
 *
 * Threading: everything belongs to the thread in host_run, except host_wake and host_stop (any
 * thread), struct pool (has a mutex), struct io_file (immutable except for its reference count) and
 * the write counter of struct fault.
 *
 * Invariants of a connection, checked by conn.c:
 * H1. Its memory, `sending` buffer and descriptor stay alive while `ops_in_flight` > 0, because the
 *     kernel may still use them, and while an I/O thread has the connection.
 * H2. `sending` does not change while a send is in flight. New output goes to `out`.
 * H3. A handler is called only in state CONN_OPEN (`closed`: on leaving that state), and never from
 *     inside an io_* call.
 * H4. A connection is freed only in conn_reap, so it stays valid for the rest of the iteration in
 *     which it died. */
#ifndef SYNOD_HOST_INTERNAL_H
#define SYNOD_HOST_INTERNAL_H

#include "base/list.h"
#include "base/prng.h"
#include "host/host.h"
#include "host/pool.h"
#include "host/tls.h"

#include <netinet/in.h>
#include <pthread.h>
#include <stdatomic.h>
#include <sys/socket.h>

#define HOST_READ_BYTES      (64u << 10) /* maximum size of one socket read */
#define HOST_READ_BYTES_MIN  (2u << 10)  /* see host_read_bytes */
#define HOST_SPARE_BYTES     (16u << 10) /* larger buffers are freed instead of recycled */
#define HOST_SPARES          256u
#define HOST_CLOSE_NS        (5 * 1000000000ull) /* time limit for flushing after a close */
#define HOST_ACCEPT_PAUSE_NS (100 * 1000000ull)
/* unconsumed input at which a connection that has yielded is no longer read */
#define HOST_YIELDED_INPUT_BYTES_MAX (1u << 20)

struct poller;

union host_address {
    struct sockaddr any;
    struct sockaddr_in v4;
    struct sockaddr_in6 v6;
};

/* Parses a numeric address such as "1.2.3.4:5" or "[::1]:5"; port 0 is allowed. On failure, returns
 * false and leaves *out unchanged. */
bool host_address_parse(const char *text, union host_address *out, socklen_t *size);
void host_address_print(const union host_address *a, char *out, size_t size);

enum conn_state {
    CONN_STARTING,   /* io_connect was called; the poller has not started yet */
    CONN_CONNECTING, /* the poller is connecting */
    CONN_OPEN,
    CONN_FLUSHING, /* closed by its handler; the remaining output is being sent */
    /* Connection state during a graceful close: all output is sent and the sending half is shut
     * down. The socket stays open until the remote end closes, because a TCP reset could destroy
     * the sent data. */
    CONN_LINGERING,
    CONN_DEAD, /* closed; freed once ops_in_flight is 0 */
    CONN_STATES,
};

/* The thread that reads and writes a connection's socket (thread_conn.c). */
enum conn_place { CONN_ON_LOOP, CONN_LEAVING, CONN_ON_THREAD, CONN_RETURNING };

/* A connection's state in thread_conn.c. I/O threads never access it. */
struct conn_lent {
    struct io_thread *thread;
    struct io_thread_socket *socket; /* NULL unless CONN_ON_THREAD */
    struct list link;
    uint32_t period; /* the last period of load measurement in which the connection sent */
    uint8_t sends;   /* counts the connection's first sends */
    bool paused;     /* as last passed to io_thread_pause */
    bool stalled;    /* the thread waits for io_thread_resume */
};

struct conn {
    struct io_conn io; /* must be first, so that conn_of can cast */
    int fd;
    int error;             /* negative errno to report in the next step, or 0 */
    uint8_t state;         /* enum conn_state */
    uint8_t place;         /* enum conn_place */
    uint8_t ops_in_flight; /* poller operations not yet completed (H1) */
    bool eof : 1;          /* the remote end has finished sending */
    bool paused : 1;
    bool resumed : 1;        /* deliver the buffered input in the next step */
    bool drained : 1;        /* call the `drained` handler in the next step */
    bool send_busy : 1;      /* a send is in flight, or waits for socket buffer space */
    bool recv_armed : 1;     /* io_uring: a receive is in flight */
    bool recv_multishot : 1; /* io_uring: that receive is multishot */
    bool recv_stopping : 1;  /* io_uring: that receive is being cancelled */
    bool readable : 1;       /* epoll: the socket may have input */
    bool hung_up : 1;        /* epoll: the remote end hung up; read until end of stream */
    /* A pool thread is running a DNS lookup or a TLS handshake step for this connection. */
    bool on_pool_thread : 1;
    /* True until the connection's owner has received its `opened` callback. If the connection ends
     * before then, the owner gets no `closed` callback either. */
    bool unannounced : 1;
    bool dials_psk : 1;         /* io_connect was called with an IO_PSK address */
    struct tls_conn *tls;       /* NULL without TLS */
    union host_address address; /* the remote address */
    struct list dirty;          /* in host.dirty: flushed at the end of this iteration */
    struct list turn;           /* in host.turns */
    struct list ready;          /* in host.ready: stepped in the next iteration */
    struct list state_link;     /* in host.conns, .handshaking, .closing or .dead */
    struct buf in;              /* buffered input; the first in_at bytes are consumed */
    size_t in_at;
    struct buf sending; /* output being sent; the first `sent` bytes are done */
    size_t sent;
    size_t slice_bytes;            /* the size of the unsent slice of io.queue, or 0 */
    uint64_t last_input_iteration; /* iteration in which input last arrived */
    uint64_t deadline;             /* when closing or the TLS handshake times out */
    struct conn_lent lent;
};

struct io_listener {
    struct host *host;
    const struct io_handler *handler;
    void *ctx;
    int fd;
    enum tls_role role;
    bool armed, stopped;
    uint64_t paused_until; /* when to resume accepting; 0 if not paused */
    struct list link;      /* in host.listeners or .dead_listeners */
};

struct io_file {
    struct host *host;
    int fd;
    bool direct;       /* opened with O_DIRECT */
    atomic_uint users; /* reference count: the opener and each operation in flight */
    struct list link;  /* in host.files */
};

struct fault {
    uint64_t write_eio_after; /* writes that succeed before all fail; UINT64_MAX: no limit */
    uint64_t disk_free_bytes_max;
    uint64_t dsync_delay_ns;
    uint64_t move_one_in; /* 0: connections do not move at random */
    uint64_t delay_ns;    /* of each direction of the connections to these ports: */
    uint16_t delay_port[32];
    size_t delay_ports;
    atomic_uint_fast64_t writes;
};

/* The interface of a poller (io_uring or epoll). All functions except `start` and `stop` are called
 * on the event loop's thread. */
struct poller_ops {
    const char *name;
    /* Creates the poller (the io_uring or epoll instance) and stores it in h->poller. Returns 0, or
     * a negative errno with the name of the failed step in `reason`. */
    int (*start)(struct host *h, char *reason, size_t why_size);
    /* Shuts down the poller (io_uring or epoll): cancels all I/O operations and waits for them to
     * end, without reporting their results. */
    void (*stop)(struct host *h);
    /* Lets the poller (io_uring or epoll) prepare on the event loop's thread, when the loop starts
     * to run. */
    void (*enter)(struct host *h);
    /* Submits queued I/O operations to the kernel, waits for I/O events until `deadline` at the
     * latest (0: does not wait), and dispatches them. */
    void (*wait)(struct host *h, uint64_t deadline);
    /* Submits the queued I/O operations to the kernel just before the event loop exits. */
    void (*submit)(struct host *h);

    /* Starts or resumes accepting connections on a listening socket. */
    void (*listen)(struct host *h, struct io_listener *l);
    /* Stops accepting connections on a listening socket. Clears l->armed, either now or when the
     * kernel has finished with the socket. */
    void (*unlisten)(struct host *h, struct io_listener *l);
    /* Starts an outgoing TCP connection. Reports the result by calling conn_connected, either later
     * or before it returns. */
    void (*connect)(struct host *h, struct conn *c);
    void (*attach)(struct host *h, struct conn *c); /* Starts polling c->fd, which is connected. */
    /* Reads a connection's available input from its socket, or arranges to read it when it
     * arrives. */
    void (*read)(struct host *h, struct conn *c);
    /* Sends the unsent part of a connection's output buffer (c->sending from offset c->sent), and
     * reports progress by calling conn_sent. */
    void (*send)(struct host *h, struct conn *c);
    /* Stops polling c->fd and cancels its outstanding operations. The poller has finished with the
     * connection once their count (c->ops_in_flight) reaches 0, now or later. */
    void (*detach)(struct host *h, struct conn *c);
    /* Starts an asynchronous, durable file write, and reports the result by calling
     * files_write_done. */
    void (*file_write)(struct host *h, struct io_file *f, struct io_write *w);
    /* Starts an asynchronous file read, and reports the result by calling files_read_done. */
    void (*file_read)(struct host *h, struct io_file *f, struct io_read *r);
    int socket_flags; /* flags for new sockets: SOCK_NONBLOCK or 0 */
};

extern const struct poller_ops uring_ops, epoll_ops;

struct host_loop_stats { /* state of loop_stats.c; times in ns */
    uint64_t began_at;   /* start of the current iteration */
    /* For measuring the event loop's CPU use: when the thread's CPU time was last sampled, that
     * sample, and the elapsed time of all loop iterations since. */
    uint64_t cpu_at, cpu_ns, busy_since_cpu_ns, busy_ns;
    /* Names of the task that the event loop is running now, and of the longest task of this
     * iteration. They are used to report the cause of a stall. */
    const char *activity, *longest_activity;
    uint32_t activity_group, longest_group;
    uint64_t activity_began_at, longest_activity_ns; /* measured with the coarse clock */
    struct io_loop_stats total;                      /* `longest_recent` is not maintained here */
    /* The slowest event loop iteration of the current minute (which began at minute_at), and of the
     * minute before. */
    struct io_iteration minute, previous_minute;
    uint64_t minute_at, warned_at;
    unsigned suppressed_warnings; /* warnings skipped since warned_at */
};

struct host {
    struct io io; /* must be first, so that host_of can cast */
    const struct poller_ops *ops;
    struct poller *poller;
    struct prng prng;
    log_line_fn *log;
    void *log_ctx;
    atomic_bool stopping, wake_sent;
    int wake_fd; /* an eventfd that is never read; each write triggers an event */
    bool entered;
    bool woken;       /* a wake-up arrived and is not yet handled */
    pthread_t thread; /* the thread that called host_run, once `entered` is set */
    struct list conns, closing, dead, dirty, ready, listeners, dead_listeners;
    struct list delayed_writes; /* struct delayed_write, for fault injection */
    struct list turns;          /* connections that wait for a slice of their queued output */
    size_t slice_memory;        /* the sum of conn.slice_bytes */
    struct buf spare[HOST_SPARES];
    unsigned spares;
    /* The connection limit. Above it, each newly accepted connection evicts one that is closing or
     * is still in its TLS handshake. */
    uint64_t conns_max;
    struct pool *pool;        /* ordinary io_work */
    struct pool *read_pool;   /* io_work with `read` set */
    struct pool *batch_pool;  /* io_work with `batch` set */
    struct pool *remote_pool; /* io_work with `remote` set */
    struct pool *client_pool; /* io_work with `client_waiting` set */
    struct pool *dns_pool;    /* DNS lookups */
    struct list dns_entries;  /* recently dialled host names (dns.c) */
    struct pool *file_pool;   /* file I/O, kept apart from slow work (file_pool.c) */
    /* Selects whether file writes use io_uring or a thread pool. In automatic mode, the thread pool
     * is used for a while after each long background computation starts (batch_started_at). */
    enum host_writes writes;
    uint64_t batch_started_at; /* when batch work was last submitted; 0: never */
    struct tls_context *tls;   /* The fields from here to `plain` belong to tls_conn.c. */
    struct tls_context *psk;   /* for IO_PSK addresses */
    struct tls_revoked *revoked;
    enum tls_role connect_role;
    struct pool *tls_pool;
    struct list handshaking; /* connections in a TLS handshake, sorted by deadline */
    unsigned handshakes;
    size_t handshake_shared_bytes; /* bytes in use, out of HANDSHAKE_SHARED_BYTES */
    uint64_t tls_warn_at, psk_warn_at;
    struct buf plain; /* scratch buffer for decrypted input */

    struct host_threads *threads; /* NULL without I/O threads */
    struct fault fault;
    uint16_t shared_ports[HOST_SHARED_PORTS];
    int dir_fd, lock_fd; /* -1 without a data directory */
    bool read_only;
    /* Protects the list of open files, because any thread may open and close files. */
    pthread_mutex_t files_mutex;
    struct list files;
    struct host_stats stats;
    struct host_loop_stats loop_stats;
};

static inline struct host *host_of(struct io *io)
{
    return (struct host *)(void *)io;
}
static inline struct conn *conn_of(struct io_conn *c)
{
    return (struct conn *)(void *)c;
}
uint64_t host_now(void);
/* Wakes the event loop. Safe to call from any thread or from a signal handler. */
void host_wake(struct host *h);
void host_log(struct host *h, enum log_level level, const char *format, ...)
    __attribute__((format(printf, 3, 4)));
/* Returns true if the event loop has work to do and must not wait for events. */
static inline bool host_has_ready_work(const struct host *h)
{
    return h->woken || !list_empty(&h->ready) || !list_empty(&h->dirty) || !list_empty(&h->turns);
}

/* ---- conn.c: buffering and lifetime of network connections ---- */

/* The io_uring or epoll code reports socket events by calling the following functions.
 * conn_received may run the connection owner's input callback, so only poller_ops.wait and
 * poller_ops.read may call it. */
void conn_accepted(struct io_listener *l, int fd); /* fd is a negative errno if accept failed */
void conn_connected(struct conn *c, int error);    /* error is 0 or a negative errno */
void conn_received(struct conn *c, const void *data, size_t size);
void conn_eof(struct conn *c);
/* Records a socket error (a negative errno) on a connection. The connection's owner is notified in
 * a later step of the event loop. */
void conn_broken(struct conn *c, int error);
/* Records a failed read, as the end of the stream if it spares the input (socket_error.h). */
void conn_read_failed(struct conn *c, int error);
void conn_sent(struct conn *c, size_t size);
/* Returns true if the socket should be read. An owner that yields to other connections may consume
 * its input more slowly than it arrives, so reading then waits until the buffer has shrunk. */
static inline bool conn_reading(const struct conn *c)
{
    if (c->eof || c->on_pool_thread) return false;
    if (c->state != CONN_OPEN) return c->state == CONN_FLUSHING || c->state == CONN_LINGERING;
    if (c->paused) return io_conn_reads_while_paused(&c->io);
    if (!c->resumed) return true;
    return c->io.input_bytes < HOST_YIELDED_INPUT_BYTES_MAX &&
           !(c->io.is_one_of_many && io_input_is_full(c->io.io));
}
/* Returns the size of one read for a connection with io.is_one_of_many. Once the input has reached
 * its limit, one such read from each connection takes about as much memory again. */
static inline size_t host_read_bytes(const struct host *h)
{
    if (!io_input_is_full(&h->io) || !h->stats.connections) return HOST_READ_BYTES;
    size_t part = h->io.input_memory_max / h->stats.connections;
    return part < HOST_READ_BYTES_MIN ? HOST_READ_BYTES_MIN
           : part > HOST_READ_BYTES   ? HOST_READ_BYTES
                                      : part;
}
static inline size_t conn_read_bytes(const struct host *h, const struct conn *c)
{
    return c->io.is_one_of_many ? host_read_bytes(h) : HOST_READ_BYTES;
}
static inline void conn_make_ready(struct host *h, struct conn *c)
{
    if (list_empty(&c->ready)) list_push(&h->ready, &c->ready);
}

/* Passes plaintext input to the connection owner's input callback, or buffers it. This and the next
 * four functions are for tls_conn.c and thread_conn.c. */
void conn_deliver(struct conn *c, struct bytes plain);
/* Buffers plaintext input, and passes it to the callback in the next step. */
void conn_deliver_later(struct conn *c, struct bytes plain);
/* Closes the connection with `error`, after trying to send its buffered output. */
void conn_reject(struct host *h, struct conn *c, int error);
struct buf conn_buf_take(struct host *h);
void conn_buf_recycle(struct host *h, struct buf *b);

/* The following connection functions are called by the event loop in host.c, or implement the
 * socket operations of base/io.h. */
void conn_step_all(struct host *h, uint64_t now);
void conn_flush_all(struct host *h);
void conn_flush_dirty(struct host *h); /* conn_flush_all without the turns of queued output */
void conn_reap(struct host *h);
void conn_drop_all(struct host *h);
uint64_t conn_deadline(struct host *h);
int conn_listen(struct io *io, const char *address, const struct io_handler *handler, void *ctx,
                struct io_listener **out);
void conn_unlisten(struct io *io, struct io_listener *l);
struct io_conn *conn_connect(struct io *io, const char *address, const struct io_handler *handler,
                             void *ctx);
void conn_close(struct io *io, struct io_conn *c, bool flush);
void conn_pause(struct io *io, struct io_conn *c, bool paused);
bool conn_has_ended(struct io *io, struct io_conn *c);
int conn_check_user(struct io *io, struct io_conn *c);
void conn_send_last(struct io *io, struct io_conn *c, struct bytes message);
void conn_dirty(struct io *io, struct io_conn *c);

/* ---- conn_queue.c: output that connections share ---- */

/* Call in place of a send if io_conn_awaits_turn is true. */
void conn_queue_await_turn(struct host *h, struct conn *c);
/* Sends a slice on each waiting connection, up to a limit for one iteration. */
void conn_queue_serve_turns(struct host *h);
/* Call when the connection's slice is sent or discarded. */
void conn_queue_release_slice(struct host *h, struct conn *c);

/* ---- tls_conn.c: TLS encryption of network connections ---- */

void tls_conn_begin(struct host *h, struct conn *c, enum tls_role role);
void tls_conn_received(struct conn *c, struct bytes in);
/* Encrypts a TLS connection's buffered output into its send buffer (c->sending) if that is empty,
 * and updates the count of unsent bytes (io.sending). */
void tls_conn_encrypt(struct conn *c);
/* Returns the error to report for a connection whose remote end has finished sending, or 0. */
int tls_conn_eof_error(const struct conn *c);
void tls_conn_step_all(struct host *h, uint64_t now);
void tls_conn_free(struct tls_conn *s); /* accepts NULL */
/* Returns the connection's TLS session, or NULL if it has none. */
struct tls *tls_conn_session(struct conn *c);
/* Closes a connection whose established session has failed, and logs the reason. */
void tls_conn_fail(struct host *h, struct conn *c);
/* Takes over from an I/O thread. c->sending holds plaintext, of which the thread has sent c->sent
 * bytes and encrypted `encrypted` more. */
void tls_conn_continue(struct conn *c, size_t encrypted);

/* ---- thread_conn.c: connections on I/O threads; except for threads_free, h->threads is set ----
 */

/* Called before each send. Starts to move the connection to a thread, if it should go to one. */
void thread_conn_place(struct host *h, struct conn *c);
/* Sends all of c->sending on a connection that is CONN_ON_THREAD. */
void thread_conn_send(struct host *h, struct conn *c);
/* These three functions do nothing unless the connection is CONN_ON_THREAD. The first is like
 * poller_ops.read, the second passes the value of conn_reading to the thread, and the third starts
 * to move the connection back. */
void thread_conn_read(struct conn *c);
void thread_conn_update_pause(struct conn *c);
void thread_conn_recall(struct conn *c);

/* The load during one period: CPU time as a percentage of one CPU, and the number of connections
 * that sent something and could use a thread. */
struct host_load {
    uint64_t loop_percent, threads_percent;
    unsigned clients;
};
/* Starts or stops using automatic threads, given the load of the last period. */
void threads_adapt(struct host *h, struct host_load load);

void threads_collect(struct host *h); /* handles the threads' reports, and so calls handlers */
void threads_step(struct host *h, uint64_t now);
void threads_submit(struct host *h); /* passes the orders of this iteration to the threads */
uint64_t threads_deadline(const struct host *h);
/* Waits until all connections are back on the event loop, and starts to send their output. Calls no
 * handler. */
void threads_recall_and_flush(struct host *h);
void threads_free(struct host *h);

/* ---- loop_stats.c: timing of event loop iterations, to detect stalls ---- */

/* Starts timing an event loop iteration; the io_uring or epoll code calls it on waking up. A second
 * call before loop_stats_end restarts the measurement, which is for wake-ups that brought no
 * work. */
void loop_stats_begin(struct host *h, uint64_t now);
void loop_stats_end(struct host *h, uint64_t now);
uint64_t loop_stats_cpu_ns(void); /* the calling thread's CPU time; a system call */
void loop_stats_set_activity(struct io *io, const char *activity, uint32_t group);
void loop_stats_get(struct io *io, struct io_loop_stats *out);

/* ---- dns.c: host name lookups on background threads ---- */

#define DNS_THREADS_MAX 64     /* one for each node of the largest cluster */
void dns_free(struct host *h); /* call after freeing host.dns_pool */
/* Starts resolving `address` ("name:port") for connection `c`, which proceeds when the lookup has
 * finished. Returns false if the address is malformed. */
bool dns_resolve(struct host *h, struct conn *c, const char *address);

/* ---- files.c: the files of the node's data directory ---- */

int files_start(struct host *h, const char *dir, char *error, size_t error_size);
void files_stop(struct host *h);
/* Reports the completion of file writes that fault injection has delayed to simulate a slow disk,
 * once their delay has passed. */
void files_step(struct host *h, uint64_t now);
uint64_t files_deadline(struct host *h);
/* The io_uring or epoll code reports a finished file write or read with these two functions.
 * Success means that the whole range was written durably, or read; failure is a negative errno.
 * Both release the operation's reference to the file `f`. */
void files_write_done(struct io_file *f, struct io_write *w, uint64_t since, int error);
void files_read_done(struct io_file *f, struct io_read *r, int64_t result);
/* Blocking write and read of a whole range, repeating the system call as needed. The write returns
 * 0 and the read returns the byte count; both return a negative errno on failure. Any thread. */
int files_write_whole(struct io_file *f, const void *data, size_t size, uint64_t offset);
int64_t files_read_whole(struct io_file *f, void *data, size_t size, uint64_t offset);

int files_open(struct io *io, const char *name, uint64_t create_size, struct io_file **out);
void files_close(struct io *io, struct io_file *f);
uint64_t files_size(struct io *io, struct io_file *f);
void files_write(struct io *io, struct io_file *f, struct io_write *w);
void files_read(struct io *io, struct io_file *f, struct io_read *r);
int64_t files_read_blocking(struct io *io, struct io_file *f, void *data, size_t size,
                            uint64_t offset);
int files_write_blocking(struct io *io, struct io_file *f, const void *data, size_t size,
                         uint64_t offset);
int files_rename(struct io *io, const char *from, const char *to);
int files_remove(struct io *io, const char *name);
int files_list(struct io *io, const char *prefix, void (*each)(void *ctx, const char *name),
               void *ctx);
int64_t files_disk_free_bytes(struct io *io);

/* ---- fault.c: injection of faults, for tests ---- */

/* Parses the comma-separated list of faults that a test wants injected (host_options.fault)
 * into *f. On failure, returns false and names the unknown fault in `error`. */
bool fault_parse(struct fault *f, const char *text, char *error, size_t error_size);
/* Counts a file write, and returns true if fault injection should fail it. Any thread. */
bool fault_write_fails(struct fault *f);

/* ---- delay.c: delayed links, for tests ---- */

/* If connections to *a must be delayed, starts a relay for one connection and replaces *a by its
 * address. Returns 0 or a negative errno. */
int delay_connection(const struct fault *f, union host_address *a);

/* ---- file_pool.c: file I/O on threads, which ends in files_write_done or files_read_done ---- */

void file_pool_write(struct host *h, struct io_file *f, struct io_write *w);
void file_pool_read(struct host *h, struct io_file *f, struct io_read *r);
/* Returns true if the io_uring backend should currently pass file writes to the thread pool. */
bool file_pool_handles_writes(const struct host *h, uint64_t now);
/* Both return true if a disk needs a cache flush after each synchronous write. The first checks the
 * disk that holds a directory; the second takes the disk's sysfs directory (".../queue"). */
bool file_pool_disk_needs_flush(int dir_fd);
bool file_pool_queue_needs_flush(const char *queue);

#endif
