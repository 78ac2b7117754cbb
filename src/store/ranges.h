/* A sorted list of the key ranges that memtables have marked as garbage by prefix, such as the
 * elements of deleted collections. A memtable flush deletes these ranges from the storage engine,
 * and a checksum of the group's data skips them. */
#ifndef SYNOD_STORE_RANGES_H
#define SYNOD_STORE_RANGES_H

#include "store/memtable.h"

struct ranges {
    /* The key ranges to delete, sorted by lower bound. Each range covers one key prefix, so any two
     * are nested or disjoint. */
    struct engine_range *list;
    size_t count;
    struct buf ends; /* Storage for the `hi` bounds. */
};

/* Adds a range for each prefix that the memtable marked as garbage at log positions <= `upto`. The
 * prefixes are borrowed from the memtable. Call ranges_sort after adding all memtables. */
void ranges_add_trash(struct ranges *r, const struct memtable *t, uint64_t upto);
void ranges_sort(struct ranges *r);
/* Returns true if the key lies in one of the ranges. Successive calls must pass ascending keys and
 * the same cursor *at, which starts at 0. */
bool ranges_cover(const struct ranges *r, size_t *at, struct bytes key);
void ranges_deinit(struct ranges *r);

#endif
