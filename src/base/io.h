/* The completion interface: everything a node wants from the world outside it, and the only way it
 * gets it.
 *
 * Three backends implement it: io_uring and epoll (src/host) and the simulator (src/sim). A node is
 * one object on one `struct io`, driven by one thread; nothing here may be called from another
 * thread (the functions given to io_work excepted, which may call nothing of this header but
 * io_file_* marked "any thread"). Many nodes, each with its own io, may live in one process.
 *
 * The shape of a turn. A backend waits until something is ready, then (1) calls the handlers of all
 * that is ready, (2) calls the node's `turn` once, (3) hands all that was appended to out-buffers
 * and all file writes to the system: one write per connection and turn at most, one read per
 * connection and turn at most. So what one turn produces leaves together.
 *
 * Ownership. Buffers given to writes stay the caller's and must not change until `done` is called.
 * Every operation gets exactly one `done`, except that none is called after the io itself is freed.
 * Nothing calls back from inside the call that started it.
 *
 * Errors are negative errno values. */
#ifndef SYNOD_BASE_IO_H
#define SYNOD_BASE_IO_H

#include "base/buf.h"

struct io;
struct io_conn;
struct io_listener;
struct io_file;

/* ---- the node's side ---- */

struct io_client {
    /* Called once per turn after all handlers; `now` is io_now at this moment. Returns the time
     * (io_now scale) at which to be called again even if nothing happens; UINT64_MAX for never. */
    uint64_t (*end_iteration)(void *ctx, uint64_t now);
    void *ctx;
};

/* What happens on a stream connection. `user` is what the handler stored with io_conn_set_user
 * (NULL at first). */
struct io_handler {
    /* A listener accepted, or a connect succeeded. */
    void (*opened)(void *ctx, struct io_conn *c);
    /* Bytes arrived; `in` holds all that is unconsumed. Returns how many bytes are done with; the
     * rest is given again, with more behind it, when more arrives. in.size never exceeds the limit
     * given by io_conn_set_limit: at the limit, with nothing consumed, the connection is closed
     * with -EMSGSIZE. The handler may pause or close the connection. */
    size_t (*data)(void *ctx, struct io_conn *c, struct bytes in);
    /* The out-buffer, having been above IO_OUT_HIGH, fell below IO_OUT_LOW. May be NULL. */
    void (*drained)(void *ctx, struct io_conn *c);
    /* The connection is gone (error < 0, or 0 for end of stream), or a connect failed (opened was
     * never called). Not called after io_conn_close. The io_conn is freed when this returns. */
    void (*closed)(void *ctx, struct io_conn *c, int error);
    /* The other end will send nothing more; c->ended is set. `closed` follows as soon as the
     * connection is not paused, so the handler can pause it to send more. May be NULL. */
    void (*ended)(void *ctx, struct io_conn *c);
};

#define IO_OUT_HIGH                                                                                \
    (1u << 20) /* a polite writer stops producing when this much waits to be sent                  \
                */
#define IO_OUT_LOW (1u << 18)

struct io_write {
    const void *data; /* aligned to IO_BLOCK, as is size and offset, so that O_DIRECT works */
    size_t size;
    uint64_t offset;
    void (*done)(void *ctx, int error); /* 0: every byte is on stable storage; else a negative
                                           errno, and nothing is known */
    void *ctx;
    void *backend[4]; /* the backend's own */
};

struct io_read {
    void *data; /* aligned to IO_BLOCK, as are size and offset */
    size_t size;
    uint64_t offset;
    void (*done)(
        void *ctx,
        int64_t result); /* bytes read (short only at the end of the file) or a negative errno */
    void *ctx;
    void *backend[4];
};

#define IO_BLOCK 4096u

/* A function to run off the reactor: on a pool thread in the real world, later on the same thread
 * in the simulator. It must not touch anything the node touches meanwhile. `done` runs on the
 * reactor. */
struct io_work {
    void (*run)(void *ctx);
    void (*done)(void *ctx);
    void *ctx;
    bool batch; /* a long computation: on threads of their own, which nothing else waits for, at low
                   priority. They live as long as the backend does */
    bool client_waiting; /* a client waits for it, and it may take long: on threads of their own,
                            too */
    void *backend[4];
};

/* A turn as the backend saw it, from waking up until it has nothing left to do. */
struct io_iteration {
    uint64_t ns, cpu_ns;  /* by the clock; of the processor, for it may have been somebody else's */
    uint64_t ended_at;    /* io_now */
    const char *activity; /* the longest part of it, as io_doing named it; NULL: no such turn */
    uint32_t group;       /* UINT32_MAX: none */
};

#define IO_STALL_NS (10 * 1000000ull) /* ns: none should be */

struct io_loop_stats {
    uint64_t stall_count;                        /* of long ones */
    struct io_iteration longest, longest_recent; /* lately: the longest of the last minute or two */
};

/* ---- the backend's side ---- */

struct io_ops {
    uint64_t (*now)(struct io *); /* ns, CLOCK_BOOTTIME: goes on while the machine is suspended; a
                                     fresh reading each time */
    int64_t (*wall_ms)(struct io *); /* ms since 1970; may jump */
    uint64_t (*random)(struct io *);
    void (*wake)(struct io *); /* any thread: make a turn happen soon */

    int (*listen)(struct io *, const char *address, const struct io_handler *, void *ctx,
                  struct io_listener **out);
    void (*unlisten)(struct io *, struct io_listener *);
    struct io_conn *(*connect)(struct io *, const char *address, const struct io_handler *,
                               void *ctx);
    void (*conn_close)(struct io *, struct io_conn *, bool flush);
    void (*conn_pause)(struct io *, struct io_conn *, bool paused);
    bool (*conn_has_ended)(struct io *, struct io_conn *);
    void (*conn_send_last)(struct io *, struct io_conn *, struct bytes); /* may be NULL */
    void (*conn_dirty)(struct io *,
                       struct io_conn *); /* its out-buffer has got something to send this turn */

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
    int64_t (*disk_free_bytes)(struct io *); /* bytes free where the files live */

    void (*work)(struct io *, struct io_work *);

    /* Both NULL where nobody measures turns. */
    void (*set_activity)(struct io *, const char *activity, uint32_t group);
    void (*loop_stats)(struct io *, struct io_loop_stats *out); /* NULL: forget them */
};

struct io {
    const struct io_ops *ops;
    struct io_client client;
    size_t input_memory;     /* memory of what has arrived on connections and is not consumed */
    size_t input_memory_max; /* above it paused connections are not read; 0: no bound */
};

/* What a backend embeds at the front of its own connection. */
struct io_conn {
    struct io *io;
    const struct io_handler *handler;
    void *ctx;
    void *user;
    struct buf out;          /* bytes to send; the backend takes them away */
    size_t sending;          /* bytes that the backend took out of `out` and has not sent yet */
    size_t in_limit;         /* see io_handler.data; default 64 KiB */
    size_t paused_input_max; /* see io_conn_set_keep */
    size_t input_bytes;      /* bytes that have arrived and are not consumed */
    size_t input_memory;
    char peer[64];         /* "address:port" of the other side */
    bool tls;              /* it speaks TLS */
    const char *cert_user; /* the user that the other side's certificate names; NULL: none */
    bool ended;            /* the other end has sent all that it will (io_handler.ended) */
    bool dirty,
        wants_drained; /* the backend's own: queued for sending; out was above IO_OUT_HIGH */
};

/* ---- calls (thin, so that a backend is one table) ---- */

static inline uint64_t io_now(struct io *io)
{
    return io->ops->now(io);
}
static inline int64_t io_wall_ms(struct io *io)
{
    return io->ops->wall_ms(io);
}
static inline uint64_t io_random(struct io *io)
{
    return io->ops->random(io);
}
static inline void io_wake(struct io *io)
{
    io->ops->wake(io);
}

/* Listens on "host:port" (numeric host). Accepted connections get handler and ctx. */
static inline int io_listen(struct io *io, const char *address, const struct io_handler *h,
                            void *ctx, struct io_listener **out)
{
    return io->ops->listen(io, address, h, ctx, out);
}
static inline void io_unlisten(struct io *io, struct io_listener *l)
{
    io->ops->unlisten(io, l);
}

/* Starts connecting to "host:port", the host a number or a name; never fails at once: `opened` or
 * `closed` follows in a later turn. Bytes appended before `opened` are sent after it. */
static inline struct io_conn *io_connect(struct io *io, const char *address,
                                         const struct io_handler *h, void *ctx)
{
    return io->ops->connect(io, address, h, ctx);
}
/* Where to append bytes for the other side; they leave at the end of this turn. Valid until the
 * next call on this connection. */
static inline struct buf *io_conn_out(struct io_conn *c)
{
    if (!c->dirty) c->io->ops->conn_dirty(c->io, c);
    return &c->out;
}
/* Bytes that were appended and not sent yet: all that the other side makes us keep. */
static inline size_t io_conn_backlog(const struct io_conn *c)
{
    return c->out.size + c->sending;
}
/* `drained` is called when the out-buffer falls below IO_OUT_LOW, where it is above now, even if it
 * never was above IO_OUT_HIGH. */
static inline void io_conn_request_drained(struct io_conn *c)
{
    c->wants_drained = true;
}
/* No callback follows, and c may not be used again. flush: try to send what is in the out-buffer
 * first (for a last error message; bounded in time by the backend). May be called from inside c's
 * own handlers. */
static inline void io_conn_close(struct io_conn *c, bool flush)
{
    c->io->ops->conn_close(c->io, c, flush);
}
/* Stops and starts calls of `data`, and of `closed` for the end of the stream. On resuming,
 * unconsumed bytes are given to `data` again in a later step of the loop; so a handler that pauses
 * and resumes gives way to others. While paused nothing is read, but for what io_conn_set_keep
 * allows; pausing it once more looks whether there is room again for that. */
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
/* Only for a process that is crashing: tries to send a short message at once, ahead of the
 * out-buffer, which is never sent. Does nothing if that could split an earlier message. Blocks for
 * some milliseconds. */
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
/* How many bytes to read on and keep while the connection is paused; default 0. For those who write
 * all they have to say before they read an answer. */
static inline void io_conn_set_paused_input_max(struct io_conn *c, size_t bytes)
{
    c->paused_input_max = bytes;
}
/* What has arrived is `kept` bytes now, in so much memory. For backends. */
static inline void io_conn_account_input(struct io_conn *c, size_t input_bytes, size_t memory)
{
    c->io->input_memory += memory - c->input_memory;
    c->input_memory = memory;
    c->input_bytes = input_bytes;
}
/* Is a connection to be read although it is paused? For backends. */
static inline bool io_conn_reads_while_paused(const struct io_conn *c)
{
    return c->input_bytes < c->paused_input_max &&
           (!c->io->input_memory_max || c->io->input_memory < c->io->input_memory_max);
}

/* Files live in the node's data directory; names are plain (no '/'). create_size > 0: if the file
 * is missing, create it of that size, zero-filled on disk (not sparse), itself and its directory
 * entry durable; slow, so call it from io_work except at start. create_size == 0: -ENOENT when
 * missing. Any thread. */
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
/* Starts a write that is complete only when durable (O_DIRECT|O_DSYNC, or write and fdatasync).
 * Begins at the end of the turn. */
static inline void io_file_write(struct io *io, struct io_file *f, struct io_write *w)
{
    io->ops->file_write(io, f, w);
}
static inline void io_file_read(struct io *io, struct io_file *f, struct io_read *r)
{
    io->ops->file_read(io, f, r);
}
/* Blocking forms for start-up and for io_work functions: bytes read or -errno; 0 or -errno once
 * durable. Any thread, any alignment. The first read of a file after opening sees only durable
 * bytes (the backend fsyncs on open). */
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
/* Durable when they return (the directory is synced). Any thread. */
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

/* Says what is done from now on, so that somebody can say why a turn was long. `what` is a constant
 * text; group: UINT32_MAX: none. */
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

/* Of "host:port", the host in numbers. */
static inline bool io_is_loopback(const char *address)
{
    struct bytes a = bytes_str(address);
    return bytes_starts_with(a, "127.") || bytes_starts_with(a, "[::1]:");
}

#endif
