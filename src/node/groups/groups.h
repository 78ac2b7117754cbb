/* hall: the seats of a node together. Which there are, and which has a slot (groups.c); whose memory
 * goes to the store next (flush.c); which of them a damaged file concerns (scrub.c); what checkers
 * see (inspect.c).
 *
 * For all rooms above. It is the first that knows of more than one seat (tools/layers). A group
 * that is there stays where it is for the node's life. */
#ifndef SYNOD_NODE_GROUPS_GROUPS_H
#define SYNOD_NODE_GROUPS_GROUPS_H

#include "node/replica/replica.h"

/* NULL: there is none of that id. */
static inline struct group *group_named(const struct node *n, uint32_t id)
{
    return id < n->group_count ? n->group[id] : NULL;
}

static inline enum hold_state hold_state(const struct node *n, const struct hold *h)
{
    if (h->group == UINT32_MAX) return HOLD_READY;
    enum hold_state state = group_hold_state(n->group[h->group], h);
    return state == HOLD_READY && h->round > n->stale.told ? HOLD_WAIT : state;
}

/* ---- groups.c ---- */
struct group *group_at(struct node *n, uint32_t id); /* made if it is not there */
void ring_route(struct node *n);                     /* slots to groups, anew */
/* Some other group has slots of this one, and not on disk yet. */
bool group_is_heir(const struct group *g);
uint32_t pins_of(const struct node *n, uint64_t cut);
/* That has all of them; NULL: none. */
struct pin *pin_of_slots(const struct node *n, uint64_t cut, uint16_t slot_lo, uint16_t slot_hi);

/* ---- inspect.c, flush.c, scrub.c, shadow.c ---- */
void seats_check(struct node *n);
void seats_flush(struct node *n);
void scrub_init(struct node *n);
void scrub_free(struct node *n);
void scrub_look(struct node *n);
void shadows_init(struct node *n);
void shadows_free(struct node *n);
void shadows_look(struct node *n);

#endif
