/* Pub/sub messages that commands publish. Messages are collected in the command's view (its private
 * buffer of reads and writes). Like the writes, they are discarded unless the command completes.
 * docs/internals/pubsub.md describes how they reach the subscribers. Messages are never written to
 * a log.
 *
 * Encoding, repeated for each message: the kind (1 byte), the channel and the payload, the last two
 * each preceded by their length. */
#ifndef SYNOD_REDIS_COMMAND_MESSAGE_H
#define SYNOD_REDIS_COMMAND_MESSAGE_H

#include "redis/command/command.h"

/* The three namespaces of subscriptions. Messages are published to channels or shard channels.
 * Patterns match only ordinary channels. */
enum topic_kind { TOPIC_CHANNEL, TOPIC_SHARD, TOPIC_PATTERN, TOPIC_KINDS };

/* The kind of a pseudo-message that is not delivered to subscribers. It records for client-side
 * caching (node/frontend/pubsub/tracking.c) that a script read the key in its `channel` field. No
 * more are added once the command's messages reach MESSAGE_READS_BYTES_MAX bytes. One with a
 * payload records that this limit was reached. */
#define MESSAGE_KEY_READ        TOPIC_KINDS
#define MESSAGE_READS_BYTES_MAX (1u << 20)
/* Limits the bytes of pub/sub messages that one command or transaction publishes. */
#define MESSAGES_BYTES_MAX (16u << 20)

struct message {
    uint8_t kind;
    struct bytes channel, payload;
};

/* Limits the steps (base/glob.h) that one command spends matching channels against subscription
 * patterns. */
#define AUDIENCE_STEPS_MAX 4000000

/* An interface through which a command such as PUBLISH gets the number of subscribers of a channel,
 * as far as the node that runs it knows them. */
struct audience {
    /* Returns the number of subscribers of a pub/sub channel. Matching the channel against
     * subscription patterns uses up the command's budget of AUDIENCE_STEPS_MAX steps. Once that is
     * spent, the result is an estimate of at least 1. */
    uint64_t (*count)(const struct audience *a, struct view *v, uint8_t kind, struct bytes channel);
};

/* Returns the limit for v->messages. A transaction has extra room, because it also records the
 * keyspace events that have no subscriber yet. */
size_t messages_bytes_max(const struct view *v);
/* Appends the binary encoding of a pub/sub message (kind, channel and payload) to `out`. */
void message_put(struct buf *out, const struct message *n);
/* Decodes the next pub/sub message from a buffer; its fields point into that buffer. Returns false
 * at the end, or with r->bad set if the input is malformed. */
bool message_next(struct reader *r, struct message *n);
/* Returns true if any of the messages is for subscribers. */
bool messages_are_deliverable(struct bytes messages);
/* Moves the messages for subscribers from `messages` to the end of `out`. Those of the kind
 * MESSAGE_KEY_READ stay. */
void messages_take_deliverable(struct buf *messages, struct buf *out);

/* The place of a write in the history of its keys in one group. A receiver compares stamps to
 * detect messages that have been overtaken. Encoding: the first three fields (LEB128), and `keys`
 * preceded by its length. */
struct message_stamp {
    uint32_t group;
    /* twice the write's log position; for a transaction, twice that of its PREPARE, plus 1 */
    uint64_t version;
    int64_t time_ms;   /* the group's time when the write was evaluated */
    struct bytes keys; /* the 8-byte hashes of the written keys */
};
/* From this cluster version on, the hash of a key, modulo SLOT_COUNT, is its slot. */
constexpr uint8_t MESSAGE_STAMP_SLOTS_VERSION = 28;
#define MESSAGE_STAMP_PUBLISHER UINT32_MAX /* the `group` of a connection's stamp */

/* The place of a command among those of its connection that publish. All zeroes mean unknown. */
struct publisher {
    uint64_t id;    /* identifies the connection in the cluster, also across restarts */
    uint64_t epoch; /* rises only when all earlier messages of the connection have been sent */
    /* A leader must not send this request's messages, because they could overtake earlier ones. A
     * request with messages returns to its client's node without an effect, and runs as a
     * transaction. */
    bool is_muted;
};

/* Appends a stamp that orders messages like a write to a key that stands for the connection. Does
 * nothing if the publisher is unknown. */
void message_stamp_put_publisher(struct buf *out, struct publisher p);
/* Returns the hash of a key, without its slot. */
[[nodiscard]] uint64_t message_stamp_hash(uint8_t db, struct bytes key);
void message_stamp_put(struct buf *out, const struct message_stamp *s);
/* Decodes the next stamp; s->keys points into the input. Returns false at the end, or with r->bad
 * set if the input is malformed. */
bool message_stamp_next(struct reader *r, struct message_stamp *s);

#endif
