/* Repeats a command that changes the state of one node on the other lanes of its host
 * (client_bus.h). */
#include "node/frontend/client_bus.h"

#include <stdlib.h>

static bool is_repeatable(const struct command *cmd, const struct cmd_args *a)
{
    return cmd && command_has(cmd, CMD_ON_ALL_LANES) && a->count >= (uint32_t)abs(cmd->arity);
}

/* The result counts the lanes on which the command has failed. */
static bool repeat_run(struct local_context *l, uint16_t from, struct client_result *result)
{
    if (from == l->n->identity.node) return true;
    l->cmd = command_find(l->a, &(bool){false});
    if (is_repeatable(l->cmd, l->a)) {
        l->handler = l->n->frontend.server_commands[command_index(l->cmd)];
        l->handler->fn(l);
    }
    result->count = !bytes_starts_with(buf_bytes(l->out->out), "+OK");
    return true;
}

static bool repeat_reply(struct local_context *l, const struct client_result *sum,
                         struct request *r)
{
    uint16_t missed = sum->count ? sum->node : sum->unanswered ? sum->unanswered : sum->unreached;
    (void)r;
    if (missed)
        reply_failf(l->out, FAILURE_UNKNOWN,
                    "node %u, a lane of this host, did not confirm the command; other "
                    "lanes have applied it. Repeat it when `synod status` shows all lanes as up",
                    missed);
    else
        reply_ok(l->out);
    return true;
}

const struct client_call_type client_call_lane_repeat = {
    CLIENT_CALL_LANE_REPEAT, 2, true, repeat_run, repeat_reply, .stays_on_host = true};

void lanes_repeat(struct local_context *l)
{
    if (lanes_are_addressed(l))
        client_bus_call(l, &client_call_lane_repeat, l->a);
    else
        reply_ok(l->out);
}
