/* Checks the reply of a search against a scan of the model's documents (rule M11 of
 * serial_history.h). The scan evaluates the workload's own form of the query on the stored hashes
 * and JSON values. It uses no index row, and none of the server's code for parsing or matching.
 *
 * A document is *uncertain* if a value has a shape that the scan does not know, if its distance is
 * within rounding errors of a bound, or if it has expired but a lock keeps it visible (guarantee
 * G9). A reply may or may not have such a document. */
#ifndef SYNOD_EXT_SEARCH_TESTS_SIM_SEARCH_SCAN_H
#define SYNOD_EXT_SEARCH_TESTS_SIM_SEARCH_SCAN_H

#include "shard/view.h"

#define SCAN_DIMENSIONS 4
#define SCAN_TERMS      2

/* Every index has these fields. The grammar's random commands also change the first three. */
enum scan_field { SCAN_NUMBER, SCAN_TAGS, SCAN_TEXT, SCAN_PLACE, SCAN_VECTOR, SCAN_FIELDS };
const char *scan_field_name(enum scan_field f, bool json);

struct scan_term {
    enum { TERM_RANGE, TERM_TAG, TERM_WORD, TERM_PREFIX, TERM_PHRASE, TERM_AREA, TERM_NEAR } kind;
    bool negated;
    const char *word[2]; /* TERM_TAG needs either, and TERM_PHRASE both in turn */
    /* TERM_RANGE: the bounds (lo, hi]. TERM_AREA: the longitudes [lo, hi] on the equator.
     * TERM_NEAR: `hi` is the largest distance from the query's vector. */
    double lo, hi;
};

struct scan_query {
    enum {
        SCAN_NOTHING,   /* the command is no search */
        SCAN_SEARCH,    /* the reply has the total and up to `limit` keys */
        SCAN_AGGREGATE, /* the reply has all keys */
        SCAN_GROUPS,    /* the reply has no keys */
        SCAN_INFO,
        SCAN_HYBRID, /* see hybrid_check.h */
    } kind;
    const char *index;
    /* A document must match all terms of one clause. Without clauses, every document matches. */
    struct scan_term term[SCAN_TERMS][SCAN_TERMS];
    uint32_t clauses, terms;
    uint32_t neighbours; /* the k of a KNN query; otherwise 0 */
    uint32_t limit;
    bool filters_neighbours, is_linear; /* for SCAN_HYBRID */
    uint32_t skipped;                   /* the number of a script's arguments before the search */
    float vector[SCAN_DIMENSIONS];
};

struct scan {
    struct view *view; /* the model's transaction, directly after the search */
    const struct scan_query *query;
    int64_t locked_since_ms; /* data that has expired since this time may still be visible */
    bool traces;             /* prints each document and its verdict */
    uint32_t undeleted;      /* the number of expired keys that only the model has deleted */
    /* Results: the number of certain matches, and whether a lock may keep expired data visible. */
    uint32_t matches;
    bool sees_expired;
    bool altered; /* a result: FT.ALTER has added a field to the index */
    /* A result: the bit set of the keys (grammar_key) whose expiry the reply reveals. */
    uint64_t expired;
};

/* Returns NULL if the RESP2 reply agrees with the documents, and otherwise the problem. */
const char *search_scan_check(struct scan *s, struct bytes reply);

#endif
