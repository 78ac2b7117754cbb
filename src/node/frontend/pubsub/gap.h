/* A *gap* summarizes the channels of the messages that may be lost, so that only
 * their subscribers are disconnected. It is a few prefixes, one of which begins each such channel.
 * Further channels shorten the two most similar prefixes to one. A tenant's channels have a prefix
 * in common, so a flood of them does not extend the gap to the channels of others.
 *
 * A zeroed struct is an empty gap. Threading: the functions have no other state. */
#ifndef SYNOD_NODE_FRONTEND_PUBSUB_GAP_H
#define SYNOD_NODE_FRONTEND_PUBSUB_GAP_H

#include "base/bytes.h"

struct gap {
    struct gap_prefix *prefix;
    uint32_t count;
};

/* Returns the part of the channel that a gap stores. */
struct bytes gap_prefix_of(struct bytes channel);
void gap_add(struct gap *g, struct bytes channel);
/* Returns prefix number `i`, which is borrowed until the gap changes. */
struct bytes gap_prefix(const struct gap *g, uint32_t i);
/* Returns true if a subscription to this channel or pattern may have missed a message. */
bool gap_affects(const struct gap *g, struct bytes name, bool is_pattern);
/* Makes the gap empty, and frees its memory. */
void gap_clear(struct gap *g);

#endif
