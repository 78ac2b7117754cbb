/* The hosts of the cluster as this node knows them (struct ring_lane).
 *
 * The lanes of a host fail together, and share a clock, a disk and a network link. A rule that
 * counts failures or takes a vote must therefore count hosts. Each host has HOST_WEIGHT, which its
 * lanes share equally. A node without lanes, or without a row in the cluster map, is a host by
 * itself.
 *
 * Threading: event loop only. */
#ifndef SYNOD_NODE_CORE_HOSTS_H
#define SYNOD_NODE_CORE_HOSTS_H

#include "node/core/core.h"

#define HOST_WEIGHT 720720 /* divisible by 1 to 16 */

/* Updates the table of hosts after a node's row has changed. Call it with the host ids of the old
 * and of the new row. */
void hosts_update(struct node *n, uint64_t host);

/* Returns true if `a` and `b` are one node, or lanes of one host. */
bool hosts_are_same(const struct node *n, uint16_t a, uint16_t b);
static inline bool hosts_is_own(const struct node *n, uint16_t id)
{
    return hosts_are_same(n, id, n->identity.node);
}
/* Returns true if the cluster map has no other host than this node's. */
bool hosts_is_alone(const struct node *n);
/* Returns the number of the node's host, from 1 to NODE_POSITIONS. It is the position of one of its
 * lanes, and may change with the cluster map. */
uint16_t hosts_number(const struct node *n, uint16_t id);
/* Returns the number of lanes on the node's host, which is at least 1. */
uint32_t hosts_lanes(const struct node *n, uint16_t id);
/* Returns the node's share of HOST_WEIGHT. */
uint64_t hosts_weight(const struct node *n, uint16_t id);

struct hosts_address {
    char text[RING_ADDRESS_BYTES + 8];
};
/* Returns the client address that all lanes of the node's host share. It is empty if unknown. */
struct hosts_address hosts_address(const struct node *n, uint16_t id);

#endif
