/* A counted map is an ordered map stored as a B+ tree whose inner nodes also hold entry counts.
 * Lists, sets, sorted sets, streams and large hashes are built from counted maps. Lookup by key,
 * lookup by rank and each change touch O(log n) small rows.
 *
 * A tree node is called a *run*. A leaf run is a sequence of entries, each a key blob followed by a
 * value blob, of at most COUNTED_MAP_LEAF_BYTES bytes. A longer entry has a run to itself. An inner
 * run has one entry per child. Its key is the smallest key that belongs in the child, or a prefix
 * that separates the child equally well. Its value is the child's run id and the number of entries
 * below it.
 *
 * The *root* run is stored in the meta record of the Redis key, so a small map needs no other row.
 * Every other run is one row of the store (counted_map_row_key). Several maps may share the rows of
 * one object. Run ids have 64 bits and are never reused.
 *
 * A map whose keys are all empty is a sequence, and is addressed only by rank.
 *
 * When a lookup fails, the caller must check view->missed to distinguish an absent entry from a
 * cache miss. Changes are buffered in memory until counted_map_write, so a thousand changes to one
 * run write one row. A map belongs to the thread that runs its command. */
#ifndef SYNOD_REDIS_ENCODING_COUNTED_MAP_H
#define SYNOD_REDIS_ENCODING_COUNTED_MAP_H

#include "base/map.h"
#include "shard/view.h"

#define COUNTED_MAP_LEAF_BYTES  512u /* a leaf run is split above this size */
#define COUNTED_MAP_INNER_BYTES 256u /* the same for an inner run */
#define COUNTED_MAP_DEPTH_MAX   24   /* tree levels; an inner run has at least two children */

/* Run ids above COUNTED_MAP_SHORT_ID_MAX may be written only from this cluster version on. */
#define COUNTED_MAP_LONG_ID_VERSION 3
#define COUNTED_MAP_SHORT_ID_MAX    UINT32_MAX

/* Clears `out` and writes the storage key of a run: 's' objid (shard/key_layout.h), then id:4, or
 * 0xffffffff id:8 for a long id. Keys sort in the order of their ids. */
void counted_map_row_key(struct buf *out, uint16_t slot, uint64_t objid, uint64_t id);
/* Extracts the run id from a key made by counted_map_row_key. Returns false if `key` is not the key
 * of a run. */
bool counted_map_row_id(struct bytes key, uint64_t *id);

/* The location of an object's runs in the store, and the runs that the current command has
 * modified. All maps of one object share this struct. */
struct counted_map_rows {
    struct view *view;
    uint16_t slot;
    uint64_t objid;   /* 0 if the object has no rows yet; counted_map_write assigns an id */
    uint64_t last_id; /* the highest run id allocated so far */
    /* Set by a caller that will read most of the object. A cache miss then fetches all its rows at
     * once. */
    bool prefetch_all;
    struct map changed; /* run id -> struct buf; an empty buffer is a deleted run */
    size_t memory;      /* bytes of working memory declared to the view (counted_map_allocates) */
};

struct counted_map {
    struct counted_map_rows *rows;
    uint64_t count;
    uint8_t depth;     /* 0 if the root is a leaf */
    struct bytes root; /* borrowed from the decoded record, or points into `copy` */
    struct buf copy;
};

/* A cursor: a position in a map, either on an entry or at the end. Any change to the map
 * invalidates its cursors, except as documented for the function that makes the change. */
struct counted_map_cursor {
    struct {
        uint64_t id;
        struct bytes run;
        /* the run's buffer in `changed`; NULL if it has none or was not looked up */
        struct buf *copy;
        size_t at;
    } level[COUNTED_MAP_DEPTH_MAX]; /* the path from the root to the leaf */
    uint64_t rank;
    /* The current entry. Borrowed until the next write to the view or change of the map. */
    struct bytes key, value;
};

/* Decodes a map header written by counted_map_encode. Returns false if it is malformed. The map
 * borrows the bytes of `in`, which must outlive it. */
bool counted_map_decode(struct counted_map *e, struct counted_map_rows *rows, struct reader *in);
/* Appends the map header: depth and count (LEB128), then the root run as a blob. */
void counted_map_encode(const struct counted_map *e, struct buf *out);
void counted_map_deinit(struct counted_map *e);
void counted_map_rows_deinit(struct counted_map_rows *r);
/* Declares `size` bytes of working memory, as view_allocates does. counted_map_rows_deinit releases
 * the declared amount. */
bool counted_map_allocates(struct counted_map_rows *r, size_t size);

/* ---- lookup ----
 * Each function returns false if there is no such entry, or after a cache miss. */

/* Moves `p` to the entry with the 0-based `rank`. A rank equal to the count gives the end of the
 * map. */
bool counted_map_at(struct counted_map *e, uint64_t rank, struct counted_map_cursor *p);
/* Moves `p` to the entry with this key. If the key is absent, `p` is the position at which to
 * insert it. */
bool counted_map_find(struct counted_map *e, struct bytes key, struct counted_map_cursor *p);
/* Moves `p` to the first entry whose key is greater than or equal to `key`. p->rank is the number
 * of smaller keys, even if there is no such entry. */
bool counted_map_seek(struct counted_map *e, struct bytes key, struct counted_map_cursor *p);
bool counted_map_next(struct counted_map *e, struct counted_map_cursor *p);
bool counted_map_prev(struct counted_map *e, struct counted_map_cursor *p);

/* ---- modification ----
 * The keys and values passed in must not point into the view or into the map itself. */

/* Inserts an entry at `p`. The cursor must come from a counted_map_find that did not find the key
 * or, in a sequence, from counted_map_at (which may point at the end). Returns false if the view
 * had a cache miss or refused the work. */
bool counted_map_insert(struct counted_map *e, struct counted_map_cursor *p, struct bytes key,
                        struct bytes value);
/* Appends an entry. `p` must be at the end of the map, as set by counted_map_at(e, e->count, p). It
 * is at the end again afterwards, ready for the next append. */
bool counted_map_append(struct counted_map *e, struct counted_map_cursor *p, struct bytes key,
                        struct bytes value);
/* Replaces the value of the entry at `p`. */
bool counted_map_replace(struct counted_map *e, struct counted_map_cursor *p, struct bytes value);
/* Removes `count` entries, starting at rank `from`. The whole range must exist. */
bool counted_map_remove(struct counted_map *e, uint64_t from, uint64_t count);

/* Writes all modified runs to the view. The caller must then store the map headers, which contain
 * the roots, in the object's meta record. */
void counted_map_write(struct counted_map_rows *rows);

/* For tests: reads the whole map and returns true if all invariants hold. Sets *runs to the number
 * of rows that the map uses. */
bool counted_map_is_valid(struct counted_map *e, uint64_t *runs);

#endif
