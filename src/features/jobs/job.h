/* The stored state of jobs (src/features/jobs/README.md) in group 0, and the internal commands that
 * nodes send to its leader to read and change that state. The node that runs a job is its owner,
 * and each new owner gets a higher epoch. features/jobs/job_record.h and features/jobs/job_state.h
 * define a job's record, and when one record may replace another.
 *
 * Rows (KEYS_JOB in shard/key_layout.h). name:N is a field of N bytes, big-endian in keys and
 * little-endian in values. A blob is a length followed by that many bytes.
 *
 *   'n' name     job:8, the job's id
 *   'j' job:8    submitted_ms:8, name
 *   'd' job:8    the spec, which defines the job
 *   'b' job:8    db:1, the spec's database, for listings; absent for database 0
 *   'a' job:8    created_ms:8 of the snapshot that the spec names; absent if it names none
 *   'u' job:8    user:4, the submitter's users_request_id, and from cluster version 28 id:4, its
 *                id also if it is unrestricted; absent if both are 0
 *   'e' job:8    epoch:8, the last one given to an owner
 *   'r' job:8    the record
 *   'h' job:8    the head of the record (job_rows.h), written with it. Checks and listings read
 *                only the head, because the record may be a thousand times larger.
 *   'z' job:8    ended_ms:8, written with the record of a job that has been cleaned up
 *   'c' job:8    empty; cancellation was requested
 *   'p' job:8    the owner's progress report (struct job_progress)
 *   'l' job:8    the job's log, as lines of text
 *   't' job:8 task:4 epoch:8 number:4
 *                pieces:4, the number of pieces that this attempt has staged
 *   's' job:8 task:4 epoch:8 number:4 piece:4
 *                output pairs of a reduce attempt; only the pieces that 't' counts are valid
 *
 * Commands. Numbers in arguments are 8 bytes, little-endian. The reply 1 means success, 0 means
 * that the operation is no longer allowed, and nil means that the job does not exist.
 *
 *   SYNOD JOB NEW name spec user
 *       Creates a job and replies with job:8. If the name exists with the same spec, replies with
 *       that job; with another spec, fails with JOBEXISTS. Deletes the ended jobs beyond
 *       JOB_HISTORY_MAX, from the user that has most. Fails if an unfinished job writes under an
 *       overlapping prefix and either job has REPLACE, or if a user other than 0 would have more
 *       unfinished jobs than remain free.
 *   SYNOD JOB OWN job
 *       Assigns a new epoch. Replies with epoch:8 submitted_ms:8 cancelled:1, and name, spec and
 *       record as blobs (struct job_owned). The record is empty if there is none yet.
 *   SYNOD JOB RECORD job epoch revision base_epoch base_revision record
 *       Stores the record. Replies 1 if it is now, or already was, the current record, and 0 if
 *       the owner has been replaced. Changing the phase to DONE is an error; only JOB-PUBLISH may.
 *   SYNOD JOB NEWS job epoch kind text
 *       With kind 'p', replaces the progress report. With kind 'l', appends lines to the log, and
 *       drops the oldest beyond JOB_LOG_MAX bytes. Replies 0 if the epoch is not the latest.
 *   SYNOD JOB STAGE job task epoch number piece pairs
 *       Stores a piece of reduce output. Replies 0 unless the record has this epoch and is in the
 *       REDUCE phase.
 *   SYNOD JOB UNSTAGE job task epoch number
 *       Deletes the output that this attempt staged.
 *   SYNOD JOB CLEAN job epoch
 *       Deletes all staged output of an ended job, unless that output is its result
 *       (job_keeps_result). Replies 0 if the epoch is not the latest.
 *   SYNOD JOB CANCEL job
 *       Requests cancellation. Replies 0 if the job has already ended.
 *   SYNOD JOB FORGET job
 *       Deletes all rows of an ended job. Replies 0 if the job has not ended.
 *   SYNOD JOB-PUBLISH job epoch revision record [key value]...
 *       Runs as a transaction (txn_run), because the keys may belong to any groups. If the stored
 *       record has this epoch and revision and is COMMITTING, replaces all keys, stores `record`,
 *       and replies 1. `record` must be DONE and have revision + 1. If it is already stored,
 *       replies 1 and changes nothing. Otherwise replies 0. Each value is one byte of enum
 *       job_into, followed by the row's text. JOB_INTO_NOTHING deletes the key; such values come
 *       last. A text that does not suit its type is an error, and no key is written.
 *
 *   SYNOD JOB-READ LIVE
 *       Replies with job:8 cancelled:1 submitter:4 for each job that has not yet ended and been
 *       cleaned up. `submitter` is a user's id, or 0 if it is unknown or the rescue user.
 *   SYNOD JOB-READ LIST
 *       Replies with a struct job_summary for each job, in order of submission.
 *   SYNOD JOB-READ GET name
 *       Replies with job:8 submitted_ms:8 cancelled:1, and name, spec, record, progress and log as
 *       blobs (struct job_rows). A missing row is an empty blob.
 *   SYNOD JOB-READ STAGED job task epoch number piece
 *       Replies with the piece, or nil if it does not exist.
 *
 * FLUSHALL keeps them. */
#ifndef SYNOD_FEATURES_JOBS_JOB_H
#define SYNOD_FEATURES_JOBS_JOB_H

#include "features/jobs/job_record.h"
#include "features/jobs/spec.h"
#include "redis/command/command.h"

#define JOB_SUBMITTER_CLUSTER_VERSION 28

#define JOB_LIVE_MAX      16 /* limit on jobs that have not ended */
#define JOB_HISTORY_MAX   64 /* ended jobs that are retained */
#define JOB_LOG_MAX       (16u << 10)
#define JOB_PUBLISH_KEYS  100000 /* as in G18, which bounds the time of one atomic write */
#define JOB_PUBLISH_BYTES (64u << 20)

cmd_fn job_publish;

/* Returns true if a job in this phase (enum job_phase) has a result that JOB RESULT reads from its
 * staged output. A job with INTO has one only if it computed the whole result but then failed. */
static inline bool job_keeps_result(const struct job_spec *spec, uint8_t phase, bool all_reduced)
{
    return spec->into ? phase == JOB_FAILED && all_reduced : phase == JOB_DONE;
}

/* The progress of a map-reduce job, as last reported by its owner (the node that schedules it): its
 * phase, task counts and totals. */
struct job_progress {
    uint64_t epoch;
    uint16_t node;  /* the node that schedules the job */
    uint64_t at_ms; /* the owner's wall clock time */
    uint8_t phase;
    uint32_t maps, maps_done, reduces, reduces_done, running, failures;
    uint64_t spent_ms, records, bytes; /* totals of finished and running tasks */
};
void job_progress_put(struct buf *out, const struct job_progress *progress);
/* Decodes a progress report. Returns false if `in` is empty or malformed. */
bool job_progress_get(struct bytes in, struct job_progress *progress);

/* The summary of one map-reduce job in the list of all jobs (SYNOD JOB-READ LIST). A job whose
 * scheduler has stored no state yet has the phase JOB_SUBMITTED and zero counts. */
struct job_summary {
    uint64_t job, submitted_ms, spent_ms;
    uint8_t phase;
    uint8_t db; /* encoded last, and only if it is not 0 */
    bool dropped;
    uint32_t maps, maps_done, reduces, reduces_done;
    struct bytes name, error; /* point into the decoded input */
};
void job_summary_put(struct buf *out, const struct job_summary *s);
bool job_summary_get(struct bytes in, struct job_summary *s);

/* All stored data of one job, decoded from the reply of SYNOD JOB-READ GET. The fields point into
 * that reply. */
struct job_rows {
    uint64_t job, submitted_ms;
    bool cancelled;
    struct bytes name, spec, record, progress, log;
};
bool job_rows_get(struct bytes in, struct job_rows *r);
/* The job data that a node receives when it takes over scheduling a job (SYNOD JOB OWN). The fields
 * point into that reply. */
struct job_owned {
    uint64_t epoch, submitted_ms;
    bool cancelled;
    struct bytes name, spec, record;
};
bool job_owned_get(struct bytes in, struct job_owned *o);

/* Returns true for the internal commands that submit or cancel a job (SYNOD JOB NEW and CANCEL),
 * after which the node that schedules jobs must be woken. */
bool job_wakes_owner(const struct command *c, const struct cmd_args *a);
/* Returns true for the internal commands that submit a job or store its output (SYNOD JOB NEW and
 * STAGE), which are rejected when the disk is nearly full. The command table's flag for this,
 * CMD_DENYOOM, cannot be used, because all SYNOD JOB subcommands share one table entry. */
bool job_needs_disk_space(const struct command *c, const struct cmd_args *a);

#endif
