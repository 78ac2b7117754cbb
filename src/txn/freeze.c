#include "txn/freeze.h"
#include "base/assert.h"
#include "base/mutant.h"

static void unfreeze(struct freeze *f, uint64_t now)
{
    uint64_t cooldown;
    f->last_ns = now - f->since;
    cooldown = FREEZE_COOLDOWN_FACTOR * f->last_ns;
    f->cooldown_until =
        now + (cooldown > FREEZE_COOLDOWN_MIN_NS ? cooldown : FREEZE_COOLDOWN_MIN_NS);
    f->ended_id = f->snapshot_id;
    f->snapshot_id = f->position = 0;
    f->snapped = false;
    f->rows = (struct bytes){0};
}

bool freeze_is_active(struct freeze *f, uint64_t now)
{
    if (f->snapshot_id && now >= f->until) unfreeze(f, f->until);
    return f->snapshot_id != 0;
}

bool freeze_delays_reply(struct freeze *f, uint64_t now, bool read)
{
    if (!freeze_is_active(f, now)) return false;
    bool early = MUTANT(freeze_ends_at_snap) && f->snapped;
    return !early && !(MUTANT(freeze_skips_reads) && read);
}

enum freeze_result freeze_begin(struct freeze *f, uint64_t snapshot_id)
{
    ASSERT(snapshot_id != 0);
    if (freeze_is_active(f, f->now))
        return f->snapshot_id == snapshot_id ? FREEZE_ACTIVE : FREEZE_BUSY;
    if (f->ended_id == snapshot_id) return FREEZE_ALREADY_ENDED;
    if (f->now < f->cooldown_until) return FREEZE_COOLING_DOWN;
    if (f->slots_changing) return FREEZE_SLOTS_CHANGING;
    f->snapshot_id = snapshot_id;
    f->since = f->now;
    f->until = f->now + FREEZE_MAX_NS;
    return FREEZE_ACTIVE;
}

void freeze_on_snap_applied(struct freeze *f, uint64_t snapshot_id, uint64_t position,
                            struct bytes rows)
{
    if (f->snapshot_id != snapshot_id || f->snapped) return;
    f->snapped = true;
    f->position = position;
    f->rows = rows;
}

bool freeze_was_continuous(struct freeze *f, uint64_t snapshot_id)
{
    bool frozen = freeze_is_active(f, f->now) && f->snapshot_id == snapshot_id && f->snapped;
    return frozen || MUTANT(freeze_falsely_confirmed);
}

void freeze_end(struct freeze *f, uint64_t snapshot_id, uint64_t now)
{
    if (freeze_is_active(f, now) && f->snapshot_id == snapshot_id) unfreeze(f, now);
    f->ended_id = snapshot_id;
}

void freeze_on_leadership_lost(struct freeze *f, uint64_t now)
{
    if (freeze_is_active(f, now)) unfreeze(f, now);
}
