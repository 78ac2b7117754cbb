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

    if (i == text.size || text.size > 20) return false;
    if (text.data[i] == '0' && (negative || text.size > 1)) return false;
    for (; i < text.size; i++) {
        unsigned digit = (unsigned)text.data[i] - '0';
        if (digit > 9 || v > (limit - digit) / 10) return false;
        v = v * 10 + digit;
    }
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

size_t bytes_put_double(char text[BYTES_DOUBLE_MAX], double v)
{
    int size = 0;
    if (v == rint(v) && fabs(v) < 1e17) return (size_t)snprintf(text, BYTES_DOUBLE_MAX, "%.0f", v);
    for (int digits = 15; digits <= 17; digits++) {
        size = snprintf(text, BYTES_DOUBLE_MAX, "%.*g", digits, v);
        if (strtod(text, NULL) == v) break;
    }
    return (size_t)size;
}
