/* The state machine of one map-reduce job, run by the node that owns the job
 * (src/features/jobs/README.md). It is pure: job_step() takes an event and emits effects, and uses
 * no clock, allocation or I/O. The caller executes the effects and reports each outcome as another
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
#ifndef SYNOD_FEATURES_JOBS_JOB_STATE_H
#define SYNOD_FEATURES_JOBS_JOB_STATE_H

#include "base/bytes.h"

/* Maximum number of map and reduce tasks of one job, together. */
#define JOB_TASKS_MAX   16384
#define JOB_HOLDERS_MAX 7
#define JOB_RUNS_MAX    2 /* Maximum number of concurrent attempts of one task. */
/* A failed task is retried this many times before the job fails. */
#define JOB_RETRIES 4
/* A running task counts as failed if the node that schedules the job receives no progress report
 * about it for this long. */
#define JOB_ATTEMPT_TIMEOUT_MS 30000
/* The job fails if all nodes that have a map task's input stay down for this long. */
#define JOB_STRANDED_MS 30000
/* After a failover, such an outage counts as one failure of the task if it lasts this long. */
#define JOB_STRANDED_COUNTS_MS 1000
#define JOB_PUBLISH_TRIES      8 /* Retries of a publication that failed for a transient reason. */
/* Delay before a job retries a failed step: creating its database snapshot, saving its state,
 * committing its result or deleting its temporary data. */
#define JOB_BACKOFF_MS 500
#define JOB_ERROR_MAX  600
/* A task gets a backup execution on another node if it runs this many times longer than the median
 * task. */
#define JOB_SPECULATE_MULT 3
/* Backup executions of slow tasks start only when more than this percentage of the tasks in the
 * current phase (map or reduce) is done. */
#define JOB_SPECULATE_PCT 75
/* A task that has run for less than this time never counts as slow, so it gets no backup execution
 * on another node. */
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
    /* The task has finished, but the job's stored state does not show that yet. */
    JOB_TASK_REPORTED,
    JOB_TASK_DONE
};

/* Identifies one attempt (execution) of a task: the epoch (term number) of the scheduling node that
 * started it, and a per-task sequence number within that epoch. */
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
    uint32_t logged; /* For the caller: the bytes of the attempt's log that it has received. */
};

struct job_task {
    uint8_t state;
    uint8_t failures;
    /* How many executions of this task the job's current scheduling node has started. This is also
     * the sequence number of the latest one. */
    uint32_t started;
    /* For a task whose completion is not durable yet: the first revision of the job's stored state
     * that will list the task as done. */
    uint64_t in_revision;
    uint32_t avoid; /* The node where the task last failed, or 0. */
    /* The execution of this task whose output the job uses, normally the first to finish. Valid
     * only once the task has finished. */
    struct job_attempt winner;
    /* The node that ran the execution of this task whose output the job uses. For a map task, that
     * node also stores the output. */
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
    /* How many tasks of this job the node may run at once, and how many it is running. */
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
    /* The version (epoch and revision) of the job's stored state that this node read when it took
     * over scheduling the job; 0 if there was none. */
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
    /* A client has requested cancellation of the job. If the transaction that commits the job's
     * result is already running, the job is cancelled only if that transaction fails. */
    bool cancelling;
    bool dirty;             /* The state has changes that no record write includes yet. */
    bool writing;           /* A record write is in flight. */
    bool creating_snapshot; /* The job's database snapshot is being created. */
    bool publishing;        /* The transaction that publishes the result is in flight. */
    bool dropping;          /* The job's temporary output is being deleted. */
    bool republish; /* The outcome of the last publication is unknown, so it must be sent again. */
    /* After a failure, the job waits until this time before it creates its snapshot, saves its
     * state, commits its result or deletes its temporary data. */
    int64_t retry_at_ms;
    /* True while all nodes that have the input of some waiting map task are down. `stranded_ms` is
     * the time when that outage began. */
    bool stranded;
    int64_t stranded_ms;
    bool has_counted_wait; /* This owner has counted such an outage as a failure. */
    uint8_t snapshot_failures, publish_failures;
    uint8_t writing_phase;     /* The phase in the most recently requested record write. */
    uint8_t written_phase;     /* The phase in the latest record whose write was confirmed. */
    uint64_t written_revision; /* The revision of the latest record whose write was confirmed. */
    /* How many map tasks and reduce tasks the job's durably stored state lists as done. */
    uint32_t maps_done, reduces_done;
    uint16_t error_size;
    char error[JOB_ERROR_MAX];
    /* Histogram of the run times of finished tasks in the current phase (map or reduce), with eight
     * buckets per power of two. Its median is used to detect slow tasks. */
    uint32_t durations[256];
    uint32_t duration_count;
};

/* Inputs to the job state machine. Each comment names the fields of struct job_event that the event
 * uses. */
enum job_event_type {
    /* Event that starts the job's state machine. Send it once, after job_init() and any
     * job_record_decode(). */
    JOB_EV_BEGIN,
    /* Event: the database snapshot that the job will read is ready, and has the id `snapshot`. Call
     * job_set_maps() before sending this event. */
    JOB_EV_SNAPSHOT_CREATED,
    /* The database snapshot could not be created; `text` has the reason. */
    JOB_EV_SNAPSHOT_FAILED,
    /* Event: the requested write of the job's persistent state, with revision number `revision`, is
     * durably replicated. */
    JOB_EV_WRITTEN,
    /* Event: the write of the job's persistent state may or may not have succeeded, for example
     * after a timeout. */
    JOB_EV_WRITE_UNKNOWN,
    /* Event: this node must stop scheduling the job, because it has lost its lease or has found
     * that another node has written the job's stored state. */
    JOB_EV_DEPOSED,
    /* Event: a progress report. Execution `attempt` of task `task` is running and has processed
     * `records` input records and `bytes` bytes so far. */
    JOB_EV_PROGRESS,
    /* Event: execution `attempt` of task `task` has finished and its output is complete. `records`
     * and `bytes` are the totals that it processed. */
    JOB_EV_TASK_DONE,
    JOB_EV_TASK_FAILED, /* `attempt` of `task` has failed; `text` has the reason. */
    /* Event: execution `attempt` of task `task` cannot run, because its node lacks the job's
     * database snapshot or the task's range of hash slots. */
    JOB_EV_TASK_UNFIT,
    /* Event: a reduce task (`task`, execution `attempt`) cannot fetch the output of a map task
     * (`input`, execution `winner`), because that output is lost. The map task must run again. */
    JOB_EV_INPUT_LOST,
    JOB_EV_NODE_UP, /* `node` is available and can run `slots` attempts at once. */
    /* Event: node `node` is unreachable or has restarted. The tasks that it was running and the map
     * output that it stored are lost. */
    JOB_EV_NODE_LOST,
    /* Event: node `node` was removed from the cluster, so it can never run a map task again. */
    JOB_EV_NODE_REMOVED,
    /* Event: the transaction that makes the job's result visible has committed, so the job's stored
     * state now shows the job as done. */
    JOB_EV_PUBLISHED,
    JOB_EV_PUBLISH_UNKNOWN, /* The outcome of the publishing transaction is unknown. */
    /* Event: the transaction that makes the job's result visible definitely did not commit. `text`
     * has the reason, and `retry` is true if the failure is transient. */
    JOB_EV_PUBLISH_FAILED,
    JOB_EV_DROPPED,
    JOB_EV_DROP_FAILED,
    JOB_EV_CANCEL,
    JOB_EV_REJECT, /* The job cannot run; `text` has the reason. A publication goes on. */
    JOB_EV_TICK    /* Drives timeouts. Send it a few times per second. */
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
    /* Action for the caller: notify every node to kill the tasks of this job that were started by
     * earlier, replaced scheduling nodes. */
    JOB_FX_FENCE,
    /* Action for the caller: create the database snapshot that the job will read, set the number of
     * map tasks with job_set_maps(), and then send JOB_EV_SNAPSHOT_CREATED. */
    JOB_FX_SNAPSHOT,
    JOB_FX_START, /* Start `attempt` of `task` on `node`. */
    /* Action for the caller: kill execution `attempt` of task `task` on node `node`. The state
     * machine expects no event in response. */
    JOB_FX_KILL,
    /* Action for the caller: serialize the job's state immediately (job_record.h) and store it
     * durably as revision `revision`. `base_epoch` and `base_revision` identify the version,
     * written by the job's previous scheduling node, that this write may replace. */
    JOB_FX_WRITE,
    /* Action for the caller: make the job's result visible in one transaction. The transaction
     * checks that the job's stored state is still this node's revision `revision`. It then writes
     * the output of the reduce tasks, and the state as encoded now (phase DONE, revision + 1). If
     * that final state is already stored, send JOB_EV_PUBLISHED. */
    JOB_FX_PUBLISH,
    /* Action for the caller, after the job has ended: delete its map output, its temporary reduce
     * output and its database snapshot. Keep a snapshot that the user supplied. */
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
    /* The epoch (term number) of this node as the job's scheduler. It must be higher than that of
     * every node that scheduled the job before. */
    uint64_t epoch;
    int64_t submitted_ms;
    int64_t limit_ms; /* Limit on the job's total run time under all owners; 0 means unlimited. */
    uint32_t reduces; /* The number of reduce tasks; at least 1. */
    /* For a job submitted with `TASKS n`, which runs n computations and reads no keys: the number
     * n. 0 for a job that reads a database snapshot. */
    uint32_t task_count;
};

/* Initializes a job in phase SUBMITTED. The arrays `task` and `node` must be large enough for all
 * tasks and nodes that the job can get. The caller owns both, and the job borrows them until it
 * emits JOB_FX_FINISHED. */
void job_init(struct job *j, const struct job_options *o, struct job_task *task,
              uint32_t task_capacity, struct job_node *node, uint32_t node_capacity);

/* Sets the job's number of map tasks and resets all tasks. Call it before reporting that the job's
 * snapshot is ready (JOB_EV_SNAPSHOT_CREATED), and then set each map task's eligible nodes with
 * job_set_holders(). Returns false, and changes nothing, if the tasks do not fit the task array. */
bool job_set_maps(struct job *j, uint32_t count);
/* Sets the nodes that have a replica of a map task's slot range, with followers first and the
 * leader last. For a reduce task, sets the preferred nodes. Nodes beyond the first JOB_HOLDERS_MAX
 * are ignored. */
void job_set_holders(struct job *j, uint32_t task, const uint32_t *node, uint32_t count);

/* Applies one event to the job's state machine, and calls `sink` synchronously for each action that
 * the caller must perform as a result, in order. */
void job_step(struct job *j, const struct job_event *ev, job_sink *sink, void *ctx);

/* Asserts that the job's state is consistent. Checks those invariants from the top of this file (J1
 * to J6) that need only the current state. */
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
