/* Support for blocking commands: BLPOP, BLMOVE, BZPOPMIN, XREAD BLOCK and similar ones.
 *
 * Evaluating such a command never blocks. If there is no data, it replies nil, as it does inside
 * MULTI. The node that the client is connected to does the waiting (node/frontend/blocked.c). It
 * sends two internal commands to the leaders of the groups that hold the keys.
 *
 * SYNOD AWAIT waited (key kind arg)... waits until one of the keys is ready.
 * - `waited` is 8 bytes: the nanoseconds that the client has waited so far. The client that has
 *   waited longest is woken first. AWAIT_NOW requests an immediate reply.
 * - `kind` is 'l' for a list, 'z' for a sorted set, 's' for a stream entry after the id `arg`, or
 *   'g' for an entry that is new to the consumer group `arg`. 'g' is also ready if that consumer
 *   group does not exist. With an upper-case letter, a key of the wrong type is ready too, so that
 *   the client gets its WRONGTYPE error. With 'l', `arg` is the destination of a BLMOVE.
 *   't' is ready if the idempotency token `arg` is stored beside the key; it needs AWAIT_NOW.
 * - The reply is the first ready key, or nil if none is ready and `waited` is AWAIT_NOW. If an id
 *   is $, the reply is immediate: an array of one string, which holds the current last id of the
 *   stream for each $, preceded by its length.
 *
 * SYNOD PASS key... reports that a woken client will not consume these keys, so the leader wakes
 * the next waiter. The reply is OK. */
#ifndef SYNOD_REDIS_COMMAND_BLOCKING_H
#define SYNOD_REDIS_COMMAND_BLOCKING_H

#include "redis/command/command.h"
#include "redis/protocol/reply_parse.h"

#define AWAIT_NOW UINT64_MAX

/* Returns true if the command may block, and sets *ms to its timeout (0 means no timeout). Returns
 * false for invalid arguments, which the command itself reports when it runs. */
bool blocking_timeout(const struct command *c, const struct cmd_args *a, uint64_t *ms);

/* One condition that a blocking command such as BLPOP waits for: a key, and the kind of data that
 * must arrive in it. */
struct blocking_item {
    struct bytes key;
    uint8_t kind;
    struct bytes arg;
    /* When waiting for a stream entry after an id: the index of that id in the command's
     * arguments. */
    uint32_t arg_index;
};
/* A callback that receives each condition that a blocking command waits for. */
typedef void blocking_each(void *ctx, const struct blocking_item *item);
/* Calls `each` for every condition that the client's command waits for, in the order of its
 * keys. */
void blocking_items(const struct command *c, const struct cmd_args *a, blocking_each *each,
                    void *ctx);

/* Rewrites a blocking pop on several keys into the same command on `key` alone. Stores the new
 * arguments in `v`, which must have space for a->count entries, and makes `out` refer to them.
 * Returns false for commands on streams, and for those with a destination, such as BLMOVE. */
bool blocking_narrow(const struct command *c, const struct cmd_args *a, struct bytes key,
                     struct bytes *v, struct cmd_args *out);

/* Like command_run, for a blocking command that has waited. As in Redis, a pop then treats a key of
 * another type as missing. */
void blocking_run_after_wait(const struct command *c, struct view *v, const struct cmd_args *a,
                             struct reply *out);

/* The layout of the arguments of XREAD or XREADGROUP. stream_read_shape (stream_read.c) fills it
 * in, and returns false if the arguments are invalid. */
struct stream_read_shape {
    /* The index of XREAD's first key argument, and the number of keys. One stream id per key
     * follows the keys. */
    uint32_t first, streams;
    int64_t block_ms;   /* -1 without BLOCK */
    struct bytes group; /* the consumer group; empty for XREAD */
    bool claims;        /* CLAIM is given */
};
bool stream_read_shape(const struct cmd_args *a, struct stream_read_shape *s);

/* Calls `each` for every condition (a key and the kind of data awaited) in a SYNOD AWAIT, the
 * internal command that waits at a leader on behalf of a blocked client. */
void blocking_await_items(const struct cmd_args *a, blocking_each *each, void *ctx);

void blocking_cmd_await(struct view *v, const struct cmd_args *a, struct reply *out);
void blocking_cmd_pass(struct view *v, const struct cmd_args *a, struct reply *out);
/* Returns true if `reply` reports to a blocked client's node that an awaited key now has data (the
 * reply of SYNOD AWAIT). This reply may be sent before the writes that it saw are committed,
 * because it is only a hint: the pop that follows is ordered after those writes. */
static inline bool blocking_is_wakeup(const struct command *c, struct bytes reply)
{
    return c->fn == blocking_cmd_await && reply_parse(reply).type == REPLY_TYPE_STRING;
}
/* Returns true for the two internal commands behind blocking commands such as BLPOP: SYNOD AWAIT
 * (wait for data in a key) and SYNOD PASS (wake the next waiting client instead). */
static inline bool blocking_is_internal(const struct command *c)
{
    return c->fn == blocking_cmd_await || c->fn == blocking_cmd_pass;
}

#endif
