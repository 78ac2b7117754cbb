/* Measures how late this node sends its heartbeats, and whether load or a lack of CPU time is the
 * cause. The results are in struct pauses, and go to the peers in STATE frames.
 *
 * If most hosts keep pausing, an election would only replace one slow leader with another. Every
 * node then excuses the silence of its connected peers for a time, its *patience*. That lengthens
 * only the leases that it grants, not those that it relies on (paxos/lease_patience.h).
 *
 * Threading: event loop only. */
#ifndef SYNOD_NODE_CLUSTER_PAUSES_H
#define SYNOD_NODE_CLUSTER_PAUSES_H

#include "node/core/core.h"

/* Call it whenever the heartbeat timer fires, with the time by which it is late. */
void pauses_on_heartbeat_timer(struct node *n, uint64_t late_ns);
/* Updates the patience from the peers' reports. Call it about every 100 ms. */
void pauses_check(struct node *n);

#endif
