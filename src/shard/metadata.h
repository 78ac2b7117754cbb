/* The applied record: a replica's metadata in the storage engine, including its slots, applied log
 * position and configuration (docs/internals/formats.md). A replica exists on a node exactly if the
 * engine has this record, and the node reads it before any other data of the replica.
 *
 * Every flush rewrites the record atomically with the data. The functions here write it when no
 * shard is open: when a replica is created, removed or repaired.
 *
 * INV-RECORD-1: the slot ranges of a node's LIVE and INSTALLING replicas are disjoint.
 * INV-RECORD-2: the replica id in a group's record never decreases, and an id in a tombstone (DEAD)
 * is never used again. A tombstone is erased only after its group has ceased to exist.
 *
 * Writes that would violate an invariant are rejected.
 *
 * Threading: shard_write_records is called on the event loop and works on a pool thread. The other
 * functions that take an engine block the calling thread. */
#ifndef SYNOD_SHARD_METADATA_H
#define SYNOD_SHARD_METADATA_H

#include "base/io.h"
#include "paxos/paxos.h"
#include "shard/key_counts.h"
#include "store/range_set.h"

enum shard_state {
    SHARD_LIVE = 1,
    /* The replica is installing a snapshot and has not finished. Its stored data is invalid and
     * must be deleted and fetched again. */
    SHARD_INSTALLING,
    /* The replica was removed, and its metadata record remains as a tombstone. This disk must never
     * reuse this replica id or a lower one for the group. */
    SHARD_DEAD,
};

/* The state checksum detects replicas whose data has diverged. It is a running sum of hashes over
 * the positions and contents of all applied log entries that carry data. Replicas of a group that
 * have applied the same entries have the same sum, if they started summing at the same point (the
 * origin). */
/* The starting-point id of a replica's running data checksum if it covers every log entry since the
 * cluster was created. */
#define STATE_CHECKSUM_BOOTSTRAP 1
struct state_checksum {
    /* Identifies the point at which this running checksum started. Only checksums with the same
     * starting point are comparable. It is 0 for a replica created before checksums existed. */
    uint64_t origin;
    uint64_t sum;
};

struct shard_record {
    uint32_t group;
    uint8_t state; /* enum shard_state */
    uint16_t replica;
    uint16_t slot_lo, slot_hi;
    /* The log position of the last applied entry. While a snapshot is being installed, it is the
     * highest position that the replica knew to be committed when the installation began. */
    uint64_t applied;
    struct paxos_id last_valid;
    int64_t now_ms;
    uint64_t commit_ts;    /* The last valid DATA entry's timestamp (shard/entry.h), or 0. */
    uint32_t follow_epoch; /* Odd while the group is in follow mode (redis/command/follow.h). */
    /* Log position of the entry that sealed the group (stopped its reads and writes) for a merge
     * with its neighbour; 0 if it is not sealed. */
    uint64_t sealed;
    /* Log position of the last installed snapshot, or 0. Entries up to this position in the local
     * write-ahead log may never have been committed. */
    uint64_t installed;
    /* The number of entries up to `installed` that the replica's log gets too, and may serve
     * (docs/internals/paxos.md, P21). Only a record with holes stores it. */
    uint64_t overlap;
    /* An offset that is added to a log entry's position to form unique ids for the collections and
     * long strings that the entry creates. */
    uint64_t objid_base;
    struct state_checksum checksum;
    /* The time at which an operator forced the group to continue without a majority of its replicas
     * (shard_recover); 0 if never. */
    int64_t recovered_ms;
    /* The id of the log entry that set the group's current membership; {0, 0} for the membership
     * with which the cluster was created. */
    struct paxos_id config_id;
    /* The group's membership (its list of replicas), in an encoding that this module does not
     * interpret. The bytes are borrowed. */
    struct bytes config;
    /* The ranges of keys that the replica lacks (store/layers.h), from range_set_encode. The bytes
     * are borrowed. */
    struct bytes holes;
    bool is_receiving; /* The holes are the rest of an unfinished snapshot, and not damage. */
};

/* Calls `each` for the metadata record of every replica in this node's storage engine, including
 * tombstones of removed replicas, in order of group id. The record is borrowed for the call.
 * Blocks, so use it only at startup.
 *
 * Returns false if the engine failed or a record is damaged. `error` then gives the cause and
 * remedy, and some records may have been visited. */
bool shard_list(struct engine *e, void (*each)(void *ctx, const struct shard_record *r), void *ctx,
                char *error, size_t error_size);

struct shard_record_update {
    struct shard_record record;
    struct bytes counts; /* From key_counts_encode, if the slots already have keys. */
    bool wipe_data;      /* Also delete all data in the record's slots. */
    /* Delete the record, which must be a tombstone, instead of writing it. The caller must have
     * other durable proof that the group will never have a replica here again. */
    bool erase;
};

/* An asynchronous write of replica records. shard_write_records copies its arguments and writes the
 * records durably and atomically on a pool thread. The records must be of distinct groups, and no
 * shard may be open on those groups. The returned handle is needed only for shard_write_abandon.
 *
 * `done` runs on the event loop with 0 or a negative errno. After an error nothing has changed.
 * -EEXIST (slots overlap another replica's, INV-RECORD-1) and -ESTALE (replica id already used,
 * INV-RECORD-2) are permanent. Others, such as -ENOSPC, may be retried. */
struct shard_write;
struct shard_write *shard_write_records(struct io *io, struct engine *e,
                                        const struct shard_record_update *updates, uint32_t count,
                                        void (*done)(void *ctx, int error), void *ctx);
/* Writes replica metadata records durably and atomically, blocking the calling thread; for use at
 * startup. Returns 0 or a negative errno. */
int shard_write_records_now(struct engine *e, const struct shard_record_update *updates,
                            uint32_t count);
/* Makes the storage engine discard its damaged files when it is next opened (engine_ops.repair).
 * The keys in `unreadable` then become holes of the replicas whose records cover them. Blocks.
 * Returns 0 or a negative errno. */
int shard_repair(struct engine *e, const struct range_set *unreadable);
/* Overwrites the group's stored membership on an operator's command, without agreement of a
 * majority (unsafe recovery). The rest of the replica is unchanged. Blocks, and the node must be
 * stopped. Returns 0 or a negative errno. */
int shard_recover(struct engine *e, uint32_t group, struct paxos_id config_id, struct bytes config,
                  int64_t now_ms);
/* Frees an unfinished asynchronous write of replica metadata, after the I/O backend has been
 * destroyed and can no longer complete it. */
void shard_write_abandon(struct shard_write *w);

/* Removes the keys outside the hash slots [slot_lo, slot_hi). */
void shard_clip_ranges(struct range_set *ranges, uint16_t slot_lo, uint16_t slot_hi);

/* Appends the slots that a replica's ranges touch, as text such as "5, 17-19". After eight ranges
 * of slots, the last one extends to the end of the rest. */
void shard_put_slots(const struct range_set *ranges, struct buf *out);

/* ---- for the other files in src/shard ---- */

/* Appends the encoding of a replica's metadata record to `out`, except for the key counts per hash
 * slot, which the caller appends afterwards. */
void shard_record_encode(const struct shard_record *r, struct buf *out);
void shard_record_encode_count(struct buf *out, struct key_count c);
/* Decodes and validates a replica's metadata record. Sets *counts to a reader of the record's key
 * counts per hash slot, for shard_record_next_count. The decoded membership points into `value`.
 * Returns false if the record is damaged. */
bool shard_record_decode(uint32_t group, struct bytes value, struct shard_record *r,
                         struct reader *counts);
/* Decodes the next key count of a hash slot from a replica's metadata record. Returns 1 on success,
 * 0 at the end, and -1 if the data is damaged. */
int shard_record_next_count(const struct shard_record *r, struct reader *counts,
                            struct key_count *c);
/* Checks whether these replica metadata records may be written to this node's disk. Returns 0 if
 * so, -EEXIST if two replicas' hash slot ranges would overlap, -ESTALE if a replica id was already
 * used, or -EIO if reading failed. Blocks. */
int shard_records_check(struct engine *e, const struct shard_record *records, uint32_t count);

#endif
