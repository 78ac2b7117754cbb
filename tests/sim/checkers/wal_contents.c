#include "sim/checkers/wal_contents.h"

#include "base/mem.h"
#include "store/wal_cipher.h"

static void decrypt_block(struct aead *cipher, struct bytes file, size_t offset,
                          const struct wal_block_header *h, struct buf *out)
{
    struct bytes rest = bytes_of(file.data + offset + sizeof *h, h->payload);
    struct wal_record r;
    uint64_t salt;
    uint32_t check;
    if (!wal_cipher_verify_block(cipher, h, &rest, &salt)) return;
    uint8_t *plain = mem_alloc(rest.size + 1);
    while (wal_cipher_decode_record(cipher, &salt, (uint32_t)(rest.data - file.data), &rest, plain,
                                    &r, &check))
        buf_append_bytes(out, r.value);
    mem_free(plain);
}

void wal_contents_decrypt(struct keyring *keyring, struct bytes file, struct buf *out)
{
    struct wal_segment_header head;
    struct wal_block_header h;
    if (!keyring || file.size < IO_BLOCK ||
        wal_segment_header_decode(bytes_of(file.data, IO_BLOCK), &head) != WAL_DECODE_OK ||
        head.version != WAL_FORMAT_ENCRYPTED)
        return;
    struct aead *cipher = wal_cipher_open(keyring, &head.key_id);
    for (size_t at = IO_BLOCK; cipher && at < file.size; at += IO_BLOCK)
        if (wal_block_decode(bytes_of(file.data + at, file.size - at), head.wal_id, at, &h))
            decrypt_block(cipher, file, at, &h, out);
    aead_free(cipher);
}
