/* A write set is a list of encoded writes that were computed outside the leader's event loop while
 * their keys were locked. It comes from the coordinator of a transaction or from a worker thread
 * (node/router/offload.c).
 *
 * Only the leader can allocate object ids, under which the contents of collections and long strings
 * are stored. A write set therefore uses temporary ids for new objects, counted from
 * WRITE_SET_TEMP_ID_MIN. The functions here apply a write set at the leader and replace those ids
 * with real ones. */
#ifndef SYNOD_REDIS_INTERNAL_WRITE_SET_H
#define SYNOD_REDIS_INTERNAL_WRITE_SET_H

#include "base/map.h"
#include "shard/view.h"

#define WRITE_SET_TEMP_ID_MIN (1ull << 63)

/* Returns true if the write set (an encoded list of writes) is well formed and contains only puts,
 * deletes, deletions by key prefix, clears, modes and changes to the count of keys. */
bool write_set_valid(struct bytes effects);
/* Applies a write set (an encoded list of writes) to the view `v`, the running command's buffer of
 * writes. Skips the records that write_set_stage has written in advance. Returns false if data must
 * first be loaded from disk. */
bool write_set_apply(struct view *v, struct bytes effects);
/* Returns true if applying the write set needs a new object id from the leader, because it creates
 * a collection or long string whose contents are stored under such an id. */
bool write_set_needs_objids(struct bytes effects);

/* The progress of staging a large write set, that is, of replicating most of it in advance. The
 * contents of a new collection or long string are invisible until a key refers to them. They can
 * therefore be written in several log entries before the rest of the write set (compare
 * redis/encoding/string_value.h). If the rest never arrives, they expire. Initialize with {0}. */
struct write_set_staging {
    size_t at; /* bytes of the write set processed so far */
    /* For each new value written in advance: temporary object id -> the leader's real id, plus
     * one. */
    struct map ids;
    /* The storage keys of the marker records, each preceded by its length. A marker shows that a
     * value was written in advance and that no Redis key refers to it yet. */
    struct buf markers;
};

/* Writes about `bytes_max` more bytes of the write set's new collections and long strings in
 * advance, so that a large write is spread over several log entries. If this step fails, the
 * progress record `a` must not be used for further steps. */
void write_set_stage(struct view *v, struct write_set_staging *a, struct bytes effects,
                     size_t bytes_max);
void write_set_staging_deinit(struct write_set_staging *a);

#endif
