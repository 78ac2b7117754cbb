#include "features/backup/archive/prefetch.h"

#include "features/backup/archive/index.h"
#include "base/assert.h"
#include "base/mem.h"

#include <pthread.h>
#include <stdio.h>

/* A larger index is read when it is needed, so that a full queue of indexes has at most 8 MiB. */
#define INDEX_PREFETCH_BYTES_MAX (64u << 10)

struct download {
    char name[OBJECT_NAME_MAX];
    size_t size_max;
    bool done;
    enum object_status status;
    struct buf data;
    struct object_error error;
};

struct prefetch {
    struct object_store *store;
    pthread_t thread[PREFETCH_OBJECTS_MAX];
    uint32_t thread_count, threads_max;

    pthread_mutex_t mutex; /* protects the rest, except a download that is running */
    pthread_cond_t added, finished;
    bool closing;
    /* Counts of downloads: taken <= begun <= queued. Each count is also a position in the ring. */
    uint64_t taken, begun, queued;
    struct download ring[PREFETCH_OBJECTS_MAX];
};

static void *run_downloads(void *ctx)
{
    struct prefetch *q = ctx;
    pthread_mutex_lock(&q->mutex);
    while (!q->closing) {
        if (q->begun == q->queued) {
            pthread_cond_wait(&q->added, &q->mutex);
            continue;
        }
        struct download *d = &q->ring[q->begun++ % PREFETCH_OBJECTS_MAX];
        pthread_mutex_unlock(&q->mutex);
        d->status = object_store_get(q->store, d->name, d->size_max, &d->data, &d->error);
        pthread_mutex_lock(&q->mutex);
        d->done = true;
        pthread_cond_signal(&q->finished);
    }
    pthread_mutex_unlock(&q->mutex);
    return NULL;
}

struct prefetch *prefetch_new(const struct archive *archive)
{
    if (!archive->parallel_reads) return NULL;
    struct prefetch *q = mem_zalloc(sizeof *q);
    q->store = archive->store;
    q->threads_max = (uint32_t)u64_min(archive->parallel_reads, PREFETCH_OBJECTS_MAX);
    pthread_mutex_init(&q->mutex, NULL);
    pthread_cond_init(&q->added, NULL);
    pthread_cond_init(&q->finished, NULL);
    return q;
}

void prefetch_free(struct prefetch *q)
{
    if (!q) return;
    pthread_mutex_lock(&q->mutex);
    q->closing = true;
    pthread_cond_broadcast(&q->added);
    pthread_mutex_unlock(&q->mutex);
    for (uint32_t i = 0; i < q->thread_count; i++) pthread_join(q->thread[i], NULL);
    for (uint32_t i = 0; i < PREFETCH_OBJECTS_MAX; i++) buf_deinit(&q->ring[i].data);
    pthread_cond_destroy(&q->added);
    pthread_cond_destroy(&q->finished);
    pthread_mutex_destroy(&q->mutex);
    mem_free(q);
}

bool prefetch_add(struct prefetch *q, const char *name, size_t size_max)
{
    if (!q || q->queued - q->taken == PREFETCH_OBJECTS_MAX) return false;
    /* If the process may not have more threads, the reads are only slower. */
    if (q->thread_count < q->threads_max && q->thread_count <= q->queued - q->taken)
        q->thread_count += pthread_create(&q->thread[q->thread_count], NULL, run_downloads, q) == 0;
    if (!q->thread_count) return false;
    pthread_mutex_lock(&q->mutex);
    struct download *d = &q->ring[q->queued++ % PREFETCH_OBJECTS_MAX];
    *d = (struct download){.size_max = size_max};
    snprintf(d->name, sizeof d->name, "%s", name);
    pthread_cond_signal(&q->added);
    pthread_mutex_unlock(&q->mutex);
    return true;
}

bool prefetch_take(struct prefetch *q, const char *name, enum object_status *status,
                   struct buf *out, struct object_error *error)
{
    if (!q || q->taken == q->queued) return false;
    struct download *d = &q->ring[q->taken % PREFETCH_OBJECTS_MAX];
    if (strcmp(d->name, name) != 0) return false;
    pthread_mutex_lock(&q->mutex);
    while (!d->done) pthread_cond_wait(&q->finished, &q->mutex);
    q->taken++;
    pthread_mutex_unlock(&q->mutex);
    buf_deinit(out);
    *out = d->data;
    d->data = (struct buf){0};
    *status = d->status;
    if (d->status != OBJECT_DONE) *error = d->error;
    return true;
}

void prefetch_indexes(const struct archive *archive, uint64_t number, uint64_t last,
                      uint64_t *queued)
{
    char name[OBJECT_NAME_MAX];
    for (number = u64_max(number, *queued + 1); number <= last; *queued = number++) {
        archive_name(archive->cluster, FOLDER_INDEX, number, name);
        if (!prefetch_add(archive->prefetch, name, INDEX_PREFETCH_BYTES_MAX)) return;
    }
}

static bool note_previous(void *ctx, uint64_t number, const struct object_entry *entry)
{
    (void)entry;
    *(uint64_t *)ctx = u64_min(*(uint64_t *)ctx, number - 1);
    return false;
}

enum archive_result prefetch_skip_missing(struct archive *archive, uint64_t *number, uint64_t last,
                                          uint64_t *queued, struct object_error *error)
{
    enum archive_result result =
        archive_list(archive, FOLDER_INDEX, *number + 1, note_previous, &last, error);
    if (result != ARCHIVE_OK || last <= *number) return result;
    *number = last;
    *queued = 0;
    prefetch_free(archive->prefetch);
    archive->prefetch = prefetch_new(archive);
    return ARCHIVE_OK;
}

/* ---- steps ---- */

void step_queue_init(struct step_queue *q, const struct archive *archive, uint64_t bytes_max)
{
    *q = (struct step_queue){.archive = *archive, .bytes_max = bytes_max};
    q->archive.prefetch = prefetch_new(archive);
}

void step_queue_deinit(struct step_queue *q)
{
    prefetch_free(q->archive.prefetch);
    for (struct plan_step step; step_queue_pop(q, &step);) plan_step_deinit(&step);
}

bool step_queue_is_full(const struct step_queue *q)
{
    return q->count &&
           (!q->archive.prefetch || q->count == PREFETCH_OBJECTS_MAX || q->bytes >= q->bytes_max);
}

void step_queue_push(struct step_queue *q, struct plan_step step)
{
    char name[OBJECT_NAME_MAX];
    ASSERT(!step_queue_is_full(q));
    data_object_name(q->archive.cluster, &step.object, name);
    if (step.object.size) (void)prefetch_add(q->archive.prefetch, name, step.object.size);
    q->bytes += step.object.size;
    q->step[(q->first + q->count++) % PREFETCH_OBJECTS_MAX] = step;
}

bool step_queue_pop(struct step_queue *q, struct plan_step *step)
{
    if (!q->count) return false;
    *step = q->step[q->first];
    q->first = (q->first + 1) % PREFETCH_OBJECTS_MAX;
    q->count--;
    q->bytes -= step->object.size;
    return true;
}
