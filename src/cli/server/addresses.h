/* Determines the addresses that a server binds to, and the addresses that it advertises to clients
 * and to other nodes. */
#ifndef SYNOD_CLI_SERVER_ADDRESSES_H
#define SYNOD_CLI_SERVER_ADDRESSES_H

#include "cli/server/config.h"

/* Resolves o->listen, o->peer and o->http to the numeric o->bind_listen, o->bind_peer and
 * o->bind_http, and then rewrites the first three as the advertised addresses. The advertised host
 * is that of `announce`, if it is not empty. Otherwise a wildcard host (0.0.0.0 or [::]) becomes
 * this machine's address as the other nodes see it. Also sets o->initial_self. May block on DNS.
 * Returns EXIT_DONE, or EXIT_USAGE after printing an error. */
int addresses_resolve(struct server_options *o, const char *command, const char *announce);

#endif
