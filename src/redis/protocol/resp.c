#include "redis/protocol/resp.h"
#include "base/assert.h"
#include "base/mem.h"

#include <ctype.h>

#define NUMBER_LINE_MAX 32 /* a longer line cannot be a type byte, a number and CR LF */

void resp_args_deinit(struct resp_args *a)
{
    mem_free(a->v);
    mem_free(a->spans);
    buf_deinit(&a->scratch);
    *a = (struct resp_args){0};
}

void resp_reset(struct resp_args *a)
{
    a->count = 0;
    a->error = NULL;
    a->want = 0;
    a->at = 0;
    a->expected = a->have = 0;
}

/* ---- length lines ---- */

enum line { LINE_WHOLE, LINE_PART, LINE_BAD, LINE_LONG };

/* Parses the decimal number at `p`, which CR LF terminates. Sets *next to the byte after the LF. */
static inline enum line take_number(const uint8_t *p, const uint8_t *end, int64_t *v,
                                    const uint8_t **next)
{
    /* fast paths: most numbers have one digit, and most lengths of keys have two */
    if (end - p >= 3 && p[1] == '\r' && p[2] == '\n') {
        *v = p[0] - '0';
        *next = p + 3;
        return *v >= 0 && *v <= 9 ? LINE_WHOLE : LINE_BAD;
    }
    if (end - p >= 4 && p[2] == '\r' && p[3] == '\n' && p[0] >= '1' && p[0] <= '9') {
        *v = (p[0] - '0') * 10 + p[1] - '0';
        *next = p + 4;
        if (p[1] >= '0' && p[1] <= '9') return LINE_WHOLE;
    }
    size_t left = (size_t)(end - p), max = left < NUMBER_LINE_MAX ? left : NUMBER_LINE_MAX;
    const uint8_t *cr = max ? memchr(p, '\r', max) : NULL;
    if (!cr) return left < NUMBER_LINE_MAX ? LINE_PART : LINE_LONG;
    if (cr + 1 == end) return LINE_PART;
    *next = cr + 2;
    return cr[1] == '\n' && bytes_to_i64(bytes_of(p, (size_t)(cr - p)), v) ? LINE_WHOLE : LINE_BAD;
}

/* ---- arrays of bulk strings ---- */

static int64_t protocol_error(struct resp_args *a, const char *error)
{
    resp_reset(a);
    a->error = error;
    return -1;
}

static int64_t bad_type(struct resp_args *a, uint8_t got)
{
    buf_clear(&a->scratch);
    buf_printf(&a->scratch, "Protocol error: expected '$', got '%c'", isprint(got) ? got : '?');
    buf_u8(&a->scratch, 0);
    return protocol_error(a, (const char *)a->scratch.data);
}

static void args_grow(struct resp_args *a)
{
    a->capacity = a->capacity ? 2 * a->capacity : 16;
    a->v = mem_realloc(a->v, a->capacity * sizeof *a->v);
}

/* Saves the arguments from index `first` on as offsets, because the input may move before the rest
 * of the request arrives. Returns 0. */
static int64_t suspend(struct resp_args *a, struct bytes in, uint32_t first, uint32_t have,
                       size_t at, size_t want)
{
    if (a->span_capacity < have) {
        uint32_t capacity = a->span_capacity ? a->span_capacity : 16;
        while (capacity < have) capacity *= 2;
        a->spans = mem_realloc(a->spans, capacity * sizeof *a->spans);
        a->span_capacity = capacity;
    }
    for (uint32_t i = first; i < have; i++)
        a->spans[i] = (struct resp_span){(size_t)(a->v[i].data - in.data), a->v[i].size};
    a->have = have;
    a->at = at;
    a->want = want;
    return 0;
}

/* Completes a request: converts the `resumed` arguments saved by earlier calls back into pointers,
 * and returns the request's size. */
static int64_t finish(struct resp_args *a, struct bytes in, uint32_t resumed, size_t at)
{
    for (uint32_t i = 0; i < resumed; i++)
        a->v[i] = bytes_of(in.data + a->spans[i].at, a->spans[i].size);
    a->count = a->expected;
    a->at = 0;
    a->expected = a->have = 0;
    return (int64_t)at;
}

/* Parses "*<count>\r\n". Returns 1 on success, or else the result for resp_parse (0 or -1). */
static int64_t parse_header(struct resp_args *a, struct bytes in)
{
    const uint8_t *next;
    int64_t count;

    switch (take_number(in.data + 1, in.data + in.size, &count, &next)) {
    case LINE_PART: a->want = in.size + 1; return 0;
    case LINE_LONG: return protocol_error(a, "Protocol error: too big mbulk count string");
    case LINE_BAD: return protocol_error(a, "Protocol error: invalid multibulk length");
    case LINE_WHOLE: break;
    }
    if (count > INT32_MAX) return protocol_error(a, "Protocol error: invalid multibulk length");
    if (count > RESP_ARGS_MAX)
        return protocol_error(a, "Protocol error: too many arguments (the limit is 1048576)");
    a->at = (size_t)(next - in.data);
    a->expected = count > 0 ? (uint32_t)count : 0;
    return 1;
}

static int64_t parse_bulks(struct resp_args *a, struct bytes in)
{
    const uint8_t *p = in.data + a->at, *end = in.data + in.size, *body;
    const uint32_t resumed = a->have;
    uint32_t have = resumed;
    int64_t size;

    for (; have < a->expected; have++) {
        if (p == end) return suspend(a, in, resumed, have, in.size, in.size + 6);
        if (*p != '$') return bad_type(a, *p);
        switch (take_number(p + 1, end, &size, &body)) {
        case LINE_PART: return suspend(a, in, resumed, have, (size_t)(p - in.data), in.size + 1);
        case LINE_LONG: return protocol_error(a, "Protocol error: too big bulk count string");
        case LINE_BAD: return protocol_error(a, "Protocol error: invalid bulk length");
        case LINE_WHOLE: break;
        }
        if (size < 0) return protocol_error(a, "Protocol error: invalid bulk length");
        if (size > RESP_BULK_MAX)
            return protocol_error(a, "Protocol error: invalid bulk length (the limit is 32 MiB)");
        size_t whole = (size_t)(body - in.data) + (size_t)size + 2;
        if (whole > RESP_REQUEST_MAX)
            return protocol_error(a, "Protocol error: too big request (the limit is 64 MiB)");
        if (whole > in.size) return suspend(a, in, resumed, have, (size_t)(p - in.data), whole);
        if (have == a->capacity) args_grow(a);
        a->v[have] = bytes_of(body, (size_t)size);
        p = body + size + 2;
        if (p[-2] != '\r' || p[-1] != '\n')
            return protocol_error(a, "Protocol error: invalid bulk length");
    }
    return finish(a, in, resumed, (size_t)(p - in.data));
}

/* ---- inline commands ---- */

static int hex_digit(uint8_t c)
{
    if (c >= '0' && c <= '9') return c - '0';
    c |= 0x20;
    return c >= 'a' && c <= 'f' ? c - 'a' + 10 : -1;
}

/* Decodes one escape sequence in a double-quoted word. `p` points after the backslash. Returns the
 * number of bytes consumed. */
static size_t unescape(const uint8_t *p, const uint8_t *end, struct buf *out)
{
    static const char from[] = "nrtba", to[] = "\n\r\t\b\a";

    if (end - p >= 3 && *p == 'x' && hex_digit(p[1]) >= 0 && hex_digit(p[2]) >= 0) {
        buf_u8(out, (uint8_t)(hex_digit(p[1]) << 4 | hex_digit(p[2])));
        return 3;
    }
    const char *known = strchr(from, *p);
    buf_u8(out, known && *p ? (uint8_t)to[known - from] : *p);
    return 1;
}

/* Decodes a quoted word. `p` points after the opening quote. Returns the position after the closing
 * quote, or NULL if that quote is missing or is followed by anything but whitespace. */
static const uint8_t *take_quoted(const uint8_t *p, const uint8_t *end, uint8_t quote,
                                  struct buf *out)
{
    while (p < end && *p != quote) {
        if (*p == '\\' && p + 1 < end && quote == '"') {
            p++;
            p += unescape(p, end, out);
        } else if (*p == '\\' && p + 1 < end && p[1] == '\'') {
            buf_u8(out, '\'');
            p += 2;
        } else {
            buf_u8(out, *p++);
        }
    }
    if (p == end) return NULL;
    p++;
    return p == end || isspace(*p) ? p : NULL;
}

/* Decodes one word like Redis's sdssplitargs: a quote may open anywhere in the word, and the
 * closing quote ends the word. */
static const uint8_t *take_word(const uint8_t *p, const uint8_t *end, struct buf *out)
{
    while (p < end && !isspace(*p)) {
        if (*p == '"' || *p == '\'') return take_quoted(p + 1, end, *p, out);
        buf_u8(out, *p++);
    }
    return p;
}

static int64_t parse_inline(struct resp_args *a, struct bytes in)
{
    const uint8_t *newline = memchr(in.data + a->at, '\n', in.size - a->at);
    size_t size = newline ? (size_t)(newline - in.data) : in.size;

    if (size > RESP_INLINE_MAX) return protocol_error(a, "Protocol error: too big inline request");
    if (!newline) {
        a->at = in.size;
        a->want = in.size + 1;
        return 0;
    }
    const uint8_t *p = in.data, *end = newline;
    if (end > p && end[-1] == '\r') end--;
    const uint8_t *nul = p < end ? memchr(p, 0, (size_t)(end - p)) : NULL;
    if (nul) end = nul; /* Redis treats the line as a C string */

    buf_clear(&a->scratch);
    /* Reserve the line's size now, so that the buffer cannot move while arguments point into it. */
    (void)buf_reserve(&a->scratch, size);
    a->count = 0;
    for (;;) {
        while (p < end && isspace(*p)) p++;
        if (p == end) break;
        size_t start = a->scratch.size;
        p = take_word(p, end, &a->scratch);
        if (!p) return protocol_error(a, "Protocol error: unbalanced quotes in request");
        if (a->count == a->capacity) args_grow(a);
        a->v[a->count++] = bytes_of(a->scratch.data + start, a->scratch.size - start);
    }
    ASSERT(a->scratch.size <= size);
    a->at = 0;
    return (int64_t)size + 1;
}

int64_t resp_parse(struct resp_args *a, struct bytes in)
{
    ASSERT(a->at <= in.size);
    if (in.size == 0) {
        a->want = 1;
        return 0;
    }
    if (in.data[0] != '*') return parse_inline(a, in);
    if (a->expected == 0) {
        int64_t known = parse_header(a, in);
        if (known != 1) return known;
    }
    return parse_bulks(a, in);
}

/* ---- discarding a request ---- */

size_t resp_skip_begin(struct resp_skip *s, struct resp_args *a)
{
    ASSERT(a->have < a->expected);
    size_t at = a->at;
    *s = (struct resp_skip){.args = a->expected - a->have};
    resp_args_deinit(a);
    return at;
}

int64_t resp_skip(struct resp_skip *s, struct bytes in)
{
    const uint8_t *p = in.data, *end = in.data + in.size;
    while (s->args && p < end) {
        if (s->bytes > 2) {
            size_t size = s->bytes - 2 < (size_t)(end - p) ? s->bytes - 2 : (size_t)(end - p);
            p += size;
            s->bytes -= (uint32_t)size;
        } else if (s->bytes) {
            if (*p++ != (s->bytes == 2 ? '\r' : '\n')) return -1;
            s->args -= --s->bytes == 0;
        } else {
            const uint8_t *body;
            int64_t size;
            enum line line = *p == '$' ? take_number(p + 1, end, &size, &body) : LINE_BAD;
            if (line == LINE_PART) break;
            if (line != LINE_WHOLE || size < 0 || size > RESP_BULK_MAX) return -1;
            p = body;
            s->bytes = (uint32_t)size + 2;
        }
    }
    return p - in.data;
}
