/* The life of a request. A command for a group that this node leads is evaluated at once if
 * possible. Otherwise it becomes a request, which waits (for a leader, for capacity, for a disk
 * read), is forwarded to the leader's node, or fans out to all groups.
 *
 * This file creates requests, ends them and enforces their deadlines. request_route.c decides where
 * one runs, request_evaluate.c runs it here, and request_peer.c handles what other nodes send. */
#include "node/router/request_internal.h"
#include "node/router/order_waiver.h"
#include "base/mem.h"
#include "node/replica/read_index.h"
#include "node/core/rtt.h"
#include "node/core/settings.h"
#include "node/router/leader_receipts.h"

#define COMPUTE_US_MIN      50
#define EARLY_REJECT_MARGIN (1000 * MS)
#define DEADLINE_CHECK_NS_PER_REQUEST                                                              \
    1000u                 /* shortest interval; a check takes a few percent of it */
#define SPARES_MAX  1024u /* finished requests are recycled, so forwarding does not allocate */
#define SPARE_BYTES 1024u /* requests with larger buffers are not recycled */

/* ---- creating and ending ---- */

struct request *request_new(struct node *n)
{
    struct list *spare = list_pop(&n->router.spares);
    struct request *r = spare ? LIST_OF(spare, struct request, all) : mem_zalloc(sizeof *r);
    if (spare) {
        n->router.spare_count--;
        memset(r, 0, offsetof(struct request, bytes));
        buf_clear(&r->bytes);
        buf_clear(&r->reply);
    }
    r->node = n;
    r->id = ++n->router.last_id;
    r->arrived_at = n->now;
    r->barrier = BARRIER_NONE;
    r->credit.bytes = REPLY_MAX;
    list_init(&r->link);
    list_init(&r->credit.link);
    list_init(&r->slice.link);
    list_init(&r->order.followers);
    list_push(&n->router.requests, &r->all);
    n->router.request_count++;
    return r;
}

void request_reset_attempt(struct request *r)
{
    r->lock.blocked = r->offload.long_running = false;
    r->failure.why = FAILURE_NONE;
    r->misses = 0;
    r->offload.age = 0;
    r->barrier = BARRIER_NONE;
}

void request_set_parked(struct request *r, bool parked)
{
    struct node *n = r->node;
    if (r->parked == parked) return;
    r->parked = parked;
    n->router.request_count += parked ? -1u : 1u;
    list_remove(&r->all);
    list_push(parked ? &n->router.parked : &n->router.requests, &r->all);
    if (!parked) request_set_deadline(r, r->deadline);
}

void request_set_command(struct request *r, const struct command *cmd, const struct cmd_args *a,
                         uint8_t version)
{
    const struct client *c = r->client;
    copy_args(r, a);
    r->command = cmd;
    r->caller.version = version;
    r->writes = (cmd->flags & CMD_WRITE) != 0;
    request_set_deadline(
        r, c ? client_reply_deadline(client_reply_at(c, (uint32_t)(r->seq - c->replies.seq)))
             : deadline_start(r->node->now));
}

struct request *request_new_parent(struct client *c, const struct command *cmd,
                                   const struct cmd_args *a)
{
    struct request *r = client_queue_request(c);
    request_set_command(r, cmd, a, c->version);
    r->group = UINT32_MAX;
    request_set_state(r, REQUEST_RUNNING);
    return r;
}

void request_set_messages(struct request *r, struct bytes messages)
{
    buf_clear(&r->messages);
    if (!messages.size) return;
    buf_append_bytes(&r->messages, messages);
    if (r->client) client_charge_bytes(r->client, r, messages.size);
}

/* A request still has its messages if its requester has disconnected, or is not a client. Those
 * with a place in a connection's order could now overtake others, and belong to no write. */
static void publish(struct request *r)
{
    if (r->state == REQUEST_DONE && !r->order.publisher.epoch)
        buf_append_bytes(&r->node->pubsub.messages, buf_bytes(&r->messages));
    slice_spend(r->node, 0, r->messages.size);
    buf_deinit(&r->messages);
}

static void request_destroy(struct request *r)
{
    buf_deinit(&r->bytes);
    buf_deinit(&r->reply);
    mem_free(r);
}

void request_free(struct request *r)
{
    if (r->messages.data) publish(r);
    trace_end(r->trace.timeline);
    if (r->key_wait.waiter) waits_drop(&group_of(r->node, r->group)->waits, r->key_wait.waiter);
    if (r->frontend.blocked) r->node->hooks.router->on_free(r);
    if (r->fanout.pause.heap_index) timer_cancel(&r->node->timers, &r->fanout.pause);
    leader_order_advance(r);
    lock_order_leave(&r->lock.claim);
    offload_free(r);
    staged_free(r);
    shared_buf_release(r->shared_args);
    if (r->receipt.reply) shared_buf_release(r->receipt.reply);
    list_remove(&r->all);
    r->node->router.request_count -= !r->parked;
    list_remove(&r->link);
    list_remove(&r->slice.link);
    unmap(r);
    if (r->fetch.done) layers_fetch_deinit(&r->fetch);
    struct node *n = r->node;
    bool large = r->bytes.capacity > SPARE_BYTES || r->reply.capacity > SPARE_BYTES;
    if (large || n->router.spare_count >= SPARES_MAX) {
        request_destroy(r);
    } else {
        list_push_front(&n->router.spares, &r->all);
        n->router.spare_count++;
    }
}

/* Unpacks a traced reply; trace.c describes the format of `wire`. A client gets an array of the
 * trace lines and the command's reply. A coordinator gets the two separately. */
void trace_reply(struct request *r, struct bytes wire)
{
    struct node *n = r->node;
    struct buf combined = {0}, text = {0};
    struct reader in = reader_of(wire);
    struct bytes report = reader_take(&in, reader_u32(&in)),
                 reply = bytes_of(in.at, reader_remaining(&in));
    const struct group *g = group_of(n, r->group);

    if (in.bad) {
        reply = wire;
        report = (struct bytes){0};
    } /* a plain error reply */
    if (r->trace.report) {
        buf_append_bytes(r->trace.report, report);
        buf_append_bytes(&r->reply, reply);
        return;
    }
    buf_printf(&text, "hash: slot %u, group %u (slots %u-%u)\n", r->slot, r->group, g->slot_lo,
               g->slot_hi - 1);
    if (!report.size && !group_leader_is_reachable(g))
        buf_printf(&text, "route: asked node %u, which has reached no leader\n", n->identity.node);
    else
        buf_printf(&text,
                   "route: asked node %u, leader node %u%s"
                   "\tstep=route\tnode=%u\tleader=%u\tgroup=%u\tslot=%u\n",
                   n->identity.node, group_leader_node(g),
                   group_leader_node(g) == n->identity.node ? "" : ", forwarded", n->identity.node,
                   group_leader_node(g), r->group, r->slot);
    buf_append_bytes(&text, report);
    double us = (double)(io_now(n->io) - r->trace.began) / 1000.0;
    buf_printf(&text, "total at node %u: %.1f us\tstep=total\treplied_us=%.1f\n", n->identity.node,
               us, us);
    trace_put_lines(&(struct reply){&combined, r->caller.version}, r->trace.form, buf_bytes(&text),
                    reply);
    buf_deinit(&text);
    buf_deinit(&r->reply);
    r->reply = combined;
}

/* Puts the leader's trace in front of the reply (trace.c). */
static void wrap_traced(struct request *r)
{
    struct buf report = {0}, combined = {0};
    if (r->trace.report) {
        if (r->trace.timeline)
            trace_report(group_of(r->node, r->group), r->trace.timeline, r->trace.report);
        return;
    }
    if (r->trace.timeline) trace_report(group_of(r->node, r->group), r->trace.timeline, &report);
    buf_u32(&combined, (uint32_t)report.size);
    buf_append_bytes(&combined, buf_bytes(&report));
    buf_append_bytes(&combined, buf_bytes(&r->reply));
    buf_deinit(&report);
    if (r->origin.node) {
        buf_deinit(&r->reply);
        r->reply = combined;
    } else {
        trace_reply(r, buf_bytes(&combined));
        buf_deinit(&combined);
    }
}

void request_set_error(struct request *r, enum failure why)
{
    struct reply out = request_clear_reply(r);
    reply_fail(&out, why);
}

/* A command's own error is its true reply, because the leader has looked for its token first. Any
 * other failure of this attempt does not prove that the earlier attempt failed. */
static void keep_outcome_unknown(struct request *r)
{
    if (failure_outcome(r->failure.why) > OUTCOME_OWN_ERROR)
        request_set_error(r, FAILURE_LEADER_LOST);
}

/* Q2 in txn/order.h. If the reply may halt the pipeline or close the connection at the client's
 * node, the commands that wait behind it here must return to that node too. */
static void fence_behind_failure(const struct request *r)
{
    bool strict = caller_keeps_order(r->node, &r->caller);
    bool halts = order_outcome_halts(failure_outcome(r->failure.why), r->writes ? ORDER_WRITES : 0);
    bool closes = failure_closes_connection(r->failure.why) && command_runs_others(r->command);
    if (((strict && halts) || closes)) leader_order_fence_set(r);
}

/* Short times are left out, so that the replies to ordinary commands do not grow. */
uint32_t request_reported_us(uint64_t compute_ns)
{
    uint64_t us = compute_ns / 1000;
    if (us < COMPUTE_US_MIN) return 0;
    return us < UINT32_MAX ? (uint32_t)us : UINT32_MAX;
}

void request_done(struct request *r)
{
    struct node *n = r->node;
    if (r->failure.maybe_executed) keep_outcome_unknown(r);
    if (r->failure.why && r->origin.node) fence_behind_failure(r);
    if (r->receipt.boot && !r->receipt.has_reply) leader_receipts_note_reply(r, false);
    if (r->trace.enabled && r->state != REQUEST_FORWARDED) wrap_traced(r);
    if (r->offload.state) offload_free(r);
    lock_order_leave(&r->lock.claim);
    request_pass_turn(r);
    leader_order_advance(r);
    list_remove(&r->link);
    list_remove(&r->slice.link);
    unmap(r);
    request_set_state(r, REQUEST_DONE);
    if (r->client && n->hooks.router->intercept_reply(r)) return;
    request_wake(r);
    if (r->callback.visible_position_out)
        *r->callback.visible_position_out = r->barrier.visible_position;
    if (r->callback.compute_ns_out) *r->callback.compute_ns_out = r->charge.compute_ns;
    if (r->parent) {
        r->parent->charge.compute_ns += r->charge.compute_ns;
        fanout_child_done(r->parent, r);
        request_free(r);
    } else if (r->origin.node) {
        if (r->origin.conn)
            peer_put_reply(
                node_peer(n, r->origin.node),
                &(struct wire_reply){.id = r->origin.id,
                                     .status = WIRE_DONE,
                                     .failure = r->failure.why,
                                     .visible_position = r->barrier.visible_position,
                                     .reply = buf_bytes(&r->reply),
                                     .messages = buf_bytes(&r->messages),
                                     .compute_us = request_reported_us(r->charge.compute_ns)});
        if (r->origin.conn) buf_clear(&r->messages);
        if (r->command->kind == CMD_IS_READ_INDEX)
            read_index_send_commit(group_of(n, r->group), r->origin.node);
        request_free(r);
    } else if (r->callback.done) {
        r->callback.done(r->callback.ctx, request_result(r));
        request_free(r);
    } else if (r->client) {
        if (list_empty(&r->client->waiting))
            list_push(&n->clients.with_replies, &r->client->waiting);
        node_mark_replies_ready(n);
        client_reserve_reply(r, r->reply.size);
        if (r->client->paused) client_update_pause(r->client);
    } else {
        request_free(r);
    }
}

void request_error(struct request *r, enum failure why)
{
    request_set_error(r, why);
    request_done(r);
}

void request_time_out(struct request *r)
{
    enum timeout_cause cause = request_timeout_cause(r);
    if (is_for_client(r) && !txn_is_group_command(r->command)) timeout_count(r->node, cause);
    request_error(r, timeout_failure(cause));
}

void request_resend(struct request *r)
{
    if (r->forward.relay && r->client) client_pause_relays(r->client);
    r->forward.relay = 0;
    unmap(r);
    buf_clear(&r->messages);
    r->failure.why = FAILURE_NONE;
    request_wait(r, group_of(r->node, r->group));
    r->wait_reason = WAIT_LEADER; /* retry on a leader change, or after a tick */
}

bool request_retry_if_idempotent(struct request *r)
{
    if (r->command->kind != CMD_IS_ONCE || r->abandoned || r->node->now >= request_deadline(r).at)
        return false;
    r->failure.maybe_executed = true;
    return true;
}

/* `why` is the error for a requester on this node; a peer gets only the status. */
static void end_with_status(struct request *r, enum wire_status status, enum failure why)
{
    buf_clear(&r->messages);
    if (r->origin.node) {
        if (r->origin.conn)
            peer_put_reply(node_peer(r->node, r->origin.node),
                           &(struct wire_reply){.id = r->origin.id, .status = (uint8_t)status});
        request_wake(r);
        request_free(r);
        return;
    }
    if (status == WIRE_UNKNOWN && request_retry_if_idempotent(r)) {
        request_resend(r);
        return;
    }
    r->node->stats.not_done += status != WIRE_UNKNOWN;
    request_error(r, why);
}

void request_fail(struct request *r, enum wire_status status)
{
    end_with_status(r, status,
                    status == WIRE_UNKNOWN ? FAILURE_LEADER_LOST : FAILURE_LEADER_CHANGED);
}

void request_fail_unknown(struct request *r, enum failure why)
{
    end_with_status(r, WIRE_UNKNOWN, why);
}

/* The requester gets a reply, because it may keep a half-closed connection open until it knows
 * whether the command has run. */
void request_drop(struct request *r)
{
    if (r->client)
        request_error(r, FAILURE_CLIENT_GONE);
    else if (r->origin.node)
        request_fail(r, WIRE_NOT_DONE);
    else
        request_free(r);
}

/* ---- deadlines and teardown ---- */

/* The request has reached its leader, so a write may still take effect. */
static void time_out_in_flight(struct request *r)
{
    enum wire_status status = r->writes ? WIRE_UNKNOWN : WIRE_NOT_DONE;
    const struct group *g = group_find(r->node, r->group);
    trace_line("group %u: attempt %llu of %s has timed out", r->group,
               (unsigned long long)r->receipt.attempt, r->command->name);
    if (g && group_leader_is_reachable(g))
        end_with_status(r, status, r->writes ? FAILURE_TIMEOUT_WRITE : FAILURE_TIMEOUT_READ);
    else
        end_with_status(r, status, r->writes ? FAILURE_LEADER_LOST : FAILURE_NO_LEADER);
}

/* A write that waited for most of its time still gets the round trips of its commit, because a
 * timeout would leave its outcome unknown although nothing has failed. */
static bool may_still_commit(const struct request *r)
{
    uint64_t until = deadline_of_attempt(request_deadline(r), r->receipt.sent_at);
    until += node_cluster_allowance(r->node);
    return r->writes && shares_deadline(r) && r->node->now <= until;
}

void request_expired(struct request *r)
{
    if (r->wait.replicas && r->state != REQUEST_DONE) {
        wait_expired(r);
        return;
    }
    switch (r->state) {
    case REQUEST_WAITING:
        if (!r->origin.node) return request_time_out(r);
        leader_order_fence_set(r); /* its client's node decides whether the next one may run */
        request_fail(r, WIRE_NOT_DONE);
        break;
    case REQUEST_RUNNING:
        if (r->fanout.children) break; /* the children have their own deadlines */
        if (r->frontend.purpose == PURPOSE_SLEEP) {
            reply_ok(&(struct reply){&r->reply, r->caller.version});
            request_done(r);
            break;
        }
        if (!may_still_commit(r)) time_out_in_flight(r);
        break;
    case REQUEST_FETCHING: r->offload.expired = r->offload.state; break;
    case REQUEST_FORWARDED:
        if (may_still_commit(r)) break;
        if (r->credit.needed) credit_cancel(r, false);
        time_out_in_flight(r);
        break;
    default: break;
    }
}

/* The leader rejects a waiting request shortly before the forwarding node would time out, because
 * that node would know neither the cause nor that nothing was executed. */
static bool is_refused_early(const struct request *r)
{
    if (r->state != REQUEST_WAITING) return false;
    uint64_t margin = EARLY_REJECT_MARGIN + node_allowance(r->node, r->origin.node);
    if (r->node->now + margin <= request_deadline(r).at) return false;
    if (r->lock.blocked) return true;
    bool in_progress = r->offload.state || r->staged || r->credit.awaited || r->wait.replicas;
    return r->origin.node && !in_progress && shares_deadline(r) &&
           group_serves(group_of(r->node, r->group));
}

/* A leader rejects a forwarded script that has not started in time, so its silence means that the
 * script runs. */
static bool may_run_at_leader(const struct request *r)
{
    const struct group *g = group_find(r->node, r->group);
    return r->client && r->state == REQUEST_FORWARDED && g && group_leader_is_reachable(g);
}

static bool is_overdue(const struct request *r)
{
    return r->node->now > request_deadline(r).at;
}

/* All requests share one timer, because nearly all finish long before their deadline. */
void request_check_deadlines(struct timer *timer)
{
    struct node *n = LIST_OF(timer, struct node, router.deadline_timer);
    uint64_t before = n->router.deadlines_checked_at,
             soonest = before + n->router.request_count * DEADLINE_CHECK_NS_PER_REQUEST;
    if (n->now < soonest) return timer_set(&n->timers, &n->router.deadline_timer, soonest);
    n->router.deadlines_checked_at = n->now;
    credit_note_deferred(n);
    LIST_FOR_EACH_SAFE (struct request, r, &n->router.requests, all) {
        /* It must not fail before the requests ahead of it, which precede it in this list. */
        if (r->order.role == LEADER_ORDER_FOLLOWER) continue;
        request_update_deadline(r, before);
        if (is_overdue(r) && may_run_at_leader(r)) request_allow_for_script(r);
        if (is_refused_early(r))
            request_time_out(r);
        else if (is_overdue(r))
            request_expired(r);
    }
}

void request_client_gone(struct node *n, struct client *c)
{
    uint32_t told_group = UINT32_MAX;
    (void)n;
    for (uint32_t i = 0; i < c->replies.count; i++) {
        struct request *r = client_reply_at(c, i)->request;
        if (!r) continue;
        bool pops = r->state == REQUEST_FORWARDED && r->command->blocks_on;
        bool unread = r->state == REQUEST_FORWARDED && !r->writes;
        bool may_be_long = unread && !(r->command->flags & CMD_FAST) && r->group != told_group;
        if (r->credit.needed || pops || may_be_long) credit_cancel(r, !pops);
        if (may_be_long && !pops && !r->forward.alone) told_group = r->group;
        r->deadline = request_deadline(r);
        r->client = NULL;
        r->abandoned = true;
        bool idle = r->state == REQUEST_DONE || r->state == REQUEST_WAITING ||
                    (r->frontend.blocked && r->parked);
        if (idle || unread)
            request_free(r);
        else
            request_wake(r);
    }
}

void request_free_all(struct node *n)
{
    list_join(&n->router.requests, &n->router.parked);
    while (!list_empty(&n->router.requests)) {
        struct request *r = LIST_OF(n->router.requests.next, struct request, all);
        if (r->callback.done && txn_is_group_command(r->command))
            r->callback.done(r->callback.ctx, reply_parse((struct bytes){0}));
        else if (r->callback.done && r->callback.frees_ctx)
            mem_free(r->callback.ctx);
        request_free(r);
    }
    fanout_free(n);
    map_deinit(&n->router.by_id);
    map_deinit(&n->router.order_heads);
    map_deinit(&n->router.order_fences);
    struct list *spare;
    while ((spare = list_pop(&n->router.spares)))
        request_destroy(LIST_OF(spare, struct request, all));
}

/* A LOCK that is still waiting must not restart a transaction that has ended. */
void request_cancel_locks(struct group *g, struct txn_id id)
{
    LIST_FOR_EACH (struct request, r, &g->queue.waiting, link)
        if (r->command->kind == CMD_IS_LOCK && txn_equal(id, lock_args_decode(&r->args).id))
            r->lock.cancelled = true;
}
