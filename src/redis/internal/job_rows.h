/* Access to the rows of group 0 that store jobs. job_rows.c implements it, and the commands in
 * job.c use it. job.h lists the rows. */
#ifndef SYNOD_REDIS_INTERNAL_JOB_ROWS_H
#define SYNOD_REDIS_INTERNAL_JOB_ROWS_H

#include "redis/internal/job.h"

/* The head of a job's record: the small part that checks and listings need, stored in the 'h' row.
 * The encoding is a version byte (1), then epoch, revision, phase, dropped, spent_ms, maps,
 * maps_done, reduces and reduces_done as LEB128 integers, and then the error text. */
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
/* Decodes an 'h' row. Returns false if it is malformed. */
bool job_head_get(struct bytes in, struct job_head *h);
/* Extracts the head from a complete encoded job record. Returns false if the record is
 * malformed. */
bool job_head_of(struct bytes record, struct job_head *h);

/* Replaces the contents of `out` with the storage key of a job's row of this kind ('j', 'd', 'e',
 * 'h', 'r', 'c', 'p' or 'l'). For the kinds 't' and 's', of which a job has many rows, the result
 * is their common prefix. */
void job_key(struct buf *out, uint8_t kind, uint64_t job);
/* Writes the storage key of the row that maps a job's name to its id. */
void job_key_named(struct buf *out, struct bytes name);
struct job_stage { /* identifies one attempt of a reduce task in storage keys */
    uint64_t job, epoch;
    uint32_t task, number;
};
/* Writes the storage key of the 't' row, which counts the output pieces that an attempt has
 * staged. */
void job_key_staged(struct buf *out, const struct job_stage *s);
void job_key_piece(struct buf *out, const struct job_stage *s, uint32_t piece);

/* Reads a job's row of this kind. The result and the lifetime of *value are as for view_get. */
enum view_result job_get(struct view *v, uint8_t kind, uint64_t job, struct bytes *value);
void job_put(struct view *v, uint8_t kind, uint64_t job, struct bytes value);
void job_del(struct view *v, uint8_t kind, uint64_t job);
/* Reads the head of a job's record. If there is no record yet, returns VIEW_ABSENT and sets *h to
 * the state of a newly submitted job. */
enum view_result job_head(struct view *v, uint64_t job, struct job_head *h);

/* Returns true if the job may still need this snapshot, which was created for it. Once the result
 * is false, it stays false. Also returns true after a cache miss. */
bool job_uses_snapshot(struct view *v, uint64_t job, uint64_t snapshot);

/* One job in a listing of all jobs. A listing reads only small rows, not the full records. */
struct job_entry {
    uint64_t job, submitted_ms;
    struct job_head head; /* head.error is empty; use error_at and error_size instead */
    bool cancelled;
    size_t name_at, name_size, error_at, error_size; /* offsets and sizes in job_listing.text */
};
struct job_listing {
    struct job_entry *entry; /* sorted by job id */
    uint32_t count, capacity;
    struct buf text;
};
/* Lists all jobs. Returns false after a cache miss. The caller must call job_listing_free in either
 * case. */
bool job_list(struct view *v, struct job_listing *l);
/* Sorts the listing by submission time, oldest first. */
void job_listing_by_age(struct job_listing *l);
void job_listing_free(struct job_listing *l);
static inline struct bytes job_listing_text(const struct job_listing *l, size_t at, size_t size)
{
    return size ? bytes_of(l->text.data + at, size) : (struct bytes){0};
}

/* Deletes all reduce output that the job has staged. Returns false, and changes nothing, after a
 * cache miss. */
bool job_unstage_all(struct view *v, uint64_t job);
/* Deletes all rows of the job. Returns false, and changes nothing, after a cache miss. */
bool job_delete(struct view *v, uint64_t job);

#endif
