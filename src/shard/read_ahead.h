/* Reads ahead for a long command that reads a pinned state row by row. The rows of a collection are
 * stored in the order of their creation, so each costs a seek. Once the command has read a
 * noticeable part of a collection, one scan loads all its rows instead.
 *
 * {} is an empty one. One thread uses it at a time, and blocks on the disk. */
#ifndef SYNOD_SHARD_READ_AHEAD_H
#define SYNOD_SHARD_READ_AHEAD_H

#include "shard/row_copies.h"
#include "store/layers.h"

struct read_ahead {
    struct row_copies rows; /* as in the pinned state */
    struct map objects;     /* the reads of each collection, by the hash of its prefix */
};

/* Call it after `key` had to be read from `pin`, with a value of this size. It may add rows to
 * a->rows, until they have `bytes_max`. A read error only ends the scan. */
void read_ahead_note(struct read_ahead *a, const struct layers_pin *pin, struct bytes key,
                     size_t value_size, size_t bytes_max);
void read_ahead_deinit(struct read_ahead *a);

#endif
