/* The disk space that flush.c reserves, and its pace of writes. Threading: event loop only. */
#ifndef SYNOD_NODE_GROUPS_FLUSH_H
#define SYNOD_NODE_GROUPS_FLUSH_H

#include "node/node.h"

/* Returns the disk space that the node keeps free for compactions, given the size of its memtables.
 */
uint64_t flush_compaction_reserve_bytes(const struct node *n, uint64_t memtable_bytes);
/* Returns the bytes per second that a node applies while it has this compaction debt. */
uint64_t flush_pace_bytes(uint64_t debt_bytes);

#endif
