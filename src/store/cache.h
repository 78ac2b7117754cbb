/* The value cache in front of the storage engine, shared by all groups of a node. It maps a key to
 * the value that the engine holds, or records that the engine has no such key.
 *
 * INV-CACHE-1: a cached value is the newest version of its key, and the engine holds it. Every
 * write therefore invalidates its key. The cache is filled after a lookup in the memtables has
 * failed, and with the rows of a flushed memtable that no later write has replaced or hidden. A
 * write may occur while a pool thread reads from disk. Such a read first reserves the key with an
 * empty entry, which a write invalidates like any other, and it fills the cache only if the
 * reservation still exists.
 *
 * Eviction uses two queues, as in S3-FIFO (Yang et al., SOSP 2023). A new entry starts in the
 * probation queue. An entry at the front of a queue is evicted, unless it was used again, in which
 * case it moves to the back of the main queue. The main queue loses entries only while the
 * probation queue has at most a quarter of the cache, so keys that are used once cannot evict the
 * others.
 *
 * A queue consists of segments, which are filled in order and freed as a whole. A cache that
 * shrinks therefore returns whole pages to the kernel. Segments are freed only at the end of the
 * event loop iteration, because callers may have borrowed their values. No call visits all entries.
 *
 * Threading: event loop only. */
#ifndef SYNOD_STORE_CACHE_H
#define SYNOD_STORE_CACHE_H

#include "base/list.h"
#include "store/layers.h"

enum cache_result {
    CACHE_NONE,
    CACHE_VALUE,
    CACHE_ABSENT,
};

/* Looks up a key in the cache of values read from disk. Returns CACHE_VALUE and sets *value,
 * CACHE_ABSENT if the key is known not to exist on disk, or CACHE_NONE on a cache miss. The value
 * is borrowed until the end of the event loop iteration. */
enum cache_result cache_get(struct value_cache *c, struct bytes key, struct bytes *value);
/* Caches a value read from the storage engine, or the key's absence, unless the value is too large.
 * Even then, returns a copy of the value that is borrowed until the end of the event loop
 * iteration. */
struct bytes cache_fill(struct value_cache *c, struct bytes key, struct bytes value, bool absent);
void cache_invalidate(struct value_cache *c, struct bytes key);
/* Appends as blobs the keys in `ranges` that have a value. Visits the whole cache. */
void cache_list_keys(const struct value_cache *c, const struct range_set *ranges, struct buf *out);
/* Invalidates all keys of the slots that overlap [lo, hi), in a time that does not depend on their
 * number. A key's slot is its first two bytes. */
void cache_invalidate_range(struct value_cache *c, struct bytes lo, struct bytes hi);
/* Invalidates the keys of these classes (clear.h) in all groups, in constant time. All calls for
 * one cache must pass the same scheme. */
void cache_clear(struct value_cache *c, const struct clear_scheme *scheme, uint64_t classes);
/* Puts a placeholder for a key into the cache before another thread reads the key from disk. A
 * write to the key removes the placeholder, which prevents caching a stale value. Returns a
 * reservation id for cache_fill_reserved, or 0 if the key is already cached. */
uint64_t cache_reserve(struct value_cache *c, struct bytes key);
/* Caches the result of a background disk read, but only if the placeholder that cache_reserve
 * created for the key still exists. A write to the key during the read removes the placeholder,
 * because the result may then be stale. */
void cache_fill_reserved(struct value_cache *c, uint64_t reservation, struct bytes key,
                         struct bytes value, bool absent);

/* Returns the number of bytes above which the cache evicts entries. */
size_t cache_capacity(const struct value_cache *c);
/* Returns the state of the disk reads that fill this cache (fetch.h). */
struct fetch_state *cache_fetch_state(struct value_cache *c);

/* Caches a row that a flush has stored in the engine, or its deletion. Unless the key was in use
 * before its write, skips deletions, large rows, and empty rows, which are indexes that only range
 * reads visit. */
void cache_warm(struct value_cache *c, struct bytes key, struct bytes value, bool absent);
/* A source of rows for cache_warm. `step` passes on about `rows` rows, and returns true if more
 * remain. `done` is called last. Remove the link from its list to cancel the warmer. */
struct cache_warmer {
    struct list link;
    bool (*step)(void *ctx, size_t rows);
    void (*done)(void *ctx);
    void *ctx;
};
/* Runs the first step at once, and leaves the others to value_cache_step. Calls only `done` if the
 * cache is not warmed at flushes (value_cache_warm_at_flush). */
void cache_warmer_start(struct value_cache *c, struct cache_warmer *w);

#endif
