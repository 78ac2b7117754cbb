/* Keeps the rows of search indexes up to date at each group's leader (ext/search/README.md).
 * derive.c indexes or defers the keys that a write changes, and backfill.c indexes all others.
 * search.c follows the catalog, and usage.c the sizes of the rows and queues.
 *
 * The state here is only a cache of the group's rows, including the pending ones. It ends with the
 * leader's term. Threading: event loop only. */
#ifndef SYNOD_EXT_SEARCH_NODE_SEARCH_H
#define SYNOD_EXT_SEARCH_NODE_SEARCH_H

#include "node/core/feature.h"
#include "ext/search/node/code_cache.h"
#include "ext/search/anchor.h"
#include "ext/search/catalog_access.h"

extern const struct feature search_feature;
EXTENSION_DECLARE(features, search_feature);
#define FEATURE_SEARCH ((unsigned)FEATURE_ID(search_feature))

struct search_index {
    uint32_t id, fingerprint;
    int64_t dropped_ms;
    struct schema *schema; /* NULL if this release cannot parse the definition */
    bool unfinished;       /* an anchor may not be ready, or its queue may have entries */
    bool backfilling;      /* an anchor may not be ready */
    bool prefers_backfill; /* as in struct index_page, like the next field */
    struct buf clean_from;
    bool delays_split;               /* at the latest attempt, its queue was not empty */
    uint32_t owner;                  /* as in struct catalog_entry */
    uint64_t last_turn;              /* search_group.turns when its latest page began */
    uint64_t retry_at;               /* after a page that could not be read */
    struct buf anchors;              /* for usage.c */
    uint64_t row_bytes, queue_bytes; /* the sums over the anchors that are known so far */
};

struct search_node {
    struct list groups;  /* all struct search_group */
    struct list busy;    /* those whose backfill has work */
    struct list cursors; /* of FT.AGGREGATE (cursors.h) */
    uint32_t reads;      /* pages that are being read */
    bool purging;        /* SYNOD FT-PURGE is running */
    uint64_t purge_at;   /* the earliest time for the next one */
    struct code_caches *codes;
    struct posting_cache *postings;
    /* Scratch space for derive.c. */
    struct record_parts parts;
    struct index_rows rows;
    struct buf changed, sorted, concerned;
    uint64_t documents_backfilled, documents_deferred, restarts;
};

/* A group that this node leads, while its catalog has entries. */
struct search_group {
    struct list link, busy;
    struct group *group;
    struct search_index *index; /* in ascending order of ids */
    uint32_t count;
    struct buf prefixes;       /* for derive.c */
    uint64_t row_bytes;        /* of the indexes that have not been dropped */
    uint64_t draining_until;   /* a split waits for empty queues */
    uint64_t woken_at;         /* when the group last began to have work for pages */
    uint64_t turns;            /* pages that have begun */
    uint32_t next_owner;       /* the next page is for the first owner from this one on */
    struct backfill *backfill; /* the page in progress, or NULL */
    struct code_cache *codes;
    bool commits; /* the running command prepares or applies a cross-group transaction */
};

static inline struct search_node *search_node_of(const struct node *n)
{
    return n->feature[FEATURE_SEARCH];
}
static inline struct search_group *search_group_of(const struct group *g)
{
    return g->feature[FEATURE_SEARCH];
}
/* Returns true while a standby's steps may end within a value, so that no document may be read. */
static inline bool search_is_loading(const struct group *g)
{
    return shard_follow_epoch(g->shard) & FOLLOW_LOADING;
}

/* ---- derive.c ---- */

/* Returns the node's one struct index_rows, set up for writing to `v`. */
struct index_rows *search_rows(struct node *n, const struct search_index *x, struct view *v);
/* Call it after a change of s->index. */
void search_sort_prefixes(struct search_group *s);
bool search_delays_lock(struct group *g, uint8_t db, struct bytes key);
void search_derive(struct group *g, struct view *v, enum derive_mode mode, size_t room_bytes);

/* ---- posting_cache.c ---- */

/* `budget_bytes` is the node's memory budget, or 0. */
struct posting_cache *posting_cache_new(uint64_t budget_bytes);
void posting_cache_free(struct posting_cache *c);

/* ---- usage.c ---- */

/* Returns NULL if the catalog lacks the id. */
struct search_index *search_find_index(const struct search_group *s, uint32_t id);
void usage_written(struct search_group *s, struct bytes effects);
/* Learns the anchors that have not been written in this term from a page of the index. */
void usage_note_page(struct search_group *s, struct search_index *x, const struct index_page *p);
/* Call it after a change of s->index, or with `forgets` after a change of the group's slots. */
void usage_recount(struct search_group *s, bool forgets);
/* Which writes to an index's documents must wait until pages have shortened its queues. A
 * transaction normally waits before it locks them, because searches wait for its commit. */
enum queue_load { QUEUE_SHORT, QUEUE_DELAYS_WRITERS, QUEUE_DELAYS_COMMITS };
enum queue_load usage_queue_load(const struct search_group *s, const struct search_index *x);

/* ---- backfill.c ---- */

/* Makes pages check the index, without discarding the page in progress. */
void backfill_wake(struct search_group *s, struct search_index *x);
/* Discards the page in progress, and makes the backfill check the index `x`, which may be NULL.
 * Call it after a change of the indexes, of the group's slots or of an anchor's phase. */
void backfill_restart(struct search_group *s, struct search_index *x);
void backfill_stop(struct search_group *s);
void backfill_written(struct search_group *s, struct bytes effects);
bool backfill_end_iteration(struct node *n);

#endif
