/* What a client sets for the whole cluster. It is a change of the map like any other, and is
 * answered once every node that is heard has it; who is not heard learns it when it is again.
 *
 * A request in node->decrees has the words for the map's keeper as its arguments, and in `place`
 * the epoch that it waits for; with 0 it is to be sent, from `began` on. */
#include "node/frontend/server_commands.h"

#define AGAIN_AFTER (20 * MS)

static void end(struct request *r)
{
    r->children = 0;
    request_done(r);
}

static void answered(void *ctx, struct outcome got)
{
    struct request *r = ctx;
    struct outcome epoch = {0};
    bool done = outcome_next(&got, &epoch);
    r->place = (uint64_t)epoch.number;
    r->began = r->node->now + AGAIN_AFTER;
    list_push(&r->node->decrees, &r->link);
    if (done) {
        buf_append_bytes(&r->reply, got.bytes);
    } else if (!outcome_passes(got) || r->node->now > r->deadline) {
        reply_error_bytes(&(struct reply){&r->reply, 2}, got.bytes);
        end(r);
    }
}

void decree(struct local *l, struct bytes *word, uint32_t count)
{
    if (!l->n->group_count) return reply_error(l->out, TEXT_NOT_JOINED);
    if (l->c->last_command != l->cmd || l->c->session)
        return reply_error(l->out,
                           "ERR that is set for the whole cluster, and not inside a transaction");
    if (node_level(l->n) < 1)
        return reply_error(l->out, "ERR that can be set once all nodes are upgraded (INFO server)");
    struct request *r = request_parent(l->c, l->cmd, &(struct cmd_args){word, count});
    r->decrees = true;
    r->children = 1; /* it has its own end */
    list_push(&l->n->decrees, &r->link);
}

static bool all_have(struct node *n, uint64_t epoch)
{
    for (uint16_t i = 1; i <= n->node_max && !MUTANT(MUTANT_DECREE_EARLY); i++)
        if (n->peers[i] && n->peers[i]->epoch < epoch && ring_node_heard(n, i)) return false;
    return n->ring.epoch >= epoch;
}

void decrees_turn(struct node *n)
{
    for (struct list *l = n->decrees.next, *next; l != &n->decrees; l = next) {
        struct request *r = LIST_OF(l, struct request, link);
        next = l->next;
        if (!r->place) {
            if (!node_due(n, r->began) || (r->client && client_first_request(r->client) != r))
                continue;
            list_remove(l);
            ring_ask(n, r->args.v, r->args.count, answered, r);
        } else if (all_have(n, r->place)) {
            end(r);
        } else if (node_due(n, r->deadline)) {
            buf_clear(&r->reply);
            reply_error(
                &(struct reply){&r->reply, 2},
                "UNKNOWN it is decided, but some node does not have it yet; see `synod status`");
            end(r);
        }
    }
}
