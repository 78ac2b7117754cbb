/* Keeps a group available while the disks of any of its members are full (guarantee G8).
 *
 * Each node reports its enum wal_space_state to the others. A leader can commit an entry only if
 * its own WAL and those of a majority store it, so it proposes only what fits there:
 *
 *   WAL_SPACE_OK                everything
 *   WAL_SPACE_LOW, _RESERVE     no command that adds data; such commands fail with -OOM
 *   WAL_SPACE_SCARCE            no deletes of single keys either; reads still log the time (G9)
 *   WAL_SPACE_LAST              only FLUSHALL, FEED DROP and the entries of an election
 *   WAL_SPACE_NONE              only the entries of an election
 *
 * From WAL_SPACE_RESERVE on, a follower has only its preallocated segments. It stores entries in
 * them only while the group has no majority with more space, and otherwise falls behind.
 *
 * None of this affects safety, because Paxos treats a rejected message as lost.
 *
 * Threading: event loop only. */
#ifndef SYNOD_NODE_REPLICA_DISK_SPACE_H
#define SYNOD_NODE_REPLICA_DISK_SPACE_H

#include "node/replica/group.h"
#include "store/wal.h"

/* Call after each wal_end_iteration. Announces a change of this node's state. */
void disk_space_update(struct node *n);
/* Call when a peer has reported a state that differs from its previous one. */
void disk_space_peer_changed(struct node *n);
/* Call in each tick of a group that has a local replica. */
void disk_space_tick(struct group *g);

/* Returns the state that the node has last reported, or WAL_SPACE_OK. */
enum wal_space_state disk_space_of_node(const struct node *n, uint16_t id);
/* Returns true if all reachable members have space for a flush, without which they cannot create
 * the new group of a split. */
bool disk_space_allows_split(struct node *n, const struct paxos_config *c);

enum wal_space_state disk_space_of_members(const struct group *g);
/* Returns the state that limits the group's log: that of its leader or of the best reachable
 * majority, whichever is worse. */
static inline enum wal_space_state group_disk_space(const struct group *g)
{
    return g->node->wal_status.any_full ? disk_space_of_members(g) : WAL_SPACE_OK;
}
static inline bool group_disk_is_full(const struct group *g)
{
    return group_disk_space(g) != WAL_SPACE_OK;
}
/* Returns true if deletes of single keys must wait, to leave the remaining memory and WAL space to
 * FLUSHALL and FEED DROP. */
static inline bool group_delays_deletes(const struct group *g)
{
    return g->node->storage.flush.delete_stall || group_disk_space(g) >= WAL_SPACE_SCARCE;
}
/* Returns true if the delay has lasted so long that such deletes fail at once with -OOM. */
static inline bool group_rejects_deletes(const struct group *g)
{
    uint64_t at = g->progress.deletes_fail_at;
    return at && g->node->now >= at && group_delays_deletes(g);
}
/* Returns true if a read may not append to the log, not even the time at which a key has expired.
 */
static inline bool group_delays_time(const struct group *g)
{
    return group_disk_space(g) >= WAL_SPACE_LAST;
}
/* Returns true if a read that must append to the log fails at once with -OOM. */
static inline bool group_rejects_time(const struct group *g)
{
    return group_delays_time(g) && group_rejects_deletes(g);
}
/* Returns the error for a command that the group rejects because of a full disk. */
enum failure group_disk_full_failure(const struct group *g);

/* Returns false if the local replica must ignore a message of node `from` for lack of space. */
bool group_has_space_for(const struct group *g, const struct paxos_message *m, uint16_t from);
/* Returns true if this node has no space for deletes, and could hand over to a peer that has. */
bool disk_space_favours(const struct node *n, uint16_t peer);

#endif
