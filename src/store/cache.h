/* The value cache in front of the storage engine, shared by all groups of a node. It maps a key to
 * the value that the engine holds, or records that the engine has no such key.
 *
 * INV-CACHE-1: a cached key is in no memtable and is not hidden by a memtable's wipe or clear.
 * Every write therefore invalidates its key, and the cache is filled only after a lookup
 * in the memtables has failed. A write may occur while a pool thread reads from disk. Such a read
 * first reserves the key with an empty entry, which a write invalidates like any other, and it
 * fills the cache only if the reservation still exists.
 *
 * Eviction uses the second-chance algorithm: the entry at the front of a queue is evicted, unless
 * it has had a hit, in which case it moves to the back. Evicted entries are freed only at the end
 * of the event loop iteration, because callers may have borrowed their values.
 *
 * Threading: event loop only. */
#ifndef SYNOD_STORE_CACHE_H
#define SYNOD_STORE_CACHE_H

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
/* Removes all cached keys in [lo, hi). Takes time proportional to the size of the cache. */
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

#endif
