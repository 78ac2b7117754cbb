#include "node/frontend/pipeline_order.h"
#include "node/router/window.h"
#include "redis/internal/participant.h"

/* Returns true if a transaction would lose what the connection has asked for: a read from a
 * follower, or a MOVED reply. A read that waits for a batched write anyway loses nothing. */
static bool needs_own_route(const struct client *c, const struct command *cmd,
                            const struct cmd_args *a)
{
    uint16_t slot;
    bool redirects = c->node->config.redirect,
         may_be_stale = c->readonly && !(cmd->flags & CMD_WRITE);
    if (!redirects && !may_be_stale) return false;
    const struct group *g = route_keys(c->node, cmd, a, &slot);
    if (redirects && g && !group_serves(g)) return true;
    bool follows_write = c->replies.seq < c->requests.batched_writes_end;
    return may_be_stale && (!g || !group_leader_is_reachable(g) || (g->px && !follows_write));
}

/* Without this, the first command of a pipeline over several groups would have a commit of its own,
 * and each read would have a round of the read index. */
static bool next_command_differs(const struct client *c, uint32_t group)
{
    struct upcoming next;
    if (!order_looks_ahead(&c->order) || !window_peek(c, 0, &next)) return false;
    const struct group *g = window_group(c, &next);
    return g && g->id != group;
}

static bool may_leave_leader(const struct command *cmd)
{
    if (cmd->kind == CMD_IS_BATCH || cmd->kind == CMD_IS_ONCE) return true;
    return cmd->first && !command_has(cmd, CMD_READS_USES);
}

bool pipeline_order_promotes(const struct client *c, const struct command *cmd,
                             const struct cmd_args *a, uint32_t group)
{
    const struct node *n = c->node;
    uint32_t traits = route_has_undeclared_keys(cmd, a) ? ORDER_UNDECLARED : 0;
    if (order_changes_sender(&c->order, group) && publish_order_sender(c, cmd, a, group) == group &&
        cmd->flags & CMD_WRITE &&
        (publish_order_may_notify(n, cmd) || publish_order_applies(cmd, a)))
        traits |= ORDER_NOTIFIES;
    return order_prefers_batch(&c->order, traits, group, next_command_differs(c, group)) &&
           may_leave_leader(cmd) && txn_may_batch(cmd, a) && !n->config.no_txn_batching &&
           !needs_own_route(c, cmd, a);
}

/* A PUBLISH has its reply at once, but sends its message only with that reply. */
void pipeline_order_note_failure(struct client *c, bool timed_out)
{
    if (!order_note_error_reply(&c->order, c->conn->input_bytes, timed_out)) return;
    for (uint32_t i = 1; i < c->replies.count; i++) {
        struct request *r = client_reply_at(c, i)->request;
        if (!r || !(r->command->flags & CMD_PUBLISH) || !r->messages.size) continue;
        buf_deinit(&r->messages);
        request_set_error(r, FAILURE_HALTED);
    }
}
