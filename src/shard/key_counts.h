/* The number of keys and of live bytes that a replication group holds, per Redis database and per
 * hash slot. DBSIZE and maxmemory use the totals per database, and dividing a group in two uses the
 * counts per slot. Those are in pages, each of which uses memory only once it has had a key.
 *
 * The live bytes of a key are a function of its meta row (redis/encoding/object.h), and every write
 * logs their change.
 *
 * Threading: event loop only. */
#ifndef SYNOD_SHARD_KEY_COUNTS_H
#define SYNOD_SHARD_KEY_COUNTS_H

#include "base/buf.h"

/* A change to the counts of one database in one hash slot, or those counts themselves. */
struct key_count {
    uint16_t slot;
    uint8_t db;
    int64_t keys, bytes;
};

struct key_counts_slot {
    int64_t keys, bytes;
};

#define KEY_COUNTS_PAGE_SLOTS 16

struct key_counts_db {
    int64_t keys, bytes; /* The totals at the applied position. */
    /* At the leader: the changes from writes that are not applied yet. */
    int64_t pending, pending_bytes;
    /* The applied counts, in pages that start at slot_lo. NULL, for the array or for a page, means
     * that all its counts are 0. */
    struct key_counts_slot **page;
    /* One byte per slot, indexed by slot - slot_lo. It is not zero if the slot has a key, or a
     * pending write creates one there. Scans use it to skip the other slots. May be NULL. */
    uint8_t *occupied;
};

/* The hash slots whose keys are counted. To initialize the struct, set this range and zero the
 * other fields. */
struct key_counts {
    uint16_t slot_lo, slot_hi;
    uint8_t dbs; /* One more than the highest database that was ever counted. Never decreases. */
    struct key_counts_db *db;
};

void key_counts_deinit(struct key_counts *t);
/* Adds a change to the counts when a log entry is applied. was_pending is true if this leader
 * already counted the change when it ran the command (key_counts_add_pending). */
void key_counts_add(struct key_counts *t, struct key_count change, bool was_pending);
/* Sets the applied counts of a bit set of databases to zero when a flush is applied. */
void key_counts_wipe(struct key_counts *t, uint64_t dbs, bool was_pending);
/* These functions track how a leader's uncommitted writes change the totals.
 * key_counts_drop_pending discards those changes when a leader term begins or ends. */
void key_counts_add_pending(struct key_counts *t, struct key_count change);
void key_counts_wipe_pending(struct key_counts *t, uint64_t dbs);
void key_counts_drop_pending(struct key_counts *t);
/* Moves the upper end of the counted hash slot range when the group merges with another or splits
 * in two. Added slots start with no keys, and the counts of removed slots are subtracted from the
 * totals. */
void key_counts_resize(struct key_counts *t, uint16_t slot_hi);
/* Appends the counts of the hash slots [lo, hi) to `out`, encoded as in a replica's on-disk
 * metadata record (shard/metadata.h). */
void key_counts_encode(const struct key_counts *t, uint16_t lo, uint16_t hi, struct buf *out);
/* Returns the number of keys in the slots [lo, hi), over all databases. */
int64_t key_counts_sum(const struct key_counts *t, uint16_t lo, uint16_t hi);

/* A copy of key_counts_db.occupied for some databases, which any thread may read beside a pinned
 * state. Initialize it with {0}. */
struct occupancy {
    uint64_t dbs, nonempty_dbs;
    size_t slots;
    struct buf bytes; /* `slots` bytes for each of nonempty_dbs, in order */
};
/* Replaces the copy by one of these databases. */
void occupancy_copy(struct occupancy *o, const struct key_counts *t, uint64_t dbs);
/* Implements view_source.occupied. */
bool occupancy_get(const struct occupancy *o, uint8_t db, const uint8_t **slots);
static inline void occupancy_deinit(struct occupancy *o)
{
    buf_deinit(&o->bytes);
}

static inline struct key_counts_db key_counts_get(const struct key_counts *t, uint8_t db)
{
    return db < t->dbs ? t->db[db] : (struct key_counts_db){0};
}
/* Returns the applied counts of one database in `slot`, which must be in the counted range. */
static inline struct key_counts_slot key_counts_at(const struct key_counts *t, uint8_t db,
                                                   uint16_t slot)
{
    size_t at = (size_t)(slot - t->slot_lo);
    const struct key_counts_slot *page =
        db < t->dbs && t->db[db].page ? t->db[db].page[at / KEY_COUNTS_PAGE_SLOTS] : NULL;
    return page ? page[at % KEY_COUNTS_PAGE_SLOTS] : (struct key_counts_slot){0};
}
/* Returns the live bytes of a database, including a leader's uncommitted writes. */
static inline int64_t key_counts_bytes(const struct key_counts *t, uint8_t db)
{
    int64_t bytes = db < t->dbs ? t->db[db].bytes + t->db[db].pending_bytes : 0;
    return bytes > 0 ? bytes : 0;
}
#endif
