/* What the backend calls once in each turn (base/io.h); ctx is the node. */
#ifndef SYNOD_NODE_LOOP_H
#define SYNOD_NODE_LOOP_H

#include "base/timer.h"

#include <stdint.h>

uint64_t loop_iterate(void *ctx, uint64_t now);

/* What the alarms of a node and of a group ring. */
void node_on_timer(struct timer *a);
void group_on_timer(struct timer *a);

#endif
