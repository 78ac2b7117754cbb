/* Publishes the messages of a transaction that writes, in commit order with all other messages
 * about its keys (docs/internals/pubsub.md).
 *
 * The coordinator publishes when the last group has prepared. The transaction is then committed,
 * and still holds its locks. Each leader has delayed its vote until its earlier messages were
 * confirmed. The coordinator in turn delays the last vote until its own messages are confirmed, so
 * neither the reply nor DECIDE can cause a message that overtakes them. */
#include "node/coordinator/commit/txn_commit.h"
#include "redis/command/message.h"

static bool writes(const struct transaction *t)
{
    for (uint32_t i = 0; i < t->parts; i++)
        if (t->state[i].writes) return true;
    return false;
}

void transaction_collect_messages(void *head, struct transaction *member)
{
    struct transaction *t = head;
    struct txn_publishing *p = &t->publishing;
    size_t before = p->ordered.size;
    if (!member->publishing.messages.size || !writes(t)) return;
    messages_take_deliverable(&member->publishing.messages, &p->ordered);
    if (p->ordered.size == before) return;
    message_stamp_put_publisher(&p->stamps, member->r->order.publisher);
    t->node->hooks.replica->announce(t->node,
                                     bytes_of(p->ordered.data + before, p->ordered.size - before));
    t->machine.always_prepares = true;
}

/* The odd version follows those of the writes in the PREPARE's log entry. */
static void put_stamps(const struct transaction *t, struct buf *stamps)
{
    SCOPED_BUF keys = {0};
    for (uint32_t i = 0; i < t->parts; i++) {
        const struct txn_participant *p = &t->part[i];
        if (!t->state[i].writes) continue;
        buf_clear(&keys);
        struct reader r = reader_of(buf_bytes(&p->items));
        for (struct lock_item item; locks_next_item(&r, &item);)
            if (item.mode == LOCK_EXCLUSIVE) outbox_stamp_key(t->node, &keys, item.db, item.key);
        message_stamp_put(stamps, &(struct message_stamp){p->group, 2 * p->read_position + 1,
                                                          p->locked_ms, buf_bytes(&keys)});
    }
}

bool transaction_publish_on_vote(struct transaction *t, uint32_t part)
{
    struct node *n = t->node;
    struct txn_publishing *p = &t->publishing;
    const struct txn *m = &t->machine;
    if (!p->ordered.size || m->phase != TXN_VOTING || m->outstanding > 1) return false;
    /* Recovery has ended the transaction, so later writes may already have published. */
    if (m->in_doubt || p->overtaken) return false;
    put_stamps(t, &p->stamps);
    (void)n->hooks.replica->publish(n, buf_bytes(&p->ordered), buf_bytes(&p->stamps), &p->receipt);
    buf_deinit(&p->ordered);
    buf_deinit(&p->stamps);
    if (n->hooks.replica->is_confirmed(n, &p->receipt)) return false;
    p->last_voter = part;
    if (t->commit_until < p->receipt.until + TICK) t->commit_until = p->receipt.until + TICK;
    list_push(&n->coordinator.publishing, &p->link);
    return true;
}

struct transaction *transaction_take_confirmed(struct node *n)
{
    struct list *all = &n->coordinator.publishing;
    LIST_FOR_EACH (struct transaction, t, all, publishing.link) {
        if (!n->hooks.replica->is_confirmed(n, &t->publishing.receipt)) continue;
        list_remove(&t->publishing.link);
        return t;
    }
    return NULL;
}

void transaction_free_messages(struct transaction *t)
{
    struct txn_publishing *p = &t->publishing;
    list_remove(&p->link);
    buf_deinit(&p->messages);
    buf_deinit(&p->ordered);
    buf_deinit(&p->stamps);
}
