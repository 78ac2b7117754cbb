/* Packs a MULTI/EXEC transaction into one internal command, SYNOD EXEC, and runs that command.
 *
 * The client's node queues the commands, and sends them as the arguments of one SYNOD EXEC to the
 * leader of the replication group that holds all their keys. The leader runs them together, and
 * their writes become one log entry. In the formats below, name:N is a field of N bytes, and a blob
 * is a length followed by that many bytes.
 *
 *   SYNOD EXEC watches item...
 *   watches: per watched key: group:4, leader term:8, version:8, (2 * db + existed):1, key (blob)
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
/* Set in the version of a watched key if the key or one of its fields has an expiry time. */
#define MULTI_VERSION_EXPIRES (1ull << 63)

/* Encodes a command that was queued after MULTI as one argument of SYNOD EXEC, the internal command
 * that carries a whole transaction to the leader. Appends the result to `out`. */
void multi_put_command(struct buf *out, const struct cmd_args *a);
/* Decodes one queued command of a MULTI/EXEC transaction from `item`. The arguments point into
 * `item`. Their array is placed in `storage`, which the caller owns and this function grows.
 * Returns false if the item is malformed or is not a command. */
bool multi_get_command(struct bytes item, struct cmd_args *a, struct buf *storage);
/* Calls `each` for every key in `watches`, the encoded list of a transaction's WATCHed keys.
 * Returns false if the list is malformed. */
bool multi_watched_keys(struct bytes watches, void (*each)(void *ctx, struct bytes key), void *ctx);
/* Calls `each` for every WATCHed key of a transaction, with its database, the key and its encoded
 * entry in `watches`, which records the key's version at the time of WATCH. */
void multi_watched_each(struct bytes watches,
                        void (*each)(void *ctx, uint8_t db, struct bytes key, struct bytes watch),
                        void *ctx);
/* A callback that receives the commands of a transaction. */
typedef void multi_each(void *ctx, const struct command *c, const struct cmd_args *a);
/* Calls `each` for every command of a MULTI/EXEC transaction. `a` holds the transaction, packed as
 * the arguments of the internal command SYNOD EXEC. */
void multi_commands(const struct cmd_args *a, multi_each *each, void *ctx);
/* Calls `each` for every key of every command of a MULTI/EXEC transaction. `a` holds the
 * transaction, packed as the arguments of the internal command SYNOD EXEC. */
void multi_keys(const struct cmd_args *a, void (*each)(void *ctx, struct bytes key), void *ctx);

/* Returns true if no watched key has been written, and no watched key or field has expired, since
 * its WATCH. Also returns false if the leader has changed since then, or after a cache miss. */
bool multi_watches_unchanged(struct view *v, struct bytes watches);
/* Makes the EXEC of every client fail that watches a key which the effects change. The leader calls
 * this after each evaluation, unless view.begins_watch is set. `are_merged` means that the effects
 * are the net result of several commands, so that a deletion may hide a new value of the key. */
void multi_report_changes(struct watch *watch, struct bytes effects, bool are_merged);
/* Returns true if a group's leader can evaluate the command as part of a transaction: it is a data
 * command with keys, or it publishes a message. */
bool multi_accepts(const struct command *c);
/* Runs a MULTI/EXEC transaction that was packed into the internal command SYNOD EXEC. Replies with
 * an array of the commands' replies, or with nil if a watched key has changed. */
void multi_exec(struct view *v, const struct cmd_args *a, struct reply *out);
/* Implements SYNOD WATCH, the leader's side of WATCH. Replies with the current version of each key,
 * which EXEC later uses to detect changes. */
void multi_watch(struct view *v, const struct cmd_args *a, struct reply *out);

#endif
