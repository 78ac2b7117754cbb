/* The two rows of an idempotency token (idempotency.h): its completion record, and its row in the
 * expiry index. token_rows.c defines their formats.
 *
 * The key of the index row has the token's user and size, so the effects of a write suffice to
 * account for the space of tokens. That needs one invariant: an index row is put only while it is
 * absent, and deleted only while it exists. A leader therefore leaves a locked token alone.
 *
 * The functions are pure functions of their arguments. */
#ifndef SYNOD_REDIS_COMMAND_TOKEN_ROWS_H
#define SYNOD_REDIS_COMMAND_TOKEN_ROWS_H

#include "shard/key_layout.h"
#include "shard/view.h"

/* A token with at most this lifetime keeps its reply to its end. The libraries use only these. */
#define TOKEN_SHORT_TTL_MS   (3600 * 1000)
#define TOKEN_REPLY_KEPT_MS  60000 /* any other token keeps its reply for at least this long */
#define TOKEN_OVERHEAD_BYTES 200   /* a token counts as this much, plus its reply */
/* In place of the RESP version. The stored reply is then "-" for an error, and otherwise empty. */
#define TOKEN_REPLY_DROPPED 0

/* Returns the user to which a token belongs. All unrestricted users count as user 0, because their
 * requests carry no user id (users_request_id). `u` may be NULL. */
uint32_t token_user_id(const struct user *u);

struct completion {
    int64_t expire_ms;
    uint64_t fingerprint;
    bool has_owner;
    uint64_t owner; /* token_user_id << 8 | database */
    uint8_t version;
    bool has_old_index; /* its index row has the kind KEYS_OLD_TOKEN_EXPIRY */
    struct bytes reply; /* borrowed, like the values of view_get */
};

/* Reads the record with the storage key `row`. An expired one is deleted and reported as absent. */
enum view_result completion_get(struct view *v, struct bytes row, struct completion *k);
/* Writes the rows of a token that has no index row. */
void completion_put(struct view *v, struct bytes row, const struct completion *k);
/* Moves the times of the record `row`, if the view's move requires it (shard/relative_ends.h). */
void token_move_expiry(struct view *v, struct bytes row);

/* The contents of an index row. A row of release 0.12 has no user and no size. */
struct token_index {
    int64_t expire_ms;
    uint32_t user_id, reply_bytes;
    bool has_data;     /* the reply is neither OK, nil nor dropped */
    int64_t stored_ms; /* the time of the request; only if has_data */
};

static inline bool token_is_index_row(struct bytes key)
{
    return key.size > KEYS_EXPIRY_HEAD &&
           (key.data[2] == KEYS_TOKEN_EXPIRY || key.data[2] == KEYS_OLD_TOKEN_EXPIRY);
}

/* In the following functions, `index` is a storage key for which token_is_index_row holds. */

struct token_index token_index_parse(struct bytes index, struct bytes value);
/* Returns the last time, by the group's clock, at which the reply may not be dropped (G11).
 * `kept_ms` is TOKEN_REPLY_KEPT_MS, except in simulations. */
int64_t token_reply_kept_until_ms(const struct token_index *t, uint32_t kept_ms);
/* Replaces `out` with the storage key of the token's record. */
void token_record_key(struct bytes index, struct buf *out);
bool token_is_locked(const struct lock_table *locks, struct bytes index);
/* Deletes the token if it has expired. */
void token_expire(struct view *v, struct bytes index);
/* Drops the token's reply and keeps the token. Does nothing if the index row is gone. */
void token_drop_reply(struct view *v, struct bytes index);

#endif
