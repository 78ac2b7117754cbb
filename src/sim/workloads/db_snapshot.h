/* Cuts: one caller makes snapshots of the whole database again and again, and reads each of them
 * from whichever nodes have it. Two others write chains: x, and, once that is acknowledged, y of
 * another group with what x was; and z with what was read of x. Of each cut:
 *
 *   C1  the bank (sim/checkers/bank_check.h) finds in it what an audit may find that was sent when
 * the cut was asked for, and nothing that was sent after it was answered; C2  y and z are not ahead
 * of x; C3  what was acknowledged before it was asked for is in it, what was sent after it was
 * answered is not; C4  no key is in it twice.
 *
 * A failure is SIM_ATOMICITY. Half of the seeds have them; the others are as if they did not exist.
 */
#ifndef SYNOD_SIM_WORKLOADS_DB_SNAPSHOT_H
#define SYNOD_SIM_WORKLOADS_DB_SNAPSHOT_H

#include <stdbool.h>
#include <stddef.h>

struct sim;
struct snapshot_workload;

/* After bank_new. NULL: this seed has none, which is fine for the functions below. */
struct snapshot_workload *snapshot_workload_new(struct sim *s);
void snapshot_workload_free(
    struct snapshot_workload *k); /* after workload_free, before bank_free */
void snapshot_workload_require_progress(
    struct snapshot_workload *k); /* one more cut must be made, and read */
bool snapshot_workload_made_progress(const struct snapshot_workload *k, char *missing, size_t size);
void snapshot_workload_stop_requests(struct snapshot_workload *k); /* no new requests */

#endif
