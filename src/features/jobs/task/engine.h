/* Executes one attempt of a map or reduce task, and hides where the computation runs. User Lua code
 * runs in a sandboxed worker process (worker.h). Built-in queries run in the calling process,
 * because they are trusted C code and much faster without a pipe. Lua also runs in the calling
 * process if no fork server is given.
 *
 * The caller alternates between feeding input and calling task_engine_pump(). Each call does a
 * bounded amount of work, except that the first pump after the end of input finishes an in-process
 * task completely. Only one thread at a time may use an engine. */
#ifndef SYNOD_FEATURES_JOBS_TASK_ENGINE_H
#define SYNOD_FEATURES_JOBS_TASK_ENGINE_H

#include "features/jobs/task/task_run.h"

/* The number of input bytes that the caller may pass to a running map or reduce task each time that
 * task_engine_can_feed() returns true. */
#define TASK_ENGINE_PIECE (256u << 10)

struct task_engine;
struct fork_server; /* Defined in worker/fork_server.h. */

struct task_engine_options {
    const struct job_spec *spec; /* Borrowed until task_engine_free(). */
    struct worker_task task;
    /* The helper process that forks a sandboxed worker process for the task's Lua code. If NULL,
     * Lua runs in this process. */
    struct fork_server *fork_server;
    const char *dir; /* Directory for the spill file. If NULL, the task cannot spill to disk. */
    task_out *out;
    void *ctx;
    struct task_guard guard;
};

/* Creates an engine (the executor of one map or reduce task) and starts the task. Never returns
 * NULL: the first task_engine_pump() reports a failure to start. */
struct task_engine *task_engine_new(const struct task_engine_options *o);
/* Frees the executor of a map or reduce task, and kills the task's worker process if it has one. */
void task_engine_free(struct task_engine *e);

/* Returns true if the running map or reduce task accepts more input now. Otherwise call
 * task_engine_pump(), so that the task's worker process can consume its queued input. */
bool task_engine_can_feed(const struct task_engine *e);
/* Feeds one record (a key and its value) to a map task. A large collection is split into parts
 * before it is sent to a worker process. A string over 64 MiB fails a Lua task. */
void task_engine_record(struct task_engine *e, const struct record *r);
/* Feeds a reduce task the next bytes of its stream of encoded key-value pairs. A piece may end in
 * the middle of a pair. */
void task_engine_feed(struct task_engine *e, struct bytes piece);
void task_engine_end(struct task_engine *e); /* Signals the end of input. */

enum task_engine_state { TASK_ENGINE_RUNS, TASK_ENGINE_DONE, TASK_ENGINE_FAILED };
/* Lets a map or reduce task make progress, and returns whether it is running, done or failed. May
 * pass output to the task's output callback. Waits at most `wait_ms` for the task's worker
 * process. */
enum task_engine_state task_engine_pump(struct task_engine *e, int wait_ms);

/* Returns the one-line error message of a map or reduce task that has failed. */
const char *task_engine_error(const struct task_engine *e);
/* Returns all lines that the task's Lua code has logged so far, at most TASK_LOG_MAX bytes. They
 * are valid until the next call that changes the engine. */
struct bytes task_engine_log(const struct task_engine *e);
/* Returns how many records and bytes the task has read and emitted. If the task runs in a worker
 * process, the counts can be one second old. */
struct task_counts task_engine_counts(const struct task_engine *e);

#endif
