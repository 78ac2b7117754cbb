/* Private to the files that connect this node to its peers (transport.c). Threading: event loop
 * only. */
#ifndef SYNOD_NODE_CLUSTER_TRANSPORT_H
#define SYNOD_NODE_CLUSTER_TRANSPORT_H

#include "node/cluster/cluster.h"

static inline void copy_text(char *to, size_t size, struct bytes from)
{
    size_t count = from.size < size - 1 ? from.size : size - 1;
    if (count) memcpy(to, from.data, count);
    to[count] = 0;
}

/* ---- transport.c ---- */

void peer_close_in(struct peer *p);
void peer_close_out(struct peer *p);
void peer_dial(struct peer *p, const char *address);
void peer_close_if_overdue(struct peer *p);
bool peer_may_dial(struct peer *p);
/* A node that reaches no peer may have been offline while all the others changed their addresses.
 * It therefore also dials the addresses from its command line, and exchanges ids and current
 * addresses with the node that it finds there. That takes a connection of its own, because a frozen
 * process accepts a connection and holds it for seconds. The connection ends after HELLO, because
 * its struct peer is not in the node's table. */
void peers_discover_addresses(struct node *n);

/* ---- peer_hello.c ---- */

/* Validates a HELLO and returns the peer that it names. Returns NULL if the connection must be
 * closed; any rejection has been written to it. */
struct peer *peer_hello_check(struct node *n, struct io_conn *c, const struct wire_hello *h);
/* Returns true if the HELLO may come from a copy of the peer, and then makes this node dial the
 * address in it. */
bool peer_hello_needs_dial(struct node *n, struct peer *p, const struct wire_hello *h);
/* Records the sender of a HELLO as the peer. Returns false, and writes the rejection to the
 * connection, if its disk was rolled back. */
bool peer_hello_admit(struct node *n, struct io_conn *c, struct peer *p,
                      const struct wire_hello *h);

/* ---- peer_frames.c ---- */

/* A rejection stops only a node that was rolled back or removed. A removal refers
 * to this node's own data directory id, so it cannot come from another cluster that now has the
 * peer's address. A node that was removed while offline may still hold replicas, but those were
 * rebuilt elsewhere first. With --seeds, a removed node waits or rejoins instead (seeds.c). */
void peer_on_refuse(struct node *n, struct peer *p, struct bytes payload);
/* Dispatches one frame. `whole` is the shared buffer that contains the payload if a reference to it
 * may be kept, otherwise NULL. Returns false if the connection must be closed. */
bool peer_on_frame(struct node *n, struct peer *p, struct io_conn *c, uint8_t type,
                   struct bytes payload, struct shared_buf *whole);

/* ---- peers.c ---- */

void peer_free(struct peer *p);
struct peer *peer_alloc(struct node *n, uint16_t id);
struct peer *peer_new(struct node *n, uint16_t id);

#endif
