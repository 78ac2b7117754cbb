/* Converts stored expiry times for clients. A stored time goes by the group's time, which is ahead
 * of the time of day after the clocks were ahead (shard/view.h).
 *
 * Threading: that of the view. */
#ifndef SYNOD_REDIS_TYPES_EXPIRY_TIME_H
#define SYNOD_REDIS_TYPES_EXPIRY_TIME_H

#include "shard/view.h"

/* Returns the Unix time at which the group's time reaches `stored_ms`, if that time is `now_ms`
 * when the node's clock reads `wall_ms`. This inverts view_time_from_unix to within a few
 * milliseconds, and keeps the order of times. The result is `stored_ms` if that is negative, or if
 * the group's time is not ahead. */
static inline int64_t expiry_time_to_unix_at(int64_t now_ms, int64_t wall_ms, int64_t stored_ms)
{
    int64_t today_ms = view_unix_ms_at(now_ms, wall_ms);
    if (stored_ms <= today_ms) return stored_ms;
    if (stored_ms <= now_ms) return today_ms;
    int64_t ahead_ms = now_ms - today_ms - (stored_ms - now_ms) / (VIEW_CATCH_UP_DIVISOR - 1);
    return ahead_ms > 0 ? stored_ms - ahead_ms : stored_ms;
}

/* Does the same for the times of a view. */
static inline int64_t expiry_time_to_unix(const struct view *v, int64_t stored_ms)
{
    return expiry_time_to_unix_at(v->now_ms, v->wall_ms, stored_ms);
}

#endif
