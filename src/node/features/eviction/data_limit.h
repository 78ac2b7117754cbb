/* Enforces maxmemory, the limit on live bytes (shard/key_counts.h), across all groups and nodes.
 * docs/internals/eviction.md explains the design.
 *
 * A database with a limit of its own is a *pool*, and all other databases share one more pool.
 * While any limit or policy is set, each node works in rounds of 10 ms. In a round, the node:
 *
 * 1. sends the live bytes and rankings of the groups that it leads to all nodes, in a USAGE frame;
 * 2. adds up each pool from its own groups and the others' latest reports;
 * 3. divides any excess between the groups that hold the coldest keys (ranking.h), and orders its
 *    own groups to evict their parts (evict.h);
 * 4. grants its writers a part of the space up to 6% above the limit. Writers that use up this
 *    allowance wait for the next round, so they cannot outrun eviction.
 *
 * A pool is *full* if it exceeds its limit and has nothing to evict. Commands that add data to it
 * are then rejected.
 *
 * Threading: event loop only. */
#ifndef SYNOD_NODE_GROUPS_DATA_LIMIT_H
#define SYNOD_NODE_GROUPS_DATA_LIMIT_H

#include "node/replica/group.h"

/* Charges the effects of an evaluation at the leader of `g` to their pools. */
void data_limit_charge(struct group *g, struct bytes effects);

#endif
