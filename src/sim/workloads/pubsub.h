/* The pub/sub and client-side caching workload, which runs in a quarter of the seeds. One client
 * increments a key and publishes a message in the same transaction. The other clients subscribe to
 * the channel and cache the key with CLIENT TRACKING. The workload checks that:
 * - a message is delivered at most once per connection, and in the order of the publisher's
 *   connection;
 * - no message of a rejected transaction is delivered;
 * - a stale cached value is eventually invalidated;
 * - every subscriber receives messages again after the faults have ended. */
#ifndef SYNOD_SIM_WORKLOADS_PUBSUB_H
#define SYNOD_SIM_WORKLOADS_PUBSUB_H

#include "sim/members.h"

/* Creates the workload. Returns NULL if this seed does not run it; the functions below accept
 * NULL. */
struct pubsub_workload *pubsub_workload_new(struct sim *s);
void pubsub_workload_free(struct pubsub_workload *l);
/* Requires each subscriber to receive one more message. */
void pubsub_workload_require_progress(struct pubsub_workload *l);
void pubsub_workload_stop_requests(struct pubsub_workload *l);
/* Returns true if every subscriber has received its required message. Otherwise names one that has
 * not in `missing`. */
bool pubsub_workload_made_progress(const struct pubsub_workload *l, char *missing, size_t size);

#endif
