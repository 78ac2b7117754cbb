/* Parses the status of a map-reduce job from the replies of JOB STATUS, JOB LIST and JOB HISTORY. A
 * status is a flat array of field names and values. Unknown fields are ignored, so that newer nodes
 * can add some. */
#ifndef SYNOD_FEATURES_JOBS_CLI_JOB_VIEW_H
#define SYNOD_FEATURES_JOBS_CLI_JOB_VIEW_H

#include "cli/client.h"

#define JOB_VIEW_NAME_MAX 129 /* Includes the NUL. */

/* The steps of a map-reduce job: take a snapshot, map, reduce, and publish the result. The progress
 * display has one bar for each. */
enum job_step { JOB_STEP_SNAPSHOT, JOB_STEP_MAP, JOB_STEP_REDUCE, JOB_STEP_PUBLISH, JOB_STEPS };

struct job_view {
    char name[JOB_VIEW_NAME_MAX], id[20], state[16], snapshot[20], error[800];
    /* The job's numeric status fields. `owner` is the id of the node that coordinates the job. A
     * reply that lists many jobs may omit the owner and the counts of running tasks, failures,
     * records and bytes; these fields are then 0. */
    int64_t owner, maps, maps_done, reduces, reduces_done, running, failures, records, bytes,
        submitted_ms, spent_ms, db;
    int64_t logged; /* The number of lines in JOB LOG that the Lua code wrote. */
};

/* Parses one job's status. Returns false and clears *v if the reply has no name or no known
 * state. */
bool job_view_read(const struct client_reply *r, struct job_view *v);

bool job_view_has_ended(
    const struct job_view *v); /* Done, failed or cancelled; false if *v is empty. */
bool job_view_done(const struct job_view *v);
/* Returns the job's current step (snapshot, map, reduce or publish), or JOB_STEPS if the job has
 * completed. For a failed or cancelled job, returns the step that its tasks had reached. */
unsigned job_view_step(const struct job_view *v);

#endif
