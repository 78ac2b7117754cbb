/* Output that one event causes for many clients: pub/sub messages, the lines of MONITOR, and the
 * reply that wakes all readers of a stream.
 *
 * The first recipients get a copy, which is fastest for a small audience. The others share one
 * buffer, so the memory does not grow with their number (guarantee G19).
 *
 * A client *lags* while its socket is full and its backlog exceeds its part of the memory budget.
 * If memory is short, pub/sub delivery waits for a client that has just begun to lag, and a client
 * that has lagged for two seconds is disconnected. A client whose output only waits for its turn
 * does not lag, because the node is the cause of that delay.
 *
 * Threading: event loop only. */
#ifndef SYNOD_NODE_FRONTEND_PUSH_H
#define SYNOD_NODE_FRONTEND_PUSH_H

#include "node/router/client_queue.h"

/* A reference costs more than a copy of fewer bytes. */
constexpr size_t PUSH_BODY_BYTES_MIN = 512;

/* One message. Set `head` and `body`, and leave the rest zero. Use the same struct for all
 * recipients, between which only `head` may change, and then call push_end. */
struct push {
    struct bytes head; /* copied for each recipient */
    struct bytes body; /* follows the head, and may be shared; may be empty */
    struct shared_buf *shared;
    size_t copied_bytes; /* of the body, for all recipients so far */
};

/* Returns the message with the encoding `text`, which must stay valid until push_end. */
[[nodiscard]] static inline struct push push_of(struct bytes text)
{
    return text.size < PUSH_BODY_BYTES_MIN ? (struct push){.head = text}
                                           : (struct push){.body = text};
}
static inline void push_end(struct push *p)
{
    if (p->shared) shared_buf_release(p->shared);
    *p = (struct push){};
}
/* Like push_of, for a text that is built for each recipient, but that may be equal for many. The
 * result shares its body with recent equal texts. */
[[nodiscard]] struct push push_of_repeated(struct node *n, struct bytes text);

/* Sends a message at once, unless replies must precede it (client.pushes_after) or it would land in
 * the reply of EXEC. Closes the client instead if it has too much unread output. */
void push_send(struct client *c, struct push *p);
/* Like push_send, but directly after the client's reply `seq`, which must still be queued. */
void push_send_after(struct client *c, uint64_t seq, struct push *p);
/* Like push_send, for a text that push_of_repeated takes. */
void push_send_text(struct client *c, struct bytes text);
/* Sends messages that were admitted and held back. Leaves `messages` empty. */
void push_send_queue(struct client *c, struct shared_queue *messages);
/* Moves the reply of a blocking command to the client's connection. */
void push_send_reply(struct client *c, struct buf *reply);
/* Call if client.output.held is set, after the reply `seq` has been sent. */
void push_on_reply_sent(struct client *c, uint64_t seq);

/* Counts a message of `bytes` that the caller will send, beside `held_bytes` that it is holding
 * back. Returns false, and closes the client, if it has too much unread output. */
[[nodiscard]] bool push_admit(struct client *c, size_t held_bytes, size_t bytes);
/* Returns the memory that is charged to the client for messages that wait for a reply. */
[[nodiscard]] size_t push_held_charge(const struct client *c);
/* Returns true if a source that can wait must send no further message in this loop iteration. */
[[nodiscard]] bool push_must_wait(struct node *n);

/* Periodic work: closes the client if it has lagged for too long and memory is short. */
void push_tick(struct client *c);
void push_end_iteration(struct node *n);
void push_client_gone(struct client *c);
void push_init(struct node *n);
void push_free(struct node *n);

#endif
