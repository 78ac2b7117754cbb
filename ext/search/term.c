#include "ext/search/term.h"
#include "ext/search/text.h"

#include <math.h>
#include <openssl/sha.h>
#include <stdlib.h>

#define SIGN_BIT         (UINT64_C(1) << 63)
#define NUMBER_BYTES_MAX 400 /* enough for any double without an exponent */

/* ---- strings ---- */

/* Writes as much of the escaped text as fits in TERM_TEXT_MAX bytes. Returns true if all fits. */
static bool put_escaped(struct bytes text, struct term *out)
{
    size_t size = 0, at = 0;
    for (; at < text.size && size < TERM_TEXT_MAX; at++) {
        uint8_t c = text.data[at];
        if (c <= 1) out->data[size++] = 1;
        out->data[size++] = c <= 1 ? (uint8_t)(c + 1) : c;
    }
    out->size = (uint8_t)(size < TERM_TEXT_MAX ? size : TERM_TEXT_MAX);
    return at == text.size && size <= TERM_TEXT_MAX;
}

void term_of_text(struct bytes text, struct term *out)
{
    (void)put_escaped(text, out);
    if (out->size < TERM_TEXT_MAX) {
        out->data[out->size++] = 0;
        return;
    }
    uint8_t digest[SHA256_DIGEST_LENGTH];
    (void)SHA256(text.data, text.size, digest);
    memcpy(out->data + TERM_TEXT_MAX, digest, TERM_SIZE_MAX - TERM_TEXT_MAX);
    out->size = TERM_SIZE_MAX;
}

struct bytes term_text(struct bytes term)
{
    return bytes_of(term.data, term.size > TERM_TEXT_MAX ? TERM_TEXT_MAX : term.size - 1);
}

void term_normalize_tag(const struct schema_field *f, struct bytes tag, struct buf *out)
{
    buf_clear(out);
    if (f->case_sensitive)
        buf_append_bytes(out, text_trim(tag));
    else
        text_fold(text_trim(tag), out);
}

/* ---- numbers and points ---- */

static void term_of_u64(uint64_t value, struct term *out)
{
    be64_put(out->data, value);
    out->size = 8;
}

static uint64_t number_rank(double number)
{
    uint64_t bits;
    memcpy(&bits, &number, sizeof bits);
    if (bits == SIGN_BIT) bits = 0; /* -0 equals 0 */
    return bits & SIGN_BIT ? ~bits : bits | SIGN_BIT;
}

void term_of_number(double number, struct term *out)
{
    term_of_u64(number_rank(number), out);
}

bool term_unescape(struct bytes term, struct buf *out)
{
    struct bytes text = term_text(term);
    buf_clear(out);
    for (size_t i = 0; i < text.size; i++)
        buf_u8(out, text.data[i] == 1 && i + 1 < text.size ? text.data[++i] - 1 : text.data[i]);
    return term.size <= TERM_TEXT_MAX;
}

double term_number(struct bytes term)
{
    uint64_t rank = be64_get(term.data), bits = rank & SIGN_BIT ? rank ^ SIGN_BIT : ~rank;
    double number;
    memcpy(&number, &bits, sizeof number);
    return number;
}

void term_of_point(struct geohash_point p, struct term *out)
{
    term_of_u64(geohash_encode(p, GEOHASH_LATITUDE_MAX), out);
}

struct geohash_point term_point(struct bytes term)
{
    return geohash_decode(be64_get(term.data));
}

bool term_parse_number(struct bytes text, double *out)
{
    char copy[NUMBER_BYTES_MAX + 1], *end;
    int64_t integer;
    if (bytes_to_i64(text, &integer)) {
        *out = (double)integer;
        return true;
    }
    if (!text.size || text.size > NUMBER_BYTES_MAX || text.data[0] <= ' ') return false;
    memcpy(copy, text.data, text.size);
    copy[text.size] = 0;
    *out = strtod(copy, &end);
    return end == copy + text.size && !isnan(*out) && !strpbrk(copy, "xX");
}

bool term_parse_point(struct bytes text, struct geohash_point *out)
{
    if (!text.size || text.size > NUMBER_BYTES_MAX) return false;
    text = text_trim(text);
    const uint8_t *comma = memchr(text.data, ',', text.size);
    if (!comma) comma = memchr(text.data, ' ', text.size);
    if (!comma) return false;
    size_t size = (size_t)(comma - text.data);
    return term_parse_number(text_trim(bytes_of(text.data, size)), &out->longitude) &&
           term_parse_number(text_trim(bytes_of(comma + 1, text.size - size - 1)),
                             &out->latitude) &&
           fabs(out->longitude) <= GEOHASH_LONGITUDE_MAX &&
           fabs(out->latitude) <= GEOHASH_LATITUDE_MAX;
}

/* ---- ranges ---- */

void term_skip_prefix(struct term *t)
{
    while (t->size && t->data[t->size - 1] == 0xff) t->size--;
    if (t->size) {
        t->data[t->size - 1]++;
    } else {
        t->size = sizeof t->data;
        memset(t->data, 0xff, sizeof t->data);
    }
}

/* A storage key has more bytes after its term. */
static void end_after_lo(struct term_range *r)
{
    r->hi = r->lo;
    term_skip_prefix(&r->hi);
}

void term_range_of(const struct term *t, struct term_range *out)
{
    out->lo = *t;
    end_after_lo(out);
}

bool term_range_of_prefix(struct bytes prefix, struct term_range *out)
{
    if (!put_escaped(prefix, &out->lo)) return false;
    end_after_lo(out);
    return true;
}

void term_range_of_numbers(double min, bool min_excluded, double max, bool max_excluded,
                           struct term_range *out)
{
    term_of_u64(number_rank(min) + min_excluded, &out->lo);
    term_of_u64(number_rank(max) + !max_excluded, &out->hi);
}

unsigned term_ranges_of_shape(const struct geohash_shape *shape,
                              struct term_range out[GEOHASH_RANGES_MAX])
{
    struct geohash_range cells[GEOHASH_RANGES_MAX];
    unsigned count = geohash_cover(shape, cells);
    for (unsigned i = 0; i < count; i++) {
        term_of_u64(cells[i].from, &out[i].lo);
        term_of_u64(cells[i].to, &out[i].hi);
    }
    return count;
}
