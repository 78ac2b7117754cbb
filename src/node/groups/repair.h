/* Repairs a replica by range, while it keeps applying its log and voting
 * (docs/internals/storage.md). It handles three kinds of ranges:
 *
 * - A *hole* (store/layers.h) is the rest of an interrupted snapshot, or a part of a removed file.
 *   The repair fetches its rows (shard/range_diff.h).
 * - An *unreadable* range lies in a damaged file. The repair only checks that another replica can
 *   read it. The scrub then removes the file, which leaves a hole.
 * - A *doubted* range is readable. The repair replaces the rows that differ from another replica's.
 *
 * A *pass* visits all these ranges in key order, one exchange at a time. Each exchange may use
 * another replica. A range that none of them can read is *lost*, and later passes try it again.
 *
 * Holes and unreadable ranges are *lasting* if some of them are lost, or if the repair has made no
 * progress for 10 s. They then become the damage of the layers, and tasks work around them
 * (lost_keys.h). Lost keys end in one of two ways:
 *
 * - The backup supplies them. An unreadable range is *patched* in place (shard/range_diff.h), and
 *   the removal of its file leaves no hole.
 * - An operator gives them up, after the leader has *gathered* every row that a replica can read.
 *
 * INV-REPAIR-1: a row is deleted or overwritten only by the flush that stores its replacement, and
 * a damaged file is removed only after another copy of its unreadable keys has been read.
 *
 * Threading: event loop only. */
#ifndef SYNOD_NODE_GROUPS_REPAIR_H
#define SYNOD_NODE_GROUPS_REPAIR_H

#include "node/replica/group.h"
#include "shard/range_diff.h"

/* Returns true if the replica is open, and has no hole in memory or on disk. */
static inline bool replica_is_whole(const struct group *g)
{
    return g->shard && !layers_holes(g->shard->layers)->count &&
           !layers_has_unflushed_fill(g->shard->layers);
}

/* Call when the replica has been opened, or when its slots have changed. */
void repair_restart(struct group *g);
/* Call when the replica's state machine is closed or replaced. */
void repair_stop(struct group *g);
void repair_tick(struct group *g);
/* Handles a message from a node or from REPAIR_BACKUP. `g` is its group, or NULL if that is
 * unknown. Returns false if the message is malformed. */
bool repair_on_message(struct node *n, uint16_t from, struct group *g,
                       const struct diff_message *m);

/* Compares all rows of the replica with another one's, and replaces those that differ. */
void repair_doubt(struct group *g);
bool repair_has_doubts(const struct group *g);
/* Makes the replica count as damaged for a few seconds, and has the scrub look for the cause. */
void repair_on_read_error(struct group *g);
/* Sets the node's unreadable keys. Returns true once other copies of all those in the replica's
 * slots have been read. */
bool repair_check_copies(struct group *g, const struct range_set *unreadable);
/* Removes from `unreadable` the replica's keys that no longer depend on the damaged files. */
void repair_remove_patched(const struct group *g, struct range_set *unreadable);

/* Returns the lost ranges as of the last pass, or NULL if there are none. They are borrowed until
 * the next event. */
const struct range_set *repair_lost(const struct group *g);
/* Returns true if the replica lacks keys, and no other replica can read any of them. */
bool repair_lacks_only_lost(const struct group *g);
/* Returns true if `lacks` holds for one of the node's replicas with higher slots than `g`. It must
 * hold only for replicas that are being repaired. */
bool repair_any_above(const struct group *g, bool (*lacks)(const struct group *));
/* Returns a commit timestamp after which no unreadable row was written. A restore point must
 * include it to supply the lost keys. The replica must have holes or unreadable ranges. */
uint64_t repair_lost_ts(const struct group *g);
/* Prepares to give up the lost ranges, and must be repeated until it returns true. By then point
 * reads find every row that any replica can read. */
bool repair_prepare_loss(struct group *g);
/* Fills `out` if the replica is fetching rows. */
void repair_describe(const struct group *g, struct wire_transfer *out);

/* ---- the backup as a source (SYNOD FILL) ---- */

#define REPAIR_BACKUP UINT16_MAX /* in place of a node's id */

/* For the next seconds, lost ranges are also requested from the caller. Appends a waiting request
 * to `out`, if there is one. Returns the number of this node's replicas that are being repaired. */
uint32_t repair_poll_backup(struct node *n, struct buf *out);

#endif
