/* Serializes a stream in Redis's dump format. */
#ifndef SYNOD_REDIS_TYPES_STREAM_DUMP_H
#define SYNOD_REDIS_TYPES_STREAM_DUMP_H

#include "redis/types/dump.h"

/* Serializes the stream `o`, or one part of it, like dump_put. The part ends once `out` holds at
 * least `end` bytes. Returns false after a cache miss. */
bool stream_dump(struct view *v, const struct object *o, struct dump_part *part, size_t end,
                 struct buf *out);

#endif
