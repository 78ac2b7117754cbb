/* The reference model for the job workload (sim/workloads/jobs.h). It computes the expected result
 * of a MapReduce job directly from the records that an ordinary client read from the same snapshot.
 * It also decides whether the injected faults explain a job's failure. The module performs no
 * I/O. */
#ifndef SYNOD_SIM_CHECKERS_JOBS_CHECK_H
#define SYNOD_SIM_CHECKERS_JOBS_CHECK_H

#include "base/buf.h"

/* buffer size for one key or value of a result, including the terminator */
#define JOBS_TEXT_MAX 40
#define JOBS_ARGS_MAX 10

enum jobs_kind {
    JOBS_COUNT, /* the built-in query MAP COUNT */
    JOBS_SUM,   /* the built-in query MAP SUM over the bank's accounts */
    JOBS_GROUP, /* the built-in query MAP GROUP COUNT, grouped by the first part of the key */
    JOBS_BANK,  /* Lua: returns every key of the bank (sim/workloads/bank.h) with its value */
    /* Lua with combine and reduce: counts keys by type and sums key lengths by first letter. */
    JOBS_WORDS,
    /* like JOBS_WORDS, but raises an error on keys that start with a chosen letter */
    JOBS_FAILING,
    JOBS_TASKS, /* TASKS n: sums the task numbers, grouped by their remainder modulo 3 */
    JOBS_KINDS
};

struct jobs_plan {
    enum jobs_kind kind;
    uint32_t tasks;      /* number of tasks, for JOBS_TASKS */
    char failing_letter; /* first letter of the keys that raise an error, for JOBS_FAILING */
    char number[12];     /* buffer for the task count that jobs_plan_args formats */
    char source[400];    /* buffer for the Lua source that jobs_plan_args generates */
};
/* Stores the arguments that follow the job name in JOB SUBMIT, and returns their number. The
 * strings are borrowed from the plan. */
uint32_t jobs_plan_args(struct jobs_plan *p, const char *word[JOBS_ARGS_MAX]);
static inline bool jobs_is_lua(const struct jobs_plan *p)
{
    return p->kind >= JOBS_BANK;
}

/* The records that a client read from a snapshot. Each key appears once. */
struct jobs_records {
    /* a sequence of key, type and value; the value is empty unless the type is string */
    struct buf blobs;
};
/* Adds a copy of a record. Returns false if the key is already present. */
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
/* Appends a copy of a pair. Returns false if the key or value is too long. This function and the
 * two that follow accept a zero-initialized `rows`. */
bool jobs_rows_add(struct jobs_rows *rows, struct bytes key, struct bytes value);
void jobs_rows_clear(struct jobs_rows *rows);
void jobs_rows_deinit(struct jobs_rows *rows);
const struct jobs_row *jobs_rows_find(const struct jobs_rows *rows, struct bytes key);

/* Computes the job's expected result into `rows`, which must be empty. Returns false if the job
 * must fail, because it would reach a key that raises the deliberate error. */
bool jobs_expected(const struct jobs_plan *p, const struct jobs_records *r, struct jobs_rows *rows);
/* Returns true if `got` has exactly the expected pairs, in any order and without duplicates.
 * Otherwise describes a difference in `why`. */
bool jobs_rows_equal(const struct jobs_rows *got, const struct jobs_rows *expected, char *why,
                     size_t size);

/* Conditions of a run that can explain the failure of a job, as bit flags for jobs_may_fail. */
/* lost nodes, missing leaders or snapshot timeouts were possible */
#define JOBS_FAULTS  1u
#define JOBS_DROPPED 2u /* the job's snapshot was dropped while it ran */
/* the job may have reached a key that raises the deliberate error */
#define JOBS_HIT_FAILING_KEY 4u
/* Returns true if one of the given conditions explains the error message `reason`. */
bool jobs_may_fail(uint32_t conditions, struct bytes reason);

#endif
