#include "node/router/request.h"
#include "base/assert.h"
#include "base/mem.h"

#define STACK_ARGS_MAX 12

static struct request *request_of(struct node *n, const struct router_command *c)
{
    const struct command *cmd = command_named(c->name);
    struct bytes few[STACK_ARGS_MAX];
    struct cmd_args a = {
        c->count + 2 <= STACK_ARGS_MAX ? few : mem_alloc((c->count + 2) * sizeof *few), 0};
    ASSERT(cmd);
    if (cmd->parent) a.v[a.count++] = bytes_str(cmd->parent);
    a.v[a.count++] = bytes_str(cmd->name);
    for (uint32_t i = 0; i < c->count; i++) a.v[a.count++] = c->arg[i];

    struct request *r = request_new(n);
    request_set_command(r, cmd, &a, 2);
    if (a.v != few) mem_free(a.v);
    r->caller.db = c->db;
    r->caller.follow_epoch = c->follow_epoch;
    r->caller.user_id = c->user_id;
    r->callback.done = c->done;
    r->callback.ctx = c->ctx;
    r->failure.late = c->late;
    r->callback.unordered = c->unordered;
    r->callback.frees_ctx = c->frees_ctx;
    r->trace.enabled = c->report != NULL;
    r->trace.report = c->report;
    r->callback.visible_position_out = c->visible_position;
    r->callback.compute_ns_out = c->compute_ns;
    if (c->timeout_ns) request_set_deadline(r, deadline_fixed(n->now + c->timeout_ns));
    return r;
}

struct request *router_send(struct node *n, uint32_t group, const struct router_command *c)
{
    if (group_find(n, group) || group_is_superseded(n, group)) {
        struct request *r = request_of(n, c);
        request_start(r, group);
        return r;
    }
    if (c->done)
        c->done(c->ctx, reply_of_failure(FAILURE_TRYAGAIN,
                                         BYTES("TRYAGAIN this node does not know the group yet; "
                                               "nothing was changed, send the command again")));
    return NULL;
}

bool router_uses_group(const struct node *n, uint32_t group)
{
    LIST_FOR_EACH (const struct request, r, &n->router.requests, all)
        if (r->group == group) return true;
    return false;
}

struct request *router_send_to_slot(struct node *n, uint16_t slot, const struct router_command *c)
{
    struct request *r = request_of(n, c);
    r->keyed = true;
    r->slot = slot;
    request_start(r, n->slot_group[slot]);
    return r;
}

struct request *router_send_child(struct request *parent, const struct command *cmd,
                                  const struct cmd_args *a, uint32_t group)
{
    struct request *r = request_new(parent->node);
    request_set_command(r, cmd, a, parent->caller.version);
    request_set_deadline(r, request_deadline(parent));
    r->caller = parent->caller;
    /* a deleting parent may delete all keys and returns none */
    if (parent->fanout.deletes) r->caller.user_id = 0;

    r->parent = parent;
    parent->fanout.children++;
    request_start(r, group);
    return r;
}

struct request *router_new_local(struct node *n, const struct router_command *c)
{
    struct request *r = request_of(n, c);
    r->group = UINT32_MAX;
    request_set_state(r, REQUEST_RUNNING);
    r->fanout.children = 1; /* keeps the deadline check from ending it */
    return r;
}
