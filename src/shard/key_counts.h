/* How many live keys a group has in each database, and of these in each slot: DBSIZE needs the one,
 * a split the other. A database costs memory from its first count on. */
#ifndef SYNOD_SHARD_KEY_COUNTS_H
#define SYNOD_SHARD_KEY_COUNTS_H

#include "base/buf.h"

struct key_counts_db {
    int64_t keys;    /* applied */
    int64_t pending; /* at the leader: the difference that pending writes make */
    int64_t *slot;   /* [slot - slot_lo], applied; NULL: all 0 */
};

struct key_counts { /* with its slots, and else {0}, it is empty */
    uint16_t slot_lo, slot_hi;
    uint8_t dbs; /* no database from this one on was ever counted here. It never falls */
    struct key_counts_db *db;
};

void key_counts_deinit(struct key_counts *t);
/* Of an entry that is applied; own: it was pending. */
void key_counts_add(struct key_counts *t, uint8_t db, uint16_t slot, int64_t delta,
                    bool was_pending);
void key_counts_wipe(struct key_counts *t, bool was_pending);
/* The same of what a leader has evaluated; and: nothing is pending any more. */
void key_counts_add_pending(struct key_counts *t, uint8_t db, int64_t delta);
void key_counts_wipe_pending(struct key_counts *t);
void key_counts_drop_pending(struct key_counts *t);
/* Slots are added, without keys, or taken away with theirs. */
void key_counts_resize(struct key_counts *t, uint16_t slot_hi);
/* Appends the counts of the slots [lo, hi), as a record has them (shard/metadata.h). */
void key_counts_encode(const struct key_counts *t, uint16_t lo, uint16_t hi, struct buf *out);
int64_t key_counts_sum(const struct key_counts *t, uint16_t lo, uint16_t hi); /* of all databases */

static inline struct key_counts_db key_counts_get(const struct key_counts *t, uint8_t db)
{
    return db < t->dbs ? t->db[db] : (struct key_counts_db){0};
}
/* Returns true if the group ever had a database other than 0, or view_prevent_wipe was called. */
static inline bool key_counts_is_mixed(const struct key_counts *t)
{
    return t->dbs > 1;
}

#endif
