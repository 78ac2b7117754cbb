/* One caller counts a key up and publishes, in one transaction; the others subscribe, and cache the
 * key. A message comes once at most, in the order of its connection, and never of what was refused;
 * no cache stays stale; and when the faults are over everybody hears again. */
#ifndef SYNOD_SIM_WORKLOADS_PUBSUB_H
#define SYNOD_SIM_WORKLOADS_PUBSUB_H

#include "sim/members.h"

struct listeners *listeners_new(struct sim *s); /* NULL: none in this run, which all these take */
void listeners_free(struct listeners *l);
void listeners_demand(struct listeners *l);
void listeners_quiet(struct listeners *l);
bool listeners_satisfied(const struct listeners *l, char *missing, size_t size);

#endif
