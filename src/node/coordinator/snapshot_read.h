/* Reading a snapshot on a node that has it: a range of its slots, piece by piece, for
 * whoever computes on it (docs/internals/snapshots.md). A stream is one reader's. */
#ifndef SYNOD_NODE_COORDINATOR_SNAPSHOT_READ_H
#define SYNOD_NODE_COORDINATOR_SNAPSHOT_READ_H

#include "node/node.h"
#include "redis/internal/db_snapshot.h"

/* Into how many ranges a part is divided if the whole snapshot is to be about `wanted`: the same
 * for all who ask. And the k-th: [*lo, *hi). */
uint32_t snapshot_range_count(const struct db_snapshot_meta_part *p, int64_t desired);
void snapshot_range(const struct db_snapshot_meta_part *p, uint32_t ranges, uint32_t k,
                    uint16_t *lo, uint16_t *hi);
/* Nodes that have a replica with data of the group, as far as is known; the leader, which has most
 * to do, last. At most PAXOS_MEMBERS_MAX. */
uint32_t snapshot_replica_nodes(struct node *n, uint32_t group, uint16_t *node);

struct snapshot_stream;

/* Opens the slots [slot_lo, slot_hi), which are of one group's part of the cut. `done` is called
 * once on the reactor, perhaps before this returns: with a stream, or with NULL and an error
 * ("NOSNAPSHOT
 * ...": this node has not got them, another replica may; "TRYAGAIN ..."), borrowed for the call.
 * Not called if the node ends first. The reactor's. */
void snapshot_open(struct node *n, uint64_t snapshot_id, uint16_t slot_lo, uint16_t slot_hi,
                   void (*done)(void *ctx, struct snapshot_stream *s, const char *error),
                   void *ctx);
/* The reactor's, when nobody reads. The stream need not have ended. */
void snapshot_close(struct snapshot_stream *s);

/* What is read from now on is of this database; at first of 0. */
void snapshot_select(struct snapshot_stream *s, uint8_t db);

enum snapshot_result {
    SNAPSHOT_MORE,        /* and there may be more */
    SNAPSHOT_END,         /* a piece, the last one */
    SNAPSHOT_E_IO,        /* the store failed to read: what was given is not all */
    SNAPSHOT_E_TOO_LARGE, /* a value is larger than the piece may hold: likewise */
};
#define SNAPSHOT_VALUE_MAX (64u << 20)

/* A piece: what cut_read (redis/internal/db_snapshot.h) finds from *place on, where it begins at
 * scan_slot_place(slot_lo) or where the last one ended; SNAPSHOT_END: *place is CUT_PLACE_END
 * now. Keys that had expired are not given. Blocks for the disk: on any thread, one at a time. */
enum snapshot_result snapshot_read_batch(struct snapshot_stream *s, uint64_t *cursor,
                                         const struct db_snapshot_read_options *options,
                                         struct buf *records);
/* A part of one value, or nothing (cut_read_part). Otherwise the same. */
enum snapshot_result snapshot_read_value_part(struct snapshot_stream *s, struct bytes key,
                                              struct dump_part *part, struct buf *out);
/* The databases that have keys in its slots, a bit for each. Otherwise the same. */
enum snapshot_result snapshot_databases(struct snapshot_stream *s, uint64_t *dbs);

#endif
