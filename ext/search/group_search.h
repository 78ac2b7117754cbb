/* The private state with which one group answers a request of a search. search_group.c opens it and
 * builds the answers, and search_visit.c finds the matching documents.
 *
 * A document is normally known by its stored rows. It is *unindexed* if those may be wrong or
 * missing, and the search then builds its record from the document. That concerns deferred keys
 * (rows.h), the transaction's own writes, and all keys of an index that the transaction has
 * created.
 *
 * Functions return false if the search must stop. One thread uses the state at a time. */
#ifndef SYNOD_EXT_SEARCH_GROUP_SEARCH_H
#define SYNOD_EXT_SEARCH_GROUP_SEARCH_H

#include "ext/search/postings.h"
#include "ext/search/search_run.h"

struct group_search {
    struct search_run run;
    struct view *view;
    struct schema *schema;
    struct index_rows rows; /* has no anchors if the index is not stored here */
    struct doc_set stale;   /* the keys whose stored rows must be ignored */
    struct doc_set unindexed;
    struct record_parts parts;
    struct matcher matcher;
    struct postings postings;
    double *statistics;
    /* If `restricted` is set, only these keys can match. */
    struct doc_set keys;
    bool restricted;
    bool needs_terms[UINT8_MAX + 1]; /* for each field: the query uses it */
};

bool group_search_has_stopped(struct group_search *g);
/* Sets *record to the document's record, or to empty bytes if the key is not a document of this
 * answer. The record is valid until the next call, and may have detached sections. */
bool group_search_get_record(struct group_search *g, struct bytes key, struct bytes *record);
/* Returns true if the document is visible and matches, and then fills in *hit. */
bool group_search_examine(struct group_search *g, struct bytes key, struct bytes record,
                          struct search_hit *hit);
/* Subtracts the stale keys from g->rows.counts. Call it at most once. */
bool group_search_discount_stale(struct group_search *g);

/* Passes all matches to the command, or counts them in search.unvisited. */
bool group_search_visit_matches(struct group_search *g);
/* The same if only the page of the best scores is needed. */
bool group_search_visit_best(struct group_search *g);
/* Fills and seals `out` with the matches that have stored rows. Also returns false if they are a
 * large part of the index, so that a list of them saves no time. */
bool group_search_list_matches(struct group_search *g, struct doc_set *out);
/* The same for a superset of those matches that does not depend on the time. Gives up if that takes
 * `postings_max` postings or more. */
bool group_search_list_candidates(struct group_search *g, uint64_t postings_max,
                                  struct doc_set *out);

#endif
