/* Closing a connection between two pipelines, at the end of its login or of the node.
 *
 * A library resends a whole pipeline if some of its replies are missing, which would repeat the
 * writes that have run. While a connection *winds down*, the last command of its input therefore
 * waits until no more arrives. A client that needs that reply has then sent its whole pipeline, and
 * the connection closes after the replies. An idle one closes at once.
 *
 * Threading: event loop only. */
#ifndef SYNOD_NODE_FRONTEND_WIND_DOWN_H
#define SYNOD_NODE_FRONTEND_WIND_DOWN_H

#include "node/frontend/login.h"

/* Input that pauses this long has ended. */
constexpr uint64_t WIND_DOWN_QUIET_NS = 200 * MS;
/* Input of this size may be one part of a pipeline. redis-py sends parts of about 6,000 bytes. */
constexpr uint64_t WIND_DOWN_PART_BYTES_MIN = 4096;

static inline bool wind_down_input_has_paused(const struct client *c)
{
    return c->node->now >= c->input.arrived_at + WIND_DOWN_QUIET_NS;
}
/* Call with the size of the client's unconsumed input. A long pipeline may arrive in parts, between
 * which the node has answered everything. */
static inline void wind_down_on_input(struct client *c, size_t size)
{
    if (size && !c->replies.count && c->in_bytes == c->input.seen_end) {
        bool has_paused = wind_down_input_has_paused(c);
        bool is_part = !has_paused &&
                       u64_max(size, c->in_bytes - c->input.part_start) >= WIND_DOWN_PART_BYTES_MIN;
        if (has_paused || !(is_part || c->input.pipelines)) c->input.first_write_end = 0;
        c->input.is_first = !is_part;
        c->input.part_start = c->in_bytes;
    }
    if (c->in_bytes + size > c->input.seen_end) c->input.arrived_at = c->node->now;
    c->input.seen_end = c->in_bytes + size;
}
/* Returns true if a close in place of the reply `seq` could make a library repeat an earlier write.
 */
static inline bool wind_down_follows_write(const struct client *c, uint64_t seq)
{
    return c->input.first_write_end && c->input.first_write_end <= seq;
}
/* Returns true if the connection closes once its current pipeline has been answered. */
static inline bool wind_down_is_active(const struct client *c)
{
    return (c->input.winds_down || login_ends_connection(c)) && !c->exec_tail;
}
/* Closes an idle connection that winds down, or runs its last command. May free the client. */
void wind_down_step(struct client *c);

#endif
