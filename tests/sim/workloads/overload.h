/* The overload workload, which runs in one seed of eight. Thirty clients arrive in bursts and
 * contend for two hot counters. They increment both, through scripts with declared or undeclared
 * keys or through EXEC, or they read both. The workload checks that the counters are always equal,
 * that no acknowledged increment is missing, and that no rejected increment was executed. After the
 * faults have ended, each pool of five clients must complete a request. */
#ifndef SYNOD_SIM_WORKLOADS_OVERLOAD_H
#define SYNOD_SIM_WORKLOADS_OVERLOAD_H

#include "sim/members.h"

/* Returns the time limit, in ms, for transactions that queue for contended keys in this simulation
 * (node_config.txn_queue_ms). The limit is often so small that nodes reject bursts of requests. */
uint32_t overload_queue_ms(const struct sim *s);

/* Creates the simulated clients that overload two hot keys in bursts. Returns NULL if this run's
 * seed does not select the workload; the other functions in this header accept NULL. */
struct overload_workload *overload_new(struct sim *s);
void overload_free(struct overload_workload *overload);
/* Starts the liveness check that follows the faults: each pool of five simulated clients must
 * complete one more request. */
void overload_require_progress(struct overload_workload *overload);
void overload_stop_requests(struct overload_workload *overload);
/* Returns how many clients may still be served after the faults have ended. The hot keys have one
 * writer at a time, and a pool stops sending after one success. */
uint32_t overload_backlog(const struct overload_workload *overload);
/* Returns true if every pool of clients has completed one request since the faults ended (the
 * liveness check). Otherwise names in `missing` a pool that has not. */
bool overload_made_progress(const struct overload_workload *overload, char *missing, size_t size);

#endif
