/* Checks of the state that the files of node/cluster share. They visit all groups and peers, so
 * only node_check calls them, between two iterations of the event loop. They assume that the peers
 * follow the protocol. Threading: event loop only. */
#ifndef SYNOD_NODE_CLUSTER_INVARIANTS_H
#define SYNOD_NODE_CLUSTER_INVARIANTS_H

struct node;

/* Asserts the invariants of replicas' lifecycles, the reconciler, the map and the connections. */
void cluster_check_invariants(struct node *n);
/* Asserts those of snapshot transfers, whose state is private to snapshot_transfer.c. */
void transfer_check_invariants(const struct node *n);

#endif
