/* The requests that other nodes have forwarded, the replies to those that this node has forwarded,
 * and the loss of a connection that carries either. */
#include "node/router/request_internal.h"
#include "node/replica/receipts.h"

/* Internal commands run meanwhile, because a prepared transaction may have locked the cluster map.
 */
static bool waits_for_upgrade(const struct node *n, const struct command *cmd)
{
    return node_awaits_upgrade(n) && (!(cmd->flags & CMD_INTERNAL) || cmd->flags & CMD_WRAPPER);
}

void request_from_peer(struct peer *p, struct io_conn *conn, const struct wire_command *w,
                       struct shared_buf *frame)
{
    struct node *n = p->node;
    struct group *g = group_find(n, w->group);
    const struct command *cmd = command_find(&w->args, NULL);
    struct reply none = {&n->scratch2, w->caller.version};

    n->stats.forwarded_in++;
    buf_clear(&n->scratch2);
    int64_t wait = 0, timeout = 0;
    bool admitted = admission_check(
        &(struct admission){ADMISSION_PEER, .cluster_version = UINT8_MAX}, cmd, &w->args, &none);
    admitted &= p->boot || !w->attempt; /* a node with a rolled-back disk has no boot id */
    bool waits = admitted && cmd->kind == CMD_IS_WAIT;
    if (waits)
        admitted = bytes_to_i64(w->args.v[1], &wait) && bytes_to_i64(w->args.v[2], &timeout) &&
                   timeout >= 0;
    if (!admitted || !g || !(group_serves(g) || group_may_serve_soon(g)) ||
        waits_for_upgrade(n, cmd)) {
        if (admitted) leader_order_fence_set_rejected(p, w);
        peer_put_reply(p, &(struct wire_reply){.id = w->id, .status = WIRE_NOT_DONE});
        return;
    }
    struct request *r = request_new(n);
    r->origin.node = p->id;
    r->origin.conn = conn;
    r->origin.id = w->id;
    r->origin.client = w->client;
    r->origin.promised = w->promised;
    r->receipt.attempt = w->attempt;
    r->receipt.ballot = w->ballot;
    r->receipt.unanswered = w->unanswered;
    r->receipt.boot = w->attempt ? p->boot : 0;
    r->receipt.node = p->id;
    r->group = g->id;
    r->command = cmd;
    r->args = w->args;
    r->caller = w->caller;
    r->caller.is_woken |= node_cluster_version(n) < CLUSTER_VERSION_PROMISED;
    r->writes = (cmd->flags & CMD_WRITE) != 0;
    request_set_deadline(r,
                         waits ? wait_deadline(n, timeout) : deadline_decode(w->waited_ms, n->now));
    r->trace.enabled = w->traced;
    r->failure.late = w->late;
    r->order.publisher = w->publisher;
    int32_t slot = route_slot(n, cmd, &w->args);
    r->keyed = slot >= 0 || w->slot_hi;
    r->slot = slot >= 0 ? (uint16_t)slot : w->slot_lo;
    r->slot_hi = slot >= 0 ? 0 : w->slot_hi;
    r->order.slot_end = slot >= 0 ? w->slot_hi : 0;
    if (waits) r->wait.replicas = wait_count(g, wait);
    r->credit.bytes = w->reply_credit < REPLY_MAX ? (size_t)w->reply_credit : REPLY_MAX;
    if (!leader_order_queue_behind(r)) {
        request_wait(r, g);
        bool in_turn = cmd->kind != CMD_IS_LOCK || !(g->queue.signalled & WAIT_LOCK);
        if (in_turn && request_evaluate(r, g) == ATTEMPT_FINISHED) return;
        leader_order_become_head(r);
    }
    /* The request outlives the receive buffer, so copy its arguments. A large frame is retained
     * instead. */
    struct cmd_args borrowed = r->args;
    if (frame && args_size(&borrowed) > WIRE_CHUNK_BYTES) {
        size_t array = borrowed.count * sizeof *borrowed.v;
        r->args.v = memcpy(buf_reserve(&r->bytes, array), borrowed.v, array);
        r->shared_args = shared_buf_retain(frame);
        return;
    }
    copy_args(r, &borrowed);
}

static bool has_later_commands(const struct request *r)
{
    return r->client && r->seq + 1 < r->client->replies.seq + r->client->replies.count;
}

static void release_evaluated(struct request *r, enum barrier_state state)
{
    if (state == BARRIER_READY)
        request_done(r);
    else if (r->origin.node)
        request_fail(r, state == BARRIER_UNKNOWN ? WIRE_UNKNOWN : WIRE_NOT_DONE);
    else if (state == BARRIER_UNKNOWN)
        request_fail(r, WIRE_UNKNOWN);
    else
        request_resend(r); /* a local request still has its arguments, so retry it */
}

/* A former leader may be cut off from its group, or removed from it. The origin of a forwarded
 * command can then query the other replicas, and a read can run again unless commands follow it. */
static enum barrier_state state_of_evaluated(const struct request *r)
{
    enum barrier_state state = barrier_state(r->node, &r->barrier);
    bool may_resend = state == BARRIER_UNKNOWN && r->barrier.read_seq && !r->receipt.boot;
    if (may_resend && !(r->writes && has_later_commands(r))) return BARRIER_NOT_DONE;
    if (state != BARRIER_WAIT || !r->node->replicas.terms_ended) return state;
    if (!group_result_is_overdue(group_of(r->node, r->barrier.group), &r->barrier)) return state;
    if (r->receipt.boot) return BARRIER_UNKNOWN;
    return !r->writes && !has_later_commands(r) ? BARRIER_NOT_DONE : state;
}

/* Delivers the replies of locally evaluated requests whose barriers are resolved. */
void request_release_evaluated(struct node *n)
{
    LIST_FOR_EACH_SAFE (struct request, r, &n->router.evaluated, link) {
        enum barrier_state state = state_of_evaluated(r);
        if (state == BARRIER_WAIT) continue;
        if (slice_is_over(n)) {
            node_mark_replies_ready(n);
            return;
        }
        size_t size = r->reply.size;
        release_evaluated(r, state);
        slice_spend(n, 0, size);
        budget_refresh(n);
    }
}

/* Records the log position that a remote leader's reply reflects, for monotonic follower reads. */
static void note_seen(struct request *r, uint64_t visible_position)
{
    struct group *g = group_find(r->node, r->group);
    struct client *c = r->parent ? r->parent->client : r->client;
    r->barrier.visible_position = visible_position;
    if (g && visible_position > g->seen_position) g->seen_position = visible_position;
    if (g) group_note_ballot(g, r->receipt.ballot, visible_position);
    if (c) client_raise_read_floor(c, r->group, visible_position);
}

void request_take_reply(struct request *r, const struct wire_reply *w)
{
    r->failure.why = w->failure;
    note_seen(r, w->visible_position);
    r->charge.compute_ns += w->compute_us * 1000ull;
    request_set_messages(r, w->messages);
    buf_clear(&r->reply);
    if (r->trace.enabled)
        trace_reply(r, w->reply);
    else
        buf_append_bytes(&r->reply, w->reply);
}

/* No leader has the ballot 0, and a read matters only to the commands behind it. */
static void on_reply_lost(struct request *r)
{
    if (!r->receipt.ballot || !(r->writes || has_later_commands(r))) return request_resend(r);
    list_remove(&r->link);
    list_push(&r->node->router.in_doubt, &r->link);
    credit_release(r);
    request_report_order(r);
    node_note_leader_change(r->node); /* S1 in txn/order.h: later commands must wait */
    node_schedule_tick(r->node, 0);
}

/* The leader's own word replaces a higher ballot too, which an unsafe recovery may have ended. */
static void on_returned(struct request *r, const struct wire_reply *w)
{
    struct group *g = group_of(r->node, r->group);
    struct reader in = reader_of(w->reply);
    if (w->status == WIRE_OTHER_BALLOT)
        g->known_term = (struct known_term){reader_u64(&in), w->visible_position};
    r->forward.moved = w->status == WIRE_MOVED;
    request_resend(r);
    if (w->status == WIRE_FENCED || w->status == WIRE_OTHER_BALLOT) group_signal(g, WAIT_LEADER);
}

void request_on_reply(struct peer *p, const struct wire_reply *w)
{
    struct node *n = p->node;
    struct request *r = map_get(&n->router.by_id, w->id);
    if (!r || r->state != REQUEST_FORWARDED) {
        if (w->status == WIRE_NEEDS_CREDIT) credit_refuse(p, w->id);
        return;
    }
    if (w->status == WIRE_NEEDS_CREDIT) {
        credit_on_request(r, w->reply);
        return;
    }
    if (w->status == WIRE_UNKNOWN) return on_reply_lost(r);
    unmap(r);
    if (w->status == WIRE_DONE && !wait_should_resend(r, w->reply)) {
        request_take_reply(r, w);
        request_done(r);
    } else if (w->status == WIRE_CROSS_GROUP) {
        request_become_cross_group(r);
    } else if (w->status == WIRE_NOT_DONE && r->client &&
               r->seq < r->client->requests.rejected_end) {
        n->stats.refused_memory++;
        request_error(r, FAILURE_MEMORY_BUDGET);
    } else {
        on_returned(r, w);
    }
}

void request_peer_lost(struct peer *p)
{
    for (struct list *l; (l = list_pop(&p->forwarded));)
        on_reply_lost(LIST_OF(l, struct request, link));
}

/* The sender cannot resend a client's write while it may still run here. Some requests are
 * unordered (request_order_id). */
static bool survives_its_connection(const struct request *r)
{
    bool awaits_evaluation = r->state == REQUEST_WAITING || r->state == REQUEST_FETCHING;
    return r->writes && !r->credit.awaited && (r->origin.client >> 63 || !awaits_evaluation);
}

static void conn_lost(struct list *requests, const struct io_conn *conn)
{
    LIST_FOR_EACH_SAFE (struct request, r, requests, all) {
        if (r->origin.conn != conn) continue;
        r->origin.conn = NULL;
        r->abandoned |= !survives_its_connection(r);
        key_wait_end(r);
        request_wake(r);
    }
}

void request_conn_lost(struct node *n, struct io_conn *conn)
{
    conn_lost(&n->router.requests, conn);
    conn_lost(&n->router.parked, conn);
    for (uint32_t i = 0; i < n->group_count; i++) replica_wake_all(n->group[i]);
}
