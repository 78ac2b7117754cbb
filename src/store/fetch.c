#include "store/fetch.h"

#include "base/hash.h"
#include "base/list.h"
#include "base/map.h"
#include "base/mem.h"
#include "store/cache.h"

#define JOB_ROWS_MAX      8
#define PLACEHOLDER_BYTES 128 /* The memory that a queued row needs besides its key. */
/* The fractions of the cache for the placeholders of all rows, for those of hints, and for the
 * loaded values. */
#define RESERVED_DIVISOR 8
#define HINTS_DIVISOR    32
#define VALUES_DIVISOR   4
/* About 3,000 keys. This bounds the time for which hints can delay other reads. */
#define HINTS_BYTES_MAX  (512u << 10)
#define VALUES_BYTES_MAX (64u << 20)

struct row {
    struct buf key, value;
    uint64_t reservation; /* 0 if the value is not kept */
    bool hint;
    enum engine_result result;
};

struct job {
    struct io_work work;
    struct list link;
    struct fetch_batch *batch;
    size_t value_bytes; /* its part of fetch_state.value_bytes */
    uint32_t count;
    struct row row[JOB_ROWS_MAX];
};

struct fetch_batch {
    /* Pool threads read these three fields. */
    struct engine *engine;
    struct fetch_state *state;
    size_t value_bytes_max;

    struct io *io;
    struct value_cache *cache;
    void (*done)(void *ctx);
    void *ctx;
    struct map seen;  /* hashes of the keys, because a pipeline may repeat a key */
    struct buf queue; /* from queue_at: reservation:8, hint:1, key (blob) */
    size_t queue_at, queued;
    struct list jobs;
    uint32_t job_count;
    size_t reserved_bytes, value_bytes; /* its parts of those in `state` */
};

static size_t cache_share(const struct value_cache *c, size_t divisor, size_t bytes_max)
{
    size_t bytes = cache_capacity(c) / divisor;
    return bytes < bytes_max ? bytes : bytes_max;
}

void fetch_note_cache_limit(struct fetch_state *s, size_t cache_bytes)
{
    atomic_store(&s->large_bytes_max, cache_bytes / VALUES_DIVISOR);
}

/* The first value is always kept, so that reads make progress. */
bool fetch_hold_value(struct fetch_state *s, struct buf *value)
{
    if (value->size <= FETCH_LARGE_BYTES) return true;
    if (atomic_fetch_add(&s->large_bytes, value->size) <= atomic_load(&s->large_bytes_max))
        return true;
    fetch_release_value(s, value);
    return false;
}

void fetch_release_value(struct fetch_state *s, struct buf *value)
{
    if (value->size > FETCH_LARGE_BYTES) atomic_fetch_sub(&s->large_bytes, value->size);
    buf_deinit(value);
}

struct fetch_batch *fetch_batch_new(struct io *io, struct engine *engine, struct value_cache *cache,
                                    void (*done)(void *ctx), void *ctx)
{
    struct fetch_batch *b = mem_alloc(sizeof *b);
    *b = (struct fetch_batch){.engine = engine,
                              .state = cache_fetch_state(cache),
                              .value_bytes_max =
                                  cache_share(cache, VALUES_DIVISOR, VALUES_BYTES_MAX),
                              .io = io,
                              .cache = cache,
                              .done = done,
                              .ctx = ctx};
    list_init(&b->jobs);
    return b;
}

static void job_free(struct job *j)
{
    struct fetch_batch *b = j->batch;
    for (uint32_t i = 0; i < j->count; i++) {
        buf_deinit(&j->row[i].key);
        fetch_release_value(b->state, &j->row[i].value);
    }
    b->value_bytes += j->value_bytes;
    b->job_count--;
    b->state->jobs--;
    list_remove(&j->link);
    mem_free(j);
}

void fetch_batch_free(struct fetch_batch *b)
{
    if (!b) return;
    for (struct list *l; (l = list_pop(&b->jobs));) job_free(LIST_OF(l, struct job, link));
    b->state->reserved_bytes -= b->reserved_bytes;
    atomic_fetch_sub(&b->state->value_bytes, b->value_bytes);
    map_deinit(&b->seen);
    buf_deinit(&b->queue);
    mem_free(b);
}

static bool has_room_for_values(const struct fetch_batch *b)
{
    return atomic_load(&b->state->value_bytes) < b->value_bytes_max;
}

bool fetch_batch_add(struct fetch_batch *b, struct bytes key, bool hint)
{
    size_t bytes_max = hint ? cache_share(b->cache, HINTS_DIVISOR, HINTS_BYTES_MAX)
                            : cache_share(b->cache, RESERVED_DIVISOR, SIZE_MAX);
    bool keeps = b->state->reserved_bytes < bytes_max && has_room_for_values(b);
    if (hint && !keeps) return false;
    uint64_t hash = hash64_keyed(key, 0), reservation = 0;
    if (map_get(&b->seen, hash)) return true;
    if (keeps) {
        reservation = cache_reserve(b->cache, key);
        if (!reservation) return true; /* It is cached already. */
        b->reserved_bytes += key.size + PLACEHOLDER_BYTES;
        b->state->reserved_bytes += key.size + PLACEHOLDER_BYTES;
    }
    map_put(&b->seen, hash, b);
    buf_u64(&b->queue, reservation);
    buf_u8(&b->queue, hint);
    buf_blob(&b->queue, key);
    b->queued++;
    return true;
}

/* Runs on a pool thread. Sizes are unknown before the read, so each thread may exceed the limit on
 * values by one row, unless that is large. */
static void job_run(void *ctx)
{
    struct job *j = ctx;
    const struct fetch_batch *b = j->batch;
    engine_count_rows(b->engine, true);
    for (struct row *r = j->row; r < j->row + j->count; r++) {
        if (!has_room_for_values(b)) r->reservation = 0;
        if (!r->reservation && r->hint) continue;
        r->result = engine_get(b->engine, buf_bytes(&r->key), true, &r->value);
        if (!r->reservation) buf_deinit(&r->value);
        if (!fetch_hold_value(b->state, &r->value)) r->reservation = 0;
        j->value_bytes += r->value.size;
        atomic_fetch_add(&b->state->value_bytes, r->value.size);
    }
    engine_count_rows(b->engine, false);
}

static void job_done(void *ctx)
{
    struct job *j = ctx;
    struct fetch_batch *b = j->batch;
    for (const struct row *r = j->row; r < j->row + j->count; r++) {
        if (!r->reservation || r->result == ENGINE_E_IO) continue;
        struct bytes key = buf_bytes(&r->key);
        uint64_t reservation = r->reservation;
        cache_fill_reserved(b->cache, reservation, key, buf_bytes(&r->value),
                            r->result != ENGINE_FOUND);
    }
    job_free(j);
    fetch_batch_submit(b);
    if (fetch_batch_is_idle(b)) b->done(b->ctx);
}

/* Spreads the queued rows over the idle threads. If there are none, larger jobs cost less. */
static uint32_t rows_per_job(const struct fetch_batch *b)
{
    size_t idle = b->state->jobs < IO_READ_THREADS_MAX ? IO_READ_THREADS_MAX - b->state->jobs : 1;
    size_t rows = (b->queued + idle - 1) / idle;
    return rows < JOB_ROWS_MAX ? (uint32_t)rows : JOB_ROWS_MAX;
}

/* A large batch submits its jobs gradually, so that other reads do not queue behind all of them. */
void fetch_batch_submit(struct fetch_batch *b)
{
    while (b->queued && b->job_count < IO_READ_THREADS_MAX) {
        struct reader in = reader_of(buf_bytes(&b->queue));
        (void)reader_take(&in, b->queue_at);
        struct job *j = mem_zalloc(sizeof *j);
        j->batch = b;
        j->count = rows_per_job(b);
        for (struct row *r = j->row; r < j->row + j->count; r++) {
            r->reservation = reader_u64(&in);
            r->hint = reader_u8(&in);
            r->key = buf_copy(reader_blob(&in));
        }
        b->queue_at = b->queue.size - reader_remaining(&in);
        b->queued -= j->count;
        b->job_count++;
        b->state->jobs++;
        list_push(&b->jobs, &j->link);
        j->work = (struct io_work){job_run, job_done, j, .read = true};
        io_work(b->io, &j->work);
    }
}

bool fetch_batch_is_idle(const struct fetch_batch *b)
{
    return b->job_count == 0;
}
