/* A *cell* is one value in a row of FT.AGGREGATE. This header has its encodings, and the memory
 * that holds cells.
 *
 * The functions charge their time and memory to a view. Once the view is refused, those that append
 * to a buffer append nothing, so the caller must check view->missed before it reads the buffer. */
#ifndef SYNOD_EXT_SEARCH_AGGREGATE_CELL_H
#define SYNOD_EXT_SEARCH_AGGREGATE_CELL_H

#include "shard/view.h"

/* The numbers are sent between nodes. A reply leaves out an absent cell, and has nil for a null. */
enum cell_type { CELL_ABSENT, CELL_NULL, CELL_NUMBER, CELL_STRING, CELL_LIST };

struct cell {
    uint8_t type; /* enum cell_type */
    double number;
    struct bytes bytes; /* borrowed: a string, or the encoded cells of a list, which are no lists */
};

static inline struct cell cell_of_number(double number)
{
    return (struct cell){.type = CELL_NUMBER, .number = number};
}
static inline struct cell cell_of_string(struct bytes string)
{
    return (struct cell){.type = CELL_STRING, .bytes = string};
}

/* Converts a number, or a string that holds one. The empty string is 0, as in RediSearch. */
bool cell_to_number(struct cell c, double *out);

/* Makes room for `size` more bytes. Returns false if the view is refused. */
bool cell_reserve(struct view *v, struct buf *out, size_t size);
void cell_put_blob(struct view *v, struct buf *out, struct bytes blob);
/* Equal cells have equal encodings. cell_get marks the reader as bad if it finds no valid cell. */
void cell_put(struct view *v, struct buf *out, struct cell c);
struct cell cell_get(struct reader *r);
/* Reads the next item of a list. Returns false at its end. */
bool cell_next(struct reader *items, struct cell *out);
/* Appends bytes that sort like the cell, whatever follows them. Numbers come before strings, and
 * nulls and absent cells come last in both directions. */
void cell_put_order(struct view *v, struct buf *out, struct cell c, bool descending);

/* Memory that is freed all at once. A zeroed struct with a view is empty. */
struct cell_arena {
    struct view *view;
    struct cell_chunk *chunk;
};
/* Returns zeroed and aligned memory, or NULL if the view is refused. */
void *cell_arena_alloc(struct cell_arena *a, size_t size);
bool cell_arena_copy(struct cell_arena *a, struct bytes from, struct bytes *to);
/* Frees all allocations, and returns their memory to the view's budget. */
void cell_arena_clear(struct cell_arena *a);
void cell_arena_deinit(struct cell_arena *a); /* does not use the view */

#endif
