/* The part of a node's access control that concerns other nodes: it records the node's certificate
 * in the cluster map, lists the revoked ones (ring/certificates.h), and compares the options of
 * enum node_access_option. The embedding program supplies the facts (node_host_info), and rejects
 * the revoked keys.
 *
 * Threading: event loop only. */
#ifndef SYNOD_NODE_CLUSTER_ACCESS_CONTROL_H
#define SYNOD_NODE_CLUSTER_ACCESS_CONTROL_H

#include "node/node.h"
#include "node/router/router.h"

/* Sends a command to group 0 if the map lacks this node's certificate. Returns true if it did. */
bool access_record_certificate(struct node *n, router_done_fn *done, void *ctx);
/* Returns false if the list cannot have changed since the call that set *epoch, which starts as 0.
 * Otherwise appends the ids of all revoked keys, without separators. */
bool access_list_revoked(const struct node *n, uint64_t *epoch, struct buf *key_ids);

/* Returns the value for wire_report.access_digests. */
uint64_t access_digests(const struct node *n);
/* Returns the name of the option as in a node's file. */
const char *access_option_name(enum node_access_option option);
/* Returns a connected node that has another value of the option than this one, or 0. */
uint16_t access_find_difference(const struct node *n, enum node_access_option option);

#endif
