#include "node/frontend/pipeline_order.h"
#include "redis/internal/participant.h"

/* Returns true if a transaction would lose what the connection has asked for: a read from a
 * follower, a key that is not touched, or a MOVED reply. */
static bool needs_own_route(const struct client *c, const struct command *cmd,
                            const struct cmd_args *a)
{
    uint16_t slot;
    if (c->no_touch || (c->readonly && !(cmd->flags & CMD_WRITE))) return true;
    const struct group *g = c->node->config.redirect ? route_keys(c->node, cmd, a, &slot) : NULL;
    return g && !group_serves(g);
}

/* Subcommands are left out, because some report the state of a leader, as OBJECT FREQ does. A
 * command that may publish is left out, because a return to the router would change its sender. */
bool pipeline_order_promotes(const struct client *c, const struct command *cmd,
                             const struct cmd_args *a, uint32_t group)
{
    uint32_t traits = route_has_undeclared_keys(cmd, a) ? ORDER_UNDECLARED : 0;
    if (!order_prefers_batch(&c->order, traits, group, c->more_input)) return false;
    bool on_keys = cmd->kind == CMD_IS_BATCH || (cmd->first && !cmd->parent);
    return on_keys && txn_may_batch(cmd, a) && !c->node->config.no_txn_batching &&
           !needs_own_route(c, cmd, a) && !publish_order_applies(c->node, cmd, a);
}

/* Between BEGIN and COMMIT, no write has taken effect yet, and the client decides how to go on.
 * Administrative commands report their progress with the same codes, and write no keys. */
void pipeline_order_note_reply(struct client *c, struct bytes reply)
{
    if (!reply.size || reply.data[0] != '-' || MUTANT(ordered_continues_after_failure)) return;
    const struct queued_reply *entry = client_reply_at(c, 0);
    if (entry->command && entry->command->flags & CMD_ADMIN) return;
    const struct command *cmd = entry->request ? entry->request->command : entry->evaluated_command;
    enum reply_status status = reply_parse(reply).status;
    bool dropped = status == REPLY_STATUS_TRYAGAIN || status == REPLY_STATUS_CLUSTERDOWN ||
                   status == REPLY_STATUS_TXNABORT;
    if (status == REPLY_STATUS_UNKNOWN || (dropped && cmd && cmd->flags & CMD_WRITE && !c->session))
        c->order.halted = c->closing = true;
}

/* The members of a batch finish together, so an unfinished request has not started. */
bool pipeline_order_must_close(const struct client *c)
{
    const struct request *next = client_first_request(c);
    return c->order.halted && next && next->state != REQUEST_DONE;
}
