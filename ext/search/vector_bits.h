/* One bit for each dimension of a vector, for approximate searches. The vector is centred on the
 * mean of the data and rotated, and only its signs are kept. Two factors then give an unbiased
 * estimate of a distance (Gao and Long, "RaBitQ", SIGMOD 2024, section 3.2).
 *
 * A coder is constant, so several threads may use it at once. */
#ifndef SYNOD_EXT_SEARCH_VECTOR_BITS_H
#define SYNOD_EXT_SEARCH_VECTOR_BITS_H

#include "ext/search/vector_code.h"

/* With fewer dimensions, the estimates are too coarse and the exact scan is cheap. */
#define BITS_DIMENSIONS_MIN 256

struct bits_coder {
    struct vector_spec spec;
    uint32_t words; /* the 64-bit words of one vector's signs, a multiple of 4 */
    double *mean;
    float *flips; /* 1 or -1 for each bit, for each of the rotation's two rounds */
};
/* Takes ownership of `mean`, which has spec->dimensions elements. */
void bits_coder_init(struct bits_coder *c, const struct vector_spec *spec, double *mean);
void bits_coder_deinit(struct bits_coder *c);

/* Returns the number of 64-bit words of one encoded vector: its signs, and one for its factors. */
static inline size_t bits_stride(const struct vector_spec *spec)
{
    return (spec->dimensions + 255) / 256 * 4 + 1;
}
/* Encodes the vector that an int8 code stands for. */
void bits_encode(const struct bits_coder *c, const uint8_t *code, uint64_t *out);

/* A query vector, centred, rotated and rounded to a few bits for each dimension. */
struct bits_probe {
    uint32_t words;
    uint64_t *planes;
    double step;
    bool avx2; /* tests clear this to run the portable code */
};
void bits_probe_init(struct bits_probe *p, const struct bits_coder *c, const uint8_t *code);
void bits_probe_deinit(struct bits_probe *p);
/* Sets out[i] for each of `count` consecutive encoded vectors to a number that grows with the
 * estimated distance. It may be infinite or NaN if the elements are close to the limit of floats.
 */
void bits_probe_estimates(const struct bits_probe *p, const uint64_t *vectors, uint32_t count,
                          double *out);

#endif
