/* Internal state of the job workload. It is shared by jobs.c (rounds and requests), jobs_answers.c
 * (replies) and jobs_sweep.c (final cleanup). */
#ifndef SYNOD_SIM_WORKLOADS_JOBS_INTERNAL_H
#define SYNOD_SIM_WORKLOADS_JOBS_INTERNAL_H

#include "sim/workloads/bank.h"
#include "sim/workloads/client.h"
#include "sim/workloads/jobs.h"
#include "sim/checkers/jobs_check.h"
#include "sim/workloads/reply.h"

#define JOB_CLIENTS 2
#define LATENCY_MAX                                                                                \
    (10 * MILLISECOND) /* Above this network latency, creating a snapshot may time out             \
                          (sim/workloads/db_snapshot.c). */
#define ROUND_JOBS_MAX 3

enum job_request_kind {
    REQ_NOTHING, /* the client is between two rounds */
    REQ_CREATE,
    REQ_SPLITS,
    REQ_SCAN,
    REQ_SUBMIT,
    REQ_WAIT,
    REQ_CANCEL,
    REQ_RESULT,
    REQ_RESULT_AGAIN, /* fetch the result a second time, on a new connection */
    REQ_KEYS,         /* read the output keys of a job with INTO */
    REQ_FORGET,
    REQ_DROP,
    REQ_DUPLICATE_SUBMIT, /* submit a job that the other client has already submitted */
    /* The remaining requests belong to the final cleanup. */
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

struct tracked_job { /* A client's record of one job that it submits. */
    struct jobs_plan plan;
    char name[24], prefix[24], id[20];
    /* into: the job writes its result to keys; uses_client_snapshot: it reads a snapshot that the
     * client created */
    bool into, uses_client_snapshot;
    bool sent;         /* JOB SUBMIT was sent, so the job may exist */
    bool after_faults; /* the job was submitted after the fault phase */
    bool cancelled;    /* a client sent JOB CANCEL */
    /* A SUBMIT had an unknown outcome. It may arrive late and create the job again. */
    bool submit_unresolved;
    bool known; /* the client can predict the outcome, and `expected` holds the result */
    bool fails; /* the predicted outcome is an error */
    uint8_t state;
    uint32_t waits, cancel_after; /* cancel after this many JOB WAIT timeouts; 0 means never */
    uint32_t duplicate_submits;   /* duplicate submissions by the other client that are in flight */
    struct jobs_rows expected;
    struct buf result;
    struct bank_snapshot_check *bank;
};

struct job_client {
    enum job_request_kind next;
    struct tracked_job job[ROUND_JOBS_MAX];
    uint32_t jobs, at;
    /* the other client's job that this client is submitting again */
    struct tracked_job *duplicate;
    bool progress_required; /* the client must still complete one job */
    /* The snapshot that the client created for this round. */
    char id[20], cursor[24];
    reply_split split[REPLY_SPLITS_MAX];
    bool drops_early, dropped, read;
    uint32_t splits, split_at, tries;
    struct jobs_records records;
};

struct job_output_keys { /* The keys that a job with INTO is expected to leave in the database. */
    char prefix[24];
    bool must_exist, may_exist; /* whether the keys must exist, and whether they may exist */
    bool known;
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
    /* State of the final cleanup. */
    bool cleaning, cleaned;
    /* Some SUBMIT had an unknown outcome. It may arrive after all jobs were forgotten. */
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
/* Fails the run with SIM_ATOMICITY because of a problem with the job `name`. */
void job_workload_fail(struct job_workload *k, const char *name, const char *problem);
/* Updates the expected output keys of a job with INTO from the job's current state. */
void job_workload_record_output(struct job_workload *k, struct tracked_job *e);

/* Checks a successful reply and chooses the client's next request (jobs_answers.c). */
void job_client_on_reply(struct job_workload *k, struct job_client *w, struct sim_client *c,
                         struct bytes raw);
/* The next three functions advance a client's round after, respectively, the scan of its snapshot
 * has ended (`read` is false if it failed), the snapshot was dropped, or a duplicate submission has
 * ended. */
void job_client_scan_ended(struct job_client *w, bool read);
void job_client_snapshot_dropped(struct job_client *w);
void job_client_duplicate_ended(struct job_client *w, enum request_outcome how);

/* The next two functions build the requests of the final cleanup and handle their replies
 * (jobs_sweep.c). */
void job_cleanup_next_request(struct job_workload *k, struct sim_client *c);
void job_cleanup_on_reply(struct job_workload *k, struct sim_client *c, struct bytes raw);

#endif
