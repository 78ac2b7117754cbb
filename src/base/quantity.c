/* The one parser for sizes and durations in options, config files and CONFIG SET. */
#include "base/quantity.h"

#include <ctype.h>
#include <stdio.h>
#include <strings.h>

#define KIB    (1ull << 10)
#define MIB    (1ull << 20)
#define GIB    (1ull << 30)
#define TIB    (1ull << 40)
#define SECOND 1000ull
#define MINUTE (60 * SECOND)
#define HOUR   (60 * MINUTE)

struct suffix {
    const char *name;
    uint64_t factor; /* Bytes or milliseconds. */
};

/* Sorted by falling factor, with the preferred spelling first, as quantity_format needs. */
static const struct suffix size_suffixes[] = {
    {"tb", TIB}, {"t", TIB},   {"ti", TIB}, {"tib", TIB}, {"gb", GIB}, {"g", GIB},
    {"gi", GIB}, {"gib", GIB}, {"mb", MIB}, {"m", MIB},   {"mi", MIB}, {"mib", MIB},
    {"kb", KIB}, {"k", KIB},   {"ki", KIB}, {"kib", KIB}, {"b", 1},    {0}};
static const struct suffix duration_suffixes[] = {
    {"d", 24 * HOUR}, {"h", HOUR}, {"m", MINUTE}, {"min", MINUTE}, {"s", SECOND}, {"ms", 1}, {0}};
static const struct suffix long_suffixes[] = {{"d", 24 * HOUR}, {"h", HOUR}, {"min", MINUTE},
                                              {"s", SECOND},    {"ms", 1},   {0}};
static const struct suffix no_suffixes[] = {{0}};

struct dimension {
    const struct suffix *suffixes;
    const char *expected, *suffix_list; /* For error messages. */
};

static const struct dimension counts = {no_suffixes, "a whole number that is not negative", NULL};
static const struct dimension sizes = {size_suffixes, "a size such as 512mb or 2gb",
                                       "b, kb, mb, gb or tb"};
static const struct dimension durations = {duration_suffixes, "a duration such as 250ms, 30s or 5m",
                                           "ms, s, m, h or d"};
static const struct dimension long_durations = {long_suffixes, "a duration such as 12h or 30d",
                                                "s, min, h or d"};

static const struct unit {
    const struct dimension *dimension;
    uint64_t factor;
    const char *name;
} units[] = {
    [QUANTITY_COUNT] = {&counts, 1, ""},
    [QUANTITY_BYTES] = {&sizes, 1, "bytes"},
    [QUANTITY_MIB] = {&sizes, MIB, "MiB"},
    [QUANTITY_MILLISECONDS] = {&durations, 1, "milliseconds"},
    [QUANTITY_SECONDS] = {&durations, SECOND, "seconds"},
    [QUANTITY_LONG_MILLISECONDS] = {&long_durations, 1, "milliseconds"},
    [QUANTITY_LONG_SECONDS] = {&long_durations, SECOND, "seconds"},
};

const char *quantity_bare_unit(enum quantity_unit unit)
{
    return units[unit].dimension == &sizes ? units[unit].name : NULL;
}

/* The exact number digits / scale, where scale is a power of ten. */
struct decimal {
    uint64_t digits, scale;
    bool overflow;
};

/* Adds the digits at the front of `at` to *d, and returns the rest of the text. */
static const char *read_digits(const char *at, struct decimal *d, bool after_point)
{
    for (; isdigit((unsigned char)*at); at++) {
        d->overflow |= __builtin_mul_overflow(d->digits, 10, &d->digits);
        d->overflow |= __builtin_add_overflow(d->digits, (uint64_t)(*at - '0'), &d->digits);
        if (after_point) d->overflow |= __builtin_mul_overflow(d->scale, 10, &d->scale);
    }
    return at;
}

/* Returns the suffix's factor, or 0 if the unit has no such suffix. */
static uint64_t suffix_factor(const struct unit *u, const char *suffix)
{
    if (!*suffix) return u->factor;
    const struct suffix *s = u->dimension->suffixes;
    while (s->name && strcasecmp(s->name, suffix) != 0) s++;
    return s->factor;
}

#define FAIL(...) (snprintf(error, QUANTITY_ERROR_SIZE, __VA_ARGS__), false)

bool quantity_parse(const char *text, enum quantity_unit unit, uint64_t *out,
                    char error[QUANTITY_ERROR_SIZE])
{
    const struct unit *u = &units[unit];
    struct decimal d = {.scale = 1};
    const char *suffix = read_digits(text, &d, false);
    if (suffix == text || (*suffix && unit == QUANTITY_COUNT))
        return FAIL("expected %s", u->dimension->expected);
    if (*suffix == '.' && isdigit((unsigned char)suffix[1]))
        suffix = read_digits(suffix + 1, &d, true);

    bool is_duration = u->dimension == &durations || u->dimension == &long_durations;
    if (!*suffix && d.digits && is_duration)
        return FAIL("a duration needs a unit (use %s)", u->dimension->suffix_list);
    uint64_t factor = suffix_factor(u, suffix);
    if (is_duration && strcasecmp(suffix, "m") == 0 && (!factor || *suffix == 'M'))
        return FAIL("'%s' could mean months or minutes (use min for minutes, and 30d for a month)",
                    suffix);
    if (!factor) return FAIL("unknown unit '%.16s' (use %s)", suffix, u->dimension->suffix_list);
    if (d.overflow) return FAIL("the number has too many digits");

    __uint128_t numerator = (__uint128_t)d.digits * factor;
    __uint128_t denominator = (__uint128_t)d.scale * u->factor;
    if (numerator / denominator > INT64_MAX) return FAIL("the value is too large");
    if (numerator % denominator) return FAIL("it is not a whole number of %s", u->name);
    *out = (uint64_t)(numerator / denominator);
    return true;
}

const char *quantity_format(uint64_t value, enum quantity_unit unit, char out[QUANTITY_TEXT_SIZE])
{
    const struct unit *u = &units[unit];
    for (const struct suffix *s = u->dimension->suffixes; value && s->name; s++) {
        uint64_t ratio = s->factor / u->factor;
        if (!ratio || value % ratio) continue;
        snprintf(out, QUANTITY_TEXT_SIZE, "%llu%s", (unsigned long long)(value / ratio), s->name);
        return out;
    }
    snprintf(out, QUANTITY_TEXT_SIZE, "%llu", (unsigned long long)value);
    return out;
}

const char *quantity_size_text(int64_t bytes, char out[16])
{
    static const char unit[] = "BkMGTPE";
    double v = (double)bytes;
    size_t u = 0;
    for (; v >= 999.5 && u + 2 < sizeof unit; u++) v /= 1000;
    if (u == 0)
        snprintf(out, 16, "%d B", (int)bytes);
    else
        snprintf(out, 16, v < 9.95 ? "%.1f %cB" : "%.0f %cB", v, unit[u]);
    return out;
}

const char *quantity_time_text(int64_t seconds, char out[24])
{
    long long s = (long long)seconds;
    if (s < 600)
        snprintf(out, 24, "%llds", s);
    else if (s < 36000)
        snprintf(out, 24, "%lldm", s / 60);
    else
        snprintf(out, 24, s < 864000 ? "%lldh" : "%lldd", s < 864000 ? s / 3600 : s / 86400);
    return out;
}
