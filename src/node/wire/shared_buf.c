#include "node/wire/shared_buf.h"
#include "base/assert.h"
#include "base/mem.h"

struct value *value_room(size_t size)
{
    ASSERT(size <= UINT32_MAX);
    struct value *v = mem_alloc(sizeof *v + size);
    *v = (struct value){.refs = 1, .size = (uint32_t)size, .data = (uint8_t *)(v + 1)};
    return v;
}

struct value *value_new(struct bytes s)
{
    struct value *v = value_room(s.size);
    if (s.size) memcpy(v->data, s.data, s.size);
    return v;
}

struct value *value_take(struct buf *b)
{
    struct value *v = value_room(0);
    ASSERT(b->size <= UINT32_MAX);
    v->size = (uint32_t)b->size;
    if (b->capacity > b->size + b->size / 8) b->data = mem_realloc(b->data, b->size);
    v->data = v->memory = b->data;
    *b = (struct buf){0};
    return v;
}

struct value *value_part(struct value *whole, struct bytes s)
{
    struct value *v = value_room(0);
    ASSERT(s.data >= whole->data && s.data + s.size <= whole->data + whole->size);
    v->size = (uint32_t)s.size;
    v->data = whole->data + (s.data - whole->data);
    v->whole = value_keep(whole);
    return v;
}

struct value *value_keep(struct value *v)
{
    v->refs++;
    return v;
}

void value_release(struct value *v)
{
    if (!v || --v->refs) return;
    value_release(v->whole);
    mem_free(v->memory);
    mem_free(v);
}
