/* The operator's master keys. The first key is current and wraps (encrypts) new keys. The others
 * only unwrap, so that data from before a rotation stays readable. Master keys encrypt nothing but
 * other keys, and synod never writes them to disk.
 *
 * Threading: any thread may call any function except master_keys_free, also during a rotation. */
#ifndef SYNOD_CRYPTO_MASTER_KEYS_H
#define SYNOD_CRYPTO_MASTER_KEYS_H

#include "crypto/aead.h"

#define MASTER_KEYS_MAX 256

/* A key as it is stored next to the data that it encrypts: the id of the master key (8 bytes), a
 * random salt (24), the encrypted key (32) and its tag (16). */
struct wrapped_key {
    uint8_t bytes[80];
};

struct master_keys;

/* Parses keys of 256 bits, one per line, as 64 hexadecimal digits or in base64. Empty lines and
 * lines that start with '#' are ignored. On failure, returns NULL with a message that quotes no
 * part of `text`. key_source.h reads the text from a file or a command. */
struct master_keys *master_keys_parse(struct bytes text, struct crypto_random random, char *error,
                                      size_t error_size);
void master_keys_free(struct master_keys *m); /* accepts NULL */
/* Exchanges the keys of `m` and `other`. No other thread may be using `other`. */
void master_keys_swap(struct master_keys *m, struct master_keys *other);

/* Returns the id of the current key. An id is derived from its key and is not secret. Print it as
 * 16 hexadecimal digits. */
uint64_t master_keys_current_id(struct master_keys *m);
/* Sets *id to the id of the key at `index`. Returns false if there are not that many keys. */
bool master_keys_id_at(struct master_keys *m, uint32_t index, uint64_t *id);
bool master_keys_contain(struct master_keys *m, uint64_t id);
/* Fills `out` from the random source that was given to master_keys_parse. */
void master_keys_random(struct master_keys *m, void *out, size_t size);

/* Creates a random key for one object, and wraps it with the current master key. `purpose` names
 * the kind of object, and must be the same when unwrapping. Erase *key after use. */
void master_keys_new_key(struct master_keys *m, const char *purpose, struct crypto_key *key,
                         struct wrapped_key *wrapped);

enum unwrap_result {
    UNWRAP_OK,
    UNWRAP_UNKNOWN_MASTER_KEY, /* No master key has the id wrapped_key_master_id(wrapped). */
    UNWRAP_DAMAGED,
};
/* Recovers a key that master_keys_new_key created. `m` may be NULL, which stands for no keys. */
enum unwrap_result master_keys_unwrap(struct master_keys *m, const char *purpose,
                                      const struct wrapped_key *wrapped, struct crypto_key *key);

/* Computes a message authentication code (HMAC-SHA-256) for the hash of a message, with the master
 * key `id`. Returns false if there is no such key. `m` may be NULL. */
bool master_keys_mac(struct master_keys *m, uint64_t id, const char *purpose, struct bytes hash,
                     struct crypto_key *mac);

static inline uint64_t wrapped_key_master_id(const struct wrapped_key *wrapped)
{
    return be64_get(wrapped->bytes);
}

#endif
