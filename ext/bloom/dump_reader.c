/* Converts a filter in a dump (value.h) into BF.LOADCHUNK commands. The first has the header, whose
 * counts are spread over the value, so the value is read twice. */
#include "ext/bloom/chunks.h"
#include "ext/bloom/value.h"
#include "rdb/module.h"
#include "rdb/read_internal.h"

#define VERSION_MIN   2 /* earlier filters have a 32-bit hash */
#define OLD_EXPANSION 2 /* before BLOOM_TYPE_VERSION */

static void expect(struct reader *r, enum rdb_module_code code)
{
    r->bad |= rdb_get_length(r) != code;
}

static uint64_t get_unsigned(struct reader *r, uint64_t max)
{
    expect(r, RDB_MODULE_UNSIGNED);
    uint64_t n = rdb_get_length(r);
    r->bad |= n > max;
    return r->bad ? 0 : n;
}

static double get_double(struct reader *r)
{
    double x;
    expect(r, RDB_MODULE_DOUBLE);
    uint64_t bits = reader_u64(r);
    memcpy(&x, &bits, sizeof x);
    return x;
}

/* Returns the part's bytes, which point into the input or into `plain`. */
static struct bytes get_part(struct reader *r, struct buf *plain, struct bloom_part *p)
{
    p->capacity = get_unsigned(r, UINT64_MAX);
    p->error = get_double(r);
    p->hashes = (uint32_t)get_unsigned(r, UINT32_MAX);
    p->bits_per_item = get_double(r);
    p->bits = get_unsigned(r, UINT64_MAX);
    p->log2_bits = (uint8_t)get_unsigned(r, UINT8_MAX);
    expect(r, RDB_MODULE_STRING);
    struct bytes bytes = rdb_get_string_bounded(r, plain, (p->bits + 7) / 8);
    p->bytes = bytes.size;
    p->items = get_unsigned(r, UINT64_MAX);
    return bytes;
}

static bool put_chunk(void *p, uint64_t iterator, struct bytes chunk)
{
    rdb_begin(p, BLOOM_LOAD_COMMAND);
    rdb_arg_u64(p, iterator);
    rdb_arg(p, chunk);
    return rdb_end(p);
}

static bool put_array(struct rdb_parse *p, struct reader parts, const struct bloom_header *h)
{
    struct bloom_chunks chunks = {h, put_chunk, p};
    struct bloom_part part;
    bool good = true;
    for (uint64_t i = 0, at = 0; good && i < h->parts; i++, at += part.bytes)
        good = bloom_chunks_add(&chunks, at, get_part(&parts, &p->pack, &part));
    return bloom_chunks_end(&chunks) && good;
}

/* BF.LOADCHUNK checks the header. A filter that synod rejects thus fails alone, with its reason. */
static bool read_filter(struct rdb_parse *p, unsigned version)
{
    struct reader *r = &p->in;
    struct bloom_header h = {.items = get_unsigned(r, UINT64_MAX)};
    h.parts = (uint32_t)get_unsigned(r, BLOOM_PARTS_MAX);
    h.options = (uint32_t)get_unsigned(r, UINT32_MAX);
    h.expansion =
        version < BLOOM_TYPE_VERSION ? OLD_EXPANSION : (uint32_t)get_unsigned(r, UINT32_MAX);
    struct reader parts = *r;
    SCOPED_BUF header = buf_copy(bytes_of(&h, sizeof h));
    for (uint32_t i = 0; i < h.parts && !r->bad; i++) {
        struct bloom_part part;
        (void)get_part(r, &p->pack, &part);
        buf_append(&header, &part, sizeof part);
    }
    expect(r, RDB_MODULE_END);
    return rdb_check_reader(p, r, "a Bloom filter") && put_chunk(p, 1, buf_bytes(&header)) &&
           put_array(p, parts, (const void *)header.data);
}

static const struct rdb_module bloom_module = {BLOOM_TYPE_NAME, VERSION_MIN, BLOOM_TYPE_VERSION,
                                               BLOOM_LOAD_COMMAND, read_filter};
EXTENSION_ADD(rdb_modules, bloom_module);
