/* What jobs.c (rounds of clerks, and what they ask), jobs_answers.c and jobs_sweep.c (the end)
 * share. */
#ifndef SYNOD_SIM_WORKLOADS_JOBS_INTERNAL_H
#define SYNOD_SIM_WORKLOADS_JOBS_INTERNAL_H

#include "sim/workloads/bank.h"
#include "sim/workloads/client.h"
#include "sim/workloads/jobs.h"
#include "sim/checkers/jobs_check.h"
#include "sim/workloads/reply.h"

#define JOB_CLIENTS 2
#define LATENCY_MAX                                                                                \
    (10 * MILLISECOND) /* sim/workloads/db_snapshot.c: above it holds may take too long */
#define ROUND_JOBS_MAX 3

enum job_request_kind {
    REQ_NOTHING, /* between two rounds */
    REQ_CREATE,
    REQ_SPLITS,
    REQ_SCAN,
    REQ_SUBMIT,
    REQ_WAIT,
    REQ_CANCEL,
    REQ_RESULT,
    REQ_RESULT_AGAIN, /* the result, elsewhere */
    REQ_KEYS,         /* that it published, or did not */
    REQ_FORGET,
    REQ_DROP,
    REQ_DUPLICATE_SUBMIT, /* submits what the other clerk has submitted */
    /* the end */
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

struct tracked_job { /* a job */
    struct jobs_plan plan;
    char name[24], prefix[24], id[20];
    bool into, uses_client_snapshot; /* given: its snapshot is the clerk's */
    bool sent;                       /* somebody may know of it */
    bool after_faults;               /* asked for when nothing failed any more */
    bool cancelled;                  /* somebody asked for that */
    bool submit_unresolved; /* SUBMIT was not answered: it may come late, and make the job anew */
    bool known;             /* `expected` is what it gives */
    bool fails;             /* ... and that is an error */
    uint8_t state;
    uint32_t waits, cancel_after; /* 0: never */
    uint32_t duplicate_submits;   /* who is submitting it as well */
    struct jobs_rows expected;
    struct buf result;
    struct bank_snapshot_check *bank;
};

struct job_client {
    enum job_request_kind next;
    struct tracked_job job[ROUND_JOBS_MAX];
    uint32_t jobs, at;
    struct tracked_job *duplicate; /* of the other's */
    bool progress_required;        /* one more job must be done */
    /* its snapshot */
    char id[20], cursor[24];
    reply_split split[REPLY_SPLITS_MAX];
    bool drops_early, dropped, read;
    uint32_t splits, split_at, tries;
    struct jobs_records records;
};

struct job_output_keys { /* what a job with INTO left */
    char prefix[24];
    bool must_exist, may_exist; /* its keys are there; are perhaps there */
    bool known;
    struct jobs_rows rows;
    uint32_t found;
};

struct job_workload {
    struct client_pool pool;
    struct job_client client[JOB_CLIENTS];
    bool quiet;
    uint32_t serial; /* of jobs */
    struct job_output_keys *output;
    uint32_t outputs, outputs_capacity;
    /* the end */
    bool cleaning, cleaned;
    bool any_submit_unresolved; /* a SUBMIT was not answered: it may come when all were forgotten */
    char name[40];
    int64_t wall_ms; /* of that node */
    uint32_t wall_node;
    uint32_t leaks; /* snapshots of jobs */
};

static inline uint64_t job_workload_draw(struct job_workload *k, uint64_t min, uint64_t max)
{
    return client_pool_draw(&k->pool, min, max);
}
void job_workload_fail(struct job_workload *k, const char *name, const char *problem);
void job_workload_record_output(struct job_workload *k,
                                struct tracked_job *e); /* into the books, as it ended */

/* jobs_answers.c */
void job_client_on_reply(struct job_workload *k, struct job_client *w, struct sim_client *c,
                         struct bytes raw);
/* The snapshot is read, or cannot be; it is dropped; the other one's job is submitted, or not. */
void job_client_scan_ended(struct job_client *w, bool read);
void job_client_snapshot_dropped(struct job_client *w);
void job_client_duplicate_ended(struct job_client *w, enum request_outcome how);

/* jobs_sweep.c */
void job_cleanup_next_request(struct job_workload *k, struct sim_client *c);
void job_cleanup_on_reply(struct job_workload *k, struct sim_client *c, struct bytes raw);

#endif
