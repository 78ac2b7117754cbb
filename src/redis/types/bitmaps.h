/* What the bitmap commands share (bitmaps.c, bitfield.c). */
#ifndef SYNOD_REDIS_TYPES_BITMAPS_H
#define SYNOD_REDIS_TYPES_BITMAPS_H

#include "redis/encoding/string_value.h"

#define ERR_BIT_OFFSET "ERR bit offset is not an integer or out of range"

/* The number of a bit that a string may have. With a width, "#n" is the nth field of so many bits.
 * False: the error is written. */
bool bits_offset(struct bytes text, unsigned width, int64_t *offset, struct reply *out);

cmd_fn bitfield_command, bitfield_ro_command;

#endif
