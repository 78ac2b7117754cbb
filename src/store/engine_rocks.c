/* The storage engine on RocksDB. RocksDB manages the sorted files (SSTs): compaction, checksums,
 * Bloom filters and the block cache. Its own memtable and write-ahead log stay empty.
 *
 * A batch is written as SST files under PATH/ingest, with a new file every ROCKS_FILE_BYTES. The
 * system keys (prefix 0xffff, the applied records) get a separate file, so that no file spans from
 * a group's keys to the end of the key space. One call ingests all the files. It adds one record to
 * RocksDB's manifest, so it is atomic even across a crash.
 *
 * INV-ROCKS-1: the store holds no range deletions. A wiped range becomes one deletion per existing
 * key, found by iterating over the range while the file is written; no other thread changes that
 * range meanwhile. The reason is a defect in RocksDB up to 8.5 (issues #11782 and #11786). An
 * iterator that may encounter range deletions can ignore a failed read and skip the rest of a
 * level, so a cache miss or a bad checksum looks like the end of the data. Every read therefore
 * sets ignore_range_deletions, which selects the older, correct code path. After a large wipe, a
 * compaction of the range is requested, because iterators must skip its tombstones until then.
 *
 * On a full disk, RocksDB tolerates a failed write of any file except its manifest. A failed
 * manifest write stops the store, and aborts the process in builds with assertions. A batch is
 * therefore rejected if it would leave no space for the manifest. If another program takes that
 * space, the manifest grows into the reserve (rocks_fs.h). */
#include "store/engine.h"
#include "store/rocks_fs.h"
#include "store/rocks_merge.h"
#include "store/rocks_repair.h"
#include "store/rocks_reclaim.h"

#include "base/array.h"
#include "base/assert.h"
#include "base/mem.h"
#include "base/mutant.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <pthread.h>
#include <rocksdb/c.h>
#include <sched.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/resource.h>
#include <sys/stat.h>
#include <sys/statvfs.h>
#include <unistd.h>

#define LEVEL_BYTES          (256u << 20)
#define NEVER                (1 << 20) /* A file count that no trigger ever reaches. */
#define SCAN_READAHEAD_BYTES (1u << 20)
#define SCAN_YIELD_ROWS      512u /* Rows between yields: about 300 microseconds. */
#define READ_TIER_CACHE      1    /* rocksdb::kBlockCacheTier */
#define RESERVE_BYTES        (32u << 20)
#define RESERVE_SMALL_BYTES  (12u << 20)
#define RESERVE_KEPT_DIVISOR 4 /* This part of the reserve is only for essential files. */
/* Disk space kept free for RocksDB's manifest, which reaches slightly over 4 MiB. */
#define MANIFEST_RESERVE_BYTES (8u << 20)
#define MEASURED_FILES_MAX     512u
#define OPEN_FILE_CACHE_BYTES  (32u << 10) /* The block cache that allows one more open file. */
#define OPEN_FILES_MIN         32u
#define SHORTAGE_REMEDY        "raise the limit on open files or memory"
#define WIPE_LARGE             10000u /* A wipe of this many keys triggers a compaction. */
/* A file is marked for compaction if a window of this many keys has DELETED_MANY deletions. */
#define DELETED_WINDOW 4096u
#define DELETED_MANY   3072u /* Deletions within DELETED_WINDOW consecutive keys. */
#define CACHE_SPARE    (32u << 20)
#define ROW_LARGE      (16u << 10)
#define DAMAGED_MAX    64u
/* RocksDB compacts level 0 itself at this many files, when the merges have fallen behind. */
#define LEVEL0_FILES_MAX 64
/* RocksDB cuts its output so that compacting one of the files later rewrites about this much. */
#define COMPACTION_BYTES (4 * ROCKS_FILE_BYTES)

struct engine_rocks {
    struct engine engine;
    rocksdb_t *db;
    rocksdb_options_t *options;
    rocksdb_block_based_table_options_t *table_options;
    rocksdb_cache_t *cache;
    size_t cache_max;
    uint32_t files_max; /* The number of SSTs that may stay open. */
    uint32_t reserve_bytes;
    rocksdb_readoptions_t *read_cached, *read_blocking; /* Options for point reads. */
    rocksdb_ingestexternalfileoptions_t *ingest_options;
    rocksdb_envoptions_t *env_options;
    struct rocks_fs *fs;
    bool encrypts;
    struct rocks_reclaim *reclaim; /* NULL if disabled. */
    char *path;
    void (*fatal)(void *ctx, const char *why);
    void *ctx;
    /* Protects needs_reopen. Ingestions hold it shared, and a repair holds it exclusively. */
    pthread_rwlock_t ingest_lock;
    /* A repair is scheduled, so ingestion fails until the store is reopened (rocks_repair). */
    bool needs_reopen;
    pthread_mutex_t lock; /* Protects the fields below. */
    uint64_t file_number, ingests, misses, errors, scrubbed;
    uint64_t key_bytes;            /* The uncompressed size of all stored keys (store_measure). */
    uint64_t damaged[DAMAGED_MAX]; /* Numbers of the damaged SST files. */
    uint32_t damaged_count;
    char last_error[400];
};

struct engine_iter {
    struct engine_rocks *engine;
    rocksdb_readoptions_t *options; /* Holds pointers to `lo` and `hi`. */
    rocksdb_iterator_t *iter;
    struct buf lo, hi;
    struct buf from; /* The key to start at; empty to start at `lo`. */
    bool reverse, started;
    bool from_snapshot; /* Reads an engine snapshot, typically for a background computation. */
    unsigned steps;     /* May wrap around. */
};

struct engine_snapshot {
    const rocksdb_snapshot_t *snapshot;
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
    }
    rocksdb_free(take_text);
    return result;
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

/* ---- reading ---- */

static rocksdb_readoptions_t *read_options_new(bool block)
{
    rocksdb_readoptions_t *o = rocksdb_readoptions_create();
    rocksdb_readoptions_set_ignore_range_deletions(o, 1); /* INV-ROCKS-1 */
    if (!block) rocksdb_readoptions_set_read_tier(o, READ_TIER_CACHE);
    return o;
}

static enum engine_result get_with(struct engine_rocks *r, const rocksdb_readoptions_t *options,
                                   struct bytes key, struct buf *value)
{
    char *error = NULL;
    buf_clear(value);
    rocksdb_pinnableslice_t *slice =
        rocksdb_get_pinned(r->db, options, (const char *)key.data, key.size, &error);
    if (error) return rocks_read_error(r, "get", error);
    if (!slice) return ENGINE_ABSENT;
    size_t size;
    const char *data = rocksdb_pinnableslice_value(slice, &size);
    buf_append(value, data, size);
    rocksdb_pinnableslice_destroy(slice);
    return ENGINE_FOUND;
}

static enum engine_result rocks_get_at(struct engine *e, const struct engine_snapshot *at,
                                       struct bytes key, struct buf *value)
{
    rocksdb_readoptions_t *options = read_options_new(true);
    rocksdb_readoptions_set_snapshot(options, at->snapshot);
    enum engine_result result = get_with(rocks_of(e), options, key, value);
    rocksdb_readoptions_destroy(options);
    return result;
}

/* Takes ownership of the read options. */
static struct engine_iter *iter_make(struct engine_rocks *r, struct bytes lo, struct bytes hi,
                                     bool reverse, rocksdb_readoptions_t *take_options)
{
    struct engine_iter *it = mem_zalloc(sizeof *it);
    it->engine = r;
    it->reverse = reverse;
    buf_append_bytes(&it->lo, lo);
    buf_append_bytes(&it->hi, hi);
    it->options = take_options;
    rocksdb_readoptions_set_iterate_lower_bound(it->options, (const char *)it->lo.data,
                                                it->lo.size);
    rocksdb_readoptions_set_iterate_upper_bound(it->options, (const char *)it->hi.data,
                                                it->hi.size);
    it->iter = rocksdb_create_iterator(r->db, it->options);
    return it;
}

static enum engine_result rocks_iter_new(struct engine *e, struct bytes lo, struct bytes hi,
                                         bool reverse, bool block, struct engine_iter **out)
{
    *out = iter_make(rocks_of(e), lo, hi, reverse, read_options_new(block));
    return ENGINE_FOUND;
}

/* Snapshots are also read in small ranges, so RocksDB chooses the readahead for them. */
static enum engine_result rocks_scan_new(struct engine *e, const struct engine_snapshot *at,
                                         struct bytes lo, struct bytes hi, struct engine_iter **out)
{
    rocksdb_readoptions_t *options = read_options_new(true);
    rocksdb_readoptions_set_fill_cache(options, 0);
    if (at)
        rocksdb_readoptions_set_snapshot(options, at->snapshot);
    else
        rocksdb_readoptions_set_readahead_size(options, SCAN_READAHEAD_BYTES);
    *out = iter_make(rocks_of(e), lo, hi, false, options);
    (*out)->from_snapshot = at != NULL;
    return ENGINE_FOUND;
}

static struct engine_snapshot *rocks_snapshot_new(struct engine *e)
{
    struct engine_snapshot *s = mem_alloc(sizeof *s);
    s->snapshot = rocksdb_create_snapshot(rocks_of(e)->db);
    return s;
}

static void rocks_snapshot_free(struct engine *e, struct engine_snapshot *s)
{
    rocksdb_release_snapshot(rocks_of(e)->db, s->snapshot);
    rocks_reclaim_note_snapshot_released(rocks_of(e)->reclaim);
    mem_free(s);
}

/* Yields the CPU regularly while scanning a snapshot. Some kernels preempt a busy thread for one of
 * higher priority only at the next scheduler tick, up to 4 ms later. Other scans do not yield,
 * because replica moves wait for them. */
static void iter_yield(struct engine_iter *it)
{
    if (it->from_snapshot && ++it->steps % SCAN_YIELD_ROWS == 0) (void)sched_yield();
}

static void iter_step(struct engine_iter *it)
{
    iter_yield(it);
    const struct buf *from = it->from.size ? &it->from : &it->lo;
    if (!it->started) {
        it->started = true;
        if (it->reverse)
            rocksdb_iter_seek_to_last(it->iter); /* The last key below the upper bound. */
        else
            rocksdb_iter_seek(it->iter, (const char *)from->data, from->size);
    } else if (it->reverse) {
        rocksdb_iter_prev(it->iter);
    } else {
        rocksdb_iter_next(it->iter);
    }
}

static enum engine_result rocks_iter_next(struct engine_iter *it, struct bytes *key,
                                          struct bytes *value)
{
    iter_step(it);
    if (!rocksdb_iter_valid(it->iter)) {
        char *error = NULL;
        rocksdb_iter_get_error(it->iter, &error);
        return error ? rocks_read_error(it->engine, "iterate", error) : ENGINE_ABSENT;
    }
    key->data = (const uint8_t *)rocksdb_iter_key(it->iter, &key->size);
    value->data = (const uint8_t *)rocksdb_iter_value(it->iter, &value->size);
    return ENGINE_FOUND;
}

static void rocks_iter_seek(struct engine_iter *it, struct bytes key)
{
    ASSERT(!it->reverse);
    buf_clear(&it->from);
    buf_append_bytes(&it->from, key);
    it->started = false;
}

static void rocks_iter_free(struct engine_iter *it)
{
    rocksdb_iter_destroy(it->iter);
    rocksdb_readoptions_destroy(it->options);
    buf_deinit(&it->from);
    buf_deinit(&it->lo);
    buf_deinit(&it->hi);
    mem_free(it);
}

/* If a cache-only read needs a file that is closed, RocksDB 7.8 returns an empty value instead of
 * an error (findings/rocksdb-cache-only-get-invents-key.sh). An iterator reports the miss. */
static enum engine_result confirm_empty_value(struct engine_rocks *r, struct bytes key,
                                              struct buf *value)
{
    SCOPED_BUF end = {0};
    struct bytes found, stored;
    buf_append_bytes(&end, key);
    buf_u8(&end, 0);
    struct engine_iter *it = iter_make(r, key, buf_bytes(&end), false, read_options_new(false));
    enum engine_result result = rocks_iter_next(it, &found, &stored);
    if (result == ENGINE_FOUND) buf_append_bytes(value, stored);
    rocks_iter_free(it);
    return result;
}

static enum engine_result rocks_get(struct engine *e, struct bytes key, bool block,
                                    struct buf *value)
{
    struct engine_rocks *r = rocks_of(e);
    enum engine_result result = get_with(r, block ? r->read_blocking : r->read_cached, key, value);
    bool doubtful = result == ENGINE_FOUND && !block && !value->size;
    return doubtful && !MUTANT(closed_file_yields_empty_value) ? confirm_empty_value(r, key, value)
                                                               : result;
}

/* ---- iterating over the keys of wiped ranges ---- */

struct wipe {
    struct engine_rocks *engine;
    const struct engine_source *source;
    struct engine_range *range; /* Sorted and disjoint. */
    size_t count, at;
    rocksdb_readoptions_t *options;
    rocksdb_iterator_t *iter; /* Iterates over range[at]; NULL before that range is started. */
    bool found;
    struct bytes key; /* The next key to delete, if `found` is set. */
    uint64_t deleted;
    char *error;
};

static int range_compare(const void *a, const void *b)
{
    return bytes_compare(((const struct engine_range *)a)->lo,
                         ((const struct engine_range *)b)->lo);
}

static void wipe_init(struct wipe *w, struct engine_rocks *r, const struct engine_source *source)
{
    *w = (struct wipe){.engine = r, .source = source};
    if (source->wipe_count == 0) return;
    w->range = mem_dup(source->wipe, source->wipe_count * sizeof *w->range);
    qsort(w->range, source->wipe_count, sizeof *w->range, range_compare);
    for (size_t i = 0; i < source->wipe_count; i++) { /* Merge overlapping ranges. */
        struct engine_range *last = w->count ? &w->range[w->count - 1] : NULL;
        if (!last || bytes_compare(w->range[i].lo, last->hi) > 0)
            w->range[w->count++] = w->range[i];
        else if (bytes_compare(w->range[i].hi, last->hi) > 0)
            last->hi = w->range[i].hi;
    }
    w->options = read_options_new(true);
    rocksdb_readoptions_set_fill_cache(w->options, 0);
}

static void wipe_end_range(struct wipe *w)
{
    if (w->iter) rocksdb_iter_destroy(w->iter);
    w->iter = NULL;
}

static void wipe_deinit(struct wipe *w)
{
    wipe_end_range(w);
    if (w->options) rocksdb_readoptions_destroy(w->options);
    mem_free(w->range);
}

static void wipe_begin_range(struct wipe *w)
{
    struct bytes lo = w->range[w->at].lo, hi = w->range[w->at].hi;
    rocksdb_readoptions_set_iterate_upper_bound(w->options, (const char *)hi.data, hi.size);
    w->iter = rocksdb_create_iterator(w->engine->db, w->options);
    rocksdb_iter_seek(w->iter, (const char *)lo.data, lo.size);
}

/* Finds the next existing key, over all ranges in order. */
static void wipe_find_next(struct wipe *w)
{
    w->found = false;
    for (; w->at < w->count && !w->error; w->at++) {
        if (w->iter)
            rocksdb_iter_next(w->iter);
        else
            wipe_begin_range(w);
        if (rocksdb_iter_valid(w->iter)) {
            w->key.data = (const uint8_t *)rocksdb_iter_key(w->iter, &w->key.size);
            w->found = true;
            return;
        }
        rocksdb_iter_get_error(w->iter, &w->error);
        wipe_end_range(w);
    }
}

/* Finds the next key to delete. */
static void wipe_step(struct wipe *w)
{
    do wipe_find_next(w);
    while (w->found && w->source->spares && w->source->spares(w->source->ctx, w->key));
}

/* Requests a compaction after a large wipe, because iterators must skip all its tombstones until
 * they are compacted away. */
static void wipe_suggest_compaction(struct wipe *w)
{
    if (w->deleted < WIPE_LARGE) return;
    struct bytes lo = w->range[0].lo, hi = w->range[w->count - 1].hi;
    char *error = NULL;
    rocksdb_suggest_compact_range(w->engine->db, (const char *)lo.data, lo.size,
                                  (const char *)hi.data, hi.size, &error);
    if (error) rocks_note_error(w->engine, "requesting a compaction", error);
    rocksdb_free(error);
}

/* ---- disk space ---- */

static uint64_t disk_free_bytes(const char *path)
{
    struct statvfs st;
    /* A full disk will show up as a failed write. */
    if (statvfs(path, &st) != 0) return UINT64_MAX;
    return (uint64_t)st.f_bavail * st.f_frsize;
}

/* Grows the reserve if there is plenty of space, or at least the part for essential files. */
static void reserve_create(const struct engine_rocks *r)
{
    uint64_t affordable = disk_free_bytes(r->path) / 4;
    uint64_t kept = r->reserve_bytes / RESERVE_KEPT_DIVISOR;
    if (affordable >= kept)
        rocks_fs_grow_reserve(r->fs, affordable >= r->reserve_bytes ? r->reserve_bytes : kept);
}

/* Returns how many bytes a compaction may write. Returns 0 while a file is damaged, because a
 * compaction that reads a damaged file stops all writes to the store. */
static uint64_t compaction_budget(void *ctx)
{
    struct engine_rocks *r = ctx;
    uint64_t free_bytes = disk_free_bytes(r->path);
    pthread_mutex_lock(&r->lock);
    bool damaged = r->damaged_count > 0;
    pthread_mutex_unlock(&r->lock);
    /* The other half is left for flushes and for errors of the estimate. */
    return damaged || free_bytes < MANIFEST_RESERVE_BYTES
               ? 0
               : (free_bytes - MANIFEST_RESERVE_BYTES) / 2;
}

/* Scores a file by the number of deletions that compacting it would apply. A file in the last level
 * scores 0, because there is no data below it to delete. A file whose statistics are not loaded
 * yet, just after opening, scores 1. */
static uint64_t reclaim_score(const rocksdb_livefiles_t *files, int i, int last_level)
{
    if (rocksdb_livefiles_level(files, i) >= last_level) return 0;
    if (rocksdb_livefiles_entries(files, i) == 0) return 1;
    return rocksdb_livefiles_deletions(files, i);
}

/* Limits the block cache to roughly the size of the stored data. Otherwise the blocks of files that
 * compaction has deleted would stay cached until the cache is full. Also updates `key_bytes`. Both
 * need the properties of all files, so a store with many files keeps its last `key_bytes`. */
static void store_measure(struct engine_rocks *r)
{
    uint64_t keys, values, cache_bytes = r->cache_max;
    if (rocks_fs_raw_bytes(r->db,
                           r->files_max < MEASURED_FILES_MAX ? r->files_max : MEASURED_FILES_MAX,
                           &keys, &values)) {
        cache_bytes = CACHE_SPARE + (keys + values) / 4 * 5;
        pthread_mutex_lock(&r->lock);
        r->key_bytes = keys;
        pthread_mutex_unlock(&r->lock);
    }
    rocksdb_cache_set_capacity(r->cache, cache_bytes < r->cache_max ? cache_bytes : r->cache_max);
}

/* Compacts only the best file and the files that overlap it, because a compaction needs space for
 * its output before it deletes its input. */
static void rocks_reclaim(struct engine *e)
{
    struct engine_rocks *r = rocks_of(e);
    rocks_fs_delete_orphans(r->db);
    store_measure(r);
    rocks_merge_split_wide_files(r->db, ROCKS_FILE_BYTES, compaction_budget(r));
    const rocksdb_livefiles_t *files = rocksdb_livefiles(r->db);
    int count = rocksdb_livefiles_count(files), last = 0, best = -1;
    uint64_t most = 0;
    for (int i = 0; i < count; i++)
        if (rocksdb_livefiles_level(files, i) > last) last = rocksdb_livefiles_level(files, i);
    for (int i = 0; i < count; i++) {
        uint64_t score = reclaim_score(files, i, last);
        if (score > most) {
            most = score;
            best = i;
        }
    }
    if (best >= 0) {
        size_t lo_size, hi_size;
        const char *lo = rocksdb_livefiles_smallestkey(files, best, &lo_size),
                   *hi = rocksdb_livefiles_largestkey(files, best, &hi_size);
        char *error = NULL;
        rocksdb_suggest_compact_range(r->db, lo, lo_size, hi, hi_size, &error);
        if (error) rocks_note_error(r, "requesting a compaction", error);
        rocksdb_free(error);
    }
    rocksdb_livefiles_destroy(files);
}

/* ---- ingesting ---- */

struct ingest {
    struct engine_rocks *engine;
    char **file; /* Paths of the finished files, followed by the open one. */
    size_t count;
    rocksdb_sstfilewriter_t *writer;
    size_t open_bytes; /* 0 if no file is open. */
    bool open_system;
    uint64_t keys, bytes; /* Totals over all files. */
    char *error;
};

static void ingest_open(struct ingest *g)
{
    ASSERT(g->open_bytes == 0);
    struct engine_rocks *r = g->engine;
    pthread_mutex_lock(&r->lock);
    uint64_t number = ++r->file_number;
    pthread_mutex_unlock(&r->lock);
    struct buf name = {0};
    buf_printf(&name, "%s/" INGEST_DIR "/%llu.sst", r->path, (unsigned long long)number);
    buf_u8(&name, 0);
    g->file = mem_realloc(g->file, (g->count + 1) * sizeof *g->file);
    g->file[g->count++] = (char *)name.data;
    g->writer = rocksdb_sstfilewriter_create(r->env_options, r->options);
    rocksdb_sstfilewriter_open(g->writer, (const char *)name.data, &g->error);
    g->open_bytes = 1;
}

static void ingest_finish(struct ingest *g)
{
    if (g->open_bytes == 0) return;
    if (!g->error) rocksdb_sstfilewriter_finish(g->writer, &g->error); /* Also syncs the file. */
    rocksdb_sstfilewriter_destroy(g->writer);
    g->writer = NULL;
    g->open_bytes = 0;
}

static bool key_is_system(struct bytes key)
{
    return key.size >= 2 && key.data[0] == 0xff && key.data[1] == 0xff;
}

static void ingest_key(struct ingest *g, struct bytes key, struct bytes value, bool deleted)
{
    bool system = key_is_system(key);
    if (g->open_bytes >= ROCKS_FILE_BYTES || (g->open_bytes && g->open_system != system))
        ingest_finish(g);
    if (g->open_bytes == 0 && !g->error) ingest_open(g);
    if (g->error) return; /* No file is open: finishing or opening one failed. */
    g->open_system = system;
    g->open_bytes += key.size + value.size;
    g->keys++;
    g->bytes += value.size;
    if (deleted)
        rocksdb_sstfilewriter_delete(g->writer, (const char *)key.data, key.size, &g->error);
    else
        rocksdb_sstfilewriter_put(g->writer, (const char *)key.data, key.size,
                                  (const char *)value.data, value.size, &g->error);
}

/* Writes the batch and the deletions of the wiped ranges, merged in key order. A key of the batch
 * replaces the wipe's deletion of that key. */
static void ingest_keys(struct ingest *g, struct engine_source *source, struct wipe *w)
{
    struct bytes key, value;
    bool deleted;
    wipe_step(w);
    while (!g->error && !w->error && source->next(source->ctx, &key, &value, &deleted)) {
        int order = -1;
        while (w->found && !g->error && (order = bytes_compare(w->key, key)) < 0) {
            ingest_key(g, w->key, (struct bytes){0}, true);
            w->deleted++;
            wipe_step(w);
        }
        if (w->found && order == 0) wipe_step(w);
        if (!g->error && !w->error)
            ingest_key(g, key, deleted ? (struct bytes){0} : value, deleted);
    }
    for (; w->found && !g->error && !w->error; wipe_step(w), w->deleted++)
        ingest_key(g, w->key, (struct bytes){0}, true);
    ingest_finish(g);
    if (g->error)
        rocksdb_free(w->error);
    else
        g->error = w->error;
}

/* Reads the new files back and verifies them, because the WAL will soon discard the only other copy
 * of their data. Files of small rows are read through the page cache, which warms it. Files of
 * large rows bypass it, because they would only evict other data. */
static void ingest_verify(struct ingest *g)
{
    char why[300];
    for (size_t i = 0; i < g->count && !g->error; i++) {
        struct rocks_check check = {.file = g->file[i], .direct = g->bytes / g->keys >= ROW_LARGE};
        if (rocks_fs_verify(g->engine->fs, &check, why, sizeof why) != ROCKS_FILE_INTACT)
            g->error = strdup(why);
    }
}

static int ingest_batch(struct engine_rocks *r, struct engine_source *source)
{
    struct ingest g = {.engine = r};
    struct wipe wipe;
    wipe_init(&wipe, r, source);
    ingest_keys(&g, source, &wipe);
    ingest_verify(&g);
    bool full = !g.error && disk_free_bytes(r->path) < MANIFEST_RESERVE_BYTES;
    if (!full && !g.error && g.count)
        rocksdb_ingest_external_file(r->db, (const char *const *)g.file, g.count, r->ingest_options,
                                     &g.error);
    if (!full && !g.error) {
        wipe_suggest_compaction(&wipe);
        rocks_reclaim_note_ingest(r->reclaim);
        store_measure(r);
        reserve_create(r);
    }
    wipe_deinit(&wipe);
    for (size_t i = 0; i < g.count; i++) {
        /* After a successful ingestion, RocksDB has moved the files. */
        if (full || g.error) (void)unlink(g.file[i]);
        mem_free(g.file[i]);
    }
    mem_free(g.file);
    if (g.error) return rocks_write_error(r, g.error);
    if (full) {
        rocks_note_error(
            r, "ingest",
            "the disk is too full to leave space for RocksDB's manifest; free some disk space");
        return -ENOSPC;
    }
    pthread_mutex_lock(&r->lock);
    r->ingests++;
    pthread_mutex_unlock(&r->lock);
    return 0;
}

static int rocks_ingest(struct engine *e, struct engine_source *source)
{
    struct engine_rocks *r = rocks_of(e);
    pthread_rwlock_rdlock(&r->ingest_lock);
    int error = r->needs_reopen ? -EAGAIN : ingest_batch(r, source);
    pthread_rwlock_unlock(&r->ingest_lock);
    /* The next attempt may succeed with this space, unless another program takes it. */
    uint64_t kept = MUTANT(flush_frees_whole_reserve) ? 0 : r->reserve_bytes / RESERVE_KEPT_DIVISOR;
    if (error == -ENOSPC) rocks_fs_shrink_reserve(r->fs, kept);
    return error;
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

static bool file_is_live(struct engine_rocks *r, uint64_t number)
{
    uint64_t found = 0;
    const rocksdb_livefiles_t *files = rocksdb_livefiles(r->db);
    bool live = file_next(files, number, &found) >= 0 && found == number;
    rocksdb_livefiles_destroy(files);
    return live;
}

static void damage_note(struct engine_rocks *r, const rocksdb_livefiles_t *files, int i,
                        uint64_t number, const char *why, struct engine_damage *damage)
{
    size_t lo_size, hi_size;
    const char *lo = rocksdb_livefiles_smallestkey(files, i, &lo_size),
               *hi = rocksdb_livefiles_largestkey(files, i, &hi_size);
    buf_append(&damage->lo, lo, lo_size);
    buf_append(&damage->hi, hi, hi_size);
    (void)snprintf(damage->description, sizeof damage->description,
                   "SST file %06llu of the storage engine is damaged", (unsigned long long)number);
    rocks_note_error(r, damage->description, why);
    pthread_mutex_lock(&r->lock);
    bool known = false;
    for (uint32_t k = 0; k < r->damaged_count; k++) known |= r->damaged[k] == number;
    if (!known && r->damaged_count < DAMAGED_MAX) r->damaged[r->damaged_count++] = number;
    pthread_mutex_unlock(&r->lock);
}

static uint64_t rocks_scrub(struct engine *e, uint64_t *cursor, uint64_t rate,
                            struct engine_damage *damage)
{
    struct engine_rocks *r = rocks_of(e);
    const rocksdb_livefiles_t *files = rocksdb_livefiles(r->db);
    uint64_t number = 0, size = 0;
    int i = file_next(files, *cursor, &number);
    *cursor = i < 0 ? 0 : number + 1;
    if (i >= 0) {
        SCOPED_BUF name = {0};
        char why[200];
        size = rocksdb_livefiles_size(files, i);
        buf_printf(&name, "%s/%06llu.sst", r->path, (unsigned long long)number);
        buf_u8(&name, 0);
        struct rocks_check check = {(char *)name.data, .direct = true, .rate = rate, .db = r->db};
        check.first_key = rocksdb_livefiles_smallestkey(files, i, &check.first_key_size);
        enum rocks_verdict verdict = rocks_fs_verify(r->fs, &check, why, sizeof why);
        if (verdict == ROCKS_FILE_UNKNOWN) rocks_note_error(r, "verifying a file", why);
        /* A compaction may have deleted the file meanwhile. */
        if (verdict == ROCKS_FILE_DAMAGED && file_is_live(r, number))
            damage_note(r, files, i, number, why, damage);
        pthread_mutex_lock(&r->lock);
        r->scrubbed++;
        pthread_mutex_unlock(&r->lock);
    }
    rocksdb_livefiles_destroy(files);
    return size;
}

/* Writes the repair plan and blocks further ingestion. The plan contains all system keys, so none
 * may change afterwards. */
static int rocks_repair(struct engine *e, struct engine_source *source)
{
    struct engine_rocks *r = rocks_of(e);
    pthread_rwlock_wrlock(&r->ingest_lock);
    int error = rocks_repair_write(r->fs, r->path, r->db, r->read_blocking, r->damaged,
                                   r->damaged_count, source);
    r->needs_reopen |= !error;
    pthread_rwlock_unlock(&r->ingest_lock);
    return error ? error : 1;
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

/* A wipe writes every key once more (INV-ROCKS-1), and must leave space for the manifest.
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

static uint64_t rocks_bytes_between(struct engine *e, struct bytes lo, struct bytes hi)
{
    return rocks_range_bytes(rocks_of(e)->db, lo, hi);
}

/* Reports the live data size from the garbage survey. RocksDB's own estimate-live-data-size counts
 * only one of several files whose key ranges overlap. */
static void reclaim_stats(struct engine_rocks *r, struct buf *text)
{
    struct rocks_reclaim_stats s = rocks_reclaim_stats(r->reclaim);
    uint64_t files = rocks_property(r, "rocksdb.live-sst-files-size");
    buf_printf(text, "engine_live_data_bytes:%llu\r\n",
               (unsigned long long)(s.live_bytes < files ? s.live_bytes : files));
    buf_printf(text, "engine_garbage_surveys:%llu\r\nengine_garbage_compactions:%llu\r\n",
               (unsigned long long)s.surveys, (unsigned long long)s.compactions);
    buf_printf(text, "engine_merges:%llu\r\n", (unsigned long long)s.merges);
}

static void rocks_stats(struct engine *e, struct buf *text)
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
        {"engine_compaction_pending_bytes", "rocksdb.estimate-pending-compaction-bytes"},
        {"engine_background_errors", "rocksdb.background-errors"},
    };
    buf_printf(text, "engine:rocksdb\r\n");
    for (size_t i = 0; i < COUNT_OF(row); i++) {
        uint64_t value = rocks_property(r, row[i].property);
        /* This property is available only as a string. */
        if (strcmp(row[i].name, "engine_files_level0") == 0) {
            char *files = rocksdb_property_value(r->db, row[i].property);
            buf_printf(text, "%s:%s\r\n", row[i].name, files ? files : "0");
            rocksdb_free(files);
            continue;
        }
        buf_printf(text, "%s:%llu\r\n", row[i].name, (unsigned long long)value);
    }
    reclaim_stats(r, text);
    pthread_mutex_lock(&r->lock);
    buf_printf(text, "engine_ingests:%llu\r\nengine_misses:%llu\r\nengine_errors:%llu\r\n",
               (unsigned long long)r->ingests, (unsigned long long)r->misses,
               (unsigned long long)r->errors);
    buf_printf(text, "engine_files_scrubbed:%llu\r\nengine_files_damaged:%u\r\n",
               (unsigned long long)r->scrubbed, r->damaged_count);
    if (r->errors) buf_printf(text, "engine_last_error:%s\r\n", r->last_error);
    pthread_mutex_unlock(&r->lock);
}

/* ---- opening and closing ---- */

static void rocks_close(struct engine *e)
{
    struct engine_rocks *r = rocks_of(e);
    if (r->db) rocksdb_cancel_all_background_work(r->db, 0); /* Interrupts a running merge. */
    rocks_reclaim_stop(r->reclaim);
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
    rocks_fs_free(r->fs);
    pthread_rwlock_destroy(&r->ingest_lock);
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

/* An open file also needs memory, mostly for the top levels of its index and filter. */
static uint32_t open_files_max(size_t cache_bytes)
{
    struct rlimit limit;
    uint64_t files = cache_bytes / OPEN_FILE_CACHE_BYTES;
    if (getrlimit(RLIMIT_NOFILE, &limit) == 0 && limit.rlim_cur / ENGINE_FILES_DIVISOR < files)
        files = limit.rlim_cur / ENGINE_FILES_DIVISOR;
    return files < OPEN_FILES_MIN ? OPEN_FILES_MIN : (uint32_t)files;
}

static void rocks_options(struct engine_rocks *r, size_t cache_bytes)
{
    rocksdb_options_t *o = r->options = rocksdb_options_create();
    rocksdb_options_set_env(o, rocks_fs_env(r->fs));
    rocks_table_options(r, cache_bytes);
    rocksdb_options_set_create_if_missing(o, 1);
    rocksdb_options_set_paranoid_checks(o, 1);
    r->files_max = open_files_max(cache_bytes);
    if (!MUTANT(engine_keeps_all_files_open))
        rocksdb_options_set_max_open_files(o, (int)r->files_max);
    /* Each shard of the table cache has a limit of its own, which is rounded up. */
    rocksdb_options_set_table_cache_numshardbits(o, 2);
    rocksdb_options_set_compression(o, rocksdb_lz4_compression);
    rocksdb_options_set_max_background_jobs(o, 2);
    rocksdb_options_set_target_file_size_base(o, ROCKS_FILE_BYTES);
    rocksdb_options_set_max_bytes_for_level_base(o, LEVEL_BYTES);
    rocksdb_options_set_max_compaction_bytes(o, COMPACTION_BYTES);
    rocksdb_options_compaction_readahead_size(o, 1u << 20);
    rocksdb_options_set_bytes_per_sync(o, 1u << 20);
    rocksdb_options_add_compact_on_deletion_collector_factory(o, DELETED_WINDOW, DELETED_MANY);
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
                       "the storage engine in %s is damaged (%s); move the data directory away and "
                       "join this node again as a new node",
                       path, text);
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
        (void)snprintf(
            error, error_size,
            "cannot read the storage engine's repair plan %s/mend: %s; if the error persists, move "
            "the data directory away and join this node again as a new node",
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
    while (i < count && !file_is_live(r, file[i])) i++;
    struct engine_source source = *rocks_repair_source(m);
    int failed = i < count ? -EIO : rocks_ingest(&r->engine, &source);
    if (!failed) failed = rocks_repair_end(r->path);
    if (failed)
        (void)snprintf(error, error_size,
                       "the storage engine in %s is damaged and the repair failed (%s); move the "
                       "data directory away and join this node again as a new node",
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
                      "file `keys` is not this node's; move the data directory away and join this "
                      "node again as a new node"
                    : "the storage engine in %s is encrypted, but the node has no key; restore the "
                      "file `keys` and pass --encryption-key-file or --encryption-key-command",
        r->path);
    return false;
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
    } else if (repair && !repair_finish(r, repair, error, error_size)) {
        failed = -EIO;
    } else if (!rocks_fs_find_plain_files(r->fs, why, sizeof why)) {
        open_error(r->path, why, error, error_size);
        failed = -EIO;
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
    if (!pause_ms) return true;
    r->reclaim = rocks_reclaim_start(&(struct rocks_reclaim_options){
        .db = r->db, .fs = r->fs, .pause_ms = pause_ms, .budget = compaction_budget, .ctx = r});
    if (!r->reclaim) open_error(r->path, strerror(errno), error, error_size);
    return r->reclaim;
}

struct engine *engine_rocks_open(const struct engine_rocks_options *options, char *error,
                                 size_t error_size)
{
    static const struct engine_ops ops = {
        .get = rocks_get,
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
        .wipe_bytes = rocks_wipe_bytes,
        .plain_bytes = rocks_plain_bytes,
        .range_bytes = rocks_bytes_between,
        .scrub = rocks_scrub,
        .repair = rocks_repair,
        .reclaim = rocks_reclaim,
        .close = rocks_close,
    };
    ASSERT(error_size > 0);
    error[0] = 0;
    struct engine_rocks *r = mem_zalloc(sizeof *r);
    r->engine.ops = &ops;
    r->path = mem_strdup(options->path);
    pthread_mutex_init(&r->lock, NULL);
    pthread_rwlock_init(&r->ingest_lock, NULL);
    r->encrypts = options->keyring != NULL;
    r->fs = rocks_fs_new(r->path, options->keyring, rocks_fatal, r, options->plan);
    r->reserve_bytes = options->small_reserve ? RESERVE_SMALL_BYTES : RESERVE_BYTES;
    rocks_options(r, options->cache_bytes);
    /* The default is 4 MiB. The manifest can also grow into the reserve. */
    if (options->small_reserve)
        rocksdb_options_set_manifest_preallocation_size(r->options, 256u << 10);
    if (options->reclaim_pause_ms)
        rocksdb_options_set_level0_file_num_compaction_trigger(r->options, LEVEL0_FILES_MAX);
    r->env_options = rocksdb_envoptions_create();
    r->read_blocking = read_options_new(true);
    r->read_cached = read_options_new(false);
    r->ingest_options = rocksdb_ingestexternalfileoptions_create();
    rocksdb_ingestexternalfileoptions_set_move_files(r->ingest_options, 1);
    if (check_key(r, error, error_size) && rocks_open_db(r, error, error_size) &&
        reclaim_start(r, options->reclaim_pause_ms, error, error_size)) {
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
