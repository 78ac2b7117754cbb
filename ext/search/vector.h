/* Vector fields: their int8 codes, and the search for the nearest vectors in one group. A code
 * carries its rounding error, which bounds the true distance, so a scan of the codes gives exact
 * results after reading only a few documents.
 *
 * Any thread may call the functions. */
#ifndef SYNOD_EXT_SEARCH_VECTOR_H
#define SYNOD_EXT_SEARCH_VECTOR_H

#include "ext/search/doc_set.h"
#include "ext/search/rows.h"

size_t vector_blob_bytes(const struct vector_spec *spec);
/* Convert a client's blob, or a JSON array, to spec->dimensions floats. They return false if its
 * size is wrong or an element is not a finite number. */
bool vector_from_blob(const struct vector_spec *spec, struct bytes blob, float *out);
bool vector_from_json(const struct vector_spec *spec, struct bytes array, float *out);
/* Appends the code of a vector. */
void vector_encode(const struct vector_spec *spec, const float *vector, struct buf *code);

struct vector_query {
    uint8_t field;
    const float *vector;
    uint64_t k;    /* the number of neighbours; UINT64_MAX for a range query */
    double radius; /* the largest distance; INFINITY for a KNN query */
    /* EF_RUNTIME, or 0. An approximate search ranks at least this many candidates exactly. */
    uint32_t shortlist;
    /* If not NULL, only the codes of these keys are candidates. */
    const struct doc_set *keys;
    /* If not NULL, the keys whose codes must be ignored, and those that are candidates without a
     * code. */
    const struct doc_set *stale, *unindexed;
    /* If not NULL, returns false for a document that must be skipped. It is called only for
     * documents that may belong to the result, and may read from the view. */
    bool (*accepts)(void *ctx, struct bytes key);
    /* Receives the result in ascending order of distance, and then of key. */
    void (*found)(void *ctx, struct bytes key, double distance);
    void *ctx;
};

/* Finds the documents with the nearest vectors. A document with several vectors in the field has
 * the distance of the nearest. Returns false after a cache miss or a refusal. No bytes that are
 * borrowed from the view may be used afterwards. */
bool vector_search(struct index_rows *r, const struct vector_query *q);

#endif
