/* The limits that flush.c sets on memtables, disk space and writes. Threading: event loop only. */
#ifndef SYNOD_NODE_GROUPS_FLUSH_H
#define SYNOD_NODE_GROUPS_FLUSH_H

#include "node/node.h"

/* Returns the total size of the memtables above which the largest one is flushed. It is the
 * configured size, or more if the store is large and the memory budget allows. */
size_t flush_memtable_limit(const struct node *n);
/* Returns the disk space that the node keeps free for compactions, given the size of its memtables.
 */
uint64_t flush_compaction_reserve_bytes(const struct node *n, uint64_t memtable_bytes);
/* Returns the bytes per second that a node applies while it has this compaction debt. */
uint64_t flush_pace_bytes(uint64_t debt_bytes);

#endif
