#include "base/timer.h"
#include "base/assert.h"
#include "base/mem.h"

static void heap_put(struct timer_heap *timers, struct timer *timer, uint32_t index)
{
    timers->heap[index] = timer;
    timer->heap_index = index;
}

/* Inserts the timer at the free heap position `index`, sifting it up or down as needed. */
static void sift(struct timer_heap *timers, struct timer *timer, uint32_t index)
{
    struct timer **heap = timers->heap;
    for (; index > 1 && heap[index / 2]->at > timer->at; index /= 2)
        heap_put(timers, heap[index / 2], index);
    for (uint32_t child; (child = 2 * index) <= timers->count; index = child) {
        if (child < timers->count && heap[child + 1]->at < heap[child]->at) child++;
        if (heap[child]->at >= timer->at) break;
        heap_put(timers, heap[child], index);
    }
    heap_put(timers, timer, index);
}

void timer_set(struct timer_heap *timers, struct timer *timer, uint64_t at)
{
    if (at < timers->earliest_allowed) at = timers->earliest_allowed;
    if (at >= (timer->heap_index ? timer->at : UINT64_MAX)) return;
    if (timers->count + 1 >= timers->capacity) {
        timers->capacity = timers->capacity ? 2 * timers->capacity : 64;
        timers->heap = mem_realloc(timers->heap, timers->capacity * sizeof *timers->heap);
    }
    timer->at = at;
    sift(timers, timer, timer->heap_index ? timer->heap_index : ++timers->count);
}

void timer_cancel(struct timer_heap *timers, struct timer *timer)
{
    if (!timer->heap_index) return;
    ASSERT(timers->heap[timer->heap_index] == timer);
    struct timer *last = timers->heap[timers->count--];
    if (last != timer) sift(timers, last, timer->heap_index);
    timer->heap_index = 0;
}

void timer_heap_fire(struct timer_heap *timers, uint64_t now, uint32_t count_max)
{
    timers->earliest_allowed = now + 1;
    for (; count_max && timer_heap_next(timers) <= now; count_max--) {
        struct timer *timer = timers->heap[1];
        timer_cancel(timers, timer);
        timer->fire(timer);
    }
    timers->earliest_allowed = 0;
}

void timer_heap_deinit(struct timer_heap *timers)
{
    mem_free(timers->heap);
    *timers = (struct timer_heap){0};
}
