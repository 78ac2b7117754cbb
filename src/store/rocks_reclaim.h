/* Returns the disk space of deleted and overwritten rows.
 *
 * RocksDB compacts a level when it is too large. A file of deletions is tiny, so it causes no
 * compaction, and ingested files never trigger RocksDB's deletion collector. A background thread
 * therefore surveys the store after it has changed. It divides the keys into regions of at most
 * 1 GiB on disk, reads all versions of the keys in some small windows of each region, and compacts
 * a region in which enough bytes are garbage:
 *
 * - half of them while batches keep arriving: at most one live byte is rewritten for each byte
 *   that is freed, for each level that it passes;
 * - a tenth once no batch has arrived for a while.
 *
 * The survey keeps no state, so it also finds garbage from before a restart. Garbage that the
 * oldest snapshot may need does not count until that snapshot is released. A compaction starts only
 * if the disk has room for the live data of its region.
 *
 * Threads: any. */
#ifndef SYNOD_STORE_ROCKS_RECLAIM_H
#define SYNOD_STORE_ROCKS_RECLAIM_H

#include "base/bytes.h"

#include <rocksdb/c.h>

struct rocks_reclaim;

struct rocks_reclaim_options {
    rocksdb_t *db;     /* borrowed */
    uint32_t pause_ms; /* the least time between surveys; five pauses without a batch are "quiet" */
    /* Returns how many bytes a compaction may write now. Called on the background thread. */
    uint64_t (*budget)(void *ctx);
    void *ctx;
};

struct rocks_reclaim_stats {
    uint64_t surveys, compactions;
    uint64_t live_bytes; /* on disk, as of the last survey; UINT64_MAX: none has ended yet */
};

/* Starts the thread. Returns NULL, with errno set, if that fails. */
struct rocks_reclaim *rocks_reclaim_start(const struct rocks_reclaim_options *options);
/* Cancels a running compaction, joins the thread and frees `r`. NULL is allowed here and below. */
void rocks_reclaim_stop(struct rocks_reclaim *r);
void rocks_reclaim_note_ingest(struct rocks_reclaim *r);
void rocks_reclaim_note_snapshot_released(struct rocks_reclaim *r);
struct rocks_reclaim_stats rocks_reclaim_stats(struct rocks_reclaim *r);

/* Estimates the bytes that [lo, hi) takes in all sorted files. May read index blocks from disk. */
uint64_t rocks_range_bytes(rocksdb_t *db, struct bytes lo, struct bytes hi);

#endif
