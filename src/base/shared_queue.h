/* A FIFO queue of bytes in which some runs are references to shared buffers. It lets thousands of
 * connections wait for one message without a copy for each. {0} is a valid empty queue.
 *
 * Threading: event loop only, as for struct shared_buf. */
#ifndef SYNOD_BASE_SHARED_QUEUE_H
#define SYNOD_BASE_SHARED_QUEUE_H

#include "base/shared_buf.h"

struct shared_queue {
    struct buf own; /* the bytes that are not shared; appending here appends to the queue */
    /* The other fields are private. */
    size_t own_at;      /* bytes of `own` that were taken */
    uint64_t own_taken; /* the same since the queue was created */
    struct buf parts;   /* the references, of which the first `parts_at` bytes are used up */
    size_t parts_at;
    size_t shared_at;    /* bytes of the first reference that were taken */
    size_t shared_bytes; /* bytes of all references that were not taken */
    size_t charged_bytes;
};

/* Frees the queue's memory and references, and leaves it empty. */
void shared_queue_deinit(struct shared_queue *q);
/* Appends the contents of `b`, and retains it until they are taken. */
void shared_queue_add(struct shared_queue *q, struct shared_buf *b);
/* Removes up to `bytes_max` bytes from the front, and appends a copy of them to `out`. */
void shared_queue_take(struct shared_queue *q, struct buf *out, size_t bytes_max);
/* Appends the contents of `from`, from which nothing was taken yet, and leaves it empty. */
void shared_queue_move(struct shared_queue *to, struct shared_queue *from);

static inline size_t shared_queue_size(const struct shared_queue *q)
{
    return q->own.size - q->own_at + q->shared_bytes;
}
/* Returns the memory for which the queue's owner is accountable, in bytes. The k-th holder of a
 * shared buffer is charged 1/k of it, so the charges of all holders cover the buffer. */
static inline size_t shared_queue_charge(const struct shared_queue *q)
{
    return q->own.size - q->own_at + q->charged_bytes;
}

#endif
