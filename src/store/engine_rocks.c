/* The storage engine on RocksDB. RocksDB manages the sorted files (SSTs): compaction, checksums,
 * Bloom filters and the block cache. Its own memtable and write-ahead log stay empty.
 *
 * A batch is written as SST files under PATH/ingest, with a new file every ROCKS_FILE_BYTES and for
 * each plane (rocks_planes.h). The system keys (the applied records) thus get a separate file. One
 * call ingests all the files. It adds one record to RocksDB's manifest, so it is atomic even across
 * a crash. Large rows are divided (rocks_pieces.h), and their pieces get separate files too.
 *
 * A large wiped range moves to another plane, and the changed map is a part of the batch. A small
 * one becomes one deletion per existing key, found by iterating over the range while the file is
 * written; no other thread changes that range meanwhile.
 *
 * INV-ROCKS-1: the store holds no range deletions, because of a defect in RocksDB up to 8.5 (issues
 * #11782 and #11786). An iterator that may encounter range deletions can ignore a failed read and
 * skip the rest of a level, so a cache miss or a bad checksum looks like the end of the data. Every
 * read therefore sets ignore_range_deletions, which selects the older, correct code path.
 *
 * On a full disk, RocksDB tolerates a failed write of any file except its manifest. A failed
 * manifest write stops the store, and aborts the process in builds with assertions. A batch is
 * therefore rejected if it would leave no space for the manifest. If another program takes that
 * space, the manifest grows into the reserve (rocks_fs.h). */
#include "store/engine.h"
#include "store/range_set.h"
#include "store/rocks_classes.h"
#include "store/rocks_due.h"
#include "store/rocks_erase.h"
#include "store/rocks_fs.h"
#include "store/rocks_gate.h"
#include "store/rocks_merge.h"
#include "store/rocks_pieces.h"
#include "store/rocks_repair.h"
#include "store/rocks_reclaim.h"
#include "store/rocks_salvage.h"
#include "store/rocks_views.h"

#include "base/advice.h"
#include "base/array.h"
#include "base/assert.h"
#include "base/mem.h"
#include "base/fields.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <pthread.h>
#include <rocksdb/c.h>
#include <sched.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/resource.h>
#include <sys/stat.h>
#include <sys/statvfs.h>
#include <unistd.h>

#define LEVEL_FILES           4 /* The size of level 1, if RocksDB compacts it. */
#define LEVEL_BYTES_UNLIMITED (1ull << 46)
#define NEVER                 (1 << 20) /* A file count that no trigger ever reaches. */
#define SCAN_READAHEAD_BYTES  (1u << 20)
#define SCAN_YIELD_ROWS       512u /* Rows between yields: about 300 microseconds. */
#define READ_TIER_CACHE       1    /* rocksdb::kBlockCacheTier */
#define RESERVE_BYTES         (32u << 20)
#define RESERVE_SMALL_BYTES   (12u << 20)
#define RESERVE_KEPT_DIVISOR  4 /* This part of the reserve is only for essential files. */
/* Disk space kept free for RocksDB's manifest, which reaches slightly over 4 MiB. */
#define MANIFEST_RESERVE_BYTES (8u << 20)
#define PRUNE_SPARE_BYTES      (1u << 20) /* Stays free while a file is pruned. */
#define MEASURED_FILES_MAX     512u
#define OPEN_FILE_CACHE_BYTES  (32u << 10) /* The block cache that allows one more open file. */
#define OPEN_FILES_MIN         32u
#define SHORTAGE_REMEDY        "raise the limit on open files or memory"
#define FILE_OPENING_MS        100
#define DROP_BYTES_MIN         (128u << 10)
/* The least size of a dropped range doubles with each this many entries of the map, which bounds
 * the map. */
#define DROP_DOUBLING_ENTRIES 64
#define DROP_DAMAGE_DOUBLINGS 8 /* Until then, an unreadable range of any size is dropped. */
#define CACHE_SPARE           (32u << 20)
#define ROW_LARGE             (16u << 10)
#define DAMAGE_MARK           "damaged-" /* Precedes an SST's number in the name of an empty file. */
#define UNUSED_STORED_KEY     BYTES("\xff\xff\xff~") /* It follows all system keys. */
#define SALVAGE_STEP_BYTES    (32u << 20)
#define SALVAGE_KEY_BYTES     (2u << 20) /* The keys whose rows one ingestion writes again. */
/* RocksDB compacts level 0 itself at this many files, when the merges have fallen behind. */
#define LEVEL0_FILES_MAX 64
/* RocksDB cuts its output so that compacting one of the files later rewrites about this many. */
#define COMPACTION_FILES 4

/* An iterator reads a block of every sorted run, even of a file whose keys lie outside its range.
 * After a salvage, the damaged files matter only in their unreadable ranges. Iterators therefore
 * leave these files out, and fail when they reach such a range. A bypass does not apply to a
 * snapshot that is older than the salvage, and does not change once it is published. */
struct bypass {
    atomic_uint references;
    struct rocks_files *files;
    struct range_set unreadable; /* Stored keys. */
};

struct engine_rocks {
    struct engine engine;
    rocksdb_t *db;
    rocksdb_options_t *options;
    rocksdb_block_based_table_options_t *table_options;
    rocksdb_cache_t *cache;
    size_t cache_max;
    uint64_t file_bytes;      /* The target size of an SST. */
    uint32_t files_max;       /* The number of SSTs that may stay open. */
    uint64_t nowait_after_ms; /* Until then, rocks_get_paged reads only the block cache. */
    uint32_t reserve_bytes;
    uint64_t reserve_owed_bytes; /* The size that rocks_reserve_repay restores. */
    rocksdb_readoptions_t *read_cached, *read_blocking; /* Options for point reads. */
    rocksdb_ingestexternalfileoptions_t *ingest_options;
    rocksdb_envoptions_t *env_options;
    struct rocks_fs *fs;
    bool encrypts;
    engine_class_fn *class_of;
    engine_due_fn *due_of;
    atomic_bool has_pieces; /* If it is false, a batch has no pieces to replace or wipe. */
    uint32_t row_bytes_max;
    pthread_t opener;              /* In a server, this thread runs the event loop. */
    struct rocks_reclaim *reclaim; /* NULL if disabled. */
    struct rocks_erase *erase;
    struct rocks_dead *dead;
    struct rocks_views *views;
    uint32_t drop_bytes_min;
    pthread_mutex_t purge_lock; /* Held while garbage is removed; taken before ingest_lock. */
    char *path;
    void (*fatal)(void *ctx, const char *why);
    void *ctx;
    /* Protects needs_reopen. Ingestions hold it shared. Those that change the map of planes hold it
     * exclusively, and so does a repair. */
    pthread_rwlock_t ingest_lock;
    /* A repair is scheduled, so ingestion fails until the store is reopened (rocks_repair). */
    bool needs_reopen;
    struct salvage {
        struct rocks_salvage *scan; /* NULL unless a salvage is in progress. */
        struct bypass *bypass;      /* Its result so far. */
        struct buf keys;            /* Blobs of the stored keys that are yet to be written. */
        uint64_t file[ROCKS_DAMAGED_MAX];
        uint32_t file_count;
    } salvage;
    _Atomic uint64_t suspect; /* The number of an SST in which a read has failed, or 0. */
    pthread_mutex_t lock;     /* Protects the fields below. */
    uint64_t file_number, ingests, misses, errors, scrubbed;
    uint64_t key_bytes; /* The uncompressed size of all stored keys (rocks_store_measure). */
    uint64_t damaged[ROCKS_DAMAGED_MAX]; /* Numbers of the damaged SST files. */
    uint32_t damaged_count;
    struct bypass *_Atomic bypass; /* The result of the last complete salvage, or NULL. */
    size_t joining_bytes;          /* The divided rows that blocking reads are putting together. */
    pthread_cond_t has_joined;
    char last_error[400];
};

struct engine_iter {
    struct engine_rocks *engine;
    struct rocks_view *view;
    rocksdb_readoptions_t *options; /* Holds pointers to `stored_lo` and `stored_hi`. */
    rocksdb_iterator_t *iter;
    struct buf lo, hi;               /* A seek replaces `lo`. */
    size_t span, last_span;          /* The span that is being read, and the one to end with. */
    struct buf stored_lo, stored_hi; /* The part of the range that lies in `span`. */
    bool reverse, started, block;
    struct bypass *bypass;         /* May be NULL. */
    bool ignores_damage;           /* See rocks_iter_make_intact. */
    bool ends_at_damage;           /* The stored range was cut short by the bypass. */
    struct buf joined_key, joined; /* The current row, if it is divided. */
    bool from_snapshot; /* Reads an engine snapshot, typically for a background computation. */
    unsigned steps;     /* May wrap around. */
};

struct engine_snapshot {
    struct rocks_view *view;
    const rocksdb_snapshot_t *snapshot; /* Borrowed if it is the view's. */
    struct bypass *bypass;              /* For `snapshot`; may be NULL. */
};

static struct engine_rocks *rocks_of(struct engine *e)
{
    return (struct engine_rocks *)e;
}

/* ---- errors ---- */

static bool starts_with(const char *text, const char *start)
{
    return strncmp(text, start, strlen(start)) == 0;
}

/* Returns the index of the file in r->damaged, or r->damaged_count. The caller holds r->lock. */
static uint32_t damaged_find(const struct engine_rocks *r, uint64_t file)
{
    uint32_t i = 0;
    while (i < r->damaged_count && r->damaged[i] != file) i++;
    return i;
}

/* Returns the number of the file in which a read has failed, or 0. RocksDB reports it only in the
 * text of its error. */
static uint64_t rocks_file_of_error(const char *text)
{
    const char *name = strstr(text, ".sst");
    while (name && name > text && name[-1] >= '0' && name[-1] <= '9') name--;
    return name ? strtoull(name, NULL, 10) : 0;
}

static void rocks_note_suspect(struct engine_rocks *r, const char *text)
{
    uint64_t file = rocks_file_of_error(text);
    pthread_mutex_lock(&r->lock);
    if (file && damaged_find(r, file) == r->damaged_count && r->damaged_count < ROCKS_DAMAGED_MAX)
        r->suspect = file;
    pthread_mutex_unlock(&r->lock);
}

static void rocks_note_error(struct engine_rocks *r, const char *operation, const char *text)
{
    pthread_mutex_lock(&r->lock);
    r->errors++;
    (void)snprintf(r->last_error, sizeof r->last_error, "%s: %s", operation, text);
    for (char *c = r->last_error; *c; c++)
        if (*c == '\r' || *c == '\n') *c = ' ';
    pthread_mutex_unlock(&r->lock);
}

/* Classifies a read error and frees its text. RocksDB's C API returns a status only as text, which
 * begins with the name of the status code. */
static enum engine_result rocks_read_error(struct engine_rocks *r, const char *operation,
                                           char *take_text)
{
    enum engine_result result = ENGINE_E_IO;
    if (starts_with(take_text, "Result incomplete")) {
        result = ENGINE_MISS;
        pthread_mutex_lock(&r->lock);
        r->misses++;
        pthread_mutex_unlock(&r->lock);
    } else {
        rocks_note_error(r, operation, take_text);
        rocks_note_suspect(r, take_text);
    }
    rocksdb_free(take_text);
    return result;
}

static void rocks_compaction_failed(void *ctx, const char *text)
{
    rocks_note_error(ctx, "compact", text);
    rocks_note_suspect(ctx, text);
}

static int rocks_write_error(struct engine_rocks *r, char *take_text)
{
    int error = -EIO;
    if (strstr(take_text, "No space left") || strstr(take_text, "Disk quota") ||
        starts_with(take_text, "IO error: No space"))
        error = -ENOSPC;
    else if (starts_with(take_text, "Corruption"))
        error = -EBADMSG;
    rocks_note_error(r, "ingest", take_text);
    rocksdb_free(take_text);
    return error;
}

/* ---- bypassing damaged files ---- */

static struct bypass *rocks_bypass_share(struct bypass *b)
{
    if (b) b->references++;
    return b;
}

/* Call it before the state to be read is chosen. Returns NULL if the store has no bypass. */
static struct bypass *rocks_bypass_hold(struct engine_rocks *r)
{
    if (!r->bypass) return NULL;
    pthread_mutex_lock(&r->lock);
    struct bypass *b = rocks_bypass_share(r->bypass);
    pthread_mutex_unlock(&r->lock);
    return b;
}

static void rocks_bypass_release(struct bypass *b)
{
    if (!b || --b->references) return;
    rocks_files_free(b->files);
    range_set_deinit(&b->unreadable);
    mem_free(b);
}

static struct bypass *rocks_bypass_new(const struct rocks_salvage *scan)
{
    struct bypass *b = mem_zalloc(sizeof *b);
    b->files = rocks_salvage_files(scan);
    return rocks_bypass_share(b);
}

static void bypass_publish(struct engine_rocks *r, struct bypass *take_bypass)
{
    pthread_mutex_lock(&r->lock);
    struct bypass *old = atomic_exchange(&r->bypass, take_bypass);
    pthread_mutex_unlock(&r->lock);
    rocks_bypass_release(old);
}

/* ---- reading ---- */

static rocksdb_readoptions_t *rocks_read_options_new(bool block)
{
    rocksdb_readoptions_t *o = rocksdb_readoptions_create();
    rocksdb_readoptions_set_ignore_range_deletions(o, 1); /* INV-ROCKS-1 */
    if (!block) rocksdb_readoptions_set_read_tier(o, READ_TIER_CACHE);
    return o;
}

static void rocks_release_view(struct engine_rocks *r, struct rocks_view *view)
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

static enum engine_result rocks_get_with(struct engine_rocks *r,
                                         const rocksdb_readoptions_t *options, struct bytes stored,
                                         struct buf *value)
{
    char *error = NULL;
    rocksdb_pinnableslice_t *slice =
        rocksdb_get_pinned(r->db, options, (const char *)stored.data, stored.size, &error);
    buf_clear(value);
    return error ? rocks_read_error(r, "get", error) : take_value(slice, value);
}

/* Reads the stored value, which is only the marker if the row is divided. */
static enum engine_result rocks_get_in(struct engine_rocks *r, const struct engine_snapshot *at,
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

/* Takes ownership of the read options. Reads the current state if `at` is NULL. */
static struct engine_iter *rocks_iter_make(struct engine_rocks *r, const struct engine_snapshot *at,
                                           struct engine_range range,
                                           rocksdb_readoptions_t *take_options)
{
    struct bypass *bypass =
        at && at->snapshot ? rocks_bypass_share(at->bypass) : rocks_bypass_hold(r);
    return iter_make_with(r, at, range, take_options, bypass);
}

/* Reads only the other files, even in the unreadable ranges. Its rows there may be out of date. */
static struct engine_iter *rocks_iter_make_intact(struct engine_rocks *r, struct engine_range range,
                                                  struct bypass *take_bypass)
{
    struct engine_iter *it =
        iter_make_with(r, NULL, range, rocks_read_options_new(true), take_bypass);
    it->ignores_damage = true;
    return it;
}

static enum engine_result rocks_iter_new(struct engine *e, const struct engine_snapshot *at,
                                         struct bytes lo, struct bytes hi, bool reverse, bool block,
                                         struct engine_iter **out)
{
    *out = rocks_iter_make(rocks_of(e), at, (struct engine_range){lo, hi},
                           rocks_read_options_new(block));
    (*out)->reverse = reverse;
    (*out)->block = block;
    return ENGINE_FOUND;
}

/* Snapshots are also read in small ranges, and each divided row needs two seeks, so RocksDB chooses
 * the readahead for them. */
static enum engine_result rocks_scan_new(struct engine *e, const struct engine_snapshot *at,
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

static void rocks_snapshot_free(struct engine *e, struct engine_snapshot *s)
{
    struct engine_rocks *r = rocks_of(e);
    if (s->snapshot != s->view->snapshot) rocksdb_release_snapshot(r->db, s->snapshot);
    rocks_release_view(r, s->view);
    rocks_bypass_release(s->bypass);
    rocks_reclaim_note_snapshot_released(r->reclaim);
    mem_free(s);
}

static struct engine_snapshot *rocks_snapshot_new(struct engine *e)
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

/* Yields the next key of any region, with its stored value. */
static enum engine_result rocks_iter_step(struct engine_iter *it, struct bytes *key,
                                          struct bytes *value)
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

static enum engine_result rocks_iter_step_in(struct engine_iter *it, enum region region,
                                             struct bytes *key, struct bytes *value)
{
    enum engine_result result;
    do result = rocks_iter_step(it, key, value);
    while (result == ENGINE_FOUND && pieces_region(*key) != region);
    return result;
}

static void rocks_iter_seek(struct engine_iter *it, struct bytes key)
{
    ASSERT(!it->reverse);
    buf_clear(&it->lo);
    buf_append_bytes(&it->lo, key);
    it->started = false;
}

static void rocks_iter_free(struct engine_iter *it)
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

static void rocks_count_rows(struct engine *e, bool on)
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

static enum engine_result rocks_iter_next(struct engine_iter *it, struct bytes *key,
                                          struct bytes *value)
{
    size_t bytes;
    if (it->joined.capacity) buf_deinit(&it->joined);
    enum engine_result result = rocks_iter_step_in(it, REGION_ROWS, key, value);
    bool is_marker =
        result == ENGINE_FOUND && !it->ignores_damage && pieces_decode_marker(*value, &bytes);
    return is_marker ? join_row(it, bytes, key, value) : result;
}

/* ---- point reads ---- */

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
    return result;
}

/* Only an iterator can read a divided row. Also, if a cache-only read needs a file that is closed,
 * RocksDB 7.8 returns an empty value instead of an error
 * (tests/assumptions/rocksdb-cache-only-get-invents-key.sh). An iterator reports the miss. */
static bool needs_iterator(const struct buf *value, bool block)
{
    size_t bytes;
    return (!block && !value->size) || pieces_decode_marker(buf_bytes(value), &bytes);
}

static enum engine_result rocks_get_at(struct engine *e, const struct engine_snapshot *at,
                                       struct bytes key, struct buf *value)
{
    enum engine_result result = rocks_get_in(rocks_of(e), at, key, true, value);
    return result == ENGINE_FOUND && needs_iterator(value, true)
               ? get_by_iterator(e, at, key, true, value)
               : result;
}

static enum engine_result rocks_get(struct engine *e, struct bytes key, bool block,
                                    struct buf *value)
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

static enum engine_result rocks_get_paged(struct engine *e, struct bytes key, struct buf *value)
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

/* ---- sizes and properties of files ---- */

static uint64_t rocks_stored_bytes(struct engine_rocks *r, const struct planes *p,
                                   struct engine_range range)
{
    SCOPED_BUF lo = {0};
    SCOPED_BUF hi = {0};
    uint64_t bytes = 0;
    if (bytes_compare(range.lo, range.hi) >= 0) return 0;
    for (size_t i = planes_find(p, range.lo), last = planes_find_last(p, range); i <= last; i++) {
        planes_store_range(p, i, range, &lo, &hi);
        bytes += rocks_range_bytes(r->db, buf_bytes(&lo), buf_bytes(&hi));
    }
    return bytes;
}

static uint64_t rocks_bytes_between(struct engine *e, struct bytes lo, struct bytes hi)
{
    struct engine_rocks *r = rocks_of(e);
    struct rocks_view *view = rocks_views_hold(r->views, NULL);
    uint64_t bytes = rocks_stored_bytes(r, &view->planes, (struct engine_range){lo, hi});
    if (atomic_load(&r->has_pieces)) {
        SCOPED_BUF first = {0}, end = {0};
        pieces_append_bound(&first, REGION_PIECES, lo);
        pieces_append_bound(&end, REGION_PIECES, hi);
        bytes += rocks_stored_bytes(r, &view->planes,
                                    (struct engine_range){buf_bytes(&first), buf_bytes(&end)});
    }
    rocks_release_view(r, view);
    return bytes;
}

static bool rocks_class_slots(struct engine *e, struct engine_range range,
                              engine_class_fn *class_of, uint64_t classes,
                              struct engine_slots *slots)
{
    struct engine_rocks *r = rocks_of(e);
    SCOPED_BUF lo = {0};
    SCOPED_BUF hi = {0};
    if (class_of != r->class_of || bytes_compare(range.lo, range.hi) >= 0) return false;
    struct rocks_view *view = rocks_views_hold(r->views, NULL);
    const struct planes *p = &view->planes;
    bool known = true;
    for (size_t i = planes_find(p, range.lo); known && i <= planes_find_last(p, range); i++) {
        planes_store_range(p, i, range, &lo, &hi);
        known = rocks_classes_find(r->db, lo.data, lo.size, hi.data, hi.size, classes, slots->bits);
    }
    rocks_release_view(r, view);
    return known;
}

static bool rocks_due_times(struct engine *e, uint16_t slot_lo, uint16_t slot_hi,
                            engine_due_fn *due_of, uint64_t *due)
{
    struct engine_rocks *r = rocks_of(e);
    SCOPED_BUF lo = {0}, hi = {0};
    uint8_t first[2], end[2];
    if (due_of != r->due_of || slot_lo >= slot_hi) return false;
    be16_put(first, slot_lo), be16_put(end, slot_hi);
    struct engine_range range = {bytes_of(first, 2), bytes_of(end, 2)};
    struct rocks_view *view = rocks_views_hold(r->views, NULL);
    const struct planes *p = &view->planes;
    bool known = true;
    for (size_t i = planes_find(p, range.lo); known && i <= planes_find_last(p, range); i++) {
        planes_store_range(p, i, range, &lo, &hi);
        known = rocks_due_find(r->db, lo.data, lo.size, hi.data, hi.size, slot_lo, slot_hi, due);
    }
    rocks_release_view(r, view);
    return known;
}

/* ---- iterating over the keys of wiped ranges ---- */

struct wipe {
    struct engine_rocks *engine;
    const struct engine_source *source;
    enum region region;
    struct engine_range *range; /* Sorted and disjoint. */
    size_t count, at;
    struct rocks_view *view;  /* The ranges that have been dropped are empty in this view. */
    struct engine_iter *iter; /* Iterates over range[at]; NULL before that range is started. */
    bool found, failed;
    struct bytes key; /* The next key to delete, if `found` is set. */
};

static int range_compare(const void *a, const void *b)
{
    return bytes_compare(((const struct engine_range *)a)->lo,
                         ((const struct engine_range *)b)->lo);
}

/* Takes the ranges of `source` that start in the region. */
static void wipe_init(struct wipe *w, struct engine_rocks *r, const struct engine_source *source,
                      enum region region, struct rocks_view *view)
{
    *w = (struct wipe){.engine = r, .source = source, .region = region, .view = view};
    if (source->wipe_count == 0) return;
    w->range = mem_dup(source->wipe, source->wipe_count * sizeof *w->range);
    qsort(w->range, source->wipe_count, sizeof *w->range, range_compare);
    for (size_t i = 0; i < source->wipe_count; i++) { /* Merge overlapping ranges. */
        if (pieces_region(w->range[i].lo) != region) continue;
        struct engine_range *last = w->count ? &w->range[w->count - 1] : NULL;
        if (!last || bytes_compare(w->range[i].lo, last->hi) > 0)
            w->range[w->count++] = w->range[i];
        else if (bytes_compare(w->range[i].hi, last->hi) > 0)
            last->hi = w->range[i].hi;
    }
}

static void wipe_end_range(struct wipe *w)
{
    if (w->iter) rocks_iter_free(w->iter);
    w->iter = NULL;
}

static void wipe_deinit(struct wipe *w)
{
    wipe_end_range(w);
    mem_free(w->range);
}

static void wipe_begin_range(struct wipe *w)
{
    rocksdb_readoptions_t *options = rocks_read_options_new(true);
    rocksdb_readoptions_set_fill_cache(options, 0);
    w->iter =
        rocks_iter_make(w->engine, &(struct engine_snapshot){w->view}, w->range[w->at], options);
}

/* Finds the next existing key, over all ranges in order. */
static void wipe_find_next(struct wipe *w)
{
    struct bytes value;
    w->found = false;
    for (; w->at < w->count && !w->failed; w->at++) {
        if (!w->iter) wipe_begin_range(w);
        enum engine_result result = rocks_iter_step_in(w->iter, w->region, &w->key, &value);
        w->found = result == ENGINE_FOUND;
        if (w->found) return;
        w->failed = result != ENGINE_ABSENT;
        wipe_end_range(w);
    }
}

/* Finds the next key to delete. */
static void wipe_step(struct wipe *w)
{
    bool may_spare = w->source->spares && w->region == REGION_ROWS;
    do wipe_find_next(w);
    while (w->found && may_spare && w->source->spares(w->source->ctx, w->key));
}

/* ---- disk space ---- */

static uint64_t rocks_disk_free_bytes(const char *path)
{
    struct statvfs st;
    /* A full disk will show up as a failed write. */
    if (statvfs(path, &st) != 0) return UINT64_MAX;
    return (uint64_t)st.f_bavail * st.f_frsize;
}

/* Grows the reserve if there is plenty of space, or at least the part for essential files. */
static void rocks_reserve_create(const struct engine_rocks *r)
{
    uint64_t affordable = rocks_disk_free_bytes(r->path) / 4;
    uint64_t kept = r->reserve_bytes / RESERVE_KEPT_DIVISOR;
    if (affordable >= kept)
        rocks_fs_grow_reserve(r->fs, affordable >= r->reserve_bytes ? r->reserve_bytes : kept);
}

static uint32_t rocks_list_damaged(void *ctx, uint64_t file[ROCKS_DAMAGED_MAX])
{
    struct engine_rocks *r = ctx;
    pthread_mutex_lock(&r->lock);
    uint32_t count = r->damaged_count;
    memcpy(file, r->damaged, count * sizeof *file);
    pthread_mutex_unlock(&r->lock);
    return count;
}

static bool rocks_has_damage(struct engine_rocks *r)
{
    return rocks_list_damaged(r, (uint64_t[ROCKS_DAMAGED_MAX]){0});
}

/* Returns how many bytes a compaction may write. */
static uint64_t rocks_compaction_budget(void *ctx)
{
    struct engine_rocks *r = ctx;
    uint64_t free_bytes = rocks_disk_free_bytes(r->path);
    /* The other half is left for flushes and for errors of the estimate. */
    return free_bytes < MANIFEST_RESERVE_BYTES ? 0 : (free_bytes - MANIFEST_RESERVE_BYTES) / 2;
}

/* An erasure must rewrite every file, so it waits while one is damaged. */
static uint64_t rocks_erasure_budget(void *ctx)
{
    return rocks_has_damage(ctx) ? 0 : rocks_compaction_budget(ctx);
}

/* A pruned file frees more space than it takes. It may therefore use most of the space that is kept
 * free for the manifest, provided that the manifest can grow into the reserve meanwhile. Called on
 * the background thread, like rocks_reserve_repay. */
static bool rocks_reserve_borrow(void *ctx, uint64_t bytes)
{
    struct engine_rocks *r = ctx;
    uint64_t reserve = rocks_fs_reserve_bytes(r->fs), free_bytes = rocks_disk_free_bytes(r->path);
    uint64_t kept = r->reserve_bytes / RESERVE_KEPT_DIVISOR;
    uint64_t needed = bytes + (reserve >= kept ? PRUNE_SPARE_BYTES : MANIFEST_RESERVE_BYTES);
    uint64_t lacking = needed > free_bytes ? needed - free_bytes : 0;
    if (lacking && lacking + kept > reserve) return false;
    r->reserve_owed_bytes = lacking ? reserve : 0;
    if (lacking) rocks_fs_shrink_reserve(r->fs, reserve - lacking);
    return true;
}

static void rocks_reserve_repay(void *ctx)
{
    struct engine_rocks *r = ctx;
    rocks_fs_grow_reserve(r->fs, r->reserve_owed_bytes);
}

/* Limits the block cache to roughly the size of the stored data. Otherwise the blocks of files that
 * compaction has deleted would stay cached until the cache is full. Also updates `key_bytes`. Both
 * need the properties of all files, so a store with many files keeps its last `key_bytes`. */
static void rocks_store_measure(struct engine_rocks *r)
{
    uint64_t keys, values, cache_bytes = r->cache_max;
    if (rocks_raw_bytes(r->db,
                        r->files_max < MEASURED_FILES_MAX ? r->files_max : MEASURED_FILES_MAX,
                        &keys, &values)) {
        cache_bytes = CACHE_SPARE + (keys + values) / 4 * 5;
        pthread_mutex_lock(&r->lock);
        r->key_bytes = keys;
        pthread_mutex_unlock(&r->lock);
    }
    rocksdb_cache_set_capacity(r->cache, cache_bytes < r->cache_max ? cache_bytes : r->cache_max);
}

static void rocks_reclaim(struct engine *e)
{
    struct engine_rocks *r = rocks_of(e);
    rocks_delete_orphans(r->db);
    rocks_store_measure(r);
    rocks_reclaim_note_full_disk(r->reclaim);
}

/* ---- ingesting ---- */

/* Writes the keys of one region, in ascending order. */
struct writer {
    rocksdb_sstfilewriter_t *sst;
    size_t file;       /* The index of the open file. */
    size_t open_bytes; /* 0 if no file is open. */
    uint8_t open_plane;
    struct wipe wipe;
};

struct ingest {
    struct engine_rocks *engine;
    struct rocks_view *view;
    char **file;                 /* Paths of the files. */
    struct rocks_extent *extent; /* The keys of each file. */
    size_t count;
    struct writer writer[REGIONS];
    /* Finds the divided rows that the batch replaces. NULL if the store has none. */
    struct engine_iter *directory;
    enum engine_result directory_result; /* ENGINE_MISS before the first seek. */
    bool lookup_failed;
    struct bytes entry_key, entry; /* The iterator's position. */
    struct buf stored, scratch;    /* For a stored key, and for ingest_pieces. */
    uint64_t keys, bytes;          /* Totals over all files. */
    char *error;
};

static void ingest_open(struct ingest *g, struct writer *w)
{
    ASSERT(w->open_bytes == 0);
    struct engine_rocks *r = g->engine;
    pthread_mutex_lock(&r->lock);
    uint64_t number = ++r->file_number;
    pthread_mutex_unlock(&r->lock);
    struct buf name = {0};
    buf_printf(&name, "%s/" INGEST_DIR "/%llu.sst", r->path, (unsigned long long)number);
    buf_u8(&name, 0);
    g->file = mem_realloc(g->file, (g->count + 1) * sizeof *g->file);
    g->extent = mem_realloc(g->extent, (g->count + 1) * sizeof *g->extent);
    w->file = g->count++;
    g->extent[w->file] = (struct rocks_extent){0};
    g->file[w->file] = (char *)name.data;
    w->sst = rocksdb_sstfilewriter_create(r->env_options, r->options);
    rocksdb_sstfilewriter_open(w->sst, (const char *)name.data, &g->error);
    w->open_bytes = 1;
}

static void rocks_ingest_finish(struct ingest *g, struct writer *w)
{
    if (w->open_bytes == 0) return;
    if (!g->error) rocksdb_sstfilewriter_finish(w->sst, &g->error); /* Also syncs the file. */
    rocksdb_sstfilewriter_destroy(w->sst);
    w->sst = NULL;
    w->open_bytes = 0;
}

static void key_set(struct rocks_key *to, struct bytes key)
{
    if (key.size > to->capacity) to->data = mem_realloc(to->data, to->capacity = key.size);
    memcpy(to->data, key.data, to->size = key.size);
}

static bool key_is_below(struct rocks_key a, struct rocks_key b)
{
    return bytes_compare(bytes_of(a.data, a.size), bytes_of(b.data, b.size)) < 0;
}

static void rocks_ingest_stored(struct ingest *g, struct writer *w, struct bytes key,
                                struct bytes value, bool deleted)
{
    if (w->open_bytes >= g->engine->file_bytes || (w->open_bytes && w->open_plane != key.data[0]))
        rocks_ingest_finish(g, w);
    if (w->open_bytes == 0 && !g->error) ingest_open(g, w);
    if (g->error) return;
    struct rocks_extent *extent = &g->extent[w->file];
    if (!extent->first.size) key_set(&extent->first, key);
    key_set(&extent->last, key);
    w->open_plane = key.data[0];
    w->open_bytes += key.size + value.size;
    g->keys++;
    g->bytes += value.size;
    if (deleted)
        rocksdb_sstfilewriter_delete(w->sst, (const char *)key.data, key.size, &g->error);
    else
        rocksdb_sstfilewriter_put(w->sst, (const char *)key.data, key.size,
                                  (const char *)value.data, value.size, &g->error);
}

static void ingest_planes(struct ingest *g)
{
    SCOPED_BUF value = {0};
    planes_encode(&g->view->planes, &value);
    rocks_ingest_stored(g, &g->writer[REGION_ROWS], BYTES(PLANES_KEY), buf_bytes(&value), false);
    rocks_ingest_finish(g, &g->writer[REGION_ROWS]);
}

static bool ingest_read_failed(const struct ingest *g)
{
    return g->lookup_failed || g->writer[REGION_ROWS].wipe.failed ||
           g->writer[REGION_DIRECTORY].wipe.failed || g->writer[REGION_PIECES].wipe.failed;
}

static bool ingest_may_continue(const struct ingest *g)
{
    return !g->error && !ingest_read_failed(g);
}

static struct engine_iter *rocks_directory_open(struct engine_rocks *r,
                                                const struct engine_snapshot *at)
{
    return rocks_iter_make(r, at, (struct engine_range){DIRECTORY_PREFIX, PIECES_PREFIX},
                           rocks_read_options_new(true));
}

/* Moves the iterator to a directory entry, or past its place. The keys must ascend. */
static enum engine_result directory_seek(struct ingest *g, struct bytes wanted)
{
    if (g->directory_result == ENGINE_MISS ||
        (g->directory_result == ENGINE_FOUND && bytes_compare(g->entry_key, wanted) < 0)) {
        rocks_iter_seek(g->directory, wanted);
        g->directory_result = rocks_iter_step(g->directory, &g->entry_key, &g->entry);
    }
    bool is_past = g->directory_result == ENGINE_FOUND && !bytes_equal(g->entry_key, wanted);
    return is_past ? ENGINE_ABSENT : g->directory_result;
}

/* Derives a row's directory entry from its pieces. */
static enum engine_result rocks_directory_derive(struct ingest *g, struct bytes row,
                                                 struct buf *entry)
{
    SCOPED_BUF first = {0}, end = {0};
    struct bytes key, piece;
    pieces_key(&first, row, 0);
    pieces_key(&end, row, PIECES_MAX);
    struct engine_iter *it = rocks_iter_make(
        g->engine, &(struct engine_snapshot){g->view},
        (struct engine_range){buf_bytes(&first), buf_bytes(&end)}, rocks_read_options_new(true));
    uint16_t count = 0;
    enum engine_result result;
    while ((result = rocks_iter_step(it, &key, &piece)) == ENGINE_FOUND)
        count = be16_get(key.data + key.size - 2) + 1;
    rocks_iter_free(it);
    buf_clear(entry);
    if (result != ENGINE_ABSENT || !count) return result;
    be16_put(buf_reserve(entry, 2), count);
    entry->size = 2;
    return ENGINE_FOUND;
}

/* Returns the number of pieces that the store has for the row. A seek may meet a damaged block of
 * other rows, which must not stop this batch. Point reads then take over, and then the pieces
 * themselves. If those are unreadable too, the row's repair will wipe them. */
static uint32_t stored_piece_count(struct ingest *g, struct bytes key)
{
    if (!g->directory || bytes_starts_with(key, "\xff")) return 0;
    SCOPED_BUF read = {0};
    buf_clear(&g->scratch);
    pieces_append_bound(&g->scratch, REGION_DIRECTORY, key);
    enum engine_result result = directory_seek(g, buf_bytes(&g->scratch));
    struct bytes entry = g->entry;
    if (result == ENGINE_E_IO) {
        result = rocks_get_in(g->engine, &(struct engine_snapshot){g->view}, buf_bytes(&g->scratch),
                              true, &read);
        if (result == ENGINE_E_IO) result = rocks_directory_derive(g, key, &read);
        entry = buf_bytes(&read);
    }
    if (result == ENGINE_FOUND && entry.size == 2) return be16_get(entry.data);
    g->lookup_failed |= result == ENGINE_FOUND;
    return 0;
}

static void ingest_merged(struct ingest *g, enum region region, struct bytes key,
                          struct bytes value, bool deleted);

/* Writes the pieces of a large row, and deletes those of its predecessor that remain. Returns the
 * value to store under the row's own key, which is valid until the next call. */
static struct bytes ingest_pieces(struct ingest *g, struct bytes key, struct bytes value)
{
    struct engine_rocks *r = g->engine;
    uint32_t old_count = stored_piece_count(g, key), count = 0;
    if (value.size > r->row_bytes_max) count = pieces_count(key, value, r->row_bytes_max);
    if (!count && !old_count) return value;
    uint8_t entry[2];
    be16_put(entry, (uint16_t)count);
    atomic_store(&r->has_pieces, true);
    buf_clear(&g->scratch);
    pieces_append_bound(&g->scratch, REGION_DIRECTORY, key);
    ingest_merged(g, REGION_DIRECTORY, buf_bytes(&g->scratch), bytes_of(entry, count ? 2 : 0),
                  !count);
    for (uint32_t i = 0; i < count || i < old_count; i++) {
        struct bytes piece = i < count ? pieces_slice(value, i, count) : (struct bytes){0};
        pieces_key(&g->scratch, key, i);
        ingest_merged(g, REGION_PIECES, buf_bytes(&g->scratch), piece, i >= count);
    }
    if (!count) return value;
    buf_clear(&g->scratch);
    pieces_encode_marker(value.size, &g->scratch);
    return buf_bytes(&g->scratch);
}

/* `value` must be empty for a deletion. */
static void ingest_key(struct ingest *g, enum region region, struct bytes key, struct bytes value,
                       bool deleted)
{
    if (region == REGION_ROWS) value = ingest_pieces(g, key, value);
    planes_store_key(&g->view->planes, key, &g->stored);
    rocks_ingest_stored(g, &g->writer[region], buf_bytes(&g->stored), value, deleted);
}

/* Writes the deletions of the region's wiped keys below `key`, or all that remain if it is NULL. */
static void ingest_wiped(struct ingest *g, enum region region, const struct bytes *key)
{
    struct wipe *w = &g->writer[region].wipe;
    for (; w->found && ingest_may_continue(g); wipe_step(w)) {
        int order = key ? bytes_compare(w->key, *key) : -1;
        if (order > 0) return;
        if (order < 0) ingest_key(g, region, w->key, (struct bytes){0}, true);
    }
}

/* Writes a key in order with the region's wipe. It replaces the wipe's deletion of that key. */
static void ingest_merged(struct ingest *g, enum region region, struct bytes key,
                          struct bytes value, bool deleted)
{
    ingest_wiped(g, region, &key);
    if (ingest_may_continue(g)) ingest_key(g, region, key, value, deleted);
}

/* Writes the batch and the deletions of the wiped ranges. Returns 0, or a negative errno if a read
 * failed. */
static int ingest_keys(struct ingest *g, struct engine_source *source)
{
    struct bytes key, value;
    bool deleted;
    if (atomic_load(&g->engine->has_pieces))
        g->directory = rocks_directory_open(g->engine, &(struct engine_snapshot){g->view});
    g->directory_result = ENGINE_MISS;
    for (enum region region = REGION_ROWS; region < REGIONS; region++) {
        wipe_init(&g->writer[region].wipe, g->engine, source, region, g->view);
        wipe_step(&g->writer[region].wipe);
    }
    while (ingest_may_continue(g) && source->next(source->ctx, &key, &value, &deleted)) {
        ASSERT(pieces_region(key) == REGION_ROWS);
        ingest_merged(g, REGION_ROWS, key, deleted ? (struct bytes){0} : value, deleted);
    }
    for (enum region region = REGION_ROWS; region < REGIONS; region++) {
        ingest_wiped(g, region, NULL);
        rocks_ingest_finish(g, &g->writer[region]);
        wipe_deinit(&g->writer[region].wipe);
    }
    if (g->directory) rocks_iter_free(g->directory);
    return ingest_read_failed(g) ? -EIO : source->error;
}

/* Reads the new files back and verifies them, because the WAL will soon discard the only other copy
 * of their data. Files of small rows are read through the page cache, which warms it. Files of
 * large rows bypass it, because they would only evict other data. */
static void ingest_verify(struct ingest *g, size_t first)
{
    char why[300];
    for (size_t i = first; i < g->count && !g->error; i++) {
        struct rocks_check check = {.file = g->file[i], .direct = g->bytes / g->keys >= ROW_LARGE};
        if (rocks_fs_verify(g->engine->fs, &check, why, sizeof why) != ROCKS_FILE_INTACT)
            g->error = strdup(why);
    }
}

static void ingest_move_to_front(struct ingest *g, size_t index)
{
    char *file = g->file[index];
    memmove(g->file + 1, g->file, index * sizeof *g->file);
    g->file[0] = file;
}

/* Puts a cover file (rocks_gate.h) in front of the batch's files. */
static void ingest_cover(struct ingest *g)
{
    struct rocks_key first = g->extent[0].first, last = g->extent[0].last;
    for (size_t i = 1; i < g->count; i++) {
        if (key_is_below(g->extent[i].first, first)) first = g->extent[i].first;
        if (key_is_below(last, g->extent[i].last)) last = g->extent[i].last;
    }
    struct writer w = {0};
    ingest_open(g, &w);
    if (!g->error) rocksdb_sstfilewriter_delete(w.sst, first.data, first.size, &g->error);
    if (!g->error) rocksdb_sstfilewriter_delete(w.sst, last.data, last.size, &g->error);
    rocks_ingest_finish(g, &w);
    ingest_verify(g, g->count - 1);
    ingest_move_to_front(g, g->count - 1);
}

static void ingest_files(struct ingest *g)
{
    if (g->count && !g->error)
        rocksdb_ingest_external_file(g->engine->db, (const char *const *)g->file, g->count,
                                     g->engine->ingest_options, &g->error);
}

static bool rocks_file_is_live(struct engine_rocks *r, uint64_t number);

/* RocksDB chooses a new file's level by seeking its first key in the stored files, so one bad block
 * can reject a batch for ever (tests/assumptions/rocksdb-ingest-reads-stored-blocks.sh). Two cases
 * go to level 0 without such a read. In RocksDB 7.8, these are overlapping files while a snapshot
 * exists. Version 9.10 puts each overlapping file above the previous one, until it reaches level 0.
 */
static void ingest_above_damage(struct ingest *g)
{
    struct engine_rocks *r = g->engine;
    size_t own = g->count;
    rocks_note_error(r, "ingest", g->error);
    rocks_note_suspect(r, g->error);
    rocksdb_free(g->error);
    g->error = NULL;
    for (int i = 0; i <= ROCKS_LEVELS && !g->error; i++) {
        struct writer w = {0};
        rocks_ingest_stored(g, &w, UNUSED_STORED_KEY, (struct bytes){0}, true);
        rocks_ingest_finish(g, &w);
    }
    ingest_verify(g, own);
    while (own < g->count) ingest_move_to_front(g, own++);
    const rocksdb_snapshot_t *snapshot = rocksdb_create_snapshot(r->db);
    ingest_files(g);
    rocksdb_release_snapshot(r->db, snapshot);
}

/* Adds the files to the store, and publishes `next` unless it is NULL. */
static int ingest_commit(struct ingest *g, struct rocks_view *next)
{
    struct engine_rocks *r = g->engine;
    if (rocks_disk_free_bytes(r->path) < MANIFEST_RESERVE_BYTES) {
        rocks_note_error(
            r, "ingest",
            "the disk is too full to leave space for RocksDB's manifest; free some disk space");
        return -ENOSPC;
    }
    bool entered = rocks_gate_enter(r->db, g->extent, g->count);
    if (!entered) ingest_cover(g);
    if (next) rocks_views_freeze(r->views);
    ingest_files(g);
    if (g->error && !strstr(g->error, "/" INGEST_DIR "/") &&
        rocks_file_is_live(r, rocks_file_of_error(g->error)))
        ingest_above_damage(g);
    if (next) rocks_views_publish(r->views, g->error ? NULL : next);
    if (entered) rocks_gate_leave();
    return 0;
}

/* Returns `error`, or else the ingestion's own. */
static int rocks_ingest_end(struct ingest *g, struct rocks_view *next, int error)
{
    if (!error) ingest_verify(g, 0);
    if (!error && !g->error) error = ingest_commit(g, next);
    if (g->error) error = rocks_write_error(g->engine, g->error);
    for (size_t i = 0; i < g->count; i++) {
        /* After a successful ingestion, RocksDB has moved the files. */
        if (error) (void)unlink(g->file[i]);
        mem_free(g->file[i]);
        mem_free(g->extent[i].first.data);
        mem_free(g->extent[i].last.data);
    }
    mem_free(g->extent);
    mem_free(g->file);
    buf_deinit(&g->stored);
    buf_deinit(&g->scratch);
    return error;
}

/* `next` is NULL, or the changed map to store with the batch. The caller holds ingest_lock. */
static int ingest_batch(struct engine_rocks *r, struct engine_source *source,
                        struct rocks_view *next)
{
    if (r->needs_reopen) return -EAGAIN;
    struct rocks_view *view = rocks_views_hold(r->views, next);
    struct ingest g = {.engine = r, .view = view};
    if (next) ingest_planes(&g);
    int error = rocks_ingest_end(&g, next, ingest_keys(&g, source));
    (void)rocks_views_release(r->views, view);
    return error;
}

/* ---- dropping ranges ---- */

static bool is_readable(struct engine_rocks *r, struct rocks_view *view, struct engine_range range)
{
    struct bytes key, value;
    enum engine_result result;
    struct engine_iter *it =
        rocks_iter_make(r, &(struct engine_snapshot){view}, range, rocks_read_options_new(true));
    while ((result = rocks_iter_step(it, &key, &value)) == ENGINE_FOUND) continue;
    rocks_iter_free(it);
    return result == ENGINE_ABSENT;
}

/* Deleting the keys of a range one by one fails if a part of it is unreadable. Other small ranges
 * must leave room in the map for these, because a damaged file keeps its garbage. */
static bool is_worth_dropping(struct engine_rocks *r, struct rocks_view *view,
                              struct engine_range range)
{
    const struct planes *p = &view->planes;
    size_t doublings = (p->garbage_count + p->span_count / 8) / DROP_DOUBLING_ENTRIES;
    if (doublings < 32 && rocks_stored_bytes(r, p, range) + 1 >= (uint64_t)r->drop_bytes_min
                                                                     << doublings)
        return true;
    return doublings < DROP_DAMAGE_DOUBLINGS && rocks_has_damage(r) && !is_readable(r, view, range);
}

static bool has_large_wipe(struct engine_rocks *r, const struct engine_source *source)
{
    struct rocks_view *view = rocks_views_hold(r->views, NULL);
    bool large = false;
    for (size_t i = 0; i < source->wipe_count - source->spared_count && !large; i++)
        large = is_worth_dropping(r, view, source->wipe[i]);
    rocks_release_view(r, view);
    return large;
}

/* A range of rows must not take the pieces of other rows with it. The map has only short bounds,
 * so long ones are rounded inwards, with `lo` as the storage. */
static struct engine_range droppable_part(struct engine_range range, uint8_t lo[ROCKS_BOUND_BYTES])
{
    if (range.hi.size >= ROCKS_BOUND_BYTES) range.hi.size = ROCKS_BOUND_BYTES - 1;
    if (range.lo.size >= ROCKS_BOUND_BYTES) {
        range.lo = bytes_of(memcpy(lo, range.lo.data, ROCKS_BOUND_BYTES), ROCKS_BOUND_BYTES - 1);
        while (range.lo.size && ++lo[range.lo.size - 1] == 0) range.lo.size--;
        if (!range.lo.size) range.lo = range.hi;
    }
    if (bytes_compare(range.lo, DIRECTORY_PREFIX) < 0 &&
        bytes_compare(range.hi, DIRECTORY_PREFIX) > 0)
        range.hi = DIRECTORY_PREFIX;
    return range;
}

/* Stores the map with the batch, even if no range has been dropped. */
static int ingest_dropping(struct engine_rocks *r, struct engine_source *source)
{
    pthread_rwlock_wrlock(&r->ingest_lock);
    struct rocks_view *next = rocks_views_fork(r->views);
    uint8_t lo[ROCKS_BOUND_BYTES];
    for (size_t i = 0; i < source->wipe_count - source->spared_count; i++)
        if (is_worth_dropping(r, next, source->wipe[i]))
            (void)planes_drop(&next->planes, droppable_part(source->wipe[i], lo));
    int error = ingest_batch(r, source, next);
    (void)rocks_views_release(r->views, next);
    pthread_rwlock_unlock(&r->ingest_lock);
    rocks_reclaim_note_garbage(r->reclaim);
    return error;
}

/* Removes as much of the dropped ranges as is possible without a compaction. If the smaller map
 * cannot be stored, the old one remains valid, and the next call tries again. */
static void rocks_purge_range(void *ctx)
{
    struct engine_rocks *r = ctx;
    pthread_mutex_lock(&r->purge_lock);
    if (rocks_views_purge(r->views) && rocks_disk_free_bytes(r->path) > MANIFEST_RESERVE_BYTES) {
        pthread_rwlock_wrlock(&r->ingest_lock);
        struct rocks_view *next = rocks_views_fork(r->views);
        rocks_views_shrink(r->views, next);
        (void)ingest_batch(r, &(struct engine_source){.next = engine_no_rows}, next);
        (void)rocks_views_release(r->views, next);
        pthread_rwlock_unlock(&r->ingest_lock);
    }
    pthread_mutex_unlock(&r->purge_lock);
}

/* Temporarily replaces the source's wiped ranges by those of all regions. */
static int rocks_ingest_source(struct engine_rocks *r, struct engine_source *source,
                               bool stores_map)
{
    const struct engine_source given = *source;
    struct pieces_wipes wipes = {0};
    int error;
    if (atomic_load(&r->has_pieces)) {
        pieces_wipes_init(&wipes, source);
        source->wipe = wipes.range;
        source->wipe_count = wipes.count;
    }
    if (stores_map || has_large_wipe(r, source)) {
        error = ingest_dropping(r, source);
    } else {
        pthread_rwlock_rdlock(&r->ingest_lock);
        error = ingest_batch(r, source, NULL);
        pthread_rwlock_unlock(&r->ingest_lock);
    }
    source->wipe = given.wipe;
    source->wipe_count = given.wipe_count;
    pieces_wipes_deinit(&wipes);
    return error;
}

static int rocks_ingest(struct engine *e, struct engine_source *source)
{
    struct engine_rocks *r = rocks_of(e);
    int error = rocks_ingest_source(r, source, false);
    /* The next attempt may succeed with this space, unless another program takes it. */
    uint64_t kept = r->reserve_bytes / RESERVE_KEPT_DIVISOR;
    if (error == -ENOSPC) rocks_fs_shrink_reserve(r->fs, kept);
    if (error) return error;
    if (!r->reclaim) rocks_purge_range(r);
    rocks_reclaim_note_ingest(r->reclaim);
    rocks_store_measure(r);
    rocks_reserve_create(r);
    pthread_mutex_lock(&r->lock);
    r->ingests++;
    pthread_mutex_unlock(&r->lock);
    return 0;
}

/* ---- erasing ---- */

static uint64_t rocks_renew_view(void *ctx)
{
    struct engine_rocks *r = ctx;
    pthread_rwlock_wrlock(&r->ingest_lock);
    uint64_t serial = rocks_views_renew(r->views);
    pthread_rwlock_unlock(&r->ingest_lock);
    return serial;
}

static bool rocks_ingest_deletion(void *ctx, struct bytes key)
{
    struct ingest g = {.engine = ctx};
    pthread_rwlock_rdlock(&g.engine->ingest_lock);
    rocks_ingest_stored(&g, &g.writer[REGION_ROWS], key, (struct bytes){0}, true);
    rocks_ingest_finish(&g, &g.writer[REGION_ROWS]);
    int error = rocks_ingest_end(&g, NULL, g.engine->needs_reopen ? -EAGAIN : 0);
    pthread_rwlock_unlock(&g.engine->ingest_lock);
    return !error;
}

static struct engine_erasure rocks_erase(struct engine *e, bool restart)
{
    struct engine_rocks *r = rocks_of(e);
    struct engine_erasure progress = rocks_erase_poll(r->erase, restart);
    if (restart) rocks_reclaim_note_erasure(r->reclaim);
    return progress;
}

/* ---- scrubbing and repair ---- */

/* Returns the index of the file with the lowest number >= `from`, or -1 if there is none. */
static int file_next(const rocksdb_livefiles_t *files, uint64_t from, uint64_t *number)
{
    int best = -1;
    for (int i = 0; i < rocksdb_livefiles_count(files); i++) {
        const char *slash = strrchr(rocksdb_livefiles_name(files, i), '/');
        uint64_t n = slash ? strtoull(slash + 1, NULL, 10) : 0;
        if (n >= from && (best < 0 || n < *number)) {
            best = i;
            *number = n;
        }
    }
    return best;
}

/* Creates or deletes the file that tells the next process of the damage. It is empty, so that a
 * full disk has room for it. After a failure, the next verification tries again. */
static void damage_mark(struct engine_rocks *r, uint64_t number, bool is_damaged)
{
    char name[32];
    (void)snprintf(name, sizeof name, DAMAGE_MARK "%06llu", (unsigned long long)number);
    int dir = open(r->path, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    if (dir < 0) return;
    if (!is_damaged)
        (void)unlinkat(dir, name, 0);
    else if (mknodat(dir, name, S_IFREG | 0600, 0) == 0)
        (void)fsync(dir);
    (void)close(dir);
}

/* Returns the size that the manifest records for a file, or 0 if the store does not have it. Adds
 * the file's stored keys to `keys`, unless that is NULL. */
static uint64_t rocks_file_describe(struct engine_rocks *r, uint64_t number, struct range_set *keys)
{
    uint64_t found = 0;
    const rocksdb_livefiles_t *files = rocksdb_livefiles(r->db);
    int i = file_next(files, number, &found);
    uint64_t bytes = i >= 0 && found == number ? rocksdb_livefiles_size(files, i) : 0;
    if (bytes && keys) {
        struct bytes first, last;
        first.data = (const uint8_t *)rocksdb_livefiles_smallestkey(files, i, &first.size);
        last.data = (const uint8_t *)rocksdb_livefiles_largestkey(files, i, &last.size);
        SCOPED_BUF end = buf_copy(last);
        buf_u8(&end, 0);
        range_set_add(keys, (struct engine_range){first, buf_bytes(&end)});
    }
    rocksdb_livefiles_destroy(files);
    return bytes;
}

static bool rocks_file_is_live(struct engine_rocks *r, uint64_t number)
{
    return rocks_file_describe(r, number, NULL);
}

/* A file that has become intact or has been compacted away is no longer damaged. */
static void rocks_damage_set(struct engine_rocks *r, uint64_t number, bool is_damaged)
{
    pthread_mutex_lock(&r->lock);
    uint32_t i = damaged_find(r, number);
    bool was_damaged = i < r->damaged_count;
    if (!is_damaged && was_damaged)
        r->damaged[i] = r->damaged[--r->damaged_count];
    else if (is_damaged && !was_damaged && i < ROCKS_DAMAGED_MAX)
        r->damaged[r->damaged_count++] = number;
    pthread_mutex_unlock(&r->lock);
    if (was_damaged && !is_damaged) bypass_publish(r, NULL);
    if (is_damaged || was_damaged) damage_mark(r, number, is_damaged);
}

/* Counts a file as damaged until the scrub has verified it, unless the store no longer has it. */
static void rocks_file_suspect(struct engine_rocks *r, uint64_t number)
{
    if (!rocks_file_is_live(r, number)) return damage_mark(r, number, false);
    r->suspect = number;
    rocks_damage_set(r, number, true);
}

/* Treats the files that an earlier process found damaged as if a read had just failed in them. */
static void rocks_damage_recall(struct engine_rocks *r)
{
    DIR *dir = opendir(r->path);
    if (!dir) return;
    for (struct dirent *entry; (entry = readdir(dir));) {
        if (!starts_with(entry->d_name, DAMAGE_MARK)) continue;
        rocks_file_suspect(r, strtoull(entry->d_name + strlen(DAMAGE_MARK), NULL, 10));
    }
    (void)closedir(dir);
}

/* Verifies the file with the lowest number from *number on, and sets *number to that number, or to
 * 0 if there is none. Returns the file's size. */
static uint64_t file_verify(struct engine_rocks *r, uint64_t *number, uint64_t rate,
                            struct engine_damage *damage)
{
    const rocksdb_livefiles_t *files = rocksdb_livefiles(r->db);
    uint64_t from = *number, size = 0;
    *number = 0;
    int i = file_next(files, from, number);
    if (*number != from) rocks_damage_set(r, from, false);
    if (i >= 0) {
        SCOPED_BUF name = {0};
        char why[200];
        size = rocksdb_livefiles_size(files, i);
        buf_printf(&name, "%s/%06llu.sst", r->path, (unsigned long long)*number);
        buf_u8(&name, 0);
        struct rocks_check check = {(char *)name.data, .direct = true, .rate = rate, .db = r->db};
        check.first_key = rocksdb_livefiles_smallestkey(files, i, &check.first_key_size);
        enum rocks_verdict verdict = rocks_fs_verify(r->fs, &check, why, sizeof why);
        if (verdict == ROCKS_FILE_INTACT && rocks_fs_has_stand_in(r->fs, *number)) {
            verdict = ROCKS_FILE_DAMAGED;
            (void)snprintf(why, sizeof why, "it was unreadable when the store was opened");
        }
        /* A compaction may have deleted the file meanwhile. */
        bool is_damaged = verdict == ROCKS_FILE_DAMAGED && rocks_file_is_live(r, *number);
        if (verdict == ROCKS_FILE_UNKNOWN)
            rocks_note_error(r, "verifying a file", why);
        else
            rocks_damage_set(r, *number, is_damaged);
        if (is_damaged) {
            (void)snprintf(damage->description, sizeof damage->description,
                           "SST file %06llu of the storage engine is damaged",
                           (unsigned long long)*number);
            rocks_note_error(r, damage->description, why);
        }
    }
    rocksdb_livefiles_destroy(files);
    return size;
}

static uint64_t rocks_scrub(struct engine *e, uint64_t *cursor, uint64_t rate,
                            struct engine_damage *damage)
{
    struct engine_rocks *r = rocks_of(e);
    uint64_t suspect = r->suspect, number = suspect ? suspect : *cursor;
    uint64_t size = file_verify(r, &number, rate, damage);
    *cursor = suspect ? u64_max(*cursor, 1) : number ? number + 1 : 0;
    (void)atomic_compare_exchange_strong(&r->suspect, &suspect, 0);
    pthread_mutex_lock(&r->lock);
    r->scrubbed += number != 0;
    pthread_mutex_unlock(&r->lock);
    return size;
}

static bool rocks_suspects_damage(struct engine *e)
{
    return rocks_of(e)->suspect;
}

struct salvage_step {
    struct engine_rocks *engine;
    struct range_set *unreadable;
    int error; /* The error of the first write that has failed. */
};

static void salvage_note_key(void *ctx, struct rocks_slice key)
{
    buf_blob(&((struct salvage_step *)ctx)->engine->salvage.keys, bytes_of(key.data, key.size));
}

/* Adds the rows that have a part in a range of the engine's keys of any region. */
static void add_rows_of(struct range_set *rows, struct engine_range keys)
{
    const struct bytes bound[] = {{0}, DIRECTORY_PREFIX, PIECES_PREFIX, BYTES("\xff\xff")};
    for (enum region region = REGION_ROWS; region < REGIONS; region++) {
        SCOPED_BUF lo = {0}, hi = {0};
        if (bytes_compare(keys.lo, bound[region + 1]) >= 0) continue;
        if (bytes_compare(keys.hi, bound[region]) <= 0) return;
        if (pieces_region(keys.lo) == region) pieces_append_row_key(&lo, keys.lo);
        bool ends_here = bytes_compare(keys.hi, bound[region + 1]) < 0;
        if (ends_here) pieces_append_row_key(&hi, keys.hi);
        if (ends_here && region == REGION_PIECES) buf_u8(&hi, 0);
        if (lo.size == 1) buf_u8(&lo, 0); /* A bound has at least a slot. */
        if (hi.size == 1) buf_u8(&hi, 0);
        range_set_add(rows, (struct engine_range){buf_bytes(&lo),
                                                  ends_here ? buf_bytes(&hi) : DIRECTORY_PREFIX});
    }
}

/* Notes unreadable stored keys of one span. */
static void salvage_lose(struct salvage_step *step, struct engine_range stored)
{
    range_set_add(&step->engine->salvage.bypass->unreadable, stored);
    add_rows_of(step->unreadable,
                (struct engine_range){planes_strip(stored.lo), planes_strip(stored.hi)});
}

/* Reads the stored value of a key of any region. A point read also needs the files' filters. */
static enum engine_result salvage_read(struct ingest *g, struct bytes key, struct buf *value)
{
    struct engine_snapshot at = {g->view};
    enum engine_result result = rocks_get_in(g->engine, &at, key, true, value);
    if (result != ENGINE_E_IO) return result;
    if (pieces_region(key) == REGION_DIRECTORY)
        return rocks_directory_derive(g, bytes_of(key.data + 2, key.size - 2), value);
    struct bytes found, stored;
    SCOPED_BUF end = buf_copy(key);
    buf_u8(&end, 0);
    struct engine_iter *it = rocks_iter_make(
        g->engine, &at, (struct engine_range){key, buf_bytes(&end)}, rocks_read_options_new(true));
    if ((result = rocks_iter_step(it, &found, &stored)) == ENGINE_FOUND)
        buf_append_bytes(value, stored);
    rocks_iter_free(it);
    return result;
}

/* Writes the current state of the noted keys again, except garbage. No other ingestion may change
 * them in between. */
static void salvage_write(struct salvage_step *step)
{
    struct engine_rocks *r = step->engine;
    SCOPED_BUF value = {0};
    pthread_rwlock_wrlock(&r->ingest_lock);
    struct ingest g = {.engine = r, .view = rocks_views_hold(r->views, NULL)};
    for (struct reader in = reader_of(buf_bytes(&r->salvage.keys)); reader_remaining(&in);) {
        struct bytes stored = reader_blob(&in), key = planes_strip(stored);
        planes_store_key(&g.view->planes, key, &g.stored);
        if (!bytes_equal(stored, buf_bytes(&g.stored))) continue;
        enum engine_result result = salvage_read(&g, key, &value);
        buf_u8(&g.stored, 0);
        if (result == ENGINE_E_IO)
            salvage_lose(step, (struct engine_range){stored, buf_bytes(&g.stored)});
        else
            rocks_ingest_stored(&g, &g.writer[pieces_region(key)], stored, buf_bytes(&value),
                                result == ENGINE_ABSENT);
    }
    for (enum region region = REGION_ROWS; region < REGIONS; region++)
        rocks_ingest_finish(&g, &g.writer[region]);
    int error = g.count ? rocks_ingest_end(&g, NULL, r->needs_reopen ? -EAGAIN : 0) : 0;
    buf_deinit(&g.stored);
    (void)rocks_views_release(r->views, g.view);
    pthread_rwlock_unlock(&r->ingest_lock);
    buf_deinit(&r->salvage.keys);
    if (!step->error) step->error = error;
}

/* Writes the directory entries of the iterator's rows again. Returns false if a read fails. */
static bool salvage_entries(struct salvage_step *step, struct engine_iter *take_iter)
{
    SCOPED_BUF entry = {0}, stored = {0};
    struct bytes key, value;
    enum engine_result result;
    salvage_write(step);
    while ((result = rocks_iter_step(take_iter, &key, &value)) == ENGINE_FOUND) {
        if (pieces_region(key) == REGION_PIECES && be16_get(key.data + key.size - 2)) continue;
        buf_clear(&entry);
        buf_append_bytes(&entry, DIRECTORY_PREFIX);
        pieces_append_row_key(&entry, key);
        planes_store_key(&take_iter->view->planes, buf_bytes(&entry), &stored);
        buf_blob(&step->engine->salvage.keys, buf_bytes(&stored));
        if (step->engine->salvage.keys.size > SALVAGE_KEY_BYTES) salvage_write(step);
    }
    rocks_iter_free(take_iter);
    salvage_write(step);
    return result == ENGINE_ABSENT;
}

/* The directory follows from the pieces, so its damage need not cost any row. Replaces the entries
 * that older files have, and adds those that are missing. Returns false if the stored range has
 * other keys too, or if the pieces are unreadable. */
static bool salvage_directory(struct salvage_step *step, struct engine_range stored)
{
    struct engine_rocks *r = step->engine;
    struct engine_range keys = {planes_strip(stored.lo), planes_strip(stored.hi)};
    SCOPED_BUF lo = {0}, hi = {0};
    if (pieces_region(keys.lo) != REGION_DIRECTORY || pieces_region(keys.hi) != REGION_DIRECTORY)
        return false;
    pieces_append_bound(&lo, REGION_PIECES, bytes_of(keys.lo.data + 2, keys.lo.size - 2));
    pieces_append_bound(&hi, REGION_PIECES, bytes_of(keys.hi.data + 2, keys.hi.size - 2));
    struct engine_range pieces = {buf_bytes(&lo), buf_bytes(&hi)};
    return salvage_entries(
               step, rocks_iter_make_intact(r, keys, rocks_bypass_share(r->salvage.bypass))) &&
           salvage_entries(step, rocks_iter_make(r, NULL, pieces, rocks_read_options_new(true)));
}

/* Ignores the garbage in the range, and the system keys, which the plan of a repair copies. */
static void salvage_note_range(void *ctx, struct rocks_slice first, struct rocks_slice end)
{
    struct salvage_step *step = ctx;
    struct rocks_view *view = rocks_views_hold(step->engine->views, NULL);
    for (size_t span = 0; span + 1 < view->planes.span_count; span++) {
        struct rocks_range stored = planes_span_range(&view->planes, span);
        struct bytes lo = rocks_bound_bytes(&stored.lo), hi = rocks_bound_bytes(&stored.hi);
        if (bytes_compare(lo, bytes_of(first.data, first.size)) < 0)
            lo = bytes_of(first.data, first.size);
        if (bytes_compare(hi, bytes_of(end.data, end.size)) > 0) hi = bytes_of(end.data, end.size);
        struct engine_range lost = {lo, hi};
        if (bytes_compare(lo, hi) < 0 && !salvage_directory(step, lost)) salvage_lose(step, lost);
    }
    struct engine_range system = {bytes_of(first.data, first.size), bytes_of(end.data, end.size)};
    if (bytes_compare(system.lo, BYTES(PLANES_KEY)) < 0) system.lo = BYTES(PLANES_KEY);
    range_set_add(&step->engine->salvage.bypass->unreadable, system);
    rocks_release_view(step->engine, view);
}

/* Verifies the damaged files again, because a disk can recover. Returns false if none remains. */
static bool salvage_begin(struct engine_rocks *r)
{
    struct salvage *s = &r->salvage;
    for (uint32_t i = r->damaged_count; i--;)
        (void)file_verify(r, &(uint64_t){r->damaged[i]}, 0, &(struct engine_damage){0});
    s->file_count = r->damaged_count;
    memcpy(s->file, r->damaged, sizeof s->file);
    if (!s->file_count) return false;
    s->scan = rocks_salvage_new(r->db, s->file, s->file_count);
    s->bypass = rocks_bypass_new(s->scan);
    return true;
}

/* Returns true if a file needs a stand-in, or no longer needs its own. The store would not open
 * again with a file that has the wrong size. */
static bool salvage_needs_reopen(struct engine_rocks *r)
{
    const struct salvage *s = &r->salvage;
    for (const uint64_t *file = s->file; file < s->file + s->file_count; file++) {
        bool has_stand_in = rocks_fs_has_stand_in(r->fs, *file);
        if (!has_stand_in &&
            (rocks_salvage_can_open(s->scan, *file) ||
             rocks_fs_sst_bytes(r->fs, *file) != rocks_file_describe(r, *file, NULL)))
            continue;
        if (has_stand_in != rocks_fs_cannot_open(r->fs, r->db, *file, !has_stand_in)) return true;
    }
    return false;
}

static int rocks_salvage(struct engine *e, struct range_set *unreadable)
{
    struct engine_rocks *r = rocks_of(e);
    struct salvage *s = &r->salvage;
    struct salvage_step step = {r, unreadable};
    struct rocks_salvage_sink sink = {salvage_note_key, salvage_note_range, &step};
    bool begins = !s->scan;
    if (begins && !salvage_begin(r)) return -ENOENT;
    if (begins && salvage_needs_reopen(r)) step.error = -ESTALE;
    bool continues = !step.error && rocks_salvage_step(s->scan, SALVAGE_STEP_BYTES, &sink);
    if (s->keys.size > (continues ? SALVAGE_KEY_BYTES : 0)) salvage_write(&step);
    int error = step.error;
    if (continues && !error) return 1;
    rocks_salvage_free(s->scan);
    s->scan = NULL;
    if (error) s->file_count = 0;
    if (!error) bypass_publish(r, rocks_bypass_share(s->bypass));
    rocks_bypass_release(s->bypass);
    s->bypass = NULL;
    return error;
}

static struct engine_iter *rocks_salvaged_keys_new(struct engine *e, struct engine_range range)
{
    return rocks_iter_make_intact(rocks_of(e), range, rocks_bypass_hold(rocks_of(e)));
}

/* Writes the repair plan and blocks further ingestion. The plan contains all system keys, so none
 * may change afterwards. */
static int rocks_repair(struct engine *e, struct engine_source *source)
{
    struct engine_rocks *r = rocks_of(e);
    ASSERT(!r->salvage.scan);
    pthread_rwlock_wrlock(&r->ingest_lock);
    SCOPED_BUF planes = {0};
    struct rocks_view *view = rocks_views_hold(r->views, NULL);
    planes_encode(&view->planes, &planes);
    rocks_release_view(r, view);
    int error = rocks_repair_write(r->fs, r->path, e, buf_bytes(&planes), r->salvage.file,
                                   r->salvage.file_count, source);
    r->needs_reopen |= !error;
    pthread_rwlock_unlock(&r->ingest_lock);
    return error;
}

/* ---- statistics ---- */

static uint64_t rocks_property(struct engine_rocks *r, const char *name)
{
    uint64_t value = 0;
    return rocksdb_property_int(r->db, name, &value) == 0 ? value : 0;
}

static uint64_t rocks_disk_bytes(struct engine *e)
{
    return rocks_property(rocks_of(e), "rocksdb.total-sst-files-size");
}

/* If many rows survive between the deleted ones, a wipe writes every key once more (clear.h). It
 * must also leave space for the manifest.
 * Space that the reserve has lent is for deletes too, and not for new data. */
static uint64_t rocks_wipe_bytes(struct engine *e)
{
    struct engine_rocks *r = rocks_of(e);
    uint64_t bytes = rocks_disk_bytes(e);
    pthread_mutex_lock(&r->lock);
    uint64_t key_bytes = r->key_bytes < bytes ? r->key_bytes : bytes;
    pthread_mutex_unlock(&r->lock);
    return key_bytes + rocks_fs_lent_bytes(r->fs) +
           (bytes < MANIFEST_RESERVE_BYTES ? bytes : MANIFEST_RESERVE_BYTES);
}

static uint64_t rocks_plain_bytes(struct engine *e)
{
    struct engine_rocks *r = rocks_of(e);
    return r->encrypts ? rocks_fs_plain_bytes(r->fs) : rocks_disk_bytes(e);
}

/* Reports the live data size from the garbage survey. RocksDB's own estimate-live-data-size counts
 * only one of several files whose key ranges overlap. */
static uint64_t rocks_debt_bytes(struct engine *e)
{
    struct engine_rocks *r = rocks_of(e);
    return rocks_reclaim_stats(r->reclaim).debt_bytes * (ROCKS_FILE_BYTES / r->file_bytes);
}

static void reclaim_stats(struct engine_rocks *r, struct fields *out)
{
    struct rocks_reclaim_stats s = rocks_reclaim_stats(r->reclaim);
    uint64_t files = rocks_property(r, "rocksdb.live-sst-files-size");
    fields_u64(out, "engine_live_data_bytes", (s.live_bytes < files ? s.live_bytes : files));
    fields_u64(out, "engine_garbage_surveys", s.surveys);
    fields_u64(out, "engine_garbage_compactions", s.compactions);
    fields_u64(out, "engine_merges", s.merges);
    fields_u64(out, "engine_compaction_pending_bytes", rocks_debt_bytes(&r->engine));
    struct rocks_view *view = rocks_views_hold(r->views, NULL);
    fields_u64(out, "engine_dropped_ranges", view->planes.garbage_count);
    rocks_release_view(r, view);
}

static void rocks_stats(struct engine *e, struct fields *out)
{
    struct engine_rocks *r = rocks_of(e);
    static const struct {
        const char *name, *property;
    } row[] = {
        {"engine_disk_bytes", "rocksdb.total-sst-files-size"},
        {"engine_keys_estimate", "rocksdb.estimate-num-keys"},
        {"engine_block_cache_bytes", "rocksdb.block-cache-usage"},
        {"engine_table_readers_bytes", "rocksdb.estimate-table-readers-mem"},
        {"engine_files_level0", "rocksdb.num-files-at-level0"},
        {"engine_compactions_running", "rocksdb.num-running-compactions"},
        {"engine_background_errors", "rocksdb.background-errors"},
    };
    fields_text(out, "engine", "rocksdb");
    for (size_t i = 0; i < COUNT_OF(row); i++) {
        uint64_t value = rocks_property(r, row[i].property);
        /* This property is available only as a string. */
        if (strcmp(row[i].name, "engine_files_level0") == 0) {
            char *files = rocksdb_property_value(r->db, row[i].property);
            value = files ? strtoull(files, NULL, 10) : 0;
            rocksdb_free(files);
        }
        fields_u64(out, row[i].name, value);
    }
    reclaim_stats(r, out);
    pthread_mutex_lock(&r->lock);
    fields_u64(out, "engine_ingests", r->ingests);
    fields_u64(out, "engine_misses", r->misses);
    fields_u64(out, "engine_errors", r->errors);
    fields_u64(out, "engine_files_scrubbed", r->scrubbed);
    fields_u64(out, "engine_files_damaged", r->damaged_count);
    if (r->errors) fields_text(out, "engine_last_error", r->last_error);
    pthread_mutex_unlock(&r->lock);
}

/* ---- opening and closing ---- */

static void rocks_close(struct engine *e)
{
    struct engine_rocks *r = rocks_of(e);
    if (r->db) rocksdb_cancel_all_background_work(r->db, 0); /* Interrupts a running merge. */
    rocks_reclaim_stop(r->reclaim);
    rocks_salvage_free(r->salvage.scan);
    rocks_bypass_release(r->salvage.bypass);
    rocks_bypass_release(r->bypass);
    buf_deinit(&r->salvage.keys);
    rocks_erase_free(r->erase);
    rocks_views_free(r->views);
    if (r->db) {
        rocksdb_cancel_all_background_work(r->db, 1);
        rocksdb_close(r->db);
    }
    rocksdb_readoptions_destroy(r->read_cached);
    rocksdb_readoptions_destroy(r->read_blocking);
    rocksdb_ingestexternalfileoptions_destroy(r->ingest_options);
    rocksdb_envoptions_destroy(r->env_options);
    rocksdb_options_destroy(r->options);
    rocksdb_block_based_options_destroy(r->table_options);
    rocksdb_cache_destroy(r->cache);
    rocks_dead_free(r->dead);
    rocks_fs_free(r->fs);
    pthread_mutex_destroy(&r->purge_lock);
    pthread_rwlock_destroy(&r->ingest_lock);
    pthread_cond_destroy(&r->has_joined);
    pthread_mutex_destroy(&r->lock);
    mem_free(r->path);
    mem_free(r);
}

/* Indexes and filters are partitioned and kept in the block cache, so that cache_bytes bounds their
 * memory for any amount of data. */
static void rocks_table_options(struct engine_rocks *r, size_t cache_bytes)
{
    r->cache = rocksdb_cache_create_lru(cache_bytes);
    r->cache_max = cache_bytes;
    rocksdb_block_based_table_options_t *t = r->table_options =
        rocksdb_block_based_options_create();
    rocksdb_block_based_options_set_block_cache(t, r->cache);
    rocksdb_block_based_options_set_format_version(t, 5);
    rocksdb_block_based_options_set_checksum(t, 4); /* XXH3 */
    rocksdb_block_based_options_set_block_size(t, 4096);
    /* A hash index in each block for point reads. */
    rocksdb_block_based_options_set_data_block_index_type(t, 1);
    rocksdb_block_based_options_set_data_block_hash_ratio(t, 0.75);
    rocksdb_block_based_options_set_filter_policy(t, rocksdb_filterpolicy_create_bloom_full(10));
    rocksdb_block_based_options_set_whole_key_filtering(t, 1);
    rocksdb_block_based_options_set_index_type(
        t, rocksdb_block_based_table_index_type_two_level_index_search);
    rocksdb_block_based_options_set_partition_filters(t, 1);
    rocksdb_block_based_options_set_metadata_block_size(t, 4096);
    rocksdb_block_based_options_set_cache_index_and_filter_blocks(t, 1);
    rocksdb_block_based_options_set_cache_index_and_filter_blocks_with_high_priority(t, 1);
    rocksdb_block_based_options_set_pin_top_level_index_and_filter(t, 1);
    rocksdb_options_set_block_based_table_factory(r->options, t);
}

/* An open file also needs memory, mostly for the top levels of its index and filter. At least a
 * quarter of the engine's descriptors are for reads that must not wait. */
static void divide_descriptors(struct engine_rocks *r, size_t cache_bytes)
{
    struct rlimit limit = {RLIM_INFINITY, RLIM_INFINITY};
    (void)getrlimit(RLIMIT_NOFILE, &limit);
    uint64_t share = u64_min(limit.rlim_cur / ENGINE_FILES_DIVISOR, INT32_MAX);
    uint64_t files = u64_min(cache_bytes / OPEN_FILE_CACHE_BYTES, share - share / 4);
    r->files_max = (uint32_t)u64_max(files, OPEN_FILES_MIN);
    rocks_fs_allow_nowait(r->fs, share > r->files_max ? (uint32_t)share - r->files_max : 0);
}

static uint64_t classes_of_key(void *ctx, const uint8_t *key, size_t size)
{
    const struct engine_rocks *r = ctx;
    return r->class_of(bytes_of(key, size));
}

static uint64_t due_of_key(void *ctx, const uint8_t *key, size_t size)
{
    const struct engine_rocks *r = ctx;
    return r->due_of(bytes_of(key, size));
}

static void rocks_options(struct engine_rocks *r, size_t cache_bytes)
{
    rocksdb_options_t *o = r->options = rocksdb_options_create();
    rocksdb_options_set_env(o, rocks_fs_env(r->fs));
    rocks_table_options(r, cache_bytes);
    r->dead = rocks_dead_new(o);
    rocks_survive_damage(o, rocks_compaction_failed, r);
    if (r->class_of) rocks_classes_record(o, classes_of_key, r);
    if (r->due_of) rocks_due_record(o, (struct rocks_due_source){due_of_key, r});
    rocksdb_options_set_create_if_missing(o, 1);
    rocksdb_options_set_paranoid_checks(o, 1);
    divide_descriptors(r, cache_bytes);
    rocksdb_options_set_max_open_files(o, (int)r->files_max);
    /* Each shard of the table cache has a limit of its own, which is rounded up. */
    rocksdb_options_set_table_cache_numshardbits(o, 2);
    rocksdb_options_set_compression(o, rocksdb_lz4_compression);
    /* rocks_merge.h needs all levels, with fixed sizes. RocksDB 8.4 changed the last default. */
    rocksdb_options_set_compaction_style(o, rocksdb_level_compaction);
    rocksdb_options_set_num_levels(o, ROCKS_LEVELS);
    rocksdb_options_set_max_bytes_for_level_multiplier(o, 10);
    rocksdb_options_set_level_compaction_dynamic_level_bytes(o, 0);
    /* Compaction filters and partitioners receive their arguments in thread-local variables. */
    rocksdb_options_set_max_subcompactions(o, 1);
    rocksdb_options_set_max_background_jobs(o, 2);
    rocksdb_options_set_target_file_size_base(o, r->file_bytes);
    rocksdb_options_set_max_bytes_for_level_base(o, LEVEL_FILES * r->file_bytes);
    rocksdb_options_set_max_compaction_bytes(o, COMPACTION_FILES * r->file_bytes);
    rocksdb_options_compaction_readahead_size(o, 1u << 20);
    rocksdb_options_set_bytes_per_sync(o, 1u << 20);
    /* RocksDB's memtable is never used. RocksDB must never stall writes, because the node applies
     * its own backpressure. */
    rocksdb_options_set_write_buffer_size(o, 64u << 10);
    rocksdb_options_set_level0_slowdown_writes_trigger(o, NEVER);
    rocksdb_options_set_level0_stop_writes_trigger(o, NEVER);
    rocksdb_options_set_soft_pending_compaction_bytes_limit(o, 0);
    rocksdb_options_set_hard_pending_compaction_bytes_limit(o, 0);
    /* The event loop frees iterators, so obsolete files must be deleted in the background. */
    rocksdb_options_set_avoid_unnecessary_blocking_io(o, 1);
    rocksdb_options_set_info_log_level(o, 2); /* Warnings and errors. */
    rocksdb_options_set_keep_log_file_num(o, 2);
    rocksdb_options_set_max_log_file_size(o, 1u << 20);
    rocksdb_options_set_max_manifest_file_size(o, 4u << 20);
    rocksdb_options_set_stats_dump_period_sec(o, 0);
    rocksdb_options_set_stats_persist_period_sec(o, 0);
    rocksdb_options_set_skip_stats_update_on_db_open(o, 1);
    rocks_pin_defaults(o);
}

/* Creates a directory durably, unless it exists. Returns 0 or a negative errno. */
static int dir_make(const char *path)
{
    if (mkdir(path, 0700) != 0) return errno == EEXIST ? 0 : -errno;
    struct buf parent = {0};
    const char *slash = strrchr(path, '/');
    if (slash == path)
        buf_append(&parent, "/", 2);
    else if (slash) {
        buf_append(&parent, path, (size_t)(slash - path));
        buf_u8(&parent, 0);
    } else
        buf_append(&parent, ".", 2);
    int fd = open((const char *)parent.data, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    buf_deinit(&parent);
    if (fd < 0) return -errno;
    int error = fsync(fd) == 0 ? 0 : -errno;
    (void)close(fd);
    return error;
}

/* Deletes all files in a directory. Files that a crash left in the ingest directory belong to no
 * completed flush. */
static int dir_clear(const char *path)
{
    DIR *dir = opendir(path);
    if (!dir) return -errno;
    int error = 0;
    struct dirent *entry;
    while ((entry = readdir(dir)))
        if (entry->d_name[0] != '.' && unlinkat(dirfd(dir), entry->d_name, 0) != 0) error = -errno;
    (void)closedir(dir);
    return error;
}

/* RocksDB creates a WAL file each time it opens the store, and never deletes an empty one
 * (tests/assumptions/rocksdb-empty-wal-files-stay.sh). Keeps only the newest. The next start
 * repeats a failed deletion. */
static void delete_old_wal_files(const char *path)
{
    DIR *dir = opendir(path);
    if (!dir) return;
    unsigned long long newest = 0;
    for (struct dirent *entry; (entry = readdir(dir));) {
        char *suffix, older[32];
        unsigned long long number = strtoull(entry->d_name, &suffix, 10);
        if (strcmp(suffix, ".log") != 0) continue;
        (void)snprintf(older, sizeof older, "%06llu.log", number < newest ? number : newest);
        if (newest) (void)unlinkat(dirfd(dir), older, 0);
        if (number > newest) newest = number;
    }
    (void)closedir(dir);
}

/* Formats a failure to open the store as one line with the cause and the remedy. */
static void open_error(const char *path, const char *text, char *error, size_t error_size)
{
    if (strstr(text, "/LOCK"))
        (void)snprintf(error, error_size,
                       "cannot open the storage engine in %s: it is in use by another process; "
                       "stop that process or choose another data directory",
                       path);
    else if (starts_with(text, "Corruption"))
        (void)snprintf(error, error_size,
                       "the storage engine in %s is damaged (%s); " ADVICE_REJOIN, path, text);
    else if (strstr(text, "No space left"))
        (void)snprintf(error, error_size,
                       "cannot open the storage engine in %s: the disk is full; free some space "
                       "and start the node again",
                       path);
    else
        (void)snprintf(error, error_size,
                       "cannot open the storage engine in %s: %s; check the disk and the "
                       "directory's permissions",
                       path, text);
    for (char *c = error; *c; c++)
        if (*c == '\n' || *c == '\r') *c = ' ';
}

/* Starts a repair that the previous process scheduled (rocks_repair.h). Removes the damaged files
 * from the store before it is opened. repair_finish does the rest afterwards. */
static bool repair_begin(struct engine_rocks *r, struct rocks_repair **out, char *error,
                         size_t error_size)
{
    int failed;
    uint32_t count = 0;
    *out = rocks_repair_read(r->fs, r->path, &failed);
    if (failed)
        (void)snprintf(error, error_size,
                       "cannot read the storage engine's repair plan %s/mend: %s; if the error "
                       "persists, " ADVICE_REJOIN,
                       r->path, strerror(-failed));
    const uint64_t *file = *out ? rocks_repair_files(*out, &count) : NULL;
    for (uint32_t i = 0; i < count; i++) rocks_fs_remove_sst(r->fs, file[i]);
    return !failed;
}

static bool repair_finish(struct engine_rocks *r, struct rocks_repair *m, char *error,
                          size_t error_size)
{
    uint32_t count, i = 0;
    const uint64_t *file = rocks_repair_files(m, &count);
    while (i < count && !rocks_file_is_live(r, file[i])) i++;
    struct engine_source source = *rocks_repair_source(m);
    struct engine_source wipes = {engine_no_rows, NULL, source.wipe, source.wipe_count};
    source.wipe_count = 0;
    int failed = i < count ? -EIO : rocks_ingest_source(r, &source, true);
    if (!failed && wipes.wipe_count) (void)rocks_ingest_source(r, &wipes, true);
    if (!failed) failed = rocks_repair_end(r->path);
    if (failed)
        (void)snprintf(
            error, error_size,
            "the storage engine in %s is damaged and the repair failed (%s); " ADVICE_REJOIN,
            r->path, r->last_error[0] ? r->last_error : strerror(-failed));
    return !failed;
}

/* Runs before anything is written, so that a wrong key changes nothing. */
static bool check_key(struct engine_rocks *r, char *error, size_t error_size)
{
    if (rocks_fs_can_decrypt(r->fs)) return true;
    (void)snprintf(
        error, error_size,
        r->encrypts ? "cannot decrypt the storage engine in %s: its manifest is damaged or was "
                      "replaced, or the "
                      "file `keys` is not this node's; " ADVICE_REJOIN
                    : "the storage engine in %s is encrypted, but the node has no key; restore the "
                      "file `keys` and pass --encryption-key-file or --encryption-key-command",
        r->path);
    return false;
}

/* A damaged directory does not show whether pieces exist. */
static void find_pieces(struct engine_rocks *r, bool is_repairing)
{
    struct bytes key, entry;
    struct engine_iter *it = rocks_directory_open(r, NULL);
    enum engine_result result = rocks_iter_step(it, &key, &entry);
    rocks_iter_free(it);
    r->has_pieces = result != ENGINE_ABSENT || is_repairing;
}

/* Returns the number of the next SST in the store's directory, or 0 at the end. */
static uint64_t dir_next_sst(DIR *dir)
{
    for (struct dirent *entry; dir && (entry = readdir(dir));)
        if (rocks_file_of_error(entry->d_name)) return rocks_file_of_error(entry->d_name);
    return 0;
}

/* Returns true if RocksDB cannot open some file. Calls `visit`, unless it is NULL, for each one. */
static bool find_unopenable(struct engine_rocks *r, void (*visit)(struct engine_rocks *, uint64_t))
{
    bool found = false;
    DIR *dir = opendir(r->path);
    for (uint64_t file; (visit || !found) && (file = dir_next_sst(dir));) {
        if (!rocks_fs_cannot_open(r->fs, r->db, file, true)) continue;
        found = true;
        if (visit) visit(r, file);
    }
    if (dir) (void)closedir(dir);
    return found;
}

static void file_tolerate(struct engine_rocks *r, uint64_t number)
{
    rocks_fs_tolerate(r->fs, r->options, number);
}

/* A file with a stand-in has no readable row, so its bypass need not wait for a salvage. */
static void bypass_stand_ins(struct engine_rocks *r)
{
    struct range_set keys = {0};
    DIR *dir = opendir(r->path);
    for (uint64_t file; (file = dir_next_sst(dir));) {
        if (!rocks_fs_has_stand_in(r->fs, file) || !rocks_file_describe(r, file, &keys)) continue;
        r->suspect = file;
        rocks_damage_set(r, file, true);
    }
    if (dir) (void)closedir(dir);
    if (!keys.count) return;
    struct rocks_salvage *scan = rocks_salvage_new(r->db, r->damaged, r->damaged_count);
    r->bypass = rocks_bypass_new(scan);
    r->bypass->unreadable = keys;
    rocks_salvage_free(scan);
}

/* A repair has its own copy of the map, because a damaged file may have held the stored one. */
static bool views_start(struct engine_rocks *r, const struct rocks_repair *repair)
{
    SCOPED_BUF stored = {0};
    struct planes planes;
    bypass_stand_ins(r);
    if (repair)
        buf_append_bytes(&stored, rocks_repair_planes(repair));
    else if (rocks_get_with(r, r->read_blocking, BYTES(PLANES_KEY), &stored) == ENGINE_E_IO)
        return false;
    if (planes_decode(&planes, buf_bytes(&stored)))
        r->views = rocks_views_new(r->db, r->dead, &planes);
    planes_deinit(&planes);
    if (r->views) find_pieces(r, repair);
    return r->views;
}

static bool rocks_open_db(struct engine_rocks *r, char *error, size_t error_size)
{
    char *text = NULL, why[300];
    SCOPED_BUF ingest = {0};
    struct rocks_repair *repair = NULL;
    buf_printf(&ingest, "%s/" INGEST_DIR, r->path);
    buf_u8(&ingest, 0);
    int failed = dir_make(r->path);
    if (!failed) failed = dir_make((const char *)ingest.data);
    if (failed) {
        open_error(r->path, strerror(-failed), error, error_size);
    } else if (!repair_begin(r, &repair, error, error_size)) {
        failed = -EBADMSG;
    } else if (!(r->db = rocksdb_open(r->options, r->path, &text))) {
        open_error(r->path, text ? text : "unknown error", error, error_size);
        /* Safe only now that this process holds the store's lock. */
    } else if ((failed = dir_clear((const char *)ingest.data))) {
        open_error(r->path, strerror(-failed), error, error_size);
    } else if (!views_start(r, repair)) {
        open_error(r->path, "Corruption: its map of key ranges is unreadable", error, error_size);
        failed = -EBADMSG;
    } else if (repair && !repair_finish(r, repair, error, error_size)) {
        failed = -EIO;
    } else if (!rocks_fs_find_plain_files(r->fs, why, sizeof why)) {
        open_error(r->path, why, error, error_size);
        failed = -EIO;
    }
    if (r->db && !failed) {
        delete_old_wal_files(r->path);
        rocks_damage_recall(r);
    }
    rocksdb_free(text);
    rocks_repair_free(repair);
    return r->db && !failed;
}

/* Runs on the thread whose write failed. */
static void rocks_fatal(void *ctx, const char *why)
{
    struct engine_rocks *r = ctx;
    char line[500];
    rocks_note_error(r, "ended", why);
    (void)snprintf(line, sizeof line,
                   "the storage engine cannot use its files (%s); the node is exiting and has "
                   "lost no data; %s and restart the node",
                   why, rocks_fs_shortage(r->fs) ? SHORTAGE_REMEDY : "fix the disk");
    if (r->fatal) r->fatal(r->ctx, line);
}

static bool reclaim_start(struct engine_rocks *r, uint32_t pause_ms, char *error, size_t error_size)
{
    r->erase = rocks_erase_new(&(struct rocks_erase_options){
        r->db, r->views, r->path, rocks_erasure_budget, rocks_renew_view, rocks_purge_range,
        rocks_ingest_deletion, r});
    if (!pause_ms) return true;
    r->reclaim =
        rocks_reclaim_start(&(struct rocks_reclaim_options){.db = r->db,
                                                            .fs = r->fs,
                                                            .dead = r->dead,
                                                            .erase = r->erase,
                                                            .files_max = r->files_max / 2,
                                                            .pause_ms = pause_ms,
                                                            .budget = rocks_compaction_budget,
                                                            .list_damaged = rocks_list_damaged,
                                                            .borrow = rocks_reserve_borrow,
                                                            .repay = rocks_reserve_repay,
                                                            .purge = rocks_purge_range,
                                                            .ctx = r});
    if (!r->reclaim) open_error(r->path, strerror(errno), error, error_size);
    return r->reclaim;
}

static void locks_init(struct engine_rocks *r)
{
    pthread_rwlockattr_t fair; /* By default, overlapping ingestions could delay a drop for ever. */
    pthread_rwlockattr_init(&fair);
    pthread_rwlockattr_setkind_np(&fair, PTHREAD_RWLOCK_PREFER_WRITER_NONRECURSIVE_NP);
    pthread_rwlock_init(&r->ingest_lock, &fair);
    pthread_rwlockattr_destroy(&fair);
    pthread_mutex_init(&r->purge_lock, NULL);
    pthread_mutex_init(&r->lock, NULL);
    pthread_cond_init(&r->has_joined, NULL);
}

static struct engine_rocks *rocks_new(const struct engine_rocks_options *options)
{
    static const struct engine_ops ops = {
        .get = rocks_get,
        .get_paged = rocks_get_paged,
        .count_rows = rocks_count_rows,
        .get_at = rocks_get_at,
        .iter_new = rocks_iter_new,
        .scan_new = rocks_scan_new,
        .snapshot_new = rocks_snapshot_new,
        .snapshot_free = rocks_snapshot_free,
        .iter_next = rocks_iter_next,
        .iter_seek = rocks_iter_seek,
        .iter_free = rocks_iter_free,
        .ingest = rocks_ingest,
        .stats = rocks_stats,
        .disk_bytes = rocks_disk_bytes,
        .debt_bytes = rocks_debt_bytes,
        .wipe_bytes = rocks_wipe_bytes,
        .plain_bytes = rocks_plain_bytes,
        .range_bytes = rocks_bytes_between,
        .class_slots = rocks_class_slots,
        .due_times = rocks_due_times,
        .scrub = rocks_scrub,
        .suspects_damage = rocks_suspects_damage,
        .salvage = rocks_salvage,
        .salvaged_keys_new = rocks_salvaged_keys_new,
        .repair = rocks_repair,
        .reclaim = rocks_reclaim,
        .erase = rocks_erase,
        .close = rocks_close,
    };
    struct engine_rocks *r = mem_zalloc(sizeof *r);
    r->engine.ops = &ops;
    r->path = mem_strdup(options->path);
    locks_init(r);
    r->drop_bytes_min = options->drop_bytes_min ? options->drop_bytes_min : DROP_BYTES_MIN;
    r->row_bytes_max = options->row_bytes_max ? options->row_bytes_max : PIECES_ROW_BYTES;
    r->opener = pthread_self();
    r->encrypts = options->keyring != NULL;
    r->class_of = options->class_of;
    r->due_of = options->due_of;
    r->fs = rocks_fs_new(r->path, options->keyring, rocks_fatal, r, options->plan);
    r->reserve_bytes = options->small_reserve ? RESERVE_SMALL_BYTES : RESERVE_BYTES;
    r->file_bytes = ROCKS_FILE_BYTES / (options->scale ? options->scale : 1);
    rocks_options(r, options->cache_bytes);
    /* The default is 4 MiB. The manifest can also grow into the reserve. */
    if (options->small_reserve)
        rocksdb_options_set_manifest_preallocation_size(r->options, 256u << 10);
    if (options->reclaim_pause_ms) {
        rocksdb_options_set_level0_file_num_compaction_trigger(r->options, LEVEL0_FILES_MAX);
        rocksdb_options_set_max_bytes_for_level_base(r->options, LEVEL_BYTES_UNLIMITED);
    }
    r->env_options = rocksdb_envoptions_create();
    r->read_blocking = rocks_read_options_new(true);
    r->read_cached = rocks_read_options_new(false);
    r->ingest_options = rocksdb_ingestexternalfileoptions_create();
    rocksdb_ingestexternalfileoptions_set_move_files(r->ingest_options, 1);
    return r;
}

struct engine *engine_rocks_open(const struct engine_rocks_options *options, char *error,
                                 size_t error_size)
{
    ASSERT(error_size > 0);
    struct engine_rocks *r = rocks_new(options);
    bool has_key = check_key(r, error, error_size);
    bool is_open = has_key && rocks_open_db(r, error, error_size);
    /* The search opens every file, so it needs a sign of damage. */
    if (has_key && (!is_open || r->errors || r->suspect) && find_unopenable(r, NULL)) {
        rocks_close(&r->engine);
        (void)find_unopenable(r = rocks_new(options), file_tolerate);
        is_open = rocks_open_db(r, error, error_size);
        /* Only now is the manifest known, which tells a valid sequence number from a bad one. */
        if (is_open) (void)find_unopenable(r, rocks_file_suspect);
    }
    if (is_open && reclaim_start(r, options->reclaim_pause_ms, error, error_size)) {
        error[0] = 0;
        /* Set only now, because a failure while opening is returned in `error`. */
        r->fatal = options->fatal;
        r->ctx = options->ctx;
        return &r->engine;
    }
    int shortage = rocks_fs_shortage(r->fs); /* Any other failure is then only a consequence. */
    if (shortage)
        (void)snprintf(error, error_size,
                       "cannot open the storage engine in %s: %s; " SHORTAGE_REMEDY, r->path,
                       strerror(shortage));
    rocks_close(&r->engine);
    return NULL;
}
