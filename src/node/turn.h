/* What the backend calls once in each turn (base/io.h); ctx is the node. */
#ifndef SYNOD_NODE_TURN_H
#define SYNOD_NODE_TURN_H

#include <stdint.h>

uint64_t node_turn(void *ctx, uint64_t now);

#endif
