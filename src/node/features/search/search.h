/* Keeps the rows of search indexes up to date at each group's leader (docs/internals/search.md).
 * derive.c indexes the keys that a write changes, backfill.c indexes all others, and search.c
 * follows the catalog.
 *
 * The state here is only a cache of the group's rows, including the pending ones. It ends with the
 * leader's term. Threading: event loop only. */
#ifndef SYNOD_NODE_FEATURES_SEARCH_SEARCH_H
#define SYNOD_NODE_FEATURES_SEARCH_SEARCH_H

#include "node/features/features.h"
#include "node/features/search/code_cache.h"
#include "redis/search/anchor.h"
#include "redis/search/catalog.h"

struct search_index {
    uint32_t id, fingerprint;
    int64_t dropped_ms;
    struct schema *schema; /* NULL if this release cannot parse the definition */
    bool unfinished;       /* an anchor may not be ready */
    struct buf clean_from; /* as in struct index_page */
};

struct search_node {
    struct list groups; /* all struct search_group */
    struct list busy;   /* those whose backfill has work */
    uint32_t reads;     /* pages that are being read */
    bool purging;       /* SYNOD FT-PURGE is running */
    uint64_t purge_at;  /* the earliest time for the next one */
    struct code_caches *codes;
    /* Scratch space for derive.c. */
    struct record_parts parts;
    struct index_rows rows;
    struct buf changed, sorted;
    uint64_t documents_backfilled, restarts;
};

/* A group that this node leads, while its catalog has entries. */
struct search_group {
    struct list link, busy;
    struct group *group;
    struct search_index *index;
    uint32_t count;
    uint32_t turn;             /* the index whose page comes next */
    struct backfill *backfill; /* the page in progress, or NULL */
    struct code_cache *codes;
};

static inline struct search_node *search_node_of(const struct node *n)
{
    return n->feature[FEATURE_SEARCH];
}
static inline struct search_group *search_group_of(const struct group *g)
{
    return g->feature[FEATURE_SEARCH];
}
/* A standby's steps are rows without notes, and may end within a value. Nothing is derived from
 * them, because the promotion gives all indexes new ids. */
static inline bool search_is_standby(const struct group *g)
{
    return shard_follow_epoch(g->shard) & FOLLOW_STANDBY;
}

/* ---- derive.c ---- */

/* Returns the node's one struct index_rows, set up for writing to `v`. */
struct index_rows *search_rows(struct node *n, const struct search_index *x, struct view *v);
void search_derive(struct group *g, struct view *v, enum derive_mode mode, size_t room_bytes);

/* ---- backfill.c ---- */

/* Discards the page in progress, and makes the backfill check the index `x`, which may be NULL.
 * Call it after a change of the indexes, of the group's slots or of an anchor's phase. */
void backfill_restart(struct search_group *s, struct search_index *x);
void backfill_stop(struct search_group *s);
void backfill_written(struct search_group *s, struct bytes effects);
bool backfill_end_iteration(struct node *n);

#endif
