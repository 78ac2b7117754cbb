#include "store/wal_cipher.h"

#define PURPOSE "wal segment"

static struct aead *cipher_of(struct crypto_key *key)
{
    struct aead *cipher = aead_new(key);
    crypto_erase(key, sizeof *key);
    return cipher;
}

struct aead *wal_cipher_new(struct keyring *k, struct file_key_id *id)
{
    struct crypto_key key;
    keyring_new_file_key(k, PURPOSE, id, &key);
    return cipher_of(&key);
}

struct aead *wal_cipher_open(struct keyring *k, const struct file_key_id *id)
{
    struct crypto_key key;
    return keyring_file_key(k, PURPOSE, id, &key) ? cipher_of(&key) : NULL;
}

/* ---- blocks ---- */

/* No record has this nonce, because the block's header is at this offset. */
static struct aead_nonce block_nonce(const struct wal_block_header *h, uint64_t salt)
{
    return (struct aead_nonce){salt, h->page_index * IO_BLOCK};
}

static struct bytes authenticated_fields(const struct wal_block_header *h)
{
    size_t from = offsetof(struct wal_block_header, wal_id);
    return bytes_of((const uint8_t *)h + from, sizeof *h - from);
}

void wal_cipher_seal_block(struct aead *cipher, const struct wal_block_header *h, uint64_t salt,
                           uint8_t *out)
{
    struct wal_block_seal seal = {.salt = salt};
    aead_seal(cipher, block_nonce(h, salt), authenticated_fields(h), (struct bytes){0}, seal.tag);
    memcpy(out, &seal, sizeof seal);
}

bool wal_cipher_verify_block(struct aead *cipher, const struct wal_block_header *h,
                             struct bytes *payload, uint64_t *salt)
{
    struct wal_block_seal seal;
    if (payload->size < sizeof seal) return false;
    memcpy(&seal, payload->data, sizeof seal);
    *payload = bytes_of(payload->data + sizeof seal, payload->size - sizeof seal);
    *salt = seal.salt;
    return aead_open(cipher, block_nonce(h, seal.salt), authenticated_fields(h),
                     bytes_of(seal.tag, sizeof seal.tag), seal.tag);
}

/* ---- records ---- */

size_t wal_cipher_encode_record(struct aead *cipher, uint64_t salt, uint32_t offset,
                                const struct wal_record *r, uint8_t *out, uint32_t *check)
{
    uint8_t *body = out + WAL_RECORD_HEADER_SIZE;
    uint32_t size = wal_body_encode(r, body);
    memcpy(out, &salt, sizeof salt);
    memcpy(out + sizeof salt, &size, sizeof size);
    aead_seal(cipher, (struct aead_nonce){salt, offset}, (struct bytes){0}, bytes_of(body, size),
              body);
    memcpy(check, body + size, sizeof *check);
    return WAL_RECORD_HEADER_SIZE + size + AEAD_TAG_BYTES;
}

bool wal_cipher_decode_record(struct aead *cipher, const uint64_t *salt, uint32_t offset,
                              struct bytes *in, uint8_t *plain, struct wal_record *r,
                              uint32_t *check)
{
    struct reader from = reader_of(*in);
    struct aead_nonce nonce = {reader_u64(&from), offset};
    size_t size = reader_u32(&from);
    struct bytes sealed = reader_take(&from, size + AEAD_TAG_BYTES);
    if (from.bad || (salt && *salt != nonce.high)) return false;
    uint8_t *body = plain + WAL_RECORD_HEADER_SIZE;
    if (!aead_open(cipher, nonce, (struct bytes){0}, sealed, body) ||
        !wal_body_decode(bytes_of(body, size), r))
        return false;
    memcpy(check, sealed.data + size, sizeof *check);
    *in = bytes_of(from.at, reader_remaining(&from));
    return true;
}
