/* Turns the primary's log into *batches*: the effects that take a standby from one restore point to
 * a later one, whatever the groups of the two clusters are (src/features/backup/standby/README.md).
 *
 * A batch ends with the write sets of the transactions in doubt that commit at its restore point.
 * The primary's own entry for such a write set arrives in a later batch, which first undoes what
 * must not happen twice. The primary's transaction rows are stored with each batch
 * (STANDBY_ROW_TXN), so that another applier can continue.
 *
 * INV-BATCH-1: after a batch, the keys and their counts equal those of a restore of its point.
 * INV-BATCH-2: each CLEAR in a batch covers all slots.
 *
 * Threading: a builder belongs to one thread at a time, and does no I/O. */
#ifndef SYNOD_FEATURES_BACKUP_STANDBY_STANDBY_BATCH_H
#define SYNOD_FEATURES_BACKUP_STANDBY_STANDBY_BATCH_H

#include "features/backup/standby/log_reader.h"
#include "features/backup/archive/replay_txns.h"
#include "features/backup/standby/state.h"

/* The most that the standby can accept. */
struct standby_limits {
    uint8_t cluster_version, databases;
};

struct standby_batch {
    struct buf effects;
    uint64_t objid_max;     /* of the primary's objects in the batch */
    uint64_t reserved_next; /* as in struct standby_state */
    int64_t fresh_ms_max;   /* likewise */
    int64_t now_ms;         /* the primary's latest time for expiry in the batch, or 0 */
    bool changes_map;       /* it writes a STANDBY_ROW_MAP */
};

struct standby_builder;

/* The functions that return false describe the cause and the remedy in standby_builder_error. The
 * builder must then be freed. */
struct standby_builder *standby_builder_new(struct standby_limits limits,
                                            const struct standby_state *from);
void standby_builder_free(struct standby_builder *b); /* accepts NULL */
const char *standby_builder_error(const struct standby_builder *b);

/* Continues from a standby's rows. Pass each STANDBY_ROW_TXN in the order of the keys, and then an
 * empty key. */
bool standby_builder_load(struct standby_builder *b, struct bytes key, struct bytes value);
/* Starts from the transaction rows of a replay instead, and leaves `txns` empty. The batch may
 * then have CLEARs of some slots, because the replay may have applied the rest of a flush. */
void standby_builder_take_txns(struct standby_builder *b, struct replay_txns *txns);

bool standby_builder_add(struct standby_builder *b, const struct log_entry *entry);
/* Adds a row of a replay for a standby (replay.h), for a standby that has been emptied. A failure
 * shows in standby_builder_end. */
void standby_builder_add_row(struct standby_builder *b, struct bytes key, struct bytes value);
/* Returns the size of the effects that have been added since the last batch. */
size_t standby_builder_bytes(const struct standby_builder *b);
/* Returns false while the primary is itself a standby that is between two restore points. */
bool standby_builder_may_end(const struct standby_builder *b);
/* Ends the batch, which must have exactly the entries up to point_ms. The caller frees
 * out->effects, also after a failure. */
bool standby_builder_end(struct standby_builder *b, int64_t point_ms, struct standby_batch *out);
/* Makes the last batch, from a builder that was just loaded. It deletes the transaction rows, and
 * replaces the reserved object ids by ordinary ones above objid_max. */
bool standby_builder_settle(struct standby_builder *b, uint64_t objid_max,
                            struct standby_batch *out);

#endif
