/* One ordered walk over several layers: for each key the newest layer that knows it decides,
 * deletions hide what lies below. */
#ifndef SYNOD_STORE_MERGE_ITER_H
#define SYNOD_STORE_MERGE_ITER_H

#include "store/memtable.h"

#define MERGE_LAYERS_MAX 3 /* recent, frozen, engine */

struct merge_source {
    struct memtable_cursor cursor;
    struct engine_iter *iter;   /* NULL: a table */
    enum memtable_result found; /* NONE: at its end */
    struct bytes key, value;
    bool consumed; /* key was given out or hidden: step before comparing again */
};

struct merge_iter {
    struct merge_source source[MERGE_LAYERS_MAX]; /* newest first */
    unsigned count;
    struct engine *engine;
    struct bytes lo, hi; /* borrowed */
    bool reverse;
    enum engine_result failed; /* MISS or E_IO, for good; else ENGINE_FOUND */
};

/* Walks keys of [lo, hi). tables: newest first. engine: NULL if it is hidden. Versions above `upto`
 * are not seen. */
void merge_iter_init(struct merge_iter *m, struct bytes lo, struct bytes hi, bool reverse);
void merge_iter_add_memtable(struct merge_iter *m, const struct memtable *t, uint64_t upto);
void merge_iter_add_pinned(struct merge_iter *m, const struct memtable *t,
                           uint64_t upto); /* table_seek_kept */
void merge_iter_add_engine(struct merge_iter *m, struct engine *e, bool block);
/* A state of it that is kept, with blocking. */
void merge_iter_add_snapshot(struct merge_iter *m, struct engine *e,
                             const struct engine_snapshot *at);
/* FOUND: key and value are borrowed until the next call. ABSENT: the end. MISS, E_IO. */
enum engine_result merge_iter_next(struct merge_iter *m, struct bytes *key, struct bytes *value);
void merge_iter_deinit(struct merge_iter *m);

#endif
