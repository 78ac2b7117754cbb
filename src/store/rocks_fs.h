/* A file system wrapper between RocksDB and the disk that stops the store safely after an I/O error
 * (rocks_fs.cc). With a keyring, it also encrypts the files (rocks_crypt.hh).
 *
 * INV-FS-1: after the first failed write of an essential file, the store writes, renames and
 * deletes nothing more. The essential files are the manifest, CURRENT, the store's sorted files
 * (SSTs) and its directories. RocksDB alone would continue, and could delete files that are listed
 * in a manifest whose fsync failed but which reached the disk anyway. With the wrapper, the
 * reopened store has its state from either before or after the failed operation.
 *
 * Two failures are tolerated. A file under INGEST_DIR is not part of the store yet. A full disk is
 * harmless for an SST, because RocksDB waits for space. It is not harmless for the manifest, where
 * RocksDB builds with assertions abort, so the engine keeps space free for it.
 *
 * INV-FS-2: a failed read of a file that is being ingested also stops the store. RocksDB 7.8 does
 * not check that it could read the file's first and last key. It would abort, or ingest the file
 * with a wrong key range and never find the other keys. Files are therefore verified before
 * ingestion.
 *
 * INV-FS-3: the store reports a failed read only if data is lost: a checksum fails, the device
 * returns an error, or a file is missing. A call that lacks descriptors or memory is repeated for
 * 5 s. If it still fails, or a read fails for any other reason, the store stops, because its
 * callers would discard healthy replicas.
 *
 * The file PATH/reserve holds disk space for the essential files other than SSTs. On a full disk,
 * the wrapper frees only as much of it as one write needs, and allocates that space at once. The
 * store can therefore be opened even while another program takes all space that becomes free.
 *
 * Threading: any thread. */
#ifndef SYNOD_STORE_ROCKS_FS_H
#define SYNOD_STORE_ROCKS_FS_H

#include <rocksdb/c.h>
#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#ifdef __cplusplus
extern "C" {
#endif

#define INGEST_DIR      "ingest"
#define MANIFEST_PREFIX "MANIFEST-"

enum rocks_fs_call {
    ROCKS_FS_CREATE = 1,
    ROCKS_FS_WRITE = 2,
    ROCKS_FS_SYNC = 4,  /* fsync of a file or a directory. */
    ROCKS_FS_CLOSE = 8, /* Closing a file that was written. */
    ROCKS_FS_MOVE = 16, /* Renaming or linking. */
    ROCKS_FS_DELETE = 32,
    ROCKS_FS_READ = 64
};

/* A fault injection plan for tests. It counts the calls of the kinds in the bit mask `calls` on
 * files whose path within the store contains `part`. Call number `nth` (from 1; 0 for none) fails
 * with the errno `error`, and so do the `more` calls after it. */
struct rocks_fs_plan {
    unsigned calls;
    const char *part;
    uint64_t nth, more;
    int error;
    uint64_t count; /* Matching calls so far; accessed atomically. */
};

struct keyring;
struct rocks_fs;

/* Creates the file system wrapper for the RocksDB store in the directory `path`, which is copied.
 * The callback `fatal` is called once, with a one-line reason, when an I/O error stops the store
 * (INV-FS-1). It runs on the failing thread before RocksDB sees the error, and may end the process.
 * The keyring and the fault injection `plan` are borrowed and may be NULL. */
struct rocks_fs *rocks_fs_new(const char *path, struct keyring *keyring,
                              void (*fatal)(void *ctx, const char *why), void *ctx,
                              struct rocks_fs_plan *plan);
void rocks_fs_free(struct rocks_fs *fs); /* Call only after the store is closed. */
/* Makes every change of a file fail. Unless `manifest` is NULL, the store reads that file instead
 * of the one that CURRENT names. Call it before the store is opened. */
void rocks_fs_make_read_only(struct rocks_fs *fs, const char *manifest);
enum rocks_manifest_state {
    ROCKS_MANIFEST_CONFIRMED, /* It has all that its copy has (rocks_manifest.hh). */
    ROCKS_MANIFEST_ALONE,     /* It has no copy. */
    ROCKS_MANIFEST_DIFFERS,
};
enum rocks_manifest_state rocks_fs_manifest_state(struct rocks_fs *fs);
/* These functions enlarge the reserve to at least `bytes`, or reduce it to at most `bytes`. They
 * ignore errors, so a file system without fallocate has no reserve. */
void rocks_fs_grow_reserve(struct rocks_fs *fs, uint64_t bytes);
void rocks_fs_shrink_reserve(struct rocks_fs *fs, uint64_t bytes);
uint64_t rocks_fs_reserve_bytes(struct rocks_fs *fs);
/* Returns the bytes that rocks_fs_shrink_reserve has freed and that the reserve still lacks. */
uint64_t rocks_fs_lent_bytes(struct rocks_fs *fs);
/* Returns the RocksDB environment that routes file access through this wrapper, for
 * rocksdb_options_set_env. It is valid as long as the wrapper. */
rocksdb_env_t *rocks_fs_env(struct rocks_fs *fs);
/* Returns EMFILE, ENFILE or ENOMEM if a call has finally failed with that error, and otherwise 0.
 */
int rocks_fs_shortage(struct rocks_fs *fs);

/* Lets this many open files have a second descriptor, without which their pages count as uncached
 * below. Call it before the store is opened. */
void rocks_fs_allow_nowait(struct rocks_fs *fs, uint32_t descriptors);
enum rocks_nowait {
    ROCKS_NOWAIT_READ,     /* All reads have succeeded. */
    ROCKS_NOWAIT_UNCACHED, /* A page is not in the page cache. */
    ROCKS_NOWAIT_CLOSED,   /* A file would have to be opened. */
};
/* Between these calls, the calling thread reads only from the kernel's page cache (RWF_NOWAIT).
 * RocksDB ignores some failed reads, so its result counts only after ROCKS_NOWAIT_READ. */
void rocks_fs_nowait_begin(void);
enum rocks_nowait rocks_fs_nowait_end(void);

struct rocks_check {
    const char *file;
    bool direct;   /* Reads with direct I/O, to bypass the page cache. */
    uint64_t rate; /* Read limit in bytes per second; 0 for none. */
    /* The open store that the file belongs to, or NULL, and the file's first key there. A file that
     * differs from the one that the store wrote counts as damaged. */
    rocksdb_t *db;
    const char *first_key;
    size_t first_key_size;
};
enum rocks_verdict {
    ROCKS_FILE_INTACT,
    ROCKS_FILE_DAMAGED,
    ROCKS_FILE_UNKNOWN, /* A read failed for another reason than damage (INV-FS-3). */
};
/* Verifies all checksums of an SST. Unless it is intact, writes a one-line reason to `why`. */
enum rocks_verdict rocks_fs_verify(struct rocks_fs *fs, const struct rocks_check *check, char *why,
                                   size_t why_size);
/* Returns true if the SST with this number is missing, or is too damaged to be opened. With
 * `strictly`, a damaged filter or sequence number counts too, although the rows are readable. `db`
 * is the open store. With NULL instead, every sequence number but 0 counts as damaged. */
bool rocks_fs_cannot_open(struct rocks_fs *fs, rocksdb_t *db, uint64_t file, bool strictly);
/* Lets the closed store open with `options` despite such a file. If its rows are readable, the
 * store then uses no filters, and takes the file's sequence number from the manifest. Otherwise the
 * file gets a stand-in (rocks_stand_in.hh). */
void rocks_fs_tolerate(struct rocks_fs *fs, rocksdb_options_t *options, uint64_t file);
bool rocks_fs_has_stand_in(struct rocks_fs *fs, uint64_t file);
/* Returns the size of that SST's contents, or 0 if it is unknown. */
uint64_t rocks_fs_sst_bytes(struct rocks_fs *fs, uint64_t file);
/* Removes the SST with the number `file` from a closed store, regardless of its contents. Does
 * nothing if the store has no such file. */
void rocks_fs_remove_sst(struct rocks_fs *fs, uint64_t file);

/* Creates or replaces a file of synod's own in the store's directory, and syncs it. The file is
 * encrypted like the store's other files, but a failure does not stop the store. Returns 0 or a
 * negative errno. */
int rocks_fs_write_file(struct rocks_fs *fs, const char *file, const void *data, size_t size);
/* Reads at most *size bytes of such a file, and sets *size to their number. The contents are never
 * larger than the file on disk. Returns 0 or a negative errno. */
int rocks_fs_read_file(struct rocks_fs *fs, const char *file, void *out, size_t *size);

/* Returns false if the closed store is encrypted, and the keyring is missing or does not decrypt
 * its manifest. Changes nothing. */
bool rocks_fs_can_decrypt(struct rocks_fs *fs);
/* With a keyring, finds the store's unencrypted files. Call it once, after the store is opened.
 * Returns false with a one-line reason if a file is unreadable. */
bool rocks_fs_find_plain_files(struct rocks_fs *fs, char *why, size_t why_size);
/* These two functions describe the files that rocks_fs_find_plain_files found and that still exist.
 * Without a keyring there are none. `file` may include a directory. */
uint64_t rocks_fs_plain_bytes(struct rocks_fs *fs);
bool rocks_fs_is_plain(struct rocks_fs *fs, const char *file);

/* While `hidden` is set, RocksDB does not reject this thread's compactions for lack of space. */
void rocks_fs_hide_free_space(bool hidden);

#ifdef __cplusplus
}
#endif
#endif
