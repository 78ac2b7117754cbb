#include "shard/entry.h"
#include "base/assert.h"

#define VERSION_PLAIN   1
#define VERSION_STAMPED 2
#define WITH_RECEIPTS   0x80
#define NOW_AT          1
#define COMMIT_TS_AT    9

static bool split_receipts(struct entry_value *v)
{
    if (v->effects.size < sizeof(uint32_t)) return false;
    v->effects.size -= sizeof(uint32_t);
    struct reader tail = reader_of(bytes_of(v->effects.data + v->effects.size, sizeof(uint32_t)));
    uint32_t size = reader_u32(&tail);
    if (size > v->effects.size) return false;
    v->effects.size -= size;
    v->receipts = bytes_of(v->effects.data + v->effects.size, size);
    return true;
}

bool entry_value_decode(struct bytes value, struct entry_value *out)
{
    struct reader r = reader_of(value);
    uint8_t first = reader_u8(&r), version = first & (WITH_RECEIPTS - 1);
    out->now_ms = (int64_t)reader_u64(&r);
    out->commit_ts = version == VERSION_STAMPED ? reader_u64(&r) : 0;
    out->effects = reader_take(&r, reader_remaining(&r));
    out->receipts = (struct bytes){0};
    if (first & WITH_RECEIPTS && !split_receipts(out)) return false;
    return !r.bad && (version == VERSION_PLAIN || out->commit_ts);
}

void entry_value_put_header(struct buf *out, int64_t now_ms, uint64_t commit_ts)
{
    buf_u8(out, commit_ts ? VERSION_STAMPED : VERSION_PLAIN);
    buf_u64(out, (uint64_t)now_ms);
    if (commit_ts) buf_u64(out, commit_ts);
}

static void overwrite_u64(uint8_t *at, uint64_t number)
{
    for (int i = 0; i < 8; i++) at[i] = (uint8_t)(number >> 8 * i);
}

void entry_value_set_now(struct buf *value, int64_t now_ms)
{
    overwrite_u64(value->data + NOW_AT, (uint64_t)now_ms);
}

void entry_value_set_commit_ts(struct buf *value, uint64_t commit_ts)
{
    ASSERT(commit_ts && value->size >= COMMIT_TS_AT);
    if (value->data[0] == VERSION_PLAIN) {
        size_t effects_size = value->size - COMMIT_TS_AT;
        buf_u64(value, 0);
        memmove(value->data + COMMIT_TS_AT + 8, value->data + COMMIT_TS_AT, effects_size);
        value->data[0] = VERSION_STAMPED;
    }
    overwrite_u64(value->data + COMMIT_TS_AT, commit_ts);
}

void entry_value_put_receipts(struct buf *value, struct bytes receipts)
{
    if (!receipts.size) return;
    value->data[0] |= WITH_RECEIPTS;
    buf_append_bytes(value, receipts);
    buf_u32(value, (uint32_t)receipts.size);
}
