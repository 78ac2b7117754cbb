/* A private single-node cluster in a child process, which ends with its parent at the latest. It
 * listens on free loopback ports, with a random password and secret. Single-threaded. */
#ifndef SYNOD_TRANSFER_DUMP_SCRATCH_NODE_H
#define SYNOD_TRANSFER_DUMP_SCRATCH_NODE_H

#include "cli/options.h"

struct scratch_node {
    int pid; /* 0 if it does not run. */
    char address[OPTION_ADDRESS_MAX];
    char log[4096];
};

/* Starts the node with its files in the private directory `dir`, and waits until it accepts
 * connections. Replaces this process's environment, so that client_connect logs in to this node
 * and to no other. Returns false after printing an error. */
bool scratch_node_start(struct scratch_node *n, const char *dir);
/* Returns false, after printing the node's last log line the first time, if it has exited. */
bool scratch_node_is_running(struct scratch_node *n);
/* Kills the node, if it runs. Its files stay. */
void scratch_node_stop(struct scratch_node *n);

#endif
