/* Operations on all replication groups of a node: the table of groups and the map from hash slot to
 * group (groups.c), the choice of memtables to flush (flush.c, shadow.c), the scan for corrupt
 * files (scrub.c), and read access for tests (inspect.c).
 *
 * This is the lowest module that may access more than one replica; tools/layers enforces that. A
 * struct group keeps its address until the node is freed.
 *
 * Threading: event loop only. */
#ifndef SYNOD_NODE_GROUPS_GROUPS_H
#define SYNOD_NODE_GROUPS_GROUPS_H

#include "node/replica/replica.h"

/* Returns the group with this id, or NULL if the node does not know it. */
static inline struct group *group_find(const struct node *n, uint32_t id)
{
    return id < n->group_count ? n->group[id] : NULL;
}

/* Returns whether a command's delayed reply may now be sent. The conditions recorded in its barrier
 * must hold (its data is committed and current), and other nodes must have acknowledged the
 * client-side cache invalidations that the command caused. */
static inline enum barrier_state barrier_state(const struct node *n, const struct reply_barrier *h)
{
    if (h->group == UINT32_MAX) return BARRIER_READY;
    struct group *g = n->group[h->group];
    if (h->message_ticket > g->leadership.outbox.done) return BARRIER_WAIT;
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
/* Returns the replication group with this id. Creates its struct if it is missing, and those of all
 * missing lower ids too. */
struct group *group_get_or_create(struct node *n, uint32_t id);
/* Rebuilds the node's table from hash slot to replication group, and retries all waiting commands
 * with the new routes. */
void groups_update_routes(struct node *n);
/* Returns true if this replication group has taken over a neighboring group's slots and data in a
 * merge, and the result is not yet flushed to disk. */
bool group_has_unflushed_merge(const struct group *g);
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
void scrub_init(struct node *n);
void scrub_free(struct node *n);
void scrub_tick(struct node *n);
void shadows_init(struct node *n);
void shadows_free(struct node *n);
void shadows_tick(struct node *n);

#endif
