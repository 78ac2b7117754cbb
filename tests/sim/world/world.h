/* The simulated world: hosts with clocks, disks and a network, running in virtual time from one
 * seed. Each host provides a `struct io` (base/io.h) to one program, which cannot distinguish it
 * from the real implementation. Times are in nanoseconds, and fields that end in _ppm are
 * probabilities in parts per million.
 *
 * The world is a single queue of events, ordered by time and then by creation, which one thread
 * processes. Nothing depends on real time, memory addresses or uninitialised memory, so the same
 * seed always produces the same run; compare world_hash() to verify that. To inject faults, set the
 * fields of struct world_link, struct world_disk and struct world_cpu, or call the fault functions
 * below.
 *
 * To start a program, call world_boot and world_enter, initialise the program on world_io, and call
 * world_leave. The world then runs its event loop. To end it, call world_die, after which its I/O
 * calls are ignored, then free its memory and call world_reap. A program that ends itself
 * (node_config.callbacks.fatal) calls world_die and returns; the `died` callback runs once its
 * stack has unwound. */
#ifndef SYNOD_SIM_WORLD_WORLD_H
#define SYNOD_SIM_WORLD_WORLD_H

#include "base/io.h"
#include "base/prng.h"

#define WORLD_HOSTS_MAX 256
#define WORLD_ZONES_MAX 8

#define WORLD_EPOCH_MS 1700000000000 /* the true Unix time at which a world begins */

#define MICROSECOND 1000ull
#define MILLISECOND 1000000ull
#define SECOND      1000000000ull

struct world;

struct world_options {
    uint64_t seed;
    uint32_t hosts;
    /* Hosts with an index below this number exchange frames (whole messages between nodes), which
     * the simulated network can drop, duplicate or delay individually. */
    uint32_t framed_hosts;
    /* Callback that finds message boundaries in network data. Returns the size of the first frame
     * (message between nodes) in `in`, 0 if it is incomplete, or SIZE_MAX if the bytes are not a
     * frame. */
    size_t (*frame)(struct bytes in);
    /* Callback that returns true if the simulated network may drop, duplicate, delay or reorder
     * this frame (message between nodes). */
    bool (*may_disturb)(struct bytes frame);
    void (*died)(void *ctx,
                 /* Called after a program has called world_die on itself. The callback must free
                  * the program and call world_reap. */
                 uint32_t host);
    /* Called after each event loop iteration of a host. May be NULL. */
    void (*after_iteration)(void *ctx, uint32_t host);
    void (*line)(void *ctx, uint32_t host,
                 const char *text); /* Receives human-readable trace lines. May be NULL. */
    void *ctx;
};

/* The properties and faults of the network path from one host to another, in one direction. */
struct world_link {
    /* True if a simulated partition blocks this network link; set it only through world_block. Data
     * waits while the link is blocked, and its connections eventually time out. */
    bool blocked;
    uint64_t latency_ns, jitter_ns;
    uint64_t ns_per_kib;
    uint32_t split_ppm;  /* probability that a write arrives in pieces */
    uint32_t reset_ppm;  /* probability that a write resets the connection */
    uint32_t refuse_ppm; /* probability that a connection attempt is refused */
    /* Probabilities, in parts per million, that this link drops, duplicates or delays a message
     * between nodes. */
    uint32_t drop_ppm, duplicate_ppm, delay_ppm;
    uint64_t delay_ns; /* maximum extra delay of a delayed frame */
};

/* The path from one zone to another, in one direction. It adds to the link between any two hosts of
 * these zones. A change applies to data that is sent afterwards. */
struct world_route {
    uint64_t latency_ns;
    uint64_t bytes_per_s; /* shared equally by the connections that are sending; 0: no limit */
};

struct world_disk {
    /* The base latency of a simulated disk write and the maximum random delay that is added to it,
     * both in ns. */
    uint64_t write_ns, write_jitter_ns;
    bool stalled;       /* writes do not complete until world_disk_resume is called */
    uint32_t error_ppm; /* probability that a write is torn and fails with -EIO */
    /* Probability, in parts per million, that the simulated program crashes in the middle of a
     * blocking disk write. Nodes use such writes at startup and on worker threads. */
    uint32_t crash_in_write_ppm;
    uint64_t capacity, taken; /* in bytes; `taken` is space used by other programs */
};

struct world_cpu {
    /* Probability, in parts per million, of a simulated CPU stall of up to `stall_ns` when the
     * program reads the clock or starts an I/O handler. The stalls at clock readings in one event
     * loop iteration add up to at most three times `stall_ns`. */
    uint32_t stall_ppm;
    uint64_t stall_ns;
    uint64_t extra_ns;     /* CPU time that the loop's statistics include, but that took no time */
    uint64_t iteration_ns; /* maximum CPU time of one event loop iteration */
};

/* Counters of simulated network, disk and CPU events, for the report that shows which situations
 * the simulation has covered. */
struct world_counts {
    uint64_t events, iterations, bytes, connects, refused, resets, timeouts, half_open, held;
    uint64_t frames, frames_lost, frames_duplicated, frames_delayed;
    uint64_t writes, writes_torn, writes_lost, write_errors, write_crashes, no_space, stalls, works;
};

struct world *world_new(const struct world_options *options);
/* Frees the simulated world with its hosts, disks and network. Every simulated program must already
 * have been ended (world_die) and cleaned up (world_reap). */
void world_free(struct world *w);

/* Gives two worlds one virtual time: running either then runs the events of both. They share no
 * hosts and no network. The one that is behind first catches up. Freeing either ends this. */
void world_couple(struct world *a, struct world *b);

/* Returns the virtual time since the world was created, in ns, without any host's clock drift. */
uint64_t world_now(const struct world *w);
/* Returns a hash of all events so far. Two runs with equal hashes behaved identically. */
uint64_t world_hash(const struct world *w);
const struct world_counts *world_counts(const struct world *w);
/* Mixes an event, given as a tag and two values, into the simulation's running hash, which is used
 * to verify that two runs of one seed behave identically. */
void world_hash_event(struct world *w, uint64_t kind, uint64_t a, uint64_t b);
/* Writes a printf-style line to a simulated host's debug trace, and also passes it to the output
 * callback world_options.line. */
void world_log(struct world *w, uint32_t host, const char *format, ...)
    __attribute__((format(printf, 3, 4)));

/* Schedules fn(ctx) to run after `delay` ns of virtual time. */
void world_after(struct world *w, uint64_t delay, void (*fn)(void *ctx), void *ctx);
/* Runs the next scheduled event of the simulation. Returns false if no event is scheduled. */
bool world_step(struct world *w);
/* Runs events until the virtual time `until`, or until *stop becomes true. `stop` may be NULL. */
void world_run(struct world *w, uint64_t until, const bool *stop);

struct io *world_io(struct world *w, uint32_t host);
/* Returns the buffer that holds the debug trace of the program on a simulated host. */
struct trace *world_trace(struct world *w, uint32_t host);
bool world_dead(const struct world *w,
                uint32_t host); /* Returns true between world_die and world_reap. */

enum world_death {
    WORLD_EXIT, /* the process exits, and the kernel closes or resets its connections */
    /* The simulated host loses power: its network peers are not notified, and its monotonic clock
     * restarts at a new value. */
    WORLD_POWER,
};
void world_boot(struct world *w, uint32_t host);
void world_enter(struct world *w, uint32_t host);
void world_leave(struct world *w, uint32_t host);
void world_die(struct world *w, uint32_t host);
void world_reap(struct world *w, uint32_t host, enum world_death how);

/* ---- zones ---- */
/* Puts a host into a zone from 1 to WORLD_ZONES_MAX. Hosts start in zone 0, which has no distance
 * from any zone. */
void world_set_zone(struct world *w, uint32_t host, uint32_t zone);
/* Returns the route between two different zones, which the caller may change at any time. */
struct world_route *world_route(struct world *w, uint32_t from_zone, uint32_t to_zone);

/* ---- fault injection ---- */
struct world_link *world_link(struct world *w, uint32_t from, uint32_t to);
/* Blocks or unblocks the link from one host to another, in that direction only. */
void world_block(struct world *w, uint32_t from, uint32_t to, bool blocked);
void world_reset_one(struct world *w); /* resets one random open connection */
/* Silently discards all traffic of the connections that `from` has opened to `to`, as a firewall
 * does after losing their state. New connections work. */
void world_drop_connections(struct world *w, uint32_t from, uint32_t to);
struct world_disk *world_disk(struct world *w, uint32_t host);
/* Ends a disk stall, so that the waiting writes complete. */
void world_disk_resume(struct world *w, uint32_t host);
/* Returns true if a simulated disk write has failed for the host's current program. Cleaning up the
 * program after its exit (world_reap) resets this. */
bool world_write_failed(struct world *w, uint32_t host);
/* Call it from a host's pool work, to delay that work's completion as a blocking call would. */
void world_delay_work(struct world *w, uint32_t host, uint64_t duration);
/* Returns true if the caller runs in pool work of this host, and not on its event loop. */
bool world_runs_work(const struct world *w, uint32_t host);
struct world_cpu *world_cpu(struct world *w, uint32_t host);
/* Suspends the host's program for `duration` ns, which replaces the rest of any earlier pause. Its
 * sockets and disk keep working. */
void world_pause(struct world *w, uint32_t host, uint64_t duration);
/* Like world_pause, but the host's monotonic clock stops too, as in a paused virtual machine. */
void world_pause_with_clock(struct world *w, uint32_t host, uint64_t duration);
void world_resume(struct world *w, uint32_t host);
bool world_paused(const struct world *w, uint32_t host);
/* Returns true while a CPU stall (struct world_cpu) keeps the host's program from running. */
bool world_stalled(const struct world *w, uint32_t host);
/* Returns true if a blocked link has made either end of the connection time out. The other end is
 * not notified, so a real program would learn of it only through TCP keepalive. */
bool world_conn_timed_out(const struct io_conn *c);
/* Returns the other end of a simulated connection, or NULL if that end no longer exists. */
const struct io_conn *world_conn_other_end(const struct io_conn *c);
/* Returns the number of bytes that the other end had written when it last read from the socket, or
 * UINT64_MAX if that end no longer exists. */
uint64_t world_peer_written_at_read(const struct io_conn *c);
/* Simulates shutdown(SHUT_WR) on an open connection: the peer sees the end of the stream, and this
 * side can still receive. */
void world_half_close(struct io_conn *c);
/* Closes a connection as io_conn_close does, but the peer gets a reset, as with SO_LINGER 0. */
void world_close_with_reset(struct io_conn *c);
/* Moves the host's wall clock by `ms` milliseconds, forwards or backwards. */
void world_wall_jump(struct world *w, uint32_t host, int64_t ms);
/* Sets what the host's kernel reports about that clock. It is synchronized at first. */
void world_wall_set_synchronized(struct world *w, uint32_t host, bool synchronized);
/* Returns by how many ms the host's wall clock is ahead of the true time. */
int64_t world_wall_error_ms(const struct world *w, uint32_t host);
/* Makes the host's monotonic clock run fast (positive) or slow (negative) by `ppm` parts per
 * million. */
void world_set_rate(struct world *w, uint32_t host, int32_t ppm);

enum world_damage { WORLD_FLIP, WORLD_ZERO, WORLD_MISDIRECT, WORLD_DAMAGES };
/* Corrupts one disk block of a stopped host and writes a description of the damage. It selects a
 * block that was acknowledged before a later completed write was issued, so that WAL recovery
 * cannot mistake the damage for an unfinished last write. Returns false if there is no such
 * block. */
bool world_damage(struct world *w, uint32_t host, enum world_damage kind, char *description,
                  size_t description_size);

/* Calls `each` for every file of a host, including those that are deleted but still open. */
void world_each_file(struct world *w, uint32_t host,
                     void (*each)(void *ctx, const char *name, struct bytes contents), void *ctx);
/* Deletes all files of a stopped host. */
void world_format(struct world *w, uint32_t host);

/* A copy of the durable contents of a host's disk. world_copy_disk creates one, which the caller
 * frees with world_copy_free. world_restore_disk replaces all files of a stopped host with the
 * copy. */
struct world_copy;
struct world_copy *world_copy_disk(struct world *w, uint32_t host);
void world_restore_disk(struct world *w, uint32_t host, const struct world_copy *copy);
void world_copy_free(struct world_copy *copy);

#endif
