#include "store/ranges.h"

#include "base/assert.h"
#include "base/mem.h"

#include <stdlib.h>

/* Writes the lowest key above all keys with this prefix to `end`, and returns its size. It
 * increments the last byte below 0xff and drops the bytes after it. */
static size_t prefix_end(struct bytes prefix, uint8_t *end)
{
    size_t size = prefix.size;
    while (size > 0 && prefix.data[size - 1] == 0xff) size--;
    ASSERT(size > 0); /* No group's range reaches the end of the key space. */
    memcpy(end, prefix.data, size);
    end[size - 1]++;
    return size;
}

void ranges_add_trash(struct ranges *r, const struct memtable *t, uint64_t upto)
{
    size_t count = memtable_trashed(t, upto, NULL);
    if (count == 0) return;
    ASSERT(r->count + count < SIZE_MAX / sizeof *r->list);
    struct bytes *prefix = mem_alloc(count * sizeof *prefix);
    (void)memtable_trashed(t, upto, prefix);
    r->list = mem_realloc(r->list, (r->count + count) * sizeof *r->list);
    for (size_t i = 0; i < count; i++) r->list[r->count++].lo = prefix[i];
    mem_free(prefix);
}

static int range_compare(const void *a, const void *b)
{
    return bytes_compare(((const struct engine_range *)a)->lo,
                         ((const struct engine_range *)b)->lo);
}

void ranges_sort(struct ranges *r)
{
    if (r->count == 0) return;
    qsort(r->list, r->count, sizeof *r->list, range_compare);
    size_t bytes = 0;
    for (size_t i = 0; i < r->count; i++) bytes += r->list[i].lo.size;
    /* Reserve once, because the `hi` bounds point into the buffer. */
    uint8_t *at = buf_reserve(&r->ends, bytes);
    for (size_t i = 0; i < r->count; i++) {
        size_t size = prefix_end(r->list[i].lo, at);
        r->list[i].hi = bytes_of(at, size);
        at += size;
    }
}

bool ranges_cover(const struct ranges *r, size_t *at, struct bytes key)
{
    while (*at < r->count && bytes_compare(key, r->list[*at].hi) >= 0) (*at)++;
    return *at < r->count && bytes_compare(key, r->list[*at].lo) >= 0;
}

void ranges_deinit(struct ranges *r)
{
    mem_free(r->list);
    buf_deinit(&r->ends);
    *r = (struct ranges){0};
}
