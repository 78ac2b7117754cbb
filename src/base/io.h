/* The asynchronous I/O interface. A node reaches clocks, randomness, sockets, files and worker
 * threads only through a struct io. Three backends implement it: io_uring and epoll (src/host), and
 * the simulator (tests/sim).
 *
 * Threading: one thread runs the event loop of a struct io, and only that thread may call these
 * functions, except those marked "any thread". A function passed to io_work may call only the
 * io_file_* functions marked "any thread". One process may hold many nodes, each with its own io.
 *
 * In each event loop iteration, the backend waits until something is ready and then:
 * 1. Calls the handlers of all ready events.
 * 2. Calls the node's `end_iteration` once.
 * 3. Submits all buffered connection output and all file writes to the kernel.
 * A connection gets at most one read and one write per iteration, so the output of an iteration is
 * sent as a batch.
 *
 * Ownership: a buffer passed to a write stays the caller's and must not change until `done` is
 * called. Every operation gets exactly one `done` call, unless the io is freed first. No callback
 * runs inside the call that started its operation.
 *
 * Errors are negative errno values. */
#ifndef SYNOD_BASE_IO_H
#define SYNOD_BASE_IO_H

#include "base/shared_queue.h"

struct io;
struct io_conn;
struct io_listener;
struct io_file;

/* ---- callbacks and request structs that a node passes to the I/O backend ---- */

struct io_client {
    /* Called once per event loop iteration, after all handlers; `now` is the current io_now.
     * Returns the io_now time at which to be called again even if no event occurs, or UINT64_MAX
     * for never. */
    uint64_t (*end_iteration)(void *ctx, uint64_t now);
    void *ctx;
};

/* Callbacks for the events on a stream connection. A handler can attach its own state to the
 * connection with io_conn_set_user; c->user is NULL at first. */
struct io_handler {
    /* Called when a listener has accepted the connection, or when io_connect has succeeded. */
    void (*opened)(void *ctx, struct io_conn *c);
    /* Called when bytes arrive; `in` holds all unconsumed input. Returns the number of bytes
     * consumed. The remainder is passed again, together with the new bytes, when more arrive.
     * in.size never exceeds the limit set by io_conn_set_limit; if the handler consumes nothing at
     * that limit, the connection is closed with -EMSGSIZE. The handler may pause or close the
     * connection. */
    size_t (*data)(void *ctx, struct io_conn *c, struct bytes in);
    /* Called when a connection's unsent output, having exceeded the high-water mark IO_OUT_HIGH,
     * falls below the low-water mark IO_OUT_LOW, so that the writer can resume. May be NULL. */
    void (*drained)(void *ctx, struct io_conn *c);
    /* Called when the connection has ended (`error` is negative, or 0 for end of stream), or when
     * io_connect has failed, in which case `opened` was never called. Not called after
     * io_conn_close. The io_conn is freed when this callback returns. */
    void (*closed)(void *ctx, struct io_conn *c, int error);
    /* Called when the remote end has finished sending (half-close); c->ended is set. The `closed`
     * callback follows as soon as the connection is not paused, so the handler can pause it in
     * order to send more. May be NULL. */
    void (*ended)(void *ctx, struct io_conn *c);
};

#define IO_OUT_HIGH (1u << 20) /* writers should stop producing at this many unsent bytes */
#define IO_OUT_LOW  (1u << 18)

/* A request for an asynchronous, durable file write (io_file_write). It must stay valid until its
 * completion callback `done` is called. */
struct io_write {
    const void *data; /* `data`, `size` and `offset` must be aligned to IO_BLOCK, for O_DIRECT. */
    size_t size;
    uint64_t offset;
    /* Completion callback of a file write. `error` is 0 if every byte is on stable storage.
     * Otherwise it is a negative errno, and the contents of the file range are unknown. */
    void (*done)(void *ctx, int error);
    void *ctx;
    void *backend[4]; /* private to the backend */
};

/* A request for an asynchronous file read (io_file_read). It must stay valid until its completion
 * callback `done` is called. */
struct io_read {
    /* A file read's buffer address, size and offset must be aligned to IO_BLOCK, for O_DIRECT. */
    void *data;
    size_t size;
    uint64_t offset;
    void (*done)(void *ctx,
                 /* `result` is the number of bytes read, which is short only at the end of the
                  * file, or a negative errno. */
                 int64_t result);
    void *ctx;
    void *backend[4];
};

#define IO_BLOCK 4096u

/* A function to run outside the event loop. `run` executes on a pool thread (in the simulator,
 * later on the same thread) and must not access data that the node uses meanwhile. `done` then runs
 * on the event loop. */
struct io_work {
    void (*run)(void *ctx);
    void (*done)(void *ctx);
    void *ctx;
    /* Set if this background work is a long computation. Such work runs at low priority on separate
     * threads, so it delays no other work. These threads live as long as the I/O backend. */
    bool batch;
    /* Set if a client is waiting for the result of this background work and it may take long. Such
     * work has its own thread pool, so it delays no other work. */
    bool client_waiting;
    /* Set if the work calls a remote service, which may not answer for a long time. Such work has
     * its own thread pool too. */
    bool remote;
    /* Set if the work is a short read from the storage engine. Such work has up to
     * IO_READ_THREADS_MAX threads of its own, and starts when the event loop iteration ends. */
    bool read;
    void *backend[4];
};
#define IO_READ_THREADS_MAX 32u
/* The least number of threads for work with `client_waiting` set. */
#define IO_CLIENT_THREADS 3

/* Measurements of one event loop iteration, from wake-up until no work is left. */
struct io_iteration {
    /* The wall-clock duration of an event loop iteration and its CPU time. They differ if the
     * thread was not running. */
    uint64_t ns, cpu_ns;
    uint64_t ended_at; /* io_now at the end of the iteration */
    /* The name of the task that took longest in this event loop iteration, as set by
     * io_set_activity. NULL if no iteration was recorded. */
    const char *activity;
    uint32_t group; /* the group of that activity, or UINT32_MAX for none */
};

/* An event loop iteration that takes at least this long is counted as a stall in the loop's
 * statistics. */
#define IO_STALL_NS (10 * 1000000ull)

struct io_loop_stats {
    uint64_t stall_count; /* iterations of IO_STALL_NS or more */
    /* The slowest event loop iteration overall, and the slowest of the last one to two minutes. */
    struct io_iteration longest, longest_recent;
    struct io_iteration max_cpu; /* the one with the most CPU time; on a busy machine, another */
    uint64_t cpu_ns;             /* CPU time that the event loop's thread has used; never reset */
    uint64_t busy_ns;            /* total duration of the iterations; never reset */
};

/* ---- operations that each I/O backend (io_uring, epoll, simulator) implements ---- */

struct io_ops {
    /* Reads a monotonic clock in nanoseconds, without caching. The clock is CLOCK_BOOTTIME, which
     * keeps running while the machine is suspended. */
    uint64_t (*now)(struct io *);
    int64_t (*wall_ms)(struct io *); /* Unix time in milliseconds; may jump */
    /* Returns true if the kernel reports that a time service has synchronized that clock. */
    bool (*wall_is_synchronized)(struct io *);
    uint64_t (*random)(struct io *);
    void (*wake)(struct io *); /* Wakes the event loop. Any thread. */

    int (*listen)(struct io *, const char *address, const struct io_handler *, void *ctx,
                  struct io_listener **out);
    void (*unlisten)(struct io *, struct io_listener *);
    struct io_conn *(*connect)(struct io *, const char *address, const struct io_handler *,
                               void *ctx);
    void (*conn_close)(struct io *, struct io_conn *, bool flush);
    void (*conn_pause)(struct io *, struct io_conn *, bool paused);
    bool (*conn_has_ended)(struct io *, struct io_conn *);
    int (*conn_check_user)(struct io *, struct io_conn *);               /* may be NULL */
    void (*conn_send_last)(struct io *, struct io_conn *, struct bytes); /* may be NULL */
    /* Schedules the connection's output buffer to be sent at the end of this iteration. */
    void (*conn_dirty)(struct io *, struct io_conn *);

    int (*file_open)(struct io *, const char *name, uint64_t create_size, struct io_file **out);
    void (*file_close)(struct io *, struct io_file *);
    uint64_t (*file_size)(struct io *, struct io_file *);
    void (*file_write)(struct io *, struct io_file *, struct io_write *);
    void (*file_read)(struct io *, struct io_file *, struct io_read *);
    int64_t (*file_read_blocking)(struct io *, struct io_file *, void *data, size_t size,
                                  uint64_t offset);
    int (*file_write_blocking)(struct io *, struct io_file *, const void *data, size_t size,
                               uint64_t offset);
    int (*file_rename)(struct io *, const char *from, const char *to);
    int (*file_remove)(struct io *, const char *name);
    int (*file_list)(struct io *, const char *prefix, void (*each)(void *ctx, const char *name),
                     void *ctx);
    /* Returns the free bytes on the data directory's file system, or a negative errno. */
    int64_t (*disk_free_bytes)(struct io *);

    void (*work)(struct io *, struct io_work *);

    /* The two operations for event loop timing statistics, set_activity and loop_stats, are NULL if
     * the I/O backend does not measure them. */
    void (*set_activity)(struct io *, const char *activity, uint32_t group);
    /* Copies the event loop's timing statistics to *out, or resets them if `out` is NULL. */
    void (*loop_stats)(struct io *, struct io_loop_stats *out);
};

struct io {
    const struct io_ops *ops;
    struct io_client client;
    size_t input_memory; /* Bytes allocated for unconsumed input, over all connections. */
    /* The limit on the bytes of buffered input over all connections. At or above it, the sockets of
     * paused connections (whose input is not being processed) are no longer read. 0 means no
     * limit. The copies that the backend makes of queued output have a limit of the same size. */
    size_t input_memory_max;
    /* True if the last iteration has left much queued output (io_conn.queue) that the sockets would
     * have accepted. More of it would only add to the backlog. */
    bool output_is_behind;
};

/* The public part of a connection. A backend embeds it as the first member of its own connection
 * struct. */
struct io_conn {
    struct io *io;
    const struct io_handler *handler;
    void *ctx;
    void *user;
    struct buf out; /* bytes to send; the backend removes them */
    size_t sending; /* bytes taken from `out` but not yet sent */
    /* Output that follows `out` and may refer to shared buffers; NULL if there is none. */
    struct shared_queue *queue;
    size_t in_limit;         /* see io_handler.data; default 64 KiB */
    size_t paused_input_max; /* see io_conn_set_paused_input_max */
    size_t input_bytes;      /* bytes received but not yet consumed */
    size_t input_memory;
    char peer[64];         /* "address:port" of the remote end */
    bool tls;              /* the connection uses TLS */
    bool connected;        /* io_connect has reached the other end; TLS may still delay `opened` */
    const char *cert_user; /* user named by the remote certificate, or NULL */
    bool ended;            /* the remote end has finished sending (io_handler.ended) */
    /* Set by an owner that may have thousands of connections. At input_memory_max, the backend
     * reads these in small portions, because the owner may have to leave each portion in the
     * buffer. */
    bool is_one_of_many;
    /* Two flags private to the I/O backend: the connection has output queued for sending in this
     * loop iteration; its owner is to be notified (`drained`) once the unsent output falls below
     * IO_OUT_LOW. */
    bool dirty, wants_drained;
};

/* ---- the I/O functions that a node calls, which dispatch to the backend's io_ops ---- */

static inline uint64_t io_now(struct io *io)
{
    return io->ops->now(io);
}
static inline int64_t io_wall_ms(struct io *io)
{
    return io->ops->wall_ms(io);
}
static inline bool io_wall_is_synchronized(struct io *io)
{
    return io->ops->wall_is_synchronized(io);
}
static inline uint64_t io_random(struct io *io)
{
    return io->ops->random(io);
}
static inline void io_wake(struct io *io)
{
    io->ops->wake(io);
}

/* Listens on "host:port", where the host is a numeric address. Accepted connections use handler `h`
 * and `ctx`. Returns 0 or a negative errno. */
static inline int io_listen(struct io *io, const char *address, const struct io_handler *h,
                            void *ctx, struct io_listener **out)
{
    return io->ops->listen(io, address, h, ctx, out);
}
static inline void io_unlisten(struct io *io, struct io_listener *l)
{
    io->ops->unlisten(io, l);
}

/* Starts connecting to "host:port", where the host is a numeric address or a DNS name. Never fails
 * immediately: `opened` or `closed` is called in a later event loop iteration. Bytes appended
 * before `opened` are sent after it. */
static inline struct io_conn *io_connect(struct io *io, const char *address,
                                         const struct io_handler *h, void *ctx)
{
    return io->ops->connect(io, address, h, ctx);
}
/* Returns the connection's output buffer. Bytes appended to it are sent at the end of this event
 * loop iteration. The pointer is valid until the next call on this connection. */
static inline struct buf *io_conn_out(struct io_conn *c)
{
    if (!c->dirty) c->io->ops->conn_dirty(c->io, c);
    return c->queue ? &c->queue->own : &c->out;
}
/* Like io_conn_out, for output that other connections share. */
[[nodiscard]] struct shared_queue *io_conn_out_queue(struct io_conn *c);
/* For backends: moves up to `bytes_max` of the queued output, if there is any, to `out`. */
void io_conn_take_queued(struct io_conn *c, size_t bytes_max);
/* For backends: discards the queued output, if there is any. */
void io_conn_drop_queued(struct io_conn *c);
/* Returns true if the socket has accepted all that it was offered, but more output is queued. */
static inline bool io_conn_awaits_turn(const struct io_conn *c)
{
    return c->queue && !c->out.size && !c->sending;
}
/* Returns the number of output bytes that have been appended but not yet sent, which grows if the
 * remote end reads slowly. */
static inline size_t io_conn_backlog(const struct io_conn *c)
{
    return c->out.size + c->sending + (c->queue ? shared_queue_size(c->queue) : 0);
}
/* Like io_conn_backlog, but counts only the connection's part of shared output. */
static inline size_t io_conn_backlog_charge(const struct io_conn *c)
{
    return c->out.size + c->sending + (c->queue ? shared_queue_charge(c->queue) : 0);
}
/* Requests a call of the connection's `drained` callback when its unsent output falls below the
 * low-water mark IO_OUT_LOW, even if it never exceeded the high-water mark. The output must
 * currently be above IO_OUT_LOW. */
static inline void io_conn_request_drained(struct io_conn *c)
{
    c->wants_drained = true;
}
/* Closes the connection. No callback follows, and `c` must not be used again. If `flush` is true,
 * the backend first tries for a limited time to send the buffered output, such as a final error
 * message. May be called from the connection's own handlers. */
static inline void io_conn_close(struct io_conn *c, bool flush)
{
    c->io->ops->conn_close(c->io, c, flush);
}
/* Pauses or resumes the delivery of a connection's input, and of its end of stream, to its
 * callbacks. After resuming, unconsumed bytes are delivered in a later step of the event loop, so a
 * handler can yield to other connections by pausing and resuming. A paused connection buffers only
 * as much input as io_conn_set_paused_input_max allows. Pausing it again rechecks whether the
 * memory limits allow more reading. */
static inline void io_conn_pause(struct io_conn *c, bool paused)
{
    c->io->ops->conn_pause(c->io, c, paused);
}
/* Returns true if the other end has closed, half-closed or reset the connection, even if the event
 * has not been delivered yet or unread bytes precede it. Costs a system call. */
static inline bool io_conn_has_ended(struct io_conn *c)
{
    return c->ended || c->io->ops->conn_has_ended(c->io, c);
}
/* Returns 0 if the other end of a connection that has received data is a socket of this process's
 * user on this machine. Otherwise returns -EACCES, -ENOTCONN if that end has closed or is remote,
 * or another negative errno if the system does not tell. */
[[nodiscard]] static inline int io_conn_check_user(struct io_conn *c)
{
    return c->io->ops->conn_check_user ? c->io->ops->conn_check_user(c->io, c) : 0;
}
/* Only for a process that is crashing: tries to send a short message at once, ahead of the output
 * buffer, which is never sent. Does nothing if that could split an earlier message. Blocks for some
 * milliseconds. */
static inline void io_conn_send_last(struct io_conn *c, struct bytes message)
{
    if (c->io->ops->conn_send_last) c->io->ops->conn_send_last(c->io, c, message);
}
static inline void io_conn_set_user(struct io_conn *c, void *user)
{
    c->user = user;
}
static inline void io_conn_set_limit(struct io_conn *c, size_t bytes_max)
{
    c->in_limit = bytes_max;
}
/* Sets how many bytes the backend keeps reading and buffering while the connection is paused; the
 * default is 0. This prevents a deadlock with clients that write their whole pipeline before they
 * read any reply. */
static inline void io_conn_set_paused_input_max(struct io_conn *c, size_t bytes)
{
    c->paused_input_max = bytes;
}
/* For backends: records that the connection now has `input_bytes` of unconsumed input, in a buffer
 * of `memory` bytes, and updates the total in struct io. */
static inline void io_conn_account_input(struct io_conn *c, size_t input_bytes, size_t memory)
{
    c->io->input_memory += memory - c->input_memory;
    c->input_memory = memory;
    c->input_bytes = input_bytes;
}
static inline bool io_input_is_full(const struct io *io)
{
    return io->input_memory_max && io->input_memory >= io->input_memory_max;
}
/* For I/O backends: returns true if a connection whose input processing is paused should still be
 * read from its socket, because both its own buffer limit and the limit over all connections allow
 * more. */
static inline bool io_conn_reads_while_paused(const struct io_conn *c)
{
    return c->input_bytes < c->paused_input_max && !io_input_is_full(c->io);
}

/* Opens a file in the node's data directory; `name` must not contain '/'. Returns 0 or a negative
 * errno. Any thread.
 *
 * If the file is missing and create_size is 0, returns -ENOENT. If it is missing and create_size is
 * positive, creates it with that many bytes of zeros (not sparse), and makes the file and its
 * directory entry durable. Creation is slow, so do it from io_work except at startup. */
static inline int io_file_open(struct io *io, const char *name, uint64_t create_size,
                               struct io_file **out)
{
    return io->ops->file_open(io, name, create_size, out);
}
static inline void io_file_close(struct io *io, struct io_file *f)
{
    io->ops->file_close(io, f);
}
static inline uint64_t io_file_size(struct io *io, struct io_file *f)
{
    return io->ops->file_size(io, f);
}
/* Starts a write that completes only when the data is durable (O_DIRECT|O_DSYNC, or write and
 * fdatasync). The write is submitted at the end of the event loop iteration. */
static inline void io_file_write(struct io *io, struct io_file *f, struct io_write *w)
{
    io->ops->file_write(io, f, w);
}
static inline void io_file_read(struct io *io, struct io_file *f, struct io_read *r)
{
    io->ops->file_read(io, f, r);
}
/* Blocking read and write, for startup and for io_work functions. The read returns the number of
 * bytes read; the write returns 0 once the data is durable. Both return a negative errno on
 * failure. Any thread, any alignment. The first read after opening a file sees only durable bytes,
 * because the backend fsyncs on open. */
static inline int64_t io_file_read_blocking(struct io *io, struct io_file *f, void *data,
                                            size_t size, uint64_t offset)
{
    return io->ops->file_read_blocking(io, f, data, size, offset);
}
static inline int io_file_write_blocking(struct io *io, struct io_file *f, const void *data,
                                         size_t size, uint64_t offset)
{
    return io->ops->file_write_blocking(io, f, data, size, offset);
}
/* These two functions rename or remove a file in the data directory and fsync the directory, so the
 * change is durable when they return. They return 0 or a negative errno. Any thread may call
 * them. */
static inline int io_file_rename(struct io *io, const char *from, const char *to)
{
    return io->ops->file_rename(io, from, to);
}
static inline int io_file_remove(struct io *io, const char *name)
{
    return io->ops->file_remove(io, name);
}
/* Calls `each` for every file whose name starts with prefix, in name order. */
static inline int io_file_list(struct io *io, const char *prefix,
                               void (*each)(void *ctx, const char *name), void *ctx)
{
    return io->ops->file_list(io, prefix, each, ctx);
}
static inline int64_t io_disk_free_bytes(struct io *io)
{
    return io->ops->disk_free_bytes(io);
}
static inline void io_work(struct io *io, struct io_work *w)
{
    io->ops->work(io, w);
}

/* Names the task that the event loop is starting, so that a slow iteration can be attributed to it.
 * `activity` must be a static string. `group` is the replication group concerned, or UINT32_MAX for
 * none. */
static inline void io_set_activity(struct io *io, const char *activity, uint32_t group)
{
    if (io->ops->set_activity) io->ops->set_activity(io, activity, group);
}
static inline void io_get_loop_stats(struct io *io, struct io_loop_stats *out)
{
    *out = (struct io_loop_stats){0};
    if (io->ops->loop_stats) io->ops->loop_stats(io, out);
}
static inline void io_reset_loop_stats(struct io *io)
{
    if (io->ops->loop_stats) io->ops->loop_stats(io, NULL);
}

/* Returns true if the numeric "host:port" address is a loopback address. */
static inline bool io_is_loopback(const char *address)
{
    struct bytes a = bytes_str(address);
    return bytes_starts_with(a, "127.") || bytes_starts_with(a, "[::1]:");
}

#endif
