/* Bytes that many hold and nobody changes: an entry's value while paxos, the log, a peer's
 * connection or the frame that brought it need it. It is freed with its last holder. Threading: the
 * reactor's. */
#ifndef SYNOD_NODE_WIRE_SHARED_BUF_H
#define SYNOD_NODE_WIRE_SHARED_BUF_H

#include "base/buf.h"

struct value {
    uint32_t refs, size;
    uint8_t *data;
    void *memory;        /* freed with it; NULL: data lies behind this struct, or in `whole` */
    struct value *whole; /* held, for data is a part of it */
};

struct value *value_new(struct bytes s);                       /* a copy */
struct value *value_room(size_t size);                         /* not written yet */
struct value *value_take(struct buf *b);                       /* b's memory; b is empty then */
struct value *value_part(struct value *whole, struct bytes s); /* s lies in it */
struct value *value_keep(struct value *v);                     /* one more holder */
void value_release(struct value *v);                           /* NULL is fine */

static inline struct bytes value_bytes(void *handle)
{
    struct value *v = handle;
    return v ? bytes_of(v->data, v->size) : (struct bytes){0};
}

#endif
