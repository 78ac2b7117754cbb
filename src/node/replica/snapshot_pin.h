/* Pinned states: a replica's data as of one log position, kept for a database snapshot
 * (docs/internals/snapshots.md). Used on the event loop only. */
#ifndef SYNOD_NODE_REPLICA_SNAPSHOT_PIN_H
#define SYNOD_NODE_REPLICA_SNAPSHOT_PIN_H

#include "node/replica/group.h"

struct pin {
    struct list link; /* group->pins */
    struct group *group;
    uint64_t snapshot_id, position, expires_at;
    uint64_t listed_by; /* if group 0 has no row for the snapshot after this time, none will come */
    uint16_t slot_lo, slot_hi;
    int64_t now_ms; /* of the entry: what has expired is the same wherever it is read */
    struct layers_pin *state;
    uint32_t readers;
    bool dropped; /* goes with its last reader */
    bool has_row; /* there is a row: `in` is its list of transactions */
    struct buf transactions;
};

/* A SNAP was applied here: the state as it is now is kept; or (ttl_ms 0) let go of. */
void pin_on_snap_applied(void *ctx, struct shard *s, uint64_t snapshot_id, uint64_t ttl_ms);
void pins_tick(struct group *g); /* those whose time is over */
void pins_drop(struct group *g); /* all of them: the replica leaves */
void pins_free(struct group *g); /* the node ends */
struct pin *pin_find(const struct group *g, uint64_t snapshot_id); /* NULL: none */
void pin_end(struct pin *p);
/* Extends the pins of live snapshots and releases the others. `leases` is group 0's reply
 * (redis/internal/db_snapshot.h, LEASES) to a request that was sent at `asked_at`, in the node's
 * time. */
void pins_apply_leases(struct group *g, struct bytes leases, uint64_t requested_at);

#endif
