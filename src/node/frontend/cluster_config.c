/* Changes that a client makes for the whole cluster: users, CONFIG parameters, function libraries
 * and SCRIPT FLUSH.
 *
 * Each is a change of the cluster map. The client gets its reply once every reachable node has the
 * change. An unreachable node fetches it when it returns, and holds its clients' commands
 * meanwhile (cluster_config_admit).
 *
 * A change of code is the client's own command, whose reply has no epoch. SYNOD MAP EPOCH therefore
 * follows it, and likewise a change of the placement or of the cluster version.
 *
 * The arguments of a pending request are those of the command for group 0.
 *
 * ACL LOAD reads its file before each attempt, and ACL SAVE only writes it. Their requests stay in
 * the list meanwhile, so that they time out if the file's mount stalls.
 *
 * FEED CREATE and FEED DROP take effect in steps. Group 0 accepts them with the id of the feed. The
 * request then only polls that feed, and never repeats its change. */
#include "node/frontend/server_commands.h"
#include "base/input.h"
#include "node/cluster/acl_file.h"
#include "node/cluster/file_edits.h"
#include "node/cluster/lone_host.h"
#include "node/core/rtt.h"
#include "base/array.h"

#include <errno.h>

#define RETRY_DELAY_NS      (20 * MS)
#define STEP_TIMEOUT_MIN_NS (500 * MS)
#define HOLD_NS             (1000 * MS) /* see cluster_config_admit */
#define EDIT_HOLD_NS        (3000 * MS) /* see has_start_settings */

/* Values of task.setting.command, compared by their addresses. */
static const char LOAD_FILE[] = "load", SAVE_FILE[] = "save";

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
        if (!r->task.setting.lacks_epoch) buf_append_bytes(&r->reply, got.bytes);
    } else if (got.type == REPLY_TYPE_INTEGER) {
        /* The groups install a feed one after another. */
        deadline_raise(&r->deadline,
                       DEADLINE_BUDGET_NS + r->node->group_count * node_cluster_allowance(r->node));
        r->task.setting.feed = got.number;
    } else if (!failure_is_transient(got.failure) || r->node->now > request_deadline(r).at) {
        (void)request_clear_reply(r);
        reply_relay(REQUEST_REPLY(r), got.failure, got.bytes);
        fanout_report_partial(r, "the change may still take effect; check `synod status`, and "
                                 "repeat the command to wait for it");
        finish(r);
    }
}

static void on_reply_without_epoch(void *ctx, struct parsed_reply got)
{
    struct request *r = ctx;
    struct reply out = request_reply(r);
    if (got.failure) return on_reply(r, got);
    if (r->command->kind == CMD_IS_FUNCTION_LOAD)
        reply_bulk(&out, got.bytes);
    else
        reply_ok(&out);
    r->failure.partly_done = true;
    list_push(&r->node->frontend.setting_changes, &r->link);
    node_schedule_tick(r->node, 0);
}

static uint64_t step_timeout_ns(struct request *r)
{
    uint64_t least = STEP_TIMEOUT_MIN_NS + node_cluster_allowance(r->node);
    return deadline_left_ns(request_deadline(r), r->node->now, least);
}

static void send_step(struct request *r)
{
    char text[REPLY_I64_MAX], name[COMMAND_NAME_MAX];
    struct bytes epoch = BYTES("epoch");
    struct bytes id = bytes_of(text, reply_format_i64(text, r->task.setting.feed));
    struct router_command step = {
        r->task.setting.command,         r->args.v, r->args.count, on_reply, r,
        .timeout_ns = step_timeout_ns(r)};
    if (r->task.setting.feed) {
        step.name = "synod|feed-await";
        step.arg = &id;
        step.count = 1;
    } else if (r->task.setting.lacks_epoch && r->reply.size) {
        step.name = "synod|map";
        step.arg = &epoch;
        step.count = 1;
    } else if (r->task.setting.lacks_epoch && step.name) {
        step.done = on_reply_without_epoch;
    } else if (r->task.setting.lacks_epoch) {
        command_full_name(r->command, name);
        step.name = name;
        step.arg += 2;
        step.count -= 2;
        step.done = on_reply_without_epoch;
        step.follow_epoch = r->caller.follow_epoch;
    }
    router_send(r->node, 0, &step);
}

/* An earlier attempt of ACL LOAD may have taken effect. */
static void fail_file_step(struct request *r, int error)
{
    if (r->task.setting.retry_at || (error == -ETIMEDOUT && r->task.setting.command == SAVE_FILE))
        reply_failf(
            REQUEST_REPLY(r), FAILURE_UNKNOWN,
            "cannot access the file given by --aclfile: %s; the command may still take effect",
            input_error(error));
    else
        reply_failf(REQUEST_REPLY(r), FAILURE_UNAVAILABLE,
                    "cannot access the file given by --aclfile: %s", input_error(error));
    finish(r);
}

static void on_file_read(struct node *n, void *ctx, int result, struct bytes text)
{
    struct request *r = ctx;
    if (!r) return;
    if (result) return fail_file_step(r, result);
    acl_warn_of_unknown_rules(n, text);
    struct bytes args[] = {r->args.v[0], r->args.v[1], r->args.v[2], text};
    list_remove(&r->link);
    router_send(n, 0,
                &(struct router_command){"synod|map", args, COUNT_OF(args), on_reply, r,
                                         .timeout_ns = step_timeout_ns(r)});
}

static void on_file_written(struct node *n, void *ctx, int result, struct bytes text)
{
    struct request *r = ctx;
    if (!result) file_edits_note_save(n, text);
    if (!r) return;
    if (result) return fail_file_step(r, result);
    reply_ok(REQUEST_REPLY(r));
    finish(r);
}

static void continue_file_step(struct request *r)
{
    struct node *n = r->node;
    struct acl_file *file = file_edits_acl_file(n);
    SCOPED_BUF text = {};
    if (!file->done && r->task.setting.command == LOAD_FILE) {
        acl_file_try(n, file, nullptr, on_file_read, r);
    } else if (!file->done) {
        acl_put_file(n, &text);
        acl_file_try(n, file, &(struct bytes){text.data, text.size}, on_file_written, r);
    }
    if (!node_due(n, request_deadline(r).at)) return;
    if (file->ctx == r) file->ctx = nullptr;
    fail_file_step(r, -ETIMEDOUT);
}

static struct request *begin_change(struct client *c, const struct command *cmd,
                                    const struct cmd_args *a)
{
    struct request *r = request_new_parent(c, cmd, a);
    r->frontend.purpose = PURPOSE_SETTING;
    request_claim_parent(r);
    order_after_replies(&c->order, r->seq);
    list_push(&c->node->frontend.setting_changes, &r->link);
    return r;
}

void cluster_config_change_code(struct client *c, const struct command *cmd,
                                const struct cmd_args *a)
{
    begin_change(c, cmd, a)->task.setting.lacks_epoch = true;
}

static void send_change(struct local_context *l, const char *name, const struct cmd_args *a,
                        bool lacks_epoch)
{
    if (!l->n->group_count) return reply_fail(l->out, FAILURE_NOT_JOINED);
    if (l->c->last_command != l->cmd || l->c->session)
        return reply_error(l->out, "ERR a cluster-wide setting cannot be changed inside a "
                                   "transaction; send the command on its own");
    struct request *r = begin_change(l->c, l->cmd, a);
    r->task.setting.command = name;
    r->task.setting.lacks_epoch = lacks_epoch;
}

void cluster_config_send(struct local_context *l, const char *name, struct bytes *args,
                         uint32_t count)
{
    send_change(l, name, &(struct cmd_args){args, count}, false);
}

void cluster_config_send_plain(struct local_context *l, const char *name, struct bytes *args,
                               uint32_t count)
{
    send_change(l, name, &(struct cmd_args){args, count}, true);
}

void cluster_config_load_file(struct local_context *l, struct bytes *args, uint32_t count)
{
    send_change(l, LOAD_FILE, &(struct cmd_args){args, count}, false);
}

void cluster_config_save_file(struct local_context *l)
{
    if (l->c->last_command != l->cmd || l->c->session)
        return reply_error(
            l->out, "ERR ACL SAVE cannot run inside a transaction; send the command on its own");
    struct request *r = begin_change(l->c, l->cmd, l->a);
    r->task.setting.command = SAVE_FILE;
    r->frontend.purpose = PURPOSE_NONE; /* the connection must not outlast its user's rights */
}

/* A leader that is only paused could use the old rules until it is replaced. The wait is bounded,
 * because a group without a majority must not keep a right from being revoked. */
static bool awaits_successor(const struct node *n, uint16_t id)
{
    return n->now < node_silent_after(n, id) + HOLD_NS && node_may_lead_unseen(n, id);
}

static bool all_nodes_have_epoch(struct node *n, uint64_t epoch)
{
    bool all = n->ring.epoch >= epoch;
    NODE_FOR_EACH (n, i) {
        struct peer *p = node_peer(n, i);
        if (!p || p->epoch >= epoch) continue;
        peer_need_heartbeats(p);
        if (node_is_reachable(n, i) || peer_may_connect_soon(p) || awaits_successor(n, i))
            all = false;
    }
    return all;
}

/* The other nodes may have regarded this one as unreachable. They count an election timeout from
 * its last heartbeat, which is up to one interval older than the stall. A second interval allows
 * for the network. */
static void note_stall(struct node *n)
{
    struct map_sync_state *map = &n->cluster.map;
    uint64_t since = n->loop.last_iteration_at;
    uint64_t margin_ms = 2 * n->config.timing.heartbeat_ms;
    if (n->now + margin_ms * MS <= since + n->config.timing.election_ms * MS) return;
    if (map->stall_noted_at > since) return;
    map->stall_noted_at = map->returned_at = n->now;
    NODE_FOR_EACH (n, i)
        if (node_peer(n, i)) ring_on_peer_return(node_peer(n, i));
}

/* The wait is bounded, because a node without a majority must still answer its clients. */
void cluster_config_admit(struct client *c)
{
    struct node *n = c->node;
    note_stall(n);
    uint64_t until = n->cluster.map.returned_at + HOLD_NS;
    if (n->now >= until || c->wait || !n->ring.epoch) return;
    if (ring_is_confirmed(n)) return;
    client_stall(c, CLIENT_WAIT_SETTINGS);
    node_schedule_tick(n, until);
}

/* After a restart the wait is bounded, because the other groups serve without group 0 (G4). */
static bool has_start_settings(struct node *n)
{
    uint64_t epoch = file_edits_settings_epoch(n);
    if (lone_host_waits(n)) return false;
    if (!epoch || (n->ring.epoch >= epoch && all_nodes_have_epoch(n, epoch))) return true;
    return !file_edits_found_cluster(n) && node_due(n, n->lifecycle.started_at + EDIT_HOLD_NS);
}

bool cluster_config_holds(struct node *n, const struct command *cmd)
{
    if (n->clients.has_start_settings || has_start_settings(n)) return false;
    return !(cmd->flags & CMD_LOCAL) || cmd->kind == CMD_IS_EXEC || cmd->kind == CMD_IS_TRACE ||
           cmd->traits & CMD_SHOWS_SETTINGS;
}

void cluster_config_end_iteration(struct node *n)
{
    if (!n->clients.has_start_settings && has_start_settings(n)) {
        n->clients.has_start_settings = true;
        if (n->clients.postponed_count) node_schedule_tick(n, 0); /* resumes them */
    }
    note_stall(n);
    script_follow_map(n);
    LIST_FOR_EACH_SAFE (struct request, r, &n->frontend.setting_changes, link) {
        if (!r->task.setting.epoch) {
            if (!node_due(n, r->task.setting.retry_at) || request_turn(r) == ORDER_WAIT) continue;
            if (r->task.setting.command == LOAD_FILE || r->task.setting.command == SAVE_FILE) {
                continue_file_step(r);
                continue;
            }
            list_remove(&r->link);
            send_step(r);
        } else if (all_nodes_have_epoch(n, r->task.setting.epoch)) {
            finish(r);
        } else if (node_due(n, request_deadline(r).at)) {
            buf_clear(&r->reply);
            reply_failf(REQUEST_REPLY(r), FAILURE_UNKNOWN,
                        "the change is committed, but some node has not received it yet; "
                        "check the nodes with `synod status`");
            finish(r);
        }
    }
}
