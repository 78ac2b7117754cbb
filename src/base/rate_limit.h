/* A rate limit for events that are dropped when they come too often, such as log lines that a
 * client can cause. The caller supplies the time. A zeroed struct is ready for use. Not
 * thread-safe. */
#ifndef SYNOD_BASE_RATE_LIMIT_H
#define SYNOD_BASE_RATE_LIMIT_H

#include <stdbool.h>
#include <stdint.h>

struct rate_limit {
    uint64_t paid_until_ns;
    uint64_t dropped; /* rejected events; the caller resets this after it has reported them */
};

/* Admits `burst` events at once (at least 1), and then one every `interval_ns`. Returns false, and
 * counts the event in `dropped`, if the event exceeds that rate. `now_ns` must not decrease. */
static inline bool rate_limit_admit(struct rate_limit *r, uint64_t now_ns, uint64_t interval_ns,
                                    uint32_t burst)
{
    if (r->paid_until_ns < now_ns) r->paid_until_ns = now_ns;
    if (r->paid_until_ns - now_ns > (burst - 1) * interval_ns) {
        r->dropped++;
        return false;
    }
    r->paid_until_ns += interval_ns;
    return true;
}

#endif
