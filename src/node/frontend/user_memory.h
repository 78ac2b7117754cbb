/* Applies the ACL rule `maxbytes` to all memory that a user's connections hold on this node.
 *
 * Memory in flight is freed as the clients and the node make progress: replies that are being read,
 * requests that are being received, and writes that wait for their commit. Waiting bounds it. While
 * a user has more than `maxbytes` of replies and writes in flight, it is throttled: its commands
 * and large replies wait. While it holds more than `maxbytes` in total, its connections take turns
 * at sending large requests.
 *
 * Retained memory stays for as long as the client likes: MULTI, WATCH, BEGIN, a blocked command,
 * and everything of a connection that has stalled. No command waits for it, because that command
 * may be the one that leads to its release. Closing bounds it instead. All users together may
 * exceed their limits by an allowance. Beyond it, the user with the largest excess loses its
 * largest connections, as with `maxmemory-clients` in Redis. Memory in flight counts towards the
 * allowance only when the node is about to reject commands.
 *
 * Some replies escape the throttle: those of subscribers, and of commands that have already begun.
 * If they are far above `maxbytes` while the node is short of memory, the user is *overdrawn*. Its
 * new commands then wait, and the begun ones fail, before those of other users would.
 *
 * Connections that hold little are not counted, so `maxclients` bounds them. Subscriptions and
 * cursors have their own limits per user.
 *
 * Threading: event loop only. */
#ifndef SYNOD_NODE_FRONTEND_USER_MEMORY_H
#define SYNOD_NODE_FRONTEND_USER_MEMORY_H

#include "node/frontend/frontend.h"

void user_memory_init(struct node *n);
/* Call it after all clients have been freed. */
void user_memory_free(struct node *n);

/* Measures a client whose user has `maxbytes`. This is router_hooks.measure_client. */
void user_memory_measure(struct client *c);
/* Call it when the client may hold more memory than before. The tick notices decreases. */
static inline void user_memory_update(struct client *c)
{
    if (c->user->bytes_max) user_memory_measure(c);
}
/* Requires a user with `maxbytes`. The `own_bytes` that the asking request has reserved do not
 * count, so that a single large one always runs. This is router_hooks.is_overdrawn. */
bool user_memory_is_overdrawn(const struct client *c, size_t own_bytes);
/* Call it when the client is freed. */
void user_memory_forget(struct client *c);

/* The next two functions require a user with `maxbytes`. If they return false, the caller must
 * stall the client with CLIENT_WAIT_USER_LIMIT, and user_memory_tick resumes it in its turn. */
/* Returns true if the client may start its next command. */
bool user_memory_admit_command(struct client *c);
/* Returns true if the node may go on receiving an incomplete request that has `bytes` so far. */
bool user_memory_admit_input(struct client *c, size_t bytes);
/* Returns true if the client is waiting for such a turn. */
bool user_memory_is_queued(const struct client *c);

/* Periodic work: resumes waiting clients, and closes connections beyond the allowance. */
void user_memory_tick(struct node *n);

#endif
