#include "shard/relative_ends.h"
#include "base/assert.h"
#include "base/mem.h"
#include "ring/slot.h"

#include <stdatomic.h>
#include <stdckdint.h>

constexpr size_t BUCKET_RECORDS = 16;
constexpr size_t RECORDS = 1 << 18; /* 2 MiB; buckets begin to overflow at about 100,000 */

enum : uint8_t { IN_THIS_PASS = 1, IN_NEXT_PASS = 2 };

struct time_set {
    _Atomic int64_t last_ms;
    /* The upper half of a record is the time in seconds, and the lower a hash. 0 is free. */
    _Atomic uint64_t record[RECORDS];
};

struct relative_ends {
    /* One set has the times by the present clock, and the other those from before the step. */
    struct time_set set[2];
    /* Bit 0 is the index of the present set. During a move, the other bits are the time just after
     * the step. Other threads must read both at once. */
    _Atomic uint64_t state;
    int64_t step_ms, all_before_ms;
    _Atomic uint8_t slot[SLOT_COUNT];
};

struct relative_ends *relative_ends_new(void)
{
    return mem_zalloc(sizeof(struct relative_ends));
}

struct fingerprint {
    size_t first; /* the index of its bucket's first record */
    uint64_t record;
};

/* Returns the lowest record of the second that contains `ms`. */
static uint64_t second_of(int64_t ms)
{
    uint64_t s = (uint64_t)ms / 1000;
    return (s < UINT32_MAX ? s : UINT32_MAX) << 32;
}

static struct fingerprint fingerprint_of(uint64_t name, int64_t ms)
{
    uint64_t hash = hash_mix(name ^ hash_mix((uint64_t)ms));
    return (struct fingerprint){(hash >> 32) * BUCKET_RECORDS % RECORDS,
                                second_of(ms) | (uint32_t)hash | 1};
}

static bool set_has(const struct time_set *s, uint64_t name, int64_t ms)
{
    struct fingerprint f = fingerprint_of(name, ms);
    for (size_t i = f.first; i < f.first + BUCKET_RECORDS; i++)
        if (s->record[i] == f.record) return true;
    return false;
}

static void set_remove(struct time_set *s, uint64_t name, int64_t ms)
{
    if (ms > s->last_ms) return;
    struct fingerprint f = fingerprint_of(name, ms);
    for (size_t i = f.first; i < f.first + BUCKET_RECORDS; i++) {
        uint64_t record = s->record[i];
        if (record == f.record) atomic_compare_exchange_strong(&s->record[i], &record, 0);
    }
}

/* Replaces a record that is free or has passed, or else the latest one, so that locks have priority
 * over a cache. Returns false if another thread has interfered. */
static bool set_try_add(struct time_set *s, struct fingerprint f, int64_t now_ms)
{
    size_t at = RECORDS;
    uint64_t replaced = f.record;
    for (size_t i = f.first; i < f.first + BUCKET_RECORDS; i++) {
        uint64_t record = s->record[i];
        if (record == f.record) return true;
        bool is_free = record <= second_of(now_ms);
        if (!is_free && record < replaced) continue;
        at = i;
        replaced = record;
        if (is_free) break;
    }
    return at == RECORDS || atomic_compare_exchange_strong(&s->record[at], &replaced, f.record);
}

static void set_add(struct time_set *s, uint64_t name, int64_t now_ms, int64_t ms)
{
    while (!set_try_add(s, fingerprint_of(name, ms), now_ms)) continue;
    for (int64_t last_ms = s->last_ms; last_ms < ms;)
        if (atomic_compare_exchange_weak(&s->last_ms, &last_ms, ms)) break;
}

static const struct time_set *earlier_set(const struct relative_ends *e)
{
    ASSERT(relative_ends_is_moving(e));
    return &e->set[!(e->state & 1)];
}

/* A transaction that began before the step still counts from the earlier time. */
void relative_ends_note(struct relative_ends *e, uint64_t name, int64_t base_ms, int64_t end_ms)
{
    if (end_ms <= base_ms) return;
    uint64_t state = e->state;
    set_add(&e->set[(state & 1) ^ (base_ms < (int64_t)(state >> 1))], name, base_ms, end_ms);
}

void relative_ends_note_absolute(struct relative_ends *e, uint64_t name, int64_t end_ms)
{
    for (size_t i = 0; i < 2; i++) set_remove(&e->set[i], name, end_ms);
}

void relative_ends_note_alias(struct relative_ends *e, uint64_t from, uint64_t to, int64_t now_ms,
                              int64_t end_ms)
{
    for (size_t i = 0; i < 2; i++)
        if (set_has(&e->set[i], from, end_ms))
            set_add(&e->set[i], to, now_ms, end_ms);
        else
            set_remove(&e->set[i], to, end_ms);
}

void relative_ends_note_copy(struct relative_ends *e, uint16_t from_slot, uint16_t to_slot)
{
    if (e->slot[from_slot]) e->slot[to_slot] |= IN_NEXT_PASS;
}

void relative_ends_begin_move(struct relative_ends *e, int64_t from_ms, int64_t to_ms,
                              int64_t all_before_ms)
{
    ASSERT(!relative_ends_is_moving(e) && 0 <= from_ms && from_ms < to_ms);
    uint64_t next = !e->state;
    e->step_ms = to_ms - from_ms;
    e->all_before_ms = all_before_ms;
    if (e->set[next].last_ms)
        for (uint64_t i = 0; i < RECORDS; i++)
            atomic_store_explicit(&e->set[next].record[i], 0, memory_order_relaxed);
    e->set[next].last_ms = 0;
    for (uint32_t i = 0; i < SLOT_COUNT; i++) e->slot[i] = IN_NEXT_PASS;
    e->state = (uint64_t)to_ms << 1 | next;
}

void relative_ends_end_move(struct relative_ends *e)
{
    e->state &= 1;
}

bool relative_ends_is_moving(const struct relative_ends *e)
{
    return e && e->state > 1;
}

int64_t relative_ends_last_ms(const struct relative_ends *e)
{
    int64_t last_ms = earlier_set(e)->last_ms;
    return last_ms < e->all_before_ms ? e->all_before_ms - 1 : last_ms;
}

bool relative_ends_must_move(const struct relative_ends *e, uint64_t name, int64_t ms)
{
    return ms < e->all_before_ms || set_has(earlier_set(e), name, ms);
}

int64_t relative_ends_step_ms(const struct relative_ends *e)
{
    return e->step_ms;
}

int64_t relative_ends_move(struct relative_ends *e, uint64_t name, int64_t ms)
{
    if (ckd_add(&ms, ms, e->step_ms)) ms = INT64_MAX;
    set_add(&e->set[e->state & 1], name, 0, ms);
    return ms;
}

bool relative_ends_begin_pass(struct relative_ends *e)
{
    bool is_needed = false;
    for (uint32_t i = 0; i < SLOT_COUNT; i++) {
        if (!e->slot[i]) continue;
        e->slot[i] = IN_THIS_PASS;
        is_needed = true;
    }
    return is_needed;
}

bool relative_ends_is_in_pass(const struct relative_ends *e, uint16_t slot)
{
    return e->slot[slot] & IN_THIS_PASS;
}

void relative_ends_finish_slot(struct relative_ends *e, uint16_t slot)
{
    e->slot[slot] &= (uint8_t)~IN_THIS_PASS;
}
