/* Finds how the size or the load of a group is distributed over its hash slots (layout.h). */
#include "ring/layout.h"

struct layout_peak layout_peak_measure(uint16_t lo, uint16_t hi, layout_weigh_fn *weigh, void *ctx)
{
    struct layout_peak p = {.amount = weigh(ctx, lo, hi), .slot_lo = lo, .slot_hi = hi};
    if (!p.amount) return (struct layout_peak){0};
    /* Bisection: the slots below `median` weigh `below`, which is at most half of the amount. */
    uint64_t below = 0;
    p.median = lo;
    for (uint16_t end = hi; end - p.median > 1;) {
        uint16_t middle = (uint16_t)((p.median + end) / 2);
        uint64_t weight = weigh(ctx, lo, middle);
        if (weight > p.amount / 2)
            end = middle;
        else
            p.median = middle, below = weight;
    }
    uint64_t own = weigh(ctx, p.median, (uint16_t)(p.median + 1));
    p.median_percent = (uint8_t)(own < p.amount ? own * 100 / p.amount : 100);
    bool goes_left = p.median == lo || (p.median + 1 < hi && 2 * below + own < p.amount);
    p.split_at = (uint16_t)(p.median + goes_left);
    return p;
}

bool layout_peak_is_divisible(const struct layout_peak *p)
{
    return p->slot_lo < p->split_at && p->split_at < p->slot_hi && p->median_percent <= 50;
}
