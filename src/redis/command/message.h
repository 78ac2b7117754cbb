/* Notices: what a command publishes. They gather in its view beside its effects, and like these
 * they count only if the command is done: whoever gets its reply then hands them to the subscribers
 * (node/frontend/pubsub_bus.c). They are in no log.
 *
 *   kind:1 · channel blob · message blob, one after another */
#ifndef SYNOD_REDIS_COMMAND_MESSAGE_H
#define SYNOD_REDIS_COMMAND_MESSAGE_H

#include "redis/command/command.h"

/* Three spaces of names. Notices are for the first two; patterns match those of the first. */
enum topic_kind { TOPIC_CHANNEL, TOPIC_SHARD, TOPIC_PATTERN, TOPIC_KINDS };

/* A notice of this kind is for no subscriber: a script has read the key that is its channel
 * (node/frontend/tracking.c). None is added to NOTICE_READS_MAX bytes. */
#define MESSAGE_KEY_READ        TOPIC_KINDS
#define MESSAGE_READS_BYTES_MAX (1u << 20)
#define MESSAGES_BYTES_MAX      (16u << 20) /* bytes, of one command or transaction */

struct message {
    uint8_t kind;
    struct bytes channel, payload;
};

#define AUDIENCE_STEPS_MAX 4000000 /* of base/glob.h */

/* Who listens, as the node that evaluates knows it. */
struct audience {
    /* Returns the number of subscribers of a channel, and charges the matching to the view. Once
     * the view has used AUDIENCE_STEPS_MAX, the result is an estimate of at least 1. */
    uint64_t (*count)(const struct audience *a, struct view *v, uint8_t kind, struct bytes channel);
};

void message_put(struct buf *out, const struct message *n);
/* False: the end, or (r->bad) malformed. Borrows. */
bool message_next(struct reader *r, struct message *n);

#endif
