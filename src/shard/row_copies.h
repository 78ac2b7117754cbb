/* Copies of the key-value records that a long-running command has read from a point-in-time state
 * of the store; all are freed together. Each record is copied only once, because a command that
 * iterates over a collection reads the same record repeatedly. {0} is an empty set. */
#ifndef SYNOD_SHARD_ROW_COPIES_H
#define SYNOD_SHARD_ROW_COPIES_H

#include "base/bytes.h"
#include "base/map.h"

struct row_copies {
    struct map rows; /* by hash64_keyed(key, 0) */
    size_t bytes;    /* allocated for all rows */
};

bool row_copies_find(const struct row_copies *l, struct bytes key, struct bytes *value);
/* Adds a copy of a key-value record to the set of copied records, which must not have the key yet.
 * Returns the copy of the value. */
struct bytes row_copies_add(struct row_copies *l, struct bytes key, struct bytes value);
void row_copies_free(struct row_copies *l);

#endif
