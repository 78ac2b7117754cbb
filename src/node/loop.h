/* The node's entry points for the event loop (base/io.h). They run on the event loop's thread
 * only. */
#ifndef SYNOD_NODE_LOOP_H
#define SYNOD_NODE_LOOP_H

#include "base/timer.h"

#include <stdint.h>

/* Ends one iteration of the event loop, after the I/O handlers have run: fires due timers, proposes
 * the iteration's writes for replication, starts the WAL write, and sends finished replies and
 * buffered messages to other nodes. `ctx` is the node. `began_at` and the result are monotonic
 * times in ns; the result is the latest time at which the I/O backend must call again. */
uint64_t loop_iterate(void *ctx, uint64_t began_at);

/* Timer callbacks that run the periodic work (the tick) of the node and of one group. The argument
 * is the tick_timer field of that node or group. */
void node_on_timer(struct timer *a);
void group_on_timer(struct timer *a);

#endif
