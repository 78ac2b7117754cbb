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

#endif
