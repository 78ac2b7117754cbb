/* Serializes values in Redis's dump format (rdb/format.h), for a chosen server.
 * Used by DUMP and for saving a database snapshot. A large collection can be serialized in
 * consecutive parts. */
#ifndef SYNOD_REDIS_TYPES_DUMP_H
#define SYNOD_REDIS_TYPES_DUMP_H

#include "rdb/format.h"
#include "redis/encoding/collection.h"

struct dump_part {
    uint8_t target;   /* input: an enum rdb_target, the same for all parts */
    uint64_t from;    /* input: 0 to start, or `next` of the previous part */
    size_t bytes_max; /* input: approximate size of a part; a string of up to 32 MiB is not split */
    uint64_t next;    /* output: where the next part starts; 0 after the last part */
};

/* Appends the value of the key `o` in Redis's dump format (a type byte and the value), or the part
 * of it that `part` selects. Appends nothing for a hash whose fields have all expired. Returns
 * false if data must first be loaded from disk. */
bool dump_put(struct view *v, const struct object *o, struct dump_part *part, struct buf *out);
/* Appends the RDB version (2 bytes) and a CRC-64 (8 bytes), which turns the value in `out` into a
 * DUMP payload. */
void dump_put_footer(struct buf *out);

/* A part of a value that is dumped as its element count, followed by the entries of its first map.
 */
struct dump_elements {
    uint8_t type; /* an enum rdb_type */
    void (*put)(const struct counted_map_cursor *p, struct buf *out);
    /* The arguments of the type's dump function (value_type.h). */
    struct dump_part *part;
    size_t end;
    struct buf *out;
};
bool dump_put_elements(struct view *v, const struct object *o, struct dump_elements d);

/* ---- RESTORE ---- */

/* The client's node decodes a RESTORE payload (node/frontend/restore.c) and replaces it before it
 * routes the command. The replacement starts with one of these status bytes. RESTORE_COMMANDS is
 * followed by the commands that rebuild the value, in the format of rdb_payload_commands
 * (rdb/read.h). The other values report a bad checksum or version, a bad format, or a failed
 * decoder process. */
enum restore_payload { RESTORE_COMMANDS, RESTORE_E_SUM, RESTORE_E_FORMAT, RESTORE_E_PROCESS };

#endif
