/* Credit-based flow control for replies between nodes, and the order of forwarded requests at a
 * leader.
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
#include "base/hash.h"
#include "redis/command/script.h"

#define PEER_CREDIT_MAX  (8u << 20) /* bytes; a single reply may exceed it */
#define BUSY_PEER_CREDIT 4096u      /* for a peer whose connection backlog exceeds IO_OUT_HIGH */

/* ---- at the forwarding node ---- */

static void send_credit(const struct request *r, uint64_t id, uint64_t credit)
{
    struct peer *p = node_peer(r->node, r->forward.to);
    if (!r->forward.mapped || !p || !p->out_ready) return;
    peer_put_command(p, &(struct wire_command){.id = id,
                                               .client = request_order_id(r),
                                               .group = r->group,
                                               .version = r->version,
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
}

/* Returns true if the reply is next for its client and the leader's total credit allows it. */
static bool may_grant(const struct request *r)
{
    const struct request *root = r->parent ? r->parent : r;
    const struct peer *p = node_peer(r->node, r->forward.to);
    if (p->credit_bytes && p->credit_bytes + r->credit.needed > PEER_CREDIT_MAX) return false;
    return !root->client || client_is_next_reply(root->client, root);
}

void credit_grant_waiting(struct node *n)
{
    LIST_FOR_EACH_SAFE (struct request, r, &n->router.credit_waiters, credit.link) {
        if (!may_grant(r)) continue;
        if (!budget_has(n, n->router.credit_bytes)) return;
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
    if (p->out_ready) peer_put_command(p, &(struct wire_command){.id = id, .version = 2});
}

/* ---- at the leader ---- */

size_t credit_available(const struct request *r)
{
    if (!r->origin.node) return REPLY_MAX; /* the requester is on this node */
    if (MUTANT(reply_credit_ignored)) return REPLY_MAX;
    if (!r->origin.conn || r->credit.needed || r->credit.bytes == REPLY_MAX) return r->credit.bytes;
    bool busy = io_conn_backlog(r->origin.conn) > IO_OUT_HIGH;
    return busy && r->credit.bytes > BUSY_PEER_CREDIT ? BUSY_PEER_CREDIT : r->credit.bytes;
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

/* The reply will not be read. A write is still executed, unless it is a blocking pop, which would
 * lose the item. */
static void discard_reply(struct request *r)
{
    r->abandoned |= !r->writes || r->command->blocks_on;
    r->credit.bytes = REPLY_MAX;
    r->credit.awaited = false;
    key_wait_end(r);
}

static uint64_t order_key(uint16_t origin, uint64_t requester, uint32_t group)
{
    return hash_mix(requester ^ hash_mix((uint64_t)group << 16 | origin));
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
    if (head->abandoned || MUTANT(write_outlives_client_at_leader)) return;
    head->abandoned = true;
    LIST_FOR_EACH (struct request, r, &head->order.followers, link) r->abandoned = true;
    request_wake(head);
}

void credit_received(struct peer *p, const struct wire_command *w)
{
    struct node *n = p->node;
    struct request *r = map_get(&n->router.order_heads, order_key(p->id, w->client, w->group));
    if (r && w->id && w->id != r->origin.id) r = NULL;
    if (!r && w->id && !w->client && !w->reply_credit) r = awaiting_credit(p, w->id);
    if (!r) return;
    if (w->reply_credit == WIRE_CREDIT_ABANDON) return abandon_queue(r);
    if (w->reply_credit) {
        r->credit.bytes = w->reply_credit < REPLY_MAX ? (size_t)w->reply_credit : REPLY_MAX;
        r->credit.awaited = false;
    } else {
        discard_reply(r);
        for (struct list *l = r->order.followers.next; !w->id && l != &r->order.followers;
             l = l->next)
            discard_reply(LIST_OF(l, struct request, link));
    }
    group_signal(group_of(n, r->group), WAIT_ANY_REASON);
}

/* ---- per-client order at the leader ---- */

static uint64_t key_of(const struct request *r)
{
    return order_key(r->origin.node, r->origin.client, r->group);
}

bool order_queue_behind(struct request *r)
{
    struct node *n = r->node;
    struct request *first =
        n->router.order_heads.count ? map_get(&n->router.order_heads, key_of(r)) : NULL;
    if (!first) return false;
    request_set_state(r, REQUEST_WAITING);
    r->order.role = ORDER_FOLLOWER;
    list_push(&first->order.followers, &r->link);
    return true;
}

/* A head that has not been tried yet has just replaced one that timed out. */
bool order_head_is_lock_blocked(const struct request *r)
{
    const struct request *first = map_get(&r->node->router.order_heads, key_of(r));
    return first && !first->credit.awaited &&
           (first->lock.blocked || first->wait_reason == WAIT_ANY_REASON);
}

void order_become_head(struct request *r)
{
    ASSERT(r->origin.node && r->order.role == ORDER_NONE);
    r->order.role = ORDER_HEAD;
    map_put(&r->node->router.order_heads, key_of(r), r);
}

/* The next follower takes the request's place in the group's queue and inherits the other
 * followers. It goes to the end of the queue if the time slice is used up. */
void order_advance(struct request *r)
{
    struct node *n = r->node;
    if (r->order.role != ORDER_HEAD) return;
    r->order.role = ORDER_NONE;
    (void)map_remove(&n->router.order_heads, key_of(r));
    struct list *link = list_pop(&r->order.followers);
    if (!link) return;
    struct request *next = LIST_OF(link, struct request, link);
    list_join(&next->order.followers, &r->order.followers);
    next->order.role = ORDER_NONE;
    next->wait_reason = group_of(n, r->group)->queue.wait_reasons = WAIT_ANY_REASON;
    order_become_head(next);
    bool last = list_empty(&r->link) || slice_is_over(n);
    list_push_front(last ? group_of(n, r->group)->queue.waiting.prev : &r->link, link);
    group_signal(group_of(n, r->group), WAIT_ANY_REASON);
}

/* ---- returning the commands behind one that belongs to other groups ----
 *
 * A fence stores the highest request id that it has stopped. New requests have higher ids, so a
 * lower or equal one is being resent. The client's node has then learned of the returned command
 * and keeps the order itself, which ends the fence. That node also detects a command that has
 * overtaken another, so a lost fence can cause an error reply, and a needless one costs a round
 * trip. */

#define FENCE_DURATION (5000 * MS)
#define FENCES_MAX     65536

static void fence_put(struct node *n, uint64_t key, uint64_t stopped_id)
{
    map_put(&n->router.order_fences, key, (void *)(uintptr_t)(stopped_id + 1));
    n->router.order_fences_until = n->now + FENCE_DURATION;
}

/* Only a client's requests share an order id (request_order_id). */
static void fence_begin(struct node *n, uint64_t client, uint64_t key, uint64_t stopped_id)
{
    if (!client || client >> 63) return;
    if (n->router.order_fences.count >= FENCES_MAX) map_deinit(&n->router.order_fences);
    fence_put(n, key, stopped_id);
}

void order_fence_set(const struct request *r)
{
    fence_begin(r->node, r->origin.client, key_of(r), 0);
}

void order_fence_set_rejected(struct peer *p, const struct wire_command *w)
{
    if (MUTANT(new_leader_unfenced)) return;
    fence_begin(p->node, w->client, order_key(p->id, w->client, w->group), w->id);
}

bool order_fence_stops(const struct request *r)
{
    struct map *fences = &r->node->router.order_fences;
    if (r->node->now > r->node->router.order_fences_until) map_deinit(fences);
    uintptr_t next_id = r->origin.node ? (uintptr_t)map_get(fences, key_of(r)) : 0;
    if (!next_id) return false;
    if (r->origin.id < next_id)
        (void)map_remove(fences, key_of(r));
    else
        fence_put(r->node, key_of(r), r->origin.id);
    return r->origin.id >= next_id;
}

/* ---- keeping undeclared keys in order across a merge ---- */

uint16_t order_slot_end(const struct request *r, const struct group *g)
{
    const struct client *c = r->client;
    if (!c || !r->keyed || r->seq == c->replies.seq || c->requests.count < 2) return 0;
    if (!script_is_contained_in(r->command, &r->args) &&
        !route_has_key_pattern(r->command, &r->args))
        return 0;
    /* Either the local replica or the cluster map may lag. Too low a slot costs only a resend. */
    uint16_t end = g->slot_hi < g->row.slot_hi ? g->slot_hi : g->row.slot_hi;
    return end > r->slot ? end : r->slot + 1;
}

bool order_is_outgrown(const struct request *r, const struct group *g)
{
    return r->order.slot_end && g->slot_hi > r->order.slot_end && !MUTANT(merge_lets_script_pass);
}
