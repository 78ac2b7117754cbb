/* The rows of an index in one group, and the functions that read and maintain them. Rows begin with
 * an *anchor* slot instead of their document's slot, so that a lookup needs few seeks. Each group's
 * first slot is an anchor, and so is each multiple of ROWS_ANCHOR_SLOTS. An anchor has the
 * documents of the slots up to the next one. After anchor:2 'i' index:4, a row's key continues:
 *
 *   0                   the anchor's state (anchor.h)
 *   1 key               the forward row: slot:2, the record (blob), and for each code field:1 and
 *                       its hash:8. A document that cannot be indexed has an empty record, which is
 *                       followed by the cause
 *   2 field:1 term key  a posting; its value is the term's size:1
 *   3 field:1 key       the code of a vector
 *   4 key               the cause for which a document cannot be indexed
 *
 * Invariant: a document's other rows, and its anchor's counts, follow from its forward row. The
 * forward rows match the documents while counts.slots_pending is 0.
 *
 * The functions have no state, so any thread may call them. Those that return bool return false
 * once the view has had a cache miss or was refused. */
#ifndef SYNOD_REDIS_SEARCH_ROWS_H
#define SYNOD_REDIS_SEARCH_ROWS_H

#include "redis/search/record.h"

#define ROWS_ANCHOR_SLOTS 1024
/* A document whose rows in one index would be larger cannot be indexed. */
#define ROWS_DOCUMENT_BYTES_MAX (4u << 20)

struct index_counts {
    uint64_t documents, words; /* words: the sum of record_length */
    uint64_t failures;         /* documents that cannot be indexed */
    uint32_t slots_pending;    /* slots that the backfill has not finished */
};

/* One index, opened on a view for the view's slots. */
struct index_rows {
    struct view *view;
    const struct schema *schema;
    uint32_t id;
    struct index_counts counts;                   /* as of rows_open */
    uint32_t fingerprint;                         /* the low half of schema_fingerprint */
    struct buf anchors, row, old, forward, terms; /* private */
};

/* The caller must call rows_close, whatever the result. `s` must outlive `r`. */
bool rows_open(struct index_rows *r, struct view *v, const struct schema *s, uint32_t id);
void rows_close(struct index_rows *r);

/* ---- reading ---- */

/* Receives a document's key and the value of its row. Both are valid only during the call. It may
 * read from the view. Returns false to end the scan. */
typedef bool rows_each(void *ctx, struct bytes key, struct bytes value);

/* Sets *record to the record of a document, or to empty bytes if the index lacks the document. */
bool rows_get_record(struct index_rows *r, struct bytes key, struct bytes *record);
/* Subtracts a document from r->counts, if it is in the view's slots. */
bool rows_discount(struct index_rows *r, struct bytes key);
/* Visits each document once, with its record, in no particular order. */
bool rows_each_record(struct index_rows *r, rows_each *each, void *ctx);
/* Like rows_each_record, but visits only the `count` lowest keys of each anchor. */
bool rows_first_records(struct index_rows *r, uint64_t count, rows_each *each, void *ctx);
/* Visits the postings of a field whose terms are in [lo, hi), with an empty value. A document
 * appears once for each of its terms in that range. No term may be a proper prefix of a bound, as
 * in a struct term_range. */
bool rows_each_posting(struct index_rows *r, uint8_t field, struct bytes lo, struct bytes hi,
                       rows_each *each, void *ctx);
/* The same as rows_get_record and rows_each_record for the codes of a vector field. */
bool rows_get_code(struct index_rows *r, uint8_t field, struct bytes key, struct bytes *code);
bool rows_each_code(struct index_rows *r, uint8_t field, rows_each *each, void *ctx);
/* Visits the documents that cannot be indexed, with the cause as text. */
bool rows_each_failure(struct index_rows *r, rows_each *each, void *ctx);
/* Returns true if `row` is the storage key of a code, and sets its parts. */
bool rows_parse_code(struct bytes row, uint16_t *anchor, uint32_t *id, uint8_t *field,
                     struct bytes *key);

/* ---- writing ---- */

/* These functions need only r->view, schema, id and fingerprint. They do not update the counts that
 * rows_open has read. */

/* Writes the differences between a document's rows and `parts`, which is NULL if the document must
 * not be in the index. Parts with an empty record mean that it cannot be indexed. */
bool rows_update(struct index_rows *r, struct bytes key, const struct record_parts *parts);
/* Like rows_update, for the key `o` as it is stored. It uses `scratch` for the record. Sets *exists
 * to whether the key is a document of the index. `o->key` must not be borrowed from the view. */
bool rows_refresh(struct index_rows *r, const struct object *o, struct record_parts *scratch,
                  bool *exists);

#endif
