/* Authenticated encryption (AES-256-GCM) and key derivation (HMAC-SHA-256), from OpenSSL.
 *
 * A key must never seal two messages with the same nonce. Callers therefore take a new key for each
 * file or object (keyring.h, master_keys.h). If the bytes at one position can be written twice
 * under one key, the nonce must have a random part (docs/internals/encryption.md).
 *
 * Threading: a struct aead belongs to one thread at a time. The other functions keep no state. */
#ifndef SYNOD_CRYPTO_AEAD_H
#define SYNOD_CRYPTO_AEAD_H

#include "base/bytes.h"

#define CRYPTO_KEY_BYTES 32
#define AEAD_TAG_BYTES   16

struct crypto_key {
    uint8_t bytes[CRYPTO_KEY_BYTES];
};

/* A source of random bytes that cannot fail. The server uses the kernel (key_source.h), which any
 * thread may call. The simulator uses its seed. */
struct crypto_random {
    void (*fill)(void *ctx, void *out, size_t size);
    void *ctx;
};

/* Derives a key from `parent` with HKDF-Expand (RFC 5869). Different purposes or salts give
 * independent keys. The purpose and the salt together may have at most 200 bytes. */
void crypto_derive(const struct crypto_key *parent, const char *purpose, struct bytes salt,
                   struct crypto_key *out);
/* Overwrites a secret with zeros, in a way that the compiler cannot remove. */
void crypto_erase(void *secret, size_t size);

/* The 96 bits of a nonce. */
struct aead_nonce {
    uint64_t high;
    uint32_t low;
};

/* A key that is ready for use. Creating one takes a few microseconds, so keep it for many
 * messages. */
struct aead;
struct aead *aead_new(const struct crypto_key *key);
void aead_free(struct aead *a); /* accepts NULL */

/* Encrypts `plain` and writes plain.size + AEAD_TAG_BYTES bytes to `out`: the ciphertext and then
 * the tag. The tag also covers `associated`, which is not encrypted. `out` may equal plain.data,
 * but must not overlap it otherwise. */
void aead_seal(struct aead *a, struct aead_nonce nonce, struct bytes associated, struct bytes plain,
               uint8_t *out);
/* Reverses aead_seal, and writes sealed.size - AEAD_TAG_BYTES bytes to `out`, which may equal
 * sealed.data. Returns false if `sealed` is shorter than a tag, or if any input differs from what
 * was sealed. The output is then all zeros. */
bool aead_open(struct aead *a, struct aead_nonce nonce, struct bytes associated,
               struct bytes sealed, uint8_t *out) __attribute__((warn_unused_result));

/* aead_seal and aead_open for a key that seals only one message, and so needs no nonce. */
void aead_seal_single(const struct crypto_key *key, struct bytes associated, struct bytes plain,
                      uint8_t *out);
bool aead_open_single(const struct crypto_key *key, struct bytes associated, struct bytes sealed,
                      uint8_t *out) __attribute__((warn_unused_result));

#endif
