/* Measured round-trip times (RTTs) to other nodes, and the allowances that timeouts add for them.
 * All values are in ns. The allowances are 0 within one data centre (LEASE_DISTANT_NS).
 *
 * Heartbeat replies supply the measurements (paxos/lease.h). They affect only timeouts and windows,
 * never safety. Threading: event loop only. */
#ifndef SYNOD_NODE_CORE_RTT_H
#define SYNOD_NODE_CORE_RTT_H

#include "node/core/core.h"

/* Returns the lowest recent RTT to node `id`. Returns 0 for this node and for a node that has never
 * replied. An unreachable node keeps its last value. */
static inline uint64_t node_rtt(const struct node *n, uint16_t id)
{
    return lease_rtt(&n->leases, id);
}

/* Returns the time to add to a timeout for one exchange with node `id`: two RTTs. */
static inline uint64_t node_allowance(const struct node *n, uint16_t id)
{
    return 2 * lease_distant_rtt(&n->leases, id);
}

/* Returns two RTTs of the longest link between reachable nodes, which need not be a link of this
 * node. It covers a command that is forwarded to any leader and replicated there. Use it if the
 * nodes involved are unknown, or if the work crosses the links of other nodes. */
static inline uint64_t node_cluster_allowance(const struct node *n)
{
    return n->transport.allowance_max;
}

/* Returns the time to add to a wait for a whole cross-group transaction, or for a failover. Each
 * takes up to six RTTs. */
static inline uint64_t node_txn_allowance(const struct node *n)
{
    return 3 * node_cluster_allowance(n);
}

/* Returns the most time that a transaction gains for fetching keys and rows in steps: 24 RTTs. */
static inline uint64_t node_fetch_allowance(const struct node *n)
{
    return 12 * node_cluster_allowance(n);
}

#endif
