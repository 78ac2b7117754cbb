/* Overload on hot keys, in one run of eight. Thirty clients arrive in bursts and increment the
 * same two counters, by scripts with declared and undeclared keys and by EXEC, or read both.
 *
 * Checks: the counters are always equal, no acknowledged increment is missing, no refused one was
 * executed, and every squad of five clients completes a request once the faults have stopped. */
#ifndef SYNOD_SIM_WORKLOADS_OVERLOAD_H
#define SYNOD_SIM_WORKLOADS_OVERLOAD_H

#include "sim/members.h"

/* node_config.txn_queue_ms for this run. It is often so short that bursts are refused. */
uint32_t crowd_queue_ms(const struct sim *s);

struct crowd *crowd_new(struct sim *s); /* NULL: not in this run; the functions below accept NULL */
void crowd_free(struct crowd *crowd);
void crowd_demand(struct crowd *crowd);
void crowd_quiet(struct crowd *crowd);
bool crowd_satisfied(const struct crowd *crowd, char *missing, size_t size);

#endif
