/* Parses JSON text (RFC 8259) into the binary form, in one pass. The causes in its errors are
 * worded as in RedisJSON, because clients match some of them. */
#include "json/form.h"

#include <math.h>
#include <stdlib.h>

#define PARSE_NS_PER_BYTE 5
#define STRTOD_NS         500

struct parser {
    const uint8_t *at, *end;
    struct jv_builder b;
    size_t size_max; /* the size of b.out at which the value is too large */
    const struct jv_meter *meter;
    const char *cause; /* NULL if the meter stopped the parser */
};

static bool fail(struct parser *p, const char *cause)
{
    p->cause = cause;
    return false;
}

/* Returns the next byte, or -1 at the end. */
static int peek(const struct parser *p)
{
    return p->at < p->end ? *p->at : -1;
}

static bool take(struct parser *p, int c)
{
    return peek(p) == c && ++p->at;
}

static int skip_space(struct parser *p)
{
    int c;
    while ((c = peek(p)) == ' ' || c == '\n' || c == '\r' || c == '\t') p->at++;
    return c;
}

static bool parse_literal(struct parser *p, const char *word, enum jv_type type)
{
    for (; *word; word++)
        if (!take(p, *word))
            return fail(p, peek(p) < 0 ? "EOF while parsing a value" : "expected ident");
    jv_put_literal(&p->b, type);
    return true;
}

/* ---- numbers ---- */

/* Appends a run of digits to *number. Returns their count, and sets *overflow if it wraps. */
static int64_t take_digits(struct parser *p, uint64_t *number, bool *overflow)
{
    const uint8_t *first = p->at, *at = first;
    uint64_t n = *number;
    for (unsigned digit; at < p->end && (digit = *at - (unsigned)'0') < 10; at++) {
        if (n >= UINT64_MAX / 10 && (n > UINT64_MAX / 10 || digit > UINT64_MAX % 10))
            *overflow = true;
        n = n * 10 + digit;
    }
    *number = n;
    p->at = at;
    return at - first;
}

static bool convert_with_strtod(struct parser *p, const uint8_t *first, double *out)
{
    SCOPED_BUF text = {0};
    size_t size = (size_t)(p->at - first);
    if (!jv_charge(p->meter, STRTOD_NS, size > 1024 ? size : 0)) return false;
    memcpy(buf_reserve(&text, size + 1), first, size);
    text.data[size] = 0;
    *out = strtod((const char *)text.data, NULL);
    return isfinite(*out) || fail(p, "number out of range");
}

static bool parse_number(struct parser *p)
{
    bool negative = take(p, '-'), overflow = false, reciprocal = false;
    const uint8_t *first = p->at;
    uint64_t digits = 0, power = 0;
    int64_t whole = take_digits(p, &digits, &overflow), decimals = 0;
    if (!whole || (whole > 1 && *first == '0')) return fail(p, "invalid number");
    if (take(p, '.') && !(decimals = take_digits(p, &digits, &overflow)))
        return fail(p, "invalid number");
    if (take(p, 'e') || take(p, 'E')) {
        reciprocal = !take(p, '+') && take(p, '-');
        if (!take_digits(p, &power, &overflow)) return fail(p, "invalid number");
    }
    /* -0 becomes a double, because only a double keeps its sign. */
    if (p->at == first + whole && !overflow && (!negative || (digits && digits <= 1ull << 63))) {
        jv_put_integer(&p->b, negative ? -(__int128)digits : (__int128)digits);
        return true;
    }

    double number;
    bool converted =
        !overflow && power <= INT32_MAX &&
        number_from_decimal(digits, (reciprocal ? -1 : 1) * (int64_t)power - decimals, &number);
    if (!converted && !convert_with_strtod(p, first, &number)) return false;
    jv_put_double(&p->b, negative ? -number : number);
    return true;
}

/* ---- strings ---- */

static bool take_hex(struct parser *p, uint32_t *unit)
{
    *unit = 0;
    for (int i = 0; i < 4; i++, p->at++) {
        int c = peek(p), lower = c | 32;
        if (!(c >= '0' && c <= '9') && !(lower >= 'a' && lower <= 'f'))
            return fail(p, "invalid escape");
        *unit = *unit << 4 | (uint32_t)(c <= '9' ? c - '0' : lower - 'a' + 10);
    }
    return true;
}

static bool parse_code_point(struct parser *p)
{
    uint32_t code, low;
    if (!take_hex(p, &code)) return false;
    if (code >> 11 == 0xd800 >> 11) {
        if (code >= 0xdc00 || !take(p, '\\') || !take(p, 'u') || !take_hex(p, &low) ||
            low >> 10 != 0xdc00 >> 10)
            return fail(p, "lone leading surrogate in hex escape");
        code = 0x10000 + ((code & 0x3ff) << 10 | (low & 0x3ff));
    }
    int more = (code >= 0x80) + (code >= 0x800) + (code >= 0x10000);
    buf_u8(&p->b.out, (uint8_t)((more ? 0xff80u >> more : 0) | code >> 6 * more));
    while (more--) buf_u8(&p->b.out, (uint8_t)(0x80 | (code >> 6 * more & 63)));
    return true;
}

static bool parse_escape(struct parser *p)
{
    static const char letters[] = "\"\\/bfnrt", meanings[] = "\"\\/\b\f\n\r\t";
    if (take(p, 'u')) return parse_code_point(p);
    const char *letter = peek(p) > 0 ? strchr(letters, *p->at) : NULL;
    if (!letter) return fail(p, "invalid escape");
    buf_u8(&p->b.out, (uint8_t)meanings[letter - letters]);
    p->at++;
    return true;
}

static bool parse_string(struct parser *p)
{
    p->at++;
    jv_put_string(&p->b, BYTES(""));
    for (;;) {
        const uint8_t *at = p->at;
        uint8_t seen = 0;
        while (at < p->end && *at >= ' ' && *at != '"' && *at != '\\') seen |= *at++;
        struct bytes run = bytes_of(p->at, (size_t)(at - p->at));
        p->at += seen < 0x80 ? run.size : jv_utf8_prefix(run);
        if (p->at != at) return fail(p, "invalid unicode code point");
        if (!jv_reserve(&p->b.out, run.size + 4, p->meter)) return false;
        buf_append_bytes(&p->b.out, run);
        if (take(p, '"')) return true;
        if (peek(p) < 0) return fail(p, "EOF while parsing a string");
        if (!take(p, '\\'))
            return fail(p, "control character (\\u0000-\\u001F) found while parsing a string");
        if (!parse_escape(p)) return false;
    }
}

/* ---- containers ---- */

static bool parse_value(struct parser *p, uint32_t depth);

static bool parse_name(struct parser *p)
{
    if (skip_space(p) != '"')
        return fail(p, peek(p) < 0 ? "EOF while parsing an object" : "key must be a string");
    if (!parse_value(p, 0)) return false;
    (void)skip_space(p);
    return take(p, ':') || fail(p, "expected `:`");
}

static bool exceed(struct parser *p, const char *cause)
{
    p->b.exceeds_limit = true;
    return fail(p, cause);
}

static bool parse_container(struct parser *p, uint32_t depth)
{
    _Static_assert(JSON_DEPTH_MAX == 127, "the error names the limit");
    if (depth == JSON_DEPTH_MAX) return exceed(p, "recursion limit exceeded (127 levels in synod)");
    bool object = *p->at++ == '{';
    int close = object ? '}' : ']';
    size_t opened = jv_open(&p->b, object ? JV_OBJECT : JV_ARRAY);
    for (bool more = skip_space(p) != close; more; more = skip_space(p) == ',' && take(p, ',')) {
        if (skip_space(p) == close) return fail(p, "trailing comma");
        if ((object && !parse_name(p)) || !parse_value(p, depth + 1)) return false;
    }
    if (take(p, close)) return jv_close(&p->b, opened, p->meter);
    if (peek(p) < 0)
        return fail(p, object ? "EOF while parsing an object" : "EOF while parsing a list");
    return fail(p, object ? "expected `,` or `}`" : "expected `,` or `]`");
}

static bool fits(struct parser *p)
{
    return p->b.out.size <= p->size_max || exceed(p, JSON_TOO_LARGE);
}

static bool parse_value(struct parser *p, uint32_t depth)
{
    if (!fits(p) || !jv_builder_reserve(&p->b, JV_SCALAR_MAX, p->meter)) return false;
    int c = skip_space(p);
    switch (c) {
    case '"': return parse_string(p);
    case '[':
    case '{': return parse_container(p, depth);
    case 't': return parse_literal(p, "true", JV_TRUE);
    case 'f': return parse_literal(p, "false", JV_FALSE);
    case 'n': return parse_literal(p, "null", JV_NULL);
    case -1: return fail(p, "EOF while parsing a value");
    }
    return c == '-' || (c >= '0' && c <= '9') ? parse_number(p) : fail(p, "expected value");
}

static void describe(const struct parser *p, struct bytes text, struct buf *error)
{
    size_t line = 1, column = 0;
    for (const uint8_t *at = text.data; at < p->at; at++)
        column = *at == '\n' ? (line++, 0) : column + 1;
    buf_printf(error, "%s at line %zu column %zu", p->cause, line, column + (p->at < p->end));
}

bool jv_parse_into(struct bytes text, const struct jv_meter *meter, struct jv_builder *b,
                   struct buf *error)
{
    struct buf *out = &b->out;
    if (!jv_charge(meter, text.size * PARSE_NS_PER_BYTE, 0)) return false;
    if (!text.size) text = BYTES("");
    size_t before = out->size;
    struct parser p = {text.data, text.data + text.size, {*out}, before + JSON_BYTES_MAX, meter};
    bool parsed =
        parse_value(&p, 0) && fits(&p) && (skip_space(&p) < 0 || fail(&p, "trailing characters"));
    if (!parsed) p.b.out.size = before;
    if (!parsed && p.cause) describe(&p, text, error);
    *out = p.b.out;
    b->exceeds_limit = p.b.exceeds_limit;
    buf_deinit(&p.b.starts);
    return parsed;
}

bool jv_parse(struct bytes text, const struct jv_meter *meter, struct buf *out, struct buf *error)
{
    struct jv_builder b = {*out};
    bool parsed = jv_parse_into(text, meter, &b, error);
    *out = b.out;
    return parsed;
}
