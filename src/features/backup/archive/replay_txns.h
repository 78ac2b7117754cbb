/* The transaction rows (redis/internal/participant.h) during a replay, and the decision on the
 * transactions that are in doubt at the restore point. The rows stay in memory, as they do in the
 * lock tables of a cluster. {0} is an empty set. One thread uses a set at a time. */
#ifndef SYNOD_FEATURES_BACKUP_ARCHIVE_REPLAY_TXNS_H
#define SYNOD_FEATURES_BACKUP_ARCHIVE_REPLAY_TXNS_H

#include "base/buf.h"
#include "base/map.h"
#include "redis/internal/participant.h"
#include "shard/key_layout.h"

#define REPLAY_TXNS_BYTES_MAX (4ull << 30)
#define REPLAY_TXN_KEY_BYTES  (KEYS_TXN_HEAD + 16)

/* One row. The set owns it, and its bytes. */
struct replay_txn {
    struct bytes key, value;
    struct txn_record record;
    bool commits; /* Set by replay_txns_decide. */
    /* For standby_batch.c: whether the standby has the row and its write set, and the first id of
     * the write set's new objects. They are 0 in a new row. */
    bool stored, applied;
    uint64_t objid_first;
};

struct replay_txns {
    struct map rows; /* Lists of rows, by the hash of the key. */
    uint64_t bytes;
};

/* Adds or replaces a row. Returns false if it is malformed, or if the rows would exceed
 * REPLAY_TXNS_BYTES_MAX. */
bool replay_txns_put(struct replay_txns *t, struct bytes key, struct bytes value);
void replay_txns_del(struct replay_txns *t, struct bytes key);
/* Returns NULL if the set lacks the row. */
struct replay_txn *replay_txns_find(const struct replay_txns *t, struct bytes key);
void replay_txns_deinit(struct replay_txns *t);

/* Decides all transactions, and returns their rows, ordered by transaction and slot. The caller
 * frees the array. */
struct replay_txn **replay_txns_decide(const struct replay_txns *t, size_t *count);

struct replay_decisions {
    /* The write sets (redis/internal/write_set.h) of the prepared rows that commit, as an array of
     * struct bytes that point into the rows. Their order depends only on the rows. */
    struct buf write_sets;
    uint64_t committed, aborted; /* Transactions that have a prepared row. */
};

/* Decides all transactions. The caller frees out->write_sets. */
void replay_txns_resolve(const struct replay_txns *t, struct replay_decisions *out);

/* Raises *objid_max to the id of the object that a row belongs to or refers to. The write sets need
 * higher ids. Ignores the ids that are reserved for standbys. Returns false for a malformed row. */
bool replay_note_objid(struct bytes key, struct bytes value, uint64_t *objid_max);

#endif
