/* The state of encryption at rest on this node, for INFO and SYNOD STATUS. Event loop only. */
#ifndef SYNOD_NODE_REPORT_ENCRYPTION_STATUS_H
#define SYNOD_NODE_REPORT_ENCRYPTION_STATUS_H

#include "base/fields.h"

struct node;

struct encryption_status {
    uint64_t master_key_id; /* 0: the node does not encrypt */
    uint64_t encrypted_ppm; /* 1000000 only if the data directory has no unencrypted data */
};

struct encryption_status encryption_status(struct node *n);
/* Once the last unencrypted file is gone, records this in the keyring, so that the node rejects
 * such files from then on. Call it about once per second. */
void encryption_check_complete(struct node *n);
/* Appends the fields for INFO persistence. */
void encryption_put_info(struct node *n, struct fields *out);

#endif
