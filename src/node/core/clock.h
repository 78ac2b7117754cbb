/* The time of day that this node goes by. Keys expire by it and tokens are forgotten by it, and
 * what is gone is gone: so one wall clock that is wrong, for a second or for good, must not decide
 * alone.
 *
 * Against its own clock a node trusts the time since boot, which never jumps: the time of day runs
 * along with it, and a jump of the wall clock counts only once it has lasted for CLOCK_LASTS_MS.
 * Against the others' it is never more than CLOCK_APART_MS away from what a majority of the nodes
 * say: half of them with the one in the middle are that late at least. Of an even number the
 * earlier of the two in the middle counts: keys that live longer do less harm than keys that are
 * gone.
 *
 * A clock is kept as its offset: time of day less time since boot here, in ms. Pure. */
#ifndef SYNOD_NODE_CORE_CLOCK_H
#define SYNOD_NODE_CORE_CLOCK_H

#include <stdbool.h>
#include <stdint.h>

#define CLOCK_STEP_MS         1000  /* less is no jump: the clock is being set right, or drifts */
#define CLOCK_JUMP_CONFIRM_MS 60000 /* a jump that lasts so long is believed */
#define CLOCK_SKEW_MAX_MS     3000

struct clock {
    int64_t offset_ms;      /* believed */
    int64_t jump_offset_ms; /* as the wall clock has it since it jumped, */
    int64_t jumped_at_ms;   /* ... at this time since boot */
    bool jumped;
    bool has_median;          /* others were heard: */
    int64_t median_offset_ms; /* the majority's offset */
};

void clock_init(struct clock *c, int64_t boot_ms, int64_t wall_ms);
/* The time of day to go by, in ms since 1970. boot_ms: time since boot; wall_ms: what the wall
 * clock says. */
int64_t clock_read(struct clock *c, int64_t boot_ms, int64_t wall_ms);
/* What others are told: the time of day as this node believes it by itself. */
static inline int64_t clock_local(const struct clock *c, int64_t boot_ms)
{
    return boot_ms + c->offset_ms;
}
/* How far what it believes by itself is ahead of what it may go by; 0: not at all. */
int64_t clock_correction_ms(const struct clock *c);
/* Offsets of the other nodes' clocks, in any order, as they believe them themselves. Sorts them;
 * there is room for one more. */
void clock_update_median(struct clock *c, int64_t *offset_ms, uint32_t count);

#endif
