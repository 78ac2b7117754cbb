/* A memtable: an ordered in-memory map from a key to its versions, newest first. Each version
 * carries the log position that wrote it. A group has one active memtable, and one immutable
 * memtable during a flush.
 *
 * Versions above the applied position are *pending*: the leader has proposed them, but they are not
 * chosen yet. INV-TABLE-1: a key has any number of pending versions and at most one applied
 * version, the oldest. The exception is that a pinned position also keeps the versions that were
 * the newest at that position.
 *
 * A deletion is a version too (a tombstone), because it must hide the key in older layers. A wipe
 * writes a tombstone over every key in the memtable and hides the older layers entirely. A clear
 * does the same for the keys of some classes (clear.h). A trash record only notes a key prefix for
 * the flush to delete.
 *
 * The map is a B+tree (btree.h). Each version, with its key and value, is one block of a slab.
 *
 * Threading: one thread writes. Several threads may read an immutable memtable without pending
 * writes. Any thread may read any memtable at a pinned position (memtable_seek_pinned). */
#ifndef SYNOD_STORE_MEMTABLE_H
#define SYNOD_STORE_MEMTABLE_H

#include "base/bytes.h"
#include "store/clear.h"

struct memtable;

/* Creates an empty memtable for a replica that has applied its log up to position `applied`. */
struct memtable *memtable_new(uint64_t applied);
/* Releases the writer's reference to the memtable. The memory is freed once all snapshot readers
 * have released theirs too (memtable_unpin). NULL is allowed. */
void memtable_free(struct memtable *t);

/* Takes a read snapshot of the memtable at `position`, which must be the current applied log
 * position. Readers at that position keep seeing the same values, and the memtable stays allocated,
 * until memtable_unpin. */
void memtable_pin(struct memtable *t, uint64_t position);
void memtable_unpin(struct memtable *t, uint64_t position);
/* Makes the memtable immutable. No further writes are allowed. */
void memtable_freeze(struct memtable *t);
bool memtable_is_frozen(const struct memtable *t);

enum memtable_result {
    /* The memtable has no version of the key. Look in the older memtable or on disk, unless this
     * memtable hides it (memtable_last_wipe, memtable_cleared). */
    MEMTABLE_NONE,
    MEMTABLE_VALUE,
    MEMTABLE_DELETED,
};

/* Looks up the newest version of a key. Also sets *position to its log position, unless `position`
 * is NULL. The value is borrowed until the next write to the memtable. */
enum memtable_result memtable_get(const struct memtable *t, struct bytes key, struct bytes *value,
                                  uint64_t *position);

/* These functions add a write to the memtable, tagged with its log position, which must not
 * decrease from call to call. The key and value are copied, and may point into this memtable. */
void memtable_put(struct memtable *t, uint64_t position, struct bytes key, struct bytes value);
void memtable_del(struct memtable *t, uint64_t position, struct bytes key);
void memtable_wipe(struct memtable *t, uint64_t position);
void memtable_trash(struct memtable *t, uint64_t position, struct bytes prefix);
/* Adds an applied version of a key, unless the key has one. `value` is NULL for a deletion. Returns
 * false, and changes nothing, if the key has only pending versions. */
bool memtable_fill(struct memtable *t, struct bytes key, const struct bytes *value);
/* Deletes the keys of these classes in `range`, and trashes the prefixes that they own. Takes time
 * proportional to the memtable's keys in that range. If the same pending position has cleared these
 * classes before, it visits only the writes since then, so `range` must be the same. */
void memtable_clear(struct memtable *t, uint64_t position, const struct clear_scheme *scheme,
                    struct engine_range range, uint64_t classes);
/* Makes later wipes in this memtable delete only keys below `hi`, which is copied. After the
 * group splits in two, the keys from `hi` on belong to the new group and must stay unchanged until
 * they are flushed to disk. */
void memtable_narrow(struct memtable *t, struct bytes hi);
/* Marks the memtable's writes up to this log position as applied, and frees the older versions of
 * keys that no reader can see any more. */
void memtable_set_applied(struct memtable *t, uint64_t position);
/* Discards the memtable's uncommitted writes, that is, all writes above the applied log
 * position. */
void memtable_drop_pending(struct memtable *t);
/* Prepares a flush: moves the uncommitted writes (those above the applied log position) into a new
 * memtable and returns it. The old memtable `t` becomes immutable. */
struct memtable *memtable_split_pending(struct memtable *t);

/* Returns the log position of the memtable's newest wipe (deletion of all keys) at or below
 * position `upto`, or 0 if there is none. */
uint64_t memtable_last_wipe(const struct memtable *t, uint64_t upto);
/* Returns the classes that were cleared at or below position `upto`. Unless `position` is NULL,
 * sets it to the log position of the newest of those clears, or to 0. */
uint64_t memtable_cleared(const struct memtable *t, uint64_t upto, uint64_t *position);
/* Passes the newest version of each existing key to clear_plan_keep. */
void memtable_keep_in_plan(const struct memtable *t, struct clear_plan *plan);
/* Returns the number of key prefixes that memtable_trash marked as garbage at positions <= `upto`.
 * Also stores them in `list`, unless it is NULL. The prefixes are borrowed from the memtable. */
size_t memtable_trashed(const struct memtable *t, uint64_t upto, struct bytes *list);

/* Returns true if the memtable has applied (committed) writes, so that a flush would have data to
 * store. */
bool memtable_has_applied(const struct memtable *t);
bool memtable_has_pending(const struct memtable *t);
uint64_t memtable_keys(const struct memtable *t);
size_t memtable_bytes(const struct memtable *t);

/* A cursor for iterating over a memtable, positioned between two keys. The memtable must not be
 * written while a cursor is in use, unless the cursor reads a snapshot (memtable_seek_pinned). */
struct memtable_cursor {
    const struct memtable *memtable;
    const void *leaf;
    unsigned at;
    uint64_t upto; /* Versions at higher log positions are invisible. */
    /* The remaining fields let a cursor that reads a snapshot (memtable_seek_pinned) find its place
     * again after concurrent writes have changed the memtable. */
    bool needs_lock, after_key; /* after_key: the cursor is just after `key`, not before it. */
    struct bytes key;
    uint64_t changes;
};

/* Positions the cursor before the first key >= `key`. memtable_next then yields that key, and
 * memtable_prev the one before it. Versions above log position `upto` are invisible. */
void memtable_seek(const struct memtable *t, struct bytes key, uint64_t upto,
                   struct memtable_cursor *c);
/* Positions a cursor before the first key >= `key` in the memtable's snapshot at log position
 * `upto` (memtable_pin). It is safe on any thread while the memtable is being written. The cursor
 * can only move forward. `key` must stay valid as long as the cursor. The yielded keys and values
 * are valid until the snapshot is released. */
void memtable_seek_pinned(const struct memtable *t, struct bytes key, uint64_t upto,
                          struct memtable_cursor *c);
/* Advances the cursor and yields the memtable's next key, including keys with deletion tombstones.
 * Returns MEMTABLE_NONE at the end. */
enum memtable_result memtable_next(struct memtable_cursor *c, struct bytes *key,
                                   struct bytes *value);
enum memtable_result memtable_prev(struct memtable_cursor *c, struct bytes *key,
                                   struct bytes *value);

void memtable_check(const struct memtable *t);

#endif
