/* Deadlines in a binary heap. An alarm is a part of whatever waits, which clears it before it is
 * freed. Times are the caller's. Setting and clearing take O(log n); of equal times the order
 * depends on the history of calls alone. */
#ifndef SYNOD_BASE_TIMER_H
#define SYNOD_BASE_TIMER_H

#include <stdint.h>

struct alarm {
    void (*ring)(struct alarm *a); /* it is not set any more, and may be set again */
    uint64_t at;
    uint32_t place; /* in the heap; 0: not set */
};

struct alarms {          /* {0} is empty */
    struct alarm **heap; /* from [1] on */
    uint32_t count, capacity;
    uint64_t soonest; /* that one may be set to */
};

/* It rings at `at`, or sooner if it was set to. UINT64_MAX: never. */
void alarm_set(struct alarms *all, struct alarm *a, uint64_t at);
void alarm_clear(struct alarms *all, struct alarm *a);
/* Rings those that are due, `most` at most. What they set waits for a later `now`. */
void alarms_ring(struct alarms *all, uint64_t now, uint32_t most);
static inline uint64_t alarms_next(const struct alarms *all)
{
    return all->count ? all->heap[1]->at : UINT64_MAX;
}
void alarms_deinit(struct alarms *all);

#endif
