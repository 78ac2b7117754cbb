/* Write sets: encoded writes (effects) that were computed outside the leader's event loop while
 * their keys were locked. They come from the coordinator of a transaction or from a worker thread
 * (node/router/offload.c).
 *
 * Only the leader can allocate object ids. A write set therefore uses temporary ids for new
 * objects, counted from WRITE_SET_TEMP_ID_MIN. The functions here replace them with the group's own
 * ids. */
#ifndef SYNOD_REDIS_INTERNAL_WRITE_SET_H
#define SYNOD_REDIS_INTERNAL_WRITE_SET_H

#include "base/map.h"
#include "shard/view.h"

#define WRITE_SET_TEMP_ID_MIN (1ull << 63)

/* Returns true if the write set is well formed and contains only puts, deletes, prefix deletions
 * (trash) and key count changes. */
bool write_set_valid(struct bytes effects);
/* Applies a write set to the view, and skips the rows that write_set_stage has already written for
 * it. A write set that uses any database other than 0 starts with a key count change for each
 * database that it writes; the view is left in one of those databases. Returns false after a cache
 * miss. */
bool write_set_apply(struct view *v, struct bytes effects);
/* Returns true if write_set_apply would need a new object id for this write set. */
bool write_set_needs_objids(struct bytes effects);

/* The progress of staging a large write set. The rows of a new object are invisible until a key
 * refers to the object. They can therefore be written in several log entries before the rest of the
 * write set, like the pieces of a long string (redis/encoding/string_value.h). If the rest never
 * arrives, the staged rows expire. Initialize with {0}. */
struct write_set_staging {
    size_t at;      /* bytes of the write set processed so far */
    struct map ids; /* staged objects: temporary id -> the group's id, plus one */
    /* keys of the rows that mark those objects as unreferenced, each preceded by its length */
    struct buf markers;
};

/* Writes about `bytes_max` more bytes of the new objects' rows to the view. If that evaluation
 * fails, `a` must not be used for further staging. */
void write_set_stage(struct view *v, struct write_set_staging *a, struct bytes effects,
                     size_t bytes_max);
void write_set_staging_deinit(struct write_set_staging *a);

#endif
