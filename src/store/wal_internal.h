/* Types and functions that the source files of the write-ahead log (WAL) share. Only
 * src/store/wal*.c may include this header.
 *
 * Invariants, checked by wal_check:
 *
 * L1. Live segments have consecutive sequence numbers. The first is `oldest`, and the last receives
 *     new blocks. Only the first segment can be retired, so the segments on disk have no gaps.
 * L2. The location of a record is known when it is appended, because the location of the open block
 *     is fixed when that block begins.
 * L3. segment.live is the number of index entries that point into the segment. segment.promises is
 *     the number of groups whose highest promise is in no later segment.
 * L4. A retired segment is overwritten only after a durable block records an `oldest` above its
 *     sequence number, and only while no read of it is in flight.
 * L5. Writes are reported in order: `synced` never passes a block that is still in flight.
 * L6. No segment is created that would use the disk space for the data that the engine has yet to
 *     flush, or its margin. Flushes therefore never stop for lack of space, and old segments are
 *     eventually recycled. This invariant is not checked, because other files also use the disk.
 * L7. With a keyring, records are appended only to encrypted segments, and a spare file contains no
 *     plaintext. A file with an encrypted header therefore has none either.
 * L8. The data from before the last wal_begin_erasure is only in the segments below `stale_below`
 *     and in the spares that are marked as stale. Recycled files keep old data beyond their end.
 *
 * Threading: event loop only, except for struct wal_job. */
#ifndef SYNOD_STORE_WAL_INTERNAL_H
#define SYNOD_STORE_WAL_INTERNAL_H

#include "base/list.h"
#include "base/map.h"
#include "store/wal_end.h"
#include "store/wal_retained.h"

#define WAL_IN_FLIGHT_MAX 2u /* Maximum number of concurrent writes. */
/* For group commit, new WAL records wait for the disk write in progress, but only until that write
 * has taken this many nanoseconds. */
#define WAL_BATCHING_NS 5000000u
/* For group commit, new WAL records wait for the disk write in progress only if that write has at
 * least this many records. */
#define WAL_BATCHING_RECORDS 2u
/* Maximum size of a WAL block (the records of one disk write), unless a single record is larger. */
#define WAL_BLOCK_BYTES (4u << 20)
/* A WAL write buffer larger than this many bytes is freed after its write instead of being
 * reused. */
#define WAL_BLOCK_KEEP (2u << 20)
#define WAL_IDLE_NS    5000000u /* Idle time before a marker record is written. */
/* Interval between attempts to create a WAL segment file on a full disk. */
#define WAL_RETRY_NS 1000000000u
/* The most log entries that a group may have in the WAL and still count as "cold". To free an old
 * segment file, a cold group's entries are copied to the WAL's tail instead of flushing its
 * memtable. WAL_COLD_BYTES also applies. */
#define WAL_COLD_ENTRIES 32u
/* The most bytes of log entries that a group may have in the WAL and still count as "cold". To free
 * an old segment file, a cold group's entries are copied to the WAL's tail instead of flushing its
 * memtable. */
#define WAL_COLD_BYTES   (16u << 10)
#define WAL_EXTENT_BYTES (1u << 20) /* Maximum extent of one disk read for wal_read. */
#define WAL_READ_RECORDS 512u
#define WAL_READS_MAX    4u  /* Concurrent disk reads, each of which has a buffer. */
#define INDEX_PAGE       16u /* Log positions per index page. An idle group needs one page. */

struct wal_segment {
    struct list link; /* In the WAL's list of retired segments. */
    uint64_t sequence;
    struct io_file *file; /* NULL while the segment waits for a spare file. */
    char name[WAL_NAME_MAX];
    uint64_t bytes;
    uint64_t end;      /* File offset of the next block. */
    uint64_t live;     /* Entries here that are still needed (L3). */
    uint32_t promises; /* Groups whose highest promise is here and in no later segment (L3). */
    uint32_t pins;     /* Reads in flight. */
    bool reserved_block_used; /* The reserved last block has been written. */
    /* Log sequence number of the last WAL record that replaced a record in this segment file. The
     * file can be recycled once that record is on disk and the file holds no other needed
     * records. */
    uint64_t superseded_lsn;
    bool written;        /* The segment's first block is on disk. */
    struct aead *cipher; /* NULL if the segment is not encrypted. */
    struct file_key_id key_id;
    bool needs_erasing; /* The file holds plaintext, although the WAL has a keyring (L7). */
};

/* The buffer of one disk write of the WAL: a segment file header (only in a file's first write), a
 * block header and the records. */
struct wal_block {
    struct list link;
    struct wal *wal;
    struct wal_segment *segment;
    uint8_t *raw, *data; /* `raw` is the allocation; `data` points into it, aligned to IO_BLOCK. */
    size_t capacity;     /* Bytes available at `data`. */
    /* Offset of the block header in the write buffer. It is IO_BLOCK in the first write to a
     * segment file, where the file header comes first, and otherwise 0. */
    size_t header_offset;
    size_t size;     /* Bytes used at `data`, including the headers. */
    uint64_t offset; /* File offset of the block in its segment. */
    uint64_t lsn;    /* LSN of the first record. */
    uint64_t salt;   /* The random part of the nonces, if the segment is encrypted. */
    uint32_t count;
    size_t record_bytes;
    bool complete;
    uint64_t oldest, synced; /* The values written in the block header. */
    uint64_t started;
    struct io_write op;
};

struct index_page {
    uint64_t number; /* The page's first position divided by INDEX_PAGE. */
    uint32_t live;
    struct wal_location location[INDEX_PAGE];
};

/* The number and total size of one group's still needed log entries in one WAL segment file. A
 * group keeps one such summary per segment, oldest first. */
struct index_run {
    uint64_t sequence;
    uint32_t live;
    uint64_t bytes;
    uint64_t last; /* The highest position that was ever in the run. */
};

/* The in-memory index of one replication group's records in the WAL. */
struct wal_group {
    uint32_t id;
    uint16_t replica;
    /* The highest ballot (Paxos's term number) that this replica has voted for or accepted a log
     * entry from. It must reject lower ballots, even after a restart. */
    paxos_ballot promised;
    uint64_t chosen;
    /* Sequence number of the last WAL segment file that records the replica's highest ballot
     * (Paxos's term number). The ballot must be written again before that file is recycled. */
    uint64_t promise_sequence;
    uint64_t floor;
    uint64_t required, replayed; /* See wal_set_needs. */
    uint64_t copy_sequence;      /* The segment for which wal_copy_oldest was called. */
    struct index_page **page;    /* Sorted by page number. */
    uint32_t page_count, page_capacity;
    struct index_run *run;
    uint32_t run_count, run_capacity;
    struct retained_run *retained;
    uint32_t retained_count, retained_capacity;
};

/* A background task that creates, erases or deletes a WAL segment file on a pool thread. One such
 * task runs at a time. */
struct wal_job {
    struct io_work work;
    struct io *io;
    struct wal *wal;
    char name[WAL_NAME_MAX];
    uint64_t create_bytes;      /* Size of the file to create; 0 deletes the file. */
    struct wal_segment *erases; /* If not NULL, the task erases this retired segment's `file`. */
    struct io_file *file;
    int error;
    bool busy;
};

struct wal_spare {
    uint64_t bytes;
    struct io_file *file;
    char name[WAL_NAME_MAX];
    bool is_stale; /* L8 */
};

struct wal {
    struct io *io;
    struct wal_options options;
    uint64_t wal_id, epoch;
    uint64_t appended, synced;
    uint64_t reported;      /* The last LSN passed to the `synced` callback; equals `synced`. */
    uint64_t proven_lsn;    /* The highest `synced` value in a block header on disk. */
    uint64_t last_data_lsn; /* LSN of the last record that is not a WAL_MARKER. */

    struct wal_segment **segment; /* The live segments, oldest first (L1). */
    uint32_t segment_count, segment_capacity;
    struct list retired;
    /* Sequence number of the oldest WAL segment file that recovery would need, as last recorded on
     * disk. Only older files may be overwritten. */
    uint64_t oldest_durable;
    struct wal_spare *spare;
    uint32_t spare_count, spare_capacity;
    uint64_t stale_below; /* A sequence number (L8). */
    uint64_t next_name;
    struct wal_job job;
    bool create_failed; /* The last attempt to create a segment failed. */
    bool lacks_space;   /* The cause of that failure was a full disk. */
    uint64_t retry_at;
    struct buf undeleted;    /* Spares whose deletion has failed: names of WAL_NAME_MAX bytes. */
    uint64_t erase_retry_at; /* 0 unless erasing or deleting a file has failed recently. */
    uint64_t reserve;        /* Bytes that the engine has yet to flush (wal_set_reserve). */
    uint64_t room_bytes;     /* See wal_room_bytes; 0 while the free space is unknown. */
    bool space_low;          /* The free disk space is less than flushes and compactions need. */
    bool space_critical;     /* The free disk space barely covers `reserve`, or is less. */
    enum wal_space_state space_state;

    struct wal_block *open_block; /* The block that receives appends, or NULL. */
    struct list sealed, in_flight, idle_blocks;
    uint32_t in_flight_count, idle_count;
    uint64_t queued_bytes; /* The sum of record_bytes of the blocks that are not on disk. */
    uint64_t last_completion;
    uint64_t no_batching_until;

    struct map groups; /* Maps a group id to its struct wal_group. */
    struct wal_group *group_cache;
    uint64_t page_count; /* The total over all groups. */
    struct wal_retained retained;
    struct wal_end end;

    struct list reads, reading; /* Queued reads, and reads in flight. */
    uint32_t reading_count;
    struct wal_read rewrite;
    bool rewriting, rewrite_failed;
    uint64_t rewrite_sequence;
    /* under_pressure: the oldest WAL segment file should be freed. cold_left: more groups with few
     * log entries are waiting to have them copied to the WAL's tail. */
    bool under_pressure, cold_left;
    uint32_t pressure_group;

    uint32_t pending; /* I/O operations that have not completed yet. */
    bool freed;       /* wal_free was called. The last I/O completion frees the WAL. */
    struct wal_stats stats;
};

/* Returns the full sequence number of the WAL segment file that contains a record. The index has
 * one location per log entry, so it stores only the low 32 bits to save memory. Those suffice,
 * because the segments in use have consecutive numbers (L1) and are fewer than 2^32. */
static inline uint64_t wal_location_sequence(const struct wal *l, const struct wal_location *p)
{
    uint64_t oldest = l->segment[0]->sequence;
    return oldest + (uint32_t)(p->segment_tag - (uint32_t)oldest);
}

/* ---- the in-memory index of WAL records (wal_index.c) ---- */
/* Returns the in-memory index of a group's WAL records, or NULL if the WAL has no record of the
 * group. */
struct wal_group *index_group(struct wal *l, uint32_t id);
/* Updates the WAL's in-memory index for a record that was appended, or replayed at startup, at the
 * file location `location`. */
void index_record(struct wal *l, const struct wal_record *r, const struct wal_location *location);
/* Returns the file location of a group's log entry at `position`, or NULL if the WAL does not have
 * it. */
const struct wal_location *index_find(const struct wal_group *g, uint64_t position);
/* Returns the group's lowest log position in the WAL, or 0 if there is none. */
uint64_t index_first(const struct wal_group *g);
/* Returns the group's lowest log position in the WAL segment file with the number `sequence`, or 0
 * if there is none. */
uint64_t index_first_in(const struct wal_group *g, uint64_t sequence);
void index_set_floor(struct wal *l, struct wal_group *g, uint64_t floor);
/* Removes the group's entries in the oldest segment from the in-memory index. */
void index_forget_oldest(struct wal *l, struct wal_group *g);
void index_drop(struct wal *l, uint32_t id);
void wal_index_deinit(struct wal *l);
void index_check(const struct wal *l);

/* ---- appending to the WAL (wal.c) ---- */
/* Returns the WAL segment file with this sequence number, which must still be in use. */
struct wal_segment *wal_segment_of(const struct wal *l, uint64_t sequence);
void wal_segment_free(struct wal_segment *s); /* Does not close the file. */
uint64_t wal_put(struct wal *l, const struct wal_record *r);
/* Finishes one I/O operation of the WAL. Must be the last call in every I/O completion callback,
 * because it may free a WAL that was closed in the meantime. */
void wal_callback_end(struct wal *l);
bool wal_in_memory(const struct wal *l, const struct wal_location *location, const uint8_t **at);
uint8_t *wal_align_buffer(uint8_t *raw);

/* ---- recycling of WAL segment files (wal_gc.c) ---- */
/* Recycles obsolete WAL segment files, creates or deletes preallocated spare files, and updates the
 * WAL's record of whether disk space is low. */
void wal_gc(struct wal *l, uint64_t now);
/* Assigns a preallocated spare file to a new WAL segment that has no file yet. Returns false if
 * there is no spare of the segment's size. */
bool wal_take_spare(struct wal *l, struct wal_segment *s);
/* Overwrites a segment file with zeros. Returns 0 or a negative errno. Blocks; any thread. */
int wal_erase_file(struct io *io, struct io_file *file, uint64_t bytes);
struct wal_spare *wal_add_spare(struct wal *l, struct io_file *file, const char *name);
/* Returns true if the tail is stale, and a spare that is not can replace it. */
bool wal_should_leave_tail(const struct wal *l);

/* ---- reading log entries back from the WAL (wal_read.c) ---- */
void wal_start_reads(struct wal *l);
void wal_free_reads(struct wal *l);

#endif
