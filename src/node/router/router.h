/* The router sends a command to the leader of a group, on this node or another one. It waits while
 * the group has no leader, and resends the command as long as it certainly had no effect. The
 * result is a value, or a failure with its text (redis/protocol/reply_parse.h).
 *
 * All waiting of a command happens in request_evaluate.c: for a leader, for keys that a
 * transaction has locked, for the disk, or for capacity.
 *
 * Guarantees: one client's commands for one group run in order, no command runs twice, and each
 * gets a reply by its deadline. This header is the interface for higher node modules. Threading:
 * event loop only. */
#ifndef SYNOD_NODE_ROUTER_ROUTER_H
#define SYNOD_NODE_ROUTER_ROUTER_H

#include "redis/command/command.h"
#include "redis/protocol/reply_parse.h"

struct node;
struct request;

/* The callback that receives the result of a command sent through the router to a group's leader.
 * It is called once, and the result's bytes are valid until it returns. When the node shuts down,
 * only CMD_GROUP commands get the callback, with FAILURE_NO_REPLY. */
typedef void router_done_fn(void *ctx, struct parsed_reply result);

struct router_command {
    const char *name;        /* full command name, such as "synod|lock" */
    const struct bytes *arg; /* the arguments after the name; copied */
    uint32_t count;
    router_done_fn *done; /* NULL: the reply is discarded */
    void *ctx;
    /* if not NULL, receives the leader's TRACE report before the completion callback is called */
    struct buf *report;
    /* If not NULL, receives the index of the log entry whose state the reply reflects, before the
     * completion callback is called. */
    uint64_t *visible_position;
    uint64_t *compute_ns; /* if not NULL, likewise receives the leader's computing time */
    uint64_t timeout_ns;  /* 0: DEADLINE_BUDGET_NS */
    uint8_t db;
    uint32_t follow_epoch, user_id; /* as in struct request */
    /* The command neither waits for earlier commands of this node, nor delays later ones. */
    bool unordered;
    bool late; /* it is sent for a command that is late (txn/order.h) */
    bool
        frees_ctx; /* If the node shuts down without calling `done`, it passes `ctx` to mem_free. */
};

/* Sends the command to the leader of `group`. The callback runs later, unless this node does not
 * know the group; then it runs at once with a TRYAGAIN error, and the result is NULL. The returned
 * request is valid until its callback has returned. */
struct request *router_send(struct node *n, uint32_t group, const struct router_command *c);
/* Sends the command to the leader of the group that owns hash slot `slot`. If the slot moves
 * because groups are split or merged, the command is rerouted to the new owner. The returned
 * request is valid until its callback has returned. */
struct request *router_send_to_slot(struct node *n, uint16_t slot, const struct router_command *c);
/* Sends one group's part of a multi-group command, such as DBSIZE, as a child request. The child's
 * reply is combined into the reply of the request `parent` (fanout.c). */
struct request *router_send_child(struct request *parent, const struct command *cmd,
                                  const struct cmd_args *a, uint32_t group);
/* Creates a request that is not sent to any group. A module of this node, such as the transaction
 * coordinator, executes it and completes it with request_done. */
struct request *router_new_local(struct node *n, const struct router_command *c);

/* Sends the named command to the leader of `group`, with the default timeout and in database 0, and
 * calls `done` with the result. This is a shorthand for router_send. */
static inline void router_send_args(struct node *n, uint32_t group, const char *name,
                                    const struct bytes *arg, uint32_t count, router_done_fn *done,
                                    void *ctx)
{
    router_send(n, group, &(struct router_command){name, arg, count, done, .ctx = ctx});
}

/* Returns true if any request refers to the group. Takes time in proportion to their number. */
bool router_uses_group(const struct node *n, uint32_t group);

#endif
