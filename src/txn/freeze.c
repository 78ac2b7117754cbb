#include "txn/freeze.h"
#include "base/assert.h"
#include "base/mutant.h"

/* The other phases delay no client, and include waits for a majority, so they may last longer. */
static void enter_phase(struct freeze *f, enum freeze_phase phase, uint64_t now)
{
    f->phase = (uint8_t)phase;
    f->until = now + (phase == FREEZE_FROZEN ? 1 : 2) * freeze_limit_ns(f->extra_ms);
}

static void unfreeze(struct freeze *f, uint64_t now)
{
    if (f->phase != FREEZE_FROZEN) return;
    f->last_ns = now - f->since;
    f->cooldown_until = now + FREEZE_COOLDOWN_FACTOR * f->last_ns;
    enter_phase(f, FREEZE_RESUMED, now);
}

/* The minimum cooldown leaves time for the splits and moves that a reservation postpones. */
static void release(struct freeze *f, uint64_t now)
{
    unfreeze(f, now);
    if (f->phase == FREEZE_RESUMED && f->cooldown_until < now + FREEZE_COOLDOWN_MIN_NS)
        f->cooldown_until = now + FREEZE_COOLDOWN_MIN_NS;
    f->ended_id = f->snapshot_id;
    f->snapshot_id = f->position = 0;
    f->phase = FREEZE_RESERVED;
    f->rows = (struct bytes){0};
}

bool freeze_is_reserved(struct freeze *f, uint64_t now)
{
    if (MUTANT(freeze_falsely_confirmed) && f->snapshot_id && now >= f->until) unfreeze(f, now);
    if (f->snapshot_id && now >= f->until) release(f, f->until);
    return f->snapshot_id != 0;
}

enum freeze_result freeze_reserve(struct freeze *f, uint64_t snapshot_id, uint16_t extra_ms)
{
    ASSERT(snapshot_id != 0 && extra_ms <= FREEZE_EXTRA_MAX_MS);
    if (freeze_is_reserved(f, f->now))
        return f->snapshot_id == snapshot_id ? FREEZE_GRANTED : FREEZE_BUSY;
    if (f->ended_id == snapshot_id) return FREEZE_ALREADY_ENDED;
    if (f->now < f->cooldown_until) return FREEZE_COOLING_DOWN;
    if (f->slots_changing) return FREEZE_SLOTS_CHANGING;
    f->snapshot_id = snapshot_id;
    f->extra_ms = extra_ms;
    enter_phase(f, FREEZE_RESERVED, f->now);
    return FREEZE_GRANTED;
}

void freeze_begin(struct freeze *f)
{
    ASSERT(f->snapshot_id != 0);
    if (f->phase != FREEZE_RESERVED) return;
    f->since = f->now;
    enter_phase(f, FREEZE_FROZEN, f->now);
}

bool freeze_delays_reply(struct freeze *f, uint64_t now, bool read)
{
    if (!freeze_is_reserved(f, now) || f->phase != FREEZE_FROZEN) return false;
    bool early = MUTANT(freeze_ends_at_snap) && f->position;
    return !early && !(MUTANT(freeze_skips_reads) && read);
}

/* Commands that join the entry after the SNAP are in the snapshot too. No group may resume while
 * that is possible. */
bool freeze_may_acknowledge(uint64_t position, uint64_t open_position)
{
    return position < open_position || MUTANT(freeze_acknowledges_open_batch);
}

void freeze_on_snap_applied(struct freeze *f, uint64_t snapshot_id, uint64_t position,
                            struct bytes rows)
{
    if (f->snapshot_id != snapshot_id || f->position) return;
    f->position = position;
    f->rows = rows;
}

enum freeze_verdict freeze_resume(struct freeze *f, uint64_t snapshot_id)
{
    if (!freeze_is_reserved(f, f->now) || f->snapshot_id != snapshot_id ||
        f->phase == FREEZE_RESERVED)
        return FREEZE_INTERRUPTED;
    unfreeze(f, f->now);
    return f->position || MUTANT(freeze_confirms_unchosen) ? FREEZE_CONFIRMED : FREEZE_UNDECIDED;
}

void freeze_end(struct freeze *f, uint64_t snapshot_id, uint64_t now)
{
    if (freeze_is_reserved(f, now) && f->snapshot_id == snapshot_id) release(f, now);
    f->ended_id = snapshot_id;
}

void freeze_on_leadership_lost(struct freeze *f, uint64_t now)
{
    if (freeze_is_reserved(f, now) && !MUTANT(freeze_survives_leadership)) release(f, now);
}
