/* Reads and writes the rows (key-value records) that store map-reduce jobs in group 0, the
 * replication group that holds the cluster's metadata. The commands in job.c use these functions,
 * and job.h lists the rows. */
#ifndef SYNOD_FEATURES_JOBS_JOB_ROWS_H
#define SYNOD_FEATURES_JOBS_JOB_ROWS_H

#include "features/jobs/job.h"

/* The head of a job: a small summary of its stored state. It is stored separately, so that checks
 * and listings need not read the full state. The encoding is a version byte (1), then epoch,
 * revision, phase, dropped, spent_ms, maps, maps_done, reduces and reduces_done as LEB128 integers,
 * and then the error text. */
struct job_head {
    uint64_t epoch, revision, spent_ms;
    uint8_t phase;
    bool dropped;
    uint32_t maps, maps_done, reduces, reduces_done;
    struct bytes error; /* points into the decoded input */
};
static inline bool job_head_ended(const struct job_head *h)
{
    return h->phase >= JOB_DONE;
}
void job_head_put(struct buf *out, const struct job_head *h);
/* Decodes the stored summary of a job's state (phase, task counts and error). Returns false if it
 * is malformed. */
bool job_head_get(struct bytes in, struct job_head *h);
/* Extracts the summary (phase, task counts and error) from a job's complete encoded state,
 * `record`. Returns false if the record is malformed. */
bool job_head_of(struct bytes record, struct job_head *h);

/* Replaces the contents of `out` with the storage key of one of a job's stored records. `kind` is a
 * letter that selects the record, such as 'd' for the job's definition or 'l' for its log; job.h
 * lists them. For the kinds 't' and 's' (reduce output), of which a job has many records, the
 * result is their common prefix. */
void job_key(struct buf *out, uint8_t kind, uint64_t job);
/* Writes the storage key of the row that maps a job's name to its id. */
void job_key_named(struct buf *out, struct bytes name);
struct job_stage { /* identifies one attempt of a reduce task in storage keys */
    uint64_t job, epoch;
    uint32_t task, number;
};
/* Writes the storage key of the record that counts the pieces of output that one attempt of a
 * reduce task has stored so far. */
void job_key_staged(struct buf *out, const struct job_stage *s);
void job_key_piece(struct buf *out, const struct job_stage *s, uint32_t piece);

/* Reads one of a job's stored records. `kind` is a letter that selects the record, such as 'l' for
 * the job's log; job.h lists them. The result (found, absent or not in memory) and the lifetime of
 * *value are as for view_get. */
enum view_result job_get(struct view *v, uint8_t kind, uint64_t job, struct bytes *value);
void job_put(struct view *v, uint8_t kind, uint64_t job, struct bytes value);
void job_del(struct view *v, uint8_t kind, uint64_t job);
/* Reads the summary of a job's stored state (phase, task counts and error). If no state has been
 * stored yet, returns VIEW_ABSENT and sets *h to the state of a newly submitted job. */
enum view_result job_head(struct view *v, uint64_t job, struct job_head *h);

/* Returns true if the job may still need this database snapshot, which was created as its input.
 * Once the result is false, it stays false. Also returns true if the job's state must first be
 * loaded from disk. */
bool job_uses_snapshot(struct view *v, uint64_t job, uint64_t snapshot);

/* One job in a listing of all jobs. A listing reads only each job's small summary, not its full
 * stored state. */
struct job_entry {
    uint64_t job, submitted_ms;
    uint32_t user, submitter; /* as in the row 'u' and in the reply to LIVE (job.h) */
    struct job_head head;     /* head.error is empty; use error_at and error_size instead */
    bool cancelled;
    uint8_t db;
    size_t name_at, name_size, error_at, error_size; /* offsets and sizes in job_listing.text */
};
struct job_listing {
    struct job_entry *entry; /* sorted by job id */
    uint32_t count, capacity;
    struct buf text;
};
/* Lists all jobs. Returns false if data must first be loaded from disk. The caller must call
 * job_listing_free in either case. */
bool job_list(struct view *v, struct job_listing *l);
/* Sorts the listing by submission time, oldest first. */
void job_listing_by_age(struct job_listing *l);
void job_listing_free(struct job_listing *l);
static inline struct bytes job_listing_text(const struct job_listing *l, size_t at, size_t size)
{
    return size ? bytes_of(l->text.data + at, size) : (struct bytes){0};
}

/* Deletes all output that the job's reduce tasks have stored for later publication. Returns false,
 * and changes nothing, if data must first be loaded from disk. */
bool job_unstage_all(struct view *v, uint64_t job);
/* Deletes all stored records of the job. Returns false, and changes nothing, if data must first be
 * loaded from disk. */
bool job_delete(struct view *v, uint64_t job);

#endif
