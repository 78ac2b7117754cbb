/* Runs the user's Lua functions for one attempt of a map or reduce task, in a sandboxed LuaJIT
 * state. Key-value pairs pass through an external sorter (sorter.h). This module has no time limit,
 * so it is meant for a worker process that can be killed. Only one thread at a time may use a task.
 *
 * The user defines these functions:
 * - map(key, value, emit, type) is called once per key. lua_value.h describes `value`. A
 *   collection larger than RECORD_PART_BYTES arrives in several calls.
 * - combine(key, values, emit) pre-aggregates one key's values within a map task, whenever memory
 *   is full and again at the end. It may emit any number of pairs, but only with that key.
 * - reduce(key, values, emit) is called once with all values of a key.
 * - task(i, n, emit) replaces map in a job that reads no keys. It is called once for task i of n,
 *   counting from 0.
 *
 * `values` is an iterator (`for v in values do ... end`), so only one value needs to be in memory
 * at a time. In emit(key, value), the key is a string or number, and the value is a string, number,
 * boolean or table. A table that reduce emits becomes JSON text. Map output goes to partition
 * hash64(key) % partitions, sorted by key. Reduce output keeps the order in which it was emitted.
 *
 * The global table ARGS has the job's arguments. log(...), or print(...), writes one line.
 *
 * math.random is seeded with the task number, so that a retry repeats the previous attempt
 * exactly. */
#ifndef SYNOD_FEATURES_JOBS_TASK_LUA_TASK_H
#define SYNOD_FEATURES_JOBS_TASK_LUA_TASK_H

#include "features/jobs/records.h"
#include "features/jobs/task/sorter.h"
#include "features/jobs/spec.h"

#define LUA_TASK_ERROR_MAX 600
#define LUA_TASK_LINE_MAX  400 /* A longer line of the log or the trace is cut, in bytes. */

struct lua_task;

/* Receives one key-value pair of the task's output. `key` and `value` are valid only during the
 * call. To fail the task, write a NUL-terminated message of at most LUA_TASK_ERROR_MAX bytes to
 * `error` and return false. */
typedef bool lua_task_out(void *ctx, uint32_t partition, struct bytes key, struct bytes value,
                          char *error);

struct lua_task_options {
    const struct job_spec *spec; /* Borrowed until lua_task_free(). */
    bool reduces;
    /* The task's index among the job's map tasks or reduce tasks, and the number of this attempt to
     * run it. Both appear in error messages, and the task's index seeds math.random. */
    uint32_t task, attempt;
    uint32_t partitions; /* The number of partitions of a map task's output. */
    size_t memory_max;   /* In bytes. Lua and the sorter each get half. */
    int spill_fd;        /* The file for pairs that do not fit in memory, or -1. */
    uint64_t spill_max;
    lua_task_out *out;
    /* Receives each line that the code logs, until it returns false. May be NULL. */
    bool (*log)(void *ctx, struct bytes line);
    /* If not NULL, receives a line for each call of a function, each value read and each emit.
     * Errors then omit the task and attempt. */
    void (*trace)(void *ctx, struct bytes line);
    const char *source_name; /* The name of the MAP source in error messages, or NULL. */
    void *ctx;
};

/* The functions below that return bool return false on error. lua_task_error() then returns a
 * message with the Lua function, line, key (if any), task and attempt, and the task can only be
 * freed. */
/* Creates a map or reduce task, and runs the job's Lua source so that it defines the user's
 * functions. Check lua_task_error() afterwards. */
struct lua_task *lua_task_new(const struct lua_task_options *o);
void lua_task_free(struct lua_task *t);
/* Calls the user's map function on one input record. */
bool lua_task_record(struct lua_task *t, const struct record *r);
/* Adds one key-value pair to the input of a reduce task. */
bool lua_task_pair(struct lua_task *t, struct bytes key, struct bytes value);
/* Runs one task of a job that reads no keys: calls the user's Lua function task(i, n, emit), where
 * i is this task's index and n is `count`, the number of tasks. */
bool lua_task_number(struct lua_task *t, uint32_t count);
/* Ends the task's input, runs the user's combine or reduce function over the sorted pairs, and
 * passes all output to the task's output callback. */
bool lua_task_end(struct lua_task *t);
/* Returns the error message, or NULL if the task has not failed. */
const char *lua_task_error(const struct lua_task *t);
uint64_t lua_task_spilled(const struct lua_task *t);

#endif
