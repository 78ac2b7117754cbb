/* Reconstructs the rows of the database at a restore point (src/features/backup/archive/replay.md).
 *
 * Replay ingests the base pieces into an empty storage engine, and then the effects of the log up
 * to the restore point, in sorted batches. Finally it commits the cross-group transactions that are
 * in doubt at that point by the rule of docs/internals/snapshots.md, and discards the others.
 *
 * The engine then has every row of shard/key_layout.h, including the cluster map, scripts, jobs,
 * idempotency tokens and keys that have expired but were not deleted yet. It has no transaction
 * rows and no applied records. Search indexes have only their catalog, in slot 0. Replay does
 * not compute key counts or live bytes; they follow from the meta rows.
 *
 * The rows depend only on the restore point and the layout. They do not depend on the full backup
 * from which replay starts, or on the node.
 *
 * Memory: one batch, data objects of up to half that size plus one, and the records of the
 * transactions that were running at one time. It does not depend on the size of the bases or of the
 * log.
 *
 * Threading: replay_run blocks on the store and the engine. It uses no clock and no randomness. */
#ifndef SYNOD_FEATURES_BACKUP_ARCHIVE_REPLAY_H
#define SYNOD_FEATURES_BACKUP_ARCHIVE_REPLAY_H

#include "store/engine.h"

#define REPLAY_BATCH_BYTES (64u << 20)
#define REPLAY_ERROR_MAX   512

struct catalog;
struct initial_layout;
struct plan_cut;
struct replay;

/* Input from outside the backup, such as surviving replicas. It follows the restore point, and
 * precedes the resolution of the transactions. */
struct replay_supplement {
    const bool *skips; /* By slot: nothing is taken from the backup. */
    /* Calls replay_add_rows, and then replay_add_entry. Returns false if one of them does, or with
     * a message in `error`, which has REPLAY_ERROR_MAX bytes. It may be called again after damage
     * in the backup. */
    bool (*run)(const void *ctx, struct replay *r, char *error);
    const void *ctx;
};
/* Copies the slots [slot_lo, slot_hi), which must be skipped, from a replica whose time is now_ms.
 * `name` describes the source in errors. */
bool replay_add_rows(struct replay *r, const char *name, struct engine *from, uint16_t slot_lo,
                     uint16_t slot_hi, int64_t now_ms);
/* Adds one row of such a replica. It takes effect in order with the entries. */
bool replay_add_row(struct replay *r, const char *name, struct bytes key, struct bytes value,
                    int64_t now_ms);
/* Stores the entries so far, and forgets their open transactions in the slots [slot_lo, slot_hi),
 * so that none of them affects the rows that are added next. */
bool replay_end_entries(struct replay *r, uint16_t slot_lo, uint16_t slot_hi);
/* Applies a DATA entry with the timestamp `ts` to those cuts that include it. They ascend by slot.
 */
bool replay_add_entry(struct replay *r, const char *name, const struct plan_cut *cuts, size_t count,
                      uint64_t ts, struct bytes value);

struct replay_options {
    const struct catalog *catalog; /* May be NULL if the supplement skips all slots. */
    int64_t to_ms;                 /* The restore point is the end of this millisecond. */
    /* The full backup to start from. 0 means the newest that provides the point, or an older one if
     * the bases of the newer ones are damaged. */
    uint64_t full;
    bool accepts_earlier; /* If the log is damaged, restore the last point before the damage. */
    /* Must have no rows in any slot. NULL makes a dry run, which reads, checks and resolves
     * everything, but stores nothing. */
    struct engine *engine;
    /* Record the progress in the engine, and continue from its record if that suits these options.
     * Otherwise delete its rows first. It excludes `keep` and a supplement. */
    bool continues;
    /* Fail if a value is malformed (value_check.h). The first option checks the whole value of each
     * key in the engine. The second checks every meta row, even if the log overwrites it. */
    bool checks_values, checks_versions;
    /* Store exactly the rows that the replicas had, with those of feeds, of search indexes and of
     * unresolved transactions. */
    bool is_raw;
    /* If standby_source is not NULL, the rows are those of a standby that follows this backup
     * target (features/backup/standby/state.h). The endpoint is the access of
     * object_store/target.h. */
    const char *standby_source, *standby_endpoint;
    /* If not NULL, only the groups that this layout gives to `node` are stored, and the rows of
     * slot 0 that are keys_is_shared. Other groups' parts of bases are not downloaded. */
    const struct initial_layout *layout;
    uint16_t node;
    const bool *slots; /* If not NULL, likewise selects single slots. It has SLOT_COUNT elements. */
    /* If not 0, a raw replay continues the selected slots beyond the restore point, up to this
     * commit timestamp. The result need not be a state that the cluster ever had. */
    uint64_t slots_to_ts;
    size_t batch_bytes; /* The memory for sorting the log. 0 means REPLAY_BATCH_BYTES. */
    /* Optional. Rows for which it returns false are not stored. */
    bool (*keep)(void *ctx, struct bytes key);
    /* Optional. Is called after each data object with the stored bytes that were and will be read.
     * Returning false cancels the replay. */
    bool (*progress)(void *ctx, uint64_t done_bytes, uint64_t total_bytes);
    void *ctx;
    const struct replay_supplement *supplement; /* Optional. */
};

struct replay_result {
    uint64_t objid_max; /* An upper bound on the object ids in the rows. */
    int64_t now_ms;     /* The latest time of any group, as used for expiry. */
    uint64_t base_rows, entries;
    uint64_t txns_committed, txns_aborted; /* The transactions that were in doubt. */
    int64_t to_ms;                         /* The point that was restored. */
    char damage[REPLAY_ERROR_MAX];         /* The first damage that the replay avoided, or empty. */
    char error[REPLAY_ERROR_MAX];
    /* After a failure: the last point before a damaged part of the log, 0 if a base is damaged, and
     * -1 if damage is not the cause. */
    int64_t intact_ms;
    bool has_continued; /* It has used the rows of an earlier replay. */
};

/* Returns false with a message in result->error if the point is not restorable, an object is
 * missing or damaged, the engine fails, or `progress` cancels. The engine's contents must then be
 * discarded, or be given to a replay that `continues`. */
bool replay_run(const struct replay_options *options, struct replay_result *result);

#endif
