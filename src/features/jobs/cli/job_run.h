/* Runs a map-reduce job from the command line: submits it, shows its progress and fetches its
 * result. Functions that return int return EXIT_DONE, or EXIT_FAILED after printing an error. */
#ifndef SYNOD_FEATURES_JOBS_CLI_JOB_RUN_H
#define SYNOD_FEATURES_JOBS_CLI_JOB_RUN_H

#include "features/jobs/cli/job_view.h"
#include "features/jobs/cli/job_args.h"
#include "cli/retry_client.h"

#include <stdio.h>

/* The exit status when the user presses Ctrl-C while watching a job. The job keeps running in the
 * cluster, and a printed message informs the user of that. */
enum { JOB_INTERRUPTED = 130 };

/* Submits the job. Once it is accepted, it runs even if this process exits. */
int job_run_submit(struct retry_client *client, const struct job_args *w);

/* Prints the job's log, or only the lines that its Lua code logged. */
int job_run_print_log(struct retry_client *client, const char *name, bool only_lua, FILE *out);

/* The parameters for watching a map-reduce job until it ends (job_run_watch). Progress is written
 * to `progress_out`. A timeout_ms of 0 waits forever. */
struct job_watch {
    const char *name;
    FILE *progress_out;
    uint64_t timeout_ms;
    struct job_view view; /* Output: the last status received. */
};
/* Polls the job and shows its progress until it ends. Returns EXIT_DONE only if the job succeeded,
 * and JOB_INTERRUPTED after Ctrl-C. */
int job_run_watch(struct retry_client *client, struct job_watch *w);

/* Prints the job's result on stdout, as JSON or as a table of at most rows_max rows. A job that
 * stores its output in keys (the INTO option) has no result to print. */
int job_run_show(struct retry_client *client, const char *name, size_t rows_max, bool json);
/* Removes the named job from the cluster's history of finished jobs. Also succeeds if the job was
 * already removed. */
int job_run_forget(struct retry_client *client, const char *name);

/* Prints an error for a failed or unexpected reply about the job `name`, and returns EXIT_FAILED.
 * Prints nothing if `r` is NULL. */
int job_run_report_error(const struct client_reply *r, const char *name);

#endif
