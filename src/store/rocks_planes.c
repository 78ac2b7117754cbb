#include "store/rocks_planes.h"

#include "base/array.h"
#include "base/assert.h"

#include <stdlib.h>

#define SYSTEM_PREFIX BYTES("\xff\xff")

static struct rocks_bound bound_of(uint8_t plane, struct bytes key)
{
    struct rocks_bound bound = {(uint8_t)(1 + key.size), {plane}};
    ASSERT(key.size < ROCKS_BOUND_BYTES);
    if (key.size) memcpy(bound.data + 1, key.data, key.size);
    return bound;
}

static struct bytes key_of(const struct rocks_bound *bound)
{
    return planes_strip(rocks_bound_bytes(bound));
}

static uint8_t plane_of(const struct rocks_bound *bound)
{
    return bound->data[0];
}

/* Appends a span, unless the last one can cover its keys. */
static void add_span(struct planes *p, uint8_t plane, struct bytes first)
{
    if (p->span_count && plane_of(&p->span[p->span_count - 1]) == plane) return;
    ARRAY_RESERVE(p->span, p->span_capacity, p->span_count + 1);
    p->span[p->span_count++] = bound_of(plane, first);
}

static void add_garbage(struct planes *p, struct rocks_range range, uint64_t since)
{
    ARRAY_RESERVE(p->garbage, p->garbage_capacity, p->garbage_count + 1);
    p->garbage[p->garbage_count++] = (struct planes_garbage){range, since};
}

/* ---- the stored form ---- */

static struct rocks_bound read_bound(struct reader *r)
{
    struct bytes stored = reader_blob(r);
    if (!stored.size || stored.size > ROCKS_BOUND_BYTES) r->bad = true;
    return r->bad ? bound_of(0, BYTES("")) : bound_of(stored.data[0], planes_strip(stored));
}

bool planes_decode(struct planes *p, struct bytes encoded)
{
    struct reader r = reader_of(encoded);
    *p = (struct planes){0};
    if (!encoded.size) {
        add_span(p, 0, BYTES(""));
        add_span(p, PLANE_SYSTEM, SYSTEM_PREFIX);
        return true;
    }
    for (uint32_t left = reader_u32(&r); left && !r.bad; left--) {
        struct rocks_bound first = read_bound(&r);
        add_span(p, plane_of(&first), key_of(&first));
    }
    while (!r.bad && reader_remaining(&r)) {
        struct rocks_range range = {.lo = read_bound(&r)};
        range.hi = read_bound(&r);
        add_garbage(p, range, 0);
    }
    return !r.bad && p->span_count >= 2 && !key_of(&p->span[0]).size;
}

void planes_encode(const struct planes *p, struct buf *out)
{
    buf_u32(out, (uint32_t)p->span_count);
    for (size_t i = 0; i < p->span_count; i++) buf_blob(out, rocks_bound_bytes(&p->span[i]));
    for (size_t i = 0; i < p->garbage_count; i++) {
        buf_blob(out, rocks_bound_bytes(&p->garbage[i].range.lo));
        buf_blob(out, rocks_bound_bytes(&p->garbage[i].range.hi));
    }
}

void planes_copy(struct planes *to, const struct planes *from)
{
    *to = (struct planes){.version = from->version};
    for (size_t i = 0; i < from->span_count; i++)
        add_span(to, plane_of(&from->span[i]), key_of(&from->span[i]));
    for (size_t i = 0; i < from->garbage_count; i++)
        add_garbage(to, from->garbage[i].range, from->garbage[i].since);
}

void planes_deinit(struct planes *p)
{
    mem_free(p->span);
    mem_free(p->garbage);
}

/* ---- translating keys ---- */

size_t planes_find(const struct planes *p, struct bytes key)
{
    size_t lo = 0, hi = p->span_count;
    while (hi - lo > 1) {
        size_t middle = (lo + hi) / 2;
        if (bytes_compare(key_of(&p->span[middle]), key) <= 0)
            lo = middle;
        else
            hi = middle;
    }
    return lo;
}

size_t planes_find_last(const struct planes *p, struct engine_range range)
{
    size_t span = planes_find(p, range.hi);
    return span - bytes_equal(key_of(&p->span[span]), range.hi);
}

static void store_key(uint8_t plane, struct bytes key, struct buf *out)
{
    buf_clear(out);
    buf_u8(out, plane);
    buf_append_bytes(out, key);
}

void planes_store_key(const struct planes *p, struct bytes key, struct buf *out)
{
    store_key(plane_of(&p->span[planes_find(p, key)]), key, out);
}

static struct engine_range clip(const struct planes *p, size_t span, struct engine_range range)
{
    if (bytes_compare(range.lo, key_of(&p->span[span])) < 0) range.lo = key_of(&p->span[span]);
    if (span + 1 < p->span_count && bytes_compare(key_of(&p->span[span + 1]), range.hi) < 0)
        range.hi = key_of(&p->span[span + 1]);
    return range;
}

void planes_store_range(const struct planes *p, size_t span, struct engine_range range,
                        struct buf *lo, struct buf *hi)
{
    range = clip(p, span, range);
    store_key(plane_of(&p->span[span]), range.lo, lo);
    store_key(plane_of(&p->span[span]), range.hi, hi);
}

struct rocks_range planes_span_range(const struct planes *p, size_t span)
{
    ASSERT(span + 1 < p->span_count);
    return (struct rocks_range){p->span[span],
                                bound_of(plane_of(&p->span[span]), key_of(&p->span[span + 1]))};
}

/* ---- changing the map ---- */

static bool has_garbage(const struct planes *p, uint8_t plane, struct engine_range range)
{
    for (size_t i = 0; i < p->garbage_count; i++) {
        const struct rocks_range *g = &p->garbage[i].range;
        if (plane_of(&g->lo) == plane && bytes_compare(key_of(&g->lo), range.hi) < 0 &&
            bytes_compare(range.lo, key_of(&g->hi)) < 0)
            return true;
    }
    return false;
}

/* Returns the lowest plane without rows in the range, or PLANE_SYSTEM. */
static uint8_t free_plane(const struct planes *p, struct engine_range range)
{
    bool used[PLANE_SYSTEM] = {0};
    uint8_t plane = 0;
    for (size_t i = planes_find(p, range.lo), last = planes_find_last(p, range); i <= last; i++)
        used[plane_of(&p->span[i])] = true;
    while (plane < PLANE_SYSTEM && (used[plane] || has_garbage(p, plane, range))) plane++;
    return plane;
}

static void assign(struct planes *p, struct engine_range range, uint8_t plane)
{
    struct planes next = {0};
    size_t after = planes_find(p, range.hi);
    for (size_t i = 0; bytes_compare(key_of(&p->span[i]), range.lo) < 0; i++)
        add_span(&next, plane_of(&p->span[i]), key_of(&p->span[i]));
    add_span(&next, plane, range.lo);
    for (size_t i = after; i < p->span_count; i++)
        add_span(&next, plane_of(&p->span[i]), i == after ? range.hi : key_of(&p->span[i]));
    mem_free(p->span);
    p->span = next.span;
    p->span_count = next.span_count;
    p->span_capacity = next.span_capacity;
}

static int garbage_compare(const void *a, const void *b)
{
    return bytes_compare(rocks_bound_bytes(&((const struct planes_garbage *)a)->range.lo),
                         rocks_bound_bytes(&((const struct planes_garbage *)b)->range.lo));
}

bool planes_drop(struct planes *p, struct engine_range range)
{
    if (range.lo.size >= ROCKS_BOUND_BYTES || range.hi.size >= ROCKS_BOUND_BYTES ||
        bytes_compare(range.lo, range.hi) >= 0 || bytes_compare(range.hi, SYSTEM_PREFIX) > 0)
        return false;
    uint8_t plane = free_plane(p, range);
    if (plane == PLANE_SYSTEM) return false;
    for (size_t i = planes_find(p, range.lo), last = planes_find_last(p, range); i <= last; i++) {
        struct engine_range part = clip(p, i, range);
        uint8_t old = plane_of(&p->span[i]);
        add_garbage(p, (struct rocks_range){bound_of(old, part.lo), bound_of(old, part.hi)},
                    p->version);
    }
    qsort(p->garbage, p->garbage_count, sizeof *p->garbage, garbage_compare);
    assign(p, range, plane);
    return true;
}

void planes_forget(struct planes *p, size_t garbage)
{
    struct planes_garbage *g = &p->garbage[garbage];
    memmove(g, g + 1, (--p->garbage_count - garbage) * sizeof *g);
}

static struct engine_range keys_of_span(const struct planes *p, size_t span)
{
    return (struct engine_range){key_of(&p->span[span]), key_of(&p->span[span + 1])};
}

bool planes_may_join(const struct planes *p, size_t span)
{
    return span > 0 && span + 1 < p->span_count &&
           !has_garbage(p, plane_of(&p->span[span - 1]), keys_of_span(p, span));
}

void planes_join(struct planes *p, size_t span)
{
    ASSERT(planes_may_join(p, span));
    assign(p, keys_of_span(p, span), plane_of(&p->span[span - 1]));
}
