#include "cli/server/rescue_file.h"

#include <inttypes.h>
#include <stdio.h>

#define PURPOSE "rescue password"

/* The master key encrypts this file directly, because the file of data keys cannot be opened while
 * the node runs. */
struct encrypted_file {
    struct wrapped_key wrapped;
    uint8_t sealed[RESCUE_PASSWORD_CHARS + AEAD_TAG_BYTES];
};

void rescue_file_encode(struct master_keys *masters, const char *password, struct buf *out)
{
    struct bytes plain = bytes_of(password, RESCUE_PASSWORD_CHARS);
    struct encrypted_file file;
    struct crypto_key key;
    if (!masters) {
        buf_append_bytes(out, plain);
        return;
    }
    master_keys_new_key(masters, PURPOSE, &key, &file.wrapped);
    aead_seal_single(&key, (struct bytes){0}, plain, file.sealed);
    crypto_erase(&key, sizeof key);
    buf_append(out, &file, sizeof file);
}

bool rescue_file_decode(struct master_keys *masters, struct bytes file,
                        char password[RESCUE_PASSWORD_CHARS + 1], char *error, size_t error_size)
{
    struct encrypted_file stored;
    struct crypto_key key;
    enum unwrap_result result = UNWRAP_DAMAGED;
    password[RESCUE_PASSWORD_CHARS] = 0;
    if (file.size == RESCUE_PASSWORD_CHARS) {
        memcpy(password, file.data, file.size);
        return true;
    }
    if (file.size == sizeof stored) {
        memcpy(&stored, file.data, sizeof stored);
        result = master_keys_unwrap(masters, PURPOSE, &stored.wrapped, &key);
    }
    bool authentic =
        result == UNWRAP_OK &&
        aead_open_single(&key, (struct bytes){0}, bytes_of(stored.sealed, sizeof stored.sealed),
                         (uint8_t *)password);
    crypto_erase(&key, sizeof key);
    if (result == UNWRAP_UNKNOWN_MASTER_KEY)
        snprintf(error, error_size,
                 "the rescue password is encrypted with master key %016" PRIx64
                 "; pass that key with --encryption-key-file or --encryption-key-command",
                 wrapped_key_master_id(&stored.wrapped));
    else if (!authentic)
        snprintf(error, error_size,
                 "the file '" RESCUE_FILE
                 "' is damaged; restart the node to create a new password");
    return authentic;
}
