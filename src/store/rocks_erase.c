#include "store/rocks_erase.h"

#include "base/mem.h"
#include "store/rocks_merge.h"
#include "store/rocks_reclaim.h"

#include <dirent.h>
#include <pthread.h>
#include <stdlib.h>
#include <time.h>
#include <unistd.h>

/* One merge rewrites a quarter of the store, within these limits. The files at its ends are
 * rewritten twice, so it should span several. */
#define STORE_PIECES    4
#define PIECE_BYTES_MIN (16u << 20)
#define PIECE_BYTES_MAX (256u << 20)
#define POLL_MS         100
#define RETRY_MS        1000
#define MANIFEST_PREFIX "MANIFEST-"
/* RocksDB has no call that starts a new manifest. It does so when the manifest has reached 4 MiB,
 * so a few files with a long key are added and removed. No row of the engine has such a key. */
#define PADDING_BYTES (256u << 10)
static const struct rocks_range padding_range = {{2, {PLANE_SYSTEM, 0}}, {2, {PLANE_SYSTEM, 1}}};

enum stage { STAGE_BEGIN, STAGE_READERS, STAGE_MERGE, STAGE_MANIFEST, STAGE_FILES, STAGE_END };

struct rocks_erase {
    struct rocks_erase_options options;

    /* Used only by the thread that works. */
    enum stage stage;
    uint64_t view;             /* Readers of earlier views began before the erasure. */
    struct rocks_bound cursor; /* The keys below it are erased. */
    uint64_t first_clean_file; /* Files with lower numbers are older than the last merge. */

    pthread_mutex_t lock; /* Protects the fields below. */
    bool restart;
    struct engine_erasure progress;
};

struct rocks_erase *rocks_erase_new(const struct rocks_erase_options *options)
{
    struct rocks_erase *x = mem_alloc(sizeof *x);
    *x = (struct rocks_erase){.options = *options, .stage = STAGE_END};
    pthread_mutex_init(&x->lock, NULL);
    return x;
}

void rocks_erase_free(struct rocks_erase *x)
{
    if (x) pthread_mutex_destroy(&x->lock);
    mem_free(x);
}

struct engine_erasure rocks_erase_poll(struct rocks_erase *x, bool restart)
{
    pthread_mutex_lock(&x->lock);
    x->restart |= restart;
    if (restart) x->progress = (struct engine_erasure){ENGINE_ERASING};
    struct engine_erasure progress = x->progress;
    pthread_mutex_unlock(&x->lock);
    return progress;
}

/* ---- the directory ---- */

static uint64_t live_number(const rocksdb_livefiles_t *files, int file)
{
    return strtoull(strrchr(rocksdb_livefiles_name(files, file), '/') + 1, NULL, 10);
}

static int compare_numbers(const void *a, const void *b)
{
    uint64_t x = *(const uint64_t *)a, y = *(const uint64_t *)b;
    return (x > y) - (x < y);
}

struct listing {
    uint64_t next_file, newest_manifest;
    bool has_old_files; /* Some that are older than the last merge are not part of the store. */
};

/* Returns false if the directory cannot be read or synced. */
static bool list_directory(const struct rocks_erase *x, struct listing *out)
{
    DIR *dir = opendir(x->options.path);
    if (!dir) return false;
    const rocksdb_livefiles_t *files = rocksdb_livefiles(x->options.db);
    size_t count = (size_t)rocksdb_livefiles_count(files);
    uint64_t *live = mem_alloc((count + 1) * sizeof *live);
    for (size_t i = 0; i < count; i++) live[i] = live_number(files, (int)i);
    rocksdb_livefiles_destroy(files);
    qsort(live, count, sizeof *live, compare_numbers);
    *out = (struct listing){0};
    for (const struct dirent *e; (e = readdir(dir));) {
        bool is_manifest = bytes_starts_with(bytes_str(e->d_name), MANIFEST_PREFIX);
        if (!is_manifest && !strstr(e->d_name, ".sst")) continue;
        uint64_t number = strtoull(e->d_name + is_manifest * strlen(MANIFEST_PREFIX), NULL, 10);
        if (number >= out->next_file) out->next_file = number + 1;
        if (is_manifest && number > out->newest_manifest) out->newest_manifest = number;
        out->has_old_files |= number < x->first_clean_file &&
                              !bsearch(&number, live, count, sizeof *live, compare_numbers);
    }
    mem_free(live);
    bool synced = fsync(dirfd(dir)) == 0;
    closedir(dir);
    return synced;
}

/* ---- merging ---- */

static uint64_t bytes_between(rocksdb_t *db, const struct rocks_bound *lo,
                              const struct rocks_bound *hi)
{
    struct bytes from = rocks_bound_bytes(lo), to = rocks_bound_bytes(hi);
    return bytes_compare(from, to) < 0 ? rocks_range_bytes(db, from, to) : 0;
}

static struct rocks_bound last_bound(void)
{
    struct rocks_bound b = {ROCKS_BOUND_BYTES};
    memset(b.data, 0xff, sizeof b.data);
    return b;
}

/* Returns the longest range from the cursor that has at most `bytes_max` on disk, but is not
 * empty. */
static struct rocks_range next_piece(const struct rocks_erase *x, uint64_t bytes_max)
{
    struct rocks_range piece = {x->cursor, {ROCKS_BOUND_BYTES}};
    for (unsigned i = 0; i < 8 * ROCKS_BOUND_BYTES; i++) {
        uint8_t bit = (uint8_t)(0x80 >> i % 8);
        piece.hi.data[i / 8] ^= bit;
        if (bytes_between(x->options.db, &piece.lo, &piece.hi) > bytes_max)
            piece.hi.data[i / 8] ^= bit;
    }
    if (memcmp(piece.lo.data, piece.hi.data, ROCKS_BOUND_BYTES) == 0)
        for (int i = ROCKS_BOUND_BYTES - 1; i >= 0 && !++piece.hi.data[i];) i--;
    return piece;
}

/* Returns true if a file with a number below `end` has keys in the range. */
static bool has_file_below(rocksdb_t *db, const struct rocks_range *range, uint64_t end)
{
    const rocksdb_livefiles_t *files = rocksdb_livefiles(db);
    bool found = false;
    for (int i = 0; i < rocksdb_livefiles_count(files) && !found; i++)
        found = live_number(files, i) < end && rocks_merge_overlaps(files, i, range);
    rocksdb_livefiles_destroy(files);
    return found;
}

static uint64_t piece_bytes(uint64_t store_bytes, uint64_t budget)
{
    uint64_t bytes = store_bytes / STORE_PIECES;
    if (bytes < PIECE_BYTES_MIN) bytes = PIECE_BYTES_MIN;
    if (bytes > PIECE_BYTES_MAX) bytes = PIECE_BYTES_MAX;
    return bytes < budget / 2 ? bytes : budget / 2;
}

/* Returns false if the disk lacks the space, or if the merge failed. */
static bool merge_piece(struct rocks_erase *x, uint8_t *percent)
{
    rocksdb_t *db = x->options.db;
    const struct rocks_bound first = {0}, last = last_bound();
    uint64_t budget = x->options.budget(x->options.ctx), all = bytes_between(db, &first, &last);
    struct listing before, after;
    if (!budget || !list_directory(x, &before)) return false;
    struct rocks_range piece = next_piece(x, piece_bytes(all, budget));
    uint64_t needed =
        bytes_between(db, &piece.lo, &piece.hi) + rocks_merge_range_excess(db, &piece);
    if (needed > 2 * budget || !rocks_merge_range(db, &piece, budget)) return false;
    /* A concurrent flush can make the merge leave out a part of level 0. */
    if (has_file_below(db, &piece, before.next_file)) return true;
    if (!list_directory(x, &after)) return false;
    x->cursor = piece.hi;
    x->first_clean_file = after.next_file;
    uint64_t left = bytes_between(db, &x->cursor, &last);
    *percent = left < all ? (uint8_t)(99 * (all - left) / all) : 0;
    if (memcmp(&x->cursor, &last, sizeof last) == 0) x->stage = STAGE_MANIFEST;
    return true;
}

static bool pad_manifest(struct rocks_erase *x)
{
    struct listing l;
    uint64_t budget = x->options.budget(x->options.ctx);
    if (!budget || !list_directory(x, &l)) return false;
    if (l.newest_manifest >= x->first_clean_file) {
        x->stage = STAGE_FILES;
        return true;
    }
    uint8_t *key = mem_zalloc(PADDING_BYTES);
    key[0] = PLANE_SYSTEM;
    bool added = x->options.ingest_deletion(x->options.ctx, bytes_of(key, PADDING_BYTES));
    mem_free(key);
    return added && rocks_merge_range(x->options.db, &padding_range, budget);
}

static bool old_files_are_gone(struct rocks_erase *x)
{
    struct listing l;
    rocks_delete_orphans(x->options.db);
    return list_directory(x, &l) && !l.has_old_files;
}

/* ---- steps ---- */

static void advance(struct rocks_erase *x, struct engine_erasure *p)
{
    const struct rocks_erase_options *o = &x->options;
    p->state = ENGINE_ERASING;
    switch (x->stage) {
    case STAGE_BEGIN:
        x->view = o->renew_view(o->ctx);
        x->cursor = (struct rocks_bound){ROCKS_BOUND_BYTES};
        x->stage = STAGE_READERS;
        break;
    case STAGE_READERS:
        if (rocks_views_oldest(o->views) < x->view) {
            p->state = ENGINE_ERASURE_AWAITS_READER;
            break;
        }
        o->purge(o->ctx); /* Compactions may now skip the dropped ranges. */
        x->stage = STAGE_MERGE;
        break;
    case STAGE_MERGE:
        if (!merge_piece(x, &p->percent)) p->state = ENGINE_ERASURE_AWAITS_SPACE;
        break;
    case STAGE_MANIFEST:
        if (!pad_manifest(x)) p->state = ENGINE_ERASURE_AWAITS_SPACE;
        break;
    case STAGE_FILES:
        if (old_files_are_gone(x))
            x->stage = STAGE_END;
        else
            p->state = ENGINE_ERASURE_AWAITS_READER;
        break;
    case STAGE_END: break;
    }
    if (x->stage == STAGE_END) *p = (struct engine_erasure){ENGINE_ERASED, 100};
}

static uint64_t monotonic_ms(void)
{
    struct timespec t;
    (void)clock_gettime(CLOCK_MONOTONIC, &t);
    return (uint64_t)t.tv_sec * 1000 + (uint64_t)t.tv_nsec / 1000000;
}

uint64_t rocks_erase_step(struct rocks_erase *x)
{
    uint64_t began_ms = monotonic_ms();
    pthread_mutex_lock(&x->lock);
    if (x->restart) x->stage = STAGE_BEGIN;
    x->restart = false;
    struct engine_erasure p = x->progress;
    pthread_mutex_unlock(&x->lock);

    advance(x, &p);

    pthread_mutex_lock(&x->lock);
    if (!x->restart) x->progress = p;
    pthread_mutex_unlock(&x->lock);
    if (p.state == ENGINE_ERASED) return UINT64_MAX;
    if (p.state == ENGINE_ERASURE_AWAITS_READER) return POLL_MS;
    /* The merges use the disk and one core for at most half of the time. */
    uint64_t pause_ms = x->stage == STAGE_MERGE ? monotonic_ms() - began_ms : 0;
    return pause_ms + (p.state == ENGINE_ERASURE_AWAITS_SPACE ? RETRY_MS : 0);
}
