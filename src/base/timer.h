/* One-shot timers, kept in a binary heap ordered by deadline.
 *
 * A timer is embedded in the object that waits for it, and must be cancelled before that object is
 * freed. The caller supplies all times, in any unit. Setting and cancelling take O(log n). Timers
 * with equal deadlines fire in an order that depends only on the sequence of calls. Not
 * thread-safe. */
#ifndef SYNOD_BASE_TIMER_H
#define SYNOD_BASE_TIMER_H

#include <stdint.h>

struct timer {
    /* The callback that runs when the timer expires. The timer is then no longer set and may be set
     * again. */
    void (*fire)(struct timer *timer);
    uint64_t at;
    uint32_t heap_index; /* 0 if the timer is not set */
};

struct timer_heap {      /* {0} is an empty heap */
    struct timer **heap; /* indexed from 1 */
    uint32_t count, capacity;
    uint64_t earliest_allowed; /* timer_set raises earlier deadlines to this time */
};

/* Makes the timer fire at `at`. If the timer is already set to an earlier time, it keeps that time.
 * An `at` of UINT64_MAX has no effect. */
void timer_set(struct timer_heap *timers, struct timer *timer, uint64_t at);
/* Cancels the timer. Does nothing if the timer is not set. */
void timer_cancel(struct timer_heap *timers, struct timer *timer);
/* Fires at most `count_max` of the timers that are due at `now`. A timer that a callback sets fires
 * only in a call with a later `now`. */
void timer_heap_fire(struct timer_heap *timers, uint64_t now, uint32_t count_max);
/* Returns the earliest deadline, or UINT64_MAX if no timer is set. */
static inline uint64_t timer_heap_next(const struct timer_heap *timers)
{
    return timers->count ? timers->heap[1]->at : UINT64_MAX;
}
void timer_heap_deinit(struct timer_heap *timers);

#endif
