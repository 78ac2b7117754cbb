/* Decides which restore points the coordinator keeps (src/features/backup/README.md).
 *
 * INV-BACKUP-RETENTION: the coordinator keeps restore points for at least the longest
 * backup-retention-seconds that any node has as its option. No client can shorten that time.
 *
 * A client can move the coordinator to another node, and can stop or remove nodes. Each node
 * therefore records its option in the cluster map, as a parameter that CONFIG cannot name. The
 * record of a removed node counts until another node starts. A record that is lowered or removed
 * leaves its value as the cluster's setting, so that a shorter retention needs a confirmation.
 *
 * Threading: event loop only. */
#ifndef SYNOD_FEATURES_BACKUP_NODE_RETENTION_H
#define SYNOD_FEATURES_BACKUP_NODE_RETENTION_H

#include "features/backup/archive/catalog.h"

struct node;

/* The state of this node's record. Starts zeroed. */
struct retention_record {
    uint64_t settings_generation; /* at which the record was last found correct, or 0 */
    uint64_t retry_at;
    bool in_flight, has_warned;
};

/* Corrects this node's record if necessary. `r` must live as long as the node. */
void retention_record_tick(struct node *n, struct retention_record *r);
/* Returns the rules by which the coordinator prunes. */
struct retention retention_of(const struct node *n);
/* Returns true if a full backup may begin while the catalog has `full_count`. The last quarter of
 * the catalog is reserved for those that end a gap, so that clients cannot use it up. */
bool retention_admits_full(uint32_t full_count, bool ends_gap);

#endif
