/* The backup workload (SIM_WITH_BACKUP). The cluster backs itself up to a store with faults
 * (faults/faulty_store.h), with short intervals and a short retention.
 *
 * Each client increments two counters in different slot ranges in one transaction. The workload
 * inspects the archive every few seconds (checkers/restore_points.h), and adds these rules:
 *
 * W1. A client's counters are equal at every restore point.
 * W2. A restore point includes the transactions that were acknowledged before it, and none that was
 *     sent after it, up to the largest error of any node's clock. FLUSHALL may reset the counters.
 * W3. The archive has no gap, unless the log limit is small, a disk has lost data, a nearly full
 *     disk needed the log's space (src/features/backup/README.md), or a node has exited while it
 * was removing a replica that was moved or merged away. A loss of data or of a replica's log
 *     excuses no further gap once the archive has a restore point after it.
 * W4. Without faults, every entry soon has a restore point. With a small log limit, this is
 *     required only after the clients have stopped.
 * W5. No node reports a newer restore point than the archive has, unless the store has damaged it.
 * W6. In a third of the runs, the store loses or alters objects. Once the other faults have ended,
 *     the newest restore point that any node reports without an alert is unreadable for at most
 *     30 s. Without damage, no check fails.
 * W7. In a sixth of the runs, a second writer claims the archive. The cluster then adds no index,
 *     and reports the writer. The operator forks the backup, and W4 applies to the new archive.
 *     Without a second writer, no node reports one once the faults have ended. */
#ifndef SYNOD_SIM_WORKLOADS_BACKUP_H
#define SYNOD_SIM_WORKLOADS_BACKUP_H

#include <stdbool.h>
#include <stddef.h>

struct faulty_store;
struct member;
struct node;
struct sim;
struct backup_workload;

/* Configures the members for backup and starts the clients. Call it after registers_new and before
 * any node starts. The other functions in this header accept NULL. */
struct backup_workload *backup_workload_new(struct sim *s);
/* Call it after members_deinit and registers_free. */
void backup_workload_free(struct backup_workload *b);
/* Returns the store, which is borrowed. `b` must not be NULL. */
struct faulty_store *backup_workload_store(struct backup_workload *b);
/* Returns true if the clients may exceed backup-log-limit within each interval. */
bool backup_workload_has_small_limit(const struct backup_workload *b);
/* Call it before a node is freed. `n` may be NULL. */
void backup_workload_on_exit(struct backup_workload *b, const struct node *n);
/* Call it with each error that the node of `m` logs. */
void backup_workload_on_error(struct backup_workload *b, const struct member *m, const char *line);
/* Ends the store's faults, and requires a restore point after all entries so far (W4). */
void backup_workload_require_progress(struct backup_workload *b);
/* Returns true once that point exists. Otherwise describes the archive in `missing`. */
bool backup_workload_made_progress(const struct backup_workload *b, char *missing, size_t size);
/* Stops the increments, and lengthens a short backup interval so that the replicas converge. */
void backup_workload_stop_requests(struct backup_workload *b);
/* Inspects the archive a last time, more thoroughly. */
void backup_workload_check_archive(struct backup_workload *b);

#endif
