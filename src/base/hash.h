/* Checksums and hash functions. Most use the 64-bit XXH3 from the xxHash library. Thread-safe.
 */
#ifndef SYNOD_BASE_HASH_H
#define SYNOD_BASE_HASH_H

#include "base/bytes.h"

/* Returns the XXH3 hash. Short inputs collide across similar seeds, such as "100" with seed 0 and
 * "107" with seed 1 (tests/assumptions/xxhash-similar-seeds-collide.sh). If the seed is part of
 * what is compared, use hash64_numbered. */
uint64_t hash64(struct bytes s, uint64_t seed);
/* Returns the 64-bit hash of the bytes of `s` followed by `suffix`, without concatenating them in
 * memory. */
uint64_t hash64_concat(struct bytes s, struct bytes suffix, uint64_t seed);

/* Returns MurmurHash64A (A. Appleby, public domain), for formats of Redis that prescribe it. */
uint64_t hash_murmur64a(struct bytes s, uint64_t seed);

/* Scrambles a 64-bit integer with the splitmix64 finalizer. */
static inline uint64_t hash_mix(uint64_t x)
{
    x ^= x >> 30;
    x *= 0xbf58476d1ce4e5b9u;
    x ^= x >> 27;
    x *= 0x94d049bb133111ebu;
    return x ^ x >> 31;
}

/* Returns a hash of a string and a number, such as a key and its database. */
static inline uint64_t hash64_numbered(struct bytes s, uint64_t number)
{
    return hash64(s, hash_mix(number));
}

/* Like hash64_numbered, but for tables in memory whose keys a client chooses. The result depends on
 * the process's secret, so a client cannot make keys collide (Crosby and Wallach, "Denial of
 * Service via Algorithmic Complexity Attacks", 2003). Never store it or send it to another node. */
uint64_t hash64_keyed(struct bytes s, uint64_t number);
/* Sets that secret. Call it before any table or thread exists. The simulator keeps the secret 0. */
void hash_set_secret(uint64_t secret);

#endif
