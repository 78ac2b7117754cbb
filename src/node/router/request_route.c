/* Decides what a request does next: it waits for its turn, is evaluated here, or is forwarded to
 * its group's leader. Start at request_try. txn/order.h decides when a client's request may start.
 */
#include "node/router/request_internal.h"
#include "redis/command/blocking.h"

#define FENCED_RESENDS_MAX 64u

/* Some requests get a unique id and so are unordered. A transaction's command may wait for locks
 * that another one releases. The same holds for blocking waits, and for fan-outs without a client.
 */
uint64_t request_order_id(const struct request *r)
{
    if (r->client && !r->forward.alone) return r->client->id;
    bool alone = r->forward.alone || txn_is_group_command(r->command) || r->callback.unordered ||
                 blocking_is_internal(r->command);
    if (alone) return 1ull << 63 | r->id;
    if (!r->parent) return 0;
    return r->parent->client ? r->parent->client->id : 1ull << 63 | r->id;
}

/* A client's read needs a receipt too, because it cannot run again behind a later write. */
static void begin_attempt(struct request *r, const struct group *g, struct wire_command *w)
{
    if ((!r->writes && !r->client) || r->forward.relay) return;
    r->receipt.attempt = w->attempt = ++r->node->router.last_attempt;
    r->receipt.ballot = w->ballot = g->known_term.ballot;
    r->receipt.floor = g->known_term.chosen;
    r->receipt.has_reply = false;
    r->receipt.sent_at = r->node->now;
    uint32_t waited_ms = deadline_encode_ms(request_deadline(r), r->node->now);
    if (waited_ms && shares_deadline(r)) w->waited_ms = waited_ms;
    if (!r->client) return;
    /* Replies such as QUEUED have no request, and a resent request also has later ones. */
    uint32_t earlier = (uint32_t)(r->seq - r->client->replies.seq);
    w->unanswered = earlier < r->client->requests.count ? earlier : r->client->requests.count - 1;
}

bool request_forward(struct request *r, struct group *g)
{
    struct node *n = r->node;
    struct bytes v[3];
    char text[24];
    uint16_t leader = r->forward.relay ? r->forward.relay : group_leader_node(g);
    if (!leader || leader == n->identity.node || !peer_out_large(n, leader)) return false;
    /* The leader's map may revoke the command's permission (cluster/map_sync.c). */
    if (!node_peer(n, leader)->map_is_fetched) return false;
    key_wait_set_age(r);

    uint16_t slot_hi = r->slot_hi ? r->slot_hi : leader_order_slot_end(r, g);
    struct wire_command w = {.id = r->id,
                             .client = r->forward.relay ? WIRE_CLIENT_RELAYED : request_order_id(r),
                             .group = g->id,
                             .slot_lo = slot_hi ? r->slot : 0,
                             .slot_hi = slot_hi,
                             .caller = r->caller,
                             .traced = r->trace.enabled,
                             .late = request_is_late(r),
                             .may_have_code = command_runs_others(r->command),
                             .publisher = r->order.publisher,
                             .reply_credit = r->credit.bytes,
                             .shared_args = r->shared_args,
                             .args = r->args};
    if (node_cluster_version(n) < CLUSTER_VERSION_PROMISED)
        w.caller.is_woken = false;
    else if (g->px)
        w.promised = paxos_confirms(g->px, g->node->now);
    begin_attempt(r, g, &w);
    if (r->wait.replicas) {
        wait_arguments(r, v, text);
        w.args = (struct cmd_args){v, 3};
    }
    peer_put_command(node_peer(n, leader), &w);
    offload_free(r);
    list_remove(&r->link);
    list_remove(&r->slice.link);
    list_push(&node_peer(n, leader)->forwarded, &r->link);
    map_put(&n->router.by_id, r->id, r);
    r->forward.mapped = true;
    r->forward.to = leader;
    request_set_state(r, REQUEST_FORWARDED);
    n->stats.forwarded++;
    return true;
}

/* The group was merged into another, which happens only after all its members have everything on
 * disk. Other requests that name a group are internal, and their senders retry. */
static void group_was_merged(struct request *r)
{
    if (r->wait.replicas)
        request_wait_reply(r, r->wait.replicas - 1);
    else
        request_fail(r, WIRE_NOT_DONE);
}

/* Returns false if the request must wait for other commands of its client, or has failed. */
static bool take_turn(struct request *r, struct group *g)
{
    struct client *c = r->parent ? r->parent->client : r->client;
    if (!c) return true;
    client_requeue_lost(c); /* the order must know of commands whose term has just ended */
    enum order_answer answer = request_turn(r);
    if (answer == ORDER_HALTED && r->parent) return true; /* its siblings may have run */
    if (answer == ORDER_HALTED) {
        request_error(r, FAILURE_HALTED);
    } else if (answer == ORDER_WAIT) {
        offload_free(r); /* the earlier request may need its locks */
        (void)waits_for(r, g, WAIT_PIPELINE);
    } else if (answer == ORDER_OVERTAKEN) {
        r->forward.cross_group ? request_error(r, FAILURE_OVERTAKEN)
                               : request_fail(r, WIRE_NOT_DONE);
    } else if (r->client) {
        for (uint64_t read = r->seq; order_next_stale_read(&c->order, r->seq, &read);)
            request_resend(client_request_at(c, read));
    }
    return answer == ORDER_GO;
}

/* Returns true if the request's keys may be in other groups than that of its slot. */
static bool may_span_groups(const struct request *r)
{
    uint16_t slot;
    if (!r->keyed || r->forward.cross_group || r->forward.moved ||
        script_known_cross_group(r->node, r->command, &r->args))
        return true;
    /* A split may have separated the keys since the request was routed. */
    return !route_keys(r->node, r->command, &r->args, &slot);
}

/* Returns true for a request that may be resent in a pipeline. */
static bool may_resend_together(const struct request *r)
{
    return !may_span_groups(r) && !r->command->blocks_on && !r->trace.enabled &&
           !r->offload.long_running && !r->abandoned;
}

/* Returns true if the next command of the request's client cannot overtake it in its group, and
 * the request's reply fits into the space that is reserved for it. */
static bool is_under_way(const struct request *r)
{
    if (r->state == REQUEST_FORWARDED) return true;
    return r->state == REQUEST_RUNNING && !r->fanout.children &&
           r->reply.size <= r->charge.reply_bytes;
}

/* Resends the returned requests of one client and group that follow `first`, which has just been
 * resent. They take the same route as `first`, so the leader receives an ordinary pipeline. */
static void resend_pipeline(const struct request *first, const struct order_command *before,
                            struct group *g)
{
    const struct client *c = first->client;
    /* Without a leader change, a fence has returned the requests, and the next may follow soon. */
    uint32_t left = c->order.epoch == g->node->leader_epoch ? FENCED_RESENDS_MAX : UINT32_MAX;
    if (!is_under_way(first)) return;
    for (uint64_t seq = first->seq; order_next_unfinished(&c->order, &seq);) {
        struct request *r = client_request_at(c, seq);
        if (may_span_groups(r)) return;
        enum order_answer answer =
            order_may_follow(&c->order, before, seq, g->node->slot_group[r->slot]);
        if (answer == ORDER_UNRELATED) continue;
        if (answer != ORDER_GO || !may_resend_together(r)) return;
        if (first->state == REQUEST_FORWARDED)
            (void)request_forward(r, g);
        else
            (void)request_evaluate(r, g);
        if (!is_under_way(r) || !--left) return;
    }
}

void request_try(struct request *r, struct group *g)
{
    if (r->state != REQUEST_WAITING) return;
    if (r->abandoned) {
        request_drop(r);
        return;
    }
    if (r->command->blocks_on && g->node->hooks.router->abandoned(r)) {
        request_error(r, FAILURE_CLIENT_GONE);
        return;
    }
    if (r->lock.cancelled) {
        struct reply out = request_clear_reply(r);
        reply_failf(&out, FAILURE_TXNLOST,
                    "it ended while it waited for a lock; retry the transaction");
        request_done(r);
        return;
    }
    if (r->slot_hi && !r->origin.node) fanout_adjust(r);
    /* the slot has moved to another group */
    if (r->keyed && !r->origin.node && !r->forward.cross_group &&
        g->node->slot_group[r->slot] != g->id) {
        r->forward.moved = false;
        request_start(r, g->node->slot_group[r->slot]);
        return;
    }
    if (r->wait.replicas && r->parent && r->parent->abandoned) {
        request_wait_reply(r, 0);
        return;
    }
    if (!r->keyed && (g->lifecycle.merged_into || ring_is_merged_away(&g->row))) {
        group_was_merged(r);
        return;
    }
    if (!take_turn(r, g)) return;
    if (r->forward.cross_group) return g->node->hooks.router->cross_group(r);
    bool resends = r->client && order_was_sent(&r->client->order, r->seq) && may_resend_together(r);
    struct order_command before = {0};
    if (resends) before = *order_at(&r->client->order, r->seq);
    if (group_serves(g)) {
        bool unread = r->credit.awaited || (r->client && !client_can_take_reply(r->client, r));
        unread |= r->client && !r->writes && client_is_throttled(r->client);
        /* do not hold locks while waiting for a slow client */
        if (unread && r->offload.age) offload_free(r);
        (void)(unread ? waits_for(r, g, WAIT_REPLY_CREDIT) : request_evaluate(r, g));
        if (resends) resend_pipeline(r, &before, g);
        return;
    }
    lock_order_leave(&r->lock.claim);
    if (r->origin.node || r->receipt.boot) {
        if (group_may_serve_soon(g)) return (void)waits_for(r, g, WAIT_LEADER);
        request_fail(r, WIRE_NOT_DONE);
        return;
    }
    r->forward.alone = r->client && order_trails_later(&r->client->order, r->seq);
    if (request_forward(r, g)) {
        if (resends && !r->forward.alone) resend_pipeline(r, &before, g);
        return;
    }
    r->forward.alone = false;
    if (request_is_late(r) && !r->wait.replicas && !group_leader_is_reachable(g))
        return request_time_out(r);
    (void)waits_for(r, g, WAIT_LEADER);
    const struct peer *leader = node_peer(g->node, group_leader_node(g));
    /* the connection's backlog is full; retry at the next tick */
    if (leader && leader->out_ready) group_mark_active(g);
}

/* Returns the request with this id if no later one exists, and NULL otherwise. */
static struct request *newest_request(struct node *n, uint64_t id)
{
    if (list_empty(&n->router.requests)) return NULL;
    struct request *r = LIST_OF(n->router.requests.prev, struct request, all);
    return r->id == id ? r : NULL;
}

void request_try_newest_lock(struct node *n)
{
    uint64_t id = n->router.last_id;
    struct request *r = newest_request(n, id);
    if (!r || r->command->kind != CMD_IS_LOCK || !group_serves(group_of(n, r->group))) return;
    /* The restore point of a flush relies on the wait for the pending writes. */
    if (lock_args_decode(&r->args).page.cleared_dbs) return;
    request_try(r, group_of(n, r->group));
    r = newest_request(n, id); /* a request that failed has been freed */
    if (r && r->state == REQUEST_RUNNING) request_done(r);
}

/* Returns true if a retry would only find the same key locked again. The first waiter that takes a
 * released key thereby keeps the others asleep. */
static bool is_still_lock_blocked(const struct request *r, const struct group *g)
{
    return r->wait_reason == WAIT_LOCK && !r->abandoned && !r->lock.cancelled &&
           locks_still_block(&g->locks, &r->lock.wait);
}

static bool is_in_group_queue(const struct request *r)
{
    return r->state == REQUEST_WAITING || r->state == REQUEST_FETCHING;
}

void request_retry_group(struct group *g)
{
    struct list *before = &g->queue.waiting;
    uint8_t over = g->queue.signalled;
    g->queue.signalled = 0;
    for (struct list *l; (l = before->next) != &g->queue.waiting;) {
        struct request *r = LIST_OF(l, struct request, link);
        if (r->wait_reason & (over | g->queue.signalled) && !is_still_lock_blocked(r, g))
            request_try(r, g);
        if (g->node->lifecycle.dead) return;
        if (before != &g->queue.waiting &&
            !is_in_group_queue(LIST_OF(before, struct request, link)))
            before = &g->queue.waiting; /* resend_pipeline has taken it out of the queue */
        else if (before->next == l)
            before = l; /* otherwise the next request has taken its place */
    }
    if (list_empty(&g->queue.waiting)) g->queue.wait_reasons = 0;
}

/* Checks only wait reasons outside the group. The end of any other reason is an event in the
 * group. */
static bool wait_reason_holds(const struct request *r, struct group *g)
{
    if (r->wait_reason == WAIT_PIPELINE) return request_turn(r) == ORDER_WAIT;
    if (r->wait_reason == WAIT_LEADER && (r->origin.node || r->receipt.boot) &&
        group_may_serve_soon(g))
        return true;
    if (r->wait_reason == WAIT_LEADER)
        return group_serves(g) || !peer_out(g->node, group_leader_node(g));
    if (r->wait_reason == WAIT_LOCK)
        return g->locks.owners || r->lock.claim || g->reconcile.reshape_position ||
               g->schedule.tick_timer.at <= g->txn_pause.until + TICK;
    return r->wait_reason != WAIT_ANY_REASON;
}

void requests_check(struct node *n)
{
    for (uint32_t i = 0; i < n->group_count; i++) {
        struct group *g = n->group[i];
        for (struct list *l = g->queue.waiting.next; l != &g->queue.waiting && !g->schedule.busy;
             l = l->next) {
            const struct request *r = LIST_OF(l, struct request, link);
            ASSERT(r->wait_reason & g->queue.wait_reasons);
            if (r->lock.claim) lock_order_check(g, r->lock.claim);
            ASSERT(r->state != REQUEST_WAITING || r->wait_reason & g->queue.signalled ||
                   wait_reason_holds(r, g));
        }
    }
}
