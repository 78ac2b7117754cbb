/* Encodes and decodes the measurements from which a cluster chooses its layout (layout.h). */
#include "ring/layout.h"
#include "base/array.h"

#define RATE_MAX   (1ull << 40) /* bounds a peer's numbers, so that their sums cannot overflow */
#define BYTES_MAX  (1ull << 56)
#define RTT_US_MAX 60000000

static void peak_put(const struct layout_peak *p, struct buf *out)
{
    const uint64_t v[] = {p->amount,   p->slot_lo, p->slot_hi,
                          p->split_at, p->median,  p->median_percent};
    for (size_t i = 0; i < COUNT_OF(v); i++) buf_varint(out, v[i]);
}

static void peak_get(struct reader *r, struct layout_peak *p)
{
    p->amount = reader_bounded(r, BYTES_MAX);
    p->slot_lo = (uint16_t)reader_bounded(r, SLOT_COUNT);
    p->slot_hi = (uint16_t)reader_bounded(r, SLOT_COUNT);
    p->split_at = (uint16_t)reader_bounded(r, SLOT_COUNT);
    p->median = (uint16_t)reader_bounded(r, SLOT_COUNT);
    p->median_percent = (uint8_t)reader_bounded(r, 100);
}

void layout_link_put(struct buf *out, struct layout_link link)
{
    buf_varint(out, link.position);
    buf_varint(out, link.rtt_us);
}

static struct layout_link link_get(struct reader *r)
{
    struct layout_link link = {.position = (uint16_t)reader_bounded(r, NODE_POSITIONS)};
    link.rtt_us = (uint32_t)reader_bounded(r, RTT_US_MAX);
    return link;
}

bool layout_link_next(struct reader *r, struct layout_link *link)
{
    if (!reader_remaining(r)) return false;
    *link = link_get(r);
    return !r->bad;
}

void layout_report_encode(const struct layout_report *r, struct buf *out)
{
    buf_varint(out, r->busy_ppm);
    for (int i = 0; i < LAYOUT_COUNTERS; i++) buf_varint(out, r->per_minute[i]);
    buf_varint(out, r->bytes);
    peak_put(&r->largest, out);
    peak_put(&r->hottest, out);
    layout_link_put(out, r->farthest);
    buf_append_bytes(out, r->nearest);
}

bool layout_report_decode(struct bytes in, struct layout_report *out)
{
    struct reader r = reader_of(in);
    out->busy_ppm = (uint32_t)reader_bounded(&r, LAYOUT_PPM_MAX);
    for (int i = 0; i < LAYOUT_COUNTERS; i++) out->per_minute[i] = reader_bounded(&r, RATE_MAX);
    out->bytes = reader_bounded(&r, BYTES_MAX);
    peak_get(&r, &out->largest);
    peak_get(&r, &out->hottest);
    out->farthest = link_get(&r);
    out->nearest = bytes_of(r.at, reader_remaining(&r));
    for (int links = 0; links < NODE_POSITIONS && reader_remaining(&r) && !r.bad; links++)
        (void)link_get(&r);
    return !r.bad && !reader_remaining(&r);
}
