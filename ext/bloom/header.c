#include "ext/bloom/header.h"

#include "base/hash.h"

#include <math.h>

/* These have RedisBloom's precision, because more digits would change the size of some filters. */
#define LN2         0.693147180559945
#define LN2_SQUARED 0.480453013918201
#define HASH_SEED   0xc6a4a7935bd1e995u
#define OPTIONS     (BLOOM_EXACT_SIZE | BLOOM_HASH_64 | BLOOM_NONSCALING)
#define ERR_DATA    "ERR received bad data"

uint64_t bloom_header_array_bytes(const struct bloom_header *h)
{
    uint64_t bytes = 0;
    for (uint32_t i = 0; i < h->parts; i++) bytes += h->part[i].bytes;
    return bytes;
}

uint64_t bloom_header_part_end(const struct bloom_header *h, uint64_t at)
{
    uint64_t end = 0;
    for (uint32_t i = 0; i < h->parts; i++)
        if ((end += h->part[i].bytes) > at) return end;
    return 0;
}

static bool part_is_valid(const struct bloom_part *p)
{
    bool has_size = p->bytes && p->bytes <= UINT64_MAX / 8 && p->bits == p->bytes * 8 &&
                    p->log2_bits < 64 && p->bits >= 1ull << p->log2_bits;
    bool has_hashes =
        p->hashes && p->hashes <= BLOOM_HASHES_MAX && p->hashes == ceil(LN2 * p->bits_per_item);
    return has_size && has_hashes && p->error > 0 && p->error < 1;
}

const char *bloom_header_check(struct bytes header)
{
    const struct bloom_header *h = (const void *)header.data;
    if (header.size < sizeof *h || !h->parts || h->parts > BLOOM_PARTS_MAX ||
        header.size != bloom_header_bytes(h).size || h->options & ~(uint32_t)OPTIONS)
        return ERR_DATA;
    unsigned __int128 items = 0, capacity = 0, bytes = 0;
    for (const struct bloom_part *p = h->part; p < h->part + h->parts; p++) {
        if (!part_is_valid(p)) return ERR_DATA;
        items += p->items, capacity += p->capacity, bytes += p->bytes;
    }
    if (items != h->items || items > INT64_MAX / 2 || capacity > INT64_MAX / 2) return ERR_DATA;
    if (!(h->options & BLOOM_HASH_64))
        return "ERR the filter has the 32-bit hash of RedisBloom 1.0, which synod lacks; add its "
               "items to a new filter";
    return bytes > BLOOM_BYTES_MAX ? "ERR a Bloom filter may have at most 64 GiB" : NULL;
}

bool bloom_header_add_part(struct buf *header, uint64_t capacity, double error)
{
    const struct bloom_header *h = (const void *)header->data;
    if (!capacity || !(error > 0 && error < 1)) return false;
    struct bloom_part p = {
        .error = error, .bits_per_item = -log(error) / LN2_SQUARED, .capacity = capacity};
    double wanted = (double)capacity * p.bits_per_item;
    if (wanted > BLOOM_BYTES_MAX * 8.0) return false;
    uint64_t bits = u64_max((uint64_t)wanted, 1);
    if (!(h->options & BLOOM_EXACT_SIZE)) {
        p.log2_bits = (uint8_t)(64 - __builtin_clzll(bits));
        bits = 1ull << p.log2_bits;
        p.capacity += (uint64_t)(floor((double)bits - wanted) / p.bits_per_item);
    }
    p.bytes = (bits + 63) / 64 * 8;
    p.bits = p.bytes * 8;
    p.hashes = (uint32_t)ceil(LN2 * p.bits_per_item);

    SCOPED_BUF grown = buf_copy(buf_bytes(header));
    buf_append(&grown, &p, sizeof p);
    ((struct bloom_header *)grown.data)->parts++;
    if (bloom_header_check(buf_bytes(&grown))) return false;
    buf_clear(header);
    buf_append_bytes(header, buf_bytes(&grown));
    return true;
}

struct bloom_hash bloom_hash_of(struct bytes item)
{
    uint64_t first = hash_murmur64a(item, HASH_SEED);
    return (struct bloom_hash){first, hash_murmur64a(item, first)};
}
