/* The freeze of one group during a database snapshot (docs/internals/snapshots.md). A frozen leader
 * delays all replies, including those to reads, but continues to evaluate and replicate commands.
 *
 * A freeze belongs to one leader term and one snapshot attempt. It expires after FREEZE_MAX_NS and
 * is then never confirmed as continuous. A cooldown follows each freeze, so a group is frozen for
 * at most a fifth of the time.
 *
 * The code does no I/O and is not thread-safe. The caller supplies the time, in nanoseconds that
 * never decrease. */
#ifndef SYNOD_TXN_FREEZE_H
#define SYNOD_TXN_FREEZE_H

#include "base/bytes.h"

#define FREEZE_MAX_NS          (250 * 1000000ull)
#define FREEZE_COOLDOWN_MIN_NS (100 * 1000000ull)
#define FREEZE_COOLDOWN_FACTOR 4 /* the cooldown lasts at least this many times the freeze */

struct freeze {
    uint64_t snapshot_id; /* the attempt for which the group is frozen; 0 if not frozen */
    uint64_t since, until;
    uint64_t position; /* position of the attempt's SNAP entry once applied, else 0 */
    /* The prepared and committed transactions at that position (redis/internal/db_snapshot.h). The
     * caller owns the bytes. */
    struct bytes rows;
    bool snapped; /* `position` and `rows` are set */
    /* The last attempt that was unfrozen, or was cancelled before its FREEZE arrived. */
    uint64_t ended_id;
    uint64_t cooldown_until, last_ns;
    /* The caller sets the next two fields before it evaluates each snapshot command. */
    uint64_t now;
    bool slots_changing; /* the group's slots are about to change */
};

enum freeze_result {
    FREEZE_ACTIVE, /* frozen for this attempt, by this or an earlier request */
    FREEZE_BUSY,   /* frozen for another attempt */
    FREEZE_COOLING_DOWN,
    FREEZE_SLOTS_CHANGING,
    FREEZE_ALREADY_ENDED /* the request is late: this attempt has already ended */
};

/* Freezes the group at time f->now for the attempt `snapshot_id`, which must not be 0. Returns
 * FREEZE_ACTIVE on success, also for a repeated request, or else the reason for the rejection. */
enum freeze_result freeze_begin(struct freeze *f, uint64_t snapshot_id);
/* Returns true if the group is frozen. Ends a freeze that has expired. */
bool freeze_is_active(struct freeze *f, uint64_t now);
/* Returns true if a reply must be delayed because the group is frozen. `read` is true if the
 * command changed nothing; such replies are delayed too. */
bool freeze_delays_reply(struct freeze *f, uint64_t now, bool read);
/* Records that the SNAP entry of this snapshot attempt was applied at log position `position`.
 * Ignored unless the group is frozen for that attempt. */
void freeze_on_snap_applied(struct freeze *f, uint64_t snapshot_id, uint64_t position,
                            struct bytes rows);
/* Returns true if the group has been frozen for this snapshot attempt without interruption from
 * freeze_begin until f->now, and its SNAP entry was applied in that time. */
bool freeze_was_continuous(struct freeze *f, uint64_t snapshot_id);
/* Unfreezes the group if it is frozen for this snapshot attempt. A late request to freeze for the
 * same attempt will be rejected. */
void freeze_end(struct freeze *f, uint64_t snapshot_id, uint64_t now);
/* Ends any freeze, because this replica is no longer the leader. */
void freeze_on_leadership_lost(struct freeze *f, uint64_t now);

#endif
