/* Finds nodes that are alive but clearly worse than the others, and puts them on probation.
 *
 * Each node keeps a record of every peer, and sends the peer its verdict in STATE frames. A node is
 * on probation while most of its neighbours agree on that, and health.c then transfers its
 * leaderships away. The records therefore survive a crash of the sick node, and one node with a bad
 * network cannot condemn another. Verdicts never affect votes, elections or leases. See "Leader
 * health" in docs/internals/membership.md.
 *
 * Threading: event loop only. */
#ifndef SYNOD_NODE_CLUSTER_SICKNESS_H
#define SYNOD_NODE_CLUSTER_SICKNESS_H

#include "node/core/core.h"

/* Updates the records of all peers, and this node's own probation. Call it about every 100 ms. */
void sickness_check(struct node *n);
/* Handles the peer's reply to the heartbeat that was sent at `sent_at`. */
void sickness_on_echo(struct peer *p, uint64_t sent_at);
/* Returns this node's verdict on the peer. */
struct probation sickness_verdict(const struct peer *p);
/* Returns true if the peer has just failed, so that its report may not show its probation yet. */
bool sickness_verdict_is_pending(const struct peer *p);
/* Ends the peer's probation, if it has one, at the operator's request. Clears its record, and
 * ignores its symptoms for the length of a first probation. */
void sickness_pardon(struct peer *p);
/* Returns the word for an enum sickness in SYNOD STATUS, or NULL for SICKNESS_NONE. */
const char *sickness_name(uint8_t cause);

#endif
