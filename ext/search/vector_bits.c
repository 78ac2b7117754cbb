/* Fused multiply-add would round differently on the processors that have it. */
#ifdef __clang__
#pragma STDC FP_CONTRACT OFF
#else
#pragma GCC optimize("fp-contract=off")
#endif

#include "ext/search/vector_bits.h"
#include "base/hash.h"
#include "base/mem.h"

#include <math.h>
#ifdef __x86_64__
#include <immintrin.h>
#endif

#define PLANES 3 /* bits for each dimension of a query */
/* The best step for rounding a normal distribution to 8 levels, in standard deviations (Max,
 * "Quantizing for minimum distortion", 1960). The rotation makes the elements about normal. */
#define STEP_DEVIATIONS 0.586

/* The estimate is offset - weight * (the dot product of the signs and the query). */
struct factors {
    float offset, weight;
};

void bits_coder_init(struct bits_coder *c, const struct vector_spec *spec, double *mean)
{
    *c = (struct bits_coder){*spec, (uint32_t)bits_stride(spec) - 1, mean};
    c->flips = mem_alloc(2 * 64 * sizeof(float) * c->words);
    for (uint32_t i = 0; i < 2 * 64 * c->words; i++) c->flips[i] = hash_mix(i + 1) & 1 ? 1 : -1;
}

void bits_coder_deinit(struct bits_coder *c)
{
    mem_free(c->mean), mem_free(c->flips);
}

static void butterflies(float *restrict a, float *restrict b, size_t count)
{
    for (size_t i = 0; i < count; i += 4) /* compilers vectorize a loop of fixed length */
        for (size_t j = 0; j < 4; j++) {
            float x = a[i + j], y = b[i + j];
            a[i + j] = x + y, b[i + j] = x - y;
        }
}

/* Flips signs and applies the Walsh-Hadamard transform. `count` is a power of two. */
static void mix(float *v, const float *flips, size_t count)
{
    float scale = 1 / sqrtf((float)count);
    for (size_t i = 0; i < count; i += 4) {
        float a = v[i] * flips[i], b = v[i + 1] * flips[i + 1];
        float c = v[i + 2] * flips[i + 2], d = v[i + 3] * flips[i + 3];
        v[i] = ((a + b) + (c + d)) * scale, v[i + 1] = ((a - b) + (c - d)) * scale;
        v[i + 2] = ((a + b) - (c + d)) * scale, v[i + 3] = ((a - b) - (c - d)) * scale;
    }
    for (size_t half = 4; half < count; half *= 2)
        for (size_t i = 0; i < count; i += 2 * half) butterflies(v + i, v + i + half, half);
}

/* A vector minus the mean: its length, and its rotated direction, which the caller frees. */
struct residual {
    float *direction;
    double length, dot_mean; /* dot_mean: the dot product of the vector and the mean */
};

/* The transform needs a power of two, so it is applied to the start and then to the end. */
static struct residual residual_of(const struct bits_coder *c, const uint8_t *code)
{
    size_t count = c->spec.dimensions, padded = 64 * (size_t)c->words;
    size_t span = (size_t)1 << (63 - __builtin_clzll(padded));
    struct residual r = {mem_zalloc(padded * sizeof(float))};
    double *vector = mem_alloc(count * sizeof *vector), squares = 0;
    vector_decode(&c->spec, code, vector);
    for (size_t i = 0; i < count; i++) {
        r.dot_mean += vector[i] * c->mean[i];
        vector[i] -= c->mean[i];
        squares += vector[i] * vector[i];
    }
    r.length = sqrt(squares);
    double to_unit = squares > 0 ? 1 / r.length : 0;
    for (size_t i = 0; i < count; i++) r.direction[i] = (float)(vector[i] * to_unit);
    mix(r.direction, c->flips, span);
    mix(r.direction + padded - span, c->flips + padded, span);
    mem_free(vector);
    return r;
}

/* With residuals r and s, half the L2 distance is r·r/2 - r·s, and the other two distances are
 * -vector·mean - r·s, apart from terms that are the same for all vectors. */
void bits_encode(const struct bits_coder *c, const uint8_t *code, uint64_t *out)
{
    struct residual r = residual_of(c, code);
    double sizes = 0;
    for (uint32_t w = 0; w < c->words; w++) {
        uint64_t signs = 0;
        for (uint32_t i = 0; i < 64; i++) {
            signs |= (uint64_t)(r.direction[64 * w + i] > 0) << i;
            sizes += fabsf(r.direction[64 * w + i]);
        }
        out[w] = signs;
    }
    struct factors f = {
        (float)(c->spec.metric == VECTOR_L2 ? r.length * r.length / 2 : -r.dot_mean),
        (float)(sizes > 0 ? r.length / sizes : 0)};
    memcpy(out + c->words, &f, sizeof f);
    mem_free(r.direction);
}

/* An element becomes step * (level - (2^PLANES - 1) / 2), and each bit of the level has a plane. */
void bits_probe_init(struct bits_probe *p, const struct bits_coder *c, const uint8_t *code)
{
    struct residual r = residual_of(c, code);
    double step = STEP_DEVIATIONS / sqrt(64.0 * c->words);
    *p = (struct bits_probe){c->words, mem_zalloc(PLANES * sizeof(uint64_t) * c->words),
                             step * r.length, vector_has_avx2()};
    for (uint32_t i = 0; i < 64 * c->words; i++) {
        double level = r.direction[i] / step + (1 << (PLANES - 1));
        uint64_t bits = (uint64_t)fmin(fmax(level, 0), (1 << PLANES) - 1);
        for (uint32_t plane = 0; plane < PLANES; plane++)
            p->planes[plane * c->words + i / 64] |= (bits >> plane & 1) << i % 64;
    }
    mem_free(r.direction);
}

void bits_probe_deinit(struct bits_probe *p)
{
    mem_free(p->planes);
}

/* Both versions return the number of signs that differ from each plane, times the plane's weight.
 */
static int64_t differences_portable(const uint64_t *signs, const uint64_t *planes, size_t words)
{
    int64_t sum = 0;
    for (size_t plane = 0; plane < PLANES; plane++, planes += words)
        for (size_t w = 0; w < words; w++)
            sum += __builtin_popcountll(signs[w] ^ planes[w]) << plane;
    return sum;
}

#ifdef __x86_64__
/* Counts the bits of each byte with a table of nibbles (Muła, Kurz and Lemire, "Faster population
 * counts using AVX2 instructions", 2018). */
__attribute__((target("avx2"))) static inline __m256i byte_counts(__m256i signs,
                                                                  const uint64_t *plane)
{
    __m256i table =
        _mm256_broadcastsi128_si256(_mm_setr_epi8(0, 1, 1, 2, 1, 2, 2, 3, 1, 2, 2, 3, 2, 3, 3, 4));
    __m256i x = signs ^ _mm256_loadu_si256((const void *)plane), nibble = _mm256_set1_epi8(15);
    return _mm256_add_epi8(_mm256_shuffle_epi8(table, x & nibble),
                           _mm256_shuffle_epi8(table, _mm256_srli_epi16(x, 4) & nibble));
}

__attribute__((target("avx2"))) static int64_t
differences_avx2(const uint64_t *signs, const uint64_t *planes, size_t words)
{
    __m256i zero = _mm256_setzero_si256(), sums = zero;
    for (size_t w = 0; w < words; w += 4) {
        __builtin_prefetch((const void *)((uintptr_t)(signs + w) + 2048)); /* a later vector */
        __m256i part = _mm256_loadu_si256((const void *)(signs + w));
        __m256i counts = byte_counts(part, planes + 2 * words + w);
        counts =
            _mm256_add_epi8(_mm256_add_epi8(counts, counts), byte_counts(part, planes + words + w));
        counts = _mm256_add_epi8(_mm256_add_epi8(counts, counts), byte_counts(part, planes + w));
        sums += _mm256_sad_epu8(counts, zero);
    }
    __m128i half = _mm256_castsi256_si128(sums) + _mm256_extracti128_si256(sums, 1);
    return half[0] + half[1];
}
#else
#define differences_avx2 differences_portable
#endif

void bits_probe_estimates(const struct bits_probe *p, const uint64_t *vectors, uint32_t count,
                          double *out)
{
    size_t words = p->words;
    int64_t half = 32 * ((1 << PLANES) - 1) * (int64_t)words;
    for (uint32_t i = 0; i < count; i++, vectors += words + 1) {
        int64_t differences = p->avx2 ? differences_avx2(vectors, p->planes, words)
                                      : differences_portable(vectors, p->planes, words);
        struct factors f;
        memcpy(&f, vectors + words, sizeof f);
        out[i] = f.offset - f.weight * p->step * (double)(half - differences);
    }
}
