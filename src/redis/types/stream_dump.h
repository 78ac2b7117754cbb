/* Serializes a stream in Redis's dump format. */
#ifndef SYNOD_REDIS_TYPES_STREAM_DUMP_H
#define SYNOD_REDIS_TYPES_STREAM_DUMP_H

#include "redis/types/dump.h"

/* Appends the stream `o`, or the part of it that `part` selects, to `out` in Redis's dump format.
 * The part ends once `out` holds at least `end` bytes. Returns false if data must first be loaded
 * from disk. */
bool stream_dump(struct view *v, const struct object *o, struct dump_part *part, size_t end,
                 struct buf *out);

#endif
