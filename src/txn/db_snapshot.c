#include "txn/db_snapshot.h"
#include "base/assert.h"
#include "base/mutant.h"
#include "ring/slot.h"

struct step {
    struct db_snapshot_attempt *c;
    db_snapshot_sink *sink;
    void *ctx;
};

static void emit(struct step *s, struct db_snapshot_effect fx)
{
    s->sink(s->ctx, &fx);
}

static void send_request(struct step *s, uint8_t type, uint32_t i)
{
    struct db_snapshot_attempt *c = s->c;
    ASSERT(!c->part[i].outstanding);
    c->part[i].outstanding = true;
    c->outstanding++;
    emit(s, (struct db_snapshot_effect){.type = type, .part = i});
}

static void send_to_all(struct step *s, enum db_snapshot_phase phase, uint8_t type)
{
    s->c->phase = (uint8_t)phase;
    for (uint32_t i = 0; i < s->c->count; i++) send_request(s, type, i);
}

static void finish(struct step *s, bool created)
{
    struct db_snapshot_attempt *c = s->c;
    bool may_be_pinned = c->phase > DB_SNAPSHOT_FREEZING;
    c->phase = DB_SNAPSHOT_FINISHED;
    for (uint32_t i = 0; i < c->count && !created; i++)
        emit(s, (struct db_snapshot_effect){
                    .type = DB_SNAPSHOT_FX_RELEASE, .part = i, .may_be_pinned = may_be_pinned});
    emit(s, (struct db_snapshot_effect){.type = created ? DB_SNAPSHOT_FX_CREATED
                                                        : DB_SNAPSHOT_FX_ABORTED});
}

/* Returns true if every slot belongs to exactly one group. */
static bool covers_all_slots(const struct db_snapshot_attempt *c)
{
    uint32_t at = 0, i = 0;
    for (; i < c->count && c->part[i].slot_lo == at; i++) at = c->part[i].slot_hi;
    return (i == c->count && at == SLOT_COUNT) || MUTANT(db_snapshot_slots_unchecked);
}

static void advance(struct step *s)
{
    struct db_snapshot_attempt *c = s->c;
    switch (c->phase) {
    case DB_SNAPSHOT_FREEZING:
        if (covers_all_slots(c))
            send_to_all(s, DB_SNAPSHOT_SNAPPING, DB_SNAPSHOT_FX_SNAP);
        else
            finish(s, false);
        break;
    case DB_SNAPSHOT_SNAPPING: send_to_all(s, DB_SNAPSHOT_RESUMING, DB_SNAPSHOT_FX_RESUME); break;
    default: finish(s, !c->failed);
    }
}

/* A failure aborts the attempt at once, except in the RESUME phase, where all groups are about to
 * unfreeze anyway. */
static void on_reply(struct step *s, uint8_t event, uint32_t part)
{
    struct db_snapshot_attempt *c = s->c;
    ASSERT(part < c->count && c->part[part].outstanding);
    c->part[part].outstanding = false;
    c->outstanding--;
    c->failed |= event != DB_SNAPSHOT_EV_YES;
    if (c->failed && c->phase < DB_SNAPSHOT_RESUMING)
        finish(s, false);
    else if (!c->outstanding)
        advance(s);
}

void db_snapshot_attempt_init(struct db_snapshot_attempt *c, struct db_snapshot_part *part,
                              uint32_t count)
{
    ASSERT(count > 0);
    *c = (struct db_snapshot_attempt){.part = part, .count = count};
    for (uint32_t i = 0; i < count; i++) part[i] = (struct db_snapshot_part){0};
}

void db_snapshot_attempt_step(struct db_snapshot_attempt *c, uint8_t event, uint32_t part,
                              db_snapshot_sink *sink, void *ctx)
{
    struct step s = {c, sink, ctx};
    if (c->phase == DB_SNAPSHOT_FINISHED) return;
    switch (event) {
    case DB_SNAPSHOT_EV_BEGIN: send_to_all(&s, DB_SNAPSHOT_FREEZING, DB_SNAPSHOT_FX_FREEZE); break;
    case DB_SNAPSHOT_EV_TIMEOUT: finish(&s, false); break;
    default: on_reply(&s, event, part);
    }
}

/* ---- transactions in the snapshot ---- */

static bool same_txn(const struct db_snapshot_txn_row *a, const struct db_snapshot_txn_row *b)
{
    return a->coordinator == b->coordinator && a->seq == b->seq;
}

static uint32_t group_at(const uint8_t *p)
{
    return p[0] | (uint32_t)p[1] << 8 | (uint32_t)p[2] << 16 | (uint32_t)p[3] << 24;
}

static bool has_row_of(const struct db_snapshot_txn_row *row, uint32_t count, uint32_t group)
{
    uint32_t i = 0;
    while (i < count && row[i].group != group) i++;
    return i < count;
}

/* All rows belong to one transaction. */
static bool txn_included(const struct db_snapshot_txn_row *row, uint32_t count)
{
    bool all = true;
    for (uint32_t i = 0; i < count; i++)
        if (row[i].decided) return true;
    if (MUTANT(db_snapshot_only_decided)) return false;
    for (uint32_t i = 0; i < row->writers; i++)
        all &= has_row_of(row, count, group_at(row->groups + (size_t)4 * i));
    return all;
}

void db_snapshot_resolve_txns(struct db_snapshot_txn_row *row, uint32_t count)
{
    for (uint32_t at = 0, end; at < count; at = end) {
        for (end = at + 1; end < count && same_txn(&row[at], &row[end]);) end++;
        bool included = txn_included(row + at, end - at);
        for (uint32_t i = at; i < end; i++) row[i].included = included;
    }
}
