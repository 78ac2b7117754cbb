/* Computes the log entry that gives up the unreadable rows of some slots (README.md).
 *
 * The entry deletes the lost ranges with DISCARD effects (shard/effects.h), and writes the rows in
 * them again that can still be read. It also removes everything that depended on the other rows:
 * incomplete values, elements without a key, rows of the expiry index, the rows of search indexes,
 * and the keys' share of the counts.
 *
 * Threading: event loop only. The functions wait for the disk. */
#ifndef SYNOD_EXT_RECOVER_DISCARD_H
#define SYNOD_EXT_RECOVER_DISCARD_H

#include "shard/shard.h"

struct discard {
    /* Inputs. `lacking` includes `lost`, and has the ranges that the leader cannot scan. In the
     * rest of it, point reads must find every row. */
    struct shard *shard;
    const struct range_set *lost, *lacking;

    /* Results, which add up over the slots. The caller frees `named`. */
    struct buf named; /* db:1 and a blob for each key that is deleted because it is incomplete */
    uint64_t unnamed; /* the keys of which not even the name is readable */
    uint64_t rows_read;
    uint32_t reindexed_blocks; /* a bit for each ANCHOR_BLOCK_SLOTS slots */
};

/* Returns false if the lost ranges of the slot have become readable, or if it has none. */
bool discard_is_needed(const struct discard *d, uint16_t slot);
/* Adds the slot's effects to a leader's view. The slot must have neither pending writes nor a
 * prepared transaction. Returns false if a read outside of d->lacking fails. */
bool discard_slot(struct discard *d, struct view *v, uint16_t slot);

#endif
