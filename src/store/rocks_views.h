/* Shares the map of planes (rocks_planes.h) between threads, and removes its garbage from RocksDB.
 *
 * A *view* is one version of the map, which never changes once it is published. Each read holds a
 * view, and so does each iterator and snapshot for as long as it exists.
 *
 * INV-VIEWS-1: garbage stays in RocksDB while any view exists that maps a key to it. RocksDB's own
 * snapshots give no such protection against the deletion of files or a compaction filter.
 *
 * An ingestion and a change of the map cannot be one step. During such an ingestion, the current
 * view therefore has a RocksDB snapshot from before it, which all reads use.
 *
 * Threading: any thread. The caller lets only one thread at a time fork and publish views. */
#ifndef SYNOD_STORE_ROCKS_VIEWS_H
#define SYNOD_STORE_ROCKS_VIEWS_H

#include "base/list.h"
#include "store/rocks_planes.h"

struct rocks_view {
    struct planes planes;
    const rocksdb_snapshot_t *snapshot; /* NULL to read RocksDB's current state. */
    unsigned references;                /* This field and the next two are private. */
    uint64_t serial;
    struct list link;
};

struct rocks_views;
/* Starts with a copy of `planes`. Borrows `db` and `dead`. */
struct rocks_views *rocks_views_new(rocksdb_t *db, struct rocks_dead *dead,
                                    const struct planes *planes);
/* All views must have been released. Accepts NULL. */
void rocks_views_free(struct rocks_views *v);

/* Returns a reference to `view`, or to the current view if that is NULL. */
struct rocks_view *rocks_views_hold(struct rocks_views *v, struct rocks_view *view);
/* Returns true if this was the last reference, so that more garbage may be removable now. */
bool rocks_views_release(struct rocks_views *v, struct rocks_view *view);
bool rocks_views_is_current(struct rocks_views *v, const struct rocks_view *view);

/* Returns a reference to an unpublished successor of the current view, which the caller changes. */
struct rocks_view *rocks_views_fork(struct rocks_views *v);
/* Call these two before and after the ingestion that stores the map of `next`. If that has failed,
 * pass NULL for `next`. No other ingestion may run in between. */
void rocks_views_freeze(struct rocks_views *v);
void rocks_views_publish(struct rocks_views *v, struct rocks_view *next);

/* Publishes a copy of the current view, and returns its serial number. Readers that have already
 * begun hold views with lower numbers. No ingestion may run meanwhile. */
uint64_t rocks_views_renew(struct rocks_views *v);
/* Returns the lowest serial number of any view. */
uint64_t rocks_views_oldest(struct rocks_views *v);

/* Deletes the files that hold only garbage that no view needs, and lets compactions skip the rest
 * of that garbage. Returns true if a range of garbage has no rows left. Blocks.
 *
 * Only one thread at a time may call this function and the next. */
bool rocks_views_purge(struct rocks_views *v);
/* Removes such ranges from the unpublished view `next`, together with the empty spans that replaced
 * them. No ingestion may run until `next` is published or released. Blocks. */
void rocks_views_shrink(struct rocks_views *v, struct rocks_view *next);

#endif
