#include "shard/key_counts.h"
#include "base/assert.h"
#include "base/mem.h"
#include "base/mutant.h"
#include "shard/metadata.h"

/* The parts of a byte of `occupied`. A count that has reached its maximum stays there until the
 * leader's term ends. */
#define HAS_APPLIED_KEYS  0x80
#define PENDING_CREATIONS 0x7f

static size_t slot_count(const struct key_counts *t)
{
    return (size_t)(t->slot_hi - t->slot_lo);
}

void key_counts_deinit(struct key_counts *t)
{
    for (uint8_t db = 0; db < t->dbs; db++) {
        mem_free(t->db[db].slot);
        mem_free(t->db[db].occupied);
    }
    mem_free(t->db);
}

static struct key_counts_db *db_at(struct key_counts *t, uint8_t db)
{
    if (db >= t->dbs) t->db = mem_realloc(t->db, (db + 1u) * sizeof *t->db);
    while (db >= t->dbs) t->db[t->dbs++] = (struct key_counts_db){0};
    return &t->db[db];
}

static uint8_t *occupied_at(const struct key_counts *t, struct key_counts_db *d, uint16_t slot)
{
    ASSERT(slot >= t->slot_lo && slot < t->slot_hi);
    if (!d->occupied) d->occupied = mem_zalloc(slot_count(t));
    return &d->occupied[slot - t->slot_lo];
}

static void mask_occupied(const struct key_counts *t, struct key_counts_db *d, uint8_t mask)
{
    for (size_t i = 0; d->occupied && i < slot_count(t); i++) d->occupied[i] &= mask;
}

void key_counts_add(struct key_counts *t, struct key_count change, bool was_pending)
{
    struct key_counts_db *d = db_at(t, change.db);
    uint8_t *occupied = occupied_at(t, d, change.slot);
    if (!d->slot) d->slot = mem_zalloc(slot_count(t) * sizeof *d->slot);
    struct key_counts_slot *s = &d->slot[change.slot - t->slot_lo];
    uint8_t creations = *occupied & PENDING_CREATIONS;
    s->keys += change.keys;
    s->bytes += change.bytes;
    d->keys += change.keys;
    d->bytes += change.bytes;
    if (was_pending) {
        d->pending -= change.keys;
        d->pending_bytes -= change.bytes;
        if (change.keys > 0 && creations && creations < PENDING_CREATIONS) creations--;
    }
    *occupied = creations | (s->keys > 0 ? HAS_APPLIED_KEYS : 0);
}

void key_counts_wipe(struct key_counts *t, uint64_t dbs, bool was_pending)
{
    for (uint8_t db = 0; db < t->dbs; db++) {
        struct key_counts_db *d = &t->db[db];
        if (!(dbs >> db & 1)) continue;
        mem_free(d->slot);
        mask_occupied(t, d, PENDING_CREATIONS);
        *d =
            (struct key_counts_db){.pending = d->pending + (was_pending ? d->keys : 0),
                                   .pending_bytes = d->pending_bytes + (was_pending ? d->bytes : 0),
                                   .occupied = d->occupied};
    }
}

void key_counts_add_pending(struct key_counts *t, struct key_count change)
{
    struct key_counts_db *d = db_at(t, change.db);
    d->pending += change.keys;
    d->pending_bytes += change.bytes;
    if (change.keys <= 0 || change.slot < t->slot_lo || change.slot >= t->slot_hi) return;
    uint8_t *occupied = occupied_at(t, d, change.slot);
    if ((*occupied & PENDING_CREATIONS) < PENDING_CREATIONS && !MUTANT(scan_misses_pending_key))
        ++*occupied;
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
    for (uint8_t db = 0; db < t->dbs; db++) {
        t->db[db].pending = t->db[db].pending_bytes = 0;
        mask_occupied(t, &t->db[db], HAS_APPLIED_KEYS);
    }
}

void key_counts_resize(struct key_counts *t, uint16_t slot_hi)
{
    size_t had = (size_t)(t->slot_hi - t->slot_lo), slots = (size_t)(slot_hi - t->slot_lo);
    for (uint8_t db = 0; db < t->dbs; db++) {
        struct key_counts_db *d = &t->db[db];
        if (d->occupied) d->occupied = mem_realloc(d->occupied, slots);
        if (d->occupied && slots > had) memset(d->occupied + had, 0, slots - had);
        if (!d->slot) continue;
        for (size_t i = slots; i < had; i++)
            d->keys -= d->slot[i].keys, d->bytes -= d->slot[i].bytes;
        d->slot = mem_realloc(d->slot, slots * sizeof *d->slot);
        for (size_t i = had; i < slots; i++) d->slot[i] = (struct key_counts_slot){0};
    }
    t->slot_hi = slot_hi;
}

void key_counts_encode(const struct key_counts *t, uint16_t lo, uint16_t hi, struct buf *out)
{
    for (uint8_t db = 0; db < t->dbs; db++) {
        for (uint16_t slot = lo; t->db[db].slot && slot < hi; slot++) {
            struct key_counts_slot s = t->db[db].slot[slot - t->slot_lo];
            if (s.keys > 0 || (!s.keys && s.bytes))
                shard_record_encode_count(out, (struct key_count){slot, db, s.keys, s.bytes});
        }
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

void occupancy_copy(struct occupancy *o, const struct key_counts *t, uint64_t dbs)
{
    buf_clear(&o->bytes);
    *o = (struct occupancy){.dbs = dbs, .slots = slot_count(t), .bytes = o->bytes};
    for (uint8_t db = 0; db < t->dbs; db++) {
        if (!(dbs >> db & 1) || !t->db[db].occupied) continue;
        o->nonempty_dbs |= 1ull << db;
        buf_append(&o->bytes, t->db[db].occupied, o->slots);
    }
}

bool occupancy_get(const struct occupancy *o, uint8_t db, const uint8_t **slots)
{
    size_t before = (size_t)__builtin_popcountll(o->nonempty_dbs & ((1ull << db) - 1));
    *slots = o->nonempty_dbs >> db & 1 ? o->bytes.data + before * o->slots : NULL;
    return o->dbs >> db & 1;
}
