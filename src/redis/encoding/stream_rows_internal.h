/* Private to the two files that implement stream_rows.h. */
#ifndef SYNOD_REDIS_ENCODING_STREAM_ROWS_INTERNAL_H
#define SYNOD_REDIS_ENCODING_STREAM_ROWS_INTERNAL_H

#include "redis/encoding/stream_rows.h"

#include <inttypes.h>

static inline void put_id(struct buf *out, struct stream_id id)
{
    buf_varint(out, id.ms);
    buf_varint(out, id.seq);
}

static inline struct stream_id get_id(struct reader *r)
{
    struct stream_id id = {.ms = reader_varint(r)};
    id.seq = reader_varint(r);
    return id;
}

#endif
