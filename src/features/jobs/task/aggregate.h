/* Computes the built-in queries of a job (spec.h). A map task feeds records (keys with their
 * values) into an aggregate and encodes its state as a partial result. A reduce task merges the
 * partial results and turns them into result rows. Only one thread at a time may use an aggregate.
 *
 *   query      partial result                      accuracy
 *   COUNT      a counter                           exact
 *   SUM, AVG   integers summed apart, in 128 bits  exact for integers; otherwise within a
 *                                                  few 1e-16 of the sum of magnitudes
 *   MIN, MAX   a double                            exact (integers up to 2^53)
 *   TOP n      the n largest values                exact; the smaller key wins a tie
 *   DISTINCT   up to 65,536 hashes, then a         exact apart from 64-bit hash collisions,
 *              HyperLogLog of 2^14 registers       then within 2 % (standard error 0.81 %)
 *   QUANTILES  a KLL sketch with k = 1000          rank within 0.005 of the requested one
 *   HISTOGRAM  at most 1024 equally wide buckets   exact counts; the width is STEP, doubled
 *                                                  until 1024 buckets are enough
 *   GROUP      count, sum, min and max per group   as COUNT to AVG
 *   GREP       the matches                         exact
 *
 * COUNT counts keys, or values if the query has FIELD. Numeric queries skip values that are not
 * numbers and report their count as `skipped`. Merging is associative and commutative, except for
 * QUANTILES (within its error bound) and floating-point rounding. GREP and TOP return
 * an error instead of a result if their state exceeds `memory_max`. GROUP continues on disk.
 *
 * Sources: Karnin, Lang and Liberty, "Optimal Quantile Approximation in Streams", 2016 (KLL);
 * Flajolet et al., 2007 (HyperLogLog), with the estimator of Ertl, arXiv:1702.01284, section
 * 2.4. */
#ifndef SYNOD_FEATURES_JOBS_TASK_AGGREGATE_H
#define SYNOD_FEATURES_JOBS_TASK_AGGREGATE_H

#include "features/jobs/records.h"
#include "features/jobs/spec.h"

#define AGGREGATE_EXACT_MAX 65536
#define AGGREGATE_CELLS_MAX 3
/* A job's built-in GREP query (a text search) returns at most this many bytes of each matching
 * value. */
#define AGGREGATE_EXCERPT_MAX 256

struct aggregate;

enum aggregate_result {
    AGGREGATE_OK,
    AGGREGATE_E_CORRUPT, /* A record or a partial result is malformed. */
    AGGREGATE_E_FULL,    /* The query's state exceeds `memory_max`. */
    AGGREGATE_E_SPILL,   /* GROUP cannot use its spill file (aggregate_error()). */
    AGGREGATE_E_STOPPED, /* The host's `may_continue` returned false. */
    AGGREGATE_E_PATH     /* The query's JSON paths failed on a document (aggregate_error()). */
};

/* Creates the running state of a job's built-in query (COUNT, SUM, TOP and so on). `spec` is the
 * job's specification, whose kind must be JOB_KIND_QUERY; the needed parts are copied. `memory_max`
 * limits the state, in bytes. Free the result with aggregate_free(). */
struct aggregate *aggregate_new(const struct job_spec *spec, size_t memory_max);
void aggregate_free(struct aggregate *a);

/* The services of the task that runs a query. */
struct aggregate_host {
    /* Called after about each millisecond of work. The query stops if it returns false. */
    bool (*may_continue)(void *ctx);
    void *ctx;
    /* GROUP writes up to `spill_max` bytes to the file `spill_fd`, which the host owns. If
     * `spill_max` is 0, all groups must fit in memory. */
    int spill_fd;
    uint64_t spill_max;
    uint32_t partitions; /* As later passed to aggregate_encode(); 1 in a reduce task. */
};
/* Optional; call it before the first input. Copies `host`. */
void aggregate_set_host(struct aggregate *a, const struct aggregate_host *host);
/* Returns the error that has interrupted the query, or AGGREGATE_OK. After an error, the output of
 * aggregate_encode() and aggregate_finish() is incomplete. */
enum aggregate_result aggregate_status(const struct aggregate *a);

/* Adds one input record (a Redis key with its value) to the running state of a built-in query. The
 * caller must filter out keys that the job does not select (job_spec_matches()). After an error,
 * the only valid call is aggregate_free(). */
enum aggregate_result aggregate_feed(struct aggregate *a, const struct record *r);
/* Returns the cause and the remedy of AGGREGATE_E_PATH or AGGREGATE_E_SPILL. `a` owns the text. */
const char *aggregate_error(const struct aggregate *a);
/* Returns false, and appends the cause to `error`, if FIELD or BY is an invalid JSON path. */
bool aggregate_check_paths(const struct job_query *q, struct buf *error);

/* Serializes a map task's partial query result for one reduce task, number `partition` of
 * `partitions`, and appends it to `out`. GROUP spreads its state over the reduce
 * tasks by hash. All other queries send everything to reduce task 0 and append nothing for the
 * others. Encode the partitions in ascending order. Returns true if the partition has a further
 * partial result, for which the caller must repeat the call. */
bool aggregate_encode(struct aggregate *a, uint32_t partition, uint32_t partitions,
                      struct buf *out);
/* Merges a map task's partial query result into the query state `a`. The partial result must come
 * from aggregate_encode() for the same query. */
enum aggregate_result aggregate_merge(struct aggregate *a, struct bytes partial);

struct aggregate_row {
    /* True if this line of a query's result is a (name, value) statistic, such as the count of
     * skipped values, instead of data. */
    bool note;
    uint8_t count;
    /* The columns of one line of a query's result. They are valid only until the callback that
     * receives the line returns. */
    struct bytes cell[AGGREGATE_CELLS_MAX];
};
typedef void aggregate_sink(void *ctx, const struct aggregate_row *row);

/* Finishes a built-in query and passes each line of its result to the callback `sink`, in order.
 * Statistics about the result follow: the number of input records and, where they apply, the
 * numbers of skipped and used values, the method (exact or estimated) and the histogram's bucket
 * width. */
void aggregate_finish(struct aggregate *a, aggregate_sink *sink, void *ctx);

#endif
