#include "node/router/request.h"
#include "base/assert.h"
#include "base/mem.h"

#define WORDS_FEW 12

static struct request *request_of(struct node *n, const struct call *c)
{
    const struct command *cmd = command_named(c->name);
    struct bytes few[WORDS_FEW];
    struct cmd_args a = {c->count + 2 <= WORDS_FEW ? few : mem_alloc((c->count + 2) * sizeof *few),
                         0};
    ASSERT(cmd);
    if (cmd->parent) a.v[a.count++] = bytes_str(cmd->parent);
    a.v[a.count++] = bytes_str(cmd->name);
    for (uint32_t i = 0; i < c->count; i++) a.v[a.count++] = c->arg[i];

    struct request *r = request_new(n);
    request_take(r, cmd, &a, 2);
    if (a.v != few) mem_free(a.v);
    r->db = c->db;
    r->done = c->done;
    r->done_ctx = c->ctx;
    r->traced = c->report != NULL;
    r->report = c->report;
    r->upto = c->upto;
    if (c->within) request_until(r, n->now + c->within);
    return r;
}

void call_group(struct node *n, uint32_t group, const struct call *c)
{
    if (group < n->group_count)
        request_start(request_of(n, c), group);
    else if (c->done)
        c->done(c->ctx,
                (struct outcome){OUTCOME_AGAIN,
                                 .bytes = BYTES("TRYAGAIN this node does not know the group yet")});
}

struct request *call_slot(struct node *n, uint16_t slot, const struct call *c)
{
    struct request *r = request_of(n, c);
    r->keyed = true;
    r->slot = slot;
    request_start(r, n->slot_group[slot]);
    return r;
}

struct request *call_part(struct request *parent, const struct command *cmd,
                          const struct cmd_args *a, uint32_t group)
{
    struct request *r = request_new(parent->node);
    request_take(r, cmd, a, parent->version);
    r->db = parent->db;
    if (!parent->deletes) r->ticket = parent->ticket; /* else it may delete all, and sees none */

    r->parent = parent;
    parent->children++;
    request_start(r, group);
    return r;
}

struct request *call_own(struct node *n, const struct call *c)
{
    struct request *r = request_of(n, c);
    r->group = UINT32_MAX;
    r->state = REQUEST_RUNNING;
    r->children = 1; /* it has its own end */
    return r;
}
