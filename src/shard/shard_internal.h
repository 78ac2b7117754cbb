/* Private to the two files that implement shard.h. */
#ifndef SYNOD_SHARD_SHARD_INTERNAL_H
#define SYNOD_SHARD_SHARD_INTERNAL_H

#include "shard/shard.h"
#include "shard/effects.h"

/* A replica that a split has created and whose record is not flushed yet. */
struct split_child {
    uint64_t position; /* Log position of the split. */
    uint32_t group;
    struct buf record;
};

struct shard_owner {
    struct shard shard; /* Must be first, because owner_of casts a shard to its owner. */
    struct split_child *children;
    uint32_t child_count;
    /* Bytes in the open batch from commands that read a row which the batch had written. */
    size_t rewritten_bytes;
    /* The sorted keys of the applied transaction records, once they have been searched for. A
     * search passes the tombstones of all recent transactions, and a block of every SST file. */
    struct buf txn_keys;
    bool txn_keys_known;
    void (*flushed)(void *ctx, struct shard *s, int error);
    void (*child_created)(void *ctx, struct shard *s, const struct shard_record *child);
    void (*system)(void *ctx, struct shard *s, struct bytes suffix, struct bytes value,
                   bool deleted);
    void (*txn)(void *ctx, struct shard *s, struct bytes key, struct bytes value, bool deleted);
    void (*db_snapshot)(void *ctx, struct shard *s, const struct effect *e);
    void *ctx;
};

static inline struct shard_owner *owner_of(struct shard *s)
{
    return (struct shard_owner *)s;
}

static inline bool key_is_ours(const struct shard *s, struct bytes key)
{
    return key.size >= 3 && be16_get(key.data) >= s->slot_lo && be16_get(key.data) < s->slot_hi;
}

/* ---- shard.c ---- */

void shard_write_effect(struct shard *s, uint64_t position, const struct effect *e);

#endif
