/* Evaluates a query on one document's record or postings, and computes its score. Both give the
 * same bits.
 *
 * The default score is BM25 (Robertson and Zaragoza, 2009) with k1 = 1.2 and b = 0.75. Only words,
 * prefixes and fuzzy words score. The statistics are those of the whole index, so a score does not
 * depend on the document's group.
 *
 * One thread uses a matcher at a time. */
#ifndef SYNOD_EXT_SEARCH_MATCH_H
#define SYNOD_EXT_SEARCH_MATCH_H

#include "ext/search/doc_set.h"
#include "ext/search/query.h"
#include "ext/search/record.h"
#include "ext/search/search.h"

enum match_verdict { MATCH_NO, MATCH_YES, MATCH_UNKNOWN };

/* The caller sets the fields up to `knows_ranges`, and zeroes the others. */
struct matcher {
    struct search *search; /* for its TIMEOUT and SCORER */
    struct view *view;
    const struct schema *schema;
    struct query *query;
    /* The match_idf of each scored word, and the mean of record_length. Scores are 0 if `idf` is
     * NULL. */
    const double *idf;
    double average_length;
    /* For each VECTOR_RANGE, the documents within its radius. */
    struct doc_set in_range[QUERY_VECTORS_MAX];
    bool knows_ranges; /* the query has such clauses, and they have been evaluated */
    /* The results of match_record. A distance is NAN unless its VECTOR_RANGE has matched. */
    double score, distance[QUERY_VECTORS_MAX];
    /* A pattern met a term that has only the beginning of its text, so a match is uncertain. A
     * mismatch is still certain. */
    bool undecided;
    /* The rest is private. */
    bool negated, scores;
    struct bytes key, record; /* the record is empty while postings are judged */
    uint32_t length;
    struct buf positions, cursors;
};
void matcher_deinit(struct matcher *m);

/* Returns true if the document matches the query's root. Charges the search. The result is
 * meaningless once that has failed or was refused. */
bool match_record(struct matcher *m, struct bytes key, struct bytes record);
/* Judges a document by the `plan` of the query's leaves (postings.h). The document must have no
 * expired data, and be within no VECTOR_RANGE. If `scores` is set, computes m->score for a document
 * with `length` words. The score does not rise with the length. */
enum match_verdict match_postings(struct matcher *m, uint32_t length, bool scores);
/* Returns true if the term of a point is within the circle of a QUERY_GEO node. */
bool match_point(const struct query_node *circle, struct bytes term);
/* Returns true if a QUERY_TERMS node of a TEXT field matches a folded word of a document. */
bool match_word(struct matcher *m, const struct query_node *n, struct bytes word);
/* Returns true if the record has a posting in one of the ranges of a QUERY_WORD node. */
bool match_has_posting(const struct query_node *word, struct bytes record);
/* Returns the inverse document frequency of a word that `having` of the documents contain. */
double match_idf(uint64_t documents, uint64_t having);

#endif
