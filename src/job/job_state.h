/* The state machine of one map-reduce job, run by the node that owns the job
 * (docs/internals/jobs.md). It is pure: job_step() takes an event and emits effects, and uses no
 * clock, allocation or I/O. The caller executes the effects and reports each outcome as another
 * event. Only one thread may use a job.
 *
 *   SUBMITTED -> SNAPSHOT -> MAP -> REDUCE -> COMMITTING -> DONE
 *   any phase before DONE -> FAILED or CANCELLED
 *
 * The owner can crash at any time, so it persists the job's state as the job record (job_record.h),
 * a row in the meta group (group 0). Each new owner has a higher epoch. The meta group accepts a
 * record (epoch, revision) in two cases: the stored record has the same epoch and a lower revision,
 * or the stored record is the one that this owner read when it took over (its base; (0, 0) if there
 * was none). The result is WRITTEN if the record is accepted or already stored, and DEPOSED
 * otherwise.
 *
 * Invariants:
 * - J1. An attempt (one execution of a task) has the unique id (epoch, number); numbers only grow
 *   within an epoch. Reports about an abandoned attempt, or one of another epoch, are ignored.
 * - J2. A task is done once a record that names its winning attempt is written. The first attempt
 *   reported in this epoch wins. A later record names another winner only if the output of a map
 *   task was lost with its node.
 * - J3. A reduce attempt starts only after the record names the winners of all map tasks.
 * - J4. The result is published only after a COMMITTING record with all winners is written.
 *   Publication is one transaction that requires exactly that record (epoch and revision) and
 *   changes it to DONE. A duplicate publication, or one by an older owner, therefore changes
 *   nothing.
 * - J5. The stored output of reduce tasks is deleted only after a record with the job's final phase
 *   is written.
 * - J6. A recorded final phase is permanent. An owner that read the record earlier cannot overwrite
 *   it, because that owner's base no longer matches.
 *
 * Recording one winner per task follows the commit coordination of Hadoop and Spark. */
#ifndef SYNOD_JOB_JOB_STATE_H
#define SYNOD_JOB_JOB_STATE_H

#include "base/bytes.h"

/* Maximum number of map and reduce tasks of one job, together. */
#define JOB_TASKS_MAX   16384
#define JOB_NODES_MAX   1024
#define JOB_HOLDERS_MAX 7
#define JOB_RUNS_MAX    2 /* Maximum number of concurrent attempts of one task. */
/* A failed task is retried this many times before the job fails. */
#define JOB_RETRIES 4
/* An attempt fails if the owner receives no report about it for this long. */
#define JOB_ATTEMPT_TIMEOUT_MS 30000
/* The job fails if all nodes that have a map task's input stay down for this long. */
#define JOB_STRANDED_MS   30000
#define JOB_PUBLISH_TRIES 8 /* Retries of a publication that failed for a transient reason. */
/* Delay before retrying a failed snapshot, record write, publication or cleanup. */
#define JOB_BACKOFF_MS 500
#define JOB_ERROR_MAX  200
/* A task gets a speculative second attempt if it runs this many times longer than the median
 * task. */
#define JOB_SPECULATE_MULT 3
/* Speculative attempts start only when more than this percentage of the phase's tasks is done. */
#define JOB_SPECULATE_PCT 75
/* A task that has run for less than this never gets a speculative attempt. */
#define JOB_SPECULATE_MS 2000

enum job_phase {
    JOB_SUBMITTED,
    JOB_SNAPSHOT,
    JOB_MAP,
    JOB_REDUCE,
    JOB_COMMITTING,
    JOB_DONE,
    JOB_FAILED,
    JOB_CANCELLED
};

enum job_task_state {
    JOB_TASK_WAITING,
    JOB_TASK_RUNNING,
    JOB_TASK_REPORTED, /* An attempt has finished, but no written job record contains that yet. */
    JOB_TASK_DONE
};

/* Identifies one execution of a task: the epoch of the owner that started it, and a per-task
 * sequence number within that epoch. */
struct job_attempt {
    uint64_t epoch;
    uint32_t number;
};

struct job_run { /* A running attempt of a task. */
    bool live;
    uint32_t number; /* The attempt's number. Its epoch is the current owner's. */
    uint32_t node;
    int64_t started_ms, last_report_ms;
    uint64_t records, bytes; /* Progress from the attempt's latest report. */
};

struct job_task {
    uint8_t state;
    uint8_t failures;
    /* Number of attempts started in this epoch, which is also the latest attempt's number. */
    uint32_t started;
    /* In state REPORTED: the revision of the first job record that lists the task as done. */
    uint64_t in_revision;
    uint32_t avoid; /* The node where the task last failed, or 0. */
    /* The attempt whose output counts. Valid in states REPORTED and DONE. */
    struct job_attempt winner;
    /* The node that ran the winning attempt, and that stores the output if this is a map task. */
    uint32_t winner_node;
    uint64_t records, bytes; /* The counters that the winning attempt reported. */
    struct job_run run[JOB_RUNS_MAX];
    /* The holders of a map task are the nodes with a replica of its slot range, followers first.
     * Only they can run the task; if the list is empty, any node can. For a reduce task the list
     * only names preferred nodes. */
    uint8_t holder_count;
    uint8_t unfit; /* Bit i is set if holder i has reported that it lacks the job's snapshot. */
    uint32_t holder[JOB_HOLDERS_MAX];
};

struct job_node {
    uint32_t id; /* The node id; never 0. */
    /* How many attempts of this job the node may run at once, and how many it is running. */
    uint16_t slots, busy;
    bool up;
};

struct job {
    /* The caller owns the `task` and `node` arrays and must not move them until the job has
     * finished. `task` holds the map tasks first, then the reduce tasks. */
    struct job_task *task;
    uint32_t task_capacity;
    uint32_t maps, reduces;
    struct job_node *node;
    uint32_t node_capacity, nodes;

    uint64_t epoch;
    /* The version of the job record that this owner read when it took over; 0 if there was none. */
    uint64_t base_epoch, base_revision;
    uint64_t revision;    /* The revision of the most recently requested record write. */
    uint64_t snapshot;    /* The id of the database snapshot that the job reads, or 0. */
    int64_t submitted_ms; /* Submission time by the cluster's wall clock; for display only. */
    int64_t began_ms;     /* The time when this owner took over, by its monotonic clock. */
    int64_t limit_ms; /* Limit on the job's total run time under all owners; 0 means unlimited. */
    int64_t spent_ms; /* Run time used under earlier owners. */
    int64_t now_ms;
    uint8_t phase;
    bool needs_snapshot;
    bool begun;
    bool finished; /* JOB_FX_FINISHED has been emitted, and further events are ignored. */
    bool dropped;  /* The job has ended, and its temporary output and snapshot have been deleted. */
    /* Cancellation was requested. It takes effect only if a publication in progress fails. */
    bool cancelling;
    bool dirty;             /* The state has changes that no record write includes yet. */
    bool writing;           /* A record write is in flight. */
    bool creating_snapshot; /* The job's database snapshot is being created. */
    bool publishing;        /* The transaction that publishes the result is in flight. */
    bool dropping;          /* The job's temporary output is being deleted. */
    bool republish; /* The outcome of the last publication is unknown, so it must be sent again. */
    /* After a failure, no snapshot, record write, publication or cleanup starts before this
     * time. */
    int64_t retry_at_ms;
    /* True while all nodes that could run some waiting map task are down. `stranded_ms` is the time
     * when that began. */
    bool stranded;
    int64_t stranded_ms;
    uint8_t snapshot_failures, publish_failures;
    uint8_t writing_phase;     /* The phase in the most recently requested record write. */
    uint8_t written_phase;     /* The phase in the latest record whose write was confirmed. */
    uint64_t written_revision; /* The revision of the latest record whose write was confirmed. */
    /* The numbers of tasks that a written record lists as done. */
    uint32_t maps_done, reduces_done;
    uint16_t error_size;
    char error[JOB_ERROR_MAX];
    /* Histogram of the run times of this phase's finished attempts, with eight buckets per power of
     * two. */
    uint32_t durations[256];
    uint32_t duration_count;
};

/* Inputs to the job state machine. Each comment names the fields of struct job_event that the event
 * uses. */
enum job_event_type {
    /* Starts the state machine. Send it once, after job_init() and any job_record_decode(). */
    JOB_EV_BEGIN,
    /* The database snapshot with id `snapshot` is ready. Call job_set_maps() before sending this
     * event. */
    JOB_EV_SNAPSHOT_CREATED,
    /* The database snapshot could not be created; `text` has the reason. */
    JOB_EV_SNAPSHOT_FAILED,
    /* The job record with `revision`, requested by JOB_FX_WRITE, is durably replicated. */
    JOB_EV_WRITTEN,
    /* The outcome of the record write is unknown, for example after a timeout. */
    JOB_EV_WRITE_UNKNOWN,
    /* This node no longer owns the job: a write or publication found another owner's record, or the
     * node lost its lease. */
    JOB_EV_DEPOSED,
    /* `attempt` of `task` is running and has processed `records` and `bytes` so far. */
    JOB_EV_PROGRESS,
    /* `attempt` of `task` has finished and its output is complete. `records` and `bytes` are its
     * final counters. */
    JOB_EV_TASK_DONE,
    JOB_EV_TASK_FAILED, /* `attempt` of `task` has failed; `text` has the reason. */
    /* `attempt` of `task` cannot run, because its node lacks the snapshot or the slot range. */
    JOB_EV_TASK_UNFIT,
    /* `attempt` of the reduce task `task` found that the output of attempt `winner` of the map task
     * `input` is lost. */
    JOB_EV_INPUT_LOST,
    JOB_EV_NODE_UP, /* `node` is available and can run `slots` attempts at once. */
    /* `node` is unreachable or has restarted. Its running attempts and its map outputs are lost. */
    JOB_EV_NODE_LOST,
    /* The publishing transaction has committed, so the job record is now in phase DONE. */
    JOB_EV_PUBLISHED,
    JOB_EV_PUBLISH_UNKNOWN, /* The outcome of the publishing transaction is unknown. */
    /* The publishing transaction definitely did not commit. `text` has the reason, and `retry` is
     * true if it is transient. */
    JOB_EV_PUBLISH_FAILED,
    JOB_EV_DROPPED,
    JOB_EV_DROP_FAILED,
    JOB_EV_CANCEL,
    JOB_EV_TICK /* Drives timeouts. Send it a few times per second. */
};

struct job_event {
    uint8_t type;
    bool retry;
    uint32_t task, node, input;
    uint16_t slots;
    struct job_attempt attempt, winner;
    uint64_t revision, snapshot, records, bytes;
    int64_t now_ms; /* The current time of a monotonic clock. Required in every event. */
    struct bytes text;
};

/* Actions that the job state machine requests from its caller. */
enum job_effect_type {
    /* Notify every node to kill this job's attempts that owners with a lower epoch started. */
    JOB_FX_FENCE,
    /* Create a database snapshot, call job_set_maps(), and then send JOB_EV_SNAPSHOT_CREATED. */
    JOB_FX_SNAPSHOT,
    JOB_FX_START, /* Start `attempt` of `task` on `node`. */
    /* Kill `attempt` of `task` on `node`. The state machine expects no event in response. */
    JOB_FX_KILL,
    /* Encode the job record immediately (job_record.h) and write it as (epoch, `revision`).
     * `base_epoch` and `base_revision` identify the earlier owner's record that it may replace. */
    JOB_FX_WRITE,
    /* Publish the result in one transaction. If the stored job record has this epoch and
     * `revision`, write the winning reduce attempts' output and the record as encoded now (DONE,
     * revision + 1). If that DONE record is already stored, send JOB_EV_PUBLISHED. */
    JOB_FX_PUBLISH,
    /* Delete the job's map outputs, its temporary reduce output and its snapshot. Keep a snapshot
     * that the user supplied. */
    JOB_FX_DROP,
    JOB_FX_FINISHED /* The last effect of a job. The caller may now free the state machine. */
};

struct job_effect {
    uint8_t type;
    uint32_t task, node;
    struct job_attempt attempt;
    uint64_t revision, base_epoch, base_revision;
};
typedef void job_sink(void *ctx, const struct job_effect *fx);

struct job_options {
    /* This owner's epoch, which must be higher than that of every earlier owner of the job. */
    uint64_t epoch;
    int64_t submitted_ms;
    int64_t limit_ms; /* Limit on the job's total run time under all owners; 0 means unlimited. */
    uint32_t reduces; /* The number of reduce tasks; at least 1. */
    /* For a `TASKS n` job, the number n of map tasks; such a job reads no keys. 0 for a job that
     * reads a database snapshot. */
    uint32_t task_count;
};

/* Initializes a job in phase SUBMITTED. The arrays `task` and `node` must be large enough for all
 * tasks and nodes that the job can get. The caller owns both, and the job borrows them until it
 * emits JOB_FX_FINISHED. */
void job_init(struct job *j, const struct job_options *o, struct job_task *task,
              uint32_t task_capacity, struct job_node *node, uint32_t node_capacity);

/* Sets the number of map tasks and resets all tasks. Call it before sending
 * JOB_EV_SNAPSHOT_CREATED, and then call job_set_holders() for each map task. Returns false, and
 * changes nothing, if the tasks do not fit the task array. */
bool job_set_maps(struct job *j, uint32_t count);
/* Sets the nodes that have a replica of a map task's slot range, with followers first and the
 * leader last. For a reduce task, sets the preferred nodes. Nodes beyond the first JOB_HOLDERS_MAX
 * are ignored. */
void job_set_holders(struct job *j, uint32_t task, const uint32_t *node, uint32_t count);

/* Applies one event to the job, and calls `sink` synchronously for each resulting effect, in
 * order. */
void job_step(struct job *j, const struct job_event *ev, job_sink *sink, void *ctx);

/* Asserts those of the invariants J1 to J6 that can be checked from the job's current state
 * alone. */
void job_check(const struct job *j);

static inline bool job_is_map(const struct job *j, uint32_t task)
{
    return task < j->maps;
}
static inline bool job_ended(const struct job *j)
{
    return j->phase >= JOB_DONE;
}

#endif
