/* libFuzzer target for the WAL decoders. The first byte selects how the rest is interpreted:
 * - 0: a record body, wrapped in a valid checksum so that the fuzzer reaches the body's decoder
 * - 1: raw records
 * - 2: a block payload, wrapped in a valid header
 * - 3: a raw block and a raw segment header
 *
 * Every record that decodes must survive a round trip through the encoder. */
#include <stdint.h>
#include <stdlib.h>
#include <string.h>

#include "base/assert.h"
#include "base/hash.h"
#include "base/mem.h"
#include "store/wal_record.h"

enum { ID = 1 };

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static void encode_again(const struct wal_record *r)
{
    uint32_t check, check_back;
    struct wal_record back;
    uint8_t *out = mem_alloc(wal_record_size_max(r));
    size_t size = wal_record_encode(r, ID, out, &check);
    struct bytes in = bytes_of(out, size);
    ASSERT(size <= wal_record_size_max(r));
    ASSERT(wal_record_decode(&in, ID, &back, &check_back) && in.size == 0 && check == check_back);
    ASSERT(back.type == r->type && back.group == r->group && back.replica == r->replica);
    ASSERT(back.promised == r->promised && back.chosen == r->chosen &&
           bytes_equal(back.value, r->value));
    ASSERT(back.entry.position == r->entry.position && back.entry.ballot == r->entry.ballot &&
           back.entry.origin == r->entry.origin);
    ASSERT(back.entry.base.position == r->entry.base.position &&
           back.entry.base.origin == r->entry.base.origin);
    ASSERT(back.entry.hash == r->entry.hash && back.entry.kind == r->entry.kind &&
           back.entry.size == r->entry.size);
    mem_free(out);
}

static void decode_records(struct bytes in)
{
    struct wal_record r;
    uint32_t check;
    while (in.size && wal_record_decode(&in, ID, &r, &check)) encode_again(&r);
}

static void decode_body(struct bytes body)
{
    uint32_t size = (uint32_t)body.size;
    uint8_t *out = mem_alloc(WAL_RECORD_HEADER_SIZE + body.size);
    memcpy(out + 8, &size, sizeof size);
    if (body.size) memcpy(out + WAL_RECORD_HEADER_SIZE, body.data, body.size);
    uint64_t sum = hash64(bytes_of(out + 8, 4 + body.size), ID);
    memcpy(out, &sum, sizeof sum);
    decode_records(bytes_of(out, WAL_RECORD_HEADER_SIZE + body.size));
    mem_free(out);
}

static void decode_block(struct bytes payload)
{
    struct wal_block_header h = {.wal_id = ID,
                                 .sequence = 1,
                                 .epoch = 1,
                                 .lsn = 1,
                                 .oldest = 1,
                                 .page_index = 1,
                                 .count = 1,
                                 .payload = (uint32_t)payload.size},
                            back;
    uint8_t *out = mem_alloc((size_t)wal_block_disk_size(&h));
    if (payload.size) memcpy(out + sizeof h, payload.data, payload.size);
    wal_block_encode(&h, out);
    ASSERT(wal_block_decode(bytes_of(out, (size_t)wal_block_disk_size(&h)), ID, IO_BLOCK, &back));
    decode_records(bytes_of(out + sizeof h, back.payload));
    mem_free(out);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    struct wal_block_header block;
    struct wal_segment_header segment;
    if (!size) return 0;
    struct bytes in = bytes_of(data + 1, size - 1);
    switch (data[0] & 3) {
    case 0: decode_body(in); break;
    case 1: decode_records(in); break;
    case 2: decode_block(in); break;
    default:
        (void)wal_block_decode(in, ID, 0, &block);
        (void)wal_segment_header_decode(in, &segment);
    }
    return 0;
}
