/* Counts the live bytes of data that was written before cluster version 4 (shard/key_counts.h).
 *
 * The leader pins the group's applied state and notes the counts of some inexact slots at that
 * moment. A pool thread adds up their keys in bounded steps. Later writes change the count and the
 * data by the same amount, so the difference stays valid, and the leader logs it as a RECOUNT
 * effect. The marks of inexact slots are replicated, so a new leader continues the work.
 *
 * The same pass measures each old collection and stores the size in its meta row.
 *
 * Threading: event loop only. */
#ifndef SYNOD_NODE_GROUPS_RECOUNT_H
#define SYNOD_NODE_GROUPS_RECOUNT_H

struct node;

void recount_init(struct node *n);
void recount_free(struct node *n); /* after the pool has stopped, before the engine is closed */
void recount_tick(struct node *n);

#endif
