/* The value of a DATA entry: a header, and then effects (shard/effects.h) up to the end.
 *
 *   version:1 (1), now_ms:8                 before the node has a cluster map
 *   version:1 (2), now_ms:8, commit_ts:8    with a commit timestamp
 *
 * now_ms is the group's time, by which keys expire. The commit timestamp orders the entries of all
 * groups for backups (src/features/backup/README.md). It is a Unix time in ms, shifted left by 16
 * bits, plus a counter. It increases strictly over the valid entries that cover a slot, so a group
 * never returns to version 1. An entry without effects is a *mark*, which only advances the
 * timestamp.
 *
 * If bit 7 of the version is set, the effects are followed by receipts (node/replica/receipts.h)
 * and their size:4. Receipts are no part of the group's state.
 *
 * The functions are pure. */
#ifndef SYNOD_SHARD_ENTRY_H
#define SYNOD_SHARD_ENTRY_H

#include "base/buf.h"

#define COMMIT_TS_COUNTER_BITS 16

static inline int64_t commit_ts_ms(uint64_t commit_ts)
{
    return (int64_t)(commit_ts >> COMMIT_TS_COUNTER_BITS);
}
/* These functions return the first and the last timestamp of a millisecond. Only a cut after the
 * last one is consistent across groups. */
static inline uint64_t commit_ts_first(int64_t unix_ms)
{
    return (uint64_t)unix_ms << COMMIT_TS_COUNTER_BITS;
}
static inline uint64_t commit_ts_last(int64_t unix_ms)
{
    return commit_ts_first(unix_ms + 1) - 1;
}

struct entry_value {
    int64_t now_ms;
    uint64_t commit_ts;    /* 0 in version 1 */
    struct bytes effects;  /* points into the value; not validated */
    struct bytes receipts; /* likewise */
};

/* Returns false if the header is truncated or has an unknown version. */
bool entry_value_decode(struct bytes value, struct entry_value *out);
/* Appends a header, which has version 1 if commit_ts is 0. */
void entry_value_put_header(struct buf *out, int64_t now_ms, uint64_t commit_ts);
/* These functions change a field of the valid header at the start of `value`. Setting the commit
 * timestamp, which must not be 0, converts version 1 to version 2. */
void entry_value_set_now(struct buf *value, int64_t now_ms);
void entry_value_set_commit_ts(struct buf *value, uint64_t commit_ts);
/* Ends the value with these receipts, if there are any. Nothing may change it afterwards. */
void entry_value_put_receipts(struct buf *value, struct bytes receipts);

#endif
