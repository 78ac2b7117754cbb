/* A deterministic pseudo-random generator (xoshiro256**, seeded by splitmix64). The same seed gives
 * the same numbers on every machine. Not for cryptography. Not thread-safe. */
#ifndef SYNOD_BASE_PRNG_H
#define SYNOD_BASE_PRNG_H

#include <stdbool.h>
#include <stdint.h>

struct prng {
    uint64_t s[4];
};

void prng_init(struct prng *r, uint64_t seed);
uint64_t prng_u64(struct prng *r);
/* Returns a uniform random number in [0, bound), or 0 if `bound` is 0. */
uint64_t prng_below(struct prng *r, uint64_t bound);
/* Returns true with a probability of `ppm` parts per million. */
bool prng_chance(struct prng *r, uint32_t ppm);

#endif
