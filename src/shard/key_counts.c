#include "shard/key_counts.h"
#include "base/assert.h"
#include "base/mem.h"
#include "shard/metadata.h"

/* The parts of a byte of `occupied`. A count that has reached its maximum stays there until the
 * leader's term ends. */
#define HAS_APPLIED_KEYS  0x80
#define PENDING_CREATIONS 0x7f

static size_t slot_count(const struct key_counts *t)
{
    return (size_t)(t->slot_hi - t->slot_lo);
}

static size_t page_count(size_t slots)
{
    return (slots + KEY_COUNTS_PAGE_SLOTS - 1) / KEY_COUNTS_PAGE_SLOTS;
}

static void free_pages(const struct key_counts *t, struct key_counts_db *d)
{
    for (size_t i = 0; d->page && i < page_count(slot_count(t)); i++) mem_free(d->page[i]);
    mem_free(d->page);
}

void key_counts_deinit(struct key_counts *t)
{
    for (uint8_t db = 0; db < t->dbs; db++) {
        free_pages(t, &t->db[db]);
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

static struct key_counts_slot *slot_at(const struct key_counts *t, struct key_counts_db *d,
                                       uint16_t slot)
{
    size_t at = (size_t)(slot - t->slot_lo);
    if (!d->page) d->page = mem_zalloc(page_count(slot_count(t)) * sizeof *d->page);
    struct key_counts_slot **page = &d->page[at / KEY_COUNTS_PAGE_SLOTS];
    if (!*page) *page = mem_zalloc(KEY_COUNTS_PAGE_SLOTS * sizeof **page);
    return &(*page)[at % KEY_COUNTS_PAGE_SLOTS];
}

/* The slots [lo, hi) of one page. `count` points at the counts of `lo`. */
struct slot_run {
    size_t lo, hi;
    struct key_counts_slot *count;
};

/* Moves `run` to the next slots from run->hi up to `end` that have a page. Returns false if there
 * are none. */
static inline bool next_run(const struct key_counts *t, const struct key_counts_db *d, size_t end,
                            struct slot_run *run)
{
    if (!d->page || run->hi >= end) return false;
    size_t i = (run->hi - t->slot_lo) / KEY_COUNTS_PAGE_SLOTS, pages = page_count(end - t->slot_lo);
    while (i < pages && !d->page[i]) i++;
    if (i == pages) return false;
    size_t first = t->slot_lo + i * KEY_COUNTS_PAGE_SLOTS;
    run->lo = first > run->hi ? first : run->hi;
    run->hi = first + KEY_COUNTS_PAGE_SLOTS < end ? first + KEY_COUNTS_PAGE_SLOTS : end;
    run->count = &d->page[i][run->lo - first];
    return true;
}

static void mask_occupied(const struct key_counts *t, struct key_counts_db *d, uint8_t mask)
{
    for (size_t i = 0; d->occupied && i < slot_count(t); i++) d->occupied[i] &= mask;
}

void key_counts_add(struct key_counts *t, struct key_count change, bool was_pending)
{
    struct key_counts_db *d = db_at(t, change.db);
    uint8_t *occupied = occupied_at(t, d, change.slot);
    struct key_counts_slot *s = slot_at(t, d, change.slot);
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
        free_pages(t, d);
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
    if ((*occupied & PENDING_CREATIONS) < PENDING_CREATIONS) ++*occupied;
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

static void resize_pages(const struct key_counts *t, struct key_counts_db *d, uint16_t slot_hi)
{
    size_t had = page_count(slot_count(t)), pages = page_count((size_t)(slot_hi - t->slot_lo));
    for (struct slot_run run = {.hi = slot_hi}; next_run(t, d, t->slot_hi, &run);) {
        for (struct key_counts_slot *s = run.count; s < run.count + (run.hi - run.lo); s++) {
            d->keys -= s->keys;
            d->bytes -= s->bytes;
            *s = (struct key_counts_slot){0};
        }
    }
    for (size_t i = pages; i < had; i++) mem_free(d->page[i]);
    d->page = mem_realloc(d->page, pages * sizeof *d->page);
    for (size_t i = had; i < pages; i++) d->page[i] = NULL;
}

void key_counts_resize(struct key_counts *t, uint16_t slot_hi)
{
    size_t had = (size_t)(t->slot_hi - t->slot_lo), slots = (size_t)(slot_hi - t->slot_lo);
    for (uint8_t db = 0; db < t->dbs; db++) {
        struct key_counts_db *d = &t->db[db];
        if (d->occupied) d->occupied = mem_realloc(d->occupied, slots);
        if (d->occupied && slots > had) memset(d->occupied + had, 0, slots - had);
        if (d->page) resize_pages(t, d, slot_hi);
    }
    t->slot_hi = slot_hi;
}

void key_counts_encode(const struct key_counts *t, uint16_t lo, uint16_t hi, struct buf *out)
{
    for (uint8_t db = 0; db < t->dbs; db++) {
        for (struct slot_run run = {.hi = lo}; next_run(t, &t->db[db], hi, &run);) {
            for (size_t slot = run.lo; slot < run.hi; slot++) {
                struct key_counts_slot s = run.count[slot - run.lo];
                if (s.keys > 0 || (!s.keys && s.bytes))
                    shard_record_encode_count(
                        out, (struct key_count){(uint16_t)slot, db, s.keys, s.bytes});
            }
        }
    }
}

int64_t key_counts_sum(const struct key_counts *t, uint16_t lo, uint16_t hi)
{
    int64_t sum = 0;
    for (uint8_t db = 0; db < t->dbs; db++)
        for (struct slot_run run = {.hi = lo}; next_run(t, &t->db[db], hi, &run);)
            for (size_t i = 0; i < run.hi - run.lo; i++) sum += run.count[i].keys;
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
