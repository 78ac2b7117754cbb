#include "store/rocks_reclaim.h"
#include "base/mem.h"
#include "base/prng.h"
#include "store/rocks_erase.h"
#include "store/rocks_merge.h"
#include "store/rocks_planes.h"

#include <errno.h>
#include <pthread.h>
#include <stdlib.h>
#include <time.h>

#define REGION_BYTES (1ull << 30)
/* Maximum size of a sampled window on disk, unless it cannot be divided further. */
#define WINDOW_BYTES     (96u << 10)
#define WINDOWS          48 /* Windows sampled per region. */
#define WINDOW_VERSIONS  8192
#define GARBAGE_MIN      (1u << 20) /* Fewer bytes of garbage are not worth a compaction. */
#define GARBAGE_BUSY     0.5
#define GARBAGE_QUIET    0.1
#define GARBAGE_FULL     0.01 /* On a full disk. */
#define GARBAGE_FULL_MIN (64u << 10)
/* Range reads step over each tombstone, so an idle store counts it as this much more garbage. */
#define TOMBSTONE_BYTES 128
/* One merge rewrites at most a 16th of the store, within these limits. */
#define STORE_PIECES      16
#define PIECE_BYTES_SMALL (32u << 20)
#define PIECE_BYTES_MAX   (256u << 20)
#define PIECE_BYTES_MIN   (1u << 20) /* A lack of disk space divides no smaller piece. */
#define QUIET_PAUSES      5
#define FULL_DISK_SPEEDUP 10   /* Divides the pause on a full disk. */
#define PAUSE_FACTOR      30   /* A pause is extended by this multiple of the survey's CPU time. */
#define PRUNE_SHARE_MIN   0.03 /* A file is pruned if that frees this fraction of it. */
#define PRUNE_MARGIN      0.06 /* The possible error of the estimate of that fraction. */
/* A survey stops pruning when it has read this much of files that it could not prune. */
#define PRUNE_FUTILE_BYTES_MAX (256u << 20)

struct rocks_reclaim {
    struct rocks_reclaim_options options;
    pthread_t thread;
    struct prng random; /* Used only by the background thread, like the next one. */
    struct rocks_long_merges long_merges;

    pthread_mutex_t lock; /* Protects the fields below. */
    pthread_cond_t wake;
    bool stopping;
    bool merge_requested;   /* A merge may be due. */
    bool merge_postponed;   /* The last merge could not run, and must be tried again. */
    bool purge_requested;   /* More of the dropped ranges may be removable. */
    bool rewrite_requested; /* The store may have unencrypted or small files to rewrite. */
    bool rewrite_postponed; /* The last rewrite could not run, and must be tried again. */
    bool disk_full;         /* The node has reported a full disk since the last survey began. */
    bool survey_requested;  /* Another survey may find garbage to compact. */
    bool await_snapshot;    /* Releasing a snapshot should request a survey. */
    bool released;          /* A snapshot was released since the survey began. */
    uint64_t ingested_ms;
    uint64_t erase_at_ms; /* The time of an erasure's next step, or UINT64_MAX. */
    struct rocks_reclaim_stats stats;
};

static uint64_t clock_ms(clockid_t clock)
{
    struct timespec t;
    (void)clock_gettime(clock, &t);
    return (uint64_t)t.tv_sec * 1000 + (uint64_t)t.tv_nsec / 1000000;
}

uint64_t rocks_range_bytes(rocksdb_t *db, struct bytes lo, struct bytes hi)
{
    const char *from = (const char *)lo.data, *to = (const char *)hi.data;
    uint64_t bytes = 0;
    char *error = NULL;
    rocksdb_approximate_sizes(db, 1, &from, &lo.size, &to, &hi.size, &bytes, &error);
    rocksdb_free(error);
    return bytes;
}

/* ---- damaged files ---- */

static uint32_t list_damaged(const struct rocks_reclaim *r, uint64_t file[ROCKS_DAMAGED_MAX])
{
    return r->options.list_damaged ? r->options.list_damaged(r->options.ctx, file) : 0;
}

static bool has_damage(const struct rocks_reclaim *r)
{
    return list_damaged(r, (uint64_t[ROCKS_DAMAGED_MAX]){0});
}

/* The budget of the merges that may take any file. One that reads a damaged file would fail after
 * most of its work. */
static uint64_t merge_budget(const struct rocks_reclaim *r)
{
    return has_damage(r) ? 0 : r->options.budget(r->options.ctx);
}

static bool is_damaged(const struct rocks_reclaim *r, const rocksdb_livefiles_t *files, int file)
{
    uint64_t damaged[ROCKS_DAMAGED_MAX];
    for (uint32_t k = list_damaged(r, damaged); k--;)
        if (damaged[k] == rocks_merge_file_number(files, file)) return true;
    return false;
}

/* Returns the number of the newest damaged file in the levels 0 and 1, or 0. No file can leave
 * level 0 while there is one. */
static uint64_t level0_barrier(const struct rocks_reclaim *r)
{
    if (!has_damage(r)) return 0;
    const rocksdb_livefiles_t *files = rocksdb_livefiles(r->options.db);
    uint64_t number = 0;
    for (int i = 0; !number && i < rocksdb_livefiles_count(files); i++)
        if (rocksdb_livefiles_level(files, i) <= 1 && is_damaged(r, files, i))
            number = rocks_merge_file_number(files, i);
    rocksdb_livefiles_destroy(files);
    return number;
}

/* Slower writes would not help the merges that wait for a repair. */
static uint64_t merge_debt(const struct rocks_reclaim *r)
{
    return has_damage(r) ? 0 : rocks_merge_debt(r->options.db);
}

/* Returns the deepest level that a merge of the range reaches without reading a damaged file. That
 * merge may begin with all files of the levels 0 and 1. */
static int deepest_intact_level(const struct rocks_reclaim *r, const struct rocks_range *range)
{
    const rocksdb_livefiles_t *files = rocksdb_livefiles(r->options.db);
    int deepest = ROCKS_LEVELS - 1;
    for (int i = 0; i < rocksdb_livefiles_count(files); i++) {
        int level = rocksdb_livefiles_level(files, i);
        if (level > deepest || (level > 1 && !rocks_merge_overlaps(files, i, range))) continue;
        if (is_damaged(r, files, i)) deepest = level - 1;
    }
    rocksdb_livefiles_destroy(files);
    return deepest;
}

/* ---- spans: the keys whose first `bits` bits are those of `lo` ---- */

struct span {
    struct rocks_range keys; /* Both bounds have the maximum size. */
    unsigned bits;
    uint64_t bytes; /* Size on disk. */
};

static uint64_t span_measure(rocksdb_t *db, const struct span *span)
{
    return rocks_range_bytes(db, rocks_bound_bytes(&span->keys.lo),
                             rocks_bound_bytes(&span->keys.hi));
}

static struct span span_of_store(rocksdb_t *db)
{
    struct span all = {.keys = {.lo.size = ROCKS_BOUND_BYTES, .hi.size = ROCKS_BOUND_BYTES}};
    memset(all.keys.hi.data, 0xff, ROCKS_BOUND_BYTES);
    all.bytes = span_measure(db, &all);
    return all;
}

/* Returns false if the span cannot be halved any more. */
static bool span_halve(rocksdb_t *db, const struct span *whole, struct span half[2])
{
    if (whole->bits == 8 * ROCKS_BOUND_BYTES) return false;
    half[0] = half[1] = *whole;
    half[1].keys.lo.data[whole->bits / 8] |= (uint8_t)(0x80 >> whole->bits % 8);
    half[0].keys.hi = half[1].keys.lo;
    half[0].bits = half[1].bits = whole->bits + 1;
    uint64_t left = span_measure(db, &half[0]);
    half[0].bytes = left < whole->bytes ? left : whole->bytes;
    half[1].bytes = whole->bytes - half[0].bytes;
    return true;
}

/* ---- sampling ---- */

struct sample {
    double windows;      /* Weighted count of the windows that had keys. */
    double live, pinned; /* Weighted sums of the windows' live and pinned fractions. */
    double tombstones;   /* Weighted sum of their tombstones per byte. */
    bool failed;
};

static void sample_window(struct rocks_reclaim *r, const struct span *window, unsigned weight,
                          struct sample *sample)
{
    struct rocks_versions found;
    /* A window that is larger than intended may consist of very large rows. */
    size_t most = window->bytes > 16 * WINDOW_BYTES ? 4 : WINDOW_VERSIONS;
    bool is_read =
        rocks_sample_versions(r->options.db, r->options.dead, &window->keys, most, &found);
    sample->failed |= !is_read && !has_damage(r);
    if (!is_read || !found.bytes) return;
    sample->windows += weight;
    sample->live += weight * (double)found.live_bytes / (double)found.bytes;
    sample->tombstones += weight * (double)found.tombstones / (double)found.bytes;
    sample->pinned += weight * (double)found.pinned_bytes / (double)found.bytes;
}

/* Reads `count` windows of the span, spread evenly over its bytes on disk. */
static void sample_span(struct rocks_reclaim *r, const struct span *span, unsigned count,
                        struct sample *sample)
{
    struct span rest = *span, half[2];
    if (!count || sample->failed) return;
    while (rest.bytes > WINDOW_BYTES && span_halve(r->options.db, &rest, half)) {
        if (!half[0].bytes || !half[1].bytes) { /* All keys have the same next bit. */
            rest = half[!half[0].bytes];
            continue;
        }
        uint64_t left = (count * half[0].bytes + prng_below(&r->random, rest.bytes)) / rest.bytes;
        sample_span(r, &half[0], (unsigned)left, sample);
        sample_span(r, &half[1], count - (unsigned)left, sample);
        return;
    }
    /* Sample `span`, not `rest`: halving a single large block converges on its index entry, which
     * is near its key but does not contain it. */
    sample_window(r, span, count, sample);
}

/* ---- surveys ---- */

struct survey {
    double share;             /* The fraction of garbage at which a region is compacted. */
    uint64_t least_rewritten; /* Bytes that compacting even a small region may rewrite. */
    uint64_t least_garbage, tombstone_bytes;
    uint64_t piece_bytes; /* The most live bytes that one merge rewrites. */
    uint64_t live_bytes;
    uint64_t other_cpu_ms; /* The thread's time for compactions, which does not extend the pause. */
    bool disk_full, again, pinned, failed;
    unsigned stuck_count;     /* The regions whose compaction has failed. */
    struct rocks_range stuck; /* A random one of them. */
};

static bool run_urgent_work(struct rocks_reclaim *r);

/* Compacts a span in pieces whose live rows fit on the disk. `kept` is the estimated fraction of
 * its bytes that must be rewritten. Returns false if it must be repeated. */
static bool compact(struct rocks_reclaim *r, const struct span *span, double kept,
                    uint64_t piece_bytes)
{
    rocksdb_t *db = r->options.db;
    struct span half[2];
    if (!span->bytes) return true;
    if (!run_urgent_work(r)) return false;
    uint64_t budget = r->options.budget(r->options.ctx);
    double bytes = kept * (double)span->bytes;
    if (bytes > (double)piece_bytes || (bytes > (double)budget && bytes > PIECE_BYTES_MIN)) {
        if (span_halve(db, span, half)) {
            bool first = compact(r, &half[0], kept, piece_bytes);
            return compact(r, &half[1], kept, piece_bytes) && first;
        }
    }
    /* The budget is half of the free space. The other half may take the pieces' neighbours. */
    double excess = kept * (double)rocks_merge_range_excess(db, &span->keys);
    if (!budget || bytes > (double)budget || bytes + excess > 2.0 * (double)budget) return false;
    if (!has_damage(r)) return rocks_merge_range(db, &span->keys, budget);
    return rocks_merge_range_into(db, &span->keys, deepest_intact_level(r, &span->keys), budget);
}

static void compact_region(struct rocks_reclaim *r, const struct span *region, double kept,
                           struct survey *s)
{
    uint64_t began_ms = clock_ms(CLOCK_THREAD_CPUTIME_ID);
    /* A compaction of RocksDB's own that lacks space sleeps for a second, and each piece would wait
     * for one. Pauses nest. */
    if (s->disk_full) rocks_pause_compactions(r->options.db, true);
    bool done = compact(r, region, kept, s->piece_bytes);
    if (s->disk_full) rocks_pause_compactions(r->options.db, false);
    s->other_cpu_ms += clock_ms(CLOCK_THREAD_CPUTIME_ID) - began_ms;
    s->again |= !done;
    if (!done && prng_below(&r->random, ++s->stuck_count) == 0) s->stuck = region->keys;
    pthread_mutex_lock(&r->lock);
    r->stats.compactions += done;
    pthread_mutex_unlock(&r->lock);
}

static void survey_region(struct rocks_reclaim *r, const struct span *region, struct survey *s)
{
    struct sample sample = {0};
    sample_span(r, region, WINDOWS, &sample);
    s->failed |= sample.failed; /* The scrubber finds and reports the damage. */
    if (sample.failed) return;

    double bytes = (double)region->bytes, scale = sample.windows > 0 ? bytes / sample.windows : 0;
    double live = sample.windows > 0 ? scale * sample.live : bytes;
    double pinned = scale * sample.pinned;
    double garbage = bytes - live + scale * sample.tombstones * (double)s->tombstone_bytes;
    double rewritten = bytes > (double)s->least_rewritten ? bytes : (double)s->least_rewritten;
    s->live_bytes += (uint64_t)live;
    double enough = s->share * rewritten;
    if (enough < (double)s->least_garbage) enough = (double)s->least_garbage;
    if (garbage < enough) return;
    if (garbage - pinned < enough)
        s->pinned = true;
    else
        compact_region(r, region, (live + pinned) / bytes, s);
}

static void survey_span(struct rocks_reclaim *r, const struct span *span, struct survey *s)
{
    struct span half[2];
    uint64_t began_ms = clock_ms(CLOCK_THREAD_CPUTIME_ID);
    if (!span->bytes || s->failed || !run_urgent_work(r)) return;
    s->other_cpu_ms += clock_ms(CLOCK_THREAD_CPUTIME_ID) - began_ms;
    if (span->bytes <= REGION_BYTES || !span_halve(r->options.db, span, half))
        return survey_region(r, span, s);
    survey_span(r, &half[0], s);
    survey_span(r, &half[1], s);
}

static bool prune_file(struct rocks_reclaim *r, const rocksdb_livefiles_t *files, int file)
{
    const struct rocks_reclaim_options *o = &r->options;
    const char *name = rocksdb_livefiles_name(files, file);
    int level = rocksdb_livefiles_level(files, file);
    double share = rocks_prunable_share(o->db, o->dead, name, level);
    double bytes = (1 - share + PRUNE_MARGIN) * (double)rocksdb_livefiles_size(files, file);
    if (share < PRUNE_SHARE_MIN || !o->borrow(o->ctx, (uint64_t)bytes)) return false;
    bool pruned =
        rocks_prune_file(o->db, name, level, level ? rocks_file_bytes(o->db) : UINT64_MAX);
    o->repay(o->ctx);
    return pruned;
}

/* Starts at a random file, so that repeated surveys try all of them. Only a futile attempt extends
 * the pause. */
static void prune_stuck_region(struct rocks_reclaim *r, struct survey *s)
{
    uint64_t began_ms = clock_ms(CLOCK_THREAD_CPUTIME_ID), futile_bytes = 0;
    bool pruned = false;
    int top = level0_barrier(r) ? 0 : 1;
    rocks_pause_compactions(r->options.db, true);
    const rocksdb_livefiles_t *files = rocksdb_livefiles(r->options.db);
    int count = rocksdb_livefiles_count(files);
    int first = count ? (int)prng_below(&r->random, (uint64_t)count) : 0;
    for (int i = 0; i < count && futile_bytes < PRUNE_FUTILE_BYTES_MAX; i++) {
        int file = (first + i) % count;
        uint64_t bytes = rocksdb_livefiles_size(files, file);
        if (rocksdb_livefiles_level(files, file) < top || bytes < GARBAGE_FULL_MIN ||
            !rocks_merge_overlaps(files, file, &s->stuck))
            continue;
        if (prune_file(r, files, file))
            pruned = true;
        else
            futile_bytes += bytes;
    }
    rocksdb_livefiles_destroy(files);
    rocks_pause_compactions(r->options.db, false);
    if (pruned) s->other_cpu_ms += clock_ms(CLOCK_THREAD_CPUTIME_ID) - began_ms;
}

static struct survey survey_run(struct rocks_reclaim *r, bool quiet, bool disk_full)
{
    struct span all = span_of_store(r->options.db);
    struct survey s = {.share = quiet ? GARBAGE_QUIET : GARBAGE_BUSY,
                       .least_rewritten =
                           all.bytes < REGION_BYTES / 2 ? all.bytes : REGION_BYTES / 2,
                       .least_garbage = GARBAGE_MIN,
                       .tombstone_bytes = quiet ? TOMBSTONE_BYTES : 0,
                       .disk_full = disk_full,
                       .again = !quiet};
    s.piece_bytes = all.bytes / STORE_PIECES;
    if (s.piece_bytes < PIECE_BYTES_SMALL) s.piece_bytes = PIECE_BYTES_SMALL;
    if (s.piece_bytes > PIECE_BYTES_MAX) s.piece_bytes = PIECE_BYTES_MAX;
    if (disk_full) {
        s.share = GARBAGE_FULL;
        s.least_garbage = GARBAGE_FULL_MIN;
    }
    survey_span(r, &all, &s);
    bool may_prune = disk_full && r->options.borrow;
    if (may_prune && s.stuck_count && !s.failed && run_urgent_work(r)) prune_stuck_region(r, &s);
    return s;
}

/* ---- the thread ---- */

static enum rocks_merge_result merge_once(struct rocks_reclaim *r)
{
    const struct rocks_reclaim_options *o = &r->options;
    uint64_t barrier = level0_barrier(r);
    if (!barrier) return rocks_merge_step(o->db, &r->long_merges, merge_budget(r));
    /* RocksDB's own compaction would claim the files, and fail. */
    rocks_pause_compactions(o->db, true);
    bool merged = rocks_merge_level0(o->db, barrier, o->budget(o->ctx));
    rocks_pause_compactions(o->db, false);
    return merged ? ROCKS_MERGE_DONE : ROCKS_MERGE_POSTPONED;
}

/* Runs one merge or one piece of a long merge. Called with the lock held, and releases it
 * meanwhile. */
static void merge_step(struct rocks_reclaim *r)
{
    r->merge_requested = false;
    pthread_mutex_unlock(&r->lock);
    enum rocks_merge_result result = merge_once(r);
    uint64_t debt_bytes = merge_debt(r);
    pthread_mutex_lock(&r->lock);
    r->stats.debt_bytes = debt_bytes;
    r->stats.merges += result == ROCKS_MERGE_DONE;
    r->merge_requested |= result == ROCKS_MERGE_DONE;
    r->merge_postponed = result == ROCKS_MERGE_POSTPONED;
}

/* Called with the lock held, and releases it meanwhile. */
static void purge_step(struct rocks_reclaim *r)
{
    r->purge_requested = false;
    pthread_mutex_unlock(&r->lock);
    if (r->options.purge) r->options.purge(r->options.ctx);
    pthread_mutex_lock(&r->lock);
}

/* Does the work that must not wait for the end of a long survey. Returns false if the thread must
 * stop. Called without the lock. */
static bool run_urgent_work(struct rocks_reclaim *r)
{
    pthread_mutex_lock(&r->lock);
    if (r->purge_requested && !r->stopping) purge_step(r);
    if (r->merge_requested && !r->stopping) merge_step(r);
    bool stopping = r->stopping;
    pthread_mutex_unlock(&r->lock);
    return !stopping;
}

/* Rewrites one unencrypted file, or else one run of small files. Called with the lock held, and
 * releases it meanwhile. */
static void rewrite_step(struct rocks_reclaim *r)
{
    const struct rocks_reclaim_options *o = &r->options;
    enum rocks_merge_result result = ROCKS_MERGE_NOT_NEEDED;
    r->rewrite_requested = false;
    pthread_mutex_unlock(&r->lock);
    if (o->fs && rocks_fs_plain_bytes(o->fs))
        result = rocks_merge_encrypt_file(o->db, o->fs, merge_budget(r));
    if (result == ROCKS_MERGE_NOT_NEEDED && o->files_max &&
        rocks_merge_small_files(o->db, o->files_max, merge_budget(r)))
        result = ROCKS_MERGE_DONE;
    pthread_mutex_lock(&r->lock);
    r->rewrite_requested |= result == ROCKS_MERGE_DONE;
    r->rewrite_postponed = result == ROCKS_MERGE_POSTPONED;
}

/* Called with the lock held, and releases it meanwhile. */
static void erase_step(struct rocks_reclaim *r)
{
    r->erase_at_ms = UINT64_MAX;
    pthread_mutex_unlock(&r->lock);
    uint64_t pause_ms = rocks_erase_step(r->options.erase);
    pthread_mutex_lock(&r->lock);
    if (pause_ms == UINT64_MAX)
        r->purge_requested = r->survey_requested = true;
    else if (r->erase_at_ms == UINT64_MAX)
        r->erase_at_ms = clock_ms(CLOCK_MONOTONIC) + pause_ms;
}

/* Runs one survey, and returns the pause before the next. Called with the lock held, and releases
 * it meanwhile. */
static uint64_t survey_step(struct rocks_reclaim *r)
{
    uint64_t pause_ms = r->options.pause_ms, began_ms = clock_ms(CLOCK_THREAD_CPUTIME_ID);
    bool quiet = clock_ms(CLOCK_MONOTONIC) - r->ingested_ms >= QUIET_PAUSES * pause_ms;
    bool disk_full = r->disk_full;
    r->survey_requested = r->disk_full = false;
    r->await_snapshot = r->released = false;
    pthread_mutex_unlock(&r->lock);
    struct survey s = survey_run(r, quiet, disk_full);
    uint64_t cpu_ms = clock_ms(CLOCK_THREAD_CPUTIME_ID) - began_ms - s.other_cpu_ms;
    /* A merge would only fail on the same damage as the survey. */
    bool merged = quiet && !s.failed && rocks_merge_idle(r->options.db, merge_budget(r));
    pthread_mutex_lock(&r->lock);
    r->stats.merges += merged;
    r->survey_requested |= s.again || (s.pinned && r->released);
    r->purge_requested = true; /* Compactions may have removed the last rows of a dropped range. */
    r->await_snapshot = s.pinned;
    r->stats.surveys++;
    if (!s.failed) r->stats.live_bytes = s.live_bytes;
    if (disk_full && s.stuck_count) cpu_ms /= FULL_DISK_SPEEDUP; /* Garbage remains. */
    return (disk_full ? pause_ms / FULL_DISK_SPEEDUP : pause_ms) + PAUSE_FACTOR * cpu_ms;
}

/* Merges and surveys share this thread, so that they never count on the same free disk space. A
 * purge or merge starts right after a flush. Surveys and postponed merges wait for the end of a
 * pause. Rewrites use the remaining time. */
static void *thread_run(void *ctx)
{
    struct rocks_reclaim *r = ctx;
    uint64_t at_ms = clock_ms(CLOCK_MONOTONIC) + r->options.pause_ms;
    pthread_mutex_lock(&r->lock);
    while (!r->stopping) {
        bool pausing = clock_ms(CLOCK_MONOTONIC) < at_ms;
        if (r->purge_requested) {
            purge_step(r);
        } else if (!pausing &&
                   (r->survey_requested || r->merge_postponed || r->rewrite_postponed)) {
            r->rewrite_requested |= r->rewrite_postponed;
            r->merge_requested |= r->merge_postponed;
            uint64_t pause_ms = r->survey_requested ? survey_step(r) : r->options.pause_ms;
            at_ms = clock_ms(CLOCK_MONOTONIC) + pause_ms;
            if (r->merge_requested) merge_step(r);
        } else if (r->merge_requested) {
            merge_step(r);
            /* A long merge must not hold up an erasure. */
            if (!r->stopping && clock_ms(CLOCK_MONOTONIC) >= r->erase_at_ms) erase_step(r);
        } else if (clock_ms(CLOCK_MONOTONIC) >= r->erase_at_ms) {
            erase_step(r);
        } else if (r->rewrite_requested) {
            rewrite_step(r);
        } else if (pausing || r->erase_at_ms != UINT64_MAX) {
            uint64_t ms = pausing && at_ms < r->erase_at_ms ? at_ms : r->erase_at_ms;
            struct timespec at = {(time_t)(ms / 1000), (long)(ms % 1000) * 1000000};
            (void)pthread_cond_timedwait(&r->wake, &r->lock, &at);
        } else {
            (void)pthread_cond_wait(&r->wake, &r->lock);
        }
    }
    pthread_mutex_unlock(&r->lock);
    return NULL;
}

static void reclaim_free(struct rocks_reclaim *r)
{
    rocks_long_merges_deinit(&r->long_merges);
    pthread_cond_destroy(&r->wake);
    pthread_mutex_destroy(&r->lock);
    mem_free(r);
}

struct rocks_reclaim *rocks_reclaim_start(const struct rocks_reclaim_options *options)
{
    struct rocks_reclaim *r = mem_alloc(sizeof *r);
    *r = (struct rocks_reclaim){.options = *options,
                                .merge_requested = true,
                                .purge_requested = true,
                                .rewrite_requested = true,
                                .survey_requested = true,
                                .ingested_ms = clock_ms(CLOCK_MONOTONIC),
                                .erase_at_ms = UINT64_MAX,
                                .stats.live_bytes = UINT64_MAX};
    pthread_condattr_t monotonic;
    pthread_condattr_init(&monotonic);
    pthread_condattr_setclock(&monotonic, CLOCK_MONOTONIC);
    pthread_cond_init(&r->wake, &monotonic);
    pthread_condattr_destroy(&monotonic);
    pthread_mutex_init(&r->lock, NULL);
    prng_init(&r->random, 1);
    int error = pthread_create(&r->thread, NULL, thread_run, r);
    if (!error) return r;
    reclaim_free(r);
    errno = error;
    return NULL;
}

void rocks_reclaim_stop(struct rocks_reclaim *r)
{
    if (!r) return;
    pthread_mutex_lock(&r->lock);
    r->stopping = true;
    pthread_cond_signal(&r->wake);
    pthread_mutex_unlock(&r->lock);
    pthread_join(r->thread, NULL);
    reclaim_free(r);
}

void rocks_reclaim_note_ingest(struct rocks_reclaim *r)
{
    if (!r) return;
    uint64_t debt_bytes = merge_debt(r);
    pthread_mutex_lock(&r->lock);
    r->stats.debt_bytes = debt_bytes;
    r->ingested_ms = clock_ms(CLOCK_MONOTONIC);
    r->merge_requested = r->survey_requested = r->rewrite_requested = true;
    pthread_cond_signal(&r->wake);
    pthread_mutex_unlock(&r->lock);
}

void rocks_reclaim_note_garbage(struct rocks_reclaim *r)
{
    if (!r) return;
    pthread_mutex_lock(&r->lock);
    r->purge_requested = r->survey_requested = true;
    pthread_cond_signal(&r->wake);
    pthread_mutex_unlock(&r->lock);
}

void rocks_reclaim_note_erasure(struct rocks_reclaim *r)
{
    if (!r) return;
    pthread_mutex_lock(&r->lock);
    r->erase_at_ms = 0;
    pthread_cond_signal(&r->wake);
    pthread_mutex_unlock(&r->lock);
}

void rocks_reclaim_note_full_disk(struct rocks_reclaim *r)
{
    if (!r) return;
    pthread_mutex_lock(&r->lock);
    r->disk_full = r->survey_requested = true;
    pthread_cond_signal(&r->wake);
    pthread_mutex_unlock(&r->lock);
}

void rocks_reclaim_note_snapshot_released(struct rocks_reclaim *r)
{
    if (!r) return;
    pthread_mutex_lock(&r->lock);
    r->released = true;
    if (r->await_snapshot) {
        r->survey_requested = true;
        pthread_cond_signal(&r->wake);
    }
    pthread_mutex_unlock(&r->lock);
}

struct rocks_reclaim_stats rocks_reclaim_stats(struct rocks_reclaim *r)
{
    if (!r) return (struct rocks_reclaim_stats){.live_bytes = UINT64_MAX};
    pthread_mutex_lock(&r->lock);
    struct rocks_reclaim_stats stats = r->stats;
    pthread_mutex_unlock(&r->lock);
    return stats;
}
