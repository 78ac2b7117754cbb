#include "store/rocks_reclaim.h"
#include "base/mem.h"
#include "base/mutant.h"
#include "base/prng.h"
#include "store/rocks_merge.h"

#include <errno.h>
#include <pthread.h>
#include <time.h>

#define REGION_BYTES (1ull << 30)
/* Maximum size of a sampled window on disk, unless it cannot be divided further. */
#define WINDOW_BYTES    (96u << 10)
#define WINDOWS         48 /* Windows sampled per region. */
#define WINDOW_VERSIONS 8192
#define GARBAGE_MIN     (1u << 20) /* Fewer bytes of garbage are not worth a compaction. */
#define GARBAGE_BUSY    0.5
#define GARBAGE_QUIET   0.1
#define QUIET_PAUSES    5
#define PAUSE_FACTOR    30 /* A pause is extended by this multiple of the survey's CPU time. */
#define SPAN_KEY_BYTES  32
#define FORCE_OPTIMIZED 3 /* rocksdb::BottommostLevelCompaction::kForceOptimized */

struct rocks_reclaim {
    struct rocks_reclaim_options options;
    pthread_t thread;
    struct prng random; /* Used only by the background thread. */

    pthread_mutex_t lock; /* Protects the fields below. */
    pthread_cond_t wake;
    bool stopping;
    bool merge_requested;   /* Level 0 may have enough files for a merge. */
    bool merge_postponed;   /* The last merge could not run, and must be tried again. */
    bool encrypt_requested; /* The store may have unencrypted files to rewrite. */
    bool encrypt_postponed; /* The last rewrite could not run, and must be tried again. */
    bool survey_requested;  /* Another survey may find garbage to compact. */
    bool await_snapshot;    /* Releasing a snapshot should request a survey. */
    bool released;          /* A snapshot was released since the survey began. */
    uint64_t ingested_ms;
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

/* ---- spans: the keys whose first `bits` bits are those of `lo` ---- */

struct span {
    uint8_t lo[SPAN_KEY_BYTES], hi[SPAN_KEY_BYTES];
    unsigned bits;
    uint64_t bytes; /* Size on disk. */
};

static struct bytes span_key(const uint8_t *key)
{
    return bytes_of(key, SPAN_KEY_BYTES);
}

/* Returns false if the span cannot be halved any more. */
static bool span_halve(rocksdb_t *db, const struct span *whole, struct span half[2])
{
    if (whole->bits == 8 * SPAN_KEY_BYTES) return false;
    half[0] = half[1] = *whole;
    half[1].lo[whole->bits / 8] |= (uint8_t)(0x80 >> whole->bits % 8);
    memcpy(half[0].hi, half[1].lo, SPAN_KEY_BYTES);
    half[0].bits = half[1].bits = whole->bits + 1;
    uint64_t left = rocks_range_bytes(db, span_key(half[0].lo), span_key(half[0].hi));
    half[0].bytes = left < whole->bytes ? left : whole->bytes;
    half[1].bytes = whole->bytes - half[0].bytes;
    return true;
}

/* ---- sampling ---- */

struct sample {
    double windows;      /* Weighted count of the windows that had keys. */
    double live, pinned; /* Weighted sums of the windows' live and pinned fractions. */
    bool failed;
};

static void sample_window(struct rocks_reclaim *r, const struct span *window, unsigned weight,
                          struct sample *sample)
{
    struct rocks_versions found;
    /* A window that is larger than intended may consist of very large rows. */
    size_t most = window->bytes > 16 * WINDOW_BYTES ? 4 : WINDOW_VERSIONS;
    if (!rocks_fs_versions(r->options.db, window->lo, window->hi, SPAN_KEY_BYTES, most, &found))
        sample->failed = true;
    if (sample->failed || !found.bytes) return;
    sample->windows += weight;
    sample->live += weight * (double)found.live_bytes / (double)found.bytes;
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
    uint64_t live_bytes, cpu_ms;
    bool again, pinned, failed;
};

static bool is_stopping(struct rocks_reclaim *r)
{
    pthread_mutex_lock(&r->lock);
    bool stopping = r->stopping;
    pthread_mutex_unlock(&r->lock);
    return stopping;
}

static void compact_by_level(struct rocks_reclaim *r, const struct span *region)
{
    rocksdb_compactoptions_t *o = rocksdb_compactoptions_create();
    rocksdb_compactoptions_set_exclusive_manual_compaction(o, 0);
    /* Otherwise a file that moves to the last level unchanged keeps its deletions. */
    rocksdb_compactoptions_set_bottommost_level_compaction(o, FORCE_OPTIMIZED);
    rocksdb_compact_range_opt(r->options.db, o, (const char *)region->lo, SPAN_KEY_BYTES,
                              (const char *)region->hi, SPAN_KEY_BYTES);
    rocksdb_compactoptions_destroy(o);
}

/* A compaction by level copies the deletions once for each level, for which a full disk may have no
 * space. Returns false if it must be repeated. */
static bool compact(struct rocks_reclaim *r, const struct span *region)
{
    if (region->bits || r->options.budget(r->options.ctx) >= region->bytes)
        compact_by_level(r, region);
    else if (!rocks_merge_all(r->options.db))
        return false;
    pthread_mutex_lock(&r->lock);
    r->stats.compactions++;
    pthread_mutex_unlock(&r->lock);
    return true;
}

static void survey_region(struct rocks_reclaim *r, const struct span *region, struct survey *s)
{
    struct sample sample = {0};
    sample_span(r, region, WINDOWS, &sample);
    s->failed |= sample.failed; /* The scrubber finds and reports the damage. */
    if (sample.failed) return;

    double bytes = (double)region->bytes;
    double live = sample.windows ? bytes * sample.live / sample.windows : bytes;
    double pinned = sample.windows ? bytes * sample.pinned / sample.windows : 0;
    double rewritten = bytes > (double)s->least_rewritten ? bytes : (double)s->least_rewritten;
    double enough = s->share * rewritten > GARBAGE_MIN ? s->share * rewritten : GARBAGE_MIN;
    s->live_bytes += (uint64_t)live;
    if (MUTANT(reclaim_ignores_snapshots)) pinned = 0;
    if (bytes - live < enough) return;
    if (bytes - live - pinned < enough)
        s->pinned = true;
    else if ((double)r->options.budget(r->options.ctx) < live + pinned + (rewritten - bytes))
        s->again = true;
    else
        s->again |= !compact(r, region);
}

static void survey_span(struct rocks_reclaim *r, const struct span *span, struct survey *s)
{
    struct span half[2];
    if (!span->bytes || s->failed || is_stopping(r)) return;
    if (span->bytes <= REGION_BYTES || !span_halve(r->options.db, span, half))
        return survey_region(r, span, s);
    survey_span(r, &half[0], s);
    survey_span(r, &half[1], s);
}

static struct survey survey_run(struct rocks_reclaim *r, bool quiet)
{
    uint64_t began_ms = clock_ms(CLOCK_THREAD_CPUTIME_ID);
    struct span all = {0};
    memset(all.hi, 0xff, sizeof all.hi);
    all.bytes = rocks_range_bytes(r->options.db, span_key(all.lo), span_key(all.hi));
    struct survey s = {.share = quiet ? GARBAGE_QUIET : GARBAGE_BUSY,
                       .least_rewritten =
                           all.bytes < REGION_BYTES / 2 ? all.bytes : REGION_BYTES / 2,
                       .again = !quiet};
    survey_span(r, &all, &s);
    s.cpu_ms = clock_ms(CLOCK_THREAD_CPUTIME_ID) - began_ms;
    return s;
}

/* ---- the thread ---- */

/* Merges the upper levels if level 0 is full. Called with the lock held, and releases it
 * meanwhile. */
static void merge_step(struct rocks_reclaim *r)
{
    r->merge_requested = false;
    pthread_mutex_unlock(&r->lock);
    enum rocks_merge_result result =
        rocks_merge_run(r->options.db, r->options.budget(r->options.ctx));
    pthread_mutex_lock(&r->lock);
    r->stats.merges += result == ROCKS_MERGE_DONE;
    r->merge_requested |= result == ROCKS_MERGE_DONE; /* Level 0 may still be full. */
    r->merge_postponed = result == ROCKS_MERGE_POSTPONED;
}

/* Rewrites one unencrypted file. Called with the lock held, and releases it meanwhile. */
static void encrypt_step(struct rocks_reclaim *r)
{
    pthread_mutex_unlock(&r->lock);
    enum rocks_merge_result result =
        rocks_merge_encrypt_file(r->options.db, r->options.fs, r->options.budget(r->options.ctx));
    pthread_mutex_lock(&r->lock);
    r->encrypt_requested = result == ROCKS_MERGE_DONE;
    r->encrypt_postponed = result == ROCKS_MERGE_POSTPONED;
}

/* Runs one survey, and returns the pause before the next. Called with the lock held, and releases
 * it meanwhile. */
static uint64_t survey_step(struct rocks_reclaim *r)
{
    uint64_t pause_ms = r->options.pause_ms;
    bool quiet = clock_ms(CLOCK_MONOTONIC) - r->ingested_ms >= QUIET_PAUSES * pause_ms;
    r->survey_requested = false;
    r->await_snapshot = r->released = false;
    pthread_mutex_unlock(&r->lock);
    struct survey s = survey_run(r, quiet);
    /* A merge would only fail on the same damage as the survey. */
    bool merged =
        quiet && !s.failed && rocks_merge_idle(r->options.db, r->options.budget(r->options.ctx));
    pthread_mutex_lock(&r->lock);
    r->stats.merges += merged;
    r->survey_requested |= s.again || (s.pinned && r->released);
    r->await_snapshot = s.pinned;
    r->stats.surveys++;
    if (!s.failed) r->stats.live_bytes = s.live_bytes;
    return pause_ms + PAUSE_FACTOR * s.cpu_ms;
}

/* Merges and surveys share this thread, so that they never count on the same free disk space. A
 * merge starts right after a flush. Surveys and postponed merges wait for the end of a pause.
 * Encryption uses the remaining time. */
static void *thread_run(void *ctx)
{
    struct rocks_reclaim *r = ctx;
    uint64_t at_ms = clock_ms(CLOCK_MONOTONIC) + r->options.pause_ms;
    pthread_mutex_lock(&r->lock);
    while (!r->stopping) {
        bool pausing = clock_ms(CLOCK_MONOTONIC) < at_ms;
        if (!pausing && (r->survey_requested || r->merge_postponed || r->encrypt_postponed)) {
            r->encrypt_requested |= r->encrypt_postponed;
            r->merge_requested |= r->merge_postponed;
            uint64_t pause_ms = r->survey_requested ? survey_step(r) : r->options.pause_ms;
            at_ms = clock_ms(CLOCK_MONOTONIC) + pause_ms;
            if (r->merge_requested) merge_step(r);
        } else if (r->merge_requested) {
            merge_step(r);
        } else if (r->encrypt_requested) {
            encrypt_step(r);
        } else if (pausing) {
            struct timespec at = {(time_t)(at_ms / 1000), (long)(at_ms % 1000) * 1000000};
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
    pthread_cond_destroy(&r->wake);
    pthread_mutex_destroy(&r->lock);
    mem_free(r);
}

struct rocks_reclaim *rocks_reclaim_start(const struct rocks_reclaim_options *options)
{
    struct rocks_reclaim *r = mem_alloc(sizeof *r);
    *r = (struct rocks_reclaim){.options = *options,
                                .merge_requested = true,
                                .encrypt_requested =
                                    options->fs && rocks_fs_plain_bytes(options->fs),
                                .survey_requested = true,
                                .ingested_ms = clock_ms(CLOCK_MONOTONIC),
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
    rocksdb_disable_manual_compaction(r->options.db);
    pthread_join(r->thread, NULL);
    reclaim_free(r);
}

void rocks_reclaim_note_ingest(struct rocks_reclaim *r)
{
    if (!r) return;
    pthread_mutex_lock(&r->lock);
    r->ingested_ms = clock_ms(CLOCK_MONOTONIC);
    r->merge_requested = r->survey_requested = true;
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
