/* Errors and damaged files of the storage engine on RocksDB. The scrub finds a damaged file, a
 * salvage writes its readable rows again, and iterators then bypass it until it is repaired. */
#include "store/engine_rocks.h"
#include "store/rocks_fs.h"
#include "store/rocks_repair.h"
#include "store/rocks_salvage.h"
#include "base/assert.h"
#include "base/mem.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <pthread.h>
#include <rocksdb/c.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <unistd.h>

#define DAMAGE_MARK        "damaged-" /* Precedes an SST's number in the name of an empty file. */
#define SALVAGE_STEP_BYTES (32u << 20)
#define SALVAGE_KEY_BYTES  (2u << 20) /* The keys whose rows one ingestion writes again. */

/* ---- errors ---- */

/* Returns the index of the file in r->damaged, or r->damaged_count. The caller holds r->lock. */
static uint32_t damaged_find(const struct engine_rocks *r, uint64_t file)
{
    uint32_t i = 0;
    while (i < r->damaged_count && r->damaged[i] != file) i++;
    return i;
}

uint64_t rocks_file_of_error(const char *text)
{
    const char *name = strstr(text, ".sst");
    while (name && name > text && name[-1] >= '0' && name[-1] <= '9') name--;
    return name ? strtoull(name, NULL, 10) : 0;
}

void rocks_note_suspect(struct engine_rocks *r, const char *text)
{
    uint64_t file = rocks_file_of_error(text);
    pthread_mutex_lock(&r->lock);
    bool is_new = damaged_find(r, file) == r->damaged_count;
    r->damage_changes += is_new;
    if (file && is_new && r->damaged_count < ROCKS_DAMAGED_MAX) r->suspect = file;
    pthread_mutex_unlock(&r->lock);
}

void rocks_note_error(struct engine_rocks *r, const char *operation, const char *text)
{
    pthread_mutex_lock(&r->lock);
    r->errors++;
    (void)snprintf(r->last_error, sizeof r->last_error, "%s: %s", operation, text);
    for (char *c = r->last_error; *c; c++)
        if (*c == '\r' || *c == '\n') *c = ' ';
    pthread_mutex_unlock(&r->lock);
}

enum engine_result rocks_read_error(struct engine_rocks *r, const char *operation, char *take_text)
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

void rocks_compaction_failed(void *ctx, const char *text)
{
    rocks_note_error(ctx, "compact", text);
    rocks_note_suspect(ctx, text);
}

int rocks_write_error(struct engine_rocks *r, char *take_text)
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

struct bypass *rocks_bypass_share(struct bypass *b)
{
    if (b) b->references++;
    return b;
}

struct bypass *rocks_bypass_hold(struct engine_rocks *r)
{
    if (!r->bypass) return NULL;
    pthread_mutex_lock(&r->lock);
    struct bypass *b = rocks_bypass_share(r->bypass);
    pthread_mutex_unlock(&r->lock);
    return b;
}

void rocks_bypass_release(struct bypass *b)
{
    if (!b || --b->references) return;
    rocks_files_free(b->files);
    range_set_deinit(&b->unreadable);
    mem_free(b);
}

struct bypass *rocks_bypass_new(const struct rocks_salvage *scan)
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

/* ---- scrubbing and repair ---- */

static uint64_t file_number_at(const rocksdb_livefiles_t *files, int index)
{
    const char *slash = strrchr(rocksdb_livefiles_name(files, index), '/');
    return slash ? strtoull(slash + 1, NULL, 10) : 0;
}

/* Returns the index of the file with the lowest number >= `from`, or -1 if there is none. */
static int file_next(const rocksdb_livefiles_t *files, uint64_t from, uint64_t *number)
{
    int best = -1;
    for (int i = 0; i < rocksdb_livefiles_count(files); i++) {
        uint64_t n = file_number_at(files, i);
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
    if (r->is_read_only) return;
    (void)snprintf(name, sizeof name, DAMAGE_MARK "%06llu", (unsigned long long)number);
    int dir = open(r->path, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    if (dir < 0) return;
    if (!is_damaged)
        (void)unlinkat(dir, name, 0);
    else if (mknodat(dir, name, S_IFREG | 0600, 0) == 0)
        (void)fsync(dir);
    (void)close(dir);
}

uint64_t rocks_file_describe(struct engine_rocks *r, uint64_t number, struct range_set *keys)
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

bool rocks_file_is_live(struct engine_rocks *r, uint64_t number)
{
    return rocks_file_describe(r, number, NULL);
}

void rocks_damage_set(struct engine_rocks *r, uint64_t number, bool is_damaged)
{
    pthread_mutex_lock(&r->lock);
    uint32_t i = damaged_find(r, number);
    bool was_damaged = i < r->damaged_count;
    if (!is_damaged && was_damaged)
        r->damaged[i] = r->damaged[--r->damaged_count];
    else if (is_damaged && !was_damaged && i < ROCKS_DAMAGED_MAX)
        r->damaged[r->damaged_count++] = number;
    r->damage_changes += is_damaged != was_damaged;
    pthread_mutex_unlock(&r->lock);
    if (was_damaged && !is_damaged) bypass_publish(r, NULL);
    if (is_damaged || was_damaged) damage_mark(r, number, is_damaged);
}

void rocks_file_suspect(struct engine_rocks *r, uint64_t number)
{
    if (!rocks_file_is_live(r, number)) return damage_mark(r, number, false);
    r->suspect = number;
    rocks_damage_set(r, number, true);
}

void rocks_damage_recall(struct engine_rocks *r)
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

static uint64_t newest_file(struct engine_rocks *r)
{
    const rocksdb_livefiles_t *files = rocksdb_livefiles(r->db);
    uint64_t newest = 0;
    for (int i = 0; i < rocksdb_livefiles_count(files); i++)
        newest = u64_max(newest, file_number_at(files, i));
    rocksdb_livefiles_destroy(files);
    return newest;
}

/* A pass omits the files that are written meanwhile, because it would otherwise never return to
 * the old ones on a busy node. */
uint64_t rocks_scrub(struct engine *e, uint64_t *cursor, uint64_t rate,
                     struct engine_damage *damage)
{
    struct engine_rocks *r = rocks_of(e);
    uint64_t suspect = r->suspect, number = suspect ? suspect : *cursor;
    if (!*cursor) r->scrub_end = newest_file(r);
    uint64_t size = file_verify(r, &number, rate, damage);
    *cursor = suspect ? u64_max(*cursor, 1) : number && number <= r->scrub_end ? number + 1 : 0;
    (void)atomic_compare_exchange_strong(&r->suspect, &suspect, 0);
    pthread_mutex_lock(&r->lock);
    r->scrubbed += number != 0;
    pthread_mutex_unlock(&r->lock);
    return size;
}

bool rocks_suspects_damage(struct engine *e)
{
    return rocks_of(e)->suspect;
}

uint64_t rocks_damage_epoch(struct engine *e)
{
    return rocks_of(e)->damage_changes + 1;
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

int rocks_salvage(struct engine *e, struct range_set *unreadable)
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

struct engine_iter *rocks_salvaged_keys_new(struct engine *e, struct engine_range range)
{
    return rocks_iter_make_intact(rocks_of(e), range, rocks_bypass_hold(rocks_of(e)));
}

int rocks_repair(struct engine *e, struct engine_source *source)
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
