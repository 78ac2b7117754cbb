/* The commands with which an erasure finds the live rows that still hold deleted data, and removes
 * those that nobody needs (src/features/erasure/README.md). Such a row is a *hold*.
 *
 *   SYNOD ERASE-META query ""        in group 0: snapshots and jobs. The rest of its answer lists
 *                                    the keys of the feeds' streams, as blobs
 *   SYNOD ERASE-FEED query id key    a page of a feed's stream, from the entry `id`
 *   SYNOD ERASE-SURVEY query row     a page of a group's rows, from the storage key `row`. The rest
 *                                    of its answer lists obsolete rows, as blobs
 *   SYNOD ERASE-ROWS query rows      deletes those rows
 *
 * Each replies with a struct erase_answer as a string. The functions are pure functions of their
 * arguments. */
#ifndef SYNOD_FEATURES_ERASURE_ERASE_H
#define SYNOD_FEATURES_ERASURE_ERASE_H

#include "redis/command/command.h"

/* A job's result is kept for this long, so that a client that waits for the job can read it. */
#define ERASE_JOB_GRACE_MS 60000

enum erase_hold_kind {
    HOLD_SNAPSHOT,
    HOLD_JOB,
    HOLD_FEED,
    HOLD_TOKEN, /* in an answer, since_ms is when the reply was stored, and its data may be older */
    HOLD_EXPIRY, /* expired data that has not been deleted yet */
    HOLD_WRITE,  /* a transaction or a large write that has not ended */
    HOLD_INDEX,
    HOLD_PRIMARY, /* deletions that a standby has not received */
    HOLD_KINDS
};

/* Times are Unix ms. */
struct erase_hold {
    bool exists;
    int64_t since_ms; /* it has no data that was deleted before this time */
    int64_t until_ms; /* when it goes by itself; 0 if that is unknown */
};

struct erase_query {
    int64_t began_ms; /* holds from this time on do not matter */
    /* Results of jobs and acknowledged events of feeds are removed if they are older than this. */
    int64_t remove_before_ms;
    bool removes_unread; /* so are the other events */
    bool is_patient;     /* end the page at a hold that usually goes within a second */
    /* The events of feeds with a commit time from fence_ms on happened after the time of day
     * fence_began_ms. Both are 0 if no such pair is known. */
    int64_t fence_ms, fence_began_ms;
};

/* The groups' times before until_ms may have been ahead of the time of day by up to ahead_ms. While
 * they are ahead, ERASE-META stores that, and must run at least this often. */
#define ERASE_SKEW_INTERVAL_MS 60000
struct erase_skew {
    int64_t ahead_ms, until_ms;
};

struct erase_answer {
    struct erase_hold hold[HOLD_KINDS]; /* the oldest of each kind */
    bool must_wait;                     /* a patient query should pause before its next page */
    struct bytes next;                  /* the start of the next page; empty after the last */
    struct bytes rest;
    struct erase_skew skew; /* only from ERASE-META */
};

void erase_query_encode(const struct erase_query *q, struct buf *out);
/* Returns false if `in` is malformed. The result points into `in`. */
bool erase_answer_decode(struct bytes in, struct erase_answer *out);
/* Replaces *to with `hold` if that is older. */
void erase_hold_add(struct erase_hold *to, struct erase_hold hold);

#endif
