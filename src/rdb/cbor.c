#include "rdb/cbor.h"

#include "rdb/format.h"

#include <inttypes.h>
#include <math.h>

enum major { UNSIGNED, NEGATIVE, BYTE_STRING, TEXT_STRING, ARRAY, MAP, TAG, SIMPLE };
enum simple { SIMPLE_FALSE = 20, SIMPLE_TRUE, SIMPLE_NULL, HALF = 25, SINGLE, DOUBLE };

/* The tags of RFC 8746 have the bits 010fsell: float, signed, little-endian and a size. */
#define TYPED_FIRST  64
#define TYPED_LAST   86
#define TYPED_FLOAT  16
#define TYPED_SIGNED 8
#define TYPED_LITTLE 4
#define TAG_SINGLES  85
#define TAG_BFLOAT16 0x10000 /* RedisJSON's own tag: the upper halves of little-endian singles */

struct head {
    uint8_t major, info;
    uint64_t argument;
};

static uint64_t get_number(struct reader *r, unsigned size, bool little_endian)
{
    uint64_t v = 0;
    for (unsigned i = 0; i < size; i++)
        v |= (uint64_t)reader_u8(r) << 8 * (little_endian ? i : size - 1 - i);
    return v;
}

/* Indefinite lengths are rejected, because RedisJSON does not write them. */
static struct head get_head(struct reader *r)
{
    uint8_t first = reader_u8(r);
    struct head h = {first >> 5, first & 31, first & 31};
    if (h.info > 27)
        r->bad = true;
    else if (h.info >= 24)
        h.argument = get_number(r, 1u << (h.info - 24), false);
    return h;
}

static struct bytes get_string(struct reader *r, struct head h, enum major major)
{
    r->bad |= h.major != major || h.argument > reader_remaining(r);
    return r->bad ? BYTES("") : reader_take(r, (size_t)h.argument);
}

static double float_of(uint64_t bits, unsigned size)
{
    double wide;
    float single;
    if (size == 8) return memcpy(&wide, &bits, sizeof wide), wide;
    if (size == 4) return memcpy(&single, &(uint32_t){(uint32_t)bits}, sizeof single), single;
    int exponent = bits >> 10 & 31, fraction = bits & 1023;
    wide = exponent == 31 ? INFINITY
           : exponent     ? ldexp(1024 + fraction, exponent - 25)
                          : ldexp(fraction, -24);
    return bits >> 15 ? -wide : wide;
}

static void put_float(struct buf *text, double v)
{
    char digits[BYTES_DOUBLE_MAX];
    if (!isfinite(v)) return buf_append_bytes(text, BYTES("null"));
    size_t size = bytes_put_double(digits, v);
    buf_append(text, digits, size);
    if (!memchr(digits, '.', size) && !memchr(digits, 'e', size)) buf_append(text, ".0", 2);
}

static void put_string(struct buf *text, struct bytes s)
{
    buf_u8(text, '"');
    for (size_t i = 0; i < s.size; i++) {
        uint8_t c = s.data[i];
        if (c == '"' || c == '\\') buf_u8(text, '\\');
        c < ' ' ? buf_printf(text, "\\u%04x", c) : buf_u8(text, c);
    }
    buf_u8(text, '"');
}

static bool put_typed_array(struct reader *r, uint64_t tag, struct buf *text)
{
    bool is_bfloat = tag == TAG_BFLOAT16;
    if (is_bfloat) tag = TAG_SINGLES;
    unsigned size = is_bfloat ? 2 : (tag & TYPED_FLOAT ? 2u : 1u) << (tag & 3);
    struct bytes all = get_string(r, get_head(r), BYTE_STRING);
    if (tag < TYPED_FIRST || tag > TYPED_LAST || size > 8 || all.size % size) return false;
    buf_u8(text, '[');
    for (struct reader in = reader_of(all); reader_remaining(&in);) {
        uint64_t bits = get_number(&in, size, tag & TYPED_LITTLE), sign = 1ull << (8 * size - 1);
        if (tag & TYPED_FLOAT)
            put_float(text, is_bfloat ? float_of(bits << 16, 4) : float_of(bits, size));
        else if (tag & TYPED_SIGNED)
            buf_printf(text, "%" PRId64, (int64_t)((bits ^ sign) - sign));
        else
            buf_printf(text, "%" PRIu64, bits);
        if (reader_remaining(&in)) buf_u8(text, ',');
        if (text->size > RDB_STRING_MAX) return false;
    }
    return buf_u8(text, ']'), true;
}

static bool put_simple(struct head h, struct buf *text)
{
    static const char *const words[] = {"false", "true", "null"};
    if (h.info >= HALF) return put_float(text, float_of(h.argument, 2u << (h.info - HALF))), true;
    if (h.info < SIMPLE_FALSE || h.info > SIMPLE_NULL) return false;
    return buf_append_bytes(text, bytes_str(words[h.info - SIMPLE_FALSE])), true;
}

static bool put_item(struct reader *r, unsigned depth, struct buf *text)
{
    struct head h = get_head(r);
    if (r->bad || depth > CBOR_DEPTH_MAX || text->size > RDB_STRING_MAX) return false;
    switch (h.major) {
    case UNSIGNED: return buf_printf(text, "%" PRIu64, h.argument), true;
    case NEGATIVE:
        return h.argument <= INT64_MAX && (buf_printf(text, "-%" PRIu64, h.argument + 1), true);
    case BYTE_STRING: return false;
    case TEXT_STRING: return put_string(text, get_string(r, h, TEXT_STRING)), true;
    case TAG: return put_typed_array(r, h.argument, text);
    case SIMPLE: return put_simple(h, text);
    default: break;
    }
    buf_u8(text, h.major == MAP ? '{' : '[');
    for (uint64_t i = 0; i < h.argument; i++) {
        if (i) buf_u8(text, ',');
        if (h.major == MAP)
            put_string(text, get_string(r, get_head(r), TEXT_STRING)), buf_u8(text, ':');
        if (!put_item(r, depth + 1, text)) return false;
    }
    return buf_u8(text, h.major == MAP ? '}' : ']'), true;
}

bool cbor_to_json(struct bytes cbor, struct buf *text)
{
    struct reader r = reader_of(cbor);
    return put_item(&r, 0, text) && !r.bad && !reader_remaining(&r);
}
