/* The internal form of a MULTI/EXEC transaction.
 *
 * The client's node queues the commands, and sends them as the arguments of one SYNOD EXEC to the
 * leader of the group that holds all their keys. The leader evaluates them together, and their
 * writes become one log entry. In the formats below, name:N is a field of N bytes, and a blob is a
 * length followed by that many bytes.
 *
 *   SYNOD EXEC watches item...
 *   watches: per watched key: group:4, leadership:8, version:8, (2 * db + existed):1, key (blob)
 *   item:    a command: 'c', count (LEB128), arguments (blobs)
 *            or a reply that the client's node has already computed: 'r', bytes
 *
 * A SELECT among the commands applies to the commands after it. SYNOD EXEC-FREE is the variant that
 * is allowed on a full disk, and SYNOD EXEC-READ is the read-only variant.
 *
 * SYNOD WATCH key... replies with one bulk string per key, which holds its entry for `watches`. */
#ifndef SYNOD_REDIS_COMMAND_MULTI_H
#define SYNOD_REDIS_COMMAND_MULTI_H

#include "redis/command/command.h"

enum { MULTI_COMMAND = 'c', MULTI_REPLY = 'r' };

/* Appends a command, encoded as an item of SYNOD EXEC. */
void multi_put_command(struct buf *out, const struct cmd_args *a);
/* Decodes an item that holds a command. The arguments point into `item`. Their array is placed in
 * `storage`, which the caller owns and this function grows. Returns false if the item is malformed
 * or is not a command. */
bool multi_get_command(struct bytes item, struct cmd_args *a, struct buf *storage);
/* Calls `each` for every key in the `watches` argument of SYNOD EXEC. Returns false if it is
 * malformed. */
bool multi_watched_keys(struct bytes watches, void (*each)(void *ctx, struct bytes key), void *ctx);
/* Like multi_watched_keys, but also passes the encoded entry of each watched key. */
void multi_watched_each(struct bytes watches,
                        void (*each)(void *ctx, struct bytes key, struct bytes watch), void *ctx);
/* A callback that receives the commands of a transaction. */
typedef void multi_each(void *ctx, const struct command *c, const struct cmd_args *a);
/* Calls `each` for every command of a transaction. `a` holds the arguments of SYNOD EXEC. */
void multi_commands(const struct cmd_args *a, multi_each *each, void *ctx);
/* Calls `each` for every key of every command of a transaction. `a` holds the arguments of SYNOD
 * EXEC. */
void multi_keys(const struct cmd_args *a, void (*each)(void *ctx, struct bytes key), void *ctx);

/* Returns true if no watched key has been written since its WATCH. Returns false after a change of
 * leader, and also after a cache miss. */
bool multi_watches_unchanged(struct view *v, struct bytes watches);
/* Returns true if a group's leader can evaluate the command as part of a transaction: it is a data
 * command with keys, or it publishes a message. */
bool multi_accepts(const struct command *c);
/* Implements SYNOD EXEC. Replies with an array of the commands' replies, or with nil if a watched
 * key has changed. */
void multi_exec(struct view *v, const struct cmd_args *a, struct reply *out);
/* Implements SYNOD WATCH. */
void multi_watch(struct view *v, const struct cmd_args *a, struct reply *out);

#endif
