/* What a client sets for the whole cluster. It is a change of the map like any other, and is
 * answered once every node that is heard has it; who is not heard learns it when it is again.
 *
 * A request in node->decrees has the words for the map's keeper as its arguments, and in `place`
 * the epoch that it waits for; with 0 it is to be sent, from `began` on. */
#include "node/frontend/server_commands.h"

#define RETRY_DELAY_NS (20 * MS)

static void finish(struct request *r)
{
    r->children = 0;
    request_done(r);
}

static void on_reply(void *ctx, struct parsed_reply got)
{
    struct request *r = ctx;
    struct parsed_reply epoch = {0};
    bool done = reply_parse_next(&got, &epoch);
    r->cursor = (uint64_t)epoch.number;
    r->began = r->node->now + RETRY_DELAY_NS;
    list_push(&r->node->setting_changes, &r->link);
    if (done) {
        buf_append_bytes(&r->reply, got.bytes);
    } else if (!reply_is_retryable(got) || r->node->now > r->deadline) {
        reply_error_bytes(&(struct reply){&r->reply, 2}, got.bytes);
        finish(r);
    }
}

void cluster_config_change(struct local_context *l, struct bytes *args, uint32_t count)
{
    if (!l->n->group_count) return reply_error(l->out, TEXT_NOT_JOINED);
    if (l->c->last_command != l->cmd || l->c->session)
        return reply_error(l->out,
                           "ERR that is set for the whole cluster, and not inside a transaction");
    if (node_cluster_version(l->n) < 1)
        return reply_error(l->out, "ERR that can be set once all nodes are upgraded (INFO server)");
    struct request *r = request_new_parent(l->c, l->cmd, &(struct cmd_args){args, count});
    r->changes_setting = true;
    r->children = 1; /* it has its own end */
    list_push(&l->n->setting_changes, &r->link);
}

static bool all_nodes_have_epoch(struct node *n, uint64_t epoch)
{
    for (uint16_t i = 1; i <= n->node_id_max && !MUTANT(MUTANT_CLUSTER_SETTING_EARLY_REPLY); i++)
        if (n->peers[i] && n->peers[i]->epoch < epoch && node_is_reachable(n, i)) return false;
    return n->ring.epoch >= epoch;
}

void cluster_config_end_iteration(struct node *n)
{
    for (struct list *l = n->setting_changes.next, *next; l != &n->setting_changes; l = next) {
        struct request *r = LIST_OF(l, struct request, link);
        next = l->next;
        if (!r->cursor) {
            if (!node_due(n, r->began) || (r->client && client_first_request(r->client) != r))
                continue;
            list_remove(l);
            ring_send_command(n, r->args.v, r->args.count, on_reply, r);
        } else if (all_nodes_have_epoch(n, r->cursor)) {
            finish(r);
        } else if (node_due(n, r->deadline)) {
            buf_clear(&r->reply);
            reply_error(
                &(struct reply){&r->reply, 2},
                "UNKNOWN it is decided, but some node does not have it yet; see `synod status`");
            finish(r);
        }
    }
}
