/* SUBSCRIBE, UNSUBSCRIBE, their pattern and shard variants, and PUBSUB. The variant of each handler
 * is the kind of its topics (enum topic_kind). */
#include "node/frontend/server_commands.h"
#include "redis/command/notify.h"

#define PATTERN_MAX 1024u /* bytes; every message is matched against every pattern */
/* per command; after a reconnection, client libraries resubscribe to everything in one command */
#define NAMES_MAX      100000u
#define PIPELINED_MAX  1024u /* unconfirmed commands of a client; then its further ones wait */
#define BUDGET_DIVISOR 4     /* subscriptions may use this fraction of the memory budget */

/* Appends the confirmation for one topic. `name` is NULL if there was no subscription to end. */
static void confirm(const struct local_context *l, struct request *r, const struct bytes *name)
{
    struct reply out = request_reply(r);
    reply_push(&out, 3);
    reply_bulk_str(&out, l->cmd->name);
    name ? reply_bulk(&out, *name) : reply_nil(&out);
    reply_i64(&out, l->handler->variant == TOPIC_SHARD ? subscriber_count(l->c, TOPIC_SHARD)
                                                       : subscriber_count(l->c, TOPIC_CHANNEL) +
                                                             subscriber_count(l->c, TOPIC_PATTERN));
}

/* Returns the request that carries the confirmations. CLIENT REPLY does not suppress it. Further
 * subscription commands may pass it. */
static struct request *confirmation_request(struct local_context *l)
{
    struct request *r = pubsub_reply_after_sync(l->c, l->cmd);
    client_reply_at(l->c, l->c->replies.count - 1)->silent = false;
    if (l->c->requests.count < PIPELINED_MAX) order_let_pass(&l->c->order, ORDER_SUBSCRIPTION);
    return r;
}

/* Returns false after an error reply if the new subscriptions exceed the user's or the node's
 * limit. A user must leave at least as much to other users as it has. */
static bool has_room(const struct local_context *l, uint8_t kind)
{
    const struct pubsub_bus *bus = l->n->pubsub.bus;
    const struct user *user = l->c->user;
    uint64_t added = 0, node_max = l->n->config.budget_bytes / BUDGET_DIVISOR;
    for (uint32_t i = 1; i < l->a->count; i++)
        added += subscriber_bytes_needed(l->c, kind, l->a->v[i]);
    uint64_t own = subscriptions_bytes_of_user(bus, user->id) + added;
    if (!added) return true;
    if (user->bytes_max && own > user->bytes_max)
        reply_failf(l->out, FAILURE_LIMIT,
                    "the user's subscriptions on this node would exceed its maxbytes of %u "
                    "bytes; nothing was changed, unsubscribe from others or raise maxbytes",
                    user->bytes_max);
    else if (node_max && bus->subscription_bytes + added + own > node_max)
        reply_failf(l->out, FAILURE_LIMIT,
                    "subscriptions may use %llu MiB of this node's memory, and one user at "
                    "most as much as remains free; nothing was changed, unsubscribe from others "
                    "or raise node-memory",
                    (unsigned long long)(node_max >> 20));
    else
        return true;
    return false;
}

static void subscribe(struct local_context *l)
{
    uint8_t kind = (uint8_t)l->handler->variant;
    uint32_t limit = kind == TOPIC_PATTERN ? PATTERN_MAX : COMMAND_KEY_MAX;
    if (!budget_available(l->n)) return reply_fail(l->out, FAILURE_MEMORY_BUDGET);
    for (uint32_t i = 1; i < l->a->count; i++)
        if (l->a->v[i].size > limit || i > NAMES_MAX)
            return reply_failf(
                l->out, FAILURE_LIMIT,
                "'%s' accepts at most %u names per command, each of at most %u bytes", l->cmd->name,
                NAMES_MAX, limit);
    if (!has_room(l, kind)) return;
    struct request *r = confirmation_request(l);
    for (uint32_t i = 1; i < l->a->count; i++) {
        subscriber_add(l->c, kind, l->a->v[i], r->seq);
        confirm(l, r, &l->a->v[i]);
    }
    client_charge_bytes(l->c, r, r->reply.size);
}

/* The messages that were published before precede the confirmations (finish_synced_requests). */
static void unsubscribe(struct local_context *l)
{
    uint8_t kind = (uint8_t)l->handler->variant;
    struct request *r = confirmation_request(l);
    for (uint32_t i = 1; i < l->a->count; i++) {
        subscriber_remove(l->c, topic_find(l->n->pubsub.bus, kind, l->a->v[i]), r->seq);
        confirm(l, r, &l->a->v[i]);
    }
    for (struct topic *t; l->a->count == 1 && (t = subscriber_first(l->c, kind));) {
        subscriber_remove(l->c, t, r->seq);
        confirm(l, r, &t->name);
    }
    if (!r->reply.size) confirm(l, r, NULL);
    client_charge_bytes(l->c, r, r->reply.size);
}

/* Returns the number of subscribers of a topic, or 0 if the user may not see it. With --redirect
 * moved, counts only this node's subscribers, because cluster clients query every node and add the
 * results. */
static uint32_t subscribers(const struct local_context *l, const struct topic *t)
{
    if (!t) return 0;
    if (l->c->user_id && (!user_may_subscribe(l->c->user, t->name, t->kind == TOPIC_PATTERN) ||
                          !notify_may_receive(l->c->user, &(struct message){t->kind, t->name})))
        return 0;
    return l->n->config.redirect ? t->local_count : t->local_count + t->remote_count;
}

/* PUBSUB CHANNELS and SHARDCHANNELS list the topics. PUBSUB NUMPAT replies with their number. */
static void topics(struct local_context *l)
{
    const struct list *all = &l->n->pubsub.bus->topics[l->handler->variant];
    size_t count = 0, before = l->out->out->size;
    bool named = l->handler->variant != TOPIC_PATTERN;
    struct glob_meter meter = {0};
    if (l->a->count > 3 || (l->a->count == 3 && l->a->v[2].size > PATTERN_MAX))
        return reply_failf(
            l->out, FAILURE_LIMIT,
            "this PUBSUB subcommand accepts at most one pattern, of at most %u bytes", PATTERN_MAX);
    LIST_FOR_EACH (const struct topic, t, all, link) {
        if (!subscribers(l, t) ||
            (l->a->count == 3 && !glob_metered(&meter, l->a->v[2], t->name, false)))
            continue;
        count++;
        if (named) reply_bulk(l->out, t->name);
    }
    if (meter.exhausted) {
        l->out->out->size = before;
        return reply_fail(l->out, FAILURE_PATTERN_TOO_COSTLY);
    }
    size_t head = l->out->out->size;
    named ? reply_array(l->out, count) : reply_i64(l->out, (int64_t)count);
    reply_move_header(l->out, head, before);
}

static void numsub(struct local_context *l)
{
    reply_array(l->out, 2 * (size_t)(l->a->count - 2));
    for (uint32_t i = 2; i < l->a->count; i++) {
        reply_bulk(l->out, l->a->v[i]);
        reply_i64(l->out, subscribers(l, topic_find(l->n->pubsub.bus, (uint8_t)l->handler->variant,
                                                    l->a->v[i])));
    }
}

const struct local_handler pubsub_handlers[] = {
    {"subscribe", subscribe, TOPIC_CHANNEL},      {"psubscribe", subscribe, TOPIC_PATTERN},
    {"ssubscribe", subscribe, TOPIC_SHARD},       {"unsubscribe", unsubscribe, TOPIC_CHANNEL},
    {"punsubscribe", unsubscribe, TOPIC_PATTERN}, {"sunsubscribe", unsubscribe, TOPIC_SHARD},
    {"pubsub|channels", topics, TOPIC_CHANNEL},   {"pubsub|shardchannels", topics, TOPIC_SHARD},
    {"pubsub|numpat", topics, TOPIC_PATTERN},     {"pubsub|numsub", numsub, TOPIC_CHANNEL},
    {"pubsub|shardnumsub", numsub, TOPIC_SHARD},  {0},
};
