#include "shard/key_counts.h"
#include "base/assert.h"
#include "base/mem.h"
#include "shard/metadata.h"

void tally_deinit(struct tally *t)
{
    tally_wipe(t, false);
    mem_free(t->db);
}

static struct tally_db *db_at(struct tally *t, uint8_t db)
{
    if (db >= t->dbs) t->db = mem_realloc(t->db, (db + 1u) * sizeof *t->db);
    while (db >= t->dbs) t->db[t->dbs++] = (struct tally_db){0};
    return &t->db[db];
}

void tally_add(struct tally *t, uint8_t db, uint16_t slot, int64_t delta, bool own)
{
    struct tally_db *d = db_at(t, db);
    ASSERT(slot >= t->slot_lo && slot < t->slot_hi);
    if (!d->slot) d->slot = mem_zalloc((size_t)(t->slot_hi - t->slot_lo) * sizeof *d->slot);
    d->slot[slot - t->slot_lo] += delta;
    d->keys += delta;
    if (own) d->pending -= delta;
}

void tally_wipe(struct tally *t, bool own)
{
    for (uint8_t db = 0; db < t->dbs; db++) {
        struct tally_db *d = &t->db[db];
        mem_free(d->slot);
        *d = (struct tally_db){.pending = d->pending + (own ? d->keys : 0)};
    }
}

void tally_pend(struct tally *t, uint8_t db, int64_t delta)
{
    db_at(t, db)->pending += delta;
}

void tally_pend_wipe(struct tally *t)
{
    for (uint8_t db = 0; db < t->dbs; db++) t->db[db].pending = -t->db[db].keys;
}

void tally_forget_pending(struct tally *t)
{
    for (uint8_t db = 0; db < t->dbs; db++) t->db[db].pending = 0;
}

void tally_resize(struct tally *t, uint16_t slot_hi)
{
    size_t had = (size_t)(t->slot_hi - t->slot_lo), slots = (size_t)(slot_hi - t->slot_lo);
    for (uint8_t db = 0; db < t->dbs; db++) {
        struct tally_db *d = &t->db[db];
        if (!d->slot) continue;
        for (size_t i = slots; i < had; i++) d->keys -= d->slot[i];
        d->slot = mem_realloc(d->slot, slots * sizeof *d->slot);
        for (size_t i = had; i < slots; i++) d->slot[i] = 0;
    }
    t->slot_hi = slot_hi;
}

/* The last database has a count, if only of 0: whoever reads them knows that the group is mixed. */
void tally_encode(const struct tally *t, uint16_t lo, uint16_t hi, struct buf *out)
{
    for (uint8_t db = 0; db < t->dbs; db++) {
        size_t before = out->size;
        for (uint16_t slot = lo; t->db[db].slot && slot < hi; slot++) {
            int64_t keys = t->db[db].slot[slot - t->slot_lo];
            if (keys > 0) birth_encode_count(out, (struct birth_count){slot, db, (uint64_t)keys});
        }
        if (db && db + 1 == t->dbs && out->size == before)
            birth_encode_count(out, (struct birth_count){lo, db, 0});
    }
}

int64_t tally_sum(const struct tally *t, uint16_t lo, uint16_t hi)
{
    int64_t sum = 0;
    for (uint8_t db = 0; db < t->dbs; db++) {
        const int64_t *keys = t->db[db].slot;
        for (int slot = lo; keys && slot < hi; slot++) sum += keys[slot - t->slot_lo];
    }
    return sum;
}
