/* Removes repeated writes of a row from the effects of one log entry.
 *
 * Each command that changes a collection writes whole rows, such as the root and one leaf of its
 * tree. Pipelined commands on one collection therefore write the same rows many times. An entry is
 * applied atomically, so only the last version of each row is needed.
 *
 * The function has no state, so any thread may call it. */
#ifndef SYNOD_SHARD_EFFECTS_COMPACT_H
#define SYNOD_SHARD_EFFECTS_COMPACT_H

#include "base/buf.h"

/* Appends to `out` the encoded effects (shard/effects.h) with the same result as `effects`, which
 * must be well-formed and must not point into `out`. The last put or delete of each collection row
 * and meta row takes the place of the first. Writes are never combined across a clear or a
 * prefix deletion. All other effects stay as they are, because replicas act on each of them. */
void effects_compact(struct bytes effects, struct buf *out);

#endif
