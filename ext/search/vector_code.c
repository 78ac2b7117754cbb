/* Fused multiply-add would round differently on the processors that have it. */
#ifdef __clang__
#pragma STDC FP_CONTRACT OFF
#else
#pragma GCC optimize("fp-contract=off")
#endif

#include "ext/search/vector_code.h"
#include "base/mem.h"
#include "ext/search/vector.h"

#include <endian.h>
#include <float.h>
#include <math.h>
#ifdef __x86_64__
#include <immintrin.h>
#endif

#define CODE_RANGE     127
#define PREFETCH_BYTES 4096 /* A scan fetches the codes this far ahead. */
/* Covers, relative to the operands' size, all rounding of doubles in a bound and in the exact
 * distance. A sum of 2^15 terms is off by less than 2^-38. */
#define SLACK 0x1p-32

/* ---- conversion ---- */

static uint32_t le32_get(const uint8_t *at)
{
    uint32_t value;
    memcpy(&value, at, sizeof value);
    return le32toh(value);
}

static void le32_put(uint8_t *at, uint32_t value)
{
    value = htole32(value);
    memcpy(at, &value, sizeof value);
}

static float float_of_bits(uint32_t bits)
{
    float f;
    memcpy(&f, &bits, sizeof f);
    return f;
}

static uint32_t bits_of_float(float f)
{
    uint32_t bits;
    memcpy(&bits, &f, sizeof bits);
    return bits;
}

static double half_value(uint16_t half)
{
    int exponent = half >> 10 & 31, fraction = half & 1023;
    if (exponent == 31) return INFINITY;
    double size = exponent ? ldexp(1024 + fraction, exponent - 25) : ldexp(fraction, -24);
    return half >> 15 ? -size : size;
}

static double element_value(uint8_t element, const uint8_t *at)
{
    if (element == VECTOR_FLOAT32) return float_of_bits(le32_get(at));
    if (element == VECTOR_INT8) return (int8_t)*at;
    if (element == VECTOR_UINT8) return *at;
    uint16_t half = (uint16_t)(at[0] | at[1] << 8);
    if (element == VECTOR_BFLOAT16) return float_of_bits((uint32_t)half << 16);
    if (element == VECTOR_FLOAT16) return half_value(half);
    uint64_t bits = le32_get(at) | (uint64_t)le32_get(at + 4) << 32;
    double d;
    memcpy(&d, &bits, sizeof d);
    return d;
}

static bool narrow(double value, float *out)
{
    if (!(fabs(value) <= FLT_MAX)) return false;
    *out = (float)value;
    return true;
}

size_t vector_blob_bytes(const struct vector_spec *spec)
{
    static const size_t width[] = {
        [VECTOR_FLOAT32] = 4,  [VECTOR_FLOAT64] = 8, [VECTOR_FLOAT16] = 2,
        [VECTOR_BFLOAT16] = 2, [VECTOR_INT8] = 1,    [VECTOR_UINT8] = 1};
    return width[spec->element] * spec->dimensions;
}

bool vector_from_blob(const struct vector_spec *spec, struct bytes blob, float *out)
{
    size_t width = vector_blob_bytes(spec) / spec->dimensions;
    if (blob.size != vector_blob_bytes(spec)) return false;
    for (uint32_t i = 0; i < spec->dimensions; i++)
        if (!narrow(element_value(spec->element, blob.data + i * width), &out[i])) return false;
    return true;
}

bool vector_from_json(const struct vector_spec *spec, struct bytes array, float *out)
{
    if (jv_type_of(array) != JV_ARRAY || jv_count(array) != spec->dimensions) return false;
    for (uint32_t i = 0; i < spec->dimensions; i++) {
        struct bytes element = jv_at(array, i);
        if (!jv_is_number(element) || !narrow(jv_number(element), &out[i])) return false;
    }
    return true;
}

/* ---- exact distances ---- */

/* Doubles hold the products of all floats exactly. Four partial sums let the additions overlap. */
static double dot(const float *a, const float *b, uint32_t count)
{
    double sum[4] = {0};
    size_t i = 0;
    for (; i + 4 <= count; i += 4)
        for (size_t j = 0; j < 4; j++) sum[j] += (double)a[i + j] * b[i + j];
    for (; i < count; i++) sum[0] += (double)a[i] * b[i];
    return (sum[0] + sum[1]) + (sum[2] + sum[3]);
}

double vector_distance(const struct vector_spec *spec, const float *a, const float *b)
{
    uint32_t count = spec->dimensions;
    if (spec->metric == VECTOR_IP) return 1 - dot(a, b, count);
    if (spec->metric == VECTOR_COSINE) {
        double lengths = sqrt(dot(a, a, count) * dot(b, b, count));
        return lengths > 0 ? fmin(fmax(1 - dot(a, b, count) / lengths, 0), 2) : 1;
    }
    double sum = 0;
    for (uint32_t i = 0; i < count; i++) sum += ((double)a[i] - b[i]) * ((double)a[i] - b[i]);
    return sum;
}

/* ---- rounding ---- */

/* Returns the factor that gives the vector the length that its code must have. */
static double length_factor(const struct vector_spec *spec, const float *vector)
{
    double squares = spec->metric == VECTOR_COSINE ? dot(vector, vector, spec->dimensions) : 0;
    return squares > 0 ? 1 / sqrt(squares) : 1;
}

static float largest_size(const float *vector, uint32_t count)
{
    uint32_t largest = 0; /* the bits of positive floats sort like their values */
    for (uint32_t i = 0; i < count; i++) {
        uint32_t size = bits_of_float(vector[i]) & INT32_MAX;
        largest = size > largest ? size : largest;
    }
    return float_of_bits(largest);
}

/* Rounds to the nearest integer without a call: the sum has no bits for a fraction. */
static double nearest(double x)
{
    return (x + 0x1.8p52) - 0x1.8p52;
}

void vector_encode(const struct vector_spec *spec, const float *vector, struct buf *code)
{
    double factor = length_factor(spec, vector), errors = 0;
    float largest = (float)(largest_size(vector, spec->dimensions) * factor);
    double to_units = largest > 0 ? factor * CODE_RANGE / largest : 0;
    uint32_t squares = 0;
    uint8_t *at = buf_reserve(code, vector_code_size(spec));
    for (uint32_t i = 0, count = spec->dimensions; i < count; i++) {
        double exact = vector[i] * to_units, rounded = nearest(exact);
        int value = (int)rounded;
        at[VECTOR_CODE_HEAD + i] = (uint8_t)value;
        squares += (uint32_t)(value * value);
        errors += (exact - rounded) * (exact - rounded);
    }
    le32_put(at, bits_of_float(largest));
    le32_put(at + 4, bits_of_float((float)(sqrt(errors) * (1 + 0x1p-20)))); /* rounded up */
    le32_put(at + 8, squares);
    code->size += vector_code_size(spec);
}

static double code_unit(const uint8_t *code)
{
    return float_of_bits(le32_get(code)) * (1.0 / CODE_RANGE);
}

void vector_decode(const struct vector_spec *spec, const uint8_t *code, double *out)
{
    double unit = code_unit(code);
    for (uint32_t i = 0; i < spec->dimensions; i++)
        out[i] = (int8_t)code[VECTOR_CODE_HEAD + i] * unit;
}

void vector_probe_init(struct vector_probe *p, const struct vector_spec *spec, const float *vector)
{
    uint32_t count = spec->dimensions;
    /* The range keeps the dot product with any code within 32 bits. */
    double range = fmin(INT16_MAX, INT32_MAX / 128 / count), errors = 0;
    double largest = largest_size(vector, count), to_units = largest > 0 ? range / largest : 0;
    float *zero = mem_zalloc(count * sizeof *zero);
    *p = (struct vector_probe){.spec = *spec,
                               .value = mem_alloc(count * sizeof *p->value),
                               .unit = largest * length_factor(spec, vector) / range,
                               .zero_distance = vector_distance(spec, vector, zero),
                               .avx2 = vector_has_avx2()};
    for (uint32_t i = 0; i < count; i++) {
        double exact = vector[i] * to_units, rounded = nearest(exact);
        p->value[i] = (int16_t)rounded;
        p->squares += rounded * rounded;
        errors += (exact - rounded) * (exact - rounded);
    }
    p->error = sqrt(errors);
    mem_free(zero);
}

void vector_probe_deinit(struct vector_probe *p)
{
    mem_free(p->value);
}

/* ---- bounds ---- */

static int32_t dot_portable(const int16_t *a, const int8_t *b, size_t count)
{
    int32_t sum = 0;
    size_t i = 0;
    for (; i + 64 <= count; i += 64) /* compilers vectorize a loop of fixed length */
        for (size_t j = 0; j < 64; j++) sum += a[i + j] * b[i + j];
    for (; i < count; i++) sum += a[i] * b[i];
    return sum;
}

#ifdef __x86_64__
__attribute__((target("avx2"))) static inline __m256i products(const int16_t *a, const int8_t *b)
{
    return _mm256_madd_epi16(_mm256_loadu_si256((const void *)a),
                             _mm256_cvtepi8_epi16(_mm_loadu_si128((const void *)b)));
}

__attribute__((target("avx2"))) static int32_t dot_avx2(const int16_t *a, const int8_t *b,
                                                        size_t count)
{
    __m256i sums = _mm256_setzero_si256();
    size_t i = 0;
    for (; i + 64 <= count; i += 64) {
        __builtin_prefetch((const void *)((uintptr_t)b + i + PREFETCH_BYTES));
        __m256i low = _mm256_add_epi32(products(a + i, b + i), products(a + i + 16, b + i + 16));
        __m256i high =
            _mm256_add_epi32(products(a + i + 32, b + i + 32), products(a + i + 48, b + i + 48));
        sums = _mm256_add_epi32(sums, _mm256_add_epi32(low, high));
    }
    __builtin_prefetch((const void *)((uintptr_t)b + i + PREFETCH_BYTES));
    for (; i + 16 <= count; i += 16) sums = _mm256_add_epi32(sums, products(a + i, b + i));
    __m128i half = _mm_add_epi32(_mm256_castsi256_si128(sums), _mm256_extracti128_si256(sums, 1));
    half = _mm_hadd_epi32(half, half);
    int32_t sum = _mm_cvtsi128_si32(_mm_hadd_epi32(half, half));
    for (; i < count; i++) sum += a[i] * b[i];
    return sum;
}
#else
#define dot_avx2 dot_portable
#endif

/* The code and the probe are each within their error of the true vectors. The triangle inequality
 * then bounds a Euclidean distance, and the Cauchy-Schwarz inequality a dot product. For vectors of
 * length 1, the cosine distance is half the squared Euclidean distance. */
static double lower_bound(const struct vector_probe *p, const uint8_t *code, int32_t product)
{
    double unit = code_unit(code);
    if (unit == 0 || (p->unit == 0 && p->spec.metric != VECTOR_L2)) return p->zero_distance;
    double error = unit * float_of_bits(le32_get(code + 4));
    double squares = unit * unit * le32_get(code + 8), both = unit * p->unit * product;
    double probe_error = p->unit * p->error, probe_squares = p->unit * p->unit * p->squares;
    if (p->spec.metric == VECTOR_IP) {
        double length = sqrt(squares), probe_length = sqrt(probe_squares) + probe_error;
        return 1 - (both + length * probe_error + (error + length * SLACK) * probe_length);
    }
    double apart = (squares + probe_squares) * (1 - SLACK) - 2 * both;
    double gap = apart > 0 ? sqrt(apart) - error - probe_error : 0;
    double bound = gap > 0 ? gap * gap * (1 - SLACK) : 0;
    return p->spec.metric == VECTOR_L2 ? bound : bound / 2 - SLACK;
}

void vector_probe_bounds(const struct vector_probe *p, const uint8_t *codes, uint32_t count,
                         double *out)
{
    size_t dimensions = p->spec.dimensions;
    for (uint32_t i = 0; i < count; i++, codes += VECTOR_CODE_HEAD + dimensions) {
        const int8_t *values = (const int8_t *)codes + VECTOR_CODE_HEAD;
        int32_t product = p->avx2 ? dot_avx2(p->value, values, dimensions)
                                  : dot_portable(p->value, values, dimensions);
        out[i] = lower_bound(p, codes, product);
    }
}
