/* The database snapshot workload (SIM_WITH_SNAPSHOTS), which does not affect the others.
 * One client repeatedly creates a snapshot of the whole database and reads it from any nodes that
 * have it. Two more clients write causal chains. Each increments a key x and, after the reply,
 * copies the new value to a key y in another group. It also reads x and copies that value to a key
 * z. Every snapshot must satisfy these rules:
 *
 * C1. The bank's keys (sim/checkers/bank_check.h) are valid for an audit that was sent when the
 *     snapshot was requested, and include no transfer that was sent after the snapshot's reply.
 * C2. Neither y nor z is greater than x.
 * C3. The snapshot contains every write that was acknowledged before it was requested, and no write
 *     that was sent after its reply.
 * C4. No key appears twice.
 *
 * A violation is reported as SIM_ATOMICITY. */
#ifndef SYNOD_SIM_WORKLOADS_DB_SNAPSHOT_H
#define SYNOD_SIM_WORKLOADS_DB_SNAPSHOT_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

struct sim;
struct snapshot_workload;

/* Creates the simulated clients that take and check database snapshots. They also check the keys
 * of the bank workload, if the run has one. The other functions in this header accept NULL. */
struct snapshot_workload *snapshot_workload_new(struct sim *s);
/* Frees the database snapshot workload. Call it after freeing the main client workload
 * (registers_free) and before freeing the bank workload (bank_free). */
void snapshot_workload_free(struct snapshot_workload *k);
/* Starts the liveness check that follows the faults: the client must create and read one more
 * database snapshot, unless the simulated network is too slow for that. */
void snapshot_workload_require_progress(struct snapshot_workload *k);
/* Returns true if the liveness check that follows the faults is no longer waiting for a database
 * snapshot to be created and read. Otherwise describes the last failed attempt in `missing`. */
bool snapshot_workload_made_progress(const struct snapshot_workload *k, char *missing, size_t size);
/* Stops the clients from starting new requests. */
/* Returns REPLY_SPLITS_MAX unless a snapshot is being read. `k` may be NULL. */
uint32_t snapshot_workload_unread_splits(const struct snapshot_workload *k);
void snapshot_workload_stop_requests(struct snapshot_workload *k);

#endif
