/* Paces bulk traffic, which is snapshots and catch-up from the WAL, to a distant peer.
 *
 * Bulk traffic shares its connection with heartbeats and writes. Sent at full speed, it would fill
 * the queues of a thin link for seconds, and cause elections. The delay of heartbeat replies shows
 * the length of those queues. The rate rises while they are short and falls when they are long, as
 * in LEDBAT (RFC 6817). Traffic within a data centre is not paced.
 *
 * Threading: event loop only. */
#ifndef SYNOD_NODE_CORE_PACE_H
#define SYNOD_NODE_CORE_PACE_H

#include "node/core/core.h"

/* Returns the number of bytes, at most `bytes_max`, that the next bulk message to node `to` may
 * have, and charges them to the rate. Returns 0 if the caller must try again at its next tick. */
size_t pace_take(struct node *n, uint16_t to, size_t bytes_max);
/* Corrects the charge once the message's real size is known. `taken` is the result of pace_take. */
void pace_settle(struct node *n, uint16_t to, size_t taken, size_t bytes);
/* Returns the limit on the unacknowledged bytes of one transfer to a distant peer. */
static inline size_t pace_window_bytes(const struct node *n)
{
    return node_size_limit(n, 8u << 20);
}
/* Handles the peer's reply to the heartbeat that was sent at `sent_at`. */
void pace_on_echo(struct peer *p, uint64_t sent_at);

#endif
