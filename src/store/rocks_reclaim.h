/* Reclaims the disk space of deleted and overwritten rows by triggering compactions.
 *
 * RocksDB compacts a level when it is too large. A file of deletions is tiny, so it causes no
 * compaction, and ingested files never trigger RocksDB's deletion collector. A background thread
 * therefore surveys the store after it has changed. It divides the keys into regions of at most 1
 * GiB on disk, reads all versions of the keys in some small windows of each region, and compacts a
 * region if enough of its bytes are garbage:
 *
 * - half of them while flushes keep arriving, so that at most one live byte is rewritten per freed
 *   byte at each level;
 * - a tenth once no flush has arrived for a while;
 * - a hundredth on a full disk.
 *
 * The survey keeps no state, so it also finds garbage from before a restart. Garbage that the
 * oldest snapshot may need does not count until that snapshot is released. A region is compacted in
 * pieces, each of which has at most 256 MiB of live data, and no more than fits on the disk.
 *
 * Those compactions must first move level 0 down, and a full disk may lack the space for that. The
 * thread then *prunes* single files of the region: it rewrites each without the values that newer
 * files have deleted. That needs space only for the live rows of one file.
 *
 * A damaged file may stay for ever (G37), and no compaction can read it. The survey then merges
 * only the levels above it, and prunes the other files. All other merges wait.
 *
 * The same thread deletes the files of dropped ranges (rocks_views.h), merges the upper levels
 * after flushes (rocks_merge.h), rewrites unencrypted and small files, and runs erasures
 * (rocks_erase.h).
 *
 * Threading: any thread. */
#ifndef SYNOD_STORE_ROCKS_RECLAIM_H
#define SYNOD_STORE_ROCKS_RECLAIM_H

#include "base/bytes.h"
#include "store/rocks_calls.h"
#include "store/rocks_fs.h"

#include <rocksdb/c.h>

#define ROCKS_DAMAGED_MAX 64u

struct rocks_erase;
struct rocks_reclaim;

struct rocks_reclaim_options {
    rocksdb_t *db;             /* Borrowed. */
    struct rocks_fs *fs;       /* Borrowed. If NULL, no files are rewritten to encrypt them. */
    struct rocks_dead *dead;   /* Borrowed; may be NULL. Its rows count as garbage. */
    struct rocks_erase *erase; /* Borrowed; may be NULL. */
    uint32_t files_max; /* Small files are joined while the store has more files; 0 for never. */
    /* Minimum time between surveys, which sample RocksDB for deleted or overwritten data to
     * compact. The store counts as idle, and is compacted more eagerly, after five such pauses
     * without a memtable flush. */
    uint32_t pause_ms;
    /* Returns how many bytes of disk space a compaction may use now. Called on the background
     * compaction thread. */
    uint64_t (*budget)(void *ctx);
    /* Lists the numbers of the damaged SSTs, and returns their count. May be NULL. */
    uint32_t (*list_damaged)(void *ctx, uint64_t file[ROCKS_DAMAGED_MAX]);
    /* Makes room for pruning a file down to `bytes`, from the reserve if necessary, or returns
     * false. After success, `repay` restores the reserve. If they are NULL, no file is pruned. */
    bool (*borrow)(void *ctx, uint64_t bytes);
    void (*repay)(void *ctx);
    /* Deletes the files of dropped ranges. Called on the same thread; may be NULL. */
    void (*purge)(void *ctx);
    void *ctx;
};

struct rocks_reclaim_stats {
    uint64_t surveys, compactions;
    uint64_t merges;     /* Completed steps of rocks_merge.h. */
    uint64_t debt_bytes; /* rocks_merge_debt after the last ingestion or merge. */
    /* Estimated bytes of live (not deleted or overwritten) data on disk, from the last background
     * sampling of the store; UINT64_MAX before the first one ends. */
    uint64_t live_bytes;
};

/* Starts the background compaction thread. Returns NULL, with errno set, if that fails. */
struct rocks_reclaim *rocks_reclaim_start(const struct rocks_reclaim_options *options);
/* Stops the background compaction thread and frees `r`. It waits for a running merge, unless
 * rocksdb_cancel_all_background_work was called first. This function and those below accept a NULL
 * `r`. */
void rocks_reclaim_stop(struct rocks_reclaim *r);
void rocks_reclaim_note_ingest(struct rocks_reclaim *r); /* May block. */
/* Call when a range has been dropped, or when its rows may have lost their last reader. */
void rocks_reclaim_note_garbage(struct rocks_reclaim *r);
void rocks_reclaim_note_erasure(struct rocks_reclaim *r); /* Call when one has been restarted. */
void rocks_reclaim_note_full_disk(struct rocks_reclaim *r);
void rocks_reclaim_note_snapshot_released(struct rocks_reclaim *r);
struct rocks_reclaim_stats rocks_reclaim_stats(struct rocks_reclaim *r);

/* Estimates the bytes that the keys in [lo, hi) occupy in all SST files. May read index blocks from
 * disk. */
uint64_t rocks_range_bytes(rocksdb_t *db, struct bytes lo, struct bytes hi);

#endif
