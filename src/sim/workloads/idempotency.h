/* The retry workload, which runs in half of the seeds and does not affect the others. Its clients
 * attach idempotency tokens (redis/command/idempotency.h) to their writes and retry on any node
 * until they get a result. Sometimes they also repeat a request that has already succeeded.
 *
 * Each client owns two counters and one collection (sim/workloads/model.h), usually in different
 * groups, and can therefore predict every reply: after n completed increments a counter is exactly
 * n. Any other reply is reported as SIM_ATOMICITY. */
#ifndef SYNOD_SIM_WORKLOADS_IDEMPOTENCY_H
#define SYNOD_SIM_WORKLOADS_IDEMPOTENCY_H

#include <stdbool.h>
#include <stddef.h>

struct sim;
struct retry_workload;

/* Creates the simulated clients that retry writes with idempotency tokens. Call it after creating
 * the bank workload (bank_new). Returns NULL if this run's seed does not select the workload; the
 * other functions in this header accept NULL. */
struct retry_workload *retry_workload_new(struct sim *s);
/* Frees the workload that retries idempotent writes. Call it after the main client workload was
 * freed with registers_free. */
void retry_workload_free(struct retry_workload *a);
void retry_workload_require_progress(
    struct retry_workload *a); /* Requires each client to complete one more request. */
void retry_workload_require_final_reads(
    struct retry_workload *a); /* Requires each client to read and verify its whole collection. */
/* Returns true if the clients have completed the requests and final reads that must succeed after
 * the faults end (the liveness check). Otherwise describes an outstanding one in `missing`. */
bool retry_workload_made_progress(const struct retry_workload *a, char *missing, size_t size);
/* Stops the simulated clients from starting new requests. They still retry the requests whose
 * outcome is unknown. */
void retry_workload_stop_requests(struct retry_workload *a);

#endif
