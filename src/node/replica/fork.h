/* A *forked* replica has applied entries that are not in its group's history (P23 in
 * docs/internals/paxos.md), so it may have the only copy of acknowledged writes. It neither votes
 * nor serves, its peers see no replica here, and nothing overwrites or removes its rows. An empty
 * file keeps it so across restarts, until the operator replaces the data directory. */
#ifndef SYNOD_NODE_REPLICA_FORK_H
#define SYNOD_NODE_REPLICA_FORK_H

#include "node/replica/replica.h"

#define FORK_FILE_PREFIX "forked-"

[[nodiscard]] static inline bool group_is_forked(const struct group *g)
{
    return g->broken && g->px && paxos_is_forked(g->px);
}

/* Returns true if a forked replica keeps this member from taking part (groups/forks.h), as far as
 * this node knows. Such a member counts as unreachable and as gone, although its node runs. */
[[nodiscard]] bool group_member_is_forked(const struct group *g, uint16_t node);
[[nodiscard]] bool group_has_forked_member(const struct group *g);
/* Returns the node of a reachable member whose history differs from the local replica's, although
 * neither has halted. Returns 0 if there is none. */
[[nodiscard]] uint16_t group_shunned_member(const struct group *g);

/* Handles PAXOS_FX_FORKED. */
void fork_on_halted(struct group *g);
/* Returns true if the data directory has the file that marks this replica as forked. */
[[nodiscard]] bool fork_is_marked(struct io *io, uint32_t group, uint16_t replica);
/* Halts a replica that has just started, if it was forked before. */
void fork_restore(struct group *g);
/* Returns true if the replica must stay although the group now has these members. Only the operator
 * gives it up, by an unsafe recovery from another replica. */
[[nodiscard]] bool fork_outlasts(const struct group *g, const struct paxos_config *members);
/* For an unsafe recovery from this replica, whose history then becomes the group's. Returns 0 or a
 * negative errno. */
[[nodiscard]] int fork_forget(struct io *io, uint32_t group, uint16_t replica);

#endif
