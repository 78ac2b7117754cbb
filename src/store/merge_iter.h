/* A merging iterator over a group's memtables and the storage engine on disk. It yields keys in
 * order. For each key, the newest source that has it wins, and a deletion hides the key in older
 * sources. One thread uses an iterator at a time. */
#ifndef SYNOD_STORE_MERGE_ITER_H
#define SYNOD_STORE_MERGE_ITER_H

#include "store/memtable.h"

#define MERGE_LAYERS_MAX 3 /* Memtable, immutable memtable, engine. */

struct merge_source {
    struct memtable_cursor cursor;
    struct engine_iter *iter;   /* NULL if the source is a memtable. */
    enum memtable_result found; /* MEMTABLE_NONE when the source is exhausted. */
    struct bytes key, value;
    uint64_t hidden; /* The classes that a newer source has cleared. */
    bool consumed; /* `key` was yielded or hidden, so advance the source before comparing again. */
};

struct merge_iter {
    struct merge_source source[MERGE_LAYERS_MAX]; /* Newest layer first. */
    unsigned count;
    struct engine *engine;
    struct bytes lo, hi; /* Borrowed. */
    bool reverse;
    const struct clear_scheme *scheme;
    uint64_t hidden; /* For the sources that are added next. */
    /* The error that ended the iteration for good: a cache miss (ENGINE_MISS) or a disk error
     * (ENGINE_E_IO). It is ENGINE_FOUND if there was none. */
    enum engine_result failed;
};

/* Initializes a merging iterator over the keys in [lo, hi). Add the memtables next, newest first,
 * and then the storage engine, unless a wipe in a memtable hides its data. Each memtable is
 * added with a log position `upto`, above which its writes are invisible. */
void merge_iter_init(struct merge_iter *m, struct bytes lo, struct bytes hi, bool reverse);
void merge_iter_add_memtable(struct merge_iter *m, const struct memtable *t, uint64_t upto);
/* Adds a memtable's snapshot at log position `upto` (memtable_pin) as a source of the merging
 * iterator. */
void merge_iter_add_pinned(struct merge_iter *m, const struct memtable *t, uint64_t upto);
/* Hides the keys of these classes (clear.h) in the sources that are added from now on. */
void merge_iter_hide(struct merge_iter *m, const struct clear_scheme *scheme, uint64_t classes);
/* Adds the storage engine's snapshot `at`, or its current state if that is NULL. */
void merge_iter_add_engine(struct merge_iter *m, struct engine *e, const struct engine_snapshot *at,
                           bool block);
/* The same for a bulk read, which waits for the disk and does not fill the engine's cache.
 * Ascending iterators only. */
void merge_iter_add_snapshot(struct merge_iter *m, struct engine *e,
                             const struct engine_snapshot *at);
/* The same for engine_ops.salvaged_keys_new. */
void merge_iter_add_salvaged(struct merge_iter *m, struct engine *e);
/* Yields the next key and value of the merged sources. On ENGINE_FOUND, both are borrowed until the
 * next call. Returns ENGINE_ABSENT at the end, ENGINE_MISS on a cache miss, and ENGINE_E_IO on a
 * disk error. */
enum engine_result merge_iter_next(struct merge_iter *m, struct bytes *key, struct bytes *value);
void merge_iter_deinit(struct merge_iter *m);

#endif
