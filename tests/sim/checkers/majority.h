/* Decides from the simulated world whether guarantee G4 (docs/concepts/guarantees.md) applies: a
 * set of nodes is healthy and connected, and holds a majority of a group's replicas. A set of nodes
 * is one of host_set.h. In case of doubt, the functions report that the guarantee does not apply.
 * They only observe, and draw no random numbers. */
#ifndef SYNOD_SIM_CHECKERS_MAJORITY_H
#define SYNOD_SIM_CHECKERS_MAJORITY_H

#include "sim/members.h"

/* Returns true if the node runs and can exchange data with the clients without an injected
 * delay. */
bool majority_reaches_clients(struct sim *s, uint32_t host);
/* Returns true if no injected fault affects these nodes or the links among them. */
bool majority_is_connected(struct sim *s, struct node_set hosts);
/* Like majority_is_connected. During an outage of single links, a link also counts if a third node
 * has both ends, and no node that could be chosen for that has a fault. */
bool majority_can_communicate(struct sim *s, struct node_set hosts);
/* Returns true if an injected fault affects any member of the cluster, or a link between two. */
bool majority_sees_fault(struct sim *s);
/* Returns true if these nodes hold a majority of the replicas of the group with this index, all in
 * a usable state. */
bool majority_holds_group(struct sim *s, struct node_set hosts, uint32_t group);
/* Returns true if majority_holds_group is false for at least one group. */
bool majority_lacks_any_group(struct sim *s, struct node_set hosts);
/* Returns true if these nodes, provided that they are connected, must serve the keys of `slot`
 * to the clients of each of them, without the help of any other node. */
bool majority_must_serve(struct sim *s, struct node_set hosts, uint16_t slot);
/* Returns the nodes on which majority_must_serve can depend for this slot. */
struct node_set majority_candidates(struct sim *s, uint16_t slot);
/* Returns true if a flush, or a standby's step, is prepared in the group of `slot`, and these nodes
 * lack the majority of another group. G4 then lets all keys stay locked. */
bool majority_awaits_flush(struct sim *s, struct node_set hosts, uint16_t slot);

#endif
