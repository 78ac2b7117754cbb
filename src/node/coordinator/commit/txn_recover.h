/* Ends the transactions of a coordinator that has failed or stalled, at the leaders of their
 * groups. Recovery reaches the outcome that the coordinator has reported or would have reported.
 *
 * Threading: event loop only. */
#ifndef SYNOD_NODE_COORDINATOR_COMMIT_TXN_RECOVER_H
#define SYNOD_NODE_COORDINATOR_COMMIT_TXN_RECOVER_H

#include "node/router/request.h"

/* Periodic cleanup on a group's leader after transactions whose coordinator has failed or stalled.
 * Releases their locks, or, if a transaction is already prepared or decided in two-phase commit,
 * starts the recovery that finishes it. */
void txn_recover_tick(struct group *g);
/* Handles a WIRE_TXN frame. Returns false if it is malformed. */
bool txn_recover_on_frame(struct peer *p, struct bytes payload);
/* Returns true if transaction `o` is prepared (two-phase commit) in this group and may need
 * recovery, because its coordinator has failed or it began more than 3 s ago. */
bool txn_is_in_doubt(struct group *g, const struct lock_owner *o);
/* Returns true if the node that coordinates transaction `id` is unreachable, has been removed, or
 * has restarted since the transaction began. */
bool txn_coordinator_is_lost(struct node *n, struct txn_id id);
/* Returns true if this node coordinates the attempt `id`, and may still send requests for it. */
bool txn_is_running(const struct node *n, struct txn_id id);

#endif
