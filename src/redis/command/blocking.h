/* Commands that wait where there is nothing for them yet: BLPOP, BLMOVE, BZPOPMIN, XREAD BLOCK and
 * their like. Evaluated, they answer nil then, as in MULTI. To wait is the work of the node that
 * the client is connected to (node/frontend/blocked.c), which asks the leaders of its keys:
 *
 *   SYNOD AWAIT waited (key kind what)...
 *       waited: ns:8, for how long the client has waited already: who waits longest is told first;
 *               AWAIT_NOW: it does not wait
 *       kind:   'l' for a list, 'z' for a sorted set, 's' for an entry after the id `what`, 'g' for
 *               one that is new to the consumer group `what` (or that there is no such group); in
 *               capitals: or for a key of another type, which is an error to tell
 *       -> once one of them is there its key; nil: none is there now. Where an id is $, at once an
 *       array of one string, which has a blob for each $: the last id of its stream now
 *   SYNOD PASS key...   who was told of these does not take it: the next one is -> OK */
#ifndef SYNOD_REDIS_COMMAND_BLOCKING_H
#define SYNOD_REDIS_COMMAND_BLOCKING_H

#include "redis/command/command.h"

#define AWAIT_NOW UINT64_MAX

/* May it wait, and for how long (0: for ever)? Of arguments that do not fit it says no: the command
 * tells what is wrong with them. */
bool blocking_timeout(const struct command *c, const struct cmd_args *a, uint64_t *ms);

struct blocking_item {
    struct bytes key;
    uint8_t kind;
    struct bytes arg;
    uint32_t arg_index; /* the argument that `what` is, of 's' */
};
/* Visits what it waits for. */
typedef void blocking_each(void *ctx, const struct blocking_item *item);
void blocking_items(const struct command *c, const struct cmd_args *a, blocking_each *each,
                    void *ctx);

/* The same command for but this key of those that it may take something of: its arguments in `v`,
 * which has room for as many as a has. False: it is not for lists or sorted sets alone. */
bool blocking_narrow(const struct command *c, const struct cmd_args *a, struct bytes key,
                     struct bytes *v, struct cmd_args *out);

/* What stands where in XREAD and XREADGROUP (stream_read.c). False: their arguments do not fit. */
struct stream_read_shape {
    uint32_t first, streams; /* the first key; so many, and as many ids behind them */
    int64_t block_ms;        /* -1: it does not wait */
    struct bytes group;      /* empty: XREAD */
};
bool stream_read_shape(const struct cmd_args *a, struct stream_read_shape *s);
/* Does XREADGROUP ask for nothing but what is new to the group? */
bool blocking_reads_only_new(const struct cmd_args *a);

/* The items that SYNOD AWAIT has. */
void blocking_await_items(const struct cmd_args *a, blocking_each *each, void *ctx);

void blocking_cmd_await(struct view *v, const struct cmd_args *a, struct reply *out);
void blocking_cmd_pass(struct view *v, const struct cmd_args *a, struct reply *out);
/* The answer that something is there. It promises nothing: what is taken then is taken behind all
 * that this one saw, so it need not wait until that is chosen. */
static inline bool blocking_is_wakeup(const struct command *c, struct bytes reply)
{
    return c->fn == blocking_cmd_await && reply.size > 1 && reply.data[0] == '$' &&
           reply.data[1] != '-';
}
static inline bool blocking_is_internal(const struct command *c)
{
    return c->fn == blocking_cmd_await || c->fn == blocking_cmd_pass;
}

#endif
