/* Askers: clients on the clients' host whose requests have tokens (redis/command/idempotency.h), and who ask
 * again, here and there and also when they need not, until they are answered. Each has two counters
 * and a collection (sim/workloads/model.h) to itself, in different groups mostly, and so knows every answer
 * beforehand: after n requests that were answered a counter is n, not more and not less. Another
 * answer is SIM_ATOMICITY. Half of the seeds have them; the others are as if they did not exist. */
#ifndef SYNOD_SIM_WORKLOADS_IDEMPOTENCY_H
#define SYNOD_SIM_WORKLOADS_IDEMPOTENCY_H

#include <stdbool.h>
#include <stddef.h>

struct sim;
struct askers;

/* After bank_new. NULL: this seed has none, which is fine for the functions below. */
struct askers *askers_new(struct sim *s);
void askers_free(struct askers *a);         /* after workload_free */
void askers_demand(struct askers *a);       /* each must get one more request answered */
void askers_demand_looks(struct askers *a); /* each must see all of its collection */
bool askers_satisfied(const struct askers *a, char *missing, size_t size);
void askers_quiet(struct askers *a); /* no new requests */

#endif
