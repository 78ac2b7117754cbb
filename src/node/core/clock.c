#include "node/core/clock.h"
#include "base/mutant.h"

void clock_init(struct clock *c, int64_t boot_ms, int64_t wall_ms)
{
    *c = (struct clock){.offset_ms = wall_ms - boot_ms};
}

static bool near(int64_t a, int64_t b)
{
    return a - b <= CLOCK_STEP_MS && b - a <= CLOCK_STEP_MS;
}

static void update_offset(struct clock *c, int64_t boot_ms, int64_t offset_ms)
{
    if (near(offset_ms, c->offset_ms) || MUTANT(wall_clock)) {
        c->offset_ms = offset_ms;
        c->jumped = false;
        return;
    }
    if (!c->jumped || !near(offset_ms, c->jump_offset_ms)) {
        c->jumped = true;
        c->jumped_at_ms = boot_ms;
    }
    c->jump_offset_ms = offset_ms;
    if (boot_ms - c->jumped_at_ms < CLOCK_JUMP_CONFIRM_MS) return;
    c->offset_ms = offset_ms;
    c->jumped = false;
}

int64_t clock_correction_ms(const struct clock *c)
{
    int64_t ahead_ms = c->offset_ms - c->median_offset_ms;
    if (!c->has_median || MUTANT(wall_clock)) return 0;
    if (ahead_ms > CLOCK_SKEW_MAX_MS) return ahead_ms - CLOCK_SKEW_MAX_MS;
    return ahead_ms < -CLOCK_SKEW_MAX_MS ? ahead_ms + CLOCK_SKEW_MAX_MS : 0;
}

int64_t clock_read(struct clock *c, int64_t boot_ms, int64_t wall_ms)
{
    update_offset(c, boot_ms, wall_ms - boot_ms);
    return boot_ms + c->offset_ms - clock_correction_ms(c);
}

void clock_update_median(struct clock *c, int64_t *offset_ms, uint32_t count)
{
    c->has_median = count > 0;
    if (!count) return;
    offset_ms[count++] = c->offset_ms;
    for (uint32_t i = 1; i < count; i++) { /* insertion sort: a few dozen nodes at most */
        int64_t v = offset_ms[i];
        uint32_t at = i;
        for (; at && offset_ms[at - 1] > v; at--) offset_ms[at] = offset_ms[at - 1];
        offset_ms[at] = v;
    }
    c->median_offset_ms = offset_ms[(count - 1) / 2];
}
