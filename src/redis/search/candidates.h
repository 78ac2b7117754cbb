/* Reads postings for a query in one group. Postings only narrow the documents that are examined;
 * their records decide whether they match (match.h).
 *
 * The functions have no state. They return false after a cache miss or a refusal. */
#ifndef SYNOD_REDIS_SEARCH_CANDIDATES_H
#define SYNOD_REDIS_SEARCH_CANDIDATES_H

#include "redis/search/match.h"
#include "redis/search/rows.h"

enum candidates_mode {
    CANDIDATES_FEW, /* gives up after a few dozen postings of each clause */
    CANDIDATES_ANY,
    CANDIDATES_WITH_RANGES, /* may also use m->in_range */
};

/* Fills and seals `out` with a superset of the matches of m->query. An intersection uses only its
 * rarest operand, and costs time in proportion to that. Also returns false if a scan of all records
 * is cheaper, or if the keys may not fit into the view's memory. */
bool candidates_find(struct index_rows *r, const struct matcher *m, enum candidates_mode mode,
                     struct doc_set *out);
/* Sets *count to the number of documents that have a posting of a QUERY_WORD node. */
bool candidates_count(struct index_rows *r, const struct query_node *word, uint64_t *count);

#endif
