#include "shard/entry.h"
#include "base/assert.h"

#define VERSION_PLAIN   1
#define VERSION_STAMPED 2
#define NOW_AT          1
#define COMMIT_TS_AT    9

bool entry_value_decode(struct bytes value, struct entry_value *out)
{
    struct reader r = reader_of(value);
    uint8_t version = reader_u8(&r);
    out->now_ms = (int64_t)reader_u64(&r);
    out->commit_ts = version == VERSION_STAMPED ? reader_u64(&r) : 0;
    out->effects = reader_take(&r, reader_remaining(&r));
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
