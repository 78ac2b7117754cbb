/* Keeps a forward step of the clock from ending the lifetimes of keys and tokens early.
 *
 * After the step, the groups' time stays `skip_ms` behind the time of day until it has passed
 * `until_ms`, the end of the last such lifetime. Only then does it jump. A stored expiry time up to
 * `until_ms` is therefore reached before the jump, and a later one after it. The conversions below
 * make both kinds exact. node/core/clock_hold.h decides when a hold begins.
 *
 * The functions are pure, and a zeroed struct is no hold. */
#ifndef SYNOD_SHARD_TIME_HOLD_H
#define SYNOD_SHARD_TIME_HOLD_H

#include <stdckdint.h>
#include <stdint.h>

struct time_hold {
    int64_t skip_ms, until_ms;
};

/* Returns the step that a group with the time `now_ms` has yet to make. */
static inline int64_t time_hold_skip_ms(struct time_hold h, int64_t now_ms)
{
    return now_ms <= h.until_ms ? h.skip_ms : 0;
}

/* Returns the time of a group that would have the time `ms` without the hold. */
static inline int64_t time_hold_apply(struct time_hold h, int64_t ms)
{
    return ms - time_hold_skip_ms(h, ms - h.skip_ms);
}

/* Returns the time that a group with the time `now_ms` will have after `end_ms - now_ms` ms. */
static inline int64_t time_hold_to_stored(struct time_hold h, int64_t now_ms, int64_t end_ms)
{
    if (end_ms <= h.until_ms) return end_ms;
    return ckd_add(&end_ms, end_ms, time_hold_skip_ms(h, now_ms)) ? INT64_MAX : end_ms;
}

/* Inverts time_hold_to_stored. A time that the jump passes is reached at the end of the hold. */
static inline int64_t time_hold_from_stored(struct time_hold h, int64_t now_ms, int64_t stored_ms)
{
    if (stored_ms <= h.until_ms) return stored_ms;
    int64_t end_ms = stored_ms - time_hold_skip_ms(h, now_ms);
    return end_ms > h.until_ms ? end_ms : h.until_ms;
}

#endif
