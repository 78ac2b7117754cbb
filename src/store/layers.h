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
#include "store/engine.h"

struct layers;

struct layers_options {
    struct io *io;
    struct engine *engine; /* Borrowed; shared by all groups of the node. */
    /* The node's shared value cache; borrowed. If it is NULL, nothing is cached, and a value read
     * from the engine stays valid until the next change to these layers. */
    struct value_cache *cache;
    struct bytes lo, hi; /* The group's key range [lo, hi); copied. */
    /* The engine key of the replica's applied record (its metadata, which each flush rewrites).
     * Must be >= hi. Copied. */
    struct bytes applied_key;
    /* The applied record that the engine holds now, for layers_record. Copied. */
    struct bytes record;
    /* Called when a flush ends. If error is 0, the engine holds all writes up to `position`.
     * Otherwise error is a negative errno, and the next layers_flush retries. */
    void (*flushed)(void *ctx, uint64_t position, int error);
    void *ctx;
};

struct layers *layers_new(const struct layers_options *options);
/* Frees the layers without waiting. No flush may be running, unless the I/O backend has been
 * destroyed. */
void layers_free(struct layers *s);

/* Reads from the engine the metadata record that the last flush stored, exactly as it was passed to
 * layers_flush. The result is empty if there has been no flush. Blocks, so use it only at
 * startup. */
enum engine_result layers_flushed_record(struct layers *s, struct buf *record);
/* Returns the replica's metadata record as the engine holds it, without a disk read. This is the
 * record of the last successful flush, or else the one passed to layers_new. It is borrowed until
 * the next flush ends. */
struct bytes layers_record(const struct layers *s);

/* Returns the I/O backend and the storage engine that the layers were created with. */
void layers_get_backend(const struct layers *s, struct io **io, struct engine **engine);

/* ---- reading (includes the leader's pending writes) ---- */
/* Reads the newest value of a key. With block = false, returns ENGINE_MISS if that needs the disk.
 * Sets *position to the log position of the memtable write or wipe that determined the result, or
 * to 0 if the result came from the engine. The caller uses it to detect that it has read a write
 * that is not chosen yet. */
enum engine_result layers_get_at(struct layers *s, struct bytes key, bool block,
                                 struct bytes *value, uint64_t *position);
static inline enum engine_result layers_get(struct layers *s, struct bytes key, bool block,
                                            struct bytes *value)
{
    uint64_t position;
    return layers_get_at(s, key, block, value, &position);
}
/* Calls `each` for the existing keys in [lo, hi), in ascending order or descending if `reverse` is
 * set. Returns ENGINE_FOUND if `each` stopped the scan by returning false, and ENGINE_ABSENT at the
 * end of the range. ENGINE_MISS and ENGINE_E_IO (engine.h) may occur after some keys were visited.
 * `each` must not write to the layers, and borrows key and value for the call. */
enum engine_result layers_range(struct layers *s, struct bytes lo, struct bytes hi, bool reverse,
                                bool block,
                                bool (*each)(void *ctx, struct bytes key, struct bytes value),
                                void *ctx);
/* Like layers_range in ascending order, but sees only applied writes, not the leader's pending
 * ones. */
enum engine_result
layers_range_applied(struct layers *s, struct bytes lo, struct bytes hi, bool block,
                     bool (*each)(void *ctx, struct bytes key, struct bytes value), void *ctx);
/* A request to load keys from disk after a cache miss. A pool thread reads them, so that a later
 * read with block = false finds them in a cache. `done` then runs on the event loop. The layers may
 * be freed during the fetch, but their cache and engine may not. The caller fills `lo` and `hi`
 * beforehand and frees them afterwards. */
struct layers_fetch {
    struct buf lo, hi; /* The key range [lo, hi), or the single key `lo` if `hi` is empty. */
    bool reverse;      /* Read the range from its end. */
    uint32_t limit;    /* Maximum number of existing keys to load; 0 loads all. */
    /* More keys to load into the engine's cache, as length-prefixed blobs. */
    struct buf extra_keys;
    void (*done)(void *ctx, struct layers_fetch *f);
    void *ctx;
    /* ENGINE_FOUND or ENGINE_ABSENT on success, otherwise ENGINE_E_IO. */
    enum engine_result result;
    /* The remaining fields are private to layers.c. */
    struct io_work work;
    struct engine *engine;
    struct value_cache *cache;
    uint64_t reservation, keys_max;
    struct buf value;
};
/* Starts the fetch. `f` must stay valid until its `done` callback runs. */
void layers_fetch(struct layers *s, struct layers_fetch *f);

/* ---- writing ---- */
/* Writes a key to the memtable as part of the log entry at `position`. Positions must not decrease
 * from call to call. Copies the key and value. */
void layers_put(struct layers *s, uint64_t position, struct bytes key, struct bytes value);
void layers_del(struct layers *s, uint64_t position, struct bytes key);
/* Deletes all earlier data in the group's key range (FLUSHALL). Like any write, the wipe can be
 * pending and later be discarded. Takes time proportional to the number of keys in the memtable. */
void layers_wipe(struct layers *s, uint64_t position);
/* Marks all keys with this prefix as garbage from `position` on, at the cost of a single record. A
 * later flush deletes them. Until then, the result of reading them is undefined. They must never be
 * written again. */
void layers_trash(struct layers *s, uint64_t position, struct bytes prefix);
/* Declares all writes up to log position `position` chosen and applied. The position must not
 * decrease. */
void layers_set_applied(struct layers *s, uint64_t position);
/* Discards all writes above the applied position. Call when the replica loses its leadership. */
void layers_drop_pending(struct layers *s);
/* Splits the key range at the applied position: these layers keep [lo, at) and give up [at, hi).
 * The next flush to start writes the in-memory data of both ranges to the engine atomically,
 * together with `record` under `record_key` (which must be >= hi). After that flush, other layers
 * may be opened on [at, hi).
 *
 * No writes may be pending. All arguments are copied. Several splits may wait for the same
 * flush. */
void layers_narrow(struct layers *s, struct bytes at, struct bytes record_key, struct bytes record);
/* Extends the key range to [lo, new_hi) for a group merge, taking over the engine's data in the
 * added range. The next flush to start stores `record` under `record_key`. No writes may be
 * pending. No memtable may contain a wipe, because it would hide the added data. */
void layers_widen(struct layers *s, struct bytes new_hi, struct bytes record_key,
                  struct bytes record);
/* Returns true if a wipe (FLUSHALL) is in a memtable and has not been flushed yet. */
bool layers_has_wipe(const struct layers *s);
/* Returns true if the record of a layers_narrow or layers_widen call has not been flushed yet. */
bool layers_has_unflushed_split(const struct layers *s);

/* ---- pins: point-in-time reads ---- */

/* A pin is a read-only snapshot of a group's applied state at one moment. Creating one copies no
 * data and never waits for the disk. */
struct layers_pin;
struct layers_pin *layers_pin_new(struct layers *s);
/* Releases a pin. Call on the event loop when no thread is reading it. A pin may outlive its
 * layers, but not the engine. */
void layers_pin_free(struct layers_pin *p);
/* Tries to detach a pin from the active memtable. Any thread may read a pin, but while the pin
 * shares the active memtable, a reader takes a mutex for each row and can delay the event loop.
 * Low-priority threads must therefore wait until this function returns true.
 *
 * Returns true if the pinned memtable no longer receives writes, because a flush has started, it
 * had no applied data, or the layers were freed. A memtable of at most LAYERS_PIN_COPY_MAX bytes
 * without a wipe is copied instead, so the function returns true without a flush. */
bool layers_pin_detach(struct layers_pin *p);
#define LAYERS_PIN_COPY_MAX (512u << 10)
/* Like layers_range_applied, but reads the pinned snapshot and may block on the disk. Several
 * threads may read the same pin concurrently. */
enum engine_result layers_pin_range(const struct layers_pin *p, struct bytes lo, struct bytes hi,
                                    bool (*each)(void *ctx, struct bytes key, struct bytes value),
                                    void *ctx);
/* Reads one key from the pinned snapshot. Intended for many lookups within [lo, hi), which share
 * one engine iterator. Set *scan to NULL before the first call, pass it to each call, and release
 * it with layers_pin_scan_end. The value is borrowed until the next call. */
enum engine_result layers_pin_get(const struct layers_pin *p, struct engine_iter **scan,
                                  struct bytes lo, struct bytes hi, struct bytes key,
                                  struct bytes *value);
void layers_pin_scan_end(const struct layers_pin *p, struct engine_iter *scan);
/* Reads one key of the pinned snapshot into `value`, blocking if necessary, and leaves its blocks
 * in the engine's cache. */
enum engine_result layers_pin_fetch(const struct layers_pin *p, struct bytes key,
                                    struct buf *value);
/* Reads a range in order to load it into the engine's cache. It combines the pinned memtables with
 * the engine's current state, so the rows may not be from a single moment. Use them only as
 * hints. */
enum engine_result
layers_pin_fetch_range(const struct layers_pin *p, struct bytes lo, struct bytes hi,
                       bool (*each)(void *ctx, struct bytes key, struct bytes value), void *ctx);

/* Estimates by how many bytes the engine's live data will shrink when the memtable's applied
 * deletions and overwrites are flushed. The object pins the current state, so create and free it on
 * the event loop. */
struct layers_shadow;
struct layers_shadow *layers_shadow_new(struct layers *s);
/* Computes the estimate by looking up one in `stride` of the memtable's keys in the engine. Blocks;
 * any thread may call it. */
uint64_t layers_shadow_estimate(struct layers_shadow *h, uint64_t stride);
void layers_shadow_free(struct layers_shadow *h); /* NULL is allowed */

/* ---- flushing ---- */
/* Returns the bytes of memory that the active and the immutable memtable use. */
size_t layers_memory(const struct layers *s);
size_t layers_memtable_bytes(const struct layers *s);
/* Sets the applied position, makes the memtable immutable, and starts flushing it to the engine on
 * a pool thread. Pending writes move to the new memtable. `record` is stored under applied_key
 * atomically with the data. Returns false if a flush is already running, or if neither the data nor
 * the applied position has changed since the last one.
 *
 * After a failed flush, this call retries the same immutable memtable with its original record and
 * position. Writes applied since then wait for the following flush. */
bool layers_flush(struct layers *s, uint64_t applied, struct bytes record);
bool layers_flushing(const struct layers *s);

/* Computes a checksum (a sum of hashes) and the count of all keys at the applied position. Equal
 * data gives an equal digest, regardless of how much has been flushed. Pending writes and keys
 * marked by layers_trash are excluded. Blocks the event loop, so use it only for checks. Returns
 * ENGINE_FOUND on success. */
enum engine_result layers_digest(struct layers *s, uint64_t *digest, uint64_t *keys);

/* Creates the value cache that all groups of a node share, limited to bytes_max bytes. It holds
 * values read from the engine that have not been written since, and also remembers absent keys
 * (cache.h). */
struct value_cache *value_cache_new(size_t bytes_max);
/* Call only after all layers that use the cache are freed and their fetches have finished. */
void value_cache_free(struct value_cache *c);
/* Removes all keys in [lo, hi) from the cache. Call after changing that range of the engine
 * directly, as a snapshot installation does. layers_new does this for its own range. Takes time
 * proportional to the size of the cache. */
void value_cache_invalidate(struct value_cache *c, struct bytes lo, struct bytes hi);
/* Frees the evicted cache entries. Call once at the end of each event loop iteration. All values
 * borrowed from any group's layers become invalid. */
void value_cache_end_iteration(struct value_cache *c);
struct value_cache_stats {
    uint64_t hits, misses, entries, bytes;
};
void value_cache_stats(const struct value_cache *c, struct value_cache_stats *out);

/* Asserts the invariants of the layers and their memtables. */
void layers_check(const struct layers *s);

#endif
