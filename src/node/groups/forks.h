/* What a forked replica (replica/fork.h) means for the other groups of its node. */
#ifndef SYNOD_NODE_GROUPS_FORKS_H
#define SYNOD_NODE_GROUPS_FORKS_H

#include "node/replica/fork.h"

/* Returns true if a forked replica on this node has some of the slots [lo, hi). */
[[nodiscard]] bool fork_overlaps(const struct node *n, uint16_t lo, uint16_t hi);
/* Returns true if this node is a member of the group, but cannot take part because of a forked
 * replica: that of the group, or one from which the group has split off. */
[[nodiscard]] bool fork_excludes_node(const struct group *g);
/* Halts the replicas that a lost split has created, if the map has another group under their id. */
void fork_halt_namesakes(struct node *n);
/* Returns true if the group's row has a configuration that the local replica's log lacks. Either
 * the replica is behind, or the row belongs to another history. */
[[nodiscard]] bool fork_lacks_row(const struct group *g);
/* Returns true in the latter case, which is proved once the replica has chosen that position. */
[[nodiscard]] bool fork_refutes_row(const struct group *g);

#endif
