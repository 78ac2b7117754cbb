#include "redis/command/message.h"
#include "redis/command/tables.h"

void message_put(struct buf *out, const struct message *n)
{
    buf_u8(out, n->kind);
    buf_blob(out, n->channel);
    buf_blob(out, n->payload);
}

bool message_next(struct reader *r, struct message *n)
{
    if (!reader_remaining(r)) return false;
    n->kind = reader_u8(r);
    n->channel = reader_blob(r);
    n->payload = reader_blob(r);
    r->bad |= n->kind >= TOPIC_PATTERN && n->kind != MESSAGE_KEY_READ;
    return !r->bad;
}

static void publish(struct view *v, uint8_t kind, const struct cmd_args *a, struct reply *out)
{
    if (a->v[1].size > COMMAND_KEY_MAX)
        return reply_error(out, "ERR a channel's name is 64 KiB at most");
    if (v->messages.size + a->v[1].size + a->v[2].size > MESSAGES_BYTES_MAX)
        return reply_error(out, "ERR one command, script or transaction publishes 16 MiB at most");
    message_put(&v->messages, &(struct message){kind, a->v[1], a->v[2]});
    reply_i64(out, v->audience ? (int64_t)v->audience->count(v->audience, v, kind, a->v[1]) : 0);
}

static void cmd_publish(struct view *v, const struct cmd_args *a, struct reply *out)
{
    publish(v, TOPIC_CHANNEL, a, out);
}

static void cmd_spublish(struct view *v, const struct cmd_args *a, struct reply *out)
{
    publish(v, TOPIC_SHARD, a, out);
}

#define ROW(name, parent, arity, flags, fn, since, complexity, summary, syntax, ...)               \
    {                                                                                              \
        name, parent, arity, flags, 0, 0, 0, CMD_FANOUT_NONE, fn, "pubsub", since, complexity,     \
            summary, syntax, .cluster_version = 1, __VA_ARGS__                                     \
    }
#define SUBSCRIPTION(name, arity, since, summary, syntax, ...)                                     \
    ROW(name, NULL, arity,                                                                         \
        CMD_LOCAL | CMD_NEEDS_CLUSTER | CMD_SUBSCRIBED_OK | CMD_NOMULTI | CMD_NOBEGIN |            \
            CMD_NOSCRIPT,                                                                          \
        NULL, since, "O(N) where N is the number of names", summary, syntax, __VA_ARGS__)
#define PUBSUB(name, arity, since, summary, syntax)                                                \
    ROW(name, "pubsub", arity, CMD_LOCAL, NULL, since, "O(N) where N is the number of names",      \
        summary, syntax)

const struct command notice_commands[] = {
    SUBSCRIPTION("psubscribe", -2, "2.0.0", "Listens to the channels that match",
                 "pattern [pattern ...]", .kind = CMD_IS_PSUBSCRIBE),
    ROW("publish", NULL, 3, CMD_PUBLISH | CMD_FAST, cmd_publish, "2.0.0",
        "O(N + M) for N subscribers and M patterns",
        "Sends a message to who listens, at any node; how many do", "channel message"),
    ROW("pubsub", NULL, -2, CMD_LOCAL | CMD_CONTAINER, NULL, "2.8.0", "Depends on subcommand",
        "A container for questions about subscriptions", ""),
    PUBSUB("channels", -2, "2.8.0", "The channels that somebody listens to", "[pattern]"),
    PUBSUB("help", 2, "6.2.0", "Show helpful text about the different subcommands", ""),
    PUBSUB("numpat", 2, "2.8.0", "How many patterns somebody listens to", ""),
    PUBSUB("numsub", -2, "2.8.0", "How many listen to each channel", "[channel [channel ...]]"),
    PUBSUB("shardchannels", -2, "7.0.0", "The shard channels that somebody listens to",
           "[pattern]"),
    PUBSUB("shardnumsub", -2, "7.0.0", "How many listen to each shard channel",
           "[shardchannel [shardchannel ...]]"),
    SUBSCRIPTION("punsubscribe", -1, "2.0.0", "Listens to these patterns no more, or to none",
                 "[pattern [pattern ...]]"),
    ROW("spublish", NULL, 3, CMD_PUBLISH | CMD_FAST, cmd_spublish, "7.0.0",
        "O(N) for N subscribers", "PUBLISH, to a shard channel", "shardchannel message"),
    SUBSCRIPTION("ssubscribe", -2, "7.0.0",
                 "Listens to shard channels, of any slots and at any node",
                 "shardchannel [shardchannel ...]", .kind = CMD_IS_SUBSCRIBE),
    SUBSCRIPTION("subscribe", -2, "2.0.0", "Listens to channels; answered once all nodes know",
                 "channel [channel ...]", .kind = CMD_IS_SUBSCRIBE),
    SUBSCRIPTION("sunsubscribe", -1, "7.0.0", "Listens to these shard channels no more, or to none",
                 "[shardchannel [shardchannel ...]]"),
    SUBSCRIPTION("unsubscribe", -1, "2.0.0", "Listens to these channels no more, or to none",
                 "[channel [channel ...]]"),
};
const size_t notice_command_count = sizeof notice_commands / sizeof *notice_commands;
