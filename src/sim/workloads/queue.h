/* A few queues over all groups: one caller gives numbered jobs, with tokens, and the others wait
 * for them (BLPOP, BRPOP, BLMPOP, BLMOVE). Nobody may get a job that another one got, nor be told
 * that a leader changed; and a job is lost only where a connection ended while its taker was
 * waiting for an answer. Else it is SIM_ATOMICITY. A third of the seeds have them. */
#ifndef SYNOD_SIM_WORKLOADS_QUEUE_H
#define SYNOD_SIM_WORKLOADS_QUEUE_H

#include <stdbool.h>
#include <stddef.h>

struct sim;
struct queues;

/* After workload_new, which boots the host. NULL: this seed has none, which is fine for the
 * functions below. */
struct queues *queues_new(struct sim *s);
void queues_free(struct queues *q);             /* after workload_free */
void queues_require_progress(struct queues *q); /* each taker must get one more job */
void queues_stop_requests(struct queues *q);    /* no new jobs: what is there is taken */
bool queues_made_progress(const struct queues *q, char *missing, size_t size);
void queues_check_losses(struct queues *q);

#endif
