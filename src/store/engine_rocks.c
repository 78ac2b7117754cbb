/* The storage engine on RocksDB. RocksDB manages the sorted files (SSTs): compaction, checksums,
 * Bloom filters and the block cache. Its own memtable and write-ahead log stay empty. This file
 * opens and closes a store, and engine_rocks.h lists the others.
 *
 * INV-ROCKS-1: the store holds no range deletions, because of a defect in RocksDB up to 8.5 (issues
 * #11782 and #11786). An iterator that may encounter range deletions can ignore a failed read and
 * skip the rest of a level, so a cache miss or a bad checksum looks like the end of the data. Every
 * read therefore sets ignore_range_deletions, which selects the older, correct code path. */
#include "store/engine_rocks.h"
#include "store/engine_inspect.h"
#include "store/rocks_classes.h"
#include "store/rocks_due.h"
#include "store/rocks_erase.h"
#include "store/rocks_fs.h"
#include "store/rocks_merge.h"
#include "store/rocks_repair.h"
#include "store/rocks_salvage.h"
#include "base/advice.h"
#include "base/assert.h"
#include "base/map.h"
#include "base/mem.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <pthread.h>
#include <rocksdb/c.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/resource.h>
#include <sys/stat.h>
#include <unistd.h>

#define LEVEL_FILES           4 /* The size of level 1, if RocksDB compacts it. */
#define LEVEL_BYTES_UNLIMITED (1ull << 46)
#define NEVER                 (1 << 20) /* A file count that no trigger ever reaches. */
#define RESERVE_BYTES         (32u << 20)
#define RESERVE_SMALL_BYTES   (12u << 20)
#define OPEN_FILE_CACHE_BYTES (32u << 10) /* The block cache that allows one more open file. */
#define OPEN_FILES_MIN        32u
#define DROP_BYTES_MIN        (128u << 10)
/* RocksDB compacts level 0 itself at this many files, when the merges have fallen behind. */
#define LEVEL0_FILES_MAX 64
/* RocksDB cuts its output so that compacting one of the files later rewrites about this many. */
#define COMPACTION_FILES 4

/* The state that lasts through all attempts to open a store. */
struct opening {
    const struct engine_rocks_options *options;
    bool is_read_only;
    const char *manifest; /* Replaces the one that CURRENT names, unless it is NULL. */
    bool tolerates;       /* Files that RocksDB cannot open are tolerated (rocks_fs_tolerate). */
    uint64_t missing[ROCKS_DAMAGED_MAX]; /* SSTs that the manifest lists and the directory lacks. */
    uint32_t missing_count;
    uint64_t usable[ROCKS_DAMAGED_MAX]; /* Damaged SSTs that get no stand-in. */
    uint32_t usable_count;
    /* The results of the last attempt. */
    enum engine_condition condition;
    enum rocks_manifest_state manifest_state;
    uint64_t failed_file; /* The SST that RocksDB's error names, or 0. */
};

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

static bool is_copy(DIR *ingest, const char *name)
{
    char original[NAME_MAX + 4];
    if (starts_with(name, PLANES_COPY) && !strchr(name, '.')) return true;
    (void)snprintf(original, sizeof original, "../%s", name);
    return starts_with(name, MANIFEST_PREFIX) && faccessat(dirfd(ingest), original, F_OK, 0) == 0;
}

/* Deletes the files that a crash left in the ingest directory, which belong to no completed flush.
 */
static int dir_clear(const char *path)
{
    DIR *dir = opendir(path);
    if (!dir) return -errno;
    int error = 0;
    struct dirent *entry;
    while ((entry = readdir(dir)))
        if (entry->d_name[0] != '.' && !is_copy(dir, entry->d_name) &&
            unlinkat(dirfd(dir), entry->d_name, 0) != 0 && errno != ENOENT)
            error = -errno;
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
static void open_error(struct engine_rocks *r, const char *text, char *error, size_t error_size)
{
    const char *path = r->path;
    bool is_damaged =
        starts_with(text, "Corruption") || strstr(text, "/CURRENT: does not exist") ||
        (r->is_read_only && (strstr(text, strerror(ENOENT)) || strstr(text, strerror(EIO))));
    if (is_damaged) r->opening->condition = ENGINE_DAMAGED;
    if (strstr(text, "/LOCK"))
        (void)snprintf(error, error_size,
                       "cannot open the storage engine in %s: it is in use by another process; "
                       "stop that process or choose another data directory",
                       path);
    else if (is_damaged)
        (void)snprintf(error, error_size,
                       "the storage engine in %s is damaged (%.200s); " ADVICE_REJOIN, path, text);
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
    if (failed) r->opening->condition = ENGINE_DAMAGED;
    const uint64_t *file = *out && !r->is_read_only ? rocks_repair_files(*out, &count) : NULL;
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
    if (r->encrypts) r->opening->condition = ENGINE_DAMAGED;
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

static bool has_sst(const char *path)
{
    DIR *dir = opendir(path);
    bool has = dir ? dir_next_sst(dir) : errno != ENOENT;
    if (dir) (void)closedir(dir);
    return has;
}

/* Like dir_next_sst, but first returns the missing ones. *at starts at 0. */
static uint64_t next_sst(const struct engine_rocks *r, DIR *dir, uint32_t *at)
{
    return *at < r->opening->missing_count ? r->opening->missing[(*at)++] : dir_next_sst(dir);
}

/* Returns true if RocksDB cannot open some file. Calls `visit`, unless it is NULL, for each one. */
static bool find_unopenable(struct engine_rocks *r, void (*visit)(struct engine_rocks *, uint64_t))
{
    bool found = false;
    uint32_t at = 0;
    DIR *dir = opendir(r->path);
    for (uint64_t file; (visit || !found) && (file = next_sst(r, dir, &at));) {
        if (!rocks_fs_cannot_open(r->fs, r->db, file, true)) continue;
        found = true;
        if (visit) visit(r, file);
    }
    if (dir) (void)closedir(dir);
    return found;
}

static void file_tolerate(struct engine_rocks *r, uint64_t number)
{
    for (uint32_t i = 0; i < r->opening->usable_count; i++)
        if (r->opening->usable[i] == number) return;
    rocks_fs_tolerate(r->fs, r->options, number);
}

/* A file with a stand-in has no readable row, so its bypass need not wait for a salvage. */
static void bypass_stand_ins(struct engine_rocks *r)
{
    struct range_set keys = {0};
    uint32_t at = 0;
    DIR *dir = opendir(r->path);
    for (uint64_t file; (file = next_sst(r, dir, &at));) {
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
    else if (rocks_get_with(r, r->read_blocking, BYTES(PLANES_KEY), &stored) == ENGINE_E_IO &&
             !rocks_planes_read_copy(r, &stored))
        return false;
    if (planes_decode(&planes, buf_bytes(&stored)))
        r->views = rocks_views_new(r->db, r->dead, &planes);
    planes_deinit(&planes);
    if (r->views) find_pieces(r, repair);
    return r->views;
}

static bool db_open(struct engine_rocks *r, char *error, size_t error_size)
{
    char *text = NULL;
    /* Without CURRENT, RocksDB would begin a new store, and then delete the SSTs of the old one. */
    rocksdb_options_set_create_if_missing(r->options, !r->is_read_only && !has_sst(r->path));
    r->db = r->is_read_only ? rocksdb_open_for_read_only(r->options, r->path, 0, &text)
                            : rocksdb_open(r->options, r->path, &text);
    char *legacy = text ? strstr(text, ".ldb:") : NULL; /* A missing SST is also sought as that. */
    if (legacy) memcpy(legacy, ".sst", 4);
    r->opening->failed_file = text ? rocks_file_of_error(text) : 0;
    if (!r->db) open_error(r, text ? text : "unknown error", error, error_size);
    rocksdb_free(text);
    return r->db;
}

/* Once a repair has removed its files, the store lacks rows that only the plan has. */
static bool repair_is_ahead(struct engine_rocks *r, const struct rocks_repair *m, char *error,
                            size_t error_size)
{
    uint32_t count, i = 0;
    const uint64_t *file = rocks_repair_files(m, &count);
    while (i < count && rocks_file_is_live(r, file[i])) i++;
    if (r->opening->manifest_state != ROCKS_MANIFEST_DIFFERS)
        r->opening->condition = ENGINE_IN_REPAIR;
    if (i < count)
        (void)snprintf(error, error_size,
                       "a repair of the storage engine in %s was interrupted; start its node once, "
                       "which finishes the repair",
                       r->path);
    return i == count;
}

static bool views_open(struct engine_rocks *r, const struct rocks_repair *repair, char *error,
                       size_t error_size)
{
    if (views_start(r, repair)) return true;
    open_error(r, "Corruption: all copies of its map of key ranges are unreadable", error,
               error_size);
    return false;
}

static bool open_for_reading(struct engine_rocks *r, char *error, size_t error_size)
{
    struct rocks_repair *repair = NULL;
    bool is_open = repair_begin(r, &repair, error, error_size) && db_open(r, error, error_size) &&
                   (!repair || repair_is_ahead(r, repair, error, error_size)) &&
                   views_open(r, repair, error, error_size);
    rocks_repair_free(repair);
    return is_open;
}

static bool open_for_writing(struct engine_rocks *r, char *error, size_t error_size)
{
    char why[300];
    SCOPED_BUF ingest = {0};
    struct rocks_repair *repair = NULL;
    buf_printf(&ingest, "%s/" INGEST_DIR, r->path);
    buf_u8(&ingest, 0);
    int failed = dir_make(r->path);
    if (!failed) failed = dir_make((const char *)ingest.data);
    if (failed) {
        open_error(r, strerror(-failed), error, error_size);
    } else if (!repair_begin(r, &repair, error, error_size) || !db_open(r, error, error_size)) {
        failed = -EBADMSG;
        /* Safe only now that this process holds the store's lock. */
    } else if ((failed = dir_clear((const char *)ingest.data))) {
        open_error(r, strerror(-failed), error, error_size);
    } else if (!views_open(r, repair, error, error_size)) {
        failed = -EBADMSG;
    } else if ((failed = rocks_planes_settle(r))) {
        open_error(r, strerror(-failed), error, error_size);
    } else if (repair && !repair_finish(r, repair, error, error_size)) {
        failed = -EIO;
    } else if (!rocks_fs_find_plain_files(r->fs, why, sizeof why)) {
        open_error(r, why, error, error_size);
        failed = -EIO;
    }
    if (!failed) {
        delete_old_wal_files(r->path);
        rocks_damage_recall(r);
    }
    rocks_repair_free(repair);
    return !failed;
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
    if (!r->reclaim) open_error(r, strerror(errno), error, error_size);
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
        .damage_epoch = rocks_damage_epoch,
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

/* Sets *out in any case. */
static bool attempt(struct opening *o, struct engine_rocks **out, char *error, size_t error_size)
{
    struct engine_rocks *r = *out = rocks_new(o->options);
    r->opening = o;
    r->is_read_only = o->is_read_only;
    if (o->is_read_only) rocks_fs_make_read_only(r->fs, o->manifest);
    o->condition = ENGINE_UNAVAILABLE;
    o->failed_file = 0;
    o->manifest_state = rocks_fs_manifest_state(r->fs);
    if (!check_key(r, error, error_size)) return false;
    if (o->tolerates) (void)find_unopenable(r, file_tolerate);
    return (o->is_read_only ? open_for_reading : open_for_writing)(r, error, error_size);
}

/* A manifest that has lost its end lists files that a compaction has replaced. A file therefore
 * counts as lost only if the copy confirms the manifest. */
static bool note_missing_file(struct engine_rocks *r)
{
    struct opening *o = r->opening;
    SCOPED_BUF name = {0};
    buf_printf(&name, "%s/%06llu.sst%c", r->path, (unsigned long long)o->failed_file, 0);
    if (!o->failed_file || o->manifest_state != ROCKS_MANIFEST_CONFIRMED ||
        o->missing_count == ROCKS_DAMAGED_MAX || rocks_fs_has_stand_in(r->fs, o->failed_file) ||
        access((const char *)name.data, F_OK) == 0 || errno != ENOENT)
        return false;
    o->missing[o->missing_count++] = o->failed_file;
    return true;
}

/* The search for unopenable files opens every file, so it needs a sign of damage. */
static bool should_try_again(struct engine_rocks *r, bool is_open)
{
    bool has_sign = is_open ? r->errors || r->suspect : rocks_fs_can_decrypt(r->fs);
    return has_sign &&
           (note_missing_file(r) || (!r->opening->tolerates && find_unopenable(r, NULL)));
}

static bool opens_file(struct engine_rocks *r, uint64_t number)
{
    struct rocks_salvage *scan = rocks_salvage_new(r->db, &number, 1);
    bool opens = rocks_salvage_can_open(scan, number);
    rocks_salvage_free(scan);
    return opens;
}

/* The store may open a file with a bad partition of its index, although no other reader does. A
 * stand-in would cost the rows of the other partitions, so the open store *r is replaced by one
 * with only the stand-ins that it needs. Returns false if that does not open. */
static bool drop_needless_stand_ins(struct opening *o, struct engine_rocks **r, char *error,
                                    size_t error_size)
{
    uint64_t file[ROCKS_DAMAGED_MAX];
    uint32_t count = 0;
    for (uint32_t i = rocks_list_damaged(*r, file); count < i;) {
        uint64_t number = file[count];
        if (rocks_fs_has_stand_in((*r)->fs, number) &&
            rocks_fs_sst_bytes((*r)->fs, number) == rocks_file_describe(*r, number, NULL))
            count++;
        else
            file[count] = file[--i];
    }
    bool works = true;
    for (uint32_t i = 0; i < count; i++) {
        rocks_close(&(*r)->engine);
        o->usable[o->usable_count++] = file[i];
        works = attempt(o, r, error, error_size) && opens_file(*r, file[i]);
        o->usable_count -= !works;
    }
    if (!works) rocks_close(&(*r)->engine);
    return works || attempt(o, r, error, error_size);
}

static struct engine *open_store(struct opening *o, char *error, size_t error_size)
{
    ASSERT(error_size > 0);
    struct engine_rocks *r;
    bool is_open = attempt(o, &r, error, error_size);
    while (should_try_again(r, is_open)) {
        rocks_close(&r->engine);
        o->tolerates = true;
        is_open = attempt(o, &r, error, error_size);
    }
    if (is_open && o->tolerates) is_open = drop_needless_stand_ins(o, &r, error, error_size);
    /* Only now is the manifest known, which tells a valid sequence number from a bad one. */
    if (is_open && o->tolerates) (void)find_unopenable(r, rocks_file_suspect);
    uint32_t pause_ms = o->is_read_only ? 0 : o->options->reclaim_pause_ms;
    if (is_open && reclaim_start(r, pause_ms, error, error_size)) {
        error[0] = 0;
        /* Set only now, because a failure while opening is returned in `error`. */
        r->fatal = o->options->fatal;
        r->ctx = o->options->ctx;
        r->opening = NULL;
        return &r->engine;
    }
    int shortage = rocks_fs_shortage(r->fs); /* Any other failure is then only a consequence. */
    if (shortage) {
        o->condition = ENGINE_UNAVAILABLE;
        (void)snprintf(error, error_size,
                       "cannot open the storage engine in %s: %s; " SHORTAGE_REMEDY, r->path,
                       strerror(shortage));
    }
    rocks_close(&r->engine);
    return NULL;
}

struct engine *engine_rocks_open(const struct engine_rocks_options *options, char *error,
                                 size_t error_size)
{
    return open_store(&(struct opening){options}, error, error_size);
}

/* ---- reading only ---- */

static uint64_t newest_file(struct engine *e)
{
    uint64_t newest = 0;
    const rocksdb_livefiles_t *files = rocksdb_livefiles(rocks_of(e)->db);
    for (int i = 0; i < rocksdb_livefiles_count(files); i++)
        newest = u64_max(newest, rocks_file_of_error(rocksdb_livefiles_name(files, i)));
    rocksdb_livefiles_destroy(files);
    return newest;
}

static struct engine_inspection inspect(const struct engine_rocks_options *options,
                                        const char *manifest, char *error, size_t error_size)
{
    struct opening o = {options, .is_read_only = true, .manifest = manifest};
    struct engine *e = open_store(&o, error, error_size);
    return (struct engine_inspection){
        .condition = e && o.condition != ENGINE_IN_REPAIR ? ENGINE_READABLE : o.condition,
        .engine = e,
        .sequence = e ? rocksdb_get_latest_sequence_number(rocks_of(e)->db) : 0,
        .newest_file = e ? newest_file(e) : 0,
        .is_doubtful = o.manifest_state == ROCKS_MANIFEST_DIFFERS};
}

struct engine_inspection engine_rocks_inspect(const struct engine_rocks_options *options,
                                              char *error, size_t error_size)
{
    SCOPED_BUF current = {0};
    buf_printf(&current, "%s/CURRENT%c", options->path, 0);
    if (access((const char *)current.data, F_OK) == 0 || has_sst(options->path))
        return inspect(options, NULL, error, error_size);
    (void)snprintf(error, error_size, "the storage engine in %s is empty or missing",
                   options->path);
    return (struct engine_inspection){ENGINE_NO_STORE};
}

/* Sets `newest` to the path of the manifest in the directory that has the highest number and is not
 * empty, unless *number is at least as high. */
static void find_manifest(const char *store, const char *folder, uint64_t *number,
                          struct buf *newest)
{
    SCOPED_BUF path = {0};
    struct stat st;
    buf_printf(&path, "%s%s%c", store, folder, 0);
    DIR *dir = opendir((const char *)path.data);
    for (struct dirent *entry; dir && (entry = readdir(dir));) {
        if (!starts_with(entry->d_name, MANIFEST_PREFIX)) continue;
        uint64_t found = strtoull(entry->d_name + strlen(MANIFEST_PREFIX), NULL, 10);
        if (found <= *number || fstatat(dirfd(dir), entry->d_name, &st, 0) || !st.st_size) continue;
        *number = found;
        buf_clear(newest);
        buf_printf(newest, "%s%s/%s%c", store, folder, entry->d_name, 0);
    }
    if (dir) (void)closedir(dir);
}

struct engine_inspection engine_rocks_inspect_copy(const struct engine_rocks_options *options,
                                                   char *error, size_t error_size)
{
    SCOPED_BUF copy = {0}, original = {0};
    char ignored[128];
    find_manifest(options->path, "/" INGEST_DIR, &(uint64_t){0}, &copy);
    find_manifest(options->path, "", &(uint64_t){0}, &original);
    struct engine_inspection a = inspect(options, (const char *)copy.data, error, error_size),
                             b = inspect(options, (const char *)original.data, ignored,
                                         sizeof ignored);
    bool is_b_newer = engine_inspection_is_newer(&b, &a);
    struct engine *unused = is_b_newer ? a.engine : b.engine;
    if (unused) engine_close(unused);
    return is_b_newer ? b : a;
}

void engine_rocks_skip_records(struct engine *e)
{
    struct engine_rocks *r = rocks_of(e);
    SCOPED_BUF skipped = {0};
    ASSERT(r->is_read_only);
    const rocksdb_livefiles_t *files = rocksdb_livefiles(r->db);
    for (int i = 0; i < rocksdb_livefiles_count(files); i++) {
        struct bytes first;
        first.data = (const uint8_t *)rocksdb_livefiles_smallestkey(files, i, &first.size);
        uint64_t file = rocks_file_of_error(rocksdb_livefiles_name(files, i));
        if (bytes_starts_with(first, PLANES_KEY) || rocks_fs_has_stand_in(r->fs, file))
            buf_append(&skipped, &file, sizeof file);
    }
    rocksdb_livefiles_destroy(files);
    struct rocks_salvage *scan = rocks_salvage_new(r->db, (const uint64_t *)(void *)skipped.data,
                                                   (uint32_t)(skipped.size / sizeof(uint64_t)));
    struct bypass *old = r->bypass, *bypass = r->bypass = rocks_bypass_new(scan);
    rocks_salvage_free(scan);
    if (old) bypass->unreadable = old->unreadable, old->unreadable = (struct range_set){0};
    rocks_bypass_release(old);
    range_set_add(&bypass->unreadable,
                  (struct engine_range){BYTES(PLANES_KEY), BYTES("\xff\xff\xff\xff")});
}

struct key_visitor {
    void (*each)(void *ctx, struct bytes key);
    void *ctx;
};

static void visit_stored_key(void *ctx, struct rocks_slice stored)
{
    const struct key_visitor *v = ctx;
    v->each(v->ctx, planes_strip(bytes_of(stored.data, stored.size)));
}

void engine_rocks_each_key(struct engine *e, struct engine_range range,
                           void (*each)(void *ctx, struct bytes key), void *ctx)
{
    struct rocks_slice lo = {(const char *)range.lo.data, range.lo.size};
    struct rocks_slice hi = {(const char *)range.hi.data, range.hi.size};
    rocks_salvage_each_key(rocks_of(e)->db, lo, hi, visit_stored_key,
                           &(struct key_visitor){each, ctx});
}

void engine_rocks_list_strays(struct engine *e, struct buf *names)
{
    struct engine_rocks *r = rocks_of(e);
    struct map live = {0};
    const rocksdb_livefiles_t *files = rocksdb_livefiles(r->db);
    for (int i = 0; i < rocksdb_livefiles_count(files); i++)
        map_put(&live, rocks_file_of_error(rocksdb_livefiles_name(files, i)), r);
    rocksdb_livefiles_destroy(files);
    DIR *dir = opendir(r->path);
    for (uint64_t file; (file = dir_next_sst(dir));)
        if (!map_get(&live, file)) buf_printf(names, "%06llu.sst%c", (unsigned long long)file, 0);
    if (dir) (void)closedir(dir);
    map_deinit(&live);
}
