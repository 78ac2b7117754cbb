/* XRESTORE, which sets the state of a stream as a dump describes it. The other stream commands
 * cannot recreate every state: XCLAIM ignores an entry that was deleted, no command sets a
 * consumer's times, and XSETID and XGROUP adjust or reject counters that a stream can reach. */
#ifndef SYNOD_REDIS_TYPES_STREAM_RESTORE_H
#define SYNOD_REDIS_TYPES_STREAM_RESTORE_H

#include "redis/command/command.h"

/* Implements XRESTORE; dump.c has its syntax. Clients may send it, so it rejects any state that
 * would break the invariants of redis/encoding/stream_rows.h. */
void stream_restore(struct view *v, const struct cmd_args *a, struct reply *out);

#endif
