/* The disk space that flush.c reserves. Threading: event loop only. */
#ifndef SYNOD_NODE_GROUPS_FLUSH_H
#define SYNOD_NODE_GROUPS_FLUSH_H

#include "node/node.h"

/* Returns the disk space that the node keeps free for compactions, given the size of its memtables.
 */
uint64_t flush_compaction_reserve_bytes(const struct node *n, uint64_t memtable_bytes);

#endif
