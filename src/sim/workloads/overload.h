/* Overload on hot keys, in one run of eight. Thirty clients arrive in bursts and increment the
 * same two counters, by scripts with declared and undeclared keys and by EXEC, or read both.
 *
 * Checks: the counters are always equal, no acknowledged increment is missing, no refused one was
 * executed, and every squad of five clients completes a request once the faults have stopped. */
#ifndef SYNOD_SIM_WORKLOADS_OVERLOAD_H
#define SYNOD_SIM_WORKLOADS_OVERLOAD_H

#include "sim/members.h"

/* node_config.txn_queue_ms for this run. It is often so short that bursts are refused. */
uint32_t overload_queue_ms(const struct sim *s);

struct overload_workload *
overload_new(struct sim *s); /* NULL: not in this run; the functions below accept NULL */
void overload_free(struct overload_workload *overload);
void overload_require_progress(struct overload_workload *overload);
void overload_stop_requests(struct overload_workload *overload);
bool overload_made_progress(const struct overload_workload *overload, char *missing, size_t size);

#endif
