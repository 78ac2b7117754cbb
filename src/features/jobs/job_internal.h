/* Private interface between the job state machine (job_state.c) and its task scheduler
 * (job_plan.c). */
#ifndef SYNOD_FEATURES_JOBS_JOB_INTERNAL_H
#define SYNOD_FEATURES_JOBS_JOB_INTERNAL_H

#include "features/jobs/job_state.h"

struct job_step_ctx {
    struct job *j;
    job_sink *sink;
    void *ctx;
};

void job_emit(struct job_step_ctx *t, struct job_effect fx);

/* Assigns a job's waiting tasks to nodes with spare capacity, and emits a start request
 * (JOB_FX_START) for each. Also starts a backup copy of each unusually slow task. */
void job_schedule(struct job_step_ctx *t);
/* Marks running attempt (execution) number `r` of a task as ended, so that its node has capacity
 * for another task. Does not stop the worker process: use job_run_kill() if it may still be
 * running. */
void job_run_end(struct job *j, struct job_task *task, int r);
void job_run_kill(struct job_step_ctx *t, uint32_t task, int r);
/* Records how long a finished execution of a task took. The scheduler uses the median duration to
 * detect slow tasks. */
void job_add_duration(struct job *j, int64_t ms);
struct job_node *job_node_find(struct job *j, uint32_t id);

#endif
