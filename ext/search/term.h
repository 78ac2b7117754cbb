/* A *term* is the indexed form of one tag, word, number or point. Documents and queries build their
 * terms with these functions, so that both are normalized in the same way.
 *
 *   number      8 bytes that sort like the double
 *   point       its geohash, 8 bytes big-endian
 *   tag, word   its bytes and a zero. The bytes 0 and 1 are written as 1 1 and 1 2. A string that
 *               reaches TERM_TEXT_MAX bytes is cut there, and ends with 16 bytes of its SHA-256.
 *
 * No term of a field is a prefix of another. The functions have no state. */
#ifndef SYNOD_EXT_SEARCH_TERM_H
#define SYNOD_EXT_SEARCH_TERM_H

#include "redis/encoding/geohash.h"
#include "ext/search/schema.h"

#define TERM_TEXT_MAX 128
#define TERM_SIZE_MAX (TERM_TEXT_MAX + 16)

struct term {
    uint8_t size;
    uint8_t data[TERM_SIZE_MAX + 1];
};
static inline struct bytes term_bytes(const struct term *t)
{
    return bytes_of(t->data, t->size);
}
/* The terms in [lo, hi). The range is empty unless lo is below hi. */
struct term_range {
    struct term lo, hi;
};

/* Builds the term of a string that is already normalized: a word from text_next_word, its stem from
 * text_stem, or a tag from term_normalize_tag. */
void term_of_text(struct bytes text, struct term *out);
/* Replaces the contents of `out` with the tag, trimmed and folded as the field requires. */
void term_normalize_tag(const struct schema_field *f, struct bytes tag, struct buf *out);
void term_of_number(double number, struct term *out);
void term_of_point(struct geohash_point p, struct term *out);

/* Return the value of a term. A text is still escaped, and is cut at TERM_TEXT_MAX bytes. */
struct bytes term_text(struct bytes term);
double term_number(struct bytes term);
struct geohash_point term_point(struct bytes term);
/* Replaces the contents of `out` with the text of a term. Returns false if that was cut. */
bool term_unescape(struct bytes term, struct buf *out);

/* Parses a decimal number or an infinity. Returns false for anything else, such as NaN. */
bool term_parse_number(struct bytes text, double *out);
/* Parses "longitude,latitude". Returns false if it is malformed or outside the map. */
bool term_parse_point(struct bytes text, struct geohash_point *out);

/* Replaces `t` with a bound above every string that begins with it, and below all later terms. */
void term_skip_prefix(struct term *t);
/* Builds the range that has only this term. */
void term_range_of(const struct term *t, struct term_range *out);
/* Builds the range of the tags or words that begin with a normalized prefix. Returns false if the
 * prefix is longer than TERM_TEXT_MAX. */
bool term_range_of_prefix(struct bytes prefix, struct term_range *out);
void term_range_of_numbers(double min, bool min_excluded, double max, bool max_excluded,
                           struct term_range *out);
/* Builds ranges that contain all points of the shape, and others. Returns their number. */
unsigned term_ranges_of_shape(const struct geohash_shape *shape,
                              struct term_range out[GEOHASH_RANGES_MAX]);

#endif
