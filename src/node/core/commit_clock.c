#include "node/core/commit_clock.h"
#include "shard/entry.h"
#include "shard/view.h"

#define HALF_SPEED_MS_NS 2000000 /* real time per ms of a clock that is ahead */
/* Groups and nodes adopt each other's times. Without this margin, their rounding errors would add
 * up, and the wall clock would never catch up. */
#define EXPIRY_STEP_MS_MIN 10

static int64_t extrapolated_ms(const struct commit_clock *c, uint64_t now_ns)
{
    if (!c->latest || now_ns < c->base_at_ns) return c->base_ms;
    return c->base_ms + (int64_t)((now_ns - c->base_at_ns) / HALF_SPEED_MS_NS);
}

static int64_t extrapolated_expiry_ms(const struct commit_clock *c, uint64_t now_ns)
{
    if (!c->expiry_ms || now_ns < c->expiry_at_ns) return c->expiry_ms;
    int64_t passed_ms = (int64_t)((now_ns - c->expiry_at_ns) / 1000000);
    return c->expiry_ms + passed_ms - passed_ms / VIEW_CATCH_UP_DIVISOR;
}

void commit_clock_observe_expiry(struct commit_clock *c, int64_t ms, uint64_t now_ns)
{
    if (ms < extrapolated_expiry_ms(c, now_ns) + EXPIRY_STEP_MS_MIN) return;
    c->expiry_ms = ms;
    c->expiry_at_ns = now_ns;
}

int64_t commit_clock_expiry_ms(const struct commit_clock *c, int64_t wall_ms, uint64_t now_ns)
{
    int64_t ms = extrapolated_expiry_ms(c, now_ns);
    return ms > wall_ms ? ms : wall_ms;
}

void commit_clock_observe(struct commit_clock *c, uint64_t commit_ts, uint64_t now_ns)
{
    if (commit_ts <= c->latest) return;
    if (!c->latest || commit_ts_ms(commit_ts) > extrapolated_ms(c, now_ns)) {
        c->base_ms = commit_ts_ms(commit_ts);
        c->base_at_ns = now_ns;
    }
    c->latest = commit_ts;
    commit_clock_observe_expiry(c, commit_ts_ms(commit_ts), now_ns);
}

int64_t commit_clock_now_ms(const struct commit_clock *c, int64_t wall_ms, uint64_t now_ns)
{
    int64_t ms = extrapolated_ms(c, now_ns);
    return ms > wall_ms ? ms : wall_ms;
}

bool commit_clock_pass(struct commit_clock *c, int64_t ms, int64_t wall_ms, uint64_t now_ns)
{
    if (commit_clock_now_ms(c, wall_ms, now_ns) <= ms) return false;
    commit_clock_observe(c, commit_ts_first(ms + 1), now_ns);
    return true;
}

uint64_t commit_clock_issue(struct commit_clock *c, int64_t wall_ms, uint64_t now_ns)
{
    uint64_t commit_ts = commit_ts_first(commit_clock_now_ms(c, wall_ms, now_ns));
    if (commit_ts <= c->latest) commit_ts = c->latest + 1;
    commit_clock_observe(c, commit_ts, now_ns);
    return commit_ts;
}
