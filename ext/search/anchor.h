/* The state of an index in one anchor (rows.h), and the work that changes it: backfills, queues,
 * and the preparation of splits. The core knows the state row (redis/index/anchor_row.h).
 *
 * In every phase, a write either maintains the rows of its documents, or adds their keys to the
 * anchor's *queue*. A *page* brings the rows of other documents, or of queued keys, up to date. It
 * may be repeated or lost without harm. If a document's postings are too many for one page, the
 * page puts them at the front of the queue, and the next pages write them.
 *
 * The functions have no state, so any thread may call them. Those that return bool return false
 * once the view has had a cache miss or was refused. */
#ifndef SYNOD_EXT_SEARCH_ANCHOR_H
#define SYNOD_EXT_SEARCH_ANCHOR_H

#include "ext/search/rows.h"

/* ---- states (anchor.c) ---- */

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
enum split_readiness { SPLIT_READY, SPLIT_AWAITS_PAGES, SPLIT_AWAITS_EMPTY_QUEUE };
/* Takes the next step towards a split at `slot`, and returns whether the rows permit the split.
 * Until then, pages must run. Unless `may_wait`, begins a new backfill instead of waiting. */
enum split_readiness anchors_prepare_split(struct index_rows *r, uint16_t slot, bool may_wait);
/* Deletes all rows of the index. Its id must never be used again. */
bool anchors_trash(struct index_rows *r);

/* ---- queues (anchor.c) ---- */

/* It is stored as the key (blob), slot:2, bytes (varint) and the postings. */
struct queue_entry {
    struct bytes key;
    uint16_t slot;
    uint64_t bytes;        /* the size of the document or of the postings, as a measure of work */
    struct bytes postings; /* as in struct rows_change; empty if the key must be refreshed */
};
struct queue_entry queue_entry_of(struct bytes value);
/* Returns the entry's weight in its queue. A deleted key has a weight too. */
static inline uint64_t queue_entry_bytes(const struct queue_entry *e)
{
    return 256 + e->key.size + e->bytes;
}
/* Reads the first entry, which is borrowed from the view. Returns false if there is none. */
bool queue_peek(struct index_rows *r, const struct anchor *a, struct queue_entry *out);
/* These change `a`, which the caller must then store. Postings go to the front, and keys to the
 * back. `bytes` is the weight of the removed entries. */
void queue_push(struct index_rows *r, struct anchor *a, const struct queue_entry *e);
void queue_pop(struct index_rows *r, struct anchor *a, uint64_t entries, uint64_t bytes);

/* ---- the rows of one document (rows.c, rows_write.c) ---- */

/* The parts of a forward row. All are empty if the row does not exist. */
struct forward {
    struct bytes row, record;
    struct bytes hashes; /* of the codes */
    struct bytes cause;  /* if the record is empty */
    bool too_large;
};
struct forward forward_of(struct bytes row);
/* Adds a document to counts other than `bytes`, or subtracts it if `sign` is -1. */
void forward_count(const struct forward *f, int sign, struct index_counts *counts);
/* Reads the row whose storage key ends with `name` and `key`. Returns true if it was found. */
bool anchor_get_row(struct index_rows *r, uint16_t anchor, enum row_kind kind, struct bytes name,
                    struct bytes key, struct bytes *value);

/* The writes that take one anchor from a document's old rows to its new ones. Each write in the two
 * lists is kind:1, and the row's name and value as blobs. An empty value deletes the row. */
struct rows_change {
    struct bytes key;
    uint16_t anchor;
    struct bytes rows;     /* empty if nothing changes */
    struct bytes postings; /* and codes; they may be written later */
    struct index_counts counts;
    uint64_t write_ns; /* the estimated CPU time of all writes */
};

/* Computes what rows_refresh would write for a key of the anchor `a`. The first change removes the
 * document from the previous anchor. The results point into `r` and o->key. */
bool rows_plan(struct index_rows *r, const struct anchor *a, const struct object *o,
               struct record_parts *scratch, struct rows_change out[2]);
/* Computes the change that removes the document with the forward row `row`. */
bool rows_plan_removal(struct index_rows *r, uint16_t anchor, struct bytes key, struct bytes row,
                       struct rows_change *out);
/* Writes a change, whose bytes must not be borrowed from the view. Queues its postings if it would
 * take more than `write_ns_max`. Reads only state rows. */
bool rows_write(struct index_rows *r, const struct rows_change *c, uint64_t write_ns_max);
/* Writes one list of a change. */
void rows_write_list(struct index_rows *r, uint16_t anchor, struct bytes key, struct bytes list);

/* ---- pages (page.c) ---- */

struct index_page {
    /* Inputs. */
    uint32_t keys_max;     /* 0 means no limit */
    uint64_t write_ns_max; /* the estimated time of index_page_write, at which the page is full */
    bool prefers_backfill; /* to queued keys */
    /* Input and output: the lowest key that the first anchor in ANCHOR_CLEANING has not checked. */
    struct buf clean_from;
    /* Outputs. */
    struct buf anchors; /* all struct anchor, before the page */
    bool backfilling;   /* one of them is not ready */
    uint32_t documents; /* the number of changed documents */
    int64_t growth_bytes;
    struct buf changes, advanced; /* private */
};
void index_page_deinit(struct index_page *p);

/* Computes the next page of work. It only reads, and may take tens of milliseconds. */
bool index_page_read(struct index_rows *r, struct index_page *p);
/* Returns true if index_page_read found no work. */
static inline bool index_page_is_empty(const struct index_page *p)
{
    return !p->advanced.size;
}
/* Writes a page to a later state of the group. In between, the index's rows may have been changed
 * only by rows_refresh and rows_defer. `refreshed` must return true for exactly the keys of the
 * former. */
bool index_page_write(struct index_rows *r, const struct index_page *p,
                      bool (*refreshed)(void *ctx, struct bytes key), void *ctx);

#endif
