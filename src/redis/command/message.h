/* Pub/sub messages that commands publish. Messages are collected in the command's view (its private
 * buffer of reads and writes). Like the writes, they are discarded unless the command completes.
 * The node that receives the command's reply then delivers them to the subscribers
 * (node/frontend/pubsub_bus.c). Messages are never written to a log.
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
 * caching (node/frontend/tracking.c) that a script read the key in its `channel` field. No more are
 * added once the command's messages reach MESSAGE_READS_BYTES_MAX bytes. */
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

/* Appends the binary encoding of a pub/sub message (kind, channel and payload) to `out`. */
void message_put(struct buf *out, const struct message *n);
/* Decodes the next pub/sub message from a buffer; its fields point into that buffer. Returns false
 * at the end, or with r->bad set if the input is malformed. */
bool message_next(struct reader *r, struct message *n);

#endif
