/* Determines the addresses that a server binds to, and the addresses that it advertises to clients
 * and to other nodes. */
#ifndef SYNOD_CLI_SERVER_ADDRESSES_H
#define SYNOD_CLI_SERVER_ADDRESSES_H

#include "cli/server/config.h"

/* Computes the server's addresses for clients, peers and HTTP. Resolves each configured address
 * (o->listen, o->peer, o->http) to a numeric address to bind to (o->bind_*), and then replaces the
 * configured address with the one to advertise.
 *
 * The advertised host is that of `announce`, if it is not empty. Otherwise a wildcard host (0.0.0.0
 * or [::]) becomes this machine's address as the other nodes see it. Also sets o->own_seed. May
 * block on DNS, and with --seeds waits until the node's own host names resolve to this machine.
 * Returns EXIT_DONE, or EXIT_USAGE after printing an error. */
int addresses_resolve(struct server_options *o, const char *command, const char *announce);

/* Applies --bind, a list of hosts with spaces between them, to o->listen, whose port stays. The
 * first host that is not a loopback address, or else the first host, replaces the host of
 * o->listen. The others go into o->redis.more_binds. Returns EXIT_DONE, or EXIT_USAGE after
 * printing an error. */
int addresses_bind(struct server_options *o, const char *command, const char *hosts);
/* Returns EXIT_DONE if this machine has the addresses to bind to, and otherwise prints an error. */
int addresses_check(const struct server_options *o);
/* Returns true if the host of "host:port" is a loopback address, or a name for one. May block on
 * DNS. */
bool addresses_is_loopback(const char *address);

#endif
