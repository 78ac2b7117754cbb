/* The reference model for the job workload (sim/workloads/jobs.h). It computes the expected result
 * of a MapReduce job directly from the records that an ordinary client read from the same snapshot.
 * It also decides whether the injected faults explain a job's failure. The module performs no
 * I/O. */
#ifndef SYNOD_SIM_CHECKERS_JOBS_CHECK_H
#define SYNOD_SIM_CHECKERS_JOBS_CHECK_H

#include "base/buf.h"

/* Buffer size for one key or value of a MapReduce job's result, including the terminating NUL. */
#define JOBS_TEXT_MAX     40
#define JOBS_ARGS_MAX     12
#define JOBS_REPEATED_KEY "same"

enum jobs_kind {
    JOBS_COUNT, /* the built-in query MAP COUNT */
    JOBS_SUM,   /* the built-in query MAP SUM over the bank's accounts */
    JOBS_GROUP, /* the built-in query MAP GROUP COUNT, grouped by the first part of the key */
    JOBS_PATH,  /* the built-in query MAP COUNT with the JSON path $, over JSON documents */
    JOBS_BANK,  /* Lua: returns every key of the bank (sim/workloads/bank.h) with its value */
    /* A MapReduce test job in Lua, with combine and reduce steps. It counts keys by type and sums
     * key lengths by first letter. */
    JOBS_WORDS,
    /* A MapReduce test job in Lua that counts keys like JOBS_WORDS, but deliberately raises an
     * error on keys that start with a given letter. */
    JOBS_FAILING,
    /* Lua with an argument, cjson, cmsgpack and a log. Emits nested tables, which count the keys
     * and their lengths by type, and JSON documents by the Lua type of their root. */
    JOBS_TABLES,
    JOBS_TASKS, /* TASKS n: sums the task numbers, grouped by their remainder modulo 3 */
    JOBS_KINDS
};

struct jobs_plan {
    enum jobs_kind kind;
    uint32_t tasks;      /* number of tasks, for JOBS_TASKS */
    bool repeats_key;    /* for JOBS_TASKS: each reduce call also emits JOBS_REPEATED_KEY */
    char failing_letter; /* first letter of the keys that raise an error, for JOBS_FAILING */
    uint8_t db;          /* the database, for JOBS_PATH and JOBS_TABLES */
    char number[12];     /* buffer for the task count or database that jobs_plan_args formats */
    char source[800];    /* buffer for the Lua source that jobs_plan_args generates */
};
/* Builds the arguments that follow the job name in the JOB SUBMIT command for the test job `p`.
 * Stores them in `word` and returns their number. The strings are borrowed from `p`. */
uint32_t jobs_plan_args(struct jobs_plan *p, const char *word[JOBS_ARGS_MAX]);
static inline bool jobs_is_lua(const struct jobs_plan *p)
{
    return p->kind >= JOBS_BANK;
}

/* The keys, with types and values, that a client read from a database snapshot. The expected result
 * of a MapReduce job is computed from them. Each key appears once. */
struct jobs_records {
    /* The records of a database snapshot, serialized as a sequence of key, type and value. The
     * value is empty unless the key holds a string or a JSON document. */
    struct buf blobs;
};
/* Adds a copy of one key, with its type and value, to the records read from a database snapshot.
 * Returns false if the key is already present. */
bool jobs_records_add(struct jobs_records *r, struct bytes key, struct bytes type,
                      struct bytes value);

/* One key-value pair of a job's result. */
struct jobs_row {
    char key[JOBS_TEXT_MAX], value[JOBS_TEXT_MAX];
};
struct jobs_rows {
    struct jobs_row *row;
    uint32_t count, capacity;
};
/* Appends a copy of a key-value pair to the MapReduce result `rows`. Returns false if the key or
 * value is too long. A zero-initialized `rows` is a valid empty result, also for clearing and
 * freeing. */
bool jobs_rows_add(struct jobs_rows *rows, struct bytes key, struct bytes value);
void jobs_rows_clear(struct jobs_rows *rows);
void jobs_rows_deinit(struct jobs_rows *rows);
const struct jobs_row *jobs_rows_find(const struct jobs_rows *rows, struct bytes key);

/* Computes the expected result of a MapReduce test job into `rows`, which must be empty. Returns
 * false if the job must fail, because its input has a key on which the job's code deliberately
 * raises an error. */
bool jobs_expected(const struct jobs_plan *p, const struct jobs_records *r, struct jobs_rows *rows);
/* Returns true if a job's actual result, `got`, has exactly the expected key-value pairs, in any
 * order and equally often. Otherwise describes a difference in `why`. */
bool jobs_rows_equal(const struct jobs_rows *got, const struct jobs_rows *expected, char *why,
                     size_t size);

/* Conditions in a simulation that make the failure of a MapReduce job acceptable, as bit flags for
 * jobs_may_fail. */
/* The job may fail because injected faults could have caused lost nodes, missing leaders or
 * snapshot timeouts. */
#define JOBS_FAULTS  1u
#define JOBS_DROPPED 2u /* the job's snapshot was dropped while it ran */
/* The job may fail because it may have read a key on which its test code deliberately raises an
 * error. */
#define JOBS_HIT_FAILING_KEY 4u
#define JOBS_FOLLOWING       8u  /* the job writes keys, and follow mode may have been on */
#define JOBS_TOO_MANY_KEYS   16u /* the job's result has more keys than INTO stores */
#define JOBS_REPEATS_KEY     32u /* several rows for INTO have the same key */
#define JOBS_BAD_BLOCKS      64u /* all replicas may have had damaged data at the same time */
/* Returns true if a job's failure with the error message `reason` is acceptable under the given
 * `conditions`, such as injected faults or a dropped snapshot. */
bool jobs_may_fail(uint32_t conditions, struct bytes reason);

#endif
