/* Replaces the copies of a cluster map whose changes group 0 has lost
 * (docs/internals/membership.md). */
#ifndef SYNOD_NODE_CLUSTER_MAP_RENEWAL_H
#define SYNOD_NODE_CLUSTER_MAP_RENEWAL_H

struct node;

void map_renewal_tick(struct node *n);

#endif
