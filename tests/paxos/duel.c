#include "duel.h"
#include "base/prng.h"
#include "paxos/lease.h"

#define L 1000000000ull

struct clock {
    double rate;
    uint64_t skew;
};

static uint64_t read_clock(const struct clock *c, uint64_t now)
{
    return (uint64_t)((double)now * c->rate) + c->skew;
}

/* Returns a random clock. Half of the clocks have the maximum drift, because errors are most likely
 * there. */
static struct clock clock_any(struct prng *r, uint32_t ppm)
{
    double drift = prng_below(r, 2) ? ppm : (double)prng_below(r, ppm + 1);
    return (struct clock){1 + (prng_below(r, 2) ? drift : -drift) * 1e-6, prng_below(r, 1000) * L};
}

bool lease_duel(uint64_t seed, uint32_t ppm)
{
    struct prng r;
    prng_init(&r, seed);
    struct clock ch = clock_any(&r, ppm), cg = clock_any(&r, ppm);
    struct lease_table holder, granter;
    uint64_t now = L;
    uint32_t incarnation = 1;
    lease_init(&holder, 1, 1, L, 5000, read_clock(&ch, now), true);
    lease_init(&granter, 2, incarnation, L, 5000, read_clock(&cg, now), true);
    /* the mark sent with the granter's promise for the group */
    uint64_t mark = lease_mark(&granter, 1);

    for (int i = 0; i < 20; i++) {
        struct lease_heartbeat hb = lease_send(&holder, 2, read_clock(&ch, now));
        now += prng_below(&r, 3) ? prng_below(&r, L / 1000) : prng_below(&r, L / 2);
        struct lease_reply a = lease_on_heartbeat(&granter, 1, &hb, read_clock(&cg, now));
        now += prng_below(&r, 3) ? prng_below(&r, L / 1000) : prng_below(&r, L / 2);
        lease_on_reply(&holder, 2, &a, read_clock(&ch, now));
        /* The granter restarts. Its promise for the group is on disk and survives, but its mark now
         * has a new incarnation. */
        if (prng_below(&r, 8) == 0) {
            incarnation += 1;
            lease_init(&granter, 2, incarnation, L, 5000, read_clock(&cg, now), false);
        }
        /* Check several instants shortly before the lease ends at the holder. */
        uint64_t until = lease_supported_until(&holder, 2, mark), local = read_clock(&ch, now);
        if (until <= local) continue;
        uint64_t left = (uint64_t)((double)(until - local) / ch.rate);
        for (uint64_t back = 1000; back < left; back *= 4) {
            uint64_t then = now + left - back;
            if (until > read_clock(&ch, then) && lease_allows(&granter, 1, read_clock(&cg, then)))
                return true;
        }
        now += prng_below(&r, L / 4);
    }
    return false;
}
