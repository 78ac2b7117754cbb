#include "ext/search/aggregate_sum.h"

#include <math.h>

/* The digit at position p counts units of 2^(32 p + EXPONENT_MIN). */
#define EXPONENT_MIN (-1074)
#define POSITION_MAX 66

static void add_digit(struct sum *s, int position, uint64_t digit)
{
    for (; s->top < position; s->top++) {
        memmove(s->digit + 1, s->digit, sizeof s->digit - sizeof *s->digit);
        s->digit[0] = 0;
    }
    if (s->top - position < SUM_DIGITS) s->digit[s->top - position] += digit;
}

void sum_add(struct sum *s, double term)
{
    if (!isfinite(term)) {
        s->special |= isnan(term) ? 3 : term > 0 ? 1 : 2;
        return;
    }
    uint64_t bits;
    memcpy(&bits, &term, sizeof bits);
    int exponent = (int)(bits >> 52 & 0x7ff), shift = exponent ? exponent - 1 : 0;
    unsigned __int128 rest = (bits & ((UINT64_C(1) << 52) - 1)) | (uint64_t)(exponent > 0) << 52;
    rest <<= shift % 32;
    for (int position = shift / 32; rest; position++, rest >>= 32)
        add_digit(s, position, term < 0 ? -(uint64_t)(uint32_t)rest : (uint32_t)rest);
}

void sum_add_product(struct sum *s, double a, double b)
{
    double rounded = a * b;
    sum_add(s, rounded);
    if (isfinite(rounded)) sum_add(s, fma(a, b, -rounded));
}

double sum_value(const struct sum *s)
{
    if (s->special) return s->special == 3 ? NAN : s->special == 1 ? INFINITY : -INFINITY;
    /* Digits may cancel each other, so they are combined as integers until 95 bits are known. */
    __int128 value = 0, full = (__int128)1 << 94;
    int i = 0;
    for (; i < SUM_DIGITS && value < full && value > -full; i++)
        value = value * ((__int128)1 << 32) + (int64_t)s->digit[i];
    return ldexp((double)value, (s->top - i + 1) * 32 + EXPONENT_MIN);
}

/* The squared distances from any m add up to squares - m terms - m (terms - count m). The products
 * are exact, because the parts cancel each other if the terms are large and close together. */
double sum_deviation(const struct sum *terms, const struct sum *squares, uint64_t count)
{
    if (count < 2) return 0;
    double n = (double)count, mean = sum_value(terms) / n;
    struct sum distances = *squares, rest = *terms, excess = *terms;
    for (int i = 0; i < 3; i++) {
        double part = sum_value(&rest);
        sum_add(&rest, -part);
        sum_add_product(&distances, -mean, part);
    }
    sum_add_product(&excess, -mean, n);
    double e = sum_value(&excess);
    sum_add_product(&distances, -mean, e);
    double variance = (sum_value(&distances) - e * e / n) / (n - 1);
    return variance < 0 ? 0 : sqrt(variance);
}

void sum_put(const struct sum *s, struct buf *out)
{
    buf_u8(out, s->special);
    buf_u8(out, s->top);
    for (int i = 0; i < SUM_DIGITS; i++) buf_varint(out, s->digit[i]);
}

void sum_merge(struct sum *s, struct reader *r)
{
    s->special |= (uint8_t)reader_bounded(r, 3);
    int top = (int)reader_bounded(r, POSITION_MAX);
    for (int i = 0; i < SUM_DIGITS; i++) add_digit(s, top - i, reader_varint(r));
}
