/* Presents the cluster to Redis Sentinel clients. Every node acts as a sentinel on its client port.
 * One data node is named as the master (cluster/sentinel_master.c), and the other data nodes appear
 * as its replicas.
 *
 *   sentinel.c          the SENTINEL commands
 *   sentinel_events.c   the events, such as +switch-master
 *
 * Threading: everything runs on the event loop. */
#ifndef SYNOD_NODE_FRONTEND_SENTINEL_H
#define SYNOD_NODE_FRONTEND_SENTINEL_H

#include "node/frontend/server_commands.h"

/* The roles in which a node is shown. A data node is a sentinel too. */
enum sentinel_role { SENTINEL_MASTER, SENTINEL_REPLICA, SENTINEL_PEER };

/* An address as Sentinel reports it: an IPv6 host has no brackets. */
struct sentinel_endpoint {
    char host[RING_ADDRESS_BYTES];
    int port;
};

/* ---- sentinel.c ---- */
extern const struct local_handler sentinel_handlers[];
/* Returns Sentinel's word for the role: "master", "slave" or "sentinel". */
const char *sentinel_role_name(enum sentinel_role role);
/* Returns true if node `id` is shown in that role. This node is not its own peer. */
bool sentinel_lists(const struct node *n, uint16_t id, enum sentinel_role role);
/* Returns true if node `id` has been unreachable from here for SENTINEL_DOWN_AFTER_MS, or ever
 * since this node started. */
bool sentinel_is_down(struct node *n, uint16_t id);
/* Returns true if this node is on the minority side of a partition. The other side may have named
 * a new master, so this node names none. */
bool sentinel_is_cut_off(struct node *n);
/* Returns true if INFO, ROLE and HELLO describe this node as a replica of the master. */
bool sentinel_reports_replica(const struct node *n);
/* Removes the first name from `names`, a list like the setting sentinel-master-names, and returns
 * it. The result is empty at the end of the list. */
struct bytes sentinel_next_name(struct bytes *names);
/* Returns the master's address for a connection without TLS. */
struct sentinel_endpoint sentinel_master_endpoint(const struct node *n);
/* Converts a node's advertised "host:port". A TLS client gets the TLS port. */
struct sentinel_endpoint sentinel_endpoint_of(const struct client *c, const char *address);
/* Appends the name of node `id` as a replica or as a peer: its address or its id, respectively. */
void sentinel_put_node_name(const struct client *c, uint16_t id, enum sentinel_role role,
                            struct buf *out);

/* ---- sentinel_events.c ---- */
/* Sends this node's subscribers the events for all changes since the last call. */
void sentinel_tick(struct node *n);

#endif
