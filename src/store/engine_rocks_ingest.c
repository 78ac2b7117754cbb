/* Writes batches to the storage engine on RocksDB.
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
 * On a full disk, RocksDB tolerates a failed write of any file except its manifest. A failed
 * manifest write stops the store, and aborts the process in builds with assertions. A batch is
 * therefore rejected if it would leave no space for the manifest. If another program takes that
 * space, the manifest grows into the reserve (rocks_fs.h). */
#include "store/engine_rocks.h"
#include "store/rocks_erase.h"
#include "store/rocks_fs.h"
#include "store/rocks_merge.h"
#include "store/rocks_own_file.h"
#include "store/clear.h"
#include "store/rocks_salvage.h"
#include "base/assert.h"
#include "base/mem.h"

#include <errno.h>
#include <pthread.h>
#include <rocksdb/c.h>
#include <stdatomic.h>
#include <stdlib.h>
#include <unistd.h>

/* The least size of a dropped range doubles with each this many entries of the map, which bounds
 * the map. */
#define DROP_DOUBLING_ENTRIES 64
#define DROP_DAMAGE_DOUBLINGS 8 /* Until then, an unreadable range of any size is dropped. */
#define ROW_LARGE             (16u << 10)
#define UNUSED_STORED_KEY     BYTES("\xff\xff\xff~") /* It follows all system keys. */

/* ---- iterating over the keys of wiped ranges ---- */

static int range_compare(const void *a, const void *b)
{
    return bytes_compare(((const struct engine_range *)a)->lo,
                         ((const struct engine_range *)b)->lo);
}

/* How a wipe may treat the unreadable rows of a range, which can lie in any region. */
enum wipe_need {
    WIPE_ALL,        /* They must go too, so the range must be dropped. */
    WIPE_EXPENDABLE, /* They may stay. */
    WIPE_INTACT      /* There are none, although the range cannot be scanned. */
};

/* One bad block of a sparse file can span thousands of slots, and a clear wipes runs in each of
 * them. Dropping them all would divide every later batch into thousands of files. */
static bool lacks_class_rows(struct engine_rocks *r, const struct bypass *b,
                             struct engine_range rows)
{
    if (!r->class_of || rows.lo.size != CLEAR_RUN_BYTES || rows.hi.size != CLEAR_RUN_BYTES ||
        be16_get(rows.lo.data) != be16_get(rows.hi.data))
        return false;
    for (uint8_t run[] = {rows.lo.data[0], rows.lo.data[1], rows.lo.data[2]};
         run[2] < rows.hi.data[2]; run[2]++)
        if (!r->class_of(bytes_of(run, sizeof run))) return false;
    return !rocks_files_have_class_rows(b->files, be16_get(rows.lo.data));
}

static enum wipe_need wipe_need_of(struct engine_rocks *r, const struct bypass *b,
                                   const struct engine_source *source, struct engine_range range)
{
    const struct range_set *set = source->expendable;
    SCOPED_BUF lo = {0}, hi = {0};
    if (!b || !set) return WIPE_ALL;
    pieces_append_row_key(&lo, range.lo);
    pieces_append_row_key(&hi, range.hi);
    struct engine_range rows = {buf_bytes(&lo), buf_bytes(&hi)};
    if (source->spares && lacks_class_rows(r, b, rows)) return WIPE_INTACT;
    bool is_inside =
        range_set_covers(set, rows.lo) &&
        bytes_compare(rows.hi, range_set_at(set, range_set_find(set, rows.lo)).hi) <= 0;
    return is_inside ? WIPE_EXPENDABLE : WIPE_ALL;
}

/* Takes the ranges of `source` that start in the region. Ranges that only touch stay apart if they
 * may have different needs. */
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
        int order = last ? bytes_compare(w->range[i].lo, last->hi) : 1;
        if (order > 0 || (order == 0 && source->expendable))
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
    w->iter->ignores_damage =
        wipe_need_of(w->engine, w->iter->bypass, w->source, w->range[w->at]) != WIPE_ALL;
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

/* ---- ingesting ---- */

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

void rocks_ingest_finish(struct ingest *g, struct writer *w)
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

void rocks_ingest_stored(struct ingest *g, struct writer *w, struct bytes key, struct bytes value,
                         bool deleted)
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

struct engine_iter *rocks_directory_open(struct engine_rocks *r, const struct engine_snapshot *at)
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

enum engine_result rocks_directory_derive(struct ingest *g, struct bytes row, struct buf *entry)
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

static void settle_planes(struct engine_rocks *r)
{
    SCOPED_BUF line = {};
    int error = rocks_planes_settle(r);
    if (!error) return;
    r->needs_reopen = true;
    buf_printf(&line,
               "the storage engine can neither write nor delete its files " INGEST_DIR
               "/" PLANES_COPY "* (%s); the node is exiting and has lost no data; %s and restart "
               "the node%c",
               strerror(-error),
               rocks_own_file_is_shortage(error) ? SHORTAGE_REMEDY : "fix the disk", 0);
    if (r->fatal) r->fatal(r->ctx, (const char *)line.data);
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
    int error = next ? rocks_planes_announce(r, &next->planes) : 0;
    if (error) {
        rocks_note_error(r, "copying the map of key ranges", strerror(-error));
        settle_planes(r);
        return error;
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
    if (next) settle_planes(r);
    return 0;
}

int rocks_ingest_end(struct ingest *g, struct rocks_view *next, int error)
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

/* Deleting the keys of a range one by one fails if a part of it is unreadable. Clients can delete
 * any number of collections, and a damaged file keeps its garbage, so only the ranges that the
 * source has declared indispensable are dropped however large the map is. */
static bool is_worth_dropping(struct engine_rocks *r, struct rocks_view *view,
                              const struct engine_source *source, struct engine_range range)
{
    const struct planes *p = &view->planes;
    size_t doublings = (p->garbage_count + p->span_count / 8) / DROP_DOUBLING_ENTRIES;
    if (doublings < 32 && rocks_stored_bytes(r, p, range) + 1 >= (uint64_t)r->drop_bytes_min
                                                                     << doublings)
        return true;
    if (!rocks_has_damage(r)) return false;
    struct bypass *bypass = rocks_bypass_hold(r);
    enum wipe_need need = wipe_need_of(r, bypass, source, range);
    rocks_bypass_release(bypass);
    bool has_room = doublings < DROP_DAMAGE_DOUBLINGS || (need == WIPE_ALL && source->expendable);
    return need != WIPE_INTACT && has_room && !is_readable(r, view, range);
}

static bool has_large_wipe(struct engine_rocks *r, const struct engine_source *source)
{
    struct rocks_view *view = rocks_views_hold(r->views, NULL);
    bool large = false;
    for (size_t i = 0; i < source->wipe_count - source->spared_count && !large; i++)
        large = is_worth_dropping(r, view, source, source->wipe[i]);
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
        if (is_worth_dropping(r, next, source, source->wipe[i]))
            (void)planes_drop(&next->planes, droppable_part(source->wipe[i], lo));
    int error = ingest_batch(r, source, next);
    (void)rocks_views_release(r->views, next);
    pthread_rwlock_unlock(&r->ingest_lock);
    rocks_reclaim_note_garbage(r->reclaim);
    return error;
}

void rocks_purge_range(void *ctx)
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

int rocks_ingest_source(struct engine_rocks *r, struct engine_source *source, bool stores_map)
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

int rocks_ingest(struct engine *e, struct engine_source *source)
{
    struct engine_rocks *r = rocks_of(e);
    int error = r->is_read_only ? -EROFS : rocks_ingest_source(r, source, false);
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

uint64_t rocks_renew_view(void *ctx)
{
    struct engine_rocks *r = ctx;
    pthread_rwlock_wrlock(&r->ingest_lock);
    uint64_t serial = rocks_views_renew(r->views);
    pthread_rwlock_unlock(&r->ingest_lock);
    return serial;
}

bool rocks_ingest_deletion(void *ctx, struct bytes key)
{
    struct ingest g = {.engine = ctx};
    pthread_rwlock_rdlock(&g.engine->ingest_lock);
    rocks_ingest_stored(&g, &g.writer[REGION_ROWS], key, (struct bytes){0}, true);
    rocks_ingest_finish(&g, &g.writer[REGION_ROWS]);
    int error = rocks_ingest_end(&g, NULL, g.engine->needs_reopen ? -EAGAIN : 0);
    pthread_rwlock_unlock(&g.engine->ingest_lock);
    return !error;
}

struct engine_erasure rocks_erase(struct engine *e, bool restart)
{
    struct engine_rocks *r = rocks_of(e);
    struct engine_erasure progress = rocks_erase_poll(r->erase, restart);
    if (restart) rocks_reclaim_note_erasure(r->reclaim);
    return progress;
}
