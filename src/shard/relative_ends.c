#include "shard/relative_ends.h"
#include "base/assert.h"
#include "base/mem.h"
#include "ring/slot.h"

#include <stdatomic.h>
#include <stdckdint.h>

constexpr uint64_t WORDS = 1 << 17; /* 1 MiB, in which the remainders repeat after 2.3 hours */

enum : uint8_t { IN_THIS_PASS = 1, IN_NEXT_PASS = 2 };

struct time_set {
    _Atomic int64_t last_ms;
    _Atomic uint64_t word[WORDS];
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

static void set_add(struct time_set *s, int64_t ms)
{
    s->word[(uint64_t)ms / 64 % WORDS] |= UINT64_C(1) << (uint64_t)ms % 64;
    for (int64_t last_ms = s->last_ms; last_ms < ms;)
        if (atomic_compare_exchange_weak(&s->last_ms, &last_ms, ms)) break;
}

static const struct time_set *earlier_set(const struct relative_ends *e)
{
    ASSERT(relative_ends_is_moving(e));
    return &e->set[!(e->state & 1)];
}

/* A transaction that began before the step still counts from the earlier time. */
void relative_ends_note(struct relative_ends *e, int64_t base_ms, int64_t end_ms)
{
    if (!e || end_ms <= base_ms) return;
    uint64_t state = e->state;
    set_add(&e->set[(state & 1) ^ (base_ms < (int64_t)(state >> 1))], end_ms);
}

void relative_ends_note_copy(struct relative_ends *e, uint16_t from_slot, uint16_t to_slot)
{
    if (e && e->slot[from_slot]) e->slot[to_slot] |= IN_NEXT_PASS;
}

void relative_ends_begin_move(struct relative_ends *e, int64_t from_ms, int64_t to_ms,
                              int64_t all_before_ms)
{
    ASSERT(!relative_ends_is_moving(e) && 0 <= from_ms && from_ms < to_ms);
    uint64_t next = !e->state;
    e->step_ms = to_ms - from_ms;
    e->all_before_ms = all_before_ms;
    if (e->set[next].last_ms)
        for (uint64_t i = 0; i < WORDS; i++)
            atomic_store_explicit(&e->set[next].word[i], 0, memory_order_relaxed);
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

bool relative_ends_must_move(const struct relative_ends *e, int64_t ms)
{
    const struct time_set *s = earlier_set(e);
    if (ms < e->all_before_ms) return true;
    return ms <= s->last_ms && s->word[(uint64_t)ms / 64 % WORDS] >> (uint64_t)ms % 64 & 1;
}

int64_t relative_ends_step_ms(const struct relative_ends *e)
{
    return e->step_ms;
}

int64_t relative_ends_move(struct relative_ends *e, int64_t ms)
{
    if (ckd_add(&ms, ms, e->step_ms)) ms = INT64_MAX;
    set_add(&e->set[e->state & 1], ms);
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
