/* Encodes and decodes the job record: the persistent state of one job, from which any node can
 * resume the job after a failover. The record is a row in the meta group (group 0). The job's owner
 * rewrites it whole, versioned by (epoch, revision). The job's specification (spec.h) is a
 * separate, immutable row.
 *
 * Format (`name:n` is n bytes; other integers are LEB128):
 *
 *   version:1  phase:1  flags:1
 *   epoch revision snapshot submitted_ms spent_ms error:blob maps reduces
 *   for each task, map tasks first:
 *     state:1 (WAITING or DONE)  failures:1
 *     if DONE: the winning attempt's epoch, number, node, records, bytes
 *     holder count:1  unfit:1  each holder's node id
 *   checksum:8 (XXH3 of all preceding bytes)
 *
 * A record is valid if its task counts fit JOB_TASKS_MAX and the reader's task array, all states
 * and phases are known, and no bytes are left over. */
#ifndef SYNOD_FEATURES_JOBS_JOB_RECORD_H
#define SYNOD_FEATURES_JOBS_JOB_RECORD_H

#include "base/buf.h"
#include "features/jobs/job_state.h"

#define JOB_RECORD_VERSION 1

/* Serializes the job's persistent state (the job record) and appends it to `out`. A task whose
 * completion was reported but is not stored yet is encoded as done, because writing this record
 * makes the completion durable. */
void job_record_encode(const struct job *j, struct buf *out);

/* A summary of a job's persistent state, without the per-task entries. It is enough to list jobs
 * and to reject writes from a node that has been replaced as the job's scheduler. */
struct job_record_head {
    uint8_t phase;
    bool dropped;
    uint64_t epoch, revision, snapshot;
    int64_t submitted_ms, spent_ms;
    struct bytes error; /* Points into the record's bytes. */
    uint32_t maps, reduces, maps_done, reduces_done;
};

/* Validates an encoded job record and fills `head` with its summary, without allocating. Returns
 * false if the record is corrupt or has an unknown version. */
bool job_record_peek(struct bytes record, struct job_record_head *head);

/* Restores a job's state from its stored record when a new node takes over scheduling the job.
 * First call job_init() on `j` with the job's options and an epoch (the scheduler's term number)
 * higher than the record's. Afterwards send JOB_EV_BEGIN. Tasks that were running become waiting.
 * Returns false if the record is corrupt or its tasks do not fit the task array; the caller must
 * then discard `j`. */
bool job_record_decode(struct job *j, struct bytes record);

#endif
