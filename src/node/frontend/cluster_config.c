/* Settings that a client changes for the whole cluster, such as users and CONFIG parameters.
 *
 * Each is an ordinary change of the cluster map. The client gets its reply once every reachable
 * node has the change. An unreachable node receives it when it reconnects.
 *
 * The arguments of a pending request are those of the command for group 0.
 *
 * FEED CREATE and FEED DROP take effect in steps. Group 0 accepts them with the id of the feed. The
 * request then only polls that feed, and never repeats its change. */
#include "node/frontend/server_commands.h"
#include "node/core/rtt.h"

#define RETRY_DELAY_NS      (20 * MS)
#define STEP_TIMEOUT_MIN_NS (500 * MS)

static void finish(struct request *r)
{
    request_release_parent(r);
    request_done(r);
}

static void on_reply(void *ctx, struct parsed_reply got)
{
    struct request *r = ctx;
    struct parsed_reply epoch = {0};
    bool done = reply_parse_next(&got, &epoch);
    r->task.setting.epoch = (uint64_t)epoch.number;
    r->task.setting.retry_at = r->node->now + RETRY_DELAY_NS;
    list_push(&r->node->frontend.setting_changes, &r->link);
    r->failure.partly_done |= got.type == REPLY_TYPE_INTEGER;
    if (done) {
        buf_append_bytes(&r->reply, got.bytes);
    } else if (got.type == REPLY_TYPE_INTEGER) {
        /* The groups install a feed one after another. */
        if (!r->task.setting.feed)
            r->deadline += r->node->group_count * node_cluster_allowance(r->node);
        r->task.setting.feed = got.number;
    } else if (!reply_is_retryable(got) || r->node->now > r->deadline) {
        reply_error_bytes(&(struct reply){&r->reply, 2}, got.bytes);
        fanout_report_partial(r, "the change may still take effect; check `synod status`, and "
                                 "repeat the command to wait for it");
        finish(r);
    }
}

static void send_step(struct request *r)
{
    char text[REPLY_I64_MAX];
    struct bytes id = bytes_of(text, reply_format_i64(text, r->task.setting.feed));
    uint64_t now = r->node->now;
    if (r->client) request_renew_deadline(r, r->client);
    uint64_t least = STEP_TIMEOUT_MIN_NS + node_cluster_allowance(r->node);
    uint64_t timeout = r->deadline > now + least ? r->deadline - now : least;
    struct router_command step = {r->task.setting.command, r->args.v, r->args.count, on_reply, r,
                                  .timeout_ns = timeout};
    if (r->task.setting.feed) step.name = "synod|feed-await", step.arg = &id, step.count = 1;
    if (MUTANT(setting_outlives_deadline)) step.timeout_ns = 0;
    router_send(r->node, 0, &step);
}

void cluster_config_send(struct local_context *l, const char *name, struct bytes *args,
                         uint32_t count)
{
    if (!l->n->group_count) return reply_error(l->out, TEXT_NOT_JOINED);
    if (l->c->last_command != l->cmd || l->c->session)
        return reply_error(l->out, "ERR a cluster-wide setting cannot be changed inside a "
                                   "transaction; send the command on its own");
    struct request *r = request_new_parent(l->c, l->cmd, &(struct cmd_args){args, count});
    r->frontend.purpose = PURPOSE_SETTING;
    r->task.setting.command = name;
    request_claim_parent(r);
    order_after_replies(&l->c->order, r->seq);
    list_push(&l->n->frontend.setting_changes, &r->link);
}

static bool all_nodes_have_epoch(struct node *n, uint64_t epoch)
{
    if (MUTANT(cluster_setting_early_reply)) return true;
    NODE_FOR_EACH (n, i)
        if (node_peer(n, i) && node_peer(n, i)->epoch < epoch && node_is_reachable(n, i))
            return false;
    return n->ring.epoch >= epoch;
}

void cluster_config_end_iteration(struct node *n)
{
    LIST_FOR_EACH_SAFE (struct request, r, &n->frontend.setting_changes, link) {
        if (!r->task.setting.epoch) {
            if (!node_due(n, r->task.setting.retry_at) || request_turn(r) == ORDER_WAIT) continue;
            list_remove(&r->link);
            send_step(r);
        } else if (all_nodes_have_epoch(n, r->task.setting.epoch)) {
            finish(r);
        } else if (node_due(n, r->deadline)) {
            buf_clear(&r->reply);
            reply_error(&(struct reply){&r->reply, 2},
                        "UNKNOWN the change is committed, but some node has not received it yet; "
                        "check the nodes with `synod status`");
            finish(r);
        }
    }
}
