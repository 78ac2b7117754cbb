#include "shard/key_counts.h"
#include "base/assert.h"
#include "base/mem.h"
#include "shard/metadata.h"

void key_counts_deinit(struct key_counts *t)
{
    key_counts_wipe(t, UINT64_MAX, false);
    mem_free(t->db);
}

static struct key_counts_db *db_at(struct key_counts *t, uint8_t db)
{
    if (db >= t->dbs) t->db = mem_realloc(t->db, (db + 1u) * sizeof *t->db);
    while (db >= t->dbs) t->db[t->dbs++] = (struct key_counts_db){0};
    return &t->db[db];
}

void key_counts_add(struct key_counts *t, struct key_count change, bool was_pending)
{
    struct key_counts_db *d = db_at(t, change.db);
    ASSERT(change.slot >= t->slot_lo && change.slot < t->slot_hi);
    if (!d->slot) d->slot = mem_zalloc((size_t)(t->slot_hi - t->slot_lo) * sizeof *d->slot);
    struct key_counts_slot *s = &d->slot[change.slot - t->slot_lo];
    s->keys += change.keys, s->bytes += change.bytes;
    d->keys += change.keys, d->bytes += change.bytes;
    if (was_pending) d->pending -= change.keys, d->pending_bytes -= change.bytes;
}

void key_counts_wipe(struct key_counts *t, uint64_t dbs, bool was_pending)
{
    for (uint8_t db = 0; db < t->dbs; db++) {
        struct key_counts_db *d = &t->db[db];
        if (!(dbs >> db & 1)) continue;
        mem_free(d->slot);
        *d = (struct key_counts_db){.pending = d->pending + (was_pending ? d->keys : 0),
                                    .pending_bytes =
                                        d->pending_bytes + (was_pending ? d->bytes : 0)};
    }
}

void key_counts_add_pending(struct key_counts *t, struct key_count change)
{
    struct key_counts_db *d = db_at(t, change.db);
    d->pending += change.keys, d->pending_bytes += change.bytes;
}

void key_counts_wipe_pending(struct key_counts *t, uint64_t dbs)
{
    for (uint8_t db = 0; db < t->dbs; db++) {
        if (!(dbs >> db & 1)) continue;
        t->db[db].pending = -t->db[db].keys;
        t->db[db].pending_bytes = -t->db[db].bytes;
    }
}

void key_counts_drop_pending(struct key_counts *t)
{
    for (uint8_t db = 0; db < t->dbs; db++) t->db[db].pending = t->db[db].pending_bytes = 0;
}

void key_counts_resize(struct key_counts *t, uint16_t slot_hi)
{
    size_t had = (size_t)(t->slot_hi - t->slot_lo), slots = (size_t)(slot_hi - t->slot_lo);
    for (uint8_t db = 0; db < t->dbs; db++) {
        struct key_counts_db *d = &t->db[db];
        if (!d->slot) continue;
        for (size_t i = slots; i < had; i++)
            d->keys -= d->slot[i].keys, d->bytes -= d->slot[i].bytes;
        d->slot = mem_realloc(d->slot, slots * sizeof *d->slot);
        for (size_t i = had; i < slots; i++) d->slot[i] = (struct key_counts_slot){0};
    }
    t->slot_hi = slot_hi;
}

/* The highest database always gets a count, even if it is 0, so that key_counts_is_mixed survives
 * decoding. */
void key_counts_encode(const struct key_counts *t, uint16_t lo, uint16_t hi, struct buf *out)
{
    for (uint8_t db = 0; db < t->dbs; db++) {
        size_t before = out->size;
        for (uint16_t slot = lo; t->db[db].slot && slot < hi; slot++) {
            struct key_counts_slot s = t->db[db].slot[slot - t->slot_lo];
            if (s.keys > 0 || (!s.keys && s.bytes))
                shard_record_encode_count(out, (struct key_count){slot, db, s.keys, s.bytes});
        }
        if (db && db + 1 == t->dbs && out->size == before)
            shard_record_encode_count(out, (struct key_count){.slot = lo, .db = db});
    }
}

int64_t key_counts_sum(const struct key_counts *t, uint16_t lo, uint16_t hi)
{
    int64_t sum = 0;
    for (uint8_t db = 0; db < t->dbs; db++) {
        const struct key_counts_slot *s = t->db[db].slot;
        for (int slot = lo; s && slot < hi; slot++) sum += s[slot - t->slot_lo].keys;
    }
    return sum;
}
