/* The int8 codes of one vector field in one group, in memory and contiguous for fast scans. The
 * table is append-only. Each code has the log positions at which it was inserted and deleted, so a
 * search reads the table as of any position since the table was filled. Deleted codes keep their
 * memory until the owner replaces the table (ext/search/node/code_cache.c).
 *
 * Threading: one thread at a time may write. After code_table_seal, any number of threads may read
 * meanwhile, at positions whose writes are all in the table. */
#ifndef SYNOD_EXT_SEARCH_CODE_TABLE_H
#define SYNOD_EXT_SEARCH_CODE_TABLE_H

#include "ext/search/vector_bits.h"

#define CODE_POSITION_LATEST (UINT64_MAX - 1)
/* A field that is declared as HNSW is searched approximately above this many vectors in a group. */
#define CODE_EXACT_MAX 100000

struct code_table;

/* The part of a code's storage key that is unique within a field (rows.h). */
struct code_key {
    uint16_t anchor;
    struct bytes key;
};

/* `seed` must be unknown to clients, because it protects a hash table of their keys. */
struct code_table *code_table_new(const struct vector_spec *spec, uint64_t seed);
void code_table_free(struct code_table *t);
/* Adds a code that exists at all positions. Call it only before code_table_seal. */
void code_table_fill(struct code_table *t, struct code_key key, struct bytes code);
/* Ends the filling. Derives the bits for approximate searches if the field allows them and has more
 * than `exact_max` vectors. Takes time in proportion to the table's size. */
void code_table_seal(struct code_table *t, uint64_t exact_max);
/* Replaces the code of a key, or deletes it if `code` is empty. Positions must not decrease. */
void code_table_write(struct code_table *t, struct code_key key, struct bytes code,
                      uint64_t position);

/* Returns the approximate bytes of memory that a table needs for each vector, without its key. */
size_t code_table_vector_bytes(const struct vector_spec *spec);
struct code_table_size {
    uint64_t live, deleted;
    size_t bytes;
};
struct code_table_size code_table_size(const struct code_table *t);
/* Returns true if a new table would be much smaller or faster. A `tolerance` above 1 allows that
 * many times more writes. */
bool code_table_is_worn(const struct code_table *t, uint64_t tolerance);

/* Returns the code that a document had at a position, or NULL. */
const uint8_t *code_table_find(const struct code_table *t, struct bytes key, uint64_t position);
/* Returns the coder of the table's bits, or NULL if searches must be exact. */
const struct bits_coder *code_table_coder(const struct code_table *t);

struct code_scan {
    uint64_t position;
    /* One of these is set. It gives each code its score. */
    const struct vector_probe *probe;
    const struct bits_probe *bits;
    /* Receives the documents whose score is at most *limit, which it may lower. Returns false to
     * end the scan. */
    bool (*each)(void *ctx, struct bytes key, double score);
    const double *limit;
    void *ctx;
};
void code_table_scan(const struct code_table *t, const struct code_scan *s);

/* ---- view.index_state_cache ---- */

struct code_field {
    uint32_t index;
    uint8_t field;
    struct vector_spec spec;
};

/* The leader's tables, as one evaluation or one pool thread sees them. */
struct code_cache_state {
    uint64_t position;
    /* Returns the table of a field. If there is none, returns NULL, and requests one for later
     * searches. `vectors` is the expected number of its codes. */
    const struct code_table *(*get)(struct code_cache_state *s, const struct code_field *f,
                                    uint64_t vectors);
};

#endif
