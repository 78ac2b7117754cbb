/* A *record* is the indexed form of one document in one index: its tags, numbers, words with their
 * positions, coordinates and sort keys. It is the value of the document's forward row (rows.h). The
 * document's postings follow from it, and a query is a predicate on it.
 *
 *   length (varint), expire_ms + 1 (varint), and for each field that has a value, in order:
 *     field:1, and a blob that is the field's *section*:
 *       flags:1, the number of words (varint), and the source's hash:8 if the flags say so
 *       sort key: 0 if it must be read from the document, or its size + 1 (varint) and its bytes
 *       for each term in ascending order: term (blob), frequency (varint), positions (blob)
 *
 * Words and stems share their terms, so a word that is its own stem has only one posting.
 *
 * The functions have no state, so any thread may call them. */
#ifndef SYNOD_EXT_SEARCH_RECORD_H
#define SYNOD_EXT_SEARCH_RECORD_H

#include "redis/encoding/object.h"
#include "base/key_table.h"
#include "ext/search/term.h"
#include "ext/search/text.h"

/* A document is too large if its indexed values exceed this size. Each value counts 8 bytes more,
 * and a vector has one byte for each dimension. Every posting repeats the key, so the limit shrinks
 * in proportion for a key above RECORD_LONG_KEY_BYTES. */
#define RECORD_SOURCE_BYTES_MAX (2u << 20)
#define RECORD_LONG_KEY_BYTES   128
/* It is also too large if evaluating its JSON paths has a higher estimated cost than this, */
#define RECORD_SCAN_NS_MAX 60000000
/* or if its record exceeds this size, because a change between two records must fit a log entry. */
#define RECORD_BYTES_MAX (12u << 20)
/* The distance between the positions of words in different elements of a JSON array. */
#define RECORD_POSITION_GAP 100

enum record_result {
    RECORD_BUILT,
    RECORD_NONE,      /* the key is absent or has another type */
    RECORD_INVALID,   /* a field has an unusable value, so the whole document is left out */
    RECORD_TOO_LARGE, /* the document exceeds a limit above */
    RECORD_MISSED,    /* the view has had a cache miss or was refused */
};

/* The reusable result of record_build. A zeroed struct is ready for use. */
struct record_parts {
    struct buf record;
    /* For each vector of the document: field:1, its number in the field:2, and its code (blob;
     * vector.h). */
    struct buf codes;
    struct buf error; /* after RECORD_INVALID or RECORD_TOO_LARGE, the cause */
    /* The rest is private. */
    struct key_table terms;
    struct buf values, uses, occurrences, order, word, sort_key, section, positions;
    struct text_stemmer stemmer;
};
void record_parts_deinit(struct record_parts *p);

/* Indexes the key `o` of database 0. It leaves out the hash fields that expire before `now_ms`, so
 * 0 indexes the key as it is stored. Never writes to the view. */
enum record_result record_build(struct view *v, const struct schema *s, const struct object *o,
                                int64_t now_ms, struct record_parts *out);

/* Like record_build for the key as it is stored, but copies the sections of the record `old` whose
 * values have not changed, even detached ones. `old` may be empty. A section is copied only if it
 * was built with the same `fingerprint` (schema_fingerprint). */
enum record_result record_rebuild(struct view *v, const struct schema *s, const struct object *o,
                                  struct bytes old, uint32_t fingerprint, struct record_parts *out);
/* Returns true if a document's values are too large. Reads them, but splits none into words. */
bool record_is_too_large(struct view *v, const struct schema *s, const struct object *o,
                         struct record_parts *scratch);

/* The section of this field has the value of the index's SCORE_FIELD as its sort key. */
#define RECORD_SCORE_FIELD 254
/* A record that expires has a posting in this field: record_expire_ms, 8 bytes big-endian. */
#define RECORD_EXPIRY_FIELD 255

struct record_section {
    uint8_t field;
    bool detached; /* the terms are stored elsewhere (rows.h), and `terms` is empty */
    bool verbatim; /* the sort key is the value that a client loads from the document */
    uint32_t words;
    uint64_t source_hash;  /* 0 if the values are short */
    struct bytes sort_key; /* its data is NULL if the key must be read from the document */
    struct bytes terms;    /* for record_next_term */
};
/* Returns a reader for record_next_section, which returns false at the end. */
struct reader record_sections(struct bytes record);
bool record_next_section(struct reader *sections, struct record_section *out);
/* Returns false if the field has no value. */
bool record_find_section(struct bytes record, uint8_t field, struct record_section *out);
/* To copy a record with changes, append its head, and then each section. */
void record_put_head(struct buf *out, uint32_t length, int64_t expire_ms);
void record_put_section(struct buf *out, const struct record_section *s);

/* Returns the document's own score from 0 to 1, by which its BM25 score is multiplied. */
double record_score(struct bytes record, const struct schema *s);
/* Returns the number of indexed words, which is the document's length in BM25. */
uint32_t record_length(struct bytes record);
/* Returns the earliest expiry time of the key and its indexed fields in Unix ms, or -1. */
int64_t record_expire_ms(struct bytes record);

/* Returns true if the document has a value other than null in the field, such as a vector. */
bool record_has_field(struct bytes record, uint8_t field);

/* One term of a field. A *term* is the part of a posting's storage key that identifies a value
 * (term.h). A stemmed query word matches if the term of its stem exists. A verbatim
 * word, a prefix and a phrase match only terms that have positions. */
struct record_term {
    struct bytes term;
    /* The number of values that equal the term, plus the other words that have it as their stem. */
    uint32_t frequency;
    /* In a TEXT field, the positions of the words that equal the term, as varints: each is the
     * distance from the previous one, or from 0. Words count from 1 in each field, and stop words
     * do not count. */
    struct bytes positions;
};
/* Returns a reader of the field's terms for record_next_term, which visits them in ascending order
 * and returns false at the end. */
struct reader record_terms(struct bytes record, uint8_t field);
bool record_next_term(struct reader *terms, struct record_term *out);
/* Returns the number of positions, which is the frequency of the unstemmed word. */
uint32_t record_position_count(const struct record_term *t);

/* Appends bytes that sort like the first value of a field: the term of a number, or else the whole
 * string, which is folded if the field is SORTABLE without UNF. Only a long string is read from the
 * document `key` in the view `documents`. Returns false if the field has no value, or after a cache
 * miss or a refusal. */
bool record_sort_key(struct bytes record, const struct schema *s, uint8_t field,
                     struct view *documents, struct bytes key, struct buf *out);

#endif
