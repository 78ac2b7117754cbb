/* Divides an evaluated transaction's writes and uses of keys among its participants. */
#include "node/coordinator/commit/txn_commit.h"
#include "node/coordinator/commit/txn_plan.h"
#include "redis/encoding/change.h"
#include "shard/access_table.h"
#include "shard/effects.h"
#include "redis/command/full_disk.h"

/* bytes of a Prepared record besides its effects and locks */
#define RECORD_SPARE 8192

static void effect_copy(struct buf *out, const struct effect *e)
{
    switch (e->op) {
    case EFFECT_PUT: effects_put(out, e->key, e->value); break;
    case EFFECT_DEL: effects_del(out, e->key); break;
    case EFFECT_TRASH: effects_trash(out, e->key); break;
    case EFFECT_CLEAR: effects_clear(out, e->slot, e->slot_hi, e->dbs); break;
    case EFFECT_NOTE: effects_note(out, e->key, e->value); break;
    case EFFECT_MODE: effects_mode(out, effect_mode(e)); break;
    default: effects_count_change(out, effect_count_change(e));
    }
}

/* Gives each effect to the participant that has its slot. Returns false if there is none, because
 * the transaction must not commit without that write. Change feeds report each member of a batch
 * separately, so they need the superseded writes too. */
static bool split_effects(struct transaction *t, const struct view *v, bool is_batch)
{
    SCOPED_BUF net = {0};
    bool keeps_all = v->changes.notes && is_batch;
    struct reader r = reader_of(keeps_all ? buf_bytes(&v->effects) : view_net_effects(v, &net));
    struct effect e;
    uint32_t at = UINT32_MAX, i = 0;
    uint8_t member = 0;
    for (uint32_t p = 0; p < t->parts; p++) t->part[p].last_member = 0;
    while (effects_next(&r, &e) == 1) {
        if (change_boundary_member(&e)) {
            member = change_boundary_member(&e);
            continue;
        }
        uint16_t slot = e.op <= EFFECT_TRASH || e.op == EFFECT_NOTE ? be16_get(e.key.data) : e.slot;
        if (at != slot) i = transaction_part_of_slot(t, slot);
        at = slot;
        if (i == t->parts) return false;
        if (t->part[i].last_member != member)
            effects_note(&t->part[i].effects, BYTES(""), bytes_of(&member, 1));
        t->part[i].last_member = member;
        effect_copy(&t->part[i].effects, &e);
        t->state[i].writes = true;
    }
    return true;
}

/* Returns true if the first feed was created during the batch's evaluation. It would report only
 * the last of the members that wrote a key (G29). */
static bool lacks_notes(const struct transaction *t, const struct view *v)
{
    return !v->changes.notes && ring_derives_data(&t->node->ring);
}

bool transaction_set_writes(struct transaction *t, const struct view *v, bool is_batch)
{
    if (t->kind == TXN_KIND_INTERACTIVE || t->undeclared_keys) transaction_put_all_items(t);
    if ((is_batch && lacks_notes(t, v)) || !split_effects(t, v, is_batch)) {
        t->retryable = true;
        transaction_note_cause(t, CAUSE_ROUTE);
        transaction_event(t, TXN_EV_GIVE_UP, 0);
        return false;
    }
    buf_append_bytes(&t->publishing.messages, buf_bytes(&v->messages));
    /* One member's deletes must not pay for another's data. After a rejection, each runs alone. */
    if (t->allowed_on_full_disk && v->added)
        t->allowed_on_full_disk = !is_batch && !full_disk_rejects_effects(v);
    t->expired = v->counts.expired;
    t->log_ms = v->lifetime.log_ms;
    return true;
}

void transaction_add_uses(struct transaction *t, struct bytes uses)
{
    struct reader r = reader_of(uses);
    uint16_t slot;
    for (struct bytes entry; access_log_next(&r, &entry, &slot);) {
        uint32_t i = transaction_part_of_slot(t, slot);
        if (i < t->parts) access_log_append(&t->part[i].uses, entry);
    }
}

static bool fits(const struct transaction *t, const struct view *v)
{
    if (v->objids.next - WRITE_SET_TEMP_ID_MIN > TXN_OBJECTS_MAX) return false;
    for (uint32_t i = 0; i < t->parts; i++)
        if (t->part[i].effects.size + t->part[i].items.size + RECORD_SPARE >
            t->node->replicas.effects_max)
            return false;
    return true;
}

bool transaction_commit(struct transaction *t, const struct view *v)
{
    if (!fits(t, v)) return false;
    transaction_note_flush(t, v);
    transaction_event(t, TXN_EV_EVALUATED, 0);
    return true;
}
