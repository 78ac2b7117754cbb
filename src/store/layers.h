/* One group's ordered key-value state, stored in layers as in an LSM tree. From newest to oldest,
 * the layers are the memtable, an immutable memtable that is being flushed, and the storage engine
 * on disk. The memtable is at once the write buffer, the cache of recent writes, and the leader's
 * speculative state.
 *
 * Positions. Each write carries the log position of its entry. Writes above the applied position
 * are *pending*: the leader has proposed them, but they are not chosen yet. layers_get and
 * layers_range see them, so that the leader can evaluate later commands on top of them.
 * layers_drop_pending discards them when the leadership is lost. layers_set_applied(p) declares all
 * writes at positions <= p chosen and valid, and these are never discarded. A follower writes
 * position p only when it applies p. Calls with the same position take effect in order: a wipe
 * deletes an earlier put of the same entry, but not a later one.
 *
 * Keys are full engine keys (shard/key_layout.h). All keys of a group lie in the range [lo, hi)
 * that is given at creation.
 *
 * Holes. A *hole* is a range of keys whose rows in the engine are missing or out of date. Writes
 * to it work as usual. INV-LAYERS-1: a read never returns the engine's rows in a hole; it fails
 * with ENGINE_E_IO instead. layers_fill closes a hole.
 *
 * Damage. The owner of the layers names the ranges that will stay unreadable for some time, whether
 * they are holes or lie in bad blocks. Flushes then work around them, and so can a reader that need
 * not see every row. Ordinary reads still fail there.
 *
 * Borrowing. A returned value is valid until the next change to these layers (a write, a drop, or
 * the start or end of a flush), and at most until the node calls value_cache_end_iteration.
 *
 * Progress. After ENGINE_MISS and layers_fetch, the same read may miss again if the caches are too
 * small for the command. After a few restarts, the caller therefore evaluates the command with
 * block = true, which never misses.
 *
 * Threading: event loop only, except where a function states otherwise. */
#ifndef SYNOD_STORE_LAYERS_H
#define SYNOD_STORE_LAYERS_H

#include "base/io.h"
#include "store/clear.h"
#include "store/range_set.h"

struct layers;

struct layers_options {
    struct io *io;
    struct engine *engine; /* Borrowed; shared by all groups of the node. */
    /* The node's shared cache of values read from disk; borrowed. If it is NULL, nothing is cached,
     * and a value read from disk stays valid until the group's memtables next change. */
    struct value_cache *cache;
    struct bytes lo, hi;               /* The group's key range [lo, hi); copied. */
    const struct clear_scheme *scheme; /* Borrowed. May be NULL without layers_clear. */
    /* The storage key of the replica's metadata record, which each memtable flush rewrites. It must
     * sort at or after the end of the group's key range. Copied. */
    struct bytes applied_key;
    /* The replica's metadata record as it is now stored on disk. It is copied, so that
     * layers_record can return it without a disk read. */
    struct bytes record;
    /* Called when a memtable flush ends. If error is 0, the storage engine holds all writes up to
     * log position `position`. Otherwise error is a negative errno, and the next layers_flush
     * retries. */
    void (*flushed)(void *ctx, uint64_t position, int error);
    void *ctx;
};

struct layers *layers_new(const struct layers_options *options);
/* Frees a group's store (its memtables over the shared storage engine) without waiting. No flush
 * may be running, unless the I/O backend has been destroyed. */
void layers_free(struct layers *s);

/* Reads from disk the replica's metadata record, exactly as the last memtable flush stored it. The
 * result is empty if there has been no flush. Blocks, so use it only at startup. */
enum engine_result layers_flushed_record(struct layers *s, struct buf *record);
/* Returns the replica's metadata record as it is stored on disk, without a disk read. This is the
 * record of the last successful memtable flush, or else the one passed to layers_new. It is
 * borrowed until the next flush ends. */
struct bytes layers_record(const struct layers *s);

/* Returns the I/O backend and the storage engine that a group's store was created with. */
void layers_get_backend(const struct layers *s, struct io **io, struct engine **engine);

/* ---- reading (includes the leader's pending writes) ---- */
enum layers_read_mode {
    LAYERS_READ_BLOCKING,
    LAYERS_READ_CACHED, /* Returns ENGINE_MISS if the read needs the disk. */
    /* Also returns ENGINE_MISS without trying the engine's block cache while most such tries fail.
     * The retry after the fetch must use another mode, because the row may be only in that cache.
     */
    LAYERS_READ_FIRST_ATTEMPT,
};
/* Reads the newest value of a key from a group's memtables or the storage engine. Sets *position to
 * the log position of the memtable write that determined the result, or to 0 if the result came
 * from the engine. The caller uses the position to detect that it has read an uncommitted write. */
enum engine_result layers_read(struct layers *s, struct bytes key, enum layers_read_mode mode,
                               struct bytes *value, uint64_t *position);
static inline enum engine_result layers_get_at(struct layers *s, struct bytes key, bool block,
                                               struct bytes *value, uint64_t *position)
{
    return layers_read(s, key, block ? LAYERS_READ_BLOCKING : LAYERS_READ_CACHED, value, position);
}
static inline enum engine_result layers_get(struct layers *s, struct bytes key, bool block,
                                            struct bytes *value)
{
    uint64_t position;
    return layers_get_at(s, key, block, value, &position);
}
/* Calls `each` for a group's existing keys in [lo, hi), in ascending order or descending if
 * `reverse` is set. Returns ENGINE_FOUND if `each` stopped the scan by returning false, and
 * ENGINE_ABSENT at the end of the range. A cache miss (ENGINE_MISS) or disk error (ENGINE_E_IO) may
 * occur after some keys were visited. `each` must not write to the group's data, and borrows key
 * and value for the call. */
enum engine_result layers_range(struct layers *s, struct bytes lo, struct bytes hi, bool reverse,
                                bool block,
                                bool (*each)(void *ctx, struct bytes key, struct bytes value),
                                void *ctx);
/* Calls `each` for a group's keys in [lo, hi) in ascending order. Sees only applied writes, not the
 * leader's uncommitted ones. The results are those of layers_range. */
enum engine_result
layers_range_applied(struct layers *s, struct bytes lo, struct bytes hi, bool block,
                     bool (*each)(void *ctx, struct bytes key, struct bytes value), void *ctx);
/* Like a blocking layers_range. In the damage, visits only the rows that a point read returns. */
enum engine_result
layers_range_readable(struct layers *s, struct engine_range range,
                      bool (*each)(void *ctx, struct bytes key, struct bytes value), void *ctx);
/* A request to load keys from disk after a cache miss. A pool thread reads them, so that a later
 * non-blocking read finds them in a cache. The callback `done` then runs on the event loop. The
 * group's store may be freed in the meantime, but the cache and the storage engine may not. The
 * caller fills the key bounds `lo` and `hi` beforehand, and calls layers_fetch_deinit in the end.
 */
struct layers_fetch {
    struct buf lo, hi; /* The key range [lo, hi), or the single key `lo` if `hi` is empty. */
    bool reverse;      /* Read the range from its end. */
    size_t bytes_max;  /* Stop once keys and values of this size are loaded; 0 means no limit. */
    /* Further keys to load, each prefixed with its length. They are read in parallel (fetch.h), and
     * their read errors are ignored. */
    struct buf extra_keys;
    void (*done)(void *ctx, struct layers_fetch *f);
    void *ctx;
    /* The outcome of the background disk read: ENGINE_FOUND or ENGINE_ABSENT on success, otherwise
     * ENGINE_E_IO. */
    enum engine_result result;
    bool offered_large; /* The single key has a large value, which the cache may have refused. */
    /* The remaining fields are private to layers.c. */
    struct io_work work;
    struct engine *engine;
    struct value_cache *cache;
    uint64_t reservation;
    struct buf value;
    bool reading;              /* The read of `lo` has not finished. */
    struct fetch_batch *batch; /* The further keys; NULL if there are none. */
};
/* Starts loading keys from disk into the cache on a pool thread. The request `f` must stay valid
 * until its `done` callback runs. */
void layers_fetch(struct layers *s, struct layers_fetch *f);
static inline bool layers_fetch_is_running(const struct layers_fetch *f)
{
    return f->reading || f->batch;
}
/* Adds to a running fetch a key that will probably be read soon. `s` is the store of the key's
 * group, which may differ from that of the fetch. Returns false if the node is already loading as
 * much as it may. Call layers_fetch_submit after the last hint. `done` waits for hints too. */
bool layers_fetch_hint(struct layers *s, struct layers_fetch *f, struct bytes key);
void layers_fetch_submit(struct layers_fetch *f);
/* Frees the memory of a fetch. It must not be running, unless the I/O backend has been destroyed.
 * The value cache must still exist. */
void layers_fetch_deinit(struct layers_fetch *f);

/* ---- writing ---- */
/* Writes a key to the memtable as part of the log entry at `position`. Positions must not decrease
 * from call to call. Copies the key and value. */
void layers_put(struct layers *s, uint64_t position, struct bytes key, struct bytes value);
void layers_del(struct layers *s, uint64_t position, struct bytes key);
/* Deletes all earlier data in the group's key range. Like any write, this deletion is
 * undone if its log entry is not committed. Takes time proportional to the number of keys in the
 * memtable. */
void layers_wipe(struct layers *s, uint64_t position);
/* Like layers_wipe, but deletes only the keys of these classes, and the keys that they own
 * (clear.h). Until the next flush, the result of reading the latter is undefined. */
void layers_clear(struct layers *s, uint64_t position, uint64_t classes);
/* Marks all keys with this prefix as garbage from log position `position` on, at the cost of a
 * single memtable record. A later flush deletes them. Until then, the result of reading them is
 * undefined. They must never be written again. */
void layers_trash(struct layers *s, uint64_t position, struct bytes prefix);
/* Deletes the rows in `range` that are older than `position`, and closes its holes. Call it when
 * that position is applied; no later write may be pending. Until the next flush, reads of the range
 * fail as in a hole, and the layers count as having a wipe. */
void layers_discard(struct layers *s, uint64_t position, struct engine_range range);
bool layers_is_discarding(const struct layers *s);
/* Returns true if a pending write or clear may change the range. */
bool layers_has_pending(const struct layers *s, struct engine_range range);
/* Declares all writes up to log position `position` committed and applied, so that they are never
 * discarded. The position must not decrease. */
void layers_set_applied(struct layers *s, uint64_t position);
/* Discards the memtable's writes from log entries that are not applied yet. Call when the replica
 * stops being the leader. */
void layers_drop_pending(struct layers *s);
/* Shrinks a group's store when the group splits in two: the store keeps the keys [lo, at) and gives
 * up [at, hi). The next memtable flush to start writes the in-memory data of both ranges to disk
 * atomically, together with the new group's metadata `record` under `record_key` (which must be >=
 * hi). After that flush, the new group's store may be opened on [at, hi). All writes must be
 * applied. All arguments are copied. Several splits may wait for the same flush. */
void layers_narrow(struct layers *s, struct bytes at, struct bytes record_key, struct bytes record);
/* Extends a group's key range to [lo, new_hi) when it absorbs another group, taking over that
 * group's data on disk. The next memtable flush to start also stores the metadata `record` under
 * `record_key`. All writes must be applied. No memtable may contain a wipe or a clear, because it
 * would hide the added data. */
void layers_widen(struct layers *s, struct bytes new_hi, struct bytes record_key,
                  struct bytes record);
/* Returns true if a wipe or a clear is in a memtable and has not been written to
 * disk yet. */
bool layers_has_wipe(const struct layers *s);
/* Returns true if the group was split or merged (layers_narrow, layers_widen), and the metadata
 * record of that change has not been flushed to disk yet. */
bool layers_has_unflushed_split(const struct layers *s);
/* Returns the end of the key range as it was before the unflushed splits, borrowed until the next
 * event. Sets *has_holes if the ranges that those splits have removed had holes. */
struct bytes layers_unflushed_hi(const struct layers *s, bool *has_holes);

/* ---- pins: point-in-time reads ---- */

/* A pin is a read-only snapshot of a group's applied state at one moment. Creating one copies no
 * data and never waits for the disk. */
struct layers_pin;
struct layers_pin *layers_pin_new(struct layers *s);
/* Releases a pin (a read-only snapshot of a group's data). Call on the event loop when no thread is
 * reading it. A pin may outlive the group's store, but not the storage engine. */
void layers_pin_free(struct layers_pin *p);
/* Tries to detach a pin (a read-only snapshot of a group's data) from the active memtable. Any
 * thread may read a pin, but while the pin shares the active memtable, a reader takes a mutex for
 * each key and can delay the event loop. Low-priority threads must therefore wait until this
 * function returns true.
 *
 * Returns true if the pinned memtable no longer receives writes, because a flush has started, it
 * had no applied data, or the group's store was freed. A memtable of at most LAYERS_PIN_COPY_MAX
 * bytes without a wipe is copied instead, so the function returns true without a flush. */
bool layers_pin_detach(struct layers_pin *p);
#define LAYERS_PIN_COPY_MAX (512u << 10)
/* Calls `each` for the keys in [lo, hi) of a pin (a read-only snapshot of a group's data), in
 * ascending order. May block on the disk. Several threads may read the same pin concurrently. */
enum engine_result layers_pin_range(const struct layers_pin *p, struct bytes lo, struct bytes hi,
                                    bool (*each)(void *ctx, struct bytes key, struct bytes value),
                                    void *ctx);
/* The same, but in the damage it visits only the rows that a point read returns. There it may also
 * omit rows that have been deleted since the pin was created. */
enum engine_result
layers_pin_range_readable(const struct layers_pin *p, struct bytes lo, struct bytes hi,
                          bool (*each)(void *ctx, struct bytes key, struct bytes value), void *ctx);
/* Visits the keys that such a read tries in the damage. They include all keys that would exist if
 * the damaged files were removed. Ignore the values. */
enum engine_result
layers_pin_salvaged_keys(const struct layers_pin *p, struct engine_range range,
                         bool (*each)(void *ctx, struct bytes key, struct bytes value), void *ctx);
/* Like layers_pin_range, for a range that is read often, in either direction. It fills the engine's
 * cache. */
enum engine_result
layers_pin_lookup_range(const struct layers_pin *p, struct bytes lo, struct bytes hi, bool reverse,
                        bool (*each)(void *ctx, struct bytes key, struct bytes value), void *ctx);
/* Reads one key from a pin (a read-only snapshot of a group's data). Intended for many lookups
 * within [lo, hi), which share one storage engine iterator, *scan. Set *scan to NULL before the
 * first call, pass it to each call, and release it with layers_pin_scan_end. The value is borrowed
 * until the next call. */
enum engine_result layers_pin_get(const struct layers_pin *p, struct engine_iter **scan,
                                  struct bytes lo, struct bytes hi, struct bytes key,
                                  struct bytes *value);
void layers_pin_scan_end(const struct layers_pin *p, struct engine_iter *scan);
/* Reads one key from a pin (a read-only snapshot of a group's data) into `value`, waiting for the
 * disk if necessary. Leaves the disk blocks in the storage engine's cache for later reads. */
enum engine_result layers_pin_fetch(const struct layers_pin *p, struct bytes key,
                                    struct buf *value);
/* Estimates the bytes that [lo, hi) has in the engine's present files. May block on the disk. */
uint64_t layers_pin_file_bytes(const struct layers_pin *p, struct bytes lo, struct bytes hi);
/* Reads a key range in order to load it into the storage engine's cache. It combines a snapshot of
 * the memtables with the engine's current state, so the values may not be from a single moment. Use
 * them only as hints for further prefetching. */
enum engine_result
layers_pin_fetch_range(const struct layers_pin *p, struct bytes lo, struct bytes hi,
                       bool (*each)(void *ctx, struct bytes key, struct bytes value), void *ctx);

/* An estimator of how many bytes of live data on disk the memtable's applied deletions and
 * overwrites will make obsolete once they are flushed. It holds a snapshot of the current state, so
 * create and free it on the event loop. */
struct layers_shadow;
struct layers_shadow *layers_shadow_new(struct layers *s);
/* Estimates how many bytes on disk the memtable's deletions and overwrites will make obsolete, by
 * looking up one in `stride` of its keys in the storage engine. Blocks; any thread may call it. */
uint64_t layers_shadow_estimate(struct layers_shadow *h, uint64_t stride);
void layers_shadow_free(struct layers_shadow *h); /* NULL is allowed */

/* ---- holes ---- */

/* Returns the holes, which are borrowed until the layers change. A clear extends them to whole
 * slots, because its flush relies on the owners of a slot's rows (INV-CLEAR-2). */
const struct range_set *layers_holes(const struct layers *s);
void layers_add_holes(struct layers *s, const struct range_set *holes);
/* Returns the damage, which is borrowed until it is set again. */
const struct range_set *layers_damage(const struct layers *s);
/* Replaces the damage. Outside the holes, it must come from the engine's last salvage. */
void layers_set_damage(struct layers *s, const struct range_set *damage);
/* Makes the next flush delete the rows without an owner in these slots, which a clear may have left
 * while they had damage (clear.h). Point reads must find all rows of the slots. */
void layers_sweep(struct layers *s, const struct range_set *slots);
/* Returns true unless a wipe, a clear, a split or a merge is yet to be flushed. */
bool layers_may_fill(const struct layers *s);
/* Makes the puts and deletes of `rows` the state of their keys, and removes `range` from the holes.
 * The rows must bring `range` to its state at some position from that of the engine up to the
 * applied one. Keys that the memtables have are therefore left alone. The next flush stores the
 * result. layers_may_fill must be true.
 *
 * Returns false, and keeps the holes, if a key has only a pending write. Try again later. */
bool layers_fill(struct layers *s, struct engine_range range, struct engine_source *rows);
/* Fills in the rows of these ranges that the value cache has and the engine cannot read. Blocks.
 * Returns false if it must be repeated later. */
bool layers_save_cached(struct layers *s, const struct range_set *ranges);
/* Returns true if the engine lacks the result of a call of layers_fill or layers_sweep. */
bool layers_has_unflushed_fill(const struct layers *s);

/* The rows of the applied state, with whatever the holes contain. They include garbage only if the
 * layers have a wipe (layers_has_wipe). Create and free it on the event loop. It may outlive the
 * layers, but not the storage engine. */
struct layers_rows;
struct layers_rows *layers_rows_new(struct layers *s);
/* The same, but layers_rows_each then behaves like layers_pin_range_readable. */
struct layers_rows *layers_rows_new_readable(struct layers *s);
/* Like layers_pin_range. Successive calls must visit ascending keys. */
enum engine_result layers_rows_each(struct layers_rows *r, struct engine_range range,
                                    bool (*each)(void *ctx, struct bytes key, struct bytes value),
                                    void *ctx);
void layers_rows_free(struct layers_rows *r); /* NULL is allowed */

/* ---- flushing ---- */
/* Returns the bytes of memory that the active and the immutable memtable use. */
size_t layers_memory(const struct layers *s);
size_t layers_memtable_bytes(const struct layers *s);
/* Sets the applied log position, makes the memtable immutable, and starts flushing it to the
 * storage engine on a pool thread. Uncommitted writes move to the new memtable. The replica's
 * metadata `record` is stored atomically with the data. Returns false if a flush is already
 * running, or if nothing has changed since the last one.
 *
 * After a failed flush, this call retries the same immutable memtable with its original record and
 * position. Writes applied since then wait for the following flush, unless they include a wipe,
 * a clear or a discard, which may remove the cause of the failure. */
bool layers_flush(struct layers *s, uint64_t applied, struct bytes record);
bool layers_flushing(const struct layers *s);
/* Returns how many memtables have become immutable. */
uint64_t layers_flush_count(const struct layers *s);

/* Computes a checksum (a sum of hashes) and the count of all of a group's keys as of the last
 * applied log entry. Equal data gives an equal checksum, regardless of how much has been flushed.
 * Uncommitted writes and keys marked as garbage are excluded. Blocks the event loop, so use it only
 * for checks. Returns ENGINE_FOUND on success. */
enum engine_result layers_digest(struct layers *s, uint64_t *digest, uint64_t *keys);
/* The same checksum of the present applied state, computed in steps on any thread. The layers must
 * have no wipe (layers_has_wipe). Create and free it on the event loop. It may outlive the layers,
 * but not the storage engine. */
struct layers_digest;
struct layers_digest *layers_digest_new(struct layers *s);
/* Reads about `bytes` more. Returns ENGINE_ABSENT at the end, ENGINE_FOUND if rows remain, or
 * ENGINE_E_IO. Blocks. */
enum engine_result layers_digest_step(struct layers_digest *d, size_t bytes);
void layers_digest_result(const struct layers_digest *d, uint64_t *digest, uint64_t *keys);
void layers_digest_free(struct layers_digest *d); /* NULL is allowed */
/* Visits the keys that layers_digest counts, in ascending order. */
enum engine_result layers_each_live(struct layers *s,
                                    void (*each)(void *ctx, struct bytes key, struct bytes value),
                                    void *ctx);

/* Creates the value cache that all groups of a node share, limited to bytes_max bytes. It holds
 * values read from the engine that have not been written since, and also remembers absent keys
 * (cache.h). */
struct value_cache *value_cache_new(size_t bytes_max);
/* Frees the node's value cache. Call only after the stores of all groups that use it are freed and
 * their background disk reads have finished. */
void value_cache_free(struct value_cache *c);
/* Removes all keys in [lo, hi) from the value cache. Call after changing that range in the storage
 * engine without going through a memtable, as a snapshot installation does. Opening a group's store
 * does this for its own range. */
void value_cache_invalidate(struct value_cache *c, struct bytes lo, struct bytes hi);
/* Changes the limit. A cache that exceeds it shrinks over the next iterations. */
void value_cache_set_limit(struct value_cache *c, size_t bytes_max);
/* Makes each flush copy its rows into the value cache before it ends, in steps of `step_rows` rows
 * or, while there are writes, more. A flush of more rows then ends only in value_cache_step. */
void value_cache_warm_at_flush(struct value_cache *c, size_t step_rows);
/* Does a bounded amount of background work, and may call a `flushed` callback. Call it once in each
 * event loop iteration. Returns when more work is due, or UINT64_MAX. Times are in ns. */
uint64_t value_cache_step(struct value_cache *c, uint64_t now);
/* Frees the entries evicted from the value cache. Call once at the end of each event loop
 * iteration. All value pointers that reads of any group have returned become invalid. Returns true
 * if the cache exceeded its limit and has shrunk. It may need further iterations. */
bool value_cache_end_iteration(struct value_cache *c);
struct value_cache_stats {
    uint64_t hits, misses, entries;
    uint64_t bytes, bytes_max; /* `bytes` includes the evicted entries until they are freed. */
};
void value_cache_stats(const struct value_cache *c, struct value_cache_stats *out);

/* Asserts the invariants of a group's store and its memtables. */
void layers_check(const struct layers *s);

#endif
