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
    int64_t now_ms;  /* the SNAP entry's time, so that all replicas agree on expired keys */
    int64_t wall_ms; /* this node's time of day when it applied that entry */
    struct layers_pin *state;
    struct occupancy occupancy;
    uint64_t small_dbs; /* the databases that have a small part of the state's bytes */
    uint32_t readers;
    bool dropped; /* freed when its last reader finishes */
    bool has_row; /* the snapshot's row was read; `transactions` is its transaction list */
    struct buf transactions;
    /* The group's other data nodes, as they were running then. A node id of 0 marks an unused one.
     */
    struct pin_holder {
        uint16_t node;
        uint64_t incarnation;
    } others[PAXOS_MEMBERS_MAX];
    uint64_t read_at; /* when a stream over it was last opened; 0: never */
};

/* Called when a replica applies the log entry (SNAP) that marks a database snapshot. Retains (pins)
 * the replica's current data for e->ttl_ms so that the snapshot can be read, or releases the
 * retained data if that is 0. */
void pin_on_snap_applied(void *ctx, struct shard *s, const struct effect *e);
void pins_tick(struct group *g); /* releases expired pins */
void pins_drop(struct group *g); /* releases all pins; readers may finish */
void pins_free(struct group *g); /* frees all pins at shutdown */
struct pin *pin_find(const struct group *g, uint64_t snapshot_id); /* NULL: none */
/* Immediately frees a pin, the point-in-time data that a replica retains for a database snapshot.
 * The pin must have no readers. */
void pin_end(struct pin *p);
/* Keeps the replica's retained data (pins) for database snapshots that still exist, and releases
 * the data of the others. `leases` lists the existing snapshots and their remaining lifetimes
 * (LEASES in redis/internal/db_snapshot.h). It was requested from group 0 at `requested_at`, in
 * monotonic ns. */
void pins_apply_leases(struct group *g, struct bytes leases, uint64_t requested_at);

#endif
