/* Declarations shared by the bitmap commands in bitmaps.c and bitfield.c. */
#ifndef SYNOD_REDIS_TYPES_BITMAPS_H
#define SYNOD_REDIS_TYPES_BITMAPS_H

#include "redis/encoding/string_value.h"

#define ERR_BIT_OFFSET "ERR bit offset is not an integer or out of range"

/* Parses a bit offset and checks it against the maximum string size. If `width` is not 0, the form
 * "#n" is also accepted and means n * width. Returns false after an error reply. */
bool bits_offset(struct bytes text, unsigned width, int64_t *offset, struct reply *out);

cmd_fn bitfield_command, bitfield_ro_command;

#endif
