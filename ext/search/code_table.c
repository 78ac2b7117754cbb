#include "ext/search/code_table.h"
#include "base/hash.h"
#include "base/mem.h"

#include <stdatomic.h>

#define BLOCK_CODES_MAX 1024
#define BLOCK_BYTES_MAX (1u << 20)
#define KEY_CHUNK_BYTES 4096
#define WEAR_MIN        64 /* A table is not worth replacing for fewer writes. */

/* Only `deleted` changes once readers can reach an entry. A reader needs no ordering for it,
 * because both the old and a concurrent new value are above its position. */
struct entry {
    uint64_t inserted;
    _Atomic uint64_t deleted; /* UINT64_MAX while the code is live */
    struct entry *older;      /* in the same bucket */
    const uint8_t *code, *key;
    uint32_t key_size;
    uint16_t anchor;
};

struct block {
    struct block *_Atomic next;
    _Atomic uint32_t count;
    uint32_t capacity;
    uint8_t *codes;
    uint64_t *bits; /* NULL unless the table has a coder */
    struct entry entry[];
};

struct key_chunk {
    struct key_chunk *older;
    size_t used, capacity;
    uint8_t data[];
};

struct code_table {
    struct vector_spec spec;
    uint64_t seed, exact_max;
    struct block *first, *last;
    struct key_chunk *keys;
    /* The newest entry of each bucket. The array never grows, because readers use it. */
    struct entry *_Atomic *bucket;
    size_t bucket_count;
    struct bits_coder coder; /* zero if the table has no bits */
    _Atomic uint64_t live, deleted;
    _Atomic size_t bytes;
};

static void *allocate(struct code_table *t, size_t size)
{
    t->bytes += size;
    return mem_alloc(size);
}

static void add_bits(struct code_table *t, struct block *b)
{
    b->bits = allocate(t, b->capacity * bits_stride(&t->spec) * sizeof *b->bits);
}

/* Blocks start small and double, because most groups have few vectors. */
static struct block *block_new(struct code_table *t)
{
    size_t code_size = vector_code_size(&t->spec);
    uint32_t capacity = t->last ? t->last->capacity : 4;
    if (capacity < BLOCK_CODES_MAX && 2 * capacity * code_size <= BLOCK_BYTES_MAX) capacity *= 2;
    struct block *b = allocate(t, sizeof *b + capacity * sizeof(struct entry));
    *b = (struct block){.capacity = capacity, .codes = allocate(t, capacity * code_size)};
    if (t->coder.words) add_bits(t, b);
    return b;
}

struct code_table *code_table_new(const struct vector_spec *spec, uint64_t seed)
{
    struct code_table *t = mem_zalloc(sizeof *t);
    t->spec = *spec, t->seed = seed;
    t->first = t->last = block_new(t);
    return t;
}

void code_table_free(struct code_table *t)
{
    for (struct block *b = t->first, *next; b; b = next) {
        next = b->next;
        mem_free(b->codes), mem_free(b->bits), mem_free(b);
    }
    for (struct key_chunk *c = t->keys, *older; c; c = older) {
        older = c->older;
        mem_free(c);
    }
    bits_coder_deinit(&t->coder);
    mem_free((void *)t->bucket);
    mem_free(t);
}

/* ---- writing ---- */

static const uint8_t *copy_key(struct code_table *t, struct bytes key)
{
    if (!t->keys || t->keys->capacity - t->keys->used < key.size) {
        size_t capacity = KEY_CHUNK_BYTES + key.size;
        struct key_chunk *c = allocate(t, sizeof *c + capacity);
        *c = (struct key_chunk){t->keys, 0, capacity};
        t->keys = c;
    }
    uint8_t *copy = t->keys->data + t->keys->used;
    if (key.size) memcpy(copy, key.data, key.size);
    t->keys->used += key.size;
    return copy;
}

static struct bytes key_of(const struct entry *e)
{
    return bytes_of(e->key, e->key_size);
}

static struct entry *_Atomic *bucket_of(const struct code_table *t, struct bytes key)
{
    return &t->bucket[hash64(key, t->seed) % t->bucket_count];
}

/* Completes the entry, and then makes it visible to lookups. */
static void publish(struct code_table *t, struct block *b, uint32_t at)
{
    struct entry *e = &b->entry[at], *_Atomic *bucket = bucket_of(t, key_of(e));
    if (b->bits) bits_encode(&t->coder, e->code, b->bits + at * bits_stride(&t->spec));
    e->older = *bucket;
    *bucket = e;
}

/* Ignores a code of the wrong size, as a scan of the rows does. */
static void append(struct code_table *t, struct code_key key, struct bytes code, uint64_t position)
{
    if (code.size != vector_code_size(&t->spec)) return;
    if (t->last->count == t->last->capacity) {
        t->last->next = block_new(t);
        t->last = t->last->next;
    }
    struct block *b = t->last;
    uint32_t at = b->count;
    b->entry[at] = (struct entry){.inserted = position,
                                  .deleted = UINT64_MAX,
                                  .code = memcpy(b->codes + at * code.size, code.data, code.size),
                                  .key = copy_key(t, key.key),
                                  .key_size = (uint32_t)key.key.size,
                                  .anchor = key.anchor};
    if (t->bucket) publish(t, b, at);
    b->count = at + 1;
    t->live++;
}

void code_table_fill(struct code_table *t, struct code_key key, struct bytes code)
{
    append(t, key, code, 0);
}

static bool deserves_bits(const struct code_table *t)
{
    return t->spec.approximate && t->spec.dimensions >= BITS_DIMENSIONS_MIN &&
           t->live > t->exact_max;
}

static double *mean_of(const struct code_table *t)
{
    size_t size = t->spec.dimensions * sizeof(double);
    double *mean = mem_zalloc(size), *vector = mem_alloc(size), samples = 0;
    for (const struct block *b = t->first; b; b = b->next)
        for (uint32_t at = 0; at < b->count; at += 16, samples++) {
            vector_decode(&t->spec, b->entry[at].code, vector);
            for (uint32_t i = 0; i < t->spec.dimensions; i++) mean[i] += vector[i];
        }
    for (uint32_t i = 0; i < t->spec.dimensions; i++) mean[i] /= samples;
    mem_free(vector);
    return mean;
}

void code_table_seal(struct code_table *t, uint64_t exact_max)
{
    t->exact_max = exact_max;
    t->bucket_count = 2 * t->live + WEAR_MIN;
    t->bucket = allocate(t, t->bucket_count * sizeof *t->bucket);
    memset((void *)t->bucket, 0, t->bucket_count * sizeof *t->bucket);
    if (deserves_bits(t)) bits_coder_init(&t->coder, &t->spec, mean_of(t));
    for (struct block *b = t->first; b; b = b->next) {
        if (t->coder.words) add_bits(t, b);
        for (uint32_t at = 0; at < b->count; at++) publish(t, b, at);
    }
}

/* While a document's rows move to another anchor, its new code may be written before the old one is
 * deleted. The anchor is therefore a part of the code's identity. */
void code_table_write(struct code_table *t, struct code_key key, struct bytes code,
                      uint64_t position)
{
    struct entry *e = *bucket_of(t, key.key);
    while (e && !(e->anchor == key.anchor && bytes_equal(key_of(e), key.key))) e = e->older;
    if (e && e->deleted == UINT64_MAX) {
        e->deleted = position;
        t->live--;
        t->deleted++;
    }
    append(t, key, code, position);
}

size_t code_table_vector_bytes(const struct vector_spec *spec)
{
    size_t bits = spec->approximate ? bits_stride(spec) * sizeof(uint64_t) : 0;
    return vector_code_size(spec) + bits + sizeof(struct entry) + 2 * sizeof(struct entry *);
}

struct code_table_size code_table_size(const struct code_table *t)
{
    return (struct code_table_size){t->live, t->deleted, t->bytes};
}

bool code_table_is_worn(const struct code_table *t, uint64_t tolerance)
{
    return t->deleted > tolerance * (t->live / 2 + WEAR_MIN) ||
           t->live + t->deleted > tolerance * 2 * t->bucket_count ||
           (tolerance == 1 && !t->coder.words && deserves_bits(t));
}

/* ---- reading ---- */

static bool is_visible(const struct entry *e, uint64_t position)
{
    return e->inserted <= position && position < e->deleted;
}

const uint8_t *code_table_find(const struct code_table *t, struct bytes key, uint64_t position)
{
    for (const struct entry *e = *bucket_of(t, key); e; e = e->older)
        if (is_visible(e, position) && bytes_equal(key_of(e), key)) return e->code;
    return NULL;
}

const struct bits_coder *code_table_coder(const struct code_table *t)
{
    return t->coder.words && deserves_bits(t) ? &t->coder : NULL;
}

/* Few scores are within the limit, so the scan reads few entries. */
void code_table_scan(const struct code_table *t, const struct code_scan *s)
{
    double score[BLOCK_CODES_MAX];
    for (const struct block *b = t->first; b; b = b->next) {
        uint32_t count = b->count;
        if (s->bits)
            bits_probe_estimates(s->bits, b->bits, count, score);
        else
            vector_probe_bounds(s->probe, b->codes, count, score);
        for (uint32_t i = 0; i < count; i++)
            if (score[i] <= *s->limit && is_visible(&b->entry[i], s->position) &&
                !s->each(s->ctx, key_of(&b->entry[i]), score[i]))
                return;
    }
}
