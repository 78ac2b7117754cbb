/* Exactly-once execution: IDEMPOTENT token [PX ms | PXAT unix-ms] command.
 *
 * The reply to the first request with a token is stored together with the request's writes, in the
 * same log entry or the same two-phase commit. It is a record in the hash slot of the request's
 * smallest key. Every execution reads that record first. A repeated request gets the stored reply
 * and changes nothing. The record is the completion record of RIFL (Lee et al., "Implementing
 * Linearizability at Large Scale and Low Latency", 2015).
 *
 * Nodes send such a request to each other as SYNOD ONCE token [PX ms | PXAT ms] request..., where
 * the request is a write command with its arguments, or a packed MULTI/EXEC transaction
 * (redis/command/multi.h). A request that adds no data is sent as SYNOD ONCE-FREE, which a full
 * disk admits, and which may use the reserve above the limit on tokens
 * (src/features/tokens/README.md).
 *
 * Only the owner (user and database) of the record (token_rows.h) gets the reply. The record's
 * fingerprint is a hash of the request's arguments, and detects a token that is reused for a
 * different request. For a transaction it covers the commands, but not the watched keys or the
 * commands that the client's node handles itself.
 *
 * Every reply that results from running the request is stored, including errors and nil. Otherwise
 * a delayed copy of the request could take effect after the client had learned that it failed. For
 * example, the copy of an EXEC may carry a later WATCH. */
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
#define IDEMPOTENCY_TTL_MS (24 * 3600 * 1000) /* the default lifetime, and the longest */
/* The least value of PX. A node itself resends a request for 10 s after a failover. */
#define IDEMPOTENCY_TTL_MS_MIN 30000
/* The replies to a repetition after the first reply, or the first error, was dropped. */
#define IDEMPOTENCY_APPLIED                                                                        \
    "APPLIED the request with this token was applied earlier, and its reply is no longer stored; " \
    "do not send it again"
#define IDEMPOTENCY_FAILED                                                                         \
    "ERR this IDEMPOTENT request ran earlier and returned an error, which is no longer stored"
/* The status reply to a repeated COMMIT. It is not OK, because the commands of the repetition ran
 * again, and their replies describe writes that are discarded. */
#define IDEMPOTENCY_REPEATED "REPEATED"

struct token_lifetime {
    int64_t ms;
    /* PXAT: `ms` is a Unix time, after which the request is refused. No copy of the request can
     * then outlive its token, however long it is delayed. */
    bool is_deadline;
};

/* Returns the slice of `a` that has the token a->v[at] and its lifetime, if one follows. */
struct cmd_args idempotency_token_args(const struct cmd_args *a, uint32_t at);
/* Reads the lifetime from such a slice. Returns false if it is invalid. */
bool idempotency_parse_lifetime(struct cmd_args token, struct token_lifetime *out);
/* Writes the 2 + token.count arguments that precede a request in its internal form, and returns
 * that form's command. `flags` are those of the request's commands. The arguments are borrowed. */
const struct command *idempotency_wrap(struct cmd_args token, uint32_t flags, struct bytes *head);
/* Turns such a head into the form for a try of a blocking command, and returns that form's command.
 * Before the last try, a nil is not stored, and the reply is an integer instead, which no blocking
 * command has. Only the first try rejects a key of another type. */
enum blocking_try { TRY_FIRST, TRY_WOKEN, TRY_LAST };
const struct command *idempotency_wrap_blocking(enum blocking_try which, struct bytes *head);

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
 * - VIEW_MISS: the record must first be loaded from disk, or the view is refused. There is no
 * reply. */
enum view_result idempotency_commit(struct view *v, struct bytes row,
                                    struct token_lifetime lifetime, bool adds_data,
                                    struct reply *out);

#endif
