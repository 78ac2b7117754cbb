/* Connects two nodes through a third one while the link between them is broken (G4).
 *
 * Each node reports the peers that it does not reach. If a dial fails although a directly connected
 * peer reaches its target, the next dial goes to that peer, the *relay*, and begins with a RELAY
 * frame. The relay opens a connection along its own route to the target, authenticates, and then
 * copies bytes in both directions. HELLO and all later frames are therefore end to end, and the
 * target cannot distinguish the connection from a direct one.
 *
 * A relay accepts only while it reaches the target, so routes can form chains but no cycles. The
 * dialler probes the direct address, and reconnects as soon as that answers.
 *
 * Threading: event loop only. */
#ifndef SYNOD_NODE_CLUSTER_RELAY_H
#define SYNOD_NODE_CLUSTER_RELAY_H

#include "node/core/core.h"

void relay_init(struct node *n);
void relay_free(struct node *n);
/* Closes idle relayed connections, and probes the direct addresses of relayed peers. */
void relay_tick(struct node *n);

/* Returns the peers that this node cannot relay to, for its report. */
struct node_set relay_unreached(struct node *n);
/* Returns a random peer that can relay a connection to `target`, or 0 if there is none. */
uint16_t relay_choose(const struct peer *target);
/* Writes the frame that precedes HELLO on a connection that a relay is to pass on to `target`. */
void relay_put_request(struct io_conn *c, uint16_t target);

/* Handles a RELAY frame on an authenticated incoming connection, and takes that connection over.
 * Returns false if the caller must close it instead. */
bool relay_on_request(struct node *n, struct io_conn *c, struct bytes payload);
/* Returns true if relay_on_request has taken the connection over. */
bool relay_owns(const struct io_conn *c);

#endif
