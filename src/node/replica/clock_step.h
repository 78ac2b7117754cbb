/* Keeps relative lifetimes, such as those of locks and tokens, when the clock of a single node is
 * first set (docs/internals/membership.md#clocks). Several nodes have the median of their clocks.
 *
 * While the clock is unset, or the kernel has not reported it as synchronized, commands record
 * which expiry times are relative (shard/relative_ends.h). After a step forward, this module adds
 * the step to those times, by ordinary writes. Until it has finished, the node doubts its clock
 * (node_doubts_clock), so its groups continue from their earlier time.
 *
 * A step of a synchronized clock moves nothing, because it follows a pause of the machine, during
 * which that time has really passed. Some machines never report a synchronized clock, so the
 * recording also ends an hour after the node's start, unless the clock is still unset.
 *
 * Threading: event loop only. */
#ifndef SYNOD_NODE_REPLICA_CLOCK_STEP_H
#define SYNOD_NODE_REPLICA_CLOCK_STEP_H

struct node;

void clock_step_init(struct node *n); /* after the node has read its clock */
void clock_step_free(struct node *n);
/* Does a bounded part of the work. Returns true if another part is ready. */
[[nodiscard]] bool clock_step_turn(struct node *n);

#endif
