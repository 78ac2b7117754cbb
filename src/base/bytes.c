#include "base/bytes.h"

#include <ctype.h>
#include <errno.h>
#include <math.h>
#include <stdio.h>
#include <stdlib.h>

bool bytes_equal_nocase(struct bytes a, const char *text)
{
    size_t i = 0;
    for (; i < a.size && text[i]; i++)
        if (bytes_lower(a.data[i]) != bytes_lower((uint8_t)text[i])) return false;
    return i == a.size && !text[i];
}

int bytes_compare_nocase(struct bytes a, struct bytes b)
{
    for (size_t i = 0; i < a.size && i < b.size; i++)
        if (bytes_lower(a.data[i]) != bytes_lower(b.data[i]))
            return bytes_lower(a.data[i]) - bytes_lower(b.data[i]);
    return (a.size > b.size) - (a.size < b.size);
}

bool bytes_to_i64(struct bytes text, int64_t *out)
{
    bool negative = text.size && text.data[0] == '-';
    size_t i = negative;
    uint64_t v = 0, limit = negative ? (uint64_t)INT64_MAX + 1 : (uint64_t)INT64_MAX;

    if (i == text.size || text.size - i > 19) return false; /* so `v` cannot overflow */
    if (text.data[i] == '0' && (negative || text.size > 1)) return false;
    for (; i < text.size; i++) {
        unsigned digit = (unsigned)text.data[i] - '0';
        if (digit > 9) return false;
        v = v * 10 + digit;
    }
    if (v > limit) return false;
    *out = negative ? (int64_t)(0 - v) : (int64_t)v;
    return true;
}

bool bytes_to_hex64(struct bytes text, uint64_t *out)
{
    uint64_t v = 0;
    if (text.size != 16) return false;
    for (size_t i = 0; i < text.size; i++) {
        uint8_t c = text.data[i], letter = (uint8_t)((c | 0x20) - 'a');
        bool digit = c >= '0' && c <= '9';
        if (!digit && letter > 5) return false;
        v = v << 4 | (uint64_t)(digit ? c - '0' : letter + 10);
    }
    *out = v;
    return true;
}

bool bytes_to_double(struct bytes text, long double *out)
{
    /* Redis formats long doubles in full, which takes up to 4951 characters. */
    char copy[5 * 1024], *end;
    if (text.size == 0 || text.size >= sizeof copy || isspace(text.data[0])) return false;
    memcpy(copy, text.data, text.size);
    copy[text.size] = 0;
    errno = 0;
    long double v = strtold(copy, &end);
    if (end != copy + text.size || isnan(v)) return false;
    if (errno == ERANGE && (isinf(v) || (double)v == 0))
        return false; /* "inf" is accepted, but an out-of-range value such as 1e5000 is not. */
    *out = v;
    return true;
}

/* Writes the decimal digits of `number`, and returns their count. */
static int put_digits(char *text, uint64_t number)
{
    char digits[20], *end = digits + sizeof digits, *at = end;
    do *--at = (char)('0' + number % 10);
    while (number /= 10);
    memcpy(text, at, (size_t)(end - at));
    return (int)(end - at);
}

/* Like shortest_digits for a positive `v` from 1e-6 on that is no integer, where 128 bits suffice
 * for exact arithmetic. Adds decimals until the rounding error is below half of the distance to
 * the next double (Steele and White, "How to Print Floating-Point Numbers Accurately"). */
static int shortest_fraction(char *text, double v, int *exponent)
{
    int power, decimals = 0;
    __uint128_t rest = (uint64_t)(frexp(v, &power) * 0x1p53), distance = 1;
    int shift = 53 - power;
    __uint128_t one = (__uint128_t)1 << shift;
    uint64_t number = 0;
    for (;; rest *= 10, distance *= 10, decimals++) {
        number = 10 * number + (uint64_t)(rest >> shift);
        rest &= one - 1;
        if (2 * rest < distance || 2 * (one - rest) < distance) break;
    }
    number += 2 * rest + number % 2 > one; /* a tie goes to the even digit */
    int digits = put_digits(text + 1, number);
    text[0] = text[1];
    text[1] = '.';
    *exponent = digits - 1 - decimals;
    return digits;
}

/* Finds the fewest significant digits that identify the finite, nonzero `v`. Writes them in the
 * form "-d.ddd", returns their number, and sets *exponent. */
static int shortest_digits(char text[BYTES_DOUBLE_MAX], double v, int *exponent)
{
    text[0] = '-';
    if (fabs(v) >= 1e-6 && v != rint(v))
        return shortest_fraction(text + (v < 0), fabs(v), exponent);
    /* For a normal number, a shorter form is the one with 15 digits without its final zeros. */
    int digits = isnormal(v) ? 15 : 1;
    do snprintf(text, BYTES_DOUBLE_MAX, "%.*e", digits - 1, v);
    while (strtod(text, NULL) != v && ++digits <= 17);
    const char *e = strchr(text, 'e');
    *exponent = atoi(e + 1);
    while (*--e == '0') digits--;
    return digits;
}

static int format_double(char text[BYTES_DOUBLE_MAX], double v)
{
    int exponent;
    if (isnan(v)) return snprintf(text, BYTES_DOUBLE_MAX, "nan");
    if (isinf(v)) return snprintf(text, BYTES_DOUBLE_MAX, v < 0 ? "-inf" : "inf");
    int sign = signbit(v) != 0;
    text[0] = '-';
    if (v == rint(v) && fabs(v) <= 0x1p62) return sign + put_digits(text + sign, (uint64_t)fabs(v));
    int digits = shortest_digits(text, v, &exponent), decimals = digits - 1 - exponent;
    int size = sign + digits;
    if (decimals < -7 || (decimals >= 7 && abs(exponent) >= 4)) {
        size += digits > 1;
        text[size++] = 'e';
        text[size++] = exponent < 0 ? '-' : '+';
        return size + put_digits(text + size, (uint64_t)abs(exponent));
    }
    memmove(text + sign + 1, text + sign + 2, (size_t)digits - 1); /* leaves only the digits */
    char *first = text + sign;
    if (decimals <= 0) return memset(first + digits, '0', (size_t)-decimals), size - decimals;
    int whole = exponent < 0 ? 0 : exponent + 1, shift = exponent < 0 ? 1 - exponent : 1;
    memmove(first + whole + shift, first + whole, (size_t)(digits - whole));
    memset(first + whole, '0', (size_t)shift);
    first[whole ? whole : 1] = '.';
    return size + shift;
}

size_t bytes_put_double(char text[BYTES_DOUBLE_MAX], double v)
{
    int size = format_double(text, v);
    text[size] = 0;
    return (size_t)size;
}

struct bytes bytes_cut(struct bytes *rest, const char *stops)
{
    size_t size = rest->size;
    for (const char *stop = stops; *stop && size; stop++) {
        const uint8_t *found = memchr(rest->data, *stop, size);
        if (found) size = (size_t)(found - rest->data);
    }
    struct bytes taken = bytes_of(rest->data, size);
    if (size < rest->size) size++;
    if (size) *rest = bytes_of(rest->data + size, rest->size - size);
    return taken;
}
