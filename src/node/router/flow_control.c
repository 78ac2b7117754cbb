/* Credit-based flow control for replies between nodes.
 *
 * A node that forwards a command includes a credit: the bytes that it can accept for the reply. The
 * credit follows the client's recent replies and is at most 256 KiB. If the reply would be larger,
 * the leader discards the evaluation, reports the size and keeps the command. Later commands of the
 * same client wait behind it.
 *
 * The forwarding node grants the credit once the client has read all earlier replies and few enough
 * bytes are in flight from that leader. So replies that cannot be delivered are not computed, and a
 * node's incoming data is bounded: IO_OUT_HIGH plus one reply per client, and PEER_CREDIT_MAX of
 * large replies per leader. */
#include "node/router/request.h"
#include "base/assert.h"

#define PEER_CREDIT_MAX  (8u << 20) /* bytes; a single reply may exceed it */
#define BUSY_PEER_CREDIT 4096u      /* for a peer whose connection backlog exceeds IO_OUT_HIGH */
/* These are fractions of the node's memory budget; see credit_is_backed_up. */
#define BACKLOG_DIVISOR  16
#define HEADROOM_DIVISOR 4

/* ---- at the forwarding node ---- */

static void send_credit(const struct request *r, uint64_t id, uint64_t credit)
{
    struct peer *p = node_peer(r->node, r->forward.to);
    if (!r->forward.mapped || !p || !p->out_ready) return;
    peer_put_command(p, &(struct wire_command){.id = id,
                                               .client = request_order_id(r),
                                               .group = r->group,
                                               .caller.version = r->caller.version,
                                               .late = request_is_late(r),
                                               .reply_credit = credit});
}

void credit_release(struct request *r)
{
    struct peer *p = node_peer(r->node, r->forward.to);
    list_remove(&r->credit.link);
    if (r->credit.granted) {
        ASSERT(p && p->credit_bytes >= r->credit.granted);
        p->credit_bytes -= r->credit.granted;
        r->node->router.credit_bytes -= r->credit.granted;
    }
    r->credit.granted = r->credit.needed = 0;
}

void credit_on_request(struct request *r, struct bytes size)
{
    struct reader in = reader_of(size);
    uint64_t needed = reader_u64(&in);
    credit_release(r); /* the reply may have grown since an earlier grant */
    r->credit.needed = in.bad || needed > REPLY_MAX ? REPLY_MAX : needed ? (size_t)needed : 1;
    list_push(&r->node->router.credit_waiters, &r->credit.link);
    request_report_order(r);
}

/* Returns true if the reply is next for its client and the leader's total credit allows it. */
static bool may_grant(const struct request *r)
{
    const struct request *root = r->parent ? r->parent : r;
    const struct peer *p = node_peer(r->node, r->forward.to);
    if (p->credit_bytes && p->credit_bytes + r->credit.needed > PEER_CREDIT_MAX) return false;
    return !root->client ||
           (client_is_next_reply(root->client, root) && !client_is_throttled(root->client));
}

void credit_note_deferred(struct node *n)
{
    LIST_FOR_EACH (struct request, r, &n->router.credit_waiters, credit.link) {
        struct client *c = r->client;
        if (!c || client_is_next_reply(c, r)) continue;
        if (c->requests.deferred_at != n->now || r->seq < c->requests.deferred_seq)
            c->requests.deferred_seq = r->seq;
        c->requests.deferred_at = n->now;
    }
}

/* The commands behind `r` may hold the very memory that it lacks, so it must not wait. The leader
 * returns all that it keeps for the client. They cannot be resent, because later ones may run. */
static void reject_for_memory(struct request *r)
{
    r->client->requests.rejected_end = r->client->order.end;
    credit_abandon(r);
    credit_release(r);
}

void credit_grant_waiting(struct node *n)
{
    LIST_FOR_EACH_SAFE (struct request, r, &n->router.credit_waiters, credit.link) {
        if (!may_grant(r)) continue;
        if (!budget_has(n, n->router.credit_bytes)) {
            if (n->router.credit_bytes) return;
            if (r->client) reject_for_memory(r);
            continue;
        }
        list_remove(&r->credit.link);
        r->credit.granted = r->credit.needed;
        node_peer(n, r->forward.to)->credit_bytes += r->credit.granted;
        n->router.credit_bytes += r->credit.granted;
        client_reserve_reply(r, r->credit.granted);
        send_credit(r, r->id, r->credit.granted);
    }
}

void credit_cancel(struct request *r, bool all)
{
    send_credit(r, all ? 0 : r->id, 0);
}

void credit_abandon(struct request *r)
{
    send_credit(r, 0, WIRE_CREDIT_ABANDON);
}

/* The client and the group are no longer known. */
void credit_refuse(struct peer *p, uint64_t id)
{
    if (p->out_ready) peer_put_command(p, &(struct wire_command){.id = id, .caller.version = 2});
}

/* ---- at the leader ---- */

size_t credit_available(const struct request *r)
{
    if (!r->origin.node) return REPLY_MAX; /* the requester is on this node */
    if (!r->origin.conn || r->credit.needed || r->credit.bytes == REPLY_MAX) return r->credit.bytes;
    bool busy = io_conn_backlog(r->origin.conn) > IO_OUT_HIGH;
    return busy && r->credit.bytes > BUSY_PEER_CREDIT ? BUSY_PEER_CREDIT : r->credit.bytes;
}

bool credit_is_backed_up(const struct request *r)
{
    const struct peer *p = r->origin.conn ? node_peer(r->node, r->origin.node) : NULL;
    uint64_t budget = r->node->config.budget_bytes;
    if (!p || budget_has(r->node, budget / HEADROOM_DIVISOR)) return false;
    size_t unsent_bytes =
        p->in_frames.size + p->in_chunker.queued_bytes + io_conn_backlog(r->origin.conn);
    LIST_FOR_EACH (struct request, other, &r->node->router.evaluated, link)
        if (other->origin.node == r->origin.node) unsent_bytes += other->reply.size;
    return unsent_bytes > budget / BACKLOG_DIVISOR;
}

void credit_request(struct request *r)
{
    struct node *n = r->node;
    SCOPED_BUF size = {0};
    r->credit.awaited = true;
    r->credit.needed = n->replicas.reply_bytes_needed;
    if (!r->origin.conn) { /* the connection is closed, so no credit can arrive */
        r->abandoned = true;
        group_signal(group_of(n, r->group), WAIT_ANY_REASON);
        return;
    }
    buf_u64(&size, r->credit.needed);
    peer_put_reply(node_peer(n, r->origin.node), &(struct wire_reply){.id = r->origin.id,
                                                                      .status = WIRE_NEEDS_CREDIT,
                                                                      .reply = buf_bytes(&size)});
}

void credit_await_earlier(struct request *r)
{
    r->node->replicas.reply_bytes_needed = r->credit.bytes;
    credit_request(r);
}

/* The reply will not be read. A write is still executed, unless it is a blocking pop, which would
 * lose the item. */
static void discard_reply(struct request *r)
{
    r->abandoned |= !r->writes || r->command->blocks_on;
    r->credit.bytes = REPLY_MAX;
    r->receipt.unanswered = 0;
    r->credit.awaited = false;
    key_wait_end(r);
}

/* Finds the request of a credit_refuse, which names only its id. */
static struct request *awaiting_credit(struct peer *p, uint64_t id)
{
    void *head;
    uint64_t key;
    for (size_t at = 0; map_next(&p->node->router.order_heads, &at, &key, &head);) {
        struct request *r = head;
        if (r->origin.node == p->id && r->origin.id == id && r->credit.awaited) return r;
    }
    return NULL;
}

/* The forwarding node may repeat the message for each command, so a repetition must be cheap. */
static void abandon_queue(struct request *head)
{
    if (head->abandoned) return;
    head->abandoned = true;
    LIST_FOR_EACH (struct request, r, &head->order.followers, link) r->abandoned = true;
    request_wake(head);
}

void credit_received(struct peer *p, const struct wire_command *w)
{
    struct node *n = p->node;
    struct request *r = leader_order_head(p, w);
    if (r && w->id && w->id != r->origin.id) r = NULL;
    if (!r && w->id && !w->client && !w->reply_credit) r = awaiting_credit(p, w->id);
    if (!r) return;
    if (w->reply_credit == WIRE_CREDIT_ABANDON) return abandon_queue(r);
    if (w->reply_credit) {
        r->credit.bytes = w->reply_credit < REPLY_MAX ? (size_t)w->reply_credit : REPLY_MAX;
        r->credit.awaited = false;
        r->receipt.unanswered = 0; /* by may_grant */
        r->failure.late |= w->late;
        if (w->late)
            LIST_FOR_EACH (struct request, next, &r->order.followers, link)
                next->failure.late = true;
    } else {
        discard_reply(r);
        for (struct list *l = r->order.followers.next; !w->id && l != &r->order.followers;
             l = l->next)
            discard_reply(LIST_OF(l, struct request, link));
    }
    group_signal(group_of(n, r->group), WAIT_ANY_REASON);
}
