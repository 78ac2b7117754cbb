#include "base/shared_buf.h"
#include "base/assert.h"
#include "base/mem.h"

struct shared_buf *shared_buf_alloc(size_t size)
{
    ASSERT(size <= UINT32_MAX);
    struct shared_buf *v = mem_alloc(sizeof *v + size);
    *v = (struct shared_buf){.refs = 1, .size = (uint32_t)size, .data = (uint8_t *)(v + 1)};
    return v;
}

struct shared_buf *shared_buf_copy(struct bytes s)
{
    struct shared_buf *v = shared_buf_alloc(s.size);
    if (s.size) memcpy(v->data, s.data, s.size);
    return v;
}

struct shared_buf *shared_buf_take(struct buf *b)
{
    struct shared_buf *v = shared_buf_alloc(0);
    ASSERT(b->size <= UINT32_MAX);
    v->size = (uint32_t)b->size;
    if (b->capacity > b->size + b->size / 8) b->data = mem_realloc(b->data, b->size);
    v->data = v->memory = b->data;
    *b = (struct buf){0};
    return v;
}

struct shared_buf *shared_buf_slice(struct shared_buf *parent, struct bytes s)
{
    struct shared_buf *v = shared_buf_alloc(0);
    ASSERT(s.data >= parent->data && s.data + s.size <= parent->data + parent->size);
    v->size = (uint32_t)s.size;
    v->data = parent->data + (s.data - parent->data);
    v->parent = shared_buf_retain(parent);
    return v;
}

struct shared_buf *shared_buf_retain(struct shared_buf *v)
{
    v->refs++;
    return v;
}

void shared_buf_release(struct shared_buf *v)
{
    if (!v || --v->refs) return;
    shared_buf_release(v->parent);
    mem_free(v->memory);
    mem_free(v);
}
