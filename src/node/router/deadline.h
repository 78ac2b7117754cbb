/* The deadline of a request: one absolute time on its node's monotonic clock, in ns.
 *
 * A deadline starts once, with a budget, and then stays with its request. A wait for code, a leader
 * or a lock, a resend and a transaction's retry all use the same budget. Only two operations move a
 * deadline, and neither makes it earlier:
 *
 * - deadline_pause returns time for which the request has waited for its own connection.
 * - deadline_raise enlarges the budget for work that is known to take longer, such as a script.
 *
 * Nodes share no monotonic clock, so a deadline travels to a leader as the time that it has used.
 *
 * The module is pure. timeout.h applies it to requests. */
#ifndef SYNOD_NODE_ROUTER_DEADLINE_H
#define SYNOD_NODE_ROUTER_DEADLINE_H

#include <stdint.h>

#define DEADLINE_BUDGET_NS 10000000000ull
/* An attempt at a write gets this long even if it starts just before the deadline, because a
 * timeout would leave its outcome unknown although nothing has failed. */
#define DEADLINE_ATTEMPT_NS 1500000000ull

struct deadline {
    uint64_t at;
    uint64_t budget_ns; /* the most time that is ever left after a pause */
};

/* Returns the usual deadline of a request that began to wait at `since`. */
static inline struct deadline deadline_start(uint64_t since)
{
    return (struct deadline){since + DEADLINE_BUDGET_NS, DEADLINE_BUDGET_NS};
}

/* Returns a deadline that the requester has chosen, as for WAIT. It has no budget, so a pause
 * delays it only until that pause ends. */
static inline struct deadline deadline_fixed(uint64_t at)
{
    return (struct deadline){at, 0};
}
#define DEADLINE_NEVER deadline_fixed(UINT64_MAX)

/* Stops the clock from `from` to `until`. Time before the deadline's start gains nothing. If `from`
 * is 0, the whole budget is left at `until`, and a repeated call has no effect. Other intervals
 * must not overlap. */
void deadline_pause(struct deadline *d, uint64_t from, uint64_t until);
/* Gives a request that has been queued behind another until `now` the pauses of that one. */
void deadline_follow(struct deadline *d, struct deadline ahead, uint64_t now);
/* Raises the budget to `budget_ns`, unless it is already that large or the deadline is fixed. */
void deadline_raise(struct deadline *d, uint64_t budget_ns);

/* Returns the time that is left at `now`, but at least `min_ns`. */
uint64_t deadline_left_ns(struct deadline d, uint64_t now, uint64_t min_ns);
/* Returns until when the outcome of a write is awaited whose attempt began at `sent_at`. */
uint64_t deadline_of_attempt(struct deadline d, uint64_t sent_at);

/* Returns the part of the usual budget that is no longer left at `now`, for a leader. */
uint32_t deadline_encode_ms(struct deadline d, uint64_t now);
/* Returns the leader's deadline for any value of `waited_ms`. Apart from the time in transit, it
 * ends no later than the sender's deadline_of_attempt. */
struct deadline deadline_decode(uint32_t waited_ms, uint64_t now);

#endif
