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
#ifndef SYNOD_NODE_JOBS_TASK_H
#define SYNOD_NODE_JOBS_TASK_H

#include "node/jobs/jobs.h"
#include "node/coordinator/snapshot_read.h"
#include "job/engine.h"
#include "job/output.h"

/* Maximum number of attempts that this node tracks. The same limit applies separately to
 * tombstones. */
#define TASK_ATTEMPTS_MAX 4096
#define TASK_JOBS_MAX     1024
/* Maximum bytes of job specifications and reduce input lists that this node stores. */
#define TASK_HELD_MAX (256u << 20)
/* The node discards a job after this long without a message from the job's owner, which normally
 * sends one every 5 s. */
#define TASK_JOB_TIMEOUT     (60000 * MS)
#define TASK_REPORT_INTERVAL (1000 * MS)
#define TASK_FETCH_RETRY     (2000 * MS)
/* A reduce attempt fails if a map's node sends it no data for this long. */
#define TASK_FETCH_TIMEOUT (20000 * MS)
#define TASK_OPEN_TIMEOUT  (10000 * MS)
#define TASK_RETRY_DELAY   (500 * MS)
/* The number of map outputs that one reduce attempt fetches concurrently. */
#define TASK_FETCHES 3
/* Maximum number of FETCH replies that may be waiting for a file read. */
#define TASK_SENDS_MAX 64
/* A task's output moves from memory to a file when it exceeds this many bytes. */
#define TASK_OUTPUT_MEMORY (1u << 20)
/* Memory budget for all stored task outputs. Above it, new outputs go directly to files. */
#define TASK_MEMORY_MAX (64u << 20)

enum task_state {
    TASK_WAITING,
    TASK_OPENING,
    TASK_RUNNING,
    TASK_STAGING,
    TASK_ENDED, /* The attempt has finished, and `status` holds the outcome. */
    /* The attempt was acknowledged or killed. Only its id is kept, to ignore a delayed START. */
    TASK_TOMBSTONE,
    /* The attempt has been removed from its job, and is freed once no step or callback uses it. */
    TASK_DETACHED
};

/* This node's view of one job for which it runs, or has run, task attempts. */
struct task_job {
    struct list link;    /* Link in tasks->jobs. */
    uint64_t job, epoch; /* The job's id, and the highest owner epoch received for it. */
    uint16_t owner;
    uint64_t last_message_at;
    bool dropped;
    struct list attempts;
};

/* The transfer of one map task's output to a reduce attempt. */
struct fetch {
    bool open;
    uint32_t map;
    struct job_input input;
    uint64_t offset; /* The offset of the next piece within the reduce's partition. */
    bool in_flight;  /* A FETCH has been sent and its reply has not arrived. */
    uint64_t sent_at, last_message_at;
    struct buf arrived; /* A received piece that has not been handed to a computation step yet. */
    /* Whether a piece (possibly empty) has arrived, and whether it is the last one. */
    bool has_arrived, last;
    struct job_output *local; /* The map's output if it is stored on this node, otherwise NULL. */
    struct buf taken;         /* Bytes that have not been fed to the task engine yet. */
    /* The number of bytes in `taken` that belong to a pair whose end has not arrived. */
    size_t partial_bytes;
    bool complete; /* `taken` reaches the end of the partition. */
    bool fed;      /* The task engine has received the whole partition. */
};

/* The state of an attempt's computation. While a computation step runs, its thread owns these
 * fields. */
struct task_step {
    /* Step state: while a computation step runs, its thread owns the fields below. */
    struct task_engine *engine;
    struct snapshot_stream *stream;
    uint64_t cursor;
    struct buf records_read;
    struct buf key; /* The key most recently read from the snapshot, for error messages. */
    uint64_t records_done, bytes_done;
    struct job_output *output;
    /* Bytes of reduce output already stored in the meta group. The next piece is read from this
     * offset. */
    uint64_t staged;
    struct buf pairs;
    bool all_read, no_more_maps, end_fed;
    bool more; /* For a reduce: input is available, so another step can make progress. */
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
    struct buf spec_bytes, inputs;
    struct job_spec spec;
    char *text; /* The error message if the status is FAILED or UNFIT, otherwise NULL. */
    uint32_t lost;
    /* If the status is LOST: the attempt of the map task `lost` whose output is missing. */
    struct job_attempt winner;
    uint64_t records, bytes;
    uint64_t report_at, retry_at, began_at;
    struct io_work work;
    void (*run)(struct task_attempt *a);

    uint32_t next_map; /* For a reduce: the number of map outputs that it has started to fetch. */
    struct fetch fetch[TASK_FETCHES];

    uint32_t piece; /* The index of the next piece of reduce output to store in the meta group. */
    /* That piece has been sent to the meta group, and the reply is outstanding. */
    bool stage_in_flight;

    struct task_step step;
};

struct tasks {
    struct list jobs, waiting, tombstones, detached, sends;
    size_t held_bytes; /* Total size of the stored job specifications and reduce input lists. */
    uint32_t job_count, attempt_count, tombstone_count, running, send_count;
    /* Starts worker processes. If NULL, user Lua code runs in this process. */
    struct fork_server *fork_server;
    /* Parses RESTORE payloads in a worker process from the same fork server. */
    struct restore_worker *restore_worker;
};

static inline bool attempt_is_reduce(const struct task_attempt *a)
{
    return a->task >= a->maps;
}

/* Defined in task.c. */
struct task_attempt *attempt_find(struct node *n, uint64_t job, uint64_t epoch, uint32_t task,
                                  uint32_t number);
void attempt_fail(struct task_attempt *a, uint8_t status, const char *format, ...)
    __attribute__((format(printf, 3, 4)));
/* Ends the attempt with `status` (an enum job_report_status), reports that to the job's owner, and
 * frees the attempt's worker slot. If a computation step is running, this happens when the step
 * completes. */
void attempt_end(struct task_attempt *a, uint8_t status);
/* Discards the attempt and its output, and keeps only its id so that a delayed START is ignored. */
void attempt_make_tombstone(struct task_attempt *a);
/* Advances the attempt according to its state. Call it when a computation step completes or input
 * arrives. */
void attempt_next(struct task_attempt *a);

/* Schedules `run` on a batch thread as the attempt's next computation step. Call it on the event
 * loop, while no other step of the attempt is running. */
void attempt_step(struct task_attempt *a, void (*run)(struct task_attempt *a));

/* The following four functions are computation steps for attempt_step(), and run on a batch
 * thread. */
void attempt_run_map(struct task_attempt *a);
void attempt_run_reduce(struct task_attempt *a);
void attempt_read_staged(struct task_attempt *a);
/* Frees the attempt's task engine, which kills and reaps its worker process. */
void attempt_close(struct task_attempt *a);
/* Returns the size in bytes of the longest prefix of `s` that consists of complete encoded pairs
 * and does not exceed `max`. The first complete pair is included even if it exceeds `max`. */
size_t complete_pairs_size(struct bytes s, size_t max);

/* Defined in fetch.c. */
/* Prepares the next step of a reduce attempt: hands it the map output received so far, and requests
 * more. No step may be running. */
void fetch_advance(struct task_attempt *a);
void fetch_tick(struct task_attempt *a);
void fetch_on_piece(struct task_attempt *a, uint16_t from, const struct job_msg *m);
void fetch_free(struct task_attempt *a);

/* Defined in stage.c. */
/* Sends `a->pairs`, the next piece of a reduce's output, to the meta group. If the piece is empty,
 * all output is stored and the attempt ends successfully. */
void stage_next(struct task_attempt *a);

/* Defined in output.c. */
void output_on_fetch(struct node *n, uint16_t from, const struct job_msg *m);
void outputs_free(struct node *n);

#endif
