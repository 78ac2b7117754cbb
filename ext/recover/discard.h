/* Computes the log entry that gives up the unreadable rows of some slots (README.md).
 *
 * The entry deletes the lost ranges with DISCARD effects (shard/effects.h), and writes the rows in
 * them again that can still be read. It rebuilds a collection whose readable rows have all its
 * elements. It also removes everything that depended on the other rows:
 * incomplete values, elements without a key, rows of the expiry index, the rows of search indexes,
 * and the keys' share of the counts.
 *
 * Threading: event loop only. The functions wait for the disk. */
#ifndef SYNOD_EXT_RECOVER_DISCARD_H
#define SYNOD_EXT_RECOVER_DISCARD_H

#include "shard/shard.h"

/* Is added to the database of a stream that keeps its entries, and loses its consumer groups. */
#define DISCARD_ONLY_GROUPS 0x80

struct discard {
    /* Inputs. The damage of the shard's layers includes `lost`. In the rest of that damage, point
     * reads must find every row. */
    struct shard *shard;
    const struct range_set *lost;

    /* Results, which add up over the slots. The caller frees the buffers. */
    struct buf named; /* db:1 and a blob for each key that is deleted because it is incomplete */
    uint64_t unnamed; /* the keys of which not even the name is readable */
    struct buf oversized; /* a key whose rebuild does not fit into the entry */
    uint64_t rows_read;
    uint32_t empty_slots;      /* those without a readable row */
    bool has_unknown_type;     /* this build cannot tell whether some value is complete */
    uint32_t reindexed_blocks; /* a bit for each ANCHOR_BLOCK_SLOTS slots */
};

/* Returns false if the lost ranges of the slot have become readable, or if it has none. */
bool discard_is_needed(const struct discard *d, uint16_t slot);
/* Adds the slot's effects to a leader's view. The slot must have neither pending writes nor a
 * prepared transaction. Returns false if a read outside of the damage fails. */
bool discard_slot(struct discard *d, struct view *v, uint16_t slot);

#endif
