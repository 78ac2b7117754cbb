/* Randomized fault runs ("storms") on the simulator of cluster.h. A run injects faults for a while,
 * then heals them all and requires progress. The tests use these runs, and hunt.c uses them to
 * detect mutants. */
#ifndef SYNOD_TEST_PAXOS_STORM_H
#define SYNOD_TEST_PAXOS_STORM_H

#include "cluster.h"

/* Runs until all members have applied every chosen entry and no proposal is in flight. Returns
 * false if that takes longer than `ns` nanoseconds. */
bool storm_settles(struct cluster *c, uint64_t ns);
/* Performs one run with `count` replicas. Returns NULL on success, or a description of the
 * failure. */
const char *storm_run(uint64_t seed, int count);
/* Like storm_run, but on 5 or 6 nodes with random membership changes. Half of the runs also use
 * snapshots. */
const char *storm_reconfigure(uint64_t seed);

#endif
