/* A leader's part in the order of a remote client's commands (rule S1 in txn/order.h). The leader
 * runs them in the order of their arrival. If it returns one, it also returns those behind it. */
#include "node/router/request.h"
#include "base/assert.h"
#include "base/hash.h"

/* ---- the queue of one client ---- */

static uint64_t order_key(uint16_t origin, uint64_t requester, uint32_t group)
{
    return hash_mix(requester ^ hash_mix((uint64_t)group << 16 | origin));
}

struct request *leader_order_head(const struct peer *p, const struct wire_command *w)
{
    return map_get(&p->node->router.order_heads, order_key(p->id, w->client, w->group));
}

static uint64_t key_of(const struct request *r)
{
    return order_key(r->origin.node, r->origin.client, r->group);
}

bool leader_order_queue_behind(struct request *r)
{
    struct node *n = r->node;
    struct request *first =
        n->router.order_heads.count ? map_get(&n->router.order_heads, key_of(r)) : NULL;
    if (!first) return false;
    request_set_state(r, REQUEST_WAITING);
    r->order.role = LEADER_ORDER_FOLLOWER;
    list_push(&first->order.followers, &r->link);
    return true;
}

void leader_order_become_head(struct request *r)
{
    ASSERT(r->origin.node && r->order.role == LEADER_ORDER_NONE);
    r->order.role = LEADER_ORDER_HEAD;
    map_put(&r->node->router.order_heads, key_of(r), r);
}

/* The next follower takes the request's place in the group's queue and inherits the other
 * followers. It goes to the end of the queue if the time slice is used up. */
void leader_order_advance(struct request *r)
{
    struct node *n = r->node;
    if (r->order.role != LEADER_ORDER_HEAD) return;
    r->order.role = LEADER_ORDER_NONE;
    (void)map_remove(&n->router.order_heads, key_of(r));
    struct list *link = list_pop(&r->order.followers);
    if (!link) return;
    struct request *next = LIST_OF(link, struct request, link);
    list_join(&next->order.followers, &r->order.followers);
    next->order.role = LEADER_ORDER_NONE;
    deadline_follow(&next->deadline, r->deadline, n->now);
    next->wait_reason = group_of(n, r->group)->queue.wait_reasons = WAIT_ANY_REASON;
    leader_order_become_head(next);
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

#define FENCE_DURATION (2 * DEADLINE_BUDGET_NS) /* no stopped command is retried after this */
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

void leader_order_fence_set(const struct request *r)
{
    fence_begin(r->node, r->origin.client, key_of(r), 0);
}

void leader_order_fence_set_behind(const struct request *r)
{
    fence_begin(r->node, r->origin.client, key_of(r), r->origin.id);
}

void leader_order_fence_set_rejected(struct peer *p, const struct wire_command *w)
{
    fence_begin(p->node, w->client, order_key(p->id, w->client, w->group), w->id);
}

bool leader_order_fence_stops(const struct request *r)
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

uint16_t leader_order_slot_end(const struct request *r, const struct group *g)
{
    const struct client *c = r->client;
    if (!c || !r->keyed || r->seq == c->replies.seq || c->requests.count < 2) return 0;
    if (!route_has_undeclared_keys(r->command, &r->args)) return 0;
    /* Either the local replica or the cluster map may lag. Too low a slot costs only a resend. */
    uint16_t end = g->slot_hi < g->row.slot_hi ? g->slot_hi : g->row.slot_hi;
    return end > r->slot ? end : r->slot + 1;
}

bool leader_order_is_outgrown(const struct request *r, const struct group *g)
{
    return r->order.slot_end && g->slot_hi > r->order.slot_end;
}
