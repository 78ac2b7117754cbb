/* Reads from the storage engine on RocksDB: iterators, snapshots and point reads. They join the
 * pieces of divided rows, and obey INV-ROCKS-1 (engine_rocks.c). */
#include "store/engine_rocks.h"
#include "store/rocks_fs.h"
#include "store/rocks_salvage.h"
#include "base/assert.h"
#include "base/mem.h"

#include <pthread.h>
#include <rocksdb/c.h>
#include <sched.h>
#include <stdatomic.h>

#define SCAN_READAHEAD_BYTES (1u << 20)
#define SCAN_YIELD_ROWS      512u /* Rows between yields: about 300 microseconds. */
#define READ_TIER_CACHE      1    /* rocksdb::kBlockCacheTier */
#define FILE_OPENING_MS      100

/* ---- reading ---- */

rocksdb_readoptions_t *rocks_read_options_new(bool block)
{
    rocksdb_readoptions_t *o = rocksdb_readoptions_create();
    rocksdb_readoptions_set_ignore_range_deletions(o, 1); /* INV-ROCKS-1 */
    if (!block) rocksdb_readoptions_set_read_tier(o, READ_TIER_CACHE);
    return o;
}

void rocks_release_view(struct engine_rocks *r, struct rocks_view *view)
{
    if (rocks_views_release(r->views, view)) rocks_reclaim_note_garbage(r->reclaim);
}

static enum engine_result take_value(rocksdb_pinnableslice_t *take_slice, struct buf *value)
{
    if (!take_slice) return ENGINE_ABSENT;
    size_t size;
    const char *data = rocksdb_pinnableslice_value(take_slice, &size);
    buf_append(value, data, size);
    rocksdb_pinnableslice_destroy(take_slice);
    return ENGINE_FOUND;
}

enum engine_result rocks_get_with(struct engine_rocks *r, const rocksdb_readoptions_t *options,
                                  struct bytes stored, struct buf *value)
{
    char *error = NULL;
    rocksdb_pinnableslice_t *slice =
        rocksdb_get_pinned(r->db, options, (const char *)stored.data, stored.size, &error);
    buf_clear(value);
    return error ? rocks_read_error(r, "get", error) : take_value(slice, value);
}

enum engine_result rocks_get_in(struct engine_rocks *r, const struct engine_snapshot *at,
                                struct bytes key, bool block, struct buf *value)
{
    SCOPED_BUF stored = {0};
    planes_store_key(&at->view->planes, key, &stored);
    if (!at->snapshot)
        return rocks_get_with(r, block ? r->read_blocking : r->read_cached, buf_bytes(&stored),
                              value);
    rocksdb_readoptions_t *options = rocks_read_options_new(block);
    rocksdb_readoptions_set_snapshot(options, at->snapshot);
    enum engine_result result = rocks_get_with(r, options, buf_bytes(&stored), value);
    rocksdb_readoptions_destroy(options);
    return result;
}

static struct engine_range iter_range(const struct engine_iter *it)
{
    return (struct engine_range){buf_bytes(&it->lo), buf_bytes(&it->hi)};
}

/* RocksDB allows an iterator's bounds to change before a seek. */
static void iter_set_bounds(struct engine_iter *it)
{
    planes_store_range(&it->view->planes, it->span, iter_range(it), &it->stored_lo, &it->stored_hi);
    struct engine_range stored = {buf_bytes(&it->stored_lo), buf_bytes(&it->stored_hi)};
    it->ends_at_damage = it->bypass && !it->ignores_damage &&
                         range_set_stop_at(&it->bypass->unreadable, &stored, it->reverse);
    rocksdb_readoptions_set_iterate_lower_bound(it->options, (const char *)stored.lo.data,
                                                stored.lo.size);
    rocksdb_readoptions_set_iterate_upper_bound(it->options, (const char *)stored.hi.data,
                                                stored.hi.size);
}

/* Starts to read RocksDB through `view`, at `snapshot` unless that is NULL. */
static void iter_open(struct engine_iter *it, struct rocks_view *take_view,
                      const rocksdb_snapshot_t *snapshot)
{
    it->view = take_view;
    iter_set_bounds(it);
    rocksdb_readoptions_set_snapshot(it->options, snapshot);
    it->iter = rocksdb_create_iterator(it->engine->db, it->options);
}

static void iter_close(struct engine_iter *it)
{
    rocksdb_iter_destroy(it->iter);
    rocks_release_view(it->engine, it->view);
}

static struct engine_iter *iter_make_with(struct engine_rocks *r, const struct engine_snapshot *at,
                                          struct engine_range range,
                                          rocksdb_readoptions_t *take_options,
                                          struct bypass *take_bypass)
{
    struct engine_iter *it = mem_zalloc(sizeof *it);
    it->engine = r;
    it->options = take_options;
    buf_append_bytes(&it->lo, range.lo);
    buf_append_bytes(&it->hi, range.hi);
    it->bypass = take_bypass;
    if (it->bypass) rocks_files_skip(it->bypass->files, it->options);
    for (;; iter_close(it)) {
        struct rocks_view *view = rocks_views_hold(r->views, at ? at->view : NULL);
        iter_open(it, view, at ? at->snapshot : view->snapshot);
        /* Otherwise the iterator may see a newer state than its map describes. */
        if (at || view->snapshot || rocks_views_is_current(r->views, view)) return it;
    }
}

struct engine_iter *rocks_iter_make(struct engine_rocks *r, const struct engine_snapshot *at,
                                    struct engine_range range, rocksdb_readoptions_t *take_options)
{
    struct bypass *bypass =
        at && at->snapshot ? rocks_bypass_share(at->bypass) : rocks_bypass_hold(r);
    return iter_make_with(r, at, range, take_options, bypass);
}

struct engine_iter *rocks_iter_make_intact(struct engine_rocks *r, struct engine_range range,
                                           struct bypass *take_bypass)
{
    struct engine_iter *it =
        iter_make_with(r, NULL, range, rocks_read_options_new(true), take_bypass);
    it->ignores_damage = true;
    return it;
}

enum engine_result rocks_iter_new(struct engine *e, const struct engine_snapshot *at,
                                  struct bytes lo, struct bytes hi, bool reverse, bool block,
                                  struct engine_iter **out)
{
    *out = rocks_iter_make(rocks_of(e), at, (struct engine_range){lo, hi},
                           rocks_read_options_new(block));
    (*out)->reverse = reverse;
    (*out)->block = block;
    return ENGINE_FOUND;
}

enum engine_result rocks_scan_new(struct engine *e, const struct engine_snapshot *at,
                                  struct bytes lo, struct bytes hi, struct engine_iter **out)
{
    struct engine_rocks *r = rocks_of(e);
    rocksdb_readoptions_t *options = rocks_read_options_new(true);
    rocksdb_readoptions_set_fill_cache(options, 0);
    if (!at && !atomic_load(&r->has_pieces))
        rocksdb_readoptions_set_readahead_size(options, SCAN_READAHEAD_BYTES);
    *out = rocks_iter_make(r, at, (struct engine_range){lo, hi}, options);
    (*out)->block = true;
    (*out)->from_snapshot = at != NULL;
    return ENGINE_FOUND;
}

void rocks_snapshot_free(struct engine *e, struct engine_snapshot *s)
{
    struct engine_rocks *r = rocks_of(e);
    if (s->snapshot != s->view->snapshot) rocksdb_release_snapshot(r->db, s->snapshot);
    rocks_release_view(r, s->view);
    rocks_bypass_release(s->bypass);
    rocks_reclaim_note_snapshot_released(r->reclaim);
    mem_free(s);
}

struct engine_snapshot *rocks_snapshot_new(struct engine *e)
{
    struct engine_rocks *r = rocks_of(e);
    for (;;) {
        struct engine_snapshot *s = mem_alloc(sizeof *s);
        s->bypass = rocks_bypass_hold(r);
        s->view = rocks_views_hold(r->views, NULL);
        s->snapshot = s->view->snapshot ? s->view->snapshot : rocksdb_create_snapshot(r->db);
        /* Otherwise the snapshot may have a newer state than its map describes. */
        if (s->view->snapshot || rocks_views_is_current(r->views, s->view)) return s;
        rocks_snapshot_free(e, s);
    }
}

/* Yields the CPU regularly while scanning a snapshot. Some kernels preempt a busy thread for one of
 * higher priority only at the next scheduler tick, up to 4 ms later. Other scans do not yield,
 * because replica moves wait for them. */
static void iter_yield(struct engine_iter *it)
{
    if (it->from_snapshot && ++it->steps % SCAN_YIELD_ROWS == 0) (void)sched_yield();
}

static void iter_enter_span(struct engine_iter *it, size_t span)
{
    it->span = span;
    iter_set_bounds(it);
    if (it->reverse)
        rocksdb_iter_seek_to_last(it->iter); /* The last key below the upper bound. */
    else
        rocksdb_iter_seek(it->iter, (const char *)it->stored_lo.data, it->stored_lo.size);
}

static void iter_start(struct engine_iter *it)
{
    size_t first = planes_find(&it->view->planes, buf_bytes(&it->lo));
    size_t last = planes_find_last(&it->view->planes, iter_range(it));
    it->started = true;
    it->last_span = it->reverse ? first : last;
    iter_enter_span(it, it->reverse ? last : first);
}

enum engine_result rocks_iter_step(struct engine_iter *it, struct bytes *key, struct bytes *value)
{
    iter_yield(it);
    if (!it->started && bytes_compare(buf_bytes(&it->lo), buf_bytes(&it->hi)) >= 0)
        return ENGINE_ABSENT;
    if (!it->started)
        iter_start(it);
    else if (it->reverse)
        rocksdb_iter_prev(it->iter);
    else
        rocksdb_iter_next(it->iter);
    while (!rocksdb_iter_valid(it->iter)) {
        char *error = NULL;
        rocksdb_iter_get_error(it->iter, &error);
        if (error) return rocks_read_error(it->engine, "iterate", error);
        if (it->ends_at_damage) return ENGINE_E_IO;
        if (it->span == it->last_span) return ENGINE_ABSENT;
        iter_enter_span(it, it->reverse ? it->span - 1 : it->span + 1);
    }
    key->data = (const uint8_t *)rocksdb_iter_key(it->iter, &key->size);
    *key = planes_strip(*key);
    value->data = (const uint8_t *)rocksdb_iter_value(it->iter, &value->size);
    return ENGINE_FOUND;
}

enum engine_result rocks_iter_step_in(struct engine_iter *it, enum region region, struct bytes *key,
                                      struct bytes *value)
{
    enum engine_result result;
    do result = rocks_iter_step(it, key, value);
    while (result == ENGINE_FOUND && pieces_region(*key) != region);
    return result;
}

void rocks_iter_seek(struct engine_iter *it, struct bytes key)
{
    ASSERT(!it->reverse);
    buf_clear(&it->lo);
    buf_append_bytes(&it->lo, key);
    it->started = false;
}

void rocks_iter_free(struct engine_iter *it)
{
    iter_close(it);
    rocksdb_readoptions_destroy(it->options);
    rocks_bypass_release(it->bypass);
    buf_deinit(&it->lo);
    buf_deinit(&it->hi);
    buf_deinit(&it->stored_lo);
    buf_deinit(&it->stored_hi);
    buf_deinit(&it->joined_key);
    buf_deinit(&it->joined);
    mem_free(it);
}

/* ---- reading divided rows ---- */

/* Whether the calling thread is between two calls of count_rows, and its part of joining_bytes. */
static _Thread_local struct {
    bool counts_rows;
    size_t bytes;
} joiner;

static void join_end(struct engine_rocks *r)
{
    if (!joiner.bytes) return;
    pthread_mutex_lock(&r->lock);
    r->joining_bytes -= joiner.bytes;
    joiner.bytes = 0;
    pthread_cond_broadcast(&r->has_joined);
    pthread_mutex_unlock(&r->lock);
}

/* Bounds the memory of the read threads: they wait while the rows that are being joined exceed the
 * size of the block cache. The event loop never waits. */
static void join_begin(const struct engine_iter *it, size_t bytes)
{
    struct engine_rocks *r = it->engine;
    bool may_wait = it->block && !pthread_equal(pthread_self(), r->opener);
    join_end(r);
    pthread_mutex_lock(&r->lock);
    while (may_wait && r->joining_bytes >= r->cache_max)
        pthread_cond_wait(&r->has_joined, &r->lock);
    r->joining_bytes += joiner.bytes = bytes;
    pthread_mutex_unlock(&r->lock);
}

void rocks_count_rows(struct engine *e, bool on)
{
    joiner.counts_rows = on;
    join_end(rocks_of(e));
}

/* Reads the pieces in the iterator's range into it->joined, which must then have `bytes`. Returns
 * ENGINE_ABSENT if there are none. */
static enum engine_result join_pieces(struct engine_iter *it, size_t bytes)
{
    struct bytes key, piece;
    enum engine_result result = rocks_iter_step(it, &key, &piece);
    if (result != ENGINE_FOUND) return result;
    join_begin(it, bytes);
    (void)buf_reserve(&it->joined, bytes);
    do buf_append_bytes(&it->joined, piece);
    while (it->joined.size < bytes && (result = rocks_iter_step(it, &key, &piece)) == ENGINE_FOUND);
    if (!joiner.counts_rows) join_end(it->engine);
    if (result == ENGINE_MISS || result == ENGINE_E_IO || it->joined.size == bytes) return result;
    rocks_note_error(it->engine, "iterate", "the pieces of a large row have the wrong size");
    return ENGINE_E_IO;
}

/* Replaces a marker by its row. The iterator itself visits the pieces, because no other reader sees
 * the same state. Its next step seeks the following row. */
static enum engine_result join_row(struct engine_iter *it, size_t bytes, struct bytes *key,
                                   struct bytes *value)
{
    struct buf lo = it->lo, hi = it->hi;
    bool reverse = it->reverse;
    buf_clear(&it->joined_key);
    buf_append_bytes(&it->joined_key, *key);
    *key = buf_bytes(&it->joined_key);
    it->lo = it->hi = (struct buf){0};
    it->reverse = it->started = false;
    pieces_key(&it->lo, *key, 0);
    pieces_key(&it->hi, *key, PIECES_MAX);
    enum engine_result result = join_pieces(it, bytes);
    buf_deinit(&it->lo);
    buf_deinit(&it->hi);

    struct buf *passed = reverse ? &hi : &lo;
    buf_clear(passed);
    buf_append_bytes(passed, *key);
    if (!reverse) buf_u8(passed, 0);
    it->lo = lo;
    it->hi = hi;
    it->reverse = reverse;
    it->started = false;
    if (result == ENGINE_ABSENT) pieces_encode_marker(bytes, &it->joined); /* INV-PIECES-1 */
    *value = buf_bytes(&it->joined);
    return result == ENGINE_ABSENT ? ENGINE_FOUND : result;
}

enum engine_result rocks_iter_next(struct engine_iter *it, struct bytes *key, struct bytes *value)
{
    size_t bytes;
    if (it->joined.capacity) buf_deinit(&it->joined);
    enum engine_result result = rocks_iter_step_in(it, REGION_ROWS, key, value);
    bool is_marker =
        result == ENGINE_FOUND && !it->ignores_damage && pieces_decode_marker(*value, &bytes);
    return is_marker ? join_row(it, bytes, key, value) : result;
}

/* ---- point reads ---- */

/* An iterator fails in an unreadable range even if the row's own blocks are intact. */
static enum engine_result get_by_pieces(struct engine *e, const struct engine_snapshot *at,
                                        struct bytes key, struct buf *value)
{
    struct engine_snapshot *own = at ? NULL : rocks_snapshot_new(e);
    SCOPED_BUF name = {0}, piece = {0};
    size_t bytes;
    if (own) at = own;
    enum engine_result result = rocks_get_in(rocks_of(e), at, key, true, value);
    bool is_divided = result == ENGINE_FOUND && pieces_decode_marker(buf_bytes(value), &bytes);
    for (uint32_t i = 0; is_divided && result == ENGINE_FOUND && (!i || value->size < bytes); i++) {
        pieces_key(&name, key, i);
        result = rocks_get_in(rocks_of(e), at, buf_bytes(&name), true, &piece);
        if (result == ENGINE_ABSENT && !i) { /* INV-PIECES-1 */
            result = ENGINE_FOUND;
            break;
        }
        if (!i) buf_clear(value);
        buf_append_bytes(value, buf_bytes(&piece));
        if (result == ENGINE_ABSENT || value->size > bytes) result = ENGINE_E_IO;
    }
    if (own) rocks_snapshot_free(e, own);
    return result;
}

static enum engine_result get_by_iterator(struct engine *e, const struct engine_snapshot *at,
                                          struct bytes key, bool block, struct buf *value)
{
    SCOPED_BUF end = {0};
    struct engine_iter *it;
    struct bytes found, stored;
    buf_append_bytes(&end, key);
    buf_u8(&end, 0);
    buf_clear(value);
    (void)rocks_iter_new(e, at, key, buf_bytes(&end), false, block, &it);
    enum engine_result result = rocks_iter_next(it, &found, &stored);
    if (result == ENGINE_FOUND && it->joined.size)
        buf_move(value, &it->joined);
    else if (result == ENGINE_FOUND)
        buf_append_bytes(value, stored);
    rocks_iter_free(it);
    if (result != ENGINE_E_IO) return result;
    return block ? get_by_pieces(e, at, key, value) : ENGINE_MISS;
}

/* Only an iterator can read a divided row. Also, if a cache-only read needs a file that is closed,
 * RocksDB 7.8 returns an empty value instead of an error
 * (tests/assumptions/rocksdb-cache-only-get-invents-key.sh). An iterator reports the miss. */
static bool needs_iterator(const struct buf *value, bool block)
{
    size_t bytes;
    return (!block && !value->size) || pieces_decode_marker(buf_bytes(value), &bytes);
}

enum engine_result rocks_get_at(struct engine *e, const struct engine_snapshot *at,
                                struct bytes key, struct buf *value)
{
    enum engine_result result = rocks_get_in(rocks_of(e), at, key, true, value);
    return result == ENGINE_FOUND && needs_iterator(value, true)
               ? get_by_iterator(e, at, key, true, value)
               : result;
}

enum engine_result rocks_get(struct engine *e, struct bytes key, bool block, struct buf *value)
{
    struct engine_rocks *r = rocks_of(e);
    struct rocks_view *view = rocks_views_hold(r->views, NULL);
    enum engine_result result =
        rocks_get_in(r, &(struct engine_snapshot){view, view->snapshot}, key, block, value);
    rocks_release_view(r, view);
    return result == ENGINE_FOUND && needs_iterator(value, block)
               ? get_by_iterator(e, NULL, key, block, value)
               : result;
}

static uint64_t coarse_clock_ms(void)
{
    struct timespec t;
    (void)clock_gettime(CLOCK_MONOTONIC_COARSE, &t);
    return (uint64_t)t.tv_sec * 1000 + (uint64_t)t.tv_nsec / 1000000;
}

static enum engine_result get_without_waiting(struct engine_rocks *r, struct bytes stored,
                                              struct buf *value)
{
    char *error = NULL;
    rocks_fs_nowait_begin();
    rocksdb_pinnableslice_t *slice =
        rocksdb_get_pinned(r->db, r->read_blocking, (const char *)stored.data, stored.size, &error);
    enum rocks_nowait how = rocks_fs_nowait_end();
    /* A thread will open the file now, and holds a mutex meanwhile for which this read would wait.
     */
    if (how == ROCKS_NOWAIT_CLOSED) r->nowait_after_ms = coarse_clock_ms() + FILE_OPENING_MS;
    enum engine_result result = take_value(slice, value);
    rocksdb_free(error);
    return error || how != ROCKS_NOWAIT_READ ? ENGINE_MISS : result;
}

enum engine_result rocks_get_paged(struct engine *e, struct bytes key, struct buf *value)
{
    struct engine_rocks *r = rocks_of(e);
    if (coarse_clock_ms() < r->nowait_after_ms) return rocks_get(e, key, false, value);
    SCOPED_BUF stored = {0};
    struct rocks_view *view = rocks_views_hold(r->views, NULL);
    bool is_current = !view->snapshot;
    planes_store_key(&view->planes, key, &stored);
    buf_clear(value);
    enum engine_result result =
        is_current ? get_without_waiting(r, buf_bytes(&stored), value) : ENGINE_MISS;
    rocks_release_view(r, view);
    if (!is_current || (result == ENGINE_FOUND && needs_iterator(value, true)))
        return rocks_get(e, key, false, value);
    if (result != ENGINE_MISS) return result;
    pthread_mutex_lock(&r->lock);
    r->misses++;
    pthread_mutex_unlock(&r->lock);
    return result;
}
