/* What the files about jobs share, but for those that run tasks (jobs.h). */
#ifndef SYNOD_NODE_JOBS_INTERNAL_H
#define SYNOD_NODE_JOBS_INTERNAL_H

#include "job/task_value.h"
#include "node/jobs/jobs.h"
#include "redis/internal/job.h"

struct job_node_status { /* another node, or this one, as jobs are told */
    bool up;
    uint16_t slots;
    uint64_t incarnation, silent_since;
};

struct jobs {                     /* node->jobs */
    struct buf loopback, scratch; /* messages to itself */
    struct list owned;            /* struct owned, below */
    struct list meta_calls;       /* questions under way */
    struct list client_commands;  /* clients' JOB commands (job_command.c) */
    bool poll_needed, polling;    /* which jobs there are is to be asked, is being asked, */
    bool listed;                  /* is known, in this era */
    uint32_t term;                /* of group 0, in which those below are owned */
    uint64_t poll_at, fence_at, orphans_at;
    struct job_node_status node_status[NODE_NODES_MAX + 1]; /* [id] */
};

/* ---- questions to group 0 ---- */

/* done is called once, unless jobs_forget was called with
 * this ctx before; then never. Not from inside the call. */
void jobs_call(struct node *n, const char *name, const struct bytes *arg, uint32_t count,
               router_done_fn *done, void *ctx);
/* The same with `word` and numbers, then `last` unless its data is NULL. */
void jobs_call_numbers(struct node *n, const char *name, const char *word, const uint64_t *number,
                       uint32_t numbers, struct bytes last, router_done_fn *done, void *ctx);
/* A request of this node's own, whose reply goes to done in the same way. */
struct request *jobs_request(struct node *n, const char *name, router_done_fn *done, void *ctx);
void jobs_publish(struct node *n, const struct cmd_args *a, router_done_fn *done, void *ctx);
void jobs_cancel_calls(struct node *n, const void *ctx);
void jobs_meta_calls_free(struct node *n);

/* ---- what winners staged ---- */

struct gather;
/* error: NULL, or a text for clients; pairs: of all winners, in the order of their tasks. The
 * gather is gone when it returns. */
typedef void gather_done(void *ctx, struct buf *pairs, const char *error); /* may take them */
struct gather_winner {
    uint32_t task;
    struct job_attempt attempt;
};
/* Copies the winners. bytes_max: of pairs; more is an error. */
struct gather *gather_begin(struct node *n, uint64_t job, const struct gather_winner *winner,
                            uint32_t count, size_t bytes_max, gather_done *done, void *ctx);
void gather_cancel(struct gather *g);
/* The next pair that is a result, or (of a query) a note about it. False: no more. */
struct gather_pair {
    struct bytes key;
    struct task_value value; /* all of it borrowed from the pairs */
    bool note;
};
bool gather_next(struct reader *pairs, struct gather_pair *out);

/* ---- a job that is owned here ---- */

struct job_range {
    uint32_t group;
    uint16_t slot_lo, slot_hi;
};

struct owned_job {
    struct list link;
    struct node *node;
    uint64_t id;
    bool begun, cancelled;
    bool finished;  /* of its machine: goes in the next look */
    bool executing; /* effects are being carried out, further down the stack */
    struct buf spec_bytes;
    struct job_spec spec; /* borrows spec_bytes */
    struct job state;
    struct job_task *task;
    struct job_node nodes[NODE_NODES_MAX + 1];
    struct job_range *range; /* of its map tasks; NULL: they read nothing, or not known yet */
    uint32_t ranges;
    void (*on_ranges)(struct owned_job *o, int32_t count);
    uint64_t new_snapshot; /* a snapshot that was made for it, and is not in the machine yet */
    struct job_effect *fx;
    uint32_t fx_count, fx_at, fx_capacity;
    struct buf record; /* that is being written or published */
    struct gather *gather;
    struct buf log; /* lines that are not written yet */
    bool sending_progress;
    uint8_t logged_phase;
    uint64_t progress_at, tick_at, resend_at, ranges_at;
};

void owned_step(struct owned_job *o, struct job_event ev);
void owned_log(struct owned_job *o, const char *format, ...) __attribute__((format(printf, 2, 3)));

/* Asks which jobs there are, if it is time. */
void jobs_poll(struct node *n);

/* effects.c */
void owned_execute_effect(struct owned_job *o, const struct job_effect *fx);
void owned_start(struct owned_job *o, uint32_t task, uint32_t number, uint32_t node);
void owned_fence(struct owned_job *o);
void jobs_drop_snapshot(struct node *n, uint64_t snapshot);
/* Does the reply (nil) say that there is no such job any more? Somebody forgot it, or all: then
 * nodes drop it at once, and it is over; its snapshot goes as an orphan (owner.c). */
bool owned_end_if_deleted(struct owned_job *o, struct parsed_reply got);

/* ranges.c: divides the snapshot into the job's map tasks. Asks for the snapshot's row, and
 * calls done with how many there are; or: */
#define RANGES_NO_SNAPSHOT (-1) /* there is no such snapshot (any more) */
#define RANGES_UNKNOWN     (-2)
void ranges_load(struct owned_job *o, uint64_t snapshot,
                 void (*done)(struct owned_job *o, int32_t count));
void ranges_set_holders(struct owned_job *o); /* tells the machine who holds them */

#endif
