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

/* No group allocates an object id from here on (SHARD_OBJID_POSITION_MAX). A standby gives these
 * ids to the new objects of transactions in doubt. */
#define STANDBY_OBJID_MIN ((1ull << 63) - (1ull << 55))

/* These bits of a follow epoch with FOLLOW_STANDBY count the steps that have locked the group. */
#define STANDBY_STEP_BITS 0x3fff0000u

/* Returns the follow epoch without the count of steps and without FOLLOW_UNCHECKED. */
static inline uint32_t standby_plain_epoch(uint32_t epoch)
{
    return epoch & FOLLOW_STANDBY ? epoch & ~(STANDBY_STEP_BITS | FOLLOW_UNCHECKED) : epoch;
}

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
