/* An immutable, reference-counted byte buffer. It lets Paxos, the WAL, peer connections and a
 * received frame share one copy of a log entry's value, and subscribers one copy of a message. Each
 * constructor returns one reference. Threading: event loop only. */
#ifndef SYNOD_BASE_SHARED_BUF_H
#define SYNOD_BASE_SHARED_BUF_H

#include "base/buf.h"

struct shared_buf {
    uint32_t refs, size;
    uint8_t *data;
    void *memory; /* freed with the buffer; NULL: data follows this struct or is in `parent` */
    struct shared_buf *parent; /* retained, because `data` points into it */
};

struct shared_buf *shared_buf_copy(struct bytes s);
struct shared_buf *shared_buf_alloc(size_t size);  /* the caller fills in the bytes */
struct shared_buf *shared_buf_take(struct buf *b); /* takes b's memory and empties b */
/* Creates a reference-counted buffer for the byte range `s` of the buffer `parent`, without
 * copying. The range must lie within the parent. */
struct shared_buf *shared_buf_slice(struct shared_buf *parent, struct bytes s);
struct shared_buf *shared_buf_retain(struct shared_buf *v); /* adds a reference */
void shared_buf_release(struct shared_buf *v);              /* accepts NULL */

static inline struct bytes shared_buf_bytes(void *handle)
{
    struct shared_buf *v = handle;
    return v ? bytes_of(v->data, v->size) : (struct bytes){0};
}

#endif
