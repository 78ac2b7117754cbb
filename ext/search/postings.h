/* Reads the postings of a query, one anchor at a time, into a table of documents. The matcher can
 * then judge most of them without their records (match.h).
 *
 * A *leaf* is a node of the query with postings. The leaves that *drive* a plan are read in full,
 * and every match has a posting of one of them. Other leaves are read only while that is cheaper
 * than the records of those documents.
 *
 * Functions return false after a cache miss or a refusal. One thread uses a table at a time. */
#ifndef SYNOD_EXT_SEARCH_POSTINGS_H
#define SYNOD_EXT_SEARCH_POSTINGS_H

#include "ext/search/anchor.h"
#include "ext/search/match.h"

struct posted_document {
    uint8_t verdict; /* enum match_verdict; the caller sets it to MATCH_NO once it is done */
    /* The rest is private. */
    uint32_t hit;    /* the number of its latest hit plus 1 */
    uint32_t length; /* a lower bound of its words */
    uint64_t fields; /* those that `length` includes, modulo 64 */
    double score_max;
};

/* The caller sets the fields up to `stale`, and zeroes the others. */
struct postings {
    struct index_rows *rows;
    struct matcher *matcher;
    const struct doc_set *stale; /* the postings of these keys are ignored */
    struct key_table keys;       /* of the documents, by number */
    /* The rest is private. */
    const struct anchor *anchor;
    struct buf documents, hits, leaves;
    size_t charged_bytes;
    bool has_choice, adds_documents, overflows;
};
void postings_deinit(struct postings *p);

static inline struct posted_document *postings_document(const struct postings *p, uint32_t number)
{
    return (struct posted_document *)(void *)p->documents.data + number;
}
/* Empties the table, and selects an anchor. */
void postings_begin(struct postings *p, const struct anchor *a);
/* Returns the number of a document, which is added with this verdict if it is new. */
uint32_t postings_add(struct postings *p, struct bytes key, enum match_verdict verdict);

/* Returns true if every match of the query has a posting, unless it is within a VECTOR_RANGE. */
bool postings_cover_query(const struct postings *p);
/* Reads the driving leaves of such a query. The documents that have their postings get
 * MATCH_UNKNOWN, and any others MATCH_NO. Also returns false if they have `count_max` postings or
 * more, or do not fit into the view's memory. */
bool postings_find_candidates(struct postings *p, uint64_t count_max);
/* Reads other leaves, and gives a verdict to the candidates for which the postings suffice. */
bool postings_check_candidates(struct postings *p);
/* Gives MATCH_UNKNOWN to the anchor's documents that have expired data, and adds them if needed.
 * If the view tracks lifetimes, also records the earliest expiry time of the live candidates. */
bool postings_add_expired(struct postings *p);
/* Returns the BM25 score of a document with MATCH_YES and `length` words. If `length` is 0, returns
 * an upper bound of the score. */
double postings_score(struct postings *p, uint32_t number, uint32_t length);

/* Sets *count to the number of the group's documents that have a posting of a QUERY_WORD node. */
bool postings_count_word(struct postings *p, struct query_node *word, uint64_t *count);

#endif
