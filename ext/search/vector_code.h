/* The arithmetic of vector search: exact distances, and lower bounds from int8 codes.
 *
 * A code is largest:4 (a float), error:4 (a float), squares:4, and one signed byte for each
 * dimension. It stands for the bytes times largest / 127. `error` bounds the length of the
 * difference from the vector, in the same unit, and `squares` is the squared length of the bytes.
 * For COSINE, the code is that of the vector scaled to length 1.
 *
 * Results are identical on all processors: the scans use integers, floating-point sums have a fixed
 * order, and none is fused with a product. Any thread may call the functions. */
#ifndef SYNOD_EXT_SEARCH_VECTOR_CODE_H
#define SYNOD_EXT_SEARCH_VECTOR_CODE_H

#include "ext/search/schema.h"

#define VECTOR_CODE_HEAD 12

static inline size_t vector_code_size(const struct vector_spec *spec)
{
    return VECTOR_CODE_HEAD + (size_t)spec->dimensions;
}

/* Returns the squared distance for L2, 1 - a·b for IP, and 1 - cos for COSINE, where the cosine of
 * a zero vector is 0. The result is finite for all finite floats. */
double vector_distance(const struct vector_spec *spec, const float *a, const float *b);
/* Sets `out` to the vector that a code stands for. */
void vector_decode(const struct vector_spec *spec, const uint8_t *code, double *out);

/* A query vector, rounded to 16-bit integers for the comparison with codes. */
struct vector_probe {
    struct vector_spec spec;
    int16_t *value;
    double unit, error, squares; /* as in a code */
    double zero_distance;        /* the exact distance from the zero vector */
    bool avx2;                   /* tests clear this to run the portable code */
};
void vector_probe_init(struct vector_probe *p, const struct vector_spec *spec, const float *vector);
void vector_probe_deinit(struct vector_probe *p);
/* Sets out[i] to a lower bound of vector_distance for each of `count` consecutive codes. */
void vector_probe_bounds(const struct vector_probe *p, const uint8_t *codes, uint32_t count,
                         double *out);

static inline bool vector_has_avx2(void)
{
#ifdef __x86_64__
    return __builtin_cpu_supports("avx2");
#else
    return false;
#endif
}

#endif
