/* An ordered table in memory: key -> versions by log position, newest first. A group's recent layer
 * and its frozen tables.
 *
 * Versions above `applied` are pending. A key has any number of pending versions and at most one
 * applied one, the last of its chain (INV-TABLE-1); but where somebody keeps a position, also those
 * that were the newest there. Deletions are versions, for they hide what lies
 * in the layers below. A wipe writes a deletion over every key of the table and hides the layers
 * below altogether; a trash record only remembers a prefix for the flush.
 *
 * A B+tree. Nodes hold, for each key, 8 of its bytes as a number: those after the prefix that all
 * keys of the node share; so a search compares numbers within the node and touches about one key.
 * Keys and values lie together in one block of the slab.
 *
 * Threads: a table without pending writes that nobody writes any more (frozen) may be read by
 * several; and any table at a position that is kept (table_seek_kept). */
#ifndef SYNOD_STORE_MEMTABLE_H
#define SYNOD_STORE_MEMTABLE_H

#include "base/bytes.h"
#include "store/engine.h"

struct memtable;

struct memtable *memtable_new(uint64_t applied);
/* The one that writes to it lets go of it; it stays until all that keep a position of it have, too.
 * NULL: nothing. */
void memtable_free(struct memtable *t);

/* Who reads it at `position`, which is what is applied now, keeps finding what is there, until it
 * lets go of the table with table_unkeep. */
void memtable_pin(struct memtable *t, uint64_t position);
void memtable_unpin(struct memtable *t, uint64_t position);
/* Nobody writes to it any more. */
void memtable_freeze(struct memtable *t);
bool memtable_is_frozen(const struct memtable *t);

enum memtable_result {
    MEMTABLE_NONE, /* nothing known of this key; if table_wiped, there is nothing below either */
    MEMTABLE_VALUE,
    MEMTABLE_DELETED,
};

/* The newest version. position may be NULL. The value is borrowed until the next write to the
 * table. */
enum memtable_result memtable_get(const struct memtable *t, struct bytes key, struct bytes *value,
                                  uint64_t *position);

/* Positions never fall from call to call. Key and value are copied (they may lie in this table). */
void memtable_put(struct memtable *t, uint64_t position, struct bytes key, struct bytes value);
void memtable_del(struct memtable *t, uint64_t position, struct bytes key);
void memtable_wipe(struct memtable *t, uint64_t position);
void memtable_trash(struct memtable *t, uint64_t position, struct bytes prefix);
/* Wipes from now on concern keys below `hi` only: the others are another group's from here on, and
 * wait for their flush as they are. Copied. */
void memtable_narrow(struct memtable *t, struct bytes hi);
void memtable_set_applied(struct memtable *t, uint64_t position);
void memtable_drop_pending(struct memtable *t);
/* Takes the pending writes out of t, which is frozen, into a new table. */
struct memtable *memtable_split_pending(struct memtable *t);

/* Position of the newest wipe at or below `upto`; 0: none. */
uint64_t memtable_last_wipe(const struct memtable *t, uint64_t upto);
/* Appends the trashed prefixes at or below `upto` to list[0 ... count); borrowed from the table.
 * NULL list: only counts. */
size_t memtable_trashed(const struct memtable *t, uint64_t upto, struct bytes *list);

bool memtable_has_applied(const struct memtable *t); /* anything for a flush? */
bool memtable_has_pending(const struct memtable *t);
uint64_t memtable_keys(const struct memtable *t);
size_t memtable_bytes(const struct memtable *t);

/* A place between keys. No write to the table while it is used. */
struct memtable_cursor {
    const struct memtable *memtable;
    const void *leaf;
    unsigned at;
    uint64_t upto; /* versions above are not seen */
    /* Of table_seek_kept, to find the place again once the table has changed: */
    bool needs_lock, after_key; /* it is before, or behind, */
    struct bytes key;
    uint64_t changes;
};

/* Before the first key >= `key`. Then next yields that one, prev the one before it. */
void memtable_seek(const struct memtable *t, struct bytes key, uint64_t upto,
                   struct memtable_cursor *c);
/* The same of a position that is kept, on any thread, while the table is written to; for table_next
 * alone. `key` is borrowed for the cursor's life; what it yields, while the position is kept. */
void memtable_seek_pinned(const struct memtable *t, struct bytes key, uint64_t upto,
                          struct memtable_cursor *c);
enum memtable_result memtable_next(struct memtable_cursor *c, struct bytes *key,
                                   struct bytes *value); /* NONE: the end */
enum memtable_result memtable_prev(struct memtable_cursor *c, struct bytes *key,
                                   struct bytes *value);

void memtable_check(const struct memtable *t);

#endif
