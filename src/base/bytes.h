/* A borrowed byte string (pointer and length, not NUL-terminated), with functions to compare, parse
 * and format it. The functions keep no state and do not allocate. */
#ifndef SYNOD_BASE_BYTES_H
#define SYNOD_BASE_BYTES_H

#include <endian.h>
#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include <string.h>

struct bytes {
    const uint8_t *data; /* may be NULL only if size is 0 */
    size_t size;
};

static inline struct bytes bytes_of(const void *data, size_t size)
{
    return (struct bytes){(const uint8_t *)data, size};
}

static inline struct bytes bytes_str(const char *text)
{
    return (struct bytes){(const uint8_t *)text, strlen(text)};
}

/* Converts a string literal to struct bytes, without its trailing NUL. */
#define BYTES(literal) ((struct bytes){(const uint8_t *)("" literal), sizeof(literal) - 1})

static inline bool bytes_equal(struct bytes a, struct bytes b)
{
    return a.size == b.size && (a.size == 0 || memcmp(a.data, b.data, a.size) == 0);
}

static inline bool bytes_are_zero(struct bytes s)
{
    return !s.size || (!s.data[0] && memcmp(s.data, s.data + 1, s.size - 1) == 0);
}

/* Compares in memcmp order; a prefix sorts before a longer string. Returns a negative value, 0 or a
 * positive value. */
static inline int bytes_compare(struct bytes a, struct bytes b)
{
    size_t common = a.size < b.size ? a.size : b.size;
    int order = common ? memcmp(a.data, b.data, common) : 0;
    return order ? order : (a.size > b.size) - (a.size < b.size);
}

static inline bool bytes_starts_with(struct bytes a, const char *prefix)
{
    size_t size = strlen(prefix);
    return a.size >= size && (!size || memcmp(a.data, prefix, size) == 0);
}

/* Compares with a C string and ignores ASCII case, as Redis does for command and option names. */
bool bytes_equal_nocase(struct bytes a, const char *text);
/* Compares two byte strings in lexicographic order, ignoring ASCII case. Returns a negative value,
 * 0 or a positive value. */
int bytes_compare_nocase(struct bytes a, struct bytes b);

/* Parses a decimal int64 as strictly as Redis's string2ll: no spaces, plus sign or leading zeros.
 * On failure, returns false and leaves *out unchanged. */
bool bytes_to_i64(struct bytes text, int64_t *out);

/* Parses exactly 16 hexadecimal digits of either case. On failure, returns false and leaves *out
 * unchanged. */
bool bytes_to_hex64(struct bytes text, uint64_t *out);

/* Parses a floating-point number as Redis's string2ld does: no spaces and no NaN. On failure,
 * returns false and leaves *out unchanged. */
bool bytes_to_double(struct bytes text, long double *out);

/* bytes_put_double writes the shortest decimal text that parses back to `v`, or "inf" or "nan",
 * followed by a NUL. The layout is that of Redis 7.2 and later: whole numbers up to 2^62 appear in
 * full, and an exponent is used only for more than seven final zeros, or for seven or more decimals
 * in a number outside [0.001, 10000). It returns the length of the text, which is less than
 * BYTES_DOUBLE_MAX. */
#define BYTES_DOUBLE_MAX 32
size_t bytes_put_double(char text[BYTES_DOUBLE_MAX], double v);

static inline uint8_t bytes_lower(uint8_t c) /* ASCII only */
{
    return c >= 'A' && c <= 'Z' ? (uint8_t)(c + 32) : c;
}

/* Matches a glob pattern with *, ?, [a-z], [^x] and backslash escapes, as Redis's KEYS does. A
 * match may take pattern.size * text.size steps. If a client supplies the pattern, account for that
 * cost first or use base/glob.h. */
bool bytes_glob(struct bytes pattern, struct bytes text, bool nocase);

/* Big-endian integer encoding, in which memcmp order equals numeric order. `p` must point to at
 * least 2 or 8 bytes. */
static inline void be16_put(uint8_t *p, uint16_t v)
{
    p[0] = (uint8_t)(v >> 8);
    p[1] = (uint8_t)v;
}
static inline uint16_t be16_get(const uint8_t *p)
{
    return (uint16_t)((unsigned)p[0] << 8 | p[1]);
}
static inline void be64_put(uint8_t *p, uint64_t v)
{
    for (int i = 0; i < 8; i++) p[i] = (uint8_t)(v >> (56 - 8 * i));
}
static inline uint64_t be64_get(const uint8_t *p)
{
    uint64_t v;
    memcpy(&v, p, sizeof v);
    return be64toh(v);
}

/* Removes and returns the start of *rest, up to the first of `stops`, which is removed too. */
struct bytes bytes_cut(struct bytes *rest, const char *stops);

static inline uint64_t u64_min(uint64_t a, uint64_t b)
{
    return a < b ? a : b;
}
static inline uint64_t u64_max(uint64_t a, uint64_t b)
{
    return a > b ? a : b;
}

#endif
