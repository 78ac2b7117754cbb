/* A counted ordered map: what lists, sets, sorted sets and streams are made of.
 *
 * Entries (key, value) lie in *runs*, one behind the other as blobs key, value, ..., of at most
 * ELEMENTS_RUN bytes; a longer entry has a run to itself. Where there are several runs, others lie
 * above them, whose entries are the runs below: (the least key that belongs there, or a prefix of
 * it that tells as much; id, count of entries below). So it is a B+ tree with counts: rank, middle
 * and ends cost a few short rows, and so does a change, whatever the size.
 *
 * The topmost run, the *root*, lies in the record of the map's owner; so a small map is one record.
 * Each other run is a row (elements_row_key). Several maps may share an object's rows. Run ids have
 * 64 bits and are never reused.
 *
 * A map whose keys are all empty is a sequence, addressed by rank alone.
 *
 * Whoever reads checks view->missed when something is not found; whoever changes reads first and
 * writes all at the end (elements_write). In between changes lie in memory, so a thousand changes
 * to one run are one row. */
#ifndef SYNOD_REDIS_ENCODING_COUNTED_MAP_H
#define SYNOD_REDIS_ENCODING_COUNTED_MAP_H

#include "base/map.h"
#include "shard/view.h"

#define COUNTED_MAP_LEAF_BYTES  512u /* bytes of entries */
#define COUNTED_MAP_INNER_BYTES 256u /* ... of runs */
#define COUNTED_MAP_DEPTH_MAX   24 /* levels of runs; each inner one has at least two entries below \
                                    */

/* Run ids above ELEMENTS_SHORT_ID_MAX may be written from this cluster level on. */
#define COUNTED_MAP_LONG_ID_VERSION 3
#define COUNTED_MAP_SHORT_ID_MAX    UINT32_MAX

/* Clears `out` and writes the engine key of a run: 's' objid (shard/key_layout.h), then id:4, or
 * for a long id 0xffffffff id:8. Keys sort in the order of their ids. */
void counted_map_row_key(struct buf *out, uint16_t slot, uint64_t objid, uint64_t id);
/* The inverse, for the id. Returns false if `key` does not have the shape of a run's key. */
bool counted_map_row_id(struct bytes key, uint64_t *id);

/* Where an object's runs are, and what of them a command has changed. */
struct counted_map_rows {
    struct view *view;
    uint16_t slot;
    uint64_t objid;     /* 0: it has no rows yet; elements_write gives it one */
    uint64_t last_id;   /* id of the newest run */
    bool prefetch_all;  /* set by who is about to read most of it: rows are fetched together */
    struct map changed; /* id -> struct buf; empty: the run is gone */
    size_t memory;      /* bytes declared to the view (elements_allocates) */
};

struct counted_map {
    struct counted_map_rows *rows;
    uint64_t count;
    uint8_t depth;     /* 0: the root has the entries */
    struct bytes root; /* borrowed, as what it was read from; or `own` */
    struct buf copy;
};

/* A place in a map, before an entry or at the end. Void after a change, but the change's own. */
struct counted_map_cursor {
    struct {
        uint64_t id;
        struct bytes run;
        struct buf *copy; /* the run in `changed`; NULL: not there, or not looked up */
        size_t at;
    } level[COUNTED_MAP_DEPTH_MAX]; /* from the root down */
    uint64_t rank;
    struct bytes key, value; /* the entry's; borrowed from the view, or until the next change */
};

/* Reads what elements_put wrote; false: malformed. `in` is borrowed for as long as the map is. */
bool counted_map_decode(struct counted_map *e, struct counted_map_rows *rows, struct reader *in);
/* depth, count (LEB128), root (blob). */
void counted_map_encode(const struct counted_map *e, struct buf *out);
void counted_map_deinit(struct counted_map *e);
void counted_map_rows_deinit(struct counted_map_rows *r);
/* As view_allocates, for memory that is freed by the time of elements_rows_deinit. */
bool counted_map_allocates(struct counted_map_rows *r, size_t size);

/* ---- finding: false where there is no such entry, or the view missed ---- */

bool counted_map_at(struct counted_map *e, uint64_t rank, struct counted_map_cursor *p);
/* The entry with this key. Else p is where it belongs. */
bool counted_map_find(struct counted_map *e, struct bytes key, struct counted_map_cursor *p);
/* The first entry whose key is not less. p->rank is right also if there is none. */
bool counted_map_seek(struct counted_map *e, struct bytes key, struct counted_map_cursor *p);
bool counted_map_next(struct counted_map *e, struct counted_map_cursor *p);
bool counted_map_prev(struct counted_map *e, struct counted_map_cursor *p);

/* ---- changing: keys and values given are neither the view's nor the map's own ---- */

/* At p: what elements_find (not found) said, or, in a sequence, elements_at (the end included).
 * False: the view missed. */
bool counted_map_insert(struct counted_map *e, struct counted_map_cursor *p, struct bytes key,
                        struct bytes value);
/* At the end, which p is: elements_at(e, e->count, p). It is so again after, for the next one. */
bool counted_map_append(struct counted_map *e, struct counted_map_cursor *p, struct bytes key,
                        struct bytes value);
/* The value of the entry at p. */
bool counted_map_replace(struct counted_map *e, struct counted_map_cursor *p, struct bytes value);
/* `count` entries from rank `from` on, which are there. */
bool counted_map_remove(struct counted_map *e, uint64_t from, uint64_t count);

/* Writes all rows that were changed. Then the roots go into their owner's record. */
void counted_map_write(struct counted_map_rows *rows);

/* Does every rule above hold? For tests: reads all. *runs: how many rows it has. */
bool counted_map_is_valid(struct counted_map *e, uint64_t *runs);

#endif
