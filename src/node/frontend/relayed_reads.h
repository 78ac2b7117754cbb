/* Relayed reads (docs/internals/read-index.md). A node without a replica would forward all its
 * reads to the leader, so new nodes would add to the load of a cluster's only group. Under load,
 * such a node spreads its connections' reads over the followers. A follower serves them by a read
 * index, or returns them, and they then go to the leader.
 *
 * Threading: event loop only. */
#ifndef SYNOD_NODE_FRONTEND_RELAYED_READS_H
#define SYNOD_NODE_FRONTEND_RELAYED_READS_H

#include "node/frontend/frontend.h"

/* Returns the follower to which the client's next command may be sent at once, or 0 for the usual
 * route. Call it for every command for a group of which this node has no replica. */
uint16_t relayed_reads_choose(struct client *c, const struct command *cmd, const struct group *g);

/* Copies a relayed read from the peer's incoming connection, or returns it at once. */
void relayed_reads_receive(struct peer *p, const struct wire_command *w);
/* Answers the reads whose rounds have ended. Call it after read_rounds_end_iteration. */
void relayed_reads_end_iteration(struct node *n);
/* Forgets the reads from the peer's incoming connection, which has closed. */
void relayed_reads_peer_lost(const struct peer *p);
void relayed_reads_free(struct node *n);

#endif
