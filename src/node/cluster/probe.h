/* Finds out which process answers at a peer address: connects, authenticates, sends PROBE and
 * reads the answer. The receiver changes no membership for it.
 *
 * Threading: event loop only. */
#ifndef SYNOD_NODE_CLUSTER_PROBE_H
#define SYNOD_NODE_CLUSTER_PROBE_H

#include "node/wire/peer_auth.h"
#include "ring/ring.h"

struct node;

/* The owner sets the first three fields, and zeroes the others. */
struct peer_probe {
    struct node *node;
    /* Receives the data directory id of the process that has answered. If that is 0, `cause` is a
     * static string that explains the failure. The callback may free the probe. */
    void (*done)(void *ctx, uint64_t disk, const char *cause);
    void *ctx;
    struct io_conn *conn; /* NULL unless the probe is in progress */
    struct peer_auth auth;
    uint64_t deadline;
    uint64_t cluster; /* of which the process that has answered is a member, or 0 */
};

/* Calls `done` exactly once, possibly before it returns, unless the probe is cancelled. */
void peer_probe_start(struct peer_probe *p, const char *address);
/* Ends a probe that has timed out. Call it in each tick of the node. */
void peer_probe_tick(struct peer_probe *p);
/* Does nothing unless the probe is in progress. */
void peer_probe_cancel(struct peer_probe *p);
/* Copies the first address of a comma-separated list, and advances the list. */
void peer_probe_take_address(const char **list, char address[static RING_ADDRESS_BYTES]);

#endif
