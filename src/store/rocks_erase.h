/* Removes every trace of deleted and overwritten rows from the files of a RocksDB store
 * (src/features/erasure/README.md). An erasure has four stages:
 *
 * 1. Wait for the snapshots and iterators that exist, because compactions keep what they may read.
 * 2. Merge all levels into the last, one range of keys after another.
 * 3. Make RocksDB start a new manifest, because the old one has the first and last key of each file
 *    that it ever listed.
 * 4. Wait until RocksDB has deleted the old files, which an iterator can delay.
 *
 * An erasure keeps no state on disk.
 *
 * Threading: one thread calls rocks_erase_step. Any thread may call rocks_erase_poll. */
#ifndef SYNOD_STORE_ROCKS_ERASE_H
#define SYNOD_STORE_ROCKS_ERASE_H

#include "store/rocks_views.h"

struct rocks_erase_options {
    rocksdb_t *db;             /* Borrowed, like the next two. */
    struct rocks_views *views; /* Its garbage is erased too. */
    const char *path;
    /* Returns half of the free disk space, or 0 if no compaction may run. */
    uint64_t (*budget)(void *ctx);
    /* Calls rocks_views_renew while no ingestion runs, and returns its result. */
    uint64_t (*renew_view)(void *ctx);
    void (*purge)(void *ctx); /* As in struct rocks_reclaim_options. */
    /* Ingests a file that has only a deletion of this stored key. Returns false if that fails. */
    bool (*ingest_deletion)(void *ctx, struct bytes key);
    void *ctx;
};

struct rocks_erase;
struct rocks_erase *rocks_erase_new(const struct rocks_erase_options *options);
void rocks_erase_free(struct rocks_erase *x); /* Accepts NULL. */
/* Implements engine_ops.erase. After a restart, rocks_erase_step must be called. */
struct engine_erasure rocks_erase_poll(struct rocks_erase *x, bool restart);
/* Does the next piece of work, and blocks meanwhile. Returns the pause in ms before the next call,
 * or UINT64_MAX if the erasure has ended. */
uint64_t rocks_erase_step(struct rocks_erase *x);

#endif
