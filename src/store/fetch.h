/* Loads many rows from the storage engine into the value cache, in parallel. layers.c uses this for
 * the further keys of a layers_fetch. Each row is reserved in the cache before it is read, so a
 * write during the read discards the result (INV-CACHE-1). A read error only leaves its row out.
 *
 * A row is either needed by the waiting command, or a hint that a later command may use. All
 * batches of a node share limits that are fractions of the cache, so that loaded rows do not evict
 * each other before they are used. Beyond the limits, a hint is dropped, and a needed row is loaded
 * only into the engine's block cache.
 *
 * Threading: event loop only. */
#ifndef SYNOD_STORE_FETCH_H
#define SYNOD_STORE_FETCH_H

#include "store/layers.h"

#include <stdatomic.h>

#define FETCH_LARGE_BYTES (256u << 10) /* A value above this size is large. */

#define FETCH_PAGED_READS_MAX 64

/* The disk reads of a node. The value cache contains this state, because all groups share both. */
struct fetch_state {
    uint32_t jobs;             /* submitted to the read pool and not finished */
    size_t reserved_bytes;     /* the placeholders of unfinished batches */
    atomic_size_t value_bytes; /* the values that those batches have loaded; any thread */
    /* The large values that threads have read and the event loop has not taken, and their limit. */
    atomic_size_t large_bytes, large_bytes_max;
    uint8_t misses;       /* one bit for each of the latest cache-only lookups; 1: a miss */
    uint8_t skipped;      /* counts the lookups that could have been skipped */
    uint32_t paged_reads; /* in this iteration of the event loop */
};

/* Call it on a pool thread for a value that will wait for the event loop, which may be far behind.
 * Frees a large value and returns false if too many are waiting; its command then misses again. */
bool fetch_hold_value(struct fetch_state *s, struct buf *value);
/* Frees a value after fetch_hold_value, whatever that has returned. */
void fetch_release_value(struct fetch_state *s, struct buf *value);
void fetch_note_cache_limit(struct fetch_state *s, size_t cache_bytes);

struct fetch_batch;

/* `done` runs on the event loop when all rows are loaded, but never inside a function of this
 * file. It may free the batch. */
struct fetch_batch *fetch_batch_new(struct io *io, struct engine *engine, struct value_cache *cache,
                                    void (*done)(void *ctx), void *ctx);
/* The batch must be idle, unless the I/O backend has been destroyed. Accepts NULL. */
void fetch_batch_free(struct fetch_batch *b);
/* Adds a row that is in no memtable. Returns false if the row is a hint that exceeds the limits. */
bool fetch_batch_add(struct fetch_batch *b, struct bytes key, bool hint);
/* Starts loading the rows that have been added. More may be added and submitted until `done`. */
void fetch_batch_submit(struct fetch_batch *b);
bool fetch_batch_is_idle(const struct fetch_batch *b);

/* Records the result of a lookup in the engine that was not allowed to wait for the disk. */
static inline void fetch_note_lookup(struct fetch_state *s, bool missed)
{
    s->misses = (uint8_t)(s->misses << 1 | missed);
}
/* Returns true if such a lookup is expected to miss, because the last eight did. A failed lookup
 * costs about an eighth of a fetch. Every eighth call returns false, to notice a change. */
static inline bool fetch_skips_lookup(struct fetch_state *s)
{
    return s->misses == UINT8_MAX && ++s->skipped % 8;
}
/* Returns true if the event loop may read a row from the page cache itself. That saves two thread
 * switches and a second evaluation, but lengthens the iteration. A loop that is overloaded finds
 * more reads in one iteration, and leaves the rest to the threads. */
static inline bool fetch_admits_paged_read(struct fetch_state *s)
{
    return s->paged_reads < FETCH_PAGED_READS_MAX && ++s->paged_reads;
}

#endif
