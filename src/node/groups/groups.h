/* Operations on all groups of a node: the group table and the slot-to-group map (groups.c), the
 * choice of memtables to flush (flush.c, shadow.c), the scan for corrupt files (scrub.c), and read
 * access for checkers (inspect.c).
 *
 * This is the lowest module that may access more than one replica; tools/layers enforces that. A
 * struct group keeps its address until the node is freed. Threading: event loop only. */
#ifndef SYNOD_NODE_GROUPS_GROUPS_H
#define SYNOD_NODE_GROUPS_GROUPS_H

#include "node/replica/replica.h"

/* Returns the group with this id, or NULL if the node does not know it. */
static inline struct group *group_find(const struct node *n, uint32_t id)
{
    return id < n->group_count ? n->group[id] : NULL;
}

/* Returns whether the reply behind this barrier may be sent. In addition to group_barrier_state, it
 * waits until client-side cache invalidations are acknowledged. */
static inline enum barrier_state barrier_state(const struct node *n, const struct reply_barrier *h)
{
    if (h->group == UINT32_MAX) return BARRIER_READY;
    enum barrier_state state = group_barrier_state(n->group[h->group], h);
    return state == BARRIER_READY && h->invalidation_round > n->invalidation.acked_round
               ? BARRIER_WAIT
               : state;
}

/* ---- groups.c ---- */
/* also creates all missing lower ids */
struct group *group_get_or_create(struct node *n, uint32_t id);
/* Rebuilds node->slot_group and retries all waiting requests. */
void groups_update_routes(struct node *n);
/* Returns true if `g` has absorbed another group by a merge that is not yet flushed to disk. */
bool group_has_unflushed_merge(const struct group *g);
/* Returns how many local replicas have pinned their state for this database snapshot. */
uint32_t groups_count_pins(const struct node *n, uint64_t snapshot_id);
/* Returns the local pinned state of this database snapshot that covers all slots in [slot_lo,
 * slot_hi), or NULL. */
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
