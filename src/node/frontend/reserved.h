/* The connections beyond maxclients, which are reserved for administrators.
 *
 * A node cannot know who has connected before the client has sent a command. At maxclients it
 * therefore accepts a connection on probation. Such a connection may log in, and must then send an
 * administrative command as an administrator, all within 2 s. Otherwise it receives the usual
 * error and is closed. It can never run a data command, so an application cannot keep it even if
 * its user has all permissions. It becomes an ordinary connection once there is room.
 *
 * A new connection displaces an old one if all are taken, so the reserve cannot be exhausted.
 *
 * Threading: event loop only. */
#ifndef SYNOD_NODE_FRONTEND_RESERVED_H
#define SYNOD_NODE_FRONTEND_RESERVED_H

#include "node/frontend/frontend.h"

#define RESERVED_CLIENTS_MAX 16

enum reserved_state {
    RESERVED_NO,
    RESERVED_PROBATION,
    RESERVED_ADMINISTRATOR,
};

/* Returns true if the ordinary connections have reached maxclients. */
bool reserved_is_needed(const struct node *n);
/* Returns true if the user may run CLIENT KILL or the `findings_command` of a feature. */
bool reserved_is_for(const struct node *n, const struct user *u);
/* Returns the reserved client that must be closed to accept `conn`, or NULL. */
struct client *reserved_to_displace(struct node *n, const struct io_conn *conn);
/* Changes the state of a client, and the node's count. */
static inline void reserved_set(struct client *c, enum reserved_state state)
{
    c->node->clients.reserved_count += (state != RESERVED_NO) - (c->reserved != RESERVED_NO);
    c->reserved = (uint8_t)state;
}
/* Returns true if a client with c->reserved may go on to run `cmd`, which is NULL if it is unknown.
 * Otherwise writes an error to `out`, and marks the connection to be closed. */
bool reserved_admits(struct client *c, const struct command *cmd, struct reply *out);
/* Returns true if a client with c->reserved must be closed because its probation is over. Makes it
 * an ordinary client instead if there is room. */
bool reserved_has_expired(struct client *c);
/* Writes the error to a client that the caller is about to close. Returns the argument `flush` for
 * client_disconnect. */
bool reserved_reject(struct client *c);

#endif
