/* Keeps a replica that receives entries faster than it can store them within the node's memory
 * budget (guarantee G19). Received entries occupy memory until the WAL has written them, and then
 * in a memtable until it is flushed.
 *
 * A leader delays its own writes (groups/flush.c), but it needs only a majority and does not wait
 * for a slow follower. The follower therefore protects itself in two stages:
 *
 * 1. It withholds its requests for chosen entries, which slows down a catch-up and wastes nothing.
 * 2. It ignores messages that carry data. It then falls behind, and catches up later.
 *
 * Neither affects safety, because Paxos treats these messages as lost.
 *
 * Threading: event loop only. */
#ifndef SYNOD_NODE_REPLICA_BACKPRESSURE_H
#define SYNOD_NODE_REPLICA_BACKPRESSURE_H

#include "node/replica/group.h"

/* Returns true if the local replica must not send this request for entries now. The request is
 * then repeated by groups_resume_fetches. */
bool backpressure_withholds(struct group *g, const struct paxos_message *m);
/* Returns true if the local replica must ignore this incoming message. */
bool backpressure_rejects(struct group *g, const struct paxos_message *m);
/* Returns true if the node has the memory to request entries again. */
bool backpressure_has_eased(const struct node *n);

#endif
