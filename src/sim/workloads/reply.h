/* Parses RESP2 and RESP3 replies for the simulated clients. */
#ifndef SYNOD_SIM_WORKLOADS_REPLY_H
#define SYNOD_SIM_WORKLOADS_REPLY_H

#include "base/bytes.h"

/* Returns the size in bytes of the first reply in `in`, 0 if it is incomplete, or -1 if it is
 * malformed. */
int64_t reply_size(struct bytes in);

enum reply_kind { REPLY_NIL, REPLY_NUMBER, REPLY_TEXT, REPLY_ERROR, REPLY_MANY };
struct reply_view {
    enum reply_kind kind;
    int64_t number;    /* the value for REPLY_NUMBER, or the number of elements for REPLY_MANY */
    struct bytes text; /* for REPLY_TEXT and REPLY_ERROR: the payload, borrowed from the input */
};
/* Returns the type and value of a complete, well-formed reply. */
struct reply_view reply_read(struct bytes raw);
/* Splits an array reply into its elements, which are borrowed from the input. Returns false unless
 * it is an array of exactly `count` elements. */
bool reply_items(struct bytes raw, struct bytes *item, uint32_t count);

/* Maximum number of splits (slot ranges of a snapshot) that reply_splits accepts. */
#define REPLY_SPLITS_MAX 64
typedef char reply_split[16];
/* Extracts the split names from a SNAPSHOT SPLITS reply, [[split, [address, ...]], ...]. Returns
 * their number, or 0 if the reply is malformed. */
uint32_t reply_splits(struct bytes raw, reply_split name[REPLY_SPLITS_MAX]);

#endif
