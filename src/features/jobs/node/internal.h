/* Private interface of the code that schedules map-reduce jobs and of the client JOB commands. The
 * scheduling node, called the owner, is the leader of the meta group (replication group 0, which
 * stores cluster metadata). Task execution uses task.h instead. Everything here runs on the event
 * loop thread. */
#ifndef SYNOD_FEATURES_JOBS_NODE_INTERNAL_H
#define SYNOD_FEATURES_JOBS_NODE_INTERNAL_H

#include "base/key_table.h"
#include "features/jobs/node/gather.h"
#include "features/jobs/node/jobs.h"
#include "redis/internal/db_snapshot.h"
#include "features/jobs/job.h"

/* The availability of one node (possibly this one) for running tasks, as reported to the jobs'
 * state machines. */
struct job_node_status {
    uint16_t node;
    bool up;
    uint16_t slots;
    uint64_t incarnation, silent_since;
};

struct jobs { /* The node's state for scheduling jobs. */
    /* Job messages that this node has sent to itself and not handled yet, and a scratch buffer for
     * encoding job messages. */
    struct buf loopback, scratch;
    struct list owned;      /* The jobs that this node owns (struct owned_job). */
    struct list meta_calls; /* Requests to the meta group that await a reply. */
    struct list
        client_commands; /* Client JOB commands in progress (features/jobs/node/command.c). */
    /* Whether the scheduling node must reload the list of unfinished jobs from replicated storage,
     * and whether such a reload is in flight. */
    bool poll_needed, polling;
    bool listed; /* The list of active jobs has been loaded at least once in this leader term. */
    /* The term, as leader of the group that stores all jobs (group 0), in which this node took over
     * the jobs that it now schedules. */
    uint32_t term;
    uint64_t poll_at, fence_at, orphans_at;
    struct job_node_status node_status[NODE_POSITIONS + 1]; /* Indexed by position. */
};

/* ---- requests to the replication group that stores all jobs (group 0) ---- */

/* Sends the internal command `name` with `count` arguments to the leader of the replication group
 * that stores all jobs (group 0). Calls `done` with the reply exactly once, and never before this
 * function returns. jobs_cancel_calls() with the same `ctx` cancels the callback. */
void jobs_call(struct node *n, const char *name, const struct bytes *arg, uint32_t count,
               router_done_fn *done, void *ctx);
/* Sends the internal command `name` to the leader of the replication group that stores all jobs,
 * and passes the reply to `done` (see jobs_call()). The arguments are the subcommand `word`, then
 * `numbers` integers of 8 bytes each, and then `last` unless its data pointer is NULL. */
void jobs_call_numbers(struct node *n, const char *name, const char *word, const uint64_t *number,
                       uint32_t numbers, struct bytes last, router_done_fn *done, void *ctx);
/* Creates a request for an internal command that the job scheduler issues, instead of a client. Its
 * reply goes to the callback `done`, which jobs_cancel_calls() with the same `ctx` cancels. */
struct request *jobs_request(struct node *n, const char *name, router_done_fn *done, void *ctx);
/* Runs the transaction that atomically makes a job's result visible and marks the job as done.
 * Writes the keys to database `db`, and passes the reply to the callback `done`. */
void jobs_publish(struct node *n, uint8_t db, const struct cmd_args *a, router_done_fn *done,
                  void *ctx);
/* Reads one page of SCAN from `cursor` on in database `db`, and passes the leader's reply
 * (scan_cmd_scan) to the callback `done`. */
void jobs_scan(struct node *n, uint8_t db, uint64_t cursor, struct bytes pattern,
               router_done_fn *done, void *ctx);
/* Cancels the callbacks of all outstanding job requests that were made with `ctx`. The requests
 * themselves may still execute. */
void jobs_cancel_calls(struct node *n, const void *ctx);
void jobs_meta_calls_free(struct node *n);

/* ---- a job that this node schedules ---- */

struct job_range {
    struct db_snapshot_meta_part part;
    uint16_t slot_lo, slot_hi;
};

struct owned_job {
    struct list link;
    struct node *node;
    uint64_t id;
    uint32_t submitter; /* a user's id, or 0 if the job is not bound to a user's rights */
    bool begun, cancelled;
    bool finished; /* The state machine has finished, and the next tick frees this job. */
    /* Reentrancy guard: true while owned_step() executes the actions that the job's state machine
     * requested. Nested calls then only queue their actions. */
    bool executing;
    struct buf spec_bytes;
    struct job_spec spec; /* Points into `spec_bytes`. */
    struct job state;
    struct job_task *task;
    struct job_node nodes[NODE_POSITIONS + 1];
    /* The range of hash slots that each map task reads. NULL if the tasks read no keys or the
     * ranges are not loaded yet. */
    struct job_range *range;
    uint32_t ranges;
    void (*on_ranges)(struct owned_job *o, int32_t count);
    /* A database snapshot that was created for the job, but not yet reported to its state
     * machine. */
    uint64_t new_snapshot;
    struct job_effect *fx;
    uint32_t fx_count, fx_at, fx_capacity;
    struct buf record; /* The encoded job record that is being written or published. */
    struct gather *gather;
    /* For INTO: the keys to write or delete, without the prefix. With REPLACE, the existing keys
     * come first, and `existing_bytes` is their total size. */
    struct key_table keys;
    size_t existing_bytes;
    struct buf log; /* Lines of the job's log that have not been sent to the meta group yet. */
    /* The bytes of the job's log that lines from Lua code have used, in the map phase and after it.
     */
    uint32_t task_log_bytes[2];
    bool task_log_cut; /* The log already states that lines were omitted. */
    bool sending_progress;
    uint8_t logged_phase;
    uint64_t progress_at, tick_at, resend_at, ranges_at;
};

/* Returns true if the user with this id exists, is enabled, and has the rights for the job. */
bool job_user_may_run(const struct node *n, uint32_t user_id, const struct job_spec *spec);
/* Feeds one event to the job's state machine and executes the actions that it requests, such as
 * starting a task or saving the job's state. */
void owned_step(struct owned_job *o, struct job_event ev);
/* Appends a line to the job's log, which JOB LOG returns. Text that may contain user data, such as
 * an error, must follow a colon, which keeps it out of the trace. */
void owned_log(struct owned_job *o, const char *format, ...) __attribute__((format(printf, 2, 3)));

/* Reloads the list of unfinished jobs if it may have changed or the poll interval has passed.
 * Applies only to the node that schedules jobs (the leader of group 0). */
void jobs_poll(struct node *n);

/* Functions that execute the actions requested by a job's state machine (defined in effects.c). */
void owned_execute_effect(struct owned_job *o, const struct job_effect *fx);
void owned_start(struct owned_job *o, uint32_t task, uint32_t number, uint32_t node);
void owned_fence(struct owned_job *o);
void jobs_drop_snapshot(struct node *n, uint64_t snapshot);
/* Checks whether a request about a job's stored state got a nil reply, which means that a client
 * deleted the job (JOB FORGET). If so, notifies all nodes to discard the job, stops its state
 * machine and returns true. A periodic check in owner.c later deletes the job's database
 * snapshot. */
bool owned_end_if_deleted(struct owned_job *o, struct parsed_reply got);

/* ranges_load() loads a database snapshot's metadata and divides the snapshot into slot ranges, one
 * per map task. It then calls `done` with the number of ranges, with RANGES_NO_SNAPSHOT, or with
 * RANGES_UNKNOWN if the metadata could not be read. */
#define RANGES_NO_SNAPSHOT (-1) /* The snapshot does not exist, or no longer exists. */
#define RANGES_UNKNOWN     (-2)
void ranges_load(struct owned_job *o, uint64_t snapshot,
                 void (*done)(struct owned_job *o, int32_t count));
/* Records in the job's state machine which nodes can run each map task, namely those with a replica
 * of the hash slots that the task reads. */
void ranges_set_holders(struct owned_job *o);

#endif
