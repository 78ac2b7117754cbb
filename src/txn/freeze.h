/* The freeze of one group, a short pause of its replies that makes a snapshot of all groups
 * consistent (docs/internals/snapshots.md). A frozen leader delays all replies, including those to
 * reads, but continues to evaluate and replicate commands.
 *
 * A freeze belongs to one leader term and one attempt to take a snapshot. It expires after
 * FREEZE_MAX_NS, and that attempt then fails. A cooldown without freezes follows each freeze, so a
 * group is frozen for at most a fifth of the time.
 *
 * The code does no I/O and is not thread-safe. The caller supplies the time, in nanoseconds that
 * never decrease. */
#ifndef SYNOD_TXN_FREEZE_H
#define SYNOD_TXN_FREEZE_H

#include "base/bytes.h"

#define FREEZE_MAX_NS          (250 * 1000000ull)
#define FREEZE_COOLDOWN_MIN_NS (100 * 1000000ull)
/* After a freeze (a pause of replies for a snapshot), the next one must wait at least this many
 * times as long as the freeze lasted. */
#define FREEZE_COOLDOWN_FACTOR 4

struct freeze {
    /* Id of the snapshot attempt for which the group is frozen (delays its replies); 0 if it is not
     * frozen. */
    uint64_t snapshot_id;
    uint64_t since, until;
    /* Log index of the entry that marks the snapshot point (SNAP); 0 until that entry is
     * applied. */
    uint64_t position;
    /* The encoded records of the cross-group transactions that were prepared or committed in this
     * group at the snapshot point (redis/internal/db_snapshot.h). The caller owns the bytes. */
    struct bytes rows;
    bool snapped; /* the log entry that marks the snapshot point has been applied */
    /* Id of the last snapshot attempt that has ended or was cancelled in this group. A late request
     * to freeze (delay replies) for that attempt is rejected. */
    uint64_t ended_id;
    uint64_t cooldown_until, last_ns;
    /* The current time, and whether the group's hash slots are about to change. The caller updates
     * these two fields before it runs each internal snapshot command. */
    uint64_t now;
    bool slots_changing; /* the group's slots are about to change */
};

enum freeze_result {
    FREEZE_ACTIVE, /* the group now delays replies for the requested snapshot attempt */
    FREEZE_BUSY,   /* the group already delays replies for another snapshot attempt */
    FREEZE_COOLING_DOWN,
    FREEZE_SLOTS_CHANGING,
    FREEZE_ALREADY_ENDED /* the request is late: its snapshot attempt has already ended */
};

/* Freezes the group: its leader starts to delay client replies so that a consistent snapshot of all
 * groups can be taken. `snapshot_id` identifies the snapshot attempt and must not be 0, and f->now
 * is the current time. Returns FREEZE_ACTIVE on success, also for a repeated request, or else the
 * reason for the rejection. */
enum freeze_result freeze_begin(struct freeze *f, uint64_t snapshot_id);
/* Returns true if the group is frozen, that is, its leader delays client replies for a database
 * snapshot. Also ends a freeze that has exceeded its time limit. */
bool freeze_is_active(struct freeze *f, uint64_t now);
/* Returns true if a client's reply must be delayed because a database snapshot is being taken.
 * `read` is true if the command changed nothing; such replies are delayed too. */
bool freeze_delays_reply(struct freeze *f, uint64_t now, bool read);
/* Records that the log entry which marks a database snapshot's point in this group (the SNAP entry)
 * was applied at log index `position`. Does nothing unless the group is currently frozen (delaying
 * replies) for that snapshot attempt. */
void freeze_on_snap_applied(struct freeze *f, uint64_t snapshot_id, uint64_t position,
                            struct bytes rows);
/* Returns true if the leader has delayed client replies for this snapshot attempt without
 * interruption until now, and has applied the log entry that marks the snapshot point in that time.
 * The snapshot is consistent only if this holds in every group. */
bool freeze_was_continuous(struct freeze *f, uint64_t snapshot_id);
/* Lets the leader send client replies again if it was delaying them for this snapshot attempt. A
 * late request to freeze (delay replies) for the same attempt will be rejected. */
void freeze_end(struct freeze *f, uint64_t snapshot_id, uint64_t now);
/* Ends any freeze (the delay of client replies for a database snapshot), because this replica is no
 * longer the leader. */
void freeze_on_leadership_lost(struct freeze *f, uint64_t now);

#endif
