/* A merging iterator over a group's memtables and the storage engine. It yields keys in order. For
 * each key, the newest layer that has it wins, and a deletion hides the key in older layers. One
 * thread uses an iterator at a time. */
#ifndef SYNOD_STORE_MERGE_ITER_H
#define SYNOD_STORE_MERGE_ITER_H

#include "store/memtable.h"

#define MERGE_LAYERS_MAX 3 /* Memtable, immutable memtable, engine. */

struct merge_source {
    struct memtable_cursor cursor;
    struct engine_iter *iter;   /* NULL if the source is a memtable. */
    enum memtable_result found; /* MEMTABLE_NONE when the source is exhausted. */
    struct bytes key, value;
    bool consumed; /* `key` was yielded or hidden, so advance the source before comparing again. */
};

struct merge_iter {
    struct merge_source source[MERGE_LAYERS_MAX]; /* Newest layer first. */
    unsigned count;
    struct engine *engine;
    struct bytes lo, hi; /* Borrowed. */
    bool reverse;
    /* ENGINE_MISS or ENGINE_E_IO after a failure, which is final; otherwise ENGINE_FOUND. */
    enum engine_result failed;
};

/* Initializes an iterator over the keys in [lo, hi). Add the memtables next, newest first, and then
 * the engine, unless a wipe hides it. Memtable versions above log position `upto` are invisible. */
void merge_iter_init(struct merge_iter *m, struct bytes lo, struct bytes hi, bool reverse);
void merge_iter_add_memtable(struct merge_iter *m, const struct memtable *t, uint64_t upto);
/* Adds a memtable that is pinned at `upto` (memtable_seek_pinned). Ascending iterators only. */
void merge_iter_add_pinned(struct merge_iter *m, const struct memtable *t, uint64_t upto);
void merge_iter_add_engine(struct merge_iter *m, struct engine *e, bool block);
/* Adds an engine snapshot as the oldest layer. Reads of it may block. Ascending iterators only. */
void merge_iter_add_snapshot(struct merge_iter *m, struct engine *e,
                             const struct engine_snapshot *at);
/* Yields the next row. On ENGINE_FOUND, key and value are borrowed until the next call. Returns
 * ENGINE_ABSENT at the end, and ENGINE_MISS or ENGINE_E_IO if the engine does. */
enum engine_result merge_iter_next(struct merge_iter *m, struct bytes *key, struct bytes *value);
void merge_iter_deinit(struct merge_iter *m);

#endif
