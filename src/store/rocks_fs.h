/* The files of RocksDB, watched: what lies between the store and the disk (rocks_fs.cc).
 *
 * INV-FS-1: after the first failure to write something that the store relies on (its manifest,
 * CURRENT, a sorted file that is to be one of its own, a directory), nothing of it changes on the
 * disk any more: nothing is written, renamed or deleted. RocksDB itself would go on, and delete
 * files that a manifest names whose sync failed and which the disk has all the same. Whoever opens
 * it next finds one of two states: as before, or with what was under way.
 *
 * Two failures are none: a file under INGEST_DIR belongs to nobody yet, and the disk may be full
 * for a sorted file (RocksDB waits for room), but not for the manifest, where builds of RocksDB
 * with assertions end the process: see engine_rocks.c for the room that is kept for it.
 *
 * INV-FS-2: a read that fails while a file is taken into the store ends it, too. RocksDB 7.8 does
 * not look whether it could read the first and the last key: it would take the file with a wrong
 * range, in which the rest is never found, or abort. So files are verified before.
 *
 * Threads: any. */
#ifndef SYNOD_STORE_ROCKS_FS_H
#define SYNOD_STORE_ROCKS_FS_H

#include <rocksdb/c.h>
#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#ifdef __cplusplus
extern "C" {
#endif

#define INGEST_DIR "ingest"

enum rocks_fs_call {
    ROCKS_FS_CREATE = 1,
    ROCKS_FS_WRITE = 2,
    ROCKS_FS_SYNC = 4,  /* of a file or a directory */
    ROCKS_FS_CLOSE = 8, /* of a file that was written */
    ROCKS_FS_MOVE = 16, /* renamed, or linked */
    ROCKS_FS_DELETE = 32,
    ROCKS_FS_READ = 64
};

/* For tests: calls of these kinds, on files with `part` in their path below the store's, are
 * counted; the nth (from 1; 0: none) fails with `error`, and so do the `more` after it. */
struct rocks_fs_plan {
    unsigned calls;
    const char *part;
    uint64_t nth, more;
    int error;
    uint64_t count; /* atomic */
};

struct rocks_fs;

/* Of the store in directory `path` (copied). ended: called once, with one line, when INV-FS-1 comes
 * into force, on the thread that failed, before RocksDB hears of it. May end the process. plan: the
 * caller's, or NULL. */
struct rocks_fs *rocks_fs_new(const char *path, void (*ended)(void *ctx, const char *why),
                              void *ctx, struct rocks_fs_plan *plan);
void rocks_fs_free(struct rocks_fs *fs); /* once the store is closed */
/* For rocksdb_options_set_env; lives as long as fs. */
rocksdb_env_t *rocks_fs_env(struct rocks_fs *fs);
/* Reads a sorted file with all its checksums; slow: from the disk itself, `rate` bytes a second (0:
 * no limit). False: it is damaged, or cannot be read; why says it in a line. */
bool rocks_fs_verify(struct rocks_fs *fs, const char *file, bool slow, uint64_t rate, char *why,
                     size_t why_size);
/* Of a store that is not open: this sorted file is none of it any more, whatever is in it. Nothing
 * happens if it was none. */
void rocks_fs_forget(const char *path, uint64_t file);

/* Uncompressed bytes of keys and values. */
struct rocks_versions {
    uint64_t bytes;        /* of all versions, deletions included */
    uint64_t live_bytes;   /* of the newest versions that are not deletions */
    uint64_t pinned_bytes; /* of other versions that a snapshot may keep from being dropped */
};
/* Adds up the first `versions_max` stored versions of the keys from `lo` to `hi`, which are
 * `key_size` bytes long. RocksDB's C interface cannot read old versions. False: a read failed. */
bool rocks_fs_versions(rocksdb_t *db, const uint8_t *lo, const uint8_t *hi, size_t key_size,
                       size_t versions_max, struct rocks_versions *out);

#ifdef __cplusplus
}
#endif
#endif
