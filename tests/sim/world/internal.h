/* Internal state of the simulated world, shared by world.c (time and hosts), net.c (network) and
 * disk.c (files). */
#ifndef SYNOD_SIM_WORLD_INTERNAL_H
#define SYNOD_SIM_WORLD_INTERNAL_H

#include "base/assert.h"
#include "base/hash.h"
#include "base/list.h"
#include "base/mem.h"
#include "base/trace.h"
#include "sim/world/world.h"

#include <errno.h>
#include <stdio.h>

/* A scheduled event. The holder of a pointer to it may cancel it with event_cancel until it
 * runs. */
struct event {
    uint64_t at, order;
    void (*run)(void *ctx); /* NULL if the event was cancelled */
    void *ctx;
};

struct host {
    struct io io; /* must be first, because host_of casts a struct io pointer to its host */
    struct world *w;
    uint32_t id, zone;
    bool running;     /* a program has been booted on this host */
    bool dead;        /* the program has ended, but world_reap has not been called yet */
    bool powered;     /* false after WORLD_POWER until the next boot */
    uint32_t depth;   /* greater than 0 while the program's code is on the stack */
    bool interrupted; /* a stall interrupted the event loop iteration between two handlers */
    bool woken;

    uint64_t paused_until; /* in the world's time, not the host's clock */
    uint64_t busy_until;
    /* The latest virtual time at which a process read the wall clock. Its successor starts no
     * earlier. */
    uint64_t wall_read_at, starts_at;
    uint64_t busy_ns, cpu_ns; /* total duration of the iterations, with and without their stalls */
    /* The time, in ns, that simulated CPU stalls have added during the host's current event loop
     * iteration. The host is ahead of the simulation's global time by this much. */
    uint64_t skew;
    bool runs_work;
    uint64_t work_delay_ns; /* of the running pool work (world_delay_work) */
    struct event *next_iteration;

    /* The reference point of the host's drifting monotonic clock: the clock showed `clock_base` at
     * the global simulated time `clock_since`. It stands still while that time is in the future. */
    uint64_t clock_base, clock_since;
    uint64_t clock_last; /* the last clock reading, which keeps the clock monotonic */
    int32_t clock_ppm;
    int64_t wall_offset_ms;
    bool is_unsynchronized;
    struct prng random;

    struct list conns;        /* all connections, linked by conn.in_host */
    struct list ready;        /* connections with pending events, linked by conn.in_ready */
    struct list dirty;        /* connections with output to send, linked by conn.in_dirty */
    struct list closed_conns; /* connections to free once the program's code is off the stack */
    struct list listeners;

    struct list files;    /* list of struct disk_file */
    struct list handles;  /* list of struct io_file */
    struct list queued;   /* struct job: disk operations issued in the current iteration */
    struct list inflight; /* struct job: disk operations in progress */
    struct list finished; /* struct job: completed operations whose callbacks have not run yet */
    /* A counter that orders the host's disk events. It advances with every disk request and every
     * write acknowledgement. */
    uint64_t disk_order;
    bool write_failed;
    /* The latest point, on the counter `disk_order`, at which a write that has since completed was
     * issued. The simulator corrupts only disk blocks that were acknowledged before this point. */
    uint64_t covered_to;

    struct world_disk disk;
    struct world_cpu cpu;
    struct trace trace;
};

struct world {
    struct world_options options;
    struct world *coupled; /* see world_couple; usually NULL */
    uint64_t now, hash, order;
    struct heap_entry {
        uint64_t at, order; /* copied from the event, to avoid a cache miss in each comparison */
        struct event *event;
    } * heap;
    size_t heap_count, heap_capacity;
    struct prng random;
    struct world_counts counts;
    struct list streams;
    uint64_t stream_next;
    struct host *host[WORLD_HOSTS_MAX];
    struct path {
        struct world_link link;
        struct list
            streams; /* of both directions, if the path leads to a host with a higher index */
    } * path;        /* see path_of */
    struct world_route route[WORLD_ZONES_MAX + 1][WORLD_ZONES_MAX + 1];
};

/* Schedules the callback run(ctx) after `delay` ns of simulated time. The simulator owns the
 * returned event and frees it when it is due. */
struct event *world_event(struct world *w, uint64_t delay, void (*run)(void *ctx), void *ctx);
static inline void event_cancel(struct event **e)
{
    if (*e) (*e)->run = NULL;
    *e = NULL;
}
static inline struct path *path_of(const struct world *w, uint32_t from, uint32_t to)
{
    return &w->path[from * w->options.hosts + to];
}
static inline struct host *host_of(struct io *io)
{
    return (struct host *)(void *)io;
}
/* Schedules an event loop iteration on the host soon, because it has work to do. */
void host_ready(struct host *h);
/* Returns the host's monotonic clock in ns, including its drift. */
uint64_t host_clock(struct host *h);
/* Returns the length in ns of a random CPU stall, as if the process were descheduled, or 0 for no
 * stall. */
uint64_t host_stall(struct host *h);
/* Returns a random number in [min, min + spread). */
static inline uint64_t world_draw(struct world *w, uint64_t min, uint64_t spread)
{
    return min + prng_below(&w->random, spread);
}

/* ---- The simulated network (net.c) ---- */
struct conn;
extern const struct io_ops world_ops;
int net_listen(struct io *io, const char *address, const struct io_handler *h, void *ctx,
               struct io_listener **out);
void net_unlisten(struct io *io, struct io_listener *l);
struct io_conn *net_connect(struct io *io, const char *address, const struct io_handler *h,
                            void *ctx);
void net_close(struct io *io, struct io_conn *c, bool flush);
void net_pause(struct io *io, struct io_conn *c, bool paused);
bool net_has_ended(struct io *io, struct io_conn *c);
void net_dirty(struct io *io, struct io_conn *c);
void net_handle(struct host *h, struct conn *c); /* runs the handlers of one ready connection */
struct conn *net_ready(struct host *h); /* dequeues the first ready connection, or returns NULL */
void net_flush(struct host *h);         /* sends buffered output at the end of an iteration */
/* Frees the host's closed connections, unless code of the simulated program is on the call stack
 * and could still use them. */
void net_free_closed(struct host *h);
void net_reap(struct host *h, enum world_death how);
void net_unblocked(struct world *w, uint32_t from, uint32_t to);
void net_free(struct world *w);

/* ---- Routes between zones (zones.c) ---- */
/* Returns the route from one host to another. Within a zone, all its fields are 0. */
const struct world_route *route_between(const struct world *w, uint32_t from, uint32_t to);
/* Returns the number of bytes by which TCP would enlarge a connection's window on this route. */
size_t route_extra_window(const struct world_route *r);

/* ---- The simulated disk (disk.c) ---- */
struct job;
int disk_open(struct io *io, const char *name, uint64_t create_size, struct io_file **out);
void disk_close(struct io *io, struct io_file *f);
uint64_t disk_size(struct io *io, struct io_file *f);
void disk_write(struct io *io, struct io_file *f, struct io_write *w);
void disk_read(struct io *io, struct io_file *f, struct io_read *r);
int64_t disk_read_now(struct io *io, struct io_file *f, void *data, size_t size, uint64_t offset);
int disk_write_now(struct io *io, struct io_file *f, const void *data, size_t size,
                   uint64_t offset);
int disk_rename(struct io *io, const char *from, const char *to);
int disk_remove(struct io *io, const char *name);
int disk_list(struct io *io, const char *prefix, void (*each)(void *ctx, const char *name),
              void *ctx);
int64_t disk_free_bytes(struct io *io);
void disk_work(struct io *io, struct io_work *w);
void disk_start(struct host *h); /* starts the queued operations at the end of an iteration */
/* Runs the callback of one completed disk operation on the host. Returns false if there is none. */
bool disk_handle(struct host *h);
void disk_crash(struct host *h); /* tears the writes that are in flight */
void disk_reap(struct host *h);
void disk_free(struct host *h);

#endif
