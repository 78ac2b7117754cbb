/* Reads a job's result, or one page of it, from the pieces that the winning reduce attempts staged
 * in group 0 (src/features/jobs/README.md). The pieces never change, so a cursor is just a position
 * in each reduce task's output, and any node can continue from it. The job's record has the size of
 * each output, so a missing piece is an error and never ends a result early.
 *
 * A cursor is the hexadecimal form of: for each reduce task, the piece, the offset in that piece
 * and the offset in the whole output (LEB128); then a checksum of 4 bytes that depends on the job's
 * id. The cursor "0" is the start and also the end. Everything here runs on the event loop. */
#ifndef SYNOD_FEATURES_JOBS_NODE_GATHER_H
#define SYNOD_FEATURES_JOBS_NODE_GATHER_H

#include "features/jobs/job_state.h"
#include "features/jobs/task/task_value.h"
#include "redis/protocol/failure.h"

struct node;
struct gather;

struct gathered {
    enum failure failure; /* If set, the fields after `error` are empty. */
    const char *error; /* Its reply for a client, or NULL if the table of failures has the text. */
    struct buf pairs; /* Encoded pairs (features/jobs/task/task_value.h). The callback may move this
                         buffer. */
    uint64_t rows;    /* The number of pairs that are not notes. */
    bool more;        /* A limit was reached before the end of the result. */
    struct buf cursor; /* The start of the next page, as text. The callback may move this too. */
};

struct gather_options {
    /* Merge the tasks' outputs by key, with all notes after the last row. Otherwise they follow
     * each other in task order. */
    bool by_key;
    uint64_t rows_max;
    size_t bytes_max; /* The last pair may exceed this size. */
    /* Called once, unless the gather is cancelled. The struct gather has then been freed. */
    void (*done)(void *ctx, struct gathered *result);
    void *ctx;
};

/* Prepares to read the result of the job with the id `job` from `cursor` on. All reduce tasks of
 * `state` must be done; `state` is not retained. Returns NULL if the cursor is not of this job. */
struct gather *gather_new(struct node *n, uint64_t job, const struct job *state,
                          struct bytes cursor);
/* Returns the encoded size of the whole result, in bytes. */
uint64_t gather_result_bytes(const struct gather *g);
/* Starts reading. If there is nothing to read, calls `done` before it returns. */
void gather_start(struct gather *g, const struct gather_options *options);
/* Frees a gather that has not called `done`, whether or not it was started. */
void gather_cancel(struct gather *g);

/* One decoded pair of a job's output: a row of the result or, if `note` is set, a statistic about
 * the result, such as the count of skipped values. */
struct gather_pair {
    struct bytes key;
    struct task_value value; /* The key and the value point into the buffer being read. */
    bool note;
};
/* Decodes the next pair. Returns false at the end, or if the pair is malformed. */
bool gather_next(struct reader *pairs, struct gather_pair *out);

#endif
