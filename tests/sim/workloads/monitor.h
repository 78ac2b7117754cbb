/* The monitor workload, which runs in a third of the seeds. A loader fills one database with keys
 * in many slots and another with a single key, while a monitor polls INFO on all nodes.
 *
 * Apart from feeds and exports, only reports read ranges of these databases. The run
 * fails (SIM_LIVENESS) if such a read runs on the event loop, or visits a slot in which the small
 * database has no key. The estimate of `expires` must also match what the loader wrote. */
#ifndef SYNOD_SIM_WORKLOADS_MONITOR_H
#define SYNOD_SIM_WORKLOADS_MONITOR_H

#include "sim/members.h"

/* Call it after registers_new. Returns NULL if the seed does not select the workload. The other
 * functions accept NULL. */
struct monitor_workload *monitor_workload_new(struct sim *s);
void monitor_workload_free(struct monitor_workload *w); /* Call it after registers_free. */
void monitor_workload_stop_requests(struct monitor_workload *w);
/* Call it for each range [lo, hi) that the node on `host` reads from its storage engine. */
void monitor_workload_check_read(struct monitor_workload *w, uint32_t host, struct bytes lo,
                                 struct bytes hi);

#endif
