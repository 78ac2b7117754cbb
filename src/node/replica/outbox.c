/* The messages that a group's leader publishes in the order of its log (outbox.h). */
#include "node/replica/replica.h"
#include "node/core/rtt.h"
#include "base/mem.h"
#include "redis/command/message.h"

#define DRAIN_NS (100 * MS) /* a hand-over does not wait longer for a slow or dead node */

struct outbox_entry {
    struct outbox_entry *next;
    struct reply_barrier barrier;
    struct message_receipt receipt;
    struct buf messages, stamps; /* freed when the messages are sent */
    size_t bytes;
    uint64_t added_at;
};

void outbox_stamp_key(const struct node *n, struct buf *keys, uint8_t db, struct bytes key)
{
    uint64_t hash = message_stamp_hash(db, key);
    bool has_slot = node_cluster_version(n) >= MESSAGE_STAMP_SLOTS_VERSION;
    buf_u64(keys, has_slot ? hash - hash % SLOT_COUNT + node_slot(n, key) : hash);
}

void outbox_add(struct group *g, struct buf *messages, struct bytes keys,
                const struct publisher *publisher, struct reply_barrier *barrier)
{
    struct outbox *o = &g->leadership.outbox;
    struct buf deliverable = {0};
    messages_take_deliverable(messages, &deliverable);
    if (!deliverable.size) return;
    g->node->hooks.replica->announce(g->node, buf_bytes(&deliverable));
    struct outbox_entry *e = mem_zalloc(sizeof *e);
    e->barrier = *barrier;
    e->added_at = g->node->now;
    e->messages = deliverable;
    message_stamp_put(&e->stamps, &(struct message_stamp){g->id, 2 * barrier->position,
                                                          g->node->view.now_ms, keys});
    if (publisher) message_stamp_put_publisher(&e->stamps, *publisher);
    e->bytes = sizeof *e + e->messages.capacity + e->stamps.capacity;
    if (o->first) {
        o->last->next = e;
    } else {
        o->first = e;
        o->next_busy = g->node->pubsub.outboxes;
        g->node->pubsub.outboxes = g;
    }
    o->last = e;
    if (!o->unsent) o->unsent = e;
    o->bytes += e->bytes;
    barrier->message_ticket = ++o->added;
}

const struct reply_barrier *outbox_next_barrier(const struct outbox *o)
{
    return o->unsent ? &o->unsent->barrier : NULL;
}

void outbox_resolve_next(struct group *g, enum outbox_fate fate)
{
    struct outbox_entry *e = g->leadership.outbox.unsent;
    g->leadership.outbox.unsent = e->next;
    if (fate == OUTBOX_UNKNOWN) g->node->hooks.replica->discard(g->node, buf_bytes(&e->messages));
    if (fate == OUTBOX_CHOSEN)
        (void)g->node->hooks.replica->publish(g->node, buf_bytes(&e->messages),
                                              buf_bytes(&e->stamps), &e->receipt);
    buf_deinit(&e->messages), buf_deinit(&e->stamps);
}

static void remove_first(struct outbox *o)
{
    struct outbox_entry *e = o->first;
    o->first = e->next;
    o->bytes -= e->bytes;
    o->done++;
    buf_deinit(&e->messages), buf_deinit(&e->stamps);
    mem_free(e);
}

void outbox_remove_confirmed(struct group *g)
{
    struct node *n = g->node;
    struct outbox *o = &g->leadership.outbox;
    uint64_t done = o->done;
    while (o->first != o->unsent && n->hooks.replica->is_confirmed(n, &o->first->receipt))
        remove_first(o);
    if (o->done == done) return;
    node_mark_replies_ready(n);
    group_signal(g, WAIT_APPLY);
}

bool outboxes_have_unsent(const struct node *n, uint64_t added_by)
{
    for (const struct group *g = n->pubsub.outboxes; g; g = g->leadership.outbox.next_busy)
        if (g->leadership.outbox.unsent && g->leadership.outbox.unsent->added_at <= added_by)
            return true;
    return false;
}

void outbox_begin_drain(struct group *g)
{
    if (g->leadership.successor) return;
    g->leadership.outbox.drain_until =
        g->node->now + DRAIN_NS + 2 * node_cluster_allowance(g->node);
    if (g->leadership.outbox.first) group_schedule_tick(g, g->leadership.outbox.drain_until);
}

bool outbox_delays_hand_over(const struct group *g)
{
    const struct outbox *o = &g->leadership.outbox;
    return g->leadership.successor && o->first && g->node->now < o->drain_until;
}

void outbox_free(struct outbox *o)
{
    while (o->first) remove_first(o);
}
