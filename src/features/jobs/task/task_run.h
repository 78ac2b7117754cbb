/* Computes one attempt of a map or reduce task in the calling process. The input is records for a
 * map and key-value pairs for a reduce; the output is key-value pairs. Worker processes (worker.h)
 * use this module for Lua jobs, and the node uses it directly for built-in queries (engine.h).
 *
 * A query's map task emits pairs that have an empty key and a partial
 * result as the value. A query's reduce task merges those pairs and emits the result rows.
 *
 * Only one thread at a time may use a task. Each call does work proportional to its input, except
 * task_run_end(), which does all remaining work. */
#ifndef SYNOD_FEATURES_JOBS_TASK_TASK_RUN_H
#define SYNOD_FEATURES_JOBS_TASK_TASK_RUN_H

#include "features/jobs/records.h"
#include "features/jobs/spec.h"

#define TASK_ERROR_MAX 700
#define TASK_INPUT_MAX (68u << 20) /* Maximum encoded size of one input pair, in bytes. */
/* A task passes its output key-value pairs to its output callback in batches of up to this many
 * bytes. A larger pair is passed alone. */
#define TASK_OUT_BYTES (64u << 10)

/* The limit on the log of one attempt, in bytes. Later lines are dropped. */
#define TASK_LOG_MAX 2048

struct task_run;

/* Identifies one execution of a map or reduce task to the code that computes it. */
struct worker_task {
    /* The task's index among the job's map tasks or among its reduce tasks, and the number of this
     * attempt to run it. */
    uint32_t task, attempt;
    uint32_t tasks;      /* For JOB_KIND_TASKS: the total number of map tasks. */
    uint32_t partitions; /* The number of partitions of a map task's output. */
    bool reduces;
};

/* Callback that receives a batch of a task's encoded output key-value pairs, all for one partition
 * (one reduce task's share). Partitions arrive in ascending order, and `pairs` is valid only during
 * the call. To fail the task, write a message of at most TASK_ERROR_MAX bytes to `error` and return
 * false. */
typedef bool task_out(void *ctx, uint32_t partition, struct bytes pairs, char *error);

/* Lets the caller interrupt a built-in query, which has no process that could be killed. The query
 * calls `may_continue`, unless that is NULL, and fails if it returns false. */
struct task_guard {
    bool (*may_continue)(void *ctx);
    void *ctx;
};

struct task_run_options {
    const struct job_spec *spec; /* Borrowed until task_run_free(). */
    struct worker_task task;
    int spill_fd; /* The file for pairs that do not fit in memory, or -1. The caller owns it. */
    task_out *out;
    void *ctx;
    /* Receives the lines that Lua code logs, each with its newline and without other control
     * characters. Their total is at most TASK_LOG_MAX bytes. May be NULL. */
    void (*log)(void *ctx, struct bytes line);
    void *log_ctx;
    struct task_guard guard;
};

struct task_counts {
    uint64_t records, bytes; /* The amount of input consumed. */
    uint64_t pairs_out, bytes_out;
};

/* Creates a task and loads its Lua source, if any. Never returns NULL; check task_run_error() for a
 * failure. After any error, the functions below that return bool return false. */
struct task_run *task_run_new(const struct task_run_options *o);
void task_run_free(struct task_run *t);
/* Feeds one parsed record to a map task. */
bool task_run_record(struct task_run *t, const struct record *r);
/* Feeds the next bytes of the encoded input stream: records for a map task, pairs for a reduce
 * task. A piece may end in the middle of a record or pair. */
bool task_run_feed(struct task_run *t, struct bytes piece);
/* Ends the input of a map or reduce task, finishes its computation and emits its remaining
 * output. */
bool task_run_end(struct task_run *t);
/* Returns the error message, or NULL if the task has not failed. */
const char *task_run_error(const struct task_run *t);
/* These two functions return the task's progress counters. The worker's heartbeat calls them from a
 * signal handler, so they must stay async-signal-safe. */
const struct task_counts *task_run_counts(const struct task_run *t);
uint64_t task_run_spilled(const struct task_run *t);

#endif
