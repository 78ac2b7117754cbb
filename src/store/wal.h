/* The write-ahead log (WAL): one log on disk for all groups of a node. It stores the Paxos state
 * that must survive a crash: promises, accepted entries and the highest chosen position. The byte
 * layout is in docs/internals/formats.md.
 *
 * The WAL consists of fixed-size segment files, which are preallocated and recycled. All writes go
 * through struct io and are durable when they complete. The appends of one event loop iteration
 * form one block-aligned write. Group commit needs no timer, because the next write takes every
 * record that was queued during the previous one (see wal_is_batching). At most two writes are in
 * flight, and they are reported in order.
 *
 * Each record gets the next log sequence number (LSN). The `synced` callback reports the highest
 * LSN up to which all records are on disk. An in-memory index maps each group's log positions to
 * their latest entry records, so that entries can be read back for replicas that lag behind.
 *
 * Beyond the WAL's quota, segments whose entries only lagging replicas need are retained on disk
 * with their index, at almost no cost in memory, descriptors or startup time (wal_retained.h).
 *
 * A failed write is never retried. It ends the process through the `fatal` callback.
 *
 * Threading: event loop only. */
#ifndef SYNOD_STORE_WAL_H
#define SYNOD_STORE_WAL_H

#include "base/io.h"
#include "base/histogram.h"
#include "paxos/paxos.h"

struct keyring;
struct master_keys;

enum wal_record_type {
    WAL_PROMISE = 1, /* A Paxos promise; uses `promised` and `chosen`. */
    WAL_ENTRY,       /* An accepted entry; uses `entry`, `value` and `chosen`. */
    WAL_CHOSEN,      /* The highest chosen position; uses `chosen`. */
    /* A marker record without payload. It is written after the log goes idle, to record on disk
     * that the earlier writes have completed. */
    WAL_MARKER,
    WAL_DROP, /* The group's replica was removed. Earlier records of the group are obsolete. */
    /* The replica is about to replace its rows by a snapshot, whose last valid entry has
     * `entry.position` and `entry.origin`. Only a salvage reads it. It needs
     * CLUSTER_VERSION_SNAPSHOT. */
    WAL_SNAPSHOT,
};

struct wal_record {
    uint8_t type;
    uint32_t group;
    /* The id, within its group, of the replica that wrote this WAL record. A node that lost its
     * disk gets a new replica id. */
    uint16_t replica;
    paxos_ballot promised;
    uint64_t chosen; /* The highest position known to be chosen when the record was written. */
    struct paxos_entry entry; /* entry.value is unused; the bytes are in `value`. */
    /* The contents of the log entry. An append copies these bytes. On replay and read, they are
     * valid only during the callback. */
    struct bytes value;
};

struct wal_options {
    /* The size of a WAL segment file: 64 MiB by default, less in the simulator. A record that does
     * not fit gets a larger file, which is deleted instead of recycled. */
    uint64_t segment_bytes;
    /* The target limit on the WAL's total size. Above it, wal_pressure names a group whose memtable
     * should be flushed, so that the oldest segment file can be recycled. */
    uint64_t quota_bytes;
    /* The target limit on the memory of the index, which acts like the quota. It applies separately
     * to the list of retained segments, whose oldest are released above it. 0: no limit. */
    uint64_t index_bytes_max;
    /* The number of WALs on this disk, including this one; 0 means 1. Each counts only on its share
     * of the free space, so that all of them keep their reserves. */
    uint32_t disk_sharers;
    /* The number of WAL segment files to preallocate (normally 1), so that writing can continue
     * when the disk fills up. They are never deleted, because another program may take their
     * space. */
    uint32_t spare_segments;
    /* For tests of large numbers: a new WAL starts its counters (of segment files, reopenings and
     * records) above this value. */
    uint64_t counter_start;
    uint64_t boot;     /* Identifies this start of the machine; 0 if that is unknown. */
    uint64_t doubt_ns; /* See wal_doubt_until. */
    /* If not NULL, new segments are encrypted. Segments with plaintext are then freed as if the WAL
     * were over its quota, and are overwritten with zeros. Must outlive the WAL. */
    struct keyring *keyring;
    void (*synced)(void *ctx, uint64_t lsn);
    void (*fatal)(void *ctx, const char *why); /* Must not return. */
    void *ctx;
};

struct wal;

enum wal_open_result {
    /* The WAL was opened successfully. An incomplete last write (a torn tail) was discarded, if
     * there was one. */
    WAL_OPENED,
    WAL_E_IO,
    WAL_E_FORMAT, /* The files have another format version or are not WAL segments. */
    /* WAL records that had been reported as durable are damaged. They are never discarded, and the
     * node must not start with this data. */
    WAL_E_CORRUPT,
};

/* Like keyring_load, but also fails if the file of keys is missing although the WAL is encrypted.
 * Reads only the headers of the segments. */
bool wal_load_keyring(struct io *io, struct master_keys *masters, struct keyring **out, char *error,
                      size_t error_size);

/* Opens the WAL in the data directory of `io`, or creates it. Replays the records of all live
 * segments through `each` in append order, except WAL_MARKER records. A record is borrowed for the
 * call. Garbage collection may have copied a record to the tail, so a record can appear twice and a
 * group's positions need not increase.
 *
 * On failure, *out is NULL and `error` holds one line with the cause, the segment and offset, and
 * the remedy. The records before the damage may already have been replayed. On success, `error` is
 * empty, or holds a warning for the operator that a torn tail was discarded. */
enum wal_open_result wal_open(struct io *io, const struct wal_options *options,
                              void (*each)(void *ctx, const struct wal_record *), void *each_ctx,
                              struct wal **out, char *error, size_t error_size);
/* Closes the WAL without waiting for writes. No user callback runs afterwards, and outstanding
 * reads are dropped. Buffers that the I/O backend still holds are freed when their operations
 * complete, so free the backend after this call. Must not be called from a WAL callback. */
void wal_free(struct wal *l);
/* Frees the WAL immediately after a simulated crash. Does not touch the I/O backend, which has
 * dropped its files and will not complete any operation. */
void wal_abandon(struct wal *l);

/* Queues a record for writing and returns its log sequence number (LSN). Copies the record and its
 * value. The record is durable once the `synced` callback reports that LSN. */
uint64_t wal_append(struct wal *l, const struct wal_record *r);
/* Call once at the end of each event loop iteration. Recycles segments, starts queued reads, and
 * starts writing the queued records if a write may begin. */
void wal_end_iteration(struct wal *l);
/* Returns the time (on the io_now clock) at which wal_end_iteration must run even if the node is
 * idle, or UINT64_MAX for never. Two tasks need this timer. First, a marker record is written a few
 * milliseconds after the last write to prove that it completed, so that later corruption of it is
 * not mistaken for a torn write (docs/internals/formats.md). Second, on a full disk, creating a
 * segment file is retried every second. */
uint64_t wal_deadline(const struct wal *l);
/* Returns the highest log sequence number up to which all records are on disk. */
uint64_t wal_synced(const struct wal *l);
/* Returns the log sequence number of the last appended record, which may not be on disk yet. */
uint64_t wal_appended(const struct wal *l);

/* Returns the bytes of records that are in memory because they are not on disk yet. */
uint64_t wal_queued_bytes(const struct wal *l);

/* How much disk space is left for the WAL, as of the end of the last event loop iteration. Each
 * state is worse than the one before. Nodes send these numbers to each other. */
enum wal_space_state {
    WAL_SPACE_OK,
    WAL_SPACE_LOW, /* The disk lacks the space that is reserved for compactions. */
    /* The disk has no space for another segment, or hardly enough for the memtable flushes. The WAL
     * can count only on its preallocated files, in which at least one segment was free. */
    WAL_SPACE_RESERVE,
    WAL_SPACE_SCARCE, /* Less than half a segment is left. */
    WAL_SPACE_LAST,   /* Less than a quarter of a segment is left. */
    WAL_SPACE_NONE,   /* Less than an eighth of a segment is left, or no data fits. */
};
enum wal_space_state wal_space_state(const struct wal *l);

/* The purposes of preallocated space, and the part of a segment that each must leave unused. */
enum wal_use {
    WAL_USE_CATCH_UP, /* Three quarters. */
    WAL_USE_DATA,     /* A sixteenth. */
    WAL_USE_ELECTION, /* A 64th, for promises. */
};
/* Returns true if entries of this total size fit into the preallocated files. */
bool wal_can_store(const struct wal *l, uint64_t bytes, enum wal_use use);

/* Tells the WAL how much disk space to leave for the storage engine. A segment can be recycled only
 * after its entries are flushed to the engine, so a WAL that filled the disk could never shrink.
 * `flush_bytes` is the amount that the engine has yet to write. `compaction_bytes` is the
 * additional space that it needs for compactions.
 *
 * The WAL creates no segment that would leave less than flush_bytes plus a margin of half a
 * segment. Its state becomes WAL_SPACE_LOW if the disk lacks both amounts plus the margin, and
 * WAL_SPACE_RESERVE if little more than flush_bytes is free. This function queries the file system;
 * call it a few times per second. */
void wal_set_reserve(struct wal *l, uint64_t flush_bytes, uint64_t compaction_bytes);
/* Returns the size up to which the WAL can grow without bringing the disk near WAL_SPACE_LOW, as of
 * the last wal_set_reserve that found enough space. It is at least two segments, and limits the
 * WAL like its quota. */
uint64_t wal_room_bytes(const struct wal *l);

/* Declares that the group's log entries below position `floor` are no longer needed, because they
 * are flushed to the storage engine and no lagging replica needs them. A WAL segment file without
 * needed entries is recycled. If it holds the only record of a Paxos promise (like Raft's persisted
 * term and vote), that record is appended again first. */
void wal_set_floor(struct wal *l, uint32_t group, uint64_t floor);
/* Declares why a group's entries at or above its floor are needed. Until the first call after
 * wal_open, recovery needs all of them.
 *
 * Entries below `replayed` are chosen and flushed, so they may move to retained segments. Entries
 * below `required`, which must not exceed `replayed`, are optional: the WAL raises the floor past
 * them when the disk runs short of room. Both positions may decrease. */
void wal_set_needs(struct wal *l, uint32_t group, uint64_t required, uint64_t replayed);
/* Makes the WAL copy the group's entries in the oldest segment to its tail. Call it if wal_pressure
 * names a group whose entries no flush can release. */
void wal_copy_oldest(struct wal *l, uint32_t group);
/* These two functions return the group's lowest log position outside the retained segments, and the
 * lowest that wal_read can return. The result is 0 if there is none. */
uint64_t wal_first(const struct wal *l, uint32_t group);
uint64_t wal_first_readable(const struct wal *l, uint32_t group);
/* The size of a group's entries from some position on, rounded up to whole segments. */
struct wal_backlog {
    uint64_t bytes;
    uint64_t retained_bytes; /* The part in retained segments. */
};
struct wal_backlog wal_backlog(const struct wal *l, uint32_t group, uint64_t position);
/* Returns how many bytes of the WAL follow the start of this entry, or 0 if it is not stored. */
uint64_t wal_bytes_since(const struct wal *l, uint32_t group, uint64_t position);
/* Returns true if the WAL is over its size limit or the disk is full, and sets *group to a group
 * whose log entries prevent recycling of the oldest segment file. The caller should flush that
 * group's memtable and then release its entries (wal_set_floor). Groups with few entries in the WAL
 * are not reported, because the WAL copies their entries to its tail. */
bool wal_pressure(const struct wal *l, uint32_t *group);
/* Returns true if the WAL contains any record of the group. If a replica should exist but has no
 * records, its WAL was lost. */
bool wal_has_group(const struct wal *l, uint32_t group);
/* Returns the ids of all groups that have records in the WAL, in an array that the caller frees. */
uint32_t *wal_list_groups(const struct wal *l, size_t *count);
/* Call when the group's local replica is removed. Appends a WAL record that makes all earlier
 * records of the group obsolete. */
void wal_drop_group(struct wal *l, uint32_t group);

/* Declares all that the WAL's files hold now *stale*. The WAL continues in a new file, and deletes
 * each stale file once no entry in it is needed. A restart forgets the declaration. */
void wal_begin_erasure(struct wal *l);
/* Returns true while a stale file exists. */
bool wal_is_erasing(const struct wal *l);
/* Returns the highest position of the group that is needed and in a stale file, or 0. */
uint64_t wal_last_stale(const struct wal *l, uint32_t group);

/* A request to read the log entries of `group` from the WAL, from `position` to `last` inclusive.
 * It returns at most about bytes_max bytes, but at least one entry.
 *
 * The callback `done` is called exactly once, from wal_end_iteration or later and never from within
 * wal_read. It receives `count` entries at consecutive positions starting at `position`, borrowed
 * for the call. If these are fewer than requested, read again after the last one. A count of 0
 * means that the first entry is unavailable: it was already truncated, was never stored here, was
 * dropped in the meantime, or is damaged on disk. `may_retry` is set if the process only lacked
 * the descriptors or the memory to open a retained segment. */
struct wal_read {
    uint32_t group;
    uint64_t position, last;
    uint32_t bytes_max;
    bool may_retry;
    void (*done)(void *ctx, struct wal_read *r, const struct wal_record *records, uint32_t count);
    void *ctx;
};
/* Queues an asynchronous read of log entries from the WAL. The request `r` must stay valid until
 * its `done` callback runs. */
void wal_read(struct wal *l, struct wal_read *r);

/* Returns for how many nanoseconds the oldest unfinished disk write of the WAL has been running, or
 * 0 if there is none. */
uint64_t wal_write_age(const struct wal *l, uint64_t now);
/* Returns the time (on the io_now clock) at which the WAL's last disk write completed. */
uint64_t wal_last_completion(const struct wal *l);
/* Returns true while the WAL delays new writes in order to batch them (group commit). This is the
 * case while a write of several records is in flight and has not taken 5 ms yet. No timer fires
 * when the 5 ms are over.
 *
 * Records appended now wait for that write to complete, unless they fill a block. A caller that can
 * combine several records into one therefore loses nothing by waiting too. A write of a single
 * record delays nothing, because it indicates few clients, each waiting for its reply. */
bool wal_is_batching(const struct wal *l, uint64_t now);
/* Stops the WAL from delaying writes for group commit until the time `until` (on the io_now
 * clock). */
void wal_suspend_batching(struct wal *l, uint64_t until);

/* Counters of the WAL since it was opened, and its current size. */
struct wal_stats {
    uint64_t records, bytes, writes, segments, segment_bytes, recycled, write_ns_total,
        write_ns_max;
    /* The number of WAL reads that failed or found a damaged record. Damaged records are never
     * returned. */
    uint64_t read_errors;
    uint64_t disk_bytes;     /* Written to the segments, including headers and padding. */
    uint64_t retained_bytes; /* The size of the retained segments, which `segments` omits. */
    uint64_t released;       /* Segments whose optional entries were given up for lack of room. */
    uint64_t reserve_bytes;  /* Disk space left free for flushes; see wal_set_reserve. */
    /* The size of the segment files that hold unencrypted records, obsolete ones included. */
    uint64_t plaintext_bytes;
    struct latency_histogram write_latency; /* Histogram of write durations in microseconds. */
};
void wal_stats(const struct wal *l, struct wal_stats *out);

/* Asserts the invariants of the WAL's segment files and its in-memory index (wal_internal.h). Takes
 * time proportional to the number of log entries that the WAL retains. */
void wal_check(const struct wal *l);

/* Prints a report on the WAL in a data directory without changing it. With `dump`, prints one line
 * per record; otherwise prints only a summary and any damage. Returns 0 if the WAL is intact, 1 if
 * only its last write is incomplete, and 2 if it is corrupt or unreadable. `keyring` is NULL for an
 * unencrypted WAL. */
int wal_print(struct io *io, struct keyring *keyring, bool dump,
              void (*line)(void *ctx, const char *text), void *ctx);

/* Returns the time until which the WAL's last writes are in doubt, because the machine stopped
 * while the WAL was open; or 0. That is options.doubt_ns after the opening. */
uint64_t wal_doubt_until(const struct wal *l);
/* Records that the process is about to exit in order. Blocks for one write. */
void wal_note_clean_stop(struct wal *l);

#endif
