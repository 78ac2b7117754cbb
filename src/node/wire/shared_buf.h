/* Bytes that many hold and nobody changes: an entry's value while paxos, the log, a peer's
 * connection or the frame that brought it need it. It is freed with its last holder. Threading: the
 * reactor's. */
#ifndef SYNOD_NODE_WIRE_SHARED_BUF_H
#define SYNOD_NODE_WIRE_SHARED_BUF_H

#include "base/buf.h"

struct shared_buf {
    uint32_t refs, size;
    uint8_t *data;
    void *memory; /* freed with it; NULL: data lies behind this struct, or in `whole` */
    struct shared_buf *parent; /* held, for data is a part of it */
};

struct shared_buf *shared_buf_copy(struct bytes s); /* a copy */
struct shared_buf *shared_buf_alloc(size_t size);   /* not written yet */
struct shared_buf *shared_buf_take(struct buf *b);  /* b's memory; b is empty then */
struct shared_buf *shared_buf_slice(struct shared_buf *parent, struct bytes s); /* s lies in it */
struct shared_buf *shared_buf_retain(struct shared_buf *v); /* one more holder */
void shared_buf_release(struct shared_buf *v);              /* NULL is fine */

static inline struct bytes shared_buf_bytes(void *handle)
{
    struct shared_buf *v = handle;
    return v ? bytes_of(v->data, v->size) : (struct bytes){0};
}

#endif
