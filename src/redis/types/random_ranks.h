/* Draws distinct elements of a collection by their ranks. */
#ifndef SYNOD_REDIS_TYPES_RANDOM_RANKS_H
#define SYNOD_REDIS_TYPES_RANDOM_RANKS_H

#include "shard/view.h"

/* Returns `count` distinct ranks below `size`, uniformly at random, in ascending order. The caller
 * frees the array. Returns nullptr if the view refuses the time or the memory. */
[[nodiscard]] uint64_t *random_ranks_draw(struct view *v, uint64_t size, uint64_t count);

#endif
