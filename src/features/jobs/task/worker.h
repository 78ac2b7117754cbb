/* A worker is a sandboxed process that runs one attempt of one job task. This header defines the
 * worker's entry point, the parent's interface to it, and their protocol.
 *
 * The two processes exchange frames over a socket pair: size:4 (of type and payload), type:1,
 * payload. The parent sends:
 * - START: task, attempt, tasks, partitions (varints), reduces:1, then the job specification.
 * - INPUT: the next bytes of the input stream, split at any point. These are records (records.h)
 *   for a map and pairs (task_value.h) for a reduce.
 * - END: there is no more input.
 *
 * The worker sends:
 * - OUT: a partition (varint), then complete pairs.
 * - PROGRESS, once per second after START: input records, input bytes and spilled bytes (8 bytes
 *   each).
 * - LOG: one line that the user's code logged, with its newline.
 * - DONE, as the last frame: input records, input bytes, output pairs and output bytes (8 bytes
 *   each).
 * - ERROR, as the last frame: one line of text.
 *
 * The worker inherits the socket as WORKER_FD and a spill file, opened by the parent, as
 * WORKER_SPILL_FD. It enters the sandbox (worker_sandbox.h).
 * RLIMIT_AS bounds its memory and RLIMIT_CPU its CPU time. RLIMIT_FSIZE and the job's SPILL limit
 * bound the spill file.
 *
 * On the parent's side, worker_spawn() blocks briefly and worker_free() blocks while it kills and
 * reaps the process. Only one thread at a time may use a worker. */
#ifndef SYNOD_FEATURES_JOBS_TASK_WORKER_H
#define SYNOD_FEATURES_JOBS_TASK_WORKER_H

#include "base/buf.h"
#include "features/jobs/spec.h"
#include "features/jobs/task/task_run.h"
#include "worker/fork_server.h"

#define WORKER_FRAME_MAX TASK_INPUT_MAX
#define WORKER_INPUT_MAX (256u << 10) /* Maximum payload of one INPUT frame, in bytes. */
#define WORKER_ERROR_MAX TASK_ERROR_MAX
/* Maximum input that the parent should queue for the worker, in bytes. */
#define WORKER_QUEUE_MAX (1u << 20)

enum worker_frame {
    WORKER_START = 1,
    WORKER_INPUT,
    WORKER_END,
    WORKER_OUT,
    WORKER_PROGRESS,
    WORKER_DONE,
    WORKER_ERROR,
    WORKER_LOG
};

/* The code of the worker process. The process exits with status 0 if it completed
 * the task or reported an error to the parent. */
extern const struct worker_kind task_worker;

struct worker;

struct worker_options {
    struct fork_server *fork_server; /* The fork server that creates the worker process. */
    /* The temporary file for the worker's data that does not fit in memory (from
     * worker_spill_open()), or -1. The caller still owns it and may close it after
     * worker_spawn(). */
    int spill_fd;
};

/* Creates an unnamed temporary file in `dir`, which disappears when its last descriptor is closed.
 * Returns the descriptor, or -1 with errno set. */
int worker_spill_open(const char *dir);

/* Starts a sandboxed worker process, and queues the message that gives it its task and the job's
 * specification. On failure, returns NULL with a message in `error` (WORKER_ERROR_MAX bytes). */
struct worker *worker_spawn(const struct worker_options *o, const struct job_spec *spec,
                            const struct worker_task *task, char *error);
/* Sends SIGKILL to the worker. worker_next() still returns buffered events, and finally
 * WORKER_EV_FAILED. */
void worker_kill(struct worker *w);
void worker_free(struct worker *w);

int worker_pid(const struct worker *w);
/* Returns the socket that connects this process to the worker process. Always poll it for reading,
 * and also for writing while worker_wants_write() is true. */
int worker_fd(const struct worker *w);
bool worker_wants_write(const struct worker *w);
/* Returns how many more bytes of input the caller may queue for the worker process. If 0, first
 * send queued input with worker_write(). */
size_t worker_queue_free(const struct worker *w);
/* Queues a copy of `piece` as input for the worker. */
void worker_input(struct worker *w, struct bytes piece);
void worker_end(struct worker *w);
/* Writes as much queued input as the socket accepts without blocking. Returns false if the worker
 * has exited; worker_next() then reports the reason. */
bool worker_write(struct worker *w);

enum worker_event_type {
    WORKER_EV_NOTHING,  /* No event is available yet; poll the socket again. */
    WORKER_EV_OUT,      /* The worker produced the output `pairs` for `partition`. */
    WORKER_EV_PROGRESS, /* A heartbeat with the counters `records`, `bytes` and `spilled`. */
    WORKER_EV_LOG,      /* The user's code logged `line`. */
    /* Event: the worker's task succeeded. The event has the final counts of input records and
     * bytes, and of output pairs and bytes. No events follow. */
    WORKER_EV_DONE,
    /* The task failed with the message `error`. `user` is true if the task caused the failure
     * itself, for example by a Lua error or by exceeding a limit. No events follow. */
    WORKER_EV_FAILED
};

struct worker_event {
    uint8_t type;
    bool user;
    uint32_t partition;
    struct bytes pairs, line; /* Valid until the next call of worker_next(). */
    uint64_t records, bytes, spilled, pairs_out, bytes_out;
    const char *error;
};

/* Returns the next event from the worker process (output, progress, success or failure), or
 * WORKER_EV_NOTHING if none has arrived. Performs at most one non-blocking read of the socket. */
struct worker_event worker_next(struct worker *w);

#endif
