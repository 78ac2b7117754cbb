/* Evicts keys in the groups that this node leads. features/eviction/data_limit.h decides how many
 * bytes each group must free, and this module chooses the keys.
 *
 * A pool thread reads the next keys of the group (shard/key_sample.h). The event loop ranks them by
 * the policy and keeps the worst as *candidates*. An eviction is an ordinary replicated delete of a
 * candidate. Samples are only hints: the evaluation that deletes a key checks again that the key is
 * eligible, is not locked, and has not been used since it was ranked.
 *
 * The node runs one step of deletions per loop iteration, and one background read at a time.
 *
 * Threading: event loop only. */
#ifndef SYNOD_NODE_REPLICA_EVICT_H
#define SYNOD_NODE_REPLICA_EVICT_H

#include "node/core/setting_table.h"
#include "node/replica/group.h"

static inline bool eviction_uses_frequency(enum eviction_policy p)
{
    return p == EVICT_ALLKEYS_LFU || p == EVICT_VOLATILE_LFU;
}
static inline bool eviction_uses_accesses(enum eviction_policy p)
{
    return eviction_uses_frequency(p) || p == EVICT_ALLKEYS_LRU || p == EVICT_VOLATILE_LRU;
}

void evict_init(struct node *n);
void evict_free(struct node *n); /* after the pool has stopped, before the engine is closed */
/* Discards all candidates and debts. Call it when the policies may have changed. */
void evict_reset(struct node *n);
/* Cancels the debts of the previous round. */
void evict_begin_round(struct node *n);
/* Makes the leader of `g` evict `debt_bytes` from the bit set of databases `dbs`. A debt that is
 * smaller than the next key deletes that key with a proportional probability. Between two calls of
 * evict_reset, the sets must be equal or disjoint, and each must keep its policy. */
void evict_assign(struct group *g, uint64_t dbs, enum eviction_policy policy, double debt_bytes);
/* Returns the databases in which this leader has searched all slots and found no eligible key. */
uint64_t evict_exhausted(const struct group *g);
/* Call for each row that the leader of `g` writes. If the row makes a key eligible in databases
 * that were exhausted, returns those databases. Otherwise returns 0. */
uint64_t evict_note_put(struct group *g, struct bytes row);
/* Runs one step of deletions, and starts a background read if one is needed. Returns true if
 * another step is ready. */
bool evict_turn(struct node *n);

#endif
