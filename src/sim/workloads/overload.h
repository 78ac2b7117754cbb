/* The overload workload, which runs in one seed of eight. Thirty clients arrive in bursts and
 * contend for two hot counters. They increment both, through scripts with declared or undeclared
 * keys or through EXEC, or they read both. The workload checks that the counters are always equal,
 * that no acknowledged increment is missing, and that no rejected increment was executed. After the
 * faults have ended, each pool of five clients must complete a request. */
#ifndef SYNOD_SIM_WORKLOADS_OVERLOAD_H
#define SYNOD_SIM_WORKLOADS_OVERLOAD_H

#include "sim/members.h"

/* Returns node_config.txn_queue_ms for this run. The value is often so small that bursts are
 * rejected. */
uint32_t overload_queue_ms(const struct sim *s);

/* Creates the workload. Returns NULL if this seed does not run it; the functions below accept
 * NULL. */
struct overload_workload *overload_new(struct sim *s);
void overload_free(struct overload_workload *overload);
/* Requires each pool of clients to complete one more request. */
void overload_require_progress(struct overload_workload *overload);
void overload_stop_requests(struct overload_workload *overload);
/* Returns the time that the requests completed since overload_require_progress needed on this run's
 * network and disks. The hot keys serve one writer at a time, so a pool may have to wait that long
 * for its turn. The time is bounded, because a served pool sends no new request. */
uint64_t overload_service_ns(const struct overload_workload *overload);
/* Returns true if every pool has completed its required request. Otherwise names one that has not
 * in `missing`. */
bool overload_made_progress(const struct overload_workload *overload, char *missing, size_t size);

#endif
