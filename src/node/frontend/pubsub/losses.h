/* Finds the subscribers that may have missed a message, and disconnects them, because programs
 * resynchronize only at a reconnect (docs/internals/pubsub.md#lost-messages).
 *
 * A sender that knows of a loss reports it as a gap (gap.h). One that dies cannot, so it
 * *announces* the channels beforehand, and whoever loses its connection reports those.
 *
 * INV-LOSS-1: on each connection, the announcement of a channel precedes the request that can make
 * a write with a message for that channel take effect.
 *
 * Threading: event loop only. */
#ifndef SYNOD_NODE_FRONTEND_PUBSUB_LOSSES_H
#define SYNOD_NODE_FRONTEND_PUBSUB_LOSSES_H

#include "node/core/core.h"
#include "node/frontend/pubsub/gap.h"

struct peer_losses {
    struct gap missed;      /* by the peer, and not yet reported to it */
    struct gap unconfirmed; /* sent to the peer, up to `sent_round` */
    struct gap announced;   /* by the peer */
    uint64_t sent_round;
    uint64_t up_since; /* of the connection that has this node's announcements */
};

struct losses {
    struct gap missed;    /* by this node's subscribers, who are still connected */
    struct gap announced; /* by this node */
    uint64_t announced_at;
    bool is_blind; /* Two hosts are away, so nobody may be left to report a loss. */
    struct peer_losses peer[NODE_POSITIONS + 1];
};

/* Call before a write with these messages (redis/command/message.h) can take effect. */
void losses_announce(struct node *n, struct bytes messages);
/* Call for messages that are not sent, although their write may have taken effect. */
void losses_discard(struct node *n, struct bytes messages);
/* Call for a message that the peer may need, but is not sent. */
void losses_skip(struct peer *p, struct bytes channel);
/* Call before a message or a round is sent to the peer. */
void losses_report(struct peer *p);
/* Call for a message that the node's next round will follow. */
void losses_on_sent(struct peer *p, struct bytes channel);
void losses_on_acked(struct peer *p, uint64_t round);
/* Call when the node stops waiting for the peer's confirmation. */
void losses_on_unconfirmed(struct peer *p);
/* Handles the records 'x', 'w' and 'W' (pubsub_bus.c). */
void losses_on_record(struct peer *p, uint8_t type, struct reader *r);
/* Call when the peer's subscriptions become known, and when they are forgotten. */
void losses_on_peer_found(struct peer *p);
void losses_on_peer_lost(struct peer *p);
/* Closes subscribers, and withdraws needless announcements. Call it before any delivery. */
void losses_end_iteration(struct node *n);
void losses_deinit(struct losses *l);

#endif
