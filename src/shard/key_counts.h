/* How many live keys a group has in each database, and of these in each slot: DBSIZE needs the one,
 * a split the other. A database costs memory from its first count on. */
#ifndef SYNOD_SHARD_KEY_COUNTS_H
#define SYNOD_SHARD_KEY_COUNTS_H

#include "base/buf.h"

struct tally_db {
    int64_t keys;    /* applied */
    int64_t pending; /* at the leader: the difference that pending writes make */
    int64_t *slot;   /* [slot - slot_lo], applied; NULL: all 0 */
};

struct tally { /* with its slots, and else {0}, it is empty */
    uint16_t slot_lo, slot_hi;
    uint8_t dbs; /* no database from this one on was ever counted here. It never falls */
    struct tally_db *db;
};

void tally_deinit(struct tally *t);
/* Of an entry that is applied; own: it was pending. */
void tally_add(struct tally *t, uint8_t db, uint16_t slot, int64_t delta, bool own);
void tally_wipe(struct tally *t, bool own);
/* The same of what a leader has evaluated; and: nothing is pending any more. */
void tally_pend(struct tally *t, uint8_t db, int64_t delta);
void tally_pend_wipe(struct tally *t);
void tally_forget_pending(struct tally *t);
/* Slots are added, without keys, or taken away with theirs. */
void tally_resize(struct tally *t, uint16_t slot_hi);
/* Appends the counts of the slots [lo, hi), as a record has them (shard/metadata.h). */
void tally_encode(const struct tally *t, uint16_t lo, uint16_t hi, struct buf *out);
int64_t tally_sum(const struct tally *t, uint16_t lo, uint16_t hi); /* of all databases */

static inline struct tally_db tally_of(const struct tally *t, uint8_t db)
{
    return db < t->dbs ? t->db[db] : (struct tally_db){0};
}
/* Returns true if the group ever had a database other than 0, or view_prevent_wipe was called. */
static inline bool tally_is_mixed(const struct tally *t)
{
    return t->dbs > 1;
}

#endif
