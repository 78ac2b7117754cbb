/* Private to the files that implement layers.h: a group's state, and the functions that they share.
 */
#ifndef SYNOD_STORE_LAYERS_INTERNAL_H
#define SYNOD_STORE_LAYERS_INTERNAL_H

#include "store/layers.h"
#include "store/cache.h"
#include "store/merge_iter.h"
#include "store/ranges.h"
#include "store/memtable.h"

#define ALL_VERSIONS UINT64_MAX

/* A key range of the memtable being flushed, with the record to store for it. It is the group's own
 * range or one that a split has removed. A merge adds a part with only a record. */
struct part {
    struct buf lo, hi;
    bool wiped;       /* The flush deletes the engine's existing data in this range. */
    uint64_t cleared; /* The classes whose existing data it deletes. */
    bool has_holes;   /* Only for a range that a split has removed. */
    struct buf record_key, record;
};

struct parts {
    struct part *list;
    size_t count;
};

/* The state of a flush, which a pool thread uses while it ingests the immutable memtable. */
struct flush {
    struct io_work work;
    bool running;
    /* The applied position of the immutable memtable; after success, that of the engine. */
    uint64_t position;
    bool has_fill;
    struct parts parts; /* The split-off ranges and the group's own range, sorted by record key. */
    size_t part_at;     /* Index of the next record to yield. */
    struct engine_source source;
    struct engine_range *wipe;         /* The wiped parts and the trashed prefixes. */
    struct range_set discarded, swept; /* Those of the immutable memtable. */
    struct range_set damage;           /* A copy for the pool thread. */
    struct range_set expendable;
    uint64_t count;
    struct ranges trash;
    size_t trash_at;
    struct memtable_cursor cursor;
    int error;
    struct cache_warmer warmer; /* Reuses the cursor after the ingestion. */
};

struct layers {
    struct io *io;
    struct engine *engine;
    struct value_cache *cache;
    bool owns_cache; /* A private cache of size 0, which only keeps borrowed values alive. */
    struct buf lo, hi, applied_key;
    const struct clear_scheme *scheme;
    void (*flushed)(void *ctx, uint64_t position, int error);
    void *ctx;

    uint64_t applied;
    struct memtable *memtable;
    struct parts split_parts; /* Splits and merges since the active memtable was started. */
    /* The memtable being flushed, or NULL. It has no pending writes. */
    struct memtable *immutable;
    struct flush flush;
    struct range_set holes, damage;
    struct range_set
        unswept; /* The slots that layers_sweep has named since the last flush began. */
    struct range_set discarded, newly_discarded; /* In both memtables, and in the active one. */
    bool has_fill;      /* layers_fill was called since the active memtable was started. */
    struct buf record;  /* The applied record that the engine holds. */
    struct buf scratch; /* Buffer for a value read from the engine before it is cached. */
};

static inline bool in_range(const struct layers *s, struct bytes key)
{
    return bytes_compare(buf_bytes(&s->lo), key) <= 0 && bytes_compare(key, buf_bytes(&s->hi)) < 0;
}

/* Returns true if a wipe or a clear in this memtable hides the key in the older layers, and then
 * sets *position to its log position. */
static inline bool is_hidden_by(const struct layers *s, const struct memtable *t, struct bytes key,
                                uint64_t *position)
{
    *position = memtable_last_wipe(t, ALL_VERSIONS);
    return *position || clear_covers(s->scheme, memtable_cleared(t, ALL_VERSIONS, position), key);
}

struct layers_pin {
    struct engine *engine;
    struct engine_snapshot *snap;
    struct memtable *memtable, *immutable; /* Either may be NULL. */
    bool copied;                           /* `memtable` is a private copy. */
    bool wiped[2];       /* A wipe in `memtable` [0] or `immutable` [1] hides the older layers. */
    uint64_t cleared[2]; /* The classes that these memtables hide in the older layers. */
    const struct clear_scheme *scheme;
    uint64_t upto;
    struct range_set holes, damage;
};

/* Every change to the layers invalidates the values that were borrowed from them. */
static inline void end_borrowing(struct layers *s)
{
    if (s->owns_cache) value_cache_end_iteration(s->cache);
}

/* ---- layers.c ---- */

void layers_parts_free(struct parts *p);
/* The part has the wipes and clears that `t` has now. `t` is NULL for a part without keys. */
void layers_parts_add(struct parts *p, const struct buf *lo, const struct buf *hi,
                      const struct memtable *t, struct bytes record_key, struct bytes record);
/* Adds all layers that are visible at position `upto` to the iterator. */
void layers_merge_add_layers(const struct layers *s, struct merge_iter *m, uint64_t upto,
                             bool block);
/* Ends a new iterator at the first hole in its direction. Returns the result for reaching its end.
 */
enum engine_result layers_merge_stop_at_hole(struct merge_iter *m, const struct range_set *holes);
/* Calls `each` for the iterator's rows, then releases the iterator. */
enum engine_result layers_merge_visit(struct merge_iter *m, enum engine_result at_end,
                                      bool (*each)(void *ctx, struct bytes key, struct bytes value),
                                      void *ctx);
/* Lists the applied trash, whose prefixes are borrowed from the memtables. */
void layers_find_trash(const struct layers *s, struct ranges *trash);

#endif
