/* A sum of doubles that does not depend on the order of its terms, nor on how partial sums are
 * merged (Demmel and Nguyen, "Parallel Reproducible Summation", 2015).
 *
 * Each term is cut into 32-bit digits at fixed binary positions, and the digits of each position
 * are added as integers, without carries. Only the highest positions are kept, so the sum is exact
 * except for bits that are more than 160 places below the largest term. It allows 2^31 terms. */
#ifndef SYNOD_EXT_SEARCH_AGGREGATE_SUM_H
#define SYNOD_EXT_SEARCH_AGGREGATE_SUM_H

#include "base/buf.h"

#define SUM_DIGITS    6
#define SUM_BYTES_MAX ((SUM_DIGITS + 2) * 10)

/* A zeroed struct is the empty sum. */
struct sum {
    uint64_t digit[SUM_DIGITS]; /* in two's complement, from the position `top` downwards */
    uint8_t top;
    uint8_t special; /* a bit each for the terms +inf and -inf; NaN sets both */
};

void sum_add(struct sum *s, double term);
void sum_add_product(struct sum *s, double a, double b); /* without rounding the product */
double sum_value(const struct sum *s);
/* Returns the sample standard deviation, given the sums of the terms and of their squares. */
double sum_deviation(const struct sum *terms, const struct sum *squares, uint64_t count);

void sum_put(const struct sum *s, struct buf *out);
/* Adds a sum that sum_put has encoded. */
void sum_merge(struct sum *s, struct reader *r);

#endif
