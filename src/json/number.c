/* Exact conversions between doubles and decimal numbers. With a decimal exponent of at most 27, the
 * power of five fits in 64 bits, so 128-bit arithmetic needs no approximation. That covers the
 * numbers in vectors; the C library converts all others. */
#include "json/form.h"

#include <math.h>
#include <stdio.h>
#include <stdlib.h>

typedef unsigned __int128 u128;

#define POWER_MAX       27
#define SEVEN_POWERS(p) (p), (p)*5, (p)*25, (p)*125, (p)*625, (p)*3125, (p)*15625
static const uint64_t powers_of_five[POWER_MAX + 1] = {SEVEN_POWERS(1ull), SEVEN_POWERS(78125ull),
                                                       SEVEN_POWERS(6103515625ull),
                                                       SEVEN_POWERS(476837158203125ull)};

bool number_from_decimal(uint64_t digits, int64_t exponent, double *out)
{
    if (digits == 0) return *out = 0, true;
    if (exponent < -POWER_MAX || exponent > POWER_MAX) return false;
    if (exponent >= 0) {
        *out = ldexp((double)((u128)digits * powers_of_five[exponent]), (int)exponent);
        return true;
    }
    /* The quotient has 62 or 63 bits, so its lowest bit can stand for the remainder. */
    uint64_t divisor = powers_of_five[-exponent];
    int shift = 62 + __builtin_clzll(digits) - __builtin_clzll(divisor);
    u128 dividend = (u128)digits << shift;
    uint64_t quotient = (uint64_t)(dividend / divisor);
    quotient |= (u128)quotient * divisor != dividend;
    *out = ldexp((double)(int64_t)quotient, (int)exponent - shift);
    return true;
}

/* The number digits * 10^exponent. */
struct decimal {
    uint64_t digits;
    int exponent;
};

/* Scales the interval of numbers that round to the positive `v` to integers of 18 or 19 digits, and
 * drops digits while the interval still contains an integer (Adams, "Ryu: fast float-to-string
 * conversion", 2018, section 2). Returns false if `v` is too large or too small. */
static bool shortest_by_interval(double v, struct decimal *d)
{
    int binary;
    uint64_t mantissa = (uint64_t)(int64_t)(frexp(v, &binary) * 0x1p53);
    int scale = 17 - ((binary - 1) * 78913 >> 18); /* 78913 / 2^18 is log10(2) */
    int shift = 55 - binary - scale;
    if (scale < 0 || scale > POWER_MAX || shift < 1) return false;

    u128 step = powers_of_five[scale], exact = step * (4 * mantissa);
    uint64_t low = (uint64_t)((exact - step * (mantissa == 1ull << 52 ? 1 : 2)) >> shift) + 1;
    uint64_t high = (uint64_t)((exact + step * 2 - 1) >> shift), unit = 1;
    for (d->exponent = -scale; (low + 9) / 10 <= high / 10; d->exponent++)
        low = (low + 9) / 10, high /= 10, unit *= 10;

    uint64_t whole = (uint64_t)(exact >> shift), nearest = whole / unit, rest = whole % unit;
    bool beyond_tie = (u128)whole << shift != exact;
    nearest += rest > unit / 2 || (rest == unit / 2 && (beyond_tie || nearest % 2));
    d->digits = nearest < low ? low : nearest > high ? high : nearest;
    return true;
}

static void shortest_by_trial(double v, struct decimal *d, uint64_t *ns)
{
    char text[NUMBER_TEXT_MAX], *at = text;
    int count = isnormal(v) ? 15 : 1;
    do snprintf(text, sizeof text, "%.*e", count - 1, v), *ns += 1500;
    while (strtod(text, NULL) != v && ++count <= 17);
    for (d->digits = 0; *at != 'e'; at++)
        if (*at != '.') d->digits = d->digits * 10 + (uint64_t)(*at - '0');
    for (d->exponent = atoi(at + 1) - count + 1; d->digits % 10 == 0; d->exponent++)
        d->digits /= 10;
}

/* Writes `count` digits with a decimal point after the first `point`. Pads with zeros. */
static char *put_fixed(char *at, const char *digits, int count, int point)
{
    for (int i = point > 0 ? 0 : point - 1; i < count || i <= point; i++) {
        if (i == point) *at++ = '.';
        *at++ = i >= 0 && i < count ? digits[i] : '0';
    }
    return at;
}

size_t number_format(char text[NUMBER_TEXT_MAX], double v, uint64_t *ns)
{
    struct decimal d = {0};
    char space[20], *end = space + sizeof space, *digits = end, *at = text;
    *ns += 80;
    if (signbit(v)) *at++ = '-', v = -v;
    if (v != 0 && !shortest_by_interval(v, &d)) shortest_by_trial(v, &d, ns);
    do *--digits = (char)('0' + d.digits % 10);
    while (d.digits /= 10);

    int count = (int)(end - digits), point = count + d.exponent;
    if (point > -5 && point <= 16) return (size_t)(put_fixed(at, digits, count, point) - text);
    at = put_fixed(at, digits, count, 1) - (count == 1 ? 2 : 0);
    return (size_t)(at - text + snprintf(at, 8, "e%d", point - 1));
}
