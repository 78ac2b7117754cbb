/* The flags in a group's follow epoch (redis/command/follow.h). Only standbys use them. */
#ifndef SYNOD_SHARD_FOLLOW_EPOCH_H
#define SYNOD_SHARD_FOLLOW_EPOCH_H

#include <stdbool.h>
#include <stdint.h>

/* The cluster is a standby, or has paused to become one. */
#define FOLLOW_STANDBY (1u << 30)
/* The data is between two restore points, and is not readable. */
#define FOLLOW_LOADING (1u << 31)
#define FOLLOW_FLAGS   (FOLLOW_STANDBY | FOLLOW_LOADING)
/* With FOLLOW_STANDBY: this replica may have lost steps, and is not readable. The flag is never in
 * the log, so the replicas of a group may differ in it
 * (src/features/backup/standby/README.md#lost-steps). */
#define FOLLOW_UNCHECKED (1u << 15)

static inline bool follow_is_unchecked(uint32_t epoch)
{
    return epoch & FOLLOW_STANDBY && epoch & FOLLOW_UNCHECKED;
}

/* Sets or clears FOLLOW_UNCHECKED in the epoch of a standby. Returns any other epoch unchanged. */
static inline uint32_t follow_with_unchecked(uint32_t epoch, bool unchecked)
{
    if (!(epoch & FOLLOW_STANDBY)) return epoch;
    return unchecked ? epoch | FOLLOW_UNCHECKED : epoch & ~FOLLOW_UNCHECKED;
}

#endif
