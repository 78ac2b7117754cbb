/* The pub/sub and client-side caching workload, which runs in a quarter of the seeds. Three clients
 * increment one key and publish its new value in the same script or transaction. Two others
 * subscribe to the channel and cache the key with CLIENT TRACKING. In half of the runs they share
 * one cache: one receives the invalidations, and the other reads. The workload checks that:
 * - a message is delivered at most once per connection, and in the order of the increments;
 * - a connection's messages keep their order, also in a pipeline with plain PUBLISH commands;
 * - no message of a rejected transaction is delivered;
 * - a subscriber that stays connected gets the message of every acknowledged command;
 * - a stale cached value is eventually invalidated;
 * - every subscriber receives messages again after the faults have ended. */
#ifndef SYNOD_SIM_WORKLOADS_PUBSUB_H
#define SYNOD_SIM_WORKLOADS_PUBSUB_H

#include "sim/members.h"

/* Creates the simulated clients that test pub/sub and client-side caching. Returns NULL if this
 * run's seed does not select the workload; the other functions in this header accept NULL. */
struct pubsub_workload *pubsub_workload_new(struct sim *s);
void pubsub_workload_free(struct pubsub_workload *l);
/* Starts the liveness check that follows the faults: each simulated subscriber must receive one
 * more message. */
void pubsub_workload_require_progress(struct pubsub_workload *l);
void pubsub_workload_stop_requests(struct pubsub_workload *l);
/* Returns true if every subscriber has received a message since the faults ended (the liveness
 * check). Otherwise names in `missing` a subscriber that has not. */
bool pubsub_workload_made_progress(const struct pubsub_workload *l, char *missing, size_t size);

#endif
