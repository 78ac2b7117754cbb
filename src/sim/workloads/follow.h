/* The follow mode workload, which runs in the seeds of SIM_FOLLOW (redis/command/follow.h).
 *
 * Three rival migration clients apply one stream of numbered batches. A batch increments counters,
 * gives them expiry times in the past or removes those, and advances the checkpoint. The clients
 * lose replies, resend batches, and take the migration over from each other. Two ordinary clients
 * read the counters and try to write.
 *
 * The checks, which report SIM_ATOMICITY unless noted:
 * - Each increment returns the value that follows from the batch's number, so no batch is lost or
 *   applied twice, and nothing expires by itself.
 * - A batch with a failing command is rolled back, and a checkpoint never moves backwards.
 * - Ordinary clients see the state after one whole batch, without the expired counters.
 * - No ordinary client writes while the mode is on, and no migration client after its run.
 * - After the mode has ended, the expired counters are deleted (SIM_LIVENESS). */
#ifndef SYNOD_SIM_WORKLOADS_FOLLOW_H
#define SYNOD_SIM_WORKLOADS_FOLLOW_H

#include <stdbool.h>
#include <stddef.h>

struct sim;
struct follow_workload;

/* Creates the workload's clients. Call it after registers_new, which boots the clients' host. */
struct follow_workload *follow_workload_new(struct sim *s);
/* Call it after registers_free. `w` may be NULL. */
void follow_workload_free(struct follow_workload *w);
/* Makes the clients apply a few more batches and then end the mode. Call it when the faults end. */
void follow_workload_finish(struct follow_workload *w);
/* Returns false, and describes the problem in `missing`, until the workload has finished. */
bool follow_workload_is_finished(const struct follow_workload *w, char *missing, size_t size);

#endif
