/* Runs map-reduce jobs across the nodes of a cluster (src/features/jobs/README.md). A job's result
 * appears exactly once and atomically, even if nodes crash. This header defines the messages
 * between nodes and the entry points for the feature's table. All functions run on the
 * event loop thread.
 *
 *   jobs.c     the feature's table
 *   command.c  the JOB command
 *   owner.c    the leader of the meta group (group 0) owns and drives all jobs
 *   effects.c  executes the effects of each job's state machine (job_state.h)
 *   ranges.c   divides a database snapshot into map tasks
 *   results.c  sends requests to the meta group
 *   gather.c   reads the output of the winning reduce attempts
 *   task.c     runs task attempts on this node
 *   output.c   serves this node's map output to reduce tasks
 *   wire.c     encodes and routes the messages below
 *
 * A job's state is stored in the meta group (features/jobs/job.h), so any new leader of that group
 * can resume it. Messages may be lost or duplicated. The owner resends START until it receives a
 * report, a node resends its final REPORT until it is acknowledged, and a reduce task resends FETCH
 * until the data arrives. */
#ifndef SYNOD_FEATURES_JOBS_NODE_JOBS_H
#define SYNOD_FEATURES_JOBS_NODE_JOBS_H

#include "node/frontend/server_commands.h"
#include "node/core/feature.h"
#include "features/jobs/job_state.h"
#include "features/jobs/spec.h"

EXTENSION_DECLARE(features, jobs_feature);
#define FEATURE_JOBS FEATURE_ID(jobs_feature)

struct jobs_state {
    struct jobs *jobs;   /* the jobs that this node owns, and JOB commands (internal.h) */
    struct tasks *tasks; /* the attempts on this node (task.h); NULL once the node has stopped */
    /* The most keys that INTO stores, and the largest piece of staged output, in bytes. They never
     * change, except that tests and the simulator lower them before the node runs a job. */
    uint32_t into_keys_max, stage_bytes_max;
};

static inline struct jobs_state *jobs_state_of(const struct node *n)
{
    return n->feature[FEATURE_JOBS];
}
static inline struct jobs *jobs_of(const struct node *n)
{
    return jobs_state_of(n)->jobs;
}
static inline struct tasks *tasks_of(const struct node *n)
{
    return jobs_state_of(n)->tasks;
}

/* ---- messages between the nodes that schedule and run a job ---- */

enum job_msg_type {
    /* Message from the job's scheduling node to a worker node: run this task and report its
     * progress to the sender. */
    JOB_MSG_START = 1,
    JOB_MSG_KILL, /* Owner to node: abort this task attempt and discard its output. */
    /* Message from the job's scheduling node to all nodes, every few seconds: the job is still
     * running, under this epoch (the scheduler's term number). The receiver aborts the job's tasks
     * that were started under lower epochs. */
    JOB_MSG_FENCE,
    /* Message from the job's scheduling node to a worker node: the job has ended, so discard all of
     * its tasks and their output. */
    JOB_MSG_DROP,
    /* Message from the job's scheduling node to a worker node: acknowledges the report of a task's
     * outcome, so that the worker node stops resending it. */
    JOB_MSG_ACK,
    JOB_MSG_REPORT, /* Node to owner: the progress or the final status of a task attempt. */
    /* Message from a node that runs a reduce task to the node that ran a map task: requests the
     * next piece of the map task's output. */
    JOB_MSG_FETCH,
    JOB_MSG_PIECE, /* The reply to FETCH, which carries one piece of the map's output. */
};

enum job_report_status {
    /* Status in a task's report, sent once per second: the task is still running, and has processed
     * `records` input records and `bytes` bytes so far. */
    JOB_REPORT_RUNNING,
    /* Status in a task's report: the task succeeded, and `records` and `bytes` are its totals. A
     * map task's output is on the reporting node. A reduce task's output is in replicated storage
     * (group 0). */
    JOB_REPORT_DONE,
    JOB_REPORT_FAILED, /* The attempt failed; `text` has the reason. */
    /* Status in a task's report: the node cannot run the task, because it lacks the job's database
     * snapshot or the task's hash slots. `text` has the details. */
    JOB_REPORT_UNFIT,
    /* Status in a task's report: a reduce task cannot continue, because the output of a map task is
     * lost. `input` names that map task, and `winner` the execution that produced the output. */
    JOB_REPORT_LOST,
};

enum job_piece_status { JOB_PIECE_MORE, JOB_PIECE_END, JOB_PIECE_LOST };

#define JOB_PIECE_BYTES (256u << 10) /* Maximum data in one PIECE message, in bytes. */
/* A reduce task saves its output to replicated storage (group 0) in writes of about this many
 * bytes. A single large key-value pair may exceed it, up to JOB_PAIR_MAX. */
#define JOB_STAGE_BYTES (512u << 10)
/* A page of a result needs one piece from every reduce task, so with many tasks the pieces are
 * smaller: the tasks share this many bytes. */
#define JOB_STAGE_BYTES_SHARED (8u << 20)
/* Maximum size of one key-value pair that a reduce task emits, in bytes. */
#define JOB_PAIR_MAX (8u << 20)

struct job_msg {
    uint8_t type;
    uint64_t job;
    /* The epoch (term number) of the scheduling node that started the task which this message
     * concerns. In messages about a whole job (FENCE and DROP), the sender's epoch. */
    uint64_t epoch;
    uint32_t task; /* Index among all tasks of the job; map tasks come first, then reduce tasks. */
    uint32_t number; /* The attempt's number within its epoch. */

    /* Fields used by the message that starts a task on a node (START). */
    uint32_t maps, reduces;
    /* The database snapshot from which a map task reads the hash slots [slot_lo, slot_hi). */
    uint64_t snapshot;
    /* `slot_hi` is 0 for a map task that reads no keys (a TASKS job). */
    uint16_t slot_lo, slot_hi;
    struct bytes spec; /* The job specification, as encoded by job_spec_encode(). */
    /* In the message that starts a reduce task: the location of each map task's output, as
     * JOB_INPUT_BYTES bytes per map task. */
    struct bytes inputs;

    /* Fields used by the message that reports a task's progress or outcome (REPORT). */
    /* In a task's report, the task's state (enum job_report_status). In a message with a piece of
     * map output, whether more follows, the output ends or it is lost (enum job_piece_status). */
    uint8_t status;
    uint64_t records, bytes;
    uint32_t input; /* For JOB_REPORT_LOST: the map task whose output is lost. */
    /* In a report that a map task's output is lost: the execution of the map task that had produced
     * that output. */
    struct job_attempt winner;
    struct bytes text;
    struct bytes log; /* All lines that the attempt has logged. */

    /* Fields used by the messages that request (FETCH) and deliver (PIECE) a map task's output. In
     * these messages `task`, `epoch` and `number` identify the map task's execution, and `offset`
     * counts bytes within the partition (one reduce task's share of the output). */
    uint32_t partition;
    uint64_t offset;
    struct bytes piece;
};

/* The location of a map task's output: the node that stores it and the attempt that produced it. */
struct job_input {
    uint16_t node;
    struct job_attempt attempt;
};
#define JOB_INPUT_BYTES 14 /* The encoded size of a struct job_input: node:2 epoch:8 number:4. */
void job_input_put(struct buf *out, const struct job_input *in);
struct job_input job_input_get(struct bytes inputs, uint32_t map);

/* Encodes a job message and appends it to `out`, as the payload of a network frame (WIRE_JOB) for
 * another node. */
void job_msg_put(struct buf *out, const struct job_msg *m);
/* Decodes a job message; the byte fields of `m` point into `payload`. Returns false if the message
 * is malformed. That includes task numbers beyond JOB_TASKS_MAX, text beyond JOB_TEXT_MAX,
 * oversized pieces, and a reduce task's `inputs` without exactly one entry per map task. */
bool job_msg_get(struct bytes payload, struct job_msg *m);
#define JOB_TEXT_MAX 800

/* Sends a job message to node `to`, without a delivery guarantee. A message to this node itself is
 * queued and handled in this or the next event loop iteration. Returns false if the message cannot
 * be sent now. */
bool job_send(struct node *n, uint16_t to, const struct job_msg *m);
/* Decodes and handles a job message (a WIRE_JOB frame) received from another node. A malformed
 * message is only counted, so the result is always true. */
bool job_on_frame(struct peer *p, struct bytes payload);

/* ---- running map and reduce tasks on this node (task.c) ---- */

/* Allocates the state with which this node runs map and reduce tasks. */
void tasks_init(struct node *n);
/* At node shutdown, kills the worker processes and frees all map and reduce tasks without waiting
 * for them to finish. */
void tasks_free(struct node *n);
/* Handles a job message for this node's task runner: a request to start, abort or discard tasks, an
 * acknowledged report, or a request for or piece of map output. The sender `from` may be this node.
 * The message is borrowed only during the call. */
void tasks_on_message(struct node *n, uint16_t from, const struct job_msg *m);
/* Periodic work for the tasks on this node, about 20 times per second: sends progress reports,
 * retries fetches of map output, and discards jobs whose scheduling node has sent no message for a
 * minute. */
void tasks_tick(struct node *n);
/* Returns how many map and reduce tasks this node can run concurrently, or 0 if it runs no
 * tasks. */
uint32_t tasks_slots(const struct node *n);
/* Statistics for INFO and status: the running and queued task attempts on this node, and the bytes
 * of task output that it stores. */
struct tasks_load {
    uint32_t running, waiting;
    uint64_t output_bytes;
};
struct tasks_load tasks_load(const struct node *n);

/* ---- scheduling jobs (owner.c) ---- */

void jobs_init(struct node *n);
void jobs_free(struct node *n);
void jobs_on_report(struct node *n, uint16_t from, const struct job_msg *m);
/* Periodic work of the job scheduler, which runs on the leader of replication group 0. On that
 * leader, takes over unfinished jobs and checks their timeouts. On any other node, stops scheduling
 * jobs left from an earlier term as leader. */
void jobs_tick(struct node *n);

/* Handles the job messages that this node sent to itself; call it once per event loop iteration.
 * Returns true if handling them queued more, so that another iteration is needed. */
bool jobs_end_iteration(struct node *n);

/* ---- command.c ---- */

extern const struct local_handler job_handlers[];
/* Polls group 0 for the clients whose JOB command waits for a job to end. */
void job_commands_tick(struct node *n);
void job_commands_free(struct node *n);

/* ---- inspect.c ---- */

/* The resources that map-reduce jobs hold on this node, for the simulator's checks. node_jobs
 * blocks while it counts them.
 *
 * - `rows`: job records in the local replica of group 0, excluding those that await deletion.
 * - `attempts`: task runs that are in progress or queued.
 * - `bytes`: the size of those tasks' outputs. */
struct node_jobs {
    uint32_t rows, attempts;
    uint64_t bytes;
};
void node_jobs(struct node *n, struct node_jobs *out);

#endif
