/* What a group's leader holds back while a cut of the whole database is made
 * (docs/internals/snapshots.md): every reply, of reads too. It evaluates and replicates as ever.
 * Pure; the caller says what time it is (ns, never falling).
 *
 * A hold is one leadership's, of one cut, and bounded: it ends by itself after HOLD_MAX, and then
 * is never said to have lasted. After it the group rests: of any time no more than a fifth is held.
 */
#ifndef SYNOD_TXN_FREEZE_H
#define SYNOD_TXN_FREEZE_H

#include "base/bytes.h"

#define FREEZE_MAX_NS          (250 * 1000000ull)
#define FREEZE_COOLDOWN_MIN_NS (100 * 1000000ull)
#define FREEZE_COOLDOWN_FACTOR 4 /* it rests for so many times as long as it was held, at least */

struct freeze {
    uint64_t snapshot_id; /* 0: nothing is held */
    uint64_t since, until;
    uint64_t position; /* of its SNAP, once that is applied; 0: not yet */
    struct bytes
        rows; /* the caller's: who is prepared or decided there (redis/internal/db_snapshot.h) */
    bool snapped;      /* `position` and `rows` are known */
    uint64_t ended_id; /* the last cut that was let go of, or was called off before it came */
    uint64_t cooldown_until, last_ns;
    /* The caller's, before each command of a cut is evaluated. */
    uint64_t now;
    bool slots_changing; /* the group's slots are about to change */
};

enum freeze_result {
    FREEZE_ACTIVE, /* from now on, or since it was asked before */
    FREEZE_BUSY,   /* for another cut */
    FREEZE_COOLING_DOWN,
    FREEZE_SLOTS_CHANGING,
    FREEZE_ALREADY_ENDED /* this cut was let go of already: the request is late */
};

/* At `now` in the hold. cut: not 0. */
enum freeze_result freeze_begin(struct freeze *f, uint64_t snapshot_id);
/* Is something held? One whose time is over ends here. */
bool freeze_is_active(struct freeze *f, uint64_t now);
/* Must this reply stay? read: it is one of a command that changed nothing. */
bool freeze_delays_reply(struct freeze *f, uint64_t now, bool read);
/* The SNAP of this cut is applied. */
void freeze_on_snap_applied(struct freeze *f, uint64_t snapshot_id, uint64_t position,
                            struct bytes rows);
/* Was it held for this cut all the time since hold_begin, until `now` in the hold, with its SNAP
 * applied in between? */
bool freeze_was_continuous(struct freeze *f, uint64_t snapshot_id);
/* Lets go, if it is held for this cut; it will not be held for it again. */
void freeze_end(struct freeze *f, uint64_t snapshot_id, uint64_t now);
/* The leadership is over. */
void freeze_on_leadership_lost(struct freeze *f, uint64_t now);

#endif
