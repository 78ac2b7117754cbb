/* Counts each group's moves for balance, as the input of rule R12 (ring/placement.h). The counts
 * restart when the nodes or the number of groups or replicas change. They also restart once a day,
 * because sizes and loads drift. All zeros is an empty state. Threading: not thread-safe. */
#ifndef SYNOD_NODE_CLUSTER_MOVE_COUNTS_H
#define SYNOD_NODE_CLUSTER_MOVE_COUNTS_H

#include "base/map.h"
#include "ring/placement.h"

constexpr uint64_t MOVE_COUNTS_LIFETIME_NS = 86'400'000'000'000;

struct move_counts {
    struct map by_group;
    uint64_t digest, since_ns;
};

/* Sets `balance_moves` in `groups`, which are those of `in`. */
void move_counts_apply(struct move_counts *c, const struct placement_input *in,
                       struct placement_group *groups, uint64_t now_ns);
/* Counts a requested move, unless it repeats the group's last one, which has then failed. */
void move_counts_add(struct move_counts *c, const struct placement_move *move);
void move_counts_deinit(struct move_counts *c);

#endif
