#include "redis/index/anchor_row.h"
#include "base/assert.h"
#include "shard/key_layout.h"

void anchor_put_head(struct buf *out, uint16_t anchor, uint32_t id, enum row_kind kind)
{
    buf_clear(out);
    uint8_t *head = buf_reserve(out, ROW_HEAD);
    be16_put(head, anchor);
    head[2] = KEYS_INDEX;
    be16_put(head + 3, (uint16_t)(id >> 16)), be16_put(head + 5, (uint16_t)id);
    head[7] = (uint8_t)kind;
    out->size = ROW_HEAD;
}

bool anchor_parse_head(struct bytes row, enum row_kind kind, uint16_t *anchor, uint32_t *id)
{
    if (row.size < ROW_HEAD || row.data[2] != KEYS_INDEX || row.data[ROW_HEAD - 1] != kind)
        return false;
    *anchor = be16_get(row.data);
    *id = (uint32_t)be16_get(row.data + 3) << 16 | be16_get(row.data + 5);
    return true;
}

/* Returns a number of the state row by its position, or NULL after the last. */
static uint64_t *number_at(struct anchor *a, size_t i)
{
    struct index_counts *c = &a->counts;
    uint64_t *number[] = {&c->documents, &c->words,       &c->expiring, &c->failures,
                          &c->too_large, &c->bytes,       &c->checksum, &a->queue.first,
                          &a->queue.end, &a->queue.bytes, &a->cursor,   NULL};
    return number[i];
}

uint32_t anchor_decode(struct bytes state, struct anchor *a)
{
    struct reader in = reader_of(state);
    a->end = reader_u16(&in);
    a->phase = reader_u8(&in);
    uint32_t fingerprint = reader_u32(&in);
    for (size_t i = 0; number_at(a, i); i++) *number_at(a, i) = reader_varint(&in);
    a->counts.arrays = reader_remaining(&in) ? reader_varint(&in) : 0;
    ASSERT(!in.bad);
    return fingerprint;
}

void anchor_encode(const struct anchor *a, uint32_t fingerprint, struct buf *out)
{
    struct anchor copy = *a;
    if (a->phase == ANCHOR_READY) copy.cursor = 0;
    buf_u16(out, a->end);
    buf_u8(out, a->phase);
    buf_u32(out, fingerprint);
    for (size_t i = 0; number_at(&copy, i); i++) buf_varint(out, *number_at(&copy, i));
    if (a->counts.arrays & ROWS_ARRAYS_KNOWN) buf_varint(out, a->counts.arrays);
}
