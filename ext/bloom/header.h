/* The header of a scalable Bloom filter (Almeida et al., "Scalable Bloom Filters", 2007), in the
 * form that RedisBloom's BF.SCANDUMP returns first. A filter consists of *parts*, each an ordinary
 * Bloom filter. New items go into the last part. The bytes of all parts, one after another, are the
 * filter's *bit array*. All numbers are little-endian (name:size in bytes):
 *
 *   items:8 parts:4 options:4 expansion:4
 *   for each part: bytes:8 bits:8 items:8 error:8 bits_per_item:8 hashes:4 capacity:8 log2_bits:1
 *
 * The sizes of new parts and the positions of an item's bits must stay those of RedisBloom, because
 * filters move between the two and items cannot be recovered from a filter.
 *
 * The functions have no state, so any thread may call them. */
#ifndef SYNOD_BLOOM_HEADER_H
#define SYNOD_BLOOM_HEADER_H

#include "base/buf.h"

#define BLOOM_BYTES_MAX (64ull << 30) /* of a bit array */
/* Each part halves the error rate, and a double can be halved 1,074 times. */
#define BLOOM_PARTS_MAX  1100
#define BLOOM_HASHES_MAX 1100

enum bloom_option {
    BLOOM_EXACT_SIZE = 1, /* otherwise the bits of a new part are rounded up to a power of two */
    BLOOM_HASH_64 = 4,    /* every filter since RedisBloom 1.1 has it */
    BLOOM_NONSCALING = 8,
};

_Static_assert(__BYTE_ORDER__ == __ORDER_LITTLE_ENDIAN__, "the structs are the stored format");

struct __attribute__((packed, may_alias)) bloom_part {
    uint64_t bytes, bits, items;
    double error, bits_per_item;
    uint32_t hashes;
    uint64_t capacity; /* in items */
    uint8_t log2_bits; /* 0 unless the size was rounded */
};

struct __attribute__((packed, may_alias)) bloom_header {
    uint64_t items;
    uint32_t parts, options, expansion;
    struct bloom_part part[];
};

static inline struct bytes bloom_header_bytes(const struct bloom_header *h)
{
    return bytes_of(h, sizeof *h + h->parts * sizeof *h->part);
}
/* Returns the size of the bit array in bytes. */
uint64_t bloom_header_array_bytes(const struct bloom_header *h);
/* Returns the offset at which the part that has the array's byte `at` ends, or 0 if none has it. */
uint64_t bloom_header_part_end(const struct bloom_header *h, uint64_t at);

/* Returns NULL if untrusted bytes are a header, or else the text of an error reply. Accepts nothing
 * that Redis 8 rejects, so that one filter cannot make an export unreadable. */
const char *bloom_header_check(struct bytes header);

/* Appends a part for `capacity` items with the error rate `error` to the header in `header`.
 * Returns false, and changes nothing, if the rate or a size is out of range. */
bool bloom_header_add_part(struct buf *header, uint64_t capacity, double error);

/* Probe i of an item tests the bit (first + i * step) modulo the size of a part (Kirsch and
 * Mitzenmacher, "Less Hashing, Same Performance", 2006). */
struct bloom_hash {
    uint64_t first, step;
};
struct bloom_hash bloom_hash_of(struct bytes item);

/* Returns the position of a probe's bit within its part. Bit 0 is the lowest of the first byte. */
static inline uint64_t bloom_probe(const struct bloom_part *p, struct bloom_hash h, uint32_t i)
{
    return (h.first + i * h.step) % (p->log2_bits ? 1ull << p->log2_bits : p->bits);
}

#endif
