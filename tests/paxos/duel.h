/* A randomized lease test with two nodes whose clocks run at different rates. It checks whether the
 * holder ever relies on a lease that has expired at the granter. */
#ifndef SYNOD_TEST_PAXOS_DUEL_H
#define SYNOD_TEST_PAXOS_DUEL_H

#include <stdbool.h>
#include <stdint.h>

/* Performs one random run. The actual clock rates are within 1 +- ppm / 10^6, while the lease code
 * assumes at most 5000 ppm of drift. Returns true if the holder relied on an expired lease. */
bool lease_duel(uint64_t seed, uint32_t ppm);

#endif
