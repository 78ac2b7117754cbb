/* Exactly-once execution: IDEMPOTENT token command.
 *
 * The reply to the first request with a token is stored together with the request's writes, in the
 * same log entry or the same cross-group transaction. It is a row in the slot of the request's
 * first key. Every evaluation reads that row first. A repeated request gets the stored reply and
 * changes nothing. The row is the completion record of RIFL (Lee et al., "Implementing
 * Linearizability at Large Scale and Low Latency", 2015).
 *
 * Nodes send such a request to each other as SYNOD ONCE token request..., where the request is a
 * write command with its arguments, or a SYNOD EXEC (redis/command/multi.h).
 *
 * The row (kind 'o' in shard/key_layout.h; docs/internals/formats.md) holds an expiry time, a
 * fingerprint, the RESP version, the owner (user and database) and the reply. Only the owner gets
 * the reply. The fingerprint is a hash of the request's arguments, and detects a token that is
 * reused for a different request. For a transaction it covers the commands, but not the watched
 * keys or the commands that the client's node handles itself. A row expires like a key, after
 * IDEMPOTENCY_TTL_MS. FLUSHALL deletes all rows.
 *
 * Every reply that results from evaluating the request is stored, including errors and nil.
 * Otherwise a delayed copy of the request could take effect after the client had learned that it
 * failed. For example, the copy of an EXEC may carry a later WATCH (found by simulator seed
 * 74000147). */
#ifndef SYNOD_REDIS_COMMAND_IDEMPOTENCY_H
#define SYNOD_REDIS_COMMAND_IDEMPOTENCY_H

#include "redis/command/command.h"

#define IDEMPOTENCY_TOKEN_MAX 64
/* A request whose reply exceeds this many bytes is rejected and changes nothing. */
#define IDEMPOTENCY_REPLY_MAX (64u << 10)
#define IDEMPOTENCY_TTL_MS    (24 * 3600 * 1000)

/* For SYNOD ONCE, returns the wrapped command and sets `request` to its arguments, which are a
 * slice of `a`. Returns any other command unchanged. A malformed SYNOD ONCE is also returned
 * unchanged, and replies with an error when it runs. */
const struct command *idempotency_unwrap(const struct command *c, const struct cmd_args *a,
                                         struct cmd_args *request);
/* Returns true if SYNOD ONCE may wrap the command: a write command on keys, or SYNOD EXEC. */
bool idempotency_accepts(const struct command *c);
/* Writes the storage key of the row that holds the reply for the command's token. A transaction
 * also locks this key. Returns false if the command has no token. */
bool idempotency_row_key(const struct command *c, const struct cmd_args *a, struct buf *out);

/* Implements SYNOD ONCE: replies with the stored reply if the token is known, and otherwise runs
 * the request and stores its reply. */
void idempotency_run(struct view *v, const struct cmd_args *a, struct reply *out);
/* Like idempotency_run, for an EXEC whose watched keys have changed. Replies with the stored reply
 * if there is one. Otherwise replies nil and stores that. */
void idempotency_run_watch_failed(struct view *v, const struct cmd_args *a, struct reply *out);
/* Handles the token of a COMMIT whose commands have already been evaluated. `row` is the storage
 * key of the token's row.
 * - VIEW_FOUND: the token was used before. The reply is OK, or an error if the token belongs to
 *   another request.
 * - VIEW_ABSENT: the token is new. The reply is OK, and is stored.
 * - VIEW_MISS: the row is not in memory, and there is no reply. */
enum view_result idempotency_commit(struct view *v, struct bytes row, struct reply *out);
/* Returns true if the view holds any write other than the rows of an idempotency token. */
bool idempotency_wrote_data(const struct view *v);
/* Deletes a stored reply if it has expired. `index` is the key of its row in the expiry index
 * (KEYS_IDEMPOTENCY_EXPIRY). */
void idempotency_expire(struct view *v, struct bytes index);

#endif
