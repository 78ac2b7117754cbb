/* XNACK, which returns pending stream entries to their consumer group. */
#ifndef SYNOD_REDIS_TYPES_STREAM_NACK_H
#define SYNOD_REDIS_TYPES_STREAM_NACK_H

#include "redis/command/command.h"

/* XNACK key group <SILENT | FAIL | FATAL> IDS numids id [id ...] [RETRYCOUNT count] [FORCE]
 *
 * The entries stay pending but lose their consumer, so that any consumer can claim them at once.
 * Replies with the number of entries released. */
void stream_nack(struct view *v, const struct cmd_args *a, struct reply *out);

#endif
