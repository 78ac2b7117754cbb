/* The plan of FT.AGGREGATE, which aggregate_plan.c parses and aggregate.c runs.
 *
 * A plan is a sequence of stages that ends with a STAGE_SORT. APPLY and FILTER pass each row on at
 * once, whereas SORT and GROUP *collect* all their rows first. Every replication group runs the
 * stages up to the first collecting one, the *boundary*, and sends its state. The coordinator
 * merges those states and runs the rest. One thread uses a plan at a time. */
#ifndef SYNOD_EXT_SEARCH_AGGREGATE_H
#define SYNOD_EXT_SEARCH_AGGREGATE_H

#include "ext/search/aggregate_group.h"
#include "ext/search/expression.h"

#define AGGREGATE_STAGES_MAX  64
#define AGGREGATE_COLUMNS_MAX 256 /* in one row */

enum column_origin {
    COLUMN_COMPUTED,
    COLUMN_IMPLIED, /* used but not loaded; aggregate_parse replaces it with one of the following */
    COLUMN_FIELD,
    COLUMN_KEY,
    COLUMN_SCORE,
    COLUMN_ALL, /* LOAD *: a list of alternating names and values */
};

struct column {
    struct bytes name, source;
    uint8_t origin; /* enum column_origin */
    bool used;      /* a stage uses the value */
    /* The column is loaded for every hit. Otherwise it is loaded only for the rows that a group
     * sends, which avoids reading most documents under a small LIMIT. */
    bool early;
    struct search_field field;
};

/* The columns of the documents, or of the results of a GROUPBY. */
struct row_shape {
    struct buf columns; /* struct column */
    uint32_t count;
    struct cell *row; /* the row that is passing through the stages */
};
static inline struct column *row_column(const struct row_shape *shape, uint32_t index)
{
    return (struct column *)shape->columns.data + index;
}

enum stage_kind { STAGE_APPLY, STAGE_FILTER, STAGE_SORT, STAGE_GROUP };

struct stage {
    uint8_t kind;            /* enum stage_kind */
    struct row_shape *shape; /* of the stage's input */
    const struct expression *expression;
    uint32_t column; /* APPLY's result */
    struct aggregate_key *key;
    uint32_t key_count;
    /* SORT, which also stands for LIMIT, passes on `limit` rows after the first `offset`. */
    uint64_t offset, limit;
    bool has_limit, has_max;
    uint64_t seen;   /* the number of rows that have reached it */
    struct buf kept; /* pointers to struct kept_row */
    bool full;       /* `kept` begins with offset + limit sorted rows */
    struct grouping grouping;
    struct row_shape result; /* GROUP's */
};

struct aggregate_plan {
    struct search *search;
    struct cell_arena arena;   /* lasts as long as the plan */
    struct cell_arena scratch; /* lasts for one row */
    struct row_shape documents;
    struct stage *stage[AGGREGATE_STAGES_MAX + 1];
    uint32_t stage_count, boundary;
    bool has_cursor; /* the reply is a pair of all rows and the cursor 0 */
    bool is_hybrid;  /* the rows begin in descending order of their scores */
    struct buf rank, order, encoded;
};

bool aggregate_parse(struct search *s, struct aggregate_plan *plan);
/* Parses the steps of FT.HYBRID from argument number `at` on. Its hits have `score_count` scores in
 * the place of the distances, of which the last is also their `score`. Those with a name become
 * columns. */
bool aggregate_parse_hybrid(struct search *s, struct aggregate_plan *plan, uint32_t at,
                            const struct bytes *score_names, uint32_t score_count);

#endif
