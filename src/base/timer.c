#include "base/timer.h"
#include "base/assert.h"
#include "base/mem.h"

static void put(struct alarms *all, struct alarm *a, uint32_t place)
{
    all->heap[place] = a;
    a->place = place;
}

/* From a place that is free, up or down to where it belongs. */
static void sift(struct alarms *all, struct alarm *a, uint32_t place)
{
    struct alarm **heap = all->heap;
    for (; place > 1 && heap[place / 2]->at > a->at; place /= 2) put(all, heap[place / 2], place);
    for (uint32_t child; (child = 2 * place) <= all->count; place = child) {
        if (child < all->count && heap[child + 1]->at < heap[child]->at) child++;
        if (heap[child]->at >= a->at) break;
        put(all, heap[child], place);
    }
    put(all, a, place);
}

void alarm_set(struct alarms *all, struct alarm *a, uint64_t at)
{
    if (at < all->soonest) at = all->soonest;
    if (at >= (a->place ? a->at : UINT64_MAX)) return;
    if (all->count + 1 >= all->capacity) {
        all->capacity = all->capacity ? 2 * all->capacity : 64;
        all->heap = mem_realloc(all->heap, all->capacity * sizeof *all->heap);
    }
    a->at = at;
    sift(all, a, a->place ? a->place : ++all->count);
}

void alarm_clear(struct alarms *all, struct alarm *a)
{
    if (!a->place) return;
    ASSERT(all->heap[a->place] == a);
    struct alarm *last = all->heap[all->count--];
    if (last != a) sift(all, last, a->place);
    a->place = 0;
}

void alarms_ring(struct alarms *all, uint64_t now, uint32_t most)
{
    all->soonest = now + 1;
    for (; most && alarms_next(all) <= now; most--) {
        struct alarm *a = all->heap[1];
        alarm_clear(all, a);
        a->ring(a);
    }
    all->soonest = 0;
}

void alarms_deinit(struct alarms *all)
{
    mem_free(all->heap);
    *all = (struct alarms){0};
}
