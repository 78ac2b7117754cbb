/* The job workload (SIM_WITH_JOBS), which does not affect the others. Two clients
 * submit MapReduce jobs whose results they can predict. In each round a client does one of two
 * things. It may create a snapshot, read it, and submit up to three jobs over it. Or it submits
 * jobs that create their own snapshot, which it checks against the bank's rules, or that read no
 * keys. Some jobs are cancelled, some lose their snapshot, some raise a deliberate error on a key,
 * and some are also submitted by the other client. The rules are:
 *
 * W1. A job's result equals that of the reference model (sim/checkers/jobs_check.h). The bank's
 *     keys in it are valid for an audit that was sent when the job was submitted.
 * W2. A job has one result. Fetching it again from another node returns the same bytes, and
 *     submitting the job again returns the same id.
 * W3. With INTO, all output keys exist if the job succeeded, and none otherwise. No other output
 *     keys exist at the end of the run. FLUSHALL may remove all of them. They are strings,
 *     documents or hashes. An older key under the prefix is gone exactly if a job with REPLACE
 *     has succeeded.
 * W4. A submitted job does not disappear, and eventually ends. It is cancelled only on request, and
 *     fails only for a reason that the injected faults explain.
 * W5. After all jobs have ended and been forgotten, no job record, snapshot, task attempt or
 *     intermediate output remains on any node.
 * W6. A result that INTO could not store is readable, and a result's pages together equal the
 *     whole result.
 *
 * A violation is reported as SIM_ATOMICITY. */
#ifndef SYNOD_SIM_WORKLOADS_JOBS_H
#define SYNOD_SIM_WORKLOADS_JOBS_H

#include <stdbool.h>
#include <stddef.h>

struct node;
struct sim;
struct job_workload;

/* Creates the simulated clients that submit MapReduce jobs. The jobs read the keys of the bank
 * workload, if the run has one. The other functions in this header accept NULL. */
struct job_workload *job_workload_new(struct sim *s);
/* Lowers the limits of a node that has just started, so that the small results of the workload can
 * be too large for INTO and are staged in several pieces. The limits depend only on the seed. */
void job_workload_lower_limits(const struct sim *s, struct node *n);
/* Frees the MapReduce job workload. Call it after freeing the main client workload (registers_free)
 * and before freeing the bank workload (bank_free). */
void job_workload_free(struct job_workload *k);
/* Starts the liveness check that follows the faults. Each simulated client stops submitting random
 * MapReduce jobs, finishes its current ones, and must then complete one more job. */
void job_workload_require_progress(struct job_workload *k);
/* Returns true if every client has completed the MapReduce job that must succeed after the faults
 * end (the liveness check). Otherwise describes an outstanding request in `missing`. */
bool job_workload_made_progress(const struct job_workload *k, char *missing, size_t size);
/* Starts the end-of-simulation cleanup, which cancels all MapReduce jobs, deletes their records
 * with JOB FORGET and then checks that no job data was leaked. Call it once
 * job_workload_made_progress returns true. */
void job_workload_start_cleanup(struct job_workload *k);
/* Returns true if all MapReduce jobs have been cancelled or deleted at the end of the simulation
 * and no node retains job data. Otherwise describes the leftovers in `missing`. */
bool job_workload_is_clean(struct job_workload *k, char *missing, size_t size);

#endif
