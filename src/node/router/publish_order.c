/* Keeps the messages that one connection publishes in the order of its commands.
 *
 * A message is published by one of three senders: the leader of the group that its command writes
 * to (replica/outbox.h), the coordinator of a cross-group transaction, or the client's node if the
 * command cannot write. Each sender keeps its own order. This file finds a command's sender, and
 * rule S3 in txn/order.h makes it wait if an earlier command has another one. */
#include "node/router/request.h"
#include "base/hash.h"
#include "redis/command/idempotency.h"
#include "redis/command/message.h"
#include "redis/command/multi.h"

/* Sets the bool in `ctx` if the command may publish. A script can compute the name of any command,
 * so only a read-only one is known not to publish. */
static void note_publisher(void *ctx, const struct command *cmd, const struct cmd_args *a)
{
    (void)a;
    *(bool *)ctx |= cmd->flags & CMD_PUBLISH || (cmd->flags & CMD_SCRIPT && cmd->flags & CMD_WRITE);
}

bool publish_order_applies(const struct command *cmd, const struct cmd_args *a)
{
    struct cmd_args inner;
    bool may = false;
    cmd = idempotency_unwrap(cmd, a, &inner);
    if (cmd->kind == CMD_IS_BATCH)
        multi_commands(&inner, note_publisher, &may);
    else
        note_publisher(&may, cmd, &inner);
    return may;
}

bool publish_order_may_notify(const struct node *n, const struct command *cmd)
{
    return n->pubsub.events && cmd->flags & CMD_WRITE;
}

static bool is_muted(const struct client *c, const struct command *cmd, const struct cmd_args *a,
                     uint32_t group)
{
    if (group >= ORDER_SENDER_COORDINATOR || !order_may_mute(&c->order)) return false;
    return idempotency_unwrap(cmd, a, &(struct cmd_args){0})->flags & CMD_SCRIPT &&
           !c->replies.publishing.never_mutes && !c->node->pubsub.events;
}

uint32_t publish_order_sender(const struct client *c, const struct command *cmd,
                              const struct cmd_args *a, uint32_t group)
{
    if (group == ORDER_SENDER_COORDINATOR) return group;
    return cmd->flags & CMD_WRITE && !is_muted(c, cmd, a, group) ? group : ORDER_SENDER_CLIENT_NODE;
}

bool publish_order_note_return(struct client *c, const struct publisher *place)
{
    bool was_muted = place && place->is_muted;
    c->replies.publishing.never_mutes |= was_muted;
    return was_muted;
}

/* A transaction has skipped rule A5, so its keyspace events count like messages. */
void publish_order_enter(struct client *c, const struct command *cmd, const struct cmd_args *a,
                         uint32_t group)
{
    struct node *n = c->node;
    struct publisher *p = &c->replies.publishing.publisher;
    bool is_txn = group == ORDER_SENDER_COORDINATOR;
    bool notifies =
        is_txn && order_changes_sender(&c->order, group) && publish_order_may_notify(n, cmd);
    if (!notifies && !publish_order_applies(cmd, a)) return;
    p->is_muted = is_muted(c, cmd, a, group);
    order_publish(&c->order, publish_order_sender(c, cmd, a, group));
    p->id = hash_mix(n->identity.history.id[0] ^ hash_mix(c->id));
    p->epoch = c->order.publishing.epoch;
}

static void publish_for(struct request *r, struct message_receipt *receipt)
{
    struct node *n = r->node;
    struct buf *stamps = &n->scratch;
    buf_clear(stamps);
    message_stamp_put_publisher(stamps, r->order.publisher);
    int64_t count =
        n->hooks.replica->publish(n, buf_bytes(&r->messages), buf_bytes(stamps), receipt);
    slice_spend(n, 0, r->messages.size);
    buf_deinit(&r->messages);
    if (count < 0 || !(r->command->flags & CMD_PUBLISH) || r->trace.enabled) return;
    buf_clear(&r->reply); /* subscribers may have left since the command ran */
    reply_i64(&(struct reply){&r->reply, r->caller.version}, count);
}

/* Publishes the messages of the finished commands at the head of the client's queue. */
static void publish_finished(struct client *c)
{
    struct node *n = c->node;
    for (uint32_t i = 0; i < c->replies.count; i++) {
        const struct queued_reply *a = client_reply_at(c, i);
        struct request *r = a->request;
        if (r ? r->state != REQUEST_DONE : barrier_state(n, &a->barrier) != BARRIER_READY) return;
        if (c->order.strict && order_stops_at(&c->order, c->replies.seq + i)) return;
        if (r && r->messages.size) publish_for(r, &c->replies.publishing.receipt);
    }
}

bool publish_order_may_reply(struct client *c)
{
    struct message_receipt *receipt = &c->replies.publishing.receipt;
    const struct request *r = client_first_request(c);
    if (r && r->messages.size) publish_finished(c);
    return c->node->hooks.replica->is_confirmed(c->node, receipt);
}

void publish_order_client_gone(struct client *c)
{
    for (uint32_t i = 0; i < c->replies.count; i++) {
        const struct queued_reply *a = client_reply_at(c, i);
        struct request *r = a->request;
        bool may_publish_later =
            r ? r->state != REQUEST_DONE && r->order.publisher.epoch
              : a->barrier.message_ticket && barrier_state(c->node, &a->barrier) != BARRIER_READY;
        if (may_publish_later) return;
        if (c->order.strict && order_stops_at(&c->order, c->replies.seq + i)) return;
        if (r && r->state == REQUEST_DONE && r->messages.size)
            publish_for(r, &c->replies.publishing.receipt);
    }
}
