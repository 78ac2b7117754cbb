/* Sends a client's command on keys to its group. If this node leads the group, the command is
 * evaluated at once. Otherwise it becomes a request; txn/order.h explains how requests stay in
 * order. If the keys belong to several groups, it becomes a transaction. */
#include "node/frontend/follower_reads.h"
#include "node/frontend/pipeline_order.h"
#include "base/assert.h"
#include "base/crash.h"
#include "node/router/last_reply.h"
#include "node/router/obstacle.h"
#include "redis/command/blocking.h"
#include "redis/command/notify.h"
#include "node/frontend/relayed_reads.h"

static struct request *make_request(struct client *c, const struct command *cmd,
                                    const struct cmd_args *a, const struct group *g, int32_t slot)
{
    struct request *r = client_queue_request(c);
    request_set_command(r, cmd, a, c->version);
    r->group = g->id;
    r->keyed = slot >= 0;
    r->slot = (uint16_t)slot;
    if (r->writes) client_note_write(c, g->id);
    client_note_pending_group(c, g->id);
    return r;
}

/* Creates a request for a command that cannot be evaluated here and now. */
static struct request *dispatch_later(struct client *c, const struct command *cmd,
                                      const struct cmd_args *a, struct group *g, int32_t slot,
                                      bool missed)
{
    bool may_send = order_may_send(&c->order, g->id, c->node->leader_epoch);
    struct request *r = make_request(c, cmd, a, g, slot);
    if (missed) {
        r->misses = 1;
        request_wait(r, g);
        request_fetch(r, g);
    } else if (group_serves(g) || !may_send || !request_forward(r, g)) {
        request_wait(r, g);
        group_signal(g, WAIT_ANY_REASON);
    }
    return r;
}

static bool try_relay(struct client *c, const struct command *cmd, const struct cmd_args *a,
                      struct group *g, int32_t slot)
{
    uint16_t follower = relayed_reads_choose(c, cmd, g);
    if (!follower) return false;
    struct request *r = make_request(c, cmd, a, g, slot);
    r->forward.relay = follower;
    if (request_forward(r, g)) return true;
    request_resend(r);
    group_signal(g, WAIT_ANY_REASON);
    return true;
}

/* A command with an idempotency token always gets a request, because it may have to be resent after
 * a failover. */
static void dispatch_idempotent(struct client *c, const struct command *cmd,
                                const struct cmd_args *a, struct group *g, int32_t slot)
{
    struct request *r = make_request(c, cmd, a, g, slot);
    request_wait(r, g);
    if (request_evaluate(r, g) == ATTEMPT_FINISHED) order_note_prompt(&c->order, r->seq);
}

/* Moves the reply of an evaluated command from the client's buffer into a request. This is needed
 * if the command published messages, because only a request can store them. */
static void reply_with_messages(struct request *r, enum failure why, struct reply_barrier barrier,
                                size_t held_before)
{
    struct buf *held = &r->client->replies.buf;
    buf_append(&r->reply, held->data + held_before, held->size - held_before);
    held->size = held_before;
    client_reserve_reply(r, r->reply.size);
    r->failure.why = why;
    r->barrier = barrier;
    request_set_messages(r, buf_bytes(&r->node->view.messages));
    request_evaluated(r);
}

void dispatch_publish(struct client *c, const struct command *cmd, const struct cmd_args *a)
{
    struct view *v = &c->node->view;
    if (order_batches_messages(&c->order)) return (void)txn_begin(c, cmd, a, false);
    publish_order_enter(c, cmd, a, ORDER_SENDER_CLIENT_NODE);
    struct request *r = client_queue_request(c);
    r->command = cmd;
    r->group = UINT32_MAX;
    view_begin(v, &(struct view_source){0}, 0, 0, 0, 0, 0);
    v->audience = c->node->pubsub.subscribers;
    v->containment = c->node->config.containment;
    struct reply out = request_reply(r);
    command_run(cmd, v, a, &out);
    slice_spend(c->node, v->work, 0);
    v->refused ? replica_reply_refused(c->node, &out, v, 0)
               : request_set_messages(r, buf_bytes(&v->messages));
    request_done(r);
}

/* Implements --redirect moved. */
bool dispatch_moved(struct client *c, const struct command *cmd, const struct cmd_args *a,
                    struct group *g, uint16_t slot)
{
    struct node *n = c->node;
    uint16_t leader = group_leader_node(g);
    struct peer *p = node_peer(n, leader);
    size_t before = c->replies.buf.size;
    if (!n->config.redirect || c->follow_epoch || !p || !p->client[0] ||
        route_has_colocated_key(n, cmd, a))
        return false;
    struct reply out = client_reply_writer(c);
    reply_failf(&out, FAILURE_MOVED, "%u %s", slot, client_address_of(c, leader).text);
    client_queue_reply(c, BARRIER_NONE, before);
    return true;
}

static struct eval_options options_of(struct client *c)
{
    return (struct eval_options){client_caller(c), .reply_credit = REPLY_MAX,
                                 .compute_ns = &c->replies.compute_ns,
                                 .writer = replica_writer_id(c->node->identity.node, c->id)};
}

/* For a READONLY client, serves a read from the local follower. The replica must be known to be
 * within the client's MAXLAG, and must have everything that the client has already read or written.
 * Returns false if the read must go to the leader. */
static bool try_follower_read(struct client *c, const struct command *cmd, const struct cmd_args *a,
                              struct group *g, int32_t slot)
{
    size_t before = c->replies.buf.size;
    bool may = c->readonly && !c->tracker && cmd->flags & CMD_READONLY && !group_serves(g) &&
               group_has_slot(g, slot);
    /* EXEC detects only the writes after WATCH, so a read must see all earlier ones. */
    if (may && c->watch_count) return false;
    uint32_t lag_max_ms = c->follower_reads.lag_max_ms, age_ms;
    if (may && c->follower_reads.has_maxlag && node_is_copy(c->node, &age_ms))
        lag_max_ms = age_ms < lag_max_ms ? lag_max_ms - age_ms : 0;
    if (!may || group_staleness(g) > lag_max_ms * MS) return false;
    if (order_follows_undeclared(&c->order, g->id) || order_changes_group(&c->order, g->id) ||
        !client_may_follower_read(c, g) || !txn_allows_follower_read(g, cmd, a, c->db))
        return false;
    /* During a snapshot freeze, the leader may be withholding writes that this replica already
     * has. */
    if (c->node->now < g->follower.reads_after) return false;
    struct crash_note note = {.on_crash = last_reply_to_client, .ctx = c};
    crash_note_push(&note);
    struct reply out = client_reply_writer(c);
    bool done = replica_follower_read(g, cmd, a, options_of(c), &out);
    crash_note_pop(&note);
    if (!done) return false;
    c->node->stats.follower_reads++;
    client_queue_reply(c, BARRIER_NONE, before);
    return true;
}

/* Evaluates a command in a group that this node leads. Queues the reply, or a request if the
 * command cannot finish now. */
static void evaluate_at_leader(struct client *c, const struct command *cmd,
                               const struct cmd_args *a, struct group *g, int32_t slot,
                               const struct eval_options *options)
{
    struct node *n = c->node;
    size_t before = c->replies.buf.size;
    struct reply out = client_reply_writer(c);
    struct reply_barrier barrier;
    if (cmd->flags & CMD_WRITE) client_note_write(c, g->id);
    struct crash_note note = {.on_crash = last_reply_to_client, .ctx = c};
    crash_note_push(&note);
    enum eval_result ran = replica_evaluate(g, cmd, a, options, &out, &barrier);
    crash_note_pop(&note);
    switch (ran) {
    case EVAL_DONE:
        if (n->view.messages.size) {
            enum failure why = c->replies.failure;
            reply_with_messages(make_request(c, cmd, a, g, slot), why, barrier, before);
        } else {
            client_queue_evaluated(c, barrier, before, cmd, a, slot);
        }
        client_note_pending_group(c, g->id);
        break;
    case EVAL_CACHE_MISS: (void)dispatch_later(c, cmd, a, g, slot, true); break;
    case EVAL_RETRY_LATER:
    case EVAL_LOCKED: (void)dispatch_later(c, cmd, a, g, slot, false); break;
    case EVAL_BLOCKED:
    /* impossible: the reply credit is the maximum, and only nodes send SYNOD AWAIT */
    case EVAL_NEEDS_CREDIT: break;
    case EVAL_LONG_RUNNING:
        dispatch_later(c, cmd, a, g, slot, false)->offload.long_running = !options->cheap_only;
        break;
    case EVAL_CROSS_GROUP: script_note_cross_group(n, cmd, a, true); txn_begin(c, cmd, a, false);
    }
}

void dispatch_group(struct client *c, const struct command *cmd, const struct cmd_args *a,
                    struct group *g, int32_t slot)
{
    struct node *n = c->node;
    uint64_t ms;

    struct eval_options options = options_of(c);
    options.cheap_only = slice_is_over(n);
    options.first_attempt = true;
    options.is_pipelined = c->replies.count;
    options.publisher = publish_order_place(c, c->replies.seq + c->replies.count);
    /* Admission has checked the memory budget, except for EXEC, which is a local command there. */
    struct obstacle_query query = {.command = cmd,
                                   .args = a,
                                   .slot = slot,
                                   .db = c->db,
                                   .time_sliced = true,
                                   .budgeted = cmd->kind == CMD_IS_BATCH,
                                   .writer = options.writer,
                                   .arrived_at = n->now};
    enum obstacle obstacle = obstacle_find(g, query);
    /* A full disk is reported below, without the cost of a request. */
    bool served = obstacle == OBSTACLE_NONE || obstacle == OBSTACLE_DISK_FULL;
    bool overtakes = !order_may_send(&c->order, g->id, n->leader_epoch);
    /* a command that may block needs a request, which holds up later ones */
    bool waits = blocking_timeout(cmd, a, &ms);
    if (!served || overtakes || waits) {
        if (!waits && try_follower_read(c, cmd, a, g, slot)) return;
        if (!waits && !g->leading && follower_reads_try(c, cmd, a, g, options)) return;
        if (!g->px && try_relay(c, cmd, a, g, slot)) return;
        bool may_move = cmd->first > 0 && slot >= 0 && !group_serves(g);
        if (may_move && dispatch_moved(c, cmd, a, g, (uint16_t)slot)) return;
        if (waits && c->expects_to_block && blocked_wait_first(c, cmd, a)) return;
        (void)dispatch_later(c, cmd, a, g, slot, false);
        return;
    }
    if (cmd->kind == CMD_IS_ONCE) {
        dispatch_idempotent(c, cmd, a, g, slot);
        return;
    }
    if (staged_string_arg(cmd, a).size) {
        (void)dispatch_later(c, cmd, a, g, slot, false);
        return;
    }
    if (obstacle == OBSTACLE_DISK_FULL) {
        struct reply out = client_reply_writer(c);
        size_t before = c->replies.buf.size;
        n->stats.refused_full++;
        reply_fail(&out, group_disk_full_failure(g));
        client_queue_reply(c, BARRIER_NONE, before);
        return;
    }
    evaluate_at_leader(c, cmd, a, g, slot, &options);
}

bool dispatch_may_batch(struct client *c, const struct command *cmd, const struct cmd_args *a)
{
    uint16_t slot;
    if (!order_is_held(&c->order)) {
        const struct group *g = route_keys(c->node, cmd, a, &slot);
        return g && pipeline_order_promotes(c, cmd, a, g->id);
    }
    if (pipeline_order_promotes(c, cmd, a, ORDER_SENDER_COORDINATOR)) return true;
    return txn_may_batch(cmd, a) && route_is_multi_slot(c, cmd, a);
}

void dispatch_keyed(struct client *c, const struct command *cmd, const struct cmd_args *a,
                    bool traced, struct reply *out)
{
    int32_t slot;
    struct group *g = route_group(c, cmd, a, &slot, out);
    bool is_sharded = c->node->group_count > 1 && (g || slot == SLOT_CROSS_GROUP);
    if (is_sharded && !traced && follower_reads_try_cut(c, cmd, a, g)) return;
    if (slot == SLOT_CROSS_GROUP && !traced && blocked_wait_first(c, cmd, a)) return;
    if (g && !traced && !order_is_clear(&c->order) && pipeline_order_promotes(c, cmd, a, g->id))
        return txn_begin_promoted(c, cmd, a);
    /* A command that has passed a transaction must stay behind it, even if it has only one group.
     */
    if (slot == SLOT_CROSS_GROUP || (g && order_is_held(&c->order))) {
        txn_begin(c, cmd, a, traced);
    } else if (g && traced) {
        dispatch_traced(c, cmd, a, g, slot);
    } else if (g) {
        if (command_runs_others(cmd)) publish_order_enter(c, cmd, a, g->id);
        dispatch_group(c, cmd, a, g, slot);
    }
}

void dispatch_retry(struct request *r)
{
    struct node *n = r->node;
    const struct group *g = route_keys(n, r->command, &r->args, &r->slot);
    client_restart_timing(r->client, r);
    request_reset_attempt(r);
    request_set_deadline(r, n->now + REQUEST_DEADLINE);
    request_set_parked(r, false);
    if (!g) {
        txn_from_request(r);
        return;
    }
    r->keyed = true;
    request_start(r, g->id);
}

void dispatch_traced(struct client *c, const struct command *cmd, const struct cmd_args *a,
                     struct group *g, int32_t slot)
{
    struct request *r = make_request(c, cmd, a, g, slot);
    r->trace.enabled = true;
    r->trace.began = io_now(c->node->io);
    request_wait(r, g);
    group_signal(g, WAIT_ANY_REASON);
}
