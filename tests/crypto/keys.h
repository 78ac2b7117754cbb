/* Master keys with a repeatable random source, for tests. */
#ifndef SYNOD_TEST_CRYPTO_KEYS_H
#define SYNOD_TEST_CRYPTO_KEYS_H

#include "test.h"

#include "base/prng.h"
#include "crypto/keyring.h"

#define KEY_A "000102030405060708090a0b0c0d0e0f101112131415161718191a1b1c1d1e1f\n"
#define KEY_B "ff0102030405060708090a0b0c0d0e0f101112131415161718191a1b1c1d1e1f\n"

static inline void keys_fill_random(void *ctx, void *out, size_t size)
{
    for (size_t i = 0; i < size; i++) ((uint8_t *)out)[i] = (uint8_t)prng_u64(ctx);
}

static inline struct master_keys *keys_parse(const char *text, struct prng *random)
{
    char error[256];
    struct master_keys *m = master_keys_parse(
        bytes_str(text), (struct crypto_random){keys_fill_random, random}, error, sizeof error);
    if (!m) fail_msg("%s", error);
    return m;
}

static inline struct keyring *keys_open(struct io *io, const char *text, struct prng *random)
{
    char error[512];
    struct keyring *k;
    if (!keyring_open(io, keys_parse(text, random), &k, error, sizeof error)) fail_msg("%s", error);
    return k;
}

#endif
