/* The wall-clock time that a node uses to expire keys and idempotency tokens. Expiry is
 * irreversible, so one wrong system clock must not decide it. Two rules protect it:
 *
 * - The time advances with the monotonic time since boot. A jump of the system clock is accepted
 *   only after it has persisted for CLOCK_JUMP_CONFIRM_MS.
 * - The time stays within CLOCK_SKEW_MAX_MS of the median of all nodes' clocks. With an even number
 *   of nodes the earlier middle value is used, because expiring late does less harm than expiring
 *   early.
 *
 * A clock is stored as an offset in ms: wall-clock time minus this machine's time since boot. The
 * module does no I/O and has no global state. */
#ifndef SYNOD_NODE_CORE_CLOCK_H
#define SYNOD_NODE_CORE_CLOCK_H

#include <stdbool.h>
#include <stdint.h>

#define CLOCK_STEP_MS         1000  /* smaller changes are drift or NTP corrections, not jumps */
#define CLOCK_JUMP_CONFIRM_MS 60000 /* a jump that persists this long is accepted */
#define CLOCK_SKEW_MAX_MS     3000

struct clock {
    int64_t offset_ms;      /* the accepted offset */
    int64_t jump_offset_ms; /* the system clock's offset since an unconfirmed jump */
    int64_t jumped_at_ms;   /* time since boot of that jump */
    bool jumped;
    bool has_median;          /* at least one other node's clock is known */
    int64_t median_offset_ms; /* the median offset of all nodes */
};

void clock_init(struct clock *c, int64_t boot_ms, int64_t wall_ms);
/* Returns the time to use for expiry, in Unix ms. `boot_ms` is the monotonic time since boot, and
 * `wall_ms` is the system clock's reading. */
int64_t clock_read(struct clock *c, int64_t boot_ms, int64_t wall_ms);
/* Returns the time that this node reports to its peers, in Unix ms: its own clock, not corrected by
 * the cluster's median. */
static inline int64_t clock_local(const struct clock *c, int64_t boot_ms)
{
    return boot_ms + c->offset_ms;
}
/* Returns by how many ms the local clock is ahead of (positive) or behind (negative) the allowed
 * range around the median of all nodes' clocks; 0 if it is within the range. */
int64_t clock_correction_ms(const struct clock *c);
/* Recomputes the median of all nodes' clocks, which limits how wrong this node's time can be.
 * `offset_ms` has the other nodes' clocks, each as its wall-clock time minus this machine's time
 * since boot. The array is sorted in place and must have space for count + 1 elements. */
void clock_update_median(struct clock *c, int64_t *offset_ms, uint32_t count);

#endif
