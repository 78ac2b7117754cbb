/* The state of one GROUPBY: a *bucket* of reducers for each distinct combination of key cells. The
 * states of several replication groups merge into the same result in any order.
 *
 * Failures are reported as search.h describes. One thread uses a state at a time. */
#ifndef SYNOD_EXT_SEARCH_AGGREGATE_GROUP_H
#define SYNOD_EXT_SEARCH_AGGREGATE_GROUP_H

#include "ext/search/aggregate_cell.h"
#include "ext/search/search.h"

/* A row whose keys are lists joins a bucket for each combination of their items. */
#define GROUPING_COMBINATIONS_MAX 10000
#define GROUPING_SAMPLE_MAX       1000

enum reducer_kind {
    REDUCE_COUNT,
    REDUCE_SUM,
    REDUCE_AVG,
    REDUCE_STDDEV,
    REDUCE_MIN,
    REDUCE_MAX,
    REDUCE_QUANTILE,
    REDUCE_COUNT_DISTINCT,
    REDUCE_TOLIST,
    REDUCE_COUNT_DISTINCTISH,
    REDUCE_FIRST_VALUE,
    REDUCE_RANDOM_SAMPLE,
    REDUCER_KINDS,
};

/* A column and a direction, in GROUPBY, SORTBY or FIRST_VALUE. */
struct aggregate_key {
    uint32_t column;
    bool descending;
};

struct reducer {
    uint8_t kind; /* enum reducer_kind */
    bool has_order;
    uint32_t column;
    struct aggregate_key order; /* for FIRST_VALUE */
    double quantile;
    uint64_t sample_size;
};

/* The caller sets the members up to arena.view, and zeroes the rest. */
struct grouping {
    const struct aggregate_key *key;
    const struct reducer *reducer;
    uint32_t key_count, reducer_count;
    struct cell_arena arena;
    struct grouping_entry *buckets;
    struct buf bucket_key, scratch;
};
void grouping_deinit(struct grouping *g);

/* Adds a row. FIRST_VALUE breaks ties by the lowest `rank`. */
bool grouping_add(struct search *s, struct grouping *g, const struct cell *row, struct bytes rank);
/* Appends the state to an answer, and empties it. */
bool grouping_flush(struct grouping *g, struct buf *answer);
bool grouping_merge(struct search *s, struct grouping *g, struct bytes answer);
/* For each bucket, fills `row` with its keys and then its reducers' results, and calls `each`. */
bool grouping_each(struct grouping *g, struct cell *row, bool (*each)(void *ctx), void *ctx);

#endif
