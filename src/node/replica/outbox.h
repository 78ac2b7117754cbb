/* A group's outbox: the pub/sub messages of the writes that its leader has evaluated.
 *
 * The leader publishes these messages itself, in the order of evaluation, as soon as their writes
 * are chosen. All messages about one key therefore travel on one connection to each node. A command
 * completes only when the nodes have confirmed its messages, so that the messages of a later
 * command cannot overtake them on another connection. docs/internals/pubsub.md has the whole
 * protocol.
 *
 * Threading: event loop only. */
#ifndef SYNOD_NODE_REPLICA_OUTBOX_H
#define SYNOD_NODE_REPLICA_OUTBOX_H

#include "base/buf.h"
#include "base/node_set.h"

/* The group accepts no writes while its outbox holds more bytes. */
#define OUTBOX_BYTES_MAX (16u << 20)

struct group;
struct node;
struct publisher;
struct reply_barrier;

/* The confirmations that published messages still need. All zeroes mean none. */
struct message_receipt {
    struct node_set nodes; /* the nodes that were sent messages */
    uint64_t round; /* the pub/sub round that these nodes must acknowledge; 0 once they have */
    uint64_t until; /* monotonic ns at which the wait ends regardless */
};

enum outbox_fate : uint8_t { OUTBOX_CHOSEN, OUTBOX_NOT_DONE, OUTBOX_UNKNOWN }; /* of a write */

/* All zeroes are an empty outbox. */
struct outbox {
    /* A queue in the order of evaluation. The entries before `unsent` await confirmation. */
    struct outbox_entry *first, *unsent, *last;
    uint64_t added, done;    /* tickets of the last entry that was added, and that was removed */
    size_t bytes;            /* memory of the entries */
    uint64_t drain_until;    /* a hand-over of the leadership waits for the outbox until then */
    struct group *next_busy; /* in node->pubsub.outboxes, unless the outbox is empty */
};

/* Appends a key to the `keys` of a stamp (struct message_stamp). */
void outbox_stamp_key(const struct node *n, struct buf *keys, uint8_t db, struct bytes key);
/* Moves the deliverable messages out of `messages` (redis/command/message.h), and publishes them
 * once `barrier` is ready. They are discarded if it fails. `keys` lists the written keys
 * (outbox_stamp_key). `publisher` may be NULL. Makes the barrier also wait until the messages
 * are confirmed. */
void outbox_add(struct group *g, struct buf *messages, struct bytes keys,
                const struct publisher *publisher, struct reply_barrier *barrier);
/* Returns the barrier of the oldest messages that are not sent yet, or NULL. outbox_resolve_next
 * then publishes these messages if their write was chosen, and otherwise discards them. */
const struct reply_barrier *outbox_next_barrier(const struct outbox *o);
void outbox_resolve_next(struct group *g, enum outbox_fate fate);
/* Removes the entries whose messages are confirmed, which releases their replies. */
void outbox_remove_confirmed(struct group *g);
/* Returns true if any outbox has unsent messages that were added at or before that time. */
bool outboxes_have_unsent(const struct node *n, uint64_t added_by);
/* Call when the leader decides to hand the group over. Writes and the hand-over then wait briefly
 * (outbox_delays_hand_over), so that the next leader's messages cannot overtake this one's. */
void outbox_begin_drain(struct group *g);
bool outbox_delays_hand_over(const struct group *g);
void outbox_free(struct outbox *o);

#endif
