/* The file "machine" in the data directory, which tells a host with a loopback address from its
 * copies. Such an address leads to whichever machine dials it, so it proves nothing
 * (node/cluster/address.h). The file lists the permanent MAC addresses of the machine's network
 * cards, one per line. Hypervisors give a clone new ones, whereas /etc/machine-id is cloned too.
 *
 * Threading: the function blocks. */
#ifndef SYNOD_CLI_SERVER_MACHINE_FILE_H
#define SYNOD_CLI_SERVER_MACHINE_FILE_H

#include "cli/server/config.h"

struct node;

/* Keeps the node from writing to the backup if its address is a loopback address, and this machine
 * has none of the recorded cards. Creates a missing record. Does nothing on a machine without
 * cards, such as a container. Call it before the node's first event. */
void machine_file_check(const struct server_options *o, struct node *n);

#endif
