/* What the log's source files share. Nothing outside src/store/log*.c includes this.
 *
 * Invariants (checked by log_check):
 *  L1  Live segments have consecutive sequences; the first is `oldest`, the last is where new
 * blocks go. A segment dies only as the first, so what is on disk is always a run of segments. L2
 * A record's place is known when it is appended, for the fill block's place is known when it is
 * begun. L3  segment.live is the number of index places in it; segment.promises the number of
 * groups whose promise is nowhere later. L4  A dead segment is written over only after a durable
 * block says `oldest` > its sequence, and while nobody reads it. L5  Writes complete in order:
 * `synced` never runs ahead of a block that is still in flight. L6  (Not checked: others take room
 * too.) What the engine has yet to write fits the room on the disk: no segment is made that would
 * not leave it, with a margin, and nothing is accepted that would eat it. So flushing never stops
 * for want of room, and in the end segments die. */
#ifndef SYNOD_STORE_WAL_INTERNAL_H
#define SYNOD_STORE_WAL_INTERNAL_H

#include "base/list.h"
#include "base/map.h"
#include "base/mutant.h"
#include "store/wal_scan.h"

#define WAL_IN_FLIGHT_MAX    2u         /* writes in flight */
#define WAL_BATCHING_NS      5000000u   /* log_gathers: a write is slow, */
#define WAL_BATCHING_RECORDS 2u         /* ... and of several records */
#define WAL_BLOCK_BYTES      (4u << 20) /* a block grows to this, unless one record is larger */
#define WAL_BLOCK_KEEP       (2u << 20) /* a larger buffer is given back after its write */
#define WAL_IDLE_NS                                                                                \
    5000000u /* idle for so long: prove the last write (docs/internals/formats.md, the window) */
#define WAL_RETRY_NS     1000000000u /* between attempts to make a segment on a full disk */
#define WAL_COLD_ENTRIES 32u         /* a group with at most these many live entries, */
#define WAL_COLD_BYTES   (16u << 10) /* and bytes, is moved to the tail instead of being flushed */
#define WAL_EXTENT_BYTES (1u << 20)  /* read at once for log_read */
#define WAL_READ_RECORDS 512u
#define INDEX_PAGE       16u /* a group in which nothing happens has one page */

struct wal_segment {
    struct list link; /* dying */
    uint64_t sequence;
    struct io_file *file; /* NULL: waits for a spare */
    char name[WAL_NAME_MAX];
    uint64_t bytes;
    uint64_t end;             /* offset where the next block goes */
    uint64_t live;            /* L3 */
    uint32_t promises;        /* L3 */
    uint32_t pins;            /* reads under way */
    bool reserved_block_used; /* its reserved last block is used */
    uint64_t superseded_lsn;  /* of the last record that replaced one here; nothing here counts once
                           that  is synced, if L3 says 0 */
    bool written;             /* its first block is on disk */
};

/* One write: [segment header] block header, records. */
struct wal_block {
    struct list link;
    struct wal *wal;
    struct wal_segment *segment;
    uint8_t *raw, *data;  /* data is raw, aligned to IO_BLOCK */
    size_t capacity;      /* of data */
    size_t header_offset; /* IO_BLOCK for a segment's first block, else 0 */
    size_t size;          /* used of data, lead and header included */
    uint64_t offset;      /* of the block in the segment */
    uint64_t lsn;         /* of its first record */
    uint32_t count;
    bool complete;
    uint64_t oldest, synced; /* as written */
    uint64_t started;
    struct io_write op;
};

struct index_page {
    uint64_t number; /* position / INDEX_PAGE */
    uint32_t live;
    struct wal_location location[INDEX_PAGE];
};

/* How many live places of one group one segment holds; in order of sequence. */
struct index_run {
    uint64_t sequence;
    uint32_t live;
    uint64_t bytes;
};

struct wal_group {
    uint32_t id;
    uint16_t replica;
    paxos_ballot promised; /* highest of promises and entries: an accepted entry's ballot binds as a
                              promise does */
    uint64_t chosen;
    uint64_t promise_sequence; /* last segment with a record that shows `promised` */
    uint64_t floor;
    struct index_page **page; /* in order of number */
    uint32_t page_count, page_capacity;
    struct index_run *run;
    uint32_t run_count, run_capacity;
};

/* Makes or removes a segment file off the reactor; one at a time. */
struct wal_job {
    struct io_work work;
    struct io *io;
    struct wal *wal;
    char name[WAL_NAME_MAX];
    uint64_t create_bytes; /* 0: remove */
    struct io_file *file;
    int error;
    bool busy;
};

struct wal_spare {
    struct io_file *file;
    char name[WAL_NAME_MAX];
};

struct wal {
    struct io *io;
    struct wal_options options;
    uint64_t wal_id, epoch;
    uint64_t appended, synced;
    uint64_t reported;      /* what the user was told; equals synced */
    uint64_t proven_lsn;    /* highest `synced` that a block on disk states */
    uint64_t last_data_lsn; /* last lsn that is not a beat's */

    struct wal_segment **segment; /* L1 */
    uint32_t segment_count, segment_capacity;
    struct list retired;
    uint64_t oldest_durable; /* what a durable block says */
    struct wal_spare *spare;
    uint32_t spare_count, spare_capacity;
    uint64_t next_name;
    struct wal_job job;
    bool create_failed; /* the last attempt to make a segment failed */
    uint64_t retry_at;
    uint64_t reserve;    /* bytes the engine still has to write (log_set_reserve) */
    bool space_low;      /* the disk has less than that, and room to merge in, and a margin */
    bool space_critical; /* it has hardly that */
    bool release_spare;  /* a spare is to be given up */
    enum wal_space_state space_state;

    struct wal_block *open_block; /* takes appends; NULL: none begun */
    struct list sealed, in_flight, idle_blocks;
    uint32_t in_flight_count, idle_count;
    uint64_t last_completion;
    uint64_t no_batching_until;

    struct map groups; /* id -> struct log_group */
    struct wal_group *group_cache;

    struct list reads, reading; /* not begun; under way */
    struct wal_read rewrite;
    bool rewriting, rewrite_failed;
    uint64_t rewrite_sequence;
    bool under_pressure, cold_left; /* cold_left: more groups to move than the one being moved */
    uint32_t pressure_group;

    uint32_t pending; /* operations the io has yet to call back for */
    bool freed;       /* log_free was called; the last callback destroys */
    struct wal_stats stats;
};

/* The sequence of the live segment that holds the place. The index has a place for each entry, so
 * it stores only the low 32 bits. Those suffice, because live segments are consecutive (L1) and
 * fewer than 2^32. */
static inline uint64_t wal_location_sequence(const struct wal *l, const struct wal_location *p)
{
    if (MUTANT(MUTANT_WAL_SEQUENCE_32)) return p->segment_tag;
    uint64_t oldest = l->segment[0]->sequence;
    return oldest + (uint32_t)(p->segment_tag - (uint32_t)oldest);
}

/* wal_index.c */
struct wal_group *index_group(struct wal *l, uint32_t id); /* NULL: nothing known */
void index_record(struct wal *l, const struct wal_record *r, const struct wal_location *location);
const struct wal_location *index_find(const struct wal_group *g,
                                      uint64_t position); /* NULL: none */
uint64_t index_first(const struct wal_group *g);          /* 0: none */
uint64_t index_first_in(const struct wal_group *g,
                        uint64_t sequence); /* the first that is in this segment; 0: none */
void index_set_floor(struct wal *l, struct wal_group *g, uint64_t floor);
void index_drop(struct wal *l, uint32_t id);
void index_deinit(struct wal *l);
void index_check(const struct wal *l);

/* wal.c */
struct wal_segment *wal_segment_of(const struct wal *l, uint64_t sequence); /* live ones; asserts */
uint64_t wal_put(struct wal *l, const struct wal_record *r);
void wal_callback_end(
    struct wal *l); /* ends every callback of the io: the log may be gone after it */
bool wal_in_memory(const struct wal *l, const struct wal_location *location, const uint8_t **at);
uint8_t *wal_align_buffer(uint8_t *raw);

/* wal_gc.c */
void wal_gc(struct wal *l, uint64_t now);
bool wal_take_spare(struct wal *l, struct wal_segment *s);
void wal_add_spare(struct wal *l, struct io_file *file, const char *name);

/* wal_read.c */
void wal_start_reads(struct wal *l);
void wal_free_reads(struct wal *l);

#endif
