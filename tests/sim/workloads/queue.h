/* The blocking queue workload, which runs in a third of the seeds. One producer pushes numbered
 * items, with idempotency tokens, to a few lists spread over the groups. The other clients wait for
 * them with BLPOP, BRPOP, BLMPOP and BLMOVE. No item may be delivered twice, and no blocked client
 * may receive an error because of a failover. An item may be lost only if a consumer's connection
 * ended while it was waiting for a reply. A violation is reported as SIM_ATOMICITY. */
#ifndef SYNOD_SIM_WORKLOADS_QUEUE_H
#define SYNOD_SIM_WORKLOADS_QUEUE_H

#include <stdbool.h>
#include <stddef.h>

struct sim;
struct queues;

/* Creates the simulated clients that push list items and pop them with blocking commands. Call it
 * after registers_new, which boots the clients' host. Returns NULL if this run's seed does not
 * select the workload; the other functions in this header accept NULL. */
struct queues *queues_new(struct sim *s);
void queues_free(struct queues *q); /* Frees the workload. Call it after registers_free. */
/* Starts the liveness check that follows the faults: each simulated consumer must pop one more list
 * item. */
void queues_require_progress(struct queues *q);
/* Stops the simulated client that pushes items. The consumers then pop the remaining items until
 * the lists are empty. */
void queues_stop_requests(struct queues *q);
/* Returns true if every consumer has popped an item since the faults ended (the liveness check)
 * and, once the producer has stopped, the lists are empty. Otherwise describes the problem in
 * `missing`. */
bool queues_made_progress(const struct queues *q, char *missing, size_t size);
/* Fails the simulation if more pushed list items went missing than can be explained by pop commands
 * whose reply never arrived. */
void queues_check_losses(struct queues *q);

#endif
