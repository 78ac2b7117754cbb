#include "node/frontend/pipeline_order.h"
#include "redis/internal/participant.h"

/* Returns true if a transaction would lose what the connection has asked for: a read from a
 * follower, or a MOVED reply. */
static bool needs_own_route(const struct client *c, const struct command *cmd,
                            const struct cmd_args *a)
{
    uint16_t slot;
    if (c->readonly && !(cmd->flags & CMD_WRITE)) return true;
    const struct group *g = c->node->config.redirect ? route_keys(c->node, cmd, a, &slot) : NULL;
    return g && !group_serves(g);
}

/* Without this, the first command of a pipeline over several groups would have a commit of its own,
 * and each read would have a round of the read index. */
static bool next_command_differs(const struct client *c, uint32_t group)
{
    const struct client_read_index *x = &c->read_index;
    struct resp_args args = {0};
    const struct group *g = NULL;
    uint16_t slot;
    if (!c->more_input || !order_looks_ahead(&c->order)) return false;
    struct bytes rest = bytes_of(x->input.data + x->command_end, x->input.size - x->command_end);
    if (resp_parse(&args, rest) > 0 && args.count) {
        struct cmd_args a = {args.v, args.count};
        const struct command *cmd = command_find(&a, NULL);
        if (cmd && cmd->first && command_arity_fits(cmd, &a))
            g = route_keys(c->node, cmd, &a, &slot);
    }
    resp_args_deinit(&args);
    return g && g->id != group;
}

/* Subcommands are left out, because some report the state of a leader, as OBJECT FREQ does. A
 * command that may publish is left out, because a return to the router would change its sender. */
bool pipeline_order_promotes(const struct client *c, const struct command *cmd,
                             const struct cmd_args *a, uint32_t group)
{
    uint32_t traits = route_has_undeclared_keys(cmd, a) ? ORDER_UNDECLARED : 0;
    if (!order_prefers_batch(&c->order, traits, group, next_command_differs(c, group)))
        return false;
    bool on_keys = cmd->kind == CMD_IS_BATCH || (cmd->first && !cmd->parent);
    return on_keys && txn_may_batch(cmd, a) && !c->node->config.no_txn_batching &&
           !needs_own_route(c, cmd, a) && !publish_order_applies(c->node, cmd, a);
}

/* A PUBLISH has its reply at once, but sends its message only with that reply. */
void pipeline_order_note_failure(struct client *c, bool timed_out)
{
    if (!order_note_error_reply(&c->order, c->conn->input_bytes, timed_out)) return;
    for (uint32_t i = 1; i < c->replies.count && !MUTANT(ordered_publish_passes); i++) {
        struct request *r = client_reply_at(c, i)->request;
        if (!r || !(r->command->flags & CMD_PUBLISH) || !r->messages.size) continue;
        buf_deinit(&r->messages);
        request_set_error(r, FAILURE_HALTED);
    }
}
