/* The state of an index in one anchor (rows.h), and the work that changes it: backfills, and the
 * preparation of splits. The state row is end:2, phase:1, fingerprint:4, and then documents, words,
 * failures and cursor as varints.
 *
 * Writes maintain the rows of their documents in every phase. A *page* brings the rows of other
 * documents up to date, so it may be repeated or lost without harm.
 *
 * The functions have no state, so any thread may call them. Those that return bool return false
 * once the view has had a cache miss or was refused. */
#ifndef SYNOD_REDIS_SEARCH_ANCHOR_H
#define SYNOD_REDIS_SEARCH_ANCHOR_H

#include "redis/search/rows.h"

/* The numbers are stored. */
enum row_kind { ROW_STATE, ROW_FORWARD, ROW_POSTING, ROW_CODE, ROW_FAILURE };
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
    uint64_t documents, words, failures;
};

/* ---- states (anchor.c) ---- */

/* Replaces `out` with the first ROW_HEAD bytes of a storage key. */
void anchor_put_head(struct buf *out, uint16_t anchor, uint32_t id, enum row_kind kind);
/* Reads the anchor that follows `a`. For the first, set a->end to the view's first slot. Returns
 * false after the last one too. */
bool anchor_next(struct index_rows *r, struct anchor *a);
/* Reads the anchor that has the documents of a slot. */
bool anchor_find(struct index_rows *r, uint16_t slot, struct anchor *out);
void anchor_store(struct index_rows *r, const struct anchor *a);

/* A set of blocks, each of which has ROWS_ANCHOR_SLOTS slots. No anchor spans two blocks. */
#define ANCHOR_NO_BLOCKS  0u
#define ANCHOR_ALL_BLOCKS UINT32_MAX
static inline uint32_t anchor_block_of(uint16_t slot)
{
    return 1u << slot / ROWS_ANCHOR_SLOTS;
}

/* Stores the states that are not stored yet, and begins a new backfill of these blocks. */
bool anchors_begin(struct index_rows *r, uint32_t blocks);
/* Declares the backfill of all anchors complete. It is meant for models of the rows in tests. */
bool anchors_mark_ready(struct index_rows *r);
/* Takes the next step towards a split at `slot`, and returns true if the rows permit the split.
 * Until then, pages must run. Unless `may_wait`, begins a new backfill instead of waiting. */
bool anchors_prepare_split(struct index_rows *r, uint16_t slot, bool may_wait);
/* Deletes all rows of the index. Its id must never be used again. */
bool anchors_trash(struct index_rows *r);

/* ---- changes of one document (rows.c) ---- */

/* The step from one forward row to the next. An empty row does not exist. */
struct rows_change {
    struct bytes key;
    uint16_t old_anchor, anchor;
    struct bytes old, forward;
    struct bytes codes; /* as in struct record_parts */
};

/* Computes the change that rows_refresh would write for a key of the anchor `a`. The result points
 * into `r`, `scratch` and o->key. */
bool rows_plan(struct index_rows *r, const struct anchor *a, const struct object *o,
               struct record_parts *scratch, struct rows_change *out);
static inline bool rows_change_is_empty(const struct rows_change *c)
{
    return c->old_anchor == c->anchor && bytes_equal(c->old, c->forward);
}
/* Estimates the CPU time of writing a change, in ns. */
uint64_t rows_change_cost(const struct rows_change *c);
/* Writes a change, whose bytes must not be borrowed from the view. Reads only state rows. */
bool rows_write(struct index_rows *r, const struct rows_change *c);

/* ---- pages (page.c) ---- */

struct index_page {
    uint32_t keys_max; /* input; 0 selects the default */
    /* Input and output: the lowest key that the first anchor in ANCHOR_CLEANING has not checked. */
    struct buf clean_from;
    struct buf changes;  /* private */
    struct buf advanced; /* private */
    uint32_t documents;  /* output: the number of changes */
};
void index_page_deinit(struct index_page *p);

/* Computes the next page of work. It only reads, and may take tens of milliseconds. */
bool index_page_read(struct index_rows *r, struct index_page *p);
/* Returns true if index_page_read found that all anchors are ready. */
static inline bool index_page_is_empty(const struct index_page *p)
{
    return !p->advanced.size;
}
/* Writes a page to a later state of the group. In between, the index's rows may have been changed
 * only by rows_refresh, and `refreshed` must return true for exactly those keys. */
bool index_page_write(struct index_rows *r, const struct index_page *p,
                      bool (*refreshed)(void *ctx, struct bytes key), void *ctx);

#endif
