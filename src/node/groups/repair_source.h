/* Answers the requests of another replica's repair (repair.h). The source keeps no state between
 * two requests. Threading: event loop only. */
#ifndef SYNOD_NODE_GROUPS_REPAIR_SOURCE_H
#define SYNOD_NODE_GROUPS_REPAIR_SOURCE_H

#include "node/replica/group.h"
#include "shard/range_diff.h"

/* Sends a WIRE_REPAIR frame, unless the node is disconnected or congested. */
void repair_send(struct node *n, uint16_t to, const struct diff_message *m);
/* Returns the size of one exchange in bytes. */
size_t repair_exchange_bytes(const struct node *n);
/* Starts a flush for which a repair waits, if the node has room for one. */
void repair_flush(struct group *g);
/* Replies to a request of node `to`. `g` and its set of `unreadable` keys may be NULL. */
void repair_source_answer(struct node *n, uint16_t to, struct group *g,
                          const struct diff_message *request, const struct range_set *unreadable);

/* Until a split is flushed, the upper slots have no replica on this node, and damage can keep that
 * flush failing. The parent therefore checks their copies, and answers such checks. Returns the end
 * of the slots for which the open replica does the former, or if `as_source` is set, the latter. */
uint16_t repair_slot_hi(const struct group *g, bool as_source);
/* Returns the group that must answer a request for the group `g`, which may be NULL. That is the
 * child if the request checks slots that `g` has given up. May return NULL. */
struct group *repair_source_of(struct node *n, struct group *g, const struct diff_message *request);

#endif
