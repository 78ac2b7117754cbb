/* The follow mode workload (redis/command/follow.h). With SIM_FOLLOW the migration lasts until the
 * faults end. Otherwise it takes a few seconds, during which other workloads' writes are rejected.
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
#include <stdint.h>

struct sim;
struct follow_workload;

/* Creates the workload's clients. Call it after registers_new, which boots the clients' host. */
struct follow_workload *follow_workload_new(struct sim *s, uint64_t fault_phase_ns);
/* Call it after registers_free. `w` may be NULL. */
void follow_workload_free(struct follow_workload *w);
/* In a run without faults, returns true if the mode may have been turned on between the world's
 * time `time` and now. `w` may be NULL. */
bool follow_workload_began_since(const struct follow_workload *w, uint64_t time);
/* Call it when the faults end. If the mode is still on, a few more batches follow before it ends.
 */
void follow_workload_finish(struct follow_workload *w);
/* Returns false, and describes the problem in `missing`, until the workload has finished. */
bool follow_workload_is_finished(const struct follow_workload *w, char *missing, size_t size);

#endif
