#include "store/range_set.h"

#include "base/array.h"
#include "base/mem.h"

static bool is_below(struct bytes a, struct bytes b)
{
    return bytes_compare(a, b) < 0;
}

/* Replaces the ranges [first, end) by `count` new ones, whose bounds may point into the old. */
static void splice(struct range_set *s, uint32_t first, uint32_t end,
                   const struct engine_range *ranges, uint32_t count)
{
    struct range_set_item item[2];
    uint32_t total = s->count - (end - first) + count;
    if (first == end && !count) return;
    for (uint32_t i = 0; i < count; i++)
        item[i] = (struct range_set_item){buf_copy(ranges[i].lo), buf_copy(ranges[i].hi)};
    for (uint32_t i = first; i < end; i++) buf_deinit(&s->item[i].lo), buf_deinit(&s->item[i].hi);
    ARRAY_RESERVE(s->item, s->capacity, total);
    memmove(s->item + first + count, s->item + end, (s->count - end) * sizeof *item);
    memcpy(s->item + first, item, count * sizeof *item);
    s->count = total;
}

void range_set_deinit(struct range_set *s)
{
    splice(s, 0, s->count, NULL, 0);
    mem_free(s->item);
    *s = (struct range_set){0};
}

uint32_t range_set_find(const struct range_set *s, struct bytes key)
{
    uint32_t lo = 0, hi = s->count;
    while (lo < hi) {
        uint32_t middle = lo + (hi - lo) / 2;
        if (is_below(key, range_set_at(s, middle).hi))
            hi = middle;
        else
            lo = middle + 1;
    }
    return lo;
}

bool range_set_covers(const struct range_set *s, struct bytes key)
{
    uint32_t i = range_set_find(s, key);
    return i < s->count && !is_below(key, range_set_at(s, i).lo);
}

bool range_set_overlaps(const struct range_set *s, struct engine_range r)
{
    uint32_t i = range_set_find(s, r.lo);
    return i < s->count && is_below(range_set_at(s, i).lo, r.hi) && is_below(r.lo, r.hi);
}

bool range_set_stop_at(const struct range_set *s, struct engine_range *r, bool reverse)
{
    if (!s->count || !range_set_overlaps(s, *r)) return false;
    uint32_t i = range_set_find(s, r->lo);
    while (reverse && i + 1 < s->count && bytes_compare(range_set_at(s, i + 1).lo, r->hi) < 0) i++;
    struct engine_range met = range_set_at(s, i);
    if (reverse)
        r->lo = bytes_compare(met.hi, r->hi) < 0 ? met.hi : r->hi;
    else
        r->hi = bytes_compare(met.lo, r->lo) > 0 ? met.lo : r->lo;
    return true;
}

bool range_set_next_part(const struct range_set *s, struct engine_range *rest,
                         struct engine_range *part)
{
    *part = *rest;
    if (bytes_compare(rest->lo, rest->hi) >= 0) return false;
    uint32_t i = s ? range_set_find(s, rest->lo) : 0;
    if (s && i < s->count) {
        struct engine_range next = range_set_at(s, i);
        struct bytes end = bytes_compare(next.lo, rest->lo) <= 0 ? next.hi : next.lo;
        if (bytes_compare(end, part->hi) < 0) part->hi = end;
    }
    rest->lo = part->hi;
    return true;
}

bool range_set_equal(const struct range_set *a, const struct range_set *b)
{
    bool equal = a->count == b->count;
    for (uint32_t i = 0; equal && i < a->count; i++)
        equal = bytes_equal(range_set_at(a, i).lo, range_set_at(b, i).lo) &&
                bytes_equal(range_set_at(a, i).hi, range_set_at(b, i).hi);
    return equal;
}

void range_set_add(struct range_set *s, struct engine_range r)
{
    if (!is_below(r.lo, r.hi)) return;
    uint32_t first = range_set_find(s, r.lo), end = first;
    if (first && bytes_equal(range_set_at(s, first - 1).hi, r.lo)) first--;
    while (end < s->count && !is_below(r.hi, range_set_at(s, end).lo)) end++;
    if (first < end && is_below(range_set_at(s, first).lo, r.lo)) r.lo = range_set_at(s, first).lo;
    if (first < end && is_below(r.hi, range_set_at(s, end - 1).hi))
        r.hi = range_set_at(s, end - 1).hi;
    splice(s, first, end, &r, 1);
}

void range_set_remove(struct range_set *s, struct engine_range r)
{
    if (!range_set_overlaps(s, r)) return;
    struct engine_range kept[2];
    uint32_t first = range_set_find(s, r.lo), end = first, count = 0;
    while (end < s->count && is_below(range_set_at(s, end).lo, r.hi)) end++;
    struct bytes lo = range_set_at(s, first).lo, hi = range_set_at(s, end - 1).hi;
    if (is_below(lo, r.lo)) kept[count++] = (struct engine_range){lo, r.lo};
    if (is_below(r.hi, hi)) kept[count++] = (struct engine_range){r.hi, hi};
    splice(s, first, end, kept, count);
}

void range_set_clip(struct range_set *s, struct engine_range r)
{
    range_set_remove(s, (struct engine_range){{0}, r.lo});
    if (!s->count) return;
    SCOPED_BUF end = buf_copy(range_set_at(s, s->count - 1).hi);
    range_set_remove(s, (struct engine_range){r.hi, buf_bytes(&end)});
}

void range_set_add_all(struct range_set *s, const struct range_set *other)
{
    for (uint32_t i = 0; i < other->count; i++) range_set_add(s, range_set_at(other, i));
}

void range_set_remove_all(struct range_set *s, const struct range_set *other)
{
    for (uint32_t i = 0; i < other->count; i++) range_set_remove(s, range_set_at(other, i));
}

void range_set_round_to_slots(struct range_set *s)
{
    struct range_set rounded = {0};
    for (uint32_t i = 0; i < s->count; i++) {
        struct engine_range r = range_set_at(s, i);
        uint8_t lo[2] = {0}, hi[2] = {0};
        for (size_t k = 0; k < 2 && k < r.lo.size; k++) lo[k] = r.lo.data[k];
        for (size_t k = 0; k < 2 && k < r.hi.size; k++) hi[k] = r.hi.data[k];
        be16_put(hi, (uint16_t)(be16_get(hi) + (r.hi.size > 2)));
        range_set_add(&rounded, (struct engine_range){bytes_of(lo, 2), bytes_of(hi, 2)});
    }
    range_set_deinit(s);
    *s = rounded;
}

void range_set_encode(const struct range_set *s, struct buf *out)
{
    for (uint32_t i = 0; i < s->count; i++) {
        buf_blob(out, range_set_at(s, i).lo);
        buf_blob(out, range_set_at(s, i).hi);
    }
}

bool range_set_decode(struct range_set *s, struct bytes encoded)
{
    for (struct reader in = reader_of(encoded); reader_remaining(&in);) {
        struct engine_range r = {.lo = reader_blob(&in)};
        r.hi = reader_blob(&in);
        if (in.bad || !is_below(r.lo, r.hi)) return false;
        range_set_add(s, r);
    }
    return true;
}
