/* A consumer's copy of strings and hashes, rebuilt from the entries of one change feed, and the
 * rules that those entries must obey (docs/reference/feeds.md):
 *
 * F1. The positions of a key's events increase strictly. A flush counts for every key of its slots.
 * F2. No event follows a marker whose time is later than the event's.
 * F3. An INCR or HINCRBY event continues from the value in the copy, so no event before it is lost.
 * F4. The events of one transaction have the same transaction id, and those of different
 *     transactions have different ones. A rejected write has no event.
 * F5. Once the writes have ended, the copy equals the database, and has seen every acknowledged
 *     write and all or nothing of every other transaction.
 * F6. The events of one transaction have one time, and the times of a key's events never decrease,
 *     so each marker is a consistent cut. The later parts of a large hash have the time of its
 *     first part instead.
 * F7. No marker lies between the time of such a part and that of an earlier event of its key.
 *
 * The keys are "fed:N" in two databases, and the hash fields are "fN". F4 and F5 concern *traced*
 * writes: the write with the serial number n stores the unique value n * FEED_SERIAL_STEP.
 *
 * Functions that return false describe the violation in feed_copy.why. */
#ifndef SYNOD_SIM_CHECKERS_FEED_COPY_H
#define SYNOD_SIM_CHECKERS_FEED_COPY_H

#include "base/buf.h"
#include "base/map.h"

#define FEED_SIM_DB      13 /* no other workload uses this database or the next */
#define FEED_SIM_DBS     2
#define FEED_SIM_KEYS    40
#define FEED_SIM_FIELDS  400
#define FEED_SERIAL_STEP 1000000

struct feed_trace {
    uint8_t db, key[2], keys; /* `db` counts from FEED_SIM_DB; `keys` is 0, 1 or 2 */
    enum { FEED_TRACE_OPEN, FEED_TRACE_DONE, FEED_TRACE_REJECTED } outcome;
};

struct feed_traces {
    struct feed_trace *item; /* indexed by serial number */
    uint32_t count;
};

struct feed_text {
    enum { FEED_TEXT_ABSENT, FEED_TEXT_OMITTED, FEED_TEXT_NUMBER, FEED_TEXT_OTHER } kind;
    int64_t value; /* the number, or a hash of another text */
};

struct feed_key {
    enum { FEED_KEY_NONE, FEED_KEY_STRING, FEED_KEY_HASH } type;
    int64_t expire_ms, slot, time_ms;
    int64_t part_ms, part_shows_ms; /* the last part's time, and the key's time_ms at that part */
    uint64_t position[2];
    struct feed_text string, *fields; /* FEED_SIM_FIELDS fields, or NULL unless it is a hash */
};

struct feed_copy {
    const struct feed_traces *traces;
    /* The writes from this serial number on were sent after FEED CREATE had returned. */
    uint32_t first_serial;
    bool complete;   /* the initial data has ended, or the feed began before the first write */
    bool overflowed; /* the feed has reported that it stopped */
    int64_t marker_ms, newest_event_ms;
    struct feed_key key[FEED_SIM_DBS][FEED_SIM_KEYS];
    struct buf seen;          /* for each serial number, a byte with a bit for each key seen */
    struct map serial_of_txn; /* by the hash of a transaction id */
    struct map time_of_txn;   /* likewise */
    uint64_t events, snapshots, expired, evicted, flushed;
    char why[200];
};

/* Frees the copy's memory and zeroes it. */
void feed_copy_deinit(struct feed_copy *c);
/* Checks and applies one entry. `fields` is the RESP array of its names and values. */
bool feed_copy_apply(struct feed_copy *c, struct bytes fields);
/* Checks that the copy has the writes that F5 requires. With `needs_markers`, a marker must also
 * have ended the initial data, and be later than every event. */
bool feed_copy_is_whole(struct feed_copy *c, bool needs_markers);
/* Compares the key "fed:`key`" with `contents`, a RESP array with an item [type, expiry time,
 * value] for each database. The value of a hash is an array of names and values. Expiry times may
 * differ by `shift_ms` (see struct commit_log). */
bool feed_copy_matches(struct feed_copy *c, uint32_t key, struct bytes contents, int64_t shift_ms);

#endif
