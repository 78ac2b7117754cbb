/* synod job run --sample: tries a Lua job on a few keys, and prints each call of its functions.
 *
 * The keys are read with ordinary commands, and the job runs in this process, with the code that
 * the nodes use (features/jobs/task/lua_task.h). A sample therefore needs no job, snapshot or write
 * in the cluster, and sees only what the user may read. All functions block. */
#ifndef SYNOD_FEATURES_JOBS_CLI_JOB_SAMPLE_H
#define SYNOD_FEATURES_JOBS_CLI_JOB_SAMPLE_H

#include "features/jobs/cli/job_args.h"
#include "features/jobs/spec.h"

#define JOB_SAMPLE_KEYS_MAX 1000

/* Runs the job that `args` would submit on at most `count` keys of the cluster at `at`, or runs its
 * first `count` tasks. `file` names the source in error messages. Returns EXIT_DONE, or EXIT_FAILED
 * after printing an error. */
int job_sample(const char *at, const struct job_args *args, const char *file, uint32_t count);

/* Appends at most `count` keys that the job selects to `records`, in the format of
 * features/jobs/records.h. Results are as for job_sample (job_sample_read.c). */
int job_sample_read(const char *at, const struct job_spec *spec, uint32_t count,
                    struct buf *records);

#endif
