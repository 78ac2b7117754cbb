/* The coordinator of one attempt to take a consistent snapshot of all replication groups
 * (docs/internals/snapshots.md). It is a pure state machine: the caller passes in events and
 * performs the emitted actions (effects). Not thread-safe.
 *
 * 1. FREEZE: every leader reserves its group. The groups must cover each hash slot exactly once.
 *
 * 2. SNAP: every leader freezes, that is, starts delaying client replies, and proposes a SNAP
 *    entry. Replicas pin (retain) their state as of that entry.
 *
 * 3. RESUME: every leader unfreezes. Once its entry is chosen, it confirms that it stayed frozen
 *    throughout. The snapshot then exists (DB_SNAPSHOT_FX_CREATED).
 *
 * Any failure aborts the attempt: all groups are requested to unfreeze and to drop their pinned
 * state. Each attempt has a unique id, so late messages are harmless. If the coordinator dies,
 * freezes and pinned states expire by themselves.
 *
 * A cross-group transaction is included in the snapshot if the snapshot contains its commit
 * decision, or its prepared record in every group that it writes (db_snapshot_resolve_txns). This
 * follows Gray and Lamport, "Consensus on Transaction Commit", 2006; see
 * docs/internals/two-phase-commit.md. */
#ifndef SYNOD_TXN_DB_SNAPSHOT_H
#define SYNOD_TXN_DB_SNAPSHOT_H

#include <stdbool.h>
#include <stdint.h>

enum db_snapshot_phase {
    DB_SNAPSHOT_FREEZING,
    DB_SNAPSHOT_SNAPPING,
    DB_SNAPSHOT_RESUMING,
    DB_SNAPSHOT_FINISHED
};

struct db_snapshot_part { /* The snapshot coordinator's state for one group. */
    bool outstanding;     /* a request to this group awaits its reply */
    /* The hash slots that the group owns, [slot_lo, slot_hi), used to check that the snapshot
     * covers every slot. The caller sets them from the reply to FREEZE. */
    uint16_t slot_lo, slot_hi;
};

struct db_snapshot_attempt {
    struct db_snapshot_part *part; /* array of `count` elements, owned by the caller */
    uint32_t count, outstanding;
    uint8_t phase;
    bool failed;
};

enum db_snapshot_event_type {
    DB_SNAPSHOT_EV_BEGIN,
    /* Event: a group completed the current step of taking the snapshot. Depending on the step, its
     * leader has reserved it, has proposed the log entry that marks the snapshot point, or has
     * confirmed that it delayed replies throughout. */
    DB_SNAPSHOT_EV_YES,
    DB_SNAPSHOT_EV_NO,     /* the request failed, or its outcome is unknown */
    DB_SNAPSHOT_EV_TIMEOUT /* the attempt has timed out */
};

enum db_snapshot_effect_type {
    DB_SNAPSHOT_FX_FREEZE,
    DB_SNAPSHOT_FX_SNAP,
    DB_SNAPSHOT_FX_RESUME,
    /* Action after a failed snapshot attempt: request the group's leader to stop delaying client
     * replies, and ignore its response. If `may_be_pinned` is set, the group may already retain a
     * copy of its state for the snapshot, and must drop it. */
    DB_SNAPSHOT_FX_RELEASE,
    /* The snapshot was created. Every attempt ends with either this action or
     * DB_SNAPSHOT_FX_ABORTED. */
    DB_SNAPSHOT_FX_CREATED,
    DB_SNAPSHOT_FX_ABORTED
};
struct db_snapshot_effect {
    uint8_t type;
    bool may_be_pinned;
    uint32_t part;
};
typedef void db_snapshot_sink(void *ctx, const struct db_snapshot_effect *fx);

/* Initializes a snapshot attempt over `count` groups. The caller owns `part`, which has one element
 * per group, in slot order. */
void db_snapshot_attempt_init(struct db_snapshot_attempt *c, struct db_snapshot_part *part,
                              uint32_t count);
/* Advances the snapshot coordinator by one event, such as a reply from the group at index `part`.
 * Passes the resulting actions, such as requests to send, to the callback `sink`. Events after the
 * snapshot attempt has finished are ignored. */
void db_snapshot_attempt_step(struct db_snapshot_attempt *c, uint8_t event, uint32_t part,
                              db_snapshot_sink *sink, void *ctx);

/* The record of a prepared or committed transaction, as found in one group's part of a database
 * snapshot. */
struct db_snapshot_txn_row {
    uint64_t coordinator, seq; /* the transaction's id */
    uint32_t group;
    bool decided;
    uint32_t writers;      /* number of groups that the transaction writes */
    const uint8_t *groups; /* the ids of those groups, each a little-endian u32 */
    bool included;         /* output: the transaction counts as committed in the snapshot */
};
/* Decides which cross-group transactions count as committed in a database snapshot, and sets
 * `included` in their records. Each array element is one group's record of one transaction. A
 * transaction counts if one record has the commit decision, or if every group that it writes has a
 * prepared record. Records of the same transaction must be adjacent. */
void db_snapshot_resolve_txns(struct db_snapshot_txn_row *row, uint32_t count);

#endif
