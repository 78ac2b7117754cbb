/* Node ids and their positions in tables and sets (docs/internals/membership.md).
 *
 * A node id is never reused, but a removed node's position is. If two ids have the same position,
 * the lower id therefore belongs to a removed node. A table indexed by position must store each
 * entry's node id, or reset the entry when the position is reused. These functions are pure. */
#ifndef SYNOD_BASE_NODE_ID_H
#define SYNOD_BASE_NODE_ID_H

#include <stdint.h>

#define NODE_POSITIONS 255 /* positions are 1 to this, so a position fits in one byte */
#define NODE_ID_MAX    (UINT16_MAX - 1)

/* Returns the node's position. The id 0, which means "no node", has position 0. */
static inline uint16_t node_position(uint16_t id)
{
    return (uint16_t)(id <= NODE_POSITIONS ? id : (id - 1) % NODE_POSITIONS + 1);
}

#endif
