/* The state "no replica can read these keys", as the whole node knows it. The repair of a replica
 * (repair.h) detects and ends the state, and the nodes exchange it in their STATE frames.
 *
 * No task may wait for such keys in silence. Each does one of two things:
 *
 * - It works around them, through the damage of the layers (store/layers.h). Flushes, expiry,
 *   eviction, the scan of tokens and the relay of feeds do.
 * - It is refused at once (redis/protocol/lost_keys_error.h), because it needs every key. The
 *   command finds the groups in view.lost_groups. That holds for moves, erasures, full backups, and
 *   the initial scans of indexes and feeds. The placement driver begins no split or merge of such a
 *   group, and lets the moves of other groups overtake its moves.
 *
 * Threading: event loop only. */
#ifndef SYNOD_NODE_GROUPS_LOST_KEYS_H
#define SYNOD_NODE_GROUPS_LOST_KEYS_H

#include "node/core/core.h"

/* Records whether the replica of `group` on the node `from` lacks lost keys. */
void lost_keys_on_report(struct node *n, uint16_t from, uint32_t group, bool has_lost);
/* Forgets the reports of a node, which is about to repeat them all. */
void lost_keys_forget(struct node *n, uint16_t from);
/* Updates n->replicas.lost_groups from the local replicas and the reachable nodes. */
void lost_keys_tick(struct node *n);
void lost_keys_free(struct node *n);

static inline bool lost_keys_are_in(const struct node *n, uint32_t group)
{
    return map_get(&n->replicas.lost_groups, group);
}

#endif
