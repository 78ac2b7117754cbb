/* Keeps a connection's commands in order over all groups (pipeline_order.h). */
#include "node/frontend/pipeline_order.h"
#include "redis/internal/participant.h"

/* The client's node sends the messages of PUBLISH commands in order (router/publish_order.c). */
static bool is_publish(const struct command *cmd)
{
    return cmd && cmd->flags & CMD_PUBLISH;
}

/* The parser passes a pipeline blocker only for a request that waits for its turn by itself. */
bool pipeline_order_waits(struct client *c, const struct command *cmd)
{
    if (c->replies.seq >= c->order.until || c->pipeline_blocker) return false;
    if (is_publish(cmd) && (c->order.only_publishes || MUTANT(ordered_publish_passes)))
        return false;
    c->fenced = !MUTANT(ordered_command_passes);
    return c->fenced;
}

void pipeline_order_note_command(struct client *c)
{
    const struct queued_reply *entry = client_reply_at(c, c->replies.count - 1);
    if (!entry->request && !entry->evaluated_command) return;
    c->order.until = c->replies.seq + c->replies.count;
    c->order.only_publishes = is_publish(entry->command);
}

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
bool pipeline_order_may_promote(const struct client *c, const struct command *cmd,
                                const struct cmd_args *a)
{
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
