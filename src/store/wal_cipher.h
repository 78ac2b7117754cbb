/* Encryption of the write-ahead log (WAL). docs/internals/formats.md gives the byte layout, and
 * docs/internals/encryption.md explains why no nonce is used twice.
 *
 * Each use of a segment file has its own key. Each block (disk write) has a random salt. A nonce
 * consists of that salt and the file offset of the record or block. Each record repeats the salt
 * and has its own tag, so that it can be read alone.
 *
 * The block's checksum covers the ciphertext. A torn write therefore fails the checksum, as without
 * encryption, whereas a bad tag under a valid checksum means that the file was altered.
 *
 * Threading: a struct aead belongs to one thread. */
#ifndef SYNOD_STORE_WAL_CIPHER_H
#define SYNOD_STORE_WAL_CIPHER_H

#include "store/wal_record.h"

/* The start of an encrypted block's payload. The tag authenticates the block's header. */
struct wal_block_seal {
    uint64_t salt;
    uint8_t tag[AEAD_TAG_BYTES];
};
_Static_assert(sizeof(struct wal_block_seal) == 24, "the on-disk layout must not change");

/* Creates the key for a new use of a segment file. *id goes into the segment's header. */
struct aead *wal_cipher_new(struct keyring *k, struct file_key_id *id);
/* Returns the key of an existing segment, or NULL if the keyring lacks its data key. */
struct aead *wal_cipher_open(struct keyring *k, const struct file_key_id *id);

/* Writes the seal of the block with the header `h` to `out`. Call it before wal_block_encode. */
void wal_cipher_seal_block(struct aead *cipher, const struct wal_block_header *h, uint64_t salt,
                           uint8_t *out);
/* Verifies the seal at the start of *payload, and advances *payload to the first record. */
bool wal_cipher_verify_block(struct aead *cipher, const struct wal_block_header *h,
                             struct bytes *payload, uint64_t *salt);

/* Like wal_record_encode, for an encrypted record at the file offset `offset`. `out` must have
 * space for AEAD_TAG_BYTES more. *check is a part of the tag. */
size_t wal_cipher_encode_record(struct aead *cipher, uint64_t salt, uint32_t offset,
                                const struct wal_record *r, uint8_t *out, uint32_t *check);
/* Like wal_record_decode, for an encrypted record from the file offset `offset`. Decrypts into
 * `plain`, which has in->size bytes and may equal in->data. r->value points into `plain`. If `salt`
 * is not NULL, the record must be from the block with that salt. */
bool wal_cipher_decode_record(struct aead *cipher, const uint64_t *salt, uint32_t offset,
                              struct bytes *in, uint8_t *plain, struct wal_record *r,
                              uint32_t *check);

#endif
