/* The rows of an index in one group, and the functions that read and maintain them. Rows begin with
 * an *anchor* slot instead of their document's slot, so that a lookup needs few seeks.
 *
 * The functions have no state, so any thread may call them. Those that return bool return false
 * once the view has had a cache miss or was refused. */
#ifndef SYNOD_REDIS_SEARCH_ROWS_H
#define SYNOD_REDIS_SEARCH_ROWS_H

#include "redis/search/record.h"

struct index_counts {
    uint64_t documents, words; /* words: the sum of record_length */
    uint64_t failures;         /* documents that are left out as RECORD_INVALID */
    uint32_t slots_pending;    /* slots that the backfill has not finished */
};

/* One index, opened on a view for the view's slots. */
struct index_rows {
    struct view *view;
    const struct schema *schema;
    uint32_t id;
    struct index_counts counts;
    struct buf anchors; /* private */
};

/* The caller must call rows_close, whatever the result. `s` must outlive `r`. */
bool rows_open(struct index_rows *r, struct view *v, const struct schema *s, uint32_t id);
void rows_close(struct index_rows *r);

/* Receives a document's key and the value of its row. Both are valid only during the call. It may
 * read from the view. Returns false to end the scan. */
typedef bool rows_each(void *ctx, struct bytes key, struct bytes value);

/* Sets *record to the record of a document, or to empty bytes if the index lacks the document. */
bool rows_get_record(struct index_rows *r, struct bytes key, struct bytes *record);
/* Visits each document once, with its record, in no particular order. */
bool rows_each_record(struct index_rows *r, rows_each *each, void *ctx);
/* Visits the postings of a field whose terms are in [lo, hi), with an empty value. A document
 * appears once for each of its terms in that range. */
bool rows_each_posting(struct index_rows *r, uint8_t field, struct bytes lo, struct bytes hi,
                       rows_each *each, void *ctx);
/* The same as rows_get_record and rows_each_record for the codes of a vector field. */
bool rows_get_code(struct index_rows *r, uint8_t field, struct bytes key, struct bytes *code);
bool rows_each_code(struct index_rows *r, uint8_t field, rows_each *each, void *ctx);

/* Writes the differences between a document's rows and `parts`, which is NULL if the document must
 * not be in the index. */
bool rows_update(struct index_rows *r, struct bytes key, const struct record_parts *parts);

#endif
