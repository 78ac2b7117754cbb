/* Internal state of the simulated clients that submit and check MapReduce jobs. It is shared by
 * jobs.c (sending requests), jobs_answers.c (checking replies) and jobs_sweep.c (deleting all jobs
 * at the end of the simulation). */
#ifndef SYNOD_SIM_WORKLOADS_JOBS_INTERNAL_H
#define SYNOD_SIM_WORKLOADS_JOBS_INTERNAL_H

#include "features/jobs/spec.h"
#include "sim/workloads/bank.h"
#include "sim/workloads/client.h"
#include "sim/workloads/jobs.h"
#include "sim/checkers/jobs_check.h"
#include "sim/workloads/reply.h"

#define JOB_CLIENTS    2
#define ROUND_JOBS_MAX 3
#define STALE_KEY      "stale" /* follows the prefix; no job emits it */

enum job_request_kind {
    REQ_NOTHING, /* the client is between two rounds */
    REQ_CREATE,
    REQ_SPLITS,
    REQ_SCAN,
    REQ_STALE, /* write a key under the prefix of a job with INTO, as an earlier run would */
    REQ_SUBMIT,
    REQ_WAIT,
    REQ_CANCEL,
    REQ_RESULT,
    REQ_RESULT_AGAIN, /* fetch the result a second time, on a new connection */
    REQ_PAGE,         /* read it in pages instead, each on a new connection */
    REQ_KEYS,         /* read the output keys of a job with INTO */
    REQ_FORGET,
    REQ_DROP,
    REQ_DUPLICATE_SUBMIT, /* submit a job that the other client has already submitted */
    /* The request kinds from here on are sent at the end of the simulation, to cancel and delete
     * all MapReduce jobs and to check for leaked data. */
    REQ_LIST,
    REQ_END_CANCEL,
    REQ_HISTORY,
    REQ_END_FORGET,
    REQ_TIME,
    REQ_SNAPSHOTS,
    REQ_PUBLISHED,
    REQ_NO_MORE,
};

enum tracked_state { TRACKED_RUNNING, TRACKED_DONE, TRACKED_FAILED, TRACKED_CANCELLED };

enum stale_key { STALE_NONE, STALE_PLANNED, STALE_WRITTEN, STALE_UNKNOWN };

struct tracked_job { /* A client's record of one job that it submits. */
    struct jobs_plan plan;
    char name[24], prefix[24], id[20];
    /* `into` is true if the MapReduce job writes its result to database keys.
     * `uses_client_snapshot` is true if the job reads a database snapshot that the client
     * created. */
    bool into, uses_client_snapshot;
    enum job_into type; /* of the output keys */
    bool replace;
    enum stale_key stale;
    bool sent;         /* JOB SUBMIT was sent, so the job may exist */
    bool after_faults; /* the job was submitted after the fault phase */
    bool cancelled;    /* a client sent JOB CANCEL */
    /* True if a JOB SUBMIT command for this job had an unknown outcome. That command may still
     * arrive late and create the job again. */
    bool submit_unresolved;
    bool known; /* the client can predict the outcome, and `expected` holds the result */
    bool fails; /* the predicted outcome is an error */
    uint8_t state;
    uint32_t waits, cancel_after; /* cancel after this many JOB WAIT timeouts; 0 means never */
    uint32_t duplicate_submits;   /* duplicate submissions by the other client that are in flight */
    struct jobs_rows expected;
    struct buf result;     /* the reply to the first JOB RESULT */
    struct jobs_rows rows; /* its rows */
    uint32_t rows_paged;   /* the number of those that pages have returned again */
    struct buf cursor;     /* of the next page, with a NUL */
    struct bank_snapshot_check *bank;
};

struct job_client {
    enum job_request_kind next;
    struct tracked_job job[ROUND_JOBS_MAX];
    uint32_t jobs, at;
    /* A job that the other simulated client has already submitted, and that this client is
     * submitting again to test deduplication. */
    struct tracked_job *duplicate;
    bool progress_required; /* the client must still complete one job */
    /* The id of the database snapshot that the client created as input for its current MapReduce
     * jobs, and the client's scan cursor in that snapshot. */
    char id[20], cursor[24];
    struct reply_split split[REPLY_SPLITS_MAX];
    uint8_t db; /* the database of the round's jobs */
    bool drops_early, dropped, read;
    uint32_t splits, split_at, tries;
    struct jobs_records records;
};

struct job_output_keys { /* The keys that a job with INTO is expected to leave in the database. */
    char prefix[24];
    bool must_exist, may_exist; /* whether the keys must exist, and whether they may exist */
    bool known, stale_may_exist;
    struct jobs_rows rows;
    uint32_t found;
};

struct job_workload {
    struct client_pool pool;
    struct job_client client[JOB_CLIENTS];
    bool quiet;
    uint32_t serial; /* number in the name of the last job */
    struct job_output_keys *output;
    uint32_t outputs, outputs_capacity;
    /* Whether the end-of-simulation cleanup, which cancels and deletes all MapReduce jobs, has
     * started, and whether it has finished. */
    bool cleaning, cleaned;
    /* True if some JOB SUBMIT command had an unknown outcome. That command may still arrive, and
     * create a job, after the workload has deleted all job records. */
    bool any_submit_unresolved;
    char name[40];
    int64_t wall_ms; /* wall clock of node `wall_node` */
    uint32_t wall_node;
    uint32_t leaks; /* number of snapshots that jobs created and that still exist */
};

static inline uint64_t job_workload_draw(struct job_workload *k, uint64_t min, uint64_t max)
{
    return client_pool_draw(&k->pool, min, max);
}
/* Fails the simulation, as an atomicity violation, because the MapReduce job `name` behaved
 * incorrectly. `problem` describes the error. */
void job_workload_fail(struct job_workload *k, const char *name, const char *problem);
/* Returns true if the job has ended and an erasure may remove it at once, because wrong clocks can
 * end the minute for which it is kept (G15). */
bool job_workload_may_lose(const struct job_workload *k, const struct tracked_job *e);
/* Returns true if the error shows that the job was removed before or during the request. */
bool job_error_is_removal(struct bytes text);
/* Returns the most keys that INTO stores in this run. */
uint32_t job_workload_into_keys_max(const struct sim *s);
/* For a MapReduce job that writes its result to database keys (INTO), updates from the job's
 * current state whether those keys must or may exist at the end of the simulation. */
void job_workload_record_output(struct job_workload *k, struct tracked_job *e);

/* Checks a successful reply and chooses the client's next request (jobs_answers.c). */
void job_client_on_reply(struct job_workload *k, struct job_client *w, struct sim_client *c,
                         struct bytes raw);
/* These three functions select a simulated client's next request after, respectively, its scan of a
 * database snapshot has ended (`read` is false if the scan failed), it has dropped that snapshot,
 * or its resubmission of the other client's job has ended. */
void job_client_scan_ended(struct job_client *w, bool read);
void job_client_snapshot_dropped(struct job_client *w);
void job_client_duplicate_ended(struct job_client *w, enum request_outcome how);

/* These two functions build the requests, and handle the replies, that cancel and delete all
 * MapReduce jobs at the end of the simulation and check for leaked data (jobs_sweep.c). */
void job_cleanup_next_request(struct job_workload *k, struct sim_client *c);
void job_cleanup_on_reply(struct job_workload *k, struct sim_client *c, struct bytes raw);

#endif
