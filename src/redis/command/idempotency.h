/* Exactly-once execution: IDEMPOTENT token command.
 *
 * The reply to the first request with a token is stored together with the request's writes, in the
 * same log entry or the same two-phase commit. It is a record in the hash slot of the request's
 * smallest key. Every execution reads that record first. A repeated request gets the stored reply
 * and changes nothing. The record is the completion record of RIFL (Lee et al., "Implementing
 * Linearizability at Large Scale and Low Latency", 2015).
 *
 * Nodes send such a request to each other as SYNOD ONCE token request..., where the request is a
 * write command with its arguments, or a packed MULTI/EXEC transaction (redis/command/multi.h).
 *
 * The record (kind 'o' in shard/key_layout.h; docs/internals/formats.md) holds an expiry time, a
 * fingerprint, the RESP version, the owner (user and database) and the reply. Only the owner gets
 * the reply. The fingerprint is a hash of the request's arguments, and detects a token that is
 * reused for a different request. For a transaction it covers the commands, but not the watched
 * keys or the commands that the client's node handles itself. A record expires like a key, after
 * IDEMPOTENCY_TTL_MS.
 *
 * Every reply that results from running the request is stored, including errors and nil. Otherwise
 * a delayed copy of the request could take effect after the client had learned that it failed. For
 * example, the copy of an EXEC may carry a later WATCH (found by simulator seed 74000147). */
#ifndef SYNOD_REDIS_COMMAND_IDEMPOTENCY_H
#define SYNOD_REDIS_COMMAND_IDEMPOTENCY_H

#include "redis/command/command.h"

#define IDEMPOTENCY_TOKEN_MAX 64
/* Limits the reply that is stored for an idempotency token, in bytes. A request with a token whose
 * reply is larger changes nothing, and IDEMPOTENCY_TOO_LARGE is stored as its reply. */
#define IDEMPOTENCY_REPLY_MAX (64u << 10)
#define IDEMPOTENCY_TOO_LARGE                                                                      \
    "ERR the reply is larger than the 64 KiB that can be stored for an idempotency token; "        \
    "nothing was changed, request less data with a new token"
#define IDEMPOTENCY_TTL_MS (24 * 3600 * 1000)
/* The status reply to a repeated COMMIT. It is not OK, because the commands of the repetition ran
 * again, and their replies describe writes that are discarded. */
#define IDEMPOTENCY_REPEATED "REPEATED"

/* For "SYNOD ONCE token command..." (the internal form of a request with an idempotency token),
 * returns the wrapped command and sets `request` to its arguments, which are a slice of `a`.
 * Returns any other command unchanged. A malformed SYNOD ONCE is also returned unchanged, and
 * replies with an error when it runs. */
const struct command *idempotency_unwrap(const struct command *c, const struct cmd_args *a,
                                         struct cmd_args *request);
/* Returns true if the command may carry an idempotency token: it is a write command on keys, or a
 * MULTI/EXEC transaction. */
bool idempotency_accepts(const struct command *c);
/* Finds the key beside which a request's token is stored: the smallest declared one in byte order,
 * so that the order of the keys does not matter. Watched keys do not count, because a retry may
 * watch others. *key is borrowed from `a`. Returns false if the request declares no key. */
bool idempotency_smallest_key(const struct command *c, const struct cmd_args *a, struct bytes *key);
/* Writes the storage key under which the reply for the command's idempotency token is saved. A
 * transaction also locks this key. Returns false if the command has no token. */
bool idempotency_row_key(const struct colocation *rules, const struct command *c,
                         const struct cmd_args *a, struct buf *out);

/* Runs a request with an idempotency token (SYNOD ONCE). Replies with the stored reply if the token
 * is known, and otherwise runs the request and stores its reply. */
void idempotency_run(struct view *v, const struct cmd_args *a, struct reply *out);
/* Handles an EXEC that has an idempotency token and whose watched keys have changed. Replies with
 * the token's stored reply if there is one. Otherwise replies nil and stores that reply. */
void idempotency_run_watch_failed(struct view *v, const struct cmd_args *a, struct reply *out);
/* Checks and stores the idempotency token of a COMMIT, after the transaction's commands have run.
 * `row` is the storage key of the token's record. Returns:
 * - VIEW_FOUND: the token was used before. The reply is IDEMPOTENCY_REPEATED, or an error if the
 *   token belongs to another request.
 * - VIEW_ABSENT: the token is new. The reply is OK, and is stored.
 * - VIEW_MISS: the record must first be loaded from disk, and there is no reply. */
enum view_result idempotency_commit(struct view *v, struct bytes row, struct reply *out);
/* Deletes the reply that is stored for an idempotency token, if it has expired. `index` is the
 * storage key of the token's entry in the index of expiry times (KEYS_IDEMPOTENCY_EXPIRY). */
void idempotency_expire(struct view *v, struct bytes index);

#endif
