/* Pub/sub messages that commands publish.
 *
 * Messages are collected in the command's view, next to its writes. Like the writes, they are
 * discarded unless the command completes. The node that receives the command's reply then delivers
 * them to the subscribers (node/frontend/pubsub_bus.c). Messages are never written to a log.
 *
 * Encoding, repeated for each message: the kind (1 byte), the channel and the payload, the last two
 * each preceded by their length. */
#ifndef SYNOD_REDIS_COMMAND_MESSAGE_H
#define SYNOD_REDIS_COMMAND_MESSAGE_H

#include "redis/command/command.h"

/* The three namespaces of subscriptions. Messages are published to channels or shard channels.
 * Patterns match only ordinary channels. */
enum topic_kind { TOPIC_CHANNEL, TOPIC_SHARD, TOPIC_PATTERN, TOPIC_KINDS };

/* A message of this kind is not delivered to subscribers. It records for client-side caching
 * (node/frontend/tracking.c) that a script read the key in its `channel` field. No more are added
 * once a view's messages reach MESSAGE_READS_BYTES_MAX bytes. */
#define MESSAGE_KEY_READ        TOPIC_KINDS
#define MESSAGE_READS_BYTES_MAX (1u << 20)
#define MESSAGES_BYTES_MAX      (16u << 20) /* per command or transaction */

struct message {
    uint8_t kind;
    struct bytes channel, payload;
};

#define AUDIENCE_STEPS_MAX 4000000 /* pattern matching steps (base/glob.h) per evaluation */

/* Gives a command access to the subscriber counts that the evaluating node knows. */
struct audience {
    /* Returns the number of subscribers of a channel, and charges the matching to the view. Once
     * the view has used AUDIENCE_STEPS_MAX, the result is an estimate of at least 1. */
    uint64_t (*count)(const struct audience *a, struct view *v, uint8_t kind, struct bytes channel);
};

/* Appends the encoding of a message. */
void message_put(struct buf *out, const struct message *n);
/* Reads the next message; its fields point into the reader's buffer. Returns false at the end, or
 * with r->bad set if the input is malformed. */
bool message_next(struct reader *r, struct message *n);

#endif
