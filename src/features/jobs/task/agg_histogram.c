/* The HISTOGRAM query. Bucket i covers [i * width, (i + 1) * width), where width = step *
 * 2^doublings. The number of doublings is the smallest at which all values fit into BUCKETS
 * buckets, so the result does not depend on the order of values or of partial results. */
#include "features/jobs/task/aggregate_impl.h"

#include <math.h>

enum { BUCKETS = 1024, DOUBLINGS_MAX = 64 };

struct bucket {
    int64_t index;
    uint64_t count;
};

struct histogram {
    uint32_t doublings, count;
    uint64_t values;
    /* Sorted by index. The extra element holds the overflow just before the width doubles. */
    struct bucket bucket[BUCKETS + 1];
};

/* Returns the bucket that `index` falls into after `by` doublings. Rounds toward negative
 * infinity. */
static int64_t scaled_index(int64_t index, uint64_t by)
{
    return index >> (by > 63 ? 63 : by);
}

/* Doubles the bucket width and merges the neighbouring buckets that now have the same index. */
static void double_width(struct histogram *h)
{
    uint32_t n = 0;
    h->doublings++;
    for (uint32_t i = 0; i < h->count; i++) {
        struct bucket b = h->bucket[i];
        b.index >>= 1;
        if (n && h->bucket[n - 1].index == b.index)
            h->bucket[n - 1].count += b.count;
        else
            h->bucket[n++] = b;
    }
    h->count = n;
}

static void add(struct histogram *h, int64_t index, uint64_t count)
{
    uint32_t lo = 0, hi = h->count;
    h->values += count;
    while (lo < hi) {
        uint32_t mid = (lo + hi) / 2;
        if (h->bucket[mid].index < index)
            lo = mid + 1;
        else
            hi = mid;
    }
    if (lo < h->count && h->bucket[lo].index == index) {
        h->bucket[lo].count += count;
        return;
    }
    memmove(&h->bucket[lo + 1], &h->bucket[lo], (h->count - lo) * sizeof *h->bucket);
    h->bucket[lo] = (struct bucket){index, count};
    h->count++;
    while (h->count > BUCKETS) double_width(h);
}

static void number(struct aggregate *a, const struct record *r, const struct record_item *item,
                   const struct number *v)
{
    struct histogram *h = a->state;
    double at = floor(v->d / a->query.step), limit = 4e18;
    (void)r, (void)item;
    at = at > limit ? limit : at < -limit ? -limit : at;
    add(h, scaled_index((int64_t)at, h->doublings), 1);
}

/* Encoding: doublings, number of buckets, then (index:8, count) for each bucket. */
static void encode(const struct aggregate *a, struct buf *out)
{
    const struct histogram *h = a->state;
    buf_varint(out, h->doublings);
    buf_varint(out, h->count);
    for (uint32_t i = 0; i < h->count; i++) {
        buf_u64(out, (uint64_t)h->bucket[i].index);
        buf_varint(out, h->bucket[i].count);
    }
}

static void merge(struct aggregate *a, struct reader *r)
{
    struct histogram *h = a->state;
    uint64_t doublings = reader_varint(r), count = reader_varint(r);
    if (doublings >= DOUBLINGS_MAX || count > BUCKETS) r->bad = true;
    if (r->bad) return;
    while (h->doublings < doublings) double_width(h);
    for (uint64_t i = 0; !r->bad && i < count; i++) {
        int64_t index = (int64_t)reader_u64(r);
        uint64_t n = reader_varint(r);
        if (!r->bad) add(h, scaled_index(index, h->doublings - doublings), n);
    }
}

static void finish(struct aggregate *a)
{
    const struct histogram *h = a->state;
    char from[40], count[40];
    double width = ldexp(a->query.step, (int)h->doublings);
    for (uint32_t i = 0; i < h->count; i++)
        agg_row(a, agg_double((double)h->bucket[i].index * width, from),
                agg_int128((__int128)h->bucket[i].count, count));
    agg_note(a, "width", agg_double(width, from));
    agg_note_number(a, "values", h->values);
}

const struct agg_kind agg_histogram = {.state_size = sizeof(struct histogram),
                                       .number = number,
                                       .encode = encode,
                                       .merge = merge,
                                       .finish = finish};
