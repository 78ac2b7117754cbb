/* The encoding of effects. An effect is one change to a group's state that a command produced, such
 * as a put or a delete. The leader evaluates commands and replicates only their effects. A log
 * entry's value is a sequence of effects (docs/internals/formats.md), which followers apply without
 * running the commands.
 *
 * Each effect is an opcode byte followed by these fields (name:size in bytes; a blob is a LEB128
 * length and the bytes):
 *
 *   PUT          key blob, value blob
 *   DEL          key blob
 *   TRASH        prefix blob              all keys with this prefix are garbage
 *   CLEAR        lo:2, hi:2, dbs:8        deletes the keys of a bit set of databases; [lo, hi) are
 *                                         the group's slots
 *   COUNT        db:1, slot:2, and zigzag varints for the changes in keys and in live bytes
 *   SPLIT        group:4, at:2, config blob
 *   SEAL         on:1                     stops or resumes service before a merge
 *   MERGE        group:4, sealed:8
 *   DB_SNAPSHOT  snapshot_id:8, ttl_ms:6, extra_ms:2
 *   NOTE         key blob, value blob     never in a log entry (redis/encoding/change.h)
 *   FOLLOW       epoch:4                  raises the follow epoch (redis/command/follow.h)
 *   MODE         slot:2, epoch:4, objid_max:8, now_ms:8       see struct group_mode
 *   DISCARD      lo blob, hi blob         deletes the rows of earlier entries in [lo, hi), which
 *                                         lies in one slot, without reading them
 *
 * Key counts are sent as differences, never as totals. SPLIT, SEAL and MERGE must each be the only
 * effect of their entry. A SPLIT carries the new group's configuration, because a replica may
 * already know a later one when it applies the split. DB_SNAPSHOT changes no data: each replica
 * pins its state as of that entry for a database snapshot (docs/internals/snapshots.md).
 *
 * The functions have no state, so any thread may call them. */
#ifndef SYNOD_SHARD_EFFECTS_H
#define SYNOD_SHARD_EFFECTS_H

#include "base/buf.h"
#include "shard/key_counts.h"

enum effect_op {
    EFFECT_PUT = 1,
    EFFECT_DEL,
    EFFECT_TRASH,
    EFFECT_SPLIT = 6,
    EFFECT_SEAL,
    EFFECT_DB_SNAPSHOT = 9,
    EFFECT_MERGE = 11,
    EFFECT_COUNT,
    EFFECT_FOLLOW = 14,
    EFFECT_CLEAR,
    EFFECT_MODE = 20,
    EFFECT_DISCARD,
    EFFECT_NOTE = 32
};

struct effect {
    uint8_t op;
    uint8_t db;       /* COUNT: the database number. */
    uint16_t slot;    /* COUNT: the hash slot. SPLIT: the first slot of the new group. */
    uint16_t slot_hi; /* CLEAR: the slots are [slot, slot_hi). */
    uint32_t group;
    uint32_t follow_epoch; /* FOLLOW: the new epoch. */
    /* For a MERGE effect, the log position at which the absorbed group was sealed (stopped
     * serving). For a SEAL effect, 1 stops the group before a merge and 0 resumes it. */
    uint64_t sealed;
    uint64_t dbs;         /* CLEAR: the bit set of the databases. */
    uint64_t snapshot_id; /* DB_SNAPSHOT: the id of the database snapshot. */
    uint64_t ttl_ms;      /* DB_SNAPSHOT: how long to pin the state; 0 releases the pin. */
    uint16_t extra_ms;    /* DB_SNAPSHOT: added to the limit of the freeze (txn/freeze.h). */
    int64_t delta, bytes; /* COUNT: the changes in keys and in live bytes. */
    /* The key and value that the effect writes. For a TRASH effect (delete by prefix), `key` is the
     * prefix. For a group SPLIT, `value` is the new group's membership. A DISCARD has its bounds
     * here. */
    struct bytes key, value;
};

/* The contents of a MODE effect, with which a standby's transaction changes all groups at once
 * (features/backup/standby/state.h). */
struct group_mode {
    uint16_t slot;         /* any slot of the group */
    uint32_t follow_epoch; /* replaces the group's, even if it is lower */
    uint64_t objid_max;    /* later entries allocate higher object ids */
    int64_t now_ms;        /* the group's time is raised to this */
};
struct group_mode effect_mode(const struct effect *e);
void effects_mode(struct buf *out, struct group_mode mode);

/* Each of these functions appends one encoded effect (a replicated change, such as a put or delete)
 * to `out`. */
void effects_put(struct buf *out, struct bytes key, struct bytes value);
void effects_del(struct buf *out, struct bytes key);
void effects_note(struct buf *out, struct bytes key, struct bytes value);
void effects_trash(struct buf *out, struct bytes prefix);
void effects_discard(struct buf *out, struct bytes lo, struct bytes hi);
void effects_clear(struct buf *out, uint16_t slot_lo, uint16_t slot_hi, uint64_t dbs);
void effects_count_change(struct buf *out, struct key_count change);
void effects_split(struct buf *out, uint32_t group, uint16_t at, struct bytes config);
void effects_seal(struct buf *out, bool on);
void effects_merge(struct buf *out, uint32_t group, uint64_t sealed);
void effects_db_snapshot(struct buf *out, uint64_t snapshot_id, uint64_t ttl_ms, uint16_t extra_ms);
void effects_follow(struct buf *out, uint32_t epoch);

/* Returns the change that a COUNT effect describes. */
static inline struct key_count effect_count_change(const struct effect *e)
{
    return (struct key_count){e->slot, e->db, e->delta, e->bytes};
}

/* The zigzag encoding maps signed numbers of small magnitude to small unsigned numbers. */
static inline uint64_t zigzag_encode(int64_t n)
{
    return (uint64_t)n << 1 ^ (uint64_t)(n >> 63);
}
static inline int64_t zigzag_decode(uint64_t z)
{
    return (int64_t)(z >> 1) ^ -(int64_t)(z & 1);
}

static inline bool effect_needs_own_entry(const struct effect *e)
{
    return e->op == EFFECT_SPLIT || e->op == EFFECT_SEAL || e->op == EFFECT_MERGE;
}

/* Decodes the next effect (a replicated change, such as a put or delete) of a log entry into *e.
 * Returns 1 on success, 0 at the end of the input, and -1 if it is malformed. The key and value
 * point into the reader's bytes. */
int effects_next(struct reader *r, struct effect *e);

#endif
