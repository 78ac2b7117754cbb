/* The space that the storage engine on RocksDB uses: the sizes of ranges, the reserve and the
 * budgets on a disk that fills up, and statistics. */
#include "store/engine_rocks.h"
#include "store/rocks_classes.h"
#include "store/rocks_due.h"
#include "store/rocks_fs.h"
#include "store/rocks_merge.h"
#include "base/array.h"

#include <pthread.h>
#include <rocksdb/c.h>
#include <stdatomic.h>
#include <stdlib.h>
#include <sys/statvfs.h>

#define PRUNE_SPARE_BYTES  (1u << 20) /* Stays free while a file is pruned. */
#define MEASURED_FILES_MAX 512u
#define CACHE_SPARE        (32u << 20)

/* ---- sizes and properties of files ---- */

uint64_t rocks_stored_bytes(struct engine_rocks *r, const struct planes *p,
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

uint64_t rocks_bytes_between(struct engine *e, struct bytes lo, struct bytes hi)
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

bool rocks_class_slots(struct engine *e, struct engine_range range, engine_class_fn *class_of,
                       uint64_t classes, struct engine_slots *slots)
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

bool rocks_due_times(struct engine *e, uint16_t slot_lo, uint16_t slot_hi, engine_due_fn *due_of,
                     uint64_t *due)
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

/* ---- disk space ---- */

uint64_t rocks_disk_free_bytes(const char *path)
{
    struct statvfs st;
    /* A full disk will show up as a failed write. */
    if (statvfs(path, &st) != 0) return UINT64_MAX;
    return (uint64_t)st.f_bavail * st.f_frsize;
}

void rocks_reserve_create(const struct engine_rocks *r)
{
    uint64_t affordable = rocks_disk_free_bytes(r->path) / 4;
    uint64_t kept = r->reserve_bytes / RESERVE_KEPT_DIVISOR;
    if (affordable >= kept)
        rocks_fs_grow_reserve(r->fs, affordable >= r->reserve_bytes ? r->reserve_bytes : kept);
}

uint32_t rocks_list_damaged(void *ctx, uint64_t file[ROCKS_DAMAGED_MAX])
{
    struct engine_rocks *r = ctx;
    pthread_mutex_lock(&r->lock);
    uint32_t count = r->damaged_count;
    memcpy(file, r->damaged, count * sizeof *file);
    pthread_mutex_unlock(&r->lock);
    return count;
}

bool rocks_has_damage(struct engine_rocks *r)
{
    return rocks_list_damaged(r, (uint64_t[ROCKS_DAMAGED_MAX]){0});
}

uint64_t rocks_compaction_budget(void *ctx)
{
    struct engine_rocks *r = ctx;
    uint64_t free_bytes = rocks_disk_free_bytes(r->path);
    /* The other half is left for flushes and for errors of the estimate. */
    return free_bytes < MANIFEST_RESERVE_BYTES ? 0 : (free_bytes - MANIFEST_RESERVE_BYTES) / 2;
}

uint64_t rocks_erasure_budget(void *ctx)
{
    return rocks_has_damage(ctx) ? 0 : rocks_compaction_budget(ctx);
}

bool rocks_reserve_borrow(void *ctx, uint64_t bytes)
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

void rocks_reserve_repay(void *ctx)
{
    struct engine_rocks *r = ctx;
    rocks_fs_grow_reserve(r->fs, r->reserve_owed_bytes);
}

void rocks_store_measure(struct engine_rocks *r)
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

void rocks_reclaim(struct engine *e)
{
    struct engine_rocks *r = rocks_of(e);
    rocks_delete_orphans(r->db);
    rocks_store_measure(r);
    rocks_reclaim_note_full_disk(r->reclaim);
}

/* ---- statistics ---- */

static uint64_t rocks_property(struct engine_rocks *r, const char *name)
{
    uint64_t value = 0;
    return rocksdb_property_int(r->db, name, &value) == 0 ? value : 0;
}

uint64_t rocks_disk_bytes(struct engine *e)
{
    return rocks_property(rocks_of(e), "rocksdb.total-sst-files-size");
}

uint64_t rocks_wipe_bytes(struct engine *e)
{
    struct engine_rocks *r = rocks_of(e);
    uint64_t bytes = rocks_disk_bytes(e);
    pthread_mutex_lock(&r->lock);
    uint64_t key_bytes = r->key_bytes < bytes ? r->key_bytes : bytes;
    pthread_mutex_unlock(&r->lock);
    return key_bytes + rocks_fs_lent_bytes(r->fs) +
           (bytes < MANIFEST_RESERVE_BYTES ? bytes : MANIFEST_RESERVE_BYTES);
}

uint64_t rocks_plain_bytes(struct engine *e)
{
    struct engine_rocks *r = rocks_of(e);
    return r->encrypts ? rocks_fs_plain_bytes(r->fs) : rocks_disk_bytes(e);
}

uint64_t rocks_debt_bytes(struct engine *e)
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

void rocks_stats(struct engine *e, struct fields *out)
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
