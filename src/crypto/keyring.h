/* A node's data keys. The file "keys" in the data directory stores them, wrapped by the current
 * master key (docs/internals/formats.md). Each encrypted file has its own key, which is derived
 * from a data key and a random salt in the file's header.
 *
 * A rotation of the master key adds a data key for new files. Older data keys are kept, so no file
 * is rewritten. A data key is durable before any file uses it.
 *
 * Threading: any thread may call any function except keyring_free, also during a rotation. */
#ifndef SYNOD_CRYPTO_KEYRING_H
#define SYNOD_CRYPTO_KEYRING_H

#include "crypto/master_keys.h"

#define KEYRING_FILE "keys"

struct buf;
struct io;
struct keyring;

/* Identifies the key of one file: the number of a data key (4 bytes) and a random salt (28). It is
 * not secret. */
struct file_key_id {
    uint8_t bytes[32];
};

/* Reads the data keys from the data directory of `io`, and changes nothing on disk. Takes ownership
 * of `masters`, which is NULL if the operator gave no key. Sets *out to NULL if there are neither
 * master keys nor a file, which means that the node does not encrypt. Returns false with a message
 * if the master key is missing or wrong, or if the file is unreadable.
 *
 * Call keyring_save before creating the key of any file. */
bool keyring_load(struct io *io, struct master_keys *masters, struct keyring **out, char *error,
                  size_t error_size);
/* Returns false with the message of keyring_load if `masters`, which may be NULL, cannot open the
 * contents of a file of keys. */
bool keyring_file_check(struct bytes file, struct master_keys *masters, char *error,
                        size_t error_size);
/* Appends to `out` a file with the keys of `file`, wrapped by the current master key. Appends
 * nothing if `file` is wrapped by it already. Returns false like keyring_file_check. */
[[nodiscard]] bool keyring_file_rotate(struct bytes file, struct master_keys *masters,
                                       struct buf *out, char *error, size_t error_size);
/* Returns true if the data directory has no file of keys yet. */
bool keyring_is_new(const struct keyring *k);
/* Writes the file if it is missing, partly damaged or not wrapped by the current master key.
 * Blocks. Returns false with a message on failure. A failed repair does not count, so that a node
 * can start on a full disk. */
bool keyring_save(struct keyring *k, char *error, size_t error_size);
/* keyring_load followed by keyring_save. */
bool keyring_open(struct io *io, struct master_keys *masters, struct keyring **out, char *error,
                  size_t error_size);
/* Creates a keyring with random keys that are never stored, for files that no later process needs
 * to read. It must not be saved or rotated. */
struct keyring *keyring_new_temporary(struct crypto_random random);
void keyring_free(struct keyring *k); /* accepts NULL */

/* Replaces the master keys with `fresh`, and takes ownership of it. If the current master key
 * changes, first rewrites the file. Blocks. On failure, returns false with a message, and the
 * previous keys stay in use. */
bool keyring_rotate(struct keyring *k, struct master_keys *fresh, char *error, size_t error_size);
/* Returns the master keys, or NULL if `k` is NULL. The pointer stays valid across rotations. */
struct master_keys *keyring_master_keys(struct keyring *k);

/* Records durably that the data directory has no unencrypted data left. Blocks. On failure, returns
 * false with a message. */
bool keyring_forbid_plaintext(struct keyring *k, char *error, size_t error_size);
/* Returns true after keyring_forbid_plaintext, also in later processes. Readers must then reject
 * unencrypted files, because only a forger can have put them there. `k` may be NULL. */
bool keyring_forbids_plaintext(struct keyring *k);
/* Returns the same for the contents of a file of keys, without authenticating them. */
bool keyring_file_forbids_plaintext(struct bytes file);

/* Creates the key of a new file. `purpose` names the kind of file. Store *id in the file, and erase
 * *key after use. */
void keyring_new_file_key(struct keyring *k, const char *purpose, struct file_key_id *id,
                          struct crypto_key *key);
/* Derives the key of an existing file. Returns false if `id` names an unknown data key. A damaged
 * or foreign id may also yield a wrong key, with which decryption fails. */
bool keyring_file_key(struct keyring *k, const char *purpose, const struct file_key_id *id,
                      struct crypto_key *key) __attribute__((warn_unused_result));
/* Fills `out` with random bytes that are suitable for nonces and temporary keys. */
void keyring_random(struct keyring *k, void *out, size_t size);

#endif
