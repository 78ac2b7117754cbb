/* A node's cache of whole pages, which spares a check two lookups of rows for each probe.
 *
 * Each filter stores a *version*: a hash of a random number and of all changes since its creation.
 * Equal versions therefore mean equal bits, also after a failover or an undone evaluation. The
 * cache has the pages of one version of a filter, and drops them when it meets another. An add
 * moves them to the next version. No other code has to tell the cache of any change.
 *
 * Threading: event loop only. */
#ifndef SYNOD_BLOOM_CACHE_H
#define SYNOD_BLOOM_CACHE_H

#include "redis/encoding/object.h"

#define BLOOM_PAGE 256u /* bytes */

/* The pages of one filter. A pointer to it is valid until the command ends. */
struct bloom_cached;

/* Returns the pages of this version of the filter `o`, or NULL if the view may not use the cache.
 */
struct bloom_cached *bloom_cache_open(struct view *v, const struct object *o, uint64_t version);
/* Returns a page, or NULL. The result is valid until the next call of bloom_cache_put. */
const uint8_t *bloom_cache_get(const struct bloom_cached *f, uint64_t page);
/* Stores a page if there is room. */
void bloom_cache_put(struct bloom_cached *f, uint64_t page, const uint8_t bytes[BLOOM_PAGE]);
/* Declares that version `to` is version `from` with further set bits. `bits` has their positions,
 * 8 bytes each, little-endian. */
void bloom_cache_advance(struct view *v, const struct object *o, uint64_t from, uint64_t to,
                         struct bytes bits);

#endif
