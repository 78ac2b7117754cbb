/* One caller counts a key up and publishes, in one transaction; the others subscribe, and cache the
 * key. A message comes once at most, in the order of its connection, and never of what was refused;
 * no cache stays stale; and when the faults are over everybody hears again. */
#ifndef SYNOD_SIM_WORKLOADS_PUBSUB_H
#define SYNOD_SIM_WORKLOADS_PUBSUB_H

#include "sim/members.h"

struct pubsub_workload *
pubsub_workload_new(struct sim *s); /* NULL: none in this run, which all these take */
void pubsub_workload_free(struct pubsub_workload *l);
void pubsub_workload_require_progress(struct pubsub_workload *l);
void pubsub_workload_stop_requests(struct pubsub_workload *l);
bool pubsub_workload_made_progress(const struct pubsub_workload *l, char *missing, size_t size);

#endif
