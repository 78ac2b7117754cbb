/* Onlookers: callers who look whether what was acknowledged is seen by every command. Each has a
 * family of keys in all groups, which it alone writes, always together and with rising values, and
 * looks at it with every command that walks or counts keys; and each reads all families on a
 * READONLY connection, where no value may be older than MAXLAG, than one that it saw before, or
 * than its own last write. A failure is SIM_LINEAR. A third of the seeds have them. */
#ifndef SYNOD_SIM_WORKLOADS_VISIBILITY_H
#define SYNOD_SIM_WORKLOADS_VISIBILITY_H

struct visibility_workload;
struct sim;

/* After workload_new, which boots the host. NULL: this seed has none, which is fine for the
 * functions below. */
struct visibility_workload *visibility_new(struct sim *s);
void visibility_free(struct visibility_workload *o);          /* after workload_free */
void visibility_stop_requests(struct visibility_workload *o); /* no new requests */

#endif
