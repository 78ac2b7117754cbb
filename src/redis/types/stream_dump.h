/* A stream in Redis's dump format. */
#ifndef SYNOD_REDIS_TYPES_STREAM_DUMP_H
#define SYNOD_REDIS_TYPES_STREAM_DUMP_H

#include "redis/types/dump.h"

/* As dump_put; the part ends when `out` has `end` bytes. */
bool stream_dump(struct view *v, const struct object *o, struct dump_part *part, size_t end,
                 struct buf *out);

#endif
