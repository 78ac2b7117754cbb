/* hall: the seats of a node together. Which there are, and which has a slot (groups.c); whose
 * memory goes to the store next (flush.c); which of them a damaged file concerns (scrub.c); what
 * checkers see (inspect.c).
 *
 * For all rooms above. It is the first that knows of more than one seat (tools/layers). A group
 * that is there stays where it is for the node's life. */
#ifndef SYNOD_NODE_GROUPS_GROUPS_H
#define SYNOD_NODE_GROUPS_GROUPS_H

#include "node/replica/replica.h"

/* NULL: there is none of that id. */
static inline struct group *group_find(const struct node *n, uint32_t id)
{
    return id < n->group_count ? n->group[id] : NULL;
}

static inline enum barrier_state barrier_state(const struct node *n, const struct reply_barrier *h)
{
    if (h->group == UINT32_MAX) return BARRIER_READY;
    enum barrier_state state = group_barrier_state(n->group[h->group], h);
    return state == BARRIER_READY && h->invalidation_round > n->invalidation.acked_round
               ? BARRIER_WAIT
               : state;
}

/* ---- groups.c ---- */
struct group *group_get_or_create(struct node *n, uint32_t id); /* made if it is not there */
void groups_update_routes(struct node *n);                      /* slots to groups, anew */
/* Some other group has slots of this one, and not on disk yet. */
bool group_has_unflushed_merge(const struct group *g);
uint32_t groups_count_pins(const struct node *n, uint64_t snapshot_id);
/* That has all of them; NULL: none. */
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
