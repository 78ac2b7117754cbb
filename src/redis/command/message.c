/* The encoding of pub/sub messages, PUBLISH and SPUBLISH, and the table rows of all pub/sub
 * commands. */
#include "redis/command/message.h"
#include "shard/follow_epoch.h"
#include "base/hash.h"
#include "shard/key_layout.h"
#include "base/array.h"
#include "redis/command/script.h"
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

bool messages_are_deliverable(struct bytes messages)
{
    struct message m;
    for (struct reader all = reader_of(messages); message_next(&all, &m);)
        if (m.kind != MESSAGE_KEY_READ) return true;
    return false;
}

void messages_take_deliverable(struct buf *messages, struct buf *out)
{
    SCOPED_BUF kept = {0};
    struct message m;
    for (struct reader r = reader_of(buf_bytes(messages)); message_next(&r, &m);)
        message_put(m.kind == MESSAGE_KEY_READ ? &kept : out, &m);
    if (messages->size >= MESSAGE_READS_BYTES_MAX)
        message_put(&kept, &(struct message){MESSAGE_KEY_READ, .payload = BYTES("*")});
    buf_clear(messages);
    buf_append_bytes(messages, buf_bytes(&kept));
}

/* Nodes drop a message after a later one with an equal hash, so a user must be unable to find a key
 * with the hash of another user's key. That is easy for XXH3 alone. */
uint64_t message_stamp_hash(uint8_t db, struct bytes key)
{
    char digest[SHA1_HEX];
    script_sha1_hex(key, digest);
    return hash64_numbered(bytes_of(digest, sizeof digest), keys_name_db(db, key));
}

void message_stamp_put(struct buf *out, const struct message_stamp *s)
{
    buf_varint(out, s->group);
    buf_varint(out, s->version);
    buf_varint(out, (uint64_t)s->time_ms);
    buf_blob(out, s->keys);
}

void message_stamp_put_publisher(struct buf *out, struct publisher p)
{
    uint8_t key[8];
    if (!p.epoch) return;
    for (int i = 0; i < 8; i++) key[i] = (uint8_t)(p.id >> 8 * i);
    message_stamp_put(
        out, &(struct message_stamp){MESSAGE_STAMP_PUBLISHER, p.epoch, 0, bytes_of(key, 8)});
}

bool message_stamp_next(struct reader *r, struct message_stamp *s)
{
    if (!reader_remaining(r)) return false;
    s->group = (uint32_t)reader_varint(r);
    s->version = reader_varint(r);
    s->time_ms = (int64_t)reader_varint(r);
    s->keys = reader_blob(r);
    r->bad |= s->keys.size % 8 != 0;
    return !r->bad;
}

size_t messages_bytes_max(const struct view *v)
{
    return v->at_coordinator && v->events ? 2 * MESSAGES_BYTES_MAX : MESSAGES_BYTES_MAX;
}

static void publish(struct view *v, uint8_t kind, const struct cmd_args *a, struct reply *out)
{
    if (v->follow.epoch & FOLLOW_STANDBY) return view_refuse(v, VIEW_STANDBY);
    if (a->v[1].size > COMMAND_KEY_MAX)
        return reply_failf(out, FAILURE_LIMIT,
                           "the channel name is longer than the limit of 64 KiB");
    if (kind == TOPIC_CHANNEL && bytes_equal(a->v[1], BYTES("+switch-master")))
        return reply_error(out, "ERR only the server may publish to +switch-master, because "
                                "Sentinel clients connect to the address in that message");
    if (v->messages.size + a->v[1].size + a->v[2].size > messages_bytes_max(v))
        return reply_failf(out, FAILURE_LIMIT,
                           "one command, script or transaction may publish at most 16 "
                           "MiB; publish smaller or fewer messages");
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
            summary, syntax, __VA_ARGS__                                                           \
    }
#define SUBSCRIPTION(name, arity, since, summary, syntax, ...)                                     \
    ROW(name, NULL, arity,                                                                         \
        CMD_LOCAL | CMD_NEEDS_CLUSTER | CMD_SUBSCRIBED_OK | CMD_NOBEGIN | CMD_NOSCRIPT |           \
            CMD_FENCE,                                                                             \
        NULL, since, "O(N) where N is the number of names", summary, syntax, __VA_ARGS__)
#define PUBSUB(name, arity, since, summary, syntax, ...)                                           \
    ROW(name, "pubsub", arity, CMD_LOCAL | CMD_SCRIPT_OK, NULL, since,                             \
        "O(N) where N is the number of names", summary, syntax, __VA_ARGS__)

const struct command message_commands[] = {
    SUBSCRIPTION("psubscribe", -2, "2.0.0",
                 "Subscribes to the channels that match the given patterns",
                 "pattern [pattern ...]", .kind = CMD_IS_PSUBSCRIBE, .traits = CMD_AFTER_COMMIT),
    ROW("publish", NULL, 3, CMD_PUBLISH | CMD_FAST, cmd_publish, "2.0.0",
        "O(N + M) for N subscribers and M patterns",
        "Sends a message to a channel's subscribers on all nodes, and returns their number",
        "channel message"),
    ROW("pubsub", NULL, -2, CMD_LOCAL | CMD_CONTAINER, NULL, "2.8.0", "Depends on subcommand",
        "Groups the subcommands that inspect subscriptions", ""),
    PUBSUB("channels", -2, "2.8.0", "Returns the channels that have subscribers", "[pattern]"),
    PUBSUB("help", 2, "6.2.0", "Returns the syntax and summary of each subcommand", "",
           .traits = CMD_ACL_NOT_GROUP),
    PUBSUB("numpat", 2, "2.8.0", "Returns the number of patterns that have subscribers", ""),
    PUBSUB("numsub", -2, "2.8.0", "Returns the number of subscribers of each given channel",
           "[channel [channel ...]]"),
    PUBSUB("shardchannels", -2, "7.0.0", "Returns the shard channels that have subscribers",
           "[pattern]"),
    PUBSUB("shardnumsub", -2, "7.0.0",
           "Returns the number of subscribers of each given shard channel",
           "[shardchannel [shardchannel ...]]"),
    SUBSCRIPTION("punsubscribe", -1, "2.0.0",
                 "Unsubscribes from the given patterns, or from all patterns",
                 "[pattern [pattern ...]]", .traits = CMD_AFTER_COMMIT),
    ROW("spublish", NULL, 3, CMD_PUBLISH | CMD_FAST, cmd_spublish, "7.0.0",
        "O(N) for N subscribers",
        "Sends a message to a shard channel's subscribers, and returns their number",
        "shardchannel message", .specs = SPECS_SHARD_CHANNEL),
    SUBSCRIPTION("ssubscribe", -2, "7.0.0",
                 "Subscribes to shard channels, which may belong to any slots, through any node",
                 "shardchannel [shardchannel ...]", .kind = CMD_IS_SUBSCRIBE,
                 .specs = SPECS_SHARD_CHANNELS, .traits = CMD_AFTER_COMMIT),
    SUBSCRIPTION(
        "subscribe", -2, "2.0.0",
        "Subscribes to channels, and replies once all reachable nodes know of the subscription",
        "channel [channel ...]", .kind = CMD_IS_SUBSCRIBE, .traits = CMD_AFTER_COMMIT),
    SUBSCRIPTION("sunsubscribe", -1, "7.0.0",
                 "Unsubscribes from the given shard channels, or from all shard channels",
                 "[shardchannel [shardchannel ...]]", .specs = SPECS_SHARD_CHANNELS,
                 .traits = CMD_AFTER_COMMIT),
    SUBSCRIPTION("unsubscribe", -1, "2.0.0",
                 "Unsubscribes from the given channels, or from all channels",
                 "[channel [channel ...]]", .traits = CMD_AFTER_COMMIT),
};
const size_t message_command_count = COUNT_OF(message_commands);
