/* Helpers for the simulated clients, on top of the reply parser. */
#ifndef SYNOD_SIM_WORKLOADS_REPLY_H
#define SYNOD_SIM_WORKLOADS_REPLY_H

#include "redis/protocol/reply_parse.h"

/* Returns true for a bulk string or a simple string. */
static inline bool reply_is_text(struct parsed_reply v)
{
    return v.type == REPLY_TYPE_STRING || v.type == REPLY_TYPE_SIMPLE;
}
/* Splits a complete reply into its items, which are borrowed from the input. Returns false unless
 * it is an aggregate of exactly `count` items. */
bool reply_items(struct bytes raw, struct bytes *item, uint32_t count);

/* Maximum number of splits (slot ranges of a snapshot) that reply_splits accepts. */
#define REPLY_SPLITS_MAX 64
typedef char reply_split[16];
/* Extracts the split names from a SNAPSHOT SPLITS reply, [[split, [address, ...]], ...]. Returns
 * their number, or 0 if the reply is malformed. */
uint32_t reply_splits(struct bytes raw, reply_split name[REPLY_SPLITS_MAX]);

#endif
