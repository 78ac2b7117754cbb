/* Where a node listens, and where others find it. */
#ifndef SYNOD_CLI_SERVER_ADDRESSES_H
#define SYNOD_CLI_SERVER_ADDRESSES_H

#include "cli/server/config.h"

/* Sets o->bind_listen and o->bind_peer, which are numbers, from `listen` and `peer`; and these, and
 * `http`, to what others are told: the host of `announce` if that is not empty; else, where a host
 * is 0.0.0.0 or [::], this machine's address as the other nodes have it. Fills found_self. */
int addresses_settle(struct server_options *o, const char *command, const char *announce);

#endif
