/* The part of an index's rows that the core reads. An erasure must know whether an index may still
 * have the rows of deleted keys.
 *
 * An index's rows begin with an *anchor* slot instead of their document's slot. Their storage keys
 * start with anchor:2, KEYS_INDEX, the index's id:4 and an enum row_kind. Each anchor has a state
 * row: end:2, phase:1, fingerprint:4, and then the counts, the queue's numbers and the cursor as
 * varints. counts.arrays follows if it is known. Only the indexer
 * (indexer.h) knows the other rows.
 *
 * The functions have no state, so any thread may call them. */
#ifndef SYNOD_REDIS_INDEX_ANCHOR_ROW_H
#define SYNOD_REDIS_INDEX_ANCHOR_ROW_H

#include "base/buf.h"

#define ANCHOR_BLOCK_SLOTS 1024 /* no anchor spans a multiple of this */

struct index_counts {
    uint64_t documents, words; /* words: the sum of their lengths */
    uint64_t expiring;         /* documents with an expiry time */
    uint64_t failures;         /* documents that cannot be indexed */
    uint64_t too_large;        /* those of them that exceed a limit */
    uint64_t bytes;            /* of the documents' rows */
    uint64_t checksum;         /* the sum of the hashes of their postings */
    /* A bit for each field in which a JSON document has ever had several numbers.
     * ROWS_ARRAYS_KNOWN is set if that has been recorded since the anchor was empty. */
    uint64_t arrays;
    /* The rest is not stored. */
    uint64_t deferred;      /* entries of the queues */
    uint32_t slots_pending; /* slots that the backfill has not finished */
};
#define ROWS_ARRAYS_KNOWN 1u

/* The numbers are stored. */
enum row_kind {
    ROW_STATE,
    ROW_FORWARD,
    ROW_POSTING,
    ROW_CODE,
    ROW_FAILURE,
    ROW_TERMS,
    ROW_TOO_LARGE,
    ROW_QUEUE
};
#define ROW_HEAD 8 /* the bytes of a storage key up to and including its enum row_kind */

/* The numbers are stored. Searches wait during the last two phases. */
enum anchor_phase {
    ANCHOR_READY,
    ANCHOR_MOVING,   /* documents from the cursor on may have their rows in the previous anchor */
    ANCHOR_BUILDING, /* the rows of documents from the cursor on may be missing or wrong */
    ANCHOR_CLEANING, /* any row may be wrong, or belong to a deleted key or to another anchor */
};

struct anchor {
    uint16_t slot, end; /* the slots [slot, end) */
    uint16_t previous;  /* the slot of the previous anchor, in ANCHOR_MOVING */
    uint8_t phase;      /* enum anchor_phase */
    /* False if the state row is missing, or has another fingerprint. The phase and the cursor are
     * then those of a new backfill. */
    bool stored;
    uint64_t cursor; /* as in SCAN (redis/command/scan.h) */
    struct index_counts counts;
    struct {
        uint64_t first, end; /* the entries have the sequence numbers [first, end) */
        uint64_t bytes;      /* the sum of their queue_entry_bytes */
    } queue;
};

/* Replaces `out` with the first ROW_HEAD bytes of a storage key. */
void anchor_put_head(struct buf *out, uint16_t anchor, uint32_t id, enum row_kind kind);
/* Returns true if `row` is the storage key of a row of this kind, and sets its parts. */
bool anchor_parse_head(struct bytes row, enum row_kind kind, uint16_t *anchor, uint32_t *id);
/* Sets the counts and the queue of `a` from the value of a state row. Returns its fingerprint. */
uint32_t anchor_decode(struct bytes state, struct anchor *a);
/* Appends the value of the state row. */
void anchor_encode(const struct anchor *a, uint32_t fingerprint, struct buf *out);

#endif
