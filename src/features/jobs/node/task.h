/* Private state of the job tasks that run on this node. An attempt is one execution of a map or
 * reduce task. The state is shared by task.c (lifecycle and messages), compute.c (computation on
 * background threads), fetch.c (a reduce's input), stage.c (storing a reduce's output in the meta
 * group) and output.c (serving map output to other nodes).
 *
 *   map:     WAITING -> OPENING -> RUNNING -> ENDED   (TASKS jobs skip OPENING)
 *   reduce:  WAITING -> RUNNING -> STAGING -> ENDED
 *
 * From any state, a failure leads to ENDED, and a KILL, FENCE or DROP message leads to DETACHED. An
 * ended attempt is reported to the job's owner until the owner acknowledges it. A successful map
 * then keeps its output. Any other attempt is replaced by a tombstone, so that a delayed START does
 * not run it again.
 *
 * Threading: an attempt computes in steps on batch threads, one step at a time. While a step runs
 * (`working`), its thread owns the fields marked as step state, and the event loop must not free
 * them. All other fields belong to the event loop. */
#ifndef SYNOD_FEATURES_JOBS_NODE_TASK_H
#define SYNOD_FEATURES_JOBS_NODE_TASK_H

#include "features/jobs/node/jobs.h"
#include "node/db_snapshot/snapshot_read.h"
#include "features/jobs/task/engine.h"
#include "features/jobs/task/output.h"

#include <stdatomic.h>

/* Maximum number of task executions that this node tracks. The same limit applies separately to
 * tombstones (ids of ended executions, kept to ignore delayed start messages). */
#define TASK_ATTEMPTS_MAX 4096
#define TASK_JOBS_MAX     1024
/* Maximum bytes that this node stores for its tasks' job specifications and for the lists of map
 * output locations that its reduce tasks read. */
#define TASK_HELD_MAX (256u << 20)
/* A node discards its tasks of a job after this long without a message from the job's scheduling
 * node, which normally sends one every 5 s. */
#define TASK_JOB_TIMEOUT     (60000 * MS)
#define TASK_REPORT_INTERVAL (1000 * MS)
#define TASK_FETCH_RETRY     (2000 * MS)
/* A reduce task fails if a node that stores some of its input (a map task's output) sends no data
 * for this long. */
#define TASK_FETCH_TIMEOUT (20000 * MS)
#define TASK_OPEN_TIMEOUT  (10000 * MS)
#define TASK_RETRY_DELAY   (500 * MS)
/* A reduce task fails if group 0 rejects its output for lack of space for this long. */
#define TASK_NO_SPACE_TIMEOUT (10000 * MS)
/* The number of map tasks whose output one reduce task fetches concurrently. */
#define TASK_FETCHES 3
/* The same between distant nodes, while the outputs are small. */
#define TASK_FETCHES_DISTANT 16
/* Maximum number of requests for this node's stored map output that may be waiting for a disk read
 * at once. */
#define TASK_SENDS_MAX 64
/* A task's output moves from memory to a file when it exceeds this many bytes. */
#define TASK_OUTPUT_MEMORY (1u << 20)
/* Memory budget for all stored task outputs. Above it, new outputs go directly to files. */
#define TASK_MEMORY_MAX (64u << 20)
/* A small node (node_is_small) lowers the memory limit of each task attempt to this size. */
#define SMALL_NODE_TASK_BYTES (16u << 20)

enum task_state {
    TASK_WAITING,
    TASK_OPENING,
    TASK_RUNNING,
    TASK_STAGING,
    TASK_ENDED, /* The attempt has finished, and `status` holds the outcome. */
    /* State of a task execution that was killed, or whose outcome the scheduler has acknowledged.
     * Only its id is kept, so that a delayed start message does not run it again. */
    TASK_TOMBSTONE,
    /* State of a task execution that has been removed from its job. It is freed once no background
     * thread or callback uses it. */
    TASK_DETACHED
};

/* This node's local state for one job for which it runs, or has run, tasks. */
struct task_job {
    struct list link;    /* Link in tasks->jobs. */
    uint64_t job, epoch; /* The job's id, and the highest owner epoch received for it. */
    uint16_t owner;
    uint64_t last_message_at;
    bool dropped;
    struct list attempts;
};

/* The transfer of one map task's output to a reduce task that runs on this node. */
struct fetch {
    bool open;
    uint32_t map;
    struct job_input input;
    uint64_t offset; /* The offset of the next piece within the reduce's partition. */
    bool in_flight;  /* A FETCH has been sent and its reply has not arrived. */
    uint64_t sent_at, last_message_at;
    struct buf arrived; /* A received piece that has not been handed to a computation step yet. */
    /* Whether a requested piece of the map task's output (possibly empty) has arrived, and whether
     * it is the last piece. */
    bool has_arrived, last;
    struct job_output *local; /* The map's output if it is stored on this node, otherwise NULL. */
    struct buf taken;         /* Bytes that have not been fed to the task engine yet. */
    /* The number of bytes at the end of the buffered map output that form an incomplete key-value
     * pair, whose rest has not arrived. */
    size_t partial_bytes;
    bool complete; /* `taken` reaches the end of the partition. */
    bool fed;      /* The task engine has received the whole partition. */
};

/* The state of a task's computation, which proceeds in steps on background threads. While a step
 * runs, only its thread may access these fields. */
struct task_step {
    /* While a background thread runs a step of the task's computation, only that thread may access
     * the fields below. */
    struct task_engine *engine;
    struct snapshot_stream *stream;
    uint64_t cursor;
    struct db_snapshot_place place;
    uint64_t piece_end; /* the value of bytes_done that ends the current read */
    struct buf items;   /* of the value, or the part of it, that is being read */
    uint64_t records_done, bytes_done;
    struct buf log; /* The lines that the Lua code has logged. */
    struct job_output *output;
    /* How many bytes of this reduce task's output are already saved in replicated storage (group
     * 0). The next piece to save starts at this offset. */
    uint64_t staged;
    struct buf pairs;
    bool all_read, no_more_maps, end_fed;
    bool more; /* For a reduce: input is available, so another step can make progress. */
    /* The CPU time of earlier steps, and the thread's CPU clock at the start of this one. */
    uint64_t cpu_ns, began_cpu_ns;
    enum task_engine_state engine_state;
    bool failed;
    char error[TASK_ERROR_MAX];
};

struct task_attempt {
    struct list link;  /* Link in task_job->attempts, or in tasks->detached. */
    struct list queue; /* Link in tasks->waiting or in tasks->tombstones. */
    struct node *node;
    struct task_job *job; /* NULL once the attempt is detached. */
    uint64_t id;          /* The job's id. */
    uint64_t epoch;
    uint32_t task, number, maps, reduces;
    uint64_t snapshot;
    uint16_t slot_lo, slot_hi;
    uint16_t owner; /* The node that receives this attempt's reports. */
    uint8_t state, status;
    bool working, opening, acked;
    bool ending; /* The attempt must end with `status` as soon as the running step completes. */
    atomic_bool discarded; /* The event loop sets this to interrupt the running step. */
    struct buf spec_bytes, inputs;
    struct job_spec spec;
    char *text;     /* The error message if the status is FAILED or UNFIT, otherwise NULL. */
    struct buf log; /* A copy of `step.log`, as of the end of the last step. */
    uint32_t lost;
    /* If this reduce task failed because a map task's output is lost: the execution of the map task
     * that had produced that output. */
    struct job_attempt winner;
    uint64_t records, bytes;
    uint64_t report_at, retry_at, began_at;
    struct io_work work;
    void (*run)(struct task_attempt *a);

    uint32_t next_map; /* For a reduce: the number of map outputs that it has started to fetch. */
    struct fetch fetch[TASK_FETCHES_DISTANT];
    uint32_t fetch_count;  /* The number of those in use; 0 until a reduce starts to fetch. */
    bool inputs_are_small; /* The latest piece held a map's whole output for this reduce. */

    uint32_t piece; /* The index of the next piece of reduce output to store in the meta group. */
    /* True while a piece of this reduce task's output has been sent to replicated storage (group 0)
     * and the reply is outstanding. */
    bool stage_in_flight;
    uint64_t had_space_at; /* When staging began, or last got a reply other than OOM. */

    struct task_step step;
};

struct tasks {
    struct list jobs, waiting, tombstones, detached, sends;
    size_t held_bytes; /* Total size of the stored job specifications and reduce input lists. */
    uint32_t job_count, attempt_count, tombstone_count, running, send_count;
};

static inline bool attempt_is_reduce(const struct task_attempt *a)
{
    return a->task >= a->maps;
}

/* The lifecycle of a task's execution on this node (defined in task.c). */
struct task_attempt *attempt_find(struct node *n, uint64_t job, uint64_t epoch, uint32_t task,
                                  uint32_t number);
void attempt_fail(struct task_attempt *a, uint8_t status, const char *format, ...)
    __attribute__((format(printf, 3, 4)));
/* Ends an attempt (one execution of a task) with the outcome `status` (an enum job_report_status),
 * reports it to the job's scheduling node, and frees capacity for another task. If a background
 * thread is computing a step of the task, this happens when the step completes. */
void attempt_end(struct task_attempt *a, uint8_t status);
/* Discards an attempt (one execution of a task) and its output. Keeps only its id, so that a
 * delayed start message does not run it again. */
void attempt_make_tombstone(struct task_attempt *a);
/* Starts the next piece of work for an attempt (one execution of a task), according to its state.
 * Call it when a background thread completes a step of the task or when input arrives. */
void attempt_next(struct task_attempt *a);

/* Schedules the function `run` on a low-priority background thread, as the next step of a task's
 * computation. Call it on the event loop, while no other step of that task is running. */
void attempt_step(struct task_attempt *a, void (*run)(struct task_attempt *a));

/* The following four functions each perform one step of a task's computation. attempt_step() runs
 * them on a background thread. */
void attempt_run_map(struct task_attempt *a);
void attempt_run_reduce(struct task_attempt *a);
void attempt_read_staged(struct task_attempt *a);
/* Frees the executor of a map or reduce task, which kills and reaps the task's worker process. */
void attempt_close(struct task_attempt *a);
/* Returns the size in bytes of the longest prefix of `s` that consists of complete encoded
 * key-value pairs and does not exceed `max`. The first complete pair is included even if it exceeds
 * `max`. */
size_t complete_pairs_size(struct bytes s, size_t max);

/* Fetching map output as the input of a reduce task (defined in fetch.c). */
/* Prepares the next computation step of a reduce task: hands it the map output received so far, and
 * requests more. No background thread may be running a step of the task. */
void fetch_advance(struct task_attempt *a);
void fetch_tick(struct task_attempt *a);
void fetch_on_piece(struct task_attempt *a, uint16_t from, const struct job_msg *m);
void fetch_free(struct task_attempt *a);

/* Saving a reduce task's output to replicated storage (defined in stage.c). */
/* Sends the next piece of a reduce task's output to the replication group that stores job results
 * (group 0). If the piece is empty, all output is stored and the task ends successfully. */
void stage_next(struct task_attempt *a);

/* Serving this node's stored map output to reduce tasks (defined in output.c). */
void output_on_fetch(struct node *n, uint16_t from, const struct job_msg *m);
void outputs_free(struct node *n);

#endif
