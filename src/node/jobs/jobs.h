/* Runs map-reduce jobs across the nodes of a cluster (docs/internals/jobs.md). A job's result
 * appears exactly once and atomically, even if nodes crash. This header defines the messages
 * between nodes and the entry points for the frontend and the event loop. All functions run on the
 * event loop thread.
 *
 *   owner.c    the leader of the meta group (group 0) owns and drives all jobs
 *   effects.c  executes the effects of each job's state machine (job_state.h)
 *   ranges.c   divides a database snapshot into map tasks
 *   results.c  collects the output of the winning reduce attempts
 *   task.c     runs task attempts on this node
 *   output.c   serves this node's map output to reduce tasks
 *   wire.c     encodes and routes the messages below
 *
 * A job's state is stored in the meta group (redis/internal/job.h), so any new leader of that group
 * can resume it. Messages may be lost or duplicated. The owner resends START until it receives a
 * report, a node resends its final REPORT until it is acknowledged, and a reduce task resends FETCH
 * until the data arrives. */
#ifndef SYNOD_NODE_JOBS_JOBS_H
#define SYNOD_NODE_JOBS_JOBS_H

#include "node/coordinator/coordinator.h"
#include "job/job_state.h"
#include "job/spec.h"

/* ---- messages ---- */

enum job_msg_type {
    /* Owner to node: run this task attempt and report its progress to the sender. */
    JOB_MSG_START = 1,
    JOB_MSG_KILL, /* Owner to node: abort this task attempt and discard its output. */
    /* Owner to all nodes, every few seconds: the job is still running under this owner epoch. The
     * receiver aborts the job's attempts of lower epochs. */
    JOB_MSG_FENCE,
    /* Owner to node: the job has ended, so discard all of its attempts and output. */
    JOB_MSG_DROP,
    /* Owner to node: acknowledges an attempt's final REPORT, so that the node stops resending
     * it. */
    JOB_MSG_ACK,
    JOB_MSG_REPORT, /* Node to owner: the progress or the final status of a task attempt. */
    /* A reduce task's node to a map task's node: requests the next piece of the map's output. */
    JOB_MSG_FETCH,
    JOB_MSG_PIECE, /* The reply to FETCH, which carries one piece of the map's output. */
};

enum job_report_status {
    /* The attempt is in progress; `records` and `bytes` are its counters so far. Sent once per
     * second. */
    JOB_REPORT_RUNNING,
    /* The attempt succeeded, with the final `records` and `bytes`. Its complete output is on the
     * reporting node (map) or stored in the meta group (reduce). */
    JOB_REPORT_DONE,
    JOB_REPORT_FAILED, /* The attempt failed; `text` has the reason. */
    /* The node cannot run the attempt, because it lacks the snapshot or the slot range; `text` has
     * the details. */
    JOB_REPORT_UNFIT,
    /* A reduce attempt cannot continue, because the output of attempt `winner` of the map task
     * `input` is lost. */
    JOB_REPORT_LOST,
};

enum job_piece_status { JOB_PIECE_MORE, JOB_PIECE_END, JOB_PIECE_LOST };

#define JOB_PIECE_BYTES (256u << 10) /* Maximum data in one PIECE message, in bytes. */
/* Target size of one write of reduce output to the meta group. A single large pair may exceed it,
 * up to JOB_PAIR_MAX. */
#define JOB_STAGE_BYTES (512u << 10)
/* Maximum size of one key-value pair that a reduce task emits, in bytes. */
#define JOB_PAIR_MAX (8u << 20)

struct job_msg {
    uint8_t type;
    uint64_t job;
    /* The epoch of the attempt that the message concerns. For FENCE and DROP, the owner's epoch. */
    uint64_t epoch;
    uint32_t task; /* Index among all tasks of the job; map tasks come first, then reduce tasks. */
    uint32_t number; /* The attempt's number within its epoch. */

    /* Fields of START. */
    uint32_t maps, reduces;
    /* The database snapshot from which a map task reads the hash slots [slot_lo, slot_hi). */
    uint64_t snapshot;
    /* `slot_hi` is 0 for a map task that reads no keys (a TASKS job). */
    uint16_t slot_lo, slot_hi;
    struct bytes spec; /* The job specification, as encoded by job_spec_encode(). */
    /* For a reduce task: the location of each map task's output, as JOB_INPUT_BYTES bytes per map
     * task. */
    struct bytes inputs;

    /* Fields of REPORT. */
    /* An enum job_report_status in REPORT, or an enum job_piece_status in PIECE. */
    uint8_t status;
    uint64_t records, bytes;
    uint32_t input; /* For JOB_REPORT_LOST: the map task whose output is lost. */
    /* For JOB_REPORT_LOST: the attempt that had produced the lost output. */
    struct job_attempt winner;
    struct bytes text;

    /* Fields of FETCH and PIECE. In these messages `task`, `epoch` and `number` identify the map
     * attempt, and `offset` counts bytes within the partition. */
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

/* Appends the encoded message to `out`, as the payload of a WIRE_JOB frame. */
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
/* Handles a WIRE_JOB frame received from a peer. */
void job_on_frame(struct peer *p, struct bytes payload);

/* ---- task attempts on this node (task.c) ---- */

/* Allocates node->tasks, the state of the task attempts on this node. node_new() calls it before
 * any other function of this section. */
void tasks_init(struct node *n);
/* At node shutdown, kills the worker processes and frees all attempts without waiting for them to
 * finish. */
void tasks_free(struct node *n);
/* Handles a START, KILL, FENCE, DROP, ACK, FETCH or PIECE message from node `from`, which may be
 * this node. The message is borrowed only during the call. */
void tasks_on_message(struct node *n, uint16_t from, const struct job_msg *m);
/* Periodic work, about 20 times per second: sends progress reports, retries fetches of map output,
 * and discards jobs whose owner has been silent for a minute. */
void tasks_tick(struct node *n);
/* Returns how many task attempts this node runs concurrently, or 0 if it runs none. */
uint32_t tasks_slots(const struct node *n);
/* Statistics for INFO and status: the running and queued task attempts on this node, and the bytes
 * of task output that it stores. */
struct tasks_load {
    uint32_t running, waiting;
    uint64_t output_bytes;
};
struct tasks_load tasks_load(const struct node *n);

/* ---- job ownership (owner.c) ---- */

void jobs_init(struct node *n);
void jobs_free(struct node *n);
void jobs_on_report(struct node *n, uint16_t from, const struct job_msg *m);
/* Periodic work of the job owner. On the leader of the meta group, takes over unfinished jobs and
 * drives their timeouts. On other nodes, releases any jobs that are still owned. */
void jobs_tick(struct node *n);

/* Handles the job messages that this node sent to itself; call it once per event loop iteration.
 * Returns true if handling them queued more, so that another iteration is needed. */
bool jobs_end_iteration(struct node *n);
/* Signals that this node, as leader of the meta group, has executed a command that may have created
 * or cancelled a job. The owner then reloads the list of active jobs. */
void jobs_mark_changed(struct node *n);

#endif
