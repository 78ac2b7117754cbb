/* Stores the output of one task attempt: encoded key-value pairs, grouped by reduce partition. The
 * output stays in memory up to a limit and then moves to an unnamed temporary file (spill_file.h),
 * which disappears when the output is freed.
 *
 * One thread writes the output once, in ascending partition order. Afterwards any thread may read
 * it at any offset. The output is reference-counted, so that a read on another thread can finish
 * after the attempt has been discarded. Only the node's event loop thread may change the reference
 * count. */
#ifndef SYNOD_FEATURES_JOBS_TASK_OUTPUT_H
#define SYNOD_FEATURES_JOBS_TASK_OUTPUT_H

#include "features/jobs/task/task_run.h"

struct job_output;

struct job_output_options {
    const char *dir; /* Directory for the temporary file. If NULL, all output stays in memory. */
    uint32_t partitions;
    size_t memory_max;
    uint64_t bytes_max; /* The task fails if its output exceeds this size. */
};

/* Creates an empty store for the output of one map or reduce task, with a reference count of 1. */
struct job_output *job_output_new(const struct job_output_options *o);
struct job_output *job_output_retain(struct job_output *o);
/* Drops one reference, and frees the output with the last one. Accepts NULL. */
void job_output_release(struct job_output *o);

task_out job_output_put; /* A task_out callback that appends pairs to the output given as `ctx`. */
/* Finishes writing a task's output. If the output exceeds its memory limit, writes the remainder to
 * its temporary file. On failure, returns false with a message in `error` (TASK_ERROR_MAX
 * bytes). */
bool job_output_end(struct job_output *o, char *error);
/* Sorts the pairs of a finished output with one partition by key. Equal keys keep their order. Uses
 * about `memory_max` bytes, and disk space for a second copy unless the pairs are already in order.
 * Nothing else may use the output meanwhile. Fails like job_output_end(), and then leaves the
 * output unchanged. */
bool job_output_sort(struct job_output *o, size_t memory_max, char *error);

/* Reads from one partition (the share for one reduce task) of a task's stored output: appends up to
 * `max` bytes to `out`, starting `offset` bytes into the partition. Sets `*end` if the read reached
 * the partition's end. Returns false if reading the temporary file fails. */
bool job_output_read(const struct job_output *o, uint32_t partition, uint64_t offset, size_t max,
                     struct buf *out, bool *end);
uint64_t job_output_bytes(const struct job_output *o);
size_t job_output_memory(const struct job_output *o);
/* Returns true if the output is entirely in memory, so that reading it cannot block. */
bool job_output_in_memory(const struct job_output *o);

#endif
