/* The rows of an index in one group, and the functions that read and maintain them. Rows begin with
 * an *anchor* slot instead of their document's slot, so that a lookup needs few seeks. Each group's
 * first slot is an anchor, and so is each multiple of ROWS_ANCHOR_SLOTS. An anchor has the
 * documents of the slots up to the next one. After anchor:2 'i' index:4, a row's key continues:
 *
 *   0                       the anchor's state (anchor.h)
 *   1 key                   the forward row: slot:2, the record (blob), and for each code field:1,
 *                           number:2 and its hash:8. A document that cannot be indexed has an empty
 *                           record, which is followed by too_large:1 and the cause
 *   2 field:1 term key      a posting: the term's size:1, and for a word three varints (struct
 *                           posting)
 *   3 field:1 number:2 key  the code of a vector
 *   4 key                   the cause for which a document cannot be indexed
 *   5 field:1 key           the terms of a *detached* section, too long for the forward row
 *   6 key                   marks a document that is too large
 *   7 sequence:8            an entry of the anchor's queue (anchor.h)
 *
 * Invariant: a document's other rows, and its anchor's counts, follow from its forward row. The
 * forward rows match the documents while counts.slots_pending is 0. Both hold only for keys that
 * are not *deferred*, which means that a queue names them. Only the counts are always right.
 *
 * The functions have no state, so any thread may call them. Those that return bool return false
 * once the view has had a cache miss or was refused. */
#ifndef SYNOD_EXT_SEARCH_ROWS_H
#define SYNOD_EXT_SEARCH_ROWS_H

#include "ext/search/doc_set.h"
#include "ext/search/record.h"
#include "redis/index/anchor_row.h"

#define ROWS_ANCHOR_SLOTS ANCHOR_BLOCK_SLOTS

static inline uint64_t rows_array_bit(uint8_t field)
{
    return 2ull << field % 63;
}
/* Adds the counts of documents and rows, which may be negative modulo 2^64. */
void index_counts_add(struct index_counts *sum, const struct index_counts *c);
/* Adds a document with this result of record_build to `documents`, `words` and `failures`. */
void index_counts_add_record(struct index_counts *sum, enum record_result result,
                             struct bytes record);

/* One index, opened on a view for the view's slots. */
struct index_rows {
    struct view *view;
    const struct schema *schema;
    uint32_t id;
    struct index_counts counts; /* as of rows_open */
    uint32_t fingerprint;       /* the low half of schema_fingerprint */
    /* The rest is private. */
    struct buf anchors, row, end, record, forward, writes[2][2];
};

/* The caller must call rows_close, whatever the result. `s` must outlive `r`. */
bool rows_open(struct index_rows *r, struct view *v, const struct schema *s, uint32_t id);
void rows_close(struct index_rows *r);
/* Returns the anchor after `a`, or the first if `a` is NULL. Returns NULL after the last. */
const struct anchor *rows_next_anchor(const struct index_rows *r, const struct anchor *a);

/* ---- reading ---- */

/* Receives a document's key and the value of its row. Both are valid only during the call. It may
 * read from the view. Returns false to end the scan. */
typedef bool rows_each(void *ctx, struct bytes key, struct bytes value);

/* Sets *record to the record of a document, or to empty bytes if the index lacks the document. */
bool rows_get_record(struct index_rows *r, struct bytes key, struct bytes *record);
/* Replaces *record with one that has the terms of its detached sections, but only of the fields for
 * which `wanted` is true, if that is not NULL. The result is valid until the next call. */
bool rows_attach_terms(struct index_rows *r, struct bytes key, const bool *wanted,
                       struct bytes *record);
/* Subtracts the documents that are in the view's slots from r->counts, except for `bytes`. Calls
 * view_release_rows. */
bool rows_discount(struct index_rows *r, const struct doc_set *keys);
/* Visits the documents of an anchor in ascending order, or of all anchors if `a` is NULL, with
 * their records. */
bool rows_each_record(struct index_rows *r, const struct anchor *a, rows_each *each, void *ctx);

struct posting {
    struct bytes term, key;
    uint32_t frequency; /* as in struct record_term; always 1 outside TEXT fields */
    uint32_t positions; /* as in record_position_count */
    /* A lower bound of the number of words in the field. It is rounded down by at most an eighth,
     * so that a small edit of a long text rarely changes all its postings. */
    uint32_t length;
};

/* Keeps the results of rows_each_posting, which are much cheaper to read than rows. A name includes
 * the anchor's checksum, so an entry never becomes wrong. Any thread may call the functions. */
struct posting_cache {
    /* Appends the entry to `out`, or returns false if there is none. */
    bool (*get)(struct posting_cache *c, struct bytes name, struct buf *out);
    void (*put)(struct posting_cache *c, struct bytes name, struct bytes entry);
    size_t entry_bytes_max;
};

typedef bool rows_each_posting_fn(void *ctx, const struct posting *p);
/* Visits an anchor's postings of one field whose term, followed by the key, is in [lo, hi). They
 * come in order of term and key. `lo` and `hi` are not used once `each` has been called. */
bool rows_each_posting(struct index_rows *r, const struct anchor *a, uint8_t field, struct bytes lo,
                       struct bytes hi, bool reverse, rows_each_posting_fn *each, void *ctx);

/* The *name* of a vector is its number in the field:2 and the document's key. */
#define ROWS_VECTOR_NAME_HEAD 2
void rows_put_vector_name(struct buf *out, uint16_t number, struct bytes key);
/* Sets *code to the code of a vector, or to empty bytes if there is none. */
bool rows_get_code(struct index_rows *r, uint8_t field, struct bytes name, struct bytes *code);
/* Visits the codes of a vector field, with their names instead of keys. */
bool rows_each_code(struct index_rows *r, uint8_t field, rows_each *each, void *ctx);
/* Returns true if `row` is the storage key of a code, and sets its parts. */
bool rows_parse_code(struct bytes row, uint16_t *anchor, uint32_t *id, uint8_t *field,
                     struct bytes *name);

/* Visits the documents that cannot be indexed, with the cause as text. */
bool rows_each_failure(struct index_rows *r, rows_each *each, void *ctx);
/* Fills and seals two empty sets. `stale` gets the keys whose rows must be ignored: those that are
 * deferred, too large, or in `left_out`. `unindexed` gets those of them that must be read from
 * their documents instead, because they belong to this group and are not in `left_out`. */
bool rows_list_unindexed(struct index_rows *r, const struct doc_set *left_out,
                         struct doc_set *stale, struct doc_set *unindexed);

/* ---- writing ---- */

/* These functions need only r->view, schema, id and fingerprint. They do not update the counts that
 * rows_open has read. o->key must not be borrowed from the view. */

enum rows_outcome {
    ROWS_REFRESHED,
    ROWS_TOO_LARGE, /* the document has just become too large, and is recorded as such */
    ROWS_BUSY,      /* nothing was written, because the queue has postings of the key to write */
    ROWS_MISSED,
};
/* Writes the differences between the rows of the key `o` and its document as it is stored. */
enum rows_outcome rows_refresh(struct index_rows *r, const struct object *o,
                               struct record_parts *scratch);
/* Returns true if rows_refresh would find ROWS_TOO_LARGE because of the size of the values. */
bool rows_becomes_too_large(struct index_rows *r, const struct object *o,
                            struct record_parts *scratch);
/* Adds the key to its anchor's queue, so that a page refreshes its rows later. */
bool rows_defer(struct index_rows *r, const struct object *o);

#endif
