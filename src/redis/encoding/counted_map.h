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

#define ELEMENTS_RUN   512u /* bytes of entries */
#define ELEMENTS_INNER 256u /* ... of runs */
#define ELEMENTS_DEPTH 24   /* levels of runs; each inner one has at least two entries below */

/* Run ids above ELEMENTS_SHORT_ID_MAX may be written from this cluster level on. */
#define ELEMENTS_LONG_ID_LEVEL 3
#define ELEMENTS_SHORT_ID_MAX  UINT32_MAX

/* Clears `out` and writes the engine key of a run: 's' objid (shard/key_layout.h), then id:4, or for a
 * long id 0xffffffff id:8. Keys sort in the order of their ids. */
void elements_row_key(struct buf *out, uint16_t slot, uint64_t objid, uint64_t id);
/* The inverse, for the id. Returns false if `key` does not have the shape of a run's key. */
bool elements_row_id(struct bytes key, uint64_t *id);

/* Where an object's runs are, and what of them a command has changed. */
struct elements_rows {
    struct view *view;
    uint16_t slot;
    uint64_t objid;     /* 0: it has no rows yet; elements_write gives it one */
    uint64_t last;      /* id of the newest run */
    bool whole;         /* set by who is about to read most of it: rows are fetched together */
    struct map changed; /* id -> struct buf; empty: the run is gone */
    size_t memory;      /* bytes declared to the view (elements_allocates) */
};

struct elements {
    struct elements_rows *rows;
    uint64_t count;
    uint8_t depth;     /* 0: the root has the entries */
    struct bytes root; /* borrowed, as what it was read from; or `own` */
    struct buf own;
};

/* A place in a map, before an entry or at the end. Void after a change, but the change's own. */
struct elements_place {
    struct {
        uint64_t id;
        struct bytes run;
        struct buf *own; /* the run in `changed`; NULL: not there, or not looked up */
        size_t at;
    } level[ELEMENTS_DEPTH]; /* from the root down */
    uint64_t rank;
    struct bytes key, value; /* the entry's; borrowed from the view, or until the next change */
};

/* Reads what elements_put wrote; false: malformed. `in` is borrowed for as long as the map is. */
bool elements_get(struct elements *e, struct elements_rows *rows, struct reader *in);
/* depth, count (LEB128), root (blob). */
void elements_put(const struct elements *e, struct buf *out);
void elements_deinit(struct elements *e);
void elements_rows_deinit(struct elements_rows *r);
/* As view_allocates, for memory that is freed by the time of elements_rows_deinit. */
bool elements_allocates(struct elements_rows *r, size_t size);

/* ---- finding: false where there is no such entry, or the view missed ---- */

bool elements_at(struct elements *e, uint64_t rank, struct elements_place *p);
/* The entry with this key. Else p is where it belongs. */
bool elements_find(struct elements *e, struct bytes key, struct elements_place *p);
/* The first entry whose key is not less. p->rank is right also if there is none. */
bool elements_from(struct elements *e, struct bytes key, struct elements_place *p);
bool elements_next(struct elements *e, struct elements_place *p);
bool elements_previous(struct elements *e, struct elements_place *p);

/* ---- changing: keys and values given are neither the view's nor the map's own ---- */

/* At p: what elements_find (not found) said, or, in a sequence, elements_at (the end included).
 * False: the view missed. */
bool elements_insert(struct elements *e, struct elements_place *p, struct bytes key,
                     struct bytes value);
/* At the end, which p is: elements_at(e, e->count, p). It is so again after, for the next one. */
bool elements_append(struct elements *e, struct elements_place *p, struct bytes key,
                     struct bytes value);
/* The value of the entry at p. */
bool elements_replace(struct elements *e, struct elements_place *p, struct bytes value);
/* `count` entries from rank `from` on, which are there. */
bool elements_remove(struct elements *e, uint64_t from, uint64_t count);

/* Writes all rows that were changed. Then the roots go into their owner's record. */
void elements_write(struct elements_rows *rows);

/* Does every rule above hold? For tests: reads all. *runs: how many rows it has. */
bool elements_sound(struct elements *e, uint64_t *runs);

#endif
