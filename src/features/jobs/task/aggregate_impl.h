/* Private interface between aggregate.c and the files that implement the individual built-in
 * queries (agg_*.c). */
#ifndef SYNOD_FEATURES_JOBS_TASK_AGGREGATE_IMPL_H
#define SYNOD_FEATURES_JOBS_TASK_AGGREGATE_IMPL_H

#include "features/jobs/task/aggregate.h"
#include "base/mem.h"

/* Running statistics of a series of numbers, from which COUNT, SUM, MIN, MAX and AVG are
 * computed. */
struct numbers {
    uint64_t count;
    __int128 integer_sum; /* Exact sum of the integer values. */
    /* The sum of the non-integer values, and its accumulated rounding error (compensated summation,
     * Neumaier 1974). */
    double float_sum, compensation;
    double min, max;
};

struct number {
    bool is_integer;
    int64_t i;
    double d; /* The value as a double. Set for integers too. */
};

void numbers_add(struct numbers *n, const struct number *v);
void numbers_merge(struct numbers *n, const struct numbers *other);
void numbers_put(const struct numbers *n, struct buf *out);
void numbers_get(struct numbers *n, struct reader *r);

struct agg_kind {
    size_t state_size;
    void (*deinit)(struct aggregate *a);
    /* Each built-in query implements one of three input callbacks: `record` receives each Redis key
     * with its whole value, `number` each numeric value, and `value` each value of any kind. */
    /* Callback that adds one input record (a Redis key with its value) to the query's state.
     * Returns false if the record is malformed. */
    bool (*record)(struct aggregate *a, const struct record *r);
    void (*number)(struct aggregate *a, const struct record *r, const struct record_item *item,
                   const struct number *v);
    void (*value)(struct aggregate *a, const struct record *r, const struct record_item *item);
    /* A query implements one of these two. `encode` appends its whole state, for partition 0.
     * `encode_part` appends the next part of one partition, and returns true if more remains. */
    void (*encode)(const struct aggregate *a, struct buf *out);
    bool (*encode_part)(struct aggregate *a, uint32_t partition, uint32_t partitions,
                        struct buf *out);
    /* Callback that reads a map task's partial query result from `r` and merges it into the query's
     * state. Sets r->bad if the input is malformed. */
    void (*merge)(struct aggregate *a, struct reader *r);
    void (*finish)(struct aggregate *a);
    /* Callback that returns the memory used by the query's state, in bytes. NULL for a query whose
     * state has a fixed upper bound. */
    size_t (*memory)(const struct aggregate *a);
};

extern const struct agg_kind agg_numbers, agg_top, agg_distinct, agg_quantiles, agg_histogram,
    agg_group, agg_grep;

struct aggregate {
    const struct agg_kind *kind;
    struct job_query query; /* The query's strings point into `query_bytes`. */
    struct buf query_bytes;
    size_t memory_max;
    struct aggregate_host host;
    enum aggregate_result status;
    const char *error;     /* See aggregate_error(). */
    bool has_more_parts;   /* The result of the last aggregate_encode(). */
    uint64_t unchecked_ns; /* Estimated work since the last agg_check_limits(). */
    uint64_t records, skipped;
    struct documents *documents; /* NULL until the first document (agg_document.c). */
    /* While a JSON document is fed: the group that BY selects in it, or NULL. */
    const struct bytes *group;
    bool reads_strings_as_json;
    void *state;
    aggregate_sink *sink; /* Set only during aggregate_finish(). */
    void *sink_ctx;
};

#define AGG_ITEM_NS  100 /* The estimated cost of one value or group, besides 1 ns per byte. */
#define AGG_CHECK_NS 1000000

/* Sets a->status if the state is too large or the host stops the query. */
void agg_check_limits(struct aggregate *a);
/* Accounts for estimated work, and returns false if the query must stop. Loops over values or
 * groups call it, because one record can take far more time and memory than its size suggests. */
static inline bool agg_charge(struct aggregate *a, uint64_t ns)
{
    if ((a->unchecked_ns += ns) >= AGG_CHECK_NS) agg_check_limits(a);
    return a->status == AGGREGATE_OK;
}

/* Passes a record other than a stream or a JSON document to the query. Returns false if the record
 * is malformed. */
bool agg_feed_plain(struct aggregate *a, const struct record *r);
/* These two functions present a stream or a JSON text to the query as hashes (agg_document.c). */
enum aggregate_result agg_feed_stream(struct aggregate *a, const struct record *r);
enum aggregate_result agg_feed_document(struct aggregate *a, const struct record *r);
void agg_documents_free(struct documents *d); /* Accepts NULL. */

/* agg_numbers_of() calls `fn` for each numeric value of an input record (a Redis key with its
 * value) that the query's FIELD clause selects. If `fn` is NULL, it calls the query's own callback
 * for numbers instead. It returns false if the record is malformed. */
typedef void agg_number_fn(void *ctx, const struct number *v);
bool agg_numbers_of(struct aggregate *a, const struct record *r, agg_number_fn *fn, void *ctx);
bool agg_item_selected(const struct aggregate *a, const struct record *r,
                       const struct record_item *item);
/* Looks up a field of a hash record, or the score of a sorted-set member formatted into the 40-byte
 * buffer `text`. Returns false if the record has no such field or member. */
bool agg_field(const struct record *r, struct bytes field, char *text, struct bytes *out);

void agg_row(struct aggregate *a, struct bytes c0, struct bytes c1);
void agg_row3(struct aggregate *a, struct bytes c0, struct bytes c1, struct bytes c2);
void agg_note(struct aggregate *a, const char *name, struct bytes value);
void agg_note_number(struct aggregate *a, const char *name, uint64_t value);

/* Formats `v` into the 40-byte buffer `text`, as the shortest string that parses back to `v`. */
struct bytes agg_double(double v, char *text);
struct bytes agg_int128(__int128 v, char *text);
/* Formats the result of `op` (COUNT, SUM, MIN, MAX or AVG) into the 40-byte buffer `text` and
 * points `out` at it. Returns false for the MIN, MAX or AVG of no numbers. */
bool agg_numbers_result(const struct numbers *n, uint8_t op, char *text, struct bytes *out);

uint32_t agg_partition(struct bytes key, uint32_t partitions);

double agg_get_double(struct reader *r);
void agg_put_double(struct buf *out, double v);

#endif
