#include "ext/bloom/chunks.h"

#include "rdb/read.h"

#define ZEROS_MAX 1024 /* within a chunk; they cost about as much as another command */

static bool flush(struct bloom_chunks *c)
{
    bool goes_on =
        !c->chunk.size || c->put(c->ctx, c->start + c->chunk.size + 1, buf_bytes(&c->chunk));
    buf_clear(&c->chunk);
    return goes_on;
}

bool bloom_chunks_add(struct bloom_chunks *c, uint64_t at, struct bytes bytes)
{
    for (size_t i = 0; i < bytes.size; i++, at++) {
        if (!bytes.data[i]) continue;
        if (!c->chunk.size || at >= c->limit || at - c->start - c->chunk.size > ZEROS_MAX) {
            if (!flush(c)) return false;
            c->start = at;
            /* RedisBloom rejects a chunk that spans two parts. */
            c->limit = u64_min(at + RDB_BYTES, bloom_header_part_end(c->header, at));
        }
        size_t zeros = at - c->start - c->chunk.size;
        if (zeros) memset(buf_reserve(&c->chunk, zeros), 0, zeros);
        c->chunk.size += zeros;
        buf_u8(&c->chunk, bytes.data[i]);
    }
    return true;
}

bool bloom_chunks_end(struct bloom_chunks *c)
{
    bool goes_on = flush(c);
    buf_deinit(&c->chunk);
    return goes_on;
}
