/* A queue of objects that threads download before a reader needs them, so that the reader does not
 * wait for one round trip per object. archive_get uses the queue in archive.prefetch.
 *
 * The reader must read the queued objects in the order of the queue. It may read other objects in
 * between. NULL is a queue that is always full, so callers need no second path for an archive
 * without parallel reads.
 *
 * Threading: a queue belongs to one thread, and owns the threads that download. */
#ifndef SYNOD_FEATURES_BACKUP_ARCHIVE_PREFETCH_H
#define SYNOD_FEATURES_BACKUP_ARCHIVE_PREFETCH_H

#include "features/backup/archive/plan.h"

#define PREFETCH_OBJECTS_MAX 128

/* Returns NULL if archive->parallel_reads is 0. */
struct prefetch *prefetch_new(const struct archive *archive);
/* Waits for the downloads that have begun. Accepts NULL. */
void prefetch_free(struct prefetch *q);
/* Queues an object. Returns false if the queue is full. */
bool prefetch_add(struct prefetch *q, const char *name, size_t size_max);
/* Returns false if `name` is not first in the queue. Otherwise waits for the download, and sets
 * *status, `out` and *error as object_store_get does. */
bool prefetch_take(struct prefetch *q, const char *name, enum object_status *status,
                   struct buf *out, struct object_error *error);

/* Fills archive->prefetch with the indexes from `number` to `last`. Call it before reading each of
 * them. *queued is the last one that was queued, and is 0 for a new queue. */
void prefetch_indexes(const struct archive *archive, uint64_t number, uint64_t last,
                      uint64_t *queued);

/* Call it after index *number was found missing. Advances *number to the last one of the missing
 * indexes that follow, up to `last`, and restarts archive->prefetch there. A stray object with a
 * high number leaves a hole that is too large to read through. */
enum archive_result prefetch_skip_missing(struct archive *archive, uint64_t *number, uint64_t last,
                                          uint64_t *queued, struct object_error *error);

/* Steps whose data objects are being downloaded. */
struct step_queue {
    struct archive archive; /* read the steps' objects through this */
    struct plan_step step[PREFETCH_OBJECTS_MAX];
    uint32_t first, count;
    uint64_t bytes, bytes_max;
};

/* The queue holds less than `bytes_max` plus one object. */
void step_queue_init(struct step_queue *q, const struct archive *archive, uint64_t bytes_max);
void step_queue_deinit(struct step_queue *q);
bool step_queue_is_full(const struct step_queue *q);
/* Takes ownership of the step. The queue must not be full. */
void step_queue_push(struct step_queue *q, struct plan_step step);
/* Returns false if the queue is empty. The caller reads the object before the next push. */
bool step_queue_pop(struct step_queue *q, struct plan_step *step);

#endif
