/* The storage engine: the ordered key-value store on disk that all groups of a node share. It holds
 * the sorted files (SSTs) that memtable flushes produce. engine_rocks.c implements it on RocksDB,
 * and tests/store/engine_mem.c in memory for the simulator.
 *
 * The engine accepts only whole sorted batches, and applies each atomically ("ingestion"). Each
 * batch includes its group's applied log position, so the engine holds exactly the state of each
 * group up to that position. The engine has no write-ahead log of its own, because the Paxos log
 * serves as one. Keys that start with 0xfffd or 0xfffe are reserved for the engine itself.
 *
 * Threading: the event loop reads with block = false, and any thread may read with block = true. An
 * iterator may move between threads, but only one may use it at a time. Ingestion runs on pool
 * threads. Batches of different groups have disjoint keys and may be ingested concurrently. */
#ifndef SYNOD_STORE_ENGINE_H
#define SYNOD_STORE_ENGINE_H

#include "base/buf.h"

struct fields; /* base/fields.h */

enum engine_result {
    ENGINE_FOUND,
    ENGINE_ABSENT,
    ENGINE_MISS, /* A cache miss: the read needs the disk, and block is false. */
    ENGINE_E_IO, /* A disk read or a checksum failed. The node must stop applying entries. */
};

struct engine;
struct engine_iter;
struct engine_snapshot;
struct keyring;
struct range_set;

/* A batch of puts and deletes for the storage engine to apply atomically. Its next() callback must
 * yield the keys in strictly ascending order. */
struct engine_source {
    /* Yields the batch's next put or delete, or returns false at the end. For a deletion, it sets
     * *deleted and value->data is NULL. Key and value are borrowed until the next call. */
    bool (*next)(void *ctx, struct bytes *key, struct bytes *value, bool *deleted);
    void *ctx;
    /* Key ranges [lo, hi) whose existing data is deleted before the batch is applied. Used for
     * FLUSHALL, deleted collections and removed replicas. A large range is not read. */
    const struct engine_range {
        struct bytes lo, hi;
    } * wipe;
    size_t wipe_count;
    /* If not NULL, may be called for the existing keys in those ranges, in ascending order, and
     * returns true to keep the key. It must not use the engine. It may keep only keys that lie in
     * none but the last `spared_count` ranges, which are therefore always read. */
    bool (*spares)(void *ctx, struct bytes key);
    size_t spared_count;
    /* If not NULL, damage that a salvage has located fails no wipe that is not spared, and none
     * that lies within this set. The unreadable rows in this set may stay. */
    const struct range_set *expendable;
    /* next() may read from the engine. If that fails, it sets this field to a negative errno and
     * returns false. The ingestion then changes nothing and returns the errno. */
    int error;
};

/* The `next` of a batch that only wipes. */
static inline bool engine_no_rows(void *ctx, struct bytes *key, struct bytes *value, bool *deleted)
{
    (void)ctx, (void)key, (void)value, (void)deleted;
    return false;
}

struct engine_damage {
    /* A description for log messages, such as "SST file 000123 of the storage engine is damaged".
     * It is empty if there is no damage. */
    char description[100];
};

/* The progress of the removal of deleted rows from the engine's files. */
struct engine_erasure {
    enum engine_erasure_state {
        ENGINE_ERASING,
        ENGINE_ERASURE_AWAITS_READER, /* A snapshot or an iterator keeps old rows. */
        ENGINE_ERASURE_AWAITS_SPACE,  /* Or a file is damaged. */
        ENGINE_ERASED,
    } state;
    uint8_t percent;
};

/* Returns a set of classes for a row's key, as clear_scheme.class_of does (clear.h). */
typedef uint64_t engine_class_fn(struct bytes key);

/* Returns the time at which the row with this key is due, or UINT64_MAX if it never is. */
typedef uint64_t engine_due_fn(struct bytes key);

/* A bit set of slots. A key's slot is its first two bytes, as a big-endian number. */
struct engine_slots {
    uint8_t bits[(UINT16_MAX + 1) / 8];
};

struct engine_ops {
    /* Reads one key from the storage engine. Clears *value, and fills it if the key exists
     * (ENGINE_FOUND). */
    enum engine_result (*get)(struct engine *e, struct bytes key, bool block, struct buf *value);
    /* Like `get` without blocking, but also reads the files' pages that the kernel has cached. That
     * takes some microseconds. Event loop only. NULL in an engine that has no files. */
    enum engine_result (*get_paged)(struct engine *e, struct bytes key, struct buf *value);
    /* Only a few threads read large rows at once. While this is on, the calling thread's latest
     * row still counts for that limit after the read. The thread turns it off once it has freed the
     * row or accounted for it, and waits for no other thread meanwhile. May be NULL. */
    void (*count_rows)(struct engine *e, bool on);
    /* Reads one key from a snapshot of the storage engine, waiting for the disk if necessary.
     * Unlike a bulk scan, it fills the block cache. */
    enum engine_result (*get_at)(struct engine *e, const struct engine_snapshot *at,
                                 struct bytes key, struct buf *value);
    /* Creates an iterator over the keys in [lo, hi), in ascending order or descending if `reverse`
     * is set. Copies lo and hi. The iterator sees the snapshot `at`, or if that is NULL, the state
     * at the time of its creation. On ENGINE_FOUND the caller must free *out; otherwise *out is
     * NULL. */
    enum engine_result (*iter_new)(struct engine *e, const struct engine_snapshot *at,
                                   struct bytes lo, struct bytes hi, bool reverse, bool block,
                                   struct engine_iter **out);
    /* Creates an ascending, blocking iterator for bulk reads, which does not fill the caches. It
     * reads the engine snapshot `at`, or the current state if `at` is NULL. The data that it can
     * see stays on disk until it is freed. */
    enum engine_result (*scan_new)(struct engine *e, const struct engine_snapshot *at,
                                   struct bytes lo, struct bytes hi, struct engine_iter **out);
    /* Creates a snapshot of the engine's current state, which stays on disk until snapshot_free.
     * Free all snapshots before closing the engine. Neither function waits for the disk. Any thread
     * may create and read scans of a snapshot. */
    struct engine_snapshot *(*snapshot_new)(struct engine *e);
    void (*snapshot_free)(struct engine *e, struct engine_snapshot *s);
    /* Advances the iterator. On ENGINE_FOUND, key and value are borrowed until the next call.
     * ENGINE_ABSENT marks the end. After ENGINE_MISS or ENGINE_E_IO, the iterator may only be
     * freed. */
    enum engine_result (*iter_next)(struct engine_iter *it, struct bytes *key, struct bytes *value);
    /* Positions an ascending iterator so that it next yields the first key >= `key`. The key must
     * be in the iterator's range and is copied. The iterator keeps reading the same point-in-time
     * state. */
    void (*iter_seek)(struct engine_iter *it, struct bytes key);
    void (*iter_free)(struct engine_iter *it);
    /* Makes a sorted batch of writes durable and visible atomically, even across a crash. The
     * batch's range deletions are applied first, so its own keys survive them. Returns 0 or a
     * negative errno: -ENOSPC if the disk is full (nothing has changed; retry later), or -EBADMSG
     * if a checksum failed. */
    int (*ingest)(struct engine *e, struct engine_source *source);
    /* Appends the storage engine's statistics for INFO. After any failure, they include the last
     * error message (engine_last_error). */
    void (*stats)(struct engine *e, struct fields *out);
    uint64_t (*disk_bytes)(struct engine *e);
    /* Returns the compaction debt, which is 0 while compaction keeps up with the batches. Does not
     * block. May be NULL. */
    uint64_t (*debt_bytes)(struct engine *e);
    /* Estimates the free disk space that the deletion of all keys needs before it frees any. Does
     * not block. May be NULL. */
    uint64_t (*wipe_bytes)(struct engine *e);
    /* Returns how many bytes of the engine's files are not encrypted. With a keyring, the engine
     * rewrites these files in the background. Any thread may call it. NULL in an engine that has no
     * files. */
    uint64_t (*plain_bytes)(struct engine *e);
    /* Estimates the bytes that the keys in [lo, hi) occupy on disk. Blocks; any thread may call
     * it. */
    uint64_t (*range_bytes)(struct engine *e, struct bytes lo, struct bytes hi);
    /* Adds to `slots` at least the slots of `range` that have a row of one of the classes, without
     * reading rows from disk. Returns false if they are unknown. Blocks; any thread may call it. */
    bool (*class_slots)(struct engine *e, struct engine_range range, engine_class_fn *class_of,
                        uint64_t classes, struct engine_slots *slots);
    /* Lowers due[slot - slot_lo] to at most the earliest due time of that slot's rows, for the
     * slots [slot_lo, slot_hi), without reading rows from disk. Returns false if the times are
     * unknown. Blocks; any thread may call it. */
    bool (*due_times)(struct engine *e, uint16_t slot_lo, uint16_t slot_hi, engine_due_fn *due_of,
                      uint64_t *due);
    /* Starts a background search for garbage, which compacts even small amounts of it. Call it
     * repeatedly while the disk is nearly full. Any thread may call it. NULL in an engine that
     * frees deleted data immediately. */
    void (*reclaim)(struct engine *e);
    /* With `restart`, begins to remove from all files the keys and values that earlier batches have
     * deleted or overwritten. Returns the progress of that work. Does not block. */
    struct engine_erasure (*erase)(struct engine *e, bool restart);
    /* Verifies the checksums of one sorted file, reading from the disk and bypassing caches. That
     * is the file in which a read has just failed, if there is one. Otherwise *cursor selects it
     * (0 for the first), and is advanced to the next, or set to 0 after the last. Returns the
     * file's size in bytes. If the file is damaged, fills `damage`.
     *
     * Blocks, and reads at most `rate` bytes per second (0 for no limit). Any thread may call this
     * function, `salvage` and `repair`, but only one of them at a time. */
    uint64_t (*scrub)(struct engine *e, uint64_t *cursor, uint64_t rate,
                      struct engine_damage *damage);
    /* Returns true if a read has failed in a file that `scrub` has not examined since. Does not
     * block. May be NULL. */
    bool (*suspects_damage)(struct engine *e);
    /* Takes one step of saving the readable rows from the files that `scrub` has found damaged,
     * and adds the keys that cannot be read to `unreadable`. No key changes its value. Returns 1
     * while steps remain, and 0 after the last. Otherwise returns a negative errno, which is
     * -ENOENT if no file is damaged any more, and -ESTALE if the engine must be reopened first. The
     * call after a result below 1 starts again. Blocks.
     */
    int (*salvage)(struct engine *e, struct range_set *unreadable);
    /* Returns a number above 0 that changes whenever a read fails in a file that is not known to be
     * damaged, and whenever the set of damaged files changes. Does not block. */
    uint64_t (*damage_epoch)(struct engine *e);
    /* Creates an ascending, blocking iterator that leaves out the files of the last complete
     * salvage. It yields every key that a point read finds. In the unreadable ranges, it may also
     * yield deleted and unreadable keys. Ignore its values. */
    struct engine_iter *(*salvaged_keys_new)(struct engine *e, struct engine_range range);
    /* Schedules the removal of the files that the last complete salvage covered, together with a
     * batch that puts only replica metadata keys (prefix 0xffff) and wipes the unreadable keys.
     * Both take effect when the engine is next opened, and no ingestion succeeds until then. The
     * wipes are skipped if they meet further damage. No ingestion runs while `source` is read.
     * Blocks. Returns 0 or a negative errno. */
    int (*repair)(struct engine *e, struct engine_source *source);
    void (*close)(struct engine *e);
};

struct engine {
    const struct engine_ops *ops;
};

/* RocksDB keeps at most this part of the process's limit on descriptors open. */
#define ENGINE_FILES_DIVISOR 8

struct engine_rocks_options {
    const char *path; /* The engine's directory, created if it is missing. The string is copied. */
    size_t cache_bytes;
    /* Encrypts all new files, unless it is NULL (rocks_crypt.hh). Borrowed. A store that was once
     * opened with a keyring cannot be opened without it. */
    struct keyring *keyring;
    /* Each new file records the slots of these classes, for engine_ops.class_slots. May be NULL.
     * A store must never be opened with two different functions. */
    engine_class_fn *class_of;
    engine_due_fn *due_of; /* The same for engine_ops.due_times. */
    bool small_reserve;    /* Makes the file smaller that reserves space for a full disk. */
    /* Minimum time between background searches for deleted or overwritten data to compact
     * (rocks_reclaim.h). 0 disables these searches, the merges of rocks_merge.h, erasures and the
     * rewriting of unencrypted files, and leaves compaction entirely to RocksDB. */
    uint32_t reclaim_pause_ms;
    /* The least size on disk of a wiped range that is dropped without reading it (rocks_planes.h).
     * 0 selects the default, and 1 drops even an empty range. */
    uint32_t drop_bytes_min;
    /* For tests: rows above this size are divided (rocks_pieces.h). 0 selects the default. */
    uint32_t row_bytes_max;
    /* Called once, on any thread, with a one-line reason, when the storage engine fails to write an
     * essential file, such as its manifest, or to read a file that is not damaged. The engine then
     * stops changing its files and must be reopened; all data stored so far will still be there.
     * The callback should end the process. If it is NULL, later writes fail. */
    void (*fatal)(void *ctx, const char *why);
    void *ctx;
    /* For tests: divides the sizes of files and merges, so that a small store has the files of a
     * large one. The debt is that of the large store. 0 means 1. */
    uint32_t scale;
    struct rocks_fs_plan *plan; /* Fault injection for tests (rocks_fs.h); normally NULL. */
};

/* Opens or creates a storage engine on RocksDB. On failure, returns NULL and writes a one-line
 * message to `error`. */
struct engine *engine_rocks_open(const struct engine_rocks_options *options, char *error,
                                 size_t error_size);

static inline enum engine_result engine_get(struct engine *e, struct bytes key, bool block,
                                            struct buf *value)
{
    return e->ops->get(e, key, block, value);
}
static inline void engine_count_rows(struct engine *e, bool on)
{
    if (e->ops->count_rows) e->ops->count_rows(e, on);
}
static inline enum engine_result engine_iter_new(struct engine *e, struct bytes lo, struct bytes hi,
                                                 bool reverse, bool block, struct engine_iter **out)
{
    return e->ops->iter_new(e, NULL, lo, hi, reverse, block, out);
}
static inline enum engine_result engine_scan_new(struct engine *e, const struct engine_snapshot *at,
                                                 struct bytes lo, struct bytes hi,
                                                 struct engine_iter **out)
{
    return e->ops->scan_new(e, at, lo, hi, out);
}
static inline struct engine_snapshot *engine_snapshot_new(struct engine *e)
{
    return e->ops->snapshot_new(e);
}
static inline void engine_snapshot_free(struct engine *e, struct engine_snapshot *s)
{
    e->ops->snapshot_free(e, s);
}
static inline enum engine_result engine_iter_next(struct engine *e, struct engine_iter *it,
                                                  struct bytes *key, struct bytes *value)
{
    return e->ops->iter_next(it, key, value);
}
static inline void engine_iter_seek(struct engine *e, struct engine_iter *it, struct bytes key)
{
    e->ops->iter_seek(it, key);
}
static inline void engine_iter_free(struct engine *e, struct engine_iter *it)
{
    e->ops->iter_free(it);
}
static inline int engine_ingest(struct engine *e, struct engine_source *source)
{
    return e->ops->ingest(e, source);
}
static inline void engine_close(struct engine *e)
{
    e->ops->close(e);
}

#endif
