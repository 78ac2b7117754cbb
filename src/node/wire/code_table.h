/* Sends the Lua code of forwarded scripts and functions once for each connection between two nodes
 * (docs/internals/formats.md).
 *
 * Both ends of the connection keep the same string of code. The sender appends to it with CODE
 * frames, and starts again at offset 0 when it is full. A *packed* command has ranges of that
 * string in place of its code. The receiver never lacks a range, provided that CODE frames and
 * packed commands arrive in sending order, and that both ends reset their tables with the
 * connection.
 *
 * Threading: event loop only. */
#ifndef SYNOD_NODE_WIRE_CODE_TABLE_H
#define SYNOD_NODE_WIRE_CODE_TABLE_H

#include "base/map.h"
#include "node/wire/wire.h"

#define CODE_TABLE_BYTES_MAX (2u << 20)

/* All zeroes mean a new connection, on which nothing is packed until `bytes_max` is set. */
struct code_table {
    struct buf code;
    size_t bytes_max; /* of `code`; the sender's must not exceed the receiver's */
    /* Only at the sender: */
    size_t sent;        /* the receiver has this prefix of `code` */
    struct map offsets; /* maps the hash of a script or library to its offset plus 1 */
};

void code_table_reset(struct code_table *t);

/* Adds the code of the valid command `a` to the table. May append one CODE frame to `frame`, which
 * is too small to be sent in chunks, and which the caller must send whatever the result. Returns
 * true if the command may follow that frame as two arguments: an empty one and `packed`. */
bool code_table_pack(struct code_table *t, const struct cmd_args *a, struct buf *frame,
                     struct buf *packed);

/* Applies a CODE frame. Returns false if it is malformed or exceeds `bytes_max`. */
bool code_table_receive(struct code_table *t, struct bytes payload);

static inline bool code_table_is_packed(const struct cmd_args *a)
{
    return a->count == 2 && !a->v[0].size;
}
/* Restores the arguments of a packed command. They point into the old ones, the table and the empty
 * buffer `storage`. Returns false if the command is malformed. */
bool code_table_unpack(const struct code_table *t, struct cmd_args *a, struct buf *storage);

#endif
