/* A *record* is the indexed form of one document in one index: its tags, numbers, words with their
 * positions, coordinates and sort keys. It is the value of the document's forward row (rows.h). The
 * document's postings follow from it, and a query is a predicate on it.
 *
 * The functions have no state, so any thread may call them. */
#ifndef SYNOD_REDIS_SEARCH_RECORD_H
#define SYNOD_REDIS_SEARCH_RECORD_H

#include "redis/encoding/object.h"
#include "redis/search/schema.h"

enum record_result {
    RECORD_BUILT,
    RECORD_NONE,    /* the key is absent or has another type */
    RECORD_INVALID, /* a field has an unusable value, so the whole document is left out */
    RECORD_MISSED,  /* the view has had a cache miss or was refused */
};

/* The reusable result of record_build. A zeroed struct is ready for use. */
struct record_parts {
    struct buf record;
    struct buf codes; /* for each vector of the document, field:1 and its code (blob; vector.h) */
    struct buf error; /* after RECORD_INVALID, the field and the cause */
};
void record_parts_deinit(struct record_parts *p);

/* Indexes the key `o` of database 0. It leaves out the hash fields that expire before `now_ms`, so
 * 0 indexes the key as it is stored. Never writes to the view. */
enum record_result record_build(struct view *v, const struct schema *s, const struct object *o,
                                int64_t now_ms, struct record_parts *out);

/* Calls `each` for the record's distinct terms in ascending order of field and term. A *term* is
 * the part of a posting's storage key that identifies a value. No term of a field is a prefix of
 * another, and the terms of numbers sort like the numbers. */
void record_each_term(struct bytes record,
                      void (*each)(void *ctx, uint8_t field, struct bytes term), void *ctx);
/* Returns the number of indexed words, which is the document's length in BM25. */
uint32_t record_length(struct bytes record);
/* Returns the earliest expiry time of the key and its indexed fields in Unix ms, or -1. */
int64_t record_expire_ms(struct bytes record);

#endif
