/* Deadlines in a binary heap. An alarm is a part of whatever waits, which clears it before it is
 * freed. Times are the caller's. Setting and clearing take O(log n); of equal times the order
 * depends on the history of calls alone. */
#ifndef SYNOD_BASE_TIMER_H
#define SYNOD_BASE_TIMER_H

#include <stdint.h>

struct timer {
    void (*fire)(struct timer *timer); /* it is not set any more, and may be set again */
    uint64_t at;
    uint32_t heap_index; /* in the heap; 0: not set */
};

struct timer_heap {      /* {0} is empty */
    struct timer **heap; /* from [1] on */
    uint32_t count, capacity;
    uint64_t earliest_allowed; /* that one may be set to */
};

/* It rings at `at`, or sooner if it was set to. UINT64_MAX: never. */
void timer_set(struct timer_heap *timers, struct timer *timer, uint64_t at);
void timer_cancel(struct timer_heap *timers, struct timer *timer);
/* Rings those that are due, `most` at most. What they set waits for a later `now`. */
void timer_heap_fire(struct timer_heap *timers, uint64_t now, uint32_t count_max);
static inline uint64_t timer_heap_next(const struct timer_heap *timers)
{
    return timers->count ? timers->heap[1]->at : UINT64_MAX;
}
void timer_heap_deinit(struct timer_heap *timers);

#endif
