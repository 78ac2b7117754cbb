/* Thrifty replication: a leader sends a new entry at once only to as many followers as its quorum
 * needs (Moraru et al., "There Is More Consensus in Egalitarian Parliaments", SOSP 2013, §6.2). The
 * others get it with their next message, or within a tick, and write many entries with one sync. A
 * write thus costs about two syncs instead of three. COMMIT messages are delayed in the same way.
 *
 * So is the CONFIRM message of a read, which therefore wakes one follower of two.
 *
 * An entry or a CONFIRM that has no quorum within THRIFTY_HEDGE_NS is sent to all followers (a
 * hedged request).
 *
 * Messages are only delayed, which Paxos permits, so safety does not depend on this module.
 *
 * Threading: event loop only. */
#ifndef SYNOD_NODE_REPLICA_THRIFTY_H
#define SYNOD_NODE_REPLICA_THRIFTY_H

#include "node/replica/group.h"

#define THRIFTY_HEDGE_NS (3 * MS)

void thrifty_init(struct node *n);
void thrifty_free(struct node *n);

/* Returns true if the group's message for `node` may be sent lazily (peer_put_paxos_lazy). The
 * caller must then send it. */
bool thrifty_may_delay(struct group *g, const struct paxos_message *m, uint16_t node);
/* Call at the leader when something waits for all replicas. The node sends its delayed messages
 * now, and delays none for a short time. */
void thrifty_hurry(struct group *g);
/* Call before the peers end the iteration. Returns when it must run again, in monotonic
 * ns, or UINT64_MAX. */
uint64_t thrifty_end_iteration(struct node *n);

#endif
