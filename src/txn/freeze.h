/* One leader's part in an attempt to take a snapshot of all groups (docs/internals/snapshots.md).
 * The attempt first reserves the group, and then freezes it. A frozen leader delays all replies,
 * including those to reads, but continues to evaluate and replicate commands.
 *
 * A reservation belongs to one leader term and one attempt. Each of its phases expires, and the
 * attempt then fails. A cooldown follows each freeze, so a group is frozen for at most a fifth of
 * the time.
 *
 * The code does no I/O and is not thread-safe. The caller supplies the time, in nanoseconds that
 * never decrease. */
#ifndef SYNOD_TXN_FREEZE_H
#define SYNOD_TXN_FREEZE_H

#include "base/bytes.h"

/* The longest freeze in one data centre. The coordinator of distant nodes adds two round trips. */
#define FREEZE_LIMIT_MS        250u
#define FREEZE_EXTRA_MAX_MS    2000u
#define FREEZE_COOLDOWN_MIN_NS (100 * 1000000ull)
/* The next freeze must wait at least this many times as long as the last one lasted. */
#define FREEZE_COOLDOWN_FACTOR 4

enum freeze_phase {
    FREEZE_RESERVED, /* after FREEZE: the group keeps its slots, its members and its leader */
    FREEZE_FROZEN,   /* after SNAP: the leader also delays its replies */
    FREEZE_RESUMED   /* after RESUME: replies are sent again, but the SNAP entry is not applied */
};

struct freeze {
    uint64_t snapshot_id; /* of the attempt for which the group is reserved; 0 if there is none */
    uint64_t since;       /* the start of the freeze */
    uint64_t until;       /* the phase expires at this time */
    uint64_t position;    /* of the SNAP entry; 0 until that entry is applied */
    /* The encoded records of the cross-group transactions that were prepared or committed in this
     * group at that position (redis/internal/db_snapshot.h). The caller owns the bytes. */
    struct bytes rows;
    /* Id of the last attempt that has ended or was cancelled in this group. A late request to
     * reserve the group for that attempt is rejected. */
    uint64_t ended_id;
    uint64_t cooldown_until;
    uint64_t last_ns;  /* the duration of the last freeze */
    uint16_t extra_ms; /* added to FREEZE_LIMIT_MS */
    uint8_t phase;     /* an enum freeze_phase */
    /* The caller updates the last two fields before it runs each internal snapshot command. */
    bool slots_changing; /* the group's slots are about to change */
    uint64_t now;
};

static inline uint64_t freeze_limit_ns(uint16_t extra_ms)
{
    return (FREEZE_LIMIT_MS + extra_ms) * 1000000ull;
}

enum freeze_result {
    FREEZE_GRANTED,
    FREEZE_BUSY, /* the group is reserved for another attempt */
    FREEZE_COOLING_DOWN,
    FREEZE_SLOTS_CHANGING,
    FREEZE_ALREADY_ENDED /* the request is late: its attempt has already ended */
};

/* Reserves the group for the attempt `snapshot_id`, which must not be 0. A repeated request is
 * granted too. */
enum freeze_result freeze_reserve(struct freeze *f, uint64_t snapshot_id, uint16_t extra_ms);
/* Returns true if the group is reserved, in any phase. Also ends a phase that has expired. */
bool freeze_is_reserved(struct freeze *f, uint64_t now);
/* Starts the freeze, unless it has started before. The group must be reserved. */
void freeze_begin(struct freeze *f);
/* Returns true if a reply must be delayed. `read` is true if the command changed nothing. */
bool freeze_delays_reply(struct freeze *f, uint64_t now, bool read);
/* Returns true if the leader may acknowledge the SNAP in the entry at `position`. Commands that are
 * evaluated now join the entry at `open_position`. */
bool freeze_may_acknowledge(uint64_t position, uint64_t open_position);
/* Records that the SNAP entry was applied. Does nothing unless the group is reserved for it. */
void freeze_on_snap_applied(struct freeze *f, uint64_t snapshot_id, uint64_t position,
                            struct bytes rows);

enum freeze_verdict {
    FREEZE_CONFIRMED,
    FREEZE_UNDECIDED, /* call freeze_resume again when more entries are applied */
    FREEZE_INTERRUPTED
};
/* Ends the freeze. Confirms it if it has lasted from the SNAP until the first such call, and the
 * SNAP entry is applied. The snapshot is consistent only if every group confirms. */
enum freeze_verdict freeze_resume(struct freeze *f, uint64_t snapshot_id);
/* Ends the reservation and any freeze of this attempt, and rejects a late request for it. */
void freeze_end(struct freeze *f, uint64_t snapshot_id, uint64_t now);
/* Ends any reservation, because this replica is no longer the leader. */
void freeze_on_leadership_lost(struct freeze *f, uint64_t now);

#endif
