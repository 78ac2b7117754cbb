/* One log for all groups of a node: what paxos must not forget (docs/internals/formats.md has the
 * bytes).
 *
 * Segments of fixed size, preallocated and recycled, written through struct io with durable writes
 * only. Appends of a turn are gathered and leave as one block-aligned write (group commit without
 * timers: the next write takes all that queued while the last was under way; at most two in flight,
 * completed in order; see log_gathers). Every append has a number, its lsn, rising by one; `synced`
 * reports the highest lsn below which all is on disk.
 *
 * An in-memory index per group maps position -> place of its latest entry record, so entries can be
 * read back for peers that lag.
 *
 * Any error of a log write ends the process at once through `fatal` (never retried). Threading: the
 * reactor's. */
#ifndef SYNOD_STORE_WAL_H
#define SYNOD_STORE_WAL_H

#include "base/io.h"
#include "base/histogram.h"
#include "paxos/paxos.h"

enum wal_record_type {
    WAL_PROMISE = 1, /* promised */
    WAL_ENTRY,       /* entry, value, chosen */
    WAL_CHOSEN,      /* chosen */
    WAL_MARKER,      /* nothing: proves that the device completes writes */
    WAL_DROP,        /* group forgotten: records before it do not count */
};

struct wal_record {
    uint8_t type;
    uint32_t group;
    uint16_t replica; /* whose record: a replica's id in that group; a lost disk comes back under
                         another id */
    paxos_ballot promised;
    uint64_t chosen;          /* watermark known when it was written */
    struct paxos_entry entry; /* entry.value is not used; the bytes are in `value` */
    struct bytes
        value; /* borrowed: on append copied at once; on replay and read valid during the call */
};

struct wal_options {
    uint64_t
        segment_bytes; /* 64 MiB; must hold the largest entry (33 MiB); the simulator uses less */
    uint64_t quota_bytes; /* segments beyond it: log_pressure() says which group holds the oldest */
    uint32_t spare_segments; /* kept preallocated ahead (1): room to go on when the disk is full */
    uint64_t counter_start; /* for tests: a new log numbers segments, epochs and records above it */
    void (*synced)(void *ctx, uint64_t lsn);
    void (*fatal)(void *ctx, const char *why); /* does not return */
    void *ctx;
};

struct wal;

enum wal_open_result {
    WAL_OPENED, /* a torn tail, if there was one, was cut */
    WAL_E_IO,
    WAL_E_FORMAT,  /* another version, or not a log */
    WAL_E_CORRUPT, /* damage below what was synced: never cut; the node must not start with this
                      data */
};

/* Opens or creates the log in io's directory and replays every live record in append order through
 * `each` (borrowed for the call); beats are left out. Records may come again further on, with all
 * their fields, where the log moved them to its tail; so within a group positions need not rise. On
 * failure *out is NULL (records of a sound beginning may have been replayed), and `error` has one
 * line that says what and where (segment, offset) and what to do. On success `error` is empty, or
 * has a line for the operator: a torn tail was cut. */
enum wal_open_result wal_open(struct io *io, const struct wal_options *options,
                              void (*each)(void *ctx, const struct wal_record *), void *each_ctx,
                              struct wal **out, char *error, size_t error_size);
/* Ends without waiting for writes: no callback of the log's user is called any more (reads asked
 * for are dropped). Buffers that the io still holds are freed as it calls back, so free the io
 * after this. Not from inside a callback of the log. */
void wal_free(struct wal *l);
/* After a simulated crash: the io has forgotten its files and will never call back. Frees at once
 * and does not touch the io. */
void wal_abandon(struct wal *l);

/* Queues a record; returns its lsn. The bytes are copied (value included). */
uint64_t wal_append(struct wal *l, const struct wal_record *r);
/* Call once at the end of each turn: starts writing what is queued, if a write may start now. */
void wal_end_iteration(struct wal *l);
/* When (io_now) log_turn should be called even if nothing happens; UINT64_MAX: never. A beat a few
 * ms after the last write narrows the window in which damage looks like a torn write
 * (docs/internals/formats.md), and a full disk is tried again each second. */
uint64_t wal_deadline(const struct wal *l);
uint64_t wal_synced(const struct wal *l);
uint64_t wal_appended(const struct wal *l);

enum wal_space_state {
    WAL_SPACE_OK,
    WAL_SPACE_LOW,  /* no spare segment, or no room for the reserve: refuse client writes */
    WAL_SPACE_NONE, /* what little is left, of the disk or of the last segment, is for what lets
                      segments die; appends may wait until room appears: accept nothing new */
};
enum wal_space_state wal_space_state(const struct wal *l);

/* Everything in the log goes to the engine once, and only then do segments die. So the log leaves
 * room for it: flush_bytes is what the engine has yet to write, merge_bytes what it should have
 * besides to merge in. No segment is made that leaves less than flush_bytes and a margin of half a
 * segment; without room for both and the margin, it is LOW; with hardly flush_bytes, NONE. Looks at
 * the disk: call it some times a second. */
void wal_set_reserve(struct wal *l, uint64_t flush_bytes, uint64_t compaction_bytes);
/* Somebody else took the room, and the engine could not write: gives up a spare segment for it, if
 * there is one and the last segment is not short of room. */
void wal_release_spare(struct wal *l);

/* Entries below `floor` of the group are not needed any more (flushed by the engine, and no
 * straggler wants them). Segments in which nothing is live are recycled; a promise that lives only
 * in such a segment is rewritten first. */
void wal_set_floor(struct wal *l, uint32_t group, uint64_t floor);
/* First position of the group that can still be read; 0: none. */
uint64_t wal_first(const struct wal *l, uint32_t group);
/* When over the quota, or the disk is full: a group whose entries keep the oldest segment alive
 * (flush it, then raise its floor). Groups with little in it are moved to the tail instead. False:
 * no pressure. */
bool wal_pressure(const struct wal *l, uint32_t *group);
/* Whether the log contains anything of the group (a replica that should exist but has no records
 * has lost its disk). */
bool wal_has_group(const struct wal *l, uint32_t group);
void wal_drop_group(struct wal *l, uint32_t group); /* appends LOG_DROP */

/* Reads entries of `group` from `position` up to `last` inclusive, at most bytes_max of values (at
 * least one entry). `done` is called once, never from inside this call but from log_turn or later:
 * count entries, consecutive positions from `position` on, borrowed for the call. They may be fewer
 * than asked for: ask again behind the last. count 0: not readable here (below log_first, a
 * position never accepted here, dropped meanwhile, or damaged on disk). */
struct wal_read {
    uint32_t group;
    uint64_t position, last;
    uint32_t bytes_max;
    void (*done)(void *ctx, struct wal_read *r, const struct wal_record *records, uint32_t count);
    void *ctx;
};
void wal_read(struct wal *l, struct wal_read *r); /* r lives until done */

/* ns since the oldest write in flight began (0: none), and when a write last completed (io_now). */
uint64_t wal_write_age(const struct wal *l, uint64_t now);
uint64_t wal_last_completion(const struct wal *l);
/* A write of several records is under way, and not slow yet (no deadline says when it is). What is
 * appended now waits for its end, unless it fills a block; so whoever can make one record of many
 * may as well wait too. Behind a single record nothing waits: few ask then, and each for its
 * answer. */
bool wal_is_batching(const struct wal *l, uint64_t now);
void wal_suspend_batching(struct wal *l,
                          uint64_t until); /* it does not gather before then (io_now) */

struct wal_stats {
    uint64_t records, bytes, writes, segments, segment_bytes, recycled, write_ns_total,
        write_ns_max;
    uint64_t
        read_errors; /* reads that failed, or found damaged records (which are not handed out) */
    uint64_t reserve_bytes;                 /* see log_set_reserve */
    struct latency_histogram write_latency; /* writes */
};
void wal_stats(const struct wal *l, struct wal_stats *out);

/* Walks the invariants of segments and index (wal_internal.h), ASSERTing each. Costs time in
 * proportion to the live entries. */
void wal_check(const struct wal *l);

/* For people: walks the segments in a directory without changing them; prints one line a record
 * (dump) or only a summary and all damage (check). 0: sound; 1: torn tail only; 2: corrupt or
 * unreadable. */
int wal_print(struct io *io, bool dump, void (*line)(void *ctx, const char *text), void *ctx);

#endif
