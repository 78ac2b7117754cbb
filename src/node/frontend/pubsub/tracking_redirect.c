/* CLIENT TRACKING with a REDIRECT target on another node.
 *
 * The tracking client's node keeps the table of keys, and sends each invalidation to the node of
 * the target, which is called the listener here. These notices are used (client_bus.h):
 *
 *   INVALIDATE      tracker's id:8, listener's id:8, user name (blob), key count:4, the keys as
 *                   RESP bulk strings. A count of 0 invalidates all keys.
 *   REDIRECT_GONE   tracker's id:8, listener's id:8. The listener has disconnected.
 *
 * A lost notice must not leave a stale cache. The tracker's node invalidates everything after a
 * reconnection or a dropped notice (tracking.c). Until then it cannot reach the listener, so the
 * listener's node does the same once a second while it does not hear from every other node. */
#include "node/frontend/client_bus.h"

#define FLUSH_INTERVAL_NS (1000 * MS)
#define SILENCE_NS        (2000 * MS) /* a node sends its status twice a second */

static void put_ids(struct buf *head, uint64_t tracker, uint64_t listener)
{
    buf_u64(head, tracker);
    buf_u64(head, listener);
}

/* Returns true if the cluster has given up on the node, and therefore on its clients. */
static bool is_written_off(const struct node *n, uint16_t id)
{
    return node_row(n, id)->state == RING_NODE_DEAD || node_row(n, id)->state == RING_NODE_REMOVED;
}

bool redirect_send(struct tracker *t)
{
    struct node *n = t->client->node;
    SCOPED_BUF head = {0};
    bool reachable = client_bus_reaches(n, t->redirect_node);
    if (t->redirect_gone || (!reachable && is_written_off(n, t->redirect_node))) return false;
    put_ids(&head, t->client->id, t->redirect);
    buf_blob(&head, bytes_str(t->client->user->name));
    buf_u32(&head, t->batched);
    if (t->batch.size > SUBSCRIBER_BACKLOG_BYTES_MAX ||
        !client_bus_notify(n, t->redirect_node, CLIENT_NOTICE_INVALIDATE, buf_bytes(&head),
                           buf_bytes(&t->batch)))
        n->frontend.tracking->lossy_until = n->now + FLUSH_INTERVAL_NS;
    return reachable;
}

void redirect_on_invalidate(struct peer *p, struct reader *r)
{
    uint64_t tracker = reader_u64(r), listener = reader_u64(r);
    struct bytes user = reader_blob(r);
    uint32_t count = reader_u32(r);
    struct bytes keys = reader_take(r, reader_remaining(r));
    struct client *c = client_by_id(p->node, listener);
    if (r->bad) return;
    if (!c) {
        SCOPED_BUF head = {0};
        put_ids(&head, tracker, listener);
        (void)client_bus_notify(p->node, p->id, CLIENT_NOTICE_REDIRECT_GONE, buf_bytes(&head),
                                BYTES(""));
    } else if (bytes_equal(user, bytes_str(c->user->name))) {
        tracking_push(c, true, count, keys);
    }
}

void redirect_on_gone(struct peer *p, struct reader *r)
{
    struct tracker *t = map_get(&p->node->frontend.tracking->trackers, reader_u64(r));
    uint64_t listener = reader_u64(r);
    if (r->bad || !t || t->redirect != listener) return;
    t->redirect_gone = true;
    tracking_report_broken(t);
}

/* Returns true if every node that may have tracking clients can send to this one. */
static bool hears_all_nodes(const struct node *n)
{
    NODE_FOR_EACH (n, i) {
        const struct peer *p = node_peer(n, i);
        if (!p || node_row(n, i)->witness || is_written_off(n, i)) continue;
        if (!p->in || n->now > p->report_at + SILENCE_NS) return false;
    }
    return true;
}

void redirect_tick(struct node *n)
{
    struct client_bus *bus = n->frontend.client_bus;
    uint64_t id;
    void *listener;
    if (!bus->listeners.count || hears_all_nodes(n) || !node_due(n, bus->listeners_flush_at))
        return;
    bus->listeners_flush_at = n->now + FLUSH_INTERVAL_NS;
    for (size_t at = 0; map_next(&bus->listeners, &at, &id, &listener);)
        tracking_push(listener, true, 0, BYTES(""));
}
