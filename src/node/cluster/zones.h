/* The zones of the cluster as this node knows them (ring/zones.h). Threading: event loop only. */
#ifndef SYNOD_NODE_CLUSTER_ZONES_H
#define SYNOD_NODE_CLUSTER_ZONES_H

#include "node/core/core.h"
#include "ring/zones.h"

/* Returns the name of a node's zone, which is never empty. The string belongs to the node. Until
 * the cluster map has the zone of an initial node, the name comes from that node itself. */
const char *node_zone(const struct node *n, uint16_t id);
/* Returns the zone as Valkey reports it to clients: empty if the node was given no zone. */
const char *node_availability_zone(const struct node *n, uint16_t id);
/* Fills in `t` with the members of the cluster. */
void node_zones(const struct node *n, struct zone_table *t);

#endif
