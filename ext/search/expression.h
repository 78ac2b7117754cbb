/* The expressions of FT.AGGREGATE's APPLY and FILTER (docs/reference/search.md). Failures are
 * reported as search.h describes. One thread uses an expression at a time. */
#ifndef SYNOD_EXT_SEARCH_EXPRESSION_H
#define SYNOD_EXT_SEARCH_EXPRESSION_H

#include "ext/search/aggregate_cell.h"
#include "ext/search/search.h"

/* The operands and operators of one expression. This bounds the evaluator's recursion. */
#define EXPRESSION_NODES_MAX   1024
#define EXPRESSION_NESTING_MAX 64

struct expression;

/* Sets *column to the index in a row of the property `name`, which has no @. */
typedef bool expression_resolve(void *ctx, struct bytes name, uint32_t *column);

/* Returns NULL on failure. The result lives in `arena`, and borrows `text`. */
const struct expression *expression_parse(struct search *s, struct cell_arena *arena,
                                          struct bytes text, expression_resolve *resolve,
                                          void *ctx);
/* The result may borrow from `row` and from `scratch`. */
bool expression_evaluate(struct search *s, struct cell_arena *scratch, const struct expression *e,
                         const struct cell *row, struct cell *out);
bool expression_is_true(struct cell c);

/* ---- functions (expression_functions.c) ---- */

#define EXPRESSION_ARGUMENTS_MAX 16

struct expression_call {
    const struct expression_function *function;
    struct search *search;
    struct cell_arena *scratch;
    const struct cell *argument;
    uint32_t count;
};

struct expression_function {
    const char *name;
    /* A letter for each argument: s is a string, n a number, . any value, and ? may be absent. */
    const char *types;
    uint8_t count_min;
    /* NULL for case(), which evaluates only the argument that it chooses. */
    bool (*call)(const struct expression_call *c, struct cell *out);
    double (*math)(double);
};
/* Returns NULL if there is no such function. */
const struct expression_function *expression_function_named(struct bytes name);

#endif
