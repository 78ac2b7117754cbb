/* call: whoever wants something of a group makes a call. It is done at the group's leader, here or
 * on another node; it waits while there is none; and it is sent again for as long as it is certain
 * that it was not done. Its answer is a status and a value (redis/protocol/reply_parse.h).
 *
 * For all rooms above `seat`. A command waits here, in request_evaluate (request.c): for a leader,
 * for keys that a transaction has locked, for the disk, for room.
 *
 * It promises: commands of one client for one group are done in their order, none twice, and each
 * is answered within its deadline. */
#ifndef SYNOD_NODE_ROUTER_ROUTER_H
#define SYNOD_NODE_ROUTER_ROUTER_H

#include "redis/command/command.h"
#include "redis/protocol/reply_parse.h"

struct node;
struct request;

/* Called once; the outcome's bytes are borrowed until it returns. When the node ends it is called,
 * with UNKNOWN, for the parts of transactions, cuts and jobs alone. */
typedef void router_done_fn(void *ctx, struct parsed_reply outcome);

struct router_command {
    const char *name;        /* of the command, in full: "synod|lock" */
    const struct bytes *arg; /* what follows the name; copied */
    uint32_t count;
    router_done_fn *done; /* NULL: nobody waits for the answer */
    void *ctx;
    struct buf *report; /* gets what the leader's trace says, before done is called; or NULL */
    uint64_t
        *visible_position; /* likewise: whoever has applied that has all that the answer tells */
    uint64_t timeout_ns;   /* ns; 0: as long as any request may take */
    uint8_t db;
};

/* To a group, whatever slots it has. `done` is called before this returns only if no such group is
 * known. */
void router_send(struct node *n, uint32_t group, const struct router_command *c);
/* To the group that has this slot by then. The request lives until `done` has returned. */
struct request *router_send_to_slot(struct node *n, uint16_t slot, const struct router_command *c);
/* A part of what `parent` asks of several groups; its reply is added to the parent's (fanout.c). */
struct request *router_send_child(struct request *parent, const struct command *cmd,
                                  const struct cmd_args *a, uint32_t group);
/* One that is sent nowhere: a coordinator on this node sees to it, and ends it by request_done. */
struct request *router_new_local(struct node *n, const struct router_command *c);

static inline void router_send_args(struct node *n, uint32_t group, const char *name,
                                    const struct bytes *arg, uint32_t count, router_done_fn *done,
                                    void *ctx)
{
    router_send(n, group, &(struct router_command){name, arg, count, done, .ctx = ctx});
}

#endif
