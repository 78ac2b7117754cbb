/* Prints the status of map-reduce jobs: one job in detail, a list of jobs as a table, or either as
 * JSON. */
#ifndef SYNOD_FEATURES_JOBS_CLI_JOB_PRINT_H
#define SYNOD_FEATURES_JOBS_CLI_JOB_PRINT_H

#include "features/jobs/cli/job_view.h"

#include <stdio.h>

void job_print(const struct job_view *v, FILE *out);
/* Prints the reply of JOB LIST or JOB HISTORY as a table. Returns false if the reply is
 * malformed. */
bool job_print_list(const struct client_reply *list, FILE *out);

/* Prints the reply of JOB STATUS, JOB LIST or JOB HISTORY as one line of JSON. */
void job_print_json(const struct client_reply *r, FILE *out);

#endif
