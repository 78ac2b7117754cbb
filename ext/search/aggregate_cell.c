#include "ext/search/aggregate_cell.h"

#include "base/mem.h"
#include "ext/search/term.h"

#include <math.h>

#define CHUNK_BYTES (8u << 10)
#define SIGN_BIT    (UINT64_C(1) << 63)

bool cell_to_number(struct cell c, double *out)
{
    *out = c.type == CELL_NUMBER ? c.number : 0;
    if (c.type != CELL_STRING) return c.type == CELL_NUMBER;
    return !c.bytes.size || term_parse_number(c.bytes, out);
}

bool cell_reserve(struct view *v, struct buf *out, size_t size)
{
    if (!view_work(v, 10 + size / 2)) return false;
    if (out->capacity - out->size >= size) return true;
    if (!view_allocates(v, out->size + 2 * size)) return false;
    buf_reserve(out, size);
    return true;
}

void cell_put_blob(struct view *v, struct buf *out, struct bytes blob)
{
    if (cell_reserve(v, out, blob.size + 10)) buf_blob(out, blob);
}

/* Appends eight bytes that sort like the number. There is one zero, and one NaN after infinity. */
static void put_number(struct buf *out, double number)
{
    uint64_t bits = 0;
    if (number != 0) memcpy(&bits, &number, sizeof bits);
    be64_put(buf_reserve(out, 8), isnan(number)     ? UINT64_MAX
                                  : bits & SIGN_BIT ? ~bits
                                                    : bits | SIGN_BIT);
    out->size += 8;
}

void cell_put(struct view *v, struct buf *out, struct cell c)
{
    if (!cell_reserve(v, out, c.bytes.size + 11)) return;
    buf_u8(out, c.type);
    if (c.type == CELL_NUMBER) put_number(out, c.number);
    if (c.type >= CELL_STRING) buf_blob(out, c.bytes);
}

static struct cell get(struct reader *r, enum cell_type type_max)
{
    struct cell c = {.type = (uint8_t)reader_bounded(r, type_max)};
    if (c.type >= CELL_STRING) c.bytes = reader_blob(r);
    struct bytes number = reader_take(r, c.type == CELL_NUMBER ? 8 : 0);
    if (number.size) {
        uint64_t bits = be64_get(number.data);
        bits = bits & SIGN_BIT ? bits ^ SIGN_BIT : ~bits;
        memcpy(&c.number, &bits, sizeof bits);
    }
    return c;
}

bool cell_next(struct reader *items, struct cell *out)
{
    if (!reader_remaining(items)) return false;
    *out = get(items, CELL_STRING);
    return !items->bad;
}

struct cell cell_get(struct reader *r)
{
    struct cell c = get(r, CELL_LIST), item;
    struct reader items = reader_of(c.bytes);
    while (c.type == CELL_LIST && cell_next(&items, &item)) continue;
    r->bad |= items.bad;
    return c;
}

void cell_put_order(struct view *v, struct buf *out, struct cell c, bool descending)
{
    if (!view_work(v, 2 * c.bytes.size) || !cell_reserve(v, out, 2 * c.bytes.size + 9)) return;
    size_t start = out->size;
    buf_u8(out, c.type <= CELL_NULL ? 0xff : c.type);
    if (c.type <= CELL_NULL) return;
    if (c.type == CELL_NUMBER) put_number(out, c.number);
    for (size_t i = 0; i < c.bytes.size; i++) {
        buf_u8(out, c.bytes.data[i]);
        if (!c.bytes.data[i]) buf_u8(out, 1);
    }
    if (c.type >= CELL_STRING) buf_u16(out, 0);
    for (size_t i = start; descending && i < out->size; i++) out->data[i] ^= 0xff;
}

struct cell_chunk {
    struct cell_chunk *previous;
    size_t used, capacity;
    uint8_t data[];
};

void *cell_arena_alloc(struct cell_arena *a, size_t size)
{
    size = (size + 7) & ~(size_t)7;
    if (!view_work(a->view, 10 + size / 2)) return NULL;
    if (!a->chunk || a->chunk->capacity - a->chunk->used < size) {
        size_t capacity = size > CHUNK_BYTES ? size : CHUNK_BYTES;
        if (!view_allocates(a->view, capacity)) return NULL;
        struct cell_chunk *chunk = mem_alloc(sizeof *chunk + capacity);
        *chunk = (struct cell_chunk){a->chunk, 0, capacity};
        a->chunk = chunk;
    }
    a->chunk->used += size;
    return memset(a->chunk->data + a->chunk->used - size, 0, size);
}

bool cell_arena_copy(struct cell_arena *a, struct bytes from, struct bytes *to)
{
    uint8_t *copy = cell_arena_alloc(a, from.size);
    if (!copy) return false;
    if (from.size) memcpy(copy, from.data, from.size);
    *to = bytes_of(copy, from.size);
    return true;
}

static void drop_chunk(struct cell_arena *a)
{
    struct cell_chunk *chunk = a->chunk;
    a->chunk = chunk->previous;
    mem_free(chunk);
}

void cell_arena_clear(struct cell_arena *a)
{
    while (a->chunk && a->chunk->previous) {
        view_frees(a->view, a->chunk->capacity);
        drop_chunk(a);
    }
    if (a->chunk) a->chunk->used = 0;
}

void cell_arena_deinit(struct cell_arena *a)
{
    while (a->chunk) drop_chunk(a);
}
