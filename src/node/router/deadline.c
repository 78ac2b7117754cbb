#include "node/router/deadline.h"

#define NS_PER_MS 1000000ull

void deadline_pause(struct deadline *d, uint64_t from, uint64_t until)
{
    uint64_t latest = until + d->budget_ns;
    if (until <= from || d->at >= latest) return;
    d->at = from && until - from < latest - d->at ? d->at + (until - from) : latest;
}

void deadline_follow(struct deadline *d, struct deadline ahead, uint64_t now)
{
    uint64_t since = ahead.at > DEADLINE_BUDGET_NS ? ahead.at - DEADLINE_BUDGET_NS : 0;
    deadline_pause(d, 0, since < now ? since : now);
}

void deadline_raise(struct deadline *d, uint64_t budget_ns)
{
    if (!d->budget_ns || budget_ns <= d->budget_ns) return;
    d->at += budget_ns - d->budget_ns;
    d->budget_ns = budget_ns;
}

uint64_t deadline_left_ns(struct deadline d, uint64_t now, uint64_t min_ns)
{
    return d.at > now + min_ns ? d.at - now : min_ns;
}

/* Attempts after the deadline gain nothing more, or a write could be resent for ever. */
uint64_t deadline_of_attempt(struct deadline d, uint64_t sent_at)
{
    uint64_t from = sent_at < d.at ? sent_at : d.at;
    return from + deadline_left_ns(d, from, DEADLINE_ATTEMPT_NS);
}

uint32_t deadline_encode_ms(struct deadline d, uint64_t now)
{
    uint64_t left = deadline_left_ns(d, now, 0);
    if (left >= DEADLINE_BUDGET_NS) return 0;
    return (uint32_t)((DEADLINE_BUDGET_NS - left + NS_PER_MS - 1) / NS_PER_MS);
}

struct deadline deadline_decode(uint32_t waited_ms, uint64_t now)
{
    uint64_t waited = waited_ms * NS_PER_MS, most = DEADLINE_BUDGET_NS - DEADLINE_ATTEMPT_NS;
    struct deadline d = deadline_start(now);
    d.at -= waited < most ? waited : most;
    return d;
}
