/* The calls into RocksDB that its C API lacks. All keys here are stored keys (rocks_planes.h).
 *
 * Threading: any thread. The functions that take a database may block on the disk. */
#ifndef SYNOD_STORE_ROCKS_CALLS_H
#define SYNOD_STORE_ROCKS_CALLS_H

#include <rocksdb/c.h>
#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#ifdef __cplusplus
extern "C" {
#endif

#define ROCKS_BOUND_BYTES 32

struct rocks_bound {
    uint8_t size, data[ROCKS_BOUND_BYTES];
};

struct rocks_range {
    struct rocks_bound lo, hi; /* `hi` is exclusive. */
};

/* Returns a number for the plane of a key and for its region (rocks_pieces.h). A file has keys with
 * different numbers only if it is a cover file, or if RocksDB has merged it into level 0. */
static inline unsigned rocks_key_partition(const void *key, size_t size)
{
    const uint8_t *byte = (const uint8_t *)key;
    bool is_reserved = size >= 3 && byte[1] == 0xff && (byte[2] == 0xfd || byte[2] == 0xfe);
    return (unsigned)byte[0] << 8 | (is_reserved ? byte[2] : 0u);
}

/* Keeps RocksDB 7.8's values of the options that its C API lacks and whose defaults have changed
 * since. Call it after the table factory is set. */
void rocks_pin_defaults(rocksdb_options_t *options);

/* A set of ranges that no reader needs any more, not even one with a snapshot. Compactions skip
 * their rows without reading them. */
struct rocks_dead;
/* Creates an empty set for the store that will be opened with `options`. Also makes its compactions
 * start a new file for each partition. Free the set after the store is closed. */
struct rocks_dead *rocks_dead_new(rocksdb_options_t *options);
void rocks_dead_free(struct rocks_dead *dead);
/* Replaces the set by these ranges, which must be sorted and disjoint. A running compaction keeps
 * the set that it started with. */
void rocks_dead_set(struct rocks_dead *dead, const struct rocks_range *ranges, size_t count);
/* Deletes the files that lie within the set, except those in level 0 or in a running compaction. */
void rocks_dead_delete_files(struct rocks_dead *dead, rocksdb_t *db);

/* The sizes of all versions that RocksDB stores of a sample of keys, used to estimate how much a
 * compaction would free. Sizes are uncompressed bytes of keys and values. */
struct rocks_versions {
    uint64_t bytes;      /* All versions, including deletions. */
    uint64_t live_bytes; /* The newest version of each key, unless it is a deletion or dead. */
    /* Bytes of overwritten or deleted values that compaction may be unable to drop, because an open
     * RocksDB snapshot may need them. */
    uint64_t pinned_bytes;
    uint64_t tombstones; /* The number of deletions that no snapshot needs. */
};
/* Adds up the first `versions_max` stored versions in a range. `dead` may be NULL. Returns false if
 * a read failed. */
bool rocks_sample_versions(rocksdb_t *db, struct rocks_dead *dead, const struct rocks_range *range,
                           size_t versions_max, struct rocks_versions *out);
/* Returns true if no file has a value in the range, not even one that a deletion hides. Returns
 * false if a read failed. */
bool rocks_is_vacant(rocksdb_t *db, const struct rocks_range *range);

/* Adds up the uncompressed sizes of all stored keys and of all values. Returns false if the store
 * has more than `files_max` files, or if a read failed. */
bool rocks_raw_bytes(rocksdb_t *db, uint32_t files_max, uint64_t *keys, uint64_t *values);

/* Returns the target size of an SST. */
uint64_t rocks_file_bytes(rocksdb_t *db);

struct rocks_cut {
    const void *key[2];
    size_t size[2];
};
/* Merges the `count` SSTs in `names` (as rocksdb_livefiles_name returns them) into files of about
 * `file_bytes` in `level`, on the calling thread. If `cut` is not NULL, no new file crosses one of
 * its keys. RocksDB adds any other files that must take part to keep the versions of each key in
 * order. Returns false, and leaves the store unchanged, if a file is gone or is being compacted, or
 * if the merge failed. */
bool rocks_compact_files(rocksdb_t *db, const char *const *names, size_t count, int level,
                         uint64_t file_bytes, const struct rocks_cut *cut);
/* Estimates the fraction of an SST that rocks_prune_file would free. Reads the whole file. Returns
 * 0 if a read failed. Compactions must be paused. */
double rocks_prunable_share(rocksdb_t *db, struct rocks_dead *dead, const char *name, int level);
/* Rewrites one SST below level 0 without the values whose keys a newer file has deleted. The store
 * must have a set of dead ranges. Returns false, and leaves the store unchanged, if an older
 * snapshot exists or the compaction failed. Compactions must be paused. */
bool rocks_prune_file(rocksdb_t *db, const char *name, int level, uint64_t file_bytes);
/* Pauses RocksDB's own compactions and waits for the running ones, or lets them continue. */
void rocks_pause_compactions(rocksdb_t *db, bool paused);
/* Deletes the SSTs that are not part of the store, such as the output of a failed compaction. */
void rocks_delete_orphans(rocksdb_t *db);

#ifdef __cplusplus
}

/* Copied from RocksDB's C API (db/c.cc). */
#include <rocksdb/db.h>
struct rocksdb_t {
    rocksdb::DB *rep;
};
struct rocksdb_options_t {
    rocksdb::Options rep;
};

/* Calls `visit` with the property `name` of each file that overlaps [lo, hi). Returns false if a
 * file lacks it or cannot be read, or if `visit` returns false. Blocks on the disk. */
template <typename Visit>
bool rocks_each_property(rocksdb_t *db, const uint8_t *lo, size_t lo_size, const uint8_t *hi,
                         size_t hi_size, const char *name, Visit visit)
{
    rocksdb::Range range(rocksdb::Slice(reinterpret_cast<const char *>(lo), lo_size),
                         rocksdb::Slice(reinterpret_cast<const char *>(hi), hi_size));
    rocksdb::TablePropertiesCollection files;
    if (!db->rep->GetPropertiesOfTablesInRange(db->rep->DefaultColumnFamily(), &range, 1, &files)
             .ok())
        return false;
    for (const auto &file : files) {
        const rocksdb::UserCollectedProperties &all = file.second->user_collected_properties;
        auto record = all.find(name);
        if (record == all.end() || !visit(record->second)) return false;
    }
    return true;
}
#endif
#endif
