/* Checks that applications do not notice a failover (guarantee G36).
 *
 * A node reports each error that a lost leader or reply causes. The run fails if, for the whole
 * life of that command, at most one other node had faults and the rest held a majority of every
 * group. That includes splits, merges and moves. The workloads check that the replies are true. */
#ifndef SYNOD_SIM_CHECKERS_FAILOVER_H
#define SYNOD_SIM_CHECKERS_FAILOVER_H

#include "sim/members.h"

/* Updates member.needed_at of all nodes. Call it every sim_sample_ns. */
void failover_sample(struct sim *s);
/* Returns true if the other nodes could have done without `m` for the last `age_ns`. */
bool failover_is_covered(const struct member *m, uint64_t age_ns);
/* Implements node_callbacks.on_failure. `member` is a struct member. */
void failover_on_failure(void *member, const struct node_failure *f);
/* Adds the node's resolved requests to the coverage counters, before the node is freed. */
void failover_on_exit(const struct member *m);

#endif
