#include "base/hash.h"

#define XXH_INLINE_ALL
#include <xxhash.h>

#ifdef WITH_XXH_DISPATCH /* xxHash selects the widest SIMD instructions at run time */
uint64_t XXH3_64bits_withSeed_dispatch(const void *data, size_t size, uint64_t seed);
XXH_errorcode XXH3_64bits_update_dispatch(XXH3_state_t *state, const void *data, size_t size);
#else
#define XXH3_64bits_update_dispatch XXH3_64bits_update
#endif

uint64_t hash64(struct bytes s, uint64_t seed)
{
#ifdef WITH_XXH_DISPATCH
    if (s.size > 1024) return XXH3_64bits_withSeed_dispatch(s.data, s.size, seed);
#endif
    return XXH3_64bits_withSeed(s.data, s.size, seed);
}

uint64_t hash64_concat(struct bytes s, struct bytes suffix, uint64_t seed)
{
    XXH3_state_t state;
    XXH3_INITSTATE(&state);
    (void)XXH3_64bits_reset_withSeed(&state, seed);
    (void)XXH3_64bits_update(&state, s.data, s.size);
    (void)XXH3_64bits_update_dispatch(&state, suffix.data, suffix.size);
    return XXH3_64bits_digest(&state);
}

static uint64_t process_secret; /* constant once the process has started */

uint64_t hash64_keyed(struct bytes s, uint64_t number)
{
    return hash64(s, hash_mix(number) + process_secret);
}

void hash_set_secret(uint64_t secret)
{
    process_secret = secret;
}

uint64_t hash_murmur64a(struct bytes s, uint64_t seed)
{
    const uint64_t m = 0xc6a4a7935bd1e995u;
    uint64_t h = seed ^ s.size * m, word;
    for (; s.size >= 8; s.data += 8, s.size -= 8) {
        memcpy(&word, s.data, 8);
        word *= m;
        word ^= word >> 47;
        h = (h ^ word * m) * m;
    }
    if (s.size) {
        word = 0;
        memcpy(&word, s.data, s.size);
        h = (h ^ word) * m;
    }
    h = (h ^ h >> 47) * m;
    return h ^ h >> 47;
}
