/* Key versions for WATCH, kept in the memory of a group's leader. The leader gives each watched key
 * a unique version and discards it when the key is written. EXEC succeeds only if the version is
 * unchanged. Keys are identified by a 64-bit hash.
 *
 * A write is never missed, because the leader evaluates all writes of its term. Clients do not
 * report when they stop watching, so a version may also be discarded once WATCH_KEYS other keys of
 * the group have been watched and not written. That, or a leader change, aborts a transaction
 * unnecessarily, which is safe. A user who has no more than an equal share of WATCH_KEYS / 2
 * versions keeps them all, so that a tenant cannot abort the transactions of others.
 *
 * Threading: event loop only. */
#ifndef SYNOD_SHARD_WATCH_H
#define SYNOD_SHARD_WATCH_H

#include "base/bytes.h"
#include "base/map.h"

#define WATCH_KEYS (1u << 17) /* Exceeds the number of keys that one connection may watch. */

struct watch {             /* A zeroed struct is empty. */
    uintptr_t last;        /* The last version issued. */
    struct map young, old; /* Two generations of the map from a key's hash to its version. */
};

/* Starts watching a key for writes (WATCH). Returns the key's current version number, which EXEC
 * later compares. It is never 0, and below 2^63. `expired` means that the key has expired but is
 * still stored. Its deletion then keeps the version, because clients see no change. */
uint64_t watch_begin(struct watch *w, uint32_t user_id, uint8_t db, struct bytes key, bool expired);
/* Returns the version number of a key under WATCH, or 0 if the key is not watched or has been
 * written since it was watched. */
uint64_t watch_version(const struct watch *w, uint8_t db, struct bytes key);
/* Records a write or the deletion of the key, so that transactions that watch it abort. */
void watch_written(struct watch *w, uint8_t db, struct bytes key, bool deleted);
/* Discards all versions. Call when another leader may write or may have written the keys. */
void watch_clear(struct watch *w);

static inline bool watch_any(const struct watch *w)
{
    return w->young.count || w->old.count;
}

#endif
