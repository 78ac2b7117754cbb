/* The state of encryption at rest on this node, for INFO and SYNOD STATUS. Event loop only. */
#ifndef SYNOD_NODE_FRONTEND_ENCRYPTION_STATUS_H
#define SYNOD_NODE_FRONTEND_ENCRYPTION_STATUS_H

#include "base/buf.h"

#define ENCRYPTION_REPORT_CLUSTER_VERSION 5 /* from which heartbeats carry the state */

struct node;

struct encryption_status {
    uint64_t master_key_id; /* 0: the node does not encrypt */
    uint64_t encrypted_ppm; /* 1000000 only if no file of the WAL or the engine has plaintext */
};

struct encryption_status encryption_status(struct node *n);
/* Appends the lines for INFO persistence. */
void encryption_put_info(struct node *n, struct buf *out);

#endif
