/* Operations on all replication groups of a node: the table of groups and the map from hash slot to
 * group (groups.c), the choice of memtables to flush (flush.c, shadow.c), the scan for corrupt
 * files (scrub.c), and read access for tests (inspect.c).
 *
 * This is the lowest module that may access more than one replica; tools/layers enforces that. A
 * struct group keeps its address until the node is freed. Once its group has been merged away and
 * has a successor (ring_group_position), the struct is reused for another group, but its term
 * number keeps increasing.
 *
 * Threading: event loop only. */
#ifndef SYNOD_NODE_GROUPS_GROUPS_H
#define SYNOD_NODE_GROUPS_GROUPS_H

#include "node/replica/replica.h"

/* Returns the group with this id, or NULL if the node does not know it. */
static inline struct group *group_find(const struct node *n, uint32_t id)
{
    uint32_t position = ring_group_position(id);
    if (position >= n->group_table.positions) return NULL;
    struct group *g = n->group_table.by_position[position];
    while (g && g->id != id) g = g->older;
    return g;
}

/* Returns a group that the node must know: that of an existing request, or one that the slot table
 * names. */
static inline struct group *group_of(const struct node *n, uint32_t id)
{
    struct group *g = n->group_table.by_position[ring_group_position(id)];
    while (g->id != id) g = g->older;
    return g;
}

/* Returns the group to which commands for this slot are routed. */
static inline struct group *group_at_slot(const struct node *n, uint32_t slot)
{
    return group_of(n, n->slot_group[slot]);
}

/* Adjacent slots [lo, hi) that this node routes to one group. */
struct slot_range {
    uint16_t lo, hi;
    uint32_t group;
};
/* Returns the longest range that starts at the slot `lo` and ends at or before `end`. It is empty
 * if lo >= end. */
struct slot_range slot_range_at(const struct node *n, uint16_t lo, uint16_t end);
/* Declares `range`, and sets it to each group's part of the slots [from, end) in ascending order.
 */
#define SLOT_RANGE_FOR_EACH(range, n, from, end)                                                   \
    for (struct slot_range range = slot_range_at(n, from, end); range.lo < range.hi;               \
         range = slot_range_at(n, range.hi, end))

/* Returns whether a command's delayed reply may now be sent. The conditions recorded in its barrier
 * must hold (its data is committed and current), and other nodes must have acknowledged the
 * client-side cache invalidations that the command caused. */
static inline enum barrier_state barrier_state(const struct node *n, const struct reply_barrier *h)
{
    if (h->group == UINT32_MAX) return BARRIER_READY;
    struct group *g = group_find(n, h->group);
    if (!g) return barrier_state_without_result(h);
    if (h->message_ticket > g->leadership.outbox.done && g->leadership.outbox.first)
        return BARRIER_WAIT;
    if (h->handoff_chain && handoff_chain_is_open(g, h->handoff_chain)) return BARRIER_WAIT;
    enum barrier_state state = group_barrier_state(g, h);
    return state == BARRIER_READY && h->invalidation_round > n->invalidation.acked_round
               ? BARRIER_WAIT
               : state;
}

/* ---- groups.c ---- */
/* Publishes the messages whose writes are chosen (replica/outbox.h). Call it in every loop
 * iteration, before replies are released. */
void outboxes_turn(struct node *n);
/* Returns the replication group with this id. Creates its struct if it is missing, and one for each
 * unused lower position too. */
struct group *group_get_or_create(struct node *n, uint32_t id);
/* Returns a copy of n->group in order of ascending id. The caller frees it. */
struct group **groups_sorted_by_id(const struct node *n);
/* Returns the group with the highest id that the node knows at this id's position, if that id is
 * higher than `id`, and otherwise NULL. Earlier groups follow through `older`. */
struct group *group_newest_successor(const struct node *n, uint32_t id);
/* Returns true if this node's cluster map has given the id's position to a later group. */
bool group_is_superseded(const struct node *n, uint32_t id);
/* Returns true if this node's cluster map shows that the group was merged into another. */
bool group_is_merged_away(const struct node *n, uint32_t id);
/* Returns the row that stands for a superseded group, whose own row no longer exists. */
struct ring_group group_superseded_row(uint32_t id, uint64_t epoch);
/* Releases the struct of a superseded group that has neither a replica nor a tombstone. Returns
 * false if it is still in use. */
bool group_forget(struct group *g);
/* Rebuilds the node's table from hash slot to replication group, and retries all waiting commands
 * with the new routes. */
void groups_update_routes(struct node *n);
/* Returns true if the local replica has slots from a split or merge that the cluster map does not
 * show yet. */
bool group_is_ahead_of_map(const struct group *g);
/* Routes the slots to the group with this id, whose leader is ahead of the cluster map. Group 0 may
 * be unable to record the change for a long time. */
void groups_note_slot_claim(struct node *n, uint32_t id, struct slot_claim claim);
/* Returns true if this replication group has taken over a neighboring group's slots and data in a
 * merge, and the result is not yet flushed to disk. */
bool group_has_unflushed_merge(const struct group *g);
/* Returns true if a merge has written the replica's tombstone, and its removal is still due. */
bool group_is_absorbed(const struct group *g);
/* Returns how many of this node's replicas retain (pin) a point-in-time version of their data for
 * this database snapshot. */
uint32_t groups_count_pins(const struct node *n, uint64_t snapshot_id);
/* Returns the point-in-time data (pin) that a local replica retains for this database snapshot and
 * that covers all hash slots in [slot_lo, slot_hi). Returns NULL if there is none. */
struct pin *groups_find_pin(const struct node *n, uint64_t snapshot_id, uint16_t slot_lo,
                            uint16_t slot_hi);

/* ---- inspect.c, flush.c, scrub.c, shadow.c ---- */
void groups_check(struct node *n);
void groups_flush_tick(struct node *n);
/* Returns true if the node may start a flush for work that can wait, such as a job or a backup.
 * Flushes must leave a pool thread for WAL segments, snapshots and reads. */
bool groups_have_room_for_flush(const struct node *n);
/* Sends the requests for entries that replicas have withheld, once there is memory for them
 * (replica/backpressure.h). Call it at the end of each event loop iteration. */
void groups_resume_fetches(struct node *n);
/* Releases the log that is no longer worth retaining for other nodes. */
void groups_retention_tick(struct node *n);
void scrub_init(struct node *n);
void scrub_free(struct node *n);
void scrub_tick(struct node *n);
void shadows_init(struct node *n);
void shadows_free(struct node *n);
void shadows_tick(struct node *n);
/* Returns true if node `id` is a member of a group without a reachable leader. A node that seems
 * dead may then only be cut off, together with the majority of that group. */
[[nodiscard]] bool node_may_lead_unseen(const struct node *n, uint16_t id);

#endif
