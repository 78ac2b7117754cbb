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

/* Creates the workload. Call it after registers_new, which boots the clients' host. Returns NULL if
 * this seed does not run the workload; the functions below accept NULL. */
struct queues *queues_new(struct sim *s);
void queues_free(struct queues *q); /* Frees the workload. Call it after registers_free. */
/* Requires each consumer to receive one more item. */
void queues_require_progress(struct queues *q);
/* Stops the producer. The consumers then drain the queues. */
void queues_stop_requests(struct queues *q);
/* Returns true if every consumer has received its required item and, once the producer has stopped,
 * the queues are empty. Otherwise describes the problem in `missing`. */
bool queues_made_progress(const struct queues *q, char *missing, size_t size);
/* Fails the run if more items were lost than there were pops with an unknown outcome. */
void queues_check_losses(struct queues *q);

#endif
