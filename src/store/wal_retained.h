/* Retained segments: the part of the WAL that recovery no longer needs, but lagging replicas do.
 *
 * If the WAL is over its quota and all entries in its oldest segment are flushed, it writes their
 * locations to an index file, removes them from its in-memory index and retires the segment. The
 * file is then renamed instead of recycled. A retained segment is not replayed at startup, and is
 * open only during a read. Memory holds one struct retained_run per group and segment.
 *
 * Invariants:
 *
 * R1. An index file lists only the latest record of a position, and only positions that are
 *     flushed. Such a record is chosen and is never replaced.
 * R2. A segment is retired only after its index file is durable, and renamed only after the
 *     retirement is (L4). At startup, the index file of a segment that is still live is deleted.
 * R3. The runs of a group are sorted and disjoint, and none lies wholly below the group's floor.
 * R4. segment.run_count counts the runs in a segment, and required_count those of them that reach
 *     their group's `required` position. Only a segment without the latter is deleted for space.
 *
 * A missing or damaged file is a gap in the log, which a snapshot can bridge.
 *
 * Only src/store/wal*.c may include this header. Threading: event loop only, unless noted. */
#ifndef SYNOD_STORE_WAL_RETAINED_H
#define SYNOD_STORE_WAL_RETAINED_H

#include "base/list.h"
#include "base/map.h"
#include "store/wal_scan.h"

struct wal_group;
struct wal_segment;

/* Consecutive entries of one group in one retained segment. Index files store this struct. */
struct retained_run {
    uint64_t first, sequence;
    uint32_t count, bytes;
    uint32_t slot; /* The number of the first entry's location in the index file. */
    uint32_t group;
};

/* The facts that a read needs about a retained segment. */
struct retained_file {
    uint64_t sequence;
    uint64_t segment_bytes, index_bytes;
    uint64_t locations_offset; /* In the index file. */
    char name[WAL_NAME_MAX];   /* The name before the renaming; empty afterwards. */
    bool encrypted;
    struct file_key_id key_id;
};

/* A background task that writes an index file, renames a segment or deletes both files. */
struct retained_job {
    struct io_work work;
    struct io *io;
    struct wal *wal;
    struct retained_file file;
    struct buf index; /* The contents of the index file to write. */
    bool erases;
    bool busy;
    int error;
};

struct wal_retained {
    struct map by_sequence;
    struct list segments;    /* Oldest first. */
    uint64_t bytes;          /* The size of the files that the WAL no longer counts. */
    uint64_t optional_bytes; /* The part of `bytes` without required entries. */
    uint64_t run_count;
    bool has_work;     /* Some segment may have to be renamed or deleted. */
    uint64_t retry_at; /* 0 unless a task has failed recently. */
    struct retained_job job;
};

/* Loads the index files. Call it after the replay, and before the spare files are adopted.
 * Returns a negative errno if it cannot list the files or delete an unusable one, because no
 * erasure would cover such a file. */
int retained_open(struct wal *l);
/* Call it once the WAL has its list of retired segments. */
void retained_finish_open(struct wal *l);
void retained_deinit(struct wal *l);

/* Starts writing the index file of the oldest segment, unless another task is running. */
void retained_begin(struct wal *l);
/* Returns true while that file is being written. The segment must not change meanwhile. */
bool retained_is_indexing(const struct wal *l);
/* Returns true if the retired segment has an index file. */
bool retained_has(const struct wal *l, uint64_t sequence);
/* Closes and takes over the file of a retired segment. Returns false if it has no index file. */
bool retained_take(struct wal *l, struct wal_segment *s);
/* Releases the oldest optional entries while `bytes` exceeds bytes_max, and starts due tasks. */
void retained_gc(struct wal *l, uint64_t bytes_max, uint64_t now);
/* Returns the lowest sequence number of any segment, or UINT64_MAX. */
uint64_t retained_oldest(const struct wal *l);
uint64_t retained_plaintext_bytes(const struct wal *l);
void retained_check(const struct wal *l);

/* Forgets the runs below the group's floor. */
void retained_trim(struct wal *l, struct wal_group *g);
void retained_set_required(struct wal *l, struct wal_group *g, uint64_t required);
/* Returns the run that has the position, or NULL. It is valid until the WAL changes. */
const struct retained_run *retained_find(const struct wal_group *g, uint64_t position);
/* Returns the size of the group's runs that have entries at or above `position`. */
uint64_t retained_bytes_from(const struct wal_group *g, uint64_t position);
const struct retained_file *retained_file_of(const struct wal *l, uint64_t sequence);

/* These two functions read `count` locations from number `slot` on, or a part of the segment. They
 * return 0 or a negative errno. They block, and any thread may call them. */
int retained_read_locations(struct io *io, const struct retained_file *f, uint32_t slot,
                            uint32_t count, struct wal_location *out);
int retained_read_segment(struct io *io, const struct retained_file *f, void *data, size_t size,
                          uint64_t offset);

#endif
