/* Values in Redis's dump format (rdb/format.h), with encodings that Redis 7.0 reads: for DUMP, and
 * for who saves a snapshot. A collection may come in parts, one behind the other. */
#ifndef SYNOD_REDIS_TYPES_DUMP_H
#define SYNOD_REDIS_TYPES_DUMP_H

#include "redis/encoding/object.h"

struct dump_part {
    uint64_t from;    /* 0: the beginning; else what `next` was */
    size_t bytes_max; /* bytes, or so; a string is never divided */
    uint64_t next;    /* is set; 0: that was all */
};

/* Appends type:1 and the value, or a part of that; nothing, if all fields of a hash have expired.
 * False: the view missed. */
bool dump_put(struct view *v, const struct object *o, struct dump_part *part, struct buf *out);
/* Appends version:2 and sum:8: what is in `out` is then a payload of DUMP's. */
void dump_put_footer(struct buf *out);

/* ---- RESTORE ---- */

/* Its payload is read at the node that the client is connected to (node/frontend/restore.c); what
 * travels in its place is one byte, and if that is RESTORE_COMMANDS the commands that make the
 * value, as rdb_payload_commands (rdb/read.h) has them. */
enum restore_payload { RESTORE_COMMANDS, RESTORE_E_SUM, RESTORE_E_FORMAT, RESTORE_E_PROCESS };

#endif
