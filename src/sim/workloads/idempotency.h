/* Askers: clients on the clients' host whose requests have tokens (redis/command/idempotency.h),
 * and who ask again, here and there and also when they need not, until they are answered. Each has
 * two counters and a collection (sim/workloads/model.h) to itself, in different groups mostly, and
 * so knows every answer beforehand: after n requests that were answered a counter is n, not more
 * and not less. Another answer is SIM_ATOMICITY. Half of the seeds have them; the others are as if
 * they did not exist. */
#ifndef SYNOD_SIM_WORKLOADS_IDEMPOTENCY_H
#define SYNOD_SIM_WORKLOADS_IDEMPOTENCY_H

#include <stdbool.h>
#include <stddef.h>

struct sim;
struct retry_workload;

/* After bank_new. NULL: this seed has none, which is fine for the functions below. */
struct retry_workload *retry_workload_new(struct sim *s);
void retry_workload_free(struct retry_workload *a); /* after workload_free */
void retry_workload_require_progress(
    struct retry_workload *a); /* each must get one more request answered */
void retry_workload_require_final_reads(
    struct retry_workload *a); /* each must see all of its collection */
bool retry_workload_made_progress(const struct retry_workload *a, char *missing, size_t size);
void retry_workload_stop_requests(struct retry_workload *a); /* no new requests */

#endif
